//! Runs a case on both servers, step by step.
//!
//! A step starts when all earlier steps have finished or are blocked. A step is postponed while its session is blocked
//! on either server. Results are compared as long as both servers execute the steps in the same order. Internal errors,
//! hangs and corruption always count as failures.

use super::probes;
use super::script::{SessionRole, Step};
use super::sessions::{LockWaits, Sessions, waits_for};
use crate::generators::Servers;
use crate::side_by_side::{
    Comparison, SessionPair, compare_responses, first_error, rows_and_tags, sorted_rows,
};
use std::collections::BTreeMap;

pub(in crate::generators) const RECREATE_SCHEMA_SQL: &str =
    "DROP SCHEMA IF EXISTS app CASCADE; CREATE SCHEMA app";
const DEADLOCK_DETECTED: &str = "40P01";
/// The class of SQLSTATEs for internal errors and corruption.
const INTERNAL_ERROR_CLASS: &str = "XX";

pub(super) struct CaseRunner<'a> {
    servers: &'a Servers<'a>,
    observer: SessionPair,
    postgres_sessions: Sessions,
    redoubt_sessions: Sessions,
    /// The steps that have not ended on both servers.
    running_steps: BTreeMap<SessionRole, Step>,
    verdict: Comparison,
    /// The number of steps that started before the first difference.
    steps_compared: usize,
    internal_error: Option<String>,
    /// The last case as a script, in the order in which it ran, with waits and errors as comments.
    pub trace: Vec<String>,
}

impl<'a> CaseRunner<'a> {
    pub(super) fn new(servers: &'a Servers) -> Result<Self, String> {
        Ok(CaseRunner {
            servers,
            observer: SessionPair::new(servers, include_str!("stops.sql"))?,
            postgres_sessions: Sessions::open(servers.postgres_port),
            redoubt_sessions: Sessions::open(servers.redoubt_port),
            running_steps: BTreeMap::new(),
            verdict: Comparison::Same,
            steps_compared: 0,
            internal_error: None,
            trace: Vec::new(),
        })
    }

    pub(super) fn run_case(&mut self, steps: &[Step]) -> Result<Comparison, String> {
        let verdict = self.run_steps(steps, false)?;
        if let Err(fault) = self.check_invariants() {
            return Ok(Comparison::Different(fault));
        }
        if matches!(verdict, Comparison::Different(_))
            && steps.iter().any(|step| step.alternative_sql.is_some())
        {
            let (trace, differing_step) = (std::mem::take(&mut self.trace), self.steps_compared);
            let second = self.run_steps(steps, true)?;
            if let Err(fault) = self.check_invariants() {
                return Ok(Comparison::Different(fault));
            }
            // The alternatives only explain the difference if the comparison gets at least as far with them.
            if second == Comparison::Same || self.steps_compared >= differing_step {
                return Ok(second);
            }
            self.trace = trace;
        }
        Ok(verdict)
    }

    /// Checks the invariants that must hold regardless of the order in which the sessions ran.
    fn check_invariants(&mut self) -> Result<(), String> {
        self.internal_error.take().map_or(Ok(()), Err)?;
        probes::check_indexes_and_foreign_keys(&mut self.observer.redoubt)?;
        self.servers.check_tables(&probes::list_tables(&mut self.observer.redoubt)?)
    }

    fn run_steps(&mut self, steps: &[Step], with_alternatives: bool) -> Result<Comparison, String> {
        (self.verdict, self.steps_compared, self.trace) = (Comparison::Same, 0, Vec::new());
        let (setup, mut pending): (Vec<_>, Vec<_>) =
            steps.iter().cloned().partition(|step| step.role == SessionRole::Setup);
        let roles: Vec<SessionRole> =
            SessionRole::ALL.into_iter().filter(|role| steps.iter().any(|step| step.role == *role)).collect();
        self.trace.extend(setup.iter().map(Step::to_string));
        self.set_up(&roles, &setup)?;
        if self.verdict != Comparison::Same {
            return Ok(self.verdict.clone());
        }
        for role in roles {
            let last = pending.iter().rfind(|step| {
                step.role == role
                    && ["BEGIN", "COMMIT", "ROLLBACK"].iter().any(|word| step.sql.starts_with(word))
            });
            if last.is_some_and(|step| step.sql.starts_with("BEGIN")) {
                pending.push(Step::new(role, "COMMIT"));
            }
        }
        while let Some(at) = pending.iter().position(|step| !self.running_steps.contains_key(&step.role)) {
            self.run_step(pending.remove(at), with_alternatives)?;
        }
        if !self.running_steps.is_empty() {
            self.finish_on_each_server_separately(&pending)?;
        }
        for query in probes::content_dump_queries(&mut self.observer.postgres)? {
            let outcome = self.observer.compare_query(&query, sorted_rows)?;
            self.verdict.keep_first_mismatch(&query, outcome);
        }
        Ok(self.verdict.clone())
    }

    fn set_up(&mut self, roles: &[SessionRole], setup: &[Step]) -> Result<(), String> {
        let settings = "RESET ROLE; RESET ALL; DEALLOCATE ALL; SET search_path = app, public; SET deadlock_timeout = '20ms'";
        self.observer.execute(settings)?;
        let schema = setup.iter().map(|step| step.sql.as_str()).collect::<Vec<_>>().join("; ");
        let schema = [RECREATE_SCHEMA_SQL, &schema].map(|sql| (SessionRole::Setup, sql));
        for (role, sql) in roles.iter().map(|role| (*role, settings)).chain(schema) {
            self.postgres_sessions.send(role, sql)?;
            self.redoubt_sessions.send(role, sql)?;
            let outcome = compare_responses(
                &self.postgres_sessions.wait_for_response(role)?,
                &self.redoubt_sessions.wait_for_response(role)?,
                sorted_rows,
            );
            self.verdict.keep_first_mismatch("the setup", outcome);
        }
        Ok(())
    }

    fn run_step(&mut self, step: Step, with_alternatives: bool) -> Result<(), String> {
        self.steps_compared += usize::from(self.verdict == Comparison::Same);
        let before = [self.postgres_sessions.lock_waits.clone(), self.redoubt_sessions.lock_waits.clone()];
        self.postgres_sessions.send(
            step.role,
            step.alternative_sql.as_ref().filter(|_| with_alternatives).unwrap_or(&step.sql),
        )?;
        self.redoubt_sessions.send(step.role, &step.sql)?;
        self.trace.push(step.to_string());
        let role = step.role;
        self.running_steps.insert(role, step);
        self.postgres_sessions
            .wait_until_settled(&mut self.observer.postgres)
            .map_err(|error| format!("PostgreSQL: {error}"))?;
        self.redoubt_sessions
            .wait_until_settled(&mut self.observer.redoubt)
            .map_err(|error| format!("Redoubt: {error}"))?;
        let (theirs, ours) = (&self.postgres_sessions.lock_waits, &self.redoubt_sessions.lock_waits);
        if [theirs, ours] != before.each_ref() {
            self.trace.push(format!("-- waiting in PostgreSQL: {theirs:?}; in Redoubt: {ours:?}"));
        }
        // Which rows a statement has locked when it pauses depends on its plan.
        let waits_for_idle = ours
            .get(&role)
            .is_some_and(|blockers| blockers.iter().all(|other| !self.running_steps.contains_key(other)));
        if waits_for_idle
            && self.postgres_sessions.responses.get(&role).is_some_and(|answer| first_error(answer).is_none())
            && self.redoubt_sessions.waits_for_row(role, &mut self.observer.redoubt)
        {
            self.verdict.keep_first_mismatch(
                &self.running_steps[&role].to_string(),
                Comparison::Different("only Redoubt waits for a row".into()),
            );
        }
        if let Some(reason) = self.nondeterminism_reason(&before).filter(|_| self.verdict == Comparison::Same)
        {
            self.trace.push(format!("-- not compared from here: {reason}"));
            self.verdict = Comparison::RanInDifferentOrder;
        }
        for role in SessionRole::ALL {
            if self.postgres_sessions.responses.contains_key(&role)
                && self.redoubt_sessions.responses.contains_key(&role)
            {
                self.compare_responses(role);
            }
        }
        Ok(())
    }

    /// Finishes the case on each server separately. Used when sessions block each other in one direction in PostgreSQL
    /// and in the opposite direction in Redoubt.
    fn finish_on_each_server_separately(&mut self, pending: &[Step]) -> Result<(), String> {
        self.running_steps.clear();
        self.trace.extend(pending.iter().map(Step::to_string));
        self.verdict.keep_first_mismatch("", Comparison::RanInDifferentOrder);
        self.postgres_sessions.run_remaining_steps(pending.to_vec(), &mut self.observer.postgres)?;
        let answers =
            self.redoubt_sessions.run_remaining_steps(pending.to_vec(), &mut self.observer.redoubt)?;
        let mut errors = answers.iter().filter_map(|answer| first_error(answer));
        if let Some(error) = errors.find(|error| error.starts_with(INTERNAL_ERROR_CLASS)) {
            self.internal_error = Some(error);
        }
        Ok(())
    }

    fn nondeterminism_reason(&self, before: &[LockWaits; 2]) -> Option<&'static str> {
        let errors = |sessions: &Sessions| {
            sessions.responses.values().filter_map(|answer| first_error(answer)).collect::<Vec<_>>()
        };
        let (theirs, ours) = (errors(&self.postgres_sessions), errors(&self.redoubt_sessions));
        if has_race_between_unblocked_sessions(&before[0], &self.postgres_sessions.lock_waits)
            || has_race_between_unblocked_sessions(&before[1], &self.redoubt_sessions.lock_waits)
        {
            Some("two sessions went on at once")
        } else if theirs.iter().chain(&ours).any(|error| error.starts_with(DEADLOCK_DETECTED)) {
            Some("a timer chooses the victim of a deadlock")
        } else if theirs.iter().chain(&ours).any(|error| error.contains("read/write dependencies")) {
            Some("what SERIALIZABLE takes for a conflict depends on the plan")
        } else if theirs.iter().any(|error| error.starts_with(INTERNAL_ERROR_CLASS)) {
            Some("PostgreSQL has an internal error")
        } else if self.is_detaching_referencing_table() {
            Some("in PostgreSQL, foreign keys do not act on a half-detached partition")
        } else if !blocked_sessions(&self.postgres_sessions.lock_waits)
            .eq(blocked_sessions(&self.redoubt_sessions.lock_waits))
        {
            Some("other sessions wait")
        } else if !blocked_by_maintenance(&self.postgres_sessions.lock_waits)
            .eq(blocked_by_maintenance(&self.redoubt_sessions.lock_waits))
        {
            Some("maintenance holds up other sessions")
        } else if are_waits_reversed(&self.postgres_sessions.lock_waits, &self.redoubt_sessions.lock_waits) {
            Some("sessions are queued in another order")
        } else {
            None
        }
    }

    fn is_detaching_referencing_table(&self) -> bool {
        let waiting =
            self.postgres_sessions.lock_waits.keys().filter_map(|role| self.running_steps.get(role));
        let mut detaches = waiting.filter_map(|step| step.sql.split_once(" DETACH "));
        detaches.any(|(alter, rest)| {
            let key = format!("{alter} ADD FOREIGN KEY");
            rest.contains("CONCURRENTLY") && self.trace.iter().any(|line| line.contains(&key))
        })
    }

    fn compare_responses(&mut self, role: SessionRole) {
        let [theirs, ours] = [&mut self.postgres_sessions, &mut self.redoubt_sessions]
            .map(|side| side.responses.remove(&role).unwrap_or_default());
        let step = self.running_steps.remove(&role).expect("an answer has a step");
        let errors = [first_error(&theirs), first_error(&ours)];
        if errors != [None, None] {
            let [theirs, ours] = errors.each_ref().map(|error| error.as_deref().unwrap_or("no error"));
            self.trace.push(format!("-- {} in PostgreSQL: {theirs}; in Redoubt: {ours}", role.name()));
        }
        let outcome = match errors {
            [_, Some(ours)] if ours.starts_with(INTERNAL_ERROR_CLASS) => {
                self.internal_error.get_or_insert(format!("{step}: {ours}"));
                return;
            }
            [Some(theirs), Some(ours)] if theirs.get(..5) == ours.get(..5) => Comparison::Same,
            [None, Some(ours)] => Comparison::Different(format!("only Redoubt fails: {ours}")),
            _ => compare_responses(
                &theirs,
                &ours,
                if step.alternative_sql.is_some() { sorted_rows } else { rows_and_tags },
            ),
        };
        self.verdict.keep_first_mismatch(&step.to_string(), outcome);
    }
}

/// Returns the blocked sessions, except for the maintenance session, whose timing cannot affect results.
fn blocked_sessions(waits: &LockWaits) -> impl Iterator<Item = SessionRole> {
    waits.keys().copied().filter(|role| *role != SessionRole::Maintenance)
}

fn blocked_by_maintenance(waits: &LockWaits) -> impl Iterator<Item = SessionRole> {
    blocked_sessions(waits).filter(|role| waits[role].contains(&SessionRole::Maintenance))
}

fn are_waits_reversed(theirs: &LockWaits, ours: &LockWaits) -> bool {
    blocked_sessions(theirs)
        .any(|a| blocked_sessions(theirs).any(|b| waits_for(theirs, a, b) && waits_for(ours, b, a)))
}

/// Whether a step has unblocked two sessions that now race, because neither was queued behind the other.
fn has_race_between_unblocked_sessions(before: &LockWaits, after: &LockWaits) -> bool {
    let has_moved =
        |role: &SessionRole| after.get(role).is_none_or(|blockers| blockers.is_disjoint(&before[role]));
    let moved: Vec<SessionRole> = blocked_sessions(before).filter(has_moved).collect();
    let are_queued =
        |a: SessionRole, b: SessionRole| a == b || waits_for(before, a, b) || waits_for(before, b, a);
    moved.iter().any(|a| moved.iter().any(|b| !are_queued(*a, *b)))
}
