//! Operating system support for pacing a node's coalescing: the kernel's scheduler statistics, and a timer.

use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use futures_channel::oneshot;
use futures_util::future::{BoxFuture, FutureExt};
use redoubt_node::Scheduler;

/// A scheduler that uses the system clock and a timer thread. The thread ends when this is dropped.
pub(crate) struct SystemScheduler {
    started_at: Instant,
    timers: mpsc::Sender<(Instant, oneshot::Sender<()>)>,
}

impl SystemScheduler {
    pub(crate) fn start() -> io::Result<Self> {
        let (timers, requested) = mpsc::channel::<(Instant, oneshot::Sender<()>)>();
        thread::Builder::new().name("redoubt-pacing".into()).spawn(move || {
            // All pauses are short and of similar length, so serving them in arrival order is good enough.
            for (deadline, done) in requested {
                while let Some(left) = deadline.checked_duration_since(Instant::now()) {
                    thread::park_timeout(left);
                }
                let _cancelled = done.send(());
            }
        })?;
        Ok(Self { started_at: Instant::now(), timers })
    }
}

impl Scheduler for SystemScheduler {
    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns how long the thread has waited for a CPU. It is zero if the kernel keeps no such statistics, in which
    /// case a node never pauses coalescing to yield the CPU.
    fn run_queue_time(&self) -> Duration {
        let statistics = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
        Duration::from_nanos(statistics.split(' ').nth(1).and_then(|field| field.parse().ok()).unwrap_or(0))
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        let (done, wait) = oneshot::channel();
        // Without the thread, the dropped sender ends the wait at once.
        drop(self.timers.send((Instant::now() + time, done)));
        wait.map(drop).boxed()
    }
}
