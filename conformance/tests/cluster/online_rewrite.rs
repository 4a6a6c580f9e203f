//! Tests REPACK (CONCURRENTLY) and ALTER TABLE CONCURRENTLY beside a reader, through faults, and under load.

mod generator;
mod tpcb;

use crate::{Cluster, wait};

const SETUP_SQL: &str =
    "CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t SELECT g, g FROM generate_series(1, 900) g;
    DELETE FROM t WHERE id % 2 = 0";

#[test]
fn a_report_on_a_reader_goes_on_across_the_swap_and_holds_up_nobody() {
    let cluster = Cluster::start(1, &["max_standby_streaming_delay=-1", "enable_seqscan=off"]);
    let mut writer = cluster
        .connect_writer()
        .with_setup_sql("SET synchronous_commit = remote_apply")
        .with_setup_sql(SETUP_SQL);
    let mut report = cluster.connect_reader().with_setup_sql(
        "BEGIN; DECLARE c CURSOR FOR SELECT '0' UNION ALL SELECT v FROM t WHERE id = 899; FETCH c",
    );
    let mut older =
        cluster.connect_reader().with_setup_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");
    writer.run("UPDATE t SET v = 'x' WHERE id = 1");
    let mut unlucky =
        cluster.connect_reader().with_setup_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");
    writer.run("DELETE FROM t WHERE id = 1");
    writer.run("REPACK (CONCURRENTLY) t");
    older.assert_result("SELECT count(*), min(v) FROM t WHERE id > 0", "450|1");
    writer.run("ALTER TABLE CONCURRENTLY t ALTER id TYPE bigint, ALTER v TYPE int USING v::int");
    writer.run("DELETE FROM t WHERE id = 899");
    writer.run("VACUUM t");
    cluster.connect_reader().assert_result("SELECT count(*), max(v) FROM t WHERE id > 0", "448|897");
    report.assert_result("FETCH c", "899");
    report.assert_result("SELECT count(*), pg_typeof(min(id)) FROM t WHERE id > 0", "449|integer");
    report.assert_result("COMMIT; SELECT count(*), pg_typeof(min(id)) FROM t", "448|bigint");
    older.assert_result("SELECT count(*), min(v) FROM t WHERE id > 0", "450|1");
    assert!(unlucky.try_run("TABLE t").is_err_and(|error| error.starts_with("40001")));
}

#[test]
fn a_failover_during_a_rewrite_leaves_the_old_table() {
    let cluster = Cluster::start(1, &[]);
    let mut user =
        cluster.connect_writer().with_setup_sql(SETUP_SQL).with_setup_sql("BEGIN; SELECT FROM t LIMIT 1");
    let mut admin = cluster.connect_writer();
    admin.send_query("ALTER TABLE CONCURRENTLY t ALTER id TYPE bigint");
    let mut other = cluster.connect_writer();
    wait("it catches up", || other.run("SELECT phase FROM pg_stat_progress_repack") == "catch-up");
    other.run("INSERT INTO t VALUES (0)");
    cluster.kill("writer");
    assert!(admin.read_result().is_err() && user.try_run("COMMIT").is_err());
    let mut admin = cluster.connect_writer();
    admin.assert_result("SELECT count(*), pg_typeof(min(id)) FROM t", "451|integer");
    admin.run("ALTER TABLE CONCURRENTLY t ALTER id TYPE bigint");
    cluster.server.assert_integrity();
}
