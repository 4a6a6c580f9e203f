//! Describes the stored value format to the row filters that run on storage nodes.

use std::ops::RangeInclusive;

use redoubt_page::filter::{Comparison, LENGTH_PREFIXED_MARKER, UNUSED_TAG_MARKER};

use super::*;

/// Returns, for each type tag of a stored value, the number of bytes that follow the tag, as [`ValueReader::skip`]
/// would skip them.
pub(crate) fn value_length_by_type_tag() -> [u8; 256] {
    let length = |tag: usize, filler: u8| {
        let mut value = [filler; 128];
        value[0] = tag as u8;
        ValueReader::new(&value).next_stored_bytes().map_or(UNUSED_TAG_MARKER, |raw| raw.len() as u8 - 1)
    };
    std::array::from_fn(|tag| {
        if length(tag, 0) == length(tag, 1) { length(tag, 0) } else { LENGTH_PREFIXED_MARKER }
    })
}

/// Returns the range of type tags of the stored values that a value with this tag can be compared with, and the
/// comparison method.
pub(crate) fn comparison_for_tag(tag: u8) -> Option<(RangeInclusive<u8>, Comparison)> {
    Some(match tag {
        TAG_FALSE | TAG_TRUE => (TAG_FALSE..=TAG_TRUE, Comparison::FieldTag),
        TAG_INT2..=0x18 => (TAG_INT2..=TAG_INT8 + 8, Comparison::SignedInteger),
        TAG_DATE..=0x2c => (TAG_DATE..=TAG_DATE + 4, Comparison::SignedInteger),
        TAG_TIMESTAMP | TAG_TIMESTAMPTZ => (tag..=tag, Comparison::SignedInteger),
        TAG_FLOAT8 => (tag..=tag, Comparison::Float),
        TAG_UUID => (tag..=tag, Comparison::Bytes),
        TAG_NUMERIC => (tag..=tag, Comparison::Decimal),
        TAG_SHORT_TEXT.. => (TAG_SHORT_TEXT..=u8::MAX, Comparison::Bytes),
        _ => return None,
    })
}

/// Appends `units * 10^-scale` as a value of the same type as `stored`.
pub(crate) fn put_with_same_type(stored: &[u8], units: i64, scale: u8, out: &mut Vec<u8>) -> PgResult<()> {
    match *stored {
        [TAG_NUMERIC, ..] => put_scaled_numeric(units.into(), scale.into(), out),
        [tag @ (TAG_TIMESTAMP | TAG_TIMESTAMPTZ), ..] => put_tagged(out, tag, &units.to_le_bytes()),
        [tag @ (TAG_INT2..=0x18 | TAG_DATE..=0x2c), ref bytes @ ..] => {
            put_signed(out, tag - bytes.len() as u8, units)
        }
        _ => return Err(corrupt_value_error("a total of what is no number")),
    }
    Ok(())
}
