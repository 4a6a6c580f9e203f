//! Commits, and what must be durable before a client hears of them.
//!
//! Every transaction of a session commits in [`Session::end_transaction`], which raises the session's [`Hold`]. The
//! front end reads the hold each time it writes, so the code that makes an answer knows nothing of durability.

use crate::session::Session;
use redoubt_commands::ddl;
use redoubt_error::PgResult;
use redoubt_page::Lsn;
use redoubt_statement::block::State;
use redoubt_statement::settings::Parameter;
use redoubt_txn::Backend;
use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// How long all commits are synchronous after a statement had to wait for another session's asynchronous one.
const SYNCHRONOUS_FOR_US: i64 = 1_000_000;
/// After so many commits of temporary tables the log is sent.
const TEMPORARY_COMMITS_TOGETHER: u8 = 64;

/// How far the log must be durable before a session's output may leave.
pub struct Hold(Arc<Backend>);

impl Hold {
    /// Covers the session's own commits and those of others that it has observed.
    #[inline]
    pub fn position(&self) -> Lsn {
        self.0.acknowledged().max(self.0.observed())
    }

    /// Leaves out the commits that had no bearing on how many rows were changed.
    #[inline]
    pub fn position_of_tags(&self) -> Lsn {
        self.0.acknowledged().max(self.0.revealed())
    }

    /// Whether the session may have rows locked, so that others wait as long as it does.
    #[inline]
    pub fn is_urgent(&self) -> bool {
        self.0.top_xid().is_some()
    }
}

/// Commits under `synchronous_commit = off`. A statement that begins after one was answered must see it, and snapshots
/// see only what is durable, so the statement waits. On a busy server it is cheaper that the committers wait.
#[derive(Default)]
pub(crate) struct AsynchronousCommits {
    last: AtomicU64,
    suspended_until_us: AtomicI64,
}

impl AsynchronousCommits {
    fn note(&self, lsn: Lsn) {
        self.last.fetch_max(lsn.get(), Ordering::Release);
    }
}

impl crate::Instance {
    /// The last commit that was answered without waiting for it to be durable.
    pub fn last_asynchronous_commit(&self) -> Lsn {
        Lsn::new(self.asynchronous_commits.last.load(Ordering::Acquire))
    }
}

/// The values of `synchronous_commit` that differ here.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SynchronousCommit {
    Off,
    On,
    RemoteApply,
}

impl Session {
    /// What the front end waits for before each write to the client.
    pub fn hold(&self) -> Hold {
        Hold(self.facts.backend.clone())
    }

    /// Commits the transaction, if one runs. Returns the commit's place in the log.
    pub(crate) fn commit(&mut self) -> PgResult<Option<Lsn>> {
        self.portals.clear();
        if self.txn.get().is_none() {
            // A SET needs no transaction; a later failure must not take it back.
            self.end_settings_level(u32::from(self.block.state() != State::Idle), true);
            return Ok(None);
        }
        let committed = self.end_transaction();
        self.txn = OnceCell::new();
        if committed.is_err() {
            self.block.reset();
        }
        committed.map(Some)
    }

    /// Commits the transaction, and leaves it there, ended.
    pub(crate) fn end_transaction(&self) -> PgResult<Lsn> {
        let ready = self.finish_deferred_work().and_then(|()| {
            let has_actions = !self.state.temporary.on_commit.borrow().is_empty();
            if has_actions { ddl::act_on_commit(self.tx()) } else { Ok(()) }
        });
        let ready = ready.and_then(|()| self.tx().check_statements_ended());
        let ready = ready.and_then(|()| self.record_origin_progress());
        let ready = ready.and_then(|()| match self.foreign.are_in_use() {
            true => self.tx().txn().wait_for_observed(),
            false => Ok(()),
        });
        let ready = ready.and_then(|()| self.stop_transaction_timer());
        if let Err(error) =
            ready.and_then(|()| self.check_notify_queue()).and_then(|()| self.foreign.commit())
        {
            self.undo(0);
            return Err(error);
        }
        let level = u32::from(self.block.state() != State::Idle);
        self.large_objects.take();
        let frees_space =
            self.freeing_xid.take().is_some_and(|xid| self.facts.backend.top_xid() == Some(xid));
        let _freeing = frees_space.then(redoubt_buffer::FreeingSpace::begin);
        let pending = self.catalog.begin_commit();
        let changed_catalogs = pending.is_some();
        // After deferred triggers, which may set it, and before SET LOCAL ends.
        let synchronous = self.synchronous_commit(changed_catalogs);
        let has_written = self.facts.backend.top_xid().is_some();
        if let Some(sequence) =
            self.unlisted_sequences.borrow_mut().take(self.facts.backend.local_xid(), has_written)
        {
            let _commits_go_on_waiting = self.instance.logged_ahead.add(self.txns().space(), sequence);
        }
        // Notifications arrive in the order of their commits.
        let instance = self.has_notified().then(|| self.instance.clone());
        let order = instance.as_ref().map(|instance| instance.notifications.lock_commit_order());
        let admitted = if order.is_some() { self.instance.check_accepts_notifications() } else { Ok(()) };
        match admitted.and_then(|()| self.tx().txn().commit()) {
            Ok(lsn) => {
                match synchronous {
                    SynchronousCommit::Off if has_written => self.instance.asynchronous_commits.note(lsn),
                    SynchronousCommit::Off => {}
                    SynchronousCommit::On | SynchronousCommit::RemoteApply => {
                        self.facts.backend.acknowledge(lsn)
                    }
                }
                self.apply_notify_actions(lsn);
                drop(order);
                if has_written && self.facts.backend.last_temporary_commit() > lsn {
                    self.count_temporary_commit();
                }
                self.facts.shared.measures.committed();
                redoubt_buffer::Count::Commits.note(1);
                self.tx().publish_changes(0, true);
                if let Some(pending) = pending {
                    pending.committed(lsn);
                }
                self.catalog.transaction_ended();
                self.end_settings_level(level, true);
                if changed_catalogs {
                    self.instance.subscriptions.look_again();
                    self.sweep_storage();
                }
                if has_written && synchronous == SynchronousCommit::RemoteApply {
                    self.wait_for_readers(lsn);
                }
                self.throttle_after_transaction(has_written);
                Ok(lsn)
            }
            Err(error) => {
                drop((pending, order));
                self.undo(level);
                Err(error)
            }
        }
    }

    /// A query or a rollback waits only for a moment, because it must end also while the log stands still.
    #[inline]
    pub(crate) fn throttle_after_transaction(&self, has_committed_writes: bool) {
        let gives_up = || !has_committed_writes || self.facts.backend.interrupts().is_pending();
        self.txns().space().pool().throttle_after_transaction(gives_up);
    }

    /// Nobody waits for such commits, but the row versions that they leave behind are pruned only once they are durable.
    fn count_temporary_commit(&self) {
        let unsent = (self.unsent_temporary_commits.get() + 1) % TEMPORARY_COMMITS_TOGETHER;
        self.unsent_temporary_commits.set(unsent);
        if unsent == 0 {
            self.instance.hasten(self.facts.backend.last_temporary_commit());
        }
    }

    /// Makes the next snapshot include every commit that has been answered.
    pub(crate) fn observe_asynchronous_commits(&self) {
        let commits = &self.instance.asynchronous_commits;
        let last = self.instance.last_asynchronous_commit();
        if last > self.facts.backend.dependency() && last > self.instance.durable_end() {
            self.facts.backend.depend_on(last);
            let until_us = self.facts.statement_timestamp_us + SYNCHRONOUS_FOR_US;
            commits.suspended_until_us.store(until_us, Ordering::Relaxed);
        }
    }

    /// A change of a cached catalog is always synchronous: logins and background workers must see it too.
    fn synchronous_commit(&self, changes_catalogs: bool) -> SynchronousCommit {
        let suspended_until_us = &self.instance.asynchronous_commits.suspended_until_us;
        let is_suspended = || self.facts.statement_timestamp_us < suspended_until_us.load(Ordering::Relaxed);
        match &*self.settings.text(Parameter::SynchronousCommit) {
            "off" if self.has_client && !changes_catalogs && !is_suspended() => SynchronousCommit::Off,
            "remote_apply" if self.has_client => SynchronousCommit::RemoteApply,
            _ => SynchronousCommit::On,
        }
    }
}
