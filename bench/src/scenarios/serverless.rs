//! Measures how fast a paused cluster resumes, how throughput responds to a sudden load, and how much memory is
//! released afterwards.

use super::{
    POINT_QUERY, SELECT_ONLY_OPTION, Scenario, ScenarioRun, ScenarioSize, member_pid, sleep_for, stop,
    wait_until,
};
use crate::accounting;
use crate::peer::{ServerKind, TestedServer};
use redoubt_conformance::members::cluster_status;
use std::time::{Duration, Instant};

pub const SCENARIO: Scenario = Scenario {
    name: "serverless",
    default_size: ScenarioSize { seconds: 3, rounds: 100, scale: 100 },
    measure,
};

/// The length of the load period, in multiples of the scenario's duration. `IDLE_INTERVALS` gives the length of the
/// idle period that follows, in the same unit.
const LOAD_INTERVALS: u32 = 5;
const IDLE_INTERVALS: u32 = 20;

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let mut peer =
        run.start_with_pgbench_tables(ServerKind::MultiProcess, "cluster", &["redoubt.pause_after_s=1"])?;
    let mut answers_us = Vec::new();
    for _ in 0..run.size.rounds {
        wait_until("the cluster has paused", 300, || {
            cluster_status(&peer.data_directory.join("data"))["instances"]
                .as_array()
                .is_some_and(Vec::is_empty)
        })?;
        let started = Instant::now();
        peer.run_sql(run.suite, POINT_QUERY)?;
        answers_us.push(started.elapsed().as_micros() as u64);
    }
    run.record_percentiles("psql's first answer after a pause", answers_us);

    for min in ["4", "0.5"] {
        stop(peer)?;
        let settings =
            ["redoubt.max_capacity=4", "redoubt.prewarm=off", &format!("redoubt.min_capacity={min}")];
        peer = run.start_server(ServerKind::MultiProcess, "cluster", &settings)?;
        let before = memory_mib(&peer)?;
        let rates = (0..LOAD_INTERVALS).map(|_| run.measure_tps(peer.port(), &[SELECT_ONLY_OPTION]));
        let rates = rates.collect::<Result<Vec<_>, _>>()?;
        run.record_metric(&format!("from {min} to 4 units, select-only in consecutive loads, tps"), &rates);
        run.record_metric(
            &format!("from {min} to 4 units, memory before and after, MiB"),
            &[before, memory_mib(&peer)?],
        );
    }
    let seconds = IDLE_INTERVALS * run.size.seconds;
    sleep_for(Duration::from_secs(seconds.into()));
    run.record_metric(&format!("memory {seconds} s later, MiB"), &[memory_mib(&peer)?]);
    Ok(())
}

fn memory_mib(peer: &TestedServer) -> Result<f64, String> {
    Ok(accounting::memory_kb(&[member_pid(peer, "writer")?]) as f64 / 1024.0)
}
