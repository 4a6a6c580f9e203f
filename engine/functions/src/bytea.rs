//! `bytea`: formats, operators, `encode` and `decode`, digests.

pub(crate) mod encoding;

use crate::args::builtins;
use crate::bytea::encoding::{decode, encode, hex_decode, hex_encode};
use crate::io::TypeIo;
use crate::text::ops::substring_range;
use crate::types::{INT2, INT4, INT8};
use crate::{ByteaOutput, Datum};
use md5::Md5;
use redoubt_error::{PgError, PgResult, code};
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

/// I/O functions of `bytea`.
pub(crate) static BYTEA_IO: TypeIo = TypeIo {
    input: |text, _, _| parse(text).map(|bytes| Datum::Bytea(bytes.into())),
    output: |datum, env, out| {
        let bytes = datum.as_bytes()?;
        match env.settings().bytea_output {
            ByteaOutput::Hex => {
                crate::memory::check_allocation(2 * bytes.len())?;
                out.extend_from_slice(b"\\x");
                hex_encode(bytes, out);
            }
            ByteaOutput::Escape => {
                crate::memory::reserve_memory_for_copying(bytes.len())?;
                write_escaped(bytes, out);
            }
        }
        Ok(())
    },
    recv: |bytes, _, _| Ok(Datum::Bytea(bytes.into())),
    send: |datum, _, out| {
        out.extend_from_slice(datum.as_bytes()?);
        Ok(())
    },
};

#[cold]
fn malformed_input_error() -> PgError {
    PgError::new(code::INVALID_TEXT_REPRESENTATION, "invalid input syntax for type bytea")
}

/// Reads the hexadecimal form (`\x...`) or the traditional escaped one.
fn parse(text: &str) -> PgResult<Vec<u8>> {
    match text.strip_prefix("\\x") {
        Some(digits) => hex_decode(digits),
        None => unescape(text.as_bytes()),
    }
}

/// Decodes the escape format: `\\` is a backslash, and `\ooo` is a byte in octal.
pub(crate) fn unescape(text: &[u8]) -> PgResult<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let [first, tail @ ..] = rest {
        rest = tail;
        if *first != b'\\' {
            out.push(*first);
            continue;
        }
        match *tail {
            [b'\\', ..] => {
                out.push(b'\\');
                rest = &tail[1..];
            }
            [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', ..] => {
                out.push(((a - b'0') << 6) | ((b - b'0') << 3) | (c - b'0'));
                rest = &tail[3..];
            }
            _ => return Err(malformed_input_error()),
        }
    }
    Ok(out)
}

/// Writes the escape format: backslashes are doubled, and bytes that are not printable ASCII are written in octal.
fn write_escaped(bytes: &[u8], out: &mut Vec<u8>) {
    for &byte in bytes {
        match byte {
            b'\\' => out.extend_from_slice(b"\\\\"),
            0x20..=0x7E => out.push(byte),
            _ => out.extend([b'\\', b'0' + (byte >> 6), b'0' + ((byte >> 3) & 7), b'0' + (byte & 7)]),
        }
    }
}

fn compare_bytes(a: &[u8], b: &[u8]) -> i32 {
    match a.iter().zip(b).find(|(x, y)| x != y) {
        Some((x, y)) => i32::from(*x) - i32::from(*y),
        None => a.len().cmp(&b.len()) as i32,
    }
}

fn concat(a: &[u8], b: &[u8]) -> PgResult<Vec<u8>> {
    crate::limits::reserve_for_string(a.len() + b.len() + 4)?;
    Ok([a, b].concat())
}

fn length(bytes: &[u8]) -> i32 {
    bytes.len() as i32
}

fn slice(bytes: &[u8], start: i32, length: Option<i32>) -> PgResult<&[u8]> {
    let (first, end) = substring_range(start, length)?;
    let end = end.map_or(bytes.len(), |end| end.min(bytes.len()));
    Ok(bytes.get(first.min(end)..end).unwrap_or(&[]))
}

fn substr(bytes: &[u8], start: i32, length: i32) -> PgResult<&[u8]> {
    slice(bytes, start, Some(length))
}

fn substr_to_end(bytes: &[u8], start: i32) -> PgResult<&[u8]> {
    slice(bytes, start, None)
}

fn overlay(bytes: &[u8], replacement: &[u8], start: i32, length: i32) -> PgResult<Vec<u8>> {
    if start <= 0 {
        return Err(PgError::new(code::SUBSTRING_ERROR, "negative substring length not allowed"));
    }
    let resume =
        start.checked_add(length).ok_or_else(|| crate::integer::ops::out_of_range_error("integer"))?;
    Ok([slice(bytes, 1, Some(start - 1))?, replacement, slice(bytes, resume, None)?].concat())
}

fn overlay_same_length(bytes: &[u8], replacement: &[u8], start: i32) -> PgResult<Vec<u8>> {
    overlay(bytes, replacement, start, length(replacement))
}

fn position(bytes: &[u8], part: &[u8]) -> i32 {
    memchr::memmem::find(bytes, part).map_or(0, |at| at as i32 + 1)
}

fn trim_start<'a>(bytes: &'a [u8], set: &[u8]) -> &'a [u8] {
    let count = bytes.iter().take_while(|byte| set.contains(byte)).count();
    &bytes[count..]
}

fn trim_end<'a>(bytes: &'a [u8], set: &[u8]) -> &'a [u8] {
    let count = bytes.iter().rev().take_while(|byte| set.contains(byte)).count();
    &bytes[..bytes.len() - count]
}

fn trim<'a>(bytes: &'a [u8], set: &[u8]) -> &'a [u8] {
    trim_end(trim_start(bytes, set), set)
}

/// Converts an index to `usize`. Fails with `2202E` unless it is at least 0 and less than `len`.
fn check_index(index: i64, len: i64) -> PgResult<usize> {
    if index < 0 || index >= len {
        return Err(PgError::new(
            code::ARRAY_SUBSCRIPT_ERROR,
            format!("index {index} out of valid range, 0..{}", len - 1),
        ));
    }
    Ok(index as usize)
}

fn get_byte(bytes: &[u8], index: i32) -> PgResult<i32> {
    let at = check_index(i64::from(index), bytes.len() as i64)?;
    Ok(i32::from(bytes[at]))
}

fn set_byte(bytes: &[u8], index: i32, value: i32) -> PgResult<Vec<u8>> {
    let at = check_index(i64::from(index), bytes.len() as i64)?;
    let mut out = bytes.to_vec();
    out[at] = value as u8;
    Ok(out)
}

fn get_bit(bytes: &[u8], index: i64) -> PgResult<i32> {
    let at = check_index(index, bytes.len() as i64 * 8)?;
    Ok(i32::from(bytes[at / 8] >> (at % 8) & 1))
}

fn set_bit(bytes: &[u8], index: i64, value: i32) -> PgResult<Vec<u8>> {
    let at = check_index(index, bytes.len() as i64 * 8)?;
    if !(0..=1).contains(&value) {
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, "new bit must be 0 or 1"));
    }
    let mut out = bytes.to_vec();
    let mask = 1 << (at % 8);
    out[at / 8] = if value == 1 { out[at / 8] | mask } else { out[at / 8] & !mask };
    Ok(out)
}

fn bit_count(bytes: &[u8]) -> i64 {
    bytes.iter().map(|byte| i64::from(byte.count_ones())).sum()
}

fn md5_hex(bytes: &[u8]) -> String {
    let mut out = Vec::with_capacity(32);
    hex_encode(&Md5::digest(bytes), &mut out);
    String::from_utf8_lossy(&out).into_owned()
}

fn md5_text(text: &str) -> String {
    md5_hex(text.as_bytes())
}

fn sha224(bytes: &[u8]) -> Vec<u8> {
    Sha224::digest(bytes).to_vec()
}

fn sha256(bytes: &[u8]) -> Vec<u8> {
    Sha256::digest(bytes).to_vec()
}

fn sha384(bytes: &[u8]) -> Vec<u8> {
    Sha384::digest(bytes).to_vec()
}

fn sha512(bytes: &[u8]) -> Vec<u8> {
    Sha512::digest(bytes).to_vec()
}

fn eq(a: &[u8], b: &[u8]) -> bool {
    a == b
}

fn ne(a: &[u8], b: &[u8]) -> bool {
    a != b
}

fn lt(a: &[u8], b: &[u8]) -> bool {
    a < b
}

fn le(a: &[u8], b: &[u8]) -> bool {
    a <= b
}

fn gt(a: &[u8], b: &[u8]) -> bool {
    a > b
}

fn ge(a: &[u8], b: &[u8]) -> bool {
    a >= b
}

/// Casts an integer to `bytea`: big-endian two's complement, the same as its binary format.
fn from_integer<const TYPE: crate::Oid>(ctx: &crate::CallContext<'_>, value: &Datum) -> PgResult<Vec<u8>> {
    let mut bytes = Vec::new();
    crate::io::send(value, TYPE, ctx.env, &mut bytes)?;
    Ok(bytes)
}

/// Pads `bytes` with zeros on the left to `BYTES` bytes. Fails if it is longer.
fn zero_extend<const BYTES: usize>(bytes: &[u8], type_name: &str) -> PgResult<[u8; BYTES]> {
    let start =
        BYTES.checked_sub(bytes.len()).ok_or_else(|| crate::integer::ops::out_of_range_error(type_name))?;
    let mut all = [0; BYTES];
    all[start..].copy_from_slice(bytes);
    Ok(all)
}

fn to_int2(bytes: &[u8]) -> PgResult<i16> {
    zero_extend(bytes, "smallint").map(i16::from_be_bytes)
}

fn to_int4(bytes: &[u8]) -> PgResult<i32> {
    zero_extend(bytes, "integer").map(i32::from_be_bytes)
}

fn to_int8(bytes: &[u8]) -> PgResult<i64> {
    zero_extend(bytes, "bigint").map(i64::from_be_bytes)
}

fn reverse(bytes: &[u8]) -> Vec<u8> {
    bytes.iter().rev().copied().collect()
}

fn crc32(bytes: &[u8]) -> i64 {
    crc32fast::hash(bytes).into()
}

fn crc32c(bytes: &[u8]) -> i64 {
    crc32c::crc32c(bytes).into()
}

fn larger(a: &Datum, b: &Datum) -> PgResult<Datum> {
    Ok(if a.as_bytes()? > b.as_bytes()? { a.clone() } else { b.clone() })
}

fn smaller(a: &Datum, b: &Datum) -> PgResult<Datum> {
    Ok(if a.as_bytes()? < b.as_bytes()? { a.clone() } else { b.clone() })
}

builtins! {
    "int2_bytea" = from_integer::<INT2>: (ctx, 1);
    "bytea_int2" = to_int2: 1;
    "int4_bytea" = from_integer::<INT4>: (ctx, 1);
    "bytea_int4" = to_int4: 1;
    "int8_bytea" = from_integer::<INT8>: (ctx, 1);
    "bytea_int8" = to_int8: 1;
    "bytea_reverse" = reverse: 1;
    "crc32_bytea" = crc32: 1;
    "crc32c_bytea" = crc32c: 1;
    "bytea_larger" = larger: 2;
    "bytea_smaller" = smaller: 2;
    "byteaeq" = eq: (in_place, 0 1);
    "byteane" = ne: (in_place, 0 1);
    "bytealt" = lt: (in_place, 0 1);
    "byteale" = le: (in_place, 0 1);
    "byteagt" = gt: (in_place, 0 1);
    "byteage" = ge: (in_place, 0 1);
    "byteacmp" = compare_bytes: (in_place, 0 1);
    "byteacat" = concat: (in_place, 0 1);
    "byteaoctetlen" = length: (in_place, 0);
    "bytea_substr" = substr: (in_place, 0 1 2);
    "bytea_substr_no_len" = substr_to_end: (in_place, 0 1);
    "byteaoverlay" = overlay: 4;
    "byteaoverlay_no_len" = overlay_same_length: 3;
    "byteapos" = position: (in_place, 0 1);
    "bytealtrim" = trim_start: 2;
    "byteartrim" = trim_end: 2;
    "byteatrim" = trim: 2;
    "byteaGetByte" = get_byte: (in_place, 0 1);
    "byteaSetByte" = set_byte: 3;
    "byteaGetBit" = get_bit: (in_place, 0 1);
    "byteaSetBit" = set_bit: 3;
    "bytea_bit_count" = bit_count: 1;
    "binary_encode" = encode: 2;
    "binary_decode" = decode: 2;
    "md5_text" = md5_text: (in_place, 0);
    "md5_bytea" = md5_hex: (in_place, 0);
    "sha224_bytea" = sha224: (in_place, 0);
    "sha256_bytea" = sha256: (in_place, 0);
    "sha384_bytea" = sha384: (in_place, 0);
    "sha512_bytea" = sha512: (in_place, 0);
}
