//! A bounded queue of the messages that a member has sent and the shard has not fetched yet.
//!
//! The shard fetches them when it is about to write, as it does from a writer in the same process. If it stops
//! fetching, the queue fills, the member's stream is no longer read, and eventually messages accumulate at the sender.

use std::collections::VecDeque;

use parking_lot::Mutex;
use redoubt_node::BatchSource;
use redoubt_page::Lsn;
use redoubt_protocol::Message;

/// The maximum number of queued bytes of records and images.
const MAX_QUEUED_BYTES: usize = 16 << 20;
/// The maximum number of queued messages.
const MAX_QUEUED_MESSAGES: usize = 4096;

/// The queue of one member's messages that the shard has not fetched yet.
#[derive(Default)]
pub(crate) struct InboundQueue {
    queue: Mutex<MessageQueue>,
}

#[derive(Default)]
struct MessageQueue {
    messages: VecDeque<Message>,
    bytes: usize,
}

/// Returns the number of bytes that a message counts for in the queue.
fn queued_bytes(message: &Message) -> usize {
    match message {
        Message::TransferredPages(pages) => {
            pages.images.iter().map(|page| size_of_val(page) + page.len_bytes()).sum()
        }
        message => record_bytes(message),
    }
}

/// Returns the number of record bytes in a message, which is the part that needs log space.
fn record_bytes(message: &Message) -> usize {
    match message {
        Message::Append(append) => append.batch.as_ref().map_or(0, |batch| batch.bytes().len()),
        Message::GapFill(fill) => fill.batch.bytes().len(),
        _ => 0,
    }
}

impl InboundQueue {
    pub(crate) fn has_capacity(&self) -> bool {
        let queue = self.queue.lock();
        queue.bytes < MAX_QUEUED_BYTES && queue.messages.len() < MAX_QUEUED_MESSAGES
    }

    /// Appends messages to the queue, in order.
    pub(crate) fn push_all(&self, messages: &mut Vec<Message>) {
        let mut queue = self.queue.lock();
        queue.bytes += messages.iter().map(queued_bytes).sum::<usize>();
        queue.messages.extend(messages.drain(..));
    }
}

impl BatchSource for InboundQueue {
    fn fetch_batches(&self, max_bytes: usize, messages: &mut Vec<Message>) -> bool {
        let mut queue = self.queue.lock();
        let mut loaded_bytes = 0;
        let mut held_back = VecDeque::new();
        while let Some(message) = queue.messages.pop_front() {
            let bytes = record_bytes(&message);
            if bytes > 0 && max_bytes == 0 {
                // Epoch promises and requests may overtake records for which there is no space, as they could on any
                // network.
                held_back.push_back(message);
                continue;
            }
            queue.bytes -= queued_bytes(&message);
            loaded_bytes += bytes;
            messages.push(message);
            if max_bytes > 0 && loaded_bytes >= max_bytes {
                break;
            }
        }
        held_back.into_iter().rev().for_each(|message| queue.messages.push_front(message));
        !queue.messages.is_empty()
    }

    fn read_floor(&self) -> Lsn {
        // This side knows only the read floor that the segments have received with their batches.
        Lsn::ZERO
    }

    fn request_vdl_and_read_floor(&self, _lsn: Lsn) {
        // A writer in another process periodically announces changed positions on its own.
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_page::PgId;
    use redoubt_protocol::{Address, BatchBuilder, Epochs, GapFill, RequestId, SegmentId, StatusRequest};

    fn sample_address() -> Address {
        Address { pg: PgId::new(0), segment: SegmentId::new(1) }
    }

    fn status_request(number: u64) -> Message {
        Message::StatusRequest(StatusRequest { to: sample_address(), request: RequestId::new(number) })
    }

    fn records_message() -> Message {
        use redoubt_page::{
            MembershipEpoch, Op, OpsBuf, PageId, PageKind, RecordFlags, RecordHeader, VolumeEpoch,
        };
        let mut ops = OpsBuf::default();
        ops.push(&Op::Initialise { kind: PageKind::new(1), special: &[] });
        let header = RecordHeader {
            lsn: Lsn::new(1),
            page_id: PageId::new(1),
            pg: PgId::new(0),
            prev_pg_lsn: Lsn::ZERO,
            prev_page_lsn: Lsn::ZERO,
            prev_volume_lsn: Lsn::ZERO,
            flags: RecordFlags::CPL,
        };
        let mut batch = BatchBuilder::default();
        batch.push(&header, ops.as_bytes());
        let epochs = Epochs { volume: VolumeEpoch::new(1), membership: MembershipEpoch::new(1) };
        let batch = batch.take().expect("a record was pushed");
        Message::GapFill(GapFill::from_peer(sample_address(), epochs, batch))
    }

    #[test]
    fn only_messages_without_records_are_fetched_when_the_log_is_full() {
        let inbound = InboundQueue::default();
        inbound.queue.lock().messages.extend([status_request(1), records_message(), status_request(2)]);
        inbound.queue.lock().bytes = queued_bytes(&records_message());
        let mut loaded = Vec::new();
        assert!(inbound.fetch_batches(0, &mut loaded), "the records are left");
        assert_eq!(loaded, [status_request(1), status_request(2)]);
        loaded.clear();
        assert!(!inbound.fetch_batches(1, &mut loaded));
        assert_eq!(loaded, [records_message()]);
        assert_eq!(inbound.queue.lock().bytes, 0);
    }
}
