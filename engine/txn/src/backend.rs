//! The transaction layer's state for one connection: its snapshots, its locks, and the lock that it is waiting for.
//!
//! PostgreSQL has a process and a `PGPROC` in shared memory for each connection. Here it is one object behind an `Arc`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, fence};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard, RwLock};
use redoubt_buffer::Lsn;
use redoubt_error::PgResult;
use rustc_hash::FxHashMap;

use crate::TableId;
use crate::active::{ActiveBitHandle, ActiveBitmapWords, BACKENDS_PER_WORD, HeldResourceKind};
use crate::combo::ComboCommands;
use crate::commit_timestamps::CommitOrigin;
use crate::dependencies::CommitDependencies;
use crate::horizon::{ALL_DATABASES, HeldSnapshot};
use crate::interrupts::Interrupts;
use crate::journal::ReplicaCommitEffects;
use crate::locks::{
    HeldLocks, LastLockWait, LockTag, LockWaitLogState, LongLockWaitCallback, OnlineRewriteState,
};
use crate::replay::PinnedSnapshot;
use crate::row_counts::RowCounts;
use crate::rowlocks::BackendTidGroups;
use crate::xid::Xid;

/// The number of transactions after a lock wait during which a connection counts as having waited recently, and so is
/// expected to wait again.
const RECENT_LOCK_WAIT_WINDOW_TXNS: u32 = 16;

/// Identifies a connection. The ID is reused after the connection has ended.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackendId(u32);

impl BackendId {
    /// Creates an ID from its raw value.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns the raw value.
    pub const fn get(self) -> u32 {
        self.0
    }
}

/// The state of one connection. Created by [`crate::TxnManager::connect`].
pub struct Backend {
    id: BackendId,
    pid: i32,
    interrupts: Arc<Interrupts>,
    /// The database that the backend is confined to; see [`Backend::confine_to_database`].
    database: AtomicU32,
    /// The live snapshots, which hold back the removal of row versions.
    pub(crate) snapshots: Mutex<Vec<HeldSnapshot>>,
    pub(crate) active_bitmap_handle: ActiveBitHandle,
    pub(crate) dependencies: CommitDependencies,
    /// The `local_xid` of the transaction that last waited for a lock, or 0 if none has.
    pub(crate) last_waiting_local_xid: AtomicU32,
    pub(crate) temporary_commits: crate::temporary_commits::TempTableCommits,
    /// The LSN up to which the log must be durable before any more output is sent to the client; see
    /// [`Backend::record_acknowledged_lsn`].
    acknowledged_lsn: AtomicU64,
    /// The LSN of the last non-transactional change; see [`Backend::record_nontransactional_change`].
    nontransactional_change_lsn: AtomicU64,
    /// The local number of the current or last transaction, which is the second half of its virtual transaction ID.
    local_xid: AtomicU32,
    /// The ID of the current top-level transaction, or 0 if it has none.
    pub(crate) top_xid: AtomicU64,
    /// The combo command IDs of the current transaction.
    pub(crate) combo_commands: ComboCommands,
    deadlock_timeout_ms: AtomicU64,
    lock_timeout_ms: AtomicU64,
    pub(crate) held_locks: Mutex<HeldLocks>,
    pub(crate) is_lock_granted: AtomicBool,
    pub(crate) last_wait: Mutex<LastLockWait>,
    pub(crate) row_locks: Mutex<BackendTidGroups>,
    /// The exclusive locks and catalog changes that the next commit must report to read replicas.
    pub(crate) commit_effects: Mutex<ReplicaCommitEffects>,
    /// Whether the current transaction writes its changes to the change log for logical replication; see
    /// [`crate::Txn::logs_changes`].
    pub(crate) logs_changes: AtomicBool,
    pub(crate) pending_changes: Mutex<Option<crate::changes::PendingChanges>>,
    replication_origin: Mutex<CommitOrigin>,
    pub(crate) wait_log: Mutex<LockWaitLogState>,
    pub(crate) row_counts: Mutex<FxHashMap<TableId, RowCounts>>,
    /// The progress of the current long-running command.
    pub progress: crate::progress::Progress,
    pub(crate) online_rewrite: OnlineRewriteState,
    pub(crate) pinned_snapshot: PinnedSnapshot,
}

impl Backend {
    pub(crate) fn new(id: BackendId, pid: i32) -> Self {
        Self {
            id,
            pid,
            interrupts: Arc::default(),
            database: AtomicU32::new(ALL_DATABASES),
            snapshots: Mutex::default(),
            active_bitmap_handle: ActiveBitHandle::default(),
            dependencies: CommitDependencies::default(),
            last_waiting_local_xid: AtomicU32::new(0),
            temporary_commits: Default::default(),
            acknowledged_lsn: AtomicU64::new(0),
            nontransactional_change_lsn: AtomicU64::new(0),
            local_xid: AtomicU32::new(0),
            top_xid: AtomicU64::new(0),
            combo_commands: ComboCommands::default(),
            deadlock_timeout_ms: AtomicU64::new(1000),
            lock_timeout_ms: AtomicU64::new(0),
            held_locks: Mutex::default(),
            is_lock_granted: AtomicBool::new(false),
            last_wait: Mutex::default(),
            row_locks: Mutex::default(),
            commit_effects: Mutex::default(),
            logs_changes: AtomicBool::new(false),
            pending_changes: Mutex::new(None),
            replication_origin: Mutex::default(),
            wait_log: Mutex::default(),
            row_counts: Mutex::default(),
            progress: Default::default(),
            online_rewrite: OnlineRewriteState::default(),
            pinned_snapshot: PinnedSnapshot::default(),
        }
    }

    /// Returns the backend's ID.
    pub fn id(&self) -> BackendId {
        self.id
    }

    /// Returns the process ID that is reported to clients.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// Promises that the backend's later snapshots read only `database` and the shared catalogs. They then hold back no
    /// other database's horizon.
    pub fn confine_to_database(&self, database: u32) {
        self.database.store(database, Ordering::Release);
    }

    #[inline]
    pub(crate) fn database(&self) -> u32 {
        self.database.load(Ordering::Acquire)
    }

    /// Returns the replication origin of the backend's transactions.
    pub fn replication_origin(&self) -> CommitOrigin {
        *self.replication_origin.lock()
    }

    /// Sets the replication origin for all later changes and commits.
    pub fn set_replication_origin(&self, origin: CommitOrigin) {
        *self.replication_origin.lock() = origin;
    }

    /// Whether the backend belongs to a session. The backends of prepared transactions and of replay do not.
    pub fn has_session(&self) -> bool {
        self.pid != 0
    }

    /// Returns the backend's interrupt state. Other threads may clone the `Arc` to raise interrupts.
    #[inline]
    pub fn interrupts(&self) -> &Arc<Interrupts> {
        &self.interrupts
    }

    /// Fails with the corresponding error if an interrupt is pending.
    ///
    /// # Errors
    /// See [`Interrupts::check`].
    #[inline]
    pub fn check_for_interrupts(&self) -> PgResult<()> {
        self.interrupts.check()
    }

    /// Sets the callback that reports lock waits longer than the deadlock timeout (`log_lock_waits`).
    pub fn set_long_wait_logger(&self, log: Option<LongLockWaitCallback>) {
        self.wait_log.lock().callback = log;
    }

    /// Whether the backend holds any session-level locks.
    pub fn has_session_locks(&self) -> bool {
        !self.held_locks.lock().session_locks().is_empty()
    }

    /// Returns the lock that the backend is waiting for, if any.
    pub fn awaited_lock_tag(&self) -> Option<LockTag> {
        self.awaited_lock().map(|(tag, _)| tag)
    }

    /// Whether one of the backend's recent transactions has waited for a lock.
    #[inline]
    pub fn has_waited_recently(&self) -> bool {
        let waited_in = self.last_waiting_local_xid.load(Ordering::Relaxed);
        waited_in != 0 && self.local_xid().wrapping_sub(waited_in) < RECENT_LOCK_WAIT_WINDOW_TXNS
    }

    /// Locks the backend's list of snapshots in order to add one, and marks the backend as holding snapshots.
    #[inline]
    pub(crate) fn lock_snapshots_for_add(&self) -> MutexGuard<'_, Vec<HeldSnapshot>> {
        let kept = self.snapshots.lock();
        self.active_bitmap_handle.set(HeldResourceKind::Snapshots);
        kept
    }

    /// Returns the LSN up to which the log must be durable before any more output is sent to the client. This is the
    /// highest LSN passed to [`Backend::record_acknowledged_lsn`].
    #[inline]
    pub fn acknowledged_lsn(&self) -> Lsn {
        Lsn::new(self.acknowledged_lsn.load(Ordering::Relaxed))
    }

    /// Requires the log to be durable up to `lsn` before any further output is sent, because the client may infer that
    /// durability from the output.
    #[inline]
    pub fn record_acknowledged_lsn(&self, lsn: Lsn) {
        if lsn > self.acknowledged_lsn() {
            self.acknowledged_lsn.fetch_max(lsn.get(), Ordering::Relaxed);
        }
    }

    /// Returns the LSN of the backend's last non-transactional change.
    pub fn nontransactional_change_lsn(&self) -> Lsn {
        Lsn::new(self.nontransactional_change_lsn.load(Ordering::Relaxed))
    }

    /// Records a non-transactional change at `lsn`, such as advancing a sequence. The end of the transaction is not
    /// reported to the client until the change is durable. While the transaction runs, a crash may still undo the
    /// change, as in PostgreSQL.
    pub fn record_nontransactional_change(&self, lsn: Lsn) {
        self.nontransactional_change_lsn.fetch_max(lsn.get(), Ordering::Relaxed);
    }

    /// Returns the LSN up to which the log must be durable before the session migrates to another instance.
    ///
    /// The body destructures every field of the backend, so that a new field does not compile until its handling in a
    /// migration is decided; see `engine/session/src/session_move.rs`.
    pub fn durable_lsn_needed_to_migrate(&self) -> Lsn {
        let Self {
            acknowledged_lsn,
            nontransactional_change_lsn: permanent_change_lsn,
            // The session itself saves its process ID, its database, its advisory locks and its settings.
            pid: _,
            database: _,
            held_locks: _,
            deadlock_timeout_ms: _,
            lock_timeout_ms: _,
            wait_log: _,
            // A session with a pending termination is closed instead.
            interrupts: _,
            // The last response has already waited for these.
            dependencies: _,
            // A session with temporary objects is closed instead.
            temporary_commits: _,
            // So is a session with a replication origin.
            replication_origin: _,
            // These are local to this instance.
            id: _,
            local_xid: _,
            last_waiting_local_xid: _,
            // These last only as long as a transaction.
            snapshots: _,
            active_bitmap_handle: _,
            top_xid: _,
            combo_commands: _,
            is_lock_granted: _,
            last_wait: _,
            row_locks: _,
            commit_effects: _,
            logs_changes: _,
            pending_changes: _,
            row_counts: _,
            progress: _,
            online_rewrite: _,
            pinned_snapshot: _,
        } = self;
        Lsn::new(acknowledged_lsn.load(Ordering::Relaxed).max(permanent_change_lsn.load(Ordering::Relaxed)))
    }

    /// Returns the local number of the current transaction. `pg_locks.virtualxid` is `id/local`.
    #[inline]
    pub fn local_xid(&self) -> u32 {
        self.local_xid.load(Ordering::Relaxed)
    }

    pub(crate) fn advance_local_xid(&self) {
        self.local_xid.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the ID of the current top-level transaction, if one has been assigned.
    #[inline]
    pub fn top_xid(&self) -> Option<Xid> {
        let xid = Xid::new(self.top_xid.load(Ordering::Acquire));
        xid.is_valid().then_some(xid)
    }

    /// Returns the oldest `xmin` of the backend's snapshots (`pg_stat_activity.backend_xmin`).
    pub fn xmin(&self) -> Option<Xid> {
        self.snapshots.lock().iter().map(|held| held.xmin).min()
    }

    /// Sets `deadlock_timeout`.
    pub fn set_deadlock_timeout(&self, timeout: Duration) {
        self.deadlock_timeout_ms.store(saturating_millis(timeout), Ordering::Relaxed);
    }

    /// Sets `lock_timeout`; zero switches it off.
    pub fn set_lock_timeout(&self, timeout: Duration) {
        self.lock_timeout_ms.store(saturating_millis(timeout), Ordering::Relaxed);
    }

    pub(crate) fn deadlock_timeout(&self) -> Duration {
        Duration::from_millis(self.deadlock_timeout_ms.load(Ordering::Relaxed))
    }

    pub(crate) fn lock_timeout(&self) -> Option<Duration> {
        match self.lock_timeout_ms.load(Ordering::Relaxed) {
            0 => None,
            ms => Some(Duration::from_millis(ms)),
        }
    }
}

fn saturating_millis(timeout: Duration) -> u64 {
    u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX)
}

impl std::fmt::Debug for Backend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Backend({}, pid {})", self.id.0, self.pid)
    }
}

/// The registry of all backends.
#[derive(Default)]
pub(crate) struct BackendRegistry {
    slots: RwLock<Vec<Option<Arc<Backend>>>>,
    /// Bitmaps that mark the backends that may hold snapshots or fast-path locks. To avoid deadlock, take this lock
    /// after the lock on `slots`.
    active_bitmaps: RwLock<Vec<Arc<ActiveBitmapWords>>>,
}

impl BackendRegistry {
    pub(crate) fn add(&self, pid: i32) -> Arc<Backend> {
        let mut slots = self.slots.write();
        let place = slots.iter().position(Option::is_none).unwrap_or_else(|| {
            slots.push(None);
            slots.len() - 1
        });
        let id = BackendId(u32::try_from(place).expect("there are fewer than 2^32 connections"));
        let mut words = self.active_bitmaps.write();
        words.resize_with(slots.len().div_ceil(BACKENDS_PER_WORD), Arc::default);
        let active_bits = ActiveBitHandle::new(words[place / BACKENDS_PER_WORD].clone(), place);
        let backend = Arc::new(Backend { active_bitmap_handle: active_bits, ..Backend::new(id, pid) });
        slots[place] = Some(backend.clone());
        backend
    }

    pub(crate) fn remove(&self, backend: &Backend) {
        let mut slots = self.slots.write();
        let old = slots[backend.id.0 as usize].take();
        assert!(old.is_some_and(|old| std::ptr::eq(&*old, backend)), "a connection ends once");
        backend.active_bitmap_handle.clear(HeldResourceKind::Snapshots);
        backend.active_bitmap_handle.clear(HeldResourceKind::FastPathLocks);
    }

    pub(crate) fn find(&self, id: BackendId) -> Option<Arc<Backend>> {
        self.slots.read().get(id.0 as usize)?.clone()
    }

    /// Calls `visit` for every backend that holds this kind of resource, and possibly for others.
    pub(crate) fn for_each_possible_holder(
        &self,
        resource: HeldResourceKind,
        mut visit: impl FnMut(&Arc<Backend>),
    ) {
        fence(Ordering::SeqCst);
        let slots = self.slots.read();
        for (slots, words) in slots.chunks(BACKENDS_PER_WORD).zip(self.active_bitmaps.read().iter()) {
            words
                .positions_of_set_bits(resource)
                .filter_map(|place| slots[place].as_ref())
                .for_each(&mut visit);
        }
    }

    pub(crate) fn for_each(&self, mut visit: impl FnMut(&Arc<Backend>)) {
        self.slots.read().iter().flatten().for_each(&mut visit);
    }
}
