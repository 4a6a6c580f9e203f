//! A segment's part in page transfers: which requests and pages it accepts, and how committing the received pages
//! advances its LSNs.
//!
//! The states and timers of a transfer are in `catch_up/`. `storage/protocol/CATCH_UP.md` describes the protocol.

use super::*;

use crate::catch_up::receiver::{PageTransferAction, ReceivingSegment, TransferTarget};
use crate::catch_up::{PageTransferProgress, SavedTransfer};
use crate::history::TruncationHistory;
use crate::ids::SegmentId;
use redoubt_page::PageId;

impl SegmentCore {
    /// Offers to send a peer all pages that changed after the LSN `above`, because the log no longer has the records
    /// that the peer requested. `epochs` are those under which the peer's request was accepted
    /// (`storage/protocol/README.md`, rule 7).
    pub fn offer_page_images(&mut self, to: SenderId, peer: Address, epochs: Epochs, above: Lsn) {
        self.offer_page_transfer(to, peer.segment, epochs, GapFillSender::Peer, above);
    }

    fn offer_page_transfer(
        &mut self,
        to: SenderId,
        from: SegmentId,
        epochs: Epochs,
        source: GapFillSender,
        changed_after: Lsn,
    ) {
        let (read_point, pg_tail) = (self.persisted_positions.vdl, self.persisted_positions.pg_tail);
        // Pages as of an LSN that the peer has already passed would be of no use to it.
        if !self.is_undamaged
            || self.is_log_only()
            || self.record_links.scl() < pg_tail
            || pg_tail <= changed_after
            || self.check_gap_fill_epochs(epochs, source).is_err()
        {
            return;
        }
        let Some(first_page) = PageId::try_new(self.durable_control.page_range().start) else { return };
        let ask = ImageRequest {
            to: self.durable_control.address,
            from,
            epochs,
            source,
            read_point,
            pg_tail,
            changed_after_lsn: changed_after,
            first_page,
        };
        self.serve_images(to, &ask);
    }

    fn serve_images(&mut self, reply_to: SenderId, ask: &ImageRequest) {
        let response = TransferredPages {
            to: Address { pg: self.durable_control.address.pg, segment: ask.from },
            from: self.durable_control.address.segment,
            epochs: ask.epochs,
            source: ask.source,
            read_point: ask.read_point,
            last_group_record_lsn: ask.pg_tail,
            changed_after_lsn: ask.changed_after_lsn,
            first_page: ask.first_page,
            next_page: None,
            images: Vec::new(),
        };
        self.queue_output(SegmentOutput::ServeImages { reply_to, response });
    }

    /// Stops sending pages as of read points below the persisted VDL, because the stored pages may pass them. Transfers
    /// continue as of a later read point.
    pub fn stop_sending_old_pages(&mut self) {
        self.min_transfer_read_point = self.persisted_positions.vdl;
    }

    /// Handles a peer's request for page images. The transfer continues at the page that the peer asks for. The pages
    /// are as of a later read point than the requested one if this segment may no longer have such old versions.
    pub(super) fn on_image_request(&mut self, from: SenderId, ask: &ImageRequest) {
        if let Err(reason) = self.check_gap_fill_epochs(ask.epochs, ask.source) {
            return self.reject(from, RequestId::new(0), reason);
        }
        // In an idle group, the requested LSN may be a later VDL than this segment has received.
        let needed = if ask.source == GapFillSender::Peer { ask.pg_tail } else { ask.read_point };
        let is_known = needed <= self.persisted_positions.vdl
            && ask.pg_tail <= ask.read_point.min(self.record_links.scl());
        let is_here =
            ask.read_point > Lsn::ZERO && self.durable_control.page_range().contains(&ask.first_page.get());
        if !self.is_undamaged || self.is_log_only() || !is_known || !is_here {
            return self.offer_page_transfer(from, ask.from, ask.epochs, ask.source, ask.changed_after_lsn);
        }
        // The read floor does not matter: a page can be rebuilt as of this LSN as long as no image has passed it.
        if ask.read_point >= self.coalesced_lsn.max(self.gc_lsn).max(self.min_transfer_read_point) {
            return self.serve_images(from, ask);
        }
        let LogPositions { vdl: read_point, pg_tail, .. } = self.persisted_positions;
        if self.record_links.scl() >= pg_tail {
            self.serve_images(from, &ImageRequest { read_point, pg_tail, ..*ask });
        }
    }

    /// Handles page images that replace missing records.
    pub(super) fn on_images(&mut self, from: SenderId, message: TransferredPages) {
        if let Err(reason) = self.check_gap_fill_epochs(message.epochs, message.source) {
            return self.reject(from, RequestId::new(0), reason);
        }
        if !self.are_images_valid(&message) {
            return self.reject(from, RequestId::new(0), RejectReason::BadRecords);
        }
        if self.is_out_of_space {
            return self.reject(from, RequestId::new(0), RejectReason::OutOfSpace);
        }
        let own = self.receiving_segment_state();
        let is_offer = !own.is_tail_segment && !self.wants_saved_transfer();
        if is_offer && message.last_group_record_lsn > own.scl && !self.record_suppliers().is_empty() {
            return;
        }
        match self.transfer_receiver.on_pages(&own, from, &message) {
            PageTransferAction::Ignore => {}
            PageTransferAction::Acknowledge => self.send_ack(from),
            PageTransferAction::MarkTailStalled => self.mark_tail_stalled(from),
            PageTransferAction::RequestFirstPages(request) => self.send(from, Message::ImageRequest(request)),
            PageTransferAction::SendDuePageRequests => self.request_next_images(),
            PageTransferAction::Stage { pages, start, progress, is_last } => {
                let max_lsn = message.last_group_record_lsn;
                self.begin_supplier_search();
                // The segment can pass its pages on only as of a VDL that none of them exceeds.
                if message.source == GapFillSender::Peer
                    && message.read_point > progress.read_point.max(self.received_positions.vdl)
                {
                    self.received_positions.volume_epoch = message.epochs.volume;
                    self.receive_vdl(message.read_point, max_lsn);
                    self.persist_positions_only(from);
                }
                self.queue_output(SegmentOutput::StageImages(ReceivedPages {
                    start,
                    pages,
                    max_lsn,
                    images: message.images,
                    progress,
                }));
                if is_last {
                    self.begin_page_transfer_commit(&own);
                }
                self.request_next_images();
                self.assert_lsn_order();
            }
        }
    }

    fn receiving_segment_state(&self) -> ReceivingSegment {
        ReceivingSegment {
            address: self.durable_control.address,
            epochs: Epochs { volume: self.newest_control.volume_epoch, ..self.durable_control.epochs() },
            page_range: self.durable_control.page_range(),
            scl: self.record_links.scl(),
            coalesced_lsn: self.coalesced_lsn,
            is_tail_segment: self.needs_all_pages(),
            must_replace_full_segment: self.must_replace_full_segment(),
            bugs: self.bugs,
        }
    }

    /// While this segment is receiving pages from a peer, returns requests that ask the other full segments to supply
    /// some of those pages.
    pub(crate) fn take_requests_for_extra_donors(&mut self) -> Vec<ImageRequest> {
        if !self.is_receiving_pages() {
            return Vec::new();
        }
        let (own, membership) = (self.receiving_segment_state(), &self.durable_control.membership);
        let members = membership.members().iter().map(|member| member.segment);
        self.transfer_receiver
            .take_extra_donor_requests(&own, members.filter(|peer| membership.is_full_segment(*peer)))
    }

    /// Reports that the pages of the oldest `StageImages` request have been written to the staging area.
    pub(crate) fn on_images_staged(&mut self) {
        if self.transfer_receiver.on_pages_staged() {
            self.request_next_images();
        }
    }

    fn request_next_images(&mut self) {
        let own = self.receiving_segment_state();
        for (origin, request) in self.transfer_receiver.take_requests(&own) {
            self.send(origin, Message::ImageRequest(request));
        }
    }

    /// Sets the unfinished transfer whose pages and progress are durable. The next transfer resumes it if it can.
    pub fn set_saved_transfer(&mut self, saved: Option<SavedTransfer>) {
        self.transfer_receiver.set_saved_transfer(saved);
    }

    /// Whether the saved transfer is in progress, or may be resumed.
    pub fn wants_saved_transfer(&self) -> bool {
        self.is_receiving_pages()
            || self.transfer_receiver.resumable(&self.receiving_segment_state()).is_some()
    }

    /// Whether a page transfer to this segment is in progress.
    pub fn is_receiving_pages(&self) -> bool {
        self.transfer_receiver.target().is_some()
    }

    /// The peer segments that are sending pages to this segment in the current page transfer, except those with a
    /// timed-out request.
    pub(crate) fn responsive_donors(&self) -> Vec<SegmentId> {
        self.transfer_receiver.responsive_donors()
    }

    /// The progress of the incoming page transfer, if any.
    pub fn page_transfer_progress(&self) -> Option<PageTransferProgress> {
        self.transfer_receiver.progress()
    }

    /// Whether the message and its page images are valid, meaning that a correct peer could have sent them.
    fn are_images_valid(&self, message: &TransferredPages) -> bool {
        let pages = self.durable_control.page_range();
        let end = message.next_page.map_or(pages.end, PageId::get);
        let in_range = pages.contains(&message.first_page.get()) && end <= pages.end;
        let are_inside = message.images.iter().all(|image| image.page.get() < end);
        // Also check a history that is still being flushed, so that LSNs which it truncates do not become the segment's
        // base.
        let histories = [&self.durable_control.history, &self.newest_control.history];
        let is_dead = |lsn| histories.iter().any(|h| h.is_truncated(lsn));
        let voided = is_dead(message.read_point)
            || is_dead(message.last_group_record_lsn)
            || message.read_point == Lsn::MAX;
        in_range && are_inside && !voided && message.last_group_record_lsn <= message.read_point
    }

    /// Whether the page images being committed include records that this history truncates. A correct peer never sends
    /// such images, because it only sends pages as of a durable LSN.
    pub(super) fn is_committing_truncated_records(&self, history: &TruncationHistory) -> bool {
        let target = self.transfer_receiver.committing_target();
        target.is_some_and(|target| {
            history.is_truncated(target.pg_tail) || history.is_truncated(target.read_point)
        })
    }

    /// Whether a page transfer is in progress to close a gap in the segment's records. A tail segment may also receive
    /// pages without having a gap, when it temporarily replaces a full segment.
    #[inline]
    pub(crate) fn is_transfer_closing_gap(&self) -> bool {
        self.transfer_receiver
            .target()
            .is_some_and(|target| !self.needs_all_pages() || target.pg_tail > self.record_links.scl())
    }

    fn begin_page_transfer_commit(&mut self, own: &ReceivingSegment) {
        let token = ControlToken::new(self.next_control_token);
        self.next_control_token += 1;
        let Some(TransferTarget { read_point, pg_tail }) = self.transfer_receiver.begin_commit(own, token)
        else {
            return;
        };
        let start_lsns = SegmentStartLsns {
            complete_lsn: pg_tail,
            persisted_vdl: self.persisted_positions.vdl.max(read_point),
            pg_tail: if read_point >= self.persisted_positions.vdl {
                pg_tail
            } else {
                self.persisted_positions.pg_tail
            },
            read_floor: self.persisted_positions.read_floor,
            coalesced_lsn: pg_tail,
            gc_lsn: pg_tail,
        };
        self.queue_output(SegmentOutput::CommitImages { token, start_lsns });
    }

    /// Handles expiry of the page transfer's retry timer, and returns the requests to resend. A request goes directly
    /// to the segment that supplies the pages, unless a recovery relays them. In that case it is paired with the
    /// recovery's connection ID.
    pub(crate) fn retry_image_requests(&mut self) -> Vec<(Option<SenderId>, ImageRequest)> {
        self.transfer_receiver.on_timeout();
        let routed = |(origin, ask): (SenderId, ImageRequest)| {
            ((ask.source == GapFillSender::Recovery).then_some(origin), ask)
        };
        let own = self.receiving_segment_state();
        self.transfer_receiver.take_requests(&own).into_iter().map(routed).collect()
    }

    /// Reports that there is no connection to a segment that supplies pages for the incoming transfer.
    pub(crate) fn on_donor_disconnected(&mut self, source: SegmentId) {
        self.transfer_receiver.on_donor_disconnected(source);
    }

    /// Abandons the transfer because received pages cannot be used or staged. A new transfer must start.
    pub(crate) fn abandon_page_transfer(&mut self) {
        self.transfer_receiver.abandon();
    }

    /// Reports that a `CommitImages` output has completed: the received pages and the segment's new LSNs have become
    /// durable atomically.
    pub(crate) fn on_images_committed(&mut self, token: ControlToken) {
        self.transfer_receiver.on_committed(token);
        self.apply_committed_images();
    }

    /// Advances the segment's LSNs once the pages received from a peer are committed. This is postponed while a
    /// truncation history is being flushed, because that history was validated against the old LSNs.
    pub(super) fn apply_committed_images(&mut self) {
        let is_settled =
            self.newest_control.history == self.durable_control.history && self.health == LogHealth::Running;
        if !is_settled {
            return;
        }
        let Some((done, sender)) = self.transfer_receiver.take_committed_transfer() else { return };
        for positions in [&mut self.received_positions, &mut self.persisted_positions] {
            if done.read_point > positions.vdl {
                positions.vdl = done.read_point;
                positions.pg_tail = done.pg_tail;
            }
        }
        self.record_links.advance_scl_after_page_transfer(done.pg_tail, self.persisted_positions.vdl);
        self.coalesced_lsn = self.coalesced_lsn.max(done.pg_tail);
        self.gc_lsn = self.gc_lsn.max(done.pg_tail);
        self.send_ack(sender);
        self.writer_connection.into_iter().filter(|w| *w != sender).for_each(|w| self.send_ack(w));
        self.join_if_caught_up();
        self.assert_lsn_order();
    }
}
