//! Arrays: text and binary formats, and those of `oidvector` and `int2vector`.

mod braces;

use crate::composite::{Dimension, MAX_DIMENSIONS, element_count, too_many_dimensions_error};
use crate::io::binary::{BinaryReader, insufficient_data_error};
use crate::io::{self, TypeIo};
use crate::text::is_c_space;
use crate::{ArrayValue, Datum, Env, Oid, types};
use braces::Parser;
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

const DIMENSIONS_MISMATCH_DETAIL: &str = "Specified array dimensions do not match array contents.";
const SUBARRAY_MISMATCH_DETAIL: &str =
    "Multidimensional arrays must have sub-arrays with matching dimensions.";

fn malformed_literal_error(shown: &str, detail: &str) -> PgError {
    let error =
        PgError::new(code::INVALID_TEXT_REPRESENTATION, format!("malformed array literal: \"{shown}\""));
    if detail.is_empty() { error } else { error.detail(detail) }
}

/// Parses an array's text form.
///
/// # Errors
/// `22P02` and the like for malformed text, and the element type's errors.
pub(crate) fn input(elem: &ElementType, typmod: i32, text: &str, env: &dyn Env) -> PgResult<Datum> {
    let (declared, body) = parse_dimensions(text)?;
    if !body.starts_with('{') {
        return Err(malformed_literal_error(
            text,
            if declared.is_empty() {
                "Array value must start with \"{\" or dimension information."
            } else {
                "Array contents must start with \"{\"."
            },
        ));
    }
    let parsed = Parser::new(body, elem.delim).run().map_err(|error| match &error.fields().detail {
        Some(detail) if Behavior::StrictArrayInput.is_enabled() => malformed_literal_error(
            text,
            if detail == SUBARRAY_MISMATCH_DETAIL && !declared.is_empty() {
                DIMENSIONS_MISMATCH_DETAIL
            } else {
                detail
            },
        ),
        _ => error,
    })?;
    let lengths = parsed.lengths;
    let dims: Vec<Dimension> = if declared.is_empty() {
        lengths.iter().map(|&len| Dimension { len, lower_bound: 1 }).collect()
    } else {
        if declared.len() != lengths.len() || declared.iter().zip(&lengths).any(|(dim, len)| dim.len != *len)
        {
            return Err(malformed_literal_error(text, DIMENSIONS_MISMATCH_DETAIL));
        }
        declared
    };
    if element_count(&dims)? != parsed.items.len() {
        return Err(malformed_literal_error(text, ""));
    }
    let nulls = env.settings().array_nulls;
    let mut elems = Vec::with_capacity(parsed.items.len());
    for item in &parsed.items {
        let text = &parsed.element_texts[item.start..item.end];
        elems.push(if nulls && !item.quoted && text.eq_ignore_ascii_case("null") {
            io::domain_checked_null(elem.oid, env)?
        } else {
            io::input(elem.oid, typmod, text, env)?
        });
    }
    Ok(Datum::Array(ArrayValue::with_dims(elem.oid, &dims, elems)?.into()))
}

/// The properties of the element type that array input and output need.
pub(crate) struct ElementType {
    pub(crate) oid: Oid,
    pub(crate) delim: char,
}

/// Parses an optional `[lower:upper]...=` prefix. Returns the dimensions and the remaining text.
fn parse_dimensions(text: &str) -> PgResult<(Vec<Dimension>, &str)> {
    let mut dims = Vec::new();
    let mut rest = text.trim_start_matches(is_c_space);
    while let Some(inner) = rest.strip_prefix('[') {
        if dims.len() >= MAX_DIMENSIONS {
            return Err(too_many_dimensions_error(dims.len() + 1));
        }
        let number = |text: &str| {
            text.find(|c: char| !c.is_ascii_digit() && c != '-' && c != '+').unwrap_or(text.len())
        };
        let end = number(inner);
        if end == 0 {
            return Err(malformed_literal_error(
                text,
                "\"[\" must introduce explicitly-specified array dimensions.",
            ));
        }
        let (mut lower_bound, mut upper, mut tail) = (1, &inner[..end], &inner[end..]);
        if let Some(after) = tail.strip_prefix(':') {
            let end = number(after);
            if end == 0 {
                return Err(malformed_literal_error(text, "Missing array dimension value."));
            }
            lower_bound = parse_bound(upper, text)?;
            (upper, tail) = (&after[..end], &after[end..]);
        }
        let upper = parse_bound(upper, text)?;
        rest = tail
            .strip_prefix(']')
            .ok_or_else(|| malformed_literal_error(text, "Missing \"]\" after array dimensions."))?
            .trim_start_matches(is_c_space);
        if upper < lower_bound {
            return Err(PgError::new(
                code::ARRAY_SUBSCRIPT_ERROR,
                "upper bound cannot be less than lower bound",
            ));
        }
        if upper == i32::MAX && Behavior::StrictArrayInput.is_enabled() {
            let message = format!("array upper bound is too large: {upper}");
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let len = i64::from(upper) - i64::from(lower_bound) + 1;
        dims.push(Dimension {
            len: i32::try_from(len).map_err(|_| crate::composite::array_size_error())?,
            lower_bound,
        });
    }
    if dims.is_empty() {
        return Ok((dims, rest));
    }
    let body = rest
        .strip_prefix('=')
        .ok_or_else(|| malformed_literal_error(text, "Missing \"=\" after array dimensions."))?;
    Ok((dims, body.trim_start_matches(is_c_space)))
}

fn parse_bound(digits: &str, whole: &str) -> PgResult<i32> {
    match digits.parse::<i32>() {
        Ok(bound) => Ok(bound),
        Err(_) if !Behavior::StrictArrayInput.is_enabled() => Ok(c_atoi(digits)),
        Err(error) if *error.kind() == std::num::IntErrorKind::InvalidDigit => {
            Err(malformed_literal_error(whole, "Missing \"]\" after array dimensions."))
        }
        Err(_) => Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "array bound is out of integer range")),
    }
}

/// Parses like C's `atoi`: an optional sign and digits, ignoring the rest. A value that is too large wraps around.
fn c_atoi(text: &str) -> i32 {
    let (negative, digits) = match text.as_bytes() {
        [b'-', ..] => (true, &text[1..]),
        [b'+', ..] => (false, &text[1..]),
        _ => (false, text),
    };
    let end = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
    let magnitude = digits[..end].parse::<i64>().unwrap_or(if end == 0 { 0 } else { i64::MAX });
    (if negative { magnitude.wrapping_neg() } else { magnitude }) as i32
}

/// Appends an array's text form.
///
/// # Errors
/// Fails if the element type's output function fails.
pub(crate) fn output(
    array: &ArrayValue,
    elem: &ElementType,
    env: &dyn Env,
    out: &mut Vec<u8>,
) -> PgResult<()> {
    if array.dims.is_empty() {
        out.extend_from_slice(b"{}");
        return Ok(());
    }
    if array.dims.iter().any(|dim| dim.lower_bound != 1) {
        for dim in &array.dims {
            let upper = i64::from(dim.lower_bound) + i64::from(dim.len) - 1;
            out.extend_from_slice(format!("[{}:{upper}]", dim.lower_bound).as_bytes());
        }
        out.push(b'=');
    }
    let mut elems = array.elems.iter();
    write_subarray(&array.dims, &mut elems, elem, env, out)
}

fn write_subarray(
    dims: &[Dimension],
    elems: &mut std::slice::Iter<'_, Datum>,
    elem: &ElementType,
    env: &dyn Env,
    out: &mut Vec<u8>,
) -> PgResult<()> {
    out.push(b'{');
    for at in 0..dims[0].len {
        if at > 0 {
            out.push(elem.delim as u8);
        }
        if dims.len() > 1 {
            write_subarray(&dims[1..], elems, elem, env, out)?;
        } else if let Some(datum) = elems.next() {
            write_element(datum, elem, env, out)?;
            crate::limits::check_and_reserve_string_growth(out.len())?;
        }
    }
    out.push(b'}');
    Ok(())
}

fn write_element(datum: &Datum, elem: &ElementType, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    if datum.is_null() {
        out.extend_from_slice(b"NULL");
        return Ok(());
    }
    let start = out.len();
    io::output(datum, elem.oid, env, out)?;
    if matches!(elem.oid, types::INT2 | types::INT4 | types::INT8 | types::NUMERIC | types::UUID) {
        return Ok(());
    }
    let text = &out[start..];
    let special = |byte: &u8| {
        matches!(byte, b'"' | b'\\' | b'{' | b'}' | b' ' | b'\t' | b'\n' | b'\r' | 0x0B | 0x0C)
            || char::from(*byte) == elem.delim
    };
    if !text.is_empty() && !text.eq_ignore_ascii_case(b"null") && !text.iter().any(special) {
        return Ok(());
    }
    if memchr::memchr2(b'"', b'\\', text).is_none() {
        out.insert(start, b'"');
        out.push(b'"');
        return Ok(());
    }
    let text = out.split_off(start);
    out.push(b'"');
    for byte in text {
        if matches!(byte, b'"' | b'\\') {
            out.push(b'\\');
        }
        out.push(byte);
    }
    out.push(b'"');
    Ok(())
}

/// Parses an array's binary form.
///
/// # Errors
/// `22P03` and `08P01` for malformed bytes, `42804` for another element type.
pub(crate) fn recv(elem_type: Oid, typmod: i32, bytes: &[u8], env: &dyn Env) -> PgResult<Datum> {
    let bad = |message: String| PgError::new(code::INVALID_BINARY_REPRESENTATION, message);
    let mut reader = BinaryReader::new(bytes);
    let ndim = reader.i32()?;
    if ndim < 0 {
        return Err(bad(format!("invalid number of dimensions: {ndim}")));
    }
    if ndim as usize > MAX_DIMENSIONS {
        return Err(too_many_dimensions_error(ndim as usize));
    }
    if !(0..=1).contains(&reader.i32()?) {
        return Err(bad("invalid array flags".to_owned()));
    }
    let sent_type = reader.u32()?;
    if sent_type != elem_type {
        let (sent, expected) = (env.type_name(sent_type, -1)?, env.type_name(elem_type, -1)?);
        return Err(PgError::new(
            code::DATATYPE_MISMATCH,
            format!(
                "binary data has array element type {sent_type} ({sent}) instead of expected {elem_type} ({expected})"
            ),
        ));
    }
    let mut dims = Vec::with_capacity(ndim as usize);
    for _ in 0..ndim {
        dims.push(Dimension { len: reader.i32()?, lower_bound: reader.i32()? });
    }
    let count = element_count(&dims)?;
    let mut elems = Vec::with_capacity(count.min(reader.remaining() / 4));
    for _ in 0..count {
        let len = reader.i32()?;
        elems.push(match len {
            -1 => io::domain_checked_null(elem_type, env)?,
            0.. => {
                let bytes = reader.take(len as usize).map_err(|_| {
                    PgError::new(code::INVALID_BINARY_REPRESENTATION, insufficient_data_error().message())
                })?;
                io::recv(elem_type, typmod, bytes, env)?
            }
            _ => return Err(bad("insufficient data left in message".to_owned())),
        });
    }
    reader.finish()?;
    Ok(Datum::Array(ArrayValue::with_dims(elem_type, &dims, elems)?.into()))
}

/// Appends an array's binary form.
///
/// # Errors
/// Fails if the element type's send function fails.
pub(crate) fn send(array: &ArrayValue, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    out.extend_from_slice(&(array.ndim() as i32).to_be_bytes());
    out.extend_from_slice(&i32::from(array.has_nulls()).to_be_bytes());
    out.extend_from_slice(&array.elem_type.to_be_bytes());
    for dim in &array.dims {
        out.extend_from_slice(&dim.len.to_be_bytes());
        out.extend_from_slice(&dim.lower_bound.to_be_bytes());
    }
    for elem in &array.elems {
        if elem.is_null() {
            out.extend_from_slice(&(-1i32).to_be_bytes());
            continue;
        }
        let at = out.len();
        out.extend_from_slice(&[0; 4]);
        io::send(elem, array.elem_type, env, out)?;
        crate::limits::check_and_reserve_string_growth(out.len())?;
        let len = (out.len() - at - 4) as i32;
        out[at..at + 4].copy_from_slice(&len.to_be_bytes());
    }
    Ok(())
}

/// I/O functions of `oidvector`: OIDs separated by spaces.
pub(crate) static OIDVECTOR_IO: TypeIo = TypeIo {
    input: |text, _, env| vector_input(types::OID, text, env),
    output: vector_output,
    recv: |bytes, _, env| vector_recv(types::OID, bytes, env),
    send: vector_send,
};

/// I/O functions of `int2vector`: small integers separated by spaces.
pub(crate) static INT2VECTOR_IO: TypeIo = TypeIo {
    input: |text, _, env| vector_input(types::INT2, text, env),
    output: vector_output,
    recv: |bytes, _, env| vector_recv(types::INT2, bytes, env),
    send: vector_send,
};

fn vector_input(elem_type: Oid, text: &str, env: &dyn Env) -> PgResult<Datum> {
    let items = text.split(is_c_space).filter(|item| !item.is_empty());
    // The error message for a malformed OID quotes only the text after its leading digits.
    let blamed = |item: &str, error: PgError| {
        let rest = item.trim_start_matches(|c: char| c.is_ascii_digit());
        let has_tail = elem_type == types::OID && !rest.is_empty();
        has_tail.then(|| io::input(elem_type, -1, rest, env).err()).flatten().unwrap_or(error)
    };
    let elems = items
        .map(|item| io::input(elem_type, -1, item, env).map_err(|error| blamed(item, error)))
        .collect::<PgResult<_>>()?;
    Ok(Datum::Array(ArrayValue::vector(elem_type, elems).into()))
}

fn vector_output(datum: &Datum, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let array = datum.as_array()?;
    for (at, elem) in array.elems.iter().enumerate() {
        if at > 0 {
            out.push(b' ');
        }
        io::output(elem, array.elem_type, env, out)?;
    }
    Ok(())
}

fn vector_recv(elem_type: Oid, bytes: &[u8], env: &dyn Env) -> PgResult<Datum> {
    let array = recv(elem_type, -1, bytes, env)?.as_array()?;
    let name = if elem_type == types::OID { "oidvector" } else { "int2vector" };
    let one_dimension = array.dims.is_empty() || (array.ndim() == 1 && array.dims[0].lower_bound == 0);
    if !one_dimension || array.has_nulls() {
        return Err(PgError::new(code::INVALID_BINARY_REPRESENTATION, format!("invalid {name} data")));
    }
    Ok(Datum::Array(ArrayValue::vector(elem_type, array.elems.clone()).into()))
}

fn vector_send(datum: &Datum, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    send(&*datum.as_array()?, env, out)
}
