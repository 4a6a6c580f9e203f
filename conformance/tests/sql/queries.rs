//! Regression and smoke tests: queries that once gave wrong results, or would if something basic broke.

use redoubt_conformance::{Server, scratch_dir};

/// Checks the results of basic queries. The expected results come from PostgreSQL 15.18.
#[test]
fn basic_queries_give_the_expected_results() {
    let server = Server::start(&scratch_dir("queries").join("data"));
    server.psql("CREATE TABLE t (a int NOT NULL, b text)");
    server.psql("INSERT INTO t VALUES (1,'one'),(2,NULL),(3,'three'),(5,'five')");
    let check = |sql: &str, expect: &str| assert_eq!(server.psql(sql), expect, "{sql}");
    // Regression: a sort kept the columns needed by its parent instead of those that its own projection reads, so every
    // group showed the aggregates of a single group.
    check("SELECT a % 2, max(a), count(*), sum(a) FROM t GROUP BY 1 ORDER BY 1", "0|2|1|2\n1|5|3|9");
    check("SELECT x.a, y.b FROM t x LEFT JOIN t y ON x.a = y.a + 1 ORDER BY 1", "1|\n2|one\n3|\n5|");
    check(
        "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 4) SELECT sum(n) FROM r",
        "10",
    );
    check("SELECT a FROM t WHERE NOT EXISTS (SELECT 1 FROM t u WHERE u.a = t.a + 1) ORDER BY 1", "3\n5");
    check("BEGIN; INSERT INTO t VALUES (9, 'x'); ROLLBACK; SELECT count(*) FROM t", "4");
    let error = server.try_psql("INSERT INTO t VALUES (NULL, 'x')").expect_err("NOT NULL");
    assert!(
        error.contains("null value in column \"a\" of relation \"t\" violates not-null constraint"),
        "{error}"
    );
}

/// Checks that a subquery used as a grouping key is NULL in the grouping sets that omit it. PostgreSQL 15 instead
/// evaluates the subquery for an arbitrary row of the group, so the SQL scripts that compare with PostgreSQL cannot
/// cover this.
#[test]
fn a_grouped_subquery_is_null_in_grouping_sets_that_omit_it() {
    let server = Server::start(&scratch_dir("grouped_subquery").join("data"));
    let key = "(SELECT max(b) FROM generate_series(1, a) b)";
    let groups = format!("SELECT {key} + 1 FROM generate_series(1, 2) a GROUP BY ROLLUP ({key}) ORDER BY 1");
    assert_eq!(server.psql(&format!("SELECT array({groups})")).trim(), "{2,3,NULL}");
}

#[test]
fn a_long_in_list_of_rows_is_planned_as_a_join() {
    let server = Server::start(&scratch_dir("row-list").join("data"));
    server.psql("CREATE TABLE t (a int, b text)");
    for (count, is_joined) in [(3, false), (100, true)] {
        let rows = Vec::from_iter((0..count).map(|n| format!("({n}, 'x{n}')"))).join(", ");
        let plan = server.psql(&format!("EXPLAIN SELECT FROM t WHERE (a, b) IN ({rows})"));
        assert_eq!(plan.contains("Values Scan"), is_joined, "{plan}");
        let forced =
            format!("SET redoubt.executor = datafusion; SELECT count(*) FROM t WHERE (a, b) IN ({rows})");
        assert_eq!(server.psql(&forced), "0");
    }
}

/// Checks that the planner's reasoning about NULL agrees with expression evaluation. PostgreSQL 15 loses rows of an
/// outer join with the condition `(x = ANY ('{}')) IS FALSE`, so the SQL scripts that compare with PostgreSQL cannot
/// cover this.
#[test]
fn the_planner_and_the_evaluator_agree_on_null_semantics() {
    let server = Server::start(&scratch_dir("null-reasoning").join("data"));
    let expected = ["checked", "full_joined", "left_joined", "listed", "n", "ranged"]
        .map(|source| format!("{source}|1083|"));
    assert_eq!(server.psql(include_str!("queries/null_reasoning.sql")), expected.join("\n"));
}
