//! Tests what still works while no storage node runs: reserved sequence values, and commits that only change temporary
//! tables.

use crate::{Client, Cluster, PauseGuard, wait};
use redoubt_conformance::Server;

const NEXTVAL_QUERY: &str = "SELECT nextval('s')";

pub(crate) fn pause_nodes(cluster: &Cluster) -> Vec<PauseGuard> {
    (1..=6).map(|id| cluster.pause(&format!("node-{id}"))).collect()
}

fn check_next_values(client: &mut Client, values: std::ops::RangeInclusive<i64>) {
    values.for_each(|value| client.assert_result(NEXTVAL_QUERY, &(-5 * value).to_string()));
}

#[test]
fn reserved_sequence_values_are_skipped_only_after_a_crash() {
    let cluster = Cluster::start(1, &["autovacuum=off"]);
    let mut client = cluster
        .connect_writer()
        .with_setup_sql("CREATE SEQUENCE s INCREMENT -5 START -5; CREATE SEQUENCE dropped");
    check_next_values(&mut client, 1..=10);
    assert_eq!(cluster.run("ctl failover"), "instance-2 is the writer");
    cluster.wait_for_readers();
    check_next_values(&mut client, 11..=34);
    client = client.with_setup_sql("SELECT nextval('dropped')").with_setup_sql("DROP SEQUENCE dropped");
    client.assert_result("SELECT last_value FROM s", "-170");
    check_next_values(&mut client, 35..=35);
    let paused = pause_nodes(&cluster);
    check_next_values(&mut client, 36..=60);
    client.assert_result("SELECT last_value FROM s", "-300");
    cluster.kill("instance-2");
    drop(paused);
    let mut client = cluster.connect_writer();
    client.assert_result("SELECT last_value FROM s", "-330");
    check_next_values(&mut client, 67..=72);
    cluster.wait_for_readers();
    client.run("SELECT setval('s', -500)");
    cluster.kill("instance-1");
    check_next_values(&mut cluster.connect_writer(), 101..=101);
}

#[test]
fn a_promoted_reader_skips_reserved_sequence_values_even_after_a_rejected_nextval() {
    let cluster = Cluster::start(1, &["autovacuum=off"]);
    let mut client = cluster
        .connect_writer()
        .with_setup_sql("CREATE SEQUENCE s INCREMENT -5 START -5; CREATE TEMP SEQUENCE own");
    // Only a temporary sequence gets past the check for read-only transactions.
    let own = client.run("SELECT 'own'::regclass::oid");
    cluster.connect_reader().try_run(&format!("SELECT nextval({own})")).expect_err("it is a reader");
    check_next_values(&mut client, 1..=10);
    cluster.kill("instance-1");
    check_next_values(&mut cluster.connect_writer(), 34..=34);
}

#[test]
fn a_procedure_goes_past_its_commits_but_nobody_sees_them_before_they_are_durable() {
    const LOOP_SQL: &str = "DO $$ BEGIN FOR i IN 1..10 LOOP
        INSERT INTO t SELECT count(*) + 1, nextval('s') FROM t; COMMIT; END LOOP; END $$";
    let cluster = Cluster::start(1, &["autovacuum=off"]);
    let mut client =
        cluster.connect_writer().with_setup_sql("CREATE TABLE t (n int, v int); CREATE SEQUENCE s");
    let mut other = cluster.connect_writer();
    // The first run loads the pages into memory.
    client.run(LOOP_SQL);
    other.assert_result("SELECT count(*), max(last_value) FROM t, s", "10|10");
    let paused = pause_nodes(&cluster);
    client.send_query(LOOP_SQL);
    wait("the loop has ended", || other.run("SELECT last_value FROM s") == "20");
    other.assert_result("SELECT count(*) FROM t", "10");
    drop(paused);
    assert_eq!(client.read_result(), Ok(String::new()));
    client.assert_result("BEGIN; SELECT max(nextval('s')) FROM generate_series(1, 6)", "26");
    other.assert_result("INSERT INTO t VALUES (21, nextval('s')) RETURNING v", "27");
    cluster.wait_for_readers();
    let mut reader = cluster.connect_reader();
    wait("the reader has the row that is ahead", || reader.run("SELECT last_value FROM s") == "33");
    cluster.kill("instance-1");
    cluster
        .connect_writer()
        .assert_result("SELECT count(DISTINCT n), max(n), nextval('s') FROM t", "21|21|34");
}

#[test]
fn a_procedures_reports_are_logged_only_once_its_commit_is_durable() {
    let cluster = Cluster::start(0, &["autovacuum=off"]);
    let mut client = cluster.connect_writer().with_setup_sql("CREATE TABLE t (n int)");
    let mut other = cluster.connect_writer();
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'QuorumCommit' AND query ~ '^DO'";
    for level in ["WARNING", "EXCEPTION"] {
        let sql = format!(
            "DO $$ BEGIN INSERT INTO t VALUES (1); COMMIT; RAISE {level} '% %', '{level}', 1; END $$"
        );
        let count_reports = || Server::read_log(&cluster.server.dir).matches(&format!("{level} 1")).count();
        // The first run loads the pages into memory.
        assert_eq!(client.try_run(&sql).is_ok(), level == "WARNING");
        other.assert_result(waiting, "0");
        wait("the first report is logged", || count_reports() == 1);
        let paused = pause_nodes(&cluster);
        client.send_query(&sql);
        wait("the procedure waits", || other.run(waiting) == "1");
        assert_eq!(count_reports(), 1, "{level}");
        drop(paused);
        assert_eq!(client.read_result().is_ok(), level == "WARNING");
        wait("the second report is logged", || count_reports() == 2);
    }
}

#[test]
fn an_imported_snapshot_sees_the_importers_temporary_table_rows() {
    const BEGIN_SQL: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ";
    let cluster = Cluster::start(1, &["autovacuum=off"]);
    let (mut client, mut exporter) =
        (cluster.connect_writer().with_setup_sql("CREATE TEMP TABLE t (n int)"), cluster.connect_writer());
    let mut check = |rows| {
        client.run("INSERT INTO t VALUES (1)");
        let name = exporter.run(&format!("{BEGIN_SQL}; SELECT pg_export_snapshot()"));
        client.run("INSERT INTO t VALUES (2)");
        client.assert_result(
            &format!("{BEGIN_SQL}; SET TRANSACTION SNAPSHOT '{name}'; SELECT count(*) FROM t; END"),
            rows,
        );
        exporter.run("END");
    };
    // The first run loads the pages into memory.
    check("1");
    let _paused = pause_nodes(&cluster);
    check("3");
}

#[test]
fn only_commits_to_temporary_tables_finish_without_a_quorum() {
    // Use no reader, because a lagging one would prevent the vacuum from removing rows.
    let cluster = Cluster::start(0, &["autovacuum=off"]);
    let mut client = cluster
        .connect_writer()
        .with_setup_sql("CREATE TABLE kept (n int); CREATE TEMP TABLE t (id serial, k int UNIQUE, n int)");
    let mut work = || {
        for (statement, sum) in [
            ("INSERT INTO t (k, n) SELECT g, 1 FROM generate_series(1, 10) g", "10"),
            ("UPDATE t SET n = 2 WHERE k > 5", "15"),
            ("INSERT INTO t (k) VALUES (1), (6) ON CONFLICT (k) DO NOTHING", "15"),
            ("BEGIN ISOLATION LEVEL REPEATABLE READ; UPDATE t SET n = n * 2; COMMIT", "30"),
            ("BEGIN; SAVEPOINT a; DELETE FROM t; ROLLBACK TO a; DELETE FROM t WHERE k = 1; COMMIT", "28"),
            ("DELETE FROM t", "0"),
        ] {
            client.run(statement);
            for executor in ["datafusion", "row"] {
                client.assert_result(
                    &format!("SET redoubt.executor = {executor}; SELECT coalesce(sum(n), 0) FROM t"),
                    sum,
                );
            }
        }
    };
    // The first run loads the pages into memory.
    work();
    let paused = pause_nodes(&cluster);
    work();
    drop(paused);
    client.run("VACUUM t");
    client.assert_result("SELECT pg_relation_size('t')", "0");
    // Other sessions see only durable changes.
    let mut other = cluster.connect_writer();
    for rows in 1..=20 {
        client.run("WITH too AS (INSERT INTO kept VALUES (1)) INSERT INTO t DEFAULT VALUES");
        other.assert_result("SELECT count(*) FROM kept", &rows.to_string());
    }
}
