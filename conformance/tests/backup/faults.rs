//! Tests the archive with damaged objects, an unavailable store, and records that never became durable.

use crate::{
    DataDir, archive_folder, count_backup_entries, list_backups, query_restored, restore_error, start,
    verify_archive, wait_until,
};
use redoubt_conformance::members::{cluster_status, kill_with_sigkill};
use redoubt_conformance::{Server, read_metrics, unused_port};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

fn largest_object(folder: &Path) -> PathBuf {
    let objects = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an object").path());
    objects.max_by_key(|path| path.metadata().expect("a file").len()).expect("an object")
}

#[test]
fn damaged_objects_are_reported_by_name() {
    let home = DataDir::new("damage");
    let server = start(&home.0, &[]);
    server.psql("SELECT pg_switch_wal(); CREATE TABLE t AS SELECT generate_series(1, 5000) n");
    server.psql("SELECT pg_create_restore_point('p')");
    assert_eq!(server.stop(), Some(0));
    let folder = archive_folder(&home.0);
    for kind in ["bases", "images", "points", "log", "files"] {
        let path = largest_object(&folder.join(kind));
        let (sound, name) =
            (fs::read(&path).expect("an object"), path.strip_prefix(&folder).expect("within"));
        let flipped = |at: usize| [&sound[..at], &[sound[at] ^ 4], &sound[at + 1..]].concat();
        for damaged in
            [flipped(3), flipped(sound.len() * 3 / 4), flipped(sound.len() - 1), sound[..10].to_vec()]
        {
            fs::write(&path, damaged).expect("written");
            for error in [verify_archive(&home.0).expect_err(kind), restore_error(&home.0, &["--name", "p"])]
            {
                assert!(error.contains(&format!("\"{}\" is damaged", name.display())), "{error}");
            }
        }
        if matches!(kind, "images" | "log") {
            fs::remove_file(&path).expect("removed");
            assert!(verify_archive(&home.0).expect_err(kind).contains("is missing"));
            restore_error(&home.0, &[]);
        }
        fs::write(&path, sound).expect("written");
    }
    verify_archive(&home.0).expect("sound again");
}

#[test]
fn an_unavailable_store_neither_blocks_nor_loses_writes() {
    let (home, port) = (DataDir::new("away"), unused_port());
    let [disk, unmounted] = ["disk", "unmounted"].map(|name| home.0.with_file_name(name));
    fs::create_dir(&disk).expect("made");
    let location = format!("redoubt.archive_location=file://{}/archive", disk.display());
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let server = start(&home.0, &[&location, &address, "redoubt.archive_buffers=8MB"]);
    server.psql("CREATE TABLE t (n int, filler text); SELECT pg_switch_wal()");
    fs::rename(&disk, &unmounted).expect("moved");
    server.psql("INSERT INTO t VALUES (0)");
    let meanwhile = server.psql("SELECT now()");
    // Write more log than the archiver buffers in memory.
    server.psql("INSERT INTO t SELECT n, repeat('x', 1000) FROM generate_series(1, 12000) n");
    let error = server.try_psql("SELECT pg_create_restore_point('p')").expect_err("no store");
    assert!(error.contains("No such file or directory"), "{error}");
    assert!(Server::read_log(&home.0).contains("archiving has failed"));
    assert!(cluster_status(&home.0)["writer"]["archiver"]["error"].is_string());
    assert_eq!(server.psql("SELECT failed_count > 0, archived_count > 0 FROM pg_stat_archiver"), "t|t");
    let names = ["redoubt_archive_failures_total", "redoubt_archive_lsn", "redoubt_vdl"];
    let [failures, archived, vdl] = read_metrics(port, names).expect("metrics");
    assert!(failures > 0.0 && archived < vdl);

    fs::rename(&unmounted, &disk).expect("moved");
    wait_until("it catches up", || read_metrics(port, names).expect("metrics")[1] >= vdl);
    assert!(list_backups(&home.0)["archiver"]["error"].is_null());
    fs::remove_dir_all(server.kill()).expect("the volume is lost");
    let archive = disk.join("archive");
    assert_eq!(query_restored(&archive, &["--time", &meanwhile], "SELECT count(*) FROM t"), "1");
    assert_eq!(query_restored(&archive, &[], "SELECT count(*) FROM t"), "12001");
}

#[test]
fn lost_records_leave_an_archive_gap_but_cause_no_wrong_results() {
    let (home, port) = (DataDir::new("gap"), unused_port());
    let server = start(&home.0, &[]);
    server.psql("CREATE TABLE t (n int, filler bytea)");
    server.psql("SELECT pg_create_restore_point('before')");
    assert_eq!(server.stop(), Some(0));
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let server = start(
        &home.0,
        &["archive_mode=off", "redoubt.log_size=128MB", "redoubt.log_lazy_size=16MB", &address],
    );
    server.psql("INSERT INTO t VALUES (0)");
    let within = server.psql("SELECT now()");
    // Three copies of this incompressible data exceed the capacity of the log.
    server.psql(
        "CREATE TABLE noise AS SELECT string_agg(sha512((n * 99 + m)::text::bytea), '') AS bytes
                 FROM generate_series(1, 600) n, generate_series(1, 25) m GROUP BY n",
    );
    wait_until("the log goes round", || {
        server.psql("INSERT INTO t SELECT 1, bytes FROM noise");
        read_metrics(port, ["redoubt_redo_bytes_total"]).expect("metrics")[0] > 52e6
    });
    assert_eq!(server.stop(), Some(0));
    let server = start(&home.0, &[]);
    server.psql("SELECT pg_switch_wal()");
    assert!(Server::read_log(&home.0).contains("records were discarded"));
    assert_eq!(count_backup_entries(&home.0, "windows"), 2);
    assert!(restore_error(&home.0, &["--time", &within]).contains("the archive covers"));
    let rows = "SELECT count(*) FROM t";
    assert_eq!(query_restored(&home.0, &["--name", "before"], rows), "0");
    assert_eq!(query_restored(&home.0, &[], rows), server.psql(rows));
    verify_archive(&home.0).expect("a gap is no damage");
}

#[test]
fn records_that_reached_no_quorum_are_never_restored() {
    let home = DataDir::new("voided");
    let server = start(&home.0, &["--processes", "-crestart_after_crash=off"]);
    server.psql("CREATE TABLE t AS SELECT 1 n; SELECT pg_switch_wal()");
    // After this insert, every page that the next one needs is cached.
    server.psql("INSERT INTO t VALUES (2)");
    (1..=6).for_each(|n| kill_with_sigkill(&home.0, &format!("node-{n}")));
    let mut command = server.psql_command();
    let mut doomed =
        command.args(["-c", "INSERT INTO t VALUES (4)"]).stderr(Stdio::null()).spawn().expect("psql runs");
    wait_until("it is appended", || cluster_status(&home.0)["writer"]["unacked_bytes"] != 0);
    let appended = std::time::Instant::now();
    wait_until("the archiver has looked", || {
        let since_ms = appended.elapsed().as_millis() as u64;
        cluster_status(&home.0)["writer"]["archiver"]["lag_ms"]
            .as_u64()
            .is_none_or(|lag_ms| lag_ms < since_ms)
    });
    kill_with_sigkill(&home.0, "writer");
    doomed.wait().expect("psql ends");
    server.stop();
    let server = start(&home.0, &["--processes"]);
    server.psql("INSERT INTO t VALUES (8)");
    assert_eq!(server.stop(), Some(0));
    assert_eq!(
        (
            count_backup_entries(&home.0, "windows"),
            fs::read_dir(home.0.join("archive")).expect("a folder").count()
        ),
        (1, 1)
    );
    assert_eq!(query_restored(&home.0, &[], "SELECT sum(n) FROM t"), "11");
}

#[test]
fn a_storage_stall_does_not_release_unarchived_log() {
    let home = DataDir::new("stalled");
    let server = start(&home.0, &["--processes", "archive_timeout=1h", "autovacuum=off"]);
    let archived = server
        .psql("CREATE TABLE t (n int); INSERT INTO t VALUES (1); COMMIT; SELECT pg_switch_wal() - '0/0'");
    server.psql("INSERT INTO t VALUES (2)");
    let signal = |name| {
        (1..=3).for_each(|n| redoubt_conformance::members::send_signal(&home.0, &format!("node-{n}"), name))
    };
    signal("-STOP");
    server.psql("SET synchronous_commit = off; BEGIN; INSERT INTO t VALUES (3); SELECT pg_sleep(2)");
    signal("-CONT");
    let floor = cluster_status(&home.0)["writer"]["read_floor"].as_u64().expect("an LSN");
    assert!(floor <= archived.parse().expect("an LSN"), "{floor} {archived}");
}

#[test]
fn a_writer_without_a_write_quorum_serves_reads_but_does_not_archive() {
    let home = DataDir::new("early");
    let server = start(&home.0, &["--processes", "archive_timeout=1h", "autovacuum=off"]);
    server.psql("CREATE TABLE t AS SELECT 1 n; COMMIT; SELECT pg_switch_wal(); INSERT INTO t VALUES (2)");
    let signal = |name| {
        (1..=3).for_each(|n| redoubt_conformance::members::send_signal(&home.0, &format!("node-{n}"), name))
    };
    signal("-STOP");
    kill_with_sigkill(&home.0, "writer");
    wait_until("the next one answers", || server.try_psql("SELECT 1").is_ok());
    let switched = server.try_psql("SET statement_timeout = '1s'; SELECT pg_switch_wal()");
    let archived = server.psql("SELECT archived_count FROM pg_stat_archiver");
    signal("-CONT");
    assert!(switched.is_err() && archived == "0", "{switched:?} {archived}");
    server.psql("SELECT pg_switch_wal()");
    assert_eq!(count_backup_entries(&home.0, "windows"), 1);
    assert_eq!(query_restored(&home.0, &[], "SELECT sum(n) FROM t"), "3");
}
