//! Tests a volume with several protection groups under load: mini-transactions that span groups stay atomic after `kill
//! -9`.

use redoubt_conformance::acked_writes::{CREATE_ACKED_TABLE_SQL, WriteClients, assert_acked_writes_exist};
use redoubt_conformance::{Server, pgbench_path, redoubt_binary, scratch_dir, unused_port};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Stdio};

const BALANCES_QUERY: &str = "SELECT (SELECT sum(abalance) FROM pgbench_accounts), \
     (SELECT sum(tbalance) FROM pgbench_tellers), (SELECT sum(bbalance) FROM pgbench_branches), \
     (SELECT coalesce(sum(delta), 0) FROM pgbench_history)";
/// Arguments for 8 MiB segments. pgbench's tables at scale 3 span more than four of them.
const SMALL_SEGMENT_ARGS: [&str; 2] = ["--segment-pages", "1024"];
const ROUNDS: u64 = 4;
const CLIENT_COUNT: u64 = 4;
/// The number of transactions that the write clients must have acknowledged before each kill.
const COMMITS_BEFORE_KILL: u64 = 100;

fn pgbench_command(server: &Server, arguments: &[&str]) -> Command {
    let mut command = Command::new(pgbench_path());
    command.args(["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres"]);
    command.args(arguments).arg("postgres").stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn run_ctl(arguments: &[&str], dir: &Path) -> String {
    let output = Command::new(redoubt_binary()).arg("ctl").args(arguments).arg("-D").arg(dir).output();
    let output = output.expect("the binary starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("words")
}

fn cluster_status(dir: &Path) -> Value {
    serde_json::from_str(&run_ctl(&["status", "--json"], dir)).expect("ctl status --json prints JSON")
}

/// Counts the complete mini-transactions in a log dump that have records in more than one group.
fn count_multi_group_mtrs(log: &str) -> usize {
    let mut records: Vec<(u64, &str, bool)> = log
        .lines()
        .filter_map(|line| {
            let words: Vec<&str> = line.trim_start().strip_prefix("record ")?.split(' ').collect();
            // "record LSN page PAGE pg PG after ... [CPL] (N bytes)"
            Some((words[0].parse().ok()?, words[4], words.contains(&"CPL")))
        })
        .collect();
    records.sort_unstable();
    records.dedup();
    let (mut count, mut groups, mut last) = (0, BTreeSet::new(), 0);
    for (lsn, group, is_cpl) in records {
        if lsn != last + 1 {
            groups.clear();
        }
        last = lsn;
        groups.insert(group);
        if is_cpl {
            count += usize::from(groups.len() > 1);
            groups.clear();
        }
    }
    count
}

#[test]
fn mini_transactions_across_protection_groups_are_atomic_after_a_crash() {
    let dir = scratch_dir("groups").join("data");
    let server = Server::start_with(&dir, unused_port(), &SMALL_SEGMENT_ARGS);
    assert!(pgbench_command(&server, &["-i", "-q", "-s", "3"]).status().expect("pgbench starts").success());
    server.psql(CREATE_ACKED_TABLE_SQL);
    server.psql("CREATE INDEX kept_both ON kept (client, number, half)");
    let first = cluster_status(&dir)["writer"]["next_lsn"].as_u64().expect("a number");
    drop(server);
    let mut noted = Vec::new();
    for turn in 0..ROUNDS {
        let server = Server::start(&dir);
        let mut bench =
            pgbench_command(&server, &["-n", "-c", "4", "-T", "600"]).spawn().expect("pgbench starts");
        let clients = WriteClients::start(&server, CLIENT_COUNT, turn * 1_000_000);
        clients.wait_for_acks(CLIENT_COUNT * COMMITS_BEFORE_KILL, &server);
        server.kill();
        noted.extend(clients.finish());
        bench.wait().expect("pgbench ends when its server is gone");

        let server = Server::start(&dir);
        let when = format!("after kill {turn}");
        assert_acked_writes_exist(&server, &noted, &when);
        let sums = server.psql(BALANCES_QUERY);
        let sums: Vec<&str> = sums.split('|').collect();
        assert!(sums.iter().all(|sum| *sum == sums[0]), "{when}: {sums:?}");
        // A half-applied page split would make index scans miss rows.
        let by_table = server.psql("SELECT count(*), sum(number) FROM kept");
        let by_index = "SET enable_seqscan = off; SELECT count(*), sum(number) FROM kept WHERE client >= 0";
        assert_eq!(server.psql(by_index), by_table, "{when}: table and index disagree");
    }
    let server = Server::start(&dir);
    let status = cluster_status(&dir);
    let groups = status["writer"]["groups"].as_array().expect("a list").len();
    assert!(groups >= 4, "the volume has {groups} groups");
    let last = status["writer"]["vdl"].as_u64().expect("a number");
    drop(server);
    let log = run_ctl(&["inspect", "--node", "0", "--log", &format!("{first}..{last}")], &dir);
    assert!(count_multi_group_mtrs(&log) > 0, "no mini-transaction of the load spans two groups");
}

#[test]
fn a_volume_keeps_its_original_segment_size() {
    let dir = scratch_dir("groups-fixed").join("data");
    drop(Server::start_with(&dir, unused_port(), &SMALL_SEGMENT_ARGS));
    let exit = Server::start_expecting_failure(&dir, unused_port(), &SMALL_SEGMENT_ARGS);
    assert_ne!(exit.code, Some(0));
    assert!(
        exit.stderr.contains("holds a volume already; --segment-pages applies only to a new one"),
        "{}",
        exit.stderr
    );
}
