//! Counts the calls, time and rows of statements while someone is viewing the activity history.
//!
//! Each session keeps its own counts, and the sampler sums them. A session recognizes a repeated statement by its plan
//! or by its shape (its text without constants), so it lexes each statement only once for this purpose. It uses the
//! same text as the activity samples, so counts and samples group statements identically.

use super::latencies::SessionLatencies;
use super::observation::{CapturedPlan, Observation};
use super::{HistoryKey, redact, shape};
use crate::Session;
use crate::activity::Activity;
use parking_lot::Mutex;
use redoubt_error::{PgError, code};
use redoubt_functions::{memory, timestamp};
use redoubt_plan::Plan;
use rustc_hash::{FxHashMap, FxHasher};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The maximum number of distinct statements for which a session keeps counts. On reaching this number, the session
/// clears its counts and starts again.
const MAX_STATEMENTS_PER_SESSION: usize = 256;
/// The maximum number of new distinct statements that are counted separately between two samples of the history.
/// Further new statements are counted together, under the default [`HistoryKey`].
const MAX_NEW_STATEMENTS_PER_SAMPLE: usize = 2000;
/// The maximum number of new statements whose plans are captured automatically between two samples of the console's
/// history. Other plans are captured only on request.
const MAX_AUTO_CAPTURED_PLANS: usize = 16;

/// An instance's per-statement call counters, for the console's history. The thread that samples sessions drops the
/// counters that no session refers to any more.
#[derive(Default)]
pub(crate) struct CallStatistics {
    pub(super) is_enabled: AtomicBool,
    counter_table: Mutex<StatementCounterTable>,
    /// The number of failed statements since the last sample.
    errors: AtomicU64,
    deadlocks: AtomicU64,
}

#[derive(Default)]
struct StatementCounterTable {
    counters: FxHashMap<HistoryKey, Arc<StatementCounters>>,
    new_statement_count: usize,
}

/// Five statistics of a statement, in order: calls, their total time in microseconds, rows, waits for a write quorum,
/// and the total time of those waits.
type CallStatValues<T> = [T; 5];

/// The call counts that sessions have reported for one statement since the history's last sample.
#[derive(Default)]
struct StatementCounters {
    text: Arc<str>,
    counts: CallStatValues<AtomicU64>,
    /// Whether the next call must store its plan in `plan`.
    is_plan_requested: AtomicBool,
    plan: Mutex<Option<Arc<Plan>>>,
}

/// One session's counts for the statements that it has run.
#[derive(Default)]
pub(crate) struct SessionCallStats {
    statements: Vec<TrackedStatement>,
    /// Indexes into `statements`, keyed by the memory address of the statement's plan.
    index_by_plan: FxHashMap<usize, usize>,
    index_by_shape_hash: FxHashMap<u64, usize>,
    last_statement_index: usize,
    has_unpublished_stats: bool,
    pub(crate) latencies: SessionLatencies,
}

struct TrackedStatement {
    shared_counters: Arc<StatementCounters>,
    unpublished_counts: CallStatValues<u64>,
    /// The statement's last plan. Holding a weak reference keeps the plan's address, which is a key of `by_plan`, from
    /// being reused.
    plan: Weak<Plan>,
}

impl CallStatistics {
    #[inline]
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Relaxed)
    }

    pub(super) fn request_plan_capture(&self, statement: &HistoryKey) {
        if let Some(counters) = self.counter_table.lock().counters.get(statement) {
            counters.is_plan_requested.store(true, Relaxed);
        }
    }

    /// Moves the statement call counts accumulated since the last call into a sample of the activity history.
    pub(super) fn drain(&self, into: &mut Observation) {
        (into.errors, into.deadlocks) = (self.errors.swap(0, Relaxed), self.deadlocks.swap(0, Relaxed));
        let mut table = self.counter_table.lock();
        table.new_statement_count = 0;
        table.counters.retain(|statement, counters| {
            let is_remembered = Arc::strong_count(counters) > 1;
            let counts = counters.counts.each_ref().map(|count| count.swap(0, Relaxed));
            if counts != [0; 5] {
                let [calls, time_us, rows, commit_waits, commit_wait_us] = counts;
                into.commit_waits += commit_waits;
                into.commit_wait_us += commit_wait_us;
                let seen = into.statement_entry(*statement, &counters.text);
                (seen.calls, seen.time_us, seen.rows) = (calls, time_us + commit_wait_us, rows);
                seen.plan = counters.plan.lock().take().map(CapturedPlan).or(seen.plan.take());
            }
            is_remembered
        });
    }

    /// Returns the counters for the running statement, and whether they are its own. If there are too many new
    /// statements, it gets the shared overflow counters instead.
    fn counters_for_statement(&self, running: &Activity) -> (Arc<StatementCounters>, bool) {
        let (query_id, text) = redact::redact_statement(running.running_statement_text());
        let statement = HistoryKey { database: running.database, user: running.user, query_id };
        let StatementCounterTable { counters, new_statement_count } = &mut *self.counter_table.lock();
        if *new_statement_count >= MAX_NEW_STATEMENTS_PER_SAMPLE && !counters.contains_key(&statement) {
            return (counters.entry(HistoryKey::default()).or_default().clone(), false);
        }
        let add = || {
            *new_statement_count += 1;
            let is_plan_requested = (*new_statement_count <= MAX_AUTO_CAPTURED_PLANS).into();
            Arc::new(StatementCounters {
                text: text.into(),
                is_plan_requested,
                ..StatementCounters::default()
            })
        };
        (counters.entry(statement).or_insert_with(add).clone(), true)
    }
}

impl SessionCallStats {
    /// Records how long the last statement's response was delayed while waiting for a write quorum to acknowledge its
    /// commit.
    pub(crate) fn count_commit_wait(&mut self, wait: Duration) {
        let wait_us = wait.as_micros() as u64;
        self.add_to_last_statement([0, 0, 0, 1, wait_us]);
        self.latencies.add_wait_to_last_latency(wait_us);
    }

    /// Adds the session's counts to the instance's.
    pub(crate) fn publish(&mut self) {
        if !std::mem::take(&mut self.has_unpublished_stats) {
            return;
        }
        for known in self.statements.iter_mut().filter(|known| known.unpublished_counts != [0; 5]) {
            for (sum, more) in
                known.shared_counters.counts.iter().zip(std::mem::take(&mut known.unpublished_counts))
            {
                sum.fetch_add(more, Relaxed);
            }
        }
    }

    fn add_to_last_statement(&mut self, counts: CallStatValues<u64>) {
        if let Some(known) = self.statements.get_mut(self.last_statement_index) {
            known.unpublished_counts.iter_mut().zip(counts).for_each(|(sum, more)| *sum += more);
            self.has_unpublished_stats = true;
        }
    }

    fn find_counters(&mut self, running: &Activity, all: &CallStatistics) -> &StatementCounters {
        let by_plan =
            running.plan.as_ref().and_then(|plan| self.index_by_plan.get(&Arc::as_ptr(plan).addr()));
        self.last_statement_index =
            by_plan.copied().unwrap_or_else(|| self.index_for_statement_shape(running, all));
        &self.statements[self.last_statement_index].shared_counters
    }

    fn index_for_statement_shape(&mut self, running: &Activity, all: &CallStatistics) -> usize {
        let shape = shape::hash_without_literals(running.running_statement_text(), FxHasher::default());
        let Some(&at) = self.index_by_shape_hash.get(&shape) else {
            return self.track_statement(shape, running, all);
        };
        if let Some(plan) = &running.plan {
            let earlier = std::mem::replace(&mut self.statements[at].plan, Arc::downgrade(plan));
            self.index_by_plan.remove(&earlier.as_ptr().addr());
            self.index_by_plan.insert(Arc::as_ptr(plan).addr(), at);
        }
        at
    }

    #[cold]
    fn track_statement(&mut self, shape: u64, running: &Activity, all: &CallStatistics) -> usize {
        if self.statements.len() >= MAX_STATEMENTS_PER_SESSION {
            self.publish();
            *self = Self { latencies: std::mem::take(&mut self.latencies), ..Self::default() };
        }
        let (at, (shared_counters, is_own)) = (
            self.statements.len(),
            memory::without_memory_accounting(|| all.counters_for_statement(running)),
        );
        self.statements.push(TrackedStatement {
            shared_counters,
            unpublished_counts: [0; 5],
            plan: Weak::new(),
        });
        if is_own {
            self.index_by_shape_hash.insert(shape, at);
        }
        at
    }
}

impl Session {
    /// Counts a call of the running statement, or one fetch from it.
    pub(crate) fn count_call(&self, rows: u64, is_complete: bool) {
        let running = self.registration.activity.lock();
        if running.is_console_monitor {
            return;
        }
        let mut known = self.registration.handle.call_stats_mutex().lock();
        let counters = known.find_counters(&running, &self.instance.call_statistics);
        if counters.is_plan_requested.load(Relaxed) {
            counters.is_plan_requested.store(false, Relaxed);
            counters.plan.lock().clone_from(&running.plan);
        }
        let time_us = (timestamp::now_us() - running.statement_start_us()).max(0).cast_unsigned();
        known.add_to_last_statement([is_complete.into(), time_us, rows, 0, 0]);
        known.latencies.record(time_us);
    }

    /// Counts an error that is sent to the client.
    #[cold]
    pub(crate) fn count_error(&self, error: &PgError) {
        let calls = &self.instance.call_statistics;
        if calls.is_enabled() && !self.registration.activity.lock().is_console_monitor {
            calls.errors.fetch_add(1, Relaxed);
            calls.deadlocks.fetch_add((error.code() == code::T_R_DEADLOCK_DETECTED).into(), Relaxed);
        }
    }
}
