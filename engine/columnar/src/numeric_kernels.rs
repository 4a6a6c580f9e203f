//! Vectorised arithmetic and comparisons for `numeric`.
//!
//! Sums, differences and products of scaled integers are exact, and get the scales that PostgreSQL gives them. A batch
//! with a single scale is computed in 64 bits, any other in 128. So are quotients, whose scales depend on the
//! operands' digits.

use crate::decimal::{self, ScaledInt};
use crate::evaluate::Column;
use crate::kernels::{comparison_for_function, satisfies};
use crate::repr::{ArrowRepr, widen_to_int64};
use arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, BinaryViewBuilder, BooleanArray};
use arrow::buffer::NullBuffer;
use redoubt_functions::numeric::power_of_ten;
use redoubt_functions::{Datum, Oid};
use std::sync::Arc;

const NUMERIC_ADD_OID: Oid = 1724;
const NUMERIC_SUB_OID: Oid = 1725;
const NUMERIC_MUL_OID: Oid = 1726;
const NUMERIC_DIV_OID: Oid = 1727;

#[derive(Clone, Copy)]
enum Operand<'a> {
    Constant(ScaledInt),
    PerRow(&'a BinaryViewArray),
}

impl<'a> Operand<'a> {
    fn from_column(column: &'a Column) -> Option<Operand<'a>> {
        match column {
            Column::Constant(Datum::Numeric(number)) => number.to_scaled_integer().map(Operand::Constant),
            Column::PerRow(ArrowRepr::Numeric, array) => Some(Operand::PerRow(array.as_binary_view())),
            _ => None,
        }
    }

    fn nulls(self) -> Option<&'a NullBuffer> {
        if let Operand::PerRow(array) = self { array.nulls() } else { None }
    }

    /// Returns a row's value, or `None` if it cannot be represented as a scaled integer.
    #[inline]
    fn get(self, row: usize) -> Option<ScaledInt> {
        match self {
            Operand::Constant(units) => Some(units),
            Operand::PerRow(array) => decimal::scaled_int_at(array, row),
        }
    }

    /// Returns the scale shared by all of the operand's values, if there is one and the values fit in 64 bits.
    fn common_scale(self) -> Option<u32> {
        match self {
            Operand::Constant((units, scale)) => {
                (i64::try_from(units).is_ok() && scale <= decimal::MAX_INLINE_SCALE).then_some(scale)
            }
            Operand::PerRow(array) => decimal::common_scale(array),
        }
    }
}

/// Evaluates a function call with a kernel. Returns `None` if there is no kernel, or if a row needs the scalar function
/// (NaN, infinities, very large or long numbers).
pub(crate) fn try_call_kernel(proc_oid: Oid, operands: &[Column], rows: usize) -> Option<Column> {
    let (left, right) = match (proc_oid, operands) {
        // Casts from integers.
        (1740 | 1781 | 1782, [Column::PerRow(repr, array)]) if repr.is_integer() => {
            let numbers = decimal::array_from_scaled_ints(
                widen_to_int64(array).values().iter().copied(),
                0,
                array.nulls().cloned(),
            );
            return Some(Column::PerRow(ArrowRepr::Numeric, Arc::new(numbers)));
        }
        (1718..=NUMERIC_DIV_OID, [left, right]) => {
            (Operand::from_column(left)?, Operand::from_column(right)?)
        }
        _ => return None,
    };
    let nulls = NullBuffer::union(left.nulls(), right.nulls());
    let is_valid = |row| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
    if let Some(comparison) = comparison_for_function(proc_oid) {
        let mut truths = vec![false; rows];
        for row in (0..rows).filter(|row| is_valid(*row)) {
            let (left, right, _) = align_scales(left.get(row)?, right.get(row)?)?;
            truths[row] = satisfies(comparison, left.cmp(&right));
        }
        return Some(Column::PerRow(ArrowRepr::Bool, Arc::new(BooleanArray::new(truths.into(), nulls))));
    }
    if proc_oid != NUMERIC_DIV_OID
        && let Some(numbers) = arithmetic_i64(proc_oid, left, right, nulls.clone())
    {
        return Some(Column::PerRow(ArrowRepr::Numeric, numbers));
    }
    let mut numbers = BinaryViewBuilder::with_capacity(rows);
    for row in 0..rows {
        match is_valid(row) {
            true => decimal::push_scaled_int(
                &mut numbers,
                arithmetic_i128(proc_oid, left.get(row)?, right.get(row)?)?,
            )
            .ok()?,
            false => numbers.append_null(),
        }
    }
    Some(Column::PerRow(ArrowRepr::Numeric, Arc::new(numbers.finish())))
}

fn arithmetic_i128(proc_oid: Oid, left: ScaledInt, right: ScaledInt) -> Option<ScaledInt> {
    if proc_oid == NUMERIC_DIV_OID {
        return decimal::divide(left, right);
    }
    if proc_oid == NUMERIC_MUL_OID {
        return Some((left.0.checked_mul(right.0)?, left.1 + right.1));
    }
    let (left, right, scale) = align_scales(left, right)?;
    Some((
        if proc_oid == NUMERIC_ADD_OID { left.checked_add(right)? } else { left.checked_sub(right)? },
        scale,
    ))
}

fn arithmetic_i64(
    proc_oid: Oid,
    left: Operand<'_>,
    right: Operand<'_>,
    nulls: Option<NullBuffer>,
) -> Option<ArrayRef> {
    let (left_scale, right_scale) = (left.common_scale()?, right.common_scale()?);
    if proc_oid == NUMERIC_MUL_OID {
        return map_pairs(left, right, left_scale + right_scale, nulls, i64::checked_mul);
    }
    let (scale, sign) = (left_scale.max(right_scale), if proc_oid == NUMERIC_SUB_OID { -1 } else { 1 });
    let factors = (10_i64.pow(scale - left_scale), sign * 10_i64.pow(scale - right_scale));
    map_pairs(left, right, scale, nulls, move |left, right| {
        left.checked_mul(factors.0)?.checked_add(right.checked_mul(factors.1)?)
    })
}

/// Applies `compute` to each row's pair of numeric operands. Returns `None` if any result does not fit inline in an
/// element of the Arrow view array.
fn map_pairs(
    left: Operand<'_>,
    right: Operand<'_>,
    scale: u32,
    nulls: Option<NullBuffer>,
    compute: impl Fn(i64, i64) -> Option<i64>,
) -> Option<ArrayRef> {
    fn inline_scaled_values(array: &BinaryViewArray) -> impl Iterator<Item = i64> {
        array.views().iter().map(|view| decimal::inline_scaled_value(*view))
    }
    let mut fits = scale <= decimal::MAX_INLINE_SCALE;
    let mut compute = |left, right| {
        compute(left, right).unwrap_or_else(|| {
            fits = false;
            0
        })
    };
    let numbers = match (left, right) {
        (Operand::PerRow(left), Operand::PerRow(right)) => decimal::array_from_scaled_ints(
            inline_scaled_values(left)
                .zip(inline_scaled_values(right))
                .map(|(left, right)| compute(left, right)),
            scale,
            nulls,
        ),
        (Operand::PerRow(left), Operand::Constant((right, _))) => decimal::array_from_scaled_ints(
            inline_scaled_values(left).map(|left| compute(left, right as i64)),
            scale,
            nulls,
        ),
        (Operand::Constant((left, _)), Operand::PerRow(right)) => decimal::array_from_scaled_ints(
            inline_scaled_values(right).map(|right| compute(left as i64, right)),
            scale,
            nulls,
        ),
        (Operand::Constant(_), Operand::Constant(_)) => return None,
    };
    fits.then(|| Arc::new(numbers) as ArrayRef)
}

/// Rescales both numbers to the larger scale, and returns them with that scale.
#[inline]
pub(crate) fn align_scales(left: ScaledInt, right: ScaledInt) -> Option<(i128, i128, u32)> {
    let scale = left.1.max(right.1);
    let raise = |(units, from): ScaledInt| match scale - from {
        0 => Some(units),
        by => units.checked_mul(power_of_ten(by)?),
    };
    Some((raise(left)?, raise(right)?, scale))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repr::{ColumnBuilder, ColumnReader};
    use redoubt_functions::{CallContext, PlainEnv, find_builtin_by_prosrc, io, types};

    const TESTED_FUNCTIONS: [(Oid, &str); 10] = [
        (1718, "numeric_eq"),
        (1719, "numeric_ne"),
        (1720, "numeric_gt"),
        (1721, "numeric_ge"),
        (1722, "numeric_lt"),
        (1723, "numeric_le"),
        (1724, "numeric_add"),
        (1725, "numeric_sub"),
        (1726, "numeric_mul"),
        (1727, "numeric_div"),
    ];

    fn parse_numeric(text: &str) -> Datum {
        io::input(types::NUMERIC, -1, text, &PlainEnv::default()).unwrap()
    }

    fn single_value_column(value: &Datum) -> Column {
        let mut builder = ColumnBuilder::new(ArrowRepr::Numeric, 1);
        builder.push(value).unwrap();
        Column::PerRow(ArrowRepr::Numeric, builder.finish())
    }

    /// Tests every function on every pair of values, with each operand once as a column and once as a constant.
    #[test]
    fn kernels_match_the_scalar_functions() {
        let texts = [
            "0",
            "0.00",
            "1",
            "-1.5",
            "0.05",
            "21168.23",
            "9223372036854775807",
            "-92233720368547758.08",
            "-99999999999999999999.5",
            "0.000000000000000001",
            "0.0000000000000000000007",
            "-1234.567890123456789012345678",
        ];
        let env = PlainEnv::default();
        for (oid, name) in TESTED_FUNCTIONS {
            let function = find_builtin_by_prosrc(name).expect("the library has it");
            for (left, right) in
                texts.iter().flat_map(|left| texts.map(|right| (parse_numeric(left), parse_numeric(right))))
            {
                let expect = function(&CallContext::new(&env), &[left.clone(), right.clone()]).ok();
                for operands in [
                    [single_value_column(&left), single_value_column(&right)],
                    [Column::Constant(left.clone()), single_value_column(&right)],
                    [single_value_column(&left), Column::Constant(right.clone())],
                ] {
                    // A product that overflows 128 bits is left to the scalar function.
                    let Some(Column::PerRow(repr, array)) = try_call_kernel(oid, &operands, 1) else {
                        continue;
                    };
                    let got = ColumnReader::new(repr, &array).get(0).ok();
                    assert_eq!(format!("{got:?}"), format!("{expect:?}"), "{name} of {left:?} and {right:?}");
                }
            }
        }
    }

    #[test]
    fn special_and_huge_values_fall_back_to_scalar_functions() {
        let got = |left: &str, right: &str| {
            try_call_kernel(
                1726,
                &[single_value_column(&parse_numeric(left)), single_value_column(&parse_numeric(right))],
                1,
            )
        };
        assert!(got("21168.23", "0.04").is_some());
        assert!(got("NaN", "1").is_none());
        assert!(got("Infinity", "1").is_none());
        assert!(got("1e40", "1").is_none());
        assert!(got("99999999999999999999.5", "99999999999999999999.5").is_none(), "128 bits are too few");
        let null = try_call_kernel(
            1724,
            &[single_value_column(&Datum::Null), single_value_column(&parse_numeric("1"))],
            1,
        );
        assert!(matches!(null, Some(Column::PerRow(ArrowRepr::Numeric, array)) if array.is_null(0)));
    }
}
