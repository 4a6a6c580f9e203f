//! Telling another task of the same thread that there is something to look at.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

/// Set any number of times, taken once. One task waits.
#[derive(Debug, Default)]
pub struct Signal {
    set: Cell<bool>,
    waiting: RefCell<Option<Waker>>,
}

impl Signal {
    /// Sets the signal, and wakes who waits for it.
    pub fn set(&self) {
        self.set.set(true);
        if let Some(waker) = self.waiting.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Waits until the signal is set, and takes it.
    pub async fn wait(&self) {
        poll_fn(|context| self.poll_wait(context)).await;
    }

    /// One poll of [`Signal::wait`].
    #[inline]
    pub fn poll_wait(&self, context: &Context<'_>) -> Poll<()> {
        if self.set.take() {
            return Poll::Ready(());
        }
        register_waker(&mut self.waiting.borrow_mut(), context.waker());
        Poll::Pending
    }
}

/// Stores a waker, unless it is there already: a shard's loops are all polled when one of them is woken.
#[inline]
pub(crate) fn register_waker(stored: &mut Option<Waker>, waker: &Waker) {
    if !stored.as_ref().is_some_and(|stored| stored.will_wake(waker)) {
        *stored = Some(waker.clone());
    }
}

/// Lets every other task that can run do so first.
pub async fn step_back() {
    let mut stepped = false;
    poll_fn(|context| {
        if stepped {
            return Poll::Ready(());
        }
        stepped = true;
        crate::slice::note_yield();
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
