//! COPY's binary format (PostgreSQL documentation, "COPY", "Binary Format").

use super::input::Input;
use super::lines::bad_format_error;
use super::read_ahead::{LineSource, NextLine};
use redoubt_error::{PgError, PgResult, code};

/// The signature at the start of a binary COPY file.
pub(super) const SIGNATURE: &[u8; 11] = b"PGCOPY\n\xff\r\n\0";
/// The header flag bits that a reader must reject if it does not recognize them.
const CRITICAL_FLAGS: u32 = 0xffff_0000;
/// The obsolete header flag for rows that include OIDs.
const FLAG_HAS_OIDS: u32 = 1 << 16;

/// A reader of rows in binary COPY format.
pub(super) struct BinaryRowReader<'a> {
    input: Input<'a>,
    /// The number of the current row, starting at 1.
    pub row_number: u64,
    /// The number of fields that each row must have.
    field_count: usize,
}

/// Splits off a field and its length. The inner `None` is a NULL. Returns `None` if the field is invalid or incomplete.
fn split_field<'b>(bytes: &mut &'b [u8]) -> Option<Option<&'b [u8]>> {
    match i32::from_be_bytes(*bytes.split_off(..4)?.first_chunk()?) {
        -1 => Some(None),
        length => bytes.split_off(..usize::try_from(length).ok()?).map(Some),
    }
}

/// Returns the fields of a row that was read ahead. `None` is a NULL.
pub(super) fn fields_of_row(mut row: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || split_field(&mut row))
}

impl LineSource for BinaryRowReader<'_> {
    /// Appends the fields of the next row. The trailer and malformed rows are left to the session, unread.
    fn append_next_line(&mut self, max_bytes: usize, out: &mut Vec<u8>) -> PgResult<NextLine> {
        // The length of the row's complete part, and the number of fields in it.
        let (mut length, mut fields) = (2, 0);
        loop {
            let window = self.input.unconsumed_bytes();
            if let Some(count) = window.first_chunk() {
                if usize::try_from(i16::from_be_bytes(*count)) != Ok(self.field_count) {
                    return Ok(NextLine::LeftToSession);
                }
                let mut rest = &window[length..];
                while fields < self.field_count && split_field(&mut rest).is_some() {
                    (length, fields) = (window.len() - rest.len(), fields + 1);
                }
                if fields == self.field_count && length <= max_bytes {
                    out.extend_from_slice(&window[2..length]);
                    self.input.consume(length);
                    self.row_number += 1;
                    return Ok(NextLine::Appended(self.row_number));
                }
            }
            if window.len() > max_bytes || !self.input.fill()? {
                return Ok(NextLine::LeftToSession);
            }
        }
    }
}

impl<'a> BinaryRowReader<'a> {
    pub(super) fn new(input: Input<'a>, field_count: usize) -> BinaryRowReader<'a> {
        BinaryRowReader { input, row_number: 0, field_count }
    }

    /// Reads the file header.
    ///
    /// # Errors
    /// `22P04` if the header is invalid.
    pub(super) fn read_header(&mut self) -> PgResult<()> {
        match self.read_array()? {
            Some(bytes) if bytes == *SIGNATURE => {}
            _ => return Err(bad_format_error("COPY file signature not recognized")),
        }
        let flags =
            self.read_u32()?.ok_or_else(|| bad_format_error("invalid COPY file header (missing flags)"))?;
        if flags & FLAG_HAS_OIDS != 0 {
            return Err(bad_format_error("invalid COPY file header (WITH OIDS)"));
        }
        if flags & CRITICAL_FLAGS != 0 {
            return Err(bad_format_error("unrecognized critical flags in COPY file header"));
        }
        let extension = self.read_u32()?.filter(|length| *length <= i32::MAX as u32);
        let extension =
            extension.ok_or_else(|| bad_format_error("invalid COPY file header (missing length)"))?;
        // Skip the extension in chunks, so that a large length alone cannot make the server allocate memory.
        let mut left = extension as usize;
        while left > 0 {
            let step = left.min(64 * 1024);
            if !self.has_bytes(step)? {
                return Err(bad_format_error("invalid COPY file header (wrong length)"));
            }
            self.input.consume(step);
            left -= step;
        }
        Ok(())
    }

    /// Moves to the next row. Returns false at the end of the data.
    ///
    /// # Errors
    /// `22P04` if the data is malformed.
    pub(super) fn advance(&mut self) -> PgResult<bool> {
        let columns = self.field_count;
        self.row_number += 1;
        let Some(count) = self.read_array()?.map(i16::from_be_bytes) else {
            // No trailer: the file predates it, or the client did not send one.
            return Ok(false);
        };
        if count == -1 {
            if self.has_bytes(1)? {
                return Err(bad_format_error("received copy data after EOF marker"));
            }
            self.input.finish()?;
            return Ok(false);
        }
        if count as isize != columns as isize {
            let message = format!("row field count is {count}, expected {columns}");
            return Err(bad_format_error(&message));
        }
        Ok(true)
    }

    /// Reads a field into `bytes`. Returns false for NULL.
    ///
    /// # Errors
    /// `22P04` if the data is malformed.
    pub(super) fn read_field(&mut self, bytes: &mut Vec<u8>) -> PgResult<bool> {
        bytes.clear();
        let unexpected = || bad_format_error("unexpected EOF in COPY data");
        let length = self.read_u32()?.ok_or_else(unexpected)? as i32;
        if length == -1 {
            return Ok(false);
        }
        let mut left = usize::try_from(length).map_err(|_| bad_format_error("invalid field size"))?;
        const MAX_FIELD_BYTES: usize = 0x3fff_ffff;
        if left > MAX_FIELD_BYTES {
            let message = format!("out of memory: a field of {left} bytes is too long");
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        redoubt_functions::memory::check_allocation(2 * left)?;
        while left > 0 {
            let window = self.input.unconsumed_bytes();
            let step = left.min(window.len());
            bytes.extend_from_slice(&window[..step]);
            self.input.consume(step);
            left -= step;
            if left > 0 && !self.input.fill()? {
                return Err(unexpected());
            }
        }
        Ok(true)
    }

    fn read_u32(&mut self) -> PgResult<Option<u32>> {
        Ok(self.read_array()?.map(u32::from_be_bytes))
    }

    /// Reads the next `N` bytes, or returns `None` if the input ends first.
    fn read_array<const N: usize>(&mut self) -> PgResult<Option<[u8; N]>> {
        self.has_bytes(N)?;
        let bytes = self.input.unconsumed_bytes().first_chunk().copied();
        Ok(bytes.inspect(|_| self.input.consume(N)))
    }

    /// Buffers the next `count` bytes. Returns false if the input ends first.
    fn has_bytes(&mut self, count: usize) -> PgResult<bool> {
        while self.input.unconsumed_bytes().len() < count {
            if !self.input.fill()? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
