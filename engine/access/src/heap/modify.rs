//! What stands in the way of changing or locking a row version, and waiting for it.

use redoubt_error::{PgError, PgResult};
use redoubt_page::Lsn;
use redoubt_txn::{
    CommandId, Isolation, LockMode, LockTag, LockWait, RowAction, RowKey, RowLockMode, RowWait,
    StatusMissing, TupleLock, Txn, Write, Xid, XidState,
};

use crate::heap::Heap;
use crate::tuple::{Tid, TupleRef, mask};

/// What came of changing or locking a row version; PostgreSQL's `TM_Result`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TmResult {
    /// Done.
    Ok,
    /// This command cannot see it.
    Invisible,
    /// An earlier or the same command of this transaction has deleted or replaced it.
    SelfModified {
        /// By which command.
        cmax: CommandId,
    },
    /// A committed transaction has replaced it.
    Updated {
        /// The version that followed; [`Tid::MOVED`] if it is in another partition.
        ctid: Tid,
        /// Who.
        xmax: Xid,
    },
    /// A committed transaction has deleted it.
    Deleted {
        /// Who.
        xmax: Xid,
    },
    /// Somebody else is at it, and waiting was not asked for.
    WouldBlock,
}

/// Why an attempt under latches ended without success. By then the latches are released.
#[derive(Debug)]
pub(super) enum Stop {
    /// These transactions have to end first.
    Busy(Vec<Xid>),
    /// These transactions hold a later version of the row. They are waited for outside the queue, whose members may be
    /// waiting for a lock on this version that lasts longer.
    BusyLater(Vec<Xid>),
    /// Nothing will help.
    Never(TmResult),
    /// The page changed between two looks; try again.
    Again,
    /// A status page has to be loaded first.
    Status(StatusMissing),
    /// An error for the caller.
    Failed(PgError),
}

impl From<StatusMissing> for Stop {
    fn from(missing: StatusMissing) -> Self {
        Self::Status(missing)
    }
}

impl From<PgError> for Stop {
    fn from(error: PgError) -> Self {
        Self::Failed(error)
    }
}

/// Looks at a row version as `HeapTupleSatisfiesUpdate` does; succeeds when nothing stands in the way.
/// `compatible` says whether somebody who has deleted it or changed its key (`true`), or replaced it without touching
/// the key (`false`), leaves it free for the purpose.
pub(super) fn check(
    txn: &Txn,
    tuple: TupleRef<'_>,
    command: CommandId,
    compatible: impl Fn(bool) -> bool,
) -> Result<(), Stop> {
    let stamps = tuple.stamps();
    let own = txn.backend().id();
    match txn.state_of(stamps.xmin)? {
        XidState::Committed(lsn) => depend_on_commit(txn, stamps.xmin, lsn),
        XidState::Running(backend) if backend == own && txn.made_by(stamps.command) < command => {
            // Its values may be computed from those of a dependency.
            txn.backend().meet(txn.backend().observed());
        }
        XidState::Running(_) | XidState::Aborted => return Err(Stop::Never(TmResult::Invisible)),
    }
    if !stamps.xmax.is_valid() {
        return Ok(());
    }
    if txn.state_of(stamps.xmax)? == XidState::Running(own) {
        return Err(Stop::Never(match txn.ended_by(stamps.command) {
            cmax if cmax >= command => TmResult::SelfModified { cmax },
            _ => TmResult::Invisible,
        }));
    }
    check_end(txn, tuple, compatible)
}

/// As [`Txn::depend_on`], where the commit has been looked up. A durable one is no dependency.
#[inline]
pub(super) fn depend_on_commit(txn: &Txn, xid: Xid, lsn: Lsn) {
    if lsn > txn.manager().space().pool().vdl() {
        txn.depend_on(xid);
    }
}

/// The part of [`check`] that asks what others have made of the row version.
pub(super) fn check_end(
    txn: &Txn,
    tuple: TupleRef<'_>,
    compatible: impl Fn(bool) -> bool,
) -> Result<(), Stop> {
    let xmax = tuple.xmax();
    if !xmax.is_valid() {
        return Ok(());
    }
    let state = txn.state_of(xmax)?;
    if matches!(state, XidState::Committed(_)) {
        txn.depend_on(xmax);
    }
    match state {
        XidState::Aborted => Ok(()),
        XidState::Running(backend) if backend == txn.backend().id() => Ok(()),
        XidState::Running(_) | XidState::Committed(_) if compatible(tuple.has(mask::KEYS_UPDATED)) => Ok(()),
        XidState::Running(_) => Err(Stop::Busy(vec![xmax])),
        XidState::Committed(_) => Err(Stop::Never(match tuple.ctid() {
            ctid if ctid.is_valid() || ctid == Tid::MOVED => TmResult::Updated { ctid, xmax },
            _ => TmResult::Deleted { xmax },
        })),
    }
}

/// Queueing for one row: whoever has waited gets it before whoever comes later, because all of them hold or
/// queue for the row's heavyweight lock while they wait for transactions (PostgreSQL's `README.tuplock`).
pub struct RowQueue<'a> {
    pub(super) heap: &'a Heap,
    pub(super) txn: &'a Txn,
    pub(super) tid: Tid,
    pub(super) mode: RowLockMode,
    /// The later version that it was moved to while it slept.
    pub(super) moved_to: Option<Tid>,
    lock: TupleLock<'a>,
}

impl<'a> RowQueue<'a> {
    /// For a caller that under READ COMMITTED answers [`TmResult::Updated`] with [`Heap::lock_latest_in_queue`], and keeps its
    /// place in between.
    #[inline]
    pub fn for_row(heap: &'a Heap, txn: &'a Txn, tid: Tid, mode: RowLockMode) -> Self {
        // FOR KEY SHARE may be content with a version that was replaced.
        let follows_updates = txn.isolation() == Isolation::ReadCommitted && mode != RowLockMode::KeyShare;
        Self {
            heap,
            txn,
            tid,
            mode,
            moved_to: None,
            lock: TupleLock::new(txn, tuple_lock_mode(mode), follows_updates),
        }
    }

    /// For a caller that wants this version or none.
    #[inline]
    pub(super) fn for_version(heap: &'a Heap, txn: &'a Txn, tid: Tid, mode: RowLockMode) -> Self {
        Self { heap, txn, tid, mode, moved_to: None, lock: TupleLock::new(txn, tuple_lock_mode(mode), false) }
    }

    /// The version whose queue it heads.
    fn headed_version(&self) -> Option<Tid> {
        let LockTag::Tuple { block, slot, .. } = self.lock.held()? else { return None };
        Some(Tid::new(block, slot))
    }

    fn tag(&self) -> LockTag {
        let (database, relation) = (self.heap.table.database, self.heap.table.relation);
        LockTag::Tuple { database, relation, block: self.tid.block, slot: self.tid.slot }
    }

    /// Waits until `busy` have ended, or the version has; false when the caller does not want to wait.
    fn wait(&mut self, busy: &[Xid], wait: LockWait, action: RowAction) -> PgResult<bool> {
        if wait == LockWait::NoWait {
            return Ok(false);
        }
        // Who has the row locked already, and wants more of it, must not stand behind somebody who waits for him.
        if self.heap.txns.row_locks().held_by(self.txn, self.heap.row_key(self.tid)).is_none() {
            self.lock.acquire(self.tag())?;
            if self.lock.held() != Some(self.tag()) {
                self.moved_to = self.headed_version();
                return Ok(true);
            }
        } else if self.lock.held() != Some(self.tag()) {
            self.lock.release();
        }
        self.wait_for_all(busy, action).map(|()| true)
    }

    fn wait_for_all(&self, busy: &[Xid], action: RowAction) -> PgResult<()> {
        let row = self.heap.row_wait(self.tid, action);
        self.txn.at_row(row, || busy.iter().try_for_each(|xid| self.txn.wait_for(*xid)))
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
    /// Repeats `attempt` until it succeeds or cannot, waiting in between for whom it has to wait. The inner result
    /// says why it cannot.
    #[inline]
    pub(super) fn drive<T>(
        &self,
        queue: &mut RowQueue<'_>,
        wait: LockWait,
        action: RowAction,
        mut attempt: impl FnMut() -> Result<T, Stop>,
    ) -> PgResult<Result<T, TmResult>> {
        loop {
            match attempt() {
                Ok(value) => {
                    queue.lock.pass_on(queue.tag());
                    return Ok(Ok(value));
                }
                Err(Stop::Never(result)) => return Ok(Err(result)),
                Err(Stop::Again) => (),
                Err(Stop::Status(missing)) => self.txns.load_status(missing)?,
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::BusyLater(_)) if wait == LockWait::NoWait => return Ok(Err(TmResult::WouldBlock)),
                Err(Stop::BusyLater(busy)) => queue.wait_for_all(&busy, action)?,
                Err(Stop::Busy(busy)) => {
                    if !queue.wait(&busy, wait, action)? {
                        return Ok(Err(TmResult::WouldBlock));
                    }
                }
            }
        }
    }

    /// Describes a wait for one of its rows; see [`Txn::at_row`].
    pub fn row_wait(&self, tid: Tid, action: RowAction) -> RowWait {
        RowWait { action, table: self.table.relation, block: tid.block, slot: tid.slot }
    }

    /// Long values are reached only through their rows, which stand for them in conflicts.
    #[inline]
    pub(super) fn note_write(&self, txn: &Txn, write: Write<'_>) -> PgResult<()> {
        if self.is_overflow { Ok(()) } else { txn.note_write(self.table, write) }
    }

    #[inline]
    pub(super) fn row_key(&self, tid: Tid) -> RowKey {
        RowKey { node: self.node(), block: tid.block, slot: tid.slot }
    }
}

/// `XX001`: something points to a row that is not there.
pub(super) fn no_such_row(tid: Tid) -> Stop {
    Stop::Failed(PgError::damaged_data(format!("there is no row at {tid}")))
}
