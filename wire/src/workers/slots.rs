//! Assigns worker slots to threads, and wakes or starts more threads. A thread that holds a slot and has tasks to run
//! does not call this code, and so does not take the pool's mutex.

use super::watcher::MonitorCheckRate;
use super::{PoolState, STACK_BYTES, Worker, WorkerPool};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::{Duration, Instant};

/// How long a worker thread may be idle before it exits.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const NO_SLOT: usize = usize::MAX;

impl Worker {
    pub(super) fn slot(&self) -> Option<usize> {
        Some(self.slot.load(Relaxed)).filter(|seat| *seat != NO_SLOT)
    }
}

impl PoolState {
    pub(super) fn occupied_slots(&self) -> usize {
        self.slot_holders.len() - self.free_slots.len()
    }
}

impl WorkerPool {
    /// Wakes or starts a thread if tasks are queued, or, with `for_sockets`, to poll the sockets.
    pub(super) fn wake_worker_if_needed(self: &Arc<Self>, for_sockets: bool) {
        let has_work = self.queues.has_work();
        if self.reactor.has_thread_blocked_in_epoll() {
            if has_work {
                self.reactor.interrupt();
            }
        } else if (has_work || for_sockets) && self.can_activate_thread() {
            self.activate_thread();
        }
    }

    /// Releases a thread's worker slot (its permit to run tasks), if it has one. [`WorkerPool::wake_worker_if_needed`]
    /// must be called afterwards.
    pub(super) fn release_slot(&self, state: &mut PoolState, worker: &Worker) {
        if let Some(slot) = worker.slot() {
            worker.slot.store(NO_SLOT, Relaxed);
            state.slot_holders[slot] = None;
            state.free_slots.push(slot);
            self.publish_available_slots(state);
        }
    }

    pub(super) fn publish_available_slots(&self, state: &PoolState) {
        self.available_slots
            .store(state.slot_limit.cast_signed() - state.occupied_slots().cast_signed(), SeqCst);
    }

    /// Acquires a worker slot (a permit to run tasks) for a thread. The thread has either lost its slot, or holds one
    /// that is no longer usable because the slot limit was lowered. Returns false if the thread must exit instead.
    #[cold]
    pub(super) fn acquire_slot(self: &Arc<Self>, worker: &Arc<Worker>) -> bool {
        let mut state = self.state.lock();
        self.release_slot(&mut state, worker);
        if state.occupied_slots() >= state.slot_limit {
            return self.wait_for_slot(state, worker);
        }
        self.assign_slot(&mut state, worker);
        true
    }

    /// Releases the thread's worker slot (its permission to run tasks), and sleeps until it is given one again. Returns
    /// false if the thread must exit instead.
    pub(super) fn wait_for_slot(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, PoolState>,
        worker: &Arc<Worker>,
    ) -> bool {
        self.release_slot(&mut state, worker);
        state.idle_workers.push((worker.clone(), std::thread::current()));
        self.worker_idle.notify_all();
        let (was_last, since) = (state.occupied_slots() == 0, Instant::now());
        MutexGuard::unlocked(&mut state, || self.wake_worker_if_needed(was_last));
        while worker.slot().is_none() {
            if self.is_stopped.load(SeqCst) || since.elapsed() >= IDLE_TIMEOUT {
                state.idle_workers.retain(|(other, _)| !Arc::ptr_eq(other, worker));
                state.workers.retain(|other| !Arc::ptr_eq(other, worker));
                return false;
            }
            MutexGuard::unlocked(&mut state, || std::thread::park_timeout(IDLE_TIMEOUT));
        }
        self.is_thread_starting.store(false, SeqCst);
        true
    }

    fn can_activate_thread(&self) -> bool {
        self.available_slots.load(SeqCst) > 0
            && !self.is_thread_starting.load(SeqCst)
            && !self.is_stopped.load(SeqCst)
    }

    fn assign_slot(&self, state: &mut PoolState, worker: &Arc<Worker>) {
        let slot = state.free_slots.pop().expect("the limit is at most the number of seats");
        worker.slot.store(slot, Relaxed);
        state.slot_holders[slot] = Some(worker.clone());
        self.publish_available_slots(state);
    }

    /// Gives a free slot to an idle thread, or to a new one.
    #[inline(never)]
    fn activate_thread(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if !self.can_activate_thread() {
            return;
        }
        self.is_thread_starting.store(true, SeqCst);
        if let Some((worker, thread)) = state.idle_workers.pop() {
            self.assign_slot(&mut state, &worker);
            drop(state);
            return thread.unpark();
        }
        let worker = Arc::new(Worker { slot: NO_SLOT.into(), current_run: Mutex::new(None) });
        self.assign_slot(&mut state, &worker);
        state.workers.push(worker.clone());
        // One thread per slot, plus one to handle a cancel request, may be started even if memory is nearly exhausted.
        let is_essential = state.workers.len() <= state.slot_holders.len() + 1;
        drop(state);
        let (pool, started) = (self.clone(), worker.clone());
        let thread = std::thread::Builder::new().name("redoubt-session".into()).stack_size(STACK_BYTES);
        let spawned = match is_essential || redoubt_functions::memory::can_map_stack(STACK_BYTES) {
            true => thread.spawn(move || pool.run_worker_loop(&started)),
            false => Err(std::io::ErrorKind::OutOfMemory.into()),
        };
        if let Err(error) = spawned {
            let mut state = self.state.lock();
            state.thread_shortage.record_spawn_failure(&error);
            self.release_slot(&mut state, &worker);
            state.workers.retain(|other| !Arc::ptr_eq(other, &worker));
            self.is_thread_starting.store(false, SeqCst);
            self.worker_idle.notify_all();
            drop(state);
            // The watcher tries again.
            self.raise_check_rate(MonitorCheckRate::EveryMonitorInterval);
        }
    }
}
