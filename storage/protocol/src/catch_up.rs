//! Catch-up: how a lagging segment gets the records or pages that it lacks. `storage/protocol/CATCH_UP.md` describes
//! the protocol.
//!
//! One [`CatchUp`] serves all segments of a shard, and owns every timer of the protocol. The driver passes each event
//! to [`CatchUp::handle`] and performs the actions that it returns.

mod donor;
mod gossip;
pub(crate) mod receiver;
mod saved;
mod sources;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use redoubt_page::{Lsn, PgId};

use crate::ids::{ControlToken, NodeId, SegmentId, SenderId};
use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::message::{Address, GapRequest, ImageRequest, Message, TransferredPages};
use crate::segment::SegmentCore;

use donor::OutgoingTransfers;
pub use donor::TransferId;
use gossip::Gossip;
pub use gossip::select_peer;
pub use receiver::PageTransferProgress;
pub use saved::SavedTransfer;

/// The interval between gossip rounds. Every other catch-up interval is a multiple of it, so the code that runs the
/// state machine needs no finer clock.
pub const CATCH_UP_TICK_MS: u64 = 200;
/// The retry interval for a segment's requests for page images, and for its requests for missing records to segments in
/// the same shard.
const RETRY_INTERVAL_MS: u64 = 2_000;

/// How a message reaches another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageRoute {
    /// The node is in the same shard, so the message needs no network.
    Local(SenderId),
    /// The node is reached over this network connection.
    Remote(SenderId),
}

/// Gives access to a shard's segments and connections.
pub trait LocalSegments {
    /// Visits each of the shard's segments of a group, in node order.
    fn visit_group(&self, pg: PgId, visit: &mut dyn FnMut(&mut SegmentCore));

    /// Returns at most `count` of the shard's protection groups, beginning at `first` and wrapping around.
    fn groups_starting_at(&self, first: PgId, count: usize) -> Vec<PgId>;

    /// Returns how to reach the shard of `node` that stores the protection group `pg`, if it can currently be reached.
    fn route(&self, node: NodeId, pg: PgId) -> Option<MessageRoute>;
}

/// An event in a shard that [`CatchUp`] must handle.
#[derive(Clone, Debug)]
pub enum CatchUpEvent {
    /// The shard has flushed the records that it received, or the time given by [`CatchUp::next_deadline`] has passed.
    Tick,
    /// A segment of this protection group has received a message, or is stalled and needs data from its peers.
    GroupChanged(PgId),
    /// A segment has received records from a peer or a recovery.
    RecordsReceived,
    /// A segment of the group has received pages.
    PagesReceived(PgId),
    /// The node's background worker has finished a pass over the shard. Some of the shard's segments may now be ahead
    /// of others.
    BackgroundPassFinished,
    /// The segment's oldest outstanding `StageImages` request is complete: the pages received from a peer are written,
    /// but not committed yet.
    PagesStaged(Address),
    /// The segment's received pages have been committed durably, as requested by `CommitImages`.
    PagesCommitted(Address, ControlToken),
    /// The pages that the segment received were damaged, or could not be staged or committed.
    StagingFailed(Address),
    /// A segment has accepted a peer's request for page images, and has asked its shard to send them with
    /// `ServeImages`.
    PagesRequested {
        /// The driver's handle for the peer that requested the pages.
        to: SenderId,
        /// The response to send, without its pages.
        response: TransferredPages,
    },
    /// The pages of [`CatchUpAction::ServePages`] have been sent. The code that runs this state machine now prefetches
    /// the pages for the next message.
    PagesSent(TransferId),
    /// [`CatchUpAction::ServePages`] has finished, whether or not anything was sent.
    ServePagesFinished(TransferId),
    /// The shard needs the space that the pins of its outgoing transfers keep it from freeing. The transfers continue as
    /// of a later read point.
    SpaceNeeded,
}

/// An action that the [`CatchUp`] state machine asks its caller to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CatchUpAction {
    /// Send a message.
    Send(SenderId, Message),
    /// Pass this request for missing records to a segment of the same shard.
    RequestFromLocalPeer(GapRequest),
    /// Read the pages that a peer requested and send them, then prefetch the pages for the next message. Report back
    /// with the events `PagesSent` and `ServePagesFinished`.
    ServePages {
        /// The driver's handle for the peer that requested the pages.
        to: SenderId,
        /// The response to send, without its pages.
        response: TransferredPages,
    },
    /// Drop the pages that were read ahead for a transfer that has ended.
    DropReadAhead(TransferId),
    /// Poll this segment's state machine, and carry out the actions that it outputs.
    PollSegment(SegmentId),
    /// Try to drop old records from this group's tail segment (a segment that stores only records). The segment cannot
    /// continue until they are dropped, but dropping them may not be allowed yet.
    TryTrimmingTail(PgId),
    /// The gossip round with this number has begun. The code that runs this state machine also sends its other periodic
    /// requests to peers at this point.
    GossipRound(u64),
    /// Wake the background worker. It may have new work, because a page transfer has released old page versions, a gap
    /// in a segment's records has shrunk, or staged pages are no longer needed.
    WakeBackgroundWorker,
}

/// The state machine that brings a shard's lagging segments up to date, by gossip and page transfers.
#[derive(Debug)]
pub struct CatchUp {
    /// The state for exchanging records with peers (gossip), or `None` in a shard without a network.
    gossip: Option<Gossip>,
    /// Whether several nodes share the shard.
    has_local_peers: bool,
    /// The protection groups that have several segments in this shard which may not all hold the same records.
    unsynced_groups: BTreeSet<PgId>,
    /// When this shard next compares its own segments with each other, in the protection groups where they may hold
    /// different records.
    next_segment_comparison_ms: Option<u64>,
    /// For each protection group in which a segment may be receiving pages from a peer, the time at which its page
    /// requests are next retried.
    retry_at_ms: BTreeMap<PgId, u64>,
    /// For each protection group in which storing received pages has failed, the time until which its segments ask no
    /// local peer. The cause, such as a full disk, would make an immediate retry fail in the same way.
    backoff_until_ms: BTreeMap<PgId, u64>,
    donor: OutgoingTransfers,
    /// Whether records have arrived since the last `Tick`.
    has_received_records: bool,
    bugs: BugInjection,
}

impl CatchUp {
    /// Creates the state machine for a shard with `node_count` nodes. It gossips only if there are peers in other
    /// shards.
    pub fn new(node_count: usize, has_remote_peers: bool) -> Self {
        Self {
            gossip: has_remote_peers.then(Gossip::new),
            has_local_peers: node_count > 1,
            unsynced_groups: BTreeSet::new(),
            next_segment_comparison_ms: None,
            retry_at_ms: BTreeMap::new(),
            backoff_until_ms: BTreeMap::new(),
            donor: OutgoingTransfers::default(),
            has_received_records: false,
            bugs: BugInjection::default(),
        }
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Handles an event that occurs at `now_ms` on the caller's monotonic clock, and returns the actions to perform.
    ///
    /// `local` gives access to the shard's segments. The events `GroupChanged`, `RecordsReceived`, `PagesReceived` and
    /// `PagesRequested` never use it, and neither do their actions. So the driver may report these events while it has
    /// a segment borrowed.
    pub fn handle(
        &mut self,
        now_ms: u64,
        event: CatchUpEvent,
        local: &dyn LocalSegments,
    ) -> Vec<CatchUpAction> {
        let mut actions = Vec::new();
        match event {
            CatchUpEvent::Tick => self.on_tick(now_ms, local, &mut actions),
            CatchUpEvent::GroupChanged(pg) => self.on_group_changed(now_ms, pg),
            CatchUpEvent::RecordsReceived => self.has_received_records = true,
            CatchUpEvent::PagesReceived(pg) => {
                if self.gossip.is_some() || !self.bugs.has(InjectedBug::EmbeddedRequestNotRepeated) {
                    self.retry_at_ms.entry(pg).or_insert(now_ms + RETRY_INTERVAL_MS);
                }
            }
            CatchUpEvent::BackgroundPassFinished => {
                self.catch_up_segments_within_shard(now_ms, local, &mut actions)
            }
            CatchUpEvent::PagesStaged(at) => {
                with_segment(at, local, &mut actions, SegmentCore::on_images_staged);
            }
            CatchUpEvent::PagesCommitted(at, token) => {
                with_segment(at, local, &mut actions, |core| core.on_images_committed(token));
            }
            CatchUpEvent::StagingFailed(at) => {
                self.backoff_until_ms.insert(at.pg, now_ms + RETRY_INTERVAL_MS);
                with_segment(at, local, &mut actions, SegmentCore::abandon_page_transfer);
            }
            CatchUpEvent::PagesRequested { to, response } => {
                self.donor.on_request(now_ms, to, response, &mut actions);
            }
            CatchUpEvent::PagesSent(id) => self.donor.on_sent(id),
            CatchUpEvent::ServePagesFinished(id) => self.donor.on_serving_ended(id, &mut actions),
            CatchUpEvent::SpaceNeeded => {
                for pg in self.donor.groups() {
                    local.visit_group(pg, &mut SegmentCore::stop_sending_old_pages);
                }
                self.donor.release_pins(&mut actions);
            }
        }
        actions
    }

    /// The time at which the state machine needs a `Tick` even if nothing else happens.
    pub fn next_deadline(&self) -> Option<u64> {
        let gossip = self.gossip.as_ref().map(Gossip::next_round_ms);
        let timers = [gossip, self.next_segment_comparison_ms, self.donor.next_deadline()];
        timers.into_iter().flatten().chain(self.retry_at_ms.values().copied()).min()
    }

    /// Returns the lowest LSN as of which a protection group's pages are being sent to a peer, if any. Coalescing must
    /// not advance the stored page images beyond it.
    pub fn min_transfer_lsn(&self, pg: PgId) -> Option<Lsn> {
        self.donor.min_transfer_lsn(pg)
    }

    /// Whether a page transfer to a peer is in progress, so that old page versions of some protection group must be
    /// retained.
    pub fn has_pinned_lsns(&self) -> bool {
        self.donor.has_pins()
    }

    /// Returns the connections to the receivers of the outgoing transfers.
    pub fn receivers(&self) -> impl Iterator<Item = SenderId> {
        self.donor.receivers()
    }

    /// Whether a transfer from `donor` to `receiver` is in progress that begins below the LSN `above`.
    pub fn is_sending_older_changes(&self, donor: SegmentId, receiver: Address, above: Lsn) -> bool {
        self.donor.changed_after_lsn(donor, receiver).is_some_and(|lsn| lsn < above)
    }

    fn on_group_changed(&mut self, now_ms: u64, pg: PgId) {
        if let Some(gossip) = &mut self.gossip {
            gossip.mark_group_active(now_ms, pg);
        }
        if self.has_local_peers {
            self.unsynced_groups.insert(pg);
            self.next_segment_comparison_ms.get_or_insert(now_ms + RETRY_INTERVAL_MS);
        }
    }

    fn on_tick(&mut self, now_ms: u64, local: &dyn LocalSegments, actions: &mut Vec<CatchUpAction>) {
        let has_received_records = core::mem::take(&mut self.has_received_records);
        if has_received_records {
            actions.push(CatchUpAction::WakeBackgroundWorker);
        }
        self.retry_transfers(now_ms, local, actions);
        match &mut self.gossip {
            Some(gossip) if gossip.next_round_ms() <= now_ms => gossip.run_round(now_ms, local, actions),
            Some(gossip) if has_received_records => gossip.continue_catch_up_after_response(local, actions),
            _ => {}
        }
        if self.next_segment_comparison_ms.take_if(|at_ms| *at_ms <= now_ms).is_some()
            && !self.bugs.has(InjectedBug::EmbeddedTransferNotRestarted)
        {
            self.catch_up_segments_within_shard(now_ms, local, actions);
        }
        self.donor.expire_transfers(now_ms, actions);
    }

    /// Resends the outstanding requests of page transfers whose timers have expired, and abandons donor segments that
    /// do not respond.
    fn retry_transfers(&mut self, now_ms: u64, local: &dyn LocalSegments, actions: &mut Vec<CatchUpAction>) {
        let reports_end = !self.bugs.has(InjectedBug::EmbeddedTransferNotRestarted);
        self.retry_at_ms.retain(|pg, at_ms| {
            if *at_ms > now_ms {
                return true;
            }
            *at_ms = now_ms + RETRY_INTERVAL_MS;
            let mut goes_on = false;
            local.visit_group(*pg, &mut |core| {
                if !core.is_receiving_pages() {
                    return;
                }
                // Keep the donors' pins alive. A receiver sends no requests while it waits for staging, which a busy
                // background worker can delay for long.
                for donor in core.responsive_donors() {
                    self.donor.renew_timeout(now_ms, donor, core.control_state().address);
                }
                for (by_way_of, request) in core.retry_image_requests() {
                    match by_way_of {
                        Some(recovery) => {
                            actions.push(CatchUpAction::Send(recovery, Message::ImageRequest(request)));
                        }
                        None => request_pages(core, request, local, actions),
                    }
                }
                invite_transfer_donors(core, local, actions);
                goes_on |= core.is_receiving_pages();
                if !core.is_receiving_pages() && reports_end {
                    actions.push(CatchUpAction::WakeBackgroundWorker);
                }
            });
            goes_on
        });
    }

    /// Compares the SCLs of each protection group's segments on the storage nodes that share this shard. Makes the
    /// lagging segments request records from the most advanced one.
    fn catch_up_segments_within_shard(
        &mut self,
        now_ms: u64,
        local: &dyn LocalSegments,
        actions: &mut Vec<CatchUpAction>,
    ) {
        self.backoff_until_ms.retain(|_, until_ms| *until_ms > now_ms);
        self.unsynced_groups.retain(|pg| {
            if self.backoff_until_ms.contains_key(pg) {
                return true;
            }
            let mut best: Option<(Lsn, Address)> = None;
            local.visit_group(*pg, &mut |core| {
                if best.is_none_or(|(scl, _)| core.scl() > scl) {
                    best = Some((core.scl(), core.control_state().address));
                }
            });
            let Some((best_scl, best)) = best else { return false };
            let mut is_uneven = false;
            local.visit_group(*pg, &mut |core| {
                let (is_behind, is_flushing) = (core.scl() < best_scl, core.unflushed_write_count() > 0);
                // Under load a flush is nearly always in progress, but records above a gap cannot close it.
                let may_catch_up_by_flush = is_flushing && !core.has_gap();
                if is_behind && !may_catch_up_by_flush && !core.is_transfer_closing_gap() {
                    actions.extend(core.gap_request(best).map(CatchUpAction::RequestFromLocalPeer));
                }
                is_uneven |= is_behind || is_flushing || core.is_receiving_pages();
            });
            is_uneven
        });
        self.next_segment_comparison_ms =
            (!self.unsynced_groups.is_empty()).then_some(now_ms + RETRY_INTERVAL_MS);
    }
}

fn with_segment(
    address: Address,
    local: &dyn LocalSegments,
    actions: &mut Vec<CatchUpAction>,
    mut change: impl FnMut(&mut SegmentCore),
) {
    local.visit_group(address.pg, &mut |core| {
        if core.control_state().address == address {
            change(core);
            actions.push(CatchUpAction::PollSegment(address.segment));
        }
    });
}

/// The route to another segment of the same group.
fn route_to_peer(core: &SegmentCore, peer: Address, local: &dyn LocalSegments) -> Option<MessageRoute> {
    local.route(core.control_state().membership.member(peer.segment)?.node, peer.pg)
}

/// Sends a page request to a donor (the segment that supplies the pages). An unreachable donor is abandoned at once.
fn request_pages(
    core: &mut SegmentCore,
    request: ImageRequest,
    local: &dyn LocalSegments,
    actions: &mut Vec<CatchUpAction>,
) {
    match route_to_peer(core, request.to, local) {
        Some(MessageRoute::Local(origin) | MessageRoute::Remote(origin)) => {
            actions.push(CatchUpAction::Send(origin, Message::ImageRequest(request)));
        }
        None => core.on_donor_disconnected(request.to.segment),
    }
}

/// Invites the other full segments to join a page transfer as donors, each supplying some of the pages. Segments in the
/// same shard are skipped, because they read from the same disk.
fn invite_transfer_donors(
    core: &mut SegmentCore,
    local: &dyn LocalSegments,
    actions: &mut Vec<CatchUpAction>,
) {
    for invitation in core.take_requests_for_extra_donors() {
        if let Some(MessageRoute::Remote(origin)) = route_to_peer(core, invitation.to, local) {
            actions.push(CatchUpAction::Send(origin, Message::ImageRequest(invitation)));
        }
    }
}
