//! An item described by its difference from another: the content of [`crate::Op::CopyItem`].
//!
//! A delta is a sequence of steps. Each has literal bytes (length, bytes), then a range of the source (offset, length).

use alloc::vec::Vec;

use crate::page::MAX_ITEM_BYTES;
use crate::varint::{Reader, put_varint};

/// A shorter match would not pay for its step.
const MIN_MATCH_BYTES: usize = 8;

/// Appends the delta that makes `item` of `source`. It finds what has kept its distance from the start or from the end.
pub fn encode_delta(source: &[u8], item: &[u8], out: &mut Vec<u8>) {
    let (mut literal_start, mut at) = (0, 0);
    while let Some(wanted) = item[at..].first_chunk::<MIN_MATCH_BYTES>() {
        let matches = |offset: &usize| source.get(*offset..).and_then(<[u8]>::first_chunk) == Some(wanted);
        let from_end = source.len().checked_sub(item.len() - at);
        let Some(offset) = Some(at).filter(matches).or_else(|| from_end.filter(matches)) else {
            at += 1;
            continue;
        };
        let len = common_prefix(&source[offset..], &item[at..]);
        put_step(out, &item[literal_start..at], offset, len);
        at += len;
        literal_start = at;
    }
    if literal_start < item.len() {
        put_step(out, &item[literal_start..], 0, 0);
    }
}

/// Builds the item in `out`. Nothing when the delta is malformed, reaches outside the source, or makes too long an item.
pub fn decode_delta<'a>(source: &[u8], delta: &[u8], out: &'a mut [u8; MAX_ITEM_BYTES]) -> Option<&'a [u8]> {
    let (mut reader, mut end) = (Reader::new(delta), 0);
    while !reader.is_empty() {
        let literal = reader.slice("literal length", MAX_ITEM_BYTES).ok()?;
        let offset = usize::from(reader.u16("source offset").ok()?);
        let len = usize::from(reader.u16("source length").ok()?);
        for part in [literal, source.get(offset..offset + len)?] {
            out.get_mut(end..end + part.len())?.copy_from_slice(part);
            end += part.len();
        }
    }
    Some(&out[..end])
}

fn put_step(out: &mut Vec<u8>, literal: &[u8], offset: usize, len: usize) {
    put_varint(out, literal.len() as u64);
    out.extend_from_slice(literal);
    put_varint(out, offset as u64);
    put_varint(out, len as u64);
}

fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    let words = left.as_chunks::<8>().0.iter().zip(right.as_chunks::<8>().0);
    let at = 8 * words.take_while(|(left, right)| left == right).count();
    at + left[at..].iter().zip(&right[at..]).take_while(|(left, right)| left == right).count()
}
