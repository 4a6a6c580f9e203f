//! Fast decimal formatting and parsing. Digits are appended in fixed-size pieces, which avoids calls to `memcpy`.

/// The smallest number with nine digits.
const SMALLEST_NINE_DIGIT_NUMBER: u64 = 100_000_000;
const ASCII_ZEROS: u64 = u64::from_le_bytes([b'0'; 8]);

/// Appends a decimal integer.
#[inline]
pub(crate) fn write_int(value: i64, out: &mut Vec<u8>) {
    if value < 0 {
        out.push(b'-');
    }
    write_uint(value.unsigned_abs(), out);
}

/// Appends an unsigned decimal integer.
#[inline]
pub(crate) fn write_uint(value: u64, out: &mut Vec<u8>) {
    write_padded(value, 1, out);
}

/// Appends a number with at least `width` digits, which is 1 to 8.
#[inline]
pub(crate) fn write_padded(value: u64, width: usize, out: &mut Vec<u8>) {
    if value >= SMALLEST_NINE_DIGIT_NUMBER {
        return write_large_uint(value, out);
    }
    let digits = unpack_decimal_digits(value as u32);
    let skipped = (digits.trailing_zeros() as usize / 8).min(8 - width);
    write_prefix(((digits | ASCII_ZEROS) >> (8 * skipped)).to_le_bytes(), 8 - skipped, out);
}

/// Appends the six digits of a fraction, without trailing zeros.
#[inline]
pub(crate) fn write_millionths(millionths: u32, out: &mut Vec<u8>) {
    let digits = unpack_decimal_digits(millionths) >> 16;
    write_prefix((digits | ASCII_ZEROS).to_le_bytes(), 8 - digits.leading_zeros() as usize / 8, out);
}

/// Appends the first `count` of these bytes.
#[inline]
pub(crate) fn write_prefix<const N: usize>(bytes: [u8; N], count: usize, out: &mut Vec<u8>) {
    let end = out.len() + count;
    out.extend_from_slice(&bytes);
    out.truncate(end);
}

/// The digits of a number below 100.
#[inline]
pub(crate) fn two_digits(value: u8) -> [u8; 2] {
    static DIGIT_PAIRS: [[u8; 2]; 256] = {
        let (mut pairs, mut at) = ([[b'0'; 2]; 256], 0);
        while at < 100 {
            pairs[at as usize] = [b'0' + at / 10, b'0' + at % 10];
            at += 1;
        }
        pairs
    };
    DIGIT_PAIRS[usize::from(value)]
}

/// The digits of a number below 10,000.
#[inline]
pub(crate) fn four_digits(value: u16) -> [u8; 4] {
    let pair = |value: u16| u32::from(u16::from_le_bytes(two_digits(value as u8)));
    (pair(value / 100) | pair(value % 100) << 16).to_le_bytes()
}

/// Parses one to eighteen decimal digits. Returns `None` for any other text.
#[inline]
pub(crate) fn read_digits(digits: &[u8]) -> Option<i64> {
    if !(1..=18).contains(&digits.len()) {
        return None;
    }
    digits.iter().try_fold(0i64, |value, byte| {
        let digit = byte.wrapping_sub(b'0');
        (digit < 10).then(|| value.wrapping_mul(10).wrapping_add(digit.into()))
    })
}

#[inline(never)]
fn write_large_uint(value: u64, out: &mut Vec<u8>) {
    write_uint(value / SMALLEST_NINE_DIGIT_NUMBER, out);
    out.extend_from_slice(
        &(unpack_decimal_digits((value % SMALLEST_NINE_DIGIT_NUMBER) as u32) | ASCII_ZEROS).to_le_bytes(),
    );
}

/// Splits a number into eight decimal digits, one per byte, with the first digit in the lowest byte. The digits are
/// split into groups of four, then two, then one. Each step divides all groups at once, with one multiplication by a
/// reciprocal.
#[inline]
fn unpack_decimal_digits(value: u32) -> u64 {
    let halve = |parts: u64, quotients: u64, divisor: u64, bits: u32| {
        quotients | parts.wrapping_sub(quotients.wrapping_mul(divisor)) << bits
    };
    let fours = halve(value.into(), (value / 10_000).into(), 10_000, 32);
    let twos = halve(fours, (fours.wrapping_mul(5243) >> 19) & 0x7F_0000_007F, 100, 16);
    halve(twos, (twos.wrapping_mul(205) >> 11) & 0x000F_000F_000F_000F, 10, 8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_padded_integers_are_formatted_as_by_the_standard_library() {
        let edges = (0..20).flat_map(|power| [10u64.pow(power) - 1, 10u64.pow(power)]);
        for value in (0..10_000u64).flat_map(|part| [part, part * 10_001]).chain(edges).chain([u64::MAX]) {
            for width in [1, 4] {
                let mut out = Vec::new();
                write_padded(value, width, &mut out);
                assert_eq!(out, format!("{value:0width$}").into_bytes());
            }
        }
    }
}
