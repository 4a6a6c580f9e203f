//! Confirms the reports of a group with three copies, if one of its segments is silent (README, rule 32).
//!
//! Two write quorums of such a group may share only one segment. If that one loses its promise before the other has made
//! its own, no peer can remind it, and it acknowledges records to the old writer that its report does not list.

use super::*;
use crate::geometry::CopyCount;

impl RecoveryCore {
    /// Whether every group's reports can be decided on.
    pub(super) fn are_reports_confirmed(&self) -> bool {
        self.groups.iter().all(|group| {
            !group.needs_confirmation() || group.has_read_quorum(self.bugs, |c| c.is_report_confirmed)
        })
    }

    /// Asks for the status of each segment whose report has to be confirmed, once a write quorum has promised.
    pub(super) fn request_confirmations(&mut self, pg: PgId) {
        let group = &self.groups[pg.get() as usize];
        let is_due = self.may_still_decide()
            && group.needs_confirmation()
            && group.reports.membership.write_quorum().is_satisfied(|segment| group.has_reported(segment));
        if !is_due {
            return;
        }
        let request = group.confirmation_request.unwrap_or_else(|| self.next_request_id());
        let group = &mut self.groups[pg.get() as usize];
        group.confirmation_request = Some(request);
        for candidate in group.segments.iter().filter(|c| c.is_undamaged && !c.is_report_confirmed) {
            let to = Address { pg, segment: candidate.segment };
            self.outputs.push_back((to, Message::StatusRequest(StatusRequest { to, request })));
        }
    }

    /// Handles a segment's status. If it contradicts the segment's report, the volume needs a new recovery.
    pub(super) fn on_confirmation(&mut self, status: &Status) {
        let may_decide = self.may_still_decide();
        let Some(group) = self.groups.get_mut(status.from.pg.get() as usize) else { return };
        if !may_decide || group.confirmation_request != Some(status.request) {
            return;
        }
        let report = group.reports.reports.iter().find(|r| r.from == status.from && r.is_undamaged);
        let Some(reported_scl) = report.map(|report| report.scl) else { return };
        if status.volume_epoch != self.epoch || status.scl > reported_scl || !status.is_undamaged {
            self.state = RecoveryState::Fenced(status.volume_epoch.max(self.epoch));
            return self.outputs.clear();
        }
        if let Some(candidate) = group.segment_mut(status.from.segment) {
            candidate.is_report_confirmed = true;
            self.has_progressed = true;
        }
    }

    fn may_still_decide(&self) -> bool {
        !self.is_sealed && !self.is_serving_early_reads && !self.has_failed()
    }
}

impl GroupRecoveryProgress {
    /// Starts the confirmation again under another membership, whose write quorum may not have promised yet.
    pub(super) fn forget_confirmations(&mut self) {
        self.confirmation_request = None;
        self.segments.iter_mut().for_each(|c| c.is_report_confirmed = false);
    }

    fn needs_confirmation(&self) -> bool {
        self.reports.reports.len() < self.segments.len()
            && self.reports.membership.copies() == CopyCount::Three
    }
}
