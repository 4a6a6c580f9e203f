//! Tests two cases in which Redoubt's schema changes guarantee more than PostgreSQL's: when a reader has an old
//! snapshot, and during REINDEX CONCURRENTLY.

use crate::{Client, Cluster, wait};
use redoubt_conformance::{Server, scratch_dir};

#[test]
fn an_old_snapshot_on_a_reader_still_sees_its_rows_after_ddl() {
    let cluster = Cluster::start(1, &[]);
    let mut writer =
        cluster.connect_writer().with_setup_sql("SET synchronous_commit = remote_apply").with_setup_sql(
            "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2);
         CREATE TABLE retyped AS TABLE t; CREATE MATERIALIZED VIEW m AS SELECT 1; CREATE SEQUENCE s",
        );
    let mut reader = cluster
        .connect_reader()
        .with_setup_sql("SET enable_seqscan = off")
        .with_setup_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT");
    for change in [
        "UPDATE t SET n = 10 WHERE id = 1; DELETE FROM t WHERE id = 2; DELETE FROM retyped",
        "CREATE INDEX CONCURRENTLY ON t (n)",
        "REINDEX TABLE CONCURRENTLY t",
        "ALTER TABLE retyped ALTER n TYPE oid; REFRESH MATERIALIZED VIEW m; ALTER SEQUENCE s RESTART 5",
    ] {
        writer.run(change);
    }
    reader.assert_result("SELECT id FROM t WHERE n = 1", "1");
    reader.assert_result("SELECT n FROM t WHERE id = 2", "2");
    assert!(reader.run("EXPLAIN SELECT n FROM t WHERE id = 2").contains("t_pkey"));
    reader.assert_result("SELECT count(*) FROM retyped; TABLE m; SELECT last_value FROM s", "2\n1\n5");
    assert!(reader.with_setup_sql("COMMIT").run("EXPLAIN SELECT id FROM t WHERE n = 1").contains("t_n_idx"));
}

/// Runs `work` during REINDEX CONCURRENTLY of the index `i` on the table `t`, while writers maintain both the old and
/// the new index.
fn run_during_concurrent_reindex(setup: &str, work: impl FnOnce(&mut Client)) {
    let server = Server::start(&scratch_dir("beside-reindex").join("data"));
    let mut client = Client::connect(server.port).with_setup_sql(setup);
    let holder = Client::connect(server.port).with_setup_sql("BEGIN; TABLE t");
    let mut reindex = Client::connect(server.port);
    reindex.send_query("REINDEX INDEX CONCURRENTLY i");
    wait("it waits", || client.run("SELECT count(*) FROM pg_locks WHERE NOT granted") == "1");
    work(&mut client);
    holder.with_setup_sql("COMMIT");
    reindex.read_result().expect("the index is rebuilt");
    server.assert_integrity();
}

#[test]
fn a_constraint_stays_deferred_while_its_index_is_rebuilt() {
    run_during_concurrent_reindex(
        "CREATE TABLE t (k int CONSTRAINT i UNIQUE INITIALLY DEFERRED, n int); INSERT INTO t VALUES (1, 1)",
        |client| {
            client.run("BEGIN; INSERT INTO t VALUES (1, 2); DELETE FROM t WHERE n = 1; COMMIT");
            client.send_query("INSERT INTO t VALUES (1, 3)");
            assert!(client.read_result().is_err_and(|error| error.starts_with("23505")));
        },
    );
}

#[test]
fn the_rebuilt_copy_of_an_arbiter_index_is_an_arbiter_too() {
    run_during_concurrent_reindex("CREATE TABLE t (k int CONSTRAINT i UNIQUE)", |client| {
        let plan = client.run("EXPLAIN INSERT INTO t VALUES (1) ON CONFLICT (k) DO NOTHING");
        assert!(plan.contains("Conflict Arbiter Indexes: i, i_ccnew"), "{plan}");
    });
}
