//! Tests schema changes while other sessions keep working. The script `online_changes` checks the locks that each
//! statement takes.

use super::{query_summary, response_summary, send_query, start, wait_until};
use redoubt_conformance::raw_client::RawClient;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const LOCK_WAITER_COUNT_QUERY: &str = "SELECT count(*) FROM pg_locks WHERE NOT granted";

#[test]
fn concurrent_index_commands_finish_while_the_table_is_always_in_use() {
    let server = start("always-in-use", &[]);
    let [mut admin, mut old, mut new] = [(); 3].map(|()| RawClient::open_session(server.port));
    server.psql("CREATE TABLE t (n int); CREATE INDEX i ON t (n)");
    let enter = "BEGIN; LOCK t IN ROW EXCLUSIVE MODE NOWAIT; INSERT INTO t VALUES (1)";
    assert_eq!(query_summary(&mut old, enter), "");
    for command in ["REINDEX INDEX CONCURRENTLY i", "DROP INDEX CONCURRENTLY i"] {
        send_query(&mut admin, command);
        let state = format!("SELECT state FROM pg_stat_activity WHERE query = '{command}'");
        let is_done = || server.psql(&state) == "idle";
        while !is_done() {
            wait_until("it waits or ends", || server.psql(LOCK_WAITER_COUNT_QUERY) == "1" || is_done());
            assert_eq!(query_summary(&mut new, enter), "", "{command}");
            query_summary(&mut old, "COMMIT");
            std::mem::swap(&mut old, &mut new);
        }
        assert_eq!(response_summary(&admin.read_until_ready()), "");
    }
}

#[test]
fn queries_stay_correct_while_indexes_are_created_and_dropped() {
    let server = start("indexes-come-and-go", &["-c", "enable_seqscan=off"]);
    server.psql(
        "CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t SELECT g, 0 FROM generate_series(1, 20) g",
    );
    let (is_done, port) = (&AtomicBool::new(false), server.port);
    std::thread::scope(|threads| {
        for id in 1..3 {
            threads.spawn(move || {
                let mut client = RawClient::open_session(port);
                while !is_done.load(Relaxed) {
                    let sql = format!(
                        "UPDATE t SET n = n + 1 WHERE id = {id}; SELECT count(*) FROM t WHERE n >= 0"
                    );
                    assert_eq!(query_summary(&mut client, &sql), "20");
                }
            });
        }
        let round = [
            "CREATE INDEX CONCURRENTLY i ON t (n)",
            "REINDEX TABLE CONCURRENTLY t",
            "VACUUM t",
            "DROP INDEX CONCURRENTLY i",
        ];
        let mut admin = RawClient::open_session(port);
        let errors =
            String::from_iter(round.repeat(10).into_iter().map(|sql| query_summary(&mut admin, sql)));
        is_done.store(true, Relaxed);
        assert_eq!(errors, "");
    });
}

#[test]
fn a_cancelled_concurrent_reindex_can_be_retried() {
    let server = start("reindex-retried", &[]);
    let [admin, user] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    server.psql("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1)");
    // A writing transaction blocks the reindex before the build, and a reading one blocks it after the build.
    for work in ["INSERT INTO t VALUES (2)", "TABLE t"] {
        query_summary(user, &format!("BEGIN; {work}"));
        send_query(admin, "REINDEX TABLE CONCURRENTLY t");
        wait_until("it waits", || server.psql(LOCK_WAITER_COUNT_QUERY) == "1");
        server.psql("SELECT pg_cancel_backend(pid) FROM pg_locks WHERE NOT granted");
        assert_eq!(response_summary(&admin.read_until_ready()), "57014");
        query_summary(user, "COMMIT");
        assert_eq!(query_summary(admin, "REINDEX TABLE CONCURRENTLY t"), "");
        let left = query_summary(admin, "SELECT indexrelid::regclass FROM pg_index WHERE NOT indisvalid");
        assert_eq!(query_summary(admin, &format!("DROP INDEX CONCURRENTLY {left}")), "");
        assert_eq!(query_summary(user, "INSERT INTO t VALUES (2)"), "23505");
    }
}

#[test]
fn a_partition_is_attached_during_concurrent_writes() {
    let server = start("attach-online", &[]);
    let [admin, user] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    server.psql(
        "CREATE TABLE t (n int) PARTITION BY LIST (n); CREATE TABLE one PARTITION OF t FOR VALUES IN (1);
         CREATE TABLE two (n int); CREATE TABLE three (n int); CREATE TABLE four (n int)",
    );
    query_summary(
        user,
        "SET plan_cache_mode = force_generic_plan; PREPARE put AS INSERT INTO t VALUES ($1) RETURNING tableoid::regclass",
    );
    assert_eq!(query_summary(user, "BEGIN; EXECUTE put(1)"), "one");
    assert_eq!(
        query_summary(
            admin,
            "SET lock_timeout = '20s'; ALTER TABLE t ATTACH PARTITION two FOR VALUES IN (2)"
        ),
        ""
    );
    assert_eq!(query_summary(user, "EXECUTE put(2); COMMIT"), "two");
    // A plan made before a row's partition was attached must never route that row to the default partition.
    assert_eq!(query_summary(user, "CREATE TABLE rest PARTITION OF t DEFAULT"), "");
    for (name, n, sql) in [("three", 3, "EXECUTE put(3)"), ("four", 4, "COPY t FROM STDIN")] {
        assert_eq!(query_summary(user, "EXECUTE put(9)"), "rest");
        assert_eq!(
            query_summary(
                admin,
                &format!("BEGIN; ALTER TABLE t ATTACH PARTITION {name} FOR VALUES IN ({n})")
            ),
            ""
        );
        send_query(user, sql);
        assert!(n == 3 || user.send(b'd', b"4\n") && user.send(b'c', b""));
        wait_until("the writer waits", || server.psql(LOCK_WAITER_COUNT_QUERY) == "1");
        query_summary(admin, "COMMIT");
        user.read_until_ready();
        assert_eq!(query_summary(user, &format!("TABLE {name}")), n.to_string());
    }
}

#[test]
fn a_superusers_edit_of_a_catalog_reaches_other_sessions() {
    let server = start("catalog-edits", &[]);
    let [admin, user] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    server.psql("CREATE TYPE e AS ENUM ('a', 'b'); CREATE TABLE t AS SELECT '{a}'::e[] AS v");
    assert_eq!(
        query_summary(admin, "BEGIN; UPDATE pg_enum SET enumlabel = 'c' WHERE enumlabel = 'a'; TABLE t"),
        "{c}"
    );
    assert_eq!(query_summary(user, "TABLE t"), "{a}");
    query_summary(admin, "COMMIT");
    assert_eq!(query_summary(user, "TABLE t"), "{c}");
    for (sql, error) in [
        ("UPDATE pg_enum SET enumsortorder = -enumsortorder", "0A000"),
        ("UPDATE pg_class SET relfilenode = 1", "42501"),
        ("UPDATE pg_class SET reloptions = '{fillfactor=50}' WHERE relkind = 'i'", "22023"),
        ("DELETE FROM pg_database", "42501"),
        ("CREATE VIEW v AS SELECT relname, relpages FROM pg_class; UPDATE v SET relname = 'x'", "42501"),
        ("UPDATE pg_cast SET castcontext = 'x'", "22023"),
        ("UPDATE pg_database SET datallowconn = NULL", "23502"),
        ("SET ROLE pg_write_all_data; UPDATE pg_database SET datallowconn = true", "42501"),
    ] {
        assert_eq!(query_summary(admin, sql), error, "{sql}");
    }
}

#[test]
fn a_command_that_waits_for_a_partition_sees_the_updated_partition_tree() {
    const ATTACH_PARTITION_CLAUSE: &str = "ATTACH PARTITION two FOR VALUES IN (2)";
    let server = start("changed-tree", &["-cautovacuum=off"]);
    let [admin, waiting] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    for (change, command, expect) in [
        (ATTACH_PARTITION_CLAUSE, "ALTER TABLE top ALTER v SET NOT NULL", "23502"),
        (ATTACH_PARTITION_CLAUSE, "ALTER TABLE top ALTER v TYPE text; SELECT pg_typeof(v) FROM two", "text"),
        (ATTACH_PARTITION_CLAUSE, "TRUNCATE top; SELECT count(*) FROM two", "0"),
        ("DETACH PARTITION one", "TRUNCATE top; SELECT count(*) FROM one", "1"),
    ] {
        server.psql(
            "CREATE TABLE top (k int, v int) PARTITION BY LIST (k);
             CREATE TABLE middle PARTITION OF top FOR VALUES IN (1, 2) PARTITION BY LIST (k);
             CREATE TABLE one PARTITION OF middle FOR VALUES IN (1); INSERT INTO one VALUES (1, 1);
             CREATE TABLE two (LIKE top); INSERT INTO two VALUES (2, NULL)",
        );
        assert_eq!(query_summary(admin, &format!("BEGIN; ALTER TABLE middle {change}")), "");
        send_query(waiting, command);
        wait_until("it waits", || server.psql(LOCK_WAITER_COUNT_QUERY) == "1");
        query_summary(admin, "COMMIT");
        assert_eq!(response_summary(&waiting.read_until_ready()), expect, "{command}");
        server.psql("DROP TABLE one, two, top");
    }
    server.psql("CREATE TABLE top (); CREATE TABLE middle () INHERITS (top); CREATE TABLE one AS SELECT 1 n");
    assert_eq!(query_summary(admin, "BEGIN; ALTER TABLE one INHERIT middle"), "");
    send_query(waiting, "TRUNCATE top; SELECT count(*) FROM one");
    wait_until("it waits", || server.psql(LOCK_WAITER_COUNT_QUERY) == "1");
    query_summary(admin, "COMMIT");
    assert_eq!(response_summary(&waiting.read_until_ready()), "0");
}
