//! A page store's file: space for two superblocks, followed by blobs (page images, deltas and index nodes). Each
//! superblock and blob is encrypted separately, and authenticated together with its location in the file.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use futures_util::future::{join_all, try_join_all};
use redoubt_crypto::{Cipher, TRAILER_BYTES};
use redoubt_io::{FileRange, IO_ALIGNMENT, IoBuf, PageDevice, is_bad_sector};
use redoubt_page::PAGE_BYTES;

use super::blob::{Blob, BlobRef, Encoding};
use super::error::StoreError;
use super::extents::{BlobKind, ExtentAllocator, RESERVED_FREE_EXTENTS};
use crate::bad_sectors::read_tolerating_bad_sectors;
use crate::log::block::{SECTOR_BYTES, trailer_bytes};
use crate::log::bytes::u32_at;

/// The page store's file is flushed whenever this many bytes have been written, so that a commit never queues behind
/// much data on the device.
const FLUSH_INTERVAL_BYTES: usize = 1 << 20;

pub(super) struct BlobFile<D> {
    pub device: D,
    pub store_id: u64,
    pub cipher: Option<Cipher>,
    pub extents: RefCell<ExtentAllocator>,
    pub unflushed_bytes: Cell<usize>,
    /// Whether the last request for space from the file system failed.
    pub is_disk_full: Cell<bool>,
}

impl<D: PageDevice> BlobFile<D> {
    /// Reads a blob. Returns `None` if it is damaged.
    pub async fn read(&self, at: BlobRef) -> Result<Option<Blob>, StoreError> {
        Ok(self.read_all_copies(at).await?.0)
    }

    /// Reads every copy of a blob. Returns an intact one, if there is any, and whether any is damaged.
    pub async fn read_all_copies(&self, at: BlobRef) -> Result<(Option<Blob>, bool), StoreError> {
        let mut intact = None;
        let mut has_damaged_copy = false;
        for copy in at.copies() {
            let blob = self.decrypt_and_verify(copy, self.read_stored_bytes(copy).await?);
            has_damaged_copy |= blob.is_none();
            intact = intact.or(blob);
        }
        Ok((intact, has_damaged_copy))
    }

    /// Reads several blobs through the device's bulk read path, which is meant for peers that are catching up.
    pub async fn read_many(&self, blobs: &[BlobRef]) -> Result<Vec<Option<Blob>>, StoreError> {
        let ranges: Vec<_> = blobs.iter().map(|at| self.file_range(*at)).collect::<Result<_, _>>()?;
        match self.device.read_ranges(&ranges).await {
            Err(error) if is_bad_sector(&error) => try_join_all(blobs.iter().map(|at| self.read(*at))).await,
            read => {
                Ok(blobs.iter().zip(read?).map(|(at, stored)| self.decrypt_and_verify(*at, stored)).collect())
            }
        }
    }

    /// Writes blobs consecutively into free space, leaving at least `spare` extents free. Either all of the blobs are
    /// written or none.
    pub async fn append(
        &self,
        stream: BlobKind,
        blobs: &[&Blob],
        spare: usize,
    ) -> Result<Vec<BlobRef>, StoreError> {
        self.append_copies(stream, blobs, spare, false).await
    }

    /// Like [`BlobFile::append`]. With `has_twin`, each blob is written twice, in different device blocks.
    pub async fn append_copies(
        &self,
        stream: BlobKind,
        blobs: &[&Blob],
        spare: usize,
        has_twin: bool,
    ) -> Result<Vec<BlobRef>, StoreError> {
        let mut places = Vec::with_capacity(blobs.len());
        self.extents.borrow_mut().align_write_position(stream);
        let written = async {
            for blob in blobs {
                places.push(self.allocate_blob(stream, blob, spare, has_twin).await?);
            }
            self.write(&places, blobs).await
        };
        if let Err(error) = written.await {
            self.extents.borrow_mut().release(places);
            return Err(error);
        }
        Ok(places)
    }

    pub async fn flush(&self) -> Result<(), StoreError> {
        self.unflushed_bytes.set(0);
        self.device.flush().await.map_err(StoreError::FlushFailed)
    }

    /// Returns a reference to one of the file's fixed 8 KiB slots, which hold the superblocks and the pages of format
    /// version 1. An encrypted slot has an extra sector for the cipher's trailer.
    pub fn fixed_slot_ref(&self, number: u32, checksum: u32) -> BlobRef {
        let len = (PAGE_BYTES + self.cipher.map_or(0, |_| SECTOR_BYTES)) as u16;
        BlobRef {
            offset: u64::from(number) * u64::from(len),
            len,
            checksum,
            encoding: Encoding::Version1Slot,
            has_twin: false,
        }
    }

    /// Reads one of the two superblocks. Returns `None` if it cannot be decrypted.
    pub async fn read_superblock(&self, index: u32) -> Result<Option<Vec<u8>>, StoreError> {
        let at = self.fixed_slot_ref(index, 0);
        Ok(self.decrypt(at, self.read_stored_bytes(at).await?))
    }

    pub async fn write_superblock(&self, index: u32, contents: &[u8]) -> Result<(), StoreError> {
        let at = self.fixed_slot_ref(index, 0);
        let mut buffer = IoBuf::zeroed(at.len.into());
        self.encrypt(at, contents, &mut buffer);
        Ok(self.device.write_at(at.offset, buffer).await?)
    }

    pub fn file_range(&self, at: BlobRef) -> Result<FileRange, StoreError> {
        if at.end_offset() > self.device.len_bytes() {
            return Err(StoreError::Lost("a reference leads past the end of the page file"));
        }
        Ok(FileRange { offset: at.offset, len: at.len.into() })
    }

    /// Allocates more free extents from the file system: the usual number, or a single one if there is no space for
    /// that many.
    pub async fn allocate_extents(&self) -> Result<(), StoreError> {
        let growth = self.extents.borrow().extents_per_allocation();
        let allocated = match self.allocate_extents_up_to(growth).await {
            Err(StoreError::Full) => self.allocate_extents_up_to(1).await,
            other => other,
        };
        self.is_disk_full.set(allocated.is_err());
        allocated
    }

    async fn allocate_extents_up_to(&self, limit: usize) -> Result<(), StoreError> {
        let run = self.extents.borrow().next_extents_to_allocate(limit);
        self.allocate_extent_run(run.clone()).await?;
        self.extents.borrow_mut().mark_allocated(run);
        Ok(())
    }

    /// Ensures, as far as the disk allows, that the page file has its reserve of free extents, with disk space
    /// allocated. They are kept for the writes that free space on a full disk.
    pub async fn ensure_spare_extents(&self) -> Result<(), StoreError> {
        loop {
            let doubtful = self.extents.borrow().next_extent_to_preallocate();
            let is_short = self.extents.borrow().free_extent_count() < RESERVED_FREE_EXTENTS;
            let allocated = match doubtful {
                Some(extent) => self.allocate_extent_run(extent..extent + 1).await.map(|()| {
                    self.extents.borrow_mut().possibly_sparse_extents.remove(&extent);
                }),
                None if is_short => self.allocate_extents().await,
                None => return Ok(()),
            };
            match allocated {
                Err(StoreError::Full) => return Ok(()),
                other => other?,
            }
        }
    }

    async fn allocate_extent_run(&self, run: Range<usize>) -> Result<(), StoreError> {
        let [start, end] = [run.start, run.end].map(|at| at as u64 * self.extents.borrow().extent_bytes);
        let len_bytes = self.device.len_bytes();
        if start < len_bytes {
            self.device.fill_hole(start, end.min(len_bytes) - start).await?;
        }
        if end > len_bytes {
            self.device.grow(end).await?;
        }
        Ok(())
    }

    /// Allocates space for a blob, which is live from then on. The file grows if fewer than `spare` extents would stay
    /// free.
    pub async fn allocate_blob(
        &self,
        stream: BlobKind,
        blob: &Blob,
        spare: usize,
        has_twin: bool,
    ) -> Result<BlobRef, StoreError> {
        assert_ne!(blob.encoding, Encoding::Version1Slot, "slots are only read");
        let len = blob.bytes.len() + trailer_bytes(self.cipher.as_ref());
        let len = u16::try_from(len).expect("a blob is shorter than the smallest extent");
        let checksum = crc32c::crc32c(&blob.bytes);
        let unplaced = BlobRef { offset: 0, len, checksum, encoding: blob.encoding, has_twin };
        if has_twin {
            self.extents.borrow_mut().align_write_position(stream);
        }
        loop {
            let taken = self.extents.borrow_mut().allocate(stream, unplaced.span_bytes(), spare);
            if let Some(offset) = taken {
                let at = BlobRef { offset, ..unplaced };
                self.extents.borrow_mut().mark_live(at);
                return Ok(at);
            }
            match self.allocate_extents().await {
                Err(StoreError::Full) if self.extents.borrow_mut().release_held_extents() => {}
                allocated => allocated?,
            }
        }
    }

    /// Writes blobs to their allocated places. Each run of adjacent places must start a device block.
    pub async fn write(&self, refs: &[BlobRef], blobs: &[&Blob]) -> Result<(), StoreError> {
        let (mut blobs, mut writes) = (blobs.iter(), Vec::new());
        for run in refs.chunk_by(|one, next| one.end_offset() == next.offset) {
            let (start, end) =
                (run[0].offset, run[run.len() - 1].end_offset().next_multiple_of(IO_ALIGNMENT as u64));
            if end > self.device.len_bytes() {
                // A version 1 file may end in the middle of an extent.
                let file_bytes = self.extents.borrow().file_bytes();
                self.device.grow(file_bytes).await?;
            }
            let mut buffer = IoBuf::zeroed((end - start) as usize);
            for (at, blob) in run.iter().zip(&mut blobs) {
                for copy in at.copies() {
                    self.encrypt(copy, &blob.bytes, &mut buffer[(copy.offset - start) as usize..]);
                }
            }
            self.unflushed_bytes.set(self.unflushed_bytes.get() + buffer.len());
            writes.push(self.device.write_at(start, buffer));
        }
        // Wait for all writes even if one fails, so that none is in flight when its space is freed.
        join_all(writes).await.into_iter().collect::<Result<(), _>>()?;
        if self.unflushed_bytes.get() >= FLUSH_INTERVAL_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn read_stored_bytes(&self, at: BlobRef) -> Result<Vec<u8>, StoreError> {
        let FileRange { offset, len } = self.file_range(at)?;
        let (stored, _) =
            read_tolerating_bad_sectors(offset, len, async |at, len| self.device.read_at(at, len).await)
                .await?;
        Ok(stored.into_vec())
    }

    fn decrypt_and_verify(&self, at: BlobRef, stored: Vec<u8>) -> Option<Blob> {
        let bytes = self.decrypt(at, stored)?;
        let checksum = match at.encoding {
            // The code that decodes a slot verifies this checksum against its contents.
            Encoding::Version1Slot => u32_at(bytes.get(..PAGE_BYTES)?, 0),
            Encoding::Plain | Encoding::Zstd => crc32c::crc32c(&bytes),
        };
        (checksum == at.checksum).then_some(Blob { bytes, encoding: at.encoding })
    }

    fn encrypt(&self, at: BlobRef, contents: &[u8], out: &mut [u8]) {
        out[..contents.len()].copy_from_slice(contents);
        if let Some(cipher) = &self.cipher {
            cipher
                .encrypt(self.cipher_context(at).as_flattened(), &mut out[..contents.len() + TRAILER_BYTES]);
        }
    }

    fn decrypt(&self, at: BlobRef, mut stored: Vec<u8>) -> Option<Vec<u8>> {
        if let Some(cipher) = &self.cipher {
            if at.encoding == Encoding::Version1Slot {
                stored.truncate(PAGE_BYTES + TRAILER_BYTES);
            }
            let len = cipher.decrypt(self.cipher_context(at).as_flattened(), &mut stored).ok()?.len();
            stored.truncate(len);
        }
        Some(stored)
    }

    fn cipher_context(&self, at: BlobRef) -> [[u8; 8]; 2] {
        let place = match at.encoding {
            Encoding::Version1Slot => at.offset / self.fixed_slot_ref(1, 0).offset,
            Encoding::Plain | Encoding::Zstd => at.offset | 1 << 63,
        };
        [self.store_id, place].map(u64::to_le_bytes)
    }
}
