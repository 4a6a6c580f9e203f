//! Bundles: frames that carry many messages without records or pages.
//!
//! A starting writer sends the same few requests to every segment. In a bundle, all of those for one shard arrive
//! together, so the shard persists them with one flush, and a truncation history is sent and decoded once. The state
//! machines never see a bundle.
//!
//! ```text
//! 0  version   u8    3
//! 1  kind      u8    254
//! 2  reserved  u16   0
//! 4  length    u32   bytes that follow
//! 8  entries         each a message's kind (u8) and body
//! ```

use super::*;
use crate::history::TruncationHistory;

/// The maximum number of messages in a bundle. It limits the memory that decoding one frame takes, and exceeds the 13,000
/// groups of the largest volume.
pub const MAX_BUNDLE_MESSAGES: usize = 16 * 1024;
/// The maximum size of a bundle's body. It has room for that many reports of idle segments.
pub const MAX_BUNDLE_BYTES: usize = 8 << 20;

const BUNDLE_KIND: u8 = 254;
const APPEND_KIND: u8 = 1;
/// The kinds of message that a bundle may carry. An `Append` must have no records.
const BUNDLED_KINDS: [u8; 15] = [APPEND_KIND, 2, 3, 6, 7, 8, 9, 10, 11, 12, 16, 17, 18, 24, 25];
/// The capacity that a bundler keeps between frames.
const RETAINED_BYTES: usize = 4096;

/// Encodes consecutive messages for one connection as few frames. It keeps their order, and never waits for a message:
/// the driver calls [`Bundler::flush`] whenever it has nothing more to send.
#[derive(Debug, Default)]
pub struct Bundler {
    entries: Vec<u8>,
    entry_count: usize,
    /// The last history in `entries`.
    last_history: Option<Arc<TruncationHistory>>,
}

impl Bundler {
    /// Whether a bundle can carry this message. Before any other message is sent, the bundler must be flushed.
    pub fn accepts(message: &Message) -> bool {
        match message {
            Message::Append(append) => append.batch.is_none(),
            message => BUNDLED_KINDS.contains(&message.kind()),
        }
    }

    /// Adds a message. If the bundle has no room for it, appends the earlier messages to `out` as one frame, and returns
    /// true.
    ///
    /// # Panics
    /// Panics if the bundler does not [accept](Bundler::accepts) the message.
    pub fn push(&mut self, message: &Message, out: &mut Vec<u8>) -> bool {
        assert!(Self::accepts(message), "a bundle cannot carry a message of kind {}", message.kind());
        let start = self.entries.len();
        self.encode_entry(message);
        let is_full = self.entry_count == MAX_BUNDLE_MESSAGES
            || self.entry_count > 0 && self.entries.len() > MAX_BUNDLE_BYTES;
        if is_full {
            // The entry is encoded again, because it may refer to a history in the frame that ends here.
            self.entries.truncate(start);
            self.flush(out);
            self.encode_entry(message);
        }
        self.entry_count += 1;
        is_full
    }

    /// Appends the messages that were added to `out` as one frame, and returns whether there were any. A single message
    /// gets its ordinary frame.
    pub fn flush(&mut self, out: &mut Vec<u8>) -> bool {
        let (kind, body) = match core::mem::take(&mut self.entry_count) {
            0 => return false,
            1 => (self.entries[0], &self.entries[1..]),
            _ => (BUNDLE_KIND, &self.entries[..]),
        };
        assert!(body.len() <= MAX_BODY_BYTES, "a message of {} bytes is too long to send", body.len());
        out.extend_from_slice(&[PROTOCOL_VERSION, kind, 0, 0]);
        out.extend_from_slice(&(body.len() as u32).to_le_bytes());
        out.extend_from_slice(body);
        self.entries.clear();
        self.entries.shrink_to(RETAINED_BYTES);
        self.last_history = None;
        true
    }

    fn encode_entry(&mut self, message: &Message) {
        let mut w = Encoder::new(&mut self.entries);
        w.last_history = self.last_history.take();
        w.u8(message.kind());
        w.address(message.address());
        message.encode_body(&mut w);
        self.last_history = w.last_history;
    }
}

/// Whether a frame's header says that it is a bundle.
pub fn is_bundle(frame: &[u8]) -> bool {
    frame.get(1) == Some(&BUNDLE_KIND)
}

/// Decodes a whole frame, which is a bundle or a single message, and appends its messages to `messages`.
///
/// # Errors
/// Fails unless the bytes are exactly one well-formed frame. Nothing is appended then.
pub fn decode_frame(frame: &SharedBytes, messages: &mut Vec<Message>) -> Result<(), DecodeError> {
    if !is_bundle(frame) {
        messages.push(Message::decode(frame)?);
        return Ok(());
    }
    let first = messages.len();
    decode_entries(&frame_body(frame)?, messages).inspect_err(|_| messages.truncate(first))
}

fn decode_entries(body: &SharedBytes, messages: &mut Vec<Message>) -> Result<(), DecodeError> {
    if body.len() > MAX_BUNDLE_BYTES {
        return Err(DecodeError::OutOfRange { field: "bundle length", value: body.len() as u64 });
    }
    let (mut r, mut count) = (Decoder::new(body), 0);
    while r.remaining() > 0 && count < MAX_BUNDLE_MESSAGES {
        let (kind, address) = (r.u8()?, r.address()?);
        messages.push(match kind {
            APPEND_KIND => Message::Append(data::read_append_header(address, &mut r)?),
            kind if BUNDLED_KINDS.contains(&kind) => decode_body(kind, address, &mut r, body)?,
            other => return Err(DecodeError::Kind(other)),
        });
        count += 1;
    }
    if count < 2 {
        return Err(DecodeError::Truncated);
    }
    r.finish()
}
