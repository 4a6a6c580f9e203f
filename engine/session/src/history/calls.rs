//! Calls, time and rows of statements, counted while the history is observed.
//!
//! A session remembers a statement's counters by its plan and by its text, so only a statement that had to be parsed is
//! lexed for this. The text is the one that samples see, so both agree on what a statement is.

use super::observing::{Observation, ObservedPlan};
use super::{Statement, redact};
use crate::Session;
use crate::activity::Activity;
use parking_lot::Mutex;
use redoubt_functions::{memory, timestamp};
use redoubt_plan::Plan;
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A session that knows more statements forgets them all.
const MAX_PER_SESSION: usize = 256;
/// Further new statements between two samples count as [`Statement::default`].
const MAX_NEW: usize = 2000;
/// So many new statements between two samples leave their plans unasked.
const MAX_NEW_PLANS: usize = 16;

/// An instance's counters. The sampler drops those that no session remembers.
#[derive(Default)]
pub(crate) struct Calls {
    pub(super) is_on: AtomicBool,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    counters: FxHashMap<Statement, Arc<Counters>>,
    new: usize,
}

/// Since the last sample.
#[derive(Default)]
struct Counters {
    text: Arc<str>,
    calls: AtomicU64,
    time_us: AtomicU64,
    rows: AtomicU64,
    commit_waits: AtomicU64,
    commit_wait_us: AtomicU64,
    /// The next call is to leave its plan.
    wants_plan: AtomicBool,
    plan: Mutex<Option<Arc<Plan>>>,
}

/// The counters that one session has used.
#[derive(Default)]
pub(crate) struct SessionCalls {
    counters: Vec<Arc<Counters>>,
    /// By address, which the weak reference keeps from being used again.
    by_plan: FxHashMap<usize, (usize, Weak<Plan>)>,
    by_text: FxHashMap<String, usize>,
    last: usize,
}

impl Calls {
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    pub(super) fn ask_for_plan(&self, statement: &Statement) {
        if let Some(counters) = self.table.lock().counters.get(statement) {
            counters.wants_plan.store(true, Relaxed);
        }
    }

    /// Moves what was counted into an observation.
    pub(super) fn drain(&self, into: &mut Observation) {
        let mut table = self.table.lock();
        table.new = 0;
        table.counters.retain(|statement, counters| {
            let is_remembered = Arc::strong_count(counters) > 1;
            let Counters { calls, time_us, rows, commit_waits, commit_wait_us, .. } = &**counters;
            let counts =
                [calls, time_us, rows, commit_waits, commit_wait_us].map(|count| count.swap(0, Relaxed));
            if counts != [0; 5] {
                let [calls, time_us, rows, commit_waits, commit_wait_us] = counts;
                into.commit_waits += commit_waits;
                into.commit_wait_us += commit_wait_us;
                let seen = into.statement(*statement, &counters.text);
                (seen.calls, seen.time_us, seen.rows) = (calls, time_us + commit_wait_us, rows);
                seen.plan = counters.plan.lock().take().map(ObservedPlan).or(seen.plan.take());
            }
            is_remembered
        });
    }

    /// Also says whether the counters are the statement's own.
    fn counters_of(&self, running: &Activity) -> (Arc<Counters>, bool) {
        let (id, text) = redact::statement(running.statement());
        let statement = Statement { database: running.database, user: running.user, id };
        let Table { counters, new } = &mut *self.table.lock();
        if *new >= MAX_NEW && !counters.contains_key(&statement) {
            return (counters.entry(Statement::default()).or_default().clone(), false);
        }
        let add = || {
            *new += 1;
            let wants_plan = (*new <= MAX_NEW_PLANS).into();
            Arc::new(Counters { text: text.into(), wants_plan, ..Counters::default() })
        };
        (counters.entry(statement).or_insert_with(add).clone(), true)
    }
}

impl SessionCalls {
    /// The last statement's answer was held for so long, until a write quorum had the commit.
    pub(crate) fn count_commit_wait(&self, wait: Duration) {
        if let Some(counters) = self.counters.get(self.last) {
            counters.commit_waits.fetch_add(1, Relaxed);
            counters.commit_wait_us.fetch_add(wait.as_micros() as u64, Relaxed);
        }
    }

    fn find(&mut self, running: &Activity, all: &Calls) -> &Counters {
        let by_plan = running.plan.as_ref().and_then(|plan| self.by_plan.get(&Arc::as_ptr(plan).addr()));
        let known = by_plan.map(|(at, _)| at).or_else(|| self.by_text.get(running.statement())).copied();
        self.last = known.unwrap_or_else(|| self.add(running, all));
        &self.counters[self.last]
    }

    #[cold]
    fn add(&mut self, running: &Activity, all: &Calls) -> usize {
        if self.counters.len() >= MAX_PER_SESSION {
            *self = Self::default();
        }
        let (at, (counters, is_own)) = (self.counters.len(), memory::uncharged(|| all.counters_of(running)));
        self.counters.push(counters);
        if is_own {
            self.by_text.insert(running.statement().into(), at);
            let plan = running.plan.iter();
            self.by_plan.extend(plan.map(|plan| (Arc::as_ptr(plan).addr(), (at, Arc::downgrade(plan)))));
        }
        at
    }
}

impl Session {
    /// Counts the running statement, or one fetch of it.
    pub(crate) fn count_call(&self, rows: u64, is_complete: bool) {
        let running = self.registration.activity.lock();
        if running.is_observer {
            return;
        }
        let mut known = self.registration.lifeline.calls().lock();
        let counters = known.find(&running, &self.instance.calls);
        let time_us = timestamp::now_us() - running.statement_start_us();
        counters.calls.fetch_add(is_complete.into(), Relaxed);
        counters.time_us.fetch_add(time_us.max(0).cast_unsigned(), Relaxed);
        counters.rows.fetch_add(rows, Relaxed);
        if counters.wants_plan.load(Relaxed) {
            counters.wants_plan.store(false, Relaxed);
            counters.plan.lock().clone_from(&running.plan);
        }
    }
}
