//! `CREATE TABLE ... INHERITS`: merges the parents' columns and constraints with the new table's own (PostgreSQL's
//! `MergeAttributes`).

use crate::ddl::columns::new_column::CollectedConstraints;
use crate::ddl::constraints::check_constraint::CheckSpec;
use crate::ddl::objects::lookup::{check_not_system, lock_existing_relation};
use crate::ddl::roles::owner::check_object_owner;
use redoubt_catalog::ddl::{NewColumn, ObjectAddress};
use redoubt_catalog::rows::PgAttribute;
use redoubt_catalog::{RelKind, RelPersistence, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree::{ConstraintAttributes, ObjectName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{normalized_sql_for_comparison, parse_expression_for_copy};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// A column being merged from several definitions.
struct MergedColumn {
    column: NewColumn,
    default: InheritedDefault,
}

/// The default or generation expression that a column inherits from its parents.
#[derive(Clone)]
enum InheritedDefault {
    None,
    /// The expression, with its canonical SQL for comparison.
    Expression(Box<redoubt_sql::tree::Expr>, Arc<str>),
    /// The parents' expressions differ, so the new table must specify its own.
    Conflict,
}

/// Finds the tables of an INHERITS list and locks them against changes to their columns.
///
/// # Errors
/// `42P07` if one is listed twice, `42809` if one cannot be inherited from, `42501` if permission is denied.
pub(crate) fn lock_parents(
    tx: Transaction<'_>,
    names: &[ObjectName],
    persistence: RelPersistence,
) -> PgResult<Vec<Arc<Relation>>> {
    let mut parents: Vec<Arc<Relation>> = Vec::with_capacity(names.len());
    for name in names {
        let parent = lock_existing_relation(tx, name, LockMode::ShareUpdateExclusive)?;
        if parents.iter().any(|known| known.oid == parent.oid) {
            return Err(duplicate_parent_error(&parent));
        }
        parents.push(parent);
    }
    let scope = StatementScope::current(tx)?;
    for parent in &parents {
        check_parent(&scope, parent, persistence)?;
    }
    Ok(parents)
}

/// Checks that a table with the given `persistence` can inherit from `parent`.
pub(crate) fn check_parent(
    scope: &StatementScope<'_>,
    parent: &Relation,
    persistence: RelPersistence,
) -> PgResult<()> {
    let wrong = |message: String| Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    if parent.kind == RelKind::PartitionedTable {
        return wrong(format!("cannot inherit from partitioned table \"{}\"", parent.name));
    }
    if parent.class.relispartition {
        return wrong(format!("cannot inherit from partition \"{}\"", parent.name));
    }
    if !matches!(parent.kind, RelKind::Table | RelKind::ForeignTable) {
        return wrong(format!("inherited relation \"{}\" is not a table or foreign table", parent.name));
    }
    if parent.persistence.is_temporary() && !persistence.is_temporary() {
        return wrong(format!("cannot inherit from temporary relation \"{}\"", parent.name));
    }
    if parent.persistence.is_temporary() && scope.session_temp_schema() != Some(parent.namespace) {
        return wrong("cannot inherit from temporary relation of another session".to_owned());
    }
    check_object_owner(scope, ObjectAddress::relation(parent.oid), false)?;
    check_not_system(parent)
}

/// Returns the columns of a table with these parents, inherited ones first. Adjusts the column positions in
/// `constraints` accordingly, and adds the parents' defaults and CHECK constraints to it.
///
/// # Errors
/// `42804`, `42611` and similar codes for column definitions that cannot be merged.
pub(crate) fn merge_parents(
    tx: Transaction<'_>,
    parents: &[Arc<Relation>],
    own: Vec<NewColumn>,
    constraints: &mut CollectedConstraints,
) -> PgResult<Vec<NewColumn>> {
    for (at, column) in own.iter().enumerate() {
        if own[..at].iter().any(|other| other.name == column.name) {
            let message = format!("column \"{}\" specified more than once", column.name);
            return Err(PgError::new(code::DUPLICATE_COLUMN, message));
        }
    }
    let scope = StatementScope::current(tx)?;
    let mut merged: Vec<MergedColumn> = Vec::new();
    for parent in parents {
        for row in parent.attributes.iter().filter(|row| !row.attisdropped) {
            let stored = match parent.column_default(row.attnum).map(|default| &default.expression) {
                Some(text) => InheritedDefault::Expression(
                    parse_expression_for_copy(text, parent.oid)?.into(),
                    normalized_sql_for_comparison(&scope, text, parent)?,
                ),
                None => InheritedDefault::None,
            };
            let row = &PgAttribute { attnotnull: parent.has_inheritable_not_null(row.attnum), ..row.clone() };
            merge_inherited_column(&scope, &mut merged, row, stored)?;
        }
    }
    let mut places = Vec::with_capacity(own.len());
    for (at, column) in own.into_iter().enumerate() {
        let known = merged.iter().position(|known| known.column.name == column.name);
        places.push(known.unwrap_or(merged.len()));
        match known {
            Some(known) => {
                let has_default = constraints.defaults.iter().any(|(of, _)| *of == at)
                    || constraints.serial_columns.iter().any(|(of, _)| *of == at);
                merge_local_column(&scope, &mut merged[known], column, (at, known), has_default)?;
            }
            None => merged.push(MergedColumn { column, default: InheritedDefault::None }),
        }
    }
    constraints.defaults.iter_mut().for_each(|(at, _)| *at = places[*at]);
    constraints.serial_columns.iter_mut().for_each(|(at, _)| *at = places[*at]);
    constraints
        .identities
        .iter_mut()
        .for_each(|identity| identity.column_index = places[identity.column_index]);
    for (at, column) in merged.iter().enumerate() {
        match &column.default {
            InheritedDefault::None => {}
            InheritedDefault::Expression(raw, _) => constraints.defaults.push((at, (**raw).clone())),
            InheritedDefault::Conflict => return Err(conflicting_defaults_error(&column.column)),
        }
    }
    let checks = inherited_checks(&scope, parents)?;
    constraints.checks.splice(0..0, checks);
    Ok(merged.into_iter().map(|merged| merged.column).collect())
}

/// Merges a parent's column into the list.
fn merge_inherited_column(
    scope: &StatementScope<'_>,
    merged: &mut Vec<MergedColumn>,
    row: &PgAttribute,
    default: InheritedDefault,
) -> PgResult<()> {
    let Some(known) = merged.iter_mut().find(|known| known.column.name == row.attname) else {
        let mut column = NewColumn::new(row.attname.clone(), row.atttypid, row.atttypmod, row.attcollation);
        column.not_null = row.attnotnull;
        column.generated = row.attgenerated;
        column.storage = Some(row.attstorage);
        column.compression = row.attcompression;
        (column.is_local, column.inherited_count) = (false, 1);
        merged.push(MergedColumn { column, default });
        return Ok(());
    };
    let name = &row.attname;
    let message = format!("merging multiple inherited definitions of column \"{name}\"");
    scope.tx.send_notice(code::SUCCESSFUL_COMPLETION, message);
    let column = &mut known.column;
    check_same_type(scope, column, (row.atttypid, row.atttypmod, row.attcollation), "inherited column")?;
    check_same_storage(column, row.attstorage, "inherited column")?;
    if column.generated != row.attgenerated {
        let message = format!("inherited column \"{name}\" has a generation conflict");
        return Err(PgError::new(code::DATATYPE_MISMATCH, message));
    }
    crate::ddl::columns::column_storage::merge_compression(column, row.attcompression)?;
    column.inherited_count += 1;
    column.not_null |= row.attnotnull;
    let default = match (&known.default, default) {
        (known, InheritedDefault::None) => known.clone(),
        (InheritedDefault::None, new) => new,
        (InheritedDefault::Expression(_, old), InheritedDefault::Expression(_, new)) if *old == new => {
            known.default.clone()
        }
        _ => InheritedDefault::Conflict,
    };
    known.default = default;
    Ok(())
}

/// Merges one of the table's own columns with an inherited column of the same name. `positions` has the column's
/// position in the statement and its final position in the table.
fn merge_local_column(
    scope: &StatementScope<'_>,
    merged: &mut MergedColumn,
    own: NewColumn,
    positions: (usize, usize),
    has_default: bool,
) -> PgResult<()> {
    let name = &own.name;
    let mut notice = PgError::report(
        redoubt_error::Severity::Notice,
        code::SUCCESSFUL_COMPLETION,
        format!("merging column \"{name}\" with inherited definition"),
    );
    if positions.0 != positions.1 {
        let message = format!("moving and merging column \"{name}\" with inherited definition");
        notice = PgError::report(redoubt_error::Severity::Notice, code::SUCCESSFUL_COMPLETION, message)
            .detail("User-specified column moved to the position of the inherited column.");
    }
    scope.tx.notice(notice);
    let column = &mut merged.column;
    check_same_type(scope, column, (own.type_oid, own.typmod, own.collation), "column")?;
    if let Some(storage) = own.storage {
        check_same_storage(column, storage, "column")?;
    }
    crate::ddl::columns::generated::check_child_column_generation(column, &own, has_default)?;
    crate::ddl::columns::column_storage::merge_compression(column, own.compression)?;
    column.is_local = true;
    column.not_null |= own.not_null;
    column.identity = own.identity;
    if own.generated != '\0' {
        column.generated = own.generated;
    }
    if has_default {
        merged.default = InheritedDefault::None;
    }
    Ok(())
}

/// Returns the parents' inheritable CHECK constraints, merging those with the same name and expression.
fn inherited_checks(scope: &StatementScope<'_>, parents: &[Arc<Relation>]) -> PgResult<Vec<CheckSpec>> {
    let mut found: Vec<(Arc<str>, CheckSpec)> = Vec::new();
    for row in parents.iter().flat_map(|parent| parent.check_constraints()).filter(|row| !row.connoinherit) {
        let stored = row.conbin.as_deref().unwrap_or_default();
        let text = normalized_sql_for_comparison(scope, stored, &*scope.relation(row.conrelid)?)?;
        let known = found.iter_mut().find(|(_, spec)| spec.name.as_ref() == Some(&row.conname));
        if let Some((known, spec)) = known {
            if *known != text {
                let message = format!(
                    "check constraint name \"{}\" appears multiple times but with different expressions",
                    row.conname
                );
                return Err(PgError::new(code::DUPLICATE_OBJECT, message));
            }
            spec.inherited_count += 1;
            spec.attributes.enforced = Some(spec.attributes.is_enforced() || row.conenforced);
            continue;
        }
        let spec = CheckSpec {
            name: Some(row.conname.clone()),
            expr: parse_expression_for_copy(stored, row.conrelid)?,
            no_inherit: false,
            attributes: ConstraintAttributes { enforced: Some(row.conenforced), ..Default::default() },
            pos: 0,
            inherited_count: 1,
        };
        found.push((text, spec));
    }
    Ok(found.into_iter().map(|(_, spec)| spec).collect())
}

fn check_same_type(
    scope: &StatementScope<'_>,
    column: &NewColumn,
    (type_oid, typmod, collation): (u32, i32, u32),
    what: &str,
) -> PgResult<()> {
    let catalog = scope.catalog();
    if (column.type_oid, column.typmod) != (type_oid, typmod) {
        let shown = |oid, typmod| catalog.format_type(oid, Some(typmod), &scope.search_path);
        let detail =
            format!("{} versus {}", shown(column.type_oid, column.typmod)?, shown(type_oid, typmod)?);
        let message = format!("{what} \"{}\" has a type conflict", column.name);
        return Err(PgError::new(code::DATATYPE_MISMATCH, message).detail(detail));
    }
    if column.collation != collation {
        let name = |oid| -> PgResult<String> {
            Ok(catalog.collation_by_oid(oid)?.map_or_else(String::new, |row| row.collname.to_string()))
        };
        let detail = format!("\"{}\" versus \"{}\"", name(column.collation)?, name(collation)?);
        let message = format!("{what} \"{}\" has a collation conflict", column.name);
        return Err(PgError::new(code::COLLATION_MISMATCH, message).detail(detail));
    }
    Ok(())
}

fn check_same_storage(column: &NewColumn, storage: char, what: &str) -> PgResult<()> {
    let Some(known) = column.storage.filter(|known| *known != storage) else { return Ok(()) };
    let word = |letter| match letter {
        'p' => "PLAIN",
        'm' => "MAIN",
        'x' => "EXTENDED",
        _ => "EXTERNAL",
    };
    let message = format!("{what} \"{}\" has a storage parameter conflict", column.name);
    Err(PgError::new(code::DATATYPE_MISMATCH, message).detail(format!(
        "{} versus {}",
        word(known),
        word(storage)
    )))
}

fn conflicting_defaults_error(column: &NewColumn) -> PgError {
    let (what, hint) = match column.generated {
        '\0' => ("default values", "To resolve the conflict, specify a default explicitly."),
        _ => {
            ("generation expressions", "To resolve the conflict, specify a generation expression explicitly.")
        }
    };
    let message = format!("column \"{}\" inherits conflicting {what}", column.name);
    let error = PgError::new(code::INVALID_COLUMN_DEFINITION, message);
    // In version 15 a child cannot have its own generation expression, so the hint would be wrong.
    if column.generated == '\0' || redoubt_version::Behavior::VirtualColumns.is_enabled() {
        error.hint(hint)
    } else {
        error
    }
}

/// Builds the `42P07` error for a parent that is inherited more than once.
pub(crate) fn duplicate_parent_error(parent: &Relation) -> PgError {
    let message = format!("relation \"{}\" would be inherited from more than once", parent.name);
    PgError::new(code::DUPLICATE_TABLE, message)
}
