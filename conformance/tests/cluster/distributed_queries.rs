//! Tests queries that are distributed across readers.

use crate::{Client, Cluster, wait};
use redoubt_conformance::Server;

const ENABLE_DISTRIBUTION_SQL: &str =
    "SET redoubt.max_readers_per_query = 3; SET min_parallel_table_scan_size = '1MB'";
/// The log message that is written when a query has failed on the readers.
const RETRY_LOG_MESSAGE: &str = "retrying a query without the readers";

/// Two tables of a few thousand pages, a partitioned table, and a small one.
const CREATE_TABLES_SQL: &str = "
    CREATE TABLE a (id int, k int, t text, n numeric(10,2)) WITH (fillfactor = 10);
    CREATE TABLE b (LIKE a) WITH (fillfactor = 10);
    CREATE TABLE s (LIKE a);
    CREATE TABLE p (LIKE a) PARTITION BY RANGE (id);
    CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (19990) WITH (fillfactor = 10);
    CREATE TABLE p2 PARTITION OF p DEFAULT;
    INSERT INTO a SELECT g, nullif(g * 7 % 5003, 11), 'Ä' || g % 900, g % 77 / 4.0 FROM generate_series(1, 40000) g;
    INSERT INTO b SELECT g * 3, nullif(g * 11 % 7001, 22), 'Ä' || g % 1100, g % 13 FROM generate_series(1, 16000) g;
    INSERT INTO s SELECT * FROM b WHERE id % 700 = 0;
    INSERT INTO p SELECT * FROM a WHERE id <= 20000;
    ANALYZE";

impl Cluster {
    /// Configures a session so that its queries are distributed across all three readers.
    fn enable_distribution(&self, mut client: Client) -> Client {
        client.run(&format!("{ENABLE_DISTRIBUTION_SQL}; SET redoubt.executor = datafusion"));
        wait("three readers take part", || client.reader_count("SELECT count(*) FROM a") == 3);
        client
    }

    fn with_tables(settings: &[&str]) -> Self {
        let cluster = Self::start(3, settings);
        cluster
            .connect_writer()
            .with_setup_sql("SET synchronous_commit = remote_apply")
            .run(CREATE_TABLES_SQL);
        cluster
    }

    fn retry_count(&self) -> usize {
        Server::read_log(&self.server.dir).matches(RETRY_LOG_MESSAGE).count()
    }
}

impl Client {
    /// Returns the number of readers that EXPLAIN ANALYZE reports for a query.
    pub(crate) fn reader_count(&mut self, query: &str) -> usize {
        let plan = self.run(&format!("EXPLAIN ANALYZE {query}"));
        plan.lines().find_map(|line| line.trim().strip_prefix("Readers: ")?.parse().ok()).unwrap_or(0)
    }

    fn sorted_rows(&mut self, query: &str) -> Vec<String> {
        let mut rows: Vec<_> = self.run(query).lines().map(str::to_owned).collect();
        rows.sort();
        rows
    }
}

/// Returns test queries, each of which has a part that can be distributed.
fn queries() -> Vec<String> {
    let mut queries: Vec<String> = [
        "SELECT count(*), sum(n), min(t), avg(id) FROM a",
        "SELECT t, count(*), max(k) FROM a GROUP BY t",
        "SELECT id, sum(n) FROM a GROUP BY id",
        "SELECT t, count(DISTINCT k) FROM a GROUP BY t",
        "SELECT count(DISTINCT k) FROM a",
        "SELECT extract(year FROM date '2000-01-01' + k), sum(n) FROM a GROUP BY 1",
        "SELECT k % 3, t, count(*) FROM p GROUP BY ROLLUP (1, 2)",
        "SELECT id FROM a ORDER BY k DESC, id LIMIT 7 OFFSET 3",
        "SELECT k FROM a EXCEPT SELECT k FROM b",
        "SELECT k FROM a EXCEPT ALL SELECT k FROM b",
        "SELECT id, rank() OVER (PARTITION BY t ORDER BY k) FROM a",
        "SELECT count(*) FROM a WHERE k NOT IN (SELECT k FROM b WHERE k > 0) AND n > (SELECT avg(n) FROM b)",
        "SELECT (nullif(k % 9, 0), n) IN (SELECT k % 7, n FROM s), n > ALL (SELECT n FROM s), count(*) FROM a GROUP BY 1, 2",
        "SELECT count(*) FROM a WHERE k = ANY (ARRAY(SELECT k FROM s)) OR EXISTS (SELECT FROM b WHERE b.id = a.k)",
        "SELECT count(*) FROM a WHERE k = ANY ('{1,2,3,5,8,13,21,34,55,89,144}') OR lower(t) = 'ä7'",
        "SELECT to_char(timestamptz '2020-01-01' + id * interval '1 s', 'DD HH24 TZ'), count(*) FROM a GROUP BY 1",
        "SELECT count(*), sum(a.id) FROM a, s WHERE a.k < s.k",
        "SELECT count(*) FROM a, b WHERE b.id < 30",
        "SELECT (ARRAY[k, id])[id % 3] % 7, max(concat(t, n)) FROM a WHERE (k, t) > (9, 'Ä1') GROUP BY 1",
        "SELECT count(*), sum(k) FROM a WHERE now() > '2000-01-01'",
        "SELECT count(*) FROM a WHERE current_date - k > current_date - 30",
        "SELECT id FROM a ORDER BY chr(65 + k % 57) COLLATE \"en-x-icu\" DESC NULLS LAST, id LIMIT 7",
        "SELECT count(*) FROM (SELECT id, count(*) FROM a GROUP BY id) s WHERE now() < '2000-01-01'",
        "SELECT * FROM (SELECT max(id) FROM a) s WHERE now() < '2000-01-01' UNION ALL SELECT max(id) FROM b",
        "SELECT count(*), sum(k) FROM (SELECT k FROM a UNION ALL SELECT g FROM generate_series(1, 9) g) u",
        "SELECT ((k % 5)::text::jsonb || '[1]') ->> 0, count(*) FROM a WHERE '7' = ANY (string_to_array(t, 'Ä')) GROUP BY 1",
    ]
    .map(Into::into)
    .into();
    let inputs = [
        "b",
        "s",
        "p",
        "(SELECT max(id) AS id, k FROM b GROUP BY k)",
        "(SELECT id, k FROM b ORDER BY k, id LIMIT 300)",
        "(SELECT id, k FROM b UNION ALL SELECT max(id), k FROM s GROUP BY k)",
        "(SELECT rank() OVER (ORDER BY id)::int AS id, k FROM b)",
    ];
    for (x, y) in inputs.into_iter().flat_map(|input| [("a", input), (input, "a")]) {
        if x != "s" && y != "s" {
            let joins =
                ["JOIN", "LEFT JOIN", "FULL JOIN"].map(|join| format!("{x} x {join} {y} y ON x.k = y.k"));
            queries.extend(joins.map(|from| format!("SELECT count(*), sum(x.id), sum(y.id) FROM {from}")));
        }
        let test = format!("EXISTS (SELECT FROM {y} y WHERE x.k = y.k AND x.id <> y.id)");
        let tests = ["", "NOT"].map(|not| format!("SELECT count(*), sum(id) FROM {x} x WHERE {not} {test}"));
        queries.extend(tests.into_iter().filter(|_| x != "s"));
    }
    queries
}

#[test]
fn distributed_queries_match_the_row_executor() {
    const SET_TIME_ZONE_SQL: &str = "SET TimeZone = 'Asia/Kolkata'";
    let cluster = Cluster::with_tables(&[]);
    let mut by_rows = cluster
        .connect_writer()
        .with_setup_sql("SET redoubt.executor = row")
        .with_setup_sql(SET_TIME_ZONE_SQL);
    let mut clients = [cluster.connect_writer(), cluster.connect_instance(3)]
        .map(|client| cluster.enable_distribution(client).with_setup_sql(SET_TIME_ZONE_SQL));
    for query in queries() {
        let expected = by_rows.sorted_rows(&query);
        for client in &mut clients {
            assert!(client.sorted_rows(&query) == expected, "{query}");
        }
        assert_eq!(clients[0].reader_count(&query), 3, "{query}");
    }
    let [mut client, mut spilling] = clients;
    spilling.run("SET redoubt.datafusion_mem = '1MB'");
    let joins = ["JOIN", "LEFT JOIN"].map(|join| {
        let on = "x.id = y.id + 900 AND repeat(x.t, 30) = repeat(y.t, 30) AND x.k < y.k";
        format!("SELECT count(*), min(x.t), sum(y.n) FROM a x {join} a y ON {on}")
    });
    for query in joins.into_iter().chain(["SELECT count(DISTINCT t || id) FROM a".into()]) {
        assert_eq!(
            (spilling.run(&query), spilling.reader_count(&query)),
            (by_rows.run(&query), 3),
            "{query}"
        );
        let without_files = format!("SET LOCAL temp_file_limit = 1; {query}");
        spilling.assert_result(&without_files, "53400 temporary file size exceeds temp_file_limit (1kB)");
    }
    let plan =
        client.run("EXPLAIN (ANALYZE, COSTS off, TIMING off) SELECT count(*) FROM a WHERE id <= 30000");
    assert!(plan.contains("Seq Scan on a (actual rows=10000 loops=3)"), "{plan}");
    assert!(plan.contains("Rows Removed by Filter: 3333"), "{plan}");
    client.assert_result("SELECT sum(1 / (id - 39000)) FROM a", "22012 division by zero");
    assert_eq!(client.reader_count("SELECT count(*) FROM s"), 0);
    for query in ["SELECT sum(g) FROM a, generate_series(1, k % 3) g", "SELECT stddev(k) FROM a"] {
        assert_eq!((client.run(query), client.reader_count(query)), (by_rows.run(query), 0), "{query}");
    }
    client.run("SET redoubt.max_readers_per_query = 2");
    assert_eq!(client.reader_count("SELECT count(*) FROM a"), 2);
    assert_eq!(cluster.retry_count(), 0);
    let endless = "SELECT count(*) FROM a, b, s WHERE a.id + b.id + s.id < 0";
    client.assert_result(
        &format!("SET LOCAL statement_timeout = 300; {endless}"),
        "57014 canceling statement due to statement timeout",
    );
    // A cancelled nested loop finishes its slice first.
    crate::wait("the readers are free again", || client.reader_count("SELECT count(*) FROM a") == 2);
}

#[test]
fn readers_can_evaluate_enums_and_policies_but_not_session_state() {
    let cluster = Cluster::with_tables(&[]);
    cluster.connect_writer().with_setup_sql("SET synchronous_commit = remote_apply").run(
        "CREATE TYPE size AS ENUM ('small', 'large'); ALTER TABLE a ADD size size DEFAULT 'small';
         UPDATE a SET size = 'large' WHERE id % 100 = 0; CREATE ROLE r; GRANT SELECT ON a TO r;
         ALTER TABLE a ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON a USING (id <= 30000)",
    );
    let mut client = cluster.enable_distribution(cluster.connect_writer()).with_setup_sql("SET ROLE r");
    let mut check = |condition: &str, readers: usize| {
        let query = format!("SELECT size, count(*) FROM a WHERE {condition} GROUP BY size");
        assert_eq!(
            (&*client.run(&query), client.reader_count(&query)),
            ("large|300", readers),
            "{condition}"
        );
    };
    check("size > 'small'", 3);
    check("size > 'small' AND t <> (SELECT current_user)", 3);
    check("size > 'small' AND t <> current_user", 0);
    check("size::text LIKE 'l%'", 0);
    assert_eq!(cluster.retry_count(), 0);
}

#[test]
fn distributed_queries_match_postgresql_over_a_million_rows() {
    let (cluster, scripts) =
        (Cluster::start(3, &[]), redoubt_conformance::project_path("conformance/analytics"));
    let run = |settings: &str, name: &str| {
        let mut psql = cluster.server.psql_command();
        let output =
            psql.args(["-qAt", "-c", settings, "-f"]).arg(scripts.join(name)).output().expect("psql runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    assert_eq!(run("SET synchronous_commit = remote_apply", "tables.sql"), "");
    let settings = format!(
        "{ENABLE_DISTRIBUTION_SQL}; SET min_parallel_table_scan_size = 0; SET redoubt.executor = datafusion"
    );
    let mut client = cluster.connect_writer().with_setup_sql(&settings);
    wait("three readers take part", || client.reader_count("SELECT count(*) FROM dims") == 3);
    let expected = std::fs::read_to_string(scripts.join("queries.out")).expect("PostgreSQL's answers");
    let answers = run(&settings, "queries.sql");
    assert_eq!(answers.lines().zip(expected.lines()).find(|(ours, theirs)| ours != theirs), None);
    assert_eq!((answers.len(), cluster.retry_count()), (expected.len(), 0));
}

#[test]
fn readers_use_the_snapshot_of_the_statement() {
    const SUM_QUERY: &str = "SELECT count(*), sum(id) FROM a";
    const INITIAL_RESULT: &str = "40000|800020000";
    let cluster = Cluster::with_tables(&[]);
    let (mut writer, mut client) =
        (cluster.connect_writer(), cluster.enable_distribution(cluster.connect_writer()));
    let mut on_reader = cluster.enable_distribution(cluster.connect_instance(2));
    for old in [&mut client, &mut on_reader] {
        old.assert_result(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {SUM_QUERY}"), INITIAL_RESULT);
    }
    writer.run("DELETE FROM a WHERE id % 2 = 0; UPDATE a SET id = 1");
    writer.run("VACUUM a");
    cluster.enable_distribution(cluster.connect_writer()).assert_result(SUM_QUERY, "20000|20000");
    for old in [&mut client, &mut on_reader] {
        old.assert_result(SUM_QUERY, INITIAL_RESULT);
        assert_eq!(old.reader_count(SUM_QUERY), 3);
    }
    assert_eq!(cluster.retry_count(), 0);

    // A reader that started after the snapshot was taken cannot determine which commits came after it.
    cluster.kill("instance-4");
    wait("the new reader has refused the snapshot", || {
        client.assert_result(SUM_QUERY, INITIAL_RESULT);
        Server::read_log(&cluster.server.dir).contains("the snapshot is too old for the reader")
    });
    client.run("COMMIT");

    // Each commit is visible immediately, however far behind the readers are.
    for round in 1..=30 {
        writer.run("INSERT INTO a VALUES (0)");
        client.assert_result(SUM_QUERY, &format!("{}|20000", 20000 + round));
    }
    client.run("BEGIN; SET LOCAL redoubt.executor = row; DELETE FROM a WHERE id = 0; SET LOCAL redoubt.executor = datafusion");
    client.assert_result(SUM_QUERY, "20000|20000");
    client.run("ROLLBACK; BEGIN ISOLATION LEVEL SERIALIZABLE");
    assert_eq!(client.reader_count(SUM_QUERY), 0);
}

#[test]
fn a_query_that_loses_a_reader_is_retried_or_fails() {
    const COUNT_QUERY: &str = "SELECT count(*) FROM a";
    let cluster = Cluster::with_tables(&[]);
    let mut client = cluster.enable_distribution(cluster.connect_writer());
    let paused = cluster.pause("instance-3");
    client.send_query(COUNT_QUERY);
    let waiting =
        format!("SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query = '{COUNT_QUERY}'");
    wait("the query has begun", || cluster.server.psql(&waiting) == "1");
    cluster.kill("instance-3");
    drop(paused);
    assert_eq!(client.read_result().as_deref(), Ok("40000"));

    // This returns far more rows than the buffers between the instances can hold.
    let mut client = cluster.enable_distribution(client);
    client.send_query("SELECT repeat(a.t, 20), b.id FROM a JOIN b ON a.n = b.n");
    while client.raw.receive().expect("a row").kind != b'D' {}
    cluster.kill("instance-2");
    let end = std::iter::from_fn(|| client.raw.receive()).find(|message| message.kind != b'D');
    assert_eq!(end.expect("an error").error_text(), "40001 could not finish the query on the readers");
    client.raw.read_until_ready();
    client.assert_result(COUNT_QUERY, "40000");
}

#[test]
fn a_hung_reader_is_excluded() {
    let cluster = Cluster::with_tables(&["redoubt.writer_lease_ms=8s"]);
    let mut client = cluster.enable_distribution(cluster.connect_writer());
    let _paused = cluster.pause("instance-3");
    client.assert_result("SELECT count(*) FROM a", "40000");
    assert_eq!(client.reader_count("SELECT count(*) FROM a"), 2);
}
