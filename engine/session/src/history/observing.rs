//! What the sampler hands on each second, for the console's history. No text here has constants.

use super::{Latencies, Statement, plan_lines, redact};
use crate::activity::Activity;
use crate::autovacuum::USER;
use crate::{Instance, Session};
use redoubt_error::PgResult;
use redoubt_plan::Plan;
use redoubt_sql::lexer::MAX_IDENTIFIER_BYTES;
use redoubt_statement::scope::StatementScope;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::Arc;

/// Runs on the sampler's thread, and must not wait.
pub type Observer = Box<dyn FnMut(&Instance, Observation) + Send>;

/// One sample, and what was counted since the one before.
#[derive(Default)]
pub struct Observation {
    /// The active sessions.
    pub sessions: Vec<ObservedSession>,
    /// Their statements, and those that have ended.
    pub statements: FxHashMap<Statement, ObservedStatement>,
    /// Transactions committed.
    pub commits: u64,
    /// Answers that waited for a write quorum.
    pub commit_waits: u64,
    /// How long they waited.
    pub commit_wait_us: u64,
    /// The times of the statements that have succeeded.
    pub latencies: Latencies,
    /// Statements that have failed.
    pub errors: u64,
    /// Those of them that were ended by a deadlock.
    pub deadlocks: u64,
    /// Clients' sessions, also idle ones.
    pub connections: u64,
}

/// An active session.
pub struct ObservedSession {
    /// What it runs.
    pub statement: Statement,
    /// `wait_event_type` and `wait_event`.
    pub wait: Option<(&'static str, &'static str)>,
    /// `application_name`.
    pub application: String,
    /// None for a Unix-domain socket or a worker.
    pub client: Option<IpAddr>,
}

/// A statement between two samples.
#[derive(Default)]
pub struct ObservedStatement {
    /// Its text.
    pub text: Arc<str>,
    /// How often it has succeeded.
    pub calls: u64,
    /// Their time, with planning and the wait for a write quorum.
    pub time_us: u64,
    /// Rows returned or changed.
    pub rows: u64,
    /// If it was sampled, is new, or [`Instance::ask_for_plan`] has asked.
    pub plan: Option<ObservedPlan>,
}

/// For [`Instance::print_plan`]. Dropping it takes a stack like a session's.
pub struct ObservedPlan(pub(super) Arc<Plan>);

impl Observation {
    pub(super) fn add(&mut self, seen: &Activity, statement: Statement, text: &Arc<str>) {
        let name = &seen.application_name;
        let (application, client) = (
            name[..name.floor_char_boundary(MAX_IDENTIFIER_BYTES)].into(),
            seen.client_address.map(|(host, _)| host),
        );
        self.sessions.push(ObservedSession { statement, wait: seen.wait, application, client });
        let plan = &mut self.statement(statement, text).plan;
        *plan = seen.plan.clone().map(ObservedPlan).or(plan.take());
    }

    pub(super) fn statement(&mut self, statement: Statement, text: &Arc<str>) -> &mut ObservedStatement {
        let new = || ObservedStatement { text: text.clone(), ..ObservedStatement::default() };
        self.statements.entry(statement).or_insert_with(new)
    }
}

impl Instance {
    /// Has the statement's next call leave its plan for an observation.
    pub fn ask_for_plan(&self, statement: &Statement) {
        self.calls.ask_for_plan(statement);
    }

    /// A plan's text, after a hash of it that leaves out the estimates. Nothing if its database is gone.
    ///
    /// # Errors
    /// Those of reading the catalogs, where an object of the plan may be missing.
    pub fn print_plan(
        self: &Arc<Self>,
        of: &Statement,
        plan: &ObservedPlan,
    ) -> PgResult<Option<(u64, String)>> {
        let Some(mut session) = Session::start_worker(self, USER, of.database)? else { return Ok(None) };
        session.begin_work();
        // The database's default may wait for other transactions, or be refused on a reader.
        session.tx().start_transaction("read committed")?;
        let lines = StatementScope::current(session.tx()).and_then(|scope| plan_lines(&scope.env(), &plan.0));
        session.commit()?;
        let lines = lines?;
        let shape = Vec::from_iter(lines.iter().map(|line| redact::split_estimates(line).0));
        Ok(Some((FxBuildHasher.hash_one(shape), lines.join("\n"))))
    }
}

impl Session {
    /// Leaves this session out of observations, so that looking at the history does not fill it.
    pub fn mark_as_observer(&self) {
        self.registration.activity.lock().is_observer = true;
    }
}
