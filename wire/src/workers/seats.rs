//! Assigns worker slots to threads, and wakes or starts more threads. Busy threads do not run this code, and so do not
//! take the pool's mutex.

use super::watcher::Pace;
use super::{Pool, STACK_BYTES, State, Worker};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::time::{Duration, Instant};

/// A thread exits after it has had no slot for this long.
const IDLE_LIMIT: Duration = Duration::from_secs(10);
const NO_SEAT: usize = usize::MAX;

impl Worker {
    pub(super) fn seat(&self) -> Option<usize> {
        Some(self.seat.load(Relaxed)).filter(|seat| *seat != NO_SEAT)
    }
}

impl State {
    pub(super) fn seated(&self) -> usize {
        self.holders.len() - self.vacant.len()
    }
}

impl Pool {
    /// Wakes or starts a thread if tasks are queued, or, with `for_sockets`, to poll the sockets.
    pub(super) fn find_help(self: &Arc<Self>, for_sockets: bool) {
        let has_work = self.queues.has_work();
        if self.reactor.has_sleeper() {
            if has_work {
                self.reactor.interrupt();
            }
        } else if (has_work || for_sockets) && self.may_call_thread() {
            self.call_thread();
        }
    }

    /// Releases a thread's slot, if it has one. [`Pool::wake_worker_if_needed`] must be called afterwards.
    pub(super) fn unseat(&self, state: &mut State, worker: &Worker) {
        if let Some(seat) = worker.seat() {
            worker.seat.store(NO_SEAT, Relaxed);
            state.holders[seat] = None;
            state.vacant.push(seat);
            self.publish_room(state);
        }
    }

    pub(super) fn publish_room(&self, state: &State) {
        self.room.store(state.seat_limit.cast_signed() - state.seated().cast_signed(), SeqCst);
    }

    /// Acquires a slot for a thread that has lost its own, or whose slot may exceed the limit. Returns false if the
    /// thread must exit instead.
    #[cold]
    pub(super) fn find_seat(self: &Arc<Self>, worker: &Arc<Worker>) -> bool {
        let mut state = self.state.lock();
        self.unseat(&mut state, worker);
        if state.seated() >= state.seat_limit {
            return self.wait_for_seat(state, worker);
        }
        self.give_seat(&mut state, worker);
        true
    }

    /// Releases the thread's slot, and sleeps until it is given one again. Returns false if the thread must exit
    /// instead.
    pub(super) fn wait_for_seat(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        worker: &Arc<Worker>,
    ) -> bool {
        self.unseat(&mut state, worker);
        state.idle.push((worker.clone(), std::thread::current()));
        self.calmed.notify_all();
        let (was_last, since) = (state.seated() == 0, Instant::now());
        MutexGuard::unlocked(&mut state, || self.find_help(was_last));
        while worker.seat().is_none() {
            if self.is_over.load(SeqCst) || since.elapsed() >= IDLE_LIMIT {
                state.idle.retain(|(other, _)| !Arc::ptr_eq(other, worker));
                state.workers.retain(|other| !Arc::ptr_eq(other, worker));
                return false;
            }
            MutexGuard::unlocked(&mut state, || std::thread::park_timeout(IDLE_LIMIT));
        }
        self.is_arriving.store(false, SeqCst);
        true
    }

    fn may_call_thread(&self) -> bool {
        self.room.load(SeqCst) > 0 && !self.is_arriving.load(SeqCst) && !self.is_over.load(SeqCst)
    }

    fn give_seat(&self, state: &mut State, worker: &Arc<Worker>) {
        let seat = state.vacant.pop().expect("the limit is at most the number of seats");
        worker.seat.store(seat, Relaxed);
        state.holders[seat] = Some(worker.clone());
        self.publish_room(state);
    }

    /// Gives a free slot to an idle thread, or to a new one.
    #[inline(never)]
    fn call_thread(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if !self.may_call_thread() {
            return;
        }
        self.is_arriving.store(true, SeqCst);
        if let Some((worker, thread)) = state.idle.pop() {
            self.give_seat(&mut state, &worker);
            drop(state);
            return thread.unpark();
        }
        let worker = Arc::new(Worker { seat: NO_SEAT.into(), turn: Mutex::new(None) });
        self.give_seat(&mut state, &worker);
        state.workers.push(worker.clone());
        // One thread per slot, plus one to handle a cancel request, may be started even if memory is nearly exhausted.
        let is_essential = state.workers.len() <= state.holders.len() + 1;
        drop(state);
        let (pool, started) = (self.clone(), worker.clone());
        let thread = std::thread::Builder::new().name("redoubt-session".into()).stack_size(STACK_BYTES);
        let spawned = match is_essential || redoubt_functions::memory::has_room_for_stack(STACK_BYTES) {
            true => thread.spawn(move || pool.work(&started)),
            false => Err(std::io::ErrorKind::OutOfMemory.into()),
        };
        if let Err(error) = spawned {
            let mut state = self.state.lock();
            state.shortage.note_refusal(&error);
            self.unseat(&mut state, &worker);
            state.workers.retain(|other| !Arc::ptr_eq(other, &worker));
            self.is_arriving.store(false, SeqCst);
            self.calmed.notify_all();
            drop(state);
            // The watcher tries again.
            self.quicken(Pace::EveryRound);
        }
    }
}
