//! Sizing of the read-ahead window. Storage serves many concurrent requests in little more time than one, so a scan
//! that can predict its next pages requests more of them after every miss. Scans of cached pages never read ahead.

use std::cell::Cell;

use crate::BufferPool;

const INITIAL_WINDOW_PAGES: usize = 4;
const MAX_READ_AHEAD_WINDOW: usize = 256;
/// A read-ahead window is at most the pool's capacity divided by this number, because prefetched pages must stay in the
/// pool until they are read.
const MAX_WINDOW_POOL_DIVISOR: usize = 64;

thread_local! {
    static COLD_READ_COUNT: Cell<u32> = const { Cell::new(0) };
}

/// A reading of this thread's counter of cold reads. A cold read is the first use of a page after it was fetched from
/// storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdReadCount(u32);

impl ColdReadCount {
    /// Returns the current count.
    #[inline]
    pub fn current() -> Self {
        Self(COLD_READ_COUNT.get())
    }

    /// Whether the current thread has had a cold read since this count was taken. A cold read is the use of a page that
    /// had just been fetched from storage.
    #[inline]
    pub fn has_increased(self) -> bool {
        self != Self::current()
    }

    pub(crate) fn increment() {
        COLD_READ_COUNT.set(COLD_READ_COUNT.get().wrapping_add(1));
    }
}

/// The read-ahead state of one pass over blocks, keys or rows. Its window grows with each cache miss.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadAhead {
    next_window_size: u16,
    /// The number of items in the last read-ahead window that the scan has not reached yet.
    remaining_in_window: u16,
    cold_reads_at_last_step: Option<ColdReadCount>,
}

impl ReadAhead {
    /// Returns the largest read-ahead window, for a scan that is certain to read to its end.
    pub fn max_window(pool: &BufferPool) -> usize {
        (pool.capacity_pages() / MAX_WINDOW_POOL_DIVISOR).clamp(1, MAX_READ_AHEAD_WINDOW)
    }

    /// Grows the read-ahead window after a cache miss, and returns how many of the next items to prefetch. The first
    /// call returns zero, because the caller may need only one item.
    pub fn grow_window(&mut self, pool: &BufferPool) -> usize {
        let window = usize::from(self.next_window_size);
        self.next_window_size = (window * 2).max(INITIAL_WINDOW_PAGES).min(Self::max_window(pool)) as u16;
        window
    }

    /// Returns how many items of the caller's list to prefetch now, starting with the current item. Callers that cannot
    /// tell whether an item caused a cache miss call this before each item.
    #[inline]
    pub fn next_prefetch_count(&mut self, pool: &BufferPool) -> usize {
        self.remaining_in_window = self.remaining_in_window.saturating_sub(1);
        if self.remaining_in_window > 0
            || !self
                .cold_reads_at_last_step
                .replace(ColdReadCount::current())
                .is_some_and(ColdReadCount::has_increased)
        {
            return 0;
        }
        self.remaining_in_window = self.grow_window(pool) as u16;
        self.remaining_in_window.into()
    }

    /// Shortens the current read-ahead window to `items` items, when only that many could be prefetched.
    pub fn shorten_window(&mut self, items: usize) {
        self.remaining_in_window = usize::from(self.remaining_in_window).min(items) as u16;
    }
}
