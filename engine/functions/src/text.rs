//! `text`, `varchar`, `bpchar` and `name`: formats and length coercion.

pub(crate) mod conversion;
pub(crate) mod escapes;
pub(crate) mod like;
pub(crate) mod ops;
pub(crate) mod quote;
pub(crate) mod unicode;

use crate::args::builtins;
use crate::io::TypeIo;
use crate::io::binary::validate_client_text;
use crate::{CallContext, Datum};
use redoubt_error::{PgError, PgResult, code};
use std::borrow::Cow;
use std::sync::Arc;

/// The maximum length of a `name` in bytes, excluding PostgreSQL's terminating zero.
pub const NAME_MAX_BYTES: usize = 63;

/// The size of PostgreSQL's length word. The type modifier of `varchar(n)` and `char(n)` is `n` plus this number.
const TYPMOD_HEADER_BYTES: i32 = 4;

/// Whether a character is whitespace according to C's `isspace` in the C locale.
pub fn is_c_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\n' | '\x0B' | '\x0C' | '\r')
}

fn output_text(datum: &Datum, _env: &dyn crate::Env, out: &mut Vec<u8>) -> PgResult<()> {
    out.extend_from_slice(datum.as_str()?.as_bytes());
    Ok(())
}

/// I/O functions of `text`, `unknown` and `cstring`.
pub(crate) static TEXT_IO: TypeIo = TypeIo {
    input: |text, _, _| Ok(Datum::text(text)),
    output: output_text,
    recv: |bytes, _, _| validate_client_text(bytes).map(Datum::text),
    send: output_text,
};

/// I/O functions of `varchar`.
pub(crate) static VARCHAR_IO: TypeIo = TypeIo {
    input: |text, typmod, _| coerce_varchar(text, typmod, false).map(Datum::text),
    output: output_text,
    recv: |bytes, typmod, _| coerce_varchar(validate_client_text(bytes)?, typmod, false).map(Datum::text),
    send: output_text,
};

/// I/O functions of `bpchar`, which is `char(n)`.
pub(crate) static BPCHAR_IO: TypeIo = TypeIo {
    input: |text, typmod, _| coerce_bpchar(text, typmod, false).map(Datum::text),
    output: output_text,
    recv: |bytes, typmod, _| coerce_bpchar(validate_client_text(bytes)?, typmod, false).map(Datum::text),
    send: output_text,
};

/// I/O functions of `name`.
pub(crate) static NAME_IO: TypeIo = TypeIo {
    input: |text, _, _| Ok(Datum::text(truncate_name(text))),
    output: output_text,
    recv: |bytes, _, _| {
        let text = validate_client_text(bytes)?;
        if text.len() > NAME_MAX_BYTES {
            return Err(PgError::new(code::NAME_TOO_LONG, "identifier too long")
                .detail(format!("Identifier must be less than {} characters.", NAME_MAX_BYTES + 1)));
        }
        Ok(Datum::text(text))
    },
    send: output_text,
};

/// Truncates a name to at most 63 bytes, at a character boundary.
pub fn truncate_name(text: &str) -> &str {
    &text[..text.floor_char_boundary(NAME_MAX_BYTES)]
}

/// Returns the byte offset of the character at the zero-based `index`, or `None` if the string has no such character.
fn nth_char_offset(text: &str, index: usize) -> Option<usize> {
    if text.len() <= index {
        return None;
    }
    if text.is_ascii() {
        return Some(index);
    }
    text.char_indices().nth(index).map(|(offset, _)| offset)
}

/// Returns the `22001` error for a string that is too long for its type.
fn value_too_long_error(type_name: &str, limit: usize) -> PgError {
    PgError::new(code::STRING_DATA_RIGHT_TRUNCATION, format!("value too long for type {type_name}({limit})"))
}

/// Coerces to `varchar(n)`. Spaces beyond the limit are dropped, and any other excess is an error unless the cast is
/// explicit.
///
/// # Errors
/// `22001` if the value is too long.
pub(crate) fn coerce_varchar(text: &str, typmod: i32, explicit: bool) -> PgResult<&str> {
    if typmod < TYPMOD_HEADER_BYTES {
        return Ok(text);
    }
    let limit = (typmod - TYPMOD_HEADER_BYTES) as usize;
    match nth_char_offset(text, limit) {
        None => Ok(text),
        Some(offset) if explicit || text.as_bytes()[offset..].iter().all(|&byte| byte == b' ') => {
            Ok(&text[..offset])
        }
        Some(_) => Err(value_too_long_error("character varying", limit)),
    }
}

/// Coerces to `char(n)`. Shorter values are padded with spaces, and longer ones are treated as by [`coerce_varchar`].
///
/// # Errors
/// `22001` if the value is too long.
pub(crate) fn coerce_bpchar(text: &str, typmod: i32, explicit: bool) -> PgResult<Cow<'_, str>> {
    if typmod < TYPMOD_HEADER_BYTES {
        return Ok(Cow::Borrowed(text));
    }
    let limit = (typmod - TYPMOD_HEADER_BYTES) as usize;
    if let Some(offset) = nth_char_offset(text, limit) {
        if explicit || text.as_bytes()[offset..].iter().all(|&byte| byte == b' ') {
            return Ok(Cow::Borrowed(&text[..offset]));
        }
        return Err(value_too_long_error("character", limit));
    }
    let missing = limit - ops::char_count(text);
    if missing == 0 {
        return Ok(Cow::Borrowed(text));
    }
    crate::limits::reserve_for_string(text.len() + missing + 4)?;
    const SPACES: &str = "                                                                ";
    let mut padded = String::with_capacity(text.len() + missing);
    padded.push_str(text);
    (0..missing / SPACES.len()).for_each(|_| padded.push_str(SPACES));
    padded.push_str(&SPACES[..missing % SPACES.len()]);
    Ok(Cow::Owned(padded))
}

/// Checks that a value does not exceed one gigabyte, as in PostgreSQL. `bytes` includes the length word.
///
/// # Errors
/// `XX000`, with the message of PostgreSQL's allocator. If the statement is using a lot of memory, also checks for
/// interrupts and fails if one is pending.
pub fn check_value_size(bytes: usize) -> PgResult<()> {
    const MAX_ALLOCATION_BYTES: usize = 0x3FFF_FFFF;
    if bytes > MAX_ALLOCATION_BYTES {
        return Err(PgError::internal(format!("invalid memory alloc request size {bytes}")));
    }
    crate::interrupts::check_interrupts_if_memory_use_is_high()
}

/// Returns the part of a `bpchar` that is compared: the text without trailing spaces.
#[inline]
pub fn trim_bpchar_padding(text: &str) -> &str {
    let mut rest = text.as_bytes();
    while let Some((before, last)) = rest.split_last_chunk() {
        match u64::from_le_bytes(*last) ^ u64::from_le_bytes([b' '; 8]) {
            0 => rest = before,
            others => return &text[..rest.len() - others.leading_zeros() as usize / 8],
        }
    }
    &text[..rest.iter().rposition(|byte| *byte != b' ').map_or(0, |last| last + 1)]
}

/// Cast function `varchar(varchar, int4, bool)`.
fn varchar_cast(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let [value, typmod, explicit] = args else {
        return Err(PgError::internal("varchar takes three arguments"));
    };
    let text = value.as_str()?;
    let coerced = coerce_varchar(text, typmod.as_int4()?, explicit.as_bool()?)?;
    Ok(if coerced.len() == text.len() { value.clone() } else { Datum::text(coerced) })
}

/// Cast function `bpchar(bpchar, int4, bool)`.
fn bpchar_cast(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let [value, typmod, explicit] = args else {
        return Err(PgError::internal("bpchar takes three arguments"));
    };
    let text = value.as_str()?;
    let coerced = coerce_bpchar(text, typmod.as_int4()?, explicit.as_bool()?)?;
    Ok(if coerced.len() == text.len() { value.clone() } else { Datum::text(coerced) })
}

fn text_to_name(value: &Arc<str>) -> Arc<str> {
    if value.len() <= NAME_MAX_BYTES { value.clone() } else { truncate_name(value).into() }
}

fn name_to_text(value: &Arc<str>) -> Arc<str> {
    value.clone()
}

fn bpchar_to_text(value: &Arc<str>) -> Arc<str> {
    let trimmed = trim_bpchar_padding(value);
    if trimmed.len() == value.len() { value.clone() } else { trimmed.into() }
}

fn bpchar_to_name(value: &Arc<str>) -> Arc<str> {
    let trimmed = trim_bpchar_padding(truncate_name(value));
    if trimmed.len() == value.len() { value.clone() } else { trimmed.into() }
}

builtins! {
    "varchar" = varchar_cast;
    "bpchar" = bpchar_cast;
    "text_name" = text_to_name: 1;
    "name_text" = name_to_text: 1;
    "name_bpchar" = name_to_text: 1;
    "rtrim1" = bpchar_to_text: 1;
    "bpchar_name" = bpchar_to_name: 1;
}
