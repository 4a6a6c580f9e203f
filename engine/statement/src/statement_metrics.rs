//! The statement and transaction metrics exported at `/metrics`. The handles are created once. Counting costs one
//! atomic addition, or nothing if no recorder is installed.

use metrics::{Counter, Histogram, counter, histogram};
use std::time::Duration;

/// The statement kinds that are counted, by the first word of the command tag. The last one covers all others.
const STATEMENT_KINDS: [&str; 7] = ["SELECT", "INSERT", "UPDATE", "DELETE", "COPY", "BEGIN", "other"];

/// The statement and transaction metrics of one server.
pub struct StatementMetrics {
    commits: Counter,
    rollbacks: Counter,
    commit_wait: Histogram,
    counters_by_statement_kind: [Counter; STATEMENT_KINDS.len()],
    parses: Counter,
    plans: Counter,
}

impl StatementMetrics {
    pub fn new() -> StatementMetrics {
        // Register these counters so that they are exported before their first increment.
        counter!("redoubt_datafusion_spilled_joins_total").increment(0);
        counter!("redoubt_datafusion_subtrees_total").increment(0);
        StatementMetrics {
            commits: counter!("redoubt_commits_total"),
            rollbacks: counter!("redoubt_rollbacks_total"),
            commit_wait: histogram!("redoubt_commit_wait_seconds"),
            counters_by_statement_kind: STATEMENT_KINDS
                .map(|kind| counter!("redoubt_statements_total", "kind" => kind.to_lowercase())),
            parses: counter!("redoubt_parses_total"),
            plans: counter!("redoubt_plans_total"),
        }
    }

    pub fn count_commit(&self) {
        self.commits.increment(1);
    }

    pub fn count_rollback(&self) {
        self.rollbacks.increment(1);
    }

    pub fn record_commit_wait(&self, time: Duration) {
        self.commit_wait.record(time);
    }

    /// Counts the parsing of a statement text.
    pub fn count_parse(&self) {
        self.parses.increment(1);
    }

    /// Counts the planning of a statement.
    pub(crate) fn count_plan(&self) {
        self.plans.increment(1);
    }

    /// Counts a completed statement, by its command tag.
    pub fn count_statement(&self, tag: &str) {
        let is_kind =
            |kind: &&str| matches!(tag.as_bytes().strip_prefix(kind.as_bytes()), Some([] | [b' ', ..]));
        let known = STATEMENT_KINDS.iter().position(is_kind).unwrap_or(STATEMENT_KINDS.len() - 1);
        self.counters_by_statement_kind[known].increment(1);
    }
}
