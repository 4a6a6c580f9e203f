//! A segment's membership in its group: when it starts to count in quorums, and when it is retired.

use super::*;
use crate::ids::SegmentId;

impl WriteMembership {
    /// Whether this message tells the segment that it was removed from its protection group. A peer sends such a notice
    /// in response to gossip, and may send a membership in no other case. The notice gets no response.
    pub fn is_segment_removal_notice(&self) -> bool {
        self.request == RequestId::new(0) && self.membership.member(self.to.segment).is_none()
    }
}

impl SegmentCore {
    /// Whether the segment has been removed from its group. A removed segment never serves requests again, and its node
    /// need not keep its records. It still reports the membership that removed it (README, rule 24).
    pub fn is_removed_from_group(&self) -> bool {
        self.durable_control.join_lsn().is_none()
    }

    /// Whether the segment has stored pages and has not been made log-only, be it a member or not.
    pub fn has_stored_pages(&self) -> bool {
        !self.tail_state.is_log_only && self.coalesced_lsn > Lsn::ZERO
    }

    /// Whether the segment has been removed from its group, but still has stored pages.
    pub fn is_retired_with_pages(&self) -> bool {
        self.is_removed_from_group()
            && self.has_stored_pages()
            && !self.bugs.has(InjectedBug::RetiredPagesRemovedEarly)
    }

    /// Returns the other members of the group.
    pub(super) fn peers(&self) -> impl Iterator<Item = SegmentId> {
        let members = self.durable_control.membership.members().iter().map(|member| member.segment);
        members.filter(|peer| *peer != self.durable_control.address.segment)
    }

    /// Handles a peer's response to a status request.
    pub fn on_peer_status(&mut self, status: &Status) {
        if self.peers().any(|peer| peer == status.from.segment) {
            self.note_answer_about_loss(status);
            self.note_possible_supplier(status);
            self.note_progress_of_peer(status);
        }
    }

    /// Builds a request that checks whether a peer still considers this segment a member of the protection group. While
    /// the segment waits for a recovery to finish or doubts its epochs, it sends this instead of requesting missing
    /// records with `gap_request`.
    pub fn membership_probe(&self, peer: Address) -> Option<GapRequest> {
        let (from, epochs) = (self.durable_control.address.segment, self.durable_control.epochs());
        let is_waiting = !self.is_removed_from_group()
            && (self.durable_control.history.epoch() < epochs.volume
                || self.check_lost_promises(epochs).is_err());
        is_waiting.then_some(GapRequest {
            to: peer,
            requesting_segment: from,
            epochs,
            scl: self.scl(),
            gap_end: self.scl(),
        })
    }

    /// Builds the response that notifies a peer that it has been removed from the group, if the peer is not aware of
    /// that.
    pub(super) fn removal_notice_for_peer(&self, ask: &GapRequest) -> Option<Message> {
        let membership = &self.durable_control.membership;
        (ask.epochs.membership < membership.epoch() && membership.member(ask.requesting_segment).is_none())
            .then(|| {
                Message::WriteMembership(WriteMembership {
                    to: Address { segment: ask.requesting_segment, ..self.durable_control.address },
                    request: RequestId::new(0),
                    volume_epoch: ask.epochs.volume,
                    membership: Arc::clone(membership),
                })
            })
    }

    /// Marks a replacement segment as joined once it has everything that was durable when it was added
    /// (`storage/protocol/README.md`, rule 8).
    ///
    /// During a recovery, this waits until the recovery's truncation history arrives. More records may have become
    /// durable without this segment. Only the arrival of the history shows that those records are on a write quorum of
    /// the segment's membership.
    #[inline]
    pub(super) fn join_if_caught_up(&mut self) {
        if !self.newest_control.has_caught_up_once {
            self.try_to_join_group();
        }
    }

    #[cold]
    fn try_to_join_group(&mut self) {
        let control = &self.newest_control;
        if self.health == LogHealth::LogFailed || self.durable_control.history.epoch() < control.volume_epoch
        {
            return;
        }
        let durable =
            self.writer_connection.map(|_| (self.received_positions.vdl, self.received_positions.pg_tail));
        let own = control.membership.member(control.address.segment);
        if own.is_some_and(|own| {
            own.has_reached_join_lsn(self.record_links.scl(), &self.durable_control.history, durable)
        }) {
            self.newest_control.has_caught_up_once = true;
            self.persist_control_state(None);
        }
    }
}
