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
