//! The TLS record layer after the handshake, without I/O: records, alerts and key updates (RFC 8446, sections 4.6.3, 5
//! and 6; RFC 5246, section 6.2). Unlike a rustls connection, it can be serialized at any byte and resumed by another
//! process.

use super::MAX_RECORD_BYTES;
use super::cipher::{Cipher, HEADER_BYTES, record_bytes};
use super::keys::TrafficKeys;
use bytes::{Buf, BytesMut};
use rustls::crypto::ring::ALL_CIPHER_SUITES;
use rustls::{AlertDescription, ContentType, SupportedCipherSuite, Tls13CipherSuite};
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::ReadBuf;

const MIN_READ_BYTES: usize = 4096;
/// The amount of unsent data above which no more warning alerts are queued. Without this limit, alerts would accumulate
/// for a client that does not read.
const MAX_UNSENT_BYTES: usize = 128 * 1024;
/// The handshake message type of ClientHello.
const CLIENT_HELLO: u8 = 1;
const KEY_UPDATE: u8 = 24;
/// The size of a handshake message's header: type and length.
const HANDSHAKE_HEADER_BYTES: usize = 4;
/// The level of a warning alert.
const ALERT_LEVEL_WARNING: u8 = 1;
const ALERT_LEVEL_FATAL: u8 = 2;

/// The cryptographic state of a TLS connection, for both directions.
#[derive(Serialize, Deserialize)]
struct RecordCryptoState {
    receiving: TrafficKeys,
    sending: TrafficKeys,
    /// The part received so far of a KeyUpdate message that spans records.
    handshake: Vec<u8>,
    /// Whether the client has requested a key update. It is sent before the next data, so that many requests need only
    /// one response.
    owes_key_update: bool,
}

/// A connection's TLS state, serialized for handover to another process. It must be resumed at most once.
#[derive(Serialize, Deserialize)]
pub(crate) struct SerializedTlsState {
    suite: u16,
    state: RecordCryptoState,
    received: Vec<u8>,
    plaintext: Vec<u8>,
}

/// The state of TLS 1.2 messages that span records. It is not serialized, so a connection is not handed
/// over in the middle of one.
#[derive(Default, PartialEq)]
struct PartialTls12Messages {
    /// The level (first byte) of an alert whose second byte has not arrived yet.
    partial_alert_level: Option<u8>,
    /// The number of bytes of a renegotiation ClientHello received so far.
    hello_received_bytes: usize,
    hello_body_bytes: usize,
}

pub(super) struct MovableRecordLayer {
    suite: SupportedCipherSuite,
    state: RecordCryptoState,
    decrypter: Cipher,
    encrypter: Cipher,
    /// Records that are not decrypted yet; the last may be incomplete.
    received_ciphertext: BytesMut,
    /// The decrypted rest of a record that did not fit in the reader's buffer.
    plaintext: BytesMut,
    /// Encrypted records waiting to be written to the socket.
    pub(super) unsent_ciphertext: Vec<u8>,
    partial_messages: PartialTls12Messages,
    is_read_closed: bool,
    /// The alert, from either end, that ended the connection. Nothing is encrypted or decrypted after it.
    final_alert: Option<AlertDescription>,
}

impl SerializedTlsState {
    /// Creates the state at the end of a handshake.
    pub(super) fn new(suite: SupportedCipherSuite, receiving: TrafficKeys, sending: TrafficKeys) -> Self {
        let state = RecordCryptoState { receiving, sending, handshake: Vec::new(), owes_key_update: false };
        Self { suite: suite.suite().into(), state, received: Vec::new(), plaintext: Vec::new() }
    }
}

impl MovableRecordLayer {
    pub(super) fn resume(
        SerializedTlsState { suite, state, received, plaintext }: SerializedTlsState,
    ) -> io::Result<Self> {
        let suite = ALL_CIPHER_SUITES.iter().copied().find(|known| known.suite() == suite.into());
        let unsupported = || io::Error::other("the cipher suite is not supported");
        let suite = suite.ok_or_else(unsupported)?;
        Ok(Self {
            suite,
            decrypter: state.receiving.cipher(suite).ok_or_else(unsupported)?,
            encrypter: state.sending.cipher(suite).ok_or_else(unsupported)?,
            state,
            received_ciphertext: received[..].into(),
            plaintext: plaintext[..].into(),
            unsent_ciphertext: Vec::new(),
            partial_messages: PartialTls12Messages::default(),
            is_read_closed: false,
            final_alert: None,
        })
    }

    /// Whether the record layer can be suspended for a handover: the connection is open, and all encrypted data has
    /// been sent.
    pub(super) fn can_suspend(&self) -> bool {
        self.final_alert.is_none()
            && !self.is_read_closed
            && self.unsent_ciphertext.is_empty()
            && self.partial_messages == PartialTls12Messages::default()
    }

    /// Consumes the record layer, and returns its state and keys for another process.
    pub(super) fn suspend(self) -> SerializedTlsState {
        assert!(self.can_suspend(), "the next process could not continue");
        let (received, plaintext) = (self.received_ciphertext.into(), self.plaintext.into());
        SerializedTlsState { suite: self.suite.suite().into(), state: self.state, received, plaintext }
    }

    /// Returns the buffer for bytes from the socket, with enough capacity for the current record.
    pub(super) fn receive_buffer(&mut self) -> &mut BytesMut {
        self.received_ciphertext
            .reserve(self.received_ciphertext.first_chunk().map_or(0, record_bytes).max(MIN_READ_BYTES));
        &mut self.received_ciphertext
    }

    /// Decrypts received data into `output`. Returns false if more bytes are needed. At the end of the stream, returns
    /// true without any data.
    pub(super) fn read(&mut self, output: &mut ReadBuf<'_>) -> io::Result<bool> {
        let (room, kept) = (output.remaining(), self.plaintext.len().min(output.remaining()));
        output.put_slice(&self.plaintext[..kept]);
        self.plaintext.advance(kept);
        while output.remaining() > 0 && !self.is_read_closed && self.final_alert.is_none() {
            match self.decrypt_next_record(output) {
                Ok(true) => {}
                Ok(false) => return Ok(output.remaining() < room),
                Err(alert) => self.close_with_alert(alert),
            }
        }
        // Data received before an error is delivered first.
        if output.remaining() < room { Ok(true) } else { self.check_not_closed().map(|()| true) }
    }

    /// Encrypts data, and queues the records for sending.
    pub(super) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        for piece in data.chunks(MAX_RECORD_BYTES - HEADER_BYTES) {
            if self.state.owes_key_update || self.state.sending.is_exhausted(self.suite) {
                self.update_sending_key()?;
            }
            self.encrypt_record(ContentType::ApplicationData, piece)?;
        }
        Ok(())
    }

    /// Ends the connection by encrypting a final alert, unless it has already ended.
    pub(super) fn close_with_alert(&mut self, alert: AlertDescription) {
        let level =
            if alert == AlertDescription::CloseNotify { ALERT_LEVEL_WARNING } else { ALERT_LEVEL_FATAL };
        let _has_ended_before = self.encrypt_record(ContentType::Alert, &[level, alert.into()]);
        self.final_alert.get_or_insert(alert);
    }

    fn check_not_closed(&self) -> io::Result<()> {
        let Some(alert) = self.final_alert else { return Ok(()) };
        Err(io::Error::new(io::ErrorKind::InvalidData, format!("TLS has ended with alert {alert:?}")))
    }

    fn encrypt_record(&mut self, typ: ContentType, payload: &[u8]) -> io::Result<()> {
        self.check_not_closed()?;
        let sequence = self.state.sending.next_sequence().ok_or(io::ErrorKind::InvalidData)?;
        self.encrypter.seal(sequence, typ, payload, &mut self.unsent_ciphertext);
        Ok(())
    }

    /// Sends a KeyUpdate and switches to the next sending key. TLS 1.2 has no key update, so the connection ends
    /// instead.
    fn update_sending_key(&mut self) -> io::Result<()> {
        let Some(suite) = self.suite.tls13() else {
            self.close_with_alert(AlertDescription::CloseNotify);
            return self.check_not_closed();
        };
        self.encrypt_record(ContentType::Handshake, &[KEY_UPDATE, 0, 0, 1, 0])?;
        (self.encrypter, self.state.owes_key_update) = (self.state.sending.update(suite), false);
        Ok(())
    }

    /// Decrypts the next record, and returns whether a complete one was available. There is no limit on the number of
    /// records without data. The RFCs set none, and Java clients request a key update after every record until the
    /// server's response arrives.
    fn decrypt_next_record(&mut self, output: &mut ReadBuf<'_>) -> Result<bool, AlertDescription> {
        let Some(&header) = self.received_ciphertext.first_chunk::<HEADER_BYTES>() else { return Ok(false) };
        self.decrypter.check_header(&header)?;
        let length = record_bytes(&header);
        if length > self.received_ciphertext.len() {
            return Ok(false);
        }
        let mut record = self.received_ciphertext.split_to(length);
        let sequence = self.state.receiving.next_sequence().ok_or(AlertDescription::UnexpectedMessage)?;
        let (typ, content) = self.decrypter.open(sequence, header, &mut record[HEADER_BYTES..])?;
        match (typ, content, self.suite.tls13()) {
            (ContentType::Handshake, [_, ..], Some(suite)) => self.on_key_update(suite, content)?,
            (ContentType::Handshake, [_, ..], None) => self.on_renegotiation(content)?,
            _ if !self.state.handshake.is_empty() => return Err(AlertDescription::UnexpectedMessage),
            (ContentType::ApplicationData, ..) => {
                let (now, later) = content.split_at(content.len().min(output.remaining()));
                output.put_slice(now);
                self.plaintext.extend_from_slice(later);
            }
            (ContentType::Alert, [_, ..], None) => self.on_tls12_alerts(content),
            // In TLS 1.3 the level is ignored, and a record has exactly one alert.
            (ContentType::Alert, &[_, alert], Some(_)) => {
                let alert = AlertDescription::from(alert);
                self.on_alert(alert, alert != AlertDescription::UserCanceled);
            }
            (ContentType::Alert, [_, ..], Some(_)) => return Err(AlertDescription::DecodeError),
            _ => return Err(AlertDescription::UnexpectedMessage),
        }
        Ok(true)
    }

    /// Handles a handshake fragment in TLS 1.3. Only KeyUpdate is allowed, and it must end at the end of its record.
    fn on_key_update(
        &mut self,
        suite: &'static Tls13CipherSuite,
        fragment: &[u8],
    ) -> Result<(), AlertDescription> {
        self.state.handshake.extend_from_slice(fragment);
        match self.state.handshake[..] {
            [KEY_UPDATE, 0, 0, 1, request @ (0 | 1)] => self.state.owes_key_update |= request == 1,
            [KEY_UPDATE, 0, 0, 1, _] => return Err(AlertDescription::IllegalParameter),
            ref begun if [KEY_UPDATE, 0, 0, 1].starts_with(begun) => return Ok(()),
            [KEY_UPDATE, 0, 0, 1, ..] => return Err(AlertDescription::UnexpectedMessage),
            [KEY_UPDATE, ..] => return Err(AlertDescription::DecodeError),
            _ => return Err(AlertDescription::UnexpectedMessage),
        }
        self.state.handshake.clear();
        self.decrypter = self.state.receiving.update(suite);
        Ok(())
    }

    /// Handles a handshake fragment in TLS 1.2. Only ClientHello is allowed. It is skipped and declined with a warning,
    /// and the client decides whether to continue.
    fn on_renegotiation(&mut self, fragment: &[u8]) -> Result<(), AlertDescription> {
        for &byte in fragment {
            let PartialTls12Messages { hello_received_bytes: received, hello_body_bytes: body, .. } =
                &mut self.partial_messages;
            match *received {
                0 if byte != CLIENT_HELLO => return Err(AlertDescription::UnexpectedMessage),
                1..HANDSHAKE_HEADER_BYTES => *body = (*body << 8) | usize::from(byte),
                _ => {}
            }
            *received += 1;
            if *received < HANDSHAKE_HEADER_BYTES + *body {
                continue;
            }
            (*received, *body) = (0, 0);
            if self.state.sending.is_exhausted(self.suite) {
                return Err(AlertDescription::CloseNotify);
            }
            if self.unsent_ciphertext.len() < MAX_UNSENT_BYTES {
                self.encrypt_record(
                    ContentType::Alert,
                    &[ALERT_LEVEL_WARNING, AlertDescription::NoRenegotiation.into()],
                )
                .map_err(|_| AlertDescription::InternalError)?;
            }
        }
        Ok(())
    }

    /// Handles an alert fragment in TLS 1.2, where alerts may span records or share one.
    fn on_tls12_alerts(&mut self, fragment: &[u8]) {
        for &byte in fragment {
            match self.partial_messages.partial_alert_level.take() {
                _ if self.is_read_closed || self.final_alert.is_some() => return,
                None => self.partial_messages.partial_alert_level = Some(byte),
                Some(level) => self.on_alert(byte.into(), level != ALERT_LEVEL_WARNING),
            }
        }
    }

    fn on_alert(&mut self, alert: AlertDescription, is_fatal: bool) {
        if alert == AlertDescription::CloseNotify {
            self.is_read_closed = true;
        } else if is_fatal {
            self.final_alert = Some(alert);
        }
    }
}

#[cfg(test)]
mod tests;
