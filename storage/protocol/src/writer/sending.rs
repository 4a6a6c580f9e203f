//! Selects the next messages to send, either to one segment or in one pass to all due segments of a group.

use super::*;

use crate::ids::RequestId;

/// The segments of one group that have a message due to be sent, as a set of indexes. It is only valid until the writer
/// handles its next event.
#[derive(Clone, Copy, Debug)]
pub struct SegmentsWithDueMessages {
    pg: PgId,
    segment_mask: u64,
}

impl SegmentsWithDueMessages {
    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.segment_mask == 0
    }
}

impl WriterCore {
    /// The next message for a segment, if any. Call this while its connection has capacity, until it returns `None`.
    pub fn poll_send(&mut self, to: Address) -> Option<Message> {
        let (segment_mask, mut next) =
            (self.groups.get(to.pg.get() as usize)?.segment_mask_bit(to.segment), None);
        self.send_next_messages(SegmentsWithDueMessages { pg: to.pg, segment_mask }, |_, message| {
            next = Some(message)
        });
        next.map(OutgoingMessage::finish)
    }

    /// Passes the next message for each of these segments to `send`, if it has one.
    pub fn send_next_messages(
        &mut self,
        SegmentsWithDueMessages { pg, mut segment_mask }: SegmentsWithDueMessages,
        mut send: impl FnMut(NodeId, OutgoingMessage),
    ) {
        let Some(group) = self.groups.get_mut(pg.get() as usize).filter(|_| self.fencing_epoch.is_none())
        else {
            return;
        };
        while segment_mask != 0 {
            let context = link::SendContext {
                request: RequestId::new(self.next_request_id),
                volume_epoch: self.volume_epoch,
                history: &self.history,
                vdl: self.vdl,
                read_floor: self.read_floor,
                defer_encoding: self.defer_encoding,
            };
            group.send_next_message(segment_mask.trailing_zeros() as usize, &context, &mut send);
            self.next_request_id += 1;
            segment_mask &= segment_mask - 1;
        }
        group.drop_acked_batches(self.max_straggler_bytes);
    }

    /// Returns the segments of a protection group that have a message ready to send. Only messages that `pace` allows
    /// now count, and only segments on nodes that pass `accepts_node`.
    pub fn due_segments(
        &self,
        pg: PgId,
        pace: SendPacing,
        accepts_node: impl Fn(NodeId) -> bool,
    ) -> SegmentsWithDueMessages {
        let group = self.groups.get(pg.get() as usize).filter(|_| self.fencing_epoch.is_none());
        SegmentsWithDueMessages {
            pg,
            segment_mask: group.map_or(0, |group| group.due_link_mask(pace, self.bugs, accepts_node)),
        }
    }

    /// Returns the segments in `due` that still have a message ready to send under the pacing mode `pace`.
    pub fn still_due_segments(
        &self,
        due: SegmentsWithDueMessages,
        pace: SendPacing,
    ) -> SegmentsWithDueMessages {
        SegmentsWithDueMessages {
            segment_mask: due.segment_mask & self.due_segments(due.pg, pace, |_| true).segment_mask,
            ..due
        }
    }

    /// Whether the sending policy `pace` allows a message to be sent to the segment now.
    pub fn is_send_due(&self, to: Address, pace: SendPacing) -> bool {
        self.groups
            .get(to.pg.get() as usize)
            .is_some_and(|group| group.is_send_due(to.segment, pace, self.bugs))
    }

    /// Whether there is a message waiting to be sent to the segment.
    pub fn has_pending_message(&self, to: Address) -> bool {
        let group = self.groups.get(to.pg.get() as usize);
        self.fencing_epoch.is_none() && group.is_some_and(|g| g.has_pending_message(to.segment))
    }

    /// Whether there is a message waiting to be sent to any segment of a group.
    pub fn has_any_pending_message(&self, pg: PgId) -> bool {
        self.fencing_epoch.is_none()
            && self.groups.get(pg.get() as usize).is_some_and(ProtectionGroupState::has_any_pending_message)
    }
}
