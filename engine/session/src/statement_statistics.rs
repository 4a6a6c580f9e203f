//! Collects statement statistics for `pg_stat_statements` and the console's history. If neither is enabled, the clock
//! is never read.

use crate::session::Session;
use redoubt_buffer::Usage;
use redoubt_extensions::{StatementExecution, StatementStatistics};
use redoubt_plan::Plan;
use redoubt_sql::tree::{Statement, StatementKind, UtilityStatement};
use redoubt_statement::nested_usage::{StatementUsage, take_planning_time_span};
use redoubt_statement::settings::{Parameter, Settings};
use redoubt_version::Behavior;
use std::time::Instant;

/// The time and usage counters at the start of a statement, or `None` if it is not tracked.
type StatementBaseline = Option<Box<(Instant, Usage)>>;

/// Creates the `pg_stat_statements` counters, if these settings preload the extension.
pub(crate) fn create_statement_stats_if_preloaded(settings: &Settings) -> Option<StatementStatistics> {
    let is_loaded = settings.preloads_library("pg_stat_statements");
    is_loaded.then(|| StatementStatistics::new(settings.int(Parameter::PgStatStatementsMax) as usize))
}

/// Returns the text of one statement with its surrounding comments, from the end of the previous statement to the start
/// of the next.
pub(crate) fn text_with_comments<'t>(text: &'t str, statements: &[Statement], index: usize) -> &'t str {
    let start = index.checked_sub(1).map_or(0, |before| statements[before].text_range.end);
    &text[start..statements.get(index + 1).map_or(text.len(), |next| next.text_range.start)]
}

impl Session {
    /// Captures the time and usage counters, if the statement that starts now is tracked.
    pub(crate) fn capture_baseline(&self) -> StatementBaseline {
        self.planning_interval.set(None);
        self.is_tracking_statements(|level| level != "none")
            .then(|| Box::new((Instant::now(), Usage::thread_totals())))
    }

    /// Records the planning time of the plan that the tracked statement runs.
    pub(crate) fn count_planning_time(&self, plan: &Plan) {
        if self.instance.statement_statistics.is_some() {
            self.planning_interval.set(take_planning_time_span(plan));
        }
    }

    /// Counts a statement. `text` contains only this statement and its comments. EXECUTE is counted as the statement
    /// that it runs, and PREPARE is not counted.
    pub(crate) fn count_parsed_statement(
        &self,
        began: StatementBaseline,
        statement: &Statement,
        text: &str,
        tag: &str,
    ) {
        let utility = match &statement.kind {
            StatementKind::Utility(utility) if began.is_some() => Some(&**utility),
            _ => None,
        };
        match utility {
            Some(UtilityStatement::Prepare { .. }) => self.record_statement_statistics(None, text, tag),
            Some(UtilityStatement::Deallocate { .. }) if !Behavior::GroupedStatements.is_enabled() => {
                self.record_statement_statistics(None, text, tag)
            }
            Some(UtilityStatement::Execute(execute)) => {
                if let Ok(prepared) = self.find_prepared(execute.name.as_str())
                    && let Some(own) = prepared.statement_text()
                {
                    self.record_statement_statistics(began, own, tag);
                }
            }
            _ => self.record_statement_statistics(began, text, tag),
        }
    }

    /// Returns a statement's `queryid`, unless `compute_query_id` disables it.
    pub(crate) fn query_id(&self, text: &str) -> Option<i64> {
        let is_wanted = match &*self.settings.text(Parameter::ComputeQueryId) {
            "on" => true,
            "off" => false,
            _ => self.instance.statement_statistics.is_some(),
        };
        is_wanted.then(|| redoubt_extensions::query_id(text))?
    }

    /// Returns the `queryid` for EXPLAIN VERBOSE. For EXECUTE, it is that of the prepared statement.
    pub(crate) fn explained_query_id(&self, statement: &Statement, text: &str) -> Option<i64> {
        if &*self.settings.text(Parameter::ComputeQueryId) == "regress" {
            return None;
        }
        if let StatementKind::Utility(utility) = &statement.kind
            && let UtilityStatement::Execute(execute) = &**utility
        {
            let prepared = self.find_prepared(execute.name.as_str()).ok()?;
            return self.query_id(prepared.statement_text()?);
        }
        self.query_id(text.get(statement.text_range.clone())?)
    }

    pub(crate) fn is_tracking_statements(&self, is_enough: impl FnOnce(&str) -> bool) -> bool {
        self.instance.statement_statistics.is_some()
            && is_enough(&self.settings.text(Parameter::PgStatStatementsTrack))
    }

    /// Adds a statement that has completed with a command tag to the statement statistics.
    pub(crate) fn record_statement_statistics(&self, began: StatementBaseline, text: &str, tag: &str) {
        if began.is_some() || self.instance.call_statistics.is_enabled() {
            let rows = tag.rsplit(' ').next().and_then(|rows| rows.parse().ok());
            self.count_fetch(began, text, rows.unwrap_or(0), true);
        }
    }

    /// Adds one Execute of a portal to the statement statistics.
    pub(crate) fn count_fetch(&self, began: StatementBaseline, text: &str, rows: u64, is_complete: bool) {
        if self.instance.call_statistics.is_enabled() {
            self.count_call(rows, is_complete);
        }
        if let Some((began, before)) = began.map(|began| *began) {
            let span = self.planning_interval.take();
            let planned_since = span.as_ref().map(|span| span.end.saturating_duration_since(began));
            let spent = StatementUsage {
                execution_time: began.elapsed().saturating_sub(planned_since.unwrap_or_default()),
                io_usage: Usage::thread_totals() - before,
                planning_time: span.map(|span| span.end - span.start),
            };
            self.count_execution(
                text,
                rows,
                &spent,
                if is_complete { ExecutionKind::Complete } else { ExecutionKind::PartialFetch },
            );
        }
    }

    pub(crate) fn count_execution(&self, text: &str, rows: u64, spent: &StatementUsage, run: ExecutionKind) {
        let Some(statistics) = &self.instance.statement_statistics else { return };
        let used = redoubt_exec::usage_for_explain(spent.io_usage);
        let run = StatementExecution {
            resource_usage: [
                used.shared_hit_blocks,
                used.shared_read_blocks,
                used.temp_read_blocks,
                used.temp_written_blocks,
                used.wal_records,
                used.wal_bytes,
                spent.io_usage[redoubt_buffer::UsageCounter::BlockReadUs],
            ],
            user: self.info.user_oid(),
            database: self.info.database,
            execution_ms: spent.execution_time.as_secs_f64() * 1000.0,
            planning_ms: (spent
                .planning_time
                .filter(|_| self.settings.bool(Parameter::PgStatStatementsTrackPlanning)))
            .map(|time| time.as_secs_f64() * 1000.0),
            rows: rows.cast_signed(),
            is_complete: run != ExecutionKind::PartialFetch,
            is_top_level: run != ExecutionKind::Nested,
        };
        statistics.record(text, run, self.settings.bool(Parameter::PgStatStatementsTrackUtility));
    }
}

/// How a statement was executed, for counting it in the statement statistics.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExecutionKind {
    /// A client's statement, or the last fetch from it.
    Complete,
    /// A fetch of some of a statement's rows, other than the last fetch.
    PartialFetch,
    /// A statement inside a routine.
    Nested,
}
