//! Drives the `CatchUp` state machine: reports the shard's events to it, and performs its actions.
//!
//! `storage/protocol/CATCH_UP.md` describes the protocol. `donor.rs` and `receiver.rs` do the I/O of page transfers.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};

use redoubt_io::Storage;
use redoubt_page::PgId;
use redoubt_protocol::{
    Append, CatchUpAction, CatchUpEvent, GapFillSender, LocalSegments, Message, MessageRoute, NodeId,
    RequestId, SegmentCore, SegmentId, TransferId,
};

use super::donor::DonorReadAhead;
use super::listing::ListingCache;
use super::read_loop::ReadJob;
use super::receiver::{StagedPages, StagingJob};
use super::{LOCAL_PEERS_ADDRESS, Shard};

/// Segment statuses are published less often on a large shard: the interval grows by one gossip round per this many
/// protection groups.
const GROUPS_PER_EXTRA_STATUS_ROUND: u64 = 512;

/// Buffers for records and pages in transit between the disk and a peer. No protocol decision depends on them.
#[derive(Default)]
pub(super) struct TransferBuffers {
    pub(super) listings: RefCell<ListingCache>,
    pub(super) read_ahead: RefCell<BTreeMap<TransferId, DonorReadAhead>>,
    pub(super) staging_jobs: RefCell<VecDeque<StagingJob>>,
    /// The pages that incoming transfers have received but not yet committed to a page store. The key is the node's
    /// index in the shard, and the segment.
    pub(super) staged_pages: RefCell<BTreeMap<(usize, SegmentId), StagedPages>>,
    /// The periodic tick at which the staged pages were last committed.
    pub(super) last_save_tick: Cell<u64>,
}

impl<S: Storage> LocalSegments for Shard<S> {
    fn visit_group(&self, pg: PgId, visit: &mut dyn FnMut(&mut SegmentCore)) {
        for node in &self.nodes {
            let (by_group, mut segments) = (node.segment_by_group.borrow(), node.segments.borrow_mut());
            if let Some(core) = by_group.get(&pg).and_then(|segment| segments.get_mut(segment)) {
                visit(core);
            }
        }
    }

    fn groups_starting_at(&self, first: PgId, count: usize) -> Vec<PgId> {
        let groups = self.nodes[0].segment_by_group.borrow();
        groups.range(first..).chain(groups.range(..first)).take(count).map(|(pg, _)| *pg).collect()
    }

    fn route(&self, node: NodeId, pg: PgId) -> Option<MessageRoute> {
        match self.log.slot_of_node(node) {
            Some(_) => Some(MessageRoute::Local(LOCAL_PEERS_ADDRESS)),
            None => self.outbound_transport.peer_connection(node, pg).map(MessageRoute::Remote),
        }
    }
}

impl<S: Storage> Shard<S> {
    /// Reports an event to the `CatchUp` state machine, and performs the resulting actions. Only some events may be
    /// reported while the caller has a segment borrowed; `CatchUp::handle` lists them.
    pub(super) fn handle_catch_up_event(&self, event: CatchUpEvent) {
        let actions = self.catch_up.borrow_mut().handle(self.handle.now_ms(), event, self);
        for action in actions {
            self.perform_catch_up_action(action);
        }
    }

    /// Runs the catch-up timers. Called at the end of each iteration of the write loop.
    pub(super) fn tick_catch_up(&self) {
        self.handle_catch_up_event(CatchUpEvent::Tick);
        let has_pins = self.catch_up.borrow().has_pinned_lsns();
        let is_disk_short = self.disk_space.is_low() || self.disk_space.is_store_full();
        if has_pins && is_disk_short && self.writes.is_waiting_for_space() {
            self.handle_catch_up_event(CatchUpEvent::SpaceNeeded);
        }
        self.transfer_buffers.listings.borrow_mut().expire(self.handle.now_ms());
        self.handle.set_deadline(self.catch_up.borrow().next_deadline());
    }

    fn perform_catch_up_action(&self, action: CatchUpAction) {
        match action {
            CatchUpAction::Send(to, message) => self.outgoing.borrow_mut().push(to, message),
            CatchUpAction::RequestFromLocalPeer(ask) => {
                self.handle_message(LOCAL_PEERS_ADDRESS, Message::GapRequest(ask))
            }
            CatchUpAction::ServePages { to, response } => self.queue_read(ReadJob::Images { to, response }),
            CatchUpAction::DropReadAhead(id) => {
                self.transfer_buffers.read_ahead.borrow_mut().remove(&id);
            }
            CatchUpAction::PollSegment(segment) => {
                if let Some((slot, mut core)) = self.segment_mut(segment) {
                    self.process_outputs(slot, &mut core);
                }
            }
            CatchUpAction::TryTrimmingTail(pg) => {
                self.visit_group(pg, &mut |core| self.on_tail_stalled(core))
            }
            CatchUpAction::GossipRound(round) => {
                if round.is_multiple_of(
                    1 + self.nodes[0].segment_by_group.borrow().len() as u64 / GROUPS_PER_EXTRA_STATUS_ROUND,
                ) {
                    self.publish_statuses();
                }
                self.request_repair_pages(round);
                self.probe_peers_for_pages();
                self.probe_successors(round);
                self.continue_handovers(round);
            }
            CatchUpAction::WakeBackgroundWorker => self.background_loop_wakeup.set(),
        }
    }

    /// Publishes the segments' statuses to other threads.
    pub(super) fn publish_statuses(&self) {
        let of_node = |node: &super::Node<S>| {
            let segments = node.segments.borrow();
            segments.values().map(|core| core.status(RequestId::new(0))).collect::<Vec<_>>()
        };
        let taken_by = |node: &super::Node<S>| {
            let segments = node.segments.borrow();
            let progress =
                segments.iter().map(|(segment, core)| Some((*segment, core.page_transfer_progress()?)));
            progress.flatten().collect::<Vec<_>>()
        };
        let taking = self.nodes.iter().flat_map(taken_by).collect();
        self.handle.publish_status(self.nodes.iter().flat_map(of_node).collect(), taking);
    }

    /// Updates the counters of record bytes received from writers and from peers.
    pub(super) fn count_received_bytes(&self, messages: &[Message]) {
        self.update_counters(|counters| {
            for message in messages {
                match message {
                    Message::Append(Append { batch: Some(batch), .. }) => {
                        let bytes = batch.bytes().len() as u64;
                        counters.writer_record_bytes += bytes;
                        if let Some(packed) = batch.compressed_blocks() {
                            counters.compression_saved_bytes += bytes.saturating_sub(packed.len() as u64);
                        }
                    }
                    Message::GapFill(fill) if fill.source == GapFillSender::Peer => {
                        counters.peer_record_bytes += fill.batch.bytes().len() as u64;
                    }
                    _ => {}
                }
            }
        });
    }
}
