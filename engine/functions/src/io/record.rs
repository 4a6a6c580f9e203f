//! Composite values: text and binary formats, and row comparison functions.

use crate::args::builtins;
use crate::collation::{self, ValueOrder};
use crate::composite::RecordValue;
use crate::io::binary::BinaryReader;
use crate::text::is_c_space;
use crate::{CallContext, Datum, Env, Oid, TupleDesc, compare, io, types};
use redoubt_error::{PgError, PgResult, code};
use std::cmp::Ordering;

fn malformed_literal_error(text: &str, detail: &str) -> PgError {
    PgError::new(code::INVALID_TEXT_REPRESENTATION, format!("malformed record literal: \"{text}\""))
        .detail(detail)
}

/// Parses a row's text form: `(a,"b c",)`. An empty column is NULL.
///
/// # Errors
/// `22P02` for malformed text, and the columns' errors.
pub(crate) fn input(type_oid: Oid, text: &str, env: &dyn Env) -> PgResult<Datum> {
    if type_oid == types::RECORD {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "input of anonymous composite types is not implemented",
        ));
    }
    let desc = env.composite_desc(type_oid)?;
    let trimmed = text.trim_start_matches(is_c_space);
    let mut rest = trimmed
        .strip_prefix('(')
        .ok_or_else(|| malformed_literal_error(text, "Missing left parenthesis."))?;
    let mut fields = Vec::with_capacity(desc.len());
    let mut is_first = true;
    for attr in desc.attrs.iter() {
        if attr.dropped {
            fields.push(Datum::Null);
            continue;
        }
        if !is_first {
            rest = rest.strip_prefix(',').ok_or_else(|| malformed_literal_error(text, "Too few columns."))?;
        }
        is_first = false;
        if rest.starts_with([',', ')']) {
            fields.push(io::domain_checked_null(attr.type_oid, env)?);
            continue;
        }
        let (value, tail) =
            read_column(rest).ok_or_else(|| malformed_literal_error(text, "Unexpected end of input."))?;
        fields.push(io::input(attr.type_oid, attr.typmod, &value, env)?);
        rest = tail;
    }
    let tail = rest.strip_prefix(')').ok_or_else(|| malformed_literal_error(text, "Too many columns."))?;
    if !tail.chars().all(is_c_space) {
        return Err(malformed_literal_error(text, "Junk after right parenthesis."));
    }
    Ok(Datum::Record(RecordValue { type_oid, desc, fields: fields.into() }.into()))
}

/// Parses one column. Returns its text without quotes and escapes, and the remaining input.
fn read_column(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut in_quotes = false;
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        match c {
            ',' | ')' if !in_quotes => return Some((value, &text[at..])),
            '\\' => value.push(chars.next()?.1),
            '"' if !in_quotes => in_quotes = true,
            '"' => match chars.peek() {
                Some((_, '"')) => {
                    chars.next();
                    value.push('"');
                }
                _ => in_quotes = false,
            },
            _ => value.push(c),
        }
    }
    None
}

/// Appends a row's text form.
///
/// # Errors
/// Fails if a column's output function fails.
pub(crate) fn output(record: &RecordValue, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    out.push(b'(');
    let mut is_first = true;
    for (attr, field) in record.desc.attrs.iter().zip(&record.fields) {
        if attr.dropped {
            continue;
        }
        if !is_first {
            out.push(b',');
        }
        is_first = false;
        if field.is_null() {
            continue;
        }
        let start = out.len();
        io::output(field, attr.type_oid, env, out)?;
        crate::limits::check_and_reserve_string_growth(out.len())?;
        let special = |byte: &u8| {
            matches!(byte, b'"' | b'\\' | b'(' | b')' | b',' | b' ' | b'\t' | b'\n' | b'\r' | 0x0B | 0x0C)
        };
        if out.len() > start && !out[start..].iter().any(special) {
            continue;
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
    }
    out.push(b')');
    Ok(())
}

/// Parses a row's binary form.
///
/// # Errors
/// `22P03` and `08P01` for malformed bytes, `42804` if the columns do not match the type's.
pub(crate) fn recv(type_oid: Oid, bytes: &[u8], env: &dyn Env) -> PgResult<Datum> {
    if type_oid == types::RECORD {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "input of anonymous composite types is not implemented",
        ));
    }
    let desc = env.composite_desc(type_oid)?;
    let mut reader = BinaryReader::new(bytes);
    let count = reader.i32()?;
    let live = desc.attrs.iter().filter(|attr| !attr.dropped).count();
    if count as usize != live {
        return Err(PgError::new(
            code::DATATYPE_MISMATCH,
            format!("wrong number of columns: {count}, expected {live}"),
        ));
    }
    let mut fields = Vec::with_capacity(desc.len());
    for (at, attr) in desc.attrs.iter().enumerate() {
        if attr.dropped {
            fields.push(Datum::Null);
            continue;
        }
        let sent_type = reader.u32()?;
        if sent_type != attr.type_oid {
            let (sent, expected) = (env.type_name(sent_type, -1)?, env.type_name(attr.type_oid, -1)?);
            return Err(PgError::new(
                code::DATATYPE_MISMATCH,
                format!(
                    "binary data has type {sent_type} ({sent}) instead of expected {} ({expected}) in record column {}",
                    attr.type_oid,
                    at + 1
                ),
            ));
        }
        let len = reader.i32()?;
        fields.push(match len {
            -1 => io::domain_checked_null(attr.type_oid, env)?,
            0.. => io::recv(attr.type_oid, attr.typmod, reader.take(len as usize)?, env)?,
            _ => return Err(crate::io::binary::insufficient_data_error()),
        });
    }
    reader.finish()?;
    Ok(Datum::Record(RecordValue { type_oid, desc, fields: fields.into() }.into()))
}

/// Appends a row's binary form.
///
/// # Errors
/// Fails if a column's send function fails.
pub(crate) fn send(record: &RecordValue, env: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let live = record.desc.attrs.iter().filter(|attr| !attr.dropped).count();
    out.extend_from_slice(&(live as i32).to_be_bytes());
    for (attr, field) in record.desc.attrs.iter().zip(&record.fields) {
        if attr.dropped {
            continue;
        }
        out.extend_from_slice(&attr.type_oid.to_be_bytes());
        if field.is_null() {
            out.extend_from_slice(&(-1i32).to_be_bytes());
            continue;
        }
        let at = out.len();
        out.extend_from_slice(&[0; 4]);
        io::send(field, attr.type_oid, env, out)?;
        crate::limits::check_and_reserve_string_growth(out.len())?;
        let len = (out.len() - at - 4) as i32;
        out[at..at + 4].copy_from_slice(&len.to_be_bytes());
    }
    Ok(())
}

fn live_columns(desc: &TupleDesc) -> impl Iterator<Item = (usize, &crate::Attribute)> {
    desc.attrs.iter().enumerate().filter(|(_, attr)| !attr.dropped)
}

fn row_order(ctx: &CallContext<'_>, a: &RecordValue, b: &RecordValue) -> PgResult<Ordering> {
    compare_rows(ctx, a, b, compare::check_ordered)
}

/// Compares rows column by column. `check` verifies that each column's type supports the comparison.
fn compare_rows(
    ctx: &CallContext<'_>,
    a: &RecordValue,
    b: &RecordValue,
    check: fn(Oid, &dyn Env) -> PgResult<()>,
) -> PgResult<Ordering> {
    let (of_a, of_b) =
        (collation::declared_tuple_desc(ctx.env, a), collation::declared_tuple_desc(ctx.env, b));
    compare_by_fields(ctx, a, b, |type_oid, i, j| {
        check(type_oid, ctx.env)?;
        let collator = collation::common_field_collator(&of_a.attrs[i], &of_b.attrs[j], &|oid| {
            collation::ordering_collator(ctx.env, oid)
        })?;
        ValueOrder { type_oid, collator }.for_element_or_field(ctx.env)?.compare_with_env(
            ctx.env,
            &a.fields[i],
            &b.fields[j],
        )
    })
}

/// The comparison behind `*<`. It compares the fields' binary forms, so 1.0 differs from 1.00 and the field types need
/// no ordering.
fn image_cmp(ctx: &CallContext<'_>, a: &RecordValue, b: &RecordValue) -> PgResult<i32> {
    let image = |value: &Datum, type_oid| -> PgResult<_> {
        let mut bytes = Vec::new();
        if !value.is_null() {
            super::send(value, type_oid, ctx.env, &mut bytes)?;
        }
        Ok((value.is_null(), bytes))
    };
    Ok(compare_by_fields(
        ctx,
        a,
        b,
        |oid, i, j| Ok(image(&a.fields[i], oid)?.cmp(&image(&b.fields[j], oid)?)),
    )? as i32)
}

/// Whether the result of [`image_cmp`] equals `ORDER` (if `IS` is true) or differs from it (if `IS` is false).
fn image_cmp_operator<const IS: bool, const ORDER: i32>(
    ctx: &CallContext<'_>,
    a: &RecordValue,
    b: &RecordValue,
) -> PgResult<bool> {
    Ok((image_cmp(ctx, a, b)? == ORDER) == IS)
}

fn compare_by_fields(
    ctx: &CallContext<'_>,
    a: &RecordValue,
    b: &RecordValue,
    order_of: impl Fn(crate::Oid, usize, usize) -> PgResult<Ordering>,
) -> PgResult<Ordering> {
    let mismatch = |message: String| PgError::new(code::DATATYPE_MISMATCH, message);
    let (mut left, mut right) = (live_columns(&a.desc), live_columns(&b.desc));
    let mut column = 0;
    loop {
        column += 1;
        match (left.next(), right.next()) {
            (None, None) => return Ok(Ordering::Equal),
            (Some((i, x)), Some((j, y))) => {
                if x.type_oid != y.type_oid {
                    return Err(collation::dissimilar_columns_error(
                        ctx.env,
                        [x.type_oid, y.type_oid],
                        column,
                    ));
                }
                let order = order_of(x.type_oid, i, j)?;
                if order.is_ne() {
                    return Ok(order);
                }
            }
            _ => {
                return Err(mismatch(
                    "cannot compare record types with different numbers of columns".to_owned(),
                ));
            }
        }
    }
}

fn record_cmp(ctx: &CallContext<'_>, a: &RecordValue, b: &RecordValue) -> PgResult<i32> {
    row_order(ctx, a, b).map(|order| order as i32)
}

fn record_eq(ctx: &CallContext<'_>, a: &RecordValue, b: &RecordValue) -> PgResult<bool> {
    compare_rows(ctx, a, b, compare::check_equality).map(Ordering::is_eq)
}

fn record_ne(ctx: &CallContext<'_>, a: &RecordValue, b: &RecordValue) -> PgResult<bool> {
    compare_rows(ctx, a, b, compare::check_equality).map(Ordering::is_ne)
}

fn record_lt(ctx: &CallContext<'_>, a: &RecordValue, b: &RecordValue) -> PgResult<bool> {
    row_order(ctx, a, b).map(Ordering::is_lt)
}

fn record_le(ctx: &CallContext<'_>, a: &RecordValue, b: &RecordValue) -> PgResult<bool> {
    row_order(ctx, a, b).map(Ordering::is_le)
}

fn record_gt(ctx: &CallContext<'_>, a: &RecordValue, b: &RecordValue) -> PgResult<bool> {
    row_order(ctx, a, b).map(Ordering::is_gt)
}

fn record_ge(ctx: &CallContext<'_>, a: &RecordValue, b: &RecordValue) -> PgResult<bool> {
    row_order(ctx, a, b).map(Ordering::is_ge)
}

fn record_larger(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let order = row_order(ctx, crate::args::arg(args, 0)?, crate::args::arg(args, 1)?)?;
    Ok(args[usize::from(order.is_le())].clone())
}

fn record_smaller(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let order = row_order(ctx, crate::args::arg(args, 0)?, crate::args::arg(args, 1)?)?;
    Ok(args[usize::from(order.is_ge())].clone())
}

builtins! {
    "record_larger" = record_larger;
    "record_smaller" = record_smaller;
    "record_eq" = record_eq: (ctx, 2);
    "record_ne" = record_ne: (ctx, 2);
    "record_lt" = record_lt: (ctx, 2);
    "record_le" = record_le: (ctx, 2);
    "record_gt" = record_gt: (ctx, 2);
    "record_ge" = record_ge: (ctx, 2);
    "btrecordcmp" = record_cmp: (ctx, 2);
    "record_image_eq" = image_cmp_operator::<true, 0>: (ctx, 2);
    "record_image_ne" = image_cmp_operator::<false, 0>: (ctx, 2);
    "record_image_lt" = image_cmp_operator::<true, -1>: (ctx, 2);
    "record_image_ge" = image_cmp_operator::<false, -1>: (ctx, 2);
    "record_image_gt" = image_cmp_operator::<true, 1>: (ctx, 2);
    "record_image_le" = image_cmp_operator::<false, 1>: (ctx, 2);
    "btrecordimagecmp" = image_cmp: (ctx, 2);
}
