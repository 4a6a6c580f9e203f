//! Tests changes of the writer: after it dies, after it stops responding, and on request.

use crate::{Cluster, INSTANCE_AND_ROLE_QUERY, wait};
use redoubt_conformance::raw_client::{encode_message, encode_packet};
use redoubt_conformance::{members, read_metrics};

/// 3,000 rows whose log, even compressed, is more than a paused reader's stream can hold.
const NOISE_ROWS_QUERY: &str = "SELECT string_agg(md5(random()::text), '') FROM generate_series(1, 3000) n, generate_series(1, 32) GROUP BY n";

#[test]
fn a_promoted_reader_keeps_its_sessions() {
    let cluster = Cluster::start(1, &[]);
    let mut writer = cluster
        .connect_writer()
        .with_setup_sql("CREATE TABLE t (id serial PRIMARY KEY, pad text); CREATE TEMP TABLE left_over ()");
    let _open = cluster.connect_writer().with_setup_sql("BEGIN; INSERT INTO t VALUES (-1)");
    let mut stays = cluster
        .connect_instance(2)
        .with_setup_sql("SET redoubt.read_consistency = session")
        .with_setup_sql("SELECT FROM t WHERE id = 1");
    // This is more log than a reader's stream buffers, so the rest has to be read from the nodes.
    let paused = cluster.pause("instance-2");
    writer.run(&format!("INSERT INTO t (pad) {NOISE_ROWS_QUERY}"));
    cluster.kill("writer");
    drop(paused);
    cluster.connect_writer().assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
    assert_eq!(
        members::member_pid(&cluster.server.dir, "writer"),
        members::member_pid(&cluster.server.dir, "instance-2")
    );
    stays.assert_result("SHOW in_hot_standby; SHOW transaction_read_only", "off\noff");
    stays.assert_result("SELECT count(*) FROM t", "3000");
    stays.assert_result("INSERT INTO t VALUES (-1), (DEFAULT) RETURNING id > 3000", "f\nt");
    stays.assert_result("SELECT count(*) FROM pg_class WHERE relname = 'left_over'", "0");
    cluster.wait_for_readers();
    let mut back = cluster.connect_instance(1).with_setup_sql("SET redoubt.read_consistency = session");
    back.assert_result(&format!("{INSTANCE_AND_ROLE_QUERY}, count(*) FROM t"), "instance-1|t|3002");
    back.assert_result("SELECT pg_promote()", "t");
    back.assert_result("DELETE FROM t WHERE id < 0 RETURNING id", "-1");
    cluster.server.assert_integrity();
}

#[test]
fn a_reader_that_missed_a_truncate_lock_fails_old_snapshots_after_failover() {
    let cluster = Cluster::start(1, &[]);
    let mut writer = cluster.connect_writer().with_setup_sql("CREATE TABLE t AS SELECT 'old' AS a");
    let mut holder =
        cluster.connect_reader().with_setup_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t");
    let paused = cluster.pause("instance-2");
    writer.run(&format!("INSERT INTO t {NOISE_ROWS_QUERY}"));
    writer.run("TRUNCATE t; INSERT INTO t VALUES ('new')");
    cluster.kill("writer");
    drop(paused);
    cluster.connect_writer().assert_result("TABLE t", "new");
    holder.assert_result("TABLE t", "72000 snapshot too old");
    cluster.wait_for_readers();
}

#[test]
fn a_deposed_writer_serves_no_queries() {
    let cluster = Cluster::start(1, &["redoubt.writer_lease_ms=5s"]);
    cluster.connect_writer().run("CREATE TABLE t AS SELECT 1 AS n");
    let mut stale: Vec<_> = (0..20).map(|_| cluster.connect_writer().with_setup_sql("TABLE t")).collect();
    let paused = cluster.pause("instance-1");
    wait("its lease runs out", || cluster.connect_instance(2).run(INSTANCE_AND_ROLE_QUERY) == "instance-2|f");
    cluster.connect_writer().run("UPDATE t SET n = 2");
    stale.iter_mut().for_each(|client| client.send_query("TABLE t"));
    drop(paused);
    stale.iter_mut().for_each(|client| assert_eq!(client.read_result(), Err("closed".into())));
    cluster.wait_for_readers();
    cluster.connect_reader().assert_result(&format!("{INSTANCE_AND_ROLE_QUERY}, n FROM t"), "instance-1|t|2");
    assert_eq!(
        members::cluster_status(&cluster.server.dir)["writer"]["pid"],
        cluster.instances_with_role("writer")[0]["pid"]
    );
}

#[test]
fn a_switchover_warms_the_new_writer_with_the_old_writers_cached_pages() {
    let cluster = Cluster::start_with(1, |port| {
        vec!["-credoubt.prewarm=off".into(), format!("-credoubt.metrics_address=127.0.0.1:{}", port + 21)]
    });
    let by_ctl = || assert_eq!(cluster.run("ctl failover"), "instance-2 is the writer");
    let by_sql = || cluster.connect_reader().assert_result("SELECT pg_promote()", "t");
    for (table, switch, port) in [("a", &by_ctl as &dyn Fn(), 22), ("b", &by_sql, 21)] {
        cluster.connect_writer().run(&format!("CREATE TABLE {table} AS SELECT generate_series(1, 200000)"));
        switch();
        let fetched =
            || read_metrics(cluster.server.port + port, ["redoubt_page_reads_total"]).expect("metrics")[0];
        let before = fetched();
        cluster.connect_writer().assert_result(&format!("SELECT count(*) FROM {table}"), "200000");
        assert!(fetched() - before < 100.0, "the table has 900 pages, and {before} were there");
        cluster.wait_for_readers();
    }
}

#[test]
fn sessions_move_in_a_switchover() {
    let cluster = Cluster::start(1, &[]);
    let mut moving = cluster.connect_writer().with_setup_sql(
        "CREATE SEQUENCE s; CREATE ROLE app; GRANT ALL ON s TO app; SELECT nextval('s'); LISTEN news; SET ROLE app;
         SET timezone = 'Asia/Tokyo'; SET my.own = 'it''s'; PREPARE one AS SELECT 1; PREPARE twice (int) AS SELECT $1 * 2",
    );
    moving.raw.send(b'P', b"named\0SELECT 'parsed'\0\0\0");
    let facts = "SELECT pg_backend_pid(), current_user, session_user, lastval(), current_setting('my.own'), to_timestamp(0)";
    let before = moving.run(facts);
    let ties = ["CREATE TEMP TABLE t ()", "DECLARE c CURSOR WITH HOLD FOR SELECT 1"];
    let tied = ties.map(|tie| cluster.connect_writer().with_setup_sql(tie));
    let mut busy = cluster.connect_writer().with_setup_sql("BEGIN; NOTIFY news, 'before'");
    let mut extended = cluster.connect_writer().with_setup_sql("BEGIN");
    std::thread::scope(|scope| {
        let switchover = scope.spawn(|| cluster.run("ctl failover"));
        for mut client in tied {
            assert_eq!(client.read_result(), Err("57P01 terminating connection due to switchover".into()));
        }
        assert_eq!(cluster.run("ctl failover"), "redoubt: a failover is in progress");
        let commit: [(u8, &[u8]); 4] =
            [(b'P', b"\0COMMIT\0\0\0"), (b'B', &[0; 8]), (b'E', &[0; 5]), (b'S', &[])];
        extended.raw.send_bytes(&commit.map(|(kind, body)| encode_message(kind, body)).concat());
        assert_eq!(
            extended.read_result(),
            Ok(String::new()),
            "its Sync is answered while another is waited for"
        );
        busy.assert_result(&format!("{INSTANCE_AND_ROLE_QUERY}; COMMIT"), "instance-1|f");
        busy.assert_result(&format!("{INSTANCE_AND_ROLE_QUERY}; NOTIFY news, 'after'"), "instance-2|f");
        assert_eq!(switchover.join().expect("no panic"), "instance-2 is the writer");
    });
    for payload in ["before\0", "after\0"] {
        assert!(
            moving.raw.receive().is_some_and(|message| message.body.ends_with(payload.as_bytes())),
            "{payload}"
        );
    }
    moving.assert_result(facts, &before);
    moving.assert_result("EXECUTE twice (21); EXECUTE named", "42\nparsed");
    moving.assert_result(
        "RESET ROLE; RESET timezone; SELECT current_user, current_setting('timezone') = 'Asia/Tokyo'",
        "postgres|f",
    );
    moving.send_query("SELECT pg_sleep(100)");
    wait("it sleeps", || {
        busy.run("SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep%'") == "1"
    });
    crate::RawClient::connect(cluster.server.port).send_bytes(&encode_packet(80_877_102, &moving.cancel_key));
    assert_eq!(moving.read_result(), Err("57014 canceling statement due to user request".into()));
}

#[test]
fn a_switchover_terminates_open_transactions_after_its_timeout() {
    let cluster = Cluster::start(1, &["redoubt.switchover_wait_ms=10"]);
    let mut open = cluster.connect_writer().with_setup_sql("BEGIN; CREATE TABLE t ()");
    assert_eq!(cluster.run("ctl failover --to instance-1"), "redoubt: instance-1 is not a running reader");
    assert!(cluster.run("writer").contains("chooses its writer itself"));
    assert_eq!(cluster.run("ctl failover --to instance-2"), "instance-2 is the writer");
    open.assert_result("COMMIT", "57P01 terminating connection due to administrator command");
    cluster.connect_writer().assert_result("SELECT to_regclass('t')", "");
}
