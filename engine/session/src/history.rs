//! The history of active sessions: a sample of each, once a second, and the plans that they were seen to run.

use crate::activity::Activity;
use crate::functions::{SetFamily, all_rows, columns, may_see, row, session_sets};
use crate::{Instance, Session};
use redoubt_error::PgResult;
use redoubt_functions::types::{INT4, INT8, OID, TEXT, TIMESTAMPTZ};
use redoubt_functions::{CallContext, Datum, Oid, Rows, timestamp};
use redoubt_plan::Plan;
use redoubt_plan::explain::{ExplainContext, ExplainOptions, NodeUsage, Report, explain};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::Parameter;
use rustc_hash::FxHashMap;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(1);
const MAX_PLANS: usize = 256;

pub(crate) const SETS: SetFamily = session_sets! {
    "redoubt_session_history": samples;
    "redoubt_sampled_plan": sampled_plan;
};

#[derive(Default)]
pub(crate) struct History {
    /// Oldest first.
    samples: VecDeque<Sample>,
    /// Each text once, with the number of its samples.
    texts: FxHashMap<Statement, (Arc<str>, usize)>,
    /// Least recently seen first.
    plans: VecDeque<(Statement, Arc<Plan>)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Statement {
    database: Oid,
    user: Oid,
    id: i64,
}

#[derive(Clone, Copy)]
struct Sample {
    at_us: i64,
    pid: i32,
    statement: Statement,
    wait: Option<(&'static str, &'static str)>,
}

impl History {
    fn add(&mut self, at_us: i64, pid: i32, seen: &Activity, id: i64, text: &str) {
        let statement = Statement { database: seen.database, user: seen.user, id };
        self.texts.entry(statement).or_insert_with(|| (text.into(), 0)).1 += 1;
        self.samples.push_back(Sample { at_us, pid, statement, wait: seen.wait });
        if let Some(plan) = seen.plan.clone() {
            self.plans.retain(|(known, _)| *known != statement);
            self.plans.push_back((statement, plan));
        }
    }

    fn cut_to(&mut self, most: usize) {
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
    /// Takes samples for as long as the instance lives.
    ///
    /// # Errors
    /// When there can be no thread.
    pub fn start_sampling(self: &Arc<Self>) -> std::io::Result<()> {
        let (instance, mut due) = (Arc::downgrade(self), Instant::now());
        let body = move || {
            while instance.upgrade().map(|instance| instance.sample()).is_some() {
                due = (due + INTERVAL).max(Instant::now() + INTERVAL / 2);
                while let Some(rest) = due.checked_duration_since(Instant::now()) {
                    std::thread::park_timeout(rest);
                }
            }
        };
        // It may be the last to hold a deep plan.
        std::thread::Builder::new().name("redoubt-sampler".into()).stack_size(16 << 20).spawn(body).map(drop)
    }

    fn sample(&self) {
        let most = self.settings().int(Parameter::SessionHistorySamples) as usize;
        let (all, now_us) =
            (if most > 0 { self.running_activities() } else { Vec::new() }, timestamp::now_us());
        let mut history = self.history.lock();
        // Thousands of sessions may wait in the same few statements.
        let mut normalized = FxHashMap::default();
        for (pid, seen) in &all {
            let (id, text) = normalized
                .entry(&seen.query)
                .or_insert_with(|| redoubt_extensions::normalized_statement(&seen.query).unwrap_or_default());
            history.add(now_us, *pid, seen, *id, text);
        }
        history.cut_to(most);
    }
}

fn samples(env: &StatementEnv<'_>, _: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = columns(&[
        ("sample_time", TIMESTAMPTZ),
        ("pid", INT4),
        ("datid", OID),
        ("usesysid", OID),
        ("wait_event_type", TEXT),
        ("wait_event", TEXT),
        ("query_id", INT8),
        ("query", TEXT),
    ]);
    let history = Session::of(env.tx).instance.history.lock();
    let (samples, texts) = (history.samples.clone(), history.texts.clone());
    drop(history);
    let mut visible = FxHashMap::default();
    for (statement, (text, _)) in texts {
        visible.extend(may_see(env, statement.user)?.then_some((statement, text)));
    }
    Ok(Box::new(samples.into_iter().filter_map(move |Sample { at_us, pid, statement, wait }| {
        let (text, Statement { database, user, id }) = (visible.get(&statement)?.clone(), statement);
        let [kind, event] =
            wait.map_or([Datum::Null, Datum::Null], |(kind, event)| [kind, event].map(Datum::text));
        let fields = vec![
            Datum::TimestampTz(at_us),
            Datum::Int4(pid),
            Datum::Oid(database),
            Datum::Oid(user),
            kind,
            event,
            Datum::Int8(id),
            Datum::Text(text),
        ];
        Some(Ok(row(&desc, fields)))
    })))
}

/// The plan is printed, not made again: planning another role's text would run its functions as the reader.
fn sampled_plan(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let wanted = Statement { database: env.facts.database, user: args[0].as_oid()?, id: args[1].as_int8()? };
    let found =
        Session::of(env.tx).instance.history.lock().plans.iter().find(|(known, _)| *known == wanted).cloned();
    let (Some((_, plan)), true) = (found, may_see(env, wanted.user)?) else {
        return Ok(all_rows(Vec::new()));
    };
    let context = ExplainContext { catalog: env.catalog, env, path: &env.scope.path };
    let report = Report {
        measured: None,
        planning_ms: None,
        planning: NodeUsage::default(),
        memory: None,
        serialization: None,
        settings: &[],
        query_text: None,
        query_id: None,
    };
    Ok(all_rows(
        explain(&plan, &ExplainOptions::default(), &report, &context)?.into_iter().map(Datum::text).collect(),
    ))
}
