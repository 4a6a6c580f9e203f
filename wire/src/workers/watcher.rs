//! The watcher thread, which takes worker slots away from long runs and monitors those runs.

use super::{Pool, State, Turn, now_us};
use parking_lot::MutexGuard;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize};
use std::time::Duration;

/// The time slice: how long a run may keep its worker slot.
const SLICE_US: u64 = 1_000;
/// The watcher's check interval while all runs are short. Each check interrupts a running statement.
const CALM_LOOK_US: u64 = 4_000;
/// For how long after a long run the watcher checks every [`SLICE_US`].
const ALERT_US: u64 = 1_000_000;
/// The length of a watcher round: how often long runs are monitored, and how long the server counts as busy after a run
/// has begun.
const ROUND_US: u64 = 20_000;
/// The maximum number of threads monitored in one round, so that thousands of waiting threads add no cost.
const THREADS_PER_ROUND: usize = 128;

/// How often the watcher checks the running tasks.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Pace {
    /// No checks, because nothing is running.
    #[default]
    Never,
    /// One check per round, because no task can be delayed: there is only one connection, or the running tasks hold no
    /// slot.
    EveryRound,
    /// The relaxed interval, because no run has been long recently.
    Calm,
    EverySlice,
}

/// The pool's recent activity. Every run reads it, so its timestamps are updated at most once per [`SLICE_US`].
#[derive(Default)]
#[repr(align(64))]
pub(super) struct Activity {
    pub(super) task_count: AtomicUsize,
    /// When a run last began.
    pub(super) last_turn_us: AtomicU64,
    /// When a run last followed a run of a different task. `last_task` is the task that ran then.
    last_change_us: AtomicU64,
    last_task: AtomicU64,
    /// When a long run last ended.
    last_long_turn_us: AtomicU64,
    /// A copy of [`State::check_rate`] that can be read without the mutex.
    pace: AtomicU8,
}

impl Activity {
    pub(super) fn note_begin(&self, task: u64, now_us: u64) {
        if !is_within(&self.last_turn_us, SLICE_US, now_us) {
            self.last_turn_us.fetch_max(now_us, SeqCst);
        }
        if self.last_task.load(Relaxed) != task && !is_within(&self.last_change_us, SLICE_US, now_us) {
            self.last_task.store(task, Relaxed);
            self.last_change_us.store(now_us, Relaxed);
        }
    }

    pub(super) fn note_end(&self, took_us: u64, now_us: u64) {
        if took_us >= SLICE_US && !is_within(&self.last_long_turn_us, SLICE_US, now_us) {
            self.last_long_turn_us.store(now_us, Relaxed);
        }
    }

    /// Whether several connections have run recently.
    pub(super) fn is_crowded(&self, now_us: u64) -> bool {
        self.task_count.load(Relaxed) > 1 && is_within(&self.last_change_us, ROUND_US, now_us)
    }

    pub(super) fn pace_of_turns(&self, now_us: u64) -> Pace {
        match self.task_count.load(Relaxed) {
            0 | 1 => Pace::EveryRound,
            _ if is_within(&self.last_long_turn_us, ALERT_US, now_us) => Pace::EverySlice,
            _ => Pace::Calm,
        }
    }
}

impl Turn {
    fn is_long(&self, now_us: u64) -> bool {
        now_us >= self.since_us + SLICE_US
    }
}

impl Pool {
    /// Makes the watcher check at least this often.
    #[inline]
    pub(super) fn quicken(&self, pace: Pace) {
        if self.activity.pace.load(SeqCst) < pace as u8 {
            let mut state = self.state.lock();
            if state.pace < pace {
                self.set_pace(&mut state, pace);
                self.pace_changed.notify_one();
            }
        }
    }

    pub(super) fn watch(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let (mut long, mut last_round_us, mut first) = (Vec::new(), now_us(), 0);
        while !self.is_over.load(SeqCst) {
            self.wait_for_look(&mut state);
            let (now_us, before) = (now_us(), state.seated());
            for seat in 0..state.holders.len() {
                let Some(worker) = state.holders[seat].clone() else { continue };
                // While this lock is held the run cannot end, so a thread never loses its slot between runs.
                let turn = worker.turn.lock();
                if turn.as_ref().is_some_and(|turn| turn.is_long(now_us)) {
                    self.unseat(&mut state, &worker);
                }
            }
            if now_us >= last_round_us + ROUND_US {
                last_round_us = now_us;
                // Idle threads do not count.
                let mut workers = state.workers.get(first..).unwrap_or_default().iter();
                let turns = workers.by_ref().filter_map(|worker| worker.turn.lock().clone());
                long.extend(turns.take(THREADS_PER_ROUND).filter(|turn| turn.is_long(now_us)));
                first = if workers.as_slice().is_empty() { 0 } else { state.workers.len() - workers.len() };
            }
            self.choose_pace(&mut state, now_us);
            let for_sockets = state.seated() < before || state.seated() == 0;
            MutexGuard::unlocked(&mut state, || {
                self.find_help(for_sockets);
                for turn in long.drain(..) {
                    turn.job.lookout.look_after(Duration::from_micros(now_us - turn.since_us));
                }
            });
            self.relieve_shortage(&mut state);
        }
    }

    fn wait_for_look(&self, state: &mut MutexGuard<'_, State>) {
        let pause_us = match state.pace {
            Pace::Never => return self.pace_changed.wait(state),
            Pace::EveryRound => ROUND_US,
            Pace::Calm => CALM_LOOK_US,
            Pace::EverySlice => SLICE_US,
        };
        self.pace_changed.wait_for(state, Duration::from_micros(pause_us));
    }

    fn choose_pace(&self, state: &mut State, now_us: u64) {
        let is_busy = || is_within(&self.activity.last_turn_us, ROUND_US, now_us);
        if !is_busy() {
            // A run that begins now is either seen below, or sees this value and raises the rate.
            self.set_pace(state, Pace::Never);
        }
        if is_busy() {
            self.set_pace(state, self.activity.pace_of_turns(now_us));
        } else if state.turns().next().is_some() {
            self.set_pace(state, Pace::EveryRound);
        }
    }

    fn set_pace(&self, state: &mut State, pace: Pace) {
        state.pace = pace;
        self.activity.pace.store(pace as u8, SeqCst);
    }
}

fn is_within(time_us: &AtomicU64, span_us: u64, now_us: u64) -> bool {
    now_us < time_us.load(SeqCst) + span_us
}
