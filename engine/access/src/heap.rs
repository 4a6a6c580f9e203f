//! Tables, stored as row versions on slotted pages like PostgreSQL's heap.
//!
//! See `README.md` for the page format, version chains, and the locking rules.

pub(crate) mod block_rows;
mod changes;
mod check;
mod copies;
mod dead_rows;
mod delete;
mod fetch;
mod free_space;
mod in_place;
mod insert;
mod insert_buffer;
mod liveness;
mod lock;
mod lockers;
mod modify;
mod overflow;
mod page;
pub(crate) mod partial;
mod prune;
mod pushdown;
mod read_ahead;
mod rewrite;
mod scan;
mod sequence;
mod synthetic_rows;
mod toast;
mod update;
mod vacuum;
mod versions;
mod visibility_map;

pub use changes::{ChangeTracker, VersionChange};
pub use check::{HeapCheckOptions, HeapCorruption};
pub use copies::CopiedVersions;
pub use fetch::FetchBuf;
pub use insert::InsertOptions;
pub use insert_buffer::InsertBuffer;
pub use liveness::Liveness;
pub use lock::RowLockResult;
pub use lockers::Locker;
pub use modify::{RowLockQueueEntry, TmResult};
pub use pushdown::{Pushdown, PushdownCondition};
pub use redoubt_txn::TableId;
pub use rewrite::HeapRewrite;
pub use scan::{Direction, HeapScan};
pub use sequence::{SEQUENCE_ROW_TID, SequenceRow};
pub use toast::ToastOptions;
pub use update::{HeapUpdateResult, UpdateOptions};
pub use vacuum::{VacuumOptions, VacuumStats};
pub use versions::{RowVersionScan, RowWithVersions};
pub use visibility_map::VisibilityMapPin;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::Mutex;
use redoubt_buffer::{
    AccessHint, BlockNo, BufferPool, Fork, PinnedPage, RelKey, RelNode, Relation, Space, kinds,
};
use redoubt_error::PgResult;
use redoubt_txn::{Horizon, StatusPageMissing, Txn, TxnManager, Xid};

use free_space::FreeSpaceMap;
use visibility_map::VisibilityMap;

/// The maximum size of a row version, including its header. PostgreSQL's limit is 8160.
pub const MAX_TUPLE_BYTES: usize = redoubt_page::MAX_ITEM_BYTES - page::SPECIAL_BYTES;

/// The number of target blocks for insertion that a table tracks. Each connection prefers the block that it used last,
/// so that connections do not all contend for one page.
const INSERT_TARGET_COUNT: usize = 16;
const NO_INSERT_TARGET: u32 = u32::MAX;

/// The storage of a table. All users share one handle per table, obtained from [`crate::Engine::heap`].
pub struct Heap {
    space: Arc<Space>,
    txns: TxnManager,
    table: TableId,
    main_fork: Arc<Relation>,
    visibility_map: VisibilityMap,
    free_space: FreeSpaceMap,
    /// The overflow fork, which stores out-of-line TOAST values, once the table has one.
    overflow_fork: Mutex<Option<Arc<Heap>>>,
    /// Whether this heap is the overflow fork of a table, which stores out-of-line TOAST values.
    is_overflow_fork: bool,
    pub(crate) is_freed: AtomicBool,
    insert_target_blocks: [AtomicU32; INSERT_TARGET_COUNT],
    /// The number of blocks that storage nodes have filtered for scans.
    pushdown_block_count: AtomicU32,
    /// The read-ahead state for TOAST chunks, which records the blocks last prefetched. Used only if this heap is an
    /// overflow fork.
    chunk_read_ahead: Mutex<read_ahead::ChunkReadAhead>,
    /// The number of dead row versions that updates have pruned completely since [`Heap::take_pruned_count`] was last
    /// called.
    pruned_version_count: AtomicU32,
    /// The OID of the TOAST table under which changes to the overflow fork are counted, or 0 to count them under the
    /// table's own.
    toast_table: AtomicU32,
    changed_blocks: changes::ChangedBlocks,
    unlogged_sequence_row: sequence::UnloggedSequenceRow,
}

impl Heap {
    pub(crate) fn open(space: Arc<Space>, txns: TxnManager, node: RelNode, table: TableId) -> PgResult<Self> {
        Self::open_fork(space, txns, RelKey::main(node), table)
    }

    /// Whether the table's storage has been freed. Idle sessions may hold the handle long after that.
    pub fn is_freed(&self) -> bool {
        self.is_freed.load(Ordering::Relaxed)
    }

    fn open_fork(space: Arc<Space>, txns: TxnManager, key: RelKey, table: TableId) -> PgResult<Self> {
        let main_fork = space.existing_relation(key)?;
        let is_overflow = key.fork == Fork::Overflow;
        let map_fork = if is_overflow { Fork::OverflowVisibility } else { Fork::Visibility };
        let visibility_map = VisibilityMap::open(&space, RelKey { fork: map_fork, ..key })?;
        let (free_space, overflow_fork) = (FreeSpaceMap::default(), Mutex::new(None));
        let insert_targets = std::array::from_fn(|_| AtomicU32::new(NO_INSERT_TARGET));
        Ok(Self {
            space,
            txns,
            table,
            main_fork,
            visibility_map,
            free_space,
            overflow_fork,
            is_overflow_fork: is_overflow,
            is_freed: AtomicBool::new(false),
            insert_target_blocks: insert_targets,
            pushdown_block_count: 0.into(),
            chunk_read_ahead: Mutex::default(),
            pruned_version_count: 0.into(),
            toast_table: 0.into(),
            changed_blocks: Default::default(),
            unlogged_sequence_row: Default::default(),
        })
    }

    /// Whether the table is temporary, so that its pages are on this instance only.
    #[inline]
    pub fn is_temporary(&self) -> bool {
        self.main_fork.temporary_owner().is_some()
    }

    /// Returns the transaction ID to use for a change to this heap. Also makes the commit wait for durability, unless
    /// the heap is temporary or an overflow fork (TOAST storage). A TOAST value changes only together with its row, and
    /// the change to the row already makes the commit wait if necessary.
    #[inline]
    fn xid_for_write(&self, txn: &Txn) -> PgResult<Xid> {
        if self.is_temporary() || self.is_overflow_fork { txn.xid_for_temporary_work() } else { txn.xid() }
    }

    /// Computes the horizon of the table's database, or of its session if the table is temporary.
    pub(crate) fn horizon(&self) -> Horizon {
        self.txns.relation_horizon(&self.main_fork, self.table.database)
    }

    /// Returns the relation file number of the table.
    #[inline]
    pub fn rel_node(&self) -> RelNode {
        self.main_fork.key().node
    }

    /// Returns the ID that identifies the table in messages.
    #[inline]
    pub fn table_id(&self) -> TableId {
        self.table
    }

    /// Returns the number of blocks in the table.
    #[inline]
    pub fn nblocks(&self) -> BlockNo {
        self.main_fork.nblocks()
    }

    /// Returns the table's page read statistics.
    #[inline]
    pub fn read_stats(&self) -> &redoubt_buffer::RelationReadStats {
        &self.main_fork.read_stats
    }

    /// Returns and resets the number of dead versions that updates have pruned completely, leaving no work for vacuum.
    #[inline]
    pub fn take_pruned_count(&self) -> u32 {
        if self.pruned_version_count.load(Ordering::Relaxed) == 0 {
            0
        } else {
            self.pruned_version_count.swap(0, Ordering::Relaxed)
        }
    }

    #[inline]
    fn pool(&self) -> &BufferPool {
        self.main_fork.pool()
    }

    fn pin(&self, block: BlockNo) -> PgResult<PinnedPage> {
        self.space.pin(&self.main_fork, block)
    }

    fn pin_with_access(&self, block: BlockNo, access: AccessHint) -> PgResult<PinnedPage> {
        self.space.pin_with_hint(&self.main_fork, block, access)
    }

    /// Appends an empty page to the table.
    fn extend(&self) -> PgResult<(BlockNo, PinnedPage)> {
        self.space.extend(&self.main_fork, kinds::HEAP, &[0; page::SPECIAL_BYTES])
    }

    fn insert_target(&self, backend: u32) -> Option<BlockNo> {
        let block = self.insert_target_blocks[backend as usize % INSERT_TARGET_COUNT].load(Ordering::Relaxed);
        (block < self.nblocks()).then_some(block)
    }

    fn set_insert_target(&self, backend: u32, block: BlockNo) {
        // All targets share a cache line. Skip the store if the block is unchanged, to avoid invalidating the line on
        // other cores.
        let target = &self.insert_target_blocks[backend as usize % INSERT_TARGET_COUNT];
        if target.load(Ordering::Relaxed) != block {
            target.store(block, Ordering::Relaxed);
        }
    }

    /// Calls `attempt` until it succeeds, loading each transaction status page that it reports as missing. `attempt`
    /// must release its latches before it returns.
    #[inline(always)]
    fn retry_with_status_pages<T>(
        &self,
        mut attempt: impl FnMut() -> Result<T, StatusPageMissing>,
    ) -> PgResult<T> {
        loop {
            match attempt() {
                Ok(value) => return Ok(value),
                Err(missing) => self.txns.load_status_page(missing)?,
            }
        }
    }
}

impl std::fmt::Debug for Heap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Heap({:?}, {} blocks)", self.rel_node(), self.nblocks())
    }
}
