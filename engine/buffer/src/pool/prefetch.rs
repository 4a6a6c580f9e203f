//! Prefetching cached pages into the processor's cache.
//!
//! The way from a page's number to one of its items has seven loads that depend on each other. In a large pool each
//! waits for memory. Taking one step for several pages before the next lets these waits overlap.

use std::array::from_fn;
use std::hint::black_box;
use std::sync::Arc;

use redoubt_page::PageId;

use super::BufferPool;

impl BufferPool {
    /// About as many loads as a processor keeps in flight.
    pub const PREFETCH_PAGES: usize = 16;

    /// Loads the first [`Self::PREFETCH_PAGES`] of these items, given by page and slot. It counts as no use of the
    /// pages. Locks are only tried: a page that is absent or busy is skipped.
    pub fn prefetch_items(&self, mut items: impl Iterator<Item = (PageId, u16)>) {
        let items = batch(|_| items.next());
        let tables = batch(|at| self.shard(items[at]?.0).table.try_read());
        let places = batch(|at| tables[at].as_ref()?.places.get(&items[at]?.0).copied());
        let frames = batch(|at| Some(&tables[at].as_ref()?.slots[places[at]?].frame));
        // Taking a latch waits for all earlier loads, so its memory is read first.
        black_box(batch(|at| frames[at].map(Arc::strong_count)));
        let pages = batch(|at| frames[at]?.try_read());
        black_box(batch(|at| Some(pages[at].as_ref()?.slot_count())));
        let bytes = batch(|at| pages[at].as_ref()?.item(items[at]?.1));
        black_box(batch(|at| Some(bytes[at]?.first()? ^ bytes[at]?.last()?)));
    }
}

#[inline]
fn batch<T>(step: impl FnMut(usize) -> Option<T>) -> [Option<T>; BufferPool::PREFETCH_PAGES] {
    from_fn(step)
}
