//! The invariants of the simulation that adds protection groups to a volume. They must hold whatever the metadata store
//! contains.

use redoubt_protocol::{Epochs, ReadPage, StoredLayout, WriterCore};

use super::process::writer_groups;
use super::*;

/// The state that a writer found when it opened the volume.
pub(super) struct RecoveredState {
    history: Arc<TruncationHistory>,
    last_lsn_by_group: Vec<Lsn>,
}

impl RecoveredState {
    fn contains(&self, lsn: Lsn, pg: PgId) -> bool {
        !self.history.is_truncated(lsn) && self.last_lsn_by_group.get(pg.get() as usize) >= Some(&lsn)
    }
}

impl World {
    /// Checks the volume layout that a process has rebuilt by querying the nodes. Recovery would also detect an error
    /// in the layout, but would get stuck instead of reporting it.
    pub(super) fn check_discovered_layout(
        &self,
        stored: &StoredLayout,
        (epoch, count): (VolumeEpoch, usize),
    ) -> Result<(), String> {
        let is_used =
            |group: &Arc<Membership>| group.members().iter().any(|m| self.used_segments.contains(&m.segment));
        ensure(
            stored.groups.iter().take(count).flatten().all(is_used),
            "a survey takes an abandoned group for the real one",
        )?;
        ensure(stored.counters.volume_epoch > epoch, "a survey leads to a used epoch")
    }

    pub(super) fn record_used_segments(&mut self, writer: &WriterCore) {
        self.used_segments
            .extend(writer_groups(writer).iter().flat_map(|group| group.members()).map(|m| m.segment));
    }

    pub(super) fn check_opened_volume(&mut self, writer: &WriterCore) -> Result<(), String> {
        let (epoch, tail_lsns) =
            (writer.volume_epoch(), (0..).map_while(|pg| writer.pg_tail(PgId::new(pg))).collect());
        self.trace(format_args!("epoch {epoch} has opened with {tail_lsns:?}"));
        let opened = RecoveredState { history: Arc::clone(writer.history()), last_lsn_by_group: tail_lsns };
        let mut earlier = self.acknowledged_records.iter().filter(|(_, (by, _))| *by < epoch);
        ensure(earlier.all(|(lsn, (_, pg))| opened.contains(*lsn, *pg)), "an opening loses a commit")?;
        let is_void = |lsn| opened.history.is_truncated(lsn);
        for (_, before) in self.recovered_state_by_epoch.range(..epoch) {
            ensure(
                before.history.ranges().iter().all(|r| is_void(r.start_lsn.next()) && is_void(r.end_lsn)),
                "an opening revives records",
            )?;
        }
        ensure(
            self.group_count_by_epoch
                .range(..epoch)
                .all(|(_, count)| *count <= opened.last_lsn_by_group.len()),
            "an opening loses a group",
        )?;
        self.group_count_by_epoch.insert(epoch, opened.last_lsn_by_group.len());
        self.record_used_segments(writer);
        self.last_open_tick = self.now_tick;
        ensure(self.recovered_state_by_epoch.insert(epoch, opened).is_none(), "two writers have one epoch")
    }

    pub(super) fn check_acknowledged(
        &mut self,
        epoch: VolumeEpoch,
        lsn: Lsn,
        pg: PgId,
    ) -> Result<(), String> {
        self.last_commit_tick = self.now_tick;
        ensure(self.acknowledged_records.insert(lsn, (epoch, pg)).is_none(), "two commits have one LSN")?;
        ensure(
            self.recovered_state_by_epoch.range(epoch.next()..).all(|(_, later)| later.contains(lsn, pg)),
            "a deposed writer commits",
        )
    }

    pub(super) fn check_added_groups(&mut self, writer: &WriterCore) -> Result<(), String> {
        let (epoch, count) = (writer.volume_epoch(), writer.group_count());
        self.trace(format_args!("epoch {epoch} has {count} groups"));
        self.record_used_segments(writer);
        self.last_growth_tick = self.now_tick;
        self.group_count_by_epoch.insert(epoch, count);
        ensure(
            self.recovered_state_by_epoch
                .range(epoch.next()..)
                .all(|(_, later)| later.last_lsn_by_group.len() >= count),
            "a deposed writer adds a group",
        )
    }

    /// Checks that all readable records are on a read quorum, unless a disk was lost or a later recovery has
    /// interfered.
    pub(super) fn check_read_quorums(&self, writer: &WriterCore) -> Result<(), String> {
        for (pg, group) in (0..).map(PgId::new).zip(writer_groups(writer)) {
            let holds = |segment| {
                self.find_segment(pg, &group, segment).is_none_or(|held| {
                    Some(held.core.scl()) >= writer.pg_tail(pg)
                        || held.core.control_state().volume_epoch > writer.volume_epoch()
                })
            };
            ensure(group.read_quorum().is_satisfied(holds), "reads see records that no read quorum holds")?;
        }
        Ok(())
    }

    /// Checks each segment that accepts a read at the VDL: it must serve exactly the records up to its protection
    /// group's last one.
    pub(super) fn check_reads(&self, writer: &WriterCore) -> Result<(), String> {
        for (pg, group) in (0..).map(PgId::new).zip(writer_groups(writer)) {
            let epochs = Epochs { volume: writer.volume_epoch(), membership: group.epoch() };
            let (page, pg_tail) = (PageId::new(pg.get().into()), writer.pg_tail(pg).unwrap_or_default());
            for held in
                group.members().iter().filter_map(|member| self.find_segment(pg, &group, member.segment))
            {
                let (to, request) = (held.core.control_state().address, RequestId::new(0));
                let served = held.served_page_lsn(&ReadPage {
                    to,
                    request,
                    epochs,
                    page,
                    read_point: writer.vdl(),
                    pg_tail,
                });
                ensure(served.is_none_or(|last| last == pg_tail), "a page is of another time")?;
            }
        }
        Ok(())
    }
}
