//! Statements over many rows do no work for a row that it does not need.

use redoubt_conformance::{Server, scratch_dir};

#[test]
fn create_table_as_logs_a_page_of_rows_together() {
    let server = Server::start(&scratch_dir("bulk-records").join("data"));
    let before = server.psql("SELECT pg_current_wal_insert_lsn()");
    server.psql("CREATE TABLE t AS SELECT n, random() FROM generate_series(1, 20000) n");
    // LSNs number records.
    let records = server.psql(&format!("SELECT pg_current_wal_insert_lsn() - '{before}'"));
    assert!(records.parse::<u32>().is_ok_and(|records| records < 2000), "{records}");
    assert_eq!(server.psql("SELECT count(*), sum(n) FROM t"), "20000|200010000");
}

#[test]
fn a_statement_trigger_reads_no_long_value() {
    let server = Server::start(&scratch_dir("bulk-trigger").join("data"));
    server.psql(
        "CREATE TABLE t AS SELECT 0 AS n, string_agg(md5(i::text), '') AS body FROM generate_series(1, 100000) i; \
         CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'; \
         CREATE TRIGGER after_all AFTER UPDATE ON t EXECUTE FUNCTION nothing(); UPDATE t SET n = 1",
    );
    let plan = server.psql("EXPLAIN (ANALYZE, BUFFERS, FORMAT YAML) UPDATE t SET n = 2");
    let hits =
        plan.lines().find_map(|line| line.trim().strip_prefix("Shared Hit Blocks: ")?.parse::<u32>().ok());
    assert!(hits.is_some_and(|hits| hits < 100), "{plan}");
}
