//! Tests subqueries in expressions, in both executors.

use crate::{assert_same, read_script, run_script};
use redoubt_conformance::{Server, scratch_dir};

const FORCE_DATAFUSION_SQL: &str = "SET redoubt.executor = datafusion";
/// SQL for a setting with which the executor choice `auto` uses DataFusion wherever it can.
const PREFER_DATAFUSION_SQL: &str = "SET redoubt.datafusion_above_cost = 0";

/// SQL that creates the test tables. `o` has the outer rows, and `u` has a unique key. `v` has rows that cause a
/// division by zero, after one row that does not.
const CREATE_TABLES_SQL: &str = "
    CREATE TABLE o AS SELECT id, id % 3 + 1 AS k, 'a'::char(2) AS c FROM generate_series(1, 100000) id;
    CREATE TABLE u (k int PRIMARY KEY, x int); INSERT INTO u SELECT g, 9 - g FROM generate_series(1, 5000) g;
    CREATE TABLE v AS SELECT * FROM (VALUES (1), (0)) v (x);
    CREATE INDEX ON o (id); ANALYZE";

fn start() -> Server {
    let server = Server::start(&scratch_dir("analytics-subqueries").join("data"));
    server.psql(CREATE_TABLES_SQL);
    server
}

/// Returns the query's result, or the first line of its error.
fn result_or_error(server: &Server, settings: &str, query: &str) -> String {
    server.try_psql(&format!("{settings}; {query}")).unwrap_or_else(|error| {
        let message = error.split_once("ERROR:  ").map_or(&*error, |(_, message)| message);
        message.lines().next().unwrap_or_default().into()
    })
}

#[test]
fn every_kind_of_subquery_matches_postgresql() {
    let server = Server::start(&scratch_dir("analytics-subquery-kinds").join("data"));
    let tables = read_script("tables.sql");
    server.psql(&tables[tables.find("CREATE TABLE dims").expect("the table is in the script")..]);
    for setting in ["redoubt.executor=row", "redoubt.executor=datafusion", "redoubt.datafusion_above_cost=0"]
    {
        assert_same(
            &run_script(&server, &[setting], "subqueries.sql"),
            &read_script("subqueries.out"),
            setting,
        );
    }
}

#[test]
fn unneeded_subquery_rows_cause_no_errors() {
    let server = start();
    let check = |query: &str, expect: &str, refusal: &str| {
        assert_eq!(result_or_error(&server, PREFER_DATAFUSION_SQL, query), expect, "{query}");
        let forced = result_or_error(&server, FORCE_DATAFUSION_SQL, query);
        assert!(forced.contains(refusal) && forced.contains("in DataFusion"), "{query}: {forced}");
    };
    let count = |condition: &str| format!("SELECT count(*) FROM o WHERE id = 0 OR {condition}");
    check(&count("EXISTS (SELECT FROM v WHERE 1 / x = 1)"), "100000", "may not be needed");
    check(&count("k >= ANY (SELECT 1 / x FROM v)"), "100000", "may not be needed");
    check(&count("k > ANY (SELECT 1 / x FROM v)"), "division by zero", "may not be needed");
    check(&count("k > ANY (SELECT x FROM u)"), "100000", "more than 1000 different rows");
    check(&count("EXISTS (SELECT FROM u WHERE u.k = o.k AND 9 / x > 0)"), "100000", "correlated");
    check(&count("0 < (SELECT 9 / x FROM u WHERE u.k = o.k)"), "100000", "correlated");
    server.psql("CREATE TABLE huge AS SELECT 1 AS k, 1.0 AS n, 'a' AS t UNION ALL SELECT 9, 1e100000, 'ab'");
    check(&count("0 < (SELECT sum(n * n) FROM huge h WHERE h.k = o.k)"), "33333", "correlated");
    check(&count("0 < (SELECT count(t LIKE 'a\\') FROM huge h WHERE h.k = o.k)"), "33333", "correlated");
}

#[test]
fn a_scalar_subquery_on_a_non_unique_key_fails_with_several_rows() {
    const MULTIPLE_ROWS_ERROR: &str = "more than one row returned by a subquery used as an expression";
    let server = start();
    for (table, condition) in [
        ("(k int, x int, UNIQUE (k, x)); INSERT INTO t VALUES (1, 1), (1, 2)", "t.k = o.k"),
        ("(k int, x int); CREATE INDEX ON t (k); INSERT INTO t VALUES (1, 1), (1, 2)", "t.k = o.k"),
        (
            "(k int, x int); CREATE UNIQUE INDEX ON t (k) WHERE x = 1; INSERT INTO t VALUES (1, 1), (1, 2)",
            "t.k = o.k",
        ),
        ("(k int UNIQUE INITIALLY DEFERRED, x int); INSERT INTO t VALUES (1, 1), (1, 2)", "t.k = o.k"),
        (
            "(k int UNIQUE, x int); CREATE TABLE c () INHERITS (t); INSERT INTO c VALUES (1, 1), (1, 2)",
            "t.k = o.k",
        ),
        ("(k varchar UNIQUE, x int); INSERT INTO t VALUES ('a', 1), ('a ', 2)", "t.k = o.c"),
    ] {
        let query = format!("SELECT count((SELECT x FROM t WHERE {condition})) FROM o");
        let made = format!("BEGIN; CREATE TABLE t {table}");
        assert_eq!(
            result_or_error(&server, &format!("{made}; {PREFER_DATAFUSION_SQL}"), &query),
            MULTIPLE_ROWS_ERROR,
            "{table}"
        );
        assert!(
            result_or_error(&server, &format!("{made}; {FORCE_DATAFUSION_SQL}"), &query)
                .starts_with("correlated"),
            "{table}"
        );
    }
    let compared = "SELECT count(*) FROM o WHERE (k, k) = (SELECT x, x FROM v)";
    assert_eq!(result_or_error(&server, FORCE_DATAFUSION_SQL, compared), MULTIPLE_ROWS_ERROR);
}

#[test]
fn a_subquery_converted_to_a_join_keeps_its_row_security_policy() {
    let server = start();
    server.psql(
        "CREATE ROLE r; GRANT SELECT ON o, u TO r; ALTER TABLE u ENABLE ROW LEVEL SECURITY; \
         CREATE POLICY p ON u USING (k <> 2)",
    );
    let query = "SELECT count((SELECT x FROM u WHERE u.k = o.k)), \
        count(*) FILTER (WHERE EXISTS (SELECT FROM u WHERE u.k = o.k)) FROM o";
    assert_eq!(
        result_or_error(&server, &format!("SET ROLE r; {PREFER_DATAFUSION_SQL}"), query),
        "66666|66666"
    );
    assert_eq!(
        result_or_error(&server, &format!("SET ROLE r; {FORCE_DATAFUSION_SQL}"), query),
        "66666|66666"
    );
}

#[test]
fn a_subquery_evaluated_for_many_rows_becomes_a_join() {
    let server = start();
    let check = |query: &str, is_joined: bool| {
        let plan = server.psql(&format!("EXPLAIN {query}"));
        assert_eq!(!plan.contains("SubPlan"), is_joined, "{query}\n{plan}");
    };
    for subquery in ["(SELECT x FROM u WHERE u.k = o.id)", "EXISTS (SELECT FROM u WHERE u.k = o.id)"] {
        check(&format!("SELECT count({subquery}) FROM o"), true);
        check(&format!("SELECT {subquery}, count(*) FROM o GROUP BY 1"), true);
        check(&format!("SELECT count({subquery}) FROM o WHERE id < 100"), false);
        check(&format!("SELECT {subquery} FROM o ORDER BY id LIMIT 20"), false);
        check(&format!("SELECT {subquery} FROM o ORDER BY k LIMIT 20"), false);
    }
}

#[test]
fn any_and_all_read_their_subquery_once() {
    let server = start();
    let query = "CREATE SEQUENCE s; SELECT count(*) FROM o WHERE id > ALL (SELECT nextval('s') FROM v)";
    assert_eq!(server.psql(query), "99998");
    let inside =
        "SELECT sum((SELECT count(*) FROM v WHERE x < ALL (SELECT x + o.k FROM v))) FROM o WHERE id < 4";
    assert_eq!(server.psql(inside), "5");
}

#[test]
fn exists_with_a_nonzero_limit_is_planned_as_a_join() {
    let server = start();
    let check = |limit: &str, is_joined: bool, expect: &str| {
        let query =
            format!("SELECT count(*) FROM o WHERE EXISTS (SELECT 1 FROM v WHERE x = k LIMIT {limit})");
        let plan = server.psql(&format!("SET redoubt.executor = row; EXPLAIN {query}"));
        assert_eq!((!plan.contains("SubPlan"), &*server.psql(&query)), (is_joined, expect), "{limit}");
    };
    check("1", true, "33333");
    check("ALL", true, "33333");
    check("0", false, "0");
}

#[test]
fn datafusion_rejects_a_limit_above_sorted_aggregates_that_can_fail() {
    let server = start();
    let query = |aggregate: &str| {
        format!("SELECT id / 4, {aggregate} FROM o WHERE id < 20 GROUP BY 1 ORDER BY 1 LIMIT 1 OFFSET 1")
    };
    assert!(
        result_or_error(&server, FORCE_DATAFUSION_SQL, &format!("EXPLAIN {}", query("sum(k)")))
            .contains("GroupAggregate")
    );
    assert_eq!(result_or_error(&server, FORCE_DATAFUSION_SQL, &query("count(*), sum(k)")), "1|4|8");
    assert!(
        result_or_error(&server, FORCE_DATAFUSION_SQL, &query("sum(1 / (id - 19))")).starts_with("LIMIT")
    );
}
