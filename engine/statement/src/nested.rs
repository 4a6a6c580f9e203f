//! What a routine's statements use, for `pg_stat_statements.track = all`.

use crate::transaction::Transaction;
use redoubt_buffer::Usage;
use redoubt_plan::Plan;
use std::ops::Range;
use std::time::{Duration, Instant};

/// What one statement has taken.
#[derive(Default)]
pub struct Spent {
    /// Time in the executor.
    pub time: Duration,
    /// Blocks and redo.
    pub used: Usage,
    /// Time in the planner, if its plan is new.
    pub planning: Option<Duration>,
}

/// When a plan was made. Only the first caller is told, so that a kept plan counts once.
pub fn take_planning(plan: &Plan) -> Option<Range<Instant>> {
    plan.planning.lock().ok()?.take()
}

/// Measures a statement, if the session counts nested ones.
pub struct NestedMeter(Option<Box<Spent>>);

impl NestedMeter {
    /// For a statement that begins.
    pub fn new(tx: Transaction<'_>, plan: Option<&Plan>) -> NestedMeter {
        NestedMeter(tx.host.counts_nested().then(|| {
            let planning = plan.and_then(take_planning).map(|span| span.end - span.start);
            Box::new(Spent { planning, ..Spent::default() })
        }))
    }

    /// Runs a part of the statement. What the routine does between two parts is not counted.
    pub fn around<T>(&mut self, part: impl FnOnce() -> T) -> T {
        let Some(spent) = &mut self.0 else { return part() };
        let (began, before) = (Instant::now(), Usage::so_far());
        let result = part();
        spent.time += began.elapsed();
        spent.used += Usage::so_far() - before;
        result
    }

    /// Counts the statement, which has ended well.
    pub fn finish(self, tx: Transaction<'_>, rows: u64, text: impl FnOnce() -> String) {
        if let Some(spent) = self.0 {
            tx.host.count_nested(&text(), rows, &spent);
        }
    }
}
