//! Tests TLS after the handshake against OpenSSL, Go and Java clients, with both Redoubt's record layer and that of
//! rustls.

use crate::authentication::make_certificate;
use redoubt_conformance::raw_client::{encode_message, encode_packet, encode_startup};
use redoubt_conformance::{
    CIPHER_SUITES, Server, openssl_path, project_path, report_skipped, scratch_dir, unused_port,
};
use std::io::{Read, Write};
use std::process::{Command, Stdio};

const STARTUP_PARAMETERS: &[u8] = b"user\0postgres\0\0";
const CANCEL_REQUEST_CODE: u32 = 80_877_102;

fn start() -> Server {
    let dir = scratch_dir("tls");
    make_certificate(&dir);
    let arguments =
        ["--copies=1", "-cssl=on", "-cssl_cert_file=../server.crt", "-cssl_key_file=../server.key"];
    std::fs::create_dir(dir.join("data")).expect("made");
    Server::start_with(&dir.join("data"), unused_port(), &arguments)
}

fn use_rustls(server: &Server) {
    server.psql("ALTER SYSTEM SET redoubt.movable_tls = off");
    server.psql("SELECT pg_reload_conf()");
    assert_eq!(server.psql("SHOW redoubt.movable_tls"), "off");
}

/// Returns the output of `openssl s_client` until the connection ends: the server's data, and a line for each TLS
/// message. The client's stdin stays open, so that it does not close the connection itself.
fn s_client_transcript(server: &Server, options: &str, input: &[u8]) -> String {
    let words =
        format!("s_client -starttls postgres -connect 127.0.0.1:{} -msg -quiet {options}", server.port);
    let mut command = Command::new(openssl_path());
    command.args(words.split_whitespace()).env("OPENSSL_CONF", "/dev/null");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let (mut child, mut printed) = (command.spawn().expect("it starts"), Vec::new());
    child.stdin.as_mut().expect("piped").write_all(input).expect("written");
    child.stdout.as_mut().expect("piped").read_to_end(&mut printed).expect("read");
    child.wait().expect("it ends");
    String::from_utf8_lossy(&printed).into()
}

#[track_caller]
fn assert_last_alert(transcript: &str, expect: &str) {
    let alert = transcript.lines().rfind(|line| line.contains("<<< ") && line.contains("Alert"));
    assert!(
        alert.is_some_and(|line| line.ends_with(expect)),
        "{alert:?} is not {expect}: {transcript:.9000}"
    );
}

fn check_with_openssl(server: &Server) {
    let session = |rest: &[u8]| [&encode_startup(STARTUP_PARAMETERS), rest].concat();
    let query = [
        encode_message(b'Q', b"SELECT repeat('ab', 20000) || upper('answered')\0"),
        encode_message(b'X', b""),
    ];
    for cipher in CIPHER_SUITES {
        let printed = s_client_transcript(server, cipher, &session(&query.concat()));
        assert!(printed.contains("ANSWERED"), "{cipher}: {printed:.9000}");
        assert_last_alert(&printed, "warning close_notify");
    }
    let endings = [
        (
            session(&encode_message(b'Q', b"SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(600)\0")),
            "57P01",
        ),
        (session(&encode_message(b'Q', b"SET idle_session_timeout = 1\0")), "57P05"),
        (session(&encode_message(b'?', b"")), "08P01"),
        (encode_startup(b"user\0nobody\0database\0postgres\0\0"), "28000"),
        (encode_packet(CANCEL_REQUEST_CODE, &[0; 8]), "Finished"),
    ];
    for (input, expect) in endings {
        for version in ["-tls1_2", "-tls1_3"] {
            let printed = s_client_transcript(server, version, &input);
            assert!(printed.contains(expect), "{printed}");
            assert_last_alert(&printed, "warning close_notify");
        }
    }
    // `R` requests a renegotiation. OpenSSL exits when the server declines it.
    assert_last_alert(
        &s_client_transcript(server, "-tls1_2 -no_ign_eof", b"R\n"),
        "warning no_renegotiation",
    );
}

#[test]
fn every_disconnect_sends_close_notify_and_renegotiation_gets_a_warning() {
    let server = start();
    check_with_openssl(&server);
    use_rustls(&server);
    check_with_openssl(&server);
}

#[track_caller]
fn run_client(server: &Server, program: &str) {
    let mut run = Command::new(project_path("conformance/clients/run"));
    run.arg(program).env_remove("REDOUBT_BIN").env("PGPORT", server.port.to_string());
    let output = run.output().expect("it starts");
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
}

fn has_tools(tools: &[&str]) -> bool {
    tools.iter().all(|tool| Command::new(tool).arg("--version").output().is_ok())
}

#[test]
fn a_go_client_reads_to_a_clean_eof_with_every_cipher() {
    if !has_tools(&["apt-get"]) {
        return report_skipped("Go's TLS", "it needs apt");
    }
    let server = start();
    run_client(&server, "go/tls_records.go");
    use_rustls(&server);
    run_client(&server, "go/tls_records.go");
}

/// Checks that a Java client can request hundreds of TLS key updates in a row. This works only with Redoubt's record
/// layer, because rustls allows only 32.
#[test]
fn java_may_request_hundreds_of_consecutive_key_updates() {
    if !has_tools(&["javac", "apt-get"]) {
        return report_skipped("Java's TLS", "it needs a JDK and apt");
    }
    run_client(&start(), "java/tls_key_updates.java");
}
