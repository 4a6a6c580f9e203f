//! Tracks the commits that a connection depends on and that may not be durable yet. The README has the rules, under
//! "Dependencies".

use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_buffer::Lsn;
use redoubt_error::PgResult;

use crate::backend::Backend;
use crate::transaction::Txn;

/// A procedure waits for one in this many of its commits. The row versions that the others replace cannot be pruned
/// until then.
const PASSED_COMMITS_PER_WAIT: u64 = 64;

/// The LSNs of the possibly non-durable commits that a connection depends on. They determine which of its snapshots and
/// responses must wait for durability.
#[derive(Default)]
pub(crate) struct CommitDependencies {
    snapshot_barrier_lsn: MonotonicLsn,
    observed_commit_lsn: MonotonicLsn,
    tag_dependency_lsn: MonotonicLsn,
    /// The highest LSN among the commits that the connection encountered on rows that it locked or modified. Even a
    /// command tag is not sent until that commit is durable. The exception is [`Backend::run_blind_write`], which
    /// restores this field's previous value after a successful change.
    row_commit_lsn: MonotonicLsn,
    /// The last commit that the connection has gone past; see [`Txn::commit_and_go_on`].
    passed_commit_lsn: MonotonicLsn,
    passed_commit_count: AtomicU64,
}

#[derive(Default)]
struct MonotonicLsn(AtomicU64);

impl MonotonicLsn {
    #[inline]
    fn get(&self) -> Lsn {
        Lsn::new(self.0.load(Ordering::Relaxed))
    }

    #[inline]
    fn raise_to(&self, lsn: Lsn) {
        if lsn > self.get() {
            self.0.fetch_max(lsn.get(), Ordering::Relaxed);
        }
    }
}

impl Backend {
    /// Returns the LSN that the connection's next snapshot must include: the highest of its own last commit and the
    /// other transactions' commits that it depends on.
    #[inline]
    pub fn dependency_lsn(&self) -> Lsn {
        self.durable_lsn_required_for_snapshot().max(self.observed_commit_lsn())
    }

    /// Returns the LSN that must be durable before the connection takes any snapshot.
    #[inline]
    pub fn durable_lsn_required_for_snapshot(&self) -> Lsn {
        self.dependencies.snapshot_barrier_lsn.get()
    }

    /// Returns the highest LSN of another transaction's commit that the connection depends on. Rows, errors and notices
    /// are not sent to the client until that commit is durable.
    #[inline]
    pub fn observed_commit_lsn(&self) -> Lsn {
        self.dependencies.observed_commit_lsn.get()
    }

    /// Returns the LSN that must be durable before even a command tag, such as `UPDATE 1`, is sent to the client. It is
    /// that of the latest commit by another transaction that could have affected the tag.
    #[inline]
    pub fn command_tag_dependency_lsn(&self) -> Lsn {
        self.dependencies.tag_dependency_lsn.get().max(self.dependencies.row_commit_lsn.get())
    }

    /// Records that this connection depends on the commit at `lsn`. Its next snapshot waits until that is durable.
    pub fn depend_on_commit(&self, lsn: Lsn) {
        self.dependencies.snapshot_barrier_lsn.raise_to(lsn);
        self.add_command_tag_dependency(lsn);
    }

    /// Records that this connection encountered the commit at `lsn` while locking or modifying a row. Responses to the
    /// client then wait until that commit is durable, but taking a snapshot does not.
    #[inline]
    pub fn record_row_commit_dependency(&self, lsn: Lsn) {
        self.dependencies.observed_commit_lsn.raise_to(lsn);
        self.dependencies.row_commit_lsn.raise_to(lsn);
    }

    /// Runs `change` as a blind write: it changes a row that is visible to the snapshot, and the row's values are used
    /// nowhere else.
    ///
    /// If such a change succeeds, it would also have succeeded without any non-durable commits that it encounters on
    /// the row. So its command tag need not wait for those commits to become durable.
    ///
    /// # Errors
    /// Returns any error from `change`.
    pub fn run_blind_write<E>(&self, change: impl FnOnce() -> Result<bool, E>) -> Result<bool, E> {
        let before = self.dependencies.row_commit_lsn.get();
        let is_changed = change()?;
        if is_changed {
            self.dependencies.row_commit_lsn.0.store(before.get(), Ordering::Relaxed);
        }
        Ok(is_changed)
    }

    pub(crate) fn add_command_tag_dependency(&self, lsn: Lsn) {
        self.dependencies.observed_commit_lsn.raise_to(lsn);
        self.dependencies.tag_dependency_lsn.raise_to(lsn);
    }

    pub(crate) fn record_own_commit(&self, lsn: Lsn) {
        self.dependencies.snapshot_barrier_lsn.raise_to(lsn);
    }

    fn record_passed_commit(&self, lsn: Lsn) {
        self.dependencies.passed_commit_lsn.raise_to(lsn);
        self.add_command_tag_dependency(lsn);
        let count = self.dependencies.passed_commit_count.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_multiple_of(PASSED_COMMITS_PER_WAIT) {
            self.record_own_commit(lsn);
        }
    }
}

impl Txn {
    /// Like [`Txn::commit`], for a procedure. Its next snapshots see the commit without waiting for it, as they see the
    /// commits that it has encountered on rows. Everything that leaves the server still waits.
    ///
    /// # Errors
    /// Same as [`Txn::commit`].
    pub fn commit_and_go_on(&self) -> PgResult<Lsn> {
        self.commit_and_record(Backend::record_passed_commit)
    }

    /// Whether a commit of [`Txn::commit_and_go_on`] is not durable yet.
    #[inline]
    pub fn has_passed_commit_in_flight(&self) -> bool {
        let passed = self.backend().dependencies.passed_commit_lsn.get();
        passed > Lsn::ZERO && passed > self.manager().space().pool().vdl()
    }

    /// Waits until the commits of [`Txn::commit_and_go_on`] are durable. Call this before anything whose result depends
    /// on that.
    ///
    /// # Errors
    /// Fails if this instance is fenced.
    pub fn wait_for_passed_commit(&self) -> PgResult<()> {
        self.manager().space().pool().wait_durable(self.backend().dependencies.passed_commit_lsn.get())
    }
}
