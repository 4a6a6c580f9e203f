//! Handles the system's failure to start another thread. If all existing threads were waiting for a lock, its holder
//! could never commit. So the watcher then polls the sockets itself, and fails the youngest waiting statement whenever
//! connections are stuck in the queue.

use super::{Pool, State, now_us};
use crate::reactor::Events;
use parking_lot::MutexGuard;
use redoubt_session::Lifeline;
use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long the queue must be stalled before a waiting statement is failed.
const WAITING_PATIENCE: Duration = Duration::from_millis(50);
/// How long the queue must be stalled before a running statement is failed.
const RUNNING_PATIENCE: Duration = Duration::from_secs(5);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Shortage {
    /// Whether starting a thread has failed since the watcher's last check.
    is_refused: bool,
    logged_at: Option<Instant>,
    /// The last time at which the queue was empty or a statement was failed.
    relieved_us: u64,
}

impl Shortage {
    pub(super) fn note_refusal(&mut self, error: &std::io::Error) {
        self.is_refused = true;
        if self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            self.logged_at = Some(Instant::now());
            tracing::warn!(%error, "no thread could be started for waiting connections");
        }
    }
}

impl Pool {
    /// Handles a thread shortage, if there is one. The watcher calls this after each check.
    pub(super) fn relieve_shortage(self: &Arc<Self>, state: &mut MutexGuard<'_, State>) {
        if !std::mem::take(&mut state.shortage.is_refused) || state.seated() > 0 {
            return;
        }
        MutexGuard::unlocked(state, || {
            self.poll_sockets(0, &mut Events::default());
            self.find_help(false);
        });
        if !self.queues.has_work() {
            state.shortage.relieved_us = now_us();
        }
        let moved_us = state.shortage.relieved_us.max(self.activity.last_turn_us.load(Ordering::Relaxed));
        let stalled = Duration::from_micros(now_us().saturating_sub(moved_us));
        if stalled < WAITING_PATIENCE {
            return;
        }
        let mut turns: Vec<_> = state.turns().collect();
        let is_relieved = MutexGuard::unlocked(state, || {
            turns.sort_unstable_by_key(|turn| Reverse(turn.since_us));
            let sessions: Vec<_> = turns.iter().filter_map(|turn| turn.job.lookout.session()).collect();
            sessions.iter().any(Lifeline::reclaim_waiting_thread)
                || stalled >= RUNNING_PATIENCE && sessions.first().map(Lifeline::reclaim_thread).is_some()
        });
        if is_relieved {
            state.shortage.relieved_us = now_us();
        }
    }
}
