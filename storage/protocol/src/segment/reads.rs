//! A segment's handling of reads: of pages by instances, and of records by recoveries and peers.

use super::*;

/// The maximum number of bytes of records sent to a peer per request.
const MAX_GAP_FILL_BYTES: u32 = 1024 * 1024;

impl SegmentCore {
    /// Accepts a page read, or rejects it with a reason.
    pub fn on_read(&mut self, from: SenderId, read: ReadPage) {
        match self.check_page_read(&read) {
            Ok(()) => self.queue_output(SegmentOutput::ServePage { reply_to: from, read }),
            Err(reason) => self.reject(from, read.request, reason),
        }
    }

    /// Checks that a page read can be served: the epochs and truncation history match, the read point is not below the
    /// read floor, and the segment has **its group's records up to the read point**.
    ///
    /// Requiring SCL to reach the VDL instead would be wrong in two ways: a segment of an idle group would never
    /// qualify, and a segment that still lacks records of its group could qualify.
    ///
    /// # Errors
    /// Returns why the requester must try another segment, or must first refresh its epochs.
    pub fn check_page_read(&self, read: &ReadPage) -> Result<(), RejectReason> {
        match self.check_epochs(read.epochs) {
            Err(RejectReason::NeedHistory { .. }) if self.can_serve_read_during_recovery(read) => {}
            admitted => admitted?,
        }
        if self.is_log_only() {
            return Err(RejectReason::NoPages);
        }
        if !self.is_undamaged {
            return Err(RejectReason::Damaged);
        }
        if !self.durable_control.page_range().contains(&read.page.get()) {
            return Err(RejectReason::WrongPage);
        }
        // Images that replaced records contain no older versions of their pages.
        let read_floor = self.received_positions.read_floor.max(self.gc_lsn);
        if read.read_point < read_floor {
            return Err(RejectReason::BelowReadFloor { read_floor });
        }
        let scl = self.record_links.scl();
        if scl < read.read_point.min(read.pg_tail) && !self.bugs.has(InjectedBug::LaggingSegmentServesReads) {
            return Err(RejectReason::Behind { scl });
        }
        Ok(())
    }

    /// Whether a page read can be served while a recovery is still running (README, rule 28). The recovery has
    /// determined the protection group's last record. The page must not depend on any later record, because those may
    /// still be truncated.
    fn can_serve_read_during_recovery(&self, read: &ReadPage) -> bool {
        let ControlState { history, history_writer_epoch, has_caught_up_once: has_joined, .. } =
            &self.durable_control;
        let has_base = *history_writer_epoch == read.epochs.volume && history.epoch() > VolumeEpoch::ZERO;
        let linked =
            self.record_links.chain_lsn_runs_and_cpls().0.into_iter().map(|run| (run.first, run.last));
        let mut held = linked.chain(self.extents_above_scl().map(|(first, last, _)| (first, last)));
        let is_in_doubt = read.pg_tail < read.read_point
            && held.any(|(first, last)| last > read.pg_tail && first <= read.read_point)
            && !self.bugs.has(InjectedBug::EarlyReadSeesTruncatedRecords);
        has_base && *has_joined && !self.is_removed_from_group() && !is_in_doubt
    }

    /// Checks that every page of a range can be served.
    ///
    /// # Errors
    /// Same as [`SegmentCore::check_page_read`].
    pub fn check_range_read(&self, range: &ReadRange) -> Result<(), RejectReason> {
        let page = ReadRange::pages(range.first_page_request.page, range.page_mask)
            .last()
            .ok_or(RejectReason::WrongPage)?;
        self.check_page_read(&range.first_page_request)
            .and(self.check_page_read(&ReadPage { page, ..range.first_page_request }))
    }

    pub(super) fn on_fetch(&mut self, from: SenderId, fetch: FetchRecords) {
        let scl = self.record_links.scl();
        let admitted = self
            .check_recovery_epoch(fetch.volume_epoch)
            .and_then(
                |()| if self.is_removed_from_group() { Err(RejectReason::UnknownSegment) } else { Ok(()) },
            )
            .and_then(|()| if fetch.upto_lsn > scl { Err(RejectReason::Behind { scl }) } else { Ok(()) });
        match admitted {
            Err(reason) => self.reject(from, fetch.request, reason),
            Ok(()) => self.queue_output(SegmentOutput::ServeRecords {
                reply_to: from,
                requester: RecordRequester::Recovery(fetch.request),
                epochs: self.durable_control.epochs(),
                after_lsn: fetch.after_lsn,
                upto_lsn: fetch.upto_lsn,
                max_bytes: fetch.max_bytes,
            }),
        }
    }

    pub(super) fn on_gap_request(&mut self, from: SenderId, ask: GapRequest) {
        if let Some(notice) = self.removal_notice_for_peer(&ask) {
            return self.send(from, notice);
        }
        if let Err(reason) = self.check_epochs(ask.epochs) {
            return self.reject(from, RequestId::new(0), reason);
        }
        let upto_lsn = ask.gap_end.min(self.record_links.scl());
        if upto_lsn <= ask.scl {
            // There is nothing to send, and the requester gets no response.
            return;
        }
        self.queue_output(SegmentOutput::ServeRecords {
            reply_to: from,
            requester: RecordRequester::Peer(Address {
                pg: self.durable_control.address.pg,
                segment: ask.requesting_segment,
            }),
            epochs: self.durable_control.epochs(),
            after_lsn: ask.scl,
            upto_lsn,
            max_bytes: MAX_GAP_FILL_BYTES,
        });
    }

    /// The gossip request to send to a peer, if this segment may send one. It asks for the records in the gap above SCL
    /// if a gap is known, or else for any records above SCL. During a page transfer it asks only for the records that are
    /// known to be missing after the transfer. `CatchUp` decides when and where to send it.
    pub fn gap_request(&self, peer: Address) -> Option<GapRequest> {
        let epochs = self.durable_control.epochs();
        self.check_epochs(epochs).ok()?;
        let (scl, gap_end) = self.first_missing_records();
        if self.is_transfer_closing_gap() {
            let is_missing = gap_end.is_some() || scl < self.persisted_positions.pg_tail;
            if !is_missing || self.rejects_records_after_gap {
                return None;
            }
        }
        Some(GapRequest {
            to: peer,
            requesting_segment: self.durable_control.address.segment,
            epochs,
            scl,
            gap_end: gap_end.unwrap_or(Lsn::MAX),
        })
    }

    /// Returns the LSN after which the segment needs records, and the last LSN that it needs if it has later ones. It
    /// needs none of those that a page transfer replaces.
    pub(crate) fn first_missing_records(&self) -> (Lsn, Option<Lsn>) {
        match self.transfer_receiver.target().filter(|_| self.is_transfer_closing_gap()) {
            Some(target) => self.record_links.first_gap_above(target.pg_tail),
            None => (self.record_links.scl(), self.record_links.gap_end_lsn()),
        }
    }

    /// Whether the segment has records above SCL that wait for a gap to close.
    #[inline]
    pub fn has_gap(&self) -> bool {
        self.record_links.gap_end_lsn().is_some()
    }
}
