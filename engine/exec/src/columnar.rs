//! The interface of the second executor. `engine/columnar` implements it and the binary passes that in, so that the
//! crates in between do not depend on DataFusion.

use crate::{Offload, WorkLimits};
use redoubt_access::{Engine, Heap, TableId};
use redoubt_error::PgResult;
use redoubt_functions::{Env, TupleDesc};
use redoubt_page::Lsn;
use redoubt_plan::Plan;
use redoubt_txn::Snapshot;
use std::any::Any;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;

/// An executor that works a column at a time, with its column cache. Its errors are those of the statement.
#[allow(clippy::missing_errors_doc)] // The line above covers them.
pub trait ColumnarEngine: Sync {
    /// Whether a plan of the row executor costs enough for [`ColumnarEngine::choose_plan`] to be worth calling.
    fn is_expensive(&self, row_plan: &Plan, min_cost: f64) -> bool;

    /// Returns the cheaper of two plans, with the subtrees marked that should be offloaded. `scan_plan` makes the
    /// second one, which uses no indexes, and is called only if that could win.
    fn choose_plan(
        &self,
        row_plan: Plan,
        scan_plan: Box<dyn FnOnce() -> PgResult<Plan> + '_>,
        min_cost: f64,
        options: ColumnarOptions,
        env: &dyn Env,
    ) -> PgResult<Plan>;

    /// Offloads a whole plan, or fails with `0A000`.
    fn offload_whole_plan(&self, plan: Plan, env: &dyn Env) -> PgResult<Plan>;

    /// Returns the executor for a statement's offloaded subtrees.
    fn executor(&self, options: ColumnarOptions) -> Box<dyn Offload>;

    /// Returns an instance's connections to the readers that run the same `version`.
    fn connect_peers(
        &self,
        readers: Arc<dyn ReadReplicaDirectory>,
        version: &str,
        engine: Arc<Engine>,
        cache_bytes: usize,
        temporary_directory: PathBuf,
    ) -> Arc<dyn ColumnarPeers>;

    /// Lets the column cache overflow into a file in `directory`.
    fn enable_cache_file(&self, directory: PathBuf, limit_bytes: u64);

    /// Lists the contents of the column cache.
    fn cached_tables(&self) -> Vec<CachedTable>;

    /// Lists the cached tables that are worth keeping up to date.
    fn recently_scanned_tables(&self) -> Vec<TableId>;

    /// Reads a table into the column cache, and returns the number of blocks.
    fn prewarm(&self, table: TableToCache<'_>) -> PgResult<u32>;

    /// Brings a table's cached columns up to date, for as long as `is_idle` holds.
    fn refresh_cached_columns(&self, table: TableToCache<'_>, is_idle: &dyn Fn() -> bool) -> PgResult<()>;
}

/// A session's settings for the second executor.
pub struct ColumnarOptions {
    /// The memory limit for a statement's sorts, hash tables and groups.
    pub memory_bytes: usize,
    /// The size of the column cache.
    pub column_cache_limit_bytes: usize,
    /// Provides the temporary files to spill to.
    pub work_limits: WorkLimits,
    /// Whether running out of memory fails the statement, instead of leaving the work to the row executor.
    pub forbids_row_executor_fallback: bool,
    /// The instance's connections to the readers, if it is in a cluster.
    pub peers: Option<Arc<dyn ColumnarPeers>>,
    /// The maximum number of readers for one query.
    pub max_readers: usize,
    /// The size from which a table's scan is split among readers.
    pub min_split_table_blocks: u32,
}

/// An instance's connections to the other instances, among which queries can be divided.
pub trait ColumnarPeers: Any + Send + Sync {
    /// Runs the query fragments that another instance sends over a socket.
    fn run_fragments(self: Arc<Self>, socket: UnixStream);
}

/// A table whose columns are to be cached.
pub struct TableToCache<'a> {
    /// The table's rows.
    pub heap: Arc<Heap>,
    /// Its columns.
    pub desc: &'a TupleDesc,
    /// Describes the columns' types.
    pub env: &'a dyn Env,
    /// The snapshot to read with.
    pub snapshot: &'a Snapshot,
    /// The size of the column cache.
    pub cache_bytes: usize,
}

/// An instance's view of its cluster's readers (read replicas), including itself if it is one. Each reader is
/// identified by the run ID of its process.
pub trait ReadReplicaDirectory: Send + Sync {
    /// Returns the read replicas that are alive and not lagging far behind, always in the same order.
    fn available_readers(&self) -> Vec<u64>;

    /// Whether a message has recently been received from this read replica.
    fn is_alive(&self, reader: u64) -> bool;

    /// Returns a socket whose other end is passed to [`ColumnarPeers::run_fragments`] on the read replica, or else closed.
    ///
    /// # Errors
    /// Fails if the socket cannot be created or passed on.
    fn connect(&self, reader: u64) -> io::Result<UnixStream>;

    /// Waits, for a few seconds at most, until this instance's snapshots include `lsn`.
    fn wait_for_lsn(&self, lsn: Lsn);
}

/// Column cache statistics for one table.
#[derive(Clone, Copy, Debug)]
pub struct CachedTable {
    /// The table's ID.
    pub table: TableId,
    /// The number of blocks for which any column is cached.
    pub cached_blocks: u64,
    /// The memory used, in bytes.
    pub memory_bytes: u64,
    /// The space used in the cache file, in bytes.
    pub file_bytes: u64,
    /// The number of blocks that scans served from the cache.
    pub blocks_hit: u64,
    /// The number of blocks that scans had to read from heap pages.
    pub blocks_read: u64,
}
