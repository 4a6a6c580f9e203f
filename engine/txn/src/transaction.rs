//! One transaction: its numbers, its commands, its subtransactions, its end.

mod numbers;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_buffer::Lsn;
use redoubt_error::{PgError, PgResult, code};

use crate::backend::Backend;
use crate::combo::RowCommand;
use crate::locks::{LockLife, LockMode, LockOutcome, LockTag, LockWait};
use crate::manager::TxnManager;
use crate::serializable::{Serial, SerialOptions};
use crate::snapshot::Snapshot;
use crate::status::StatusMissing;
use crate::table::XidState;
use crate::xid::{CommandId, Xid};

/// How much a transaction sees of others that commit while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Each statement sees what had committed when it started. READ UNCOMMITTED is the same.
    ReadCommitted,
    /// All statements see what had committed when the first started.
    RepeatableRead,
    /// As that, and it fails where the serializable transactions together would fit no serial order.
    Serializable,
}

/// A subtransaction's number within its transaction; the transaction itself is 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubId(pub u32);

impl SubId {
    /// The transaction itself.
    pub const TOP: Self = Self(1);
}

/// A running transaction. One thread drives it; it may be shared with those that look at it. Dropping it
/// without an end aborts it.
pub struct Txn {
    txns: TxnManager,
    backend: Arc<Backend>,
    /// An [`Isolation`].
    isolation: AtomicU8,
    /// The number of the innermost subtransaction, 0 until it may write with one.
    current: AtomicU64,
    /// Open levels, for those who need only that.
    depth: AtomicU32,
    command: AtomicU32,
    /// The highest command so far: one that is gone back to is below it.
    last_command: AtomicU32,
    command_used: AtomicBool,
    /// Whether a statement has had a snapshot.
    has_read: AtomicBool,
    has_used_temporary: AtomicBool,
    /// Its number may be in something that outlasts the session.
    needs_quorum: AtomicBool,
    relation_locks: AtomicU32,
    state: Mutex<State>,
}

struct State {
    /// The transaction and its open subtransactions, outermost first; empty when it has ended.
    levels: Vec<Level>,
    /// The numbers of the transaction and of its subtransactions that have not failed, ascending.
    xids: Vec<Xid>,
    /// So many numbers at the end of `xids` were used only for row locks, and are free for the next subtransactions.
    spare_xids: usize,
    next_sub: u32,
    /// The one snapshot of a repeatable-read transaction.
    snapshot: Option<Snapshot>,
    /// How many snapshots it has exported.
    exports: u32,
    serial_options: SerialOptions,
}

struct Level {
    sub: SubId,
    xid: Option<Xid>,
    /// True if its number may be stored somewhere. False if it has only locked rows.
    may_write: bool,
}

impl Level {
    const TOP: Self = Self { sub: SubId::TOP, xid: None, may_write: true };
}

impl State {
    fn serial(&self) -> Option<Arc<Serial>> {
        self.snapshot.as_ref()?.serial.clone()
    }
}

impl Txn {
    pub(crate) fn new(txns: TxnManager, backend: Arc<Backend>, isolation: Isolation) -> Self {
        backend.next_local_xid();
        Self {
            txns,
            backend,
            isolation: AtomicU8::new(isolation as u8),
            current: AtomicU64::new(0),
            depth: AtomicU32::new(1),
            command: AtomicU32::new(0),
            last_command: AtomicU32::new(0),
            command_used: AtomicBool::new(false),
            has_read: AtomicBool::new(false),
            has_used_temporary: AtomicBool::new(false),
            needs_quorum: AtomicBool::new(false),
            relation_locks: AtomicU32::new(0),
            state: Mutex::new(State {
                levels: vec![Level::TOP],
                xids: Vec::new(),
                spare_xids: 0,
                next_sub: 2,
                snapshot: None,
                exports: 0,
                serial_options: SerialOptions::default(),
            }),
        }
    }

    /// The manager that it belongs to.
    #[inline]
    pub fn manager(&self) -> &TxnManager {
        &self.txns
    }

    /// The connection that runs it.
    #[inline]
    pub fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// Its isolation level.
    #[inline]
    pub fn isolation(&self) -> Isolation {
        let levels = [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable];
        levels[usize::from(self.isolation.load(Ordering::Relaxed))]
    }

    /// Changes its isolation level. The next statement takes a new snapshot.
    ///
    /// # Panics
    /// When it has read as a serializable transaction.
    pub fn set_isolation(&self, isolation: Isolation) {
        assert!(self.serial().is_none(), "a serializable transaction stays so");
        self.isolation.store(isolation as u8, Ordering::Relaxed);
        let snapshot = self.state.lock().snapshot.take();
        drop(snapshot);
    }

    /// Whether a statement has had a snapshot.
    pub fn has_read(&self) -> bool {
        self.has_read.load(Ordering::Relaxed)
    }

    /// It has made, locked or dropped a temporary object, and so must end with its session.
    pub fn note_temporary_use(&self) {
        self.has_used_temporary.store(true, Ordering::Relaxed);
    }

    /// See [`Txn::note_temporary_use`].
    pub fn has_used_temporary(&self) -> bool {
        self.has_used_temporary.load(Ordering::Relaxed)
    }

    /// Says what counts if it is serializable when it takes its snapshot.
    pub fn set_serial_options(&self, options: SerialOptions) {
        self.state.lock().serial_options = options;
    }

    pub(crate) fn serial_options(&self) -> SerialOptions {
        self.state.lock().serial_options
    }

    #[inline]
    pub(crate) fn serial(&self) -> Option<Arc<Serial>> {
        if self.isolation() == Isolation::Serializable { self.state.lock().serial() } else { None }
    }

    /// The number of the innermost subtransaction, given out now if need be. Enclosing ones get theirs first, so
    /// that a child's number is above its parent's.
    ///
    /// # Errors
    /// What the volume says, or `54000` when there are too many subtransactions.
    #[inline]
    pub fn xid(&self) -> PgResult<Xid> {
        self.needs_quorum.store(true, Ordering::Relaxed);
        self.xid_for_temporary_work()
    }

    /// As [`Txn::xid`], for what ends with the session. That alone does not make the commit wait for the log.
    #[inline]
    pub fn xid_for_temporary_work(&self) -> PgResult<Xid> {
        match self.current.load(Ordering::Relaxed) {
            0 => self.assign(true),
            xid => Ok(Xid::new(xid)),
        }
    }

    /// A number to lock rows with, in a temporary table or another one. It must not be stored: if the subtransaction commits
    /// without having asked for [`Txn::xid`], the next one gets the same number.
    ///
    /// # Errors
    /// As [`Txn::xid`].
    #[inline]
    pub fn xid_for_row_locks(&self, is_temporary: bool) -> PgResult<Xid> {
        if !is_temporary {
            self.needs_quorum.store(true, Ordering::Relaxed);
        }
        self.xid_if_assigned().map_or_else(|| self.assign(false), Ok)
    }

    /// The number of the innermost subtransaction, if it has one that it may write with.
    pub fn xid_if_assigned(&self) -> Option<Xid> {
        let xid = Xid::new(self.current.load(Ordering::Relaxed));
        xid.is_valid().then_some(xid)
    }

    /// The number of the whole transaction, if it has one.
    pub fn top_xid(&self) -> Option<Xid> {
        self.backend.top_xid()
    }

    /// Whether `xid` is this transaction or one of its living subtransactions.
    pub fn is_own(&self, xid: Xid) -> bool {
        let running = XidState::Running(self.backend.id());
        self.backend.top_xid().is_some_and(|top| xid >= top)
            && self.txns.inner.table.state(xid) == Some(running)
    }

    /// The command that is running.
    #[inline]
    pub fn command(&self) -> CommandId {
        CommandId::new(self.command.load(Ordering::Relaxed))
    }

    /// The command that is running, to be written into a row: the next [`Txn::advance_command`] will count.
    #[inline]
    pub fn command_for_write(&self) -> CommandId {
        self.command_used.store(true, Ordering::Relaxed);
        self.command()
    }

    /// What a row version that `xmin` has made carries when the running command ends it.
    pub fn command_for_end(&self, xmin: Xid, carried: RowCommand) -> RowCommand {
        let ended = self.command_for_write();
        if self.is_own(xmin) {
            self.backend.combos.combine(self.made_by(carried), ended)
        } else {
            ended.into()
        }
    }

    /// The command that made a row version of this transaction.
    pub fn made_by(&self, carried: RowCommand) -> CommandId {
        self.backend.combos.made(carried)
    }

    /// The command of this transaction that ended a row version.
    pub fn ended_by(&self, carried: RowCommand) -> CommandId {
        self.backend.combos.ended(carried)
    }

    /// Ends the command: snapshots taken from now on see what it did. Costs nothing if it wrote nothing.
    ///
    /// # Errors
    /// `54000` after 2^32 - 2 commands.
    pub fn advance_command(&self) -> PgResult<()> {
        if !self.command_used.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.command_used.store(false, Ordering::Relaxed);
        let next = self.last_command.load(Ordering::Relaxed) + 1;
        if next == u32::MAX {
            let message = "cannot have more than 2^32-2 commands in a transaction";
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.command.store(next, Ordering::Relaxed);
        self.last_command.store(next, Ordering::Relaxed);
        Ok(())
    }

    /// Goes back to a command that has called functions with commands of their own: what it writes from now on is
    /// its own again, and whatever comes after it sees all that was done meanwhile.
    pub fn resume_command(&self, command: CommandId) {
        if self.command.swap(command.get(), Ordering::Relaxed) != command.get() {
            self.command_used.store(true, Ordering::Relaxed);
        }
    }

    /// The snapshot for a statement that starts now: a new one, or the transaction's own under repeatable read.
    /// It includes what the connection has built on.
    ///
    /// # Errors
    /// When this instance is fenced.
    pub fn statement_snapshot(&self) -> PgResult<Snapshot> {
        let command = self.command();
        if self.isolation() == Isolation::ReadCommitted {
            self.has_read.store(true, Ordering::Relaxed);
            return self.txns.take_dependent_snapshot(&self.backend, command);
        }
        if let Some(snapshot) = &self.state.lock().snapshot {
            return Ok(snapshot.at_command(command));
        }
        let snapshot = match self.isolation() {
            Isolation::Serializable => self.serializable_snapshot(self.serial_options())?,
            _ => self.txns.take_snapshot(&self.backend, command)?,
        };
        self.adopt_snapshot(snapshot.clone());
        Ok(snapshot)
    }

    /// Whether the one snapshot of repeatable read has been taken.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.state.lock().snapshot.is_some()
    }

    /// The number of a snapshot that it exports, from 1.
    pub(crate) fn count_export(&self) -> u32 {
        let mut state = self.state.lock();
        state.exports += 1;
        state.exports
    }

    /// Makes the transaction see through `snapshot` (`SET TRANSACTION SNAPSHOT`, parallel workers).
    pub fn adopt_snapshot(&self, snapshot: Snapshot) {
        let mut state = self.state.lock();
        if let Some(serial) = &snapshot.serial {
            state.xids.iter().for_each(|&xid| self.txns.inner.conflicts.lock().add_xid(serial, xid));
        }
        state.snapshot = Some(snapshot);
        self.has_read.store(true, Ordering::Relaxed);
    }

    /// A new snapshot, whatever the isolation level: for catalog look-ups and
    /// constraint checks, which must see the latest.
    ///
    /// # Errors
    /// When this instance is fenced.
    pub fn latest_snapshot(&self) -> PgResult<Snapshot> {
        if self.isolation() == Isolation::ReadCommitted {
            return self.txns.take_dependent_snapshot(&self.backend, self.command());
        }
        Ok(self.txns.take_snapshot(&self.backend, self.command())?.tracked_by(self.serial()))
    }

    /// Whether a snapshot taken now would see no more than this one.
    pub fn is_latest(&self, snapshot: &Snapshot) -> bool {
        Arc::ptr_eq(&snapshot.shared.backend, &self.backend)
            && snapshot.command() == self.command()
            && snapshot.lsn() == self.txns.inner.space.pool().vdl().max(self.backend.dependency())
    }

    /// Notes that its commit changes the catalogs: readers invalidate their caches, and dependent snapshots wait for it.
    ///
    /// # Errors
    /// As [`Txn::xid`]: a change in place needs a commit record to travel with.
    pub fn note_catalog_change(&self) -> PgResult<()> {
        if self.txns.inner.journal.get().is_some() {
            self.xid()?;
        }
        self.backend.effects.lock().changes_catalog = true;
        Ok(())
    }

    /// The innermost subtransaction.
    pub fn current_sub(&self) -> SubId {
        self.state.lock().levels.last().map_or(SubId::TOP, |level| level.sub)
    }

    /// How deep subtransactions are nested; 1 is the transaction itself.
    #[inline]
    pub fn nesting(&self) -> u32 {
        self.depth.load(Ordering::Relaxed)
    }

    /// Acquires a heavyweight lock to the end of the innermost subtransaction. Not to be called under a latch.
    ///
    /// # Errors
    /// Deadlock (`40P01`), `lock_timeout` (`55P03`), or an interrupt.
    pub fn lock(&self, tag: LockTag, mode: LockMode, wait: LockWait) -> PgResult<LockOutcome> {
        let life = LockLife::Transaction { depth: self.nesting() };
        let outcome = self.txns.inner.locks.acquire(&self.backend, tag, mode, life, wait)?;
        if outcome == LockOutcome::Acquired && matches!(tag, LockTag::Relation { .. }) {
            self.relation_locks.store(self.relation_locks().wrapping_add(1), Ordering::Relaxed);
            let changed = self.txns.last_catalog_commit().min(self.backend.dependency());
            self.txns.inner.space.pool().wait_durable(changed)?;
        }
        Ok(outcome)
    }

    /// How many locks on relations it has been granted so far.
    #[inline]
    pub fn relation_locks(&self) -> u32 {
        self.relation_locks.load(Ordering::Relaxed)
    }

    /// A snapshot for the catalogs, with what the earlier holders of its locks on relations have changed there. It need
    /// not wait, as [`Txn::lock`] has.
    pub fn catalog_snapshot(&self) -> Snapshot {
        self.txns.snapshot_now(&self.backend, CommandId::MAX)
    }

    /// Waits until `xid` has finished; at once when it has. Not to be called under a latch. What it then
    /// finds committed, the caller passes to [`Txn::depend_on`] if it builds on it.
    ///
    /// # Errors
    /// Deadlock (`40P01`), `lock_timeout` (`55P03`), or an interrupt.
    pub fn wait_for(&self, xid: Xid) -> PgResult<()> {
        self.txns.wait_for(&self.backend, xid)
    }

    /// Remembers that this connection builds on what `xid` has committed, if that is not durable yet.
    #[inline]
    pub fn depend_on(&self, xid: Xid) {
        self.txns.depend_on(&self.backend, xid);
    }

    /// Whether `xid` has a commit that is not durable, and that this connection need not see.
    pub fn is_committing(&self, xid: Xid) -> bool {
        let inner = &self.txns.inner;
        matches!(inner.table.state(xid),
            Some(XidState::Committed(lsn)) if lsn > inner.space.pool().vdl().max(self.backend.dependency()))
    }

    /// Waits until the commits that it has observed are durable: before data leaves by another way than to the client.
    ///
    /// # Errors
    /// When this instance is fenced.
    pub fn wait_for_observed(&self) -> PgResult<()> {
        self.txns.space().pool().wait_durable(self.backend.observed())
    }

    /// What has become of a transaction by now.
    ///
    /// # Errors
    /// When a status page has to be loaded first; see [`TxnManager::load_status`].
    #[inline]
    pub fn state_of(&self, xid: Xid) -> Result<XidState, StatusMissing> {
        self.txns.state(xid)
    }

    /// Commits, and returns the position that must be durable before the client may be told: its own commit
    /// record, or for a transaction that has no number what it has built on and changed for good. Waits for neither. Subtransactions
    /// still open end well.
    ///
    /// # Errors
    /// `40001`, or when nothing could be written; the transaction has then failed.
    pub fn commit(&self) -> PgResult<Lsn> {
        while self.nesting() > 1 {
            self.commit_sub();
        }
        let (inner, serial) = (&self.txns.inner, self.serial());
        let xids = self.end();
        let is_temporary = !xids.is_empty()
            && !self.needs_quorum.load(Ordering::Relaxed)
            && serial.is_none()
            && !self.backend.effects.lock().changes_catalog;
        let mut committed = serial.iter().try_for_each(|serial| serial.decide(inner)).and_then(|()| {
            if xids.is_empty() { Ok(Lsn::ZERO) } else { inner.commit(&self.backend, &xids, |_| ()) }
        });
        if is_temporary && let Ok(lsn) = &mut committed {
            self.backend.temporary_commits.add(std::mem::take(lsn), inner.space.pool().vdl());
        }
        inner.finish(&self.backend, &xids, serial, committed.as_ref().ok().copied());
        self.backend.note_own_commit(committed?);
        Ok(self.backend.dependency().max(self.backend.permanent()))
    }

    /// Ends the transaction with nothing done. Instant, and needs no record: what has no commit has failed.
    pub fn abort(&self) {
        let serial = self.serial();
        self.txns.inner.finish(&self.backend, &self.end(), serial, None);
    }

    /// Starts the next transaction in the place of this one, which has ended: for procedures, which end transactions
    /// while their callers look on.
    ///
    /// # Panics
    /// When this one has not ended.
    pub fn begin_next(&self) {
        let mut state = self.state.lock();
        assert!(state.levels.is_empty(), "a transaction ends before the next begins");
        self.backend.next_local_xid();
        state.levels.push(Level::TOP);
        state.next_sub = 2;
        self.depth.store(1, Ordering::Relaxed);
        self.command.store(0, Ordering::Relaxed);
        self.last_command.store(0, Ordering::Relaxed);
        self.command_used.store(false, Ordering::Relaxed);
        self.has_read.store(false, Ordering::Relaxed);
        self.has_used_temporary.store(false, Ordering::Relaxed);
        self.needs_quorum.store(false, Ordering::Relaxed);
    }

    /// Whether it has neither committed nor aborted.
    pub fn is_active(&self) -> bool {
        !self.state.lock().levels.is_empty()
    }

    /// Takes the levels away, so that there is one end. Returns their numbers, ascending.
    pub(crate) fn end(&self) -> Vec<Xid> {
        let mut state = self.state.lock();
        assert!(!state.levels.is_empty(), "a transaction ends once");
        self.current.store(0, Ordering::Relaxed);
        let snapshot = state.snapshot.take();
        let xids = std::mem::take(&mut state.xids);
        state.spare_xids = 0;
        state.levels.clear();
        let exports = std::mem::take(&mut state.exports);
        drop(state);
        if exports > 0 {
            self.txns.inner.exported.write().retain(|exported| exported.by != self.backend.id());
        }
        drop(snapshot);
        xids
    }
}

impl Drop for Txn {
    fn drop(&mut self) {
        if !self.state.get_mut().levels.is_empty() {
            self.abort();
        }
    }
}
