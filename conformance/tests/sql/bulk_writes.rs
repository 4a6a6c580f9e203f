//! Tests that statements over many rows do no unnecessary per-row work.

use redoubt_conformance::{Server, scratch_dir};

#[test]
fn a_long_binary_copy_stores_all_rows_and_reports_the_first_bad_one() {
    let dir = scratch_dir("bulk-binary-copy");
    let (server, file) = (Server::start(&dir.join("data")), dir.join("rows"));
    server.psql(&format!(
        "CREATE TABLE t AS SELECT n, CASE WHEN n % 7 > 0 THEN repeat('é', CASE n WHEN 2500 THEN 200000 ELSE n % 9 END) END s,
             ARRAY[n, NULL] a, jsonb_build_object('n', n) j, n / 8.0 d FROM generate_series(1, 6000) n;
         CREATE TABLE u (LIKE t); COPY (TABLE t ORDER BY n) TO '{}' (FORMAT binary)",
        file.display()
    ));
    let whole = std::fs::read(&file).unwrap();
    let copy = |before: &str, bytes: &[u8]| {
        std::fs::write(&file, bytes).unwrap();
        server.try_psql(&format!(
            "BEGIN; {before}; COPY u FROM '{}' (FORMAT binary);
             SELECT ARRAY(SELECT u::text FROM u ORDER BY n) = ARRAY(SELECT t::text FROM t ORDER BY n); ROLLBACK",
            file.display()
        ))
    };
    for workers in [0, 2] {
        let setting = format!("SET max_parallel_maintenance_workers = {workers}");
        assert_eq!(copy(&setting, &whole).as_deref(), Ok("t"));
    }
    let row_4000 = whole.windows(10).position(|row| row == [0, 5, 0, 0, 0, 4, 0, 0, 0x0f, 0xa0]).unwrap();
    let changed =
        |at: usize, byte: u8| [&whole[..row_4000 + at], &[byte], &whole[row_4000 + at + 1..]].concat();
    for (before, bytes, message, context) in [
        ("", changed(1, 6), "row field count is 6, expected 5", "line 4000"),
        ("", changed(2, 0x80), "invalid field size", "line 4000, column n"),
        ("", changed(14, 0xff), "invalid byte sequence", "line 4000, column s"),
        ("", whole[..row_4000 + 16].to_vec(), "unexpected EOF", "line 4000, column s"),
        ("ALTER TABLE u ALTER s TYPE varchar(9)", changed(1, 6), "too long", "line 2500, column s"),
        ("ALTER TABLE u ALTER d TYPE numeric(5, 3)", whole.clone(), "overflow", "line 800, column d"),
        ("CREATE UNIQUE INDEX ON u (n)", changed(9, 0), "duplicate key", "line 4000"),
    ] {
        let error = copy(before, &bytes).unwrap_err();
        assert!(error.contains(message) && error.trim_end().ends_with(context), "{error}");
    }
}

#[test]
fn concurrent_index_builds_log_a_page_at_a_time() {
    let server = Server::start(&scratch_dir("bulk-concurrent-builds").join("data"));
    server.psql(
        "CREATE TABLE t AS SELECT n, ARRAY[n % 9] a, int4range(n, n + 5) r FROM generate_series(1, 5000) n",
    );
    for columns in ["(n)", "USING hash (n)", "USING gin (a)", "USING gist (r)"] {
        let before = server.psql("SELECT pg_current_wal_insert_lsn()");
        server.psql(&format!("CREATE INDEX CONCURRENTLY ON t {columns}"));
        let records = server.psql(&format!("SELECT pg_current_wal_insert_lsn() - '{before}'"));
        assert!(records.parse::<u32>().is_ok_and(|records| records < 1000), "{columns}: {records}");
    }
    // The failure leaves half a tree, which nothing may read.
    server.psql("INSERT INTO t VALUES (4000)");
    assert!(server.try_psql("CREATE UNIQUE INDEX CONCURRENTLY failed ON t (n)").is_err());
    for command in ["DELETE FROM t WHERE n % 2 = 0", "VACUUM ANALYZE t", "REINDEX INDEX CONCURRENTLY failed"]
    {
        server.psql(command);
    }
    server.psql("CREATE EXTENSION amcheck; SELECT bt_index_parent_check('failed', true)");
}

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
