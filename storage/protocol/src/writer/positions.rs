//! Accessors for the writer's positions, and the invariants between them.

use super::*;

use crate::geometry::GroupMember;
use crate::ids::SegmentId;
use crate::throttle::Backlog;

/// The writer's view of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentView {
    /// The segment's ID.
    pub segment: SegmentId,
    /// The segment's SCL, as last reported under the writer's epoch.
    pub scl: Lsn,
    /// Whether the segment is connected and has the current truncation history and membership.
    pub is_connected_and_current: bool,
    /// Whether the segment has the records that were durable when it last connected. A new segment does not until it
    /// is filled.
    pub has_caught_up: bool,
}

impl WriterCore {
    /// The writer's volume epoch.
    pub fn volume_epoch(&self) -> VolumeEpoch {
        self.volume_epoch
    }

    /// The truncation history under which this writer allocates LSNs.
    pub fn history(&self) -> &Arc<TruncationHistory> {
        &self.history
    }

    /// The newer epoch that has fenced this writer, if any.
    pub fn fencing_epoch(&self) -> Option<VolumeEpoch> {
        self.fencing_epoch
    }

    /// The highest consistency point at or below VCL. It is durable, and is the position that readers see.
    pub fn vdl(&self) -> Lsn {
        self.vdl
    }

    /// The highest LSN such that every record at or below it is durable on a write quorum.
    pub fn vcl(&self) -> Lsn {
        self.vcl
    }

    /// The LSN that the next record will get.
    pub fn next_lsn(&self) -> Lsn {
        self.next_lsn
    }

    /// Returns the read floor last announced to the segments: the lowest LSN at which pages may still be read.
    pub fn read_floor(&self) -> Lsn {
        self.read_floor
    }

    /// The LSN from which the limit on LSN allocation is measured: VDL, or the end of the last truncated range if that
    /// is higher.
    pub fn lsn_allocation_base(&self) -> Lsn {
        self.vdl.max(self.history.end_lsn())
    }

    /// The total size of the records above VDL. It includes records that a write quorum of their group has already
    /// acknowledged.
    pub fn unacked_bytes(&self) -> u64 {
        self.unacked_bytes
    }

    /// The records above VDL.
    pub fn backlog(&self) -> Backlog {
        Backlog { last_lsn: self.last_lsn, bytes: self.unacked_bytes }
    }

    /// The limit on [`WriterCore::unacked_bytes`]. It is lower if the records are many and short.
    pub fn max_unacked_bytes(&self) -> u64 {
        self.max_bytes_of_records(0)
    }

    /// The limit on the total size of `record_count` records above VDL.
    #[inline]
    pub(super) fn max_bytes_of_records(&self, record_count: u64) -> u64 {
        let by_credit = self.credit.map_or(u64::MAX, |credit| credit.max_record_bytes(record_count));
        self.max_unacked_bytes.min(by_credit)
    }

    /// Handles a node's credit. The smallest one applies for the rest of the writer's life, because a recovery may need
    /// any node.
    pub fn on_credit(&mut self, credit: crate::LogCredit) {
        self.credit = self.credit.into_iter().chain([credit]).min_by_key(|credit| credit.max_record_bytes(0));
    }

    /// Whether any node has reported a credit. Such a node also reports how much of its log the read floor holds.
    pub fn has_credit(&self) -> bool {
        self.credit.is_some()
    }

    /// The number of protection groups.
    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// The highest LSN of the group that a write quorum has reached.
    pub fn pgcl(&self, pg: PgId) -> Option<Lsn> {
        self.groups.get(pg.get() as usize).map(ProtectionGroupState::pgcl)
    }

    /// The LSN of the group's last record at or below the current VDL. The result is valid for any read point up to
    /// that VDL, so obtain it *after* the read point, never before (README, rule 14).
    pub fn pg_tail(&self, pg: PgId) -> Option<Lsn> {
        self.groups.get(pg.get() as usize).map(ProtectionGroupState::tail_lsn)
    }

    /// The group's membership that is currently in effect.
    pub fn membership(&self, pg: PgId) -> Option<&Arc<Membership>> {
        self.groups.get(pg.get() as usize).map(ProtectionGroupState::membership)
    }

    /// The newest membership that this writer has been given, whether in effect or still being installed.
    pub fn newest_membership(&self, pg: PgId) -> Option<&Arc<Membership>> {
        self.groups.get(pg.get() as usize).map(ProtectionGroupState::newest_membership)
    }

    /// The group's segments, including those that are joining or leaving.
    pub fn segments(&self, pg: PgId) -> impl Iterator<Item = SegmentView> {
        self.groups.get(pg.get() as usize).into_iter().flat_map(ProtectionGroupState::segments)
    }

    /// The segments that are known to have all records up to `read_point`, which must be at or below VDL. Other
    /// segments may still be tried, and reject the read if they are behind.
    pub fn up_to_date_segments(&self, pg: PgId, read_point: Lsn) -> impl Iterator<Item = SegmentId> {
        let needed = self.pg_tail(pg).map_or(Lsn::MAX, |tail| tail.min(read_point));
        self.segments(pg).filter(move |s| s.is_connected_and_current && s.scl >= needed).map(|s| s.segment)
    }

    /// Whether a member segment accepts records, and has all records that were durable when it joined (README, rule 8).
    pub(crate) fn has_caught_up_since_joining(&self, pg: PgId, member: &GroupMember) -> bool {
        let durable = self.pg_tail(pg).map(|tail| (self.vdl, tail));
        self.segments(pg).any(|s| {
            s.segment == member.segment
                && s.is_connected_and_current
                && member.has_reached_join_lsn(s.scl, &self.history, durable)
        })
    }

    /// The epochs to send with requests to a segment.
    pub fn epochs(&self, to: Address) -> Option<Epochs> {
        let membership = self.groups.get(to.pg.get() as usize)?.segment_membership_epoch(to.segment)?;
        Some(Epochs { volume: self.volume_epoch, membership })
    }

    /// Asserts the order of the positions: `read read_floor <= VDL <= VCL < next LSN <= base + limit + 1`.
    pub(super) fn assert_lsn_order(&self) {
        let (read_floor, vdl, vcl, next) = (self.read_floor, self.vdl, self.vcl, self.next_lsn);
        assert!(read_floor <= vdl, "the read floor {read_floor} is above VDL {vdl}");
        assert!(vdl <= vcl, "VDL {vdl} is above VCL {vcl}");
        assert!(vcl < next, "VCL {vcl} is not below the next LSN {next}");
        let above = next.records_since(self.lsn_allocation_base());
        assert!(above <= self.lsn_allocation_limit + 1, "LSN {next} is {above} above the base");
        assert!(self.last_lsn < next, "the last LSN {} is not below the next {next}", self.last_lsn);
    }
}
