//! Measures the resource usage of statements inside routines, for `pg_stat_statements.track = all`.

use crate::transaction::Transaction;
use redoubt_buffer::Usage;
use redoubt_plan::Plan;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The time and resources that one statement used.
#[derive(Default)]
pub struct StatementUsage {
    /// Time in the executor.
    pub execution_time: Duration,
    /// The statement's block accesses, and the amount of redo log that it generated.
    pub io_usage: Usage,
    /// Time in the planner, if the plan was newly built.
    pub planning_time: Option<Duration>,
}

/// Returns the time span in which a plan was built. Only the first call returns it, so that a cached plan's planning
/// time is counted only once.
pub fn take_planning_time_span(plan: &Plan) -> Option<Range<Instant>> {
    plan.planning_period.lock().ok()?.take()
}

/// Measures the resource usage of a statement inside a routine, if the session tracks such statements.
pub struct NestedUsageMeter(Option<Box<StatementUsage>>);

impl NestedUsageMeter {
    /// Starts measuring a statement.
    pub fn new(tx: Transaction<'_>, plan: Option<&Plan>) -> NestedUsageMeter {
        NestedUsageMeter(tx.host.tracks_nested_statements().then(|| {
            let planning_time = plan.and_then(take_planning_time_span).map(|span| span.end - span.start);
            Box::new(StatementUsage { planning_time, ..StatementUsage::default() })
        }))
    }

    /// Runs `part`, one piece of the execution of a statement inside a routine, and measures its time and I/O. Work
    /// that the routine does between two pieces is not counted.
    pub fn measure<T>(&mut self, part: impl FnOnce() -> T) -> T {
        let Some(spent) = &mut self.0 else { return part() };
        let (began, before) = (Instant::now(), Usage::thread_totals());
        let result = part();
        spent.execution_time += began.elapsed();
        spent.io_usage += Usage::thread_totals() - before;
        result
    }

    /// Reports the usage of a statement that completed successfully.
    pub fn finish(self, tx: Transaction<'_>, rows: u64, text: impl FnOnce() -> String) {
        if let Some(spent) = self.0 {
            tx.host.record_nested_statement(&text(), rows, &spent);
        }
    }
}
