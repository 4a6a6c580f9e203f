//! `float4` and `float8`: text and binary formats.
//!
//! With `extra_float_digits` above zero, output is the shortest decimal that reads back as the
//! same number; otherwise it is C's `%g` with that many digits fewer.

pub(crate) mod math;
pub(crate) mod ops;
pub(crate) mod shortest;

use crate::Datum;
use crate::float::shortest::{Decimal, shortest_f32, shortest_f64};
use crate::io::{TypeIo, invalid_syntax_error};
use crate::text::is_c_space;
use redoubt_error::{PgError, PgResult, code};

/// I/O functions of `float4`.
pub(crate) static FLOAT4_IO: TypeIo = TypeIo {
    input: |text, _, _| parse_float4(text).map(Datum::Float4),
    output: |datum, env, out| {
        write_float4(datum.as_float4()?, env.settings().extra_float_digits, out);
        Ok(())
    },
    recv: |bytes, _, _| match bytes.try_into() {
        Ok(array) => Ok(Datum::Float4(f32::from_be_bytes(array))),
        Err(_) => Err(crate::integer::wrong_length_error(bytes.len(), 4)),
    },
    send: |datum, _, out| {
        out.extend_from_slice(&datum.as_float4()?.to_be_bytes());
        Ok(())
    },
};

/// I/O functions of `float8`.
pub(crate) static FLOAT8_IO: TypeIo = TypeIo {
    input: |text, _, _| parse_float8(text, "double precision").map(Datum::Float8),
    output: |datum, env, out| {
        write_float8(datum.as_float8()?, env.settings().extra_float_digits, out);
        Ok(())
    },
    recv: |bytes, _, _| match bytes.try_into() {
        Ok(array) => Ok(Datum::Float8(f64::from_be_bytes(array))),
        Err(_) => Err(crate::integer::wrong_length_error(bytes.len(), 8)),
    },
    send: |datum, _, out| {
        out.extend_from_slice(&datum.as_float8()?.to_be_bytes());
        Ok(())
    },
};

/// A scanned floating-point literal, without its sign.
enum FloatLiteral<'a> {
    /// Decimal digits that can be passed unchanged to Rust's parser.
    Decimal(&'a str),
    /// Hexadecimal: mantissa bits and power of two.
    Hex {
        mantissa: u128,
        exponent: i64,
    },
    Infinity,
    NaN,
}

/// Scans a leading number as C's `strtod` does. Returns the literal, whether it is negative, and its length in bytes.
fn scan_number(text: &str) -> Option<(FloatLiteral<'_>, bool, usize)> {
    let bytes = text.as_bytes();
    let (negative, start) = match bytes.first()? {
        b'-' => (true, 1),
        b'+' => (false, 1),
        _ => (false, 0),
    };
    let body = &text[start..];
    let has_prefix = |word: &str| {
        body.len() >= word.len() && body.as_bytes()[..word.len()].eq_ignore_ascii_case(word.as_bytes())
    };
    for (word, is_nan) in [("infinity", false), ("inf", false), ("nan", true)] {
        if has_prefix(word) {
            let mut end = start + word.len();
            if is_nan {
                end += nan_payload_len(&body.as_bytes()[word.len()..]);
            }
            return Some((if is_nan { FloatLiteral::NaN } else { FloatLiteral::Infinity }, negative, end));
        }
    }
    if has_prefix("0x")
        && let Some((literal, len)) = scan_hex(&body.as_bytes()[2..])
    {
        return Some((literal, negative, start + 2 + len));
    }
    let len = scan_decimal(body.as_bytes())?;
    Some((FloatLiteral::Decimal(&body[..len]), negative, start + len))
}

/// Returns the length of the optional payload in `nan(chars)`, which is ignored.
fn nan_payload_len(rest: &[u8]) -> usize {
    if rest.first() != Some(&b'(') {
        return 0;
    }
    let inner = rest[1..].iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count();
    if rest.get(1 + inner) == Some(&b')') { inner + 2 } else { 0 }
}

/// Returns the length of a leading decimal number (digits, point, digits, exponent), or `None` if it has no digit.
fn scan_decimal(bytes: &[u8]) -> Option<usize> {
    let digits = |from: usize| bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let whole = digits(0);
    let mut end = whole;
    if bytes.get(end) == Some(&b'.') {
        let fraction = digits(end + 1);
        if whole + fraction == 0 {
            return None;
        }
        end += 1 + fraction;
    } else if whole == 0 {
        return None;
    }
    Some(end + exponent_len(&bytes[end..], b'e'))
}

/// Returns the length of the exponent at the start of `bytes`, or 0 if there is no exponent with at least one digit.
fn exponent_len(bytes: &[u8], letter: u8) -> usize {
    if bytes.first().map(u8::to_ascii_lowercase) != Some(letter) {
        return 0;
    }
    let sign = usize::from(matches!(bytes.get(1), Some(b'+' | b'-')));
    let digits = bytes[1 + sign..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    if digits == 0 { 0 } else { 1 + sign + digits }
}

/// Scans the part of a hexadecimal float after `0x`: digits and an optional binary exponent. Only the first 120 bits
/// are kept. The rest are reduced to one bit that says whether any was set, which is all that rounding needs.
fn scan_hex(bytes: &[u8]) -> Option<(FloatLiteral<'static>, usize)> {
    let (mut mantissa, mut exponent, mut at) = (0u128, 0i64, 0usize);
    let (mut seen_point, mut seen_digit) = (false, false);
    while let Some(&byte) = bytes.get(at) {
        if byte == b'.' && !seen_point {
            seen_point = true;
        } else if let Some(digit) = (byte as char).to_digit(16) {
            seen_digit = true;
            if mantissa >> 120 == 0 {
                mantissa = (mantissa << 4) | u128::from(digit);
                exponent -= if seen_point { 4 } else { 0 };
            } else {
                mantissa |= u128::from(digit != 0);
                exponent += if seen_point { 0 } else { 4 };
            }
        } else {
            break;
        }
        at += 1;
    }
    if !seen_digit {
        return None;
    }
    let suffix = exponent_len(&bytes[at..], b'p');
    if suffix > 0 {
        let digits = std::str::from_utf8(&bytes[at + 1..at + suffix]).ok()?;
        let shift = digits.parse::<i64>().unwrap_or(if digits.starts_with('-') { -1 << 40 } else { 1 << 40 });
        exponent = exponent.saturating_add(shift);
    }
    Some((FloatLiteral::Hex { mantissa, exponent }, at + suffix))
}

/// Rounds `mantissa * 2^exponent` to `bits` of precision, half to even. The target type's smallest representable power
/// of two is `2^min_exponent`. The result is exact as a double.
fn round_hex_float(mantissa: u128, exponent: i64, bits: u32, min_exponent: i64) -> f64 {
    if mantissa == 0 {
        return 0.0;
    }
    let width = i64::from(128 - mantissa.leading_zeros());
    let exponent = exponent.clamp(-100_000, 100_000);
    let drop = (width - i64::from(bits)).max(min_exponent - exponent).max(0);
    if drop > 127 {
        return 0.0;
    }
    let kept = mantissa >> drop;
    let lost = mantissa & ((1u128 << drop) - 1);
    let half = if drop == 0 { 1 } else { 1u128 << (drop - 1) };
    let rounded = kept + u128::from(lost > half || (drop > 0 && lost == half && kept & 1 == 1));
    // The power is applied in two steps, because one of them may leave the range on its own.
    let power = (exponent + drop) as i32;
    rounded as f64 * 2f64.powi(power / 2) * 2f64.powi(power - power / 2)
}

/// Returns the `22003` error for a number that is out of range for a float type. The message quotes the number.
#[cold]
fn out_of_range_error(number: &str, type_name: &str) -> PgError {
    PgError::new(
        code::NUMERIC_VALUE_OUT_OF_RANGE,
        format!("\"{number}\" is out of range for type {type_name}"),
    )
}

/// The parser shared by `float4` and `float8`. The callback `decimal` parses a decimal literal that is valid in Rust's
/// float syntax.
fn parse_float<F: Copy + PartialEq + Into<f64>>(
    text: &str,
    type_name: &str,
    decimal: impl Fn(&str) -> Option<F>,
    from_f64: impl Fn(f64) -> F,
    hex_shape: (u32, i64),
) -> PgResult<F> {
    let number = text.trim_start_matches(is_c_space);
    let Some((literal, negative, len)) = scan_number(number) else {
        return Err(invalid_syntax_error(type_name, text));
    };
    // The error quotes only the number for float8, but everything that follows for float4.
    let quoted = |len: usize| if type_name == "real" { number } else { &number[..len] };
    let magnitude = match literal {
        FloatLiteral::Infinity => from_f64(f64::INFINITY),
        FloatLiteral::NaN => from_f64(f64::NAN),
        FloatLiteral::Hex { mantissa, exponent } => {
            let value = from_f64(round_hex_float(mantissa, exponent, hex_shape.0, hex_shape.1));
            if value.into().is_infinite() || (value.into() == 0.0 && mantissa != 0) {
                return Err(out_of_range_error(quoted(len), type_name));
            }
            value
        }
        FloatLiteral::Decimal(digits) => {
            let value = decimal(digits).ok_or_else(|| invalid_syntax_error(type_name, text))?;
            let mantissa = || digits.split(['e', 'E']).next().unwrap_or("");
            let is_zero = || !mantissa().bytes().any(|byte| (b'1'..=b'9').contains(&byte));
            if value.into().is_infinite() || (value.into() == 0.0 && !is_zero()) {
                return Err(out_of_range_error(quoted(len), type_name));
            }
            value
        }
    };
    if !number[len..].chars().all(is_c_space) {
        return Err(invalid_syntax_error(type_name, text));
    }
    Ok(if negative { from_f64(-magnitude.into()) } else { magnitude })
}

/// Parses a `float8` as PostgreSQL's input function does.
///
/// # Errors
/// `22P02` for malformed text, `22003` for overflow and underflow to zero.
pub(crate) fn parse_float8(text: &str, type_name: &str) -> PgResult<f64> {
    parse_float(text, type_name, |digits| digits.parse().ok(), |value| value, (53, -1074))
}

/// Parses the `float8` at the start of a text, skipping whitespace around it. Returns the value and the remaining text,
/// or `None` if the text does not start with a number.
///
/// # Errors
/// `22003` as for [`parse_float8`].
pub(crate) fn parse_float8_prefix(text: &str) -> PgResult<Option<(f64, &str)>> {
    let number = text.trim_start_matches(is_c_space);
    let Some((_, _, len)) = scan_number(number) else { return Ok(None) };
    let value = parse_float8(&number[..len], "double precision")?;
    Ok(Some((value, number[len..].trim_start_matches(is_c_space))))
}

/// Parses a `float4`; rounds once, from the text.
///
/// # Errors
/// As [`parse_float8`].
pub(crate) fn parse_float4(text: &str) -> PgResult<f32> {
    parse_float(text, "real", |digits| digits.parse().ok(), |value| value as f32, (24, -149))
}

/// Appends a `float8` as the output function prints it.
pub(crate) fn write_float8(value: f64, extra_float_digits: i32, out: &mut Vec<u8>) {
    if write_if_special_value(value, out) {
        return;
    }
    if extra_float_digits > 0 {
        write_scientific(&shortest_f64(value), 15, out);
    } else {
        write_general(value, 15 + extra_float_digits, out);
    }
}

/// Appends a `float4` as the output function prints it.
pub(crate) fn write_float4(value: f32, extra_float_digits: i32, out: &mut Vec<u8>) {
    if write_if_special_value(f64::from(value), out) {
        return;
    }
    if extra_float_digits > 0 {
        write_scientific(&shortest_f32(value), 6, out);
    } else {
        write_general(f64::from(value), 6 + extra_float_digits, out);
    }
}

/// Writes the value if it is NaN, an infinity or zero. Returns whether it wrote anything.
fn write_if_special_value(value: f64, out: &mut Vec<u8>) -> bool {
    let word: &[u8] = if value.is_nan() {
        b"NaN"
    } else if value.is_infinite() {
        if value > 0.0 { b"Infinity" } else { b"-Infinity" }
    } else if value == 0.0 {
        if value.is_sign_negative() { b"-0" } else { b"0" }
    } else {
        return false;
    };
    out.extend_from_slice(word);
    true
}

/// Prints a decimal number as PostgreSQL does: in fixed notation if its exponent is at least -4 and less than
/// `fixed_limit`, and otherwise in scientific notation with at least two exponent digits.
fn write_scientific(number: &Decimal, fixed_limit: i32, out: &mut Vec<u8>) {
    let digits = &number.digits[..number.len];
    let exponent = number.exponent;
    if number.negative {
        out.push(b'-');
    }
    if exponent < -4 || exponent >= fixed_limit {
        write_exponential(digits, exponent, out);
    } else {
        write_fixed(digits, exponent, out);
    }
}

fn write_fixed(digits: &[u8], exponent: i32, out: &mut Vec<u8>) {
    if exponent < 0 {
        out.extend_from_slice(b"0.");
        out.resize(out.len() + (-exponent - 1) as usize, b'0');
        out.extend_from_slice(digits);
        return;
    }
    let whole = exponent as usize + 1;
    if digits.len() <= whole {
        out.extend_from_slice(digits);
        out.resize(out.len() + whole - digits.len(), b'0');
    } else {
        out.extend_from_slice(&digits[..whole]);
        out.push(b'.');
        out.extend_from_slice(&digits[whole..]);
    }
}

fn write_exponential(digits: &[u8], exponent: i32, out: &mut Vec<u8>) {
    out.push(digits[0]);
    if digits.len() > 1 {
        out.push(b'.');
        out.extend_from_slice(&digits[1..]);
    }
    out.push(b'e');
    out.push(if exponent < 0 { b'-' } else { b'+' });
    if exponent.abs() < 10 {
        out.push(b'0');
    }
    crate::integer::write_int(i64::from(exponent.abs()), out);
}

/// Appends a number formatted like C's `%.{precision}g`.
pub(crate) fn write_general(value: f64, precision: i32, out: &mut Vec<u8>) {
    let precision = precision.max(1);
    let mut number = Decimal::parse(format_args!("{value:.*e}", (precision - 1) as usize));
    while number.len > 1 && number.digits[number.len - 1] == b'0' {
        number.len -= 1;
    }
    write_scientific(&number, precision, out);
}

/// Formats a `float8` like C's `%.{precision}g`, for messages and conversions.
pub(crate) fn format_general(value: f64, precision: i32) -> String {
    let mut out = Vec::new();
    if !write_if_special_value(value, &mut out) {
        write_general(value, precision, &mut out);
    }
    String::from_utf8_lossy(&out).into_owned()
}
