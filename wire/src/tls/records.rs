//! TLS after the handshake, without a socket: records, alerts and key updates (RFC 8446, sections 4.6.3, 5 and 6; RFC 5246,
//! section 6.2). Unlike a connection of rustls, it can be written down at any byte and continued by another process.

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
/// A client that has left so much unread gets no more warnings, which would pile up.
const MAX_UNSENT_BYTES: usize = 128 * 1024;
/// Types of handshake messages.
const CLIENT_HELLO: u8 = 1;
const KEY_UPDATE: u8 = 24;
/// Their type and length.
const HANDSHAKE_HEADER_BYTES: usize = 4;
/// The levels of alerts.
const WARNING: u8 = 1;
const FATAL: u8 = 2;

/// What both ends have agreed on so far.
#[derive(Serialize, Deserialize)]
struct State {
    receiving: TrafficKeys,
    sending: TrafficKeys,
    /// The beginning of a KeyUpdate that spans records.
    handshake: Vec<u8>,
    /// The client has asked for one. It goes before the next data, so that many requests cost one answer.
    owes_key_update: bool,
}

/// A connection's TLS on its way to another process. It must be continued at most once. Release 0.5.0 writes the same fields.
#[derive(Serialize, Deserialize)]
pub(crate) struct MovedTls {
    suite: u16,
    state: State,
    received: Vec<u8>,
    plaintext: Vec<u8>,
}

/// Messages of TLS 1.2 that span records. Release 0.5.0 could not continue them, so a connection does not move in their middle.
#[derive(Default, PartialEq)]
struct Fragments {
    /// The first byte of an alert.
    alert_level: Option<u8>,
    /// How much of a ClientHello has come, and the length that its header gives.
    hello_received_bytes: usize,
    hello_body_bytes: usize,
}

pub(super) struct Records {
    suite: SupportedCipherSuite,
    state: State,
    decrypter: Cipher,
    encrypter: Cipher,
    /// Records that are not decrypted yet; the last may be incomplete.
    received: BytesMut,
    /// The rest of a record for which the reader had no room.
    plaintext: BytesMut,
    /// Records for the socket.
    pub(super) unsent: Vec<u8>,
    fragments: Fragments,
    is_read_closed: bool,
    /// The alert, of either end, after which nothing is encrypted or decrypted.
    ended_by: Option<AlertDescription>,
}

impl MovedTls {
    /// At the end of a handshake.
    pub(super) fn new(suite: SupportedCipherSuite, receiving: TrafficKeys, sending: TrafficKeys) -> Self {
        let state = State { receiving, sending, handshake: Vec::new(), owes_key_update: false };
        Self { suite: suite.suite().into(), state, received: Vec::new(), plaintext: Vec::new() }
    }
}

impl Records {
    pub(super) fn resume(MovedTls { suite, state, received, plaintext }: MovedTls) -> io::Result<Self> {
        let suite = ALL_CIPHER_SUITES.iter().copied().find(|known| known.suite() == suite.into());
        let unsupported = || io::Error::other("the cipher suite is not supported");
        let suite = suite.ok_or_else(unsupported)?;
        Ok(Self {
            suite,
            decrypter: state.receiving.cipher(suite).ok_or_else(unsupported)?,
            encrypter: state.sending.cipher(suite).ok_or_else(unsupported)?,
            state,
            received: received[..].into(),
            plaintext: plaintext[..].into(),
            unsent: Vec::new(),
            fragments: Fragments::default(),
            is_read_closed: false,
            ended_by: None,
        })
    }

    /// Whether the connection is open, and all that was encrypted has been sent.
    pub(super) fn can_suspend(&self) -> bool {
        self.ended_by.is_none()
            && !self.is_read_closed
            && self.unsent.is_empty()
            && self.fragments == Fragments::default()
    }

    /// Gives up the keys.
    pub(super) fn suspend(self) -> MovedTls {
        assert!(self.can_suspend(), "the next process could not continue");
        let (received, plaintext) = (self.received.into(), self.plaintext.into());
        MovedTls { suite: self.suite.suite().into(), state: self.state, received, plaintext }
    }

    /// Where the socket's bytes go, with room for the record under way.
    pub(super) fn room(&mut self) -> &mut BytesMut {
        self.received.reserve(self.received.first_chunk().map_or(0, record_bytes).max(MIN_READ_BYTES));
        &mut self.received
    }

    /// Decrypts what has arrived. Returns false if more bytes are needed; true without data at the end of the stream.
    pub(super) fn read(&mut self, output: &mut ReadBuf<'_>) -> io::Result<bool> {
        let (room, kept) = (output.remaining(), self.plaintext.len().min(output.remaining()));
        output.put_slice(&self.plaintext[..kept]);
        self.plaintext.advance(kept);
        while output.remaining() > 0 && !self.is_read_closed && self.ended_by.is_none() {
            match self.open_record(output) {
                Ok(true) => {}
                Ok(false) => return Ok(output.remaining() < room),
                Err(alert) => self.end(alert),
            }
        }
        // What came before an error is delivered first.
        if output.remaining() < room { Ok(true) } else { self.check().map(|()| true) }
    }

    /// Encrypts data into `unsent`.
    pub(super) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        for piece in data.chunks(MAX_RECORD_BYTES - HEADER_BYTES) {
            if self.state.owes_key_update || self.state.sending.is_used_up(self.suite) {
                self.update_sending_key()?;
            }
            self.seal(ContentType::ApplicationData, piece)?;
        }
        Ok(())
    }

    /// Encrypts a last record, unless there has been one.
    pub(super) fn end(&mut self, alert: AlertDescription) {
        let level = if alert == AlertDescription::CloseNotify { WARNING } else { FATAL };
        let _has_ended_before = self.seal(ContentType::Alert, &[level, alert.into()]);
        self.ended_by.get_or_insert(alert);
    }

    fn check(&self) -> io::Result<()> {
        let Some(alert) = self.ended_by else { return Ok(()) };
        Err(io::Error::new(io::ErrorKind::InvalidData, format!("TLS has ended with alert {alert:?}")))
    }

    fn seal(&mut self, typ: ContentType, payload: &[u8]) -> io::Result<()> {
        self.check()?;
        let sequence = self.state.sending.next_sequence().ok_or(io::ErrorKind::InvalidData)?;
        self.encrypter.seal(sequence, typ, payload, &mut self.unsent);
        Ok(())
    }

    /// TLS 1.2 has no next key, and ends.
    fn update_sending_key(&mut self) -> io::Result<()> {
        let Some(suite) = self.suite.tls13() else {
            self.end(AlertDescription::CloseNotify);
            return self.check();
        };
        self.seal(ContentType::Handshake, &[KEY_UPDATE, 0, 0, 1, 0])?;
        (self.encrypter, self.state.owes_key_update) = (self.state.sending.update(suite), false);
        Ok(())
    }

    /// Returns whether there was a whole record. Any number of them may carry no data: the RFCs set no limit, and Java asks
    /// for a key update after every record until the answer arrives.
    fn open_record(&mut self, output: &mut ReadBuf<'_>) -> Result<bool, AlertDescription> {
        let Some(&header) = self.received.first_chunk::<HEADER_BYTES>() else { return Ok(false) };
        self.decrypter.check_header(&header)?;
        let length = record_bytes(&header);
        if length > self.received.len() {
            return Ok(false);
        }
        let mut record = self.received.split_to(length);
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
            // In TLS 1.3 the level means nothing, and a record has exactly one alert.
            (ContentType::Alert, &[_, alert], Some(_)) => {
                let alert = AlertDescription::from(alert);
                self.on_alert(alert, alert != AlertDescription::UserCanceled);
            }
            (ContentType::Alert, [_, ..], Some(_)) => return Err(AlertDescription::DecodeError),
            _ => return Err(AlertDescription::UnexpectedMessage),
        }
        Ok(true)
    }

    /// In TLS 1.3 only a KeyUpdate may come, and it must end with its record.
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

    /// In TLS 1.2 only a ClientHello may come. It is skipped, and declined with a warning: the client decides whether to go on.
    fn on_renegotiation(&mut self, fragment: &[u8]) -> Result<(), AlertDescription> {
        for &byte in fragment {
            let Fragments { hello_received_bytes: received, hello_body_bytes: body, .. } =
                &mut self.fragments;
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
            if self.state.sending.is_used_up(self.suite) {
                return Err(AlertDescription::CloseNotify);
            }
            if self.unsent.len() < MAX_UNSENT_BYTES {
                self.seal(ContentType::Alert, &[WARNING, AlertDescription::NoRenegotiation.into()])
                    .map_err(|_| AlertDescription::InternalError)?;
            }
        }
        Ok(())
    }

    /// In TLS 1.2 alerts may span records, or share one.
    fn on_tls12_alerts(&mut self, fragment: &[u8]) {
        for &byte in fragment {
            match self.fragments.alert_level.take() {
                _ if self.is_read_closed || self.ended_by.is_some() => return,
                None => self.fragments.alert_level = Some(byte),
                Some(level) => self.on_alert(byte.into(), level != WARNING),
            }
        }
    }

    fn on_alert(&mut self, alert: AlertDescription, is_fatal: bool) {
        if alert == AlertDescription::CloseNotify {
            self.is_read_closed = true;
        } else if is_fatal {
            self.ended_by = Some(alert);
        }
    }
}

#[cfg(test)]
mod tests;
