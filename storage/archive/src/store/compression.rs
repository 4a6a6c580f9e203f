//! An object's content is stored as one zstd frame.

use std::io;

use redoubt_page::are_mostly_compressed_images;
use redoubt_page::compression::{CompressedData, ZSTD_LEVEL, uncompressed_frame};

use crate::name::ObjectKind;

const MAX_CONTENT_BYTES: u64 = 64 << 20;

/// An object's content as a zstd frame.
pub(crate) struct CompressedContent(pub(super) Vec<u8>);

/// Returns the frame for an object's content. The records of a load, whose pages are compressed already, are only wrapped.
pub(super) fn compress(kind: ObjectKind, content: &[u8]) -> io::Result<Vec<u8>> {
    if matches!(kind, ObjectKind::Log | ObjectKind::Changes) && are_mostly_compressed_images(content) {
        return Ok(uncompressed_frame(content));
    }
    CompressedData::Archive.count_compression(content.len());
    zstd::bulk::compress(content, ZSTD_LEVEL)
}

pub(super) fn decompress(kind: ObjectKind, frame: &[u8]) -> io::Result<Vec<u8>> {
    let content_bytes = zstd::zstd_safe::get_frame_content_size(frame).ok().flatten().unwrap_or(0);
    // Objects of these kinds grow with the size of the volume.
    let max_bytes = match kind {
        ObjectKind::BaseImageIndex | ObjectKind::BaseBackup | ObjectKind::SavedListing => {
            32 * MAX_CONTENT_BYTES
        }
        _ => MAX_CONTENT_BYTES,
    };
    let content = zstd::bulk::decompress(frame, content_bytes.min(max_bytes) as usize)?;
    // A frame that only wraps its content is longer than that.
    if frame.len() < content.len() {
        CompressedData::Archive.count_decompression(content.len());
    }
    Ok(content)
}
