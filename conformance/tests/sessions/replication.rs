//! Tests replication connections and slots.

use crate::{query_summary, response_summary, send_query, start, wait_until};
use redoubt_conformance::raw_client::{RawClient, encode_message, encode_startup};
use redoubt_conformance::{Server, Suite, unused_port};

const LOGICAL_REPLICATION_ARGS: &[&str] =
    &["-cwal_level=logical", "-cmax_slot_wal_keep_size=1MB", "-cmax_prepared_transactions=1"];

fn connect(server: &Server, user: &str, mode: &str) -> (RawClient, String) {
    let mut client = RawClient::connect(server.port);
    client.send_bytes(&encode_startup(
        format!("user\0{user}\0database\0postgres\0replication\0{mode}\0\0").as_bytes(),
    ));
    let errors = response_summary(&client.read_until_ready());
    (client, errors)
}

/// Returns the values that `pg_recvlogical` receives and confirms, up to the current position.
fn received_values(server: &Server) -> String {
    let mut command = Suite::fetch().expect("PostgreSQL").program_command("pg_recvlogical");
    command.args([
        "-h127.0.0.1",
        "-Upostgres",
        "-dpostgres",
        "-Ss",
        "--start",
        "--no-loop",
        "-f-",
        "-p",
        &server.port.to_string(),
    ]);
    let output =
        command.args(["-E", server.psql("SELECT pg_current_wal_lsn()").trim()]).output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines()
        .filter_map(|line| line.strip_prefix("table public.t: INSERT: a[integer]:"))
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn a_slot_streams_from_its_snapshot_in_commit_order_and_survives_a_kill() {
    let server = start("slot", LOGICAL_REPLICATION_ARGS);
    let [mut early, mut other, mut late] = [(); 3].map(|()| RawClient::open_session(server.port));
    let (mut sender, _) = connect(&server, "postgres", "database");
    query_summary(&mut other, "CREATE TABLE t (a int)");
    query_summary(&mut early, "BEGIN; INSERT INTO t VALUES (1)");
    send_query(&mut sender, "CREATE_REPLICATION_SLOT \"s\" LOGICAL test_decoding");
    wait_until("the slot waits", || {
        query_summary(&mut other, "SELECT count(*) FROM pg_locks WHERE NOT granted") == "1"
    });
    query_summary(&mut late, "BEGIN; INSERT INTO t VALUES (4)");
    query_summary(&mut other, "INSERT INTO t VALUES (2)");
    query_summary(&mut early, "COMMIT");
    let snapshot = sender.read_until_ready()[1].row_values()[2].expect("a name").escape_ascii().to_string();
    query_summary(&mut other, "INSERT INTO t VALUES (3)");
    query_summary(&mut late, "COMMIT");
    let import = format!(
        "BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{snapshot}'; TABLE t ORDER BY 1; COMMIT"
    );
    assert_eq!(query_summary(&mut early, &import), "1 2");
    query_summary(
        &mut sender,
        "CREATE_REPLICATION_SLOT brief TEMPORARY LOGICAL pgoutput (SNAPSHOT 'nothing')",
    );
    assert_eq!(query_summary(&mut early, &import), "22023");
    assert_eq!(query_summary(&mut other, "SELECT pg_drop_replication_slot('brief')"), "55006");
    drop(sender);
    wait_until("the temporary slot goes", || query_summary(&mut other, "TABLE pg_replication_slots") == "s");
    query_summary(&mut other, "BEGIN; INSERT INTO t VALUES (6); PREPARE TRANSACTION 'p'");
    assert_eq!(received_values(&server), "3 4");
    wait_until("the slot is free", || {
        query_summary(&mut other, "SELECT active FROM pg_replication_slots") == "f"
    });
    query_summary(&mut late, "BEGIN; INSERT INTO t SELECT generate_series(100, 3000)");
    query_summary(&mut other, "INSERT INTO t VALUES (5)");
    let server = Server::start_with(&server.kill(), unused_port(), LOGICAL_REPLICATION_ARGS);
    server.psql("COMMIT PREPARED 'p'");
    assert_eq!(received_values(&server), "5 6");
}

#[test]
fn a_slot_that_falls_too_far_behind_is_lost_and_others_are_not() {
    let server = start("retention", LOGICAL_REPLICATION_ARGS);
    let mut client = RawClient::open_session(server.port);
    query_summary(&mut client, "CREATE TABLE t (a text)");
    query_summary(
        &mut client,
        "SELECT pg_create_logical_replication_slot(s, 'test_decoding') FROM unnest('{idle,read}'::name[]) s",
    );
    let changes = |slot| format!("SELECT count(*) FROM pg_logical_slot_get_changes('{slot}', NULL, NULL)");
    for round in 1..=8 {
        query_summary(&mut client, "INSERT INTO t SELECT repeat('x', 3000) FROM generate_series(1, 100)");
        assert_eq!(query_summary(&mut client, &changes("read")), "102");
        let expected = if round <= 3 { "reserved reserved" } else { "lost reserved" };
        assert_eq!(
            query_summary(&mut client, "SELECT wal_status FROM pg_replication_slots ORDER BY slot_name"),
            expected
        );
    }
    assert!(Server::read_log(&server.dir).contains("invalidating replication slot \"idle\""));
    let server = Server::start_with(&server.kill(), unused_port(), LOGICAL_REPLICATION_ARGS);
    let mut client = RawClient::open_session(server.port);
    assert_eq!(["idle", "read"].map(|slot| query_summary(&mut client, &changes(slot))), ["55000", "0"]);
    let status = redoubt_conformance::members::cluster_status(&server.dir);
    assert_eq!(status["writer"]["lost_slots"].to_string(), r#"["idle"]"#);
}

#[test]
fn replication_connections_reject_invalid_requests() {
    let server = start("senders", LOGICAL_REPLICATION_ARGS);
    server.psql("CREATE USER plain; CREATE USER replicator REPLICATION");
    for (user, mode, error) in
        [("plain", "database", "42501"), ("postgres", "true", "0A000"), ("postgres", "what", "22023")]
    {
        assert_eq!(connect(&server, user, mode).1, error);
    }
    let (mut sender, _) = connect(&server, "replicator", "database");
    for (command, answer) in [
        ("SHOW wal_level", "logical"),
        ("BASE_BACKUP", "0A000"),
        ("CREATE_REPLICATION_SLOT s LOGICAL decoderbufs", "0A000"),
        ("CREATE_REPLICATION_SLOT s LOGICAL pgoutput TWO_PHASE", "0A000"),
        ("CREATE_REPLICATION_SLOT s LOGICAL pgoutput USE_SNAPSHOT", "25000"),
        ("START_REPLICATION SLOT s LOGICAL 0/0", "42704"),
        ("CREATE_REPLICATION_SLOT s LOGICAL test_decoding;", "s"),
        ("START_REPLICATION SLOT s LOGICAL 0/", "42601"),
        ("SET wal_sender_timeout = 100", ""),
        ("START_REPLICATION SLOT s LOGICAL 0/1A", "08000"),
    ] {
        assert_eq!(query_summary(&mut sender, command), answer, "{command}");
    }
    let (mut sender, _) = connect(&server, "replicator", "database");
    send_query(&mut sender, "START_REPLICATION SLOT s LOGICAL 0/0");
    sender.send(b'd', b"r short");
    assert_eq!(response_summary(&sender.read_until_closed()), "08P01");
}

/// Checks that each replicated row has a unique position. After a restart, Debezium skips every row at the last
/// position that it processed.
#[test]
fn no_two_decoded_rows_have_the_same_lsn() {
    let server = start("positions", LOGICAL_REPLICATION_ARGS);
    let file = server.dir.with_extension("rows").display().to_string();
    server.psql(&format!("CREATE TABLE t (a int); COPY (SELECT generate_series(1, 1500)) TO '{file}'"));
    server.psql("SELECT pg_create_logical_replication_slot('s', 'test_decoding')");
    server.psql(&format!("COPY t FROM '{file}'; INSERT INTO t TABLE t; DELETE FROM t WHERE a <= 50"));
    let rising = "SELECT count(*), count(*) FILTER (WHERE lsn <= before)
        FROM (SELECT lsn, lag(lsn) OVER () AS before FROM pg_logical_slot_get_changes('s', NULL, NULL)
              WHERE data NOT LIKE 'BEGIN%') changes";
    assert_eq!(server.psql(rising), "3101|0");
}

#[test]
fn a_slot_keeps_the_lsn_confirmed_just_before_a_disconnect() {
    let server = start("last-report", &["-cwal_level=logical"]);
    let mut client = RawClient::open_session(server.port);
    query_summary(&mut client, "CREATE TABLE t (a text)");
    // In the second round the sender is still writing a long transaction when the client closes its socket.
    for later_rows in [0, 4000] {
        query_summary(&mut client, "SELECT pg_create_logical_replication_slot('s', 'test_decoding')");
        query_summary(&mut client, "INSERT INTO t VALUES ('confirmed')");
        query_summary(
            &mut client,
            &format!("INSERT INTO t SELECT repeat('x', 4000) FROM generate_series(1, {later_rows})"),
        );
        let (mut sender, _) = connect(&server, "postgres", "database");
        send_query(&mut sender, "START_REPLICATION SLOT s LOGICAL 0/0 (\"skip-empty-xacts\" 'on')");
        let commit = std::iter::from_fn(|| sender.receive())
            .find(|message| message.body.get(25..).is_some_and(|text| text.starts_with(b"COMMIT")))
            .expect("the transaction is sent");
        let report = [b"r", &commit.body[1..9].repeat(3)[..], &[0; 9]].concat();
        sender.send_bytes(&[encode_message(b'd', &report), encode_message(b'X', b"")].concat());
        if later_rows == 0 {
            sender.read_until_closed();
        }
        drop(sender);
        wait_until("the slot is free", || {
            query_summary(&mut client, "SELECT active FROM pg_replication_slots") == "f"
        });
        let repeated =
            "SELECT count(*) FROM pg_logical_slot_peek_changes('s', NULL, 1) WHERE data ~ 'confirmed'";
        assert_eq!(query_summary(&mut client, repeated), "0", "with {later_rows} later rows");
        query_summary(&mut client, "SELECT pg_drop_replication_slot('s')");
    }
}
