use super::*;
use AlertDescription::{
    CloseNotify, DecodeError, IllegalParameter, NoRenegotiation, RecordOverflow, UnexpectedMessage,
};
use ContentType::{Alert, ApplicationData, Handshake};
use rustls::crypto::ring::cipher_suite::{
    TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 as TLS12, TLS13_AES_128_GCM_SHA256 as TLS13,
};

/// Returns the two ends of a connection that has exchanged `sequence` records.
fn connected_pair(suite: SupportedCipherSuite, sequence: u64) -> [MovableRecordLayer; 2] {
    let keys = |byte: u8| {
        let (key, iv, secret) = ([byte; 16], [byte; 12], vec![byte; suite.tls13().map_or(0, |_| 32)]);
        let keys = serde_json::json!({ "key": key, "iv": iv, "secret": secret, "sequence": sequence });
        serde_json::from_value(keys).expect("keys")
    };
    [1, 2].map(|end| {
        MovableRecordLayer::resume(SerializedTlsState::new(suite, keys(end), keys(3 - end)))
            .expect("they fit")
    })
}

fn suspend_and_resume(records: MovableRecordLayer) -> MovableRecordLayer {
    let json = serde_json::to_vec(&records.suspend()).expect("JSON");
    MovableRecordLayer::resume(serde_json::from_slice(&json).expect("the same")).expect("resumed")
}

fn receive(records: &mut MovableRecordLayer, bytes: &[u8], room: usize) -> Vec<u8> {
    records.receive_buffer().extend_from_slice(bytes);
    let mut space = vec![0; room];
    let mut output = ReadBuf::new(&mut space);
    let _kept_in_ended_by = records.read(&mut output);
    output.filled().into()
}

#[test]
fn a_connection_can_be_handed_over_at_any_byte_of_data_or_a_key_update() {
    let [mut client, mut server] = connected_pair(TLS13, 0);
    client.write(b"before ").expect("sealed");
    for fragment in [&[KEY_UPDATE, 0][..], &[0, 1, 1]] {
        client.encrypt_record(Handshake, fragment).expect("sealed");
    }
    client.encrypter = client.state.sending.update(TLS13.tls13().expect("TLS 1.3"));
    client.write(b"it").expect("sealed");
    let mut data = Vec::new();
    for byte in &client.unsent_ciphertext {
        data.extend(receive(&mut server, &[*byte], 2));
        server = suspend_and_resume(server);
    }
    assert_eq!(data, b"before it");
    server.write(b"answer").expect("sealed");
    assert_eq!(server.unsent_ciphertext.len(), 2 * 22 + 5 + 6, "a KeyUpdate, then the data");
    assert_eq!(receive(&mut client, &server.unsent_ciphertext, 99), b"answer");
}

#[test]
fn no_key_is_used_beyond_its_limit() {
    for (suite, expect, sequence) in [(TLS13, &b"abc"[..], 2), (TLS12, b"a", 1 << 24)] {
        let [mut client, mut server] = connected_pair(suite, (1 << 24) - 2);
        assert_eq!(b"abc".chunks(1).filter(|data| server.write(data).is_ok()).count(), expect.len());
        assert_eq!(receive(&mut client, &server.unsent_ciphertext, 99), expect);
        assert_eq!(server.state.sending.next_sequence(), Some(sequence));
    }
}

#[test]
fn a_tampered_or_replayed_tls_record_is_rejected() {
    for suite in [TLS12, TLS13] {
        let [mut client, mut server] = connected_pair(suite, 0);
        client.write(b"once").expect("sealed");
        assert_eq!(receive(&mut server, &client.unsent_ciphertext.repeat(2), 99), b"once");
        assert!(server.write(b"more").is_err() && !server.can_suspend());
        for bit in 0..client.unsent_ciphertext.len() * 8 {
            let mut changed = client.unsent_ciphertext.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(receive(&mut connected_pair(suite, 0)[1], &changed, 99), b"", "bit {bit}");
        }
    }
}

#[test]
fn invalid_records_and_fatal_alerts_end_a_connection() {
    let check = |suite, typ, payload: &[u8], expect: Option<AlertDescription>| {
        let [mut client, mut server] = connected_pair(suite, 0);
        client.encrypt_record(typ, payload).and_then(|()| client.write(b"data")).expect("sealed");
        assert_eq!(receive(&mut server, &client.unsent_ciphertext, 99).is_empty(), expect.is_some());
        assert_eq!(server.final_alert, expect);
    };
    check(TLS13, ApplicationData, &[], None);
    check(TLS13, ApplicationData, &[1; 16385], Some(RecordOverflow));
    check(TLS13, Handshake, &[], Some(UnexpectedMessage));
    check(TLS13, Handshake, &[KEY_UPDATE], Some(UnexpectedMessage));
    check(TLS13, Handshake, &[KEY_UPDATE, 0, 0, 1, 2], Some(IllegalParameter));
    check(TLS13, Handshake, &[KEY_UPDATE, 0, 0, 1, 0, KEY_UPDATE], Some(UnexpectedMessage));
    check(TLS13, Alert, &[ALERT_LEVEL_WARNING, 100], Some(NoRenegotiation));
    check(TLS12, Alert, &[ALERT_LEVEL_WARNING, 100], None);
    check(TLS13, Handshake, &[KEY_UPDATE, 0, 0, 2, 0, 0], Some(DecodeError));
    check(TLS13, Handshake, &[CLIENT_HELLO, 0, 0, 0], Some(UnexpectedMessage));
    check(TLS13, Alert, &[], Some(UnexpectedMessage));
    check(TLS13, Alert, &[ALERT_LEVEL_WARNING], Some(DecodeError));
    check(TLS13, Alert, &[ALERT_LEVEL_WARNING, 90, ALERT_LEVEL_WARNING, 90], Some(DecodeError));
    check(TLS13, Alert, &[ALERT_LEVEL_FATAL, AlertDescription::UserCanceled.into()], None);
    check(TLS13, ContentType::ChangeCipherSpec, &[1], Some(UnexpectedMessage));
    check(TLS13, ContentType::Unknown(0), &[0; 9], Some(UnexpectedMessage));
    check(TLS12, ApplicationData, &[1; 16385], Some(RecordOverflow));
    check(TLS12, Alert, &[ALERT_LEVEL_WARNING, 90, ALERT_LEVEL_WARNING, 100], None);
    check(TLS12, Alert, &[ALERT_LEVEL_WARNING, 90, ALERT_LEVEL_FATAL, 50], Some(DecodeError));
    check(TLS12, Handshake, &[], Some(UnexpectedMessage));
    check(TLS12, Handshake, &[KEY_UPDATE, 0, 0, 1, 0], Some(UnexpectedMessage));
}

#[test]
fn an_invalid_tls_record_header_ends_the_connection_before_the_body_arrives() {
    for (suite, header, expect) in [
        (TLS13, [23, 3, 3, 0x41, 0], None),
        (TLS13, [23, 3, 3, 0x41, 1], Some(RecordOverflow)),
        (TLS13, [23, 3, 1, 0, 99], None),
        (TLS13, [21, 3, 3, 0, 2], Some(UnexpectedMessage)),
        (TLS13, [23, 3, 3, 0, 0], Some(AlertDescription::BadRecordMac)),
        (TLS12, [23, 3, 3, 0x48, 0], None),
        (TLS12, [23, 3, 3, 0x48, 1], Some(RecordOverflow)),
        (TLS12, [23, 3, 1, 0, 99], Some(AlertDescription::ProtocolVersion)),
    ] {
        let [_, mut server] = connected_pair(suite, 0);
        receive(&mut server, &header, 99);
        assert_eq!(server.final_alert, expect, "{header:?}");
    }
}

#[test]
fn tls_record_padding_is_removed() {
    let [mut client, mut server] = connected_pair(TLS13, 0);
    // The type that is appended here is the last byte of the padding.
    client.encrypt_record(ContentType::Unknown(0), b"da\0ta\x17\0\0").expect("sealed");
    assert_eq!(receive(&mut server, &client.unsent_ciphertext, 99), b"da\0ta");
}

#[test]
fn data_is_received_after_many_tls_records_without_data() {
    let check = |suite, send: fn(&mut MovableRecordLayer) -> io::Result<()>| {
        let [mut client, mut server] = connected_pair(suite, 0);
        (0..1000).try_for_each(|_| send(&mut client)).and_then(|()| client.write(b"data")).expect("sealed");
        assert_eq!(receive(&mut server, &client.unsent_ciphertext, 99), b"data");
        assert!(server.can_suspend());
    };
    check(TLS13, |client| client.encrypt_record(ApplicationData, &[]));
    check(TLS12, |client| client.encrypt_record(Alert, &[ALERT_LEVEL_WARNING, 100]));
    check(TLS13, MovableRecordLayer::update_sending_key);
}

#[test]
fn each_renegotiation_gets_one_warning_and_the_connection_goes_on() {
    let [mut client, mut server] = connected_pair(TLS12, 0);
    let hello = [&[CLIENT_HELLO, 0, 1, 2][..], &[9; 258]].concat();
    for piece in hello.repeat(2).chunks(3) {
        client.encrypt_record(Handshake, piece).and_then(|()| client.write(b"x")).expect("sealed");
    }
    assert_eq!(receive(&mut server, &std::mem::take(&mut client.unsent_ciphertext), 999), [b'x'; 175]);
    let mut warnings = std::mem::take(&mut server.unsent_ciphertext);
    assert_eq!(warnings.len(), 2 * 31);
    for (sequence, record) in (0..).zip(warnings.chunks_mut(31)) {
        let (header, body) = record.split_first_chunk_mut().expect("a header");
        assert_eq!(
            client.decrypter.open(sequence, *header, body),
            Ok((Alert, &[ALERT_LEVEL_WARNING, 100][..]))
        );
    }
    assert!(server.can_suspend());

    // Warnings do not accumulate for a client that does not read.
    (0..3)
        .try_for_each(|_| client.encrypt_record(Handshake, &[CLIENT_HELLO, 0, 0, 0].repeat(4000)))
        .expect("sealed");
    receive(&mut server, &client.unsent_ciphertext, 99);
    assert!(server.final_alert.is_none() && server.unsent_ciphertext.len() < MAX_UNSENT_BYTES + 31);
}

#[test]
fn close_notify_may_span_records_in_tls_1_2_and_is_answered() {
    let [mut client, mut server] = connected_pair(TLS12, 0);
    client.encrypt_record(Alert, &[ALERT_LEVEL_WARNING]).expect("sealed");
    receive(&mut server, &std::mem::take(&mut client.unsent_ciphertext), 99);
    assert!(!server.can_suspend());
    client
        .encrypt_record(Alert, &[CloseNotify.into()])
        .and_then(|()| client.write(b"ignored"))
        .expect("sealed");
    assert_eq!(receive(&mut server, &client.unsent_ciphertext, 99), b"");
    server.close_with_alert(CloseNotify);
    receive(&mut client, &server.unsent_ciphertext, 99);
    assert!(server.is_read_closed && client.is_read_closed);
}
