//! Tests the authentication method `ldap` against Debian's slapd on the loopback interface.

use super::logins::{certificate_params, create_authority, issue_certificate};
use super::*;
use redoubt_conformance::Daemon;
use redoubt_conformance::raw_client::{RawClient, encode_startup};
use serde_json::json;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;

const AUTH_FAILED_MESSAGE: &str = "LDAP authentication failed for user";
const SIMPLE_BIND_OPTIONS: &str = r#"ldapprefix="uid=" ldapsuffix=",ou=staff,o=shop""#;
const SEARCH_BIND_OPTIONS: &str = r#"ldapbasedn="o=shop" ldapbinddn="cn=reader,o=shop" ldapbindpasswd=reads"#;
const USER_ANN_IDENTITY: &str = "ldap:uid=ann,ou=staff,o=shop";
/// The name of each entry below `o=shop`, and its `uid`.
const DIRECTORY_ENTRIES: [[&str; 2]; 5] = [
    ["uid=ann,ou=staff", "ann"],
    [r"uid=Doe\, J (hr),ou=staff", "Doe, J (hr)"],
    ["uid=twin,ou=staff", "twin"],
    ["uid=twin,ou=guests,ou=staff", "twin"],
    ["uid=roleless,ou=staff", "roleless"],
];

struct Servers {
    _slapd: Daemon,
    redoubt: Server,
    plain_port: u16,
    tls_port: u16,
    console_url: String,
}

impl Servers {
    fn start() -> Servers {
        let (dir, [port, plain_port, tls_port, console]) =
            (scratch_dir("ldap").join("data"), [(); 4].map(|()| unused_port()));
        let console_url = format!("127.0.0.1:{console}");
        let mut command = Server::command(
            &dir,
            port,
            &["--postgres-version=18", &format!("-credoubt.console_address={console_url}")],
        );
        command.env("LDAPTLS_CACERT", dir.join("root.crt"));
        let (redoubt, ours) = (Server::start_from_command(command, &dir, port), create_authority());
        redoubt.psql(
            r#"CREATE USER ann PASSWORD 'local' VALID UNTIL '2001-01-01'; CREATE USER "Doe, J (hr)"; CREATE USER twin;
               CREATE USER "an*"; CREATE USER "twin,ou=guests"; CREATE USER "uid=ann,ou=staff,o=shop""#,
        );
        issue_certificate(&redoubt, "slapd", certificate_params("directory"), &ours);
        // Like Active Directory, this server treats a name without a password as an anonymous bind.
        let configuration = format!(
            "include {}/etc/ldap/schema/core.schema\nallow bind_anon_dn\nTLSCertificateFile slapd.crt\nTLSCertificateKeyFile slapd.key\n\
             database ldif\ndirectory entries\nsuffix o=shop\nrootdn cn=reader,o=shop\nrootpw reads\naccess to * by * auth\n",
            Daemon::install_dir("slapd").display()
        );
        let units = "dn: o=shop\nobjectClass: organization\no: shop\n\n\
                     dn: ou=staff,o=shop\nobjectClass: organizationalUnit\nou: staff\n\n\
                     dn: ou=guests,ou=staff,o=shop\nobjectClass: organizationalUnit\nou: guests\n\n";
        let people = DIRECTORY_ENTRIES.map(|[name, uid]| {
            format!(
                "dn: {name},o=shop\nobjectClass: person\nobjectClass: uidObject\nuid: {uid}\ncn: {uid}\nsn: of {uid}\n\
                 seeAlso: cn=db users,o=shop\nuserPassword: sesame\nuserPassword:: c+lzYW1l\n\n"
            )
        });
        for (name, text) in [
            ("root.crt", ours.pem()),
            ("slapd.conf", configuration),
            ("all.ldif", units.to_owned() + &people.concat()),
        ] {
            fs::write(dir.join(name), text).unwrap();
        }
        fs::create_dir(dir.join("entries")).unwrap();
        assert_eq!(
            combined_output(Daemon::command("slapd").current_dir(&dir).args([
                "-Tadd",
                "-fslapd.conf",
                "-lall.ldif"
            ])),
            ""
        );
        let addresses = format!("ldap://127.0.0.1:{plain_port} ldaps://127.0.0.1:{tls_port}");
        let _slapd = Daemon::start(
            Daemon::command("slapd").current_dir(&dir).args(["-d0", "-fslapd.conf", "-h", &addresses]),
            tls_port,
        );
        Servers { _slapd, redoubt, plain_port, tls_port, console_url }
    }

    fn set_options(&self, options: &str) {
        set_hba_rules(
            &self.redoubt,
            &format!("host all all all ldap ldapserver=127.0.0.1 ldapport={} {options}", self.plain_port),
        );
    }

    fn log_in(&self, user: &str, password: &str) -> String {
        let place = format!(
            "host=127.0.0.1 port={} dbname=postgres user='{user}' password={password}",
            self.redoubt.port
        );
        combined_output(Command::new("psql").args(["-XwAtc", "SELECT system_user", &place]))
    }

    fn console_request(&self, ticket: &str, body: Value) -> Result<Value, String> {
        let [origin, bearer] =
            [format!("Origin: http://{}", self.console_url), format!("Authorization: Bearer {ticket}")];
        curl(
            &format!("http://{}/api", self.console_url),
            &["-H", &origin, "-H", &bearer, "-d", &body.to_string()],
        )
    }
}

#[test]
fn passwords_are_checked_against_an_ldap_server() {
    let servers = Servers::start();
    let url = |rest: &str| url_options(&servers, rest);
    for (options, user, password, expected) in [
        (SIMPLE_BIND_OPTIONS, "ann", "sesame", USER_ANN_IDENTITY),
        (SIMPLE_BIND_OPTIONS, "ann", "local", AUTH_FAILED_MESSAGE),
        (SIMPLE_BIND_OPTIONS, "Doe, J (hr)", "sesame", "ldap:uid=Doe"),
        (SIMPLE_BIND_OPTIONS, "twin,ou=guests", "sesame", AUTH_FAILED_MESSAGE),
        ("ldapsuffix=@shop", "ann+db", "sesame", AUTH_FAILED_MESSAGE),
        (r#"ldapprefix="""#, "uid=ann,ou=staff,o=shop", "sesame", USER_ANN_IDENTITY),
        (r#"ldapsuffix=",ou=staff,o=shop""#, "uid=twin,ou=guests", "sesame", AUTH_FAILED_MESSAGE),
        (r#"ldapsuffix=",ou=staff,o=shop""#, "uid=Doe, J (hr)", "sesame", "does not exist"),
        (SIMPLE_BIND_OPTIONS, "roleless", "sesame", "role \"roleless\" does not exist"),
        (SEARCH_BIND_OPTIONS, "ann", "sesame", USER_ANN_IDENTITY),
        (SEARCH_BIND_OPTIONS, "ann", "reads", AUTH_FAILED_MESSAGE),
        (SEARCH_BIND_OPTIONS, "Doe, J (hr)", "sesame", "ldap:uid=Doe"),
        (SEARCH_BIND_OPTIONS, "an*", "sesame", AUTH_FAILED_MESSAGE),
        (SEARCH_BIND_OPTIONS, "twin", "sesame", AUTH_FAILED_MESSAGE),
        (&format!("{SEARCH_BIND_OPTIONS} ldapbindpasswd=wrong"), "ann", "sesame", AUTH_FAILED_MESSAGE),
        (&format!("{SEARCH_BIND_OPTIONS} ldapsearchattribute=sn"), "ann", "sesame", AUTH_FAILED_MESSAGE),
        (
            &search_filter_options(r"(&(seeAlso=cn=db users,o=shop)(cn=*)(|(cn=x)(sn=\6ff*$username)))"),
            "ann",
            "sesame",
            USER_ANN_IDENTITY,
        ),
        (
            &search_filter_options("(&(uid=$username)(!(ou:dn:=guests)))"),
            "twin",
            "sesame",
            "ldap:uid=twin,ou=staff",
        ),
        (&url("o=shop?cn?sub"), "ann", "sesame", USER_ANN_IDENTITY),
        (&url("o=shop?cn?SUB??x-optional"), "ann", "sesame", USER_ANN_IDENTITY),
        (&url("ou=staff,o=shop?cn?children"), "ann", "sesame", USER_ANN_IDENTITY),
        (&search_filter_options(r"(&(uid=$username)(!(cn=\(\*\))))"), "ann", "sesame", USER_ANN_IDENTITY),
        (&url("o=shop?cn?one"), "ann", "sesame", AUTH_FAILED_MESSAGE),
        (&url("ou=staff,o=shop??one?(sn=of%20$username)"), "ann", "sesame", USER_ANN_IDENTITY),
    ] {
        servers.set_options(options);
        assert_contains(&format!("{options}: {}", servers.log_in(user, password)), expected);
    }
    let log = Server::read_log(&servers.redoubt.dir);
    assert!(log.contains("the user is not unique") && !log.contains("sesame"), "{log}");
    assert_contains(&log, "ann+db@shop");

    check_latin1_passwords(&servers);
    check_console_login(&servers);
    check_invalid_options(&servers);
}

/// Returns the options for a search and bind with the given search filter.
fn search_filter_options(text: &str) -> String {
    format!("{SEARCH_BIND_OPTIONS} ldapsearchfilter=\"{text}\"")
}

/// Returns the options for a search and bind with an LDAPS URL that ends in `rest`.
fn url_options(servers: &Servers, rest: &str) -> String {
    format!("{SEARCH_BIND_OPTIONS} ldapurl=\"ldaps://127.0.0.1:{}/{rest}\"", servers.tls_port)
}

/// Checks that a password that is not valid UTF-8 reaches the LDAP server unchanged.
fn check_latin1_passwords(servers: &Servers) {
    // Every user's second password is in Latin-1.
    servers.set_options(SIMPLE_BIND_OPTIONS);
    for (password, answer) in [(&b"s\xe9same\0"[..], b'Z'), (b"s\xe8same\0", b'E'), (b"sesame\0\0", b'E')] {
        let mut client = RawClient::connect(servers.redoubt.port);
        client.send_bytes(&encode_startup(b"user\0ann\0database\0postgres\0\0"));
        client.receive();
        client.send(b'p', password);
        assert_eq!(
            client.read_until_ready().last().map(|message| message.kind),
            Some(answer),
            "{password:?}"
        );
    }
}

/// Checks that the console rejects empty and wrong passwords, and ends a login when the LDAP options change.
fn check_console_login(servers: &Servers) {
    // Use the console, because psql does not send an empty password.
    let log_in = |password| {
        servers.console_request(
            "none",
            json!({ "ask": "log_in", "user": "ann", "password": password, "database": "postgres" }),
        )
    };
    assert_contains(&log_in("").unwrap_err(), "empty password");
    assert_contains(&log_in("\0").unwrap_err(), "empty password");
    assert_contains(&log_in("local").unwrap_err(), AUTH_FAILED_MESSAGE);
    let ticket = log_in("sesame").unwrap();
    let about = || servers.console_request(ticket.as_str().unwrap(), json!({ "ask": "about" }));
    about().unwrap();
    servers.set_options(&search_filter_options("(&(uid=$username)(sn=admin))"));
    assert_contains(&about().unwrap_err(), "have changed since the login");
}

/// Checks that `pg_hba_file_rules` reports invalid LDAP options.
fn check_invalid_options(servers: &Servers) {
    for (options, error) in [
        ("", "requires argument \"ldapbasedn\""),
        ("ldapprefix=a ldapbasedn=b", "cannot mix"),
        ("ldapprefix=a ldapport=x", "invalid LDAP port"),
        ("ldapprefix=a ldaptls=yes", "invalid ldaptls"),
        (&url_options(servers, "o=shop????!x-critical"), "could not parse LDAP URL"),
        ("ldapprefx=a", "unrecognized"),
        (&search_filter_options("(&(uid=$username)"), "invalid LDAP search filter"),
    ] {
        servers.set_options(options);
        assert_contains(&servers.redoubt.psql("SELECT error FROM pg_hba_file_rules"), error);
    }
}

#[test]
fn certificates_are_verified_and_broken_servers_are_skipped() {
    let servers = Servers::start();
    let with = |options: &str| {
        servers.set_options(&format!("{SIMPLE_BIND_OPTIONS} {options}"));
        servers.log_in("ann", "sesame")
    };
    let encryptions = ["ldaptls=1".into(), format!("ldapscheme=ldaps ldapport={}", servers.tls_port)];
    for options in &encryptions {
        assert_eq!(with(options), USER_ANN_IDENTITY);
        assert_contains(&with(&format!("{options} ldapserver=localhost")), AUTH_FAILED_MESSAGE);
    }
    fs::write(servers.redoubt.dir.join("root.crt"), create_authority().pem()).unwrap();
    encryptions.iter().for_each(|options| assert_contains(&with(options), AUTH_FAILED_MESSAGE));

    let broken = TcpListener::bind("127.0.0.1:0").unwrap();
    let both = format!("ldapserver=\"{} 127.0.0.1\"", broken.local_addr().unwrap());
    // The broken server sends nothing, another protocol, an empty message, and a response without a result.
    for answer in [&b""[..], b"HTTP/1.1 400\r\n", b"\x30\0", b"\x30\x05\x02\x01\x01\x61\0"] {
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut socket, _) = broken.accept().unwrap();
                socket.read(&mut [0; 256]).and_then(|_| socket.write_all(answer)).unwrap();
            });
            assert_eq!(with(&both), USER_ANN_IDENTITY);
        });
    }
    // Now the broken server hangs.
    servers.redoubt.psql("ALTER SYSTEM SET authentication_timeout = 15");
    assert_eq!(with(&both), USER_ANN_IDENTITY);
}

#[test]
fn a_slow_ldap_server_may_use_more_than_half_of_authentication_timeout() {
    let (server, directory) =
        (start(&["authentication_timeout=20"]), TcpListener::bind("127.0.0.1:0").unwrap());
    server.psql("CREATE USER ann");
    let port = directory.local_addr().unwrap().port();
    set_hba_rules(
        &server,
        &format!("host all all all ldap ldapserver=127.0.0.1 ldapport={port} {SIMPLE_BIND_OPTIONS}"),
    );
    let mut client = RawClient::connect(server.port);
    client.send_bytes(&encode_startup(b"user\0ann\0database\0postgres\0\0"));
    client.receive();
    client.send(b'p', b"sesame\0");
    // This delay is what the test is about: a user takes this long to confirm the login, and the server must not
    // disconnect meanwhile.
    let (mut socket, _) = directory.accept().unwrap();
    socket.set_read_timeout(Some(std::time::Duration::from_secs(11))).unwrap();
    assert!(socket.read_to_end(&mut Vec::new()).is_err());
    socket.write_all(b"\x30\x0c\x02\x01\x01\x61\x07\x0a\x01\0\x04\0\x04\0").unwrap();
    assert_eq!(client.read_until_ready().last().map(|message| message.kind), Some(b'Z'));
    let mut rest = Vec::new();
    socket.read_to_end(&mut rest).unwrap();
    assert_eq!(rest, b"\x30\x05\x02\x01\x02\x42\0", "an UnbindRequest");
}
