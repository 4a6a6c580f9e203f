//! Tests `redoubt branch`: what a branch holds after each command, and when it has a process. `branches` is about
//! something else, the fork in history that a restore or a backtrack makes.

mod history;
mod kills;
mod limits;
mod recent;
mod survival;

use crate::{DataDir, run_redoubt, start, wait_until};
use redoubt_conformance::{PsqlSession, Server};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;

const ROWS: &str = "SELECT string_agg(n::text, ',' ORDER BY n) FROM t";

/// Starts a server whose table `t` has the row 1.
fn start_parent(home: &DataDir, words: &[&str]) -> Server {
    let server = start(&home.0, &[&["--copies=1"], words].concat());
    server.psql("CREATE TABLE t AS SELECT 1 n");
    server
}

pub(crate) fn try_branch(dir: &Path, words: &[&str]) -> Result<String, String> {
    run_redoubt(&[&["branch"], words].concat(), dir)
}

#[track_caller]
pub(crate) fn branch(dir: &Path, words: &[&str]) {
    try_branch(dir, words).unwrap_or_else(|error| panic!("{words:?}: {error}\n{}", Server::read_log(dir)));
}

fn list(dir: &Path) -> Vec<Value> {
    serde_json::from_str(&try_branch(dir, &["list", "--json"]).expect("a list")).expect("JSON")
}

/// Returns each branch as `NAME:STATE`.
fn states(dir: &Path) -> String {
    let state = |row: &Value| format!("{}:{}", row["name"], row["state"]).replace('"', "");
    Vec::from_iter(list(dir).iter().map(state)).join(" ")
}

/// Counts the folders of branches, of moments and of the trash.
fn folder_count(dir: &Path) -> usize {
    fs::read_dir(dir.join("branches"))
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.path().is_dir())
        .count()
}

/// Returns the PIDs of the processes of a directory's branches and moments.
fn process_ids(dir: &Path) -> Vec<String> {
    let wanted = format!("branch-process\0{}/branches/", dir.display());
    let is_ours = |entry: &fs::DirEntry| {
        fs::read(entry.path().join("cmdline"))
            .is_ok_and(|line| String::from_utf8_lossy(&line).contains(&wanted))
    };
    let all = fs::read_dir("/proc").expect("listed").flatten();
    all.filter(is_ours).map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

fn psql_on(server: &Server, name: &str) -> Command {
    let mut psql = server.psql_command();
    psql.args(["-U", &format!("postgres@{name}")]).env("PGCONNECT_TIMEOUT", "60");
    psql
}

fn try_query(server: &Server, name: &str, sql: &str) -> Result<String, String> {
    let output =
        psql_on(server, name).args(["-Atq", "-v", "ON_ERROR_STOP=1", "-c", sql]).output().expect("psql runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

#[track_caller]
pub(crate) fn query(server: &Server, name: &str, sql: &str) -> String {
    try_query(server, name, sql)
        .unwrap_or_else(|error| panic!("{name}: {sql}\n{error}\n{}", server.log_tail()))
}

fn open_session(server: &Server, name: &str) -> PsqlSession {
    let mut session = PsqlSession::start_from_command(&mut psql_on(server, name));
    assert_eq!(session.run("SELECT;"), "00000", "{}", server.log_tail());
    session
}

#[track_caller]
fn assert_refused(outcome: Result<String, String>, reason: &str) {
    assert!(outcome.as_ref().is_err_and(|error| error.contains(reason)), "{outcome:?} lacks {reason:?}");
}

fn write_script(home: &DataDir, sql: &str) -> String {
    let path = home.0.with_file_name("init.sql");
    fs::write(&path, sql).expect("written");
    path.display().to_string()
}

fn check_life_cycle(words: &[&str]) {
    let home = DataDir::new("branch");
    let (server, dir) = (start_parent(&home, &[words, &["work_mem=7MB"]].concat()), &home.0);
    server.psql("CREATE USER app; CREATE ROLE team; CREATE USER dev IN ROLE team; CREATE USER other");
    let script = write_script(&home, "UPDATE t SET n = -n");
    branch(dir, &["create", "pr-1", "--init", &script, "--allow", "app", "--allow", "team"]);
    assert_eq!((states(dir), process_ids(dir)), ("pr-1:idle".into(), vec![]));
    server.psql("INSERT INTO t VALUES (2)");
    assert_eq!(
        query(&server, "pr-1", &format!("INSERT INTO t VALUES (10); {ROWS}; SHOW work_mem")),
        "-1,10\n7MB"
    );
    assert_eq!((server.psql(ROWS), states(dir)), ("1,2".into(), "pr-1:running".into()));
    assert!(list(dir)[0]["own_bytes"].as_u64().is_some_and(|bytes| bytes < 20 << 20), "{:?}", list(dir));

    let mut session = open_session(&server, "pr-1");
    branch(dir, &["reset", "pr-1", "--to-start"]);
    assert_ne!(session.run("SELECT;"), "00000");
    assert_eq!(query(&server, "pr-1", ROWS), "-1");
    branch(dir, &["reset", "pr-1"]);
    assert_eq!(query(&server, "pr-1", ROWS), "-2,-1");
    let log_in = |user| server.psql_command().args(["-U", user, "-c", "SELECT"]).output().expect("psql runs");
    let errors = ["app@pr-1", "dev@pr-1", "other@pr-1"].map(|user| String::from_utf8(log_in(user).stderr));
    let [app, dev, other] = errors.map(|error| error.expect("text"));
    assert_eq!([app, dev], ["", ""]);
    assert!(other.contains("permission denied for branch"), "{other}");

    branch(dir, &["drop", "pr-1"]);
    assert_refused(try_query(&server, "pr-1", ROWS), "does not exist");
    assert_eq!((states(dir), folder_count(dir)), (String::new(), 0));
    wait_until("the process is gone", || process_ids(dir).is_empty());
}

#[test]
fn a_branch_is_created_reset_and_dropped() {
    check_life_cycle(&[]);
}

#[test]
fn a_branch_is_created_reset_and_dropped_with_processes() {
    check_life_cycle(&["--processes"]);
}

#[test]
fn a_branch_starts_from_each_kind_of_target() {
    let home = DataDir::new("targets");
    let (server, dir) = (start_parent(&home, &[]), &home.0);
    server.psql("SELECT pg_switch_wal()");
    let time = server.psql("SELECT now()");
    let lsn = server.psql("INSERT INTO t VALUES (2); COMMIT; SELECT pg_current_wal_lsn()");
    server.psql("INSERT INTO t VALUES (3); COMMIT; SELECT pg_create_restore_point('p')");
    server.psql("INSERT INTO t VALUES (4)");
    run_redoubt(&["ctl", "snapshot", "create", "s"], dir).expect("a snapshot");
    server.psql("INSERT INTO t VALUES (5)");
    for (option, value, rows) in [
        ("--time", "0 seconds ago", "1,2,3,4,5"),
        ("--time", &*time, "1"),
        ("--lsn", &*lsn, "1,2"),
        ("--restore-point", "p", "1,2,3"),
        ("--snapshot", "s", "1,2,3,4"),
    ] {
        branch(dir, &["create", "b", option, value]);
        assert_eq!(query(&server, "b", ROWS), rows, "{option} {value}");
        branch(dir, &["drop", "b"]);
    }
}

#[test]
fn changes_that_are_scattered_over_a_large_table_reach_the_branch_in_few_files() {
    const DIGEST: &str = "SELECT count(*), sum(hashtext(wide::text)) FROM wide";
    let home = DataDir::new("scattered");
    let (server, dir) = (start_parent(&home, &["autovacuum=off", "redoubt.branch_cache_size=64MB"]), &home.0);
    server.psql(
        "CREATE TABLE wide (n int, m int, filler char(800) DEFAULT '') WITH (fillfactor = 10);
         INSERT INTO wide SELECT generate_series(1, 12000), 0",
    );
    // The first request may only wait for the backup that the server began at its start.
    for _ in 0..2 {
        run_redoubt(&["ctl", "backup", "create", "--full"], dir).expect("a base backup");
    }
    server.psql("UPDATE wide SET m = n WHERE n % 7 = 0");
    branch(dir, &["create", "b"]);
    assert_eq!(query(&server, "b", DIGEST), server.psql(DIGEST));
    let folders = fs::read_dir(dir.join("branches")).expect("listed").flatten();
    let changes = folders.flat_map(|folder| fs::read_dir(folder.path().join("data/origin/changes")));
    assert!((1..10).contains(&changes.flatten().count()), "the table has 24 parts");
}

#[test]
fn a_refused_command_says_why_and_changes_nothing() {
    let home = DataDir::new("refusals");
    let (server, dir) = (start_parent(&home, &["redoubt.max_branches=2"]), &home.0);
    let script = write_script(&home, "SELECT 1;\nSELECT 1 / min(n) FROM t;");
    branch(dir, &["create", "b", "--init", &script]);
    query(&server, "b", "INSERT INTO t VALUES (10)");
    server.psql("INSERT INTO t VALUES (0)");
    for (words, reason) in [
        (&["create", "b"][..], "branch \"b\" already exists"),
        (&["create", "../b"], "invalid branch name"),
        (&["create", &"b".repeat(64)], "invalid branch name"),
        (&["create", "c", "--time", "1 year ago"], "the archive covers"),
        (&["create", "c", "--time", "2999-01-01 00:00+00"], "the archive covers"),
        (&["create", "c", "--time", "2027-01-01 00:00"], "offset from UTC"),
        (&["create", "c", "--restore-point", "p"], "is not in the archive"),
        (&["create", "c", "--expires", "1 day ago"], "has already passed"),
        (&["create", "c", "--init", &script], "division by zero\nline 2 of the init script"),
        (&["create", "c", "--init", &script, "-d", "template1"], "init script in database \"template1\""),
        // The script would fail too, so the roles are checked before it runs.
        (
            &["create", "c", "--init", &script, "--allow", "public", "--allow", "nobody"],
            "role \"nobody\" does not exist",
        ),
        (&["reset", "b"], "division by zero"),
        (&["reset", "c"], "branch \"c\" does not exist"),
        (&["drop", "c"], "branch \"c\" does not exist"),
    ] {
        assert_refused(try_branch(dir, words), reason);
    }
    assert_eq!(
        (query(&server, "b", ROWS), states(dir), folder_count(dir)),
        ("1,10".into(), "b:running".into(), 1)
    );
    branch(dir, &["create", "c"]);
    assert_refused(try_branch(dir, &["create", "d"]), "redoubt.max_branches");

    assert_eq!(server.stop(), Some(0));
    assert_eq!(process_ids(dir), [""; 0]);
    assert_refused(try_branch(dir, &["create", "d"]), "no server is running");
    branch(dir, &["drop", "c"]);
    let server = start(dir, &["archive_mode=off"]);
    assert_refused(try_branch(dir, &["create", "d"]), "archive_mode = on");
    assert_eq!((query(&server, "b", ROWS), folder_count(dir)), ("1,10".into(), 1));
}
