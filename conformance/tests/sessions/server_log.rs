//! Tests the server log's files and formats, and its entries for lock waits, temporary files and sampled statements.

use super::{query_summary, send_query, start, wait_until};
use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{Server, scratch_dir, unused_port};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

const JSON_LOG_ARGS: [&str; 3] =
    ["-clogging_collector=on", "-clog_destination=jsonlog", "-clog_filename=server.log"];

fn read_log_file(server: &Server, name: &str) -> String {
    fs::read_to_string(server.dir.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Returns the complete entries of `server.json` whose messages contain `text`.
fn log_entries(server: &Server, text: &str) -> Vec<Value> {
    let log = read_log_file(server, "log/server.json");
    let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    let all = lines.map(|line| serde_json::from_str::<Value>(line).expect("an entry is JSON"));
    all.filter(|entry| entry["message"].as_str().is_some_and(|message| message.contains(text))).collect()
}

#[test]
fn each_log_format_has_its_own_files() {
    let more = ["-clog_destination=stderr, csvlog, jsonlog", "-clog_file_mode=0640", "-clog_connections=on"];
    let server = start("log-files", &[JSON_LOG_ARGS[0], JSON_LOG_ARGS[2], more[0], more[1], more[2]]);
    let client = &mut RawClient::open_session(server.port);
    let pid = query_summary(client, "SELECT pg_backend_pid()");
    assert_eq!(query_summary(client, "SELECT 'ä,\"\n', missing"), "42703");
    assert!(
        read_log_file(&server, "log/server.log")
            .contains("ERROR:  column \"missing\" does not exist at character 16\n")
    );
    assert!(!Server::read_log(&server.dir).contains("\"missing\""));
    let error = &log_entries(&server, "\"missing\"")[0];
    let fields =
        ["pid", "user", "ps", "state_code", "cursor_position", "line_num"].map(|key| error[key].to_string());
    assert_eq!(fields.join(" "), format!(r#"{pid} "postgres" "SELECT" "42703" 16 3"#));
    assert_eq!(error["statement"], "SELECT 'ä,\"\n', missing");
    assert!(log_entries(&server, "connection received").iter().any(|entry| entry["pid"] == error["pid"]));
    wait_until("the server's own event", || !log_entries(&server, "ready to accept").is_empty());
    let mode = fs::metadata(server.dir.join("log/server.csv")).expect("it exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o640);

    let columns = Vec::from_iter((1..=26).map(|number| format!("c{number} text"))).join(", ");
    query_summary(client, &format!("CREATE TABLE log ({columns}, PRIMARY KEY (c6, c7))"));
    assert_eq!(
        query_summary(
            client,
            &format!("COPY log FROM '{}' CSV", server.dir.join("log/server.csv").display())
        ),
        ""
    );
    assert_eq!(
        server.psql("SELECT c2, c4, c8, c12, c20, c21, c24 FROM log WHERE c13 = '42703'"),
        format!("postgres|{pid}|SELECT|ERROR|SELECT 'ä,\"\n', missing|16|client backend")
    );
}

#[test]
fn files_are_rotated_and_a_failed_rotation_is_retried() {
    let server = start("log-rotation", &[JSON_LOG_ARGS[0], "-clog_destination=stderr,csvlog"]);
    let client = &mut RawClient::open_session(server.port);
    let current = |client: &mut RawClient| query_summary(client, "SELECT pg_current_logfile('csvlog')");
    let mut names = vec![current(client)];
    assert_eq!(query_summary(client, "ALTER SYSTEM SET log_destination = syslog"), "0A000");
    assert_eq!(query_summary(client, "ALTER SYSTEM SET log_destination = paper"), "22023");
    for change in ["log_filename = '%Y-%H%M%S%.6f'", "log_rotation_size = 1"] {
        assert_eq!(query_summary(client, &format!("ALTER SYSTEM SET {change}")), "");
    }
    query_summary(client, "SELECT pg_reload_conf()");
    wait_until("the reload", || query_summary(client, "SHOW log_rotation_size") == "1kB");
    for sql in ["", "SELECT pg_rotate_logfile()", "SELECT repeat('x', 2000)::int"] {
        query_summary(client, sql);
        let name = current(client);
        assert!(name.ends_with(".csv") && !names.contains(&name), "{sql}: {name}");
        names.push(name);
    }
    assert!(read_log_file(&server, "current_logfiles").contains("\ncsvlog log/2"));
    assert_eq!(query_summary(client, "SELECT count(*) >= 4 FROM pg_ls_logdir() WHERE name ~ 'csv$'"), "t");

    let obstacle = server.dir.join("moved");
    fs::write(&obstacle, "").expect("it is writable");
    query_summary(client, "ALTER SYSTEM SET log_directory = moved");
    query_summary(client, "SELECT pg_reload_conf()");
    wait_until("the reload", || query_summary(client, "SHOW log_directory") == "moved");
    assert_eq!(query_summary(client, "SELECT 1 / 0"), "22012");
    assert!(read_log_file(&server, &current(client)).contains("division by zero"));
    fs::remove_file(&obstacle).expect("it exists");
    wait_until("the next attempt", || current(client).starts_with("moved/"));
    assert_eq!(Server::read_log(&server.dir).matches("could not open log file").count(), 1);
}

/// Checks that a log entry that does not fit on the disk is written in full to stderr. A full disk is simulated with a
/// file size limit that only a sparse log file reaches.
#[test]
fn an_entry_that_does_not_fit_is_written_in_full_to_stderr() {
    const MAX_BYTES: u64 = 1 << 36;
    let (dir, port) = (scratch_dir("log-full").join("data"), unused_port());
    let plain = Server::command(&dir, port, &JSON_LOG_ARGS);
    let mut limited = Command::new("sh");
    limited.args(["-c", &format!("trap '' XFSZ; exec prlimit --fsize={MAX_BYTES} \"$@\""), "sh"]);
    limited.arg(plain.get_program()).args(plain.get_args());
    let server = Server::start_from_command(limited, &dir, port);
    wait_until("the server's own event", || !log_entries(&server, "ready to accept").is_empty());
    let client = &mut RawClient::open_session(port);
    let file = fs::OpenOptions::new().write(true).open(dir.join("log/server.json")).expect("it exists");
    file.set_len(MAX_BYTES - 10).expect("files may be sparse");
    let answer = query_summary(client, "SELECT 1 / 0");
    let bytes = file.metadata().expect("it is open").len();
    file.set_len(0).expect("it is writable");
    assert_eq!((&*answer, bytes), ("22012", MAX_BYTES - 10));
    assert!(Server::read_log(&dir).contains("ERROR:  division by zero"));
    query_summary(client, "SELECT 1 / 0");
    assert_eq!(log_entries(&server, "division by zero").len(), 1);
}

#[test]
fn a_cancel_is_not_lost_while_a_query_is_parsed_for_the_log() {
    let server = start("log-cancel", &[]);
    let [mut client, mut other] = [(); 2].map(|()| RawClient::open_session(server.port));
    let pid = query_summary(&mut client, "SELECT pg_backend_pid()");
    let cancel =
        format!("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE pid = {pid} AND state = 'active'");
    for level in ["ddl", "all"] {
        query_summary(&mut client, &format!("SET log_statement = '{level}'"));
        send_query(&mut client, &format!("SELECT pg_sleep(60) AS executed{}", ";SELECT 1".repeat(100_000)));
        wait_until("the statement", || query_summary(&mut other, &cancel) == "t");
        assert_eq!(super::response_summary(&client.read_until_ready()), "57014", "{level}");
    }
}

/// Each case is the lock holder's statement, the waiter's statement, and the logged context of the wait.
#[rustfmt::skip]
const LOCK_WAIT_CASES: [(&str, &str, &str); 6] = [
    ("UPDATE t SET b = 1", "UPDATE t SET b = 2", r#"updating tuple (0,1) in relation "t""#),
    ("SELECT FROM t FOR SHARE", "DELETE FROM t", r#"deleting tuple (0,1) in relation "t""#),
    ("DELETE FROM t", "SELECT FROM t FOR UPDATE", r#"locking tuple (0,1) in relation "t""#),
    ("INSERT INTO u VALUES (1)", "INSERT INTO u VALUES (1)", r#"inserting index tuple (0,2) in relation "u_pkey""#),
    ("INSERT INTO v VALUES (1)", "INSERT INTO v VALUES (1) ON CONFLICT DO NOTHING", r#"inserting index tuple (0,1) in relation "v""#),
    ("INSERT INTO x VALUES ('[1,5]')", "INSERT INTO x VALUES ('[2,3]')", r#"checking exclusion constraint on tuple (0,1) in relation "x""#),
];

#[test]
fn the_lock_wait_log_entry_names_the_holder_the_queue_and_the_row() {
    let server =
        start("log-waits", &[&JSON_LOG_ARGS[..], &["-clog_lock_waits=on", "-cdeadlock_timeout=1"]].concat());
    let [mut holder, mut waiter] = [(); 2].map(|()| RawClient::open_session(server.port));
    let [holding, waiting] =
        [&mut holder, &mut waiter].map(|client| query_summary(client, "SELECT pg_backend_pid()"));
    server.psql(
        "CREATE TABLE t AS SELECT 0 AS b; CREATE TABLE u (a int PRIMARY KEY); CREATE TABLE v (a int PRIMARY KEY);
         CREATE TABLE x (r int4range, EXCLUDE USING gist (r WITH &&))",
    );
    let own = |what: &str| log_entries(&server, &format!("process {waiting} {what}"));
    for (earlier, (first, second, context)) in LOCK_WAIT_CASES.into_iter().enumerate() {
        let second = format!("BEGIN; {second}; ROLLBACK -- {}", "long".repeat(500));
        query_summary(&mut holder, &format!("BEGIN; {first}"));
        send_query(&mut waiter, &second);
        wait_until(context, || own("still waiting").len() > earlier);
        query_summary(&mut holder, "ROLLBACK");
        waiter.read_until_ready();
        let (wait, end) = (own("still waiting").remove(earlier), own("acquired").remove(earlier));
        assert_eq!(wait["detail"], format!("Process holding the lock: {holding}. Wait queue: {waiting}."));
        assert_eq!(wait["statement"], second);
        assert_eq!(wait["context"], format!("while {context}"));
        assert_eq!((&end["context"], &end["detail"]), (&wait["context"], &Value::Null));
    }
    query_summary(&mut holder, "BEGIN; LOCK u");
    query_summary(&mut waiter, "BEGIN; LOCK v");
    send_query(&mut waiter, "LOCK u");
    wait_until("the first wait of the cycle", || own("still waiting").len() > LOCK_WAIT_CASES.len());
    assert_eq!(query_summary(&mut holder, "LOCK v"), "40P01");
    assert_eq!(log_entries(&server, "detected deadlock while waiting for AccessExclusiveLock").len(), 1);
    let detail = log_entries(&server, "deadlock detected")[0]["detail"].to_string();
    assert!(detail.contains(&format!("Process {holding}: LOCK v\\nProcess {waiting}: LOCK u")), "{detail}");
}

#[test]
fn temporary_files_and_samples_of_statements_are_logged() {
    let server = start("log-samples", &JSON_LOG_ARGS);
    let client = &mut RawClient::open_session(server.port);
    let sort = "SELECT n FROM generate_series(1, 20000) n ORDER BY md5(n::text) OFFSET 19999";
    for (least, is_logged) in [("-1", false), ("1GB", false), ("0", true)] {
        query_summary(client, &format!("SET work_mem = 64; SET log_temp_files = '{least}'"));
        query_summary(client, sort);
        let files = log_entries(&server, "temporary file: path");
        assert_eq!(!files.is_empty(), is_logged, "{least}");
        assert!(files.iter().all(|file| file["statement"] == sort));
    }
    for (settings, expected) in [
        ("log_min_duration_sample = 0; SET log_statement_sample_rate = 0", 0..=0),
        ("log_min_duration_sample = 0; SET log_statement_sample_rate = 0.5", 1..=59),
        ("log_min_duration_sample = '1h'", 0..=0),
        ("log_min_duration_statement = 0; SET log_statement_sample_rate = 0", 60..=60),
        ("log_transaction_sample_rate = 1", 60..=60),
    ] {
        let before = log_entries(&server, "SELECT 'sample'").len();
        query_summary(client, &format!("RESET ALL; SET {settings}"));
        for _ in 0..60 {
            query_summary(client, "SELECT 'sample'");
        }
        let count = log_entries(&server, "SELECT 'sample'").len() - before;
        assert!(expected.contains(&count), "{settings}: {count}");
    }
    query_summary(client, "SET log_transaction_sample_rate = 0.5");
    for number in 0..60 {
        for sql in ["BEGIN", "SELECT 1", "COMMIT"] {
            query_summary(client, &format!("{sql} -- transaction {number}."));
        }
    }
    let counts = (0..60).map(|number| log_entries(&server, &format!("transaction {number}.")).len());
    assert_eq!(Vec::from_iter(std::collections::BTreeSet::from_iter(counts)), [0, 3]);
}

#[test]
fn logins_are_logged_with_their_names_and_their_rule() {
    let server = start("log-logins", &[&JSON_LOG_ARGS[..], &["-clog_connections=on"]].concat());
    let rule = "host all all all scram-sha-256  # the rest";
    fs::write(server.dir.join("pg_hba.conf"), format!("host all postgres all trust\n{rule}"))
        .expect("written");
    server.psql(
        "CREATE USER bare; CREATE USER limited PASSWORD 'right' CONNECTION LIMIT 0; SELECT pg_reload_conf()",
    );
    let matched = format!("Connection matched pg_hba.conf line 2: \"{rule}\"");
    for (user, password, phase, detail) in [
        ("ghost", "right", "authentication", Some(format!("Role \"ghost\" does not exist.\n{matched}"))),
        (
            "bare",
            "right",
            "authentication",
            Some(format!("User \"bare\" has no password assigned.\n{matched}")),
        ),
        ("limited", "wrong", "authentication", Some(matched.clone())),
        ("limited", "right", "startup", None),
    ] {
        let output =
            server.psql_command().args(["-U", user, "-cSELECT"]).env("PGPASSWORD", password).output();
        assert!(!String::from_utf8_lossy(&output.expect("psql runs").stderr).contains("DETAIL"));
        let entry = log_entries(&server, &format!("\"{user}\"")).pop().expect("an entry");
        let fields =
            ["error_severity", "user", "dbname", "backend_type", "ps"].map(|key| entry[key].as_str());
        assert_eq!(fields, ["FATAL", user, "postgres", "client backend", phase].map(Some));
        assert_eq!(entry["detail"].as_str(), detail.as_deref());
    }
    let authenticated = log_entries(&server, "connection authenticated");
    let place = server.psql("SHOW hba_file");
    assert_eq!(
        Vec::from_iter(authenticated.iter().map(|entry| entry["message"].clone())),
        [format!("connection authenticated: identity=\"limited\" method=scram-sha-256 ({place}:2)")]
    );
    let refused = &log_entries(&server, "too many connections")[0];
    assert_eq!((&refused["pid"], refused["line_num"].as_u64()), (&authenticated[0]["pid"], Some(3)));
}

#[test]
fn notices_have_their_statement_and_a_vanished_client_is_logged() {
    let server = start("log-notices", &JSON_LOG_ARGS);
    let mut client = RawClient::open_session(server.port);
    for (least, level, has_statement) in
        [("error", "warning", false), ("warning", "warning", true), ("error", "log", true)]
    {
        query_summary(&mut client, &format!("SET log_min_error_statement = {least}"));
        let sql = format!("DO $$ BEGIN RAISE {level} 'low'; END $$");
        query_summary(&mut client, &sql);
        let entry = log_entries(&server, "low").pop().expect("an entry");
        assert_eq!(entry["statement"].as_str(), has_statement.then_some(&*sql));
    }
    query_summary(&mut client, "LOAD 'auto_explain'; SET auto_explain.log_min_duration = 0; SELECT 1");
    assert_eq!(log_entries(&server, "plan:")[0]["statement"], Value::Null);
    query_summary(&mut client, "BEGIN; SET application_name = e'shop\\x1b[2J\\rä'");
    drop(client);
    let lost = || log_entries(&server, "unexpected EOF on client connection with an open transaction");
    wait_until("the entry", || !lost().is_empty());
    assert_eq!(lost()[0]["application_name"], "shop?[2J???");
}
