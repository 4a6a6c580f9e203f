//! Operators that the interpreter computes inline. Each behaves like its function in the library, which a test
//! verifies.

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, compare};
use redoubt_plan::Slot;
use redoubt_plan::program::{Comparison, FastOp};
use std::cmp::Ordering;

/// Applies a strict binary operator.
///
/// # Errors
/// `22003` when the result is out of range.
#[inline]
pub fn apply_fast_op(op: FastOp, left: &Datum, right: &Datum) -> PgResult<Datum> {
    if left.is_null() || right.is_null() {
        return Ok(Datum::Null);
    }
    match op {
        FastOp::Int(comparison) => {
            Ok(comparison_datum(comparison, expect_integer(left)?.cmp(&expect_integer(right)?)))
        }
        FastOp::Int4Add => int4_op(left, right, i32::checked_add),
        FastOp::Int4Sub => int4_op(left, right, i32::checked_sub),
        FastOp::Int4Mul => int4_op(left, right, i32::checked_mul),
        FastOp::Int8Add => int8_op(left, right, i64::checked_add),
        FastOp::Int8Sub => int8_op(left, right, i64::checked_sub),
        FastOp::Int8Mul => int8_op(left, right, i64::checked_mul),
        _ => apply_slow_path(op, left, right),
    }
}

fn apply_slow_path(op: FastOp, left: &Datum, right: &Datum) -> PgResult<Datum> {
    Ok(match (op, left, right) {
        (FastOp::Text(comparison), Datum::Text(left), Datum::Text(right)) => match comparison {
            Comparison::Eq => Datum::Bool(left == right),
            Comparison::Ne => Datum::Bool(left != right),
            _ => comparison_datum(comparison, left.as_bytes().cmp(right.as_bytes())),
        },
        (FastOp::Oid(comparison), Datum::Oid(left), Datum::Oid(right)) => {
            comparison_datum(comparison, left.cmp(right))
        }
        (FastOp::Date(comparison), Datum::Date(left), Datum::Date(right)) => {
            comparison_datum(comparison, left.cmp(right))
        }
        (FastOp::Timestamp(comparison), Datum::Timestamp(left), Datum::Timestamp(right))
        | (FastOp::Timestamp(comparison), Datum::TimestampTz(left), Datum::TimestampTz(right)) => {
            comparison_datum(comparison, left.cmp(right))
        }
        (FastOp::Float(comparison), Datum::Float8(left), Datum::Float8(right)) => {
            comparison_datum(comparison, compare::cmp_float(*left, *right))
        }
        (FastOp::Bool(comparison), Datum::Bool(left), Datum::Bool(right)) => {
            comparison_datum(comparison, left.cmp(right))
        }
        (_, left, _) => return Err(left.type_mismatch_error("an operand of a fast operator")),
    })
}

#[inline]
fn comparison_datum(comparison: Comparison, order: Ordering) -> Datum {
    Datum::Bool(ordering_satisfies(comparison, order))
}

#[inline]
fn ordering_satisfies(comparison: Comparison, order: Ordering) -> bool {
    // One bit each for less, equal and greater, so that this is a table lookup and not a branch.
    let passing: u8 = match comparison {
        Comparison::Eq => 0b010,
        Comparison::Ne => 0b101,
        Comparison::Lt => 0b001,
        Comparison::Le => 0b011,
        Comparison::Gt => 0b100,
        Comparison::Ge => 0b110,
    };
    passing >> (order as i8 + 1) & 1 != 0
}

/// Applies an operator to two slots and writes the result to a third. Returns `None` without writing for NULLs, errors
/// and uncommon operand types, which [`apply_fast_op`] handles.
#[inline(always)]
pub(super) fn apply_in_frame(op: FastOp, frame: &mut [Datum], [left, right, out]: [Slot; 3]) -> Option<()> {
    let (left, right) = (&frame[left.index()], &frame[right.index()]);
    let out = out.index();
    match (op, left, right) {
        (FastOp::Int(how), ..) => {
            put!(frame[out], Bool, ordering_satisfies(how, as_i64(left)?.cmp(&as_i64(right)?)))
        }
        (FastOp::Date(how), Datum::Date(a), Datum::Date(b)) => {
            put!(frame[out], Bool, ordering_satisfies(how, a.cmp(b)))
        }
        (FastOp::Timestamp(how), Datum::Timestamp(a), Datum::Timestamp(b))
        | (FastOp::Timestamp(how), Datum::TimestampTz(a), Datum::TimestampTz(b)) => {
            put!(frame[out], Bool, ordering_satisfies(how, a.cmp(b)))
        }
        (FastOp::Text(how @ (Comparison::Eq | Comparison::Ne)), Datum::Text(a), Datum::Text(b)) => {
            put!(frame[out], Bool, (a == b) == (how == Comparison::Eq));
        }
        (FastOp::Text(how), Datum::Text(a), Datum::Text(b)) => {
            put!(frame[out], Bool, ordering_satisfies(how, a.cmp(b)))
        }
        (FastOp::Float(how), Datum::Float8(a), Datum::Float8(b)) => {
            put!(frame[out], Bool, ordering_satisfies(how, a.partial_cmp(b)?))
        }
        (FastOp::Oid(how), Datum::Oid(a), Datum::Oid(b)) => {
            put!(frame[out], Bool, ordering_satisfies(how, a.cmp(b)))
        }
        (FastOp::Int4Add, Datum::Int4(a), Datum::Int4(b)) => put!(frame[out], Int4, a.checked_add(*b)?),
        (FastOp::Int4Sub, Datum::Int4(a), Datum::Int4(b)) => put!(frame[out], Int4, a.checked_sub(*b)?),
        (FastOp::Int4Mul, Datum::Int4(a), Datum::Int4(b)) => put!(frame[out], Int4, a.checked_mul(*b)?),
        (FastOp::Int8Add, ..) => put!(frame[out], Int8, as_i64(left)?.checked_add(as_i64(right)?)?),
        (FastOp::Int8Sub, ..) => put!(frame[out], Int8, as_i64(left)?.checked_sub(as_i64(right)?)?),
        (FastOp::Int8Mul, ..) => put!(frame[out], Int8, as_i64(left)?.checked_mul(as_i64(right)?)?),
        _ => return None,
    }
    Some(())
}

/// Returns an integer of any width as `i64`.
#[inline(always)]
fn as_i64(value: &Datum) -> Option<i64> {
    match *value {
        Datum::Int4(value) => Some(value.into()),
        Datum::Int8(value) => Some(value),
        Datum::Int2(value) => Some(value.into()),
        _ => None,
    }
}

#[inline]
fn expect_integer(value: &Datum) -> PgResult<i64> {
    as_i64(value).ok_or_else(|| value.type_mismatch_error("an integer"))
}

#[inline]
fn int4_op(left: &Datum, right: &Datum, op: fn(i32, i32) -> Option<i32>) -> PgResult<Datum> {
    let (Datum::Int4(left), Datum::Int4(right)) = (left, right) else {
        return Err(left.type_mismatch_error("int4"));
    };
    op(*left, *right).map(Datum::Int4).ok_or_else(|| out_of_range_error("integer"))
}

#[inline]
fn int8_op(left: &Datum, right: &Datum, op: fn(i64, i64) -> Option<i64>) -> PgResult<Datum> {
    op(expect_integer(left)?, expect_integer(right)?)
        .map(Datum::Int8)
        .ok_or_else(|| out_of_range_error("bigint"))
}

#[cold]
fn out_of_range_error(what: &str) -> PgError {
    PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, format!("{what} out of range"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_functions::{CallContext, PlainEnv, find_builtin_by_prosrc, types};

    /// The functions that the interpreter computes inline, by OID and C symbol, with the kinds of sample operands to
    /// test.
    const FAST_FUNCTIONS: &[(u32, &str, SampleOperandKind, SampleOperandKind)] = &[
        (65, "int4eq", SampleOperandKind::Int4, SampleOperandKind::Int4),
        (66, "int4lt", SampleOperandKind::Int4, SampleOperandKind::Int4),
        (144, "int4ne", SampleOperandKind::Int4, SampleOperandKind::Int4),
        (147, "int4gt", SampleOperandKind::Int4, SampleOperandKind::Int4),
        (149, "int4le", SampleOperandKind::Int4, SampleOperandKind::Int4),
        (150, "int4ge", SampleOperandKind::Int4, SampleOperandKind::Int4),
        (177, "int4pl", SampleOperandKind::Int4, SampleOperandKind::Int4),
        (181, "int4mi", SampleOperandKind::Int4, SampleOperandKind::Int4),
        (141, "int4mul", SampleOperandKind::Int4, SampleOperandKind::Int4),
        (463, "int8pl", SampleOperandKind::Int8, SampleOperandKind::Int8),
        (464, "int8mi", SampleOperandKind::Int8, SampleOperandKind::Int8),
        (465, "int8mul", SampleOperandKind::Int8, SampleOperandKind::Int8),
        (467, "int8eq", SampleOperandKind::Int8, SampleOperandKind::Int8),
        (1274, "int84pl", SampleOperandKind::Int8, SampleOperandKind::Int4),
        (1278, "int48pl", SampleOperandKind::Int4, SampleOperandKind::Int8),
        (1275, "int84mi", SampleOperandKind::Int8, SampleOperandKind::Int4),
        (1280, "int48mul", SampleOperandKind::Int4, SampleOperandKind::Int8),
        (852, "int48eq", SampleOperandKind::Int4, SampleOperandKind::Int8),
        (1852, "int28lt", SampleOperandKind::Int2, SampleOperandKind::Int8),
        (63, "int2eq", SampleOperandKind::Int2, SampleOperandKind::Int2),
        (67, "texteq", SampleOperandKind::Text, SampleOperandKind::Text),
        (740, "text_lt", SampleOperandKind::Text, SampleOperandKind::Text),
        (743, "text_ge", SampleOperandKind::Text, SampleOperandKind::Text),
        (84, "boolne", SampleOperandKind::Bool, SampleOperandKind::Bool),
    ];

    #[derive(Clone, Copy, PartialEq)]
    enum SampleOperandKind {
        Int2,
        Int4,
        Int8,
        Text,
        Bool,
    }

    fn sample_values(kind: SampleOperandKind) -> (u32, Vec<Datum>) {
        match kind {
            SampleOperandKind::Int2 => (types::INT2, [-5, 0, 7, i16::MAX].map(Datum::Int2).into()),
            SampleOperandKind::Int4 => {
                (types::INT4, [i32::MIN, -1, 0, 1, 7, i32::MAX].map(Datum::Int4).into())
            }
            SampleOperandKind::Int8 => {
                (types::INT8, [i64::MIN, -1, 0, 7, 1 << 40, i64::MAX].map(Datum::Int8).into())
            }
            SampleOperandKind::Text => (types::TEXT, ["", "a", "ab", "é", "b"].map(Datum::text).into()),
            SampleOperandKind::Bool => (types::BOOL, vec![Datum::Bool(false), Datum::Bool(true)]),
        }
    }

    #[test]
    fn fast_operators_match_their_functions() {
        let env = PlainEnv::default();
        for &(oid, symbol, left_kind, right_kind) in FAST_FUNCTIONS {
            let op = FastOp::for_function_oid(oid).unwrap_or_else(|| panic!("{symbol} has a step"));
            let Some(function) = find_builtin_by_prosrc(symbol) else { panic!("{symbol} is built in") };
            let ((left_type, lefts), (right_type, rights)) =
                (sample_values(left_kind), sample_values(right_kind));
            let types = [left_type, right_type];
            let mut context = CallContext::new(&env).with_types(&types, types::BOOL);
            context.collation = 100;
            for left in &lefts {
                for right in &rights {
                    let fast = apply_fast_op(op, left, right).map_err(|error| error.message().to_owned());
                    let slow = function(&context, &[left.clone(), right.clone()])
                        .map_err(|error| error.message().to_owned());
                    assert_eq!(format!("{fast:?}"), format!("{slow:?}"), "{symbol}({left:?}, {right:?})");
                    let mut frame = [left.clone(), right.clone(), Datum::Null];
                    if apply_in_frame(op, &mut frame, [0, 1, 2].map(Slot)).is_some() {
                        assert_eq!(format!("Ok({:?})", frame[2]), format!("{slow:?}"), "{symbol} in a frame");
                    }
                }
                assert!(apply_fast_op(op, left, &Datum::Null).unwrap().is_null());
            }
        }
    }
}
