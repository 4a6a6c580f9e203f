//! Subtransactions and the assignment of their IDs.
//!
//! IDs are assigned in ascending order, and a parent gets its ID before its children. So among a transaction's IDs,
//! those of an open subtransaction and its descendants are exactly the ones at or above its own ID.

use std::sync::atomic::Ordering;

use redoubt_error::{PgError, PgResult, code};

use super::{NestingLevel, SubTransactionId, Txn, TxnState};
use crate::manager::too_many_subtransactions_error;
use crate::status::commit_fits_one_mtr;
use crate::xid::Xid;

impl Txn {
    /// Assigns a transaction ID to the transaction and each open subtransaction that has none, and returns the ID of
    /// the innermost one.
    #[cold]
    pub(super) fn assign_xids(&self, for_writing: bool) -> PgResult<Xid> {
        self.backend.check_snapshot_not_pinned()?;
        let mut state = self.state.lock();
        let numbered = state.levels.iter().rposition(|level| level.xid.is_some()).map_or(0, |at| at + 1);
        for at in numbered..state.levels.len() {
            state.levels[at].xid = Some(self.reuse_or_assign_xid(&mut state)?);
        }
        if for_writing {
            let levels = state.levels.iter_mut().rev();
            levels.take_while(|level| !level.may_write).for_each(|level| level.may_write = true);
        }
        let innermost = state.levels.last().expect("an ended transaction has no number to give");
        self.set_current_level(innermost);
        Ok(innermost.xid.expect("every level has a number now"))
    }

    /// Returns a transaction ID for a subtransaction: the lowest ID that an earlier subtransaction used only for row
    /// locks, or else a newly assigned one.
    fn reuse_or_assign_xid(&self, state: &mut TxnState) -> PgResult<Xid> {
        if state.reusable_xid_count > 0 {
            state.reusable_xid_count -= 1;
            return Ok(state.xids[state.xids.len() - 1 - state.reusable_xid_count]);
        }
        let (inner, top) = (&self.txns.inner, self.backend.top_xid());
        if top.is_some_and(|top| {
            !commit_fits_one_mtr(top, self.txns.next_xid(), inner.timestamp_tracker().is_some())
        }) {
            return Err(too_many_subtransactions_error());
        }
        let xid = inner.assign_xid(self.backend.id())?;
        if top.is_none() {
            self.backend.top_xid.store(xid.get(), Ordering::Release);
            inner.change_log.decide_if_txn_logs_changes(&self.backend);
        }
        if let Some(serial) = state.serializable_txn() {
            inner.conflict_graph.lock().add_xid(&serial, xid);
        }
        state.xids.push(xid);
        Ok(xid)
    }

    fn set_current_level(&self, level: &NestingLevel) {
        let xid = level.xid.filter(|_| level.may_write);
        self.current_xid.store(xid.map_or(0, Xid::get), Ordering::Relaxed);
    }

    /// Starts a subtransaction inside the innermost one.
    ///
    /// # Errors
    /// `54000` after 2^32 - 2 subtransactions.
    pub fn begin_sub(&self) -> PgResult<SubTransactionId> {
        let mut state = self.state.lock();
        let parent = state.levels.last().expect("the transaction has not ended").xid;
        let sub_id = SubTransactionId(state.next_sub_id);
        state.next_sub_id = state.next_sub_id.checked_add(1).ok_or_else(|| {
            let message = "cannot have more than 2^32-1 subtransactions in a transaction";
            PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message)
        })?;
        state.levels.push(NestingLevel { sub_id, xid: None, may_write: false });
        self.depth.fetch_add(1, Ordering::Relaxed);
        self.current_xid.store(0, Ordering::Relaxed);
        drop(state);
        // The row locks of earlier subtransactions must pass to the parent before a spare ID is reused. Doing so here,
        // rather than when they commit, moves each lock only once when many nested savepoints are released together.
        if let Some(parent) = parent {
            self.txns.inner.row_locks.merge_into_parent(&self.backend, parent);
        }
        Ok(sub_id)
    }

    /// Commits the innermost subtransaction, passing its changes and locks to its parent.
    ///
    /// # Panics
    /// If there is no subtransaction.
    pub fn commit_sub(&self) {
        let mut state = self.state.lock();
        let ended = self.pop_level(&mut state);
        // A spare ID remains running, so the waiters for its row locks keep waiting.
        state.reusable_xid_count += usize::from(ended.xid.is_some() && !ended.may_write);
        drop(state);
        self.txns.inner.locks.reassign_to_parent(&self.backend, self.nesting_depth());
    }

    /// Rolls back the innermost subtransaction, aborting its changes and releasing its locks.
    ///
    /// # Panics
    /// If there is no subtransaction.
    pub fn abort_sub(&self) {
        let mut state = self.state.lock();
        let mut failed = Vec::new();
        if let Some(first) = self.pop_level(&mut state).xid {
            // The spare IDs are aborted too, since a transaction may be waiting for one because of a lock that is
            // released here.
            let kept = state.xids.partition_point(|&xid| xid < first);
            (failed, state.reusable_xid_count) = (state.xids.split_off(kept), 0);
        }
        drop(state);
        let inner = &self.txns.inner;
        failed.iter().for_each(|&xid| inner.commit_table.mark_aborted(xid));
        if let Some(&first) = failed.first() {
            inner.row_locks.release_locks_from_xid_onward(&self.backend, first, inner);
        }
        inner.locks.release_aborted_locks_deeper_than(&self.backend, self.nesting_depth());
        inner.locks.wake_transaction_waiters(&failed);
    }

    fn pop_level(&self, state: &mut TxnState) -> NestingLevel {
        assert!(state.levels.len() > 1, "there is no subtransaction to end");
        let ended = state.levels.pop().expect("the length was checked");
        self.depth.fetch_sub(1, Ordering::Relaxed);
        self.set_current_level(state.levels.last().expect("the length was checked"));
        ended
    }
}
