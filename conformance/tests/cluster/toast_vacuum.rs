//! Tests that vacuum and autovacuum reclaim the space of TOAST tables and catalogs.

use crate::{Client, wait};
use redoubt_conformance::{Server, scratch_dir, unused_port};
use std::path::Path;

fn start(dir: &Path, setting: &str) -> (Server, Client) {
    let server = Server::start_with(dir, unused_port(), &["--copies=1", setting]);
    let client = Client::connect(server.port);
    (server, client)
}

/// Creates a table with `count` documents of 64 kB.
fn create_documents(client: &mut Client, table: &str, options: &str, count: u32) {
    client.run(&format!(
        "CREATE TABLE {table} (id int, body text) {options}; ALTER TABLE {table} ALTER body SET STORAGE EXTERNAL;
         INSERT INTO {table} SELECT n, repeat(md5(n::text), 2000) FROM generate_series(1, {count}) n"
    ));
}

/// Evaluates `expression` over the statistics of a table's TOAST table.
fn of_toast(client: &mut Client, table: &str, expression: &str) -> String {
    client.run(&format!(
        "SELECT {expression} FROM pg_stat_all_tables JOIN pg_statio_all_tables USING (relid)
         WHERE relid = (SELECT reltoastrelid FROM pg_class WHERE relname = '{table}')"
    ))
}

const PAGES: &str = "pg_relation_size(relid) / 8192";

#[test]
fn autovacuum_follows_the_counters_and_parameters_of_toast_tables_and_catalogs() {
    let (_server, mut client) = start(&scratch_dir("toast").join("data"), "-cautovacuum_naptime=1");
    // The tables that must not be vacuumed come first, so that autovacuum has seen them when it has done the others.
    let cases = [
        ("off", "WITH (toast.autovacuum_enabled = off)", "0|40"),
        ("inherits", "WITH (autovacuum_enabled = off)", "0|40"),
        ("patient", "WITH (toast.autovacuum_vacuum_threshold = 1000)", "0|40"),
        ("long", "WITH (toast.vacuum_truncate = off)", "1|40"),
        ("only_toast", "WITH (autovacuum_enabled = off, toast.autovacuum_enabled = on)", "1|0"),
        ("plain", "", "1|0"),
    ];
    for (table, options, _) in cases {
        create_documents(&mut client, table, options, 5);
        client.run(&format!("UPDATE {table} SET body = ''"));
    }
    let state = format!("least(autovacuum_count, 1), {PAGES}");
    for (table, _, expected) in cases.into_iter().rev() {
        wait(table, || of_toast(&mut client, table, &state) == expected);
    }
    client.assert_result("SELECT sum(autovacuum_count) FROM pg_stat_user_tables", "0");
    client.run("ALTER TABLE patient RESET (toast.autovacuum_vacuum_threshold)");
    wait("a changed parameter counts", || of_toast(&mut client, "patient", &state) == "1|0");

    client.run(
        "DO $$ BEGIN FOR n IN 1..60 LOOP
           CREATE ROLE r; DROP ROLE r; CREATE TABLE t (); DROP TABLE t; PERFORM lo_unlink(lo_from_bytea(0, 'x'));
         END LOOP; END $$",
    );
    let catalogs = "SELECT count(*) FROM pg_stat_sys_tables
        WHERE relname IN ('pg_authid', 'pg_class', 'pg_largeobject') AND autovacuum_count > 0";
    wait("catalogs are vacuumed", || client.run(catalogs) == "3");
}

/// Sessions write to a catalog without locking it, so truncation could remove a page that has just received a row.
#[test]
fn vacuum_keeps_the_empty_pages_of_a_catalog_for_reuse() {
    let (_server, mut client) = start(&scratch_dir("toast").join("data"), "-cautovacuum=off");
    let churn = "SELECT lo_unlink(lo_from_bytea(0, 'x')) FROM generate_series(1, 500)";
    let size = "SELECT pg_relation_size('pg_largeobject')";
    client.run(churn);
    let before = client.run(size);
    for statement in ["VACUUM (TRUNCATE) pg_largeobject", churn, "VACUUM FULL pg_largeobject"] {
        client.run(statement);
        assert_eq!(client.run(size), before, "{statement}");
    }
}

#[test]
fn toast_storage_keeps_its_counters_and_maps() {
    let dir = scratch_dir("toast").join("data");
    let (server, mut client) = start(&dir, "-cautovacuum=off");
    create_documents(&mut client, "docs", "", 20);
    let counts = "n_live_tup, n_dead_tup";
    client.run("BEGIN; DELETE FROM docs WHERE id = 1; SAVEPOINT s; UPDATE docs SET body = body || '' || id WHERE id = 2");
    client.run("ROLLBACK TO s; COMMIT");
    assert_eq!(of_toast(&mut client, "docs", counts), "608|64");
    client.run("VACUUM docs");
    assert_eq!(of_toast(&mut client, "docs", counts), "608|0");

    // The second vacuum reads only the pages that have changed, and finds their dead values.
    client.run("DELETE FROM docs WHERE id BETWEEN 2 AND 3");
    let blocks = |client: &mut Client| -> u64 {
        let reads = "SELECT toast_blks_hit + toast_blks_read FROM pg_statio_user_tables";
        client.run(reads).parse().expect("a number")
    };
    let before = blocks(&mut client);
    client.run("VACUUM docs");
    assert!((16..40).contains(&(blocks(&mut client) - before)));

    assert_eq!(server.stop(), Some(0));
    let (_server, mut client) = start(&dir, "-cautovacuum=off");
    client.run("VACUUM docs");
    client.run("INSERT INTO docs SELECT n, repeat(md5(n::text), 2000) FROM generate_series(1, 3) n");
    assert_eq!(of_toast(&mut client, "docs", PAGES), "168", "the 21 documents' pages are reused");
    client.assert_result("SELECT count(*) FROM docs WHERE body = repeat(md5(id::text), 2000)", "20");
    client.run("DELETE FROM docs");
    client.run("VACUUM docs");
    assert_eq!(of_toast(&mut client, "docs", PAGES), "0");
}

#[test]
fn a_rewrite_skips_dead_rows_whose_values_an_earlier_writer_has_vacuumed() {
    let dir = scratch_dir("toast").join("data");
    let (server, mut client) = start(&dir, "-cmax_prepared_transactions=1");
    create_documents(&mut client, "docs", "WITH (autovacuum_enabled = off)", 3);
    client.run("CREATE TABLE locked AS SELECT 1");
    // Once it is recovered, this transaction keeps every row that was deleted since it got its ID.
    let mut prepared = Client::connect(server.port).with_setup_sql("BEGIN; SELECT FROM locked FOR KEY SHARE");
    client.run("DELETE FROM docs WHERE id > 1");
    let toast = of_toast(&mut client, "docs", "relid::regclass");
    client.run(&format!("VACUUM {toast}"));
    prepared.run("PREPARE TRANSACTION 'p'");
    server.kill();
    let (_server, mut client) = start(&dir, "-cmax_prepared_transactions=1");
    client.run("CREATE INDEX ON docs (length(body))");
    client.run("VACUUM FULL docs");
    client.assert_result("SELECT id, length(body) FROM docs", "1|64000");
}

/// Release 0.6.0 leaves TOAST tables without counters and maps, as this crash does.
#[test]
fn bloat_that_was_never_counted_is_found() {
    let dir = scratch_dir("toast").join("data");
    let (server, mut client) = start(&dir, "-cautovacuum=off");
    create_documents(&mut client, "docs", "", 5);
    client.run("UPDATE docs SET body = ''");
    server.kill();
    let (_server, mut client) = start(&dir, "-cautovacuum_naptime=1");
    wait("it is vacuumed", || of_toast(&mut client, "docs", PAGES) == "0");
}

#[test]
fn free_space_is_found_anywhere_in_a_large_table() {
    let (_server, mut client) = start(&scratch_dir("toast").join("data"), "-cautovacuum=off");
    // Each row takes a page, and the free-space map searches 4,000 pages at a time.
    let insert =
        |count: u32| format!("INSERT INTO t SELECT n, repeat('x', 500) FROM generate_series(1, {count}) n");
    client.run(&format!("CREATE TABLE t (n int, pad text) WITH (fillfactor = 10); {}", insert(4100)));
    client.run("DELETE FROM t WHERE n <= 100");
    client.run("VACUUM t");
    client.run(&insert(100));
    client.assert_result("SELECT pg_relation_size('t') / 8192", "4100");
}
