//! How a segment handles epochs, truncation histories and memberships. It must persist each of them before it acts on
//! it.

use super::*;

impl SegmentCore {
    /// Handles a recovery's seal request. The segment durably promises to reject older epochs, and only then responds
    /// with its state as of that moment (README, rules 3 and 4).
    pub(super) fn on_seal(&mut self, from: SenderId, mut seal: Seal) {
        if let Err(reason) = self.check_epoch_not_fenced(seal.volume_epoch) {
            return self.reject(from, seal.request, reason);
        }
        if seal.volume_epoch > self.newest_control.volume_epoch {
            self.first_seal_of_epoch = Some(seal);
        }
        let first = self.first_seal_of_epoch.filter(|first| first.volume_epoch == seal.volume_epoch);
        seal.request = first.map_or(RequestId::new(0), |first| first.request);
        if seal.volume_epoch == self.durable_control.volume_epoch {
            // The promise is already durable. Any later flush under an older epoch is discarded, so a report taken now
            // is as good as one taken then.
            let report = self.seal_report(seal.request);
            return self.send(from, Message::SealReport(report.into()));
        }
        if self.bugs.has(InjectedBug::ReportBeforeSeal) {
            return self.report_before_seal(from, &seal);
        }
        self.promise_epoch(seal.volume_epoch);
        self.persist_control_state(Some((from, seal.request, ControlWriteReplyKind::Seal)));
        self.assert_lsn_order();
    }

    /// Replaces the segment's whole truncation history with another, which takes effect once it is durable.
    ///
    /// The replacement is nearly always newer. The exception is a stored history left by a recovery that never
    /// completed. The next recovery detects that case because some group's read quorum lacks the history. It then
    /// overwrites that history with the older one that it starts from. Otherwise this segment would reject, as
    /// truncated, the valid records that the recovery copies to it.
    pub(super) fn on_write_history(&mut self, from: SenderId, write: &WriteHistory) {
        if let Err(reason) = self.check_history_write(write) {
            return self.reject(from, write.request, reason);
        }
        self.promise_epoch(write.volume_epoch);
        if self.newest_control.is_superseded_by(&write.history, write.volume_epoch) {
            self.newest_control.history = Arc::clone(&write.history);
            self.newest_control.history_writer_epoch = write.volume_epoch;
        }
        if self.newest_control == self.durable_control {
            return self.send_history_written(from, write.request);
        }
        self.persist_control_state(Some((from, write.request, ControlWriteReplyKind::History)));
        self.assert_lsn_order();
    }

    fn check_history_write(&self, write: &WriteHistory) -> Result<(), RejectReason> {
        self.check_epoch_not_fenced(write.volume_epoch)?;
        if write.history.epoch() > write.volume_epoch {
            return Err(RejectReason::BadRecords);
        }
        let newer = self.newest_control.is_superseded_by(&write.history, write.volume_epoch);
        let is_too_deep = self.record_links.check_can_truncate(&write.history).is_err()
            || self.is_committing_truncated_records(&write.history);
        if newer && is_too_deep {
            return Err(RejectReason::TruncationTooDeep {
                untracked_lsn: self.record_links.chain_base_lsn(),
            });
        }
        Ok(())
    }

    fn check_epoch_not_fenced(&self, epoch: VolumeEpoch) -> Result<(), RejectReason> {
        self.check_health()?;
        let current = self.newest_control.volume_epoch;
        if epoch < current { Err(RejectReason::Fenced { current }) } else { Ok(()) }
    }

    /// Installs a membership if it is newer.
    pub(super) fn on_write_membership(&mut self, from: SenderId, write: &WriteMembership) {
        if let Err(reason) = self.check_recovery_epoch(write.volume_epoch) {
            return self.reject(from, write.request, reason);
        }
        if write.membership.epoch() > self.newest_control.membership_epoch() {
            if self.newest_control.join_lsn().is_none() && write.membership.member(write.to.segment).is_some()
            {
                // A retired segment cannot rejoin, because its records may be gone (README, rule 24).
                return self.reject(from, write.request, RejectReason::UnknownSegment);
            }
            self.newest_control.membership = Arc::clone(&write.membership);
        }
        let then = (!write.is_segment_removal_notice()).then_some((
            from,
            write.request,
            ControlWriteReplyKind::Membership,
        ));
        if self.newest_control != self.durable_control {
            self.persist_control_state(then);
        } else if then.is_some() {
            self.send_membership_written(from, write.request);
        }
    }

    /// Handles a creation request for a segment that exists. It changes nothing, and gets a response once the segment's
    /// state is durable.
    pub(super) fn on_duplicate_create(&mut self, from: SenderId, create: &CreateSegment) {
        let same = create.volume == self.durable_control.volume
            && create.membership.member(create.to.segment)
                == self.durable_control.membership.member(create.to.segment)
            && create.to == self.durable_control.address
            && create.segment_pages == self.durable_control.geometry.segment_pages();
        if !same {
            return self.reject(from, create.request, RejectReason::UnknownSegment);
        }
        if self.unflushed_control.is_empty() {
            return self.send_status(from, create.request);
        }
        self.persist_control_state(Some((from, create.request, ControlWriteReplyKind::Status)));
    }

    pub(super) fn persist_control_state(
        &mut self,
        reply: Option<(SenderId, RequestId, ControlWriteReplyKind)>,
    ) {
        let token = ControlToken::new(self.next_control_token);
        self.next_control_token += 1;
        let control = self.newest_control.clone();
        let early_report = None;
        self.queue_output(SegmentOutput::PersistControl { token, control: control.clone() });
        self.unflushed_control.push_back(UnflushedControlState {
            token,
            control,
            reply,
            premature_seal_report: early_report,
        });
    }

    /// Implements the injected bug `ReportBeforeSeal`: the state that the segment reports to a recovery is captured
    /// before the recovery's epoch is durable.
    fn report_before_seal(&mut self, from: SenderId, seal: &Seal) {
        let before = self.newest_control.clone();
        let mut report = self.seal_report(seal.request);
        report.volume_epoch = seal.volume_epoch;
        self.newest_control.volume_epoch = seal.volume_epoch;
        self.persist_control_state(Some((from, seal.request, ControlWriteReplyKind::Seal)));
        self.newest_control = before;
        if let Some(last) = self.unflushed_control.back_mut() {
            last.premature_seal_report = Some(report);
        }
    }

    /// Reports that the segment's writes of its control state (epochs, truncation history and membership) are durable,
    /// up to and including `upto`. Each written state takes effect, and the response that was waiting for it is sent.
    pub fn on_control_persisted(&mut self, upto: ControlToken) {
        if self.health == LogHealth::LogFailed {
            return;
        }
        while let Some(front) = self.unflushed_control.front() {
            if front.token > upto {
                break;
            }
            let Some(done) = self.unflushed_control.pop_front() else { break };
            let new_history = done.control.history != self.durable_control.history;
            self.durable_control = done.control;
            if self.bugs.has(InjectedBug::ReportBeforeSeal) {
                self.promise_epoch(self.durable_control.volume_epoch.max(self.newest_control.volume_epoch));
            }
            if new_history {
                self.install_truncation_history();
            }
            if self.health == LogHealth::LogFailed {
                return;
            }
            if let Some((from, request, then)) = done.reply {
                self.send_control_reply(from, request, then, done.premature_seal_report);
            }
        }
        self.apply_committed_images();
        self.assert_lsn_order();
    }

    fn install_truncation_history(&mut self) {
        let history = Arc::clone(&self.durable_control.history);
        if self.record_links.check_can_truncate(&history).is_err() {
            // The history was valid when it arrived. Since then, records that it truncates were linked at or below the
            // persisted VDL, which a correct history never does. The segment is now unusable and must not respond.
            return self.on_flush_failed();
        }
        self.record_links.apply_truncation_history(&history);
        for positions in [&mut self.received_positions, &mut self.persisted_positions] {
            positions.vdl = history.clamp_to_untruncated(positions.vdl);
            positions.pg_tail = history.clamp_to_untruncated(positions.pg_tail);
            positions.read_floor = positions.read_floor.min(positions.vdl);
        }
        // There was no record between the last linked one and the old persisted VDL, so nothing is undone.
        let limit = self.max_coalescible_lsn();
        self.coalesced_lsn = self.coalesced_lsn.min(limit);
        self.transfer_receiver.on_coalesced_lsn_lowered(self.coalesced_lsn);
        self.gc_lsn = self.gc_lsn.min(limit);
        let scl = self.record_links.scl();
        self.queue_output(SegmentOutput::TruncationHistoryInstalled { history, scl });
    }

    fn send_control_reply(
        &mut self,
        from: SenderId,
        request: RequestId,
        then: ControlWriteReplyKind,
        early_report: Option<SealReport>,
    ) {
        match then {
            // A newer promise has superseded this one, so the report would be of no use to the requester.
            ControlWriteReplyKind::Seal
                if self.newest_control.volume_epoch != self.durable_control.volume_epoch =>
            {
                let current = self.newest_control.volume_epoch;
                self.reject(from, request, RejectReason::Fenced { current });
            }
            ControlWriteReplyKind::Seal => {
                let report = early_report.unwrap_or_else(|| self.seal_report(request));
                self.send(from, Message::SealReport(report.into()));
            }
            ControlWriteReplyKind::History => self.send_history_written(from, request),
            ControlWriteReplyKind::Membership => self.send_membership_written(from, request),
            ControlWriteReplyKind::Status => self.send_status(from, request),
        }
    }

    /// The SCL that the segment would have after applying a later truncation history, or `None` if that history
    /// truncates records that this segment can no longer undo.
    pub fn scl_after_truncation(&self, history: &crate::history::TruncationHistory) -> Option<Lsn> {
        crate::recovery_decision::reported_scl_after_truncation(&self.seal_report(RequestId::new(0)), history)
    }

    /// The segment's current state, as reported to a recovery.
    fn seal_report(&self, request: RequestId) -> SealReport {
        let (chain, cpls) = self.record_links.chain_lsn_runs_and_cpls();
        SealReport {
            from: self.durable_control.address,
            request,
            volume_epoch: self.newest_control.volume_epoch,
            membership: Arc::clone(&self.durable_control.membership),
            has_caught_up_once: self.durable_control.has_caught_up_once,
            is_undamaged: self.is_undamaged,
            history: Arc::clone(&self.durable_control.history),
            scl: self.record_links.scl(),
            persisted_vdl: self.persisted_positions.vdl,
            read_floor: self.persisted_positions.read_floor,
            chain_base_lsn: self.record_links.chain_base_lsn(),
            contiguous_runs: chain,
            cpls,
        }
    }
}
