//! Runs a script on both servers, step by step.
//!
//! At most one session is left waiting for a lock, and its later steps are postponed until the wait ends. If a second
//! session blocks, its statement is cancelled. So no two sessions race for an unlocked row, and no deadlock victim has
//! to be chosen.

use super::grammar::read_lines;
use super::responses::{self, Failure, error_in};
use super::script::{Action, MAINTENANCE, SCHEMA, Step};
use super::server::{Blockers, Server};
use crate::generators::Servers;
use crate::generators::migrations::{NEW_SCHEMA, probes};
use crate::raw_client::{Message, message};
use crate::side_by_side::{Comparison, compare, query_rows, sorted_rows};
use std::collections::BTreeMap;
use std::time::Duration;

/// The extra time allowed for a request that appears blocked on only one server, before that counts as a difference.
const GRACE: Duration = Duration::from_secs(2);
/// The class of SQLSTATEs for internal errors and corruption.
const INTERNAL_ERRORS: &str = "XX";
const REDOUBT: usize = 0;
const POSTGRES: usize = 1;

pub(super) struct Player {
    servers: [Server; 2],
    /// Fragments of error messages that indicate a bug in PostgreSQL itself.
    postgres_bugs: Vec<String>,
}

/// The result of running a script.
#[derive(Default)]
pub(super) struct Outcome {
    /// The steps in the order in which they ran.
    pub played: Vec<Step>,
    /// The executed steps as text, with waits and errors as comments.
    trace: Vec<String>,
    pub failure: Option<Failure>,
    /// Whether the comparison stopped early because of a PostgreSQL bug.
    is_cut_short: bool,
    /// An entry for each request, wait, cancel, and SQLSTATE of an error or notice.
    pub events: Vec<String>,
}

impl Outcome {
    pub(super) fn script(&self) -> String {
        self.trace.join("\n  ")
    }

    pub(super) fn verdict(&self) -> Comparison {
        match &self.failure {
            Some(failure) => Comparison::Different(failure.report.clone()),
            None if self.is_cut_short => Comparison::BothFailed,
            None => Comparison::Same,
        }
    }
}

/// The reason why a script did not run to its end.
enum StopReason {
    Failed(Failure),
    /// A server has hung or closed a connection, so no further script can run.
    Broken(String),
}

impl From<Failure> for StopReason {
    fn from(failure: Failure) -> StopReason {
        StopReason::Failed(failure)
    }
}

impl From<String> for StopReason {
    fn from(error: String) -> StopReason {
        StopReason::Broken(error)
    }
}

/// The state of one running script.
struct ScriptRun<'a> {
    /// The servers that the script runs on: Redoubt, and PostgreSQL for as long as results are being compared.
    servers: &'a mut [Server],
    postgres_bugs: &'a [String],
    /// For each session, the messages that will be sent with the next Sync.
    unsent: BTreeMap<&'static str, Vec<u8>>,
    /// For each session, the transaction status in its last ReadyForQuery.
    statuses: BTreeMap<&'static str, u8>,
    /// The step that is waiting for a lock, if any.
    waiter: Option<Step>,
    outcome: Outcome,
}

impl Player {
    pub(super) fn new(servers: &Servers) -> Result<Player, String> {
        let servers =
            [Server::new("Redoubt", servers.redoubt_port), Server::new("PostgreSQL", servers.postgres_port)];
        Ok(Player { servers, postgres_bugs: read_lines("postgresql_faults")? })
    }

    /// Runs the steps in a new schema, with new sessions.
    pub(super) fn play(&mut self, steps: &[Step]) -> Result<Outcome, String> {
        for server in &mut self.servers {
            server.is_strict = true;
            query_rows(&mut server.observer, NEW_SCHEMA)?;
        }
        let mut play = ScriptRun {
            servers: &mut self.servers,
            postgres_bugs: &self.postgres_bugs,
            unsent: BTreeMap::new(),
            statuses: BTreeMap::new(),
            waiter: None,
            outcome: Outcome::default(),
        };
        let (result, mut outcome) = (play.run_steps(steps), play.outcome);
        match result {
            Ok(()) => {}
            Err(StopReason::Failed(failure)) => outcome.failure = Some(failure),
            Err(StopReason::Broken(error)) => return Err(format!("{error}\n  {}", outcome.script())),
        }
        self.servers.iter_mut().try_for_each(Server::close_sessions)?;
        Ok(outcome)
    }
}

impl ScriptRun<'_> {
    fn run_steps(&mut self, steps: &[Step]) -> Result<(), StopReason> {
        let mut remaining = Vec::from_iter(steps);
        while !remaining.is_empty() || self.waiter.is_some() {
            let waiting = self.waiter.as_ref().map(|step| step.session);
            match remaining.iter().position(|step| Some(step.session) != waiting) {
                Some(at) => self.step(remaining.remove(at))?,
                None => self.waiter.take().into_iter().try_for_each(|step| self.cancel(&step))?,
            }
        }
        self.check_tables()
    }

    fn step(&mut self, step: &Step) -> Result<(), StopReason> {
        let session = step.session;
        if step.action == Action::Query && self.unsent.contains_key(session) {
            // After an error, a server would skip the query while it looks for a Sync.
            self.step(&Step::new(session, "\\sync")?)?;
            if self.waiter.as_ref().is_some_and(|waiter| waiter.session == session) {
                return Ok(());
            }
        }
        if step.condition.is_some_and(|status| status != *self.statuses.get(session).unwrap_or(&b'I')) {
            return Ok(());
        }
        self.outcome.trace.push(step.to_string());
        self.outcome.played.push(Step { condition: None, ..step.clone() });
        match &step.action {
            Action::Query => self.request(step, &query(&step.text)),
            Action::Message(bytes) => {
                self.unsent.entry(session).or_default().extend(bytes);
                Ok(())
            }
            Action::Sync => {
                let messages = [self.unsent.remove(session).unwrap_or_default(), message(b'S', &[])].concat();
                self.request(step, &messages)
            }
            Action::Age(_) => Ok(()),
            Action::Lenient => {
                self.check_tables()?;
                self.stop_comparing();
                self.servers[REDOUBT].is_strict = false;
                Ok(())
            }
        }
    }

    fn stop_comparing(&mut self) {
        self.servers = &mut std::mem::take(&mut self.servers)[..=REDOUBT];
    }

    fn add_comment(&mut self, remark: &str) {
        self.outcome.trace.push(format!("-- {remark}"));
    }

    /// Returns the servers on which a session runs.
    fn servers_of(&mut self, session: &str) -> &mut [Server] {
        if session == MAINTENANCE { &mut self.servers[..=REDOUBT] } else { self.servers }
    }

    /// Sends a request and waits until it has finished or blocked. Then waits in the same way for any earlier request
    /// that was blocked, which this one may have released.
    fn request(&mut self, step: &Step, messages: &[u8]) -> Result<(), StopReason> {
        self.outcome.events.push("requests".into());
        for server in self.servers_of(step.session) {
            server.send(step.session, messages)?;
        }
        let blockers = self.settle(step)?;
        if blockers.is_empty() {
            self.collect_responses(step)?;
        } else if self.waiter.is_some() || step.has_any_order() {
            self.cancel(step)?;
        } else {
            self.add_comment(&format!("{} waits for {:?}", step.session, blockers[REDOUBT]));
            self.outcome.events.push("waits".into());
            self.waiter = Some(step.clone());
            return self.check_blockers(&blockers);
        }
        if let Some(waiter) = self.waiter.take() {
            if self.settle(&waiter)?.is_empty() {
                self.add_comment(&format!("{} goes on", waiter.session));
                self.collect_responses(&waiter)?;
            } else {
                self.waiter = Some(waiter);
            }
        }
        Ok(())
    }

    /// Waits until the step has finished or blocked. Returns its blockers on each server, or an empty list if it has
    /// finished.
    fn settle(&mut self, step: &Step) -> Result<Vec<Blockers>, StopReason> {
        let servers = self.servers_of(step.session);
        let waits = servers.iter_mut().map(|server| server.settle(step.session));
        let waits = waits.collect::<Result<Vec<_>, _>>()?;
        // A statement that visits rows in any order may fail at one of them before it would wait for another.
        if waits.iter().any(Option::is_none) && !step.has_any_order() {
            for (server, blockers) in servers.iter_mut().zip(waits) {
                if !server.ends_within(step.session, GRACE)? {
                    let detail = format!("{step}, for {:?}", blockers.unwrap_or_default());
                    return Err(Failure::new(&format!("only {} waits", server.name), &detail).into());
                }
            }
            return Ok(Vec::new());
        }
        Ok(waits.into_iter().flatten().collect())
    }

    /// Checks the blockers that the servers report. If several sessions lock a row, each server may report a different
    /// one. In that case the wait must continue after the one that PostgreSQL reports has rolled back.
    fn check_blockers(&mut self, blockers: &[Blockers]) -> Result<(), StopReason> {
        let [ours, theirs] = blockers else { return Ok(()) };
        let Some(&named) = theirs.first().filter(|_| !ours.is_empty() && ours.is_disjoint(theirs)) else {
            return Ok(());
        };
        self.add_comment(&format!("PostgreSQL names {named} instead, so the player rolls that session back"));
        self.request(&Step::new(named, "ROLLBACK")?, &query("ROLLBACK"))?;
        if self.waiter.is_none() {
            return Err(
                Failure::new("Redoubt names a wrong blocker", &format!("{ours:?} for {named}")).into()
            );
        }
        Ok(())
    }

    fn cancel(&mut self, step: &Step) -> Result<(), StopReason> {
        self.add_comment(&format!("{} waits and is cancelled", step.session));
        self.outcome.events.push("cancels".into());
        self.servers_of(step.session).iter_mut().try_for_each(|server| server.cancel(step.session))?;
        self.collect_responses(step)
    }

    fn collect_responses(&mut self, step: &Step) -> Result<(), StopReason> {
        let answers = self.servers_of(step.session).iter_mut().map(|server| server.response(step.session));
        let answers = answers.collect::<Result<Vec<_>, _>>()?;
        self.record(step.session, &answers[REDOUBT]);
        let errors = Vec::from_iter(answers.iter().map(|answer| error_in(answer).map(Message::error)));
        // A routine's handler reports the error that it has caught as a notice.
        if let Some(error) =
            errors_and_notices(&answers[REDOUBT]).find(|report| report.starts_with(INTERNAL_ERRORS))
        {
            return Err(Failure::new("Redoubt has an internal error", &error).into());
        }
        if let Some(error) =
            errors.iter().flatten().next().filter(|_| [SCHEMA, MAINTENANCE].contains(&step.session))
        {
            return Err(Failure::new(&format!("a step of {} fails", step.session), error).into());
        }
        let [ours, theirs] = &answers[..] else { return Ok(()) };
        // The order of the rows decides which error comes first.
        if step.has_any_order() && errors.iter().all(Option::is_some) {
            return Ok(());
        }
        let Err(failure) = responses::compare(theirs, ours) else { return Ok(()) };
        if !errors_and_notices(theirs)
            .any(|report| self.postgres_bugs.iter().any(|fault| report.contains(fault)))
        {
            return Err(failure.into());
        }
        self.add_comment("PostgreSQL has a fault here, so Redoubt goes on alone");
        self.outcome.is_cut_short = true;
        self.stop_comparing();
        Ok(())
    }

    /// Records the transaction status, the error and the SQLSTATEs of Redoubt's response.
    fn record(&mut self, session: &'static str, answer: &[Message]) {
        self.statuses
            .extend(answer.last().and_then(|ready| ready.body.first()).map(|status| (session, *status)));
        self.outcome.events.extend(
            errors_and_notices(answer).filter_map(|report| report.split(' ').next().map(str::to_owned)),
        );
        if let Some(error) = error_in(answer) {
            self.add_comment(&format!("{session}: {}", error.error()));
        }
    }

    /// Ends all transactions, and checks that Redoubt's tables equal PostgreSQL's and are consistent with their indexes
    /// and foreign keys.
    fn check_tables(&mut self) -> Result<(), StopReason> {
        self.servers.iter_mut().try_for_each(Server::close_sessions)?;
        (self.unsent, self.statuses, self.waiter) = Default::default();
        if self.servers.len() > POSTGRES {
            for question in probes::contents(&mut self.servers[POSTGRES].observer)? {
                let [theirs, ours] = [POSTGRES, REDOUBT].map(|at| self.servers[at].observer.query(&question));
                if let Comparison::Different(what) = compare(&theirs, &ours, sorted_rows) {
                    return Err(Failure::new("the tables differ", &format!("{question}: {what}")).into());
                }
            }
        }
        probes::check(&mut self.servers[REDOUBT].observer)
            .map_err(|report| Failure::new("a table of Redoubt is damaged", &report).into())
    }
}

fn query(text: &str) -> Vec<u8> {
    message(b'Q', &[text.as_bytes(), b"\0"].concat())
}

/// Returns the SQLSTATE and message of each error and notice.
fn errors_and_notices(answer: &[Message]) -> impl Iterator<Item = String> {
    answer.iter().filter(|message| matches!(message.kind, b'E' | b'N')).map(Message::error)
}
