//! Tests a node that is alone in its shard and depends on its peers' answers. The test plays the peers and the writer.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use redoubt_crash_sim::CrashSimStorage;
use redoubt_io::Storage;
use redoubt_node::log::block::BlockHeader;
use redoubt_node::pages::transfer::to_stored_page;
use redoubt_node::{
    OutboundTransport, SLOTS_FILE_NAME, Shard, ShardError, ShardHandle, ShardIdentity, ShardOptions,
};
use redoubt_page::{
    Lsn, MembershipEpoch, Op, OpsBuf, Page, PageId, PageKind, PgId, RecordFlags, RecordHeader, VolumeEpoch,
};
use redoubt_protocol::*;

use crate::nodes::CollectingOutbound;
use crate::poll::{expect_ready, poll_once};

/// The segments 1 to 3 are full, and 4 to 6 are tails. Segment `n` is on node `n`.
const FULL_SEGMENTS: [u64; 3] = [1, 2, 3];
const CHUNK_BYTES: usize = 1 << 20;

struct RemoteOutbound(CollectingOutbound);

impl OutboundTransport for RemoteOutbound {
    fn deliver(&self, to: SenderId, messages: &mut Vec<Message>) {
        self.0.deliver(to, messages);
    }

    fn has_remote_peers(&self) -> bool {
        true
    }

    fn peer_connection(&self, node: NodeId, _: PgId) -> Option<SenderId> {
        Some(SenderId::new(100 + u64::from(node.get())))
    }
}

fn address(segment: u64) -> Address {
    Address { pg: PgId::new(0), segment: SegmentId::new(segment) }
}

fn member(segment: u64) -> GroupMember {
    let (node, zone) = (NodeId::new(segment as u16), Zone::new((segment % 3) as u8));
    GroupMember { segment: SegmentId::new(segment), node, zone, join_lsn: Lsn::ZERO }
}

fn first_membership() -> Membership {
    Membership::with_tail_segments(MembershipEpoch::new(1), (1..=6).map(member).collect())
        .expect("it is valid")
}

struct LoneNode {
    storage: CrashSimStorage,
    own: Address,
    epochs: Epochs,
    handle: ShardHandle,
    sent: CollectingOutbound,
    running: Pin<Box<dyn Future<Output = Result<(), ShardError>>>>,
    uptime: Duration,
}

impl LoneNode {
    /// Creates a node with one segment, in volume epoch 2.
    fn new(segment: u64, membership: Membership) -> Self {
        let mut node = Self {
            storage: CrashSimStorage::new(),
            own: address(segment),
            epochs: Epochs { volume: VolumeEpoch::new(2), membership: membership.epoch() },
            handle: ShardHandle::new(),
            sent: CollectingOutbound::default(),
            running: Box::pin(std::future::pending()),
            uptime: Duration::ZERO,
        };
        node.restart();
        assert!(node.create(segment, membership));
        node
    }

    fn restart(&mut self) {
        self.storage.kill(0);
        (self.handle, self.uptime) = (ShardHandle::new(), Duration::ZERO);
        let (files, handle) = (Rc::new(self.storage.clone()), self.handle.clone());
        let outbound = Box::new(RemoteOutbound(self.sent.clone()));
        let options =
            ShardOptions { log_bytes: 6 << 20, chunk_bytes: CHUNK_BYTES, ..ShardOptions::default() };
        let nodes = vec![(member(self.own.segment.get()).node, 1)];
        let identity = ShardIdentity { log_id: 5, store_count: 1, log_chunk_bytes: CHUNK_BYTES, nodes };
        self.running = Box::pin(async move {
            let shard = match files.used_bytes() {
                0 => Shard::create(files, identity, options, handle, outbound).await?,
                _ => Shard::open(files, options, handle, outbound).await?,
            };
            shard.run().await
        });
        self.run();
    }

    /// Runs the node until it is idle, and returns what it has sent.
    fn run(&mut self) -> Vec<Message> {
        assert!((0..100).all(|_| poll_once(self.running.as_mut()).is_pending()));
        self.sent.0.take()
    }

    fn send(&mut self, message: Message) -> Vec<Message> {
        self.handle.send(SenderId::new(1), message);
        self.run()
    }

    /// Runs gossip rounds, in which the peers give these responses. Returns all that the node has sent.
    fn gossip(&mut self, round_count: usize, respond: impl Fn(&Message) -> Option<Message>) -> Vec<Message> {
        let mut all = Vec::new();
        for _ in 0..round_count {
            self.uptime += Duration::from_millis(CATCH_UP_TICK_MS);
            self.handle.tick(self.uptime, Duration::default);
            let sent = self.run();
            sent.iter().filter_map(&respond).for_each(|response| all.extend(self.send(response)));
            all.extend(sent);
        }
        all
    }

    fn create(&mut self, segment: u64, membership: Membership) -> bool {
        let sent = self.send(Message::CreateSegment(Box::new(CreateSegment {
            to: address(segment),
            request: RequestId::new(0),
            volume: VolumeId::new([3; 16]),
            segment_pages: 8,
            volume_epoch: self.epochs.volume,
            history: Arc::new(TruncationHistory::new(self.epochs.volume)),
            membership: Arc::new(membership),
        })));
        sent.iter().any(|message| matches!(message, Message::Status(_)))
    }

    fn install(&mut self, membership: Membership) {
        self.epochs.membership = membership.epoch();
        let (to, volume_epoch, membership) = (self.own, self.epochs.volume, Arc::new(membership));
        self.send(Message::WriteMembership(WriteMembership {
            to,
            request: RequestId::new(1),
            volume_epoch,
            membership,
        }));
    }

    fn seal(&mut self, epoch: u64) {
        self.send(Message::Seal(Seal {
            to: self.own,
            request: RequestId::new(1),
            volume_epoch: VolumeEpoch::new(epoch),
        }));
    }

    fn status(&mut self) -> Status {
        let sent =
            self.send(Message::StatusRequest(StatusRequest { to: self.own, request: RequestId::new(0) }));
        let status = sent.into_iter().find_map(|message| match message {
            Message::Status(status) => Some(status),
            _ => None,
        });
        status.expect("a status")
    }

    fn append_request(&self, lsn: u64, vdl: u64) -> Append {
        let (mut ops, mut batch) = (OpsBuf::new(), BatchBuilder::default());
        ops.push(&Op::Initialise { kind: PageKind::new(7), special: &[] });
        let previous = Lsn::new(lsn - 1);
        let header = RecordHeader {
            lsn: Lsn::new(lsn),
            page_id: PageId::new(1),
            pg: self.own.pg,
            prev_pg_lsn: previous,
            prev_page_lsn: Lsn::ZERO,
            prev_volume_lsn: previous,
            flags: RecordFlags::CPL,
        };
        batch.push(&header, ops.as_bytes());
        let (to, epochs, batch) = (self.own, self.epochs, batch.take());
        let vdl = Lsn::new(vdl);
        Append { to, epochs, vdl, pg_tail: vdl, read_floor: Lsn::ZERO, batch }
    }

    /// Appends the record with this LSN, and says that all earlier ones are durable. Returns the reason if it is rejected.
    fn append(&mut self, lsn: u64) -> Option<RejectReason> {
        self.send(Message::Append(self.append_request(lsn, lsn - 1))).into_iter().find_map(|message| {
            match message {
                Message::Rejected(refused) if refused.request == RequestId::new(0) => Some(refused.reason),
                _ => None,
            }
        })
    }

    fn newest_chunk_file(&self) -> String {
        let generation = |name: &String| {
            Some(BlockHeader::decode(&self.storage.durable_contents(name)?).ok()?.0.generation)
        };
        (0..8).map(|number| format!("log/chunk-{number:05}")).max_by_key(generation).expect("a file")
    }

    /// Sends the only message of a transfer, with one page as of `lsn`.
    fn offer_pages(&mut self, changed_after: u64, lsn: u64) {
        self.send(Message::TransferredPages(TransferredPages {
            to: self.own,
            from: SegmentId::new(2),
            epochs: self.epochs,
            source: GapFillSender::Peer,
            read_point: Lsn::new(lsn),
            last_group_record_lsn: Lsn::new(lsn),
            changed_after_lsn: Lsn::new(changed_after),
            first_page: PageId::new(0),
            next_page: None,
            images: vec![to_stored_page(Page::blank(PageId::new(0), Lsn::new(lsn)))],
        }));
    }
}

/// Answers a status request, if `positions` gives the volume epoch, the coalesced LSN and the SCL of that segment.
fn answer_status(request: &Message, positions: impl Fn(u64) -> Option<[u64; 3]>) -> Option<Message> {
    let Message::StatusRequest(ask) = request else { return None };
    let [epoch, coalesced, scl] = positions(ask.to.segment.get())?;
    let (epoch, scl) = (VolumeEpoch::new(epoch), Lsn::new(scl));
    Some(Message::Status(Status {
        from: ask.to,
        request: ask.request,
        volume_epoch: epoch,
        history_epoch: epoch,
        membership_epoch: MembershipEpoch::new(1),
        scl,
        highest_received_lsn: scl,
        persisted_vdl: scl,
        coalesced_lsn: Lsn::new(coalesced),
        read_floor: Lsn::ZERO,
        has_caught_up_once: true,
        is_undamaged: true,
    }))
}

/// Answers the question whether a segment has all pages.
fn answer_probe(request: &Message, has_all_pages: bool) -> Option<Message> {
    let Message::ReadPage(read) = request else { return None };
    let source = Some(RepairSource { scl: Lsn::new(99), has_all_pages });
    Some(Message::PageReply(RepairReply { source, ..RepairReply::default() }.to_page_reply(read.to)))
}

fn asks_for_pages(sent: &[Message]) -> bool {
    sent.iter().any(|message| matches!(message, Message::ImageRequest(_)))
}

/// Returns a node whose promise of epoch 3 was in the slots only, and is lost.
fn node_with_lost_slots() -> LoneNode {
    let mut node = LoneNode::new(1, first_membership());
    // The next chunk begins with the current state.
    node.restart();
    assert_eq!(node.append(1), None);
    node.seal(3);
    expect_ready(node.storage.remove(SLOTS_FILE_NAME)).expect("removed");
    node.restart();
    node
}

#[test]
fn a_node_that_has_lost_its_slots_keeps_the_promises_that_its_peers_know() {
    let mut node = node_with_lost_slots();
    for _ in 0..2 {
        assert!(matches!(node.append(2), Some(RejectReason::Behind { .. })));
        node.gossip(2, |ask| answer_status(ask, |peer| (peer <= 3).then_some([2, 0, 1])));
        assert!(
            matches!(node.append(2), Some(RejectReason::Behind { .. })),
            "four segments may have promised"
        );
        node.gossip(2, |ask| answer_status(ask, |peer| (peer == 4).then_some([3, 0, 1])));
        assert_eq!(node.append(2), Some(RejectReason::Fenced { current: VolumeEpoch::new(3) }));
        assert!(!node.status().is_undamaged);
        node.restart();
    }
}

#[test]
fn a_node_that_has_lost_its_slots_is_repaired_by_its_peers_and_a_writer() {
    let mut node = node_with_lost_slots();
    node.gossip(2, |ask| answer_status(ask, |peer| (peer <= 4).then_some([2, 0, 1])));
    assert!(!node.status().is_undamaged);
    assert_eq!(node.append(2), None);
    assert!(node.status().is_undamaged);
    node.restart();
    assert_eq!((node.append(3), node.status().is_undamaged), (None, true));
}

#[test]
fn a_node_with_a_corrupt_log_votes_only_once_it_has_what_its_peers_have() {
    for (peer_scl, is_repaired) in [(2, false), (1, true)] {
        let mut node = LoneNode::new(1, first_membership());
        node.append(1);
        let before = node.storage.durable_contents("log/chunk-00000").expect("it exists");
        node.append(2);
        // This slot counts the last write.
        node.install(
            first_membership().with_substitute(SegmentId::new(2), SegmentId::new(5)).expect("valid"),
        );
        node.storage.damage("log/chunk-00000", 0, &before);
        for _ in 0..2 {
            node.restart();
            assert!(!node.status().is_undamaged);
        }
        node.seal(3);
        node.gossip(2, |ask| match answer_status(ask, |peer| (peer <= 4).then_some([2, 0, peer_scl]))? {
            Message::Status(status) => {
                Some(Message::Status(Status { volume_epoch: VolumeEpoch::new(3), ..status }))
            }
            other => Some(other),
        });
        node.restart();
        assert_eq!(node.status().is_undamaged, is_repaired);
    }
}

/// Returns a node with the records 1 and 2, of which the second is corrupt and above the VDL.
fn node_with_corrupt_last_record(restart_count: usize) -> (LoneNode, String) {
    let mut node = LoneNode::new(1, first_membership());
    node.append(1);
    let file = node.newest_chunk_file();
    let before = node.storage.durable_contents(&file).expect("it exists");
    node.append(2);
    let after = node.storage.durable_contents(&file).expect("it exists");
    let at = before.iter().zip(&after).position(|(before, after)| before != after).expect("it was written");
    // After each start, a record above a gap begins a new chunk.
    for lsn in (4..).take(restart_count) {
        node.restart();
        node.send(Message::Append(node.append_request(lsn, 1)));
    }
    node.storage.damage(&file, at as u64, &[0x5a; 8]);
    (node, file)
}

#[test]
fn a_start_notices_a_corrupt_last_record_in_an_older_chunk() {
    for has_index in [true, false] {
        let (mut node, file) = node_with_corrupt_last_record(2);
        assert_ne!(node.newest_chunk_file(), file);
        if !has_index {
            node.storage.damage(&file, CHUNK_BYTES as u64 - 512, &[0; 512]);
        }
        for _ in 0..2 {
            node.restart();
            let status = node.status();
            assert_eq!((status.is_undamaged, status.scl.get()), (false, 1), "has_index: {has_index}");
        }
    }
}

#[test]
fn a_node_starts_again_if_a_recovery_keeps_asking_for_a_corrupt_record() {
    let (mut node, _) = node_with_corrupt_last_record(0);
    node.seal(3);
    let fetch = Message::FetchRecords(FetchRecords {
        to: node.own,
        request: RequestId::new(7),
        volume_epoch: VolumeEpoch::new(3),
        after_lsn: Lsn::new(1),
        upto_lsn: Lsn::new(2),
        max_bytes: 1 << 20,
    });
    let rejection = |node: &mut LoneNode| match node.send(fetch.clone()).as_slice() {
        [Message::Rejected(refused)] => refused.reason,
        other => panic!("{other:?}"),
    };
    for _ in 0..2 {
        // Requests within one tick come from several lagging segments.
        assert_eq!([rejection(&mut node), rejection(&mut node)], [RejectReason::Damaged; 2]);
        node.gossip((1000 / CATCH_UP_TICK_MS) as usize, |_| None);
    }
    node.handle.send(SenderId::new(1), fetch.clone());
    let ended = (0..100).map(|_| poll_once(node.running.as_mut())).find(Poll::is_ready);
    assert!(matches!(ended, Some(Poll::Ready(Err(error))) if error.is_repaired_by_restart()));
    node.restart();
    assert_eq!(rejection(&mut node), RejectReason::Behind { scl: Lsn::new(1) });
    assert!(!node.status().is_undamaged);
}

#[test]
fn the_records_of_a_deleted_chunk_are_a_gap_at_every_start() {
    for deleted in 0..3 {
        let mut node = LoneNode::new(1, first_membership());
        // Every start leads to a new chunk, so each chunk gets one record.
        let mut files = Vec::new();
        for lsn in 1..=3 {
            node.restart();
            assert_eq!(node.append(lsn), None);
            files.push(node.newest_chunk_file());
        }
        expect_ready(node.storage.remove(&files[deleted])).expect("removed");
        for _ in 0..3 {
            node.restart();
            let status = node.status();
            assert_eq!((status.is_undamaged, status.scl.get()), (false, deleted as u64));
        }
    }
}

#[test]
fn a_new_segment_waits_until_the_group_can_do_without_the_old_ones_pages() {
    let replace = |membership: &Membership, old, new| {
        membership.with_replacement(SegmentId::new(old), new).expect("it is valid")
    };
    let without_own =
        replace(&first_membership(), 1, member(7)).without_segment(SegmentId::new(1)).expect("valid");
    let next = replace(&without_own, 7, GroupMember { segment: SegmentId::new(8), ..member(1) });
    // Each case has whether the old segment knows that it is retired, and whether the group gets its pages back.
    for (is_retired, is_completed) in [(false, true), (true, false)] {
        let mut node = LoneNode::new(1, first_membership());
        node.offer_pages(0, 5);
        if is_retired {
            node.install(without_own.clone());
        }
        assert!(!node.create(8, next.clone()));
        node.gossip(200, |_| None);
        assert!(!node.create(8, next.clone()), "nobody else may have any page");
        node.gossip(100, |ask| answer_probe(ask, false));
        assert!(!node.create(8, next.clone()), "the others lack pages");
        node.gossip(if is_completed { 4 } else { 60 }, |ask| answer_probe(ask, is_completed));
        assert!(node.create(8, next.clone()));
    }
}

#[test]
fn a_relieved_substitute_keeps_its_pages_while_a_full_segment_lacks_some() {
    let (full, tail) = (SegmentId::new(1), SegmentId::new(4));
    let substituted = first_membership().with_substitute(full, tail).expect("it is valid");
    let mut node = LoneNode::new(4, substituted.clone());
    node.offer_pages(0, 5);
    node.install(substituted.with_substitute(tail, full).expect("it is valid"));
    (6..=7).for_each(|lsn| assert_eq!(node.append(lsn), None));
    // A tail trims once it has a full chunk.
    node.restart();
    for has_all_pages in [false, true] {
        node.gossip(50, |ask| {
            let is_complete = has_all_pages || ask.address().segment != full;
            answer_status(ask, |_| Some([2, 0, 7])).or(answer_probe(ask, is_complete))
        });
        assert_eq!(node.handle.counters().pages_removed, u64::from(has_all_pages));
    }
}

/// The full segments have dropped the records up to 8, except for the first, which lags. The tails keep them for it.
fn positions_while_one_lags(peer: u64) -> Option<[u64; 3]> {
    Some(match peer {
        1 => [2, 0, 1],
        _ if FULL_SEGMENTS.contains(&peer) => [2, 8, 9],
        _ => [2, 0, 9],
    })
}

/// Checks that the node has asked for records, and only tails.
#[track_caller]
fn assert_asks_tails_for_records(sent: &[Message]) {
    let asked = sent.iter().filter(|message| matches!(message, Message::GapRequest(_)));
    let asked = Vec::from_iter(asked.map(|message| message.address().segment.get()));
    assert!(!asked.is_empty() && asked.iter().all(|peer| !FULL_SEGMENTS.contains(peer)), "{asked:?}");
}

#[test]
fn a_returning_tail_fetches_no_pages_while_another_tail_has_its_records() {
    let mut node = LoneNode::new(4, first_membership());
    [1, 9].into_iter().for_each(|lsn| assert_eq!(node.append(lsn), None));
    node.offer_pages(1, 8);
    let respond = |ask: &Message| answer_status(ask, positions_while_one_lags);
    node.gossip(1, respond);
    let sent = node.gossip(100, respond);
    assert!(!asks_for_pages(&sent));
    assert_asks_tails_for_records(&sent);
    assert!(asks_for_pages(&node.gossip(100, respond)), "the other tails send nothing");
}

#[test]
fn records_missed_during_a_transfer_come_from_a_tail_instead_of_a_second_transfer() {
    let mut node = LoneNode::new(1, first_membership());
    assert_eq!(node.append(9), None);
    node.offer_pages(0, 3);
    let respond = |ask: &Message| answer_status(ask, positions_while_one_lags);
    node.gossip(1, respond);
    assert_asks_tails_for_records(&node.gossip(100, respond));
    node.offer_pages(3, 8);
    assert_eq!(node.status().scl, Lsn::new(3));
    // The tails send nothing.
    node.gossip(100, respond);
    node.offer_pages(3, 8);
    assert_eq!(node.status().scl, Lsn::new(9));
}
