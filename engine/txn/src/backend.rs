//! One connection as the transaction layer sees it: its snapshots, its locks, what it waits for.
//!
//! PostgreSQL has a process for each and a `PGPROC` in shared memory; here it is one object behind an `Arc`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, fence};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard, RwLock};
use redoubt_buffer::Lsn;
use redoubt_error::PgResult;

use crate::active::{ActiveBits, ActiveWords, Holding, WORD_BACKENDS};
use crate::combo::ComboCommands;
use crate::commit_timestamps::CommitOrigin;
use crate::dependencies::Dependencies;
use crate::interrupts::Interrupts;
use crate::journal::Effects;
use crate::locks::{HeldLocks, LastWait, LockTag, WaitLog, WaitLogging};
use crate::rowlocks::OwnedTiles;
use crate::xid::Xid;

/// For so many transactions after a wait for a lock, a connection is expected to wait again.
const CONTENDED_TRANSACTIONS: u32 = 16;

/// A connection's number, reused after it has ended.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackendId(u32);

impl BackendId {
    /// Wraps the bare number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// The bare number.
    pub const fn get(self) -> u32 {
        self.0
    }
}

/// One connection. Made by [`crate::TxnManager::connect`].
pub struct Backend {
    id: BackendId,
    pid: i32,
    interrupts: Arc<Interrupts>,
    /// What each live snapshot needs kept: its position, and the transaction below which it asks nothing.
    pub(crate) snapshots: Mutex<Vec<(Lsn, Xid)>>,
    pub(crate) active: ActiveBits,
    pub(crate) dependencies: Dependencies,
    /// The `local_xid` of its last wait for a lock, 0 for none.
    pub(crate) last_waited_in: AtomicU32,
    pub(crate) temporary_commits: crate::temporary_commits::TemporaryCommits,
    /// See [`Backend::acknowledged`].
    acknowledged: AtomicU64,
    /// The last change that no transaction takes back; see [`Backend::note_permanent`].
    permanent: AtomicU64,
    /// The number of the current transaction, or of the last one: the second half of the virtual transaction id.
    local_xid: AtomicU32,
    /// The current transaction's number, 0 while it has none.
    pub(crate) top_xid: AtomicU64,
    /// Commands of the current transaction that share a place in a row.
    pub(crate) combos: ComboCommands,
    deadlock_timeout_ms: AtomicU64,
    lock_timeout_ms: AtomicU64,
    pub(crate) held: Mutex<HeldLocks>,
    pub(crate) granted: AtomicBool,
    pub(crate) wait: Mutex<LastWait>,
    pub(crate) row_locks: Mutex<OwnedTiles>,
    /// What its next commit has to tell readers.
    pub(crate) effects: Mutex<Effects>,
    /// See [`crate::Txn::logs_changes`].
    pub(crate) logs_changes: AtomicBool,
    pub(crate) changes: Mutex<Option<crate::changes::Pending>>,
    origin: Mutex<CommitOrigin>,
    pub(crate) wait_log: Mutex<WaitLogging>,
    /// Of its long command.
    pub progress: crate::progress::Progress,
}

impl Backend {
    pub(crate) fn new(id: BackendId, pid: i32) -> Self {
        Self {
            id,
            pid,
            interrupts: Arc::default(),
            snapshots: Mutex::default(),
            active: ActiveBits::default(),
            dependencies: Dependencies::default(),
            last_waited_in: AtomicU32::new(0),
            temporary_commits: Default::default(),
            acknowledged: AtomicU64::new(0),
            permanent: AtomicU64::new(0),
            local_xid: AtomicU32::new(0),
            top_xid: AtomicU64::new(0),
            combos: ComboCommands::default(),
            deadlock_timeout_ms: AtomicU64::new(1000),
            lock_timeout_ms: AtomicU64::new(0),
            held: Mutex::default(),
            granted: AtomicBool::new(false),
            wait: Mutex::default(),
            row_locks: Mutex::default(),
            effects: Mutex::default(),
            logs_changes: AtomicBool::new(false),
            changes: Mutex::new(None),
            origin: Mutex::default(),
            wait_log: Mutex::default(),
            progress: Default::default(),
        }
    }

    /// Its number among the connections.
    pub fn id(&self) -> BackendId {
        self.id
    }

    /// The process id that clients are told.
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// Where its transactions come from.
    pub fn origin(&self) -> CommitOrigin {
        *self.origin.lock()
    }

    /// Holds for its changes and commits from now on.
    pub fn set_origin(&self, origin: CommitOrigin) {
        *self.origin.lock() = origin;
    }

    /// False for the backends of prepared transactions and of replay.
    pub fn has_session(&self) -> bool {
        self.pid != 0
    }

    /// Its interrupts; a clone of the `Arc` may go to whoever raises them.
    #[inline]
    pub fn interrupts(&self) -> &Arc<Interrupts> {
        &self.interrupts
    }

    /// Returns the error that a pending interrupt demands.
    ///
    /// # Errors
    /// See [`Interrupts::check`].
    #[inline]
    pub fn check_for_interrupts(&self) -> PgResult<()> {
        self.interrupts.check()
    }

    /// Names who is told of waits that outlast the deadlock timeout (`log_lock_waits`).
    pub fn log_long_waits(&self, log: Option<WaitLog>) {
        self.wait_log.lock().log = log;
    }

    /// Whether it holds locks that outlast transactions.
    pub fn has_session_locks(&self) -> bool {
        !self.held.lock().session_locks().is_empty()
    }

    /// The lock that it waits for, if it waits for one.
    pub fn waits_for(&self) -> Option<LockTag> {
        self.waiting_for().map(|(tag, _)| tag)
    }

    /// Whether one of its last transactions has waited for a lock.
    #[inline]
    pub fn has_waited_lately(&self) -> bool {
        let waited_in = self.last_waited_in.load(Ordering::Relaxed);
        waited_in != 0 && self.local_xid().wrapping_sub(waited_in) < CONTENDED_TRANSACTIONS
    }

    /// Its snapshots, for adding one.
    #[inline]
    pub(crate) fn snapshots_to_extend(&self) -> MutexGuard<'_, Vec<(Lsn, Xid)>> {
        let kept = self.snapshots.lock();
        self.active.set(Holding::Snapshots);
        kept
    }

    /// The highest position given to [`Backend::acknowledge`].
    #[inline]
    pub fn acknowledged(&self) -> Lsn {
        Lsn::new(self.acknowledged.load(Ordering::Relaxed))
    }

    /// From now on any output promises its client that the log is durable up to `lsn`.
    #[inline]
    pub fn acknowledge(&self, lsn: Lsn) {
        if lsn > self.acknowledged() {
            self.acknowledged.fetch_max(lsn.get(), Ordering::Relaxed);
        }
    }

    /// The position of its last change that no transaction takes back.
    pub fn permanent(&self) -> Lsn {
        Lsn::new(self.permanent.load(Ordering::Relaxed))
    }

    /// Remembers a change at `lsn` that no transaction takes back: a sequence's. The client is not told of the end of
    /// its transaction before this is durable; as long as that runs, a crash may take it back, as in PostgreSQL.
    pub fn note_permanent(&self, lsn: Lsn) {
        self.permanent.fetch_max(lsn.get(), Ordering::Relaxed);
    }

    /// How far the log must be durable before the connection's session moves to another instance.
    ///
    /// Every field is named, so that a new one needs a decision: see `engine/session/src/moving.rs`.
    pub fn position_for_move(&self) -> Lsn {
        let Self {
            acknowledged,
            permanent,
            // The session describes its process ID, its advisory locks and its settings.
            pid: _,
            held: _,
            deadlock_timeout_ms: _,
            lock_timeout_ms: _,
            wait_log: _,
            // A session that has been told to end is closed.
            interrupts: _,
            // The last answer has waited for these.
            dependencies: _,
            // Temporary objects close the session.
            temporary_commits: _,
            // So does a replication origin.
            origin: _,
            // These belong to this instance.
            id: _,
            local_xid: _,
            last_waited_in: _,
            // These end with a transaction.
            snapshots: _,
            active: _,
            top_xid: _,
            combos: _,
            granted: _,
            wait: _,
            row_locks: _,
            effects: _,
            logs_changes: _,
            changes: _,
            progress: _,
        } = self;
        Lsn::new(acknowledged.load(Ordering::Relaxed).max(permanent.load(Ordering::Relaxed)))
    }

    /// The current transaction's number in this backend: `pg_locks.virtualxid` is `id/local`.
    #[inline]
    pub fn local_xid(&self) -> u32 {
        self.local_xid.load(Ordering::Relaxed)
    }

    pub(crate) fn next_local_xid(&self) {
        self.local_xid.fetch_add(1, Ordering::Relaxed);
    }

    /// The current transaction's number, once it has one.
    #[inline]
    pub fn top_xid(&self) -> Option<Xid> {
        let xid = Xid::new(self.top_xid.load(Ordering::Acquire));
        xid.is_valid().then_some(xid)
    }

    /// The oldest transaction that its snapshots may ask about (`pg_stat_activity.backend_xmin`).
    pub fn xmin(&self) -> Option<Xid> {
        self.snapshots.lock().iter().map(|&(_, xmin)| xmin).min()
    }

    /// Sets `deadlock_timeout`.
    pub fn set_deadlock_timeout(&self, timeout: Duration) {
        self.deadlock_timeout_ms.store(millis(timeout), Ordering::Relaxed);
    }

    /// Sets `lock_timeout`; zero switches it off.
    pub fn set_lock_timeout(&self, timeout: Duration) {
        self.lock_timeout_ms.store(millis(timeout), Ordering::Relaxed);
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

fn millis(timeout: Duration) -> u64 {
    u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX)
}

impl std::fmt::Debug for Backend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Backend({}, pid {})", self.id.0, self.pid)
    }
}

/// All connections.
#[derive(Default)]
pub(crate) struct Backends {
    slots: RwLock<Vec<Option<Arc<Backend>>>>,
    /// Locked after `slots`.
    active: RwLock<Vec<Arc<ActiveWords>>>,
}

impl Backends {
    pub(crate) fn add(&self, pid: i32) -> Arc<Backend> {
        let mut slots = self.slots.write();
        let place = slots.iter().position(Option::is_none).unwrap_or_else(|| {
            slots.push(None);
            slots.len() - 1
        });
        let id = BackendId(u32::try_from(place).expect("there are fewer than 2^32 connections"));
        let mut words = self.active.write();
        words.resize_with(slots.len().div_ceil(WORD_BACKENDS), Arc::default);
        let active = ActiveBits::new(words[place / WORD_BACKENDS].clone(), place);
        let backend = Arc::new(Backend { active, ..Backend::new(id, pid) });
        slots[place] = Some(backend.clone());
        backend
    }

    pub(crate) fn remove(&self, backend: &Backend) {
        let mut slots = self.slots.write();
        let old = slots[backend.id.0 as usize].take();
        assert!(old.is_some_and(|old| std::ptr::eq(&*old, backend)), "a connection ends once");
        backend.active.clear(Holding::Snapshots);
        backend.active.clear(Holding::FastPathLocks);
    }

    pub(crate) fn find(&self, id: BackendId) -> Option<Arc<Backend>> {
        self.slots.read().get(id.0 as usize)?.clone()
    }

    /// Visits at least those that hold such a thing.
    pub(crate) fn for_each_active(&self, holding: Holding, mut visit: impl FnMut(&Arc<Backend>)) {
        fence(Ordering::SeqCst);
        let slots = self.slots.read();
        for (slots, words) in slots.chunks(WORD_BACKENDS).zip(self.active.read().iter()) {
            words.places(holding).filter_map(|place| slots[place].as_ref()).for_each(&mut visit);
        }
    }

    pub(crate) fn for_each(&self, mut visit: impl FnMut(&Arc<Backend>)) {
        self.slots.read().iter().flatten().for_each(&mut visit);
    }
}
