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

    /// Decides on the saved pages, and returns how many stay. `is_current` must know all records that were appended before
    /// the file cache was set. A page with a later one is in memory, or has replaced its entry as it left.
    pub fn verify_file_cache(&self, is_current: &dyn Fn(PageId, Lsn) -> bool) -> usize {
        self.inner.file_cache.get().map_or(0, |cache| cache.verify(is_current))
    }

    /// On the writer: a durable position, and the pages in the file that lack no record up to there.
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
