//! A simulated compute process, which takes a volume epoch, opens the volume, and writes and reads it. It acts only on
//! messages from segments, and not on the simulation's global state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use redoubt_page::compression::decompress_page;
use redoubt_page::{
    Lsn, MAX_IMAGE_FRAME_BYTES, Op, OpsBuf, Page, PageId, PageKind, VolumeEpoch, apply_op, compress_image,
    set_lsn_after_record,
};
use redoubt_protocol::{
    Address, Membership, MembershipCore, Message, NewRecord, NodeId, NodePool, ReadPage, RecoveryCore,
    RecoveryState, RequestId, TruncationHistory, VolumeGeometry, WriterCore, WriterEvent,
};

use crate::invariants::GroundTruth;
use crate::rng::Rng;

/// This bit is set in the IDs of read requests, to separate them from the writer's request IDs, which start at one.
const READ_REQUEST_BIT: u64 = 1 << 63;
/// One in this many records discards its page.
const RECORDS_PER_PAGE_DISCARD: u64 = 7;
/// One in this many records is a compressed image of its page.
const RECORDS_PER_COMPRESSED_IMAGE: u64 = 3;

/// A page read that has been requested but has no response yet.
#[derive(Clone, Copy, Debug)]
pub struct PendingRead {
    page: PageId,
    read_lsn: Lsn,
}

/// The number of messages that a connection accepts per send window.
const SEND_WINDOW_MESSAGES: u32 = 6;
/// The length of each period in which a simulated connection accepts only a limited number of messages.
const SEND_WINDOW_DURATION_US: u64 = 400;

/// Limits the rate at which a connection accepts messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct SendRateWindow {
    start_us: u64,
    send_attempts: u32,
}

impl SendRateWindow {
    /// Reserves capacity for one message. Returns whether there was any.
    pub fn try_reserve(&mut self, now_us: u64) -> bool {
        if now_us >= self.start_us + SEND_WINDOW_DURATION_US {
            *self = SendRateWindow { start_us: now_us, send_attempts: 0 };
        }
        self.send_attempts += 1;
        self.send_attempts <= SEND_WINDOW_MESSAGES
    }
}

/// A simulated compute process that recovers the volume and then acts as its writer.
pub struct ComputeProcess {
    /// The volume epoch that the process has taken.
    pub epoch: VolumeEpoch,
    /// Whether the process is running.
    pub is_alive: bool,
    /// The interval between the process's ticks, at which it resends lost messages.
    pub tick_us: u64,
    recovery: RecoveryCore,
    has_recovery_decided: bool,
    /// Whether, between ticks, the writer sends only to the fastest write quorum of segments, as a real writer does
    /// over a network. Otherwise it always sends to all segments.
    pub sends_to_quorum_first: bool,
    /// Whether a tick has occurred since the writer last sent its pending messages.
    pub has_ticked: bool,
    /// The send window of the connection to each segment.
    pub send_windows: BTreeMap<Address, SendRateWindow>,
    /// The writer state machine, once the volume is open.
    pub writer: Option<WriterCore>,
    history: Arc<TruncationHistory>,
    geometry: VolumeGeometry,
    /// The current pages in this process's memory.
    pages: BTreeMap<PageId, Page>,
    pending_reads: BTreeMap<RequestId, PendingRead>,
    next_read_id: u64,
    /// The pages that were read and verified, with their read points.
    pub verified_reads: BTreeSet<(PageId, Lsn)>,
    /// The recent read points that reads may still use. The read floor is the oldest of them.
    read_points: VecDeque<Lsn>,
    /// The membership state machine, which replaces and repairs segments.
    pub membership_core: MembershipCore,
    /// The time when the process started.
    pub started_us: u64,
    /// Whether the metadata store has been rolled back. A recovery's choice of VDL is then not final until it has
    /// finished sealing the segments.
    pub may_have_stale_metadata: bool,
    /// Whether some of the process's records discard their page.
    pub has_page_discards: bool,
    /// Whether some of the process's records are compressed page images.
    pub has_compressed_images: bool,
    next_value: u64,
}

/// The effect of a message on a compute process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageOutcome {
    /// The message changed nothing that the simulation tracks.
    Nothing,
    /// The VDL advanced. The value is the number of MTRs spanning several groups that became durable.
    VdlAdvanced(u64),
    /// A newer writer exists.
    Fenced,
    /// A page read returned the correct page.
    ReadVerified,
    /// A page read was rejected.
    ReadRejected(&'static str),
}

impl ComputeProcess {
    /// Creates a process that has taken `epoch` and starts recovering the volume.
    pub fn start(
        epoch: VolumeEpoch,
        tick_us: u64,
        allocation_limit: u64,
        geometry: VolumeGeometry,
        memberships: Vec<Arc<Membership>>,
        membership_core: MembershipCore,
    ) -> ComputeProcess {
        ComputeProcess {
            epoch,
            is_alive: true,
            sends_to_quorum_first: epoch.get().is_multiple_of(3),
            has_ticked: false,
            tick_us,
            recovery: RecoveryCore::start(epoch, allocation_limit, memberships),
            has_recovery_decided: false,
            send_windows: BTreeMap::new(),
            writer: None,
            history: Arc::new(TruncationHistory::new(epoch)),
            geometry,
            pages: BTreeMap::new(),
            pending_reads: BTreeMap::new(),
            verified_reads: BTreeSet::new(),
            next_read_id: 1,
            read_points: VecDeque::new(),
            membership_core,
            started_us: 0,
            may_have_stale_metadata: false,
            has_page_discards: false,
            has_compressed_images: false,
            next_value: 0,
        }
    }

    /// Injects a bug into the process's state machines.
    #[cfg(feature = "injected-bugs")]
    pub fn inject_bug(&mut self, bug: redoubt_protocol::InjectedBug) {
        self.recovery.inject_bug(bug);
        self.membership_core.inject_bug(bug);
    }

    /// Returns the state of the recovery.
    pub fn recovery_state(&self) -> &RecoveryState {
        self.recovery.state()
    }

    /// Returns the next message that the recovery has to send.
    pub fn poll_recovery(&mut self) -> Option<(Address, Message)> {
        self.recovery.poll_output()
    }

    /// Checks the recovery's progress and creates the writer when it completes. Returns whether the volume has just
    /// been opened.
    pub fn check_recovery_progress(&mut self, truth: &mut GroundTruth, max_straggler_bytes: u64) -> bool {
        let is_binding = self.recovery.is_sealed() || !self.may_have_stale_metadata;
        if let Some(decision) = self.recovery.decision().filter(|_| !self.has_recovery_decided && is_binding)
        {
            truth.on_recovery_decided(self.epoch, decision);
            self.has_recovery_decided = true;
        }
        if self.writer.is_some() || *self.recovery.state() != RecoveryState::Open {
            return false;
        }
        let start = self.recovery.writer_start(
            self.geometry,
            redoubt_protocol::MIN_UNACKED_LIMIT_BYTES,
            max_straggler_bytes,
        );
        let start = start.expect("an open volume has a start");
        truth.on_volume_opened(&start);
        self.history = Arc::clone(&start.history);
        for page in truth.pages() {
            self.pages.insert(page, truth.page_at(&self.history, page, start.vdl));
        }
        self.read_points.push_back(start.vdl);
        self.writer = Some(WriterCore::open(start));
        true
    }

    /// Ticks the writer, or the recovery if the volume is not open yet, so that it resends lost messages.
    pub fn tick(&mut self) {
        self.has_ticked = true;
        match &mut self.writer {
            Some(writer) => writer.on_tick(),
            None => self.recovery.on_tick(),
        }
    }

    /// Ticks the membership state machine.
    pub fn tick_membership(&mut self, now_us: u64, unreachable: Vec<NodeId>, pool: NodePool) {
        self.membership_core.set_node_pool(Some(pool));
        self.membership_core.update_reachability((now_us - self.started_us) / 1000, unreachable.into_iter());
        match &mut self.writer {
            Some(writer) => self.membership_core.advance_membership_changes(writer),
            None => self.membership_core.assist_stalled_recovery(&mut self.recovery),
        }
        self.has_recovery_decided &= self.recovery.decision().is_some();
    }

    /// Handles a message from a segment.
    pub fn on_message(&mut self, message: &Message, truth: &mut GroundTruth) -> MessageOutcome {
        if let Some(heard) = self.handle_read_response(message, truth) {
            return heard;
        }
        self.membership_core.on_message(message);
        let Some(writer) = &mut self.writer else {
            self.recovery.on_message(message);
            return if matches!(self.recovery.state(), RecoveryState::Fenced(_)) {
                MessageOutcome::Fenced
            } else {
                MessageOutcome::Nothing
            };
        };
        let event = writer.on_message(message);
        truth.check_vcl(self.epoch, writer.vdl(), writer.vcl());
        match event {
            WriterEvent::VdlAdvanced => {
                MessageOutcome::VdlAdvanced(truth.on_acknowledged(self.epoch, writer.vdl()))
            }
            WriterEvent::Fenced { .. } => MessageOutcome::Fenced,
            WriterEvent::ImpossibleSegmentReport(from) if !truth.is_damaged(from.segment) => {
                panic!("a segment contradicts the writer of epoch {}: {message:?}", self.epoch)
            }
            _ => MessageOutcome::Nothing,
        }
    }

    fn handle_read_response(&mut self, message: &Message, truth: &GroundTruth) -> Option<MessageOutcome> {
        match message {
            Message::PageReply(reply) => {
                let Some(read) = self.pending_reads.remove(&reply.request) else {
                    return Some(MessageOutcome::Nothing);
                };
                let found =
                    redoubt_protocol::decode_served_page(Some(read.page), &reply.image, decompress_page)
                        .unwrap_or_else(|| panic!("{:?} sent page {} damaged", reply.from, read.page));
                let expected = truth.page_at(&self.history, read.page, read.read_lsn);
                assert!(
                    found == expected,
                    "page {} as of {} from {:?} is as of LSN {}, not {}",
                    read.page,
                    read.read_lsn,
                    reply.from,
                    found.lsn(),
                    expected.lsn()
                );
                self.verified_reads.insert((read.page, read.read_lsn));
                Some(MessageOutcome::ReadVerified)
            }
            Message::Rejected(refused) if refused.request.get() & READ_REQUEST_BIT != 0 => {
                self.pending_reads.remove(&refused.request);
                Some(MessageOutcome::ReadRejected(match refused.reason {
                    redoubt_protocol::RejectReason::Behind { .. } => "read refused: behind",
                    redoubt_protocol::RejectReason::BelowReadFloor { .. } => "read refused: below the floor",
                    redoubt_protocol::RejectReason::Damaged => "read refused: damaged",
                    redoubt_protocol::RejectReason::NoPages => "read refused: a bare tail",
                    _ => "read refused: epoch or segment",
                }))
            }
            _ => None,
        }
    }

    /// Appends one MTR that changes these pages. Returns false if the writer has no capacity for it. Each page is
    /// either discarded or gets an item that identifies the writer, the MTR and the page.
    pub fn append_mtr(&mut self, pages: &[PageId], padding: usize, truth: &mut GroundTruth) -> bool {
        let Some(writer) = &mut self.writer else { return false };
        let mut records = Vec::new();
        self.next_value += 1;
        for page in pages {
            let mut image = self.pages.get(page).cloned().unwrap_or_else(|| Page::never_written(*page));
            let is_freed = self.has_page_discards
                && (self.next_value + page.get()).is_multiple_of(RECORDS_PER_PAGE_DISCARD);
            let prev_page_lsn = if is_freed || image.is_blank() { Lsn::ZERO } else { image.lsn() };
            let mut text = format!("e{} m{} p{page} ", self.epoch, self.next_value).into_bytes();
            text.resize(text.len() + padding, b'.');
            let mut ops = change_page(&mut image, (!is_freed).then_some(&text[..]));
            if self.has_compressed_images
                && !is_freed
                && (self.next_value + page.get()).is_multiple_of(RECORDS_PER_COMPRESSED_IMAGE)
            {
                ops.clear();
                ops.push(&compress_image(&image, &mut [0; MAX_IMAGE_FRAME_BYTES]).expect("text shrinks"));
            }
            records.push((*page, prev_page_lsn, ops, image));
        }
        let bytes: usize = records.iter().map(|(_, _, ops, _)| ops.len_bytes()).sum();
        let Some(budget) = writer.reserve_append_budget(records.len() as u32, bytes as u64) else {
            return false;
        };
        let new = records.iter().map(|(page, prev_page_lsn, ops, _)| NewRecord {
            page: *page,
            prev_page_lsn: *prev_page_lsn,
            ops: ops.as_bytes(),
        });
        let mut numbers = Vec::new();
        writer.append(budget, new, |_, lsn| numbers.push(lsn));
        let mut told = Vec::new();
        for ((page, _, _, mut image), lsn) in records.into_iter().zip(numbers) {
            set_lsn_after_record(&mut image, lsn);
            let pg = self.geometry.pg_of(page);
            self.pages.insert(page, image.clone());
            told.push((lsn, pg, image));
        }
        truth.on_appended(self.epoch, told);
        true
    }

    /// Builds a request to read a page from a segment, at a random read point not below the read floor.
    pub fn build_read_request(&mut self, to: Address, page: PageId, rng: &mut Rng) -> Option<Message> {
        let writer = self.writer.as_ref()?;
        let (vdl, read_floor) = (writer.vdl(), writer.read_floor());
        // Usually read at the current VDL, and otherwise at an earlier VDL of this writer.
        let older = self.read_points.iter().filter(|p| **p >= read_floor).nth(rng.next_below(4)).copied();
        self.build_read_request_at(
            to,
            page,
            if rng.chance_permille(700) { vdl } else { older.unwrap_or(vdl) },
        )
    }

    /// Builds a request to read a page from a segment as of `read_lsn`, which must be a current or earlier VDL of this
    /// writer.
    pub fn build_read_request_at(&mut self, to: Address, page: PageId, read_lsn: Lsn) -> Option<Message> {
        let writer = self.writer.as_ref()?;
        let (epochs, pg_tail) = (writer.epochs(to)?, writer.pg_tail(to.pg)?);
        let request = RequestId::new(READ_REQUEST_BIT | self.next_read_id);
        self.next_read_id += 1;
        self.pending_reads.insert(request, PendingRead { page, read_lsn });
        Some(Message::ReadPage(ReadPage { to, request, epochs, page, read_point: read_lsn, pg_tail }))
    }

    /// Adds the current VDL to the list of simulated read points, keeps the newest `keep` of them, and advances the
    /// read floor to the oldest one kept.
    pub fn advance_read_floor(&mut self, keep: usize) {
        let Some(writer) = &mut self.writer else { return };
        if self.read_points.back() != Some(&writer.vdl()) {
            self.read_points.push_back(writer.vdl());
        }
        while self.read_points.len() > keep {
            self.read_points.pop_front();
        }
        if let Some(read_floor) =
            self.read_points.front().filter(|read_floor| **read_floor > writer.read_floor())
        {
            writer.set_read_floor(*read_floor);
        }
    }

    /// Frees the memory of a process that has ended.
    pub fn forget_pages(&mut self) {
        self.pages.clear();
    }

    /// Abandons all pending reads.
    pub fn abandon_reads(&mut self) {
        self.pending_reads.clear();
    }

    /// Returns the number of reads that have no response yet.
    pub fn pending_read_count(&self) -> usize {
        self.pending_reads.len()
    }
}

/// Inserts `text` as the first item of a page, reinitialising the page if it is full. If `text` is `None`, discards the
/// page instead. Returns the operations.
fn change_page(image: &mut Page, text: Option<&[u8]>) -> OpsBuf {
    let mut ops = OpsBuf::new();
    let mut push = |op: Op<'_>, image: &mut Page| {
        apply_op(image, &op).expect("the operation fits");
        ops.push(&op);
    };
    // Like the engine, do not read a free page before reusing it.
    if text.is_none() || image.is_blank() {
        push(Op::Discard, image);
    }
    let Some(text) = text else { return ops };
    if image.is_blank() || !image.is_initialised() || !image.fits(text.len()) {
        push(Op::Initialise { kind: PageKind::new(7), special: b"special" }, image);
    }
    push(Op::InsertItem { slot: 0, bytes: text, shifts_slots: true }, image);
    ops
}
