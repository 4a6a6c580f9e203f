//! Encodes messages as frames on a stream, and decodes them. `storage/protocol/MESSAGES.md` defines the frames.

use std::collections::VecDeque;

use bytes::Bytes;
use redoubt_protocol::{Bundler, FRAME_HEADER_BYTES, Message, body_length, decode_frame, is_bundle};

use crate::batch_compression::decompress_append;
use crate::compression::{compress, decompress};
use crate::error::LinkError;

/// The size below which records and images are copied into the frame writer's buffer, after their frame's header. For
/// short data, copying is cheaper than queuing a separate chunk.
const COPY_THRESHOLD_BYTES: usize = 4096;
/// The maximum number of bytes queued while a stream's window is full. Further messages are dropped, and the protocol's
/// state machines retry.
const MAX_QUEUED_BYTES: usize = 16 << 20;
/// The maximum number of bytes that is allocated for a frame, on the basis of its declared length, before the data has
/// arrived.
const MAX_PREALLOCATED_BYTES: usize = 1 << 20;

/// A queue of encoded messages. Long records and images are shared rather than copied.
#[derive(Default)]
pub(crate) struct FrameWriter {
    chunks: VecDeque<Bytes>,
    /// Encoded bytes to send after the buffers that are already queued in `chunks`.
    trailing_bytes: Vec<u8>,
    queued_bytes: usize,
    /// Whether the QUIC stream did not accept all queued data at the last write.
    pub(crate) is_blocked: bool,
    /// Whether frames are compressed, which they are once the connection is open.
    pub(crate) uses_compression: bool,
    /// Whether the other member understands bundles.
    pub(crate) uses_bundles: bool,
    /// The messages that follow `trailing_bytes`, and will share a frame.
    bundler: Bundler,
    /// The number of frames encoded since the connection last took this count.
    pub(crate) frame_count: u64,
}

impl FrameWriter {
    pub(crate) fn push(&mut self, message: &Message) {
        if self.is_blocked && self.queued_bytes >= MAX_QUEUED_BYTES {
            return;
        }
        if self.uses_bundles && Bundler::accepts(message) {
            return self.queue_bundled_frame(|bundler, out| bundler.push(message, out));
        }
        self.queue_bundled_frame(Bundler::flush);
        self.frame_count += 1;
        let before = self.trailing_bytes.len();
        let is_written = self.uses_compression && compress(message, &mut self.trailing_bytes);
        let rest = if is_written { None } else { message.encode(&mut self.trailing_bytes) };
        self.queued_bytes += self.trailing_bytes.len() - before + rest.as_ref().map_or(0, |rest| rest.len());
        match rest {
            None => {}
            Some(rest) if rest.len() < COPY_THRESHOLD_BYTES => self.trailing_bytes.extend_from_slice(&rest),
            Some(rest) => self.chunks().push_back(Bytes::from_owner(rest)),
        }
    }

    /// Queues the frame that `step` takes from the bundler, if it returns true.
    fn queue_bundled_frame(&mut self, step: impl FnOnce(&mut Bundler, &mut Vec<u8>) -> bool) {
        let before = self.trailing_bytes.len();
        self.frame_count += u64::from(step(&mut self.bundler, &mut self.trailing_bytes));
        self.queued_bytes += self.trailing_bytes.len() - before;
    }

    /// Records that the stream has accepted `bytes` bytes, including `chunks` complete chunks.
    pub(crate) fn on_written(&mut self, bytes: usize, chunks: usize) {
        self.chunks.drain(..chunks);
        // The hello message is not included in `queued_bytes`.
        self.queued_bytes = self.queued_bytes.saturating_sub(bytes);
        self.is_blocked = !self.chunks.is_empty();
    }

    /// Returns all queued data as chunks. This ends the current bundle.
    pub(crate) fn chunks(&mut self) -> &mut VecDeque<Bytes> {
        self.queue_bundled_frame(Bundler::flush);
        if !self.trailing_bytes.is_empty() {
            self.chunks.push_back(Bytes::copy_from_slice(&self.trailing_bytes));
            self.trailing_bytes.clear();
        }
        &mut self.chunks
    }
}

/// Splits a byte stream into messages.
#[derive(Default)]
pub(crate) struct FrameReader {
    /// The part of the next frame received so far.
    partial_frame: Vec<u8>,
    /// Whether the other member may send bundles.
    pub(crate) accepts_bundles: bool,
    /// The number of frames decoded since the connection last took this count.
    pub(crate) frame_count: u64,
}

impl FrameReader {
    /// Appends the messages that these bytes complete. Memory use grows with the bytes actually received, whatever
    /// length a frame's header declares.
    pub(crate) fn push(&mut self, mut bytes: &[u8], messages: &mut Vec<Message>) -> Result<(), LinkError> {
        loop {
            // If the header arrived in one piece, the frame needs no second allocation.
            let begun = if self.partial_frame.is_empty() { bytes } else { &self.partial_frame };
            let body_bytes = begun.first_chunk().map(body_length).transpose()?;
            let missing = FRAME_HEADER_BYTES + body_bytes.unwrap_or(0) - self.partial_frame.len();
            if missing == 0 {
                let frame = std::mem::take(&mut self.partial_frame);
                self.decode(frame, messages)?;
            } else if bytes.is_empty() {
                return Ok(());
            } else {
                let (part, rest) = bytes.split_at(missing.min(bytes.len()));
                self.partial_frame.reserve(missing.min(MAX_PREALLOCATED_BYTES));
                self.partial_frame.extend_from_slice(part);
                bytes = rest;
            }
        }
    }

    fn decode(&mut self, frame: Vec<u8>, messages: &mut Vec<Message>) -> Result<(), LinkError> {
        self.frame_count += 1;
        // A compressed bundle is refused, because a few bytes could become thousands of messages.
        if self.accepts_bundles && is_bundle(&frame) {
            decode_frame(&frame.into(), messages)?;
        } else {
            messages.push(decompress_append(Message::decode(&decompress(frame)?.into())?)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_page::PgId;
    use redoubt_protocol::{
        Address, PROTOCOL_VERSION, PageReply, RequestId, SegmentId, SharedBytes, StatusRequest,
    };

    fn sample_address() -> Address {
        Address { pg: PgId::new(1), segment: SegmentId::new(2) }
    }

    fn sample_messages() -> Vec<Message> {
        let ask = |request| {
            Message::StatusRequest(StatusRequest { to: sample_address(), request: RequestId::new(request) })
        };
        let image = SharedBytes::from(vec![7; 8192]);
        let reply =
            Message::PageReply(PageReply { from: sample_address(), request: RequestId::new(9), image });
        vec![ask(1), reply, ask(2)]
    }

    fn encoded_messages() -> Vec<u8> {
        let mut writer = FrameWriter::default();
        sample_messages().iter().for_each(|message| writer.push(message));
        let chunks = writer.chunks().make_contiguous();
        assert_eq!(chunks.len(), 3, "only the image is a chunk of its own");
        chunks.concat()
    }

    #[test]
    fn queue_for_a_slow_peer_is_bounded_in_bytes() {
        let (mut writer, reply) = (FrameWriter::default(), &sample_messages()[1]);
        for _ in 0..2 {
            for _ in 0..5000 {
                writer.push(reply);
                writer.on_written(0, 0);
            }
            let (bytes, chunks) = (writer.chunks().iter().map(Bytes::len).sum(), writer.chunks().len());
            assert!((MAX_QUEUED_BYTES..MAX_QUEUED_BYTES + 9000).contains(&bytes), "{bytes}");
            writer.on_written(bytes, chunks);
        }
    }

    #[test]
    fn messages_round_trip_wherever_the_stream_is_split() {
        let bytes = encoded_messages();
        for cut_at in [0, 1, 7, 8, 30, 100, 8000, bytes.len()] {
            let mut messages = Vec::new();
            let mut reader = FrameReader::default();
            reader.push(&bytes[..cut_at], &mut messages).expect("good so far");
            reader.push(&bytes[cut_at..], &mut messages).expect("good to the end");
            assert_eq!(messages, sample_messages(), "cut at {cut_at}");
        }
    }

    #[test]
    fn bundles_keep_the_order_of_messages_and_need_the_consent_of_both_ends() {
        let sent = [sample_messages(), sample_messages()].concat();
        let mut writer = FrameWriter { uses_bundles: true, ..FrameWriter::default() };
        sent.iter().for_each(|message| writer.push(message));
        let bytes = writer.chunks().make_contiguous().concat();
        assert_eq!((writer.frame_count, writer.queued_bytes), (5, bytes.len()));
        let (mut reader, mut received) =
            (FrameReader { accepts_bundles: true, ..FrameReader::default() }, Vec::new());
        reader.push(&bytes, &mut received).expect("good");
        assert_eq!((reader.frame_count, received), (5, sent));
        assert!(FrameReader::default().push(&bytes, &mut Vec::new()).is_err());
    }

    #[test]
    fn a_compressed_bundle_is_refused() {
        let (mut writer, mut compressed) =
            (FrameWriter { uses_bundles: true, ..FrameWriter::default() }, Vec::new());
        (0..100).for_each(|_| writer.push(&sample_messages()[0]));
        assert!(crate::compression::compress_frame(
            &writer.chunks().make_contiguous().concat(),
            &mut compressed
        ));
        let mut reader = FrameReader { accepts_bundles: true, ..FrameReader::default() };
        assert!(reader.push(&compressed, &mut Vec::new()).is_err());
    }

    #[test]
    fn pages_are_compressed() {
        let (mut writer, mut messages) =
            (FrameWriter { uses_compression: true, ..FrameWriter::default() }, Vec::new());
        sample_messages().iter().for_each(|message| writer.push(message));
        let good = writer.chunks().make_contiguous().concat();
        assert!(good.len() < 200, "{} bytes", good.len());
        FrameReader::default().push(&good, &mut messages).expect("good");
        assert_eq!(messages, sample_messages());
        for bit in 0..8 * good.len() {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let _survived = FrameReader::default().push(&bad, &mut messages);
        }
    }

    #[test]
    fn corrupt_frames_never_cause_a_panic() {
        let good = encoded_messages();
        for at in 0..64 {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[at] ^= 1 << bit;
                // Some bit flips produce another valid message. The test only requires that none causes a panic.
                let _ = FrameReader::default().push(&bad, &mut Vec::new());
            }
        }
        let huge = [PROTOCOL_VERSION, 2, 0, 0, 255, 255, 255, 255];
        assert!(FrameReader::default().push(&huge, &mut Vec::new()).is_err(), "a length beyond the limit");
        assert!(FrameReader::default().push(&[9; 8], &mut Vec::new()).is_err(), "another version");
    }
}
