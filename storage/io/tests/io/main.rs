//! Tests of the contract that all storages share, and of each implementation's own behaviour.

mod block_on;
mod contract;
mod crash_sim;
mod disk;
mod portable;
mod seccomp;
mod wakeups;

/// Runs a test's future on the storage's executor.
#[expect(unsafe_code, reason = "the future may change threads")]
fn drive<F: Future + 'static>(storage: &impl redoubt_io::Storage, future: F) -> std::io::Result<F::Output> {
    // SAFETY: no future of these tests shares anything with a thread-local.
    unsafe { storage.drive(future) }
}
