//! Runs random queries, which Debian's sqlsmith generates from PostgreSQL's catalogs, on both PostgreSQL and Redoubt.
//! Results are not compared, because most depend on times, numbers and row order.

use crate::recording::{Exchange, ExchangeEnd};
use crate::reference::readable_copy;
use crate::regress::SuiteRun;
use crate::server::{redoubt_binary, scratch_dir, unused_port};
use crate::suite::{Suite, fetch_package};
use crate::target::Target;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The sqlsmith program and both servers, which have the tables of the suite's first file and of the random queries.
pub struct Sqlsmith {
    suite: Suite,
    /// The directory into which sqlsmith is unpacked.
    program: PathBuf,
    home: PathBuf,
    postgres: SuiteRun,
    redoubt: SuiteRun,
}

/// The outcome of one query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The query succeeded.
    Succeeded,
    /// The query failed with this SQLSTATE and message.
    Failed(String, String),
    /// The server exited.
    Crashed,
    /// The server did not respond within the time limit.
    Hung,
}

/// The outcomes of the queries of one or more seeds.
#[derive(Default)]
pub struct SqlsmithScore {
    /// The number of queries sent.
    pub total: usize,
    /// The number of queries that succeeded on PostgreSQL.
    pub run_by_postgres: usize,
    /// The number of queries that succeeded on both servers.
    pub run_by_both: usize,
    /// The queries on which Redoubt crashed.
    pub crashes: Vec<String>,
    /// The queries on which Redoubt hung.
    pub hangs: Vec<String>,
    /// The queries that raised `XX000` only in Redoubt, each with the message.
    pub internal_errors: Vec<(String, String)>,
    /// Counts of the features that Redoubt rejected with `0A000` in queries that PostgreSQL runs.
    pub unsupported: BTreeMap<String, usize>,
    /// Counts of other errors in queries that PostgreSQL runs, by SQLSTATE and message.
    pub other_errors: BTreeMap<(String, String), usize>,
}

impl Sqlsmith {
    /// Downloads sqlsmith, starts both servers and creates the tables.
    pub fn start(suite: &Suite) -> Result<Sqlsmith, String> {
        let program = fetch_package("sqlsmith")?;
        let home = scratch_dir("sqlsmith");
        let copy = readable_copy(suite, &home)?;
        let start = |target: Target, name: &str, suite: &Suite| -> Result<SuiteRun, String> {
            let mut run = SuiteRun::start(suite, target, home.join(format!("{name}-output")), "regression")?;
            for first in suite.files()?.iter().take(1) {
                run.run_file(first)?;
            }
            run.sql(crate::TABLES)?;
            Ok(run)
        };
        let target = Target::postgres(&copy, &[], home.join("postgres"), unused_port());
        let postgres = start(target, "postgres", &copy)?;
        let target = Target::redoubt(&copy, redoubt_binary(), home.join("redoubt"), unused_port());
        let redoubt = start(target, "redoubt", &copy)?;
        Ok(Sqlsmith { suite: copy, program, home, postgres, redoubt })
    }

    /// Returns the queries that sqlsmith generates for a seed.
    pub fn queries(&self, seed: u32, count: usize) -> Result<Vec<String>, String> {
        let (port, database) = self.postgres.address();
        let mut command = Command::new(self.program.join("usr/bin/sqlsmith"));
        self.suite.clean_environment(&mut command);
        let libraries = std::fs::read_dir(self.program.join("usr/lib"));
        let libraries = libraries.into_iter().flatten().flatten().map(|entry| entry.path());
        let joined = std::env::join_paths(libraries).map_err(|error| error.to_string())?;
        command.env("LD_LIBRARY_PATH", joined);
        command.arg(format!("--target=host=127.0.0.1 port={port} user=postgres dbname={database}"));
        command.args([format!("--seed={seed}"), format!("--max-queries={count}"), "--dry-run".to_string()]);
        let output = command.output().map_err(|error| format!("sqlsmith: {error}"))?;
        if !output.status.success() {
            return Err(format!("sqlsmith: {}", String::from_utf8_lossy(&output.stderr).trim_end()));
        }
        let text = String::from_utf8_lossy(&output.stdout);
        let queries = text.split(";\n").map(str::trim).filter(|query| !query.is_empty());
        Ok(queries.map(str::to_string).collect())
    }

    /// Runs the queries on both servers and returns the score.
    pub fn run_queries(&mut self, queries: &[String]) -> Result<SqlsmithScore, String> {
        let script = self.home.join("queries.sql");
        let theirs = outcomes(&mut self.postgres, queries, &script)?;
        let ours = outcomes(&mut self.redoubt, queries, &script)?;
        let mut score = SqlsmithScore::default();
        for ((query, theirs), ours) in queries.iter().zip(theirs).zip(ours) {
            score.add(query, &theirs, ours);
        }
        Ok(score)
    }
}

/// Runs the queries on one server, each in a transaction that is rolled back, with sqlsmith's own timeout of one
/// second.
fn outcomes(run: &mut SuiteRun, queries: &[String], script: &Path) -> Result<Vec<Outcome>, String> {
    let mut outcomes = Vec::with_capacity(queries.len());
    while outcomes.len() < queries.len() {
        let mut text =
            String::from("\\o /dev/null\nset statement_timeout = '1s';\nset client_min_messages = error;\n");
        for query in &queries[outcomes.len()..] {
            // Writing to a String cannot fail.
            let _written = writeln!(text, "begin;\n{query};\nrollback;");
        }
        std::fs::write(script, text).map_err(|error| format!("{}: {error}", script.display()))?;
        let before = outcomes.len();
        // The two settings come first, followed by three statements per query.
        let asked = run.run_script(script)?;
        let answers = asked.get(2..).unwrap_or_default().chunks(3).filter_map(|three| three.get(1));
        outcomes.extend(answers.map(outcome));
        if outcomes.len() == before {
            return Err("the server does not answer".to_string());
        }
    }
    Ok(outcomes)
}

fn outcome(exchange: &Exchange) -> Outcome {
    match (exchange.ended, exchange.errors.first()) {
        (ExchangeEnd::Lost, _) => Outcome::Crashed,
        (ExchangeEnd::Hung, _) => Outcome::Hung,
        (_, Some((code, message))) => {
            Outcome::Failed(code.clone(), message.lines().next().unwrap_or_default().to_string())
        }
        (_, None) => Outcome::Succeeded,
    }
}

impl SqlsmithScore {
    /// Adds the outcomes of one query.
    pub fn add(&mut self, query: &str, theirs: &Outcome, ours: Outcome) {
        let they_ran = *theirs == Outcome::Succeeded;
        self.total += 1;
        self.run_by_postgres += usize::from(they_ran);
        match ours {
            Outcome::Succeeded => self.run_by_both += usize::from(they_ran),
            Outcome::Crashed => self.crashes.push(query.to_string()),
            Outcome::Hung => self.hangs.push(query.to_string()),
            Outcome::Failed(code, message) => {
                let theirs_too = matches!(theirs, Outcome::Failed(their_code, _) if *their_code == code);
                if code == "XX000" && !theirs_too {
                    self.internal_errors.push((query.to_string(), message.clone()));
                }
                if they_ran && code == "0A000" {
                    let feature = message.trim_end_matches(" is not supported yet").to_string();
                    *self.unsupported.entry(feature).or_default() += 1;
                } else if they_ran {
                    *self.other_errors.entry((code, message)).or_default() += 1;
                }
            }
        }
    }

    /// Adds another score.
    pub fn merge(&mut self, other: SqlsmithScore) {
        self.total += other.total;
        self.run_by_postgres += other.run_by_postgres;
        self.run_by_both += other.run_by_both;
        self.crashes.extend(other.crashes);
        self.hangs.extend(other.hangs);
        self.internal_errors.extend(other.internal_errors);
        for (feature, count) in other.unsupported {
            *self.unsupported.entry(feature).or_default() += count;
        }
        for (error, count) in other.other_errors {
            *self.other_errors.entry(error).or_default() += count;
        }
    }

    /// Whether there was no crash, hang or internal error, and Redoubt ran at least half of the queries that PostgreSQL
    /// ran.
    pub fn passes(&self) -> bool {
        self.crashes.is_empty()
            && self.hangs.is_empty()
            && self.internal_errors.is_empty()
            && self.run_by_both * 2 >= self.run_by_postgres
    }

    /// Formats the score as text.
    pub fn table(&self) -> String {
        let mut out = format!(
            "{} queries: PostgreSQL runs {}, of which Redoubt runs {}\ncrashes {}, hangs {}, internal errors {}\n",
            self.total,
            self.run_by_postgres,
            self.run_by_both,
            self.crashes.len(),
            self.hangs.len(),
            self.internal_errors.len()
        );
        // Writing to a String cannot fail.
        for query in self.crashes.iter().chain(&self.hangs) {
            let _written = writeln!(out, "CRASH or HANG: {query}");
        }
        for (query, message) in &self.internal_errors {
            let _written = writeln!(out, "XX000 {message}: {query}");
        }
        let _written = writeln!(out, "\nNot supported, in queries that PostgreSQL runs:");
        let mut features: Vec<_> = self.unsupported.iter().collect();
        features.sort_by_key(|(name, count)| (std::cmp::Reverse(**count), *name));
        for (feature, count) in features {
            let _written = writeln!(out, "{count:>6}  {feature}");
        }
        let _written = writeln!(out, "\nOther errors in queries that PostgreSQL runs:");
        let mut others: Vec<_> = self.other_errors.iter().collect();
        others.sort_by_key(|(name, count)| (std::cmp::Reverse(**count), *name));
        for ((code, message), count) in others.into_iter().take(40) {
            let _written = writeln!(out, "{count:>6}  {code}  {message}");
        }
        out
    }

    /// Returns the score as JSON.
    pub fn json(&self) -> Value {
        json!({
            "queries": self.total,
            "run_by_postgresql": self.run_by_postgres,
            "run_by_both": self.run_by_both,
            "crashes": self.crashes.len(),
            "hangs": self.hangs.len(),
            "internal_errors": self.internal_errors.len(),
            "unsupported": self.unsupported,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_are_counted_by_kind() {
        let failed = |code: &str, message: &str| Outcome::Failed(code.to_string(), message.to_string());
        let mut score = SqlsmithScore::default();
        score.add("1", &Outcome::Succeeded, Outcome::Succeeded);
        score.add("2", &Outcome::Succeeded, failed("0A000", "function f is not supported yet"));
        score.add(
            "3",
            &failed("22012", "division by zero"),
            failed("0A000", "function f is not supported yet"),
        );
        assert_eq!((score.total, score.run_by_postgres, score.run_by_both), (3, 2, 1));
        assert_eq!(score.unsupported.get("function f"), Some(&1));
        assert!(score.passes());
        score.add("4", &failed("XX000", "cache lookup failed"), failed("XX000", "cache lookup failed"));
        assert!(score.passes());
        score.add("5", &failed("22012", "division by zero"), failed("XX000", "lost"));
        assert!(!score.passes());
        assert_eq!(score.internal_errors, [("5".to_string(), "lost".to_string())]);
    }
}
