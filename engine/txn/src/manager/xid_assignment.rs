//! Assigns transaction IDs, and reserves them in batches ahead of their use.

use std::sync::atomic::Ordering;

use redoubt_buffer::ReservedIdKind;
use redoubt_error::{PgError, PgResult, code};

use super::TxnManagerState;
use crate::backend::BackendId;
use crate::horizon::ALL_DATABASES;
use crate::table::XIDS_PER_CHUNK;
use crate::xid::Xid;

/// The number of transaction IDs that one log record reserves. Up to this many are skipped after a crash.
const XID_RESERVATION_STEP: u64 = 8192;
/// The number of transaction IDs that are made ready for assignment at once. They all lie on one commit status page,
/// and in one chunk (allocation unit) of the in-memory transaction table.
const XID_ASSIGNMENT_BATCH: u64 = 256;
const _: () = assert!(
    crate::status::XIDS_PER_PAGE.is_multiple_of(XID_ASSIGNMENT_BATCH)
        && XIDS_PER_CHUNK.is_multiple_of(XID_ASSIGNMENT_BATCH)
);

impl TxnManagerState {
    /// Assigns the next transaction ID to a transaction or subtransaction of `backend`.
    pub(crate) fn assign_xid(&self, backend: BackendId) -> PgResult<Xid> {
        if self.space.pool().is_replaying() {
            let message = "cannot assign TransactionIds during recovery";
            return Err(PgError::new(code::READ_ONLY_SQL_TRANSACTION, message));
        }
        loop {
            let next = self.next_xid.load(Ordering::Acquire);
            if next >= self.assignable_xid_limit.load(Ordering::Acquire) {
                self.extend_assignable_xids()?;
                continue;
            }
            let is_ours = self.commit_table.try_mark_running(Xid::new(next), backend);
            // A snapshot that sees the ID as assigned also finds its state in the table. Threads that lose the race do
            // not wait for the winner.
            self.next_xid.fetch_max(next + 1, Ordering::AcqRel);
            if is_ours {
                return Ok(Xid::new(next));
            }
        }
    }

    #[cold]
    fn extend_assignable_xids(&self) -> PgResult<()> {
        let _turn = self.xid_limit_lock.lock();
        let xid = Xid::new(self.next_xid.load(Ordering::Acquire));
        if xid.get() >= self.space.reserved_id_limit(ReservedIdKind::Xid) {
            self.space.raise_reserved_limit(ReservedIdKind::Xid, xid.get() + XID_RESERVATION_STEP)?;
        }
        self.status_log.ensure_page(&self.space, xid)?;
        let settled = Xid::new(self.settled_watermark.load(Ordering::Acquire));
        let for_readers = self
            .replica_journal
            .get()
            .map_or(settled, |journal| journal.replica_snapshots.lock().oldest(ALL_DATABASES).xmin);
        self.commit_table.ensure_chunk_for_xid(xid, settled.min(for_readers));
        let end = (xid.get() + 1)
            .next_multiple_of(XID_ASSIGNMENT_BATCH)
            .min(self.space.reserved_id_limit(ReservedIdKind::Xid));
        self.assignable_xid_limit.store(end, Ordering::Release);
        Ok(())
    }
}
