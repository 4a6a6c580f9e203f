//! Transfers advisory locks when sessions move to another instance. The sessions release their locks on the old
//! instance and reacquire them on the new one. Throughout that time both instances are *frozen*: they grant no other
//! advisory locks.

use crate::{Instance, Session};
use parking_lot::{Condvar, Mutex};
use redoubt_buffer::WaitEvent;
use redoubt_error::{PgError, PgResult, code};
use redoubt_txn::{Backend, LockInfo, LockMode, LockOutcome, LockScope, LockTag, LockWait};
use rustc_hash::{FxHashMap, FxHashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How often a waiting lock request checks for interrupts.
const INTERRUPT_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// An advisory lock of a session that is moving to another instance: its tag, its mode, and the number of times that
/// the session has acquired it.
pub(crate) type MovedLock = (LockTag, LockMode, u32);

#[derive(Default)]
pub(crate) struct AdvisoryLockFreeze {
    is_frozen: AtomicBool,
    locks_at_freeze: Mutex<AdvisoryLocksAtFreeze>,
    unfrozen_condvar: Condvar,
}

/// The advisory locks that were held when the instance stopped granting them in order to move sessions.
#[derive(Default)]
struct AdvisoryLocksAtFreeze {
    by_process: FxHashMap<i32, Vec<(LockTag, LockMode)>>,
    by_tag: FxHashMap<LockTag, LockMode>,
}

impl AdvisoryLockFreeze {
    /// Blocks while the instance grants no advisory locks because sessions are being moved.
    pub(super) fn wait_while_frozen(&self, backend: &Backend) -> PgResult<()> {
        let is_on = || self.is_frozen.load(Ordering::SeqCst);
        while is_on() {
            backend.check_for_interrupts()?;
            WaitEvent::SyncRep.report_while_blocking(|| {
                self.unfrozen_condvar.wait_while_for(
                    &mut self.locks_at_freeze.lock(),
                    |_| is_on(),
                    INTERRUPT_CHECK_INTERVAL,
                )
            });
        }
        Ok(())
    }
}

impl Instance {
    /// Blocks all advisory lock requests until [`Instance::thaw_advisory_locks`] is called.
    pub fn freeze_advisory_locks(&self) {
        self.advisory_freeze.is_frozen.store(true, Ordering::SeqCst);
        let mut held = AdvisoryLocksAtFreeze::default();
        for LockInfo { tag, mode, backend, .. } in self.advisory_locks().filter(|lock| lock.granted) {
            held.by_process.entry(backend.pid()).or_default().push((tag, mode));
            held.by_tag.entry(tag).and_modify(|strongest| *strongest = mode.max(*strongest)).or_insert(mode);
        }
        *self.advisory_freeze.locks_at_freeze.lock() = held;
    }

    /// Resumes granting advisory locks after [`Instance::freeze_advisory_locks`].
    pub fn thaw_advisory_locks(&self) {
        self.advisory_freeze.is_frozen.store(false, Ordering::SeqCst);
        *self.advisory_freeze.locks_at_freeze.lock() = AdvisoryLocksAtFreeze::default();
        self.advisory_freeze.unfrozen_condvar.notify_all();
    }

    /// Returns the number of sessions that hold advisory locks, or `None` if any session is waiting for one.
    pub fn advisory_holder_count_if_no_waiters(&self) -> Option<usize> {
        let holders = self.advisory_locks().map(|lock| lock.granted.then(|| lock.backend.pid()));
        Some(holders.collect::<Option<FxHashSet<_>>>()?.len())
    }

    fn advisory_locks(&self) -> impl Iterator<Item = LockInfo> {
        let all = self.shared.engine.txns().locks().list_locks().into_iter();
        all.filter(|lock| matches!(lock.tag, LockTag::Advisory { .. }))
    }
}

impl Session {
    /// Whether the session holds session-level locks.
    pub fn has_session_locks(&self) -> bool {
        self.info.backend.has_session_locks()
    }

    /// Releases and returns the session's advisory locks, so that it can move to another instance. This covers the
    /// locks that it held when this instance stopped granting advisory locks.
    pub(crate) fn release_advisory_locks_for_move(&self) -> Vec<MovedLock> {
        let held = self.instance.advisory_freeze.locks_at_freeze.lock().by_process.remove(&self.process_id());
        let release = |(tag, mode)| {
            let count = (0..)
                .take_while(|_| self.txns().locks().release_session_lock(&self.info.backend, tag, mode))
                .count();
            (tag, mode, count as u32)
        };
        held.into_iter().flatten().map(release).filter(|(_, _, count)| *count > 0).collect()
    }

    /// Reacquires a moved session's advisory locks on its new instance, which has paused granting advisory locks for
    /// the move. Fails if a local session held a conflicting lock when that pause began, even one released since,
    /// because its holder may have written data under it.
    pub(crate) fn reacquire_advisory_locks(&self, locks: &[MovedLock]) -> PgResult<()> {
        let taken =
            || PgError::new(code::LOCK_NOT_AVAILABLE, "advisory lock held by a session of the next instance");
        for &(tag, mode, count) in locks {
            if self
                .instance
                .advisory_freeze
                .locks_at_freeze
                .lock()
                .by_tag
                .get(&tag)
                .is_some_and(|held| held.conflicts_with(mode))
            {
                return Err(taken());
            }
            for _ in 0..count {
                let outcome = self.txns().locks().acquire(
                    &self.info.backend,
                    tag,
                    mode,
                    LockScope::Session,
                    LockWait::NoWait,
                )?;
                if outcome == LockOutcome::NotAvailable {
                    return Err(taken());
                }
            }
        }
        Ok(())
    }
}
