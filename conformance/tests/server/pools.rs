//! Tests that many sessions fit within `redoubt.memory_limit`, including their notifications and cached plans.

use redoubt_conformance::raw_client::{Message, RawClient, encode_message};
use redoubt_conformance::{Server, scratch_dir, unused_port};

const CREATE_TABLE_SQL: &str =
    "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT g, 0 FROM generate_series(1, 1000) g";

fn start(name: &str, limit_mb: usize) -> Server {
    let limit = format!("-credoubt.memory_limit={limit_mb}MB");
    let settings = [
        "--copies=1",
        "-cshared_buffers=16MB",
        "-credoubt.file_cache_size=0",
        "-credoubt.shards=1",
        "-cautovacuum=off",
        "-cmax_connections=600",
        &limit,
    ];
    Server::start_with(&scratch_dir(name).join("data"), unused_port(), &settings)
}

/// Returns the SQLSTATE of the first error, or else the first value of the last row.
fn error_or_value(answer: &[Message]) -> String {
    let error = answer.iter().find(|message| message.kind == b'E').and_then(|error| error.error_field(b'C'));
    let row = answer.iter().rfind(|message| message.kind == b'D');
    error.or_else(|| Some(String::from_utf8_lossy(row?.row_values()[0]?).into())).unwrap_or_default()
}

/// Returns the server's peak resident memory, excluding file-backed pages.
fn peak_memory_mb(server: &Server) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the server runs");
    let kb = |field: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(field)).expect("Linux tells");
        line.split_whitespace().nth(1).and_then(|kb| kb.parse::<usize>().ok()).expect("a number")
    };
    kb("VmHWM").saturating_sub(kb("RssFile")) >> 10
}

fn session_memory_mb(server: &Server) -> usize {
    let sum = server.psql("SELECT sum(session_bytes)::int8 >> 20 FROM redoubt_session_memory()");
    sum.parse().expect("a number")
}

fn encode_parse(name: &str, text: &str) -> Vec<u8> {
    encode_message(b'P', format!("{name}\0{text}\0\0\0").as_bytes())
}

/// Builds a Bind message with the single parameter `1`, followed by Execute.
fn encode_bind_execute(name: &str) -> Vec<u8> {
    let bind = format!("\0{name}\0\0\0\0\x01\0\0\0\x011\0\0");
    [encode_message(b'B', bind.as_bytes()), encode_message(b'E', b"\0\0\0\0\0")].concat()
}

fn send_and_sync(client: &mut RawClient, messages: &[u8]) -> Vec<Message> {
    client.send_bytes(&[messages, &encode_message(b'S', b"")].concat());
    client.read_until_ready()
}

/// Opens a session that has prepared and run the given number of join statements. Each statement returns its own
/// number: for example, `s7` returns 7.
fn open_session_with_statements(server: &Server, statements: usize) -> RawClient {
    let (mut client, mut messages) = (RawClient::open_session(server.port), Vec::new());
    for number in 0..statements {
        let name = format!("s{number}");
        let text = format!("SELECT a.v + {number}, b.v FROM t a JOIN t b ON b.id = a.v + 1 WHERE a.id = $1");
        messages.extend([encode_parse(&name, &text), encode_bind_execute(&name)].concat());
    }
    assert_eq!(error_or_value(&send_and_sync(&mut client, &messages)), (statements - 1).to_string());
    client
}

fn check_connection_pool_memory(name: &str, limit_mb: usize, sessions: usize, statements: usize) {
    let server = start(name, limit_mb);
    server.psql(CREATE_TABLE_SQL);
    let mut pool = Vec::from_iter((0..sessions).map(|_| open_session_with_statements(&server, statements)));
    let large = format!("SELECT length(repeat('x', {}))", (limit_mb / 16) << 20);
    assert_eq!(server.psql(&large), ((limit_mb / 16) << 20).to_string());
    for (number, client) in pool.iter_mut().enumerate() {
        let number = number % statements;
        assert_eq!(
            error_or_value(&send_and_sync(client, &encode_bind_execute(&format!("s{number}")))),
            number.to_string()
        );
    }
    assert!(peak_memory_mb(&server) <= limit_mb, "the server had {} MB", peak_memory_mb(&server));
}

#[test]
fn a_connection_pool_works_when_its_plans_exceed_the_memory_limit() {
    check_connection_pool_memory("small_pool", 100, 20, 250);
}

#[test]
fn five_hundred_sessions_with_250_statements_each_fit_400_mb() {
    check_connection_pool_memory("large_pool", 400, 500, 250);
}

/// Opens a session whose role can call `counted()` only because its query was planned under another role.
fn session_with_plan_from_other_role(server: &Server) -> RawClient {
    server.psql(
        "CREATE ROLE guest; CREATE SCHEMA closed CREATE TABLE t (a int); GRANT SELECT ON closed.t TO guest;
         CREATE FUNCTION counted() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM closed.t); END';
         CREATE FUNCTION as_owner() RETURNS int SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN RETURN f() + counted(); END'",
    );
    let mut client = RawClient::open_session(server.port);
    client.query("SET ROLE guest; SELECT as_owner()");
    assert_eq!(error_or_value(&client.query("SELECT counted()")), "0");
    client
}

#[test]
fn idle_sessions_evict_their_plans_before_a_statement_runs_out_of_memory() {
    let server = start("idle_pool", 200);
    server.psql(CREATE_TABLE_SQL);
    let queries =
        (0..250).map(|number| format!("PERFORM {number} FROM t a JOIN t b USING (id) WHERE id = 1;"));
    let body = String::from_iter(queries);
    server.psql(&format!("CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS 'BEGIN {body} RETURN 1; END'"));
    let [mut idle, mut in_transaction] = [(); 2].map(|()| open_session_with_statements(&server, 250));
    let mut caller = RawClient::open_session(server.port);
    assert_eq!(error_or_value(&caller.query("SELECT f()")), "1");
    let mut guest = session_with_plan_from_other_role(&server);
    in_transaction.query("BEGIN ISOLATION LEVEL REPEATABLE READ; DECLARE c CURSOR FOR SELECT 5");
    // This session's portal is bound before the eviction, and executed after it.
    let s8 = encode_bind_execute("s8");
    let (bind, run) = s8.split_at(s8.len() - 10);
    send_and_sync(&mut in_transaction, bind);
    assert!(session_memory_mb(&server) >= 9);
    let greedy = "DO $$ DECLARE s text[]; BEGIN FOR i IN 1..9999 LOOP s[i] := repeat('x', 65000) || i; END LOOP; END $$";
    assert_eq!(error_or_value(&RawClient::open_session(server.port).query(greedy)), "53200");
    assert!(session_memory_mb(&server) <= 4, "{} MB", session_memory_mb(&server));

    server.psql("UPDATE t SET v = 1");
    assert_eq!(error_or_value(&send_and_sync(&mut idle, &encode_bind_execute("s7"))), "8");
    assert_eq!(error_or_value(&send_and_sync(&mut in_transaction, run)), "8");
    assert_eq!(error_or_value(&send_and_sync(&mut in_transaction, &encode_bind_execute("s7"))), "7");
    assert_eq!(error_or_value(&in_transaction.query("FETCH c")), "5");
    assert_eq!(error_or_value(&guest.query("SELECT counted()")), "0");
    server.psql("INSERT INTO closed.t SELECT generate_series(1, 2000)");
    assert_eq!(error_or_value(&guest.query("SELECT counted()")), "2000");
    server.psql("ALTER TABLE closed.t ADD b int");
    assert_eq!(error_or_value(&guest.query("SELECT counted()")), "42501");
    assert_eq!(error_or_value(&caller.query("SELECT f()")), "1");
}

/// The statements of the plan eviction test. Each line is sent as a separate message. A line that must fail ends with
/// the expected SQLSTATE.
const STEPS_SQL: &str = "
    CREATE SCHEMA s; CREATE TABLE s.t (a int PRIMARY KEY, b text); INSERT INTO s.t VALUES (1, 'one'), (2, 'two')
    CREATE TABLE u AS SELECT 1 AS a; CREATE TABLE s.u AS SELECT 2 AS a; GRANT SELECT ON s.t, u TO plain
    CREATE FUNCTION loud() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RAISE NOTICE ''folded''; RETURN 1; END'
    SET TimeZone = 'Asia/Tokyo'; SET DateStyle = 'ISO, DMY'; SET xmloption = content
    PREPARE constants AS SELECT '2020-01-01 00:00'::timestamptz, '01/02/2020'::date, '{NULL}'::text[]
    PREPARE markup AS SELECT 'text'::xml; PREPARE star AS SELECT * FROM s.t WHERE a = $1; PREPARE path AS TABLE u
    PREPARE warns AS SELECT loud(), current_time(9) IS NULL
    PREPARE moment AS SELECT 'now'::timestamptz < transaction_timestamp()
    PREPARE change AS UPDATE s.t SET b = $2 WHERE a = $1 RETURNING b
    DO 'BEGIN PREPARE inside AS SELECT 3; END'
    PREPARE slash AS SELECT 'a\\b'
    EXECUTE warns
    EXECUTE change(1, 'uno'); EXECUTE inside
    SET TimeZone = 'UTC'; SET DateStyle = 'ISO, MDY'; SET array_nulls = off; SET xmloption = document
    SET standard_conforming_strings = off
    EXECUTE slash
    EXECUTE constants; EXECUTE markup; EXECUTE moment
    EXECUTE constants; EXECUTE moment
    SET ROLE plain
    EXECUTE star(1)
    EXECUTE change(1, 'eins') -- 42501
    RESET ROLE; SET search_path = s, public
    EXECUTE path; EXECUTE constants
    RESET search_path; SET plan_cache_mode = force_generic_plan
    EXECUTE path; EXECUTE star(2)
    BEGIN; ALTER TABLE s.t ADD c int
    EXECUTE star(1) -- 0A000
    EXECUTE path -- 25P02
    ROLLBACK
    EXECUTE star(1)
    BEGIN READ ONLY
    EXECUTE change(2, 'due') -- 25006
    ROLLBACK; ALTER TABLE s.t RENAME b TO c
    EXECUTE change(2, 'due') -- 42703
    EXECUTE star(1) -- 0A000
    DROP TABLE u
    EXECUTE path -- 42P01
    SELECT name, parameter_types, generic_plans, custom_plans FROM pg_prepared_statements ORDER BY 1";

#[test]
fn statement_eviction_is_invisible_to_the_client() {
    let server = start("transparent", 400);
    server.psql("CREATE ROLE plain");
    let [mut kept, mut evicted] = ["kept", "evicted"].map(|database| {
        server.psql(&format!("CREATE DATABASE {database}"));
        RawClient::open_session_in_database(server.port, database)
    });
    // Skip row descriptions, which contain table OIDs.
    let shown = |answer: Vec<Message>| {
        let messages = answer.iter().filter(|message| message.kind != b'T');
        Vec::from_iter(
            messages.map(|message| (message.kind, String::from_utf8_lossy(&message.body).into_owned())),
        )
    };
    for step in STEPS_SQL.lines() {
        let answer = kept.query(step);
        let error =
            answer.iter().find(|message| message.kind == b'E').and_then(|error| error.error_field(b'C'));
        assert_eq!(error.as_deref(), step.split_once("-- ").map(|(_, code)| code), "{step}");
        assert_eq!(shown(evicted.query(step)), shown(answer), "{step}");
        evicted.query("DISCARD PLANS");
    }

    server.psql(CREATE_TABLE_SQL);
    let mut client = open_session_with_statements(&server, 250);
    let describe = encode_message(b'D', b"Ss7\0");
    let bodies = |answer: Vec<Message>| Vec::from_iter(answer.into_iter().map(|message| message.body));
    let (description, before_mb) =
        (bodies(send_and_sync(&mut client, &describe)), session_memory_mb(&server));
    client.query("DISCARD PLANS");
    assert_eq!(bodies(send_and_sync(&mut client, &describe)), description);
    assert!(session_memory_mb(&server) + 3 <= before_mb);
    assert_eq!(error_or_value(&send_and_sync(&mut client, &encode_bind_execute("s7"))), "7");
}

#[test]
fn a_cached_plan_is_replanned_when_its_table_grows() {
    let server = start("growth", 400);
    let mut client = RawClient::open_session(server.port);
    let find = "SELECT count(*) FROM letters WHERE id = ";
    client.query(&format!(
        "CREATE TABLE letters (id int PRIMARY KEY, body text); INSERT INTO letters VALUES (0); ANALYZE letters;
         CREATE FUNCTION by_plpgsql(int) RETURNS int8 LANGUAGE plpgsql AS 'BEGIN RETURN ({find} $1); END';
         CREATE FUNCTION by_sql(int) RETURNS int8 LANGUAGE sql AS '{find} $1';
         PREPARE by_name AS {find} $1"
    ));
    let ways = ["SELECT by_plpgsql(0)", "SELECT by_sql(0)", "EXECUTE by_name(0)", &format!("{find} 0")];
    let scanned_rows = |client: &mut RawClient| {
        ways.repeat(10).iter().for_each(|way| assert_eq!(error_or_value(&client.query(way)), "1", "{way}"));
        error_or_value(
            &client.query("SELECT seq_tup_read FROM pg_stat_xact_user_tables WHERE relname = 'letters'"),
        )
    };
    client.query("BEGIN");
    let while_small = scanned_rows(&mut client);
    assert_ne!(while_small, "0");
    client.query("INSERT INTO letters SELECT generate_series(1, 20000)");
    assert_eq!(scanned_rows(&mut client), while_small);
}

#[test]
fn a_notification_is_stored_once_for_all_listeners() {
    const NOTIFICATION_COUNT: usize = 2000;
    let server = start("listeners", 200);
    let mut listeners = [(); 30].map(|()| RawClient::open_session(server.port));
    for (number, listener) in listeners.iter_mut().enumerate() {
        listener.query("LISTEN even; LISTEN odd");
        if number % 2 == 0 {
            listener.query("BEGIN");
        }
    }
    let mut bystander = RawClient::open_session(server.port);
    bystander.query("LISTEN other");
    bystander.query("BEGIN");
    let (before_mb, usage) =
        (peak_memory_mb(&server), "SELECT pg_notification_queue_usage() BETWEEN 0.15 AND 0.16");
    server.psql(&format!(
        "SELECT count(pg_notify(CASE g % 2 WHEN 0 THEN 'even' ELSE 'odd' END, repeat(' ', 3996) || g))
         FROM generate_series(1, {NOTIFICATION_COUNT}) g"
    ));
    // This uses 8 MB of the queue's 50 MB, which is a quarter of the memory limit.
    assert_eq!(server.psql(usage), "t");
    for (number, listener) in listeners.iter_mut().enumerate() {
        let mut received = match number % 2 {
            0 => listener.query("COMMIT"),
            _ => Vec::from_iter((0..NOTIFICATION_COUNT).filter_map(|_| listener.receive())),
        };
        received.retain(|message| message.kind == b'A');
        assert_eq!(received.len(), NOTIFICATION_COUNT);
        for (message, sent) in received.iter().zip(1..) {
            assert!(message.body.ends_with(format!(" {sent}\0").as_bytes()));
        }
    }
    assert_eq!(server.psql("SELECT pg_notification_queue_usage()"), "0");
    assert!(peak_memory_mb(&server) < before_mb + 40, "from {before_mb} to {} MB", peak_memory_mb(&server));
}

#[test]
fn repeated_listen_loses_nothing_and_channels_count_as_session_memory() {
    let server = start("listening", 200);
    let mut listener = RawClient::open_session(server.port);
    listener.query("LISTEN a; LISTEN b");
    for again in ["UNLISTEN a; LISTEN a", "UNLISTEN *; LISTEN a"] {
        listener.query("BEGIN");
        server.psql("NOTIFY a");
        let answer = listener.query(&format!("{again}; COMMIT"));
        assert_eq!(answer.iter().filter(|message| message.kind == b'A').count(), 1, "{again}");
    }
    assert_eq!(
        error_or_value(&listener.query("SELECT string_agg(c, '') FROM pg_listening_channels() c")),
        "a"
    );
    listener.query("DO $$ BEGIN FOR i IN 1..10000 LOOP EXECUTE 'LISTEN c' || i; END LOOP; END $$");
    assert!(session_memory_mb(&server) >= 3);
    listener.query("UNLISTEN *");
    assert!(session_memory_mb(&server) < 2);
}

#[test]
fn a_full_queue_rejects_notifications_until_its_listener_leaves() {
    let settings = ["--copies=1", "--postgres-version=18", "-cmax_notify_queue_pages=6400"];
    let server = Server::start_with(&scratch_dir("full_queue").join("data"), unused_port(), &settings);
    let [mut listener, mut sender] = [(); 2].map(|()| RawClient::open_session(server.port));
    listener.query("LISTEN news");
    listener.query("BEGIN");
    let ten_mb = "SELECT count(pg_notify('news', repeat(' ', 7000) || g)) FROM generate_series(1, 1500) g";
    let outcomes = [(); 6].map(|()| error_or_value(&sender.query(ten_mb)));
    assert_eq!(outcomes, ["1500", "1500", "1500", "1500", "1500", "54000"]);
    assert_eq!(error_or_value(&sender.query("SELECT pg_notification_queue_usage()")), "1");
    assert!(session_memory_mb(&server) < 5, "the queue is not its sender's memory");
    assert!(listener.query("UNLISTEN news; COMMIT").iter().all(|message| message.kind != b'A'));
    assert_eq!(error_or_value(&sender.query(ten_mb)), "1500");
    assert_eq!(error_or_value(&sender.query("SELECT pg_notification_queue_usage()")), "0");
}
