//! How pages are compressed in the file cache.

use parking_lot::Mutex;
use redoubt_page::compression::{self, CompressedData, ZSTD_LEVEL};
use redoubt_page::{PAGE_BYTES, Page};
use zstd::bulk::Compressor;
use zstd::zstd_safe::CParameter;

use super::files::slots_per_block_for;
use crate::kinds;

/// A zstd level without Huffman coding. B-tree nodes often do not need that coding, and decompress a third faster
/// without it.
const FAST_ZSTD_LEVEL: i32 = -1;
/// The typical size of a B-tree node at [`ZSTD_LEVEL`], in percent of its size at [`FAST_ZSTD_LEVEL`].
const HUFFMAN_SIZE_PERCENT: usize = 80;

/// Idle compression contexts. They are pooled because a context per thread would cost 200 kB for every session that
/// waits for a page.
static COMPRESSORS: Mutex<Vec<Compressor<'static>>> = Mutex::new(Vec::new());

/// The compression algorithm of a cached page. A slot's header stores the discriminant plus the compressed length.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub(super) enum Codec {
    Lz4 = 0,
    Zstd = 1 << 15,
}

impl Codec {
    /// Splits the header of a file cache slot into the codec and the length of the compressed page.
    pub(super) fn from_header(header: u16) -> (Self, usize) {
        let codec = if header < Self::Zstd as u16 { Self::Lz4 } else { Self::Zstd };
        (codec, usize::from(header - codec as u16))
    }

    pub(super) fn compress(self, page: &Page) -> Option<Vec<u8>> {
        CompressedData::FileCache.count_compression(PAGE_BYTES);
        if self == Self::Lz4 {
            return Some(lz4_flex::block::compress(page.bytes()));
        }
        let spare = COMPRESSORS.lock().pop();
        let mut context = spare.or_else(|| Compressor::new(ZSTD_LEVEL).ok())?;
        let mut compress_at = |level| {
            context.set_parameter(CParameter::CompressionLevel(level)).ok()?;
            context.compress(page.bytes()).ok()
        };
        let fast = (page.kind() == kinds::BTREE_NODE).then(|| compress_at(FAST_ZSTD_LEVEL)).flatten();
        let compressed = fast.filter(|fast| is_small_enough(fast.len())).or_else(|| compress_at(ZSTD_LEVEL));
        COMPRESSORS.lock().push(context);
        compressed
    }

    pub(super) fn decompress(self, compressed: &[u8], page: &mut [u8; PAGE_BYTES]) -> Option<usize> {
        match self {
            Self::Lz4 => lz4_flex::block::decompress_into(compressed, page).ok(),
            Self::Zstd => compression::decompress(compressed, page),
        }
    }
}

/// Whether a page needs no further compression. That is so if it is small enough to share a cache file block with other
/// pages, and Huffman coding is unlikely to let more pages fit.
fn is_small_enough(compressed_bytes: usize) -> bool {
    let slots = slots_per_block_for(compressed_bytes);
    slots > 1 && slots == slots_per_block_for(compressed_bytes * HUFFMAN_SIZE_PERCENT / 100)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_page::{Op, PageId, PageKind, apply_op};

    /// Test helper: compresses a page that holds `digits` random hexadecimal digits, checks that it decompresses
    /// correctly, and returns the compressed size.
    fn compressed_bytes(kind: PageKind, digits: usize) -> usize {
        let mut state = 1_u64;
        let digits = Vec::from_iter((0..digits).map(|_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            b"0123456789abcdef"[(state >> 60) as usize]
        }));
        let mut page = Page::never_written(PageId::new(1));
        apply_op(&mut page, &Op::Initialise { kind, special: &digits }).expect("it fits");
        let (compressed, mut restored) = (Codec::Zstd.compress(&page).expect("compressed"), [0; PAGE_BYTES]);
        assert_eq!(Codec::Zstd.decompress(&compressed, &mut restored), Some(PAGE_BYTES));
        assert!(restored == *page.bytes());
        compressed.len()
    }

    #[test]
    fn btree_nodes_use_huffman_coding_only_for_a_smaller_slot() {
        assert!(compressed_bytes(kinds::BTREE_NODE, 1500) > 1400);
        assert!(compressed_bytes(kinds::HEAP, 1500) < 1100);
        assert_eq!(slots_per_block_for(compressed_bytes(kinds::BTREE_NODE, 2300)), 4);
        assert_eq!(slots_per_block_for(compressed_bytes(kinds::BTREE_NODE, 6000)), 2);
    }
}
