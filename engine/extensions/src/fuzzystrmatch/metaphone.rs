//! Lawrence Philips's Metaphone algorithm, in the variant that PostgreSQL implements.

use crate::calls::invalid_parameter_error;
use redoubt_error::{PgError, PgResult, code};

const MAX_TEXT_BYTES: usize = 255;

pub(super) fn metaphone(text: &str, len: i32) -> PgResult<String> {
    let len = usize::try_from(len).unwrap_or(0);
    if text.is_empty() {
        return Ok(String::new());
    }
    if text.len().max(len) > MAX_TEXT_BYTES {
        let what = if text.len() > MAX_TEXT_BYTES { "argument" } else { "output" };
        return Err(invalid_parameter_error(format!(
            "{what} exceeds the maximum length of {MAX_TEXT_BYTES} bytes"
        )));
    }
    if len == 0 {
        return Err(PgError::new(code::ZERO_LENGTH_CHARACTER_STRING, "output cannot be empty string"));
    }
    let word = text.trim_start_matches(|c: char| !c.is_ascii_alphabetic()).to_ascii_uppercase().into_bytes();
    let (first, mut at) = initial_sound(&word);
    let mut sounds = String::from_iter(first.map(char::from));
    while at < word.len() && sounds.len() < len {
        let (sound, letters) = next_sound(&word[..at], &word[at..]);
        sounds.push_str(sound);
        at += letters;
    }
    sounds.truncate(len);
    Ok(sounds)
}

fn is_vowel(letter: u8) -> bool {
    b"AEIOU".contains(&letter)
}

/// Applies the special rules for the start of a word. Returns the resulting sound and the number of letters consumed.
fn initial_sound(word: &[u8]) -> (Option<u8>, usize) {
    match *word {
        [b'A', second @ b'E', ..]
        | [b'G' | b'K' | b'P', second @ b'N', ..]
        | [b'W', second @ (b'R' | b'H'), ..] => (Some(second), 2),
        [b'W', second, ..] if is_vowel(second) => (Some(b'W'), 2),
        [b'X', ..] => (Some(b'S'), 1),
        [first, ..] if is_vowel(first) => (Some(first), 1),
        _ => (None, 0),
    }
}

/// Returns the sound at the start of `rest`, and the number of letters that it consumes.
fn next_sound<'a>(before: &[u8], rest: &'a [u8]) -> (&'a str, usize) {
    let back = |count: usize| before.len().checked_sub(count).map_or(0, |at| before[at]);
    let ahead = |count: usize| rest.get(count).copied().unwrap_or(0);
    let itself = (std::str::from_utf8(&rest[..1]).unwrap_or(""), 1);
    let silent = ("", 1);
    match (back(1), [0, 1, 2, 3].map(ahead)) {
        (last, [own, ..]) if last == own && own != b'C' => silent,
        (b'M', [b'B', ..]) | (b'C', [b'K', ..]) => silent,
        (_, [b'C', b'I', b'A', _]) => ("X", 1),
        (last, [b'C', b'E' | b'I' | b'Y', ..]) => (if last == b'S' { "" } else { "S" }, 1),
        (b'S', [b'C', b'H', ..]) | (_, [b'C', b'H', b'R', _]) => ("K", 2),
        (_, [b'C' | b'S', b'H', ..]) => ("X", 2),
        (_, [b'D', b'G', b'E' | b'I' | b'Y', _]) => ("J", 2),
        (_, [b'G', b'H', ..]) if b"BDH".contains(&back(3)) || back(4) == b'H' => silent,
        (_, [b'G', b'H', ..]) => ("F", 2),
        (_, [b'G', b'N', b'E', b'D']) => silent,
        (_, [b'G', b'N', next, _]) if !next.is_ascii_alphabetic() => silent,
        (_, [b'G', b'E' | b'I' | b'Y', ..]) => ("J", 1),
        (b'C' | b'G' | b'P' | b'S' | b'T', [b'H', ..]) => silent,
        (_, [b'H' | b'W' | b'Y', next, ..]) if is_vowel(next) => itself,
        (_, [b'P', b'H', ..] | [b'V', ..]) => ("F", 1),
        (_, [b'S' | b'T', b'I', b'O' | b'A', _]) => ("X", 1),
        (_, [b'S', b'C', b'H', b'W']) => ("X", 3),
        (_, [b'T', b'H', ..]) => ("0", 2),
        (_, [b'C' | b'G' | b'Q', ..]) => ("K", 1),
        (_, [b'D', ..]) => ("T", 1),
        (_, [b'X', ..]) => ("KS", 1),
        (_, [b'Z', ..]) => ("S", 1),
        (_, [own, ..]) if b"BFJKLMNPRST".contains(&own) => itself,
        _ => silent,
    }
}
