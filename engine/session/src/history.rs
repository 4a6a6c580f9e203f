//! Active session history: a sample of every active session once a second, and the plans that they were running.

pub(crate) mod calls;
mod latencies;
mod observation;
mod redact;
mod shape;

pub use latencies::LatencyHistogram;
pub use observation::{CapturedPlan, Observation, ObservedSession, ObservedStatement, Observer};

use crate::Instance;
use crate::activity::Activity;
use crate::functions::{SrfTable, make_row, make_tuple_desc, may_see_sessions, rows_from_vec, session_srfs};
use redoubt_error::PgResult;
use redoubt_functions::types::{INT4, INT8, OID, TEXT, TIMESTAMPTZ};
use redoubt_functions::{CallContext, Datum, Oid, Rows, timestamp};
use redoubt_plan::Plan;
use redoubt_plan::explain::{ExplainContext, ExplainOptions, ExplainReport, NodeUsage, explain};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::Parameter;
use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL_US: i64 = 1_000_000;
const MAX_PLANS: usize = 256;

pub(crate) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "redoubt_session_history"(&Instance): redoubt_session_history;
    "redoubt_sampled_plan"(&Instance): sampled_plan;
};

#[derive(Default)]
pub(crate) struct History {
    /// The samples, oldest first.
    samples: VecDeque<Sample>,
    /// The text of each statement, with the number of samples that refer to it.
    texts: FxHashMap<HistoryKey, (Arc<str>, usize)>,
    /// The sampled plans, least recently seen first.
    plans: VecDeque<(HistoryKey, Arc<Plan>)>,
}

/// The key under which executions are counted as the same statement.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct HistoryKey {
    /// The database in which the statement runs.
    pub database: Oid,
    /// The login role.
    pub user: Oid,
    /// The query ID.
    pub query_id: i64,
}

#[derive(Clone, Copy)]
struct Sample {
    at_us: i64,
    pid: i32,
    statement: HistoryKey,
    wait_event: Option<(&'static str, &'static str)>,
}

impl History {
    fn add_sample(&mut self, at_us: i64, pid: i32, seen: &Activity, statement: HistoryKey, text: &Arc<str>) {
        self.texts.entry(statement).or_insert_with(|| (text.clone(), 0)).1 += 1;
        self.samples.push_back(Sample { at_us, pid, statement, wait_event: seen.wait_event });
        if let Some(plan) = seen.plan.clone() {
            self.plans.retain(|(known, _)| *known != statement);
            self.plans.push_back((statement, plan));
        }
    }

    fn trim_to(&mut self, most: usize) {
        self.plans.drain(..self.plans.len().saturating_sub(MAX_PLANS.min(most)));
        for sample in self.samples.drain(..self.samples.len().saturating_sub(most)) {
            let (_, uses) = self.texts.get_mut(&sample.statement).expect("a sample has a text");
            *uses -= 1;
            if *uses == 0 {
                self.texts.remove(&sample.statement);
            }
        }
    }
}

impl Instance {
    /// Starts the thread that samples the active sessions, which runs as long as the instance exists. Calls of
    /// statements are counted only if an `observer` is given to receive the counts.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start_sampling(self: &Arc<Self>, mut observer: Option<Observer>) -> std::io::Result<()> {
        self.call_statistics.is_enabled.store(observer.is_some(), Ordering::Relaxed);
        let instance = Arc::downgrade(self);
        let body = move || {
            while instance.upgrade().map(|instance| instance.take_sample(observer.as_mut())).is_some() {
                // Wake in the middle of the next wall-clock second, so that each second gets exactly one sample.
                let rest_us = SAMPLE_INTERVAL_US * 3 / 2 - timestamp::now_us().rem_euclid(SAMPLE_INTERVAL_US);
                let due = Instant::now() + Duration::from_micros(rest_us.cast_unsigned());
                while let Some(rest) = due.checked_duration_since(Instant::now()) {
                    std::thread::park_timeout(rest);
                }
            }
        };
        // The thread needs a large stack, because it may drop the last reference to a deeply nested plan.
        std::thread::Builder::new().name("redoubt-sampler".into()).stack_size(16 << 20).spawn(body).map(drop)
    }

    fn take_sample(&self, observer: Option<&mut Observer>) {
        let most = self.settings().int(Parameter::SessionHistorySamples) as usize;
        let (all, now_us) =
            (if most > 0 { self.running_activities() } else { Vec::new() }, timestamp::now_us());
        let (mut history, mut observation) = (self.history.lock(), Observation::default());
        // Normalize each text only once, because thousands of sessions may be waiting in the same few statements.
        let mut normalized = FxHashMap::default();
        for (pid, seen) in &all {
            let (id, text) = normalized.entry(seen.running_statement_text()).or_insert_with(|| {
                let (id, text) = redact::redact_statement(seen.running_statement_text());
                (id, Arc::from(text))
            });
            let statement = HistoryKey { database: seen.database, user: seen.user, query_id: *id };
            history.add_sample(now_us, *pid, seen, statement, text);
            if observer.is_some() && !seen.is_console_monitor {
                observation.add_session(seen, statement, text);
            }
        }
        history.trim_to(most);
        drop(history);
        let Some(observe) = observer else { return };
        self.call_statistics.is_enabled.store(most > 0, Ordering::Relaxed);
        // Collecting the totals also publishes each session's call counts.
        let mut totals = self.lock_cumulative_statistics();
        observation.commit_count = std::mem::take(&mut totals.commits_since_sample);
        observation.latencies = std::mem::take(&mut totals.latencies_since_sample);
        drop(totals);
        observation.connection_count = self.client_count() as u64;
        self.call_statistics.drain(&mut observation);
        if most > 0 {
            observe(self, observation);
        }
    }
}

fn redoubt_session_history(
    instance: &Instance,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    _: &[Datum],
) -> PgResult<Rows> {
    let desc = make_tuple_desc(&[
        ("sample_time", TIMESTAMPTZ),
        ("pid", INT4),
        ("datid", OID),
        ("usesysid", OID),
        ("wait_event_type", TEXT),
        ("wait_event", TEXT),
        ("query_id", INT8),
        ("query", TEXT),
    ]);
    let history = instance.history.lock();
    let (samples, texts) = (history.samples.clone(), history.texts.clone());
    drop(history);
    let mut visible = FxHashMap::default();
    for (statement, (text, _)) in texts {
        visible.extend(may_see_sessions(env, statement.user)?.then_some((statement, text)));
    }
    Ok(Box::new(samples.into_iter().filter_map(move |Sample { at_us, pid, statement, wait_event }| {
        let (text, HistoryKey { database, user, query_id }) = (visible.get(&statement)?.clone(), statement);
        let [kind, event] =
            wait_event.map_or([Datum::Null, Datum::Null], |(kind, event)| [kind, event].map(Datum::text));
        let fields = vec![
            Datum::TimestampTz(at_us),
            Datum::Int4(pid),
            Datum::Oid(database),
            Datum::Oid(user),
            kind,
            event,
            Datum::Int8(query_id),
            Datum::Text(text),
        ];
        Some(Ok(make_row(&desc, fields)))
    })))
}

/// `redoubt_sampled_plan`: prints the plan stored with an activity sample. The statement is not replanned, because
/// planning another role's text would run that role's functions with the caller's privileges.
fn sampled_plan(
    instance: &Instance,
    env: &StatementEnv<'_>,
    _: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Rows> {
    let wanted = HistoryKey {
        database: env.session_info.database,
        user: args[0].as_oid()?,
        query_id: args[1].as_int8()?,
    };
    let found = instance.history.lock().plans.iter().find(|(known, _)| *known == wanted).cloned();
    let (Some((_, plan)), true) = (found, may_see_sessions(env, wanted.user)?) else {
        return Ok(rows_from_vec(Vec::new()));
    };
    Ok(rows_from_vec(plan_lines(env, &plan)?.into_iter().map(Datum::text).collect()))
}

/// Returns a plan's lines as EXPLAIN prints them, with constants redacted.
fn plan_lines(env: &StatementEnv<'_>, plan: &Plan) -> PgResult<Vec<String>> {
    let context = ExplainContext { catalog: env.catalog, env, search_path: &env.scope.search_path };
    let report = ExplainReport {
        measurements: None,
        pruned_nodes: &[],
        planning_ms: None,
        planning_usage: NodeUsage::default(),
        memory: None,
        serialization: None,
        settings: &[],
        query_text: None,
        query_id: None,
    };
    let lines = explain(plan, &ExplainOptions::default(), &report, &context)?;
    Ok(lines.iter().map(|line| redact::redact_plan_line(line)).collect())
}
