//! Describes the stored value format to the row filters that run on storage nodes.

use std::ops::RangeInclusive;

use redoubt_page::filter::{Comparison, LENGTH_PREFIXED, UNUSED_TAG};

use super::*;

/// Returns, for each tag, the number of bytes that follow it, as [`ValueReader::skip`] would skip them.
pub(crate) fn lengths_by_tag() -> [u8; 256] {
    let length = |tag: usize, filler: u8| {
        let mut value = [filler; 128];
        value[0] = tag as u8;
        ValueReader::new(&value).raw().map_or(UNUSED_TAG, |raw| raw.len() as u8 - 1)
    };
    std::array::from_fn(|tag| if length(tag, 0) == length(tag, 1) { length(tag, 0) } else { LENGTH_PREFIXED })
}

/// Returns the range of tags that a value with this tag can be compared with, and the comparison method.
pub(crate) fn comparison(tag: u8) -> Option<(RangeInclusive<u8>, Comparison)> {
    Some(match tag {
        FALSE | TRUE => (FALSE..=TRUE, Comparison::Tag),
        INT2..=0x18 => (INT2..=INT8 + 8, Comparison::Signed),
        DATE..=0x2c => (DATE..=DATE + 4, Comparison::Signed),
        TIMESTAMP | TIMESTAMPTZ => (tag..=tag, Comparison::Signed),
        FLOAT8 => (tag..=tag, Comparison::Float),
        UUID => (tag..=tag, Comparison::Bytes),
        NUMERIC => (tag..=tag, Comparison::Decimal),
        SHORT_TEXT.. => (SHORT_TEXT..=u8::MAX, Comparison::Bytes),
        _ => return None,
    })
}

/// Appends `units * 10^-scale` as a value of the same type as `stored`.
pub(crate) fn put_with_same_type(stored: &[u8], units: i64, scale: u8, out: &mut Vec<u8>) -> PgResult<()> {
    match *stored {
        [NUMERIC, ..] => put_numeric_units(units.into(), scale.into(), out),
        [tag @ (TIMESTAMP | TIMESTAMPTZ), ..] => put(out, tag, &units.to_le_bytes()),
        [tag @ (INT2..=0x18 | DATE..=0x2c), ref bytes @ ..] => {
            put_signed(out, tag - bytes.len() as u8, units)
        }
        _ => return Err(corrupt_value_error("a total of what is no number")),
    }
    Ok(())
}
