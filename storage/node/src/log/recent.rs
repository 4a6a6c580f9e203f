//! A cache of recently read log blocks.
//!
//! Records of neighbouring pages are in the same blocks, and a scan requests many such pages at once, so concurrent
//! requests for a block share one read. Each offset is written only once per generation, so a cached block never
//! becomes stale.

use std::cell::RefCell;
use std::future::Future;
use std::rc::Rc;

use futures_util::future::{FutureExt, LocalBoxFuture, Shared};

use super::position::Lap;
use crate::lru::Lru;

/// A block's address: its chunk's generation, and its offset in the chunk.
type Place = (Lap, usize);

/// A running or finished block read. It yields `None` if the block was damaged or unreadable.
type Reading<T> = Shared<LocalBoxFuture<'static, Option<Rc<T>>>>;

/// An LRU cache of a fixed number of log blocks.
pub struct Recent<T> {
    readings: RefCell<Lru<Place, Reading<T>>>,
}

impl<T: 'static> Recent<T> {
    /// Creates a cache of up to `capacity` blocks. With zero, every call performs a read.
    pub fn new(capacity: usize) -> Self {
        Self { readings: Lru::new(capacity).into() }
    }

    /// Returns the block at `key`, using `read` on a cache miss. A failed read is not cached.
    ///
    /// The read must not keep its chunk from being recycled, because all its callers may be cancelled before it
    /// finishes.
    pub async fn get(&self, place: Place, read: impl Future<Output = Option<T>> + 'static) -> Option<Rc<T>> {
        let at_hand = self.readings.borrow_mut().get(place).cloned();
        let reading = at_hand.unwrap_or_else(|| {
            let reading = read.map(|block| block.map(Rc::new)).boxed_local().shared();
            self.readings.borrow_mut().insert(place, reading.clone());
            reading
        });
        let block = reading.await;
        if block.is_none() {
            self.readings.borrow_mut().remove(place);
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
    use crate::signal::step_back;

    fn read(reads: &Rc<Cell<u32>>, block: Option<u32>) -> impl Future<Output = Option<u32>> + 'static {
        let reads = Rc::clone(reads);
        async move {
            reads.set(reads.get() + 1);
            step_back().await;
            block
        }
    }

    #[test]
    fn many_who_want_a_block_read_it_once() {
        let (recent, reads) = (Recent::new(2), Rc::new(Cell::new(0)));
        let place = (Lap::new(1), 512);
        let all = block_on(join_all((0..5).map(|_| recent.get(place, read(&reads, Some(7))))));
        assert!(all.iter().all(|block| block.as_deref() == Some(&7)));
        assert_eq!(reads.get(), 1);
        // The same offset in another generation is a different block.
        block_on(recent.get((Lap::new(2), 512), read(&reads, Some(8))));
        assert_eq!(reads.get(), 2);
    }

    #[test]
    fn what_could_not_be_read_is_tried_again() {
        let (recent, reads) = (Recent::new(2), Rc::new(Cell::new(0)));
        let place = (Lap::new(1), 512);
        assert_eq!(block_on(recent.get(place, read(&reads, None))), None);
        assert_eq!(block_on(recent.get(place, read(&reads, Some(7)))).as_deref(), Some(&7));
        assert_eq!(reads.get(), 2);
    }
}
