//! Tests settings and authentication files in a PostgreSQL 18 cluster.

use super::{query_summary, response_summary, start, wait_until};
use redoubt_conformance::Server;
use redoubt_conformance::raw_client::{RawClient, encode_startup};
use std::fs;

fn start_as_postgres_18(name: &str, settings: &[&str]) -> Server {
    let settings = settings.iter().flat_map(|setting| ["-c", *setting]);
    start(name, &settings.chain(["--postgres-version", "18"]).collect::<Vec<_>>())
}

/// Logs in, and returns the session or the error code.
fn log_in(server: &Server, user: &str) -> Result<RawClient, String> {
    let mut client = RawClient::connect(server.port);
    client.send_bytes(&encode_startup(format!("user\0{user}\0database\0postgres\0\0").as_bytes()));
    loop {
        match client.receive().expect("an answer") {
            message if message.kind == b'E' => return Err(response_summary(&[message])),
            message if message.kind == b'Z' => return Ok(client),
            _ => {}
        }
    }
}

#[test]
fn a_server_starts_with_settings_from_both_postgresql_versions() {
    let settings = [
        "old_snapshot_threshold=5",
        "force_parallel_mode=on",
        "log_connections=receipt",
        "allow_alter_system=off",
        "max_connections=20",
        "reserved_connections=17",
    ];
    let server = start_as_postgres_18("settings-18", &settings);
    let client = &mut RawClient::open_session(server.port);
    assert_eq!(
        query_summary(client, "SHOW debug_parallel_query; SHOW log_connections; SHOW old_snapshot_threshold"),
        "on receipt 42704"
    );
    assert_eq!(query_summary(client, "ALTER SYSTEM RESET ALL"), "0A000");
    assert!(client.query("SET search_path = elsewhere").iter().any(|message| message.kind == b'S'));
    query_summary(client, "CREATE USER plain; CREATE USER preferred IN ROLE pg_use_reserved_connections");
    assert_eq!(log_in(&server, "plain").err().as_deref(), Some("53300"));
    assert!(log_in(&server, "preferred").is_ok());
}

#[test]
fn a_login_trigger_reports_its_wait_event_and_can_be_terminated() {
    let server = start_as_postgres_18("login-18", &[]);
    let client = &mut RawClient::open_session(server.port);
    query_summary(
        client,
        "CREATE FUNCTION hang() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); END'",
    );
    query_summary(client, "CREATE EVENT TRIGGER hang ON login EXECUTE FUNCTION hang()");
    let mut held = RawClient::connect(server.port);
    held.send_bytes(&encode_startup(b"user\0postgres\0\0"));
    let terminate = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    wait_until("the trigger sleeps", || query_summary(client, terminate) == "t");
    assert_eq!(response_summary(&held.read_until_closed()), "57P01");
}

#[test]
fn authentication_files_support_includes_and_patterns() {
    let server = start_as_postgres_18("includes-18", &[]);
    let client = &mut RawClient::open_session(server.port);
    fs::create_dir(server.dir.join("rules")).unwrap();
    for (file, text) in [
        ("pg_hba.conf", "include_if_exists nothing\ninclude_dir rules\nlocal all all peer map=staff"),
        ("rules/0.bak", "host all all all trust"),
        ("rules/1.conf", "include refused"),
        ("rules/refused", "host all /_2$ all reject"),
        ("rules/2.conf", "host /^post /^app_\\d$ all trust"),
        ("pg_ident.conf", "include rules/maps"),
        ("rules/maps", "staff /. +team\nstaff /. /_2$\nstaff /. \"all\""),
    ] {
        fs::write(server.dir.join(file), text).unwrap();
    }
    query_summary(
        client,
        "CREATE USER app_1; CREATE USER app_2; CREATE USER app_x; CREATE ROLE team ROLE app_x; SELECT pg_reload_conf()",
    );
    let users = ["app_1", "app_2", "app_x"];
    assert_eq!(users.map(|user| log_in(&server, user).is_ok()), [true, false, false]);
    let place = format!(
        "dbname=postgres host={} port={}",
        query_summary(client, "SHOW unix_socket_directories"),
        server.port
    );
    let as_peer = |user| {
        std::process::Command::new("psql").args(["-X", "-c", "", "-U", user, &place]).output().unwrap()
    };
    assert_eq!(users.map(|user| as_peer(user).status.success()), [false, true, true]);
    assert_eq!(
        query_summary(client, "SELECT split_part(file_name, '/', -1) FROM pg_hba_file_rules"),
        "refused 2.conf pg_hba.conf"
    );
    fs::write(server.dir.join("rules/refused"), "include 1.conf").unwrap();
    assert_eq!(query_summary(client, "SELECT count(error) FROM pg_hba_file_rules"), "1");
}
