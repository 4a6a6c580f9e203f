//! A thread that wakes a sleeping event loop, only to wait for it, may poll the loop's future itself.
//!
//! A lone commit is then written, flushed and acknowledged on its session's thread. The future is not `Send`, because its
//! parts share `Rc`s and `Cell`s. They are still used by one thread at a time: the loop's own thread is between two
//! operations on a mutex meanwhile, and touches only its ring, which the lender does not. The future must leave nothing
//! that it shares in a thread-local; this crate's two are the ring, which is put back, and sockets, which rule lending out.

use std::cell::{Cell, RefCell};
use std::ptr::NonNull;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::event_loop::Doorbell;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    None,
    /// The thread waits to learn whom it wakes.
    Offered,
    /// It polls another thread's future.
    Lent {
        may_write: bool,
    },
}

thread_local! {
    static PHASE: Cell<Phase> = const { Cell::new(Phase::None) };
    static BORROWER: RefCell<Option<Arc<Doorbell>>> = const { RefCell::new(None) };
}

/// Calls `wake`. If that wakes a future that sleeps on an idle io_uring, the future runs on this thread, for at most one
/// write with its flush. The caller holds no lock, and `wake` does not wait.
pub fn lend_thread(wake: impl FnOnce()) {
    /// Also after a panic, the loop has to learn that it was woken.
    struct Finish;
    impl Drop for Finish {
        fn drop(&mut self) {
            if let Some(doorbell) = BORROWER.take() {
                PHASE.set(Phase::Lent { may_write: true });
                doorbell.answer_here();
            }
            PHASE.set(Phase::None);
        }
    }
    assert!(PHASE.get() == Phase::None, "a thread is lent once at a time");
    PHASE.set(Phase::Offered);
    let _finish = Finish;
    wake();
}

/// Takes this thread for a loop, if it is on offer.
pub(crate) fn borrow_thread(doorbell: &Arc<Doorbell>) -> bool {
    PHASE.get() == Phase::Offered
        && BORROWER.with_borrow_mut(|borrower| {
            Arc::ptr_eq(borrower.get_or_insert_with(|| Arc::clone(doorbell)), doorbell)
        })
}

/// Whether this thread polls another's future.
pub(crate) fn is_lent() -> bool {
    matches!(PHASE.get(), Phase::Lent { .. })
}

/// Whether this thread is lent and has not made its one write yet.
pub(crate) fn take_write() -> bool {
    is_lent() && PHASE.replace(Phase::Lent { may_write: false }) == Phase::Lent { may_write: true }
}

/// Where a sleeping loop leaves the function that polls its future.
#[derive(Default)]
pub(crate) struct PollSlot(Mutex<Option<PollPointer>>);

struct PollPointer(NonNull<dyn FnMut() -> bool>);

// SAFETY: see the module. The slot's mutex orders every use after what the owner did before, and before what it does next.
#[expect(unsafe_code, reason = "a future changes threads as a whole")]
unsafe impl Send for PollPointer {}

#[expect(unsafe_code, reason = "another thread calls a function on this one's stack")]
impl PollSlot {
    /// Lets other threads call `poll` while `sleep` runs. Returns when none does any more.
    ///
    /// # Safety
    /// `sleep` must touch nothing that `poll` does, and `poll` nothing that is bound to a thread.
    pub(crate) unsafe fn share<T>(&self, poll: &mut dyn FnMut() -> bool, sleep: impl FnOnce() -> T) -> T {
        struct Withdraw<'a>(&'a PollSlot);
        impl Drop for Withdraw<'_> {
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
        let _withdraw = Withdraw(self);
        *self.lock() = Some(PollPointer(pointer));
        sleep()
    }

    /// Calls the function that is shared; false if there is none.
    pub(crate) fn call(&self) -> bool {
        // SAFETY: while the pointer is in the slot, `share` has the function borrowed; the lock makes this the only call.
        self.lock().as_mut().is_some_and(|pointer| unsafe { pointer.0.as_mut()() })
    }

    fn lock(&self) -> MutexGuard<'_, Option<PollPointer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
