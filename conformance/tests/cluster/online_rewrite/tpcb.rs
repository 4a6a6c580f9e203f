//! Repacks `pgbench_accounts` and widens its key under TPC-B, with prepared statements.
//!
//! `REDOUBT_REWRITE_SCALE` sets pgbench's scale. The load is then 300 transactions a second, and none may take more
//! than 250 ms, so that needs a release build and an idle machine.

use crate::migrations::number_from_env;
use crate::pgbench::BALANCE_SUMS_QUERY;
use crate::{Client, Cluster, wait};
use redoubt_conformance::{Server, pgbench_path, scratch_dir, unused_port};
use std::process::Command;
use std::time::{Duration, Instant};

const REWRITES: [&str; 2] = [
    "REPACK (CONCURRENTLY) pgbench_accounts",
    "ALTER TABLE CONCURRENTLY pgbench_accounts ALTER aid TYPE bigint",
];
const MAX_LATENCY: Duration = Duration::from_millis(250);
const NO_REDO_CHECK: &str = "wal_consistency_checking=";

/// Runs pgbench, which must succeed, and returns the time of its slowest transaction if it has logged any.
fn run_pgbench(port: u16, words: &str) -> Option<Duration> {
    let (mut command, dir) = (Command::new(pgbench_path()), scratch_dir("rewrite-pgbench"));
    command.args(["-h", "127.0.0.1", "-U", "postgres", "-p", &port.to_string()]).args(words.split(' '));
    let output = command.arg("postgres").current_dir(&dir).output().expect("pgbench starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let log = std::fs::read_dir(&dir).expect("listed").next()?.expect("listed").path();
    let text = std::fs::read_to_string(&log).expect("a log");
    std::fs::remove_file(log).expect("removed");
    let latency_us = |line: &str| line.split(' ').nth(2)?.parse().ok();
    text.lines().map(|line| Duration::from_micros(latency_us(line).expect("no transaction fails"))).max()
}

/// `start_report` is called before each rewrite, and returns a session with an open transaction.
fn rewrite_under_load(server: &Server, start_report: impl Fn() -> Option<Client>) {
    const REPORT_QUERY: &str = "SELECT count(*), sum(abalance) FROM pgbench_accounts";
    let (port, scale) = (server.port, number_from_env("REDOUBT_REWRITE_SCALE", 0));
    run_pgbench(port, &format!("-i -q -s {}", scale.max(1)));
    let load = format!("-n -M prepared -c 8 -T 3 -l -R {}", if scale == 0 { 30 } else { 300 });
    let mut admin = Client::connect(port);
    for sql in REWRITES {
        let report = start_report().map(|mut report| (report.run(REPORT_QUERY), report));
        let (slowest, took) = std::thread::scope(|threads| {
            let rewrite = threads.spawn(|| {
                let sessions = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench'";
                wait("the load runs", || admin.run(sessions).parse::<u32>().is_ok_and(|count| count >= 8));
                let began = Instant::now();
                server.psql(sql);
                began.elapsed()
            });
            let runs = std::iter::from_fn(|| (!rewrite.is_finished()).then(|| run_pgbench(port, &load)));
            (runs.flatten().max().expect("transactions"), rewrite.join().expect("it succeeds"))
        });
        println!("{sql}: {took:?}; the slowest transaction: {slowest:?}");
        assert!(scale == 0 || slowest <= MAX_LATENCY, "{sql}: a transaction took {slowest:?}");
        if let Some((sums, mut report)) = report {
            report.assert_result(REPORT_QUERY, &sums);
        }
    }
    let sums = admin.run(BALANCE_SUMS_QUERY);
    let numbers = Vec::from_iter(sums.split('|'));
    assert_eq!(numbers[2..], [numbers[1]; 3]);
    server.assert_integrity();
}

#[test]
fn embedded() {
    let dir = scratch_dir("rewrite-tpcb").join("data");
    rewrite_under_load(&Server::start_with(&dir, unused_port(), &["-c", NO_REDO_CHECK]), || None);
}

#[test]
fn as_processes_with_a_long_report_on_the_reader() {
    let cluster = Cluster::start(1, &[NO_REDO_CHECK, "max_standby_streaming_delay=0"]);
    let start_report =
        || Some(cluster.connect_reader().with_setup_sql("BEGIN ISOLATION LEVEL REPEATABLE READ"));
    rewrite_under_load(&cluster.server, start_report);
}
