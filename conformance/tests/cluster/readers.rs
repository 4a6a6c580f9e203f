//! Tests which data a reader sees, and which statements it rejects.

use crate::{Client, Cluster, INSTANCE_AND_ROLE_QUERY, wait};

const CREATE_TABLE_SQL: &str =
    "CREATE TABLE t (id int PRIMARY KEY, n int, pad text DEFAULT repeat('x', 500));
                     INSERT INTO t SELECT g, 1 FROM generate_series(1, 4000) g";
const RECOVERY_CONFLICT_ERROR: &str = "40001 terminating connection due to conflict with recovery";

#[test]
fn a_reader_audits_its_sessions_and_shows_its_buffers() {
    let cluster = Cluster::start(1, &["shared_preload_libraries=pgaudit", "pgaudit.role=auditor"]);
    cluster.connect_writer().run("CREATE EXTENSION pg_buffercache; CREATE ROLE auditor; CREATE TABLE t AS SELECT 1; GRANT SELECT ON t TO auditor");
    let mut reader = cluster.connect_reader();
    reader.assert_result("SELECT pg_is_in_recovery() FROM t", "t");
    reader.assert_result("SELECT count(*) FROM pg_buffercache WHERE relfilenode = pg_relation_filenode('t') AND relforknumber = 0", "1");
    let entry = "AUDIT: OBJECT,1,1,READ,SELECT,TABLE,public.t,SELECT pg_is_in_recovery() FROM t";
    assert!(
        redoubt_conformance::Server::read_log(&cluster.server.dir).contains(entry),
        "{}",
        cluster.server.log_tail()
    );
}

#[test]
fn a_reader_has_no_pages_of_the_writers_temporary_tables() {
    let cluster = Cluster::start(1, &[]);
    let _owner = cluster.connect_writer().with_setup_sql(
        "CREATE TEMP TABLE t (id serial PRIMARY KEY, doc text); INSERT INTO t (doc) VALUES ('x'); ANALYZE t",
    );
    cluster.wait_for_readers();
    let mut reader = cluster.connect_reader();
    reader.assert_result(
        "SELECT count(*), sum(pg_total_relation_size(oid) + pg_relation_size(oid)) FROM pg_class WHERE relpersistence = 't'",
        "5|0",
    );
    reader.run("SELECT pg_database_size(current_database()); TABLE pg_sequences; TABLE pg_statio_all_tables");
    reader.assert_result(
        "SELECT * FROM pg_temp_1.t WHERE id = 1",
        "0A000 cannot access temporary tables of other sessions",
    );
}

#[test]
fn a_reader_is_a_hot_standby() {
    let cluster = Cluster::start(1, &[]);
    let mut writer =
        cluster.connect_writer().with_setup_sql("CREATE TABLE t (id serial); INSERT INTO t DEFAULT VALUES");
    let mut reader = cluster.connect_reader();
    let read_write = "0A000 cannot set transaction read-write mode during recovery";
    let serializable = "0A000 cannot use serializable mode in a hot standby";
    let in_recovery = "55000 recovery is in progress";
    for (sql, expect) in [
        (INSTANCE_AND_ROLE_QUERY, "instance-2|t"),
        (
            "SHOW transaction_read_only; SHOW in_hot_standby; SHOW default_transaction_read_only",
            "on\non\noff",
        ),
        ("TABLE t", "1"),
        ("DELETE FROM t", "25006 cannot execute DELETE in a read-only transaction"),
        ("SELECT FROM t FOR UPDATE", "25006 cannot execute SELECT FOR UPDATE in a read-only transaction"),
        ("CREATE TEMP TABLE u ()", "25006 cannot execute CREATE TABLE in a read-only transaction"),
        ("SELECT nextval('t_id_seq')", "25006 cannot execute nextval() in a read-only transaction"),
        ("DO 'BEGIN COMMIT; DELETE FROM t; END'", "25006 cannot execute DELETE in a read-only transaction"),
        ("SELECT txid_current()", "25006 cannot assign TransactionIds during recovery"),
        ("VACUUM t", "25006 cannot execute VACUUM during recovery"),
        ("LISTEN a", "25006 cannot execute LISTEN during recovery"),
        ("SELECT pg_notify('a', '')", "25006 cannot execute NOTIFY during recovery"),
        ("BEGIN; LOCK t", "25006 cannot execute LOCK TABLE during recovery"),
        ("ROLLBACK; BEGIN; LOCK t IN ACCESS SHARE MODE; COMMIT; SELECT pg_try_advisory_lock(1)", "t"),
        ("SET transaction_read_only = off", read_write),
        ("BEGIN READ WRITE", read_write),
        ("SELECT 'no block is open'", "no block is open"),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE, READ ONLY, DEFERRABLE", serializable),
        ("BEGIN; SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", serializable),
        ("ROLLBACK; SET transaction_isolation = serializable", serializable),
        ("SELECT pg_current_wal_lsn()", in_recovery),
        ("SELECT pg_switch_wal()", in_recovery),
        ("SELECT pg_create_restore_point('p')", in_recovery),
        ("SELECT pg_walfile_name('0/1')", in_recovery),
        ("SELECT pg_walfile_name_offset('0/1')", in_recovery),
        (
            "SELECT backend_type FROM pg_stat_activity WHERE usesysid IS NULL ORDER BY 1",
            "startup\nwalreceiver",
        ),
        ("SELECT backend_type FROM pg_stat_activity JOIN pg_stat_wal_receiver USING (pid)", "walreceiver"),
        ("SELECT status, sender_host FROM pg_stat_wal_receiver", "streaming|instance-1"),
        ("SELECT pg_last_xact_replay_timestamp() > now() - interval '1 hour'", "t"),
        ("WAIT FOR LSN 'F/0' TIMEOUT 10", "57014 timed out while waiting for LSN F/0"),
        ("WAIT FOR LSN 'x'", "22P02 invalid input syntax for type pg_lsn: \"x\""),
        ("DISCARD ALL", ""),
    ] {
        reader.assert_result(sql, expect);
    }
    writer.assert_result(
        "SELECT r.application_name, replay_lsn <= sent_lsn, r.client_addr, backend_type
         FROM pg_stat_replication r JOIN pg_stat_activity USING (pid)",
        "instance-2|t|127.0.0.1|walsender",
    );
    writer.assert_result(
        "SELECT server_id FROM aurora_replica_status() WHERE session_id = 'MASTER_SESSION_ID'",
        "instance-1",
    );
    writer.assert_result("SELECT pg_promote()", "55000 recovery is not in progress");
    for round in 0..50 {
        writer.run(&format!("UPDATE t SET id = {round}"));
        let lsn = writer.run("SELECT pg_current_wal_lsn()");
        reader.assert_result(
            &format!("WAIT FOR LSN '{lsn}'; SELECT id, pg_last_wal_replay_lsn() >= '{lsn}' FROM t"),
            &format!("{round}|t"),
        );
        writer.run("BEGIN; SET LOCAL synchronous_commit = remote_apply; UPDATE t SET id = -1; COMMIT");
        reader.assert_result("TABLE t", "-1");
    }
}

#[test]
fn the_positions_of_replay_stay_readable_after_a_promotion() {
    let cluster = Cluster::start(1, &[]);
    let positions = "SELECT pg_last_wal_replay_lsn(), pg_last_wal_receive_lsn()";
    cluster.connect_writer().assert_result(positions, "|");
    let mut reader = cluster.connect_reader();
    let replayed = reader.run("SELECT pg_last_wal_replay_lsn()");
    reader.assert_result("SELECT pg_promote()", "t");
    let at_promotion = reader.run(positions);
    reader.run("CREATE TABLE t AS SELECT 1");
    reader.assert_result(positions, &at_promotion);
    reader.assert_result(&format!("SELECT least(a, b) >= '{replayed}' FROM ({positions}) p (a, b)"), "t");
}

/// Checks that a reader sees the writer's changes. The test uses more data than fits in the cache, several protection
/// groups, and cached plans.
#[test]
fn a_reader_sees_the_changes_of_the_writer() {
    let cluster =
        Cluster::start_with(1, |_| vec!["-cshared_buffers=1MB".into(), "--segment-pages=1024".into()]);
    let prepare = "PREPARE whole AS SELECT count(*), md5(string_agg(t::text, '' ORDER BY id)) FROM t;
                   PREPARE part AS SELECT sum(id) FROM t WHERE id BETWEEN 3900 AND 4100";
    let (mut writer, mut reader) = (
        cluster.connect_writer().with_setup_sql(CREATE_TABLE_SQL).with_setup_sql(prepare),
        cluster.connect_reader().with_setup_sql(prepare),
    );
    for change in [
        "UPDATE t SET n = id WHERE id % 3 = 0",
        "INSERT INTO t SELECT g, 2 FROM generate_series(4001, 14000) g",
        "VACUUM t",
        "DELETE FROM t WHERE id > 3950 OR id < 3000",
        "VACUUM ANALYZE t",
        "UPDATE t SET pad = repeat('long', 9000) WHERE id = 3901",
        "BEGIN; DELETE FROM t WHERE id = 3902; SAVEPOINT a; DELETE FROM t; ROLLBACK TO a; COMMIT",
        "BEGIN; DROP TABLE t; ROLLBACK",
        "ALTER TABLE t ADD m int DEFAULT 7",
        "ALTER TABLE t ALTER n TYPE numeric USING n + 0.5",
        "CREATE INDEX CONCURRENTLY i ON t (id, n)",
        "DROP INDEX CONCURRENTLY i",
        "VACUUM FULL t",
        "TRUNCATE t",
        "DROP TABLE t",
        CREATE_TABLE_SQL,
    ] {
        writer.run(change);
        for query in ["EXECUTE whole", "EXECUTE part"] {
            assert_eq!(reader.try_run(query), writer.try_run(query), "{query} after {change}");
        }
    }
    assert_eq!(cluster.instances_with_role("reader").len(), 1);
}

#[test]
fn all_index_types_stay_correct_on_a_reader_before_and_after_promotion() {
    let cluster = Cluster::start(1, &["enable_seqscan=off"]);
    let mut writer = cluster.connect_writer().with_setup_sql(
        "CREATE TABLE t (b int, r int, a int[], p point); CREATE INDEX ON t (b); CREATE INDEX ON t USING brin (r);
         CREATE INDEX ON t USING gin (a); CREATE INDEX ON t USING gist (p)",
    );
    let mut reader = cluster.connect_reader();
    for round in 0..4 {
        if round == 3 {
            reader.assert_result("SELECT pg_promote()", "t");
        }
        let (first, last) = (round * 1500, round * 1500 + 1499);
        writer.run(&format!("DELETE FROM t; INSERT INTO t SELECT g, g, ARRAY[g], point(g, 0) FROM generate_series({first}, {last}) g"));
        reader.run("SELECT 1");
        writer.run("VACUUM t");
        for condition in ["b = N", "r = N", "a @> ARRAY[N]", "p ~= point(N, 0)"] {
            reader.assert_result(
                &format!("SELECT b FROM t WHERE {}", condition.replace('N', &last.to_string())),
                &last.to_string(),
            );
        }
    }
}

#[test]
fn vacuum_keeps_rows_that_a_reader_needs_across_failovers() {
    let cluster = Cluster::start(2, &["redoubt.read_consistency=session"]);
    let mut writer = cluster.connect_writer().with_setup_sql(CREATE_TABLE_SQL);
    let mut old =
        cluster.connect_instance(3).with_setup_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");
    for next in [2, 1] {
        writer.run("UPDATE t SET n = n + 1");
        assert_eq!(
            cluster.run(&format!("ctl failover --to {next}")),
            format!("instance-{next} is the writer")
        );
        writer.run("VACUUM t");
        cluster.connect_instance(3).run("SELECT 1");
        old.assert_result("SELECT count(*), sum(n) FROM t", "4000|4000");
        cluster.wait_for_readers();
    }
    old.assert_result("COMMIT; SELECT sum(n) FROM t", "12000");
    writer.run("DELETE FROM t");
    wait("the rows go", || writer.run("VACUUM t") + &writer.run("SELECT pg_relation_size('t')") == "0");
}

#[test]
fn a_reader_that_attaches_late_sees_which_transactions_had_committed() {
    let cluster = Cluster::start(1, &[]);
    let mut writer = cluster.connect_writer().with_setup_sql("CREATE TABLE t (id int)");
    let mut slow = cluster.connect_writer().with_setup_sql("BEGIN; INSERT INTO t VALUES (1)");
    writer.run("INSERT INTO t VALUES (10)");
    cluster.kill("instance-2");
    wait("it is back", || cluster.connect_reader().run(INSTANCE_AND_ROLE_QUERY) == "instance-2|t");
    let mut reader =
        cluster.connect_reader().with_setup_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");
    slow.run("COMMIT");
    cluster.connect_reader().assert_result("SELECT sum(id) FROM t", "11");
    reader.assert_result("SELECT sum(id) FROM t", "10");
}

#[test]
fn exclusive_locks_wait_for_reader_sessions_and_then_terminate_them() {
    let cluster = Cluster::start(1, &[]);
    let mut writer =
        cluster.connect_writer().with_setup_sql(CREATE_TABLE_SQL).with_setup_sql("CREATE DATABASE other");
    let mut holder = cluster.connect_reader().with_setup_sql("BEGIN; SELECT FROM t LIMIT 1");
    let mut observer = cluster.connect_instance(2);
    writer.run("TRUNCATE t");
    wait("replay waits", || observer.run("SELECT count(*) FROM pg_locks WHERE NOT granted") == "1");
    holder.assert_result("SELECT count(*) FROM t", "4000");
    observer
        .with_setup_sql("ALTER SYSTEM SET max_standby_streaming_delay = 0")
        .run("SELECT pg_reload_conf()");
    assert_eq!(holder.read_result(), Err(RECOVERY_CONFLICT_ERROR.into()));
    cluster.connect_reader().assert_result("SELECT count(*) FROM t", "0");
    let mut inside =
        Client::connect_at(crate::loopback_address(cluster.server.port + 1), "other").expect("a session");
    writer.run("DROP DATABASE other");
    assert_eq!(inside.read_result(), Err(RECOVERY_CONFLICT_ERROR.into()));
}

#[test]
fn dropping_an_index_concurrently_terminates_its_readers_and_counts_a_conflict() {
    let cluster = Cluster::start(1, &["max_standby_streaming_delay=0"]);
    let mut writer =
        cluster.connect_writer().with_setup_sql("CREATE TABLE t (n int); CREATE INDEX i ON t (n)");
    let mut holder = cluster.connect_reader().with_setup_sql("BEGIN; SELECT FROM t WHERE n = 1");
    writer.run("DROP INDEX CONCURRENTLY i");
    assert_eq!(holder.read_result(), Err(RECOVERY_CONFLICT_ERROR.into()));
    let mut observer = cluster.connect_reader();
    wait("it is counted", || observer.run("SELECT sum(confl_lock) FROM pg_stat_database_conflicts") == "1");
}

#[test]
fn a_scan_on_a_reader_survives_vacuum_truncating_its_table() {
    let cluster = Cluster::start(1, &["max_standby_streaming_delay=0", "autovacuum=off"]);
    let mut writer = cluster
        .connect_writer()
        .with_setup_sql(CREATE_TABLE_SQL)
        .with_setup_sql("DELETE FROM t WHERE id > 2");
    let mut scanning =
        cluster.connect_reader().with_setup_sql("BEGIN; DECLARE c CURSOR FOR SELECT id FROM t; FETCH c");
    wait("the table is cut", || {
        writer.run("VACUUM t") + &writer.run("SELECT pg_relation_size('t')") == "8192"
    });
    writer.run("INSERT INTO t SELECT generate_series(3, 100)");
    cluster.connect_reader().assert_result("SELECT count(*) FROM t", "100");
    scanning.assert_result("FETCH ALL c", "2");
}

#[test]
fn an_unresponsive_reader_expires_and_rejoins() {
    let cluster = Cluster::start(1, &["redoubt.reader_timeout_s=5"]);
    let mut writer = cluster.connect_writer().with_setup_sql(CREATE_TABLE_SQL);
    let mut old = cluster.connect_reader().with_setup_sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");
    let paused = cluster.pause("instance-2");
    writer.run("DELETE FROM t");
    wait("the rows go", || writer.run("VACUUM t") + &writer.run("SELECT pg_relation_size('t')") == "0");
    cluster.connect_reader().assert_result(INSTANCE_AND_ROLE_QUERY, "instance-1|f");
    drop(paused);
    assert_eq!(old.read_result(), Err("72000 snapshot too old".into()));
    cluster.wait_for_readers();
    cluster.connect_instance(2).assert_result("SELECT count(*) FROM t", "0");
}

#[test]
fn a_reader_s_column_cache_follows_the_writer() {
    // The buffer pool holds only part of the table, so changes to the other pages must be noticed too.
    let cluster = Cluster::start(1, &["shared_buffers=1MB", "redoubt.column_cache=64MB"]);
    let mut writer = cluster.connect_writer().with_setup_sql(CREATE_TABLE_SQL);
    let mut reader = cluster.connect_reader().with_setup_sql("SET redoubt.executor = datafusion");
    for round in 0..10 {
        writer.assert_result(&format!("BEGIN; UPDATE t SET n = 2 WHERE id % 1000 = {round}"), "");
        reader.assert_result("SELECT sum(n) FROM t", &(4000 + 4 * round).to_string());
        writer.assert_result("SET synchronous_commit = remote_apply; COMMIT", "");
    }
    reader.assert_result("RESET redoubt.executor; SELECT blks_hit > 0 FROM redoubt_column_cache()", "t");
}

#[test]
fn session_consistency_includes_asynchronous_commits() {
    let cluster = Cluster::start(1, &[]);
    let mut writer = cluster
        .connect_writer()
        .with_setup_sql("CREATE TABLE t (n int)")
        .with_setup_sql("SET synchronous_commit = off");
    let mut reader = cluster.connect_reader();
    for n in 1..=50 {
        writer.run(&format!("INSERT INTO t VALUES ({n})"));
        reader.assert_result("SELECT max(n) FROM t", &n.to_string());
    }
}
