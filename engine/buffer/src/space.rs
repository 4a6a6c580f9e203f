//! The space allocator, which assigns the pages of the flat volume to relations.
//!
//! The volume is one sequence of pages, divided into extents of 16. A relation is a set of extents, found through its
//! root page, which is found through the relation directory. All of this is stored in pages and changed through
//! mini-transactions, so it is consistent after a crash at any consistency point.
//!
//! ```text
//! page 0         control page: reserved ID limits, first unused extent, head of the free list, counters
//! page 1..       directory pages, chained; one entry per relation fork
//! other extents  owned by relations: a relation's first page is its root, the rest are blocks 0, 1, 2, ...
//! ```
//!
//! Creating and dropping a relation is made transactional by sweeping, not by undo. A directory entry records the
//! transactions that created and dropped it, and [`Space::free_dead_relations`] frees relations whose creation aborted
//! or whose drop is visible to all.

mod backtrack;
mod control;
mod directory;
mod discard;
mod extents;
mod postponed;
mod read_ahead;
mod relation;
mod replay;
mod sweep;
mod temporary;

pub use backtrack::{backtrack_start_lsn, keep_assigned_oids, record_backtrack};
pub use control::{ControlRegister, ReservedIdKind, pages_in_use, timestamp_record_time_us};
pub use relation::Relation;
pub use sweep::DroppedRelation;
pub use sweep::TransactionOutcome;
pub use temporary::TemporaryUsage;

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, PageId, PageKind, PatchTarget};

use crate::latch::PinnedPage;
use crate::mtr::Mtr;
use crate::pool::{AccessHint, BufferPool};
use control::Control;
use directory::{Directory, DirectoryEntry};
use extents::Allocator;
use temporary::TemporarySpace;

/// Pages in an extent.
pub const EXTENT_PAGES: u64 = 16;

/// A block's number within its relation, from 0.
pub type BlockNo = u32;

/// The number that names a relation's storage (`pg_class.relfilenode`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RelNode(pub u32);

/// A relation fork: one of the sequences of blocks that make up a relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Fork {
    /// The table's rows or the index's entries.
    Main = 0,
    /// The free space map.
    FreeSpace = 1,
    /// The visibility map.
    Visibility = 2,
    /// Out-of-line (TOASTed) values.
    Overflow = 3,
    /// The free space map of the overflow fork.
    OverflowFreeSpace = 4,
    /// The visibility map of the overflow fork.
    OverflowVisibility = 5,
}

impl Fork {
    /// All forks.
    pub const ALL: [Self; 6] = [
        Self::Main,
        Self::FreeSpace,
        Self::Visibility,
        Self::Overflow,
        Self::OverflowFreeSpace,
        Self::OverflowVisibility,
    ];

    /// Returns the fork of the TOAST table that PostgreSQL has in place of this one, if this fork is TOAST storage.
    pub fn of_toast_table(self) -> Option<Self> {
        match self {
            Self::Main | Self::FreeSpace | Self::Visibility => None,
            Self::Overflow => Some(Self::Main),
            Self::OverflowFreeSpace => Some(Self::FreeSpace),
            Self::OverflowVisibility => Some(Self::Visibility),
        }
    }
}

/// One fork of one relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RelKey {
    /// The relation's storage number (`relfilenode`).
    pub node: RelNode,
    /// Which of the relation's forks this is.
    pub fork: Fork,
}

impl RelKey {
    /// The main fork of `node`.
    pub const fn main(node: RelNode) -> Self {
        Self { node, fork: Fork::Main }
    }
}

/// The storage number of the relation with the transaction status pages. This crate defines several reserved numbers
/// below [`FIRST_DYNAMIC_REL_NODE`], and this is the first of them.
pub const TRANSACTION_STATUS_NODE: RelNode = RelNode(1);
/// The storage number of the relation with the records of prepared transactions.
pub const PREPARED_TRANSACTIONS_NODE: RelNode = RelNode(2);
/// The storage number of the relation with the replication slots and origins.
pub const REPLICATION_STATE_NODE: RelNode = RelNode(3);
/// The storage number of the change log of logical replication.
pub const CHANGE_LOG_NODE: RelNode = RelNode(4);
/// The storage number of the relation with the table modification counters that drive autovacuum.
pub const TABLE_COUNTERS_NODE: RelNode = RelNode(7);
/// The storage number of the list of sequences whose values are logged in advance.
pub const PRELOGGED_SEQUENCES_NODE: RelNode = RelNode(8);
/// The relation storage number (like a relfilenode) under which the console's load history is stored.
pub const LOAD_HISTORY_NODE: RelNode = RelNode(9);
/// The storage number of the console's event log.
pub const EVENT_LOG_NODE: RelNode = RelNode(10);
/// The storage number of the relation with the commit timestamps.
pub const COMMIT_TIMESTAMPS_NODE: RelNode = RelNode(12);
/// The first relation storage number that is assigned dynamically. Lower numbers are assigned statically, in this crate
/// and in the catalog's bootstrap data.
pub const FIRST_DYNAMIC_REL_NODE: u32 = 16384;

/// The space allocator of one volume.
pub struct Space {
    pool: BufferPool,
    control: Control,
    /// The state of the free extents. It is locked while extents are allocated or freed (rule 5 in this crate's
    /// `README.md`).
    allocator: Mutex<Allocator>,
    directory: RwLock<Directory>,
    postponed: postponed::PostponedRelations,
    temporary: TemporarySpace,
}

impl Space {
    /// Formats an empty volume and opens it.
    ///
    /// # Errors
    /// Fails if the volume is not empty, or cannot be read or written.
    pub fn create(pool: &BufferPool, system_identifier: u64) -> PgResult<Self> {
        control::format_volume(pool, system_identifier)?;
        Self::open(pool)
    }

    /// Whether the volume has been formatted.
    ///
    /// # Errors
    /// Fails if the volume cannot be read.
    pub fn is_formatted(pool: &BufferPool) -> PgResult<bool> {
        Ok(pool.pin(control::CONTROL_PAGE)?.read().is_initialised())
    }

    /// Opens the volume: reads the control page and the directory.
    ///
    /// # Errors
    /// When the volume was never formatted, is damaged, or cannot be read.
    pub fn open(pool: &BufferPool) -> PgResult<Self> {
        let control = Control::open(pool)?;
        let allocator = Mutex::new(Allocator::open(&control));
        let directory = RwLock::new(Directory::open(pool)?);
        let temporary = TemporarySpace::new(pool);
        Ok(Self {
            pool: pool.clone(),
            control,
            allocator,
            directory,
            postponed: Default::default(),
            temporary,
        })
    }

    /// Returns the buffer pool through which the volume is accessed. Temporary relations have [another](Relation::pool).
    pub fn pool(&self) -> &BufferPool {
        &self.pool
    }

    /// Returns the system identifier assigned when the volume was created.
    pub fn system_identifier(&self) -> u64 {
        self.control.system_identifier()
    }

    /// Returns the reserved limit for this kind of ID. IDs below it may already have been used, and may be assigned
    /// without a new reservation.
    pub fn reserved_id_limit(&self, which: ReservedIdKind) -> u64 {
        self.control.reserved_limit(which)
    }

    /// Raises a reserved limit to at least `to` and returns it. The caller need not wait for durability, because the
    /// record precedes any record that uses the newly reserved IDs.
    ///
    /// # Errors
    /// Fails if the volume cannot be written.
    pub fn raise_reserved_limit(&self, which: ReservedIdKind, to: u64) -> PgResult<u64> {
        self.control.raise_reserved_limit(&self.pool, which, to)
    }

    /// Returns the value of a [`ControlRegister`], a field of the control page such as the catalog version. It is 0
    /// until set.
    pub fn control_register_value(&self, which: ControlRegister) -> u64 {
        self.control.register_value(which)
    }

    /// Sets a [`ControlRegister`], a field of the control page such as the catalog version.
    ///
    /// # Errors
    /// Fails if the volume cannot be written.
    pub fn set_register(&self, which: ControlRegister, value: u64) -> PgResult<()> {
        self.control.set_register(&self.pool, which, value)
    }

    /// Appends a time mark: a record that contains only the given time.
    ///
    /// # Errors
    /// Fails if the volume cannot be written.
    pub fn log_timestamp_record(&self, time_us: i64) -> PgResult<()> {
        self.control.log_timestamp_record(&self.pool, time_us)
    }

    /// Returns the time in the last timestamp record that this instance logged with [`Space::log_timestamp_record`], or
    /// 0 if there is none.
    pub fn last_logged_timestamp_us(&self) -> i64 {
        self.control.last_logged_timestamp_us()
    }

    /// Increments a counter on the control page, which tells reader instances that they must take locks to replay this
    /// commit. This must be the first change of the commit's mini-transaction.
    pub fn increment_commits_with_locks(&self, mtr: &mut Mtr<'_>) {
        self.control.increment_commits_with_locks(mtr);
    }

    /// Whether `records` contain a commit that reader instances may replay only after taking locks. `records` must be
    /// the next ones that this reader would replay. This function does not apply them to the pool.
    ///
    /// # Errors
    /// Fails if the records cannot be applied to the control page.
    pub fn has_commit_needing_replay_locks(&self, records: &[u8]) -> PgResult<bool> {
        self.control.has_commit_with_locks(records)
    }

    /// Creates an empty relation fork on behalf of transaction `creator`. With 0, the creation is not transactional.
    ///
    /// # Errors
    /// Fails if the fork already exists, or the volume cannot be read or written.
    pub fn create_relation(&self, key: RelKey, creator: u64) -> PgResult<Arc<Relation>> {
        match self.temporary.relation(RelKey::main(key.node)).and_then(|main| main.temporary_owner()) {
            Some(owner) => self.temporary.create_relation(key, creator, owner),
            None => directory::create_relation(self, key, creator),
        }
    }

    /// Opens a relation fork, if it exists.
    ///
    /// # Errors
    /// Fails if the volume cannot be read.
    pub fn relation(&self, key: RelKey) -> PgResult<Option<Arc<Relation>>> {
        let Some((root, cached)) = self.with_entry(key, |entry| (entry.root, entry.relation.clone())) else {
            return Ok(None);
        };
        if let Some(relation) = cached {
            return Ok(Some(relation));
        }
        let root = self.pool.pin(root)?;
        // The root stays latched until the handle is in the directory. Replay then either finds the handle, or has
        // already changed the page.
        let root = root.read();
        if root.is_blank() {
            // The relation was freed after the directory lookup.
            return Ok(None);
        }
        let opened = Arc::new(Relation::new(key, self.pool.clone(), root.page_id()));
        opened.load(&root)?;
        // Two threads may open the fork concurrently. All must use the same handle, because it caches the length.
        Ok(self.directory.write().find_mut(key).map(|entry| entry.relation.get_or_insert(opened).clone()))
    }

    /// Calls `read` with a fork's entry in the directory of permanent or of temporary relations.
    fn with_entry<T>(&self, key: RelKey, read: impl Fn(&DirectoryEntry) -> T) -> Option<T> {
        self.directories().into_iter().find_map(|directory| directory.read().find(key).map(&read))
    }

    fn directories(&self) -> [&RwLock<Directory>; 2] {
        [&self.directory, &self.temporary.directory]
    }

    /// Returns a relation fork if it is already open. Reads no page.
    pub fn relation_if_open(&self, key: RelKey) -> Option<Arc<Relation>> {
        self.with_entry(key, |entry| entry.relation.clone())?
    }

    /// Returns the transaction whose abort would undo the fork's creation, or 0 if the creation is final.
    pub fn creating_xid(&self, key: RelKey) -> u64 {
        self.with_entry(key, DirectoryEntry::creating_xid).unwrap_or(0)
    }

    /// Opens a relation fork that must exist.
    ///
    /// # Errors
    /// `58P01` if it does not exist, or any error from the volume.
    pub fn existing_relation(&self, key: RelKey) -> PgResult<Arc<Relation>> {
        self.relation(key)?.ok_or_else(|| {
            let RelKey { node: RelNode(node), fork } = key;
            PgError::new(code::UNDEFINED_FILE, format!("relation storage {node} ({fork:?}) does not exist"))
        })
    }

    /// Marks a relation fork as dropped by transaction `dropper`. The fork stays usable. [`Space::free_dead_relations`]
    /// frees it once the drop has committed and is visible to all snapshots.
    ///
    /// # Errors
    /// `58P01` if the fork does not exist, or any error from the volume.
    pub fn drop_relation(&self, key: RelKey, dropper: u64) -> PgResult<()> {
        if self.temporary.drop_relation(key, dropper) {
            return Ok(());
        }
        directory::mark_dropped(self, key, dropper)
    }

    /// Returns a relation's forks, including dropped ones. The main fork comes first.
    pub fn relation_forks(&self, node: RelNode) -> Vec<RelKey> {
        let keys = Fork::ALL.into_iter().map(|fork| RelKey { node, fork });
        keys.filter(|key| self.with_entry(*key, |_| ()).is_some()).collect()
    }

    /// Returns the relations freed since the last call, either by this instance or, on a reader, by the writer.
    pub fn take_removed_relations(&self) -> Vec<RelNode> {
        self.directories()
            .into_iter()
            .flat_map(|directory| directory.write().take_removed_relations())
            .collect()
    }

    /// Returns all relation forks, including dropped ones, in no particular order.
    pub fn relation_keys(&self) -> Vec<RelKey> {
        self.directories().into_iter().flat_map(|directory| directory.read().keys()).collect()
    }

    /// How many blocks a relation has.
    pub fn nblocks(&self, relation: &Relation) -> BlockNo {
        relation.nblocks()
    }

    /// The page that holds `block`.
    ///
    /// # Errors
    /// When the extent map has to be read and cannot be, or the relation has no such block.
    #[inline]
    pub fn block_page_id(&self, relation: &Relation, block: BlockNo) -> PgResult<PageId> {
        relation.block_page_id(block)
    }

    /// Like [`BufferPool::prefetch_items`], with items given by block and slot.
    pub fn prefetch_items(&self, relation: &Relation, items: impl Iterator<Item = (BlockNo, u16)>) {
        relation.pool().prefetch_items(
            items.map_while(|(block, slot)| Some((relation.cached_block_page_id(block)?, slot))),
        );
    }

    /// Pins a block if neither it nor its extent map page has to be fetched. Never blocks.
    pub fn pin_cached(&self, relation: &Relation, block: BlockNo) -> Option<PinnedPage> {
        relation.pool().pin_cached(relation.cached_block_page_id(block)?, AccessHint::Normal)
    }

    /// Pins a block.
    ///
    /// # Errors
    /// Fails if the block does not exist or cannot be read.
    #[inline]
    pub fn pin(&self, relation: &Relation, block: BlockNo) -> PgResult<PinnedPage> {
        self.pin_with_hint(relation, block, AccessHint::Normal)
    }

    /// Pins a block, with a hint on how it will be used.
    ///
    /// # Errors
    /// Fails if the block does not exist or cannot be read.
    #[inline]
    pub fn pin_with_hint(
        &self,
        relation: &Relation,
        block: BlockNo,
        access: AccessHint,
    ) -> PgResult<PinnedPage> {
        let page = self.block_page_id(relation, block)?;
        relation.read_stats.count_block_hit_or_read(|| relation.pool().pin_with_hint(page, access))
    }

    /// Appends an empty block, initialised with `kind` and `special`, and pins it.
    ///
    /// # Errors
    /// `54000` if the relation has reached the maximum size, or any error from the volume.
    pub fn extend(
        &self,
        relation: &Relation,
        kind: PageKind,
        special: &[u8],
    ) -> PgResult<(BlockNo, PinnedPage)> {
        if relation.temporary_owner().is_some() {
            return self.temporary.extend(relation, kind, special);
        }
        let _deferred = crate::DeferThrottleGuard::begin();
        let _tail = relation.extension_lock.lock();
        let block = relation.nblocks();
        let fresh = extents::ensure_extent(self, relation, block)?;
        let id = relation.block_page_id_unchecked(block)?;
        let untouched = fresh && block >= relation.high_water_mark();
        let untouched = untouched.then(|| self.pool.pin_never_written_page(id)).transpose()?;
        let root = self.pool.pin(relation.root())?;
        let mut mtr = self.pool.begin_mtr(2, 128 + special.len())?;
        let is_reused = untouched.is_none();
        let page = untouched.unwrap_or_else(|| self.pool.pin_without_fetch(&mtr, id, AccessHint::Normal));
        let root = mtr.latch(&root);
        let latched = if is_reused { mtr.discard(&page) } else { mtr.latch(&page) };
        let length = relation.encode_length(block + 1);
        let target = PatchTarget::Special;
        mtr.change(root, &Op::PatchBytes { target, offset: relation::NBLOCKS_OFFSET, bytes: &length });
        mtr.change(latched, &Op::Initialise { kind, special });
        mtr.commit();
        relation.set_length(block + 1);
        Ok((block, page))
    }

    /// Frees the relations whose creation aborted or whose drop is visible to all; see [`TransactionOutcome`]. Returns
    /// the number of forks freed. Only this retries the relations whose map could not be read, so call it periodically.
    ///
    /// # Errors
    /// Returns any error from `outcome_of` or the volume. Relations freed before the error stay freed.
    pub fn free_dead_relations(
        &self,
        outcome_of: &mut dyn FnMut(u64) -> PgResult<TransactionOutcome>,
    ) -> PgResult<usize> {
        self.postponed.retry(&self.pool)?;
        sweep::free_dead_relations(self, usize::MAX, outcome_of)
    }

    /// Like [`Space::free_dead_relations`], but stops after finding a few transactions that are still running or not
    /// yet visible to all snapshots. This bounds the work, because one old snapshot can keep any number of transactions
    /// in that state.
    ///
    /// # Errors
    /// See [`Space::free_dead_relations`].
    pub fn free_oldest_dead_relations(
        &self,
        outcome_of: &mut dyn FnMut(u64) -> PgResult<TransactionOutcome>,
    ) -> PgResult<usize> {
        const MAX_PENDING_TRANSACTIONS: usize = 8;
        sweep::free_dead_relations(self, MAX_PENDING_TRANSACTIONS, outcome_of)
    }

    /// The first page of an extent.
    fn extent_first_page(extent: u64) -> PageId {
        PageId::new(extent * EXTENT_PAGES)
    }
}

/// Returns the `XX001` error for a page that passed storage's checks but has unexpected content.
pub(crate) fn corrupt_page_error(page: PageId, what: &str) -> PgError {
    PgError::data_corrupted(format!("page {page} is damaged: {what}"))
}
