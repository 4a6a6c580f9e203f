//! Tests the I/O backends (devices) of storage nodes: each gives the same results, including when the kernel blocks
//! io_uring, and the log reports which one is in use.

use redoubt_conformance::{Server, redoubt_binary, scratch_dir, unused_port};
use std::path::Path;
use std::process::Command;

const FALLBACK_MESSAGE: &str = "device=portable, because io_uring is refused: Operation not permitted";

/// Returns a `redoubt start` command for which the kernel blocks io_uring.
fn command_without_io_uring(dir: &Path, port: u16, arguments: &[&str]) -> Command {
    let plain = Server::command(dir, port, arguments);
    let mut command = Command::new(env!("CARGO_BIN_EXE_without_io_uring"));
    command.arg(plain.get_program()).args(plain.get_args());
    command
}

fn start_without_io_uring(dir: &Path) -> Server {
    let port = unused_port();
    Server::start_from_command(
        command_without_io_uring(dir, port, &["-c", "redoubt.io_method=auto"]),
        dir,
        port,
    )
}

/// Returns the log lines that report the device in use, one for each start.
fn device_log_lines(dir: &Path) -> Vec<String> {
    Server::read_log(dir).lines().filter(|line| line.contains("device=")).map(str::to_owned).collect()
}

/// Inserts rows, and changes some of them in a transaction that is rolled back.
fn load_test_data(server: &Server) {
    server.psql("CREATE TABLE t (k int PRIMARY KEY, v text)");
    server.psql("INSERT INTO t SELECT g, repeat(g::text, 20) FROM generate_series(1, 5000) g");
    server.psql("UPDATE t SET v = v || '!' WHERE k % 7 = 0; DELETE FROM t WHERE k % 11 = 0");
    server.psql("BEGIN; DELETE FROM t WHERE k < 4000; ROLLBACK");
}

fn query_results(server: &Server) -> Vec<String> {
    let ask = |sql| server.psql(sql);
    [
        "SELECT count(*), sum(k), sum(length(v)) FROM t",
        "SELECT v FROM t WHERE k = 4998",
        "SELECT count(*) FROM t WHERE v LIKE '%!'",
    ]
    .map(ask)
    .to_vec()
}

#[test]
fn results_are_the_same_when_io_uring_is_blocked() {
    let plain_dir = scratch_dir("devices-plain").join("data");
    let plain = Server::start(&plain_dir);
    load_test_data(&plain);
    let expected = query_results(&plain);
    drop(plain);

    let dir = scratch_dir("devices-refused").join("data");
    let server = start_without_io_uring(&dir);
    load_test_data(&server);
    assert_eq!(query_results(&server), expected);
    server.kill();
    let server = start_without_io_uring(&dir);
    assert_eq!(query_results(&server), expected, "after kill -9");
    server.psql("INSERT INTO t VALUES (0, 'written without a ring')");
    let status =
        Command::new(redoubt_binary()).args(["ctl", "status", "-D"]).arg(&dir).output().expect("it runs");
    let status = String::from_utf8_lossy(&status.stdout);
    let culprits = ["under a seccomp profile", "kernel.io_uring_disabled"];
    assert!(culprits.iter().any(|culprit| status.contains(culprit)), "{status}");
    server.kill();
    let lines = device_log_lines(&dir);
    assert_eq!(lines.len(), 2, "one line a start: {lines:?}");
    assert!(lines.iter().all(|line| line.contains(FALLBACK_MESSAGE)), "{lines:?}");

    // Data written through one device can be read through another.
    let server = Server::start(&dir);
    assert_eq!(server.psql("SELECT v FROM t WHERE k = 0"), "written without a ring");
    server.psql("DELETE FROM t WHERE k = 0");
    assert_eq!(query_results(&server), expected, "opened by the device of this machine");
    let lines = device_log_lines(&dir);
    assert_eq!(lines.len(), 3, "{lines:?}");
    assert!(!lines[2].contains("Operation not permitted"), "nothing is refused now: {lines:?}");
}

#[test]
fn the_io_method_can_be_selected() {
    let dir = scratch_dir("devices-portable").join("data");
    let server = Server::start_with(&dir, unused_port(), &["-c", "redoubt.io_method=portable"]);
    assert_eq!(server.psql("SHOW redoubt.io_method"), "portable");
    drop(server);
    let lines = device_log_lines(&dir);
    assert!(matches!(&lines[..], [line] if line.ends_with("device=portable")), "{lines:?}");
}

#[test]
fn an_unavailable_device_gives_a_one_line_error() {
    let dir = scratch_dir("devices-forced").join("data");
    let output = command_without_io_uring(&dir, unused_port(), &["-c", "redoubt.io_method=glommio"])
        .output()
        .expect("it starts");
    assert!(!output.status.success());
    let said = String::from_utf8_lossy(&output.stderr);
    let expected = "redoubt: redoubt.io_method is glommio, but io_uring is refused: Operation not permitted";
    assert!(said.starts_with(expected) && said.lines().count() == 1, "{said}");
    assert!(!dir.exists(), "nothing may be made for it");
}
