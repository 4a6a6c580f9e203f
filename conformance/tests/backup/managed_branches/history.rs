//! Tests `FOR SYSTEM_TIME AS OF` on a branch.

use super::{
    ROWS, assert_refused, branch, folder_count, list, open_session, process_ids, query, start_parent, states,
    try_branch, try_query, write_script,
};
use crate::{
    DataDir, archive_objects, copy_dir, query_restored, run_redoubt, set_and_reload, start, wait_until,
};
use redoubt_conformance::Server;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const NOW: &str = "SELECT clock_timestamp()";
const OUTSIDE_WINDOW: &str = "the archive covers";
const DIGEST: &str = "SELECT count(*), sum(hashtext(w::text)) FROM wide AS_OF w";
/// About 24 MB that do not compress.
const WIDE_TABLE: &str =
    "CREATE TABLE wide AS SELECT n, 0 m, string_agg(sha512(random()::text::bytea), '') noise
    FROM generate_series(1, 15000) n, generate_series(1, 25) GROUP BY n ORDER BY n";

fn rows_at(server: &Server, name: &str, moment: &str) -> Result<String, String> {
    try_query(server, name, &format!("{ROWS} FOR SYSTEM_TIME AS OF '{moment}'"))
}

/// Runs a statement on the branch `b`. Returns the moment after it, and the digest of `wide` then.
fn change_wide(server: &Server, sql: &str) -> (String, String) {
    query(server, "b", sql);
    (query(server, "b", NOW), query(server, "b", &DIGEST.replace("AS_OF", "")))
}

fn digest_at(server: &Server, moment: &str) -> Result<String, String> {
    try_query(server, "b", &DIGEST.replace("AS_OF", &format!("FOR SYSTEM_TIME AS OF '{moment}'")))
}

#[track_caller]
fn assert_digests(server: &Server, records: &[(String, String)]) {
    for (moment, digest) in records {
        assert_eq!(digest_at(server, moment).as_ref(), Ok(digest), "{moment}\n{}", server.log_tail());
    }
}

/// Kills the processes of all branches and moments.
fn kill_branches(dir: &Path) {
    // A moment may end with its branch before it gets the signal.
    Command::new("kill").arg("-KILL").args(process_ids(dir)).status().expect("kill runs");
    wait_until("the processes end", || process_ids(dir).is_empty());
}

/// Returns the volume's folder in the archive of the only branch.
fn history_folder(dir: &Path) -> PathBuf {
    let entries = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut folders = entries(dir.join("branches")).flat_map(|folder| entries(folder.join("data/archive")));
    folders.next().expect("the branch has an archive")
}

fn branch_data_dir(dir: &Path) -> PathBuf {
    history_folder(dir).ancestors().nth(2).expect("the archive is in the data directory").into()
}

fn image_bytes(dir: &Path) -> u64 {
    let files = fs::read_dir(history_folder(dir).join("images")).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

#[test]
fn a_branch_has_its_own_past_from_the_end_of_its_init_script() {
    let home = DataDir::new("history");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    let before = server.psql(NOW);
    let script = "CREATE TABLE begun AS SELECT clock_timestamp(); UPDATE t SET n = -n";
    branch(dir, &["create", "b", "--init", &write_script(&home, script)]);
    let created = server.psql(&format!("INSERT INTO t VALUES (2); COMMIT; {NOW}"));
    let changed = query(&server, "b", &format!("INSERT INTO t VALUES (10); COMMIT; {NOW}"));
    query(&server, "b", "DROP TABLE t");
    kill_branches(dir);
    assert_eq!(rows_at(&server, "b", &created).as_deref(), Ok("-1"));
    assert_eq!(rows_at(&server, "b", &changed).as_deref(), Ok("-1,10"));
    for early in [before, query(&server, "b", "TABLE begun")] {
        assert_refused(rows_at(&server, "b", &early), OUTSIDE_WINDOW);
    }

    branch(dir, &["reset", "b"]);
    assert_eq!(process_ids(dir), [""; 0]);
    assert_refused(rows_at(&server, "b", &changed), "before it was created or last reset");
    assert_eq!(query(&server, "b", &format!("{ROWS} FOR SYSTEM_TIME AS OF now()")), "-2,-1");
    branch(dir, &["drop", "b"]);
    assert_eq!((process_ids(dir), folder_count(dir)), (vec![], 0));
}

#[test]
fn the_past_of_a_branch_has_the_rules_and_the_slots_of_its_parent() {
    let home = DataDir::new("history-rules");
    let (server, dir) = (start_parent(&home, &["redoubt.max_moments=1"]), &home.0);
    let past = format!("{ROWS} FOR SYSTEM_TIME AS OF now()");
    assert_refused(
        try_branch(dir, &["create", "b", "--init", &write_script(&home, &past)]),
        "in an init script",
    );
    server.psql("CREATE ROLE app; GRANT SELECT ON t TO app");
    branch(dir, &["create", "b"]);
    let as_app = || try_query(&server, "b", &format!("SET ROLE app; {past}"));
    assert_refused(as_app(), "pg_read_past");
    server.psql("GRANT pg_read_past TO app");
    assert_eq!(as_app().as_deref(), Ok("1"));
    query(&server, "b", "REVOKE SELECT ON t FROM app");
    assert_refused(as_app(), "permission denied for table t");
    server.psql("REVOKE pg_read_past FROM app");
    assert_refused(as_app(), "pg_read_past");
    for (sql, reason) in [
        ("SELECT redoubt_create_branch('c')", "managing branches from a branch"),
        ("SELECT * FROM redoubt_branches()", "managing branches from a branch"),
        ("SELECT redoubt_set_branch_outside_access('b', true)", "managing branches from a branch"),
        ("SELECT pg_read_file('archive_location')", "cannot access the server's files"),
        ("SELECT pg_create_restore_point('p')", "a restore point on a branch"),
        ("SELECT redoubt_snapshot('s')", "a snapshot of a branch"),
    ] {
        assert_refused(try_query(&server, "b", sql), reason);
    }
    let mut psql = super::psql_on(&server, "b");
    let output = psql.env("PGOPTIONS", "-c redoubt.as_of=0/1").arg("-cSELECT").output().expect("psql runs");
    assert!(String::from_utf8_lossy(&output.stderr).contains("a session in the past of a branch"));
    let restored = DataDir::new("history-restored");
    assert_refused(crate::restore(&history_folder(dir), &[], &restored.0), "the archive is a branch's");
    assert_refused(run_redoubt(&["ctl", "backup", "create"], &branch_data_dir(dir)), "has no backups");

    let moment_of_parent = open_session(&server, &server.psql("SELECT pg_switch_wal()"));
    assert_refused(try_query(&server, "b", &past), "redoubt.max_moments");
    drop(moment_of_parent);
    assert_eq!(query(&server, "b", &past), "1");
}

#[test]
fn the_past_of_a_branch_survives_stops_kills_and_a_move() {
    let home = DataDir::new("history-survival");
    let settings = ["redoubt.archive_head_lag=1MB", "redoubt.branch_idle_timeout=1s"];
    let (mut server, mut dir) = (start_parent(&home, &settings), home.0.clone());
    server.psql(WIDE_TABLE);
    // This script writes more log than the archiver keeps in memory.
    let script = write_script(&home, "UPDATE wide SET m = 1; UPDATE wide SET m = 2 WHERE n > 5000");
    branch(&dir, &["create", "b", "--init", &script]);
    let mut records = vec![(server.psql(NOW), query(&server, "b", &DIGEST.replace("AS_OF", "")))];
    for round in 0..5 {
        records.push(change_wide(&server, &format!("UPDATE wide SET m = -n WHERE n % 9 = {round}")));
        records.push(change_wide(&server, &format!("DELETE FROM wide WHERE n % 100 = {round}")));
        query(&server, "b", "VACUUM wide");
        match round {
            0 => wait_until("the branch stops", || states(&dir) == "b:idle"),
            1 => kill_branches(&dir),
            2 => {
                server.kill();
                server = start(&dir, &settings);
            }
            3 => assert_digests(&server, &records[..1]),
            _ => {
                assert_eq!(server.stop(), Some(0));
                let moved = dir.with_file_name("moved");
                fs::rename(&dir, &moved).expect("renamed");
                (server, dir) = (start(&moved, &settings), moved);
            }
        }
        // The branch may have no process at this moment.
        records.push((server.psql(NOW), records[records.len() - 1].1.clone()));
    }
    assert_digests(&server, &records);
    assert!(history_folder(&dir).join("head").exists());
    wait_until("the branch and its moments stop", || process_ids(&dir).is_empty() && folder_count(&dir) == 1);
}

#[test]
fn the_window_of_a_branch_moves_on_and_its_backups_have_only_its_own_pages() {
    let home = DataDir::new("history-window");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    server.psql(WIDE_TABLE);
    server.psql("VACUUM (FREEZE, ANALYZE) wide");
    branch(dir, &["create", "b"]);
    set_and_reload(&server, "redoubt.archive_retention", "6s");
    let first = change_wide(&server, "UPDATE wide SET m = 1 WHERE n < 500");
    assert_digests(&server, std::slice::from_ref(&first));
    let first_backup = archive_objects(&history_folder(dir), "bases").remove(0);
    wait_until("the first backup expires", || {
        query(&server, "b", "UPDATE t SET n = n + 1");
        !first_backup.exists()
    });
    kill_branches(dir);
    assert_refused(digest_at(&server, &first.0), OUTSIDE_WINDOW);
    assert_digests(&server, &[change_wide(&server, "DELETE FROM wide WHERE n = 9000")]);
    assert!((1 << 20..12 << 20).contains(&image_bytes(dir)), "{}", image_bytes(dir));
    // The size of a running branch varies, so it is measured after the stop.
    assert_eq!(server.stop(), Some(0));
    let own_bytes = || list(dir)[0]["own_bytes"].as_u64().expect("a size");
    let (with_backups, backup_bytes) = (own_bytes(), image_bytes(dir));
    fs::remove_dir_all(history_folder(dir).join("images")).expect("removed");
    assert!(with_backups - own_bytes() >= backup_bytes);
}

#[test]
fn a_branch_that_has_lost_its_log_begins_a_new_window() {
    let home = DataDir::new("history-gap");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    server.psql(WIDE_TABLE);
    server.psql("VACUUM (FREEZE, ANALYZE) wide");
    branch(dir, &["create", "b"]);
    let first = change_wide(&server, "UPDATE wide SET m = 1 WHERE n < 500");
    // This makes the volume discard the start of its log.
    for _ in 0..3 {
        query(&server, "b", "CREATE TABLE copy AS TABLE wide; DROP TABLE copy");
    }
    assert_digests(&server, std::slice::from_ref(&first));
    assert_eq!(server.stop(), Some(0));
    fs::remove_dir_all(history_folder(dir)).expect("removed");
    let server = start(dir, &[]);
    wait_until("there is a window", || {
        try_query(&server, "b", "SELECT FROM t FOR SYSTEM_TIME AS OF now()").is_ok()
    });
    assert_digests(&server, &[change_wide(&server, "DELETE FROM wide WHERE n = 9000")]);
    assert_refused(digest_at(&server, &first.0), OUTSIDE_WINDOW);
    assert!(image_bytes(dir) < 12 << 20, "{}", image_bytes(dir));
}

#[test]
fn a_server_on_a_copy_of_a_branch_begins_with_a_whole_backup() {
    let (home, copy) = (DataDir::new("history-copied"), DataDir::new("history-copy"));
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    branch(dir, &["create", "b"]);
    query(&server, "b", "INSERT INTO t VALUES (10)");
    assert_eq!(server.stop(), Some(0));
    copy_dir(&branch_data_dir(dir), &copy.0);
    let server = start(&copy.0, &[]);
    server.psql("SELECT pg_create_restore_point('first')");
    assert_eq!(query_restored(&copy.0, &["--name", "first"], ROWS), "1,10");
}
