//! The messages that arrive in a reader's replication stream. Replay normally reads them one at a time, but reads ahead
//! while it is held up, so that the position received keeps advancing as on a PostgreSQL standby.

use super::state::InstanceState;
use super::stream::{self, WriterToReaderMessage};
use redoubt_session::cluster::{WalReceiverState, now_us};
use std::collections::VecDeque;
use std::io::{self, BufReader};
use std::os::unix::net::UnixStream;
use std::sync::atomic::Ordering;

/// The most memory for messages that were read ahead. Further messages wait on the writer.
const MAX_READ_AHEAD_BYTES: usize = 64 << 20;
/// The memory that a message takes besides its records, roughly.
const MESSAGE_OVERHEAD_BYTES: usize = 1 << 10;

type Received = io::Result<(WriterToReaderMessage, Vec<u8>)>;

/// The receiving end of one replication stream.
pub(super) struct IncomingStream<'a> {
    state: &'a InstanceState,
    input: BufReader<&'a UnixStream>,
    start_lsn: u64,
    /// The messages that were read ahead. Nothing follows an error.
    read_ahead: VecDeque<Received>,
    read_ahead_bytes: usize,
}

impl<'a> IncomingStream<'a> {
    pub(super) fn new(state: &'a InstanceState, stream: &'a UnixStream) -> Self {
        Self {
            state,
            input: BufReader::with_capacity(64 << 10, stream),
            start_lsn: state.vdl().get(),
            read_ahead: VecDeque::new(),
            read_ahead_bytes: 0,
        }
    }

    /// Returns the next message, blocking until it arrives.
    pub(super) fn next_message(&mut self) -> Received {
        let earlier = self.read_ahead.pop_front();
        let is_new = earlier.is_none();
        let received = earlier.unwrap_or_else(|| stream::read(&mut self.input));
        // The reader's lag is the age of this frame, as soon as the status shows a frame that is not applied.
        if let Ok((WriterToReaderMessage::Frame { sent_us, .. }, _)) = &received {
            self.state.replayed_frame_sent_us.store(*sent_us, Ordering::Release);
        }
        if is_new {
            self.record_arrival(&received);
        } else {
            self.read_ahead_bytes -= memory_bytes(&received);
        }
        received
    }

    /// Receives the messages that have begun to arrive.
    pub(super) fn read_ahead(&mut self) {
        while self.read_ahead_bytes < MAX_READ_AHEAD_BYTES
            && self.read_ahead.back().is_none_or(Result::is_ok)
            && self.has_unread_bytes()
        {
            let received = stream::read(&mut self.input);
            self.record_arrival(&received);
            self.read_ahead_bytes += memory_bytes(&received);
            self.read_ahead.push_back(received);
        }
    }

    /// Whether replay has taken everything that has arrived.
    pub(super) fn is_drained(&self) -> bool {
        self.read_ahead.is_empty() && !self.has_unread_bytes()
    }

    fn has_unread_bytes(&self) -> bool {
        !self.input.buffer().is_empty()
            || rustix::io::ioctl_fionread(self.input.get_ref()).is_ok_and(|bytes| bytes > 0)
    }

    fn record_arrival(&self, received: &Received) {
        if let Ok((WriterToReaderMessage::Frame { vdl, sent_us, .. }, _)) = received {
            let receiver = WalReceiverState {
                start_lsn: self.start_lsn,
                received_lsn: *vdl,
                sent_us: *sent_us,
                received_us: now_us(),
            };
            self.state.update_status(|status| status.receiver = Some(receiver));
        }
    }
}

fn memory_bytes(received: &Received) -> usize {
    MESSAGE_OVERHEAD_BYTES + received.as_ref().map_or(0, |(_, records)| records.len())
}
