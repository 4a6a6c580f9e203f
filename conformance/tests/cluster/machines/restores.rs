//! Tests restores, standbys, snapshots, clones and backtracks of a multi-machine cluster.

use super::loopback::{LoopbackCluster, NODE_NAMES, assert_fails_with};
use crate::wait;
use redoubt_conformance::{Server, redoubt_binary};
use std::fs;

const ROW_COUNT_QUERY: &str = "SELECT count(*) FROM t";

/// Starts a single-machine server whose configuration files enable archiving, with a table that spans several
/// protection groups.
fn start_single_machine_server(site: &LoopbackCluster) -> Server {
    let server = Server::start(&site.root_dir.join("old"));
    server.psql("ALTER SYSTEM SET archive_mode = on");
    server.psql("ALTER SYSTEM SET archive_timeout = '1h'");
    server
        .psql(&format!("ALTER SYSTEM SET redoubt.archive_location = '{}/archive'", site.root_dir.display()));
    server.psql("CREATE TABLE t AS SELECT n, repeat('x', 1800) FROM generate_series(1, 5000) n");
    let server = Server::start(&server.kill());
    server.psql("SELECT pg_create_restore_point('p')");
    server
}

/// Waits for a reader, and returns the directory of its instance.
fn wait_for_reader_dir(site: &LoopbackCluster) -> &'static str {
    let sql = "SELECT aurora_db_instance_identifier() FROM pg_stat_replication WHERE state = 'streaming'";
    let mut writer = String::new();
    wait("a reader follows", || {
        writer = site.run_sql(sql);
        !writer.is_empty()
    });
    if site.root_dir.join("i1").join(writer).exists() { "i2" } else { "i1" }
}

#[test]
fn a_backup_restores_into_a_new_cluster_that_any_machine_can_back_up() {
    let mut site = LoopbackCluster::new_initialized();
    let old = start_single_machine_server(&site);
    old.psql("DELETE FROM t WHERE n > 4000");
    assert_eq!(old.stop(), Some(0));
    site.start(NODE_NAMES);
    // The restore is killed once the volume has grown, unless it finishes first.
    let mut killed = std::process::Command::new(redoubt_binary());
    killed
        .args(["restore", "--from", "old", "-D", "lost"])
        .envs(&site.environment)
        .current_dir(&site.root_dir);
    let mut killed = killed.spawn().expect("the binary starts");
    let all_keys = r#"{"key": "AA==", "range_end": "AA==", "keys_only": true}"#;
    wait("a second group is made", || {
        let keys = site.etcd_request("kv/range", all_keys).expect("etcd answers");
        let decode = format!("echo '{keys}' | grep -o 'key\":\"[^\"]*' | cut -c7- | base64 -d");
        site.run_shell(&decode).is_ok_and(|keys| keys.contains("group-00000001"))
    });
    killed.kill().and_then(|()| killed.wait()).expect("it ends");
    site.start("i2");
    let other = site.run("restore --from old -D i1 --name p");
    if !other.as_ref().is_err_and(|error| error.contains("has a volume already")) {
        assert_fails_with(other, "restore that, or make a new cluster");
        wait("the instance waits", || site.read_log("i2").contains("waiting for redoubt restore"));
        site.run("restore --from old -D i1").expect("restored");
    }
    site.start("i1");
    assert_eq!(site.run_sql(ROW_COUNT_QUERY), "4000");
    assert_fails_with(site.run("restore --from old -D again"), "has a volume already");

    let far = wait_for_reader_dir(&site);
    let run = |words: &str| site.run(&words.replace("FAR", far)).expect(words);
    run("ctl backup create -D FAR");
    run("ctl snapshot create s -D n1");
    site.run_sql("DELETE FROM t WHERE n > 10");
    run("ctl clone clone -D n2");
    assert_fails_with(site.run("backtrack -D n1 --snapshot s"), "specify the directory of an instance");
    run("restore --from FAR -D local --snapshot s");
    for (name, rows) in [("clone", "10"), ("local", "4000")] {
        assert_eq!(Server::start(&site.root_dir.join(name)).psql(ROW_COUNT_QUERY), rows);
    }
    run("backtrack -D FAR --snapshot s");
    wait_for_reader_dir(&site);
    for instance in [1, 2] {
        crate::Client::connect(site.port(instance) + 2).assert_result(ROW_COUNT_QUERY, "4000");
    }
    run("ctl backup verify -D FAR");
    run("ctl backup drill -D n1");
}

#[test]
fn a_cluster_moves_from_one_machine_to_several_and_back_through_standbys() {
    let mut site = LoopbackCluster::new_initialized();
    let old = start_single_machine_server(&site);
    site.run("restore --standby --from old -D i1").expect("a standby");
    site.start(&format!("i1 i2 {NODE_NAMES}"));
    assert_eq!(site.run_sql(ROW_COUNT_QUERY), "5000");
    old.psql("DELETE FROM t WHERE n > 4000");
    assert_eq!(old.stop(), Some(0));
    assert!(site.run("ctl promote -D i1").expect("promoted").contains("nothing is lost"));
    assert!(!fs::exists(site.root_dir.join("i1/origin")).expect("a directory"));
    assert_eq!(site.run_sql(ROW_COUNT_QUERY), "4000");

    let (far, _) = (wait_for_reader_dir(&site), site.run_sql("SELECT pg_switch_wal()"));
    site.run(&format!("restore --standby --from {far} -D back")).expect("a standby");
    let back = Server::start(&site.root_dir.join("back"));
    site.stop(if far == "i1" { "i2" } else { "i1" });
    assert_fails_with(site.run("ctl promote -D back"), "not been stopped");
    let id = if far == "i1" { 1 } else { 2 };
    wait("the other takes over", || site.try_sql(id, "DELETE FROM t WHERE n > 10").is_ok());
    wait("it is alone", || {
        site.try_sql(id, "SELECT count(*) FROM aurora_replica_status()") == Ok("1".into())
    });
    site.stop(far);
    assert!(site.run("ctl promote -D back").expect("promoted").contains("nothing is lost"));
    assert_eq!(back.psql(ROW_COUNT_QUERY), "10");
}

#[test]
fn a_clone_runs_on_several_machines_and_any_of_them_can_detach_it() {
    let mut site = LoopbackCluster::new_initialized();
    let old = start_single_machine_server(&site);
    old.psql("DELETE FROM t WHERE n > 4000");
    // This LSN is in the middle of an archived object.
    let lsn = old.psql("SELECT pg_current_wal_lsn()");
    old.psql("DELETE FROM t");
    assert_eq!(old.stop(), Some(0));
    site.start(NODE_NAMES);
    site.run(&format!("ctl clone i1 -D old --lsn {lsn} --join {}", site.environment["REDOUBT_JOIN"]))
        .expect("cloned");
    site.run_shell("rm -r archive/*/log").expect("the parent's log expires");
    site.start("i2");
    wait("the second machine writes", || site.try_sql(2, "DELETE FROM t WHERE n <= 10").is_ok());
    site.start("i1");
    assert_eq!(
        site.run_sql(&format!("SELECT current_setting('archive_mode'), ({ROW_COUNT_QUERY})")),
        "off|3990"
    );
    let has_rows = |site: &LoopbackCluster, id| {
        wait("an instance has the rows", || {
            let own = crate::Client::connect_at(crate::loopback_address(site.port(id) + 2), "postgres");
            own.and_then(|mut own| own.try_run(ROW_COUNT_QUERY)).as_deref() == Ok("3990")
        });
    };
    has_rows(&site, 1);
    let shared = || site.run_shell("ls -d i?/origin archive/*/snapshots/* | wc -l").expect("listed");
    assert_eq!(shared(), "3");
    wait("it is detached", || site.run("ctl detach -D n3").is_ok());
    wait("origins and snapshot are freed", || shared() == "0");
    site.start("i3");
    has_rows(&site, 3);
}

#[test]
fn instances_that_do_not_share_their_archive_warn_and_keep_running() {
    let mut site = LoopbackCluster::new_initialized();
    site.start(&format!("{NODE_NAMES} i1"));
    site.run_sql("ALTER SYSTEM SET archive_mode = on");
    site.stop("i1");
    site.start("i1");
    site.run_sql("CREATE TABLE t (); COMMIT; SELECT pg_switch_wal()");
    site.run("ctl backup drill -D i1").expect("one instance sees its own");
    site.start("i2");
    let is_told = |text: &str| site.run("ctl status -D n1").is_ok_and(|said| said.contains(text));
    wait("the status tells", || is_told("on instance-2, "));
    assert!(site.read_log("i2").contains("does not see the writer's archive"));
    assert_fails_with(site.run("ctl backup drill -D i1"), "is stale");

    wait("the other takes over", || {
        wait_for_reader_dir(&site) == "i1" || site.run("ctl failover -D i1").is_ok()
    });
    site.run_sql("INSERT INTO t DEFAULT VALUES; COMMIT; SELECT pg_switch_wal()");
    assert_fails_with(site.run("ctl backup drill -D i1"), "is stale");
    assert_fails_with(site.run("ctl snapshot create s -D i1"), "is stale");
    assert_fails_with(site.run("restore --from i1 -D new"), "is stale");
    site.run("ctl backup verify -D i1").expect_err("stale");
    wait("the former writer notices", || is_told("on instance-1, "));
    site.stop("i1 i2");
    for (place, warning) in
        [("i1", "has not written to this archive"), ("i1/archive", "continued without this archive")]
    {
        let said = site.run(&format!("ctl backup list -D {place}")).expect("a list");
        assert!(said.contains(warning), "{said}");
    }
}
