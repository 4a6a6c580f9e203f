//! Temporary relations, whose pages are not on the volume (decision 110).
//!
//! They have a pool and a directory of their own. Their lengths and extents are known only in memory, so creating,
//! dropping and freeing one changes no page, and works even when the disk is full.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, RwLock};
use redoubt_error::PgResult;
use redoubt_interrupts::memory::without_memory_accounting;
use redoubt_page::{Op, PageId, PageKind};

use super::directory::{Directory, duplicate_storage_error};
use super::extents::too_many_blocks_error;
use super::{BlockNo, EXTENT_PAGES, Fork, RelKey, RelNode, Relation, Space, TransactionOutcome, sweep};
use crate::WaitEvent;
use crate::latch::PinnedPage;
use crate::pool::{AccessHint, BufferPool};
use crate::temporary::{FIRST_TEMPORARY_PAGE, TemporaryVolume};

/// The pool of temporary relations has this fraction of the size of the volume's pool.
const POOL_DIVISOR: usize = 4;
const MIN_POOL_PAGES: usize = 128;
/// The number of extents that are freed while other sessions cannot write to the temporary file.
const EXTENTS_FREED_AT_ONCE: usize = 256;

/// How much the temporary relations of an instance hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TemporaryUsage {
    /// The number of pages in memory.
    pub memory_pages: u64,
    /// The number of pages in the temporary file.
    pub file_pages: u64,
}

pub(super) struct TemporarySpace {
    pool: BufferPool,
    volume: Arc<TemporaryVolume>,
    /// The limit on the pool's size that follows from the memory limit.
    max_pool_pages: AtomicUsize,
    /// The sizes of the pool that sessions have asked for, by their keys. Locked while the pool is resized.
    requested_pool_pages: Mutex<BTreeMap<u32, usize>>,
    pub(super) directory: RwLock<Directory>,
    extents: Mutex<FreeExtents>,
}

/// The lowest free extent is used first, which keeps the file short.
struct FreeExtents {
    /// The free extents below `end`.
    free: BTreeSet<u64>,
    end: u64,
}

impl FreeExtents {
    fn take(&mut self) -> u64 {
        self.free.pop_first().unwrap_or_else(|| {
            self.end += 1;
            self.end - 1
        })
    }

    fn give_back(&mut self, extents: &[u64]) {
        self.free.extend(extents);
        while self.free.remove(&(self.end - 1)) {
            self.end -= 1;
        }
    }
}

impl TemporarySpace {
    pub(super) fn new(volume_pool: &BufferPool) -> Self {
        let (volume, pool) =
            TemporaryVolume::with_pool((volume_pool.capacity_pages() / POOL_DIVISOR).max(MIN_POOL_PAGES));
        let extents = FreeExtents { free: BTreeSet::new(), end: FIRST_TEMPORARY_PAGE / EXTENT_PAGES };
        Self {
            pool,
            volume,
            max_pool_pages: AtomicUsize::new(usize::MAX),
            requested_pool_pages: Mutex::default(),
            directory: RwLock::default(),
            extents: Mutex::new(extents),
        }
    }

    pub(super) fn relation(&self, key: RelKey) -> Option<Arc<Relation>> {
        self.directory.read().find(key)?.relation.clone()
    }

    pub(super) fn create_relation(&self, key: RelKey, creator: u64, owner: u32) -> PgResult<Arc<Relation>> {
        let relation = Arc::new(Relation::temporary(key, self.pool.clone(), owner));
        let mut directory = self.directory.write();
        if directory.find(key).is_some() {
            return Err(duplicate_storage_error(key));
        }
        directory.insert_temporary(relation.clone(), creator);
        Ok(relation)
    }

    /// See [`Space::extend`].
    pub(super) fn extend(
        &self,
        relation: &Relation,
        kind: PageKind,
        special: &[u8],
    ) -> PgResult<(BlockNo, PinnedPage)> {
        let _tail = relation.extension_lock.lock();
        let block = relation.nblocks();
        if block == BlockNo::MAX {
            return Err(too_many_blocks_error(block));
        }
        let index = extent_index(block);
        if index > 0 {
            self.volume.check_has_room(&self.pool)?;
        }
        if relation.extent(index)?.is_none() {
            relation.set_extent(index, without_memory_accounting(|| self.extents.lock().take()));
        }
        let id = relation.block_page_id_unchecked(block)?;
        let mut mtr = self.pool.begin_mtr(1, 64 + special.len())?;
        let pin = self.pool.pin_without_fetch(&mtr, id, AccessHint::Normal);
        let page = mtr.discard(&pin);
        mtr.change(page, &Op::Initialise { kind, special });
        mtr.commit();
        relation.set_length(block + 1);
        Ok((block, pin))
    }

    /// Shortens a relation to `nblocks`, and frees the extents that it then no longer needs.
    pub(super) fn truncate(&self, relation: &Relation, nblocks: BlockNo) {
        let _tail = relation.extension_lock.lock();
        let nblocks = nblocks.min(relation.nblocks());
        relation.set_length(nblocks);
        let first_unneeded = nblocks.checked_sub(1).map_or(0, |last| extent_index(last) + 1);
        let mut extents = Vec::from_iter((first_unneeded..).map_while(|index| relation.take_extent(index)));
        extents.sort_unstable();
        for extents in extents.chunks(EXTENTS_FREED_AT_ONCE) {
            let pages = extents.iter().flat_map(|extent| extent * EXTENT_PAGES..(extent + 1) * EXTENT_PAGES);
            self.volume.forget(&self.pool, &Vec::from_iter(pages.map(PageId::new)));
            without_memory_accounting(|| self.extents.lock().give_back(extents));
        }
    }

    /// Marks a fork as dropped by transaction `dropper`, and returns whether it exists. If the same transaction or
    /// subtransaction has created the relation, no rollback can bring it back, so its pages are freed now. A job that
    /// truncates a table many times thus holds only two versions of it.
    pub(super) fn drop_relation(&self, key: RelKey, dropper: u64) -> bool {
        let mut directory = self.directory.write();
        if !directory.mark_dropped(key, dropper) {
            return false;
        }
        let is_new =
            directory.find(RelKey::main(key.node)).is_some_and(|main| main.creating_xid() == dropper);
        drop(directory);
        if is_new && let Some(relation) = self.relation(key) {
            self.truncate(&relation, 0);
        }
        true
    }

    /// Frees a relation fork, if it exists.
    fn free_relation(&self, key: RelKey) -> bool {
        let mut directory = self.directory.write();
        let Some(relation) = directory.find(key).and_then(|entry| entry.relation.clone()) else {
            return false;
        };
        directory.remove(key);
        drop(directory);
        self.truncate(&relation, 0);
        true
    }
}

/// Returns which of a relation's extents holds `block`. As on the volume, the first page holds no block.
fn extent_index(block: BlockNo) -> u64 {
    (u64::from(block) + 1) / EXTENT_PAGES
}

impl Space {
    /// Sets the directory of the temporary relations' file, and the memory that the instance may use in all.
    pub fn configure_temporary_relations(&self, directory: PathBuf, memory_limit_pages: Option<usize>) {
        self.temporary.volume.set_directory(directory);
        let max_pages = memory_limit_pages
            .map_or(usize::MAX, |limit| limit.saturating_sub(self.pool.capacity_pages()) / POOL_DIVISOR);
        self.temporary.max_pool_pages.store(max_pages, Ordering::Relaxed);
        self.resize_temporary_pool();
    }

    /// Asks for a pool of temporary relations with at least `pages` pages, as far as the memory limit allows. This
    /// replaces the earlier request with the same key, and `None` withdraws it.
    pub fn request_temporary_pool_pages(&self, key: u32, pages: Option<usize>) {
        let mut requested = self.temporary.requested_pool_pages.lock();
        let earlier = match pages {
            Some(pages) => without_memory_accounting(|| requested.insert(key, pages)),
            None => without_memory_accounting(|| requested.remove(&key)),
        };
        drop(requested);
        if earlier != pages {
            self.resize_temporary_pool();
        }
    }

    /// Adapts the pool of temporary relations to the size of the volume's pool, and to the largest request.
    pub fn resize_temporary_pool(&self) {
        let TemporarySpace { pool, volume, max_pool_pages, requested_pool_pages, .. } = &self.temporary;
        let requested = requested_pool_pages.lock();
        let pages = requested.values().copied().fold(self.pool.capacity_pages() / POOL_DIVISOR, usize::max);
        let pages = pages.min(max_pool_pages.load(Ordering::Relaxed)).max(MIN_POOL_PAGES);
        pool.resize(pages);
        // A failure is reported to the next statement that needs the room.
        let _failed = WaitEvent::BufFileWrite.report_while_blocking(|| volume.write_back(pool));
        pool.resize(pages);
    }

    /// Returns how much the temporary relations hold.
    pub fn temporary_usage(&self) -> TemporaryUsage {
        TemporaryUsage {
            memory_pages: self.temporary.pool.stats().cached_pages as u64,
            file_pages: self.temporary.volume.file_pages(),
        }
    }

    /// Like [`Space::create_relation`], for the main fork of a temporary relation of the backend `owner`. Forks that
    /// are added later are temporary too.
    ///
    /// # Errors
    /// Fails if the fork already exists.
    pub fn create_temporary_relation(
        &self,
        node: RelNode,
        creator: u64,
        owner: u32,
    ) -> PgResult<Arc<Relation>> {
        let key = RelKey { node, fork: Fork::Main };
        if self.directory.read().find(key).is_some() {
            return Err(duplicate_storage_error(key));
        }
        self.temporary.create_relation(key, creator, owner)
    }

    /// Like [`Space::free_dead_relations`], for temporary relations. Stops after `max_pending` transactions whose
    /// outcome is still open.
    ///
    /// # Errors
    /// Returns any error from `outcome_of`.
    pub fn free_dead_temporary_relations(
        &self,
        max_pending: usize,
        outcome_of: &mut dyn FnMut(u64) -> PgResult<TransactionOutcome>,
    ) -> PgResult<usize> {
        let free = |key| {
            Ok(sweep::fork_and_dependents(key).filter(|key| self.temporary.free_relation(*key)).count())
        };
        sweep::sweep_directory(&self.temporary.directory, max_pending, outcome_of, &free)
    }
}
