//! Keeps a segment's pages until its group's full segments can do without them.
//!
//! Pages are given up when a tail that has some trims, and when a new segment displaces the node's older one of the same
//! group. They may be the last copy, because a full segment can have all records and still have lost pages. So the node
//! asks first, and those that lack pages fetch them meanwhile (`peer_repair.rs`).

use std::cell::RefCell;
use std::collections::BTreeMap;

use redoubt_io::Storage;
use redoubt_page::{Lsn, MembershipEpoch, PgId};
use redoubt_protocol::{
    Address, CreateSegment, GroupMember, Message, RepairRequest, RepairSource, SegmentCore, SegmentId,
};

use super::Shard;
use super::peer_repair::full_peers;

/// A full segment that lacks pages, but has fetched none from this node in this many gossip rounds, cannot use any.
const MAX_IDLE_ROUNDS: u64 = 150;
/// The full segments are asked once in this many gossip rounds.
pub(super) const ROUNDS_PER_PROBE: u64 = 4;

/// The segments that are about to give up their pages, by group.
#[derive(Default)]
pub(super) struct Handovers(RefCell<BTreeMap<PgId, Handover>>);

struct Handover {
    /// The segment, and its membership when the handover began. A change of either ends the handover.
    donor: (SegmentId, MembershipEpoch),
    full_segments: Vec<GroupMember>,
    /// The donor's applied LSN when the handover began. A full segment that is behind it is no replacement.
    min_scl: Lsn,
    /// For how many gossip rounds a full segment has lacked pages without fetching any.
    idle_rounds: u64,
}

impl Handovers {
    /// Notes that a peer has fetched pages of a group from this node.
    pub(super) fn on_pages_fetched(&self, pg: PgId) {
        self.0.borrow_mut().entry(pg).and_modify(|handover| handover.idle_rounds = 0);
    }
}

fn donor_of(core: &SegmentCore) -> (SegmentId, MembershipEpoch) {
    (core.control_state().address.segment, core.control_state().membership_epoch())
}

impl<S: Storage> Shard<S> {
    /// Whether a tail may drop its pages by trimming. All full segments must have answered.
    pub(super) fn may_become_log_only(&self, core: &SegmentCore) -> bool {
        if !self.has_pages_to_hand_over(core) {
            return true;
        }
        let membership = &core.control_state().membership;
        let full = full_peers(core).filter(|peer| membership.counts_as_full_segment(peer.segment));
        let full = Vec::from_iter(full.copied());
        self.hand_over(core, full.len(), full)
    }

    /// Whether a new segment may take the place of the node's segment of that group, if it has one. One answer is enough,
    /// because the group may need the new segment to replace those that are gone.
    pub(super) fn may_displace_segment(&self, create: &CreateSegment) -> bool {
        let is_full = |member: &&GroupMember| {
            member.segment != create.to.segment && create.membership.is_full_segment(member.segment)
        };
        let full = create.membership.members().iter().filter(is_full).copied().collect();
        let is_handed_over =
            |core: &mut SegmentCore| !self.has_pages_to_hand_over(core) || self.hand_over(core, 1, full);
        self.with_single_node_segment(create.to.pg, is_handed_over) != Some(false)
    }

    /// Asks the full segments of every handover whether they have all pages. Called in every gossip round.
    pub(super) fn continue_handovers(&self, round: u64) {
        if !round.is_multiple_of(ROUNDS_PER_PROBE) {
            return;
        }
        self.repairs.handovers.0.borrow_mut().retain(|pg, handover| {
            let goes_on = |core: &mut SegmentCore| {
                if donor_of(core) != handover.donor || !self.has_pages_to_hand_over(core) {
                    return false;
                }
                if self.answers(handover).iter().any(|answer| !answer.has_all_pages) {
                    handover.idle_rounds += ROUNDS_PER_PROBE;
                }
                self.ask_for_completeness(core, &handover.full_segments);
                self.coalesce_state.request_tail_segment_trim();
                self.background_loop_wakeup.set();
                true
            };
            self.with_single_node_segment(*pg, goes_on) == Some(true)
        });
    }

    fn has_pages_to_hand_over(&self, core: &SegmentCore) -> bool {
        core.has_stored_pages()
            && !self.nodes[0].needs_rebuild.get()
            && self.outbound_transport.has_remote_peers()
    }

    /// Begins or continues a handover, and returns whether it is complete.
    fn hand_over(
        &self,
        core: &SegmentCore,
        min_answer_count: usize,
        full_segments: Vec<GroupMember>,
    ) -> bool {
        let (pg, donor) = (core.control_state().address.pg, donor_of(core));
        let mut handovers = self.repairs.handovers.0.borrow_mut();
        let handover = match handovers.remove(&pg).filter(|handover| handover.donor == donor) {
            Some(running) => Handover { full_segments, ..running },
            None => {
                self.ask_for_completeness(core, &full_segments);
                Handover { donor, full_segments, min_scl: self.applied_lsn(0, pg), idle_rounds: 0 }
            }
        };
        let (answers, is_in_vain) = (self.answers(&handover), handover.idle_rounds >= MAX_IDLE_ROUNDS);
        handovers.insert(pg, handover);
        answers.len() >= min_answer_count && (is_in_vain || answers.iter().all(|answer| answer.has_all_pages))
    }

    /// Returns the recent answers of those full segments that could replace the donor.
    fn answers(&self, handover: &Handover) -> Vec<RepairSource> {
        let repairs = self.repairs.peer_repairs.borrow();
        let answers = handover.full_segments.iter().filter_map(|member| repairs.source(member.segment));
        answers.filter(|answer| answer.scl >= handover.min_scl).collect()
    }

    /// Requests one page from each of these segments, because the response says whether it has them all.
    pub(super) fn ask_for_completeness(&self, core: &SegmentCore, full_segments: &[GroupMember]) {
        let control = core.control_state();
        let first_page = control.page_range().start;
        let request = RepairRequest { pages: first_page..first_page + 1, min_lsn: Lsn::ZERO };
        for member in full_segments {
            let to = Address { segment: member.segment, ..control.address };
            if let Some(connection) = self.outbound_transport.peer_connection(member.node, to.pg)
                && let Some(read) = request.to_read(to, control.epochs())
            {
                self.outgoing.borrow_mut().push(connection, Message::ReadPage(read));
            }
        }
    }
}
