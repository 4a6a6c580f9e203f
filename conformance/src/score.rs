//! The conformance score, per file and in total, formatted as a table or as JSON.

use crate::compare::{ExpectedExchange, StatementMatch, compare_runs};
use crate::difference::Difference;
use crate::recording::Exchange;
use crate::regress::{FileRun, SpecRun};
use serde_json::{Value, json};
use std::fmt::Write;

/// One file's result.
pub struct FileScore {
    /// The file's name in the schedule.
    pub name: String,
    /// Whether the output matched one of pg_regress's expected files.
    pub passed: bool,
    /// Whether the test file passed only because it skipped its own tests, whereas on PostgreSQL it ran all of them.
    pub skipped: bool,
    /// The number of statements with the same response as in PostgreSQL.
    pub matched_statements: usize,
    /// The number of statements in PostgreSQL's run.
    pub total_statements: usize,
    /// The kind of difference for each statement whose response differs.
    pub differences: Vec<Difference>,
    /// Whether the server died.
    pub crashed: bool,
    /// Whether a statement timed out.
    pub hung: bool,
    /// The statement and message of each internal error (SQLSTATE XX000) that Redoubt raises and PostgreSQL does not.
    pub internal_errors: Vec<String>,
    /// The number of statements that start in the same transaction state and get the same response as in PostgreSQL,
    /// but end in a different state.
    pub wrong_transaction_states: usize,
    /// The elapsed time in milliseconds.
    pub elapsed_ms: u128,
}

/// The results of one complete run of the suites.
#[derive(Default)]
pub struct Score {
    /// The version of the suite and of PostgreSQL.
    pub version: String,
    /// The commit under test.
    pub commit: String,
    /// The results of the files, in schedule order.
    pub files: Vec<FileScore>,
    /// The name of each isolation spec, and whether it passed.
    pub spec_results: Vec<(String, bool)>,
    /// The number of specs in which the server died.
    pub spec_crashes: usize,
    /// The number of specs that hung.
    pub hung_spec_count: usize,
    /// The number of errors with SQLSTATE XX000 in specs.
    pub spec_internal_errors: usize,
    /// The set-up statements of pg_regress that the server rejected.
    pub failed_set_up_statements: Vec<String>,
}

/// Scores one file, and also returns the comparison result of each statement.
pub fn score_file(run: &FileRun, expected: &[ExpectedExchange]) -> (FileScore, Vec<StatementMatch>) {
    let compared = compare_runs(expected, &run.exchanges);
    let (mut matched_statements, mut wrong_transaction_states, mut internal_errors) = (0, 0, Vec::new());
    let mut differences = Vec::new();
    let mut claimed = vec![false; run.exchanges.len()];
    // Before the first statement, neither server has an open transaction.
    let mut states_agreed = true;
    for (expected, &compared) in expected.iter().zip(&compared) {
        let at = match compared {
            StatementMatch::Same(at) => {
                matched_statements += 1;
                at
            }
            StatementMatch::Differs(at) => {
                differences.push(Difference::classify(&expected.first_recording, &run.exchanges[at]));
                at
            }
            StatementMatch::Missing => {
                states_agreed = false;
                continue;
            }
        };
        claimed[at] = has_internal_error(&expected.first_recording);
        let agree = run.exchanges[at].state == expected.first_recording.state;
        if states_agreed && !agree && matches!(compared, StatementMatch::Same(_)) {
            wrong_transaction_states += 1;
        }
        states_agreed = agree;
    }
    for (exchange, also_theirs) in run.exchanges.iter().zip(claimed) {
        if has_internal_error(exchange) && !also_theirs {
            let message =
                exchange.errors.iter().find(|error| error.0 == "XX000").map_or("", |error| &error.1);
            internal_errors.push(format!("{}: {message}", first_line(&exchange.statement)));
        }
    }
    let missing = compared.iter().filter(|&&compared| compared == StatementMatch::Missing).count();
    // Some files exit early when the server lacks a feature, and that output is among the expected ones. That does not
    // count as a pass if PostgreSQL ran the whole file.
    let skipped = run.passed && missing * 2 > expected.len();
    let score = FileScore {
        name: run.name.clone(),
        passed: run.passed && !skipped,
        skipped,
        matched_statements,
        total_statements: expected.len(),
        differences,
        crashed: run.crashed,
        hung: run.hung,
        internal_errors,
        wrong_transaction_states,
        elapsed_ms: run.elapsed.as_millis(),
    };
    (score, compared)
}

pub(crate) fn has_internal_error(exchange: &Exchange) -> bool {
    exchange.errors.iter().any(|error| error.0 == "XX000")
}

fn first_line(text: &str) -> &str {
    text.lines().find(|line| !line.trim().is_empty()).unwrap_or_default().trim()
}

impl Score {
    /// Adds the result of an isolation spec.
    pub fn add_spec(&mut self, run: &SpecRun) {
        self.spec_results.push((run.name.clone(), run.passed));
        self.spec_crashes += usize::from(run.crashed);
        self.hung_spec_count += usize::from(run.hung);
        self.spec_internal_errors +=
            run.exchanges.iter().filter(|exchange| has_internal_error(exchange)).count();
    }

    /// Returns the number of files that pass.
    pub fn files_passed(&self) -> usize {
        self.files.iter().filter(|file| file.passed).count()
    }

    /// Returns the number of specs that pass.
    pub fn specs_passed(&self) -> usize {
        self.spec_results.iter().filter(|spec| spec.1).count()
    }

    /// Returns the number of matching statements and the total number of statements.
    pub fn statement_counts(&self) -> (usize, usize) {
        self.files
            .iter()
            .fold((0, 0), |sum, file| (sum.0 + file.matched_statements, sum.1 + file.total_statements))
    }

    fn sum_over_files(&self, of: impl Fn(&FileScore) -> usize) -> usize {
        self.files.iter().map(of).sum()
    }

    /// Returns the number of differing responses of each kind.
    fn difference_counts(&self) -> [(&'static str, usize); Difference::ALL.len()] {
        Difference::ALL.map(|kind| {
            (
                kind.name(),
                self.sum_over_files(|file| file.differences.iter().filter(|found| **found == kind).count()),
            )
        })
    }

    /// Returns the number of crashes in files and specs.
    pub fn crash_count(&self) -> usize {
        self.sum_over_files(|file| usize::from(file.crashed)) + self.spec_crashes
    }

    /// Returns the number of hangs in files and specs.
    pub fn hang_count(&self) -> usize {
        self.sum_over_files(|file| usize::from(file.hung)) + self.hung_spec_count
    }

    /// Returns the number of internal errors (SQLSTATE XX000) in files and specs.
    pub fn internal_error_count(&self) -> usize {
        self.sum_over_files(|file| file.internal_errors.len()) + self.spec_internal_errors
    }

    /// Returns the totals and the result of every file and spec as JSON.
    pub fn to_json(&self) -> Value {
        let (matched, total) = self.statement_counts();
        let files: Vec<Value> = self.files.iter().map(file_json).collect();
        let specs: Vec<Value> =
            self.spec_results.iter().map(|(name, passed)| json!({"name": name, "passed": passed})).collect();
        json!({
            "suite": self.version,
            "commit": self.commit,
            "files_passed": self.files_passed(),
            "files_total": self.files.len(),
            "statements_matched": matched,
            "statements_total": total,
            "differences": Value::from_iter(self.difference_counts()),
            "specs_passed": self.specs_passed(),
            "specs_total": self.spec_results.len(),
            "crashes": self.crash_count(),
            "hangs": self.hang_count(),
            "internal_errors": self.internal_error_count(),
            "wrong_transaction_states": self.sum_over_files(|file| file.wrong_transaction_states),
            "refused_set_up": self.failed_set_up_statements,
            "files": files,
            "specs": specs,
        })
    }

    /// Formats the score as a table for the terminal.
    pub fn format_table(&self) -> String {
        let mut out = String::new();
        for file in &self.files {
            let share = percent(file.matched_statements, file.total_statements);
            let verdict = match (file.passed, file.skipped) {
                (true, _) => "passed",
                (false, true) => "skips itself",
                (false, false) => "",
            };
            let trouble = [
                (file.crashed, " CRASH"),
                (file.hung, " HANG"),
                (!file.internal_errors.is_empty(), " XX000"),
            ];
            let trouble: String = trouble.iter().filter(|(is, _)| *is).map(|(_, name)| *name).collect();
            // Writing to a String cannot fail.
            let _written = writeln!(
                out,
                "{:<24} {:>5} / {:>5}  {share:>5.1} %  {:>6.1} s  {verdict}{trouble}",
                file.name,
                file.matched_statements,
                file.total_statements,
                file.elapsed_ms as f64 / 1000.0,
            );
        }
        let (matched, total) = self.statement_counts();
        let _written = write!(
            out,
            "\nPostgreSQL's suite {} against {}\nfiles       {:>6} / {:>6}\n\
             statements  {matched:>6} / {total:>6}  ({:.1} %)\n\
             specs       {:>6} / {:>6}\ncrashes {}, hangs {}, internal errors {}, wrong transaction states {}\n",
            self.version,
            self.commit,
            self.files_passed(),
            self.files.len(),
            percent(matched, total),
            self.specs_passed(),
            self.spec_results.len(),
            self.crash_count(),
            self.hang_count(),
            self.internal_error_count(),
            self.sum_over_files(|file| file.wrong_transaction_states),
        );
        let differences = self.difference_counts().map(|(name, count)| format!("{name} {count}"));
        out + &format!("differences: {}\n", differences.join(", "))
    }
}

fn file_json(file: &FileScore) -> Value {
    json!({
        "name": file.name, "passed": file.passed, "skipped": file.skipped, "matched": file.matched_statements, "total": file.total_statements,
        "crashed": file.crashed, "hung": file.hung, "internal_errors": file.internal_errors,
    })
}

pub(crate) fn percent(part: usize, whole: usize) -> f64 {
    if whole == 0 { 0.0 } else { 100.0 * part as f64 / whole as f64 }
}
