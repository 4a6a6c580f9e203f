//! Vectorised operators, for cases where Arrow's kernels agree with PostgreSQL or a custom loop is much faster than one
//! call per row. Everything else is computed by the row executor's functions.

use crate::evaluate::Column;
use crate::repr::{ArrowRepr, repeat_value, widen_to_int64};
use crate::time_kernels::DAY_US;
use crate::{
    array_kernels, integer_kernels, jsonb_kernels, numeric_kernels, steps, text_kernels, time_kernels,
};
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Datum as ArrowDatum, Float64Array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::kernels::cmp;
use arrow::error::ArrowError;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Oid, compare};
use redoubt_plan::program::{Comparison, FastOp};
use std::cmp::Ordering;
use std::sync::Arc;

/// An operand in the form that Arrow's kernels take: an array, or one value for all rows.
struct Operand {
    array: ArrayRef,
    is_scalar: bool,
}

impl ArrowDatum for Operand {
    fn get(&self) -> (&dyn Array, bool) {
        (&*self.array, self.is_scalar)
    }
}

/// Applies a strict binary operator to operands of `rows` rows each.
pub(crate) fn apply_operator(op: FastOp, left: &Column, right: &Column, rows: usize) -> PgResult<Column> {
    if let (Column::Constant(left), Column::Constant(right)) = (left, right) {
        return Ok(Column::Constant(redoubt_exec::apply_fast(op, left, right)?));
    }
    let is_null = |column: &Column| matches!(column, Column::Constant(Datum::Null));
    if is_null(left) || is_null(right) {
        return Ok(Column::Constant(Datum::Null));
    }
    match op {
        FastOp::Int(comparison)
            if left.repr() == Some(ArrowRepr::Int4) && right.repr() == Some(ArrowRepr::Int4) =>
        {
            compare_natively(op, comparison, ArrowRepr::Int4, left, right, rows)
        }
        FastOp::Int(comparison) => match (as_int64_operand(left)?, as_int64_operand(right)?) {
            (Some(left), Some(right)) => arrow_compare(comparison, &left, &right),
            _ => apply_row_by_row(op, left, right, rows),
        },
        FastOp::Text(comparison) => compare_natively(op, comparison, ArrowRepr::Text, left, right, rows),
        FastOp::Oid(comparison) => compare_natively(op, comparison, ArrowRepr::Oid, left, right, rows),
        FastOp::Date(comparison) => compare_natively(op, comparison, ArrowRepr::Date, left, right, rows),
        FastOp::Bool(comparison) => compare_natively(op, comparison, ArrowRepr::Bool, left, right, rows),
        FastOp::Timestamp(comparison) => {
            let repr = if left.repr() == Some(ArrowRepr::Timestamp) {
                ArrowRepr::Timestamp
            } else {
                ArrowRepr::TimestampTz
            };
            compare_natively(op, comparison, repr, left, right, rows)
        }
        FastOp::Float(comparison) => compare_floats(comparison, left, right, rows).map_or_else(
            || apply_row_by_row(op, left, right, rows),
            |array| Ok(Column::PerRow(ArrowRepr::Bool, array)),
        ),
        _ => integer_kernels::apply_operator(op, left, right)
            .map_or_else(|| apply_row_by_row(op, left, right, rows), Ok),
    }
}

/// Evaluates a function call with a kernel. Returns `None` if there is no kernel, or if a row needs the scalar function
/// to handle it (overflow, division by zero).
pub(crate) fn call_function(proc_oid: Oid, operands: &[Column], rows: usize) -> PgResult<Option<Column>> {
    Ok(match (proc_oid, operands) {
        _ if operands.iter().all(|operand| matches!(operand, Column::Constant(_))) => None,
        (216..=219, _) => float_arithmetic(proc_oid, operands, rows),
        // A date compared with a timestamp at midnight, which is what adding an interval to a date returns.
        (2338..=2343, [dates, Column::Constant(Datum::Timestamp(time_us))]) if time_us % DAY_US == 0 => {
            let date = Column::Constant(Datum::Date((time_us / DAY_US) as i32));
            comparison_for_function(proc_oid)
                .map(|comparison| apply_operator(FastOp::Date(comparison), dates, &date, rows))
                .transpose()?
        }
        (3508..=3513, [left, right]) if left.repr() == right.repr() => comparison_for_function(proc_oid)
            .map(|comparison| {
                compare_natively(FastOp::Int(comparison), comparison, ArrowRepr::Enum, left, right, rows)
            })
            .transpose()?,
        _ => numeric_kernels::try_call_kernel(proc_oid, operands, rows)
            .or_else(|| text_kernels::call_function(proc_oid, operands))
            .or_else(|| jsonb_kernels::call_function(proc_oid, operands))
            .or_else(|| array_kernels::call_function(proc_oid, operands))
            .or_else(|| time_kernels::call_function(proc_oid, operands))
            .or_else(|| integer_kernels::call_function(proc_oid, operands)),
    })
}

/// Evaluates `x op ANY (constants)` or `ALL` for a short list without NULLs, as one comparison per element.
pub(crate) fn scalar_array_op(
    proc_oid: Oid,
    is_any: bool,
    operands: &[Column],
    rows: usize,
) -> PgResult<Option<Column>> {
    const MAX_ARRAY_ELEMENTS: usize = 12;
    let (Some(op), [values @ Column::PerRow(_, array), Column::Constant(Datum::Array(list))]) =
        (FastOp::for_function_oid(proc_oid), operands)
    else {
        return Ok(None);
    };
    // String ordering depends on the database's locale.
    let is_collated = matches!(op, FastOp::Text(how) if !matches!(how, Comparison::Eq | Comparison::Ne));
    if is_collated || list.elems.len() > MAX_ARRAY_ELEMENTS || list.elems.iter().any(Datum::is_null) {
        return Ok(None);
    }
    let mut all: Option<BooleanBuffer> = None;
    for element in list.elems.iter() {
        let truths = apply_operator(op, values, &Column::Constant(element.clone()), rows)?
            .into_array(ArrowRepr::Bool, rows)?;
        let bits = truths.as_boolean().values();
        all = Some(all.map_or_else(|| bits.clone(), |all| if is_any { &all | bits } else { &all & bits }));
    }
    Ok(all.map(|bits| {
        Column::PerRow(ArrowRepr::Bool, Arc::new(BooleanArray::new(bits, array.nulls().cloned())))
    }))
}

pub(crate) fn null_test(column: &Column, negated: bool) -> Column {
    match column {
        Column::Constant(datum) => Column::Constant(Datum::Bool(datum.is_null() != negated)),
        Column::PerRow(_, array) => array.nulls().map_or(Column::Constant(Datum::Bool(negated)), |nulls| {
            let bits = if negated { nulls.inner().clone() } else { !nulls.inner() };
            Column::PerRow(ArrowRepr::Bool, Arc::new(BooleanArray::from(bits)))
        }),
    }
}

/// Returns the comparison that a built-in function performs, if it compares `char(n)`, `numeric` or enum values, or a
/// date with a timestamp.
pub(crate) fn comparison_for_function(proc_oid: Oid) -> Option<Comparison> {
    Some(match proc_oid {
        1048 | 1718 | 2340 | 3508 => Comparison::Eq,
        1053 | 1719 | 2343 | 3509 => Comparison::Ne,
        1049 | 1722 | 2338 | 3510 => Comparison::Lt,
        1050 | 1723 | 2339 | 3512 => Comparison::Le,
        1051 | 1720 | 2341 | 3511 => Comparison::Gt,
        1052 | 1721 | 2342 | 3513 => Comparison::Ge,
        _ => return None,
    })
}

#[inline]
pub(crate) fn satisfies(comparison: Comparison, order: Ordering) -> bool {
    match comparison {
        Comparison::Eq => order.is_eq(),
        Comparison::Ne => order.is_ne(),
        Comparison::Lt => order.is_lt(),
        Comparison::Le => order.is_le(),
        Comparison::Gt => order.is_gt(),
        Comparison::Ge => order.is_ge(),
    }
}

fn float_arithmetic(proc_oid: Oid, operands: &[Column], rows: usize) -> Option<Column> {
    const FLOAT8_MUL_OID: Oid = 216;
    const FLOAT8_DIV_OID: Oid = 217;
    const FLOAT8_PL_OID: Oid = 218;
    const FLOAT8_MI_OID: Oid = 219;
    let ordinary = |value: f64, left: f64, right: f64| {
        value.is_finite() || left.is_infinite() || right.is_infinite() || value.is_nan()
    };
    let compute: fn(f64, f64) -> f64 = match proc_oid {
        FLOAT8_MUL_OID => |left, right| left * right,
        FLOAT8_DIV_OID => |left, right| left / right,
        FLOAT8_PL_OID => |left, right| left + right,
        FLOAT8_MI_OID => |left, right| left - right,
        _ => return None,
    };
    let scales = matches!(proc_oid, FLOAT8_MUL_OID | FLOAT8_DIV_OID);
    let (left, right) = (as_float8_operand(&operands[0])?, as_float8_operand(&operands[1])?);
    let mut values = Vec::with_capacity(rows);
    for row in 0..rows {
        values.push(match (left.get(row), right.get(row)) {
            (Some(left), Some(right)) => {
                let value = compute(left, right);
                let underflow = scales && value == 0.0 && left != 0.0;
                if !ordinary(value, left, right) || underflow || (proc_oid == FLOAT8_DIV_OID && right == 0.0)
                {
                    return None;
                }
                Some(value)
            }
            _ => None,
        });
    }
    Some(Column::PerRow(ArrowRepr::Float8, Arc::new(Float64Array::from(values))))
}

fn to_operand(column: &Column, repr: ArrowRepr) -> PgResult<Operand> {
    Ok(match column {
        Column::Constant(datum) => Operand { array: repeat_value(repr, datum, 1)?, is_scalar: true },
        Column::PerRow(_, array) => Operand { array: array.clone(), is_scalar: false },
    })
}

/// Widens an operand to 64-bit integers. Returns `None` if it is not of an integer type.
fn as_int64_operand(column: &Column) -> PgResult<Option<Operand>> {
    let repr = match column.repr() {
        Some(repr @ (ArrowRepr::Int2 | ArrowRepr::Int4 | ArrowRepr::Int8)) => repr,
        _ => return Ok(None),
    };
    let mut operand = to_operand(column, repr)?;
    if repr != ArrowRepr::Int8 {
        operand.array = Arc::new(widen_to_int64(&operand.array));
    }
    Ok(Some(operand))
}

/// Compares two operands with Arrow's kernels if both have layout `repr`, which Arrow must order as PostgreSQL does.
fn compare_natively(
    op: FastOp,
    comparison: Comparison,
    repr: ArrowRepr,
    left: &Column,
    right: &Column,
    rows: usize,
) -> PgResult<Column> {
    if left.repr() != Some(repr) || right.repr() != Some(repr) {
        return apply_row_by_row(op, left, right, rows);
    }
    arrow_compare(comparison, &to_operand(left, repr)?, &to_operand(right, repr)?)
}

fn arrow_compare(comparison: Comparison, left: &Operand, right: &Operand) -> PgResult<Column> {
    let result = match comparison {
        Comparison::Eq => cmp::eq(left, right),
        Comparison::Ne => cmp::neq(left, right),
        Comparison::Lt => cmp::lt(left, right),
        Comparison::Le => cmp::lt_eq(left, right),
        Comparison::Gt => cmp::gt(left, right),
        Comparison::Ge => cmp::gt_eq(left, right),
    };
    Ok(Column::PerRow(ArrowRepr::Bool, Arc::new(result.map_err(arrow_error)?)))
}

enum Float8Operand<'a> {
    Constant(f64),
    PerRow(&'a Float64Array),
}

impl Float8Operand<'_> {
    #[inline]
    fn get(&self, row: usize) -> Option<f64> {
        match self {
            Float8Operand::Constant(value) => Some(*value),
            Float8Operand::PerRow(array) => array.is_valid(row).then(|| array.value(row)),
        }
    }
}

fn as_float8_operand(column: &Column) -> Option<Float8Operand<'_>> {
    match column {
        Column::Constant(Datum::Float8(value)) => Some(Float8Operand::Constant(*value)),
        Column::PerRow(ArrowRepr::Float8, array) => array.as_any().downcast_ref().map(Float8Operand::PerRow),
        _ => None,
    }
}

/// Compares floats with PostgreSQL's semantics. Arrow would distinguish -0 from +0.
fn compare_floats(comparison: Comparison, left: &Column, right: &Column, rows: usize) -> Option<ArrayRef> {
    let (left, right) = (as_float8_operand(left)?, as_float8_operand(right)?);
    let holds = |left: f64, right: f64| satisfies(comparison, compare::cmp_float(left, right));
    let values: BooleanArray = (0..rows).map(|row| Some(holds(left.get(row)?, right.get(row)?))).collect();
    Some(Arc::new(values))
}

/// Applies an operator one row at a time, using the row executor's code.
fn apply_row_by_row(op: FastOp, left: &Column, right: &Column, rows: usize) -> PgResult<Column> {
    let repr = match op {
        FastOp::Int4Add | FastOp::Int4Sub | FastOp::Int4Mul => ArrowRepr::Int4,
        FastOp::Int8Add | FastOp::Int8Sub | FastOp::Int8Mul => ArrowRepr::Int8,
        _ => ArrowRepr::Bool,
    };
    steps::compute_row_by_row(repr, &[left.clone(), right.clone()], rows, |pair| {
        redoubt_exec::apply_fast(op, &pair[0], &pair[1])
    })
}

fn arrow_error(error: ArrowError) -> PgError {
    PgError::internal(format!("Arrow: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repr::{ColumnBuilder, ColumnReader};
    use std::slice;

    fn make_column(repr: ArrowRepr, values: &[Datum]) -> Column {
        let mut builder = ColumnBuilder::new(repr, values.len());
        values.iter().for_each(|value| builder.push(value).unwrap());
        Column::PerRow(repr, builder.finish())
    }

    fn value_at(column: &Column, row: usize) -> Datum {
        match column {
            Column::Constant(datum) => datum.clone(),
            Column::PerRow(repr, array) => ColumnReader::new(*repr, array).get(row).unwrap(),
        }
    }

    fn sample_values(repr: ArrowRepr) -> Vec<Datum> {
        let mut values = match repr {
            ArrowRepr::Bool => [false, true].map(Datum::Bool).to_vec(),
            ArrowRepr::Int2 => [i16::MIN, -1, 0, 7, i16::MAX].map(Datum::Int2).to_vec(),
            ArrowRepr::Int4 => [i32::MIN, -1, 0, 7, 65_536, i32::MAX].map(Datum::Int4).to_vec(),
            ArrowRepr::Int8 => [i64::MIN, -1, 0, 7, 1 << 40, i64::MAX].map(Datum::Int8).to_vec(),
            ArrowRepr::Float8 => {
                [f64::NEG_INFINITY, -1.5, -0.0, 0.0, 5e-324, f64::MAX, f64::INFINITY, f64::NAN, -f64::NAN]
                    .map(Datum::Float8)
                    .to_vec()
            }
            ArrowRepr::Oid => [0, 1, u32::MAX].map(Datum::Oid).to_vec(),
            ArrowRepr::Date => [i32::MIN, -1, 0, i32::MAX].map(Datum::Date).to_vec(),
            ArrowRepr::Timestamp => [i64::MIN, 0, i64::MAX].map(Datum::Timestamp).to_vec(),
            ArrowRepr::TimestampTz => [i64::MIN, 0, i64::MAX].map(Datum::TimestampTz).to_vec(),
            _ => ["", " ", "A", "a", "a ", "é", "\u{10ffff}"].map(Datum::text).to_vec(),
        };
        values.push(Datum::Null);
        values
    }

    fn check_matches_row_executor(op: FastOp, left: ArrowRepr, right: ArrowRepr) {
        for one in sample_values(left) {
            for other in sample_values(right) {
                let expected = redoubt_exec::apply_fast(op, &one, &other);
                let (ones, others) =
                    (make_column(left, slice::from_ref(&one)), make_column(right, slice::from_ref(&other)));
                let same = |datum: &Datum| Column::Constant(datum.clone());
                for (l, r) in [(&ones, &others), (&same(&one), &others), (&ones, &same(&other))] {
                    let got = apply_operator(op, l, r, 1).map(|column| value_at(&column, 0));
                    let text = |result: &PgResult<Datum>| match result {
                        Ok(datum) => format!("{datum:?}"),
                        Err(error) => error.message().to_string(),
                    };
                    assert_eq!(text(&got), text(&expected), "{op:?} of {one:?} and {other:?}");
                }
            }
        }
    }

    const COMPARISONS: [Comparison; 6] =
        [Comparison::Eq, Comparison::Ne, Comparison::Lt, Comparison::Le, Comparison::Gt, Comparison::Ge];

    #[test]
    fn kernels_match_the_row_executor() {
        for comparison in COMPARISONS {
            for left in [ArrowRepr::Int2, ArrowRepr::Int4, ArrowRepr::Int8] {
                for right in [ArrowRepr::Int2, ArrowRepr::Int4, ArrowRepr::Int8] {
                    check_matches_row_executor(FastOp::Int(comparison), left, right);
                }
            }
            check_matches_row_executor(FastOp::Float(comparison), ArrowRepr::Float8, ArrowRepr::Float8);
            check_matches_row_executor(FastOp::Text(comparison), ArrowRepr::Text, ArrowRepr::Text);
            check_matches_row_executor(FastOp::Oid(comparison), ArrowRepr::Oid, ArrowRepr::Oid);
            check_matches_row_executor(FastOp::Date(comparison), ArrowRepr::Date, ArrowRepr::Date);
            check_matches_row_executor(
                FastOp::Timestamp(comparison),
                ArrowRepr::Timestamp,
                ArrowRepr::Timestamp,
            );
            check_matches_row_executor(
                FastOp::Timestamp(comparison),
                ArrowRepr::TimestampTz,
                ArrowRepr::TimestampTz,
            );
            check_matches_row_executor(FastOp::Bool(comparison), ArrowRepr::Bool, ArrowRepr::Bool);
        }
        for op in [FastOp::Int4Add, FastOp::Int4Sub, FastOp::Int4Mul] {
            check_matches_row_executor(op, ArrowRepr::Int4, ArrowRepr::Int4);
        }
        for op in [FastOp::Int8Add, FastOp::Int8Sub, FastOp::Int8Mul] {
            check_matches_row_executor(op, ArrowRepr::Int8, ArrowRepr::Int8);
            check_matches_row_executor(op, ArrowRepr::Int8, ArrowRepr::Int4);
            check_matches_row_executor(op, ArrowRepr::Int4, ArrowRepr::Int8);
        }
    }

    #[test]
    fn float_kernels_fall_back_to_scalar_functions_on_errors() {
        let both = |left: f64, right: f64| {
            [
                make_column(ArrowRepr::Float8, &[Datum::Float8(left)]),
                make_column(ArrowRepr::Float8, &[Datum::Float8(right)]),
            ]
        };
        let got = |oid, left, right| {
            call_function(oid, &both(left, right), 1).unwrap().map(|column| value_at(&column, 0))
        };
        assert!(matches!(got(218, 1.0, 2.0), Some(Datum::Float8(3.0))));
        assert!(got(216, 1e200, 1e200).is_none(), "overflow");
        assert!(got(216, 1e-200, 1e-200).is_none(), "underflow");
        assert!(got(217, 1.0, 0.0).is_none(), "division by zero");
        assert!(matches!(got(216, f64::INFINITY, 2.0), Some(Datum::Float8(f64::INFINITY))));
    }
}
