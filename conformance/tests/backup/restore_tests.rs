//! Tests `ctl backup drill` (the restore test), and other commands that must not report data as valid without reading
//! it.

use crate::{
    DataDir, archive_folder, archive_objects, commit_and_archive, count_backup_entries, query_restored,
    restore, run_redoubt, set_and_reload, start, verify_archive, wait_until,
};
use redoubt_conformance::members::cluster_status;
use redoubt_conformance::{Server, read_metrics, unused_port};
use serde_json::Value;
use std::fs;
use std::path::Path;

/// Settings with which nothing is archived or repaired unless the test requests it.
const NO_BACKGROUND_WORK_ARGS: [&str; 4] =
    ["--copies=1", "autovacuum=off", "archive_timeout=1h", "redoubt.archive_scrub_rate=0"];

fn run_restore_test(dir: &Path) -> Result<String, String> {
    run_redoubt(&["ctl", "backup", "drill"], dir)
}

fn archiver_status(dir: &Path) -> Value {
    cluster_status(dir)["writer"]["archiver"].clone()
}

/// Asserts that a restore test fails with `reason` and records no success. The failure must trigger a new base backup,
/// after which a second restore test must pass.
fn assert_damage_detected(dir: &Path, reason: &str) {
    let (before, bases) = (archiver_status(dir)["proven"].clone(), count_backup_entries(dir, "base_backups"));
    let said = run_restore_test(dir).expect_err(reason);
    assert!(said.contains(reason), "{said}");
    assert!(run_redoubt(&["ctl", "status"], dir).expect("a status").contains(reason));
    assert_eq!(archiver_status(dir)["proven"], before);
    wait_until("there is a new base backup", || count_backup_entries(dir, "base_backups") > bases);
    run_restore_test(dir).expect("proven again");
    assert_eq!(archiver_status(dir)["warnings"], serde_json::json!([]));
}

/// Truncates an object of page images to its first pages, keeping it well formed.
fn truncate_image_object(folder: &Path, path: &Path, count: fn(usize) -> usize) {
    let sound = fs::read(path).expect("an object");
    let pages = zstd::decode_all(&sound[12..]).expect("a frame");
    let packed = zstd::bulk::compress(&pages[..count(pages.len() / 8192) * 8192], 1).expect("a frame");
    let name = path.strip_prefix(folder).expect("within").as_os_str().as_encoded_bytes();
    let checksum = crc32c::crc32c(&[name, &packed].concat()).to_le_bytes();
    fs::write(path, [&sound[..8], &checksum, &packed].concat()).expect("written");
}

#[test]
fn the_restore_test_detects_missing_and_damaged_archive_objects() {
    let home = DataDir::new("drill");
    let server = start(&home.0, &NO_BACKGROUND_WORK_ARGS);
    run_restore_test(&home.0).expect("proven");
    fs::remove_file(commit_and_archive(&server, "CREATE TABLE t AS SELECT 7")).expect("removed");
    assert_damage_detected(&home.0, "is missing");
    fs::write(archive_objects(&archive_folder(&home.0), "images").pop().expect("an object"), "rotten")
        .expect("written");
    assert_damage_detected(&home.0, "is damaged");
    assert_eq!(query_restored(&home.0, &[], "TABLE t"), "7");
}

#[test]
fn repeated_restore_tests_let_the_base_backup_finish() {
    let home = DataDir::new("impatient");
    let server = start(&home.0, &NO_BACKGROUND_WORK_ARGS);
    server.psql(
        "SELECT pg_switch_wal(); CREATE TABLE t AS SELECT repeat('x', 1800) FROM generate_series(1, 30000)",
    );
    fs::remove_file(commit_and_archive(&server, "CREATE TABLE u ()")).expect("removed");
    wait_until("one passes", || run_restore_test(&home.0).is_ok());
}

/// Checks that the restore test detects an archive object with wrong pages. The object is well formed, so only a
/// comparison with the volume can show that its pages are wrong.
#[test]
fn pages_that_differ_from_the_volume_are_detected() {
    let home = DataDir::new("differing");
    let server = start(&home.0, &NO_BACKGROUND_WORK_ARGS);
    server.psql(
        "SELECT pg_switch_wal(); CREATE TABLE t AS SELECT repeat('x', 1800) FROM generate_series(1, 2500)",
    );
    run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup");
    let folder = archive_folder(&home.0);
    let path = archive_objects(&folder, "images").into_iter().nth_back(1).expect("an object");
    truncate_image_object(&folder, &path, |count| count - 1);
    assert_damage_detected(&home.0, "differs from the volume's");
}

#[test]
fn scheduled_restore_tests_run_under_load_and_their_results_survive_a_restart() {
    let (home, port) = (DataDir::new("scheduled"), unused_port());
    let settings = ["--copies=1", &format!("redoubt.metrics_address=127.0.0.1:{port}")];
    let server = start(&home.0, &settings);
    let proven = || read_metrics(port, ["redoubt_archive_proven_lsn"]).expect("metrics")[0];
    server.psql(
        "CREATE TABLE t AS SELECT n, repeat('x', 500) FROM generate_series(1, 2000) n; CREATE INDEX ON t (n)",
    );
    assert_eq!(proven(), 0.0);
    set_and_reload(&server, "redoubt.archive_drill_interval", "1s");
    wait_until("three drills have passed", || {
        server.psql("UPDATE t SET n = n + 1 WHERE random() < 0.05; CREATE TABLE u AS TABLE t LIMIT 300; COMMIT; DROP TABLE u");
        assert!(!Server::read_log(&home.0).contains("a drill has failed"), "{}", server.log_tail());
        Server::read_log(&home.0).matches("a drill has proven").count() >= 3
    });
    set_and_reload(&server, "redoubt.archive_drill_interval", "0");
    let before = proven();
    let _server = start(&server.kill(), &settings);
    wait_until("the proof is known", || before > 0.0 && proven() >= before);
}

#[test]
fn clones_and_backtracked_clusters_pass_the_restore_test() {
    let home = DataDir::new("derived");
    let server = start(&home.0, &NO_BACKGROUND_WORK_ARGS);
    server.psql(
        "CREATE TABLE t AS SELECT generate_series(1, 30000) n; COMMIT; SELECT pg_create_restore_point('p')",
    );
    server.psql("CREATE TABLE u AS TABLE t; DROP TABLE t");
    run_redoubt(&["backtrack", "--name", "p"], &home.0).expect("backtracked");
    run_restore_test(&home.0).expect("proven");
    let child = crate::create_clone(&home.0, &["--copies=1"]);
    let cloned = start(&child.0, &NO_BACKGROUND_WORK_ARGS);
    cloned.psql("SELECT pg_switch_wal(); DELETE FROM t WHERE n % 1000 = 0");
    run_restore_test(&child.0).expect("proven");
}

#[test]
fn restore_tests_and_snapshots_work_on_a_paused_cluster() {
    let home = DataDir::new("paused");
    let server = start(&home.0, &["--processes", "--copies=1", "redoubt.pause_after_s=1"]);
    server.psql("CREATE TABLE t AS SELECT 7; COMMIT; SELECT pg_switch_wal()");
    for command in ["ctl backup drill", "ctl snapshot create s", "ctl backup verify"] {
        wait_until("it pauses", || cluster_status(&home.0)["instances"] == serde_json::json!([]));
        run_redoubt(&Vec::from_iter(command.split(' ')), &home.0).expect(command);
    }
    assert_eq!(query_restored(&home.0, &["--snapshot", "s"], "TABLE t"), "7");
}

#[test]
fn no_snapshot_is_made_of_damaged_objects() {
    let home = DataDir::new("unsound");
    let server = start(&home.0, &NO_BACKGROUND_WORK_ARGS);
    server.psql("SELECT pg_switch_wal()");
    let log = commit_and_archive(&server, "CREATE TABLE t ()");
    let others = ["images", "files"].map(|kind| archive_objects(&archive_folder(&home.0), kind).remove(0));
    for path in others.into_iter().chain([log]) {
        let sound = fs::read(&path).expect("an object");
        fs::write(&path, &sound[..sound.len() - 1]).expect("written");
        assert!(
            run_redoubt(&["ctl", "snapshot", "create", "s"], &home.0)
                .expect_err("damaged")
                .contains("is damaged")
        );
        assert_eq!(count_backup_entries(&home.0, "snapshots"), 0);
        fs::write(&path, sound).expect("written");
    }
}

#[test]
fn the_loss_of_the_newest_archived_log_objects_is_detected() {
    let (home, new) = (DataDir::new("cut"), DataDir::new("shorter"));
    let server = start(&home.0, &NO_BACKGROUND_WORK_ARGS);
    server.psql("SELECT pg_switch_wal()");
    let first_lost = commit_and_archive(&server, "CREATE TABLE t ()");
    assert_eq!(server.stop(), Some(0));
    let log = archive_objects(&archive_folder(&home.0), "log");
    log.iter().filter(|path| **path >= first_lost).for_each(|path| fs::remove_file(path).expect("removed"));
    assert!(verify_archive(&home.0).expect_err("cut").contains("is missing"));
    assert!(restore(&home.0, &["--copies=1"], &new.0).expect("what is left").contains("previously reached"));
}

#[test]
fn restore_detects_missing_final_log_objects_after_a_crash() {
    let (home, whole, new) = (DataDir::new("cut"), DataDir::new("whole"), DataDir::new("shorter"));
    let server = start(&home.0, &NO_BACKGROUND_WORK_ARGS);
    server.psql("SELECT pg_switch_wal()");
    let (first_lost, archive) = (commit_and_archive(&server, "CREATE TABLE t ()"), archive_folder(&home.0));
    let owner = || fs::read(archive.join("owner")).expect("an object");
    let before = owner();
    wait_until("a busy writer says how far it is", || {
        server.psql("INSERT INTO t DEFAULT VALUES; COMMIT; SELECT pg_switch_wal(), pg_sleep(0.5)");
        owner() != before
    });
    server.kill();
    assert!(!restore(&home.0, &["--copies=1"], &whole.0).expect("restored").contains("previously reached"));
    let log = archive_objects(&archive, "log");
    log.iter().filter(|path| **path >= first_lost).for_each(|path| fs::remove_file(path).expect("removed"));
    assert!(restore(&home.0, &["--copies=1"], &new.0).expect("what is left").contains("previously reached"));
}

#[test]
fn a_restore_whose_volume_does_not_open_fails_and_leaves_no_files() {
    let home = DataDir::new("hollow");
    let server = start(&home.0, &NO_BACKGROUND_WORK_ARGS);
    server.psql("SELECT pg_switch_wal()");
    run_redoubt(&["ctl", "backup", "create", "--full"], &home.0).expect("a base backup");
    let folder = archive_folder(&server.kill());
    archive_objects(&folder, "images")
        .iter()
        .for_each(|path| truncate_image_object(&folder, path, |count| count.min(1)));
    let said = crate::restore_error(&home.0, &["--copies=1"]);
    assert!(said.contains("could not open the resulting volume"), "{said}");
}
