//! A small simulated cluster: segments whose disks lose unflushed writes, writers that are unaware of being fenced,
//! racing recoveries, and a network that drops, duplicates and reorders messages.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, PageId, PgId, VolumeEpoch};

use super::checkers::GroundTruth;
use super::rng::Rng;
use super::{sample_ops, six_members};
use crate::batch::RecordBatch;
use crate::bytes::SharedBytes;
use crate::control::ControlState;
use crate::geometry::{Membership, VolumeGeometry};
use crate::history::TruncationHistory;
use crate::ids::{PersistToken, RequestId, SenderId, VolumeId};
use crate::injected_bugs::InjectedBug;
use crate::message::*;
use crate::recovery_decision::DecisionError;
use crate::rejection::RejectReason;
use crate::replacement::ReplacementCore;
use crate::segment::{LogPositions, RecordRequester, SegmentCore, SegmentOutput, SegmentStartLsns};
use crate::volume_recovery::{RecoveryCore, RecoveryState};
use crate::writer::{
    InitialGroupState, MIN_UNACKED_LIMIT_BYTES, NewRecord, WriterCore, WriterEvent, WriterStart,
};

pub(crate) const GROUP_COUNT: usize = 2;
pub(crate) const SEGMENT_PAGES: u64 = 16;
/// The LSN allocation limit. It is small, so that writers reach it.
pub(crate) const LSN_ALLOCATION_LIMIT: u64 = 120;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Participant {
    Segment(usize),
    Writer(usize),
    Recovery(usize),
}

impl Participant {
    pub(crate) fn sender_handle(self) -> SenderId {
        SenderId::new(match self {
            Participant::Segment(at) => at as u64,
            Participant::Writer(at) => 1_000_000 + at as u64,
            Participant::Recovery(at) => 2_000_000 + at as u64,
        })
    }

    fn from_sender_handle(origin: SenderId) -> Participant {
        let raw = origin.get();
        match raw / 1_000_000 {
            0 => Participant::Segment(raw as usize),
            1 => Participant::Writer((raw - 1_000_000) as usize),
            _ => Participant::Recovery((raw - 2_000_000) as usize),
        }
    }
}

/// A segment's durable state.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(crate) control: ControlState,
    pub(crate) log: Vec<(Option<RecordBatch>, LogPositions)>,
    /// The segment's LSNs as of the last index checkpoint. After a restart, the log must be read again from there.
    pub(crate) checkpoint: SegmentStartLsns,
    /// The LSN up to which records are in page images, so that the log need not have them.
    pub(crate) coalesced_lsn: Lsn,
}

#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) address: Address,
    pub(crate) disk: Disk,
    pub(crate) core: Option<SegmentCore>,
    /// The log writes that are not flushed yet, in order.
    pub(crate) log_writes: VecDeque<(PersistToken, Option<RecordBatch>, LogPositions)>,
    pub(crate) control_writes: VecDeque<(crate::ids::ControlToken, ControlState)>,
    /// The node's pending requests to commit page images that it received from peers. They are not durable yet.
    pub(crate) image_commits: VecDeque<(crate::ids::ControlToken, SegmentStartLsns)>,
    /// Accepted requests for records that have not been read from the log yet.
    pub(crate) requests_to_serve: VecDeque<SegmentOutput>,
    /// The lowest LSN as of which the node has sent pages to a peer. Coalescing must not advance the node's page images
    /// beyond it.
    pub(crate) pinned_lsn: Option<Lsn>,
    pub(crate) has_log_failed: bool,
    /// Whether the node's flushes are slow.
    pub(crate) is_slow: bool,
}

impl Node {
    pub(crate) fn new(address: Address, control: ControlState) -> Node {
        Node {
            address,
            disk: Disk {
                control,
                log: Vec::new(),
                checkpoint: SegmentStartLsns::default(),
                coalesced_lsn: Lsn::ZERO,
            },
            core: None,
            log_writes: VecDeque::new(),
            control_writes: VecDeque::new(),
            image_commits: VecDeque::new(),
            requests_to_serve: VecDeque::new(),
            pinned_lsn: None,
            has_log_failed: false,
            is_slow: false,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) core: WriterCore,
    pub(crate) is_alive: bool,
}

#[derive(Debug)]
pub(crate) struct RecoveringWriter {
    pub(crate) core: RecoveryCore,
    pub(crate) epoch: VolumeEpoch,
    pub(crate) is_alive: bool,
    pub(crate) has_decided: bool,
}

#[derive(Debug)]
pub(crate) struct World {
    pub(crate) rng: Rng,
    pub(crate) injected_bug: InjectedBug,
    pub(crate) nodes: Vec<Node>,
    pub(crate) writers: Vec<Writer>,
    pub(crate) recoveries: Vec<RecoveringWriter>,
    pub(crate) memberships: Vec<Arc<Membership>>,
    /// The newest volume epoch handed out.
    pub(crate) epoch: VolumeEpoch,
    pub(crate) messages_in_flight: Vec<(Participant, Participant, Message)>,
    /// Messages that will arrive very late.
    pub(crate) delayed_messages: Vec<(Participant, Participant, Message)>,
    pub(crate) blocked_network_links: BTreeSet<(Participant, Participant)>,
    pub(crate) ground_truth: GroundTruth,
    /// The number of membership change steps started.
    pub(crate) membership_change_count: usize,
    /// For each group, the replacement in progress and its writer's epoch.
    pub(crate) replacements: [Option<(VolumeEpoch, ReplacementCore)>; GROUP_COUNT],
    /// How often a segment received page images instead of records.
    pub(crate) page_transfer_count: usize,
    /// The percentage of mini-transactions that change only the last group.
    last_group_only_mtr_percent: u64,
    next_request: u64,
}

impl World {
    pub(crate) fn new(seed: u64, injected_bug: InjectedBug, per_node_checks: bool) -> World {
        let memberships: Vec<Arc<Membership>> =
            (0..GROUP_COUNT).map(|g| six_members(1 + 6 * g as u64)).collect();
        let epoch = VolumeEpoch::new(1);
        let history = Arc::new(TruncationHistory::new(epoch));
        let mut world = World {
            rng: Rng::new(seed),
            injected_bug,
            nodes: Vec::new(),
            writers: Vec::new(),
            recoveries: Vec::new(),
            memberships,
            epoch,
            messages_in_flight: Vec::new(),
            delayed_messages: Vec::new(),
            blocked_network_links: BTreeSet::new(),
            ground_truth: GroundTruth::new(per_node_checks),
            membership_change_count: 0,
            replacements: [None, None],
            page_transfer_count: 0,
            last_group_only_mtr_percent: 0,
            next_request: 1,
        };
        for (pg, membership) in (0_u32..).zip(world.memberships.clone()) {
            for member in membership.members() {
                let address = Address { pg: PgId::new(pg), segment: member.segment };
                let control = ControlState::for_new_segment(&CreateSegment {
                    to: address,
                    request: RequestId::new(0),
                    volume: VolumeId::new([7; 16]),
                    segment_pages: SEGMENT_PAGES,
                    volume_epoch: epoch,
                    history: Arc::clone(&history),
                    membership: Arc::clone(&membership),
                })
                .expect("a founding member");
                world.nodes.push(Node::new(address, control));
            }
        }
        let slow_percent = 10 * world.rng.random_below(6) as u64;
        for at in 0..world.nodes.len() {
            world.nodes[at].is_slow = world.rng.percent_chance(slow_percent);
            world.restart(at);
        }
        world.last_group_only_mtr_percent = 20 * world.rng.random_below(5) as u64;
        let groups = world
            .memberships
            .iter()
            .map(|membership| InitialGroupState { membership: Arc::clone(membership), tail_lsn: Lsn::ZERO });
        let start = WriterStart {
            volume_epoch: epoch,
            geometry: VolumeGeometry::new(SEGMENT_PAGES).expect("a geometry"),
            history,
            vdl: Lsn::ZERO,
            read_floor: Lsn::ZERO,
            groups: groups.collect(),
            lsn_allocation_limit: LSN_ALLOCATION_LIMIT,
            max_unacked_bytes: MIN_UNACKED_LIMIT_BYTES,
            max_straggler_bytes: 2_000,
        };
        world.ground_truth.on_volume_opened(&start);
        world.spawn_writer(start);
        world
    }

    pub(crate) fn spawn_writer(&mut self, start: WriterStart) {
        let mut core = WriterCore::open(start);
        core.inject_bug(self.injected_bug);
        for node in &self.nodes {
            core.on_connected(node.address);
        }
        self.writers.push(Writer { core, is_alive: true });
    }

    pub(crate) fn start_recovery(&mut self) {
        self.epoch = self.epoch.next();
        let mut core = RecoveryCore::start(self.epoch, LSN_ALLOCATION_LIMIT, self.memberships.clone());
        core.inject_bug(self.injected_bug);
        self.recoveries.push(RecoveringWriter {
            core,
            epoch: self.epoch,
            is_alive: true,
            has_decided: false,
        });
        let at = self.recoveries.len() - 1;
        self.partition_recovery(at);
        self.send_recovery_output(at);
    }

    pub(crate) fn node_index(&self, address: Address) -> usize {
        let found = self.nodes.iter().position(|n| n.address == address);
        found.expect("every segment named has a node")
    }

    pub(crate) fn send(&mut self, from: Participant, to: Participant, message: Message) {
        self.messages_in_flight.push((from, to, message));
    }

    /// Delivers one message, sometimes after encoding and decoding it.
    pub(crate) fn deliver(&mut self, at: usize, keep: bool) {
        let (from, to, message) =
            if keep { self.messages_in_flight[at].clone() } else { self.messages_in_flight.remove(at) };
        if self.blocked_network_links.contains(&(from, to)) {
            return;
        }
        let message = if self.rng.percent_chance(20) {
            let frame = SharedBytes::from(message.to_bytes());
            let decoded = Message::decode(&frame).expect("what was encoded decodes");
            assert_eq!(decoded, message);
            decoded
        } else {
            message
        };
        match to {
            Participant::Segment(at) => {
                self.with_node(at, |core| core.on_message(from.sender_handle(), message))
            }
            Participant::Writer(at) => self.deliver_to_writer(at, &message),
            Participant::Recovery(at) => {
                if self.recoveries[at].is_alive {
                    self.recoveries[at].core.on_message(&message);
                    self.send_recovery_output(at);
                }
            }
        }
    }

    fn deliver_to_writer(&mut self, at: usize, message: &Message) {
        if !self.writers[at].is_alive {
            return;
        }
        let event = self.writers[at].core.on_message(message);
        assert!(
            !matches!(event, WriterEvent::ImpossibleSegmentReport(_)),
            "a segment contradicts: {message:?}"
        );
        if event == WriterEvent::VdlAdvanced {
            let core = &self.writers[at].core;
            self.ground_truth.on_acknowledged(core.volume_epoch(), core.vdl());
        }
    }

    /// Runs an event on a segment and executes its outputs.
    pub(crate) fn with_node(&mut self, at: usize, event: impl FnOnce(&mut SegmentCore)) {
        let Some(core) = &mut self.nodes[at].core else { return };
        event(core);
        let me = Participant::Segment(at);
        while let Some(output) = self.nodes[at].core.as_mut().and_then(SegmentCore::poll_output) {
            match output {
                SegmentOutput::PersistRecords { token, batch, positions } => {
                    self.nodes[at].log_writes.push_back((token, batch, positions));
                }
                SegmentOutput::PersistControl { token, control } => {
                    self.nodes[at].control_writes.push_back((token, control));
                }
                SegmentOutput::DiscardRecords { .. } | SegmentOutput::TruncationHistoryInstalled { .. } => {}
                SegmentOutput::ServePage { reply_to: _, read } => {
                    self.ground_truth.check_served_read(&self.nodes[at], &read)
                }
                SegmentOutput::ServeRecords { .. } => self.nodes[at].requests_to_serve.push_back(output),
                SegmentOutput::ServeImages { reply_to, response } => {
                    self.send_images(at, Participant::from_sender_handle(reply_to), response)
                }
                SegmentOutput::StageImages(_) => {
                    self.nodes[at].core.iter_mut().for_each(SegmentCore::on_images_staged);
                }
                SegmentOutput::CommitImages { token, start_lsns } => {
                    self.nodes[at].image_commits.push_back((token, start_lsns));
                }
                SegmentOutput::Send { to, message } => {
                    if let Message::AppendAck(ack) = &message {
                        self.ground_truth.check_segment_ack(&self.nodes[at], ack);
                    }
                    self.send(me, Participant::from_sender_handle(to), message);
                }
            }
        }
    }

    pub(crate) fn send_recovery_output(&mut self, at: usize) {
        while let Some((to, message)) = self.recoveries[at].core.poll_output() {
            let node = self.node_index(to);
            self.send(Participant::Recovery(at), Participant::Segment(node), message);
        }
        let opener = &mut self.recoveries[at];
        if let Some(decision) = opener.core.decision().filter(|_| !opener.has_decided) {
            self.ground_truth.on_recovery_decision(opener.epoch, decision);
            opener.has_decided = true;
        }
        if matches!(opener.core.state(), RecoveryState::Undecidable(DecisionError::NewerMembership(_))) {
            // A real recovery would reread the metadata store and start again.
            opener.is_alive = false;
        } else if let RecoveryState::Undecidable(why) = opener.core.state() {
            panic!("recovery of {:?} is stuck: {why}: {:?}", opener.epoch, opener.core.reports());
        }
        if opener.is_alive && *opener.core.state() == RecoveryState::Open {
            opener.is_alive = false;
            let geometry = VolumeGeometry::new(SEGMENT_PAGES).expect("a geometry");
            let start = opener.core.writer_start(geometry, MIN_UNACKED_LIMIT_BYTES, 2_000);
            let start = start.expect("an open volume has a start");
            self.ground_truth.on_volume_opened(&start);
            self.spawn_writer(start);
        }
    }

    /// Makes a writer append a random mini-transaction, if it has capacity.
    pub(crate) fn append(&mut self, at: usize) {
        let count = 1 + self.rng.random_below(4);
        let lowest =
            if self.rng.percent_chance(self.last_group_only_mtr_percent) { GROUP_COUNT - 1 } else { 0 };
        let first_page = lowest * SEGMENT_PAGES as usize;
        let page_count = GROUP_COUNT * SEGMENT_PAGES as usize - first_page;
        let pages: Vec<PageId> = (0..count)
            .map(|_| PageId::new((first_page + self.rng.random_below(page_count)) as u64))
            .collect();
        self.append_to_pages(at, &pages);
    }

    /// Makes a writer append a mini-transaction that changes these pages, if it has capacity.
    pub(crate) fn append_to_pages(&mut self, at: usize, pages: &[PageId]) {
        let count = pages.len();
        let ops = sample_ops();
        let core = &mut self.writers[at].core;
        let bytes = ops.as_bytes().len() as u64 * count as u64;
        let Some(budget) = core.reserve_append_budget(count as u32, bytes) else { return };
        let records =
            pages.iter().map(|page| NewRecord { page: *page, prev_page_lsn: Lsn::ZERO, ops: ops.as_bytes() });
        let mut numbers = Vec::new();
        let mtr = core.append(budget, records, |_, lsn| numbers.push(lsn));
        assert_eq!((numbers[0], numbers[count - 1]), (mtr.first_lsn, mtr.cpl));
        let epoch = core.volume_epoch();
        let geometry = VolumeGeometry::new(SEGMENT_PAGES).expect("a geometry");
        let records = numbers.iter().zip(pages).map(|(lsn, page)| (*lsn, geometry.pg_of(*page)));
        self.ground_truth.on_appended(epoch, mtr.cpl, records);
    }

    /// Makes a simulated writer send its pending messages to a node, as it would when their connection has capacity.
    pub(crate) fn send_from_writer(&mut self, at: usize, node: usize) {
        let to = self.nodes[node].address;
        if !self.writers[at].is_alive {
            return;
        }
        let core = &self.writers[at].core;
        let pending = core.has_pending_message(to);
        assert!(!pending || core.has_any_pending_message(to.pg), "the group hides what a segment waits for");
        let is_due = |segment| {
            let to = crate::Address { segment, ..to };
            core.has_pending_message(to) && core.is_send_due(to, crate::SendPacing::FastestQuorum)
        };
        let due = core.due_segments(to.pg, crate::SendPacing::FastestQuorum, |_| true);
        assert_eq!(due.is_empty(), !core.segments(to.pg).any(|view| is_due(view.segment)));
        let message = self.writers[at].core.poll_send(to);
        let fenced = self.writers[at].core.fencing_epoch().is_some();
        assert!(message.is_none() || pending || fenced, "something was sent that was not pending");
        if let Some(message) = message {
            self.send(Participant::Writer(at), Participant::Segment(node), message);
        }
    }

    /// Makes a writer read a page as of its VDL from any segment of the page's group.
    pub(crate) fn read_page_from_node(&mut self, at: usize, node: usize) {
        let core = &self.writers[at].core;
        let to = self.nodes[node].address;
        let (Some(epochs), Some(pg_tail)) = (core.epochs(to), core.pg_tail(to.pg)) else { return };
        let page = PageId::new(u64::from(to.pg.get()) * SEGMENT_PAGES);
        let request = RequestId::new(self.next_request);
        self.next_request += 1;
        let read = ReadPage { to, request, epochs, page, read_point: core.vdl(), pg_tail };
        self.send(Participant::Writer(at), Participant::Segment(node), Message::ReadPage(read));
    }

    /// Makes the oldest `count` of the pending log writes of node `at` durable.
    pub(crate) fn flush(&mut self, at: usize, count: usize) {
        let node = &mut self.nodes[at];
        let mut last = None;
        for _ in 0..count {
            let Some((token, batch, positions)) = node.log_writes.pop_front() else { break };
            node.disk.log.push((batch, positions));
            last = Some(token);
        }
        if let Some(token) = last {
            self.with_node(at, |core| core.on_persisted(token));
        }
    }

    pub(crate) fn flush_control_state(&mut self, at: usize) {
        self.commit_images(at);
        let Some((token, control)) = self.nodes[at].control_writes.pop_front() else { return };
        self.nodes[at].disk.control = control;
        self.with_node(at, |core| core.on_control_persisted(token));
    }

    /// Reads the records for an accepted request from the node's log, and sends them.
    pub(crate) fn serve_requests(&mut self, at: usize) {
        let Some(SegmentOutput::ServeRecords { reply_to, requester, epochs, after_lsn, upto_lsn, .. }) =
            self.nodes[at].requests_to_serve.pop_front()
        else {
            return;
        };
        let (disk, from) = (self.nodes[at].disk.clone(), self.nodes[at].address);
        let mut after = after_lsn;
        for _ in 0..16 {
            let batch = first_batch_in_range(&disk, after, upto_lsn);
            let last = batch.as_ref().map(|b| b.summary().last_lsn());
            let message = match (requester, batch) {
                (RecordRequester::Recovery(request), None) if after < disk.coalesced_lsn => {
                    let reason = RejectReason::RecordsGarbageCollected { collected_lsn: disk.coalesced_lsn };
                    Message::Rejected(Rejected { from, request, reason })
                }
                (RecordRequester::Recovery(request), batch) => {
                    Message::Records(Records { from, request, batch })
                }
                (RecordRequester::Peer(to), Some(batch)) => {
                    Message::GapFill(GapFill::from_peer(to, epochs, batch))
                }
                (RecordRequester::Peer(peer), None) => {
                    let is_collected = after < disk.coalesced_lsn;
                    if is_collected {
                        self.with_node(at, |core| core.offer_page_images(reply_to, peer, epochs, after));
                    }
                    return;
                }
            };
            self.send(Participant::Segment(at), Participant::from_sender_handle(reply_to), message);
            match (requester, last) {
                (RecordRequester::Peer(_), Some(last)) if last < upto_lsn => after = last,
                _ => return,
            }
        }
    }

    /// Makes a segment request its missing records from one of its peers.
    pub(crate) fn request_missing_from_peer(&mut self, at: usize) {
        let pg = self.nodes[at].address.pg;
        let peers: Vec<usize> = (0..self.nodes.len()).filter(|n| self.nodes[*n].address.pg == pg).collect();
        let peer = peers[self.rng.random_below(peers.len())];
        let to = self.nodes[peer].address;
        if let Some((_, ask)) =
            self.nodes[at].core.as_mut().and_then(|core| core.retry_image_requests().pop())
        {
            let source = self.node_index(ask.to);
            return self.send(
                Participant::Segment(at),
                Participant::Segment(source),
                Message::ImageRequest(ask),
            );
        }
        let Some(core) = self.nodes[at].core.as_ref().filter(|_| peer != at) else { return };
        if let Some(ask) = core.gap_request(to) {
            self.send(Participant::Segment(at), Participant::Segment(peer), Message::GapRequest(ask));
        }
    }

    /// Kills a segment's process. Unflushed writes are partly or wholly lost.
    pub(crate) fn kill(&mut self, at: usize) {
        let kept = self.rng.random_below(self.nodes[at].log_writes.len() + 1);
        let control_kept = self.rng.random_below(self.nodes[at].control_writes.len() + 1);
        let node = &mut self.nodes[at];
        node.core = None;
        for (_, batch, positions) in node.log_writes.drain(..).take(kept) {
            node.disk.log.push((batch, positions));
        }
        if let Some((_, control)) = node.control_writes.drain(..).take(control_kept).next_back() {
            node.disk.control = control;
        }
        node.requests_to_serve.clear();
        node.pinned_lsn = None;
        if let Some((_, point)) = node.image_commits.pop_front().filter(|_| control_kept > 0) {
            node.disk.checkpoint = point;
            node.disk.coalesced_lsn = point.complete_lsn;
        }
        node.image_commits.clear();
        let address = node.address;
        if self.rng.percent_chance(50) {
            self.writers.iter_mut().for_each(|w| w.core.on_disconnected(address));
        }
    }

    pub(crate) fn restart(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.core.is_some() || node.has_log_failed {
            return;
        }
        let mut control = node.disk.control.clone();
        if self.injected_bug == InjectedBug::EpochNotPersisted {
            control.volume_epoch = control.history.epoch();
        }
        let checkpoint = node.disk.checkpoint;
        let mut core = SegmentCore::restore(control, checkpoint);
        core.inject_bug(self.injected_bug);
        for (batch, positions) in &node.disk.log {
            let needed = batch.as_ref().filter(|b| b.summary().last_lsn() > checkpoint.complete_lsn);
            core.restore_batch(needed, *positions).expect("the log is sound");
        }
        node.core = Some(core);
        let address = node.address;
        for writer in self.writers.iter_mut().filter(|w| w.is_alive) {
            writer.core.on_connected(address);
        }
    }

    /// Takes an index checkpoint, from which restarts scan the log.
    pub(crate) fn checkpoint(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if let Some(core) = &node.core {
            node.disk.checkpoint = core.start_lsns();
        }
    }
}

/// Returns the first records in `(after, upto]` from a simulated disk's log. They come from a single stored batch, and
/// end before the first truncated record.
fn first_batch_in_range(disk: &Disk, after: Lsn, upto: Lsn) -> Option<RecordBatch> {
    let history = &disk.control.history;
    disk.log.iter().filter_map(|(batch, _)| batch.as_ref()).find_map(|batch| {
        let part = batch.slice(after, upto).filter(|p| p.summary().prev_pg_lsn() == after)?;
        match history.first_truncated_lsn(part.summary().first_lsn(), part.summary().last_lsn()) {
            None => Some(part),
            Some(voided) => part.slice(Lsn::ZERO, voided.checked_sub(1)?),
        }
    })
}
