//! String constants: standard, escape (`E''`), Unicode (`U&''`), and continued ones.

use super::{Lexer, is_whitespace};
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

impl Lexer<'_> {
    /// Lexes a `'...'` string. `prefix` is the number of letters before the opening quote.
    pub(super) fn lex_standard_string(
        &mut self,
        start: usize,
        prefix: usize,
        make: fn(String) -> Token,
    ) -> PgResult<()> {
        self.pos += prefix;
        let message = match self.bytes[start] {
            b'b' | b'B' => "unterminated bit string literal",
            b'x' | b'X' => "unterminated hexadecimal string literal",
            _ => "unterminated quoted string",
        };
        let value = self.read_quoted_body(start, message)?;
        self.push(make(value), start);
        Ok(())
    }

    /// Reads from the opening quote up to and including the closing quote, plus any continuation strings.
    fn read_quoted_body(&mut self, start: usize, unterminated: &str) -> PgResult<String> {
        let mut value = String::new();
        loop {
            self.pos += 1;
            loop {
                let rest = &self.text[self.pos..];
                let Some(quote) = rest.find('\'') else {
                    self.pos = self.bytes.len();
                    return Err(self.error_near_text(start, unterminated));
                };
                value.push_str(&rest[..quote]);
                self.pos += quote + 1;
                if self.peek(0) != b'\'' {
                    break;
                }
                value.push('\'');
                self.pos += 1;
            }
            if !self.skip_to_continuation() {
                return Ok(value);
            }
        }
    }

    /// Whether the string continues after whitespace that contains a newline. If so, advances to the next opening
    /// quote.
    fn skip_to_continuation(&mut self) -> bool {
        let mut at = self.pos;
        let mut newline = false;
        loop {
            match self.bytes.get(at) {
                Some(b) if is_whitespace(*b) => {
                    newline |= matches!(b, b'\n' | b'\r');
                    at += 1;
                }
                // Line comments are allowed between the parts of a continued string.
                Some(b'-') if self.bytes.get(at + 1) == Some(&b'-') => {
                    while self.bytes.get(at).is_some_and(|b| !matches!(b, b'\n' | b'\r')) {
                        at += 1;
                    }
                }
                Some(b'\'') if newline => {
                    self.pos = at;
                    return true;
                }
                _ => return false,
            }
        }
    }

    /// Lexes an `E'...'` string, or a plain string in which backslashes are treated as escapes.
    pub(super) fn lex_escape_string(&mut self, start: usize) -> PgResult<()> {
        let mut value: Vec<u8> = Vec::new();
        let mut surrogate: Option<u32> = None;
        self.pos += usize::from(self.peek(0) != b'\'');
        loop {
            self.pos += 1;
            loop {
                let Some(&b) = self.bytes.get(self.pos) else {
                    return Err(self.error_near_text(start, "unterminated quoted string"));
                };
                if surrogate.is_some() && !(b == b'\\' && matches!(self.peek(1), b'u' | b'U')) {
                    let at = self.pos;
                    self.pos += self.next_char_len();
                    return Err(self.error_near_text(at, "invalid Unicode surrogate pair"));
                }
                match b {
                    b'\'' if self.peek(1) == b'\'' => {
                        value.push(b'\'');
                        self.pos += 2;
                    }
                    b'\'' => break,
                    b'\\' => self.read_escape(start, &mut value, &mut surrogate)?,
                    _ => {
                        value.push(b);
                        self.pos += 1;
                    }
                }
            }
            self.pos += 1;
            if !self.skip_to_continuation() {
                break;
            }
        }
        let value = String::from_utf8(value).map_err(|e| invalid_utf8_error(&e).at(Some(start)))?;
        if value.contains('\0') {
            return Err(invalid_bytes_error("0x00").at(Some(start)));
        }
        self.push(Token::EscapedStringLiteral(value), start);
        Ok(())
    }

    /// Reads one backslash escape, and appends the bytes that it represents to `value`.
    fn read_escape(
        &mut self,
        start: usize,
        value: &mut Vec<u8>,
        surrogate: &mut Option<u32>,
    ) -> PgResult<()> {
        let at = self.pos;
        let Some(&b) = self.bytes.get(at + 1) else {
            self.pos = self.bytes.len();
            return Err(self.error_near_text(start, "unterminated quoted string"));
        };
        self.pos += 2;
        let plain = match b {
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'0'..=b'7' => {
                self.pos -= 1;
                let digits = self.take_digits(3, 8);
                (u32::from_str_radix(digits, 8).unwrap_or(0) & 0xff) as u8
            }
            b'x' if self.peek(0).is_ascii_hexdigit() => {
                let digits = self.take_digits(2, 16);
                u8::from_str_radix(digits, 16).unwrap_or(0)
            }
            b'u' | b'U' => {
                let want = if b == b'u' { 4 } else { 8 };
                let digits = self.take_digits(want, 16);
                if digits.len() != want {
                    let hint = "Unicode escapes must be \\uXXXX or \\UXXXXXXXX.";
                    let error = PgError::new(code::INVALID_ESCAPE_SEQUENCE, "invalid Unicode escape");
                    return Err(error.hint(hint).at(Some(at)));
                }
                let point = u32::from_str_radix(digits, 16).unwrap_or(u32::MAX);
                let near = |e: PgError| self.error_near_text(at, e.message());
                if let Some(c) = combine_surrogates(point, surrogate, at).map_err(near)? {
                    value.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
                }
                return Ok(());
            }
            other => other,
        };
        value.push(plain);
        Ok(())
    }

    fn take_digits(&mut self, most: usize, radix: u32) -> &str {
        let start = self.pos;
        while self.pos - start < most && (self.peek(0) as char).is_digit(radix) {
            self.pos += 1;
        }
        &self.text[start..self.pos]
    }

    /// Lexes `U&'...'` or `U&"..."`, with the UESCAPE clause that may follow.
    pub(super) fn lex_unicode_token(&mut self, start: usize) -> PgResult<()> {
        self.pos += 2;
        let body_start = self.pos + 1;
        let is_string = self.peek(0) == b'\'';
        let raw = if is_string {
            self.read_quoted_body(start, "unterminated quoted string")?
        } else {
            let name = self.read_quoted_identifier_body(start)?;
            if name.is_empty() {
                return Err(self.error_near_text(start, "zero-length delimited identifier"));
            }
            name
        };
        let escape = self.read_uescape_clause()?;
        let value = decode_unicode_escapes(&raw, escape, body_start)?;
        if is_string {
            self.push(Token::UnicodeStringLiteral(value), start);
        } else {
            let name = self.truncate_identifier(value);
            self.push(super::word_token(name, Some('"')), start);
        }
        Ok(())
    }

    /// Reads `UESCAPE 'c'` if it is next, and returns the escape character. The default is a backslash.
    fn read_uescape_clause(&mut self) -> PgResult<char> {
        let back = self.pos;
        if !self.skip_whitespace()?
            || !self.text[self.pos..].get(..7).is_some_and(|w| w.eq_ignore_ascii_case("uescape"))
        {
            self.pos = back;
            return Ok('\\');
        }
        self.pos += 7;
        self.skip_whitespace()?;
        let start = self.pos;
        if self.peek(0) != b'\'' {
            self.pos += self.next_char_len();
            self.skip_ident_part();
            return Err(self.error_near_text(start, "UESCAPE must be followed by a simple string literal"));
        }
        let text = self.read_quoted_body(start, "unterminated quoted string")?;
        let mut chars = text.chars();
        match (chars.next(), chars.next()) {
            (Some(c), None)
                if !c.is_ascii_hexdigit() && !matches!(c, '+' | '\'' | '"') && !c.is_ascii_whitespace() =>
            {
                Ok(c)
            }
            _ => Err(self.error_near_text(start, "invalid Unicode escape character")),
        }
    }
}

/// Combines a code point with the pending high surrogate, if any. Returns `None` if the code point is itself a high
/// surrogate.
fn combine_surrogates(point: u32, surrogate: &mut Option<u32>, at: usize) -> PgResult<Option<char>> {
    match (surrogate.take(), point) {
        (Some(first), 0xdc00..=0xdfff) => {
            let point = 0x10000 + ((first - 0xd800) << 10) + (point - 0xdc00);
            Ok(char::from_u32(point))
        }
        (Some(_), _) | (None, 0xdc00..=0xdfff) => Err(invalid_surrogate_error(at)),
        (None, 0xd800..=0xdbff) => {
            *surrogate = Some(point);
            Ok(None)
        }
        (None, point) => match char::from_u32(point) {
            Some('\0') | None => {
                let error = PgError::new(code::SYNTAX_ERROR, "invalid Unicode escape value");
                Err(error.at(Some(at)))
            }
            found => Ok(found),
        },
    }
}

/// Decodes the `\XXXX` and `\+XXXXXX` escapes in `raw`. `at` is its byte offset in the query, for error positions.
fn decode_unicode_escapes(raw: &str, escape: char, at: usize) -> PgResult<String> {
    let mut value = String::with_capacity(raw.len());
    let mut surrogate = None;
    let mut rest = raw;
    while let Some(c) = rest.chars().next() {
        let here = at + (raw.len() - rest.len());
        rest = &rest[c.len_utf8()..];
        if c != escape {
            if surrogate.is_some() {
                return Err(invalid_surrogate_error(here));
            }
            value.push(c);
            continue;
        }
        if let Some(after) = rest.strip_prefix(escape) {
            if surrogate.is_some() {
                return Err(invalid_surrogate_error(here));
            }
            value.push(escape);
            rest = after;
            continue;
        }
        let (digits, len) = match rest.strip_prefix('+') {
            Some(long) => (long.get(..6), 7),
            None => (rest.get(..4), 4),
        };
        let Some(digits) = digits.filter(|d| d.bytes().all(|b| b.is_ascii_hexdigit())) else {
            let hint = format!("Unicode escapes must be {escape}XXXX or {escape}+XXXXXX.");
            let error = PgError::new(code::SYNTAX_ERROR, "invalid Unicode escape");
            return Err(error.hint(hint).at(Some(here)));
        };
        let point = u32::from_str_radix(digits, 16).unwrap_or(u32::MAX);
        value.extend(combine_surrogates(point, &mut surrogate, here)?);
        rest = &rest[len..];
    }
    match surrogate {
        Some(_) => Err(invalid_surrogate_error(at + raw.len())),
        None => Ok(value),
    }
}

fn invalid_surrogate_error(at: usize) -> PgError {
    PgError::new(code::SYNTAX_ERROR, "invalid Unicode surrogate pair").at(Some(at))
}

fn invalid_bytes_error(bytes: &str) -> PgError {
    let text = format!("invalid byte sequence for encoding \"UTF8\": {bytes}");
    PgError::new(code::CHARACTER_NOT_IN_REPERTOIRE, text)
}

fn invalid_utf8_error(error: &std::string::FromUtf8Error) -> PgError {
    let from = error.utf8_error().valid_up_to();
    let bytes = &error.as_bytes()[from..];
    let len = error.utf8_error().error_len().unwrap_or(bytes.len()).max(1);
    let shown: Vec<String> = bytes[..len].iter().map(|b| format!("0x{b:02x}")).collect();
    invalid_bytes_error(&shown.join(" "))
}
