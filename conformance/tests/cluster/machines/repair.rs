//! Tests storage nodes that are permanently lost: repair from three segments, spares, added nodes, and salvage from
//! fewer segments.

use super::loopback::{LoopbackCluster, NODE_NAMES, assert_fails_with};
use crate::{Client, Cluster, wait};
use redoubt_conformance::{Server, members};
use serde_json::Value;
use std::path::Path;

/// Creates rows in several protection groups of 1,024 pages.
const FILL_GROUPS_SQL: &str = "CREATE TABLE t (i int, pad text) WITH (fillfactor = 10);
    INSERT INTO t SELECT i, repeat('x', 500) FROM generate_series(1, 1500) i";
const SUM_QUERY: &str = "SELECT sum(i) FROM t";
const SUM_QUERY_RESULT: &str = "1125750";
/// The arguments for a cluster whose members run as separate processes. The first argument is accepted only for a new
/// data directory.
const PROCESS_MODE_ARGS: [&str; 4] =
    ["--segment-pages=1024", "--processes", "-credoubt.shards=1", "-crestart_after_crash=off"];

fn start_filled_cluster() -> LoopbackCluster {
    let mut site = LoopbackCluster::new_initialized();
    site.start(NODE_NAMES);
    site.start("i1");
    site.run_sql(FILL_GROUPS_SQL);
    site
}

fn wait_for_six_copies(dir: &Path) {
    wait("six copies", || {
        let status = members::cluster_status(dir);
        members::protection_groups(&status).len() > 1
            && (1..=6).all(|node| members::is_caught_up(&status, node))
    });
}

/// Waits until each protection group has six caught-up segments, and their layout satisfies `condition`. The layout
/// gives each segment's node, and whether it is a full segment (one that stores pages as well as log).
fn wait_for_segment_layout(site: &LoopbackCluster, condition: impl Fn(&[(u64, bool)]) -> bool) {
    wait("the layout", || {
        let (status, mut layout) = (members::cluster_status(&site.root_dir.join("i1")), Vec::new());
        for group in members::protection_groups(&status).iter().filter(|group| group["change"].is_null()) {
            let is_complete = |s: &&Value| s["ready"] == true && s["scl"].as_u64() >= group["tail"].as_u64();
            let complete = group["segments"].as_array().into_iter().flatten().filter(is_complete);
            layout.extend(complete.map(|s| (s["node"].as_u64().expect("a number"), s["full"] == true)));
        }
        layout.len() == 6 * members::protection_groups(&status).len().max(1) && condition(&layout)
    });
}

#[test]
fn three_wiped_nodes_are_refilled_at_startup_and_while_the_writer_runs() {
    let site = LoopbackCluster::new();
    let dir = site.root_dir.join("data");
    let server = Server::start_with(&dir, site.port(1), &PROCESS_MODE_ARGS);
    server.psql(FILL_GROUPS_SQL);
    server.stop();
    site.run_shell("rm -r data/node-{1,2,3}").expect("removed");
    let server = Server::start_with(&dir, site.port(1), &PROCESS_MODE_ARGS[1..]);
    assert_eq!(server.psql(SUM_QUERY), SUM_QUERY_RESULT);
    wait_for_six_copies(&dir);

    // Remove the other three nodes, so that only the new segments remain.
    let mut client = Client::connect(server.port);
    (4..=6).for_each(|node| members::kill_with_sigkill(&dir, &format!("node-{node}")));
    site.run_shell("rm -r data/node-{4,5,6}").expect("removed");
    client.send_query("INSERT INTO t VALUES (1)");
    let nodes = ["4", "5", "6"].map(|node| members::MemberProcess::start(&dir, &["--node", node]));
    client.read_result().expect("the commit that waited");
    wait_for_six_copies(&dir);
    drop((client, server.stop(), nodes));
    let server = Server::start_with(&dir, site.port(1), &PROCESS_MODE_ARGS[1..]);
    assert_eq!(server.psql(SUM_QUERY), "1125751");
    server.stop();
}

#[test]
fn three_drained_nodes_are_replaced_during_recovery_and_then_rejoin() {
    let mut site = start_filled_cluster();
    // The temporary table is left over, and dropping it at the next start needs a commit.
    let temporary = Client::connect(site.port(1)).with_setup_sql("CREATE TEMP TABLE left_over ()");
    site.stop("n1 n2 n3 i1");
    drop(temporary);
    site.start("i1 n7 n8 n9");
    assert_eq!(site.run_sql(SUM_QUERY), SUM_QUERY_RESULT);
    let mut client = Client::connect(site.port(1));
    client.send_query("INSERT INTO t VALUES (1)");
    for step in ["add 7", "add 8", "add 9", "drain 1", "drain 2", "drain 3"] {
        site.run(&format!("ctl node {step} -D i1")).expect(step);
    }
    client.read_result().expect("the commit that waited");
    client.run("CREATE TEMP TABLE left_over ()");
    wait_for_segment_layout(&site, |layout| layout.iter().all(|(node, _)| *node > 3));
    site.stop("i1 n5 n6");
    site.start("n1 n2 n3 i1");
    assert_eq!(site.run_sql(SUM_QUERY), "1125751");
    wait("a node that was given up learns of it", || {
        let status = members::cluster_status(&site.root_dir.join("n1"));
        let own = status["nodes"].as_array().into_iter().flatten().find(|node| node["node"] == 1);
        own.is_some_and(|node| node["segments"][0]["membership_epoch"].as_u64() > Some(1))
    });
}

#[test]
fn spares_replace_three_nodes_and_an_added_node_takes_its_share() {
    let mut site = start_filled_cluster();
    site.run_sql("ALTER SYSTEM SET redoubt.replace_after_s = 3");
    site.stop("i1");
    site.start("i1");
    wait_for_segment_layout(&site, |_| true);
    let mut client = Client::connect(site.port(1));
    site.stop("n1 n2 n3");
    client.assert_result(SUM_QUERY, SUM_QUERY_RESULT);
    site.start("n7 n8 n9");
    client.run("INSERT INTO t VALUES (1)");
    wait_for_segment_layout(&site, |layout| layout.iter().all(|(node, _)| *node > 3));
    wait("the nodes that stay away are spares", || site.run("ctl node remove 2 -D i1").is_ok());

    site.start("n1");
    // The node becomes a spare again if the writer is slow to reach it, so it is added repeatedly.
    wait_for_segment_layout(&site, |layout| {
        site.run("ctl node add 1 -D i1").expect("added");
        layout.contains(&(1, true)) && layout.contains(&(1, false))
    });
    site.stop("i1 n5 n9");
    site.start("i1");
    assert_eq!(site.run_sql(SUM_QUERY), "1125751");
}

#[test]
fn a_writer_starts_without_its_spares_and_one_zone_and_serves_reads_from_three_nodes() {
    let mut site = start_filled_cluster();
    site.start("n7 n8");
    site.stop("i1 n7 n8 n3 n4");
    site.start("i1");
    site.run_sql("INSERT INTO t VALUES (1)");

    // With only two nodes the volume cannot be recovered, and a stop does not wait for the recovery.
    site.stop("i1 n1 n2");
    let appointments = |site: &LoopbackCluster| site.read_log("i1").matches("is appointed writer").count();
    let before = appointments(&site);
    site.start("i1");
    wait("an opening", || appointments(&site) > before);
    site.stop("i1");
    assert!(site.read_log("i1").contains("opening the volume was cancelled"));

    // Node 3 has missed the last commit.
    site.start("n3 i1");
    assert_eq!(site.run_sql(SUM_QUERY), "1125751");
    let mut client = Client::connect(site.port(1));
    client.send_query("INSERT INTO t VALUES (1)");
    wait("the commit waits", || {
        site.run_sql("SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query LIKE 'INSERT%'")
            == "1"
    });
    site.start("i2");
    wait("a reader", || site.run("ctl status -D i1").is_ok_and(|status| status.contains("reader")));
    assert_eq!(site.run_sql(SUM_QUERY), "1125751");
    site.start("n4");
    client.read_result().expect("the commit that waited");
    client.assert_result(SUM_QUERY, "1125752");
}

#[test]
fn reads_continue_while_maintenance_waits_for_a_write_quorum() {
    let cluster = Cluster::start(0, &["autovacuum=off"]);
    let mut client = cluster
        .connect_writer()
        .with_setup_sql(FILL_GROUPS_SQL)
        .with_setup_sql("CREATE TABLE emptied AS TABLE t; CREATE TABLE indexed AS TABLE t");
    client.run("DELETE FROM emptied");
    let paused = ["node-4", "node-5", "node-6"].map(|node| cluster.pause(node));
    let waiting = ["VACUUM emptied", "ANALYZE t", "CREATE INDEX ON indexed (i)"].map(|sql| {
        let mut other = cluster.connect_writer();
        other.send_query(sql);
        let waits = format!(
            "SELECT wait_event = 'QuorumCommit' OR state = 'idle' FROM pg_stat_activity WHERE query = '{sql}'"
        );
        wait(sql, || client.run(&waits) == "t");
        other
    });
    cluster.connect_writer().assert_result(SUM_QUERY, SUM_QUERY_RESULT);
    client.assert_result("SELECT (SELECT count(*) FROM emptied), count(*) FROM indexed", "0|1500");
    drop(paused);
    for mut other in waiting {
        other.read_result().expect("it ends");
    }
}

/// Removes all nodes except 1 and 2. Node 1 has missed the last commit.
fn lose_two_zones(site: &LoopbackCluster, words: &[&str]) {
    let dir = site.root_dir.join("data");
    let server = Server::start_with(&dir, site.port(1), words);
    server.psql(FILL_GROUPS_SQL);
    wait("six copies", || (1..=6).all(|node| members::is_caught_up(&members::cluster_status(&dir), node)));
    assert_fails_with(site.run("salvage --from data -D new"), "stop the storage nodes first");
    ["node-1", "node-4"].into_iter().for_each(|node| members::kill_with_sigkill(&dir, node));
    server.psql("UPDATE t SET i = 0 WHERE i IN (1, 1500)");
    server.stop();
    site.run_shell("rm -r data/node-{3,4,5,6}").expect("removed");
}

fn check_salvaged(site: &LoopbackCluster, new: &str, expect: &str) {
    let said = site.run(&format!("salvage --from data -D {new}")).expect("salvaged");
    for words in ["the last transaction committed at", "missing", "the copy is consistent"] {
        assert!(said.contains(words), "{said}");
    }
    let server = Server::start(&site.root_dir.join(new));
    server.psql("INSERT INTO t VALUES (0)");
    assert_eq!(server.psql(SUM_QUERY), expect);
    server.stop();
}

#[test]
fn a_volume_is_salvaged_from_the_two_nodes_of_the_surviving_zone() {
    let site = LoopbackCluster::new();
    lose_two_zones(&site, &PROCESS_MODE_ARGS);
    check_salvaged(&site, "two", "1124249");
}

#[test]
fn a_single_group_volume_is_salvaged_from_its_remaining_full_segment() {
    let site = LoopbackCluster::new();
    lose_two_zones(&site, &PROCESS_MODE_ARGS[1..]);
    site.run_shell("rm -r data/node-2").expect("removed");
    check_salvaged(&site, "one", SUM_QUERY_RESULT);
    assert_fails_with(site.run("salvage --from data -D one"), "is not empty");
    assert_fails_with(site.run("salvage --from data one -D new"), "different volumes");
    site.run_shell("rm -r data/node-1").expect("removed");
    assert_fails_with(site.run("salvage --from data -D new"), "hold no segment");
}
