//! Tests that restores and clones reproduce the exact state at several points in time of a TPC-B run. The run includes
//! DDL, vacuum, growth and writer kills.

use crate::{
    DataDir, archive_folder, count_backup_entries, create_clone, query_clone, query_restored, restore,
    run_redoubt, start, verify_archive, wait_until,
};
use redoubt_conformance::members::{is_running, kill_with_sigkill, member_pid};
use redoubt_conformance::{Server, pgbench_path};
use std::process::{Command, Stdio};

const HISTORY_COUNT_QUERY: &str = "SELECT count(*) FROM pgbench_history";
const CONSISTENCY_CHECK_SQL: &str = "
    SELECT max(n), count(*) FROM marks;
    SELECT count(DISTINCT sum) FROM (SELECT sum(abalance) FROM pgbench_accounts
        UNION ALL SELECT sum(tbalance) FROM pgbench_tellers UNION ALL SELECT sum(bbalance) FROM pgbench_branches
        UNION ALL SELECT coalesce(sum(delta), 0) FROM pgbench_history) sums;
    SELECT min(n), count(*) FROM passing;
    UPDATE pgbench_accounts SET abalance = 0 WHERE aid % 9973 = 0";

/// A restore target, recorded while the clients were running.
struct RecordedPoint {
    target_args: [String; 2],
    /// The numbers of transactions that were seen just before and just after this point.
    history_count_range: std::ops::RangeInclusive<u64>,
}

pub(crate) fn pgbench_command(server: &Server, arguments: &[&str]) -> Command {
    let mut command = Command::new(pgbench_path());
    command.args(["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres"]);
    command.args(arguments).arg("postgres").stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn record_restore_target(server: &Server, n: usize) -> RecordedPoint {
    let history = || server.psql(HISTORY_COUNT_QUERY).parse::<u64>().expect("a number");
    server.psql(&format!(
        "DROP TABLE IF EXISTS passing; CREATE TABLE passing AS
         SELECT {n} AS n, sha512(random()::text::bytea) FROM generate_series(1, 6000)"
    ));
    server.psql("VACUUM pgbench_tellers, pgbench_branches");
    let before = history() + 20;
    wait_until("pgbench goes on", || history() >= before);
    let (option, function) = [
        ("--name", format!("'point {n}' FROM pg_create_restore_point('point {n}')")),
        ("--lsn", "pg_current_wal_lsn()".into()),
        ("--time", "clock_timestamp()".into()),
    ][n % 3]
        .clone();
    server.psql(&format!("INSERT INTO marks VALUES ({n})"));
    let value = server.psql(&format!("SELECT {function}; DELETE FROM marks"));
    RecordedPoint { target_args: [option.into(), value], history_count_range: before..=history() }
}

fn kill_writer(server: Server, is_embedded: bool) {
    if is_embedded {
        server.kill();
    } else {
        let nodes: Vec<u32> = (1..=6)
            .map(|n| member_pid(&server.dir, &format!("node-{n}")).parse().expect("a number"))
            .collect();
        kill_with_sigkill(&server.dir, "writer");
        server.stop();
        wait_until("the nodes end", || !nodes.iter().any(|pid| is_running(*pid)));
    }
}

pub(crate) fn number_from_env(variable: &str) -> Option<usize> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}

/// Checks restores to three points in time for each of `writers` successive writers. `make restores` checks more points,
/// at random times in a longer run.
fn check_recovery_points(mode: &[&str], writers: usize) {
    let wanted = number_from_env("BACKUP_MOMENTS").unwrap_or(3 * writers);
    let longest_pause_ms = (number_from_env("BACKUP_SECONDS").unwrap_or(0) * 2000 / wanted) as u64;
    let home = DataDir::new("moments");
    // The log after a restore point is archived by the next writer, which reads it from the nodes.
    let settings = [
        mode,
        &["restart_after_crash=off"],
        &["archive_timeout=1h", "redoubt.archive_size=1TB", "redoubt.archive_head_lag=1MB"],
    ]
    .concat();
    let mut server = start(&home.0, &[&settings[..], &["--segment-pages=1024"]].concat());
    assert!(pgbench_command(&server, &["-i"]).status().expect("pgbench runs").success());
    server.psql("CREATE TABLE marks (n int)");
    let mut moments = Vec::new();
    for writer in 1..=writers {
        let mut clients =
            pgbench_command(&server, &["-n", "-c", "3", "-T", "86400"]).spawn().expect("pgbench runs");
        moments.push(record_restore_target(&server, moments.len()));
        run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
        while moments.len() < wanted * writer / writers {
            server.psql(&format!("SELECT pg_sleep(random() * {longest_pause_ms} / 1000)"));
            moments.push(record_restore_target(&server, moments.len()));
        }
        kill_writer(server, mode.is_empty());
        clients.wait().expect("pgbench ends");
        server = start(&home.0, &settings);
    }
    let last = server.psql(HISTORY_COUNT_QUERY);
    assert_eq!(server.stop(), Some(0));
    assert_eq!(
        (count_backup_entries(&home.0, "windows"), count_backup_entries(&home.0, "base_backups")),
        (1, writers + 1)
    );
    for (n, RecordedPoint { target_args, history_count_range }) in moments.iter().enumerate() {
        let answer = query_restored(
            &home.0,
            &[&target_args[0], &target_args[1]],
            &format!("{CONSISTENCY_CHECK_SQL}; {HISTORY_COUNT_QUERY}"),
        );
        assert_eq!(
            query_clone(
                &home.0,
                &[&target_args[0], &target_args[1]],
                &format!("{CONSISTENCY_CHECK_SQL}; {HISTORY_COUNT_QUERY}")
            ),
            answer
        );
        let (checks, found) = answer.rsplit_once('\n').expect("several answers");
        assert_eq!(checks, format!("{n}|1\n1\n{n}|6000"), "{target_args:?}");
        assert!(
            history_count_range.contains(&found.parse().expect("a number")),
            "{target_args:?}: {found} of {history_count_range:?}"
        );
    }
    assert_eq!(query_restored(&home.0, mode, HISTORY_COUNT_QUERY), last);
    verify_archive(&home.0).expect("a sound archive");
}

#[test]
fn points_in_time_are_restored_in_embedded_mode() {
    check_recovery_points(&[], 3);
}

#[test]
fn point_in_time_recovery_works_in_multi_process_mode() {
    check_recovery_points(&["--processes"], 1);
}

#[test]
fn changes_without_a_commit_can_be_restored_by_time() {
    const SETTINGS: [&str; 6] = [
        "--copies=1",
        "wal_level=logical",
        "max_prepared_transactions=1",
        "autovacuum=off",
        "archive_timeout=1h",
        "redoubt.archive_head_lag=64kB",
    ];
    const STATE_QUERY: &str = "
        SELECT last_value, reltuples, ARRAY(SELECT gid FROM pg_prepared_xacts) FROM q, pg_class WHERE relname = 't';
        SELECT count(pg_replication_slot_advance(slot_name, confirmed_flush_lsn)) FROM pg_replication_slots;
        SELECT slot_name, (SELECT count(*) FROM pg_logical_slot_peek_changes(slot_name, NULL, NULL)) FROM pg_replication_slots";
    let (home, restored) = (DataDir::new("uncommitted"), DataDir::new("restored"));
    let server = start(&home.0, &SETTINGS);
    server.psql("CREATE SEQUENCE q; CREATE TABLE t AS SELECT 1; COMMIT; SELECT pg_switch_wal()");
    // Without the sleeps, the first two changes would share a time mark from the last 100 ms.
    let moments = [
        "SELECT pg_sleep(0.1); ANALYZE t",
        "SELECT pg_sleep(0.1); SELECT nextval('q'), nextval('q')",
        "SELECT setval('q', 1)",
        "BEGIN; INSERT INTO t VALUES (2); PREPARE TRANSACTION 'p'",
        "ROLLBACK PREPARED 'p'",
        "SELECT pg_create_logical_replication_slot('s', 'test_decoding')",
        "SELECT pg_logical_emit_message(false, 'prefix', 'text')",
        "SELECT pg_logical_slot_get_changes('s', NULL, NULL)",
        "SELECT pg_drop_replication_slot('s')",
    ]
    .map(|change| {
        let (state, time) = (server.psql(STATE_QUERY), server.psql("SELECT clock_timestamp()"));
        server.psql(change);
        assert_ne!(server.psql(STATE_QUERY), state, "{change}");
        (change, time, state)
    });
    // Clones must skip a checkpoint that is too late, even though its last commit is early enough.
    server.psql("SELECT count(setval('q', n)) FROM generate_series(1, 20000) n; SELECT pg_switch_wal()");
    let heads = archive_folder(&home.0).join("head");
    wait_until("there is a checkpoint", || {
        let mut heads = std::fs::read_dir(&heads).into_iter().flatten().flatten();
        heads.any(|head| head.path().join("index").read_dir().is_ok_and(|mut all| all.next().is_some()))
    });
    for (change, time, state) in &moments {
        let cloned = create_clone(&home.0, &["--copies=1", "--time", time]);
        assert_eq!(start(&cloned.0, &SETTINGS).psql(STATE_QUERY), *state, "{change}");
    }
    let ((_, first, _), (_, time, state)) = (&moments[1], &moments[4]);
    let said = restore(&home.0, &["--copies=1", "--time", time], &restored.0).expect("restored");
    assert_eq!(start(&restored.0, &SETTINGS).psql(STATE_QUERY), *state);
    let last_commit = said.split_once("committed at ").and_then(|(_, rest)| rest.get(..29)).expect("a time");
    assert_eq!(server.psql(&format!("SELECT timestamptz '{last_commit}' < '{first}'")), "t");
    run_redoubt(&["backtrack", "--time", time], &home.0).expect("backtracked");
    assert_eq!(server.psql(STATE_QUERY), *state);
}
