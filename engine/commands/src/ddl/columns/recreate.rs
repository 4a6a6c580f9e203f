//! Recreates constraints and indexes after a column's type changes, and copies them to other tables. They are saved as
//! the statements that create them (PostgreSQL's `ATPostAlterTypeCleanup`).

use crate::ddl::constraints::add_constraint::add_constraint;
use crate::ddl::indexes::create_index::create_index_in_transaction;
use crate::ddl::tables::replica_identity::set_replica_identity;
use redoubt_analyze::{ExpressionTableInfo, domain_value_pseudo_table, expr_references};
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, ObjectAddress, class};
use redoubt_catalog::names::quote_identifier;
use redoubt_catalog::rows::{PgConstraint, PgDescription};
use redoubt_catalog::{Index, index_oids};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid};
use redoubt_sql::tree::{
    AlterTableCommand, CreateIndex, DefElem, DefValue, Expr, Ident, IndexElement, ObjectName,
    ReplicaIdentity, StatementKind, TableConstraint, TableConstraintKind, UtilityStatement,
};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::{
    canonical_sql, definition_of_constraint, definition_of_index, expression_to_stored,
    parse_expression_for_copy, read_standalone_expression,
};
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use std::sync::Arc;

/// The constraints and indexes to drop and recreate.
#[derive(Default)]
pub(crate) struct ObjectsToRecreate {
    constraints: Vec<(PgConstraint, TableConstraint, Option<Arc<str>>)>,
    indexes: Vec<CreateIndex>,
    /// The original indexes with their comments, for restoring comments and flags on the new ones.
    old_indexes: Vec<(Arc<Index>, Option<Arc<str>>)>,
    /// The domain CHECK constraints that depend on the column. Instead of being dropped and recreated, they have their
    /// SQL reanalyzed for the new type.
    domain_checks: Vec<(Oid, ExpressionTableInfo, Arc<str>)>,
    addresses: Vec<ObjectAddress>,
}

impl ObjectsToRecreate {
    /// Adds a constraint to be recreated.
    pub(crate) fn add_constraint(&mut self, scope: &StatementScope<'_>, oid: Oid) -> PgResult<()> {
        let address = ObjectAddress::new(class::CONSTRAINT, oid);
        if self.addresses.contains(&address) {
            return Ok(());
        }
        // The definition is saved as text, so lock both tables to keep them from being renamed.
        scope.lock_relations_until_list_stable(redoubt_txn::LockMode::AccessExclusive, || {
            let key = scope.catalog().constraint_by_oid(oid)?.filter(|row| row.contype == 'f');
            Ok(key.map_or_else(Vec::new, |row| vec![row.conrelid, row.confrelid]))
        })?;
        let Some(row) = scope.catalog().constraint_by_oid(oid)? else { return Ok(()) };
        if row.conrelid == 0 {
            let shape = domain_value_pseudo_table(
                &scope.catalog().require_type(row.contypid)?.row,
                &scope.catalog(),
            )?;
            let expr =
                read_standalone_expression(scope, row.conbin.as_deref().unwrap_or_default(), Some(&shape))?;
            let sql = canonical_sql(scope, &expr, Some(&shape))?;
            self.domain_checks.push((oid, shape, sql));
            return Ok(());
        }
        if row.contype != 'f' {
            self.save_old_index(scope, row.conindid)?;
        }
        // A derived constraint is dropped and recreated along with its parent.
        if row.conparentid != 0 {
            return self.add_constraint(scope, row.conparentid);
        }
        let constraint = reparse_constraint(scope, &row)?;

        self.constraints.push(((*row).clone(), constraint, find_comment(scope, address)?));
        self.addresses.push(address);
        Ok(())
    }

    /// Adds an index to be recreated. The index must not belong to a constraint.
    pub(crate) fn add_index(&mut self, scope: &StatementScope<'_>, index: &Index) -> PgResult<()> {
        let address = ObjectAddress::relation(index.oid);
        if self.addresses.contains(&address) {
            return Ok(());
        }
        self.save_old_index(scope, index.oid)?;
        if scope.relation(index.oid)?.class.relispartition {
            return Ok(());
        }
        let mut create = reparse_index(scope, index)?;
        create.relation.inherit = true;
        self.indexes.push(create);
        self.addresses.push(address);
        Ok(())
    }

    fn save_old_index(&mut self, scope: &StatementScope<'_>, index: Oid) -> PgResult<()> {
        if let Some(found) = scope.catalog().index_by_oid(index)? {
            self.old_indexes.push((found, find_comment(scope, ObjectAddress::relation(index))?));
        }
        Ok(())
    }

    /// Drops all the collected objects.
    pub(crate) fn drop_all(&self, tx: Transaction<'_>) -> PgResult<()> {
        let scope = StatementScope::current(tx)?;
        for (row, ..) in &self.constraints {
            tx.lock_relation(&scope, row.conrelid, LockMode::AccessExclusive)?;
        }
        crate::ddl::objects::drop::drop_objects_unless_in_use(&scope, |ddl| {
            ddl.drop_objects(&self.addresses, DeletionBehavior::Restrict)
        })?;
        Ok(())
    }

    /// Recreates all the collected objects: keys first, then the objects that depend on them.
    pub(crate) fn recreate_all(mut self, tx: Transaction<'_>) -> PgResult<()> {
        self.constraints.sort_by_key(|(row, ..)| match row.contype {
            'p' | 'u' => 0,
            'f' => 2,
            _ => 1,
        });
        // Create the indexes first, because a foreign key may depend on a unique index.
        self.indexes.iter().try_for_each(|create| {
            tx.run_without_usage_and_create_checks(|| create_index_in_transaction(tx, create)).map(drop)
        })?;
        for (row, constraint, comment) in &self.constraints {
            tx.run_without_usage_and_create_checks(|| add_constraint(tx, row.conrelid, constraint, false))?;
            if row.contype == 'c' && row.conislocal && row.coninhcount > 0 {
                crate::ddl::constraints::check_constraint::report_constraint_merge(tx, &row.conname);
            }
            let scope = StatementScope::current(tx)?;
            let ddl = Ddl::new(scope.store(), &scope.search_path);
            if let Some(made) = ddl.find_constraint(row.conrelid, 0, &row.conname)?
                && (made.conislocal, made.coninhcount) != (row.conislocal, row.coninhcount)
            {
                ddl.change_constraint(made.oid, |made| {
                    (made.conislocal, made.coninhcount) = (row.conislocal, row.coninhcount);
                })?;
            }
            if let (Some(text), Some(made)) = (comment, ddl.find_constraint(row.conrelid, 0, &row.conname)?) {
                ddl.set_comment(ObjectAddress::new(class::CONSTRAINT, made.oid), Some(text))?;
            }
        }
        for (old, comment) in &self.old_indexes {
            let scope = StatementScope::current(tx)?;
            let indexes = scope.catalog().relation_indexes(&*scope.relation(old.table)?)?;
            // A partition's index gets a newly generated name, so it may have to be matched by definition.
            let is_like = |new: &&Arc<Index>| {
                new.row.indkey == old.row.indkey
                    && new.row.indisunique == old.row.indisunique
                    && new.predicate.is_some() == old.predicate.is_some()
            };
            let Some(new) =
                indexes.iter().find(|new| new.name == old.name).or_else(|| indexes.iter().rfind(is_like))
            else {
                continue;
            };
            let ddl = Ddl::new(scope.store(), &scope.search_path);
            ddl.set_comment(ObjectAddress::relation(new.oid), comment.as_deref())?;
            ddl.change_index(new.oid, |row| row.indisclustered = old.row.indisclustered)?;
            if old.row.indisreplident {
                set_replica_identity(
                    tx,
                    old.table,
                    &ReplicaIdentity::Index(Ident { name: new.name.clone(), pos: 0 }),
                )?;
            }
        }
        for (oid, shape, sql) in &self.domain_checks {
            let scope = StatementScope::current(tx)?;
            let expr = read_standalone_expression(&scope, sql, Some(shape))?;
            let (ddl, text) =
                (Ddl::new(scope.store(), &scope.search_path), expression_to_stored(&scope, &expr)?);
            ddl.change_constraint(*oid, |row| row.conbin = Some(text))?;
            crate::ddl::upgrades::bind_texts::record_missing_dependencies(
                &ddl,
                ObjectAddress::new(class::CONSTRAINT, *oid),
                expr_references(&expr).objects,
            )?;
        }
        Ok(())
    }
}

/// Returns the definition of an index-backed constraint, for creating it on any table with the same columns.
pub(crate) fn clone_constraint_definition(
    scope: &StatementScope<'_>,
    row: &PgConstraint,
) -> PgResult<TableConstraint> {
    let mut constraint = reparse_constraint(scope, row)?;
    if let TableConstraintKind::Exclude { elements, where_clause, .. } = &mut constraint.kind
        && let Some(index) = scope.catalog().index_by_oid(row.conindid)?
    {
        copy_expressions(&index, elements.iter_mut().map(|(element, _)| element), where_clause)?;
    }
    Ok(constraint)
}

/// Returns the definition of an index, for creating it on any table with the same columns.
pub(crate) fn clone_index_definition(scope: &StatementScope<'_>, index: &Index) -> PgResult<CreateIndex> {
    let mut create = reparse_index(scope, index)?;
    copy_expressions(index, create.columns.iter_mut(), &mut create.where_clause)?;
    Ok(create)
}

/// Replaces the expressions parsed from an index's SQL definition with the index's stored expression trees, because
/// names in the SQL may now resolve differently.
fn copy_expressions<'a>(
    index: &Index,
    elements: impl Iterator<Item = &'a mut IndexElement>,
    predicate: &mut Option<Expr>,
) -> PgResult<()> {
    for ((element, column), attribute) in elements.zip(&index.columns).zip(index.desc.attrs.iter()) {
        let Some(text) = &column.expression else { continue };
        element.expr = parse_expression_for_copy(text, index.table)?;
        if let Expr::Stored(stored) = &mut element.expr {
            stored.column_name = Some(attribute.name.clone());
        }
    }
    *predicate =
        index.predicate.as_ref().map(|text| parse_expression_for_copy(text, index.table)).transpose()?;
    Ok(())
}

/// Returns a constraint's definition as ADD CONSTRAINT would specify it, including its name.
fn reparse_constraint(scope: &StatementScope<'_>, row: &PgConstraint) -> PgResult<TableConstraint> {
    let text = definition_of_constraint(scope, row)?;
    let name = quote_identifier(&row.conname);
    let statement = parse_utility_statement(&format!("ALTER TABLE t ADD CONSTRAINT {name} {text}"))?;
    let UtilityStatement::AlterTable(alter) = statement else { return Err(reparse_error(&text)) };
    let Some(AlterTableCommand::AddConstraint(mut constraint)) = alter.commands.into_iter().next() else {
        return Err(reparse_error(&text));
    };
    if let TableConstraintKind::Unique { index, .. } | TableConstraintKind::PrimaryKey { index, .. } =
        &mut constraint.kind
        && let Some(found) = scope.catalog().index_by_oid(row.conindid)?
    {
        index.tablespace = crate::ddl::databases::tablespace::tablespace_clause(scope, found.oid)?;
        index.options = found.options.iter().map(|option| parse_stored_option(option)).collect();
    }
    Ok(constraint)
}

/// Returns an index's definition as a CREATE INDEX statement, including its name.
fn reparse_index(scope: &StatementScope<'_>, index: &Index) -> PgResult<CreateIndex> {
    let text = definition_of_index(scope, index)?;
    match parse_utility_statement(&text)? {
        UtilityStatement::CreateIndex(create) => Ok(CreateIndex {
            tablespace: crate::ddl::databases::tablespace::tablespace_clause(scope, index.oid)?,
            ..create
        }),
        _ => Err(reparse_error(&text)),
    }
}

fn parse_utility_statement(text: &str) -> PgResult<UtilityStatement> {
    let statement = redoubt_sql::parse(text)?.pop().ok_or_else(|| reparse_error(text))?;
    match statement.kind {
        StatementKind::Utility(utility) => Ok(*utility),
        _ => Err(reparse_error(text)),
    }
}

fn reparse_error(text: &str) -> PgError {
    PgError::internal(format!("a definition cannot be read back: {text}"))
}

/// Converts a stored `name=value` string to a statement option.
fn parse_stored_option(text: &str) -> DefElem {
    let (name, value) = text.split_once('=').unwrap_or((text, "true"));
    let name = Ident { name: name.into(), pos: 0 };
    DefElem { namespace: None, name, value: Some(DefValue::String(value.into())), pos: 0 }
}

/// Builds the qualified name of an existing relation, with no position in the statement's text.
pub(crate) fn synthetic_name(schema: &str, relation: &str) -> ObjectName {
    let part = |name: &str| Ident { name: name.into(), pos: 0 };
    ObjectName { parts: vec![part(schema), part(relation)] }
}

/// Returns the comment on an object.
pub fn find_comment(scope: &StatementScope<'_>, object: ObjectAddress) -> PgResult<Option<Arc<str>>> {
    let key = [Datum::Oid(object.object), Datum::Oid(object.class), Datum::Int4(object.sub_id)];
    let rows = scope.catalog().probe::<PgDescription>(index_oids::DESCRIPTION_OBJECT, &key)?;
    Ok(rows.into_iter().next().map(|row| row.description))
}
