//! Splits COPY's text and CSV input into lines, and recognizes the end-of-data marker.
//!
//! The first line determines the newline style. A different style later on is an error, because it is usually data that
//! should have been escaped (PostgreSQL's `CopyReadLineText`).

use super::input::Input;
use super::options::{CopyFormat, CopyOptions};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

/// The newline style of the input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LineEnd {
    Newline,
    CarriageReturn,
    CrLf,
}

/// A reader that returns the input one line at a time.
pub(super) struct LineReader<'a> {
    input: Input<'a>,
    /// The CSV quote and escape characters; `None` for text format.
    csv_quote_and_escape: Option<(u8, u8)>,
    line_end: Option<LineEnd>,
    /// The length of the current line, without its terminator.
    line_length: usize,
    /// The offset in the unconsumed input at which the next line starts.
    next_line_offset: usize,
    is_at_end: bool,
    /// The number of the current line, starting at 1.
    pub line_number: u64,
}

/// The meaning of a special byte found while scanning a line.
enum LineScanStep {
    /// Ordinary data: skip this many bytes and continue.
    Skip(usize),
    /// The line ends here, with a terminator of this many bytes.
    EndOfLine(usize),
    /// The end-of-data marker.
    EndOfDataMarker,
}

impl<'a> LineReader<'a> {
    pub(super) fn new(input: Input<'a>, options: &CopyOptions) -> LineReader<'a> {
        let csv_quote_and_escape =
            (options.format == CopyFormat::Csv).then_some((options.quote, options.escape));
        LineReader {
            input,
            csv_quote_and_escape,
            line_end: None,
            line_length: 0,
            next_line_offset: 0,
            is_at_end: false,
            line_number: 0,
        }
    }

    /// Returns the current line.
    pub(super) fn line(&self) -> &[u8] {
        &self.input.unconsumed_bytes()[..self.line_length]
    }

    /// Returns the current line as a string.
    pub(super) fn text(&self) -> PgResult<&str> {
        std::str::from_utf8(self.line()).map_err(|_| PgError::internal("a line was checked to be UTF-8"))
    }

    /// Moves to the next line. Returns false at the end of the data.
    ///
    /// # Errors
    /// `22P04` for inconsistent newline styles, `22021` for invalid UTF-8, or an error from reading the input.
    pub(super) fn advance(&mut self) -> PgResult<bool> {
        self.input.consume(self.next_line_offset);
        (self.line_length, self.next_line_offset) = (0, 0);
        if self.is_at_end {
            return Ok(false);
        }
        self.line_number += 1;
        match self.csv_quote_and_escape {
            None => self.scan_text()?,
            Some((quote, escape)) => self.scan_csv(quote, escape)?,
        }
        if self.is_at_end && self.line_length == 0 {
            return Ok(false);
        }
        match std::str::from_utf8(self.line()) {
            Ok(_) if memchr::memchr(0, self.line()).is_some() => Err(invalid_utf8_error(&[0])),
            Ok(_) => Ok(true),
            Err(error) => Err(invalid_utf8_error(&self.line()[error.valid_up_to()..])),
        }
    }

    fn scan_text(&mut self) -> PgResult<()> {
        let mut at = 0;
        loop {
            let window = self.input.unconsumed_bytes();
            match memchr::memchr3(b'\n', b'\r', b'\\', &window[at..]) {
                None => {
                    at = window.len();
                    if !self.input.fill()? {
                        return self.set_data_end(at, at);
                    }
                }
                Some(found) => {
                    at += found;
                    match self.classify_special_byte(at)? {
                        LineScanStep::Skip(count) => at += count,
                        LineScanStep::EndOfLine(count) => return self.set_line_end(at, count),
                        LineScanStep::EndOfDataMarker => return self.handle_end_marker(at),
                    }
                }
            }
        }
    }

    fn scan_csv(&mut self, quote: u8, escape: u8) -> PgResult<()> {
        // If the quote and escape characters are the same, a doubled one simply toggles quoting off and on again.
        let escape = (escape != quote).then_some(escape);
        let (mut at, mut quoted, mut escaped) = (0, false, false);
        loop {
            // The first byte may start the end-of-data marker. After that, only quotes and newlines matter.
            if at > 0 && (escape.is_none() || !quoted) {
                let rest = &self.input.unconsumed_bytes()[at..];
                at += memchr::memchr3(quote, b'\n', b'\r', rest).unwrap_or(rest.len());
            }
            let Some(&byte) = self.input.unconsumed_bytes().get(at) else {
                if !self.input.fill()? {
                    return self.set_data_end(at, at);
                }
                continue;
            };
            if quoted && Some(byte) == escape {
                escaped = !escaped;
            }
            if byte == quote && !escaped {
                quoted = !quoted;
            }
            if Some(byte) != escape {
                escaped = false;
            }
            let step = match byte {
                b'\n' | b'\r' if quoted => {
                    // A quoted newline does not end the row, but still counts toward the line number.
                    let end = if self.line_end == Some(LineEnd::Newline) { b'\n' } else { b'\r' };
                    self.line_number += u64::from(byte == end);
                    LineScanStep::Skip(1)
                }
                b'\n' | b'\r' => self.classify_special_byte(at)?,
                b'\\' if at == 0 && !Behavior::StrictEndOfCopy.is_enabled() => {
                    self.classify_special_byte(at)?
                }
                _ => LineScanStep::Skip(1),
            };
            match step {
                LineScanStep::Skip(count) => at += count,
                LineScanStep::EndOfLine(count) => return self.set_line_end(at, count),
                LineScanStep::EndOfDataMarker => return self.handle_end_marker(at),
            }
        }
    }

    /// Returns the byte at offset `at` in the unconsumed input, or `None` if the input ends before it.
    fn peek(&mut self, at: usize) -> PgResult<Option<u8>> {
        while self.input.unconsumed_bytes().len() <= at {
            if !self.input.fill()? {
                return Ok(None);
            }
        }
        Ok(Some(self.input.unconsumed_bytes()[at]))
    }

    /// Classifies the newline, carriage return or backslash at offset `at`.
    fn classify_special_byte(&mut self, at: usize) -> PgResult<LineScanStep> {
        match self.input.unconsumed_bytes()[at] {
            b'\n' => match self.line_end {
                None | Some(LineEnd::Newline) => {
                    self.line_end = Some(LineEnd::Newline);
                    Ok(LineScanStep::EndOfLine(1))
                }
                _ => Err(self.unescaped_newline_error("newline", "\\n")),
            },
            b'\r' => match (self.line_end, self.peek(at + 1)?) {
                (None | Some(LineEnd::CrLf), Some(b'\n')) => {
                    self.line_end = Some(LineEnd::CrLf);
                    Ok(LineScanStep::EndOfLine(2))
                }
                (None | Some(LineEnd::CarriageReturn), _) => {
                    self.line_end = Some(LineEnd::CarriageReturn);
                    Ok(LineScanStep::EndOfLine(1))
                }
                _ => Err(self.unescaped_newline_error("carriage return", "\\r")),
            },
            _ => self.classify_backslash(at),
        }
    }

    /// Classifies a backslash. `\.` followed by a newline ends the data. In text format, any other byte after a
    /// backslash is data.
    fn classify_backslash(&mut self, at: usize) -> PgResult<LineScanStep> {
        let next = self.peek(at + 1)?;
        if next != Some(b'.') {
            return Ok(LineScanStep::Skip(if self.csv_quote_and_escape.is_some() || next.is_none() {
                1
            } else {
                2
            }));
        }
        let mut behind = self.peek(at + 2)?;
        let wrong_style = self.line_end == Some(LineEnd::CrLf) && behind == Some(b'\n');
        if self.line_end == Some(LineEnd::CrLf) && behind == Some(b'\r') {
            behind = self.peek(at + 3)?;
        }
        let is_strict = Behavior::StrictEndOfCopy.is_enabled();
        let fault = match (behind, self.line_end) {
            _ if wrong_style => "end-of-copy marker does not match previous newline style",
            _ if is_strict && (at > 0 || !matches!(behind, Some(b'\n' | b'\r'))) => {
                "end-of-copy marker is not alone on its line"
            }
            (Some(b'\n'), None | Some(LineEnd::Newline | LineEnd::CrLf)) => {
                return Ok(LineScanStep::EndOfDataMarker);
            }
            (Some(b'\r'), None | Some(LineEnd::CarriageReturn)) => return Ok(LineScanStep::EndOfDataMarker),
            (Some(b'\n' | b'\r'), _) => "end-of-copy marker does not match previous newline style",
            // The marker may be at the very end of the input.
            (None, _) => return Ok(LineScanStep::EndOfDataMarker),
            _ => "end-of-copy marker corrupt",
        };
        match self.csv_quote_and_escape {
            Some(_) => Ok(LineScanStep::Skip(2)),
            None => Err(bad_format_error(fault)),
        }
    }

    fn unescaped_newline_error(&self, what: &str, sequence: &str) -> PgError {
        match self.csv_quote_and_escape {
            None => bad_format_error(&format!("literal {what} found in data"))
                .hint(format!("Use \"{sequence}\" to represent {what}.")),
            Some(_) => bad_format_error(&format!("unquoted {what} found in data"))
                .hint(format!("Use quoted CSV field to represent {what}.")),
        }
    }

    fn set_line_end(&mut self, length: usize, end: usize) -> PgResult<()> {
        (self.line_length, self.next_line_offset) = (length, length + end);
        Ok(())
    }

    fn set_data_end(&mut self, length: usize, taken: usize) -> PgResult<()> {
        self.is_at_end = true;
        (self.line_length, self.next_line_offset) = (length, taken);
        Ok(())
    }

    /// Handles the end-of-data marker. Text before it on the same line is the last line; everything after it is
    /// ignored.
    fn handle_end_marker(&mut self, at: usize) -> PgResult<()> {
        let line = self.input.unconsumed_bytes()[..at].to_vec();
        self.input.finish()?;
        self.input.replace_remaining(line);
        self.set_data_end(at, at)
    }
}

/// Builds a `22P04` (bad COPY file format) error.
pub(super) fn bad_format_error(message: &str) -> PgError {
    PgError::new(code::BAD_COPY_FILE_FORMAT, message)
}

/// Builds the `22021` error for invalid UTF-8. It shows as many bytes as the invalid sequence should have.
pub(super) fn invalid_utf8_error(bytes: &[u8]) -> PgError {
    let expected = match bytes.first() {
        Some(0xC0..=0xDF) => 2,
        Some(0xE0..=0xEF) => 3,
        Some(0xF0..=0xF7) => 4,
        _ => 1,
    };
    let shown: Vec<String> = bytes.iter().take(expected).map(|byte| format!("0x{byte:02x}")).collect();
    let message = format!("invalid byte sequence for encoding \"UTF8\": {}", shown.join(" "));
    PgError::new(code::CHARACTER_NOT_IN_REPERTOIRE, message)
}

#[cfg(test)]
mod tests {
    use super::super::input::Source;
    use super::*;
    use crate::copy::options::{ColumnSelection, HeaderOption};

    fn options(format: CopyFormat) -> CopyOptions {
        CopyOptions {
            freeze: false,
            format,
            delimiter: b',',
            null_marker: String::new(),
            header: HeaderOption::No,
            quote: b'"',
            escape: b'"',
            force_quote: ColumnSelection::None,
            force_not_null: ColumnSelection::None,
            force_null: ColumnSelection::None,
            encoding: None,
            default_marker: None,
            on_error: None,
        }
    }

    /// Reads `data` in chunks of every possible size, and compares the resulting lines and error with `expect`.
    fn assert_reads_lines(format: CopyFormat, data: &str, expect: &[&str]) {
        for size in 1..=data.len().max(1) {
            let mut pieces: Vec<Vec<u8>> = data.as_bytes().chunks(size).map(<[u8]>::to_vec).collect();
            pieces.reverse();
            let mut lines = LineReader::new(Input::new(Source::Chunks(pieces)), &options(format));
            let mut got = Vec::new();
            loop {
                match lines.advance() {
                    Ok(true) => got.push(String::from_utf8_lossy(lines.line()).into_owned()),
                    Ok(false) => break,
                    Err(error) => {
                        got.push(format!("{}: {}", lines.line_number, error.message()));
                        break;
                    }
                }
            }
            assert_eq!(got, expect, "{data:?} in pieces of {size}");
        }
    }

    #[test]
    fn reads_text_lines() {
        let text = |data: &str, expect: &[&str]| assert_reads_lines(CopyFormat::Text, data, expect);
        text("", &[]);
        text("a\nb\n", &["a", "b"]);
        text("a\n\nb", &["a", "", "b"]);
        text("a\r\nb\r\n", &["a", "b"]);
        text("a\rb\r", &["a", "b"]);
        text("a\\\nb\nc\n", &["a\\\nb", "c"]);
        text("a\n\\.\nb\n", &["a"]);
        text("a\\.\nb\n", &["a"]);
        text("a\\\\.\nb\n", &["a\\\\.", "b"]);
        text("a\n\\.x\n", &["a", "2: end-of-copy marker corrupt"]);
        text("a\nb\rc\n", &["a", "2: literal carriage return found in data"]);
        text("a\rb\n", &["a", "2: literal newline found in data"]);
        text("a\r\nb\nc\r\n", &["a", "2: literal newline found in data"]);
    }

    #[test]
    fn reads_csv_lines() {
        let csv = |data: &str, expect: &[&str]| assert_reads_lines(CopyFormat::Csv, data, expect);
        csv("a,b\nc\n", &["a,b", "c"]);
        csv("\"a\nb\",c\nd\n", &["\"a\nb\",c", "d"]);
        csv("\"a\"\"\nb\"\nc", &["\"a\"\"\nb\"", "c"]);
        csv("a\\.\nb\n\\.\nc\n", &["a\\.", "b"]);
        csv("\\.x\n", &["\\.x"]);
        csv("a\nb\rc\n", &["a", "2: unquoted carriage return found in data"]);
    }
}
