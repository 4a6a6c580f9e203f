//! Arrays: comparison, containment, search and replacement, conversion from and to text.

use crate::args::{arg, builtins};
use crate::collation::search::substring_search_collator;
use crate::collation::{Collator, ValueOrder};
use crate::limits::{push_text, reserve_elements};
use crate::text::ops::value_text;
use crate::{ArrayValue, CallContext, Datum, Env, compare, types};
use redoubt_error::{PgError, PgResult, code};
use std::cmp::Ordering;
use std::sync::Arc;

/// Tests two arrays for equality. Unlike [`compare_arrays`], this works for element types that have no ordering.
fn equal(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<bool> {
    let (a, b): (&ArrayValue, &ArrayValue) = (arg(args, 0)?, arg(args, 1)?);
    check_same_type(a, b, "cannot compare arrays of different element types")?;
    compare::check_equality(a.elem_type, ctx.env)?;
    ctx.value_order_for_equality(types::ANYARRAY)?.equal_with_env(ctx.env, &args[0], &args[1])
}

fn array_eq(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    equal(ctx, args).map(Datum::Bool)
}

fn array_ne(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    equal(ctx, args).map(|equal| Datum::Bool(!equal))
}

/// Compares two arrays of the same element type, as [`compare::cmp`] does.
fn compare_arrays(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Ordering> {
    let (a, b): (&ArrayValue, &ArrayValue) = (arg(args, 0)?, arg(args, 1)?);
    check_same_type(a, b, "cannot compare arrays of different element types")?;
    compare::check_ordered(a.elem_type, ctx.env)?;
    ctx.value_order(types::ANYARRAY)?.compare_with_env(ctx.env, &args[0], &args[1])
}

fn check_same_type(a: &ArrayValue, b: &ArrayValue, message: &str) -> PgResult<()> {
    if a.elem_type != b.elem_type {
        return Err(PgError::new(code::DATATYPE_MISMATCH, message));
    }
    Ok(())
}

macro_rules! comparisons {
    ($($name:ident = $test:expr;)*) => {$(
        fn $name(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
            compare_arrays(ctx, args).map($test)
        }
    )*};
}

comparisons! {
    array_lt = |order| Datum::Bool(order.is_lt());
    array_le = |order| Datum::Bool(order.is_le());
    array_gt = |order| Datum::Bool(order.is_gt());
    array_ge = |order| Datum::Bool(order.is_ge());
    array_cmp = |order| Datum::Int4(order as i32);
}

fn array_larger(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(args[usize::from(compare_arrays(ctx, args)?.is_le())].clone())
}

fn array_smaller(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    Ok(args[usize::from(compare_arrays(ctx, args)?.is_ge())].clone())
}

/// Whether every element of `b` occurs in `a`. NULLs match nothing.
fn contains_all(ctx: &CallContext<'_>, a: &ArrayValue, b: &ArrayValue) -> PgResult<bool> {
    let occurs = membership_test(ctx, a, b)?;
    crate::interrupts::all_interruptibly(&b.elems, |wanted| occurs(wanted))
}

/// Returns a predicate that tests whether an element of `b` occurs in `a`.
fn membership_test<'a>(
    ctx: &CallContext<'a>,
    a: &'a ArrayValue,
    b: &ArrayValue,
) -> PgResult<impl Fn(&Datum) -> PgResult<bool> + use<'a>> {
    /// When searching one array for the elements of another, it pays to sort the searched array and use binary search
    /// if both have at least this many elements.
    const MIN_ELEMENTS_TO_SORT: usize = 32;
    /// Array elements are sorted in batches of this many, because sorting more at once would delay a query cancel.
    const SORT_RUN_ELEMENTS: usize = 100_000;
    check_same_type(a, b, "cannot compare arrays of different element types")?;
    compare::check_equality(a.elem_type, ctx.env)?;
    let equality = ctx.value_order_for_equality(a.elem_type)?;
    let is_flat = |elem: &Datum| !matches!(elem, Datum::Record(_) | Datum::Array(_));
    let is_long = a.elems.len().min(b.elems.len()) >= MIN_ELEMENTS_TO_SORT;
    let is_sortable =
        is_long && a.elems.iter().all(is_flat) && compare::check_ordered(a.elem_type, ctx.env).is_ok();
    let mut sorted = is_sortable.then(|| Vec::from_iter(a.elems.iter().filter(|elem| !elem.is_null())));
    for run in sorted.iter_mut().flat_map(|all| all.chunks_mut(SORT_RUN_ELEMENTS)) {
        crate::interrupts::check()?;
        run.sort_unstable_by(|x, y| equality.compare(x, y));
    }
    let env = ctx.env;
    Ok(move |wanted: &Datum| match &sorted {
        _ if wanted.is_null() => Ok(false),
        Some(sorted) => Ok(sorted
            .chunks(SORT_RUN_ELEMENTS)
            .any(|run| run.binary_search_by(|elem| equality.compare(elem, wanted)).is_ok())),
        None => matching_positions(env, equality, a, wanted).next().transpose().map(|found| found.is_some()),
    })
}

fn contains(ctx: &CallContext<'_>, a: &ArrayValue, b: &ArrayValue) -> PgResult<bool> {
    contains_all(ctx, a, b)
}

fn contained(ctx: &CallContext<'_>, a: &ArrayValue, b: &ArrayValue) -> PgResult<bool> {
    contains_all(ctx, b, a)
}

fn overlap(ctx: &CallContext<'_>, a: &ArrayValue, b: &ArrayValue) -> PgResult<bool> {
    let occurs = membership_test(ctx, a, b)?;
    crate::interrupts::any_interruptibly(&b.elems, |wanted| occurs(wanted))
}

/// Returns the zero-based positions of the elements that equal a value. NULL equals NULL.
fn matching_positions<'a>(
    env: &'a dyn Env,
    equality: ValueOrder,
    array: &'a ArrayValue,
    wanted: &'a Datum,
) -> impl Iterator<Item = PgResult<usize>> + 'a {
    let place = move |(at, elem)| {
        equality.equal_with_env(env, elem, wanted).map(|equal| equal.then_some(at)).transpose()
    };
    array.elems.iter().enumerate().filter_map(place)
}

fn check_at_most_one_dimension(ctx: &CallContext<'_>, array: &ArrayValue) -> PgResult<()> {
    if array.ndim() > 1 {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "searching for elements in multidimensional arrays is not supported",
        ));
    }
    compare::check_equality(array.elem_type, ctx.env)
}

fn position(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(array) = arg::<Option<&ArrayValue>>(args, 0)? else { return Ok(Datum::Null) };
    check_at_most_one_dimension(ctx, array)?;
    let wanted: &Datum = arg(args, 1)?;
    if array.dims.is_empty() || (wanted.is_null() && !array.has_nulls()) {
        return Ok(Datum::Null);
    }
    let from = match args.get(2) {
        Some(Datum::Null) => {
            return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, "initial position must not be null"));
        }
        Some(from) => Some(from.as_int4()?),
        None => None,
    };
    for at in matching_positions(ctx.env, ctx.value_order_for_equality(array.elem_type)?, array, wanted) {
        let subscript = array.dims[0].lower_bound + at? as i32;
        if from.is_none_or(|from| subscript >= from) {
            return Ok(Datum::Int4(subscript));
        }
    }
    Ok(Datum::Null)
}

fn positions(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(array) = arg::<Option<&ArrayValue>>(args, 0)? else { return Ok(Datum::Null) };
    check_at_most_one_dimension(ctx, array)?;
    let found =
        matching_positions(ctx.env, ctx.value_order_for_equality(array.elem_type)?, array, arg(args, 1)?)
            .map(|at| Ok(Datum::Int4(array.dims[0].lower_bound + at? as i32)))
            .collect::<PgResult<_>>()?;
    Ok(Datum::Array(ArrayValue::from_elems(types::INT4, found).into()))
}

fn remove(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(array) = arg::<Option<&Arc<ArrayValue>>>(args, 0)? else { return Ok(Datum::Null) };
    let wanted: &Datum = arg(args, 1)?;
    if array.dims.is_empty() {
        return Ok(args[0].clone());
    }
    if array.ndim() > 1 {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "removing elements from multidimensional arrays is not supported",
        ));
    }
    compare::check_equality(array.elem_type, ctx.env)?;
    let equality = ctx.value_order_for_equality(array.elem_type)?;
    let mut kept = Vec::new();
    for elem in &array.elems {
        if !equality.equal_with_env(ctx.env, elem, wanted)? {
            kept.push(elem.clone());
        }
    }
    let lower = array.dims[0].lower_bound;
    Ok(Datum::Array(ArrayValue::with_lower_bound(array.elem_type, kept, lower).into()))
}

fn replace(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(array) = arg::<Option<&Arc<ArrayValue>>>(args, 0)? else { return Ok(Datum::Null) };
    let (wanted, replacement): (&Datum, &Datum) = (arg(args, 1)?, arg(args, 2)?);
    compare::check_equality(array.elem_type, ctx.env)?;
    let equality = ctx.value_order_for_equality(array.elem_type)?;
    let mut result = ArrayValue::clone(array);
    for elem in &mut result.elems {
        if equality.equal_with_env(ctx.env, elem, wanted)? {
            *elem = replacement.clone();
        }
    }
    Ok(Datum::Array(result.into()))
}

/// `width_bucket(operand, thresholds)`: how many thresholds are not greater than the operand.
fn width_bucket(ctx: &CallContext<'_>, operand: &Datum, thresholds: &ArrayValue) -> PgResult<i32> {
    if thresholds.ndim() > 1 {
        return Err(PgError::new(code::ARRAY_SUBSCRIPT_ERROR, "thresholds must be one-dimensional array"));
    }
    if thresholds.has_nulls() {
        return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, "thresholds array must not contain NULLs"));
    }
    compare::check_ordered(thresholds.elem_type, ctx.env)?;
    let order = ctx.value_order(thresholds.elem_type)?;
    let not_greater = |bound: &Datum| order.compare(operand, bound).is_ge();
    Ok(thresholds.elems.partition_point(not_greater) as i32)
}

/// `array_to_string`: NULL elements are skipped, or shown as the third argument.
fn array_to_string(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (Some(array), Some(separator)) =
        (arg::<Option<&ArrayValue>>(args, 0)?, arg::<Option<&str>>(args, 1)?)
    else {
        return Ok(Datum::Null);
    };
    let null_text = if args.len() > 2 { arg::<Option<&str>>(args, 2)? } else { None };
    let mut out = String::new();
    let mut first = true;
    for elem in &array.elems {
        let text = match (elem.is_null(), null_text) {
            (true, None) => continue,
            (true, Some(null_text)) => null_text.into(),
            (false, _) => value_text(ctx, elem, array.elem_type)?,
        };
        if !first {
            push_text(&mut out, separator)?;
        }
        first = false;
        push_text(&mut out, &text)?;
    }
    Ok(Datum::text(out))
}

/// Splits a text into fields at each separator. A NULL separator splits it into characters, and an empty one does not
/// split it. Fields equal to `null_text` become NULL.
pub(crate) fn split_text(
    text: &str,
    separator: Option<&str>,
    null_text: Option<&str>,
    collator: Option<&Collator>,
) -> PgResult<Vec<Datum>> {
    let equal = |a: &str, b: &str| collator.map_or(a == b, |collator| collator.compare(a, b).is_eq());
    let field = |part: &str| {
        if null_text.is_some_and(|null| equal(part, null)) { Datum::Null } else { Datum::text(part) }
    };
    let mut fields = Vec::new();
    match separator {
        None => {
            reserve_elements(&mut fields, text.chars().count())?;
            fields.extend(text.chars().map(|c| field(c.encode_utf8(&mut [0; 4]))));
        }
        _ if text.is_empty() => {}
        Some("") => fields.push(field(text)),
        Some(separator) if let Some(collator) = collator => {
            fields.extend(collator.split(text, separator)?.into_iter().map(field))
        }
        Some(separator) => {
            reserve_elements(&mut fields, text.split(separator).count())?;
            fields.extend(text.split(separator).map(field));
        }
    }
    Ok(fields)
}

fn string_to_array(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let collator = substring_search_collator(ctx, "substring searches")?;
    let Some(text) = arg::<Option<&str>>(args, 0)? else { return Ok(Datum::Null) };
    let null_text = if args.len() > 2 { arg::<Option<&str>>(args, 2)? } else { None };
    let elems = split_text(text, arg::<Option<&str>>(args, 1)?, null_text, collator)?;
    Ok(Datum::Array(ArrayValue::from_elems(types::TEXT, elems).into()))
}

builtins! {
    "array_eq" = array_eq;
    "array_ne" = array_ne;
    "array_lt" = array_lt;
    "array_le" = array_le;
    "array_gt" = array_gt;
    "array_ge" = array_ge;
    "btarraycmp" = array_cmp;
    "array_larger" = array_larger;
    "array_smaller" = array_smaller;
    "arraycontains" = contains: (ctx, 2);
    "arraycontained" = contained: (ctx, 2);
    "arrayoverlap" = overlap: (ctx, 2);
    "array_position" = position;
    "array_position_start" = position;
    "array_positions" = positions;
    "array_remove" = remove;
    "array_replace" = replace;
    "width_bucket_array" = width_bucket: (ctx, 2);
    "array_to_text" = array_to_string;
    "array_to_text_null" = array_to_string;
    "text_to_array" = string_to_array;
    "text_to_array_null" = string_to_array;
}
