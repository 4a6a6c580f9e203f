//! One lock in the shared table: its holders with their modes, and its wait queue.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use crate::backend::Backend;
use crate::locks::{LastLockWait, LockMode, LockModeSet, LockTag};

#[derive(Default)]
pub(super) struct Lock {
    holders: Vec<Holder>,
    pub(super) queue: VecDeque<Waiter>,
    /// The number of backends that hold each mode.
    granted_counts: [u32; 9],
}

struct Holder {
    backend: Arc<Backend>,
    modes: LockModeSet,
}

#[derive(Clone)]
pub(super) struct Waiter {
    pub(super) backend: Arc<Backend>,
    pub(super) mode: LockMode,
    /// This waiter's position in the order of arrival. Like `follows_updates`, it is used only in the wait queues for
    /// rows; see [`crate::TupleLock`].
    pub(super) arrival_number: u64,
    pub(super) follows_updates: bool,
}

impl Lock {
    pub(super) fn is_unused(&self) -> bool {
        self.holders.is_empty() && self.queue.is_empty()
    }

    /// Returns the modes in which `backend` holds this lock.
    pub(super) fn modes_held_by(&self, backend: &Backend) -> LockModeSet {
        let holder = self.holders.iter().find(|holder| std::ptr::eq(&*holder.backend, backend));
        holder.map_or(LockModeSet::default(), |holder| holder.modes)
    }

    /// Iterates over each holder and each of its modes.
    pub(super) fn holders(&self) -> impl Iterator<Item = (&Arc<Backend>, LockMode)> {
        self.holders.iter().flat_map(|holder| holder.modes.iter().map(move |mode| (&holder.backend, mode)))
    }

    /// Returns the other holders whose modes conflict with `mode`.
    pub(super) fn conflicting_holders<'a>(
        &'a self,
        backend: &'a Backend,
        mode: LockMode,
    ) -> impl Iterator<Item = &'a Arc<Backend>> {
        let blocking = move |holder: &&Holder| {
            !std::ptr::eq(&*holder.backend, backend)
                && !holder.modes.intersection(mode.conflicting_modes()).is_empty()
        };
        self.holders.iter().filter(blocking).map(|holder| &holder.backend)
    }

    /// Whether another backend holds a mode that conflicts with `mode`.
    pub(super) fn has_conflicting_holder(&self, backend: &Backend, mode: LockMode) -> bool {
        let own = self.modes_held_by(backend);
        mode.conflicting_modes()
            .iter()
            .any(|other| self.granted_counts[other as usize] > u32::from(own.contains(other)))
    }

    pub(super) fn grant(&mut self, backend: &Arc<Backend>, mode: LockMode) {
        let place = match self.holders.iter().position(|holder| Arc::ptr_eq(&holder.backend, backend)) {
            Some(place) => place,
            None => {
                self.holders.push(Holder { backend: backend.clone(), modes: LockModeSet::default() });
                self.holders.len() - 1
            }
        };
        let modes = &mut self.holders[place].modes;
        if !modes.contains(mode) {
            *modes = modes.union(LockModeSet::single(mode));
            self.granted_counts[mode as usize] += 1;
        }
    }

    /// Makes `backend` the only holder of a transaction ID lock.
    pub(super) fn set_sole_holder(&mut self, backend: &Arc<Backend>) {
        (self.holders, self.granted_counts) = Default::default();
        self.grant(backend, LockMode::Exclusive);
    }

    /// Releases one mode of a backend, and grants the lock to the waiters that can now have it.
    pub(super) fn release(&mut self, backend: &Backend, mode: LockMode) {
        let place = self.holders.iter().position(|holder| std::ptr::eq(&*holder.backend, backend));
        let place = place.expect("a released lock is held");
        let modes = &mut self.holders[place].modes;
        assert!(modes.contains(mode), "a released mode is held");
        *modes = modes.without(LockModeSet::single(mode));
        if modes.is_empty() {
            self.holders.swap_remove(place);
        }
        self.granted_counts[mode as usize] -= 1;
        self.grant_to_waiters();
    }

    /// Grants the lock and returns true, or queues the backend and returns false. As in PostgreSQL's `ProcSleep`, a
    /// backend that already holds a mode that blocks a waiter is queued ahead of that waiter, since the two would
    /// otherwise deadlock.
    pub(super) fn grant_or_enqueue(&mut self, backend: &Arc<Backend>, mode: LockMode) -> bool {
        let own = self.modes_held_by(backend);
        let mut ahead = LockModeSet::default();
        let mut place = self.queue.len();
        if !own.is_empty() {
            for (at, waiter) in self.queue.iter().enumerate() {
                if !waiter.mode.conflicting_modes().intersection(own).is_empty() {
                    place = at;
                    break;
                }
                ahead = ahead.union(LockModeSet::single(waiter.mode));
            }
        }
        if place == self.queue.len() {
            ahead = self
                .queue
                .iter()
                .fold(LockModeSet::default(), |modes, waiter| modes.union(LockModeSet::single(waiter.mode)));
        }
        if mode.conflicting_modes().intersection(ahead).is_empty()
            && !self.has_conflicting_holder(backend, mode)
        {
            self.grant(backend, mode);
            return true;
        }
        self.queue.insert(
            place,
            Waiter { backend: backend.clone(), mode, arrival_number: 0, follows_updates: false },
        );
        false
    }

    /// Whether `backend` and a queued waiter each hold a mode that blocks the other, because both are upgrading the
    /// same lock. That is always a deadlock (PostgreSQL's `ProcSleep`).
    pub(super) fn is_upgrade_deadlock(&self, backend: &Backend, mode: LockMode) -> bool {
        let own = self.modes_held_by(backend);
        let mut others = self.queue.iter().filter(|waiter| !std::ptr::eq(&*waiter.backend, backend));
        others.any(|waiter| {
            !waiter.mode.conflicting_modes().intersection(own).is_empty()
                && !mode.conflicting_modes().intersection(self.modes_held_by(&waiter.backend)).is_empty()
        })
    }

    /// Removes `backend` from the wait queue.
    pub(super) fn leave_queue(&mut self, backend: &Backend) {
        let place = self.queue.iter().position(|waiter| std::ptr::eq(&*waiter.backend, backend));
        if let Some(place) = place {
            self.queue.remove(place);
            backend.last_wait.lock().has_ended = true;
            self.grant_to_waiters();
        }
    }

    /// Grants the lock to as many waiters as possible, in queue order. No waiter overtakes a conflicting one.
    pub(super) fn grant_to_waiters(&mut self) {
        let mut ahead = LockModeSet::default();
        let mut at = 0;
        while at < self.queue.len() {
            let Waiter { ref backend, mode, .. } = self.queue[at];
            if !mode.conflicting_modes().intersection(ahead).is_empty()
                || self.has_conflicting_holder(backend, mode)
            {
                ahead = ahead.union(LockModeSet::single(mode));
                at += 1;
                continue;
            }
            let backend = backend.clone();
            self.queue.remove(at);
            self.grant(&backend, mode);
            notify_granted(&backend);
        }
    }

    /// Wakes all waiters of a lock that no longer exists, because its transaction has ended.
    pub(super) fn wake_all(self) {
        self.queue.iter().for_each(|waiter| notify_granted(&waiter.backend));
    }
}

/// Records that a backend is waiting for `tag`. The caller must hold the shard's lock.
pub(super) fn start_waiting(backend: &Backend, tag: LockTag, mode: LockMode, since: Instant) {
    backend.is_lock_granted.store(false, Ordering::SeqCst);
    *backend.last_wait.lock() = LastLockWait {
        tag,
        mode,
        since,
        is_deadlock_suspected: false,
        is_deadlock_checked: false,
        has_ended: false,
    };
}

fn notify_granted(backend: &Backend) {
    backend.last_wait.lock().has_ended = true;
    backend.is_lock_granted.store(true, Ordering::SeqCst);
    backend.interrupts().wake();
}
