//! Measures the archive's overhead on TPC-B, and how long operations that use the archive take under that load. The
//! archive is a local directory.

use super::{
    Scenario, ScenarioRun, ScenarioSize, TPCB_OPTION, create_dir, remove_dir, sleep_for, slowdown_percent,
    stop,
};
use crate::peer::{ServerKind, TestedServer, command_output};
use std::process::Command;
use std::time::Duration;

pub const SCENARIO: Scenario =
    Scenario { name: "archive", default_size: ScenarioSize { seconds: 20, rounds: 2, scale: 10 }, measure };

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    measure_throughput(run)?;
    let primary = run.start_with_pgbench_tables(ServerKind::Embedded, "primary", &["archive_mode=on"])?;
    run.record_duration("base backup", |run| run.run_redoubt("ctl backup create -D primary/data"))?;
    let before = primary.run_sql(run.suite, "SELECT pg_current_wal_lsn()")?;
    let load = run.start_background_load(primary.port())?;
    let seconds = u64::from(run.size.seconds);
    sleep_for(Duration::from_secs(seconds));
    for name in ["s1", "s2", "s3"] {
        run.record_duration("snapshot", |run| {
            run.run_redoubt(&format!("ctl snapshot create {name} -D primary/data"))
        })?;
    }
    measure_clone(run, &format!("clone with {seconds} s of log"))?;
    sleep_for(Duration::from_secs(4 * seconds));
    measure_clone(run, &format!("clone with {} s of log", 5 * seconds))?;
    run.run_redoubt("ctl backup create -D primary/data")?;
    measure_clone(run, "clone after a base backup")?;

    let size = primary.run_sql(run.suite, "SELECT pg_size_pretty(pg_database_size('postgres'))")?;
    run.record_duration(&format!("restore of {size}"), |run| {
        run.run_redoubt("restore --from primary/data -D restored")
    })?;
    remove_dir(&run.home.join("restored"))?;
    let count = primary.run_sql(run.suite, "SELECT count(*) FROM pgbench_history")?;
    run.record_duration(&format!("backtrack by {count} transactions, to the next answer"), |run| {
        run.run_redoubt(&format!("backtrack -D primary/data --lsn {before}"))?;
        primary.wait_until_ready(run.suite)
    })?;
    drop(load);
    measure_standby(run, primary)
}

/// Measures TPC-B with and without archiving. Each run uses a new server, so that none is slowed by an earlier load.
fn measure_throughput(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let (mut off, mut on) = (Vec::new(), Vec::new());
    for _ in 0..run.size.rounds {
        for (mode, rates) in [("off", &mut off), ("on", &mut on)] {
            let peer = run.start_with_pgbench_tables(
                ServerKind::Embedded,
                mode,
                &[&format!("archive_mode={mode}")],
            )?;
            if mode == "on" {
                run.run_redoubt("ctl backup create -D on/data")?;
            }
            rates.push(run.measure_tps(peer.port(), &[TPCB_OPTION])?);
            drop(peer);
            remove_dir(&run.home.join(mode))?;
        }
    }
    run.record_metric("TPC-B without the archive, tps", &off);
    run.record_metric("TPC-B with the archive, tps", &on);
    run.record_metric("cost of the archive, %", &[slowdown_percent(&on, &off)]);
    Ok(())
}

fn measure_clone(run: &mut ScenarioRun<'_>, name: &str) -> Result<(), String> {
    create_dir(&run.home.join("clone"))?;
    run.record_duration(name, |run| run.run_redoubt("ctl clone clone/data -D primary/data"))?;
    // Files that the clone shares with the archive have more than one hard link.
    let mut find = Command::new("find");
    find.arg(run.home.join("clone")).args(["-type", "f", "-links", "1", "-printf", "%k\n"]);
    let own_kb: f64 = command_output(&mut find)?.lines().filter_map(|kb| kb.parse::<f64>().ok()).sum();
    run.record_metric(&format!("{name}, its own space, MiB"), &[own_kb / 1024.0]);
    let clone = run.record_duration(&format!("{name}, its start"), |run| {
        run.start_server(ServerKind::Embedded, "clone", &[])
    })?;
    run.record_duration(&format!("{name}, its first scan"), |run| {
        clone.run_sql(run.suite, "SELECT sum(abalance) FROM pgbench_accounts")
    })?;
    drop(clone);
    remove_dir(&run.home.join("clone"))
}

fn measure_standby(run: &mut ScenarioRun<'_>, primary: TestedServer) -> Result<(), String> {
    primary.run_sql(run.suite, "ALTER SYSTEM SET redoubt.archive_interval_ms = 200")?;
    primary.run_sql(run.suite, "SELECT pg_reload_conf()")?;
    create_dir(&run.home.join("standby"))?;
    run.run_redoubt("restore --standby --from primary/data -D standby/data")?;
    let standby = run.start_server(ServerKind::Embedded, "standby", &[])?;
    run.record_replica_lag(
        "a standby, archived every 200 ms",
        primary.port(),
        standby.port(),
        &[TPCB_OPTION],
    )?;
    stop(primary)?;
    run.record_duration("promotion", |run| run.run_redoubt("ctl promote -D standby/data"))?;
    run.record_duration("detaching it", |run| run.run_redoubt("ctl detach -D standby/data")).map(drop)
}
