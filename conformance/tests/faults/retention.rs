//! Tests that slots and the archive keep their data until their disk is about to fill, and report when they cannot.

use crate::{CREATE_INCOMPRESSIBLE_DATA_SQL, TestFileSystem, wait_until};
use redoubt_conformance::{Server, members, read_metrics, unused_port};

/// Writes 10 MB of changes, and keeps no rows.
const WRITE_CHANGES_SQL: &str =
    "INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 10); TRUNCATE ballast";

/// Starts a server, and returns it with the port of its metrics.
fn start(disk: &TestFileSystem, setting: &str) -> (Server, u16) {
    let metrics = unused_port();
    let address = format!("-credoubt.metrics_address=127.0.0.1:{metrics}");
    let small =
        ["--copies=1", "-credoubt.shards=1", "-credoubt.log_size=128MB", "-credoubt.log_lazy_size=16MB"];
    let arguments =
        [&small[..], &["-cwal_consistency_checking=", "-credoubt.file_cache_size=0", &address, setting]];
    (Server::start_with(&disk.0, unused_port(), &arguments.concat()), metrics)
}

fn free_megabytes(disk: &TestFileSystem) -> u64 {
    let space = rustix::fs::statvfs(&disk.0).expect("a file system");
    (space.f_bavail * space.f_frsize) >> 20
}

#[test]
fn a_slot_keeps_its_changes_until_the_disk_is_about_to_fill_and_returns_their_space() {
    let Some(disk) = TestFileSystem::with_size("900M") else { return };
    let (server, _) = start(&disk, "-cwal_level=logical");
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    server.psql("SELECT pg_create_logical_replication_slot('feed', 'test_decoding')");
    let advance = "SELECT pg_replication_slot_advance('feed', pg_current_wal_lsn())";
    (0..15).for_each(|_| drop(server.psql(WRITE_CHANGES_SQL)));
    server.psql(advance);
    server.psql("INSERT INTO ballast VALUES ('kept')");
    let free_before = free_megabytes(&disk);
    wait_until("the space returns", || free_megabytes(&disk) > free_before + 100);

    // The change log now has free blocks, which a new writer must reuse.
    server.kill();
    let (server, metrics) = start(&disk, "-cwal_level=logical");
    server.psql(WRITE_CHANGES_SQL);
    let inserts =
        "SELECT count(*) FROM pg_logical_slot_peek_changes('feed', NULL, NULL) WHERE data ~ 'INSERT'";
    assert_eq!(server.psql(inserts), "10011");
    let mut retained_bytes = 0.0;
    wait_until("the slot is lost", || {
        server.psql(WRITE_CHANGES_SQL);
        let [lost, retained] =
            read_metrics(metrics, ["redoubt_slots_lost", "redoubt_slots_retained_bytes"]).expect("metrics");
        retained_bytes = retained.max(retained_bytes);
        lost == 1.0
    });
    assert!(retained_bytes > 200e6, "{retained_bytes}");
    assert_eq!(server.psql("SELECT wal_status FROM pg_replication_slots"), "lost");
    assert!(Server::read_log(&disk.0).contains("slot \"feed\" because its changes would fill the disk"));
    assert!(members::cluster_status(&disk.0)["warnings"].to_string().contains("feed"));
    wait_until("that space returns too", || free_megabytes(&disk) > free_before + 100);
    server.assert_integrity();
}

#[test]
fn the_archive_keeps_its_retention_until_the_disk_is_about_to_fill() {
    let Some(disk) = TestFileSystem::with_size("900M") else { return };
    let (server, metrics) = start(&disk, "-carchive_mode=on");
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    let mut archive_bytes = 0.0;
    wait_until("the retention is cut", || {
        server.psql(&format!("{WRITE_CHANGES_SQL}; COMMIT; SELECT pg_switch_wal()"));
        let [cut, bytes] = read_metrics(metrics, ["redoubt_archive_retention_cut", "redoubt_archive_bytes"])
            .expect("metrics");
        archive_bytes = bytes.max(archive_bytes);
        cut == 1.0
    });
    assert!(archive_bytes > 200e6, "{archive_bytes}");
    assert_eq!(read_metrics(metrics, ["redoubt_archive_failures_total"]), Ok([0.0]));
    assert!(Server::read_log(&disk.0).contains("because the archive's disk is about to fill"));
    assert!(members::cluster_status(&disk.0)["warnings"].to_string().contains("archive_retention"));
}
