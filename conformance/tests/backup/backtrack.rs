//! Tests `redoubt backtrack`, which moves a cluster back and forth in time in place.

use crate::regions::start_standby;
use crate::{
    DataDir, archive_folder, query_restored, restore_error, run_redoubt, start, verify_archive, wait_until,
};
use redoubt_conformance::{PsqlSession, Server, redoubt_binary, unused_port};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

const ADD_ROWS_SQL: &str =
    "INSERT INTO t SELECT n, point(n, n % 7), repeat('x', 300) FROM generate_series(1001, 3000) n;
                    CREATE TABLE more AS TABLE t";

fn dump(server: &Server) -> String {
    let address = ["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres", "postgres"];
    let output = Command::new("pg_dump").args(address).output().expect("pg_dump comes with psql");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let by_index =
        server.psql("SET enable_seqscan = off; SELECT count(*) FROM t WHERE p <@ box '0,0,9999,9'");
    let text = String::from_utf8_lossy(&output.stdout);
    text.split_inclusive('\n').filter(|line| !line.contains("restrict ")).collect::<String>() + &by_index
}

/// Runs a backtrack, and returns the LSN that undoes it.
fn backtrack(dir: &Path, option: &str, value: &str) -> String {
    let said = run_redoubt(&["backtrack", option, value], dir).unwrap_or_else(|error| panic!("{error}"));
    parse_undo_lsn(&said)
}

fn parse_undo_lsn(output: &str) -> String {
    output.split_once("--lsn ").and_then(|(_, rest)| rest.split_whitespace().next()).expect(output).into()
}

fn check_backtrack_and_undo(mode: &[&str]) {
    let home = DataDir::new("backtrack");
    let server = start(&home.0, &[mode, &["--segment-pages=65536"]].concat());
    server.psql(
        "CREATE TABLE t (n int PRIMARY KEY, p point, filler text); CREATE INDEX ON t USING gist (p);
                 CREATE TABLE doomed AS SELECT generate_series(1, 3000); SELECT pg_switch_wal();
                 INSERT INTO t SELECT n, point(n, n % 7) FROM generate_series(1, 1000) n",
    );
    let (before, time) = (dump(&server), server.psql("SELECT now()"));
    for sql in ["DROP TABLE doomed; DELETE FROM t WHERE n % 3 = 0", "VACUUM t", ADD_ROWS_SQL] {
        server.psql(sql);
    }
    let after = dump(&server);
    let mut session = PsqlSession::start(&server);
    assert_eq!(session.run("SELECT;"), "00000");
    assert!(run_redoubt(&["backtrack"], &home.0).expect_err("no target").contains("required"));
    assert!(
        run_redoubt(&["backtrack", "--lsn", "1"], &home.0)
            .expect_err("too old")
            .contains("the archive covers")
    );
    assert_eq!(session.run("SELECT;"), "00000", "a refusal stops nothing");

    let forward = backtrack(&home.0, "--time", &time);
    assert!(dump(&server) == before);
    // The new rows go into pages that the abandoned timeline also used, and which this base backup must contain.
    run_redoubt(&["ctl", "backup", "create"], &home.0).expect("a base backup");
    server.psql(ADD_ROWS_SQL);
    run_redoubt(&["ctl", "snapshot", "create", "other"], &home.0).expect("a snapshot");
    let other = dump(&server);
    assert_eq!(server.stop(), Some(0));
    for (option, value, expected) in [("--lsn", &*forward, after), ("--snapshot", "other", other)] {
        backtrack(&home.0, option, value);
        let server = start(&home.0, mode);
        assert!(dump(&server) == expected, "{option}");
        assert_eq!(server.stop(), Some(0));
    }
    verify_archive(&home.0).expect("one log leads through it all");
    assert_eq!(query_restored(&home.0, &[], "SELECT count(*) FROM more"), "3000");
}

#[test]
fn backtrack_works_in_embedded_mode() {
    check_backtrack_and_undo(&[]);
}

#[test]
fn backtrack_and_undo_work_in_multi_process_mode() {
    check_backtrack_and_undo(&["--processes"]);
}

#[test]
fn an_interrupted_backtrack_is_never_visible() {
    let home = DataDir::new("interrupted");
    let server = start(&home.0, &["autovacuum=off"]);
    server.psql("CREATE TABLE t AS SELECT n, repeat('x', 1800) FROM generate_series(1, 10000) n");
    server.psql("SELECT pg_create_restore_point('p'); DELETE FROM t WHERE n % 2 = 0");
    assert_eq!(server.stop(), Some(0));
    let (there, standby) = start_standby(&home.0, &["--copies=1"]);
    let log = archive_folder(&home.0).join("log");
    let objects = || fs::read_dir(&log).expect("a folder").count();
    let is_torn = || crate::restore(&home.0, &[], &DataDir::new("whole").0).is_err();
    wait_until("a kill comes in time", || {
        let (before, mut command) = (objects(), Command::new(redoubt_binary()));
        command
            .args(["backtrack", "--name", "p", "-D"])
            .arg(&home.0)
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let mut child = command.spawn().expect("the binary starts");
        wait_until("it writes", || objects() >= before + 4);
        child.kill().and_then(|()| child.wait()).expect("it ends");
        // Unless its last two steps are in the archive, the backtrack has not written page 0.
        objects() <= before + 6 && is_torn()
    });
    assert!(restore_error(&home.0, &[]).contains("middle of a backtrack"));
    let end = crate::archive_objects(&archive_folder(&home.0), "log").pop().expect("an object");
    let name = end.file_name().and_then(|name| name.to_str()).expect("a name");
    let end = u64::from_str_radix(name.split('-').nth(1).expect("its end"), 16).expect("an LSN");
    let has_arrived = format!("SELECT pg_last_wal_receive_lsn() - '0/0' >= {end}");
    wait_until("the standby has half of it", || standby.try_psql(&has_arrived).as_deref() == Ok("t"));
    let whole = standby.psql("SELECT count(*) FROM t");
    // The count is 10000 if an earlier kill came too late.
    assert!(whole == "5000" || whole == "10000", "{whole}");
    let standby = start(&standby.kill(), &[]);
    let said = run_redoubt(&["ctl", "promote", "--allow-data-loss"], &there.0).expect("promoted");
    assert!(said.contains("an unfinished backtrack was ignored"), "{said}");
    assert_eq!(standby.psql("INSERT INTO t VALUES (0); SELECT count(*) - 1 FROM t"), whole);
    drop(standby);

    let said = Server::start_expecting_failure(&home.0, unused_port(), &[]).stderr;
    assert!(said.contains("a backtrack was interrupted"), "{said}");
    backtrack(&home.0, "--lsn", &parse_undo_lsn(&said));
    let server = start(&home.0, &[]);
    let rows = server.psql("SELECT count(*) FROM t");
    assert_eq!(rows, whole);
    backtrack(&server.kill(), "--name", "p");
    assert_eq!(start(&home.0, &[]).psql("SELECT count(*) FROM t"), "10000");
}
