//! VACUUM FULL and CLUSTER's table rewrite (PostgreSQL's `cluster_rel`). All row versions that any snapshot may see are
//! copied to new storage, in index order for CLUSTER, so that the old storage's free space is released. Versions keep
//! their visibility information, so older snapshots see the same rows as before.

use super::{Options, Target, lock_target, report_info};
use crate::ddl::index_builds::index_build::{as_tuple, with_sorted_keys};
use crate::ddl::index_builds::progress::report_scanned;
use crate::ddl::tables::rewrite::rebuild_indexes;
use crate::ddl::tables::truncate::check_storage_not_in_use;
use redoubt_access::{HeapRewrite, RowChain, RowVersions};
use redoubt_catalog::Relation;
use redoubt_catalog::ddl::Ddl;
use redoubt_error::PgResult;
use redoubt_exec::Relations;
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_txn::progress::{Command, Param};

/// The `pg_stat_progress_cluster` command code for CLUSTER.
const CLUSTER: u32 = 1;
const VACUUM_FULL: u32 = 2;
/// The number of rows copied between checks for interrupts.
const ROWS_PER_CHECK: u64 = 1024;

/// The `pg_stat_progress_cluster` phase code for scanning the heap.
pub(crate) const SCANNING_HEAP: u32 = 1;
const WRITING_NEW_HEAP: u32 = 4;
const REBUILDING_INDEX: u32 = 6;

/// The counts of row versions copied by a rewrite, and the table's previous size.
pub(super) struct RewriteCounts {
    live: u64,
    recently_dead: u64,
    old_pages: u32,
}

/// Runs VACUUM FULL on one table. Returns false if it was skipped.
pub(super) fn vacuum_full(tx: Transaction<'_>, target: &Target, options: Options) -> PgResult<bool> {
    let Some(relation) = lock_target(tx, target, LockMode::AccessExclusive, options, "vacuum")? else {
        return Ok(false);
    };
    if relation.kind == 'p' {
        return Ok(true);
    }
    check_storage_not_in_use(tx, &relation, "VACUUM")?;
    let scope = StatementScope::current(tx)?;
    let schema = scope.open(relation.oid)?.schema;
    if options.verbose {
        report_info(tx, format!("vacuuming \"{schema}.{}\"", relation.name));
    }
    drop(scope);
    let moved = move_table(tx, relation.oid, None)?;
    tx.count_vacuum((relation.database, relation.oid), None, moved.recently_dead);
    if options.verbose {
        report_info(
            tx,
            format!(
                "\"{schema}.{}\": {} row versions moved out of {} pages, {} of them dead but not yet removable",
                relation.name,
                moved.live + moved.recently_dead,
                moved.old_pages,
                moved.recently_dead,
            ),
        );
    }
    Ok(true)
}

/// Copies an exclusively locked table to new storage, in the order of an index if one is given, and rebuilds its
/// indexes.
pub(super) fn move_table(tx: Transaction<'_>, table: Oid, order: Option<Oid>) -> PgResult<RewriteCounts> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let first = [
        (Param::CLUSTER_COMMAND, if order.is_some() { CLUSTER } else { VACUUM_FULL }),
        (Param::CLUSTER_INDEX_RELID, order.unwrap_or(0)),
        (Param::CLUSTER_PHASE, SCANNING_HEAP),
        (Param::CLUSTER_HEAP_BLKS_TOTAL, scope.open(table)?.heap.nblocks()),
    ];
    let _shown = tx.session_info.backend.start_progress(Command::Cluster, table, &first);
    let moved =
        tx.as_owner_of(table, || redoubt_buffer::blocking(|| move_versions(&scope, &relation, order)))?;
    drop(scope);
    tx.session_info.backend.progress.set(Param::CLUSTER_PHASE, REBUILDING_INDEX);
    rebuild_indexes(tx, table)?;
    crate::ddl::tables::toast::after_rewrite(tx, table)?;
    Ok(moved)
}

/// Whether the session is running VACUUM FULL.
pub(super) fn is_in_vacuum_full(tx: Transaction<'_>) -> bool {
    let progress = &tx.session_info.backend.progress;
    progress.for_command(Command::Cluster).is_some()
        && progress.get(Param::CLUSTER_COMMAND) == i64::from(VACUUM_FULL)
}

fn move_versions(
    scope: &StatementScope<'_>,
    relation: &Relation,
    order: Option<Oid>,
) -> PgResult<RewriteCounts> {
    let old = scope.open(relation.oid)?;
    let options = old.insert_options().appending();
    let ddl = Ddl::new(scope.store(), &scope.path);
    let heap = scope.new_heap_for(relation.oid)?;
    let mut moved = RewriteCounts { live: 0, recently_dead: 0, old_pages: old.heap.nblocks() };
    let (mut version, progress) = (Vec::new(), &scope.tx.session_info.backend.progress);
    let mut rewrite = HeapRewrite::new(&heap, scope.tx.txn(), options);
    let mut take = |row: RowChain<'_>| {
        for (at, bytes) in row.versions.iter().enumerate() {
            version.clear();
            version.extend_from_slice(bytes);
            rewrite.insert(row.version_tid(at), as_tuple(bytes)?, &mut version)?;
        }
        progress.add(Param::CLUSTER_HEAP_TUPLES_WRITTEN, row.versions.len());
        let live = u64::from(row.live);
        moved.live += live;
        moved.recently_dead += row.versions.len() as u64 - live;
        match (moved.live + moved.recently_dead).is_multiple_of(ROWS_PER_CHECK) {
            true => scope.session_info().backend.check_for_interrupts(),
            false => Ok(()),
        }
    };
    let _reuse = redoubt_access::compression::CompressionReuseGuard::begin();
    let mut rows = RowVersions::new(old.heap.clone(), scope.tx.txn());
    match order {
        None => {
            while let Some(row) = rows.next_row()? {
                report_scanned(progress, &row);
                take(row)?;
            }
        }
        Some(index) => {
            let all = RowVersions::new(old.heap.clone(), scope.tx.txn());
            with_sorted_keys(scope, relation, index, all, None, |_, keys| {
                progress.set(Param::CLUSTER_PHASE, WRITING_NEW_HEAP);
                while let Some(root) = keys.next_row()? {
                    rows.row_at(root)?.map_or(Ok(()), &mut take)?;
                }
                Ok(())
            })?;
        }
    }
    rewrite.finish()?;
    ddl.adopt_storage(relation.oid, heap.node())?;
    ddl.update_relation_in_place(relation.oid, |row| {
        row.relpages = heap.nblocks() as i32;
        row.reltuples = moved.live as f32;
    })?;
    Ok(moved)
}
