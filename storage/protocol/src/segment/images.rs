//! A segment's part in page transfers: which requests and pages it accepts, and how a commit advances its positions.
//!
//! The states and timers of a transfer are in `catch_up/`. `storage/protocol/CATCH_UP.md` describes the protocol.

use super::*;

use crate::catch_up::ImageProgress;
use crate::catch_up::receiver::{PagesAction, ReceivingSegment, TransferTarget};
use crate::history::TruncationHistory;
use crate::ids::SegmentId;
use crate::stored_page::{PageImages, StoredPage};
use redoubt_page::PageId;

impl SegmentCore {
    /// Offers a peer all pages with records above `above`, when the log no longer has the records that it requested.
    /// `epochs` are those under which its request was accepted (rule 7).
    pub fn offer_images(&mut self, to: Origin, peer: Address, epochs: Epochs, above: Lsn) {
        self.offer(to, peer.segment, epochs, FillSource::Peer, above);
    }

    fn offer(&mut self, to: Origin, from: SegmentId, epochs: Epochs, source: FillSource, above: Lsn) {
        let (at, pg_tail) = (self.persisted.vdl, self.persisted.pg_tail);
        // Pages as of an LSN that the peer has already passed would be of no use to it.
        if !self.clean
            || self.is_log_only()
            || self.links.scl() < pg_tail
            || pg_tail <= above
            || self.admit_fill(epochs, source).is_err()
        {
            return;
        }
        let Some(first_page) = PageId::try_new(self.durable.pages().start) else { return };
        let ask =
            ImageRequest { to: self.durable.address, from, epochs, source, at, pg_tail, above, first_page };
        self.serve_images(to, &ask);
    }

    fn serve_images(&mut self, to: Origin, ask: &ImageRequest) {
        let offer = Images {
            to: Address { pg: self.durable.address.pg, segment: ask.from },
            from: self.durable.address.segment,
            epochs: ask.epochs,
            source: ask.source,
            at: ask.at,
            pg_tail: ask.pg_tail,
            above: ask.above,
            first_page: ask.first_page,
            next_page: None,
            images: PageImages::Stored(Vec::new()),
        };
        self.queue(Output::ServeImages { to, offer });
    }

    /// Continues a transfer from the peer's position, or restarts it if page versions as old as the requested LSN may
    /// be gone.
    pub(super) fn on_image_request(&mut self, from: Origin, ask: &ImageRequest) {
        if let Err(reason) = self.admit_fill(ask.epochs, ask.source) {
            return self.reject(from, RequestId::new(0), reason);
        }
        // In an idle group, the requested LSN may be a later VDL than this segment has received.
        let needed = if ask.source == FillSource::Peer { ask.pg_tail } else { ask.at };
        let is_known = needed <= self.persisted.vdl && ask.pg_tail <= ask.at.min(self.links.scl());
        // The read floor does not matter: a page can be rebuilt as of this LSN as long as no image has passed it.
        let is_served = ask.at >= self.coalesced.max(self.collected);
        let is_here = ask.at > Lsn::ZERO && self.durable.pages().contains(&ask.first_page.get());
        if !self.clean || self.is_log_only() || !is_known || !is_served || !is_here {
            return self.offer(from, ask.from, ask.epochs, ask.source, ask.above);
        }
        self.serve_images(from, ask);
    }

    /// Handles page images that replace missing records.
    pub(super) fn on_images(&mut self, from: Origin, message: Images) {
        if let Err(reason) = self.admit_fill(message.epochs, message.source) {
            return self.reject(from, RequestId::new(0), reason);
        }
        let Some(images) =
            message.images.to_stored().filter(|images| self.are_images_valid(&message, images))
        else {
            return self.reject(from, RequestId::new(0), RejectReason::BadRecords);
        };
        if self.out_of_space {
            return self.reject(from, RequestId::new(0), RejectReason::OutOfSpace);
        }
        let own = self.receiving_segment();
        match self.receiver.on_pages(&own, from, &message) {
            PagesAction::Ignore => {}
            PagesAction::Acknowledge => self.send_ack(from),
            PagesAction::MarkTailStuck => self.mark_stuck(from),
            PagesAction::Request(request) => self.send(from, Message::ImageRequest(request)),
            PagesAction::RequestNext => self.request_next_images(),
            PagesAction::Stage { pages, is_last } => {
                let is_first = pages.start == own.pages.start;
                self.queue(Output::StageImages { is_first, pages, upto: message.pg_tail, images });
                if is_last {
                    self.commit_images(&own);
                }
                self.request_next_images();
                self.check_order();
            }
        }
    }

    fn receiving_segment(&self) -> ReceivingSegment {
        ReceivingSegment {
            address: self.durable.address,
            epochs: Epochs { volume: self.promised.volume_epoch, ..self.durable.epochs() },
            pages: self.durable.pages(),
            scl: self.links.scl(),
            coalesced: self.coalesced,
            is_tail: self.is_tail(),
            must_substitute: self.must_substitute(),
            bugs: self.bugs,
        }
    }

    /// Returns requests that invite the other full segments to join a transfer from a peer. They are returned once per
    /// transfer.
    pub(crate) fn image_invitations(&mut self) -> Vec<ImageRequest> {
        if !self.is_receiving() {
            return Vec::new();
        }
        let (own, membership) = (self.receiving_segment(), &self.durable.membership);
        let members = membership.members().iter().map(|member| member.segment);
        self.receiver.take_invitations(&own, members.filter(|peer| membership.is_full(*peer)))
    }

    /// Reports that the pages of the oldest `StageImages` request have been written to the staging area.
    pub(crate) fn on_images_staged(&mut self) {
        if self.receiver.on_staged() {
            self.request_next_images();
        }
    }

    fn request_next_images(&mut self) {
        let own = self.receiving_segment();
        for (origin, request) in self.receiver.take_requests(&own) {
            self.send(origin, Message::ImageRequest(request));
        }
    }

    /// Whether a page transfer to this segment is in progress.
    pub fn is_receiving(&self) -> bool {
        self.receiver.target().is_some()
    }

    /// The segments that are supplying pages for the incoming transfer and have no timed-out request.
    pub(crate) fn responsive_donors(&self) -> Vec<SegmentId> {
        self.receiver.responsive_donors()
    }

    /// The progress of the incoming page transfer, if any.
    pub fn image_progress(&self) -> Option<ImageProgress> {
        self.receiver.progress()
    }

    /// Whether the message and its images are valid, as a correct peer would send them.
    fn are_images_valid(&self, message: &Images, images: &[StoredPage]) -> bool {
        let pages = self.durable.pages();
        let end = message.next_page.map_or(pages.end, PageId::get);
        let in_range = pages.contains(&message.first_page.get()) && end <= pages.end;
        let are_inside = images.iter().all(|image| image.page.get() < end);
        // Also check a history that is still being flushed, so that LSNs which it truncates do not become the segment's
        // base.
        let histories = [&self.durable.history, &self.promised.history];
        let is_dead = |lsn| histories.iter().any(|h| h.is_truncated(lsn));
        let voided = is_dead(message.at) || is_dead(message.pg_tail) || message.at == Lsn::MAX;
        in_range && are_inside && !voided && message.pg_tail <= message.at
    }

    /// Whether the page images being committed include records that this history truncates. A correct peer never sends
    /// such images, because it only sends pages as of a durable LSN.
    pub(super) fn commits_truncated_records(&self, history: &TruncationHistory) -> bool {
        let target = self.receiver.committing_target();
        target.is_some_and(|target| history.is_truncated(target.pg_tail) || history.is_truncated(target.at))
    }

    /// Whether a batch lies above a gap that a page transfer is closing. Such a batch need not be stored, because it
    /// can be fetched from peers after the transfer.
    #[inline]
    pub(super) fn is_beyond_images(&self, batch: &RecordBatch) -> bool {
        let held = || if self.is_tail() { self.links.highest() } else { self.links.scl() };
        self.waits_for_images() && batch.summary().prev_pg_lsn() > held()
    }

    /// Whether a page transfer is in progress to close a gap in the segment's records. A tail segment may also receive
    /// pages without having a gap, when it temporarily replaces a full segment.
    #[inline]
    pub(super) fn waits_for_images(&self) -> bool {
        self.receiver.target().is_some_and(|target| !self.is_tail() || target.pg_tail > self.links.scl())
    }

    fn commit_images(&mut self, own: &ReceivingSegment) {
        let token = ControlToken::new(self.next_control_token);
        self.next_control_token += 1;
        let Some(TransferTarget { at, pg_tail }) = self.receiver.begin_commit(own, token) else { return };
        let point = RestorePoint {
            linked: pg_tail,
            persisted_vdl: self.persisted.vdl.max(at),
            pg_tail: if at >= self.persisted.vdl { pg_tail } else { self.persisted.pg_tail },
            read_floor: self.persisted.read_floor,
            coalesced: pg_tail,
            collected: pg_tail,
        };
        self.queue(Output::CommitImages { token, point });
    }

    /// Handles expiry of the page transfer's retry timer, and returns the requests to resend. If a recovery relays the
    /// pages, each request comes with that recovery's connection handle. Otherwise it goes directly to the donor
    /// segment.
    pub(crate) fn retry_image_requests(&mut self) -> Vec<(Option<Origin>, ImageRequest)> {
        self.receiver.on_timeout();
        let routed = |(origin, ask): (Origin, ImageRequest)| {
            ((ask.source == FillSource::Recovery).then_some(origin), ask)
        };
        let own = self.receiving_segment();
        self.receiver.take_requests(&own).into_iter().map(routed).collect()
    }

    /// Reports that there is no connection to a segment that supplies pages.
    pub(crate) fn on_source_gone(&mut self, source: SegmentId) {
        self.receiver.on_source_gone(source);
    }

    /// Abandons the transfer because received pages cannot be used or staged. A new transfer must start.
    pub(crate) fn abandon_images(&mut self) {
        self.receiver.abandon();
    }

    /// Reports that the pages and positions of a `CommitImages` have atomically become durable.
    pub(crate) fn on_images_committed(&mut self, token: ControlToken) {
        self.receiver.on_committed(token);
        self.apply_committed_images();
    }

    /// Advances the segment's LSNs after received pages were committed. It waits while a truncation history is being
    /// flushed, because that history was validated against the old LSNs.
    pub(super) fn apply_committed_images(&mut self) {
        let is_settled = self.promised.history == self.durable.history && self.health == Health::Running;
        if !is_settled {
            return;
        }
        let Some((done, sender)) = self.receiver.take_committed() else { return };
        for positions in [&mut self.received, &mut self.persisted] {
            if done.at > positions.vdl {
                positions.vdl = done.at;
                positions.pg_tail = done.pg_tail;
            }
        }
        self.links.jump_to(done.pg_tail, self.persisted.vdl);
        self.coalesced = self.coalesced.max(done.pg_tail);
        self.collected = self.collected.max(done.pg_tail);
        self.send_ack(sender);
        self.writer.into_iter().filter(|w| *w != sender).for_each(|w| self.send_ack(w));
        self.join_if_reached();
        self.check_order();
    }
}
