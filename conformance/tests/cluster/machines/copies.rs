//! Tests volumes with one or three copies, in every topology.

use super::loopback::{LoopbackCluster, assert_fails_with};
use crate::{loopback_address, wait};
use redoubt_conformance::{Server, members};
use serde_json::json;
use std::path::Path;

/// Creates a table that is large enough to grow the volume.
const FILL_VOLUME_SQL: &str =
    "CREATE TABLE t WITH (fillfactor = 10) AS SELECT i, repeat('x', 500) FROM generate_series(1, 1100) i";
const COUNT_QUERY: &str = "SELECT count(*) FROM t";

#[track_caller]
fn wait_for_status(dir: &Path, copies: usize, missing: i32, tolerated: i32) {
    // Six copies are tested in embedded mode, where all segments are full segments, so any three have the data.
    let data = if copies == 6 { 3 } else { tolerated };
    wait("the status", || {
        let status = members::cluster_status(dir);
        let writer = members::writer_status(&status);
        writer["copies"] == copies
            && writer["copies_missing"] == missing
            && writer["tolerates"] == json!({ "writes": tolerated, "data": data })
            && members::protection_groups(&status)
                .iter()
                .all(|group| group["segments"].as_array().map(Vec::len) == Some(copies))
    });
}

#[test]
fn restores_and_clones_can_use_a_different_copy_count() {
    let site = LoopbackCluster::new();
    let start =
        |name: &str, words: &[&str]| Server::start_with(&site.root_dir.join(name), site.port(1), words);
    assert_fails_with(site.run("start -D one --copies 2"), "expected 1, 3 or 6");
    let server = start("one", &["--copies=1", "--segment-pages=1024", "-carchive_mode=on"]);
    server.psql(FILL_VOLUME_SQL);
    wait_for_status(&server.dir, 1, 0, 0);
    assert!(site.run("ctl status -D one").expect("a status").contains("no damage to its one copy"));
    wait("a base backup", || site.run("restore --from one -D three --copies 3").is_ok());
    for words in [
        "ctl clone -D one six",
        "ctl clone -D one single --copies 1 --processes",
        "restore --from one -D standby --standby --copies 3",
    ] {
        site.run(words).expect(words);
    }
    server.kill();
    assert_fails_with(site.run("start -D one --copies 3"), "made with --copies 1");
    for (name, words, copies) in [
        ("one", &["--copies=1"][..], 1),
        ("three", &[], 3),
        ("six", &[], 6),
        ("single", &["--processes"], 1),
        ("standby", &[], 3),
    ] {
        let server = start(name, words);
        if name == "standby" {
            site.run("ctl promote -D standby --allow-data-loss").expect("promoted");
        }
        wait(name, || server.try_psql("INSERT INTO t VALUES (0)").is_ok());
        assert_eq!(server.psql(COUNT_QUERY), "1101");
        wait_for_status(&server.dir, copies, 0, (copies as i32 - 1) / 2);
        server.stop();
    }
}

#[test]
fn three_node_processes_tolerate_losing_one_and_repair_it() {
    let site = LoopbackCluster::new();
    let words = ["--processes", "--copies=3", "--segment-pages=1024", "-crestart_after_crash=off"];
    let server = Server::start_with(&site.root_dir.join("data"), site.port(1), &words);
    server.psql(FILL_VOLUME_SQL);
    let lose = |node: &str| {
        wait("three copies", || {
            (1..=3).all(|node| members::is_caught_up(&members::cluster_status(&server.dir), node))
        });
        members::kill_with_sigkill(&server.dir, node);
        site.run_shell(&format!("rm -r data/{node}")).expect("removed");
        server.psql("INSERT INTO t VALUES (0)");
        wait_for_status(&server.dir, 3, 1, 0);
    };
    lose("node-1");
    let _emptied = members::MemberProcess::start(&server.dir, &["--node", "1"]);
    lose("node-2");
    assert_eq!(server.psql(COUNT_QUERY), "1102");
    server.stop();
}

#[test]
fn clusters_with_one_or_three_copies_can_move_segments_and_restart() {
    for (copies, zones, nodes) in [(3, "abc", "n1 n2 n3"), (1, "a", "n1")] {
        let mut site = LoopbackCluster::new();
        site.zones = zones;
        site.start("etcd");
        let init = format!(
            "cluster init --copies {copies} --segment-pages 1024 --metadata etcd://{}",
            loopback_address(site.etcd_port())
        );
        site.environment.insert("REDOUBT_JOIN", site.run(&init).expect("a token"));
        site.start(&format!("i1 {nodes}"));
        site.run_sql(FILL_VOLUME_SQL);
        if copies == 1 {
            assert_fails_with(site.run("node -D other --zone b"), "only zone a");
        }
        assert_fails_with(site.run("ctl node drain 1 -D i1"), "every zone needs an active node");
        site.start(&format!("n{}", copies + 1));
        site.run(&format!("ctl node add {} -D i1", copies + 1)).expect("added");
        site.stop("i1");
        assert_fails_with(
            site.run("ctl node drain 1 --timeout 1 -D i1"),
            "no segment has left node 1 within 1 s",
        );
        site.start("i1");
        site.run("ctl node drain 1 -D i1").expect("drained");
        site.stop("i1 n1");
        site.run("ctl node remove 1 -D i1").expect("removed");
        site.start("i1");
        assert_eq!(site.run_sql(COUNT_QUERY), "1100");
        wait_for_status(&site.root_dir.join("i1"), copies, 0, copies as i32 / 2);
    }
}
