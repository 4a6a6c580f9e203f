//! Tests the recheck of a row that is joined to a UNION ALL, and that another transaction changes while the statement
//! waits for it.

use crate::isolation::ExpectedOutcome::{Blocks, FinishesWith};
use crate::isolation::run_scenario;
use redoubt_conformance::{Server, scratch_dir};

const CREATE_TABLES_SQL: &str = "CREATE TABLE t (k int, n int);
    CREATE TABLE a AS SELECT i k, i * 10 v FROM generate_series(1, 3999, 2) i; CREATE INDEX ON a (k);
    CREATE TABLE b AS SELECT k + 1 k, v + 10 v FROM a; CREATE INDEX ON b (k);
    CREATE VIEW u AS TABLE a UNION ALL TABLE b; INSERT INTO t VALUES (1, 0); ANALYZE t, a, b";

const PLAN_SETTINGS: [&str; 3] = [
    "RESET ALL",
    "SET enable_nestloop = off; SET enable_mergejoin = off",
    "SET enable_nestloop = off; SET enable_hashjoin = off",
];

/// The test cases, as (statement, PostgreSQL's result when `t.k` changes from 1 to 2).
const CASES: &[(&str, &str)] = &[
    ("SELECT t.k, v FROM t LEFT JOIN u USING (k) FOR UPDATE OF t", "2|20"),
    ("SELECT t.k, v FROM t LEFT JOIN u ON u.k = t.k - 1 FOR UPDATE OF t", "2|10"),
    ("SELECT t.k, v FROM t LEFT JOIN u ON u.k = 2 - t.k FOR UPDATE OF t", "2|"),
    (
        "SELECT t.k, c FROM t LEFT JOIN (SELECT k, coalesce(v, 0) c FROM u) s USING (k) FOR UPDATE OF t",
        "2|20",
    ),
    (
        "SELECT t.k, v FROM t, LATERAL (SELECT v FROM a WHERE k = t.k UNION ALL SELECT v FROM b WHERE k = t.k) s FOR UPDATE OF t",
        "2|20",
    ),
    ("UPDATE t SET n = v FROM u WHERE u.k = t.k RETURNING n", "20"),
    ("DELETE FROM t WHERE k IN (SELECT k FROM u) RETURNING k", "2"),
    ("DELETE FROM t WHERE NOT EXISTS (SELECT FROM u WHERE u.k = t.k - 1) RETURNING k", ""),
    // The first union's new row changes which row of the second union matches.
    (
        "SELECT u.v, w.v FROM t LEFT JOIN u ON u.k = t.k - 1 JOIN u w ON w.k = coalesce(u.k, 5) FOR UPDATE OF t",
        "10|10",
    ),
    (
        "SELECT u.v, w.v FROM t LEFT JOIN u ON u.k = t.k - 1 LEFT JOIN u w ON w.k = coalesce(u.k, 5) FOR UPDATE OF t",
        "10|10",
    ),
    // Tables and other subqueries keep the row that originally matched.
    (
        "SELECT t.k, c FROM t LEFT JOIN (SELECT k, coalesce(v, 0) c FROM a) s ON s.k = t.k * 2 - 1 FOR UPDATE OF t",
        "2|",
    ),
    ("SELECT t.k, v FROM t LEFT JOIN (TABLE a UNION TABLE b) s USING (k) FOR UPDATE OF t", "2|"),
];

/// Cases with several matching rows. PostgreSQL returns the first match twice.
const MULTIPLE_MATCH_CASES: &[(&str, &str)] = &[
    ("SELECT v FROM t JOIN u ON u.k / 2 = t.n + 1 ORDER BY v FOR UPDATE OF t", "20 30"),
    ("SELECT v FROM t, LATERAL (SELECT n UNION ALL SELECT n + 1) s(v) FOR UPDATE OF t", "0 1"),
];

#[test]
fn a_recheck_after_a_concurrent_key_update_joins_the_new_matching_row() {
    let server = Server::start(&scratch_dir("rechecked-unions").join("data"));
    server.psql(CREATE_TABLES_SQL);
    for plan in PLAN_SETTINGS {
        let mut steps = vec![(1, plan, FinishesWith(""), None)];
        for &(statement, answer) in CASES.iter().chain(MULTIPLE_MATCH_CASES) {
            steps.extend([
                (
                    0,
                    "DELETE FROM t; INSERT INTO t VALUES (1, 0); BEGIN; UPDATE t SET k = 2",
                    FinishesWith(""),
                    None,
                ),
                (1, statement, Blocks, None),
                (0, "COMMIT", FinishesWith(""), Some((1, answer))),
            ]);
        }
        run_scenario(plan, &server, "SELECT", &steps);
    }
}
