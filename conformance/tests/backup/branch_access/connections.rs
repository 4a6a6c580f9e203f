//! Tests the names of branches in a login, authentication, TLS and cancel requests.

use super::Parent;
use crate::{DataDir, run_redoubt, wait_until};
use redoubt_conformance::raw_client::{RawClient, encode_packet, encode_startup};
use redoubt_conformance::{PsqlSession, openssl_path};
use std::process::Command;

const WHERE_AM_I: &str = "SELECT current_user, current_database(), current_setting('redoubt.branch')";
const CANCEL_REQUEST_CODE: u32 = 80_877_102;
const PROTOCOL_3_2: u32 = 3 << 16 | 2;
const COUNT_SLEEPERS: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";

fn send_cancel_request(port: u16, key: &[u8]) {
    let mut request = RawClient::connect(port);
    request.send_bytes(&encode_packet(CANCEL_REQUEST_CODE, key));
    request.read_until_closed();
}

#[track_caller]
fn expect_termination(client: &mut RawClient) {
    let last = client.read_until_closed().pop().expect("an error");
    assert_eq!(last.error_text(), "57P01 terminating connection due to administrator command");
}

#[test]
fn a_suffix_or_an_option_names_the_branch() {
    let parent = Parent::start(&[]);
    parent.run("CREATE TABLE t AS SELECT 1 AS v");
    parent.create_open_branch("pr-42");
    for login in [
        "postgres@pr-42",
        "postgres dbname=postgres@pr-42",
        "postgres@pr-42 dbname=postgres@pr-42",
        "postgres options=-credoubt.branch=pr-42",
    ] {
        parent.expect(login, WHERE_AM_I, "postgres|postgres|pr-42");
    }
    parent.run_as("postgres@pr-42", "UPDATE t SET v = 2");
    parent.expect("postgres", "SELECT v, current_setting('redoubt.branch') FROM t", "1|");
    let mut session = PsqlSession::start_from_command(&mut parent.psql_as("postgres@pr-42"));
    session.run("\\c template1\nSHOW redoubt.branch;");
    assert_eq!(session.last_output, ["pr-42"]);

    // No mistake leads to the parent.
    parent.expect_refusal("postgres@pr-43", "branch \"pr-43\" does not exist");
    parent.expect_refusal("postgres@", "role \"postgres@\" does not exist");
    parent.expect_refusal("postgres options=-credoubt.branch=", "branch \"\" does not exist");
    parent.expect_refusal("postgres@pr-42 dbname=postgres@other", "more than one branch");
    parent.expect_error("postgres", "SET redoubt.branch = 'pr-42'", "55P02");
    let longest = "r".repeat(63);
    parent.run(&format!("CREATE USER {longest}"));
    parent.expect(&format!("{longest}@pr-42"), "SHOW redoubt.branch", "pr-42");
    let truncated = format!("{}@subsidiary", &longest[..60]);
    parent.run(&format!("CREATE USER \"{truncated}\""));
    parent.expect(&truncated, "SELECT current_user", &truncated[..63]);

    parent.run("CREATE USER \"ann@pr-42\"; CREATE USER \"ann@example.com\"");
    parent.run("CREATE DATABASE \"shop@pr-42\"");
    parent.expect("ann@pr-42 dbname=shop@pr-42", WHERE_AM_I, "ann@pr-42|shop@pr-42|");
    parent.expect("ann@example.com@pr-42", WHERE_AM_I, "ann@example.com|postgres|pr-42");
}

#[test]
fn an_expired_branch_fails_the_login() {
    let parent = Parent::start(&[]);
    parent.run("SELECT redoubt_create_branch('brief', expires => '3 s')");
    wait_until("the branch has expired", || parent.run("SELECT count(*) FROM redoubt_branches()") == "0");
    parent.expect_refusal("postgres@brief", "branch \"brief\" does not exist");
}

#[test]
fn a_login_passes_the_current_passwords_and_rules_of_the_parent() {
    let parent = Parent::start(&[]);
    let set_rule = |method: &str| {
        let rules = format!("host all postgres all trust\nhost postgres app all {method}\n");
        std::fs::write(parent.server.dir.join("pg_hba.conf"), rules).expect("written");
        parent.run("SELECT pg_reload_conf()");
    };
    parent.run("CREATE USER app PASSWORD 'old'");
    set_rule("scram-sha-256");
    parent.create_open_branch("b");
    parent.expect("app@b password=old", WHERE_AM_I, "app|postgres|b");
    parent.run("ALTER ROLE app PASSWORD 'new'");
    parent.expect("app@b password=new", WHERE_AM_I, "app|postgres|b");
    parent.expect("postgres@b", "SELECT count(rolpassword) FROM pg_authid", "0");

    let refusal =
        |branch: &str| parent.try_as(&format!("app@{branch} password=old"), "SELECT 1").expect_err("refused");
    assert!(refusal("b").contains("password authentication failed"), "{}", refusal("b"));
    assert_eq!(refusal("b"), refusal("unknown"), "only an authenticated client learns which branches exist");

    parent.expect_refusal("app@b password=new dbname=template1", "no pg_hba.conf entry");
    parent.run("ALTER ROLE app VALID UNTIL '2001-01-01'");
    parent.expect_refusal("app@b password=new", "password authentication failed");
    parent.run("ALTER ROLE app VALID UNTIL 'infinity' NOLOGIN");
    parent.expect_refusal("app@b password=new", "is not permitted to log in");
    parent.run("ALTER ROLE app LOGIN");
    set_rule("reject");
    parent.expect_refusal("app@b password=new", "pg_hba.conf rejects connection");
}

#[test]
fn a_client_cannot_ask_for_a_private_login() {
    let parent = Parent::start(&[]);
    parent.run("CREATE USER app");
    parent.create_open_branch("b");
    for user in ["app", "app@b"] {
        let mut client = RawClient::connect(parent.server.port);
        let parameters = format!("user\0{user}\0database\0postgres\0redoubt_private_login\0internal\0\0");
        client.send_bytes(&encode_startup(parameters.as_bytes()));
        let error = client.read_until_closed().pop().expect("an answer").error_text();
        assert_eq!(error, "42704 unrecognized configuration parameter \"redoubt_private_login\"");
    }
}

#[test]
fn tls_carries_a_session_on_a_branch() {
    let home = DataDir::new("branch-tls");
    let [certificate, key] = ["server.crt", "server.key"].map(|name| home.0.with_file_name(name));
    let mut openssl = Command::new(openssl_path());
    openssl.args(["req", "-new", "-x509", "-nodes", "-subj", "/CN=localhost", "-out"]).arg(&certificate);
    assert!(openssl.arg("-keyout").arg(&key).output().expect("openssl runs").status.success());
    let files =
        [format!("ssl_cert_file={}", certificate.display()), format!("ssl_key_file={}", key.display())];
    let parent = Parent::start_in(home, &["ssl=on", &files[0], &files[1]]);
    parent.create_open_branch("b");
    let login = "postgres@b sslmode=require";
    let sql = "SELECT ssl, inet_client_addr() FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    parent.expect(login, sql, "t|127.0.0.1");
    assert_eq!(parent.run_as(login, "SELECT repeat('x', 20000000)").len(), 20_000_000);
}

#[test]
fn the_parent_forwards_cancel_requests_and_ends_sessions() {
    let parent = Parent::start(&[]);
    parent.create_open_branch("b");
    let mut client = RawClient::connect(parent.server.port);
    client.send_bytes(&encode_startup(b"user\0postgres@b\0database\0postgres\0\0"));
    let key = client.read_until_ready().into_iter().find(|message| message.kind == b'K').expect("a key").body;
    let sleepers = || parent.run_as("postgres@b", COUNT_SLEEPERS);
    let start_sleeping = |client: &mut RawClient| {
        client.send(b'Q', b"SELECT pg_sleep(600)\0");
        wait_until("the statement runs", || sleepers() == "1");
    };
    let cancel = |key: &[u8]| send_cancel_request(parent.server.port, key);
    start_sleeping(&mut client);
    cancel(&[&key[..7], &[!key[7]]].concat());
    assert_eq!(sleepers(), "1");
    cancel(&key);
    let error = client.read_until_ready().into_iter().find(|message| message.kind == b'E').expect("an error");
    assert_eq!(error.error_text(), "57014 canceling statement due to user request");

    start_sleeping(&mut client);
    let pid = i32::from_be_bytes(*key.first_chunk().expect("a process ID"));
    let sql = format!("SELECT backend_type, application_name FROM pg_stat_activity WHERE pid = {pid}");
    parent.expect("postgres", &sql, "branch connection|b");
    parent.run(&format!("SELECT pg_terminate_backend({pid})"));
    expect_termination(&mut client);
    wait_until("the statement has ended", || sleepers() == "0");
}

#[test]
fn a_branch_is_reached_through_readers_and_after_a_switchover() {
    let parent = Parent::start(&[
        "--processes",
        "--readers=1",
        "--postgres-version=18",
        "redoubt.writer_lease_ms=60s",
    ]);
    parent.create_open_branch("b");
    parent.run_as("postgres@b", "CREATE TABLE t (v int)");
    let reader_port = parent.server.port + 1;
    wait_until("the reader serves", || {
        parent.try_as(&format!("postgres port={reader_port}"), "SELECT pg_is_in_recovery()").as_deref()
            == Ok("t")
    });
    parent.run_as(&format!("postgres@b port={reader_port}"), "INSERT INTO t VALUES (1)");

    let mut client = RawClient::connect(parent.server.port);
    client.send_bytes(&encode_packet(PROTOCOL_3_2, b"user\0postgres@b\0database\0postgres\0\0"));
    let key = client.read_until_ready().into_iter().find(|message| message.kind == b'K').expect("a key").body;
    assert_eq!(key.len(), 36);
    client.send(b'Q', b"SELECT pg_sleep(600)\0");
    wait_until("the statement runs", || parent.run_as("postgres@b", COUNT_SLEEPERS) == "1");
    send_cancel_request(reader_port, &key);
    assert!(client.read_until_ready().iter().any(|message| message.error_text().starts_with("57014")));

    client.query("BEGIN; INSERT INTO t VALUES (2)");
    run_redoubt(&["ctl", "failover"], &parent.server.dir).expect("a switchover");
    expect_termination(&mut client);
    parent.expect("postgres@b", "TABLE t", "1");
}

#[test]
fn clients_of_a_branch_take_no_connections_from_the_parent() {
    let parent = Parent::start(&[]);
    parent.run("CREATE USER app CONNECTION LIMIT 1");
    parent.create_open_branch("b");
    let mut session = PsqlSession::start_from_command(&mut parent.psql_as("app@b"));
    assert_eq!(session.run("SELECT 1;"), "00000");
    parent.expect("app", "SELECT 1", "1");
    parent.expect_refusal("app@b", "too many connections for role");
}
