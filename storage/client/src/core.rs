//! The state shared by all handles of a volume: the writer state machine, under one briefly held lock, and related
//! state.

mod outgoing;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::{Condvar, Mutex};
use redoubt_page::{Lsn, PgId};
use redoubt_protocol::{
    Address, AppendBudget, Message, NodeId, RejectReason, RequestId, SegmentId, SegmentView, StatusRequest,
    VolumeId, WriterCore, WriterEvent,
};

use crate::budget_pool::AppendBudgetPool;
use crate::disk_full::DiskFullState;
use crate::error::VolumeError;
use crate::follower::PendingFetches;
use crate::growth::AddGroupDriver;
use crate::log_tail::LogTail;
use crate::membership::{MembershipDriver, UnreachableNodes};
use crate::metadata::{MetadataStore, VolumeRecord};
use crate::read_lease::LeaseConfirmation;
use crate::read_routes::ReadRoutes;
use crate::reads::ReadTracker;
use crate::throttle::{ThrottleDriver, unlock_and_notify};
use crate::transport::Transport;
use crate::waiters::{ReadyWakers, VdlWaiters};

/// The bit that marks a request ID as belonging to a page read. The writer's state machine numbers its own requests
/// from one, so their IDs never have this bit.
pub(crate) const READ_REQUEST_BIT: u64 = 1 << 63;
/// The bit that marks a request ID as that of a segment creation.
pub(crate) const CREATE_SEGMENT_REQUEST_ID_BIT: u64 = 1 << 62;
/// The bit that marks a request ID as that of a record fetch.
pub(crate) const RECORD_FETCH_REQUEST_BIT: u64 = 1 << 61;

/// The maximum size of the records that are buffered unsent. Below this size, the records of open transactions are only
/// sent with the next commit.
const MAX_BUFFERED_BYTES: u64 = 64 << 10;

/// The state shared by all handles of a [`crate::Volume`].
pub(crate) struct VolumeCore {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) metadata: Arc<dyn MetadataStore>,
    pub(crate) waiters: VdlWaiters,
    pub(crate) reads: ReadTracker,
    pub(crate) read_routes: Arc<ReadRoutes>,
    pub(crate) lease_confirmation: LeaseConfirmation,
    pub(crate) write_state: Mutex<WriteState>,
    pub(crate) budget_pool: AppendBudgetPool,
    /// Signalled when capacity may have become available for another mini-transaction.
    pub(crate) capacity_freed: Condvar,
    /// The LSN that nodes are waiting for in order to free space. Once both VDL and the read floor have reached this
    /// LSN, the writer sends them to the nodes. The value is `u64::MAX` if no node is waiting.
    lsn_awaited_by_nodes: AtomicU64,
    /// The read floor requested by the engine. It is sent to the nodes with the next batch.
    read_floor: AtomicU64,
    /// The lowest LSN at which a log follower or a page comparison holds back the read floor.
    pinned_read_floor: AtomicU64,
    pub(crate) pending_fetches: PendingFetches,
    /// The highest LSN whose durability any caller has waited for.
    highest_awaited_lsn: AtomicU64,
    /// Whether the transport has been notified of outgoing messages and has not collected them yet.
    is_transport_notified: AtomicBool,
    /// The protection group whose creation was interrupted by a metadata store failure, if any. The mutex is held while
    /// the volume grows, so that one group is created at a time.
    pub(crate) interrupted_group_creation: Mutex<Option<AddGroupDriver>>,
    /// Responses to segment creation requests. They are queued for the thread that is adding a protection group.
    pub(crate) creation_responses: Mutex<Vec<Message>>,
    pub(crate) creation_response_arrived: Condvar,
    /// Whether recovery is still running in the background. Until it ends, this volume sends only page reads, and the
    /// recovery handles all other messages.
    pub(crate) is_recovering: AtomicBool,
    /// The state machine that changes protection group memberships, with the state of the code that runs it.
    pub(crate) membership_driver: MembershipDriver,
    pub(crate) volume: VolumeId,
    pub(crate) segment_pages: u64,
    /// The number of pages covered by the existing protection groups.
    pub(crate) page_count: AtomicU64,
    /// Whether records may contain compressed page images (`image_support.rs`).
    pub(crate) accepts_compressed_images: AtomicBool,
}

/// Flags that show whether a protection group has something to send. They can be checked without consulting the writer
/// state machine.
#[derive(Clone, Copy, Debug, Default)]
struct GroupPendingSendFlags {
    is_queued: bool,
    /// Whether records were appended to the group since the last time that all its pending messages were sent.
    has_records: bool,
}

/// The writer state machine, and the groups that have something to send.
pub(crate) struct WriteState {
    pub(crate) writer: WriterCore,
    /// The same as [`VolumeCore::read_routes`].
    pub(crate) read_routes: Arc<ReadRoutes>,
    /// The append budgets (log capacity for one mini-transaction each) that were reserved in advance.
    /// [`VolumeCore::budget_pool`] counts how many are still available.
    pub(crate) reserved_append_budgets: Vec<AppendBudget>,
    /// The node that stores each segment.
    pub(crate) nodes_by_segment: BTreeMap<SegmentId, NodeId>,
    /// The queue of groups that have something to send. `dirty_flags` has the flags of each group.
    dirty_groups: VecDeque<PgId>,
    dirty_flags: Vec<GroupPendingSendFlags>,
    must_send_vdl_and_read_floor: bool,
    /// Bytes of page changes appended since the volume was opened, counted once rather than per copy.
    pub(crate) redo_bytes: u64,
    /// The number of bytes of records that were appended since the last send. They are included in `redo_bytes`.
    buffered_bytes: u64,
    /// The highest LSN for which the writer has answered a storage node's request to be sent the VDL and read floor
    /// once both reach that LSN.
    announced_lsn: u64,
    /// Segments that cannot serve requests, each with the reason.
    pub(crate) failed_segments: BTreeMap<Address, RejectReason>,
    /// The number of the protection group that the last tick probed, to check that its segments still exist.
    last_probed_group: u32,
    /// Nodes to which there is no connection.
    pub(crate) unreachable_nodes: UnreachableNodes,
    pub(crate) log_tail: LogTail,
    pub(crate) disk_full: DiskFullState,
    pub(crate) throttle: ThrottleDriver,
}

impl WriteState {
    /// Marks a group as having something to send. `has_records` is true if that may include records.
    #[inline]
    pub(crate) fn mark_group_dirty(&mut self, pg: PgId, has_records: bool) {
        let at = pg.get() as usize;
        if self.dirty_flags.len() <= at {
            self.dirty_flags.resize(at + 1, GroupPendingSendFlags::default());
        }
        let dirty = &mut self.dirty_flags[at];
        dirty.has_records |= has_records;
        if !std::mem::replace(&mut dirty.is_queued, true) {
            self.dirty_groups.push_back(pg);
        }
    }

    /// Counts newly appended bytes. Returns whether enough are buffered that they must be sent without waiting for a
    /// commit.
    #[inline]
    pub(crate) fn add_buffered_bytes(&mut self, bytes: u64) -> bool {
        self.redo_bytes += bytes;
        self.buffered_bytes += bytes;
        self.buffered_bytes >= MAX_BUFFERED_BYTES
    }

    /// Whether there are buffered records whose sending has not been requested yet.
    pub(crate) fn has_buffered_records(&self) -> bool {
        self.buffered_bytes > 0
    }

    /// Resets the count of buffered bytes, and returns whether there were any. If so, the caller must trigger a send.
    pub(crate) fn reset_buffered_bytes(&mut self) -> bool {
        std::mem::take(&mut self.buffered_bytes) > 0
    }

    /// Registers a protection group's segments, which must exist. The writer then asks each segment how far its log
    /// reaches, and sends the records that it lacks.
    pub(crate) fn connect_group(&mut self, pg: PgId) {
        let Some(membership) = self.writer.membership(pg).cloned() else { return };
        for member in membership.members() {
            self.nodes_by_segment.insert(member.segment, member.node);
            if !self.unreachable_nodes.contains(&member.node) {
                self.writer.on_connected(Address { pg, segment: member.segment });
            }
        }
        self.mark_group_dirty(pg, true);
        self.publish_read_routes();
    }
}

impl VolumeCore {
    pub(crate) fn new(
        mut writer: WriterCore,
        &VolumeRecord { volume, segment_pages, .. }: &VolumeRecord,
        transport: Arc<dyn Transport>,
        metadata: Arc<dyn MetadataStore>,
        membership_changes: MembershipDriver,
    ) -> Self {
        writer.defer_encoding(outgoing::encode_on_first_use);
        let (vdl, read_floor, groups) = (writer.vdl(), writer.read_floor(), writer.group_count());
        let mut writing = WriteState {
            throttle: ThrottleDriver::new(writer.max_unacked_bytes()),
            writer,
            read_routes: Arc::default(),
            reserved_append_budgets: Vec::new(),
            nodes_by_segment: BTreeMap::new(),
            dirty_groups: VecDeque::new(),
            dirty_flags: Vec::new(),
            must_send_vdl_and_read_floor: false,
            redo_bytes: 0,
            buffered_bytes: 0,
            announced_lsn: 0,
            failed_segments: BTreeMap::new(),
            last_probed_group: 0,
            unreachable_nodes: UnreachableNodes::new(),
            log_tail: LogTail::default(),
            disk_full: DiskFullState::default(),
        };
        (0..groups).for_each(|pg| writing.connect_group(PgId::new(pg as u32)));
        Self {
            transport,
            metadata,
            waiters: VdlWaiters::new(vdl),
            reads: ReadTracker::default(),
            read_routes: Arc::clone(&writing.read_routes),
            lease_confirmation: LeaseConfirmation::new(),
            write_state: Mutex::new(writing),
            budget_pool: AppendBudgetPool::default(),
            capacity_freed: Condvar::new(),
            lsn_awaited_by_nodes: AtomicU64::new(u64::MAX),
            read_floor: AtomicU64::new(read_floor.get()),
            pinned_read_floor: AtomicU64::new(u64::MAX),
            pending_fetches: PendingFetches::default(),
            highest_awaited_lsn: AtomicU64::new(0),
            is_transport_notified: AtomicBool::new(false),
            interrupted_group_creation: Mutex::new(None),
            creation_responses: Mutex::default(),
            creation_response_arrived: Condvar::new(),
            is_recovering: AtomicBool::new(false),
            membership_driver: membership_changes,
            volume,
            segment_pages,
            page_count: AtomicU64::new(groups as u64 * segment_pages),
            accepts_compressed_images: AtomicBool::new(false),
        }
    }

    /// Notifies the transport that there are messages to collect, unless it has been notified already.
    pub(crate) fn notify_transport(&self) {
        if !self.is_transport_notified.swap(true, Ordering::AcqRel) {
            self.transport.notify_outgoing();
        }
    }

    /// Sends all records appended so far, unless `lsn` is durable already. Call this before waiting for `lsn` to become
    /// durable.
    pub(crate) fn send_unless_durable(&self, lsn: Lsn) {
        if self.waiters.vdl() >= lsn {
            return;
        }
        self.highest_awaited_lsn.fetch_max(lsn.get(), Ordering::SeqCst);
        if !self.is_transport_notified.swap(true, Ordering::AcqRel) {
            self.transport.notify_outgoing_inline();
        }
    }

    /// The highest LSN whose durability any caller has waited for.
    pub(crate) fn awaited_lsn(&self) -> Lsn {
        Lsn::new(self.highest_awaited_lsn.load(Ordering::SeqCst))
    }

    /// Sends buffered records that no caller has waited for, such as those of an asynchronous commit.
    pub(crate) fn send_buffered_records(&self) {
        if self.write_state.lock().has_buffered_records() {
            self.notify_transport();
        }
    }

    /// Raises the read floor, the LSN below which the engine no longer reads. It is sent to the nodes with the next
    /// batch.
    pub(crate) fn set_read_floor(&self, lsn: Lsn) {
        let before = self.read_floor.fetch_max(lsn.get(), Ordering::SeqCst);
        // Load `lsn_awaited_by_nodes` after raising the floor. `request_position_announcement` does the reverse, so one
        // of the two sees the other.
        if before < lsn.get() && lsn.get() >= self.lsn_awaited_by_nodes.load(Ordering::SeqCst) {
            self.announce_positions_if_requested(&mut self.write_state.lock());
        }
    }

    /// Arranges for VDL and the read floor to be sent to the nodes once both have reached `lsn`, even if no further
    /// record follows. The nodes cannot free space until then.
    pub(crate) fn request_position_announcement(&self, lsn: Lsn) {
        let mut writing = self.write_state.lock();
        // If several shards are waiting, the lowest LSN is announced first. The other shards repeat their requests.
        self.lsn_awaited_by_nodes.fetch_min(lsn.get(), Ordering::SeqCst);
        self.announce_positions_if_requested(&mut writing);
    }

    fn announce_positions_if_requested(&self, writing: &mut WriteState) {
        let wanted = self.lsn_awaited_by_nodes.load(Ordering::SeqCst);
        if writing.writer.vdl().min(self.read_floor()).get() >= wanted {
            self.lsn_awaited_by_nodes.store(u64::MAX, Ordering::SeqCst);
            // Announcing the same position again would not help.
            writing.must_send_vdl_and_read_floor |= wanted > writing.announced_lsn;
            if writing.must_send_vdl_and_read_floor {
                writing.announced_lsn = wanted;
                self.notify_transport();
            }
        }
    }

    /// Recomputes the lowest LSN that a log follower or a page comparison still needs to read at. The read floor cannot
    /// rise above it. Called after one of them has changed its LSN.
    pub(crate) fn update_pinned_read_floor(&self, writing: &mut WriteState) {
        let read_floors = writing.log_tail.followers.values().map(|wants| wants.pinned_read_floor);
        let lowest = read_floors.chain(writing.log_tail.comparison_read_points.iter().copied()).min();
        self.pinned_read_floor.store(lowest.unwrap_or(Lsn::MAX).get(), Ordering::SeqCst);
        self.announce_positions_if_requested(writing);
    }

    /// The effective read floor: the one requested by the engine, or the lowest LSN pinned by a follower or a page
    /// comparison if that is lower.
    pub(crate) fn read_floor(&self) -> Lsn {
        // The order of the loads matters: a pin that is missed here was set later, at a VDL that is not below this
        // floor.
        let read_floor = self.read_floor.load(Ordering::SeqCst);
        Lsn::new(read_floor.min(self.pinned_read_floor.load(Ordering::SeqCst)))
    }

    /// Records that a connection to a node was established or lost.
    pub(crate) fn set_reachable(&self, node: NodeId, is_reachable: bool) {
        let mut writing = self.write_state.lock();
        match is_reachable {
            true => writing.unreachable_nodes.remove(&node),
            false => writing.unreachable_nodes.insert(node),
        };
        for pg in (0..writing.writer.group_count() as u32).map(PgId::new) {
            let on_node = |view: &SegmentView| writing.nodes_by_segment.get(&view.segment) == Some(&node);
            let there: Vec<_> = writing.writer.segments(pg).filter(on_node).collect();
            for view in there {
                let address = Address { pg, segment: view.segment };
                if is_reachable {
                    writing.writer.on_connected(address);
                    writing.mark_group_dirty(pg, true);
                } else {
                    writing.writer.on_disconnected(address);
                }
            }
        }
        writing.publish_read_routes();
        drop(writing);
        // Also notify after a disconnect, because another segment may have to replace this one in the leading quorum.
        self.notify_transport();
    }

    /// Does the writer's periodic work: sends the VDL and read floor to the segments, checks whether a newer writer has
    /// fenced this one, and optionally resends messages. Implements `NodeMessageReceiver::tick`.
    pub(crate) fn tick(&self, resend: bool) {
        if self.waiters.terminal_error().is_some() {
            return;
        }
        let mut writing = self.write_state.lock();
        if resend {
            writing.writer.on_tick();
        }
        writing.must_send_vdl_and_read_floor = true;
        // Group 0 reveals a newer writer, which seals a write quorum of it but only a read quorum of the other groups.
        let mut questions = writing.status_requests(PgId::new(0), self.lease_confirmation.next_request_id());
        // Probe the other groups round-robin, because a connected node may lose a segment that receives no writes.
        writing.last_probed_group =
            (writing.last_probed_group + 1) % writing.writer.group_count().max(1) as u32;
        let probed = PgId::new(writing.last_probed_group);
        writing.writer.resend_vdl(probed);
        if writing.last_probed_group > 0 {
            questions.extend(writing.status_requests(probed, RequestId::new(0)));
        }
        drop(writing);
        self.transport.send_all(questions);
        self.notify_transport();
    }

    /// Processes messages received from the nodes.
    pub(crate) fn handle_messages(&self, messages: &mut Vec<Message>) {
        let mut for_writer = false;
        messages.retain(|message| {
            let is_for_writer = matches!(message, Message::AppendAck(_)) || !self.handle_response(message);
            if is_for_writer {
                self.membership_driver.on_message(message);
            }
            for_writer |= is_for_writer;
            is_for_writer
        });
        if !for_writer {
            return;
        }
        let mut wake = false;
        let mut fenced = None;
        let mut due = ReadyWakers::default();
        let mut writing = self.write_state.lock();
        let before = (writing.writer.vdl(), writing.writer.unacked_bytes());
        for message in messages.iter() {
            writing.clear_segment_failure(message);
            if let Message::Status(status) = message {
                self.lease_confirmation.on_status(status, &writing.writer);
                // The segment may not have been ready for the last announcement, or may have lost it, so allow a
                // repeat.
                writing.announced_lsn = 0;
            }
            match writing.writer.on_message(message) {
                WriterEvent::Nothing | WriterEvent::VdlAdvanced => {}
                WriterEvent::ReadyToSend(address) => {
                    writing.mark_group_dirty(address.pg, true);
                    wake = true;
                }
                WriterEvent::Fenced { newer_epoch } => fenced = Some(newer_epoch),
                WriterEvent::SegmentFailed(address, reason) => writing.record_failure(address, reason),
                WriterEvent::StaleMembership(address) => {
                    let known = writing.writer.membership(address.pg).map(|known| known.epoch());
                    let current = known.unwrap_or_default();
                    writing.record_failure(address, RejectReason::StaleMembership { current });
                }
                WriterEvent::ImpossibleSegmentReport(address) => {
                    writing.record_failure(address, RejectReason::BadRecords);
                }
            }
        }
        writing.publish_read_routes();
        let after = (writing.writer.vdl(), writing.writer.unacked_bytes());
        if after.0 > before.0 {
            writing.disk_full.full_since = None;
            // Done under the lock, so that the published VDL only increases.
            due = self.waiters.advance_vdl(after.0);
            self.announce_positions_if_requested(&mut writing);
        }
        let mut admitted = None;
        if after.0 > before.0 && writing.throttle.state_machine.has_recent_bulk_writes() {
            let now_us = writing.throttle.clock_us(Instant::now());
            writing.throttle.state_machine.on_durable(now_us, after.0, self.awaited_lsn());
            // The remaining records that the throttle is timing may have been held back until this batch was durable.
            wake |= writing.throttle.state_machine.has_recent_bulk_writes();
            admitted = writing.throttle.next_waiting_session();
        }
        drop(writing);
        due.wake();
        if let Some(admitted) = admitted {
            admitted.notify_one();
        }
        messages.clear();
        if after != before {
            self.capacity_freed.notify_all();
            // Another batch may have been held back until this one was durable.
            wake |= self.awaited_lsn() > after.0;
        }
        if let Some(by) = fenced {
            self.terminate(VolumeError::Fenced { newer_epoch: by });
        }
        if wake {
            self.notify_transport();
        }
    }

    /// Handles a response to a page read, a record fetch or a segment creation. Returns whether the message was such a
    /// response.
    pub(crate) fn handle_response(&self, message: &Message) -> bool {
        let request = match message {
            Message::PageReply(reply) => reply.request,
            Message::RangeReply(reply) => reply.request,
            Message::Rejected(refused) => refused.request,
            Message::Status(status) => status.request,
            Message::Records(records) => records.request,
            Message::HistoryWritten(written) => written.request,
            _ => return false,
        };
        if self.handle_space_notice(message) {
            return true;
        }
        if request.get() & READ_REQUEST_BIT != 0 {
            self.reads.on_response(request, message);
            return true;
        }
        if request.get() & RECORD_FETCH_REQUEST_BIT != 0 {
            if let Some(answer) = self.pending_fetches.lock().remove(&request) {
                let _given_up = answer.send(message.clone());
            }
            return true;
        }
        if request.get() & CREATE_SEGMENT_REQUEST_ID_BIT != 0 {
            self.creation_responses.lock().push(message.clone());
            self.creation_response_arrived.notify_all();
            return true;
        }
        false
    }

    /// Terminates this writer, and wakes all waiting threads with `error`.
    pub(crate) fn terminate(&self, error: VolumeError) {
        // Terminate `waiters` first: a read that is just starting checks there after it has registered in `reads`.
        self.waiters.terminate(error.clone());
        self.reads.fail_all(&error);
        // Threads that wait for capacity check for termination under this lock.
        unlock_and_notify(self.write_state.lock());
        self.capacity_freed.notify_all();
    }
}

impl WriteState {
    /// Removes a segment from the failed segments when it sends any message other than a rejection.
    fn clear_segment_failure(&mut self, message: &Message) {
        if !self.failed_segments.is_empty() && !matches!(message, Message::Rejected(_)) {
            self.failed_segments.remove(&message.address());
        }
    }

    fn status_requests(&self, pg: PgId, request: RequestId) -> Vec<(NodeId, Message)> {
        let ask = |segment| Message::StatusRequest(StatusRequest { to: Address { pg, segment }, request });
        let views = self.writer.segments(pg);
        views
            .filter_map(|view| Some((*self.nodes_by_segment.get(&view.segment)?, ask(view.segment))))
            .collect()
    }

    fn record_failure(&mut self, address: Address, reason: RejectReason) {
        self.failed_segments.insert(address, reason);
    }
}
