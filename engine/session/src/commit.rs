//! Transaction commit, and the LSN that must be durable before a client is told of a commit.
//!
//! Every transaction of a session commits in [`Session::end_transaction`], which advances the session's
//! [`DurabilityBarrier`]. The front end checks the barrier before each write to the client, so the code that builds
//! responses need not consider durability.

use crate::session::Session;
use redoubt_commands::ddl;
use redoubt_error::PgResult;
use redoubt_page::Lsn;
use redoubt_statement::block::BlockState;
use redoubt_statement::settings::Parameter;
use redoubt_txn::Backend;
use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// How long all commits are made synchronous after a statement has had to wait for another session's asynchronous
/// commit.
const FORCED_SYNC_COMMIT_DURATION_US: i64 = 1_000_000;
/// The log is flushed after this many commits that changed only temporary tables.
const TEMP_TABLE_COMMITS_PER_FLUSH: u8 = 64;

/// The LSN up to which the log must be durable before a session's output may be sent.
pub struct DurabilityBarrier(Arc<Backend>);

impl DurabilityBarrier {
    /// Returns the LSN that must be durable before output is sent. It covers the session's own commits and the commits
    /// of other sessions that it has observed.
    #[inline]
    pub fn required_lsn(&self) -> Lsn {
        self.0.acknowledged_lsn().max(self.0.observed_commit_lsn())
    }

    /// Returns the LSN that must be durable before a command tag, such as `UPDATE 3`, is sent. Unlike
    /// [`Self::required_lsn`], it leaves out those commits of other sessions that did not affect the row count in the
    /// tag.
    #[inline]
    pub fn required_lsn_for_command_tags(&self) -> Lsn {
        self.0.acknowledged_lsn().max(self.0.command_tag_dependency_lsn())
    }

    /// Whether the session may hold row locks, in which case delaying it also delays other sessions.
    #[inline]
    pub fn may_hold_row_locks(&self) -> bool {
        self.0.top_xid().is_some()
    }
}

/// Tracks commits made under `synchronous_commit = off`.
///
/// A statement that starts after such a commit was acknowledged must see it. Snapshots only see durable commits, so the
/// statement has to wait for a flush. On a busy server, making commits synchronous for a while is cheaper than those
/// waits.
#[derive(Default)]
pub(crate) struct AsynchronousCommits {
    last_commit_lsn: AtomicU64,
    suspended_until_us: AtomicI64,
}

impl AsynchronousCommits {
    fn record(&self, lsn: Lsn) {
        self.last_commit_lsn.fetch_max(lsn.get(), Ordering::Release);
    }
}

impl crate::Instance {
    /// Returns the LSN of the last commit that was acknowledged without waiting for durability.
    pub fn last_asynchronous_commit_lsn(&self) -> Lsn {
        Lsn::new(self.asynchronous_commits.last_commit_lsn.load(Ordering::Acquire))
    }
}

/// The values of `synchronous_commit` that behave differently in Redoubt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SynchronousCommit {
    Off,
    On,
    RemoteApply,
}

/// Where a transaction commits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommitPlace {
    /// At the end of a client's statement.
    TopLevel,
    /// In a procedure or a DO block, which then goes on.
    InProcedure,
}

impl Session {
    /// Returns a handle to the LSN that must be durable before this session's output may be sent. The connection waits
    /// for that LSN before each write to the client.
    pub fn durability_barrier(&self) -> DurabilityBarrier {
        DurabilityBarrier(self.info.backend.clone())
    }

    /// Commits the current transaction, if there is one, and returns the commit's LSN.
    pub(crate) fn commit(&mut self) -> PgResult<Option<Lsn>> {
        self.portals.clear();
        if self.txn.get().is_none() {
            // A SET can run without a transaction. Commit it, so that a later failure does not roll it back.
            self.end_settings_level(u32::from(self.transaction_block.state() != BlockState::Idle), true);
            return Ok(None);
        }
        let committed = self.end_transaction(CommitPlace::TopLevel);
        self.txn = OnceCell::new();
        if committed.is_err() {
            self.transaction_block.reset();
        }
        committed.map(Some)
    }

    /// Commits the transaction, but leaves the ended transaction in `self.txn`.
    pub(crate) fn end_transaction(&self, place: CommitPlace) -> PgResult<Lsn> {
        if let Err(error) = self.prepare_to_commit() {
            self.roll_back_transaction(0);
            return Err(error);
        }
        let level = u32::from(self.transaction_block.state() != BlockState::Idle);
        self.large_objects.take();
        self.close_sequences(true);
        let frees_space =
            self.space_freeing_xid.take().is_some_and(|xid| self.info.backend.top_xid() == Some(xid));
        let _freeing = frees_space.then(redoubt_buffer::SpaceReclaimGuard::begin);
        let pending = self.catalog.begin_commit();
        let changed_catalogs = pending.is_some();
        // Read the setting after deferred triggers, which may change it, and before SET LOCAL values are reverted.
        let synchronous = self.synchronous_commit(changed_catalogs);
        let has_written = self.info.backend.top_xid().is_some();
        if let Some(sequence) = self
            .sequence_wait_tracker
            .borrow_mut()
            .take_sequence_to_prelog(self.info.backend.local_xid(), has_written)
        {
            let _commits_go_on_waiting = self.instance.prelogged_sequences.add(self.txns().space(), sequence);
        }
        // Notifications must be delivered in commit order.
        let instance = self.has_notified().then(|| self.instance.clone());
        let order = instance.as_ref().map(|instance| instance.notifications.lock_commit_order());
        let admitted = if order.is_some() { self.instance.check_accepts_notifications() } else { Ok(()) };
        let goes_on = place == CommitPlace::InProcedure
            && has_written
            && synchronous != SynchronousCommit::RemoteApply
            && self.has_client
            && !changed_catalogs;
        let txn = self.tx().txn();
        match admitted.and_then(|()| if goes_on { txn.commit_and_go_on() } else { txn.commit() }) {
            Ok(lsn) => {
                if goes_on {
                    self.instance.request_flush(lsn);
                }
                match synchronous {
                    SynchronousCommit::Off if has_written => self.instance.asynchronous_commits.record(lsn),
                    SynchronousCommit::Off => {}
                    SynchronousCommit::On | SynchronousCommit::RemoteApply => {
                        self.info.backend.record_acknowledged_lsn(lsn)
                    }
                }
                self.apply_notify_actions(lsn);
                drop(order);
                if has_written && self.info.backend.last_temporary_commit_lsn() > lsn {
                    self.count_temp_commit_and_maybe_flush();
                }
                self.info.shared.metrics.count_commit();
                redoubt_buffer::UsageCounter::Commits.record(1);
                self.tx().publish_changes(0, true);
                if let Some(pending) = pending {
                    pending.mark_committed(lsn);
                }
                self.catalog.on_transaction_end();
                self.end_settings_level(level, true);
                if changed_catalogs {
                    self.instance.subscriptions.wake_launcher();
                    self.free_dropped_storage();
                }
                if has_written && synchronous == SynchronousCommit::RemoteApply {
                    self.wait_for_readers_to_apply(lsn);
                }
                self.throttle_after_transaction(has_written);
                Ok(lsn)
            }
            Err(error) => {
                drop((pending, order));
                self.roll_back_transaction(level);
                Err(error)
            }
        }
    }

    /// Does the work before a commit that may still fail.
    fn prepare_to_commit(&self) -> PgResult<()> {
        self.finish_deferred_work()?;
        if !self.state.temporary_objects.on_commit_actions.borrow().is_empty() {
            ddl::run_on_commit_actions(self.tx())?;
        }
        self.tx().check_statements_ended()?;
        self.check_moment_is_unchanged()?;
        self.record_origin_progress()?;
        if self.foreign_connections.has_remote_transaction() {
            self.tx().txn().wait_for_observed_commits()?;
        }
        self.stop_transaction_timer()?;
        self.check_notify_queue()?;
        self.foreign_connections.commit()
    }

    /// Applies write throttling at the end of a transaction. After a read-only transaction or a rollback the wait is
    /// brief, because these must finish even while the log is stalled.
    #[inline]
    pub(crate) fn throttle_after_transaction(&self, has_committed_writes: bool) {
        let gives_up = || !has_committed_writes || self.info.backend.interrupts().is_pending();
        self.txns().space().pool().throttle_after_transaction(gives_up);
    }

    /// Counts a commit that changed only temporary tables, and periodically flushes the log. No session waits for such
    /// commits, but their dead row versions can only be pruned once the commits are durable.
    fn count_temp_commit_and_maybe_flush(&self) {
        let unsent = (self.unflushed_temp_commit_count.get() + 1) % TEMP_TABLE_COMMITS_PER_FLUSH;
        self.unflushed_temp_commit_count.set(unsent);
        if unsent == 0 {
            self.instance.request_flush(self.info.backend.last_temporary_commit_lsn());
        }
    }

    /// Ensures that the next snapshot includes every commit that has been acknowledged to a client.
    pub(crate) fn add_dependency_on_async_commits(&self) {
        let commits = &self.instance.asynchronous_commits;
        let last = self.instance.last_asynchronous_commit_lsn();
        if last > self.info.backend.dependency_lsn() && last > self.instance.durable_lsn() {
            self.info.backend.depend_on_commit(last);
            let until_us = self.info.statement_timestamp_us + FORCED_SYNC_COMMIT_DURATION_US;
            commits.suspended_until_us.store(until_us, Ordering::Relaxed);
        }
    }

    /// Returns the effective `synchronous_commit` mode. A commit that changes a cached catalog is always synchronous:
    /// snapshots see only durable commits, and logins and background workers must see the change too.
    fn synchronous_commit(&self, changes_catalogs: bool) -> SynchronousCommit {
        let suspended_until_us = &self.instance.asynchronous_commits.suspended_until_us;
        let is_suspended = || self.info.statement_timestamp_us < suspended_until_us.load(Ordering::Relaxed);
        match &*self.settings.text(Parameter::SynchronousCommit) {
            "off" if self.has_client && !changes_catalogs && !is_suspended() => SynchronousCommit::Off,
            "remote_apply" if self.has_client => SynchronousCommit::RemoteApply,
            _ => SynchronousCommit::On,
        }
    }
}
