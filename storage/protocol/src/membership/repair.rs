//! Restores a write quorum from a read quorum (SIGMOD 2017, section 2.1; rules 20 and 21).
//!
//! New segments replace the abandoned ones in one step. They vote only once they have everything that was durable, so a
//! read quorum of the new membership either includes such a segment or is a read quorum of the old one. They are
//! created without a history, and so accept no records until the survivors store the new membership. From then on the
//! old membership has no write quorum, even if its segments return.

use super::*;
use crate::geometry::QuorumPair;
use crate::history::History;
use crate::opening::OpeningCore;
use crate::recovery::{GroupReports, voters};

/// A recovery waits `timeout_ms` divided by this for slow segments before it repairs without them.
const GRACE_DIVISOR: u64 = 5;

#[derive(Debug)]
pub(super) struct Repair {
    target: Arc<Membership>,
    pub(super) uncreated: Vec<Member>,
    pub(super) is_named: bool,
}

/// The remaining segments of a group that needs repair.
struct Survey {
    /// The segments that accept records.
    present: Vec<SegmentId>,
    /// The present segments that count in a read quorum.
    voters: Vec<SegmentId>,
    /// The absent segments that are no longer waited for.
    given_up: Vec<SegmentId>,
    join_point: Lsn,
}

enum Progress {
    Waiting,
    Abandoned,
    Named(Arc<Membership>),
}

impl MembershipCore {
    /// Helps a recovery that cannot seal a write quorum: adopts any newer memberships that segments report, and repairs
    /// groups.
    pub fn tick_opening(&mut self, opening: &mut OpeningCore) {
        if self.is_deposed || opening.is_sealed() || opening.has_failed() {
            return;
        }
        while let Some((pg, newer)) = opening.newer_membership() {
            if !opening.adopt_membership(pg, Arc::clone(&newer)) {
                return;
            }
            self.changes.remove(&pg);
            self.name(pg, Arc::clone(&newer));
            self.outputs.push_back(MembershipOutput::Wake(pg, newer));
        }
        let groups: Vec<_> = opening.reports().iter().map(|group| Arc::clone(&group.membership)).collect();
        let mut loads = self.loads(&groups);
        for (pg, group) in (0_u32..).map(PgId::new).zip(opening.reports()) {
            if let Some(survey) = self.survey_reports(pg, group).filter(|_| opening.has_all_groups()) {
                self.begin_repair(pg, &group.membership, &survey, &mut loads);
            }
        }
        self.order_identities(&groups);
        let mut changes = core::mem::take(&mut self.changes);
        changes.retain(|pg, change| match self.step_repair(*pg, change) {
            Progress::Waiting => true,
            Progress::Abandoned => false,
            Progress::Named(target) => {
                self.outputs.push_back(MembershipOutput::Wake(*pg, Arc::clone(&target)));
                opening.change_membership(*pg, Arc::clone(&target));
                self.finish(*pg, target);
                false
            }
        });
        self.changes = changes;
        opening.hold(!self.changes.is_empty());
    }

    /// Assesses a group from its seal reports. Returns `None` if the recovery need not or may not repair it.
    /// Unresponsive segments are not enough reason (rule 21): the responding ones may be those that an earlier repair
    /// abandoned, and the store may have lost that repair.
    fn survey_reports(&self, pg: PgId, group: &GroupReports) -> Option<Survey> {
        let present: Vec<_> = group.reports.iter().filter(|r| r.is_sound()).map(|r| r.from.segment).collect();
        let is_given_up = |m: &Member| {
            self.is_lost(pg, m) || self.is_drained(m.node) || self.bugs.has(Planted::SilenceTakenForLoss)
        };
        let given_up = segments(&group.membership, |m| !present.contains(&m.segment) && is_given_up(m));
        let write = group.membership.write();
        let is_due = !self.changes.contains_key(&pg)
            && self.now_ms >= self.patience_ms / GRACE_DIVISOR
            && !write.is_met(|segment| present.contains(&segment))
            && write.is_met(|segment| present.contains(&segment) || given_up.contains(&segment));
        // The recovery copies the records above this to a write quorum before any new segment can join (rule 8).
        let join_point = voters(group, self.bugs).map(|report| report.chain_base).max()?;
        let voters = voters(group, self.bugs).map(|report| report.from.segment).collect();
        is_due.then_some(Survey { present, voters, given_up, join_point })
    }

    /// Starts a repair in an open volume. It supersedes a replacement that lacks its quorum, but not while that may be
    /// being published.
    pub(super) fn begin_writer_repair(
        &mut self,
        writer: &mut WriterCore,
        pg: PgId,
        newest: &Membership,
        loads: &mut Loads,
    ) {
        let is_busy =
            |change: &Change| change.step == ChangeStep::Naming || matches!(change.kind, Kind::Repair(_));
        if self.changes.get(&pg).is_some_and(is_busy) {
            return;
        }
        let survey = Survey {
            present: segments(newest, |m| self.is_there(pg, m)),
            voters: segments(newest, |m| self.is_there(pg, m) && writer.has_joined(pg, m)),
            given_up: segments(newest, |m| !self.is_there(pg, m) && self.reason_to_leave(pg, m).is_some()),
            join_point: writer.pgcl(pg).unwrap_or_default(),
        };
        if let Some(target) = self.begin_repair(pg, newest, &survey, loads) {
            writer.expect_membership(pg, Some(target));
        }
    }

    fn begin_repair(
        &mut self,
        pg: PgId,
        base: &Membership,
        survey: &Survey,
        loads: &mut Loads,
    ) -> Option<Arc<Membership>> {
        let plans = base
            .alternatives()
            .iter()
            .filter_map(|pair| Some((pair, self.plan(pg, base, pair, survey, loads)?)));
        let (pair, moves) =
            plans.max_by_key(|(pair, _)| survey.present.iter().filter(|s| pair.write.names(**s)).count())?;
        moves.iter().for_each(|(old, node)| loads.shift(old.node, *node, base.is_full(old.segment)));
        let identities = (self.take_identities(moves.len() as u64)?..).map(SegmentId::new);
        let join_point = match self.bugs.has(Planted::RepairedVoteAtOnce) {
            true => Lsn::ZERO,
            false => survey.join_point.max(Lsn::ZERO.next()),
        };
        let swap = |((old, node), segment): ((Member, NodeId), _)| {
            (old.segment, Member { segment, node, join_point, ..old })
        };
        let swaps: Vec<_> = moves.into_iter().zip(identities).map(swap).collect();
        let target = Arc::new(base.repaired(self.highest_epoch(pg, base).next(), pair, &swaps).ok()?);
        let uncreated: Vec<Member> = swaps.iter().map(|(_, new)| *new).collect();
        self.outputs.push_back(MembershipOutput::Repairing(pg, uncreated.clone()));
        let repair = Repair { target: Arc::clone(&target), uncreated, is_named: false };
        self.add_change(pg, Kind::Repair(repair), swaps, ChangeStep::Creating);
        Some(target)
    }

    /// Chooses the members of one alternative to replace, and their new nodes. Returns `None` unless the alternative
    /// has a read quorum and would regain a write quorum.
    fn plan(
        &self,
        pg: PgId,
        base: &Membership,
        pair: &QuorumPair,
        survey: &Survey,
        loads: &Loads,
    ) -> Option<Vec<(Member, NodeId)>> {
        let mut given_up: Vec<&Member> = survey
            .given_up
            .iter()
            .filter(|s| pair.write.names(**s))
            .filter_map(|s| base.member(*s))
            .collect();
        // Handle lost segments first, so that a wiped node gets its own segment back.
        given_up.sort_by_key(|member| !self.is_lost(pg, member));
        let (mut moves, mut taken) = (Vec::new(), Vec::new());
        for member in given_up {
            if let Some(node) = self.destination(pg, base, member, &taken, loads) {
                moves.push((*member, node));
                taken.push(node);
            }
        }
        let will_serve = |s| survey.present.contains(&s) || moves.iter().any(|(old, _)| old.segment == s);
        let is_readable =
            pair.read.is_met(|s| survey.voters.contains(&s)) || self.bugs.has(Planted::RepairFromTooFew);
        (is_readable && pair.write.is_met(will_serve)).then_some(moves)
    }

    /// Advances a repair: creates the new segments, then publishes the membership (rule 13).
    fn step_repair(&mut self, pg: PgId, change: &mut Change) -> Progress {
        let Kind::Repair(repair) = &change.kind else { return Progress::Abandoned };
        let target = Arc::clone(&repair.target);
        if repair.is_named {
            return Progress::Named(target);
        }
        if repair.uncreated.is_empty() {
            self.name_once(pg, change, target);
            change.step = ChangeStep::Naming;
            return Progress::Waiting;
        }
        if self.now_ms >= change.begun_ms.saturating_add(self.creation_ms) {
            self.overdue.extend(repair.uncreated.iter().map(|new| (new.node, new.segment)));
            self.failed_at_ms.extend(repair.uncreated.iter().map(|new| (new.node, self.now_ms)));
            return Progress::Abandoned;
        }
        for new in &repair.uncreated {
            let create = CreateSegment {
                to: Address { pg, segment: new.segment },
                request: self.new.request,
                volume: self.new.volume,
                segment_pages: self.new.segment_pages,
                volume_epoch: self.epoch,
                history: Arc::new(History::new(VolumeEpoch::ZERO)),
                membership: Arc::clone(&target),
            };
            self.create(new.node, Box::new(create));
        }
        Progress::Waiting
    }

    /// Advances a repair in an open volume. Returns whether it is still in progress.
    pub(super) fn step_writer_repair(
        &mut self,
        writer: &mut WriterCore,
        pg: PgId,
        change: &mut Change,
    ) -> bool {
        match self.step_repair(pg, change) {
            Progress::Waiting => {}
            Progress::Abandoned => {
                writer.expect_membership(pg, None);
                return false;
            }
            Progress::Named(target) if writer.membership(pg) == Some(&target) => {
                self.finish(pg, target);
                return false;
            }
            Progress::Named(target) => {
                if core::mem::replace(&mut change.step, ChangeStep::Settling) == ChangeStep::Naming {
                    writer.repair_membership(pg, target);
                    self.wake(writer, pg);
                }
            }
        }
        true
    }
}

fn segments(membership: &Membership, is_wanted: impl Fn(&Member) -> bool) -> Vec<SegmentId> {
    membership.members().iter().filter(|member| is_wanted(member)).map(|member| member.segment).collect()
}
