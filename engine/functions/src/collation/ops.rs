//! String comparisons under the call's collation. The const parameter `T` is the string type's OID, needed because
//! comparisons of `char(n)` ignore trailing spaces.

use super::{INDETERMINATE_COLLATION_OID, ordering_collator};
use crate::args::{arg, builtins};
use crate::types::{BPCHAR, NAME, TEXT, UNKNOWN};
use crate::{CallContext, Datum, Oid, RegKind};
use redoubt_error::{PgError, PgResult, code};
use std::cmp::Ordering;

/// GREATEST under the call's collation.
///
/// # Errors
/// Fails if the collation cannot be determined or looked up.
pub fn greatest(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    greatest_or_least(ctx, args, Ordering::Greater)
}

/// LEAST under the call's collation.
///
/// # Errors
/// Fails if the collation cannot be determined or looked up.
pub fn least(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    greatest_or_least(ctx, args, Ordering::Less)
}

/// Returns the collated form of the argument (its strings replaced by sort keys) under the call's collation.
///
/// # Errors
/// Fails if the collation cannot be determined or looked up.
pub fn to_sort_key_form(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(ctx
        .value_order(ctx.result_type)?
        .replace_with_sort_keys(Some(ctx.env), arg(args, 0)?, &|field| ordering_collator(ctx.env, field))?
        .into_owned())
}

fn greatest_or_least(ctx: &CallContext<'_>, args: &[Datum], better: Ordering) -> PgResult<Datum> {
    let (order, mut best) = (ctx.value_order(ctx.result_type)?, &Datum::Null);
    for value in args.iter().filter(|value| !value.is_null()) {
        if best.is_null() || order.compare_with_env(ctx.env, value, best)? == better {
            best = value;
        }
    }
    Ok(best.clone())
}

fn eq<const T: Oid>(ctx: &CallContext<'_>, a: &Datum, b: &Datum) -> PgResult<bool> {
    ctx.value_order_for_equality(T)?.equal_with_env(ctx.env, a, b)
}

fn ne<const T: Oid>(ctx: &CallContext<'_>, a: &Datum, b: &Datum) -> PgResult<bool> {
    Ok(!eq::<T>(ctx, a, b)?)
}

fn lt<const T: Oid>(ctx: &CallContext<'_>, a: &Datum, b: &Datum) -> PgResult<bool> {
    Ok(ctx.value_order(T)?.compare(a, b).is_lt())
}

fn gt<const T: Oid>(ctx: &CallContext<'_>, a: &Datum, b: &Datum) -> PgResult<bool> {
    lt::<T>(ctx, b, a)
}

fn le<const T: Oid>(ctx: &CallContext<'_>, a: &Datum, b: &Datum) -> PgResult<bool> {
    Ok(!lt::<T>(ctx, b, a)?)
}

fn ge<const T: Oid>(ctx: &CallContext<'_>, a: &Datum, b: &Datum) -> PgResult<bool> {
    Ok(!lt::<T>(ctx, a, b)?)
}

fn cmp<const T: Oid>(ctx: &CallContext<'_>, a: &str, b: &str) -> PgResult<i32> {
    let order = ctx.value_order(T)?;
    let (a, b) = (order.strip_padding(a), order.strip_padding(b));
    Ok(match order.collator {
        Some(collator) => collator.compare(a, b) as i32,
        None if T == NAME => crate::text::ops::name_cmp(a, b),
        None => crate::text::ops::text_cmp(a, b),
    })
}

/// Returns the larger value. If the two are equal, returns the first for `char(n)` and the second for `text`.
fn larger<const T: Oid>(ctx: &CallContext<'_>, a: &Datum, b: &Datum) -> PgResult<Datum> {
    let order = ctx.value_order(T)?.compare(a, b);
    Ok(if order.is_gt() || order.is_eq() && T == BPCHAR { a.clone() } else { b.clone() })
}

fn smaller<const T: Oid>(ctx: &CallContext<'_>, a: &Datum, b: &Datum) -> PgResult<Datum> {
    let order = ctx.value_order(T)?.compare(a, b);
    Ok(if order.is_lt() || order.is_eq() && T == BPCHAR { a.clone() } else { b.clone() })
}

fn collation_for(ctx: &CallContext<'_>, _: &[Datum]) -> PgResult<Datum> {
    match (ctx.collation, ctx.arg_type(0)?) {
        (INDETERMINATE_COLLATION_OID, _) | (0, UNKNOWN) => Ok(Datum::Null),
        (0, other) => {
            let message = format!("collations are not supported by type {}", ctx.env.type_name(other, -1)?);
            Err(PgError::new(code::DATATYPE_MISMATCH, message))
        }
        (oid, _) => Ok(ctx.env.reg_name(RegKind::Collation, oid)?.map_or(Datum::Null, Datum::text)),
    }
}

builtins! {
    "pg_collation_for" = collation_for;
    "texteq" = eq::<TEXT>: (ctx, 2);
    "textne" = ne::<TEXT>: (ctx, 2);
    "text_lt" = lt::<TEXT>: (ctx, 2);
    "text_le" = le::<TEXT>: (ctx, 2);
    "text_gt" = gt::<TEXT>: (ctx, 2);
    "text_ge" = ge::<TEXT>: (ctx, 2);
    "bttextcmp" = cmp::<TEXT>: (ctx, 2);
    "text_larger" = larger::<TEXT>: (ctx, 2);
    "text_smaller" = smaller::<TEXT>: (ctx, 2);
    "nameeq" = eq::<TEXT>: (ctx, 2);
    "namene" = ne::<TEXT>: (ctx, 2);
    "namelt" = lt::<TEXT>: (ctx, 2);
    "namele" = le::<TEXT>: (ctx, 2);
    "namegt" = gt::<TEXT>: (ctx, 2);
    "namege" = ge::<TEXT>: (ctx, 2);
    "btnamecmp" = cmp::<NAME>: (ctx, 2);
    "nameeqtext" = eq::<TEXT>: (ctx, 2);
    "namenetext" = ne::<TEXT>: (ctx, 2);
    "namelttext" = lt::<TEXT>: (ctx, 2);
    "nameletext" = le::<TEXT>: (ctx, 2);
    "namegttext" = gt::<TEXT>: (ctx, 2);
    "namegetext" = ge::<TEXT>: (ctx, 2);
    "btnametextcmp" = cmp::<TEXT>: (ctx, 2);
    "texteqname" = eq::<TEXT>: (ctx, 2);
    "textnename" = ne::<TEXT>: (ctx, 2);
    "textltname" = lt::<TEXT>: (ctx, 2);
    "textlename" = le::<TEXT>: (ctx, 2);
    "textgtname" = gt::<TEXT>: (ctx, 2);
    "textgename" = ge::<TEXT>: (ctx, 2);
    "bttextnamecmp" = cmp::<TEXT>: (ctx, 2);
    "bpchareq" = eq::<BPCHAR>: (ctx, 2);
    "bpcharne" = ne::<BPCHAR>: (ctx, 2);
    "bpcharlt" = lt::<BPCHAR>: (ctx, 2);
    "bpcharle" = le::<BPCHAR>: (ctx, 2);
    "bpchargt" = gt::<BPCHAR>: (ctx, 2);
    "bpcharge" = ge::<BPCHAR>: (ctx, 2);
    "bpcharcmp" = cmp::<BPCHAR>: (ctx, 2);
    "bpchar_larger" = larger::<BPCHAR>: (ctx, 2);
    "bpchar_smaller" = smaller::<BPCHAR>: (ctx, 2);
}
