//! Tests replication slots, subscriptions and standbys whose LSNs belong to another branch of the volume's history.

use crate::regions::start_standby;
use crate::{DataDir, archive_folder, copy_dir, create_clone, restore, run_redoubt, start, wait_until};
use redoubt_conformance::raw_client::{RawClient, encode_startup};
use redoubt_conformance::{Server, unused_port};
use std::fs;

const LOGICAL_REPLICATION_ARGS: [&str; 3] =
    ["--copies=1", "wal_level=logical", "wal_retrieve_retry_interval=50"];
const CREATE_SLOT_SQL: &str = "SELECT pg_create_logical_replication_slot('s', 'test_decoding')";
const DECODED_INSERT_COUNT_QUERY: &str =
    "SELECT count(*) FROM pg_logical_slot_peek_changes('s', NULL, NULL) WHERE data ~ 'INSERT'";

fn start_publisher(home: &DataDir) -> Server {
    let server = start(&home.0, &LOGICAL_REPLICATION_ARGS);
    server.psql("CREATE TABLE t (i int PRIMARY KEY); CREATE INDEX ON t (i); CREATE INDEX ON t (i); CREATE PUBLICATION p FOR TABLE t");
    server.psql(CREATE_SLOT_SQL);
    server.psql("SELECT pg_switch_wal()");
    server
}

/// Inserts a row, and returns the LSN that a logical replication client would be at after receiving that row.
fn insert_and_get_lsn(server: &Server, i: i32) -> String {
    server.psql(&format!("INSERT INTO t VALUES ({i})"));
    server.psql("SELECT max(lsn) FROM pg_logical_slot_peek_changes('s', NULL, NULL)")
}

fn can_stream_from(server: &Server, lsn: &str) -> bool {
    wait_until("the slot is free", || server.psql("SELECT active FROM pg_replication_slots") == "f");
    let mut client = RawClient::connect(server.port);
    client.send_bytes(&encode_startup(b"user\0postgres\0replication\0database\0\0"));
    client.read_until_ready();
    client.send(b'Q', format!("START_REPLICATION SLOT s LOGICAL {lsn}\0").as_bytes());
    let answer = client.receive().expect("an answer");
    assert!(
        answer.kind == b'W' || answer.error_field(b'M').is_some_and(|text| text.contains("another branch"))
    );
    answer.kind == b'W'
}

#[test]
fn a_slot_on_a_branch_accepts_only_lsns_shared_with_the_source() {
    let (home, restored) = (DataDir::new("publisher"), DataDir::new("restored"));
    let server = start_publisher(&home);
    let (shared, time, undone) =
        (insert_and_get_lsn(&server, 1), server.psql("SELECT now()"), insert_and_get_lsn(&server, 2));
    let target = ["--time", &time, "--copies=1"];
    restore(&home.0, &target, &restored.0).expect("restored");
    let cloned = create_clone(&home.0, &target);
    run_redoubt(&["backtrack", "--time", &time], &home.0).expect("backtracked");
    for branch in
        [server, start(&restored.0, &LOGICAL_REPLICATION_ARGS), start(&cloned.0, &LOGICAL_REPLICATION_ARGS)]
    {
        branch.psql("INSERT INTO t VALUES (3)");
        let positions = ["0/0", &undone, &shared, &undone];
        assert_eq!(positions.map(|lsn| can_stream_from(&branch, lsn)), [false, false, true, false]);
    }
}

#[test]
fn a_slot_rejects_an_lsn_from_another_restore_of_the_same_source() {
    let [home, earlier, later, last] = ["publisher", "earlier", "later", "last"].map(DataDir::new);
    let server = start_publisher(&home);
    let shared = insert_and_get_lsn(&server, 1);
    server.psql("SELECT pg_create_restore_point('p')");
    // Each start skips some LSNs, so the source's commits get higher LSNs than those of a restore that has started
    // once.
    let server = (0..4).fold(server, |server, _| start(&server.kill(), &LOGICAL_REPLICATION_ARGS));
    insert_and_get_lsn(&server, 2);
    restore(&home.0, &["--copies=1", "--name", "p"], &earlier.0).expect("restored");
    let first = start(&earlier.0, &LOGICAL_REPLICATION_ARGS);
    assert!(can_stream_from(&first, &shared));
    wait_until("the slot is free", || first.psql("SELECT active FROM pg_replication_slots") == "f");
    let foreign = insert_and_get_lsn(&first, 3);
    server.psql("SELECT pg_switch_wal()");
    restore(&home.0, &["--copies=1"], &later.0).expect("restored");
    assert_eq!(server.stop(), Some(0));
    restore(&home.0, &["--copies=1"], &last.0).expect("restored");
    for home in [&later, &last, &home] {
        let branch = start(&home.0, &LOGICAL_REPLICATION_ARGS);
        assert_eq!([&foreign, &shared].map(|lsn| can_stream_from(&branch, lsn)), [false, true]);
    }
}

#[test]
fn streaming_from_an_lsn_skipped_by_crash_recovery_is_rejected() {
    let home = DataDir::new("publisher");
    let server = start_publisher(&home);
    let future = server.psql("SELECT pg_current_wal_lsn() + 1000000");
    assert!(!can_stream_from(&server, &future));
    let server = start(&server.kill(), &LOGICAL_REPLICATION_ARGS);
    let own = insert_and_get_lsn(&server, 1);
    assert_eq!(server.psql(&format!("SELECT pg_lsn '{own}' > '{future}'")), "t");
    assert!(!can_stream_from(&server, &future) && can_stream_from(&server, &own));
}

#[test]
fn a_slot_resumes_automatically_on_a_branch_only_if_the_source_stopped_cleanly() {
    let [home, restored, salvaged] = ["publisher", "restored", "salvaged"].map(DataDir::new);
    let server = start_publisher(&home);
    insert_and_get_lsn(&server, 1);
    let [(_hasty_home, hasty), (_planned_home, planned)] =
        [(); 2].map(|()| start_standby(&home.0, &LOGICAL_REPLICATION_ARGS));
    assert!(
        run_redoubt(&["ctl", "promote", "--allow-data-loss"], &hasty.dir)
            .expect("promoted")
            .contains("unverified")
    );
    assert_eq!(server.stop(), Some(0));
    run_redoubt(&["ctl", "promote"], &planned.dir).expect("promoted");
    restore(&home.0, &["--copies=1"], &restored.0).expect("restored");
    for whole in [planned, start(&restored.0, &LOGICAL_REPLICATION_ARGS)] {
        assert_eq!(whole.psql(DECODED_INSERT_COUNT_QUERY), "1");
    }
    run_redoubt(&["salvage", "--copies=1", "--from", home.0.to_str().expect("UTF-8")], &salvaged.0)
        .expect("salvaged");
    for branch in [hasty, start(&salvaged.0, &LOGICAL_REPLICATION_ARGS)] {
        assert!(
            branch
                .try_psql(DECODED_INSERT_COUNT_QUERY)
                .expect_err("refused")
                .contains("pg_replication_slot_advance")
        );
        branch.psql("SELECT pg_replication_slot_advance('s', confirmed_flush_lsn) FROM pg_replication_slots");
        assert_eq!(branch.psql(DECODED_INSERT_COUNT_QUERY), "1");
    }
}

#[test]
fn branches_reject_lsns_written_after_their_cleanly_stopped_source_restarts() {
    let [home, restored] = ["publisher", "restored"].map(DataDir::new);
    let server = start_publisher(&home);
    server.psql("CREATE SUBSCRIPTION sub CONNECTION 'host=127.0.0.1' PUBLICATION p WITH (connect = false)");
    insert_and_get_lsn(&server, 1);
    let (_planned_home, planned) = start_standby(&home.0, &LOGICAL_REPLICATION_ARGS);
    let shared = server.psql("SELECT pg_current_wal_flush_lsn()");
    assert_eq!(server.stop(), Some(0));
    run_redoubt(&["ctl", "promote"], &planned.dir).expect("promoted");
    let said = restore(&home.0, &["--copies=1"], &restored.0).expect("restored");
    let foreign = insert_and_get_lsn(&start(&home.0, &LOGICAL_REPLICATION_ARGS), 2);
    for branch in [planned, start(&restored.0, &LOGICAL_REPLICATION_ARGS)] {
        let branch = start(&branch.kill(), &LOGICAL_REPLICATION_ARGS);
        branch.psql("INSERT INTO t VALUES (3)");
        assert_eq!(branch.psql(&format!("SELECT pg_current_wal_lsn() > '{foreign}'")), "t");
        assert_eq!([&foreign, &shared].map(|lsn| can_stream_from(&branch, lsn)), [false, true]);
    }
    assert!(said.contains("is suspended"), "{said}");
}

#[test]
fn a_backtrack_marks_slots_for_the_first_writer_only() {
    const PROCESS_MODE_ARGS: [&str; 3] = ["--processes", "--copies=1", "wal_level=logical"];
    let home = DataDir::new("publisher");
    let server = start(&home.0, &PROCESS_MODE_ARGS);
    for sql in [CREATE_SLOT_SQL, "SELECT pg_switch_wal()", "SELECT pg_create_restore_point('p')"] {
        server.psql(sql);
    }
    let left_by_a_kill = home.0.join("backtrack-rehearsal.tmp");
    fs::create_dir_all(left_by_a_kill.join("backtrack.tmp")).expect("made");
    run_redoubt(&["backtrack", "--name", "p"], &home.0).expect("backtracked");
    assert!(!left_by_a_kill.exists());
    assert!(server.try_psql(DECODED_INSERT_COUNT_QUERY).expect_err("refused").contains("another branch"));
    server.psql("SELECT pg_replication_slot_advance('s', confirmed_flush_lsn) FROM pg_replication_slots");
    assert_eq!(server.stop(), Some(0));
    assert_eq!(start(&home.0, &PROCESS_MODE_ARGS).psql(DECODED_INSERT_COUNT_QUERY), "0");
}

#[test]
fn a_backtracked_subscription_skips_changes_only_on_request() {
    let [home, other] = ["publisher", "subscriber"].map(DataDir::new);
    let (server, subscriber) = (start_publisher(&home), start(&other.0, &LOGICAL_REPLICATION_ARGS));
    subscriber.psql("CREATE TABLE t (i int PRIMARY KEY)");
    let connection = format!("host=127.0.0.1 port={} user=postgres dbname=postgres", server.port);
    subscriber.psql(&format!("CREATE SUBSCRIPTION sub CONNECTION '{connection}' PUBLICATION p"));
    let wait_for_rows =
        |rows| wait_until(rows, || subscriber.psql("SELECT array_agg(i ORDER BY i) FROM t") == rows);
    insert_and_get_lsn(&server, 1);
    wait_for_rows("{1}");
    subscriber.psql("SELECT pg_create_restore_point('p')");
    let confirmed = format!(
        "SELECT confirmed_flush_lsn >= '{}' FROM pg_replication_slots WHERE slot_name = 'sub'",
        insert_and_get_lsn(&server, 2)
    );
    wait_until("the slot has moved on", || server.psql(&confirmed) == "t");
    assert!(
        run_redoubt(&["backtrack", "--name", "p"], &other.0).expect("backtracked").contains("is suspended")
    );
    insert_and_get_lsn(&server, 3);
    let skip = server.psql("SELECT format('SKIP (lsn = %L)', confirmed_flush_lsn) FROM pg_replication_slots WHERE slot_name = 'sub'");
    wait_until("it names the way out", || Server::read_log(&other.0).contains(&skip));
    wait_for_rows("{1}");
    subscriber.psql(&format!("ALTER SUBSCRIPTION sub {skip}"));
    wait_for_rows("{1,3}");
}

#[test]
fn a_standby_does_not_follow_a_primary_whose_history_diverged() {
    let [home, saved, restored] = ["primary", "saved", "restored"].map(DataDir::new);
    assert_eq!(start_publisher(&home).stop(), Some(0));
    copy_dir(&home.0, &saved.0);
    let server = start(&home.0, &LOGICAL_REPLICATION_ARGS);
    server.psql("INSERT INTO t SELECT generate_series(1, 1000)");
    let (there, standby) = start_standby(&home.0, &LOGICAL_REPLICATION_ARGS);
    assert_eq!([standby.stop(), server.stop()], [Some(0); 2]);

    // The primary and its archive are restored from a copy of the disk, and then advance beyond the standby.
    fs::remove_dir_all(&home.0).and_then(|()| fs::rename(&saved.0, &home.0)).expect("moved");
    for i in 1..=2 {
        let server = start(&home.0, &LOGICAL_REPLICATION_ARGS);
        insert_and_get_lsn(&server, i);
        assert_eq!(server.stop(), Some(0));
    }
    let standby = start(&there.0, &LOGICAL_REPLICATION_ARGS);
    let said = run_redoubt(&["ctl", "promote"], &there.0).expect_err("refused");
    assert!(said.contains("recreate this standby"), "{said}");
    assert_eq!(standby.psql("SELECT count(*) FROM t"), "1000");
    drop(standby);

    restore(&home.0, &["--copies=1"], &restored.0).expect("restored");
    start(&restored.0, &LOGICAL_REPLICATION_ARGS).psql("SELECT pg_switch_wal()");
    fs::write(there.0.join("primary_archive"), archive_folder(&restored.0).to_str().expect("UTF-8"))
        .expect("written");
    assert!(Server::start_expecting_failure(&there.0, unused_port(), &[]).stderr.contains("another branch"));
    // A record of the branch that cannot be read is not taken for a first start.
    fs::write(there.0.join("primary_volume"), b"\xff").expect("written");
    assert!(Server::start_expecting_failure(&there.0, unused_port(), &[]).stderr.contains("could not read"));
}
