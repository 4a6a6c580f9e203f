//! Tests that statements over many rows do no unnecessary per-row work.

use redoubt_conformance::{Server, scratch_dir};

#[test]
fn bulk_write_commands_log_rows_a_page_at_a_time() {
    let server = Server::start(&scratch_dir("bulk-records").join("data"));
    for (command, table) in [
        ("CREATE TABLE t AS SELECT n, random() FROM generate_series(1, 20000) n", "t"),
        ("ALTER TABLE t ALTER n TYPE bigint, ADD PRIMARY KEY (n)", "t"),
        ("ALTER TABLE t ADD r float8 DEFAULT random()", "t"),
        ("VACUUM FULL t", "t"),
        ("CLUSTER t USING t_pkey", "t"),
        ("CREATE MATERIALIZED VIEW v AS TABLE t", "v"),
        ("REFRESH MATERIALIZED VIEW v", "v"),
    ] {
        let before = server.psql("SELECT pg_current_wal_insert_lsn()");
        server.psql(command);
        // LSNs count records, not bytes.
        let records = server.psql(&format!("SELECT pg_current_wal_insert_lsn() - '{before}'"));
        assert!(records.parse::<u32>().is_ok_and(|records| records < 2000), "{command}: {records}");
        let in_order = format!(
            "SELECT count(*) FROM (SELECT n, row_number() OVER (ORDER BY ctid) FROM {table}) s WHERE n = row_number"
        );
        assert_eq!(server.psql(&in_order), "20000", "{command}");
    }
}
