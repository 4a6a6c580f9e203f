//! Tests client authentication through psql: `pg_hba.conf`, SCRAM-SHA-256 and TLS.

use rcgen::{CertifiedKey, generate_simple_self_signed};
use redoubt_conformance::{Server, scratch_dir, unused_port};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Rules that require a password from every role except the superuser, which sets up the tests.
const HBA_RULES: &str = "\
host  all  postgres  all  trust
host  all  refused   all  reject
host  all  all       all  scram-sha-256
";

fn start(name: &str, rules: &str, arguments: &[&str]) -> Server {
    let dir = scratch_dir(name).join("data");
    let made = Server::start(&dir);
    let (port, dir) = (unused_port(), made.dir.clone());
    assert_eq!(made.stop(), Some(0));
    fs::write(dir.join("pg_hba.conf"), rules).expect("the rules can be written");
    Server::start_with(&dir, port, arguments)
}

/// Runs psql as a user with a password, and returns its output or its error.
fn log_in(server: &Server, user: &str, password: &str, more: &str, sql: &str) -> Result<String, String> {
    let mut command = Command::new("psql");
    let place = format!(
        "host=localhost hostaddr=127.0.0.1 port={} dbname=postgres user='{user}' {more}",
        server.port
    );
    command.args(["-X", "-w", "-At", "-c", sql, &place]).env("PGPASSWORD", password);
    let output = command.env("PGCONNECT_TIMEOUT", "10").output().expect("psql is installed");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim_end().to_string();
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    let errors = text(&output.stderr);
    Err(errors.split_once("FATAL:  ").map_or(errors.clone(), |(_, message)| message.to_string()))
}

#[test]
fn a_new_directory_trusts_only_its_owner() {
    let server = Server::start(&scratch_dir("fresh").join("data"));
    let rules = fs::read_to_string(server.dir.join("pg_hba.conf")).expect("the rules were made");
    let lines: Vec<Vec<&str>> = rules
        .lines()
        .filter(|line| !line.starts_with('#'))
        .map(|line| line.split_whitespace().collect())
        .collect();
    assert_eq!(
        lines,
        [
            vec!["local", "all", "all", "owner"],
            vec!["host", "all", "all", "127.0.0.1/32", "owner"],
            vec!["host", "all", "all", "::1/128", "owner"],
            vec!["host", "all", "all", "all", "scram-sha-256"],
        ]
    );
    assert_eq!(log_in(&server, "postgres", "", "", "SELECT 1"), Ok("1".into()));
    let missing = log_in(&server, "nobody", "", "", "SELECT 1");
    assert_eq!(missing, Err("role \"nobody\" does not exist".into()));
}

#[test]
fn passwords_are_verified() {
    let server = start("passwords", HBA_RULES, &[]);
    server.psql(
        "CREATE ROLE bob LOGIN PASSWORD 'secret one'; CREATE ROLE bare LOGIN; CREATE ROLE refused LOGIN PASSWORD 'x';
         CREATE ROLE late LOGIN PASSWORD 'x' VALID UNTIL '2001-01-01'; CREATE ROLE nologin PASSWORD 'x';",
    );
    let check = |user: &str, password: &str, expect: Result<&str, &str>| {
        let got = log_in(&server, user, password, "", "SELECT current_user");
        let got = got.as_ref().map(String::as_str).map_err(|error| error.lines().next().unwrap_or_default());
        assert_eq!(got, expect, "{user} with {password:?}");
    };
    check("bob", "secret one", Ok("bob"));
    let failed = |user: &str| format!("password authentication failed for user \"{user}\"");
    check("bob", "secret two", Err(&failed("bob")));
    // The error must not reveal which roles exist, or which have passwords.
    check("bare", "x", Err(&failed("bare")));
    check("ghost", "x", Err(&failed("ghost")));
    check("late", "x", Err(&failed("late")));
    check("nologin", "x", Err("role \"nologin\" is not permitted to log in"));
    let rejected = "pg_hba.conf rejects connection for host \"127.0.0.1\", user \"refused\", database \"postgres\", no encryption";
    check("refused", "x", Err(rejected));
    let silent = log_in(&server, "bob", "", "", "SELECT 1");
    assert!(silent.is_err_and(|error| error.ends_with("fe_sendauth: no password supplied")));
    server.psql("ALTER ROLE bob PASSWORD 'secret two'");
    check("bob", "secret two", Ok("bob"));
    check("bob", "secret one", Err(&failed("bob")));
    server.psql("ALTER ROLE bob PASSWORD NULL");
    check("bob", "secret two", Err(&failed("bob")));
    let log = fs::read_to_string(server.dir.with_extension("log")).expect("the log");
    assert!(log.contains("password authentication failed") && !log.contains("secret"), "{log}");
}

/// Checks that non-ASCII passwords are normalized with SASLprep. libpq authenticates with the normalized password, and
/// so must the client for foreign servers.
#[test]
fn passwords_beyond_ascii_are_normalized() {
    let server = start("saslprep", HBA_RULES, &[]);
    server.psql(&format!(
        "CREATE ROLE bob LOGIN; CREATE VIEW who AS SELECT current_user AS name; GRANT SELECT ON who TO bob;
         CREATE EXTENSION postgres_fdw;
         CREATE SERVER s FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port '{}', dbname 'postgres');
         CREATE USER MAPPING FOR postgres SERVER s OPTIONS (user 'bob', password 'none');
         CREATE FOREIGN TABLE there (name text) SERVER s OPTIONS (table_name 'who')",
        server.port
    ));
    for (set, given) in
        [("\u{2168}", "IX"), ("IX", "I\u{ad}X"), ("a\u{308}", "a\u{308}"), ("ä\u{7}", "ä\u{7}")]
    {
        server.psql(&format!(
            "ALTER ROLE bob PASSWORD '{set}'; ALTER USER MAPPING FOR postgres SERVER s OPTIONS (SET password '{given}')"
        ));
        assert_eq!(log_in(&server, "bob", given, "", "TABLE who"), Ok("bob".into()), "{set:?}");
        assert_eq!(server.psql("TABLE there"), "bob", "{set:?}");
    }
}

#[test]
fn authentication_failures_have_the_right_sqlstates() {
    use redoubt_conformance::raw_client::{RawClient, encode_message, encode_startup};
    let server = start("sqlstates", HBA_RULES, &[]);
    let open = |user: &str| {
        let mut client = RawClient::connect(server.port);
        client.send_bytes(&encode_startup(format!("user\0{user}\0database\0postgres\0\0").as_bytes()));
        client
    };
    let error = |client: &mut RawClient| client.read_until_closed().last().expect("an error").error_text();
    assert!(error(&mut open("refused")).starts_with("28000 "));
    // Send an invalid SCRAM proof: the first message, then one with the server's nonce and a proof of zeros.
    let mut client = open("ghost");
    let request = client.receive().expect("a request");
    assert_eq!((request.kind, &request.body[..]), (b'R', &b"\0\0\0\x0aSCRAM-SHA-256\0\0"[..]));
    client.send(b'p', b"SCRAM-SHA-256\0\0\0\0\x09n,,n=,r=x");
    let first = client.receive().expect("a challenge");
    let text = String::from_utf8_lossy(&first.body[4..]).into_owned();
    let nonce = text.split(',').next().expect("a nonce");
    let zeros = format!("{}=", "A".repeat(43));
    client.send(b'p', format!("c=biws,{nonce},p={zeros}").as_bytes());
    assert_eq!(error(&mut client), "28P01 password authentication failed for user \"ghost\"");
    // These messages violate the SASL protocol.
    for (bytes, expect) in [
        (encode_message(b'Q', b"SELECT 1\0"), "08P01 expected SASL response, got message type 81"),
        (
            encode_message(b'p', b"PLAIN\0\0\0\0\0"),
            "08P01 client selected an invalid SASL authentication mechanism",
        ),
        (encode_message(b'p', b"SCRAM-SHA-256\0\0\0\0\x01x"), "08P01 malformed SCRAM message"),
        (encode_message(b'p', b"SCRAM-SHA-256\0\x7f\xff\xff\xff"), "08P01 insufficient data left in message"),
        (b"p\x7f\xff\xff\xff".to_vec(), "08P01 invalid message length"),
        (encode_message(b'p', &[b'x'; 2000]), "08P01 invalid message length"),
    ] {
        let mut client = open("ghost");
        client.receive().expect("a request");
        client.send_bytes(&bytes);
        assert_eq!(error(&mut client), expect);
    }
    assert_eq!(server.psql("SELECT 1"), "1");
}

/// Creates a self-signed certificate for `localhost`.
pub fn make_certificate(dir: &Path) -> (PathBuf, PathBuf) {
    let CertifiedKey { cert, signing_key } =
        generate_simple_self_signed(["localhost".to_string()]).expect("a certificate");
    let (certificate, key) = (dir.join("server.crt"), dir.join("server.key"));
    fs::write(&certificate, cert.pem()).expect("written");
    fs::write(&key, signing_key.serialize_pem()).expect("written");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("permissions");
    (certificate, key)
}

#[test]
fn connections_are_encrypted() {
    let rules =
        "hostssl all bob all scram-sha-256\nhostnossl all plain all trust\nhost all postgres all trust\n";
    let dir = scratch_dir("tls").join("data");
    let made = Server::start(&dir);
    assert_eq!(made.stop(), Some(0));
    let (certificate, key) = make_certificate(&dir);
    fs::write(dir.join("pg_hba.conf"), rules).expect("written");
    let server = Server::start_with(&dir, unused_port(), &["-c", "ssl=on"]);
    server.psql("CREATE ROLE bob LOGIN PASSWORD 'x'; CREATE ROLE plain LOGIN");
    let seen = "SELECT ssl, version, cipher IS NOT NULL, bits FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    let verified = format!("sslmode=verify-full sslrootcert={}", certificate.display());
    let check = |user: &str, more: &str, sql: &str, expect: Result<&str, &str>| {
        let got = log_in(&server, user, "x", more, sql);
        let got = got.as_ref().map(String::as_str).map_err(|error| error.lines().next().unwrap_or_default());
        assert_eq!(got, expect, "{user} {more}");
    };
    check("bob", "sslmode=require", seen, Ok("t|TLSv1.3|t|256"));
    check("bob", &verified, seen, Ok("t|TLSv1.3|t|256"));
    check(
        "bob",
        "sslmode=require ssl_max_protocol_version=TLSv1.2",
        "SELECT version FROM pg_stat_ssl WHERE pid = pg_backend_pid()",
        Ok("TLSv1.2"),
    );
    // libpq chooses SCRAM-SHA-256-PLUS when it is offered, and here requires it.
    check("bob", "sslmode=require channel_binding=require", "SELECT 1", Ok("1"));
    check("bob", "sslmode=require channel_binding=disable", "SELECT 1", Ok("1"));
    let nowhere =
        "no pg_hba.conf entry for host \"127.0.0.1\", user \"bob\", database \"postgres\", no encryption";
    check("bob", "sslmode=disable", "SELECT 1", Err(nowhere));
    check("plain", "sslmode=disable", "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()", Ok("f"));
    let nowhere =
        "no pg_hba.conf entry for host \"127.0.0.1\", user \"plain\", database \"postgres\", SSL encryption";
    check("plain", "sslmode=require", "SELECT 1", Err(nowhere));
    check(
        "postgres",
        "sslmode=require",
        "SELECT sum(length(repeat('x', 1000))) FROM generate_series(1, 20000)",
        Ok("20000000"),
    );

    // Plaintext sent after the SSLRequest must not become part of the encrypted session.
    use redoubt_conformance::raw_client::{RawClient, encode_packet, encode_startup};
    let mut client = RawClient::connect(server.port);
    client.send_bytes(&[encode_packet(80_877_103, b""), encode_startup(b"user\0postgres\0\0")].concat());
    let error = client.read_until_closed().last().expect("an error").error_text();
    assert_eq!(error, "08P01 received unencrypted data after SSL request");

    let port = unused_port();
    assert_eq!(server.stop(), Some(0));
    fs::set_permissions(&key, fs::Permissions::from_mode(0o644)).expect("permissions");
    let exit = Server::start_expecting_failure(&dir, port, &["-c", "ssl=on"]);
    assert!(exit.stderr.contains("has group or world access"), "{exit:?}");
    fs::remove_file(&key).expect("removed");
    let exit = Server::start_expecting_failure(&dir, port, &["-c", "ssl=on"]);
    assert!(exit.stderr.contains("could not access private key file"), "{exit:?}");
}

#[test]
fn hba_rules_and_settings_are_reloaded() {
    let server = start("reload", "host all all all trust\n", &[]);
    server.psql("CREATE ROLE bob LOGIN PASSWORD 'x'");
    assert_eq!(log_in(&server, "bob", "wrong", "", "SELECT 1"), Ok("1".into()));
    let write = |name: &str, text: &str| fs::write(server.dir.join(name), text).expect("written");
    write("pg_hba.conf", HBA_RULES);
    write("postgresql.conf", "work_mem = 9MB\nport = 1\n");
    assert_eq!(log_in(&server, "bob", "wrong", "", "SELECT 1"), Ok("1".into()));
    let before = server.psql("SELECT clock_timestamp()");
    let is_reloaded = format!("SELECT pg_conf_load_time() >= '{before}'");
    assert_eq!(server.psql(&is_reloaded), "f");
    assert_eq!(server.psql("SELECT pg_reload_conf()"), "t");
    assert_eq!(server.psql(&is_reloaded), "t");
    let failed = Err("password authentication failed for user \"bob\"".to_string());
    assert_eq!(log_in(&server, "bob", "wrong", "", "SELECT 1"), failed);
    assert_eq!(server.psql("SHOW work_mem"), "9MB");
    assert_ne!(server.psql("SHOW port"), "1");
    // If the new rules are invalid, the old ones stay in effect.
    write("pg_hba.conf", "host all all all ldap\n");
    assert_eq!(server.psql("SELECT pg_reload_conf()"), "t");
    assert_eq!(log_in(&server, "bob", "wrong", "", "SELECT 1"), failed);
    write("pg_hba.conf", "host all all all trust\n");
    let sent = Command::new("kill").args(["-HUP", &server.pid().to_string()]).status().expect("kill runs");
    assert!(sent.success());
    while log_in(&server, "bob", "wrong", "", "SELECT 1").is_err() {}
    let denied = log_in(&server, "bob", "x", "", "SELECT pg_reload_conf()");
    assert!(denied.is_err_and(|error| error.contains("permission denied for function pg_reload_conf")));
}

#[test]
fn md5_accepts_either_kind_of_stored_password() {
    let rules = "host all postgres all trust\nhost all strict all scram-sha-256\nhost all all all md5\n";
    let server = start("md5", rules, &[]);
    server.psql(
        "CREATE ROLE newer LOGIN PASSWORD 'x'; SET password_encryption = md5; CREATE ROLE older LOGIN PASSWORD 'x';
         CREATE ROLE strict LOGIN PASSWORD 'x'; CREATE ROLE late LOGIN PASSWORD 'x' VALID UNTIL '2001-01-01'",
    );
    assert_eq!(
        server.psql("SELECT rolname FROM pg_authid WHERE rolpassword = 'md5' || md5('xolder')"),
        "older"
    );
    for user in ["newer", "older"] {
        assert_eq!(log_in(&server, user, "x", "", "SELECT current_user").as_deref(), Ok(user));
    }
    for (user, password) in [("newer", "y"), ("older", "y"), ("strict", "x"), ("late", "x"), ("ghost", "x")] {
        let refused = log_in(&server, user, password, "", "SELECT 1").expect_err(user);
        assert!(refused.starts_with("password authentication failed"), "{user}: {refused}");
    }
}

#[test]
fn system_user_names_the_method_and_the_login() {
    let dir = scratch_dir("system_user").join("data");
    let start = || Server::start_with(&dir, unused_port(), &["--postgres-version", "18"]);
    let made = start();
    made.psql("CREATE ROLE alice LOGIN SUPERUSER PASSWORD 'x'");
    assert_eq!(made.stop(), Some(0));
    fs::write(dir.join("pg_hba.conf"), "host all postgres all trust\nhost all all all scram-sha-256\n")
        .expect("the rules can be written");
    let server = start();
    let shown = log_in(&server, "alice", "x", "", "SET SESSION AUTHORIZATION postgres; SELECT system_user");
    assert_eq!(shown.as_deref(), Ok("SET\nscram-sha-256:alice"));
}

/// Checks that each TLS record fits into one read by libpq. With a longer record, libpq 15 would poll its socket while
/// the rest of the record is already in OpenSSL's buffer.
#[test]
fn tls_records_fit_into_one_read_of_libpq() {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    /// The bytes that TLS 1.3 adds to each record, for the content type and the authentication tag.
    const RECORD_OVERHEAD_BYTES: usize = 17;
    let dir = Server::start(&scratch_dir("tls-records").join("data")).kill();
    make_certificate(&dir);
    let server = Server::start_with(&dir, unused_port(), &["-c", "ssl=on"]);
    let (relay, port) = (TcpListener::bind("127.0.0.1:0").expect("a port"), server.port);
    let through =
        format!("sslmode=require gssencmode=disable port={}", relay.local_addr().expect("bound").port());
    let relaying = std::thread::spawn(move || {
        let client = relay.accept().expect("psql connects").0;
        let server = TcpStream::connect(("127.0.0.1", port)).expect("the server listens");
        let (mut sent, mut piece) = (Vec::new(), [0; 4096]);
        std::thread::scope(|scope| {
            scope.spawn(|| std::io::copy(&mut &client, &mut &server));
            while let Ok(length @ 1..) = (&server).read(&mut piece) {
                sent.extend_from_slice(&piece[..length]);
                let _gone = (&client).write_all(&piece[..length]);
            }
        });
        sent
    });
    let result = log_in(&server, "postgres", "", &through, "SELECT repeat('x', 100000)");
    assert_eq!(result.map(|text| text.len()), Ok(100_000));
    let sent = relaying.join().expect("the relay ends");
    let mut records = sent.strip_prefix(b"S").expect("TLS is accepted");
    while let [_, _, _, high, low, rest @ ..] = records {
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        assert!(length <= 8192 + RECORD_OVERHEAD_BYTES, "a record of {length} bytes");
        records = &rest[length..];
    }
}

#[test]
fn every_form_of_hba_rule_is_enforced() {
    let server = start("forms", HBA_RULES, &[]);
    let users = [
        "here",
        "near",
        "named",
        "elsewhere",
        "member",
        "listed",
        "a #b",
        "clear",
        "same",
        "physical",
        "gss",
    ];
    server.psql(&users.map(|user| format!("CREATE ROLE \"{user}\" LOGIN PASSWORD 'pw';")).concat());
    server.psql(
        "CREATE ROLE team ROLE member; CREATE ROLE staff ROLE team; GRANT postgres TO same; CREATE ROLE boss SUPERUSER LOGIN",
    );
    let dir = server.kill();
    let rules = r#"host all postgres all trust
        host all here samehost trust
        host all near samenet trust # a comment
        hostnogssenc all named LOCALHOST trust
        host all elsewhere .invalid trust
        host all +staff all trust
        host template1, postgres @users,"a #b" \
            127.0.0.0 255.0.0.0 trust
        host all clear all password
        host samerole all all trust
        host replication physical all trust
        hostgssenc all gss all trust
        # continued \
        host all boss all trust
        host all "all" all trust
        local all all peer map=anybody"#;
    for (name, text) in [
        ("pg_hba.conf", rules),
        ("users", "x # y\n@more"),
        ("more", "z, listed"),
        ("pg_ident.conf", "anybody /. here"),
    ] {
        fs::write(dir.join(name), text).expect("the file can be written");
    }
    let server = Server::start(&dir);
    let is_refused = |user: &&str| log_in(&server, user, "pw", "", "SELECT").is_err();
    assert_eq!(
        Vec::from_iter(users.into_iter().chain(["boss"]).filter(is_refused)),
        ["elsewhere", "physical", "gss", "boss"]
    );
    assert!(log_in(&server, "clear", "wrong", "", "SELECT").is_err());
    let socket = format!(
        "hostaddr='' host={}",
        server.psql("SELECT split_part(current_setting('unix_socket_directories'), ',', 1)")
    );
    assert_eq!(log_in(&server, "here", "", &socket, "SELECT inet_client_addr() IS NULL"), Ok("t".into()));
    assert_eq!(
        log_in(&server, "near", "", &socket, "SELECT"),
        Err("Peer authentication failed for user \"near\"".into())
    );
    let shown =
        server.psql("SELECT database, user_name, netmask FROM pg_hba_file_rules WHERE line_number = 7");
    assert_eq!(shown, r#"{template1,postgres}|{x,z,listed,"a #b"}|255.0.0.0"#);
}
