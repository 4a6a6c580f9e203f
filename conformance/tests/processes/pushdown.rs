//! Tests that scans filtered by the storage nodes give the same results as ordinary scans, and transfer less data.

use crate::node_counters;
use redoubt_conformance::{Server, scratch_dir, unused_port};
use std::path::Path;

const ROWS_SQL: &str = "
    CREATE TABLE t AS SELECT g AS k, 'gone' AS dropped, nullif(g % 600 - 300, 7)::int2 AS i, (g - 900) * 5000000000 AS b,
        CASE g % 50 WHEN 0 THEN 'NaN' WHEN 1 THEN '-Infinity' WHEN 2 THEN 1e-40 WHEN 3 THEN 1e600 WHEN 4 THEN NULL
            ELSE (g % 41 - 20) * 2.56 * 10::numeric ^ (g % 9 - 4) END AS n,
        CASE g % 30 WHEN 0 THEN 'NaN' WHEN 1 THEN '-0' ELSE (g % 21 - 10)::float8 END AS f,
        CASE g % 70 WHEN 0 THEN 'infinity' ELSE date '2000-01-01' + (g % 40 - 20) END AS d,
        timestamp '2000-01-01' + (g - 900) * interval '1 hour' AS ts, md5(g::text)::uuid AS u, nullif(g % 3, 2) = 1 AS yes,
        repeat(chr(60 + g % 60), CASE g % 97 WHEN 0 THEN 9000 WHEN 1 THEN 200 WHEN 2 THEN 3000 ELSE g % 3 END)::varchar AS s,
        chr(97 + g % 5)::char(4) AS c, ARRAY[g] AS a FROM generate_series(1, 2000) g;
    ALTER TABLE t DROP dropped, ADD late int DEFAULT 5;
    CREATE TABLE parent (i int2, k int); CREATE TABLE child AS TABLE t; ALTER TABLE child INHERIT parent;
    CREATE SEQUENCE calls;
    UPDATE t SET late = k, i = -i WHERE k % 11 = 0; DELETE FROM t WHERE k % 13 = 0";
const OPERANDS: &[(&str, &[&str])] = &[
    ("i", &["0", "-129", "128::int8"]),
    ("b", &["-5000000000", "1"]),
    ("n", &["0", "256", "-0.0256", "25600.000", "'NaN'"]),
    ("f", &["0", "'NaN'"]),
    (
        "d",
        &["'2000-01-01'", "timestamp '1999-12-30'", "timestamp '1999-12-30 12:00'", "timestamp 'infinity'"],
    ),
    ("ts", &["'1999-12-31'", "date '2000-01-02'"]),
    ("u", &["md5('5')::uuid"]),
    ("s", &["''", "'a'", "'a' COLLATE \"en-x-icu\""]),
    ("c", &["'c '"]),
    ("yes", &["true"]),
    ("late", &["5"]),
];
const CONDITIONS: &[&str] = &[
    "yes",
    "i IS NULL",
    "s IS NOT NULL",
    "i IN (1, 2, -3)",
    "i NOT IN (1, NULL)",
    "i < ALL ('{}')",
    "i > ANY ('{}')",
    "i < k AND c IN ('a', 'b')",
    "i > 9 AND (n < 0 OR yes AND f > 2) OR d = '2000-01-02'",
    "i > 200 OR b > k",
    "i > 200 OR s LIKE 'a%'",
];

/// Starts a server with empty caches, whose storage holds the data that the SQL statements in `rows` created.
fn start_with_cold_caches(dir: &Path, rows: &[&str], memory: &str) -> Server {
    let settings = [
        "--processes",
        "-cautovacuum=off",
        "-credoubt.prewarm=off",
        "-credoubt.file_cache_size=0",
        "-credoubt.executor=row",
        memory,
    ];
    let server = Server::start_with(dir, unused_port(), &settings);
    rows.iter().for_each(|sql| drop(server.psql(sql)));
    assert_eq!(server.stop(), Some(0));
    Server::start_with(dir, unused_port(), &settings)
}

fn generate_filter_queries() -> Vec<String> {
    let mut conditions =
        Vec::from_iter(CONDITIONS.iter().flat_map(|c| [c.to_string(), format!("NOT ({c})")]));
    for (column, values) in OPERANDS {
        for value in *values {
            conditions.extend(["=", "<>", "<", "<=", ">", ">="].map(|op| format!("{column} {op} {value}")));
            conditions.push(format!("{value} < {column}"));
        }
    }
    let others = [
        "SELECT md5(string_agg(t::text || ctid || xmin, '')) FROM t WHERE i > 0",
        "SELECT sum(length(s)), sum(a[1]), sum(late) FROM t",
        "SELECT sum(length(s)) FROM (SELECT s FROM t WHERE i > 0 ORDER BY k LIMIT 500) first",
        "SELECT sum(k) FROM parent WHERE i < 10 AND k > 500",
        "SET plan_cache_mode = force_generic_plan; PREPARE p AS SELECT sum(k) FROM t WHERE i > $2 AND c = $1; EXECUTE p('a', 5)",
        "EXECUTE p('b', -5)",
        "ALTER SEQUENCE calls RESTART; SELECT count(*), currval('calls') FROM t WHERE nextval('calls') > 0 AND (i = 1 OR i = 2 OR i = 3)",
        "BEGIN; UPDATE t SET i = 999 WHERE k < 50; SELECT md5(string_agg(t::text, '' ORDER BY k)) FROM t WHERE i = 999; ROLLBACK",
        "SELECT sum((SELECT count(*) FROM t WHERE c = 'a' AND i > g)) FROM generate_series(1, 200, 90) g",
    ];
    let sums = conditions.iter().map(|condition| format!("SELECT count(*), sum(k) FROM t WHERE {condition}"));
    sums.chain(others.map(String::from)).collect()
}

#[test]
fn filter_pushdown_does_not_change_query_results() {
    let rows = [
        ROWS_SQL,
        "VACUUM t",
        "DELETE FROM t WHERE k % 500 = 1",
        "BEGIN; UPDATE t SET i = 1 WHERE k > 1900; ROLLBACK",
    ];
    let (server, queries) = (
        start_with_cold_caches(&scratch_dir("pushdown").join("data"), &rows, "-cshared_buffers=64MB"),
        generate_filter_queries(),
    );
    let is_pushed = |begin: &str| {
        let explain = "EXPLAIN ANALYZE SELECT k FROM child WHERE i = 1";
        server
            .psql(&format!("{begin}; SET redoubt.storage_pushdown = on; {explain}"))
            .contains("Storage Pushdown: pages=")
    };
    assert!(is_pushed("BEGIN"));
    let answers =
        |mode| server.psql(&format!("SET redoubt.storage_pushdown = {mode}; {}", queries.join(";")));
    let pushed = answers("on");
    assert!(
        node_counters(&server, "pages_served").iter().sum::<u64>() > 16 * queries.len() as u64,
        "the table stayed cold"
    );
    assert!(!is_pushed("BEGIN ISOLATION LEVEL SERIALIZABLE"));
    let plain = answers("off");
    for ((pushed, plain), query) in
        pushed.lines().zip(plain.lines()).filter(|(line, _)| *line != "SET").zip(&queries)
    {
        assert_eq!(pushed, plain, "{query}");
    }
    assert_eq!(pushed, plain);
}

#[test]
fn storage_nodes_compute_aggregates_over_blocks_marked_all_visible() {
    let narrow = "CREATE TABLE narrow AS SELECT g % 3 AS k, (g % 250 * 1.01 - 50)::numeric(9, 2) AS price,
        CASE g % 100 WHEN 0 THEN 9000000000000000000 WHEN 1 THEN 1000000000000 ELSE 0 END AS b FROM generate_series(1, 200000) g";
    let changes = "UPDATE narrow SET price = 7, k = 5 WHERE price = 51 AND ctid < '(9,0)'; DELETE FROM t WHERE k = 1500";
    let rows = [ROWS_SQL, narrow, "VACUUM ANALYZE t, narrow", changes];
    let server =
        start_with_cold_caches(&scratch_dir("pushdown-totals").join("data"), &rows, "-cshared_buffers=4MB");
    let totals = "count(*), count(i), count(s), sum(i), avg(i), min(i), max(b), avg(b), sum(late), min(d), max(d), min(ts), max(ts)";
    let folded = [
        format!("SELECT {totals} FROM t"),
        format!("SELECT yes, c, {totals} FROM t WHERE k > 100 AND (f < 5 OR n > 0) GROUP BY 1, 2 ORDER BY 1, 2"),
        "SELECT count(n), sum(n), avg(n) FROM t WHERE n < 1e20 AND n > -1e20".into(),
        "SELECT sum(n), avg(n) FROM t WHERE f > 0 AND i IS NOT NULL AND k IN (5, 15, 16, 17, 18, 19, 20, 35, 38)".into(),
        "SELECT late, sum(i) FROM t WHERE i <> 3 AND late > 4 GROUP BY 1 ORDER BY 1".into(),
        "SELECT k, count(*), sum(price), min(price), max(price), sum(b), max(b) FROM narrow GROUP BY 1 ORDER BY 1".into(),
    ];
    let others =
        ["count(DISTINCT i)", "sum(i + k)", "stddev(i)", "min(n)", "sum(f)", "sum(i) FILTER (WHERE i > 3)"];
    let others = others.map(|call| format!("SELECT sum(i), {call} FROM t"));
    let ask = |executor: &str, mode: &str, query: &str| {
        server.psql(&format!(
            "SET redoubt.executor = {executor}; SET redoubt.storage_pushdown = {mode}; {query}"
        ))
    };
    let queries = folded.iter().chain(&others);
    let pushed = Vec::from_iter(queries.clone().map(|query| {
        let plan = ask("row", "on", &format!("EXPLAIN ANALYZE {query}"));
        assert_eq!(plan.contains("aggregated="), folded.contains(query), "{plan}");
        ["row", "datafusion"].map(|executor| ask(executor, "on", query))
    }));
    let sent = || node_counters(&server, "bytes_served").iter().sum::<u64>();
    let [by_choice, read] = ["auto", "off"].map(|mode| {
        let before = sent();
        (ask("row", mode, "SELECT sum(price) FROM narrow"), sent() - before)
    });
    assert!(by_choice.0 == read.0 && by_choice.1 * 20 <= read.1, "{by_choice:?} {read:?}");
    for (query, pushed) in queries.zip(pushed) {
        assert_eq!(pushed, [(); 2].map(|()| ask("row", "off", query)), "{query}");
    }
}

/// Checks that a selective scan transfers at most a twentieth of the data. It uses the columns, distributions and
/// conditions of TPC-H query 6.
#[test]
fn a_selective_scan_transfers_a_twentieth_of_the_data() {
    let rows = "CREATE TABLE lineitem AS SELECT (1 + g % 50)::numeric(15, 2) AS quantity, (g * 1.01)::numeric(15, 2) AS price,
        (g % 11 * 0.01)::numeric(15, 2) AS discount, date '1992-01-02' + g % 2521 AS shipped, repeat('x', 100) AS rest
        FROM generate_series(1, 60000) g";
    let query = "SELECT sum(price * discount) FROM lineitem WHERE shipped >= date '1994-01-01'
        AND shipped < date '1994-01-01' + interval '1' year AND discount BETWEEN 0.06 - 0.01 AND 0.06 + 0.01 AND quantity < 24";
    let server = start_with_cold_caches(
        &scratch_dir("pushdown-bytes").join("data"),
        &[rows, "CREATE TABLE other AS TABLE lineitem LIMIT 15000"],
        "-cshared_buffers=64MB",
    );
    server.psql(&format!("EXPLAIN {query}"));
    let forced = "SET redoubt.executor = datafusion; SET redoubt.storage_pushdown = on";
    let copy = query.replace("lineitem", "other");
    assert!(server.psql(&format!("{forced}; EXPLAIN ANALYZE {copy}")).contains("Storage Pushdown"));
    let by_columns = server.psql(&format!("{forced}; {copy}"));
    assert_eq!(by_columns.lines().last(), Some(server.psql(&copy).as_str()));
    let served = || node_counters(&server, "bytes_served").iter().sum::<u64>();
    // The table fits in memory: the second scan loads it, and the third finds it cached.
    let [pushed, read, cached] = [(); 3].map(|()| {
        let before = served();
        (server.psql(query), served() - before)
    });
    assert_eq!([&pushed.0, &cached.0], [&read.0; 2]);
    assert!(pushed.1 * 20 <= read.1 && cached.1 * 20 <= read.1, "{pushed:?} {read:?} {cached:?}");
}
