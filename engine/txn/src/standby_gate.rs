//! Transactions on a standby. Unlike for a read replica, the writer retains no row versions for a standby and sends it
//! no locks, because it is not aware of the standby. Records are therefore applied only while no session holds a
//! snapshot or a table lock. Commit status comes only from the status pages.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use redoubt_buffer::{ReservedIdKind, run_blocking};

use crate::backend::Backend;
use crate::horizon::HeldSnapshot;
use crate::manager::{TxnManager, TxnManagerState};
use crate::xid::Xid;

const GATE_OPEN: u8 = 0;
/// The state of a standby's [`SnapshotGate`] in which only transactions that have already begun may take snapshots.
const GATE_DRAINING: u8 = 1;
/// The state of a standby's [`SnapshotGate`] in which only backends that already hold a snapshot may take another.
const GATE_CLOSED: u8 = 2;
/// The initial interval at which running transactions are polled to see whether they have ended. Sessions do not signal
/// the end of a transaction, because that would add overhead on every server, not only on standbys.
const INITIAL_POLL_INTERVAL: Duration = Duration::from_micros(100);

/// Blocks new snapshots while a standby applies redo records. The gate is always open on a writer and on its read
/// replicas.
#[derive(Default)]
pub(crate) struct SnapshotGate {
    is_standby: AtomicBool,
    state: AtomicU8,
    /// A mutex that is held while new snapshots are blocked. A backend that needs a snapshot waits by locking it.
    snapshot_blocking_lock: Mutex<()>,
}

impl SnapshotGate {
    /// Waits until the standby allows this backend to take a snapshot. Returns the backend's list of snapshots, locked
    /// so that the new one can be added.
    #[inline]
    pub(crate) fn wait_until_snapshot_allowed<'a>(
        &self,
        backend: &'a Backend,
    ) -> MutexGuard<'a, Vec<HeldSnapshot>> {
        loop {
            let kept = backend.lock_snapshots_for_add();
            let state = self.state.load(Ordering::SeqCst);
            if state == GATE_OPEN
                || !kept.is_empty()
                || state == GATE_DRAINING && backend.held_locks.lock().has_relation_lock()
            {
                return kept;
            }
            drop(kept);
            run_blocking(|| drop(self.snapshot_blocking_lock.lock()));
        }
    }
}

impl TxnManagerState {
    /// On a standby, returns the first transaction ID that may still be running on the primary. Aborts are not logged,
    /// so a transaction without a commit may be either aborted or running. It is known to have ended only once the
    /// primary has truncated its status page.
    pub(crate) fn first_in_doubt_xid(&self) -> Option<Xid> {
        self.snapshot_gate.is_standby.load(Ordering::Relaxed).then(|| self.status_log.first_untruncated_xid())
    }
}

impl TxnManager {
    /// Switches this transaction manager to standby mode. Must be called before the first snapshot.
    pub fn begin_standby(&self) {
        self.inner.snapshot_gate.is_standby.store(true, Ordering::Relaxed);
    }

    /// Whether a transaction that appears aborted on this standby may still be running on the primary.
    pub fn is_in_doubt(&self, xid: Xid) -> bool {
        self.inner.first_in_doubt_xid().is_some_and(|first| xid >= first)
    }

    /// Runs `apply` once the running transactions have ended. New transactions wait in the meantime.
    ///
    /// # Errors
    /// Returns the process IDs of the transactions that did not end within `timeout`. In that case `apply` was not run.
    pub fn run_with_no_active_transactions<T>(
        &self,
        timeout: Duration,
        apply: impl FnOnce() -> T,
    ) -> Result<T, Vec<i32>> {
        let (inner, begun) = (&self.inner, Instant::now());
        let _bar = inner.snapshot_gate.snapshot_blocking_lock.lock();
        inner.snapshot_gate.state.store(GATE_DRAINING, Ordering::SeqCst);
        while !self.pids_in_transaction().is_empty() && begun.elapsed() < timeout {
            std::thread::park_timeout(INITIAL_POLL_INTERVAL.max(begun.elapsed() / 4));
        }
        inner.snapshot_gate.state.store(GATE_CLOSED, Ordering::SeqCst);
        let in_the_way = self.pids_in_transaction();
        let applied = in_the_way.is_empty().then(apply).ok_or(in_the_way);
        for end in [&inner.next_xid, &inner.settled_watermark] {
            end.store(inner.space.reserved_id_limit(ReservedIdKind::Xid), Ordering::Release);
        }
        inner.snapshot_gate.state.store(GATE_OPEN, Ordering::SeqCst);
        applied
    }

    fn pids_in_transaction(&self) -> Vec<i32> {
        let is_busy =
            |backend: &Backend| backend.xmin().is_some() || backend.held_locks.lock().has_relation_lock();
        self.backends().iter().filter(|backend| is_busy(backend)).map(|backend| backend.pid()).collect()
    }
}
