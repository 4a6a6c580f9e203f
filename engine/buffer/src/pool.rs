//! The buffer pool: tracks the pages in memory, fetches them, and evicts them.
//!
//! It never writes a page to storage. It evicts only pages that the storage tier can reconstruct: those whose LSN is at
//! or below the VDL. See the README for the locking rules.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use redoubt_error::PgResult;
use redoubt_interrupts::memory::{request_huge_pages_for_thread, without_memory_accounting};
use redoubt_page::{Lsn, Page, PageId};
use rustc_hash::FxHashMap;

use crate::file_cache::{FileCache, UnwrittenPage};
use crate::last_changes::LastChangeLsns;
use crate::latch::{Frame, FrameContents, PinnedPage, assert_no_latch_held};
use crate::mtr::Mtr;
use crate::striped::StripedCounters;
use crate::volume::PageVolume;
use crate::{ColdReadCount, UsageCounter, WaitEvent};

mod clock;
mod copies;
mod fetch_ahead;
mod file;
mod filtered;
mod in_flight;
mod inspect;
mod prefetch;
mod replay;
mod temporary;
mod unread;

pub(crate) use copies::CopySlot;
use in_flight::{FetchRegistrationGuard, InFlightFetch};
pub use inspect::BufferState;
pub(crate) use temporary::WeakPool;

/// The maximum usage count of a frame: the number of clock sweeps that an unused frame survives, as in PostgreSQL.
const MAX_USAGE_COUNT: u8 = 4;
/// The minimum number of frames per shard, so that a small pool is not split into uselessly small parts.
const MIN_SHARD_FRAMES: usize = 64;
const MAX_SHARDS: usize = 128;
/// Large scans reuse a ring of frames instead of evicting other pages. In a full pool, one frame in this many belongs
/// to that ring.
const SCAN_RING_DIVISOR: usize = 8;
/// The index of the hit count in [`PoolInner::counters`].
const HIT_COUNTER_INDEX: usize = 0;
const MTR_COUNTER_INDEX: usize = 1;

/// A hint on whether a page is likely to be accessed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessHint {
    /// Normal access: the more often a page is used, the longer it stays in the pool.
    Normal,
    /// A single access by a scan larger than the pool: the page is evicted first.
    Once,
}

/// The buffer pool. Cheap to clone; all clones refer to the same pool.
#[derive(Clone)]
pub struct BufferPool {
    inner: Arc<PoolInner>,
}

pub(crate) struct PoolInner {
    /// The pool's ID, unique within the process.
    pool_id: u64,
    volume: Arc<dyn PageVolume>,
    is_temporary: bool,
    shards: Box<[Shard]>,
    /// The capacity of each shard, in pages.
    shard_capacity: AtomicUsize,
    read_points: Mutex<ReadPoints>,
    pages_fetched: AtomicU64,
    pages_evicted: AtomicU64,
    counters: StripedCounters,
    is_redo_check_enabled: AtomicBool,
    round_trips: AtomicU64,
    completion_thread: fetch_ahead::CompletionThreadSender,
    file_cache: OnceLock<FileCache>,
    possibly_written_page_limit: AtomicU64,
    replay: replay::ReplayState,
    last_change_lsns: LastChangeLsns,
}

/// The read points of the fetches in progress, and the read floor last reported to the volume.
#[derive(Default)]
struct ReadPoints {
    in_flight: BTreeMap<Lsn, u32>,
    reported_read_floor: Lsn,
}

/// The LSN as of which one fetch reads its pages, and the fetch's round trip number. That number counts the fetches
/// that ran one after another, without overlap, up to this one.
#[derive(Clone, Copy)]
struct ReadPoint {
    lsn: Lsn,
    round_trip_number: u64,
}

#[repr(align(64))]
struct Shard {
    table: RwLock<PageTable>,
}

#[derive(Default)]
struct PageTable {
    slot_by_page: FxHashMap<PageId, usize>,
    slots: Vec<PoolEntry>,
    clock_hand: usize,
    fetches_in_flight: FxHashMap<PageId, Arc<InFlightFetch>>,
    /// The ring of pages that large scans reuse: those loaded with [`AccessHint::Once`] since the page table became
    /// full, oldest first. The next such page replaces the oldest.
    scan_ring: VecDeque<PageId>,
}

struct PoolEntry {
    id: PageId,
    frame: Frame,
    usage_count: AtomicU8,
    /// Whether the page was prefetched and has not been used yet. Its block read is counted in the statistics of the
    /// first session that uses it.
    is_prefetched: AtomicBool,
    /// Whether the page was accessed since the last call of [`BufferPool::take_accessed_page_count`].
    was_accessed: AtomicBool,
}

impl PoolEntry {
    /// Pins the page. If it was prefetched, the first thread that pins it counts a block read in its usage statistics.
    #[inline]
    fn pin(&self) -> PinnedPage {
        if self.is_prefetched.load(Ordering::Relaxed) && self.is_prefetched.swap(false, Ordering::Relaxed) {
            UsageCounter::BlocksRead.record(1);
            ColdReadCount::increment();
        }
        PinnedPage::new(self.id, self.frame.clone())
    }
}

/// The buffer pool's statistics, counted since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoolStats {
    /// Pages in memory now.
    pub cached_pages: usize,
    /// Page requests served from memory.
    pub hits: u64,
    /// Pages fetched from the volume.
    pub pages_fetched: u64,
    /// The number of sequential round trips to storage: the longest chain of fetches in which each began after the
    /// previous one had ended.
    pub sequential_round_trips: u64,
    /// Pages in the file cache now.
    pub file_cache_pages: usize,
    /// Pages read from the file cache.
    pub file_cache_hits: u64,
    /// Pages written to the file cache, whole or as a patch.
    pub file_cache_writes: u64,
    /// Pages evicted from the pool.
    pub pages_evicted: u64,
    /// Mini-transactions appended.
    pub mtr_count: u64,
}

impl BufferPool {
    /// Returns the table of each page's last-change LSN.
    pub fn last_change_lsns(&self) -> &LastChangeLsns {
        &self.inner.last_change_lsns
    }

    /// Creates a pool that keeps about `shared_buffers_pages` pages of `volume`. It grows beyond that instead of
    /// failing if all pages are pinned or not yet durable.
    pub fn new(volume: Arc<dyn PageVolume>, shared_buffers_pages: usize) -> Self {
        static NEXT_POOL_ID: AtomicU64 = AtomicU64::new(0);
        let shards = (shared_buffers_pages / MIN_SHARD_FRAMES).clamp(1, MAX_SHARDS);
        let shards = 1usize << shards.ilog2();
        let capacity = shared_buffers_pages.div_ceil(shards).max(4);
        let shards = (0..shards).map(|_| Shard { table: RwLock::default() }).collect();
        Self {
            inner: Arc::new(PoolInner {
                volume,
                is_temporary: false,
                shards,
                pool_id: NEXT_POOL_ID.fetch_add(1, Ordering::Relaxed),
                last_change_lsns: LastChangeLsns::default(),
                shard_capacity: AtomicUsize::new(capacity),
                read_points: Mutex::default(),
                pages_fetched: AtomicU64::new(0),
                pages_evicted: AtomicU64::new(0),
                counters: StripedCounters::default(),
                is_redo_check_enabled: AtomicBool::new(true),
                round_trips: AtomicU64::new(0),
                completion_thread: OnceLock::new(),
                file_cache: OnceLock::new(),
                possibly_written_page_limit: AtomicU64::new(0),
                replay: replay::ReplayState::default(),
            }),
        }
    }

    /// Returns the pool's approximate capacity in pages.
    pub fn capacity_pages(&self) -> usize {
        self.inner.shards.len() * self.inner.shard_capacity.load(Ordering::Relaxed)
    }

    /// Turns the redo check on or off; it is on initially. With the check, every mini-transaction applies its records
    /// to the pages' before-images and compares the result with the changed pages byte by byte. This costs two copies
    /// of each changed page.
    pub fn set_redo_check_enabled(&self, checks_redo: bool) {
        self.inner.is_redo_check_enabled.store(checks_redo, Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn is_redo_check_enabled(&self) -> bool {
        self.inner.is_redo_check_enabled.load(Ordering::Relaxed)
    }

    /// Returns the underlying volume.
    pub fn volume(&self) -> &Arc<dyn PageVolume> {
        &self.inner.volume
    }

    /// Returns the volume durable LSN (VDL).
    #[inline]
    pub fn vdl(&self) -> Lsn {
        self.inner.volume.vdl()
    }

    /// Waits until `lsn` is durable, after notifying the runtime that the thread blocks.
    ///
    /// # Errors
    /// Fails if this instance is fenced. That does not imply that `lsn` is not durable.
    pub fn wait_durable(&self, lsn: Lsn) -> PgResult<()> {
        if self.vdl() >= lsn {
            return Ok(());
        }
        WaitEvent::QuorumCommit.report_while_blocking(|| {
            without_memory_accounting(|| self.inner.volume.wait_durable_blocking(lsn))
        })
    }

    /// Pins a page, fetching it if it is not in the pool. May block, so no latch may be held unless the page is known
    /// to be in the pool.
    ///
    /// # Errors
    /// Fails if the volume cannot supply the page.
    #[inline]
    pub fn pin(&self, id: PageId) -> PgResult<PinnedPage> {
        self.pin_with_hint(id, AccessHint::Normal)
    }

    /// Like [`BufferPool::pin`], with a hint on how the page will be used.
    ///
    /// # Errors
    /// Fails if the volume cannot supply the page.
    #[inline]
    pub fn pin_with_hint(&self, id: PageId, access: AccessHint) -> PgResult<PinnedPage> {
        match self.pin_cached(id, access) {
            Some(page) => Ok(page),
            None => without_memory_accounting(|| self.pin_after_miss(id, access)),
        }
    }

    /// Pins a page if it is in the pool. Never blocks.
    #[inline]
    pub fn pin_cached(&self, id: PageId, access: AccessHint) -> Option<PinnedPage> {
        let table = self.shard(id).table.read();
        let slot = &table.slots[*table.slot_by_page.get(&id)?];
        slot.mark_accessed(access);
        self.inner.counters.add(HIT_COUNTER_INDEX, 1);
        Some(slot.pin())
    }

    /// Whether a page is in the pool or the file cache, so that reading it needs no request to storage.
    pub fn is_cached_locally(&self, id: PageId) -> bool {
        self.shard(id).table.read().slot_by_page.contains_key(&id)
            || self.inner.file_cache.get().is_some_and(|cache| cache.find(id).is_some())
    }

    /// Declares that any page number below `pages` may have been written before. This is needed after the volume was
    /// rewound in place (a backtrack), because the rewound space allocator no longer knows which pages were written.
    pub(crate) fn assume_pages_written_below(&self, pages: u64) {
        self.inner.possibly_written_page_limit.store(pages, Ordering::Relaxed);
    }

    /// Pins a page that has never been written, without fetching it from the volume. The space allocator tracks which
    /// pages these are.
    pub(crate) fn pin_never_written_page(&self, id: PageId) -> PgResult<PinnedPage> {
        let shard = self.shard(id);
        let table = shard.table.write();
        let is_doubtful = id.get() < self.inner.possibly_written_page_limit.load(Ordering::Relaxed);
        if is_doubtful || table.slot_by_page.contains_key(&id) || table.fetches_in_flight.contains_key(&id) {
            // Another thread may be reading ahead. If a page were installed while it is being fetched, it could be
            // changed, made durable and evicted before the fetch installs its old version.
            drop(table);
            return self.pin(id);
        }
        Ok(self.install_empty_page(table, id, AccessHint::Normal))
    }

    fn install_empty_page(
        &self,
        mut table: RwLockWriteGuard<'_, PageTable>,
        id: PageId,
        access: AccessHint,
    ) -> PinnedPage {
        without_memory_accounting(|| {
            let frame = new_frame(Page::never_written(id));
            let leaving = self.install_page(&mut table, id, frame.clone(), access, false);
            self.write_to_file_cache(table, leaving);
            PinnedPage::new(id, frame)
        })
    }

    /// Starts a mini-transaction that may change up to `max_records` pages with up to `max_bytes` of operations. Waits
    /// for free log space, so no latch may be held.
    ///
    /// # Errors
    /// Fails if this instance is fenced, or the volume cannot be written.
    pub fn begin_mtr(&self, max_records: usize, max_bytes: usize) -> PgResult<Mtr<'_>> {
        assert_no_latch_held("reserving log space");
        Mtr::begin(self, max_records, max_bytes)
    }

    /// Returns the pool's statistics.
    pub fn stats(&self) -> PoolStats {
        PoolStats {
            cached_pages: self.inner.shards.iter().map(|shard| shard.table.read().slots.len()).sum(),
            hits: self.inner.counters.stripe_values(HIT_COUNTER_INDEX).sum(),
            pages_fetched: self.inner.pages_fetched.load(Ordering::Relaxed),
            sequential_round_trips: self.inner.round_trips.load(Ordering::Relaxed),
            file_cache_pages: self.inner.file_cache.get().map_or(0, FileCache::page_count),
            file_cache_hits: self.inner.file_cache.get().map_or(0, FileCache::hit_count),
            file_cache_writes: self.inner.file_cache.get().map_or(0, FileCache::write_count),
            pages_evicted: self.inner.pages_evicted.load(Ordering::Relaxed),
            mtr_count: self.inner.counters.stripe_values(MTR_COUNTER_INDEX).sum(),
        }
    }

    /// The pages in memory now.
    pub fn cached_pages(&self) -> Vec<PageId> {
        let tables = self.inner.shards.iter().map(|shard| shard.table.read());
        tables.flat_map(|table| table.slots.iter().map(|slot| slot.id).collect::<Vec<_>>()).collect()
    }

    /// The pages in the file cache now.
    pub fn file_cached_pages(&self) -> Vec<PageId> {
        self.inner.file_cache.get().map(FileCache::pages).unwrap_or_default()
    }

    /// Evicts every evictable page, regardless of its usage count.
    pub fn evict_unpinned(&self) {
        for shard in &self.inner.shards {
            let mut table = shard.table.write();
            let vdl = self.vdl();
            let (mut place, mut leaving) = (0, Vec::new());
            while place < table.slots.len() {
                if table.slots[place].is_evictable(vdl) {
                    leaving.extend(self.finish_eviction(table.remove(place)));
                } else {
                    place += 1;
                }
            }
            self.write_to_file_cache(table, leaving);
        }
    }

    /// Reports the read floor to the volume: this pool will not request page versions below it.
    pub fn advance_read_floor(&self) {
        let mut points = self.inner.read_points.lock();
        let read_floor = points.in_flight.keys().next().copied().unwrap_or_else(|| self.vdl());
        if read_floor > points.reported_read_floor {
            points.reported_read_floor = read_floor;
            self.inner.volume.set_read_floor(read_floor);
        }
    }

    pub(crate) fn count_mtr_and_advance_floor(&self) {
        // The floor has to move even when everything is in memory and nothing is ever fetched.
        if self.inner.counters.add(MTR_COUNTER_INDEX, 1) % 1024 == 1023 {
            self.advance_read_floor();
        }
    }

    #[inline]
    fn shard(&self, id: PageId) -> &Shard {
        &self.inner.shards[hash_page_id(id) & (self.inner.shards.len() - 1)]
    }

    #[cold]
    fn pin_after_miss(&self, id: PageId, access: AccessHint) -> PgResult<PinnedPage> {
        loop {
            let mut table = self.shard(id).table.write();
            if let Some(&place) = table.slot_by_page.get(&id) {
                return Ok(table.slots[place].pin());
            }
            let Some(other) = table.fetches_in_flight.get(&id).cloned() else {
                let own = InFlightFetch::new(WaitEvent::BufferIo);
                table.fetches_in_flight.insert(id, own.clone());
                drop(table);
                let _ending = own.completion_guard();
                return self.fetch(id, access);
            };
            drop(table);
            self.wait_for_fetch(&other);
        }
    }

    /// Fetches a page from the file cache or the volume. The caller must have registered the fetch in
    /// `fetches_in_flight`.
    fn fetch(&self, id: PageId, access: AccessHint) -> PgResult<PinnedPage> {
        assert_no_latch_held("fetching a page");
        UsageCounter::BlocksRead.record(1);
        let fetching = FetchRegistrationGuard {
            pool: self,
            id,
            is_buffering_records: self.start_buffering_replay_records(id),
            is_prefetch: false,
        };
        if let Some(page) = self
            .inner
            .file_cache
            .get()
            .and_then(|cache| WaitEvent::DataFileRead.report_during(|| cache.read(id)))
        {
            return Ok(PinnedPage::new(id, self.install_fetched_page(fetching, page, access)?));
        }
        // The read point is taken after the entry was created, so no other thread can have fetched the page, changed it
        // and evicted it in between.
        let point = self.register_read_point();
        ColdReadCount::increment();
        let wait_event = if self.is_temporary() { WaitEvent::DataFileRead } else { WaitEvent::PageFetch };
        let fetched = wait_event.report_during(|| self.inner.volume.read_page(id, point.lsn));
        self.end_read(point, usize::from(fetched.is_ok()));
        Ok(PinnedPage::new(id, self.install_fetched_page(fetching, fetched?, access)?))
    }

    /// On a reader, makes replay buffer the records of a page that is about to be fetched. Returns whether this is a
    /// reader.
    fn start_buffering_replay_records(&self, id: PageId) -> bool {
        self.inner.replay.lock_fetches().map(|mut fetches| fetches.begin_fetch(id)).is_some()
    }

    /// Adds a fetched page to the pool.
    fn install_fetched_page(
        &self,
        mut fetching: FetchRegistrationGuard<'_>,
        mut page: Page,
        access: AccessHint,
    ) -> PgResult<Frame> {
        let (shard, id) = (self.shard(fetching.id), fetching.id);
        let mut fetches =
            std::mem::take(&mut fetching.is_buffering_records).then(|| self.inner.replay.fetches.lock());
        if let Some(fetches) = &mut fetches {
            fetches.finish_fetch(&mut page).map_err(replay::replay_error)?;
        }
        let mut table = shard.table.write();
        assert!(
            !table.slot_by_page.contains_key(&id),
            "only the holder of the loading entry installs a page"
        );
        let frame = new_frame(page);
        let leaving = self.install_page(&mut table, id, frame.clone(), access, fetching.is_prefetch);
        drop(fetches);
        self.write_to_file_cache(table, leaving);
        drop(fetching);
        Ok(frame)
    }

    fn next_round_trip_number(&self) -> u64 {
        self.inner.round_trips.load(Ordering::Relaxed) + 1
    }

    fn register_read_point(&self) -> ReadPoint {
        let mut points = self.inner.read_points.lock();
        let lsn = self.vdl().max(self.inner.replay.applied_lsn());
        *points.in_flight.entry(lsn).or_insert(0) += 1;
        ReadPoint { lsn, round_trip_number: self.next_round_trip_number() }
    }

    fn end_read(&self, ReadPoint { lsn, round_trip_number }: ReadPoint, pages: usize) {
        self.inner.round_trips.fetch_max(round_trip_number, Ordering::Relaxed);
        self.inner.pages_fetched.fetch_add(pages as u64, Ordering::Relaxed);
        let mut points = self.inner.read_points.lock();
        let count = points.in_flight.get_mut(&lsn).expect("a read point ends once");
        *count -= 1;
        if *count == 0 {
            points.in_flight.remove(&lsn);
        }
        drop(points);
        // Storage builds page images only up to the read floor, and reads from images are the cheapest.
        self.advance_read_floor();
    }

    /// Adds a page to its table. Returns the evicted pages that must be written to the file cache.
    fn install_page(
        &self,
        table: &mut PageTable,
        id: PageId,
        frame: Frame,
        access: AccessHint,
        is_ahead: bool,
    ) -> Vec<UnwrittenPage> {
        let slot = PoolEntry {
            id,
            frame,
            usage_count: AtomicU8::new(0),
            is_prefetched: AtomicBool::new(is_ahead),
            was_accessed: AtomicBool::new(false),
        };
        let capacity = self.inner.shard_capacity.load(Ordering::Relaxed);
        slot.mark_accessed(access);
        let vdl = self.vdl();
        let mut leaving = Vec::new();
        while table.slots.len() > capacity
            && let Some(place) = table.find_victim(vdl)
        {
            leaving.extend(self.finish_eviction(table.remove(place)));
        }
        let victim = if table.slots.len() < capacity {
            None
        } else if access == AccessHint::Once {
            table.scan_ring.push_back(id);
            let room = (capacity / SCAN_RING_DIVISOR).max(4);
            table.find_scan_victim(vdl, room).or_else(|| table.find_victim(vdl))
        } else {
            table.find_victim(vdl)
        };
        match victim {
            Some(place) => {
                let old = std::mem::replace(&mut table.slots[place], slot);
                table.slot_by_page.remove(&old.id);
                table.slot_by_page.insert(id, place);
                leaving.extend(self.finish_eviction(old));
            }
            None => {
                let place = table.slots.len();
                table.slot_by_page.insert(id, place);
                table.slots.push(slot);
            }
        }
        leaving
    }

    /// Handles a page's eviction: records its newest version in the file cache, and invalidates its copy for unlatched
    /// reads. Both must happen before the page can be loaded again. So this must be called for every evicted page,
    /// under the page table's lock.
    fn finish_eviction(&self, slot: PoolEntry) -> Option<UnwrittenPage> {
        self.inner.pages_evicted.fetch_add(1, Ordering::Relaxed);
        let page = Arc::into_inner(slot.frame).expect("a page that is dropped has no pin").into_inner().page;
        let cache = self.inner.file_cache.get()?;
        if page.is_blank() {
            cache.invalidate(slot.id);
            return None;
        }
        cache.register_evicted_page(page)
    }

    /// Unlocks the page table, then writes the evicted pages to the file cache.
    fn write_to_file_cache(&self, table: RwLockWriteGuard<'_, PageTable>, leaving: Vec<UnwrittenPage>) {
        drop(table);
        if let Some(cache) = self.inner.file_cache.get() {
            leaving.into_iter().for_each(|page| cache.write(page));
        }
    }
}

fn new_frame(page: Page) -> Frame {
    request_huge_pages_for_thread();
    Arc::new(RwLock::new(FrameContents { page, copy_slot: CopySlot::default() }))
}

/// Hashes a page ID by Fibonacci hashing, so that adjacent pages get different low bits.
#[inline]
fn hash_page_id(id: PageId) -> usize {
    (id.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize
}
