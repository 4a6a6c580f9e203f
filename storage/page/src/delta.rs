//! Encodes an item as its difference from another item, for [`crate::Op::CopyItem`].
//!
//! A delta is a sequence of steps. Each has literal bytes (length, bytes), then a range of the source (offset, length).

use alloc::vec::Vec;
use core::ops::Range;

use crate::page::MAX_ITEM_BYTES;
use crate::varint::{Reader, put_varint};

/// The shortest run of bytes that a delta copies from the source item. For a shorter run, the reference would take more
/// bytes than it saves.
const MIN_MATCH_BYTES: usize = 8;

/// Appends a delta that turns `source` into `item`. It only finds matching bytes that have the same offset in both,
/// counted from the start or from the end.
pub fn encode_delta(source: &[u8], item: &[u8], out: &mut Vec<u8>) {
    let (mut literal_start, mut at) = (0, 0);
    while let Some(wanted) = item[at..].first_chunk::<MIN_MATCH_BYTES>() {
        // No match can begin at or before the last differing byte, so skip past it.
        let bytes_to_skip = |offset: usize| match source.get(offset..).and_then(<[u8]>::first_chunk) {
            Some(found) => {
                let difference = u64::from_le_bytes(*found) ^ u64::from_le_bytes(*wanted);
                MIN_MATCH_BYTES - difference.leading_zeros() as usize / 8
            }
            None => MIN_MATCH_BYTES,
        };
        let (mut offset, mut skip) = (at, bytes_to_skip(at));
        if skip > 0 && source.len() != item.len() {
            let left = item.len() - at;
            offset = source.len().abs_diff(left);
            skip = skip.min(if left <= source.len() { bytes_to_skip(offset) } else { offset });
        }
        if skip > 0 {
            at += skip;
            continue;
        }
        let len = common_prefix_len(&source[offset..], &item[at..]);
        write_delta_step(out, &item[literal_start..at], offset, len);
        at += len;
        literal_start = at;
    }
    if literal_start < item.len() {
        write_delta_step(out, &item[literal_start..], 0, 0);
    }
}

/// Calls `visit` for each step of a delta (some literal bytes, then a range of the source item), and returns the
/// resulting item's length. Returns `None` if the delta is malformed, refers to bytes outside the source, or produces
/// too long an item.
#[inline]
pub(crate) fn visit_delta_steps(
    source_bytes: usize,
    delta: &[u8],
    mut visit: impl FnMut(&[u8], Range<usize>),
) -> Option<usize> {
    let (mut reader, mut item_bytes) = (Reader::new(delta), 0);
    while !reader.is_empty() {
        let literal = reader.length_prefixed_slice("literal length", MAX_ITEM_BYTES).ok()?;
        let offset = usize::from(reader.u16("source offset").ok()?);
        let len = usize::from(reader.u16("source length").ok()?);
        item_bytes += literal.len() + len;
        if offset + len > source_bytes || item_bytes > MAX_ITEM_BYTES {
            return None;
        }
        visit(literal, offset..offset + len);
    }
    Some(item_bytes)
}

fn write_delta_step(out: &mut Vec<u8>, literal: &[u8], offset: usize, len: usize) {
    put_varint(out, literal.len() as u64);
    out.extend_from_slice(literal);
    put_varint(out, offset as u64);
    put_varint(out, len as u64);
}

fn common_prefix_len(left: &[u8], right: &[u8]) -> usize {
    let words = left.as_chunks::<8>().0.iter().zip(right.as_chunks::<8>().0);
    let at = 8 * words.take_while(|(left, right)| left == right).count();
    at + left[at..].iter().zip(&right[at..]).take_while(|(left, right)| left == right).count()
}
