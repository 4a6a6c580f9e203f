//! The results of a run. They are saved after every measurement, so that an interrupted run can resume.

use crate::analytics::QueryOutcome;
use crate::cell::{BenchmarkCase, BenchmarkPlan};
use crate::chart;
use crate::io_methods::IoMethodComparison;
use crate::measurement::Measurement;
use crate::peer::{ServerKind, TestedServer};
use crate::repair::RepairMeasurement;
use crate::scenarios::ScenarioResults;
use crate::statistics::MinMedianMax;
use crate::sustained::SustainedResults;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The contents of the results file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct ResultsFile {
    commit: String,
    postgresql: String,
    scale: u32,
    seconds: u32,
    cores: usize,
    /// Each server's non-default settings.
    settings: Vec<(String, Vec<String>)>,
    /// The server and the duration in seconds of each `pgbench -i`.
    loads: Vec<(String, f64)>,
    rounds: Vec<RoundResult>,
    /// For each crash test: the server, the seconds of load before the kill, and the seconds until it was ready again.
    recoveries: Vec<(String, u32, f64)>,
    /// The query outcomes of each analytic workload.
    #[serde(default)]
    analytics: Vec<(String, Vec<QueryOutcome>)>,
    /// The results of the sustained benchmark for each server, with the duration of its TPC-B runs in seconds.
    #[serde(default)]
    sustained: Vec<(u32, SustainedResults)>,
    #[serde(default)]
    repairs: Vec<RepairMeasurement>,
    #[serde(default)]
    io_methods: Vec<IoMethodComparison>,
    #[serde(default)]
    scenarios: Vec<ScenarioResults>,
    /// The benchmarks that could not be run on this machine, each with the reason.
    #[serde(default)]
    skipped: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct RoundResult {
    cell: String,
    round: u32,
    peer: String,
    #[serde(flatten)]
    measured: Measurement,
}

/// The results of a run and the file that they are saved in.
pub struct Results {
    path: PathBuf,
    content: ResultsFile,
}

impl Results {
    /// Loads the results of an earlier run of this commit, plan and version of PostgreSQL. Starts empty if there are
    /// none or `fresh` is set.
    pub fn open(
        directory: &Path,
        plan: &BenchmarkPlan,
        postgresql: &str,
        fresh: bool,
    ) -> Result<Results, String> {
        std::fs::create_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        let commit = current_commit();
        let path = directory.join(format!("{commit}-{}.json", plan.label()));
        let mut content = ResultsFile {
            commit,
            postgresql: postgresql.into(),
            scale: plan.scale,
            seconds: plan.seconds,
            cores: std::thread::available_parallelism().map_or(0, usize::from),
            ..ResultsFile::default()
        };
        if !fresh && path.exists() {
            let text = std::fs::read_to_string(&path).map_err(|error| error.to_string())?;
            let earlier: ResultsFile =
                serde_json::from_str(&text).map_err(|error| format!("{}: {error}", path.display()))?;
            if earlier.postgresql == content.postgresql {
                content = earlier;
            }
        }
        Ok(Results { path, content })
    }

    /// Returns the path of the results file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the commit that was measured and PostgreSQL's version.
    pub fn commit_and_postgres_version(&self) -> (&str, &str) {
        (&self.content.commit, &self.content.postgresql)
    }

    /// Whether a round of a benchmark case has been run on a server.
    pub fn has_run_round(&self, cell: &BenchmarkCase, round: u32, peer: ServerKind) -> bool {
        let cell = cell.to_string();
        self.content.rounds.iter().any(|r| r.cell == cell && r.round == round && r.peer == peer.as_str())
    }

    /// Records the measurement of one round.
    pub fn record_round(
        &mut self,
        cell: &BenchmarkCase,
        round: u32,
        peer: ServerKind,
        measured: Measurement,
    ) -> Result<(), String> {
        let (cell, peer) = (cell.to_string(), peer.as_str().to_string());
        self.content.rounds.push(RoundResult { cell, round, peer, measured });
        self.save()
    }

    /// Records the time taken to fill the tables, and the server's settings.
    pub fn record_load_time(&mut self, peer: &TestedServer, seconds: f64) -> Result<(), String> {
        let name = peer.name.as_str().to_string();
        self.content.settings.retain(|(known, _)| *known != name);
        self.content.settings.push((name.clone(), peer.settings()));
        self.content.loads.push((name, seconds));
        self.save()
    }

    /// Returns the minimum, median and maximum duration of `pgbench -i` on a server, in seconds.
    pub fn load_time(&self, peer: ServerKind) -> Option<MinMedianMax> {
        let of_peer = self.content.loads.iter().filter(|(name, _)| name == peer.as_str());
        MinMedianMax::from_values(of_peer.map(|(_, seconds)| *seconds).collect())
    }

    /// Records how long a server took to be ready after kill -9.
    pub fn record_recovery(
        &mut self,
        peer: ServerKind,
        after_seconds: u32,
        ready: f64,
    ) -> Result<(), String> {
        self.content.recoveries.push((peer.as_str().to_string(), after_seconds, ready));
        self.save()
    }

    /// Returns, for each crash test, the server, the seconds of load before kill -9, and the seconds until it was ready
    /// again.
    pub fn crash_recovery_times(&self) -> &[(String, u32, f64)] {
        &self.content.recoveries
    }

    /// Records a server's results in the sustained benchmark.
    pub fn record_sustained(&mut self, seconds: u32, sustained: SustainedResults) -> Result<(), String> {
        self.content.sustained.push((seconds, sustained));
        self.save()
    }

    /// Returns the results of the sustained benchmark whose TPC-B runs lasted `seconds`.
    pub fn sustained_results(&self, seconds: u32) -> Vec<SustainedResults> {
        self.content.sustained.iter().filter(|(of, _)| *of == seconds).map(|(_, one)| one.clone()).collect()
    }

    /// Records a comparison of the I/O methods.
    pub fn record_io_methods(&mut self, methods: IoMethodComparison) -> Result<(), String> {
        self.content.io_methods.push(methods);
        self.save()
    }

    /// Records a scenario's results.
    pub fn record_scenario(&mut self, figures: ScenarioResults) -> Result<(), String> {
        self.content.scenarios.push(figures);
        self.save()
    }

    /// Records how long a repair took.
    pub fn record_repair(&mut self, repair: RepairMeasurement) -> Result<(), String> {
        self.content.repairs.push(repair);
        self.save()
    }

    /// Records that a benchmark was skipped, and why.
    pub fn record_skipped(&mut self, what: &str) -> Result<(), String> {
        if !self.content.skipped.iter().any(|known| known == what) {
            self.content.skipped.push(what.to_string());
        }
        self.save()
    }

    /// Returns the skipped benchmarks, each with the reason.
    pub fn skipped_benchmarks(&self) -> &[String] {
        &self.content.skipped
    }

    /// Returns the benchmark case, the server and the error of each round that failed.
    pub fn errors(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        let of = |round: &'_ RoundResult| round.measured.trouble.is_some();
        self.content
            .rounds
            .iter()
            .filter(move |round| of(round))
            .map(|round| (&*round.cell, &*round.peer, round.measured.trouble.as_deref().unwrap_or_default()))
    }

    /// Returns the names of the measured benchmark cases, in the order in which they were first run.
    pub fn case_names(&self) -> Vec<String> {
        let mut cells: Vec<String> = Vec::new();
        for round in &self.content.rounds {
            if !cells.contains(&round.cell) {
                cells.push(round.cell.clone());
            }
        }
        cells
    }

    /// Returns the minimum, median and maximum of one metric over all rounds of a benchmark case on a server.
    pub fn min_median_max(
        &self,
        cell: &str,
        peer: ServerKind,
        figure: impl Fn(&Measurement) -> f64,
    ) -> Option<MinMedianMax> {
        let of_cell = self.content.rounds.iter().filter(|r| r.cell == cell && r.peer == peer.as_str());
        MinMedianMax::from_values(of_cell.map(|round| figure(&round.measured)).collect())
    }

    /// Returns the minimum, median and maximum of the per-round ratio of one metric between two servers, over all
    /// rounds that both have run.
    pub fn ratio(
        &self,
        cell: &str,
        peer: ServerKind,
        against: ServerKind,
        figure: impl Fn(&Measurement) -> f64,
    ) -> Option<MinMedianMax> {
        let find = |name: ServerKind, number: u32| {
            self.content
                .rounds
                .iter()
                .find(|r| r.cell == cell && r.round == number && r.peer == name.as_str())
                .map(|round| figure(&round.measured))
        };
        let most = self.content.rounds.iter().map(|round| round.round).max()?;
        let ratios = (0..=most).filter_map(|number| Some(find(peer, number)? / find(against, number)?));
        MinMedianMax::from_values(ratios.collect())
    }

    /// Records a workload's query outcomes, replacing any earlier ones.
    pub fn record_query_outcomes(
        &mut self,
        workload: &str,
        answered: Vec<QueryOutcome>,
    ) -> Result<(), String> {
        self.content.analytics.retain(|(name, _)| name != workload);
        self.content.analytics.push((workload.into(), answered));
        self.save()
    }

    /// Whether a workload's outcomes are already recorded for all of these servers.
    pub fn has_query_outcomes(&self, workload: &str, peers: &[&TestedServer]) -> bool {
        let known = self.content.analytics.iter().find(|(name, _)| name == workload);
        peers
            .iter()
            .all(|peer| known.is_some_and(|(_, all)| all.iter().any(|a| a.peer == peer.name.as_str())))
    }

    /// Returns the query outcomes of each analytic workload.
    pub fn analytic_query_outcomes(&self) -> &[(String, Vec<QueryOutcome>)] {
        &self.content.analytics
    }

    /// Returns the total number of failed transactions and of queries that failed or returned a wrong result.
    pub fn failure_count(&self) -> u64 {
        let transactions: u64 = self.content.rounds.iter().map(|round| round.measured.failed).sum();
        let queries = self.content.analytics.iter().flat_map(|(_, all)| all).filter(|a| a.trouble.is_some());
        transactions + queries.count() as u64
    }

    /// Writes the charts next to the results file.
    pub fn write_charts(&self) -> Result<(), String> {
        for (name, svg) in chart::draw_all_charts(self) {
            let path = self.path.with_extension(format!("{name}.svg"));
            std::fs::write(&path, svg).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        Ok(())
    }

    /// Writes a temporary file and renames it, so that an interruption leaves either the old or the new results.
    fn save(&self) -> Result<(), String> {
        let text = serde_json::to_string_pretty(&self.content).map_err(|error| error.to_string())?;
        let beside = self.path.with_extension("new");
        std::fs::write(&beside, text + "\n")
            .and_then(|()| std::fs::rename(&beside, &self.path))
            .map_err(|error| format!("{}: {error}", self.path.display()))
    }
}

/// Returns the checkout's commit hash, with the suffix `-changed` if there are uncommitted changes.
fn current_commit() -> String {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
    };
    let Some(commit) = git(&["rev-parse", "--short", "HEAD"]) else { return "unknown".into() };
    match git(&["status", "--porcelain", "--untracked-files=no"]) {
        Some(changes) if changes.is_empty() => commit,
        _ => format!("{commit}-changed"),
    }
}
