//! Row locking, for `SELECT FOR UPDATE` and its variants, foreign keys, and the recheck after waiting for a concurrent
//! update.

use redoubt_error::{PgError, PgResult, code};
use redoubt_txn::{LockWait, RowAction, RowLockMode, Txn, Xid, XidState};

use crate::heap::Heap;
use crate::heap::fetch::FetchBuf;
use crate::heap::modify::{
    AttemptFailure, RowLockQueueEntry, TmResult, check_xmax, no_such_row_error, satisfies_update,
};
use crate::heap::page::tuple;
use crate::tuple::{Tid, TupleRef, mask};

/// The result of locking a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowLockResult {
    /// [`TmResult::Ok`], or the reason why the row was not locked.
    pub result: TmResult,
    /// The TID of the row version that was locked, or that could not be locked.
    pub tid: Tid,
    /// Whether `tid` is a later version than the one requested.
    pub is_later_version: bool,
}

impl Heap {
    /// Returns a transaction that holds a lock on the row version, if any.
    pub fn find_lock_holder(&self, tid: Tid) -> Option<Xid> {
        self.txns.row_locks().last_holder(self.row_key(tid))
    }

    /// Locks the row version at `tid` and copies it into `buf`. `wait` controls whether to wait for conflicting
    /// transactions.
    ///
    /// # Errors
    /// A deadlock, `lock_timeout` or an interrupt while waiting, or an error from the volume.
    pub fn lock_tuple(
        &self,
        txn: &Txn,
        tid: Tid,
        mode: RowLockMode,
        wait: LockWait,
        buf: &mut FetchBuf,
    ) -> PgResult<TmResult> {
        self.lock_with_queue_entry(&mut RowLockQueueEntry::for_version(self, txn, tid, mode), wait, buf)
    }

    /// Like [`Heap::lock_tuple`], but uses the caller's position in the row's wait queue.
    ///
    /// # Errors
    /// Same as [`Heap::lock_tuple`].
    pub fn lock_with_queue_entry(
        &self,
        queue: &mut RowLockQueueEntry<'_>,
        wait: LockWait,
        buf: &mut FetchBuf,
    ) -> PgResult<TmResult> {
        redoubt_functions::memory::check_memory_limit()?;
        let RowLockQueueEntry { txn, tid, mode, .. } = *queue;
        let xid = txn.xid_for_row_locks(self.is_temporary())?;
        let outcome = self.retry_with_waits(queue, wait, RowAction::Lock, || {
            // If the row was updated without a change of its key, FOR KEY SHARE locks the later versions first. So this
            // version stays unlocked if one of them cannot be locked.
            let mut followed = Xid::INVALID;
            while let Some((next, maker)) = self.try_lock((txn, xid), tid, mode, wait, followed, buf)? {
                self.lock_later_row_versions(txn, next, maker, xid).map_err(|stop| match stop {
                    AttemptFailure::MustWaitFor(busy) => AttemptFailure::LaterVersionBusy(busy),
                    other => other,
                })?;
                followed = maker;
            }
            Ok(())
        })?;
        if outcome.is_ok() {
            self.detoast_row(buf.bytes_mut())?;
        }
        Ok(outcome.err().unwrap_or(TmResult::Ok))
    }

    /// Like [`Heap::lock_tuple`], but follows the update chain until a version is locked or the row turns out to be
    /// deleted. That version is left in `buf`. Used for the READ COMMITTED recheck.
    ///
    /// # Errors
    /// Same as [`Heap::lock_tuple`], or `40001` if the row has moved to another partition.
    pub fn lock_latest_version(
        &self,
        txn: &Txn,
        tid: Tid,
        mode: RowLockMode,
        wait: LockWait,
        buf: &mut FetchBuf,
    ) -> PgResult<RowLockResult> {
        self.lock_latest_with_queue_entry(
            RowLockQueueEntry::following_updates(self, txn, tid, mode),
            wait,
            buf,
        )
    }

    /// Like [`Heap::lock_latest_version`], but uses the caller's position in the row's wait queue.
    ///
    /// # Errors
    /// Same as [`Heap::lock_latest_version`].
    pub fn lock_latest_with_queue_entry(
        &self,
        mut queue: RowLockQueueEntry<'_>,
        wait: LockWait,
        buf: &mut FetchBuf,
    ) -> PgResult<RowLockResult> {
        let RowLockQueueEntry { txn, tid, mode, .. } = queue;
        loop {
            // Any versions skipped here were replaced by committed transactions.
            queue.tid = queue.moved_to_version.take().unwrap_or(queue.tid);
            let at = queue.tid;
            let mut result = self.lock_with_queue_entry(&mut queue, wait, buf)?;
            if at != tid && matches!(result, TmResult::SelfModified { .. }) {
                result = self.follow_current_txn_updates(txn, at, buf)?;
            }
            // FOR KEY SHARE can lock a replaced version, but an intermediate version may never have been visible.
            if at != tid && result == TmResult::Ok && mode == RowLockMode::KeyShare {
                let (ctid, xmax) = (buf.tuple().ctid(), buf.tuple().xmax());
                let has_committed =
                    || Ok(xmax.is_valid() && matches!(txn.xid_state(xmax)?, XidState::Committed(_)));
                if self.retry_with_waits(&mut queue, wait, RowAction::Recheck, has_committed)? == Ok(true) {
                    txn.add_commit_dependency(xmax);
                    result = TmResult::Updated { ctid, xmax };
                }
            }
            let TmResult::Updated { ctid, xmax } = result else {
                return Ok(RowLockResult { result, tid: at, is_later_version: at != tid });
            };
            if ctid == Tid::MOVED_PARTITIONS {
                let message =
                    "tuple to be locked was already moved to another partition due to concurrent update";
                return Err(PgError::new(code::T_R_SERIALIZATION_FAILURE, message));
            }
            // The successor may have been pruned and its slot reused, in which case the row was deleted long ago.
            if !self.fetch_without_detoasting(ctid, buf)? || buf.tuple().xmin() != xmax {
                let result = TmResult::Deleted { xmax };
                return Ok(RowLockResult { result, tid: at, is_later_version: at != tid });
            }
            queue.tid = ctid;
        }
    }

    /// Follows the update chain from a row version that the current transaction has itself updated or deleted. Returns
    /// [`TmResult::Deleted`] if the chain ends in a deletion. Otherwise returns [`TmResult::SelfModified`] with the
    /// command that created the newest version. That command may be later than the one that replaced the starting
    /// version.
    fn follow_current_txn_updates(&self, txn: &Txn, mut at: Tid, buf: &mut FetchBuf) -> PgResult<TmResult> {
        while self.fetch_without_detoasting(at, buf)? {
            let stamps = buf.tuple().mvcc_header();
            if !stamps.xmax.is_valid() || !txn.is_current_xid(stamps.xmax) {
                return Ok(TmResult::SelfModified { cmax: txn.resolve_cmin(stamps.command) });
            }
            let Some(next) = self.successor_tid(at)? else {
                return Ok(TmResult::Deleted { xmax: stamps.xmax });
            };
            at = next;
        }
        Err(PgError::internal(format!("a row of this transaction has no version at {at:?}")))
    }

    /// Locks a row version if nothing conflicts.
    ///
    /// If another transaction has replaced the version with an update that is compatible with the lock, the later
    /// versions must be locked first. In that case this locks nothing, and returns the next version's TID and the
    /// updating transaction. The caller then retries with that transaction as `followed_updater`.
    fn try_lock(
        &self,
        (txn, xid): (&Txn, Xid),
        tid: Tid,
        mode: RowLockMode,
        wait: LockWait,
        followed_updater: Xid,
        buf: &mut FetchBuf,
    ) -> Result<Option<(Tid, Xid)>, AttemptFailure> {
        let pin = self.pin(tid.block)?;
        let page = pin.read();
        let row = tuple(&page, tid.slot).ok_or_else(|| no_such_row_error(tid))?;
        let keys_only = mode == RowLockMode::KeyShare;
        let compatible = |keys_updated: bool| keys_only && !keys_updated;
        // A caller that does not wait for locks must not wait for a log flush either. In PostgreSQL the row would still
        // be locked at this point.
        if wait == LockWait::NoWait
            && !compatible(row.has_flag(mask::KEYS_UPDATED))
            && txn.is_committing(row.xmax())
        {
            return Err(AttemptFailure::MustWaitFor(vec![row.xmax()]));
        }
        satisfies_update(txn, row, txn.command(), compatible)?;
        if keys_only
            && row.xmax() != followed_updater
            && let Some(update) = non_aborted_successor(txn, row)?
        {
            return Ok(Some(update));
        }
        let busy = self.txns.row_locks().try_lock(txn, xid, self.row_key(tid), mode);
        if !busy.is_empty() {
            return Err(AttemptFailure::MustWaitFor(busy));
        }
        buf.fill(row);
        Ok(None)
    }

    /// Takes a FOR KEY SHARE lock on the row version that transaction `creator` created at `tid`, and on all later
    /// versions. Fails if a later version was deleted or had its key changed.
    fn lock_later_row_versions(
        &self,
        txn: &Txn,
        mut tid: Tid,
        mut creator: Xid,
        xid: Xid,
    ) -> Result<(), AttemptFailure> {
        loop {
            let pin = self.pin(tid.block)?;
            let page = pin.read();
            // The update may have been rolled back since the last check, and its version pruned.
            if txn.xid_state(creator)? == XidState::Aborted {
                return Ok(());
            }
            let Some(row) = tuple(&page, tid.slot).filter(|row| row.xmin() == creator) else {
                // A version is removed only once it is dead to every snapshot.
                return Err(AttemptFailure::Permanent(TmResult::Deleted { xmax: creator }));
            };
            check_xmax(txn, row, |keys_updated| !keys_updated)?;
            let busy = self.txns.row_locks().try_lock(txn, xid, self.row_key(tid), RowLockMode::KeyShare);
            if !busy.is_empty() {
                return Err(AttemptFailure::MustWaitFor(busy));
            }
            let Some(update) = non_aborted_successor(txn, row)? else { return Ok(()) };
            (tid, creator) = update;
        }
    }
}

/// Returns the TID of the next version and the transaction that created it, if the row version has an update that was
/// not rolled back. The `ctid` alone does not show this: a rolled-back update leaves it set, even after VACUUM has
/// freed the slot that it points to or truncated that block.
#[inline]
fn non_aborted_successor(txn: &Txn, row: TupleRef<'_>) -> Result<Option<(Tid, Xid)>, AttemptFailure> {
    let (next, maker) = (row.ctid(), row.xmax());
    let stands = maker.is_valid() && next.is_valid() && txn.xid_state(maker)? != XidState::Aborted;
    Ok(stands.then_some((next, maker)))
}
