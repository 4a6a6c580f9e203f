//! The sessions of a case on one server, and the lock waits between them.

use super::script::{SessionRole, Step};
use crate::generators::session::Session;
use crate::raw_client::{Message, RawClient};
use crate::side_by_side::rows_as_text;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A statement that neither finishes nor blocks on another session within this time is considered hung.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// Maps each blocked session to the sessions that block it.
pub(super) type LockWaits = BTreeMap<SessionRole, BTreeSet<SessionRole>>;

pub(super) struct Sessions {
    sessions: [Session; SessionRole::ALL.len()],
    busy_sessions: BTreeSet<SessionRole>,
    /// Responses that have arrived but have not been consumed.
    pub responses: BTreeMap<SessionRole, Vec<Message>>,
    /// The lock waits as of the last [`Sessions::wait_until_settled`].
    pub lock_waits: LockWaits,
}

impl Sessions {
    pub(super) fn open(port: u16) -> Sessions {
        let sessions = SessionRole::ALL.map(|_| Session::open(port));
        Sessions {
            sessions,
            busy_sessions: BTreeSet::new(),
            responses: BTreeMap::new(),
            lock_waits: LockWaits::new(),
        }
    }

    pub(super) fn send(&mut self, role: SessionRole, sql: &str) -> Result<(), String> {
        self.busy_sessions.insert(role);
        self.sessions[role as usize].send(sql)
    }

    /// Waits for the response to a statement that cannot be blocked.
    pub(super) fn wait_for_response(&mut self, role: SessionRole) -> Result<Vec<Message>, String> {
        self.busy_sessions.remove(&role);
        self.sessions[role as usize].wait_for_response()
    }

    /// Waits until no session can make progress without another step: every statement has finished or is blocked by an
    /// idle session.
    pub(super) fn wait_until_settled(&mut self, observer: &mut RawClient) -> Result<(), String> {
        let (started, mut earlier) = (Instant::now(), LockWaits::new());
        while started.elapsed() < HANG_TIMEOUT {
            for role in self.busy_sessions.clone() {
                // Polling costs the server time, so a long statement is polled less often.
                let patience = Duration::from_millis(3) + started.elapsed() / 4;
                let patience = if self.lock_waits.contains_key(&role) { Duration::ZERO } else { patience };
                if self.sessions[role as usize].finishes_within(patience)? {
                    let answer = self.wait_for_response(role)?;
                    self.responses.insert(role, answer);
                }
            }
            self.lock_waits = self.read_lock_waits(observer);
            // One poll is not an atomic snapshot, so two consecutive polls have to agree.
            if self.lock_waits.len() == self.busy_sessions.len()
                && self.lock_waits == earlier
                && !has_cycle(&self.lock_waits)
            {
                return Ok(());
            }
            earlier = self.lock_waits.clone();
        }
        Err(format!("{:?} run for {HANG_TIMEOUT:?}; these wait: {:?}", self.busy_sessions, self.lock_waits))
    }

    /// Runs the remaining steps, each as soon as its session is idle, and returns all responses.
    pub(super) fn run_remaining_steps(
        &mut self,
        mut pending: Vec<Step>,
        observer: &mut RawClient,
    ) -> Result<Vec<Vec<Message>>, String> {
        let mut answers = Vec::new();
        loop {
            answers.extend(std::mem::take(&mut self.responses).into_values());
            let Some(at) = pending.iter().position(|step| !self.busy_sessions.contains(&step.role)) else {
                break;
            };
            let step = pending.remove(at);
            self.send(step.role, &step.sql)?;
            self.wait_until_settled(observer)?;
        }
        if self.busy_sessions.is_empty() {
            Ok(answers)
        } else {
            Err(format!("these wait for ever: {:?}", self.lock_waits))
        }
    }

    pub(super) fn waits_for_row(&self, role: SessionRole, observer: &mut RawClient) -> bool {
        let pid = &self.sessions[role as usize].pid;
        let kinds = rows_as_text(
            &observer.query(&format!("SELECT locktype FROM pg_locks WHERE pid = {pid} AND NOT granted")),
        );
        kinds == ["tuple"] || kinds == ["transactionid"]
    }

    fn read_lock_waits(&self, observer: &mut RawClient) -> LockWaits {
        let pid = |role: SessionRole| &self.sessions[role as usize].pid;
        let blockers = self.busy_sessions.iter().map(|role| {
            let pids =
                rows_as_text(&observer.query(&format!("SELECT unnest(pg_blocking_pids({}))", pid(*role))));
            (
                *role,
                SessionRole::ALL
                    .into_iter()
                    .filter(|other| pids.contains(pid(*other)))
                    .collect::<BTreeSet<_>>(),
            )
        });
        blockers.filter(|(_, blockers)| !blockers.is_empty()).collect()
    }
}

/// Whether `waiter` waits for `holder`, directly or through other sessions.
pub(super) fn waits_for(waits: &LockWaits, waiter: SessionRole, holder: SessionRole) -> bool {
    let mut reached = waits.get(&waiter).cloned().unwrap_or_default();
    for _ in 0..waits.len() {
        reached.extend(reached.clone().iter().filter_map(|role| waits.get(role)).flatten());
    }
    reached.contains(&holder)
}

fn has_cycle(waits: &LockWaits) -> bool {
    waits.keys().any(|role| waits_for(waits, *role, *role))
}
