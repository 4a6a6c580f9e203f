//! VACUUM FULL and CLUSTER's table rewrite (PostgreSQL's `cluster_rel`). All row versions that any snapshot may see are
//! copied to new storage, in index order for CLUSTER, so that the old storage's free space is released. Versions keep
//! their visibility information, so older snapshots see the same rows as before.

use super::{VacuumCommandOptions, VacuumTarget, lock_target, report_info};
use crate::ddl::index_builds::index_build::{as_tuple, with_sorted_keys};
use crate::ddl::index_builds::progress::report_row_scanned;
use crate::ddl::tables::rewrite::rebuild_indexes;
use crate::ddl::tables::truncate::check_not_in_use;
use redoubt_access::{HeapRewrite, RowVersionScan, RowWithVersions};
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::{RelKind, Relation};
use redoubt_error::PgResult;
use redoubt_exec::SessionInterface;
use redoubt_functions::Oid;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::LockMode;
use redoubt_txn::progress::{Command, ProgressGuard, ProgressParam};

/// The command codes of `pg_stat_progress_repack`.
#[derive(Clone, Copy)]
pub(crate) enum RewriteCommand {
    Cluster = 1,
    VacuumFull,
    Repack,
    AlterTable,
}

/// The number of rows copied between checks for interrupts.
const ROWS_PER_INTERRUPT_CHECK: u64 = 1024;

/// The `pg_stat_progress_cluster` phase code for scanning the heap.
pub(crate) const PHASE_SCANNING_HEAP: u32 = 1;
const PHASE_WRITING_NEW_HEAP: u32 = 4;
pub(crate) const PHASE_SWAPPING: u32 = 5;
pub(crate) const PHASE_REBUILDING_INDEX: u32 = 6;
pub(crate) const PHASE_CATCH_UP: u32 = 8;

/// The counts of row versions copied by a rewrite, and the table's previous size.
pub(super) struct RewriteCounts {
    live_rows: u64,
    pub(super) recently_dead_rows: u64,
    old_pages: u32,
}

/// Runs VACUUM FULL on one table. Returns false if it was skipped.
pub(super) fn vacuum_full(
    tx: Transaction<'_>,
    target: &VacuumTarget,
    options: VacuumCommandOptions,
) -> PgResult<bool> {
    let Some(relation) = lock_target(tx, target, LockMode::AccessExclusive, options, "vacuum")? else {
        return Ok(false);
    };
    if relation.kind == RelKind::PartitionedTable {
        return Ok(true);
    }
    check_not_in_use(tx, &relation, "VACUUM")?;
    let scope = StatementScope::current(tx)?;
    let schema = scope.open(relation.oid)?.schema;
    if options.verbose {
        report_info(tx, format!("vacuuming \"{schema}.{}\"", relation.name));
    }
    drop(scope);
    let moved = copy_table_to_new_storage(tx, relation.oid, None)?;
    tx.record_vacuum((relation.database, relation.oid), None, moved.recently_dead_rows);
    if options.verbose {
        report_info(
            tx,
            format!(
                "\"{schema}.{}\": {} row versions moved out of {} pages, {} of them dead but not yet removable",
                relation.name,
                moved.live_rows + moved.recently_dead_rows,
                moved.old_pages,
                moved.recently_dead_rows,
            ),
        );
    }
    Ok(true)
}

/// Copies an exclusively locked table to new storage, in the order of an index if one is given, and rebuilds its
/// indexes.
pub(super) fn copy_table_to_new_storage(
    tx: Transaction<'_>,
    table: Oid,
    order: Option<Oid>,
) -> PgResult<RewriteCounts> {
    let scope = StatementScope::current(tx)?;
    let relation = scope.relation(table)?;
    let command = if order.is_some() { RewriteCommand::Cluster } else { RewriteCommand::VacuumFull };
    let _shown = start_rewrite_progress(&scope, command, table, order)?;
    let moved = tx.run_as_table_owner(table, || {
        redoubt_buffer::run_blocking(|| copy_row_versions(&scope, &relation, order))
    })?;
    drop(scope);
    tx.session_info.backend.progress.set(ProgressParam::CLUSTER_PHASE, PHASE_REBUILDING_INDEX);
    rebuild_indexes(tx, table)?;
    crate::ddl::tables::toast::drop_unneeded_toast_table(tx, table)?;
    Ok(moved)
}

/// Shows a rewrite in `pg_stat_progress_repack` and `pg_stat_progress_cluster`.
pub(crate) fn start_rewrite_progress(
    scope: &StatementScope<'_>,
    command: RewriteCommand,
    table: Oid,
    order: Option<Oid>,
) -> PgResult<ProgressGuard> {
    let first = [
        (ProgressParam::CLUSTER_COMMAND, command as u32),
        (ProgressParam::CLUSTER_INDEX_RELID, order.unwrap_or(0)),
        (ProgressParam::CLUSTER_PHASE, PHASE_SCANNING_HEAP),
        (ProgressParam::CLUSTER_HEAP_BLKS_TOTAL, scope.open(table)?.heap.nblocks()),
    ];
    Ok(scope.session_info().backend.start_progress(Command::Cluster, table, &first))
}

/// Passes the rows of a scan to `take`, in the order of an index if one is given.
pub(crate) fn visit_rows_in_order<'a>(
    scope: &StatementScope<'_>,
    relation: &Relation,
    order: Option<Oid>,
    new_scan: &dyn Fn() -> RowVersionScan<'a>,
    take: &mut dyn FnMut(RowWithVersions<'_>) -> PgResult<()>,
) -> PgResult<()> {
    let (backend, mut count) = (&scope.session_info().backend, 0_u64);
    let mut take = |row: RowWithVersions<'_>| {
        count += 1;
        if count.is_multiple_of(ROWS_PER_INTERRUPT_CHECK) {
            backend.check_for_interrupts()?;
        }
        take(row)
    };
    let _reuse = redoubt_access::compression::CompressionReuseGuard::begin();
    let mut rows = new_scan();
    let Some(index) = order else {
        while let Some(row) = rows.next_row()? {
            report_row_scanned(&backend.progress, &row);
            take(row)?;
        }
        return Ok(());
    };
    with_sorted_keys(scope, relation, index, new_scan(), None, |_, keys| {
        backend.progress.set(ProgressParam::CLUSTER_PHASE, PHASE_WRITING_NEW_HEAP);
        while let Some(root) = keys.next_tid()? {
            rows.row_at_hot_chain_root(root)?.map_or(Ok(()), &mut take)?;
        }
        Ok(())
    })
}

/// Whether the session is running VACUUM FULL.
pub(super) fn is_in_vacuum_full(tx: Transaction<'_>) -> bool {
    let progress = &tx.session_info.backend.progress;
    progress.read_if_running(Command::Cluster).is_some()
        && progress.get(ProgressParam::CLUSTER_COMMAND) == RewriteCommand::VacuumFull as i64
}

fn copy_row_versions(
    scope: &StatementScope<'_>,
    relation: &Relation,
    order: Option<Oid>,
) -> PgResult<RewriteCounts> {
    let old = scope.open(relation.oid)?;
    let options = old.insert_options().with_append_only();
    let ddl = Ddl::new(scope.store(), &scope.search_path);
    let heap = scope.create_new_heap(relation.oid)?;
    let mut moved = RewriteCounts { live_rows: 0, recently_dead_rows: 0, old_pages: old.heap.nblocks() };
    let (mut version, progress) = (Vec::new(), &scope.tx.session_info.backend.progress);
    let mut rewrite = HeapRewrite::new(&heap, scope.tx.txn(), options);
    let new_scan = || RowVersionScan::new(old.heap.clone(), scope.tx.txn());
    visit_rows_in_order(scope, relation, order, &new_scan, &mut |row| {
        for (at, bytes) in row.versions.iter().enumerate() {
            version.clear();
            version.extend_from_slice(bytes);
            rewrite.insert(row.version_tid(at), as_tuple(bytes)?, &mut version)?;
        }
        progress.add(ProgressParam::CLUSTER_HEAP_TUPLES_WRITTEN, row.versions.len());
        let live = u64::from(row.is_live);
        moved.live_rows += live;
        moved.recently_dead_rows += row.versions.len() as u64 - live;
        Ok(())
    })?;
    rewrite.finish()?;
    ddl.switch_to_storage(relation.oid, heap.rel_node())?;
    ddl.update_relation_in_place(relation.oid, |row| {
        row.relpages = heap.nblocks() as i32;
        row.reltuples = moved.live_rows as f32;
    })?;
    Ok(moved)
}
