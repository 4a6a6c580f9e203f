//! The `btree_gist` extension: GiST operator classes for ordered types, so that they can be combined with ranges in
//! exclusion constraints.

use crate::Extension;
use crate::calls::{call_built_in, scalar};
use crate::definition::{COMPARISON_OPERATORS, ExtensionDefinition};
use crate::index::bounds::{ByteBoundsGistClass, StringSearchKind};
use redoubt_error::PgResult;
use redoubt_functions::{
    CallContext, DISTANCE_STRATEGY, Datum, Interval, Oid, ScalarFn, compare, key, types,
};

pub(crate) const EXTENSION: Extension = Extension {
    name: "btree_gist",
    version: "1.7",
    comment: "GiST operator classes for ordered types",
    trusted: true,
    define_objects,
};

/// The types for which `btree_gist` defines an operator class. `btree_gin` has classes for all of them as well.
#[rustfmt::skip]
pub(crate) const SUPPORTED_TYPE_NAMES: &[&str] = &[
    "anyenum", "bit", "bool", "bpchar", "bytea", "cidr", "date", "float4", "float8", "inet", "int2", "int4",
    "int8", "interval", "macaddr", "macaddr8", "money", "numeric", "oid", "text", "time", "timestamp",
    "timestamptz", "timetz", "uuid", "varbit",
];

// `bpchar` is the only type whose sort order cannot be derived from the datum alone. A search with `<>` scans every
// entry.
static DEFAULT_BOUNDS_CLASS: ByteBoundsGistClass = ByteBoundsGistClass {
    encode: |value| btree_key(0, value),
    search_for_strategy: |value, strategy| {
        Ok((
            StringSearchKind::AtLeast,
            if strategy == DISTANCE_STRATEGY { btree_key(0, value)? } else { Vec::new() },
        ))
    },
    stores_original_values: true,
    distance: None,
    signature_gin_keys: None,
};
static INTEGER_CLASS: ByteBoundsGistClass =
    ByteBoundsGistClass { distance: Some(min_integer_distance), ..DEFAULT_BOUNDS_CLASS };
static FLOAT_CLASS: ByteBoundsGistClass =
    ByteBoundsGistClass { distance: Some(min_float_distance), ..DEFAULT_BOUNDS_CLASS };
static BPCHAR_CLASS: ByteBoundsGistClass =
    ByteBoundsGistClass { encode: |value| btree_key(types::BPCHAR, value), ..DEFAULT_BOUNDS_CLASS };

/// Returns the index key type of the operator class for the type `name`. The class for enums has no separate key type,
/// because the engine needs the index column to have the actual enum type.
fn key_type(name: &str) -> Option<&'static str> {
    Some(match name {
        "anyenum" => return None,
        "bool" => "gbtreekey2",
        "int2" => "gbtreekey4",
        "date" | "float4" | "int4" | "oid" => "gbtreekey8",
        "interval" | "uuid" => "gbtreekey32",
        "bit" | "bpchar" | "bytea" | "numeric" | "text" | "varbit" => "gbtreekey_var",
        _ => "gbtreekey16",
    })
}

fn define_objects(x: &mut ExtensionDefinition) {
    for name in ["gbtreekey2", "gbtreekey4", "gbtreekey8", "gbtreekey16", "gbtreekey32"] {
        x.placeholder_key_type(name);
    }
    x.placeholder_key_type("gbtreekey_var").storage = 'x';
    for &name in SUPPORTED_TYPE_NAMES {
        let short = match name {
            "anyenum" => "enum",
            "money" => "cash",
            "varbit" => "vbit",
            other => other,
        };
        let code = match name {
            "bpchar" => &BPCHAR_CLASS,
            "float4" | "float8" => &FLOAT_CLASS,
            "date" | "int2" | "int4" | "int8" | "interval" | "money" | "oid" => &INTEGER_CLASS,
            "time" | "timestamp" | "timestamptz" => &INTEGER_CLASS,
            _ => &DEFAULT_BOUNDS_CLASS,
        };
        let class = x.gist_class(&format!("gist_{short}_ops"), name, code);
        let left = if name == "cidr" { "inet" } else { name };
        (class.left_type, class.key_type) = (left, key_type(name));
        class.with_strategy_operators(&COMPARISON_OPERATORS).with_operators(&[(6, "<>", left)]);
    }
    let mut add = |short, name, result, code: ScalarFn| {
        x.function(&format!("{short}_dist({name}, {name}) {result}"), code)
            .operator_with_commutator("<->", "<->");
    };
    add("cash", "money", "money", |ctx, args| absolute_difference(ctx, "cash_mi", args));
    add("date", "date", "int4", |ctx, args| absolute_difference(ctx, "date_mi", args));
    add("float4", "float4", "float4", |ctx, args| absolute_difference(ctx, "float4mi", args));
    add("float8", "float8", "float8", |ctx, args| absolute_difference(ctx, "float8mi", args));
    add("int2", "int2", "int2", |ctx, args| absolute_difference(ctx, "int2mi", args));
    add("int4", "int4", "int4", |ctx, args| absolute_difference(ctx, "int4mi", args));
    add("int8", "int8", "int8", |ctx, args| absolute_difference(ctx, "int8mi", args));
    add("interval", "interval", "interval", |ctx, args| absolute_difference(ctx, "interval_mi", args));
    add("oid", "oid", "oid", scalar!(|a: &Datum, b: &Datum| Datum::Oid(a.as_oid()?.abs_diff(b.as_oid()?))));
    add("time", "time", "interval", |ctx, args| absolute_difference(ctx, "time_mi_time", args));
    add("ts", "timestamp", "interval", timestamp_distance);
    add("tstz", "timestamptz", "interval", timestamp_distance);
}

pub(crate) fn btree_key(type_oid: Oid, value: &Datum) -> PgResult<Vec<u8>> {
    let mut bytes = Vec::new();
    key::encode(type_oid, value, false, false, &mut bytes)?;
    Ok(bytes)
}

/// Decodes the big-endian number that follows the marker byte of a B-tree key.
fn key_to_integer(key: &[u8]) -> u128 {
    key.iter().skip(1).fold(0, |number, byte| number << 8 | u128::from(*byte))
}

/// Returns a lower bound on the distance between two integer keys. The bound is reduced by more than any rounding
/// error. Several entries may have distances that round to the same value, and a nearest-neighbor scan then finds all
/// of them before returning any.
fn min_integer_distance(low: &[u8], high: &[u8]) -> f64 {
    key_to_integer(high).saturating_sub(key_to_integer(low)) as f64 * (1.0 - 4.0 * f64::EPSILON)
}

/// Returns a lower bound on the distance between two float keys, allowing for single-precision rounding. It is 0 if
/// either key is NaN.
fn min_float_distance(low: &[u8], high: &[u8]) -> f64 {
    let float = |key| match key_to_integer(key) as u64 {
        bits if bits >> 63 == 1 => f64::from_bits(bits ^ (1 << 63)),
        bits => f64::from_bits(!bits),
    };
    ((float(high) - float(low)) * (1.0 - f64::from(f32::EPSILON))).max(0.0)
}

/// Subtracts the smaller argument from the greater, using the built-in function named by `subtraction`.
fn absolute_difference(ctx: &CallContext<'_>, subtraction: &str, args: &[Datum]) -> PgResult<Datum> {
    let mut args = args.to_vec();
    args.sort_by(|a, b| compare::cmp(0, b, a));
    call_built_in(ctx, subtraction, &args)
}

fn timestamp_distance(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let is_infinite = |value| matches!(value, &(Datum::Timestamp(us) | Datum::TimestampTz(us)) if us == i64::MIN || us == i64::MAX);
    if args.iter().any(is_infinite) {
        return Ok(Datum::Interval(Interval { months: i32::MAX, days: i32::MAX, usecs: i64::MAX }));
    }
    absolute_difference(ctx, "timestamp_mi", args)
}
