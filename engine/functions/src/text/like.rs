//! `LIKE`, `ILIKE` and their escape functions, on strings and on `bytea`.

use crate::CallContext;
use crate::args::builtins;
use crate::collation::search::substring_search_collator;
use crate::collation::{Collation, check_deterministic};
use redoubt_error::{PgError, PgResult, code};

/// The maximum length of a pattern that is matched without interrupt checks. With such a short pattern, matching is
/// about as fast as scanning the text.
const SHORT_PATTERN_BYTES: usize = 32;

/// The result of matching a text against the rest of a LIKE pattern.
enum MatchResult<'a> {
    Match,
    /// The text matched the pattern up to a `%`. The fields are the remaining text and the pattern after the `%`. An
    /// earlier `%` need not be retried, because starting later in the text cannot help the rest to match.
    ReachedPercent(&'a [u8], &'a [u8]),
    /// There is no match at this position, but there may be one at a later position.
    Mismatch,
    /// The text ended before the pattern did, so matching from a later position in the text cannot succeed either.
    TextTooShort,
}

#[cold]
pub(crate) fn trailing_escape_error() -> PgError {
    PgError::new(code::INVALID_ESCAPE_SEQUENCE, "LIKE pattern must not end with escape character")
}

/// Matching options: whether case is ignored, and whether characters are UTF-8 or single bytes.
#[derive(Clone, Copy)]
struct LikeOptions {
    fold_case: bool,
    is_utf8: bool,
}

impl LikeOptions {
    #[inline]
    fn fold_byte(self, byte: u8) -> u8 {
        if self.fold_case { byte.to_ascii_lowercase() } else { byte }
    }

    /// Returns the position of the first occurrence of a byte.
    #[inline]
    fn find_byte(self, byte: u8, text: &[u8]) -> Option<usize> {
        if self.fold_case {
            memchr::memchr2(byte.to_ascii_lowercase(), byte.to_ascii_uppercase(), text)
        } else {
            memchr::memchr(byte, text)
        }
    }

    /// Returns the length in bytes of the first character of a non-empty text.
    #[inline]
    fn char_len(self, text: &[u8]) -> usize {
        if !self.is_utf8 || text[0] < 0x80 {
            return 1;
        }
        1 + text[1..].iter().take_while(|byte| (0x80..0xC0).contains(*byte)).count()
    }

    /// Matches byte by byte. This is correct for UTF-8, because no character's encoding occurs inside another's.
    fn matches<'a>(self, mut text: &'a [u8], mut pattern: &'a [u8]) -> PgResult<MatchResult<'a>> {
        if pattern == b"%" {
            return Ok(MatchResult::Match);
        }
        while !text.is_empty() && !pattern.is_empty() {
            match pattern[0] {
                b'\\' => {
                    let Some(&literal) = pattern.get(1) else { return Err(trailing_escape_error()) };
                    if self.fold_byte(literal) != self.fold_byte(text[0]) {
                        return Ok(MatchResult::Mismatch);
                    }
                    (text, pattern) = (&text[1..], &pattern[2..]);
                }
                b'%' => return Ok(MatchResult::ReachedPercent(text, &pattern[1..])),
                b'_' => (text, pattern) = (&text[self.char_len(text)..], &pattern[1..]),
                literal => {
                    if self.fold_byte(literal) != self.fold_byte(text[0]) {
                        return Ok(MatchResult::Mismatch);
                    }
                    (text, pattern) = (&text[1..], &pattern[1..]);
                }
            }
        }
        if !text.is_empty() {
            return Ok(MatchResult::Mismatch);
        }
        let rest = pattern.iter().position(|byte| *byte != b'%');
        Ok(if rest.is_none() { MatchResult::Match } else { MatchResult::TextTooShort })
    }

    /// Matches a `pattern` that follows a `%`, by trying every position at which its next literal occurs.
    fn matches_after_percent<'a>(
        self,
        mut text: &'a [u8],
        mut pattern: &'a [u8],
    ) -> PgResult<MatchResult<'a>> {
        // Consume consecutive wildcards. Each underscore matches one character.
        while let Some(&wildcard) = pattern.first() {
            match wildcard {
                b'%' => {}
                b'_' if text.is_empty() => return Ok(MatchResult::TextTooShort),
                b'_' => text = &text[self.char_len(text)..],
                _ => break,
            }
            pattern = &pattern[1..];
        }
        let Some(&first) = pattern.first() else { return Ok(MatchResult::Match) };
        let literal = if first == b'\\' { *pattern.get(1).ok_or_else(trailing_escape_error)? } else { first };
        // The first byte of a character is never found inside of another.
        while let Some(at) = self.find_byte(literal, text) {
            match self.matches(&text[at..], pattern)? {
                MatchResult::Mismatch if pattern.len() > SHORT_PATTERN_BYTES => crate::interrupts::check()?,
                MatchResult::Mismatch => {}
                decided => return Ok(decided),
            }
            text = &text[at + 1..];
        }
        Ok(MatchResult::TextTooShort)
    }
}

fn match_pattern(text: &[u8], pattern: &[u8], fold_case: bool, is_utf8: bool) -> PgResult<bool> {
    let rules = LikeOptions { fold_case, is_utf8 };
    let mut outcome = rules.matches(text, pattern)?;
    while let MatchResult::ReachedPercent(text, pattern) = outcome {
        outcome = rules.matches_after_percent(text, pattern)?;
    }
    Ok(matches!(outcome, MatchResult::Match))
}

/// Evaluates `LIKE` on strings, with the backslash as the escape character.
///
/// # Errors
/// `22025` when the pattern ends with the escape character.
pub(crate) fn like(text: &str, pattern: &str) -> PgResult<bool> {
    match_pattern(text.as_bytes(), pattern.as_bytes(), false, true)
}

fn text_like(ctx: &CallContext<'_>, text: &str, pattern: &str) -> PgResult<bool> {
    match substring_search_collator(ctx, "LIKE")? {
        Some(collator) => {
            crate::memory::reserve_memory_for_copying(text.len() + pattern.len())?;
            collator.like(text, pattern)
        }
        None => like(text, pattern),
    }
}

fn not_like(ctx: &CallContext<'_>, text: &str, pattern: &str) -> PgResult<bool> {
    text_like(ctx, text, pattern).map(|found| !found)
}

/// `ILIKE`; in the C locale only ASCII letters have two cases.
///
/// # Errors
/// As [`like`].
pub(crate) fn ilike(ctx: &CallContext<'_>, text: &str, pattern: &str) -> PgResult<bool> {
    let collation = Collation::for_call(ctx, "ILIKE")?;
    check_deterministic(ctx, "ILIKE")?;
    if collation.can_use_ascii_case(text) && collation.can_use_ascii_case(pattern) {
        return match_pattern(text.as_bytes(), pattern.as_bytes(), true, true);
    }
    like(&collation.lower(text), &collation.lower(pattern))
}

fn not_ilike(ctx: &CallContext<'_>, text: &str, pattern: &str) -> PgResult<bool> {
    ilike(ctx, text, pattern).map(|found| !found)
}

fn bytea_like(text: &[u8], pattern: &[u8]) -> PgResult<bool> {
    match_pattern(text, pattern, false, false)
}

fn bytea_not_like(text: &[u8], pattern: &[u8]) -> PgResult<bool> {
    bytea_like(text, pattern).map(|found| !found)
}

#[cold]
fn invalid_escape_error() -> PgError {
    PgError::new(code::INVALID_ESCAPE_SEQUENCE, "invalid escape string")
        .hint("Escape string must be empty or one character.")
}

/// Implements `LIKE ... ESCAPE` by rewriting a pattern to use the backslash as its escape character.
fn like_escape(pattern: &str, escape: &str) -> PgResult<String> {
    let mut chars = escape.chars();
    let (escape, more) = (chars.next(), chars.next());
    if more.is_some() {
        return Err(invalid_escape_error());
    }
    let mut out = String::with_capacity(pattern.len() + 8);
    match escape {
        None => out = pattern.replace('\\', "\\\\"),
        Some('\\') => out.push_str(pattern),
        Some(escape) => {
            let mut after_escape = false;
            for c in pattern.chars() {
                if c == escape && !after_escape {
                    out.push('\\');
                    after_escape = true;
                    continue;
                }
                if c == '\\' && !after_escape {
                    out.push('\\');
                }
                out.push(c);
                after_escape = false;
            }
        }
    }
    Ok(out)
}

fn like_escape_bytea(pattern: &[u8], escape: &[u8]) -> PgResult<Vec<u8>> {
    let mut out = Vec::with_capacity(pattern.len() + 8);
    match *escape {
        [] => {
            for &byte in pattern {
                if byte == b'\\' {
                    out.push(b'\\');
                }
                out.push(byte);
            }
        }
        [b'\\'] => out.extend_from_slice(pattern),
        [escape] => {
            let mut after_escape = false;
            for &byte in pattern {
                if byte == escape && !after_escape {
                    out.push(b'\\');
                    after_escape = true;
                    continue;
                }
                if byte == b'\\' && !after_escape {
                    out.push(b'\\');
                }
                out.push(byte);
                after_escape = false;
            }
        }
        _ => return Err(invalid_escape_error()),
    }
    Ok(out)
}

builtins! {
    "textlike" = text_like: (ctx, in_place, 0 1);
    "textnlike" = not_like: (ctx, in_place, 0 1);
    "texticlike" = ilike: (ctx, 2);
    "texticnlike" = not_ilike: (ctx, 2);
    "namelike" = text_like: (ctx, 2);
    "namenlike" = not_like: (ctx, 2);
    "nameiclike" = ilike: (ctx, 2);
    "nameicnlike" = not_ilike: (ctx, 2);
    "bytealike" = bytea_like: (in_place, 0 1);
    "byteanlike" = bytea_not_like: (in_place, 0 1);
    "like_escape" = like_escape: 2;
    "like_escape_bytea" = like_escape_bytea: 2;
}

#[cfg(test)]
mod tests {
    use super::match_pattern;

    #[test]
    fn like_percent_wildcard_backtracks_to_every_position() {
        for (text, pattern, expected) in [
            ("aaab", "%aab", [true, true]),
            ("xAaB", "%Ab%", [false, true]),
            ("èéè", "%é_", [true, true]),
            ("èèé", "%é_", [false, false]),
            ("a%b%c", "%\\%c", [true, true]),
            ("{", "%[", [false, false]),
        ] {
            let found = [false, true]
                .map(|fold| match_pattern(text.as_bytes(), pattern.as_bytes(), fold, true).unwrap());
            assert_eq!(found, expected, "{text} LIKE {pattern}");
        }
    }
}
