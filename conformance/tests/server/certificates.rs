//! Certificates as OpenSSL makes them, and handshakes as its client does.

use redoubt_conformance::{Server, openssl, scratch_dir, unused_port};
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

const SETTINGS: [&str; 5] = [
    "--copies=1",
    "--postgres-version=18",
    "-cssl=on",
    "-cssl_cert_file=../server.crt",
    "-cssl_key_file=../server.key",
];

fn run(home: &Path, words: &str, input: &[u8]) -> String {
    let mut command = Command::new(openssl());
    command.args(words.split_whitespace()).current_dir(home).env("OPENSSL_CONF", "/dev/null");
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    child.stdin.take().expect("piped").write_all(input).expect("written");
    String::from_utf8_lossy(&child.wait_with_output().expect("it ends").stdout).into()
}

/// A certificate of version 1.
fn certify(home: &Path, key: &str, signature: &str) {
    std::fs::create_dir_all(home.join("data")).expect("made");
    run(
        home,
        &format!("req -new -nodes -newkey {key} -keyout server.key -out request -subj /CN=localhost"),
        b"",
    );
    let shown = run(home, &format!("x509 -req -in request -signkey server.key -text {signature}"), b"");
    assert!(shown.contains("Version: 1"), "{shown}");
    std::fs::write(home.join("server.crt"), shown).expect("written");
}

#[test]
fn a_certificate_of_version_1_with_rsa_pss_binds_the_channel_and_no_session_is_resumed() {
    let home = scratch_dir("certificate");
    certify(&home, "rsa:2048", "-sha384 -sigopt rsa_padding_mode:pss");
    let server = Server::start_with(&home.join("data"), unused_port(), &SETTINGS);
    std::fs::write(server.dir.join("pg_hba.conf"), "hostssl all all all scram-sha-256\n").expect("written");
    server.psql("ALTER ROLE postgres PASSWORD 'secret'; SELECT pg_reload_conf()");
    let login = server
        .psql_command()
        .envs([("PGPASSWORD", "secret"), ("PGCHANNELBINDING", "require")])
        .arg("-cSELECT")
        .output();
    assert!(login.as_ref().is_ok_and(|output| output.status.success()), "{login:?}");

    for version in ["tls1_2", "tls1_3"] {
        let client = format!(
            "s_client -starttls postgres -connect 127.0.0.1:{} -alpn postgresql -ign_eof",
            server.port
        );
        // The server closes the connection at this packet, after any tickets.
        let said = run(&home, &format!("{client} -{version} -sess_out session"), &[0; 8]);
        assert!(said.contains("ALPN protocol: postgresql"), "{said}");
        assert!(!home.join("session").exists(), "an expired certificate could log in with it");
    }
}

#[test]
fn a_key_that_cannot_serve_is_refused_with_the_cause() {
    let home = scratch_dir("key");
    let refusal = || Server::start_that_fails(&home.join("data"), unused_port(), &SETTINGS).stderr;
    certify(&home, "ec -pkeyopt ec_paramgen_curve:P-521", "");
    assert!(refusal().contains("P-256 or P-384"));
    run(&home, "genpkey -algorithm ed25519 -out server.key", b"");
    assert!(refusal().contains("does not belong to the certificate"));
}
