//! What an opener does not take from the metadata store on trust: that its epoch is its own (rule 25), and that it has every
//! group (rule 27).

use super::*;
use crate::held::{AskHeld, Held};
use crate::ids::{NodeId, Zone};
use crate::planted::Planted;
use crate::survey::{StoredLayout, SurveyCore};

/// How many ticks a tentative survey waits for the remaining nodes.
const STRAGGLER_TICKS: usize = 2;

#[derive(Debug)]
pub(super) struct Check {
    /// The number of all this opener's seals.
    pub(super) claim: RequestId,
    nodes: Vec<(NodeId, Zone)>,
    stored: StoredLayout,
    /// With the tick at which it began.
    survey: Option<(SurveyCore, usize)>,
    surveys: u64,
    has_passed: bool,
}

impl OpeningCore {
    /// As [`OpeningCore::start`], for a volume that grows and a store that may have gone back. `stored` has the opener's epoch,
    /// `claim` is a random number other than zero, and `nodes` are all that have joined the cluster.
    ///
    /// # Panics
    /// When there is no group.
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

    /// What is to be sent to nodes, beside [`OpeningCore::poll_output`].
    pub fn questions(&mut self) -> Vec<AskHeld> {
        self.survey().map(SurveyCore::questions).unwrap_or_default()
    }

    /// Whether the volume is known to have no other groups.
    pub fn has_all_groups(&self) -> bool {
        self.check.as_ref().is_none_or(|check| check.has_passed)
            || self.bugs.has(Planted::NoSurveyAfterSealing)
    }

    /// Whether a voter may have promised this epoch to another opener.
    pub(super) fn is_contested_by(&self, report: &SealReport) -> bool {
        let is_foreign = self.check.as_ref().is_some_and(|check| check.claim != report.request);
        is_foreign && report.joined && !self.is_sealed && !self.bugs.has(Planted::EpochShared)
    }

    pub(super) fn survey(&mut self) -> Option<&mut SurveyCore> {
        self.check.as_mut()?.survey.as_mut().map(|(survey, _)| survey)
    }

    /// The segments that were sealed may not have been those that an earlier writer asks.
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

    /// Surveys the end of the volume once a read quorum of group 0 is sealed. No earlier writer completes a growth after that.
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
