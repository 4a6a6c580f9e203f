//! Compression of log records.
//!
//! A bulk load's records are repetitive, and every node of a shard stores them. They are compressed once, before they
//! are checksummed, copied and written several times. Short blocks are not compressed, because a commit is waiting for
//! them. Over a network, the writer compresses the blocks once for all nodes. Blocks of compressed page images are left
//! as they are.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::VecDeque;

use redoubt_page::are_mostly_compressed_images;
use redoubt_page::compression::{CompressedData, ZSTD_LEVEL};
use redoubt_protocol::{MAX_BATCH_BYTES, RecordBatch, SharedBytes};
use zstd::bulk::{Compressor, Decompressor};

use super::ring::{MAX_BLOCK_PAYLOAD_BYTES, MIN_CHUNK_BYTES};

/// Blocks with fewer bytes of records are stored uncompressed.
pub const MIN_BYTES_TO_COMPRESS: usize = 8 * 1024;

thread_local! {
    /// A cached decompressor. Creating one costs a third as much as decompressing a block.
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Compresses the records of successive blocks.
pub struct BlockCompressor {
    compressor: Compressor<'static>,
    scratch: Vec<u8>,
    /// The blocks of records that were compressed in advance, each paired with its compressed form.
    precompressed_blocks: VecDeque<(SharedBytes, Option<SharedBytes>)>,
}

impl Default for BlockCompressor {
    fn default() -> Self {
        let compressor = Compressor::new(ZSTD_LEVEL).expect("zstd has this level");
        Self { compressor, scratch: Vec::new(), precompressed_blocks: VecDeque::new() }
    }
}

impl BlockCompressor {
    /// Returns the compressed records, or `None` if compression saves less than an eighth, or is not worth trying.
    pub fn compress(&mut self, records: &[u8]) -> Option<SharedBytes> {
        if records.len() < MIN_BYTES_TO_COMPRESS {
            return None;
        }
        if let Some(at) =
            self.precompressed_blocks.iter().position(|(body, _)| std::ptr::eq(body.as_slice(), records))
        {
            return self.precompressed_blocks.remove(at)?.1;
        }
        if are_mostly_compressed_images(records) {
            return None;
        }
        CompressedData::Log.count_compression(records.len());
        self.scratch.resize(records.len() / 8 * 7, 0);
        // The only possible error is that the output does not fit.
        let bytes = self.compressor.compress_to_buffer(records, &mut self.scratch[..]).ok()?;
        Some(SharedBytes::from(self.scratch[..bytes].to_vec()))
    }

    /// Compresses a block in advance, so that [`BlockCompressor::split_and_compress`] can reuse the result.
    pub(crate) fn precompress(&mut self, body: SharedBytes) {
        let packed = self.compress(&body);
        self.precompressed_blocks.push_back((body, packed));
    }

    /// Drops the precompressed blocks that have not been used.
    pub(crate) fn clear_precompressed(&mut self) {
        self.precompressed_blocks.clear();
    }

    /// Splits a batch into blocks, and yields each block's records, record count and compressed form. Blocks that
    /// arrived compressed are not compressed again.
    pub fn split_and_compress(
        &mut self,
        batch: &RecordBatch,
    ) -> impl Iterator<Item = (SharedBytes, u32, Option<SharedBytes>)> {
        let mut sent = batch.compressed_blocks().cloned();
        split_batch_into_blocks(batch).map(move |(body, count)| {
            let packed = match sent.as_mut().and_then(take_block) {
                Some((plain_bytes, stored)) if plain_bytes == body.len() => {
                    (stored.len() < plain_bytes).then_some(stored)
                }
                _ => {
                    // The writer split the batch differently, so its remaining blocks will not line up either.
                    sent = None;
                    self.compress(&body)
                }
            };
            (body, count, packed)
        })
    }

    /// Compresses a batch into its wire format: a sequence of blocks, each with its uncompressed and compressed length.
    pub fn compress_batch(&mut self, batch: &RecordBatch) -> SharedBytes {
        // A single block of a load may consist mostly of rows. Compressing it would make every node decompress it.
        let is_load = are_mostly_compressed_images(batch.bytes());
        let mut out = Vec::new();
        for (body, _) in split_batch_into_blocks(batch) {
            let packed = if is_load { None } else { self.compress(&body) };
            let stored = packed.as_ref().unwrap_or(&body);
            out.extend([body.len(), stored.len()].iter().flat_map(|bytes| (*bytes as u32).to_le_bytes()));
            out.extend_from_slice(stored);
        }
        out.into()
    }
}

/// The inverse of [`BlockCompressor::compress_batch`]. Returns `None` if the input is malformed.
pub fn decompress_batch(blocks: SharedBytes) -> Option<RecordBatch> {
    let mut rest = blocks.clone();
    let plain_bytes: usize = std::iter::from_fn(|| take_block(&mut rest)).map(|(bytes, _)| bytes).sum();
    let (mut rest, mut records) = (blocks.clone(), Vec::with_capacity(plain_bytes.min(MAX_BATCH_BYTES)));
    while !rest.is_empty() {
        let start = records.len();
        let (plain_bytes, stored) =
            take_block(&mut rest).filter(|(bytes, _)| *bytes <= MAX_BATCH_BYTES - start)?;
        if stored.len() == plain_bytes {
            records.extend_from_slice(&stored);
        } else {
            records.resize(start + plain_bytes, 0);
            decompress_into(&stored, &mut records[start..])?;
        }
    }
    Some(RecordBatch::parse(records.into()).ok()?.with_compressed_blocks(blocks))
}

fn take_block(blocks: &mut SharedBytes) -> Option<(usize, SharedBytes)> {
    let [plain, stored] = blocks.as_chunks().0.first_chunk()?.map(|bytes| u32::from_le_bytes(bytes) as usize);
    let block = (stored <= plain.min(blocks.len() - 8)).then(|| blocks.slice(8..8 + stored))?;
    *blocks = blocks.slice(8 + stored..blocks.len());
    Some((plain, block))
}

fn decompress_into(packed: &[u8], out: &mut [u8]) -> Option<()> {
    CompressedData::Log.count_decompression(out.len());
    let bytes = DECOMPRESSOR.with_borrow_mut(|unpacker| unpacker.decompress_to_buffer(packed, out)).ok()?;
    (bytes == out.len()).then_some(())
}

/// Splits a batch's records into pieces that each fit in a block, unless a single record is larger, and yields each
/// piece with its record count.
pub(crate) fn split_batch_into_blocks(batch: &RecordBatch) -> impl Iterator<Item = (SharedBytes, u32)> {
    let (bytes, mut start, mut records_left) = (batch.bytes(), 0, batch.summary().record_count());
    std::iter::from_fn(move || {
        let (len_bytes, count) = match &bytes[start..] {
            [] => return None,
            rest if rest.len() <= MAX_BLOCK_PAYLOAD_BYTES => (rest.len(), records_left),
            rest => first_block_bytes_and_count(rest),
        };
        let part = bytes.slice(start..start + len_bytes);
        (start, records_left) = (start + len_bytes, records_left - count);
        Some((part, count))
    })
}

/// Returns the total length and count of the leading records that fit in one block. At least one record is included.
fn first_block_bytes_and_count(records: &[u8]) -> (usize, u32) {
    let (mut len_bytes, mut count) = (0, 0);
    for record in redoubt_page::record_summaries(records) {
        if count > 0 && len_bytes + record.len_bytes > MAX_BLOCK_PAYLOAD_BYTES {
            break;
        }
        len_bytes += record.len_bytes;
        count += 1;
    }
    assert!(count > 0, "the records of a batch can be delimited");
    (len_bytes, count)
}

/// Returns a block's payload with its records decompressed, or `None` if that fails. `plain_bytes` is their
/// uncompressed size, or zero if they are not compressed.
pub fn decompress_payload(payload: &[u8], records_at: usize, plain_bytes: u32) -> Option<Cow<'_, [u8]>> {
    if plain_bytes == 0 {
        return Some(Cow::Borrowed(payload));
    }
    // No record is longer than a chunk, so do not allocate memory for a larger claimed size.
    let plain_bytes = usize::try_from(plain_bytes).ok().filter(|bytes| *bytes <= MIN_CHUNK_BYTES)?;
    let (directory, packed) = payload.split_at_checked(records_at)?;
    let mut out = vec![0; records_at + plain_bytes];
    out[..records_at].copy_from_slice(directory);
    decompress_into(packed, &mut out[records_at..])?;
    Some(Cow::Owned(out))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POSITIONS_BYTES: usize = 32;

    fn decompress(payload: &[u8], plain_bytes: u32) -> Option<Cow<'_, [u8]>> {
        super::decompress_payload(payload, POSITIONS_BYTES, plain_bytes)
    }

    fn stored_payload(positions: [u8; POSITIONS_BYTES], records: &[u8]) -> Vec<u8> {
        [&positions, records].concat()
    }

    #[test]
    fn compressed_records_round_trip() {
        let mut packer = BlockCompressor::default();
        let positions = [7; POSITIONS_BYTES];
        for count in [1000, 2000, 4000_u32] {
            let records: Vec<u8> = (0..count).flat_map(|at| [at.to_le_bytes(), *b"row "].concat()).collect();
            let packed = packer.compress(&records);
            assert_eq!(packed.is_some(), records.len() >= MIN_BYTES_TO_COMPRESS, "{count}");
            let Some(packed) = packed else { continue };
            assert!(packed.len() < records.len() / 2, "{} of {}", packed.len(), records.len());
            let payload = stored_payload(positions, &packed);
            let unpacked = decompress(&payload, records.len() as u32).expect("it was packed");
            assert_eq!(*unpacked, stored_payload(positions, &records));
            for wrong in [records.len() as u32 - 1, records.len() as u32 + 1, u32::MAX] {
                assert_eq!(decompress(&payload, wrong), None, "{wrong}");
            }
            assert_eq!(decompress(&payload[..payload.len() - 1], records.len() as u32), None);
            assert_eq!(decompress(&payload, 0).as_deref(), Some(&payload[..]), "as it is stored");
        }
    }

    #[test]
    fn blocks_with_wrong_lengths_are_rejected() {
        for lengths in [[4, 4], [4, 5], [3, 4], [9, 4], [9, 9], [u32::MAX, 4], [4, u32::MAX]] {
            let blocks = [lengths.map(u32::to_le_bytes).as_flattened(), b"junk"].concat();
            (0..=blocks.len())
                .for_each(|end| assert_eq!(decompress_batch(blocks[..end].to_vec().into()), None));
        }
    }

    #[test]
    fn incompressible_records_are_stored_uncompressed() {
        let mut state = 1_u64;
        let mut random = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        };
        let noise: Vec<u8> = (0..2 * MIN_BYTES_TO_COMPRESS).map(|_| random()).collect();
        assert_eq!(BlockCompressor::default().compress(&noise).map(|packed| packed.len()), None);
    }
}
