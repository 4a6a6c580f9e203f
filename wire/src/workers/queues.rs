//! The run queues of ready tasks, one per worker slot. Any thread may use any queue, and locks only one at a time.

use super::Runnable;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

pub(super) struct WorkerRunQueues {
    by_slot: Box<[RunQueue]>,
    nonempty_count: NonEmptyQueueCount,
}

/// How many queues are not empty.
#[derive(Default)]
#[repr(align(64))]
struct NonEmptyQueueCount(AtomicUsize);

#[derive(Default)]
#[repr(align(64))]
struct RunQueue {
    tasks: Mutex<VecDeque<Runnable>>,
    /// Whether the queue has tasks. Changed under the queue's lock, together with [`WorkerRunQueues::nonempty_count`].
    has_tasks: AtomicBool,
    /// The number of times that a task started to run while other tasks were waiting.
    contended_run_count: AtomicU64,
    /// The number of times that a task was run since the sockets were last polled. Only the worker thread that
    /// currently serves this queue updates it.
    runs_since_socket_poll: AtomicU64,
}

impl WorkerRunQueues {
    pub(super) fn new(slots: usize) -> WorkerRunQueues {
        WorkerRunQueues {
            by_slot: (0..slots).map(|_| RunQueue::default()).collect(),
            nonempty_count: NonEmptyQueueCount::default(),
        }
    }

    pub(super) fn has_work(&self) -> bool {
        self.nonempty_count.0.load(SeqCst) > 0
    }

    pub(super) fn push(&self, slot: usize, runnable: Runnable) {
        self.modify_queue(slot, |tasks| tasks.push_back(runnable));
    }

    /// Takes the first task from the run queue of worker slot `slot` (there is one slot per core), or else steals one
    /// from another queue.
    #[inline]
    pub(super) fn pop(&self, slot: usize) -> Option<Runnable> {
        if self.by_slot[slot].has_tasks.load(Relaxed)
            && let Some(runnable) = self.modify_queue(slot, VecDeque::pop_front)
        {
            return Some(runnable);
        }
        if self.has_work() { self.steal(slot) } else { None }
    }

    pub(super) fn move_all(&self, from: usize, to: usize) {
        if self.by_slot[from].has_tasks.load(Relaxed) {
            let moved = self.modify_queue(from, std::mem::take);
            self.modify_queue(to, |tasks| tasks.extend(moved));
        }
    }

    pub(super) fn count_task_run(&self, slot: usize, others_wait: bool) {
        self.by_slot[slot].runs_since_socket_poll.store(self.runs_since_socket_poll(slot) + 1, Relaxed);
        if others_wait {
            self.by_slot[slot].contended_run_count.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn runs_since_socket_poll(&self, slot: usize) -> u64 {
        self.by_slot[slot].runs_since_socket_poll.load(Relaxed)
    }

    pub(super) fn record_socket_poll(&self, slot: usize) {
        self.by_slot[slot].runs_since_socket_poll.store(0, Relaxed);
    }

    pub(super) fn take_contended_run_count(&self) -> u64 {
        self.by_slot.iter().map(|queue| queue.contended_run_count.swap(0, Relaxed)).sum()
    }

    /// Steals the older half of the next non-empty queue, and returns the first of the stolen tasks.
    #[inline(never)]
    fn steal(&self, slot: usize) -> Option<Runnable> {
        let others = (slot + 1..self.by_slot.len()).chain(0..slot);
        let take_half = |tasks: &mut VecDeque<Runnable>| {
            Some((tasks.pop_front()?, Vec::from_iter(tasks.drain(..tasks.len() / 2))))
        };
        let (first, rest) = others
            .filter(|other| self.by_slot[*other].has_tasks.load(Relaxed))
            .find_map(|other| self.modify_queue(other, take_half))?;
        if !rest.is_empty() {
            self.modify_queue(slot, |tasks| tasks.extend(rest));
        }
        Some(first)
    }

    #[inline]
    fn modify_queue<T>(&self, slot: usize, change: impl FnOnce(&mut VecDeque<Runnable>) -> T) -> T {
        let queue = &self.by_slot[slot];
        let mut tasks = queue.tasks.lock();
        let (was_empty, result) = (tasks.is_empty(), change(&mut tasks));
        // With this order, a queue that is counted can always be found, so no thread spins while this one is preempted.
        if was_empty && !tasks.is_empty() {
            queue.has_tasks.store(true, Relaxed);
            self.nonempty_count.0.fetch_add(1, SeqCst);
        } else if !was_empty && tasks.is_empty() {
            self.nonempty_count.0.fetch_sub(1, SeqCst);
            queue.has_tasks.store(false, Relaxed);
        }
        result
    }
}
