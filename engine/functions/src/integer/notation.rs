//! Numbers with underscores between their digits, and integers that begin with `0x`, `0o` or `0b`.

use redoubt_version::Behavior;

/// Takes the text of an unsigned number, and returns its radix and its digits without the radix prefix and underscores.
/// Returns `None` if the text has neither a prefix nor an underscore, or if a prefix or underscore is misplaced.
pub(crate) fn parse_radix_and_digits(text: &[u8]) -> Option<(u32, Vec<u8>)> {
    if !Behavior::ExtendedNumbers.is_enabled() {
        return None;
    }
    let (radix, body) = match text {
        [b'0', b'x' | b'X', rest @ ..] => (16, rest),
        [b'0', b'o' | b'O', rest @ ..] => (8, rest),
        [b'0', b'b' | b'B', rest @ ..] => (2, rest),
        _ if text.contains(&b'_') => (10, text),
        _ => return None,
    };
    let is_digit = |at: usize| body.get(at).is_some_and(|byte| char::from(*byte).is_digit(radix));
    let is_in_place = |at: usize| match body[at] {
        b'_' => is_digit(at + 1) && if at == 0 { radix != 10 } else { is_digit(at - 1) },
        _ => radix == 10 || is_digit(at),
    };
    (!body.is_empty() && (0..body.len()).all(is_in_place))
        .then(|| (radix, body.iter().copied().filter(|byte| *byte != b'_').collect()))
}

/// Parses digits in a radix. Returns `None` on overflow or an invalid digit.
pub(crate) fn parse_radix_digits(digits: &[u8], radix: u32) -> Option<i128> {
    digits.iter().try_fold(0_i128, |value, digit| {
        value.checked_mul(radix.into())?.checked_add(char::from(*digit).to_digit(radix)?.into())
    })
}
