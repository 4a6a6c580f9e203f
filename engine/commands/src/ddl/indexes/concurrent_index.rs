//! CREATE INDEX, DROP INDEX and REINDEX with CONCURRENTLY, which block neither readers nor writers of the table.
//!
//! This module resolves and checks the objects that the statements name. The steps are in `index_states.rs`.

use super::create_index::{create_index_in_transaction, create_replacement_index};
use super::index_states::{ConcurrentOperation, SessionTableLock, update_index_row};
use super::reindex::tables_to_reindex;
use crate::ddl::columns::recreate::{clone_index_definition, synthetic_name};
use crate::ddl::index_builds::progress::{IndexBuildCommand, start_build_progress};
use crate::ddl::objects::drop::{check_may_drop, drop_objects};
use crate::ddl::objects::find_object::find_object;
use crate::ddl::objects::lookup::{check_may_maintain, lock_existing_relation};
use crate::ddl::tables::rewrite::rebuild_index;
use crate::ddl::tables::row_check::schema_name;
use crate::steps::TransactionSteps;
use redoubt_catalog::RelKind;
use redoubt_catalog::ddl::{Ddl, ObjectAddress};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Oid;
use redoubt_sql::tree::{CreateIndex, Drop as DropStatement, DropBehavior, Ident, ObjectName, ReindexKind};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::is_built_in;

/// Implements CREATE INDEX CONCURRENTLY.
pub fn create_index_concurrently(steps: &mut dyn TransactionSteps, create: &CreateIndex) -> PgResult<()> {
    steps.tx().check_outside_block("CREATE INDEX CONCURRENTLY")?;
    steps.tx().ensure_transaction()?;
    let table = lock_existing_relation(steps.tx(), &create.relation.name, LockMode::ShareUpdateExclusive)?;
    if table.kind == RelKind::PartitionedTable {
        let message = format!("cannot create index on partitioned table \"{}\" concurrently", table.name);
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    if table.class.relpersistence.is_temporary() {
        // No other session can see a temporary table, so build the index normally.
        return create_index_in_transaction(
            steps.tx(),
            &CreateIndex { concurrently: false, ..create.clone() },
        )
        .map(drop);
    }

    let Some(index) = create_index_in_transaction(steps.tx(), create)? else { return Ok(()) };
    let _shown = start_build_progress(steps.tx(), IndexBuildCommand::CreateConcurrently, table.oid, index);
    let held = SessionTableLock::acquire(steps.tx(), &table)?;
    held.run_concurrent_operation(steps, index, ConcurrentOperation::Create)
}

/// Implements DROP INDEX CONCURRENTLY.
pub fn drop_index_concurrently(steps: &mut dyn TransactionSteps, statement: &DropStatement) -> PgResult<()> {
    steps.tx().check_outside_block("DROP INDEX CONCURRENTLY")?;
    let refuse = |what: &str| {
        let message = format!("DROP INDEX CONCURRENTLY does not support {what}");
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message))
    };
    let [target] = &statement.targets[..] else { return refuse("dropping multiple objects") };
    if statement.behavior == DropBehavior::Cascade {
        return refuse("CASCADE");
    }
    steps.tx().ensure_transaction()?;
    let scope = StatementScope::current(steps.tx())?;
    let found = match redoubt_error::propagate_transient_error(find_object(&scope, statement.object, target))?
    {
        Ok(address) => scope.catalog().index_by_oid(address.object)?,
        Err(_) => None,
    };
    let Some(index) = found else {
        // Let the ordinary DROP report the missing index, which is not an error under IF EXISTS.
        return drop_objects(steps.tx(), &DropStatement { concurrently: false, ..statement.clone() });
    };
    let (address, table) = (ObjectAddress::relation(index.oid), scope.relation(index.table)?);
    if table.kind == RelKind::PartitionedTable && !table.persistence.is_temporary() {
        let message = format!("cannot drop partitioned index \"{}\" concurrently", index.name);
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    if table.class.relpersistence.is_temporary() {
        drop(scope);
        return drop_objects(steps.tx(), &DropStatement { concurrently: false, ..statement.clone() });
    }
    check_may_drop(&scope, address)?;
    drop(scope);
    let held = SessionTableLock::acquire(steps.tx(), &table)?;
    if StatementScope::current(steps.tx())?.catalog().index_by_oid(index.oid)?.is_none() {
        // Another session dropped the index first.
        return drop_objects(steps.tx(), &DropStatement { concurrently: false, ..statement.clone() });
    }
    check_no_dependents(steps.tx(), address)?;
    held.run_concurrent_operation(steps, index.oid, ConcurrentOperation::Drop)
}

/// Implements the CONCURRENTLY forms of REINDEX.
pub fn reindex_concurrently(
    steps: &mut dyn TransactionSteps,
    kind: ReindexKind,
    name: Option<&ObjectName>,
    options: &[redoubt_sql::tree::DefElem],
) -> PgResult<()> {
    let name = &super::reindex::name_or_current_database(steps.tx(), name);
    let options = &crate::ddl::ReindexOptions::read(options)?;
    // Check the tablespace first, because a failure after the build would leave an extra index behind.
    options
        .tablespace
        .iter()
        .try_for_each(|name| crate::ddl::databases::tablespace::check_may_use_tablespace(steps.tx(), name))?;
    steps.tx().check_outside_block("REINDEX CONCURRENTLY")?;
    steps.tx().ensure_transaction()?;
    if matches!(kind, ReindexKind::Schema | ReindexKind::Database) {
        return reindex_all_concurrently(steps, kind, name, options);
    }
    let of_catalogs =
        || PgError::new(code::FEATURE_NOT_SUPPORTED, "cannot reindex system catalogs concurrently");
    if kind == ReindexKind::System {
        return Err(of_catalogs());
    }
    if crate::ddl::tables::toast::reindex_toast(steps.tx(), kind, name, options)? {
        return Ok(());
    }
    let scope = StatementScope::current(steps.tx())?;
    let found = scope.require_relation_by_name(name)?;
    let indexes = match kind {
        ReindexKind::Index if found.kind == RelKind::Index => vec![found.oid],
        ReindexKind::Table if matches!(found.kind, RelKind::Table | RelKind::MatView) => {
            found.indexes.to_vec()
        }
        _ if matches!(
            (kind, found.kind),
            (ReindexKind::Index, RelKind::PartitionedIndex) | (ReindexKind::Table, RelKind::PartitionedTable)
        ) =>
        {
            let mut leaves = Vec::new();
            for (oid, _) in scope.catalog().all_inheritors(found.oid)? {
                let part = scope.relation(oid)?;
                match part.kind {
                    RelKind::Index => leaves.push(oid),
                    RelKind::Table => leaves.extend(&part.indexes),
                    _ => {}
                }
            }
            leaves
        }
        _ => {
            let what = if kind == ReindexKind::Index { "an index" } else { "a table or materialized view" };
            let message = format!("\"{}\" is not {what}", found.name);
            return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
        }
    };
    check_may_maintain(&scope, &found)?;
    if redoubt_catalog::is_system_relation(found.oid) {
        return Err(of_catalogs());
    }
    drop(scope);
    let indexes =
        if kind == ReindexKind::Table { filter_reindexable(steps.tx(), &indexes)? } else { indexes };
    if indexes.is_empty() && found.has_storage() && found.class.reltoastrelid == 0 {
        let message = format!("table \"{}\" has no indexes that can be reindexed concurrently", found.name);
        steps.tx().send_notice(code::SUCCESSFUL_COMPLETION, message);
    }
    for (at, index) in indexes.into_iter().enumerate() {
        if at > 0 {
            steps.commit()?;
            steps.tx().ensure_transaction()?;
        }
        replace_index(steps, index)?;
        options.finish_reindex(steps.tx(), index)?;
    }
    Ok(())
}

/// Reindexes a schema or a database one table at a time, skipping tables dropped in the meantime.
fn reindex_all_concurrently(
    steps: &mut dyn TransactionSteps,
    kind: ReindexKind,
    name: &ObjectName,
    options: &crate::ddl::ReindexOptions,
) -> PgResult<()> {
    let tables = tables_to_reindex(steps.tx(), kind, name)?;
    if tables.iter().any(|oid| is_built_in(*oid)) {
        let message = "cannot reindex system catalogs concurrently, skipping all";
        steps.tx().warn(code::FEATURE_NOT_SUPPORTED, message.to_string());
    }
    for oid in tables.into_iter().filter(|oid| !is_built_in(*oid)) {
        let table = StatementScope::current(steps.tx())?.catalog().relation_by_oid(oid)?;
        let indexes = table.map_or_else(Vec::new, |table| table.indexes.to_vec());
        for index in filter_reindexable(steps.tx(), &indexes)? {
            replace_index(steps, index)?;
            options.finish_reindex(steps.tx(), index)?;
            steps.commit()?;
            steps.tx().ensure_transaction()?;
        }
    }
    Ok(())
}

/// Returns the indexes that a concurrent reindex of a whole table can rebuild, and warns about the others.
fn filter_reindexable(tx: Transaction<'_>, indexes: &[Oid]) -> PgResult<Vec<Oid>> {
    let (scope, mut chosen) = (StatementScope::current(tx)?, Vec::new());
    for oid in indexes {
        let Some(index) = scope.catalog().index_by_oid(*oid)? else { continue };
        let table = scope.relation(index.table)?;
        if index.row.indisvalid && !index.row.indisexclusion || table.persistence.is_temporary() {
            chosen.push(*oid);
            continue;
        }
        let kind = if index.row.indisvalid { "exclusion constraint" } else { "invalid" };
        let name = format!("{}.{}", schema_name(tx, &table)?, index.name);
        tx.warn(
            code::FEATURE_NOT_SUPPORTED,
            format!("cannot reindex {kind} index \"{name}\" concurrently, skipping"),
        );
    }
    Ok(chosen)
}

/// Builds a new copy of an index next to the old one. When it is complete, the two swap storage and the old storage is
/// dropped.
fn replace_index(steps: &mut dyn TransactionSteps, index: Oid) -> PgResult<()> {
    let scope = StatementScope::current(steps.tx())?;
    let Some(old) = scope.catalog().index_by_oid(index)? else { return Ok(()) };
    let held = SessionTableLock::acquire(steps.tx(), &*scope.relation(old.table)?)?;
    drop(scope);
    let scope = StatementScope::current(steps.tx())?;
    // The index may have been dropped while waiting for the lock.
    let Some(old) = scope.catalog().index_by_oid(index)? else { return Ok(()) };
    let table = scope.relation(old.table)?;
    if table.class.relpersistence.is_temporary() {
        drop(scope);
        return rebuild_index(steps.tx(), table.oid, index);
    }
    if old.row.indisexclusion {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "concurrent index creation for exclusion constraints is not supported",
        ));
    }

    let mut create = clone_index_definition(&scope, &old)?;
    (create.concurrently, create.if_not_exists) = (true, false);
    let name = scope.catalog().choose_relation_name(&old.name, None, "ccnew", table.namespace, false)?;
    create.name = Some(Ident { name: name.into(), pos: 0 });
    create.relation.name = synthetic_name(&schema_name(steps.tx(), &table)?, &table.name);
    drop(scope);
    let made = create_replacement_index(steps.tx(), &create)?;
    let new = made.ok_or_else(|| PgError::internal("no index was made in the place of another"))?;
    let _shown = start_build_progress(steps.tx(), IndexBuildCommand::ReindexConcurrently, table.oid, new);
    // A deferrable uniqueness check must be deferrable in both indexes.
    update_index_row(steps.tx(), new, |row| row.indimmediate = old.row.indimmediate)?;
    held.run_concurrent_operation(steps, new, ConcurrentOperation::Replace(&old))
}

/// Fails if another object depends on the index. Called before the index is changed.
fn check_no_dependents(tx: Transaction<'_>, index: ObjectAddress) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    Ddl::new(scope.store(), &scope.search_path).check_droppable(index)
}
