//! Prefetches cached pages into the CPU cache.
//!
//! Getting from a page number to one of the page's items takes seven dependent loads. In a large pool, each of them
//! misses the CPU cache. Doing each step for several pages before the next step lets these misses overlap.

use std::array::from_fn;
use std::hint::black_box;
use std::sync::Arc;

use redoubt_page::PageId;

use super::BufferPool;

impl BufferPool {
    /// The number of pages prefetched together: about as many loads as a CPU keeps in flight.
    pub const PREFETCH_PAGES: usize = 16;

    /// Loads the first [`Self::PREFETCH_PAGES`] of these items, given by page and slot, into the CPU cache. This does
    /// not count as a use of the pages. It never waits for a lock: a page that is absent or busy is skipped.
    pub fn prefetch_items(&self, mut items: impl Iterator<Item = (PageId, u16)>) {
        let items = map_prefetch_slots(|_| items.next());
        let tables = map_prefetch_slots(|at| self.shard(items[at]?.0).table.try_read());
        let places = map_prefetch_slots(|at| tables[at].as_ref()?.slot_by_page.get(&items[at]?.0).copied());
        let frames = map_prefetch_slots(|at| Some(&tables[at].as_ref()?.slots[places[at]?].frame));
        // Taking a latch waits for all earlier loads, so its memory is read first.
        black_box(map_prefetch_slots(|at| frames[at].map(Arc::strong_count)));
        let pages = map_prefetch_slots(|at| frames[at]?.try_read());
        black_box(map_prefetch_slots(|at| Some(pages[at].as_ref()?.slot_count())));
        let bytes = map_prefetch_slots(|at| pages[at].as_ref()?.item(items[at]?.1));
        black_box(map_prefetch_slots(|at| Some(bytes[at]?.first()? ^ bytes[at]?.last()?)));
    }
}

#[inline]
fn map_prefetch_slots<T>(step: impl FnMut(usize) -> Option<T>) -> [Option<T>; BufferPool::PREFETCH_PAGES] {
    from_fn(step)
}
