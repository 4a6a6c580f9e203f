//! Benchmarks outside the matrix of loads, protocols and client counts, mostly of Redoubt's own features. A scenario
//! runs only when `--only` names it.

mod archive;
mod bulk;
mod cores;
mod costs;
mod hnsw;
mod import;
mod mixed;
mod pair;
mod postgis;
mod readers;
mod serverless;
mod storage;
mod volume;
mod wide;
mod zones;

use crate::peer::{ServerKind, TestedServer, command_output};
use crate::pgbench;
use crate::processes::{OwnedProcess, kill_on_parent_exit_command};
use crate::statistics::percentile;
use redoubt_conformance::members::{self, is_running};
use redoubt_conformance::{PsqlSession, Server, Suite, redoubt_binary};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// All scenarios.
pub const SCENARIOS: [Scenario; 14] = [
    archive::SCENARIO,
    bulk::SCENARIO,
    cores::SCENARIO,
    costs::SCENARIO,
    hnsw::SCENARIO,
    import::SCENARIO,
    mixed::SCENARIO,
    postgis::SCENARIO,
    readers::SCENARIO,
    serverless::SCENARIO,
    storage::SCENARIO,
    volume::SCENARIO,
    wide::SCENARIO,
    zones::SCENARIO,
];

const TPCB_OPTION: &str = "--builtin=tpcb-like";
const SELECT_ONLY_OPTION: &str = "--builtin=select-only";
const POINT_QUERY: &str = "SELECT FROM pgbench_accounts WHERE aid = 1";
const TIMEOUT: Duration = Duration::from_secs(120);

/// A named benchmark that takes its own series of measurements, and runs only on request.
pub struct Scenario {
    /// The scenario's name on the command line and in the results.
    pub name: &'static str,
    /// The default size, which the command line can override.
    pub default_size: ScenarioSize,
    measure: fn(&mut ScenarioRun<'_>) -> Result<(), String>,
}

/// The duration, number of rounds and data size of a scenario.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ScenarioSize {
    /// The duration of one load run.
    pub seconds: u32,
    /// How many times the main measurement is repeated.
    pub rounds: u32,
    /// pgbench's scale factor.
    pub scale: u32,
}

/// The results of one scenario.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ScenarioResults {
    scenario: String,
    size: ScenarioSize,
    /// The values of each metric, whose name ends with its unit. A metric that was measured several times has several
    /// values.
    figures: Vec<(String, Vec<f64>)>,
    /// The measurements that could not be taken, each with the reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<String>,
}

impl Scenario {
    /// Returns the version of PostgreSQL that the scenario needs, if it does not work with every one.
    pub fn required_postgres_version(&self) -> Option<u32> {
        match self.name {
            // Their peers are built for Debian's PostgreSQL.
            "hnsw" | "import" | "postgis" => Some(15),
            "wide" => Some(18),
            _ => None,
        }
    }

    /// Runs the scenario with its servers under `home`, and prints each metric as it is measured.
    pub fn run(
        &self,
        suite: &Suite,
        home: &Path,
        size: ScenarioSize,
        server_kinds: &[ServerKind],
        job_pattern: &str,
    ) -> Result<ScenarioResults, String> {
        println!("{}: scale {}, {} rounds, loads of {} s", self.name, size.scale, size.rounds, size.seconds);
        let mut run = ScenarioRun {
            suite,
            home: &home.join(self.name),
            size,
            server_kinds,
            job_pattern,
            metrics: Vec::new(),
            skipped: Vec::new(),
        };
        create_dir(run.home)?;
        (self.measure)(&mut run)?;
        remove_dir(run.home)?;
        Ok(ScenarioResults { scenario: self.name.into(), size, figures: run.metrics, skipped: run.skipped })
    }
}

struct ScenarioRun<'a> {
    suite: &'a Suite,
    home: &'a Path,
    /// The server configurations selected on the command line, for scenarios that compare them.
    server_kinds: &'a [ServerKind],
    /// Selects among the jobs of the scenario `wide`.
    job_pattern: &'a str,
    size: ScenarioSize,
    metrics: Vec<(String, Vec<f64>)>,
    skipped: Vec<String>,
}

impl ScenarioRun<'_> {
    fn record_metric(&mut self, name: &str, values: &[f64]) {
        let shown: Vec<String> = values
            .iter()
            .map(|value| format!("{value:.*}", if value.abs() < 10.0 { 2 } else { 1 }))
            .collect();
        println!("  {name}: {}", shown.join("; "));
        self.metrics.push((name.into(), values.to_vec()));
    }

    fn record_skipped(&mut self, what: &str, reason: &str) {
        println!("  SKIPPED: {what}: {reason}");
        self.skipped.push(format!("{what}: {reason}"));
    }

    fn record_percentiles(&mut self, name: &str, mut samples_us: Vec<u64>) {
        samples_us.sort_unstable();
        let values = [50.0, 99.0].map(|share| percentile(&samples_us, share) as f64 / 1000.0);
        self.record_metric(&format!("{name}, median and p99, ms"), &values);
    }

    fn record_duration<T>(
        &mut self,
        name: &str,
        work: impl FnOnce(&Self) -> Result<T, String>,
    ) -> Result<T, String> {
        let started = Instant::now();
        let result = work(self)?;
        self.record_metric(&format!("{name}, ms"), &[started.elapsed().as_secs_f64() * 1000.0]);
        Ok(result)
    }

    /// Starts a server on the directory `<name>/data`, which may already exist.
    fn start_server(&self, kind: ServerKind, name: &str, settings: &[&str]) -> Result<TestedServer, String> {
        let settings = settings.iter().chain(&["redoubt.metrics_address="]).map(ToString::to_string);
        TestedServer::start(kind, self.suite, &self.home.join(name), &settings.collect::<Vec<_>>())
    }

    /// Starts a server and fills pgbench's tables.
    fn start_with_pgbench_tables(
        &self,
        kind: ServerKind,
        name: &str,
        settings: &[&str],
    ) -> Result<TestedServer, String> {
        let peer = self.start_server(kind, name, settings)?;
        pgbench::load_tables(self.suite, &peer, self.size.scale).map(|_| peer)
    }

    /// Runs the `redoubt` binary with space-separated arguments. Paths are relative to `home`.
    fn run_redoubt(&self, arguments: &str) -> Result<String, String> {
        let binary = std::path::absolute(redoubt_binary()).map_err(|error| error.to_string())?;
        command_output(Command::new(binary).current_dir(self.home).args(arguments.split(' ')))
    }

    fn client_command(&self, program: &str, port: u16) -> Command {
        let mut command = kill_on_parent_exit_command();
        self.suite.clean_environment(command.arg(self.suite.program_command(program).get_program()));
        command.env("PGDATABASE", "postgres").args(["-h127.0.0.1", "-Upostgres", &format!("-p{port}")]);
        command
    }

    fn run_sql(&self, port: u16, sql: &str) -> Result<String, String> {
        command_output(self.client_command("psql", port).args(["-XAtqc", sql]))
    }

    /// Returns a pgbench command with eight clients and prepared statements. A `-T` in `options` overrides the
    /// scenario's duration.
    fn pgbench_command(&self, port: u16, options: &[&str]) -> Command {
        let mut command = self.client_command("pgbench", port);
        command.args(["-n", "-Mprepared", "-c8", "-j2", &format!("-T{}", self.size.seconds)]).args(options);
        command
    }

    fn measure_tps(&self, port: u16, options: &[&str]) -> Result<f64, String> {
        self.run_load(port, options).map(|run| run.tps)
    }

    fn run_load(&self, port: u16, options: &[&str]) -> Result<crate::measurement::LoadReport, String> {
        let run = pgbench::parse(&command_output(&mut self.pgbench_command(port, options))?)?;
        if run.failed_transactions == 0 {
            Ok(run)
        } else {
            Err(format!("{} transactions failed", run.failed_transactions))
        }
    }

    /// Runs pgbench like `run_load`, and also measures latencies.
    fn run_load_with_latencies(
        &self,
        port: u16,
        options: &[&str],
    ) -> Result<crate::measurement::LoadReport, String> {
        let logs = self.home.join("latencies");
        create_dir(&logs)?;
        let mut run = self
            .run_load(port, &[options, &["-l", &format!("--log-prefix={}/log", logs.display())]].concat())?;
        let mut latencies_us = pgbench::read_latencies(&logs)?;
        latencies_us.sort_unstable();
        run.latency_percentiles_ms =
            [50.0, 95.0, 99.0].map(|share| percentile(&latencies_us, share) as f64 / 1000.0);
        remove_dir(&logs).map(|()| run)
    }

    /// Runs TPC-B in the background until the returned process is dropped.
    fn start_background_load(&self, port: u16) -> Result<OwnedProcess, String> {
        OwnedProcess::start(
            self.pgbench_command(port, &[TPCB_OPTION, "-T86400"]),
            &self.home.join("load.log"),
        )
    }

    /// Runs a load on the writer while sampling the age of the newest commit that is visible on the replica.
    fn record_replica_lag(
        &mut self,
        name: &str,
        writer: u16,
        replica: u16,
        load: &[&str],
    ) -> Result<(), String> {
        let mut session = PsqlSession::start(&Server::in_this_process(self.home, replica));
        // Sampling skips the first two seconds and the last second of the load.
        let longer = format!("-T{}", self.size.seconds + 3);
        let (tps, ages_us) = std::thread::scope(|scope| {
            let load = scope.spawn(|| self.measure_tps(writer, &[load, &[&longer]].concat()));
            sleep_for(Duration::from_secs(2));
            let ages_us = sample_replay_lag_us(&mut session, self.size.seconds);
            (load.join().expect("no panic"), ages_us)
        });
        self.record_percentiles(&format!("at {:.0} tps, age of the newest commit on {name}", tps?), ages_us?);
        Ok(())
    }
}

/// Samples the age of the newest replayed commit. The pauses between samples are on the client side, because a standby
/// replays only between transactions. Their length varies, so that the samples do not synchronise with the log batches.
fn sample_replay_lag_us(session: &mut PsqlSession, seconds: u32) -> Result<Vec<u64>, String> {
    const REPLAY_LAG_QUERY: &str =
        "SELECT (1e6 * extract(epoch FROM clock_timestamp() - pg_last_xact_replay_timestamp()))::int8;";
    let (started, mut ages) = (Instant::now(), Vec::new());
    while started.elapsed().as_secs() < seconds.into() {
        let state = session.run(REPLAY_LAG_QUERY);
        let age = session.last_output.concat().parse::<i64>();
        ages.push(age.map_err(|_| format!("the replica shows no commit (SQLSTATE {state})"))?.max(0) as u64);
        sleep_for(Duration::from_millis(1 + ages.len() as u64 % 17));
    }
    Ok(ages)
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// Returns the percentage by which a feature lowers the mean rate. `with` holds the rates measured with the feature,
/// and `without` those measured without it.
fn slowdown_percent(with: &[f64], without: &[f64]) -> f64 {
    100.0 - 100.0 * mean(with) / mean(without)
}

fn send_signal(peer: &TestedServer, signal: &str) -> Result<(), String> {
    command_output(Command::new("kill").arg(signal).args(peer.root_pids().iter().map(u32::to_string)))
        .map(drop)
}

/// Stops a server cleanly. Merely dropping it kills it.
fn stop(peer: TestedServer) -> Result<(), String> {
    send_signal(&peer, "-TERM")?;
    wait_until("the server has stopped", 10, || !peer.root_pids().into_iter().any(is_running))
}

fn member_pid(peer: &TestedServer, member: &str) -> Result<u32, String> {
    members::member_pid(&peer.data_directory.join("data"), member)
        .parse()
        .map_err(|error| format!("{member}: {error}"))
}

fn wait_until(what: &str, interval_ms: u64, mut condition: impl FnMut() -> bool) -> Result<(), String> {
    let started = Instant::now();
    while !condition() {
        if started.elapsed() > TIMEOUT {
            return Err(format!("not within {TIMEOUT:?}: {what}"));
        }
        sleep_for(Duration::from_millis(interval_ms));
    }
    Ok(())
}

fn sleep_for(time: Duration) {
    let end = Instant::now() + time;
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        std::thread::park_timeout(left);
    }
}

fn create_dir(dir: &Path) -> Result<(), String> {
    std::fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))
}

fn remove_dir(dir: &Path) -> Result<(), String> {
    std::fs::remove_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))
}
