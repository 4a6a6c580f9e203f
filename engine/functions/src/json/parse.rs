//! Parses JSON text into a tree that records each value's position in the text, with the same errors as PostgreSQL's
//! parser (`src/common/jsonapi.c`).
//!
//! Both types use this parser. `json` keeps its text, so its functions return slices of that text. `jsonb` keeps only
//! the parsed values.

use redoubt_error::{PgError, PgResult, code};
use std::borrow::Cow;
use std::ops::Range;

/// The maximum nesting depth. Deeper values are rejected, as PostgreSQL rejects them when it reaches its stack limit.
pub(crate) const MAX_DEPTH: usize = 2000;

/// One value of a JSON text.
#[derive(Debug)]
pub(crate) struct Node<'a> {
    /// The value's byte range in the text, without surrounding whitespace.
    pub(crate) span: Range<usize>,
    pub(crate) kind: NodeKind<'a>,
}

/// The kind and contents of a JSON value.
#[derive(Debug)]
pub(crate) enum NodeKind<'a> {
    Null,
    Bool(bool),
    /// A number. Its digits are the text at the node's span.
    Number,
    /// A string with its escapes decoded. It is left empty when parsing with [`EscapeMode::ValidateOnly`].
    String(Cow<'a, str>),
    Array(Vec<Node<'a>>),
    /// An object: its members in the order of the text, including those with duplicate keys.
    Object(Vec<(Cow<'a, str>, Node<'a>)>),
}

/// Whether string escapes are decoded. PostgreSQL's `json_in` does not decode them, so `json` may hold `\u0000` and
/// lone surrogates, which decoding rejects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EscapeMode {
    /// The tree's strings contain the decoded text.
    Decode,
    /// Escapes are only checked for syntax. The tree's strings, and the containers below its root, are left empty.
    ValidateOnly,
}

/// Parses a whole text.
///
/// # Errors
/// `22P02` and `22P05` with PostgreSQL's detail and context lines; `54001` when nested too deeply.
pub(crate) fn parse(text: &str, escapes: EscapeMode) -> PgResult<Node<'_>> {
    let mut parser = Parser::new(text, escapes);
    parser.advance()?;
    let node = parser.parse_value(0)?;
    if parser.token != Token::End {
        return Err(parser.unexpected_token_error(ExpectedToken::End));
    }
    Ok(node)
}

/// The `54001` error in the wording of PostgreSQL's stack depth check.
#[cold]
pub(crate) fn stack_depth_error() -> PgError {
    stack_depth_error_with_limit(2048)
}

pub(super) fn stack_depth_error_with_limit(limit_kb: i64) -> PgError {
    PgError::new(code::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded").hint(format!(
        "Increase the configuration parameter \"max_stack_depth\" (currently {limit_kb}kB), \
         after ensuring the platform's stack depth limit is adequate.",
    ))
}

/// Whether the whole of `text` is a valid JSON number.
pub(crate) fn is_number(text: &str) -> bool {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let (end, valid) = scan_number(digits.as_bytes(), 0);
    valid && end == digits.len()
}

/// Scans the number that starts at `at` (after its sign). Returns its end and whether it is valid. Adjacent letters and
/// digits are included, so that the error message shows the whole token.
fn scan_number(bytes: &[u8], mut at: usize) -> (usize, bool) {
    let digits_from = |from: usize| bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut valid = true;
    match bytes.get(at) {
        Some(b'0') => at += 1,
        Some(b'1'..=b'9') => at += digits_from(at),
        _ => valid = false,
    }
    if bytes.get(at) == Some(&b'.') {
        let count = digits_from(at + 1);
        valid &= count > 0;
        at += 1 + count;
    }
    if matches!(bytes.get(at), Some(b'e' | b'E')) {
        at += 1;
        if matches!(bytes.get(at), Some(b'+' | b'-')) {
            at += 1;
        }
        let count = digits_from(at);
        valid &= count > 0;
        at += count;
    }
    let rest = bytes[at..].iter().take_while(|byte| is_word_byte(**byte)).count();
    (at + rest, valid && rest == 0)
}

/// Whether a byte can be part of a word. Used to find the end of an invalid token that an error message quotes.
fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte >= 0x80
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Token {
    String,
    Number,
    True,
    False,
    Null,
    ObjectStart,
    ObjectEnd,
    ArrayStart,
    ArrayEnd,
    Comma,
    Colon,
    End,
}

/// What the parser expected when it found an unexpected token.
#[derive(Clone, Copy)]
enum ExpectedToken {
    End,
    Value,
    String,
    ArrayNext,
    ObjectFirst,
    ObjectNext,
    Colon,
}

struct Parser<'a> {
    text: &'a str,
    escapes: EscapeMode,
    token: Token,
    token_start: usize,
    token_end: usize,
    /// The decoded form of the string token.
    decoded_string: Cow<'a, str>,
    line: usize,
    line_start: usize,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, escapes: EscapeMode) -> Self {
        Parser {
            text,
            escapes,
            token: Token::End,
            token_start: 0,
            token_end: 0,
            decoded_string: Cow::Borrowed(""),
            line: 1,
            line_start: 0,
        }
    }

    fn parse_value(&mut self, depth: usize) -> PgResult<Node<'a>> {
        if depth > MAX_DEPTH {
            return Err(stack_depth_error());
        }
        crate::memory::check_memory_limit()?;
        let start = self.token_start;
        let kind = match self.token {
            Token::ObjectStart => return self.parse_object(start, depth),
            Token::ArrayStart => return self.parse_array(start, depth),
            Token::String => NodeKind::String(std::mem::take(&mut self.decoded_string)),
            Token::Number => NodeKind::Number,
            Token::True => NodeKind::Bool(true),
            Token::False => NodeKind::Bool(false),
            Token::Null => NodeKind::Null,
            _ => return Err(self.unexpected_token_error(ExpectedToken::Value)),
        };
        let span = start..self.token_end;
        self.advance()?;
        Ok(Node { span, kind })
    }

    #[recursive::recursive]
    fn parse_array(&mut self, start: usize, depth: usize) -> PgResult<Node<'a>> {
        self.advance()?;
        let mut items = Vec::new();
        if self.token != Token::ArrayEnd {
            let item = self.parse_value(depth + 1)?;
            self.keep_part(&mut items, item, depth)?;
            while self.token == Token::Comma {
                self.advance()?;
                let item = self.parse_value(depth + 1)?;
                self.keep_part(&mut items, item, depth)?;
            }
        }
        if self.token != Token::ArrayEnd {
            return Err(self.unexpected_token_error(ExpectedToken::ArrayNext));
        }
        let span = start..self.token_end;
        self.advance()?;
        Ok(Node { span, kind: NodeKind::Array(items) })
    }

    #[recursive::recursive]
    fn parse_object(&mut self, start: usize, depth: usize) -> PgResult<Node<'a>> {
        self.advance()?;
        // The outermost object usually has the most members.
        let mut members = Vec::with_capacity(if depth == 0 { 12 } else { 0 });
        match self.token {
            Token::ObjectEnd => {}
            Token::String => {
                let member = self.parse_member(depth)?;
                self.keep_part(&mut members, member, depth)?;
                while self.token == Token::Comma {
                    self.advance()?;
                    let member = self.parse_member(depth)?;
                    self.keep_part(&mut members, member, depth)?;
                }
            }
            _ => return Err(self.unexpected_token_error(ExpectedToken::ObjectFirst)),
        }
        if self.token != Token::ObjectEnd {
            return Err(self.unexpected_token_error(ExpectedToken::ObjectNext));
        }
        let span = start..self.token_end;
        self.advance()?;
        Ok(Node { span, kind: NodeKind::Object(members) })
    }

    /// Adds an element or member to its container, unless the tree does not need it.
    #[inline]
    fn keep_part<T>(&self, parts: &mut Vec<T>, part: T, depth: usize) -> PgResult<()> {
        if depth == 0 || self.escapes == EscapeMode::Decode {
            if parts.len() == parts.capacity() {
                crate::memory::reserve_for_growth(parts, parts.capacity(), 1)?;
            }
            parts.push(part);
        }
        Ok(())
    }

    fn parse_member(&mut self, depth: usize) -> PgResult<(Cow<'a, str>, Node<'a>)> {
        if self.token != Token::String {
            return Err(self.unexpected_token_error(ExpectedToken::String));
        }
        let name = std::mem::take(&mut self.decoded_string);
        self.advance()?;
        if self.token != Token::Colon {
            return Err(self.unexpected_token_error(ExpectedToken::Colon));
        }
        self.advance()?;
        Ok((name, self.parse_value(depth + 1)?))
    }

    /// Reads the next token.
    fn advance(&mut self) -> PgResult<()> {
        let bytes = self.text.as_bytes();
        let mut at = self.token_end;
        while let Some(byte @ (b' ' | b'\t' | b'\n' | b'\r')) = bytes.get(at) {
            at += 1;
            if *byte == b'\n' {
                self.line += 1;
                self.line_start = at;
            }
        }
        self.token_start = at;
        let Some(&first) = bytes.get(at) else {
            self.token = Token::End;
            self.token_end = at;
            return Ok(());
        };
        self.token_end = at + 1;
        self.token = match first {
            b'{' => Token::ObjectStart,
            b'}' => Token::ObjectEnd,
            b'[' => Token::ArrayStart,
            b']' => Token::ArrayEnd,
            b',' => Token::Comma,
            b':' => Token::Colon,
            b'"' => {
                // Set the token kind first, because errors raised inside the string depend on it.
                self.token = Token::String;
                self.scan_string()?;
                Token::String
            }
            b'-' | b'0'..=b'9' => {
                self.token = Token::Number;
                let (end, valid) = scan_number(bytes, at + usize::from(first == b'-'));
                self.token_end = end;
                if !valid {
                    return Err(self.invalid_token_error());
                }
                Token::Number
            }
            _ => self.scan_keyword(at)?,
        };
        Ok(())
    }

    fn scan_keyword(&mut self, at: usize) -> PgResult<Token> {
        let len = self.text.as_bytes()[at..].iter().take_while(|byte| is_word_byte(**byte)).count();
        self.token_end = at + len.max(1);
        self.token = Token::Null;
        match &self.text[at..self.token_end] {
            "true" => Ok(Token::True),
            "false" => Ok(Token::False),
            "null" => Ok(Token::Null),
            _ => Err(self.invalid_token_error()),
        }
    }

    fn scan_string(&mut self) -> PgResult<()> {
        let bytes = self.text.as_bytes();
        let mut at = self.token_start + 1;
        let plain_end = at + super::text::unescaped_prefix_len(&bytes[at..]);
        if bytes.get(plain_end) == Some(&b'"') {
            let text = if self.escapes == EscapeMode::Decode { &self.text[at..plain_end] } else { "" };
            (self.decoded_string, self.token_end) = (Cow::Borrowed(text), plain_end + 1);
            return Ok(());
        }
        let mut decoded = String::new();
        let mut high: Option<u32> = None;
        loop {
            let Some(&byte) = bytes.get(at) else {
                self.token_end = at;
                return Err(self.invalid_token_error());
            };
            match byte {
                b'"' => break,
                0..32 => {
                    self.token_end = at;
                    return Err(
                        self.syntax_error(format!("Character with value 0x{byte:02x} must be escaped."))
                    );
                }
                b'\\' => at = self.scan_escape(at + 1, &mut decoded, &mut high)?,
                _ => {
                    let len = super::text::unescaped_prefix_len(&bytes[at..]);
                    self.check_no_pending_surrogate(high, at)?;
                    if self.escapes == EscapeMode::Decode {
                        decoded.push_str(&self.text[at..at + len]);
                    }
                    at += len;
                }
            }
        }
        if high.is_some() {
            self.token_end = at + 1;
            return Err(self.syntax_error("Unicode low surrogate must follow a high surrogate."));
        }
        self.token_end = at + 1;
        self.decoded_string = decoded.into();
        Ok(())
    }

    /// Parses the escape whose letter is at `at`. Returns the position after it.
    fn scan_escape(&mut self, at: usize, decoded: &mut String, high: &mut Option<u32>) -> PgResult<usize> {
        let Some(&letter) = self.text.as_bytes().get(at) else {
            self.token_end = at;
            return Err(self.invalid_token_error());
        };
        if letter == b'u' {
            return self.scan_unicode_escape(at, decoded, high);
        }
        self.check_no_pending_surrogate(*high, at)?;
        let char = match letter {
            b'"' | b'\\' | b'/' => char::from(letter),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            _ => {
                // Only the escape is shown, not the whole string.
                self.token_start = at;
                self.token_end = at + char_len(letter);
                let shown = &self.text[self.token_start..self.token_end];
                return Err(self.syntax_error(format!("Escape sequence \"\\{shown}\" is invalid.")));
            }
        };
        if self.escapes == EscapeMode::Decode {
            decoded.push(char);
        }
        Ok(at + 1)
    }

    fn scan_unicode_escape(
        &mut self,
        at: usize,
        decoded: &mut String,
        high: &mut Option<u32>,
    ) -> PgResult<usize> {
        let bytes = self.text.as_bytes();
        let mut unit = 0;
        for at in at + 1..=at + 4 {
            let Some(&byte) = bytes.get(at) else {
                self.token_end = at;
                return Err(self.invalid_token_error());
            };
            let Some(digit) = char::from(byte).to_digit(16) else {
                self.token_end = at + char_len(byte);
                return Err(self.syntax_error("\"\\u\" must be followed by four hexadecimal digits."));
            };
            unit = unit * 16 + digit;
        }
        let next = at + 5;
        if self.escapes == EscapeMode::ValidateOnly {
            return Ok(next);
        }
        self.token_end = next;
        let lone = "Unicode low surrogate must follow a high surrogate.";
        let code_point = match (unit, high.take()) {
            (0xD800..0xDC00, Some(_)) => {
                return Err(self.syntax_error("Unicode high surrogate must not follow a high surrogate."));
            }
            (0xD800..0xDC00, None) => {
                *high = Some(unit);
                return Ok(next);
            }
            (0xDC00..0xE000, Some(first)) => 0x10000 + ((first & 0x3FF) << 10) + (unit & 0x3FF),
            (0xDC00..0xE000, None) | (_, Some(_)) => return Err(self.syntax_error(lone)),
            (0, None) => {
                let error =
                    PgError::new(code::UNTRANSLATABLE_CHARACTER, "unsupported Unicode escape sequence");
                return Err(self.add_error_context(error.detail("\\u0000 cannot be converted to text.")));
            }
            (unit, None) => unit,
        };
        decoded.push(char::from_u32(code_point).ok_or_else(|| self.syntax_error(lone))?);
        Ok(next)
    }

    fn check_no_pending_surrogate(&mut self, high: Option<u32>, at: usize) -> PgResult<()> {
        if high.is_none() {
            return Ok(());
        }
        self.token_end = at + char_len(self.text.as_bytes()[at]);
        Err(self.syntax_error("Unicode low surrogate must follow a high surrogate."))
    }

    fn unexpected_token_error(&self, expected: ExpectedToken) -> PgError {
        if self.token == Token::End {
            return self.syntax_error("The input string ended unexpectedly.");
        }
        let wanted = match expected {
            ExpectedToken::End => "end of input",
            ExpectedToken::Value => "JSON value",
            ExpectedToken::String => "string",
            ExpectedToken::ArrayNext => "\",\" or \"]\"",
            ExpectedToken::ObjectFirst => "string or \"}\"",
            ExpectedToken::ObjectNext => "\",\" or \"}\"",
            ExpectedToken::Colon => "\":\"",
        };
        self.syntax_error(format!(
            "Expected {wanted}, but found \"{}\".",
            &self.text[self.token_start..self.token_end]
        ))
    }

    fn invalid_token_error(&self) -> PgError {
        self.syntax_error(format!("Token \"{}\" is invalid.", &self.text[self.token_start..self.token_end]))
    }

    #[cold]
    fn syntax_error(&self, detail: impl Into<String>) -> PgError {
        let message = "invalid input syntax for type json";
        self.add_error_context(PgError::new(code::INVALID_TEXT_REPRESENTATION, message).detail(detail))
    }

    /// Adds the error's context: the current line up to the error position, limited to about 50 bytes.
    fn add_error_context(&self, error: PgError) -> PgError {
        let mut from = self.line_start;
        while self.token_end - from >= 50 {
            from += char_len(self.text.as_bytes()[from]);
        }
        if from - self.line_start <= 3 {
            from = self.line_start;
        }
        let before = if from > self.line_start { "..." } else { "" };
        let goes_on = self.token != Token::End
            && self.text.as_bytes().get(self.token_end).is_some_and(|byte| !matches!(byte, b'\n' | b'\r'));
        let after = if goes_on { "..." } else { "" };
        let shown = &self.text[from..self.token_end];
        error.context(format!("JSON data, line {}: {before}{shown}{after}", self.line))
    }
}

/// Returns the length of the UTF-8 character that starts with this byte.
fn char_len(first: u8) -> usize {
    match first {
        0..0xC0 => 1,
        0xC0..0xE0 => 2,
        0xE0..0xF0 => 3,
        _ => 4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error_text(text: &str, escapes: EscapeMode) -> String {
        match parse(text, escapes) {
            Ok(_) => "ok".to_owned(),
            Err(error) => {
                let fields = error.fields();
                let part = |part: &Option<String>| part.clone().unwrap_or_default();
                format!("{} | {}", part(&fields.detail), part(&fields.context))
            }
        }
    }

    #[test]
    fn json_syntax_errors_match_postgres() {
        for (text, expected) in [
            ("", "The input string ended unexpectedly. | JSON data, line 1: "),
            ("nul", "Token \"nul\" is invalid. | JSON data, line 1: nul"),
            ("01", "Token \"01\" is invalid. | JSON data, line 1: 01"),
            ("0x1", "Token \"0x1\" is invalid. | JSON data, line 1: 0x1"),
            ("1.e1", "Token \"1.e1\" is invalid. | JSON data, line 1: 1.e1"),
            ("\"abc", "Token \"\"abc\" is invalid. | JSON data, line 1: \"abc"),
            ("\"a\\v\"", "Escape sequence \"\\v\" is invalid. | JSON data, line 1: \"a\\v..."),
            ("[1,2", "The input string ended unexpectedly. | JSON data, line 1: [1,2"),
            ("[1,]", "Expected JSON value, but found \"]\". | JSON data, line 1: [1,]"),
            ("[1,2]]", "Expected end of input, but found \"]\". | JSON data, line 1: [1,2]]"),
            ("{\"a\":1,}", "Expected string, but found \"}\". | JSON data, line 1: {\"a\":1,}"),
            ("{\"abc\"=1}", "Token \"=\" is invalid. | JSON data, line 1: {\"abc\"=..."),
            ("{1:1}", "Expected string or \"}\", but found \"1\". | JSON data, line 1: {1..."),
            (
                "{\n  \"a\": 1,\n  \"x\": tru }",
                "Token \"tru\" is invalid. | JSON data, line 3:   \"x\": tru...",
            ),
        ] {
            assert_eq!(error_text(text, EscapeMode::ValidateOnly), expected, "{text}");
        }
    }

    #[test]
    fn strings_are_decoded_only_on_demand() {
        assert_eq!(error_text("\"\\u0000\"", EscapeMode::ValidateOnly), "ok");
        assert_eq!(
            error_text("\"\\u0000\"", EscapeMode::Decode),
            "\\u0000 cannot be converted to text. | JSON data, line 1: \"\\u0000..."
        );
        assert_eq!(error_text("\"\\ud83d\"", EscapeMode::ValidateOnly), "ok");
        assert!(error_text("\"\\ud83d\"", EscapeMode::Decode).starts_with("Unicode low surrogate must"));
        let node = parse("\"\\ud83d\\ude04\\n\"", EscapeMode::Decode).unwrap();
        assert!(matches!(node.kind, NodeKind::String(text) if text == "\u{1F604}\n"));
    }

    #[test]
    fn json_nesting_depth_is_limited() {
        let deep = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        assert!(parse(&deep(MAX_DEPTH), EscapeMode::ValidateOnly).is_ok());
        assert_eq!(parse(&deep(10_000), EscapeMode::ValidateOnly).unwrap_err().code().as_str(), "54001");
    }
}
