//! Frames with pages or missed records travel compressed (`storage/protocol/MESSAGES.md`). Most pages then fit a packet or two instead of six.

use redoubt_node::pages::transfer::whole_form;
use redoubt_page::PAGE_BYTES;
use redoubt_protocol::{FRAME_HEADER_BYTES, Images, Message, PROTOCOL_VERSION, PageImages, StoredPage};

use crate::error::LinkError;

/// In a frame's header, where a message has its kind.
const COMPRESSED: u8 = 0xff;
/// The header, and the length of the frame inside.
const HEAD_BYTES: usize = FRAME_HEADER_BYTES + 4;
/// A longer frame travels as it is.
const MAX_PLAIN_BYTES: usize = 4 << 20;

/// Appends the frame of such a message, if it gets shorter by an eighth. Says whether it has.
pub(crate) fn compress(message: &Message, out: &mut Vec<u8>) -> bool {
    let is_whole_page = matches!(message, Message::PageReply(reply) if reply.image.len() == PAGE_BYTES);
    if !is_whole_page && !matches!(message, Message::RangeReply(_) | Message::Fill(_)) {
        return false;
    }
    let plain = message.to_bytes();
    let packed = (plain.len() <= MAX_PLAIN_BYTES).then(|| lz4_flex::compress(&plain));
    let Some(packed) = packed.filter(|packed| HEAD_BYTES + packed.len() < plain.len() / 8 * 7) else {
        return false;
    };
    out.extend([PROTOCOL_VERSION, COMPRESSED, 0, 0]);
    for length in [HEAD_BYTES - FRAME_HEADER_BYTES + packed.len(), plain.len()] {
        out.extend((length as u32).to_le_bytes());
    }
    out.extend_from_slice(&packed);
    true
}

/// The frame inside a compressed one; any other as it is.
pub(crate) fn expand(frame: Vec<u8>) -> Result<Vec<u8>, LinkError> {
    let Some((&[_, COMPRESSED, .., a, b, c, d], packed)) = frame.split_first_chunk::<HEAD_BYTES>() else {
        return Ok(frame);
    };
    let plain_bytes = u32::from_le_bytes([a, b, c, d]) as usize;
    let mut plain = vec![0; plain_bytes.min(MAX_PLAIN_BYTES)];
    match lz4_flex::decompress_into(packed, &mut plain) {
        Ok(bytes) if bytes == plain_bytes => Ok(plain),
        _ => Err(LinkError::Rules("a compressed frame is damaged")),
    }
}

/// Stored pages as whole ones, for a member that reads nothing compressed. Nothing when one is damaged.
pub(crate) fn with_whole_pages(head: &Images, pages: &[StoredPage]) -> Option<Message> {
    let mut whole = Vec::new();
    for page in pages {
        whole.extend_from_slice(whole_form(page)?.bytes());
    }
    Some(Message::Images(Images { images: PageImages::Whole(whole.into()), ..head.clone() }))
}
