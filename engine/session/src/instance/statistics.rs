//! Current activity and cumulative statistics of sessions. Each session keeps its own counters, which are summed on
//! demand.

use super::Instance;
use crate::SessionHandle;
use crate::activity::{Activity, ActivityState, SharedActivity};
use crate::history::LatencyHistogram;
use parking_lot::MutexGuard;
use redoubt_buffer::{Usage, UsageCounter};
use redoubt_functions::{Oid, timestamp};
use rustc_hash::FxHashMap;
use std::time::Duration;

/// A group of counters that are reset together.
#[derive(Clone, Copy, Default)]
pub(crate) struct ResettableUsage {
    pub usage: Usage,
    pub reset_us: Option<i64>,
}

#[derive(Default)]
pub(crate) struct CumulativeStatistics {
    pub databases: FxHashMap<Oid, ResettableUsage>,
    /// The totals over all databases, for `pg_stat_wal`.
    pub wal: ResettableUsage,
    /// The totals over all databases, for `pg_stat_bgwriter`.
    pub bgwriter: ResettableUsage,
    /// The totals for `pg_stat_io`, in the order of [`BACKEND_TYPES`].
    pub io_totals: [ResettableUsage; BACKEND_TYPES.len()],
    /// The checkpointer's totals. There are no checkpoints, so only the reset time is used.
    pub checkpointer: ResettableUsage,
    /// The number of commits since the console's history last sampled the sessions.
    pub commits_since_sample: u64,
    pub latencies_since_sample: LatencyHistogram,
}

/// The backend types that `pg_stat_io` distinguishes.
pub(crate) const BACKEND_TYPES: [&str; 4] =
    ["client backend", "background worker", "autovacuum worker", "walsender"];

/// Returns a session's index into [`BACKEND_TYPES`].
pub(crate) fn backend_type_index(activity: &Activity) -> usize {
    [activity.is_apply_worker, activity.is_background, activity.wal_sender_progress.is_some()]
        .iter()
        .position(|is| *is)
        .map_or(0, |at| at + 1)
}

impl ResettableUsage {
    pub(crate) fn reset(&mut self) {
        *self = ResettableUsage {
            usage: Usage::default(),
            reset_us: Some(redoubt_functions::timestamp::now_us()),
        };
    }
}

impl CumulativeStatistics {
    pub(super) fn collect_from_session(&mut self, activity: &SharedActivity, lifeline: &SessionHandle) {
        let mut calls = lifeline.call_stats_mutex().lock();
        calls.publish();
        let waits_for_commit = || matches!(lifeline.wait_state().get(), Some(crate::WaitEvent::QuorumCommit));
        calls.latencies.drain_into(&mut self.latencies_since_sample, waits_for_commit);
        drop(calls);
        let used = lifeline.take_usage();
        if used != Usage::default() {
            self.databases.entry(activity.lock().database).or_default().usage += used;
            self.io_totals[backend_type_index(&activity.lock())].usage += used;
            lifeline.cumulative_usage().lock().usage += used;
            self.wal.usage += used;
            self.bgwriter.usage += used;
            if !activity.lock().is_console_monitor {
                self.commits_since_sample += used[UsageCounter::Commits];
            }
        }
    }
}

impl Instance {
    /// Collects and returns the instance's cumulative statistics, up to the last message that each session has
    /// processed.
    pub(crate) fn lock_cumulative_statistics(&self) -> MutexGuard<'_, CumulativeStatistics> {
        let sessions = self.sessions.lock();
        let mut totals = self.cumulative_statistics.lock();
        sessions.values().for_each(|session| totals.collect_from_session(&session.activity, &session.handle));
        totals
    }

    /// Returns the number of client sessions, excluding the console's.
    pub(crate) fn client_count(&self) -> usize {
        let sessions = self.sessions.lock();
        sessions
            .values()
            .filter(|session| !session.is_worker && !session.activity.lock().is_console_monitor)
            .count()
    }

    /// Returns the age of the oldest open transaction, or zero if there is none. Autovacuum and WAL senders are left
    /// out, since it is normal for their commands to run for hours.
    pub fn oldest_transaction_age(&self) -> Duration {
        let sessions = self.sessions.lock();
        let starts_us = sessions.values().filter_map(|session| {
            let row = session.activity.lock();
            let is_counted = !row.is_background && row.wal_sender_progress.is_none();
            (is_counted && row.transaction_start_us != 0).then_some(row.transaction_start_us)
        });
        starts_us.min().map_or(Duration::ZERO, time_since)
    }

    /// Returns the time since the oldest prepared transaction was prepared, or zero if there is none.
    pub fn oldest_prepared_transaction_age(&self) -> Duration {
        let prepared = self.shared.engine.txns().prepared_transactions();
        prepared.first().map_or(Duration::ZERO, |oldest| time_since(oldest.prepared_us))
    }

    /// Returns a session's activity and handle, after updating its totals up to its last message.
    pub(crate) fn refreshed_session_activity(&self, pid: i32) -> Option<(Activity, SessionHandle)> {
        drop(self.lock_cumulative_statistics());
        self.sessions
            .lock()
            .get(&pid)
            .map(|session| (session.activity.lock().clone(), session.handle.clone()))
    }

    /// Returns the activity of every session, in order of process ID.
    pub(crate) fn activities(&self) -> Vec<(i32, Activity)> {
        self.list_activities(true)
    }

    /// Like [`Instance::activities`], but only for sessions that are running a statement. Idle sessions' rows are not
    /// copied.
    pub(crate) fn running_activities(&self) -> Vec<(i32, Activity)> {
        self.list_activities(false)
    }

    fn list_activities(&self, with_idle: bool) -> Vec<(i32, Activity)> {
        let backends = self.shared.engine.txns().backends();
        let locks: FxHashMap<_, _> = backends
            .iter()
            .filter_map(|backend| Some((backend.pid(), backend.awaited_lock_tag()?.type_name())))
            .collect();
        let mut all = Vec::from_iter(self.sessions.lock().iter().filter_map(|(pid, session)| {
            let (row, wait) = (session.activity.lock(), session.handle.wait_state().get());
            let is_wanted = with_idle || wait.is_some() || row.state == ActivityState::Active;
            is_wanted.then(|| (*pid, row.with_wait_event(wait, locks.get(pid).copied())))
        }));
        all.sort_unstable_by_key(|(pid, _)| *pid);
        all
    }
}

fn time_since(then_us: i64) -> Duration {
    Duration::from_micros(timestamp::now_us().saturating_sub(then_us).max(0).cast_unsigned())
}
