//! Tests backups to an S3 store that throttles, rejects some requests, or applies a write late.

use super::{ROW_COUNT_QUERY, bind_listener};
use crate::ownership::run_sql_and_stop;
use crate::{
    DataDir, archive_folder, copy_dir, count_backup_entries, list_backups, location_setting, query_restored,
    run_redoubt, start, verify_archive, wait_until,
};
use redoubt_conformance::Server;
use redoubt_conformance::members::cluster_status;
use redoubt_conformance::s3::{ProxyMode, S3Server};
use std::fs;

pub(super) fn rejected_deletes_do_not_stop_log_archiving(store: &S3Server) {
    let (home, (url, link)) = (DataDir::new("undeletable"), store.proxied_url("undeletable"));
    link(ProxyMode::RejectMatching("?delete", "403 Access Denied"));
    let server = start(&home.0, &[&location_setting(&url), "redoubt.archive_retention=2s", "autovacuum=off"]);
    server.psql("SELECT pg_switch_wal(); CREATE TABLE t ()");
    let is_failing = || cluster_status(&home.0)["writer"]["archiver"]["error"].is_string();
    wait_until("something should expire", is_failing);
    server.psql("INSERT INTO t DEFAULT VALUES; COMMIT; SELECT pg_switch_wal()");
    assert_eq!(query_restored(&url, &[], ROW_COUNT_QUERY), "1");
    link(ProxyMode::Healthy);
    wait_until("it expires", || !is_failing() && count_backup_entries(&url, "base_backups") == 1);
}

pub(super) fn check_bulk_load_waits_for_slow_store(store: &S3Server) {
    let (home, (url, link)) = (DataDir::new("outrun"), store.proxied_url("outrun"));
    let settings = [
        &location_setting(&url),
        "redoubt.archive_buffers=8MB",
        "redoubt.archive_throttle_rate=64kB",
        "redoubt.archive_head_lag=0",
        "redoubt.log_size=128MB",
        "redoubt.log_lazy_size=16MB",
        "statement_timeout=5min",
    ];
    let server = start(&home.0, &settings);
    // This is one megabyte of incompressible data.
    server.psql(
        "CREATE TABLE noise AS SELECT string_agg(sha512((n * 99 + m)::text::bytea), '')
             FROM generate_series(1, 600) n, generate_series(1, 25) m GROUP BY n;
         CREATE TABLE t (LIKE noise); SELECT pg_switch_wal()",
    );
    let load = "INSERT INTO t SELECT noise.* FROM generate_series(1, 50) g, LATERAL (SELECT * FROM noise OFFSET g * 0) noise";
    link(ProxyMode::SlowLogUploads);
    server.psql(&format!("{load}; COMMIT; SELECT pg_switch_wal()"));
    link(ProxyMode::Healthy);
    assert_eq!(count_backup_entries(&url, "windows"), 1, "{}", Server::read_log(&home.0));
    assert_eq!(query_restored(&url, &[], ROW_COUNT_QUERY), "30000");
    // If it were still throttled, this load would time out.
    link(ProxyMode::Unresponsive);
    server.psql(load);
    server.kill();
}

pub(super) fn check_store_without_conditional_writes(store: &S3Server) {
    let (home, (url, link)) = (DataDir::new("unconditional"), store.proxied_url("unconditional"));
    link(ProxyMode::NoConditionalWrites);
    for statement in ["CREATE TABLE t ()", "INSERT INTO t DEFAULT VALUES"] {
        let server = start(&home.0, &[&location_setting(&url)]);
        server.psql(&format!("{statement}; COMMIT; SELECT pg_switch_wal()"));
        assert!(Server::read_log(&home.0).contains("the store does not support conditional writes"));
        server.kill();
    }
    assert_eq!(query_restored(&url, &[], ROW_COUNT_QUERY), "1");
}

pub(super) fn check_base_backup_resumes(store: &S3Server) {
    let (home, (url, link)) = (DataDir::new("throttled"), store.proxied_url("throttled"));
    let server = start(&home.0, &["archive_mode=off"]);
    server.psql("CREATE TABLE t AS SELECT n, repeat('x', 1800) FROM generate_series(1, 6000) n");
    let throttle_part = |ending| link(ProxyMode::RejectMatching(ending, "503 Slow Down"));
    let resumes_at = |part| {
        let line = format!("resuming a base backup parts_done={part}");
        wait_until(&line, || Server::read_log(&home.0).contains(&line));
    };
    throttle_part("-2-0 ");
    let server = start(&server.kill(), &[&location_setting(&url)]);
    resumes_at(2);
    server.psql("DELETE FROM t WHERE n % 2 = 0");
    server.kill();
    // If the next writer restarted the backup from the first part, it would never finish.
    throttle_part("-0-0 ");
    let server = start(&home.0, &[&location_setting(&url)]);
    wait_until("it is done", || count_backup_entries(&url, "windows") == 1);
    assert_eq!(server.psql(ROW_COUNT_QUERY), "3000");
    throttle_part("-1-0 ");
    let back_up = || run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("it outlasts that");
    std::thread::scope(|scope| {
        scope.spawn(back_up);
        resumes_at(1);
        // The running backup has read its first part already, so this request gets a backup of its own.
        scope.spawn(back_up);
        wait_until("it waits", || Server::read_log(&home.0).contains("will follow the one in progress"));
        link(ProxyMode::Healthy);
    });
    assert!(Server::read_log(&home.0).matches("a base backup is done").count() >= 3);
    verify_archive(&url).expect("a sound archive");
    let first = list_backups(&url)["windows"][0]["from"]["lsn"].clone();
    assert_eq!(query_restored(&url, &["--lsn", first.as_str().expect("an LSN")], ROW_COUNT_QUERY), "3000");
}

/// Checks that a conditional write fails if the object has changed since it was read. A copy of the server reads the
/// object that records the archive's owner. The original server is then restarted, and only after that does the copy's
/// write take place.
pub(super) fn check_late_conditional_write_fails(store: &S3Server) {
    let (home, (url, link)) =
        (DataDir::new("late"), store.proxied_url_with_shared_mode(bind_listener(), "late"));
    let (state, other) = (|| link.lock().expect("no panic"), home.0.with_file_name("copy"));
    run_sql_and_stop(&home.0, &url, "CREATE TABLE t ()");
    let volume = archive_folder(&home.0).display().to_string();
    let key = format!("{}/owner", &volume["s3://backups/".len()..volume.find('?').expect("options")]);
    let owner = || {
        let object = store.read_object(&key).expect("an object");
        serde_json::from_slice::<serde_json::Value>(&object[9..]).expect("JSON")["owner"].clone()
    };
    copy_dir(&home.0, &other);
    *state() = ProxyMode::BlockOwnerUpload;
    let copied = start(&other, &[&location_setting(&url)]);
    wait_until("its write is under way", || *state() == ProxyMode::Blocked);
    run_sql_and_stop(&home.0, &url, "INSERT INTO t DEFAULT VALUES");
    let before = owner();
    *state() = ProxyMode::Healthy;
    wait_until("the copy archives", || copied.try_psql("SELECT pg_switch_wal()").is_ok());
    assert_eq!(owner(), before);
    fs::remove_dir_all(copied.kill()).expect("removed");
}
