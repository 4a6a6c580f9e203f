//! Tests wait events, their history, and the counters that `scripts/statistics_views.sql` cannot exercise.

use super::*;
use redoubt_conformance::{PsqlSession, members};

#[test]
fn wait_events_are_sampled_and_visible_only_to_permitted_roles() {
    let server = start(&["redoubt.session_history_samples=3"]);
    server.psql("CREATE TABLE t AS SELECT 1 AS v; CREATE ROLE plain");
    let mut holder = PsqlSession::start(&server);
    holder.run("BEGIN; UPDATE t SET v = 2;");
    let waiters = ["UPDATE t SET v = 3", "SELECT pg_sleep(600)"].map(|sql| spawn_psql(&server, sql));
    wait_for_rows(
        &server,
        "redoubt_session_history() WHERE wait_event = 'PgSleep' AND query = 'SELECT pg_sleep($1)'",
    );
    let blocked = "redoubt_session_history() WHERE wait_event = 'transactionid'";
    wait_for_rows(&server, blocked);
    let id = server.psql(&format!("SELECT query_id FROM {blocked} LIMIT 1"));
    let plan = format!("SELECT redoubt_sampled_plan(10, {id})");
    assert_contains(&server.psql(&plan), "Update on t");
    assert_eq!(server.psql(&format!("SET ROLE plain; {plan}; SELECT * FROM redoubt_session_history()")), "");

    let now = server.psql("SELECT now()");
    wait_for_rows(
        &server,
        &format!("redoubt_session_history() HAVING min(sample_time) > '{now}' AND count(*) = 3"),
    );
    server.psql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event_type IN ('Lock', 'Timeout')",
    );
    waiters.into_iter().for_each(|mut waiter| assert!(!waiter.wait().expect("it ends").success()));
    wait_for_rows(&server, "pg_stat_database WHERE sessions_killed = 2 AND sessions > 5");
}

/// Checks that a background worker does not prevent an owner from dropping a database. The worker of interest formats
/// plans for the statement history, but it runs too briefly to catch. So the test uses autovacuum instead.
#[test]
fn a_background_worker_does_not_block_drop_database_by_its_owner() {
    let server = start(&["autovacuum_naptime=1"]);
    PsqlSession::start(&server).run(
        "CREATE ROLE ann; CREATE DATABASE hers OWNER ann; \\c hers
         CREATE TABLE t WITH (autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1, fillfactor = 10)
         AS SELECT generate_series(1, 20000); DELETE FROM t;",
    );
    wait_for_rows(
        &server,
        "pg_stat_activity WHERE datname = 'hers' HAVING bool_and(query LIKE 'autovacuum: VACUUM%')",
    );
    assert_eq!(PsqlSession::start(&server).run("SET ROLE ann; DROP DATABASE hers (FORCE);"), "00000");
}

/// Checks that the recorded statement history contains no literal values. Each test statement is kept waiting on a lock
/// until the history has sampled it.
#[test]
fn statement_history_contains_no_literal_values() {
    let server = start(&["autovacuum=off"]);
    server.psql("CREATE TABLE t (v text); CREATE ROLE ann; ALTER ROLE ann SET a.b = 1");
    let mut holder = PsqlSession::start(&server);
    holder.run(
        "BEGIN; LOCK t; ALTER ROLE ann CREATEDB; ALTER ROLE ann SET a.b = 2; SELECT pg_advisory_lock(4711);",
    );
    let cut = format!("INSERT INTO t VALUES ('{}')", "secret ".repeat(200));
    let cases = [
        ("BEGIN; SELECT 'secret', 4711 FROM t; COMMIT", "SELECT $1, $2 FROM t"),
        ("/* secret */ TABLE /* secret */ t; -- secret", "TABLE t"),
        (r"SELECT E'\'secret', $a$secret$a$, X'4711', .4711 FROM t", "SELECT $1, $2, $3, $4 FROM t"),
        ("SELECT v FROM t ORDER BY 4711 * 2", "SELECT v FROM t ORDER BY $1 * $2"),
        ("ALTER TABLE t ALTER v SET DEFAULT 'secret'", "ALTER TABLE t ALTER v SET DEFAULT $1"),
        ("EXPLAIN DELETE FROM t WHERE v = 'secret'", "EXPLAIN DELETE FROM t WHERE v = $1"),
        ("DO $$BEGIN PERFORM 'secret' FROM t; END$$", "DO $1"),
        ("ALTER ROLE ann PASSWORD 'secret'", "ALTER ROLE ann PASSWORD $1"),
        ("ALTER ROLE ann SET search_path TO secret, \"secret\"", "ALTER ROLE ann SET search_path TO $1, $2"),
        (&cut, "INSERT INTO t VALUES ("),
        (
            "PREPARE p AS SELECT pg_advisory_lock(4711) FROM pg_am WHERE amname <> $1 AND length(amname) < 4711;
             EXECUTE p('secret  (cost=\n''secret')",
            "EXECUTE p($1)",
        ),
    ];
    let waiters = cases.map(|(sql, _)| spawn_psql(&server, sql));
    let waiting = "redoubt_session_history() WHERE wait_event_type = 'Lock'";
    wait_for_rows(&server, &format!("{waiting} HAVING count(DISTINCT pid) = {}", cases.len()));
    let kept = server.psql(
        "SELECT DISTINCT query FROM redoubt_session_history();
         SELECT DISTINCT redoubt_sampled_plan(usesysid, query_id) FROM redoubt_session_history()",
    );
    for (_, expect) in cases {
        assert!(kept.lines().any(|line| line == expect), "{expect} is not in {kept}");
    }
    assert_contains(&kept, "(length((amname)::text) < ?)");
    assert!(!kept.contains("secret") && !kept.contains("4711"), "{kept}");
    server.kill();
    waiters.into_iter().for_each(|mut waiter| drop(waiter.wait()));
}

#[test]
fn a_commit_without_a_quorum_shows_its_wait_event() {
    let server = Server::start_with(
        &scratch_dir("quorum").join("data"),
        unused_port(),
        &["--processes", "-cautovacuum=off"],
    );
    server.psql("CREATE TABLE t AS SELECT 1 AS v; TABLE pg_stat_activity");
    let signal =
        |name| ["node-1", "node-2", "node-3"].map(|node| members::send_signal(&server.dir, node, name));
    signal("-STOP");
    let mut writer = spawn_psql(&server, "INSERT INTO t VALUES (2)");
    let seen = std::panic::catch_unwind(|| {
        wait_for_rows(&server, "pg_stat_activity WHERE wait_event = 'QuorumCommit' AND state = 'active'")
    });
    signal("-CONT");
    assert!(writer.wait().expect("it ends").success() && seen.is_ok());
    server.stop();
}

#[test]
fn each_block_is_read_once_and_then_hit_in_both_executors() {
    let server = start(&[]);
    server.psql("CREATE EXTENSION pg_stat_statements; CREATE TABLE t AS SELECT generate_series(1, 20000) AS v; ANALYZE t");
    let pages = server.psql("SELECT relpages FROM pg_class WHERE relname = 't'");
    let server = Server::start_with(
        &server.kill(),
        unused_port(),
        &["-credoubt.prewarm=off", "-cshared_preload_libraries=pg_stat_statements"],
    );
    for (executor, word) in [("row", "read"), ("datafusion", "hit")] {
        let plan = server.psql(&format!(
            "SET redoubt.executor = {executor}; EXPLAIN (ANALYZE, BUFFERS) SELECT sum(v) FROM t"
        ));
        assert_contains(&plan, &format!("{word}={pages}\n"));
    }
    assert_eq!(
        server.psql("SELECT heap_blks_read, heap_blks_hit FROM pg_statio_user_tables"),
        format!("{pages}|{pages}")
    );
    assert_eq!(server.psql("SELECT seq_scan, seq_tup_read FROM pg_stat_user_tables"), "2|40000");
    // Each of these rows is on a page of its own, so each takes a record.
    server.psql("DELETE FROM t WHERE v % 2000 = 0");
    wait_for_rows(
        &server,
        &format!(
            "pg_stat_statements WHERE query ~ '^DELETE' AND wal_records >= 10 AND shared_blks_hit >= {pages}"
        ),
    );
}

/// Checks that long-running commands report their progress. Each command is blocked, at a row of the table or by an
/// open transaction, and its progress is inspected at that point.
#[test]
fn long_commands_show_their_progress() {
    let server = start(&["autovacuum=off"]);
    server.psql(
        "CREATE FUNCTION held(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql
             AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(1) WHERE n = 500; RETURN n; END';
         CREATE TABLE t WITH (fillfactor = 10) AS SELECT g AS n, repeat('x', 500) AS pad FROM generate_series(1, 1000) g;
         CREATE INDEX i ON t (held(n));
         CREATE STATISTICS s ON (held(n)) FROM t;
         CREATE TABLE u (n int CHECK (held(n) > 0), pad text);
         CREATE ROLE plain",
    );
    let file = server.dir.join("rows.txt").display().to_string();
    server.psql(&format!("COPY t TO '{file}'"));
    let (index, cluster) = (
        "command, phase, relid::regclass, blocks_done, blocks_total FROM pg_stat_progress_create_index",
        "command, phase, heap_tuples_scanned, heap_tuples_written, heap_blks_total FROM pg_stat_progress_cluster",
    );
    let copy = "command, type, tuples_processed, tuples_excluded, bytes_processed > 0, bytes_total FROM pg_stat_progress_copy";
    let analyze = "phase, sample_blks_scanned, sample_blks_total FROM pg_stat_progress_analyze";
    let mut holder = PsqlSession::start(&server);
    for (sql, view, expect) in [
        ("REINDEX INDEX i", index, "REINDEX|building index|t|500|1000"),
        ("CREATE INDEX ON t (held(n))", index, "CREATE INDEX|building index|t|500|1000"),
        (
            "CREATE INDEX CONCURRENTLY ON t (held(n))",
            index,
            "CREATE INDEX CONCURRENTLY|building index|t|500|1000",
        ),
        ("CLUSTER t USING i", cluster, "CLUSTER|seq scanning heap|500|0|1000"),
        ("VACUUM FULL t", cluster, "VACUUM FULL|rebuilding index|1000|1000|1000"),
        ("ANALYZE t", analyze, "computing extended statistics|1000|1000"),
        (&format!("COPY u FROM '{file}' WHERE n > 99"), copy, "COPY FROM|FILE|400|99|t|504893"),
        ("COPY (SELECT held(g) FROM generate_series(1, 600) g) TO STDOUT", copy, "COPY TO|PIPE|499|0|t|0"),
    ] {
        holder.run("SELECT pg_advisory_lock(1);");
        let mut command = spawn_psql(&server, sql);
        wait_for_rows(&server, "pg_stat_activity WHERE wait_event = 'advisory'");
        assert_eq!(server.psql(&format!("SELECT {view}")), expect, "{sql}");
        assert_eq!(server.psql(&format!("SET ROLE plain; SELECT {view}")).replace('|', ""), "", "{sql}");
        holder.run("SELECT pg_advisory_unlock(1);");
        assert!(command.wait().expect("it ends").success(), "{sql}");
        assert_eq!(server.psql(&format!("SELECT {view}")), "", "{sql}");
    }
}

#[test]
fn a_slow_autovacuum_shows_its_progress() {
    let server = start(&["autovacuum_naptime=1"]);
    server.psql(
        "CREATE TABLE t WITH (fillfactor = 10, autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1)
             AS SELECT g AS n, repeat('x', 500) AS pad FROM generate_series(1, 2000) g;
         CREATE INDEX ON t (n);
         DELETE FROM t",
    );
    wait_for_rows(
        &server,
        "pg_stat_progress_vacuum WHERE relid = 't'::regclass AND phase = 'scanning heap' AND heap_blks_total = 2000
             AND heap_blks_scanned > 2 AND num_dead_tuples > 2",
    );
}
