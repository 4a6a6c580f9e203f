//! Deletes rows, and aborts speculative insertions.

use redoubt_error::PgResult;
use redoubt_page::{Op, PatchTarget};
use redoubt_txn::{LockWait, RowAction, RowLockMode, Txn, Write, Xid};

use crate::heap::Heap;
use crate::heap::modify::{RowQueue, Stop, TmResult, check, no_such_row};
use crate::heap::overflow::{Reference, references_of};
use crate::heap::page::{note_prunable, tuple};
use crate::tuple::{AT_XMAX, Tid, encode_end, mask};

impl Heap {
    /// Deletes the row version at `tid`. `wait` controls whether to wait for transactions that are modifying it or have
    /// locked it.
    ///
    /// # Errors
    /// A deadlock, `lock_timeout` or an interrupt while waiting, or an error from the volume.
    pub fn delete(&self, txn: &Txn, tid: Tid, wait: LockWait) -> PgResult<TmResult> {
        self.delete_in_queue(&mut RowQueue::for_version(self, txn, tid, RowLockMode::Update), wait)
    }

    /// Like [`Heap::delete`], for the row of `queue`, whose mode must be [`RowLockMode::Update`].
    ///
    /// # Errors
    /// Same as [`Heap::delete`].
    pub fn delete_in_queue(&self, queue: &mut RowQueue<'_>, wait: LockWait) -> PgResult<TmResult> {
        self.end_row(queue, Tid::INVALID, wait)
    }

    /// Like [`Heap::delete_in_queue`], but marks the row as moved to another partition, so that waiters can detect the
    /// move.
    ///
    /// # Errors
    /// Same as [`Heap::delete`].
    pub fn move_away(&self, queue: &mut RowQueue<'_>, wait: LockWait) -> PgResult<TmResult> {
        self.end_row(queue, Tid::MOVED, wait)
    }

    fn end_row(&self, queue: &mut RowQueue<'_>, successor: Tid, wait: LockWait) -> PgResult<TmResult> {
        let RowQueue { txn, tid, .. } = *queue;
        let xid = self.xid_of(txn)?;
        match self.drive(queue, wait, RowAction::Delete, || self.try_delete(txn, tid, successor, xid))? {
            Ok(references) => {
                self.note_write(txn, Write::Row(self.row_key(tid)))?;
                self.end_external(txn, &references)?;
                Ok(TmResult::Ok)
            }
            Err(result) => Ok(result),
        }
    }

    /// Deletes the row version if nothing conflicts, and returns its TOAST pointers.
    fn try_delete(&self, txn: &Txn, tid: Tid, successor: Tid, xid: Xid) -> Result<Vec<Reference>, Stop> {
        self.pool().throttle()?;
        let target = self.pin_for_change(tid.block)?;
        let mut mtr = self.pool().begin_mtr(2, 128)?;
        let page = target.latch(&mut mtr)?;
        let old = tuple(mtr.page(page), tid.slot).ok_or_else(|| no_such_row(tid))?;
        check(txn, old, txn.command(), |_| false)?;
        let busy = self.txns.row_locks().in_the_way(txn, self.row_key(tid), RowLockMode::Update);
        if !busy.is_empty() {
            return Err(Stop::Busy(busy));
        }
        let references = references_of(old)?;
        let infomask = old.infomask() & !mask::HOT_UPDATED | mask::KEYS_UPDATED;
        let command = txn.command_for_end(old.xmin(), old.stamps().command);
        let end = encode_end(xid, command, successor, infomask);
        let slot = PatchTarget::Slot(tid.slot - 1);
        mtr.change(page, &Op::PatchBytes { target: slot, offset: AT_XMAX, bytes: &end });
        note_prunable(&mut mtr, page, xid);
        target.changed(&mut mtr, page);
        mtr.commit();
        Ok(references)
    }

    /// Aborts an insertion by this transaction that no other transaction can depend on yet (an `INSERT ... ON CONFLICT`
    /// that lost the race). The row version immediately becomes dead to everyone.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn retract(&self, txn: &Txn, tid: Tid) -> PgResult<()> {
        let pin = self.pin(tid.block)?;
        let mut mtr = self.pool().begin_mtr(1, 64)?;
        let page = mtr.latch(&pin);
        let own = tuple(mtr.page(page), tid.slot).filter(|tuple| txn.is_own(tuple.xmin()));
        let own = own.expect("only an own insertion is taken back");
        let references = references_of(own)?;
        let op = Op::PatchBytes { target: PatchTarget::Slot(tid.slot - 1), offset: 0, bytes: &[0; 8] };
        mtr.change(page, &op);
        mtr.commit();
        self.end_external(txn, &references)
    }
}
