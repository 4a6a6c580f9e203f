//! Tests pgbench: every workload, protocol and client count runs without errors, the balances agree, and a kill under
//! load loses nothing.

use redoubt_conformance::acked_writes::{CREATE_ACKED_TABLE_SQL, WriteClients, assert_acked_writes_exist};
use redoubt_conformance::{Server, pgbench_path, scratch_dir, unused_port};
use std::process::{Command, Stdio};

/// A query for the total balances of pgbench's four tables, which the TPC-B workload keeps equal.
const BALANCES_QUERY: &str = "SELECT (SELECT sum(abalance) FROM pgbench_accounts), \
     (SELECT sum(tbalance) FROM pgbench_tellers), (SELECT sum(bbalance) FROM pgbench_branches), \
     (SELECT coalesce(sum(delta), 0) FROM pgbench_history)";

fn pgbench_command(server: &Server, arguments: &[&str]) -> Command {
    let mut command = Command::new(pgbench_path());
    command.args(["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres"]);
    command.args(arguments).arg("postgres");
    command
}

/// Runs pgbench to completion, and asserts that it succeeds.
fn run(server: &Server, arguments: &[&str]) -> String {
    let output = pgbench_command(server, arguments).output().expect("pgbench starts");
    let (text, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "pgbench {arguments:?}\n{text}{errors}\n{}", server.log_tail());
    text.into_owned()
}

fn balances(server: &Server) -> Vec<String> {
    server.psql(BALANCES_QUERY).split('|').map(str::to_string).collect()
}

#[test]
fn every_workload_protocol_and_client_count_succeeds() {
    let server = Server::start(&scratch_dir("pgbench").join("data"));
    run(&server, &["-i", "-q", "-s", "2", "-I", "dtGvpf"]);
    run(&server, &["-i", "-q", "-s", "2", "--foreign-keys"]);
    assert_eq!(server.psql("SELECT count(*) FROM pgbench_accounts"), "200000");
    let (mut expected_history, mut only_accounts) = (0, 0);
    for (load, changes) in [(&["-b", "tpcb-like"], true), (&["-b", "select-only"], false)] {
        for protocol in ["simple", "extended", "prepared"] {
            for clients in [1, 8, 32] {
                let (clients_text, count) = (clients.to_string(), (160 / clients).to_string());
                let mut arguments = vec!["-n", "-M", protocol, "-c", &clients_text, "-t", &count];
                arguments.extend(load);
                let text = run(&server, &arguments);
                assert!(text.contains("number of failed transactions: 0 "), "{text}");
                expected_history += if changes { 160 } else { 0 };
            }
        }
    }
    let sums = balances(&server);
    assert!(sums.iter().all(|sum| *sum == sums[0]), "{sums:?}");
    for protocol in ["simple", "extended", "prepared"] {
        run(&server, &["-n", "-N", "-M", protocol, "-c", "8", "-t", "20"]);
        only_accounts += 160;
    }
    let sums = balances(&server);
    assert_eq!(sums[0], sums[3], "after -N accounts and history agree: {sums:?}");
    let history: u32 = server.psql("SELECT count(*) FROM pgbench_history").parse().expect("a number");
    assert_eq!(history, expected_history + only_accounts);
    server.psql("VACUUM ANALYZE");
    assert_eq!(balances(&server), sums);
    assert_eq!(server.psql("SELECT count(*) FROM pgbench_accounts"), "200000");
}

#[test]
fn no_concurrent_increment_through_a_semi_join_is_lost() {
    for (name, mode) in [("increments", &[][..]), ("increments-processes", &["--processes"])] {
        let home = scratch_dir(name);
        let server = Server::start_with(&home.join("data"), unused_port(), mode);
        server.psql(
            "CREATE TABLE a (id int PRIMARY KEY, n int); CREATE TABLE m (team int, id int); CREATE INDEX ON m (team);
             INSERT INTO a SELECT i, 0 FROM generate_series(0, 4999) i; INSERT INTO m SELECT id / 2, id FROM a; ANALYZE a, m",
        );
        let script = home.join("increment.sql");
        std::fs::write(&script, "UPDATE a SET n = n + 1 WHERE id IN (SELECT id FROM m WHERE team = 0)")
            .expect("the scratch directory is writable");
        run(&server, &["-n", "-c", "4", "-t", "250", "-f", &script.to_string_lossy()]);
        assert_eq!(server.psql("SELECT array_agg(n) FROM a WHERE n > 0"), "{1000,1000}", "{name}");
    }
}

/// Kills the server under TPC-B, while four more clients record each row that was acknowledged.
#[test]
fn balances_agree_after_kill_9() {
    const ROUNDS: u64 = 20;
    const CLIENT_COUNT: u64 = 4;
    const COMMITS_BEFORE_KILL: u64 = 25;
    /// The number of pgbench transactions that must have committed before the other clients start.
    const PGBENCH_COMMITS_BEFORE_KILL: u64 = 50;
    let dir = scratch_dir("pgbench-kills").join("data");
    let server = Server::start(&dir);
    run(&server, &["-i", "-q", "-s", "1"]);
    server.psql(CREATE_ACKED_TABLE_SQL);
    drop(server);
    let mut noted = Vec::new();
    let mut history = 0;
    for turn in 0..ROUNDS {
        let server = Server::start(&dir);
        let protocol = ["simple", "extended", "prepared"][turn as usize % 3];
        let mut load = pgbench_command(&server, &["-n", "-M", protocol, "-c", "8", "-T", "600"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("pgbench starts");
        // The kill must happen while pgbench is running transactions, not while it is connecting.
        while history_row_count(&server) < history + PGBENCH_COMMITS_BEFORE_KILL {
            assert!(load.try_wait().expect("pgbench can be asked").is_none(), "pgbench gave up");
        }
        let clients = WriteClients::start(&server, CLIENT_COUNT, turn * 1_000_000);
        clients.wait_for_acks(CLIENT_COUNT * COMMITS_BEFORE_KILL, &server);
        server.kill();
        noted.extend(clients.finish());
        load.wait().expect("pgbench ends when its server is gone");
        let server = Server::start(&dir);
        let when = format!("after kill {turn}");
        assert_acked_writes_exist(&server, &noted, &when);
        let sums = balances(&server);
        assert!(sums.iter().all(|sum| *sum == sums[0]), "{when}: {sums:?}");
        let rows = history_row_count(&server);
        assert!(
            rows >= history + PGBENCH_COMMITS_BEFORE_KILL,
            "{when}: history went from {history} rows to {rows}"
        );
        history = rows;
    }
}

fn history_row_count(server: &Server) -> u64 {
    server.psql("SELECT count(*) FROM pgbench_history").parse().expect("a number")
}
