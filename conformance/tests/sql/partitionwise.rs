//! Tests partitionwise joins and aggregation. The `partitions` generator compares their results with PostgreSQL's.

use redoubt_conformance::{Server, scratch_dir};

const ENABLE_PARTITIONWISE_SQL: &str =
    "SET enable_partitionwise_join = on; SET enable_partitionwise_aggregate = on;";

#[test]
fn partitions_fit_in_memory_when_the_whole_table_does_not() {
    let server = Server::start(&scratch_dir("partitionwise").join("data"));
    for (table, count) in [("a", 16), ("b", 32)] {
        let partitions = String::from_iter((0..count).map(|at| {
            format!("CREATE TABLE {table}{at} PARTITION OF {table} FOR VALUES WITH (MODULUS {count}, REMAINDER {at});")
        }));
        server.psql(&format!(
            "CREATE TABLE {table} (k int, n int) PARTITION BY HASH (k); {partitions}
             INSERT INTO {table} SELECT i, i FROM generate_series(1, 6000) i; ANALYZE {table}"
        ));
    }
    let ask = |settings: &str, text: &str| {
        server.psql(&format!("SET work_mem = '128kB'; SET redoubt.executor = row; {settings} {text}"))
    };
    for (query, node, parts) in [
        ("SELECT * FROM a JOIN b USING (k)", "Join", 16),
        ("SELECT a.n, b.n FROM a FULL JOIN b USING (k)", "Join", 16),
        ("SELECT * FROM a JOIN b USING (k) LEFT JOIN a c USING (k)", "Join", 32),
        ("SELECT k, sum(n) FROM b GROUP BY k", "Aggregate", 32),
        ("SELECT k, sum(b.n) FROM a JOIN b USING (k) GROUP BY k", "Aggregate", 16),
        ("SELECT * FROM a JOIN b USING (n)", "Join", 1),
        ("SELECT n, sum(k) FROM a GROUP BY n", "Aggregate", 1),
        ("SELECT b.k, count(*) FROM a LEFT JOIN b USING (k) GROUP BY 1", "Aggregate", 1),
    ] {
        let [whole, divided] = ["", ENABLE_PARTITIONWISE_SQL]
            .map(|settings| ask(settings, &format!("EXPLAIN (ANALYZE, BUFFERS) {query}")));
        assert_eq!(divided.matches(node).count(), parts, "{query}\n{divided}");
        assert!(whole.contains("temp read"), "{query}\n{whole}");
        assert_eq!(divided.contains("temp read"), parts == 1, "{query}\n{divided}");
        let sum = format!("SELECT count(*), sum(hashtext(q::text)) FROM ({query}) q");
        assert_eq!(ask(ENABLE_PARTITIONWISE_SQL, &sum), ask("", &sum), "{query}");
    }
}
