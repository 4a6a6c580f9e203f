//! Idle groups are told nothing (rule 29).
//!
//! A segment has no use for a VDL or a read floor above its group's last record. Once every connected segment has confirmed both,
//! the group is *quiescent*: ticks pass it by until it gets a record, a connection, a membership or a message.

use super::*;

impl WriterCore {
    /// The groups that are not quiescent. No other has anything to send.
    pub fn awake_groups(&self) -> &[PgId] {
        &self.awake
    }

    /// To be called at an interval of the driver's choice (some round trips): whatever was sent to a segment
    /// that made no progress since the last call is sent again, so that no lost message stays lost.
    pub fn on_tick(&mut self) {
        self.awake.iter().for_each(|pg| self.groups[pg.get() as usize].on_tick());
    }

    /// Sends VDL, tail and floor to the segments that have a use for them, even if no record follows. Those that have been sent
    /// them are asked to confirm. A driver that can lose messages calls it at an interval.
    pub fn announce_positions(&mut self) {
        self.awake.retain(|pg| {
            let group = &mut self.groups[pg.get() as usize];
            group.is_awake = group.announce_positions(self.vdl, self.read_floor, self.bugs);
            group.is_awake
        });
    }

    /// Tells a group the VDL although it may be idle. Without a quorum, only that shows a salvage that it lacks nothing.
    pub fn refresh_positions(&mut self, pg: PgId) {
        let vdl = self.vdl;
        self.wake(pg).into_iter().for_each(|group| group.refresh_positions(vdl));
    }

    #[inline]
    pub(super) fn wake(&mut self, pg: PgId) -> Option<&mut Group> {
        let group = self.groups.get_mut(pg.get() as usize)?;
        if !core::mem::replace(&mut group.is_awake, true) {
            self.awake.push(pg);
        }
        Some(group)
    }
}
