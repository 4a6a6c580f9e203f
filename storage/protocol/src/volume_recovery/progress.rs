//! Handles a recovery's responses in batches. Checking whether the recovery can proceed involves all groups, which is
//! too costly to repeat for each response. Also ends a recovery that cannot proceed.

use super::*;
use crate::geometry::GroupMember;

impl RecoveryCore {
    /// Handles a message from a segment.
    pub fn on_message(&mut self, message: &Message) {
        self.on_messages(core::slice::from_ref(message));
    }

    /// Handles messages that arrived together.
    pub fn on_messages(&mut self, messages: &[Message]) {
        messages.iter().for_each(|message| self.dispatch_message(message));
        let has_news = core::mem::take(&mut self.has_progressed);
        match self.state {
            _ if !has_news => {}
            RecoveryState::Sealing if self.have_all_segments_reported() || self.is_confirming() => {
                self.try_decide()
            }
            RecoveryState::Copying => self.continue_copying(),
            RecoveryState::Truncating => self.open_if_history_durable(),
            _ => {}
        }
    }

    /// Ends the recovery if it cannot copy its records to a write quorum of some group, although one is available. The next
    /// recovery decides without the missing segments (README, rule 33).
    pub(crate) fn end_if_stranded(&mut self, is_available: impl Fn(PgId, &GroupMember) -> bool) {
        let is_final =
            self.state == RecoveryState::Copying && (self.is_sealed || self.is_serving_early_reads);
        let Some(decision) = self.decision.as_ref().filter(|_| is_final) else { return };
        let mut groups = (0_u32..).map(PgId::new).zip(&self.groups).zip(&decision.last_lsn_by_group);
        let is_stranded = groups.any(|((pg, group), tail)| {
            let membership = &group.reports.membership;
            let is_up = |segment| membership.member(segment).is_some_and(|member| is_available(pg, member));
            let has_source = group.segments.iter().any(|c| c.has_lsn(*tail) && is_up(c.segment));
            // A segment that has reported damage is not asked again once sealing is complete.
            let can_receive =
                |segment| is_up(segment) && !(self.is_sealed && group.has_reported_damage(segment));
            let can_count = |segment| can_receive(segment) || group.segment_has_lsn(segment, *tail);
            !group.write_quorum_has_lsn(*tail)
                && membership.write_quorum().is_satisfied(is_up)
                && !(has_source && membership.write_quorum().is_satisfied(can_count))
        });
        if is_stranded {
            self.end_for_new_recovery(self.epoch);
        }
    }

    /// Ends the recovery if a segment that it copies from has fewer records than it had reported, as after a restart that
    /// has found corruption. The decision may rest on that report (README, rule 33).
    pub(super) fn end_if_source_lost_records(&mut self, refused: &Rejected, scl: Lsn) {
        let Some(group) = self.groups.get_mut(refused.from.pg.get() as usize) else { return };
        let is_fetch =
            self.state == RecoveryState::Copying && group.segment_for_request(refused.request).is_some();
        if is_fetch && group.segment_mut(refused.from.segment).is_some_and(|source| source.scl > Some(scl)) {
            self.end_for_new_recovery(self.epoch);
        }
    }

    /// Ends the recovery. If `newest_epoch` is its own, the driver may start another one.
    pub(super) fn end_for_new_recovery(&mut self, newest_epoch: VolumeEpoch) {
        self.state = RecoveryState::Fenced(newest_epoch);
        self.outputs.clear();
    }
}
