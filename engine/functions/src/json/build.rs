//! Conversion of SQL values to JSON: `to_json`, `json_build_object`, `row_to_json`, and their `jsonb` equivalents.

use crate::args::{FromDatum, arg, builtins};
use crate::datetime::format::{self as format, DateStyle};
use crate::json::parse::is_number;
use crate::json::text::write_string;
use crate::jsonb::JsonbBuilder;
use crate::text::quote::variadic_args;
use crate::{
    ArrayValue, CallContext, DateFormat, DateOrder, Datum, Env, JsonbRef, JsonbValue, Oid, RecordValue,
    TupleDesc, datetime::date, datetime::timestamp, io, types,
};
use redoubt_error::{PgError, PgResult, code};
use std::borrow::Cow;

pub(super) fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

/// How values of a type are converted to JSON.
pub(super) enum JsonTypeCategory {
    Bool,
    Number,
    DateTime,
    Json,
    Jsonb,
    Array,
    Composite,
    Extension(crate::extension::ToJsonFn),
    /// A user-defined type with a cast to `json`, which calls the function with this OID.
    Cast(crate::ScalarFn, Oid),
    /// Any other type, whose values become JSON strings.
    Text,
}

/// Returns a type's category and its OID, which for a domain is the OID of the base type.
pub(super) fn categorise(type_oid: Oid, env: &dyn Env) -> PgResult<(JsonTypeCategory, Oid)> {
    let mut oid = type_oid;
    let category = loop {
        break match oid {
            types::BOOL => JsonTypeCategory::Bool,
            types::INT2 | types::INT4 | types::INT8 | types::FLOAT4 | types::FLOAT8 | types::NUMERIC => {
                JsonTypeCategory::Number
            }
            types::DATE | types::TIMESTAMP | types::TIMESTAMPTZ => JsonTypeCategory::DateTime,
            types::TEXT | types::VARCHAR | types::BPCHAR | types::UNKNOWN | types::UUID => {
                JsonTypeCategory::Text
            }
            types::JSON => JsonTypeCategory::Json,
            types::JSONB => JsonTypeCategory::Jsonb,
            types::RECORD => JsonTypeCategory::Composite,
            types::ANYARRAY | types::RECORD_ARRAY | types::ANYCOMPATIBLEARRAY => JsonTypeCategory::Array,
            _ => match env.type_info(oid)? {
                Some(info) if info.typtype == 'd' => {
                    oid = info.basetype;
                    continue;
                }
                Some(info) if info.typtype == 'c' => JsonTypeCategory::Composite,
                Some(info) if info.category == 'A' && info.is_array() => JsonTypeCategory::Array,
                _ if redoubt_version::is_built_in(oid) => JsonTypeCategory::Text,
                info => match info.and_then(|info| info.extension?.to_json) {
                    Some(to_json) => JsonTypeCategory::Extension(to_json),
                    None => match env.json_cast(oid)? {
                        Some((function, function_oid)) => JsonTypeCategory::Cast(function, function_oid),
                        None => JsonTypeCategory::Text,
                    },
                },
            },
        };
    };
    Ok((category, oid))
}

/// Converts a value of the type `base` to `json` with the function of its cast.
fn cast_to_json(
    function: crate::ScalarFn,
    function_oid: Oid,
    value: &Datum,
    base: Oid,
    env: &dyn Env,
) -> PgResult<Datum> {
    let arg_types = [base];
    let mut context = CallContext::new(env).with_types(&arg_types, types::JSON);
    context.function_oid = function_oid;
    match function(&context, std::slice::from_ref(value))? {
        Datum::Null => Err(PgError::internal(format!("function {function_oid} returned NULL"))),
        json => Ok(json),
    }
}

/// Formats a date or timestamp in XML Schema's format, regardless of `DateStyle`.
pub(crate) fn datetime_text(value: &Datum, env: &dyn Env) -> PgResult<String> {
    let style = DateStyle { format: DateFormat::Iso, order: DateOrder::Mdy };
    let mut out = Vec::with_capacity(40);
    let zone_at = match value {
        Datum::Date(days) if !date::is_infinite(*days) => {
            format::write_date(&date::to_civil(*days), style, &mut out);
            None
        }
        Datum::Timestamp(moment) if !timestamp::is_infinite(*moment) => {
            format::write_timestamp(&timestamp::to_civil(*moment), None, style, &mut out);
            None
        }
        Datum::TimestampTz(moment) if !timestamp::is_infinite(*moment) => {
            let (civil, west_s) = timestamp::to_local(*moment, &env.settings().timezone);
            format::write_timestamp(&civil, None, style, &mut out);
            let era = if out.ends_with(b" BC") { out.split_off(out.len() - 3) } else { Vec::new() };
            let zone_at = out.len();
            format::write_zone_offset(west_s, &mut out);
            if out.len() - zone_at == 3 {
                out.extend_from_slice(b":00");
            }
            out.extend(era);
            Some(zone_at)
        }
        Datum::Date(date::NEG_INFINITY)
        | Datum::Timestamp(timestamp::NEG_INFINITY)
        | Datum::TimestampTz(timestamp::NEG_INFINITY) => {
            out.extend_from_slice(b"-infinity");
            None
        }
        _ => {
            out.extend_from_slice(b"infinity");
            None
        }
    };
    let mut text = io::into_string(out)?;
    let is_moment = zone_at.is_some() || matches!(value, Datum::Timestamp(_));
    if is_moment && let Some(at) = text.find(' ').filter(|at| !text[*at..].starts_with(" BC")) {
        text.replace_range(at..=at, "T");
    }
    Ok(text)
}

fn key_not_scalar_error() -> PgError {
    invalid_parameter_error("key value must be scalar, not array, composite, or json")
}

/// Returns the columns of a row value. They come from the catalog, because a stored row records only its type.
fn record_columns(record: &RecordValue, env: &dyn Env) -> PgResult<TupleDesc> {
    if matches!(record.type_oid, 0 | types::RECORD) {
        return Ok(record.desc.clone());
    }
    let desc = env.composite_desc(record.type_oid)?;
    // A function may return a row with columns that were added after the statement began.
    let is_newer = record.desc.attrs.get(desc.len()).is_some_and(|added| !added.name.is_empty());
    Ok(if is_newer { record.desc.clone() } else { desc })
}

/// Appends a value as JSON text. With `lines`, the outermost elements are separated by line breaks.
pub(super) fn write_json(
    value: &Datum,
    type_oid: Oid,
    env: &dyn Env,
    lines: bool,
    out: &mut String,
) -> PgResult<()> {
    if value.is_null() {
        out.push_str("null");
        return Ok(());
    }
    let (category, base) = categorise(type_oid, env)?;
    match category {
        JsonTypeCategory::Bool => out.push_str(if value.as_bool()? { "true" } else { "false" }),
        JsonTypeCategory::Number => {
            let text = io::output_text(value, base, env)?;
            if is_number(&text) { out.push_str(&text) } else { write_string(&text, out) }
        }
        JsonTypeCategory::DateTime => write_string(&datetime_text(value, env)?, out),
        JsonTypeCategory::Json | JsonTypeCategory::Jsonb => out.push_str(&io::output_text(value, base, env)?),
        JsonTypeCategory::Array => {
            let array = value.as_array()?;
            let mut elems = array.elems.iter();
            if array.dims.is_empty() {
                out.push_str("[]");
            } else {
                write_array(&array, 0, &mut elems, env, lines, out)?;
            }
        }
        JsonTypeCategory::Composite => write_row(&*value.as_record()?, env, lines, out)?,
        JsonTypeCategory::Extension(to_json) => out.push_str(&to_json(value, env)?),
        JsonTypeCategory::Cast(function, oid) => {
            out.push_str(cast_to_json(function, oid, value, base, env)?.as_str()?)
        }
        JsonTypeCategory::Text => write_long_string(&io::output_text(value, type_oid, env)?, out)?,
    }
    crate::limits::check_and_reserve_string_growth(out.len())
}

fn item_separator(lines: bool) -> &'static str {
    if lines { ",\n " } else { "," }
}

fn write_array(
    array: &ArrayValue,
    level: usize,
    elems: &mut std::slice::Iter<'_, Datum>,
    env: &dyn Env,
    lines: bool,
    out: &mut String,
) -> PgResult<()> {
    out.push('[');
    for at in 0..array.dims[level].len {
        if at > 0 {
            out.push_str(item_separator(lines));
        }
        if level + 1 < array.dims.len() {
            write_array(array, level + 1, elems, env, false, out)?;
        } else {
            write_json(elems.next().unwrap_or(&Datum::Null), array.elem_type, env, false, out)?;
        }
    }
    out.push(']');
    Ok(())
}

fn write_row(record: &RecordValue, env: &dyn Env, lines: bool, out: &mut String) -> PgResult<()> {
    let desc = record_columns(record, env)?;
    let record = if record.matches_tuple_desc(&desc) { record } else { &record.convert_to(&desc, env)? };
    out.push('{');
    let mut is_first = true;
    for (attr, field) in desc.attrs.iter().zip(&record.fields) {
        if attr.dropped {
            continue;
        }
        if !is_first {
            out.push_str(item_separator(lines));
        }
        is_first = false;
        write_string(&attr.name, out);
        out.push(':');
        write_json(field, attr.type_oid, env, false, out)?;
    }
    out.push('}');
    Ok(())
}

/// Appends an object key: any scalar, as a string.
fn write_key(value: &Datum, type_oid: Oid, env: &dyn Env, out: &mut String) -> PgResult<()> {
    write_long_string(&key_text(value, type_oid, env)?, out)
}

/// Writes a JSON string after reserving memory for it, because escapes can make it six times as long.
#[inline]
fn write_long_string(text: &str, out: &mut String) -> PgResult<()> {
    crate::memory::reserve_memory_for_copying(text.len()).map(|()| write_string(text, out))
}

pub(crate) fn key_text<'v>(value: &'v Datum, type_oid: Oid, env: &dyn Env) -> PgResult<Cow<'v, str>> {
    let (category, base) = categorise(type_oid, env)?;
    match category {
        JsonTypeCategory::Bool => Ok(value.as_bool()?.to_string().into()),
        JsonTypeCategory::DateTime => datetime_text(value, env).map(Cow::Owned),
        JsonTypeCategory::Json
        | JsonTypeCategory::Jsonb
        | JsonTypeCategory::Array
        | JsonTypeCategory::Composite
        | JsonTypeCategory::Cast(..)
        | JsonTypeCategory::Extension(_) => Err(key_not_scalar_error()),
        JsonTypeCategory::Number => io::output_text(value, base, env),
        JsonTypeCategory::Text => io::output_text(value, type_oid, env),
    }
}

/// Converts a value to `jsonb`.
pub(crate) fn make_jsonb(value: &Datum, type_oid: Oid, env: &dyn Env) -> PgResult<JsonbValue> {
    if let Datum::Jsonb(value) = value {
        return Ok(value.clone());
    }
    let mut out = JsonbBuilder::new();
    push_jsonb(value, type_oid, env, &mut out)?;
    out.to_value()
}

/// Converts a value to `jsonb`, and pushes it on the builder's stack.
pub(super) fn push_jsonb(
    value: &Datum,
    type_oid: Oid,
    env: &dyn Env,
    out: &mut JsonbBuilder,
) -> PgResult<()> {
    if value.is_null() {
        return out.push(JsonbRef::NULL);
    }
    let (category, base) = categorise(type_oid, env)?;
    match category {
        JsonTypeCategory::Bool => out.push(JsonbRef::bool(value.as_bool()?)),
        JsonTypeCategory::Number => {
            let number: &crate::numeric::Numeric = match value {
                Datum::Int4(value) => &(*value).into(),
                Datum::Int8(value) => &(*value).into(),
                Datum::Numeric(value) => value,
                _ => &crate::numeric::io::parse(&io::output_text(value, base, env)?)?,
            };
            if number.is_finite() { out.push_number(number) } else { out.push_string(&number.to_string()) }
        }
        JsonTypeCategory::DateTime => out.push_string(&datetime_text(value, env)?),
        JsonTypeCategory::Json => out.push(JsonbValue::from_text(value.as_str()?)?.root()),
        JsonTypeCategory::Jsonb => out.push(JsonbRef::from_datum(value)?),
        JsonTypeCategory::Array => {
            let array = value.as_array()?;
            if array.dims.is_empty() {
                return out.close_array(out.height());
            }
            crate::limits::check_jsonb_size(value.payload_bytes())?;
            push_array(&array, 0, &mut array.elems.iter(), env, out)
        }
        JsonTypeCategory::Composite => {
            let record = value.as_record()?;
            let desc = record_columns(&record, env)?;
            let record: &RecordValue =
                if record.matches_tuple_desc(&desc) { &record } else { &record.convert_to(&desc, env)? };
            let height = out.height();
            for (attr, field) in desc.attrs.iter().zip(&record.fields).filter(|(attr, _)| !attr.dropped) {
                out.push_string(&attr.name)?;
                push_jsonb(field, attr.type_oid, env, out)?;
            }
            out.close_object(height)
        }
        JsonTypeCategory::Extension(to_json) => {
            out.push(JsonbValue::from_text(&to_json(value, env)?)?.root())
        }
        JsonTypeCategory::Cast(function, oid) => {
            out.push(JsonbValue::from_text(cast_to_json(function, oid, value, base, env)?.as_str()?)?.root())
        }
        JsonTypeCategory::Text => out.push_string(&io::output_text(value, type_oid, env)?),
    }
}

fn push_array(
    array: &ArrayValue,
    level: usize,
    elems: &mut std::slice::Iter<'_, Datum>,
    env: &dyn Env,
    out: &mut JsonbBuilder,
) -> PgResult<()> {
    let height = out.height();
    for _ in 0..array.dims[level].len {
        if level + 1 < array.dims.len() {
            push_array(array, level + 1, elems, env, out)?;
        } else {
            push_jsonb(elems.next().unwrap_or(&Datum::Null), array.elem_type, env, out)?;
        }
    }
    out.close_array(height)
}

fn arg_to_json(ctx: &CallContext<'_>, args: &[Datum], lines: bool) -> PgResult<Datum> {
    let mut out = String::with_capacity(256);
    write_json(
        arg(args, 0)?,
        ctx.arg_type(0).map_err(|_| undetermined_type_error())?,
        ctx.env,
        lines,
        &mut out,
    )?;
    Ok(Datum::text(out))
}

pub(super) fn undetermined_type_error() -> PgError {
    invalid_parameter_error("could not determine input data type")
}

pub(crate) fn to_json(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    arg_to_json(ctx, args, false)
}

fn to_json_with_line_feeds(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    arg_to_json(ctx, args, arg(args, 1)?)
}

fn to_jsonb(ctx: &CallContext<'_>, value: &Datum) -> PgResult<JsonbValue> {
    make_jsonb(value, ctx.arg_type(0).map_err(|_| undetermined_type_error())?, ctx.env)
}

fn check_even_count(values: &[(Datum, Oid)], function: &str) -> PgResult<()> {
    if values.len().is_multiple_of(2) {
        return Ok(());
    }
    let hint = format!("The arguments of {function}() must consist of alternating keys and values.");
    Err(invalid_parameter_error("argument list must have even number of elements").hint(hint))
}

/// The error for a NULL key. `member` is zero-based.
pub(crate) fn null_key_error(member: usize, is_jsonb: bool) -> PgError {
    let number = member * 2 + 1;
    if is_jsonb {
        invalid_parameter_error(format!("argument {number}: key must not be null"))
    } else if redoubt_version::Behavior::NullJsonKeyError.is_enabled() {
        PgError::new(code::NULL_VALUE_NOT_ALLOWED, "null value not allowed for object key")
    } else {
        invalid_parameter_error(format!("argument {number} cannot be null"))
            .hint("Object keys should be text.")
    }
}

fn build_object(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(values) = variadic_args(ctx, args, 0)? else { return Ok(Datum::Null) };
    check_even_count(&values, "json_build_object")?;
    object_from_values(ctx, &values)
}

pub(crate) fn object_from_values(ctx: &CallContext<'_>, values: &[(Datum, Oid)]) -> PgResult<Datum> {
    let mut out = String::from("{");
    for (at, pair) in values.as_chunks::<2>().0.iter().enumerate() {
        if at > 0 {
            out.push_str(", ");
        }
        if pair[0].0.is_null() {
            return Err(null_key_error(at, false));
        }
        write_key(&pair[0].0, pair[0].1, ctx.env, &mut out)?;
        out.push_str(" : ");
        write_json(&pair[1].0, pair[1].1, ctx.env, false, &mut out)?;
    }
    out.push('}');
    Ok(Datum::text(out))
}

fn build_array(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(values) = variadic_args(ctx, args, 0)? else { return Ok(Datum::Null) };
    array_from_values(ctx, &values)
}

pub(crate) fn array_from_values(ctx: &CallContext<'_>, values: &[(Datum, Oid)]) -> PgResult<Datum> {
    let mut out = String::from("[");
    for (at, (value, type_oid)) in values.iter().enumerate() {
        if at > 0 {
            out.push_str(", ");
        }
        write_json(value, *type_oid, ctx.env, false, &mut out)?;
    }
    out.push(']');
    Ok(Datum::text(out))
}

fn build_jsonb_object(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    crate::limits::check_jsonb_size(args.iter().map(Datum::payload_bytes).sum())?;
    let Some(values) = variadic_args(ctx, args, 0)? else { return Ok(Datum::Null) };
    check_even_count(&values, "jsonb_build_object")?;
    jsonb_object_from_values(ctx, &values)
}

pub(crate) fn jsonb_object_from_values(ctx: &CallContext<'_>, values: &[(Datum, Oid)]) -> PgResult<Datum> {
    let mut out = JsonbBuilder::new();
    for (at, pair) in values.as_chunks::<2>().0.iter().enumerate() {
        if pair[0].0.is_null() {
            return Err(null_key_error(at, true));
        }
        out.push_string(&key_text(&pair[0].0, pair[0].1, ctx.env)?)?;
        push_jsonb(&pair[1].0, pair[1].1, ctx.env, &mut out)?;
    }
    out.to_object().map(Datum::Jsonb)
}

fn build_jsonb_array(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    crate::limits::check_jsonb_size(args.iter().map(Datum::payload_bytes).sum())?;
    let Some(values) = variadic_args(ctx, args, 0)? else { return Ok(Datum::Null) };
    jsonb_array_from_values(ctx, &values)
}

pub(crate) fn jsonb_array_from_values(ctx: &CallContext<'_>, values: &[(Datum, Oid)]) -> PgResult<Datum> {
    let mut out = JsonbBuilder::new();
    values.iter().try_for_each(|(value, type_oid)| push_jsonb(value, *type_oid, ctx.env, &mut out))?;
    out.to_array().map(Datum::Jsonb)
}

fn empty_json_array() -> &'static str {
    "[]"
}

fn empty_json_object() -> &'static str {
    "{}"
}

fn empty_jsonb_array() -> PgResult<JsonbValue> {
    JsonbValue::array(&[])
}

fn empty_jsonb_object() -> PgResult<JsonbValue> {
    JsonbValue::object(Vec::new())
}

type KeyValuePairs<'a> = Vec<(&'a str, Option<&'a str>)>;

fn subscript_error(message: &str) -> PgError {
    PgError::new(code::ARRAY_SUBSCRIPT_ERROR, message)
}

fn key_value_pair<'a>(key: &'a Datum, value: &'a Datum) -> PgResult<(&'a str, Option<&'a str>)> {
    if key.is_null() {
        let message = "null value not allowed for object key";
        return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, message));
    }
    Ok((key.as_str()?, if value.is_null() { None } else { Some(value.as_str()?) }))
}

/// Returns the key-value pairs of an array that either alternates keys and values or has two columns.
fn pairs_from_array(array: &ArrayValue) -> PgResult<KeyValuePairs<'_>> {
    match &array.dims[..] {
        [] => {}
        [dim] if dim.len % 2 != 0 => return Err(subscript_error("array must have even number of elements")),
        [_] => {}
        [_, dim] if dim.len != 2 => return Err(subscript_error("array must have two columns")),
        [_, _] => {}
        _ => return Err(subscript_error("wrong number of array subscripts")),
    }
    array.elems.as_chunks().0.iter().map(|[key, value]| key_value_pair(key, value)).collect()
}

fn pairs_from_two_arrays<'a>(keys: &'a ArrayValue, values: &'a ArrayValue) -> PgResult<KeyValuePairs<'a>> {
    if keys.ndim() > 1 || keys.ndim() != values.ndim() {
        return Err(subscript_error("wrong number of array subscripts"));
    }
    if keys.elems.len() != values.elems.len() {
        return Err(subscript_error("mismatched array dimensions"));
    }
    keys.elems.iter().zip(&values.elems).map(|(key, value)| key_value_pair(key, value)).collect()
}

fn pairs_to_json_text(pairs: KeyValuePairs<'_>) -> PgResult<String> {
    let mut out = String::from("{");
    for (at, (key, value)) in pairs.into_iter().enumerate() {
        if at > 0 {
            out.push_str(", ");
        }
        crate::limits::check_and_reserve_string_growth(out.len())?;
        write_long_string(key, &mut out)?;
        out.push_str(" : ");
        match value {
            Some(value) => write_long_string(value, &mut out)?,
            None => out.push_str("null"),
        }
    }
    out.push('}');
    Ok(out)
}

fn pairs_to_jsonb(pairs: KeyValuePairs<'_>) -> PgResult<JsonbValue> {
    let member = |(key, value): (_, Option<_>)| {
        (JsonbRef::string(key), value.map_or(JsonbRef::NULL, JsonbRef::string))
    };
    JsonbValue::object(pairs.into_iter().map(member).collect())
}

fn json_object(array: &ArrayValue) -> PgResult<String> {
    pairs_from_array(array).and_then(pairs_to_json_text)
}

fn json_object_two_arg(keys: &ArrayValue, values: &ArrayValue) -> PgResult<String> {
    pairs_from_two_arrays(keys, values).and_then(pairs_to_json_text)
}

fn jsonb_object(array: &ArrayValue) -> PgResult<JsonbValue> {
    pairs_to_jsonb(pairs_from_array(array)?)
}

fn jsonb_object_two_arg(keys: &ArrayValue, values: &ArrayValue) -> PgResult<JsonbValue> {
    pairs_to_jsonb(pairs_from_two_arrays(keys, values)?)
}

builtins! {
    "to_json" = to_json;
    "array_to_json" = to_json;
    "array_to_json_pretty" = to_json_with_line_feeds;
    "row_to_json" = to_json;
    "row_to_json_pretty" = to_json_with_line_feeds;
    "to_jsonb" = to_jsonb: (ctx, 1);
    "json_build_object" = build_object;
    "json_build_object_noargs" = empty_json_object: 0;
    "json_build_array" = build_array;
    "json_build_array_noargs" = empty_json_array: 0;
    "jsonb_build_object" = build_jsonb_object;
    "jsonb_build_object_noargs" = empty_jsonb_object: 0;
    "jsonb_build_array" = build_jsonb_array;
    "jsonb_build_array_noargs" = empty_jsonb_array: 0;
    "json_object" = json_object: 1;
    "json_object_two_arg" = json_object_two_arg: 2;
    "jsonb_object" = jsonb_object: 1;
    "jsonb_object_two_arg" = jsonb_object_two_arg: 2;
}
