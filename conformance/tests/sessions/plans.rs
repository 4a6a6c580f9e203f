//! Tests that a cached plan is invalidated by changes to its dependencies, and by nothing else.

use super::{query_summary, start};
use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{read_metrics, unused_port};

#[test]
fn plans_survive_changes_to_unrelated_objects() {
    let port = unused_port();
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let server = start("plans-kept", &["-c", &address, "-c", "autovacuum=off"]);
    let plans = || read_metrics(port, ["redoubt_plans_total"]).expect("metrics")[0];
    let client = &mut RawClient::open_session(server.port);
    let setup = "CREATE TABLE t (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int);
        CREATE TABLE other AS SELECT 1 n; CREATE TEMP TABLE first (); PREPARE p AS INSERT INTO t (n) VALUES (7)";
    assert_eq!(query_summary(client, setup), "");
    let planned = |client: &mut RawClient| {
        let before = plans();
        assert_eq!(query_summary(client, "EXECUTE p"), "");
        assert_eq!(query_summary(client, "SELECT n FROM t WHERE id = 1"), "7");
        plans() > before
    };
    assert_eq!([planned(client), planned(client), planned(client)], [true, true, false]);
    for (is_own, sql, expect) in [
        (false, "CREATE TEMP TABLE t (id serial PRIMARY KEY); DROP TABLE t", false),
        (false, "ANALYZE other; ALTER TABLE other ADD m int; TRUNCATE other", false),
        (true, "BEGIN; CREATE TEMP TABLE scratch (n int) ON COMMIT DROP", false),
        (true, "SET LOCAL statement_timeout = '1h'; SET LOCAL app.tenant = 1", false),
        (true, "COMMIT", false),
        (true, "BEGIN; SET LOCAL work_mem = '9MB'", true),
        (true, "COMMIT; BEGIN; SET LOCAL work_mem = '9MB'", false),
        (true, "COMMIT", true),
        (false, "ANALYZE t", true),
        (false, "CREATE INDEX ON t (n)", true),
    ] {
        if is_own {
            assert_eq!(query_summary(client, sql), "");
        } else {
            server.psql(sql);
        }
        assert_eq!(planned(client), expect, "{sql}");
    }
}

#[test]
fn custom_plans_are_used_only_while_they_are_worthwhile() {
    const RUNS: u64 = 40;
    let port = unused_port();
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let server =
        start("plans-weighed", &["-c", &address, "-c", "autovacuum=off", "-c", "redoubt.executor=row"]);
    let plans = || read_metrics(port, ["redoubt_plans_total"]).expect("metrics")[0] as u64;
    server.psql(
        "CREATE TABLE fresh AS SELECT i id, i * 7919 % 10000 n, (i < 4)::int status FROM generate_series(1, 10000) i;
         CREATE TABLE known AS TABLE fresh; CREATE INDEX ON fresh (id);
         CREATE INDEX ON known (id); CREATE INDEX ON known (n); CREATE INDEX ON known (status); ANALYZE known",
    );
    // A high cost per row simulates the costs of large tables.
    for (row_cost, rest, [low, high], pays) in [
        (30, "fresh WHERE id BETWEEN $1 AND $2", [5, 6], false),
        (3000, "fresh WHERE id BETWEEN $1 AND $2", [5, 6], false),
        (30, "known WHERE n BETWEEN $1 AND $2", [5, 6], false),
        (3000, "known WHERE id BETWEEN $1 AND $2", [5, 6], false),
        (30, "known WHERE n BETWEEN $1 AND $2", [0, 10000], true),
        (300, "known WHERE status = $1 AND n <> $2 ORDER BY id DESC LIMIT 20", [1, 0], true),
    ] {
        let client = &mut RawClient::open_session(server.port);
        let query = format!("SELECT status FROM {rest}");
        assert_eq!(
            query_summary(client, &format!("SET cpu_tuple_cost = {row_cost}; PREPARE q AS {query}")),
            ""
        );
        let text = query.replace("$1", &low.to_string()).replace("$2", &high.to_string());
        for run in [format!("EXECUTE q({low}, {high})"), text] {
            let before = plans();
            (0..RUNS).for_each(|_| assert!(client.query(&run).iter().all(|message| message.kind != b'E')));
            let made = plans() - before;
            assert!(if pays { made >= RUNS - 1 } else { made <= 12 }, "{made} plans for {run} of {query}");
        }
    }
}

#[test]
fn execute_plans_a_recurring_text_again_only_if_its_values_matter() {
    const RUNS: u64 = 30;
    let port = unused_port();
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let server = start("plans-executed", &["-c", &address, "-c", "autovacuum=off"]);
    let plans = || read_metrics(port, ["redoubt_plans_total"]).expect("metrics")[0] as u64;
    server.psql(
        "CREATE TABLE t AS SELECT i id, (i < 4)::int status FROM generate_series(1, 10000) i;
         ALTER TABLE t ADD PRIMARY KEY (id); CREATE INDEX ON t (status); ANALYZE t",
    );
    for (query, is_kept) in [
        ("SELECT status FROM t WHERE id = $1".to_string(), true),
        (format!("SELECT status FROM t WHERE id = $1 /* {} */", "long ".repeat(5000)), true),
        ("SELECT id FROM t WHERE status = $1 ORDER BY id DESC LIMIT 20".to_string(), false),
    ] {
        let before = plans();
        server.psql(&format!(
            "DO $$ BEGIN FOR i IN 1..{RUNS} LOOP EXECUTE '{query}' USING i; END LOOP; END $$"
        ));
        let made = plans() - before;
        assert!(if is_kept { made <= 5 } else { made >= RUNS }, "{made} plans for {}", &query[..34]);
    }
}

const SCHEMA_SQL: &str = "DROP SCHEMA IF EXISTS a, b CASCADE; CREATE SCHEMA a; CREATE SCHEMA b;
    CREATE TABLE b.t AS SELECT 1 n; CREATE VIEW b.v AS TABLE t; CREATE TYPE b.pair AS (x int);
    CREATE DOMAIN b.d AS int; CREATE FUNCTION b.f() RETURNS int LANGUAGE sql AS 'SELECT 1';
    CREATE TABLE b.p (n int) PARTITION BY LIST (n);
    CREATE TABLE b.p1 PARTITION OF p FOR VALUES IN (1, 2) PARTITION BY LIST (n);
    CREATE TABLE b.p11 PARTITION OF p1 FOR VALUES IN (1); INSERT INTO p VALUES (1)";

/// Each case is an expression, a schema change, and the expression's value before and after the change.
const INVALIDATION_CASES: [[&str; 4]; 10] = [
    ["(SELECT n FROM t)", "CREATE TABLE a.t AS SELECT 2 n", "1", "2"],
    [
        "(SELECT n FROM b.t)",
        "ALTER SCHEMA a RENAME TO c; ALTER SCHEMA b RENAME TO a; ALTER SCHEMA c RENAME TO b; CREATE TABLE b.t AS SELECT 2 n",
        "1",
        "2",
    ],
    ["(SELECT n FROM v)", "CREATE OR REPLACE VIEW b.v AS SELECT 2 n", "1", "2"],
    ["(SELECT t FROM t)", "ALTER TABLE t ADD m int DEFAULT 2", "(1)", "(1,2)"],
    ["(SELECT sum(n) FROM t)", "CREATE TABLE c () INHERITS (t); INSERT INTO c VALUES (2)", "1", "3"],
    ["(SELECT sum(n) FROM p)", "CREATE TABLE c PARTITION OF p1 DEFAULT; INSERT INTO c VALUES (2)", "1", "3"],
    ["f()", "CREATE FUNCTION a.f() RETURNS int LANGUAGE sql AS 'SELECT 2'", "1", "2"],
    ["1.5::d", "CREATE DOMAIN a.d AS numeric", "2", "1.5"],
    ["json_populate_record(NULL::pair, '{}')", "ALTER TYPE pair ADD ATTRIBUTE y int", "()", "(,)"],
    ["'t'::regclass", "CREATE TABLE a.t ()", "t", "t"],
];

#[test]
fn plans_are_invalidated_when_their_dependencies_change() {
    let server = start("plans-ended", &["-c", "search_path=a,b,public"]);
    let client = &mut RawClient::open_session(server.port);
    for [value, change, before, after] in INVALIDATION_CASES {
        server.psql(SCHEMA_SQL);
        let (query, create) = (format!("SELECT ({value})::text"), "CREATE OR REPLACE FUNCTION public");
        let setup = format!(
            "{create}.pl() RETURNS text LANGUAGE plpgsql AS $$BEGIN RETURN ({value})::text; END$$;
             {create}.sql() RETURNS text LANGUAGE sql AS $$SELECT 0; {query}$$; DEALLOCATE ALL; PREPARE q AS {query}"
        );
        assert_eq!(query_summary(client, &setup), "");
        // After the SET, plans are built from cached query trees and partition bounds.
        let steps = [
            ("RESET work_mem", before),
            ("SET work_mem = '9MB'", before),
            ("BEGIN", before),
            (change, after),
            ("ROLLBACK", before),
            ("RESET work_mem", before),
        ];
        let check = |client: &mut RawClient, step: &str, expect: &str| {
            for run in ["EXECUTE q", &query, "SELECT pl()", "SELECT sql()"].repeat(3) {
                assert_eq!(query_summary(client, run), expect, "{value}: {run} after {step}");
            }
        };
        for (step, expect) in steps {
            assert_eq!(query_summary(client, step), "");
            check(client, step, expect);
        }
        server.psql(change);
        check(client, "another session's change", after);
    }
}
