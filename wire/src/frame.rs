//! Decodes frontend messages from bytes.
//!
//! A frame is split off first, and its length is checked against PostgreSQL's limits (src/include/libpq/libpq.h). The
//! messages used by every statement are then parsed in place. pgwire decodes the others, but it trusts its input and
//! panics on a short body, so their structure is validated first.

use bytes::{Buf, BytesMut};
use pgwire::messages::{DecodeContext, PgWireFrontendMessage, ProtocolVersion};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::{Encoding, Oid};
use redoubt_session::{CopyReadResult, FunctionCall};
use std::borrow::Cow;
use std::ffi::CStr;

/// The length limit of messages that carry data or statements: 1 GB minus one, as in PostgreSQL.
const MAX_LARGE_MESSAGE_BYTES: usize = 0x3fff_ffff - 1;
/// The length limit of messages that carry neither data nor statements.
const MAX_SMALL_MESSAGE_BYTES: usize = 10_000;
/// The read buffer grows by at most this much ahead of what has arrived, so that a length
/// field alone cannot make the server allocate.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// A frontend message, which borrows from its frame.
#[derive(Debug)]
pub enum Message<'a> {
    Query(Cow<'a, str>),
    Parse {
        name: Cow<'a, str>,
        text: Cow<'a, str>,
        types: Vec<Oid>,
    },
    Bind {
        portal: Cow<'a, str>,
        statement: Cow<'a, str>,
        formats: FormatCodes<'a>,
        values: BindParameterIter<'a>,
        result_formats: FormatCodes<'a>,
    },
    Describe {
        is_statement: bool,
        name: Cow<'a, str>,
    },
    Execute {
        portal: Cow<'a, str>,
        max_rows: i32,
    },
    Close {
        is_statement: bool,
        name: Cow<'a, str>,
    },
    Sync,
    /// A FunctionCall message, which [`parse_function_call`] parses.
    FunctionCall,
    Other(Box<PgWireFrontendMessage>),
}

/// The raw format codes of a Bind message.
#[derive(Clone, Copy, Debug)]
pub struct FormatCodes<'a>(&'a [u8]);

impl FormatCodes<'_> {
    /// Decodes the format codes. Does not allocate in the common cases: no code, or one code that applies to all
    /// values.
    #[inline]
    pub fn read(self) -> Cow<'static, [i16]> {
        match self.0 {
            [] | [0, 0] => Cow::Borrowed(&[]),
            [0, 1] => Cow::Borrowed(&[1]),
            each => each.as_chunks().0.iter().map(|code| i16::from_be_bytes(*code)).collect(),
        }
    }
}

/// The parameters of a Bind, whose lengths have been checked.
#[derive(Debug)]
pub struct BindParameterIter<'a> {
    cursor: Cursor<'a>,
    remaining: u16,
}

impl<'a> Iterator for BindParameterIter<'a> {
    type Item = Option<&'a [u8]>;

    fn next(&mut self) -> Option<Self::Item> {
        self.remaining = self.remaining.checked_sub(1)?;
        self.cursor.read_value().ok()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining.into(), Some(self.remaining.into()))
    }
}

impl ExactSizeIterator for BindParameterIter<'_> {}

/// Parses a frame returned by [`next_frame`].
///
/// A fatal error (08P01) means that the stream can no longer be trusted. Other errors concern the encoding of a
/// message's text.
#[inline(always)]
pub fn read_message(frame: &[u8], encoding: Encoding) -> PgResult<Message<'_>> {
    let mut cursor = Cursor { body: &frame[5..] };
    Ok(match frame[0] {
        b'Q' => {
            let text = cursor.read_cstring()?;
            cursor.expect_end()?;
            Message::Query(decode_text(text, encoding)?)
        }
        b'P' => {
            let (name, text, types) = (cursor.read_cstring()?, cursor.read_cstring()?, cursor.read_list(4)?);
            cursor.expect_end()?;
            let types = types.as_chunks().0.iter().map(|oid| Oid::from_be_bytes(*oid)).collect();
            Message::Parse { name: decode_text(name, encoding)?, text: decode_text(text, encoding)?, types }
        }
        b'B' => {
            let (portal, statement) = (cursor.read_cstring()?, cursor.read_cstring()?);
            let (formats, values, result_formats) =
                (FormatCodes(cursor.read_list(2)?), cursor.read_values()?, FormatCodes(cursor.read_list(2)?));
            cursor.expect_end()?;
            let (portal, statement) = (decode_text(portal, encoding)?, decode_text(statement, encoding)?);
            Message::Bind { portal, statement, formats, values, result_formats }
        }
        b'E' => {
            let (portal, max_rows) = (cursor.read_cstring()?, cursor.i32()?);
            cursor.expect_end()?;
            Message::Execute { portal: decode_text(portal, encoding)?, max_rows }
        }
        kind @ (b'D' | b'C') => {
            let (is_statement, name) = (cursor.read_statement_or_portal_flag()?, cursor.read_cstring()?);
            cursor.expect_end()?;
            let name = decode_text(name, encoding)?;
            if kind == b'D' {
                Message::Describe { is_statement, name }
            } else {
                Message::Close { is_statement, name }
            }
        }
        b'S' => {
            cursor.expect_end()?;
            Message::Sync
        }
        b'F' => Message::FunctionCall,
        _ => Message::Other(decode_with_pgwire(frame)?),
    })
}

#[cold]
fn decode_with_pgwire(frame: &[u8]) -> PgResult<Box<PgWireFrontendMessage>> {
    let mut cursor = Cursor { body: &frame[5..] };
    match frame[0] {
        b'f' => cursor.read_cstring().and_then(|_| cursor.expect_end())?,
        b'H' | b'X' | b'c' => cursor.expect_end()?,
        // CopyData and the password and SASL messages are opaque here.
        _ => {}
    }
    let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
    context.awaiting_frontend_ssl = false;
    context.awaiting_frontend_startup = false;
    match PgWireFrontendMessage::decode(&mut BytesMut::from(frame), &context) {
        Ok(message) => message.map(Box::new).ok_or_else(|| protocol_violation("invalid message format")),
        Err(error) => Err(protocol_violation(&format!("invalid message: {error}"))),
    }
}

/// Parses a FunctionCall frame, which pgwire does not support.
pub fn parse_function_call(frame: &[u8]) -> PgResult<FunctionCall<'_>> {
    let mut cursor = Cursor { body: &frame[5..] };
    let function = cursor.i32()? as u32;
    let formats = (0..cursor.u16()?).map(|_| Ok(cursor.u16()? as i16)).collect::<PgResult<_>>()?;
    let args = (0..cursor.u16()?).map(|_| cursor.read_value()).collect::<PgResult<_>>()?;
    let call = FunctionCall { function, formats, args, result_format: cursor.u16()? as i16 };
    if cursor.body.is_empty() { Ok(call) } else { Err(protocol_violation("invalid message format")) }
}

/// Takes the bytes of the next message off the front of `buf`, if all have arrived.
#[inline(always)]
pub fn next_frame(buf: &mut BytesMut) -> PgResult<Option<BytesMut>> {
    if buf.len() < 5 {
        return Ok(None);
    }
    let kind = buf[0];
    let length = i32::from_be_bytes([buf[1], buf[2], buf[3], buf[4]]);
    let limit = length_limit(kind)?;
    if length < 4 || length as usize > limit {
        return Err(protocol_violation("invalid message length"));
    }
    let total = length as usize + 1;
    if buf.len() < total {
        buf.reserve((total - buf.len()).min(READ_AHEAD_BYTES));
        return Ok(None);
    }
    Ok(Some(buf.split_to(total)))
}

/// Moves the data of the complete CopyData messages at the front of `buf` into `data`. Returns `None` if more input
/// must be read first. Flush and Sync are ignored inside a COPY, because clients of the extended protocol send them
/// after Execute.
///
/// # Errors
/// Any other message is a fatal error (08P01).
pub fn next_copy_data(buf: &mut BytesMut, data: &mut Vec<u8>) -> PgResult<Option<CopyReadResult>> {
    let before = data.len();
    let mut taken = 0;
    let result = loop {
        let rest = &buf[taken..];
        let moved = || (data.len() > before).then_some(CopyReadResult::Received);
        let &[kind, a, b, c, d, ..] = rest else { break moved() };
        let limit = match kind {
            b'd' => MAX_LARGE_MESSAGE_BYTES,
            b'c' | b'f' | b'H' | b'S' => MAX_SMALL_MESSAGE_BYTES,
            // First return the data that arrived before the end, such as a replication client's last status update.
            _ if data.len() > before => break moved(),
            b'X' => {
                let message = "connection to client lost: it ended the session during COPY";
                return Err(PgError::report(Severity::Fatal, code::CONNECTION_FAILURE, message));
            }
            other => {
                return Err(protocol_violation(&format!(
                    "unexpected message type 0x{other:02X} during COPY from stdin"
                )));
            }
        };
        let length = i32::from_be_bytes([a, b, c, d]);
        if length < 4 || length as usize > limit {
            return Err(protocol_violation("invalid message length"));
        }
        let total = length as usize + 1;
        if rest.len() < total {
            if data.len() == before {
                let missing = total - rest.len();
                buf.advance(taken);
                buf.reserve(missing.min(READ_AHEAD_BYTES));
                return Ok(None);
            }
            break moved();
        }
        let body = &rest[5..total];
        match kind {
            b'd' => data.extend_from_slice(body),
            b'H' | b'S' => {}
            // First return the data that arrived before this message.
            _ if data.len() > before => break moved(),
            b'c' => {
                taken += total;
                break Some(CopyReadResult::Done);
            }
            _ => {
                let end = body.iter().position(|byte| *byte == 0).unwrap_or(body.len());
                taken += total;
                break Some(CopyReadResult::Failed(String::from_utf8_lossy(&body[..end]).into_owned()));
            }
        }
        taken += total;
    };
    buf.advance(taken);
    Ok(result)
}

/// A protocol violation that ends the connection.
#[cold]
pub fn protocol_violation(message: &str) -> PgError {
    PgError::report(Severity::Fatal, code::PROTOCOL_VIOLATION, message)
}

#[inline]
fn length_limit(kind: u8) -> PgResult<usize> {
    match kind {
        b'Q' | b'P' | b'B' | b'd' | b'F' => Ok(MAX_LARGE_MESSAGE_BYTES),
        b'p' | b'E' | b'D' | b'C' | b'f' | b'c' | b'H' | b'S' | b'X' => Ok(MAX_SMALL_MESSAGE_BYTES),
        other => Err(protocol_violation(&format!("invalid frontend message type {other}"))),
    }
}

/// A cursor for parsing a message body. It never reads past the end of the body.
#[derive(Clone, Copy, Debug)]
struct Cursor<'a> {
    body: &'a [u8],
}

impl<'a> Cursor<'a> {
    /// Reads a length-prefixed value. A length of -1 means NULL.
    #[inline]
    fn read_value(&mut self) -> PgResult<Option<&'a [u8]>> {
        let length = match self.i32()? {
            -1 => return Ok(None),
            length => usize::try_from(length).map_err(|_| protocol_violation("invalid message format"))?,
        };
        self.take_bytes(length).map(Some)
    }

    /// Reads a count, followed by that many values.
    #[inline]
    fn read_values(&mut self) -> PgResult<BindParameterIter<'a>> {
        let values = BindParameterIter { remaining: self.u16()?, cursor: *self };
        for _ in 0..values.remaining {
            self.read_value()?;
        }
        Ok(values)
    }

    /// Reads a count, followed by that many items of `item_bytes` each.
    #[inline]
    fn read_list(&mut self, item_bytes: usize) -> PgResult<&'a [u8]> {
        let count = self.u16()?;
        self.take_bytes(usize::from(count) * item_bytes)
    }

    #[inline]
    fn take_bytes(&mut self, bytes: usize) -> PgResult<&'a [u8]> {
        self.body.split_off(..bytes).ok_or_else(|| protocol_violation("insufficient data left in message"))
    }

    /// Reads the target of a Describe or Close, and returns whether it is a statement rather than a portal.
    #[inline]
    fn read_statement_or_portal_flag(&mut self) -> PgResult<bool> {
        match self.body.split_off_first() {
            Some(b'S') => Ok(true),
            Some(b'P') => Ok(false),
            Some(target) => Err(protocol_violation(&format!("invalid message subtype {target}"))),
            None => Err(protocol_violation("no data left in message")),
        }
    }

    #[inline]
    fn u16(&mut self) -> PgResult<u16> {
        self.take_bytes(2).map(|bytes| u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    #[inline]
    fn i32(&mut self) -> PgResult<i32> {
        self.take_bytes(4).map(|bytes| i32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    #[inline]
    fn read_cstring(&mut self) -> PgResult<&'a [u8]> {
        let text = match self.body {
            [0, ..] => c"",
            body => CStr::from_bytes_until_nul(body)
                .map_err(|_| protocol_violation("invalid string in message"))?,
        };
        self.take_bytes(text.count_bytes() + 1).map(|_| text.to_bytes())
    }

    /// Fails if the body has bytes left after its last field.
    #[inline]
    fn expect_end(&self) -> PgResult<()> {
        if self.body.is_empty() { Ok(()) } else { Err(protocol_violation("invalid message format")) }
    }
}

/// Validates a string and converts it to UTF-8.
#[inline]
fn decode_text(text: &[u8], encoding: Encoding) -> PgResult<Cow<'_, str>> {
    if text.is_empty() {
        return Ok(Cow::Borrowed(""));
    }
    match std::str::from_utf8(text) {
        Ok(text) if !encoding.needs_conversion() => Ok(Cow::Borrowed(text)),
        _ => convert_to_utf8(text, encoding),
    }
}

fn convert_to_utf8(text: &[u8], encoding: Encoding) -> PgResult<Cow<'_, str>> {
    let text = encoding.decode(text)?;
    if text.len() > MAX_LARGE_MESSAGE_BYTES {
        return Err(PgError::new(
            code::PROGRAM_LIMIT_EXCEEDED,
            "message is too long after encoding conversion",
        ));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(bytes: &[u8]) -> String {
        let read =
            |frame: BytesMut| read_message(&frame, Encoding::UTF8).map(|message| format!("{message:?}"));
        match next_frame(&mut BytesMut::from(bytes)).and_then(|frame| frame.map(read).transpose()) {
            Ok(None) => "incomplete".into(),
            Ok(Some(message)) => message.split(['(', ' ']).next().unwrap_or("").into(),
            Err(error) => format!("{} {}", error.code(), error.message()),
        }
    }

    #[test]
    fn messages_are_framed_and_validated() {
        let check = |bytes: &[u8], expect: &str| assert_eq!(decode(bytes), expect, "{bytes:?}");
        check(b"", "incomplete");
        check(b"Q\0\0\0\x0dselect 1\0", "Query");
        check(b"Q\0\0\0\x0dselect 1", "incomplete");
        check(b"Q\0\0\0\x03", "08P01 invalid message length");
        check(b"Q\xff\xff\xff\xff", "08P01 invalid message length");
        check(b"Q\x7f\xff\xff\xff", "08P01 invalid message length");
        check(b"S\0\0\x40\0", "08P01 invalid message length");
        check(b"Q\0\0\0\x05\0", "Query");
        check(b"Q\0\0\0\x06a\0", "Query");
        check(b"Q\0\0\0\x06ab", "08P01 invalid string in message");
        check(b"Q\0\0\0\x07a\0b", "08P01 invalid message format");
        check(b"Q\0\0\0\x07\xe2\x28\0", "22021 invalid byte sequence for encoding \"UTF8\": 0xe2 0x28");
        check(b"?\0\0\0\x04", "08P01 invalid frontend message type 63");
        check(b"B\0\0\0\x0c\0\0\0\0\0\0\0\0", "Bind");
        check(b"B\0\0\0\x0c\0\0\0\0\0\x01\0\0", "08P01 insufficient data left in message");
        check(b"B\0\0\0\x10\0\0\0\0\0\x01\x7f\xff\xff\xff\0\0", "08P01 insufficient data left in message");
        check(b"P\0\0\0\x08\0\0\xff\xff", "08P01 insufficient data left in message");
        check(b"D\0\0\0\x06Z\0", "08P01 invalid message subtype 90");
    }

    #[test]
    fn copy_data_messages_are_concatenated() {
        let check = |bytes: &[u8], expect: &[&str]| {
            let mut buf = BytesMut::from(bytes);
            let mut got = Vec::new();
            loop {
                let mut data = Vec::new();
                match next_copy_data(&mut buf, &mut data) {
                    Ok(None) => break got.push(format!("{} left", buf.len())),
                    Ok(Some(CopyReadResult::Received)) => {
                        got.push(String::from_utf8_lossy(&data).into_owned())
                    }
                    Ok(Some(other)) => got.push(format!("{other:?}")),
                    Err(error) => break got.push(error.message().to_string()),
                }
            }
            assert_eq!(got, expect, "{bytes:?}");
        };
        check(b"", &["0 left"]);
        check(b"d\0\0\0\x06abd\0\0\0\x05cS\0\0\0\x04d\0\0\0\x09xy", &["abc", "7 left"]);
        check(b"d\0\0\0\x05ac\0\0\0\x04", &["a", "Done", "0 left"]);
        check(
            b"d\0\0\0\x05aX\0\0\0\x04",
            &["a", "connection to client lost: it ended the session during COPY"],
        );
        check(b"f\0\0\0\x08why\0", &["Failed(\"why\")", "0 left"]);
        check(b"d\0\0\0\x03", &["invalid message length"]);
        check(b"Q\0\0\0\x05\0", &["unexpected message type 0x51 during COPY from stdin"]);
    }

    /// Every prefix and every one-byte change of valid messages decodes or fails, and never panics.
    #[test]
    fn damaged_messages_never_panic() {
        let valid: [&[u8]; 4] = [
            b"P\0\0\0\x17s1\0select $1\0\0\x01\0\0\0\x17",
            b"B\0\0\0\x1d\0s1\0\0\x01\0\x01\0\x01\0\0\0\x04\0\0\0\x05\0\x01\0\x01",
            b"E\0\0\0\x09\0\0\0\0\0",
            b"d\0\0\0\x08abcd",
        ];
        for message in valid {
            for cut in 0..=message.len() {
                decode(&message[..cut]);
            }
            for at in 0..message.len() {
                for value in 0..=255u8 {
                    let mut changed = message.to_vec();
                    changed[at] = value;
                    decode(&changed);
                }
            }
        }
    }
}
