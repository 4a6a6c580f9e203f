//! Functions that reorder the items of an array's first dimension: its elements, or its sub-arrays.

use crate::args::{IntoDatum, arg, builtins};
use crate::limits::reserve_elements;
use crate::random::Prng;
use crate::{ArrayValue, CallContext, Datum, compare};
use redoubt_error::{PgError, PgResult, code};
use std::cmp::Ordering;

fn split_first_dimension(array: &ArrayValue) -> PgResult<Vec<&[Datum]>> {
    let Some(first) = array.dims.first().filter(|_| !array.elems.is_empty()) else { return Ok(Vec::new()) };
    crate::limits::reserve_for_datum(first.len as usize * size_of::<&[Datum]>())?;
    Ok(array.elems.chunks(array.elems.len() / first.len as usize).collect())
}

/// Builds an array whose first dimension consists of `items`. Its element type, lower bounds and other dimensions are
/// those of the array `like`.
fn array_from_items(items: &[&[Datum]], like: &ArrayValue) -> PgResult<ArrayValue> {
    let Some(first) = items.first() else { return Ok(ArrayValue::empty(like.elem_type)) };
    let (mut dims, mut elems) = (like.dims.clone(), Vec::new());
    dims[0].len = items.len() as i32;
    reserve_elements(&mut elems, items.len() * first.len())?;
    elems.extend(items.iter().copied().flatten().cloned());
    ArrayValue::with_dims(like.elem_type, &dims, elems)
}

fn reverse(array: &ArrayValue) -> PgResult<ArrayValue> {
    let mut items = split_first_dimension(array)?;
    items.reverse();
    array_from_items(&items, array)
}

/// Returns `count` randomly chosen items, or all items in random order if `count` is `None`. As in PostgreSQL,
/// `setseed` has no effect on the choice.
fn choose_randomly(array: &ArrayValue, count: Option<i32>) -> PgResult<ArrayValue> {
    let mut items = split_first_dimension(array)?;
    let all = items.len();
    let count =
        count.map_or(Ok(all), usize::try_from).ok().filter(|count| *count <= all).ok_or_else(|| {
            PgError::new(code::INVALID_PARAMETER_VALUE, format!("sample size must be between 0 and {all}"))
        })?;
    let mut prng = Prng::from_entropy();
    for at in 0..count {
        items.swap(at, at + prng.next_at_most((all - at - 1) as u64) as usize);
    }
    array_from_items(&items[..count], array)
}

fn shuffle(array: &ArrayValue) -> PgResult<ArrayValue> {
    choose_randomly(array, None)
}

fn sample(array: &ArrayValue, count: i32) -> PgResult<ArrayValue> {
    let mut chosen = choose_randomly(array, Some(count))?;
    if let Some(first) = chosen.dims.first_mut() {
        first.lower_bound = 1;
    }
    Ok(chosen)
}

fn sort(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let array: &ArrayValue = arg(args, 0)?;
    let descending = args.get(1).map_or(Ok(false), Datum::as_bool)?;
    let nulls_first = args.get(2).map_or(Ok(descending), Datum::as_bool)?;
    let mut items = split_first_dimension(array)?;
    if items.len() < 2 {
        return Ok(args[0].clone());
    }
    compare::check_ordered(array.elem_type, ctx.env)?;
    let order = ctx.value_order(array.elem_type)?;
    // A sub-array is never NULL itself, and NULL elements inside it sort as the greatest values.
    let nulls_first = if array.ndim() == 1 { nulls_first } else { descending };
    merge_sort(&mut items, &|a, b| {
        for (x, y) in a.iter().zip(b) {
            let (found, is_reversed) = match x.is_null() || y.is_null() {
                true => (x.is_null().cmp(&y.is_null()), nulls_first),
                false => (order.compare_with_env(ctx.env, x, y)?, descending),
            };
            if found.is_ne() {
                return Ok(if is_reversed { found.reverse() } else { found });
            }
        }
        Ok(Ordering::Equal)
    })?;
    array_from_items(&items, array).into_datum()
}

/// A merge sort with a fallible comparison. The standard library's sorts cannot stop on an error or a query cancel.
fn merge_sort<T: Copy>(items: &mut [T], compare: &impl Fn(T, T) -> PgResult<Ordering>) -> PgResult<()> {
    let middle = items.len() / 2;
    if middle == 0 {
        return Ok(());
    }
    merge_sort(&mut items[..middle], compare)?;
    merge_sort(&mut items[middle..], compare)?;
    let (left, mut right) = (smallvec::SmallVec::<T, 8>::from(&items[..middle]), middle);
    for (at, item) in left.into_iter().enumerate() {
        crate::interrupts::check()?;
        while right < items.len() && compare(items[right], item)?.is_lt() {
            items[at + right - middle] = items[right];
            right += 1;
        }
        items[at + right - middle] = item;
    }
    Ok(())
}

builtins! {
    "array_reverse" = reverse: 1;
    "array_sample" = sample: 2;
    "array_shuffle" = shuffle: 1;
    "array_sort" = sort;
    "array_sort_order" = sort;
    "array_sort_order_nulls_first" = sort;
}
