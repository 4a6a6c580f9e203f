//! Runs a case on both servers, step by step.
//!
//! A step starts when all earlier steps have finished or are blocked. A step is postponed while its session is blocked
//! on either server. Results are compared as long as both servers execute the steps in the same order. Internal errors,
//! hangs and corruption always count as failures.

use super::probes;
use super::script::{Role, Step};
use super::sessions::{Sessions, Waits, waits_for};
use crate::generators::Servers;
use crate::side_by_side::{Comparison, SideBySide, compare, first_error, rows_and_tags, sorted_rows};
use std::collections::BTreeMap;

pub(in crate::generators) const NEW_SCHEMA: &str = "DROP SCHEMA IF EXISTS app CASCADE; CREATE SCHEMA app";
const DEADLOCK_DETECTED: &str = "40P01";
/// The class of SQLSTATEs for internal errors and corruption.
const INTERNAL_ERROR: &str = "XX";

pub(super) struct Player<'a> {
    servers: &'a Servers<'a>,
    observer: SideBySide,
    theirs: Sessions,
    ours: Sessions,
    /// The steps that have not ended on both servers.
    running: BTreeMap<Role, Step>,
    verdict: Comparison,
    /// The number of steps that started before the first difference.
    steps_compared: usize,
    internal_error: Option<String>,
    /// The last case as a script, in the order in which it ran, with waits and errors as comments.
    pub trace: Vec<String>,
}

impl<'a> Player<'a> {
    pub(super) fn new(servers: &'a Servers) -> Result<Self, String> {
        Ok(Player {
            servers,
            observer: SideBySide::new(servers, include_str!("stops.sql"))?,
            theirs: Sessions::open(servers.postgres_port),
            ours: Sessions::open(servers.redoubt_port),
            running: BTreeMap::new(),
            verdict: Comparison::Same,
            steps_compared: 0,
            internal_error: None,
            trace: Vec::new(),
        })
    }

    pub(super) fn run_case(&mut self, steps: &[Step]) -> Result<Comparison, String> {
        let verdict = self.play(steps, false)?;
        if let Err(fault) = self.check() {
            return Ok(Comparison::Different(fault));
        }
        if matches!(verdict, Comparison::Different(_)) && steps.iter().any(|step| step.alternative.is_some())
        {
            let (trace, differing_step) = (std::mem::take(&mut self.trace), self.steps_compared);
            let second = self.play(steps, true)?;
            if let Err(fault) = self.check() {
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
    fn check(&mut self) -> Result<(), String> {
        self.internal_error.take().map_or(Ok(()), Err)?;
        probes::check(&mut self.observer.redoubt)?;
        self.servers.check_tables(&probes::tables(&mut self.observer.redoubt)?)
    }

    fn play(&mut self, steps: &[Step], with_alternatives: bool) -> Result<Comparison, String> {
        (self.verdict, self.steps_compared, self.trace) = (Comparison::Same, 0, Vec::new());
        let (setup, mut pending): (Vec<_>, Vec<_>) =
            steps.iter().cloned().partition(|step| step.role == Role::Setup);
        let roles: Vec<Role> =
            Role::ALL.into_iter().filter(|role| steps.iter().any(|step| step.role == *role)).collect();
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
        while let Some(at) = pending.iter().position(|step| !self.running.contains_key(&step.role)) {
            self.step(pending.remove(at), with_alternatives)?;
        }
        if !self.running.is_empty() {
            self.finish_separately(&pending)?;
        }
        for query in probes::contents(&mut self.observer.postgres)? {
            let outcome = self.observer.compare_query(&query, sorted_rows)?;
            self.verdict.keep_first(&query, outcome);
        }
        Ok(self.verdict.clone())
    }

    fn set_up(&mut self, roles: &[Role], setup: &[Step]) -> Result<(), String> {
        let settings = "RESET ROLE; RESET ALL; DEALLOCATE ALL; SET search_path = app, public; SET deadlock_timeout = '20ms'";
        self.observer.execute(settings)?;
        let schema = setup.iter().map(|step| step.sql.as_str()).collect::<Vec<_>>().join("; ");
        let schema = [NEW_SCHEMA, &schema].map(|sql| (Role::Setup, sql));
        for (role, sql) in roles.iter().map(|role| (*role, settings)).chain(schema) {
            self.theirs.send(role, sql)?;
            self.ours.send(role, sql)?;
            let outcome = compare(&self.theirs.response(role)?, &self.ours.response(role)?, sorted_rows);
            self.verdict.keep_first("the setup", outcome);
        }
        Ok(())
    }

    fn step(&mut self, step: Step, with_alternatives: bool) -> Result<(), String> {
        self.steps_compared += usize::from(self.verdict == Comparison::Same);
        let before = [self.theirs.waits.clone(), self.ours.waits.clone()];
        self.theirs
            .send(step.role, step.alternative.as_ref().filter(|_| with_alternatives).unwrap_or(&step.sql))?;
        self.ours.send(step.role, &step.sql)?;
        self.trace.push(step.to_string());
        let role = step.role;
        self.running.insert(role, step);
        self.theirs.settle(&mut self.observer.postgres).map_err(|error| format!("PostgreSQL: {error}"))?;
        self.ours.settle(&mut self.observer.redoubt).map_err(|error| format!("Redoubt: {error}"))?;
        let (theirs, ours) = (&self.theirs.waits, &self.ours.waits);
        if [theirs, ours] != before.each_ref() {
            self.trace.push(format!("-- waiting in PostgreSQL: {theirs:?}; in Redoubt: {ours:?}"));
        }
        // Which rows a statement has locked when it pauses depends on its plan.
        let waits_for_idle = ours
            .get(&role)
            .is_some_and(|blockers| blockers.iter().all(|other| !self.running.contains_key(other)));
        if waits_for_idle
            && self.theirs.responses.get(&role).is_some_and(|answer| first_error(answer).is_none())
            && self.ours.waits_for_row(role, &mut self.observer.redoubt)
        {
            self.verdict.keep_first(
                &self.running[&role].to_string(),
                Comparison::Different("only Redoubt waits for a row".into()),
            );
        }
        if let Some(reason) = self.nondeterminism_reason(&before).filter(|_| self.verdict == Comparison::Same)
        {
            self.trace.push(format!("-- not compared from here: {reason}"));
            self.verdict = Comparison::Unordered;
        }
        for role in Role::ALL {
            if self.theirs.responses.contains_key(&role) && self.ours.responses.contains_key(&role) {
                self.compare_responses(role);
            }
        }
        Ok(())
    }

    /// Finishes the case on each server separately. Used when sessions block each other in one direction in PostgreSQL
    /// and in the opposite direction in Redoubt.
    fn finish_separately(&mut self, pending: &[Step]) -> Result<(), String> {
        self.running.clear();
        self.trace.extend(pending.iter().map(Step::to_string));
        self.verdict.keep_first("", Comparison::Unordered);
        self.theirs.finish(pending.to_vec(), &mut self.observer.postgres)?;
        let answers = self.ours.finish(pending.to_vec(), &mut self.observer.redoubt)?;
        let mut errors = answers.iter().filter_map(|answer| first_error(answer));
        if let Some(error) = errors.find(|error| error.starts_with(INTERNAL_ERROR)) {
            self.internal_error = Some(error);
        }
        Ok(())
    }

    fn nondeterminism_reason(&self, before: &[Waits; 2]) -> Option<&'static str> {
        let errors = |sessions: &Sessions| {
            sessions.responses.values().filter_map(|answer| first_error(answer)).collect::<Vec<_>>()
        };
        let (theirs, ours) = (errors(&self.theirs), errors(&self.ours));
        if have_raced(&before[0], &self.theirs.waits) || have_raced(&before[1], &self.ours.waits) {
            Some("two sessions went on at once")
        } else if theirs.iter().chain(&ours).any(|error| error.starts_with(DEADLOCK_DETECTED)) {
            Some("a timer chooses the victim of a deadlock")
        } else if theirs.iter().chain(&ours).any(|error| error.contains("read/write dependencies")) {
            Some("what SERIALIZABLE takes for a conflict depends on the plan")
        } else if theirs.iter().any(|error| error.starts_with(INTERNAL_ERROR)) {
            Some("PostgreSQL has an internal error")
        } else if self.is_detaching_referencing_table() {
            Some("in PostgreSQL, foreign keys do not act on a half-detached partition")
        } else if !waiters(&self.theirs.waits).eq(waiters(&self.ours.waits)) {
            Some("other sessions wait")
        } else if !blocked_by_maintenance(&self.theirs.waits).eq(blocked_by_maintenance(&self.ours.waits)) {
            Some("maintenance holds up other sessions")
        } else if are_waits_reversed(&self.theirs.waits, &self.ours.waits) {
            Some("sessions are queued in another order")
        } else {
            None
        }
    }

    fn is_detaching_referencing_table(&self) -> bool {
        let waiting = self.theirs.waits.keys().filter_map(|role| self.running.get(role));
        let mut detaches = waiting.filter_map(|step| step.sql.split_once(" DETACH "));
        detaches.any(|(alter, rest)| {
            let key = format!("{alter} ADD FOREIGN KEY");
            rest.contains("CONCURRENTLY") && self.trace.iter().any(|line| line.contains(&key))
        })
    }

    fn compare_responses(&mut self, role: Role) {
        let [theirs, ours] =
            [&mut self.theirs, &mut self.ours].map(|side| side.responses.remove(&role).unwrap_or_default());
        let step = self.running.remove(&role).expect("an answer has a step");
        let errors = [first_error(&theirs), first_error(&ours)];
        if errors != [None, None] {
            let [theirs, ours] = errors.each_ref().map(|error| error.as_deref().unwrap_or("no error"));
            self.trace.push(format!("-- {} in PostgreSQL: {theirs}; in Redoubt: {ours}", role.name()));
        }
        let outcome = match errors {
            [_, Some(ours)] if ours.starts_with(INTERNAL_ERROR) => {
                self.internal_error.get_or_insert(format!("{step}: {ours}"));
                return;
            }
            [Some(theirs), Some(ours)] if theirs.get(..5) == ours.get(..5) => Comparison::Same,
            [None, Some(ours)] => Comparison::Different(format!("only Redoubt fails: {ours}")),
            _ => {
                compare(&theirs, &ours, if step.alternative.is_some() { sorted_rows } else { rows_and_tags })
            }
        };
        self.verdict.keep_first(&step.to_string(), outcome);
    }
}

/// Returns the blocked sessions whose order of execution affects the results.
fn waiters(waits: &Waits) -> impl Iterator<Item = Role> {
    waits.keys().copied().filter(|role| *role != Role::Maintenance)
}

fn blocked_by_maintenance(waits: &Waits) -> impl Iterator<Item = Role> {
    waiters(waits).filter(|role| waits[role].contains(&Role::Maintenance))
}

fn are_waits_reversed(theirs: &Waits, ours: &Waits) -> bool {
    waiters(theirs).any(|a| waiters(theirs).any(|b| waits_for(theirs, a, b) && waits_for(ours, b, a)))
}

/// Whether a step has unblocked two sessions, neither of which was queued behind the other.
fn have_raced(before: &Waits, after: &Waits) -> bool {
    let has_moved = |role: &Role| after.get(role).is_none_or(|blockers| blockers.is_disjoint(&before[role]));
    let moved: Vec<Role> = waiters(before).filter(has_moved).collect();
    let are_queued = |a: Role, b: Role| a == b || waits_for(before, a, b) || waits_for(before, b, a);
    moved.iter().any(|a| moved.iter().any(|b| !are_queued(*a, *b)))
}
