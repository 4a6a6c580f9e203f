//! The shared lock table.

use std::hash::{BuildHasher, BuildHasherDefault};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering, fence};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};
use redoubt_buffer::Lsn;
use redoubt_error::PgResult;
use rustc_hash::{FxHashMap, FxHasher};

use crate::active::HeldResourceKind;
use crate::backend::{Backend, BackendRegistry};
use crate::interrupts::Interrupt;
use crate::locks::contention::LockContention;
use crate::locks::held::LocalReleaseResult;
use crate::locks::online::{Gates, being_rewritten_error};
use crate::locks::shard::{Lock, start_waiting};
use crate::locks::{LockMode, LockOutcome, LockScope, LockTag, LockWait};
use crate::manager::TxnManagerState;
use crate::table::XidState;
use crate::xid::Xid;

const SHARD_COUNT: usize = 64;
/// The number of strong-lock counters, indexed by tag hash. A collision only forces the slow path, and is never
/// incorrect.
const STRONG_LOCK_SLOT_COUNT: usize = 1024;

pub(super) type Shard = FxHashMap<LockTag, Lock>;

/// The heavyweight locks of one instance.
pub struct LockManager {
    shards: Box<[Mutex<Shard>]>,
    backends: Arc<BackendRegistry>,
    strong_lock_slots: Box<[StrongLockSlot]>,
    /// The number of backends that are waiting, or about to wait, for a transaction to end.
    transaction_waiter_count: AtomicUsize,
    pub(super) contention: LockContention,
    /// A counter that numbers row waits in arrival order.
    pub(super) next_wait_ticket: AtomicU64,
    last_commit_lsn: AtomicU64,
    pub(super) gates: Gates,
}

#[derive(Default)]
struct StrongLockSlot {
    /// The number of strong locks held or requested. While it is nonzero, weak locks must use the shared lock table
    /// instead of the fast path.
    strong_lock_count: AtomicU32,
    /// The LSN of the latest commit that released a strong lock. Transactions that take the lock afterwards depend on
    /// that commit becoming durable.
    strong_lock_release_lsn: AtomicU64,
    /// The LSN of the latest commit that released an ACCESS EXCLUSIVE lock, the only mode that conflicts with a query.
    ///
    /// Queries depend on this instead of `strong_lock_release_lsn`, so that they do not wait for an ANALYZE or a CREATE
    /// INDEX to become durable. Such a wait would never end while storage has no write quorum.
    access_exclusive_release_lsn: AtomicU64,
}

/// One row of `pg_locks`.
#[derive(Clone, Debug)]
pub struct LockInfo {
    /// The locked object.
    pub tag: LockTag,
    /// The lock mode.
    pub mode: LockMode,
    /// Whether the lock is held rather than awaited.
    pub granted: bool,
    /// Whether the lock is held through the fast path.
    pub fast_path: bool,
    /// When the wait began, if the lock is awaited.
    pub wait_start: Option<Instant>,
    /// The backend that holds or awaits the lock.
    pub backend: Arc<Backend>,
}

impl LockManager {
    pub(crate) fn new(backends: Arc<BackendRegistry>) -> Self {
        Self {
            shards: (0..SHARD_COUNT).map(|_| Mutex::default()).collect(),
            backends,
            strong_lock_slots: (0..STRONG_LOCK_SLOT_COUNT).map(|_| StrongLockSlot::default()).collect(),
            transaction_waiter_count: AtomicUsize::new(0),
            contention: LockContention::default(),
            next_wait_ticket: AtomicU64::new(0),
            last_commit_lsn: AtomicU64::new(0),
            gates: Gates::default(),
        }
    }

    pub(crate) fn last_commit_lsn(&self) -> Lsn {
        Lsn::new(self.last_commit_lsn.load(Ordering::Acquire))
    }

    pub(crate) fn record_commit_lsn(&self, lsn: Lsn) {
        self.last_commit_lsn.fetch_max(lsn.get(), Ordering::AcqRel);
    }

    /// Returns the number of backends that wait for a lock, as a measure of contention. Only lock queues that are
    /// making progress count.
    pub fn contended_waiter_count(&self) -> usize {
        self.contention.waiter_count()
    }

    /// Acquires a lock. Not to be called under a latch.
    ///
    /// # Errors
    /// Deadlock (`40P01`), `lock_timeout` (`55P03`), or an interrupt.
    pub fn acquire(
        &self,
        backend: &Arc<Backend>,
        tag: LockTag,
        mode: LockMode,
        scope: LockScope,
        wait: LockWait,
    ) -> PgResult<LockOutcome> {
        {
            let mut held = backend.held_locks.lock();
            if held.acquire_if_already_held(tag, mode, scope) {
                return Ok(LockOutcome::AlreadyHeld);
            }
            let is_fast = mode.is_weak() && tag.has_fast_path();
            backend.active_bitmap_handle.set(HeldResourceKind::FastPathLocks);
            if is_fast && self.strong_lock_slot(tag).strong_lock_count.load(Ordering::SeqCst) == 0 {
                held.record_acquired(tag, mode, scope, false);
                drop(held);
                self.record_lock_commit_dependency(backend, tag, mode);
                return Ok(LockOutcome::Acquired);
            }
        }
        let outcome = self.acquire_in_shared_table(backend, tag, mode, scope, wait);
        if matches!(outcome, Ok(LockOutcome::Acquired)) {
            self.record_lock_commit_dependency(backend, tag, mode);
        }
        outcome
    }

    fn acquire_in_shared_table(
        &self,
        backend: &Arc<Backend>,
        tag: LockTag,
        mode: LockMode,
        scope: LockScope,
        wait: LockWait,
    ) -> PgResult<LockOutcome> {
        let is_strong = mode.is_strong() && tag.has_fast_path();
        if is_strong {
            self.strong_lock_slot(tag).strong_lock_count.fetch_add(1, Ordering::SeqCst);
        }
        let mut refusal = None;
        let (granted, is_stuck) = {
            let mut shard = self.lock_shard(tag);
            let lock = shard.entry(tag).or_default();
            if is_strong {
                self.collect_fast_path_locks(tag, lock);
            }
            let granted = lock.grant_or_enqueue(backend, mode);
            let is_stuck = !granted && lock.is_upgrade_deadlock(backend, mode);
            if !granted && wait == LockWait::Block && is_strong {
                let rewriter =
                    lock.conflicting_holders(backend, mode).find(|other| other.is_rewriting_online());
                refusal = rewriter.map(|rewriter| being_rewritten_error(tag, rewriter));
            }
            if !granted && wait == LockWait::Block && refusal.is_none() {
                start_waiting(backend, tag, mode, Instant::now());
            } else if !granted {
                lock.leave_queue(backend);
                if lock.is_unused() {
                    shard.remove(&tag);
                }
            }
            if granted {
                backend.held_locks.lock().record_acquired(tag, mode, scope, true);
            }
            (granted, is_stuck)
        };
        if granted {
            return Ok(LockOutcome::Acquired);
        }
        let waited = match (refusal, wait) {
            (Some(error), _) => Err(error),
            (None, LockWait::NoWait) => Ok(false),
            (None, LockWait::Block) => self.wait(backend, is_stuck).map(|()| true),
        };
        match waited {
            Ok(true) => {
                backend.held_locks.lock().record_acquired(tag, mode, scope, true);
                Ok(LockOutcome::Acquired)
            }
            not_granted => {
                if is_strong {
                    self.strong_lock_slot(tag).strong_lock_count.fetch_sub(1, Ordering::SeqCst);
                }
                not_granted.map(|_| LockOutcome::NotAvailable)
            }
        }
    }

    /// Moves the weak locks on `tag` to the shared table. The caller has counted a strong lock, which later weak
    /// lockers see.
    fn collect_fast_path_locks(&self, tag: LockTag, lock: &mut Lock) {
        self.backends.for_each_possible_holder(HeldResourceKind::FastPathLocks, |other| {
            let mut held = other.held_locks.lock();
            held.move_fast_path_locks_to_shared_table(tag).iter().for_each(|weak| lock.grant(other, weak));
            if !held.has_fast_path_locks() {
                other.active_bitmap_handle.clear(HeldResourceKind::FastPathLocks);
            }
        });
    }

    /// Grants `backend` ACCESS EXCLUSIVE in spite of the lock's holders, and passes each to `visit`. They cannot
    /// release the lock during that call.
    pub(crate) fn seize(&self, backend: &Arc<Backend>, tag: LockTag, visit: impl FnMut(&Arc<Backend>)) {
        if self.strongest_held_mode(backend, tag).is_none() {
            self.grant(backend, tag, LockMode::AccessExclusive);
        }
        let mut shard = self.lock_shard(tag);
        let lock = shard.entry(tag).or_default();
        self.collect_fast_path_locks(tag, lock);
        lock.conflicting_holders(backend, LockMode::AccessExclusive).for_each(visit);
    }

    /// Grants a prepared transaction a lock that it held before, regardless of other holders and waiters.
    pub(crate) fn grant(&self, backend: &Arc<Backend>, tag: LockTag, mode: LockMode) {
        if mode.is_strong() && tag.has_fast_path() {
            self.strong_lock_slot(tag).strong_lock_count.fetch_add(1, Ordering::SeqCst);
        }
        let mut shard = self.lock_shard(tag);
        shard.entry(tag).or_default().grant(backend, mode);
        backend.held_locks.lock().record_acquired(tag, mode, LockScope::Transaction { depth: 1 }, true);
    }

    /// Transfers the lock on `xid` to `backend`, so that its waiters now wait for that backend.
    pub(crate) fn transfer_xid_lock(&self, xid: Xid, backend: &Arc<Backend>) {
        let tag = LockTag::Transaction(xid);
        self.lock_shard(tag).entry(tag).and_modify(|lock| lock.set_sole_holder(backend));
    }

    /// Terminates the sessions that hold a conflicting lock. Used when a read replica is promoted, because its sessions
    /// took their locks without knowing of those held by prepared transactions.
    pub(crate) fn terminate_conflicting_sessions(&self, tag: LockTag, mode: LockMode) {
        self.backends.for_each(|other| {
            if other.has_session() && other.held_locks.lock().holds_conflicting_mode(tag, mode) {
                other.interrupts().raise(Interrupt::RecoveryConflict);
            }
        });
    }

    /// Waits until a transaction has ended, by waiting for the lock on its ID. Transactions do not add that lock to the
    /// lock table themselves, so the waiter adds it on the transaction's behalf.
    pub(crate) fn wait_for_transaction(
        &self,
        inner: &TxnManagerState,
        backend: &Arc<Backend>,
        xid: Xid,
    ) -> PgResult<()> {
        let tag = LockTag::Transaction(xid);
        self.transaction_waiter_count.fetch_add(1, Ordering::SeqCst);
        // Either the ending transaction sees our count, or we see its end.
        fence(Ordering::SeqCst);
        let waits = {
            let mut shard = self.lock_shard(tag);
            match inner.commit_table.state(xid) {
                Some(XidState::Running(owner)) if owner != backend.id() => match inner.backends.find(owner) {
                    Some(owner) => {
                        let lock = shard.entry(tag).or_default();
                        lock.grant(&owner, LockMode::Exclusive);
                        let granted = lock.grant_or_enqueue(backend, LockMode::Share);
                        assert!(!granted, "a running transaction has itself locked");
                        start_waiting(backend, tag, LockMode::Share, Instant::now());
                        true
                    }
                    None => false,
                },
                Some(XidState::Running(_)) => panic!("a transaction waits for itself"),
                _ => false,
            }
        };
        let result = if waits { self.wait(backend, false) } else { Ok(()) };
        self.transaction_waiter_count.fetch_sub(1, Ordering::SeqCst);
        result
    }

    /// Wakes the backends that are waiting for these transactions. The in-memory transaction table must already record
    /// that they have ended.
    pub(crate) fn wake_transaction_waiters(&self, xids: &[Xid]) {
        if xids.is_empty() {
            return;
        }
        fence(Ordering::SeqCst);
        if self.transaction_waiter_count.load(Ordering::SeqCst) == 0 {
            return;
        }
        for &xid in xids {
            let tag = LockTag::Transaction(xid);
            if let Some(lock) = self.lock_shard(tag).remove(&tag) {
                lock.wake_all();
            }
        }
    }

    /// Waits for the end of all transactions that currently hold `tag` in a mode that conflicts with `mode`. Does not
    /// wait for transactions that lock it later (PostgreSQL's `WaitForLockers`).
    ///
    /// # Errors
    /// Same as [`LockManager::acquire`].
    pub fn wait_for_holders(&self, backend: &Arc<Backend>, tag: LockTag, mode: LockMode) -> PgResult<()> {
        self.wait_for_matching_holders(backend, (tag, mode), &|_| true)
    }

    /// Like [`LockManager::wait_for_holders`], but waits only for the backends that pass `filter`.
    ///
    /// # Errors
    /// Same as [`LockManager::acquire`].
    pub fn wait_for_matching_holders(
        &self,
        backend: &Arc<Backend>,
        (tag, mode): (LockTag, LockMode),
        filter: &dyn Fn(&Backend) -> bool,
    ) -> PgResult<()> {
        if mode == LockMode::AccessExclusive {
            // Holders on read replicas are waited for there, before the next commit becomes visible.
            backend.commit_effects.lock().locks.push(tag);
        }
        // Wait for prepared transactions last, since a session that was waited for may have passed its lock to one.
        for has_session in [true, false] {
            let mut holders = Vec::new();
            self.backends.for_each(|other| {
                let is_next = other.id() != backend.id() && other.has_session() == has_session;
                if is_next && filter(other) && other.held_locks.lock().holds_conflicting_mode(tag, mode) {
                    holders.push((other.clone(), other.local_xid()));
                }
            });
            for (other, local) in &holders {
                self.wait_for_holder(backend, (tag, mode), other, *local)?;
            }
        }
        // Former holders may have commits that are not durable yet, and the next snapshot must see them.
        backend.depend_on_commit(self.last_commit_lsn());
        Ok(())
    }

    pub(super) fn wait_for_holder(
        &self,
        backend: &Arc<Backend>,
        (tag, mode): (LockTag, LockMode),
        other: &Arc<Backend>,
        local_xid: u32,
    ) -> PgResult<()> {
        let ends = LockTag::VirtualTransaction { backend: other.id().get(), local: local_xid };
        self.transaction_waiter_count.fetch_add(1, Ordering::SeqCst);
        // Either the ending transaction sees our count, or we see that it has released the lock.
        fence(Ordering::SeqCst);
        let waits = {
            let mut shard = self.lock_shard(ends);
            let waits =
                other.local_xid() == local_xid && other.held_locks.lock().holds_conflicting_mode(tag, mode);
            if waits {
                let lock = shard.entry(ends).or_default();
                lock.grant(other, LockMode::Exclusive);
                let granted = lock.grant_or_enqueue(backend, LockMode::Share);
                assert!(!granted, "a running transaction has itself locked");
                start_waiting(backend, ends, LockMode::Share, Instant::now());
            }
            waits
        };
        let result = if waits { self.wait(backend, false) } else { Ok(()) };
        self.transaction_waiter_count.fetch_sub(1, Ordering::SeqCst);
        result
    }

    /// Wakes the waiters for the backend's virtual transaction, which has released its locks.
    pub(crate) fn wake_virtual_transaction_waiters(&self, backend: &Backend) {
        fence(Ordering::SeqCst);
        if self.transaction_waiter_count.load(Ordering::SeqCst) == 0 {
            return;
        }
        let tag = LockTag::VirtualTransaction { backend: backend.id().get(), local: backend.local_xid() };
        if let Some(lock) = self.lock_shard(tag).remove(&tag) {
            lock.wake_all();
        }
    }

    /// Releases one acquisition of a session-level lock. Returns whether the session held it.
    pub fn release_session_lock(&self, backend: &Arc<Backend>, tag: LockTag, mode: LockMode) -> bool {
        let Some(released) = backend.held_locks.lock().release_session_level_lock(tag, mode) else {
            return false;
        };
        self.release_in_shared_lock_table(backend, tag, mode, released, backend.dependency_lsn());
        true
    }

    /// Releases a lock before the end of its transaction, for speculative insertions and for locks that turned out to
    /// be on the wrong object. The request must have returned [`LockOutcome::Acquired`].
    pub fn release_before_txn_end(&self, backend: &Arc<Backend>, tag: LockTag, mode: LockMode) {
        let released = backend.held_locks.lock().release_early(tag, mode);
        let released = released.expect("what is released early was acquired by this transaction");
        self.release_in_shared_lock_table(backend, tag, mode, released, Lsn::ZERO);
    }

    /// Releases all session-level locks (`pg_advisory_unlock_all`).
    pub fn release_all_session_locks(&self, backend: &Arc<Backend>) {
        let locks = backend.held_locks.lock().session_locks();
        for (tag, mode, count) in locks {
            (0..count).for_each(|_| assert!(self.release_session_lock(backend, tag, mode)));
        }
    }

    /// Releases the locks of the aborted (sub)transactions deeper than `depth`.
    pub(crate) fn release_aborted_locks_deeper_than(&self, backend: &Arc<Backend>, depth: u32) {
        self.release_deeper_than(backend, depth, Lsn::ZERO);
    }

    /// Releases all locks of a transaction, after its commit was appended at `lsn` or after its abort (`lsn` is zero).
    pub(crate) fn release_transaction(&self, backend: &Arc<Backend>, lsn: Lsn) {
        if !backend.held_locks.lock().release_if_all_fast_path() {
            self.release_deeper_than(backend, 0, lsn);
        }
    }

    fn release_deeper_than(&self, backend: &Arc<Backend>, depth: u32, lsn: Lsn) {
        loop {
            let popped = backend.held_locks.lock().release_last_deeper_than(depth);
            let Some((tag, mode, released)) = popped else { return };
            self.release_in_shared_lock_table(backend, tag, mode, released, lsn);
        }
    }

    pub(crate) fn reassign_to_parent(&self, backend: &Backend, depth: u32) {
        backend.held_locks.lock().reassign_to_parent(depth);
    }

    /// Releases a lock in the lock table that all backends share, after the backend has removed it from its own list of
    /// held locks.
    fn release_in_shared_lock_table(
        &self,
        backend: &Backend,
        tag: LockTag,
        mode: LockMode,
        released: LocalReleaseResult,
        lsn: Lsn,
    ) {
        if released == LocalReleaseResult::StillHeld {
            return;
        }
        let slot = self.strong_lock_slot(tag);
        if !mode.is_weak() && lsn > Lsn::ZERO {
            // Record the LSN before releasing the lock, so that the next holder sees it.
            slot.strong_lock_release_lsn.fetch_max(lsn.get(), Ordering::AcqRel);
            if mode == LockMode::AccessExclusive {
                slot.access_exclusive_release_lsn.fetch_max(lsn.get(), Ordering::AcqRel);
            }
        }
        if released == LocalReleaseResult::MustRemoveFromSharedTable {
            Self::release_in_shard(&mut self.lock_shard(tag), backend, tag, mode);
        }
        if mode.is_strong() && tag.has_fast_path() {
            slot.strong_lock_count.fetch_sub(1, Ordering::SeqCst);
        }
    }

    pub(super) fn release_in_shard(shard: &mut Shard, backend: &Backend, tag: LockTag, mode: LockMode) {
        let lock = shard.get_mut(&tag).expect("a shared lock is in the table");
        lock.release(backend, mode);
        if lock.is_unused() {
            shard.remove(&tag);
        }
    }

    /// Makes a lock's new holder depend on the commits that released the lock. They may not be durable yet, because
    /// locks are released as soon as a commit record is appended. Releases of weak locks are not tracked, so the holder
    /// of a strong lock depends on all commits so far.
    fn record_lock_commit_dependency(&self, backend: &Backend, tag: LockTag, mode: LockMode) {
        let slot = self.strong_lock_slot(tag);
        let released = if mode == LockMode::AccessShare {
            &slot.access_exclusive_release_lsn
        } else {
            &slot.strong_lock_release_lsn
        };
        backend.depend_on_commit(Lsn::new(released.load(Ordering::Acquire)));
        if mode.is_strong() {
            backend.depend_on_commit(self.last_commit_lsn());
        }
    }

    /// Returns the strongest mode in which `backend` holds `tag`.
    pub fn strongest_held_mode(&self, backend: &Backend, tag: LockTag) -> Option<LockMode> {
        backend.held_locks.lock().strongest_mode(tag)
    }

    /// Returns the backends that block `backend` (`pg_blocking_pids`): first the holders, then the waiters ahead of it
    /// in the queue.
    pub fn blockers(&self, backend: &Backend) -> Vec<Arc<Backend>> {
        let Some((tag, mode)) = backend.awaited_lock() else { return Vec::new() };
        let shard = self.lock_shard(tag);
        let Some(lock) = shard.get(&tag) else { return Vec::new() };
        let mut found: Vec<_> = lock.conflicting_holders(backend, mode).cloned().collect();
        let ahead = lock.queue.iter().take_while(|waiter| !std::ptr::eq(&*waiter.backend, backend));
        found.extend(ahead.filter(|w| w.mode.conflicts_with(mode)).map(|waiter| waiter.backend.clone()));
        found
    }

    /// Lists all held and awaited locks, for `pg_locks`. This includes the locks of transactions on their own IDs.
    pub fn list_locks(&self) -> Vec<LockInfo> {
        let mut list = Vec::new();
        for shard in self.lock_all_shards() {
            for (&tag, lock) in shard.iter().filter(|(tag, _)| !matches!(tag, LockTag::Transaction(_))) {
                list.extend(
                    lock.holders().map(|(backend, mode)| granted_lock_info(tag, mode, backend, false)),
                );
            }
            for (&tag, lock) in shard.iter() {
                let waits = lock.queue.iter().map(|waiter| LockInfo {
                    granted: false,
                    wait_start: Some(waiter.backend.last_lock_wait().since),
                    ..granted_lock_info(tag, waiter.mode, &waiter.backend, false)
                });
                list.extend(waits);
            }
        }
        self.backends.for_each(|backend| {
            let fast = backend.held_locks.lock().fast_path_locks();
            list.extend(fast.into_iter().map(|(tag, mode)| granted_lock_info(tag, mode, backend, true)));
            if let Some(xid) = backend.top_xid() {
                list.push(granted_lock_info(LockTag::Transaction(xid), LockMode::Exclusive, backend, false));
            }
        });
        list
    }

    fn strong_lock_slot(&self, tag: LockTag) -> &StrongLockSlot {
        &self.strong_lock_slots[hash_lock_tag(tag) as usize % STRONG_LOCK_SLOT_COUNT]
    }

    pub(super) fn lock_shard(&self, tag: LockTag) -> MutexGuard<'_, Shard> {
        self.shards[shard_index(tag)].lock()
    }

    /// Locks the lock table shards of `tag` and `other`, which may be the same shard. They are locked in index order,
    /// as rule 4 in this crate's `README.md` requires.
    pub(super) fn lock_shard_pair(
        &self,
        tag: LockTag,
        other: LockTag,
    ) -> (MutexGuard<'_, Shard>, Option<MutexGuard<'_, Shard>>) {
        let lower = (shard_index(other) < shard_index(tag)).then(|| self.lock_shard(other));
        let shard = self.lock_shard(tag);
        let higher = (shard_index(other) > shard_index(tag)).then(|| self.lock_shard(other));
        (shard, lower.or(higher))
    }

    /// Locks all shards in index order (README, rule 4).
    pub(super) fn lock_all_shards(&self) -> Vec<MutexGuard<'_, Shard>> {
        self.shards.iter().map(|shard| shard.lock()).collect()
    }
}

fn granted_lock_info(tag: LockTag, mode: LockMode, backend: &Arc<Backend>, fast_path: bool) -> LockInfo {
    LockInfo { tag, mode, granted: true, fast_path, wait_start: None, backend: backend.clone() }
}

pub(super) fn shard_index(tag: LockTag) -> usize {
    (hash_lock_tag(tag) >> 32) as usize % SHARD_COUNT
}

fn hash_lock_tag(tag: LockTag) -> u64 {
    BuildHasherDefault::<FxHasher>::default().hash_one(tag)
}
