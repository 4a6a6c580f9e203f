//! Notifies the runtime that a worker thread is about to block.
//!
//! The engine is synchronous and shares a few threads among all connections. Before any wait (for a page from storage,
//! a lock or durability), it notifies the runtime, so that another thread can serve the other connections meanwhile. A
//! wait without this notification delays them by a millisecond or two. The front end, which owns the threads, installs
//! the hook once.

use std::sync::OnceLock;

/// A function that notifies the runtime that the calling thread is about to block.
pub type BlockingHook = fn();

static BLOCKING_HOOK: OnceLock<BlockingHook> = OnceLock::new();

/// Installs the function that is called before a thread blocks. Only the first call takes effect and returns `true`.
/// Without a hook, [`run_blocking`] just runs its closure.
pub fn set_blocking_hook(hook: BlockingHook) -> bool {
    BLOCKING_HOOK.set(hook).is_ok()
}

/// Notifies the runtime that this thread may block, then runs `wait`.
///
/// # Panics
/// In debug builds, if the calling thread holds a page latch: waiting under a latch is forbidden (README, rule 2).
pub fn run_blocking<R>(wait: impl FnOnce() -> R) -> R {
    crate::latch::assert_no_latch_held("a blocking wait");
    redoubt_interrupts::memory::mark_reservation_idle();
    if let Some(hook) = BLOCKING_HOOK.get() {
        hook();
    }
    wait()
}
