//! The input buffer of COPY FROM: a sliding window over the client's messages or a file.

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Encoding, interrupts, memory};
use redoubt_statement::client::{Client, CopyReadResult};
use redoubt_statement::session_info::SessionInfo;
use redoubt_txn::progress::{Progress, ProgressParam};
use std::fs::File;
use std::io::Read;

/// The number of bytes read from a file at a time.
const FILE_CHUNK_BYTES: u64 = 64 * 1024;
/// The number of consumed bytes at which the input buffer is compacted.
const COMPACT_THRESHOLD_BYTES: usize = 64 * 1024;
/// The maximum line length, as in PostgreSQL.
const MAX_LINE_BYTES: usize = (1 << 30) - 1;

/// The source of the input bytes.
pub(super) enum Source<'a> {
    Client {
        client: &'a mut dyn Client,
        session_info: &'a SessionInfo,
    },
    File(File),
    #[cfg(test)]
    Chunks(Vec<Vec<u8>>),
}

/// The buffered input of COPY FROM, with the position up to which it has been consumed.
pub(super) struct Input<'a> {
    source: Source<'a>,
    bytes: Vec<u8>,
    consumed_bytes: usize,
    is_at_end: bool,
    encoding: Encoding,
    /// Bytes read but not yet converted to UTF-8: an incomplete character, or everything from an invalid one onward.
    unconverted_bytes: Vec<u8>,
    /// The length of the unconsumed input when the memory limit was last checked, in units of
    /// `memory::MEMORY_MEASUREMENT_INTERVAL_BYTES`.
    steps_at_last_memory_check: usize,
    /// Progress counters, updated with the number of bytes read.
    pub progress: Option<&'a Progress>,
}

impl<'a> Input<'a> {
    pub(super) fn new(source: Source<'a>) -> Input<'a> {
        Input {
            source,
            bytes: Vec::new(),
            consumed_bytes: 0,
            is_at_end: false,
            encoding: Encoding::UTF8,
            unconverted_bytes: Vec::new(),
            steps_at_last_memory_check: 0,
            progress: None,
        }
    }

    /// Sets the encoding of the source. The buffered input is always converted to UTF-8.
    pub(super) fn set_source_encoding(&mut self, encoding: Encoding) {
        self.encoding = encoding;
    }

    /// Returns the bytes that have been read but not consumed.
    pub(super) fn unconsumed_bytes(&self) -> &[u8] {
        &self.bytes[self.consumed_bytes..]
    }

    /// Discards the first `count` unconsumed bytes.
    pub(super) fn consume(&mut self, count: usize) {
        self.consumed_bytes += count;
    }

    /// Reads more input into the buffer. Returns false at the end of input.
    ///
    /// # Errors
    /// `57014` if the client aborts the COPY or the statement is canceled. `54000` or `53200` if the unconsumed input,
    /// which by then is a single line, is too long. File errors and fatal connection errors are passed on.
    pub(super) fn fill(&mut self) -> PgResult<bool> {
        self.enforce_line_limits()?;
        if !self.encoding.needs_conversion() {
            return self.read_from_source();
        }
        loop {
            let (mut rest, mut text) = (&self.unconverted_bytes[..], String::new());
            let converted = self.encoding.decode_prefix(&mut rest, self.is_at_end, &mut text);
            self.unconverted_bytes = rest.to_vec();
            // Return the valid text first. A conversion error recurs after the preceding lines are processed, so it is
            // reported with the right line number.
            if !text.is_empty() {
                self.bytes.extend_from_slice(text.as_bytes());
                return Ok(true);
            }
            converted?;
            if self.is_at_end {
                return Ok(false);
            }
            let known = self.unconsumed_bytes().len();
            self.read_from_source()?;
            self.unconverted_bytes.extend(self.bytes.drain(self.consumed_bytes + known..));
        }
    }

    /// Enforces the line length limit and the memory limit. A line is copied into fields and then into values, so
    /// memory for those copies is reserved as the line grows.
    fn enforce_line_limits(&mut self) -> PgResult<()> {
        let line_bytes = self.unconsumed_bytes().len();
        if line_bytes > MAX_LINE_BYTES {
            let message = format!("a line of COPY data is longer than {MAX_LINE_BYTES} bytes");
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let steps = line_bytes / memory::MEMORY_MEASUREMENT_INTERVAL_BYTES;
        if steps > std::mem::replace(&mut self.steps_at_last_memory_check, steps) {
            memory::check_allocation(2 * line_bytes)?;
        }
        interrupts::check()
    }

    /// Appends the source's next bytes to the buffer, without converting their encoding.
    fn read_from_source(&mut self) -> PgResult<bool> {
        if self.is_at_end {
            return Ok(false);
        }
        if self.consumed_bytes >= COMPACT_THRESHOLD_BYTES || self.consumed_bytes == self.bytes.len() {
            self.bytes.drain(..self.consumed_bytes);
            self.consumed_bytes = 0;
        }
        let before = self.bytes.len();
        self.is_at_end = loop {
            match &mut self.source {
                Source::Client { client, session_info } => match client.read_copy_data(&mut self.bytes)? {
                    CopyReadResult::Received if self.bytes.len() == before => {}
                    CopyReadResult::Received => break false,
                    CopyReadResult::Done => break true,
                    CopyReadResult::Failed(reason) => {
                        let message = format!("COPY from stdin failed: {reason}");
                        return Err(PgError::new(code::QUERY_CANCELED, message));
                    }
                    CopyReadResult::Interrupted => session_info.backend.check_for_interrupts()?,
                },
                Source::File(file) => {
                    let read = file.take(FILE_CHUNK_BYTES).read_to_end(&mut self.bytes);
                    let read = read.map_err(|error| {
                        let message =
                            format!("could not read from COPY file: {}", super::os_error_message(&error));
                        PgError::new(code::IO_ERROR, message)
                    })?;
                    break read == 0;
                }
                #[cfg(test)]
                Source::Chunks(pieces) => {
                    break match pieces.pop() {
                        Some(piece) => {
                            self.bytes.extend(piece);
                            false
                        }
                        None => true,
                    };
                }
            }
        };
        self.progress
            .inspect(|progress| progress.add(ProgressParam::COPY_BYTES_PROCESSED, self.bytes.len() - before));
        Ok(!self.is_at_end)
    }

    /// Replaces all remaining input with `bytes`.
    pub(super) fn replace_remaining(&mut self, bytes: Vec<u8>) {
        (self.bytes, self.consumed_bytes, self.is_at_end) = (bytes, 0, true);
    }

    /// Reads and discards the remaining input, so that all of the client's COPY messages are consumed.
    pub(super) fn finish(&mut self) -> PgResult<()> {
        self.unconverted_bytes.clear();
        while self.read_from_source()? {
            interrupts::check()?;
            self.consumed_bytes = self.bytes.len();
        }
        Ok(())
    }
}
