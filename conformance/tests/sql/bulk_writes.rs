//! Tests that statements over many rows do no unnecessary per-row work.

use crate::isolation::ExpectedOutcome::{Blocks, FinishesWith};
use crate::isolation::run_scenario;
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

const PARTITIONS_SQL: &str = "CREATE TABLE p (k int, n int CHECK (n <> -1), s text) PARTITION BY LIST (k);
    CREATE TABLE p0 PARTITION OF p FOR VALUES IN (0);
    CREATE TABLE p1 (s text, n int CONSTRAINT p_n_check CHECK (n <> -1), k int);
    ALTER TABLE p ATTACH PARTITION p1 FOR VALUES IN (1)";

#[test]
fn statements_over_many_rows_share_records() {
    let server = Server::start(&scratch_dir("bulk-shared-records").join("data"));
    server
        .psql(&format!("{PARTITIONS_SQL}; CREATE SEQUENCE s; CREATE TABLE two (a int UNIQUE, b int UNIQUE)"));
    for (command, most_records, check, expected) in [
        ("SELECT max(nextval('s')) FROM generate_series(1, 5000)", 500, "SELECT nextval('s')", "5001"),
        (
            "INSERT INTO p SELECT n % 2, n, repeat(md5(n::text), CASE n WHEN 77 THEN 99 ELSE 1 END)
             FROM generate_series(1, 5000) n",
            1000,
            "SELECT count(*) FROM (SELECT *, lag(n) OVER (PARTITION BY tableoid ORDER BY ctid) FROM p) p
             WHERE n = lag + 2 AND k = n % 2 AND s LIKE md5(n::text) || '%'",
            "4998",
        ),
        ("DELETE FROM p0 WHERE n > 10", 500, "SELECT sum(n) FROM p0", "30"),
        (
            "INSERT INTO two SELECT n, -n FROM generate_series(1, 3000) n",
            7000,
            "SELECT count(*) FROM generate_series(1, 3000) n WHERE (SELECT b FROM two WHERE a = n) = -n",
            "3000",
        ),
        (
            "SELECT lo_from_bytea(7, repeat('0123456', 300000)::bytea), lo_put(7, 2099999, repeat('x', 9000)::bytea)",
            1500,
            "SELECT lo_get(7) = (left(repeat('0123456', 300000), -1) || repeat('x', 9000))::bytea",
            "t",
        ),
    ] {
        let before = server.psql("SELECT pg_current_wal_insert_lsn()");
        server.psql(command);
        let records = server.psql(&format!("SELECT pg_current_wal_insert_lsn() - '{before}'"));
        assert!(records.parse::<u32>().is_ok_and(|records| records < most_records), "{command}: {records}");
        assert_eq!(server.psql(check), expected, "{command}");
    }
}

#[test]
fn batched_rows_fail_and_fire_triggers_in_the_order_of_the_input() {
    let server = Server::start(&scratch_dir("bulk-order").join("data"));
    server.psql(&format!(
        "{PARTITIONS_SQL}; ALTER TABLE p ADD UNIQUE (k, n); CREATE TABLE two (a int UNIQUE, b int UNIQUE);
         CREATE TABLE seen (id serial, n int);
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN INSERT INTO seen (n) VALUES (coalesce(new.n, -old.n)); RETURN NULL; END';
         CREATE TRIGGER note AFTER INSERT OR DELETE ON p FOR EACH ROW EXECUTE FUNCTION note()"
    ));
    for (rows, error) in [
        ("p VALUES (0, 1), (1, 2), (1, 2), (0, 1)", "(k, n)=(1, 2) already"),
        ("p VALUES (0, 1), (1, 2), (0, 1), (1, -1)", "(k, n)=(0, 1) already"),
        ("p VALUES (0, 1), (1, -1), (0, 1)", "p_n_check"),
        ("p VALUES (1, 1), (0, 1), (1, 1), (2, 1)", "(k, n)=(1, 1) already"),
        ("two VALUES (1, 1), (2, 1), (1, 3)", "(b)=(1) already"),
    ] {
        let message = server.try_psql(&format!("INSERT INTO {rows}")).unwrap_err();
        assert!(message.contains(error), "{rows}: {message}");
    }
    server.psql("INSERT INTO p VALUES (0, 1), (1, 2), (1, 3), (0, 4), (1, 5); DELETE FROM p1");
    assert_eq!(server.psql("SELECT array_agg(n ORDER BY id) FROM seen"), "{1,2,3,4,5,-2,-3,-5}");
}

#[test]
fn a_triggers_condition_sees_no_later_row_deleted() {
    let server = Server::start(&scratch_dir("bulk-condition").join("data"));
    server.psql(
        "CREATE TABLE t AS SELECT generate_series(1, 5) n; ANALYZE t; CREATE TABLE seen (n int);
         CREATE FUNCTION rows_left() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN count(*) FROM t; END';
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql
             AS 'BEGIN INSERT INTO seen VALUES (old.n); RETURN NULL; END';
         CREATE TRIGGER note AFTER DELETE ON t FOR EACH ROW WHEN (rows_left() > 2) EXECUTE FUNCTION note();
         DELETE FROM t",
    );
    assert_eq!(server.psql("SELECT array_agg(n ORDER BY n) FROM seen"), "{1,2}");
}

#[test]
fn a_batched_delete_waits_for_and_rechecks_each_row_in_its_turn() {
    let server = Server::start(&scratch_dir("bulk-delete").join("data"));
    let setup =
        "DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT n, 1 v FROM generate_series(1, 600) n; ANALYZE t";
    for (change, left) in [
        ("BEGIN; UPDATE t SET v = 0 WHERE n IN (5, 6, 600)", "5 6 600"),
        ("BEGIN; UPDATE t SET v = n % 2 WHERE n IN (5, 6, 599, 600)", "6 600"),
        ("BEGIN; DELETE FROM t WHERE n = 5", ""),
        ("BEGIN; DO 'BEGIN PERFORM FROM t WHERE n = 5 FOR KEY SHARE; END'", ""),
    ] {
        let steps = [
            (0, change, FinishesWith(""), None),
            (1, "DELETE FROM t WHERE v = 1", Blocks, None),
            (0, "SELECT n FROM t WHERE n IN (4, 7) FOR UPDATE SKIP LOCKED", FinishesWith("7"), None),
            (0, "COMMIT", FinishesWith(""), Some((1, ""))),
            (0, "SELECT n FROM t ORDER BY n", FinishesWith(left), None),
        ];
        run_scenario(change, &server, setup, &steps);
    }
}

#[test]
fn a_procedures_commits_are_durable_before_anything_shows_them() {
    let server = Server::start(&scratch_dir("bulk-procedure").join("data"));
    let commits = "FOR i IN 1..100 LOOP UPDATE t SET n = n + 1; COMMIT; END LOOP";
    let blocked = format!("DO $$ BEGIN {commits}; DELETE FROM held; END $$");
    let reported = format!(
        "DO $$ DECLARE before pg_lsn; BEGIN FOR i IN 1..20 LOOP
             UPDATE t SET n = n + 1; before := pg_current_wal_lsn(); COMMIT; ASSERT pg_current_wal_lsn() > before;
         END LOOP; {commits}; END $$"
    );
    let steps = [
        (0, "BEGIN; DELETE FROM held", FinishesWith(""), None),
        (1, &*blocked, Blocks, None),
        (0, "SELECT n FROM t", FinishesWith("100"), None),
        (0, "COMMIT", FinishesWith(""), Some((1, ""))),
        (1, &*reported, FinishesWith(""), None),
    ];
    run_scenario("commits", &server, "CREATE TABLE t AS SELECT 0 n; CREATE TABLE held AS SELECT 0 n", &steps);
    assert_eq!(Server::start(&server.kill()).psql("SELECT n FROM t"), "220");
}
