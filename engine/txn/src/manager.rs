//! The transaction manager: transaction IDs, commits and snapshots.

mod xid_assignment;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use redoubt_buffer::{Lsn, ReservedIdKind, Space, TransactionOutcome};
use redoubt_error::{PgError, PgResult, code};

use crate::backend::{Backend, BackendRegistry};
use crate::changes::{ChangeLog, PendingLogItem};
use crate::commit_timestamps::TimestampTracker;
use crate::exported::ExportedSnapshot;
use crate::horizon::{ALL_DATABASES, HeldSnapshot, OpenSnapshots};
use crate::journal::{ReplicaJournal, UnstreamedCommit};
use crate::locks::LockManager;
use crate::prepared::PreparedTransactions;
use crate::rowlocks::RowLocks;
use crate::serializable::{ConflictGraph, SerializableTxn};
use crate::snapshot::{Snapshot, SnapshotData};
use crate::standby_gate::SnapshotGate;
use crate::status::{ExtraCommitData, StatusLog, StatusPageMissing};
use crate::table::{CommitTable, XidState};
use crate::transaction::{Isolation, Txn};
use crate::xid::{CommandId, Xid};

/// The maximum number of transaction IDs by which taking one snapshot advances the settled watermark (the ID below
/// which all transactions have ended). No single snapshot then does all the work.
const MAX_WATERMARK_ADVANCE_XIDS: usize = 1024;
/// The time from the Unix epoch to PostgreSQL's epoch, 2000-01-01.
const POSTGRES_EPOCH_OFFSET: Duration = Duration::from_secs(946_684_800);

/// Manages the transactions of one volume. Cheap to clone.
#[derive(Clone)]
pub struct TxnManager {
    pub(crate) inner: Arc<CacheAlignedStateRef>,
}

/// A reference to the transaction manager's state. It is aligned so that, when it is wrapped in another `Arc`, that
/// `Arc`'s reference count gets its own cache line.
#[repr(align(64))]
pub(crate) struct CacheAlignedStateRef(Arc<TxnManagerState>);

impl std::ops::Deref for CacheAlignedStateRef {
    type Target = TxnManagerState;

    #[inline]
    fn deref(&self) -> &TxnManagerState {
        &self.0
    }
}

pub(crate) struct TxnManagerState {
    pub(crate) space: Arc<Space>,
    pub(crate) status_log: StatusLog,
    pub(crate) commit_table: CommitTable,
    pub(crate) snapshot_gate: SnapshotGate,
    pub(crate) backends: Arc<BackendRegistry>,
    pub(crate) locks: LockManager,
    pub(crate) row_locks: RowLocks,
    pub(crate) conflict_graph: Mutex<ConflictGraph>,
    pub(crate) prepared: PreparedTransactions,
    pub(crate) exported_snapshots: parking_lot::RwLock<Vec<ExportedSnapshot>>,
    /// The exclusive upper bound of the transaction IDs that are ready to be assigned. Lower IDs are durably reserved,
    /// and have a status page and an entry in the transaction table.
    assignable_xid_limit: AtomicU64,
    /// Held while `assignable_xid_limit` is raised.
    xid_limit_lock: Mutex<()>,
    pub(crate) change_log: ChangeLog,
    pub(crate) next_xid: AtomicU64,
    /// The settled watermark: all transactions with lower IDs have aborted or committed durably.
    pub(crate) settled_watermark: AtomicU64,
    settled_watermark_lock: Mutex<()>,
    /// The LSN of the last commit that changed the catalogs.
    last_catalog_commit_lsn: AtomicU64,
    pub(crate) replica_journal: OnceLock<ReplicaJournal>,
    /// The tracker of commit timestamps, or `None` if tracking is off. Set by
    /// [`TxnManager::configure_commit_timestamps`].
    pub(crate) timestamp_tracker: OnceLock<Option<TimestampTracker>>,
    /// The lowest LSN at which this instance can still use another instance's snapshot; see
    /// [`TxnManager::set_min_remote_snapshot_lsn`].
    pub(crate) min_remote_snapshot_lsn: AtomicU64,
    /// The snapshots for which the writer last said that it retains row versions.
    pub(crate) retained_snapshots: Mutex<Option<OpenSnapshots>>,
}

impl TxnManager {
    /// Opens the transaction state of a volume. Transactions that were running when it was last used count as aborted,
    /// unless they were prepared; see [`TxnManager::recover_prepared`].
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn open(space: Arc<Space>) -> PgResult<Self> {
        let txns = Self::open_for_replica(space.clone(), Xid::MAX)?;
        let Some(oldest) = txns.oldest_prepared_xid()? else { return Ok(txns) };
        // The transaction table must extend back to the oldest prepared transaction. The commits since then precede
        // every snapshot.
        let txns = Self::open_for_replica(space, oldest)?;
        txns.replay_outcomes(&txns.read_unsent_outcomes(Lsn::ZERO.next())?)?;
        Ok(txns)
    }

    /// Opens the transaction state for a read replica. The outcomes of transactions with IDs below `settled` come from
    /// the status pages, and the others from [`TxnManager::replay_outcomes`].
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn open_for_replica(space: Arc<Space>, settled: Xid) -> PgResult<Self> {
        let status_log = StatusLog::open(&space)?;
        let next = Xid::new(space.reserved_id_limit(ReservedIdKind::Xid)).min(settled);
        let backends = Arc::<BackendRegistry>::default();
        let inner = TxnManagerState {
            change_log: ChangeLog::new(space.clone()),
            space,
            status_log,
            commit_table: CommitTable::new(next),
            snapshot_gate: SnapshotGate::default(),
            locks: LockManager::new(backends.clone()),
            backends,
            row_locks: RowLocks::default(),
            conflict_graph: Mutex::default(),
            prepared: PreparedTransactions::default(),
            exported_snapshots: parking_lot::RwLock::default(),
            assignable_xid_limit: AtomicU64::new(0),
            xid_limit_lock: Mutex::new(()),
            next_xid: AtomicU64::new(next.get()),
            settled_watermark: AtomicU64::new(next.get()),
            settled_watermark_lock: Mutex::new(()),
            last_catalog_commit_lsn: AtomicU64::new(0),
            replica_journal: OnceLock::new(),
            timestamp_tracker: OnceLock::new(),
            min_remote_snapshot_lsn: AtomicU64::new(0),
            retained_snapshots: Mutex::default(),
        };
        Ok(Self { inner: Arc::new(CacheAlignedStateRef(Arc::new(inner))) })
    }

    /// Returns a handle for one session, so that its transactions and snapshots do not update a reference count shared
    /// with other sessions.
    pub fn clone_for_session(&self) -> Self {
        Self { inner: Arc::new(CacheAlignedStateRef(self.inner.0.clone())) }
    }

    /// Registers a connection, with the process ID that is reported to its client.
    pub fn connect(&self, pid: i32) -> Arc<Backend> {
        self.inner.backends.add(pid)
    }

    /// Unregisters a connection, and releases its session-level locks. Its transaction must have ended.
    ///
    /// # Panics
    /// If it still has a transaction or a snapshot.
    pub fn disconnect(&self, backend: &Arc<Backend>) {
        assert!(backend.top_xid().is_none(), "a connection ends after its transaction");
        assert!(backend.snapshots.lock().is_empty(), "a connection ends after its snapshots");
        self.inner.locks.release_all_session_locks(backend);
        self.inner.change_log.drop_temporary_slots(backend);
        self.inner.backends.remove(backend);
    }

    /// Returns the backends of all connections, for the activity views.
    pub fn backends(&self) -> Vec<Arc<Backend>> {
        let mut all = Vec::new();
        self.inner.backends.for_each(|backend| all.push(backend.clone()));
        all
    }

    /// Starts a transaction. It is not assigned an ID until it needs one.
    pub fn begin(&self, backend: &Arc<Backend>, isolation: Isolation) -> Txn {
        Txn::new(self.clone(), backend.clone(), isolation)
    }

    /// Returns the heavyweight lock manager.
    pub fn locks(&self) -> &LockManager {
        &self.inner.locks
    }

    /// Returns the row lock table.
    pub fn row_locks(&self) -> &RowLocks {
        &self.inner.row_locks
    }

    /// The volume's space allocator.
    pub fn space(&self) -> &Arc<Space> {
        &self.inner.space
    }

    /// Returns the next transaction ID to be assigned.
    pub fn next_xid(&self) -> Xid {
        Xid::new(self.inner.next_xid.load(Ordering::Acquire))
    }

    /// Returns the LSN of the last commit, whether or not it is durable.
    pub fn last_commit_lsn(&self) -> Lsn {
        self.inner.locks.last_commit_lsn()
    }

    /// Takes a snapshot of the durable commits, for `backend` at `command`. First waits until the commits that the
    /// connection depends on are durable.
    ///
    /// # Errors
    /// Fails if this instance is fenced.
    pub fn take_snapshot(&self, backend: &Arc<Backend>, command: CommandId) -> PgResult<Snapshot> {
        self.inner.space.pool().wait_durable(backend.dependency_lsn())?;
        Ok(self.snapshot_without_waiting(backend, command))
    }

    /// Like [`TxnManager::take_snapshot`], but does not wait for durability of the commits that this connection
    /// encountered on rows that it locked or modified. The snapshot still includes those commits, so its LSN may be
    /// above the VDL.
    pub(crate) fn take_non_durable_snapshot(
        &self,
        backend: &Arc<Backend>,
        command: CommandId,
    ) -> PgResult<Snapshot> {
        let dependency = backend.dependency_lsn();
        // A commit can be encountered while it is still recording its subtransactions in the table.
        if backend.observed_commit_lsn() > self.last_commit_lsn() {
            return self.take_snapshot(backend, command);
        }
        // Catalogs are read through shared caches, which would not record the commits that they reveal.
        let catalogs = self.last_catalog_commit_lsn();
        self.inner
            .space
            .pool()
            .wait_durable(backend.durable_lsn_required_for_snapshot().max(catalogs.min(dependency)))?;
        Ok(self.snapshot_including_commit(backend, backend.database(), command, dependency))
    }

    /// Returns the LSN of the last commit on this instance that changed the catalogs.
    pub fn last_catalog_commit_lsn(&self) -> Lsn {
        Lsn::new(self.inner.last_catalog_commit_lsn.load(Ordering::Acquire))
    }

    pub(crate) fn snapshot_without_waiting(&self, backend: &Arc<Backend>, command: CommandId) -> Snapshot {
        self.snapshot_including_commit(backend, backend.database(), command, Lsn::ZERO)
    }

    /// Takes a snapshot that may read every database, and that sees at least what `base` sees. An ordinary snapshot
    /// keeps row versions and storage only in its backend's database.
    pub fn snapshot_of_all_databases(&self, base: &Snapshot) -> Snapshot {
        self.snapshot_including_commit(&base.shared.backend, ALL_DATABASES, base.command(), base.lsn())
    }

    fn snapshot_including_commit(
        &self,
        backend: &Arc<Backend>,
        database: u32,
        command: CommandId,
        commit: Lsn,
    ) -> Snapshot {
        let inner = &self.inner;
        let shared = {
            // Register under the same lock that a horizon computation takes. The horizon then either includes this
            // snapshot, or was computed from values that are not above ours.
            let mut kept = inner.snapshot_gate.wait_until_snapshot_allowed(backend);
            // The order matters. A transaction that was settled before VDL was read has committed at or below it, and
            // one that had no ID when VDL was read commits above it.
            let xmin = Xid::new(inner.settled_watermark.load(Ordering::Acquire));
            let durable_lsn = inner.space.pool().vdl();
            // Commits enter the table in the order of the log, so all up to `commit` are there.
            let lsn = durable_lsn.max(commit);
            let xmax = self.next_xid();
            let directory = inner.commit_table.directory();
            kept.push(HeldSnapshot::new(lsn, xmin, database));
            let (txns, temporary_commits) =
                (inner.clone(), backend.temporary_commits.commits_above_lsn(durable_lsn));
            SnapshotData {
                txns,
                backend: backend.clone(),
                database,
                is_for_rows_only: false,
                lsn,
                durable_lsn,
                xmin,
                xmax,
                xid_chunk_directory: directory,
                temporary_commits,
            }
        };
        if shared.xmin < shared.xmax {
            inner.try_advance_settled_watermark(shared.durable_lsn, shared.xmax);
        }
        // Replay pins a snapshot before it advances VDL, so this must be checked after VDL was read.
        backend.pinned_snapshot.substitute_for(Snapshot::new(shared, command))
    }

    /// Returns the current state of a transaction.
    ///
    /// # Errors
    /// If a status page must be loaded first; see [`TxnManager::load_status_page`].
    pub fn xid_state(&self, xid: Xid) -> Result<XidState, StatusPageMissing> {
        if !xid.is_normal() {
            return Ok(if xid.is_valid() { XidState::Committed(Lsn::ZERO) } else { XidState::Aborted });
        }
        match self.inner.commit_table.state(xid) {
            Some(state) => Ok(state),
            None if xid >= self.next_xid() => Ok(XidState::Aborted),
            None if self.inner.status_log.has_committed(&self.inner.space, xid)? => {
                Ok(XidState::Committed(Lsn::ZERO))
            }
            None => Ok(XidState::Aborted),
        }
    }

    /// Like [`TxnManager::xid_state`], but loads status pages as needed. Must not be called under a latch.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn xid_state_blocking(&self, xid: Xid) -> PgResult<XidState> {
        loop {
            match self.xid_state(xid) {
                Ok(state) => return Ok(state),
                Err(missing) => self.load_status_page(missing)?,
            }
        }
    }

    /// Loads a missing status page, after which the caller can retry. Must not be called under a latch.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn load_status_page(&self, missing: StatusPageMissing) -> PgResult<()> {
        self.inner.status_log.load_page(&self.inner.space, missing.xid)
    }

    /// Frees the relations whose drop is visible to all snapshots or whose creation was aborted, and returns how many.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn free_dead_relations(&self) -> PgResult<usize> {
        self.inner.space.free_dead_relations(&mut self.transaction_outcome_resolver())
    }

    /// Like [`TxnManager::free_dead_relations`], but only for relations that the oldest transactions created or
    /// dropped; see [`Space::free_oldest_dead_relations`].
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn free_oldest_dead_relations(&self) -> PgResult<usize> {
        self.inner.space.free_oldest_dead_relations(&mut self.transaction_outcome_resolver())
    }

    fn transaction_outcome_resolver(&self) -> impl FnMut(u64) -> PgResult<TransactionOutcome> {
        let horizon = self.horizon();
        move |xid| {
            let xid = Xid::new(xid);
            Ok(match self.xid_state_blocking(xid)? {
                XidState::Running(_) => TransactionOutcome::Pending,
                XidState::Aborted => TransactionOutcome::Aborted,
                XidState::Committed(_) => {
                    let settled = loop {
                        match horizon.is_visible_to_all(xid) {
                            Ok(settled) => break settled,
                            Err(missing) => self.load_status_page(missing)?,
                        }
                    };
                    if settled {
                        TransactionOutcome::CommittedVisibleToAll
                    } else {
                        TransactionOutcome::Pending
                    }
                }
            })
        }
    }

    /// Waits until `xid` has ended, returning immediately if it already has. Must not be called under a latch.
    ///
    /// # Errors
    /// Deadlock (`40P01`), `lock_timeout` (`55P03`), or an interrupt.
    pub fn wait_for_xid(&self, backend: &Arc<Backend>, xid: Xid) -> PgResult<()> {
        self.inner.locks.wait_for_transaction(&self.inner, backend, xid)
    }

    /// Records that `backend` depends on the commit of `xid`, if that is not durable yet.
    pub fn add_commit_dependency(&self, backend: &Backend, xid: Xid) {
        if let Some(XidState::Committed(lsn)) = self.inner.commit_table.state(xid)
            && let vdl = self.inner.space.pool().vdl()
            && lsn > vdl
            && !backend.temporary_commits.commits_above_lsn(vdl).contains(lsn)
        {
            backend.record_row_commit_dependency(lsn);
        }
    }
}

impl TxnManagerState {
    /// Commits `xids` (sorted) by writing their status bits in one record. Updates the transaction table and calls
    /// `on_append` before the commit can become durable.
    pub(crate) fn commit(
        &self,
        backend: &Backend,
        xids: &[Xid],
        on_append: impl FnOnce(Lsn),
    ) -> PgResult<Lsn> {
        let (time_us, journal) = (now_us(), self.replica_journal.get());
        let timestamp = match self.timestamp_tracker() {
            Some(tracker) => tracker.prepare_commit(
                &self.space,
                xids,
                backend.replication_origin().to_commit_timestamp(time_us),
            )?,
            None => None,
        };
        let mut effects = std::mem::take(&mut *backend.commit_effects.lock());
        if journal.is_some() {
            effects.swapped.sort_unstable();
            let held = backend.held_locks.lock();
            effects.locks.extend(
                held.access_exclusive_tags().filter(|tag| effects.swapped.binary_search(tag).is_err()),
            );
        }
        let append = |change_log_item: Option<&PendingLogItem<'_>>| {
            let extras = ExtraCommitData {
                has_exclusive_locks: !effects.locks.is_empty() || !effects.swapped.is_empty(),
                change_log_item,
                timestamp: timestamp.as_ref(),
            };
            self.status_log.commit(&self.space, xids, time_us, extras, |lsn| {
                if effects.changes_catalog {
                    self.last_catalog_commit_lsn.store(lsn.get(), Ordering::Release);
                }
                xids.iter().for_each(|&xid| self.commit_table.mark_committed(xid, lsn));
                on_append(lsn);
                if let Some(journal) = journal {
                    journal.commits.lock().push_back(UnstreamedCommit {
                        lsn,
                        time_us,
                        xids: xids.to_vec(),
                        effects,
                    });
                }
            })
        };
        let mut changes =
            backend.logs_changes.load(Ordering::Relaxed).then(|| backend.pending_changes.lock());
        let lsn = match changes.as_deref_mut() {
            Some(Some(pending)) => {
                self.change_log.commit(xids[0], pending, time_us, |item, _| append(Some(item)))?
            }
            _ => append(None)?,
        };
        self.locks.record_commit_lsn(lsn);
        Ok(lsn)
    }

    #[inline]
    pub(crate) fn timestamp_tracker(&self) -> Option<&TimestampTracker> {
        self.timestamp_tracker.get()?.as_ref()
    }

    /// Finishes a transaction and releases its resources. `commit` is the LSN of its commit (zero if the commit wrote
    /// no record), or `None` to abort it.
    pub(crate) fn finish_transaction(
        &self,
        backend: &Arc<Backend>,
        xids: &[Xid],
        serial: Option<Arc<SerializableTxn>>,
        commit: Option<Lsn>,
    ) {
        if commit.is_none() {
            xids.iter().for_each(|&xid| self.commit_table.mark_aborted(xid));
        }
        if let Some(serial) = serial {
            serial.end(self, commit);
        }
        self.release_resources(backend, xids, commit.unwrap_or_default());
    }

    /// Releases a transaction's resources, after the transaction table has recorded its end. `lsn` is the commit's LSN,
    /// or zero.
    pub(crate) fn release_resources(&self, backend: &Arc<Backend>, xids: &[Xid], lsn: Lsn) {
        backend.top_xid.store(0, Ordering::Release);
        backend.combo_commands.clear();
        self.change_log.discard_pending(backend, xids);
        self.row_locks.release_locks_from_xid_onward(backend, Xid::INVALID, self);
        self.locks.release_transaction(backend, lsn);
        backend.pinned_snapshot.release();
        self.locks.wake_transaction_waiters(xids);
        self.locks.wake_virtual_transaction_waiters(backend);
    }

    /// Advances the settled watermark (the ID below which all transactions have ended) past the transactions that have
    /// aborted, or have committed at or below `vdl`. Does nothing if another thread is advancing it.
    fn try_advance_settled_watermark(&self, vdl: Lsn, next: Xid) {
        if let Some(_turn) = self.settled_watermark_lock.try_lock() {
            self.advance_settled_watermark(vdl, next, MAX_WATERMARK_ADVANCE_XIDS);
        }
    }

    pub(crate) fn advance_watermark_fully(&self) {
        let _turn = self.settled_watermark_lock.lock();
        self.advance_settled_watermark(
            self.space.pool().vdl(),
            Xid::new(self.next_xid.load(Ordering::Acquire)),
            usize::MAX,
        );
    }

    fn advance_settled_watermark(&self, vdl: Lsn, next: Xid, steps: usize) {
        let mut settled = Xid::new(self.settled_watermark.load(Ordering::Relaxed));
        for _ in 0..steps {
            let is_settled = settled < next
                && match self.commit_table.state(settled) {
                    Some(XidState::Running(_)) => false,
                    Some(XidState::Committed(lsn)) => lsn <= vdl,
                    Some(XidState::Aborted) | None => true,
                };
            if !is_settled {
                break;
            }
            settled = Xid::new(settled.get() + 1);
        }
        self.settled_watermark.store(settled.get(), Ordering::Release);
    }
}

/// Returns the `54000` error for a transaction whose commit would not fit in one mini-transaction.
pub(crate) fn too_many_subtransactions_error() -> PgError {
    PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "too many subtransactions in one transaction")
}

/// Returns the current time in microseconds since PostgreSQL's epoch, 2000-01-01.
pub(crate) fn now_us() -> i64 {
    let since_epoch =
        SystemTime::now().duration_since(UNIX_EPOCH + POSTGRES_EPOCH_OFFSET).unwrap_or_default();
    i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_buffer::{BufferPool, MemVolume};

    #[test]
    fn reading_does_not_touch_shared_reference_counts() {
        let space = Space::create(&BufferPool::new(Arc::new(MemVolume::new()), 256), 1).expect("a volume");
        let txns = TxnManager::open(Arc::new(space)).expect("opened");
        let (session, backend) = (txns.clone_for_session(), txns.connect(1));
        let counts = || [Arc::strong_count(&txns.inner), Arc::strong_count(&txns.inner.0)];
        let before = counts();
        let txn = session.begin(&backend, Isolation::ReadCommitted);
        let _snapshot = txn.statement_snapshot().expect("a snapshot");
        assert_eq!(counts(), before);
    }
}
