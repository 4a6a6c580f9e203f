//! The state shared by all handles of a volume: the writer state machine, under one briefly held lock, and related
//! state.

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

/// Set in the IDs of page read requests. The writer state machine numbers its own requests from one.
pub(crate) const READ_REQUEST: u64 = 1 << 63;
/// Set in the IDs of requests to create segments.
pub(crate) const CREATE_REQUEST: u64 = 1 << 62;
/// Set in the IDs of requests to fetch records.
pub(crate) const FETCH_REQUEST: u64 = 1 << 61;

/// Buffered records of open transactions are sent with the next commit, or once they reach this many bytes.
const GATHERED_BYTES: u64 = 64 << 10;

/// The state shared by all handles of a [`crate::Volume`].
pub(crate) struct Core {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) metadata: Arc<dyn MetadataStore>,
    pub(crate) waiters: Waiters,
    pub(crate) reads: Reads,
    pub(crate) confirmation: Confirmation,
    pub(crate) writing: Mutex<Writing>,
    pub(crate) stock: Stock,
    /// Signalled when capacity may have become available for another mini-transaction.
    pub(crate) room: Condvar,
    /// The LSN that nodes are waiting for VDL and the read floor to reach, or `u64::MAX` if no node is waiting.
    wanted: AtomicU64,
    /// The read floor requested by the engine. It is sent to the nodes with the next batch.
    read_floor: AtomicU64,
    /// The lowest LSN at which a follower or a page comparison has pinned the read floor.
    held_floor: AtomicU64,
    pub(crate) fetches: Fetches,
    /// The highest LSN whose durability any caller has waited for.
    awaited: AtomicU64,
    /// Whether the transport has been notified of outgoing messages and has not collected them yet.
    is_rung: AtomicBool,
    /// Locked while the volume grows, so that one group is created at a time. Retains a growth that a metadata store
    /// failure interrupted.
    pub(crate) growing: Mutex<Option<Growth>>,
    /// Responses to segment creation requests that the growing thread has not processed yet.
    pub(crate) created: Mutex<Vec<Message>>,
    pub(crate) creation_answered: Condvar,
    /// Whether recovery is still running in the background. The volume then sends only reads, and all other messages
    /// belong to the recovery.
    pub(crate) is_recovering: AtomicBool,
    /// Membership changes in progress.
    pub(crate) changes: Changes,
    pub(crate) volume: VolumeId,
    pub(crate) segment_pages: u64,
    /// The number of pages covered by the existing protection groups.
    pub(crate) page_count: AtomicU64,
}

/// A group's send flags, which can be checked without consulting the writer state machine.
#[derive(Clone, Copy, Debug, Default)]
struct Dirty {
    is_listed: bool,
    /// Whether records were appended since the group last had nothing left to send.
    has_records: bool,
}

/// Why a group still has unsent messages after it was drained.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unsent {
    Nothing,
    /// The pacing or the transport does not allow sending them yet.
    NotDue,
    /// The byte limit was reached.
    OverLimit,
}

/// The writer state machine, and the groups that have something to send.
pub(crate) struct Writing {
    pub(crate) writer: WriterCore,
    /// The budgets counted by [`VolumeCore::budget_pool`].
    pub(crate) stocked: Vec<Budget>,
    /// The node that stores each segment.
    pub(crate) nodes: BTreeMap<SegmentId, NodeId>,
    /// The queue of groups that have something to send. `dirty_flags` has the flags of each group.
    dirty: VecDeque<PgId>,
    is_dirty: Vec<Dirty>,
    announce: bool,
    /// Bytes of page changes appended since the volume was opened, counted once rather than per copy.
    pub(crate) redo_bytes: u64,
    /// The part of `redo_bytes` that was appended since the last send.
    gathered_bytes: u64,
    /// The highest LSN that nodes were waiting for and that has been announced to them.
    announced: u64,
    /// Segments that cannot serve requests, each with the reason.
    pub(crate) failed: BTreeMap<Address, Refusal>,
    /// The group whose segments the last tick probed to check that they still exist.
    probed: u32,
    /// Nodes to which there is no connection.
    pub(crate) unreachable: Unreachable,
    pub(crate) tail: Tail,
    pub(crate) disk_full: DiskFull,
    pub(crate) throttling: Throttling,
}

impl Writing {
    /// Marks a group as having something to send. `has_records` is true if that may include records.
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

    /// Counts newly appended bytes. Returns whether enough are buffered that they must be sent without waiting for a
    /// commit.
    #[inline]
    pub(crate) fn gather(&mut self, bytes: u64) -> bool {
        self.redo_bytes += bytes;
        self.gathered_bytes += bytes;
        self.gathered_bytes >= GATHERED_BYTES
    }

    /// Whether there are buffered records whose sending has not been requested yet.
    pub(crate) fn has_gathered(&self) -> bool {
        self.gathered_bytes > 0
    }

    /// Like `has_buffered`, but resets the count. The caller must then trigger a send.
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

    /// Sends one group's pending messages, round-robin over its segments, so that the copies of a batch are adjacent.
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

    /// Registers a group's segments, which must exist. The writer then queries their positions and sends the records
    /// they lack.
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

    /// Notifies the transport that there are messages to collect, unless it has been notified already.
    pub(crate) fn ring(&self) {
        if !self.is_rung.swap(true, Ordering::AcqRel) {
            self.transport.ring();
        }
    }

    /// Called before waiting for `lsn` to become durable. Sends everything appended so far, unless `lsn` is durable
    /// already.
    pub(crate) fn send_for(&self, lsn: Lsn) {
        if self.waiters.vdl() >= lsn {
            return;
        }
        self.awaited.fetch_max(lsn.get(), Ordering::SeqCst);
        if !self.is_rung.swap(true, Ordering::AcqRel) {
            self.transport.ring_and_lend_thread();
        }
    }

    /// The highest LSN whose durability any caller has waited for.
    pub(crate) fn awaited(&self) -> Lsn {
        Lsn::new(self.awaited.load(Ordering::SeqCst))
    }

    /// Sends buffered records that no caller has waited for, such as those of an asynchronous commit.
    pub(crate) fn send_gathered(&self) {
        if self.writing.lock().has_gathered() {
            self.ring();
        }
    }

    /// Raises the read floor, the LSN below which the engine no longer reads. It is sent to the nodes with the next
    /// batch.
    pub(crate) fn set_read_floor(&self, lsn: Lsn) {
        let before = self.read_floor.fetch_max(lsn.get(), Ordering::SeqCst);
        // Load `requested_position` after raising the floor. `request_positions` does the reverse, so one of the two
        // sees the other.
        if before < lsn.get() && lsn.get() >= self.wanted.load(Ordering::SeqCst) {
            self.announce_if_wanted(&mut self.writing.lock());
        }
    }

    /// Requests an announcement once VDL and the read floor have reached `lsn`, because the nodes cannot free space
    /// until then. It is sent even if no further record follows.
    pub(crate) fn positions_wanted(&self, lsn: Lsn) {
        let mut writing = self.writing.lock();
        // If several shards are waiting, the lowest LSN is announced first. The other shards repeat their requests.
        self.wanted.fetch_min(lsn.get(), Ordering::SeqCst);
        self.announce_if_wanted(&mut writing);
    }

    fn announce_if_wanted(&self, writing: &mut Writing) {
        let wanted = self.wanted.load(Ordering::SeqCst);
        if writing.writer.vdl().min(self.read_floor()).get() >= wanted {
            self.wanted.store(u64::MAX, Ordering::SeqCst);
            // Announcing the same position again would not help.
            writing.announce |= wanted > writing.announced;
            if writing.announce {
                writing.announced = wanted;
                self.ring();
            }
        }
    }

    /// Recomputes `pinned_floor` after a pin on the read floor has changed.
    pub(crate) fn note_holds(&self, writing: &mut Writing) {
        let floors = writing.tail.followers.values().map(|wants| wants.floor);
        let lowest = floors.chain(writing.tail.compared_at.iter().copied()).min();
        self.held_floor.store(lowest.unwrap_or(Lsn::MAX).get(), Ordering::SeqCst);
        self.announce_if_wanted(writing);
    }

    /// The read floor requested by the engine, or the lowest pin if that is lower.
    pub(crate) fn read_floor(&self) -> Lsn {
        // The order of the loads matters: a pin that is missed here was set later, at a VDL that is not below this
        // floor.
        let floor = self.read_floor.load(Ordering::SeqCst);
        Lsn::new(floor.min(self.held_floor.load(Ordering::SeqCst)))
    }

    /// Records that a connection to a node was established or lost.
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
        // Also notify after a disconnect, because another segment may have to replace this one in the leading quorum.
        self.ring();
    }

    /// Implements `Receiver::tick`.
    pub(crate) fn tick(&self, resend: bool) {
        if self.waiters.ended().is_some() {
            return;
        }
        let mut writing = self.writing.lock();
        if resend {
            writing.writer.on_tick();
        }
        writing.announce = true;
        // Group 0 reveals a newer writer, which seals a write quorum of it but only a read quorum of the other groups.
        let mut questions = writing.status_questions(PgId::new(0), self.confirmation.request());
        // Probe the other groups round-robin, because a connected node may lose a segment that receives no writes.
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

    /// Implements `Receiver::drain_outgoing`.
    pub(crate) fn load(&self, load: Load<'_>, send: &mut dyn FnMut(NodeId, Message)) -> bool {
        // Clear the flag first, so that anything added from now on notifies the transport again.
        self.is_rung.store(false, Ordering::Release);
        let mut writing = self.writing.lock();
        let writing = &mut *writing;
        // Only newly sent records are timed. Records that were sent earlier would appear faster than they are.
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
                // Requeue at the back, because VDL only advances once the records of every group are sent.
                writing.dirty.push_back(pg);
            } else {
                writing.is_dirty[pg.get() as usize] = Dirty::default();
            }
        }
        is_left
    }

    /// Processes messages received from the nodes.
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
                // The segment may not have been ready for the last announcement, or may have lost it, so allow a
                // repeat.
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
            // Done under the lock, so that the published VDL only increases.
            due = self.waiters.advance(after.0);
            self.announce_if_wanted(&mut writing);
        }
        let mut admitted = None;
        if after.0 > before.0 && writing.throttling.machine.is_active() {
            let now_us = writing.throttling.time_us(Instant::now());
            writing.throttling.machine.on_durable(now_us, after.0, self.awaited());
            // The remaining records that the throttle is timing may have been held back until this batch was durable.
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
            // Another batch may have been held back until this one was durable.
            wake |= self.awaited() > after.0;
        }
        if let Some(by) = fenced {
            self.end(VolumeError::Fenced { by });
        }
        if wake {
            self.ring();
        }
    }

    /// Handles a response to a page read, a record fetch or a segment creation. Returns whether the message was such a
    /// response.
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

    /// Terminates this writer, and wakes all waiting threads with `error`.
    pub(crate) fn end(&self, error: VolumeError) {
        // Terminate `waiters` first: a read that is just starting checks there after it has registered in `reads`.
        self.waiters.end(error.clone());
        self.reads.end(&error);
        // Threads that wait for capacity check for termination under this lock.
        unlock_and_notify(self.writing.lock());
        self.room.notify_all();
    }
}

impl Writing {
    /// Clears a segment's failure when it sends any message other than a rejection.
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
