//! Tests that the column cache is used, stays within its size, and never changes the rows that a snapshot sees.

use crate::{Random, run_queries};
use redoubt_conformance::{PsqlSession, Server, scratch_dir, unused_port};
use std::time::{Duration, Instant};

/// A table of three row groups, with a column for each encoding, with and without NULLs.
const CREATE_TABLE_SQL: &str = "CREATE TABLE t (id int PRIMARY KEY, small int2, big int8, price numeric(12,2), mixed numeric, day date,
        kind char(6), word text, note text) WITH (autovacuum_enabled = off);
    INSERT INTO t SELECT g, nullif(g % 7, 3), g::int8 * g * g, nullif(g % 5000, 17) * 1.01, round(g / 7.0, g % 3),
        date '2000-01-01' + g / 20, 'k' || nullif(g % 5, 0), (g % 11)::text, 'né ' || md5(g::text) || md5(g || '')
    FROM generate_series(1, 20000) g; ANALYZE t";
/// The argument that makes the column cache too small for any row group to fit in memory, so that the cache file is
/// used.
const TINY_COLUMN_CACHE_ARG: &str = "-credoubt.column_cache=100kB";
const USE_DATAFUSION_SQL: &str = "SET redoubt.executor = datafusion;";

fn start(arguments: &[&str]) -> Server {
    let arguments = [&["-cautovacuum_naptime=1d"], arguments].concat();
    let server = Server::start_with(&scratch_dir("column-cache").join("data"), unused_port(), &arguments);
    server.psql(CREATE_TABLE_SQL);
    server
}

fn run_ok(session: &mut PsqlSession, sql: &str) -> String {
    assert_eq!(session.run(sql), "00000", "{sql}");
    session.last_output.join("\n")
}

fn cache_counter(server: &Server, column: &str) -> u64 {
    let sql =
        format!("SELECT coalesce(sum({column}), 0) FROM redoubt_column_cache() WHERE relid = 't'::regclass");
    server.psql(&sql).parse().expect("a number")
}

#[test]
fn only_changed_blocks_are_read_again() {
    let server = start(&[]);
    let check = |change: &str, expect: &str, blocks_read: u64| {
        server.psql(change);
        let before = cache_counter(&server, "blks_read");
        assert_eq!(
            server.psql(&format!("{USE_DATAFUSION_SQL} SELECT count(*), max(id) FROM t")),
            expect,
            "{change}"
        );
        assert_eq!(cache_counter(&server, "blks_read") - before, blocks_read, "{change}");
    };
    check("SELECT redoubt_prewarm('t')", "20000|20000", 0);
    check("DELETE FROM t WHERE id IN (1, 20000)", "19998|19999", 2);
    check("SELECT redoubt_prewarm('t')", "19998|19999", 0);
    server.psql("TRUNCATE t; INSERT INTO t VALUES (5)");
    assert_eq!(server.psql(&format!("{USE_DATAFUSION_SQL} SELECT count(*), max(id) FROM t")), "1|5");
    // The table's old storage has its own row of counters until it is freed, which may happen at any time.
    let of_new_storage = "SELECT blks_hit, blks_read FROM redoubt_column_cache() WHERE relid = 't'::regclass AND blks_cached = 1";
    assert_eq!(server.psql(of_new_storage), "0|1");
    let error = server.try_psql("CREATE ROLE plain; SET ROLE plain; SELECT redoubt_prewarm('t')");
    assert!(error.is_err_and(|error| error.contains("permission denied for table t")));
}

/// Checks that cached columns stay correct when blocks change. Each column is refreshed by the scans that read it, and
/// can then be combined with columns that other scans refreshed.
#[test]
fn cached_columns_are_refreshed_by_rereading_only_changed_blocks() {
    let server = start(&[]);
    server.psql("SELECT redoubt_prewarm('t')");
    server.psql(
        "UPDATE t SET note = 'new', mixed = 1e40 WHERE id % 9000 = 1; DELETE FROM t WHERE id / 300 = 7",
    );
    let blocks_read = |columns: &str| {
        let (query, before) = (format!("SELECT {columns} FROM t"), cache_counter(&server, "blks_read"));
        let by_rows = server.psql(&format!("SET redoubt.executor = row; {query}"));
        assert!(server.psql(&format!("{USE_DATAFUSION_SQL} {query}")) == by_rows, "{query}");
        cache_counter(&server, "blks_read") - before
    };
    let changed = blocks_read("id, note");
    assert!((5..20).contains(&changed), "{changed}");
    assert!((0..20).any(|_| blocks_read("id, note") == 0));
    assert_eq!(["id, mixed", "note, mixed", "*", "*"].map(blocks_read), [changed, 0, changed, 0]);
}

#[test]
fn an_idle_server_refreshes_scanned_columns() {
    let server = start(&["-cautovacuum_naptime=1"]);
    let query = format!("{USE_DATAFUSION_SQL} SELECT count(*), sum(price) FROM t");
    server.psql(&query);
    let deadline = Instant::now() + Duration::from_secs(120);
    // Row groups are refreshed in order, but any of them may be skipped while this test polls. In that case it tries
    // again.
    for round in 0.. {
        server.psql(&format!(
            "UPDATE t SET price = price + 1 WHERE id % 1000 = 0;
             INSERT INTO t (id, price) SELECT -g - {round} * 50000, 1 FROM generate_series(1, 50000) g"
        ));
        let blocks: u64 = server.psql("SELECT pg_relation_size('t') / 8192").parse().expect("a number");
        while cache_counter(&server, "blks_cached") < blocks {
            assert!(Instant::now() < deadline, "changed or new blocks are not cached");
        }
        let before = cache_counter(&server, "blks_read");
        let by_rows = server.psql("SET redoubt.executor = row; SELECT count(*), sum(price) FROM t");
        assert_eq!(server.psql(&query), by_rows);
        if cache_counter(&server, "blks_read") == before {
            break;
        }
    }
}

#[test]
fn an_older_snapshot_reads_only_the_blocks_that_have_changed_since() {
    let server = start(&[]);
    server.psql("SELECT redoubt_prewarm('t')");
    let mut old = PsqlSession::start(&server);
    run_ok(&mut old, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1;");
    server.psql("DELETE FROM t WHERE id = 1");
    server.psql("SELECT redoubt_prewarm('t')");
    let before = cache_counter(&server, "blks_read");
    assert_eq!(run_ok(&mut old, &format!("{USE_DATAFUSION_SQL} SELECT min(id) FROM t;")), "1");
    assert_eq!(cache_counter(&server, "blks_read") - before, 1);
}

#[test]
fn changed_blocks_keep_their_position_when_row_order_matters() {
    let server = start(&[]);
    server.psql("SELECT redoubt_prewarm('t')");
    server.psql("DELETE FROM t WHERE id IN (1, 3000, 3100, 12000, 20000)");
    let (query, before) = ("SELECT id FROM t WHERE small <> 0", cache_counter(&server, "blks_read"));
    let by_rows = server.psql(&format!("SET redoubt.executor = row; {query}"));
    assert!(server.psql(&format!("{USE_DATAFUSION_SQL} {query}")) == by_rows);
    assert_eq!(cache_counter(&server, "blks_read") - before, 5);
}

#[test]
fn empty_tables_use_the_row_executor() {
    let server = start(&[]);
    let plan = "SET redoubt.datafusion_above_cost = 0; EXPLAIN SELECT count(*) FROM fresh WHERE n <> 1";
    server.psql("CREATE TABLE fresh (n int) WITH (autovacuum_enabled = off)");
    assert!(!server.psql(plan).contains("DataFusion"));
    server.psql("INSERT INTO fresh VALUES (1)");
    assert!(server.psql(plan).contains("DataFusion"));
}

#[test]
fn a_full_cache_holds_part_of_the_table() {
    let server = start(&["-credoubt.column_cache=100kB", "-credoubt.column_cache_file_size=0"]);
    server.psql("SELECT redoubt_prewarm('t')");
    assert_eq!(cache_counter(&server, "blks_cached"), 128);
    assert_eq!(server.psql(&format!("{USE_DATAFUSION_SQL} SELECT count(note) FROM t")), "20000");
    assert_eq!(cache_counter(&server, "blks_hit"), 128);
}

#[test]
fn columns_that_do_not_fit_in_memory_go_to_the_cache_file() {
    let server = start(&[TINY_COLUMN_CACHE_ARG]);
    let blocks: u64 = server.psql("SELECT redoubt_prewarm('t')").parse().expect("a number");
    let file_bytes = cache_counter(&server, "file_bytes");
    assert!(file_bytes > 1 << 20 && cache_counter(&server, "bytes") < 100 << 10);
    assert_eq!(
        server.psql(&format!("{USE_DATAFUSION_SQL} SELECT count(note), sum(small) FROM t")),
        "20000|51427"
    );
    assert_eq!(cache_counter(&server, "blks_hit"), blocks);

    // The file is unlinked, but the server still has it open.
    let open = std::fs::read_dir(format!("/proc/{}/fd", server.pid())).expect("its files").flatten();
    let is_it =
        |path: &_| std::fs::read_link(path).is_ok_and(|to| to.to_string_lossy().contains("pgsql_tmp0."));
    let path = open.map(|entry| entry.path()).find(is_it).expect("the file");
    std::fs::write(path, vec![1; file_bytes as usize]).expect("damaged");
    assert_eq!(
        server.psql(&format!("{USE_DATAFUSION_SQL} SELECT count(note), sum(small) FROM t")),
        "20000|51427"
    );
    assert_eq!(cache_counter(&server, "blks_hit"), blocks);
}

#[test]
fn serializable_scans_conflict_with_concurrent_writes() {
    let server = start(&[]);
    server.psql("SELECT redoubt_prewarm('t')");
    let mut sessions = [1, 2].map(|id| (id, PsqlSession::start(&server)));
    for (id, session) in &mut sessions {
        run_ok(session, &format!("BEGIN ISOLATION LEVEL SERIALIZABLE; DELETE FROM t WHERE id = {id};"));
    }
    for (_, session) in &mut sessions {
        assert_eq!(run_ok(session, &format!("{USE_DATAFUSION_SQL} SELECT count(*) FROM t;")), "19999");
    }
    assert_eq!(cache_counter(&server, "blks_hit"), 0);
}

/// Checks snapshot isolation in the column cache. Sessions with old snapshots and uncommitted changes share the cache,
/// and each must still see its own rows.
#[test]
fn each_snapshot_sees_its_own_rows_in_the_column_cache() {
    [start(&[]), start(&[TINY_COLUMN_CACHE_ARG])]
        .into_iter()
        .for_each(|server| change_and_compare(server, 400));
}

#[test]
fn concurrent_snapshots_see_the_right_rows_through_the_column_cache() {
    [start(&[]), start(&[TINY_COLUMN_CACHE_ARG])]
        .into_iter()
        .for_each(|server| change_and_compare(server, 80));
}

fn change_and_compare(server: Server, steps: usize) {
    let mut sessions = [(); 3].map(|()| PsqlSession::start(&server));
    let mut random = Random(1);
    for step in 0..steps {
        let who = random.below(3);
        // Each session changes its own rows, so it never blocks.
        let own = format!("id % 3 = {who} AND id / 6 % {} = {step}", 400 + random.below(3000));
        let change = match random.below(12) {
            0 => "COMMIT; BEGIN ISOLATION LEVEL REPEATABLE READ".into(),
            1 => "COMMIT; BEGIN".into(),
            2 => "ROLLBACK; VACUUM (TRUNCATE off) t".into(),
            3 => format!("UPDATE t SET price = price + 1, big = -big, word = 'new' WHERE {own}"),
            4 => format!("DELETE FROM t WHERE {own}"),
            5 => format!(
                "INSERT INTO t (id, big) SELECT 30000 + {step} * 900 + g * 3 + {who}, g FROM generate_series(1, 200) g"
            ),
            6 | 7 => "SELECT redoubt_prewarm('t')".into(),
            _ => String::new(),
        };
        let session = &mut sessions[who];
        run_ok(session, &format!("SET client_min_messages = error; SET redoubt.executor = row; {change};"));
        let totals = ["sum(price * id)", "sum(big)", "sum(length(word))", "sum(big::float8 * price)", "0"];
        let query = format!("SELECT count(*), {}, {} FROM t;", random.pick(&totals), random.pick(&totals));
        let by_rows = run_ok(session, &format!("SET redoubt.executor = row; {query}"));
        assert_eq!(
            run_ok(session, &format!("{USE_DATAFUSION_SQL} {query}")),
            by_rows,
            "step {step}: {change}"
        );
    }
    assert!(cache_counter(&server, "blks_hit") > 0);
}

#[test]
fn cached_columns_reflect_changes_of_the_table_definition() {
    let server = start(&[]);
    for (change, expect) in [
        ("ALTER TABLE t ADD extra int DEFAULT 1", "20000"),
        ("ALTER TABLE t ADD extra int DEFAULT 2", "40000"),
        ("ALTER TABLE t ADD extra int8", ""),
        ("ALTER TABLE t ALTER small TYPE int8 USING 3; ALTER TABLE t RENAME small TO extra", "60000"),
    ] {
        assert_eq!(
            server.psql(&format!("BEGIN; {change}; {USE_DATAFUSION_SQL} SELECT sum(extra) FROM t; ROLLBACK")),
            expect
        );
    }
}

const QUERIES: &[&str] = &[
    "SELECT * FROM t WHERE id % 997 = 17",
    "SELECT kind, sum(price * (1 - small)), avg(mixed), avg(big), avg(small), count(DISTINCT word) FROM t GROUP BY 1",
    "SELECT id / 3, avg(id - 9000), sum(mixed) FROM t GROUP BY 1",
    "SELECT min(day), max(big), min(small), count(price), sum(small + 1), sum(big / 7 % 5) FROM t",
    "SELECT count(*) FROM t WHERE day >= '2001-01-01' AND day < date '2001-01-01' + interval '13 months' AND price > 17.17",
    "SELECT count(*) FROM t WHERE kind IN ('k1', 'k2 ') OR word NOT IN ('1', '2') AND note LIKE 'n%ab%1'",
    "SELECT substr(note, 2, 3), kind::text || '.', max(length(note)) FROM t WHERE note NOT LIKE '%00%' GROUP BY 1, 2",
    // A dictionary also contains the values of rows that the condition filters out.
    "SELECT sum(100 / word::int) FROM t WHERE word <> '0'",
    "SELECT sum(100 / word::int) FROM t",
    "SELECT sum(id * id * small) FROM t",
    "SELECT sum(big::int) FROM t",
    "SELECT count(*), sum(b.price) FROM t a JOIN t b ON a.id = b.big WHERE a.small = 1",
    "SELECT count(*), count(b.id) FROM t a LEFT JOIN t b ON a.small = b.id AND b.id < 3",
    "SELECT id FROM t a WHERE id < 99 AND EXISTS (SELECT FROM t b WHERE b.big = a.id AND b.word <> a.word)",
    "SELECT id FROM t a WHERE id < 99 AND NOT EXISTS (SELECT FROM t b WHERE b.big = a.small)",
    "SELECT count(*) FROM t WHERE price > (SELECT avg(price) FROM t)",
    "SELECT id IN (SELECT small::int FROM t), word NOT IN (SELECT word FROM t WHERE id < 3), count(*) FROM t GROUP BY 1, 2",
    "SELECT sum(CASE WHEN id < 0 THEN (SELECT id FROM t) END) FROM t",
    "SELECT sum((SELECT id FROM t)) FROM t",
    "SELECT kind, small, grouping(small, kind), sum(price) FROM t GROUP BY CUBE (kind, small)",
    "SELECT small + 1, count(DISTINCT word) FROM t GROUP BY GROUPING SETS (small + 1, small + 1, word, ())",
    "SELECT small FROM t WHERE id < 0 GROUP BY ROLLUP (small)",
    "SELECT small, word FROM t EXCEPT SELECT small, word FROM t WHERE id < 60",
    "SELECT small, word FROM t INTERSECT SELECT small, word FROM t WHERE id < 60",
    "SELECT id FROM t LIMIT 3 OFFSET 9000",
    "SELECT id FROM t ORDER BY big LIMIT 0",
    "SELECT extract(YEAR FROM day), extract(dow FROM day + id % 2), extract(second FROM id % 2 * interval '0.5 s'), count(*)
        FROM t GROUP BY 1, 2, 3",
    // These cover the years around 1 BC, and times before and after midnight.
    "SELECT extract(year FROM d), extract(Quarter FROM d), extract(month FROM d), extract(day FROM d)
        FROM (SELECT day - 730600 + small FROM t) s (d)",
    "SELECT extract(year FROM s), extract(day FROM s), extract(hour FROM s), extract(minute FROM s)
        FROM (SELECT day - 730600 * (id % 2) + (id - 9000) * small * interval '59.5 s' FROM t) s (s)",
    "SELECT extract(year FROM d), extract(month FROM d) FROM (SELECT CASE id WHEN 9 THEN 'infinity' ELSE day END FROM t) s (d)",
    "SELECT extract(hour FROM day) FROM t",
    "SELECT sum(small + 2147483641), sum(id + -2147483647), sum(big * 1000000 * (id % 3 - 1)), sum(9 - id) FROM t",
    "SELECT sum(small + 2147483642) FROM t",
];

#[test]
fn encoded_columns_give_the_same_results_as_the_row_executor() {
    [start(&[]), start(&[TINY_COLUMN_CACHE_ARG])].into_iter().for_each(compare_executors);
}

fn compare_executors(server: Server) {
    let queries: Vec<_> = QUERIES.iter().map(ToString::to_string).collect();
    for change in ["SELECT", "UPDATE t SET price = 'NaN', mixed = 1e40 WHERE id % 9000 = 1"] {
        server.psql(change);
        let [by_rows, by_columns] =
            ["row", "datafusion"].map(|executor| run_queries(&server, executor, &queries));
        for ((query, rows), columns) in queries.iter().zip(by_rows).zip(by_columns) {
            assert_eq!(rows, columns, "{query}");
        }
    }
}

/// Checks that a join on two keys builds its hash table from the smaller side. The query has two joins, and many rows
/// of the large table `sales` remain after the first. Those rows must not be hashed.
#[test]
fn a_join_on_two_keys_hashes_the_smaller_side() {
    let server = start(&[]);
    server.psql(
        "CREATE TABLE parts AS SELECT g AS part FROM generate_series(0, 999) g;
         CREATE TABLE offers AS SELECT part, part + g AS seller FROM parts, generate_series(0, 3) g;
         CREATE TABLE sales AS SELECT offers.* FROM offers, generate_series(1, 8);
         ALTER TABLE offers ADD PRIMARY KEY (part, seller); ANALYZE",
    );
    let query = "SELECT count(*) FROM sales JOIN offers USING (part, seller) JOIN parts USING (part) WHERE parts.part < 30";
    let plan = server.psql(&format!("{USE_DATAFUSION_SQL} EXPLAIN (COSTS OFF) {query}"));
    assert!(
        plan.lines().find(|line| line.contains("Seq Scan")).is_some_and(|line| line.ends_with("sales")),
        "{plan}"
    );
}

#[test]
fn subplans_below_the_row_executor_run_in_datafusion() {
    let server = start(&["-credoubt.datafusion_above_cost=0"]);
    for (query, is_by_columns, expect) in [
        (
            "WITH w AS (SELECT word, count(*) n FROM t GROUP BY 1) SELECT sum(a.n) FROM w a JOIN w USING (word)",
            true,
            "20000",
        ),
        ("SELECT (SELECT count(small) FROM t)", true, "17143"),
        ("SELECT sum(count(*)) OVER () FROM t GROUP BY word LIMIT 1", true, "20000"),
        ("SELECT pg_size_pretty(sum(id)) FROM t", false, "191 MB"),
        // These would fail on rows that the query does not need.
        ("SELECT id FROM t WHERE 9 / (9 - id) > 0 LIMIT 1", false, "1"),
        ("SELECT EXISTS (SELECT FROM t WHERE 9 / (9 - id) > 0)", false, "t"),
    ] {
        assert_eq!(server.psql(&format!("EXPLAIN {query}")).contains("DataFusion"), is_by_columns, "{query}");
        assert_eq!(server.psql(query), expect, "{query}");
    }
}
