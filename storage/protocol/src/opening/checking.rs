//! Verifies two things that a recovery does not trust the metadata store for: that its epoch is unique (rule 25), and
//! that it has every group (rule 27).

use super::*;
use crate::held::{AskHeld, Held};
use crate::ids::{NodeId, Zone};
use crate::planted::Planted;
use crate::survey::{StoredLayout, SurveyCore};

/// How many ticks a survey with a tentative result waits for the remaining nodes.
const STRAGGLER_TICKS: usize = 2;

#[derive(Debug)]
pub(super) struct Check {
    /// The request ID used for all of this recovery's seals.
    pub(super) claim: RequestId,
    nodes: Vec<(NodeId, Zone)>,
    stored: StoredLayout,
    /// The layout survey in progress, and the tick at which it began.
    survey: Option<(SurveyCore, usize)>,
    surveys: u64,
    has_passed: bool,
}

impl OpeningCore {
    /// Like [`RecoveryCore::start`], for a volume that can grow and a store that may have been rolled back. `stored`
    /// has the recovery's epoch, `seal_request` is a random non-zero number, and `nodes` lists all nodes that have
    /// joined the cluster.
    ///
    /// # Panics
    /// Panics if there is no group.
    pub fn start_checked(
        claim: RequestId,
        allocation_limit: u64,
        nodes: &[(NodeId, Zone)],
        stored: StoredLayout,
    ) -> Self {
        let groups = stored.groups.iter().map_while(Clone::clone).collect();
        let mut core = Self::new(stored.counters.volume_epoch, allocation_limit, groups);
        core.check =
            Some(Check { claim, nodes: nodes.into(), stored, survey: None, surveys: 0, has_passed: false });
        core.send_missing();
        core
    }

    /// The segment lookups to send to nodes, in addition to the messages from [`RecoveryCore::poll_output`].
    pub fn questions(&mut self) -> Vec<AskHeld> {
        self.survey().map(SurveyCore::questions).unwrap_or_default()
    }

    /// Whether the volume is known to have no other groups.
    pub fn has_all_groups(&self) -> bool {
        self.check.as_ref().is_none_or(|check| check.has_passed)
            || self.bugs.has(Planted::NoSurveyAfterSealing)
    }

    /// Whether a voter may have promised this epoch to another recovery.
    pub(super) fn is_contested_by(&self, report: &SealReport) -> bool {
        let is_foreign = self.check.as_ref().is_some_and(|check| check.claim != report.request);
        is_foreign && report.joined && !self.is_sealed && !self.bugs.has(Planted::EpochShared)
    }

    pub(super) fn survey(&mut self) -> Option<&mut SurveyCore> {
        self.check.as_mut()?.survey.as_mut().map(|(survey, _)| survey)
    }

    /// Discards the survey after a membership change, because the sealed segments may not be those that an earlier
    /// writer uses.
    pub(super) fn forget_survey(&mut self) {
        if let Some(check) = &mut self.check {
            (check.survey, check.has_passed) = (None, false);
        }
    }

    pub(super) fn on_held(&mut self, held: &Held) {
        if let Some(survey) = self.survey() {
            survey.on_held(held.clone());
            self.check_groups();
        }
    }

    /// Surveys the end of the volume for further groups, once a read quorum of group 0 is sealed. After that, no
    /// earlier writer can finish adding a group.
    pub(super) fn check_groups(&mut self) {
        let is_running = matches!(self.state, OpeningState::Sealing | OpeningState::Copying);
        if self.has_all_groups() || !is_running || !self.groups[0].has_read_quorum(self.bugs, |_| true) {
            return;
        }
        let Some(check) = &mut self.check else { return };
        let own = || self.groups.iter().map(|group| Arc::clone(&group.reports.membership));
        let (survey, begun) = check.survey.get_or_insert_with(|| {
            check.surveys += 1;
            let request = RequestId::new(check.claim.get().wrapping_add(check.surveys));
            let stored = StoredLayout { groups: own().map(Some).collect(), ..check.stored.clone() };
            (SurveyCore::from_last_group(request, &check.nodes, stored, self.bugs), self.ticks)
        });
        match survey.confirms_stored_groups(self.ticks >= *begun + STRAGGLER_TICKS) {
            None => {}
            Some(false) => self.state = OpeningState::Stuck(Undecided::OtherGroups),
            Some(true) => {
                (check.survey, check.has_passed) = (None, true);
                if self.state == OpeningState::Copying {
                    self.go_on_copying();
                }
            }
        }
    }
}
