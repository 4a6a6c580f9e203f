//! Tests that small log objects in the archive are merged without changing the state restored for any point in time.

use crate::regions::{start_standby, wait_for_catch_up};
use crate::{
    DataDir, archive_folder, count_backup_entries, query_clone, query_restored, run_redoubt, start,
    verify_archive, wait_until,
};
use redoubt_conformance::Server;
use rustix::fs::{Mode, OFlags};
use std::fs;
use std::process::Command;

#[test]
fn merged_log_supports_restores_snapshots_and_a_lagging_standby() {
    let (home, settings) = (DataDir::new("merged"), ["archive_timeout=1h", "autovacuum=off"]);
    let (server, rows) = (start(&home.0, &settings), "SELECT count(*), (SELECT is_called FROM s) FROM t");
    let commits = |count| "INSERT INTO t VALUES (1); COMMIT; SELECT pg_switch_wal();".repeat(count);
    server
        .psql(&format!("SELECT pg_switch_wal(); CREATE TABLE t (n int); CREATE SEQUENCE s; {}", commits(10)));
    let (there, standby) = start_standby(&home.0, &[]);
    standby.kill();
    let time = server.psql("SELECT now()");
    // There is no commit between that time and the change of the sequence.
    server.psql(&format!("SELECT pg_switch_wal(); SELECT nextval('s'); {}", commits(10)));
    let server = start(&server.kill(), &settings);
    server.psql(&commits(200));
    run_redoubt(&["ctl", "snapshot", "create", "s"], &home.0).expect("a snapshot");
    let (server, log) = (start(&server.kill(), &settings), archive_folder(&home.0).join("log"));
    wait_until("the small ones are gone", || fs::read_dir(&log).expect("a folder").count() < 130);
    verify_archive(&home.0).expect("a sound archive");
    assert_eq!(count_backup_entries(&home.0, "windows"), 1);
    assert_eq!(query_restored(&home.0, &["--time", &time], rows), "10|f");
    assert_eq!(query_clone(&home.0, &["--snapshot", "s"], rows), "220|t");
    let standby = start(&there.0, &[]);
    wait_for_catch_up(&server, &standby);
    assert_eq!(standby.psql(rows), "220|t");
}

#[test]
fn the_archiver_answers_requests_during_a_merge() {
    let home = DataDir::new("slow-merge");
    let server = start(&home.0, &["archive_timeout=1h", "autovacuum=off", "redoubt.archive_scrub_rate=0"]);
    let commits = |count| "INSERT INTO t VALUES (1); COMMIT; SELECT pg_switch_wal();".repeat(count);
    server.psql(&format!("SELECT pg_switch_wal(); CREATE TABLE t (n int); {}", commits(20)));
    let objects = fs::read_dir(archive_folder(&home.0).join("log")).expect("a folder");
    let pipe = objects.map(|entry| entry.expect("an entry").path()).max().expect("an object");
    server.psql(&commits(5));
    // A merge waits in opening this object until the test opens it too.
    fs::remove_file(&pipe).expect("removed");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());
    server.psql(&format!("SET statement_timeout = '60s'; {}", commits(200)));
    wait_until("the merge has opened the other end", || {
        rustix::fs::open(&pipe, OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty()).is_ok()
    });
}

#[test]
fn starts_and_clones_use_the_saved_object_listing_until_it_is_stale() {
    let (home, settings) = (DataDir::new("listing"), ["archive_timeout=1h", "autovacuum=off"]);
    let restart = |server: Server| {
        let server = start(&server.kill(), &settings);
        wait_until("it archives", || server.try_psql("SELECT pg_switch_wal()").is_ok());
        server
    };
    let fill = |server: &Server| {
        let large = "INSERT INTO t SELECT string_agg(sha512(random()::text::bytea), '') FROM generate_series(1, 9000);";
        server.psql(&format!("{large} COMMIT; SELECT pg_switch_wal();").repeat(4));
        let last = server.psql("SELECT last_archived_wal FROM pg_stat_archiver");
        server.psql(&"SELECT pg_switch_wal();".repeat(64));
        archive_folder(&home.0).join(last)
    };
    let listings = || {
        Vec::from_iter(fs::read_dir(archive_folder(&home.0).join("listings")).expect("a folder").flatten())
    };
    let was_misled = || Server::read_log(&home.0).contains("listing it again");
    let server = start(&home.0, &settings);
    server.psql("SELECT pg_switch_wal(); CREATE TABLE t (bytes bytea)");
    fill(&server);
    let server = restart(server);
    fs::write(listings()[0].path(), "torn").expect("written");
    let server = restart(restart(server));

    // Expired objects are removed from the listing.
    run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup");
    let server = start(&server.kill(), &[settings[0], settings[1], "redoubt.archive_retention=1s"]);
    wait_until("the listed log expires", || listings().is_empty());
    let server = restart(server);
    let object = fill(&server);
    let server = restart(restart(server));
    assert!(!was_misled());
    verify_archive(&home.0).expect("a sound archive");

    // Any process that lists the old log would find this object, and read it instead of the real ones.
    server.psql("SELECT pg_create_restore_point('p')");
    server.kill();
    let stray = object.with_file_name("0000000000000000-00000FFFFFFFFFFF-999-0-0-0");
    fs::write(&stray, "no log").expect("written");
    verify_archive(&home.0).expect_err("it lists everything");
    assert_eq!(query_clone(&home.0, &["--name", "p"], "SELECT count(*) FROM t"), "8");
    fs::remove_file(stray).expect("removed");

    let server = start(&home.0, &settings);
    fs::remove_file(object).expect("removed");
    let _server = restart(server);
    assert!(was_misled());
    assert_eq!(query_restored(&home.0, &[], "SELECT count(*) FROM t"), "8");
}
