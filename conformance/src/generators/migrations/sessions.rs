//! The sessions of a case on one server, and the lock waits between them.

use super::script::{Role, Step};
use crate::generators::session::Session;
use crate::raw_client::{Message, RawClient};
use crate::side_by_side::rows;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A statement that neither finishes nor blocks on another session within this time is considered hung.
const HANG_LIMIT: Duration = Duration::from_secs(60);

/// Maps each blocked session to the sessions that block it.
pub(super) type Waits = BTreeMap<Role, BTreeSet<Role>>;

pub(super) struct Sessions {
    sessions: [Session; Role::ALL.len()],
    running: BTreeSet<Role>,
    /// Responses that have arrived but have not been consumed.
    pub responses: BTreeMap<Role, Vec<Message>>,
    /// The lock waits as of the last [`Sessions::wait_until_settled`].
    pub waits: Waits,
}

impl Sessions {
    pub(super) fn open(port: u16) -> Sessions {
        let sessions = Role::ALL.map(|_| Session::open(port));
        Sessions { sessions, running: BTreeSet::new(), responses: BTreeMap::new(), waits: Waits::new() }
    }

    pub(super) fn send(&mut self, role: Role, sql: &str) -> Result<(), String> {
        self.running.insert(role);
        self.sessions[role as usize].send(sql)
    }

    /// Waits for the response to a statement that cannot be blocked.
    pub(super) fn response(&mut self, role: Role) -> Result<Vec<Message>, String> {
        self.running.remove(&role);
        self.sessions[role as usize].response()
    }

    /// Waits until no session can make progress without another step: every statement has finished or is blocked by an
    /// idle session.
    pub(super) fn settle(&mut self, observer: &mut RawClient) -> Result<(), String> {
        let (started, mut earlier) = (Instant::now(), Waits::new());
        while started.elapsed() < HANG_LIMIT {
            for role in self.running.clone() {
                // Polling costs the server time, so a long statement is polled less often.
                let patience = Duration::from_millis(3) + started.elapsed() / 4;
                let patience = if self.waits.contains_key(&role) { Duration::ZERO } else { patience };
                if self.sessions[role as usize].ends_within(patience)? {
                    let answer = self.response(role)?;
                    self.responses.insert(role, answer);
                }
            }
            self.waits = self.read_waits(observer);
            // One poll is not an atomic snapshot, so two consecutive polls have to agree.
            if self.waits.len() == self.running.len() && self.waits == earlier && !has_cycle(&self.waits) {
                return Ok(());
            }
            earlier = self.waits.clone();
        }
        Err(format!("{:?} run for {HANG_LIMIT:?}; these wait: {:?}", self.running, self.waits))
    }

    /// Runs the remaining steps, each as soon as its session is idle, and returns all responses.
    pub(super) fn finish(
        &mut self,
        mut pending: Vec<Step>,
        observer: &mut RawClient,
    ) -> Result<Vec<Vec<Message>>, String> {
        let mut answers = Vec::new();
        loop {
            answers.extend(std::mem::take(&mut self.responses).into_values());
            let Some(at) = pending.iter().position(|step| !self.running.contains(&step.role)) else { break };
            let step = pending.remove(at);
            self.send(step.role, &step.sql)?;
            self.settle(observer)?;
        }
        if self.running.is_empty() {
            Ok(answers)
        } else {
            Err(format!("these wait for ever: {:?}", self.waits))
        }
    }

    pub(super) fn waits_for_row(&self, role: Role, observer: &mut RawClient) -> bool {
        let pid = &self.sessions[role as usize].pid;
        let kinds = rows(
            &observer.query(&format!("SELECT locktype FROM pg_locks WHERE pid = {pid} AND NOT granted")),
        );
        kinds == ["tuple"] || kinds == ["transactionid"]
    }

    fn read_waits(&self, observer: &mut RawClient) -> Waits {
        let pid = |role: Role| &self.sessions[role as usize].pid;
        let blockers = self.running.iter().map(|role| {
            let pids = rows(&observer.query(&format!("SELECT unnest(pg_blocking_pids({}))", pid(*role))));
            (*role, Role::ALL.into_iter().filter(|other| pids.contains(pid(*other))).collect::<BTreeSet<_>>())
        });
        blockers.filter(|(_, blockers)| !blockers.is_empty()).collect()
    }
}

/// Whether `waiter` waits for `holder`, directly or through other sessions.
pub(super) fn waits_for(waits: &Waits, waiter: Role, holder: Role) -> bool {
    let mut reached = waits.get(&waiter).cloned().unwrap_or_default();
    for _ in 0..waits.len() {
        reached.extend(reached.clone().iter().filter_map(|role| waits.get(role)).flatten());
    }
    reached.contains(&holder)
}

fn has_cycle(waits: &Waits) -> bool {
    waits.keys().any(|role| waits_for(waits, *role, *role))
}
