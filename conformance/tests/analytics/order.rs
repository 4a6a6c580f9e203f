//! Tests sorts that the planner omits, or that it performs on another column that is known to equal the sort key.

use redoubt_conformance::{Server, scratch_dir};

const FORCE_DATAFUSION_SETTING: &str = "executor = datafusion";
const SETTINGS: [&str; 3] = ["executor = row", "datafusion_above_cost = 0", FORCE_DATAFUSION_SETTING];

fn start() -> Server {
    let server = Server::start(&scratch_dir("analytics-order").join("data"));
    server.psql(
        "CREATE TABLE t AS SELECT id, id % 3 AS k FROM generate_series(1, 6) id; \
         CREATE TABLE many AS SELECT id, id % 4 AS k FROM generate_series(1, 100000) id; ANALYZE",
    );
    server
}

fn check_with_settings(server: &Server, settings: &[&str], query: &str, expect: &str) {
    for setting in settings {
        let rows = server.psql(&format!("SET redoubt.{setting}; {query}"));
        assert_eq!(rows.replace('\n', " "), expect, "{setting}: {query}");
    }
}

#[test]
fn grouping_a_sorted_subquery_keeps_the_order() {
    let server = start();
    let check = |query: &str, expect| {
        let with = "WITH s AS (SELECT *, -id AS minus FROM t ORDER BY k, id DESC)";
        check_with_settings(&server, &SETTINGS, &format!("{with} {query}"), expect)
    };
    check("SELECT k, array_agg(id) FROM s GROUP BY k ORDER BY k", "0|{6,3} 1|{4,1} 2|{5,2}");
    check("SELECT k, sum(minus) FROM s GROUP BY k ORDER BY k", "0|-9 1|-5 2|-7");
    check("SELECT DISTINCT ON (k) k, id FROM s ORDER BY k", "0|6 1|4 2|5");
    check("SELECT id, count(*) FROM s WHERE k = 1 GROUP BY ROLLUP (id) ORDER BY id", "1|1 4|1 |2");
}

#[test]
fn sorting_by_equivalent_keys_gives_the_requested_order() {
    let server = start();
    let check = |query, expect| check_with_settings(&server, &SETTINGS, query, expect);
    check("SELECT DISTINCT m.k FROM t JOIN many m ON t.id = m.k ORDER BY 1 DESC", "3 2 1");
    check("SELECT b.k, count(DISTINCT b.id) FROM t JOIN t b USING (k) GROUP BY 1 ORDER BY 1", "0|2 1|2 2|2");
    check("SELECT DISTINCT ON (k) id FROM t ORDER BY k, id, k DESC", "3 1 2");
    check("SELECT DISTINCT ON (k, id / 9) id FROM t WHERE k = 1 ORDER BY k, id / 9, id DESC", "4");
}

/// Checks the sort order when grouping sets make two otherwise equal keys differ. PostgreSQL 15 does not return these
/// results in the requested order.
#[test]
fn sort_order_is_correct_when_grouping_sets_null_one_of_two_equal_keys() {
    let server = start();
    let check = |query, expect| check_with_settings(&server, &SETTINGS, query, expect);
    check("SELECT k, id FROM t WHERE k = 1 GROUP BY ROLLUP (k, id) ORDER BY k DESC, id", "| 1|1 1|4 1|");
    check("SELECT k, id FROM t WHERE k = id GROUP BY ROLLUP (k, id) ORDER BY k, id DESC", "1| 1|1 2| 2|2 |");
}

#[test]
fn nested_loops_and_union_all_keep_rows_sorted() {
    let server = start();
    let looped = "SELECT s.id FROM (SELECT id FROM t WHERE id < 5 ORDER BY id) s LEFT JOIN t ON s.id > t.id ORDER BY 1";
    check_with_settings(&server, &SETTINGS[..2], looped, "1 2 3 3 4 4 4");
    let refusal = server.try_psql(&format!("SET redoubt.{FORCE_DATAFUSION_SETTING}; {looped}"));
    assert!(refusal.is_err_and(|error| error.contains("keep its rows sorted")));
    let both =
        "(SELECT id FROM many ORDER BY id DESC LIMIT 2) UNION ALL (SELECT id FROM t ORDER BY id LIMIT 2)";
    check_with_settings(&server, &SETTINGS, both, "100000 99999 1 2");
}
