//! Operators over `jsonb`: comparison, containment, existence, concatenation, and casts to plain types.

use crate::args::{FromDatum, arg, builtins};
use crate::hash::HashWidth;
use crate::numeric::Numeric;
use crate::{ArrayValue, CallContext, Datum, Jsonb, JsonbValue, json};
use redoubt_error::{PgError, PgResult, code};
use std::cmp::Ordering;

fn compare_jsonb(ctx: &CallContext<'_>, a: &Jsonb, b: &Jsonb) -> PgResult<Ordering> {
    Ok(a.compare_collated(b, crate::collation::jsonb_collator(ctx.env)?))
}

fn cmp(ctx: &CallContext<'_>, a: &Jsonb, b: &Jsonb) -> PgResult<i32> {
    Ok(compare_jsonb(ctx, a, b)? as i32)
}

fn eq(a: &Jsonb, b: &Jsonb) -> bool {
    a.compare(b).is_eq()
}

fn ne(a: &Jsonb, b: &Jsonb) -> bool {
    a.compare(b).is_ne()
}

fn lt(ctx: &CallContext<'_>, a: &Jsonb, b: &Jsonb) -> PgResult<bool> {
    Ok(compare_jsonb(ctx, a, b)?.is_lt())
}

fn le(ctx: &CallContext<'_>, a: &Jsonb, b: &Jsonb) -> PgResult<bool> {
    Ok(compare_jsonb(ctx, a, b)?.is_le())
}

fn gt(ctx: &CallContext<'_>, a: &Jsonb, b: &Jsonb) -> PgResult<bool> {
    Ok(compare_jsonb(ctx, a, b)?.is_gt())
}

fn ge(ctx: &CallContext<'_>, a: &Jsonb, b: &Jsonb) -> PgResult<bool> {
    Ok(compare_jsonb(ctx, a, b)?.is_ge())
}

fn hash(value: &Jsonb) -> i32 {
    value.hash(HashWidth::Bits32) as i32
}

fn hash_extended(value: &Jsonb, seed: i64) -> i64 {
    value.hash(HashWidth::Bits64(seed as u64)) as i64
}

/// Whether `whole` contains `part` (the `@>` operator). An array also contains a scalar that is one of its elements.
fn contains(whole: &JsonbValue, part: &Jsonb) -> PgResult<bool> {
    if let (true, Jsonb::Object(members)) = (whole.is_object(), part) {
        // Decode only the members that `part` names.
        return crate::interrupts::all_interruptibly(members, |(key, value)| {
            whole.field(key).map_or(Ok(false), |found| contains_nested(&found, value))
        });
    }
    match (&**whole, part) {
        (Jsonb::Array(items), scalar) if scalar.is_scalar() => Ok(items.contains(scalar)),
        _ => contains_nested(whole, part),
    }
}

fn contains_nested(whole: &Jsonb, part: &Jsonb) -> PgResult<bool> {
    use crate::interrupts::{all_interruptibly, any_interruptibly};
    match (whole, part) {
        (Jsonb::Object(_), Jsonb::Object(members)) => all_interruptibly(members, |(key, value)| {
            whole.member(key).map_or(Ok(false), |found| contains_nested(found, value))
        }),
        (Jsonb::Array(items), Jsonb::Array(wanted)) => {
            all_interruptibly(wanted, |wanted| match wanted.is_scalar() {
                true => Ok(items.contains(wanted)),
                false => any_interruptibly(items, |item| contains_nested(item, wanted)),
            })
        }
        _ => Ok(whole == part),
    }
}

fn is_contained_in(part: &Jsonb, whole: &JsonbValue) -> PgResult<bool> {
    contains(whole, part)
}

/// Whether a string is a key of the object, an element of the array, or the scalar itself.
fn exists(value: &JsonbValue, key: &str) -> bool {
    if value.is_object() {
        return value.has_field(key);
    }
    let is_key = |item: &Jsonb| matches!(item, Jsonb::String(text) if &**text == key);
    match &**value {
        Jsonb::Array(items) => items.iter().any(is_key),
        scalar => is_key(scalar),
    }
}

fn exists_any(value: &JsonbValue, keys: &ArrayValue) -> PgResult<bool> {
    crate::interrupts::any_interruptibly(&keys.elems, |key| {
        Ok(matches!(key, Datum::Text(key) if exists(value, key)))
    })
}

fn exists_all(value: &JsonbValue, keys: &ArrayValue) -> PgResult<bool> {
    crate::interrupts::all_interruptibly(&keys.elems, |key| {
        Ok(!matches!(key, Datum::Text(key) if !exists(value, key)))
    })
}

/// The `||` operator: two objects are merged, and any other operands are concatenated into one array.
fn concat(a: &Jsonb, b: &Jsonb) -> PgResult<Jsonb> {
    crate::limits::check_jsonb_size(a.memory_bytes() + b.memory_bytes())?;
    if let (Jsonb::Object(a), Jsonb::Object(b)) = (a, b) {
        return Jsonb::object(a.iter().chain(b).cloned().collect());
    }
    let items = |value: &Jsonb| match value {
        Jsonb::Array(items) => items.clone(),
        other => vec![other.clone()],
    };
    let mut all = items(a);
    all.extend(items(b));
    Jsonb::array(all)
}

fn pretty(value: &Jsonb) -> PgResult<String> {
    crate::limits::reserve_for_string(json::text::indentation_bytes(value, 0))?;
    let mut out = Vec::new();
    json::text::write_pretty(value, &mut out);
    Ok(String::from_utf8(out).expect("JSON is made of text"))
}

fn strip_nulls(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(without_nulls(arg(args, 0)?, matches!(args, [_, Datum::Bool(true)])).into_datum())
}

fn without_nulls(value: &Jsonb, in_arrays: bool) -> Jsonb {
    match value {
        Jsonb::Array(items) => Jsonb::Array(
            items
                .iter()
                .filter(|item| !(in_arrays && **item == Jsonb::Null))
                .map(|item| without_nulls(item, in_arrays))
                .collect(),
        ),
        Jsonb::Object(members) => Jsonb::Object(
            members
                .iter()
                .filter(|(_, value)| *value != Jsonb::Null)
                .map(|(key, value)| (key.clone(), without_nulls(value, in_arrays)))
                .collect(),
        ),
        scalar => scalar.clone(),
    }
}

/// The error for casting a `jsonb` value to a type that does not match its kind.
fn cannot_cast_error(value: &Jsonb, target: &str) -> PgError {
    let kind = match value {
        Jsonb::Null => "null",
        Jsonb::String(_) => "string",
        Jsonb::Number(_) => "numeric",
        Jsonb::Bool(_) => "boolean",
        Jsonb::Array(_) => "array",
        Jsonb::Object(_) => "object",
    };
    PgError::new(code::INVALID_PARAMETER_VALUE, format!("cannot cast jsonb {kind} to type {target}"))
}

/// Whether a cast converts this value to SQL NULL.
fn casts_to_null(value: &Jsonb) -> bool {
    matches!(value, Jsonb::Null) && redoubt_version::Behavior::JsonbNullCastsToNull.is_enabled()
}

fn to_bool(value: &Jsonb) -> PgResult<Option<bool>> {
    match value {
        Jsonb::Bool(value) => Ok(Some(*value)),
        other if casts_to_null(other) => Ok(None),
        other => Err(cannot_cast_error(other, "boolean")),
    }
}

fn number_for_cast(value: &Jsonb, target: &str) -> PgResult<Option<Numeric>> {
    match value {
        Jsonb::Number(value) => Ok(Some(value.clone())),
        other if casts_to_null(other) => Ok(None),
        other => Err(cannot_cast_error(other, target)),
    }
}

fn to_numeric(value: &Jsonb) -> PgResult<Option<Numeric>> {
    number_for_cast(value, "numeric")
}

/// Converts the number as a cast from `numeric` does.
fn cast_via_numeric(cast: &str, target: &str, ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(number) = number_for_cast(FromDatum::from_datum(arg(args, 0)?)?, target)? else {
        return Ok(Datum::Null);
    };
    let cast = crate::find_builtin_by_prosrc(cast)
        .ok_or_else(|| PgError::internal("a cast of numeric is missing"))?;
    cast(ctx, &[Datum::numeric(number)])
}

fn to_int2(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    cast_via_numeric("numeric_int2", "smallint", ctx, args)
}

fn to_int4(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    cast_via_numeric("numeric_int4", "integer", ctx, args)
}

fn to_int8(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    cast_via_numeric("numeric_int8", "bigint", ctx, args)
}

fn to_float4(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    cast_via_numeric("numeric_float4", "real", ctx, args)
}

fn to_float8(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    cast_via_numeric("numeric_float8", "double precision", ctx, args)
}

builtins! {
    "jsonb_cmp" = cmp: (ctx, 2);
    "jsonb_eq" = eq: 2;
    "jsonb_ne" = ne: 2;
    "jsonb_lt" = lt: (ctx, 2);
    "jsonb_le" = le: (ctx, 2);
    "jsonb_gt" = gt: (ctx, 2);
    "jsonb_ge" = ge: (ctx, 2);
    "jsonb_hash" = hash: 1;
    "jsonb_hash_extended" = hash_extended: 2;
    "jsonb_contains" = contains: 2;
    "jsonb_contained" = is_contained_in: 2;
    "jsonb_exists" = exists: 2;
    "jsonb_exists_any" = exists_any: 2;
    "jsonb_exists_all" = exists_all: 2;
    "jsonb_concat" = concat: 2;
    "jsonb_pretty" = pretty: 1;
    "jsonb_strip_nulls" = strip_nulls;
    "jsonb_bool" = to_bool: 1;
    "jsonb_numeric" = to_numeric: 1;
    "jsonb_int2" = to_int2;
    "jsonb_int4" = to_int4;
    "jsonb_int8" = to_int8;
    "jsonb_float4" = to_float4;
    "jsonb_float8" = to_float8;
}
