//! The watcher thread, which monitors tasks that run for long without yielding. It takes the worker slot (the permit to
//! run tasks) from such a task's thread, so that another thread can serve the other connections.

use super::{PoolState, TaskRun, WorkerPool, now_us};
use parking_lot::MutexGuard;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize};
use std::time::Duration;

/// The time slice: how long a task may run before its thread must give up its worker slot (permission to run tasks) to
/// another thread.
const TIME_SLICE_US: u64 = 1_000;
/// The interval at which the monitoring thread checks the running tasks while none has recently exceeded its time
/// slice. It is longer than a time slice, because each check interrupts a running statement.
const SLOW_CHECK_INTERVAL_US: u64 = 4_000;
/// How long the monitoring thread keeps checking every [`TIME_SLICE_US`] after a task has exceeded its time slice.
const FREQUENT_CHECK_DURATION_US: u64 = 1_000_000;
/// The interval at which long-running tasks are monitored, for example for a disconnected client. It is also how long
/// the server counts as busy after a task has started to run.
const MONITOR_INTERVAL_US: u64 = 20_000;
/// The maximum number of threads whose tasks the monitoring thread checks in one pass. It bounds the cost of a pass
/// when thousands of threads are waiting.
const MAX_THREADS_PER_PASS: usize = 128;

/// How often the pool's monitoring thread checks the running tasks.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MonitorCheckRate {
    /// The monitor thread does not check the workers, because no task is running.
    #[default]
    Never,
    /// The monitoring thread checks once per [`MONITOR_INTERVAL_US`]. That is enough when no task can delay another:
    /// there is only one connection, or no running task counts against the limit on worker threads.
    EveryMonitorInterval,
    /// One check per [`SLOW_CHECK_INTERVAL_US`], because no task has recently exceeded its time slice.
    EverySlowInterval,
    EveryTimeSlice,
}

/// The pool's recent activity. It is read whenever a task runs, so its timestamps are updated at most once per
/// [`TIME_SLICE_US`] to avoid contention.
#[derive(Default)]
#[repr(align(64))]
pub(super) struct PoolActivity {
    pub(super) task_count: AtomicUsize,
    /// When a task last started to run.
    pub(super) last_run_start_us: AtomicU64,
    /// When the pool last switched from running one connection's task to running another's.
    last_task_switch_us: AtomicU64,
    last_task_id: AtomicU64,
    /// When a task last finished running after it had exceeded its time slice.
    last_long_run_us: AtomicU64,
    /// A copy of [`super::PoolState::check_rate`] that can be read without the mutex.
    check_rate: AtomicU8,
}

impl PoolActivity {
    pub(super) fn record_run_start(&self, task: u64, now_us: u64) {
        if !is_recent(&self.last_run_start_us, TIME_SLICE_US, now_us) {
            self.last_run_start_us.fetch_max(now_us, SeqCst);
        }
        if self.last_task_id.load(Relaxed) != task
            && !is_recent(&self.last_task_switch_us, TIME_SLICE_US, now_us)
        {
            self.last_task_id.store(task, Relaxed);
            self.last_task_switch_us.store(now_us, Relaxed);
        }
    }

    pub(super) fn record_run_end(&self, took_us: u64, now_us: u64) {
        if took_us >= TIME_SLICE_US && !is_recent(&self.last_long_run_us, TIME_SLICE_US, now_us) {
            self.last_long_run_us.store(now_us, Relaxed);
        }
    }

    /// Whether several connections have run recently.
    pub(super) fn has_concurrent_connections(&self, now_us: u64) -> bool {
        self.task_count.load(Relaxed) > 1 && is_recent(&self.last_task_switch_us, MONITOR_INTERVAL_US, now_us)
    }

    pub(super) fn needed_check_rate(&self, now_us: u64) -> MonitorCheckRate {
        match self.task_count.load(Relaxed) {
            0 | 1 => MonitorCheckRate::EveryMonitorInterval,
            _ if is_recent(&self.last_long_run_us, FREQUENT_CHECK_DURATION_US, now_us) => {
                MonitorCheckRate::EveryTimeSlice
            }
            _ => MonitorCheckRate::EverySlowInterval,
        }
    }
}

impl TaskRun {
    fn has_exceeded_time_slice(&self, now_us: u64) -> bool {
        now_us >= self.started_us + TIME_SLICE_US
    }
}

impl WorkerPool {
    /// Makes the monitoring thread check the running tasks at least as often as `rate`.
    #[inline]
    pub(super) fn raise_check_rate(&self, rate: MonitorCheckRate) {
        if self.activity.check_rate.load(SeqCst) < rate as u8 {
            let mut state = self.state.lock();
            if state.check_rate < rate {
                self.set_check_rate(&mut state, rate);
                self.monitor_wakeup.notify_one();
            }
        }
    }

    pub(super) fn run_watcher_loop(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let (mut long, mut last_round_us, mut first) = (Vec::new(), now_us(), 0);
        while !self.is_stopped.load(SeqCst) {
            self.wait_for_next_check(&mut state);
            let (now_us, before) = (now_us(), state.occupied_slots());
            for slot in 0..state.slot_holders.len() {
                let Some(worker) = state.slot_holders[slot].clone() else { continue };
                // While this lock is held the run cannot end, so a thread never loses its slot between runs.
                let run = worker.current_run.lock();
                if run.as_ref().is_some_and(|turn| turn.has_exceeded_time_slice(now_us)) {
                    self.release_slot(&mut state, &worker);
                }
            }
            if now_us >= last_round_us + MONITOR_INTERVAL_US {
                last_round_us = now_us;
                // Idle threads do not count.
                let mut workers = state.workers.get(first..).unwrap_or_default().iter();
                let runs = workers.by_ref().filter_map(|worker| worker.current_run.lock().clone());
                long.extend(
                    runs.take(MAX_THREADS_PER_PASS).filter(|turn| turn.has_exceeded_time_slice(now_us)),
                );
                first = if workers.as_slice().is_empty() { 0 } else { state.workers.len() - workers.len() };
            }
            self.choose_check_rate(&mut state, now_us);
            let for_sockets = state.occupied_slots() < before || state.occupied_slots() == 0;
            MutexGuard::unlocked(&mut state, || {
                self.wake_worker_if_needed(for_sockets);
                for turn in long.drain(..) {
                    turn.task.monitor.on_long_poll(Duration::from_micros(now_us - turn.started_us));
                }
            });
            self.handle_thread_shortage(&mut state);
        }
    }

    fn wait_for_next_check(&self, state: &mut MutexGuard<'_, PoolState>) {
        let pause_us = match state.check_rate {
            MonitorCheckRate::Never => return self.monitor_wakeup.wait(state),
            MonitorCheckRate::EveryMonitorInterval => MONITOR_INTERVAL_US,
            MonitorCheckRate::EverySlowInterval => SLOW_CHECK_INTERVAL_US,
            MonitorCheckRate::EveryTimeSlice => TIME_SLICE_US,
        };
        self.monitor_wakeup.wait_for(state, Duration::from_micros(pause_us));
    }

    fn choose_check_rate(&self, state: &mut PoolState, now_us: u64) {
        let is_busy = || is_recent(&self.activity.last_run_start_us, MONITOR_INTERVAL_US, now_us);
        if !is_busy() {
            // A run that begins now is either seen below, or sees this value and raises the rate.
            self.set_check_rate(state, MonitorCheckRate::Never);
        }
        if is_busy() {
            self.set_check_rate(state, self.activity.needed_check_rate(now_us));
        } else if state.running_tasks().next().is_some() {
            self.set_check_rate(state, MonitorCheckRate::EveryMonitorInterval);
        }
    }

    fn set_check_rate(&self, state: &mut PoolState, rate: MonitorCheckRate) {
        state.check_rate = rate;
        self.activity.check_rate.store(rate as u8, SeqCst);
    }
}

fn is_recent(time_us: &AtomicU64, span_us: u64, now_us: u64) -> bool {
    now_us < time_us.load(SeqCst) + span_us
}
