//! TLS after the handshake, without a socket: records, alerts and key updates (RFC 8446, sections 4.6.3, 5 and 6; RFC 5246,
//! section 6.2). Unlike a connection of rustls, it can be written down at any byte and continued by another process.

use super::MAX_RECORD_BYTES;
use super::keys::TrafficKeys;
use bytes::{Buf, BytesMut};
use rustls::crypto::cipher::{
    InboundOpaqueMessage, MessageDecrypter, MessageEncrypter, OutboundPlainMessage,
};
use rustls::crypto::ring::ALL_CIPHER_SUITES;
use rustls::{AlertDescription, ContentType, ProtocolVersion, SupportedCipherSuite};
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::ReadBuf;

/// Type, version and length.
pub(super) const HEADER_BYTES: usize = 5;
/// The limit of TLS 1.2. The ciphers check the plaintext's.
const MAX_CIPHERTEXT_BYTES: usize = (1 << 14) + 2048;
const MIN_READ_BYTES: usize = 4096;
/// Empty records, warnings and key updates in a row. They cost work, and need no login.
const MAX_RECORDS_WITHOUT_DATA: u8 = 32;
/// The handshake type of KeyUpdate.
const KEY_UPDATE: u8 = 24;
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

/// A connection's TLS on its way to another process. It must be continued at most once.
#[derive(Serialize, Deserialize)]
pub(crate) struct MovedTls {
    suite: u16,
    state: State,
    received: Vec<u8>,
    plaintext: Vec<u8>,
}

pub(super) struct Records {
    suite: SupportedCipherSuite,
    state: State,
    decrypter: Box<dyn MessageDecrypter>,
    encrypter: Box<dyn MessageEncrypter>,
    /// Records that are not decrypted yet; the last may be incomplete.
    received: BytesMut,
    /// The rest of a record for which the reader had no room.
    plaintext: BytesMut,
    /// Records for the socket.
    pub(super) unsent: Vec<u8>,
    /// How many have come since the last data of either end.
    records_without_data: u8,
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

/// The length of a record, with its header.
pub(super) fn record_bytes(header: &[u8; HEADER_BYTES]) -> usize {
    HEADER_BYTES + usize::from(u16::from_be_bytes([header[3], header[4]]))
}

impl Records {
    pub(super) fn resume(MovedTls { suite, state, received, plaintext }: MovedTls) -> io::Result<Self> {
        let suite = ALL_CIPHER_SUITES.iter().copied().find(|known| known.suite() == suite.into());
        let suite = suite
            .filter(|suite| state.receiving.fits(*suite) && state.sending.fits(*suite))
            .ok_or_else(|| io::Error::other("the cipher suite is not supported"))?;
        Ok(Self {
            suite,
            decrypter: state.receiving.decrypter(suite),
            encrypter: state.sending.encrypter(suite),
            state,
            received: received[..].into(),
            plaintext: plaintext[..].into(),
            unsent: Vec::new(),
            records_without_data: 0,
            is_read_closed: false,
            ended_by: None,
        })
    }

    /// Gives up the keys. All that was encrypted must have been sent.
    pub(super) fn suspend(self) -> io::Result<MovedTls> {
        self.check()?;
        if self.is_read_closed || !self.unsent.is_empty() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let (received, plaintext) = (self.received.into(), self.plaintext.into());
        Ok(MovedTls { suite: self.suite.suite().into(), state: self.state, received, plaintext })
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
            self.records_without_data = 0;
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
        self.ended_by
            .map_or(Ok(()), |alert| Err(io::Error::other(format!("TLS has ended with alert {alert:?}"))))
    }

    fn seal(&mut self, typ: ContentType, payload: &[u8]) -> io::Result<()> {
        self.check()?;
        let sequence = self.state.sending.next_sequence().ok_or(io::ErrorKind::InvalidData)?;
        let message =
            OutboundPlainMessage { typ, version: ProtocolVersion::TLSv1_2, payload: payload.into() };
        let record = self.encrypter.encrypt(message, sequence).map_err(io::Error::other)?.encode();
        if self.unsent.is_empty() {
            self.unsent = record;
        } else {
            self.unsent.extend_from_slice(&record);
        }
        Ok(())
    }

    /// TLS 1.2 has no next key, and ends.
    fn update_sending_key(&mut self) -> io::Result<()> {
        let Some(suite) = self.suite.tls13() else {
            self.end(AlertDescription::CloseNotify);
            return self.check();
        };
        self.seal(ContentType::Handshake, &[KEY_UPDATE, 0, 0, 1, 0])?;
        self.state.sending.update(suite);
        (self.encrypter, self.state.owes_key_update) = (self.state.sending.encrypter(self.suite), false);
        Ok(())
    }

    /// Returns whether there was a whole record.
    fn open_record(&mut self, output: &mut ReadBuf<'_>) -> Result<bool, AlertDescription> {
        let Some(header) = self.received.first_chunk() else { return Ok(false) };
        let (typ, length) = (ContentType::from(header[0]), record_bytes(header));
        let version = ProtocolVersion::from(u16::from_be_bytes([header[1], header[2]]));
        // The cipher of TLS 1.3 assumes these two values, and does not authenticate the ones that came.
        if version != ProtocolVersion::TLSv1_2
            || self.suite.tls13().is_some() && typ != ContentType::ApplicationData
        {
            return Err(AlertDescription::UnexpectedMessage);
        }
        if length > HEADER_BYTES + MAX_CIPHERTEXT_BYTES {
            return Err(AlertDescription::RecordOverflow);
        }
        if length > self.received.len() {
            return Ok(false);
        }
        let mut record = self.received.split_to(length);
        let sequence = self.state.receiving.next_sequence().ok_or(AlertDescription::UnexpectedMessage)?;
        let sealed = InboundOpaqueMessage::new(typ, version, &mut record[HEADER_BYTES..]);
        let message = self.decrypter.decrypt(sealed, sequence).map_err(|error| match error {
            rustls::Error::DecryptError => AlertDescription::BadRecordMac,
            rustls::Error::PeerSentOversizedRecord => AlertDescription::RecordOverflow,
            _ => AlertDescription::UnexpectedMessage,
        })?;
        let has_data = message.typ == ContentType::ApplicationData && !message.payload.is_empty();
        self.records_without_data = if has_data { 0 } else { self.records_without_data + 1 };
        if self.records_without_data > MAX_RECORDS_WITHOUT_DATA {
            return Err(AlertDescription::UnexpectedMessage);
        }
        match (message.typ, message.payload) {
            (ContentType::Handshake, fragment @ [_, ..]) => self.on_handshake(fragment)?,
            _ if !self.state.handshake.is_empty() => return Err(AlertDescription::UnexpectedMessage),
            (ContentType::ApplicationData, data) => {
                let (now, later) = data.split_at(data.len().min(output.remaining()));
                output.put_slice(now);
                self.plaintext.extend_from_slice(later);
            }
            (ContentType::Alert, &[level, alert]) => self.on_alert(level, alert.into()),
            _ => return Err(AlertDescription::UnexpectedMessage),
        }
        Ok(true)
    }

    /// Only a KeyUpdate may come, and it must end with its record.
    fn on_handshake(&mut self, fragment: &[u8]) -> Result<(), AlertDescription> {
        let suite = self.suite.tls13().ok_or(AlertDescription::NoRenegotiation)?;
        self.state.handshake.extend_from_slice(fragment);
        match self.state.handshake[..] {
            [KEY_UPDATE, 0, 0, 1, request @ (0 | 1)] => self.state.owes_key_update |= request == 1,
            [KEY_UPDATE, 0, 0, 1, _] => return Err(AlertDescription::IllegalParameter),
            ref begun if [KEY_UPDATE, 0, 0, 1].starts_with(begun) => return Ok(()),
            _ => return Err(AlertDescription::UnexpectedMessage),
        }
        self.state.handshake.clear();
        self.state.receiving.update(suite);
        self.decrypter = self.state.receiving.decrypter(self.suite);
        Ok(())
    }

    fn on_alert(&mut self, level: u8, alert: AlertDescription) {
        let may_be_warning = self.suite.tls13().is_none() || alert == AlertDescription::UserCanceled;
        if alert == AlertDescription::CloseNotify {
            self.is_read_closed = true;
        } else if level != WARNING || !may_be_warning {
            self.ended_by = Some(alert);
        }
    }
}

#[cfg(test)]
mod tests;
