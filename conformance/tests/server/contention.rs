//! Tests many sessions that contend for the same rows.

use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{Server, pgbench_path, project_path, scratch_dir, unused_port};
use std::process::Command;

/// Checks that data stays consistent under heavy row contention. It uses more clients than admission control lets wait
/// for locks on a machine with few cores.
#[test]
fn data_stays_consistent_under_row_contention() {
    let server = Server::start_with(
        &scratch_dir("contention").join("data"),
        unused_port(),
        &["-c", "max_connections=200"],
    );
    for load in ["hot-row", "queue"] {
        let path = |part: &str| project_path(format!("bench/loads/{load}/{part}.sql"));
        let run = |part| server.psql(&std::fs::read_to_string(path(part)).expect("a script"));
        run("setup");
        let mut clients = Command::new(pgbench_path());
        clients.args(["-n", "-M", "prepared", "-c", "100", "-t", "6", "-h", "127.0.0.1", "-U", "postgres"]);
        clients.args(["-p", &server.port.to_string(), "-f"]).arg(path("transaction")).arg("postgres");
        let output = clients.output().expect("pgbench runs");
        assert!(String::from_utf8_lossy(&output.stdout).contains("processed: 600/600"), "{output:?}");
        assert_eq!(run("check"), "");
    }
}

#[test]
fn connections_may_outnumber_the_soft_limit_of_open_files() {
    let (dir, port) = (scratch_dir("open-files").join("data"), unused_port());
    let (start, mut shell) =
        (Server::command(&dir, port, &["-c", "max_connections=200"]), Command::new("sh"));
    shell.args(["-c", "ulimit -Sn 128 && exec \"$@\"", "sh"]).arg(start.get_program()).args(start.get_args());
    let server = Server::start_from_command(shell, &dir, port);
    let _open = Vec::from_iter((0..150).map(|_| RawClient::open_session(port)));
    assert_eq!(server.psql("SELECT 1"), "1");
}

#[test]
fn connections_cannot_use_up_the_file_descriptors_that_storage_needs() {
    let (dir, port) = (scratch_dir("descriptors").join("data"), unused_port());
    let (start, mut shell) = (
        Server::command(&dir, port, &["--copies=1", "-credoubt.shards=1", "-cmax_connections=500"]),
        Command::new("sh"),
    );
    shell.args(["-c", "ulimit -n 256 && exec \"$@\"", "sh"]).arg(start.get_program()).args(start.get_args());
    let server = Server::start_from_command(shell, &dir, port);
    let mut session = redoubt_conformance::PsqlSession::start(&server);
    assert_eq!(session.run("CREATE TABLE t (x uuid[]);"), "00000");
    let _idle = Vec::from_iter((0..256).map(|_| std::net::TcpStream::connect(("127.0.0.1", port))));
    // This insert makes the log open more files.
    let fill = "INSERT INTO t SELECT array_agg(gen_random_uuid()) FROM generate_series(1, 3000000) n GROUP BY n / 100;";
    assert_eq!(session.run(fill), "00000");
}
