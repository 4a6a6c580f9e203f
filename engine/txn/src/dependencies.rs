//! What a connection has built on that may not be durable yet. The README has the rules, under "Dependencies".

use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_buffer::Lsn;

use crate::backend::Backend;

/// Positions of commits. The methods of [`Backend`] with the same names explain them.
#[derive(Default)]
pub(crate) struct Dependencies {
    barrier: Position,
    observed: Position,
    revealed: Position,
    /// Commits met at rows. They count as revealed, unless [`Backend::change_blindly`] takes that back.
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
    /// The position that its next snapshot must include: its own last commit, and those it has observed.
    #[inline]
    pub fn dependency(&self) -> Lsn {
        self.barrier().max(self.observed())
    }

    /// The part of its dependency that must be durable before any snapshot is taken.
    #[inline]
    pub fn barrier(&self) -> Lsn {
        self.dependencies.barrier.get()
    }

    /// The highest commit of others that it has built on. Rows, errors and notices wait for it.
    #[inline]
    pub fn observed(&self) -> Lsn {
        self.dependencies.observed.get()
    }

    /// The highest of those that even a command tag could tell of.
    #[inline]
    pub fn revealed(&self) -> Lsn {
        self.dependencies.revealed.get().max(self.dependencies.met.get())
    }

    /// Remembers that this connection has built on the commit at `lsn`. Its next snapshot waits until that is durable.
    pub fn depend_on(&self, lsn: Lsn) {
        self.dependencies.barrier.raise(lsn);
        self.reveal(lsn);
    }

    /// Remembers that it has met the commit at `lsn` at a row that it locks or changes. Only its answers wait.
    #[inline]
    pub fn meet(&self, lsn: Lsn) {
        self.dependencies.observed.raise(lsn);
        self.dependencies.met.raise(lsn);
    }

    /// Runs the change of a row that the snapshot sees, and whose values go nowhere else. If it succeeds, it would have
    /// without the commits that it meets, so the command tag does not reveal them.
    ///
    /// # Errors
    /// Those of `change`.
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
