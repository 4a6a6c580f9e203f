//! Tokens of the `jsonpath` language (PostgreSQL's `jsonpath_scan.l`).

use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

/// One token.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Token {
    /// An unquoted word (a key, keyword or method name), with escapes decoded.
    Word(String),
    String(String),
    Integer(String),
    Number(String),
    /// A variable reference: `$name` or `$"name"`.
    Variable(String),
    /// An operator or punctuation, such as `&&`, `==` or `(`.
    Symbol(&'static str),
    End,
}

/// A token, with the text that an error message shows for it.
#[derive(Clone, Debug)]
pub(crate) struct Lexeme {
    pub(crate) token: Token,
    /// The token's text as shown in syntax errors. It is empty where PostgreSQL's message would say "at end of input",
    /// which includes the actual end of the input.
    pub(crate) error_text: String,
}

/// The operator and punctuation symbols. Each is listed before any symbol that is a prefix of it.
const SYMBOLS: [&str; 32] = [
    "&&", "||", "**", "<=", "==", "<>", "!=", ">=", "!", "<", ">", "?", "%", "$", ".", "[", "]", "{", "}",
    "(", ")", "|", "&", "=", "@", "#", ",", "*", ":", "-", "+", "/",
];

fn is_punctuation(byte: u8) -> bool {
    b"?%$.[]{}()|&!=<>@#,*:-+/".contains(&byte)
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0C)
}

/// Whether a byte can be part of an unquoted word.
fn is_word_byte(byte: u8) -> bool {
    !is_punctuation(byte) && !is_space(byte) && !matches!(byte, b'\\' | b'"')
}

/// The `42601` syntax error, quoting the text at which it occurred.
pub(crate) fn syntax_error_at(message: &str, shown: &str) -> PgError {
    let text = if shown.is_empty() {
        format!("{message} at end of jsonpath input")
    } else {
        format!("{message} at or near \"{shown}\" of jsonpath input")
    };
    PgError::new(code::SYNTAX_ERROR, text)
}

/// The "invalid input syntax" error with the given SQLSTATE and detail.
pub(crate) fn invalid_input_error(code: redoubt_error::SqlState, detail: impl Into<String>) -> PgError {
    PgError::new(code, "invalid input syntax for type jsonpath").detail(detail)
}

/// Reads tokens one after the other.
pub(crate) struct Lexer<'a> {
    text: &'a str,
    offset: usize,
}

impl<'a> Lexer<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Lexer { text, offset: 0 }
    }

    fn byte_at(&self, at: usize) -> Option<u8> {
        self.text.as_bytes().get(at).copied()
    }

    fn count_bytes_while(&self, from: usize, belongs: fn(u8) -> bool) -> usize {
        self.text.as_bytes()[from..].iter().take_while(|byte| belongs(**byte)).count()
    }

    /// Returns the next token.
    ///
    /// # Errors
    /// `42601` for malformed tokens, `22P02` and `22P05` for escapes that do not denote a valid character.
    pub(crate) fn next(&mut self) -> PgResult<Lexeme> {
        loop {
            self.offset += self.count_bytes_while(self.offset, is_space);
            if !self.text[self.offset..].starts_with("/*") {
                break;
            }
            match self.text[self.offset + 2..].find("*/") {
                Some(len) => self.offset += 2 + len + 2,
                None => return Err(syntax_error_at("unexpected end of comment", "")),
            }
        }
        let Some(first) = self.byte_at(self.offset) else {
            return Ok(Lexeme { token: Token::End, error_text: String::new() });
        };
        match first {
            b'"' => {
                let value = self.scan_quoted_string(self.offset + 1)?;
                Ok(Lexeme { token: Token::String(value), error_text: "\"".into() })
            }
            b'$' if self.byte_at(self.offset + 1) == Some(b'"') => {
                let value = self.scan_quoted_string(self.offset + 2)?;
                Ok(Lexeme { token: Token::Variable(value), error_text: "\"".into() })
            }
            b'$' if self.byte_at(self.offset + 1).is_some_and(is_word_byte) => {
                let end = self.offset + 1 + self.count_bytes_while(self.offset + 1, is_word_byte);
                let error_text = self.text[self.offset..end].to_owned();
                self.offset = end;
                Ok(Lexeme { token: Token::Variable(error_text[1..].to_owned()), error_text })
            }
            _ => match self.scan_number()? {
                Some(lexeme) => Ok(lexeme),
                None if is_punctuation(first) => {
                    let rest = &self.text[self.offset..];
                    let symbol = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol));
                    let symbol =
                        *symbol.ok_or_else(|| PgError::internal("a special character is no symbol"))?;
                    self.offset += symbol.len();
                    Ok(Lexeme { token: Token::Symbol(symbol), error_text: symbol.to_owned() })
                }
                None => self.scan_word(),
            },
        }
    }

    /// The length of a run of digits, which may have single underscores between them.
    fn digit_run_len(&self, from: usize, radix: u32) -> usize {
        let is_digit = |at| self.byte_at(at).is_some_and(|byte| char::from(byte).is_digit(radix));
        let separates = |at| at > from && self.byte_at(at) == Some(b'_') && is_digit(at + 1);
        (from..)
            .take_while(|at| is_digit(*at) || separates(*at) && Behavior::ExtendedNumbers.is_enabled())
            .count()
    }

    /// Scans a hexadecimal, octal or binary integer.
    fn scan_prefixed_integer(&mut self) -> Option<Lexeme> {
        let radix = match (self.byte_at(self.offset)?, self.byte_at(self.offset + 1)?.to_ascii_lowercase()) {
            (b'0', b'x') => 16,
            (b'0', b'o') => 8,
            (b'0', b'b') => 2,
            _ => return None,
        };
        let len = 2 + self.digit_run_len(self.offset + 2, radix);
        if len == 2 || len < self.count_bytes_while(self.offset, is_word_byte) {
            return None;
        }
        let error_text = self.text[self.offset..self.offset + len].to_owned();
        self.offset += len;
        Some(Lexeme { token: Token::Integer(error_text.clone()), error_text })
    }

    /// Scans a number. Returns `None` if the text here is not a number, or is only the start of a longer word.
    fn scan_number(&mut self) -> PgResult<Option<Lexeme>> {
        if Behavior::ExtendedNumbers.is_enabled()
            && let Some(lexeme) = self.scan_prefixed_integer()
        {
            return Ok(Some(lexeme));
        }
        let digits = |from: usize| self.digit_run_len(from, 10);
        let start = self.offset;
        let mut end = start;
        match self.byte_at(start) {
            Some(b'0') => end += 1,
            Some(b'1'..=b'9') => end += digits(start),
            Some(b'.') if digits(start + 1) > 0 => {}
            _ => return Ok(None),
        }
        let mut is_integer = true;
        if self.byte_at(end) == Some(b'.') {
            is_integer = false;
            end += 1 + digits(end + 1);
        }
        if matches!(self.byte_at(end), Some(b'e' | b'E')) {
            let sign = usize::from(matches!(self.byte_at(end + 1), Some(b'+' | b'-')));
            let count = digits(end + 1 + sign);
            if count > 0 {
                is_integer = false;
                end += 1 + sign + count;
            } else if sign == 1 {
                return Err(syntax_error_at("invalid numeric literal", &self.text[start..end + 2]));
            }
        }
        if self.byte_at(end).is_some_and(is_word_byte) {
            let char_len = self.text[end..].chars().next().map_or(1, char::len_utf8);
            // PostgreSQL's scanner matches bytes, and the longest token wins.
            if self.count_bytes_while(start, is_word_byte) > end + 1 - start {
                return Ok(None);
            }
            let shown = &self.text[start..end + char_len];
            return Err(syntax_error_at("trailing junk after numeric literal", shown));
        }
        let error_text = self.text[start..end].to_owned();
        self.offset = end;
        let token =
            if is_integer { Token::Integer(error_text.clone()) } else { Token::Number(error_text.clone()) };
        Ok(Some(Lexeme { token, error_text }))
    }

    fn scan_word(&mut self) -> PgResult<Lexeme> {
        let mut value = String::new();
        loop {
            match self.byte_at(self.offset) {
                Some(b'\\') => self.scan_escape(&mut value)?,
                Some(byte) if is_word_byte(byte) => {
                    let end = self.offset + self.count_bytes_while(self.offset, is_word_byte);
                    value.push_str(&self.text[self.offset..end]);
                    self.offset = end;
                }
                _ => break,
            }
        }
        // PostgreSQL's error shows the whitespace that its scanner read after the word, or nothing if it pushed a
        // symbol back.
        let blanks = self.count_bytes_while(self.offset, is_space);
        let error_text = self.text[self.offset..self.offset + blanks].to_owned();
        Ok(Lexeme { token: Token::Word(value), error_text })
    }

    fn scan_quoted_string(&mut self, from: usize) -> PgResult<String> {
        let mut value = String::new();
        self.offset = from;
        loop {
            match self.byte_at(self.offset) {
                None => {
                    return Err(syntax_error_at(
                        Behavior::JsonpathStringErrors.select_if_enabled(
                            "unterminated quoted string",
                            "unexpected end of quoted string",
                        ),
                        "",
                    ));
                }
                Some(b'"') => {
                    self.offset += 1;
                    return Ok(value);
                }
                Some(b'\\') => self.scan_escape(&mut value)?,
                Some(_) => {
                    let end = self.offset
                        + self.count_bytes_while(self.offset, |byte| !matches!(byte, b'\\' | b'"'));
                    value.push_str(&self.text[self.offset..end]);
                    self.offset = end;
                }
            }
        }
    }

    /// Parses the escape at the current position.
    fn scan_escape(&mut self, value: &mut String) -> PgResult<()> {
        let start = self.offset;
        let Some(letter) = self.text[start + 1..].chars().next() else {
            return Err(syntax_error_at("unexpected end after backslash", "\\"));
        };
        match letter {
            'u' => return self.scan_unicode_escapes(value),
            'x' => {
                let digits = self.text.as_bytes()[start + 2..]
                    .iter()
                    .take(2)
                    .take_while(|byte| byte.is_ascii_hexdigit())
                    .count();
                let end = start + 2 + digits;
                if digits < 2 {
                    return Err(syntax_error_at(
                        Behavior::JsonpathStringErrors.select_if_enabled(
                            "invalid hexadecimal character sequence",
                            "invalid hex character sequence",
                        ),
                        &self.text[start..end],
                    ));
                }
                let code = u32::from_str_radix(&self.text[start + 2..end], 16).unwrap_or(0);
                self.offset = end;
                return push_char(code, value);
            }
            'b' => value.push('\u{8}'),
            'f' => value.push('\u{c}'),
            'n' => value.push('\n'),
            'r' => value.push('\r'),
            't' => value.push('\t'),
            'v' => value.push('\u{b}'),
            other => value.push(other),
        }
        self.offset = start + 1 + letter.len_utf8();
        Ok(())
    }

    /// Parses a run of `\uXXXX` and `\u{X...}` escapes. Both halves of a surrogate pair must be in the same run.
    fn scan_unicode_escapes(&mut self, value: &mut String) -> PgResult<()> {
        let start = self.offset;
        let mut high: Option<u32> = None;
        let mut codes = Vec::new();
        while self.text[self.offset..].starts_with("\\u") {
            let bytes = self.text.as_bytes();
            let braced = self.byte_at(self.offset + 2) == Some(b'{');
            let first = self.offset + 2 + usize::from(braced);
            let most = if braced { 6 } else { 4 };
            let count = bytes[first..].iter().take(most).take_while(|byte| byte.is_ascii_hexdigit()).count();
            let end = first + count;
            let complete = if braced { count > 0 && self.byte_at(end) == Some(b'}') } else { count == 4 };
            if !complete {
                return Err(syntax_error_at(
                    Behavior::JsonpathStringErrors
                        .select_if_enabled("invalid Unicode escape sequence", "invalid unicode sequence"),
                    &self.text[start..end],
                ));
            }
            codes.push(u32::from_str_radix(&self.text[first..end], 16).unwrap_or(0));
            self.offset = end + usize::from(braced);
        }
        let lone = "Unicode low surrogate must follow a high surrogate.";
        let fault = |detail: &str| invalid_input_error(code::INVALID_TEXT_REPRESENTATION, detail);
        for code in codes {
            match (code, high.take()) {
                (0xD800..0xDC00, Some(_)) => {
                    return Err(fault("Unicode high surrogate must not follow a high surrogate."));
                }
                (0xD800..0xDC00, None) => high = Some(code),
                (0xDC00..0xE000, Some(first)) => {
                    push_char(0x10000 + ((first & 0x3FF) << 10) + (code & 0x3FF), value)?;
                }
                (0xDC00..0xE000, None) | (_, Some(_)) => return Err(fault(lone)),
                (code, None) => push_char(code, value)?,
            }
        }
        if high.is_some() { Err(fault(lone)) } else { Ok(()) }
    }
}

fn push_char(code_point: u32, value: &mut String) -> PgResult<()> {
    if code_point == 0 {
        let error = PgError::new(code::UNTRANSLATABLE_CHARACTER, "unsupported Unicode escape sequence");
        return Err(error.detail("\\u0000 cannot be converted to text."));
    }
    value.push(
        char::from_u32(code_point)
            .ok_or_else(|| PgError::new(code::SYNTAX_ERROR, "invalid Unicode code point"))?,
    );
    Ok(())
}
