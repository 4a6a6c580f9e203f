//! `make bench`: benchmarks Redoubt against PostgreSQL on one machine, in one run.
//!
//! Every cell (a load, a protocol and a number of clients) is run on every peer (a server configuration under test) in
//! turn, for several short rounds. Only ratios within a round are compared, because the machine's speed varies more
//! between rounds than within one. See `bench/README.md`.

mod accounting;
mod affinity;
mod analytics;
mod balloon;
mod cell;
mod chart;
mod clickbench;
mod duckdb;
mod floor;
mod idle;
mod io_methods;
mod measurement;
mod peer;
mod pgbench;
mod pgbouncer;
mod postgres;
mod processes;
mod recovery;
mod redoubt;
mod repair;
mod report;
mod results;
mod scenarios;
mod scripted;
mod statistics;
mod sustained;
mod sysbench;
mod tpcds;
mod tpch;
mod tpch_queries;

use cell::{BenchmarkCase, BenchmarkPlan, HIGH_CLIENT_COUNT, SCRIPTED_WORKLOADS, Workload};
use clap::Parser;
use measurement::Measurement;
use peer::{ServerKind, TestedServer};
use redoubt_conformance::Suite;
use redoubt_conformance::members::is_running;
use results::Results;
use scenarios::{SCENARIOS, Scenario, ScenarioSize};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;
use sysbench::Sysbench;

const DEFAULT_POSTGRES_VERSION: u32 = 18;

/// Benchmarks Redoubt against PostgreSQL in one run.
#[derive(Parser, Debug)]
struct Arguments {
    /// Run fewer cells in short rounds, for a quick estimate.
    #[arg(long)]
    quick: bool,
    /// Run only the benchmark cases and servers whose names contain one of these comma-separated words:
    /// `tpcb/simple/8`, `select`, `redoubt-embedded`; or the case sets `headline` and `contended`. If no server is
    /// named, all servers run. The scenarios `archive`, `bulk`, `cores`, `costs`, `hnsw`, `import`, `mixed`,
    /// `postgis`, `readers`, `serverless`, `storage`, `volume`, `wide` and `zones` run only if they are named here.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Run only the jobs of `wide` whose names match this regular expression: `gist.*build`, `^commands/`.
    #[arg(long, default_value = "")]
    jobs: String,
    /// The major version of PostgreSQL, and the one that Redoubt behaves as. It is 18 unless a scenario needs another.
    #[arg(long)]
    postgres_version: Option<u32>,
    /// Duration in seconds of one round of one benchmark case on one server.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: Option<u32>,
    /// Number of rounds.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// pgbench's scale factor.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    scale: Option<u32>,
    /// Start over instead of resuming an interrupted run of the same commit and settings.
    #[arg(long)]
    fresh: bool,
    /// Also kill -9 each server after this many seconds of load, and measure its recovery time.
    #[arg(long, value_delimiter = ',')]
    kill_after_seconds: Vec<u32>,
    /// Scale factors at which the 22 queries of TPC-H are run.
    #[arg(long, value_delimiter = ',')]
    tpch: Vec<f64>,
    /// Scale factors at which the 99 queries of TPC-DS are run.
    #[arg(long, value_delimiter = ',')]
    tpcds: Vec<f64>,
    /// A checkout of ClickBench, whose queries are run over a million generated rows.
    #[arg(long, value_name = "DIRECTORY")]
    clickbench: Option<PathBuf>,
    /// Also run the analytic queries over one, two and three readers.
    #[arg(long)]
    readers: bool,
    /// Also run each server alone: TPC-B for this many seconds after a warm-up, kill -9, then reads with a tenth of the
    /// data cached.
    #[arg(long, value_name = "SECONDS")]
    sustained: Option<u32>,
    /// Also run TPC-B for this many seconds each on io_uring and on the portable I/O method, alternating between them.
    #[arg(long, value_name = "SECONDS")]
    io_methods: Option<u32>,
    /// Also time the repair of a lost segment of this size under load.
    #[arg(long, value_name = "MIB")]
    repair: Option<u32>,
    /// Directory for the results.
    #[arg(long, default_value = "bench/results")]
    results: PathBuf,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(failed) => {
            eprintln!("bench: {failed} transactions or queries failed; the results name them");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the requested benchmarks. Returns the number of failed transactions and queries.
fn run(arguments: &Arguments) -> Result<u64, String> {
    let plan = BenchmarkPlan::new(
        arguments.quick,
        arguments.seconds,
        arguments.rounds,
        arguments.scale,
        &arguments.kill_after_seconds,
    );
    let names: Vec<ServerKind> = ServerKind::selected_by_words(&arguments.only);
    let mut cells: Vec<BenchmarkCase> = plan.selected_cases(&arguments.only);
    let workloads = arguments.tpch.iter().map(|scale_factor| tpch::workload(*scale_factor));
    let workloads: Vec<_> = workloads
        .chain(arguments.tpcds.iter().copied().map(tpcds::workload))
        .chain(arguments.clickbench.as_deref().map(clickbench::workload))
        .collect::<Result<_, _>>()?;
    let has_rounds = !(cells.is_empty() && plan.load_seconds_before_kill.is_empty() && workloads.is_empty());
    let others = arguments.sustained.or(arguments.io_methods).or(arguments.repair);
    if !has_rounds && others.is_none() && scenarios(arguments).next().is_none() {
        return Err(format!("no cell is called {}", arguments.only.join(" or ")));
    }
    let suite = Suite::for_major(postgres_version(arguments)?)?;
    let mut results = Results::open(&arguments.results, &plan, &suite.version, arguments.fresh)?;
    let sysbench = fetch_sysbench(&suite, &mut cells, &mut results)?;
    let home = ScratchDirectory::new()?;
    let suite = postgres::make_programs_accessible(suite, &home.0)?;
    if let Some(seconds) = arguments.sustained {
        let course = sustained::SustainedBenchmark {
            suite: &suite,
            home: &home.0.join("alone"),
            scale: plan.scale,
            seconds,
        };
        measure_sustained(&course, &names, &mut results)?;
    }
    if let Some(seconds) = arguments.io_methods {
        for name in names.iter().filter(|name| name.is_redoubt()) {
            let methods = io_methods::measure(&suite, *name, &home.0.join("methods"), plan.scale, seconds)?;
            println!("{methods}");
            results.record_io_methods(methods)?;
        }
    }
    if let Some(mib) = arguments.repair {
        measure_repair(&suite, &home.0.join("repair"), mib, &mut results)?;
    }
    for (scenario, size) in scenarios(arguments) {
        results.record_scenario(scenario.run(&suite, &home.0, size, &names, &arguments.jobs)?)?;
    }
    if !has_rounds {
        return Ok(0);
    }
    let mut peers = start_and_load_servers(&suite, &home, &names, &plan, &cells, &mut results)?;
    measure_cases(&suite, sysbench.as_ref(), &plan, &cells, &peers, &mut results)?;
    measure_recoveries(&suite, &plan, &mut peers, &mut results)?;
    workloads.iter().try_for_each(|workload| {
        analytics::run(&suite, &mut peers, workload, arguments.readers, &mut results)
    })?;
    println!("{}", report::format_table(&results));
    print!("{}", report::format_summary(&results));
    results
        .analytic_query_outcomes()
        .iter()
        .for_each(|(name, all)| println!("{}", report::query_table(name, all)));
    results.write_charts()?;
    println!("results: {}", results.path().display());
    Ok(results.failure_count())
}

/// Returns the major version of all servers in this run.
fn postgres_version(arguments: &Arguments) -> Result<u32, String> {
    let required = scenarios(arguments).filter_map(|(scenario, _)| scenario.required_postgres_version());
    let mut versions = required.chain(arguments.postgres_version);
    let version = versions.next().unwrap_or(DEFAULT_POSTGRES_VERSION);
    match versions.find(|other| *other != version) {
        Some(other) => Err(format!("one run cannot use both PostgreSQL {version} and {other}")),
        None => Ok(version),
    }
}

/// Starts the servers, and loads the tables that the cases need.
fn start_and_load_servers(
    suite: &Suite,
    home: &ScratchDirectory,
    names: &[ServerKind],
    plan: &BenchmarkPlan,
    cells: &[BenchmarkCase],
    results: &mut Results,
) -> Result<Vec<TestedServer>, String> {
    let mut peers = Vec::new();
    for name in names {
        eprintln!("starting {name}");
        peers.push(TestedServer::start(*name, suite, &home.0.join(name.as_str()), &[])?);
    }
    for peer in &mut peers {
        if results.load_time(peer.name).is_none() {
            eprintln!("loading {} at scale {}", peer.name, plan.scale);
        }
        let seconds = pgbench::load_tables(suite, peer, plan.scale)?;
        results.record_load_time(peer, seconds)?;
        for load in SCRIPTED_WORKLOADS
            .into_iter()
            .filter(|load| cells.iter().any(|cell| cell.load == Workload::Scripted(load)))
        {
            scripted::set_up(suite, peer, load)?;
        }
    }
    Ok(peers)
}

/// Returns the scenarios that `--only` names, each with its size.
fn scenarios(arguments: &Arguments) -> impl Iterator<Item = (Scenario, ScenarioSize)> {
    let named =
        SCENARIOS.into_iter().filter(|scenario| arguments.only.iter().any(|word| word == scenario.name));
    named.map(|scenario| {
        let default = if arguments.quick {
            ScenarioSize { seconds: 1, rounds: 1, scale: 1 }
        } else {
            scenario.default_size
        };
        let size = ScenarioSize {
            seconds: arguments.seconds.unwrap_or(default.seconds),
            rounds: arguments.rounds.unwrap_or(default.rounds),
            scale: arguments.scale.unwrap_or(default.scale),
        };
        (scenario, size)
    })
}

fn measure_recoveries(
    suite: &Suite,
    plan: &BenchmarkPlan,
    peers: &mut [TestedServer],
    results: &mut Results,
) -> Result<(), String> {
    for seconds in &plan.load_seconds_before_kill {
        // A primary's crash recovery does not depend on its standbys, so the quorum peer is skipped.
        for peer in peers.iter_mut().filter(|peer| peer.name != ServerKind::PgQuorum) {
            if results
                .crash_recovery_times()
                .iter()
                .any(|(name, after, _)| name == peer.name.as_str() && after == seconds)
            {
                continue;
            }
            eprintln!("kill -9 of {} after {seconds} s of load", peer.name);
            let ready = recovery::measure_recovery(suite, peer, *seconds, plan.kill_test_clients)?;
            results.record_recovery(peer.name, *seconds, ready)?;
        }
    }
    Ok(())
}

fn measure_sustained(
    benchmark: &sustained::SustainedBenchmark<'_>,
    names: &[ServerKind],
    results: &mut Results,
) -> Result<(), String> {
    for name in names {
        if results.sustained_results(benchmark.seconds).iter().all(|done| done.server != name.as_str()) {
            results.record_sustained(benchmark.seconds, benchmark.run(*name)?)?;
        }
    }
    println!("{}", sustained::format_table(&results.sustained_results(benchmark.seconds)));
    Ok(())
}

fn measure_repair(suite: &Suite, home: &Path, mib: u32, results: &mut Results) -> Result<(), String> {
    eprintln!("loading {mib} MiB for a repair");
    let repair = repair::measure(suite, home, mib)?;
    println!("{repair}");
    results.record_repair(repair)?;
    std::fs::remove_dir_all(home).map_err(|error| format!("{}: {error}", home.display()))
}

/// Fetches sysbench if any benchmark case needs it. If it is unavailable, removes those cases and records them as
/// skipped.
fn fetch_sysbench(
    suite: &Suite,
    cells: &mut Vec<BenchmarkCase>,
    results: &mut Results,
) -> Result<Option<Sysbench>, String> {
    let is_its = |cell: &BenchmarkCase| matches!(cell.load, Workload::Sysbench(_));
    if !cells.iter().any(is_its) {
        return Ok(None);
    }
    match Sysbench::fetch(suite) {
        Ok(sysbench) => Ok(Some(sysbench)),
        Err(reason) => {
            eprintln!("SKIPPED: sysbench: {reason}");
            cells.retain(|cell| !is_its(cell));
            results.record_skipped(&format!("sysbench: {reason}"))?;
            Ok(None)
        }
    }
}

fn measure_cases(
    suite: &Suite,
    sysbench: Option<&Sysbench>,
    plan: &BenchmarkPlan,
    cells: &[BenchmarkCase],
    peers: &[TestedServer],
    results: &mut Results,
) -> Result<(), String> {
    let total = plan.rounds as usize * cells.len() * peers.len();
    let (mut done, mut measured_now, started) = (0, 0, Instant::now());
    for round in 0..plan.rounds {
        for cell in cells {
            // Each round starts with a different peer, so that no peer always competes with the leftover background
            // work of the same other peer.
            for peer in peers.iter().cycle().skip(round as usize).take(peers.len()) {
                let takes_part = cell.clients < HIGH_CLIENT_COUNT || peer.name.is_redoubt();
                if takes_part && !results.has_run_round(cell, round, peer.name) {
                    let progress = report::format_progress(done, total, measured_now, started.elapsed());
                    eprint!("\r\x1b[K{progress}  round {} {cell} {}", round + 1, peer.name);
                    let measured = Measurement::run(suite, sysbench, peer, cell, plan.seconds)?;
                    if let Some(trouble) = &measured.trouble {
                        eprintln!("\r\x1b[K{cell} on {}: {trouble}", peer.name);
                    }
                    results.record_round(cell, round, peer.name, measured)?;
                    measured_now += 1;
                }
                done += 1;
            }
        }
    }
    eprintln!("\r\x1b[K{}", report::format_progress(done, total, measured_now, started.elapsed()));
    Ok(())
}

/// The temporary directory for the data of the servers under test. It is removed on drop.
struct ScratchDirectory(PathBuf);

impl ScratchDirectory {
    fn new() -> Result<ScratchDirectory, String> {
        let path = redoubt_conformance::scratch_dir("bench");
        remove_orphaned_directories(&path)?;
        make_world_readable(&path)?;
        Ok(ScratchDirectory(path))
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("bench: {}: {error}", self.0.display());
        }
    }
}

/// Removes the directories left by benchmark runs that were killed. These are siblings of `own` whose names contain the
/// ID of a process that no longer exists.
fn remove_orphaned_directories(own: &Path) -> Result<(), String> {
    let explain = |error: std::io::Error| format!("{}: {error}", own.display());
    let Some(parent) = own.parent() else { return Ok(()) };
    for entry in std::fs::read_dir(parent).map_err(explain)? {
        let entry = entry.map_err(explain)?;
        let name = entry.file_name();
        let of = name
            .to_str()
            .and_then(|name| name.strip_prefix("redoubt-bench-")?.split('-').next()?.parse().ok());
        if of.is_some_and(|pid: u32| !is_running(pid)) {
            std::fs::remove_dir_all(entry.path()).map_err(explain)?;
        }
    }
    Ok(())
}

/// Makes a directory readable by all users, because PostgreSQL may run as a different user than the benchmark.
fn make_world_readable(path: &Path) -> Result<(), String> {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))
        .map_err(|error| format!("{}: {error}", path.display()))
}
