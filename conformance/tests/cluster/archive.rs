//! Tests that archiving continues on whichever instance is the writer.

use crate::{Cluster, wait};
use redoubt_conformance::{Server, members, redoubt_binary};
use std::fs;
use std::path::Path;
use std::process::Command;

#[test]
fn one_recovery_window_spans_changes_of_the_writer() {
    let cluster = Cluster::start(1, &["archive_mode=on", "archive_timeout=1h"]);
    cluster.connect_writer().run("SELECT pg_switch_wal(); CREATE TABLE t AS SELECT 1 AS n");
    cluster.kill("writer");
    cluster.connect_writer().run("INSERT INTO t VALUES (2)");
    cluster.wait_for_readers();
    cluster.connect_reader().assert_result("SELECT pg_promote()", "t");
    cluster.connect_writer().run("INSERT INTO t VALUES (4)");
    let list = cluster.run("ctl backup list");
    assert!(list.matches("base backup").count() == 1 && list.contains("0 failed attempts"), "{list}");
    assert_eq!(restored_sum(&cluster.server.dir), "7");
}

#[test]
fn the_next_writer_resumes_a_base_backup() {
    let cluster = Cluster::start(1, &["archive_mode=on"]);
    let dir = &cluster.server.dir;
    cluster.connect_writer().run("SELECT pg_switch_wal(); CREATE TABLE t AS SELECT 7 AS n");
    // Keep only the objects that a writer would leave if it were killed after the first part.
    let folder = dir.join(fs::read_to_string(dir.join("archive_location")).expect("a file").trim());
    for kind in ["bases", "images"] {
        let paths = fs::read_dir(folder.join(kind)).expect("a folder").flatten().map(|file| file.path());
        for path in paths.filter(|path| !path.to_string_lossy().ends_with("-0-0")) {
            fs::remove_file(path).expect("removed");
        }
    }
    cluster.kill("writer");
    cluster.connect_writer().run("SELECT pg_switch_wal()");
    assert!(
        Server::read_log(dir).contains("resuming a base backup parts_done=1"),
        "{}",
        cluster.server.log_tail()
    );
    assert_eq!(restored_sum(dir), "7");
}

fn restored_sum(dir: &Path) -> String {
    let (new, mut restore) = (dir.with_file_name("new"), Command::new(redoubt_binary()));
    restore.args(["restore", "--from"]).arg(dir).arg("-D").arg(&new);
    assert!(restore.status().expect("the binary starts").success());
    Server::start(&new).psql("SELECT sum(n) FROM t")
}

/// Checks that an unresponsive archive store delays neither a switchover nor a pause. The object that records the
/// archive's owner is replaced by a named pipe, so every attempt to read it hangs.
#[test]
fn a_hanging_store_delays_neither_a_switchover_nor_a_pause() {
    let cluster = Cluster::start(1, &["archive_mode=on", "redoubt.pause_after_s=2"]);
    let (dir, mut client) =
        (&cluster.server.dir, cluster.connect_writer().with_setup_sql("CREATE TABLE t (n int)"));
    client.run("SELECT pg_switch_wal()");
    let folder = dir.join(fs::read_to_string(dir.join("archive_location")).expect("a file").trim());
    let (new, hanging) = (dir.with_file_name("new"), dir.join("hanging"));
    fs::create_dir(&hanging).expect("made");
    assert!(Command::new("mkfifo").arg(hanging.join("owner")).status().expect("it runs").success());
    let swap = |other: &Path| {
        let (here, flags) = (rustix::fs::CWD, rustix::fs::RenameFlags::EXCHANGE);
        rustix::fs::renameat_with(here, &folder, here, other, flags).expect("exchanged");
    };
    swap(&hanging);
    client.run("INSERT INTO t VALUES (1)");
    cluster.wait_for_readers();
    assert!(cluster.run("ctl failover").ends_with("is the writer"));
    assert!(!Server::read_log(dir).contains("not archived in time"), "it has waited");
    drop(client.with_setup_sql("INSERT INTO t VALUES (2)"));
    let is_paused = || members::cluster_status(dir)["instances"] == serde_json::json!([]);
    wait("it pauses", || is_paused() && dir.join("archive_behind").exists());
    swap(&hanging);
    // Backdate the marker, as if archiving had fallen behind long ago.
    let _awake_already =
        fs::File::open(dir.join("archive_behind")).and_then(|file| file.set_modified(std::time::UNIX_EPOCH));
    wait("it wakes, archives and pauses", || !dir.join("archive_behind").exists() && is_paused());
    let mut restore = Command::new(redoubt_binary());
    restore.args(["restore", "--from"]).arg(&folder).arg("-D").arg(&new);
    assert!(restore.status().expect("the binary starts").success());
    assert_eq!(Server::start(&new).psql("SELECT sum(n) FROM t"), "3");
}
