//! Stored values as a row filter has to be told of them.

use std::ops::RangeInclusive;

use redoubt_page::filter::{COUNTED, Comparison, NO_FIELD};

use super::*;

/// By tag, how many bytes follow: whatever [`Values::skip`] passes over.
pub(crate) fn lengths() -> [u8; 256] {
    let length = |tag: usize, filler: u8| {
        let mut value = [filler; 128];
        value[0] = tag as u8;
        Values::new(&value).raw().map_or(NO_FIELD, |raw| raw.len() as u8 - 1)
    };
    std::array::from_fn(|tag| if length(tag, 0) == length(tag, 1) { length(tag, 0) } else { COUNTED })
}

/// With which stored values one of this tag can be compared, and how.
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

/// Appends `units * 10^-scale` as a value of the same type as a stored one.
pub(crate) fn put_like(stored: &[u8], units: i64, scale: u8, out: &mut Vec<u8>) -> PgResult<()> {
    match *stored {
        [NUMERIC, ..] => put_numeric_units(units.into(), scale.into(), out),
        [tag @ (TIMESTAMP | TIMESTAMPTZ), ..] => put(out, tag, &units.to_le_bytes()),
        [tag @ (INT2..=0x18 | DATE..=0x2c), ref bytes @ ..] => {
            put_signed(out, tag - bytes.len() as u8, units)
        }
        _ => return Err(damaged("a total of what is no number")),
    }
    Ok(())
}
