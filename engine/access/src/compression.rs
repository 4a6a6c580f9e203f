//! Compression of large values.
//!
//! ```text
//! compressed value   0x51, the method's letter, u32 length before compression, the compressed data
//! ```
//!
//! No value has the tag 0x51, so the first byte shows whether stored bytes are compressed.

mod reuse;

pub use reuse::CompressionReuseGuard;
pub(crate) use reuse::{find_cached_compressed_value, without_caching};

use redoubt_buffer::fields::u32_at;
use redoubt_error::{PgError, PgResult};
use std::borrow::Cow;

const COMPRESSED_TAG: u8 = 0x51;
const HEADER_BYTES: usize = 6;
/// The highest compression ratio that pglz or LZ4 can reach.
const MAX_COMPRESSION_RATIO: usize = 255;

/// Compresses a value with `method`, an `attcompression` letter. Returns `None` unless that saves at least a quarter.
pub(crate) fn compress(value: &[u8], method: char) -> Option<Vec<u8>> {
    let len = u32::try_from(value.len()).ok()?;
    let bytes = if method == 'l' { lz4_flex::block::compress(value) } else { pglz_compress(value)? };
    (HEADER_BYTES + bytes.len() <= value.len() / 4 * 3)
        .then(|| [&[COMPRESSED_TAG, method as u8][..], &len.to_le_bytes(), &bytes].concat())
}

/// Returns the name of the compression method of a stored value, or `None` if it is not compressed.
pub(crate) fn method_name(stored: &[u8]) -> Option<&'static str> {
    match stored {
        [COMPRESSED_TAG, b'l', ..] => Some("lz4"),
        [COMPRESSED_TAG, ..] => Some("pglz"),
        _ => None,
    }
}

/// Reserves memory before a large value is read: enough for its bytes and for the copy in its datum.
pub(crate) fn reserve_value_memory(len: usize) -> PgResult<()> {
    redoubt_functions::memory::check_allocation(len.saturating_mul(2))
}

/// Returns the value in `stored`, decompressing it if necessary.
pub(crate) fn decompress_if_needed(stored: Cow<'_, [u8]>) -> PgResult<Vec<u8>> {
    if method_name(&stored).is_none() {
        return Ok(stored.into_owned());
    }
    decompress(&stored).inspect(|value| reuse::cache_compressed(value, stored))
}

/// Whether `stored`, after decompression if necessary, equals `value`.
pub(crate) fn decompressed_equals(stored: &[u8], value: &[u8]) -> PgResult<bool> {
    if method_name(stored).is_none() {
        return Ok(stored == value);
    }
    Ok(uncompressed_len(stored) == value.len() && decompress(stored)? == value)
}

/// Returns the uncompressed length given in the header of a compressed value.
pub fn uncompressed_len(compressed: &[u8]) -> usize {
    compressed.first_chunk::<HEADER_BYTES>().map_or(0, |header| u32_at(header, 2) as usize)
}

fn decompress(stored: &[u8]) -> PgResult<Vec<u8>> {
    let corrupt = || PgError::data_corrupted("compressed data is corrupt");
    let Some((header @ [COMPRESSED_TAG, method, ..], bytes)) = stored.split_first_chunk::<HEADER_BYTES>()
    else {
        return Err(corrupt());
    };
    let len = u32_at(header, 2) as usize;
    let value = match method {
        _ if len > bytes.len() * MAX_COMPRESSION_RATIO => None,
        b'l' => reserve_value_memory(len).map(|()| lz4_flex::block::decompress(bytes, len).ok())?,
        _ => reserve_value_memory(len).map(|()| pglz_decompress(bytes, len, true))?,
    };
    value.filter(|value| value.len() == len).ok_or_else(corrupt)
}

// In pglz, every eight items are preceded by a flag byte, lowest bit first. An item is either a literal byte or a
// back-reference. A back-reference has 12 bits of distance around 4 bits of length, plus an extra length byte if those
// 4 bits are all set.
const MAX_MATCH_DISTANCE: usize = 0xfff;
const MIN_MATCH_LEN: usize = 3;
const LONG_MATCH_LEN: usize = MIN_MATCH_LEN + 0xf;
const MAX_MATCH_LEN: usize = LONG_MATCH_LEN + 0xff;

/// Compresses in the pglz format. Returns `None` if the start of the input has no repetition or does not get shorter.
pub fn pglz_compress(input: &[u8]) -> Option<Vec<u8>> {
    const MAX_BYTES_WITHOUT_MATCH: usize = 2048;
    const MAX_BYTES_WITHOUT_SHRINKING: usize = 16 * 1024;
    const HASH_BITS: u32 = 12;
    let (mut latest, mut out, mut at) = ([0_u32; 1 << HASH_BITS], Vec::with_capacity(input.len() / 2), 0);
    while at < input.len() {
        let flags = out.len();
        let is_all_literals = flags == at / 8 * 9;
        if at > MAX_BYTES_WITHOUT_MATCH && is_all_literals || at > MAX_BYTES_WITHOUT_SHRINKING && flags > at {
            return None;
        }
        out.push(0);
        for bit in 0..8 {
            let (rest, mut from) = (&input[at..], at);
            if let Some(word) = rest.first_chunk() {
                let hash = u32::from_le_bytes(*word).wrapping_mul(0x9e37_79b1) >> (32 - HASH_BITS);
                from = std::mem::replace(&mut latest[hash as usize], at as u32) as usize;
            }
            let distance = at - from;
            let most = if (1..=MAX_MATCH_DISTANCE).contains(&distance) { MAX_MATCH_LEN } else { 0 };
            let len = rest.iter().zip(&input[from..]).take(most).take_while(|(a, b)| a == b).count();
            if len < MIN_MATCH_LEN {
                let Some(byte) = rest.first() else { break };
                out.push(*byte);
                at += 1;
                continue;
            }
            out[flags] |= 1 << bit;
            out.extend([
                ((distance >> 8 << 4) | (len.min(LONG_MATCH_LEN) - MIN_MATCH_LEN)) as u8,
                distance as u8,
            ]);
            out.extend(len.checked_sub(LONG_MATCH_LEN).map(|more| more as u8));
            at += len;
        }
    }
    Some(out)
}

/// Decompresses up to `len` bytes of pglz data. With `whole`, the entire input must yield exactly `len` bytes. Returns
/// `None` if the data is corrupt.
pub fn pglz_decompress(input: &[u8], len: usize, whole: bool) -> Option<Vec<u8>> {
    /// The number of bytes copied for a short back-reference, regardless of its actual length. A copy of fixed size
    /// avoids a `memmove` call.
    const FIXED_MATCH_COPY_BYTES: usize = 16;
    let most = len.min(input.len() * MAX_COMPRESSION_RATIO);
    let (mut out, mut at) = (vec![0; most + FIXED_MATCH_COPY_BYTES], 0);
    let mut input = input.iter().map(|byte| usize::from(*byte));
    while at < most
        && let Some(flags) = input.next()
    {
        for bit in 0..8 {
            if at == most {
                break;
            }
            let Some(first) = input.next() else { break };
            if flags & (1 << bit) == 0 {
                out[at] = first as u8;
                at += 1;
                continue;
            }
            let distance = (first >> 4 << 8) | input.next()?;
            let short = (first & 0xf) + MIN_MATCH_LEN;
            let end = most.min(at + short + if short == LONG_MATCH_LEN { input.next()? } else { 0 });
            let from = at.checked_sub(distance).filter(|_| distance > 0)?;
            if end - at <= FIXED_MATCH_COPY_BYTES.min(distance) {
                out.copy_within(from..from + FIXED_MATCH_COPY_BYTES, at);
                at = end;
            }
            while at < end {
                let count = (end - at).min(at - from);
                out.copy_within(from..from + count, at);
                at += count;
            }
        }
    }
    out.truncate(at);
    (!whole || out.len() == len && input.next().is_none()).then_some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pglz_round_trips_matches_of_every_distance_and_length() {
        for (distance, length) in
            (1..40).flat_map(|distance| [3, 15, 16, 17, 18, 300].map(|length| (distance, length)))
        {
            let copy = |mark: u8| (0..distance).cycle().take(usize::from(distance) + length).chain([mark]);
            let value: Vec<u8> = (100..140).flat_map(copy).collect();
            let packed = pglz_compress(&value).expect("it repeats itself");
            assert_eq!(
                pglz_decompress(&packed, value.len(), true).as_ref(),
                Some(&value),
                "{distance}, {length}"
            );
            assert_eq!(pglz_decompress(&packed, 101, false).as_deref(), Some(&value[..101]));
            assert_eq!(pglz_decompress(&packed, value.len() + 1, true), None);
        }
    }
}
