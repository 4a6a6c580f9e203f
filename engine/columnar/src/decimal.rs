//! The Arrow layout of `numeric`: binary views, whose 16 bytes store a number of ordinary size inline.
//!
//! ```text
//!  0  u32  12, the view's length       5  u8   scale
//!  4  u8   0                           8  i64  the number in units of 10^-scale
//! ```
//!
//! A larger number that is still a scaled integer is a view of 18 bytes: 1, the scale, and the units as an `i128`. Any
//! other number is a view of its heap encoding, which never begins with 0 or 1. A number with a given scale has exactly
//! one representation.

use arrow::array::{Array, BinaryViewArray, BinaryViewBuilder};
use arrow::buffer::NullBuffer;
use redoubt_access::value::{ValueReader, decode_scaled_numeric, encode};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_functions::numeric::{MAX_INTEGER_SCALE, Numeric, power_of_ten};
use std::sync::Arc;

/// A number as an integer in units of `10^-scale`, and that scale.
pub(crate) type ScaledInt = (i128, u32);

/// The largest scale of a `numeric` that is stored inline in an Arrow binary view.
pub(crate) const MAX_INLINE_SCALE: u32 = 18;
const WIDE_TAG: u8 = 1;
const INLINE_HEADER: u64 = 12;
const INLINE_SCALE_BIT_OFFSET: u32 = 40;

#[inline]
pub(crate) fn inline_binary_view(units: i64, scale: u32) -> u128 {
    u128::from(units as u64) << 64 | u128::from(u64::from(scale) << INLINE_SCALE_BIT_OFFSET | INLINE_HEADER)
}

#[inline]
pub(crate) fn inline_scaled_value(view: u128) -> i64 {
    (view >> 64) as i64
}

/// Returns the scale of an inline number, or `None` if the view refers to a buffer.
#[inline]
pub(crate) fn inline_scale(view: u128) -> Option<u32> {
    (view as u64 & ((1 << INLINE_SCALE_BIT_OFFSET) - 1) == INLINE_HEADER)
        .then_some((view as u64 >> INLINE_SCALE_BIT_OFFSET) as u32)
}

/// Returns the scale shared by all numbers in an array, if they are all inline and have the same scale.
pub(crate) fn common_scale(array: &BinaryViewArray) -> Option<u32> {
    let views = array.views();
    let Some(nulls) = array.nulls().filter(|nulls| nulls.null_count() > 0) else {
        let first = *views.first()?;
        return inline_scale(first)
            .filter(|_| views.iter().fold(0, |bits, view| bits | (view ^ first) as u64) == 0);
    };
    let first = views[nulls.valid_indices().next()?];
    inline_scale(first).filter(|_| nulls.valid_indices().all(|row| views[row] as u64 == first as u64))
}

pub(crate) fn array_from_scaled_ints(
    units: impl Iterator<Item = i64>,
    scale: u32,
    nulls: Option<NullBuffer>,
) -> BinaryViewArray {
    BinaryViewArray::new(units.map(|units| inline_binary_view(units, scale)).collect(), Vec::new(), nulls)
}

/// Returns the number in a row as a scaled integer, or `None` for NaN, infinities and very large or long numbers.
#[inline]
pub(crate) fn scaled_int_at(array: &BinaryViewArray, row: usize) -> Option<ScaledInt> {
    let view = array.views()[row];
    inline_scale(view).map(|scale| (inline_scaled_value(view).into(), scale)).or_else(|| {
        match array.value(row) {
            [WIDE_TAG, scale, units @ ..] => {
                Some((i128::from_le_bytes(units.try_into().ok()?), u32::from(*scale)))
            }
            _ => None,
        }
    })
}

pub(crate) fn to_numeric((units, scale): ScaledInt) -> Numeric {
    Numeric::from_scaled_integer(units, scale as i32)
}

/// Reads the number in a row, which must not be NULL. A number that `to` does not share lends its memory.
pub(crate) fn read_into(array: &BinaryViewArray, row: usize, to: &mut Datum) -> PgResult<()> {
    let Some(scaled) = scaled_int_at(array, row) else {
        return ValueReader::new(array.value(row)).read_into(to);
    };
    if let Datum::Numeric(old) = to
        && let Some(unshared) = Arc::get_mut(old)
    {
        *unshared = to_numeric(scaled);
    } else {
        to.set(Datum::numeric(to_numeric(scaled)));
    }
    Ok(())
}

#[inline]
pub(crate) fn push_scaled_int(to: &mut BinaryViewBuilder, (units, scale): ScaledInt) -> PgResult<()> {
    match i64::try_from(units) {
        Ok(units) if scale <= MAX_INLINE_SCALE => {
            to.append_value(&inline_binary_view(units, scale).to_le_bytes()[4..])
        }
        _ if scale <= MAX_INTEGER_SCALE && units != i128::MIN => {
            let mut wide = [WIDE_TAG; 18];
            wide[1] = scale as u8;
            wide[2..].copy_from_slice(&units.to_le_bytes());
            to.append_value(wide);
        }
        _ => return push_unscaled(to, &Datum::numeric(to_numeric((units, scale)))),
    }
    Ok(())
}

pub(crate) fn push_datum(to: &mut BinaryViewBuilder, number: &Datum) -> PgResult<()> {
    match number.as_numeric()?.to_scaled_integer() {
        Some(scaled) => push_scaled_int(to, scaled),
        None => push_unscaled(to, number),
    }
}

fn push_unscaled(to: &mut BinaryViewBuilder, number: &Datum) -> PgResult<()> {
    let mut stored = Vec::new();
    encode(number, &mut stored).map(|()| to.append_value(stored))
}

#[inline]
pub(crate) fn push_heap_encoded(to: &mut BinaryViewBuilder, stored: &[u8]) -> PgResult<()> {
    match decode_scaled_numeric(stored) {
        Some(scaled) => push_scaled_int(to, scaled),
        None => push_datum(to, &ValueReader::new(stored).read()?),
    }
}

/// Divides two numbers, giving the result the same scale as PostgreSQL's numeric division would: at least 16
/// significant digits, estimated in base-10000 digits. Returns `None` for large numbers, and for a divisor of zero.
#[inline]
pub(crate) fn divide(dividend: ScaledInt, divisor: ScaledInt) -> Option<ScaledInt> {
    let size = |(units, _): ScaledInt| u64::try_from(units.unsigned_abs()).ok();
    // Returns the weight and value of the leading group of four digits. Groups are aligned at the decimal point.
    let lead = |size: u64, scale: u32| {
        let mut first = size.checked_mul([1, 1000, 100, 10][scale as usize % 4])?;
        let mut weight = if first == 0 { 0 } else { -(scale.div_ceil(4) as i32) };
        while first >= 10_000 {
            (weight, first) = (weight + 1, first / 10_000);
        }
        Some((weight, first))
    };
    let (above, below) = (lead(size(dividend)?, dividend.1)?, lead(size(divisor)?, divisor.1)?);
    let weight = above.0 - below.0 - i32::from(above.1 <= below.1);
    let scale = (16 - 4 * weight).max(dividend.1.max(divisor.1) as i32) as u32;
    let (shifted, by) = (power_of_ten(scale - dividend.1 + divisor.1)? as u128, divisor.0.unsigned_abs());
    let rounded = dividend.0.unsigned_abs().checked_mul(shifted)?.checked_add(by / 2)?.checked_div(by)?;
    let units = i128::try_from(rounded).ok()?;
    Some((if (dividend.0 < 0) == (divisor.0 < 0) { units } else { -units }, scale))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotients_match_numeric_division() {
        let mut bits = 1_u64;
        let mut random = || {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (i128::from(bits.cast_signed() >> (bits >> 20 & 63)), (bits >> 30) as u32 % 21)
        };
        let sizes = [0, 1, -2, 3, -7, 9_999, 10_000, 10_001, 29_999, 123_456_789, 1 << 40, i64::MAX.into()];
        let edges =
            Vec::from_iter(sizes.iter().flat_map(|size| [0, 1, 2, 4, 7, 18].map(|scale| (*size, scale))));
        let edges = edges.iter().flat_map(|a| edges.iter().map(move |b| (*a, *b)));
        let mut computed = 0;
        for (dividend, divisor) in edges.chain((0..20_000).map(|_| (random(), random()))) {
            let Some(quotient) = divide(dividend, divisor) else { continue };
            let expect = to_numeric(dividend).divide(&to_numeric(divisor)).unwrap();
            assert_eq!(
                format!("{:?}", to_numeric(quotient)),
                format!("{expect:?}"),
                "{dividend:?} / {divisor:?}"
            );
            computed += 1;
        }
        assert!(computed > 10_000, "{computed}");
        assert_eq!(divide((3, 0), (2, 0)), Some((15 * 10_i128.pow(15), 16)));
        assert_eq!(divide((0, 0), (0, 0)), None);
    }
}
