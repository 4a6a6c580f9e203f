//! Tests a node whose directory is deleted while two others lag. It rejoins with new segment IDs, counts towards the
//! quorum once those segments are complete, and no data is lost.

use redoubt_conformance::acked_writes::{CREATE_ACKED_TABLE_SQL, WriteClients, assert_acked_writes_exist};
use redoubt_conformance::members::{
    MemberProcess, cluster_status, is_caught_up, kill_with_sigkill, protection_groups, segment_numbers,
    send_signal,
};
use redoubt_conformance::{Server, pgbench_path, scratch_dir, unused_port};
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const BALANCES_QUERY: &str = "SELECT (SELECT sum(abalance) FROM pgbench_accounts), \
     (SELECT sum(tbalance) FROM pgbench_tellers), (SELECT sum(bbalance) FROM pgbench_branches), \
     (SELECT coalesce(sum(delta), 0) FROM pgbench_history)";
/// Arguments for several protection groups, and for small logs that are soon coalesced into page images.
const SMALL_CLUSTER_ARGS: [&str; 8] = [
    "--processes",
    "-crestart_after_crash=off",
    "--segment-pages",
    "1024",
    "-c",
    "redoubt.log_size=128MB",
    "-c",
    "redoubt.log_lazy_size=16MB",
];
/// The number of transactions that the write clients must have acknowledged in each phase of the test.
const COMMITS_PER_PHASE: u64 = 100;
/// The timeout for anything that must eventually happen.
const TIMEOUT: Duration = Duration::from_secs(180);

fn pgbench_command(server: &Server, arguments: &[&str]) -> Command {
    let mut command = Command::new(pgbench_path());
    command.args(["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres"]);
    command.args(arguments).arg("postgres").stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn wait_for_status(what: &str, server: &Server, dir: &Path, mut condition: impl FnMut(&Value) -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let status = cluster_status(dir);
        if condition(&status) {
            return;
        }
        assert!(Instant::now() < deadline, "not in time: {what}\n{status:#}\n{}", server.log_tail());
        std::thread::yield_now();
    }
}

#[test]
fn wiping_a_node_while_two_others_lag_loses_nothing() {
    let dir = scratch_dir("processes-wiped").join("data");
    let server = Server::start_with(&dir, unused_port(), &SMALL_CLUSTER_ARGS);
    assert!(pgbench_command(&server, &["-i", "-q", "-s", "2"]).status().expect("pgbench starts").success());
    server.psql(CREATE_ACKED_TABLE_SQL);
    let mut tpcb = pgbench_command(&server, &["-n", "-c", "4", "-T", "900"]).spawn().expect("pgbench starts");
    let clients = WriteClients::start(&server, 4, 0);
    clients.wait_for_acks(COMMITS_PER_PHASE, &server);
    let before = segment_numbers(&cluster_status(&dir), 6);
    assert!(before.len() > 1, "there are several groups");

    // Two of the six nodes fall behind, so writes acknowledged from now on exist only on the other four.
    send_signal(&dir, "node-3", "-STOP");
    send_signal(&dir, "node-5", "-STOP");
    let seen = clients.acked_count();
    clients.wait_for_acks(seen + COMMITS_PER_PHASE, &server);
    // One of those four loses its data, which leaves three nodes of the write quorum.
    kill_with_sigkill(&dir, "node-6");
    std::fs::remove_dir_all(dir.join("node-6")).expect("it is there");
    let back = MemberProcess::start(
        &dir,
        &["--node", "6", "-c", "redoubt.log_size=128MB", "-c", "redoubt.log_lazy_size=16MB"],
    );
    wait_for_status("the groups are repaired from these three", &server, &dir, |status| {
        segment_numbers(status, 6).iter().all(|name| !before.contains(name))
    });
    clients.wait_for_acks(clients.acked_count() + COMMITS_PER_PHASE, &server);
    send_signal(&dir, "node-3", "-CONT");
    send_signal(&dir, "node-5", "-CONT");
    let seen = clients.acked_count();
    clients.wait_for_acks(seen + COMMITS_PER_PHASE, &server);
    for node in [6, 3, 5] {
        wait_for_status("the node is complete", &server, &dir, |status| is_caught_up(status, node));
    }
    let now = cluster_status(&dir);
    let after = segment_numbers(&now, 6);
    assert!(
        before.iter().all(|name| !after.contains(name)),
        "the old segments are members: {before:?} {after:?}"
    );
    for group in protection_groups(&now).iter().take(before.len()) {
        assert_eq!(group["segments"].as_array().map(Vec::len), Some(6), "{group}");
        assert!(group["membership_epoch"].as_u64() > Some(1), "{group}");
    }

    // Zone a is lost. Four of the six nodes remain, including the one with the new segments.
    kill_with_sigkill(&dir, "node-1");
    kill_with_sigkill(&dir, "node-2");
    let seen = clients.acked_count();
    clients.wait_for_acks(seen + COMMITS_PER_PHASE, &server);
    let noted = clients.finish();
    tpcb.kill().expect("pgbench runs");
    tpcb.wait().expect("pgbench ends");
    assert_acked_writes_exist(&server, &noted, "after zone a was lost");
    let check_balances = |when: &str| {
        let sums = server.psql(BALANCES_QUERY);
        let mut each = sums.split('|');
        let first = each.next().expect("four sums");
        assert!(each.all(|sum| sum == first), "{when}: {sums}");
    };
    check_balances("after zone a was lost");

    // A new writer must recover the volume from these four nodes.
    kill_with_sigkill(&dir, "writer");
    let port = server.port.to_string();
    let writer = MemberProcess::start(&dir, &["--writer", "-p", &port]);
    let deadline = Instant::now() + TIMEOUT;
    while !server.is_ready() {
        assert!(Instant::now() < deadline, "no writer is ready:\n{}", server.log_tail());
        std::thread::yield_now();
    }
    assert_acked_writes_exist(&server, &noted, "after a recovery without zone a");
    check_balances("after a recovery without zone a");
    server.assert_integrity();
    drop((writer, back));
    assert_eq!(server.stop(), Some(0));
}
