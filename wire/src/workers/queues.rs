//! The run queues of ready tasks, one per worker slot. Any thread may use any queue, and locks only one at a time.

use super::Runnable;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

pub(super) struct Queues {
    by_seat: Box<[Queue]>,
    filled: FilledCount,
}

/// How many queues are not empty.
#[derive(Default)]
#[repr(align(64))]
struct FilledCount(AtomicUsize);

#[derive(Default)]
#[repr(align(64))]
struct Queue {
    tasks: Mutex<VecDeque<Runnable>>,
    /// Whether the queue has tasks. Changed under the queue's lock, together with [`Queues::nonempty_count`].
    is_filled: AtomicBool,
    /// The number of runs that began while other tasks were waiting.
    queued_turns: AtomicU64,
    /// The number of runs since the sockets were last polled. Only the thread that holds the slot updates it.
    turns_since_poll: AtomicU64,
}

impl Queues {
    pub(super) fn new(seats: usize) -> Queues {
        Queues { by_seat: (0..seats).map(|_| Queue::default()).collect(), filled: FilledCount::default() }
    }

    pub(super) fn has_work(&self) -> bool {
        self.filled.0.load(SeqCst) > 0
    }

    pub(super) fn push(&self, seat: usize, runnable: Runnable) {
        self.change(seat, |tasks| tasks.push_back(runnable));
    }

    /// Takes the first task from the slot's own queue, or else steals one from another queue.
    #[inline]
    pub(super) fn pop(&self, seat: usize) -> Option<Runnable> {
        if self.by_seat[seat].is_filled.load(Relaxed)
            && let Some(runnable) = self.change(seat, VecDeque::pop_front)
        {
            return Some(runnable);
        }
        if self.has_work() { self.steal(seat) } else { None }
    }

    pub(super) fn move_all(&self, from: usize, to: usize) {
        if self.by_seat[from].is_filled.load(Relaxed) {
            let moved = self.change(from, std::mem::take);
            self.change(to, |tasks| tasks.extend(moved));
        }
    }

    pub(super) fn count_turn(&self, seat: usize, others_wait: bool) {
        self.by_seat[seat].turns_since_poll.store(self.turns_since_poll(seat) + 1, Relaxed);
        if others_wait {
            self.by_seat[seat].queued_turns.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn turns_since_poll(&self, seat: usize) -> u64 {
        self.by_seat[seat].turns_since_poll.load(Relaxed)
    }

    pub(super) fn note_poll(&self, seat: usize) {
        self.by_seat[seat].turns_since_poll.store(0, Relaxed);
    }

    pub(super) fn take_queued_turns(&self) -> u64 {
        self.by_seat.iter().map(|queue| queue.queued_turns.swap(0, Relaxed)).sum()
    }

    /// Steals the older half of the next non-empty queue, and returns the first of the stolen tasks.
    #[inline(never)]
    fn steal(&self, seat: usize) -> Option<Runnable> {
        let others = (seat + 1..self.by_seat.len()).chain(0..seat);
        let take_half = |tasks: &mut VecDeque<Runnable>| {
            Some((tasks.pop_front()?, Vec::from_iter(tasks.drain(..tasks.len() / 2))))
        };
        let (first, rest) = others
            .filter(|other| self.by_seat[*other].is_filled.load(Relaxed))
            .find_map(|other| self.change(other, take_half))?;
        if !rest.is_empty() {
            self.change(seat, |tasks| tasks.extend(rest));
        }
        Some(first)
    }

    #[inline]
    fn change<T>(&self, seat: usize, change: impl FnOnce(&mut VecDeque<Runnable>) -> T) -> T {
        let queue = &self.by_seat[seat];
        let mut tasks = queue.tasks.lock();
        let (was_empty, result) = (tasks.is_empty(), change(&mut tasks));
        // With this order, a queue that is counted can always be found, so no thread spins while this one is preempted.
        if was_empty && !tasks.is_empty() {
            queue.is_filled.store(true, Relaxed);
            self.filled.0.fetch_add(1, SeqCst);
        } else if !was_empty && tasks.is_empty() {
            self.filled.0.fetch_sub(1, SeqCst);
            queue.is_filled.store(false, Relaxed);
        }
        result
    }
}
