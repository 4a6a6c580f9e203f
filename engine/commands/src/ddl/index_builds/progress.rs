//! Reports the progress of index builds to `pg_stat_progress_create_index` and `pg_stat_progress_cluster`.

use crate::vacuum::SCANNING_HEAP;
use redoubt_access::RowChain;
use redoubt_functions::Oid;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::progress::{Command, Param, Progress, ProgressGuard};

/// The command codes of `pg_stat_progress_create_index`.
#[derive(Clone, Copy)]
pub(crate) enum IndexBuildCommand {
    Create = 1,
    CreateConcurrently,
    Reindex,
    ReindexConcurrently,
}

/// The `pg_stat_progress_create_index` phase code for waiting for writers.
pub(crate) const WAITING_FOR_WRITERS: u32 = 1;
pub(super) const BUILDING: u32 = 2;
pub(crate) const WAITING_TO_MARK_DEAD: u32 = 8;
pub(crate) const WAITING_TO_DROP: u32 = 9;

pub(crate) fn start_build_progress(
    tx: Transaction<'_>,
    build: IndexBuildCommand,
    table: Oid,
    index: Oid,
) -> ProgressGuard {
    let first = [(Param::INDEX_COMMAND, build as u32), (Param::INDEX_RELID, index)];
    tx.session_info.backend.start_progress(Command::CreateIndex, table, &first)
}

/// Updates the progress counters for one row scanned by an index build or CLUSTER.
pub(crate) fn report_scanned(progress: &Progress, row: &RowChain<'_>) {
    progress.set(Param::INDEX_BLOCKS_DONE, row.root.block + 1);
    if progress.get(Param::CLUSTER_PHASE) == i64::from(SCANNING_HEAP) {
        progress.set(Param::CLUSTER_HEAP_BLKS_SCANNED, row.root.block + 1);
        progress.add(Param::CLUSTER_HEAP_TUPLES_SCANNED, row.versions.len());
    }
}
