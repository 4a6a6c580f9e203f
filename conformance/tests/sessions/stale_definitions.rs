//! Tests values and plans that a catalog change has made stale. In these cases PostgreSQL fails or misreads bytes.

use super::{query_summary, response_summary, send_query, start, wait_until};
use redoubt_conformance::raw_client::RawClient;

#[test]
fn fields_of_an_altered_type_are_converted_before_they_are_stored() {
    let server = start("outdated-values", &[]);
    let client = &mut RawClient::open_session(server.port);
    for store in [
        "INSERT INTO t SELECT r.*",
        "INSERT INTO t VALUES ((rs[1]).a, (rs[1]).b)",
        "INSERT INTO t SELECT * FROM unnest(rs)",
        "EXECUTE 'INSERT INTO t SELECT ($1).*' USING r",
        "FETCH held INTO fetched; INSERT INTO t SELECT (fetched.v).*",
        "r.a := 'x'; r.a := 1; INSERT INTO t VALUES (r.a, r.b)",
        "INSERT INTO t SELECT * FROM json_populate_record(r, '{}')",
        "INSERT INTO t SELECT * FROM jsonb_populate_recordset(r, '[{}]')",
        "INSERT INTO t VALUES (to_json(r) ->> 'a', (to_jsonb(r) -> 'b')::int)",
        "INSERT INTO t SELECT * FROM populate_record(r, 'a=>1')",
        "INSERT INTO t SELECT (v).* FROM (SELECT r UNION SELECT '(1,2)'::c ORDER BY 1) u (v)",
        "CREATE TABLE u AS SELECT r AS v; INSERT INTO t SELECT (v).* FROM u WHERE v = '(1,2)'::c",
        "CREATE TABLE u (v c[]); INSERT INTO u VALUES (rs); INSERT INTO t SELECT (v[1]).* FROM u WHERE v[1] = '(1,2)'::c",
        "CREATE TABLE u (v c) PARTITION BY LIST (v); CREATE TABLE w PARTITION OF u FOR VALUES IN ('(1,2)');
         INSERT INTO u VALUES (r); INSERT INTO t SELECT (v).* FROM u",
    ] {
        let sql = format!(
            "BEGIN; CREATE EXTENSION hstore; CREATE TYPE c AS (a int, b int); CREATE TABLE t (a text, b bigint);
             DO $$ DECLARE r c := row(1, 2); rs c[] := array[r]; held CURSOR FOR SELECT r AS v; fetched record;
             BEGIN OPEN held; ALTER TYPE c ALTER ATTRIBUTE a TYPE text, ALTER ATTRIBUTE b TYPE bigint; {store}; END $$;
             SELECT upper(a) || b + 1 FROM t; ROLLBACK"
        );
        assert_eq!(query_summary(client, &sql), "13", "{store}");
    }
    query_summary(client, "CREATE TYPE c AS (a text); CREATE TABLE t (a int)");
    let unfit = "DO $$ DECLARE r c := row('x'); BEGIN ALTER TYPE c ALTER ATTRIBUTE a TYPE int; INSERT INTO t VALUES (r.a); END $$";
    assert_eq!(query_summary(client, unfit), "22P02");
    assert_eq!(
        query_summary(client, "CREATE FUNCTION misdeclared(text) RETURNS int LANGUAGE internal AS 'lower'"),
        ""
    );
    assert_eq!(query_summary(client, "INSERT INTO t VALUES (misdeclared('A'))"), "42804");
}

#[test]
fn indexes_on_row_values_follow_changes_to_their_type() {
    let server = start("outdated-keys", &[]);
    let client = &mut RawClient::open_session(server.port);
    for (key, change) in [
        ("row(a, b)::c", "TYPE c ADD ATTRIBUTE z int"),
        ("f(a)", "TYPE c DROP ATTRIBUTE b"),
        ("t.*", "TABLE t ADD z int DEFAULT 3"),
    ] {
        let setup = format!(
            "BEGIN; CREATE TYPE c AS (b int, a int); CREATE TABLE t AS SELECT 1 AS a, 2 AS b;
             CREATE FUNCTION f(int) RETURNS c IMMUTABLE LANGUAGE plpgsql AS 'DECLARE r c; BEGIN r.a := $1; RETURN r; END';
             CREATE UNIQUE INDEX ON t (({key})); ALTER {change}"
        );
        assert_eq!(query_summary(client, &setup), "", "{change}");
        assert_eq!(query_summary(client, "INSERT INTO t VALUES (1, 2)"), "23505", "{change}");
        query_summary(client, "ROLLBACK");
    }
    let retyping = "CREATE TYPE c AS (b int, a int); CREATE TABLE t (a int, b int);
        CREATE INDEX ON t ((row(a, b)::c)); ALTER TYPE c ALTER ATTRIBUTE a TYPE bigint";
    assert_eq!(query_summary(client, retyping), "0A000");
}

#[test]
fn a_statement_that_waits_for_ddl_runs_as_if_sent_after_it() {
    let server = start("outdated-plans", &[]);
    let [altering, waiting] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    let tables = "CREATE TABLE p AS SELECT 1 AS a; CREATE TABLE old AS SELECT 10 AS a; CREATE TABLE new AS SELECT 100 AS a;
        ALTER TABLE old INHERIT p; CREATE TABLE parts (a int) PARTITION BY LIST (a);
        CREATE TABLE rest PARTITION OF parts DEFAULT; CREATE TABLE one (a int); CREATE TABLE two (a int)";
    assert_eq!(query_summary(altering, tables), "");
    for (change, statement, expect) in [
        (
            "old NO INHERIT p; ALTER TABLE old ALTER a TYPE float; ALTER TABLE new INHERIT p",
            "SELECT sum(a) FROM p",
            "101",
        ),
        (
            "parts ATTACH PARTITION one FOR VALUES IN (1)",
            "INSERT INTO parts VALUES (1) RETURNING tableoid::regclass",
            "one",
        ),
        ("parts ATTACH PARTITION two FOR VALUES IN (2)", "INSERT INTO rest VALUES (2)", "23514"),
    ] {
        assert_eq!(query_summary(altering, &format!("BEGIN; ALTER TABLE {change}")), "");
        send_query(waiting, statement);
        wait_until("it waits", || {
            query_summary(altering, "SELECT count(*) FROM pg_locks WHERE NOT granted") == "1"
        });
        query_summary(altering, "COMMIT");
        assert_eq!(response_summary(&waiting.read_until_ready()), expect, "{statement}");
    }
}
