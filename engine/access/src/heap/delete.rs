//! Deletes rows, and aborts speculative insertions.

use redoubt_buffer::{LatchHandle, Mtr};
use redoubt_error::PgResult;
use redoubt_page::{Op, PatchTarget};
use redoubt_txn::{LockWait, PredicateCheckTarget, RowAction, RowLockMode, Txn, Xid};

use crate::heap::Heap;
use crate::heap::modify::{AttemptFailure, RowLockQueueEntry, TmResult, no_such_row_error, satisfies_update};
use crate::heap::overflow::{StoredToastPointer, toast_pointers};
use crate::heap::page::{mark_prunable, tuple};
use crate::tuple::{HEADER_BYTES, Tid, XMAX_OFFSET, encode_xmax_fields, mask};

/// The mini-transaction space for deleting one row, with the changes to the page's hints and to the visibility map.
const DELETION_MTR_BYTES: usize = 128;
/// The space for each further row on that page: an operation that changes a part of its header.
const XMAX_PATCH_BYTES: usize = HEADER_BYTES + 8;

impl Heap {
    /// Deletes the row version at `tid`. `wait` controls whether to wait for transactions that are modifying it or have
    /// locked it.
    ///
    /// # Errors
    /// A deadlock, `lock_timeout` or an interrupt while waiting, or an error from the volume.
    pub fn delete(&self, txn: &Txn, tid: Tid, wait: LockWait) -> PgResult<TmResult> {
        self.delete_with_queue_entry(
            &mut RowLockQueueEntry::for_version(self, txn, tid, RowLockMode::Update),
            wait,
        )
    }

    /// Like [`Heap::delete`], but uses the caller's position in the row's wait queue, whose lock mode must be
    /// [`RowLockMode::Update`].
    ///
    /// # Errors
    /// Same as [`Heap::delete`].
    pub fn delete_with_queue_entry(
        &self,
        queue: &mut RowLockQueueEntry<'_>,
        wait: LockWait,
    ) -> PgResult<TmResult> {
        self.delete_version(queue, Tid::INVALID, wait)
    }

    /// Like [`Heap::delete_with_queue_entry`], but marks the row as moved to another partition, so that waiting
    /// transactions can detect the move.
    ///
    /// # Errors
    /// Same as [`Heap::delete`].
    pub fn delete_for_partition_move(
        &self,
        queue: &mut RowLockQueueEntry<'_>,
        wait: LockWait,
    ) -> PgResult<TmResult> {
        self.delete_version(queue, Tid::MOVED_PARTITIONS, wait)
    }

    fn delete_version(
        &self,
        queue: &mut RowLockQueueEntry<'_>,
        successor: Tid,
        wait: LockWait,
    ) -> PgResult<TmResult> {
        let RowLockQueueEntry { txn, tid, .. } = *queue;
        let xid = self.xid_for_write(txn)?;
        match self
            .retry_with_waits(queue, wait, RowAction::Delete, || self.try_delete(txn, tid, successor, xid))?
        {
            Ok(references) => {
                self.record_serializable_write(txn, PredicateCheckTarget::Row(self.row_key(tid)))?;
                self.delete_toast_values(txn, &references)?;
                Ok(TmResult::Ok)
            }
            Err(result) => Ok(result),
        }
    }

    /// Deletes the row version if nothing conflicts, and returns its TOAST pointers.
    fn try_delete(
        &self,
        txn: &Txn,
        tid: Tid,
        successor: Tid,
        xid: Xid,
    ) -> Result<Vec<StoredToastPointer>, AttemptFailure> {
        self.throttle(txn)?;
        let target = self.pin_for_change(tid.block)?;
        let mut mtr = self.pool().begin_mtr(2, DELETION_MTR_BYTES)?;
        let page = target.latch(&mut mtr)?;
        let references = self.mark_deleted(txn, (&mut mtr, page), tid, successor, xid)?;
        target.record_change(self, &mut mtr, page);
        mtr.commit();
        Ok(references)
    }

    /// Deletes the first of `tids`, which are all in one block, in one mini-transaction, and returns how many. Stops
    /// before a row for which [`Heap::delete`] would have to wait or would not succeed.
    ///
    /// # Errors
    /// A serialization failure, or an error from the volume.
    pub fn delete_uncontended_rows(&self, txn: &Txn, tids: &[Tid]) -> PgResult<usize> {
        let Some(first) = tids.first() else { return Ok(0) };
        let xid = self.xid_for_write(txn)?;
        self.throttle(txn)?;
        let target = self.pin_for_change(first.block)?;
        let mut mtr = self.pool().begin_mtr(2, DELETION_MTR_BYTES + tids.len() * XMAX_PATCH_BYTES)?;
        let Ok(page) = target.latch(&mut mtr) else { return Ok(0) };
        let (mut count, mut references) = (0, Vec::new());
        for &tid in tids.iter().take_while(|tid| tid.block == first.block) {
            let Ok(own) = self.mark_deleted(txn, (&mut mtr, page), tid, Tid::INVALID, xid) else { break };
            references.extend(own);
            count += 1;
        }
        if count > 0 {
            target.record_change(self, &mut mtr, page);
        }
        mtr.commit();
        for &tid in &tids[..count] {
            self.record_serializable_write(txn, PredicateCheckTarget::Row(self.row_key(tid)))?;
        }
        self.delete_toast_values(txn, &references).map(|()| count)
    }

    /// Sets the `xmax` of a version on a latched page, and returns its TOAST pointers. Changes nothing if it fails.
    #[inline]
    fn mark_deleted(
        &self,
        txn: &Txn,
        (mtr, page): (&mut Mtr<'_>, LatchHandle),
        tid: Tid,
        successor: Tid,
        xid: Xid,
    ) -> Result<Vec<StoredToastPointer>, AttemptFailure> {
        let old = tuple(mtr.page(page), tid.slot).ok_or_else(|| no_such_row_error(tid))?;
        satisfies_update(txn, old, txn.command(), |_| false)?;
        let busy = self.txns.row_locks().conflicting_lockers(txn, self.row_key(tid), RowLockMode::Update);
        if !busy.is_empty() {
            return Err(AttemptFailure::MustWaitFor(busy));
        }
        let references = toast_pointers(old)?;
        let infomask = old.infomask() & !mask::HOT_UPDATED | mask::KEYS_UPDATED;
        let command = txn.command_id_for_delete(old.xmin(), old.mvcc_header().command);
        let end = encode_xmax_fields(xid, command, successor, infomask);
        let slot = PatchTarget::Slot(tid.slot - 1);
        mtr.change(page, &Op::PatchBytes { target: slot, offset: XMAX_OFFSET, bytes: &end });
        mark_prunable(mtr, page, xid);
        Ok(references)
    }

    /// Aborts an insertion by this transaction that no other transaction can depend on yet (an `INSERT ... ON CONFLICT`
    /// that lost the race). The row version immediately becomes dead to everyone.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn abort_speculative(&self, txn: &Txn, tid: Tid) -> PgResult<()> {
        let pin = self.pin(tid.block)?;
        let mut mtr = self.pool().begin_mtr(1, 64)?;
        let page = mtr.latch(&pin);
        let own = tuple(mtr.page(page), tid.slot).filter(|tuple| txn.is_current_xid(tuple.xmin()));
        let own = own.expect("only an own insertion is taken back");
        let references = toast_pointers(own)?;
        let op = Op::PatchBytes { target: PatchTarget::Slot(tid.slot - 1), offset: 0, bytes: &[0; 8] };
        mtr.change(page, &op);
        mtr.commit();
        self.delete_toast_values(txn, &references)
    }
}
