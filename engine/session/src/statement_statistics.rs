//! Feeds `pg_stat_statements`. Unless `shared_preload_libraries` names it, no clock is read.

use crate::session::Session;
use redoubt_buffer::Usage;
use redoubt_extensions::{StatementRun, StatementStatistics};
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
        self.instance.statement_statistics.as_ref()?;
        (&*self.settings.text(Parameter::PgStatStatementsTrack) != "none")
            .then(|| (Instant::now(), Usage::so_far()))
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
        let Some(((began, before), statistics)) = began.zip(self.instance.statement_statistics.as_ref())
        else {
            return;
        };
        let (user, database, time_ms) =
            (self.facts.user_oid(), self.facts.database, began.elapsed().as_secs_f64() * 1000.0);
        let used = redoubt_exec::shown_usage(Usage::so_far() - before);
        let used = [used.hit, used.read, used.temp_read, used.temp_written, used.wal_records, used.wal_bytes];
        let run = StatementRun { used, user, database, time_ms, rows: rows.cast_signed(), is_complete };
        statistics.count(text, run, self.settings.bool(Parameter::PgStatStatementsTrackUtility));
    }
}
