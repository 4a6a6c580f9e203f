//! Tracks the progress of a connection's long-running command, for the `pg_stat_progress_*` views.

use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicI64, AtomicU8, AtomicU32};

use crate::backend::Backend;

/// The number of progress parameters, `param1` to `param20` of `pg_stat_get_progress_info`.
const PARAM_COUNT: usize = 20;
const NO_COMMAND: u8 = 0;

/// The commands that have a progress view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Command {
    Vacuum = 1,
    Analyze,
    Cluster,
    CreateIndex,
    Copy,
}

/// A command and the one-based number of one of its progress parameters. The constants are named after the columns of
/// the command's `pg_stat_progress_*` view, which translates the numbers of phases and kinds to text.
#[derive(Clone, Copy, Debug)]
pub struct ProgressParam(Command, usize);

#[allow(missing_docs)]
impl ProgressParam {
    pub const VACUUM_PHASE: ProgressParam = ProgressParam(Command::Vacuum, 1);
    pub const VACUUM_HEAP_BLKS_TOTAL: ProgressParam = ProgressParam(Command::Vacuum, 2);
    pub const VACUUM_HEAP_BLKS_SCANNED: ProgressParam = ProgressParam(Command::Vacuum, 3);
    pub const VACUUM_HEAP_BLKS_VACUUMED: ProgressParam = ProgressParam(Command::Vacuum, 4);
    pub const VACUUM_INDEX_VACUUM_COUNT: ProgressParam = ProgressParam(Command::Vacuum, 5);
    pub const VACUUM_MAX_DEAD_TUPLES: ProgressParam = ProgressParam(Command::Vacuum, 6);
    pub const VACUUM_NUM_DEAD_TUPLES: ProgressParam = ProgressParam(Command::Vacuum, 7);
    pub const VACUUM_INDEXES_TOTAL: ProgressParam = ProgressParam(Command::Vacuum, 9);
    pub const VACUUM_INDEXES_PROCESSED: ProgressParam = ProgressParam(Command::Vacuum, 10);
    pub const ANALYZE_PHASE: ProgressParam = ProgressParam(Command::Analyze, 1);
    pub const ANALYZE_SAMPLE_BLKS_TOTAL: ProgressParam = ProgressParam(Command::Analyze, 2);
    pub const ANALYZE_SAMPLE_BLKS_SCANNED: ProgressParam = ProgressParam(Command::Analyze, 3);
    pub const CLUSTER_COMMAND: ProgressParam = ProgressParam(Command::Cluster, 1);
    pub const CLUSTER_PHASE: ProgressParam = ProgressParam(Command::Cluster, 2);
    pub const CLUSTER_INDEX_RELID: ProgressParam = ProgressParam(Command::Cluster, 3);
    pub const CLUSTER_HEAP_TUPLES_SCANNED: ProgressParam = ProgressParam(Command::Cluster, 4);
    pub const CLUSTER_HEAP_TUPLES_WRITTEN: ProgressParam = ProgressParam(Command::Cluster, 5);
    pub const CLUSTER_HEAP_BLKS_TOTAL: ProgressParam = ProgressParam(Command::Cluster, 6);
    pub const CLUSTER_HEAP_BLKS_SCANNED: ProgressParam = ProgressParam(Command::Cluster, 7);
    pub const CLUSTER_INDEX_REBUILD_COUNT: ProgressParam = ProgressParam(Command::Cluster, 8);
    pub const REPACK_HEAP_TUPLES_UPDATED: ProgressParam = ProgressParam(Command::Cluster, 9);
    pub const REPACK_HEAP_TUPLES_DELETED: ProgressParam = ProgressParam(Command::Cluster, 10);
    pub const INDEX_COMMAND: ProgressParam = ProgressParam(Command::CreateIndex, 1);
    pub const INDEX_RELID: ProgressParam = ProgressParam(Command::CreateIndex, 7);
    pub const INDEX_PHASE: ProgressParam = ProgressParam(Command::CreateIndex, 10);
    pub const INDEX_TUPLES_TOTAL: ProgressParam = ProgressParam(Command::CreateIndex, 12);
    pub const INDEX_TUPLES_DONE: ProgressParam = ProgressParam(Command::CreateIndex, 13);
    pub const INDEX_BLOCKS_TOTAL: ProgressParam = ProgressParam(Command::CreateIndex, 16);
    pub const INDEX_BLOCKS_DONE: ProgressParam = ProgressParam(Command::CreateIndex, 17);
    pub const COPY_BYTES_PROCESSED: ProgressParam = ProgressParam(Command::Copy, 1);
    pub const COPY_BYTES_TOTAL: ProgressParam = ProgressParam(Command::Copy, 2);
    pub const COPY_TUPLES_PROCESSED: ProgressParam = ProgressParam(Command::Copy, 3);
    pub const COPY_TUPLES_EXCLUDED: ProgressParam = ProgressParam(Command::Copy, 4);
    pub const COPY_TUPLES_SKIPPED: ProgressParam = ProgressParam(Command::Copy, 7);
    pub const COPY_COMMAND: ProgressParam = ProgressParam(Command::Copy, 5);
    pub const COPY_TYPE: ProgressParam = ProgressParam(Command::Copy, 6);
}

/// A connection's progress counters. Only that connection writes them, and other connections may read values from
/// different points in time.
#[derive(Default)]
pub struct Progress {
    command: AtomicU8,
    relation_oid: AtomicU32,
    params: [AtomicI64; PARAM_COUNT],
}

impl Progress {
    /// Sets a parameter. Does nothing unless its command is the one being reported.
    #[inline]
    pub fn set(&self, ProgressParam(command, number): ProgressParam, value: impl TryInto<i64>) {
        if self.command.load(Relaxed) == command as u8 {
            self.params[number - 1].store(value.try_into().unwrap_or(i64::MAX), Relaxed);
        }
    }

    /// Adds to a progress parameter. Does nothing unless its command is the one being reported.
    #[inline]
    pub fn add(&self, param: ProgressParam, more: usize) {
        self.set(param, self.get(param).saturating_add_unsigned(more as u64));
    }

    /// Returns one of the values shown in a `pg_stat_progress_*` view. It is meaningful only while the command that it
    /// belongs to is reporting progress.
    #[inline]
    pub fn get(&self, param: ProgressParam) -> i64 {
        self.params[param.1 - 1].load(Relaxed)
    }

    /// Returns the OID of the command's relation and its progress parameters, if `command` is in progress.
    pub fn read_if_running(&self, command: Command) -> Option<(u32, [i64; PARAM_COUNT])> {
        (self.command.load(Acquire) == command as u8).then(|| {
            (self.relation_oid.load(Relaxed), self.params.each_ref().map(|param| param.load(Relaxed)))
        })
    }
}

/// A guard that reports a command's progress until it is dropped.
#[must_use]
pub struct ProgressGuard(Option<Arc<Backend>>);

impl Backend {
    /// Starts reporting a command on a relation, with initial parameters. Does nothing if an enclosing command is
    /// already being reported.
    pub fn start_progress(
        self: &Arc<Self>,
        command: Command,
        relation: u32,
        initial_values: &[(ProgressParam, u32)],
    ) -> ProgressGuard {
        let progress = &self.progress;
        if progress.command.load(Relaxed) != NO_COMMAND {
            return ProgressGuard(None);
        }
        progress.params.iter().for_each(|param| param.store(0, Relaxed));
        initial_values
            .iter()
            .for_each(|(param, value)| progress.params[param.1 - 1].store((*value).into(), Relaxed));
        progress.relation_oid.store(relation, Relaxed);
        progress.command.store(command as u8, Release);
        ProgressGuard(Some(self.clone()))
    }
}

impl Drop for ProgressGuard {
    fn drop(&mut self) {
        self.0.iter().for_each(|backend| backend.progress.command.store(NO_COMMAND, Release));
    }
}
