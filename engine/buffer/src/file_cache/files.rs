//! The file cache's two files: whole pages, and for each a *patch* that makes a later version of it.
//!
//! A patch is a length (u16) and the sealed page, compressed by LZ4 with the stored one as its dictionary. Four share a block
//! of the disk, so small changes all over the cache make the kernel write an eighth of it, not the whole.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::os::unix::fs::FileExt;

use lz4_flex::block::{compress_with_dict, decompress_into_with_dict};
use redoubt_crypto::{Cipher, ScratchFile};
use redoubt_page::{PAGE_BYTES, Page, PageId};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use super::CachedPage;
use crate::blocking::blocking;

const PATCH_BYTES: usize = 1024;
const LENGTH_BYTES: usize = size_of::<u16>();

type Read = fn(&File, &mut [u8], u64) -> io::Result<()>;

/// Where a file cache keeps its pages. A page and its patch have the same block number.
pub struct CacheFiles {
    pages: ScratchFile,
    patches: ScratchFile,
}

impl CacheFiles {
    /// The size of a block in each file, without a cipher's trailer.
    pub const BLOCK_BYTES: [usize; 2] = [PAGE_BYTES, PATCH_BYTES];

    /// Takes the file of pages and that of patches.
    pub fn new([pages, patches]: [File; 2], cipher: Option<Cipher>) -> Self {
        Self {
            pages: ScratchFile::with_cipher(pages, PAGE_BYTES, cipher),
            patches: ScratchFile::with_cipher(patches, PATCH_BYTES, cipher),
        }
    }

    /// Exactly that version, unsealed, and whether it took the patch.
    pub(super) fn read(&self, CachedPage { block, id, lsn }: CachedPage) -> Option<(Page, bool)> {
        let stored = self.read_stored(block, id, read_waiting)?;
        let is_patched = stored.lsn() != lsn;
        let mut page = if is_patched { self.apply_patch(block, &stored)? } else { stored };
        (page.unseal(id).is_ok() && page.lsn() == lsn).then_some((page, is_patched))
    }

    /// Writes a sealed page; as a patch if it `may_patch` an older version, and that fits.
    pub(super) fn write(&self, block: u64, page: &Page, may_patch: bool) -> io::Result<()> {
        match may_patch.then(|| self.make_patch(block, page)).flatten() {
            Some(patch) => self.patches.write(block, &patch),
            None => self.pages.write(block, page.bytes()),
        }
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        self.pages.clear().and(self.patches.clear())
    }

    fn read_stored(&self, block: u64, id: PageId, read: Read) -> Option<Page> {
        let mut bytes = Page::absent(id).into_box();
        self.pages.read_by(block, &mut *bytes, read).ok()?;
        Some(Page::from_box(bytes))
    }

    fn make_patch(&self, block: u64, page: &Page) -> Option<[u8; PATCH_BYTES]> {
        let stored = self.read_stored(block, page.page_id(), read_cached)?;
        let (packed, mut patch) = (compress_with_dict(page.bytes(), stored.bytes()), [0; PATCH_BYTES]);
        patch[LENGTH_BYTES..].get_mut(..packed.len())?.copy_from_slice(&packed);
        patch[..LENGTH_BYTES].copy_from_slice(&(packed.len() as u16).to_le_bytes());
        Some(patch)
    }

    fn apply_patch(&self, block: u64, stored: &Page) -> Option<Page> {
        let (mut patch, mut bytes) = ([0; PATCH_BYTES], Box::new([0; PAGE_BYTES]));
        self.patches.read_by(block, &mut patch, read_waiting).ok()?;
        let (length, rest) = patch.split_first_chunk()?;
        let packed = rest.get(..usize::from(u16::from_le_bytes(*length)))?;
        decompress_into_with_dict(packed, &mut *bytes, stored.bytes()).ok()?;
        Some(Page::from_box(bytes))
    }
}

fn read_waiting(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    match preadv2(file, &mut [IoSliceMut::new(bytes)], offset, ReadWriteFlags::NOWAIT) {
        Ok(count) if count == bytes.len() => Ok(()),
        _ => blocking(|| file.read_exact_at(bytes, offset)),
    }
}

/// Fails rather than wait for the disk, if the file system can tell.
fn read_cached(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    match preadv2(file, &mut [IoSliceMut::new(bytes)], offset, ReadWriteFlags::NOWAIT) {
        Ok(count) if count == bytes.len() => Ok(()),
        Err(Errno::OPNOTSUPP) => file.read_exact_at(bytes, offset),
        _ => Err(io::ErrorKind::WouldBlock.into()),
    }
}
