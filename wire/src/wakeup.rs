//! Wakes a connection that is waiting for client input when its session is interrupted.

use futures_util::task::AtomicWaker;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

/// A signal for a single waiter, which stays raised until the waiter has seen it. A cancelled wait needs no cleanup.
#[derive(Default)]
pub(crate) struct Wakeup {
    is_raised: AtomicBool,
    waker: AtomicWaker,
}

impl Wakeup {
    pub(crate) fn raise(&self) {
        self.is_raised.store(true, Ordering::SeqCst);
        self.waker.wake();
    }

    /// Clears the signal, and returns whether it was raised.
    #[inline]
    pub(crate) fn take(&self) -> bool {
        self.is_raised.load(Ordering::SeqCst) && self.is_raised.swap(false, Ordering::SeqCst)
    }

    #[inline]
    pub(crate) fn poll(&self, context: &Context<'_>) -> Poll<()> {
        self.waker.register(context.waker());
        if self.take() { Poll::Ready(()) } else { Poll::Pending }
    }

    pub(crate) async fn wait(&self) {
        std::future::poll_fn(|context| self.poll(context)).await;
    }
}
