//! The file cache's two files. One holds whole pages. The other holds a *patch* per page, which turns the stored page
//! into a later version.
//!
//! A block of either file is divided into one, two or four slots. A page that has a block to itself is stored
//! uncompressed. Any other page is checksummed and compressed, and stored after its length (u16). A patch has the same
//! form, and is compressed by LZ4 with the stored page as its dictionary. A patch's slot is an eighth of the size of
//! its page's slot. So even if every cached page changes a little, the kernel writes only an eighth of the cache's
//! size.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt;

use lz4_flex::block::{compress_with_dict, decompress_into_with_dict};
use redoubt_crypto::{Cipher, ScratchFile, TRAILER_BYTES};
use redoubt_page::compression::CompressedData;
use redoubt_page::{PAGE_BYTES, Page, PageId};
use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use super::CachedPage;
use super::compression::Codec;
use crate::blocking::run_blocking;

pub(super) const MAX_SLOTS_PER_BLOCK: u8 = 4;
const PATCH_BLOCK_BYTES: usize = 1024;
/// The maximum number of file cache slots (places for one page each) in one prefetch request. The kernel may truncate a
/// request at 128 KiB.
const MAX_PREFETCH_SLOTS: usize = 15;
const LENGTH_FIELD_BYTES: usize = size_of::<u16>();

type ReadFn = fn(&File, &mut [u8], u64) -> io::Result<()>;

/// The location of a page in the file cache. It is the same in the page file and the patch file. A file block is
/// divided into 1, 2 or 4 slots. The three low bits hold the sum of that slot count and this slot's index in the block.
/// The other bits hold the block number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheSlot(NonZeroU64);

impl CacheSlot {
    pub(super) fn new(block: u64, per_block: u8, in_block: u8) -> Self {
        Self::from_bits(block << 3 | u64::from(per_block + in_block)).expect("a block has a slot")
    }

    /// Decodes a slot from the result of [`CacheSlot::to_bits`].
    pub fn from_bits(bits: u64) -> Option<Self> {
        NonZeroU64::new(bits).filter(|_| bits & 7 != 0).map(Self)
    }

    /// Encodes the slot as an integer, for saving the index.
    pub fn to_bits(self) -> u64 {
        self.0.get()
    }

    /// Returns the number of the block that contains the slot.
    pub fn block(self) -> u64 {
        self.to_bits() >> 3
    }

    pub(super) fn slots_per_block(self) -> u8 {
        1 << (self.to_bits() & 7).ilog2()
    }

    pub(super) fn index_in_block(self) -> u8 {
        (self.to_bits() & 7) as u8 - self.slots_per_block()
    }
}

/// A checksummed page with its compressed form, ready to be written to a slot.
pub(super) struct CompressedPage<'a> {
    page: &'a Page,
    codec: Codec,
    compressed: Vec<u8>,
}

impl<'a> CompressedPage<'a> {
    pub(super) fn new(page: &'a Page, codec: Codec) -> Self {
        Self { page, codec, compressed: codec.compress(page).unwrap_or_else(|| page.bytes().to_vec()) }
    }

    pub(super) fn slots_per_block(&self) -> u8 {
        slots_per_block_for(self.compressed.len())
    }
}

/// Returns how many pages of this compressed size are stored in one block of the cache file. The result is a power of
/// two.
pub(super) fn slots_per_block_for(compressed_bytes: usize) -> u8 {
    let fitting = PAGE_BYTES / (LENGTH_FIELD_BYTES + compressed_bytes + TRAILER_BYTES);
    1 << fitting.clamp(1, MAX_SLOTS_PER_BLOCK.into()).ilog2()
}

/// One file of the file cache, whose blocks are divided into slots for compressed pages. It has one handle per slot
/// size, each paired with that slot's capacity in bytes.
struct SlotFile(Vec<(ScratchFile, usize)>);

impl SlotFile {
    fn new(file: &File, block_bytes: usize, cipher: Option<Cipher>) -> io::Result<Self> {
        let trailer_bytes = cipher.map_or(0, |_| TRAILER_BYTES);
        let view = |halvings| {
            let slot_bytes = ((block_bytes + trailer_bytes) >> halvings) - trailer_bytes;
            Ok((ScratchFile::with_cipher(file.try_clone()?, slot_bytes, cipher), slot_bytes))
        };
        (0..=MAX_SLOTS_PER_BLOCK.ilog2()).map(view).collect::<io::Result<_>>().map(Self)
    }

    fn whole_block_view(&self) -> &ScratchFile {
        &self.0[0].0
    }

    /// Finds a cached page's slot in the file. Returns the file handle for slots of that size, the slot's number among
    /// them, and its capacity in bytes.
    fn locate(&self, slot: CacheSlot) -> (&ScratchFile, u64, usize) {
        let (view, slot_bytes) = &self.0[slot.slots_per_block().ilog2() as usize];
        (
            view,
            slot.block() * u64::from(slot.slots_per_block()) + u64::from(slot.index_in_block()),
            *slot_bytes,
        )
    }

    /// Writes compressed data to a slot. Returns `None` if it does not fit.
    fn write_compressed(&self, slot: CacheSlot, codec: Codec, compressed: &[u8]) -> Option<io::Result<()>> {
        let ((view, number, slot_bytes), mut bytes) = (self.locate(slot), [0; PAGE_BYTES / 2]);
        bytes[LENGTH_FIELD_BYTES..slot_bytes].get_mut(..compressed.len())?.copy_from_slice(compressed);
        bytes[..LENGTH_FIELD_BYTES].copy_from_slice(&(codec as u16 + compressed.len() as u16).to_le_bytes());
        Some(view.write(number, &bytes[..slot_bytes]))
    }

    fn read_compressed(&self, slot: CacheSlot, read: ReadFn, dictionary: Option<&Page>) -> Option<Page> {
        let ((view, number, slot_bytes), mut bytes) = (self.locate(slot), [0; PAGE_BYTES / 2]);
        view.read_block_with(number, &mut bytes[..slot_bytes], read).ok()?;
        let (header, rest) = bytes.split_first_chunk()?;
        let (codec, length) = Codec::from_header(u16::from_le_bytes(*header));
        let (compressed, mut page) = (rest.get(..length)?, Box::new([0; PAGE_BYTES]));
        CompressedData::FileCache.count_decompression(PAGE_BYTES);
        match dictionary {
            Some(stored) => decompress_into_with_dict(compressed, &mut *page, stored.bytes()).ok()?,
            None => codec.decompress(compressed, &mut page)?,
        };
        Some(Page::from_box(page))
    }
}

/// The two files of a file cache: one of pages, and one of patches that turn them into later versions. A page and its
/// patch have the same slot.
pub struct CacheFiles {
    pages: SlotFile,
    patches: SlotFile,
    /// A handle to the page file, used for `fadvise`.
    fadvise_handle: File,
    stride_bytes: u64,
}

impl CacheFiles {
    /// The size of a block in the page file and in the patch file, excluding the trailer that encryption adds.
    pub const BLOCK_BYTES: [usize; 2] = [PAGE_BYTES, PATCH_BLOCK_BYTES];

    /// Wraps the page file and the patch file.
    ///
    /// # Errors
    /// Fails if the process has no file descriptors left.
    pub fn new([pages, patches]: [&File; 2], cipher: Option<Cipher>) -> io::Result<Self> {
        Ok(Self {
            pages: SlotFile::new(pages, PAGE_BYTES, cipher)?,
            patches: SlotFile::new(patches, PATCH_BLOCK_BYTES, cipher)?,
            fadvise_handle: pages.try_clone()?,
            stride_bytes: (PAGE_BYTES + cipher.map_or(0, |_| TRAILER_BYTES)) as u64,
        })
    }

    /// Reads exactly the given page version, and verifies its checksum. Also returns whether a patch had to be applied
    /// to an older version.
    pub(super) fn read(&self, CachedPage { slot, id, lsn }: CachedPage) -> Option<(Page, bool)> {
        let stored = self.read_base_page(slot, id, read_blocking)?;
        let is_patched = stored.lsn() != lsn;
        let mut page = if is_patched {
            self.patches.read_compressed(slot, read_blocking, Some(&stored))?
        } else {
            stored
        };
        (page.verify_and_clear_checksum(id).is_ok() && page.lsn() == lsn).then_some((page, is_patched))
    }

    pub(super) fn write(&self, slot: CacheSlot, packed: CompressedPage<'_>) -> io::Result<()> {
        match slot.slots_per_block() {
            1 => self.pages.whole_block_view().write(slot.block(), packed.page.bytes()),
            _ => self
                .pages
                .write_compressed(slot, packed.codec, &packed.compressed)
                .expect("the slot was chosen for it"),
        }
    }

    /// Writes a page, whose checksum must be set, as a difference from the older version cached in `slot`. Returns
    /// `None` if the difference does not fit, or if the older version would have to be read from disk.
    pub(super) fn write_patch(&self, slot: CacheSlot, page: &Page) -> Option<io::Result<()>> {
        let stored = self.read_base_page(slot, page.page_id(), read_from_os_cache)?;
        CompressedData::FileCache.count_compression(PAGE_BYTES);
        self.patches.write_compressed(slot, Codec::Lz4, &compress_with_dict(page.bytes(), stored.bytes()))
    }

    /// Enables or disables the kernel's read-ahead on the page file.
    pub(super) fn set_kernel_readahead(&self, is_allowed: bool) {
        let _only_advice =
            fadvise(&self.fadvise_handle, 0, None, if is_allowed { Advice::Normal } else { Advice::Random });
    }

    /// Makes the kernel start reading these slots of the cache file. Adjacent slots are combined into one request.
    pub(super) fn prefetch(&self, slots: impl Iterator<Item = CacheSlot>) {
        let range = |slot: CacheSlot| {
            let slot_bytes = self.stride_bytes / u64::from(slot.slots_per_block());
            let start = slot.block() * self.stride_bytes + u64::from(slot.index_in_block()) * slot_bytes;
            (start, start + slot_bytes)
        };
        let mut ranges = Vec::from_iter(slots.map(range));
        ranges.sort_unstable();
        for run in ranges.chunk_by(|one, next| one.1 == next.0).flat_map(|run| run.chunks(MAX_PREFETCH_SLOTS))
        {
            let (start, end) = (run[0].0, run[run.len() - 1].1);
            let _only_advice =
                fadvise(&self.fadvise_handle, start, NonZeroU64::new(end - start), Advice::WillNeed);
        }
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        self.pages.whole_block_view().clear().and(self.patches.whole_block_view().clear())
    }

    fn read_base_page(&self, slot: CacheSlot, id: PageId, read: ReadFn) -> Option<Page> {
        if slot.slots_per_block() > 1 {
            return self.pages.read_compressed(slot, read, None);
        }
        let mut bytes = Page::never_written(id).into_box();
        self.pages.whole_block_view().read_block_with(slot.block(), &mut *bytes, read).ok()?;
        Some(Page::from_box(bytes))
    }
}

fn read_blocking(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    match preadv2(file, &mut [IoSliceMut::new(bytes)], offset, ReadWriteFlags::NOWAIT) {
        Ok(count) if count == bytes.len() => Ok(()),
        _ => run_blocking(|| file.read_exact_at(bytes, offset)),
    }
}

/// Reads from the kernel's page cache only. Fails instead of waiting for the disk, if the file system supports
/// non-blocking reads.
fn read_from_os_cache(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    match preadv2(file, &mut [IoSliceMut::new(bytes)], offset, ReadWriteFlags::NOWAIT) {
        Ok(count) if count == bytes.len() => Ok(()),
        Err(Errno::OPNOTSUPP) => file.read_exact_at(bytes, offset),
        _ => Err(io::ErrorKind::WouldBlock.into()),
    }
}
