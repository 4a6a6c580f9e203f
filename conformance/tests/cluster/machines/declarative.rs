//! Tests what a Kubernetes operator needs from members: idempotent commands, and a configuration that is replaced as a
//! whole.

use super::loopback::{LoopbackCluster, assert_fails_with};
use crate::{loopback_address, wait};
use redoubt_conformance::{Server, redoubt_binary};
use serde_json::{Value, json};
use std::fs;

const HBA_RULES: &str = "host all postgres 127.0.0.1/32 trust\n";
const SHOW_CONFIGURATION_QUERY: &str =
    "SELECT concat_ws(' ', current_setting('work_mem'), current_setting('effective_cache_size'),
    current_setting('archive_mode'), (SELECT count(*) FROM pg_hba_file_rules))";

/// Creates a single-copy cluster with one node.
fn single_node_cluster() -> LoopbackCluster {
    let mut site = LoopbackCluster::new();
    site.zones = "a";
    site.start("etcd");
    let settings = "work_mem = 7MB\neffective_cache_size = 3GB\narchive_mode = on";
    for (name, text) in [("postgresql.conf", settings), ("pg_hba.conf", HBA_RULES)] {
        fs::write(site.root_dir.join(name), text).expect("written");
    }
    let init = format!(
        "cluster init --if-missing --copies 1 --config . --metadata etcd://{}",
        loopback_address(site.etcd_port())
    );
    site.environment.insert("REDOUBT_JOIN", site.run(&init).expect("a token"));
    assert_eq!(site.run(&init), Ok(String::new()));
    site.environment.insert("REDOUBT_MEMBER_NAME", "pod".into());
    site.start("n1");
    site
}

fn replace_configuration(site: &LoopbackCluster, settings: &str, rules: &str) -> Result<String, String> {
    let input = json!({ "postgresql.conf": settings, "pg_hba.conf": rules });
    fs::write(site.root_dir.join("input"), input.to_string()).expect("written");
    site.run_shell(&format!("'{}' ctl config replace -D n1 <input", redoubt_binary().display()))
}

/// Creates a stopped server with different settings, and its archive in `archive`.
fn create_source_server(site: &LoopbackCluster) {
    let server = Server::start(&site.root_dir.join("old"));
    server.psql("ALTER SYSTEM SET archive_mode = on");
    server.psql("ALTER SYSTEM SET work_mem = '1MB'");
    server
        .psql(&format!("ALTER SYSTEM SET redoubt.archive_location = '{}/archive'", site.root_dir.display()));
    let server = Server::start(&server.kill());
    server.psql("CREATE TABLE t AS SELECT 42");
    site.run("ctl backup create -D old").expect("a backup");
    assert_eq!(server.stop(), Some(0));
}

#[test]
fn a_configuration_is_replaced_whole_or_not_at_all() {
    let mut site = single_node_cluster();
    site.start("i1");
    assert_fails_with(replace_configuration(&site, "work_mem = much", HBA_RULES), "work_mem");
    assert_fails_with(replace_configuration(&site, "redoubt.shard = 1", HBA_RULES), "unrecognized");
    assert_fails_with(replace_configuration(&site, "port = 1", HBA_RULES), "is set per instance");
    assert_fails_with(replace_configuration(&site, "", "host all"), "pg_hba.conf");
    site.run_sql("SELECT pg_reload_conf()");
    assert_eq!(site.run_sql(SHOW_CONFIGURATION_QUERY), "7MB 3GB on 1");
    let answer =
        replace_configuration(&site, "effective_cache_size = 5GB\narchive_mode = on", &HBA_RULES.repeat(2));
    assert_eq!(answer.as_deref(), Ok(r#"{"start_settings":["archive_mode"]}"#));
    wait("the instance reloads", || site.run_sql(SHOW_CONFIGURATION_QUERY) == "4MB 5GB on 2");
}

#[test]
fn a_replacement_node_or_instance_keeps_the_name_of_the_old_one() {
    let mut site = single_node_cluster();
    site.start("i1");
    site.run_sql("CREATE TABLE IF NOT EXISTS t AS SELECT 42");
    let hand_over = |site: &LoopbackCluster, name| {
        site.run(&format!("ctl failover --if-writer -D {name}")).expect("no error")
    };
    assert!(hand_over(&site, "i1").starts_with("no writer"));
    site.start("n2 i2");
    site.run("ctl node add 2 -D n2")
        .and_then(|_| site.run("ctl node drain 1 --no-wait -D n2"))
        .expect("begun");
    let node = |id, state| json!({ "kind": "node", "id": id, "name": "pod", "zone": "a", "state": state });
    let instance = |id| json!({ "kind": "instance", "id": id, "name": "pod" });
    wait("the segment has moved, and there is a reader", || {
        let status: Value = site.run("ctl status --json -D n2").expect("a status").parse().expect("JSON");
        status["members"] == json!([node(1, "spare"), node(2, "active"), instance(1), instance(2)])
            && site.run_sql("SELECT state FROM pg_stat_replication") == "streaming"
    });
    assert!(hand_over(&site, "i2").starts_with("no writer"));
    wait("a switchover", || hand_over(&site, "i1") == "instance-2 is the writer");
    assert_eq!(site.run_sql("TABLE t"), "42");
}

#[test]
fn a_restore_can_be_repeated_and_keeps_the_configuration() {
    let mut site = single_node_cluster();
    create_source_server(&site);
    let restore =
        |name| site.run(&format!("restore --if-missing --from archive -D {name}")).expect("no error");
    assert!(restore("i1").starts_with("restored"));
    // Simulate restores that were killed while moving their files into place, and before that.
    site.run_shell("mkdir -p i{1,2}/unfinished-restore && mv i1/{tls,REDOUBT_VERSION} i1/unfinished-restore")
        .expect("moved");
    for name in ["i1", "i1", "i2"] {
        assert_eq!(restore(name), "the cluster has its volume already");
    }
    site.start("i1 i2");
    assert_eq!([site.run_sql("TABLE t"), site.run_sql(SHOW_CONFIGURATION_QUERY)], ["42", "7MB 3GB on 1"]);
}

/// Makes the next member or command that starts pause at the named step. Returns the path of a file that exists while
/// it is paused.
fn pause_at_step(site: &mut LoopbackCluster, step: &str) -> std::path::PathBuf {
    let steps = site.root_dir.join("steps");
    fs::create_dir_all(&steps).and_then(|()| fs::write(steps.join(step), "")).expect("written");
    site.environment.insert("REDOUBT_TEST_STEPS", steps.display().to_string());
    steps.join("waiting")
}

#[test]
fn a_restore_killed_after_creating_its_volume_completes_its_directory() {
    for step in ["directory-finished", "directory-partly-moved"] {
        let mut site = single_node_cluster();
        create_source_server(&site);
        let (waiting, words) = (pause_at_step(&mut site, step), "restore --from archive -D i1");
        let mut command = std::process::Command::new(redoubt_binary());
        command.args(words.split(' ')).envs(&site.environment).current_dir(&site.root_dir);
        let mut killed = command.spawn().expect("the binary starts");
        wait(step, || waiting.exists());
        killed.kill().and_then(|()| killed.wait()).expect("it ends");
        site.run_shell("cp -a archive other").expect("copied");
        for other in [format!("{words} --lsn 0/1"), words.replace("archive", "other")] {
            assert!(site.run(&other).expect_err(&other).contains("an earlier command already loaded"));
        }
        site.run(words).expect(step);
        site.environment.remove("REDOUBT_JOIN");
        site.start("i1");
        assert_eq!(site.run_sql("TABLE t"), "42");
    }
}

#[test]
fn an_interrupted_promotion_keeps_the_point_in_time_stored_on_the_nodes() {
    let mut site = single_node_cluster();
    create_source_server(&site);
    site.run("restore --standby --from archive -D i1").expect("a standby");
    let waiting = pause_at_step(&mut site, "volume-filled");
    site.start("i1");
    site.run_sql("SELECT");
    let status: Value = site.run("ctl status --json -D i1").expect("a status").parse().expect("JSON");
    let _is_cut_off = site.try_sql(1, "SELECT pg_promote(false)");
    wait("the nodes have pages", || waiting.exists());
    site.run_shell(&format!("kill -9 {}", status["standby"]["pid"])).expect("killed");
    site.wait_for_exit("i1");

    let old = Server::start(&site.root_dir.join("old"));
    old.psql("INSERT INTO t VALUES (43)");
    let lsn = old.psql("SELECT pg_switch_wal()");
    assert_eq!(old.stop(), Some(0));
    site.start("i1");
    wait("the log arrives", || site.run_sql(&format!("SELECT pg_last_wal_receive_lsn() >= '{lsn}'")) == "t");
    assert_fails_with(site.run("ctl promote -D i1"), "more log since");
    site.run("ctl promote --allow-data-loss -D i1").expect("promoted");
    assert_eq!(site.run_sql("SELECT pg_is_in_recovery(), * FROM t"), "f|42");
}

#[test]
fn an_archive_is_destroyed_once_no_clone_needs_it() {
    let mut site = single_node_cluster();
    create_source_server(&site);
    let clone = format!("ctl clone i1 -D archive --if-missing --join {}", site.environment["REDOUBT_JOIN"]);
    site.run(&clone).and_then(|_| site.run(&clone)).expect("cloned");
    site.start("i1");
    assert_eq!(site.run_sql(SHOW_CONFIGURATION_QUERY), "7MB 3GB on 1");
    site.run_shell("mkdir -p other/volume-1 && touch archive/notes other/volume-1/notes").expect("made");
    let destroy = |place| site.run(&format!("ctl backup destroy -D {place}"));
    assert_fails_with(destroy("archive"), "a clone needs snapshot");
    assert_fails_with(destroy("old"), "is a cluster's data directory");
    site.run("ctl detach -D i1").expect("detached");
    wait("the snapshot is dropped", || destroy("archive").as_deref() == Ok("the archive is deleted"));
    for place in ["archive", "absent", "other"] {
        assert_eq!(destroy(place).as_deref(), Ok("there is no archive"));
    }
    assert_eq!(
        site.run_shell("find archive other -type f").as_deref(),
        Ok("archive/notes\nother/volume-1/notes")
    );
    assert_eq!(site.run_sql("TABLE t"), "42");
}
