//! A test harness with six nodes in one shard on crash-simulating storage, driven message by message from one thread.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use redoubt_crash_sim::CrashSimStorage;
use redoubt_node::log::position::LogId;
use redoubt_node::log::ring::{Log, LogConfig};
use redoubt_node::{
    OutboundTransport, Shard, ShardCounters, ShardError, ShardHandle, ShardIdentity, ShardOptions,
};
use redoubt_page::compression::decompress_page;
use redoubt_page::{
    Lsn, MembershipEpoch, Op, OpsBuf, Page, PageId, PageKind, PgId, RecordFlags, RecordHeader, VolumeEpoch,
    apply_op, set_lsn_after_record,
};
use redoubt_protocol::{
    Address, Append, BatchBuilder, CreateSegment, Epochs, GapFill, GapFillSender, GroupMember, ImageRequest,
    Membership, Message, NodeId, RangeReplyFormat, ReadPage, ReadRange, RecordBatch, RequestId, Seal,
    SegmentId, SenderId, Status, StatusRequest, TransferredPages, TruncationHistory, VolumeId, WriteHistory,
    Zone,
};

use crate::poll::{expect_ready, poll_once};

/// How many nodes there are.
pub const NODES: u16 = 6;
const PG: PgId = PgId::new(0);
const WRITER: SenderId = SenderId::new(1);

type ShardFuture = Pin<Box<dyn Future<Output = Result<(), ShardError>>>>;

#[derive(Clone, Default)]
pub struct CollectingOutbound(pub Rc<RefCell<Vec<Message>>>);

impl OutboundTransport for CollectingOutbound {
    fn deliver(&self, _to: SenderId, messages: &mut Vec<Message>) {
        self.0.borrow_mut().append(messages);
    }
}

/// The source of a writer that sends all its messages itself.
struct NoBatches;

impl redoubt_node::BatchSource for NoBatches {
    fn fetch_batches(&self, _max_bytes: usize, _messages: &mut Vec<Message>) -> bool {
        false
    }

    fn read_floor(&self) -> Lsn {
        Lsn::ZERO
    }

    fn request_vdl_and_read_floor(&self, _lsn: Lsn) {}
}

/// A test harness with six nodes in one shard. The harness acts as their writer.
pub struct ShardHarness {
    pub storage: CrashSimStorage,
    options: ShardOptions,
    local_node_count: u16,
    handle: ShardHandle,
    outbound: CollectingOutbound,
    shard_future: ShardFuture,
    membership: Arc<Membership>,
    epoch: VolumeEpoch,
    /// The writer's version of every page.
    pages: BTreeMap<PageId, Page>,
    /// Every record appended, as it was sent.
    records: Vec<RecordBatch>,
    /// The LSN of the last record appended.
    pub last_lsn: Lsn,
    /// Whether the writer omits the VDL from its messages.
    pub omits_vdl: bool,
    /// Whether the shard is kept from running, so that messages queue up for it.
    pub is_paused: bool,
    /// The SCL that each segment has acknowledged.
    scls: [Lsn; NODES as usize],
    responses: Vec<Message>,
    /// The last credit that the shard has reported.
    pub credit: Option<redoubt_protocol::LogCredit>,
    /// The error with which the shard stopped, if it has.
    pub exit_error: Option<ShardError>,
}

/// Returns the indexes of all storage nodes in the shard.
pub fn all_nodes() -> Vec<usize> {
    (0..usize::from(NODES)).collect()
}

fn address(node: usize) -> Address {
    Address { pg: PG, segment: SegmentId::new(node as u64 + 1) }
}

impl ShardHarness {
    /// Creates nodes with one protection group of eight pages, and a log of `chunks` chunks of 1 MiB.
    pub fn new(chunks: u64) -> ShardHarness {
        Self::with_local_nodes(chunks, NODES)
    }

    /// Like `new`, but the disk has no space for further log chunks.
    pub fn with_small_disk(chunks: u64) -> ShardHarness {
        let nodes = Self::new(chunks);
        nodes.storage.set_max_log_files(Some(chunks as usize));
        nodes
    }

    /// Like `new`, but only the first `local_node_count` nodes are in the shard. The others are unreachable.
    pub fn with_local_nodes(chunks: u64, local_node_count: u16) -> ShardHarness {
        Self::with_options(chunks, local_node_count, |_| ())
    }

    /// Like `with_local_nodes`, but `change` may change the shard's options.
    pub fn with_options(
        chunks: u64,
        local_node_count: u16,
        change: impl FnOnce(&mut ShardOptions),
    ) -> ShardHarness {
        Self::with_members(chunks, local_node_count, NODES, change)
    }

    /// Like `new`, but the group has only one segment.
    pub fn with_one_copy(chunks: u64) -> ShardHarness {
        Self::with_members(chunks, 1, 1, |_| ())
    }

    fn with_members(
        chunks: u64,
        local_node_count: u16,
        member_count: u16,
        change: impl FnOnce(&mut ShardOptions),
    ) -> ShardHarness {
        let mut options = ShardOptions {
            log_bytes: chunks << 20,
            chunk_bytes: 1 << 20,
            coalesce_threshold_chunks: 1,
            // Disable caching, so that every node is read from its own copies.
            cached_pages: 0,
            cached_blocks: 0,
            tail_cache_bytes: 0,
            prefetch_bytes: 1 << 20,
            cached_index_nodes: 4,
            scrub_period_ticks: 0,
            cipher: None,
        };
        change(&mut options);
        let members = (0..member_count).map(|node| GroupMember {
            segment: address(usize::from(node)).segment,
            node: NodeId::new(node),
            zone: Zone::new((node % 3) as u8),
            join_lsn: Lsn::ZERO,
        });
        let membership = Membership::with_default_quorums(MembershipEpoch::new(1), members.collect());
        let mut nodes = ShardHarness {
            storage: CrashSimStorage::new(),
            options,
            local_node_count,
            handle: ShardHandle::new(),
            outbound: CollectingOutbound::default(),
            shard_future: Box::pin(async { Ok(()) }),
            membership: Arc::new(membership.expect("equal members")),
            epoch: VolumeEpoch::new(1),
            pages: BTreeMap::new(),
            records: Vec::new(),
            last_lsn: Lsn::ZERO,
            omits_vdl: false,
            is_paused: false,
            scls: [Lsn::ZERO; NODES as usize],
            responses: Vec::new(),
            credit: None,
            exit_error: None,
        };
        nodes.start(true);
        let history = Arc::new(TruncationHistory::new(VolumeEpoch::ZERO));
        for node in all_nodes() {
            nodes.send(Message::CreateSegment(Box::new(CreateSegment {
                to: address(node),
                request: RequestId::new(0),
                volume: VolumeId::new([3; 16]),
                segment_pages: 8,
                volume_epoch: nodes.epoch,
                history: Arc::clone(&history),
                membership: Arc::clone(&nodes.membership),
            })));
        }
        nodes.seal(2, &all_nodes());
        nodes.write_history(&all_nodes());
        nodes
    }

    fn start(&mut self, is_new: bool) {
        self.handle = ShardHandle::new();
        let (storage, options, handle) = (Rc::new(self.storage.clone()), self.options, self.handle.clone());
        let outbound = Box::new(self.outbound.clone());
        let identity = ShardIdentity {
            log_id: 5,
            store_count: usize::from(self.local_node_count).min(3),
            log_chunk_bytes: options.chunk_bytes,
            nodes: (0..self.local_node_count)
                .map(|node| (NodeId::new(node), 100 * u64::from(node + 1)))
                .collect(),
        };
        self.shard_future = Box::pin(async move {
            let shard = match is_new {
                true => Shard::create(storage, identity, options, handle, outbound).await?,
                false => Shard::open(storage, options, handle, outbound).await?,
            };
            shard.run().await
        });
        self.exit_error = None;
        self.run_until_idle();
    }

    /// Simulates a crash, and restarts the nodes.
    pub fn restart(&mut self, seed: u64) {
        self.storage.kill(seed);
        self.start(false);
    }

    /// Polls the shard until it has nothing left to do.
    fn run_until_idle(&mut self) {
        // The waker is a no-op, so just poll a few more times than any work can need.
        for _ in 0..300 {
            if self.exit_error.is_none()
                && !self.is_paused
                && let Poll::Ready(ended) = poll_once(self.shard_future.as_mut())
            {
                self.exit_error = Some(ended.expect_err("nobody closed the nodes"));
            }
        }
        self.responses = std::mem::take(&mut *self.outbound.0.borrow_mut());
        for message in self.responses.iter().filter(|message| message.address().pg == PG) {
            self.credit = redoubt_protocol::LogCredit::from_message(message).or(self.credit);
            let scl = match message {
                Message::AppendAck(ack) => ack.scl,
                Message::HistoryWritten(written) => written.scl,
                _ => continue,
            };
            let node = message.address().segment.get() as usize - 1;
            self.scls[node] = self.scls[node].max(scl);
        }
    }

    /// Advances the shard's clock to this many seconds after its start.
    pub fn tick(&mut self, second: u64) {
        self.handle.tick(Duration::from_secs(second), Duration::default);
        self.run_until_idle();
    }

    /// Returns a message in which a peer sends a node the writer's version of all pages.
    pub fn transfer_of_all_pages(&self, node: usize) -> Message {
        Message::TransferredPages(TransferredPages {
            to: address(node),
            from: address(node + 1).segment,
            epochs: Epochs { volume: self.epoch, membership: MembershipEpoch::new(1) },
            source: GapFillSender::Peer,
            read_point: self.last_lsn,
            last_group_record_lsn: self.last_lsn,
            changed_after_lsn: Lsn::ZERO,
            first_page: PageId::new(0),
            next_page: None,
            images: self.pages.values().cloned().map(redoubt_node::pages::transfer::to_stored_page).collect(),
        })
    }

    /// Makes the shard send its notices to the writer, until the next restart.
    pub fn listen_for_notices(&self) {
        self.handle.set_batch_source(WRITER, Arc::new(NoBatches));
    }

    /// Sends the shard a message from the writer.
    pub fn send(&mut self, message: Message) {
        self.handle.send(WRITER, message);
        self.run_until_idle();
    }

    /// Returns the shard's counters.
    pub fn counters(&self) -> ShardCounters {
        assert!(self.exit_error.is_none(), "the nodes ended: {:?}", self.exit_error);
        self.handle.counters()
    }

    /// Asks a node for the status of its segment.
    pub fn status(&mut self, node: usize) -> Status {
        self.request_status(node, RequestId::new(0))
    }

    /// Like `status`, with a request ID that may have a meaning of its own.
    pub fn request_status(&mut self, node: usize, request: RequestId) -> Status {
        self.send(Message::StatusRequest(StatusRequest { to: address(node), request }));
        let status = self.responses.iter().find_map(|message| match message {
            Message::Status(status) => Some(*status),
            _ => None,
        });
        status.unwrap_or_else(|| panic!("no status: {:?} {:?}", self.responses, self.exit_error))
    }

    /// Returns the SCL that a node has acknowledged.
    pub fn scl(&self, node: usize) -> Lsn {
        self.scls[node]
    }

    /// Returns the total size of the records above `lsn`.
    pub fn record_bytes_above(&self, lsn: Lsn) -> u64 {
        self.records[lsn.get() as usize..].iter().map(|record| record.bytes().len() as u64).sum()
    }

    /// Returns the LSN that a write quorum has acknowledged. In these tests every record ends a mini-transaction.
    pub fn vdl(&self) -> Lsn {
        let mut scls = self.scls;
        // The nodes outside the shard count as keeping up with the first.
        scls[usize::from(self.local_node_count)..].fill(self.scls[0]);
        scls.sort_unstable();
        scls[2]
    }

    /// Sends these nodes a seal request with a new writer's epoch, so that they reject older epochs.
    pub fn seal(&mut self, epoch: u64, nodes: &[usize]) {
        self.epoch = VolumeEpoch::new(epoch);
        for node in nodes {
            let (to, volume_epoch) = (address(*node), self.epoch);
            self.send(Message::Seal(Seal { to, request: RequestId::new(1), volume_epoch }));
        }
    }

    /// Writes the current epoch's truncation history, which has no truncated ranges, to these nodes.
    pub fn write_history(&mut self, nodes: &[usize]) {
        let history = Arc::new(TruncationHistory::new(self.epoch));
        for node in nodes {
            self.send(Message::WriteHistory(WriteHistory {
                to: address(*node),
                request: RequestId::new(2),
                volume_epoch: self.epoch,
                history: Arc::clone(&history),
            }));
        }
    }

    fn append(&mut self, nodes: &[usize], has_read_floor: bool, batch: Option<RecordBatch>) {
        let vdl = if self.omits_vdl { Lsn::ZERO } else { self.vdl() };
        let read_floor = if has_read_floor { vdl } else { Lsn::ZERO };
        for node in nodes {
            let epochs = Epochs { volume: self.epoch, membership: MembershipEpoch::new(1) };
            let to = address(*node);
            let append = Append { to, epochs, vdl, pg_tail: vdl, read_floor, batch: batch.clone() };
            self.handle.send(WRITER, Message::Append(append));
        }
        self.run_until_idle();
    }

    /// Appends one record to the given nodes. The record adds `bytes` bytes to a page. If `has_read_floor` is false, no
    /// read floor is sent, so the nodes cannot coalesce.
    pub fn append_record(&mut self, page: u64, bytes: usize, nodes: &[usize], has_read_floor: bool) {
        self.add_record(page, &vec![b'a' + (self.last_lsn.get() % 26) as u8; bytes]);
        self.append(nodes, has_read_floor, self.records.last().cloned());
    }

    /// Appends `count` records to all nodes, in one incompressible batch.
    pub fn append_batch(&mut self, count: usize, bytes: usize) {
        let mut batch = Vec::new();
        for record in 0..count {
            let noise =
                (0..bytes).map(|at| BuildHasherDefault::<DefaultHasher>::new().hash_one((record, at)) as u8);
            self.add_record(0, &Vec::from_iter(noise));
            batch.extend_from_slice(self.records.last().expect("it was added").bytes());
        }
        self.append(&all_nodes(), true, Some(RecordBatch::parse(batch.into()).expect("they are linked")));
    }

    fn add_record(&mut self, page: u64, text: &[u8]) {
        let page = PageId::new(page);
        let image = self.pages.entry(page).or_insert_with(|| Page::never_written(page));
        let (prev_page_lsn, mut ops) = (image.lsn(), OpsBuf::new());
        let begin = Op::Initialise { kind: PageKind::new(7), special: &[] };
        for op in [begin, Op::InsertItem { slot: 0, bytes: text, shifts_slots: true }] {
            apply_op(image, &op).expect("the operation fits");
            ops.push(&op);
        }
        let lsn = self.last_lsn.next();
        set_lsn_after_record(image, lsn);
        let header = RecordHeader {
            lsn,
            page_id: page,
            pg: PG,
            prev_pg_lsn: self.last_lsn,
            prev_page_lsn,
            prev_volume_lsn: self.last_lsn,
            flags: RecordFlags::CPL,
        };
        let mut batch = BatchBuilder::default();
        batch.push(&header, ops.as_bytes());
        self.last_lsn = lsn;
        self.records.extend(batch.take());
    }

    /// Acts as a recovery: copies the next missing record to each node, and reports `vdl` as durable.
    pub fn copy_missing_record(&mut self, vdl: Lsn) {
        for node in all_nodes() {
            // Records are numbered from one.
            let Some(batch) = self.records.get(self.scl(node).get() as usize).cloned() else { continue };
            let epochs = Epochs { volume: self.epoch, membership: MembershipEpoch::new(1) };
            let (to, source) = (address(node), GapFillSender::Recovery);
            self.send(Message::GapFill(GapFill { to, epochs, source, vdl, pg_tail: vdl, batch }));
        }
    }

    /// Sends these nodes the current VDL, with a read floor equal to it.
    pub fn send_vdl_and_read_floor(&mut self, nodes: &[usize]) {
        self.append(nodes, true, None);
    }

    /// Makes `peer` request all pages from `node`, as of whatever LSN that node has reached.
    pub fn begin_transfer(&mut self, node: usize, peer: usize) {
        self.send(Message::ImageRequest(ImageRequest {
            to: address(node),
            from: address(peer).segment,
            epochs: Epochs { volume: self.epoch, membership: MembershipEpoch::new(1) },
            source: GapFillSender::Peer,
            read_point: Lsn::ZERO,
            pg_tail: Lsn::ZERO,
            changed_after_lsn: Lsn::ZERO,
            first_page: PageId::new(0),
        }));
    }

    /// Reads the latest version of a page from a node, which must serve it, and checks its contents.
    pub fn check_page(&mut self, node: usize, page: u64) {
        let page = PageId::new(page);
        let epochs = Epochs { volume: self.epoch, membership: MembershipEpoch::new(1) };
        let (to, request) = (address(node), RequestId::new(9));
        let (read_point, pg_tail) = (self.vdl(), self.vdl());
        self.send(Message::ReadPage(ReadPage { to, request, epochs, page, read_point, pg_tail }));
        let reply = self.responses.iter().find(|message| matches!(message, Message::PageReply(_)));
        let Some(Message::PageReply(reply)) = reply else {
            panic!("node {node} does not serve page {page}: {:?} {:?}", self.responses, self.exit_error);
        };
        let found = redoubt_protocol::decode_served_page(Some(page), &reply.image, decompress_page)
            .expect("undamaged");
        let expected = &self.pages[&page];
        assert!(
            found == *expected,
            "page {page} of node {node} is as of {}, not {}",
            found.lsn(),
            expected.lsn()
        );
    }
}

#[test]
fn a_segment_being_created_is_not_rejected_as_unknown() {
    let mut nodes = ShardHarness::new(6);
    let next =
        |member: &GroupMember| GroupMember { segment: SegmentId::new(member.segment.get() + 100), ..*member };
    let members: Vec<_> = nodes.membership.members().iter().map(next).collect();
    let (to, request) = (Address { pg: PgId::new(1), segment: members[0].segment }, RequestId::new(0));
    let create = CreateSegment {
        to,
        request,
        volume: VolumeId::new([3; 16]),
        segment_pages: 8,
        volume_epoch: nodes.epoch,
        history: Arc::new(TruncationHistory::new(VolumeEpoch::ZERO)),
        membership: Arc::new(
            Membership::with_default_quorums(MembershipEpoch::new(1), members).expect("six equal members"),
        ),
    };
    nodes.responses.clear();
    nodes.handle.send(WRITER, Message::CreateSegment(Box::new(create)));
    nodes.send(Message::StatusRequest(StatusRequest { to, request }));
    assert!(matches!(nodes.responses[..], [Message::Status(_)]), "{:?}", nodes.responses);
}

#[test]
fn a_sealed_newest_chunk_is_not_treated_as_damage() {
    let mut nodes = ShardHarness::new(6);
    nodes.append_record(1, 100, &all_nodes(), false);
    nodes.seal(3, &all_nodes());
    // Simulate a crash after this index was written but before the next generation started.
    let shape = LogConfig {
        cipher: None,
        log_id: LogId::new(5),
        chunk_bytes: nodes.options.chunk_bytes,
        max_chunks: 6,
        nodes: (0..NODES).map(NodeId::new).collect(),
        max_cached_blocks: 0,
        tail_cache_bytes: 0,
    };
    let (log, _) = expect_ready(Log::open(Rc::new(nodes.storage.clone()), shape)).expect("opened");
    assert!(expect_ready(log.seal_oldest_chunk()).expect("sealed").is_some());
    nodes.restart(0);
    for node in all_nodes() {
        let status = nodes.status(node);
        assert_eq!(
            (status.is_undamaged, status.volume_epoch, status.scl),
            (true, VolumeEpoch::new(3), nodes.last_lsn)
        );
    }
}

#[test]
fn creating_a_segment_does_not_replace_one_that_has_records() {
    let mut nodes = ShardHarness::new(6);
    nodes.append_record(1, 100, &all_nodes(), false);
    let member = GroupMember { segment: SegmentId::new(99), ..nodes.membership.members()[0] };
    nodes.send(Message::CreateSegment(Box::new(CreateSegment {
        to: Address { pg: PG, segment: member.segment },
        request: RequestId::new(0),
        volume: VolumeId::new([3; 16]),
        segment_pages: 8,
        volume_epoch: nodes.epoch.next(),
        history: Arc::new(TruncationHistory::new(VolumeEpoch::ZERO)),
        membership: Arc::new(
            Membership::with_default_quorums(MembershipEpoch::new(1), vec![member]).expect("one member"),
        ),
    })));
    assert!(matches!(nodes.responses[..], [Message::Rejected(_)]), "{:?}", nodes.responses);
}

#[test]
fn a_stored_page_is_sent_in_parts() {
    let mut nodes = ShardHarness::new(12);
    nodes.append_record(7, 100, &all_nodes(), true);
    while nodes.counters().chunks_recycled == 0 {
        nodes.append_record(0, 2500, &all_nodes(), true);
    }
    let (epochs, at) = (Epochs { volume: nodes.epoch, membership: MembershipEpoch::new(1) }, nodes.vdl());
    let first_read = ReadPage {
        to: address(0),
        request: RequestId::new(9),
        epochs,
        page: PageId::new(7),
        read_point: at,
        pg_tail: at,
    };
    for read in [
        Message::ReadPage(first_read),
        Message::ReadRange(ReadRange {
            first_page_request: first_read,
            page_mask: 1,
            filter: None,
            reply_format: RangeReplyFormat::Pages,
        }),
    ] {
        nodes.handle.send(WRITER, read);
        nodes.run_until_idle();
        let bytes = match &nodes.responses[..] {
            [Message::PageReply(reply)] => reply.image.len(),
            [Message::RangeReply(reply)] => reply.encoded_pages.len() - size_of::<u16>(),
            other => panic!("{other:?}"),
        };
        assert!(bytes < redoubt_page::PAGE_BYTES, "{bytes} bytes");
    }
}

/// Returns a harness in which node 0 has received the first message of a page transfer whose sender has stopped
/// responding.
fn harness_with_stalled_transfer() -> ShardHarness {
    let mut nodes = ShardHarness::new(8);
    nodes.seal(3, &all_nodes());
    nodes.send(Message::TransferredPages(TransferredPages {
        to: address(0),
        from: address(1).segment,
        epochs: Epochs { volume: nodes.epoch, membership: MembershipEpoch::new(1) },
        source: GapFillSender::Recovery,
        read_point: Lsn::new(9),
        last_group_record_lsn: Lsn::new(9),
        changed_after_lsn: Lsn::ZERO,
        first_page: PageId::new(0),
        next_page: Some(PageId::new(4)),
        images: Vec::new(),
    }));
    nodes
}

#[test]
fn a_segment_whose_transfer_timed_out_asks_its_neighbours_again() {
    let mut nodes = harness_with_stalled_transfer();
    nodes.write_history(&all_nodes());
    nodes.append_record(0, 100, &all_nodes()[1..], false);
    for second in 1..=12 {
        nodes.tick(second);
    }
    nodes.check_page(0, 0);
}

#[test]
fn a_request_for_pages_is_retried_without_gossip() {
    let mut nodes = harness_with_stalled_transfer();
    let asked = nodes.responses.clone();
    assert!(matches!(asked[..], [Message::ImageRequest(_)]), "{asked:?}");
    nodes.tick(2);
    assert_eq!(nodes.responses, asked);
}
