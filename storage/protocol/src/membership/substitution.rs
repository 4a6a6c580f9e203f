//! Records in the membership that a tail substitutes for an absent or lagging full segment, and that the full segment is back
//! (README, rule 19).
//!
//! A segment that has all pages offers to count as a full one. The members and the write quorum stay the same, so the
//! change has one step.

use super::*;
use crate::ids::RequestId;

/// The request ID of an unsolicited `Status`, with which a segment offers to count as a full segment. A writer of release
/// 0.6.0 takes it for an ordinary status.
pub(crate) const SUBSTITUTION_OFFER_ID: RequestId = RequestId::new(1 << 53);

impl MembershipCore {
    /// Begins to record the first of the offers that have arrived for a group, if there is a segment to take over from.
    pub(super) fn begin_substitution(&mut self, writer: &WriterCore, pg: PgId, newest: &Arc<Membership>) {
        if self.substitution_offers.range(Address::all_in_group(pg)).next().is_none() {
            return;
        }
        let lagging = self.lagging_full_segments(writer, pg, newest);
        let offers = self.substitution_offers.range(Address::all_in_group(pg));
        let mut offered = offers
            .filter(|(_, epoch)| **epoch == newest.epoch() && writer.membership(pg) == Some(newest))
            .filter_map(|(from, _)| newest.member(from.segment))
            .filter(|member| {
                writer.segments(pg).any(|view| view.segment == member.segment && view.has_caught_up)
            })
            .filter(|member| self.is_available(pg, member) && writer.has_caught_up_since_joining(pg, member));
        let Some((previous, next)) =
            offered.find_map(|next| Some((self.segment_to_relieve(newest, next, &lagging)?, *next)))
        else {
            return;
        };
        if let Ok(target) = newest.with_substitute(previous.segment, next.segment) {
            self.outputs.push_back(MembershipOutput::SubstitutionStarted(pg, previous, next));
            let kind = ChangeKind::Substitution { target: Arc::new(target), is_published: false };
            self.add_change(pg, kind, Vec::new(), ChangeStep::Creating);
        }
    }

    /// Returns the full segments that are damaged, or lack records that have been durable for a while.
    fn lagging_full_segments(
        &mut self,
        writer: &WriterCore,
        pg: PgId,
        membership: &Membership,
    ) -> Vec<SegmentId> {
        let now = (writer.pgcl(pg).unwrap_or_default(), self.now_ms);
        let (mark, since_ms) = *self.lag_marks.entry(pg).or_insert(now);
        let is_damaged = |segment| self.damaged_segments.contains(&Address { pg, segment });
        let full = writer.segments(pg).filter(|view| membership.counts_as_full_segment(view.segment));
        let behind = full.filter(|view| view.scl < mark || is_damaged(view.segment));
        let behind = Vec::from_iter(behind.map(|view| view.segment));
        if behind.is_empty() {
            self.lag_marks.insert(pg, now);
        }
        if self.now_ms.saturating_sub(since_ms) >= self.timeout_ms { behind } else { Vec::new() }
    }

    /// Returns the segment that `next` takes over from: a substitute if `next` is a full segment that has returned, and
    /// otherwise one that has been unreachable or `lagging` for a while. The choice spreads the full segments over the
    /// zones.
    fn segment_to_relieve(
        &self,
        membership: &Membership,
        next: &GroupMember,
        lagging: &[SegmentId],
    ) -> Option<GroupMember> {
        let full =
            || membership.members().iter().filter(|member| membership.counts_as_full_segment(member.segment));
        let is_relieved = |member: &&GroupMember| match membership.is_first_in_zone(next.segment) {
            true => !membership.is_first_in_zone(member.segment),
            false => {
                self.has_been_unreachable(member.node, self.timeout_ms) || lagging.contains(&member.segment)
            }
        };
        let rank = |member: &&GroupMember| {
            (member.zone == next.zone, full().filter(|other| other.zone == member.zone).count())
        };
        full().filter(is_relieved).max_by_key(rank).copied()
    }

    /// Advances a substitution by one step. Returns whether it is still in progress.
    pub(super) fn step_substitution(
        &mut self,
        writer: &mut WriterCore,
        pg: PgId,
        change: &mut MembershipChange,
    ) -> bool {
        let ChangeKind::Substitution { target, is_published } = &change.kind else { return false };
        let target = Arc::clone(target);
        if !is_published {
            self.start_publishing(pg, change, target);
            change.step = ChangeStep::Publishing;
        } else if writer.membership(pg) == Some(&target) {
            self.finish_change(pg, target);
            return false;
        } else if core::mem::replace(&mut change.step, ChangeStep::Installing) == ChangeStep::Publishing {
            writer.change_membership(pg, target);
            self.request_send_of_pending_messages(writer, pg);
        }
        true
    }
}
