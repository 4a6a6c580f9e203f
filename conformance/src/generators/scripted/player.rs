//! Runs a script on both servers, step by step.
//!
//! At most one session is left waiting for a lock, and its later steps are postponed until the wait ends. If a second
//! session blocks, its statement is cancelled. So no two sessions race for an unlocked row, and no deadlock victim has
//! to be chosen.

use super::grammar::read_lines;
use super::responses::{self, Failure, find_error};
use super::script::{Action, MAINTENANCE_SESSION, SCHEMA_SESSION, Step};
use super::server::{BlockingSessions, ScriptServer};
use crate::generators::Servers;
use crate::generators::migrations::{RECREATE_SCHEMA_SQL, probes};
use crate::raw_client::{Message, encode_message};
use crate::side_by_side::{Comparison, compare_responses, query_rows, sorted_rows};
use std::collections::BTreeMap;
use std::time::Duration;

/// The extra time allowed for a request that appears blocked on only one server, before that counts as a difference.
const BLOCKED_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// The class of SQLSTATEs for internal errors and corruption.
const INTERNAL_ERROR_CLASS: &str = "XX";
const REDOUBT_SERVER_INDEX: usize = 0;
const POSTGRES_SERVER_INDEX: usize = 1;

pub(super) struct ScriptRunner {
    servers: [ScriptServer; 2],
    /// Fragments of error messages that indicate a bug in PostgreSQL itself.
    postgres_bug_messages: Vec<String>,
}

/// The result of running a script.
#[derive(Default)]
pub(super) struct ScriptOutcome {
    /// The steps in the order in which they ran.
    pub executed_steps: Vec<Step>,
    /// The executed steps as text, with waits and errors as comments.
    trace: Vec<String>,
    pub failure: Option<Failure>,
    /// Whether the comparison stopped early because of a PostgreSQL bug.
    hit_postgres_bug: bool,
    /// An entry for each request, wait, cancel, and SQLSTATE of an error or notice.
    pub events: Vec<String>,
}

impl ScriptOutcome {
    pub(super) fn script(&self) -> String {
        self.trace.join("\n  ")
    }

    pub(super) fn verdict(&self) -> Comparison {
        match &self.failure {
            Some(failure) => Comparison::Different(failure.report.clone()),
            None if self.hit_postgres_bug => Comparison::BothFailed,
            None => Comparison::Same,
        }
    }
}

/// The reason why a script did not run to its end.
enum StopReason {
    Failed(Failure),
    /// A server has hung or closed a connection, so no further script can run.
    ServerUnusable(String),
}

impl From<Failure> for StopReason {
    fn from(failure: Failure) -> StopReason {
        StopReason::Failed(failure)
    }
}

impl From<String> for StopReason {
    fn from(error: String) -> StopReason {
        StopReason::ServerUnusable(error)
    }
}

/// The state of one running script.
struct ScriptRun<'a> {
    /// The servers that the script runs on: always Redoubt, and also PostgreSQL for as long as their results are being
    /// compared.
    servers: &'a mut [ScriptServer],
    postgres_bug_messages: &'a [String],
    /// For each session, the extended-protocol messages that are buffered until its next Sync.
    unsent_messages: BTreeMap<&'static str, Vec<u8>>,
    /// For each session, the transaction status in its last ReadyForQuery.
    transaction_statuses: BTreeMap<&'static str, u8>,
    /// The step that is waiting for a lock, if any.
    blocked_step: Option<Step>,
    outcome: ScriptOutcome,
}

impl ScriptRunner {
    pub(super) fn new(servers: &Servers) -> Result<ScriptRunner, String> {
        let servers = [
            ScriptServer::new("Redoubt", servers.redoubt_port),
            ScriptServer::new("PostgreSQL", servers.postgres_port),
        ];
        Ok(ScriptRunner { servers, postgres_bug_messages: read_lines("postgresql_faults")? })
    }

    /// Runs the steps in a new schema, with new sessions.
    pub(super) fn run_script(&mut self, steps: &[Step]) -> Result<ScriptOutcome, String> {
        for server in &mut self.servers {
            query_rows(&mut server.observer, RECREATE_SCHEMA_SQL)?;
        }
        let mut play = ScriptRun {
            servers: &mut self.servers,
            postgres_bug_messages: &self.postgres_bug_messages,
            unsent_messages: BTreeMap::new(),
            transaction_statuses: BTreeMap::new(),
            blocked_step: None,
            outcome: ScriptOutcome::default(),
        };
        let (result, mut outcome) = (play.run_steps(steps), play.outcome);
        match result {
            Ok(()) => {}
            Err(StopReason::Failed(failure)) => outcome.failure = Some(failure),
            Err(StopReason::ServerUnusable(error)) => return Err(format!("{error}\n  {}", outcome.script())),
        }
        self.servers.iter_mut().try_for_each(ScriptServer::close_sessions)?;
        Ok(outcome)
    }
}

impl ScriptRun<'_> {
    fn run_steps(&mut self, steps: &[Step]) -> Result<(), StopReason> {
        let mut remaining = Vec::from_iter(steps);
        while !remaining.is_empty() || self.blocked_step.is_some() {
            let waiting = self.blocked_step.as_ref().map(|step| step.session);
            match remaining.iter().position(|step| Some(step.session) != waiting) {
                Some(at) => self.run_step(remaining.remove(at))?,
                None => self.blocked_step.take().into_iter().try_for_each(|step| self.cancel(&step))?,
            }
        }
        self.check_tables()
    }

    fn run_step(&mut self, step: &Step) -> Result<(), StopReason> {
        let session = step.session;
        if step.action == Action::Query && self.unsent_messages.contains_key(session) {
            // After an error, a server would skip the query while it looks for a Sync.
            self.run_step(&Step::new(session, "\\sync")?)?;
            if self.blocked_step.as_ref().is_some_and(|waiter| waiter.session == session) {
                return Ok(());
            }
        }
        if step
            .required_status
            .is_some_and(|status| status != *self.transaction_statuses.get(session).unwrap_or(&b'I'))
        {
            return Ok(());
        }
        self.outcome.trace.push(step.to_string());
        self.outcome.executed_steps.push(Step { required_status: None, ..step.clone() });
        match &step.action {
            Action::Query => self.send_request(step, &encode_query(&step.text)),
            Action::Message(bytes) => {
                self.unsent_messages.entry(session).or_default().extend(bytes);
                Ok(())
            }
            Action::Sync => {
                let messages =
                    [self.unsent_messages.remove(session).unwrap_or_default(), encode_message(b'S', &[])]
                        .concat();
                self.send_request(step, &messages)
            }
            Action::RandomlyAlterTable(_) => Ok(()),
        }
    }

    fn stop_comparing(&mut self) {
        self.servers = &mut std::mem::take(&mut self.servers)[..=REDOUBT_SERVER_INDEX];
    }

    fn add_comment(&mut self, remark: &str) {
        self.outcome.trace.push(format!("-- {remark}"));
    }

    /// Returns the servers on which a session runs.
    fn servers_for_session(&mut self, session: &str) -> &mut [ScriptServer] {
        if session == MAINTENANCE_SESSION { &mut self.servers[..=REDOUBT_SERVER_INDEX] } else { self.servers }
    }

    /// Sends a request and waits until it has finished or blocked. Then waits in the same way for any earlier request
    /// that was blocked, which this one may have released.
    fn send_request(&mut self, step: &Step, messages: &[u8]) -> Result<(), StopReason> {
        self.outcome.events.push("requests".into());
        for server in self.servers_for_session(step.session) {
            server.send(step.session, messages)?;
        }
        let blockers = self.wait_until_done_or_blocked(step)?;
        if blockers.is_empty() {
            self.collect_responses(step)?;
        } else if self.blocked_step.is_some() || step.ignores_row_order() {
            self.cancel(step)?;
        } else {
            self.add_comment(&format!("{} waits for {:?}", step.session, blockers[REDOUBT_SERVER_INDEX]));
            self.outcome.events.push("waits".into());
            self.blocked_step = Some(step.clone());
            return self.check_blockers(&blockers);
        }
        if let Some(waiter) = self.blocked_step.take() {
            if self.wait_until_done_or_blocked(&waiter)?.is_empty() {
                self.add_comment(&format!("{} goes on", waiter.session));
                self.collect_responses(&waiter)?;
            } else {
                self.blocked_step = Some(waiter);
            }
        }
        Ok(())
    }

    /// Waits until the step has finished or blocked. Returns its blockers on each server, or an empty list if it has
    /// finished.
    fn wait_until_done_or_blocked(&mut self, step: &Step) -> Result<Vec<BlockingSessions>, StopReason> {
        let servers = self.servers_for_session(step.session);
        let waits = servers.iter_mut().map(|server| server.wait_until_done_or_blocked(step.session));
        let waits = waits.collect::<Result<Vec<_>, _>>()?;
        // A statement that visits rows in any order may fail at one of them before it would wait for another.
        if waits.iter().any(Option::is_none) && !step.ignores_row_order() {
            for (server, blockers) in servers.iter_mut().zip(waits) {
                if !server.request_finishes_within(step.session, BLOCKED_GRACE_PERIOD)? {
                    let detail = format!("{step}, for {:?}", blockers.unwrap_or_default());
                    return Err(Failure::new(&format!("only {} waits", server.name), &detail).into());
                }
            }
            return Ok(Vec::new());
        }
        Ok(waits.into_iter().flatten().collect())
    }

    /// Checks which sessions each server reports as blocking a statement. If several sessions lock a row, the servers
    /// may name different ones. The session that PostgreSQL names is then rolled back, and the statement must still be
    /// blocked.
    fn check_blockers(&mut self, blockers: &[BlockingSessions]) -> Result<(), StopReason> {
        let [ours, theirs] = blockers else { return Ok(()) };
        let Some(&named) = theirs.first().filter(|_| !ours.is_empty() && ours.is_disjoint(theirs)) else {
            return Ok(());
        };
        self.add_comment(&format!("PostgreSQL names {named} instead, so the player rolls that session back"));
        self.send_request(&Step::new(named, "ROLLBACK")?, &encode_query("ROLLBACK"))?;
        if self.blocked_step.is_none() {
            return Err(
                Failure::new("Redoubt names a wrong blocker", &format!("{ours:?} for {named}")).into()
            );
        }
        Ok(())
    }

    fn cancel(&mut self, step: &Step) -> Result<(), StopReason> {
        self.add_comment(&format!("{} waits and is cancelled", step.session));
        self.outcome.events.push("cancels".into());
        self.servers_for_session(step.session)
            .iter_mut()
            .try_for_each(|server| server.cancel(step.session))?;
        self.collect_responses(step)
    }

    fn collect_responses(&mut self, step: &Step) -> Result<(), StopReason> {
        let answers = self
            .servers_for_session(step.session)
            .iter_mut()
            .map(|server| server.wait_for_response(step.session));
        let answers = answers.collect::<Result<Vec<_>, _>>()?;
        self.record_response(step.session, &answers[REDOUBT_SERVER_INDEX]);
        let errors = Vec::from_iter(answers.iter().map(|answer| find_error(answer).map(Message::error_text)));
        // A routine's handler reports the error that it has caught as a notice.
        if let Some(error) = errors_and_notices(&answers[REDOUBT_SERVER_INDEX])
            .find(|report| report.starts_with(INTERNAL_ERROR_CLASS))
        {
            return Err(Failure::new("Redoubt has an internal error", &error).into());
        }
        if let Some(error) = errors
            .iter()
            .flatten()
            .next()
            .filter(|_| [SCHEMA_SESSION, MAINTENANCE_SESSION].contains(&step.session))
        {
            return Err(Failure::new(&format!("a step of {} fails", step.session), error).into());
        }
        let [ours, theirs] = &answers[..] else { return Ok(()) };
        // The order of the rows decides which error comes first.
        if step.ignores_row_order() && errors.iter().all(Option::is_some) {
            return Ok(());
        }
        let Err(failure) = responses::compare(theirs, ours) else { return Ok(()) };
        if !errors_and_notices(theirs)
            .any(|report| self.postgres_bug_messages.iter().any(|fault| report.contains(fault)))
        {
            return Err(failure.into());
        }
        self.add_comment("PostgreSQL has a fault here, so Redoubt goes on alone");
        self.outcome.hit_postgres_bug = true;
        self.stop_comparing();
        Ok(())
    }

    /// Records the transaction status, the error and the SQLSTATEs of Redoubt's response.
    fn record_response(&mut self, session: &'static str, answer: &[Message]) {
        self.transaction_statuses
            .extend(answer.last().and_then(|ready| ready.body.first()).map(|status| (session, *status)));
        self.outcome.events.extend(
            errors_and_notices(answer).filter_map(|report| report.split(' ').next().map(str::to_owned)),
        );
        if let Some(error) = find_error(answer) {
            self.add_comment(&format!("{session}: {}", error.error_text()));
        }
    }

    /// Ends all transactions, and checks that Redoubt's tables equal PostgreSQL's and are consistent with their indexes
    /// and foreign keys.
    fn check_tables(&mut self) -> Result<(), StopReason> {
        self.servers.iter_mut().try_for_each(ScriptServer::close_sessions)?;
        (self.unsent_messages, self.transaction_statuses, self.blocked_step) = Default::default();
        if self.servers.len() > POSTGRES_SERVER_INDEX {
            for question in probes::content_dump_queries(&mut self.servers[POSTGRES_SERVER_INDEX].observer)? {
                let [theirs, ours] = [POSTGRES_SERVER_INDEX, REDOUBT_SERVER_INDEX]
                    .map(|at| self.servers[at].observer.query(&question));
                if let Comparison::Different(what) = compare_responses(&theirs, &ours, sorted_rows) {
                    return Err(Failure::new("the tables differ", &format!("{question}: {what}")).into());
                }
            }
        }
        probes::check_indexes_and_foreign_keys(&mut self.servers[REDOUBT_SERVER_INDEX].observer)
            .map_err(|report| Failure::new("a table of Redoubt is damaged", &report).into())
    }
}

fn encode_query(text: &str) -> Vec<u8> {
    encode_message(b'Q', &[text.as_bytes(), b"\0"].concat())
}

/// Returns the SQLSTATE and message of each error and notice.
fn errors_and_notices(answer: &[Message]) -> impl Iterator<Item = String> {
    answer.iter().filter(|message| matches!(message.kind, b'E' | b'N')).map(Message::error_text)
}
