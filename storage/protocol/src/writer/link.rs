//! The writer's state for one segment: whether the segment is up to date, which records were sent to it, and the LSNs
//! that it has reached.

use super::*;

use crate::geometry::GroupMember;
use crate::ids::{RequestId, SegmentId};
use redoubt_page::MembershipEpoch;

/// The writer's state that is needed to build any message to a segment.
pub(super) struct SendContext<'a> {
    pub(super) request: RequestId,
    pub(super) volume_epoch: VolumeEpoch,
    pub(super) history: &'a Arc<TruncationHistory>,
    pub(super) vdl: Lsn,
    pub(super) read_floor: Lsn,
    pub(super) defer_encoding: DeferEncodingFn,
}

/// The handshake step that a segment must complete before it accepts records. Each step's request is sent once, and is
/// resent at every tick until there is a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinkState {
    /// The segment is not connected, or cannot serve requests.
    Down,
    /// The segment's status (its epochs and SCL) must be queried.
    Querying { sent: bool },
    /// The truncation history must be written to the segment.
    WritingHistory { sent: bool },
    /// The membership must be written to the segment.
    WritingMembership { sent: bool },
    /// The segment accepts records.
    Ready,
}

#[derive(Debug)]
pub(super) struct SegmentLink {
    pub(super) segment: SegmentId,
    pub(super) node: NodeId,
    pub(super) state: LinkState,
    /// The highest SCL that the segment has acknowledged under this writer's epoch.
    pub(super) scl: Lsn,
    /// A copy of `scl` for the group's read routes.
    pub(super) published_scl: PublishedLsn,
    /// The group's PGCL when the segment last began to accept records.
    pub(super) pgcl_when_ready: Lsn,
    /// The newest membership epoch that the segment has reported as durable.
    pub(super) membership_epoch: MembershipEpoch,
    /// The sequence number of the next record batch to send to this segment. The writer numbers each protection group's
    /// batches consecutively.
    pub(super) next_batch_seq: u64,
    /// Whether the VDL and read floor must be sent to the segment even without records.
    pub(super) must_send_vdl_and_read_floor: bool,
    /// The VDL and read floor that were last sent to the segment. It has them unless a message was lost.
    pub(super) sent_vdl_and_read_floor: Option<(Lsn, Lsn)>,
    /// The VDL and read floor that the segment last reported. `None` while it is joining its protection group and still
    /// needs those two LSNs before it can count in quorums.
    pub(super) confirmed_vdl_and_read_floor: Option<(Lsn, Lsn)>,
    /// Whether the segment must be queried for its VDL and read floor.
    pub(super) must_query_vdl_and_read_floor: bool,
    /// Whether the segment last reported damage. It may then have lost records up to `scl`.
    pub(super) is_damaged: bool,
    /// Whether the segment was in the write quorum that last advanced PGCL.
    pub(super) is_in_fastest_quorum: bool,
    /// The segment's SCL at the last tick, used to detect a lack of progress. `None` after a resend or a disconnect.
    pub(super) scl_at_last_tick: Option<Lsn>,
}

impl SegmentLink {
    pub(super) fn new(member: &GroupMember, membership_epoch: MembershipEpoch) -> SegmentLink {
        SegmentLink {
            segment: member.segment,
            node: member.node,
            state: LinkState::Down,
            scl: Lsn::ZERO,
            published_scl: PublishedLsn::new(Lsn::ZERO),
            pgcl_when_ready: Lsn::ZERO,
            membership_epoch,
            next_batch_seq: 0,
            must_send_vdl_and_read_floor: false,
            sent_vdl_and_read_floor: None,
            confirmed_vdl_and_read_floor: None,
            must_query_vdl_and_read_floor: false,
            is_damaged: false,
            is_in_fastest_quorum: true,
            scl_at_last_tick: None,
        }
    }

    #[inline]
    pub(super) fn raise_scl(&mut self, scl: Lsn) {
        self.scl = self.scl.max(scl);
        self.published_scl.set(self.scl);
    }

    #[inline]
    pub(super) fn is_ready(&self) -> bool {
        matches!(self.state, LinkState::Ready)
    }

    /// Whether a handshake request is waiting to be sent.
    #[inline]
    pub(super) fn has_handshake_request(&self) -> bool {
        matches!(
            self.state,
            LinkState::Querying { sent: false }
                | LinkState::WritingHistory { sent: false }
                | LinkState::WritingMembership { sent: false }
        )
    }

    /// Returns the handshake request for the current state, unless it was sent already.
    pub(super) fn take_handshake_request(
        &mut self,
        to: Address,
        context: &SendContext<'_>,
        membership: &Arc<Membership>,
    ) -> Option<Message> {
        let (request, volume_epoch) = (context.request, context.volume_epoch);
        match &mut self.state {
            LinkState::Querying { sent } if !*sent => {
                *sent = true;
                Some(Message::StatusRequest(StatusRequest { to, request }))
            }
            LinkState::WritingHistory { sent } if !*sent => {
                *sent = true;
                let history = Arc::clone(context.history);
                Some(Message::WriteHistory(WriteHistory { to, request, volume_epoch, history }))
            }
            LinkState::WritingMembership { sent } if !*sent => {
                *sent = true;
                let membership = Arc::clone(membership);
                Some(Message::WriteMembership(WriteMembership { to, request, volume_epoch, membership }))
            }
            _ => None,
        }
    }

    /// Handles a timer tick for one segment, and schedules an unanswered handshake request to be resent. Returns true
    /// if records should be resent, because the segment accepts records but its SCL has not advanced since the last
    /// tick.
    pub(super) fn on_tick(&mut self) -> bool {
        match &mut self.state {
            LinkState::Querying { sent }
            | LinkState::WritingHistory { sent }
            | LinkState::WritingMembership { sent } => {
                *sent = false;
                false
            }
            LinkState::Down => false,
            LinkState::Ready => {
                let stuck = self.scl_at_last_tick == Some(self.scl);
                self.scl_at_last_tick = if stuck { None } else { Some(self.scl) };
                stuck
            }
        }
    }
}
