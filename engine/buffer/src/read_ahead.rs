//! How far to read ahead. Storage answers many questions at once in little more time than one, so whoever knows what he
//! will read next asks for more with every miss. Work on cached pages never gets here.

use std::cell::Cell;

use crate::BufferPool;

const FIRST_WINDOW: usize = 4;
const MAX_WINDOW: usize = 256;
/// A window is at most this part of the pool: its pages have to stay until they are read.
const POOL_PART: usize = 64;

thread_local! {
    static COLD_READS: Cell<u32> = const { Cell::new(0) };
}

/// A reading of how many pages this thread has been the first to use since they came from storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdReads(u32);

impl ColdReads {
    /// The reading now.
    #[inline]
    pub fn now() -> Self {
        Self(COLD_READS.get())
    }

    /// Whether there have been any since.
    #[inline]
    pub fn have_grown(self) -> bool {
        self != Self::now()
    }

    pub(crate) fn note() {
        COLD_READS.set(COLD_READS.get().wrapping_add(1));
    }
}

/// The growing window of one pass over blocks, keys or rows.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadAhead {
    next_window: u16,
    /// Items of the last window that are still to come.
    covered: u16,
    last_step: Option<ColdReads>,
}

impl ReadAhead {
    /// The largest window, for a pass that is sure to read to its end.
    pub fn max_window(pool: &BufferPool) -> usize {
        (pool.capacity_pages() / POOL_PART).clamp(1, MAX_WINDOW)
    }

    /// After a miss: how many of the next items to fetch. None the first time, because one may be all that is wanted.
    pub fn grow(&mut self, pool: &BufferPool) -> usize {
        let window = usize::from(self.next_window);
        self.next_window = (window * 2).max(FIRST_WINDOW).min(Self::max_window(pool)) as u16;
        window
    }

    /// Before each item of a list, for those who do not see their misses: how many items to fetch now, from this one on.
    #[inline]
    pub fn step(&mut self, pool: &BufferPool) -> usize {
        self.covered = self.covered.saturating_sub(1);
        if self.covered > 0 || !self.last_step.replace(ColdReads::now()).is_some_and(ColdReads::have_grown) {
            return 0;
        }
        self.covered = self.grow(pool) as u16;
        self.covered.into()
    }

    /// Only so many items of the last step could be fetched.
    pub fn end_window_after(&mut self, items: usize) {
        self.covered = usize::from(self.covered).min(items) as u16;
    }
}
