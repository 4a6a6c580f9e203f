//! Handles the system's failure to start another thread. If all existing threads were waiting for a lock, the lock's
//! holder would have no thread to commit on. So the monitoring thread then polls the sockets itself. Whenever
//! connections are stuck in the run queue, it frees a thread by failing the youngest waiting statement.

use super::{PoolState, WorkerPool, now_us};
use crate::reactor::Events;
use parking_lot::MutexGuard;
use redoubt_session::SessionHandle;
use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long the run queue must be stalled for lack of threads before a blocked statement is made to fail, in order to
/// free its thread.
const WAITING_STATEMENT_TIMEOUT: Duration = Duration::from_millis(50);
/// How long the run queue must be stalled for lack of threads before a running statement is failed to free its thread.
const RUNNING_STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct ThreadShortage {
    /// Whether starting a thread has failed since the monitoring thread's last check.
    has_spawn_failed: bool,
    logged_at: Option<Instant>,
    /// The last time at which the run queue was empty, or a statement was failed to free its thread.
    last_progress_us: u64,
}

impl ThreadShortage {
    pub(super) fn record_spawn_failure(&mut self, error: &std::io::Error) {
        self.has_spawn_failed = true;
        if self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.logged_at = Some(Instant::now());
            tracing::warn!(%error, "no thread could be started for waiting connections");
        }
    }
}

impl WorkerPool {
    /// If no new thread can be started and queued connections are stalled, fails a statement so that its thread becomes
    /// free. The monitoring thread calls this after each periodic check of the running tasks.
    pub(super) fn handle_thread_shortage(self: &Arc<Self>, state: &mut MutexGuard<'_, PoolState>) {
        if !std::mem::take(&mut state.thread_shortage.has_spawn_failed) || state.occupied_slots() > 0 {
            return;
        }
        MutexGuard::unlocked(state, || {
            self.poll_sockets(0, &mut Events::default());
            self.wake_worker_if_needed(false);
        });
        if !self.queues.has_work() {
            state.thread_shortage.last_progress_us = now_us();
        }
        let moved_us = state
            .thread_shortage
            .last_progress_us
            .max(self.activity.last_run_start_us.load(Ordering::Relaxed));
        let stalled = Duration::from_micros(now_us().saturating_sub(moved_us));
        if stalled < WAITING_STATEMENT_TIMEOUT {
            return;
        }
        let mut turns: Vec<_> = state.running_tasks().collect();
        let is_relieved = MutexGuard::unlocked(state, || {
            turns.sort_unstable_by_key(|turn| Reverse(turn.started_us));
            let sessions: Vec<_> = turns.iter().filter_map(|turn| turn.task.monitor.session()).collect();
            sessions.iter().any(SessionHandle::abort_if_waiting)
                || stalled >= RUNNING_STATEMENT_TIMEOUT
                    && sessions.first().map(SessionHandle::abort_to_free_thread).is_some()
        });
        if is_relieved {
            state.thread_shortage.last_progress_us = now_us();
        }
    }
}
