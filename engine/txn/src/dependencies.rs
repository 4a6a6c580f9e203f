//! Tracks the commits that a connection depends on and that may not be durable yet. The README has the rules, under
//! "Dependencies".

use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_buffer::Lsn;

use crate::backend::Backend;

/// The commit LSNs that a connection depends on. The corresponding methods of [`Backend`] explain each.
#[derive(Default)]
pub(crate) struct Dependencies {
    barrier: Position,
    observed: Position,
    revealed: Position,
    /// The highest commit encountered on a row. It counts as revealed, unless [`Backend::run_blind_write`] resets it.
    met: Position,
}

#[derive(Default)]
struct Position(AtomicU64);

impl Position {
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
    pub fn dependency(&self) -> Lsn {
        self.barrier().max(self.observed())
    }

    /// Returns the LSN that must be durable before the connection takes any snapshot.
    #[inline]
    pub fn barrier(&self) -> Lsn {
        self.dependencies.barrier.get()
    }

    /// Returns the highest commit of another transaction that the connection depends on. Rows, errors and notices are
    /// not sent until it is durable.
    #[inline]
    pub fn observed(&self) -> Lsn {
        self.dependencies.observed.get()
    }

    /// Returns the highest observed commit whose effects even a command tag could reveal.
    #[inline]
    pub fn revealed(&self) -> Lsn {
        self.dependencies.revealed.get().max(self.dependencies.met.get())
    }

    /// Records that this connection depends on the commit at `lsn`. Its next snapshot waits until that is durable.
    pub fn depend_on(&self, lsn: Lsn) {
        self.dependencies.barrier.raise(lsn);
        self.reveal(lsn);
    }

    /// Records that the connection encountered the commit at `lsn` on a row that it locks or modifies. Only its
    /// responses wait for that commit, not its snapshots.
    #[inline]
    pub fn meet(&self, lsn: Lsn) {
        self.dependencies.observed.raise(lsn);
        self.dependencies.met.raise(lsn);
    }

    /// Runs `change`, which modifies a row that is visible to the snapshot and whose values are not used elsewhere. If
    /// it succeeds, it would also have succeeded without the commits that it encounters, so the command tag does not
    /// reveal them.
    ///
    /// # Errors
    /// Returns any error from `change`.
    pub fn change_blindly<E>(&self, change: impl FnOnce() -> Result<bool, E>) -> Result<bool, E> {
        let before = self.dependencies.met.get();
        let is_changed = change()?;
        if is_changed {
            self.dependencies.met.0.store(before.get(), Ordering::Relaxed);
        }
        Ok(is_changed)
    }

    pub(crate) fn reveal(&self, lsn: Lsn) {
        self.dependencies.observed.raise(lsn);
        self.dependencies.revealed.raise(lsn);
    }

    pub(crate) fn note_own_commit(&self, lsn: Lsn) {
        self.dependencies.barrier.raise(lsn);
    }
}
