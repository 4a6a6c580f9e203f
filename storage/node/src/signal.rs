//! Notifications between tasks on the same thread.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

/// A flag that one task waits on. Setting it several times before a wait has the same effect as setting it once.
#[derive(Debug, Default)]
pub struct Signal {
    is_set: Cell<bool>,
    waiter: RefCell<Option<Waker>>,
}

impl Signal {
    /// Sets the signal, and wakes the waiting task.
    pub fn set(&self) {
        self.is_set.set(true);
        if let Some(waker) = self.waiter.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Waits until the signal is set, and clears it.
    pub async fn wait(&self) {
        poll_fn(|context| self.poll_wait(context)).await;
    }

    /// Polls for the signal once, like [`Signal::wait`], and clears it if it is set.
    #[inline]
    pub fn poll_wait(&self, context: &Context<'_>) -> Poll<()> {
        if self.is_set.take() {
            return Poll::Ready(());
        }
        register_waker(&mut self.waiter.borrow_mut(), context.waker());
        Poll::Pending
    }
}

/// Stores a waker unless an equivalent one is already stored. The waker is usually unchanged, because all of a shard's
/// loops are polled whenever one of them is woken.
#[inline]
pub(crate) fn register_waker(stored: &mut Option<Waker>, waker: &Waker) {
    if !stored.as_ref().is_some_and(|stored| stored.will_wake(waker)) {
        *stored = Some(waker.clone());
    }
}

/// Yields once, so that all other runnable tasks can run first.
pub async fn yield_now() {
    let mut stepped = false;
    poll_fn(|context| {
        if stepped {
            return Poll::Ready(());
        }
        stepped = true;
        crate::time_slice::mark_yielded();
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
