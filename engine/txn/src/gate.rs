//! Transactions on a standby. Its writer does not know of it, keeps no row versions for it and tells it of no locks. So records
//! are applied only while no session has a snapshot or a table, and the status pages alone say what has committed.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use redoubt_buffer::{Ceiling, Lsn, blocking};

use crate::backend::Backend;
use crate::manager::{Inner, TxnManager};
use crate::xid::Xid;

const OPEN: u8 = 0;
/// Only transactions that have begun get snapshots.
const DRAINING: u8 = 1;
/// Only who has a snapshot gets another.
const CLOSED: u8 = 2;
/// Sessions do not announce their transactions' ends, which would cost every server something.
const FIRST_LOOK: Duration = Duration::from_micros(100);

/// Keeps new snapshots back. It is always open on a writer and on its readers.
#[derive(Default)]
pub(crate) struct Gate {
    is_standby: AtomicBool,
    state: AtomicU8,
    /// Held unless it is open.
    bar: Mutex<()>,
}

impl Gate {
    /// The backend's snapshots, once it may add one.
    #[inline]
    pub(crate) fn pass<'a>(&self, backend: &'a Backend) -> MutexGuard<'a, Vec<(Lsn, Xid)>> {
        loop {
            let kept = backend.snapshots_to_extend();
            let state = self.state.load(Ordering::SeqCst);
            if state == OPEN || !kept.is_empty() || state == DRAINING && backend.held.lock().has_relation() {
                return kept;
            }
            drop(kept);
            blocking(|| drop(self.bar.lock()));
        }
    }
}

impl Inner {
    /// From this transaction on, the lack of a commit on the status pages does not mean a failure. Failures are not logged, so
    /// a standby knows of them only where its primary has cut the pages.
    pub(crate) fn first_in_doubt(&self) -> Option<Xid> {
        self.gate.is_standby.load(Ordering::Relaxed).then(|| self.status.first_uncut())
    }
}

impl TxnManager {
    /// Makes these a standby's transactions, before the first snapshot.
    pub fn begin_standby(&self) {
        self.inner.gate.is_standby.store(true, Ordering::Relaxed);
    }

    /// Whether a transaction that counts as failed here may still be running on a primary.
    pub fn is_in_doubt(&self, xid: Xid) -> bool {
        self.inner.first_in_doubt().is_some_and(|first| xid >= first)
    }

    /// Runs `apply` when the running transactions have ended. New ones wait meanwhile.
    ///
    /// # Errors
    /// The process ids of those that have not ended within `patience`. Nothing was applied.
    pub fn between_transactions<T>(
        &self,
        patience: Duration,
        apply: impl FnOnce() -> T,
    ) -> Result<T, Vec<i32>> {
        let (inner, begun) = (&self.inner, Instant::now());
        let _bar = inner.gate.bar.lock();
        inner.gate.state.store(DRAINING, Ordering::SeqCst);
        while !self.in_transactions().is_empty() && begun.elapsed() < patience {
            std::thread::park_timeout(FIRST_LOOK.max(begun.elapsed() / 4));
        }
        inner.gate.state.store(CLOSED, Ordering::SeqCst);
        let in_the_way = self.in_transactions();
        let applied = in_the_way.is_empty().then(apply).ok_or(in_the_way);
        for end in [&inner.next_xid, &inner.settled] {
            end.store(inner.space.ceiling(Ceiling::Xid), Ordering::Release);
        }
        inner.gate.state.store(OPEN, Ordering::SeqCst);
        applied
    }

    fn in_transactions(&self) -> Vec<i32> {
        let is_busy = |backend: &Backend| backend.xmin().is_some() || backend.held.lock().has_relation();
        self.backends().iter().filter(|backend| is_busy(backend)).map(|backend| backend.pid()).collect()
    }
}
