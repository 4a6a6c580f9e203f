//! Drops and truncates temporary objects for ON COMMIT and DISCARD TEMP, and cleans up those left behind by a crash.

use super::truncate::{referencing_tables, truncate_storage};
use crate::ddl::objects::drop::drop_objects_unless_in_use;
use redoubt_catalog::ddl::{Ddl, DeletionBehavior, ObjectAddress, class};
use redoubt_catalog::rows::PgNamespace;
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::Oid;
use redoubt_sql::tree::OnCommit;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::temporary::TEMP_SCHEMA_PREFIX;
use redoubt_statement::transaction::Transaction;

/// Runs the ON COMMIT actions, as the last step before the transaction commits.
///
/// # Errors
/// Fails if dropping a table or writing pages fails.
pub fn run_on_commit_actions(tx: Transaction<'_>) -> PgResult<()> {
    let actions = tx.state.temporary_objects.on_commit_actions.borrow().clone();
    if actions.is_empty() || tx.txn.get().is_none() {
        return Ok(());
    }
    check_on_commit_truncation_fks(tx, &actions)?;
    let mut left = Vec::with_capacity(actions.len());
    let mut dropped = Vec::new();
    for (table, action) in actions {
        let scope = StatementScope::current(tx)?;
        let Some(relation) = scope.catalog().relation_by_oid(table)? else { continue };
        match action {
            OnCommit::Drop => dropped.push(ObjectAddress::relation(table)),
            _ => {
                left.push((table, action));
                // A partitioned table has no rows of its own, and its partitions have their own ON COMMIT actions.
                if relation.has_storage() && scope.open(relation.oid)?.heap.nblocks() > 0 {
                    truncate_storage(tx, relation.oid)?;
                }
            }
        }
    }
    if !dropped.is_empty() {
        let scope = StatementScope::current(tx)?;
        Ddl::new(scope.store(), &scope.search_path).drop_objects(&dropped, DeletionBehavior::Cascade)?;
    }
    *tx.state.temporary_objects.on_commit_actions.borrow_mut() = left;
    Ok(())
}

/// Checks that a table truncated at commit is referenced only by tables that are truncated with it.
fn check_on_commit_truncation_fks(tx: Transaction<'_>, actions: &[(Oid, OnCommit)]) -> PgResult<()> {
    let is_emptied = |oid| actions.contains(&(oid, OnCommit::DeleteRows));
    for (oid, _) in actions.iter().filter(|(_, action)| *action == OnCommit::DeleteRows) {
        let scope = StatementScope::current(tx)?;
        let Some(table) = scope.catalog().relation_by_oid(*oid)? else { continue };
        for other in referencing_tables(&scope, &table)? {
            if is_emptied(other) {
                continue;
            }
            let other = scope.relation(other)?;
            let message = "unsupported ON COMMIT and foreign key combination";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).detail(format!(
                "Table \"{}\" references \"{}\", but they do not have the same ON COMMIT setting.",
                other.name, table.name
            )));
        }
    }
    Ok(())
}

/// Implements DISCARD TEMP, which drops everything in the session's temporary schema.
///
/// # Errors
/// Fails if an object cannot be dropped.
pub fn discard_temporary(tx: Transaction<'_>) -> PgResult<()> {
    let Some(name) = tx.state.temporary_objects.schema_name() else { return Ok(()) };
    let scope = StatementScope::current(tx)?;
    let Some(row) = scope.catalog().namespace_by_name(&name)? else { return Ok(()) };
    let schema = ObjectAddress::new(class::NAMESPACE, row.oid);
    let dropped =
        drop_objects_unless_in_use(&scope, |ddl| ddl.drop_dependents(schema, DeletionBehavior::Cascade))?;
    crate::ddl::columns::reshape::convert_row_values_after_drop(tx, &dropped.objects)
}

/// Drops the contents of every temporary schema in the database.
pub fn clean_temporary_schemas(tx: Transaction<'_>) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let schemas = scope.catalog().scan::<PgNamespace>()?;
    for schema in schemas.iter().filter(|schema| schema.nspname.starts_with(TEMP_SCHEMA_PREFIX)) {
        let address = ObjectAddress::new(class::NAMESPACE, schema.oid);
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        let dropped = ddl.drop_dependents(address, DeletionBehavior::Cascade)?;
        if !dropped.objects.is_empty() {
            let objects = dropped.objects.len();
            tracing::info!(schema = &*schema.nspname, objects, "dropped temporary objects left by a crash");
        }
    }
    Ok(())
}
