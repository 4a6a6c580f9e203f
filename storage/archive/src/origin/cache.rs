//! The cache for a clone's reads from the base image that it started from. On a miss in both the buffer pool and the
//! file cache, the whole page range that contains the page is fetched and unpacked into a temporary file. A read never
//! waits for a range that it does not need, unless the limit on concurrent loads is reached.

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

use super::{BaseImage, volume_error};
use crate::base_backup::PAGES_PER_BACKUP_PART;
use crate::error::{ArchiveError, Result};
use crate::name::ArchiveObjectName;

const PART_BYTES: u64 = PAGES_PER_BACKUP_PART * PAGE_BYTES as u64;
const MIN_SLOTS: u64 = 16;
/// The maximum number of page ranges loaded concurrently. Each load takes up to 20 MB of memory.
const MAX_CONCURRENT_LOADS: usize = 8;
/// How many further page ranges are prefetched once half of a range has been read, which indicates a sequential scan.
const READ_AHEAD_PAGE_RANGES: u64 = 3;
/// How long a failure to load a page range is cached. Otherwise each page of a scan would wait for its own failed
/// request.
const FAILURE_CACHE_TIME: Duration = Duration::from_secs(1);

static CACHE_LIMIT_BYTES: AtomicU64 = AtomicU64::new(1 << 30);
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
}

#[derive(Default)]
struct CachedPart {
    file_slot: u64,
    last_used_tick: AtomicU64,
    read_count: AtomicU64,
    /// The result of loading the page range: for each page, whether it was ever written. For an unwritten page, the
    /// cache file still holds stale data from another range.
    load_result: OnceLock<std::result::Result<Vec<bool>, (ArchiveError, Instant)>>,
    is_failure_logged: AtomicBool,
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

    fn read(&self, part: &CachedPart, id: PageId) -> Result<Page> {
        let within = id.get() % PAGES_PER_BACKUP_PART;
        if !self.load_page_range(part, id.get() / PAGES_PER_BACKUP_PART)?[within as usize] {
            return Ok(Page::never_written(id));
        }
        let mut bytes = Box::new([0; PAGE_BYTES]);
        self.file
            .read(part.file_slot * PAGES_PER_BACKUP_PART + within, &mut *bytes)
            .map_err(scratch_error)?;
        let mut page = Page::from_box(bytes);
        page.verify_and_clear_checksum(id).map_err(scratch_error)?;
        Ok(page)
    }

    /// Loads a page range of a clone's base image into its place in the cache file. The first caller does the work, and
    /// concurrent callers wait for it.
    fn load_page_range<'a>(&self, part: &'a CachedPart, number: u64) -> Result<&'a [bool]> {
        let loaded = part.load_result.get_or_init(|| {
            let mut table = self.table.lock();
            self.load_finished_condvar
                .wait_while(&mut table, |table| table.running_load_count >= MAX_CONCURRENT_LOADS);
            table.running_load_count += 1;
            drop(table);
            let unpacked = self.unpack_into_slot(number, part.file_slot);
            self.table.lock().running_load_count -= 1;
            self.load_finished_condvar.notify_one();
            unpacked.map_err(|error| (error, Instant::now()))
        });
        loaded.as_deref().map_err(|(error, _)| error.clone())
    }

    fn unpack_into_slot(&self, number: u64, slot: u64) -> Result<Vec<bool>> {
        let mut written = vec![false; PAGES_PER_BACKUP_PART as usize];
        for page in self.base_image.build_pages_of_part(number, &self.objects_by_part[&number], &[])? {
            let within = page.page_id().get() % PAGES_PER_BACKUP_PART;
            self.file.write(slot * PAGES_PER_BACKUP_PART + within, page.bytes()).map_err(scratch_error)?;
            written[within as usize] = true;
        }
        Ok(written)
    }
}

impl SlotTable {
    /// Returns the cache entry of a page range, and assigns the range a slot (a region of the cache file) if it has
    /// none. The file grows beyond `slots` slots only if all of them are pinned at the same time.
    fn pin(&mut self, number: u64, slots: u64, failure_cache_time: Duration) -> Arc<CachedPart> {
        let count = self.parts.len() as u64;
        let new_slot = match self.parts.get(&number) {
            // Threads that still reference the failed entry do not access the slot, so it can be reused.
            Some(part) => {
                matches!(part.load_result.get(), Some(Err((_, at))) if at.elapsed() >= failure_cache_time)
                    .then_some(part.file_slot)
            }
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
