//! Advisory locks while sessions move. Both instances are *frozen*: they grant none, from before the holders give theirs up on
//! one until they have them again on the other.

use crate::{Instance, Session};
use parking_lot::{Condvar, Mutex};
use redoubt_buffer::Wait;
use redoubt_error::{PgError, PgResult, code};
use redoubt_txn::{Backend, LockInfo, LockLife, LockMode, LockOutcome, LockTag, LockWait};
use rustc_hash::{FxHashMap, FxHashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How often a waiting request looks for interrupts.
const LOOK_AROUND: Duration = Duration::from_millis(20);

/// A lock, and how often its session has acquired it.
pub(crate) type MovedLock = (LockTag, LockMode, u32);

#[derive(Default)]
pub(crate) struct Freeze {
    is_on: AtomicBool,
    held: Mutex<Held>,
    thawed: Condvar,
}

/// The advisory locks at the beginning of the freeze.
#[derive(Default)]
struct Held {
    by_process: FxHashMap<i32, Vec<(LockTag, LockMode)>>,
    by_tag: FxHashMap<LockTag, LockMode>,
}

impl Freeze {
    /// Waits while it lasts.
    pub(super) fn wait(&self, backend: &Backend) -> PgResult<()> {
        let is_on = || self.is_on.load(Ordering::SeqCst);
        while is_on() {
            backend.check_for_interrupts()?;
            Wait::SyncRep
                .blocking(|| self.thawed.wait_while_for(&mut self.held.lock(), |_| is_on(), LOOK_AROUND));
        }
        Ok(())
    }
}

impl Instance {
    /// Has every request for an advisory lock wait, until [`Instance::thaw_advisory_locks`].
    pub fn freeze_advisory_locks(&self) {
        self.advisory_freeze.is_on.store(true, Ordering::SeqCst);
        let mut held = Held::default();
        for LockInfo { tag, mode, backend, .. } in self.advisory_locks().filter(|lock| lock.granted) {
            held.by_process.entry(backend.pid()).or_default().push((tag, mode));
            held.by_tag.entry(tag).and_modify(|strongest| *strongest = mode.max(*strongest)).or_insert(mode);
        }
        *self.advisory_freeze.held.lock() = held;
    }

    /// Grants advisory locks again.
    pub fn thaw_advisory_locks(&self) {
        self.advisory_freeze.is_on.store(false, Ordering::SeqCst);
        *self.advisory_freeze.held.lock() = Held::default();
        self.advisory_freeze.thawed.notify_all();
    }

    /// How many sessions hold advisory locks; nothing while any waits for one.
    pub fn uncontended_advisory_holders(&self) -> Option<usize> {
        let holders = self.advisory_locks().map(|lock| lock.granted.then(|| lock.backend.pid()));
        Some(holders.collect::<Option<FxHashSet<_>>>()?.len())
    }

    fn advisory_locks(&self) -> impl Iterator<Item = LockInfo> {
        let all = self.shared.engine.txns().locks().list().into_iter();
        all.filter(|lock| matches!(lock.tag, LockTag::Advisory { .. }))
    }
}

impl Session {
    /// Whether it holds locks that outlast transactions.
    pub fn has_session_locks(&self) -> bool {
        self.facts.backend.has_session_locks()
    }

    /// Releases and returns the locks that it had when its instance froze.
    pub(crate) fn give_up_advisory_locks(&self) -> Vec<MovedLock> {
        let held = self.instance.advisory_freeze.held.lock().by_process.remove(&self.process_id());
        let release = |(tag, mode)| {
            let count =
                (0..).take_while(|_| self.txns().locks().release_one(&self.facts.backend, tag, mode)).count();
            (tag, mode, count as u32)
        };
        held.into_iter().flatten().map(release).filter(|(_, _, count)| *count > 0).collect()
    }

    /// On a frozen instance. A lock that one of its own sessions held into the freeze is in the way even if it has been
    /// released since, because its holder may have written under it.
    pub(crate) fn take_advisory_locks(&self, locks: &[MovedLock]) -> PgResult<()> {
        let taken =
            || PgError::new(code::LOCK_NOT_AVAILABLE, "advisory lock held by a session of the next instance");
        for &(tag, mode, count) in locks {
            if self
                .instance
                .advisory_freeze
                .held
                .lock()
                .by_tag
                .get(&tag)
                .is_some_and(|held| held.conflicts_with(mode))
            {
                return Err(taken());
            }
            for _ in 0..count {
                let outcome = self.txns().locks().acquire(
                    &self.facts.backend,
                    tag,
                    mode,
                    LockLife::Session,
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
