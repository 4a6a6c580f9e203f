//! Tests that the writer's scrubber finds damaged archive objects and replaces them.

use crate::{
    DataDir, archive_folder, archive_objects, commit_and_archive, count_backup_entries, list_backups,
    query_restored, run_redoubt, set_and_reload, start, verify_archive, wait_until,
};
use redoubt_conformance::{Server, read_metrics, unused_port};
use std::fs;
use std::time::Instant;

/// Starts a server with archive scrubbing off. If the test turns scrubbing on later, the pause between two scrub passes
/// is 1/32 of the retention time.
fn start_without_scrubbing(home: &DataDir, port: u16) -> Server {
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let settings =
        ["--copies=1", "autovacuum=off", "archive_timeout=1h", "redoubt.archive_retention=5min", &address];
    let server = start(&home.0, &settings);
    set_and_reload(&server, "redoubt.archive_scrub_rate", "0");
    server.psql("SELECT pg_switch_wal()");
    server
}

#[test]
fn damaged_images_are_replaced_from_the_volume_in_the_archive_and_its_snapshots() {
    let (home, port) = (DataDir::new("scrub"), unused_port());
    let server = start_without_scrubbing(&home, port);
    server.psql("CREATE TABLE t AS SELECT repeat('x', 1800) FROM generate_series(1, 5000)");
    run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup");
    server.psql("SELECT redoubt_snapshot('s')");
    // The snapshot's object is a hard link to this one.
    let images =
        archive_objects(&archive_folder(&home.0), "images").into_iter().nth_back(1).expect("an object");
    fs::write(images, "rotten").expect("written");
    verify_archive(&home.0).expect_err("damaged");
    set_and_reload(&server, "redoubt.archive_scrub_rate", "8MB");
    let counters = ["redoubt_archive_damaged_total", "redoubt_archive_repaired_total"];
    wait_until("both are replaced", || read_metrics(port, counters).expect("metrics") == [2.0, 2.0]);
    verify_archive(&home.0).expect("sound again");
    run_redoubt(&["ctl", "backup", "drill"], &home.0).expect("proven");
    assert_eq!(query_restored(&home.0, &["--snapshot", "s"], "SELECT count(*) FROM t"), "5000");
}

#[test]
fn lost_log_of_a_snapshot_is_restored() {
    let (home, port) = (DataDir::new("snapshot-log"), unused_port());
    let server = start_without_scrubbing(&home, port);
    let log = commit_and_archive(&server, "CREATE TABLE t AS SELECT 7");
    server.psql("SELECT redoubt_snapshot('s')");
    fs::remove_file(archive_folder(&home.0).join("snapshots/s/log").join(log.file_name().expect("a name")))
        .expect("removed");
    set_and_reload(&server, "redoubt.archive_scrub_rate", "8MB");
    let counters = ["redoubt_archive_damaged_total", "redoubt_archive_repaired_total"];
    wait_until("it is replaced", || read_metrics(port, counters).expect("metrics") == [1.0, 1.0]);
    assert_eq!(query_restored(&home.0, &["--snapshot", "s"], "TABLE t"), "7");
}

/// Checks that a damaged log object in the archive is replaced with log from the storage nodes. Nodes retain their log
/// while writes continue. If they have discarded it anyway, the test tries the next object.
#[test]
fn a_damaged_log_object_is_fetched_from_the_nodes_again() {
    let (home, port) = (DataDir::new("refetched"), unused_port());
    let server = start_without_scrubbing(&home, port);
    server.psql("CREATE TABLE t (); CREATE TABLE busy ()");
    set_and_reload(&server, "redoubt.archive_scrub_rate", "8MB");
    let damaged = || read_metrics(port, ["redoubt_archive_damaged_total"]).expect("metrics")[0];
    wait_until("a deleted object is back", || {
        let (before, path) = (damaged(), commit_and_archive(&server, "INSERT INTO t DEFAULT VALUES"));
        fs::remove_file(&path).expect("removed");
        wait_until("it is missed", || {
            server.psql("INSERT INTO busy DEFAULT VALUES").is_empty() && damaged() > before
        });
        server.psql("SELECT pg_switch_wal()");
        path.exists()
    });
    run_redoubt(&["ctl", "backup", "drill"], &home.0).expect("proven");
}

#[test]
fn unrepairable_archive_damage_triggers_a_new_base_backup() {
    let (home, port) = (DataDir::new("rotten"), unused_port());
    let server = start_without_scrubbing(&home, port);
    fs::remove_file(commit_and_archive(&server, "CREATE TABLE t AS SELECT 7")).expect("removed");
    // Page 0 has changed since this backup.
    fs::write(&archive_objects(&archive_folder(&home.0), "images")[0], "rotten").expect("written");
    set_and_reload(&server, "redoubt.archive_scrub_rate", "8MB");
    wait_until("both are found", || {
        read_metrics(port, ["redoubt_archive_damaged_total"]).expect("metrics") == [2.0]
    });
    wait_until("there is a new base backup", || count_backup_entries(&home.0, "base_backups") > 1);
    assert!(list_backups(&home.0)["archiver"]["warnings"].to_string().contains("could not be replaced"));
    assert_eq!(query_restored(&home.0, &[], "TABLE t"), "7");
}

#[test]
fn the_scrub_respects_its_rate_limit() {
    let (home, port) = (DataDir::new("rate"), unused_port());
    let server = start_without_scrubbing(&home, port);
    server.psql(&"SELECT pg_switch_wal();".repeat(20));
    // Each object counts as at least 64 kB.
    set_and_reload(&server, "redoubt.archive_scrub_rate", "128kB");
    let read = || read_metrics(port, ["redoubt_archive_scrubbed_bytes_total"]).expect("metrics")[0];
    let (mut begun, mut seen) = (Instant::now(), vec![read()]);
    wait_until("five objects are read", || {
        let asked = Instant::now();
        seen.push(read());
        seen.dedup();
        begun = if seen.len() == 1 { asked } else { begun };
        seen.len() > 5
    });
    assert!(begun.elapsed().as_millis() >= 1900);
}

#[test]
fn the_scrub_rebuilds_a_damaged_archive_head_checkpoint() {
    let home = DataDir::new("rotten-head");
    let server = start_without_scrubbing(&home, unused_port());
    set_and_reload(&server, "redoubt.archive_head_lag", "64kB");
    server.psql("CREATE TABLE t AS SELECT generate_series(1, 20000); COMMIT; SELECT pg_switch_wal()");
    let heads = archive_folder(&home.0).join("head");
    let checkpointed =
        || Some(fs::read_dir(&heads).ok()?.next()?.ok()?.path()).filter(|head| head.join("index").exists());
    wait_until("there is a checkpoint", || checkpointed().is_some());
    let path = archive_objects(&checkpointed().expect("a head"), "changes").remove(0);
    fs::write(&path, "rotten").expect("written");
    set_and_reload(&server, "redoubt.archive_scrub_rate", "8MB");
    wait_until("it is gone", || !fs::read(&path).is_ok_and(|content| content == b"rotten"));
    wait_until("there is a new checkpoint", || checkpointed().is_some());
    assert_eq!(crate::query_clone(&home.0, &["--copies=1"], "SELECT count(*) FROM t"), "20000");
}
