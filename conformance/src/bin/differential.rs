//! `make differential`: runs random workloads on Redoubt and on PostgreSQL, which must return the same results.
//!
//! Every seed gets new servers. Every difference is printed with its statements and fails the run.
//!
//! - `--only a,b` selects generators.
//! - `--seeds a..b` and `--queries n` set how much each generator runs. `--minutes n` lets each continue with further
//!   seeds for that long.
//! - `--executor datafusion` also runs each query in both of Redoubt's executors.
//! - `--set name=value`, which may be repeated, starts Redoubt with a setting.
//! - `--switchovers n` runs every seed on a cluster that switches over about once in n requests.
//! - `--replay file` replays and minimizes a script printed by `migrations`, `protocol`, `routines` or `row_locks`.
//!
//! On version 15, every third seed starts Redoubt on a data directory from an earlier release. With `--directory
//! file.tar.zst`, every seed starts on that directory. Otherwise the seeds 1, 4, 7 and so on also query a reader and a
//! standby.

use redoubt_conformance::generators::{
    self, Generator, OLD_DIRECTORIES, REDOUBT_SETTINGS, ReplicaPorts, Servers,
};
use redoubt_conformance::{
    BLOCK_COUNT_SETTINGS, ComparisonTally, ExecutorProxy, Suite, SwitchoverProxy, TestServer,
    block_read_report, copy_suite_for_postgres_user, old_directory, redoubt_binary, scratch_dir, unused_port,
    unused_port_range,
};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// The maximum number of reasons listed for queries that could not run in DataFusion.
const MAX_REASONS_LISTED: usize = 20;

struct Options {
    generators: Vec<&'static Generator>,
    seeds: Range<u64>,
    case_count: Option<usize>,
    min_duration: Duration,
    in_both_executors: bool,
    replay_script: Option<String>,
    old_directory: Option<PathBuf>,
    settings: Vec<&'static str>,
    /// The mean number of requests between two switchovers.
    switchover_interval: Option<usize>,
}

/// The configuration in which Redoubt is started for a seed.
enum Deployment {
    FreshDirectory,
    WithReplicas,
    /// Redoubt starts on this archived data directory from an earlier release.
    OldDirectory(PathBuf),
    WithSwitchovers {
        seed: u64,
        mean_request_interval: usize,
    },
}

/// The standby and the switchover proxy, if they were started along with Redoubt.
#[derive(Default)]
struct AuxiliaryServers {
    standby: Option<(TestServer, ReplicaPorts)>,
    switchover_proxy: Option<SwitchoverProxy>,
}

impl Options {
    /// Returns the server setup that the options require, if any: one with switchovers, or one on an earlier release's
    /// data directory.
    fn deployment(&self, seed: u64) -> Option<Deployment> {
        let switching = self
            .switchover_interval
            .map(|mean_request_interval| Deployment::WithSwitchovers { seed, mean_request_interval });
        switching.or_else(|| self.old_directory.clone().map(Deployment::OldDirectory))
    }
}

fn main() -> ExitCode {
    match parse_options().and_then(|options| run(&options)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("differential: {error}");
            ExitCode::FAILURE
        }
    }
}

fn parse_options() -> Result<Options, String> {
    let mut options = Options {
        generators: generators::ALL_GENERATORS.iter().collect(),
        seeds: 0..5,
        case_count: None,
        min_duration: Duration::ZERO,
        in_both_executors: false,
        replay_script: None,
        old_directory: None,
        settings: Vec::new(),
        switchover_interval: None,
    };
    let mut arguments = std::env::args().skip(1);
    while let Some(option) = arguments.next() {
        let value = arguments.next().ok_or_else(|| format!("{option} wants a value"))?;
        let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{option} {value}: {error}"));
        match option.as_str() {
            "--only" => {
                options.generators =
                    value.split(',').map(generators::generator_by_name).collect::<Result<_, _>>()?
            }
            "--seeds" => {
                let (from, to) = value.split_once("..").ok_or_else(|| format!("{option} wants a..b"))?;
                options.seeds = number(from)?..number(to)?;
            }
            "--queries" => options.case_count = Some(number(&value)? as usize),
            "--minutes" => options.min_duration = Duration::from_secs(number(&value)?.saturating_mul(60)),
            "--directory" => options.old_directory = Some(value.into()),
            "--set" => options.settings.push(value.leak()),
            "--switchovers" => options.switchover_interval = Some(number(&value)? as usize),
            "--replay" => {
                options.replay_script =
                    Some(std::fs::read_to_string(&value).map_err(|error| format!("{value}: {error}"))?)
            }
            "--executor" if value == "datafusion" => options.in_both_executors = true,
            _ => return Err(format!("{option} {value} is not an option")),
        }
    }
    if options.switchover_interval.is_some() && (options.in_both_executors || options.old_directory.is_some())
    {
        return Err("--switchovers goes with neither --executor nor --directory".into());
    }
    Ok(options)
}

fn run(options: &Options) -> Result<bool, String> {
    let suite = Suite::fetch()?;
    let home = scratch_dir("differential");
    let mut theirs = TestServer::postgres(
        &copy_suite_for_postgres_user(&suite, &home)?,
        &[],
        home.join("postgresql"),
        unused_port(),
    );
    let mut ours = TestServer::redoubt(
        &suite,
        redoubt_binary(),
        home.join("redoubt"),
        unused_port_range(TestServer::PORT_COUNT_WITH_READER),
    );
    theirs.settings = BLOCK_COUNT_SETTINGS;
    let proxy = options
        .in_both_executors
        .then(|| ExecutorProxy::start(ours.port))
        .transpose()
        .map_err(|error| format!("the proxy: {error}"))?;
    let our_port = proxy.as_ref().map_or(ours.port, |proxy| proxy.port);
    let mut clean = true;
    let mut on_new_servers =
        |name: &str,
         settings: &[&'static str],
         layout: Deployment,
         work: &dyn Fn(&Servers) -> Result<ComparisonTally, String>| {
            ours.settings =
                [BLOCK_COUNT_SETTINGS, REDOUBT_SETTINGS, settings, &options.settings[..]].concat().leak();
            theirs.start_fresh()?;
            let started = start_deployment(&mut ours, name, layout)?;
            proxy.iter().for_each(|proxy| proxy.begin_file(name));
            let check_integrity = &|options: &[String]| ours.check_integrity(options);
            started
                .run(our_port, theirs.port, &suite, check_integrity, work)
                .map(|tally| print_tally(name, &tally))
                .and_then(|is_clean| {
                    block_read_report(&ours, &theirs).map(|work| print!("{work}")).map(|()| is_clean)
                })
                .map_err(|error| format!("{name}: {error}\n{}", ours.log_tail(20)))
        };
    if let Some(script) = &options.replay_script {
        let layout = options.deployment(options.seeds.start).unwrap_or(Deployment::FreshDirectory);
        clean = on_new_servers("replay", &[], layout, &|servers| generators::replay_script(servers, script))?;
    } else {
        for generator in &options.generators {
            let (started, cases) = (Instant::now(), options.case_count.unwrap_or(generator.default_cases));
            let is_due = |seed: &u64| *seed < options.seeds.end || started.elapsed() < options.min_duration;
            for seed in (options.seeds.start..).take_while(is_due) {
                let name = format!("{}, seed {seed}", generator.name);
                let layout = options.deployment(seed).unwrap_or_else(|| deployment_for_seed(seed, &suite));
                clean &= on_new_servers(&name, settings_for_seed(seed), layout, &|servers| {
                    Ok(generator.run_and_check(servers, seed, cases))
                })?;
            }
        }
    }
    if let Some(tally) = proxy.map(|proxy| proxy.tally()) {
        tally.mismatches.iter().for_each(|found| println!("{found}"));
        print!("{}", tally.summary(MAX_REASONS_LISTED));
        clean &= tally.mismatches.is_empty();
    }
    drop((theirs, ours));
    if clean {
        std::fs::remove_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
    }
    Ok(clean)
}

/// Returns Redoubt's settings for a seed. Some seeds turn the plan verifier off, because with it on, index scans
/// recheck rows and so could hide errors in the paths that skip the recheck.
fn settings_for_seed(seed: u64) -> &'static [&'static str] {
    if seed % 4 == 1 { &["redoubt.verify_plans=off"] } else { &[] }
}

fn deployment_for_seed(seed: u64, suite: &Suite) -> Deployment {
    match seed % 3 {
        1 => Deployment::WithReplicas,
        2 if suite.major_version == 15 => Deployment::OldDirectory(old_directory(
            OLD_DIRECTORIES[seed as usize / 3 % OLD_DIRECTORIES.len()],
        )),
        _ => Deployment::FreshDirectory,
    }
}

fn start_deployment(
    ours: &mut TestServer,
    name: &str,
    layout: Deployment,
) -> Result<AuxiliaryServers, String> {
    let mut started = AuxiliaryServers::default();
    match layout {
        Deployment::FreshDirectory => ours.start_fresh()?,
        Deployment::WithReplicas => started.standby = Some(ours.start_with_replicas()?),
        Deployment::OldDirectory(packed) => {
            println!("{name}: on {}", packed.display());
            ours.start_from_archived_dir(&packed)?;
        }
        Deployment::WithSwitchovers { seed, mean_request_interval } => {
            started.switchover_proxy = Some(ours.start_with_switchovers(seed, mean_request_interval)?);
        }
    }
    Ok(started)
}

impl AuxiliaryServers {
    fn run(
        &self,
        our_port: u16,
        postgres_port: u16,
        suite: &Suite,
        check_integrity: &dyn Fn(&[String]) -> Result<(), String>,
        work: &dyn Fn(&Servers) -> Result<ComparisonTally, String>,
    ) -> Result<ComparisonTally, String> {
        let tally = work(&Servers {
            redoubt_port: self.switchover_proxy.as_ref().map_or(our_port, |proxy| proxy.port),
            postgres_port,
            replicas: self.standby.as_ref().map(|(_, ports)| *ports),
            has_switchovers: self.switchover_proxy.is_some(),
            checks_dumps: true,
            suite,
            check_integrity,
        })?;
        if let Some(switchovers) = &self.switchover_proxy {
            println!("switchovers: {}", switchovers.switchover_count()?);
        }
        Ok(tally)
    }
}

fn print_tally(name: &str, tally: &ComparisonTally) -> bool {
    for (query, what) in &tally.differences {
        println!("{name}: {what}\n  {query}");
    }
    println!(
        "{name}: {} same, {} refused by both, {} unsupported, {} timed out, {} unordered, {} different",
        tally.same_count,
        tally.both_failed_count,
        tally.unsupported_count,
        tally.timed_out_count,
        tally.different_order_count,
        tally.differences.len()
    );
    print_counts("ageing", &tally.aging_step_counts);
    print_counts("replicas", &tally.replica_match_counts);
    print_counts("scripts", &tally.event_counts);
    tally.differences.is_empty()
}

fn print_counts(heading: &str, counts: &BTreeMap<impl Display, usize>) {
    let counts = Vec::from_iter(counts.iter().map(|(kind, count)| format!("{kind} {count}")));
    if !counts.is_empty() {
        println!("{heading}: {}", counts.join(", "));
    }
}
