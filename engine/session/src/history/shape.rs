//! Hashes a statement's text without its literals, in one pass and without allocating, to recognize repeated
//! statements.

use std::hash::Hasher;

/// Hashes a statement's text without its numbers, plain strings and block comments. Texts with the same hash have the
/// same query ID. If a construct needs the real lexer, the rest of the text is hashed unchanged.
pub(super) fn hash_without_literals(text: &str, mut hasher: impl Hasher) -> u64 {
    let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
    // Numbers after ORDER BY and GROUP BY are column positions, so they are hashed.
    let (bytes, mut hashed, mut at, mut in_positions) = (text.as_bytes(), 0, 0, false);
    while at < bytes.len() {
        let rest = &bytes[at..];
        let through = |end: &str, from: usize| {
            text[at + from..].find(end).map_or(rest.len(), |found| from + found + end.len())
        };
        let (length, is_left_out) = match rest {
            [b'0'..=b'9', ..] => {
                (rest.iter().take_while(|byte| byte.is_ascii_digit()).count(), !in_positions)
            }
            [b'"', ..] => (through("\"", 1), false),
            [b'\'', ..] => match through("'", 1) {
                length if rest[..length].contains(&b'\\') => break,
                length => (length, true),
            },
            [b'/', b'*', ..] => match through("*/", 2) {
                length if text[at + 2..at + length].contains("/*") => break,
                length => (length, true),
            },
            [b'-', b'-', ..] => break,
            [b'$', next, ..] if !next.is_ascii_digit() => break,
            [first, ..] if is_name(first) => {
                let word = &rest[..rest.iter().take_while(|byte| is_name(byte)).count()];
                let is = |other: &[u8]| word.eq_ignore_ascii_case(other);
                in_positions = is(b"by") || (in_positions && (is(b"asc") || is(b"desc")));
                (word.len(), false)
            }
            _ => (1, false),
        };
        if is_left_out {
            hasher.write(&bytes[hashed..at]);
            // Hash only the token's kind, and whether it is a truncated string.
            hasher.write(&[0, rest[0].min(b'0'), u8::from(length > 1 && rest[length - 1] == b'\'')]);
            hashed = at + length;
        }
        at += length;
    }
    hasher.write(&bytes[hashed..]);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    #[test]
    fn statements_have_the_same_shape_if_only_literals_and_comments_differ() {
        for (one, other, is_same) in [
            ("VALUES (1, 2.5, 'é', $1) /* a */", "VALUES (34, 5.67, '--', $1) /* b's */", true),
            ("ORDER BY 1 LIMIT 2", "ORDER BY 1 LIMIT 3", true),
            ("SELECT 'cut", "SELECT '", true),
            ("SELECT 'cut", "SELECT 'whole'", false),
            ("ORDER BY 1 DESC, 2", "ORDER BY 1 DESC, 3", false),
            ("TABLE é1", "TABLE é2", false),
            ("TABLE \"1\"", "TABLE \"2\"", false),
            ("SELECT $1", "SELECT $2", false),
            (r"SELECT E'\'', a, ''", r"SELECT E'\'', b, ''", false),
            ("SELECT $$'$$, a", "SELECT $$'$$, b", false),
            ("-- '\nTABLE a", "-- '\nTABLE b", false),
            ("/* /* */ ' */ TABLE a", "/* /* */ ' */ TABLE b", false),
        ] {
            let hash = |text| super::hash_without_literals(text, std::hash::DefaultHasher::new());
            assert_eq!(hash(one) == hash(other), is_same, "{one}");
        }
    }
}
