//! Tests branches on a small disk of their own.

use crate::{CREATE_INCOMPRESSIBLE_DATA_SQL, TestFileSystem};
use redoubt_conformance::{Server, unused_port};
use std::fs;
use std::process::Command;

/// Runs SQL on the branch `b`, and returns its output followed by its errors.
fn query_branch(server: &Server, sql: &str) -> String {
    let output =
        server.psql_command().args(["-Atq", "-U", "postgres@b", "-c", sql]).output().expect("psql runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn a_branch_that_fills_the_disk_stops_before_its_parent() {
    let Some(disk) = TestFileSystem::with_size("1G") else { return };
    let server = Server::start_with(&disk.0, unused_port(), &["--copies=1", "-carchive_mode=on"]);
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    server.psql("SELECT redoubt_create_branch('b')");
    let on_branch = |sql: &str| query_branch(&server, sql);
    let _filling = disk.fill_leaving_free(250 << 20);
    let ended = on_branch("INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 2000)");
    assert!(ended.contains("connection"), "{ended}");
    assert!(Server::read_log(&disk.0).contains("branch \"b\" cannot run"), "{}", server.log_tail());
    server.psql("INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 5)");
    server.psql("SELECT redoubt_reset_branch('b', true)");
    assert_eq!(on_branch("SELECT count(*) FROM ballast"), "0\n");

    server.psql("ALTER SYSTEM SET redoubt.branch_disk_reserve = '2GB'");
    server.psql("SELECT pg_reload_conf()");
    let refusal = server.try_psql("SELECT redoubt_create_branch('c')").expect_err("no space");
    assert!(
        refusal.contains("2048 MB are reserved") && refusal.contains("redoubt.branch_disk_reserve"),
        "{refusal}"
    );
}

#[test]
fn the_past_of_a_branch_does_not_fill_the_disk() {
    let Some(disk) = TestFileSystem::with_size("1G") else { return };
    // The parent's limit suits its own archive, which may be elsewhere.
    let words = ["--copies=1", "-carchive_mode=on", "-credoubt.archive_size=100GB"];
    let server = Server::start_with(&disk.0, unused_port(), &words);
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    server.psql("SELECT redoubt_create_branch('b')");
    // The reserve is an eighth of the disk, so the branch has about 180 MB, and writes 240 MB of log.
    let _filling = disk.fill_leaving_free(300 << 20);
    for round in 0..60 {
        let sql = "TRUNCATE ballast; INSERT INTO ballast SELECT bytes FROM noise, generate_series(1, 4)";
        assert_eq!(query_branch(&server, sql), "", "round {round}\n{}", server.log_tail());
    }
    assert_eq!(query_branch(&server, "SELECT count(*) FROM ballast FOR SYSTEM_TIME AS OF now()"), "4004\n");
}

#[test]
fn a_branch_copies_nothing_from_another_mount_of_its_disk() {
    let Some(disk) = TestFileSystem::with_size("1G") else { return };
    let (dir, archive) = (disk.0.join("data"), disk.0.join("archive"));
    fs::create_dir(&archive).expect("made");
    let mounted = Command::new("mount").arg("--bind").args([&archive, &archive]).status();
    assert!(mounted.expect("mount runs").success());
    let location = format!("-credoubt.archive_location={}", archive.display());
    let server = Server::start_with(&dir, unused_port(), &["--copies=1", "-carchive_mode=on", &location]);
    server.psql(CREATE_INCOMPRESSIBLE_DATA_SQL);
    server.psql("SELECT redoubt_create_branch('b')");
    assert_eq!(query_branch(&server, "SELECT count(*) FROM noise"), "1001\n");
    assert_eq!(server.psql("SELECT shared_bytes > 0 FROM redoubt_branches()"), "t");
}
