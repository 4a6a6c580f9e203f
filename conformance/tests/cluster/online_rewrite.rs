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
fn read_committed_on_a_reader_sees_new_commits_after_the_swap() {
    let cluster = Cluster::start(1, &["max_standby_streaming_delay=-1"]);
    let mut writer = cluster
        .connect_writer()
        .with_setup_sql("SET synchronous_commit = remote_apply; CREATE TABLE other (n int)")
        .with_setup_sql(SETUP_SQL);
    let query = "SELECT max(id)::text, (SELECT count(*) FROM other) FROM t";
    let [mut simple, mut extended, mut dump] =
        ["READ COMMITTED", "READ COMMITTED", "REPEATABLE READ"].map(|level| {
            cluster.connect_reader().with_setup_sql(&format!("BEGIN ISOLATION LEVEL {level}; {query}"))
        });
    extended.raw.send(b'P', format!("s\0{query}\0\0\0").as_bytes());
    let mut execute = || {
        extended.raw.send(b'B', b"\0s\0\0\0\0\0\0\0");
        extended.raw.send(b'E', b"\0\0\0\0\0");
        extended.raw.send(b'S', b"");
        extended.read_result().expect("a row")
    };
    assert_eq!(execute(), "899|0");
    for (rewrite, id, rows) in [
        ("REPACK (CONCURRENTLY) t", "1000", "1000|1"),
        ("ALTER TABLE CONCURRENTLY t ALTER id TYPE bigint", "5000000000", "5000000000|2"),
    ] {
        writer.run(rewrite);
        writer.run(&format!("INSERT INTO t VALUES ({id}); INSERT INTO other VALUES (1)"));
        simple.assert_result(query, rows);
        assert_eq!(execute(), rows);
    }
    dump.assert_result("SELECT max(id), pg_typeof(max(id)) FROM t", "899|integer");
}

#[test]
fn the_workers_of_a_dump_on_a_reader_see_the_table_that_their_leader_has_locked() {
    const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ";
    let cluster = Cluster::start(1, &[]);
    let mut writer = cluster
        .connect_writer()
        .with_setup_sql("SET synchronous_commit = remote_apply")
        .with_setup_sql(SETUP_SQL);
    let mut leader = cluster.connect_reader().with_setup_sql(BEGIN);
    let snapshot = leader.run("SELECT pg_export_snapshot(); LOCK t IN ACCESS SHARE MODE");
    let start_worker = || {
        cluster.connect_reader().with_setup_sql(&format!("{BEGIN}; SET TRANSACTION SNAPSHOT '{snapshot}'"))
    };
    let early = start_worker();
    writer.run("ALTER TABLE CONCURRENTLY t ALTER id TYPE text USING 'no. ' || id");
    for mut worker in [early, start_worker()] {
        worker.assert_result("SELECT id FROM t WHERE v = '1'", "1");
        worker.assert_result("COMMIT; SELECT id FROM t WHERE v = '1'", "no. 1");
    }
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
