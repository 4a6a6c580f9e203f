//! Reports the progress of index builds to `pg_stat_progress_create_index` and `pg_stat_progress_cluster`.

use crate::vacuum::PHASE_SCANNING_HEAP;
use redoubt_access::RowWithVersions;
use redoubt_functions::Oid;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::progress::{Command, Progress, ProgressGuard, ProgressParam};

/// The command codes of `pg_stat_progress_create_index`.
#[derive(Clone, Copy)]
pub(crate) enum IndexBuildCommand {
    Create = 1,
    CreateConcurrently,
    Reindex,
    ReindexConcurrently,
}

/// The `pg_stat_progress_create_index` phase code for waiting for writers.
pub(crate) const PHASE_WAITING_FOR_WRITERS: u32 = 1;
pub(super) const PHASE_BUILDING: u32 = 2;
pub(crate) const PHASE_WAITING_TO_MARK_DEAD: u32 = 8;
pub(crate) const PHASE_WAITING_TO_DROP: u32 = 9;

pub(crate) fn start_build_progress(
    tx: Transaction<'_>,
    build: IndexBuildCommand,
    table: Oid,
    index: Oid,
) -> ProgressGuard {
    let first = [(ProgressParam::INDEX_COMMAND, build as u32), (ProgressParam::INDEX_RELID, index)];
    tx.session_info.backend.start_progress(Command::CreateIndex, table, &first)
}

/// Updates the progress counters for one row scanned by an index build or CLUSTER.
pub(crate) fn report_row_scanned(progress: &Progress, row: &RowWithVersions<'_>) {
    progress.set(ProgressParam::INDEX_BLOCKS_DONE, row.hot_chain_root.block + 1);
    if progress.get(ProgressParam::CLUSTER_PHASE) == i64::from(PHASE_SCANNING_HEAP) {
        progress.set(ProgressParam::CLUSTER_HEAP_BLKS_SCANNED, row.hot_chain_root.block + 1);
        progress.add(ProgressParam::CLUSTER_HEAP_TUPLES_SCANNED, row.versions.len());
    }
}
