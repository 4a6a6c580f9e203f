//! The announcement that a worker thread is about to block.
//!
//! The engine is synchronous and shares a few threads among all connections. Wherever it may wait (a page from
//! storage, a lock, durability), it says so, and another thread serves the others meanwhile. A wait that is not
//! announced holds them up for a millisecond or two. The front end, which owns the threads, hands in a hook once.

use std::sync::OnceLock;

/// Tells the runtime that the calling thread is about to block.
pub type BlockingHook = fn();

static HOOK: OnceLock<BlockingHook> = OnceLock::new();

/// Installs the hook; the first call wins and returns `true`. Without one, [`blocking`] just calls.
pub fn set_blocking_hook(hook: BlockingHook) -> bool {
    HOOK.set(hook).is_ok()
}

/// Runs `wait`, announced to the runtime as something that may block this thread.
///
/// # Panics
/// In debug builds, when the calling thread holds a page latch: nobody waits under a latch
/// (README, rule 2).
pub fn blocking<R>(wait: impl FnOnce() -> R) -> R {
    crate::latch::assert_no_latch_held("a blocking wait");
    redoubt_interrupts::memory::pause();
    if let Some(hook) = HOOK.get() {
        hook();
    }
    wait()
}
