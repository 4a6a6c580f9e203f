//! Measures the overhead of two readers on the writer, the readers' throughput, and their replication lag.

use super::{
    POINT_QUERY, SELECT_ONLY_OPTION, Scenario, ScenarioRun, ScenarioSize, TPCB_OPTION, member_pid,
    slowdown_percent, wait_until,
};
use crate::accounting;
use crate::peer::{ServerKind, TestedServer};
use crate::processes::{OwnedProcess, kill_on_parent_exit_command};
use redoubt_conformance::redoubt_binary;

pub const SCENARIO: Scenario =
    Scenario { name: "readers", default_size: ScenarioSize { seconds: 20, rounds: 10, scale: 10 }, measure };

const UPDATE_SCRIPT: &str = "\\set aid random(1, 100000 * :scale)\n\
    UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :aid;\n";

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let cluster = run.start_with_pgbench_tables(ServerKind::MultiProcess, "cluster", &["--readers=2"])?;
    wait_until("both readers follow", 100, || {
        cluster.run_sql(run.suite, "SELECT count(*) FROM pg_stat_replication").is_ok_and(|count| count == "2")
    })?;
    measure_writer_overhead(run, &cluster)?;

    let [writer, reader, other, added] = [1, 2, 3, 4].map(|instance| cluster.port() + 1 + instance);
    let warm_up = [SELECT_ONLY_OPTION, &format!("-T{}", run.size.seconds.min(3))];
    run.measure_tps(reader, &warm_up)?;
    // Measure twice, because during the first run the nodes are still coalescing the writes above into page images.
    for _ in 0..2 {
        let rates = [
            run.measure_tps(writer, &[SELECT_ONLY_OPTION])?,
            run.measure_tps(reader, &[SELECT_ONLY_OPTION])?,
        ];
        run.record_metric("select-only on the writer and on a reader, tps", &rates);
    }
    run.measure_tps(other, &warm_up)?;
    let rates =
        [tps_per_core(run, &cluster, &[writer])?, tps_per_core(run, &cluster, &[writer, reader, other])?];
    run.record_metric("select-only on the writer alone and on all three, tps for each core", &rates);

    let script = run.home.join("update.sql");
    std::fs::write(&script, UPDATE_SCRIPT).map_err(|error| format!("{}: {error}", script.display()))?;
    let load = ["-R2000", &format!("-f{}", script.display()), &format!("-s{}", run.size.scale)];
    run.record_replica_lag("a reader", writer, reader, &load)?;

    let mut command = kill_on_parent_exit_command();
    command.arg(redoubt_binary()).args(["reader", "-D"]).arg(cluster.data_directory.join("data"));
    let _reader = run.record_duration("one more reader, to its first answer", |run| {
        let reader = OwnedProcess::start(command, &run.home.join("reader.log"))?;
        wait_until("the new reader answers", 0, || run.run_sql(added, POINT_QUERY).is_ok()).map(|()| reader)
    })?;
    Ok(())
}

fn measure_writer_overhead(run: &mut ScenarioRun<'_>, cluster: &TestedServer) -> Result<(), String> {
    let alone = run.start_with_pgbench_tables(ServerKind::MultiProcess, "alone", &[])?;
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for _ in 0..=run.size.rounds {
        without.push(run.measure_tps(alone.port(), &[TPCB_OPTION])?);
        with.push(run.measure_tps(cluster.port(), &[TPCB_OPTION])?);
    }
    // The first round is a warm-up.
    run.record_metric("TPC-B without readers, tps", &without[1..]);
    run.record_metric("TPC-B with two, tps", &with[1..]);
    run.record_metric("cost of two readers, %", &[slowdown_percent(&with[1..], &without[1..])]);
    Ok(())
}

/// Returns the number of queries executed per CPU second that the instances use. Clients run on all of these ports at
/// once.
fn tps_per_core(run: &ScenarioRun<'_>, cluster: &TestedServer, ports: &[u16]) -> Result<f64, String> {
    let pids = (1..=3).map(|id| member_pid(cluster, &format!("instance-{id}")));
    let pids = pids.collect::<Result<Vec<_>, _>>()?;
    let before = accounting::resource_usage(&pids);
    let tps = std::thread::scope(|scope| {
        let loads: Vec<_> =
            ports.iter().map(|port| scope.spawn(|| run.measure_tps(*port, &[SELECT_ONLY_OPTION]))).collect();
        loads.into_iter().map(|load| load.join().expect("no panic")).sum::<Result<f64, _>>()
    })?;
    let cpu_us = accounting::resource_usage(&pids).cpu_us.saturating_sub(before.cpu_us);
    Ok(tps * f64::from(run.size.seconds) * 1e6 / cpu_us.max(1) as f64)
}
