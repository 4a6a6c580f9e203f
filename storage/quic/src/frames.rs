//! Messages to bytes on a stream, and back. The frames are those of `storage/protocol/MESSAGES.md`.

use std::collections::VecDeque;

use bytes::Bytes;
use redoubt_protocol::{FRAME_HEADER_BYTES, Images, Message, PageImages, SharedBytes, body_length};

use crate::compression::{compress, expand, with_whole_pages};
use crate::error::LinkError;
use crate::packing::unpack;

/// Records and images shorter than this are copied behind their frame's head: cheaper than a chunk of their own.
const COPY_BELOW_BYTES: usize = 4096;
/// Bytes that may wait for a stream's window. Messages beyond them are dropped: the machines ask again.
const MAX_WAITING_BYTES: usize = 16 << 20;
/// So much of what a frame's head promises is allocated before it has come.
const TRUSTED_BYTES: usize = 1 << 20;

/// The bytes of messages, in order. Long records and images are shared, not copied.
#[derive(Default)]
pub(crate) struct FrameWriter {
    chunks: VecDeque<Bytes>,
    /// What follows the chunks.
    last: Vec<u8>,
    waiting_bytes: usize,
    /// The stream did not take all chunks.
    pub(crate) is_blocked: bool,
    /// The other end reads compressed frames.
    pub(crate) compresses: bool,
}

impl FrameWriter {
    pub(crate) fn push(&mut self, message: &Message) {
        if self.is_blocked && self.waiting_bytes >= MAX_WAITING_BYTES {
            return;
        }
        if let Message::Images(head @ Images { images: PageImages::Stored(pages), .. }) = message
            && !self.compresses
        {
            return match with_whole_pages(head, pages) {
                Some(whole) => self.push(&whole),
                None => tracing::warn!("page images were not sent to a peer: one cannot be decompressed"),
            };
        }
        let before = self.last.len();
        let is_written = self.compresses && compress(message, &mut self.last);
        let rest = if is_written { None } else { message.encode(&mut self.last) };
        self.waiting_bytes += self.last.len() - before + rest.as_ref().map_or(0, |rest| rest.len());
        match rest {
            None => {}
            Some(rest) if rest.len() < COPY_BELOW_BYTES => self.last.extend_from_slice(&rest),
            Some(rest) => self.chunks().push_back(Bytes::from_owner(rest)),
        }
    }

    /// The stream has taken so many bytes, of which so many chunks whole.
    pub(crate) fn on_written(&mut self, bytes: usize, chunks: usize) {
        self.chunks.drain(..chunks);
        // A greeting is not counted.
        self.waiting_bytes = self.waiting_bytes.saturating_sub(bytes);
        self.is_blocked = !self.chunks.is_empty();
    }

    /// Everything that waits.
    pub(crate) fn chunks(&mut self) -> &mut VecDeque<Bytes> {
        if !self.last.is_empty() {
            self.chunks.push_back(Bytes::copy_from_slice(&self.last));
            self.last.clear();
        }
        &mut self.chunks
    }
}

/// Cuts a stream into messages.
#[derive(Default)]
pub(crate) struct FrameReader {
    /// What has come of the next frame.
    frame: Vec<u8>,
}

impl FrameReader {
    /// Appends the messages that these bytes complete. Memory grows with what is really received, whatever a frame's
    /// head promises.
    pub(crate) fn push(&mut self, mut bytes: &[u8], messages: &mut Vec<Message>) -> Result<(), LinkError> {
        loop {
            // A head that has come in one piece spares the frame a second allocation.
            let begun = if self.frame.is_empty() { bytes } else { &self.frame };
            let body_bytes = begun.first_chunk().map(body_length).transpose()?;
            let missing = FRAME_HEADER_BYTES + body_bytes.unwrap_or(0) - self.frame.len();
            if missing == 0 {
                let frame = expand(std::mem::take(&mut self.frame))?;
                messages.push(unpack(Message::decode(&SharedBytes::from(frame))?)?);
            } else if bytes.is_empty() {
                return Ok(());
            } else {
                let (part, rest) = bytes.split_at(missing.min(bytes.len()));
                self.frame.reserve(missing.min(TRUSTED_BYTES));
                self.frame.extend_from_slice(part);
                bytes = rest;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_page::PgId;
    use redoubt_protocol::{Address, AskStatus, PROTOCOL_VERSION, PageReply, RequestId, SegmentId};

    fn address() -> Address {
        Address { pg: PgId::new(1), segment: SegmentId::new(2) }
    }

    fn sent() -> Vec<Message> {
        let ask = |request| Message::AskStatus(AskStatus { to: address(), request: RequestId::new(request) });
        let image = SharedBytes::from(vec![7; 8192]);
        let reply = Message::PageReply(PageReply { from: address(), request: RequestId::new(9), image });
        vec![ask(1), reply, ask(2)]
    }

    fn bytes() -> Vec<u8> {
        let mut writer = FrameWriter::default();
        sent().iter().for_each(|message| writer.push(message));
        let chunks = writer.chunks().make_contiguous();
        assert_eq!(chunks.len(), 3, "only the image is a chunk of its own");
        chunks.concat()
    }

    #[test]
    fn what_waits_for_a_slow_peer_is_bounded_in_bytes() {
        let (mut writer, reply) = (FrameWriter::default(), &sent()[1]);
        for _ in 0..2 {
            for _ in 0..5000 {
                writer.push(reply);
                writer.on_written(0, 0);
            }
            let (bytes, chunks) = (writer.chunks().iter().map(Bytes::len).sum(), writer.chunks().len());
            assert!((MAX_WAITING_BYTES..MAX_WAITING_BYTES + 9000).contains(&bytes), "{bytes}");
            writer.on_written(bytes, chunks);
        }
    }

    #[test]
    fn messages_come_out_as_they_went_in_wherever_the_stream_is_cut() {
        let bytes = bytes();
        for cut_at in [0, 1, 7, 8, 30, 100, 8000, bytes.len()] {
            let mut messages = Vec::new();
            let mut reader = FrameReader::default();
            reader.push(&bytes[..cut_at], &mut messages).expect("good so far");
            reader.push(&bytes[cut_at..], &mut messages).expect("good to the end");
            assert_eq!(messages, sent(), "cut at {cut_at}");
        }
    }

    #[test]
    fn pages_are_compressed_for_who_reads_that() {
        let (mut writer, mut messages) =
            (FrameWriter { compresses: true, ..FrameWriter::default() }, Vec::new());
        sent().iter().for_each(|message| writer.push(message));
        let good = writer.chunks().make_contiguous().concat();
        assert!(good.len() < 200, "{} bytes", good.len());
        FrameReader::default().push(&good, &mut messages).expect("good");
        assert_eq!(messages, sent());
        for bit in 0..8 * good.len() {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let _survived = FrameReader::default().push(&bad, &mut messages);
        }
    }

    #[test]
    fn nonsense_is_an_error_and_never_a_panic() {
        let good = bytes();
        for at in 0..64 {
            for bit in 0..8 {
                let mut bad = good.clone();
                bad[at] ^= 1 << bit;
                // Some flips make another good message; what counts is that all of them are survived.
                let _ = FrameReader::default().push(&bad, &mut Vec::new());
            }
        }
        let huge = [PROTOCOL_VERSION, 2, 0, 0, 255, 255, 255, 255];
        assert!(FrameReader::default().push(&huge, &mut Vec::new()).is_err(), "a length beyond the limit");
        assert!(FrameReader::default().push(&[9; 8], &mut Vec::new()).is_err(), "another version");
    }
}
