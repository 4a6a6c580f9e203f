//! Vectorised integer arithmetic and casts. If any row overflows or divides by zero, the caller falls back to the
//! scalar function.

use crate::evaluate::Column;
use crate::repr::{ArrowRepr, widen_to_int64};
use arrow::array::{Array, ArrayRef, AsArray, Int32Array, PrimitiveArray};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{ArrowPrimitiveType, Int16Type, Int32Type, Int64Type};
use redoubt_functions::{Datum, Oid};
use redoubt_plan::program::FastOp;
use std::sync::Arc;

pub(crate) fn apply_operator(op: FastOp, left: &Column, right: &Column) -> Option<Column> {
    match op {
        FastOp::Int4Add => match (left, right) {
            (Column::PerRow(ArrowRepr::Int2, array), Column::Constant(Datum::Int4(more))) => {
                add_constant(array.as_primitive::<Int16Type>(), *more)
            }
            (Column::PerRow(ArrowRepr::Int4, array), Column::Constant(Datum::Int4(more))) => {
                add_constant(array.as_primitive::<Int32Type>(), *more)
            }
            _ => int4_op(left, right, |left, right| Some(left.wrapping_add(right))),
        },
        FastOp::Int4Sub => int4_op(left, right, |left, right| Some(left.wrapping_sub(right))),
        FastOp::Int4Mul => int4_op(left, right, |left, right| Some(left.wrapping_mul(right))),
        FastOp::Int8Add => int8_op(left, right, i64::checked_add),
        FastOp::Int8Sub => int8_op(left, right, i64::checked_sub),
        FastOp::Int8Mul => int8_op(left, right, i64::checked_mul),
        _ => None,
    }
}

pub(crate) fn call_function(proc_oid: Oid, operands: &[Column]) -> Option<Column> {
    let zero = &Column::Constant(Datum::Int4(0));
    match (proc_oid, operands) {
        // smallint with integer
        (178 | 179, [left, right]) => apply_operator(FastOp::Int4Add, left, right),
        (182 | 183, [left, right]) => apply_operator(FastOp::Int4Sub, left, right),
        (170 | 171, [left, right]) => apply_operator(FastOp::Int4Mul, left, right),
        // `/` and `%`
        (154 | 172 | 173, [left, right]) => int4_op(left, right, i64::checked_div),
        (156, [left, right]) => int4_op(left, right, i64::checked_rem),
        (466 | 1277 | 1281, [left, right]) => int8_op(left, right, i64::checked_div),
        (945, [left, right]) => int8_op(left, right, i64::checked_rem),
        // casts
        (313 | 480, [value]) => apply_operator(FastOp::Int4Add, value, zero),
        (481 | 754, [value]) => apply_operator(FastOp::Int8Add, value, zero),
        _ => None,
    }
}

/// Adds a constant in 32-bit arithmetic, which fits twice as many values in a vector register as 64-bit arithmetic.
fn add_constant<T: ArrowPrimitiveType<Native: Into<i32>>>(
    array: &PrimitiveArray<T>,
    more: i32,
) -> Option<Column> {
    let values = array.values().iter().map(|value| (*value).into());
    let (least, greatest) = (i32::MIN.saturating_sub(more), i32::MAX.saturating_sub(more));
    let all_fit = values.clone().fold(true, |all, value: i32| all & (value >= least) & (value <= greatest));
    let sums = values.map(|value: i32| value.wrapping_add(more)).collect();
    all_fit.then(|| Column::PerRow(ArrowRepr::Int4, Arc::new(Int32Array::new(sums, array.nulls().cloned()))))
}

fn int4_op(left: &Column, right: &Column, compute: impl Fn(i64, i64) -> Option<i64>) -> Option<Column> {
    let narrow = move |left, right| i32::try_from(compute(left, right)?).ok();
    Some(Column::PerRow(ArrowRepr::Int4, map_pairs::<Int32Type>(left, right, narrow)?))
}

fn int8_op(left: &Column, right: &Column, compute: impl Fn(i64, i64) -> Option<i64>) -> Option<Column> {
    Some(Column::PerRow(ArrowRepr::Int8, map_pairs::<Int64Type>(left, right, compute)?))
}

fn map_pairs<T: ArrowPrimitiveType>(
    left: &Column,
    right: &Column,
    compute: impl Fn(i64, i64) -> Option<T::Native>,
) -> Option<ArrayRef> {
    let wide = |column: &Column| {
        Some(widen_to_int64(
            &column.clone().into_array(column.repr().filter(|repr| repr.is_integer())?, 1).ok()?,
        ))
    };
    let (left, right) = (wide(left)?, wide(right)?);
    let (lefts, rights, len): (&[i64], &[i64], _) =
        (left.values(), right.values(), left.len().max(right.len()));
    let results = match (lefts, rights) {
        (_, &[right]) => collect_branchless(lefts.iter().map(|left| compute(*left, right)), len),
        (&[left], _) => collect_branchless(rights.iter().map(|right| compute(left, *right)), len),
        _ => collect_branchless(lefts.iter().zip(rights).map(|(left, right)| compute(*left, *right)), len),
    };
    Some(Arc::new(PrimitiveArray::<T>::new(results?.into(), NullBuffer::union(left.nulls(), right.nulls()))))
}

/// Collects the results, or returns `None` if any is missing, without branching per element.
#[inline]
fn collect_branchless<T: Copy + Default>(
    results: impl Iterator<Item = Option<T>>,
    len: usize,
) -> Option<Vec<T>> {
    let (mut values, mut are_all) = (vec![T::default(); len], true);
    for (value, result) in values.iter_mut().zip(results) {
        are_all &= result.is_some();
        *value = result.unwrap_or_default();
    }
    are_all.then_some(values)
}
