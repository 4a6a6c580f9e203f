//! Tests what else a restore brings back besides the pages, which commands are rejected, and what expires from the
//! archive.

use crate::{
    DataDir, archive_folder, count_backup_entries, list_backups, query_restored, restore, restore_error,
    run_redoubt, start, verify_archive, wait_until,
};
use redoubt_conformance::{Server, unused_port};
use std::fs;
use std::process::Command;

#[test]
fn a_restored_server_behaves_like_any_other() {
    let (home, second) = (DataDir::new("first"), DataDir::new("second"));
    // Each start advances the LSNs far beyond those of a new volume, and GiST stores LSNs in its pages.
    assert_eq!(start(&home.0, &[]).stop(), Some(0));
    let server = start(&home.0, &[]);
    server.psql("CREATE TABLE t (p point); CREATE INDEX ON t USING gist (p)");
    server.psql("INSERT INTO t SELECT point(n % 50, n / 50) FROM generate_series(1, 2000) n");
    server.psql("ALTER SYSTEM SET work_mem = '7MB'");
    let lsn = server.psql("SELECT pg_create_restore_point('p')");
    server.psql("ALTER SYSTEM SET work_mem = '9MB'");
    server.psql("SELECT pg_switch_wal()");
    assert_eq!(list_backups(&home.0)["restore_points"][0]["at"]["lsn"], lsn);
    restore(&home.0, &["--name", "p"], &second.0).expect("restored");
    let restored = start(&second.0, &[]);
    let points = "SET enable_seqscan = off; SET enable_bitmapscan = off; SELECT count(*) FROM t WHERE p <@ box '0,0,99,99'";
    assert_eq!(
        restored.psql(&format!("{points}; SHOW work_mem; SELECT pg_current_wal_lsn() > '{lsn}'")),
        "2000\n7MB\nt"
    );
    restored.psql("SELECT pg_switch_wal(); SET synchronous_commit = off; DELETE FROM t WHERE p[0] > 0");
    assert_eq!(restored.stop(), Some(0));
    assert_eq!(query_restored(&second.0, &[], points), "40");
}

#[test]
fn invalid_archive_and_restore_requests_are_rejected() {
    let home = DataDir::new("refusals");
    let other = ["-c", "archive_mode=on", "-c", "redoubt.archive_location=tape://shelf"];
    assert!(
        Server::start_expecting_failure(&home.0, unused_port(), &other)
            .stderr
            .contains("tape:// is not supported")
    );
    let server = start(&home.0, &["archive_mode=off"]);
    assert!(
        server.try_psql("SELECT pg_create_restore_point('p')").expect_err("off").contains("archive_mode")
    );
    assert!(restore_error(&server.kill(), &[]).contains("has no archive"));
    let server = start(&home.0, &[]);
    server.psql("CREATE ROLE guest; SELECT pg_switch_wal()");
    for (sql, error) in [
        ("SET ROLE guest; SELECT pg_create_restore_point('p')", "permission denied"),
        ("SELECT pg_create_restore_point(repeat('p', 64))", "value too long"),
    ] {
        assert!(server.try_psql(sql).expect_err(sql).contains(error), "{sql}");
    }
    for (target, error) in [
        (
            ["--time", "2001-02-03 04:05+01"],
            "2001-02-03 03:05:00.000000+00 cannot be restored; the archive covers 2",
        ),
        (["--time", "2999-02-03T04:05:06.7Z"], "2999-02-03 04:05:06.700000+00 cannot"),
        (["--time", "2999-02-03 04:05:06 -05:30"], "2999-02-03 09:35:06.000000+00 cannot"),
        (["--time", "2999-02-03 04:05:06"], "offset from UTC"),
        (["--lsn", "17"], "LSN 0/11 cannot"),
        (["--lsn", "FFFFFFFF/FFFFFFFF"], "the archive covers"),
        (["--name", "p"], "is not in the archive"),
        (["--name=p", "--lsn=1"], "cannot be used with"),
    ] {
        let said = restore_error(&home.0, &target);
        assert!(said.contains(error), "{target:?}: {said}");
    }
    assert!(restore(&home.0, &[], &home.0).expect_err("in use").contains("is not empty"));
}

#[test]
fn a_copied_directory_gets_an_archive_of_its_own() {
    let home = DataDir::new("copied");
    let [copy, archive] = ["copy", "archive"].map(|name| home.0.with_file_name(name));
    let location = format!("redoubt.archive_location={}", archive.display());
    let run = |dir, sql: &str| {
        let server = start(dir, &[&location]);
        server.psql(&format!("SELECT pg_switch_wal(); {sql}"));
        assert_eq!(server.stop(), Some(0));
    };
    run(&home.0, "CREATE TABLE t (who text)");
    assert!(Command::new("cp").arg("-r").args([&home.0, &copy]).status().expect("cp runs").success());
    run(&home.0, "INSERT INTO t VALUES ('original')");
    run(&copy, "INSERT INTO t VALUES ('copy')");
    assert!(restore_error(&archive, &[]).contains("several volumes"));
    assert_eq!(query_restored(&archive_folder(&home.0), &[], "TABLE t"), "original");
    assert_eq!(query_restored(&archive_folder(&copy), &[], "TABLE t"), "copy");
}

#[test]
fn archive_size_and_age_limits_are_enforced_but_snapshots_are_kept() {
    let home = DataDir::new("bounded");
    let server = start(&home.0, &["redoubt.archive_size=16MB"]);
    server.psql(
        "CREATE TABLE t AS SELECT 0 n, string_agg(sha512((n * 99 + m)::text::bytea), '') AS bytes
                 FROM generate_series(1, 200) n, generate_series(1, 25) m GROUP BY n",
    );
    server.psql("SELECT pg_create_restore_point('first')");
    let snapshot = |verb, name| run_redoubt(&["ctl", "snapshot", verb, name], &home.0);
    server.psql("SELECT redoubt_snapshot('kept')");
    snapshot("create", "dropped").expect("a snapshot");
    for (sql, error) in [
        ("SELECT redoubt_snapshot('dropped')", "already exists"),
        ("SELECT redoubt_snapshot('../log')", "a snapshot name"),
        ("CREATE ROLE plain; SET ROLE plain; SELECT redoubt_snapshot('mine')", "permission denied"),
    ] {
        assert!(server.try_psql(sql).expect_err(sql).contains(error), "{sql}");
    }
    assert!(snapshot("create", "kept").expect_err("twice").contains("already exists"));
    assert!(snapshot("drop", "../log").expect_err("a path").contains("a snapshot name"));
    let mut rounds = 0;
    wait_until("the oldest part goes", || {
        // Each round writes 320 kB of log.
        server.psql("UPDATE t SET n = n + 1; COMMIT; SELECT pg_switch_wal()");
        server.psql("VACUUM t");
        rounds += 1;
        count_backup_entries(&home.0, "restore_points") == 0
    });
    assert!(
        rounds >= 10 && count_backup_entries(&home.0, "base_backups") >= 2,
        "{rounds} rounds: {:#}",
        list_backups(&home.0)
    );
    // The archive's size is checked each time it has grown by 1/32 of the limit.
    wait_until("it is within its size", || {
        list_backups(&home.0)["bytes"].as_u64() <= Some(33 << 19)
            || count_backup_entries(&home.0, "base_backups") == 2
    });
    assert!(restore_error(&home.0, &["--name", "first"]).contains("is not in the archive"));
    let status = redoubt_conformance::members::cluster_status(&home.0);
    assert!(status["warnings"].to_string().contains("archive_retention"), "{status:#}");
    assert!(Server::read_log(&home.0).contains("because the archive exceeds redoubt.archive_size"));
    assert_eq!(server.stop(), Some(0));
    verify_archive(&home.0).expect("what is left is whole");
    let oldest = list_backups(&home.0)["windows"][0]["from"]["time"].clone();
    let rows = &format!("SELECT count(*), count(DISTINCT n), min(n) < {rounds} FROM t");
    assert_eq!(query_restored(&home.0, &["--time", oldest.as_str().expect("a time")], rows), "200|1|t");

    let server = start(&home.0, &["redoubt.archive_retention=1s", "autovacuum=off"]);
    server.psql("CREATE TABLE news ()");
    let log = archive_folder(&home.0).join("log");
    wait_until("one base backup is left, and hardly any log", || {
        count_backup_entries(&home.0, "base_backups") == 1
            && fs::read_dir(&log).expect("a folder").count() < 10
    });
    assert_eq!(server.stop(), Some(0));
    assert_eq!(query_restored(&home.0, &[], rows), "200|1|f");

    snapshot("drop", "dropped").expect("dropped");
    assert!(restore_error(&home.0, &["--snapshot", "dropped"]).contains("does not exist"));
    assert_eq!(query_restored(&home.0, &["--snapshot", "kept"], "SELECT count(*), max(n) FROM t"), "200|0");
    let (snapshots, moved) = (archive_folder(&home.0).join("snapshots"), home.0.with_file_name("moved"));
    fs::rename(snapshots.join("kept"), &moved).expect("moved");
    assert_eq!(fs::read_dir(snapshots).expect("a folder").count(), 0);
    fs::remove_dir_all(&home.0).expect("removed");
    verify_archive(&moved).expect("a snapshot needs nothing else");
    for name in ["one", "two"] {
        std::fs::create_dir_all(moved.join("snapshots")).expect("a folder");
        let interrupted = home.0.with_file_name(name);
        crate::copy_dir(&moved, &interrupted);
        std::fs::remove_dir_all(interrupted.join("bases")).expect("its manifest");
        std::fs::rename(interrupted, moved.join("snapshots").join(name)).expect("moved");
    }
    assert_eq!(verify_archive(&moved).expect_err("both are named").matches("is unfinished").count(), 2);
}

#[test]
fn init_archive_applies_only_to_a_new_directory() {
    let mode_after = |dir: &std::path::Path, words: &str| {
        let words: Vec<_> = words.split_whitespace().collect();
        let server = redoubt_conformance::Server::start_with(dir, redoubt_conformance::unused_port(), &words);
        let mode = server.psql("SHOW archive_mode");
        assert_eq!(server.stop(), Some(0));
        mode
    };
    for (first, second, mode) in [
        ("--init-archive", "", "on"),
        ("--processes --init-archive", "--processes", "on"),
        ("", "--init-archive", "off"),
    ] {
        let home = DataDir::new("initial");
        assert_eq!([mode_after(&home.0, first), mode_after(&home.0, second)], [mode; 2], "{first}");
    }
}
