//! Tests protocol features that psql cannot exercise: portals, parameters, pipelines, and raw bytes in other encodings.

use super::{query_summary, response_summary, start};
use redoubt_conformance::raw_client::{RawClient, encode_message};

/// Builds Parse and Bind messages, with parameters and results in `format`.
fn encode_bind(portal: &str, sql: &[u8], format: u8, values: &[&[u8]]) -> Vec<u8> {
    let mut body = [portal.as_bytes(), &[0, 0, 0, 1, 0, format, 0, values.len() as u8]].concat();
    for value in values {
        body.extend((value.len() as u32).to_be_bytes());
        body.extend(*value);
    }
    body.extend([0, 1, 0, format]);
    [encode_message(b'P', &[b"\0", sql, b"\0\0\0"].concat()), encode_message(b'B', &body)].concat()
}

fn encode_execute(portal: &str, limit: u8) -> Vec<u8> {
    let describe = encode_message(b'D', format!("P{portal}\0").as_bytes());
    [describe, encode_message(b'E', &[portal.as_bytes(), &[0, 0, 0, 0, limit]].concat())].concat()
}

fn send_and_sync(client: &mut RawClient, messages: &[u8]) -> String {
    client.send_bytes(&[messages, &encode_message(b'S', b"")].concat());
    response_summary(&client.read_until_ready())
}

fn run(client: &mut RawClient, sql: &[u8], format: u8, values: &[&[u8]]) -> String {
    send_and_sync(client, &[encode_bind("", sql, format, values), encode_execute("", 0)].concat())
}

#[test]
fn portals_and_cursors_are_interchangeable() {
    let server = start("portals", &[]);
    let client = &mut RawClient::open_session(server.port);
    query_summary(client, "BEGIN");
    send_and_sync(client, &encode_bind("p", b"SELECT generate_series(1, $1::int)", 0, &[b"7"]));
    assert_eq!(send_and_sync(client, &encode_execute("p", 2)), "1 2 s");
    assert_eq!(query_summary(client, "MOVE 2 p; FETCH p; SELECT name FROM pg_cursors"), "5 p");
    assert_eq!(query_summary(client, "SAVEPOINT s; SELECT 1/0"), "22012");
    assert_eq!(send_and_sync(client, &encode_execute("p", 1)), "25P02");
    query_summary(client, "ROLLBACK TO s");
    assert_eq!(send_and_sync(client, &encode_execute("p", 0)), "6 7");
    assert_eq!(run(client, b"DECLARE c CURSOR WITH HOLD FOR SELECT generate_series($1, 5)", 0, &[b"3"]), "");
    query_summary(client, "COMMIT");
    assert_eq!(send_and_sync(client, &encode_execute("p", 1)), "34000");
    assert_eq!(send_and_sync(client, &encode_execute("c", 1)), "3 s");
    assert_eq!(send_and_sync(client, &encode_bind("c", b"SELECT 1", 0, &[])), "42P03");
    send_and_sync(client, &encode_message(b'C', b"Pc\0"));
    assert_eq!(query_summary(client, "FETCH c"), "34000");
}

#[test]
fn utility_statements_stop_at_the_row_limit() {
    let server = start("utility-limit", &[]);
    let client = &mut RawClient::open_session(server.port);
    query_summary(
        client,
        "PREPARE p AS VALUES (1), (2), (3); DECLARE c CURSOR WITH HOLD FOR VALUES (4), (5), (6), (7)",
    );
    for (sql, expected) in [
        ("EXECUTE p", "1 s 2 3"),
        ("FETCH 3 c", "4 s 5 6"),
        ("SHOW work_mem", "4MB s"),
        ("EXPLAIN (COSTS OFF) SELECT WHERE false", "Result s   One-Time Filter: false"),
    ] {
        let messages = [
            encode_bind("", sql.as_bytes(), 0, &[]),
            encode_execute("", 1),
            encode_execute("", 5),
            encode_execute("", 0),
        ];
        assert_eq!(send_and_sync(client, &messages.concat()), expected);
    }
}

#[test]
fn utility_statements_take_parameters() {
    let server = start("utility-parameters", &[]);
    let client = &mut RawClient::open_session(server.port);
    assert_eq!(run(client, b"CREATE TABLE t AS SELECT $1 + 1 AS a", 0, &[b"4"]), "");
    assert_eq!(query_summary(client, "TABLE t"), "5");
    let plan = run(client, b"EXPLAIN (COSTS OFF) SELECT * FROM t WHERE a = $1", 0, &[b"5"]);
    assert_eq!(plan, "Seq Scan on t   Filter: (a = 5)");
    query_summary(client, "CREATE PROCEDURE p(a int, OUT b int) LANGUAGE plpgsql AS 'BEGIN b = 2 * a; END'");
    assert_eq!(run(client, b"CALL p($1, $2)", 0, &[b"21", b"0"]), "42");
}

#[test]
fn a_response_is_flushed_at_its_sync() {
    let server = start("pipeline", &[]);
    let [mut holder, mut client] = [(); 2].map(|()| RawClient::open_session(server.port));
    query_summary(&mut holder, "SELECT pg_advisory_lock(1)");
    let statement = |sql: &str| {
        [encode_bind("", sql.as_bytes(), 0, &[]), encode_execute("", 0), encode_message(b'S', b"")].concat()
    };
    client.send_bytes(&["SELECT 1", "SELECT 2, pg_advisory_lock(1)"].map(statement).concat());
    assert_eq!(response_summary(&client.read_until_ready()), "1");
    drop(holder);
    assert_eq!(response_summary(&client.read_until_ready()), "2");
}

#[test]
fn client_encoding_is_converted_and_invalid_bytes_fail_only_their_statement() {
    let server = start("client-encodings", &[]);
    let client = &mut RawClient::open_session(server.port);
    query_summary(client, "BEGIN");
    client.send(b'Q', b"SELECT '\xb4'\0");
    assert_eq!(response_summary(&client.read_until_ready()), "22021");
    assert_eq!(query_summary(client, "SELECT 1"), "25P02");
    query_summary(client, "ROLLBACK");
    assert_eq!(run(client, b"SELECT '\xb4'", 0, &[]), "22021");
    assert_eq!(run(client, b"SELECT $1", 0, &[b"a\0"]), "22021");
    query_summary(client, "SET client_encoding = 'windows-1252'");
    for format in [0, 1] {
        assert_eq!(
            run(client, b"SELECT ascii($1) || '\xe9' || chr(8364)", format, &[b"\x80"]),
            r"8364\xe9\x80"
        );
        assert_eq!(run(client, b"SELECT chr(1046)", format, &[]), "22P05");
    }
    for sql in [
        r#"SELECT 1 AS U&"<\20AC>""#,
        r"SELECT U&'<\20AC>'::int",
        r"DO $$BEGIN RAISE INFO E'<\u20AC>'; END$$",
    ] {
        assert!(client.query(sql)[0].body.windows(3).any(|bytes| bytes == b"<\x80>"), "{sql}");
    }
    // The second byte of this character equals a backslash, and arrives in a separate message.
    query_summary(client, "SET client_encoding = SJIS; CREATE TABLE t (a text)");
    let copy = [
        (b'Q', &b"COPY t FROM stdin; SELECT ascii(a) || a FROM t\0"[..]),
        (b'd', b"\x95"),
        (b'd', b"\\n\n"),
        (b'c', b""),
    ];
    copy.iter().for_each(|(kind, body)| assert!(client.send(*kind, body)));
    assert_eq!(response_summary(&client.read_until_ready()), r"34920\x95\\n");
}

#[test]
fn errors_report_the_routine_names_that_drivers_expect() {
    let server = start("routines", &[]);
    let client = &mut RawClient::open_session(server.port);
    query_summary(client, "CREATE TABLE t (a int); PREPARE p AS TABLE t; ALTER TABLE t ADD b int");
    for (sql, routine) in [
        ("EXECUTE p", "RevalidateCachedQuery"),
        ("EXECUTE q", "FetchPreparedStatement"),
        ("INSERT INTO t SELECT ''::text", "transformAssignedExpr"),
    ] {
        let error = client.query(sql).remove(0);
        assert_eq!(error.error_field(b'R').as_deref(), Some(routine));
        assert!(
            error.error_field(b'F').is_some_and(|file| file.ends_with(".rs"))
                && error.error_field(b'L').is_some()
        );
    }
}

/// Checks that INSERT, UPDATE and DELETE complete even if the client fetches only some of the returned rows. asyncpg's
/// `fetchval` fetches one row and never the rest.
#[test]
fn dml_completes_however_few_rows_are_fetched() {
    let server = start("row-limit", &[]);
    let client = &mut RawClient::open_session(server.port);
    let first = |client: &mut RawClient, sql: &str| {
        send_and_sync(client, &[encode_bind("", sql.as_bytes(), 0, &[]), encode_execute("", 1)].concat())
    };
    query_summary(client, "CREATE TABLE t (a int PRIMARY KEY); CREATE TABLE u (a int REFERENCES t)");
    assert_eq!(first(client, "INSERT INTO t VALUES (1), (2) RETURNING a"), "1 s");
    assert_eq!(first(client, "WITH w AS (INSERT INTO t VALUES (3)) SELECT 0"), "0 s");
    assert_eq!(first(client, "INSERT INTO u VALUES (9) RETURNING a"), "23503");
    query_summary(client, "BEGIN");
    send_and_sync(client, &encode_bind("p", b"UPDATE t SET a = -a RETURNING a", 0, &[]));
    assert_eq!(send_and_sync(client, &encode_execute("p", 1)), "-1 s");
    assert_eq!(query_summary(client, "SELECT sum(a) FROM t"), "-6");
    assert_eq!(send_and_sync(client, &encode_execute("p", 0)), "-2 -3");
    assert_eq!(first(client, "DO 'BEGIN END'"), "");
    assert_eq!(send_and_sync(client, &encode_execute("", 0)), "55000");
}

#[test]
fn a_transaction_started_by_bind_has_the_timestamp_of_the_bind() {
    let server = start("time-of-bind", &[]);
    let client = &mut RawClient::open_session(server.port);
    query_summary(client, "PREPARE p AS SELECT now() >= current_setting('a.before')::timestamptz");
    query_summary(client, "SELECT set_config('a.before', clock_timestamp()::text, false)");
    assert_eq!(
        send_and_sync(client, &[encode_message(b'B', b"\0p\0\0\0\0\0\0\0"), encode_execute("", 0)].concat()),
        "t"
    );
}

#[test]
fn function_call_messages_work_and_invalid_ones_are_rejected() {
    let server = start("function-call", &[]);
    let client = &mut RawClient::open_session(server.port);
    // Call `upper(text)`, whose OID is 871, in text format.
    let mut call = |arguments: &[u8]| {
        assert!(client.send(b'F', &[b"\0\0\x03\x67\0\0", arguments, b"\0\0"].concat()));
        client.read_until_ready().remove(0)
    };
    assert_eq!(call(b"\0\0").error_field(b'C').as_deref(), Some("08P01"));
    assert_eq!(call(b"\0\x01\0\0\0\x02ab").body, b"\0\0\0\x02AB");
    assert_eq!(call(b"\0\x01\xff\xff\xff\xff").body, b"\xff\xff\xff\xff");
    assert!(client.send(b'F', b"\0\0\x03\x67\0\0\0\x01\x7f\0\0\0"));
    assert_eq!(client.read_until_closed()[0].error_field(b'C').as_deref(), Some("08P01"));
}

fn encode_pipeline(statements: &[&str]) -> Vec<u8> {
    statements
        .iter()
        .flat_map(|sql| [encode_bind("", sql.as_bytes(), 0, &[]), encode_execute("", 0)].concat())
        .collect()
}

#[test]
fn only_errors_are_sent_before_sync_or_flush() {
    let server = start("before-sync", &[]);
    let mut client = RawClient::open_session(server.port);
    client.send_bytes(&encode_pipeline(&["SELECT 1"]));
    client.shut_down_writes();
    assert_eq!(client.read_until_closed(), []);
    for (sql, end, expected) in
        [("SELECT 1", encode_message(b'H', b""), "1"), ("SELECT 1/0", Vec::new(), "22012")]
    {
        let mut client = RawClient::open_session(server.port);
        query_summary(&mut client, "SET client_connection_check_interval = 0");
        client.send_bytes(&[encode_pipeline(&[sql]), end].concat());
        client.shut_down_writes();
        assert_eq!(response_summary(&client.read_until_closed()), expected);
    }
}

#[test]
fn a_pipeline_commits_where_postgresql_does() {
    let server = start("pipeline-commits", &[]);
    let client = &mut RawClient::open_session(server.port);
    query_summary(client, "CREATE TABLE t (a int)");
    let (insert, in_do, fail) =
        ("INSERT INTO t VALUES (1)", "DO 'BEGIN INSERT INTO t VALUES (1); END'", "SELECT 1/0");
    for (statements, answer, kept) in [
        (&[in_do, "ROLLBACK"][..], "", ""),
        (&[in_do, "COMMIT", fail], "22012", "1"),
        (&[in_do, "ANALYZE t", fail], "22012", ""),
        (&[insert, "DO 'BEGIN COMMIT; END'", insert, fail], "22012", "1"),
        (&["SET TRANSACTION READ ONLY", insert], "25006", ""),
        (&["CREATE DATABASE made", fail], "22012", ""),
        (&["DROP DATABASE made"], "", ""),
        (&[in_do, "VACUUM t"], "25001", ""),
    ] {
        assert_eq!(send_and_sync(client, &encode_pipeline(statements)), answer, "{statements:?}");
        assert_eq!(query_summary(client, "DELETE FROM t RETURNING a"), kept, "{statements:?}");
    }
    let query = encode_message(b'Q', format!("{insert}\0").as_bytes());
    assert_eq!(send_and_sync(client, &[encode_pipeline(&[fail]), query].concat()), "22012");
    assert_eq!(query_summary(client, "BEGIN; SELECT count(*) FROM t"), "0");
    send_and_sync(client, &encode_bind("early", insert.as_bytes(), 0, &[]));
    query_summary(client, "SET TRANSACTION READ ONLY");
    assert_eq!(send_and_sync(client, &encode_message(b'P', format!("late\0{insert}\0\0\0").as_bytes())), "");
    assert_eq!(send_and_sync(client, &encode_execute("early", 0)), "25006");
}

#[test]
fn an_unnamed_statement_is_reanalyzed_at_each_parse() {
    let server = start("unnamed", &[]);
    let client = &mut RawClient::open_session(server.port);
    (0..3).for_each(|_| assert_eq!(run(client, b"SELECT 'now' = now()", 0, &[]), "t"));
}

#[test]
fn an_unnamed_statement_is_replanned_when_parameter_values_affect_the_plan() {
    let server = start("values", &[]);
    server.psql(
        "CREATE TABLE t AS SELECT id, (id > 2)::int AS state FROM generate_series(1, 10000) id;
         CREATE INDEX by_id ON t (id); CREATE INDEX ON t (state); ANALYZE t",
    );
    let (client, last) =
        (&mut RawClient::open_session(server.port), b"SELECT max(id) FROM t WHERE state = $1");
    query_summary(client, "BEGIN");
    (0..9).for_each(|_| assert_eq!(run(client, last, 0, &[b"1"]), "10000"));
    assert_eq!(run(client, last, 0, &[b"0"]), "2");
    assert_eq!(query_summary(client, "SELECT pg_stat_get_xact_tuples_returned('by_id'::regclass)"), "9");
}

#[test]
fn a_session_loses_superuser_when_another_revokes_it() {
    let server = start("nosuperuser", &[]);
    let client = &mut RawClient::open_session(server.port);
    query_summary(client, "CREATE ROLE boss SUPERUSER; SET ROLE boss");
    server.psql("ALTER ROLE boss NOSUPERUSER");
    assert_eq!(query_summary(client, "SHOW data_directory"), "42501");
}

#[test]
fn a_transaction_receives_its_own_notify_sent_before_listen() {
    let server = start("listen-late", &[]);
    assert!(
        RawClient::open_session(server.port).query("NOTIFY c; LISTEN c").iter().any(|told| told.kind == b'A')
    );
}

#[test]
fn a_local_lock_timeout_ends_with_its_transaction() {
    let server = start("local-timeout", &[]);
    let [mut holder, mut client] = [(); 2].map(|()| RawClient::open_session(server.port));
    query_summary(&mut holder, "SELECT pg_advisory_lock(1)");
    query_summary(&mut client, "SET lock_timeout = 1; SET statement_timeout = '20s'");
    for end in ["COMMIT", "ROLLBACK"] {
        query_summary(&mut client, &format!("BEGIN; SET LOCAL lock_timeout = 0; {end}"));
        assert_eq!(query_summary(&mut client, "SELECT pg_advisory_lock(1)"), "55P03");
    }
}

#[test]
fn names_and_notifications_that_the_client_encoding_lacks_are_errors() {
    let server = start("unencodable", &[]);
    let mut client = RawClient::open_session(server.port);
    client.query("SET client_encoding = latin1; LISTEN c");
    assert_eq!(run(&mut client, br#"SELECT 1 AS U&"\0436""#, 0, &[]), "22P05");
    assert!(client.send(b'Q', b"SELECT pg_notify('c', chr(1078))\0"));
    let last = client.read_until_closed().pop().expect("an error ends the session");
    assert_eq!(b"SC".map(|name| last.error_field(name)), [Some("FATAL".into()), Some("22P05".into())]);
}
