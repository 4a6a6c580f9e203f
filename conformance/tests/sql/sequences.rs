//! Tests that a sequence never returns the same value twice, even across `kill -9`.

use crate::isolation::ExpectedOutcome::FinishesWith;
use crate::isolation::run_scenario;
use redoubt_conformance::{PsqlSession, Server, scratch_dir, unused_port};
use std::collections::HashMap;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

const CLIENT_COUNT: usize = 4;
const ROUNDS: usize = 6;
/// The total number of values that the clients receive before the server is killed.
const VALUES_BEFORE_KILL: u64 = 300;

/// Fetches sequence values until the server dies, some of them in transactions that are rolled back. A value counts
/// once the client has received the acknowledgement of its transaction's commit or rollback
/// (`docs/decisions/0016-sequences-are-durable-with-their-transaction.md`).
fn fetch_values(server: &Server, client: usize, taken: &AtomicU64) -> Vec<i64> {
    let mut session = PsqlSession::start(server);
    let mut values = Vec::new();
    for turn in 0.. {
        let (sql, is_block) = match (turn + client) % 5 {
            0 => ("SELECT nextval('s');", false),
            1 => ("BEGIN; SELECT nextval('s'); ROLLBACK;", true),
            2 => ("SELECT nextval('s') FROM generate_series(1, 50);", false),
            3 => ("BEGIN; SELECT nextval('s') FROM generate_series(1, 9); ROLLBACK;", true),
            _ => ("INSERT INTO t DEFAULT VALUES RETURNING id;", false),
        };
        let state = session.run(sql);
        if !is_block || state == "00000" {
            values.extend(session.last_output.iter().filter_map(|line| line.parse::<i64>().ok()));
        }
        taken.fetch_add(1, Ordering::Relaxed);
        if state != "00000" {
            break;
        }
    }
    values
}

#[test]
fn no_sequence_value_is_returned_twice_across_crashes() {
    let dir = scratch_dir("sequences").join("data");
    let server = Server::start(&dir);
    server.psql("CREATE SEQUENCE s; CREATE TABLE t (id bigint DEFAULT nextval('s'), x int)");
    drop(server);
    let mut seen: HashMap<i64, usize> = HashMap::new();
    for round in 0..ROUNDS {
        let server = Server::start(&dir);
        let taken = AtomicU64::new(0);
        let all = thread::scope(|scope| {
            let (server, taken) = (&server, &taken);
            let start = |client| scope.spawn(move || fetch_values(server, client, taken));
            let clients: Vec<_> = (0..CLIENT_COUNT).map(start).collect();
            while taken.load(Ordering::Relaxed) < VALUES_BEFORE_KILL {
                assert!(!clients.iter().all(|client| client.is_finished()), "{}", server.log_tail());
                thread::yield_now();
            }
            let killed = Command::new("kill").args(["-9", &server.pid().to_string()]).status();
            assert!(killed.expect("kill runs").success(), "{}", server.log_tail());
            let values = clients.into_iter().flat_map(|client| client.join().expect("the client thread"));
            values.collect::<Vec<i64>>()
        });
        for value in all {
            if let Some(before) = seen.insert(value, round) {
                panic!("{value} was handed out in round {before} and again in round {round}");
            }
        }
    }
    assert!(seen.len() as u64 >= ROUNDS as u64 * VALUES_BEFORE_KILL / 2, "only {} values", seen.len());
}

const TAKE_TEN_SQL: &str = "SELECT max(nextval('s')) FROM generate_series(1, 10)";

#[test]
fn values_that_were_logged_ahead_are_skipped_only_if_their_transaction_is_running_at_a_crash() {
    let dir = scratch_dir("sequences-ahead").join("data");
    let server = Server::start_with(&dir, unused_port(), &["-c", "max_prepared_transactions=1"]);
    let cases = [
        ("committed", "COMMIT", "11"),
        ("rolled_back", "ROLLBACK", "11"),
        ("undone", "ROLLBACK TO a", "11"),
        ("prepared", "PREPARE TRANSACTION 'p'", "11"),
        ("running", "SELECT", "34"),
    ];
    let _sessions = cases.map(|(name, end, _)| {
        server.psql(&format!("CREATE SEQUENCE {name}"));
        let (mut session, take) =
            (PsqlSession::start(&server), TAKE_TEN_SQL.replace("'s'", &format!("'{name}'")));
        assert_eq!(session.run(&format!("BEGIN; SAVEPOINT a; {take}; {end};")), "00000");
        let row = format!("SELECT last_value, log_cnt, pg_sequence_last_value('{name}') FROM {name}");
        for condition in ["", "WHERE ctid = '(0,1)'"] {
            assert_eq!(server.psql(&format!("{row} {condition}")), "10|23|10", "{name}");
        }
        session
    });
    server.psql("COMMIT PREPARED 'p'");
    let server = Server::start(&server.kill());
    for (name, _, next) in cases {
        assert_eq!(server.psql(&format!("SELECT nextval('{name}')")), next, "{name}");
    }
}

#[test]
fn values_that_were_logged_ahead_follow_other_sessions_and_changes_of_the_sequence() {
    let server = Server::start(&scratch_dir("sequences-shared").join("data"));
    server.psql("CREATE ROLE app");
    let take = |last| (0, TAKE_TEN_SQL, FinishesWith(last), None);
    let step = |session, sql, output| (session, sql, FinishesWith(output), None);
    let steps = [
        step(0, "BEGIN", ""),
        take("10"),
        step(1, "SELECT nextval('s')", "11"),
        take("21"),
        step(1, "SELECT setval('s', 5)", "5"),
        take("15"),
        step(0, "SAVEPOINT a; ALTER SEQUENCE s INCREMENT -2 MINVALUE -7 MAXVALUE 40 CYCLE", ""),
        take("13"),
        take("40"),
        step(0, "ROLLBACK TO a", ""),
        take("25"),
        step(0, "GRANT USAGE ON s TO app; SET ROLE app", ""),
        take("35"),
        step(0, "RESET ROLE; REVOKE USAGE ON s FROM app; SET ROLE app", ""),
        step(0, TAKE_TEN_SQL, "42501: permission denied for sequence s"),
        step(0, "ROLLBACK", ""),
        step(1, "SELECT nextval('s')", "36"),
    ];
    run_scenario("one sequence", &server, "CREATE SEQUENCE s", &steps);
}
