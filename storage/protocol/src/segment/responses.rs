//! A segment's responses, accessors for its LSNs (such as SCL, VDL and the read floor), and the invariants between
//! those LSNs.

use super::*;
use crate::volume_recovery::is_confirmation_request;

impl SegmentCore {
    /// Returns the next action for the code that runs this state machine to perform.
    pub fn poll_output(&mut self) -> Option<SegmentOutput> {
        self.poll_compact_output().map(SegmentOutput::from)
    }

    /// Returns the segment's next action for its caller, like `poll_output`, but in the compact form in which actions
    /// are queued.
    #[inline]
    pub fn poll_compact_output(&mut self) -> Option<CompactSegmentOutput> {
        self.outputs.pop_front()
    }

    pub(super) fn queue_output(&mut self, output: SegmentOutput) {
        self.outputs.push_back(CompactSegmentOutput::Other(output.into()));
    }

    pub(super) fn send(&mut self, to: SenderId, message: Message) {
        self.queue_output(SegmentOutput::Send { to, message });
    }

    #[cold]
    pub(super) fn reject(&mut self, to: SenderId, request: RequestId, reason: RejectReason) {
        let from = self.durable_control.address;
        self.send(to, Message::Rejected(Rejected { from, request, reason }));
    }

    #[inline]
    pub(super) fn send_ack(&mut self, to: SenderId) {
        self.send_ack_with_scl(to, self.record_links.scl());
    }

    #[inline]
    pub(super) fn send_ack_with_scl(&mut self, to: SenderId, scl: Lsn) {
        let from = self.durable_control.address;
        let volume_epoch = self.newest_control.volume_epoch;
        self.outputs.push_back(CompactSegmentOutput::Ack { to, ack: AppendAck { from, volume_epoch, scl } });
    }

    /// Sends an acknowledgement with a fenced writer's epoch. Only used by an injected bug.
    pub(super) fn send_ack_with_epoch(&mut self, volume_epoch: VolumeEpoch, to: SenderId) {
        let (from, scl) = (self.durable_control.address, self.record_links.scl());
        self.outputs.push_back(CompactSegmentOutput::Ack { to, ack: AppendAck { from, volume_epoch, scl } });
    }

    pub(super) fn send_history_written(&mut self, to: SenderId, request: RequestId) {
        let message = HistoryWritten {
            from: self.durable_control.address,
            request,
            volume_epoch: self.durable_control.volume_epoch,
            history_epoch: self.durable_control.history.epoch(),
            scl: self.record_links.scl(),
        };
        self.send(to, Message::HistoryWritten(message));
    }

    pub(super) fn send_membership_written(&mut self, to: SenderId, request: RequestId) {
        let from = self.durable_control.address;
        let membership_epoch = self.durable_control.membership_epoch();
        self.send(to, Message::MembershipWritten(MembershipWritten { from, request, membership_epoch }));
    }

    pub(super) fn send_status(&mut self, to: SenderId, request: RequestId) {
        let mut status = self.status(request);
        // A recovery compares the status with a seal report, which speaks only of records.
        status.is_undamaged &= !self.is_full_segment_without_pages() || is_confirmation_request(request);
        self.send(to, Message::Status(status));
    }

    /// The segment's epochs and positions, as reported in response to a status request.
    pub fn status(&self, request: RequestId) -> Status {
        Status {
            from: self.durable_control.address,
            request,
            volume_epoch: self.durable_control.volume_epoch,
            history_epoch: self.durable_control.history.epoch(),
            membership_epoch: self.durable_control.membership_epoch(),
            scl: self.record_links.scl(),
            highest_received_lsn: self.record_links.highest_lsn(),
            persisted_vdl: self.persisted_positions.vdl,
            coalesced_lsn: self.coalesced_lsn,
            read_floor: self.received_positions.read_floor,
            has_caught_up_once: self.durable_control.has_caught_up_once,
            is_undamaged: self.is_undamaged,
        }
    }

    /// The durable control state: the segment's identity and promised epochs.
    pub fn control_state(&self) -> &ControlState {
        &self.durable_control
    }

    /// The LSN up to which the segment durably has all of its group's records, without a gap.
    pub fn scl(&self) -> Lsn {
        self.record_links.scl()
    }

    /// The highest LSN that durable page images may include. No recovery can truncate a record at or below this LSN.
    pub fn max_coalescible_lsn(&self) -> Lsn {
        self.record_links.scl().min(self.persisted_positions.vdl)
    }

    /// The newest VDL and read floor that are durable.
    pub fn persisted_positions(&self) -> LogPositions {
        self.persisted_positions
    }

    /// The LSNs from which the segment would be restored after a restart. Records above the returned `complete_lsn`
    /// must still be in the log, and are passed to `restore_batch` at the restart.
    pub fn start_lsns(&self) -> SegmentStartLsns {
        SegmentStartLsns {
            complete_lsn: self.record_links.chain_base_lsn(),
            persisted_vdl: self.persisted_positions.vdl,
            pg_tail: self.persisted_positions.pg_tail,
            read_floor: self.persisted_positions.read_floor,
            coalesced_lsn: self.coalesced_lsn,
            gc_lsn: self.gc_lsn,
        }
    }

    /// Whether a failed flush has made this segment permanently unusable.
    pub fn has_log_failed(&self) -> bool {
        self.health == LogHealth::LogFailed
    }

    /// The number of persist requests that have not been reported durable yet.
    pub fn unflushed_write_count(&self) -> usize {
        self.unflushed_writes.len()
    }

    /// Returns the runs of records that the segment holds above its SCL. Each is given as its first LSN, its last LSN
    /// and the volume epoch under which it was received.
    pub fn extents_above_scl(&self) -> impl Iterator<Item = (Lsn, Lsn, VolumeEpoch)> {
        self.record_links.waiting_extent_info()
    }

    /// Asserts the order of the segment's LSNs: `GC LSN <= coalesced LSN <= min(SCL, persisted VDL)`, `SCL <= highest
    /// received LSN`, and `read floor <= VDL`. Also asserts that the durable epochs are never ahead of the promised
    /// ones.
    pub(super) fn assert_lsn_order(&self) {
        self.record_links.assert_lsn_order();
        let limit = self.max_coalescible_lsn();
        assert!(self.gc_lsn <= self.coalesced_lsn, "collected {} above {}", self.gc_lsn, self.coalesced_lsn);
        assert!(self.coalesced_lsn <= limit, "coalesced {} is above {limit}", self.coalesced_lsn);
        for positions in [&self.received_positions, &self.persisted_positions] {
            assert!(positions.read_floor <= positions.vdl, "the read floor is above VDL: {positions:?}");
            assert!(positions.pg_tail <= positions.vdl, "the tail is above VDL: {positions:?}");
        }
        assert!(
            self.persisted_positions.vdl <= self.received_positions.vdl,
            "a VDL was persisted before it was heard"
        );
        let (durable, promised) = (&self.durable_control, &self.newest_control);
        assert!(durable.volume_epoch <= promised.volume_epoch, "a durable promise was forgotten");
        assert!(durable.history.epoch() <= durable.volume_epoch, "a history is ahead of its promise");
        assert!(durable.membership_epoch() <= promised.membership_epoch(), "a membership went back");
    }
}
