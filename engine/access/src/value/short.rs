//! Encodes strings and integers in as few bytes as possible.

use super::{TAG_SHORT_TEXT, TAG_TEXT, put_tagged};
use redoubt_page::put_varint;

/// Appends a string, padded with `spaces` trailing spaces.
#[inline]
pub fn put_text(text: &str, spaces: usize, out: &mut Vec<u8>) {
    match text.len() + spaces {
        len @ ..128 => out.push(TAG_SHORT_TEXT | len as u8),
        len => {
            out.push(TAG_TEXT);
            put_varint(out, len as u64);
        }
    }
    out.extend_from_slice(text.as_bytes());
    out.resize(out.len() + spaces, b' ');
}

/// Appends an integer in the fewest bytes that sign-extend to its value.
pub(super) fn put_signed(out: &mut Vec<u8>, tag: u8, value: i64) {
    let significant_bits = 64 - (value ^ value >> 63).leading_zeros();
    let len = if value == 0 { 0 } else { (significant_bits as usize + 1).div_ceil(8) };
    put_tagged(out, tag + len as u8, &value.to_le_bytes()[..len]);
}

pub(super) fn put_unsigned(out: &mut Vec<u8>, tag: u8, value: u32) {
    let len = (32 - value.leading_zeros() as usize).div_ceil(8);
    put_tagged(out, tag + len as u8, &value.to_le_bytes()[..len]);
}
