//! Runs the planner test cases in `conformance/plans`. Each case is a paragraph of comments, a query and its plan.
//!
//! A comment `-- switch: SETTING` means that turning the setting off must change the plan, but not the rows.
//! `UPDATE_EXPECT=1` rewrites the expected plans.

use redoubt_conformance::generators::PLANNER_SWITCHES_QUERY;
use redoubt_conformance::{Server, project_path, scratch_dir, unused_port};
use std::fs;

const CASE_FILES: [&str; 3] = ["scans", "joins", "subqueries"];
/// The name of the setting that defers reading column values. Its effect is not visible in plans, because EXPLAIN does
/// not show when a value is read.
const DEFERRED_COLUMN_READS_SETTING: &str = "redoubt.enable_late_values";

#[test]
fn queries_get_the_expected_plans_and_each_rewrite_can_be_disabled() {
    let dir = project_path("conformance/plans");
    let server = Server::start(&scratch_dir("plans").join("data"));
    server.psql(&fs::read_to_string(dir.join("tables.sql")).unwrap());
    server.psql("VACUUM ANALYZE people, sales, visits, notes");
    let (mut untested, mut faults) =
        (Vec::from_iter(server.psql(PLANNER_SWITCHES_QUERY).lines().map(String::from)), Vec::new());
    for path in CASE_FILES.map(|name| dir.join(name).with_extension("plans")) {
        let mut cases = Vec::new();
        for case in fs::read_to_string(&path).unwrap().split("\n\n") {
            let (query, expected) = case.split_once(';').expect("a query ends with a semicolon");
            let (plan, rows) = plan_and_rows(&server, "", query);
            if plan != expected.trim() {
                faults.push(format!("{case}\n-- but it is\n{plan}"));
            }
            for switch in query.lines().filter_map(|line| line.strip_prefix("-- switch: ")) {
                let (other_plan, other_rows) = plan_and_rows(&server, &format!("SET {switch} = off;"), query);
                if other_plan == plan || other_rows != rows {
                    faults.push(format!(
                        "{query}\n-- has the same plan or other rows without {switch}\n{other_plan}"
                    ));
                }
                untested.retain(|name| name != switch);
            }
            cases.push(format!("{query};\n{plan}\n"));
        }
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            fs::write(&path, cases.join("\n")).unwrap();
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
    assert_eq!(untested, [DEFERRED_COLUMN_READS_SETTING], "each switch needs a case");
    let [late, early] = ["on", "off"].map(|value| {
        blocks_accessed(
            &server,
            &format!("SET {DEFERRED_COLUMN_READS_SETTING} = {value};"),
            "SELECT * FROM notes ORDER BY id LIMIT 1",
        )
    });
    assert!(late * 5 < early, "{late} blocks against {early}");
    let beside_nothing = blocks_accessed(
        &server,
        "",
        "SELECT * FROM sales s JOIN notes n ON n.id < s.shop WHERE n.id % 2 > 1",
    );
    assert!(beside_nothing < 10, "a loop ends at an empty inner side, but has read {beside_nothing} blocks");
    let by_index = blocks_accessed(&server, "", "SELECT seller FROM sales ORDER BY seller");
    assert!(
        by_index < 100,
        "an index-only scan pins the visibility map once, but has read {by_index} blocks"
    );
}

fn plan_and_rows(server: &Server, settings: &str, query: &str) -> (String, Vec<String>) {
    let output = server.psql(&format!("{settings} EXPLAIN (COSTS OFF) {query}; SELECT '=='; {query}"));
    let (plan, rows) = output.split_once("\n==").unwrap();
    let mut rows = Vec::from_iter(rows.lines().map(String::from));
    rows.sort();
    (plan.into(), rows)
}

pub(crate) fn blocks_accessed(server: &Server, settings: &str, query: &str) -> u64 {
    let output = server.psql(&format!("{settings} EXPLAIN (ANALYZE, BUFFERS, FORMAT json) {query}"));
    let plans: serde_json::Value = serde_json::from_str(&output).unwrap();
    ["Shared Hit Blocks", "Shared Read Blocks"]
        .iter()
        .map(|name| plans[0]["Plan"][name].as_u64().unwrap())
        .sum()
}

#[test]
fn an_index_scan_of_few_rows_is_preferred_to_datafusion() {
    let server = Server::start(&scratch_dir("plans").join("data"));
    server.psql(
        "CREATE TABLE t AS SELECT i * 7919 % 20000 k, i n, 'x'::char(200) pad FROM generate_series(1, 20000) i;
         CREATE INDEX ON t (k); ANALYZE t",
    );
    for (rows, is_offloaded) in [(60, false), (2000, true)] {
        let plan = server.psql(&format!(
            "SET redoubt.datafusion_above_cost = 100; EXPLAIN SELECT sum(n) FROM t WHERE k < {rows}"
        ));
        assert_eq!(plan.contains("DataFusion"), is_offloaded, "{plan}");
    }
    let page =
        "SELECT * FROM (SELECT n, row_number() OVER (ORDER BY k DESC) r FROM t) o WHERE r BETWEEN 21 AND 40";
    let plan = server.psql(&format!("SET redoubt.datafusion_above_cost = 100; EXPLAIN {page}"));
    assert!(plan.contains("Index Scan Backward"), "{plan}");
}

#[test]
fn planning_samples_only_part_of_a_large_catalog_table() {
    let server =
        Server::start_with(&scratch_dir("plans").join("data"), unused_port(), &["-c", "autovacuum=off"]);
    server.psql(
        "DO $$ BEGIN FOR n IN 1..6000 LOOP PERFORM lo_from_bytea(0, repeat('x', 1800)::bytea); END LOOP; END $$",
    );
    let output = server.psql("EXPLAIN (BUFFERS, FORMAT json) SELECT FROM pg_largeobject WHERE pageno = 0");
    let plans: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert!((500..1000).contains(&plans[0]["Planning"]["Shared Hit Blocks"].as_u64().unwrap()), "{output}");
    assert!((5000..7000).contains(&plans[0]["Plan"]["Plan Rows"].as_u64().unwrap()), "{output}");
}

/// Checks that a cached plan still requires the EXECUTE privilege on a function that was inlined. PostgreSQL keeps
/// running such a plan without checking the privilege.
#[test]
fn a_cached_plan_checks_the_privilege_to_call_an_inlined_function() {
    let server = Server::start(&scratch_dir("plans").join("data"));
    let output = server.psql(
        "CREATE ROLE callers; CREATE ROLE clerk IN ROLE callers;
         CREATE FUNCTION ones() RETURNS SETOF int LANGUAGE sql STABLE AS 'SELECT 1';
         REVOKE ALL ON FUNCTION ones FROM PUBLIC; GRANT EXECUTE ON FUNCTION ones TO callers;
         CREATE FUNCTION may_call() RETURNS bool LANGUAGE plpgsql AS
         'BEGIN PERFORM FROM ones(); RETURN true; EXCEPTION WHEN insufficient_privilege THEN RETURN false; END';
         SET ROLE clerk; SELECT may_call(); RESET ROLE; REVOKE callers FROM clerk; SET ROLE clerk; SELECT may_call()",
    );
    assert_eq!(Vec::from_iter(output.lines()), ["t", "f"]);
}

/// Checks that constant folding gives the same results as in earlier releases. PostgreSQL 15 treats the dropped column
/// as NULL, and evaluates the division while planning.
#[test]
fn constant_folding_keeps_the_results_of_earlier_releases() {
    let server = Server::start(&scratch_dir("plans").join("data"));
    let output = server.psql(
        "CREATE TABLE t AS SELECT 1 a, 2 gone; ALTER TABLE t DROP gone;
         SELECT ROW(a)::t IS NOT NULL FROM t, (VALUES (0)) v(n) WHERE CASE WHEN a > 1 THEN 1 / n END IS NULL",
    );
    assert_eq!(output.trim(), "t");
}

/// Checks that values are computed no sooner and no more often than in earlier releases. PostgreSQL divides by zero in
/// both statements, and calls `counted` for each row.
#[test]
fn values_are_computed_no_sooner_and_no_more_often_than_in_earlier_releases() {
    let server = Server::start(&scratch_dir("plans").join("data"));
    let output = server.psql(
        "CREATE TABLE t (k int, n int) PARTITION BY LIST (k);
         CREATE TABLE many PARTITION OF t FOR VALUES IN (1); CREATE TABLE few PARTITION OF t DEFAULT;
         INSERT INTO t SELECT sign(n), n FROM generate_series(0, 900) n; CREATE INDEX ON many ((100 / n)); ANALYZE t;
         SELECT max(100 / n) FROM t WHERE n <> 0;
         SET plan_cache_mode = force_generic_plan; PREPARE guarded(int) AS SELECT FROM t WHERE $1 <> 0 AND k = 1 / $1;
         DO $$BEGIN EXECUTE 'EXPLAIN EXECUTE guarded(0)'; END$$;
         CREATE SEQUENCE calls;
         CREATE FUNCTION counted() RETURNS int STABLE LANGUAGE plpgsql AS $$BEGIN RETURN nextval('calls'); END$$;
         SELECT max(k * call) FROM t, (VALUES (counted())) v(call)",
    );
    assert_eq!(Vec::from_iter(output.lines()), ["100", "1"]);
}

#[test]
fn excluding_one_value_needs_a_custom_plan_only_if_the_value_can_matter() {
    let server = Server::start(&scratch_dir("plans-generic").join("data"));
    server.psql(
        "CREATE TABLE t AS SELECT g id, g % 100 spread, (g % 100 = 0)::int skewed FROM generate_series(1, 15000) g;
         CREATE TABLE u AS TABLE t;
         CREATE INDEX ON t (id);
         CREATE INDEX ON u (id) WHERE spread <> 1;
         ANALYZE",
    );
    for (rows, is_generic) in
        [("t WHERE spread <> $1", true), ("t WHERE skewed <> $1", false), ("u WHERE spread <> $1", false)]
    {
        // A custom plan for NULL reads nothing, so it always wins a comparison of costs.
        let executions = "EXECUTE s(NULL);".repeat(7);
        let output = server.psql(&format!(
            "PREPARE s(int) AS SELECT count(*) FROM {rows}; {executions}
             SELECT generic_plans > 0 FROM pg_prepared_statements"
        ));
        assert_eq!(output.lines().last(), Some(if is_generic { "t" } else { "f" }), "{rows}");
    }
}
