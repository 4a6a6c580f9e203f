//! Tests batched insertion of many rows into a GIN index.

use crate::plans::blocks_accessed;
use redoubt_conformance::{Server, scratch_dir};

const ROWS_SQL: &str =
    "INSERT INTO t SELECT ARRAY(SELECT k * 10 + i % 10 FROM generate_series(0, 9) k) FROM generate_series";

#[test]
fn batched_entries_share_tree_descents_and_are_visible_to_searches() {
    let server = Server::start(&scratch_dir("gin-batches").join("data"));
    server.psql(&format!(
        "CREATE TABLE t (a int[]) WITH (autovacuum_enabled = off); CREATE INDEX ON t USING gin (a); {ROWS_SQL}(1, 5000) i;
         CREATE FUNCTION found(n int) RETURNS int LANGUAGE plpgsql SET enable_seqscan = off
             AS 'BEGIN RETURN count(*) FROM t WHERE a @> ARRAY[n]; END'"
    ));
    assert_eq!(server.psql("SELECT DISTINCT found(k) FROM generate_series(0, 99) k"), "500");
    // Each round leaves dead entries for the next one, next to long posting lists of live entries.
    for _ in 0..4 {
        let read = blocks_accessed(&server, "BEGIN;", &format!("{ROWS_SQL}(1, 300) i"));
        assert!(read < 3000, "{read} blocks for 3,000 entries");
    }
    let seen = server.psql(
        "INSERT INTO t SELECT ARRAY[-1, 100 + found(-1)] FROM generate_series(1, 3);
         CREATE FUNCTION look() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.a[2] = 100 + found(-1); RETURN NEW; END';
         CREATE TRIGGER look BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION look();
         INSERT INTO t VALUES ('{-1}'), ('{-1}');
         SELECT array_agg(a[2] ORDER BY a) FROM t WHERE a[1] = -1",
    );
    assert_eq!(seen, "{100,101,102,103,104}");
}

#[test]
fn queries_run_by_stable_functions_see_batched_gin_entries() {
    let server = Server::start(&scratch_dir("gin-batches-queries").join("data"));
    server.psql(
        "CREATE EXTENSION tablefunc; CREATE TABLE t (a int[]); CREATE INDEX ON t USING gin (a);
         CREATE FUNCTION found() RETURNS int LANGUAGE plpgsql SET enable_seqscan = off
             AS 'BEGIN RETURN count(*) FROM t WHERE a @> ARRAY[-1]; END';
         CREATE VIEW v AS SELECT found()",
    );
    for count in [
        "substring(table_to_xml('v', true, i > 0, '')::text FROM '<found>(.)')::int",
        "(SELECT n FROM crosstab('SELECT 1, 1, found() LIMIT ' || i) AS (k int, n int))",
    ] {
        let seen = server.psql(&format!(
            "TRUNCATE t; INSERT INTO t SELECT ARRAY[-1, {count}] FROM generate_series(1, 3) i;
             SELECT array_agg(a[2] ORDER BY a) FROM t"
        ));
        assert_eq!(seen, "{0,1,2}", "{count}");
    }
}
