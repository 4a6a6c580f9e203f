//! Wraps the output of [`crate::compression`] as an inline value of a row.

use super::{COMPRESSED, Values, put_long};

pub(crate) fn encode(compressed: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(compressed.len() + 4);
    put_long(&mut value, COMPRESSED, compressed);
    value
}

/// Returns the compressed bytes, or `None` if `value` is not an inline compressed value.
pub(crate) fn decode(value: &[u8]) -> Option<&[u8]> {
    Values::new(value.strip_prefix(&[COMPRESSED])?).long().ok()
}
