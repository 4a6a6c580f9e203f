//! CLUSTER: rewrites a table in the order of an index, and records that index for later runs (PostgreSQL's
//! `cluster.c`).

use super::full::copy_table_to_new_storage;
use super::report_info;
use crate::ddl::objects::lookup::{check_may_maintain, check_not_system, lock_existing_relation};
use crate::ddl::tables::truncate::check_not_in_use;
use crate::steps::TransactionSteps;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::rows::PgIndex;
use redoubt_catalog::{Index, IndexMethod, RelKind, Relation};
use redoubt_error::{PgError, PgResult, code};
use redoubt_exec::SessionInterface;
use redoubt_functions::Oid;
use redoubt_sql::tree::{Ident, ObjectName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_version::{Behavior, is_built_in};
use std::sync::Arc;

/// Implements CLUSTER for one table.
pub fn cluster_table(
    tx: Transaction<'_>,
    verbose: bool,
    name: &ObjectName,
    index: Option<&Ident>,
) -> PgResult<()> {
    tx.ensure_transaction()?;
    let named = StatementScope::current(tx)?.require_relation_by_name(name)?;
    crate::ddl::tables::toast::lock_owning_table(tx, name, owning_table_lock_mode(named.oid))?;
    let table = lock_existing_relation(tx, name, LockMode::AccessExclusive)?;
    if !matches!(
        table.kind,
        RelKind::Table | RelKind::MatView | RelKind::PartitionedTable | RelKind::ToastTable
    ) {
        let message = format!("\"{}\" is not a table or materialized view", table.name);
        return Err(PgError::new(code::WRONG_OBJECT_TYPE, message));
    }
    let scope = StatementScope::current(tx)?;
    check_may_maintain(&scope, &table)?;
    scope.check_may_act_on_temp(&table, "cluster")?;
    if table.kind != RelKind::ToastTable {
        check_not_system(&table)?;
    }
    let index = match index {
        Some(index) => find_named_index(&scope, &table, index)?,
        None => previously_clustered_index(&scope, &table)?,
    };
    drop(scope);
    if table.kind == RelKind::PartitionedTable {
        return cluster_partitions(tx, verbose, &index);
    }
    cluster_by_index(tx, verbose, &table, &index)
}

/// Clusters each partition that the user may maintain, using that partition's child of the partitioned index.
fn cluster_partitions(tx: Transaction<'_>, verbose: bool, index: &Index) -> PgResult<()> {
    tx.check_outside_block("CLUSTER")?;
    check_clusterable(index)?;
    for (part, _) in StatementScope::current(tx)?.catalog().all_inheritors(index.oid)? {
        let scope = StatementScope::current(tx)?;
        let Some(part) = scope.catalog().index_by_oid(part)? else { continue };
        let partition = scope.relation(part.table)?;
        if partition.kind == RelKind::Table && may_cluster(&scope, &partition)? {
            tx.lock_relation(&scope, partition.oid, LockMode::AccessExclusive)?;
            drop(scope);
            cluster_by_index(tx, verbose, &partition, &part)?;
        }
    }
    Ok(())
}

/// Clusters all previously clustered tables, each in its own transaction.
pub fn cluster_all(steps: &mut dyn TransactionSteps, verbose: bool) -> PgResult<()> {
    steps.tx().check_outside_block("CLUSTER")?;
    steps.tx().ensure_transaction()?;
    let scope = StatementScope::current(steps.tx())?;
    let mut indexes: Vec<PgIndex> = scope.catalog().scan()?;
    indexes.retain(|index| index.indisclustered);
    indexes.sort_by_key(|index| index.indrelid);
    let mut tables = Vec::new();
    for index in indexes {
        let table = scope.catalog().relation_by_oid(index.indrelid)?;
        let Some(table) = table.filter(|table| table.kind != RelKind::PartitionedTable) else { continue };
        if may_cluster(&scope, &table)? {
            let owner = scope.catalog().owner_of_toast(&table)?.map(|owner| owner.oid);
            tables.push((index.indrelid, index.indexrelid, owner));
        }
    }
    drop(scope);
    for (table, index, owner) in tables {
        steps.commit()?;
        steps.tx().ensure_transaction()?;
        if let Some(owner) = owner {
            steps.tx().lock_relation(
                &StatementScope::current(steps.tx())?,
                owner,
                owning_table_lock_mode(table),
            )?;
        }
        steps.tx().lock_relation(&StatementScope::current(steps.tx())?, table, LockMode::AccessExclusive)?;
        let scope = StatementScope::current(steps.tx())?;
        // The table or index may have been dropped, or another index chosen, during the lock wait.
        let Some(table) = scope.catalog().relation_by_oid(table)? else { continue };
        let Some(index) = scope.catalog().index_by_oid(index)? else { continue };
        drop(scope);
        if index.row.indisclustered {
            cluster_by_index(steps.tx(), verbose, &table, &index)?;
        }
    }
    Ok(())
}

/// Whether the user may cluster a table that the statement does not name explicitly. If not, the table is skipped.
pub(super) fn may_cluster(scope: &StatementScope<'_>, table: &Relation) -> PgResult<bool> {
    let may = scope.catalog().may_maintain(scope.session_info().user_oid(), &table.class)?;
    if !may && Behavior::MaintainPrivilege.is_enabled() {
        scope.tx.warn(code::WARNING, format!("permission denied to cluster \"{}\", skipping it", table.name));
    }
    Ok(may)
}

/// Sets or clears the index that a table is clustered by (`ALTER TABLE ... CLUSTER ON`).
pub(crate) fn set_cluster_index(tx: Transaction<'_>, table: Oid, index: Option<&Ident>) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let index = match index {
        Some(name) => {
            let index = find_named_index(&scope, &relation, name)?;
            check_clusterable(&index)?;
            tx.lock_relation(&scope, index.oid, LockMode::ShareUpdateExclusive)?;
            Some(index.oid)
        }
        None => None,
    };
    if relation.kind == RelKind::PartitionedTable {
        let message = "cannot mark index clustered in partitioned table";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    }
    drop(scope);
    mark_clustered(tx, &relation, index)
}

pub(super) fn mark_clustered(tx: Transaction<'_>, table: &Relation, chosen: Option<Oid>) -> PgResult<()> {
    let scope = StatementScope::current(tx)?;
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    for index in scope.catalog().relation_indexes(table)? {
        let is_chosen = chosen == Some(index.oid);
        if index.row.indisclustered != is_chosen {
            ddl.change_index(index.oid, |row| row.indisclustered = is_chosen)?;
        }
    }
    Ok(())
}

fn cluster_by_index(tx: Transaction<'_>, verbose: bool, table: &Relation, index: &Index) -> PgResult<()> {
    check_not_in_use(tx, table, "CLUSTER")?;
    check_clusterable(index)?;
    if table.kind == RelKind::ToastTable {
        mark_clustered(tx, table, Some(index.oid))?;
        return compact_toast_table(tx, table);
    }
    if is_built_in(table.oid) {
        // A system catalog's storage is located by a fixed number before any catalog can be read, so it cannot be
        // replaced.
        return Err(PgError::unsupported("CLUSTER of system catalogs"));
    }
    if verbose {
        let schema = StatementScope::current(tx)?.open(table.oid)?.schema;
        report_info(tx, format!("clustering \"{schema}.{}\" using sequential scan and sort", table.name));
    }
    mark_clustered(tx, table, Some(index.oid))?;
    copy_table_to_new_storage(tx, table.oid, Some(index.oid)).map(drop)
}

/// Compacts a TOAST table by rewriting its owning table, since rows point directly to their TOASTed values. A system
/// catalog's storage cannot be replaced, so it is vacuumed in place, as by VACUUM FULL.
fn compact_toast_table(tx: Transaction<'_>, toast: &Relation) -> PgResult<()> {
    let Some(owner) = StatementScope::current(tx)?.catalog().owner_of_toast(toast)? else { return Ok(()) };
    if owner.is_built_in() {
        let heap = StatementScope::current(tx)?.open(owner.oid)?.heap;
        return redoubt_buffer::run_blocking(|| {
            heap.overflow_fork()?.map_or(Ok(()), |toast| {
                toast.vacuum(&tx.session_info.backend, &[], Default::default()).map(drop)
            })
        });
    }
    check_not_in_use(tx, &owner, "CLUSTER")?;
    copy_table_to_new_storage(tx, owner.oid, None).map(drop)
}

/// Returns the lock mode that [`compact_toast_table`] needs on a TOAST table's owning table.
fn owning_table_lock_mode(toast: Oid) -> LockMode {
    if is_built_in(toast) { LockMode::ShareUpdateExclusive } else { LockMode::AccessExclusive }
}

/// Finds the table's index with this name.
pub(super) fn find_named_index(
    scope: &StatementScope<'_>,
    table: &Relation,
    name: &Ident,
) -> PgResult<Arc<Index>> {
    let Some(found) = scope.catalog().relation_by_name(table.namespace, name.as_str())? else {
        let message = format!("index \"{}\" for table \"{}\" does not exist", name.name, table.name);
        return Err(PgError::new(code::UNDEFINED_OBJECT, message));
    };
    let index = scope.catalog().index_by_oid(found.oid)?.filter(|index| index.table == table.oid);
    index.ok_or_else(|| {
        let message = format!("\"{}\" is not an index for table \"{}\"", name.name, table.name);
        PgError::new(code::WRONG_OBJECT_TYPE, message)
    })
}

pub(super) fn previously_clustered_index(
    scope: &StatementScope<'_>,
    table: &Relation,
) -> PgResult<Arc<Index>> {
    let mut indexes = scope.catalog().relation_indexes(table)?.into_iter();
    indexes.find(|index| index.row.indisclustered).ok_or_else(|| {
        let message = format!("there is no previously clustered index for table \"{}\"", table.name);
        PgError::new(code::UNDEFINED_OBJECT, message)
    })
}

/// Checks that the index is valid, covers all rows, and has an order that CLUSTER can use.
pub(super) fn check_clusterable(index: &Index) -> PgResult<()> {
    let refuse = |message: String| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
    let method = IndexMethod::by_oid(index.method);
    if !method.is_some_and(|method| method.can_cluster) {
        return refuse(format!(
            "cannot cluster on index \"{}\" because access method does not support clustering",
            index.name
        ));
    }
    if index.predicate.is_some() {
        return refuse(format!("cannot cluster on partial index \"{}\"", index.name));
    }
    if !index.row.indisvalid {
        return refuse(format!("cannot cluster on invalid index \"{}\"", index.name));
    }
    Ok(())
}
