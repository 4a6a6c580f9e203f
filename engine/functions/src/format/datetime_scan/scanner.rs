//! Reads integers and words from the text that is parsed according to a format picture.

use super::bad_format_error;
use crate::timezone::Zone;
use redoubt_error::{PgError, PgResult, code};
use std::sync::Arc;

const FIXED_WIDTH_HINT: &str = "If your source string is not fixed-width, try using the \"FM\" modifier.";

/// A cursor over the input text.
pub(super) struct Scanner<'a> {
    pub(super) rest: &'a str,
    /// The last character consumed. A time zone offset's sign may already have been consumed as a separator, and is
    /// then found here.
    pub(super) previous_char: Option<char>,
    pub(super) session_zone: &'a Arc<Zone>,
}

impl Scanner<'_> {
    pub(super) fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let c = chars.next()?;
        self.rest = chars.as_str();
        self.previous_char = Some(c);
        Some(c)
    }

    pub(super) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    pub(super) fn skip_spaces(&mut self) -> i32 {
        let mut skipped = 0;
        while self.peek().is_some_and(is_space) {
            self.next();
            skipped += 1;
        }
        skipped
    }

    pub(super) fn advance(&mut self, bytes: usize) {
        self.previous_char = self.rest[..bytes].chars().next_back().or(self.previous_char);
        self.rest = &self.rest[bytes..];
    }

    /// Parses an integer of up to `len` digits or, if `slurp` is true, of all consecutive digits. Returns the integer
    /// and the number of bytes consumed.
    pub(super) fn parse_integer(&mut self, len: usize, slurp: bool, name: &str) -> PgResult<(i32, usize)> {
        let before = self.rest.len();
        let whole = self.rest;
        self.skip_spaces();
        let copy: String = self.rest.chars().take(len).collect();
        let copy = &copy[..copy.len().min(self.rest.len())];
        let value = if slurp {
            let (value, used) = leading_integer(self.rest);
            if used == 0 {
                self.rest = whole;
            } else {
                self.advance(used);
            }
            value
        } else {
            let remain = self.rest.len();
            if remain < len {
                let message = format!("source string too short for \"{name}\" formatting field");
                return Err(bad_format_error(message)
                    .detail(format!("Field requires {len} characters, but only {remain} remain."))
                    .hint(FIXED_WIDTH_HINT));
            }
            let (value, used) = leading_integer(copy);
            if used > 0 && used < len {
                return Err(bad_format_error(format!("invalid value \"{copy}\" for \"{name}\""))
                    .detail(format!("Field requires {len} characters, but only {used} could be parsed."))
                    .hint(FIXED_WIDTH_HINT));
            }
            self.advance(used);
            value
        };
        let used = before - self.rest.len();
        if used == 0
            || (value.is_some_and(|value| value == 0)
                && !whole[..used].contains(|c: char| c.is_ascii_digit()))
        {
            return Err(bad_format_error(format!("invalid value \"{copy}\" for \"{name}\""))
                .detail("Value must be an integer."));
        }
        match value.and_then(|value| i32::try_from(value).ok()) {
            Some(value) => Ok((value, used)),
            None => {
                let message = format!("value for \"{name}\" in source string is out of range");
                Err(PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, message).detail(format!(
                    "Value must be in the range {} to {}.",
                    i32::MIN,
                    i32::MAX
                )))
            }
        }
    }

    /// Matches one of `words`, ignoring case, and returns its index.
    pub(super) fn match_word(&mut self, words: &[&str], name: &str) -> PgResult<usize> {
        let matches =
            |word: &&str| self.rest.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word));
        if let Some(at) = words.iter().position(matches) {
            self.advance(words[at].len());
            return Ok(at);
        }
        Err(self.no_matching_word_error(name))
    }

    pub(super) fn no_matching_word_error(&self, name: &str) -> PgError {
        let shown = self.rest.split(is_space).next().unwrap_or_default();
        bad_format_error(format!("invalid value \"{shown}\" for \"{name}\""))
            .detail("The given value did not match any of the allowed values for this field.")
    }
}

pub(super) fn is_space(c: char) -> bool {
    c.is_ascii_whitespace() || c == '\u{b}'
}

/// Parses like C's `strtol`: whitespace, a sign and digits. Returns the value (`None` if it exceeds 64 bits) and the
/// bytes consumed.
pub(super) fn leading_integer(text: &str) -> (Option<i64>, usize) {
    let bytes = text.as_bytes();
    let mut at = bytes.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
    let negative = bytes.get(at) == Some(&b'-');
    if matches!(bytes.get(at), Some(b'-' | b'+')) {
        at += 1;
    }
    let digits = bytes[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    if digits == 0 {
        return (Some(0), 0);
    }
    let value = text[at..at + digits].parse::<i64>().ok();
    (value.map(|value| if negative { -value } else { value }), at + digits)
}
