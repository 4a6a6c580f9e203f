//! Times analytic queries on each server under test and checks their results against PostgreSQL's.

use crate::peer::{ServerKind, TestedServer, command_output};
use crate::results::Results;
use redoubt_conformance::{Suite, members};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::path::Path;
use std::process::{Command, Stdio};

/// The statement timeout for each query, in seconds.
const TIMEOUT_SECONDS: u32 = 300;
/// The end of the error message for a query that is forced onto DataFusion but not supported there. A forced query does
/// not fall back to the row executor.
const NOT_SUPPORTED_ERROR_SUFFIX: &str = " in DataFusion is not supported yet";
/// The number of times each query is run on each server.
const ROUNDS: u32 = 3;
/// The number of times each query is run when it is divided among readers. This is higher than `ROUNDS` because one
/// core may be slower than another for seconds at a time.
const READER_ROUNDS: u32 = 7;
/// The names of the runs in which each query is divided among one, two or three readers.
const READER_PASS_NAMES: [&str; 3] = ["one reader", "two readers", "three readers"];

type DataGenerator = dyn Fn(&Path) -> std::io::Result<()>;

/// An analytic benchmark: its tables and its queries.
pub struct Workload {
    /// The workload's name in the results.
    pub name: String,
    /// The SQL that creates the tables.
    pub schema: String,
    /// The table names. Each table is loaded from a CSV file of the same name.
    pub tables: Vec<String>,
    /// The SQL that creates the indexes after the data is loaded.
    pub indexes: String,
    /// Writes the CSV files into a directory.
    pub generate: Box<DataGenerator>,
    /// The queries to time.
    pub queries: Vec<Query>,
    /// A pgbench script that runs 500 times per second during the final timed pass over the queries. It must not change
    /// any query result.
    pub write_script: String,
    /// Whether the data is so large that the multi-process servers are skipped, because loading them would take most of
    /// the time.
    pub is_large: bool,
}

/// One query of a workload.
pub struct Query {
    /// The SQL to time.
    pub text: String,
    /// A query that checks the result, for when ties in the sort order make the returned rows nondeterministic. The row
    /// count and this query's result are then compared instead of the rows.
    pub check_sql: Option<String>,
}

/// The outcome of running one query on one server.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct QueryOutcome {
    /// The name of the server configuration.
    pub peer: String,
    /// The forced value of `redoubt.executor`, or another label that distinguishes this run of the queries from others
    /// on the same server.
    pub executor: Option<String>,
    /// The query's number, starting at 1.
    pub query: u32,
    /// The duration of each run in seconds. Empty if the query failed.
    pub seconds: Vec<f64>,
    /// The failure, if any: an error, or a result that differs from PostgreSQL's.
    pub trouble: Option<String>,
    /// The error message, if the forced executor rejected the query as unsupported and did not run it.
    #[serde(default)]
    pub refused: Option<String>,
}

/// Loads the data and runs all queries on each server in turn. The first server's results are the reference. PostgreSQL
/// may be left out, for example when the data is so large that it would take too long. In that case the runs that force
/// one of Redoubt's executors are skipped too.
pub fn run(
    suite: &Suite,
    peers: &mut [TestedServer],
    workload: &Workload,
    with_readers: bool,
    results: &mut Results,
) -> Result<(), String> {
    let takes_part = |peer: &TestedServer| {
        !workload.is_large || matches!(peer.name, ServerKind::PgSingle | ServerKind::Embedded)
    };
    let all: Vec<&TestedServer> = peers.iter().filter(|peer| takes_part(peer)).collect();
    let Some(first) = all.first() else { return Ok(()) };
    let has_postgres = first.name == ServerKind::PgSingle;
    if !has_postgres {
        results.record_skipped("comparing answers with pg-single's, which does not take part")?;
    }
    if results.has_query_outcomes(&workload.name, &all) {
        return Ok(());
    }
    let dir = first.data_directory.with_file_name("analytics");
    let explain = |error: std::io::Error| format!("{}: {error}", dir.display());
    std::fs::create_dir_all(&dir).and_then(|()| (workload.generate)(&dir)).map_err(explain)?;
    all.iter().try_for_each(|peer| load_workload(suite, peer, workload, &dir))?;
    let home = first.data_directory.with_file_name("readers");
    let mut passes = PassRunner { suite, workload, expected_rows: HashMap::new(), outcomes: Vec::new() };
    for peer in peers.iter_mut().filter(|peer| takes_part(peer)) {
        passes.run_pass(peer, None, ROUNDS);
        if peer.name.is_redoubt() {
            for executor in ["row", "datafusion"].into_iter().filter(|_| has_postgres) {
                passes.run_pass(peer, Some(executor), 1);
            }
            peer.kill_and_start()?;
            peer.wait_until_ready(suite)?;
            passes.run_pass(peer, Some("restarted"), 1);
            passes.run_pass_with_writes(peer, &workload.write_script, &dir)?;
        } else {
            passes.run_pass(peer, Some(NO_WORKERS_PASS_NAME), 1);
        }
    }
    if with_readers {
        passes.run_reader_passes(&home, &dir)?;
    }
    for (seconds, query) in crate::duckdb::measure(&dir, workload, ROUNDS)?.into_iter().zip(1..) {
        passes.outcomes.push(QueryOutcome {
            peer: "duckdb".into(),
            query,
            seconds,
            ..QueryOutcome::default()
        });
    }
    std::fs::remove_dir_all(&dir).map_err(explain)?;
    results.record_query_outcomes(&workload.name, passes.outcomes)
}

/// The name of the run on PostgreSQL without parallel workers. That run is comparable to Redoubt's row executor, which
/// uses one core.
pub const NO_WORKERS_PASS_NAME: &str = "no workers";

/// Runs all queries of a workload, in one pass per server and executor, and collects their outcomes.
struct PassRunner<'a> {
    suite: &'a Suite,
    workload: &'a Workload,
    /// The first result of each query, which later results are compared with.
    expected_rows: HashMap<u32, Vec<String>>,
    outcomes: Vec<QueryOutcome>,
}

impl PassRunner<'_> {
    fn run_pass(&mut self, peer: &TestedServer, kind: Option<&str>, rounds: u32) {
        self.run_passes_interleaved(peer, &[kind], rounds);
    }

    /// Runs all queries under several configurations, alternating between them for each query so that all see the same
    /// machine conditions.
    fn run_passes_interleaved(&mut self, peer: &TestedServer, kinds: &[Option<&str>], rounds: u32) {
        let names: Vec<_> = kinds.iter().flatten().copied().collect();
        eprintln!("{}: {} {}", self.workload.name, peer.name, names.join(", "));
        for query in 1..=self.workload.queries.len() as u32 {
            let new = |kind: &Option<&str>| QueryOutcome {
                peer: peer.name.to_string(),
                executor: kind.map(Into::into),
                query,
                ..QueryOutcome::default()
            };
            let mut all: Vec<_> = kinds.iter().map(new).collect();
            for _ in 0..rounds {
                for answered in all.iter_mut().filter(|one| one.trouble.is_none() && one.refused.is_none()) {
                    let Err(error) = self.run_query(peer, answered) else { continue };
                    let reason =
                        error.lines().find_map(|line| Some(&line[line.find("ERROR:")?..])).unwrap_or(&error);
                    let noted = if reason.contains(NOT_SUPPORTED_ERROR_SUFFIX) {
                        &mut answered.refused
                    } else {
                        &mut answered.trouble
                    };
                    *noted = Some(reason.into());
                }
            }
            self.outcomes.append(&mut all);
        }
    }

    /// Runs all queries on a separate cluster, divided among one, two and three readers. Each reader is pinned to its
    /// own core if there are enough cores.
    fn run_reader_passes(&mut self, home: &Path, dir: &Path) -> Result<(), String> {
        let settings = [format!("--readers={}", READER_PASS_NAMES.len()), "redoubt.metrics_address=".into()];
        let peer = TestedServer::start(ServerKind::MultiProcess, self.suite, home, &settings)?;
        load_workload(self.suite, &peer, self.workload, dir)?;
        peer.run_sql(self.suite, "SET synchronous_commit = remote_apply; CREATE TABLE loaded ()")?;
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        for at in 0..READER_PASS_NAMES.len() {
            let pid = members::member_pid(&home.join("data"), &format!("instance-{}", at + 2));
            command_output(Command::new("taskset").args(["-apc", &(at % cores).to_string(), &pid]))?;
        }
        self.run_passes_interleaved(&peer, &READER_PASS_NAMES.map(Some), READER_ROUNDS);
        drop(peer);
        std::fs::remove_dir_all(home).map_err(|error| format!("{}: {error}", home.display()))
    }

    fn run_pass_with_writes(&mut self, peer: &TestedServer, script: &str, dir: &Path) -> Result<(), String> {
        std::fs::write(dir.join("writes.sql"), script).map_err(|error| error.to_string())?;
        let mut pgbench = self.suite.program_command("pgbench");
        pgbench.args([
            "-n",
            "-c4",
            "-R500",
            "-T86400",
            "-Mprepared",
            "-fwrites.sql",
            "-h127.0.0.1",
            "-Upostgres",
        ]);
        pgbench.arg(format!("-p{}", peer.port())).arg("postgres");
        let mut writer = pgbench
            .current_dir(dir)
            .stdout(Stdio::null())
            .spawn()
            .map_err(|error| format!("pgbench: {error}"))?;
        self.run_pass(peer, Some("writes"), ROUNDS);
        if let Ok(Some(status)) = writer.try_wait() {
            return Err(format!("pgbench has ended early: {status}"));
        }
        writer.kill().and_then(|()| writer.wait()).map(drop).map_err(|error| format!("pgbench: {error}"))
    }

    /// Runs a query once, records the time that psql reports, and checks the result.
    fn run_query(&mut self, peer: &TestedServer, outcome: &mut QueryOutcome) -> Result<(), String> {
        let mut settings = format!("SET statement_timeout = '{TIMEOUT_SECONDS}s'; ");
        if let Some(executor @ ("row" | "datafusion")) = outcome.executor.as_deref() {
            settings.push_str(&format!("SET redoubt.executor = '{executor}'"));
        }
        if outcome.executor.as_deref() == Some(NO_WORKERS_PASS_NAME) {
            settings.push_str("SET max_parallel_workers_per_gather = 0");
        }
        let readers = READER_PASS_NAMES.iter().position(|kind| outcome.executor.as_deref() == Some(kind));
        settings.extend(readers.map(|at| format!("SET redoubt.max_readers_per_query = {}", at + 1)));
        let (mut psql, Query { text, check_sql }) =
            (self.suite.program_command("psql"), &self.workload.queries[outcome.query as usize - 1]);
        psql.args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-c", &settings, "-c", "\\timing", "-c", text])
            .args(peer.psql_arguments())
            // Connect directly to the first reader.
            .args(readers.map(|_| format!("-p{}", peer.port() + 3)));
        let mut rows: Vec<String> = command_output(&mut psql)?.lines().map(str::to_string).collect();
        let time_ms: Option<f64> = rows.pop().and_then(|line| line.split(' ').nth(1)?.parse().ok());
        outcome.seconds.push(time_ms.ok_or("psql has told no time")? / 1000.0);
        if let Some(check) = check_sql {
            if outcome.seconds.len() > 1 || outcome.executor.is_some() {
                return Ok(());
            }
            rows = vec![rows.len().to_string(), peer.run_sql(self.suite, check)?];
        }
        // Rows that tie under ORDER BY may come in any order.
        rows.sort_unstable();
        let expected = self.expected_rows.entry(outcome.query).or_insert_with(|| rows.clone());
        if *expected == rows { Ok(()) } else { Err("another answer than the first peer's".into()) }
    }
}

fn load_workload(suite: &Suite, peer: &TestedServer, workload: &Workload, dir: &Path) -> Result<(), String> {
    peer.run_sql(
        suite,
        &format!("DROP TABLE IF EXISTS {}; {}", workload.tables.join(", "), workload.schema),
    )?;
    for table in &workload.tables {
        let (mut psql, copy) =
            (suite.program_command("psql"), format!("\\copy {table} FROM {table}.csv (FORMAT csv)"));
        let time = command_output(
            psql.args(["-Xq", "-c", "\\timing", "-c", &copy]).args(peer.psql_arguments()).current_dir(dir),
        )?;
        eprintln!("{}: {} has loaded {table}. {time}", workload.name, peer.name);
    }
    peer.run_sql(suite, &workload.indexes)?;
    peer.run_sql(suite, "VACUUM ANALYZE").map(drop)
}
