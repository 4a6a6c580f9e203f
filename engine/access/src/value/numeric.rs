//! A compact stored format for `numeric`: PostgreSQL's binary form, with the eight-byte header reduced to two bytes
//! where possible.
//!
//! ```text
//! u8      low 3 bits: sign; high 5 bits: display scale, or 31 if the scale follows as a u16
//! i8      weight, or -128 if the weight follows as an i16
//! u16...  base-10000 digits, as in the binary form
//! ```

use redoubt_error::PgResult;
use redoubt_functions::numeric::Numeric;

use crate::value::corrupt_value_error;

/// The values of the sign field in PostgreSQL's binary `numeric` format, indexed by the code that represents them in
/// the stored format.
const SIGN_FIELD_VALUES: [u16; 5] = [0x0000, 0x4000, 0xC000, 0xD000, 0xF000];
const LONG_SCALE_MARKER: u8 = 31;
const LONG_WEIGHT_MARKER: i8 = i8::MIN;

/// Appends the stored form of a `numeric`.
pub(super) fn encode(value: &Numeric, out: &mut Vec<u8>) -> PgResult<()> {
    let (weight, sign, scale) = value.binary_header();
    let sign = SIGN_FIELD_VALUES
        .iter()
        .position(|&known| known == sign)
        .ok_or_else(|| corrupt_value_error("a sign"))? as u8;
    put_header(weight, sign, scale, out);
    value.write_digits(out);
    Ok(())
}

fn put_header(weight: i16, sign: u8, scale: u16, out: &mut Vec<u8>) {
    match u8::try_from(scale) {
        Ok(scale) if scale < LONG_SCALE_MARKER => out.push(scale << 3 | sign),
        _ => {
            out.push(LONG_SCALE_MARKER << 3 | sign);
            out.extend(scale.to_be_bytes());
        }
    }
    match i8::try_from(weight) {
        Ok(weight) if weight != LONG_WEIGHT_MARKER => out.push(weight.cast_unsigned()),
        _ => {
            out.push(LONG_WEIGHT_MARKER.cast_unsigned());
            out.extend(weight.to_be_bytes());
        }
    }
}

/// Reads a stored `numeric`.
#[inline(always)]
pub(super) fn decode(bytes: &[u8], to: &mut Numeric) -> PgResult<()> {
    if let [first, weight, ref digits @ ..] = *bytes
        && let (sign @ (0 | 1), scale @ ..LONG_SCALE_MARKER) = (first & 7, first >> 3)
        && weight.cast_signed() != LONG_WEIGHT_MARKER
        && to.try_set_from_short_fields(sign == 1, weight.cast_signed(), scale, digits)
    {
        return Ok(());
    }
    decode_slow_path(bytes, to)
}

#[inline(never)]
fn decode_slow_path(bytes: &[u8], to: &mut Numeric) -> PgResult<()> {
    let mut rest = bytes;
    let first = read_byte(&mut rest)?;
    let sign = *SIGN_FIELD_VALUES.get(usize::from(first & 7)).ok_or_else(|| corrupt_value_error("a sign"))?;
    let scale = match first >> 3 {
        LONG_SCALE_MARKER => read_u16(&mut rest)?,
        scale => u16::from(scale),
    };
    let weight = match read_byte(&mut rest)?.cast_signed() {
        LONG_WEIGHT_MARKER => read_u16(&mut rest)?.cast_signed(),
        weight => i16::from(weight),
    };
    if !rest.len().is_multiple_of(2) {
        return Err(corrupt_value_error("half a digit"));
    }
    to.set_from_binary_fields(weight, sign, scale, rest).map_err(|_| corrupt_value_error("a number"))
}

fn read_byte(rest: &mut &[u8]) -> PgResult<u8> {
    let (&first, behind) = rest.split_first().ok_or_else(|| corrupt_value_error("it ends too early"))?;
    *rest = behind;
    Ok(first)
}

fn read_u16(rest: &mut &[u8]) -> PgResult<u16> {
    Ok(u16::from_be_bytes([read_byte(rest)?, read_byte(rest)?]))
}

/// Decodes a stored `numeric` as an integer multiple of `10^-scale`, and that scale. Returns `None` unless it is finite
/// and small enough for long sums to stay exact in 128 bits: at most 18 decimals, and below `10^20`.
pub(super) fn decode_scaled(bytes: &[u8]) -> Option<(i128, u32)> {
    let mut rest = bytes;
    let first = read_byte(&mut rest).ok()?;
    let negative = match SIGN_FIELD_VALUES.get(usize::from(first & 7))? {
        0x0000 => false,
        0x4000 => true,
        _ => return None,
    };
    let scale = u32::from(first >> 3);
    let weight = i32::from(read_byte(&mut rest).ok()?.cast_signed());
    if scale > 18 || !(-5..=4).contains(&weight) || rest.len() > 2 * 10 {
        return None;
    }
    let mut value = 0i128;
    for &digit in rest.as_chunks().0 {
        let digit = i128::from(u16::from_be_bytes(digit));
        value = value.checked_mul(10_000)?.checked_add(digit)?;
    }
    // The last digit has the weight 10000^last.
    let last = weight - (rest.len() / 2) as i32 + 1;
    let shift = last * 4 + scale as i32;
    let units = match shift {
        0.. => value.checked_mul(10i128.checked_pow(shift as u32)?)?,
        // The digits beyond the scale are all zero.
        _ => value / 10i128.checked_pow(shift.unsigned_abs())?,
    };
    Some((if negative { -units } else { units }, scale))
}

/// Appends the stored form of `units * 10^-scale`, with display scale `scale`.
pub(super) fn encode_scaled(units: i128, scale: u32, out: &mut Vec<u8>) {
    // Base-10000 digits are aligned to the decimal point, so the last one may need trailing zeros.
    let (decimals, missing) = (scale.div_ceil(4), (4 - scale % 4) % 4);
    let mut digits = [0u16; 11];
    let mut first = digits.len();
    let mut push = |digit: u16| {
        first -= 1;
        digits[first] = digit;
    };
    let mut rest = units.unsigned_abs();
    // If padding is needed, the least significant digit takes fewer than four decimal digits from the value.
    if missing > 0 {
        let unit = 10u128.pow(4 - missing);
        push((rest % unit) as u16 * 10u16.pow(missing));
        rest /= unit;
    }
    while rest > u128::from(u64::MAX) {
        push((rest % 10_000) as u16);
        rest /= 10_000;
    }
    let mut rest = rest as u64;
    while rest > 0 {
        push((rest % 10_000) as u16);
        rest /= 10_000;
    }
    let all = &digits[first..];
    let weight = all.len() as i32 - decimals as i32 - 1;
    let leading = all.iter().take_while(|&&digit| digit == 0).count();
    let trailing = all[leading..].iter().rev().take_while(|&&digit| digit == 0).count();
    let shown = &all[leading..all.len() - trailing];
    let weight = if shown.is_empty() { 0 } else { weight - leading as i32 };
    put_header(weight as i16, u8::from(units < 0), scale as u16, out);
    shown.iter().for_each(|digit| out.extend(digit.to_be_bytes()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_functions::{PlainEnv, io, types};

    fn parse_numeric(text: &str) -> Numeric {
        let datum = io::input(types::NUMERIC, -1, text, &PlainEnv::default()).unwrap();
        datum.as_numeric().unwrap().clone()
    }

    #[test]
    fn decoding_agrees_with_the_slow_path_on_valid_and_damaged_numbers() {
        let digits = [0_u16, 1, 1200, 9999, 10_000, 0x8000].map(u16::to_be_bytes);
        let mut bodies = vec![vec![], vec![1]];
        for (high, low) in digits.iter().flat_map(|high| digits.iter().map(move |low| (high, low))) {
            bodies.extend((0..5).map(|count| [high.repeat(count), low.to_vec()].concat()));
        }
        for first in (0..32).chain(240..=255) {
            for (weight, body) in
                [0, 1, 3, 127, 128, 255].into_iter().flat_map(|w| bodies.iter().map(move |b| (w, b)))
            {
                let bytes = [&[first, weight], &body[..]].concat();
                let (mut fast, mut slow) = (Numeric::nan(), Numeric::nan());
                assert_eq!(decode(&bytes, &mut fast).is_ok(), decode_slow_path(&bytes, &mut slow).is_ok());
                assert_eq!(format!("{fast:?}"), format!("{slow:?}"), "{bytes:?}");
            }
        }
    }

    #[test]
    fn numerics_decode_to_the_expected_scaled_integers() {
        let check = |text: &str, expect: Option<(i128, u32)>| {
            let mut bytes = Vec::new();
            encode(&parse_numeric(text), &mut bytes).unwrap();
            assert_eq!(decode_scaled(&bytes), expect, "{text}");
        };
        check("0", Some((0, 0)));
        check("0.000", Some((0, 3)));
        check("1.50", Some((150, 2)));
        check("-1.5", Some((-15, 1)));
        check("10000", Some((10_000, 0)));
        check("120000000.00", Some((12_000_000_000, 2)));
        check("-99999999999999999999.5", Some((-999_999_999_999_999_999_995, 1)));
        check("0.000000000000000001", Some((1, 18)));
        check("-0.00012", Some((-12, 5)));
        check("0.0000000000000000001", None);
        check("100000000000000000000", None);
        check("1e300", None);
        check("NaN", None);
        check("-Infinity", None);
    }

    #[test]
    fn encoding_a_scaled_integer_matches_encoding_the_same_numeric() {
        let check = |units: i128, scale: u32, text: &str| {
            let (mut expect, mut got) = (Vec::new(), Vec::new());
            encode(&parse_numeric(text), &mut expect).unwrap();
            encode_scaled(units, scale, &mut got);
            assert_eq!(got, expect, "{units} with {scale} decimals");
        };
        check(0, 0, "0");
        check(0, 5, "0.00000");
        check(1, 0, "1");
        check(-10_000, 0, "-10000");
        check(1_230_000, 4, "123.0000");
        check(1_230_000, 3, "1230.000");
        check(-1, 36, "-0.000000000000000000000000000000000001");
        check(100, 7, "0.0000100");
        check(i128::MAX, 2, "1701411834604692317316873037158841057.27");
        check(i128::MIN, 1, "-17014118346046923173168730371588410572.8");
        check(i128::MIN, 36, "-170.141183460469231731687303715884105728");
        check(99_999_999, 4, "9999.9999");
        check(100_000_000_000_000_000_000_000, 1, "10000000000000000000000.0");
    }
}
