//! A simulated compute process, which takes a volume epoch, opens the volume, and writes and reads it. It acts only on
//! messages from segments, and not on the simulation's global state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use redoubt_node::pages::blob::decompress;
use redoubt_page::{Lsn, Op, OpsBuf, Page, PageId, PageKind, VolumeEpoch, apply_op, finish};
use redoubt_protocol::{
    Address, History, Membership, MembershipCore, Message, NewRecord, NodeId, NodePool, OpeningCore,
    OpeningState, ReadPage, RequestId, VolumeGeometry, WriterCore, WriterEvent,
};

use crate::rng::Rng;
use crate::truth::Truth;

/// This bit is set in the IDs of read requests, to separate them from the writer's request IDs, which start at one.
const READ_REQUEST: u64 = 1 << 63;
/// One in this many records discards its page.
const DISCARD_ONE_IN: u64 = 7;

/// A page read that has been requested but has no response yet.
#[derive(Clone, Copy, Debug)]
pub struct PendingRead {
    page: PageId,
    at: Lsn,
}

/// The number of messages that a connection accepts per send window.
const ROOM_MESSAGES: u32 = 6;
/// The duration of a send window.
const ROOM_US: u64 = 400;

/// Limits the rate at which a connection accepts messages.
#[derive(Clone, Copy, Debug, Default)]
pub struct Room {
    since_us: u64,
    taken: u32,
}

impl Room {
    /// Reserves capacity for one message. Returns whether there was any.
    pub fn take(&mut self, now_us: u64) -> bool {
        if now_us >= self.since_us + ROOM_US {
            *self = Room { since_us: now_us, taken: 0 };
        }
        self.taken += 1;
        self.taken <= ROOM_MESSAGES
    }
}

/// A simulated compute process that recovers the volume and then acts as its writer.
pub struct Compute {
    /// The volume epoch that the process has taken.
    pub epoch: VolumeEpoch,
    /// Whether the process is running.
    pub is_alive: bool,
    /// The interval between its ticks, at which it resends lost messages.
    pub tick_us: u64,
    opening: OpeningCore,
    has_decided: bool,
    /// Whether the writer sends only to the leading quorum between ticks, as it does over a network. Otherwise it
    /// always sends to all segments.
    pub is_paced: bool,
    /// Whether a tick has occurred since the writer last sent.
    pub has_ticked: bool,
    /// The send window of the connection to each segment.
    pub rooms: BTreeMap<Address, Room>,
    /// The writer state machine, once the volume is open.
    pub writer: Option<WriterCore>,
    history: Arc<History>,
    geometry: VolumeGeometry,
    /// The current pages in this process's memory.
    pages: BTreeMap<PageId, Page>,
    reads: BTreeMap<RequestId, PendingRead>,
    next_read: u64,
    /// The pages that were read and verified, with their read points.
    pub compared: BTreeSet<(PageId, Lsn)>,
    /// The recent read points that reads may still use. The read floor is the oldest of them.
    points: VecDeque<Lsn>,
    /// The membership state machine, which replaces and repairs segments.
    pub members: MembershipCore,
    /// The time when the process started.
    pub started_us: u64,
    /// Whether the metadata store has been rolled back. A recovery decision is then not binding until sealing is
    /// complete.
    pub may_be_misled: bool,
    /// Whether some of the process's records discard their page.
    pub has_discards: bool,
    next_value: u64,
}

/// The effect of a message on a compute process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Heard {
    /// Nothing of interest happened.
    Nothing,
    /// The VDL advanced. The value is the number of MTRs spanning several groups that became durable.
    Advanced(u64),
    /// A newer writer exists.
    Fenced,
    /// A page read returned the correct page.
    Compared,
    /// A page read was rejected.
    ReadRefused(&'static str),
}

impl Compute {
    /// Creates a process that has taken `epoch` and starts recovering the volume.
    pub fn start(
        epoch: VolumeEpoch,
        tick_us: u64,
        allocation_limit: u64,
        geometry: VolumeGeometry,
        memberships: Vec<Arc<Membership>>,
        members: MembershipCore,
    ) -> Compute {
        Compute {
            epoch,
            is_alive: true,
            is_paced: epoch.get().is_multiple_of(3),
            has_ticked: false,
            tick_us,
            opening: OpeningCore::start(epoch, allocation_limit, memberships),
            has_decided: false,
            rooms: BTreeMap::new(),
            writer: None,
            history: Arc::new(History::new(epoch)),
            geometry,
            pages: BTreeMap::new(),
            reads: BTreeMap::new(),
            compared: BTreeSet::new(),
            next_read: 1,
            points: VecDeque::new(),
            members,
            started_us: 0,
            may_be_misled: false,
            has_discards: false,
            next_value: 0,
        }
    }

    /// Injects a bug into the process's state machines.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, planted: redoubt_protocol::Planted) {
        self.opening.plant(planted);
        self.members.plant(planted);
    }

    /// Returns the state of the recovery.
    pub fn opening(&self) -> &OpeningState {
        self.opening.state()
    }

    /// Returns the next message that the recovery has to send.
    pub fn poll_opening(&mut self) -> Option<(Address, Message)> {
        self.opening.poll_output()
    }

    /// Checks the recovery's progress and creates the writer when it completes. Returns whether the volume has just
    /// been opened.
    pub fn look(&mut self, truth: &mut Truth, max_straggler_bytes: u64) -> bool {
        let is_binding = self.opening.is_sealed() || !self.may_be_misled;
        if let Some(decision) = self.opening.decision().filter(|_| !self.has_decided && is_binding) {
            truth.decided(self.epoch, decision);
            self.has_decided = true;
        }
        if self.writer.is_some() || *self.opening.state() != OpeningState::Open {
            return false;
        }
        let start = self.opening.writer_start(
            self.geometry,
            redoubt_protocol::MIN_UNACKED_BYTES,
            max_straggler_bytes,
        );
        let start = start.expect("an open volume has a start");
        truth.opened(&start);
        self.history = Arc::clone(&start.history);
        for page in truth.pages() {
            self.pages.insert(page, truth.page_at(&self.history, page, start.vdl));
        }
        self.points.push_back(start.vdl);
        self.writer = Some(WriterCore::open(start));
        true
    }

    /// Ticks the writer, or the recovery if the volume is not open yet, so that it resends lost messages.
    pub fn tick(&mut self) {
        self.has_ticked = true;
        match &mut self.writer {
            Some(writer) => writer.on_tick(),
            None => self.opening.on_tick(),
        }
    }

    /// Ticks the membership state machine.
    pub fn tick_members(&mut self, now_us: u64, unreachable: Vec<NodeId>, pool: NodePool) {
        self.members.set_pool(Some(pool));
        self.members.observe((now_us - self.started_us) / 1000, unreachable.into_iter());
        match &mut self.writer {
            Some(writer) => self.members.tick_writer(writer),
            None => self.members.tick_opening(&mut self.opening),
        }
        self.has_decided &= self.opening.decision().is_some();
    }

    /// Handles a message from a segment.
    pub fn on_message(&mut self, message: &Message, truth: &mut Truth) -> Heard {
        if let Some(heard) = self.take_read(message, truth) {
            return heard;
        }
        self.members.on_message(message);
        let Some(writer) = &mut self.writer else {
            self.opening.on_message(message);
            return if matches!(self.opening.state(), OpeningState::Fenced(_)) {
                Heard::Fenced
            } else {
                Heard::Nothing
            };
        };
        let event = writer.on_message(message);
        truth.saw_vcl(self.epoch, writer.vdl(), writer.vcl());
        match event {
            WriterEvent::VdlAdvanced => Heard::Advanced(truth.acknowledged(self.epoch, writer.vdl())),
            WriterEvent::Fenced { .. } => Heard::Fenced,
            WriterEvent::Contradiction(from) if !truth.is_damaged(from.segment) => {
                panic!("a segment contradicts the writer of epoch {}: {message:?}", self.epoch)
            }
            _ => Heard::Nothing,
        }
    }

    fn take_read(&mut self, message: &Message, truth: &Truth) -> Option<Heard> {
        match message {
            Message::PageReply(reply) => {
                let Some(read) = self.reads.remove(&reply.request) else { return Some(Heard::Nothing) };
                let found = redoubt_protocol::served_page(Some(read.page), &reply.image, decompress)
                    .unwrap_or_else(|| panic!("{:?} sent page {} damaged", reply.from, read.page));
                let expected = truth.page_at(&self.history, read.page, read.at);
                assert!(
                    found == expected,
                    "page {} as of {} from {:?} is as of LSN {}, not {}",
                    read.page,
                    read.at,
                    reply.from,
                    found.lsn(),
                    expected.lsn()
                );
                self.compared.insert((read.page, read.at));
                Some(Heard::Compared)
            }
            Message::Refused(refused) if refused.request.get() & READ_REQUEST != 0 => {
                self.reads.remove(&refused.request);
                Some(Heard::ReadRefused(match refused.reason {
                    redoubt_protocol::Refusal::Behind { .. } => "read refused: behind",
                    redoubt_protocol::Refusal::BelowReadFloor { .. } => "read refused: below the floor",
                    redoubt_protocol::Refusal::Damaged => "read refused: damaged",
                    redoubt_protocol::Refusal::NoPages => "read refused: a bare tail",
                    _ => "read refused: epoch or segment",
                }))
            }
            _ => None,
        }
    }

    /// Appends one MTR that changes these pages. Returns false if the writer has no capacity for it. Each page is
    /// either discarded or gets an item that identifies the writer, the MTR and the page.
    pub fn append(&mut self, pages: &[PageId], padding: usize, truth: &mut Truth) -> bool {
        let Some(writer) = &mut self.writer else { return false };
        let mut records = Vec::new();
        self.next_value += 1;
        for page in pages {
            let mut image = self.pages.get(page).cloned().unwrap_or_else(|| Page::absent(*page));
            let is_freed = self.has_discards && (self.next_value + page.get()).is_multiple_of(DISCARD_ONE_IN);
            let prev_page_lsn = if is_freed || image.is_blank() { Lsn::ZERO } else { image.lsn() };
            let mut text = format!("e{} m{} p{page} ", self.epoch, self.next_value).into_bytes();
            text.resize(text.len() + padding, b'.');
            let ops = change(&mut image, (!is_freed).then_some(&text[..]));
            records.push((*page, prev_page_lsn, ops, image));
        }
        let bytes: usize = records.iter().map(|(_, _, ops, _)| ops.len_bytes()).sum();
        let Some(budget) = writer.reserve(records.len() as u32, bytes as u64) else { return false };
        let new = records.iter().map(|(page, prev_page_lsn, ops, _)| NewRecord {
            page: *page,
            prev_page_lsn: *prev_page_lsn,
            ops: ops.as_bytes(),
        });
        let mut numbers = Vec::new();
        writer.append(budget, new, |_, lsn| numbers.push(lsn));
        let mut told = Vec::new();
        for ((page, _, _, mut image), lsn) in records.into_iter().zip(numbers) {
            finish(&mut image, lsn);
            let pg = self.geometry.pg_of(page);
            self.pages.insert(page, image.clone());
            told.push((lsn, pg, image));
        }
        truth.appended(self.epoch, told);
        true
    }

    /// Builds a request to read a page from a segment, at a random read point not below the read floor.
    pub fn read(&mut self, to: Address, page: PageId, rng: &mut Rng) -> Option<Message> {
        let writer = self.writer.as_ref()?;
        let (vdl, floor) = (writer.vdl(), writer.read_floor());
        // Usually read at the current VDL, and otherwise at an earlier VDL of this writer.
        let older = self.points.iter().filter(|p| **p >= floor).nth(rng.below(4)).copied();
        self.read_at(to, page, if rng.permille(700) { vdl } else { older.unwrap_or(vdl) })
    }

    /// Builds a request to read a page from a segment as of `at`, which must be a VDL of this writer.
    pub fn read_at(&mut self, to: Address, page: PageId, at: Lsn) -> Option<Message> {
        let writer = self.writer.as_ref()?;
        let (epochs, pg_tail) = (writer.epochs(to)?, writer.pg_tail(to.pg)?);
        let request = RequestId::new(READ_REQUEST | self.next_read);
        self.next_read += 1;
        self.reads.insert(request, PendingRead { page, at });
        Some(Message::ReadPage(ReadPage { to, request, epochs, page, read_point: at, pg_tail }))
    }

    /// Adds the current VDL to the read points, retains the newest `keep` of them, and advances the read floor to the
    /// oldest.
    pub fn move_floor(&mut self, keep: usize) {
        let Some(writer) = &mut self.writer else { return };
        if self.points.back() != Some(&writer.vdl()) {
            self.points.push_back(writer.vdl());
        }
        while self.points.len() > keep {
            self.points.pop_front();
        }
        if let Some(floor) = self.points.front().filter(|floor| **floor > writer.read_floor()) {
            writer.set_read_floor(*floor);
        }
    }

    /// Abandons all pending reads.
    pub fn forget_reads(&mut self) {
        self.reads.clear();
    }

    /// Returns the number of reads that have no response yet.
    pub fn open_reads(&self) -> usize {
        self.reads.len()
    }
}

/// Inserts `text` as the first item of a page, reinitialising the page if it is full. If `text` is `None`, discards the
/// page instead. Returns the operations.
fn change(image: &mut Page, text: Option<&[u8]>) -> OpsBuf {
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
    push(Op::InsertItem { slot: 0, bytes: text, shift: true }, image);
    ops
}
