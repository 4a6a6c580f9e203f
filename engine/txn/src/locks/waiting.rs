//! Puts a backend to sleep in a lock's wait queue, and handles its timeouts.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use redoubt_buffer::{WaitTotals, run_blocking};
use redoubt_error::{PgError, PgResult, code};

use crate::backend::Backend;
use crate::locks::deadlock::find_deadlock;
use crate::locks::manager::{Shard, shard_index};
use crate::locks::{LockManager, LockMode, LockTag};
use crate::xid::Xid;

/// Once this many backends are waiting for locks, deadlocks over rows are detected immediately, instead of after the
/// default `deadlock_timeout`.
const MIN_WAITERS_FOR_EAGER_DEADLOCK_CHECK: usize = 8;
const DEFAULT_DEADLOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of waits to follow from one backend to the next, when checking for a deadlock over rows before
/// `deadlock_timeout` has expired.
const MAX_WAIT_CHAIN_LENGTH: usize = 24;
/// How often a waiting online rewrite checks for a deadlock. Other backends leave those that it is part of to it.
const REWRITE_DEADLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A backend's current or most recent lock wait. It is updated under the lock of the lock table partition that holds
/// its tag. Moving on to a later version of a row starts a new wait, so the timeouts restart, as in PostgreSQL.
#[derive(Clone, Copy)]
pub(crate) struct LastLockWait {
    pub(super) tag: LockTag,
    pub(super) mode: LockMode,
    pub(super) since: Instant,
    /// Whether the wait appears to be part of a deadlock, so that the waiter should check immediately.
    pub(super) is_deadlock_suspected: bool,
    /// Whether the deadlock check has already run for this wait, and found no deadlock.
    pub(super) is_deadlock_checked: bool,
    pub(super) has_ended: bool,
}

impl Default for LastLockWait {
    fn default() -> Self {
        let tag = LockTag::Transaction(Xid::INVALID);
        Self {
            tag,
            mode: LockMode::Share,
            since: Instant::now(),
            is_deadlock_suspected: false,
            is_deadlock_checked: false,
            has_ended: true,
        }
    }
}

impl Backend {
    pub(super) fn last_lock_wait(&self) -> LastLockWait {
        *self.last_wait.lock()
    }

    pub(crate) fn awaited_lock(&self) -> Option<(LockTag, LockMode)> {
        let wait = self.last_lock_wait();
        (!wait.has_ended).then_some((wait.tag, wait.mode))
    }
}

impl LockManager {
    /// Waits until the backend, which must be queued, is granted the lock. Checks for a deadlock immediately if
    /// `is_deadlock_suspected`.
    pub(super) fn wait(&self, backend: &Arc<Backend>, is_deadlock_suspected: bool) -> PgResult<()> {
        backend.last_waiting_local_xid.store(backend.local_xid(), Ordering::Relaxed);
        backend.last_wait.lock().is_deadlock_suspected |= is_deadlock_suspected;
        if self.contended_waiter_count() >= MIN_WAITERS_FOR_EAGER_DEADLOCK_CHECK
            && let Some(victim) = self.likely_deadlock_victim(backend)
        {
            victim.last_wait.lock().is_deadlock_suspected = true;
            victim.interrupts().wake();
        }
        let result = run_blocking(|| self.sleep_until_granted(backend));
        let LastLockWait { tag, since, .. } = backend.last_lock_wait();
        if let Some(totals) = Self::wait_totals(tag.type_name()) {
            totals.add(since.elapsed());
        }
        result
    }

    /// Returns the process-wide wait statistics for one of [`LockTag::TYPE_NAMES`].
    pub fn wait_totals(type_name: &str) -> Option<&'static WaitTotals> {
        const LOCK_TYPE_COUNT: usize = LockTag::TYPE_NAMES.len();
        static WAIT_TOTALS: [WaitTotals; LOCK_TYPE_COUNT] = [const { WaitTotals::new() }; LOCK_TYPE_COUNT];
        LockTag::TYPE_NAMES.iter().position(|name| *name == type_name).map(|at| &WAIT_TOTALS[at])
    }

    /// Follows the chain of row waits from `start`. If it leads into a cycle, returns the backend in the cycle whose
    /// `deadlock_timeout` would expire first. The result may be wrong, because only one shard is locked at a time, so
    /// that backend must still run the full deadlock check.
    fn likely_deadlock_victim(&self, start: &Arc<Backend>) -> Option<Arc<Backend>> {
        let mut chain = vec![start.clone()];
        while chain.len() < MAX_WAIT_CHAIN_LENGTH {
            let waiter = chain.last()?;
            let (tag, mode) = waiter.awaited_lock()?;
            let has_defaults =
                waiter.deadlock_timeout() == DEFAULT_DEADLOCK_TIMEOUT && waiter.lock_timeout().is_none();
            if !has_defaults || !matches!(tag, LockTag::Tuple { .. } | LockTag::Transaction(_)) {
                return None;
            }
            let holder = self.lock_shard(tag).get(&tag)?.conflicting_holders(waiter, mode).next()?.clone();
            if let Some(first) = chain.iter().position(|member| Arc::ptr_eq(member, &holder)) {
                let unchecked = chain
                    .into_iter()
                    .skip(first)
                    .filter(|member| !member.last_lock_wait().is_deadlock_checked);
                return unchecked.min_by_key(|member| member.last_lock_wait().since);
            }
            chain.push(holder);
        }
        None
    }

    /// Calls `reason`, and leaves the lock's wait queue if it returns an error. Does nothing if the lock has been
    /// granted in the meantime.
    fn abandon_wait(&self, backend: &Backend, reason: impl FnOnce() -> PgResult<()>) -> PgResult<()> {
        let (tag, mut shard) = loop {
            let tag = backend.last_lock_wait().tag;
            let shard = self.lock_shard(tag);
            if backend.last_lock_wait().tag == tag {
                break (tag, shard);
            }
        };
        if backend.last_lock_wait().has_ended {
            return Ok(());
        }
        reason().inspect_err(|_| leave_queue(&mut shard, backend, tag))
    }

    fn sleep_until_granted(&self, backend: &Arc<Backend>) -> PgResult<()> {
        let is_granted = || backend.is_lock_granted.load(Ordering::SeqCst);
        let mut counted = self.contention.register_wait(backend.last_lock_wait().since);
        let mut repeated_check = backend.is_rewriting_online().then(Instant::now);
        while !is_granted() {
            if backend.interrupts().is_pending() {
                // An interrupt is consumed only under the shard's lock, so a simultaneous grant cannot cause it to be
                // lost.
                self.abandon_wait(backend, || backend.check_for_interrupts())?;
                continue;
            }
            let (LastLockWait { since, is_deadlock_suspected, is_deadlock_checked, .. }, now) =
                (backend.last_lock_wait(), Instant::now());
            counted.recheck_contention(now, since);
            let give_up = backend.lock_timeout().map(|timeout| since + timeout);
            if give_up.is_some_and(|at| at <= now) {
                let message = "canceling statement due to lock timeout";
                return self.abandon_wait(backend, || Err(PgError::new(code::LOCK_NOT_AVAILABLE, message)));
            }
            let check = repeated_check.or((!is_deadlock_checked).then(|| since + backend.deadlock_timeout()));
            if check.is_some_and(|at| is_deadlock_suspected && repeated_check.is_none() || at <= now) {
                let mut shards = self.lock_all_shards();
                backend.last_wait.lock().is_deadlock_checked = repeated_check.is_none();
                if let Some(deadlock) = find_deadlock(&mut shards, backend) {
                    // Leave the queue before unlocking the shards, or the same cycle could get a second victim.
                    let tag = backend.last_lock_wait().tag;
                    leave_queue(&mut shards[shard_index(tag)], backend, tag);
                    drop(shards);
                    self.log_wait(backend, "detected deadlock while waiting for", false);
                    return Err(deadlock);
                }
                drop(shards);
                match &mut repeated_check {
                    Some(at) => *at = now + REWRITE_DEADLOCK_CHECK_INTERVAL,
                    None => self.log_wait(backend, "still waiting for", false),
                }
                continue;
            }
            let until = [check, give_up, counted.recheck_at].into_iter().flatten().min();
            let has_changed = |wait: LastLockWait| {
                (wait.is_deadlock_suspected, wait.is_deadlock_checked)
                    != (is_deadlock_suspected, is_deadlock_checked)
            };
            backend.interrupts().wait(until, || is_granted() || has_changed(backend.last_lock_wait()));
        }
        if backend.last_lock_wait().is_deadlock_checked {
            self.log_wait(backend, "acquired", true);
        }
        Ok(())
    }
}

fn leave_queue(shard: &mut Shard, backend: &Backend, tag: LockTag) {
    shard.get_mut(&tag).expect("the lock is waited for").leave_queue(backend);
    // A transaction's lock on its own ID is in the table only while it has waiters.
    let for_waiters = matches!(tag, LockTag::Transaction(_) | LockTag::VirtualTransaction { .. });
    if shard.get(&tag).is_some_and(|lock| lock.is_unused() || for_waiters && lock.queue.is_empty()) {
        shard.remove(&tag);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::BackendRegistry;
    use crate::locks::shard::start_waiting;

    #[test]
    fn the_likely_victim_is_the_waiter_in_the_cycle_whose_timeout_is_first() {
        let backends = Arc::<BackendRegistry>::default();
        let (locks, start) = (LockManager::new(backends.clone()), Instant::now());
        let all = [0, 1, 2].map(|pid| backends.add(pid));
        let victim = || locks.likely_deadlock_victim(&all[0]).map(|victim| victim.pid());
        for (waiter, holder) in [(0, 2), (1, 2), (2, 1)] {
            assert_eq!(victim(), None);
            let tag = LockTag::Transaction(Xid::new(holder as u64));
            locks.lock_shard(tag).entry(tag).or_default().grant(&all[holder], LockMode::Exclusive);
            start_waiting(&all[waiter], tag, LockMode::Share, start + Duration::from_millis(waiter as u64));
        }
        assert_eq!(victim(), Some(1));
        all[1].last_wait.lock().is_deadlock_checked = true;
        assert_eq!(victim(), Some(2));
        all[1].set_deadlock_timeout(Duration::from_millis(1001));
        assert_eq!(victim(), None);
    }
}
