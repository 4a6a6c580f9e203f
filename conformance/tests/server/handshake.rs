//! Tests protocol version negotiation, and direct TLS without an SSLRequest.

use crate::authentication::make_certificate;
use redoubt_conformance::raw_client::{Message, RawClient, encode_packet};
use redoubt_conformance::{Server, Suite, scratch_dir, unused_port};

const CANCEL_REQUEST_CODE: u32 = 80_877_102;

fn start(version: &str) -> Server {
    let dir = scratch_dir("handshake");
    let (certificate, key) = make_certificate(&dir);
    let certificate = format!("ssl_cert_file={}", certificate.display());
    let key = format!("ssl_key_file={}", key.display());
    let arguments = ["--postgres-version", version, "-c", "ssl=on", "-c", &certificate, "-c", &key];
    Server::start_with(&dir.join("data"), unused_port(), &arguments)
}

fn connect(server: &Server, minor: u32, options: &str) -> (RawClient, Vec<Message>) {
    let mut client = RawClient::connect(server.port);
    client.send_bytes(&encode_packet(3 << 16 | minor, format!("user\0postgres\0{options}\0").as_bytes()));
    let greeting = client.read_until_ready();
    (client, greeting)
}

fn first_message_body(messages: &[Message], kind: u8) -> &[u8] {
    messages.iter().find(|message| message.kind == kind).map_or(&[], |message| &message.body)
}

#[test]
fn unsupported_protocol_versions_and_options_are_reported_to_the_client() {
    let (old, new) = (start("15"), start("18"));
    let check = |server: &Server, minor, options, negotiation: &[u8], secret_bytes: usize| {
        let (_, greeting) = connect(server, minor, options);
        assert_eq!(
            (first_message_body(&greeting, b'v'), first_message_body(&greeting, b'K').len()),
            (negotiation, 4 + secret_bytes)
        );
    };
    check(&old, 0, "", b"", 4);
    check(&old, 2, "", b"\0\x03\0\0\0\0\0\0", 4);
    check(&new, 0, "", b"", 4);
    check(&new, 2, "", b"", 32);
    check(&new, 9999, "", b"\0\x03\0\x02\0\0\0\0", 32);
    check(&new, 0, "_pq_.x\0y\0", b"\0\x03\0\0\0\0\0\x01_pq_.x\0", 4);
}

#[test]
fn a_cancel_request_needs_the_whole_secret_key() {
    let server = start("18");
    let (mut client, greeting) = connect(&server, 2, "");
    let (key, mut holder) = (first_message_body(&greeting, b'K'), RawClient::open_session(server.port));
    let wrong = [&key[..35], &[!key[35]]].concat();
    for (sent, cancels) in [(&key[..8], false), (&wrong[..], false), (key, true)] {
        holder.query("SELECT pg_advisory_lock(1)");
        client.send(b'Q', b"DO 'BEGIN RAISE NOTICE ''begun''; PERFORM pg_advisory_xact_lock(1); END'\0");
        client.receive();
        let mut request = RawClient::connect(server.port);
        request.send_bytes(&encode_packet(CANCEL_REQUEST_CODE, sent));
        request.read_until_closed();
        if !cancels {
            holder.query("SELECT pg_advisory_unlock(1)");
        }
        assert_eq!(client.read_until_ready()[0].error_field(b'C').as_deref() == Some("57014"), cancels);
    }
}

#[test]
fn psql_connects_with_the_methods_that_the_server_version_supports() {
    let Some(suite) = Suite::for_major_or_skip(18, "direct TLS") else { return };
    let (old, new) = (start("15"), start("18"));
    let check = |server: &Server, options: &str, expect: &str| {
        let address = format!("host=127.0.0.1 port={} user=postgres sslmode=require {options}", server.port);
        let query = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
        let output =
            suite.program_command("psql").args(["-XAtc", query, &address]).output().expect("psql runs");
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), expect, "{options}: {output:?}");
    };
    check(&new, "", "t");
    check(&new, "sslnegotiation=direct min_protocol_version=3.2", "t");
    check(&old, "max_protocol_version=latest", "t");
    check(&old, "min_protocol_version=3.2", "");
    check(&old, "sslnegotiation=direct", "");
}
