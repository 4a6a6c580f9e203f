//! The constructors of SQL/JSON, and IS JSON.

use crate::args::{IntoDatum, arg};
use crate::io::binary::validate_client_text;
use crate::json::aggregates::{SeenKeys, duplicate_key_error};
use crate::json::build::{
    array_from_values, jsonb_array_from_values, jsonb_object_from_values, key_text, make_jsonb,
    null_key_error, object_from_values, to_json,
};
use crate::json::parse::{EscapeMode, Node, NodeKind, parse};
use crate::{CallContext, Datum, Jsonb, Oid, ScalarFn, io, types};
use redoubt_error::PgResult;
use std::collections::HashSet;

pub(crate) static BUILTINS: &[(&str, ScalarFn)] = &[
    (super::FORMAT_FN_NAME, apply_format_clause),
    (super::RETURNING_FN_NAME, apply_returning_clause),
    (super::OBJECT_FN_NAME, json_object),
    (super::ARRAY_FN_NAME, json_array),
    (super::PARSE_FN_NAME, json_parse),
    (super::SCALAR_FN_NAME, to_json),
    (super::SERIALIZE_FN_NAME, |ctx, args| {
        io::output_string(arg(args, 0)?, ctx.arg_type(0)?, ctx.env).map(Datum::text)
    }),
    (super::IS_JSON_FN_NAME, is_json_predicate),
];

fn apply_format_clause(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    match ctx.arg_type(0)? {
        same if same == ctx.result_type => Ok(args[0].clone()),
        types::TEXT => io::input(ctx.result_type, -1, arg(args, 0)?, ctx.env),
        types::BYTEA if ctx.result_type != types::JSONB || !arg::<&str>(args, 1)?.is_empty() => {
            io::input(ctx.result_type, -1, validate_client_text(arg(args, 0)?)?, ctx.env)
        }
        other => make_jsonb(&args[0], other, ctx.env).map(Datum::Jsonb),
    }
}

fn apply_returning_clause(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    match ctx.result_type {
        types::BYTEA => arg::<&str>(args, 0)?.as_bytes().to_vec().into_datum(),
        _ => Ok(args[0].clone()),
    }
}

fn args_with_types(ctx: &CallContext<'_>, args: &[Datum], from: usize) -> Vec<(Datum, Oid)> {
    args.iter().cloned().zip(ctx.arg_types.iter().copied()).skip(from).collect()
}

fn json_object(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (absent, unique): (bool, bool) = (arg(args, 0)?, arg(args, 1)?);
    let is_jsonb = ctx.result_type == types::JSONB;
    let (mut seen, mut kept) = (SeenKeys::default(), Vec::new());
    for (at, pair) in args_with_types(ctx, args, 2).as_chunks::<2>().0.iter().enumerate() {
        let ((key, key_type), (value, value_type)) = (&pair[0], &pair[1]);
        // For `jsonb`, ABSENT ON NULL also omits JSON nulls.
        let is_left_out = absent
            && (value.is_null() || is_jsonb && make_jsonb(value, *value_type, ctx.env)?.root().is_null());
        if key.is_null() && (is_jsonb || unique || !is_left_out) {
            return Err(null_key_error(at, is_jsonb));
        }
        if unique {
            seen.add(&key_text(key, *key_type, ctx.env)?, !is_jsonb)?;
        }
        if !is_left_out {
            kept.extend_from_slice(pair);
        }
    }
    if is_jsonb { jsonb_object_from_values(ctx, &kept) } else { object_from_values(ctx, &kept) }
}

fn json_array(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let mut values = args_with_types(ctx, args, 1);
    if arg(args, 0)? {
        values.retain(|(value, _)| !value.is_null());
    }
    if ctx.result_type == types::JSONB {
        jsonb_array_from_values(ctx, &values)
    } else {
        array_from_values(ctx, &values)
    }
}

/// Implements the constructor `JSON()`. The argument is already a valid `json`, so only WITH UNIQUE KEYS needs
/// checking.
fn json_parse(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    if arg(args, 1)? && !has_unique_keys(&parse(arg(args, 0)?, EscapeMode::Decode)?) {
        return Err(duplicate_key_error(None));
    }
    Ok(args[0].clone())
}

fn is_json_predicate(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (wanted, unique): (&str, bool) = (arg(args, 1)?, arg(args, 2)?);
    let found = if ctx.arg_type(0)? == types::JSONB {
        let value: Jsonb<'_> = arg(args, 0)?;
        if value.is_scalar() { "scalar" } else { value.type_name() }
    } else {
        match parse(arg(args, 0)?, if unique { EscapeMode::Decode } else { EscapeMode::ValidateOnly }) {
            Err(error) if io::is_soft_error(&error) => return Ok(Datum::Bool(false)),
            Ok(node) if unique && !has_unique_keys(&node) => return Ok(Datum::Bool(false)),
            node => match node?.kind {
                NodeKind::Array(_) => "array",
                NodeKind::Object(_) => "object",
                _ => "scalar",
            },
        }
    };
    Ok(Datum::Bool(wanted == "value" || wanted == found))
}

#[recursive::recursive]
fn has_unique_keys(node: &Node<'_>) -> bool {
    match &node.kind {
        NodeKind::Array(items) => items.iter().all(has_unique_keys),
        NodeKind::Object(members) => {
            let mut seen = HashSet::new();
            members.iter().all(|(key, value)| seen.insert(key) && has_unique_keys(value))
        }
        _ => true,
    }
}
