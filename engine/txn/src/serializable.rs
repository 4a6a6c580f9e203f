//! Serializable snapshot isolation; see `serializable/README.md`.

mod graph;
mod predicate_locks;

pub use predicate_locks::{
    IndexKeyPredicate, IndexKeySet, LockPromotionLimits, PredicateCheckTarget, PredicateLockExtent,
    ReadTarget, TableId,
};

pub(crate) use graph::ConflictGraph;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_buffer::{Lsn, RelNode, run_blocking};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::is_built_in;

use crate::backend::Backend;
use crate::interrupts::Interrupts;
use crate::manager::{TxnManager, TxnManagerState};
use crate::snapshot::{MvccHeader, Snapshot, XidVisibility};
use crate::table::XidState;
use crate::transaction::Txn;
use crate::xid::Xid;
use predicate_locks::PredicateLockSet;

/// The options of a serializable transaction, which must be set before its first snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct SerializableOptions {
    /// Whether the transaction is READ ONLY.
    pub read_only: bool,
    /// Whether the transaction is DEFERRABLE.
    pub deferrable: bool,
    /// The thresholds at which the transaction's predicate locks are promoted to coarser ones.
    pub promotion_limits: LockPromotionLimits,
}

impl SerializableOptions {
    pub(crate) fn waits_for_safe_snapshot(&self) -> bool {
        self.read_only && self.deferrable
    }
}

/// A row of `pg_locks` with the mode `SIReadLock`.
#[derive(Clone, Copy, Debug)]
pub struct PredicateLock {
    /// The table or index.
    pub relation: TableId,
    /// The part of the relation that the lock covers.
    pub extent: PredicateLockExtent,
    /// The process ID of the session that took the lock. It is 0 for a prepared transaction, and for the shared locks
    /// that summarize older committed transactions.
    pub pid: i32,
    /// The virtual transaction ID: the backend ID and the transaction's local number.
    pub virtual_xid: (u32, u32),
}

/// The state of a serializable transaction that can be accessed without the conflict graph's mutex.
pub(crate) struct SerializableTxn {
    id: u64,
    pid: AtomicI32,
    virtual_xid: (u32, u32),
    interrupts: Arc<Interrupts>,
    snapshot_lsn: Lsn,
    pub(crate) options: SerializableOptions,
    predicate_locks: Mutex<PredicateLockSet>,
    /// The ID of the last transaction whose change this one encountered but could not see in its snapshot. It is cached
    /// to avoid recording the same conflict again, since adjacent rows usually have the same writer.
    last_invisible_writer_xid: AtomicU64,
    has_written: AtomicBool,
    /// Whether another transaction has marked this one to be aborted.
    is_doomed: AtomicBool,
    /// Whether the transaction has been removed from the conflict graph, because its snapshot is safe or it has
    /// aborted.
    is_removed_from_graph: AtomicBool,
    /// Whether the transaction is read-only and its snapshot can never become safe (free of the risk of serialization
    /// anomalies).
    has_unsafe_snapshot: AtomicBool,
}

impl SerializableTxn {
    fn register(
        graph: &mut ConflictGraph,
        backend: &Backend,
        snapshot_lsn: Lsn,
        options: SerializableOptions,
    ) -> Arc<Self> {
        let serial = Arc::new(Self {
            id: graph.next_id(),
            pid: backend.pid().into(),
            virtual_xid: (backend.id().get(), backend.local_xid()),
            interrupts: backend.interrupts().clone(),
            snapshot_lsn,
            options,
            predicate_locks: Mutex::default(),
            last_invisible_writer_xid: 0.into(),
            has_written: false.into(),
            is_doomed: false.into(),
            is_removed_from_graph: false.into(),
            has_unsafe_snapshot: false.into(),
        });
        graph.add_txn(&serial);
        serial
    }

    /// Restores a transaction that an earlier writer instance prepared, with predicate locks on the tables that the
    /// transaction had read.
    pub(crate) fn recover(
        inner: &TxnManagerState,
        backend: &Backend,
        xids: &[Xid],
        tables: &[TableId],
    ) -> Arc<Self> {
        let mut graph = inner.conflict_graph.lock();
        let serial = Self::register(&mut graph, backend, Lsn::ZERO, SerializableOptions::default());
        graph.assume_worst_case_conflicts(serial.id);
        xids.iter().for_each(|xid| graph.add_xid(&serial, *xid));
        tables.iter().for_each(|table| serial.add_predicate_lock(*table, ReadTarget::Table));
        serial.has_written.store(true, Ordering::Relaxed);
        serial
    }

    /// Detaches the transaction from its session at PREPARE. Returns the tables on which it has predicate locks, for
    /// [`SerializableTxn::recover`].
    pub(crate) fn detach_from_session(&self) -> Vec<TableId> {
        self.pid.store(0, Ordering::Relaxed);
        self.predicate_locks.lock().tables().collect()
    }

    /// Runs the final check for a serialization failure, before commit or PREPARE.
    pub(crate) fn pre_commit_check(&self, inner: &TxnManagerState) -> PgResult<()> {
        inner.conflict_graph.lock().pre_commit_check(self, inner.space.pool().vdl())
    }

    /// Ends the transaction in the conflict graph, after the transaction table has recorded its end. A commit that
    /// wrote no log record has LSN zero.
    pub(crate) fn end(self: &Arc<Self>, inner: &TxnManagerState, commit: Option<Lsn>) {
        let mut graph = inner.conflict_graph.lock();
        match commit {
            Some(lsn) => graph.commit(self, lsn),
            None => graph.stop_tracking(self),
        }
        graph.prune_after_txn_end(inner.space.pool().vdl());
    }

    fn pid(&self) -> i32 {
        self.pid.load(Ordering::Relaxed)
    }

    fn add_predicate_lock(&self, table: TableId, read: ReadTarget<'_>) {
        self.predicate_locks.lock().add(table, read, self.options.promotion_limits);
    }

    fn tracks_table(&self, table: TableId) -> bool {
        // System catalogs are read with the latest snapshot at every isolation level, so they are not tracked.
        !is_built_in(table.relation) && !self.is_removed_from_graph.load(Ordering::SeqCst)
    }

    /// Whether it is known yet if the transaction's snapshot is safe.
    fn is_snapshot_safety_known(&self) -> bool {
        self.is_removed_from_graph.load(Ordering::SeqCst) || self.has_unsafe_snapshot.load(Ordering::SeqCst)
    }

    fn doom(&self) {
        self.is_doomed.store(true, Ordering::Relaxed);
    }

    fn is_doomed(&self) -> bool {
        self.is_doomed.load(Ordering::Relaxed)
    }

    fn check_not_doomed(&self, during: &str) -> PgResult<()> {
        match self.is_doomed() {
            true => Err(serialization_failure(&format!("identification as a pivot, during {during}"))),
            false => Ok(()),
        }
    }
}

/// Tracks a serializable transaction's reads of one table. Its methods never wait, and may be called under a page's
/// latch.
#[derive(Clone, Copy)]
pub struct SerializableReader<'a> {
    snapshot: &'a Snapshot,
    txn: &'a SerializableTxn,
    table: TableId,
}

impl SerializableReader<'_> {
    /// Takes a predicate lock. Call this before reading the data, or under the same page latch as the read, so that a
    /// concurrent writer cannot be missed.
    pub fn lock(self, read: ReadTarget<'_>) {
        self.txn.add_predicate_lock(self.table, read);
    }

    /// Records a read-write conflict if the row version has a change that the snapshot does not see.
    ///
    /// # Errors
    /// `40001` on a serialization failure.
    pub fn check_conflict_out(self, header: &MvccHeader, is_visible: bool) -> PgResult<()> {
        let Self { snapshot, txn, .. } = self;
        txn.check_not_doomed("conflict out checking")?;
        let xid = if is_visible { header.xmax } else { header.xmin };
        if xid < snapshot.xmin()
            || xid.get() == txn.last_invisible_writer_xid.load(Ordering::Relaxed)
            || matches!(
                snapshot.xid_visibility(xid),
                Ok(XidVisibility::Committed | XidVisibility::CurrentTransaction)
            )
        {
            return Ok(());
        }
        let inner = &snapshot.shared.txns;
        if inner.commit_table.state(xid) != Some(XidState::Aborted) {
            inner.conflict_graph.lock().record_conflict_out(txn, xid, || {
                match inner.commit_table.state(xid) {
                    Some(XidState::Committed(lsn)) => Some(lsn),
                    Some(XidState::Running(_) | XidState::Aborted) => None,
                    None => Some(Lsn::ZERO),
                }
            })?;
        }
        txn.last_invisible_writer_xid.store(xid.get(), Ordering::Relaxed);
        Ok(())
    }
}

impl Snapshot {
    /// Returns the tracker for reads of `table`, or `None` if they need not be tracked.
    #[inline]
    pub fn serializable_reader(&self, table: TableId) -> Option<SerializableReader<'_>> {
        let txn = self.serializable_txn.as_deref().filter(|serial| serial.tracks_table(table))?;
        Some(SerializableReader { snapshot: self, txn, table })
    }

    /// Returns the same snapshot without conflict tracking, for reads that affect no result, such as ANALYZE's.
    pub fn without_conflict_tracking(&self) -> Self {
        self.clone().with_conflict_tracking(None)
    }
}

impl Txn {
    /// Records read-write conflicts with the serializable transactions that have read the data just written. Call this
    /// after the write, so that a concurrent reader cannot be missed.
    ///
    /// # Errors
    /// `40001` on a serialization failure.
    #[inline]
    pub fn record_serializable_write(&self, table: TableId, write: PredicateCheckTarget<'_>) -> PgResult<()> {
        let Some(serial) = self.serializable_state().filter(|serial| serial.tracks_table(table)) else {
            return Ok(());
        };
        serial.check_not_doomed("conflict in checking")?;
        serial.has_written.store(true, Ordering::Relaxed);
        self.manager().inner.conflict_graph.lock().record_conflicts_in(&serial, table, write)
    }

    /// Declares the relation files of the heap and indexes that a statement will write. Call this before writing.
    /// Predicate locks on any other file of the table, such as a dropped index or a rewritten heap, are promoted to
    /// cover the whole table.
    #[inline]
    pub fn declare_relation_files_to_write(&self, table: TableId, storage: impl Iterator<Item = RelNode>) {
        if let Some(serial) = self.serializable_state() {
            let current: Vec<_> = storage.collect();
            self.manager().inner.conflict_graph.lock().promote_locks_on_old_files(&serial, table, &current);
        }
    }

    /// Whether the transaction is serializable and has already read data while READ ONLY, so that it must stay
    /// read-only.
    pub fn must_stay_read_only(&self) -> bool {
        self.serializable_state().is_some_and(|serial| serial.options.read_only)
    }

    /// Takes the snapshot of a serializable transaction. A READ ONLY DEFERRABLE transaction waits until it gets a safe
    /// snapshot.
    pub(crate) fn serializable_snapshot(&self, options: SerializableOptions) -> PgResult<Snapshot> {
        let (inner, backend) = (&self.manager().inner, self.backend());
        if inner.space.pool().is_replaying() {
            return Err(PgError::new(
                code::FEATURE_NOT_SUPPORTED,
                "cannot use serializable mode in a hot standby",
            )
            .hint("You can use REPEATABLE READ instead."));
        }
        loop {
            inner
                .space
                .pool()
                .wait_durable(backend.dependency_lsn().max(backend.last_temporary_commit_lsn()))?;
            // Take the snapshot under the graph's mutex, so that no commit that it misses is removed from the graph
            // meanwhile.
            let mut graph = inner.conflict_graph.lock();
            let snapshot = self.manager().snapshot_without_waiting(backend, self.command());
            let serial = SerializableTxn::register(&mut graph, backend, snapshot.lsn(), options);
            drop(graph);
            if options.waits_for_safe_snapshot() {
                run_blocking(|| backend.interrupts().wait(None, || serial.is_snapshot_safety_known()));
            }
            if !options.waits_for_safe_snapshot() || serial.is_removed_from_graph.load(Ordering::SeqCst) {
                return Ok(snapshot.with_conflict_tracking(Some(serial)));
            }
            serial.end(inner, None);
            backend.check_for_interrupts()?;
            backend.depend_on_commit(self.manager().last_commit_lsn());
        }
    }

    /// Adds this transaction to the conflict graph, using the same snapshot as `source`, which must still be open.
    pub(crate) fn register_with_shared_snapshot(
        &self,
        source: &SerializableTxn,
        options: SerializableOptions,
    ) -> Arc<SerializableTxn> {
        SerializableTxn::register(
            &mut self.manager().inner.conflict_graph.lock(),
            self.backend(),
            source.snapshot_lsn,
            options,
        )
    }
}

impl TxnManager {
    /// Returns all predicate locks that can still cause a conflict.
    pub fn predicate_locks(&self) -> Vec<PredicateLock> {
        let mut graph = self.inner.conflict_graph.lock();
        graph.prune_after_txn_end(self.inner.space.pool().vdl());
        graph.list_predicate_locks()
    }

    /// Returns the process IDs of the sessions that the READ ONLY DEFERRABLE transaction of process `pid` is waiting
    /// for.
    pub fn safe_snapshot_blockers(&self, pid: i32) -> Vec<i32> {
        self.inner.conflict_graph.lock().safe_snapshot_blockers(pid)
    }
}

fn serialization_failure(reason: &str) -> PgError {
    let message = "could not serialize access due to read/write dependencies among transactions";
    PgError::new(code::T_R_SERIALIZATION_FAILURE, message)
        .detail(format!("Reason code: Canceled on {reason}."))
        .hint("The transaction might succeed if retried.")
}
