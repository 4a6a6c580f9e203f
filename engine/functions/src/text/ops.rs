//! Operators and functions of strings: comparison, concatenation, parts, padding, case.
//!
//! Positions and lengths count characters. Comparisons here go by code point; those of collations are in
//! `collation::ops`.

use crate::CallContext;
use crate::args::builtins;
use crate::collation::search::substring_search_collator;
use crate::collation::{Collation, check_deterministic};
use crate::text::{NAME_MAX_BYTES, trim_bpchar_padding};
use crate::{Datum, Oid, types};
use redoubt_error::{PgError, PgResult, code};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

/// Compares bytes like C's `memcmp`, returning the difference of the first unequal bytes. PostgreSQL's comparison
/// support functions return that value, not only its sign.
fn memcmp_result(a: &[u8], b: &[u8]) -> i32 {
    match a.iter().zip(b).find(|(x, y)| x != y) {
        Some((x, y)) => i32::from(*x) - i32::from(*y),
        None => a.len().cmp(&b.len()) as i32,
    }
}

pub(crate) fn text_cmp(a: &str, b: &str) -> i32 {
    memcmp_result(a.as_bytes(), b.as_bytes())
}

/// Compares two `name` values like C's `strncmp`, treating the shorter one as if it ended with a zero byte.
pub(crate) fn name_cmp(a: &str, b: &str) -> i32 {
    let bytes = |name: &str| name.bytes().chain([0]).collect::<Vec<u8>>();
    memcmp_result(&bytes(a), &bytes(b))
}

fn lt(a: &str, b: &str) -> bool {
    a < b
}

fn le(a: &str, b: &str) -> bool {
    a <= b
}

fn gt(a: &str, b: &str) -> bool {
    a > b
}

fn ge(a: &str, b: &str) -> bool {
    a >= b
}

fn bpchar_order(a: &str, b: &str) -> Ordering {
    trim_bpchar_padding(a).cmp(trim_bpchar_padding(b))
}

fn bpchar_cmp(a: &str, b: &str) -> i32 {
    text_cmp(trim_bpchar_padding(a), trim_bpchar_padding(b))
}

fn bpchar_lt(a: &str, b: &str) -> bool {
    bpchar_order(a, b).is_lt()
}

fn bpchar_le(a: &str, b: &str) -> bool {
    bpchar_order(a, b).is_le()
}

fn bpchar_gt(a: &str, b: &str) -> bool {
    bpchar_order(a, b).is_gt()
}

fn bpchar_ge(a: &str, b: &str) -> bool {
    bpchar_order(a, b).is_ge()
}

/// Number of characters.
#[inline]
pub(crate) fn char_count(text: &str) -> usize {
    if text.is_ascii() { text.len() } else { text.chars().count() }
}

fn length(text: &str) -> i32 {
    char_count(text) as i32
}

fn bpchar_length(text: &str) -> i32 {
    char_count(trim_bpchar_padding(text)) as i32
}

fn octet_length(text: &str) -> i32 {
    text.len() as i32
}

/// Concatenates two strings (the operator `||`).
fn concat(a: &str, b: &str) -> PgResult<Arc<str>> {
    crate::limits::reserve_for_string(a.len() + b.len() + 4)?;
    Ok(redoubt_interrupts::memory::concat_shared(a, b))
}

/// Returns the byte offset of the character at this index, or the text's length if there is no such character.
fn char_to_byte_offset(text: &str, index: usize) -> usize {
    if index == 0 {
        return 0;
    }
    if index >= text.len() || text.as_bytes()[..index].is_ascii() {
        return index.min(text.len());
    }
    text.char_indices().nth(index).map_or(text.len(), |(offset, _)| offset)
}

#[cold]
fn negative_length_error() -> PgError {
    PgError::new(code::SUBSTRING_ERROR, "negative substring length not allowed")
}

/// Turns SQL's one-based start and length into a zero-based character range.
///
/// # Errors
/// `22011` for a negative length.
pub(crate) fn substring_range(start: i32, length: Option<i32>) -> PgResult<(usize, Option<usize>)> {
    let first = start.max(1) as usize - 1;
    let Some(length) = length else { return Ok((first, None)) };
    if length < 0 {
        return Err(negative_length_error());
    }
    // If the end overflows an integer, it is past the end of any string.
    let end = start.checked_add(length).map(|end| (end.max(1) as usize - 1).max(first));
    Ok((first, end))
}

fn slice(text: &str, start: i32, length: Option<i32>) -> PgResult<&str> {
    let (first, end) = substring_range(start, length)?;
    let from = char_to_byte_offset(text, first);
    let rest = &text[from..];
    Ok(match end {
        Some(end) => &rest[..char_to_byte_offset(rest, end - first)],
        None => rest,
    })
}

/// Returns a substring as an `Arc<str>`, reusing the original allocation if the substring is the whole string.
fn substring_as_arc(whole: &Arc<str>, part: &str) -> PgResult<Arc<str>> {
    if part.len() == whole.len() {
        Ok(whole.clone())
    } else {
        crate::memory::check_allocation(part.len()).map(|()| part.into())
    }
}

fn substr(text: &Arc<str>, start: i32, length: i32) -> PgResult<Arc<str>> {
    slice(text, start, Some(length)).and_then(|part| substring_as_arc(text, part))
}

fn substr_to_end(text: &Arc<str>, start: i32) -> PgResult<Arc<str>> {
    slice(text, start, None).and_then(|part| substring_as_arc(text, part))
}

fn overlay(text: &str, replacement: &str, start: i32, length: i32) -> PgResult<String> {
    if start <= 0 {
        return Err(negative_length_error());
    }
    let resume =
        start.checked_add(length).ok_or_else(|| crate::integer::ops::out_of_range_error("integer"))?;
    let head = slice(text, 1, Some(start - 1))?;
    let tail = slice(text, resume, None)?;
    Ok([head, replacement, tail].concat())
}

fn overlay_same_length(text: &str, replacement: &str, start: i32) -> PgResult<String> {
    overlay(text, replacement, start, length(replacement))
}

/// `left(text, n)`: a negative count drops characters from the end.
fn left(text: &Arc<str>, count: i32) -> PgResult<Arc<str>> {
    let keep = if count < 0 {
        char_count(text).saturating_sub(count.unsigned_abs() as usize)
    } else {
        count as usize
    };
    substring_as_arc(text, &text[..char_to_byte_offset(text, keep)])
}

/// `right(text, n)`: a negative count drops characters from the start.
fn right(text: &Arc<str>, count: i32) -> PgResult<Arc<str>> {
    let skip = if count == i32::MIN {
        // The negation would overflow, and PostgreSQL then drops nothing.
        0
    } else if count < 0 {
        count.unsigned_abs() as usize
    } else {
        char_count(text).saturating_sub(count as usize)
    };
    substring_as_arc(text, &text[char_to_byte_offset(text, skip)..])
}

/// One-based position of the first occurrence, 0 if there is none.
fn position(ctx: &CallContext<'_>, text: &str, part: &str) -> PgResult<i32> {
    let start = match substring_search_collator(ctx, "substring searches")? {
        Some(collator) if !part.is_empty() => {
            crate::memory::reserve_memory_for_copying(text.len() + part.len())?;
            collator.find(text, part)?.map(|found| found.start)
        }
        _ => memchr::memmem::find(text.as_bytes(), part.as_bytes()),
    };
    Ok(start.map_or(0, |at| char_count(&text[..at]) as i32 + 1))
}

fn starts_with(ctx: &CallContext<'_>, text: &str, prefix: &str) -> PgResult<bool> {
    check_deterministic(ctx, "substring searches")?;
    Ok(text.starts_with(prefix))
}

/// Returns the `54000` error for a string that would exceed one gigabyte.
#[cold]
fn too_large_error() -> PgError {
    PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "requested length too large")
}

/// Checks a result length in bytes.
fn check_result_length(bytes: Option<usize>) -> PgResult<()> {
    match bytes {
        Some(bytes) if bytes + 4 <= 0x3FFF_FFFF => crate::limits::reserve_for_string(bytes),
        _ => Err(too_large_error()),
    }
}

fn repeat(ctx: &crate::CallContext<'_>, text: &str, count: i32) -> PgResult<String> {
    let count = count.max(0) as usize;
    check_result_length(text.len().checked_mul(count))?;
    ctx.env.check_interrupts()?;
    Ok(text.repeat(count))
}

/// Returns the text truncated to `len` characters, and the padding needed to reach that length.
fn truncated_text_and_padding<'a>(text: &'a str, len: i32, fill: &str) -> PgResult<(&'a str, String)> {
    let len = len.max(0) as usize;
    let kept = &text[..char_to_byte_offset(text, len)];
    let have = char_count(kept);
    let wanted = if fill.is_empty() { have } else { len };
    // Assume four bytes per character, as PostgreSQL does.
    check_result_length(wanted.checked_mul(4))?;
    Ok((kept, fill.chars().cycle().take(wanted - have).collect()))
}

fn lpad(text: &str, len: i32, fill: &str) -> PgResult<String> {
    truncated_text_and_padding(text, len, fill).map(|(kept, pad)| pad + kept)
}

fn rpad(text: &str, len: i32, fill: &str) -> PgResult<String> {
    truncated_text_and_padding(text, len, fill).map(|(kept, pad)| [kept, &pad].concat())
}

/// Returns a function that finds the first position of a character in `set`. A long set is hashed, so that the work
/// stays linear.
fn char_position_finder(set: &str) -> impl Fn(char) -> Option<usize> {
    const MAX_LINEAR_SEARCH_BYTES: usize = 128;
    let mut places = rustc_hash::FxHashMap::default();
    if set.len() > MAX_LINEAR_SEARCH_BYTES {
        set.chars().enumerate().for_each(|(at, c)| _ = places.entry(c).or_insert(at));
    }
    move |c| if places.is_empty() { set.chars().position(|own| own == c) } else { places.get(&c).copied() }
}

fn trim_start<'a>(text: &'a str, set: &str) -> &'a str {
    let place = char_position_finder(set);
    text.trim_start_matches(|c| place(c).is_some())
}

fn trim_end<'a>(text: &'a str, set: &str) -> &'a str {
    let place = char_position_finder(set);
    text.trim_end_matches(|c| place(c).is_some())
}

fn ltrim(text: &Arc<str>, set: &str) -> PgResult<Arc<str>> {
    substring_as_arc(text, trim_start(text, set))
}

fn rtrim(text: &Arc<str>, set: &str) -> PgResult<Arc<str>> {
    substring_as_arc(text, trim_end(text, set))
}

fn btrim(text: &Arc<str>, set: &str) -> PgResult<Arc<str>> {
    substring_as_arc(text, trim_end(trim_start(text, set), set))
}

fn ltrim_spaces(text: &Arc<str>) -> PgResult<Arc<str>> {
    substring_as_arc(text, text.trim_start_matches(' '))
}

fn btrim_spaces(text: &Arc<str>) -> PgResult<Arc<str>> {
    substring_as_arc(text, text.trim_matches(' '))
}

fn lower(ctx: &CallContext<'_>, text: &str) -> PgResult<String> {
    Ok(Collation::for_call(ctx, "lower() function")?.lower(text))
}

fn upper(ctx: &CallContext<'_>, text: &str) -> PgResult<String> {
    Ok(Collation::for_call(ctx, "upper() function")?.upper(text))
}

fn initcap(ctx: &CallContext<'_>, text: &str) -> PgResult<String> {
    Ok(Collation::for_call(ctx, "initcap() function")?.title_case(text))
}

fn casefold(ctx: &CallContext<'_>, text: &str) -> PgResult<String> {
    Ok(Collation::for_call(ctx, "casefold() function")?.fold_case(text))
}

fn reverse(text: &str) -> String {
    text.chars().rev().collect()
}

fn replace(ctx: &CallContext<'_>, text: &Arc<str>, from: &str, to: &str) -> PgResult<Arc<str>> {
    if let Some(collator) = substring_search_collator(ctx, "substring searches")?
        && !from.is_empty()
    {
        let kept = collator.split(text, from)?;
        crate::limits::reserve_for_string(text.len() + (kept.len() - 1) * to.len() + 4)?;
        return Ok(kept.join(to).into());
    }
    let finder = memchr::memmem::Finder::new(from);
    let count = if from.is_empty() { 0 } else { finder.find_iter(text.as_bytes()).count() };
    if count == 0 {
        return Ok(text.clone());
    }
    let len = text.len() - count * from.len() + count * to.len();
    crate::limits::reserve_for_string(len + 4)?;
    let (mut replaced, mut copied) = (String::with_capacity(len), 0);
    for at in finder.find_iter(text.as_bytes()) {
        replaced.extend([&text[copied..at], to]);
        copied = at + from.len();
    }
    replaced.push_str(&text[copied..]);
    Ok(replaced.into())
}

/// `translate`: replaces each character of `from` with the one at the same position in `to`, or drops it if there is
/// none.
fn translate(text: &str, from: &str, to: &str) -> String {
    let to: Vec<char> = to.chars().collect();
    let place = char_position_finder(from);
    text.chars()
        .filter_map(|c| match place(c) {
            Some(at) => to.get(at).copied(),
            None => Some(c),
        })
        .collect()
}

/// `split_part`: returns the field with this number, counted from the end if it is negative.
fn split_part(ctx: &CallContext<'_>, text: &Arc<str>, separator: &str, field: i32) -> PgResult<Arc<str>> {
    let collator = substring_search_collator(ctx, "substring searches")?;
    if field == 0 {
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, "field position must not be zero"));
    }
    if separator.is_empty() {
        return Ok(if field.abs() == 1 { text.clone() } else { "".into() });
    }
    let index = field.unsigned_abs() as usize - 1;
    let part = if let Some(collator) = collator {
        let mut fields = collator.split(text, separator)?.into_iter();
        if field > 0 { fields.nth(index) } else { fields.nth_back(index) }
    } else if field > 0 {
        text.split(separator).nth(index)
    } else {
        // Split from the left, even when fields are counted from the right.
        let fields: Vec<&str> = text.split(separator).collect();
        fields.len().checked_sub(index + 1).map(|at| fields[at])
    };
    substring_as_arc(text, part.unwrap_or(""))
}

/// Code point of the first character, 0 for an empty string.
fn ascii(text: &str) -> i32 {
    text.chars().next().map_or(0, |c| c as i32)
}

fn chr(code_point: i32) -> PgResult<String> {
    let limit = |message: String| PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message);
    if code_point < 0 {
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, "character number must be positive"));
    }
    if code_point == 0 {
        return Err(limit("null character not permitted".to_owned()));
    }
    if code_point > 0x10_FFFF {
        return Err(limit(format!("requested character too large for encoding: {code_point}")));
    }
    char::from_u32(code_point as u32)
        .map(String::from)
        .ok_or_else(|| limit(format!("requested character not valid for encoding: {code_point}")))
}

fn to_bin<T: std::fmt::Binary>(value: T) -> String {
    format!("{value:b}")
}

fn to_oct<T: std::fmt::Octal>(value: T) -> String {
    format!("{value:o}")
}

fn to_hex32(value: i32) -> String {
    format!("{value:x}")
}

fn to_hex64(value: i64) -> String {
    format!("{value:x}")
}

/// Implements `nameconcatoid`, which returns `name_oid`. The name is truncated so that the whole OID fits in a `name`.
fn name_concat_oid(name: &str, oid: crate::args::OidArg) -> String {
    let suffix = format!("_{}", oid.0);
    let kept = &name[..name.floor_char_boundary((NAME_MAX_BYTES - suffix.len()).min(name.len()))];
    format!("{kept}{suffix}")
}

fn database_encoding() -> Arc<str> {
    "UTF8".into()
}

/// `pg_typeof`: returns the argument's declared type, even if it is NULL.
fn pg_typeof(ctx: &crate::CallContext<'_>, _args: &[Datum]) -> PgResult<Datum> {
    ctx.arg_type(0).map(Datum::Oid)
}

/// `num_nulls` and `num_nonnulls`.
fn num_nulls_or_nonnulls(ctx: &crate::CallContext<'_>, args: &[Datum], count_null: bool) -> PgResult<Datum> {
    let count = |values: &[Datum]| values.iter().filter(|value| value.is_null() == count_null).count();
    if !ctx.is_variadic_call {
        return Ok(Datum::Int4(count(args) as i32));
    }
    Ok(match args {
        [Datum::Array(array)] => Datum::Int4(count(&array.elems) as i32),
        _ => Datum::Null,
    })
}

fn num_nulls(ctx: &crate::CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    num_nulls_or_nonnulls(ctx, args, true)
}

fn num_nonnulls(ctx: &crate::CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    num_nulls_or_nonnulls(ctx, args, false)
}

/// Returns a value's text form, for SQL functions that accept arguments of any type.
///
/// # Errors
/// Fails if the type's output function fails.
pub(crate) fn value_text<'a>(
    ctx: &crate::CallContext<'_>,
    value: &'a Datum,
    type_oid: Oid,
) -> PgResult<Cow<'a, str>> {
    // Types stored as text print as they are stored, except `aclitem`, which stores OIDs but prints names.
    if let Datum::Text(text) = value
        && type_oid != types::ACLITEM
    {
        return Ok(Cow::Borrowed(text));
    }
    crate::io::output_text(value, type_oid, ctx.env)
}

builtins! {
    "text_pattern_lt" = lt: 2;
    "text_pattern_le" = le: 2;
    "text_pattern_gt" = gt: 2;
    "text_pattern_ge" = ge: 2;
    "bttext_pattern_cmp" = text_cmp: 2;
    "bpchar_pattern_lt" = bpchar_lt: 2;
    "bpchar_pattern_le" = bpchar_le: 2;
    "bpchar_pattern_gt" = bpchar_gt: 2;
    "bpchar_pattern_ge" = bpchar_ge: 2;
    "btbpchar_pattern_cmp" = bpchar_cmp: 2;
    "textcat" = concat: (in_place, 0 1);
    "textlen" = length: (in_place, 0);
    "bpcharlen" = bpchar_length: (in_place, 0);
    "textoctetlen" = octet_length: (in_place, 0);
    "bpcharoctetlen" = octet_length: (in_place, 0);
    "text_substr" = substr: (in_place, 0 1 2);
    "text_substr_no_len" = substr_to_end: (in_place, 0 1);
    "textoverlay" = overlay: 4;
    "textoverlay_no_len" = overlay_same_length: 3;
    "text_left" = left: (in_place, 0 1);
    "text_right" = right: (in_place, 0 1);
    "textpos" = position: (ctx, in_place, 0 1);
    "text_starts_with" = starts_with: (ctx, in_place, 0 1);
    "repeat" = repeat: (ctx, 2);
    "lpad" = lpad: 3;
    "rpad" = rpad: 3;
    "ltrim" = ltrim: 2;
    "rtrim" = rtrim: 2;
    "btrim" = btrim: 2;
    "ltrim1" = ltrim_spaces: 1;
    "btrim1" = btrim_spaces: 1;
    "lower" = lower: (ctx, 1);
    "upper" = upper: (ctx, 1);
    "casefold" = casefold: (ctx, 1);
    "initcap" = initcap: (ctx, 1);
    "text_reverse" = reverse: 1;
    "replace_text" = replace: (ctx, 3);
    "translate" = translate: 3;
    "split_part" = split_part: (ctx, 3);
    "ascii" = ascii: 1;
    "chr" = chr: 1;
    "to_bin32" = to_bin::<i32>: 1;
    "to_bin64" = to_bin::<i64>: 1;
    "to_oct32" = to_oct::<i32>: 1;
    "to_oct64" = to_oct::<i64>: 1;
    "to_hex32" = to_hex32: 1;
    "to_hex64" = to_hex64: 1;
    "nameconcatoid" = name_concat_oid: 2;
    "getdatabaseencoding" = database_encoding: 0;
    "pg_typeof" = pg_typeof;
    "pg_num_nulls" = num_nulls;
    "pg_num_nonnulls" = num_nonnulls;
}
