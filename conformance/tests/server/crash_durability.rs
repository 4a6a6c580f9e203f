//! Tests that repeated `kill -9` under load loses no acknowledged transaction, and exposes no partial one.

use redoubt_conformance::acked_writes::{CREATE_ACKED_TABLE_SQL, WriteClients, assert_acked_writes_exist};
use redoubt_conformance::members::kill_with_sigkill;
use redoubt_conformance::{Server, report_skipped, scratch_dir, unused_port};
use std::process::Command;

const CLIENT_COUNT: u64 = 4;
const ROUNDS: u64 = 10;
/// The number of acknowledged transactions per client before the server is killed.
const COMMITS_BEFORE_KILL: u64 = 40;

/// Repeatedly kills a cluster under load. Its rows span several protection groups, and each start uses a different
/// number of shards.
fn check_survives_kills(name: &str, mode: &[&str], rounds: u64) {
    let dir = scratch_dir(name).join("data");
    let start = |more: &[&str]| Server::start_with(&dir, unused_port(), &[mode, more].concat());
    let server = start(&["--segment-pages", "1024", "-c", "redoubt.shards=3"]);
    server.psql(CREATE_ACKED_TABLE_SQL);
    kill(server);
    let mut noted = Vec::new();
    for turn in 0..rounds {
        let method = ["auto", "auto", "portable"][turn as usize % 3];
        let server = start(&[
            "-c",
            &format!("redoubt.shards={}", 2 + turn % 2),
            "-c",
            &format!("redoubt.io_method={method}"),
        ]);
        server.psql(&format!(
            "CREATE TABLE ballast_{turn} AS SELECT repeat('x', 1900) FROM generate_series(1, 2000)"
        ));
        server.psql(&format!("CREATE INDEX kept_{turn} ON kept (number)"));
        let clients = WriteClients::start(&server, CLIENT_COUNT, turn * 1_000_000);
        clients.wait_for_acks(CLIENT_COUNT * COMMITS_BEFORE_KILL, &server);
        kill(server);
        noted.extend(clients.finish());
        let server = start(&["-c", "redoubt.shards=1"]);
        assert_acked_writes_exist(&server, &noted, &format!("after round {turn}"));
        if turn + 1 == rounds {
            server.assert_integrity();
        }
        kill(server);
    }
    if !Server::read_log(&dir).contains("device=io_uring") {
        assert!(Server::read_log(&dir).contains("device=portable, because"), "io_uring is the default");
        report_skipped("kill -9 on io_uring", "the kernel refuses it");
    }
}

/// Sends `kill -9` to every process. The nodes are killed first, so that they are in the middle of their work.
fn kill(server: Server) {
    if server.dir.join("writer").exists() {
        // Pause the supervisor, which would shut the other processes down cleanly if it saw one exit.
        assert!(
            Command::new("kill")
                .args(["-STOP", &server.pid().to_string()])
                .status()
                .expect("kill runs")
                .success()
        );
        (1..=6).for_each(|node| kill_with_sigkill(&server.dir, &format!("node-{node}")));
        kill_with_sigkill(&server.dir, "writer");
    }
    server.kill();
}

#[test]
fn acknowledged_rows_survive_kill_9() {
    check_survives_kills("survival", &[], ROUNDS);
}

#[test]
fn acknowledged_rows_survive_kill_9_of_every_process() {
    check_survives_kills("survival-processes", &["--processes"], 3);
}
