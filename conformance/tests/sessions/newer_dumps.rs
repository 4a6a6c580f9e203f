//! Tests the features that a plain dump from PostgreSQL 17 needs. PostgreSQL 15 lacks them, so no script output can be
//! recorded there.

use super::{query_summary, send_query, start, wait_until};
use redoubt_conformance::raw_client::RawClient;

#[track_caller]
fn check_steps(client: &mut RawClient, steps: &[(&str, &str)]) {
    for (sql, expected) in steps {
        assert_eq!(query_summary(client, sql), *expected, "{sql}");
    }
}

#[test]
fn transaction_timeout_ends_running_blocked_and_idle_sessions() {
    let server = start("transaction-timeout", &[]);
    let holder = &mut RawClient::open_session(server.port);
    query_summary(
        holder,
        "SET transaction_timeout = '1h'; CREATE TABLE t (n int); SELECT pg_advisory_lock(1)",
    );
    for rest in [
        "",
        "SELECT pg_advisory_lock(1)",
        "DO 'BEGIN LOOP BEGIN PERFORM 1; EXCEPTION WHEN OTHERS THEN END; END LOOP; END'",
    ] {
        let client = &mut RawClient::open_session(server.port);
        // The first transaction's timer must be cancelled when that transaction ends.
        query_summary(client, "BEGIN; SET transaction_timeout = '1h'; COMMIT");
        let pid = query_summary(client, "SELECT pg_backend_pid()");
        send_query(
            client,
            &format!("BEGIN; SET transaction_timeout = 20; COMMIT; BEGIN; INSERT INTO t VALUES (1); {rest}"),
        );
        wait_until("the session ends", || {
            query_summary(holder, &format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid}")) == "0"
        });
        let error = std::iter::from_fn(|| client.receive()).find(|message| message.kind == b'E');
        assert_eq!(error.and_then(|error| error.error_field(b'C')).as_deref(), Some("25P04"), "{rest}");
    }
    assert_eq!(query_summary(holder, "SELECT count(*) FROM t"), "0");
}

#[test]
fn the_maintain_privilege_allows_only_maintenance() {
    let server = start("maintain", &[]);
    let client = &mut RawClient::open_session(server.port);
    check_steps(
        client,
        &[
            ("CREATE ROLE keeper; CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (1)", ""),
            ("GRANT INSERT,MAINTAIN ON TABLE t TO keeper", ""),
            (
                "ALTER DEFAULT PRIVILEGES GRANT MAINTAIN ON TABLES TO keeper; CREATE MATERIALIZED VIEW m AS TABLE t",
                "",
            ),
            (
                "SELECT relacl FROM pg_class WHERE relname = 't'",
                "{postgres=arwdDxt/postgres,keeper=am/postgres}",
            ),
            ("SET ROLE keeper; SELECT has_table_privilege('t', 'MAINTAIN')", "t"),
            ("ANALYZE t; SELECT reltuples FROM pg_class WHERE relname = 't'", "1"),
            ("TABLE t", "42501"),
            ("CREATE INDEX ON t (n)", "42501"),
        ],
    );
    let dump = std::process::Command::new("pg_dump")
        .args(["-h", "127.0.0.1", "-U", "postgres", "-s", "-p", &server.port.to_string()])
        .output()
        .expect("pg_dump runs");
    assert!(
        dump.status.success()
            && String::from_utf8_lossy(&dump.stdout).contains("GRANT INSERT ON TABLE public.t TO keeper"),
        "{dump:?}"
    );
    let upkeep = [
        "REINDEX TABLE t",
        "REINDEX INDEX CONCURRENTLY t_pkey",
        "CLUSTER t USING t_pkey",
        "REFRESH MATERIALIZED VIEW m",
        "DO 'BEGIN LOCK t; END'",
    ];
    check_steps(client, &upkeep.map(|sql| (sql, "")));
    check_steps(client, &[("RESET ROLE; REVOKE ALL ON t, m FROM keeper; SET ROLE keeper", "")]);
    check_steps(client, &upkeep.map(|sql| (sql, "42501")));
}

#[test]
fn role_memberships_support_options() {
    let server = start("membership-options", &[]);
    let (admin, member) =
        (&mut RawClient::open_session(server.port), &mut RawClient::open_session(server.port));
    query_summary(
        admin,
        "CREATE ROLE team; CREATE ROLE ann NOINHERIT; CREATE TABLE t (); GRANT SELECT ON t TO team",
    );
    query_summary(member, "SET SESSION AUTHORIZATION ann");
    for (change, read, set) in [
        ("GRANT team TO ann WITH ADMIN OPTION, INHERIT TRUE GRANTED BY postgres", "", ""),
        ("GRANT team TO ann WITH SET FALSE", "", "42501"),
        ("REVOKE ADMIN OPTION FOR team FROM ann", "", "42501"),
        ("ALTER ROLE ann INHERIT; REVOKE INHERIT OPTION FOR team FROM ann", "42501", "42501"),
        ("REVOKE team FROM ann; GRANT team TO ann", "", ""),
        ("GRANT team TO ann WITH INHERIT FALSE", "42501", ""),
    ] {
        check_steps(admin, &[(change, "")]);
        assert_eq!(
            [query_summary(member, "TABLE t"), query_summary(member, "SET ROLE team; RESET ROLE")],
            [read, set],
            "{change}"
        );
    }
    check_steps(member, &[("GRANT team TO ann WITH INHERIT TRUE", "42501")]);
    check_steps(admin, &[("DROP TABLE t; DROP ROLE team; SELECT count(*) FROM pg_shseclabel", "0")]);
}
