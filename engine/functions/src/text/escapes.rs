//! The function `unistr`, which decodes the Unicode escapes in a text.

use crate::args::builtins;
use redoubt_error::{PgError, PgResult, code};

fn unistr(text: &str) -> PgResult<String> {
    let (mut units, mut rest) = (Vec::with_capacity(text.len()), text);
    while let Some((plain, escaped)) = rest.split_once('\\') {
        units.extend(plain.encode_utf16());
        let point;
        (point, rest) = parse_escape(escaped)?;
        match (u16::try_from(point), char::from_u32(point)) {
            (Ok(unit @ 1..), _) => units.push(unit),
            (Err(_), Some(c)) => units.extend_from_slice(c.encode_utf16(&mut [0; 2])),
            _ => {
                return Err(PgError::new(
                    code::INVALID_PARAMETER_VALUE,
                    format!("invalid Unicode code point: {point:04X}"),
                ));
            }
        }
    }
    units.extend(rest.encode_utf16());
    String::from_utf16(&units).map_err(|_| PgError::new(code::SYNTAX_ERROR, "invalid Unicode surrogate pair"))
}

/// Parses the escape after a backslash. Returns its code point and the remaining text.
fn parse_escape(text: &str) -> PgResult<(u32, &str)> {
    let (start, end) = match text.as_bytes().first() {
        Some(b'\\') => return Ok(('\\'.into(), &text[1..])),
        Some(b'u') => (1, 5),
        Some(b'+') => (1, 7),
        Some(b'U') => (1, 9),
        _ => (0, 4),
    };
    let point = text
        .get(start..end)
        .and_then(|digits| digits.chars().try_fold(0, |sum, c| Some(sum * 16 + c.to_digit(16)?)));
    point.map(|point| (point, &text[end..])).ok_or_else(|| {
        PgError::new(code::SYNTAX_ERROR, "invalid Unicode escape")
            .hint(r"Unicode escapes must be \XXXX, \+XXXXXX, \uXXXX, or \UXXXXXXXX.")
    })
}

builtins! {
    "unistr" = unistr: 1;
}
