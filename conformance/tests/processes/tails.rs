//! Tests tail segments: only three nodes store page images, unless the directory was created without tail segments.

use crate::{WAIT_TIMEOUT, node_counters};
use redoubt_conformance::members::{MemberProcess, cluster_status, kill_with_sigkill, protection_groups};
use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port};
use std::cell::Cell;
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

fn repeat_until(server: &Server, what: &str, mut step: impl FnMut(), is_done: impl Fn() -> bool) {
    let deadline = Instant::now() + 3 * WAIT_TIMEOUT;
    while !is_done() {
        assert!(Instant::now() < deadline, "{what}: {:#}", cluster_status(&server.dir));
        step();
    }
}

fn run_load_until(server: &Server, counter: &str, condition: impl Fn(&[u64]) -> bool) {
    let load = || drop(server.psql(LOAD_SQL));
    repeat_until(server, counter, load, || condition(&node_counters(server, counter)));
}

fn wait_for_counters(server: &Server, counter: &str, condition: impl Fn(&[u64]) -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !condition(&node_counters(server, counter)) {
        assert!(Instant::now() < deadline, "{counter}: {:#}", cluster_status(&server.dir));
    }
}

/// Starts a cluster, and writes until its tail segments have trimmed their logs.
fn start_with_trimmed_tails(dir: &Path, more: &[&str]) -> Server {
    let server = start(dir, &[&["-credoubt.shards=1"], more].concat());
    assert_eq!(nodes_with_full_segments(dir), [[1, 3, 5]]);
    server.psql("CREATE TABLE t (v text)");
    run_load_until(&server, "chunks_recycled", |nodes| nodes.iter().all(|chunks| *chunks > 0));
    server
}

#[test]
fn an_absent_full_segment_costs_records_and_no_pages() {
    let dir = scratch_dir("absent-full-segment").join("data");
    let server = start_with_trimmed_tails(&dir, &[]);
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
fn one_tail_substitutes_for_a_full_segment_that_stays_away() {
    /// A tail waits until it has set aside eight logs, of eight chunks each.
    const PATIENCE_IN_CHUNKS: u64 = 64;
    const DIGEST_SQL: &str = "SELECT count(*), sum(hashtext(v)) FROM t";
    let dir = scratch_dir("substitute").join("data");
    // The table is larger than the caches, so that a digest reads the nodes' pages.
    let settings = ["-cshared_buffers=8MB", "-credoubt.file_cache_size=0", "-cautovacuum=off"];
    let server = start_with_trimmed_tails(&dir, &settings);
    server.psql("CREATE TABLE seed AS SELECT string_agg(uuid_send(gen_random_uuid()), '') v FROM generate_series(1, 100) g, generate_series(1, 1000) h GROUP BY h");
    server.psql("CREATE TABLE hot (v bytea)");
    let row_count = Cell::new(server.psql("SELECT count(*) FROM t").parse::<u64>().expect("a number"));
    // Each commit logs a chunk's worth, and leaves the volume small.
    let commit = || {
        server.psql(
            "TRUNCATE hot; INSERT INTO hot SELECT v FROM seed, generate_series(1, 10);
             INSERT INTO t SELECT gen_random_uuid() FROM generate_series(1, 500)",
        );
        row_count.update(|count| count + 500);
    };
    let counter =
        |node: usize, name| cluster_status(&dir)["nodes"][node - 1][name].as_u64().expect("it reports");
    let received_pages = || [2, 4, 6].map(|node| counter(node, "peer_images"));
    let most_set_aside = || node_counters(&server, "chunks_set_aside").into_iter().max().expect("a node");
    let read_without_nodes_1_and_3 = |source| {
        let digest = server.psql(DIGEST_SQL);
        assert!(digest.starts_with(&format!("{}|", row_count.get())), "{digest}");
        ["node-1", "node-3"].iter().for_each(|node| kill_with_sigkill(&dir, node));
        let served_before = counter(source, "pages_served");
        assert_eq!(server.psql(DIGEST_SQL), digest, "from node {source}");
        assert!(counter(source, "pages_served") > served_before + 1000, "from node {source}");
    };

    kill_with_sigkill(&dir, "node-5");
    for chunks in (8..PATIENCE_IN_CHUNKS).step_by(8) {
        repeat_until(&server, "the tails keep the records", commit, || most_set_aside() >= chunks);
    }
    assert_eq!(received_pages(), [0; 3]);
    repeat_until(&server, "a substitute", commit, || nodes_with_full_segments(&dir) == [[1, 3, 5, 6]]);
    repeat_until(&server, "the other tails trim", commit, || most_set_aside() == 0);
    assert_eq!(received_pages().map(|pages| pages > 0), [false, false, true]);
    read_without_nodes_1_and_3(6);

    let _nodes = ["1", "3", "5"].map(|node| MemberProcess::start(&dir, &["--node", node]));
    repeat_until(&server, "the return", commit, || nodes_with_full_segments(&dir) == [[1, 3, 5]]);
    read_without_nodes_1_and_3(5);
}

#[test]
fn tail_segments_keep_the_records_of_unavailable_full_segments() {
    let dir = scratch_dir("tails").join("data");
    let server = start_with_trimmed_tails(&dir, &[]);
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
