//! Tests portals interleaved with other statements: DDL, savepoints and simple queries. Unless a test says otherwise,
//! PostgreSQL 15 and 18 give the same results.

use super::{query_summary, response_summary, start, wait_until};
use redoubt_conformance::raw_client::{RawClient, encode_message};

const SET_UP_SQL: &str = "BEGIN; SET LOCAL enable_seqscan = off; CREATE TABLE t (id int PRIMARY KEY, n int);
                      INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)";

fn encode_bind(portal: &str, sql: &str) -> Vec<u8> {
    let parse = encode_message(b'P', format!("\0{sql}\0\0\0").as_bytes());
    [parse, encode_message(b'B', format!("{portal}\0\0\0\0\0\0\0\0").as_bytes())].concat()
}

fn encode_execute(portal: &str, limit: u8) -> Vec<u8> {
    encode_message(b'E', &[portal.as_bytes(), &[0, 0, 0, 0, limit]].concat())
}

/// Runs one step, in which `_` is the unnamed portal:
///
/// - `bind PORTAL SQL`
/// - `execute PORTAL LIMIT`
/// - `aside SQL` runs a statement through a named portal, so that the unnamed one is unaffected.
/// - Anything else is a simple query.
fn run_step(client: &mut RawClient, step: &str) -> String {
    let (verb, rest) = step.split_once(' ').unwrap_or((step, ""));
    let (portal, argument) = rest.split_once(' ').unwrap_or_default();
    let portal = portal.trim_matches('_');
    let messages = match verb {
        "bind" => encode_bind(portal, argument),
        "execute" => encode_execute(portal, argument.parse().expect("a limit")),
        "aside" => {
            [encode_bind("aside", rest), encode_execute("aside", 0), encode_message(b'C', b"Paside\0")]
                .concat()
        }
        _ => return query_summary(client, step),
    };
    client.send_bytes(&[messages, encode_message(b'S', b"")].concat());
    response_summary(&client.read_until_ready())
}

/// Runs each case in its own transaction, on clusters of PostgreSQL versions 15 and 18. A case consists of steps
/// separated by `|`, and their combined expected results.
fn check(name: &str, cases: &[(&str, &str)]) {
    for version in ["15", "18"] {
        let arguments = ["--postgres-version", version];
        let server = start(&format!("{name}-{version}"), &arguments);
        let client = &mut RawClient::open_session(server.port);
        for (steps, expected) in cases {
            assert_eq!(query_summary(client, SET_UP_SQL), "");
            let mut answers = Vec::from_iter(steps.split(" | ").map(|one| run_step(client, one.trim())));
            answers.retain(|answer| !answer.is_empty());
            assert_eq!(answers.join(" "), *expected, "on {version}: {steps}");
            // The commit fails if a portal's statement was dropped without being finished.
            assert_eq!(query_summary(client, "COMMIT"), "", "on {version}: {steps}");
            assert_eq!(query_summary(client, "DROP TABLE IF EXISTS t, u"), "");
        }
    }
}

const PORTAL_CLOSING_CASES: &[(&str, &str)] = &[
    // A simple query or the next Bind closes the unnamed portal. An empty query does not.
    ("bind _ SELECT count(*) FROM t | execute _ 1 | ALTER TABLE t ADD note text", "3 s"),
    ("bind _ TABLE t | execute _ 1 | bind _ TRUNCATE t | execute _ 0", "1 s"),
    ("bind _ TABLE t | execute _ 1 | SELECT 7 | execute _ 1", "1 s 7 34000"),
    ("bind _ TABLE t | execute _ 1 | -- ping | execute _ 1", "1 s 2 s"),
    ("bind _ TABLE t | execute _ 1 | aside TRUNCATE t", "1 s 55006"),
    // A portal belongs to the savepoint in which it was bound.
    ("SAVEPOINT s | bind _ TABLE t | execute _ 1 | aside ROLLBACK TO s | execute _ 1", "1 s 34000"),
    ("SAVEPOINT s | bind _ TABLE t | execute _ 1 | aside ROLLBACK TO s | aside TRUNCATE t", "1 s"),
    ("SAVEPOINT s | bind p DELETE FROM t | ROLLBACK TO s | execute p 0", "34000"),
    ("SAVEPOINT s | bind p SHOW work_mem | ROLLBACK TO s | execute p 0", "34000"),
    ("SAVEPOINT s | bind p ROLLBACK TO s | execute p 0 | bind p SELECT 7 | execute p 0", "7"),
    ("bind _ TABLE t | aside SAVEPOINT s | execute _ 1 | aside ROLLBACK TO s | execute _ 1", "1 s 2 s"),
    (
        "SAVEPOINT s | bind p DELETE FROM t RETURNING id | RELEASE s; SAVEPOINT r; ROLLBACK TO r | execute p 0",
        "1 2 3",
    ),
    (
        "bind p DELETE FROM t RETURNING id | SAVEPOINT s; SELECT 1/0 | execute p 0 | ROLLBACK TO s | execute p 1",
        "22012 25P02 1 s",
    ),
    ("bind p UPDATE t SET id = 1 | SAVEPOINT s | execute p 0 | ROLLBACK TO s | execute p 0", "23505 55000"),
    ("SAVEPOINT s; SELECT 1/0 | bind p SHOW work_mem | aside ROLLBACK TO s | SELECT 7", "22012 25P02 7"),
    (
        "bind p TABLE t | bind q DELETE FROM t | SELECT 1/0 | execute p 0 | execute q 0 | execute r 0",
        "22012 25P02 25P02 34000",
    ),
    // CLOSE works on every named portal.
    ("bind p DELETE FROM t | CLOSE p | SELECT count(*) FROM t | execute p 0", "3 34000"),
    ("bind p DELETE FROM t | CLOSE ALL | execute p 0", "34000"),
    // The first Execute makes all changes and releases the table.
    (
        "bind p DELETE FROM t RETURNING id | execute p 1 | SELECT count(*) FROM t; DROP TABLE t | execute p 0",
        "1 s 0 2 3",
    ),
    ("bind _ WITH d AS (DELETE FROM t) VALUES (7), (8) | execute _ 1 | SELECT count(*) FROM t", "7 s 0"),
];

#[test]
fn portals_close_with_their_savepoints_and_release_their_tables() {
    check("portal-endings", PORTAL_CLOSING_CASES);
}

const DDL_AFTER_BIND_CASES: &[(&str, &str)] = &[
    (
        "bind p INSERT INTO t VALUES (4, 4) | CREATE INDEX ON t (n) | execute p 0 | SELECT id FROM t WHERE n = 4",
        "4",
    ),
    (
        "bind _ INSERT INTO t VALUES (4, 4) | aside REINDEX TABLE t | execute _ 0 | SELECT n FROM t WHERE id = 4",
        "4",
    ),
    ("bind p INSERT INTO t VALUES (4, 4) | TRUNCATE t | execute p 0 | SELECT n FROM t WHERE id > 0", "4"),
    (
        "bind p INSERT INTO t VALUES (4, 3) | DO 'BEGIN CREATE UNIQUE INDEX ON t (n); END' | execute p 0",
        "23505",
    ),
    ("bind p UPDATE t SET n = NULL | ALTER TABLE t ALTER n SET NOT NULL | execute p 0", "23502"),
    (
        "bind p UPDATE t SET n = 9 WHERE id = 1 | CLUSTER t USING t_pkey | execute p 0 | SELECT sum(n) FROM t",
        "14",
    ),
    (
        "bind p DELETE FROM t | CREATE TABLE u (id int REFERENCES t); INSERT INTO u VALUES (1) | execute p 0",
        "23503",
    ),
    (
        "bind p DELETE FROM t | ALTER TABLE t RENAME TO u; CREATE TABLE t () | execute p 0 | SELECT count(*) FROM u",
        "0",
    ),
    ("bind p DELETE FROM t RETURNING * | ALTER TABLE t ADD note text | execute p 0", "1 2 3"),
    ("bind p INSERT INTO t VALUES (4, 4) | ALTER TABLE t DROP id, ADD note int | execute p 0", "42804"),
    (
        "ALTER TABLE t ADD note int | bind p UPDATE t SET n = 7 WHERE id = 1 RETURNING n | ALTER TABLE t DROP note, ADD note int DEFAULT 5 | execute p 0",
        "7",
    ),
    (
        "ALTER TABLE t ADD note int | bind p DELETE FROM t WHERE EXISTS (SELECT FROM t a (x, y) WHERE y = 1) | ALTER TABLE t DROP id | execute p 0",
        "42804",
    ),
    // A query sees the rows as of its Bind, while DML sees them as of its Execute.
    ("bind _ SELECT count(*) FROM t | aside DELETE FROM t | execute _ 0", "3"),
    (
        "CREATE INDEX i ON t (id) WHERE n < 0 | bind _ SELECT sum(n) FROM t | aside DELETE FROM t | aside REINDEX INDEX i | execute _ 0",
        "6",
    ),
    (
        "CREATE INDEX i ON t (id) WHERE n < 0 | bind _ SELECT sum(n) FROM t | aside DELETE FROM t | aside DROP INDEX i | execute _ 0",
        "6",
    ),
    ("bind p DELETE FROM t WHERE id > 2 RETURNING id | INSERT INTO t VALUES (4, 4) | execute p 0", "3 4"),
];

#[test]
fn dml_sees_ddl_run_between_bind_and_execute() {
    check("ddl-after-bind", DDL_AFTER_BIND_CASES);
}

const IDLE_PORTAL_CASES: &[(&str, &str)] = &[
    ("bind _ TABLE t | aside ALTER TABLE t ALTER n TYPE text", "55006"),
    ("bind _ TABLE t | execute _ 0 | aside TRUNCATE t", "1 2 3 55006"),
];

#[test]
fn ddl_is_rejected_while_an_idle_portal_is_open() {
    check("idle-portal", IDLE_PORTAL_CASES);
}

/// Checks that a bound statement keeps its meaning when DDL runs before its Execute. PostgreSQL instead rejects the
/// Execute.
#[test]
fn a_bound_statement_keeps_its_meaning_after_ddl() {
    let cases = [(
        "CREATE TABLE u (a int, b int, c int) | bind p INSERT INTO u VALUES (1, 2) | ALTER TABLE u DROP a | execute p 0 | TABLE u",
        "2",
    )];
    check("dropped-column", &cases);
}

#[test]
fn a_session_that_leaves_a_cursor_open_still_drops_its_temporary_tables() {
    let server = start("cursor-at-exit", &[]);
    let mut client = RawClient::open_session(server.port);
    assert_eq!(query_summary(&mut client, "CREATE TEMP TABLE passing ()"), "");
    assert_eq!(query_summary(&mut client, "BEGIN; DECLARE c CURSOR FOR SELECT 1"), "");
    drop(client);
    wait_until("the table is gone", || {
        server.psql("SELECT count(*) FROM pg_class WHERE relname = 'passing'") == "0"
    });
}

#[test]
fn analyze_keeps_the_portals_of_its_pipeline() {
    let server = start("analyze-in-pipeline", &[]);
    let client = &mut RawClient::open_session(server.port);
    assert_eq!(query_summary(client, "CREATE TABLE t (id int)"), "");
    for sql in ["SELECT 1", "INSERT INTO t VALUES (1) RETURNING id"] {
        let messages = [
            encode_bind("p", sql),
            encode_bind("", "ANALYZE t"),
            encode_execute("", 0),
            encode_execute("p", 0),
            encode_message(b'S', b""),
        ];
        client.send_bytes(&messages.concat());
        assert_eq!(response_summary(&client.read_until_ready()), "1", "{sql}");
    }
}

#[test]
fn deferred_checks_survive_reindex() {
    let server = start("reindex-before-checks", &[]);
    let client = &mut RawClient::open_session(server.port);
    let table = "CREATE TABLE t (id int PRIMARY KEY, parent int REFERENCES t INITIALLY DEFERRED)";
    assert_eq!(query_summary(client, table), "");
    assert_eq!(query_summary(client, "BEGIN; INSERT INTO t VALUES (1, 2); REINDEX TABLE t"), "");
    assert_eq!(query_summary(client, "COMMIT"), "23503");
}

#[test]
fn sql_statements_find_every_named_portal() {
    check(
        "named",
        &[
            (
                "bind p UPDATE t SET n = -n RETURNING n | SELECT name FROM pg_cursors | FETCH p | MOVE p | execute p 0",
                "p -1 -3",
            ),
            (
                "bind p DELETE FROM t RETURNING id | execute p 1 | FETCH ABSOLUTE 3 FROM p | SELECT count(*) FROM t",
                "1 s 3 0",
            ),
            ("bind p DELETE FROM t RETURNING id | execute p 0 | FETCH p | SELECT 7", "1 2 3 7"),
            ("bind p SHOW enable_seqscan | FETCH p | execute p 0", "off"),
            ("bind p SHOW enable_seqscan | execute p 0 | execute p 0 | FETCH p", "off"),
            (
                "PREPARE q AS SELECT id FROM t | bind p EXECUTE q | execute p 1 | MOVE ALL p | execute p 0 | DEALLOCATE q",
                "1 s",
            ),
        ],
    );
}

#[test]
fn a_pipeline_is_a_transaction_block_only_on_18() {
    for (version, expected) in [("15", "1 25P01"), ("18", "1")] {
        let server = start(&format!("pipeline-block-{version}"), &["--postgres-version", version]);
        let client = &mut RawClient::open_session(server.port);
        let steps = ["SELECT 1", "DECLARE c CURSOR FOR SELECT"]
            .map(|sql| [encode_bind("", sql), encode_execute("", 0)].concat());
        client.send_bytes(&[steps.concat(), encode_message(b'S', b"")].concat());
        assert_eq!(response_summary(&client.read_until_ready()), expected);
    }
}
