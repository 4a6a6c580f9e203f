//! Tests a full disk: writes fail or can be cancelled, reads continue, and freeing space is enough to recover.

use crate::{CREATE_INCOMPRESSIBLE_DATA_SQL, TestFileSystem, wait_until};
use redoubt_conformance::{PsqlSession, Server, members, read_metrics, unused_port};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

const FILL_DISK_SQL: &str = "INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 2000);";
const SPILLING_QUERY: &str =
    "SET work_mem = 64; SELECT count(*) FROM (SELECT DISTINCT bytes FROM noise ORDER BY 1) sorted";

fn start(disk: &TestFileSystem, notice_s: u32, mode: &[&str]) -> Server {
    let notice = format!("redoubt.disk_full_notice_s={notice_s}");
    Server::start_with(
        &disk.0,
        unused_port(),
        &[mode, &["-c", &notice, "-c", "wal_consistency_checking="]].concat(),
    )
}

fn check_writes_fail_and_resume(disk: &TestFileSystem, mode: &[&str]) {
    let probed = redoubt_conformance::unused_metrics_port();
    let server =
        start(disk, 1, &[mode, &[&format!("-credoubt.metrics_address=127.0.0.1:{probed}")]].concat());
    let readiness = || {
        let (mut stream, mut answer) =
            (TcpStream::connect(("127.0.0.1", probed)).expect("it listens"), String::new());
        stream
            .write_all(b"GET /readyz HTTP/1.0\r\n\r\n")
            .and_then(|()| stream.read_to_string(&mut answer))
            .expect("an answer");
        answer
    };
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    server.psql("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 500)");
    server.psql("DELETE FROM t WHERE n < 500");
    let (mut early, mut session) = (PsqlSession::start(&server), PsqlSession::start(&server));
    assert_eq!(early.run("BEGIN; INSERT INTO t VALUES (1000);"), "00000");
    let filling = disk.fill_leaving_free(80 << 20);
    assert!(members::cluster_status(&disk.0)["troubles"].to_string().contains("nearly full"));
    assert_eq!(session.run(FILL_DISK_SQL), "53100");
    assert_eq!(early.run("COMMIT;"), "53100");
    let error = server.try_psql("INSERT INTO t VALUES (1001)").expect_err("no room");
    assert!(error.contains("HINT:  Free disk space"), "{error}");
    assert!(Server::read_log(&disk.0).contains("the disk is full; writes wait"));
    assert_eq!(server.psql("SET enable_seqscan = off; SELECT n FROM t ORDER BY n"), "500");
    assert_eq!(server.psql(SPILLING_QUERY), "1001");
    wait_until("probe, metric and status say so", || {
        readiness().ends_with("the disk is full\n")
            && read_metrics(probed, ["redoubt_disk_full"]) == Ok([1.0])
            && members::cluster_status(&disk.0)["writer"]["disk_full"] == true
    });
    drop(filling);
    wait_until("it is ready again", || readiness().contains(" 200 OK"));
    wait_until("writes resume", || session.run("INSERT INTO t VALUES (501);") == "00000");
    assert_eq!(server.stop(), Some(0));
    let server = start(disk, 1, mode);
    assert_eq!(server.psql("SELECT sum(n), (SELECT count(*) FROM ballast) FROM t"), "1001|0");
    server.assert_integrity();
}

#[test]
fn in_one_process() {
    TestFileSystem::with_size("1G").inspect(|disk| check_writes_fail_and_resume(disk, &[]));
}

#[test]
fn writes_fail_on_a_full_disk_and_resume_in_multi_process_mode() {
    TestFileSystem::with_size("3G").inspect(|disk| check_writes_fail_and_resume(disk, &["--processes"]));
}

#[test]
fn an_online_rewrite_does_not_begin_without_space_for_its_copy() {
    let Some(disk) = TestFileSystem::with_size("1G") else { return };
    let server = start(&disk, 1, &[]);
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    server.psql("INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 20)");
    let filling = disk.fill_leaving_free(100 << 20);
    let error = server.try_psql("REPACK (CONCURRENTLY) ballast").expect_err("no room");
    assert!(error.contains("not enough space on the disk"), "{error}");
    server.psql("INSERT INTO ballast VALUES ('')");
    drop(filling);
    server.psql("REPACK (CONCURRENTLY) ballast");
    assert_eq!(server.psql("SELECT count(*) FROM ballast"), "20021");
}

#[test]
fn a_blocked_write_can_be_interrupted() {
    let Some(disk) = TestFileSystem::with_size("1G") else { return };
    let server = start(&disk, 100, &[]);
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    let (_filling, mut session) = (disk.fill_leaving_free(0), PsqlSession::start(&server));
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(session.run(FILL_DISK_SQL), "57014"));
        wait_until("the disk is full", || {
            Server::read_log(&disk.0).contains("wait until space is freed") && writes_are_blocked(&server)
        });
        server.psql("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE query LIKE 'INSERT%'");
    });
    assert_eq!(server.stop(), Some(0));
}

fn writes_are_blocked(server: &Server) -> bool {
    let tried =
        server.try_psql("SET statement_timeout = 1500; BEGIN; INSERT INTO ballast VALUES (''); ROLLBACK");
    tried.is_err_and(|error| error.contains("statement timeout"))
}

#[test]
fn a_commit_in_doubt_is_not_acknowledged_and_the_server_starts_on_a_full_disk() {
    let Some(disk) = TestFileSystem::with_size("1G") else { return };
    let server = start(&disk, 1, &[]);
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    // Use a sequence, so that the next start has reserved values to skip.
    server.psql("CREATE SEQUENCE s");
    server.psql("DO $$ BEGIN FOR i IN 1..5 LOOP PERFORM nextval('s'); COMMIT; END LOOP; END $$");
    let (filling, mut acknowledged) = (disk.fill_leaving_free(0), 0);
    // This writes too little log for any of it to be sent before the commit.
    let insert = "INSERT INTO ballast SELECT bytes FROM noise LIMIT 50";
    let error = loop {
        match server.try_psql(insert) {
            Ok(_) => acknowledged += 50,
            Err(error) => break error,
        }
    };
    assert!(error.starts_with("FATAL:  a commit is not durable yet"), "{error}");
    server.kill();
    let server = start(&disk, 1, &[]);
    assert_eq!(server.psql("SELECT count(*) FROM ballast"), acknowledged.to_string());
    assert_eq!(server.psql("SELECT last_value FROM s"), "33");
    drop(filling);
    wait_until("writes resume", || server.try_psql(insert).is_ok());
    assert_eq!(server.psql("SELECT nextval('s')"), "34");
    server.assert_integrity();
}

fn check_freeing_space_resumes_writes(disk: &TestFileSystem, mode: &[&str], freeing: &str) {
    let server = start(disk, 1, mode);
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    let insert = "INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 10)";
    let _filling = disk.fill_leaving_free(500 << 20);
    while server.try_psql(insert).is_ok() {}
    assert!(Server::read_log(&disk.0).contains("the disk is full; writes wait"));
    // Leave less free space than one log chunk.
    let _reserve = disk.fill_leaving_free(12 << 20);
    server.psql(freeing);
    let refill = "SELECT pg_sleep(0.2); CREATE TABLE IF NOT EXISTS again AS SELECT bytes FROM noise, generate_series(1, 20)";
    wait_until("writes resume", || server.try_psql(refill).is_ok());
    assert_eq!(server.psql("SELECT count(*) FROM again JOIN noise USING (bytes)"), "20020");
    server.assert_integrity();
}

#[test]
fn drop_table_frees_space_in_single_process_mode() {
    TestFileSystem::with_size("2G")
        .inspect(|disk| check_freeing_space_resumes_writes(disk, &[], "DROP TABLE ballast;"));
}

#[test]
fn truncate_frees_space_in_multi_process_mode() {
    TestFileSystem::with_size("3G").inspect(|disk| {
        check_freeing_space_resumes_writes(disk, &["--processes"], "BEGIN; TRUNCATE ballast; COMMIT;")
    });
}

/// btrfs needs new space to overwrite a file, unless the file has copy-on-write turned off.
#[test]
fn a_server_on_btrfs_survives_a_disk_that_another_file_has_filled() {
    let Some(disk) = TestFileSystem::made_by("mkfs.btrfs -qf", "600M") else { return };
    let small = ["-credoubt.log_size=128MB", "-credoubt.shards=1"];
    let mut server = start(&disk, 1, &small);
    server.psql("CREATE TABLE t (s text)");
    for has_old_log_files in [false, true] {
        if has_old_log_files {
            assert_eq!(server.stop(), Some(0));
            // Release 0.6.0 made its files copy-on-write, as `cat` does.
            let copy = r#"find "$0" -name 'chunk-*' | while read -r f; do cat "$f" >"$f.new" && mv "$f.new" "$f"; done"#;
            assert!(Command::new("sh").args(["-c", copy]).arg(&disk.0).status().expect("sh runs").success());
            server = start(&disk, 1, &small);
        }
        let filling = disk.fill_leaving_free(0);
        let insert = "INSERT INTO t SELECT md5(random()::text) FROM generate_series(1, 10000)";
        while server.try_psql(insert).is_ok() {}
        assert_eq!(server.psql("SELECT count(*) % 10000 FROM t WHERE s <> 'later'"), "0");
        drop(filling);
        wait_until("writes resume", || server.try_psql("INSERT INTO t VALUES ('later')").is_ok());
    }
    server.assert_integrity();
}
