//! zstd for single pages, and the process's counts of all that it has compressed and decompressed for storage.

use alloc::vec::Vec;
use core::sync::atomic::{AtomicU64, Ordering};

use spin::mutex::SpinMutex;
use zstd_safe::{CCtx, DCtx};

use crate::page::PAGE_BYTES;

/// The fastest zstd level that also compresses text and digits in which nothing repeats.
pub const ZSTD_LEVEL: i32 = 1;
/// How many threads can use a kept context at the same time. Each further thread creates one for its call.
const KEPT_CONTEXTS: usize = 256;

static COMPRESSORS: ContextPool<CCtx<'static>> = ContextPool::new();
static DECOMPRESSORS: ContextPool<DCtx<'static>> = ContextPool::new();
static COMPRESSED_BYTES: [AtomicU64; CompressedData::ALL.len()] = [const { AtomicU64::new(0) }; _];
static DECOMPRESSED_BYTES: [AtomicU64; CompressedData::ALL.len()] = [const { AtomicU64::new(0) }; _];

/// What is compressed. All counts are of uncompressed bytes, and include attempts that saved too little.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressedData {
    /// A page image or a delta, for a record or a page store.
    Page,
    /// A block of records, for the network and a node's log.
    Log,
    /// A message with whole pages, or with records that a segment has missed.
    Message,
    /// A page of the file cache.
    FileCache,
    /// An object of the archive.
    Archive,
}

impl CompressedData {
    /// All kinds.
    pub const ALL: [Self; 5] = [Self::Page, Self::Log, Self::Message, Self::FileCache, Self::Archive];

    /// The kind's label in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Page => "page",
            Self::Log => "log",
            Self::Message => "message",
            Self::FileCache => "file_cache",
            Self::Archive => "archive",
        }
    }

    /// Counts one compression.
    pub fn count_compression(self, plain_bytes: usize) {
        COMPRESSED_BYTES[self as usize].fetch_add(plain_bytes as u64, Ordering::Relaxed);
    }

    /// Counts one decompression.
    pub fn count_decompression(self, plain_bytes: usize) {
        DECOMPRESSED_BYTES[self as usize].fetch_add(plain_bytes as u64, Ordering::Relaxed);
    }

    /// The bytes that this process has compressed.
    pub fn compressed_bytes(self) -> u64 {
        COMPRESSED_BYTES[self as usize].load(Ordering::Relaxed)
    }

    /// The bytes that this process has decompressed.
    pub fn decompressed_bytes(self) -> u64 {
        DECOMPRESSED_BYTES[self as usize].load(Ordering::Relaxed)
    }
}

/// Decompresses a stored image or delta, and counts it. Returns its length, or `None` if it is damaged or expands to more
/// than a page.
pub fn decompress_page(frames: &[u8], contents: &mut [u8; PAGE_BYTES]) -> Option<usize> {
    decompress(frames, contents).inspect(|len_bytes| CompressedData::Page.count_decompression(*len_bytes))
}

/// Decompresses one or more zstd frames. Returns the length, or `None` if they are damaged or do not fit.
pub fn decompress(frames: &[u8], contents: &mut [u8]) -> Option<usize> {
    DECOMPRESSORS.with(DCtx::create, |context| context.decompress(contents, frames).ok())
}

/// Returns a zstd frame that holds `contents` as they are, in raw blocks (RFC 8878, section 3.1.1). The library has no
/// level that skips compression.
///
/// # Panics
/// Panics if `contents` is empty, or has 4 GiB or more.
pub fn uncompressed_frame(contents: &[u8]) -> Vec<u8> {
    /// The magic number, and the descriptor of a single segment whose size takes four bytes.
    const FRAME_START: [u8; 5] = [0x28, 0xb5, 0x2f, 0xfd, 0xa0];
    const MAX_BLOCK_BYTES: usize = 128 << 10;
    assert!(!contents.is_empty(), "a frame has a block");
    let block_count = contents.len().div_ceil(MAX_BLOCK_BYTES);
    let mut frame = Vec::with_capacity(FRAME_START.len() + 4 + 3 * block_count + contents.len());
    frame.extend(FRAME_START);
    frame.extend(u32::try_from(contents.len()).expect("the size fits its field").to_le_bytes());
    for (number, block) in (1..).zip(contents.chunks(MAX_BLOCK_BYTES)) {
        let header = block.len() << 3 | usize::from(number == block_count);
        frame.extend_from_slice(&header.to_le_bytes()[..3]);
        frame.extend_from_slice(block);
    }
    frame
}

/// Compresses `contents` into one zstd frame. Returns its length, or `None` if it does not fit.
pub(crate) fn compress(contents: &[u8], frame: &mut [u8]) -> Option<usize> {
    COMPRESSORS.with(CCtx::create, |context| context.compress(frame, contents, ZSTD_LEVEL).ok())
}

/// zstd contexts that are kept for reuse, because creating one costs more than a page does. A context for each thread
/// would cost every session 100 kB. Their locks are only tried, so no thread ever waits or spins.
struct ContextPool<T>([SpinMutex<Option<T>>; KEPT_CONTEXTS]);

impl<T> ContextPool<T> {
    const fn new() -> Self {
        Self([const { SpinMutex::new(None) }; _])
    }

    fn with<R>(&self, create: fn() -> T, work: impl FnOnce(&mut T) -> R) -> R {
        match self.0.iter().find_map(|context| context.try_lock()) {
            Some(mut kept) => work(kept.get_or_insert_with(create)),
            None => work(&mut create()),
        }
    }
}
