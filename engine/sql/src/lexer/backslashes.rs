//! String constants of clients that run with `standard_conforming_strings` off.
//!
//! The query text is rewritten before it is parsed, so that cached or stored text means the same in every session.

use super::Lexer;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_version::Behavior;
use std::borrow::Cow;

/// The settings that control how backslashes in a client's string constants are interpreted.
#[derive(Clone, Copy, Debug)]
pub struct BackslashSettings {
    /// Whether a backslash also starts an escape in plain string constants.
    pub escapes_in_plain_strings: bool,
    /// Whether `\'` is accepted as a quote (`backslash_quote`).
    pub allows_backslash_quote: bool,
}

impl BackslashSettings {
    /// Returns the text with `E` inserted before each plain string constant that contains backslash escapes. For each
    /// such constant, calls `warn` with a warning and the position of its opening quote in the new text.
    ///
    /// # Errors
    /// Lexical errors; `22P06` for a forbidden `\'`; `0A000` for a `U&` string while plain constants allow escapes.
    pub fn rewrite_to_standard_strings(
        self,
        text: &str,
        mut warn: impl FnMut(PgError, usize),
    ) -> PgResult<Cow<'_, str>> {
        if !self.escapes_in_plain_strings && self.allows_backslash_quote {
            return Ok(Cow::Borrowed(text));
        }
        let mut lexer = Lexer {
            text,
            bytes: text.as_bytes(),
            pos: 0,
            tokens: Vec::new(),
            notices: Vec::new(),
            hint_ranges: Vec::new(),
        };
        let (mut out, mut copied) = (String::new(), 0);
        while lexer.skip_whitespace()? {
            let start = lexer.pos;
            lexer.tokens.clear();
            let (letters, prefix) = match (self.escapes_in_plain_strings, &lexer.bytes[start..]) {
                (_, [b'e' | b'E', b'\'', ..]) => (1, None),
                (true, [b'\'', ..]) => (0, Some(" E")),
                (true, [b'n' | b'N', b'\'', ..]) => (1, Some(" nchar E")),
                (true, [b'u' | b'U', b'&', b'\'', ..]) => return Err(unsafe_unicode_error().at(Some(start))),
                _ => {
                    lexer.lex_token()?;
                    continue;
                }
            };
            lexer.lex_escape_string(start)?;
            let constant = &text[start..lexer.pos];
            if !self.allows_backslash_quote && escaped_bytes(constant).any(|byte| byte == b'\'') {
                return Err(unsafe_quote_error().at(Some(start)));
            }
            if let (Some(prefix), Some(first)) = (prefix, escaped_bytes(constant).next()) {
                out.extend([&text[copied..start], prefix]);
                warn(nonstandard_escape_warning(first).at(Some(start + letters)), out.len());
                copied = start + letters;
            }
        }
        Ok(Cow::Owned(out + &text[copied..]))
    }
}

/// Yields the byte after each backslash that starts an escape.
fn escaped_bytes(constant: &str) -> impl Iterator<Item = u8> {
    let mut bytes = constant.bytes();
    std::iter::from_fn(move || bytes.find(|byte| *byte == b'\\').and_then(|_| bytes.next()))
}

fn nonstandard_escape_warning(escaped: u8) -> PgError {
    let (what, hint) = match escaped {
        b'\'' => (r"\'", "Use '' to write quotes in strings, or use the escape string syntax (E'...')."),
        b'\\' => (r"\\", r"Use the escape string syntax for backslashes, e.g., E'\\'."),
        _ => ("escape", r"Use the escape string syntax for escapes, e.g., E'\r\n'."),
    };
    let message = format!("nonstandard use of {what} in a string literal");
    PgError::report(Severity::Warning, code::NONSTANDARD_USE_OF_ESCAPE_CHARACTER, message).hint(hint)
}

fn unsafe_quote_error() -> PgError {
    PgError::new(code::NONSTANDARD_USE_OF_ESCAPE_CHARACTER, r"unsafe use of \' in a string literal")
        .hint(r"Use '' to write quotes in strings. \' is insecure in client-only encodings.")
}

fn unsafe_unicode_error() -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, "unsafe use of string constant with Unicode escapes").detail(
        format!("String constants with Unicode escapes cannot be used when {0}standard_conforming_strings{0} is off.", Behavior::QuotedParameterInEscapeError.select_if_enabled("\"", "")),
    )
}
