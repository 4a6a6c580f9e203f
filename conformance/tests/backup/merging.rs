//! Small objects of the log are merged, and every moment stays what it was.

use crate::regions::{catch_up, standby_of};
use crate::{Home, ask_cloned, ask_restored, count, folder, redoubt, start, verify, wait_until};
use std::fs;

#[test]
fn merged_log_serves_restores_snapshots_and_a_standby_that_was_behind() {
    let (home, settings) = (Home::new("merged"), ["archive_timeout=1h", "autovacuum=off"]);
    let (server, rows) = (start(&home.0, &settings), "SELECT count(*), (SELECT is_called FROM s) FROM t");
    let commits = |count| "INSERT INTO t VALUES (1); COMMIT; SELECT pg_switch_wal();".repeat(count);
    server
        .psql(&format!("SELECT pg_switch_wal(); CREATE TABLE t (n int); CREATE SEQUENCE s; {}", commits(10)));
    let (there, standby) = standby_of(&home.0, &[]);
    standby.kill();
    let time = server.psql("SELECT now()");
    // No commit stands between that time and the sequence's change.
    server.psql(&format!("SELECT pg_switch_wal(); SELECT nextval('s'); {}", commits(10)));
    let server = start(&server.kill(), &settings);
    server.psql(&commits(200));
    redoubt(&["ctl", "snapshot", "create", "s"], &home.0).expect("a snapshot");
    let (server, log) = (start(&server.kill(), &settings), folder(&home.0).join("log"));
    wait_until("the small ones are gone", || fs::read_dir(&log).expect("a folder").count() < 130);
    verify(&home.0).expect("a sound archive");
    assert_eq!(count(&home.0, "windows"), 1);
    assert_eq!(ask_restored(&home.0, &["--time", &time], rows), "10|f");
    assert_eq!(ask_cloned(&home.0, &["--snapshot", "s"], rows), "220|t");
    let standby = start(&there.0, &[]);
    catch_up(&server, &standby);
    assert_eq!(standby.psql(rows), "220|t");
}
