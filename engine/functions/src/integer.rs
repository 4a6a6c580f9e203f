//! `int2`, `int4`, `int8`, `oid`, `xid`, `cid` and `xid8`: text and binary formats.
//!
//! Their operators are in [`ops`].

pub(crate) mod digits;
pub(crate) mod notation;
pub(crate) mod ops;

pub(crate) use digits::{write_int, write_uint};

use crate::io::binary::BinaryReader;
use crate::io::{TypeIo, invalid_syntax_error};
use crate::text::is_c_space;
use crate::{Datum, Oid};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

macro_rules! integer_io {
    ($(#[$doc:meta])* $io:ident, $variant:ident, $type:ty, $name:literal) => {
        $(#[$doc])*
        pub(crate) static $io: TypeIo = TypeIo {
            input: |text, _, _| {
                let wide = parse_signed(text, $name)?;
                <$type>::try_from(wide).map(Datum::$variant).map_err(|_| value_out_of_range(text, $name))
            },
            output: |datum, _, out| match datum {
                Datum::$variant(value) => {
                    write_int(i64::from(*value), out);
                    Ok(())
                }
                other => Err(other.type_mismatch_error($name)),
            },
            recv: |bytes, _, _| match bytes.try_into() {
                Ok(array) => Ok(Datum::$variant(<$type>::from_be_bytes(array))),
                Err(_) => Err(wrong_length_error(bytes.len(), size_of::<$type>())),
            },
            send: |datum, _, out| match datum {
                Datum::$variant(value) => {
                    out.extend_from_slice(&value.to_be_bytes());
                    Ok(())
                }
                other => Err(other.type_mismatch_error($name)),
            },
        };
    };
}

integer_io!(
    /** `int2`. */
    INT2_IO,
    Int2,
    i16,
    "smallint"
);
integer_io!(
    /** `int4`. */
    INT4_IO,
    Int4,
    i32,
    "integer"
);
integer_io!(
    /** `int8`. */
    INT8_IO,
    Int8,
    i64,
    "bigint"
);

/// I/O functions of `oid`.
pub(crate) static OID_IO: TypeIo = type_io_with_oid_format(|text, _, _| parse_oid(text).map(Datum::Oid));
/// I/O functions of `xid`, the low 32 bits of a transaction ID.
pub(crate) static XID_IO: TypeIo =
    type_io_with_oid_format(|text, _, _| parse_unsigned32(text, "xid").map(Datum::Oid));
/// I/O functions of `cid`, a command ID.
pub(crate) static CID_IO: TypeIo =
    type_io_with_oid_format(|text, _, _| parse_unsigned32(text, "cid").map(Datum::Oid));

/// The formats that `oid`, `xid` and `cid` share; only their input functions differ.
const fn type_io_with_oid_format(input: fn(&str, i32, &dyn crate::Env) -> PgResult<Datum>) -> TypeIo {
    TypeIo {
        input,
        output: |datum, _, out| {
            write_uint(u64::from(datum.as_oid()?), out);
            Ok(())
        },
        recv: |bytes, _, _| match bytes.try_into() {
            Ok(array) => Ok(Datum::Oid(u32::from_be_bytes(array))),
            Err(_) => Err(wrong_length_error(bytes.len(), 4)),
        },
        send: |datum, _, out| {
            out.extend_from_slice(&datum.as_oid()?.to_be_bytes());
            Ok(())
        },
    }
}

/// I/O functions of `xid8`, a full 64-bit transaction ID.
pub(crate) static XID8_IO: TypeIo = TypeIo {
    input: |text, _, _| parse_unsigned(text, "xid8").map(Datum::Xid8),
    output: |datum, _, out| match datum {
        Datum::Xid8(value) => {
            write_uint(*value, out);
            Ok(())
        }
        other => Err(other.type_mismatch_error("xid8")),
    },
    recv: |bytes, _, _| {
        let mut reader = BinaryReader::new(bytes);
        let value = reader.i64()? as u64;
        reader.finish()?;
        Ok(Datum::Xid8(value))
    },
    send: |datum, _, out| match datum {
        Datum::Xid8(value) => {
            out.extend_from_slice(&value.to_be_bytes());
            Ok(())
        }
        other => Err(other.type_mismatch_error("xid8")),
    },
};

/// Returns the error for a binary value of the wrong length. Too short and too long are different errors.
#[cold]
pub(crate) fn wrong_length_error(found: usize, expected: usize) -> PgError {
    if found < expected {
        crate::io::binary::insufficient_data_error()
    } else {
        crate::io::binary::incorrect_format_error()
    }
}

/// Returns the `22003` error that the integer input functions raise for a value out of range.
#[cold]
pub(crate) fn value_out_of_range(text: &str, type_name: &str) -> PgError {
    PgError::new(
        code::NUMERIC_VALUE_OUT_OF_RANGE,
        format!("value \"{text}\" is out of range for type {type_name}"),
    )
}

/// Parses an optionally signed integer of up to 64 bits, with optional surrounding whitespace.
///
/// # Errors
/// `22P02` for anything else, `22003` when it does not fit in 64 bits.
#[inline]
pub(crate) fn parse_signed(text: &str, type_name: &str) -> PgResult<i64> {
    let plain = match text.as_bytes() {
        [b'-', rest @ ..] => digits::read_digits(rest).map(|value| -value),
        all => digits::read_digits(all),
    };
    plain.map_or_else(|| parse_any_notation(text, type_name), Ok)
}

#[inline(never)]
fn parse_any_notation(text: &str, type_name: &str) -> PgResult<i64> {
    let bytes = text.trim_matches(is_c_space).as_bytes();
    let (negative, digits) = match bytes {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        if let Some((radix, digits)) = notation::parse_radix_and_digits(digits)
            && digits.iter().all(|digit| char::from(*digit).is_digit(radix))
        {
            let value = notation::parse_radix_digits(&digits, radix)
                .map(|value| if negative { -value } else { value });
            return value
                .and_then(|value| value.try_into().ok())
                .ok_or_else(|| value_out_of_range(text, type_name));
        }
        return Err(trailing_garbage_error(digits, text, type_name));
    }
    // Accumulate as a negative number, because the negative range is the larger one.
    let mut value = 0i64;
    for digit in digits {
        value = value
            .checked_mul(10)
            .and_then(|tens| tens.checked_sub(i64::from(digit - b'0')))
            .ok_or_else(|| value_out_of_range(text, type_name))?;
    }
    if negative {
        return Ok(value);
    }
    value.checked_neg().ok_or_else(|| value_out_of_range(text, type_name))
}

/// Returns the error for digits followed by garbage. PostgreSQL parses from the left, so an overflow in the digits is
/// reported in preference to the syntax error.
#[cold]
fn trailing_garbage_error(digits: &[u8], text: &str, type_name: &str) -> PgError {
    let limit_digits: u128 = match type_name {
        "smallint" => 32768,
        "integer" => 2_147_483_648,
        _ => 9_223_372_036_854_775_808,
    };
    let mut value = 0u128;
    for digit in digits.iter().take_while(|byte| byte.is_ascii_digit()) {
        value = value * 10 + u128::from(digit - b'0');
        if value > limit_digits {
            return value_out_of_range(text, type_name);
        }
    }
    invalid_syntax_error(type_name, text)
}

/// Parses an `oid` like C's `strtoul`, so negative numbers wrap around.
///
/// # Errors
/// `22P02` for anything but an integer with optional surrounding whitespace, `22003` when it does not fit in 32 bits.
pub(crate) fn parse_oid(text: &str) -> PgResult<Oid> {
    if Behavior::StrictUnsignedInput.is_enabled() {
        return parse_unsigned32(text, "oid");
    }
    let trimmed = text.trim_matches(is_c_space);
    let (negative, digits) = match trimmed.as_bytes() {
        [b'-', rest @ ..] => (true, rest),
        [b'+', rest @ ..] => (false, rest),
        rest => (false, rest),
    };
    let run = digits.iter().take_while(|byte| byte.is_ascii_digit()).count();
    if run == 0 {
        return Err(invalid_syntax_error("oid", text));
    }
    let out_of_range = || value_out_of_range(text, "oid");
    let magnitude = std::str::from_utf8(&digits[..run])
        .ok()
        .and_then(|digits| digits.parse::<u64>().ok())
        .ok_or_else(out_of_range)?;
    if run != digits.len() {
        return Err(invalid_syntax_error("oid", text));
    }
    narrow_to_u32(if negative { magnitude.wrapping_neg() } else { magnitude }).ok_or_else(out_of_range)
}

/// Narrows a value to 32 bits, if it fits in either a signed or an unsigned 32-bit integer.
fn narrow_to_u32(wide: u64) -> Option<u32> {
    (u32::try_from(wide).is_ok() || i32::try_from(wide as i64).is_ok()).then_some(wide as u32)
}

fn parse_unsigned32(text: &str, type_name: &str) -> PgResult<u32> {
    let wide = parse_unsigned(text, type_name)?;
    Behavior::StrictUnsignedInput
        .select_if_enabled(narrow_to_u32(wide), Some(wide as u32))
        .ok_or_else(|| value_out_of_range(text, type_name))
}

/// Parses an unsigned ID as C's `strtoul` with base 0 does: leading whitespace, a sign, and decimal, `0x` or octal
/// digits. Never fails unless [`Behavior::StrictUnsignedInput`] is on.
fn parse_unsigned(text: &str, type_name: &str) -> PgResult<u64> {
    let trimmed = text.trim_start_matches(is_c_space);
    let (negative, body) = match trimmed.as_bytes() {
        [b'-', ..] => (true, &trimmed[1..]),
        [b'+', ..] => (false, &trimmed[1..]),
        _ => (false, trimmed),
    };
    let (radix, digits) = match body.as_bytes() {
        [b'0', b'x' | b'X', c, ..] if c.is_ascii_hexdigit() => (16, &body[2..]),
        [b'0', ..] => (8, body),
        _ => (10, body),
    };
    let mut value = 0u64;
    for digit in digits.chars().map_while(|c| c.to_digit(radix)) {
        match value.checked_mul(u64::from(radix)).and_then(|v| v.checked_add(u64::from(digit))) {
            Some(next) => value = next,
            None if Behavior::StrictUnsignedInput.is_enabled() => {
                return Err(value_out_of_range(text, type_name));
            }
            None => return Ok(u64::MAX),
        }
    }
    let digits = digits.trim_end_matches(is_c_space);
    if Behavior::StrictUnsignedInput.is_enabled()
        && (digits.is_empty() || !digits.chars().all(|c| c.is_digit(radix)))
    {
        return Err(invalid_syntax_error(type_name, text));
    }
    Ok(if negative { value.wrapping_neg() } else { value })
}
