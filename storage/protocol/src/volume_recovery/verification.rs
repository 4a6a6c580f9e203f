//! Verifies two things that a recovery does not trust the metadata store for: that its epoch is unique (README, rule
//! 25), and that it has every group (README, rule 27).

use super::*;
use crate::ids::{NodeId, Zone};
use crate::injected_bugs::InjectedBug;
use crate::segment_lookup::{SegmentLookup, SegmentLookupReply};
use crate::survey::{LayoutSurveyCore, StoredLayout};

/// How many ticks a survey of the nodes' segments waits for the remaining nodes, once it has a tentative result.
const STRAGGLER_WAIT_TICKS: usize = 2;

#[derive(Debug)]
pub(super) struct LayoutVerification {
    /// The request ID of all this recovery's seal requests, which make segments reject older epochs.
    pub(super) seal_request: RequestId,
    nodes: Vec<(NodeId, Zone)>,
    stored_layout: StoredLayout,
    /// The running query of which segments each node stores, and the tick at which it began.
    survey_and_start_tick: Option<(LayoutSurveyCore, usize)>,
    survey_count: u64,
    has_passed: bool,
}

impl RecoveryCore {
    /// Like [`RecoveryCore::start`], for a volume that can grow and a metadata store that may have been rolled back.
    /// `stored_layout` must have the recovery's epoch, `seal_request` is a random non-zero number, and `nodes` lists
    /// all nodes that have joined the cluster.
    ///
    /// # Panics
    /// Panics if there is no group.
    pub fn start_with_verification(
        seal_request: RequestId,
        allocation_limit: u64,
        nodes: &[(NodeId, Zone)],
        stored_layout: StoredLayout,
    ) -> Self {
        let groups = stored_layout.groups.iter().map_while(Clone::clone).collect();
        let mut core = Self::new(stored_layout.counters.volume_epoch, allocation_limit, groups);
        core.verification = Some(LayoutVerification {
            seal_request,
            nodes: nodes.into(),
            stored_layout,
            survey_and_start_tick: None,
            survey_count: 0,
            has_passed: false,
        });
        core.send_pending_requests();
        core
    }

    /// The segment lookups to send to nodes, in addition to the messages from [`RecoveryCore::poll_output`].
    pub fn poll_segment_lookups(&mut self) -> Vec<SegmentLookup> {
        self.layout_survey().map(LayoutSurveyCore::take_unsent_lookups).unwrap_or_default()
    }

    /// Whether the recovery has verified that the volume has no groups other than those that it started with.
    pub fn has_all_groups(&self) -> bool {
        self.verification.as_ref().is_none_or(|check| check.has_passed)
            || self.bugs.has(InjectedBug::NoSurveyAfterSealing)
    }

    /// Whether a segment's response to a seal request shows that another recovery, using this recovery's epoch, may
    /// have sealed the segment.
    pub(super) fn shows_epoch_conflict(&self, report: &SealReport) -> bool {
        let is_foreign = self.verification.as_ref().is_some_and(|check| check.seal_request != report.request);
        is_foreign
            && report.has_caught_up_once
            && !self.is_sealed
            && !self.bugs.has(InjectedBug::RecoveriesShareEpoch)
    }

    pub(super) fn layout_survey(&mut self) -> Option<&mut LayoutSurveyCore> {
        self.verification.as_mut()?.survey_and_start_tick.as_mut().map(|(survey, _)| survey)
    }

    /// Discards the results of asking the nodes which protection groups they store. After a membership change they must
    /// be asked again, because an earlier writer may be using segments that this recovery has not sealed.
    pub(super) fn reset_survey(&mut self) {
        if let Some(check) = &mut self.verification {
            (check.survey_and_start_tick, check.has_passed) = (None, false);
        }
    }

    pub(super) fn on_lookup_reply(&mut self, held: &SegmentLookupReply) {
        if let Some(survey) = self.layout_survey() {
            survey.on_lookup_reply(held.clone());
            self.check_for_unknown_groups();
        }
    }

    /// Asks the storage nodes whether they have protection groups beyond the last known one. It starts asking once a
    /// read quorum of group 0 rejects older epochs, because after that no earlier writer can finish adding a group.
    pub(super) fn check_for_unknown_groups(&mut self) {
        let is_running = matches!(self.state, RecoveryState::Sealing | RecoveryState::Copying);
        if self.has_all_groups() || !is_running || !self.groups[0].has_read_quorum(self.bugs, |_| true) {
            return;
        }
        let Some(check) = &mut self.verification else { return };
        let own = || self.groups.iter().map(|group| Arc::clone(&group.reports.membership));
        let (survey, begun) = check.survey_and_start_tick.get_or_insert_with(|| {
            check.survey_count += 1;
            let request = RequestId::new(check.seal_request.get().wrapping_add(check.survey_count));
            let stored = StoredLayout { groups: own().map(Some).collect(), ..check.stored_layout.clone() };
            (LayoutSurveyCore::from_last_group(request, &check.nodes, stored, self.bugs), self.tick_count)
        });
        match survey.is_stored_group_count_correct(self.tick_count >= *begun + STRAGGLER_WAIT_TICKS) {
            None => {}
            Some(false) => self.state = RecoveryState::Undecidable(DecisionError::LayoutChanged),
            Some(true) => {
                (check.survey_and_start_tick, check.has_passed) = (None, true);
                if self.state == RecoveryState::Copying {
                    self.continue_copying();
                }
            }
        }
    }
}
