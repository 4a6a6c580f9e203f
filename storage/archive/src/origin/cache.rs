//! The cache for a clone's reads from the base image that it started from. On a miss in both the buffer pool and the
//! file cache, the whole page range that contains the page is fetched and unpacked into a temporary file. A read never
//! waits for a range that it does not need, unless the limit on concurrent loads is reached.
//!
//! Unpacking takes several times as long as fetching from a local disk, and a starting server needs only a few pages of
//! many ranges. So a limited number of ranges stay in memory for a moment, where single pages are built on request.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use redoubt_client::{BaseImageReader, VolumeError};
use redoubt_crypto::ScratchFile;
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};
use rustc_hash::FxHashMap;

use super::part::{PART_BYTES, PartContent};
use super::{BaseImage, volume_error};
use crate::base_backup::PAGES_PER_BACKUP_PART;
use crate::error::{ArchiveError, Result};
use crate::name::ArchiveObjectName;

const MIN_SLOTS: u64 = 16;
/// The maximum number of page ranges loaded concurrently. Each load takes up to 20 MB of memory.
const MAX_CONCURRENT_LOADS: usize = 8;
/// How many further page ranges are prefetched once half of a range has been read, which indicates a sequential scan.
const READ_AHEAD_PAGE_RANGES: u64 = 3;
/// How long a failure to load a page range is cached. Otherwise each page of a scan would wait for its own failed
/// request.
const FAILURE_CACHE_TIME: Duration = Duration::from_secs(1);
/// How long a page range stays in memory before it is unpacked into the file.
const UNPACK_DELAY: Duration = Duration::from_secs(2);
/// The most memory for page ranges that wait to be unpacked. Further ones are unpacked at once.
const MAX_WAITING_BYTES: u64 = 96 << 20;
/// A process with a small memory limit gives those ranges only its limit divided by this.
const MEMORY_LIMIT_DIVISOR: u64 = 6;

static CACHE_LIMIT_BYTES: AtomicU64 = AtomicU64::new(1 << 30);
static WAITING_LIMIT_BYTES: AtomicU64 = AtomicU64::new(MAX_WAITING_BYTES);
static STRICT_CACHE_LIMIT_BYTES: OnceLock<u64> = OnceLock::new();

/// The point-in-time image that a clone reads its unchanged pages from, with a cache of unpacked pages in a temporary
/// file.
pub struct CachedBaseImage(Arc<BaseImageCache>);

struct BaseImageCache {
    base_image: BaseImage,
    objects_by_part: BTreeMap<u64, Vec<ArchiveObjectName>>,
    file: ScratchFile,
    table: Mutex<SlotTable>,
    load_finished_condvar: Condvar,
}

#[derive(Default)]
struct SlotTable {
    /// The cached page ranges, by number. Each occupies a fixed area (slot) of the cache's temporary file. That area is
    /// reused only when this table holds the last reference to the range.
    parts: FxHashMap<u64, Arc<CachedPart>>,
    lru_clock: u64,
    running_load_count: usize,
    /// The memory of the ranges that wait to be unpacked. Each has a thread, so it counts as at least [`PART_BYTES`].
    waiting_bytes: u64,
}

#[derive(Default)]
struct CachedPart {
    file_slot: u64,
    last_used_tick: AtomicU64,
    read_count: AtomicU64,
    /// Set once the page range has been loaded.
    state: OnceLock<Mutex<PartState>>,
    is_failure_logged: AtomicBool,
}

#[derive(Clone)]
enum PartState {
    InMemory(Arc<PartContent>),
    /// For each page, whether it was ever written. For an unwritten page, the cache file still holds stale data from
    /// another range.
    InFile(Arc<[bool]>),
    Failed(ArchiveError, Instant),
}

impl CachedPart {
    fn has_failed_for(&self, time: Duration) -> bool {
        let state = self.state.get().map(Mutex::lock);
        matches!(state.as_deref(), Some(PartState::Failed(_, at)) if at.elapsed() >= time)
    }
}

impl CachedBaseImage {
    /// Opens the point-in-time image from which a clone reads its unchanged pages. No further log is ever applied to
    /// that image.
    ///
    /// # Errors
    /// As [`BaseImage::open`].
    pub fn open(directory: &Path) -> Result<Self> {
        let base_image = BaseImage::open(directory)?;
        let mut objects_by_part = std::mem::take(&mut base_image.state.lock().index.parts);
        for part in 0..base_image.inherited.as_ref().map_or(0, |inherited| inherited.part_count()) {
            objects_by_part.entry(part).or_default();
        }
        let file = ScratchFile::new(tempfile::tempfile_in(directory).map_err(scratch_error)?, PAGE_BYTES);
        Ok(Self(Arc::new(BaseImageCache {
            base_image,
            objects_by_part,
            file,
            table: Mutex::default(),
            load_finished_condvar: Condvar::new(),
        })))
    }

    /// Sets the size limit of each temporary file in which this process caches the pages of a clone's base image.
    pub fn set_cache_limit(bytes: u64) {
        CACHE_LIMIT_BYTES.store(bytes, Relaxed);
    }

    /// Fits the caches' use of memory to the limit of this process.
    pub fn set_process_memory_limit(bytes: u64) {
        WAITING_LIMIT_BYTES.store(MAX_WAITING_BYTES.min(bytes / MEMORY_LIMIT_DIVISOR), Relaxed);
    }

    /// Sets a limit that overrides [`CachedBaseImage::set_cache_limit`], and that also applies to an image whose objects
    /// are all local. Only the first call has an effect.
    pub fn set_strict_cache_limit(bytes: u64) {
        STRICT_CACHE_LIMIT_BYTES.get_or_init(|| bytes);
    }

    fn read(&self, id: PageId, logs_failure: bool) -> Result<Page> {
        let (cache, number) = (&self.0, id.get() / PAGES_PER_BACKUP_PART);
        if !cache.objects_by_part.contains_key(&number) {
            return Ok(Page::never_written(id));
        }
        let part = cache.pin_part(number);
        let read = cache.read(&part, id);
        match &read {
            Ok(_) if part.read_count.fetch_add(1, Relaxed) == PAGES_PER_BACKUP_PART / 2 => {
                self.read_ahead(number)
            }
            Err(error) if logs_failure && !part.is_failure_logged.swap(true, Relaxed) => {
                cache.base_image.log_failure(error);
            }
            _ => {}
        }
        read
    }

    fn read_ahead(&self, number: u64) {
        for (&next, _) in self.0.objects_by_part.range(number + 1..=number + READ_AHEAD_PAGE_RANGES) {
            if self.0.base_image.reads_on_demand() && !self.0.table.lock().parts.contains_key(&next) {
                let (cache, part) = (self.0.clone(), self.0.pin_part(next));
                let load = move || drop(cache.load_page_range(&part, next));
                let _left_to_its_first_reader =
                    thread::Builder::new().name("redoubt-origin".into()).spawn(load);
            }
        }
    }
}

impl BaseImageReader for CachedBaseImage {
    fn clone_lsn(&self) -> Lsn {
        self.0.base_image.lsn()
    }

    fn try_read_page(&self, page: PageId) -> Option<Page> {
        self.read(page, false).ok()
    }

    fn read_page(&self, page: PageId) -> std::result::Result<Page, VolumeError> {
        self.read(page, true).map_err(|error| volume_error(page, &error))
    }
}

impl BaseImageCache {
    fn pin_part(&self, number: u64) -> Arc<CachedPart> {
        let (limit_bytes, failure_lasts) = match self.base_image.reads_on_demand() {
            true => (CACHE_LIMIT_BYTES.load(Relaxed), FAILURE_CACHE_TIME),
            false => (u64::MAX, Duration::ZERO),
        };
        let slots = MIN_SLOTS.max(STRICT_CACHE_LIMIT_BYTES.get().unwrap_or(&limit_bytes) / PART_BYTES);
        self.table.lock().pin(number, slots, failure_lasts)
    }

    fn read(self: &Arc<Self>, part: &Arc<CachedPart>, id: PageId) -> Result<Page> {
        let within = id.get() % PAGES_PER_BACKUP_PART;
        let stored = match self.load_page_range(part, id.get() / PAGES_PER_BACKUP_PART) {
            PartState::InMemory(content) => content.build_page(id)?,
            PartState::InFile(written) if written[within as usize] => {
                let mut bytes = Box::new([0; PAGE_BYTES]);
                self.file
                    .read(part.file_slot * PAGES_PER_BACKUP_PART + within, &mut *bytes)
                    .map_err(scratch_error)?;
                Some(Page::from_box(bytes))
            }
            PartState::InFile(_) => None,
            PartState::Failed(error, _) => return Err(error),
        };
        let Some(mut page) = stored else { return Ok(Page::never_written(id)) };
        page.verify_and_clear_checksum(id).map_err(scratch_error)?;
        Ok(page)
    }

    /// Loads a page range of a clone's base image. The first caller does the work, and concurrent callers wait for it.
    fn load_page_range(self: &Arc<Self>, part: &Arc<CachedPart>, number: u64) -> PartState {
        let state = part.state.get_or_init(|| {
            let mut table = self.table.lock();
            self.load_finished_condvar
                .wait_while(&mut table, |table| table.running_load_count >= MAX_CONCURRENT_LOADS);
            table.running_load_count += 1;
            drop(table);
            let state = match self.base_image.read_part_content(number, &self.objects_by_part[&number]) {
                Ok(content) if self.schedule_unpacking(part, content.bytes().max(PART_BYTES)) => {
                    PartState::InMemory(Arc::new(content))
                }
                Ok(content) => self.unpack_into_slot(&content, part.file_slot),
                Err(error) => PartState::Failed(error, Instant::now()),
            };
            self.table.lock().running_load_count -= 1;
            self.load_finished_condvar.notify_one();
            Mutex::new(state)
        });
        state.lock().clone()
    }

    /// Starts a thread that unpacks a page range later, unless it has been evicted by then. Returns `false` if the
    /// caller must unpack it now.
    fn schedule_unpacking(self: &Arc<Self>, part: &Arc<CachedPart>, bytes: u64) -> bool {
        let mut table = self.table.lock();
        if table.waiting_bytes + bytes > WAITING_LIMIT_BYTES.load(Relaxed) {
            return false;
        }
        let (cache, part) = (Arc::downgrade(self), Arc::downgrade(part));
        let unpack = move || {
            thread::park_timeout(UNPACK_DELAY);
            let Some(cache) = cache.upgrade() else { return };
            // A range is pinned only under the table's lock, so that its slot cannot go to another range meanwhile.
            let table = cache.table.lock();
            let pinned = part.upgrade();
            drop(table);
            if let Some(part) = pinned {
                let state = part.state.wait().lock().clone();
                if let PartState::InMemory(content) = state {
                    *part.state.wait().lock() = cache.unpack_into_slot(&content, part.file_slot);
                }
            }
            cache.table.lock().waiting_bytes -= bytes;
        };
        let is_started = thread::Builder::new().name("redoubt-origin".into()).spawn(unpack).is_ok();
        table.waiting_bytes += if is_started { bytes } else { 0 };
        is_started
    }

    fn unpack_into_slot(&self, content: &PartContent, slot: u64) -> PartState {
        let mut written = vec![false; PAGES_PER_BACKUP_PART as usize];
        let unpacked = content.build_pages().try_for_each(|page| {
            let page = page?;
            let within = page.page_id().get() % PAGES_PER_BACKUP_PART;
            written[within as usize] = true;
            self.file.write(slot * PAGES_PER_BACKUP_PART + within, page.bytes()).map_err(scratch_error)
        });
        match unpacked {
            Ok(()) => PartState::InFile(written.into()),
            Err(error) => PartState::Failed(error, Instant::now()),
        }
    }
}

impl SlotTable {
    /// Returns the cache entry of a page range, and assigns the range a slot (a region of the cache file) if it has
    /// none. The file grows beyond `slots` slots only if all of them are pinned at the same time.
    fn pin(&mut self, number: u64, slots: u64, failure_cache_time: Duration) -> Arc<CachedPart> {
        let count = self.parts.len() as u64;
        let new_slot = match self.parts.get(&number) {
            // Threads that still reference the failed entry do not access the slot, so it can be reused.
            Some(part) => part.has_failed_for(failure_cache_time).then_some(part.file_slot),
            None if count < slots => Some(count),
            None => Some(self.evict().unwrap_or(count)),
        };
        self.parts.extend(
            new_slot.map(|file_slot| (number, Arc::new(CachedPart { file_slot, ..CachedPart::default() }))),
        );
        self.lru_clock += 1;
        let part = self.parts[&number].clone();
        part.last_used_tick.store(self.lru_clock, Relaxed);
        part
    }

    /// Evicts the least recently used page range that is not pinned, and returns the number of the cache file region
    /// that it occupied.
    fn evict(&mut self) -> Option<u64> {
        let idle = self.parts.iter().filter(|(_, part)| Arc::strong_count(part) == 1);
        let number = *idle.min_by_key(|(_, part)| part.last_used_tick.load(Relaxed))?.0;
        self.parts.remove(&number).map(|part| part.file_slot)
    }
}

fn scratch_error(error: impl Display) -> ArchiveError {
    ArchiveError::ScratchFile(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::origin::persistence::tests::{PART_COUNT, change_every_part, empty_image};

    #[test]
    fn a_page_is_the_same_before_and_after_its_part_is_unpacked() -> Result<()> {
        const { assert!(PART_COUNT * PART_BYTES > MAX_WAITING_BYTES, "some parts must be unpacked at once") };
        let dir = tempfile::tempdir().expect("a directory");
        let image = empty_image(dir.path())?;
        for round in 0..3 {
            change_every_part(&image, round);
            image.save()?;
        }
        let cached = CachedBaseImage::open(dir.path())?;
        let check_pages = || -> Result<()> {
            for first in (0..PART_COUNT).map(|part| part * PAGES_PER_BACKUP_PART) {
                let (written, unwritten) = (PageId::new(first), PageId::new(first + 1));
                let page = cached.read(written, false)?;
                assert!(page.slot_count() == 3 && page == image.read_page(written)?);
                assert!(cached.read(unwritten, false)? == Page::never_written(unwritten));
                assert!(cached.0.table.lock().waiting_bytes <= MAX_WAITING_BYTES);
            }
            Ok(())
        };
        check_pages()?;
        while cached.0.table.lock().waiting_bytes > 0 {
            thread::park_timeout(Duration::from_millis(20));
        }
        for part in cached.0.table.lock().parts.values() {
            assert!(matches!(*part.state.wait().lock(), PartState::InFile(_)));
        }
        check_pages()
    }
}
