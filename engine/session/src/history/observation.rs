//! The data that the sampler passes each second to the console's activity history. Constants are redacted from all
//! texts.

use super::{HistoryKey, LatencyHistogram, plan_lines, redact};
use crate::activity::Activity;
use crate::autovacuum::AUTOVACUUM_USER;
use crate::{Instance, Session};
use redoubt_error::PgResult;
use redoubt_plan::Plan;
use redoubt_sql::lexer::MAX_IDENTIFIER_BYTES;
use redoubt_statement::scope::StatementScope;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::Arc;

/// A callback that receives each sample of the active sessions. It runs on the sampler's thread and must not block.
pub type Observer = Box<dyn FnMut(&Instance, Observation) + Send>;

/// One sample of the active sessions, and the counts accumulated since the previous sample.
#[derive(Default)]
pub struct Observation {
    /// The active sessions.
    pub sessions: Vec<ObservedSession>,
    /// The statements of the active sessions, and those that have finished since the previous sample.
    pub statements: FxHashMap<HistoryKey, ObservedStatement>,
    /// The number of transactions committed.
    pub commit_count: u64,
    /// The number of responses to clients that had to wait for a write quorum to acknowledge a commit.
    pub commit_waits: u64,
    /// The total time of the waits for a write quorum.
    pub commit_wait_us: u64,
    /// The latencies of successful statements.
    pub latencies: LatencyHistogram,
    /// The number of failed statements.
    pub errors: u64,
    /// The number of statements that failed because of a deadlock.
    pub deadlocks: u64,
    /// The number of client sessions, including idle ones.
    pub connection_count: u64,
}

/// An active session.
pub struct ObservedSession {
    /// The statement that the session is running.
    pub statement: HistoryKey,
    /// The session's `wait_event_type` and `wait_event`, if it is waiting.
    pub wait_event: Option<(&'static str, &'static str)>,
    /// The session's `application_name`.
    pub application: String,
    /// The client's address, or `None` for a Unix-domain socket or a worker.
    pub client: Option<IpAddr>,
}

/// A statement's statistics for the interval between two samples.
#[derive(Default)]
pub struct ObservedStatement {
    /// The statement's text, with constants redacted.
    pub text: Arc<str>,
    /// The number of successful calls.
    pub calls: u64,
    /// The total time of the statement's calls, including planning and the wait for a write quorum.
    pub time_us: u64,
    /// The number of rows that the calls returned or changed.
    pub rows: u64,
    /// The statement's plan. It is captured if the statement was running during a sample, if it is new, or if the plan
    /// was requested with [`Instance::request_plan_capture`].
    pub plan: Option<CapturedPlan>,
}

/// A captured plan, for [`Instance::print_plan`]. Dropping it needs a stack as large as a session's.
pub struct CapturedPlan(pub(super) Arc<Plan>);

impl Observation {
    pub(super) fn add_session(&mut self, seen: &Activity, statement: HistoryKey, text: &Arc<str>) {
        let name = &seen.application_name;
        let (application, client) = (
            name[..name.floor_char_boundary(MAX_IDENTIFIER_BYTES)].into(),
            seen.client_address.map(|(host, _)| host),
        );
        self.sessions.push(ObservedSession { statement, wait_event: seen.wait_event, application, client });
        let plan = &mut self.statement_entry(statement, text).plan;
        *plan = seen.plan.clone().map(CapturedPlan).or(plan.take());
    }

    pub(super) fn statement_entry(
        &mut self,
        statement: HistoryKey,
        text: &Arc<str>,
    ) -> &mut ObservedStatement {
        let new = || ObservedStatement { text: text.clone(), ..ObservedStatement::default() };
        self.statements.entry(statement).or_insert_with(new)
    }
}

impl Instance {
    /// Makes the statement's next call capture its plan, for the next sample of the active sessions.
    pub fn request_plan_capture(&self, statement: &HistoryKey) {
        self.call_statistics.request_plan_capture(statement);
    }

    /// Returns a hash of the plan that ignores the estimates, and the plan's text. Returns `None` if its database no
    /// longer exists.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read, or if an object used by the plan no longer exists.
    pub fn print_plan(
        self: &Arc<Self>,
        of: &HistoryKey,
        plan: &CapturedPlan,
    ) -> PgResult<Option<(u64, String)>> {
        let Some(mut session) = Session::start_worker_session(self, AUTOVACUUM_USER, of.database)? else {
            return Ok(None);
        };
        session.reset_for_next_request();
        // The database's default isolation level may wait for other transactions, or be rejected on a reader.
        session.tx().start_transaction("read committed")?;
        let lines = StatementScope::current(session.tx()).and_then(|scope| plan_lines(&scope.env(), &plan.0));
        session.commit()?;
        let lines = lines?;
        let shape = Vec::from_iter(lines.iter().map(|line| redact::split_estimates(line).0));
        Ok(Some((FxBuildHasher.hash_one(shape), lines.join("\n"))))
    }
}

impl Session {
    /// Excludes this session from the samples of the activity history, so that viewing the history does not add to it.
    pub fn exclude_from_history(&self) {
        self.registration.activity.lock().is_console_monitor = true;
    }
}
