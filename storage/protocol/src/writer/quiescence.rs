//! Quiescence: the writer sends nothing to idle groups (README, rule 29).
//!
//! A segment does not need a VDL or a read floor above its group's last record. Once every connected segment has
//! confirmed that both have reached that record, the group is *quiescent*. Ticks then skip the group until it gets a
//! record, a connection, a membership or a message.

use super::*;

impl WriterCore {
    /// The groups that are not idle. No other group has anything to send.
    pub fn active_groups(&self) -> &[PgId] {
        &self.active_groups
    }

    /// Resends to each segment that has made no progress since the last call, so that lost messages are recovered. Call
    /// this every few round trips.
    pub fn on_tick(&mut self) {
        self.active_groups.iter().for_each(|pg| self.groups[pg.get() as usize].on_tick());
    }

    /// Sends the VDL, the group's last LSN and the read floor to the segments that need them, without waiting for a new
    /// record. Segments that were already sent these LSNs are asked to confirm them. Call this periodically if the
    /// transport can lose messages.
    pub fn announce_lsns(&mut self) {
        self.active_groups.retain(|pg| {
            let group = &mut self.groups[pg.get() as usize];
            group.is_active = group.schedule_vdl_and_read_floor_send(self.vdl, self.read_floor, self.bugs);
            group.is_active
        });
    }

    /// Sends the current VDL to a protection group even if the group is idle. If the group later loses its quorum, that
    /// VDL is the only evidence from which `redoubt salvage` can tell that the surviving segments have all records.
    pub fn resend_vdl(&mut self, pg: PgId) {
        let vdl = self.vdl;
        self.activate_group(pg).into_iter().for_each(|group| group.mark_positions_for_resend(vdl));
    }

    #[inline]
    pub(super) fn activate_group(&mut self, pg: PgId) -> Option<&mut ProtectionGroupState> {
        let group = self.groups.get_mut(pg.get() as usize)?;
        if !core::mem::replace(&mut group.is_active, true) {
            self.active_groups.push(pg);
        }
        Some(group)
    }
}
