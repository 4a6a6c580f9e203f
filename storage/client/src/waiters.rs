//! The queue of tasks that wait for a record to become durable, ordered by LSN.
//!
//! VDL is a single atomic. A task that finds it too low queues a waker under the LSN that it needs. The thread that
//! advances VDL removes exactly the wakers that are satisfied and wakes them, lowest LSN first. No task is woken only
//! to continue waiting.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use parking_lot::Mutex;
use redoubt_page::Lsn;

use crate::error::VolumeError;

/// The current VDL, and the tasks that wait for it to advance.
#[derive(Debug, Default)]
pub(crate) struct VdlWaiters {
    vdl: AtomicU64,
    /// The error after which nothing more becomes durable. It is set before the queue is emptied.
    terminal_error: OnceLock<VolumeError>,
    queue: Mutex<WakerQueue>,
}

#[derive(Debug, Default)]
struct WakerQueue {
    /// The wakers, ordered by LSN and then by arrival.
    wakers: VecDeque<((Lsn, u64), Waker)>,
    arrival_count: u64,
    /// Whether full disks have prevented VDL from advancing for too long.
    is_stalled_by_full_disks: bool,
}

impl WakerQueue {
    fn find(&self, key: (Lsn, u64)) -> Result<usize, usize> {
        self.wakers.binary_search_by_key(&key, |(key, _)| *key)
    }

    fn take_ready_wakers(&mut self, lsn: Lsn) -> ReadyWakers {
        let mut due = Vec::with_capacity(self.wakers.partition_point(|((awaited, _), _)| *awaited <= lsn));
        while let Some((_, waker)) = self.wakers.pop_front_if(|((awaited, _), _)| *awaited <= lsn) {
            due.push(waker);
        }
        ReadyWakers(due)
    }
}

/// Wakers that were removed from the queue and must be woken.
#[must_use = "who is due waits to be woken"]
#[derive(Debug, Default)]
pub(crate) struct ReadyWakers(Vec<Waker>);

impl ReadyWakers {
    /// Wakes the tasks, lowest LSN first. Do not call this under a lock that they may need.
    pub(crate) fn wake(self) {
        self.0.into_iter().for_each(Waker::wake);
    }
}

impl VdlWaiters {
    pub(crate) fn new(vdl: Lsn) -> Self {
        Self { vdl: AtomicU64::new(vdl.get()), ..Self::default() }
    }

    /// The durable end of the log.
    #[inline]
    pub(crate) fn vdl(&self) -> Lsn {
        Lsn::new(self.vdl.load(Ordering::Acquire))
    }

    /// Advances VDL and dequeues the waiters that it satisfies. Must be called with ascending values.
    pub(crate) fn advance_vdl(&self, vdl: Lsn) -> ReadyWakers {
        self.vdl.store(vdl.get(), Ordering::Release);
        let mut queue = self.queue.lock();
        queue.is_stalled_by_full_disks = false;
        queue.take_ready_wakers(vdl)
    }

    /// Marks the volume as stalled by full disks: until VDL advances again, commits fail instead of waiting for
    /// durability. Returns the wakers of all waiters, so that each can check whether it must fail.
    pub(crate) fn mark_stalled(&self) -> ReadyWakers {
        let mut queue = self.queue.lock();
        queue.is_stalled_by_full_disks = true;
        queue.take_ready_wakers(Lsn::MAX)
    }

    /// Records that nothing more will become durable, and wakes all waiters with `error`.
    pub(crate) fn terminate(&self, error: VolumeError) {
        self.terminal_error.get_or_init(|| error);
        let mut queue = self.queue.lock();
        let all = queue.take_ready_wakers(Lsn::MAX);
        drop(queue);
        all.wake();
    }

    /// The error after which nothing more becomes durable, if there is one.
    pub(crate) fn terminal_error(&self) -> Option<VolumeError> {
        self.terminal_error.get().cloned()
    }

    /// Waits until VDL has reached `lsn`.
    pub(crate) fn wait(&self, lsn: Lsn) -> DurabilityWaitFuture<'_> {
        DurabilityWaitFuture { waiters: self, lsn, arrival_number: None, fails_on_stall: false }
    }

    /// Like `wait`, but fails if full disks stall the log.
    pub(crate) fn wait_for_commit(&self, lsn: Lsn) -> DurabilityWaitFuture<'_> {
        DurabilityWaitFuture { waiters: self, lsn, arrival_number: None, fails_on_stall: true }
    }

    /// Like `wait_for_commit`, but blocks the thread.
    pub(crate) fn wait_blocking(&self, lsn: Lsn) -> Result<(), VolumeError> {
        if self.vdl() >= lsn {
            return Ok(());
        }
        let waker = Waker::from(Arc::new(UnparkWaker(thread::current())));
        let mut context = Context::from_waker(&waker);
        let mut wait = self.wait_for_commit(lsn);
        loop {
            match Pin::new(&mut wait).poll(&mut context) {
                Poll::Ready(result) => return result,
                Poll::Pending => thread::park(),
            }
        }
    }
}

/// A waker that unparks a thread.
struct UnparkWaker(Thread);

impl Wake for UnparkWaker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// The future returned by [`VdlWaiters::wait`]. It removes itself from the queue when dropped.
pub(crate) struct DurabilityWaitFuture<'a> {
    waiters: &'a VdlWaiters,
    lsn: Lsn,
    arrival_number: Option<u64>,
    fails_on_stall: bool,
}

impl Future for DurabilityWaitFuture<'_> {
    type Output = Result<(), VolumeError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        if self.waiters.vdl() >= self.lsn {
            return Poll::Ready(Ok(()));
        }
        let mut queue = self.waiters.queue.lock();
        // Check again under the lock. VDL is advanced before the queue is scanned, so either this check or that scan
        // sees the other.
        if self.waiters.vdl() >= self.lsn {
            return Poll::Ready(Ok(()));
        }
        if let Some(error) = self.waiters.terminal_error.get() {
            return Poll::Ready(Err(error.clone()));
        }
        if self.fails_on_stall && queue.is_stalled_by_full_disks {
            return Poll::Ready(Err(VolumeError::DiskFullInDoubt));
        }
        let place = self.arrival_number.unwrap_or(queue.arrival_count);
        queue.arrival_count = queue.arrival_count.max(place + 1);
        let key = (self.lsn, place);
        match queue.find(key) {
            Ok(at) => queue.wakers[at].1.clone_from(context.waker()),
            Err(at) => queue.wakers.insert(at, (key, context.waker().clone())),
        }
        drop(queue);
        self.arrival_number = Some(place);
        Poll::Pending
    }
}

impl Drop for DurabilityWaitFuture<'_> {
    fn drop(&mut self) {
        // If VDL has reached the LSN, the thread that advanced it removes this entry.
        if let Some(place) = self.arrival_number.filter(|_| self.waiters.vdl() < self.lsn) {
            let mut queue = self.waiters.queue.lock();
            if let Ok(at) = queue.find((self.lsn, place)) {
                queue.wakers.remove(at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct WakeLog(Mutex<Vec<u64>>);
    struct LoggingWaker(Arc<WakeLog>, u64);

    impl Wake for LoggingWaker {
        fn wake(self: Arc<Self>) {
            self.0.0.lock().push(self.1);
        }
    }

    fn poll(
        wait: &mut DurabilityWaitFuture<'_>,
        log: &Arc<WakeLog>,
        name: u64,
    ) -> Poll<Result<(), VolumeError>> {
        let waker = Waker::from(Arc::new(LoggingWaker(Arc::clone(log), name)));
        Pin::new(wait).poll(&mut Context::from_waker(&waker))
    }

    #[test]
    fn wakes_only_satisfied_waiters_in_lsn_order() {
        let (waiters, log) = (VdlWaiters::new(Lsn::new(3)), Arc::new(WakeLog(Mutex::default())));
        let mut waits: Vec<DurabilityWaitFuture<'_>> =
            [9, 5, 7, 5].iter().map(|lsn| waiters.wait(Lsn::new(*lsn))).collect();
        for (name, wait) in waits.iter_mut().enumerate() {
            assert!(poll(wait, &log, name as u64).is_pending());
        }
        assert_eq!(poll(&mut waiters.wait(Lsn::new(3)), &log, 9), Poll::Ready(Ok(())));
        waiters.advance_vdl(Lsn::new(4)).wake();
        assert!(log.0.lock().is_empty());
        waiters.advance_vdl(Lsn::new(7)).wake();
        assert_eq!(*log.0.lock(), [1, 3, 2]);
        assert_eq!(poll(&mut waits[2], &log, 2), Poll::Ready(Ok(())));
        waiters.terminate(VolumeError::OutOfSpace);
        assert_eq!(*log.0.lock(), [1, 3, 2, 0]);
        assert_eq!(poll(&mut waits[0], &log, 0), Poll::Ready(Err(VolumeError::OutOfSpace)));
        assert_eq!(waiters.wait_blocking(Lsn::new(7)), Ok(()));
        assert_eq!(waiters.wait_blocking(Lsn::new(8)), Err(VolumeError::OutOfSpace));
    }

    #[test]
    fn dropped_waiter_is_not_woken() {
        let (waiters, log) = (VdlWaiters::new(Lsn::ZERO), Arc::new(WakeLog(Mutex::default())));
        let mut wait = waiters.wait(Lsn::new(1));
        assert!(poll(&mut wait, &log, 0).is_pending());
        drop(wait);
        waiters.advance_vdl(Lsn::new(1)).wake();
        assert!(log.0.lock().is_empty());
    }
}
