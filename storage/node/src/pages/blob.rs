//! Blobs: the byte strings that a page file consists of, and references to them.

use std::cell::RefCell;

use redoubt_io::IO_ALIGNMENT;
use redoubt_page::PAGE_BYTES;
use redoubt_page::compression::{CompressedData, ZSTD_LEVEL};
use zstd::bulk::{Compressor, Decompressor};

use crate::log::bytes::{u32_at, u64_at};

/// The size of a blob reference in a superblock.
pub(super) const BLOB_REF_BYTES: usize = 16;
/// Blobs smaller than this are not compressed.
const MIN_BYTES_TO_COMPRESS: usize = 256;

thread_local! {
    static COMPRESSOR: RefCell<Compressor<'static>> = Compressor::new(ZSTD_LEVEL).expect("zstd has this level").into();
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// How a blob's contents are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Encoding {
    /// The contents are not compressed.
    Plain = 1,
    /// The contents are one or more zstd frames. Their uncompressed size is at most one page.
    Zstd = 2,
    /// The blob is an 8 KiB file slot of page store format version 1, which starts with its own checksum.
    Version1Slot = 3,
}

impl Encoding {
    /// Decodes an encoding tag. Zero means that there is no blob.
    pub(super) fn from_bits(bits: u8) -> Option<Self> {
        [Self::Plain, Self::Zstd, Self::Version1Slot].into_iter().find(|encoding| *encoding as u8 == bits)
    }
}

/// A blob's location and expected checksum. Because the checksum is stored apart from the blob, it detects a lost
/// write, which leaves older data at that location.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BlobRef {
    /// The blob's offset in the file.
    pub offset: u64,
    /// The blob's stored length in bytes, including the trailer that encryption adds.
    pub len: u16,
    /// The CRC-32C of the blob before encryption.
    pub checksum: u32,
    /// The blob's encoding.
    pub encoding: Encoding,
    /// Whether a second copy of the blob starts at the next device block after the first.
    pub has_twin: bool,
}

impl BlobRef {
    /// Returns the number of bytes from the blob's start to the end of its last copy.
    pub(super) fn span_bytes(self) -> u64 {
        let len = u64::from(self.len);
        len + if self.has_twin { len.next_multiple_of(IO_ALIGNMENT as u64) } else { 0 }
    }

    pub(super) fn end_offset(self) -> u64 {
        self.offset.saturating_add(self.span_bytes())
    }

    /// Returns a reference to each copy of the blob.
    pub(super) fn copies(self) -> impl Iterator<Item = Self> {
        let first = Self { has_twin: false, ..self };
        let twin = Self { offset: self.end_offset() - u64::from(self.len), ..first };
        std::iter::once(first).chain(self.has_twin.then_some(twin))
    }

    pub(super) fn encode(self) -> [u8; BLOB_REF_BYTES] {
        let mut out = [0; BLOB_REF_BYTES];
        out[..8].copy_from_slice(&self.offset.to_le_bytes());
        out[8..12].copy_from_slice(&self.checksum.to_le_bytes());
        out[12..14].copy_from_slice(&self.len.to_le_bytes());
        out[14] = self.encoding as u8;
        out[15] = self.has_twin.into();
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self {
            offset: u64_at(bytes, 0),
            checksum: u32_at(bytes, 8),
            len: u16::from_le_bytes([bytes[12], bytes[13]]),
            encoding: Encoding::from_bits(bytes[14])?,
            has_twin: bytes[15] != 0,
        })
    }
}

/// A blob in memory: encoded, and not encrypted.
#[derive(Debug)]
pub(super) struct Blob {
    pub bytes: Vec<u8>,
    pub encoding: Encoding,
}

impl Blob {
    pub fn plain(bytes: Vec<u8>) -> Self {
        Self { bytes, encoding: Encoding::Plain }
    }

    /// Creates a compressed blob, or a plain one if compression saves less than an eighth.
    pub fn compress_if_worthwhile(contents: &[u8]) -> Self {
        assert!(contents.len() <= PAGE_BYTES, "no more than a page is decompressed");
        compress(contents)
            .map_or_else(|| Self::plain(contents.to_vec()), |bytes| Self { bytes, encoding: Encoding::Zstd })
    }

    /// Returns the decompressed contents, or `None` if decompression fails.
    pub fn into_contents(self) -> Option<Vec<u8>> {
        if self.encoding != Encoding::Zstd {
            return Some(self.bytes);
        }
        let mut contents = Vec::with_capacity(PAGE_BYTES);
        DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress_to_buffer(&self.bytes, &mut contents)).ok()?;
        CompressedData::Page.count_decompression(contents.len());
        Some(contents)
    }
}

fn compress(contents: &[u8]) -> Option<Vec<u8>> {
    if contents.len() < MIN_BYTES_TO_COMPRESS {
        return None;
    }
    CompressedData::Page.count_compression(contents.len());
    COMPRESSOR.with_borrow_mut(|zstd| {
        let mut out = [0; PAGE_BYTES];
        let len = zstd.compress_to_buffer(contents, &mut out[..]).ok()?;
        (len <= contents.len() / 8 * 7).then(|| out[..len].to_vec())
    })
}
