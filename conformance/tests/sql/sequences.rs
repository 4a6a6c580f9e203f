//! Tests that a sequence never returns the same value twice, even across `kill -9`.

use redoubt_conformance::{PsqlSession, Server, scratch_dir};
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
        let (sql, is_block) = match (turn + client) % 3 {
            0 => ("SELECT nextval('s');", false),
            1 => ("BEGIN; SELECT nextval('s'); ROLLBACK;", true),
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
