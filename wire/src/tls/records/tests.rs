use super::*;
use AlertDescription::{IllegalParameter, NoRenegotiation, RecordOverflow, UnexpectedMessage};
use ContentType::{Alert, ApplicationData, Handshake};
use rustls::crypto::ring::cipher_suite::{
    TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 as TLS12, TLS13_AES_128_GCM_SHA256 as TLS13,
};

/// Two ends that have exchanged so many records.
fn pair(suite: SupportedCipherSuite, sequence: u64) -> [Records; 2] {
    let keys = |byte: u8| {
        let (key, iv, secret) = ([byte; 16], [byte; 12], vec![byte; suite.tls13().map_or(0, |_| 32)]);
        let keys = serde_json::json!({ "key": key, "iv": iv, "secret": secret, "sequence": sequence });
        serde_json::from_value(keys).expect("keys")
    };
    [1, 2].map(|end| Records::resume(MovedTls::new(suite, keys(end), keys(3 - end))).expect("they fit"))
}

fn moved(records: Records) -> Records {
    let json = serde_json::to_vec(&records.suspend().expect("it can move")).expect("JSON");
    Records::resume(serde_json::from_slice(&json).expect("the same")).expect("resumed")
}

fn receive(records: &mut Records, bytes: &[u8], room: usize) -> Vec<u8> {
    records.room().extend_from_slice(bytes);
    let mut space = vec![0; room];
    let mut output = ReadBuf::new(&mut space);
    let _kept_in_ended_by = records.read(&mut output);
    output.filled().into()
}

#[test]
fn a_connection_moves_at_every_byte_of_data_and_of_a_key_update() {
    let [mut client, mut server] = pair(TLS13, 0);
    client.write(b"before ").expect("sealed");
    for fragment in [&[KEY_UPDATE, 0][..], &[0, 1, 1]] {
        client.seal(Handshake, fragment).expect("sealed");
    }
    client.state.sending.update(TLS13.tls13().expect("TLS 1.3"));
    client.encrypter = client.state.sending.encrypter(TLS13);
    client.write(b"it").expect("sealed");
    let mut data = Vec::new();
    for byte in &client.unsent {
        data.extend(receive(&mut server, &[*byte], 2));
        server = moved(server);
    }
    assert_eq!(data, b"before it");
    server.write(b"answer").expect("sealed");
    assert_eq!(server.unsent.len(), 2 * 22 + 5 + 6, "a KeyUpdate, then the data");
    assert_eq!(receive(&mut client, &server.unsent, 99), b"answer");
}

#[test]
fn no_key_is_used_beyond_its_limit() {
    for (suite, expect, sequence) in [(TLS13, &b"abc"[..], 2), (TLS12, b"a", 1 << 24)] {
        let [mut client, mut server] = pair(suite, (1 << 24) - 2);
        assert_eq!(b"abc".chunks(1).filter(|data| server.write(data).is_ok()).count(), expect.len());
        assert_eq!(receive(&mut client, &server.unsent, 99), expect);
        assert_eq!(server.state.sending.next_sequence(), Some(sequence));
    }
}

#[test]
fn a_changed_or_repeated_record_gives_no_data() {
    for suite in [TLS12, TLS13] {
        let [mut client, mut server] = pair(suite, 0);
        client.write(b"once").expect("sealed");
        assert_eq!(receive(&mut server, &client.unsent.repeat(2), 99), b"once");
        assert!(server.write(b"more").is_err() && server.suspend().is_err());
        for bit in 0..client.unsent.len() * 8 {
            let mut changed = client.unsent.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(receive(&mut pair(suite, 0)[1], &changed, 99), b"", "bit {bit}");
        }
    }
}

#[test]
fn records_that_end_a_connection() {
    let check = |suite, typ, payload: &[u8], expect: Option<AlertDescription>| {
        let [mut client, mut server] = pair(suite, 0);
        client.seal(typ, payload).and_then(|()| client.write(b"data")).expect("sealed");
        assert_eq!(receive(&mut server, &client.unsent, 99).is_empty(), expect.is_some());
        assert_eq!(server.ended_by, expect);
    };
    check(TLS13, ApplicationData, &[], None);
    check(TLS13, ApplicationData, &[1; 16385], Some(RecordOverflow));
    check(TLS13, Handshake, &[], Some(UnexpectedMessage));
    check(TLS13, Handshake, &[KEY_UPDATE], Some(UnexpectedMessage));
    check(TLS13, Handshake, &[KEY_UPDATE, 0, 0, 1, 2], Some(IllegalParameter));
    check(TLS13, Handshake, &[KEY_UPDATE, 0, 0, 1, 0, KEY_UPDATE], Some(UnexpectedMessage));
    check(TLS13, Alert, &[WARNING, 100], Some(NoRenegotiation));
    check(TLS12, Alert, &[WARNING, 100], None);
    check(TLS12, Handshake, &[1, 0, 0, 0], Some(NoRenegotiation));
}

#[test]
fn only_a_few_records_in_a_row_may_carry_no_data() {
    let check = |suite, send: fn(&mut Records) -> io::Result<()>| {
        let [mut client, mut server] = pair(suite, 0);
        for (count, data) in [(32, b"a"), (32, b"b"), (33, b"c")] {
            (0..count).try_for_each(|_| send(&mut client)).and_then(|()| client.write(data)).expect("sealed");
        }
        assert_eq!(receive(&mut server, &client.unsent, 99), b"ab");
        assert_eq!(server.ended_by, Some(UnexpectedMessage));
    };
    check(TLS13, |client| client.seal(ApplicationData, &[]));
    check(TLS12, |client| client.seal(Alert, &[WARNING, 100]));
    check(TLS13, Records::update_sending_key);
}

#[test]
fn a_client_that_only_receives_may_go_on_updating_its_key() {
    let [mut client, mut server] = pair(TLS13, 0);
    for _ in 0..100 {
        client.update_sending_key().expect("sealed");
        receive(&mut server, &std::mem::take(&mut client.unsent), 99);
        server.write(b"row").expect("it has not ended");
    }
}
