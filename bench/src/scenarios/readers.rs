//! Measures the overhead of two readers on the writer, the readers' throughput, and their replication lag.

use super::{POINT_QUERY, Run, SELECT_ONLY, Scenario, Size, TPCB, cost_percent, member_pid, wait_until};
use crate::accounting;
use crate::peer::{Peer, PeerName};
use crate::processes::{Owned, ending_with_us};
use redoubt_conformance::redoubt_binary;

pub const SCENARIO: Scenario =
    Scenario { name: "readers", size: Size { seconds: 20, rounds: 10, scale: 10 }, measure };

const UPDATE: &str = "\\set aid random(1, 100000 * :scale)\n\
    UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :aid;\n";

fn measure(run: &mut Run<'_>) -> Result<(), String> {
    let cluster = run.start_loaded(PeerName::Processes, "cluster", &["--readers=2"])?;
    wait_until("both readers follow", 100, || {
        cluster.sql(run.suite, "SELECT count(*) FROM pg_stat_replication").is_ok_and(|count| count == "2")
    })?;
    cost_to_the_writer(run, &cluster)?;

    let [writer, reader, other, added] = [1, 2, 3, 4].map(|instance| cluster.port() + 1 + instance);
    let warm_up = [SELECT_ONLY, &format!("-T{}", run.size.seconds.min(3))];
    run.tps(reader, &warm_up)?;
    // Measure twice, because during the first run the nodes are still coalescing the writes above into page images.
    for _ in 0..2 {
        let rates = [run.tps(writer, &[SELECT_ONLY])?, run.tps(reader, &[SELECT_ONLY])?];
        run.note("select-only on the writer and on a reader, tps", &rates);
    }
    run.tps(other, &warm_up)?;
    let rates = [per_core(run, &cluster, &[writer])?, per_core(run, &cluster, &[writer, reader, other])?];
    run.note("select-only on the writer alone and on all three, tps for each core", &rates);

    let script = run.home.join("update.sql");
    std::fs::write(&script, UPDATE).map_err(|error| format!("{}: {error}", script.display()))?;
    let load = ["-R2000", &format!("-f{}", script.display()), &format!("-s{}", run.size.scale)];
    run.note_lag("a reader", writer, reader, &load)?;

    let mut command = ending_with_us();
    command.arg(redoubt_binary()).args(["reader", "-D"]).arg(cluster.home.join("data"));
    let _reader = run.timed("one more reader, to its first answer", |run| {
        let reader = Owned::start(command, &run.home.join("reader.log"))?;
        wait_until("the new reader answers", 0, || run.sql(added, POINT_QUERY).is_ok()).map(|()| reader)
    })?;
    Ok(())
}

fn cost_to_the_writer(run: &mut Run<'_>, cluster: &Peer) -> Result<(), String> {
    let alone = run.start_loaded(PeerName::Processes, "alone", &[])?;
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for _ in 0..=run.size.rounds {
        without.push(run.tps(alone.port(), &[TPCB])?);
        with.push(run.tps(cluster.port(), &[TPCB])?);
    }
    // The first round is a warm-up.
    run.note("TPC-B without readers, tps", &without[1..]);
    run.note("TPC-B with two, tps", &with[1..]);
    run.note("cost of two readers, %", &[cost_percent(&with[1..], &without[1..])]);
    Ok(())
}

/// Returns the queries per second of instance CPU time, with clients on all of these ports at once.
fn per_core(run: &Run<'_>, cluster: &Peer, ports: &[u16]) -> Result<f64, String> {
    let pids = (1..=3).map(|id| member_pid(cluster, &format!("instance-{id}")));
    let pids = pids.collect::<Result<Vec<_>, _>>()?;
    let before = accounting::used(&pids);
    let tps = std::thread::scope(|scope| {
        let loads: Vec<_> = ports.iter().map(|port| scope.spawn(|| run.tps(*port, &[SELECT_ONLY]))).collect();
        loads.into_iter().map(|load| load.join().expect("no panic")).sum::<Result<f64, _>>()
    })?;
    let cpu_us = accounting::used(&pids).cpu_us.saturating_sub(before.cpu_us);
    Ok(tps * f64::from(run.size.seconds) * 1e6 / cpu_us.max(1) as f64)
}
