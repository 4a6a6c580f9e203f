//! The wait queue for a row. As in PostgreSQL, it is the queue of the tuple lock on the row version that is being
//! waited for. When that version is replaced, the first waiter moves the others to the newest version's queue, in order
//! and without waking them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use redoubt_error::PgResult;

use crate::backend::Backend;
use crate::locks::shard::{Waiter, start_waiting};
use crate::locks::{LockManager, LockMode, LockTag};
use crate::transaction::Txn;

/// One statement's position in the wait queue for a row. Dropping it lets the next waiter proceed.
pub struct TupleLock<'a> {
    locks: &'a LockManager,
    backend: &'a Arc<Backend>,
    mode: LockMode,
    follows_updates: bool,
    /// The number that orders this waiter by arrival. It is assigned at the first wait, and kept when the waiter moves
    /// to a later version of the row.
    arrival_number: Option<u64>,
    held_tag: Option<LockTag>,
}

impl<'a> TupleLock<'a> {
    /// Creates a handle without joining the row's wait queue. With `follows_updates`, other backends may move this
    /// waiter to a later version of the row while it waits.
    #[inline]
    pub fn new(txn: &'a Txn, mode: LockMode, follows_updates: bool) -> Self {
        let (locks, backend) = (txn.manager().locks(), txn.backend());
        Self { locks, backend, mode, follows_updates, arrival_number: None, held_tag: None }
    }

    /// Returns the tag of the tuple lock that is held, if any. Its holder is first in the wait queue for that row
    /// version.
    #[inline]
    pub fn held_tag(&self) -> Option<LockTag> {
        self.held_tag
    }

    /// Waits until this backend is first in the wait queue of the locked row version `tag`. If it is moved to the queue
    /// of a later version of the row meanwhile, waits until it is first there.
    ///
    /// # Errors
    /// Same as [`LockManager::acquire`].
    pub fn acquire(&mut self, tag: LockTag) -> PgResult<()> {
        if self.held_tag == Some(tag) {
            return Ok(());
        }
        let Self { locks, backend, mode, follows_updates, .. } = *self;
        let arrival_number = *self
            .arrival_number
            .get_or_insert_with(|| locks.next_wait_ticket.fetch_add(1, Ordering::Relaxed));
        let own = Waiter { backend: backend.clone(), mode, arrival_number, follows_updates };
        // A lock that blocks this mode need not block a weaker one, so weaker waiters are woken to check for
        // themselves.
        self.requeue(tag, Some(own), |other| other >= mode);
        if !backend.is_lock_granted.load(Ordering::SeqCst) {
            locks.wait(backend, false)?;
        }
        self.held_tag = Some(backend.last_lock_wait().tag);
        Ok(())
    }

    /// Releases the tuple lock (the first place in the row's wait queue) after the transaction has locked the row
    /// version `tag`. Waiters that conflict with that row lock move to the wait queue for `tag`.
    #[inline]
    pub fn release_and_move_waiters(&mut self, tag: LockTag) {
        let mode = self.mode;
        if self.held_tag.is_some_and(|held| held != tag) {
            self.requeue(tag, None, |other| other.conflicts_with(mode));
        }
        self.release();
    }

    /// Releases the tuple lock, so that the next waiter can proceed.
    #[inline]
    pub fn release(&mut self) {
        if let Some(tag) = self.held_tag.take() {
            LockManager::release_in_shard(&mut self.locks.lock_shard(tag), self.backend, tag, self.mode);
        }
    }

    /// Releases the held tuple lock. Its waiters move to the queue of `to` if `is_blocked` returns true for their lock
    /// mode, and `caller_waiter` joins that queue too. Both partitions of the lock table stay locked throughout, so a
    /// waiter is always visible in some queue.
    fn requeue(&mut self, to: LockTag, caller_waiter: Option<Waiter>, is_blocked: impl Fn(LockMode) -> bool) {
        let from = self.held_tag.take();
        let (mut target, mut source) = self.locks.lock_shard_pair(to, from.unwrap_or(to));
        let mut moved = Vec::new();
        if let Some(from) = from {
            let source = source.as_deref_mut().unwrap_or(&mut target);
            let queue = &mut source.get_mut(&from).expect("a held lock is in the table").queue;
            moved = Vec::from(std::mem::take(queue));
            queue.extend(moved.extract_if(.., |waiter| !(waiter.follows_updates && is_blocked(waiter.mode))));
            LockManager::release_in_shard(source, self.backend, from, self.mode);
        }
        if caller_waiter.is_none() && moved.is_empty() {
            return;
        }
        let (lock, now) = (target.entry(to).or_default(), Instant::now());
        lock.queue.reserve(moved.len() + 1);
        for waiter in caller_waiter.into_iter().chain(moved) {
            let has_no_timer = waiter.backend.last_lock_wait().is_deadlock_checked;
            start_waiting(&waiter.backend, to, waiter.mode, now);
            if has_no_timer {
                waiter.backend.interrupts().wake();
            }
            let ahead = lock.queue.iter().rposition(|other| other.arrival_number < waiter.arrival_number);
            lock.queue.insert(ahead.map_or(0, |place| place + 1), waiter);
        }
        lock.grant_to_waiters();
    }
}

impl Drop for TupleLock<'_> {
    #[inline]
    fn drop(&mut self) {
        self.release();
    }
}
