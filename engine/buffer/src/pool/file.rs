//! Giving the pool its file cache, and carrying that over to the next process.

use std::ops::Range;

use redoubt_page::{Lsn, PageId};

use super::BufferPool;
use crate::file_cache::{CacheFiles, CachedPage, FileCache};

impl BufferPool {
    /// Keeps the pages that are dropped from now on in a file of so many blocks. That holds only pages of this volume's
    /// history, if any. Those in `saved` are not read before [`BufferPool::verify_file_cache`].
    ///
    /// # Panics
    /// When it has a file cache already.
    pub fn set_file_cache(&self, files: CacheFiles, capacity_blocks: usize, saved: &[CachedPage]) {
        let cache = FileCache::new(files, capacity_blocks, saved);
        assert!(self.inner.file_cache.set(cache).is_ok(), "a pool has one file cache");
    }

    /// Says whether the file cache is too large for the kernel to keep in memory.
    pub fn set_file_cache_exceeds_memory(&self, exceeds_memory: bool) {
        if let Some(cache) = self.inner.file_cache.get() {
            cache.set_exceeds_memory(exceeds_memory);
        }
    }

    /// Whether a page is neither in memory nor on its way there. Never blocks.
    pub(crate) fn must_fetch(&self, id: PageId) -> bool {
        !self.is_cached_or_loading(id)
            && self.inner.file_cache.get().is_none_or(|cache| !cache.has_in_memory(id))
    }

    pub(super) fn prefetch_from_file(&self, ids: &[PageId]) {
        if let Some(cache) = self.inner.file_cache.get().filter(|cache| cache.exceeds_memory()) {
            cache.prefetch(ids.iter().copied().filter(|id| !self.is_cached_or_loading(*id)));
        }
    }

    fn is_cached_or_loading(&self, id: PageId) -> bool {
        let table = self.shard(id).table.read();
        table.places.contains_key(&id) || table.loading.contains_key(&id)
    }

    /// Decides on the saved pages, and returns how many stay. `is_current` must know all records that were appended before
    /// the file cache was set. A page with a later one is in memory, or has replaced its entry as it left.
    pub fn verify_file_cache(&self, is_current: &dyn Fn(PageId, Lsn) -> bool) -> usize {
        self.inner.file_cache.get().map_or(0, |cache| cache.verify(is_current))
    }

    /// A durable position, and the pages in the file that lack no record up to there.
    pub fn checkpoint_file_cache(&self) -> (Lsn, Vec<CachedPage>) {
        // Taken first: a page that is current when it is looked at can change only above it.
        let vdl = self.vdl();
        let current = |id| {
            let table = self.shard(id).table.read();
            let cached = self.inner.file_cache.get()?.find(id)?;
            let Some(place) = table.places.get(&id) else { return Some(cached) };
            let lsn = table.slots[*place].frame.try_read()?.lsn();
            (lsn == cached.lsn).then_some(cached)
        };
        (vdl, self.file_cached_pages().into_iter().filter_map(current).collect())
    }

    /// The runs of free blocks that have grown since the last call. Clearing a block that is in use again costs a miss.
    pub fn take_free_file_blocks(&self) -> Vec<Range<u64>> {
        self.inner.file_cache.get().map(FileCache::take_garbage).unwrap_or_default()
    }
}
