//! Measurements that are not cells, mostly of Redoubt's own features. Each runs when `--only` names it.

mod archive;
mod bulk;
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
mod zones;

use crate::figures::percentile;
use crate::peer::{Peer, PeerName, output_of};
use crate::pgbench;
use crate::processes::{Owned, ending_with_us};
use redoubt_conformance::members::{self, is_running};
use redoubt_conformance::{OpenSession, Server, Suite, redoubt_binary};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// All of them.
pub const SCENARIOS: [Scenario; 12] = [
    archive::SCENARIO,
    bulk::SCENARIO,
    costs::SCENARIO,
    hnsw::SCENARIO,
    import::SCENARIO,
    mixed::SCENARIO,
    postgis::SCENARIO,
    readers::SCENARIO,
    serverless::SCENARIO,
    storage::SCENARIO,
    volume::SCENARIO,
    zones::SCENARIO,
];

const TPCB: &str = "--builtin=tpcb-like";
const SELECT_ONLY: &str = "--builtin=select-only";
const POINT_QUERY: &str = "SELECT FROM pgbench_accounts WHERE aid = 1";
const PATIENCE: Duration = Duration::from_secs(120);

/// A series of measurements.
pub struct Scenario {
    /// Its name on the command line and in the results.
    pub name: &'static str,
    /// How much it runs unless the command line says otherwise.
    pub size: Size,
    measure: fn(&mut Run<'_>) -> Result<(), String>,
}

/// How much is run.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Size {
    /// The length of one load.
    pub seconds: u32,
    /// How often the main measurement is repeated.
    pub rounds: u32,
    /// pgbench's scale.
    pub scale: u32,
}

/// What a scenario has measured.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Figures {
    scenario: String,
    size: Size,
    /// Each name ends with its unit. A figure that was taken several times has all its values.
    figures: Vec<(String, Vec<f64>)>,
}

impl Scenario {
    /// Runs it with its servers below `home`, and prints each figure as it comes.
    pub fn run(&self, suite: &Suite, home: &Path, size: Size, peers: &[PeerName]) -> Result<Figures, String> {
        println!("{}: scale {}, {} rounds, loads of {} s", self.name, size.scale, size.rounds, size.seconds);
        let mut run = Run { suite, home: &home.join(self.name), size, peers, figures: Vec::new() };
        create(run.home)?;
        (self.measure)(&mut run)?;
        remove(run.home)?;
        Ok(Figures { scenario: self.name.into(), size, figures: run.figures })
    }
}

struct Run<'a> {
    suite: &'a Suite,
    home: &'a Path,
    /// Those that the command line has chosen, for a scenario that compares them.
    peers: &'a [PeerName],
    size: Size,
    figures: Vec<(String, Vec<f64>)>,
}

impl Run<'_> {
    fn note(&mut self, name: &str, values: &[f64]) {
        let shown: Vec<String> = values
            .iter()
            .map(|value| format!("{value:.*}", if value.abs() < 10.0 { 2 } else { 1 }))
            .collect();
        println!("  {name}: {}", shown.join("; "));
        self.figures.push((name.into(), values.to_vec()));
    }

    fn note_percentiles(&mut self, name: &str, mut samples_us: Vec<u64>) {
        samples_us.sort_unstable();
        let values = [50.0, 99.0].map(|share| percentile(&samples_us, share) as f64 / 1000.0);
        self.note(&format!("{name}, median and p99, ms"), &values);
    }

    fn timed<T>(&mut self, name: &str, work: impl FnOnce(&Self) -> Result<T, String>) -> Result<T, String> {
        let started = Instant::now();
        let result = work(self)?;
        self.note(&format!("{name}, ms"), &[started.elapsed().as_secs_f64() * 1000.0]);
        Ok(result)
    }

    /// Starts a server on the directory `NAME/data`, which may exist.
    fn start(&self, kind: PeerName, name: &str, settings: &[&str]) -> Result<Peer, String> {
        let settings = settings.iter().chain(&["redoubt.metrics_address="]).map(ToString::to_string);
        Peer::start(kind, self.suite, &self.home.join(name), &settings.collect::<Vec<_>>())
    }

    /// The same, with pgbench's tables filled.
    fn start_loaded(&self, kind: PeerName, name: &str, settings: &[&str]) -> Result<Peer, String> {
        let peer = self.start(kind, name, settings)?;
        pgbench::load(self.suite, &peer, self.size.scale).map(|_| peer)
    }

    /// Runs the binary with arguments that are separated by blanks. Paths count from `home`.
    fn redoubt(&self, arguments: &str) -> Result<String, String> {
        let binary = std::path::absolute(redoubt_binary()).map_err(|error| error.to_string())?;
        output_of(Command::new(binary).current_dir(self.home).args(arguments.split(' ')))
    }

    fn client(&self, program: &str, port: u16) -> Command {
        let mut command = ending_with_us();
        self.suite.clean_environment(command.arg(self.suite.program(program).get_program()));
        command.env("PGDATABASE", "postgres").args(["-h127.0.0.1", "-Upostgres", &format!("-p{port}")]);
        command
    }

    fn sql(&self, port: u16, sql: &str) -> Result<String, String> {
        output_of(self.client("psql", port).args(["-XAtqc", sql]))
    }

    /// Eight clients with prepared statements. A `-T` among the options overrules the run's seconds.
    fn pgbench(&self, port: u16, options: &[&str]) -> Command {
        let mut command = self.client("pgbench", port);
        command.args(["-n", "-Mprepared", "-c8", "-j2", &format!("-T{}", self.size.seconds)]).args(options);
        command
    }

    fn tps(&self, port: u16, options: &[&str]) -> Result<f64, String> {
        self.load(port, options).map(|run| run.tps)
    }

    fn load(&self, port: u16, options: &[&str]) -> Result<crate::measurement::Run, String> {
        let run = pgbench::parse(&output_of(&mut self.pgbench(port, options))?)?;
        if run.failed == 0 { Ok(run) } else { Err(format!("{} transactions failed", run.failed)) }
    }

    /// The same, with its latencies.
    fn logged_load(&self, port: u16, options: &[&str]) -> Result<crate::measurement::Run, String> {
        let logs = self.home.join("latencies");
        create(&logs)?;
        let mut run =
            self.load(port, &[options, &["-l", &format!("--log-prefix={}/log", logs.display())]].concat())?;
        let mut latencies_us = pgbench::read_logs(&logs)?;
        latencies_us.sort_unstable();
        run.latency_ms = [50.0, 95.0, 99.0].map(|share| percentile(&latencies_us, share) as f64 / 1000.0);
        remove(&logs).map(|()| run)
    }

    /// TPC-B until the result is dropped.
    fn background_load(&self, port: u16) -> Result<Owned, String> {
        Owned::start(self.pgbench(port, &[TPCB, "-T86400"]), &self.home.join("load.log"))
    }

    /// Loads the writer, and meanwhile samples the age of the newest commit that the replica shows.
    fn note_lag(&mut self, name: &str, writer: u16, replica: u16, load: &[&str]) -> Result<(), String> {
        let mut session = OpenSession::start(&Server::in_this_process(self.home, replica));
        // The samples leave out the load's first two seconds and its last one.
        let longer = format!("-T{}", self.size.seconds + 3);
        let (tps, ages_us) = std::thread::scope(|scope| {
            let load = scope.spawn(|| self.tps(writer, &[load, &[&longer]].concat()));
            pause(Duration::from_secs(2));
            let ages_us = sample_ages_us(&mut session, self.size.seconds);
            (load.join().expect("no panic"), ages_us)
        });
        self.note_percentiles(&format!("at {:.0} tps, age of the newest commit on {name}", tps?), ages_us?);
        Ok(())
    }
}

/// The pauses are the client's, because a standby replays only between transactions. They vary, so that the samples do
/// not keep step with the batches of the log.
fn sample_ages_us(session: &mut OpenSession, seconds: u32) -> Result<Vec<u64>, String> {
    const AGE: &str =
        "SELECT (1e6 * extract(epoch FROM clock_timestamp() - pg_last_xact_replay_timestamp()))::int8;";
    let (started, mut ages) = (Instant::now(), Vec::new());
    while started.elapsed().as_secs() < seconds.into() {
        let state = session.run(AGE);
        let age = session.printed.concat().parse::<i64>();
        ages.push(age.map_err(|_| format!("the replica shows no commit (SQLSTATE {state})"))?.max(0) as u64);
        pause(Duration::from_millis(1 + ages.len() as u64 % 17));
    }
    Ok(ages)
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// By how many percent the rates `with` a feature are lower.
fn cost_percent(with: &[f64], without: &[f64]) -> f64 {
    100.0 - 100.0 * mean(with) / mean(without)
}

fn signal(peer: &Peer, signal: &str) -> Result<(), String> {
    output_of(Command::new("kill").arg(signal).args(peer.roots().iter().map(u32::to_string))).map(drop)
}

/// A clean stop. Dropping a peer kills it.
fn stop(peer: Peer) -> Result<(), String> {
    signal(&peer, "-TERM")?;
    wait_until("the server has stopped", 10, || !peer.roots().into_iter().any(is_running))
}

fn member_pid(peer: &Peer, member: &str) -> Result<u32, String> {
    members::pid(&peer.home.join("data"), member).parse().map_err(|error| format!("{member}: {error}"))
}

fn wait_until(what: &str, interval_ms: u64, mut is_so: impl FnMut() -> bool) -> Result<(), String> {
    let started = Instant::now();
    while !is_so() {
        if started.elapsed() > PATIENCE {
            return Err(format!("not within {PATIENCE:?}: {what}"));
        }
        pause(Duration::from_millis(interval_ms));
    }
    Ok(())
}

fn pause(time: Duration) {
    let end = Instant::now() + time;
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        std::thread::park_timeout(left);
    }
}

fn create(dir: &Path) -> Result<(), String> {
    std::fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))
}

fn remove(dir: &Path) -> Result<(), String> {
    std::fs::remove_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))
}
