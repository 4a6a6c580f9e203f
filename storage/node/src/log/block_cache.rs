//! A cache of recently read log blocks.
//!
//! Records of neighbouring pages are in the same blocks, and a scan requests many such pages at once, so concurrent
//! requests for a block share one read. Each offset is written only once per generation, so a cached block never
//! becomes stale.

use std::cell::RefCell;
use std::future::Future;
use std::rc::Rc;

use futures_util::future::{FutureExt, LocalBoxFuture, Shared};

use super::position::LogGeneration;
use crate::lru::Lru;

/// A log block's address: the generation (sequence number) of its log chunk, and its offset in that chunk.
type BlockKey = (LogGeneration, usize);

/// A running or finished block read. It yields `None` if the block was damaged or unreadable.
type SharedBlockRead<T> = Shared<LocalBoxFuture<'static, Option<Rc<T>>>>;

/// An LRU cache of a fixed number of log blocks.
pub struct LogBlockCache<T> {
    reads_by_block: RefCell<Lru<BlockKey, SharedBlockRead<T>>>,
}

impl<T: 'static> LogBlockCache<T> {
    /// Creates a cache of up to `capacity` blocks. With zero, every call performs a read.
    pub fn new(capacity: usize) -> Self {
        Self { reads_by_block: Lru::new(capacity).into() }
    }

    /// Returns the block at `key`, using `read` on a cache miss. A failed read is not cached.
    ///
    /// `read` must not keep the block's chunk from being recycled. All callers may be cancelled, and the unfinished
    /// read then stays in the cache.
    pub async fn get(&self, key: BlockKey, read: impl Future<Output = Option<T>> + 'static) -> Option<Rc<T>> {
        let at_hand = self.reads_by_block.borrow_mut().get(key).cloned();
        let reading = at_hand.unwrap_or_else(|| {
            let reading = read.map(|block| block.map(Rc::new)).boxed_local().shared();
            self.reads_by_block.borrow_mut().insert(key, reading.clone());
            reading
        });
        let block = reading.await;
        if block.is_none() {
            self.reads_by_block.borrow_mut().remove(key);
        }
        block
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;
    use redoubt_io::block_on;

    use super::*;
    use crate::signal::yield_now;

    fn read(reads: &Rc<Cell<u32>>, block: Option<u32>) -> impl Future<Output = Option<u32>> + 'static {
        let reads = Rc::clone(reads);
        async move {
            reads.set(reads.get() + 1);
            yield_now().await;
            block
        }
    }

    #[test]
    fn concurrent_requests_for_a_block_share_one_read() {
        let (recent, reads) = (LogBlockCache::new(2), Rc::new(Cell::new(0)));
        let place = (LogGeneration::new(1), 512);
        let all = block_on(join_all((0..5).map(|_| recent.get(place, read(&reads, Some(7))))));
        assert!(all.iter().all(|block| block.as_deref() == Some(&7)));
        assert_eq!(reads.get(), 1);
        // The same offset in another generation is a different block.
        block_on(recent.get((LogGeneration::new(2), 512), read(&reads, Some(8))));
        assert_eq!(reads.get(), 2);
    }

    #[test]
    fn a_failed_read_is_not_cached() {
        let (recent, reads) = (LogBlockCache::new(2), Rc::new(Cell::new(0)));
        let place = (LogGeneration::new(1), 512);
        assert_eq!(block_on(recent.get(place, read(&reads, None))), None);
        assert_eq!(block_on(recent.get(place, read(&reads, Some(7)))).as_deref(), Some(&7));
        assert_eq!(reads.get(), 2);
    }
}
