//! Tests hash joins, groupings, sorts and windows that do not fit in memory, and semi and anti joins over duplicate
//! keys.

use crate::run_queries;
use redoubt_conformance::{Server, read_metrics, scratch_dir, unused_port};

/// Tables with skewed keys. With 1 MB of memory, the wide rows of key 0 do not fit on either side, and the buckets of
/// the other keys have to be repartitioned.
const SKEWED_TABLES_SQL: &str = "
    CREATE TABLE x AS SELECT id, CASE WHEN id % 400 = 0 THEN 0 WHEN id % 7 > 0 THEN id END AS k,
        repeat(md5(id::text), CASE WHEN id % 400 = 0 THEN 20 ELSE 1 END) AS pad FROM generate_series(1, 200000) id;
    CREATE TABLE y AS SELECT id, CASE WHEN id % 300 = 0 THEN 0 WHEN id % 11 > 0 THEN id::int8 / 2 * 3 END AS k,
        repeat(md5(id::text), CASE WHEN id % 300 = 0 THEN 20 ELSE 1 END) AS pad FROM generate_series(1, 150000) id;
    ANALYZE";

fn spilling_queries() -> Vec<String> {
    // On each side, some rows with key 0 have no match.
    let on = "x.k = y.k AND x.id > y.id / 2 + 9000 AND y.id % 900 > 0 AND x.pad > y.pad";
    let sums = "count(*), sum(x.id), sum(y.id), sum(length(x.pad)), sum(ascii(y.pad))";
    let mut queries = Vec::new();
    for join in ["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"] {
        queries.push(format!("SELECT {sums} FROM x {join} y ON {on}"));
    }
    for (outer, inner, not) in [("x", "y", ""), ("x", "y", "NOT"), ("y", "x", ""), ("y", "x", "NOT")] {
        queries.push(format!(
            "SELECT count(*), sum(id), max(pad) FROM {outer} WHERE {not} EXISTS (SELECT FROM {inner} WHERE {on})"
        ));
    }
    let others = [
        "SELECT count(*) FROM x FULL JOIN y ON x.k = y.k",
        "SELECT count(*), min(y.pad) FROM x LEFT JOIN y ON x.pad = y.pad AND x.id % 3 = y.id % 6",
        "SELECT sum(x.id / 4.0), sum(y.id) FROM x JOIN y ON x.id / 2.0 = y.id * 1.00",
        "SELECT count(*), sum(z.id) FROM x JOIN y ON x.id = y.id LEFT JOIN x z ON z.id = y.k + 1",
        "SELECT x.id % 50000, max(y.pad) FROM x JOIN y ON x.id = y.id GROUP BY 1 ORDER BY 2, 1 LIMIT 5",
        "SELECT sum(1 / (x.id - 149000 + length(y.pad) * 0)) FROM x JOIN y ON x.id = y.id",
    ];
    queries.extend(others.map(String::from));
    queries
}

#[test]
fn hash_joins_spill() {
    let port = unused_port();
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let data = scratch_dir("analytics-spill").join("data");
    let server = Server::start_with(&data, unused_port(), &["-c", &address]);
    server.psql(SKEWED_TABLES_SQL);
    let spilled =
        || read_metrics(port, ["redoubt_datafusion_spilled_joins_total"]).expect("metrics")[0] as usize;
    let queries = spilling_queries();
    let expected = run_queries(&server, "row", &queries);
    for (memory, spills) in [("256MB", false), ("4MB", true), ("1MB", true)] {
        for (query, expected) in queries.iter().zip(&expected) {
            let (before, sql) = (spilled(), format!("SET redoubt.datafusion_mem = '{memory}'; {query}"));
            assert_eq!(&run_queries(&server, "datafusion", &[sql])[0], expected, "{memory}: {query}");
            assert!(memory == "4MB" || (spilled() > before) == spills, "{memory}: {query}");
        }
    }

    let little = "SET redoubt.datafusion_mem = '1MB'";
    let join = "SELECT count(*) FROM x JOIN y USING (id)";
    assert!(server.psql(&format!("{little}; EXPLAIN {join}")).starts_with("Custom Scan"), "auto chooses it");
    let error = server.try_psql(&format!("{little}; SET temp_file_limit = '100kB'; {join}"));
    assert!(error.is_err_and(|error| error.contains("exceeds temp_file_limit")));
    let endless = "SELECT count(*) FROM x JOIN y ON x.id % 2 = y.id % 2 AND x.id + y.id < 0";
    let forced = "SET redoubt.executor = datafusion; SET statement_timeout = '500ms'";
    let error = server.try_psql(&format!("{little}; {forced}; {endless}"));
    assert!(error.is_err_and(|error| error.contains("statement timeout")));
}

#[test]
fn group_by_spills_to_disk_with_correct_results() {
    let server = Server::start(&scratch_dir("analytics-groups").join("data"));
    server.psql(SKEWED_TABLES_SQL);
    let calls = "count(*) n, sum(id / 4.0) s, avg(k) a, max(pad) m, count(k) FILTER (WHERE id % 3 = 0) f";
    let sums = "count(*), sum(n * n), sum(s * n), sum(a), sum(ascii(m)), sum(f * n)";
    // The keys are clustered, scattered, NULL, wide, or equal with different bytes.
    let keys = [
        "id / 3",
        "id % 70001",
        "k",
        "k % 30011, nullif(id % 2, 0)",
        "pad",
        "id % 50000 / 2.0",
        "id % 1 = 0, ascii(pad), id::text",
    ];
    let mut queries =
        keys.map(|keys| format!("SELECT {sums} FROM (SELECT {calls} FROM x GROUP BY {keys}) s")).to_vec();
    queries.extend([
        // A group returns the key of its first row.
        "SELECT sum(scale(n) * n) FROM (SELECT round(id % 60000, id / 60000) n FROM x GROUP BY 1) s".into(),
        "SELECT count(*), max(t::text) FROM (SELECT pad::bpchar t FROM x GROUP BY 1) s".into(),
        // Each row replaces the previous maximum.
        "SELECT max(lpad(id::text, 40, '0')) FROM x".into(),
        "SELECT count(*), sum(k) FROM (SELECT k FROM x EXCEPT ALL SELECT k FROM y) s".into(),
        "SELECT pad, count(*) FROM x GROUP BY 1 ORDER BY 2 DESC, 1".into(),
    ]);
    let with = |setting: &str, memory: &str| -> Vec<String> {
        queries.iter().map(|query| format!("SET {setting} = '{memory}'; {query}")).collect()
    };
    let expected = run_queries(&server, "row", &with("work_mem", "512MB"));
    let little = "redoubt.datafusion_mem";
    for (executor, setting, memory) in
        [("row", "work_mem", "4MB"), ("datafusion", little, "1MB"), ("datafusion", little, "12MB")]
    {
        let all = run_queries(&server, executor, &with(setting, memory));
        for ((query, expected), got) in queries.iter().zip(&expected).zip(&all) {
            assert!(got == expected, "{memory}: {query}: {:?}", &got[..got.len().min(3)]);
        }
    }
    // Threads spill the rows that they exchange, and in some runs they do so at the same time.
    let sorted = "SELECT pad, count(*) FROM x GROUP BY 1 ORDER BY 2 DESC, 1 OFFSET 199999";
    let runs: Vec<_> = (0..40)
        .map(|run| format!("SET statement_timeout = '1min'; SET {little} = '{}MB'; {sorted}", 2 + run % 3))
        .collect();
    assert!(run_queries(&server, "datafusion", &runs).iter().all(|rows| rows[0].starts_with("fffff")));

    let little = "SET redoubt.executor = datafusion; SET redoubt.datafusion_mem = '1MB'";
    let error = server.try_psql(&format!("{little}; SET temp_file_limit = '100kB'; {}", queries[0]));
    assert!(error.is_err_and(|error| error.contains("exceeds temp_file_limit")));
}

/// Checks that each query matches the row executor's result with every DataFusion memory limit in `memories`, and
/// spills to a temporary file with the first limit.
fn check_spilling(server: &Server, memories: &[&str], queries: &[String]) {
    let with = |settings: &str| -> Vec<String> {
        queries.iter().map(|query| format!("SET {settings}; {query}")).collect()
    };
    let expected = run_queries(server, "row", &with("work_mem = '512MB'"));
    for memory in memories {
        let all = run_queries(server, "datafusion", &with(&format!("redoubt.datafusion_mem = '{memory}'")));
        for ((query, expected), got) in queries.iter().zip(&expected).zip(&all) {
            let is_right = got == expected && !got[0].contains("ERROR");
            assert!(is_right, "{memory}: {query}: {:?}", &got[..got.len().min(3)]);
        }
    }
    let no_file = with(&format!("temp_file_limit = 1; SET redoubt.datafusion_mem = '{}'", memories[0]));
    for (query, got) in queries.iter().zip(run_queries(server, "datafusion", &no_file)) {
        assert!(got[0].contains("exceeds temp_file_limit"), "{query}");
    }
}

/// Checks the fallback to the row executor for a query that runs out of memory in DataFusion after computing part of
/// its result.
fn check_row_executor_fallback(server: &Server, query: &str) {
    let little = "SET redoubt.datafusion_mem = '4MB'; SET redoubt.datafusion_above_cost = 0";
    assert!(server.psql(&format!("{little}; EXPLAIN {query}")).starts_with("Custom Scan"), "auto chooses it");
    let run = |executor| run_queries(server, executor, &[format!("{little}; {query}")]).swap_remove(0);
    assert!(run("datafusion").iter().any(|line| line.contains("out of memory")));
    assert!(run("auto") == run("row"));
}

/// A condition that matches all rows, although the planner expects one in 200.
const UNDERESTIMATED_CONDITION: &str = "id % 1 = id % 1 + 0";

#[test]
fn aggregates_without_partial_states_spill() {
    let server = Server::start(&scratch_dir("analytics-whole-groups").join("data"));
    server.psql(SKEWED_TABLES_SQL);
    let query = |(calls, keys)| {
        format!("SELECT count(*), sum(hashtext(s)) FROM (SELECT concat({calls}) s FROM x GROUP BY {keys}) s")
    };
    // The digits of the floats depend on the order of a group's rows.
    let fixed = "sum(1 / id::float8), stddev(k::float8), max(id / 4.0), max(pad::char(40)), count(*)";
    let distinct = "count(DISTINCT k), ' ', count(DISTINCT pad) FILTER (WHERE id % 3 > 0), ' ', sum(id)";
    let cases = [
        (fixed, "id % 30011"),
        (fixed, "k"),
        (fixed, "left(pad, 4), nullif(id % 2, 0)"),
        (fixed, "id % 30000 / 2.0"),
        ("string_agg(pad, ',' ORDER BY id), array_agg(k ORDER BY id DESC)", "id / 3"),
        ("count(DISTINCT k / 2), max(id / 4.0)", "id % 30011"),
        (distinct, "()"),
        (distinct, "id % 3"),
        (distinct, "k % 50021"),
        ("count(DISTINCT id % 150000), ' ', count(DISTINCT pad) FILTER (WHERE id < 0)", "()"),
    ];
    check_spilling(&server, &["1MB", "8MB", "256MB"], &cases.map(query));

    let little = "SET redoubt.executor = datafusion; SET redoubt.datafusion_mem = '1MB'";
    let check = |query: &str, expect: &str| assert_eq!(server.psql(&format!("{little}; {query}")), expect);
    check("SELECT count(DISTINCT k), sum(id::float8) FROM x WHERE id < 0", "0|");
    check("SELECT max(lpad(id::text, 40, '0')::char(40))::int FROM x", "200000");
    let late = "SELECT least(id, 50000), length(string_agg(repeat(pad, 9), '')) FROM x";
    check_row_executor_fallback(&server, &format!("{late} WHERE {UNDERESTIMATED_CONDITION} GROUP BY 1"));
}

#[test]
fn window_functions_spill_to_disk() {
    let server = Server::start(&scratch_dir("analytics-windows").join("data"));
    server.psql(SKEWED_TABLES_SQL);
    let calls = "id, row_number() OVER w, lag(pad) OVER w, sum(k) OVER w, count(*) OVER (w ROWS 2 PRECEDING)";
    // The partitions have a few rows, exactly one batch, or several batches.
    let keys = ["id % 30011", "left(pad, 2), k % 2", "id % 7000 / 2.0", "(id - 1) / 8192", "k % 10"];
    let query = |keys| {
        let rows =
            format!("SELECT concat({calls}) s FROM x WINDOW w AS (PARTITION BY {keys} ORDER BY id DESC)");
        format!("SELECT count(*), sum(hashtext(s)) FROM ({rows}) s")
    };
    check_spilling(&server, &["24MB"], &keys.map(query));
    check_spilling(&server, &["1MB"], &[query(keys[0])]);
    let late = "SELECT id, rank() OVER (PARTITION BY least(id, 50000) ORDER BY id) FROM x";
    check_row_executor_fallback(&server, &format!("{late} WHERE {UNDERESTIMATED_CONDITION}"));

    let is_chosen = |keys: &str| {
        let query =
            format!("SELECT max(n) FROM (SELECT rank() OVER (PARTITION BY {keys} ORDER BY id) n FROM x) s");
        let little = "SET redoubt.datafusion_mem = '4MB'; SET redoubt.datafusion_above_cost = 0";
        server.psql(&format!("{little}; EXPLAIN {query}")).starts_with("Custom Scan")
    };
    assert!(is_chosen("k") && !is_chosen("k > 0"));
}

/// Checks that sorts spill to disk. With 1 MB of memory there are more sorted runs than a single merge pass can handle.
#[test]
fn datafusion_sorts_spill_to_disk_and_match_the_row_executor() {
    let server = Server::start(&scratch_dir("analytics-sorts").join("data"));
    server.psql("CREATE TABLE t AS SELECT id, nullif(left(md5(id::text), id % 20), '') AS pad FROM generate_series(1, 700000) id");
    let query = "SELECT id, pad FROM t ORDER BY pad DESC, id % 1000 / 8.0, id";
    let expected = server.psql(&format!("SET redoubt.executor = row; {query}"));
    for memory in ["1MB", "8MB", "64MB"] {
        let little = format!("SET redoubt.executor = datafusion; SET redoubt.datafusion_mem = '{memory}'");
        assert!(server.psql(&format!("{little}; {query}")) == expected, "{memory}");
    }
    check_spilling(&server, &["1MB"], &[format!("{query} LIMIT 9 OFFSET 500000")]);
}

/// Checks that semi and anti joins stop at the first match. The test data has tens of billions of pairs with equal
/// keys, so they would not finish otherwise.
#[test]
fn semi_and_anti_joins_stop_at_the_first_match() {
    let server = Server::start(&scratch_dir("analytics-existence").join("data"));
    server.psql(
        "CREATE TABLE x AS SELECT id, nullif(id % 5, 4) AS k, 't' || id % 5 AS t FROM generate_series(1, 300000) id;
         CREATE TABLE y AS SELECT id, nullif(id % 4 * 2, 6) AS k, 't' || id % 3 AS t FROM generate_series(1, 400000) id;
         ANALYZE",
    );
    let mut queries = Vec::new();
    for on in ["x.k = y.k", "x.t = y.t", "x.k = y.k AND x.t = y.t", "x.k = y.k AND (x.id + y.id) % 7 = 0"] {
        for (outer, inner, not) in [("x", "y", ""), ("x", "y", "NOT"), ("y", "x", ""), ("y", "x", "NOT")] {
            let test = format!("{not} EXISTS (SELECT FROM {inner} WHERE {on})");
            queries.push(format!(
                "SET statement_timeout = '2min'; SELECT count(*), sum(id) FROM {outer} WHERE {test}"
            ));
        }
    }
    // Rows with the same key find their matches in different batches, or not at all.
    let late = "EXISTS (SELECT FROM y WHERE x.k = y.k AND x.id * 7 % 53 - y.id / 10000 = 0)";
    queries.push(format!("SELECT count(*), sum(id) FROM x WHERE id < 100 AND {late}"));
    let (by_rows, by_columns) =
        (run_queries(&server, "row", &queries), run_queries(&server, "datafusion", &queries));
    for ((query, rows), columns) in queries.iter().zip(&by_rows).zip(&by_columns) {
        assert!(rows == columns && !rows[0].contains("ERROR"), "{query}: {rows:?}, {columns:?}");
    }
}

#[test]
fn a_semi_join_hashes_its_smaller_side() {
    let server = Server::start(&scratch_dir("analytics-smaller-side").join("data"));
    // Matches are spread evenly, because a filter that passes most of its first rows is disabled.
    server.psql(
        "CREATE TABLE x AS SELECT generate_series(1, 20000) AS id;
         CREATE TABLE y AS SELECT id * 4999 % 100000 AS id FROM generate_series(1, 400000) id; ANALYZE",
    );
    let plan = server.psql(
        "SET redoubt.executor = datafusion;
         EXPLAIN (ANALYZE, COSTS off, TIMING off) SELECT count(*) FROM x WHERE id IN (SELECT id FROM y)",
    );
    // The larger side is not grouped, and its scan filters rows by the smaller side's keys.
    assert!(!plan.contains("HashAggregate") && plan.contains("Seq Scan on y (actual rows=80000 "), "{plan}");
}
