//! `ON_ERROR ignore`: counts and skips rows with a value that is invalid for its column's type.

use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Env;

const SKIP_REASON_TEXT: &str = "due to data type incompatibility";

/// The value of the LOG_VERBOSITY option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verbosity {
    Silent,
    /// Emit one notice with the number of skipped rows.
    Default,
    /// Emit a notice for each skipped row, in addition to the notice that gives the number of skipped rows.
    Verbose,
}

impl Verbosity {
    pub(super) fn keywords() -> &'static [(&'static str, Verbosity)] {
        let all: &[_] = &[("silent", Self::Silent), ("default", Self::Default), ("verbose", Self::Verbose)];
        redoubt_version::Behavior::CopySilentVerbosity.select_if_enabled(all, &all[1..])
    }
}

#[derive(Clone, Debug)]
pub(super) struct SkippedRows {
    /// The value of the REJECT_LIMIT option.
    reject_limit: Option<u64>,
    verbosity: Verbosity,
    skipped_count: u64,
}

impl SkippedRows {
    pub(super) fn new(reject_limit: Option<u64>, verbosity: Verbosity) -> SkippedRows {
        SkippedRows { reject_limit, verbosity, skipped_count: 0 }
    }

    /// Counts a row skipped by `ON_ERROR ignore`. `location` describes its line, column and value.
    pub(super) fn record_skipped_row(&mut self, table: &str, location: &str, env: &dyn Env) -> PgResult<()> {
        self.skipped_count += 1;
        if self.verbosity == Verbosity::Verbose {
            env.send_notice(
                build_notice(format!("skipping row {SKIP_REASON_TEXT} at {location}"))
                    .context(format!("COPY {table}")),
            );
        }
        let Some(limit) = self.reject_limit.filter(|limit| self.skipped_count > *limit) else {
            return Ok(());
        };
        Err(PgError::new(
            code::INVALID_TEXT_REPRESENTATION,
            format!("skipped more than REJECT_LIMIT ({limit}) rows {SKIP_REASON_TEXT}"),
        ))
    }

    pub(super) fn report_total(&self, env: &dyn Env) {
        if self.skipped_count > 0 && self.verbosity != Verbosity::Silent {
            let rows = if self.skipped_count == 1 { "row was" } else { "rows were" };
            env.send_notice(build_notice(format!(
                "{} {rows} skipped {SKIP_REASON_TEXT}",
                self.skipped_count
            )));
        }
    }
}

fn build_notice(message: String) -> PgError {
    PgError::report(Severity::Notice, code::SUCCESSFUL_COMPLETION, message)
}
