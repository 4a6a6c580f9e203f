//! Splits a line of COPY's text or CSV format into fields.

use super::lines::{bad_format_error, invalid_utf8_error};
use super::options::{CopyFormat, CopyOptions};
use redoubt_error::PgResult;
use std::ops::Range;

/// The fields of one line. Fields without escapes or quotes point into the line, the others into a buffer that is
/// reused for the next line.
#[derive(Default)]
pub(super) struct LineFields {
    fields: Vec<Field>,
    unescaped: String,
    /// The value of the DEFAULT option.
    default_marker: Option<String>,
}

enum Field {
    Null,
    Default,
    Verbatim(Range<usize>),
    Unescaped(Range<usize>),
}

impl LineFields {
    /// Returns the number of fields.
    pub(super) fn len(&self) -> usize {
        self.fields.len()
    }

    /// Returns the field at `index`, or `None` if it is NULL.
    pub(super) fn get<'a>(&'a self, index: usize, line: &'a str) -> Option<&'a str> {
        match &self.fields[index] {
            Field::Null => None,
            Field::Default => self.default_marker.as_deref(),
            Field::Verbatim(range) => Some(&line[range.clone()]),
            Field::Unescaped(range) => Some(&self.unescaped[range.clone()]),
        }
    }

    /// Whether the field at `index` is the DEFAULT marker.
    pub(super) fn is_default(&self, index: usize) -> bool {
        matches!(self.fields[index], Field::Default)
    }

    /// Recognizes the NULL and DEFAULT markers. They are matched against the raw text, before escapes are processed.
    fn match_null_or_default_marker(&self, written: &[u8], null: &str) -> Option<Field> {
        if written == null.as_bytes() {
            return Some(Field::Null);
        }
        self.default_marker.as_ref().filter(|marker| marker.as_bytes() == written).map(|_| Field::Default)
    }

    fn clear(&mut self) {
        self.fields.clear();
        self.unescaped.clear();
    }

    /// Splits a line in text or CSV format.
    pub(super) fn split(&mut self, line: &str, options: &CopyOptions) -> PgResult<()> {
        let CopyOptions { delimiter, null_marker, quote, escape, .. } = options;
        self.default_marker.clone_from(&options.default_marker);
        match options.format {
            CopyFormat::Csv => self.split_csv(line, *delimiter, null_marker, *quote, *escape),
            _ => self.split_text(line, *delimiter, null_marker),
        }
    }

    /// Splits a line in text format.
    ///
    /// # Errors
    /// `22021` if escapes produce invalid UTF-8.
    pub(super) fn split_text(&mut self, line: &str, delimiter: u8, null: &str) -> PgResult<()> {
        self.clear();
        let bytes = line.as_bytes();
        let mut start = 0;
        loop {
            let mut end = start;
            let mut escapes = false;
            loop {
                match memchr::memchr2(delimiter, b'\\', &bytes[end..]) {
                    None => end = bytes.len(),
                    Some(found) if bytes[end + found] == b'\\' => {
                        escapes = true;
                        // Skip the byte after a backslash, even if it is the delimiter.
                        end = (end + found + 2).min(bytes.len());
                        continue;
                    }
                    Some(found) => end += found,
                }
                break;
            }
            let field = if let Some(special) = self.match_null_or_default_marker(&bytes[start..end], null) {
                special
            } else if escapes {
                self.unescape(&line[start..end])?
            } else {
                Field::Verbatim(start..end)
            };
            self.fields.push(field);
            if end == bytes.len() {
                return Ok(());
            }
            start = end + 1;
        }
    }

    fn unescape(&mut self, field: &str) -> PgResult<Field> {
        let bytes = field.as_bytes();
        let mut out = Vec::with_capacity(bytes.len());
        let mut at = 0;
        loop {
            let Some(plain_bytes) = memchr::memchr(b'\\', &bytes[at..]) else {
                out.extend_from_slice(&bytes[at..]);
                break;
            };
            out.extend_from_slice(&bytes[at..][..plain_bytes]);
            at += plain_bytes + 1;
            // A backslash at the very end is taken literally.
            let Some(&escaped) = bytes.get(at) else {
                out.push(b'\\');
                break;
            };
            at += 1;
            out.push(match escaped {
                b'0'..=b'7' => {
                    at -= 1;
                    parse_numeric_escape(bytes, &mut at, 8, 3)
                }
                b'x' if bytes.get(at).is_some_and(u8::is_ascii_hexdigit) => {
                    parse_numeric_escape(bytes, &mut at, 16, 2)
                }
                b'b' => 8,
                b'f' => 12,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'v' => 11,
                other => other,
            });
        }
        let text = match std::str::from_utf8(&out) {
            Ok(text) if text.contains('\0') => return Err(invalid_utf8_error(&[0])),
            Ok(text) => text,
            Err(error) => return Err(invalid_utf8_error(&out[error.valid_up_to()..])),
        };
        let start = self.unescaped.len();
        self.unescaped.push_str(text);
        Ok(Field::Unescaped(start..self.unescaped.len()))
    }

    /// Splits a line of CSV.
    ///
    /// # Errors
    /// `22P04` when the line ends inside quotes.
    pub(super) fn split_csv(
        &mut self,
        line: &str,
        delimiter: u8,
        null: &str,
        quote: u8,
        escape: u8,
    ) -> PgResult<()> {
        self.clear();
        let bytes = line.as_bytes();
        let mut at = 0;
        loop {
            let start = at;
            match memchr::memchr2(delimiter, quote, &bytes[start..]) {
                Some(found) if bytes[start + found] == quote => {
                    let value = self.unquote(line, &mut at, delimiter, quote, escape)?;
                    self.fields.push(Field::Unescaped(value));
                }
                found => {
                    at = found.map_or(bytes.len(), |found| start + found);
                    self.fields.push(
                        self.match_null_or_default_marker(&bytes[start..at], null)
                            .unwrap_or(Field::Verbatim(start..at)),
                    );
                }
            }
            if at == bytes.len() {
                return Ok(());
            }
            at += 1;
        }
    }

    /// Reads a field that has quotes in it, up to its delimiter.
    fn unquote(
        &mut self,
        line: &str,
        at: &mut usize,
        delimiter: u8,
        quote: u8,
        escape: u8,
    ) -> PgResult<Range<usize>> {
        let bytes = line.as_bytes();
        let first = self.unescaped.len();
        let mut quoted = false;
        loop {
            let from = *at;
            let rest = &bytes[from..];
            let stop = if quoted {
                memchr::memchr2(quote, escape, rest)
            } else {
                memchr::memchr2(quote, delimiter, rest)
            };
            let Some(stop) = stop.map(|stop| from + stop) else {
                if quoted {
                    return Err(bad_format_error("unterminated CSV quoted field"));
                }
                self.unescaped.push_str(&line[from..]);
                *at = bytes.len();
                return Ok(first..self.unescaped.len());
            };
            self.unescaped.push_str(&line[from..stop]);
            *at = stop + 1;
            match bytes[stop] {
                byte if !quoted && byte == delimiter => {
                    *at = stop;
                    return Ok(first..self.unescaped.len());
                }
                _ if !quoted => quoted = true,
                // The escape character is special only before a quote or another escape character.
                byte if byte == escape
                    && bytes.get(stop + 1).is_some_and(|next| *next == quote || *next == escape) =>
                {
                    self.unescaped.push(bytes[stop + 1] as char);
                    *at = stop + 2;
                }
                byte if byte == quote => quoted = false,
                byte => self.unescaped.push(byte as char),
            }
        }
    }
}

/// Parses up to `max_digits` digits of a numeric escape sequence. The value wraps around at 256, as in PostgreSQL.
fn parse_numeric_escape(bytes: &[u8], at: &mut usize, radix: u32, max_digits: usize) -> u8 {
    let mut value = 0u32;
    for _ in 0..max_digits {
        let Some(digit) = bytes.get(*at).and_then(|byte| (*byte as char).to_digit(radix)) else { break };
        value = value * radix + digit;
        *at += 1;
    }
    value as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format_fields(fields: &LineFields, line: &str) -> Vec<String> {
        (0..fields.len())
            .map(|index| fields.get(index, line).map_or("NULL".into(), |text| format!("[{text}]")))
            .collect()
    }

    #[test]
    fn splits_text_lines() {
        let check = |line: &str, expect: &[&str]| {
            let mut fields = LineFields::default();
            let got = match fields.split_text(line, b'|', "\\N") {
                Ok(()) => format_fields(&fields, line),
                Err(error) => vec![error.message().to_string()],
            };
            assert_eq!(got, expect, "{line}");
        };
        check("", &["[]"]);
        check("a|b", &["[a]", "[b]"]);
        check("a|", &["[a]", "[]"]);
        check("\\N|x\\N|\\\\N", &["NULL", "[xN]", "[\\N]"]);
        check("a\\|b|\\t\\n\\101\\x41\\x4z\\xz\\q", &["[a|b]", "[\t\nAA\u{4}zxzq]"]);
        check("a\\", &["[a\\]"]);
        check("\\303\\244", &["[ä]"]);
        check("\\303", &["invalid byte sequence for encoding \"UTF8\": 0xc3"]);
        check("ä|ö\\|", &["[ä]", "[ö|]"]);
    }

    #[test]
    fn splits_csv_lines() {
        let check = |line: &str, expect: &[&str]| {
            for escape in *b"\"\\" {
                let line = if escape == b'"' { line.replace('\\', "\"") } else { line.to_string() };
                let mut fields = LineFields::default();
                let got = match fields.split_csv(&line, b',', "", b'"', escape) {
                    Ok(()) => format_fields(&fields, &line),
                    Err(error) => vec![error.message().to_string()],
                };
                assert_eq!(got, expect, "{line}");
            }
        };
        check("", &["NULL"]);
        check("a,,b", &["[a]", "NULL", "[b]"]);
        check("\"\",\"a,b\",", &["[]", "[a,b]", "NULL"]);
        check("\"a\\\"b\",x\"y,\"z,c", &["[a\"b]", "[xy,z]", "[c]"]);
        check("a,\"b,c", &["unterminated CSV quoted field"]);
    }
}
