//! A transaction: its IDs, commands and subtransactions, and its commit or abort.

mod subtransactions;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_buffer::Lsn;
use redoubt_error::{PgError, PgResult, code};

use crate::backend::Backend;
use crate::combo::RowCommandId;
use crate::locks::{LockMode, LockOutcome, LockScope, LockTag, LockWait};
use crate::manager::TxnManager;
use crate::serializable::{SerializableOptions, SerializableTxn};
use crate::snapshot::Snapshot;
use crate::status::StatusPageMissing;
use crate::table::XidState;
use crate::xid::{CommandId, Xid};

/// The isolation level, which determines what a transaction sees of concurrent commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Each statement sees what had committed when it started. READ UNCOMMITTED is the same.
    ReadCommitted,
    /// All statements see what had committed when the first one started.
    RepeatableRead,
    /// Like `RepeatableRead`, but the transaction fails if the serializable transactions would not be equivalent to any
    /// serial order.
    Serializable,
}

/// A subtransaction's number within its transaction; the transaction itself is 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubTransactionId(pub u32);

impl SubTransactionId {
    /// The top-level transaction.
    pub const TOP: Self = Self(1);
}

/// A running transaction. One thread runs it, and other threads may read its state. Dropping it before it has ended
/// aborts it.
pub struct Txn {
    txns: TxnManager,
    backend: Arc<Backend>,
    /// The [`Isolation`] level, stored as an integer.
    isolation: AtomicU8,
    /// The transaction ID of the innermost subtransaction, or 0 until one has been assigned for writing. An ID that is
    /// used only for row locks is not stored here.
    current_xid: AtomicU64,
    /// The number of open nesting levels, readable without locking `state`.
    depth: AtomicU32,
    command: AtomicU32,
    /// The highest command ID used so far. The current command ID is lower after [`Txn::resume_command`].
    highest_command_id: AtomicU32,
    is_command_id_used: AtomicBool,
    /// Whether any statement has taken a snapshot.
    has_taken_snapshot: AtomicBool,
    has_used_temp_objects: AtomicBool,
    /// Whether the transaction's ID may be stored in data that outlasts the session, so that its commit must be
    /// durable.
    needs_durable_commit: AtomicBool,
    relation_lock_count: AtomicU32,
    state: Mutex<TxnState>,
}

struct TxnState {
    /// The transaction and its open subtransactions, outermost first; empty when it has ended.
    levels: Vec<NestingLevel>,
    /// The IDs of the transaction and of its subtransactions that have not aborted, in ascending order.
    xids: Vec<Xid>,
    /// The number of transaction IDs at the end of `xids` that were used only for row locks, and that later
    /// subtransactions can therefore reuse.
    reusable_xid_count: usize,
    next_sub_id: u32,
    /// The single snapshot of a REPEATABLE READ or SERIALIZABLE transaction.
    snapshot: Option<Snapshot>,
    /// The number of snapshots that the transaction has exported.
    export_count: u32,
    serializable_options: SerializableOptions,
}

struct NestingLevel {
    sub_id: SubTransactionId,
    xid: Option<Xid>,
    /// Whether the ID of this transaction or subtransaction may have been stored in data. It is false if the ID was
    /// used only to lock rows.
    may_write: bool,
}

impl NestingLevel {
    const TOP: Self = Self { sub_id: SubTransactionId::TOP, xid: None, may_write: true };
}

impl TxnState {
    fn serializable_txn(&self) -> Option<Arc<SerializableTxn>> {
        self.snapshot.as_ref()?.serializable_txn.clone()
    }
}

impl Txn {
    pub(crate) fn new(txns: TxnManager, backend: Arc<Backend>, isolation: Isolation) -> Self {
        backend.advance_local_xid();
        Self {
            txns,
            backend,
            isolation: AtomicU8::new(isolation as u8),
            current_xid: AtomicU64::new(0),
            depth: AtomicU32::new(1),
            command: AtomicU32::new(0),
            highest_command_id: AtomicU32::new(0),
            is_command_id_used: AtomicBool::new(false),
            has_taken_snapshot: AtomicBool::new(false),
            has_used_temp_objects: AtomicBool::new(false),
            needs_durable_commit: AtomicBool::new(false),
            relation_lock_count: AtomicU32::new(0),
            state: Mutex::new(TxnState {
                levels: vec![NestingLevel::TOP],
                xids: Vec::new(),
                reusable_xid_count: 0,
                next_sub_id: 2,
                snapshot: None,
                export_count: 0,
                serializable_options: SerializableOptions::default(),
            }),
        }
    }

    /// Returns the transaction manager.
    #[inline]
    pub fn manager(&self) -> &TxnManager {
        &self.txns
    }

    /// Returns the backend that runs the transaction.
    #[inline]
    pub fn backend(&self) -> &Arc<Backend> {
        &self.backend
    }

    /// Returns the isolation level.
    #[inline]
    pub fn isolation(&self) -> Isolation {
        let levels = [Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable];
        levels[usize::from(self.isolation.load(Ordering::Relaxed))]
    }

    /// Changes the isolation level. The next statement takes a new snapshot.
    ///
    /// # Panics
    /// If the transaction has already read at the SERIALIZABLE level.
    pub fn set_isolation(&self, isolation: Isolation) {
        assert!(self.serializable_state().is_none(), "a serializable transaction stays so");
        self.isolation.store(isolation as u8, Ordering::Relaxed);
        let snapshot = self.state.lock().snapshot.take();
        drop(snapshot);
    }

    /// Whether any statement has taken a snapshot.
    pub fn has_taken_snapshot(&self) -> bool {
        self.has_taken_snapshot.load(Ordering::Relaxed)
    }

    /// Records that the transaction has created, locked or dropped a temporary object. Such a transaction cannot be
    /// prepared, because it must not outlive its session.
    pub fn mark_used_temp_objects(&self) {
        self.has_used_temp_objects.store(true, Ordering::Relaxed);
    }

    /// Whether the transaction has created, locked or dropped a temporary object.
    pub fn has_used_temp_objects(&self) -> bool {
        self.has_used_temp_objects.load(Ordering::Relaxed)
    }

    /// Sets the options that apply if the transaction is serializable when it takes its snapshot.
    pub fn set_serializable_options(&self, options: SerializableOptions) {
        self.state.lock().serializable_options = options;
    }

    pub(crate) fn serializable_options(&self) -> SerializableOptions {
        self.state.lock().serializable_options
    }

    #[inline]
    pub(crate) fn serializable_state(&self) -> Option<Arc<SerializableTxn>> {
        if self.isolation() == Isolation::Serializable { self.state.lock().serializable_txn() } else { None }
    }

    /// Returns the ID of the innermost subtransaction, assigning one if necessary. Enclosing levels are assigned theirs
    /// first, so that a child's ID is higher than its parent's.
    ///
    /// # Errors
    /// An error from the volume, or `54000` if there are too many subtransactions.
    #[inline]
    pub fn xid(&self) -> PgResult<Xid> {
        self.needs_durable_commit.store(true, Ordering::Relaxed);
        self.xid_for_temporary_work()
    }

    /// Like [`Txn::xid`], for data that does not outlast the session. Unlike that function, this one does not make the
    /// commit wait for durability.
    #[inline]
    pub fn xid_for_temporary_work(&self) -> PgResult<Xid> {
        match self.current_xid.load(Ordering::Relaxed) {
            0 => self.assign_xids(true),
            xid => Ok(Xid::new(xid)),
        }
    }

    /// Returns a transaction ID for locking rows, in a temporary or a permanent table. The ID must not be stored in
    /// data: if this subtransaction commits without calling [`Txn::xid`], the next subtransaction reuses the ID.
    ///
    /// # Errors
    /// Same as [`Txn::xid`].
    #[inline]
    pub fn xid_for_row_locks(&self, is_temporary: bool) -> PgResult<Xid> {
        if !is_temporary {
            self.needs_durable_commit.store(true, Ordering::Relaxed);
        }
        self.xid_if_assigned().map_or_else(|| self.assign_xids(false), Ok)
    }

    /// Returns the transaction ID of the innermost subtransaction, if one has been assigned for writing (not only for
    /// row locks).
    pub fn xid_if_assigned(&self) -> Option<Xid> {
        let xid = Xid::new(self.current_xid.load(Ordering::Relaxed));
        xid.is_valid().then_some(xid)
    }

    /// Returns the ID of the top-level transaction, if it has one.
    pub fn top_xid(&self) -> Option<Xid> {
        self.backend.top_xid()
    }

    /// Whether `xid` is this transaction or one of its subtransactions that has not aborted.
    pub fn is_current_xid(&self, xid: Xid) -> bool {
        let running = XidState::Running(self.backend.id());
        self.backend.top_xid().is_some_and(|top| xid >= top)
            && self.txns.inner.commit_table.state(xid) == Some(running)
    }

    /// Returns the current command ID.
    #[inline]
    pub fn command(&self) -> CommandId {
        CommandId::new(self.command.load(Ordering::Relaxed))
    }

    /// Returns the current command ID for storing in a row, and marks it as used, so that the next
    /// [`Txn::advance_command`] takes effect.
    #[inline]
    pub fn command_id_for_write(&self) -> CommandId {
        self.is_command_id_used.store(true, Ordering::Relaxed);
        self.command()
    }

    /// Returns the command ID to store when the current command deletes or updates a row version that `xmin` inserted.
    pub fn command_id_for_delete(&self, xmin: Xid, stored: RowCommandId) -> RowCommandId {
        let ended = self.command_id_for_write();
        if self.is_current_xid(xmin) {
            self.backend.combo_commands.make_combo_id(self.resolve_cmin(stored), ended)
        } else {
            ended.into()
        }
    }

    /// Returns the command that inserted a row version of this transaction.
    pub fn resolve_cmin(&self, stored: RowCommandId) -> CommandId {
        self.backend.combo_commands.cmin(stored)
    }

    /// Returns the command of this transaction that deleted or updated a row version.
    pub fn resolve_cmax(&self, stored: RowCommandId) -> CommandId {
        self.backend.combo_commands.cmax(stored)
    }

    /// Ends the current command, so that later snapshots see its changes. Does nothing if it wrote nothing.
    ///
    /// # Errors
    /// `54000` after 2^32 - 2 commands.
    pub fn advance_command(&self) -> PgResult<()> {
        if !self.is_command_id_used.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.is_command_id_used.store(false, Ordering::Relaxed);
        let next = self.highest_command_id.load(Ordering::Relaxed) + 1;
        if next == u32::MAX {
            let message = "cannot have more than 2^32-2 commands in a transaction";
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        self.command.store(next, Ordering::Relaxed);
        self.highest_command_id.store(next, Ordering::Relaxed);
        Ok(())
    }

    /// Makes `command` the current command again, after it has called functions that ran commands of their own. Further
    /// writes belong to `command`, and the next command sees everything that those functions did.
    pub fn resume_command(&self, command: CommandId) {
        if self.command.swap(command.get(), Ordering::Relaxed) != command.get() {
            self.is_command_id_used.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the snapshot for a new statement: a fresh one under READ COMMITTED, otherwise the transaction's
    /// snapshot. It includes the commits that the connection depends on.
    ///
    /// # Errors
    /// Fails if this instance is fenced.
    pub fn statement_snapshot(&self) -> PgResult<Snapshot> {
        let command = self.command();
        if self.isolation() == Isolation::ReadCommitted {
            self.has_taken_snapshot.store(true, Ordering::Relaxed);
            return self.txns.take_non_durable_snapshot(&self.backend, command);
        }
        let adopted = self.state.lock().snapshot.clone();
        if let Some(snapshot) = adopted {
            return Ok(snapshot.for_statement(self.txns.snapshot_without_waiting(&self.backend, command)));
        }
        let snapshot = match self.isolation() {
            Isolation::Serializable => self.serializable_snapshot(self.serializable_options())?,
            _ => self.txns.take_snapshot(&self.backend, command)?,
        };
        self.adopt_snapshot(&snapshot);
        Ok(snapshot)
    }

    /// Whether the transaction-level snapshot has been taken.
    pub(crate) fn has_transaction_snapshot(&self) -> bool {
        self.state.lock().snapshot.is_some()
    }

    /// Increments the transaction's count of exported snapshots, and returns the one-based number of the new one.
    pub(crate) fn next_exported_snapshot_number(&self) -> u32 {
        let mut state = self.state.lock();
        state.export_count += 1;
        state.export_count
    }

    /// Makes `snapshot` the transaction's snapshot (`SET TRANSACTION SNAPSHOT`, parallel workers).
    pub fn adopt_snapshot(&self, snapshot: &Snapshot) {
        let snapshot = snapshot.copy_for_transaction();
        let mut state = self.state.lock();
        if let Some(serial) = &snapshot.serializable_txn {
            state.xids.iter().for_each(|&xid| self.txns.inner.conflict_graph.lock().add_xid(serial, xid));
        }
        state.snapshot = Some(snapshot);
        self.has_taken_snapshot.store(true, Ordering::Relaxed);
    }

    /// Takes a new snapshot regardless of the isolation level, for catalog lookups and constraint checks, which must
    /// see the latest commits.
    ///
    /// # Errors
    /// Fails if this instance is fenced.
    pub fn latest_snapshot(&self) -> PgResult<Snapshot> {
        if self.isolation() == Isolation::ReadCommitted {
            return self.txns.take_non_durable_snapshot(&self.backend, self.command());
        }
        Ok(self
            .txns
            .take_snapshot(&self.backend, self.command())?
            .with_conflict_tracking(self.serializable_state()))
    }

    /// Whether a snapshot taken now would see no more than this one.
    pub fn is_snapshot_current(&self, snapshot: &Snapshot) -> bool {
        Arc::ptr_eq(&snapshot.shared.backend, &self.backend)
            && snapshot.command() == self.command()
            && snapshot.lsn() == self.txns.inner.space.pool().vdl().max(self.backend.dependency_lsn())
    }

    /// Records that the transaction changes the catalogs. Read replicas then invalidate their caches at its commit, and
    /// snapshots wait for the commit to be durable before they include it.
    ///
    /// # Errors
    /// Same as [`Txn::xid`]. An ID is needed because even an in-place change reaches the replicas through a commit
    /// record.
    pub fn record_catalog_change(&self) -> PgResult<()> {
        if self.txns.inner.replica_journal.get().is_some() {
            self.xid()?;
        }
        self.backend.commit_effects.lock().changes_catalog = true;
        Ok(())
    }

    /// Returns the number of the innermost open subtransaction.
    pub fn current_sub_id(&self) -> SubTransactionId {
        self.state.lock().levels.last().map_or(SubTransactionId::TOP, |level| level.sub_id)
    }

    /// Returns the nesting depth of subtransactions, which is 1 for the top-level transaction.
    #[inline]
    pub fn nesting_depth(&self) -> u32 {
        self.depth.load(Ordering::Relaxed)
    }

    /// Acquires a heavyweight lock for the innermost subtransaction. Must not be called under a latch.
    ///
    /// # Errors
    /// Deadlock (`40P01`), `lock_timeout` (`55P03`), or an interrupt.
    pub fn lock(&self, tag: LockTag, mode: LockMode, wait: LockWait) -> PgResult<LockOutcome> {
        let life = LockScope::Transaction { depth: self.nesting_depth() };
        let (locks, is_relation) = (&self.txns.inner.locks, matches!(tag, LockTag::Relation { .. }));
        let outcome = match is_relation && (self.backend.is_rewriting_online() || locks.has_closed_gate()) {
            true => locks.acquire_during_online_rewrite(&self.backend, (tag, mode), life, wait)?,
            // A session that sees this one wait for a lock expects to see its commits.
            false if self.has_passed_commit_in_flight() => {
                match locks.acquire(&self.backend, tag, mode, life, LockWait::NoWait)? {
                    LockOutcome::NotAvailable => {
                        self.wait_for_passed_commit()?;
                        locks.acquire(&self.backend, tag, mode, life, wait)?
                    }
                    granted => granted,
                }
            }
            false => locks.acquire(&self.backend, tag, mode, life, wait)?,
        };
        if outcome == LockOutcome::Acquired && is_relation {
            self.relation_lock_count.store(self.relation_lock_count().wrapping_add(1), Ordering::Relaxed);
            let changed = self.txns.last_catalog_commit_lsn().min(self.backend.dependency_lsn());
            self.txns.inner.space.pool().wait_durable(changed)?;
        }
        Ok(outcome)
    }

    /// Returns the number of relation locks that the transaction has been granted so far.
    #[inline]
    pub fn relation_lock_count(&self) -> u32 {
        self.relation_lock_count.load(Ordering::Relaxed)
    }

    /// Returns a snapshot for reading the catalogs. If other transactions held this transaction's relation locks before
    /// it, the snapshot includes their catalog changes. There is no need to wait for those changes to be durable,
    /// because [`Txn::lock`] has already done so.
    pub fn catalog_snapshot(&self) -> Snapshot {
        self.txns.snapshot_without_waiting(&self.backend, CommandId::MAX)
    }

    /// Waits until `xid` has ended, returning immediately if it already has. Must not be called under a latch. A caller
    /// that then relies on its commit must call [`Txn::add_commit_dependency`].
    ///
    /// # Errors
    /// Deadlock (`40P01`), `lock_timeout` (`55P03`), or an interrupt.
    pub fn wait_for_xid(&self, xid: Xid) -> PgResult<()> {
        self.wait_for_passed_commit()?;
        self.txns.wait_for_xid(&self.backend, xid)
    }

    /// Records that this connection depends on the commit of `xid`, if that is not durable yet.
    #[inline]
    pub fn add_commit_dependency(&self, xid: Xid) {
        self.txns.add_commit_dependency(&self.backend, xid);
    }

    /// Whether `xid` has a commit that is not durable yet. Returns false if this connection's responses must already
    /// wait for that commit to become durable.
    pub fn is_committing(&self, xid: Xid) -> bool {
        let inner = &self.txns.inner;
        matches!(inner.commit_table.state(xid),
            Some(XidState::Committed(lsn)) if lsn > inner.space.pool().vdl().max(self.backend.dependency_lsn()))
    }

    /// Waits until the commits that the transaction has observed are durable. Call this before sending data anywhere
    /// other than to the client.
    ///
    /// # Errors
    /// Fails if this instance is fenced.
    pub fn wait_for_observed_commits(&self) -> PgResult<()> {
        self.txns.space().pool().wait_durable(self.backend.observed_commit_lsn())
    }

    /// Returns the current state of a transaction.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`TxnManager::load_status_page`].
    #[inline]
    pub fn xid_state(&self, xid: Xid) -> Result<XidState, StatusPageMissing> {
        self.txns.xid_state(xid)
    }

    /// Commits the transaction and any open subtransactions, without waiting for durability. Returns the LSN that must
    /// be durable before the client is notified. That is normally the commit record's LSN. A transaction without an ID
    /// has no such record, so the LSN then covers the commits that it depends on and its non-transactional changes.
    ///
    /// # Errors
    /// `40001`, or a failure to write the commit. The transaction has then aborted.
    pub fn commit(&self) -> PgResult<Lsn> {
        self.commit_and_record(Backend::record_own_commit)
    }

    #[inline]
    pub(crate) fn commit_and_record(&self, record: fn(&Backend, Lsn)) -> PgResult<Lsn> {
        while self.nesting_depth() > 1 {
            self.commit_sub();
        }
        let (inner, serial) = (&self.txns.inner, self.serializable_state());
        let xids = self.take_all_xids();
        let is_temporary = !xids.is_empty()
            && !self.needs_durable_commit.load(Ordering::Relaxed)
            && serial.is_none()
            && !self.backend.commit_effects.lock().changes_catalog;
        let mut committed =
            serial.iter().try_for_each(|serial| serial.pre_commit_check(inner)).and_then(|()| {
                if xids.is_empty() { Ok(Lsn::ZERO) } else { inner.commit(&self.backend, &xids, |_| ()) }
            });
        if is_temporary && let Ok(lsn) = &mut committed {
            self.backend.temporary_commits.add(std::mem::take(lsn), inner.space.pool().vdl());
        }
        inner.finish_transaction(&self.backend, &xids, serial, committed.as_ref().ok().copied());
        record(&self.backend, committed?);
        Ok(self.backend.dependency_lsn().max(self.backend.nontransactional_change_lsn()))
    }

    /// Aborts the transaction. This is immediate and writes no record, since a transaction without a commit record
    /// counts as aborted.
    pub fn abort(&self) {
        let serial = self.serializable_state();
        self.txns.inner.finish_transaction(&self.backend, &self.take_all_xids(), serial, None);
    }

    /// Reuses this ended transaction's handle for the next transaction. Procedures need this, because they end
    /// transactions while their callers still hold the handle.
    ///
    /// # Panics
    /// If this transaction has not ended.
    pub fn begin_next_transaction(&self) {
        let mut state = self.state.lock();
        assert!(state.levels.is_empty(), "a transaction ends before the next begins");
        self.backend.advance_local_xid();
        state.levels.push(NestingLevel::TOP);
        state.next_sub_id = 2;
        self.depth.store(1, Ordering::Relaxed);
        self.command.store(0, Ordering::Relaxed);
        self.highest_command_id.store(0, Ordering::Relaxed);
        self.is_command_id_used.store(false, Ordering::Relaxed);
        self.has_taken_snapshot.store(false, Ordering::Relaxed);
        self.has_used_temp_objects.store(false, Ordering::Relaxed);
        self.needs_durable_commit.store(false, Ordering::Relaxed);
    }

    /// Whether the transaction has neither committed nor aborted.
    pub fn is_active(&self) -> bool {
        !self.state.lock().levels.is_empty()
    }

    /// Removes the transaction's nesting levels (the top level and its subtransactions), so that it cannot end twice.
    /// Returns their transaction IDs in ascending order.
    pub(crate) fn take_all_xids(&self) -> Vec<Xid> {
        let mut state = self.state.lock();
        assert!(!state.levels.is_empty(), "a transaction ends once");
        self.current_xid.store(0, Ordering::Relaxed);
        let snapshot = state.snapshot.take();
        let xids = std::mem::take(&mut state.xids);
        state.reusable_xid_count = 0;
        state.levels.clear();
        let exports = std::mem::take(&mut state.export_count);
        drop(state);
        if exports > 0 {
            self.txns
                .inner
                .exported_snapshots
                .write()
                .retain(|exported| exported.exporter != self.backend.id());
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
