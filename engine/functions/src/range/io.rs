//! Text and binary formats of ranges and multiranges.

use crate::collation::ValueOrder;
use crate::io::binary::{BinaryReader, insufficient_data_error};
use crate::range::{Bound, RangeValue, Span, canonical_span, normalize_spans};
use crate::text::is_c_space;
use crate::{Datum, Env, Oid, io};
use redoubt_error::{PgError, PgResult, code};

const EMPTY_KEYWORD: &str = "empty";

/// PostgreSQL's range flags, which are the first part of a range's binary form and of its hash.
pub(crate) mod flag {
    pub(crate) const EMPTY: u8 = 0x01;
    pub(crate) const LOWER_INCLUSIVE: u8 = 0x02;
    pub(crate) const UPPER_INCLUSIVE: u8 = 0x04;
    pub(crate) const LOWER_INFINITE: u8 = 0x08;
    pub(crate) const UPPER_INFINITE: u8 = 0x10;
}

/// Returns PostgreSQL's range flags for a non-empty range: whether each bound is inclusive or infinite.
pub(crate) fn span_flags(span: &Span) -> u8 {
    let of = |bound: &Bound, inclusive, infinite| match bound {
        Bound::Infinite => infinite,
        Bound::Inclusive(_) => inclusive,
        Bound::Exclusive(_) => 0,
    };
    of(&span.lower, flag::LOWER_INCLUSIVE, flag::LOWER_INFINITE)
        | of(&span.upper, flag::UPPER_INCLUSIVE, flag::UPPER_INFINITE)
}

fn malformed_literal_error(kind: &str, text: &str, detail: &str) -> PgError {
    let message = format!("malformed {kind} literal: \"{text}\"");
    PgError::new(code::INVALID_TEXT_REPRESENTATION, message).detail(detail)
}

/// If the text starts with `empty`, returns the text after it.
fn strip_empty_keyword(text: &str) -> Option<&str> {
    let (word, rest) = text.split_at_checked(EMPTY_KEYWORD.len())?;
    word.eq_ignore_ascii_case(EMPTY_KEYWORD).then_some(rest)
}

/// Parses a range's text form: `[1,10)`, `(,"a b"]`, `empty`.
///
/// # Errors
/// `22P02` for malformed text. Also fails if the subtype's input function or [`canonical_span`] fails.
pub(crate) fn input(type_oid: Oid, text: &str, env: &dyn Env) -> PgResult<Datum> {
    let (range, order) = RangeValue::lookup_type(type_oid, env)?;
    let spans = parse(text)?.map_or(Ok(None), |(lower, upper)| {
        let lower = lower.parse_value(range.subtype, env)?;
        let upper = upper.parse_value(range.subtype, env)?;
        canonical_span(&range, order, lower, upper)
    })?;
    Ok(Datum::Range(RangeValue::new(type_oid, order, spans.into_iter().collect()).into()))
}

/// A bound of a range literal, before its value is parsed.
struct BoundLiteral {
    text: Option<String>,
    inclusive: bool,
}

impl BoundLiteral {
    fn parse_value(self, subtype: Oid, env: &dyn Env) -> PgResult<Bound> {
        let Some(text) = self.text else { return Ok(Bound::Infinite) };
        let value = io::input(subtype, -1, &text, env)?;
        Ok(if self.inclusive { Bound::Inclusive(value) } else { Bound::Exclusive(value) })
    }
}

/// Splits a range literal into its two bounds. Returns `None` for an empty range.
fn parse(text: &str) -> PgResult<Option<(BoundLiteral, BoundLiteral)>> {
    let fail = |detail: &str| Err(malformed_literal_error("range", text, detail));
    let trimmed = text.trim_start_matches(is_c_space);
    if let Some(rest) = strip_empty_keyword(trimmed) {
        return match rest.chars().all(is_c_space) {
            true => Ok(None),
            false => fail("Junk after \"empty\" key word."),
        };
    }
    let (lower_inclusive, rest) = match trimmed.as_bytes().first() {
        Some(b'[') => (true, &trimmed[1..]),
        Some(b'(') => (false, &trimmed[1..]),
        _ => return fail("Missing left parenthesis or bracket."),
    };
    let unended = || malformed_literal_error("range", text, "Unexpected end of input.");
    let (lower, rest) = read_bound(rest).ok_or_else(unended)?;
    let Some(rest) = rest.strip_prefix(',') else { return fail("Missing comma after lower bound.") };
    let (upper, rest) = read_bound(rest).ok_or_else(unended)?;
    let (upper_inclusive, rest) = match rest.as_bytes().first() {
        Some(b']') => (true, &rest[1..]),
        Some(b')') => (false, &rest[1..]),
        _ => return fail("Too many commas."),
    };
    if !rest.chars().all(is_c_space) {
        return fail("Junk after right parenthesis or bracket.");
    }
    Ok(Some((
        BoundLiteral { text: lower, inclusive: lower_inclusive },
        BoundLiteral { text: upper, inclusive: upper_inclusive },
    )))
}

/// Parses one bound. Returns its text without quotes and escapes (`None` if it is infinite), and the remaining input.
fn read_bound(text: &str) -> Option<(Option<String>, &str)> {
    if text.starts_with([',', ')', ']']) {
        return Some((None, text));
    }
    let mut value = String::new();
    let mut in_quotes = false;
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        match c {
            ',' | ')' | ']' if !in_quotes => return Some((Some(value), &text[at..])),
            '\\' => value.push(chars.next()?.1),
            '"' if !in_quotes => in_quotes = true,
            '"' if chars.next_if(|(_, next)| *next == '"').is_some() => value.push('"'),
            '"' => in_quotes = false,
            _ => value.push(c),
        }
    }
    None
}

/// Parses a multirange's text form: `{[1,2),[5,)}`.
///
/// # Errors
/// `22P02` for malformed text. Also fails if one of its ranges is invalid.
pub(crate) fn multirange_input(type_oid: Oid, text: &str, env: &dyn Env) -> PgResult<Datum> {
    let (range, order) = RangeValue::lookup_type(type_oid, env)?;
    let mut spans = Vec::new();
    for_each_range_literal(text, &mut |literal| {
        spans.extend(input(range.oid, literal, env)?.as_range()?.spans.iter().cloned());
        Ok(())
    })?;
    Ok(multirange_from_spans(type_oid, order, spans))
}

/// Makes a multirange of spans in any order.
pub(crate) fn multirange_from_spans(type_oid: Oid, order: ValueOrder, spans: Vec<Span>) -> Datum {
    Datum::Multirange(RangeValue::new(type_oid, order, normalize_spans(spans, order)).into())
}

/// Calls `take` with each range literal in a multirange literal as it is scanned, skipping `empty`. An error from
/// `take` is therefore reported before any syntax error later in the text.
fn for_each_range_literal(text: &str, take: &mut dyn FnMut(&str) -> PgResult<()>) -> PgResult<()> {
    let fail = |detail: &str| Err(malformed_literal_error("multirange", text, detail));
    let skip = |text: &'_ str| text.len() - text.trim_start_matches(is_c_space).len();
    let mut at = skip(text);
    if !text[at..].starts_with('{') {
        return fail("Missing left brace.");
    }
    at += 1;
    let mut is_first = true;
    loop {
        at += skip(&text[at..]);
        let rest = &text[at..];
        at += match rest.as_bytes().first() {
            None => return fail("Unexpected end of input."),
            Some(b'[' | b'(') => {
                let Some(len) = range_literal_len(rest) else { return fail("Unexpected end of input.") };
                take(&rest[..len])?;
                len
            }
            Some(b'}') if is_first => {
                at += 1;
                break;
            }
            _ if strip_empty_keyword(rest).is_some() => EMPTY_KEYWORD.len(),
            _ => return fail("Expected range start."),
        };
        is_first = false;
        at += skip(&text[at..]);
        match text.as_bytes().get(at) {
            None => return fail("Unexpected end of input."),
            Some(b',') => at += 1,
            Some(b'}') => {
                at += 1;
                break;
            }
            _ => return fail("Expected comma or end of multirange."),
        }
    }
    if !text[at..].chars().all(is_c_space) {
        return fail("Junk after closing right brace.");
    }
    Ok(())
}

/// Returns the length of a range literal, including its closing parenthesis or bracket.
fn range_literal_len(text: &str) -> Option<usize> {
    let (mut in_quotes, mut escaped) = (false, false);
    for (at, byte) in text.bytes().enumerate().skip(1) {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            // A doubled quote ends the quotes and begins them again.
            b'"' => in_quotes = !in_quotes,
            b')' | b']' if !in_quotes => return Some(at + 1),
            _ => {}
        }
    }
    None
}

/// Appends a range's text form.
///
/// # Errors
/// Fails if the subtype's output function fails.
pub(crate) fn output(value: &RangeValue, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    match value.spans.first() {
        None => out.extend_from_slice(EMPTY_KEYWORD.as_bytes()),
        Some(span) => write_span(span, value.subtype, env, out)?,
    }
    Ok(())
}

/// Appends a multirange's text form.
///
/// # Errors
/// Fails if the subtype's output function fails.
pub(crate) fn multirange_output(value: &RangeValue, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    out.push(b'{');
    for (at, span) in value.spans.iter().enumerate() {
        if at > 0 {
            out.push(b',');
        }
        write_span(span, value.subtype, env, out)?;
    }
    out.push(b'}');
    Ok(())
}

fn write_span(span: &Span, subtype: Oid, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    out.push(if matches!(span.lower, Bound::Inclusive(_)) { b'[' } else { b'(' });
    write_bound(&span.lower, subtype, env, out)?;
    out.push(b',');
    write_bound(&span.upper, subtype, env, out)?;
    out.push(if matches!(span.upper, Bound::Inclusive(_)) { b']' } else { b')' });
    Ok(())
}

fn write_bound(bound: &Bound, subtype: Oid, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let Some(value) = bound.value() else { return Ok(()) };
    let start = out.len();
    io::output(value, subtype, env, out)?;
    let special = |byte: &u8| b"\"\\()[], \t\n\r\x0B\x0C".contains(byte);
    if out.len() > start && !out[start..].iter().any(special) {
        return Ok(());
    }
    let text = out.split_off(start);
    out.push(b'"');
    for byte in text {
        if matches!(byte, b'"' | b'\\') {
            out.push(byte);
        }
        out.push(byte);
    }
    out.push(b'"');
    Ok(())
}

/// Parses a range's binary form.
///
/// # Errors
/// `08P01` and `22P03` for malformed bytes. Also fails if the subtype's receive function or [`canonical_span`] fails.
pub(crate) fn recv(type_oid: Oid, bytes: &[u8], env: &dyn Env) -> PgResult<Datum> {
    let (range, order) = RangeValue::lookup_type(type_oid, env)?;
    let mut reader = BinaryReader::new(bytes);
    let flags = reader.u8()?;
    let mut bound = |inclusive: u8, infinite: u8| -> PgResult<Bound> {
        if flags & (flag::EMPTY | infinite) != 0 {
            return Ok(Bound::Infinite);
        }
        let value = io::recv(range.subtype, -1, read_length_prefixed(&mut reader)?, env)?;
        Ok(if flags & inclusive != 0 { Bound::Inclusive(value) } else { Bound::Exclusive(value) })
    };
    let lower = bound(flag::LOWER_INCLUSIVE, flag::LOWER_INFINITE)?;
    let upper = bound(flag::UPPER_INCLUSIVE, flag::UPPER_INFINITE)?;
    reader.finish()?;
    let found = if flags & flag::EMPTY != 0 { None } else { canonical_span(&range, order, lower, upper)? };
    Ok(Datum::Range(RangeValue::new(type_oid, order, found.into_iter().collect()).into()))
}

/// Reads a length-prefixed byte string.
fn read_length_prefixed<'a>(reader: &mut BinaryReader<'a>) -> PgResult<&'a [u8]> {
    let len = usize::try_from(reader.i32()?).map_err(|_| insufficient_data_error())?;
    reader.take(len)
}

/// Parses a multirange's binary form.
///
/// # Errors
/// As [`recv`].
pub(crate) fn multirange_recv(type_oid: Oid, bytes: &[u8], env: &dyn Env) -> PgResult<Datum> {
    let (range, order) = RangeValue::lookup_type(type_oid, env)?;
    let mut reader = BinaryReader::new(bytes);
    let count = reader.u32()?;
    let mut spans = Vec::new();
    for _ in 0..count {
        let Datum::Range(value) = recv(range.oid, read_length_prefixed(&mut reader)?, env)? else {
            unreachable!("a range was read")
        };
        spans.extend(value.spans.iter().cloned());
    }
    reader.finish()?;
    Ok(multirange_from_spans(type_oid, order, spans))
}

/// Appends a range's binary form.
///
/// # Errors
/// Fails if the subtype's send function fails.
pub(crate) fn send(value: &RangeValue, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    match value.spans.first() {
        None => out.push(flag::EMPTY),
        Some(span) => send_span(span, value.subtype, env, out)?,
    }
    Ok(())
}

/// Appends a multirange's binary form.
///
/// # Errors
/// As [`send`].
pub(crate) fn multirange_send(value: &RangeValue, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    out.extend_from_slice(&(value.spans.len() as u32).to_be_bytes());
    value
        .spans
        .iter()
        .try_for_each(|span| write_length_prefixed(out, |out| send_span(span, value.subtype, env, out)))
}

fn send_span(span: &Span, subtype: Oid, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    out.push(span_flags(span));
    for value in [&span.lower, &span.upper].into_iter().filter_map(Bound::value) {
        write_length_prefixed(out, |out| io::send(value, subtype, env, out))?;
    }
    Ok(())
}

/// Appends the output of `write`, preceded by its length.
fn write_length_prefixed(
    out: &mut Vec<u8>,
    write: impl FnOnce(&mut Vec<u8>) -> PgResult<()>,
) -> PgResult<()> {
    let at = out.len();
    out.extend_from_slice(&[0; 4]);
    write(out)?;
    let len = (out.len() - at - 4) as u32;
    out[at..at + 4].copy_from_slice(&len.to_be_bytes());
    Ok(())
}
