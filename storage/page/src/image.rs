//! Operations that replace a whole page, and the compressed image that a session makes of a page that it has filled.
//!
//! A compressed image is made before its record has an LSN. So the first 16 bytes of the page, which hold the checksum
//! and the LSN, stay outside the zstd frame. A node can add them later without opening the frame.

use alloc::vec::Vec;

use crate::apply::ApplyError;
use crate::checksum::page_checksum;
use crate::compression::{self, CompressedData, uncompressed_frame};
use crate::ids::{Lsn, PageKind};
use crate::op::Op;
use crate::page::{
    CHECKSUM_OFFSET, KIND_OFFSET, LSN_OFFSET, PAGE_BYTES, PAGE_ID_OFFSET, PAGE_VERSION, Page, PageError,
    VERSION_OFFSET,
};
use crate::record::{RecordRef, record_summaries};

/// The maximum length of a compressed image's frame. A page that does not shrink by an eighth is not worth decompressing.
pub const MAX_IMAGE_FRAME_BYTES: usize = PAGE_BYTES / 8 * 7;
/// The length of the start of a page that is not in the frame.
const HEAD_BYTES: usize = PAGE_ID_OFFSET;
/// For each compressed image, this many bytes of other records may go uncompressed with it. A load needs them to extend
/// its relation, and for the pages that two of its batches share.
const OTHER_BYTES_PER_IMAGE: usize = PAGE_BYTES / 4;

/// Compresses a page into `buffer`, and returns the [`Op::CompressedImage`] that reproduces it. Returns `None` if the
/// page is not initialised or does not fit.
pub fn compress_image<'a>(page: &Page, buffer: &'a mut [u8; MAX_IMAGE_FRAME_BYTES]) -> Option<Op<'a>> {
    let (kind, mut bytes) = (page.kind(), *page.bytes());
    let head = page_head(kind, 0, Lsn::ZERO);
    if bytes[VERSION_OFFSET..LSN_OFFSET] != head[VERSION_OFFSET..LSN_OFFSET] {
        return None;
    }
    bytes[..HEAD_BYTES].copy_from_slice(&head);
    CompressedData::Page.count_compression(PAGE_BYTES);
    let len_bytes = compression::compress(&bytes[HEAD_BYTES..], buffer)?;
    Some(Op::CompressedImage { kind, checksum: page_checksum(&bytes), frame: &buffer[..len_bytes] })
}

/// Whether compressed images make up so much of these concatenated records that compressing them again is not worthwhile.
pub fn are_mostly_compressed_images(records: &[u8]) -> bool {
    let (mut image_count, mut image_bytes) = (0, 0);
    for image in record_summaries(records).filter(|record| record.is_compressed_image) {
        image_count += 1;
        image_bytes += image.len_bytes;
    }
    image_count > 0 && records.len() - image_bytes <= image_count * OTHER_BYTES_PER_IMAGE
}

impl RecordRef<'_> {
    /// If the record is nothing but a compressed image, returns zstd data that decompress to the page after this record,
    /// with its LSN and checksum. The image is neither decompressed nor checked: damage shows when the result is verified.
    pub fn to_stored_image(&self) -> Option<Vec<u8>> {
        let mut ops = self.ops();
        let (Some(Op::CompressedImage { kind, checksum, frame }), None) = (ops.next(), ops.next()) else {
            return None;
        };
        // zstd decompresses consecutive frames as one.
        let mut stored = uncompressed_frame(&page_head(kind, checksum_at(checksum, self.lsn()), self.lsn()));
        stored.extend_from_slice(frame);
        Some(stored)
    }
}

// Not inlined, so that the other operations do not pay for its large stack frame.
#[inline(never)]
pub(crate) fn apply_full_image(page: &mut Page, image: &[u8; PAGE_BYTES]) -> Result<(), ApplyError> {
    let before: [u8; PAGE_BYTES] = *page.bytes();
    let (page_id, lsn) = (page.page_id(), page.lsn());
    page.bytes_mut().copy_from_slice(image);
    let sound = page.check_page_id(page_id).and_then(|()| page.validate());
    if sound.is_err() || !page.is_initialised() {
        *page.bytes_mut() = before;
        return Err(sound.map_or_else(ApplyError::Damaged, |()| ApplyError::NotInitialised));
    }
    page.put_u64(LSN_OFFSET, lsn.get());
    page.put_u32(CHECKSUM_OFFSET, 0);
    Ok(())
}

#[inline(never)]
pub(crate) fn apply_compressed_image(
    page: &mut Page,
    kind: PageKind,
    stored_checksum: u32,
    frame: &[u8],
) -> Result<(), ApplyError> {
    let mut image = [0; PAGE_BYTES];
    let (head, rest) = image.split_at_mut(HEAD_BYTES);
    head.copy_from_slice(&page_head(kind, 0, Lsn::ZERO));
    CompressedData::Page.count_decompression(PAGE_BYTES);
    if compression::decompress(frame, rest) != Some(PAGE_BYTES - HEAD_BYTES) {
        return Err(PageError::Structure("a compressed image does not decompress to a page").into());
    }
    let computed_checksum = page_checksum(&image);
    if computed_checksum != stored_checksum {
        return Err(PageError::Checksum { stored_checksum, computed_checksum }.into());
    }
    apply_full_image(page, &image)
}

fn page_head(kind: PageKind, checksum: u32, lsn: Lsn) -> [u8; HEAD_BYTES] {
    let mut head = [0; HEAD_BYTES];
    head[CHECKSUM_OFFSET..VERSION_OFFSET].copy_from_slice(&checksum.to_le_bytes());
    (head[VERSION_OFFSET], head[KIND_OFFSET]) = (PAGE_VERSION, kind.get());
    head[LSN_OFFSET..].copy_from_slice(&lsn.get().to_le_bytes());
    head
}

/// Converts the checksum of a page with LSN zero into that of the same page at `lsn`. Changing some bits changes a CRC in
/// the same way whatever the other bits are, so the change can be computed on a page of zeros.
fn checksum_at(checksum_without_lsn: u32, lsn: Lsn) -> u32 {
    let mut zeros = [0; PAGE_BYTES];
    let without_lsn = page_checksum(&zeros);
    zeros[LSN_OFFSET..HEAD_BYTES].copy_from_slice(&lsn.get().to_le_bytes());
    checksum_without_lsn ^ without_lsn ^ page_checksum(&zeros)
}
