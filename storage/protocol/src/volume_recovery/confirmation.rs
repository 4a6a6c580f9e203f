//! Confirms the reports of a group in which a segment is silent or damaged (README, rule 32).
//!
//! A segment may lose its promise before enough peers have made theirs to remind it. It then acknowledges records to the old
//! writer that its report does not list. Once a write quorum has promised, no segment can forget any more, so a status
//! from then on shows whether a report still holds.

use super::*;
use crate::recovery_decision::voting_reports;

/// The bit that marks a status request as a confirmation. No higher bit is set.
const CONFIRMATION_REQUEST_BIT: u64 = 1 << 52;
/// How many ticks a recovery waits for confirmations, once a write quorum of undamaged segments has reported.
const MAX_UNCONFIRMED_TICKS: usize = 120;

/// Whether a status request is a recovery's, and asks whether the segment's seal report still holds.
pub(crate) fn is_confirmation_request(request: RequestId) -> bool {
    request.get() / CONFIRMATION_REQUEST_BIT == 1
}

impl RecoveryCore {
    /// Whether every group's reports can be decided on. Without a write quorum there is nothing to confirm yet.
    pub(super) fn may_decide_on_reports(&self) -> bool {
        self.groups.iter().all(|group| {
            !group.is_confirmation_due() || group.has_read_quorum(self.bugs, |c| c.is_report_confirmed)
        })
    }

    /// Whether no older writer can have committed a record that the decision lacks.
    pub(super) fn are_reports_confirmed(&self) -> bool {
        self.groups.iter().all(|group| self.is_confirmed(group))
    }

    /// Whether confirmations have been requested in any group.
    pub(super) fn is_confirming(&self) -> bool {
        self.groups.iter().any(|group| group.confirmation_request.is_some())
    }

    /// Records the SCLs on which early reads rely, in the groups whose other segments may still report higher ones.
    pub(super) fn note_early_decision(&mut self) {
        let Some(decision) = &self.decision else { return };
        for group in self.groups.iter_mut().filter(|group| group.lacks_report()) {
            let voters = voting_reports(&group.reports, self.bugs);
            group.early_scl = voters
                .filter_map(|report| reported_scl_after_truncation(report, &decision.base_history))
                .max();
        }
    }

    /// Repeats the requests that have no response. Ends the recovery if segments have long been silent since their reports.
    /// Another recovery can decide or repair without them.
    pub(super) fn tick_confirmations(&mut self) {
        if !self.may_still_confirm() {
            return;
        }
        (0..self.groups.len() as u32).for_each(|pg| self.request_confirmations(PgId::new(pg)));
        let is_stuck =
            |group: &GroupRecoveryProgress| group.is_sealed(self.bugs) && !self.is_confirmed(group);
        self.unconfirmed_ticks =
            if self.groups.iter().any(is_stuck) { self.unconfirmed_ticks + 1 } else { 0 };
        if self.unconfirmed_ticks > MAX_UNCONFIRMED_TICKS {
            self.end_for_new_recovery(self.epoch);
        }
    }

    /// Asks for the status of each segment whose report has to be confirmed. Until the first tick, all segments may still
    /// report, which makes that unnecessary.
    pub(super) fn request_confirmations(&mut self, pg: PgId) {
        let group = &self.groups[pg.get() as usize];
        if self.tick_count == 0 || !self.may_still_confirm() || !group.is_confirmation_due() {
            return;
        }
        let request = group
            .confirmation_request
            .unwrap_or_else(|| RequestId::new(CONFIRMATION_REQUEST_BIT | self.next_request_id().get()));
        let group = &mut self.groups[pg.get() as usize];
        group.confirmation_request = Some(request);
        for candidate in group.segments.iter().filter(|c| c.is_undamaged && !c.is_report_confirmed) {
            let to = Address { pg, segment: candidate.segment };
            self.outputs.push_back((to, Message::StatusRequest(StatusRequest { to, request })));
        }
    }

    /// Handles a segment's status. If it contradicts the segment's report, the volume needs a new recovery.
    pub(super) fn on_confirmation(&mut self, status: &Status) {
        let may_confirm = self.may_still_confirm();
        let Some(group) = self.groups.get_mut(status.from.pg.get() as usize) else { return };
        if !may_confirm || group.confirmation_request != Some(status.request) {
            return;
        }
        let report = group.reports.reports.iter().find(|r| r.from == status.from && r.is_undamaged);
        let Some(reported_scl) = report.map(|report| report.scl) else { return };
        // For early reads, the recovery itself copies records to the segment.
        let highest_scl = group.early_scl.map_or(reported_scl, |scl| scl.max(reported_scl));
        if status.volume_epoch != self.epoch || status.scl > highest_scl || !status.is_undamaged {
            return self.end_for_new_recovery(status.volume_epoch.max(self.epoch));
        }
        if let Some(candidate) = group.segment_mut(status.from.segment) {
            self.has_progressed |= !core::mem::replace(&mut candidate.is_report_confirmed, true);
        }
    }

    fn is_confirmed(&self, group: &GroupRecoveryProgress) -> bool {
        !group.needs_confirmation() || group.is_write_quorum_confirmed() && self.is_scl_confirmed(group)
    }

    /// Whether a read quorum has confirmed that it has no record beyond those that the decision considers.
    fn is_scl_confirmed(&self, group: &GroupRecoveryProgress) -> bool {
        let is_considered = |segment| {
            let (Some(early_scl), Some(decision)) = (group.early_scl, &self.decision) else { return true };
            let report = group.reports.reports.iter().find(|report| report.from.segment == segment);
            let scl = report.and_then(|report| reported_scl_after_truncation(report, &decision.base_history));
            scl.is_some_and(|scl| scl <= early_scl)
        };
        group.has_read_quorum(self.bugs, |c| c.is_report_confirmed && is_considered(c.segment))
    }

    fn may_still_confirm(&self) -> bool {
        !self.is_sealed && !self.has_failed()
    }
}

impl GroupRecoveryProgress {
    /// Starts the confirmation again under another membership, whose write quorum may not have promised yet.
    pub(super) fn forget_confirmations(&mut self) {
        self.confirmation_request = None;
        self.segments.iter_mut().for_each(|c| c.is_report_confirmed = false);
    }

    /// Whether a segment is silent or damaged. The decision considers the records of neither.
    fn lacks_report(&self) -> bool {
        self.segments.iter().any(|c| !c.is_undamaged)
    }

    fn needs_confirmation(&self) -> bool {
        self.lacks_report() || self.early_scl.is_some()
    }

    fn is_confirmation_due(&self) -> bool {
        self.needs_confirmation()
            && self.reports.membership.write_quorum().is_satisfied(|segment| self.has_reported(segment))
    }

    fn is_write_quorum_confirmed(&self) -> bool {
        let is_confirmed =
            |segment| self.segments.iter().any(|c| c.segment == segment && c.is_report_confirmed);
        self.reports.membership.write_quorum().is_satisfied(is_confirmed)
    }
}
