//! Tests point-in-time recovery for a writer whose wall clock jumps.

use crate::{
    DataDir, count_backup_entries, list_backups, query_clone, query_restored, restore_error, run_redoubt,
    set_and_reload, start_with_env, verify_archive, wait_until,
};
use redoubt_conformance::{Server, ShiftedClock};

const ROWS_QUERY: &str = "SELECT string_agg(s, ',') FROM t";
const HOUR_S: i64 = 3600;
const MONTH_S: i64 = 30 * 24 * HOUR_S;

fn start(home: &DataDir, clock: &ShiftedClock) -> Server {
    let server =
        start_with_env(&home.0, &["--copies=1", "autovacuum=off"], |command| clock.apply_to(command));
    server.psql("SELECT pg_switch_wal()");
    server
}

/// Inserts a row, and returns a time just after the commit. WAL switches before and after make the archiver read its
/// clock on both sides of that time.
fn insert_and_get_time(server: &Server, row: &str) -> String {
    server.psql(&format!(
        "SELECT pg_switch_wal(); CREATE TABLE IF NOT EXISTS t (s text); INSERT INTO t VALUES ('{row}')"
    ));
    let time = server.psql("SELECT now()");
    server.psql("SELECT pg_switch_wal()");
    time
}

#[test]
fn restore_by_time_works_after_a_start_with_the_clock_ahead() {
    let (home, clock) = (DataDir::new("ahead"), ShiftedClock::unshifted());
    let server = start(&home, &clock);
    insert_and_get_time(&server, "before");
    assert_eq!(server.stop(), Some(0));
    clock.shift(2 * HOUR_S);
    let server = start(&home, &clock);
    insert_and_get_time(&server, "ahead");
    clock.shift_and_wait(&server, 0);
    let target = ["--time", &insert_and_get_time(&server, "after")];
    server.psql("DELETE FROM t");
    assert_eq!(query_restored(&home.0, &target, ROWS_QUERY), "before,ahead,after");
    assert_eq!(query_clone(&home.0, &target, ROWS_QUERY), "before,ahead,after");
    let never_shown = server.psql("SELECT now() + '1h'");
    assert!(restore_error(&home.0, &["--time", &never_shown]).contains("clock has jumped"));
    run_redoubt(&[&["backtrack"], &target[..]].concat(), &home.0).expect("backtracked");
    assert_eq!(server.psql(ROWS_QUERY), "before,ahead,after");
}

#[test]
fn restore_by_time_handles_clock_jumps_even_after_log_objects_are_merged() {
    let (home, clock) = (DataDir::new("jumps"), ShiftedClock::unshifted());
    let server = start(&home, &clock);
    let busy = "COMMENT ON TABLE t IS 'busy'; COMMIT; SELECT pg_switch_wal();".repeat(30);
    let mut moments = Vec::new();
    for offset_s in [0, -MONTH_S, MONTH_S, 0] {
        clock.shift_and_wait(&server, offset_s);
        moments.push((insert_and_get_time(&server, &offset_s.to_string()), server.psql(ROWS_QUERY)));
        run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
        server.psql(&busy);
    }
    server.psql(&busy.repeat(3));
    wait_until("log is merged", || crate::archive_folder(&home.0).join("times").exists());
    for (time, rows) in moments {
        assert_eq!(query_clone(&home.0, &["--time", &time], ROWS_QUERY), rows, "{time}");
    }
    verify_archive(&home.0).expect("a sound archive");
}

#[test]
fn restoring_to_a_time_made_ambiguous_by_a_clock_jump_is_rejected() {
    let (home, clock) = (DataDir::new("twice"), ShiftedClock::unshifted());
    let server = start(&home, &clock);
    let (mut offset_s, mut time) = (0, String::new());
    wait_until("the archiver sees the clock before that time again", || {
        time = insert_and_get_time(&server, "first");
        offset_s = 2 * offset_s - 4;
        clock.shift_and_wait(&server, offset_s);
        server.psql(&format!("SELECT '{}'::timestamptz < '{time}'", insert_and_get_time(&server, "second")))
            == "t"
    });
    server.psql(&format!("SELECT pg_sleep_until('{time}')"));
    let said = restore_error(&home.0, &["--time", &time]);
    assert!(said.contains("is ambiguous") && said.contains("--lsn"), "{said}");
}

#[test]
fn a_clock_jump_neither_expires_backups_nor_delays_their_expiry() {
    let (home, clock) = (DataDir::new("expiry"), ShiftedClock::unshifted());
    let back_up = || run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
    let oldest = || list_backups(&home.0)["windows"][0]["from"].clone();
    let server = start(&home, &clock);
    let first = oldest();
    insert_and_get_time(&server, "kept");
    back_up();
    clock.shift_and_wait(&server, MONTH_S);
    back_up();
    assert_eq!(oldest(), first);
    let server = (2..=4).fold(server, |server, months| {
        assert_eq!(server.stop(), Some(0));
        clock.shift(months * MONTH_S);
        let server = start(&home, &clock);
        back_up();
        assert_eq!(oldest(), first);
        server
    });

    clock.shift_and_wait(&server, 0);
    server.psql("SELECT redoubt_snapshot('s')");
    let listed = list_backups(&home.0);
    for at in [&listed["windows"][0]["to"], &listed["snapshots"][0]["at"]] {
        assert_eq!(server.psql(&format!("SELECT now() >= '{}'", at["time"].as_str().expect("a time"))), "t");
    }
    set_and_reload(&server, "redoubt.archive_retention", "1s");
    wait_until("backups of the future expire", || count_backup_entries(&home.0, "base_backups") == 1);
}

#[test]
fn restore_to_a_time_during_a_long_stop_works_after_a_clock_adjustment() {
    let (home, clock) = (DataDir::new("adjusted"), ShiftedClock::unshifted());
    let server = start(&home, &clock);
    insert_and_get_time(&server, "before");
    let stopped = server.psql("SELECT now() + '1h'");
    assert_eq!(server.stop(), Some(0));
    clock.shift(2 * HOUR_S);
    let server = start(&home, &clock);
    clock.shift_and_wait(&server, 2 * HOUR_S - 30);
    insert_and_get_time(&server, "after");
    assert_eq!(query_restored(&home.0, &["--copies=1", "--time", &stopped], ROWS_QUERY), "before");
}
