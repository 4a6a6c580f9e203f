//! Counts the backends that are waiting for a lock whose queue is still advancing. Admission control uses this number
//! to decide whether to delay other sessions.
//!
//! Backends blocked by a long transaction are not counted, because delaying other sessions would not shorten their
//! wait.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// If no lock wait at all has ended for this long, a waiting backend no longer counts toward lock contention.
const STALL_TIMEOUT: Duration = Duration::from_millis(100);
/// A lock wait stops counting as contention once its own queue has not moved for this long, even if other lock queues
/// are moving.
const MAX_COUNTED_WAIT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct LockContention {
    waiter_count: AtomicUsize,
    ended_wait_count: AtomicUsize,
}

/// One backend's lock wait, as tracked by [`LockContention`].
pub(super) struct TrackedLockWait<'a> {
    contention: &'a LockContention,
    start: Instant,
    last_ended_wait_count: usize,
    /// The time at which [`TrackedLockWait::recheck_contention`] is next due, or `None` once the lock wait no longer
    /// counts toward the measure of lock contention.
    pub(super) recheck_at: Option<Instant>,
}

impl LockContention {
    pub(super) fn waiter_count(&self) -> usize {
        self.waiter_count.load(Ordering::Relaxed)
    }

    pub(super) fn register_wait(&self, start: Instant) -> TrackedLockWait<'_> {
        self.waiter_count.fetch_add(1, Ordering::Relaxed);
        let last_ended_wait_count = self.ended_wait_count.load(Ordering::Relaxed);
        TrackedLockWait {
            contention: self,
            start,
            last_ended_wait_count,
            recheck_at: Some(start + STALL_TIMEOUT),
        }
    }
}

impl TrackedLockWait<'_> {
    /// Decides whether the lock wait still counts as contention. `last_progress` is when the wait began, or was last
    /// moved to a new version of its row.
    pub(super) fn recheck_contention(&mut self, now: Instant, last_progress: Instant) {
        if self.recheck_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let (ended, waited) = (self.contention.ended_wait_count.load(Ordering::Relaxed), now - self.start);
        if std::mem::replace(&mut self.last_ended_wait_count, ended) != ended
            && now < last_progress + MAX_COUNTED_WAIT
        {
            // Recheck at growing intervals, since each recheck wakes a thread.
            self.recheck_at = Some((now + waited).min(last_progress + MAX_COUNTED_WAIT));
        } else {
            self.contention.waiter_count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for TrackedLockWait<'_> {
    fn drop(&mut self) {
        self.contention.ended_wait_count.fetch_add(1, Ordering::Relaxed);
        self.contention.waiter_count.fetch_sub(usize::from(self.recheck_at.is_some()), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_wait_counts_as_contention_until_it_stalls_or_hits_the_time_limit() {
        let (contention, start) = (LockContention::default(), Instant::now());
        for (others_end, after, counted) in
            [(true, STALL_TIMEOUT, 1), (false, STALL_TIMEOUT, 0), (true, MAX_COUNTED_WAIT, 0)]
        {
            let mut wait = contention.register_wait(start);
            drop(others_end.then(|| contention.register_wait(start)));
            wait.recheck_contention(start + after, start);
            assert_eq!(contention.waiter_count(), counted);
        }
        assert_eq!(contention.waiter_count(), 0);
        let mut wait = contention.register_wait(start);
        drop(contention.register_wait(start));
        wait.recheck_contention(start + 9 * MAX_COUNTED_WAIT, start + 9 * MAX_COUNTED_WAIT - STALL_TIMEOUT);
        assert_eq!(contention.waiter_count(), 1, "a long queue that moves");
    }
}
