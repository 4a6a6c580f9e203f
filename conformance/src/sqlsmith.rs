//! Runs random queries, which Debian's sqlsmith generates from PostgreSQL's catalogs, on both PostgreSQL and Redoubt.
//! Results are not compared, because most depend on times, numbers and row order.

use crate::recording::{Exchange, ExchangeEnd};
use crate::reference::copy_suite_for_postgres_user;
use crate::regress::SuiteRun;
use crate::server::{redoubt_binary, scratch_dir, unused_port};
use crate::suite::{Suite, fetch_package};
use crate::target::TestServer;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The sqlsmith program and both servers. The servers have the tables that the regression suite's first file creates,
/// and those of the random query generator.
pub struct Sqlsmith {
    suite: Suite,
    /// The directory into which sqlsmith is unpacked.
    install_dir: PathBuf,
    work_dir: PathBuf,
    postgres: SuiteRun,
    redoubt: SuiteRun,
}

/// The outcome of one query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryOutcome {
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
    pub query_count: usize,
    /// The number of queries that succeeded on PostgreSQL.
    pub postgres_success_count: usize,
    /// The number of queries that succeeded on both servers.
    pub both_success_count: usize,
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
        let install_dir = fetch_package("sqlsmith")?;
        let work_dir = scratch_dir("sqlsmith");
        let copy = copy_suite_for_postgres_user(suite, &work_dir)?;
        let start = |target: TestServer, name: &str, suite: &Suite| -> Result<SuiteRun, String> {
            let mut run =
                SuiteRun::start(suite, target, work_dir.join(format!("{name}-output")), "regression")?;
            for first in suite.regress_files()?.iter().take(1) {
                run.run_file(first)?;
            }
            run.run_sql(crate::CREATE_TABLES_SQL)?;
            Ok(run)
        };
        let target = TestServer::postgres(&copy, &[], work_dir.join("postgres"), unused_port());
        let postgres = start(target, "postgres", &copy)?;
        let target = TestServer::redoubt(&copy, redoubt_binary(), work_dir.join("redoubt"), unused_port());
        let redoubt = start(target, "redoubt", &copy)?;
        Ok(Sqlsmith { suite: copy, install_dir, work_dir, postgres, redoubt })
    }

    /// Returns the queries that sqlsmith generates for a seed.
    pub fn generate_queries(&self, seed: u32, count: usize) -> Result<Vec<String>, String> {
        let (port, database) = self.postgres.address();
        let mut command = Command::new(self.install_dir.join("usr/bin/sqlsmith"));
        self.suite.clean_environment(&mut command);
        let libraries = std::fs::read_dir(self.install_dir.join("usr/lib"));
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
        let script = self.work_dir.join("queries.sql");
        let theirs = collect_outcomes(&mut self.postgres, queries, &script)?;
        let ours = collect_outcomes(&mut self.redoubt, queries, &script)?;
        let mut score = SqlsmithScore::default();
        for ((query, theirs), ours) in queries.iter().zip(theirs).zip(ours) {
            score.add(query, &theirs, ours);
        }
        Ok(score)
    }
}

/// Runs the queries on one server, each in a transaction that is rolled back, with sqlsmith's own timeout of one
/// second.
fn collect_outcomes(
    run: &mut SuiteRun,
    queries: &[String],
    script: &Path,
) -> Result<Vec<QueryOutcome>, String> {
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
        outcomes.extend(answers.map(classify_exchange));
        if outcomes.len() == before {
            return Err("the server does not answer".to_string());
        }
    }
    Ok(outcomes)
}

fn classify_exchange(exchange: &Exchange) -> QueryOutcome {
    match (exchange.ended, exchange.errors.first()) {
        (ExchangeEnd::Lost, _) => QueryOutcome::Crashed,
        (ExchangeEnd::Hung, _) => QueryOutcome::Hung,
        (_, Some((code, message))) => {
            QueryOutcome::Failed(code.clone(), message.lines().next().unwrap_or_default().to_string())
        }
        (_, None) => QueryOutcome::Succeeded,
    }
}

impl SqlsmithScore {
    /// Adds the outcomes of one query.
    pub fn add(&mut self, query: &str, theirs: &QueryOutcome, ours: QueryOutcome) {
        let they_ran = *theirs == QueryOutcome::Succeeded;
        self.query_count += 1;
        self.postgres_success_count += usize::from(they_ran);
        match ours {
            QueryOutcome::Succeeded => self.both_success_count += usize::from(they_ran),
            QueryOutcome::Crashed => self.crashes.push(query.to_string()),
            QueryOutcome::Hung => self.hangs.push(query.to_string()),
            QueryOutcome::Failed(code, message) => {
                let theirs_too = matches!(theirs, QueryOutcome::Failed(their_code, _) if *their_code == code);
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
        self.query_count += other.query_count;
        self.postgres_success_count += other.postgres_success_count;
        self.both_success_count += other.both_success_count;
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
            && self.both_success_count * 2 >= self.postgres_success_count
    }

    /// Formats the score as text.
    pub fn format_table(&self) -> String {
        let mut out = format!(
            "{} queries: PostgreSQL runs {}, of which Redoubt runs {}\ncrashes {}, hangs {}, internal errors {}\n",
            self.query_count,
            self.postgres_success_count,
            self.both_success_count,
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
    pub fn to_json(&self) -> Value {
        json!({
            "queries": self.query_count,
            "run_by_postgresql": self.postgres_success_count,
            "run_by_both": self.both_success_count,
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
        let failed = |code: &str, message: &str| QueryOutcome::Failed(code.to_string(), message.to_string());
        let mut score = SqlsmithScore::default();
        score.add("1", &QueryOutcome::Succeeded, QueryOutcome::Succeeded);
        score.add("2", &QueryOutcome::Succeeded, failed("0A000", "function f is not supported yet"));
        score.add(
            "3",
            &failed("22012", "division by zero"),
            failed("0A000", "function f is not supported yet"),
        );
        assert_eq!((score.query_count, score.postgres_success_count, score.both_success_count), (3, 2, 1));
        assert_eq!(score.unsupported.get("function f"), Some(&1));
        assert!(score.passes());
        score.add("4", &failed("XX000", "cache lookup failed"), failed("XX000", "cache lookup failed"));
        assert!(score.passes());
        score.add("5", &failed("22012", "division by zero"), failed("XX000", "lost"));
        assert!(!score.passes());
        assert_eq!(score.internal_errors, [("5".to_string(), "lost".to_string())]);
    }
}
