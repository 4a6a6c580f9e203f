//! Compression of frames that carry pages or missed records (`storage/protocol/MESSAGES.md`). Most pages then fit in
//! one or two packets instead of six.

use redoubt_page::PAGE_BYTES;
use redoubt_page::compression::CompressedData;
use redoubt_protocol::{FRAME_HEADER_BYTES, Message, PROTOCOL_VERSION};

use crate::error::LinkError;

/// The value in a frame header's message kind field that marks a compressed frame.
const COMPRESSED_FRAME_KIND: u8 = 0xff;
/// The size of a compressed frame's prefix: the frame header, plus the field that holds the inner frame's length.
const COMPRESSED_HEADER_BYTES: usize = FRAME_HEADER_BYTES + 4;
/// Frames longer than this are sent uncompressed.
const MAX_COMPRESSIBLE_BYTES: usize = 4 << 20;

/// Appends the message as a compressed frame, if it carries pages or records that a segment has missed, and compression
/// shrinks it by at least an eighth. Returns whether the frame was appended.
pub(crate) fn compress(message: &Message, out: &mut Vec<u8>) -> bool {
    let is_whole_page = matches!(message, Message::PageReply(reply) if reply.image.len() == PAGE_BYTES);
    if !is_whole_page && !matches!(message, Message::RangeReply(_) | Message::GapFill(_)) {
        return false;
    }
    compress_frame(&message.to_bytes(), out)
}

/// Appends the compressed form of a frame, unless that is too long or saves too little.
pub(crate) fn compress_frame(plain: &[u8], out: &mut Vec<u8>) -> bool {
    if plain.len() > MAX_COMPRESSIBLE_BYTES {
        return false;
    }
    CompressedData::Message.count_compression(plain.len());
    let packed = lz4_flex::block::compress(plain);
    if COMPRESSED_HEADER_BYTES + packed.len() >= plain.len() / 8 * 7 {
        return false;
    }
    out.extend([PROTOCOL_VERSION, COMPRESSED_FRAME_KIND, 0, 0]);
    for length in [COMPRESSED_HEADER_BYTES - FRAME_HEADER_BYTES + packed.len(), plain.len()] {
        out.extend((length as u32).to_le_bytes());
    }
    out.extend_from_slice(&packed);
    true
}

/// Decompresses a compressed frame. Returns any other frame unchanged.
pub(crate) fn decompress(frame: Vec<u8>) -> Result<Vec<u8>, LinkError> {
    let Some((&[_, COMPRESSED_FRAME_KIND, .., a, b, c, d], packed)) =
        frame.split_first_chunk::<COMPRESSED_HEADER_BYTES>()
    else {
        return Ok(frame);
    };
    let plain_bytes = u32::from_le_bytes([a, b, c, d]) as usize;
    let mut plain = vec![0; plain_bytes.min(MAX_COMPRESSIBLE_BYTES)];
    CompressedData::Message.count_decompression(plain.len());
    match lz4_flex::block::decompress_into(packed, &mut plain) {
        Ok(bytes) if bytes == plain_bytes => Ok(plain),
        _ => Err(LinkError::ProtocolViolation("a compressed frame is damaged")),
    }
}
