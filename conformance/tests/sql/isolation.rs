//! Tests concurrent sessions: what each one sees, when it waits and when it fails.
//!
//! A scenario is a list of steps, each run by one session. A step either finishes with the expected output, or blocks
//! until a later step releases it. Blocking is detected with `pg_blocking_pids`, not inferred from elapsed time. The
//! expected outcomes come from PostgreSQL 15.18.

mod runner;

use ExpectedOutcome::{Blocks, FinishesWith};
use redoubt_conformance::{Server, scratch_dir};
use runner::Session;
pub(crate) use runner::{ExpectedOutcome, run_scenario};

const SETUP_SQL: &str = "DROP TABLE IF EXISTS account; CREATE TABLE account (id int, owner text, balance int); \
     INSERT INTO account VALUES (1, 'ann', 100), (2, 'bob', 200), (3, 'cid', 300)";

const CONCURRENT_UPDATE_ERROR: &str = "40001: could not serialize access due to concurrent update";
const CONCURRENT_DELETE_ERROR: &str = "40001: could not serialize access due to concurrent delete";

fn start_server(name: &str) -> Server {
    Server::start(&scratch_dir(name).join("data"))
}

#[test]
fn read_committed_uses_the_newest_version_that_still_qualifies() {
    let server = start_server("recheck");
    run_scenario(
        "an update builds on the other's",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "UPDATE account SET balance = balance - 50 WHERE id = 1", FinishesWith(""), None),
            (1, "UPDATE account SET balance = balance + 7 WHERE id = 1 RETURNING balance", Blocks, None),
            (0, "COMMIT", FinishesWith(""), Some((1, "57"))),
            (0, "SELECT balance FROM account WHERE id = 1", FinishesWith("57"), None),
        ],
    );
    run_scenario(
        "a row that does not qualify any more is left alone",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "UPDATE account SET balance = balance - 50 WHERE id = 1", FinishesWith(""), None),
            (1, "UPDATE account SET owner = 'rich' WHERE balance >= 100 RETURNING id", Blocks, None),
            (0, "COMMIT", FinishesWith(""), Some((1, "2 3"))),
            (0, "SELECT owner FROM account ORDER BY id", FinishesWith("ann rich rich"), None),
        ],
    );
    run_scenario(
        "a row that was rolled back is as it was",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "UPDATE account SET balance = 0", FinishesWith(""), None),
            (1, "DELETE FROM account WHERE balance > 100 RETURNING id", Blocks, None),
            (0, "ROLLBACK", FinishesWith(""), Some((1, "2 3"))),
        ],
    );
    run_scenario(
        "a deleted row is gone",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "DELETE FROM account WHERE id = 2", FinishesWith(""), None),
            (1, "UPDATE account SET balance = balance + 1 RETURNING id", Blocks, None),
            (0, "COMMIT", FinishesWith(""), Some((1, "1 3"))),
        ],
    );
    run_scenario(
        "a joined row keeps its version, the target has its newest",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "UPDATE account SET balance = balance + 1000 WHERE id IN (1, 2)", FinishesWith(""), None),
            (
                1,
                "UPDATE account a SET balance = a.balance + b.balance FROM account b \
                 WHERE a.id = 1 AND b.id = 2 RETURNING a.balance, b.balance",
                Blocks,
                None,
            ),
            (0, "COMMIT", FinishesWith(""), Some((1, "1300|200"))),
        ],
    );
    run_scenario(
        "a subquery is asked again for the newest version",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "UPDATE account SET balance = 250 WHERE id = 1", FinishesWith(""), None),
            (
                1,
                "DELETE FROM account a WHERE a.id = 1 AND \
                 (SELECT count(*) FROM account b WHERE b.balance > a.balance) = 2 RETURNING a.balance",
                Blocks,
                None,
            ),
            (0, "COMMIT", FinishesWith(""), Some((1, ""))),
        ],
    );
}

#[test]
fn read_committed_rechecks_all_conditions_on_the_newest_version() {
    let server = start_server("conditions");
    run_scenario(
        "a ctid names a version",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (
                0,
                "UPDATE account SET balance = 1 WHERE ctid = '(0,1)' RETURNING ctid",
                FinishesWith("(0,4)"),
                None,
            ),
            (1, "UPDATE account SET balance = 2 WHERE ctid = '(0,1)' RETURNING id", Blocks, None),
            (
                2,
                "UPDATE account SET owner = 'eve' WHERE ctid IN ('(0,1)', '(0,4)') RETURNING id",
                Blocks,
                None,
            ),
            (0, "COMMIT", FinishesWith(""), Some((1, ""))),
            (0, "SELECT", FinishesWith(""), Some((2, "1"))),
        ],
    );
    const RECHECK_SETUP_SQL: &str = "DROP TABLE IF EXISTS account CASCADE; CREATE TABLE account (id int, balance int); \
         INSERT INTO account VALUES (1, 100), (2, 200); \
         CREATE OR REPLACE FUNCTION bump() RETURNS bool LANGUAGE sql AS \
         'UPDATE account SET balance = balance + 1 WHERE id = 1; SELECT true'";
    for (change, error) in [
        (
            "WITH done AS (UPDATE account SET balance = balance + 10 WHERE id = 1 RETURNING bump()) \
             UPDATE account SET balance = 0 FROM done",
            "27000: tuple to be updated was already modified by an operation triggered by the current command",
        ),
        (
            "WITH done AS (UPDATE account SET balance = balance + 10 WHERE id = 1 RETURNING bump()) \
             DELETE FROM account USING done",
            "27000: tuple to be deleted was already modified by an operation triggered by the current command",
        ),
    ] {
        run_scenario(
            "a row that a function of the same statement has changed",
            &server,
            RECHECK_SETUP_SQL,
            &[
                (0, "BEGIN", FinishesWith(""), None),
                (0, "UPDATE account SET balance = 50 WHERE id = 1", FinishesWith(""), None),
                (1, change, Blocks, None),
                (0, "COMMIT", FinishesWith(""), Some((1, error))),
                (0, "SELECT balance FROM account ORDER BY id", FinishesWith("50 200"), None),
            ],
        );
    }
}

#[test]
fn row_locks_wait_skip_or_fail() {
    let server = start_server("rowlocks");
    run_scenario(
        "FOR UPDATE shows the newest version",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "UPDATE account SET balance = 1 WHERE id = 1", FinishesWith(""), None),
            (1, "SELECT id, balance FROM account WHERE id < 3 ORDER BY id FOR UPDATE", Blocks, None),
            (0, "COMMIT", FinishesWith(""), Some((1, "1|1 2|200"))),
        ],
    );
    run_scenario(
        "a locked row that does not qualify any more is left out",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "UPDATE account SET balance = 1 WHERE id = 1", FinishesWith(""), None),
            (1, "SELECT id FROM account WHERE balance >= 100 ORDER BY id FOR SHARE", Blocks, None),
            (0, "COMMIT", FinishesWith(""), Some((1, "2 3"))),
        ],
    );
    run_scenario(
        "NOWAIT and SKIP LOCKED",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "SELECT id FROM account WHERE id = 2 FOR UPDATE", FinishesWith("2"), None),
            (
                1,
                "SELECT id FROM account ORDER BY id FOR UPDATE NOWAIT",
                FinishesWith("55P03: could not obtain lock on row in relation \"account\""),
                None,
            ),
            (1, "SELECT id FROM account ORDER BY id FOR UPDATE SKIP LOCKED", FinishesWith("1 3"), None),
            (1, "SELECT id FROM account ORDER BY id", FinishesWith("1 2 3"), None),
            (0, "COMMIT", FinishesWith(""), None),
            (1, "SELECT id FROM account ORDER BY id FOR UPDATE SKIP LOCKED", FinishesWith("1 2 3"), None),
        ],
    );
    run_scenario(
        "which locks go together",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "SELECT id FROM account WHERE id = 1 FOR SHARE", FinishesWith("1"), None),
            (1, "SELECT id FROM account WHERE id = 1 FOR SHARE NOWAIT", FinishesWith("1"), None),
            (1, "SELECT id FROM account WHERE id = 1 FOR KEY SHARE NOWAIT", FinishesWith("1"), None),
            (
                1,
                "SELECT id FROM account WHERE id = 1 FOR NO KEY UPDATE NOWAIT",
                FinishesWith("55P03: could not obtain lock on row in relation \"account\""),
                None,
            ),
            (0, "ROLLBACK", FinishesWith(""), None),
            (0, "BEGIN", FinishesWith(""), None),
            (0, "SELECT id FROM account WHERE id = 1 FOR NO KEY UPDATE", FinishesWith("1"), None),
            (1, "SELECT id FROM account WHERE id = 1 FOR KEY SHARE NOWAIT", FinishesWith("1"), None),
            (1, "UPDATE account SET balance = 5 WHERE id = 1", Blocks, None),
            (0, "COMMIT", FinishesWith(""), Some((1, ""))),
        ],
    );
}

#[test]
fn repeatable_read_fails_on_rows_changed_after_its_snapshot() {
    let server = start_server("repeatable");
    run_scenario(
        "an update of a changed row",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN ISOLATION LEVEL REPEATABLE READ", FinishesWith(""), None),
            (0, "SELECT sum(balance) FROM account", FinishesWith("600"), None),
            (1, "UPDATE account SET balance = 0 WHERE id = 1", FinishesWith(""), None),
            (0, "SELECT sum(balance) FROM account", FinishesWith("600"), None),
            (0, "UPDATE account SET balance = 9 WHERE id = 2", FinishesWith(""), None),
            (0, "UPDATE account SET balance = 9 WHERE id = 1", FinishesWith(CONCURRENT_UPDATE_ERROR), None),
            (0, "ROLLBACK", FinishesWith(""), None),
            (0, "SELECT balance FROM account ORDER BY id", FinishesWith("0 200 300"), None),
        ],
    );
    run_scenario(
        "after waiting for it",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "UPDATE account SET balance = 1 WHERE id = 1", FinishesWith(""), None),
            (1, "BEGIN ISOLATION LEVEL REPEATABLE READ", FinishesWith(""), None),
            (1, "DELETE FROM account WHERE id = 1", Blocks, None),
            (0, "COMMIT", FinishesWith(""), Some((1, CONCURRENT_UPDATE_ERROR))),
            (1, "ROLLBACK", FinishesWith(""), None),
        ],
    );
    run_scenario(
        "not if the other one rolled back",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "UPDATE account SET balance = 1 WHERE id = 1", FinishesWith(""), None),
            (1, "BEGIN ISOLATION LEVEL REPEATABLE READ", FinishesWith(""), None),
            (1, "UPDATE account SET balance = balance + 1 WHERE id = 1 RETURNING balance", Blocks, None),
            (0, "ROLLBACK", FinishesWith(""), Some((1, "101"))),
            (1, "COMMIT", FinishesWith(""), None),
        ],
    );
    run_scenario(
        "a deleted row, and locks",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN ISOLATION LEVEL REPEATABLE READ", FinishesWith(""), None),
            (0, "SELECT count(*) FROM account", FinishesWith("3"), None),
            (1, "DELETE FROM account WHERE id = 1", FinishesWith(""), None),
            (0, "UPDATE account SET balance = 1 WHERE id = 1", FinishesWith(CONCURRENT_DELETE_ERROR), None),
            (0, "ROLLBACK", FinishesWith(""), None),
            (0, "BEGIN ISOLATION LEVEL REPEATABLE READ", FinishesWith(""), None),
            (0, "SELECT count(*) FROM account", FinishesWith("2"), None),
            (1, "UPDATE account SET balance = 0 WHERE id = 2", FinishesWith(""), None),
            (0, "SELECT id FROM account WHERE id = 2 FOR SHARE", FinishesWith(CONCURRENT_UPDATE_ERROR), None),
            (0, "ROLLBACK", FinishesWith(""), None),
        ],
    );
}

#[test]
fn a_deadlock_aborts_one_of_its_transactions() {
    let server = start_server("deadlock");
    run_scenario(
        "two rows in two orders",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (1, "BEGIN", FinishesWith(""), None),
            (0, "SET LOCAL deadlock_timeout = '100s'", FinishesWith(""), None),
            (1, "SET LOCAL deadlock_timeout = '10ms'", FinishesWith(""), None),
            (0, "UPDATE account SET balance = 0 WHERE id = 1", FinishesWith(""), None),
            (1, "UPDATE account SET balance = 0 WHERE id = 2", FinishesWith(""), None),
            (0, "UPDATE account SET balance = 0 WHERE id = 2 RETURNING id", Blocks, None),
            (
                1,
                "UPDATE account SET balance = 0 WHERE id = 1",
                FinishesWith("40P01: deadlock detected"),
                Some((0, "2")),
            ),
            (0, "COMMIT", FinishesWith(""), None),
            (1, "ROLLBACK", FinishesWith(""), None),
        ],
    );
}

#[test]
fn a_row_moved_to_another_partition_is_not_treated_as_deleted() {
    const SETUP_SQL: &str = "DROP TABLE IF EXISTS parts; CREATE TABLE parts (a int, b text) PARTITION BY LIST (a); \
         CREATE TABLE part_1 PARTITION OF parts FOR VALUES IN (1); \
         CREATE TABLE part_2 PARTITION OF parts FOR VALUES IN (2); INSERT INTO parts VALUES (1, 'x')";
    const MOVED_ROW_ERROR: &str =
        "40001: tuple to be locked was already moved to another partition due to concurrent update";
    let server = start_server("moved");
    for change in [
        "UPDATE parts SET b = 'y' WHERE a = 1",
        "DELETE FROM parts WHERE a = 1",
        "SELECT b FROM parts WHERE a = 1 FOR UPDATE",
    ] {
        run_scenario(
            change,
            &server,
            SETUP_SQL,
            &[
                (0, "BEGIN", FinishesWith(""), None),
                (0, "UPDATE parts SET a = 2", FinishesWith(""), None),
                (1, change, Blocks, None),
                (0, "COMMIT", FinishesWith(""), Some((1, MOVED_ROW_ERROR))),
            ],
        );
    }
    run_scenario(
        "not if it came back",
        &server,
        SETUP_SQL,
        &[
            (0, "BEGIN", FinishesWith(""), None),
            (0, "UPDATE parts SET a = 2", FinishesWith(""), None),
            (1, "DELETE FROM parts RETURNING b", Blocks, None),
            (0, "ROLLBACK", FinishesWith(""), Some((1, "x"))),
        ],
    );
    run_scenario(
        "REPEATABLE READ",
        &server,
        SETUP_SQL,
        &[
            (1, "BEGIN ISOLATION LEVEL REPEATABLE READ", FinishesWith(""), None),
            (1, "SELECT b FROM parts", FinishesWith("x"), None),
            (0, "UPDATE parts SET a = 2", FinishesWith(""), None),
            (1, "DELETE FROM parts", FinishesWith(CONCURRENT_UPDATE_ERROR), None),
            (1, "ROLLBACK", FinishesWith(""), None),
        ],
    );
}

#[test]
fn concurrent_drops_of_two_tables_succeed_despite_a_shared_dependent_object() {
    let server = start_server("drops");
    for dependent in ["CREATE VIEW v AS SELECT FROM a, b", "CREATE TABLE c (x int REFERENCES a REFERENCES b)"]
    {
        run_scenario(
            dependent,
            &server,
            &format!("CREATE TABLE a (x int PRIMARY KEY); CREATE TABLE b (y int PRIMARY KEY); {dependent}"),
            &[
                (0, "SET client_min_messages = error; BEGIN; DROP TABLE a CASCADE", FinishesWith(""), None),
                (1, "SET client_min_messages = error; DROP TABLE b CASCADE", Blocks, None),
                (0, "COMMIT", FinishesWith(""), Some((1, ""))),
                (
                    0,
                    "SELECT count(*) FROM pg_class WHERE relname IN ('a', 'b', 'v')",
                    FinishesWith("0"),
                    None,
                ),
            ],
        );
    }
}

#[test]
fn a_deferred_unique_check_waits_at_commit_for_a_concurrent_insert() {
    const DUPLICATE_KEY_ERROR: &str = "23505: duplicate key value violates unique constraint \"t_a_key\"";
    let server = start_server("deferred");
    for (end, outcome) in [("ROLLBACK", ""), ("COMMIT", DUPLICATE_KEY_ERROR)] {
        run_scenario(
            end,
            &server,
            "DROP TABLE IF EXISTS t; CREATE TABLE t (a int UNIQUE INITIALLY DEFERRED)",
            &[
                (0, "BEGIN; INSERT INTO t VALUES (1)", FinishesWith(""), None),
                (1, "BEGIN; INSERT INTO t VALUES (1)", FinishesWith(""), None),
                (1, "COMMIT", Blocks, None),
                (0, end, FinishesWith(""), Some((1, outcome))),
                (0, "SELECT count(*) FROM t", FinishesWith("1"), None),
            ],
        );
    }
}

#[test]
fn an_imported_snapshot_outlives_its_exporter() {
    let server = start_server("exported");
    server.psql(SETUP_SQL);
    let (mut exporter, mut importer) = (Session::open(&server), Session::open(&server));
    let ask = |session: &mut Session, sql: &str| {
        session.send(sql);
        session.wait()
    };
    let name = ask(&mut exporter, "BEGIN; DELETE FROM account WHERE id = 1; SELECT pg_export_snapshot()");
    server.psql("DELETE FROM account WHERE id = 2");
    let import = format!("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{name}'");
    assert_eq!(ask(&mut importer, &import), "");
    ask(&mut exporter, "COMMIT");
    server.psql("VACUUM account");
    assert_eq!(ask(&mut importer, "SELECT id FROM account ORDER BY id"), "1 2 3");
    assert!(ask(&mut exporter, &import).starts_with("22023"));
    assert!(ask(&mut importer, &import).starts_with("25001"));
}

#[test]
fn two_concurrent_renames_both_apply_to_a_view() {
    run_scenario(
        "two tables of one view",
        &start_server("renamings"),
        "CREATE TABLE a (x int); CREATE TABLE b (y int); CREATE VIEW v AS SELECT x, y FROM a, b",
        &[
            (0, "BEGIN; ALTER TABLE a RENAME TO c", FinishesWith(""), None),
            (1, "ALTER TABLE b RENAME TO d", FinishesWith(""), None),
            (0, "COMMIT; BEGIN; ALTER TABLE c ADD z int", FinishesWith(""), None),
            // Creating a definition locks the tables that it reads, so that it is bound to the columns that remain.
            (1, "CREATE FUNCTION f() RETURNS bool RETURN EXISTS (TABLE c)", Blocks, None),
            (0, "COMMIT", FinishesWith(""), Some((1, ""))),
            (0, "SELECT count(*) FROM v", FinishesWith("0"), None),
        ],
    );
}

#[test]
fn cached_plans_and_cursors_see_changes_committed_in_the_meantime() {
    const LOOK_UP_SQL: &str =
        "BEGIN; DECLARE c CURSOR FOR SELECT to_regclass(name) FROM unnest('{u,u}'::text[]) name";
    let steps = [
        (0, "SELECT * FROM t; SELECT * FROM t; SELECT * FROM t", FinishesWith(""), None),
        (1, "BEGIN; LOCK t; INSERT INTO t VALUES (1)", FinishesWith(""), None),
        (0, "SELECT * FROM t", Blocks, None),
        (1, "COMMIT", FinishesWith(""), Some((0, "1"))),
        (1, "BEGIN; ALTER TABLE t ADD b int DEFAULT 2", FinishesWith(""), None),
        (0, "SELECT * FROM t", Blocks, None),
        (1, "COMMIT", FinishesWith(""), Some((0, "1|2"))),
        (0, LOOK_UP_SQL, FinishesWith(""), None),
        (1, "CREATE TABLE u ()", FinishesWith(""), None),
        (0, "FETCH c", FinishesWith("u"), None),
    ];
    run_scenario(
        "a new lock, and an old snapshot",
        &start_server("meanwhile"),
        "CREATE TABLE t (a int)",
        &steps,
    );
}
