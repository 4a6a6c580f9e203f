//! Tests that standbys follow an archive, serve queries, and can be promoted.

use crate::point_in_time::pgbench_command;
use crate::{DataDir, archive_folder, restore, run_redoubt, start, wait_until};
use redoubt_conformance::members::{cluster_status, is_running};
use redoubt_conformance::{PsqlSession, Server};
use std::fs;
use std::path::Path;
use std::process::Command;

pub(crate) const SHORT_ARCHIVE_INTERVAL: &str = "redoubt.archive_interval_ms=50";

pub(crate) fn start_standby(archive: &Path, words: &[&str]) -> (DataDir, Server) {
    let home = DataDir::new("standby");
    let options: Vec<_> =
        words.iter().copied().filter(|word| word.starts_with('-')).chain(["--standby"]).collect();
    restore(archive, &options, &home.0).expect("a standby");
    let server = start(&home.0, words);
    (home, server)
}

/// Waits until the standby has replayed all of the primary's log, and returns that LSN.
pub(crate) fn wait_for_catch_up(primary: &Server, standby: &Server) -> String {
    let lsn = primary.psql("SELECT pg_switch_wal()");
    let is_there = format!("SELECT pg_last_wal_replay_lsn() >= '{lsn}'");
    wait_until("it catches up", || standby.try_psql(&is_there).as_deref() == Ok("t"));
    lsn
}

#[test]
fn a_planned_promotion_loses_nothing() {
    let home = DataDir::new("primary");
    let primary = start(&home.0, &[SHORT_ARCHIVE_INTERVAL, "--segment-pages=1024"]);
    primary.psql("SELECT pg_switch_wal()");
    let settings = ["--processes", "shared_buffers=1MB"];
    let (there, mut standby) = start_standby(&home.0, &settings);
    primary.psql(
        "CREATE TABLE t (id int PRIMARY KEY, n int, filler text); CREATE TABLE moves (p point); CREATE INDEX ON moves USING gist (p);
         INSERT INTO t SELECT id, 0, repeat('x', 1500) FROM generate_series(1, 1000) id",
    );
    let script = home.0.with_extension("sql");
    let transfer = "\\set a random(1, 500)\nBEGIN;\nUPDATE t SET n = n - 1 WHERE id = :a;
                    UPDATE t SET n = n + 1 WHERE id = :a + 500;\nINSERT INTO moves VALUES (point(:a, 1));\nCOMMIT;";
    fs::write(&script, transfer).expect("written");
    let mut clients =
        pgbench_command(&primary, &["-n", "-c2", "-R200", "-T600", "-f", script.to_str().expect("UTF-8")])
            .spawn()
            .expect("pgbench runs");
    let agrees = "SET enable_seqscan = off; SELECT count(*), sum(n),
                  sum(abs(n)) = 2 * (SELECT count(*) FROM moves WHERE p <@ box '0,0,999,9') FROM t WHERE id > 0";
    // Each clean stop saves the standby's origin, and this many saves make it merge its changes.
    for round in 0..12 {
        primary
            .psql(&format!("DROP TABLE IF EXISTS passing; CREATE TABLE passing AS SELECT {round} n{round}"));
        primary.psql("VACUUM t");
        wait_for_catch_up(&primary, &standby);
        assert_eq!(
            standby.psql(&format!("{agrees}; SELECT n{round} FROM passing")),
            format!("1000|0|t\n{round}")
        );
        if round % 6 == 0 {
            standby.kill();
        } else {
            assert_eq!(standby.stop(), Some(0));
        }
        standby = start(&there.0, &settings);
        assert_eq!(standby.psql(&format!("{agrees}; TABLE passing")), format!("1000|0|t\n{round}"));
    }
    clients.kill().and_then(|()| clients.wait()).expect("pgbench ends");
    assert!(standby.try_psql("DELETE FROM t").expect_err("a standby").contains("read-only"));
    assert!(run_redoubt(&["ctl", "promote"], &there.0).expect_err("it runs").contains("not been stopped"));
    standby.psql("SELECT pg_wal_replay_pause()");
    primary.psql("CREATE TABLE last AS SELECT 'word'");
    assert_eq!(primary.stop(), Some(0));
    assert!(run_redoubt(&["ctl", "promote"], &there.0).expect("promoted").contains("nothing is lost"));
    standby.psql("INSERT INTO last VALUES ('more')");
    wait_until("it is detached", || !there.0.join("origin").exists());
    assert_eq!(standby.stop(), Some(0));
    let promoted = start(&there.0, &settings);
    assert_eq!(promoted.psql(&format!("{agrees}; TABLE last")), "1000|0|t\nword\nmore");
    assert_eq!(promoted.stop(), Some(0));
}

#[test]
fn standby_replay_waits_for_conflicting_transactions_and_then_cancels_them() {
    let home = DataDir::new("conflict");
    let primary = start(&home.0, &[SHORT_ARCHIVE_INTERVAL]);
    primary.psql("CREATE TABLE t AS SELECT 1 n; SELECT pg_switch_wal()");
    let (there, standby) = start_standby(&home.0, &[]);
    let set_delay = |delay: &str| {
        standby.psql(&format!("ALTER SYSTEM SET max_standby_archive_delay = {delay}"));
        standby.psql("SELECT pg_reload_conf()");
    };
    set_delay("-1");
    let mut old = PsqlSession::start(&standby);
    old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT;");
    primary.psql("UPDATE t SET n = 2");
    primary.psql("VACUUM t");
    let lsn = primary.psql("SELECT pg_switch_wal()");
    wait_until("it arrives", || standby.psql(&format!("SELECT pg_last_wal_receive_lsn() >= '{lsn}'")) == "t");
    assert!(standby.try_psql(&format!("WAIT FOR LSN '{lsn}' TIMEOUT 300")).is_err());
    assert_eq!((&*old.run("TABLE t;"), &*old.last_output.concat()), ("00000", "1"));
    assert!(cluster_status(&there.0)["standby"]["lag_ms"].as_u64() >= Some(300));
    old.run("COMMIT;");
    assert_eq!(standby.psql(&format!("WAIT FOR LSN '{lsn}' TIMEOUT 60000; TABLE t")), "2");
    set_delay("500");
    old.run("BEGIN; TABLE t;");
    primary.psql("DROP TABLE t");
    wait_for_catch_up(&primary, &standby);
    assert_ne!(old.run("SELECT;"), "00000");
}

#[test]
fn a_standby_keeps_following_after_the_primary_crashes_or_backtracks() {
    let home = DataDir::new("followed");
    let primary = start(&home.0, &["archive_timeout=1h"]);
    primary.psql("CREATE TABLE t (n int, filler text); SELECT pg_switch_wal()");
    let (_there, standby) = start_standby(&home.0, &[]);
    let rows = "SELECT count(*) FROM t";
    // Change one part so much that its changes are replaced by page images.
    for _ in 0..3 {
        primary.psql("DELETE FROM t");
        primary.psql("VACUUM t");
        primary.psql("INSERT INTO t SELECT n, repeat('x', 1800) FROM generate_series(1, 1800) n");
    }
    let primary = start(&primary.kill(), &[]);
    primary.psql("SELECT pg_create_restore_point('p'); DELETE FROM t WHERE n > 5");
    wait_for_catch_up(&primary, &standby);
    assert_eq!(standby.psql(rows), "5");
    run_redoubt(&["backtrack", "--name", "p"], &home.0).expect("backtracked");
    wait_for_catch_up(&primary, &standby);
    assert_eq!(standby.psql(rows), "1800");
    primary.kill();
    let _may_be_cut_off = standby.try_psql("SELECT pg_promote(false)");
    wait_until("it is promoted", || standby.try_psql("SELECT pg_is_in_recovery()").as_deref() == Ok("f"));
    assert_eq!(standby.psql(&format!("DELETE FROM t WHERE n = 1; {rows}")), "1799");
}

#[test]
fn sigterm_during_a_promotion_stops_the_server() {
    let home = DataDir::new("terminated");
    let primary = start(&home.0, &[]);
    primary.psql("CREATE TABLE t AS SELECT 1; COMMIT; SELECT pg_switch_wal()");
    let (there, standby) = start_standby(&home.0, &[]);
    wait_for_catch_up(&primary, &standby);
    primary.kill();
    let _is_cut_off = standby.try_psql("SELECT pg_promote(); SELECT pg_sleep(60)");
    let pid = standby.pid();
    assert!(Command::new("kill").arg(pid.to_string()).status().expect("kill runs").success());
    wait_until("it has stopped", || !is_running(pid));
    drop(standby);
    assert_eq!(start(&there.0, &[]).psql("SELECT pg_is_in_recovery(), * FROM t"), "f|1");
}

#[test]
fn a_standby_never_skips_a_missing_log_object() {
    let home = DataDir::new("hole");
    let primary = start(&home.0, &["archive_timeout=1h", "autovacuum=off"]);
    primary.psql("CREATE TABLE t (); COMMIT; SELECT pg_switch_wal()");
    let (there, standby) = start_standby(&home.0, &[]);
    assert_eq!(standby.stop(), Some(0));
    let insert = || primary.psql("INSERT INTO t DEFAULT VALUES; COMMIT; SELECT pg_switch_wal()");
    insert();
    let object = archive_folder(&home.0).join(primary.psql("SELECT last_archived_wal FROM pg_stat_archiver"));
    insert();
    assert_eq!(primary.stop(), Some(0));
    let sound = fs::read(&object).expect("an object");
    fs::remove_file(&object).expect("removed");
    let (standby, promote) = (start(&there.0, &[]), || run_redoubt(&["ctl", "promote"], &there.0));
    assert!(promote().expect_err("a hole").contains("lacks the log"));
    fs::write(&object, &sound[..20]).expect("written");
    assert!(promote().expect_err("torn").contains("is damaged"));
    assert_eq!(standby.psql("SELECT count(*) FROM t"), "0");
    standby.psql("SELECT pg_wal_replay_pause()");
    fs::write(&object, sound).expect("written");
    promote().expect("promoted");
    assert_eq!(standby.psql("SELECT count(*) FROM t"), "2");
}

#[test]
fn a_standby_sees_an_open_transactions_changes_once_it_commits() {
    let home = DataDir::new("in-doubt");
    let primary = start(
        &home.0,
        &[SHORT_ARCHIVE_INTERVAL, "--copies=1", "autovacuum=off", "max_prepared_transactions=1"],
    );
    primary.psql("CREATE TABLE t AS SELECT n FROM generate_series(1, 40000) n; ANALYZE t; COMMIT; SELECT pg_switch_wal()");
    let (_there, standby) = start_standby(&home.0, &["--copies=1"]);
    let compare = |xid: &str| {
        // A commit makes the open transaction's records durable.
        primary.psql("CREATE TABLE mark (); DROP TABLE mark");
        wait_for_catch_up(&primary, &standby);
        for executor in ["datafusion", "datafusion", "datafusion", "row"] {
            let sums = format!("SET redoubt.executor = {executor}; SELECT count(*), sum(n) FROM t");
            assert_eq!(standby.psql(&sums), primary.psql(&sums), "{executor}");
        }
        standby.psql(&format!("SELECT pg_xact_status('{xid}')"))
    };
    let (mut session, mut statuses) = (PsqlSession::start(&primary), Vec::new());
    for (change, end) in [
        ("DELETE FROM t WHERE n <= 1000;", "COMMIT;"),
        ("INSERT INTO t SELECT generate_series(1, 1000); SET LOCAL synchronous_commit = off;", "COMMIT;"),
        ("UPDATE t SET n = 0 WHERE n % 5000 = 0; PREPARE TRANSACTION 'p';", "COMMIT PREPARED 'p';"),
    ] {
        session.run("BEGIN; SELECT pg_current_xact_id();");
        let xid = session.last_output.concat();
        statuses.push([change, end].map(|sql| {
            assert_eq!(session.run(sql), "00000");
            compare(&xid)
        }));
    }
    assert_eq!(statuses, [["in progress", "committed"]; 3]);
}
