//! A segment's side of the protocol: it receives records and chains them by their backlinks, acknowledges them once
//! durable, promises to reject older epochs, and responds to requests.
//!
//! The state machine owns the positions and promises. The driver owns the bytes, files and sockets. Every entry point
//! takes an event and queues outputs to be polled, and none blocks. The driver executes the outputs for each kind of
//! device **in the order given**, and reports their completion.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, VolumeEpoch};

use crate::batch::RecordBatch;
use crate::catch_up::receiver::TransferReceiver;
use crate::control::ControlState;
use crate::ids::{ControlToken, PersistToken, RequestId, SenderId};
use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::links::RecordChainTracker;
use crate::message::*;
use crate::rejection::RejectReason;

/// Whether the segment's log can be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogHealth {
    Running,
    /// A flush failed. The segment's log is unusable, and no write to it is retried.
    LogFailed,
}

/// A request to persist records that the storage node has not yet reported as durable.
#[derive(Clone, Copy, Debug)]
struct UnflushedWrite {
    token: PersistToken,
    /// The LSN of the first record in this write, or zero if the write only persists the VDL and read floor.
    first_lsn: Lsn,
    positions: LogPositions,
    from: SenderId,
}

/// A segment's control state (its epochs, truncation history and membership) that has not been reported durable yet,
/// and the request that is waiting for it.
#[derive(Clone, Debug)]
struct UnflushedControlState {
    token: ControlToken,
    control: ControlState,
    reply: Option<(SenderId, RequestId, ControlWriteReplyKind)>,
    /// The segment's response to a recovery's seal request, built too early: before the new epoch became durable. Only
    /// used by an injected bug.
    premature_seal_report: Option<SealReport>,
}

/// The response to send once a control state is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ControlWriteReplyKind {
    Seal,
    History,
    Membership,
    Status,
}

/// The state machine of one segment.
#[derive(Debug)]
pub struct SegmentCore {
    /// The newest version of the segment's control state (its epochs, truncation history and membership) that is
    /// durable.
    durable_control: ControlState,
    /// The newest control state (the segment's epochs, history and membership), which may not be durable yet. Requests
    /// with older epochs are already rejected.
    newest_control: ControlState,
    unflushed_control: VecDeque<UnflushedControlState>,
    next_control_token: u64,
    /// The first `Seal` (a recovery's request to reject older epochs) that carried the newest epoch. It identifies the
    /// recovery that owns that epoch (`storage/protocol/README.md`, rule 25). It is lost on restart.
    first_seal_of_epoch: Option<Seal>,
    record_links: RecordChainTracker,
    unflushed_writes: VecDeque<UnflushedWrite>,
    next_persist_token: u64,
    /// The newest VDL and read floor that the segment has received.
    received_positions: LogPositions,
    /// The newest VDL and read floor that the segment has persisted.
    persisted_positions: LogPositions,
    coalesced_lsn: Lsn,
    gc_lsn: Lsn,
    /// The connection on which the last append arrived. Changes of the SCL are reported there without being requested.
    writer_connection: Option<SenderId>,
    /// The incoming page transfer, if any.
    transfer_receiver: TransferReceiver,
    /// The lowest read point as of which pages are sent to peers. Stored pages may have passed any lower one.
    min_transfer_read_point: Lsn,
    tail_state: tail::TailState,
    supplier_search: Option<suppliers::SupplierSearch>,
    health: LogHealth,
    is_undamaged: bool,
    loss_inquiry: Option<alloc::boxed::Box<losses::LossInquiry>>,
    is_out_of_space: bool,
    /// Whether the segment rejects records that leave a gap. It does so when its log has no space for the records that
    /// would close the gap.
    rejects_records_after_gap: bool,
    outputs: VecDeque<CompactSegmentOutput>,
    bugs: BugInjection,
}

impl SegmentCore {
    /// Restores a segment from its durable control state and its saved LSNs `point`, which are all zero for a new
    /// segment. Before reporting any event, pass the log's contents above those LSNs to `restore_batch`, in log order.
    pub fn restore(control: ControlState, point: SegmentStartLsns) -> SegmentCore {
        let positions = LogPositions {
            volume_epoch: control.volume_epoch,
            vdl: point.persisted_vdl,
            pg_tail: point.pg_tail,
            read_floor: point.read_floor,
        };
        let core = SegmentCore {
            durable_control: control.clone(),
            newest_control: control,
            unflushed_control: VecDeque::new(),
            next_control_token: 1,
            first_seal_of_epoch: None,
            record_links: RecordChainTracker::starting_at(point.complete_lsn, point.persisted_vdl),
            unflushed_writes: VecDeque::new(),
            next_persist_token: 1,
            received_positions: positions,
            persisted_positions: positions,
            // The group has no record between `linked` and the persisted VDL, so this loses nothing.
            coalesced_lsn: point.coalesced_lsn.min(point.complete_lsn),
            gc_lsn: point.gc_lsn.min(point.complete_lsn),
            writer_connection: None,
            transfer_receiver: TransferReceiver::default(),
            min_transfer_read_point: Lsn::ZERO,
            tail_state: tail::TailState::default(),
            supplier_search: None,
            health: LogHealth::Running,
            is_undamaged: true,
            loss_inquiry: None,
            is_out_of_space: false,
            rejects_records_after_gap: false,
            outputs: VecDeque::new(),
            bugs: BugInjection::default(),
        };
        core.assert_lsn_order();
        core
    }

    /// Adds durable records found by a log scan, with the VDL and read floor logged alongside them. Truncated records,
    /// which stay in the log until it is recycled, are skipped. Returns the accepted records, for the storage node to
    /// index.
    ///
    /// # Errors
    /// Returns `BadRecords` if the records conflict with earlier ones, which means that the log is damaged.
    pub fn restore_batch(
        &mut self,
        batch: Option<&RecordBatch>,
        positions: LogPositions,
    ) -> Result<Vec<RecordBatch>, RejectReason> {
        let mut taken = Vec::new();
        if let Some(batch) = batch {
            let history = Arc::clone(&self.durable_control.history);
            let voided = history.first_truncated_lsn(batch.summary().first_lsn(), batch.summary().last_lsn());
            let live = match voided.map(|lsn| lsn.checked_sub(1)) {
                None => Some(batch.clone()),
                Some(Some(upto)) => batch.slice(Lsn::ZERO, upto),
                Some(None) => None,
            };
            if let Some(live) = live {
                self.record_links
                    .collect_missing_parts(&live, &mut taken)
                    .map_err(|_| RejectReason::BadRecords)?;
            }
        }
        for part in &taken {
            let token = self.allocate_persist_token();
            self.record_links.insert(part.summary(), token, positions.volume_epoch);
            self.record_links.mark_persisted(token, part.summary().first_lsn());
        }
        self.record_links.advance_scl(false);
        self.update_persisted_positions(positions);
        if !self.record_links.has_room_for_extent() {
            self.merge_records_above_gap();
        }
        self.received_positions = self.persisted_positions;
        self.assert_lsn_order();
        Ok(taken)
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
        if self.bugs.has(InjectedBug::EpochNotPersisted) {
            // This is injected right after a restart. It loses any promised epoch that is not in a history yet.
            self.durable_control.volume_epoch = self.durable_control.history_writer_epoch;
            self.newest_control = self.durable_control.clone();
        }
    }

    /// Handles a message addressed to this segment. Responses are ignored, and so are range reads, which go to
    /// `check_range_read`.
    pub fn on_message(&mut self, from: SenderId, message: Message) {
        // A restart may have recovered the missing records, and in an idle group nothing else would trigger the join.
        self.join_if_caught_up();
        self.record_recovery_connection(from, &message);
        match message {
            Message::Append(m) => self.on_append(from, m),
            Message::ReadPage(m) => self.on_read(from, m),
            Message::Seal(m) => self.on_seal(from, m),
            Message::WriteHistory(m) => self.on_write_history(from, &m),
            Message::WriteMembership(m) => self.on_write_membership(from, &m),
            Message::CreateSegment(m) => self.on_duplicate_create(from, &m),
            Message::FetchRecords(m) => self.on_fetch(from, m),
            Message::GapFill(m) => self.on_gap_fill(from, m),
            Message::GapRequest(m) => self.on_gap_request(from, m),
            Message::StatusRequest(m) => self.send_status(from, m.request),
            Message::ImageRequest(m) => self.on_image_request(from, &m),
            Message::TransferredPages(m) => self.on_images(from, m),
            Message::AppendAck(_)
            | Message::Rejected(_)
            | Message::PageReply(_)
            | Message::ReadRange(_)
            | Message::RangeReply(_)
            | Message::CompressedAppend(_)
            | Message::SegmentLookup(_)
            | Message::SegmentLookupReply(_)
            | Message::SealReport(_)
            | Message::HistoryWritten(_)
            | Message::MembershipWritten(_)
            | Message::Records(_)
            | Message::Status(_) => {}
        }
    }

    /// Handles records from the writer (SIGMOD 2017, figure 4, steps 1 and 2).
    pub fn on_append(&mut self, from: SenderId, append: Append) {
        self.join_if_caught_up();
        if let Err(reason) = self.check_append(&append) {
            return self.reject(from, RequestId::new(0), reason);
        }
        self.writer_connection = Some(from);
        if let Some(inquiry) = &mut self.loss_inquiry {
            inquiry.note_append(&append);
        }
        self.record_received_lsns(&append);
        self.join_if_caught_up();
        match append.batch {
            None => self.persist_positions_only(from),
            // A log that fills up with waiting records has no space left for the records that they wait for.
            Some(batch) if self.leaves_disallowed_gap(&batch) => {
                self.reject(from, RequestId::new(0), RejectReason::TooManyGaps);
            }
            Some(batch) => self.accept_batch(from, batch),
        }
        self.assert_lsn_order();
    }

    fn check_append(&self, append: &Append) -> Result<(), RejectReason> {
        self.check_epochs(append.epochs)?;
        if append.read_floor > append.vdl || append.pg_tail > append.vdl {
            return Err(RejectReason::BadRecords);
        }
        let Some(batch) = &append.batch else { return Ok(()) };
        // A writer only allocates LSNs above every truncated range.
        if batch.summary().first_lsn() <= self.durable_control.history.end_lsn() {
            return Err(RejectReason::BadRecords);
        }
        Ok(())
    }

    /// Handles missing records sent by a recovery or a peer.
    pub fn on_gap_fill(&mut self, from: SenderId, fill: GapFill) {
        let admitted = self.check_gap_fill_epochs(fill.epochs, fill.source);
        match admitted {
            _ if fill.source == GapFillSender::Peer && self.bugs.has(InjectedBug::StaleGossipAccepted) => {
                self.accept_batch(from, fill.batch);
            }
            Err(reason) => self.reject(from, RequestId::new(0), reason),
            Ok(()) if fill.pg_tail > fill.vdl => {
                self.reject(from, RequestId::new(0), RejectReason::BadRecords)
            }
            Ok(()) => {
                self.receive_vdl(fill.vdl, fill.pg_tail);
                self.accept_gap_fill(from, &fill.batch);
            }
        }
        self.assert_lsn_order();
    }

    /// Checks the epochs of an append, a gossip request or a read (README, rules 3 and 5). They must equal the
    /// segment's durable epochs, the segment must have that volume epoch's truncation history, and no newer epoch may
    /// be waiting to be flushed.
    #[inline]
    fn check_epochs(&self, epochs: Epochs) -> Result<(), RejectReason> {
        self.check_recovery_epoch(epochs.volume)?;
        let installed = self.durable_control.history.epoch();
        if installed != epochs.volume {
            return Err(RejectReason::NeedHistory { installed });
        }
        let current = self.newest_control.membership_epoch();
        if epochs.membership < current {
            return Err(RejectReason::StaleMembership { current });
        }
        let installed = self.durable_control.membership_epoch();
        if epochs.membership > installed {
            return Err(RejectReason::NeedMembership { installed });
        }
        if self.is_removed_from_group() {
            return Err(RejectReason::UnknownSegment);
        }
        if self.loss_inquiry.is_some() { self.check_lost_promises(epochs) } else { Ok(()) }
    }

    /// Accepts missing records from a peer or a recovery.
    ///
    /// The batch may span a truncated LSN range, because the records on either side are adjacent in the group's chain.
    /// Such a batch is split at that range. If it were stored as one run of records, everything from the first
    /// truncated LSN on would be cut off.
    fn accept_gap_fill(&mut self, from: SenderId, batch: &RecordBatch) {
        let history = Arc::clone(&self.durable_control.history);
        if !history.truncates_any(batch.summary().first_lsn(), batch.summary().last_lsn()) {
            return self.accept_batch(from, batch.clone());
        }
        let ranges = history.ranges();
        if ranges.iter().any(|void| batch.slice(void.start_lsn, void.end_lsn).is_some()) {
            return self.reject(from, RequestId::new(0), RejectReason::BadRecords);
        }
        let mut after = Lsn::ZERO;
        for end in ranges.iter().map(|void| void.start_lsn).chain([Lsn::MAX]) {
            if let Some(part) = batch.slice(after, end) {
                self.accept_batch(from, part);
            }
            after = end;
        }
    }

    fn check_gap_fill_epochs(&self, epochs: Epochs, source: GapFillSender) -> Result<(), RejectReason> {
        match source {
            GapFillSender::Peer => self.check_epochs(epochs),
            GapFillSender::Recovery => self.check_recovery_epoch(epochs.volume),
        }
    }

    /// Checks the epoch of records that a recovery copies to this segment. The epoch must be durable on this segment,
    /// but the epoch's truncation history need not be written yet (README, rule 5).
    fn check_recovery_epoch(&self, epoch: VolumeEpoch) -> Result<(), RejectReason> {
        self.check_health()?;
        let current = self.newest_control.volume_epoch;
        if epoch < current {
            return Err(RejectReason::Fenced { current });
        }
        if epoch > self.durable_control.volume_epoch {
            return Err(RejectReason::NeedHistory { installed: self.durable_control.history.epoch() });
        }
        Ok(())
    }

    fn check_health(&self) -> Result<(), RejectReason> {
        match self.health {
            LogHealth::Running => Ok(()),
            LogHealth::LogFailed => Err(RejectReason::LogDead),
        }
    }

    fn record_received_lsns(&mut self, append: &Append) {
        self.received_positions.volume_epoch = append.epochs.volume;
        self.received_positions.read_floor = self.received_positions.read_floor.max(append.read_floor);
        self.receive_vdl(append.vdl, append.pg_tail);
    }

    fn receive_vdl(&mut self, vdl: Lsn, pg_tail: Lsn) {
        if vdl > self.received_positions.vdl {
            self.received_positions.vdl = vdl;
            self.received_positions.pg_tail = pg_tail;
        }
    }

    /// Adds the new records of a batch to the segment's record chain, and outputs a request to persist them.
    #[inline(always)]
    fn accept_batch(&mut self, from: SenderId, batch: RecordBatch) {
        if self.is_out_of_space {
            return self.reject(from, RequestId::new(0), RejectReason::OutOfSpace);
        }
        if batch.summary().pg() != self.durable_control.address.pg {
            return self.reject(from, RequestId::new(0), RejectReason::BadRecords);
        }
        if self.record_links.is_extended_by(batch.summary()) && self.record_links.has_room_for_extent() {
            return self.persist_batch_part(from, batch);
        }
        self.accept_missing_parts(from, &batch);
    }

    #[cold]
    fn accept_missing_parts(&mut self, from: SenderId, batch: &RecordBatch) {
        let mut parts = Vec::new();
        if self.record_links.collect_missing_parts(batch, &mut parts).is_err() {
            self.reject(from, RequestId::new(0), RejectReason::BadRecords);
        } else if !self.record_links.drop_parts_over_limit(&mut parts) {
            self.reject(from, RequestId::new(0), RejectReason::TooManyGaps);
        } else if parts.is_empty() {
            // The segment has all these records. Acknowledge again, in case the earlier acknowledgement was lost.
            self.send_ack(from);
        } else {
            for part in parts {
                self.persist_batch_part(from, part);
            }
        }
    }

    /// Starts rejecting epochs older than `epoch`. Records that are still being flushed will not be acknowledged, so
    /// they are discarded now. A recovery may then send the same records again under its own epoch (README, rule 2).
    fn promise_epoch(&mut self, epoch: VolumeEpoch) {
        if epoch == self.newest_control.volume_epoch {
            return;
        }
        self.newest_control.volume_epoch = epoch;
        if self.bugs.has(InjectedBug::EpochCheckedOnlyAtReceipt) {
            return;
        }
        for intent in &self.unflushed_writes {
            if self.record_links.discard_persist_request(intent.token, intent.first_lsn) {
                self.outputs.push_back(CompactSegmentOutput::Other(
                    SegmentOutput::DiscardRecords { token: intent.token }.into(),
                ));
            }
        }
    }

    /// Sets whether all durable records and page images can be read back. If not, the segment does not count in a
    /// recovery's quorum until it is repaired.
    pub fn set_undamaged(&mut self, clean: bool) {
        self.is_undamaged = clean;
        self.loss_inquiry.take_if(|_| clean);
    }

    /// Sets whether the disk has no space for records. The segment's control state (its epochs and membership) is still
    /// written, because space is reserved for it.
    pub fn set_out_of_space(&mut self, out_of_space: bool) {
        self.is_out_of_space = out_of_space;
    }

    /// Drops the records above a gap in the segment's log, and returns whether there were any. Further such records are
    /// rejected until `allow_gaps`.
    ///
    /// This is used when the log is full and these records keep its space from being freed. Waiting for the gap to
    /// close would not work, because the missing records need space too. The dropped records are above SCL, so nothing
    /// relies on them.
    pub fn drop_records_above_gap(&mut self) -> bool {
        self.rejects_records_after_gap = true;
        self.forget_records_above_gap()
    }

    /// Like `drop_records_above_gap`, but keeps accepting such records.
    pub fn forget_records_above_gap(&mut self) -> bool {
        let had_any = self.record_links.drop_records_above_gap();
        self.assert_lsn_order();
        had_any
    }

    /// Resumes accepting records that leave a gap above SCL. Call this once the log has space for them.
    pub fn allow_gaps(&mut self) {
        self.rejects_records_after_gap = false;
    }

    fn leaves_disallowed_gap(&self, batch: &RecordBatch) -> bool {
        self.rejects_records_after_gap && batch.summary().prev_pg_lsn() > self.record_links.highest_lsn()
    }

    /// Reports that the durable page images now include every record up to `upto`, an LSN that no recovery can
    /// truncate. If the images were built from the log of another segment in the same shard, they may include records
    /// that this segment lacked. This segment's SCL then advances to `upto`.
    pub fn on_coalesced(&mut self, upto: Lsn) {
        if upto > self.persisted_positions.vdl {
            // This VDL came from a neighbour and is not in the log yet. The images contain it, so a restart finds it
            // there.
            self.persisted_positions.vdl = upto;
            self.persisted_positions.pg_tail = upto;
            self.received_positions.vdl = self.received_positions.vdl.max(upto);
            self.received_positions.pg_tail = self.received_positions.pg_tail.max(upto);
        }
        if upto > self.record_links.scl() {
            self.record_links.advance_scl_after_page_transfer(upto, self.persisted_positions.vdl);
            self.writer_connection.into_iter().for_each(|writer| self.send_ack(writer));
            self.join_if_caught_up();
        }
        self.coalesced_lsn = self.coalesced_lsn.max(upto);
        if self.needs_all_pages() {
            self.transfer_receiver.on_records_trimmed(self.coalesced_lsn);
        }
        self.assert_lsn_order();
    }
}

mod images;
mod losses;
pub use losses::SuspectedLoss;
mod membership;
mod outputs;
mod persistence;
mod promises;
mod responses;
pub use outputs::{
    CompactSegmentOutput, LogPositions, ReceivedPages, RecordRequester, SegmentOutput, SegmentStartLsns,
    TransferStart,
};
mod reads;
mod substitution;
mod suppliers;
mod tail;
