//! `CREATE TABLE ... (LIKE source INCLUDING ...)`: copies a table's columns and the requested related objects
//! (PostgreSQL's `transformTableLikeClause` and `expandTableLikeClause`).

use super::alter_table::load_relation;
use super::row_check::schema_name;
use crate::ddl::columns::identity::{IdentitySpec, identity_owner, identity_sequence};
use crate::ddl::columns::new_column::CollectedConstraints;
use crate::ddl::columns::recreate::{
    clone_constraint_definition, clone_index_definition, find_comment, synthetic_name,
};
use crate::ddl::constraints::check_constraint::CheckSpec;
use crate::ddl::constraints::not_null::NotNullSpec;
use crate::ddl::indexes::create_index::create_index_in_transaction;
use crate::ddl::objects::lookup::lock_existing_relation;
use redoubt_analyze::expr_references;
use redoubt_catalog::acl::Privileges;
use redoubt_catalog::ddl::{Ddl, NewColumn, ObjectAddress, class};
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{
    ConstraintAttributes, CreateIndex, LikeClause, LikeOption, SequenceOption, SequenceOptionKind as Kind,
};
use redoubt_statement::object_names::relkind_name;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{parse_expression_for_copy, read_expression};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// The objects from LIKE clauses that must be added after the new table is created.
#[derive(Default)]
pub(crate) struct PendingLikeObjects {
    /// The tables whose statistics objects are copied, each with a flag for whether the objects' comments are copied as
    /// well.
    statistics_sources: Vec<(Arc<Relation>, bool)>,
    indexes: Vec<(CreateIndex, Option<Arc<str>>)>,
    column_comments: Vec<(Arc<str>, Arc<str>)>,
    /// Index-backed constraints, each with its index's comment.
    keys: Vec<(redoubt_sql::tree::TableConstraint, Option<Arc<str>>)>,
    constraint_comments: Vec<(Arc<str>, Arc<str>)>,
}

/// Adds the columns of a LIKE clause to those of a new table.
pub(crate) fn expand_like_clause(
    tx: Transaction<'_>,
    like: &LikeClause,
    kind: RelKind,
    columns: &mut Vec<NewColumn>,
    constraints: &mut CollectedConstraints,
    after: &mut PendingLikeObjects,
) -> PgResult<()> {
    let source = lock_existing_relation(tx, &like.source, LockMode::AccessShare)
        .map_err(|error| error.at(Some(like.source.pos())))?;
    let scope = StatementScope::current(tx)?;
    check_like_source(&scope, &source, like)?;
    let mut including = effective_options(like);
    if kind == RelKind::ForeignTable {
        use LikeOption::{Compression, Identity, Indexes, Storage};
        including.retain(|option| !matches!(option, Compression | Identity | Indexes | Storage));
    }
    // Dropped columns leave no gaps in the new table.
    for row in source.attributes.iter().filter(|row| !row.attisdropped) {
        let column_index = columns.len();
        let mut new = NewColumn::new(row.attname.clone(), row.atttypid, row.atttypmod, row.attcollation);
        new.not_null = row.attnotnull;
        new.storage = including.contains(&LikeOption::Storage).then_some(row.attstorage);
        if including.contains(&LikeOption::Compression) {
            new.compression = row.attcompression;
        }
        let wanted = if row.attgenerated == '\0' { LikeOption::Defaults } else { LikeOption::Generated };
        if let Some(default) = source.column_default(row.attnum).filter(|_| including.contains(&wanted)) {
            if redoubt_version::Behavior::ReferencedTypesNeedUsage.is_enabled() {
                let expr = read_expression(&scope, &default.expression, &source)?;
                scope.check_referenced_types(&expr_references(&expr).objects)?;
            }
            new.generated = row.attgenerated;
            constraints
                .defaults
                .push((column_index, parse_expression_for_copy(&default.expression, source.oid)?));
        }
        if including.contains(&LikeOption::Identity)
            && let (owner, attnum) = identity_owner(&scope, &source, row.attnum)?
            && let Some(sequence) = identity_sequence(&scope, &owner, attnum)?
        {
            new.identity = row.attidentity;
            let options = sequence_options(&*scope.relation(sequence)?);
            constraints.identities.push(IdentitySpec { column_index, options });
        }
        if including.contains(&LikeOption::Comments)
            && let Some(text) = find_comment(&scope, ObjectAddress::column(source.oid, row.attnum))?
        {
            after.column_comments.push((row.attname.clone(), text));
        }
        columns.push(new);
    }
    for row in &source.constraints {
        let Some(spec) = NotNullSpec::from_constraint(&source, row) else { continue };
        constraints.not_nulls.push(spec);
        if including.contains(&LikeOption::Comments)
            && let Some(text) = find_comment(&scope, ObjectAddress::new(class::CONSTRAINT, row.oid))?
        {
            after.constraint_comments.push((row.conname.clone(), text));
        }
    }
    if including.contains(&LikeOption::Constraints) {
        copy_checks(&scope, &source, &including, constraints, after)?;
    }
    if including.contains(&LikeOption::Statistics) {
        after.statistics_sources.push((source.clone(), including.contains(&LikeOption::Comments)));
    }
    if including.contains(&LikeOption::Indexes) {
        copy_indexes(&scope, &source, &including, after)?;
    }
    Ok(())
}

fn check_like_source(scope: &StatementScope<'_>, source: &Relation, like: &LikeClause) -> PgResult<()> {
    if !matches!(
        source.kind,
        RelKind::Table
            | RelKind::View
            | RelKind::MatView
            | RelKind::CompositeType
            | RelKind::ForeignTable
            | RelKind::PartitionedTable
    ) {
        let message = format!("relation \"{}\" is invalid in LIKE clause", source.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message)
            .detail(source.kind.unsupported_detail())
            .at(Some(like.source.pos())));
    }
    let held = scope.catalog().privileges_on_relation(scope.session_info().user_oid(), source)?;
    if !held.contains(Privileges::SELECT) && !scope.session_info().is_superuser() {
        let message = format!("permission denied for {} {}", relkind_name(source.kind), source.name);
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
    }
    Ok(())
}

fn copy_checks(
    scope: &StatementScope<'_>,
    source: &Relation,
    including: &[LikeOption],
    constraints: &mut CollectedConstraints,
    after: &mut PendingLikeObjects,
) -> PgResult<()> {
    for row in source.check_constraints() {
        let text = row.conbin.as_deref().unwrap_or_default();
        let references = expr_references(&read_expression(scope, text, source)?);
        scope.check_referenced_types(&references.objects)?;
        if references.columns.contains(&0) {
            let message = "cannot convert whole-row table reference";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(format!(
                "Constraint \"{}\" contains a whole-row reference to table \"{}\".",
                row.conname, source.name
            )));
        }
        constraints.checks.push(CheckSpec {
            name: Some(row.conname.clone()),
            expr: parse_expression_for_copy(text, source.oid)?,
            no_inherit: row.connoinherit,
            attributes: ConstraintAttributes { enforced: Some(row.conenforced), ..Default::default() },
            pos: 0,
            inherited_count: 0,
        });
        let address = ObjectAddress::new(class::CONSTRAINT, row.oid);
        if including.contains(&LikeOption::Comments)
            && let Some(text) = find_comment(scope, address)?
        {
            after.constraint_comments.push((row.conname.clone(), text));
        }
    }
    Ok(())
}

fn copy_indexes(
    scope: &StatementScope<'_>,
    source: &Relation,
    including: &[LikeOption],
    after: &mut PendingLikeObjects,
) -> PgResult<()> {
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for index in scope.catalog().relation_indexes(source)? {
        let comment = match including.contains(&LikeOption::Comments) {
            true => find_comment(scope, ObjectAddress::relation(index.oid))?,
            false => None,
        };
        let constraint = match ddl.constraint_of_index(index.oid)? {
            Some(oid) => scope.catalog().constraint_by_oid(oid)?,
            None => None,
        };
        match constraint {
            Some(row) => {
                let mut constraint = clone_constraint_definition(scope, &row)?;
                constraint.name = None;
                after.keys.push((constraint, comment));
            }
            None => {
                let mut create = clone_index_definition(scope, &index)?;
                create.name = None;
                after.indexes.push((create, comment));
            }
        }
    }
    Ok(())
}

/// Adds the indexes, statistics objects and comments that LIKE clauses requested.
pub(crate) fn add_pending_like_objects(
    tx: Transaction<'_>,
    table: Oid,
    after: PendingLikeObjects,
) -> PgResult<()> {
    let relation = load_relation(tx, table)?;
    let schema = schema_name(tx, &relation)?;
    for (mut create, comment) in after.indexes {
        create.relation.name = synthetic_name(&schema, &relation.name);
        let made = create_index_in_transaction(tx, &create)?;
        if let (Some(oid), Some(text)) = (made, comment) {
            self::set_comment(tx, ObjectAddress::relation(oid), &text)?;
        }
    }
    for (source, with_comments) in after.statistics_sources {
        super::statistics::copy_statistics_objects(tx, &source, &relation, with_comments)?;
    }
    // Look the columns up by name, because inherited columns may have shifted their positions.
    for (name, text) in after.column_comments {
        let attnum = crate::ddl::indexes::index_columns::column_number(&relation, &name)?;
        self::set_comment(tx, ObjectAddress::column(table, attnum), &text)?;
    }
    let relation = load_relation(tx, table)?;
    for (name, text) in after.constraint_comments {
        if let Some(row) = relation.constraints.iter().find(|row| row.conname == name) {
            self::set_comment(tx, ObjectAddress::new(class::CONSTRAINT, row.oid), &text)?;
        }
    }
    Ok(())
}

fn set_comment(tx: Transaction<'_>, object: ObjectAddress, text: &str) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    Ddl::new(scope.store(), &scope.search_path).set_comment(object, Some(text))
}

/// Returns the LIKE options in effect. Later options override earlier ones.
fn effective_options(like: &LikeClause) -> Vec<LikeOption> {
    const ALL_LIKE_OPTIONS: [LikeOption; 9] = [
        LikeOption::Comments,
        LikeOption::Compression,
        LikeOption::Constraints,
        LikeOption::Defaults,
        LikeOption::Generated,
        LikeOption::Identity,
        LikeOption::Indexes,
        LikeOption::Statistics,
        LikeOption::Storage,
    ];
    let mut including = Vec::new();
    for (option, include) in &like.options {
        let these: &[LikeOption] =
            if *option == LikeOption::All { &ALL_LIKE_OPTIONS } else { std::slice::from_ref(option) };
        including.retain(|known| !these.contains(known));
        if *include {
            including.extend_from_slice(these);
        }
    }
    including
}

/// Converts a sequence's parameters to CREATE SEQUENCE options.
fn sequence_options(sequence: &Relation) -> Vec<SequenceOption> {
    let Some(of) = &sequence.sequence else { return Vec::new() };
    let kinds = [
        Kind::Cache(of.seqcache.to_string()),
        Kind::Cycle(of.seqcycle),
        Kind::Increment(of.seqincrement.to_string()),
        Kind::MaxValue(Some(of.seqmax.to_string())),
        Kind::MinValue(Some(of.seqmin.to_string())),
        Kind::Start(of.seqstart.to_string()),
    ];
    kinds.into_iter().map(|kind| SequenceOption { kind, pos: 0 }).collect()
}

/// Adds the key constraints copied by LIKE. They are added after the table's own keys, and before foreign keys, which
/// may reference them.
pub(crate) fn add_like_keys(tx: Transaction<'_>, table: Oid, after: &PendingLikeObjects) -> PgResult<()> {
    for (key, text) in &after.keys {
        crate::ddl::constraints::add_constraint::add_constraint(tx, table, key, false)
            .map_err(redoubt_analyze::without_position)?;
        if let Some((index, text)) = load_relation(tx, table)?.indexes.last().zip(text.as_ref()) {
            set_comment(tx, ObjectAddress::relation(*index), text)?;
        }
    }
    Ok(())
}
