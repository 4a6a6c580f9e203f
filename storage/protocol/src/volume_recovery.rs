//! The recovery state machine: seal the segments, decide the VDL, copy missing records, truncate the rest, and open the
//! volume.
//!
//! The driver acquires the next volume epoch from the metadata store (step 1), connects to every segment, and carries
//! messages. Everything else is decided here and in `recovery_decision`. Every message is idempotent, and `on_tick`
//! resends it until there is a response.

mod confirmation;
mod copy_pacing;
mod early_reads;
mod group_progress;
mod progress;
mod sealing;
mod verification;

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, MembershipEpoch, PgId, VolumeEpoch};

use crate::geometry::{Membership, VolumeGeometry};
use crate::ids::{RequestId, SegmentId};
use crate::injected_bugs::BugInjection;
#[cfg(any(test, feature = "injected-bugs"))]
use crate::injected_bugs::InjectedBug;
use crate::message::*;
use crate::recovery_decision::{
    DecisionError, GroupSealReports, RecoveryDecision, RequiredSealQuorum, decide_recovery_with_quorum,
    reported_scl_after_truncation,
};
use crate::rejection::RejectReason;
use crate::writer::{InitialGroupState, WriterStart};
pub(crate) use confirmation::is_confirmation_request;
use copy_pacing::CopyPacer;

/// The phase of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecoveryState {
    /// The recovery is fencing older writers on the segments, and collecting each segment's report of the records that
    /// it has.
    Sealing,
    /// Records up to the recovered VDL are being copied to a write quorum of every group.
    Copying,
    /// The new truncation history is being written to a write quorum of every group.
    Truncating,
    /// Recovery is complete, and a writer may start.
    Open,
    /// Another recovery has a newer epoch. With the recovery's own epoch: another may have the same one, or this one
    /// cannot act on its reports. A new recovery may succeed then.
    Fenced(VolumeEpoch),
    /// The states that the segments reported do not determine where the log ends. `MembershipCore::assist_stalled_recovery`
    /// resolves the `NewerMembership` case.
    Undecidable(DecisionError),
}

/// The recovery's view of one segment.
#[derive(Debug)]
struct SegmentProgress {
    segment: SegmentId,
    /// The segment's SCL, not counting records that earlier recoveries truncated. `None` until the segment has either
    /// reported its state or stored those truncations.
    scl: Option<Lsn>,
    /// The epoch of the segment's truncation history.
    history_epoch: VolumeEpoch,
    membership_epoch: MembershipEpoch,
    is_undamaged: bool,
    /// Whether the segment's report was still true after a write quorum had promised (README, rule 32).
    is_report_confirmed: bool,
    /// Whether the segment can serve page reads, because it has stored a truncation history from this recovery.
    can_serve_reads: bool,
    copy_pacer: CopyPacer,
    /// The recovery's timer tick at which it last sent the segment a `Seal`, the request to reject older writers.
    seal_sent_tick: Option<usize>,
}

#[derive(Debug)]
struct GroupRecoveryProgress {
    reports: GroupSealReports,
    segments: Vec<SegmentProgress>,
    /// The ID of the requests to confirm the reports, once one has been sent.
    confirmation_request: Option<RequestId>,
    /// The SCL on which early reads were decided, unless all segments had reported by then.
    early_scl: Option<Lsn>,
}

/// The state machine that recovers and opens a volume for a new writer.
#[derive(Debug)]
pub struct RecoveryCore {
    epoch: VolumeEpoch,
    lsn_allocation_limit: u64,
    groups: Vec<GroupRecoveryProgress>,
    state: RecoveryState,
    decision: Option<RecoveryDecision>,
    is_sealed: bool,
    is_paused: bool,
    has_progressed: bool,
    verification: Option<verification::LayoutVerification>,
    early_reads_requested: bool,
    /// Whether pages are already being read although the recovery is unfinished. The recovered VDL is then final, even
    /// if older writers have not yet been fenced on enough segments.
    is_serving_early_reads: bool,
    is_truncation_write_deferred: bool,
    next_request: u64,
    tick_count: usize,
    /// For how many ticks a write quorum has not confirmed its reports.
    unconfirmed_ticks: usize,
    outputs: VecDeque<(Address, Message)>,
    bugs: BugInjection,
}

impl RecoveryCore {
    /// Starts recovering the volume with these groups, under an epoch that was never used before. `allocation_limit`
    /// must be the LSN allocation limit with which the volume was created (see `LSN_ALLOCATION_LIMIT`).
    ///
    /// # Panics
    /// Panics if there is no group.
    pub fn start(
        epoch: VolumeEpoch,
        allocation_limit: u64,
        memberships: Vec<Arc<Membership>>,
    ) -> RecoveryCore {
        let mut core = Self::new(epoch, allocation_limit, memberships);
        core.send_pending_requests();
        core
    }

    fn new(epoch: VolumeEpoch, lsn_allocation_limit: u64, memberships: Vec<Arc<Membership>>) -> RecoveryCore {
        assert!(!memberships.is_empty(), "a volume has at least one protection group");
        let groups = memberships.into_iter().map(|membership| GroupRecoveryProgress {
            segments: membership.members().iter().map(|m| SegmentProgress::new(m.segment)).collect(),
            reports: GroupSealReports { membership, reports: Vec::new() },
            confirmation_request: None,
            early_scl: None,
        });
        RecoveryCore {
            epoch,
            lsn_allocation_limit,
            groups: groups.collect(),
            state: RecoveryState::Sealing,
            decision: None,
            is_sealed: false,
            is_paused: false,
            has_progressed: false,
            verification: None,
            early_reads_requested: false,
            is_serving_early_reads: false,
            is_truncation_write_deferred: false,
            next_request: 1,
            tick_count: 0,
            unconfirmed_ticks: 0,
            outputs: VecDeque::new(),
            bugs: BugInjection::default(),
        }
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// The next message to send, and its destination.
    pub fn poll_output(&mut self) -> Option<(Address, Message)> {
        self.outputs.pop_front()
    }

    /// The current phase of the recovery.
    pub fn state(&self) -> &RecoveryState {
        &self.state
    }

    /// The reports collected so far for each group, for traces and for diagnosing a stuck recovery.
    pub fn reports(&self) -> Vec<&GroupSealReports> {
        self.groups.iter().map(|g| &g.reports).collect()
    }

    /// The recovery decision, once it has been made.
    pub fn decision(&self) -> Option<&RecoveryDecision> {
        self.decision.as_ref()
    }

    /// Resends every request that has no response yet. Call this periodically. Until the first call, the recovery waits
    /// for all segments to report their state; afterwards a quorum is enough.
    pub fn on_tick(&mut self) {
        self.tick_count += 1;
        self.layout_survey().into_iter().for_each(|survey| survey.on_tick());
        self.check_for_unknown_groups();
        self.try_start_early_reads();
        if self.state == RecoveryState::Sealing {
            self.try_decide();
        } else if self.state == RecoveryState::Copying && !self.is_sealed {
            self.continue_copying();
        }
        for candidate in self.groups.iter_mut().flat_map(|g| &mut g.segments) {
            candidate.copy_pacer.on_tick();
        }
        self.tick_confirmations();
        self.send_pending_requests();
    }

    fn dispatch_message(&mut self, message: &Message) {
        match message {
            Message::SealReport(report) => self.on_report(report),
            Message::Status(status) => self.on_confirmation(status),
            Message::HistoryWritten(written) => self.on_history_written(written),
            Message::MembershipWritten(written) => self.on_membership_written(written),
            Message::SegmentLookupReply(held) => self.on_lookup_reply(held),
            Message::Records(records) => self.on_records(records),
            Message::AppendAck(ack) => self.on_copy_ack(ack),
            Message::Rejected(refused) => self.on_rejected(refused),
            Message::TransferredPages(images) => {
                self.relay_page_transfer_message(images.to, images.epochs, message)
            }
            Message::ImageRequest(ask) => self.relay_page_transfer_message(ask.to, ask.epochs, message),
            _ => {}
        }
    }

    /// Handles a segment's rejection. A seal request is only rejected because of a newer epoch. Any other request is
    /// retried by a tick, possibly at another segment.
    fn on_rejected(&mut self, refused: &Rejected) {
        if let RejectReason::RecordsGarbageCollected { .. } = refused.reason {
            return self.request_page_images(refused);
        }
        if let RejectReason::Behind { scl } = refused.reason {
            return self.end_if_source_lost_records(refused, scl);
        }
        let RejectReason::Fenced { current } = refused.reason else { return };
        if current > self.epoch && self.state != RecoveryState::Open {
            self.end_for_new_recovery(current);
        }
    }

    /// Requests whole page images for a lagging segment, because the segment that it is being copied from no longer has
    /// the missing records in its log.
    fn request_page_images(&mut self, refused: &Rejected) {
        let Some(group) = self.groups.get_mut(refused.from.pg.get() as usize) else { return };
        let membership = group.reports.membership.epoch();
        // Leave the request outstanding: another, slower source may still have the records.
        let Some(candidate) = group.segment_for_request(refused.request) else { return };
        let Some(changed_after) = candidate.scl.filter(|_| self.state == RecoveryState::Copying) else {
            return;
        };
        candidate.copy_pacer.start_waiting_for_page_images();
        let ask = ImageRequest {
            to: refused.from,
            from: candidate.segment,
            epochs: Epochs { volume: self.epoch, membership },
            source: GapFillSender::Recovery,
            read_point: Lsn::ZERO,
            pg_tail: Lsn::ZERO,
            changed_after_lsn: changed_after,
            first_page: redoubt_page::PageId::new(0),
        };
        self.outputs.push_back((refused.from, Message::ImageRequest(ask)));
    }

    /// Relays a page transfer message from one segment to another. During a recovery, pages pass through the recovering
    /// process as records do, because the segments know only each other's IDs.
    fn relay_page_transfer_message(&mut self, to: Address, epochs: Epochs, message: &Message) {
        if self.state != RecoveryState::Copying || epochs.volume != self.epoch {
            return;
        }
        let Some(group) = self.groups.get_mut(to.pg.get() as usize) else { return };
        let Some(candidate) = group.segment_mut(to.segment) else { return };
        if matches!(message, Message::TransferredPages(_)) {
            candidate.copy_pacer.on_images();
        }
        self.outputs.push_back((to, message.clone()));
    }

    fn on_report(&mut self, report: &SealReport) {
        let (epoch, is_contested) = (self.epoch, self.shows_epoch_conflict(report));
        let base = self.decision.as_ref().map(|d| Arc::clone(&d.base_history));
        let Some(group) = self.groups.get_mut(report.from.pg.get() as usize) else { return };
        if report.volume_epoch != epoch || !group.awaits_report(report.from.segment, self.is_sealed) {
            return;
        }
        let Some(candidate) = group.segment_mut(report.from.segment) else { return };
        if is_contested {
            return self.end_for_new_recovery(epoch);
        }
        candidate.history_epoch = report.history.epoch();
        candidate.membership_epoch = report.membership.epoch();
        candidate.is_undamaged = report.is_healthy();
        candidate.scl = base.and_then(|base| reported_scl_after_truncation(report, &base));
        group.reports.reports.retain(|earlier| earlier.from != report.from);
        group.reports.reports.push(report.clone());
        self.request_confirmations(report.from.pg);
        if report.from.pg == PgId::new(0) {
            self.check_for_unknown_groups();
        }
        self.has_progressed = true;
    }

    fn have_all_segments_reported(&self) -> bool {
        self.groups.iter().all(|g| g.reports.reports.len() == g.segments.len())
    }

    fn try_decide(&mut self) {
        if self.try_decide_recovered_state(RequiredSealQuorum::WriteQuorum) {
            self.continue_copying();
        }
    }

    /// Tries to decide where the volume's log ends. Returns whether the states that the segments have reported were
    /// enough to decide.
    fn try_decide_recovered_state(&mut self, promises: RequiredSealQuorum) -> bool {
        if !self.may_decide_on_reports() {
            return false;
        }
        let reports: Vec<GroupSealReports> = self.groups.iter().map(|g| g.reports.clone()).collect();
        match decide_recovery_with_quorum(
            self.epoch,
            self.lsn_allocation_limit,
            &reports,
            promises,
            self.bugs,
        ) {
            Ok(decision) => {
                for group in &mut self.groups {
                    group.apply_base_history(&decision);
                }
                self.decision = Some(decision);
                self.state = RecoveryState::Copying;
                return true;
            }
            Err(DecisionError::TooFewReports(_)) => {}
            Err(undecided) => self.state = RecoveryState::Undecidable(undecided),
        }
        false
    }

    fn continue_copying(&mut self) {
        if !self.try_end_sealing() {
            if self.is_serving_early_reads && self.state == RecoveryState::Copying {
                self.copy_missing_records();
            }
            return;
        }
        let Some(decision) = &self.decision else { return };
        let copied = self
            .groups
            .iter()
            .zip(&decision.last_lsn_by_group)
            .all(|(g, tail)| g.write_quorum_has_lsn(*tail));
        if self.state == RecoveryState::Copying && copied {
            self.state = RecoveryState::Truncating;
        }
        self.send_pending_requests();
    }

    /// Sends the requests of the current phase that have no response yet.
    fn send_pending_requests(&mut self) {
        match self.state {
            RecoveryState::Sealing => self.send_seals(),
            RecoveryState::Copying if !self.is_sealed => {
                self.send_seals();
                self.send_memberships();
                if self.is_serving_early_reads {
                    self.copy_missing_records();
                }
            }
            RecoveryState::Copying => {
                self.resend_seals();
                self.copy_missing_records();
            }
            RecoveryState::Truncating if self.is_truncation_write_deferred => {}
            RecoveryState::Truncating => self.send_histories(),
            RecoveryState::Open | RecoveryState::Fenced(_) | RecoveryState::Undecidable(_) => {}
        }
    }

    fn send_seals(&mut self) {
        let volume_epoch = self.epoch;
        for to in self.matching_addresses(|g, c| {
            g.awaits_report(c.segment, self.is_sealed) && c.seal_sent_tick != Some(self.tick_count)
        }) {
            if let Some(candidate) = self.groups[to.pg.get() as usize].segment_mut(to.segment) {
                candidate.seal_sent_tick = Some(self.tick_count);
            }
            let request = self
                .verification
                .as_ref()
                .map(|check| check.seal_request)
                .unwrap_or_else(|| self.next_request_id());
            self.outputs.push_back((to, Message::Seal(Seal { to, request, volume_epoch })));
        }
    }

    /// Copies missing records to the segments that lack them. This is step 5 of recovery (`storage/protocol/README.md`,
    /// rule 11).
    fn copy_missing_records(&mut self) {
        let Some(decision) = self.decision.clone() else { return };
        let base = decision.base_history.epoch();
        // The new segments of a repair receive nothing until sealing is complete (README, rule 20).
        let may_get = |g: &GroupRecoveryProgress, segment| {
            g.reports
                .reports
                .iter()
                .any(|r| r.from.segment == segment && (r.has_caught_up_once || self.is_sealed))
        };
        for to in self.matching_addresses(|g, c| {
            may_get(g, c.segment) && !c.copy_pacer.is_awaiting_response && c.is_undamaged
        }) {
            let group = &self.groups[to.pg.get() as usize];
            let tail = decision.last_lsn_by_group[to.pg.get() as usize];
            let Some(candidate) = group.segments.iter().find(|c| c.segment == to.segment) else {
                continue;
            };
            let CopyPacer { outstanding_request: mut open_request, max_bytes, retry_count: retries, .. } =
                candidate.copy_pacer;
            let message = match candidate.scl {
                scl if candidate.history_epoch < base
                    || self.is_serving_early_reads && !candidate.can_serve_reads
                    || (candidate.history_epoch > base && scl < Some(tail)) =>
                {
                    // Install the base history first. Either the segment missed earlier writers and must drop what they
                    // truncated, or it has the history of a recovery that never completed and would reject the records
                    // which that one truncated.
                    let request = self.next_request_id();
                    let history = Arc::clone(&decision.base_history);
                    let volume_epoch = self.epoch;
                    (to, Message::WriteHistory(WriteHistory { to, request, volume_epoch, history }))
                }
                Some(scl) if scl < tail => {
                    let Some(source) = group.choose_copy_source(tail, base, retries) else { continue };
                    let from = Address { pg: to.pg, segment: source };
                    let request = *open_request.get_or_insert_with(|| self.next_request_id());
                    let fetch = FetchRecords {
                        to: from,
                        request,
                        volume_epoch: self.epoch,
                        after_lsn: scl,
                        upto_lsn: tail,
                        max_bytes,
                    };
                    (from, Message::FetchRecords(fetch))
                }
                _ => continue,
            };
            if let Some(candidate) = self.groups[to.pg.get() as usize].segment_mut(to.segment) {
                (candidate.copy_pacer.is_awaiting_response, candidate.copy_pacer.outstanding_request) =
                    (true, open_request);
            }
            self.outputs.push_back(message);
        }
    }

    /// Resends seal requests to the segments that have not reported. A segment that is sealed late can still receive
    /// its missing records and help form a write quorum.
    fn resend_seals(&mut self) {
        if self.tick_count > 0 {
            self.send_seals();
        }
    }

    /// Sends the new truncation history to the segments that lack it. This is step 6 of recovery
    /// (`storage/protocol/README.md`, rule 11).
    fn send_histories(&mut self) {
        let Some(history) = self.decision.as_ref().map(|d| Arc::clone(&d.history)) else { return };
        let volume_epoch = self.epoch;
        for to in self.matching_addresses(|_, c| c.history_epoch < volume_epoch) {
            let request = self.next_request_id();
            let history = Arc::clone(&history);
            let write = WriteHistory { to, request, volume_epoch, history };
            self.outputs.push_back((to, Message::WriteHistory(write)));
        }
    }

    fn matching_addresses(
        &self,
        wanted: impl Fn(&GroupRecoveryProgress, &SegmentProgress) -> bool,
    ) -> Vec<Address> {
        let mut found = Vec::new();
        for (pg, group) in (0_u32..).map(PgId::new).zip(&self.groups) {
            let wanted = group.segments.iter().filter(|c| wanted(group, c));
            found.extend(wanted.map(|c| Address { pg, segment: c.segment }));
        }
        found
    }

    fn on_records(&mut self, records: &Records) {
        let Some(batch) = records.batch.clone().filter(|_| self.state == RecoveryState::Copying) else {
            return;
        };
        let Some(group) = self.groups.get_mut(records.from.pg.get() as usize) else { return };
        let Some(candidate) = group.segment_for_request(records.request) else { return };
        candidate.copy_pacer.outstanding_request = None;
        let to = Address { segment: candidate.segment, ..records.from };
        let Some(decision) = &self.decision else { return };
        let membership = group.reports.membership.epoch();
        let fill = GapFill {
            to,
            epochs: Epochs { volume: self.epoch, membership },
            source: GapFillSender::Recovery,
            vdl: decision.persisted_vdl,
            pg_tail: decision.persisted_group_tails[to.pg.get() as usize],
            batch,
        };
        self.outputs.push_back((to, Message::GapFill(fill)));
    }

    /// Handles a segment's acknowledgement of copied records.
    fn on_copy_ack(&mut self, ack: &AppendAck) {
        if ack.volume_epoch != self.epoch || self.state != RecoveryState::Copying {
            return;
        }
        let Some(base) = self.decision.as_ref().map(|d| d.base_history.epoch()) else { return };
        let Some(group) = self.groups.get_mut(ack.from.pg.get() as usize) else { return };
        let Some(candidate) = group.segment_mut(ack.from.segment) else { return };
        // An SCL reported before the segment has the base history may include truncated records.
        if candidate.history_epoch < base {
            return;
        }
        // An acknowledgement without progress is a duplicate. Requesting again at once would loop until the current
        // flush finishes.
        if candidate.scl < Some(ack.scl) {
            candidate.scl = Some(ack.scl);
            candidate.copy_pacer.on_progress();
            self.has_progressed = true;
        }
    }

    fn on_history_written(&mut self, written: &HistoryWritten) {
        let epoch = self.epoch;
        let Some(group) = self.groups.get_mut(written.from.pg.get() as usize) else { return };
        if written.volume_epoch != epoch {
            return;
        }
        let Some(candidate) = group.segment_mut(written.from.segment) else { return };
        if !core::mem::replace(&mut candidate.can_serve_reads, true) && self.is_serving_early_reads {
            candidate.copy_pacer.is_awaiting_response = false;
        }
        // Once the segment has this recovery's history, a response about the base history is stale.
        if written.history_epoch != candidate.history_epoch && candidate.history_epoch < epoch {
            candidate.history_epoch = written.history_epoch;
            candidate.scl = Some(written.scl);
            candidate.copy_pacer.on_progress();
        }
        self.has_progressed = true;
    }

    fn open_if_history_durable(&mut self) {
        let epoch = self.epoch;
        let voided = self.groups.iter().all(|g| {
            let has = |s: SegmentId| g.segments.iter().any(|c| c.segment == s && c.history_epoch == epoch);
            g.reports.membership.write_quorum().is_satisfied(has)
        });
        if voided {
            self.state = RecoveryState::Open;
            self.outputs.clear();
        }
    }

    fn next_request_id(&mut self) -> RequestId {
        let request = RequestId::new(self.next_request);
        self.next_request += 1;
        request
    }

    /// The new writer's initial state, available once the volume is readable (step 7 of recovery). The writer must not
    /// send anything before the recovery's state is `Open`.
    pub fn writer_start(
        &self,
        geometry: VolumeGeometry,
        max_unacked_bytes: u64,
        max_straggler_bytes: u64,
    ) -> Option<WriterStart> {
        let decision = self.decision.as_ref().filter(|_| self.can_read_at_recovered_vdl())?;
        let groups = self.groups.iter().zip(&decision.last_lsn_by_group).map(|(group, tail)| {
            InitialGroupState { membership: Arc::clone(&group.reports.membership), tail_lsn: *tail }
        });
        Some(WriterStart {
            volume_epoch: self.epoch,
            geometry,
            history: Arc::clone(&decision.history),
            vdl: decision.vdl,
            read_floor: decision.read_floor,
            groups: groups.collect(),
            lsn_allocation_limit: self.lsn_allocation_limit,
            max_unacked_bytes,
            max_straggler_bytes,
        })
    }
}
