//! Log entries for statements, their durations and their temporary files.

use super::make_log_report;
use crate::session::Session;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::timestamp;
use redoubt_sql::tree::{Statement, StatementKind, UtilityStatement};
use redoubt_statement::settings::Parameter;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8};

const LOG_STATEMENTS_BIT: u8 = 1;
const LOG_TEMP_FILES_BIT: u8 = 2;
/// The length of the longest query text that is searched for an EXECUTE in order to log its PREPARE. Parsing a longer
/// text could consume a cancel request that is meant for the statement.
const MAX_EXECUTE_SEARCH_BYTES: usize = 64 << 10;

/// The name and the parameter values of an extended-protocol statement, as they appear in the log.
type BindLogInfo = (String, Option<String>);

/// A session's statement logging state. Only the session's own thread uses it.
#[derive(Default)]
pub(super) struct StatementLogState {
    /// A bit mask of [`LOG_STATEMENTS_BIT`] and [`LOG_TEMP_FILES_BIT`] that says which kinds of logging the settings
    /// may require. While it is 0, statements skip all other logging checks.
    enabled_logging_mask: AtomicU8,
    /// Whether `log_transaction_sample_rate` selected the current transaction for logging. `sample_decided_at_us` is
    /// the timestamp of the message at which that was decided.
    is_sampled: AtomicBool,
    sample_decided_at_us: AtomicI64,
    /// When the last logged duration ended. If an Execute directly follows its Bind, its duration is measured from this
    /// time, because that Execute has no arrival time of its own.
    last_duration_end_us: AtomicI64,
}

/// The levels of `log_statement`. Each level includes the ones before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum LogStatementLevel {
    Ddl,
    Mod,
    All,
}

/// Returns true with probability `rate`. It does not use the session's random generator, whose sequence must stay as
/// `setseed` left it.
fn sample_at_rate(rate: f64) -> bool {
    rate > 0.0 && f64::from(RandomState::new().hash_one(0) as u32) < rate * (f64::from(u32::MAX) + 1.0)
}

impl Session {
    /// Whether the settings could cause any statement to be logged.
    #[inline]
    pub(crate) fn may_log_statements(&self) -> bool {
        self.log_context.statement_log_state.enabled_logging_mask.load(Relaxed) & LOG_STATEMENTS_BIT != 0
    }

    /// Runs a client's statement, and logs it as the settings require.
    #[inline]
    pub(crate) fn run_with_logging(
        &mut self,
        text: &str,
        bound: Option<&BindLogInfo>,
        run: impl FnOnce(&mut Session) -> PgResult<()>,
    ) -> PgResult<()> {
        let is_logged = self.may_log_statements() && self.log_statement_start(text, bound)?;
        run(self)?;
        if self.log_context.statement_log_state.enabled_logging_mask.load(Relaxed) != 0 {
            self.log_temporary_files();
            self.log_duration(is_logged, |before| self.statement_log_report(before, text, bound));
        }
        Ok(())
    }

    /// Logs the duration of a Parse.
    #[cold]
    pub(crate) fn log_parse(&self, name: &str, text: &str) {
        let name = if name.is_empty() { "<unnamed>" } else { name };
        self.log_phase_duration("PARSE", |before| make_log_report(format!("{before}parse {name}: {text}")));
    }

    /// Logs the duration of a Bind, and returns the information needed to log its Execute.
    #[cold]
    pub(crate) fn log_bind(
        &self,
        name: &str,
        portal: &str,
        text: &str,
        parameters: Option<String>,
    ) -> BindLogInfo {
        let name = if name.is_empty() { "<unnamed>" } else { name };
        let name = if portal.is_empty() { name.to_string() } else { format!("{name}/{portal}") };
        self.log_phase_duration("BIND", |before| {
            parameters.iter().fold(make_log_report(format!("{before}bind {name}: {text}")), PgError::detail)
        });
        (name, parameters)
    }

    /// Logs the temporary files that have been removed since the last call. Other threads may have removed them.
    #[cold]
    pub(crate) fn log_temporary_files(&self) {
        if self.log_context.statement_log_state.enabled_logging_mask.load(Relaxed) & LOG_TEMP_FILES_BIT == 0 {
            return;
        }
        for (name, bytes) in self.state.work_space.take_removed_files() {
            let report = make_log_report(format!("temporary file: path \"pgsql_tmp/{name}\", size {bytes}"));
            match self.has_client {
                true => self.emit_notice_for_statement(&report, &self.last_query_text()),
                false => self.log(&report, &self.last_query_text()),
            }
        }
    }

    pub(super) fn apply_statement_logging(&self) {
        let (state, settings) = (&self.log_context.statement_log_state, self.settings.borrow());
        let has_statements = settings.text(Parameter::LogStatement) != "none"
            || settings.bool(Parameter::LogDuration)
            || settings.int(Parameter::LogMinDurationStatement) >= 0
            || settings.int(Parameter::LogMinDurationSample) >= 0
            || settings.real(Parameter::LogTransactionSampleRate) > 0.0
            || state.is_sampled.load(Relaxed);
        let least_bytes = u64::try_from(settings.int(Parameter::LogTempFiles)).ok().map(|kib| kib * 1024);
        drop(settings);
        if least_bytes.is_some() || state.enabled_logging_mask.load(Relaxed) & LOG_TEMP_FILES_BIT != 0 {
            self.log_temporary_files();
            self.state.work_space.track_temp_file_removals(least_bytes);
        }
        let files = if least_bytes.is_some() { LOG_TEMP_FILES_BIT } else { 0 };
        state
            .enabled_logging_mask
            .store(if has_statements { LOG_STATEMENTS_BIT | files } else { files }, Relaxed);
    }

    /// If the current client message begins a transaction, decides by `log_transaction_sample_rate` whether all of that
    /// transaction's statements are logged.
    fn sample_transaction(&self) {
        let (state, now_us) = (&self.log_context.statement_log_state, self.info.statement_timestamp_us);
        let begins = self.is_between_transactions() || self.info.transaction_timestamp_us.get() == now_us;
        if begins && state.sample_decided_at_us.swap(now_us, Relaxed) != now_us {
            let is_sampled = sample_at_rate(self.settings.real(Parameter::LogTransactionSampleRate));
            if state.is_sampled.swap(is_sampled, Relaxed) && !is_sampled {
                self.apply_statement_logging();
            }
        }
    }

    /// Logs a statement before it runs if `log_statement` requires it, and returns whether it did.
    #[cold]
    fn log_statement_start(&self, text: &str, bound: Option<&BindLogInfo>) -> PgResult<bool> {
        self.sample_transaction();
        let is_logged = self.should_log_text(text)?;
        if is_logged {
            let idle = if self.is_between_transactions() { "idle" } else { "idle in transaction" };
            let report = self.statement_log_report("", text, bound);
            self.log_context.with_phase_label(bound.is_none().then_some(idle), || {
                self.emit_notice_for_statement(&report, "")
            });
        }
        Ok(is_logged)
    }

    fn log_phase_duration(&self, phase: &'static str, with_text: impl FnOnce(&str) -> PgError) {
        self.sample_transaction();
        self.log_context.with_phase_label(Some(phase), || self.log_duration(false, with_text));
    }

    /// Logs a statement's duration. If the statement's text has been logged already (`is_logged`), only the duration is
    /// written. Otherwise `with_text` builds the log message by appending the text to the prefix that it is given.
    #[cold]
    fn log_duration(&self, is_logged: bool, with_text: impl FnOnce(&str) -> PgError) {
        if !self.may_log_statements() {
            return;
        }
        let (state, now_us) = (&self.log_context.statement_log_state, timestamp::now_us());
        let took_us = (now_us
            - state.last_duration_end_us.swap(now_us, Relaxed).max(self.info.statement_timestamp_us))
        .max(0);
        let exceeds = |least| (0..=took_us / 1000).contains(&self.settings.int(least));
        let is_chosen = exceeds(Parameter::LogMinDurationStatement)
            || state.is_sampled.load(Relaxed)
            || (exceeds(Parameter::LogMinDurationSample)
                && sample_at_rate(self.settings.real(Parameter::LogStatementSampleRate)));
        let duration = || format!("duration: {:.3} ms", took_us as f64 / 1e3);
        if is_chosen && !is_logged {
            self.emit_notice_for_statement(&with_text(&(duration() + "  ")), "");
        } else if is_chosen || self.settings.bool(Parameter::LogDuration) {
            self.emit_notice_for_statement(&make_log_report(duration()), "");
        }
    }

    fn statement_log_report(&self, before: &str, text: &str, bound: Option<&BindLogInfo>) -> PgError {
        let (message, detail) = match bound {
            None => (format!("{before}statement: {text}"), self.execute_log_detail(text)),
            Some((name, parameters)) => (format!("{before}execute {name}: {text}"), parameters.clone()),
        };
        detail.into_iter().fold(make_log_report(message), PgError::detail)
    }

    /// Finds the first EXECUTE in `text`, and returns the text of the PREPARE that created the statement it runs.
    fn execute_log_detail(&self, text: &str) -> Option<String> {
        if text.len() > MAX_EXECUTE_SEARCH_BYTES {
            return None;
        }
        text.as_bytes().windows("execute".len()).find(|word| word.eq_ignore_ascii_case(b"execute"))?;
        redoubt_sql::parse(text).ok()?.iter().find_map(|statement| {
            let StatementKind::Utility(utility) = &statement.kind else { return None };
            let UtilityStatement::Execute(execute) = &**utility else { return None };
            Some(format!("prepare: {}", self.find_prepared(execute.name.as_str()).ok()?.text))
        })
    }

    fn should_log_text(&self, text: &str) -> PgResult<bool> {
        let level = match &*self.settings.text(Parameter::LogStatement) {
            "none" => return Ok(false),
            "all" => return Ok(true),
            "ddl" => LogStatementLevel::Ddl,
            _ => LogStatementLevel::Mod,
        };
        match redoubt_sql::parse(text) {
            Ok(statements) => Ok(statements.iter().any(|statement| self.log_level_of(statement) <= level)),
            // A cancel or an out-of-memory error may not recur, and the statement would then run without being logged.
            Err(error) if matches!(error.code().as_str().get(..2), Some("53" | "57")) => Err(error),
            Err(_) => Ok(false),
        }
    }

    fn log_level_of(&self, statement: &Statement) -> LogStatementLevel {
        use UtilityStatement as U;
        let utility = match &statement.kind {
            StatementKind::Utility(utility) => utility,
            StatementKind::Query(_) => return LogStatementLevel::All,
            _ => return LogStatementLevel::Mod,
        };
        match &**utility {
            U::Truncate { .. } => LogStatementLevel::Mod,
            U::Copy(copy) if copy.is_from => LogStatementLevel::Mod,
            U::Prepare { statement, .. } => self.log_level_of(statement),
            U::Explain(explain) if crate::explain::is_analyze(explain) => {
                self.log_level_of(&explain.statement)
            }
            U::Execute(execute) => {
                let prepared = self
                    .find_prepared(execute.name.as_str())
                    .ok()
                    .filter(|prepared| prepared.plannable_tree.is_some());
                if prepared.is_some_and(|prepared| !prepared.is_query()) {
                    LogStatementLevel::Mod
                } else {
                    LogStatementLevel::All
                }
            }
            U::AlterSystem(_) | U::Cluster { .. } | U::Repack(_) => LogStatementLevel::Ddl,
            other if crate::utility::is_non_ddl(other) => LogStatementLevel::All,
            _ => LogStatementLevel::Ddl,
        }
    }
}
