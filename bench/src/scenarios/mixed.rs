//! Measures the latency of TPC-B at a fixed rate while one large job runs concurrently. Each server runs alone.

use super::{
    Scenario, ScenarioRun, ScenarioSize, TPCB_OPTION, create_dir, remove_dir, sleep_for, wait_until,
};
use crate::peer::{ServerKind, command_output};
use crate::processes::OwnedProcess;
use redoubt_conformance::members::is_running;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, SystemTime};

pub const SCENARIO: Scenario =
    Scenario { name: "mixed", default_size: ScenarioSize { seconds: 3, rounds: 1, scale: 10 }, measure };

const ROWS_PER_SCALE: u32 = 200_000;
const RATE_OPTION: &str = "--rate=300";
const SETUP_SQL: &str = "DROP TABLE IF EXISTS entries, copied;
    CREATE TABLE entries (id int8, account int, note text) WITH (autovacuum_enabled = off)";

/// The benchmark's jobs, as (name, SQL), in execution order. `$rows` stands for the table's row count.
const JOBS: [(&str, &str); 7] = [
    ("no job", "SELECT"),
    (
        "INSERT SELECT",
        "INSERT INTO entries SELECT n, n * 7919::int8 % 100003, encode(sha512(n::text::bytea), 'hex') FROM generate_series(1, $rows) n",
    ),
    ("CREATE INDEX", "CREATE INDEX ON entries (account)"),
    ("UPDATE", "UPDATE entries SET account = account + 1 WHERE id <= $rows / 2"),
    ("VACUUM", "VACUUM entries"),
    ("ALTER TABLE", "ALTER TABLE entries ALTER account TYPE int8"),
    (
        "a loop of commits",
        "DO 'BEGIN FOR n IN 1..$rows / 200 LOOP
            INSERT INTO entries SELECT n, m, md5(m || '' '' || n) FROM generate_series(1, 20) m; COMMIT;
        END LOOP; END'",
    ),
];

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    for &name in run.server_kinds {
        measure_server(run, name, "", &[])?;
        // The jobs write several times this much log, so coalescing or checkpoints must keep up with them.
        let small_log: &[&str] = match name.is_redoubt() {
            true => &["redoubt.log_size=256MB", "redoubt.log_lazy_size=64MB"],
            false => &["max_wal_size=256MB"],
        };
        measure_server(run, name, " with a log of 256 MB", small_log)?;
    }
    Ok(())
}

fn measure_server(
    run: &mut ScenarioRun<'_>,
    name: ServerKind,
    remark: &str,
    settings: &[&str],
) -> Result<(), String> {
    let peer = run.start_with_pgbench_tables(name, name.as_str(), settings)?;
    let rows = (run.size.scale * ROWS_PER_SCALE).to_string();
    for _ in 0..run.size.rounds {
        run.run_sql(peer.port(), SETUP_SQL)?;
        for (job, sql) in JOBS {
            let (time, latencies_us) = run_job_under_load(run, peer.port(), &sql.replace("$rows", &rows))?;
            run.record_metric(&format!("{name}{remark}, {job}, s"), &[time.as_secs_f64()]);
            run.record_percentiles(&format!("{name}{remark}, TPC-B beside {job}"), latencies_us);
        }
    }
    let home = peer.data_directory.clone();
    drop(peer);
    remove_dir(&home)
}

/// Runs a job during the load. Returns its duration and the latencies of the transactions scheduled while it ran. If
/// the job is shorter than the scenario's duration, latencies are collected for that duration instead.
fn run_job_under_load(run: &ScenarioRun<'_>, port: u16, sql: &str) -> Result<(Duration, Vec<u64>), String> {
    let logs = run.home.join("latencies");
    create_dir(&logs)?;
    let prefix = format!("--log-prefix={}/log", logs.display());
    let load = run.pgbench_command(port, &[TPCB_OPTION, RATE_OPTION, "-T86400", "-l", &prefix]);
    let load = OwnedProcess::start(load, &run.home.join("load.log"))?;
    sleep_for(Duration::from_secs(1));
    let started = SystemTime::now();
    run.run_sql(port, sql)?;
    let time = started.elapsed().map_err(|error| error.to_string())?;
    let (period, seconds) = (time.max(Duration::from_secs(run.size.seconds.into())), run.size.seconds);
    // pgbench logs only transactions that it has started, so give it time to run the overdue ones.
    sleep_for(period - time + Duration::from_secs(seconds.into()));
    command_output(Command::new("kill").args(["-ALRM", &load.pid().to_string()]))?;
    wait_until("pgbench has ended", 10, || !is_running(load.pid()))?;
    let since_epoch = started.duration_since(SystemTime::UNIX_EPOCH).map_err(|error| error.to_string())?;
    let due_us = since_epoch.as_micros() as u64..(since_epoch + period).as_micros() as u64;
    let latencies_us: Vec<u64> =
        read_log(&logs)?.into_iter().filter(|(at_us, _)| due_us.contains(at_us)).map(|(_, us)| us).collect();
    remove_dir(&logs)?;
    if latencies_us.is_empty() {
        Err(format!("no transaction began beside: {sql}"))
    } else {
        Ok((time, latencies_us))
    }
}

/// Returns each transaction's scheduled start time and its latency from that time, in microseconds.
fn read_log(directory: &Path) -> Result<Vec<(u64, u64)>, String> {
    let mut transactions = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(|error| error.to_string())? {
        let path = entry.map_err(|error| error.to_string())?.path();
        for line in std::fs::read_to_string(&path).map_err(|error| error.to_string())?.lines() {
            let fields: Result<Vec<u64>, _> = line.split_ascii_whitespace().map(str::parse).collect();
            let Ok([_, _, latency_us, _, ended_s, ended_us, ..]) = fields.as_deref() else {
                return Err(format!("a transaction has failed: {line}"));
            };
            transactions.push((ended_s * 1_000_000 + ended_us - latency_us, *latency_us));
        }
    }
    Ok(transactions)
}
