//! Clock-sweep eviction, and resizing of the pool.

use super::{AccessHint, BufferPool, MAX_USAGE_COUNT, PageTable, PoolEntry};
use parking_lot::RwLockWriteGuard;
use redoubt_page::Lsn;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl BufferPool {
    /// Returns the number of pages accessed since the last call. The other pages become the first candidates for
    /// eviction.
    pub fn take_accessed_page_count(&self) -> usize {
        let mut used = 0;
        for shard in &self.inner.shards {
            for slot in &shard.table.read().slots {
                slot.record_unlatched_accesses();
                match slot.was_accessed.swap(false, Ordering::Relaxed) {
                    true => used += 1,
                    false => slot.usage_count.store(0, Ordering::Relaxed),
                }
            }
        }
        used
    }

    /// Sets the pool's capacity to about `pages`. Excess pages are evicted now if they are evictable.
    pub fn resize(&self, pages: usize) {
        /// The maximum number of pages evicted per acquisition of a shard's lock.
        const EVICTION_BATCH_PAGES: usize = 64;
        let capacity = pages.div_ceil(self.inner.shards.len()).max(4);
        self.inner.shard_capacity.store(capacity, Ordering::Relaxed);
        for shard in &self.inner.shards {
            let mut dropped = EVICTION_BATCH_PAGES;
            while std::mem::take(&mut dropped) == EVICTION_BATCH_PAGES {
                let (mut table, mut leaving) = (shard.table.write(), Vec::new());
                while dropped < EVICTION_BATCH_PAGES
                    && table.slots.len() > capacity
                    && let Some(place) = table.find_victim(self.vdl())
                {
                    leaving.extend(self.finish_eviction(table.remove(place)));
                    dropped += 1;
                }
                // Let threads that are waiting for the shard run before the next batch.
                RwLockWriteGuard::unlock_fair(table);
                if let Some(cache) = self.inner.file_cache.get() {
                    leaving.into_iter().for_each(|page| cache.write(page));
                }
            }
        }
    }
}

impl PageTable {
    /// Advances the clock hand to an evictable frame. Returns `None` if all frames are pinned, in use, or not yet
    /// durable.
    pub(super) fn find_victim(&mut self, vdl: Lsn) -> Option<usize> {
        for _ in 0..self.slots.len() * (usize::from(MAX_USAGE_COUNT) + 1) {
            let place = self.clock_hand % self.slots.len();
            self.clock_hand = place + 1;
            let slot = &self.slots[place];
            // Reading a frame misses the CPU cache, so only those of unused pages are read.
            if slot.usage_count.load(Ordering::Relaxed) == 0 {
                if Arc::strong_count(&slot.frame) > 1 {
                    continue;
                }
                slot.record_unlatched_accesses();
            }
            let usage = slot.usage_count.load(Ordering::Relaxed);
            if usage > 0 {
                slot.usage_count.store(usage - 1, Ordering::Relaxed);
            } else if slot.is_evictable(vdl) {
                return Some(place);
            }
        }
        None
    }

    /// Returns the slot of the oldest page in the buffer ring that large scans reuse. Returns `None` if the ring has at
    /// most `ring_capacity` pages, or if the oldest page is not evictable or has been accessed again.
    pub(super) fn find_scan_victim(&mut self, vdl: Lsn, ring_capacity: usize) -> Option<usize> {
        if self.scan_ring.len() <= ring_capacity {
            return None;
        }
        let place = *self.slot_by_page.get(&self.scan_ring.pop_front()?)?;
        let slot = &self.slots[place];
        let has_passed =
            slot.usage_count.load(Ordering::Relaxed) == 0 && !slot.is_prefetched.load(Ordering::Relaxed);
        (has_passed && slot.is_evictable(vdl)).then_some(place)
    }

    pub(super) fn remove(&mut self, place: usize) -> PoolEntry {
        let old = self.slots.swap_remove(place);
        self.slot_by_page.remove(&old.id);
        if let Some(moved) = self.slots.get(place) {
            self.slot_by_page.insert(moved.id, place);
        }
        old
    }
}

impl PoolEntry {
    #[inline]
    pub(super) fn mark_accessed(&self, access: AccessHint) {
        if !self.was_accessed.load(Ordering::Relaxed) {
            self.was_accessed.store(true, Ordering::Relaxed);
        }
        let usage = self.usage_count.load(Ordering::Relaxed);
        if access == AccessHint::Normal && usage < MAX_USAGE_COUNT {
            self.usage_count.store(usage + 1, Ordering::Relaxed);
        }
    }

    /// Updates the page's usage count if threads have read its unlatched copy: an immutable copy that frequently read
    /// pages have. Reads of that copy do not update the count themselves.
    pub(super) fn record_unlatched_accesses(&self) {
        if self.frame.try_read().is_some_and(|contents| contents.copy_slot.take_was_read_flag()) {
            self.was_accessed.store(true, Ordering::Relaxed);
            self.usage_count.store(MAX_USAGE_COUNT, Ordering::Relaxed);
        }
    }

    /// Whether the page can be evicted: it is not pinned, and its changes are durable, so storage can reconstruct it.
    /// The caller must have locked the page table.
    pub(super) fn is_evictable(&self, vdl: Lsn) -> bool {
        Arc::strong_count(&self.frame) == 1 && self.frame.try_read().is_some_and(|page| page.lsn() <= vdl)
    }
}
