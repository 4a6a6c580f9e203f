//! Attaches the file cache to the pool, and preserves its content across restarts.

use std::ops::Range;

use redoubt_page::{Lsn, PageId};

use super::BufferPool;
use crate::file_cache::{CacheFiles, CachedPage, FileCache};

impl BufferPool {
    /// From now on, keeps evicted pages in a file cache of `capacity_blocks` blocks. Any pages already in the files
    /// must come from this volume's history. `saved` lists pages cached by an earlier process; they are not used before
    /// [`BufferPool::verify_file_cache`].
    ///
    /// # Panics
    /// If the pool already has a file cache.
    pub fn set_file_cache(&self, files: CacheFiles, capacity_blocks: usize, saved: &[CachedPage]) {
        let cache = FileCache::new(files, capacity_blocks, saved);
        assert!(self.inner.file_cache.set(cache).is_ok(), "a pool has one file cache");
    }

    /// Records whether the file cache is too large for the kernel to keep in memory.
    pub fn set_file_cache_exceeds_memory(&self, exceeds_memory: bool) {
        if let Some(cache) = self.inner.file_cache.get() {
            cache.set_exceeds_ram(exceeds_memory);
        }
    }

    /// Whether a page is neither in memory nor being loaded into memory. Never blocks.
    pub(crate) fn needs_read_io(&self, id: PageId) -> bool {
        !self.is_cached_or_loading(id)
            && self.inner.file_cache.get().is_none_or(|cache| !cache.is_in_os_cache(id))
    }

    pub(super) fn prefetch_from_file_cache(&self, ids: &[PageId]) {
        if let Some(cache) = self.inner.file_cache.get().filter(|cache| cache.exceeds_ram()) {
            cache.prefetch(ids.iter().copied().filter(|id| !self.is_cached_or_loading(*id)));
        }
    }

    fn is_cached_or_loading(&self, id: PageId) -> bool {
        let table = self.shard(id).table.read();
        table.slot_by_page.contains_key(&id) || table.fetches_in_flight.contains_key(&id)
    }

    /// Checks the file cache entries that an earlier process saved. Keeps those that are current, removes the others,
    /// and returns the number kept. `is_current` must account for all records appended before the file cache was
    /// attached to the pool. Later records do not matter: a page that they changed is either in memory, or replaced its
    /// saved entry when it was evicted.
    pub fn verify_file_cache(&self, is_current: &dyn Fn(PageId, Lsn) -> bool) -> usize {
        self.inner.file_cache.get().map_or(0, |cache| cache.verify_saved_entries(is_current))
    }

    /// Returns a durable LSN, and the pages in the file cache that include all their records up to that LSN.
    pub fn checkpoint_file_cache(&self) -> (Lsn, Vec<CachedPage>) {
        // Read the VDL first: a page that is current when it is checked can only change at a higher LSN.
        let vdl = self.vdl();
        let current = |id| {
            let table = self.shard(id).table.read();
            let cached = self.inner.file_cache.get()?.find(id)?;
            let Some(place) = table.slot_by_page.get(&id) else { return Some(cached) };
            let lsn = table.slots[*place].frame.try_read()?.lsn();
            (lsn == cached.lsn).then_some(cached)
        };
        (vdl, self.file_cached_pages().into_iter().filter_map(current).collect())
    }

    /// Returns the file cache's ranges of free blocks that have grown since the last call, so that the caller can punch
    /// holes there. If a block is reused before its hole is punched, the only cost is a cache miss.
    pub fn take_free_file_blocks(&self) -> Vec<Range<u64>> {
        self.inner.file_cache.get().map(FileCache::take_freed_ranges).unwrap_or_default()
    }
}
