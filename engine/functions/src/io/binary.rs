//! Reading values in PostgreSQL's binary format, which comes from clients and is not trusted.

use redoubt_error::{PgError, PgResult, code};

/// A cursor over one value's bytes.
pub struct BinaryReader<'a> {
    rest: &'a [u8],
}

impl<'a> BinaryReader<'a> {
    /// Creates a reader positioned at the first byte.
    pub fn new(bytes: &'a [u8]) -> Self {
        BinaryReader { rest: bytes }
    }

    /// Reads the next `count` bytes.
    pub fn take(&mut self, count: usize) -> PgResult<&'a [u8]> {
        if count > self.rest.len() {
            return Err(insufficient_data_error());
        }
        let (head, tail) = self.rest.split_at(count);
        self.rest = tail;
        Ok(head)
    }

    fn take_array<const N: usize>(&mut self) -> PgResult<[u8; N]> {
        let (head, tail) = self.rest.split_first_chunk::<N>().ok_or_else(insufficient_data_error)?;
        self.rest = tail;
        Ok(*head)
    }

    /// Reads one byte.
    pub fn u8(&mut self) -> PgResult<u8> {
        Ok(self.take_array::<1>()?[0])
    }

    /// Reads a big-endian `i16`.
    pub fn i16(&mut self) -> PgResult<i16> {
        self.take_array().map(i16::from_be_bytes)
    }

    /// Reads a big-endian `i32`.
    pub fn i32(&mut self) -> PgResult<i32> {
        self.take_array().map(i32::from_be_bytes)
    }

    /// Reads a big-endian `u32`.
    pub fn u32(&mut self) -> PgResult<u32> {
        self.take_array().map(u32::from_be_bytes)
    }

    /// Reads a big-endian `i64`.
    pub(crate) fn i64(&mut self) -> PgResult<i64> {
        self.take_array().map(i64::from_be_bytes)
    }

    /// Returns the bytes that have not been read yet.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// The number of bytes not yet read.
    pub(crate) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Checks that all bytes have been read.
    ///
    /// # Errors
    /// `22P03` when bytes are left over.
    pub fn finish(self) -> PgResult<()> {
        if self.rest.is_empty() { Ok(()) } else { Err(incorrect_format_error()) }
    }
}

/// Returns the `08P01` error for a binary value that ends too early.
pub(crate) fn insufficient_data_error() -> PgError {
    PgError::new(code::PROTOCOL_VIOLATION, "insufficient data left in message")
}

/// Returns the `22P03` error for bytes left over after a binary value.
pub(crate) fn incorrect_format_error() -> PgError {
    PgError::new(code::INVALID_BINARY_REPRESENTATION, "incorrect binary data format")
}

/// Validates text from a client, which must be UTF-8 without a zero byte.
pub(crate) fn validate_client_text(bytes: &[u8]) -> PgResult<&str> {
    let invalid = |at: usize, len: usize| {
        let shown: Vec<String> =
            bytes[at..(at + len).min(bytes.len())].iter().map(|byte| format!("0x{byte:02x}")).collect();
        PgError::new(
            code::CHARACTER_NOT_IN_REPERTOIRE,
            format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" ")),
        )
    };
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let at = error.valid_up_to();
        invalid(at, utf8_sequence_len(bytes[at]))
    })?;
    match memchr::memchr(0, bytes) {
        Some(at) => Err(invalid(at, 1)),
        None => Ok(text),
    }
}

/// Returns the length of a UTF-8 sequence according to its first byte. PostgreSQL's error message shows that many
/// bytes.
pub(crate) fn utf8_sequence_len(first: u8) -> usize {
    match first {
        0xC0..=0xDF => 2,
        0xE0..=0xEF => 3,
        0xF0..=0xF7 => 4,
        _ => 1,
    }
}
