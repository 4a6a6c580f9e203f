//! A local file that caches pages evicted from the buffer pool, so that the next miss costs a `pread` instead of a
//! round trip to storage.
//!
//! The file's content is never trusted. The in-memory index has the LSN of each page at its eviction, and data read
//! from the file is used only if it is that page at that LSN with a valid checksum. Reads and writes therefore need no
//! lock, and may race, fail or be corrupted: the worst outcome is a miss.
//!
//! Entries saved by an earlier process are *unverified*. They are not read until it is known which pages have changed
//! since.

mod admission;
mod compression;
mod files;
mod index;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_page::{Lsn, Page, PageId};

use crate::ColdReadCount;
use compression::Codec;
use files::CompressedPage;
pub use files::{CacheFiles, CacheSlot};
use index::Index;

/// The number of shards. It is prime, so that page numbers with any regular stride spread over all shards.
const SHARD_COUNT: usize = 31;
/// A cache with fewer blocks than this has a single shard.
const MIN_BLOCKS_FOR_SHARDING: usize = 2048;
/// How many times a cached page may be read in patched form (an older version plus a stored difference) before the page
/// is rewritten in full.
const MAX_PATCHED_READS_BEFORE_REWRITE: u8 = 4;

/// A version of a page, and the slot of the file cache that holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CachedPage {
    /// The page's location in the cache file.
    pub slot: CacheSlot,
    /// The page's ID.
    pub id: PageId,
    /// The LSN of the cached version.
    pub lsn: Lsn,
}

/// The file cache. Pages and file blocks are assigned to shards by their numbers.
pub(crate) struct FileCache {
    files: CacheFiles,
    shards: Box<[Shard]>,
    exceeds_ram: AtomicBool,
}

#[repr(align(128))]
struct Shard {
    index: Mutex<Index>,
    hits: AtomicU64,
    writes: AtomicU64,
}

/// A page that is already in the index but has not been written to the file yet.
pub(crate) struct UnwrittenPage {
    page: Page,
    /// The slot that holds an older version of the page, if the new one may be stored as a patch against it.
    older_version_slot: Option<CacheSlot>,
}

impl FileCache {
    /// Creates the cache with the entries in `saved`, skipping those that do not fit in the capacity.
    pub(crate) fn new(files: CacheFiles, capacity_blocks: usize, saved: &[CachedPage]) -> Self {
        let count = if capacity_blocks < MIN_BLOCKS_FOR_SHARDING { 1 } else { SHARD_COUNT };
        let mut indexes: Vec<_> =
            (0..count).map(|shard| Index::new(shard, count, capacity_blocks / count)).collect();
        saved.iter().for_each(|page| indexes[page.id.get() as usize % count].restore_entry(page));
        let shard = |mut index: Index| {
            index.build_free_list();
            Shard { index: Mutex::new(index), hits: AtomicU64::new(0), writes: AtomicU64::new(0) }
        };
        Self { files, shards: indexes.into_iter().map(shard).collect(), exceeds_ram: AtomicBool::new(false) }
    }

    /// Records whether the cache file is too large for the kernel's page cache. While the file fits, the file cache
    /// minimizes CPU time per buffer pool miss. Otherwise it aims for one short disk read per miss.
    pub(crate) fn set_exceeds_ram(&self, exceeds_memory: bool) {
        if self.exceeds_ram.swap(exceeds_memory, Ordering::Relaxed) != exceeds_memory {
            self.files.set_kernel_readahead(!exceeds_memory);
        }
    }

    pub(crate) fn exceeds_ram(&self) -> bool {
        self.exceeds_ram.load(Ordering::Relaxed)
    }

    /// Records the LSN of a page that is being evicted from the pool, and returns the page if it must be written to the
    /// cache file. This runs before any thread can find the page missing from the pool, so no thread reads an older
    /// version from the file. The cache may refuse the page only if it holds no older version of it.
    pub(crate) fn register_evicted_page(&self, page: Page) -> Option<UnwrittenPage> {
        let mut index = self.shard(page.page_id()).index.lock();
        if !index.entries.contains_key(&page.page_id()) && !index.admit(page.page_id()) {
            return None;
        }
        let entry = index.entries.entry(page.page_id()).or_default();
        let has_changed = std::mem::replace(&mut entry.lsn, page.lsn()) != page.lsn();
        entry.is_unverified = false;
        let may_patch = !self.exceeds_ram();
        let max_patched_reads = if may_patch { MAX_PATCHED_READS_BEFORE_REWRITE } else { 1 };
        (has_changed || entry.slot.is_none() || entry.patched_read_count >= max_patched_reads).then(|| {
            entry.patched_read_count = 0;
            UnwrittenPage { page, older_version_slot: entry.slot.filter(|_| has_changed && may_patch) }
        })
    }

    /// Writes a page. If the disk fails or is full, the cache is emptied to release its space, and continues at half
    /// its size.
    pub(crate) fn write(&self, UnwrittenPage { mut page, older_version_slot }: UnwrittenPage) {
        let id = page.page_id();
        page.set_checksum(id);
        let written =
            older_version_slot.and_then(|slot| self.files.write_patch(slot, &page)).unwrap_or_else(|| {
                let packed =
                    CompressedPage::new(&page, if self.exceeds_ram() { Codec::Zstd } else { Codec::Lz4 });
                let slot =
                    self.shard(id).index.lock().allocate_slot(id, page.lsn(), packed.slots_per_block());
                slot.map_or(Ok(()), |slot| self.files.write(slot, packed))
            });
        self.shard(id).writes.fetch_add(1, Ordering::Relaxed);
        // Another thread whose write has failed may have emptied the cache.
        if written.is_err() && self.find(id).is_some() {
            self.shards.iter().for_each(|shard| shard.index.lock().clear_and_halve_capacity());
            let _in_vain = self.files.clear();
        }
    }

    /// Reads a page as it was when it was evicted. The caller must prevent other threads from loading the page into the
    /// pool meanwhile.
    pub(crate) fn read(&self, id: PageId) -> Option<Page> {
        let cached = self.shard(id).index.lock().find_and_mark_read(id)?;
        let Some((page, is_patched)) = self.files.read(cached) else {
            self.invalidate(id);
            return None;
        };
        if is_patched && let Some(entry) = self.shard(id).index.lock().entries.get_mut(&id) {
            entry.patched_read_count = entry.patched_read_count.saturating_add(1);
        }
        self.shard(id).hits.fetch_add(1, Ordering::Relaxed);
        if self.exceeds_ram() {
            ColdReadCount::increment();
        }
        Some(page)
    }

    /// Starts concurrent disk reads for those of the pages that are cached.
    pub(crate) fn prefetch(&self, ids: impl Iterator<Item = PageId>) {
        self.files.prefetch(ids.filter_map(|id| self.shard(id).index.lock().find_and_mark_prefetched(id)));
    }

    /// Whether the page is cached, and is probably in the kernel's page cache or being read into it.
    pub(crate) fn is_in_os_cache(&self, id: PageId) -> bool {
        let index = self.shard(id).index.lock();
        index.find(id).is_some() && (!self.exceeds_ram() || index.entries[&id].is_prefetched)
    }

    /// Removes a page's entry, for example because the page has changed outside the pool.
    pub(crate) fn invalidate(&self, id: PageId) {
        self.shard(id).index.lock().remove(id);
    }

    /// Checks the file cache entries saved by an earlier process, and removes those whose page has changed since.
    /// Returns the number kept.
    pub(crate) fn verify_saved_entries(&self, is_current: &dyn Fn(PageId, Lsn) -> bool) -> usize {
        self.shards.iter().map(|shard| shard.index.lock().verify_saved_entries(is_current)).sum()
    }

    pub(crate) fn find(&self, id: PageId) -> Option<CachedPage> {
        self.shard(id).index.lock().find(id)
    }

    /// Returns the runs of free blocks that contain a block freed since the last call. Whole runs are returned because
    /// adjacent cache blocks share file system blocks, and punching a hole frees only the file system blocks that it
    /// fully covers.
    pub(crate) fn take_freed_ranges(&self) -> Vec<Range<u64>> {
        if !self.shards.iter().any(|shard| shard.index.lock().has_newly_freed_blocks()) {
            return Vec::new();
        }
        let mut blocks: Vec<_> =
            self.shards.iter().flat_map(|shard| shard.index.lock().take_freed_blocks()).collect();
        blocks.sort_unstable();
        let runs = blocks.chunk_by(|a, b| a.0 + 1 == b.0).filter(|run| run.iter().any(|(_, is_new)| *is_new));
        runs.map(|run| run[0].0..run[0].0 + run.len() as u64).collect()
    }

    pub(crate) fn pages(&self) -> Vec<PageId> {
        self.shards
            .iter()
            .flat_map(|shard| shard.index.lock().entries.keys().copied().collect::<Vec<_>>())
            .collect()
    }

    pub(crate) fn page_count(&self) -> usize {
        self.shards.iter().map(|shard| shard.index.lock().entries.len()).sum()
    }

    pub(crate) fn hit_count(&self) -> u64 {
        self.shards.iter().map(|shard| shard.hits.load(Ordering::Relaxed)).sum()
    }

    pub(crate) fn write_count(&self) -> u64 {
        self.shards.iter().map(|shard| shard.writes.load(Ordering::Relaxed)).sum()
    }

    fn shard(&self, id: PageId) -> &Shard {
        &self.shards[id.get() as usize % self.shards.len()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punched_hole_includes_adjacent_blocks_freed_earlier() {
        let files = [(); 2].map(|()| tempfile::tempfile().expect("a file"));
        let pages = (0..100).map(|block| CachedPage {
            slot: CacheSlot::new(block, 1, 0),
            id: PageId::new(block),
            lsn: Lsn::new(1),
        });
        let cache = FileCache::new(
            CacheFiles::new(files.each_ref(), None).expect("opened"),
            MIN_BLOCKS_FOR_SHARDING,
            &Vec::from_iter(pages),
        );
        let forget = |pages: &[u64]| {
            pages.iter().for_each(|page| cache.invalidate(PageId::new(*page)));
            cache.take_freed_ranges()
        };
        assert_eq!(forget(&[30, 32, 50]), [30..31, 32..33, 50..51]);
        assert_eq!(forget(&[]), []);
        assert_eq!(forget(&[31, 70]), [30..33, 70..71]);
    }
}
