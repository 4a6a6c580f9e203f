//! Completion of a recovery's sealing phase, in which segments promise to reject older epochs. Before that phase ends,
//! the recovery truncates nothing. It can also still switch to another membership, unless it is already serving reads.

use super::*;
use crate::injected_bugs::InjectedBug;
use crate::recovery_decision::voting_reports;

impl RecoveryCore {
    /// Whether the recovery has finished fencing the segments with its epoch. Its memberships are then final, and it
    /// has begun to act on its decision about where the log ends.
    pub fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// The protection groups in which too few segments have responded to the recovery. Such a group lacks a write
    /// quorum, or a read quorum of undamaged, caught-up segments.
    pub fn groups_without_quorum(&self) -> impl Iterator<Item = (PgId, &GroupSealReports)> {
        let short =
            (0_u32..).map(PgId::new).zip(&self.groups).filter(|(_, group)| !group.is_sealed(self.bugs));
        short.map(|(pg, group)| (pg, &group.reports))
    }

    /// A membership that some segment has reported and that is newer than this recovery's.
    pub(crate) fn newer_membership(&self) -> Option<(PgId, Arc<Membership>)> {
        (0_u32..).map(PgId::new).zip(&self.groups).find_map(
            |(pg, GroupRecoveryProgress { reports: group, .. })| {
                let newest =
                    group.reports.iter().map(|report| &report.membership).max_by_key(|m| m.epoch())?;
                let is_newer = newest.epoch() > group.membership.epoch()
                    && !self.bugs.has(InjectedBug::StaleMembershipTrusted);
                is_newer.then(|| (pg, Arc::clone(newest)))
            },
        )
    }

    /// Continues the recovery under a newer membership that segments have reported. Returns false if that is no longer
    /// possible.
    pub(crate) fn adopt_membership(&mut self, pg: PgId, membership: Arc<Membership>) -> bool {
        if self.is_serving_early_reads {
            self.state = RecoveryState::Undecidable(DecisionError::LayoutChanged);
            return false;
        }
        self.reset_survey();
        self.change_membership(pg, membership);
        true
    }

    /// Whether this recovery has failed permanently.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(
            self.state,
            RecoveryState::Fenced(_) | RecoveryState::Undecidable(DecisionError::LayoutChanged)
        )
    }

    /// Continues the recovery under another membership for this group, and decides the end of the log again. The
    /// reports of the segments that are still members stay valid.
    pub(crate) fn change_membership(&mut self, pg: PgId, membership: Arc<Membership>) {
        assert!(!self.is_sealed, "an opener keeps the memberships that it has acted on");
        let group = &mut self.groups[pg.get() as usize];
        group.reports.reports.retain(|report| membership.member(report.from.segment).is_some());
        group.segments.retain(|candidate| membership.member(candidate.segment).is_some());
        for member in membership.members() {
            if group.segment_mut(member.segment).is_none() {
                group.segments.push(SegmentProgress::new(member.segment));
            }
        }
        group.reports.membership = membership;
        group.forget_confirmations();
        if !self.has_failed() && !self.is_serving_early_reads {
            (self.state, self.decision) = (RecoveryState::Sealing, None);
        }
    }

    /// Pauses or resumes the recovery. It must be paused while a repaired membership is being written to the metadata
    /// store.
    pub(crate) fn set_paused(&mut self, is_held: bool) {
        self.is_paused = is_held;
    }

    /// Completes the recovery's sealing phase, in which segments promise to reject older epochs, if every protection
    /// group allows it (README, rule 23). Returns whether the phase is complete.
    pub(super) fn try_end_sealing(&mut self) -> bool {
        if !self.is_sealed {
            match self.newer_membership() {
                Some((pg, _)) => self.state = RecoveryState::Undecidable(DecisionError::NewerMembership(pg)),
                None if self.is_paused
                    || !self.has_all_groups()
                    || self.groups_without_quorum().next().is_some()
                    || !self.are_reports_confirmed() => {}
                // Decide again from write quorums, which include any record that an earlier recovery has served to
                // reads (README, rule 28).
                None => {
                    self.is_sealed = self.is_serving_early_reads
                        || self.try_decide_recovered_state(RequiredSealQuorum::WriteQuorum)
                }
            }
        }
        self.is_sealed
    }

    /// Sends the membership to the segments that have reported an older one.
    pub(super) fn send_memberships(&mut self) {
        let lacks = |g: &GroupRecoveryProgress, c: &SegmentProgress| {
            g.has_reported(c.segment) && c.membership_epoch < g.reports.membership.epoch()
        };
        for to in self.matching_addresses(lacks) {
            let membership = Arc::clone(&self.groups[to.pg.get() as usize].reports.membership);
            let write =
                WriteMembership { to, request: self.next_request_id(), volume_epoch: self.epoch, membership };
            self.outputs.push_back((to, Message::WriteMembership(write)));
        }
    }

    pub(super) fn on_membership_written(&mut self, written: &MembershipWritten) {
        let Some(group) = self.groups.get_mut(written.from.pg.get() as usize) else { return };
        let Some(candidate) = group.segment_mut(written.from.segment) else { return };
        candidate.membership_epoch = candidate.membership_epoch.max(written.membership_epoch);
        self.has_progressed |= self.state == RecoveryState::Copying && !self.is_sealed;
    }
}

impl GroupRecoveryProgress {
    /// Whether the group is sealed: a write quorum has promised to reject older epochs, and a read quorum of undamaged,
    /// caught-up segments has stored the membership.
    pub(super) fn is_sealed(&self, bugs: BugInjection) -> bool {
        let GroupSealReports { membership, reports } = &self.reports;
        let is_sound = |segment| self.segments.iter().any(|c| c.segment == segment && c.is_undamaged);
        // A store that was rolled back may have published two memberships with the same epoch.
        let is_rival =
            |r: &&SealReport| r.membership.epoch() == membership.epoch() && r.membership != *membership;
        let holds = |c: &SegmentProgress| {
            c.membership_epoch >= membership.epoch()
                && reports.iter().filter(is_rival).all(|r| r.from.segment != c.segment)
        };
        membership.write_quorum().is_satisfied(is_sound) && self.has_read_quorum(bugs, holds)
    }

    /// Whether the undamaged, caught-up segments for which `counts` is true form a read quorum.
    pub(super) fn has_read_quorum(
        &self,
        bugs: BugInjection,
        counts: impl Fn(&SegmentProgress) -> bool,
    ) -> bool {
        self.reports.membership.read_quorum().is_satisfied(|segment| {
            self.segments.iter().any(|c| c.segment == segment && counts(c))
                && voting_reports(&self.reports, bugs).any(|report| report.from.segment == segment)
        })
    }
}
