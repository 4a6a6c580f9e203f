//! Row locks: `SELECT FOR UPDATE` and its kin, foreign keys, and the re-check after waiting.

use redoubt_error::{PgError, PgResult, code};
use redoubt_txn::{LockWait, RowAction, RowLockMode, Txn, Xid, XidState};

use crate::heap::Heap;
use crate::heap::fetch::FetchBuf;
use crate::heap::modify::{RowQueue, Stop, TmResult, check, check_end, no_such_row};
use crate::heap::page::tuple;
use crate::tuple::{Tid, TupleRef, mask};

/// What came of locking a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockedRow {
    /// [`TmResult::Ok`], or why it was not locked.
    pub result: TmResult,
    /// The version that was locked, or that stood in the way.
    pub tid: Tid,
    /// Whether that is a later version than the one asked for.
    pub moved: bool,
}

impl Heap {
    /// A transaction that has the row version locked.
    pub fn locker_of(&self, tid: Tid) -> Option<Xid> {
        self.txns.row_locks().last_holder(self.row_key(tid))
    }

    /// Locks the row version at `tid` and copies it into `buf`, waiting (or not) for those in the way.
    ///
    /// # Errors
    /// Deadlock, `lock_timeout` or an interrupt while waiting; what the volume says.
    pub fn lock_tuple(
        &self,
        txn: &Txn,
        tid: Tid,
        mode: RowLockMode,
        wait: LockWait,
        buf: &mut FetchBuf,
    ) -> PgResult<TmResult> {
        self.lock_in_queue(&mut RowQueue::for_version(self, txn, tid, mode), wait, buf)
    }

    /// The same for the row of a queue.
    ///
    /// # Errors
    /// As [`Heap::lock_tuple`].
    pub fn lock_in_queue(
        &self,
        queue: &mut RowQueue<'_>,
        wait: LockWait,
        buf: &mut FetchBuf,
    ) -> PgResult<TmResult> {
        redoubt_functions::memory::check()?;
        let RowQueue { txn, tid, mode, .. } = *queue;
        let xid = txn.xid_for_row_locks(self.is_temporary())?;
        let outcome = self.drive(queue, wait, RowAction::Lock, || {
            // If the row was updated without a change of its key, FOR KEY SHARE locks the later versions first. So this
            // version stays unlocked if one of them cannot be locked.
            let mut followed = Xid::INVALID;
            while let Some((next, maker)) = self.try_lock((txn, xid), tid, mode, wait, followed, buf)? {
                self.lock_successors(txn, next, maker, xid).map_err(|stop| match stop {
                    Stop::Busy(busy) => Stop::BusyLater(busy),
                    other => other,
                })?;
                followed = maker;
            }
            Ok(())
        })?;
        if outcome.is_ok() {
            self.complete(buf.bytes_mut())?;
        }
        Ok(outcome.err().unwrap_or(TmResult::Ok))
    }

    /// As [`Heap::lock_tuple`], but goes on to the version that replaced it, and so on, until one is locked or the row
    /// turns out to be deleted. `buf` then has that version. For READ COMMITTED's re-check.
    ///
    /// # Errors
    /// As [`Heap::lock_tuple`]; `40001` if the row is in another partition by now.
    pub fn lock_latest(
        &self,
        txn: &Txn,
        tid: Tid,
        mode: RowLockMode,
        wait: LockWait,
        buf: &mut FetchBuf,
    ) -> PgResult<LockedRow> {
        self.lock_latest_in_queue(RowQueue::for_row(self, txn, tid, mode), wait, buf)
    }

    /// The same for the row of a queue.
    ///
    /// # Errors
    /// As [`Heap::lock_latest`].
    pub fn lock_latest_in_queue(
        &self,
        mut queue: RowQueue<'_>,
        wait: LockWait,
        buf: &mut FetchBuf,
    ) -> PgResult<LockedRow> {
        let RowQueue { txn, tid, mode, .. } = queue;
        loop {
            // The versions in between were replaced by transactions that have committed.
            queue.tid = queue.moved_to.take().unwrap_or(queue.tid);
            let at = queue.tid;
            let mut result = self.lock_in_queue(&mut queue, wait, buf)?;
            if at != tid && matches!(result, TmResult::SelfModified { .. }) {
                result = self.newest_own(txn, at, buf)?;
            }
            // FOR KEY SHARE can lock a version that was replaced, but one between two others may never have been visible.
            if at != tid && result == TmResult::Ok && mode == RowLockMode::KeyShare {
                let (ctid, xmax) = (buf.tuple().ctid(), buf.tuple().xmax());
                let has_committed =
                    || Ok(xmax.is_valid() && matches!(txn.state_of(xmax)?, XidState::Committed(_)));
                if self.drive(&mut queue, wait, RowAction::Recheck, has_committed)? == Ok(true) {
                    txn.depend_on(xmax);
                    result = TmResult::Updated { ctid, xmax };
                }
            }
            let TmResult::Updated { ctid, xmax } = result else {
                return Ok(LockedRow { result, tid: at, moved: at != tid });
            };
            if ctid == Tid::MOVED {
                let message =
                    "tuple to be locked was already moved to another partition due to concurrent update";
                return Err(PgError::new(code::T_R_SERIALIZATION_FAILURE, message));
            }
            // The successor may be gone, with its slot used again: then it was deleted long since.
            if !self.fetch_short(ctid, buf)? || buf.tuple().xmin() != xmax {
                let result = TmResult::Deleted { xmax };
                return Ok(LockedRow { result, tid: at, moved: at != tid });
            }
            queue.tid = ctid;
        }
    }

    /// What became of a version that this transaction has ended, found on the way to the newest one: whoever looks for
    /// that is told of the command that made it, which may be a later one than that which ended the first.
    fn newest_own(&self, txn: &Txn, mut at: Tid, buf: &mut FetchBuf) -> PgResult<TmResult> {
        while self.fetch_short(at, buf)? {
            let stamps = buf.tuple().stamps();
            if !stamps.xmax.is_valid() || !txn.is_own(stamps.xmax) {
                return Ok(TmResult::SelfModified { cmax: txn.made_by(stamps.command) });
            }
            let Some(next) = self.successor(at)? else { return Ok(TmResult::Deleted { xmax: stamps.xmax }) };
            at = next;
        }
        Err(PgError::internal(format!("a row of this transaction has no version at {at:?}")))
    }

    /// Locks the version if nothing stands in the way. If a transaction other than `followed` has replaced it compatibly, it
    /// locks nothing yet and returns the successor and that transaction.
    fn try_lock(
        &self,
        (txn, xid): (&Txn, Xid),
        tid: Tid,
        mode: RowLockMode,
        wait: LockWait,
        followed: Xid,
        buf: &mut FetchBuf,
    ) -> Result<Option<(Tid, Xid)>, Stop> {
        let pin = self.pin(tid.block)?;
        let page = pin.read();
        let row = tuple(&page, tid.slot).ok_or_else(|| no_such_row(tid))?;
        let keys_only = mode == RowLockMode::KeyShare;
        let compatible = |keys_updated: bool| keys_only && !keys_updated;
        // Who will not wait for a lock is not to wait for a flush. In PostgreSQL the row would still be locked.
        if wait == LockWait::NoWait
            && !compatible(row.has(mask::KEYS_UPDATED))
            && txn.is_committing(row.xmax())
        {
            return Err(Stop::Busy(vec![row.xmax()]));
        }
        check(txn, row, txn.command(), compatible)?;
        if keys_only
            && row.xmax() != followed
            && let Some(update) = standing_update(txn, row)?
        {
            return Ok(Some(update));
        }
        let busy = self.txns.row_locks().try_lock(txn, xid, self.row_key(tid), mode);
        if !busy.is_empty() {
            return Err(Stop::Busy(busy));
        }
        buf.fill(row);
        Ok(None)
    }

    /// Locks the version that `maker` has put at `tid` and the later ones FOR KEY SHARE. Fails if the row was deleted further
    /// on, or has got another key there.
    fn lock_successors(&self, txn: &Txn, mut tid: Tid, mut maker: Xid, xid: Xid) -> Result<(), Stop> {
        loop {
            let pin = self.pin(tid.block)?;
            let page = pin.read();
            // The update may have been rolled back since the last look, and its version pruned.
            if txn.state_of(maker)? == XidState::Aborted {
                return Ok(());
            }
            let Some(row) = tuple(&page, tid.slot).filter(|row| row.xmin() == maker) else {
                // Only what has ended for everybody is removed.
                return Err(Stop::Never(TmResult::Deleted { xmax: maker }));
            };
            check_end(txn, row, |keys_updated| !keys_updated)?;
            let busy = self.txns.row_locks().try_lock(txn, xid, self.row_key(tid), RowLockMode::KeyShare);
            if !busy.is_empty() {
                return Err(Stop::Busy(busy));
            }
            let Some(update) = standing_update(txn, row)? else { return Ok(()) };
            (tid, maker) = update;
        }
    }
}

/// Where the next version is and who made it, if the row version has an update that was not rolled back. A rolled-back
/// update leaves its `ctid` behind, although VACUUM may have freed that slot or truncated its block.
#[inline]
fn standing_update(txn: &Txn, row: TupleRef<'_>) -> Result<Option<(Tid, Xid)>, Stop> {
    let (next, maker) = (row.ctid(), row.xmax());
    let stands = maker.is_valid() && next.is_valid() && txn.state_of(maker)? != XidState::Aborted;
    Ok(stands.then_some((next, maker)))
}
