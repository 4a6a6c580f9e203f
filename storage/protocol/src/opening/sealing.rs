//! The end of sealing. Until then an opener voids nothing, and can take another membership unless it serves reads.

use super::*;
use crate::planted::Planted;
use crate::recovery::voters;

impl OpeningCore {
    /// Whether the memberships are final for this opening, and it has begun to act on its decision.
    pub fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// The groups of which no write quorum, or no read quorum of voters, has reported.
    pub fn short_groups(&self) -> impl Iterator<Item = (PgId, &GroupReports)> {
        let short =
            (0_u32..).map(PgId::new).zip(&self.groups).filter(|(_, group)| !group.is_sealed(self.bugs));
        short.map(|(pg, group)| (pg, &group.reports))
    }

    /// A membership that a segment holds, and that is newer than this opener's.
    pub(crate) fn newer_membership(&self) -> Option<(PgId, Arc<Membership>)> {
        (0_u32..).map(PgId::new).zip(&self.groups).find_map(|(pg, Group { reports: group, .. })| {
            let newest = group.reports.iter().map(|report| &report.membership).max_by_key(|m| m.epoch())?;
            let is_newer =
                newest.epoch() > group.membership.epoch() && !self.bugs.has(Planted::StoreBelieved);
            is_newer.then(|| (pg, Arc::clone(newest)))
        })
    }

    /// Goes on under a membership that segments have reported. Returns whether it can.
    pub(crate) fn adopt_membership(&mut self, pg: PgId, membership: Arc<Membership>) -> bool {
        if self.reads_early {
            self.state = OpeningState::Stuck(Undecided::OtherGroups);
            return false;
        }
        self.forget_survey();
        self.change_membership(pg, membership);
        true
    }

    /// Whether this opener will never open the volume.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.state, OpeningState::Fenced(_) | OpeningState::Stuck(Undecided::OtherGroups))
    }

    /// Goes on under another membership, and decides again. The reports of those who stay remain true.
    pub(crate) fn change_membership(&mut self, pg: PgId, membership: Arc<Membership>) {
        assert!(!self.is_sealed, "an opener keeps the memberships that it has acted on");
        let group = &mut self.groups[pg.get() as usize];
        group.reports.reports.retain(|report| membership.member(report.from.segment).is_some());
        group.candidates.retain(|candidate| membership.member(candidate.segment).is_some());
        for member in membership.members() {
            if group.candidate(member.segment).is_none() {
                group.candidates.push(Candidate::new(member.segment));
            }
        }
        group.reports.membership = membership;
        if !self.has_failed() && !self.reads_early {
            (self.state, self.decision) = (OpeningState::Sealing, None);
        }
    }

    /// Keeps the opener from acting while a repair may be named.
    pub(crate) fn hold(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    /// Ends the sealing if every group allows it (rule 23). Returns whether it is over.
    pub(super) fn try_end_sealing(&mut self) -> bool {
        if !self.is_sealed {
            match self.newer_membership() {
                Some((pg, _)) => self.state = OpeningState::Stuck(Undecided::NewerMembership(pg)),
                None if self.is_held || !self.has_all_groups() || self.short_groups().next().is_some() => {}
                // On the word of write quorums, which include what an earlier opener has let be read (rule 28).
                None => self.is_sealed = self.reads_early || self.decide(Promises::WriteQuorum),
            }
        }
        self.is_sealed
    }

    /// Gives the membership to the segments that have reported an older one.
    pub(super) fn send_memberships(&mut self) {
        let lacks = |g: &Group, c: &Candidate| {
            g.has_reported(c.segment) && c.membership_epoch < g.reports.membership.epoch()
        };
        for to in self.addresses(lacks) {
            let membership = Arc::clone(&self.groups[to.pg.get() as usize].reports.membership);
            let write =
                WriteMembership { to, request: self.take_request(), volume_epoch: self.epoch, membership };
            self.outputs.push_back((to, Message::WriteMembership(write)));
        }
    }

    pub(super) fn on_membership_written(&mut self, written: &MembershipWritten) {
        let Some(group) = self.groups.get_mut(written.from.pg.get() as usize) else { return };
        let Some(candidate) = group.candidate(written.from.segment) else { return };
        candidate.membership_epoch = candidate.membership_epoch.max(written.membership_epoch);
        self.has_news |= self.state == OpeningState::Copying && !self.is_sealed;
    }
}

impl Group {
    /// Whether a write quorum has promised, and a read quorum of voters holds the membership.
    fn is_sealed(&self, bugs: Bugs) -> bool {
        let GroupReports { membership, reports } = &self.reports;
        let is_sound = |segment| self.candidates.iter().any(|c| c.segment == segment && c.clean);
        // A store that went back may have named two memberships of one epoch.
        let is_rival =
            |r: &&SealReport| r.membership.epoch() == membership.epoch() && r.membership != *membership;
        let holds = |c: &Candidate| {
            c.membership_epoch >= membership.epoch()
                && reports.iter().filter(is_rival).all(|r| r.from.segment != c.segment)
        };
        membership.write().is_met(is_sound) && self.has_read_quorum(bugs, holds)
    }

    /// Whether the voters that count make a read quorum.
    pub(super) fn has_read_quorum(&self, bugs: Bugs, counts: impl Fn(&Candidate) -> bool) -> bool {
        self.reports.membership.read().is_met(|segment| {
            self.candidates.iter().any(|c| c.segment == segment && counts(c))
                && voters(&self.reports, bugs).any(|report| report.from.segment == segment)
        })
    }
}
