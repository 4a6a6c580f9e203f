//! A segment's responses, accessors for its positions, and the invariants between those positions.

use super::*;

impl SegmentCore {
    /// The next action for the driver.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.poll_compact_output().map(Output::from)
    }

    /// Like `poll_output`, but in the compact form in which outputs are queued.
    #[inline]
    pub fn poll_compact_output(&mut self) -> Option<CompactOutput> {
        self.outputs.pop_front()
    }

    pub(super) fn queue(&mut self, output: Output) {
        self.outputs.push_back(CompactOutput::Other(output.into()));
    }

    pub(super) fn send(&mut self, to: Origin, message: Message) {
        self.queue(Output::Send { to, message });
    }

    #[cold]
    pub(super) fn reject(&mut self, to: Origin, request: RequestId, reason: RejectReason) {
        let from = self.durable.address;
        self.send(to, Message::Rejected(Rejected { from, request, reason }));
    }

    #[inline]
    pub(super) fn send_ack(&mut self, to: Origin) {
        self.send_ack_with_scl(to, self.links.scl());
    }

    #[inline]
    pub(super) fn send_ack_with_scl(&mut self, to: Origin, scl: Lsn) {
        let from = self.durable.address;
        let volume_epoch = self.promised.volume_epoch;
        self.outputs.push_back(CompactOutput::Ack { to, ack: AppendAck { from, volume_epoch, scl } });
    }

    /// Sends an acknowledgement with a fenced writer's epoch. Only used by an injected bug.
    pub(super) fn send_ack_with_epoch(&mut self, volume_epoch: VolumeEpoch, to: Origin) {
        let (from, scl) = (self.durable.address, self.links.scl());
        self.outputs.push_back(CompactOutput::Ack { to, ack: AppendAck { from, volume_epoch, scl } });
    }

    pub(super) fn send_history_written(&mut self, to: Origin, request: RequestId) {
        let message = HistoryWritten {
            from: self.durable.address,
            request,
            volume_epoch: self.durable.volume_epoch,
            history_epoch: self.durable.history.epoch(),
            scl: self.links.scl(),
        };
        self.send(to, Message::HistoryWritten(message));
    }

    pub(super) fn send_membership_written(&mut self, to: Origin, request: RequestId) {
        let from = self.durable.address;
        let membership_epoch = self.durable.membership_epoch();
        self.send(to, Message::MembershipWritten(MembershipWritten { from, request, membership_epoch }));
    }

    pub(super) fn send_status(&mut self, to: Origin, request: RequestId) {
        let status = self.status(request);
        self.send(to, Message::Status(status));
    }

    /// The segment's epochs and positions, as reported in response to a status request.
    pub fn status(&self, request: RequestId) -> Status {
        Status {
            from: self.durable.address,
            request,
            volume_epoch: self.durable.volume_epoch,
            history_epoch: self.durable.history.epoch(),
            membership_epoch: self.durable.membership_epoch(),
            scl: self.links.scl(),
            highest_received: self.links.highest(),
            persisted_vdl: self.persisted.vdl,
            coalesced: self.coalesced,
            read_floor: self.received.read_floor,
            joined: self.durable.joined,
            clean: self.clean,
        }
    }

    /// The durable control state: the segment's identity and promised epochs.
    pub fn control(&self) -> &ControlState {
        &self.durable
    }

    /// The last record up to which the segment has all records durably, without a gap.
    pub fn scl(&self) -> Lsn {
        self.links.scl()
    }

    /// The highest LSN that durable page images may include. No recovery can truncate records up to it.
    pub fn coalesce_limit(&self) -> Lsn {
        self.links.scl().min(self.persisted.vdl)
    }

    /// The newest VDL and read floor that are durable.
    pub fn persisted_positions(&self) -> Positions {
        self.persisted
    }

    /// The LSNs from which the segment would be restored after a restart. Records above its `complete_lsn` must still
    /// be in the log, and are passed to `restore_batch`.
    pub fn restore_point(&self) -> RestorePoint {
        RestorePoint {
            linked: self.links.base(),
            persisted_vdl: self.persisted.vdl,
            pg_tail: self.persisted.pg_tail,
            read_floor: self.persisted.read_floor,
            coalesced: self.coalesced,
            collected: self.collected,
        }
    }

    /// Whether a failed flush has made this segment permanently unusable.
    pub fn is_log_dead(&self) -> bool {
        self.health == Health::LogDead
    }

    /// The number of persist requests that have not been reported durable yet.
    pub fn unflushed_count(&self) -> usize {
        self.unflushed.len()
    }

    /// The extents of records above SCL, each as its first LSN, last LSN and the epoch under which it was received.
    pub fn waiting_extents(&self) -> impl Iterator<Item = (Lsn, Lsn, VolumeEpoch)> {
        self.links.waiting_epochs()
    }

    /// Asserts the order of the positions: `collected <= coalesced <= min(SCL, persisted VDL)`, `SCL <= highest
    /// received`, and `read floor <= VDL`. Also asserts that the durable epochs are never ahead of the promised ones.
    pub(super) fn check_order(&self) {
        self.links.check_order();
        let limit = self.coalesce_limit();
        assert!(self.collected <= self.coalesced, "collected {} above {}", self.collected, self.coalesced);
        assert!(self.coalesced <= limit, "coalesced {} is above {limit}", self.coalesced);
        for positions in [&self.received, &self.persisted] {
            assert!(positions.read_floor <= positions.vdl, "the read floor is above VDL: {positions:?}");
            assert!(positions.pg_tail <= positions.vdl, "the tail is above VDL: {positions:?}");
        }
        assert!(self.persisted.vdl <= self.received.vdl, "a VDL was persisted before it was heard");
        let (durable, promised) = (&self.durable, &self.promised);
        assert!(durable.volume_epoch <= promised.volume_epoch, "a durable promise was forgotten");
        assert!(durable.history.epoch() <= durable.volume_epoch, "a history is ahead of its promise");
        assert!(durable.membership_epoch() <= promised.membership_epoch(), "a membership went back");
    }
}
