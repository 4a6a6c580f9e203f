//! Tests prepared transactions: their changes and locks survive `kill -9`, and only permitted sessions can finish them.

use super::{query_summary, response_summary, send_query, start, wait_until};
use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{Server, unused_port};

const ENABLE_TWO_PHASE_ARGS: &[&str] = &["-cmax_prepared_transactions=4"];

fn crash_and_restart(server: Server) -> Server {
    Server::start_with(&server.kill(), unused_port(), ENABLE_TWO_PHASE_ARGS)
}

#[track_caller]
fn check_steps(server: &Server, steps: &[(&str, &str)]) {
    let client = &mut RawClient::open_session(server.port);
    for (sql, expected) in steps {
        assert_eq!(query_summary(client, sql), *expected, "{sql}");
    }
}

#[test]
fn prepared_transactions_keep_changes_and_locks_across_crashes() {
    let mut server = start("2pc-crash", ENABLE_TWO_PHASE_ARGS);
    server.psql(
        "CREATE TABLE t (a int PRIMARY KEY, b int); INSERT INTO t SELECT generate_series(1, 2000), 0;
         CREATE TABLE child (a int REFERENCES t); CREATE TABLE doomed (); CREATE TABLE x (a int); CREATE TABLE y (a int)",
    );
    server.psql(
        "BEGIN; UPDATE t SET b = 1 WHERE a = 1; SAVEPOINT s; DELETE FROM t WHERE a = 4; ROLLBACK TO s;
         INSERT INTO child VALUES (2); SELECT FROM t WHERE a > 10 FOR SHARE; SELECT pg_advisory_xact_lock(5);
         CREATE TABLE made AS SELECT 7; DROP TABLE doomed; PREPARE TRANSACTION 'kept';
         BEGIN ISOLATION LEVEL SERIALIZABLE; TABLE x; INSERT INTO y VALUES (1); PREPARE TRANSACTION 'skew';
         BEGIN; INSERT INTO x VALUES (8); PREPARE TRANSACTION 'undone';
         BEGIN; INSERT INTO x VALUES (9); PREPARE TRANSACTION 'done'",
    );
    let mut open = RawClient::open_session(server.port);
    query_summary(&mut open, "BEGIN; DELETE FROM t WHERE a = 3");
    check_steps(&server, &[("COMMIT PREPARED 'done'", ""), ("ROLLBACK PREPARED 'undone'", "")]);
    for _ in 0..3 {
        check_steps(
            &server,
            &[
                ("SELECT gid FROM pg_prepared_xacts", "kept skew"),
                ("SELECT b FROM t WHERE a = 1; TABLE x; TABLE made", "0 9 42P01"),
                // The foreign key's lock must follow the row to its new version.
                ("UPDATE t SET b = b + 1 WHERE a = 2", ""),
                ("VACUUM t", ""),
                ("SET lock_timeout = 20", ""),
                ("SELECT a FROM t WHERE a <> 3 ORDER BY a FOR UPDATE SKIP LOCKED", "4 5 6 7 8 9 10"),
                ("TABLE doomed", "55P03"),
                ("SELECT pg_try_advisory_lock(5)", "f"),
                ("BEGIN ISOLATION LEVEL SERIALIZABLE; TABLE y; INSERT INTO x VALUES (1); COMMIT", "40001"),
            ],
        );
        server = crash_and_restart(server);
    }
    let outcome = [
        ("SELECT b FROM t WHERE a <= 4 ORDER BY a FOR UPDATE NOWAIT", "1 3 0 0"),
        ("TABLE made; TABLE child; TABLE y; TABLE pg_prepared_xacts; TABLE doomed", "7 2 42P01"),
    ];
    check_steps(
        &server,
        &[("TABLE made", "42P01"), ("COMMIT PREPARED 'kept'", ""), ("ROLLBACK PREPARED 'skew'", "")],
    );
    check_steps(&server, &outcome);
    check_steps(&crash_and_restart(server), &outcome);
}

#[test]
fn waiters_stay_blocked_until_the_second_phase() {
    let server = start("2pc-wait", ENABLE_TWO_PHASE_ARGS);
    server.psql("CREATE TABLE t AS SELECT 1 AS a");
    let [client, waiter] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    let blockers = format!("SELECT pg_blocking_pids({})", query_summary(waiter, "SELECT pg_backend_pid()"));
    for (waits, answer) in
        [("UPDATE t SET a = a + 1 RETURNING a", "11"), ("CREATE INDEX CONCURRENTLY ON t (a)", "")]
    {
        query_summary(client, "BEGIN; UPDATE t SET a = a * 10");
        send_query(waiter, waits);
        wait_until("it waits", || query_summary(client, &blockers) != "{}");
        assert_eq!(query_summary(client, "PREPARE TRANSACTION 'p'"), "");
        wait_until("it waits for the prepared transaction", || query_summary(client, &blockers) == "{0}");
        assert_eq!(query_summary(client, "COMMIT PREPARED 'p'"), "");
        assert_eq!(response_summary(&waiter.read_until_ready()), answer);
    }
    assert_eq!(query_summary(client, "SET enable_seqscan = off; SELECT a FROM t WHERE a = 110"), "110");
}

#[test]
fn invalid_two_phase_commands_are_rejected() {
    let server = start("2pc-refusals", &["-cmax_prepared_transactions=2"]);
    server.psql("CREATE DATABASE elsewhere");
    let prepared =
        server.psql_command().args(["-qd", "elsewhere", "-c", "BEGIN; PREPARE TRANSACTION 'e'"]).status();
    assert!(prepared.expect("psql runs").success());
    check_steps(
        &server,
        &[
            (
                "CREATE ROLE guest; CREATE TEMP TABLE own (); CREATE TABLE t (a int UNIQUE INITIALLY DEFERRED)",
                "",
            ),
            ("BEGIN; TABLE own; PREPARE TRANSACTION 'p'", "0A000"),
            ("BEGIN; DROP TABLE own; PREPARE TRANSACTION 'p'", "0A000"),
            ("BEGIN; NOTIFY n; PREPARE TRANSACTION 'p'", "0A000"),
            ("BEGIN; DECLARE c CURSOR WITH HOLD FOR SELECT; PREPARE TRANSACTION 'p'", "0A000"),
            ("BEGIN; INSERT INTO t VALUES (1), (1); PREPARE TRANSACTION 'p'", "23505"),
            (&format!("BEGIN; PREPARE TRANSACTION '{}'", "x".repeat(200)), "22023"),
            (
                "BEGIN; SET work_mem = 100; SET LOCAL work_mem = 200; PREPARE TRANSACTION 'p'; SHOW work_mem",
                "100kB",
            ),
            ("BEGIN; PREPARE TRANSACTION 'p'", "42710"),
            ("BEGIN; PREPARE TRANSACTION 'q'", "53200"),
            ("COMMIT PREPARED 'q'", "42704"),
            ("COMMIT PREPARED 'e'", "0A000"),
            ("DROP DATABASE elsewhere", "55006"),
            ("SET ROLE guest", ""),
            ("ROLLBACK PREPARED 'p'", "42501"),
            ("BEGIN; COMMIT PREPARED 'p'", "25001"),
        ],
    );
}

#[test]
fn prepare_transaction_works_in_an_implicit_transaction_block() {
    let server = start("prepare-implicit", &["-cmax_prepared_transactions=1"]);
    server.psql("CREATE TABLE t AS SELECT 1; PREPARE TRANSACTION 'p'");
    server.psql("COMMIT PREPARED 'p'");
    assert_eq!(server.psql("TABLE t"), "1");
}
