//! Tracks the commits that a connection depends on and that may not be durable yet. The README has the rules, under
//! "Dependencies".

use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_buffer::Lsn;

use crate::backend::Backend;

/// The commit LSNs that a connection depends on. The corresponding methods of [`Backend`] explain each.
#[derive(Default)]
pub(crate) struct Dependencies {
    barrier: MonotonicLsn,
    observed: MonotonicLsn,
    revealed: MonotonicLsn,
    /// The highest commit encountered on a row. It counts as revealed, unless [`Backend::run_blind_write`] resets it.
    encountered: MonotonicLsn,
}

#[derive(Default)]
struct MonotonicLsn(AtomicU64);

impl MonotonicLsn {
    #[inline]
    fn get(&self) -> Lsn {
        Lsn::new(self.0.load(Ordering::Relaxed))
    }

    #[inline]
    fn raise(&self, lsn: Lsn) {
        if lsn > self.get() {
            self.0.fetch_max(lsn.get(), Ordering::Relaxed);
        }
    }
}

impl Backend {
    /// Returns the LSN that the connection's next snapshot must include: its own last commit, and the commits that it
    /// has observed.
    #[inline]
    pub fn dependency_lsn(&self) -> Lsn {
        self.snapshot_barrier_lsn().max(self.observed_lsn())
    }

    /// Returns the LSN that must be durable before the connection takes any snapshot.
    #[inline]
    pub fn snapshot_barrier_lsn(&self) -> Lsn {
        self.dependencies.barrier.get()
    }

    /// Returns the highest commit of another transaction that the connection depends on. Rows, errors and notices are
    /// not sent until it is durable.
    #[inline]
    pub fn observed_lsn(&self) -> Lsn {
        self.dependencies.observed.get()
    }

    /// Returns the highest observed commit whose effects even a command tag could reveal.
    #[inline]
    pub fn revealed_lsn(&self) -> Lsn {
        self.dependencies.revealed.get().max(self.dependencies.encountered.get())
    }

    /// Records that this connection depends on the commit at `lsn`. Its next snapshot waits until that is durable.
    pub fn depend_on(&self, lsn: Lsn) {
        self.dependencies.barrier.raise(lsn);
        self.mark_revealed(lsn);
    }

    /// Records that the connection encountered the commit at `lsn` on a row that it locks or modifies. Only its
    /// responses wait for that commit, not its snapshots.
    #[inline]
    pub fn depend_on_row_commit(&self, lsn: Lsn) {
        self.dependencies.observed.raise(lsn);
        self.dependencies.encountered.raise(lsn);
    }

    /// Runs `change`, which modifies a row that is visible to the snapshot and whose values are not used elsewhere. If
    /// it succeeds, it would also have succeeded without the commits that it encounters, so the command tag does not
    /// reveal them.
    ///
    /// # Errors
    /// Returns any error from `change`.
    pub fn run_blind_write<E>(&self, change: impl FnOnce() -> Result<bool, E>) -> Result<bool, E> {
        let before = self.dependencies.encountered.get();
        let is_changed = change()?;
        if is_changed {
            self.dependencies.encountered.0.store(before.get(), Ordering::Relaxed);
        }
        Ok(is_changed)
    }

    pub(crate) fn mark_revealed(&self, lsn: Lsn) {
        self.dependencies.observed.raise(lsn);
        self.dependencies.revealed.raise(lsn);
    }

    pub(crate) fn record_own_commit(&self, lsn: Lsn) {
        self.dependencies.barrier.raise(lsn);
    }
}
