//! The sending side of a page transfer (the donor). It sends each receiver one message at a time. The donor keeps the pages
//! readable as of the last message's read point, until the receiver stops asking or the shard needs the space.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use redoubt_page::{Lsn, PageId, PgId};

use super::{CatchUpAction, RETRY_INTERVAL_MS};
use crate::backoff::Backoff;
use crate::ids::{SegmentId, SenderId};
use crate::message::{Address, TransferredPages};

/// An outgoing transfer ends when its receiver has sent no request for this long. That is long enough to survive one
/// lost request.
const TRANSFER_TIMEOUT_MS: u64 = 3 * RETRY_INTERVAL_MS;

/// A request that is repeated sooner than this gets no second response. The receiver's timer expires at fixed intervals,
/// and then repeats even the requests that it has just sent.
const MIN_RESEND_DELAY_MS: u64 = RETRY_INTERVAL_MS - super::CATCH_UP_TICK_MS;

/// Identifies a page transfer from one segment to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransferId {
    pg: PgId,
    donor: SegmentId,
    receiver: SegmentId,
}

impl TransferId {
    /// The transfer that a message belongs to.
    pub fn from_message(message: &TransferredPages) -> Self {
        Self { pg: message.to.pg, donor: message.from, receiver: message.to.segment }
    }
}

/// The outgoing page transfers of a shard.
#[derive(Debug, Default)]
pub(super) struct OutgoingTransfers {
    transfers: BTreeMap<TransferId, OutgoingTransfer>,
}

#[derive(Debug)]
enum DonorState {
    /// The segment that supplies the pages is waiting for the receiving segment's next request.
    AwaitingRequest,
    /// The sending segment (the donor) is reading the requested pages as of `at`. Further requests are dropped, because
    /// the response being prepared answers them too.
    Reading { at: Lsn, to: SenderId, first_page: PageId },
    /// The donor has sent a message, and is prefetching the pages for the next message as of `at`. The newest request
    /// that arrives meanwhile is served once the prefetch is done.
    ReadingAhead { at: Lsn, queued: Option<(SenderId, TransferredPages)> },
}

#[derive(Debug)]
struct OutgoingTransfer {
    state: DonorState,
    /// The connection on which the last request arrived.
    receiver: SenderId,
    /// The LSN as of which the receiving segment has most recently requested the pages.
    read_point: Lsn,
    /// Whether `read_point` is pinned between two requests.
    is_pinned: bool,
    changed_after_lsn: Lsn,
    expires_at_ms: u64,
    /// The first page that the receiving peer requested in this transfer.
    first_page: PageId,
    /// The recipient of this transfer's most recent message, and the first page in that message.
    last_recipient_and_page: Option<(SenderId, PageId)>,
    /// The backoff for resending the last message of pages, which may still be in flight. It grows each time the
    /// receiving segment repeats its request (README, rule 30).
    resend_backoff: Backoff,
    /// When the last request that was served has arrived.
    served_at_ms: u64,
}

impl OutgoingTransfers {
    pub(super) fn has_pins(&self) -> bool {
        self.transfers.values().any(|donation| donation.pinned_lsn() < Lsn::MAX)
    }

    /// Releases all pins, each as soon as no pages are being read for it.
    pub(super) fn release_pins(&mut self, actions: &mut Vec<CatchUpAction>) {
        for (id, donation) in &mut self.transfers {
            if core::mem::take(&mut donation.is_pinned)
                && matches!(donation.state, DonorState::AwaitingRequest)
            {
                actions.extend([CatchUpAction::DropReadAhead(*id), CatchUpAction::WakeBackgroundWorker]);
            }
        }
    }

    /// Returns the protection group of each transfer.
    pub(super) fn groups(&self) -> impl Iterator<Item = PgId> {
        self.transfers.keys().map(|id| id.pg)
    }

    pub(super) fn receivers(&self) -> impl Iterator<Item = SenderId> {
        self.transfers.values().map(|donation| donation.receiver)
    }

    pub(super) fn changed_after_lsn(&self, donor: SegmentId, receiver: Address) -> Option<Lsn> {
        let id = TransferId { pg: receiver.pg, donor, receiver: receiver.segment };
        self.transfers.get(&id).map(|donation| donation.changed_after_lsn)
    }

    pub(super) fn min_transfer_lsn(&self, pg: PgId) -> Option<Lsn> {
        let pins =
            self.transfers.iter().filter(|(id, _)| id.pg == pg).map(|(_, donation)| donation.pinned_lsn());
        pins.min().filter(|pin| *pin < Lsn::MAX)
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.transfers.values().filter_map(OutgoingTransfer::deadline).min()
    }

    pub(super) fn on_request(
        &mut self,
        now_ms: u64,
        to: SenderId,
        request: TransferredPages,
        actions: &mut Vec<CatchUpAction>,
    ) {
        let donation = self
            .transfers
            .entry(TransferId::from_message(&request))
            .or_insert(OutgoingTransfer::new(to, &request));
        let pin = donation.pinned_lsn();
        // A later read point alone starts no new transfer, so a repeated request is still recognised.
        if donation.changed_after_lsn != request.changed_after_lsn {
            let state = core::mem::replace(&mut donation.state, DonorState::AwaitingRequest);
            *donation = OutgoingTransfer { state, ..OutgoingTransfer::new(to, &request) };
        }
        donation.read_point = request.read_point;
        donation.receiver = to;
        donation.is_pinned = true;
        donation.first_page = donation.first_page.min(request.first_page);
        donation.expires_at_ms = now_ms + TRANSFER_TIMEOUT_MS;
        if donation.should_serve(now_ms, to, request.first_page) {
            donation.served_at_ms = now_ms;
            match &mut donation.state {
                DonorState::AwaitingRequest => donation.serve(to, request, actions),
                DonorState::Reading { .. } => {}
                DonorState::ReadingAhead { queued, .. } => *queued = Some((to, request)),
            }
        }
        if donation.pinned_lsn() > pin {
            actions.push(CatchUpAction::WakeBackgroundWorker);
        }
    }

    /// Restarts the timeout of a page transfer between two segments of this shard. Has no effect if `donor`, the
    /// segment that sends the pages, is in another shard.
    pub(super) fn renew_timeout(&mut self, now_ms: u64, donor: SegmentId, receiver: Address) {
        let id = TransferId { pg: receiver.pg, donor, receiver: receiver.segment };
        if let Some(donation) = self.transfers.get_mut(&id) {
            donation.expires_at_ms = now_ms + TRANSFER_TIMEOUT_MS;
        }
    }

    pub(super) fn on_sent(&mut self, id: TransferId) {
        let Some(donation) = self.transfers.get_mut(&id) else { return };
        if let DonorState::Reading { at, to, first_page } = donation.state {
            donation.last_recipient_and_page = Some((to, first_page));
            donation.state = DonorState::ReadingAhead { at, queued: None };
        }
    }

    pub(super) fn on_serving_ended(&mut self, id: TransferId, actions: &mut Vec<CatchUpAction>) {
        let Some(donation) = self.transfers.get_mut(&id) else { return };
        let pin = donation.pinned_lsn();
        let ended = core::mem::replace(&mut donation.state, DonorState::AwaitingRequest);
        if let DonorState::ReadingAhead { queued: Some((to, request)), .. } = ended {
            donation.serve(to, request, actions);
        }
        if donation.pinned_lsn() > pin {
            actions.push(CatchUpAction::WakeBackgroundWorker);
        }
    }

    /// Ends the transfers whose deadline has passed at `now_ms`.
    pub(super) fn expire_transfers(&mut self, now_ms: u64, actions: &mut Vec<CatchUpAction>) {
        self.transfers.retain(|id, donation| {
            let has_expired = donation.deadline().is_some_and(|at_ms| at_ms <= now_ms);
            if has_expired {
                actions.extend([CatchUpAction::DropReadAhead(*id), CatchUpAction::WakeBackgroundWorker]);
            }
            !has_expired
        });
    }
}

impl OutgoingTransfer {
    fn new(receiver: SenderId, request: &TransferredPages) -> Self {
        Self {
            receiver,
            state: DonorState::AwaitingRequest,
            read_point: request.read_point,
            is_pinned: true,
            changed_after_lsn: request.changed_after_lsn,
            expires_at_ms: 0,
            first_page: request.first_page,
            last_recipient_and_page: None,
            resend_backoff: Backoff::default(),
            served_at_ms: 0,
        }
    }

    /// The oldest LSN whose page versions this transfer needs, or `Lsn::MAX` if it needs none. It can be below the newest request's read point while
    /// pages are still being read for an earlier request.
    fn pinned_lsn(&self) -> Lsn {
        let requested = if self.is_pinned { self.read_point } else { Lsn::MAX };
        match self.state {
            DonorState::AwaitingRequest => requested,
            DonorState::Reading { at, .. } | DonorState::ReadingAhead { at, .. } => at.min(requested),
        }
    }

    /// When the transfer expires. It does not expire while its pages are being read.
    fn deadline(&self) -> Option<u64> {
        matches!(self.state, DonorState::AwaitingRequest).then_some(self.expires_at_ms)
    }

    /// Whether to respond to a peer's request for pages. A repeated request is served with increasing backoff. The
    /// exception is a request for a transfer's first pages: it is always served, because the peer may have ignored them
    /// earlier.
    fn should_serve(&mut self, now_ms: u64, to: SenderId, first_page: PageId) -> bool {
        if self.last_recipient_and_page.take_if(|sent| *sent != (to, first_page)).is_some() {
            self.resend_backoff.on_response();
        }
        self.last_recipient_and_page.is_none()
            || first_page <= self.first_page
            || now_ms >= self.served_at_ms + MIN_RESEND_DELAY_MS && self.resend_backoff.on_tick()
    }

    fn serve(&mut self, to: SenderId, response: TransferredPages, actions: &mut Vec<CatchUpAction>) {
        self.state = DonorState::Reading { at: response.read_point, to, first_page: response.first_page };
        actions.push(CatchUpAction::ServePages { to, response });
    }
}
