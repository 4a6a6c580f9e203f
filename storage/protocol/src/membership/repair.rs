//! Restores a write quorum from a read quorum (SIGMOD 2017, section 2.1; README, rules 20 and 21).
//!
//! New segments replace the abandoned ones in one step. A new segment counts in read quorums only once it has all
//! records that were durable. So a read quorum of the new membership either includes such a segment or is a read quorum
//! of the old membership. New segments are created without a truncation history, and so accept no records until the
//! surviving segments store the new membership. From then on the old membership has no write quorum, even if its
//! abandoned segments return.

use super::*;
use crate::geometry::ReadWriteQuorums;
use crate::history::TruncationHistory;
use crate::recovery_decision::{GroupSealReports, voting_reports};
use crate::volume_recovery::RecoveryCore;

/// A recovery waits for slow segments for `timeout_ms` divided by this value. After that grace period, it repairs their
/// group without them.
const SLOW_SEGMENT_TIMEOUT_DIVISOR: u64 = 5;

#[derive(Debug)]
pub(super) struct GroupRepair {
    target_membership: Arc<Membership>,
    pub(super) members_to_create: Vec<GroupMember>,
    pub(super) is_published: bool,
}

/// The state of the remaining segments in a protection group that needs repair.
struct GroupHealth {
    /// The segments that accept records.
    available_segments: Vec<SegmentId>,
    /// The available segments that count in a read quorum.
    read_quorum_segments: Vec<SegmentId>,
    /// The unavailable segments that the protection group's repair has stopped waiting for.
    given_up_segments: Vec<SegmentId>,
    join_lsn: Lsn,
}

enum RepairProgress {
    Waiting,
    Abandoned,
    Published(Arc<Membership>),
}

impl MembershipCore {
    /// Helps a recovery that is stuck because it cannot fence older writers on a write quorum of segments. Adopts any
    /// newer memberships that segments report, and repairs protection groups. Ends a recovery whose decision relies on
    /// segments that have gone since.
    pub fn assist_stalled_recovery(&mut self, opening: &mut RecoveryCore) {
        opening.end_if_stranded(|pg, member| self.is_available(pg, member));
        if self.is_fenced || opening.is_sealed() || opening.has_failed() {
            return;
        }
        while let Some((pg, newer)) = opening.newer_membership() {
            if !opening.adopt_membership(pg, Arc::clone(&newer)) {
                return;
            }
            self.changes.remove(&pg);
            self.queue_membership_store_write(pg, Arc::clone(&newer));
            self.outputs.push_back(MembershipOutput::SendPendingMessages(pg, newer));
        }
        let groups: Vec<_> = opening.reports().iter().map(|group| Arc::clone(&group.membership)).collect();
        let mut loads = self.node_loads(&groups);
        for (pg, group) in (0_u32..).map(PgId::new).zip(opening.reports()) {
            if let Some(survey) = self.assess_group_health(pg, group).filter(|_| opening.has_all_groups()) {
                self.begin_repair(pg, &group.membership, &survey, &mut loads);
            }
        }
        self.request_segment_ids(&groups);
        let mut changes = core::mem::take(&mut self.changes);
        changes.retain(|pg, change| match self.step_repair(*pg, change) {
            RepairProgress::Waiting => true,
            RepairProgress::Abandoned => false,
            RepairProgress::Published(target) => {
                self.outputs.push_back(MembershipOutput::SendPendingMessages(*pg, Arc::clone(&target)));
                opening.change_membership(*pg, Arc::clone(&target));
                self.finish_change(*pg, target);
                false
            }
        });
        self.changes = changes;
        opening.set_paused(!self.changes.is_empty());
    }

    /// Assesses a protection group's health from the states that its segments reported to a volume recovery. Returns
    /// `None` if the group needs no repair, or the recovery is not allowed to repair it.
    ///
    /// Segments that are merely unresponsive do not justify a repair (`storage/protocol/README.md`, rule 21). The
    /// metadata store may have lost the record of an earlier repair. The segments that do respond could then be the
    /// outdated ones that this earlier repair abandoned.
    fn assess_group_health(&self, pg: PgId, group: &GroupSealReports) -> Option<GroupHealth> {
        let available_segments: Vec<_> =
            group.reports.iter().filter(|r| r.is_healthy()).map(|r| r.from.segment).collect();
        let is_given_up = |m: &GroupMember| {
            self.is_lost(pg, m)
                || self.is_node_inactive(m.node)
                || self.bugs.has(InjectedBug::UnresponsiveTreatedAsLost)
        };
        let abandoned_segments = matching_segments(&group.membership, |m| {
            !available_segments.contains(&m.segment) && is_given_up(m)
        });
        let write = group.membership.write_quorum();
        let is_due = !self.changes.contains_key(&pg)
            && self.now_ms >= self.timeout_ms / SLOW_SEGMENT_TIMEOUT_DIVISOR
            && !write.is_satisfied(|segment| available_segments.contains(&segment))
            && write.is_satisfied(|segment| {
                available_segments.contains(&segment) || abandoned_segments.contains(&segment)
            });
        // The recovery copies the records above this to a write quorum before any new segment can join (README, rule
        // 8).
        let join_lsn = voting_reports(group, self.bugs).map(|report| report.chain_base_lsn).max()?;
        let voting_segments = voting_reports(group, self.bugs).map(|report| report.from.segment).collect();
        is_due.then_some(GroupHealth {
            available_segments,
            read_quorum_segments: voting_segments,
            given_up_segments: abandoned_segments,
            join_lsn,
        })
    }

    /// Starts repairing a protection group while the volume is open. The repair supersedes a segment replacement in
    /// that group that has lost its quorum, unless the replacement is currently writing its membership to the metadata
    /// store.
    pub(super) fn begin_writer_repair(
        &mut self,
        writer: &mut WriterCore,
        pg: PgId,
        newest: &Membership,
        loads: &mut SegmentCountsByNode,
    ) {
        let is_busy = |change: &MembershipChange| {
            change.step == ChangeStep::Publishing || matches!(change.kind, ChangeKind::Repair(_))
        };
        if self.changes.get(&pg).is_some_and(is_busy) {
            return;
        }
        let survey = GroupHealth {
            available_segments: matching_segments(newest, |m| self.is_available(pg, m)),
            read_quorum_segments: matching_segments(newest, |m| {
                self.is_available(pg, m) && writer.has_caught_up_since_joining(pg, m)
            }),
            given_up_segments: matching_segments(newest, |m| {
                !self.is_available(pg, m) && self.reason_to_replace_member(pg, m).is_some()
            }),
            join_lsn: writer.pgcl(pg).unwrap_or_default(),
        };
        if let Some(target) = self.begin_repair(pg, newest, &survey, loads) {
            writer.set_expected_membership(pg, Some(target));
        }
    }

    fn begin_repair(
        &mut self,
        pg: PgId,
        base: &Membership,
        survey: &GroupHealth,
        loads: &mut SegmentCountsByNode,
    ) -> Option<Arc<Membership>> {
        let plans = base
            .quorum_alternatives()
            .iter()
            .filter_map(|pair| Some((pair, self.plan_repair(pg, base, pair, survey, loads)?)));
        let (pair, moves) = plans.max_by_key(|(pair, _)| {
            survey.available_segments.iter().filter(|s| pair.write.contains(**s)).count()
        })?;
        moves
            .iter()
            .for_each(|(old, node)| loads.move_segment(old.node, *node, base.is_full_segment(old.segment)));
        let identities = (self.take_segment_ids(moves.len() as u64)?..).map(SegmentId::new);
        let join_lsn = match self.bugs.has(InjectedBug::RepairedSegmentsVoteEarly) {
            true => Lsn::ZERO,
            false => survey.join_lsn.max(Lsn::ZERO.next()),
        };
        let swap = |((old, node), segment): ((GroupMember, NodeId), _)| {
            (old.segment, GroupMember { segment, node, join_lsn, ..old })
        };
        let swaps: Vec<_> = moves.into_iter().zip(identities).map(swap).collect();
        let target =
            Arc::new(base.with_repair(self.highest_membership_epoch(pg, base).next(), pair, &swaps).ok()?);
        let members_to_create: Vec<GroupMember> = swaps.iter().map(|(_, new)| *new).collect();
        self.outputs.push_back(MembershipOutput::RepairStarted(pg, members_to_create.clone()));
        let repair =
            GroupRepair { target_membership: Arc::clone(&target), members_to_create, is_published: false };
        self.add_change(pg, ChangeKind::Repair(repair), swaps, ChangeStep::Creating);
        Some(target)
    }

    /// Chooses which segments to replace in order to restore the read and write quorums in `pair`, and a new node for
    /// each. Returns `None` if the surviving segments lack a read quorum, or if the replacements would not restore a
    /// write quorum.
    fn plan_repair(
        &self,
        pg: PgId,
        base: &Membership,
        pair: &ReadWriteQuorums,
        survey: &GroupHealth,
        loads: &SegmentCountsByNode,
    ) -> Option<Vec<(GroupMember, NodeId)>> {
        let mut given_up: Vec<&GroupMember> = survey
            .given_up_segments
            .iter()
            .filter(|s| pair.write.contains(**s))
            .filter_map(|s| base.member(*s))
            .collect();
        // Handle lost segments first, so that a wiped node gets its own segment back.
        given_up.sort_by_key(|member| !self.is_lost(pg, member));
        let (mut moves, mut taken) = (Vec::new(), Vec::new());
        for member in given_up {
            if let Some(node) = self.choose_destination(pg, base, member, &taken, loads) {
                moves.push((*member, node));
                taken.push(node);
            }
        }
        let will_serve =
            |s| survey.available_segments.contains(&s) || moves.iter().any(|(old, _)| old.segment == s);
        let is_readable = pair.read.is_satisfied(|s| survey.read_quorum_segments.contains(&s))
            || self.bugs.has(InjectedBug::RepairWithoutReadQuorum);
        (is_readable && pair.write.is_satisfied(will_serve)).then_some(moves)
    }

    /// Advances the repair of a protection group that has lost its write quorum: creates the new segments, then writes
    /// the new membership to the metadata store (README, rule 13).
    fn step_repair(&mut self, pg: PgId, change: &mut MembershipChange) -> RepairProgress {
        let ChangeKind::Repair(repair) = &change.kind else { return RepairProgress::Abandoned };
        let target = Arc::clone(&repair.target_membership);
        if repair.is_published {
            return RepairProgress::Published(target);
        }
        if repair.members_to_create.is_empty() {
            self.start_publishing(pg, change, target);
            change.step = ChangeStep::Publishing;
            return RepairProgress::Waiting;
        }
        if self.now_ms >= change.started_ms.saturating_add(self.creation_timeout_ms) {
            self.timed_out_creations
                .extend(repair.members_to_create.iter().map(|new| (new.node, new.segment)));
            self.creation_failed_at_ms
                .extend(repair.members_to_create.iter().map(|new| (new.node, self.now_ms)));
            return RepairProgress::Abandoned;
        }
        for new in &repair.members_to_create {
            let create = CreateSegment {
                to: Address { pg, segment: new.segment },
                request: self.new_segment_params.request,
                volume: self.new_segment_params.volume,
                segment_pages: self.new_segment_params.segment_pages,
                volume_epoch: self.epoch,
                history: Arc::new(TruncationHistory::new(VolumeEpoch::ZERO)),
                membership: Arc::clone(&target),
            };
            self.queue_segment_creation(new.node, Box::new(create));
        }
        RepairProgress::Waiting
    }

    /// Advances a repair in an open volume. Returns whether it is still in progress.
    pub(super) fn step_repair_with_writer(
        &mut self,
        writer: &mut WriterCore,
        pg: PgId,
        change: &mut MembershipChange,
    ) -> bool {
        match self.step_repair(pg, change) {
            RepairProgress::Waiting => {}
            RepairProgress::Abandoned => {
                writer.set_expected_membership(pg, None);
                return false;
            }
            RepairProgress::Published(target) if writer.membership(pg) == Some(&target) => {
                self.finish_change(pg, target);
                return false;
            }
            RepairProgress::Published(target) => {
                if core::mem::replace(&mut change.step, ChangeStep::Installing) == ChangeStep::Publishing {
                    writer.begin_membership_repair(pg, target);
                    self.request_send_of_pending_messages(writer, pg);
                }
            }
        }
        true
    }
}

fn matching_segments(membership: &Membership, is_wanted: impl Fn(&GroupMember) -> bool) -> Vec<SegmentId> {
    membership.members().iter().filter(|member| is_wanted(member)).map(|member| member.segment).collect()
}
