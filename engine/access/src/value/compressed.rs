//! Wraps the output of [`crate::compression`] as an inline value of a row.

use super::{TAG_COMPRESSED, ValueReader, put_length_prefixed};

pub(crate) fn encode_compressed_value(compressed: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(compressed.len() + 4);
    put_length_prefixed(&mut value, TAG_COMPRESSED, compressed);
    value
}

/// Returns the compressed bytes, or `None` if `value` is not an inline compressed value.
pub(crate) fn decode(value: &[u8]) -> Option<&[u8]> {
    ValueReader::new(value.strip_prefix(&[TAG_COMPRESSED])?).read_length_prefixed().ok()
}
