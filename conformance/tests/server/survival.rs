//! A row survives: `kill -9` under load, again and again, loses nothing that was acknowledged and
//! shows nothing that was not whole.

use redoubt_conformance::members::kill_9;
use redoubt_conformance::noting::{NOTED_TABLE, NotingClients, check_noted};
use redoubt_conformance::{Server, say_skipped, scratch_dir, unused_port};
use std::process::Command;

const CLIENTS: u64 = 4;
const ROUNDS: u64 = 10;
/// Acknowledged transactions per client before the server is killed.
const BEFORE_KILL: u64 = 40;

/// Kills a cluster under load, which has another number of shards at every start and its rows in several groups.
fn survive(name: &str, mode: &[&str], rounds: u64) {
    let dir = scratch_dir(name).join("data");
    let start = |more: &[&str]| Server::start_with(&dir, unused_port(), &[mode, more].concat());
    let server = start(&["--segment-pages", "1024", "-c", "redoubt.shards=3"]);
    server.psql(NOTED_TABLE);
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
        let clients = NotingClients::start(&server, CLIENTS, turn * 1_000_000);
        clients.wait_for(CLIENTS * BEFORE_KILL, &server);
        kill(server);
        noted.extend(clients.finish());
        let server = start(&["-c", "redoubt.shards=1"]);
        check_noted(&server, &noted, &format!("after round {turn}"));
        if turn + 1 == rounds {
            server.assert_integrity();
        }
        kill(server);
    }
    if !Server::log(&dir).contains("device=io_uring") {
        assert!(Server::log(&dir).contains("device=portable, because"), "io_uring is the default");
        say_skipped("kill -9 on io_uring", "the kernel refuses it");
    }
}

/// `kill -9` of every process. The nodes go first, so that they are in the middle of their work.
fn kill(server: Server) {
    if server.dir.join("writer").exists() {
        // Their owner would stop the others in good order if it saw one end too early.
        assert!(
            Command::new("kill")
                .args(["-STOP", &server.pid().to_string()])
                .status()
                .expect("kill runs")
                .success()
        );
        (1..=6).for_each(|node| kill_9(&server.dir, &format!("node-{node}")));
        kill_9(&server.dir, "writer");
    }
    server.kill();
}

#[test]
fn acknowledged_rows_survive_kill_9() {
    survive("survival", &[], ROUNDS);
}

#[test]
fn and_that_of_every_process() {
    survive("survival-processes", &["--processes"], 3);
}
