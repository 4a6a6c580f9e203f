//! Detects conflicts when updating, deleting or locking a row version, and waits for the conflicting transactions.

use redoubt_error::{PgError, PgResult};
use redoubt_page::Lsn;
use redoubt_txn::{
    CommandId, Isolation, LockMode, LockTag, LockWait, PredicateCheckTarget, RowAction, RowKey, RowLockMode,
    RowWait, StatusPageMissing, TupleLock, Txn, Xid, XidState,
};

use crate::heap::Heap;
use crate::tuple::{Tid, TupleRef, mask};

/// The result of updating, deleting or locking a row version; PostgreSQL's `TM_Result`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TmResult {
    /// The operation succeeded.
    Ok,
    /// The version is not visible to this command.
    Invisible,
    /// The current or a later command of this transaction has already deleted or updated the version.
    SelfModified {
        /// The ID of the command that deleted or updated the version.
        cmax: CommandId,
    },
    /// A committed transaction has updated the version.
    Updated {
        /// The TID of the next version, or [`Tid::MOVED_PARTITIONS`] if it is in another partition.
        ctid: Tid,
        /// The updating transaction.
        xmax: Xid,
    },
    /// A committed transaction has deleted the version.
    Deleted {
        /// The deleting transaction.
        xmax: Xid,
    },
    /// Another transaction is modifying or has locked the version, and the caller chose not to wait.
    WouldBlock,
}

/// The reason why an attempt made under page latches failed. The latches have been released by the time it is handled.
#[derive(Debug)]
pub(super) enum AttemptFailure {
    /// The caller must wait for these transactions to end.
    MustWaitFor(Vec<Xid>),
    /// These transactions hold conflicting locks on a later version of the row. The caller must wait for them without
    /// joining the row's wait queue. The transactions in that queue may be waiting for another lock, on this version,
    /// that is held for longer.
    LaterVersionBusy(Vec<Xid>),
    /// The operation cannot succeed, for the given reason.
    Permanent(TmResult),
    /// The page changed after it was first inspected, so the attempt must be retried.
    Retry,
    /// A transaction status page must be loaded first.
    NeedsStatusPage(StatusPageMissing),
    /// An error to return to the caller.
    Failed(PgError),
}

impl From<StatusPageMissing> for AttemptFailure {
    fn from(missing: StatusPageMissing) -> Self {
        Self::NeedsStatusPage(missing)
    }
}

impl From<PgError> for AttemptFailure {
    fn from(error: PgError) -> Self {
        Self::Failed(error)
    }
}

/// Checks whether a row version can be modified or locked, like `HeapTupleSatisfiesUpdate`. `compatible` returns
/// whether another transaction's change allows the operation. Its argument is true for a deletion or key change, and
/// false for an update that leaves the key unchanged.
pub(super) fn satisfies_update(
    txn: &Txn,
    tuple: TupleRef<'_>,
    command: CommandId,
    compatible: impl Fn(bool) -> bool,
) -> Result<(), AttemptFailure> {
    let stamps = tuple.mvcc_header();
    let own = txn.backend().id();
    match txn.xid_state(stamps.xmin)? {
        XidState::Committed(lsn) => depend_on_commit(txn, stamps.xmin, lsn),
        XidState::Running(backend) if backend == own && txn.resolve_cmin(stamps.command) < command => {
            // The row's values may have been computed from a commit that this transaction depends on.
            txn.backend().record_row_commit_dependency(txn.backend().observed_commit_lsn());
        }
        XidState::Running(_) | XidState::Aborted => {
            return Err(AttemptFailure::Permanent(TmResult::Invisible));
        }
    }
    if !stamps.xmax.is_valid() {
        return Ok(());
    }
    if txn.xid_state(stamps.xmax)? == XidState::Running(own) {
        return Err(AttemptFailure::Permanent(match txn.resolve_cmax(stamps.command) {
            cmax if cmax >= command => TmResult::SelfModified { cmax },
            _ => TmResult::Invisible,
        }));
    }
    check_xmax(txn, tuple, compatible)
}

/// Makes `txn` depend on the durability of the commit of `xid`, like [`Txn::add_commit_dependency`], when the commit's
/// LSN is already known. Does nothing if the commit is already durable.
#[inline]
pub(super) fn depend_on_commit(txn: &Txn, xid: Xid, lsn: Lsn) {
    if lsn > txn.manager().space().pool().vdl() {
        txn.add_commit_dependency(xid);
    }
}

/// The part of [`satisfies_update`] that checks for updates and deletions by other transactions.
pub(super) fn check_xmax(
    txn: &Txn,
    tuple: TupleRef<'_>,
    compatible: impl Fn(bool) -> bool,
) -> Result<(), AttemptFailure> {
    let xmax = tuple.xmax();
    if !xmax.is_valid() {
        return Ok(());
    }
    let state = txn.xid_state(xmax)?;
    if matches!(state, XidState::Committed(_)) {
        txn.add_commit_dependency(xmax);
    }
    match state {
        XidState::Aborted => Ok(()),
        XidState::Running(backend) if backend == txn.backend().id() => Ok(()),
        XidState::Running(_) | XidState::Committed(_) if compatible(tuple.has_flag(mask::KEYS_UPDATED)) => {
            Ok(())
        }
        XidState::Running(_) => Err(AttemptFailure::MustWaitFor(vec![xmax])),
        XidState::Committed(_) => Err(AttemptFailure::Permanent(match tuple.ctid() {
            ctid if ctid.is_valid() || ctid == Tid::MOVED_PARTITIONS => TmResult::Updated { ctid, xmax },
            _ => TmResult::Deleted { xmax },
        })),
    }
}

/// A transaction's position in the wait queue for one row. Waiters get the row in arrival order, because each takes the
/// row's heavyweight tuple lock before it waits for other transactions (see PostgreSQL's `README.tuplock`).
pub struct RowLockQueueEntry<'a> {
    pub(super) heap: &'a Heap,
    pub(super) txn: &'a Txn,
    pub(super) tid: Tid,
    pub(super) mode: RowLockMode,
    /// The TID of a later version of the row, if this waiter was transferred to that version's wait queue while it
    /// slept.
    pub(super) moved_to_version: Option<Tid>,
    lock: TupleLock<'a>,
}

impl<'a> RowLockQueueEntry<'a> {
    /// Creates a queue entry that moves to the row's new version if the row is updated. Under READ COMMITTED, the
    /// caller can then handle [`TmResult::Updated`] by calling [`Heap::lock_latest_with_queue_entry`], without losing
    /// its position in the queue.
    #[inline]
    pub fn following_updates(heap: &'a Heap, txn: &'a Txn, tid: Tid, mode: RowLockMode) -> Self {
        // FOR KEY SHARE may be able to lock a version that was replaced.
        let follows_updates = txn.isolation() == Isolation::ReadCommitted && mode != RowLockMode::KeyShare;
        Self {
            heap,
            txn,
            tid,
            mode,
            moved_to_version: None,
            lock: TupleLock::new(txn, tuple_lock_mode(mode), follows_updates),
        }
    }

    /// Creates a queue entry for exactly this row version. The entry does not move to a new version if the row is
    /// updated.
    #[inline]
    pub(super) fn for_version(heap: &'a Heap, txn: &'a Txn, tid: Tid, mode: RowLockMode) -> Self {
        Self {
            heap,
            txn,
            tid,
            mode,
            moved_to_version: None,
            lock: TupleLock::new(txn, tuple_lock_mode(mode), false),
        }
    }

    /// Returns the TID of the row version whose tuple lock this waiter holds, if any. The holder is first in that
    /// version's wait queue.
    fn tuple_locked_tid(&self) -> Option<Tid> {
        let LockTag::Tuple { block, slot, .. } = self.lock.held_tag()? else { return None };
        Some(Tid::new(block, slot))
    }

    fn lock_tag(&self) -> LockTag {
        let (database, relation) = (self.heap.table.database, self.heap.table.relation);
        LockTag::Tuple { database, relation, block: self.tid.block, slot: self.tid.slot }
    }

    /// Waits until the `busy` transactions have ended or the row version has been replaced. Returns false if the caller
    /// chose not to wait.
    fn wait(&mut self, busy: &[Xid], wait: LockWait, action: RowAction) -> PgResult<bool> {
        if wait == LockWait::NoWait {
            return Ok(false);
        }
        self.txn.wait_for_passed_commit()?;
        // A transaction that already holds a lock on the row and is upgrading it must not queue behind a transaction
        // that is waiting for it.
        if self.heap.txns.row_locks().strongest_mode_held_by(self.txn, self.heap.row_key(self.tid)).is_none()
        {
            self.lock.acquire(self.lock_tag())?;
            if self.lock.held_tag() != Some(self.lock_tag()) {
                self.moved_to_version = self.tuple_locked_tid();
                return Ok(true);
            }
        } else if self.lock.held_tag() != Some(self.lock_tag()) {
            self.lock.release();
        }
        self.wait_for_xids(busy, action).map(|()| true)
    }

    fn wait_for_xids(&self, busy: &[Xid], action: RowAction) -> PgResult<()> {
        let row = self.heap.row_wait_info(self.tid, action);
        self.txn.with_awaited_row(row, || busy.iter().try_for_each(|xid| self.txn.wait_for_xid(*xid)))
    }
}

fn tuple_lock_mode(mode: RowLockMode) -> LockMode {
    match mode {
        RowLockMode::KeyShare => LockMode::AccessShare,
        RowLockMode::Share => LockMode::RowShare,
        RowLockMode::NoKeyUpdate => LockMode::Exclusive,
        RowLockMode::Update => LockMode::AccessExclusive,
    }
}

impl Heap {
    /// Retries `attempt` until it succeeds or fails permanently, waiting for conflicting transactions in between. The
    /// inner error is the reason for a permanent failure.
    #[inline]
    pub(super) fn retry_with_waits<T>(
        &self,
        queue: &mut RowLockQueueEntry<'_>,
        wait: LockWait,
        action: RowAction,
        mut attempt: impl FnMut() -> Result<T, AttemptFailure>,
    ) -> PgResult<Result<T, TmResult>> {
        loop {
            match attempt() {
                Ok(value) => {
                    queue.lock.release_and_move_waiters(queue.lock_tag());
                    return Ok(Ok(value));
                }
                Err(AttemptFailure::Permanent(result)) => return Ok(Err(result)),
                Err(AttemptFailure::Retry) => (),
                Err(AttemptFailure::NeedsStatusPage(missing)) => self.txns.load_status_page(missing)?,
                Err(AttemptFailure::Failed(error)) => return Err(error),
                Err(AttemptFailure::LaterVersionBusy(_)) if wait == LockWait::NoWait => {
                    return Ok(Err(TmResult::WouldBlock));
                }
                Err(AttemptFailure::LaterVersionBusy(busy)) => queue.wait_for_xids(&busy, action)?,
                Err(AttemptFailure::MustWaitFor(busy)) => {
                    if !queue.wait(&busy, wait, action)? {
                        return Ok(Err(TmResult::WouldBlock));
                    }
                }
            }
        }
    }

    /// Describes a wait for a row of this table; see [`Txn::with_awaited_row`].
    pub fn row_wait_info(&self, tid: Tid, action: RowAction) -> RowWait {
        RowWait { action, table_oid: self.table.relation, block: tid.block, slot: tid.slot }
    }

    /// Records a write for serializable conflict detection. Writes to the overflow fork are ignored, because TOAST
    /// values are reached only through their rows.
    #[inline]
    pub(super) fn record_serializable_write(
        &self,
        txn: &Txn,
        write: PredicateCheckTarget<'_>,
    ) -> PgResult<()> {
        if self.is_overflow_fork { Ok(()) } else { txn.record_serializable_write(self.table, write) }
    }

    #[inline]
    pub(super) fn row_key(&self, tid: Tid) -> RowKey {
        RowKey { node: self.rel_node(), block: tid.block, slot: tid.slot }
    }
}

/// Returns the `XX001` error for a TID that points to no row.
pub(super) fn no_such_row_error(tid: Tid) -> AttemptFailure {
    AttemptFailure::Failed(PgError::data_corrupted(format!("there is no row at {tid}")))
}
