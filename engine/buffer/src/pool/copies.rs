//! Reading pages that seldom change without a pin or a latch, and so without writing memory that other cores use.
//!
//! Such a page gets an immutable copy, which all threads share and each finds through a table of its own. The frame
//! withdraws the copy when it is latched for writing or leaves the pool. So whoever finds a copy current reads what it would
//! have read under a latch at that moment.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use redoubt_error::PgResult;
use redoubt_interrupts::memory::uncharged;
use redoubt_page::{Page, PageId};

use super::{BufferPool, HITS, spread};
use crate::{BlockNo, Count, Relation, Space};

/// A page is copied after so many reads without a change. One that changes more often would not repay the copy.
const READS_BEFORE_COPY: u8 = 32;
/// Entries of a thread's table. A page has one place there.
const KNOWN_COPIES: usize = 1024;

thread_local! {
    static KNOWN: RefCell<Known> = const { RefCell::new(Known { copies: Vec::new(), hand: 0 }) };
}

struct Known {
    /// Empty until the first is added.
    copies: Vec<Option<Arc<PageCopy>>>,
    /// Goes round and frees those that were withdrawn.
    hand: usize,
}

/// Aligned to keep it apart from its reference count.
#[repr(align(64))]
struct PageCopy {
    /// The numbers of its pool and its page.
    key: (u64, PageId),
    page: Page,
    is_current: AtomicBool,
    /// It was read since the pool's clock last asked.
    is_used: AtomicBool,
}

/// A frame's copy, if it has one. Dropping this withdraws it.
#[derive(Default)]
pub(crate) struct CopySlot {
    copy: OnceLock<Arc<PageCopy>>,
    reads: AtomicU8,
}

impl CopySlot {
    /// Whether the copy was read since the last call.
    pub(super) fn take_use(&self) -> bool {
        self.copy.get().is_some_and(|copy| copy.is_used.swap(false, Ordering::Relaxed))
    }

    /// Counts a read of the latched `page`, and returns its copy if it has earned one.
    fn after_read(&self, key: (u64, PageId), page: &Page) -> Option<&Arc<PageCopy>> {
        let reads = self.reads.load(Ordering::Relaxed);
        if reads < READS_BEFORE_COPY {
            self.reads.store(reads + 1, Ordering::Relaxed);
            return None;
        }
        let copy = || PageCopy { key, page: page.clone(), is_current: true.into(), is_used: false.into() };
        Some(self.copy.get_or_init(|| uncharged(|| Arc::new(copy()))))
    }
}

impl Drop for CopySlot {
    #[inline]
    fn drop(&mut self) {
        if let Some(copy) = self.copy.get() {
            copy.is_current.store(false, Ordering::SeqCst);
        }
    }
}

impl Known {
    #[inline]
    fn find(&self, key: (u64, PageId)) -> Option<&Page> {
        let copy = self.copies.get(spread(key.1) % KNOWN_COPIES)?.as_deref()?;
        if copy.key != key || !copy.is_current.load(Ordering::SeqCst) {
            return None;
        }
        if !copy.is_used.load(Ordering::Relaxed) {
            copy.is_used.store(true, Ordering::Relaxed);
        }
        Some(&copy.page)
    }

    fn add(&mut self, copy: &Arc<PageCopy>) {
        self.copies.resize(KNOWN_COPIES, None);
        self.copies[spread(copy.key.1) % KNOWN_COPIES] = Some(copy.clone());
        self.hand = (self.hand + 1) % KNOWN_COPIES;
        self.copies[self.hand].take_if(|other| !other.is_current.load(Ordering::Relaxed));
    }
}

impl Space {
    /// Reads a block that is read far more often than changed, as it is at one moment during the call. It may be changed
    /// while `read` runs, which is called once and must not use the pool. May block, so no latch may be held.
    ///
    /// # Errors
    /// What the volume says, or `read`.
    #[inline]
    pub fn read_unlatched<T>(
        &self,
        relation: &Relation,
        block: BlockNo,
        mut read: impl FnMut(&Page) -> PgResult<T>,
    ) -> PgResult<T> {
        let (pool, id) = (self.pool(), self.page_of(relation, block)?);
        let Some(result) = KNOWN.with_borrow(|known| known.find((pool.inner.number, id)).map(&mut read))
        else {
            return pool.read_and_copy(relation, id, read);
        };
        relation.reads.note(Count::BlocksHit, 1);
        pool.inner.counters.add(HITS, 1);
        result
    }
}

impl BufferPool {
    #[inline(never)]
    fn read_and_copy<T>(
        &self,
        relation: &Relation,
        id: PageId,
        read: impl FnOnce(&Page) -> PgResult<T>,
    ) -> PgResult<T> {
        let pin = relation.reads.pinning(|| self.pin(id))?;
        let page = pin.read();
        if let Some(copy) = page.copy_slot().after_read((self.inner.number, id), &page) {
            uncharged(|| KNOWN.with_borrow_mut(|known| known.add(copy)));
        }
        read(&page)
    }
}
