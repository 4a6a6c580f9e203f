//! Inline polling. A thread that would wake a sleeping event loop and then wait for the result can instead poll the
//! loop's future itself. The thread is then said to be lent to the loop.
//!
//! A single commit is then written, flushed and acknowledged on its session's thread. The future is not `Send`, because
//! its parts share `Rc`s and `Cell`s, but only one thread uses them at a time. A mutex orders the handover. Until it
//! gets the future back, the loop's own thread touches only its io_uring, which the lent thread does not use. The
//! future must not leave shared state in a thread-local. This crate has two such thread-locals: the current ring, which
//! is restored after polling, and watched sockets, which disable lending.

use std::cell::{Cell, RefCell};
use std::ptr::NonNull;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::event_loop::LoopWaker;

#[derive(Clone, Copy, PartialEq, Eq)]
enum InlinePollPhase {
    None,
    /// The thread is inside `wake_and_poll_inline`. If it wakes an event loop, it may poll that loop's future itself
    /// instead of waking the loop's thread.
    Offered,
    /// The thread is polling another thread's future.
    PollingForeignFuture {
        may_write: bool,
    },
}

thread_local! {
    static INLINE_POLL_PHASE: Cell<InlinePollPhase> = const { Cell::new(InlinePollPhase::None) };
    static BORROWING_LOOP: RefCell<Option<Arc<LoopWaker>>> = const { RefCell::new(None) };
}

/// Calls `wake`. If that wakes a future that is sleeping on an idle io_uring, the future is polled on this thread, for
/// at most one write and flush. The caller must hold no locks, and `wake` must not block.
pub fn wake_and_poll_inline(wake: impl FnOnce()) {
    /// A drop guard that delivers the wake-up to the event loop, even after a panic.
    struct WakeLoopOnDrop;
    impl Drop for WakeLoopOnDrop {
        fn drop(&mut self) {
            if let Some(doorbell) = BORROWING_LOOP.take() {
                INLINE_POLL_PHASE.set(InlinePollPhase::PollingForeignFuture { may_write: true });
                doorbell.poll_on_this_thread();
            }
            INLINE_POLL_PHASE.set(InlinePollPhase::None);
        }
    }
    assert!(INLINE_POLL_PHASE.get() == InlinePollPhase::None, "a thread is lent once at a time");
    INLINE_POLL_PHASE.set(InlinePollPhase::Offered);
    let _finish = WakeLoopOnDrop;
    wake();
}

/// Tries to reserve this thread to poll an event loop's future, so that the loop's own thread need not be woken. This
/// is possible only inside `wake_and_poll_inline`. Returns whether it succeeded.
pub(crate) fn try_reserve_thread_for_polling(loop_waker: &Arc<LoopWaker>) -> bool {
    INLINE_POLL_PHASE.get() == InlinePollPhase::Offered
        && BORROWING_LOOP.with_borrow_mut(|borrower| {
            Arc::ptr_eq(borrower.get_or_insert_with(|| Arc::clone(loop_waker)), loop_waker)
        })
}

/// Whether this thread is lent to another thread's event loop, that is, is currently polling that loop's future.
pub(crate) fn is_polling_for_other_thread() -> bool {
    matches!(INLINE_POLL_PHASE.get(), InlinePollPhase::PollingForeignFuture { .. })
}

/// Uses up the one write that a thread may perform while it polls another thread's future. Returns false if this thread
/// is not polling such a future, or has already written.
pub(crate) fn take_inline_write_permit() -> bool {
    is_polling_for_other_thread()
        && INLINE_POLL_PHASE.replace(InlinePollPhase::PollingForeignFuture { may_write: false })
            == InlinePollPhase::PollingForeignFuture { may_write: true }
}

/// The place where a sleeping event loop publishes the function that polls its future, so that another thread can call
/// it.
#[derive(Default)]
pub(crate) struct PollFnSlot(Mutex<Option<PollFnPointer>>);

struct PollFnPointer(NonNull<dyn FnMut() -> bool>);

// SAFETY: see the module documentation. The slot's mutex orders every use after the owner's earlier accesses and before
// its later ones.
#[expect(unsafe_code, reason = "a future changes threads as a whole")]
unsafe impl Send for PollFnPointer {}

#[expect(unsafe_code, reason = "another thread calls a function on this one's stack")]
impl PollFnSlot {
    /// Lets other threads call `poll` while `sleep` runs. Returns only after any such call has finished.
    ///
    /// # Safety
    /// `sleep` must not access anything that `poll` accesses, and `poll` must not access anything that is bound to a
    /// thread.
    pub(crate) unsafe fn share_while_sleeping<T>(
        &self,
        poll: &mut dyn FnMut() -> bool,
        sleep: impl FnOnce() -> T,
    ) -> T {
        struct ClearSlotGuard<'a>(&'a PollFnSlot);
        impl Drop for ClearSlotGuard<'_> {
            fn drop(&mut self) {
                *self.0.lock() = None;
            }
        }
        // SAFETY: only the lifetime changes, and the pointer is withdrawn before the borrow ends, also in a panic.
        let pointer = unsafe {
            std::mem::transmute::<NonNull<dyn FnMut() -> bool + '_>, NonNull<dyn FnMut() -> bool>>(
                poll.into(),
            )
        };
        let _withdraw = ClearSlotGuard(self);
        *self.lock() = Some(PollFnPointer(pointer));
        sleep()
    }

    /// Calls the poll function that the event loop lends to other threads while it sleeps. Returns false if it is not
    /// lending one now.
    pub(crate) fn call_poll_fn(&self) -> bool {
        // SAFETY: while the pointer is in the slot, `share_while_sleeping` has the function borrowed; the lock makes
        // this the only call.
        self.lock().as_mut().is_some_and(|pointer| unsafe { pointer.0.as_mut()() })
    }

    fn lock(&self) -> MutexGuard<'_, Option<PollFnPointer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
