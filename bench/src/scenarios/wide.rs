//! Runs the jobs of `bench/wide` on PostgreSQL and Redoubt, at a small and a large size.

use super::pair::ServerPair;
use super::{Scenario, ScenarioRun, ScenarioSize};
use crate::duckdb::install_python_packages;
use crate::statistics::MinMedianMax;
use redoubt_conformance::project_path;
use std::process::Command;

pub const SCENARIO: Scenario =
    Scenario { name: "wide", default_size: ScenarioSize { seconds: 0, rounds: 3, scale: 10 }, measure };

const PYTHON_PACKAGE: &str = "psycopg[binary]==3.3.10";
const SETTINGS: [&str; 7] = [
    "shared_buffers=1GB",
    "wal_level=logical",
    "jit=off",
    "max_wal_size=8GB",
    "max_connections=100",
    "max_prepared_transactions=1",
    "shared_preload_libraries=pg_stat_statements",
];
/// The share of PostgreSQL's time above which a job counts as slow.
const SLOW_RATIO: f64 = 1.25;

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    install_python_packages(&run.home.join("python"), &[PYTHON_PACKAGE])?;
    let pair = ServerPair::start(run, &SETTINGS)?;
    let mut scales = vec![1, run.size.scale];
    scales.dedup();
    for scale in scales {
        let rounds = (0..run.size.rounds).map(|_| run_jobs(run, &pair, scale));
        let rounds = rounds.collect::<Result<Vec<_>, _>>()?;
        let mut ratios = Vec::new();
        for (at, (name, _)) in rounds[0].iter().enumerate() {
            let median = |of: fn([f64; 2]) -> f64| {
                let values = rounds.iter().map(|jobs| of(jobs[at].1)).collect();
                MinMedianMax::from_values(values).map_or(0.0, |spread| spread.median)
            };
            let ratio = median(|[theirs, ours]| ours / theirs);
            let name = format!("{name} at scale {scale}, PostgreSQL's ms and Redoubt's share of that");
            run.record_metric(&name, &[median(|[theirs, _]| 1000.0 * theirs), ratio]);
            ratios.push(ratio);
        }
        let slow = ratios.iter().filter(|ratio| **ratio > SLOW_RATIO).count() as f64;
        let all = MinMedianMax::from_values(ratios).ok_or("no job has such a name")?;
        run.record_metric(&format!("median and greatest share at scale {scale}"), &[all.median, all.max]);
        run.record_metric(&format!("jobs above {SLOW_RATIO} at scale {scale}"), &[slow]);
    }
    Ok(())
}

/// Runs the jobs once, and returns their names and their seconds on each server.
fn run_jobs(run: &ScenarioRun<'_>, pair: &ServerPair, scale: u32) -> Result<Vec<(String, [f64; 2])>, String> {
    let mut python = Command::new("python3");
    run.suite.clean_environment(&mut python);
    // The client programs find their libraries by themselves, and those might not suit Python.
    python.env_remove("LD_LIBRARY_PATH").env("LC_ALL", "C.UTF-8").env("PYTHONPATH", run.home.join("python"));
    python.arg(project_path("bench/wide/run.py")).arg("--programs").arg(run.suite.bin_dir());
    python.args([format!("--scale={scale}"), format!("--jobs={}", run.job_pattern)]);
    python.args(pair.0.iter().map(|server| server.port().to_string()));
    let output = python.output().map_err(|error| format!("python3: {error}"))?;
    let printed = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let differences = Vec::from_iter(printed.lines().filter(|line| !line.ends_with('\t')));
        return Err(format!("{}\n{}", differences.join("\n"), String::from_utf8_lossy(&output.stderr)));
    }
    let parse = |line: &str| {
        let mut fields = line.split('\t');
        Some((fields.next()?.to_owned(), [fields.next()?.parse().ok()?, fields.next()?.parse().ok()?]))
    };
    printed.lines().map(|line| parse(line).ok_or(format!("not the times of a job: {line}"))).collect()
}
