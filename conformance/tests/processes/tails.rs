//! Tests tail segments: only three nodes store page images, unless the directory was created without tail segments.

use crate::{WAIT_TIMEOUT, node_counters};
use redoubt_conformance::members::{MemberProcess, cluster_status, kill_with_sigkill, protection_groups};
use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

/// Inserts about 5 MB of incompressible data.
const LOAD_SQL: &str = "INSERT INTO t SELECT string_agg(gen_random_uuid()::text, '') FROM generate_series(1, 100) g, generate_series(1, 1500) h GROUP BY h";

fn start(dir: &Path, more: &[&str]) -> Server {
    let small = [
        "--processes",
        "-crestart_after_crash=off",
        "-credoubt.log_size=128MB",
        "-credoubt.log_lazy_size=16MB",
    ];
    Server::start_with(dir, unused_port(), &[&small, more].concat())
}

/// Returns the nodes with full segments, for each group.
fn nodes_with_full_segments(dir: &Path) -> Vec<Vec<u64>> {
    let of_group = |group: &serde_json::Value| {
        let full =
            group["segments"].as_array().into_iter().flatten().filter(|segment| segment["full"] == true);
        full.filter_map(|segment| segment["node"].as_u64()).collect()
    };
    protection_groups(&cluster_status(dir)).iter().map(of_group).collect()
}

fn run_load_until(server: &Server, counter: &str, condition: impl Fn(&[u64]) -> bool) {
    let deadline = Instant::now() + 3 * WAIT_TIMEOUT;
    while !condition(&node_counters(server, counter)) {
        assert!(Instant::now() < deadline, "{counter}: {:#}", cluster_status(&server.dir));
        server.psql(LOAD_SQL);
    }
}

fn wait_for_counters(server: &Server, counter: &str, condition: impl Fn(&[u64]) -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition(&node_counters(server, counter)) {
        assert!(Instant::now() < deadline, "{counter}: {:#}", cluster_status(&server.dir));
    }
}

/// Starts a cluster, and writes until its tail segments have trimmed their logs.
fn start_with_trimmed_tails(dir: &Path) -> Server {
    let server = start(dir, &["-credoubt.shards=1"]);
    assert_eq!(nodes_with_full_segments(dir), [[1, 3, 5]]);
    server.psql("CREATE TABLE t (v text)");
    run_load_until(&server, "chunks_recycled", |nodes| nodes.iter().all(|chunks| *chunks > 0));
    server
}

#[test]
fn an_absent_full_segment_costs_records_and_no_pages() {
    let dir = scratch_dir("absent-full-segment").join("data");
    let server = start_with_trimmed_tails(&dir);
    let received_pages = |server: &Server| node_counters(server, "peer_images").iter().sum::<u64>();
    kill_with_sigkill(&dir, "node-5");
    let received_before = received_pages(&server);
    run_load_until(&server, "chunks_set_aside", |nodes| {
        nodes.iter().filter(|chunks| **chunks > 0).count() == 3
    });
    assert_eq!(received_pages(&server), received_before);
    let status = Command::new(redoubt_binary()).args(["status", "-D"]).arg(&dir).output().expect("it runs");
    let warnings = String::from_utf8_lossy(&status.stdout);
    assert!(warnings.contains("node 2 holds more log than usual"), "{warnings}");
    let _node = MemberProcess::start(&dir, &["--node", "5"]);
    wait_for_counters(&server, "chunks_set_aside", |nodes| nodes == [0; 6]);
}

#[test]
fn tail_segments_keep_the_records_of_unavailable_full_segments() {
    let dir = scratch_dir("tails").join("data");
    let server = start_with_trimmed_tails(&dir);
    ["node-1", "node-3"].iter().for_each(|node| kill_with_sigkill(&dir, node));
    run_load_until(&server, "chunks_in_use", |nodes| nodes.iter().filter(|chunks| **chunks > 3).count() >= 3);
    let digest = "SELECT count(*), sum(hashtext(v)) FROM t";
    let expected = server.psql(digest);
    // Everything written since then now exists only in the tail segments.
    ["writer", "node-2", "node-4", "node-5", "node-6"]
        .iter()
        .for_each(|member| kill_with_sigkill(&dir, member));
    server.kill();
    std::fs::remove_dir_all(dir.join("node-5")).expect("it is there");
    assert_eq!(start(&dir, &[]).psql(digest), expected);
}

#[test]
fn a_volume_created_without_tail_segments_adds_only_full_segments() {
    let dir = scratch_dir("no-tails").join("data");
    assert_eq!(start(&dir, &["-credoubt.tail_segments=off", "--segment-pages=1024"]).stop(), Some(0));
    let server = start(&dir, &[]);
    let before = nodes_with_full_segments(&dir).len();
    server.psql(&format!("CREATE TABLE t (v text); {LOAD_SQL}; {LOAD_SQL}"));
    let full = nodes_with_full_segments(&dir);
    assert!(full.len() > before && full.iter().all(|nodes| nodes.len() == 6), "{full:?}");
}
