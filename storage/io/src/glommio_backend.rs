//! The glommio backend for file I/O over io_uring: `redoubt.io_method=glommio`.
//!
//! A log's aligned writes and reads use direct I/O from the shard's thread, and the flush after a write is a separate
//! `fdatasync` on the same ring. There is no queue, second thread or lock between a batch and the device. Page files
//! and unaligned log reads use the page cache. A cached page is read with `preadv2`, which is faster than the ring.
//!
//! Creating and growing files, and control files, are left to the portable storage: they are rare, and glommio's own
//! way of growing a file on each write costs milliseconds.

mod file;
mod probe;
mod waker;
mod watch;

use std::cell::Cell;
use std::io;
use std::time::Duration;

use glommio::{Latency, LocalExecutor, LocalExecutorBuilder, Placement, Shares};

pub(crate) use file::GlommioFile;
pub(crate) use probe::{io_uring_unavailable_reason, unavailable_reason};
pub(crate) use watch::GlommioWatch;

/// The memory that one executor registers with the kernel (pins), in bytes. glommio's default is 10 MiB for each of
/// three rings. A batch that is larger than this uses ordinary memory.
const IO_MEMORY_BYTES: usize = 512 << 10;
/// The number of in-flight operations that an io_uring can hold. A shard has only one write and a few page reads in
/// flight at a time.
const RING_DEPTH: usize = 64;
/// The executor's preemption interval, chosen so that the timer never fires. With only one task, preemption is not
/// needed, and in glommio 0.9 it can lose a wake-up. That happens if the timer fires after the task becomes ready but
/// before it runs. glommio then forgets the ready task, and sleeps until another event occurs (`LocalExecutor::run` and
/// `run_task_queues`).
const PREEMPTION_INTERVAL: Duration = Duration::from_secs(1 << 30);

thread_local! {
    /// Whether this thread is inside [`block_on`].
    static IN_EXECUTOR: Cell<bool> = const { Cell::new(false) };
}

/// Whether this thread is running a glommio executor, so that glommio files can be opened.
pub(crate) fn is_in_executor() -> bool {
    IN_EXECUTOR.get()
}

/// Runs a future to completion on a glommio executor on this thread.
///
/// # Errors
/// When the kernel denies the io_uring.
pub(crate) fn block_on<F>(future: F) -> io::Result<F::Output>
where
    F: Future + 'static,
    F::Output: 'static,
{
    let executor = new_executor()?;
    let _inside = ExecutorGuard::enter();
    executor.run(async move {
        // Only for a task queue with a latency bound does glommio always deliver a wake-up from another thread as a
        // ring event, even if the executor appears to be awake.
        let latency = Latency::Matters(PREEMPTION_INTERVAL);
        let queue = glommio::executor().create_task_queue(Shares::default(), latency, "shard");
        let output = glommio::spawn_local_into(waker::run_with_task_waker(future), queue)
            .map_err(io::Error::from)?
            .await;
        waker::yield_to_reactor().await;
        Ok(output)
    })
}

fn new_executor() -> io::Result<LocalExecutor> {
    let builder = LocalExecutorBuilder::new(Placement::Unbound).name("redoubt-ring");
    let builder =
        builder.io_memory(IO_MEMORY_BYTES).ring_depth(RING_DEPTH).preempt_timer(PREEMPTION_INTERVAL);
    builder.make().map_err(io::Error::from)
}

/// A guard that marks this thread as running an executor until it is dropped, including by a panic.
struct ExecutorGuard;

impl ExecutorGuard {
    fn enter() -> Self {
        assert!(!IN_EXECUTOR.replace(true), "one executor runs on a thread at a time");
        Self
    }
}

impl Drop for ExecutorGuard {
    fn drop(&mut self) {
        IN_EXECUTOR.set(false);
    }
}
