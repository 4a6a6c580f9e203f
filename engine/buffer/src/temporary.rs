//! The backing store of the pool that holds temporary relations (decision 110).
//!
//! To that pool it is a volume without a log. An append only numbers the changes. In place of the VDL it reports the
//! *written LSN*: a page whose LSN is at or below it is in the temporary file as it is in memory, and may be evicted.
//! Reserving log space, which precedes every latch, is where the oldest changes are written to the file.

mod file;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use redoubt_error::PgResult;
use redoubt_interrupts::memory::without_memory_accounting;
use redoubt_page::{Lsn, Page, PageId, set_lsn_after_record};

use crate::pool::{BufferPool, WeakPool};
use crate::volume::{AppendedRange, LogReservation, PageChange, PageVolume};
use file::{PageFile, PageFileWriter};
pub use file::{create_unlinked_file, temporary_file_error};

/// The number of the first page of temporary relations. No volume grows this far, so a page's number tells which pool
/// it belongs to.
pub(crate) const FIRST_TEMPORARY_PAGE: u64 = 1 << 47;
/// One write-back cleans this fraction of the pool. It has to examine the whole pool to find the oldest changes.
const WRITE_BACK_POOL_DIVISOR: usize = 16;
const MIN_WRITE_BACK_PAGES: usize = 16;

pub(crate) struct TemporaryVolume {
    pool: OnceLock<WeakPool>,
    file: Arc<PageFile>,
    /// Held while pages are written or forgotten (rule 8 in this crate's `README.md`).
    writer: Mutex<PageFileWriter>,
    last_lsn: AtomicU64,
    written_lsn: AtomicU64,
    /// An estimate of the number of pages above the written LSN. Every write-back corrects it.
    dirty_pages: AtomicUsize,
    /// The value of `dirty_pages` at which the next write-back is due.
    write_back_threshold: AtomicUsize,
    /// Whether the last write-back left too many pages in memory, because the file did not take them.
    is_failing: AtomicBool,
}

impl TemporaryVolume {
    /// Creates an empty store, and a pool of `capacity_pages` for it.
    pub(crate) fn with_pool(capacity_pages: usize) -> (Arc<Self>, BufferPool) {
        let file = Arc::new(PageFile::default());
        let volume = Arc::new(Self {
            pool: OnceLock::new(),
            writer: Mutex::new(PageFileWriter::new(file.clone())),
            file,
            last_lsn: AtomicU64::new(0),
            written_lsn: AtomicU64::new(0),
            dirty_pages: AtomicUsize::new(0),
            write_back_threshold: AtomicUsize::new(max_dirty_pages(capacity_pages)),
            is_failing: AtomicBool::new(false),
        });
        let pool = BufferPool::for_temporary_relations(volume.clone(), capacity_pages);
        volume.pool.get_or_init(|| pool.downgrade());
        (volume, pool)
    }

    pub(crate) fn set_directory(&self, directory: PathBuf) {
        self.writer.lock().directory = directory;
    }

    /// Returns the number of pages in the file.
    pub(crate) fn file_pages(&self) -> u64 {
        self.file.page_count()
    }

    /// Fails while the file takes no more pages.
    pub(crate) fn check_has_room(&self, pool: &BufferPool) -> PgResult<()> {
        if self.is_failing.load(Ordering::Relaxed) { self.write_back(pool) } else { Ok(()) }
    }

    /// Removes pages from memory and from the file. `pages` must be sorted.
    pub(crate) fn forget(&self, pool: &BufferPool, pages: &[PageId]) {
        let mut writer = self.writer.lock();
        without_memory_accounting(|| {
            let written = self.vdl();
            let dirty = pages.iter().filter_map(|id| pool.forget(*id)).filter(|lsn| *lsn > written).count();
            self.dirty_pages
                .fetch_sub(dirty.min(self.dirty_pages.load(Ordering::Relaxed)), Ordering::Relaxed);
            writer.remove(pages);
        });
    }

    /// Writes the least recently changed pages to the file, until the others are well below their share of the pool.
    pub(crate) fn write_back(&self, pool: &BufferPool) -> PgResult<()> {
        let mut writer = self.writer.lock();
        let capacity = pool.capacity_pages();
        let batch_pages = (capacity / WRITE_BACK_POOL_DIVISOR).max(MIN_WRITE_BACK_PAGES);
        let goal = max_dirty_pages(capacity).saturating_sub(batch_pages);
        let estimate = self.dirty_pages.load(Ordering::Relaxed);
        let (remaining, result) =
            without_memory_accounting(|| self.write_oldest_pages(pool, &mut writer, goal, batch_pages));
        // Other threads may have added to the estimate meanwhile.
        self.dirty_pages.fetch_add(remaining.wrapping_sub(estimate), Ordering::Relaxed);
        let threshold = (remaining.max(goal) + batch_pages).min(max_unwritable_pages(capacity));
        self.write_back_threshold.store(threshold, Ordering::Relaxed);
        self.is_failing.store(result.is_err(), Ordering::Relaxed);
        result
    }

    /// Returns how many dirty pages remain, and an error if that is more than `goal`.
    fn write_oldest_pages(
        &self,
        pool: &BufferPool,
        writer: &mut PageFileWriter,
        goal: usize,
        batch_pages: usize,
    ) -> (usize, PgResult<()>) {
        // A change that is numbered during the search may be missed, so the written LSN must stay below it.
        let searched_lsn = Lsn::new(self.last_lsn.load(Ordering::SeqCst));
        let mut dirty = pool.pages_changed_after(self.vdl());
        let mut remaining = dirty.len();
        dirty.retain(|(lsn, _)| *lsn <= searched_lsn);
        dirty.sort_unstable();
        let mut result = Ok(());
        for batch in dirty.chunks_mut(batch_pages) {
            if remaining <= goal {
                break;
            }
            let newest = batch[batch.len() - 1].0;
            batch.sort_unstable_by_key(|(_, id)| *id);
            writer.measure_free_space();
            for (lsn, id) in batch {
                match self.write_page(pool, writer, *id, *lsn) {
                    Ok(()) => remaining -= 1,
                    Err(error) => result = Err(error),
                }
            }
            self.written_lsn.store(newest.get(), Ordering::SeqCst);
        }
        (remaining, if remaining <= goal { Ok(()) } else { result })
    }

    /// Writes a page that is still at `lsn`. If that fails, the page gets a new LSN, so that it stays in memory while
    /// the written LSN moves on.
    fn write_page(
        &self,
        pool: &BufferPool,
        writer: &mut PageFileWriter,
        id: PageId,
        lsn: Lsn,
    ) -> PgResult<()> {
        let Some(pin) = pool.pin_without_marking_used(id) else { return Ok(()) };
        let copy = Page::clone(&pin.read());
        if copy.lsn() != lsn {
            return Ok(());
        }
        writer.write(copy).inspect_err(|_| {
            let mut latch = pin.latch_exclusively();
            set_lsn_after_record(&mut latch.guard, self.assign_lsns(1));
        })
    }

    /// Returns the first of `count` new LSNs. The pages that get them must be latched.
    fn assign_lsns(&self, count: u64) -> Lsn {
        Lsn::new(self.last_lsn.fetch_add(count, Ordering::SeqCst) + 1)
    }
}

/// Half of the pool may be dirty. The other half is left for pages that are only read.
fn max_dirty_pages(capacity_pages: usize) -> usize {
    capacity_pages / 2
}

/// While the file takes no pages, only large relations are refused more blocks, so that small ones and the statements
/// that free space go on working. At this many dirty pages all changes fail.
fn max_unwritable_pages(capacity_pages: usize) -> usize {
    capacity_pages * 2
}

impl PageVolume for TemporaryVolume {
    fn read_page(&self, id: PageId, _at: Lsn) -> PgResult<Page> {
        self.file.read(id)
    }

    fn reserve(&self, max_records: u32, max_bytes: u32) -> PgResult<LogReservation> {
        if let Some(pool) = self.pool.get().and_then(WeakPool::upgrade)
            && let Err(error) = self.write_back(&pool)
            && self.dirty_pages.load(Ordering::Relaxed) >= max_unwritable_pages(pool.capacity_pages())
        {
            return Err(error);
        }
        Ok(LogReservation { max_records, max_bytes, reservation: None })
    }

    fn try_reserve(&self, max_records: u32, max_bytes: u32) -> PgResult<Option<LogReservation>> {
        let has_room =
            self.dirty_pages.load(Ordering::Relaxed) < self.write_back_threshold.load(Ordering::Relaxed);
        Ok(has_room.then_some(LogReservation { max_records, max_bytes, reservation: None }))
    }

    fn append(
        &self,
        _budget: LogReservation,
        changes: &mut [PageChange],
        stamp: &mut dyn FnMut(usize, Lsn),
    ) -> AppendedRange {
        let written = self.vdl();
        let first_lsn = self.assign_lsns(changes.len() as u64);
        let mut consistency_point = first_lsn;
        for (index, change) in changes.iter().enumerate() {
            if change.prev_page_lsn <= written {
                self.dirty_pages.fetch_add(1, Ordering::Relaxed);
            }
            consistency_point = Lsn::new(first_lsn.get() + index as u64);
            stamp(index, consistency_point);
        }
        AppendedRange { first_lsn, consistency_point }
    }

    fn vdl(&self) -> Lsn {
        Lsn::new(self.written_lsn.load(Ordering::SeqCst))
    }

    /// Nothing here outlasts the process, so there is nothing to wait for.
    fn wait_durable_blocking(&self, _lsn: Lsn) -> PgResult<()> {
        Ok(())
    }

    /// The file keeps one version of each page.
    fn set_read_floor(&self, _lsn: Lsn) {}

    /// The file is sparse, and grows when a page is written.
    fn reserve_pages(&self, _up_to: PageId) -> PgResult<()> {
        Ok(())
    }
}
