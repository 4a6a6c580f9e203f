//! How pages are compressed in the file cache.

use parking_lot::Mutex;
use redoubt_page::PAGE_BYTES;
use zstd::bulk::Compressor;

/// The zstd compression level. It is the fastest level that can compress text and digits even if they contain no
/// repeated sequences.
const ZSTD_LEVEL: i32 = 1;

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
    /// Splits a slot's header into the codec and the compressed length.
    pub(super) fn from_header(header: u16) -> (Self, usize) {
        let codec = if header < Self::Zstd as u16 { Self::Lz4 } else { Self::Zstd };
        (codec, usize::from(header - codec as u16))
    }

    pub(super) fn compress(self, page: &[u8]) -> Option<Vec<u8>> {
        if self == Self::Lz4 {
            return Some(lz4_flex::block::compress(page));
        }
        let spare = COMPRESSORS.lock().pop();
        let mut context = spare.or_else(|| Compressor::new(ZSTD_LEVEL).ok())?;
        let compressed = context.compress(page).ok();
        COMPRESSORS.lock().push(context);
        compressed
    }

    pub(super) fn decompress(self, compressed: &[u8], page: &mut [u8; PAGE_BYTES]) -> Option<usize> {
        match self {
            Self::Lz4 => lz4_flex::block::decompress_into(compressed, page).ok(),
            Self::Zstd => redoubt_client::decompress(compressed, page),
        }
    }
}
