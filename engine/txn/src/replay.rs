//! Transactions on a read replica. A replica runs no writing transactions itself, and receives the outcomes of the
//! writer's transactions from the replication stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use redoubt_buffer::{Lsn, ReservedIdKind};
use redoubt_error::{PgError, PgResult, code};

use crate::Isolation;
use crate::backend::{Backend, BackendId};
use crate::journal::{ReplicaCommitEffects, TxnOutcomes};
use crate::locks::{LockMode, LockScope, LockTag, LockWait};
use crate::manager::TxnManager;
use crate::snapshot::Snapshot;
use crate::table::XidState;
use crate::xid::{CommandId, Xid};

/// The backend ID under which a read replica records all transactions that are running on the writer.
pub(crate) const WRITER_BACKEND: BackendId = BackendId::new(u32::MAX - 1);

impl TxnManager {
    /// On a read replica, records the outcomes of the writer's transactions. Call this after their redo records were
    /// applied and before a snapshot includes them.
    ///
    /// # Errors
    /// `XX001` if a transaction commits that was not running.
    pub fn replay_outcomes(&self, outcomes: &TxnOutcomes) -> PgResult<()> {
        let inner = &self.inner;
        // IDs above the durably reserved limit would be assigned again by the next writer.
        let next_xid = outcomes.next_xid.min(inner.space.reserved_id_limit(ReservedIdKind::Xid));
        let settled = self.advance_settled_xid_watermark();
        for xid in (self.next_xid().get()..next_xid).map(Xid::new) {
            inner.commit_table.ensure_chunk_for_xid(xid, settled);
            inner.commit_table.mark_running(xid, WRITER_BACKEND);
        }
        inner.next_xid.fetch_max(next_xid, Ordering::AcqRel);
        let directory = inner.commit_table.directory();
        let is_running = |xid: &Xid| directory.state(*xid) == Some(XidState::Running(WRITER_BACKEND));
        for (xid, lsn) in &outcomes.commits {
            if !is_running(xid) || lsn.cast_signed() <= 0 {
                let message = format!("transaction {xid} cannot commit at LSN {lsn}");
                return Err(PgError::data_corrupted(message));
            }
            inner.commit_table.mark_committed(*xid, Lsn::new(*lsn));
        }
        let ended = (settled.get()..outcomes.settled.min(next_xid)).map(Xid::new);
        ended.filter(is_running).for_each(|xid| inner.commit_table.mark_aborted(xid));
        Ok(())
    }

    /// Returns the transaction outcomes that the previous writer did not send to this read replica before it stopped.
    /// They are read from the transaction status pages as of `vdl`, the end of that writer's log.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn read_unsent_outcomes(&self, vdl: Lsn) -> PgResult<TxnOutcomes> {
        let inner = &self.inner;
        let ceiling = inner.space.reserved_id_limit(ReservedIdKind::Xid);
        let settled = self.oldest_prepared_xid()?.map_or(ceiling, Xid::get);
        let mut outcomes = TxnOutcomes { settled, next_xid: ceiling, ..TxnOutcomes::default() };
        outcomes.effects.changes_catalog = true;
        let is_open = |xid: &Xid| matches!(inner.commit_table.state(*xid), None | Some(XidState::Running(_)));
        for xid in (self.advance_settled_xid_watermark().get()..ceiling).map(Xid::new).filter(is_open) {
            outcomes.commits.extend(self.is_committed_in_status_log(xid)?.then_some((xid, vdl.get())));
        }
        Ok(outcomes)
    }

    pub(crate) fn is_committed_in_status_log(&self, xid: Xid) -> PgResult<bool> {
        loop {
            match self.inner.status_log.has_committed(&self.inner.space, xid) {
                Ok(has_committed) => return Ok(has_committed),
                Err(missing) => self.load_status_page(missing)?,
            }
        }
    }

    /// Acquires, on a read replica, the ACCESS EXCLUSIVE locks that were held by the transactions that the writer
    /// committed up to `vdl`. While a lock is unavailable, calls `on_wait` every `interval` with the process IDs of its
    /// holders. The users of a relation that was rewritten online are not waited for, but get a pinned snapshot.
    pub fn lock_for_replay(
        &self,
        effects: &ReplicaCommitEffects,
        vdl: Lsn,
        interval: Duration,
        mut on_wait: impl FnMut(&[i32]),
    ) -> ReplayLockGuard {
        let (backend, locks) = (self.connect(0), self.locks());
        backend.set_lock_timeout(interval);
        let life = LockScope::Transaction { depth: 1 };
        for &tag in &effects.locks {
            while locks.acquire(&backend, tag, LockMode::AccessExclusive, life, LockWait::Block).is_err() {
                let holders = self
                    .backends()
                    .into_iter()
                    .filter(|other| locks.strongest_held_mode(other, tag).is_some());
                on_wait(&holders.map(|holder| holder.pid()).collect::<Vec<_>>());
            }
        }
        let (mut users, before_swap) =
            (Vec::new(), |user: &Arc<Backend>| self.snapshot_without_waiting(user, CommandId::FIRST));
        for &tag in &effects.swapped {
            locks.seize(&backend, tag, |user| {
                user.pinned_snapshot.pin_if(|_| true, before_swap(user), vdl);
                users.push(user.id());
            });
        }
        // The workers of a parallel dump rely on their leader's locks.
        let follows_user = |pin: &PinState| pin.exporter.is_some_and(|exporter| users.contains(&exporter));
        for other in if users.is_empty() { Vec::new() } else { self.backends() } {
            if follows_user(&other.pinned_snapshot.state.lock()) {
                other.pinned_snapshot.pin_if(follows_user, before_swap(&other), vdl);
            }
        }
        ReplayLockGuard { txns: self.clone(), backend, vdl }
    }
}

/// The snapshot of a transaction on a read replica that used a table when its online rewrite was replayed. It stands
/// for the transaction's later snapshots, of rows and of catalogs, until [`crate::Txn::unpin_snapshot`] or its end. So
/// the transaction sees what it would have seen if replay had waited for it, and its plans and the table's storage stay
/// in step.
#[derive(Default)]
pub(crate) struct PinnedSnapshot {
    is_set: AtomicBool,
    has_exporter: AtomicBool,
    state: Mutex<PinState>,
}

#[derive(Default)]
struct PinState {
    /// The snapshot, and the LSN from which on new snapshots see every rewrite that it was pinned for.
    pinned: Option<(Snapshot, Lsn)>,
    /// The backend whose snapshot the transaction has imported. The two are pinned together.
    exporter: Option<BackendId>,
}

impl PinnedSnapshot {
    fn pin_if(&self, is_wanted: impl FnOnce(&PinState) -> bool, snapshot: Snapshot, swap_lsn: Lsn) {
        let mut state = self.state.lock();
        if is_wanted(&state) {
            let (_, last_swap_lsn) = state.pinned.get_or_insert((snapshot, swap_lsn));
            *last_swap_lsn = swap_lsn.max(*last_swap_lsn);
            self.is_set.store(true, Ordering::SeqCst);
        }
    }

    #[inline]
    pub(crate) fn substitute_for(&self, fresh: Snapshot) -> Snapshot {
        if !self.is_set.load(Ordering::SeqCst) {
            return fresh;
        }
        let state = self.state.lock();
        let pinned = state.pinned.as_ref().filter(|(pinned, _)| pinned.database() == fresh.database());
        pinned.map(|(pinned, _)| pinned.with_command(fresh.command())).unwrap_or(fresh)
    }

    /// Called when the transaction has released its locks, after which nothing can be pinned for it.
    #[inline]
    pub(crate) fn release(&self) {
        if self.is_set.load(Ordering::SeqCst) || self.has_exporter.load(Ordering::Relaxed) {
            self.release_if(|_| true);
        }
    }

    #[cold]
    fn release_if(&self, is_due: impl FnOnce(&PinState) -> bool) {
        let mut state = self.state.lock();
        if is_due(&state) {
            self.is_set.store(false, Ordering::SeqCst);
            self.has_exporter.store(false, Ordering::Relaxed);
            let released = std::mem::take(&mut *state);
            // Dropping a snapshot takes another lock.
            drop(state);
            drop(released);
        }
    }
}

impl Backend {
    /// Checks that the transaction can see new commits, as it must to wait for one, or to write after a failover.
    ///
    /// # Errors
    /// `40001` if it used a table on a read replica when that table's online rewrite was replayed.
    pub fn check_snapshot_not_pinned(&self) -> PgResult<()> {
        if !self.pinned_snapshot.is_set.load(Ordering::SeqCst) {
            return Ok(());
        }
        let message =
            "could not serialize access due to a concurrent rewrite of a table that this transaction uses";
        Err(PgError::new(code::T_R_SERIALIZATION_FAILURE, message))
    }
}

impl crate::Txn {
    /// Lets a READ COMMITTED transaction see new commits again, if an online rewrite has pinned its snapshot. Call this
    /// between statements. `is_idle` tells whether none of the transaction's plans may still run.
    #[inline]
    pub fn unpin_snapshot(&self, is_idle: impl FnOnce() -> bool) {
        let pinned = &self.backend().pinned_snapshot;
        if pinned.is_set.load(Ordering::SeqCst) && self.isolation() == Isolation::ReadCommitted && is_idle() {
            // Until the swap is visible, the next statement would be planned for the old table.
            let vdl = self.manager().inner.space.pool().vdl();
            pinned.release_if(|state| state.pinned.as_ref().is_some_and(|(_, swap_lsn)| *swap_lsn <= vdl));
        }
    }

    /// Called when the transaction imports a snapshot of `exporter`, so that both see the same definitions of the tables
    /// that the exporter has locked.
    pub(crate) fn share_pinned_snapshot_of(&self, exporter: &Backend) {
        let own = &self.backend().pinned_snapshot;
        // Replay pins the exporter first. So either it finds this entry, or the pin is found below.
        own.state.lock().exporter = Some(exporter.id());
        own.has_exporter.store(true, Ordering::Relaxed);
        let theirs = exporter.pinned_snapshot.state.lock().pinned.clone();
        if let Some((snapshot, swap_lsn)) = theirs {
            let copy = snapshot.copy_for_backend(self.backend(), CommandId::FIRST, Default::default());
            own.pin_if(|_| true, copy, swap_lsn);
        }
    }

    /// Makes read replicas take an ACCESS EXCLUSIVE lock before this transaction's commit becomes visible there,
    /// without taking the lock on the writer.
    pub fn lock_on_replicas(&self, tag: LockTag) {
        self.backend().commit_effects.lock().locks.push(tag);
    }
}

/// A guard for the locks that a read replica takes while it replays commits. Drop it once new snapshots see those
/// commits.
pub struct ReplayLockGuard {
    txns: TxnManager,
    backend: Arc<Backend>,
    vdl: Lsn,
}

impl Drop for ReplayLockGuard {
    fn drop(&mut self) {
        self.txns.locks().release_transaction(&self.backend, self.vdl);
        self.txns.disconnect(&self.backend);
    }
}
