//! Feeds `pg_stat_statements`. Unless `shared_preload_libraries` names it, no clock is read.

use crate::session::Session;
use redoubt_buffer::Usage;
use redoubt_extensions::{StatementRun, StatementStatistics};
use redoubt_statement::nested::Spent;
use redoubt_statement::settings::{Parameter, Settings};
use std::time::Instant;

/// The counters of a server that starts with these settings.
pub(crate) fn if_loaded(settings: &Settings) -> Option<StatementStatistics> {
    let is_loaded = !settings.text(Parameter::SharedPreloadLibraries).is_empty();
    is_loaded.then(|| StatementStatistics::new(settings.int(Parameter::PgStatStatementsMax) as usize))
}

impl Session {
    /// The time and the counters, if the statement that begins now is to be counted.
    pub(crate) fn begin_counting(&self) -> Option<(Instant, Usage)> {
        self.tracks(|level| level != "none").then(|| (Instant::now(), Usage::so_far()))
    }

    pub(crate) fn tracks(&self, is_enough: impl FnOnce(&str) -> bool) -> bool {
        self.instance.statement_statistics.is_some()
            && is_enough(&self.settings.text(Parameter::PgStatStatementsTrack))
    }

    /// Counts a statement that has ended with a command tag.
    pub(crate) fn count_statement(&self, began: Option<(Instant, Usage)>, text: &str, tag: &str) {
        if began.is_some() {
            let rows = tag.rsplit(' ').next().and_then(|rows| rows.parse().ok());
            self.count_fetch(began, text, rows.unwrap_or(0), true);
        }
    }

    /// Counts one Execute of a portal.
    pub(crate) fn count_fetch(
        &self,
        began: Option<(Instant, Usage)>,
        text: &str,
        rows: u64,
        is_complete: bool,
    ) {
        if let Some((began, before)) = began {
            let spent = Spent { time: began.elapsed(), used: Usage::so_far() - before };
            self.count_run(text, rows, &spent, if is_complete { Run::Whole } else { Run::Part });
        }
    }

    pub(crate) fn count_run(&self, text: &str, rows: u64, spent: &Spent, run: Run) {
        let Some(statistics) = &self.instance.statement_statistics else { return };
        let used = redoubt_exec::shown_usage(spent.used);
        let run = StatementRun {
            used: [used.hit, used.read, used.temp_read, used.temp_written, used.wal_records, used.wal_bytes],
            user: self.facts.user_oid(),
            database: self.facts.database,
            time_ms: spent.time.as_secs_f64() * 1000.0,
            rows: rows.cast_signed(),
            is_complete: run != Run::Part,
            is_top_level: run != Run::Nested,
        };
        statistics.count(text, run, self.settings.bool(Parameter::PgStatStatementsTrackUtility));
    }
}

/// What is counted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Run {
    /// A client's statement, or its last fetch.
    Whole,
    /// An earlier fetch.
    Part,
    /// A routine's statement.
    Nested,
}
