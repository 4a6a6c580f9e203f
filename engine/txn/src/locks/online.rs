//! The locks of an online rewrite (decision 113).
//!
//! Its transaction *defers* each strong lock on a relation, and holds SHARE UPDATE EXCLUSIVE in its place. It takes
//! them all together just before it commits. To do so it closes a *gate*, at which transactions wait that use none of
//! the relations yet, and lets the others finish. Taking one lock after the other could fail forever, because
//! applications lock their tables in any order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use redoubt_error::{PgError, PgResult, code};
use rustc_hash::FxHashSet;

use crate::backend::Backend;
use crate::locks::{LockManager, LockMode, LockOutcome, LockScope, LockTag, LockWait};
use crate::transaction::Txn;

/// The state of a backend that may run an online rewrite.
#[derive(Default)]
pub(crate) struct OnlineRewriteState {
    is_running: AtomicBool,
    deferred_locks: Mutex<FxHashSet<LockTag>>,
}

/// The closed gates. They only make room for a rewrite's locks, so a transaction that slips through does no harm.
#[derive(Default)]
pub(crate) struct Gates {
    count: AtomicUsize,
    /// The lock that is waited for at each gate, and the relations behind it.
    closed: RwLock<Vec<(LockTag, FxHashSet<LockTag>)>>,
}

impl Backend {
    /// Whether the backend runs an online rewrite that has not taken its locks for good.
    #[inline]
    pub fn is_rewriting_online(&self) -> bool {
        self.online_rewrite.is_running.load(Ordering::Acquire)
    }
}

impl LockManager {
    #[inline]
    pub(crate) fn has_closed_gate(&self) -> bool {
        self.gates.count.load(Ordering::Relaxed) != 0
    }

    /// Acquires a lock on a relation for an online rewrite, or for another transaction while a gate is closed.
    #[cold]
    pub(crate) fn acquire_during_online_rewrite(
        &self,
        backend: &Arc<Backend>,
        (tag, mode): (LockTag, LockMode),
        scope: LockScope,
        wait: LockWait,
    ) -> PgResult<LockOutcome> {
        if !backend.is_rewriting_online() {
            if wait == LockWait::Block {
                self.pass_gate(backend, tag, scope)?;
            }
            return self.acquire(backend, tag, mode, scope, wait);
        }
        if mode.is_weak() {
            return self.acquire(backend, tag, mode, scope, wait);
        }
        if mode.is_strong() {
            backend.online_rewrite.deferred_locks.lock().insert(tag);
        }
        loop {
            let outcome = self.acquire(backend, tag, LockMode::ShareUpdateExclusive, scope, wait)?;
            // DDL that has queued in the meantime would block the table's users until the rewrite ends. It goes first.
            let blocks_ddl = || self.lock_shard(tag)[&tag].queue.iter().any(|waiter| waiter.mode.is_strong());
            if outcome != LockOutcome::Acquired || !blocks_ddl() {
                return Ok(outcome);
            }
            self.release_before_txn_end(backend, tag, LockMode::ShareUpdateExclusive);
        }
    }

    fn pass_gate(&self, backend: &Arc<Backend>, tag: LockTag, scope: LockScope) -> PgResult<()> {
        let closed = self.gates.closed.read();
        let gate = closed.iter().find(|(_, behind)| behind.contains(&tag));
        let gate = gate.filter(|(_, behind)| backend.held_locks.lock().any_held_among(behind).is_none());
        let Some(&(gate, _)) = gate else { return Ok(()) };
        drop(closed);
        self.acquire(backend, gate, LockMode::AccessShare, scope, LockWait::Block)?;
        self.release_before_txn_end(backend, gate, LockMode::AccessShare);
        Ok(())
    }
}

/// The error for a strong lock that would have to wait for an online rewrite, and block everybody behind it.
pub(super) fn being_rewritten_error(tag: LockTag, rewriter: &Backend) -> PgError {
    PgError::new(code::LOCK_NOT_AVAILABLE, "could not obtain lock during a concurrent rewrite")
        .detail(format!(
            "Process {} runs REPACK or ALTER TABLE CONCURRENTLY, and needs {tag}.",
            rewriter.pid()
        ))
        .hint("Try again when it has finished, or cancel it.")
}

impl Txn {
    /// Defers the transaction's strong locks on relations, until the result is dropped. If they have not been taken by
    /// then, the transaction must abort.
    pub fn defer_strong_locks(&self) -> DeferredLocks<'_> {
        self.backend().online_rewrite.is_running.store(true, Ordering::Release);
        DeferredLocks { txn: self }
    }
}

/// The strong locks that a transaction has asked for and not taken.
#[must_use]
pub struct DeferredLocks<'a> {
    txn: &'a Txn,
}

impl<'a> DeferredLocks<'a> {
    /// Waits up to `limit` for the transactions that now use the relations, without blocking anybody. Returns whether
    /// they have all ended.
    ///
    /// # Errors
    /// `40P01` if one of them waits for this transaction, or an interrupt.
    pub fn wait_for_users(&self, limit: Duration) -> PgResult<bool> {
        let tags = self.txn.backend().online_rewrite.deferred_locks.lock().clone();
        Ok(self.wait_for_users_of(&tags, Instant::now() + limit)?.is_some())
    }

    /// Takes ACCESS EXCLUSIVE on all the relations, or gives up after `limit`.
    ///
    /// # Errors
    /// An interrupt.
    pub fn try_acquire(&self, limit: Duration) -> PgResult<Option<SwapLocks<'a>>> {
        let tags = self.txn.backend().online_rewrite.deferred_locks.lock().clone();
        let mut held = SwapLocks { txn: self.txn, tags: Vec::new() };
        let Some(&LockTag::Relation { database, relation }) = tags.iter().min() else {
            return Ok(Some(held));
        };
        let gate = LockTag::Object { database, class: 0, object: relation, sub: 0 };
        let (gates, deadline) = (&self.txn.manager().locks().gates, Instant::now() + limit);
        if !self.acquire(gate, deadline, &mut held)? {
            return Ok(None);
        }
        gates.closed.write().push((gate, tags.clone()));
        gates.count.fetch_add(1, Ordering::Relaxed);
        let result = self.acquire_behind_gate(&tags, deadline, &mut held);
        gates.count.fetch_sub(1, Ordering::Relaxed);
        gates.closed.write().retain(|(other, _)| *other != gate);
        match result {
            // The cycle may pass through the gate. If it does not, `wait_for_users` finds it again.
            Err(error) if error.code() == code::T_R_DEADLOCK_DETECTED => Ok(None),
            result => Ok(result?.then_some(held)),
        }
    }

    fn acquire_behind_gate(
        &self,
        tags: &FxHashSet<LockTag>,
        deadline: Instant,
        held: &mut SwapLocks<'_>,
    ) -> PgResult<bool> {
        loop {
            match self.wait_for_users_of(tags, deadline)? {
                Some(0) => break,
                Some(_) if Instant::now() < deadline => {}
                _ => return Ok(false),
            }
        }
        tags.iter().try_fold(true, |has_all, tag| Ok(has_all && self.acquire(*tag, deadline, held)?))
    }

    fn acquire(&self, tag: LockTag, deadline: Instant, held: &mut SwapLocks<'_>) -> PgResult<bool> {
        let (locks, backend) = (self.txn.manager().locks(), self.txn.backend());
        let scope = LockScope::Transaction { depth: self.txn.nesting_depth() };
        let outcome = self.until(deadline, || {
            locks.acquire(backend, tag, LockMode::AccessExclusive, scope, LockWait::Block)
        })?;
        held.tags.extend((outcome == Some(LockOutcome::Acquired)).then_some(tag));
        Ok(outcome.is_some())
    }

    /// Waits for the transactions that hold any of `tags`. Returns their number, or `None` at the deadline.
    fn wait_for_users_of(&self, tags: &FxHashSet<LockTag>, deadline: Instant) -> PgResult<Option<usize>> {
        let (locks, backend) = (self.txn.manager().locks(), self.txn.backend());
        let mut users = Vec::new();
        for other in self.txn.manager().backends().into_iter().filter(|other| other.id() != backend.id()) {
            let local_xid = other.local_xid();
            let tag = other.held_locks.lock().any_held_among(tags);
            users.extend(tag.map(|tag| (other, local_xid, tag)));
        }
        for (other, local_xid, tag) in &users {
            let wait =
                || locks.wait_for_holder(backend, (*tag, LockMode::AccessExclusive), other, *local_xid);
            if self.until(deadline, wait)?.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(users.len()))
    }

    /// Calls `wait` with a `lock_timeout` that expires at `deadline`. Returns `None` if it does.
    fn until<T>(&self, deadline: Instant, wait: impl FnOnce() -> PgResult<T>) -> PgResult<Option<T>> {
        let backend = self.txn.backend();
        let sessions_timeout = backend.lock_timeout().unwrap_or_default();
        let left = deadline.saturating_duration_since(Instant::now());
        backend.set_lock_timeout(left.max(Duration::from_millis(1)));
        let result = wait();
        backend.set_lock_timeout(sessions_timeout);
        match result {
            Err(error) if error.code() == code::LOCK_NOT_AVAILABLE => Ok(None),
            result => result.map(Some),
        }
    }
}

impl Drop for DeferredLocks<'_> {
    fn drop(&mut self) {
        let state = &self.txn.backend().online_rewrite;
        state.is_running.store(false, Ordering::Release);
        *state.deferred_locks.lock() = FxHashSet::default();
    }
}

/// The locks under which an online rewrite finishes. Dropping this releases them.
#[must_use]
pub struct SwapLocks<'a> {
    txn: &'a Txn,
    tags: Vec<LockTag>,
}

impl SwapLocks<'_> {
    /// Keeps the locks until the transaction ends. Readers will not wait for the relations' users.
    pub fn keep(mut self) {
        let relations = self.tags.drain(..).filter(|tag| matches!(tag, LockTag::Relation { .. }));
        self.txn.backend().commit_effects.lock().swapped.extend(relations);
    }
}

impl Drop for SwapLocks<'_> {
    fn drop(&mut self) {
        for tag in self.tags.drain(..).rev() {
            self.txn.manager().locks().release_before_txn_end(
                self.txn.backend(),
                tag,
                LockMode::AccessExclusive,
            );
        }
    }
}
