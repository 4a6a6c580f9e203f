//! The receiver's side of a page transfer.
//!
//! Each segment has its own [`TransferReceiver`], because the segment must see the transfer's current state whenever it
//! handles an append or a truncation history. The segment validates the messages, and `CatchUp` owns the timer.

use alloc::vec::Vec;
use core::ops::Range;
use redoubt_page::{Lsn, PageId};

use super::SavedTransfer;
use super::sources::{DonorRange, DonorRanges, DonorTimeoutLimit, page_count};
use crate::ids::{ControlToken, SegmentId, SenderId};
use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::message::{Address, Epochs, GapFillSender, ImageRequest, TransferredPages};
use crate::segment::TransferStart;

/// The maximum number of received messages whose pages may be waiting to be written to the staging area. At this limit,
/// no more pages are requested.
const MAX_UNSTAGED_MESSAGES: u32 = 4;

/// The full segments that are not donors are invited again after this many expiries of the retry timer, because one that
/// was abandoned may be back.
const TIMEOUTS_BETWEEN_INVITATIONS: u32 = 8;

/// The progress of a page transfer to a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageTransferProgress {
    /// The first of the peer segments that send the pages in this transfer.
    pub first_donor: SegmentId,
    /// The VDL as of which the transfer began.
    pub read_point: Lsn,
    /// The lowest page that has not arrived, or `None` once all have arrived and are being committed.
    pub next_page: Option<PageId>,
}

/// The state of the receiving segment that the transfer logic needs.
pub(crate) struct ReceivingSegment {
    pub(crate) address: Address,
    /// The epochs to send with requests.
    pub(crate) epochs: Epochs,
    pub(crate) page_range: Range<u64>,
    pub(crate) scl: Lsn,
    pub(crate) coalesced_lsn: Lsn,
    pub(crate) is_tail_segment: bool,
    pub(crate) must_replace_full_segment: bool,
    pub(crate) bugs: BugInjection,
}

/// What a lagging segment does with a message in which a peer offers or sends page images.
pub(crate) enum PageTransferAction {
    Ignore,
    /// Send an acknowledgement to the peer that offered to transfer its page images. This segment already has every
    /// record that those images include, but the peer may not know that.
    Acknowledge,
    /// Record that this tail (log-only) segment cannot catch up, because its peers no longer have the records that it
    /// lacks.
    MarkTailStalled,
    /// Accept a peer's offer to send pages, but request the first message again. This time, ask for all pages that
    /// changed after the LSN up to which this segment has coalesced its records.
    RequestFirstPages(ImageRequest),
    /// Send the page requests that are due, because the received message may have changed the set of donors (segments
    /// that supply pages).
    SendDuePageRequests,
    /// Write the received pages in this range to the page store, without making them visible. If they are the
    /// transfer's last pages, commit the transfer.
    Stage {
        pages: Range<u64>,
        start: Option<TransferStart>,
        progress: SavedTransfer,
        is_last: bool,
    },
}

/// A position as of which pages are sent. When a transfer completes, the segment reaches the position of its first
/// message. Later messages may be as of later positions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransferTarget {
    /// The VDL as of which the pages are sent.
    pub(crate) read_point: Lsn,
    /// The LSN of the protection group's last record at or below `read_point`.
    pub(crate) pg_tail: Lsn,
}

impl TransferTarget {
    fn from_message(message: &TransferredPages) -> Self {
        Self { read_point: message.read_point, pg_tail: message.last_group_record_lsn }
    }
}

/// A segment's incoming page transfer, if there is one.
#[derive(Debug, Default)]
pub(crate) struct TransferReceiver {
    transfer: Option<IncomingTransfer>,
    /// The unfinished transfer whose pages and progress are durable.
    saved: Option<SavedTransfer>,
    retry_limit: DonorTimeoutLimit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReceiverState {
    /// The segment has accepted a peer's offer to send pages, but none have arrived yet.
    Requesting,
    /// Pages are arriving from peers and being written to the page store, but are not committed yet.
    Receiving,
    /// All pages have arrived and are being committed.
    Committing(ControlToken),
    /// The received pages are durable. The segment's LSNs advance to include them as soon as no truncation history is
    /// being flushed.
    Committed,
}

#[derive(Debug)]
struct IncomingTransfer {
    state: ReceiverState,
    target: TransferTarget,
    /// The transfer includes only the pages that have a record above this LSN.
    changed_after_lsn: Lsn,
    fill_source: GapFillSender,
    donors: DonorRanges,
    has_invited_donors: bool,
    /// How the transfer begins, until its first pages have arrived.
    start: Option<TransferStart>,
    /// How often the retry timer must expire before the peers that are not donors are invited again.
    timeouts_until_invitation: u32,
    /// The connection on which the most recent pages arrived. The result of the page transfer is acknowledged on it.
    sender: SenderId,
    /// The number of received messages whose pages have not been written to the page store yet.
    unstaged_message_count: u32,
    /// The total size, in pages, of the page ranges received so far. It is counted separately from the ranges assigned
    /// to the sending peers, as a cross-check.
    covered_page_count: u64,
}

impl TransferReceiver {
    pub(crate) fn target(&self) -> Option<TransferTarget> {
        self.transfer.as_ref().map(|transfer| transfer.target)
    }

    pub(crate) fn set_saved_transfer(&mut self, saved: Option<SavedTransfer>) {
        self.saved = saved;
    }

    /// Returns the saved transfer, if finishing it would advance the segment.
    pub(crate) fn resumable(&self, own: &ReceivingSegment) -> Option<&SavedTransfer> {
        self.saved.as_ref().filter(|saved| saved.is_resumable(own))
    }

    /// The log position to which the incoming page transfer brings the segment. `None` unless the transfer is being
    /// committed, and so can no longer be abandoned.
    pub(crate) fn committing_target(&self) -> Option<TransferTarget> {
        self.transfer
            .as_ref()
            .filter(|transfer| !transfer.expects_more_pages())
            .map(|transfer| transfer.target)
    }

    pub(crate) fn progress(&self) -> Option<PageTransferProgress> {
        let IncomingTransfer { donors, target, .. } = self.transfer.as_ref()?;
        let next_page = donors.missing_pages().first().and_then(|pages| PageId::try_new(pages.start));
        Some(PageTransferProgress {
            first_donor: donors.donors().first()?.segment,
            read_point: target.read_point,
            next_page,
        })
    }

    /// Returns the peer segments that are sending pages for the unfinished transfer, except those for which a request
    /// has timed out.
    pub(crate) fn responsive_donors(&self) -> Vec<SegmentId> {
        let Some(transfer) = self.transfer.as_ref().filter(|t| t.expects_more_pages()) else {
            return Vec::new();
        };
        let sources = transfer.donors.donors().iter();
        sources.filter(|source| source.timeout_count == 0).map(|source| source.segment).collect()
    }

    /// Handles a message with pages that the segment has validated.
    pub(crate) fn on_pages(
        &mut self,
        own: &ReceivingSegment,
        from: SenderId,
        message: &TransferredPages,
    ) -> PageTransferAction {
        let is_first = message.first_page.get() == own.page_range.start;
        // A first message that starts at SCL is an unsolicited offer, not a response to a page request.
        if !is_first
            || !own.is_tail_segment
                && message.changed_after_lsn <= own.coalesced_lsn
                && message.changed_after_lsn < own.scl
        {
            self.retry_limit.on_response(message.from);
        }
        if own.bugs.has(InjectedBug::TransferNeedsItsPin) {
            self.saved = None;
            self.transfer.take_if(|transfer| {
                transfer.expects_more_pages() && message.read_point > transfer.target.read_point
            });
        }
        if is_first && self.handle_additional_offer(from, message) {
            return PageTransferAction::SendDuePageRequests;
        }
        if !self.transfer.as_ref().is_some_and(|transfer| transfer.matches_message(message)) {
            if !is_first || !self.should_accept_offer(own, message) {
                return match own.is_tail_segment {
                    _ if message.last_group_record_lsn <= own.scl => PageTransferAction::Acknowledge,
                    true => PageTransferAction::MarkTailStalled,
                    false => PageTransferAction::Ignore,
                };
            }
            let saved =
                self.resumable(own).filter(|saved| saved.pg_tail <= message.last_group_record_lsn).cloned();
            let transfer = self.transfer.insert(IncomingTransfer::new(message, from, own.page_range.clone()));
            if let Some(saved) = saved {
                transfer.resume(own, saved);
                return PageTransferAction::SendDuePageRequests;
            }
            // An offer omits the pages without a record above SCL. But the commit releases the log, which has the only
            // local copy of the records that are not coalesced, so the transfer must include those pages too.
            if message.changed_after_lsn > own.coalesced_lsn
                && !own.bugs.has(InjectedBug::TransferOmitsUncoalescedPages)
            {
                transfer.changed_after_lsn = own.coalesced_lsn;
                let request =
                    transfer.build_request(own, message.from, transfer.target, own.page_range.start);
                return request.map_or(PageTransferAction::Ignore, PageTransferAction::RequestFirstPages);
            }
        }
        let open = self.transfer.as_mut().filter(|transfer| transfer.expects_more_pages());
        open.map_or(PageTransferAction::Ignore, |transfer| transfer.accept(own, from, message))
    }

    /// Handles the first message of another page transfer, when it arrives while this segment is already receiving
    /// pages from several peers. Returns whether the transfer in progress continues.
    ///
    /// An offer from a new peer shows that the peer has all records up to the transfer's target LSN, so it can become a
    /// donor. An offer from a current donor means that this donor cannot serve the position that it was asked for.
    fn handle_additional_offer(&mut self, from: SenderId, offer: &TransferredPages) -> bool {
        let retry_limit = self.retry_limit;
        let is_shared = |t: &&mut IncomingTransfer| {
            t.has_invited_donors
                && t.fill_source == offer.source
                && !t.donors.are_all_unresponsive(retry_limit)
        };
        let Some(transfer) = self.transfer.as_mut().filter(is_shared) else { return false };
        let has_target = offer.last_group_record_lsn >= transfer.target.pg_tail;
        let IncomingTransfer { donors, changed_after_lsn, .. } = transfer;
        match donors.contains(offer.from) {
            false if has_target => donors.add(offer.from, from, TransferTarget::from_message(offer)),
            true if donors.donors().len() == 1 => return false,
            true if offer.changed_after_lsn == *changed_after_lsn && has_target => return false,
            true if offer.changed_after_lsn == *changed_after_lsn => donors.remove(offer.from),
            _ => {}
        }
        true
    }

    /// Whether to accept a peer's offer to transfer page images. The pages must be ahead of this segment. A transfer in
    /// progress is replaced only if the offer is for a later LSN, or all peers sending for that transfer are
    /// unresponsive.
    fn should_accept_offer(&self, own: &ReceivingSegment, offer: &TransferredPages) -> bool {
        let is_better = self.transfer.as_ref().is_none_or(|transfer| {
            let is_later =
                offer.read_point > transfer.target.read_point && offer.changed_after_lsn <= own.coalesced_lsn;
            transfer.expects_more_pages()
                && (is_later || transfer.donors.are_all_unresponsive(self.retry_limit))
        });
        if own.is_tail_segment {
            // A tail segment needs all pages. It cannot build on its own images, which it may trim at any time.
            return own.must_replace_full_segment
                && offer.changed_after_lsn == Lsn::ZERO
                && offer.last_group_record_lsn > own.coalesced_lsn
                && is_better;
        }
        offer.changed_after_lsn <= own.scl && offer.last_group_record_lsn > own.scl && is_better
    }

    /// Returns the page requests that are due. Each is paired with the ID of the connection on which the segment that
    /// it asks last sent a message.
    pub(crate) fn take_requests(&mut self, own: &ReceivingSegment) -> Vec<(SenderId, ImageRequest)> {
        let Some(transfer) = self.transfer.as_mut().filter(|t| t.can_request_more()) else {
            return Vec::new();
        };
        let due = transfer.donors.take_due_donors();
        // Limit retries of the first message: a donor serves every one, which would fill a slow link (README, rule 30).
        let may_ask =
            |source: &&DonorRange| source.pages.start > own.page_range.start || source.timeout_count <= 1;
        let request = |source: &DonorRange| {
            let request = transfer.build_request(own, source.segment, source.position, source.pages.start)?;
            Some((source.connection, request))
        };
        due.iter().filter(may_ask).filter_map(request).collect()
    }

    /// Returns requests that ask more peers to help with the incoming page transfer, each by supplying some of the
    /// pages. They are returned after the first message, and then at long intervals.
    pub(crate) fn take_extra_donor_requests(
        &mut self,
        own: &ReceivingSegment,
        full_segments: impl Iterator<Item = SegmentId>,
    ) -> Vec<ImageRequest> {
        // The first message starts the staging, so no other message may overtake it.
        let is_due = |t: &&mut IncomingTransfer| {
            t.state == ReceiverState::Receiving
                && t.timeouts_until_invitation == 0
                && t.fill_source == GapFillSender::Peer
        };
        let Some(transfer) = self.transfer.as_mut().filter(is_due) else { return Vec::new() };
        transfer.has_invited_donors = true;
        transfer.timeouts_until_invitation = TIMEOUTS_BETWEEN_INVITATIONS;
        let any_position = TransferTarget { read_point: Lsn::ZERO, pg_tail: Lsn::ZERO };
        full_segments
            .filter(|peer| *peer != own.address.segment && !transfer.donors.contains(*peer))
            .filter_map(|peer| transfer.build_request(own, peer, any_position, 0))
            .collect()
    }

    /// Handles expiry of the retry timer: all outstanding requests become due again, and an unresponsive donor is
    /// abandoned.
    pub(crate) fn on_timeout(&mut self) {
        if let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.can_request_more()) {
            transfer.donors.on_timeout(&mut self.retry_limit);
            // A transfer that no donor answers must be able to end.
            if transfer.donors.donors().iter().any(|donor| donor.timeout_count <= 1) {
                transfer.timeouts_until_invitation = transfer.timeouts_until_invitation.saturating_sub(1);
            }
        }
        self.transfer.take_if(|transfer| transfer.donors.donors().is_empty());
    }

    /// Handles the loss of the connection to a donor (a segment that supplies pages). The other donors take over its
    /// page range, or else the transfer ends.
    pub(crate) fn on_donor_disconnected(&mut self, source: SegmentId) {
        if let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.expects_more_pages()) {
            transfer.donors.remove(source);
        }
        self.transfer.take_if(|transfer| transfer.donors.donors().is_empty());
    }

    /// Notes that the pages of the oldest received message have been written to the staging area. Returns whether the
    /// transfer was waiting for that.
    pub(crate) fn on_pages_staged(&mut self) -> bool {
        let Some(transfer) = self.transfer.as_mut().filter(|t| t.unstaged_message_count > 0) else {
            return false;
        };
        transfer.unstaged_message_count -= 1;
        true
    }

    /// Starts committing a page transfer after its last pages have arrived.
    ///
    /// # Panics
    /// Panics if some page would still lack records up to the LSN that the segment reports after the commit.
    pub(crate) fn begin_commit(
        &mut self,
        own: &ReceivingSegment,
        token: ControlToken,
    ) -> Option<TransferTarget> {
        let transfer = self.transfer.as_mut()?;
        // Skip the assertion for these injected bugs, so that the simulator must detect them from the pages that it
        // reads.
        let bugs = [
            InjectedBug::TransferOmitsUncoalescedPages,
            InjectedBug::TransferCommittedEarly,
            InjectedBug::TransferCommittedAfterOneRange,
        ];
        if !bugs.into_iter().any(|bug| own.bugs.has(bug)) {
            transfer.assert_complete(own);
        }
        transfer.state = ReceiverState::Committing(token);
        Some(transfer.target)
    }

    pub(crate) fn on_committed(&mut self, token: ControlToken) {
        if let Some(transfer) = self.transfer.as_mut().filter(|t| t.state == ReceiverState::Committing(token))
        {
            transfer.state = ReceiverState::Committed;
        }
    }

    /// Ends a page transfer once the received pages are durably committed. Returns the log position that the pages are
    /// current to, and the connection to send the acknowledgement to.
    pub(crate) fn take_committed_transfer(&mut self) -> Option<(TransferTarget, SenderId)> {
        let done = self.transfer.take_if(|transfer| transfer.state == ReceiverState::Committed)?;
        self.retry_limit = DonorTimeoutLimit::default();
        Some((done.target, done.sender))
    }

    pub(crate) fn abandon(&mut self) {
        self.transfer = None;
    }

    /// Notes that this tail (log-only) segment has dropped its records up to `upto`. Ends an unfinished incoming page
    /// transfer if its pages are no newer than that LSN.
    pub(crate) fn on_records_trimmed(&mut self, upto: Lsn) {
        self.transfer.take_if(|transfer| transfer.expects_more_pages() && transfer.target.pg_tail <= upto);
    }

    /// Notes that the segment's page images are now valid only up to the lower LSN `coalesced`. Ends an incoming page
    /// transfer that may skip pages changed since that LSN, because it would leave them outdated.
    pub(crate) fn on_coalesced_lsn_lowered(&mut self, coalesced: Lsn) {
        self.transfer
            .take_if(|transfer| transfer.expects_more_pages() && transfer.changed_after_lsn > coalesced);
    }
}

impl IncomingTransfer {
    fn new(offer: &TransferredPages, from: SenderId, pages: Range<u64>) -> Self {
        let target = TransferTarget::from_message(offer);
        Self {
            state: ReceiverState::Requesting,
            target,
            changed_after_lsn: offer.changed_after_lsn,
            fill_source: offer.source,
            donors: DonorRanges::new(offer.from, from, target, pages),
            has_invited_donors: false,
            start: Some(TransferStart::New),
            timeouts_until_invitation: 0,
            sender: from,
            unstaged_message_count: 0,
            covered_page_count: 0,
        }
    }

    /// Turns a transfer that has just begun into the continuation of a saved one.
    fn resume(&mut self, own: &ReceivingSegment, saved: SavedTransfer) {
        if !own.bugs.has(InjectedBug::ResumedTransferEndsTooLate) {
            self.target = TransferTarget { read_point: saved.read_point, pg_tail: saved.pg_tail };
        }
        self.changed_after_lsn = saved.changed_after_lsn;
        self.donors.restrict_to(&saved.missing_pages);
        self.covered_page_count =
            page_count(&own.page_range) - saved.missing_pages.iter().map(page_count).sum::<u64>();
        self.start = Some(TransferStart::Resumed(saved));
    }

    /// Whether more pages are expected.
    fn expects_more_pages(&self) -> bool {
        matches!(self.state, ReceiverState::Requesting | ReceiverState::Receiving)
    }

    fn can_request_more(&self) -> bool {
        self.expects_more_pages() && self.unstaged_message_count < MAX_UNSTAGED_MESSAGES
    }

    /// Whether a message belongs to this transfer. Its pages may be newer than the target, but never older.
    fn matches_message(&self, message: &TransferredPages) -> bool {
        self.donors.contains(message.from)
            && message.source == self.fill_source
            && message.changed_after_lsn == self.changed_after_lsn
            && message.last_group_record_lsn >= self.target.pg_tail
    }

    fn accept(
        &mut self,
        own: &ReceivingSegment,
        from: SenderId,
        message: &TransferredPages,
    ) -> PageTransferAction {
        let sent = message.first_page.get()..message.next_page.map_or(own.page_range.end, PageId::get);
        let is_offer = sent.start == own.page_range.start;
        let is_later = self.donors.advance_position(message.from, TransferTarget::from_message(message));
        let Some(pages) = self.donors.on_pages(message.from, from, sent) else {
            // A donor of release 0.6.0 responds with an offer when it no longer has the requested position.
            if is_offer && is_later {
                self.donors.repeat_request(message.from);
                return PageTransferAction::SendDuePageRequests;
            }
            // Any other message that was not expected is a duplicate.
            return PageTransferAction::Ignore;
        };
        self.unstaged_message_count += 1;
        self.sender = from;
        self.covered_page_count += pages.end - pages.start;
        if self.covered_page_count > 0 {
            self.state = ReceiverState::Receiving;
        }
        let progress = SavedTransfer {
            read_point: self.target.read_point,
            pg_tail: self.target.pg_tail,
            changed_after_lsn: self.changed_after_lsn,
            missing_pages: self.donors.missing_pages(),
        };
        let is_last = progress.missing_pages.is_empty()
            || own.bugs.has(InjectedBug::TransferCommittedEarly)
            || own.bugs.has(InjectedBug::TransferCommittedAfterOneRange) && message.next_page.is_none();
        PageTransferAction::Stage { pages, start: self.start.take(), progress, is_last }
    }

    fn build_request(
        &self,
        own: &ReceivingSegment,
        donor: SegmentId,
        position: TransferTarget,
        first_page: u64,
    ) -> Option<ImageRequest> {
        Some(ImageRequest {
            to: Address { segment: donor, ..own.address },
            from: own.address.segment,
            epochs: own.epochs,
            source: self.fill_source,
            read_point: position.read_point,
            pg_tail: position.pg_tail,
            changed_after_lsn: self.changed_after_lsn,
            first_page: PageId::try_new(first_page)?,
        })
    }

    /// Asserts that the page transfer is complete. The received messages must cover every page number. For each page
    /// that the sender omitted, the segment's own image must already be up to date.
    fn assert_complete(&self, own: &ReceivingSegment) {
        let (address, count) = (own.address, own.page_range.end - own.page_range.start);
        assert_eq!(
            self.covered_page_count, count,
            "the transfer to {address:?} does not cover each page once"
        );
        assert!(
            self.changed_after_lsn <= own.coalesced_lsn,
            "the transfer to {address:?} leaves out changes up to {}, but the images end at {}",
            self.changed_after_lsn,
            own.coalesced_lsn
        );
    }
}

#[cfg(test)]
mod tests {
    use redoubt_page::{MembershipEpoch, PgId, VolumeEpoch};

    use super::*;

    /// Test helper: commits a page transfer to a segment that has 100 pages, and whose page images include the records
    /// up to LSN 5.
    fn commit_transfer(above: u64, next_page: Option<u64>) {
        let own = ReceivingSegment {
            address: Address { pg: PgId::new(0), segment: SegmentId::new(1) },
            epochs: Epochs { volume: VolumeEpoch::new(1), membership: MembershipEpoch::new(1) },
            page_range: 0..100,
            scl: Lsn::new(9),
            coalesced_lsn: Lsn::new(5),
            is_tail_segment: false,
            must_replace_full_segment: false,
            bugs: BugInjection::default(),
        };
        let message = TransferredPages {
            to: own.address,
            from: SegmentId::new(2),
            epochs: own.epochs,
            source: GapFillSender::Peer,
            read_point: Lsn::new(40),
            last_group_record_lsn: Lsn::new(30),
            changed_after_lsn: Lsn::new(above),
            first_page: PageId::new(0),
            next_page: next_page.map(PageId::new),
            images: Vec::new(),
        };
        let mut transfer = IncomingTransfer::new(&message, SenderId::new(1), 0..100);
        transfer.accept(&own, SenderId::new(1), &message);
        TransferReceiver { transfer: Some(transfer), ..TransferReceiver::default() }
            .begin_commit(&own, ControlToken::new(1));
    }

    #[test]
    fn only_a_complete_transfer_is_committed() {
        // Each case has the `changed_after_lsn` LSN, where the only message ends, and whether the transfer is complete.
        for (above, next_page, is_complete) in
            [(0, None, true), (5, None, true), (6, None, false), (5, Some(99), false)]
        {
            let committed = std::panic::catch_unwind(|| commit_transfer(above, next_page));
            assert_eq!(committed.is_ok(), is_complete, "{above} {next_page:?}");
        }
    }
}
