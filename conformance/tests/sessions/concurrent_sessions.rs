//! Tests that one connection never stalls another, and that every statement can be interrupted.

use super::{query_summary, response_summary, send_query, start, wait_until};
use redoubt_conformance::raw_client::RawClient;

/// Statements that never finish, although their cost estimates do not show it.
const ENDLESS_STATEMENTS: [&str; 3] = [
    "DO $$ BEGIN LOOP END LOOP; END $$",
    "WITH RECURSIVE r(n) AS (SELECT 1 UNION ALL SELECT n FROM r) SELECT count(*) FROM r",
    "SELECT count(*) FROM (SELECT generate_series(1, (SELECT 9e18::bigint))) s",
];
const FROM_OTHER_SESSIONS_SQL: &str =
    "FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND backend_type = 'client backend'";

fn wait_for_active(client: &mut RawClient, count: usize) {
    let sql = format!("SELECT count(*) {FROM_OTHER_SESSIONS_SQL} AND state = 'active'");
    wait_until(&format!("{count} statements run"), || query_summary(client, &sql) == count.to_string());
}

#[test]
fn more_endless_statements_than_cores_block_no_session_and_can_be_stopped() {
    let count = std::thread::available_parallelism().map_or(1, usize::from) + ENDLESS_STATEMENTS.len();
    let server = start("endless", &["-c", &format!("max_connections={}", 3 * count)]);
    let occupy = || {
        let mut clients: Vec<_> = (0..count).map(|_| RawClient::open_session(server.port)).collect();
        clients
            .iter_mut()
            .zip(ENDLESS_STATEMENTS.iter().cycle())
            .for_each(|(client, sql)| send_query(client, sql));
        let mut newcomer = RawClient::open_session(server.port);
        wait_for_active(&mut newcomer, count);
        (clients, newcomer)
    };
    for (function, code) in [("pg_cancel_backend", "57014"), ("pg_terminate_backend", "57P01")] {
        let (mut clients, mut operator) = occupy();
        query_summary(&mut operator, &format!("SELECT {function}(pid) {FROM_OTHER_SESSIONS_SQL}"));
        clients.iter_mut().for_each(|client| assert_eq!(response_summary(&client.read_until_ready()), code));
        wait_for_active(&mut operator, 0);
    }
    let (clients, mut operator) = occupy();
    drop(clients);
    wait_for_active(&mut operator, 0);
    for sql in ENDLESS_STATEMENTS {
        assert_eq!(query_summary(&mut operator, &format!("SET statement_timeout = 20; {sql}")), "57014");
    }
    let (mut clients, _) = occupy();
    assert_eq!(server.stop(), Some(0));
    clients.iter_mut().for_each(|client| assert_eq!(response_summary(&client.read_until_closed()), "57P01"));
}

#[test]
fn waiting_sessions_can_be_terminated() {
    let server = start("waiting", &[]);
    let [mut operator, mut locked_out, mut deaf] = [(); 3].map(|()| RawClient::open_session(server.port));
    query_summary(&mut operator, "SELECT pg_advisory_lock(1)");
    send_query(&mut locked_out, "SELECT pg_advisory_lock(1)");
    wait_for_active(&mut operator, 1);
    drop(locked_out);
    wait_for_active(&mut operator, 0);
    // This row is too large for any socket buffer, so once its first byte arrives, the server is blocked in the write.
    send_query(&mut deaf, "SELECT repeat(repeat('x', 10000), 6000)");
    deaf.receive_byte().expect("the answer begins");
    query_summary(&mut operator, &format!("SELECT pg_terminate_backend(pid) {FROM_OTHER_SESSIONS_SQL}"));
    wait_for_active(&mut operator, 0);
}

/// Checks that a statement timeout interrupts long function calls. Each case is a single function call that would take
/// minutes or hours.
#[test]
fn a_timeout_interrupts_long_function_calls() {
    let server = start("long-calls", &[]);
    let client = &mut RawClient::open_session(server.port);
    query_summary(client, "SET statement_timeout = 500");
    for call in [
        "repeat('a', 2000000) LIKE '%' || repeat('a_', 100000) || 'b'",
        "repeat('a', 1000000) ~ 'a(?=a*b)'",
        "repeat('a', 300000) ~ (repeat('a', 100000) || 'b')",
        // A single regex search, in which every byte leads to a new automaton state.
        "string_agg(translate(md5(n::text), '0123456789cdef', 'aaaaaaabbbbbbb'), '') ~ ('a' || repeat('[ab]{200}', 200) || '[cd]')
         FROM generate_series(1, 20000) n",
        // This type has no sort order, so the array elements are compared pairwise.
        "array_fill('1'::xid, '{500000}') && array_fill('2'::xid, '{500000}')",
        "to_jsonb(array_fill(1, '{200000}') || 2) @> to_jsonb(array_fill(2, '{200000}'))",
        // Every level copies the string.
        "jsonb_insert((repeat('[', 1999) || to_json(repeat('a', 30000000)) || repeat(']', 1999))::jsonb,
         array_fill('0'::text, '{1999}'), '1') IS NULL",
    ] {
        assert_eq!(query_summary(client, &format!("SELECT {call}")), "57014", "{call}");
    }
    let set = "repeat('ü', 300000) || 'é'";
    let sql =
        format!("SELECT btrim(t, {set}), translate(t, {set}, 'u') FROM concat(repeat('é', 300000), 'aü') t");
    assert_eq!(server.psql(&sql), "a|au");
}

/// Checks that a statement timeout interrupts a scan of dead rows. The scan is measured in blocks, not in time: it must
/// stop before its last block.
#[test]
fn a_timeout_interrupts_a_scan_of_dead_rows() {
    let settings = ["-cshared_buffers=1MB", "-credoubt.file_cache_size=0", "-cautovacuum=off"];
    let server = start("dead-rows", &settings);
    server.psql("CREATE TABLE t (n int, filler text) WITH (fillfactor = 10)");
    server.psql("BEGIN; INSERT INTO t SELECT n, repeat('x', 900) FROM generate_series(1, 8000) n; ROLLBACK");
    let client = &mut RawClient::open_session(server.port);
    let blocks = |client: &mut RawClient| {
        query_summary(client, "SELECT pg_stat_force_next_flush()");
        let sql = "SELECT heap_blks_read + heap_blks_hit FROM pg_statio_user_tables";
        query_summary(client, sql).parse::<u32>().expect("a number")
    };
    wait_until("a scan ends half way", || {
        let before = blocks(client);
        query_summary(
            client,
            "SET LOCAL redoubt.executor = row; SET LOCAL statement_timeout = 5; SELECT FROM t",
        );
        (1..8000).contains(&(blocks(client) - before))
    });
}

/// Runs `before` in one transaction, and then `sql` in another session, where it must block. The first transaction then
/// runs `after`. Returns the result of `sql`.
fn result_after_lock_wait(port: u16, before: &str, sql: &str, after: &str) -> String {
    let [mut holder, mut waiter] = [(); 2].map(|()| RawClient::open_session(port));
    assert_eq!(query_summary(&mut holder, &format!("BEGIN; {before}")), "");
    send_query(&mut waiter, sql);
    wait_until(sql, || query_summary(&mut holder, "SELECT count(*) FROM pg_locks WHERE NOT granted") == "1");
    assert_eq!(query_summary(&mut holder, &format!("{after}; COMMIT")), "", "{sql}");
    response_summary(&waiter.read_until_ready())
}

#[test]
fn a_migration_does_not_deadlock_with_the_users_of_a_view() {
    let server = start("view-locks", &[]);
    let create = "CREATE VIEW v AS SELECT n FROM t";
    server.psql(&format!("CREATE TABLE t AS SELECT 1 AS n; {create}"));
    let migrate = format!("DROP VIEW IF EXISTS v; ALTER TABLE t ALTER n TYPE bigint; {create}");
    for (before, sql) in [
        ("LOCK v IN SHARE MODE", "UPDATE v SET n = 1 RETURNING n"),
        ("DROP VIEW v", "SELECT n FROM v"),
        ("DROP VIEW v", "SELECT (SELECT n FROM v FOR UPDATE)"),
        ("LOCK t", "SELECT v.n FROM t, v"),
    ] {
        assert_eq!(result_after_lock_wait(server.port, before, sql, &migrate), "1", "{sql}");
    }
}

#[test]
fn a_query_that_waited_for_the_first_refresh_sees_its_rows() {
    let server = start("first-refresh", &[]);
    server.psql("CREATE MATERIALIZED VIEW m AS SELECT 1 WITH NO DATA");
    assert_eq!(result_after_lock_wait(server.port, "REFRESH MATERIALIZED VIEW m", "TABLE m", ""), "1");
}

#[test]
fn a_refresh_that_waited_for_ddl_uses_the_new_definition() {
    let server = start("refresh-replans", &[]);
    server.psql("CREATE VIEW v AS SELECT 1; CREATE MATERIALIZED VIEW m AS TABLE v");
    let replace = "CREATE OR REPLACE VIEW v AS SELECT 2";
    assert_eq!(result_after_lock_wait(server.port, replace, "REFRESH MATERIALIZED VIEW m; TABLE m", ""), "2");
}

#[test]
fn a_key_share_lock_that_waited_returns_the_latest_version() {
    let server = start("key-share", &[]);
    server.psql("CREATE TABLE t AS SELECT 0 n");
    let (holder, waiter) =
        (&mut RawClient::open_session(server.port), &mut RawClient::open_session(server.port));
    assert_eq!(
        query_summary(holder, "BEGIN; TABLE t FOR UPDATE; UPDATE t SET n = 1; UPDATE t SET n = 2"),
        "0"
    );
    send_query(waiter, "TABLE t FOR KEY SHARE");
    wait_until("it waits", || {
        query_summary(holder, "SELECT count(*) FROM pg_locks WHERE NOT granted") == "1"
    });
    assert_eq!(query_summary(holder, "COMMIT"), "");
    assert_eq!(response_summary(&waiter.read_until_ready()), "2");
}

#[test]
fn old_rows_of_a_temporary_table_are_kept_only_for_its_own_session() {
    let server = start("temporary-horizon", &[]);
    let [client, other] = &mut [(); 2].map(|()| RawClient::open_session(server.port));
    assert_eq!(query_summary(other, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"), "1");
    query_summary(
        client,
        "CREATE TABLE flushed (); CREATE TEMP TABLE t AS SELECT 0 AS n, repeat('x', 1500) AS filler",
    );
    for _ in 0..20 {
        assert_eq!(query_summary(client, "UPDATE t SET n = n + 1; INSERT INTO flushed DEFAULT VALUES"), "");
    }
    assert_eq!(query_summary(client, "SELECT pg_relation_size('t') / 8192"), "1");
    let updates = "UPDATE t SET n = n + 1;".repeat(20);
    assert_eq!(
        query_summary(client, &format!("BEGIN; DECLARE c CURSOR FOR TABLE t; {updates} FETCH c; TABLE t")),
        "20 40"
    );
    query_summary(client, "COMMIT");
    let name =
        query_summary(other, "COMMIT; BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_export_snapshot()");
    for _ in 0..20 {
        assert_eq!(query_summary(client, "UPDATE t SET n = n + 1; INSERT INTO flushed DEFAULT VALUES"), "");
    }
    query_summary(client, "BEGIN ISOLATION LEVEL REPEATABLE READ");
    assert_eq!(
        query_summary(client, &format!("SET TRANSACTION SNAPSHOT '{name}'; TABLE t")),
        "40",
        "or one that it may import"
    );
}

#[test]
fn a_grant_that_waited_for_create_index_preserves_relhasindex() {
    let server = start("late-index", &[]);
    server.psql("CREATE TABLE t (n int)");
    let lock = "DO $$ BEGIN PERFORM FROM pg_class WHERE relname = 't' FOR UPDATE; END $$";
    assert_eq!(
        result_after_lock_wait(server.port, lock, "GRANT SELECT ON t TO PUBLIC", "CREATE INDEX ON t (n)"),
        ""
    );
    assert_eq!(server.psql("SELECT relhasindex, relacl IS NULL FROM pg_class WHERE relname = 't'"), "t|f");
}
