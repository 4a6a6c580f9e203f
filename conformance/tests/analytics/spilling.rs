//! Hash joins, groups and sorts that do not fit in memory, and semi and anti joins over keys that repeat.

use crate::answers;
use redoubt_conformance::{Server, metrics, scratch_dir, unused_port};

/// With 1 MB, the wide rows of key 0 fit on neither side, and the buckets of the others have to be divided again.
const SKEWED: &str = "
    CREATE TABLE x AS SELECT id, CASE WHEN id % 400 = 0 THEN 0 WHEN id % 7 > 0 THEN id END AS k,
        repeat(md5(id::text), CASE WHEN id % 400 = 0 THEN 20 ELSE 1 END) AS pad FROM generate_series(1, 200000) id;
    CREATE TABLE y AS SELECT id, CASE WHEN id % 300 = 0 THEN 0 WHEN id % 11 > 0 THEN id::int8 / 2 * 3 END AS k,
        repeat(md5(id::text), CASE WHEN id % 300 = 0 THEN 20 ELSE 1 END) AS pad FROM generate_series(1, 150000) id;
    ANALYZE";

fn spilling_queries() -> Vec<String> {
    // Of key 0, some rows of each side have no match.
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
    server.psql(SKEWED);
    let spilled = || metrics(port, ["redoubt_datafusion_spilled_joins_total"]).expect("metrics")[0] as usize;
    let queries = spilling_queries();
    let expected = answers(&server, "row", &queries);
    for (memory, spills) in [("256MB", false), ("4MB", true), ("1MB", true)] {
        for (query, expected) in queries.iter().zip(&expected) {
            let (before, sql) = (spilled(), format!("SET redoubt.datafusion_mem = '{memory}'; {query}"));
            assert_eq!(&answers(&server, "datafusion", &[sql])[0], expected, "{memory}: {query}");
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
fn groups_spill() {
    let server = Server::start(&scratch_dir("analytics-groups").join("data"));
    server.psql(SKEWED);
    let calls = "count(*) n, sum(id / 4.0) s, avg(k) a, max(pad) m, count(k) FILTER (WHERE id % 3 = 0) f";
    let sums = "count(*), sum(n * n), sum(s * n), sum(a), sum(ascii(m)), sum(f * n)";
    // Keys that lie together, that are scattered, NULL, wide, and compared by other bytes.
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
        // A group shows its first row's key.
        "SELECT sum(scale(n) * n) FROM (SELECT round(id % 60000, id / 60000) n FROM x GROUP BY 1) s".into(),
        "SELECT count(*), max(t::text) FROM (SELECT pad::bpchar t FROM x GROUP BY 1) s".into(),
        // Each row replaces the text before it.
        "SELECT max(lpad(id::text, 40, '0')) FROM x".into(),
        "SELECT count(*), sum(k) FROM (SELECT k FROM x EXCEPT ALL SELECT k FROM y) s".into(),
        "SELECT pad, count(*) FROM x GROUP BY 1 ORDER BY 2 DESC, 1".into(),
    ]);
    let with = |setting: &str, memory: &str| -> Vec<String> {
        queries.iter().map(|query| format!("SET {setting} = '{memory}'; {query}")).collect()
    };
    let expected = answers(&server, "row", &with("work_mem", "512MB"));
    let little = "redoubt.datafusion_mem";
    for (executor, setting, memory) in
        [("row", "work_mem", "4MB"), ("datafusion", little, "1MB"), ("datafusion", little, "12MB")]
    {
        let all = answers(&server, executor, &with(setting, memory));
        for ((query, expected), got) in queries.iter().zip(&expected).zip(&all) {
            assert!(got == expected, "{memory}: {query}: {:?}", &got[..got.len().min(3)]);
        }
    }
    // Threads spill the rows that they pass to each other, at the same time in some runs.
    let sorted = "SELECT pad, count(*) FROM x GROUP BY 1 ORDER BY 2 DESC, 1 OFFSET 199999";
    let runs: Vec<_> = (0..40)
        .map(|run| format!("SET statement_timeout = '1min'; SET {little} = '{}MB'; {sorted}", 2 + run % 3))
        .collect();
    assert!(answers(&server, "datafusion", &runs).iter().all(|rows| rows[0].starts_with("fffff")));

    let little = "SET redoubt.executor = datafusion; SET redoubt.datafusion_mem = '1MB'";
    let error = server.try_psql(&format!("{little}; SET temp_file_limit = '100kB'; {}", queries[0]));
    assert!(error.is_err_and(|error| error.contains("exceeds temp_file_limit")));
}

/// With 1 MB there are more runs than one merge takes.
#[test]
fn sorts_spill() {
    let server = Server::start(&scratch_dir("analytics-sorts").join("data"));
    server.psql("CREATE TABLE t AS SELECT id, nullif(left(md5(id::text), id % 20), '') AS pad FROM generate_series(1, 700000) id");
    let query = "SELECT id, pad FROM t ORDER BY pad DESC, id % 1000 / 8.0, id";
    let expected = server.psql(&format!("SET redoubt.executor = row; {query}"));
    for memory in ["1MB", "8MB", "64MB"] {
        let little = format!("SET redoubt.executor = datafusion; SET redoubt.datafusion_mem = '{memory}'");
        assert!(server.psql(&format!("{little}; {query}")) == expected, "{memory}");
    }
}

/// There are tens of billions of pairs with equal keys.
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
    // Rows of one key find their matches in different batches, or none.
    let late = "EXISTS (SELECT FROM y WHERE x.k = y.k AND x.id * 7 % 53 - y.id / 10000 = 0)";
    queries.push(format!("SELECT count(*), sum(id) FROM x WHERE id < 100 AND {late}"));
    let (by_rows, by_columns) = (answers(&server, "row", &queries), answers(&server, "datafusion", &queries));
    for ((query, rows), columns) in queries.iter().zip(&by_rows).zip(&by_columns) {
        assert!(rows == columns && !rows[0].contains("ERROR"), "{query}: {rows:?}, {columns:?}");
    }
}
