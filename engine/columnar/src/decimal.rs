//! The Arrow layout of `numeric`: binary views, whose 16 bytes store a number of ordinary size inline.
//!
//! ```text
//!  0  u32  12, the view's length       5  u8   scale
//!  4  u8   0                           8  i64  the number in units of 10^-scale
//! ```
//!
//! Any other number is a view of its heap encoding, which never begins with 0. A number with a given scale has exactly
//! one representation.

use arrow::array::{Array, BinaryViewArray, BinaryViewBuilder};
use arrow::buffer::NullBuffer;
use redoubt_access::value::{ValueReader, decode_scaled_numeric, encode, put_scaled_numeric};
use redoubt_error::PgResult;
use redoubt_functions::Datum;

/// A number as an integer in units of `10^-scale`, and that scale.
pub(crate) type ScaledInt = (i128, u32);

/// The largest scale of a `numeric` that is stored inline in an Arrow binary view.
pub(crate) const MAX_INLINE_SCALE: u32 = 18;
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

/// Returns the scale of an inline number, or `None` if the view refers to a heap encoding.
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
    inline_scale(view)
        .map(|scale| (inline_scaled_value(view).into(), scale))
        .or_else(|| decode_scaled_numeric(array.value(row)))
}

pub(crate) fn scaled_int_from_datum(datum: &Datum) -> Option<ScaledInt> {
    let mut stored = Vec::new();
    encode(datum, &mut stored).ok().and_then(|()| decode_scaled_numeric(&stored))
}

pub(crate) fn to_datum((units, scale): ScaledInt) -> PgResult<Datum> {
    let mut stored = Vec::with_capacity(32);
    put_scaled_numeric(units, scale, &mut stored);
    ValueReader::new(&stored).read()
}

/// Returns the number in a row, which must not be NULL.
pub(crate) fn datum_at(array: &BinaryViewArray, row: usize) -> PgResult<Datum> {
    let view = array.views()[row];
    inline_scale(view).map_or_else(
        || ValueReader::new(array.value(row)).read(),
        |scale| to_datum((inline_scaled_value(view).into(), scale)),
    )
}

#[inline]
pub(crate) fn push_scaled_int(to: &mut BinaryViewBuilder, (units, scale): ScaledInt) {
    match i64::try_from(units) {
        Ok(units) if scale <= MAX_INLINE_SCALE => {
            to.append_value(&inline_binary_view(units, scale).to_le_bytes()[4..])
        }
        _ => {
            let mut stored = Vec::with_capacity(32);
            put_scaled_numeric(units, scale, &mut stored);
            to.append_value(stored);
        }
    }
}

#[inline]
pub(crate) fn push_heap_encoded(to: &mut BinaryViewBuilder, stored: &[u8]) {
    match decode_scaled_numeric(stored) {
        Some(units) => push_scaled_int(to, units),
        None => to.append_value(stored),
    }
}

/// Divides a number by a row count, giving the result the same scale as PostgreSQL's numeric division would: at least
/// 16 significant digits, estimated in base-10000 digits. Returns `None` for large numbers.
pub(crate) fn divide_by_count((dividend, dividend_scale): ScaledInt, divisor: i64) -> Option<ScaledInt> {
    let (size, divisor) = (u64::try_from(dividend.unsigned_abs()).ok()?, u64::try_from(divisor).ok()?);
    // Returns the weight and value of the leading group of four digits. Groups are aligned at the decimal point.
    let lead = |number: u64, scale: u32| {
        let padded = number.checked_mul(10_u64.pow(scale.next_multiple_of(4) - scale))?;
        let Some(digits) = padded.checked_ilog10() else { return Some((0, 0)) };
        Some(((digits / 4) as i32 - scale.div_ceil(4) as i32, padded / 10_000_u64.pow(digits / 4)))
    };
    let (above, below) = (lead(size, dividend_scale)?, lead(divisor, 0)?);
    let scale =
        (16 - 4 * (above.0 - below.0 - i32::from(above.1 <= below.1))).max(dividend_scale as i32) as u32;
    let rounded = i128::from(size)
        .checked_mul(10_i128.checked_pow(scale - dividend_scale)?)?
        .checked_add((divisor / 2).into())?
        .checked_div(divisor.into())?;
    (scale <= 36).then_some((dividend.signum() * rounded, scale))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotients_match_numeric_division() {
        let sizes = [0, 1, 2, 3, 7, 9_999, 10_000, 10_001, 29_999, 123_456_789, 1 << 40, i64::MAX];
        for dividend in sizes.map(i128::from).into_iter().flat_map(|size| [size, -size]) {
            for (&divisor, scale) in
                sizes[1..].iter().flat_map(|size| [0, 1, 2, 4, 7, 18].map(|scale| (size, scale)))
            {
                let Some(units) = divide_by_count((dividend, scale), divisor) else { continue };
                let Ok(Datum::Numeric(sum)) = to_datum((dividend, scale)) else { panic!("not a number") };
                let expect = crate::accumulate::numeric_average((*sum).clone(), divisor);
                assert_eq!(format!("{:?}", to_datum(units)), format!("{expect:?}"), "{sum:?} / {divisor}");
            }
        }
        assert_eq!(divide_by_count((3, 0), 2), Some((15 * 10_i128.pow(15), 16)));
        assert_eq!(divide_by_count((0, 0), 0), None);
    }
}
