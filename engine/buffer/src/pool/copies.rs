//! Reads of seldom-changed pages without a pin or a latch, and so without writing to memory that other cores use.
//!
//! Such a page gets an immutable copy, which all threads share and which each finds through a thread-local table. The
//! frame invalidates the copy when it is latched for writing or evicted. A thread that finds a valid copy therefore
//! reads the same bytes that it would have read under a latch at that time.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use redoubt_error::PgResult;
use redoubt_interrupts::memory::without_memory_accounting;
use redoubt_page::{Page, PageId};

use super::{BufferPool, HIT_COUNTER_INDEX, hash_page_id};
use crate::{BlockNo, Relation, Space, UsageCounter};

/// The number of reads without a change after which a page gets an immutable copy for unlatched reads. For a page that
/// changes more often, the copy would cost more than it saves.
const READS_BEFORE_IMMUTABLE_COPY: u8 = 32;
/// The number of entries in a thread's direct-mapped table of page copies for unlatched reads.
const PAGE_COPY_CACHE_ENTRIES: usize = 1024;

thread_local! {
    static PAGE_COPIES: RefCell<PageCopyTable> = const { RefCell::new(PageCopyTable { copies: Vec::new(), clock_hand: 0 }) };
}

struct PageCopyTable {
    /// The table's entries, each an optional immutable copy of a page. Empty until the first copy is added.
    copies: Vec<Option<Arc<PageCopy>>>,
    /// The position of a clock sweep over the table. The sweep frees page copies that have been invalidated.
    clock_hand: usize,
}

/// An immutable copy of a page. It is aligned so that it does not share a cache line with its reference count.
#[repr(align(64))]
struct PageCopy {
    /// The pool's ID and the page's ID.
    pool_and_page_id: (u64, PageId),
    page: Page,
    is_current: AtomicBool,
    /// Whether the copy was read since the clock sweep last checked.
    was_read: AtomicBool,
}

/// Holds an immutable copy of a buffer frame's page, if one has been made, for threads to read without a latch.
/// Dropping this invalidates the copy.
#[derive(Default)]
pub(crate) struct CopySlot {
    page_copy: OnceLock<Arc<PageCopy>>,
    read_count: AtomicU8,
}

impl CopySlot {
    /// Returns whether the page's immutable copy, which serves reads without a latch, was read since the last call.
    pub(super) fn take_was_read_flag(&self) -> bool {
        self.page_copy.get().is_some_and(|copy| copy.was_read.swap(false, Ordering::Relaxed))
    }

    /// Counts a read of the latched `page`. Once the page has been read often enough, returns an immutable copy of it
    /// that can be read without a latch.
    fn copy_if_read_often(&self, pool_and_page_id: (u64, PageId), page: &Page) -> Option<&Arc<PageCopy>> {
        let reads = self.read_count.load(Ordering::Relaxed);
        if reads < READS_BEFORE_IMMUTABLE_COPY {
            self.read_count.store(reads + 1, Ordering::Relaxed);
            return None;
        }
        let copy = || PageCopy {
            pool_and_page_id,
            page: page.clone(),
            is_current: true.into(),
            was_read: false.into(),
        };
        Some(self.page_copy.get_or_init(|| without_memory_accounting(|| Arc::new(copy()))))
    }
}

impl Drop for CopySlot {
    #[inline]
    fn drop(&mut self) {
        if let Some(copy) = self.page_copy.get() {
            copy.is_current.store(false, Ordering::SeqCst);
        }
    }
}

impl PageCopyTable {
    #[inline]
    fn find(&self, key: (u64, PageId)) -> Option<&Page> {
        let copy = self.copies.get(hash_page_id(key.1) % PAGE_COPY_CACHE_ENTRIES)?.as_deref()?;
        if copy.pool_and_page_id != key || !copy.is_current.load(Ordering::SeqCst) {
            return None;
        }
        if !copy.was_read.load(Ordering::Relaxed) {
            copy.was_read.store(true, Ordering::Relaxed);
        }
        Some(&copy.page)
    }

    fn add(&mut self, copy: &Arc<PageCopy>) {
        self.copies.resize(PAGE_COPY_CACHE_ENTRIES, None);
        self.copies[hash_page_id(copy.pool_and_page_id.1) % PAGE_COPY_CACHE_ENTRIES] = Some(copy.clone());
        self.clock_hand = (self.clock_hand + 1) % PAGE_COPY_CACHE_ENTRIES;
        self.copies[self.clock_hand].take_if(|other| !other.is_current.load(Ordering::Relaxed));
    }
}

impl Space {
    /// Reads a block that is read far more often than it is changed. `read` sees the block as it was at some point
    /// during the call, and the block may change while `read` runs. `read` is called once and must not use the pool.
    /// May block, so no latch may be held.
    ///
    /// # Errors
    /// Returns any error from the volume or from `read`.
    #[inline]
    pub fn read_unlatched<T>(
        &self,
        relation: &Relation,
        block: BlockNo,
        mut read: impl FnMut(&Page) -> PgResult<T>,
    ) -> PgResult<T> {
        let pool = relation.pool();
        let id = self.block_page_id(relation, block)?;
        let Some(result) =
            PAGE_COPIES.with_borrow(|known| known.find((pool.inner.pool_id, id)).map(&mut read))
        else {
            return pool.read_and_copy(relation, id, read);
        };
        relation.read_stats.record(UsageCounter::BlocksHit, 1);
        pool.inner.counters.add(HIT_COUNTER_INDEX, 1);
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
        let pin = relation.read_stats.count_block_hit_or_read(|| self.pin(id))?;
        let page = pin.read();
        if let Some(copy) = page.copy_slot().copy_if_read_often((self.inner.pool_id, id), &page) {
            without_memory_accounting(|| PAGE_COPIES.with_borrow_mut(|known| known.add(copy)));
        }
        read(&page)
    }
}
