//! Tests that a row lock follows its row across versions, never moves to another row, and uses little memory.

use super::{query_summary, response_summary, send_query, start, wait_until};
use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{Server, unused_port};

const SETTINGS: &[&str] = &["-cmax_prepared_transactions=4", "-cautovacuum=off"];

const CREATE_TABLES_SQL: &str =
    "DROP TABLE IF EXISTS parent, child; CREATE TABLE parent (id int PRIMARY KEY, n int);
    CREATE TABLE child (id int REFERENCES parent); INSERT INTO parent VALUES (1, 0)";

/// A query that lists the rows locked by another transaction.
const LOCKED_ROWS_QUERY: &str =
    "SELECT id FROM parent WHERE id NOT IN (SELECT id FROM parent FOR UPDATE SKIP LOCKED) ORDER BY id";

/// Runs each step in one of three sessions, and checks its result.
#[track_caller]
fn run_steps(server: &Server, steps: &[(usize, &str, &str)]) {
    let mut sessions = [(); 3].map(|()| RawClient::open_session(server.port));
    for (number, &(session, sql, expected)) in steps.iter().enumerate() {
        assert_eq!(query_summary(&mut sessions[session], sql), expected, "step {number}: {sql}");
    }
}

fn run_on_both_versions(name: &str, scenarios: &[&[(usize, &str, &str)]]) {
    for version in ["15", "18"] {
        let option = format!("--postgres-version={version}");
        let server = start(&format!("{name}-{version}"), &[SETTINGS, &[&option]].concat());
        for steps in scenarios {
            server.psql(CREATE_TABLES_SQL);
            run_steps(&server, steps);
        }
    }
}

#[test]
fn row_locking_does_not_follow_an_update_chain_to_a_rolled_back_version() {
    run_on_both_versions(
        "locks-rolled-back",
        &[
            // VACUUM truncates the blocks of the rolled-back versions.
            &[
                (0, "INSERT INTO parent SELECT generate_series(2, 1000), 0", ""),
                (0, "BEGIN; UPDATE parent SET n = 1; ROLLBACK", ""),
                (0, "VACUUM parent", ""),
                (0, "INSERT INTO child SELECT generate_series(1, 1000)", ""),
                (0, "SELECT count(*) FROM (SELECT FROM parent FOR KEY SHARE) s", "1000"),
            ],
            // The same case at the end of an update chain, which an old snapshot follows.
            &[
                (0, "INSERT INTO parent SELECT generate_series(2, 1000), 0", ""),
                (1, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1", "1"),
                (0, "UPDATE parent SET n = 1", ""),
                (0, "BEGIN; UPDATE parent SET n = 2; ROLLBACK", ""),
                (0, "VACUUM parent", ""),
                (1, "SELECT count(*) FROM (SELECT FROM parent FOR KEY SHARE) s", "1000"),
                (0, "SELECT count(*) FROM (SELECT FROM parent FOR UPDATE SKIP LOCKED) s", "0"),
            ],
            // The first version of a skipped row stays unlocked. PostgreSQL waits here despite SKIP LOCKED.
            &[
                (0, "BEGIN; UPDATE parent SET n = 1; UPDATE parent SET id = 5", ""),
                (1, "BEGIN; SELECT id FROM parent FOR KEY SHARE SKIP LOCKED", ""),
                (0, "ROLLBACK", ""),
                (0, LOCKED_ROWS_QUERY, ""),
            ],
        ],
    );
}

#[test]
fn a_row_lock_is_not_inherited_by_a_row_that_reuses_the_slot() {
    run_on_both_versions(
        "locks-slots",
        &[
            // The lock was copied to a version that is rolled back.
            &[
                (1, "BEGIN; INSERT INTO child VALUES (1)", ""),
                (0, "BEGIN; UPDATE parent SET n = 1; ROLLBACK", ""),
                (0, "VACUUM parent", ""),
                (0, "INSERT INTO parent VALUES (2, 0)", ""),
                (0, LOCKED_ROWS_QUERY, "1"),
            ],
            // The lock was taken while that update was running.
            &[
                (0, "BEGIN; SAVEPOINT s; UPDATE parent SET n = 1", ""),
                (1, "BEGIN; INSERT INTO child VALUES (1)", ""),
                (0, "ROLLBACK TO s; COMMIT", ""),
                (0, "VACUUM parent", ""),
                (0, "INSERT INTO parent VALUES (2, 0)", ""),
                (0, LOCKED_ROWS_QUERY, "1"),
            ],
            // The locked versions were replaced and are dead.
            &[
                (1, "BEGIN; SELECT id FROM parent FOR KEY SHARE", "1"),
                (0, "UPDATE parent SET n = 1", ""),
                (0, "UPDATE parent SET n = 2", ""),
                (0, "VACUUM parent", ""),
                (0, "INSERT INTO parent VALUES (2, 0), (3, 0)", ""),
                (0, LOCKED_ROWS_QUERY, "1"),
            ],
            // Updates prune the page themselves.
            &[
                (0, "INSERT INTO parent VALUES (2, 0)", ""),
                (1, "BEGIN; INSERT INTO child VALUES (1)", ""),
                (
                    0,
                    "DO 'BEGIN FOR i IN 1..300 LOOP UPDATE parent SET n = i WHERE id = 1; ROLLBACK; END LOOP; END'",
                    "",
                ),
                (0, "INSERT INTO parent SELECT generate_series(3, 500), 0", ""),
                (0, "UPDATE parent SET n = 1 WHERE id = 2", ""),
                (0, LOCKED_ROWS_QUERY, "1"),
            ],
        ],
    );
}

#[test]
fn pruning_toasted_values_does_not_release_row_locks() {
    run_on_both_versions(
        "locks-long-values",
        &[&[
            (0, "ALTER TABLE parent ADD note text, ALTER note SET STORAGE EXTERNAL", ""),
            // The value's first TOAST chunk gets the same block and slot number as the locked row.
            (0, "BEGIN; INSERT INTO parent VALUES (2, 0, repeat('x', 9000)); ROLLBACK", ""),
            (1, "BEGIN; SELECT id FROM parent FOR SHARE", "1"),
            (0, "VACUUM parent", ""),
            (0, LOCKED_ROWS_QUERY, "1"),
        ]],
    );
}

#[test]
fn locks_end_with_their_subtransaction_and_survive_a_rolled_back_rewrite() {
    run_on_both_versions(
        "locks-savepoints",
        &[
            &[
                (0, "INSERT INTO parent SELECT generate_series(2, 4), 0", ""),
                (1, "BEGIN; SAVEPOINT a; SELECT id FROM parent WHERE id = 1 FOR KEY SHARE; RELEASE a", "1"),
                (
                    1,
                    "SAVEPOINT b; SAVEPOINT c; SELECT id FROM parent WHERE id = 2 FOR KEY SHARE; RELEASE c",
                    "2",
                ),
                (1, "SAVEPOINT d; SELECT id FROM parent WHERE id <= 3 ORDER BY id FOR KEY SHARE", "1 2 3"),
                (0, "UPDATE parent SET n = 1", ""),
                (0, LOCKED_ROWS_QUERY, "1 2 3"),
                (1, "ROLLBACK TO d", ""),
                (0, LOCKED_ROWS_QUERY, "1 2"),
                (1, "ROLLBACK TO b", ""),
                (0, LOCKED_ROWS_QUERY, "1"),
            ],
            &[
                (1, "BEGIN; INSERT INTO child VALUES (1)", ""),
                (0, "SET lock_timeout = 10", ""),
                (0, "VACUUM FULL parent", "55P03"),
                (
                    1,
                    "SAVEPOINT s; ALTER TABLE parent ALTER n TYPE bigint; TRUNCATE parent, child; ROLLBACK TO s",
                    "",
                ),
                (0, LOCKED_ROWS_QUERY, "1"),
            ],
        ],
    );
}

#[test]
fn an_old_snapshot_locks_the_current_version_after_a_rewrite() {
    run_on_both_versions(
        "locks-rewrites",
        &[
            &[
                (0, "INSERT INTO parent SELECT generate_series(2, 1000), 0", ""),
                (1, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1", "1"),
                (0, "UPDATE parent SET n = 1", ""),
                (0, "UPDATE parent SET n = 2", ""),
                (0, "CREATE INDEX newest_first ON parent (n DESC)", ""),
                (0, "VACUUM FULL parent", ""),
                (0, "CLUSTER parent USING newest_first", ""),
                (1, "INSERT INTO child VALUES (1), (500)", ""),
                (0, LOCKED_ROWS_QUERY, "1 500"),
            ],
            // PostgreSQL accepts this row, which has no parent.
            &[
                (1, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1", "1"),
                (0, "UPDATE parent SET n = 1", ""),
                (0, "DELETE FROM parent", ""),
                (0, "VACUUM FULL parent", ""),
                (1, "INSERT INTO child VALUES (1)", "40001"),
            ],
        ],
    );
}

#[test]
fn a_waiter_resumes_when_the_savepoint_that_inherited_the_lock_is_rolled_back() {
    let server = start("locks-waiter", SETTINGS);
    server.psql(&format!("{CREATE_TABLES_SQL}; INSERT INTO parent VALUES (2, 0)"));
    let [holder, waiter] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    let is_blocked =
        format!("SELECT pg_blocking_pids({}) <> '{{}}'", query_summary(waiter, "SELECT pg_backend_pid()"));
    query_summary(holder, "BEGIN; SAVEPOINT a; SAVEPOINT b; SELECT id FROM parent WHERE id = 1 FOR SHARE");
    send_query(waiter, "DELETE FROM parent WHERE id = 1 RETURNING id");
    for step in [
        "RELEASE b",
        "SAVEPOINT c; SELECT id FROM parent WHERE id = 2 FOR SHARE; RELEASE c",
        "SAVEPOINT d; UPDATE parent SET n = 1 WHERE id = 2; ROLLBACK TO d",
        "ROLLBACK TO a",
    ] {
        wait_until("the deletion waits", || server.psql(&is_blocked) == "t");
        query_summary(holder, step);
    }
    assert_eq!(response_summary(&waiter.read_until_ready()), "1");
}

#[test]
fn a_key_share_lock_that_waits_for_a_later_version_does_not_queue_behind_a_deletion() {
    let server = start("locks-later-version", SETTINGS);
    server.psql(CREATE_TABLES_SQL);
    let [holder, deleter, inserter] = &mut [(); 3].map(|()| RawClient::open_session(server.port));
    query_summary(holder, "BEGIN; UPDATE parent SET n = 1; SAVEPOINT s; SELECT id FROM parent FOR UPDATE");
    for (waiter, sql) in
        [(&mut *deleter, "DELETE FROM parent"), (&mut *inserter, "INSERT INTO child VALUES (1)")]
    {
        let is_blocked = format!(
            "SELECT pg_blocking_pids({}) <> '{{}}'",
            query_summary(waiter, "SELECT pg_backend_pid()")
        );
        send_query(waiter, sql);
        wait_until(sql, || server.psql(&is_blocked) == "t");
    }
    query_summary(holder, "ROLLBACK TO s");
    assert_eq!(response_summary(&inserter.read_until_ready()), "");
    query_summary(holder, "COMMIT");
    assert_eq!(response_summary(&deleter.read_until_ready()), "23503");
}

#[test]
fn row_locks_of_a_prepared_transaction_survive_a_crash() {
    let mut server = start("locks-prepared", SETTINGS);
    server.psql(&format!("{CREATE_TABLES_SQL}; INSERT INTO parent VALUES (2, 0), (3, 0), (4, 0)"));
    run_steps(
        &server,
        &[
            (1, "BEGIN; SAVEPOINT s; INSERT INTO child VALUES (1), (2), (3); RELEASE s", ""),
            (1, "SAVEPOINT s; SELECT id FROM parent WHERE id = 4 FOR SHARE", "4"),
            (0, "UPDATE parent SET n = 1 WHERE id = 1", ""),
            (0, "UPDATE parent SET n = 2 WHERE id = 1", ""),
            (0, "BEGIN; UPDATE parent SET n = 1 WHERE id = 2", ""),
            (2, "BEGIN; UPDATE parent SET n = 1 WHERE id = 3", ""),
            (1, "PREPARE TRANSACTION 'p'", ""),
            (0, "ROLLBACK", ""),
            (2, "COMMIT", ""),
        ],
    );
    for round in 1..=2 {
        let insert = format!("INSERT INTO parent SELECT generate_series({round}0, {round}5), 0");
        let update = "UPDATE parent SET n = n + 1 WHERE id = 3";
        run_steps(
            &server,
            &[(0, "VACUUM parent", ""), (0, &insert, ""), (0, update, ""), (0, LOCKED_ROWS_QUERY, "1 2 3 4")],
        );
        server = Server::start_with(&server.kill(), unused_port(), SETTINGS);
    }
    run_steps(
        &server,
        &[(0, LOCKED_ROWS_QUERY, "1 2 3 4"), (0, "COMMIT PREPARED 'p'", ""), (0, LOCKED_ROWS_QUERY, "")],
    );
}

/// Returns statements that lock every row of `parent`, whose `id` runs from 1 to `rows`.
fn statements_locking_all_rows(rows: usize) -> [String; 6] {
    [
        "SELECT count(*) FROM (SELECT FROM parent FOR UPDATE) s".into(),
        "SELECT count(*) FROM (SELECT FROM parent FOR KEY SHARE) s".into(),
        format!("INSERT INTO child SELECT generate_series(1, {rows})"),
        "CREATE TRIGGER t BEFORE UPDATE ON parent FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
         UPDATE parent SET n = n".into(),
        format!("INSERT INTO parent SELECT generate_series(1, {rows}) ON CONFLICT (id) DO UPDATE SET n = 1 WHERE false"),
        format!(
            "DO 'BEGIN FOR i IN 1..{rows} LOOP BEGIN PERFORM FROM parent WHERE id = i FOR UPDATE;
             EXCEPTION WHEN OTHERS THEN RAISE; END; END LOOP; END'"
        ),
    ]
}

fn check_bulk_locks(name: &str, rows: usize, most_bytes: usize) {
    let limits = ["--copies=1", "-cshared_buffers=32MB", "-credoubt.memory_limit=300MB"];
    let server = start(name, &[SETTINGS, &limits].concat());
    server.psql(&format!("{CREATE_TABLES_SQL}; INSERT INTO parent SELECT generate_series(2, {rows}), 0"));
    let is_locked_and_small = format!(
        "SELECT xmax <> 0, session_bytes < {most_bytes} FROM parent, redoubt_session_memory()
         WHERE id = {rows} AND pid = pg_backend_pid()"
    );
    for statement in statements_locking_all_rows(rows) {
        // Use psql, because unlike a raw client it has no response timeout.
        let answer = server.psql(&format!("BEGIN; {statement}; {is_locked_and_small}; ROLLBACK"));
        assert_eq!(answer.lines().last(), Some("t|t"), "{statement}");
    }
}

#[test]
fn locks_on_many_rows_take_little_memory() {
    check_bulk_locks("locks-memory", 50_000, 3 << 20);
}

#[test]
fn ten_million_rows_are_locked_within_the_memory_limit() {
    check_bulk_locks("locks-ten-million", 10_000_000, 16 << 20);
}

/// Checks that subtransactions share their parent's row lock bitmaps. Otherwise each EXCEPTION block would leave a lock
/// entry behind, which later blocks would have to scan past.
#[test]
fn subtransactions_share_their_parents_row_lock_bitmaps() {
    let server = start("locks-exceptions", SETTINGS);
    server.psql(&format!("{CREATE_TABLES_SQL}; INSERT INTO parent SELECT generate_series(2, 30000), 0"));
    let memory = "SELECT session_bytes < 2 << 20 FROM redoubt_session_memory() WHERE pid = pg_backend_pid()";
    let each_in_a_block = "BEGIN; DO 'BEGIN FOR i IN 1..30000 LOOP BEGIN INSERT INTO child VALUES (i);
        PERFORM 1 / (i % 100); EXCEPTION WHEN division_by_zero THEN NULL; END; END LOOP; END'";
    let unlocked = "SELECT count(*) FROM (SELECT id FROM parent FOR UPDATE SKIP LOCKED) s";
    run_steps(&server, &[(0, each_in_a_block, ""), (0, memory, "t"), (1, unlocked, "300")]);
}
