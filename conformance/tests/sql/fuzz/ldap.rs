//! Fuzzes the responses of an LDAP server. The login must either succeed or be rejected.

use super::{Fuzzer, MUTATIONS_PER_SAMPLE};
use redoubt_conformance::raw_client::{RawClient, encode_startup};
use std::io::Write;
use std::net::{Shutdown, TcpListener};

#[test]
fn login_handles_malformed_ldap_responses() {
    let directory = TcpListener::bind("127.0.0.1:0").expect("a port");
    let rules = format!(
        "host all postgres all trust\nhost all all all ldap ldapserver=127.0.0.1 ldapport={} ldapbasedn=\"o=shop\"\n",
        directory.local_addr().expect("its address").port()
    );
    Fuzzer::run("fuzz-ldap", |fuzzer| {
        std::fs::write(fuzzer.server.dir.join("pg_hba.conf"), &rules).expect("written");
        fuzzer.server.psql("DROP USER IF EXISTS ann; CREATE USER ann; SELECT pg_reload_conf()");
        let port = fuzzer.server.port;
        assert_eq!(log_in(port, &directory, &encode_responses(&mut |content| content)), Ok(()));
        for _ in 0..5 * MUTATIONS_PER_SAMPLE {
            // Corrupt one element, while the enclosing elements keep correct lengths.
            let (chosen, mut numbers) = (fuzzer.random_below(RESPONSE_ELEMENT_COUNT), 0..);
            let bytes = encode_responses(&mut |element| match numbers.next() == Some(chosen) {
                true => fuzzer.mutate_bytes(&element),
                false => element,
            });
            if let Some(error) =
                log_in(port, &directory, &bytes).err().filter(|error| !error.starts_with("28"))
            {
                fuzzer.failures.insert(error, bytes.escape_ascii().to_string());
            }
        }
    });
}

/// The number of elements in the output of [`encode_responses`].
const RESPONSE_ELEMENT_COUNT: usize = 37;

/// Encodes the responses to an anonymous bind, a search and the user's bind (RFC 4511). Each element is passed through
/// `change`.
fn encode_responses(change: &mut dyn FnMut(Vec<u8>) -> Vec<u8>) -> Vec<u8> {
    let mut count = 0;
    let mut element = |tag: u8, content: &[u8]| {
        count += 1;
        change([&[tag, 0x82][..], &(content.len() as u16).to_be_bytes(), content].concat())
    };
    let mut success = |tag| {
        let fields = [element(0x0A, &[0]), element(4, b""), element(4, b"fine")].concat();
        element(tag, &fields)
    };
    let [anonymous, done, bound] = [0x61, 0x65, 0x61].map(&mut success);
    let value = element(4, b"ann");
    let attribute = [element(4, b"uid"), element(0x31, &value)].concat();
    let attribute = element(0x30, &attribute);
    let entry = [element(4, b"uid=ann,o=shop"), element(0x30, &attribute)].concat();
    let (entry, elsewhere) = (element(0x64, &entry), element(4, b"ldap:///o=other"));
    let reference = element(0x73, &elsewhere);
    // The paged results control, indicating that no more pages follow.
    let page = [element(2, &[0]), element(4, b"")].concat();
    let page = element(0x30, &page);
    let control = [element(4, b"1.2.840.113556.1.4.319"), element(4, &page)].concat();
    let done = [
        done,
        [0xA0, 0x82].into(),
        ((control.len() + 4) as u16).to_be_bytes().into(),
        element(0x30, &control),
    ]
    .concat();
    let messages =
        [(1, anonymous), (2, reference), (2, entry), (2, done), (3, bound)].map(|(id, operation)| {
            let id = element(2, &[id]);
            element(0x30, &[id, operation].concat())
        });
    assert_eq!(count, RESPONSE_ELEMENT_COUNT);
    messages.concat()
}

fn log_in(port: u16, directory: &TcpListener, answers: &[u8]) -> Result<(), String> {
    let mut client = RawClient::connect(port);
    client.send_bytes(&encode_startup(b"user\0ann\0database\0postgres\0\0"));
    assert_eq!(client.receive().map(|request| request.kind), Some(b'R'));
    client.send(b'p', b"sesame\0");
    let (mut socket, _) = directory.accept().expect("the server asks");
    let _may_have_left = socket.write_all(answers).and_then(|()| socket.shutdown(Shutdown::Write));
    match client.read_until_ready().last() {
        Some(last) if last.kind == b'Z' => Ok(()),
        Some(last) if last.kind == b'E' => Err(last.error_text()),
        _ => Err("the login has ended without a word".into()),
    }
}
