//! What all clones of a volume share: the writer's machine under one short lock, and what hangs on it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use redoubt_page::{Lsn, PgId};
use redoubt_protocol::{
    Address, Append, AskStatus, Budget, DISK_FULL_NOTICE, Message, NodeId, Refusal, RequestId, SegmentId,
    SegmentView, VolumeId, WriterCore, WriterEvent,
};

use crate::confirmation::Confirmation;
use crate::disk_full::DiskFull;
use crate::error::VolumeError;
use crate::following::Fetches;
use crate::growth::Growth;
use crate::membership::{Changes, Unreachable};
use crate::metadata::{MetadataStore, VolumeRecord};
use crate::reads::Reads;
use crate::stock::Stock;
use crate::tail::Tail;
use crate::throttle::{Throttling, unlock_and_notify};
use crate::transport::{Load, Transport};
use crate::waiters::{Due, Waiters};

/// Requests of reads have this bit in their numbers; the writer's machine counts from one.
pub(crate) const READ_REQUEST: u64 = 1 << 63;
/// Requests to make segments.
pub(crate) const CREATE_REQUEST: u64 = 1 << 62;
/// Requests for records.
pub(crate) const FETCH_REQUEST: u64 = 1 << 61;

/// Records of open transactions leave with a commit, or when there are so many bytes of them.
const GATHERED_BYTES: u64 = 64 << 10;

/// See the module.
pub(crate) struct Core {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) metadata: Arc<dyn MetadataStore>,
    pub(crate) waiters: Waiters,
    pub(crate) reads: Reads,
    pub(crate) confirmation: Confirmation,
    pub(crate) writing: Mutex<Writing>,
    pub(crate) stock: Stock,
    /// Room may have become free for another mini-transaction.
    pub(crate) room: Condvar,
    /// The position that nodes wait to hear has been reached; the highest number when none does.
    wanted: AtomicU64,
    /// The floor the engine wants; it reaches the nodes with the next batch.
    read_floor: AtomicU64,
    /// The lowest of the followers' holds on it.
    held_floor: AtomicU64,
    pub(crate) fetches: Fetches,
    /// The highest LSN that somebody has waited for.
    awaited: AtomicU64,
    /// The transport was rung and has not fetched yet.
    is_rung: AtomicBool,
    /// Held while the volume grows, so that one group is made at a time. Keeps a growth that the store interrupted.
    pub(crate) growing: Mutex<Option<Growth>>,
    /// Answers that growth has not taken yet.
    pub(crate) created: Mutex<Vec<Message>>,
    pub(crate) creation_answered: Condvar,
    /// The volume serves reads early: it sends nothing else, and the other messages are still the opening's.
    pub(crate) is_recovering: AtomicBool,
    /// Changes of membership.
    pub(crate) changes: Changes,
    pub(crate) volume: VolumeId,
    pub(crate) segment_pages: u64,
    /// Pages there is a group for.
    pub(crate) page_count: AtomicU64,
}

/// What is known of a group without asking the writer's machine.
#[derive(Clone, Copy, Debug, Default)]
struct Dirty {
    is_listed: bool,
    /// Records were appended since everything was last sent.
    has_records: bool,
}

/// What a group still has to send after it was loaded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unsent {
    Nothing,
    /// What the pace or the transport does not take now.
    NotDue,
    /// What the limit of bytes kept back.
    OverLimit,
}

/// The writer's machine and which groups have something to send.
pub(crate) struct Writing {
    pub(crate) writer: WriterCore,
    /// The budgets of [`Core::stock`].
    pub(crate) stocked: Vec<Budget>,
    /// Where each segment is.
    pub(crate) nodes: BTreeMap<SegmentId, NodeId>,
    /// Groups with something to send, and which those are.
    dirty: VecDeque<PgId>,
    is_dirty: Vec<Dirty>,
    announce: bool,
    /// Bytes of changes appended since the volume was opened, once and not per copy.
    pub(crate) redo_bytes: u64,
    /// Those of them that were appended since something was last sent.
    gathered_bytes: u64,
    /// The highest position that nodes wanted to hear of and were told.
    announced: u64,
    /// Segments that cannot serve, and why.
    pub(crate) failed: BTreeMap<Address, Refusal>,
    /// The group whose segments the last tick asked whether they are there.
    probed: u32,
    /// Nodes to which there is no connection.
    pub(crate) unreachable: Unreachable,
    pub(crate) tail: Tail,
    pub(crate) disk_full: DiskFull,
    pub(crate) throttling: Throttling,
}

impl Writing {
    /// A group has something to send, records perhaps.
    #[inline]
    pub(crate) fn mark(&mut self, pg: PgId, has_records: bool) {
        let at = pg.get() as usize;
        if self.is_dirty.len() <= at {
            self.is_dirty.resize(at + 1, Dirty::default());
        }
        let dirty = &mut self.is_dirty[at];
        dirty.has_records |= has_records;
        if !std::mem::replace(&mut dirty.is_listed, true) {
            self.dirty.push_back(pg);
        }
    }

    /// So many bytes of changes were appended. Returns whether they must not wait for a commit.
    #[inline]
    pub(crate) fn gather(&mut self, bytes: u64) -> bool {
        self.redo_bytes += bytes;
        self.gathered_bytes += bytes;
        self.gathered_bytes >= GATHERED_BYTES
    }

    /// Whether there are records that nobody has asked to be sent.
    pub(crate) fn has_gathered(&self) -> bool {
        self.gathered_bytes > 0
    }

    /// As `has_gathered`, for a caller that has them sent.
    pub(crate) fn take_gathered(&mut self) -> bool {
        std::mem::take(&mut self.gathered_bytes) > 0
    }

    fn mark_awake(&mut self) {
        for at in 0..self.writer.awake_groups().len() {
            let pg = self.writer.awake_groups()[at];
            if self.writer.has_any_pending(pg) {
                self.mark(pg, false);
            }
        }
    }

    /// Loads what there is for one group, one message per segment in turn, so that the copies of a batch lie
    /// together.
    fn load_group(
        &mut self,
        pg: PgId,
        load: Load<'_>,
        loaded_bytes: &mut usize,
        send: &mut dyn FnMut(NodeId, Message),
    ) -> Unsent {
        let mut due = self.writer.due_segments(pg, load.pace, |node| (load.wanted)(node, pg));
        let has_records = self.is_dirty[pg.get() as usize].has_records;
        while !due.is_empty() {
            if *loaded_bytes >= load.max_bytes && (has_records || *loaded_bytes > 0) {
                return Unsent::OverLimit;
            }
            self.writer.send_next(due, |node, message| {
                if let Message::Append(Append { batch: Some(batch), .. }) = &message {
                    *loaded_bytes += batch.bytes().len();
                }
                send(node, message);
            });
            if !self.writer.has_any_pending(pg) {
                return Unsent::Nothing;
            }
            due = self.writer.still_due(due, load.pace);
        }
        if self.writer.has_any_pending(pg) { Unsent::NotDue } else { Unsent::Nothing }
    }

    /// A group's segments exist: they are asked for their positions and then sent what they lack.
    pub(crate) fn connect_group(&mut self, pg: PgId) {
        let Some(membership) = self.writer.membership(pg).cloned() else { return };
        for member in membership.members() {
            self.nodes.insert(member.segment, member.node);
            if !self.unreachable.contains(&member.node) {
                self.writer.on_connected(Address { pg, segment: member.segment });
            }
        }
        self.mark(pg, true);
    }
}

impl Core {
    pub(crate) fn new(
        writer: WriterCore,
        &VolumeRecord { volume, segment_pages, .. }: &VolumeRecord,
        transport: Arc<dyn Transport>,
        metadata: Arc<dyn MetadataStore>,
        changes: Changes,
    ) -> Self {
        let (vdl, floor, groups) = (writer.vdl(), writer.read_floor(), writer.group_count());
        let mut writing = Writing {
            throttling: Throttling::new(writer.max_unacked_bytes()),
            writer,
            stocked: Vec::new(),
            nodes: BTreeMap::new(),
            dirty: VecDeque::new(),
            is_dirty: Vec::new(),
            announce: false,
            redo_bytes: 0,
            gathered_bytes: 0,
            announced: 0,
            failed: BTreeMap::new(),
            probed: 0,
            unreachable: Unreachable::new(),
            tail: Tail::default(),
            disk_full: DiskFull::default(),
        };
        (0..groups).for_each(|pg| writing.connect_group(PgId::new(pg as u32)));
        Self {
            transport,
            metadata,
            waiters: Waiters::new(vdl),
            reads: Reads::default(),
            confirmation: Confirmation::new(),
            writing: Mutex::new(writing),
            stock: Stock::default(),
            room: Condvar::new(),
            wanted: AtomicU64::new(u64::MAX),
            read_floor: AtomicU64::new(floor.get()),
            held_floor: AtomicU64::new(u64::MAX),
            fetches: Fetches::default(),
            awaited: AtomicU64::new(0),
            is_rung: AtomicBool::new(false),
            growing: Mutex::new(None),
            created: Mutex::default(),
            creation_answered: Condvar::new(),
            is_recovering: AtomicBool::new(false),
            changes,
            volume,
            segment_pages,
            page_count: AtomicU64::new(groups as u64 * segment_pages),
        }
    }

    /// Tells the transport that there is something to fetch, once.
    pub(crate) fn ring(&self) {
        if !self.is_rung.swap(true, Ordering::AcqRel) {
            self.transport.ring();
        }
    }

    /// Somebody waits for `lsn` to be durable: everything appended so far is sent, unless that is so already.
    pub(crate) fn send_for(&self, lsn: Lsn) {
        if self.waiters.vdl() >= lsn {
            return;
        }
        self.awaited.fetch_max(lsn.get(), Ordering::SeqCst);
        if !self.is_rung.swap(true, Ordering::AcqRel) {
            self.transport.ring_and_lend_thread();
        }
    }

    /// The highest LSN that somebody has waited for.
    pub(crate) fn awaited(&self) -> Lsn {
        Lsn::new(self.awaited.load(Ordering::SeqCst))
    }

    /// Sends what nobody has waited for since it was appended, a commit without an answer, say.
    pub(crate) fn send_gathered(&self) {
        if self.writing.lock().has_gathered() {
            self.ring();
        }
    }

    /// Raises the floor below which the engine reads no more. It reaches the nodes with the next batch.
    pub(crate) fn set_read_floor(&self, lsn: Lsn) {
        let before = self.read_floor.fetch_max(lsn.get(), Ordering::SeqCst);
        // Read after the floor was raised, as `positions_wanted` reads the floor after this was set.
        if before < lsn.get() && lsn.get() >= self.wanted.load(Ordering::SeqCst) {
            self.announce_if_wanted(&mut self.writing.lock());
        }
    }

    /// The nodes cannot free space before they know that VDL and read floor have reached `lsn`. They are told
    /// as soon as that is so, although no record may follow.
    pub(crate) fn positions_wanted(&self, lsn: Lsn) {
        let mut writing = self.writing.lock();
        // Of several shards the one that is content with the least is told first; the others ask again.
        self.wanted.fetch_min(lsn.get(), Ordering::SeqCst);
        self.announce_if_wanted(&mut writing);
    }

    fn announce_if_wanted(&self, writing: &mut Writing) {
        let wanted = self.wanted.load(Ordering::SeqCst);
        if writing.writer.vdl().min(self.read_floor()).get() >= wanted {
            self.wanted.store(u64::MAX, Ordering::SeqCst);
            // Saying the same again would not help.
            writing.announce |= wanted > writing.announced;
            if writing.announce {
                writing.announced = wanted;
                self.ring();
            }
        }
    }

    /// A follower's hold on the read floor has changed.
    pub(crate) fn note_holds(&self, writing: &mut Writing) {
        let floors = writing.tail.followers.values().map(|wants| wants.floor);
        let lowest = floors.chain(writing.tail.compared_at.iter().copied()).min();
        self.held_floor.store(lowest.unwrap_or(Lsn::MAX).get(), Ordering::SeqCst);
        self.announce_if_wanted(writing);
    }

    /// The floor the engine wants, unless a follower holds it lower.
    pub(crate) fn read_floor(&self) -> Lsn {
        // In this order: a hold that is missed was set later, and its VDL is not below this floor.
        let floor = self.read_floor.load(Ordering::SeqCst);
        Lsn::new(floor.min(self.held_floor.load(Ordering::SeqCst)))
    }

    /// A connection to a node stands or has ended.
    pub(crate) fn set_reachable(&self, node: NodeId, is_reachable: bool) {
        let mut writing = self.writing.lock();
        match is_reachable {
            true => writing.unreachable.remove(&node),
            false => writing.unreachable.insert(node),
        };
        for pg in (0..writing.writer.group_count() as u32).map(PgId::new) {
            let on_node = |view: &SegmentView| writing.nodes.get(&view.segment) == Some(&node);
            let there: Vec<_> = writing.writer.segments(pg).filter(on_node).collect();
            for view in there {
                let address = Address { pg, segment: view.segment };
                if is_reachable {
                    writing.writer.on_connected(address);
                    writing.mark(pg, true);
                } else {
                    writing.writer.on_disconnected(address);
                }
            }
        }
        drop(writing);
        // Also for one that has gone: another may have to lead in its place.
        self.ring();
    }

    /// See `Receiver::tick`.
    pub(crate) fn tick(&self, resend: bool) {
        if self.waiters.ended().is_some() {
            return;
        }
        let mut writing = self.writing.lock();
        if resend {
            writing.writer.on_tick();
        }
        writing.announce = true;
        // A newer writer has sealed a read quorum of every group, and a write quorum of the first.
        let mut questions = writing.status_questions(PgId::new(0), self.confirmation.request());
        // The others take turns: a node that stays connected may lose a segment that nobody writes to.
        writing.probed = (writing.probed + 1) % writing.writer.group_count().max(1) as u32;
        let probed = PgId::new(writing.probed);
        writing.writer.refresh_positions(probed);
        if writing.probed > 0 {
            questions.extend(writing.status_questions(probed, RequestId::new(0)));
        }
        drop(writing);
        questions.into_iter().for_each(|(node, question)| self.transport.send(node, question));
        self.ring();
    }

    /// See `Receiver::load`.
    pub(crate) fn load(&self, load: Load<'_>, send: &mut dyn FnMut(NodeId, Message)) -> bool {
        // Cleared first: whatever is added from here on rings again.
        self.is_rung.store(false, Ordering::Release);
        let mut writing = self.writing.lock();
        let writing = &mut *writing;
        // Records that have left before would seem quicker than they are.
        if writing.take_gathered() && writing.throttling.machine.is_active() {
            let now_us = writing.throttling.time_us(Instant::now());
            writing.throttling.machine.on_send(now_us, writing.writer.backlog());
        }
        let floor = self.read_floor().min(writing.writer.vdl());
        if floor > writing.writer.read_floor() {
            writing.writer.set_read_floor(floor);
        }
        if std::mem::take(&mut writing.announce) {
            writing.writer.announce_positions();
            writing.mark_awake();
        }
        let (mut loaded_bytes, mut is_left) = (0, false);
        for _ in 0..writing.dirty.len() {
            if load.max_bytes > 0 && loaded_bytes >= load.max_bytes {
                return true;
            }
            let Some(pg) = writing.dirty.pop_front() else { break };
            let unsent = writing.load_group(pg, load, &mut loaded_bytes, send);
            is_left |= unsent == Unsent::OverLimit;
            if unsent != Unsent::Nothing {
                // To the back: VDL moves only when every group's records are sent.
                writing.dirty.push_back(pg);
            } else {
                writing.is_dirty[pg.get() as usize] = Dirty::default();
            }
        }
        is_left
    }

    /// Takes in what nodes sent.
    pub(crate) fn take(&self, messages: &mut Vec<Message>) {
        let mut for_writer = false;
        messages.retain(|message| {
            let is_for_writer = matches!(message, Message::AppendAck(_)) || !self.take_answer(message);
            if is_for_writer {
                self.changes.on_message(message);
            }
            for_writer |= is_for_writer;
            is_for_writer
        });
        if !for_writer {
            return;
        }
        let mut wake = false;
        let mut fenced = None;
        let mut due = Due::default();
        let mut writing = self.writing.lock();
        let before = (writing.writer.vdl(), writing.writer.unacked_bytes());
        for message in messages.iter() {
            writing.note_sound(message);
            if let Message::Status(status) = message {
                self.confirmation.note(status, &writing.writer);
                // The segment may not have been ready to be told, or may turn out not to know.
                writing.announced = 0;
            }
            match writing.writer.on_message(message) {
                WriterEvent::Nothing | WriterEvent::VdlAdvanced => {}
                WriterEvent::Wake(address) => {
                    writing.mark(address.pg, true);
                    wake = true;
                }
                WriterEvent::Fenced { by } => fenced = Some(by),
                WriterEvent::SegmentFailed(address, reason) => writing.note_failed(address, reason),
                WriterEvent::StaleMembership(address) => {
                    let known = writing.writer.membership(address.pg).map(|known| known.epoch());
                    let current = known.unwrap_or_default();
                    writing.note_failed(address, Refusal::StaleMembership { current });
                }
                WriterEvent::Contradiction(address) => {
                    writing.note_failed(address, Refusal::BadRecords);
                }
            }
        }
        let after = (writing.writer.vdl(), writing.writer.unacked_bytes());
        if after.0 > before.0 {
            writing.disk_full.since = None;
            // Under the lock, so that the end rises in order.
            due = self.waiters.advance(after.0);
            self.announce_if_wanted(&mut writing);
        }
        let mut admitted = None;
        if after.0 > before.0 && writing.throttling.machine.is_active() {
            let now_us = writing.throttling.time_us(Instant::now());
            writing.throttling.machine.on_durable(now_us, after.0, self.awaited());
            // The rest of what the throttle measures may have waited for the batch that is durable now.
            wake |= writing.throttling.machine.is_active();
            admitted = writing.throttling.next_sleeper();
        }
        drop(writing);
        due.wake();
        if let Some(admitted) = admitted {
            admitted.notify_one();
        }
        messages.clear();
        if after != before {
            self.room.notify_all();
            // A batch may have waited for the one that is durable now.
            wake |= self.awaited() > after.0;
        }
        if let Some(by) = fenced {
            self.end(VolumeError::Fenced { by });
        }
        if wake {
            self.ring();
        }
    }

    /// Takes an answer to a read, or to a request for records or to make a segment. Returns whether it was one.
    pub(crate) fn take_answer(&self, message: &Message) -> bool {
        let request = match message {
            Message::PageReply(reply) => reply.request,
            Message::RangeReply(reply) => reply.request,
            Message::Refused(refused) => refused.request,
            Message::Status(status) => status.request,
            Message::Records(records) => records.request,
            Message::HistoryWritten(written) => written.request,
            _ => return false,
        };
        if request == DISK_FULL_NOTICE {
            self.note_disk_full(message.address());
            return true;
        }
        if crate::disk_full::is_low_notice(message) {
            self.note_disk_low();
            return true;
        }
        if let Some(permille) = redoubt_protocol::log_fill_of(message) {
            self.note_log_fill(message.address(), permille);
            return true;
        }
        if request.get() & READ_REQUEST != 0 {
            self.reads.answer(request, message);
            return true;
        }
        if request.get() & FETCH_REQUEST != 0 {
            if let Some(answer) = self.fetches.lock().remove(&request) {
                let _given_up = answer.send(message.clone());
            }
            return true;
        }
        if request.get() & CREATE_REQUEST != 0 {
            self.created.lock().push(message.clone());
            self.creation_answered.notify_all();
            return true;
        }
        false
    }

    /// This writer is over: everyone who waits for it is told.
    pub(crate) fn end(&self, error: VolumeError) {
        // The waiters first: a read that is just beginning looks there once it can be found here.
        self.waiters.end(error.clone());
        self.reads.end(&error);
        // Those who wait for room look under this lock whether the end has come.
        unlock_and_notify(self.writing.lock());
        self.room.notify_all();
    }
}

impl Writing {
    /// Whoever answers as a segment does is there, whatever was said before.
    fn note_sound(&mut self, message: &Message) {
        if !self.failed.is_empty() && !matches!(message, Message::Refused(_)) {
            self.failed.remove(&message.address());
        }
    }

    fn status_questions(&self, pg: PgId, request: RequestId) -> Vec<(NodeId, Message)> {
        let ask = |segment| Message::AskStatus(AskStatus { to: Address { pg, segment }, request });
        let views = self.writer.segments(pg);
        views.filter_map(|view| Some((*self.nodes.get(&view.segment)?, ask(view.segment)))).collect()
    }

    fn note_failed(&mut self, address: Address, reason: Refusal) {
        self.failed.insert(address, reason);
    }
}
