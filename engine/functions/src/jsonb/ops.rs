//! Operators over `jsonb`: comparison, containment, existence, concatenation, and casts to plain types.

use crate::args::{arg, builtins};
use crate::hash::HashWidth;
use crate::numeric::Numeric;
use crate::{ArrayValue, CallContext, Datum, Jsonb, JsonbRef, JsonbValue, json};
use redoubt_error::{PgError, PgResult, code};
use std::cmp::Ordering;

fn compare_jsonb(ctx: &CallContext<'_>, a: JsonbRef<'_>, b: JsonbRef<'_>) -> PgResult<Ordering> {
    Ok(a.compare(b, crate::collation::jsonb_collator(ctx.env)?))
}

fn cmp(ctx: &CallContext<'_>, a: JsonbRef<'_>, b: JsonbRef<'_>) -> PgResult<i32> {
    Ok(compare_jsonb(ctx, a, b)? as i32)
}

fn eq(a: JsonbRef<'_>, b: JsonbRef<'_>) -> bool {
    a.compare(b, None).is_eq()
}

fn ne(a: JsonbRef<'_>, b: JsonbRef<'_>) -> bool {
    a.compare(b, None).is_ne()
}

fn lt(ctx: &CallContext<'_>, a: JsonbRef<'_>, b: JsonbRef<'_>) -> PgResult<bool> {
    Ok(compare_jsonb(ctx, a, b)?.is_lt())
}

fn le(ctx: &CallContext<'_>, a: JsonbRef<'_>, b: JsonbRef<'_>) -> PgResult<bool> {
    Ok(compare_jsonb(ctx, a, b)?.is_le())
}

fn gt(ctx: &CallContext<'_>, a: JsonbRef<'_>, b: JsonbRef<'_>) -> PgResult<bool> {
    Ok(compare_jsonb(ctx, a, b)?.is_gt())
}

fn ge(ctx: &CallContext<'_>, a: JsonbRef<'_>, b: JsonbRef<'_>) -> PgResult<bool> {
    Ok(compare_jsonb(ctx, a, b)?.is_ge())
}

fn hash(value: JsonbRef<'_>) -> i32 {
    value.hash(HashWidth::Bits32) as i32
}

fn hash_extended(value: JsonbRef<'_>, seed: i64) -> i64 {
    value.hash(HashWidth::Bits64(seed as u64)) as i64
}

/// Whether `whole` contains `part` (the `@>` operator). An array also contains a scalar that is one of its elements.
fn contains(whole: JsonbRef<'_>, part: JsonbRef<'_>) -> PgResult<bool> {
    if whole.is_array() && part.is_scalar() { has_element(whole, part) } else { contains_nested(whole, part) }
}

fn contains_nested(whole: JsonbRef<'_>, part: JsonbRef<'_>) -> PgResult<bool> {
    if whole.is_object() && part.is_object() {
        for (key, wanted) in part.members() {
            crate::interrupts::check_periodically()?;
            let found = whole.find_key(key.bytes).ok().and_then(|at| whole.child(at));
            if !found.map_or(Ok(false), |found| contains_nested(found, wanted))? {
                return Ok(false);
            }
        }
    } else if whole.is_array() && part.is_array() {
        for wanted in part.children() {
            if !has_element(whole, wanted)? {
                return Ok(false);
            }
        }
    } else {
        return Ok(whole.is_same_scalar(part));
    }
    Ok(true)
}

/// Whether an element of an array contains a value.
fn has_element(array: JsonbRef<'_>, wanted: JsonbRef<'_>) -> PgResult<bool> {
    crate::interrupts::check()?;
    if wanted.is_scalar() {
        return Ok(array.children().any(|item| item.is_same_scalar(wanted)));
    }
    for item in array.children() {
        if contains_nested(item, wanted)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_contained_in(part: JsonbRef<'_>, whole: JsonbRef<'_>) -> PgResult<bool> {
    contains(whole, part)
}

/// Whether a string is a key of the object, an element of the array, or the scalar itself.
fn exists(value: JsonbRef<'_>, key: &str) -> bool {
    if value.is_object() {
        return value.find_key(key.as_bytes()).is_ok();
    }
    value.children().chain([value]).any(|item| item.string_bytes() == Some(key.as_bytes()))
}

fn exists_any(value: JsonbRef<'_>, keys: &ArrayValue) -> PgResult<bool> {
    crate::interrupts::any_interruptibly(&keys.elems, |key| {
        Ok(matches!(key, Datum::Text(key) if exists(value, key)))
    })
}

fn exists_all(value: JsonbRef<'_>, keys: &ArrayValue) -> PgResult<bool> {
    crate::interrupts::all_interruptibly(&keys.elems, |key| {
        Ok(!matches!(key, Datum::Text(key) if !exists(value, key)))
    })
}

/// The `||` operator: two objects are merged, and any other operands are concatenated into one array.
fn concat(a: JsonbRef<'_>, b: JsonbRef<'_>) -> PgResult<JsonbValue> {
    crate::memory::check_allocation((a.child_count() + b.child_count()) * 2 * size_of::<JsonbRef<'_>>())?;
    if a.is_object() && b.is_object() {
        return JsonbValue::object(a.members().chain(b.members()).collect());
    }
    let mut all = Vec::with_capacity(a.child_count() + b.child_count() + 2);
    for value in [a, b] {
        if value.is_array() { all.extend(value.children()) } else { all.push(value) }
    }
    JsonbValue::array(&all)
}

fn pretty(value: JsonbRef<'_>) -> PgResult<String> {
    crate::limits::reserve_for_string(json::text::indentation_bytes(value, 0))?;
    let mut out = Vec::new();
    json::text::write_pretty(value, &mut out);
    Ok(String::from_utf8(out).expect("JSON is made of text"))
}

fn strip_nulls(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    arg::<JsonbRef<'_>>(args, 0)?.without_nulls(matches!(args, [_, Datum::Bool(true)])).map(Datum::Jsonb)
}

/// The error for casting a `jsonb` value to a type that does not match its kind.
fn cannot_cast_error(value: &Jsonb<'_>, target: &str) -> PgError {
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
fn casts_to_null(value: &Jsonb<'_>) -> bool {
    matches!(value, Jsonb::Null) && redoubt_version::Behavior::JsonbNullCastsToNull.is_enabled()
}

fn to_bool(value: Jsonb<'_>) -> PgResult<Option<bool>> {
    match value {
        Jsonb::Bool(value) => Ok(Some(value)),
        other if casts_to_null(&other) => Ok(None),
        other => Err(cannot_cast_error(&other, "boolean")),
    }
}

fn number_for_cast(value: Jsonb<'_>, target: &str) -> PgResult<Option<Numeric>> {
    match value {
        Jsonb::Number(value) => Ok(Some(value)),
        other if casts_to_null(&other) => Ok(None),
        other => Err(cannot_cast_error(&other, target)),
    }
}

fn to_numeric(value: Jsonb<'_>) -> PgResult<Option<Numeric>> {
    number_for_cast(value, "numeric")
}

fn to_int2(value: Jsonb<'_>) -> PgResult<Option<i16>> {
    number_for_cast(value, "smallint")?.as_ref().map(crate::numeric::ops::to_int2).transpose()
}

fn to_int4(value: Jsonb<'_>) -> PgResult<Option<i32>> {
    number_for_cast(value, "integer")?.as_ref().map(crate::numeric::ops::to_int4).transpose()
}

fn to_int8(value: Jsonb<'_>) -> PgResult<Option<i64>> {
    number_for_cast(value, "bigint")?.as_ref().map(crate::numeric::ops::to_int8).transpose()
}

fn to_float4(value: Jsonb<'_>) -> PgResult<Option<f32>> {
    number_for_cast(value, "real")?.as_ref().map(crate::numeric::ops::to_float4).transpose()
}

fn to_float8(value: Jsonb<'_>) -> PgResult<Option<f64>> {
    number_for_cast(value, "double precision")?.as_ref().map(crate::numeric::ops::to_float8).transpose()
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
    "jsonb_int2" = to_int2: 1;
    "jsonb_int4" = to_int4: 1;
    "jsonb_int8" = to_int8: 1;
    "jsonb_float4" = to_float4: 1;
    "jsonb_float8" = to_float8: 1;
}
