//! The write loop: receives messages, persists them all with one write and one flush, and sends the responses.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::Poll;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PgId};
use redoubt_protocol::{
    Address, Append, CatchUpEvent, CompactSegmentOutput, ControlState, CreateSegment, Message, RejectReason,
    Rejected, RepairRequest, RequestId, SegmentCore, SegmentId, SegmentOutput, SegmentStartLsns, SenderId,
};

use super::pending::{CompletedWrite, PendingWrites};
use super::pressure::LogFillReport;
use super::read_loop::ReadJob;
use super::receiver::StagingJob;
use super::{LOCAL_PEERS_ADDRESS, RESERVED_CHUNKS, Shard};
use crate::error::ShardError;
use crate::inbox::WriteLoopMessages;
use crate::log::block::BlockKind;
use crate::log::position::LogGeneration;
use crate::log::ring::{MAX_REUSED_VEC_CAPACITY, WriteGroup};
use crate::signal::Signal;
use crate::state::put_slot_sequence_item;

/// The state of the write loop: what it has to write, and whether the log has space for that.
#[derive(Default)]
pub(super) struct WriteState {
    /// The records and state changes that are queued for the log or a slot.
    pub(super) pending_writes: RefCell<PendingWrites>,
    pub(super) last_fill_report: Cell<LogFillReport>,
    /// The number of the last slot write that the log records.
    pub(super) logged_slot_sequence: Cell<u64>,
    pending_creations: RefCell<Vec<PendingSegmentCreation>>,
    wake_signal: Signal,
    is_waiting_for_space: Cell<bool>,
    partial_batch_generation: Cell<Option<LogGeneration>>,
    /// Signalled once a slot records the latest atomic update of each page store.
    store_commit_logged_signal: Signal,
}

impl WriteState {
    /// Wakes the shard's write loop, because a log chunk has become free or a repair has to be written.
    pub(super) fn wake(&self) {
        self.wake_signal.set();
    }

    /// Whether the write loop is waiting for log space.
    pub(super) fn is_waiting_for_space(&self) -> bool {
        self.is_waiting_for_space.get()
    }

    /// If a batch of records is only partly written and the rest is waiting for log space, returns the generation of
    /// the oldest log chunk that may hold the written part.
    pub(super) fn partial_batch_generation(&self) -> Option<LogGeneration> {
        self.partial_batch_generation.get()
    }

    /// Waits until a slot has recorded the page store commits (atomic updates of stored pages) that are queued for it,
    /// or until the shard is closed.
    pub(super) async fn wait_for_store_commits(&self) {
        self.store_commit_logged_signal.wait().await;
    }
}

/// A segment whose initial state is being written to a slot.
struct PendingSegmentCreation {
    create: CreateSegment,
    control: ControlState,
    requesters: Vec<SenderId>,
}

impl<S: Storage> Shard<S> {
    /// Receives messages and persists their effects, until the handle is closed.
    pub(super) async fn write_loop(&self) -> Result<(), ShardError> {
        let (mut changes, mut completed) = (WriteLoopMessages::default(), Vec::new());
        self.writes.partial_batch_generation.set(Some(self.log.end().append_generation()));
        loop {
            // While records wait for space, no more of them are fetched.
            let max_bytes = if self.writes.is_waiting_for_space() {
                0
            } else {
                self.remaining_record_fetch_bytes(&changes)
            };
            // Wake up for messages, and also when space is freed or a repair has to be written. Control writes and
            // responses never wait for those.
            let is_open =
                poll_fn(|context| match self.handle.poll_write_messages(context, max_bytes, &mut changes) {
                    Poll::Pending => self.writes.wake_signal.poll_wait(context).map(|()| true),
                    ready => ready,
                });
            // Messages fetched during the last write are still written after the handle is closed.
            if !is_open.await && changes.messages.is_empty() {
                break;
            }
            let is_tick = changes.messages.is_empty();
            self.handle_messages(&mut changes);
            let appended_before = self.log.appended_bytes();
            if let Err(error) = self.persist_pending_writes(&mut completed, &mut changes).await {
                self.fail_all_segments();
                return Err(error);
            }
            self.tick_catch_up();
            if self.log.appended_bytes() > appended_before || self.writes.is_waiting_for_space() {
                self.report_credit();
            }
            self.report_held_log();
            self.report_disk_full();
            self.report_log_fill();
            self.report_missing_data();
            self.deliver_outgoing();
            let is_idle = self.handle.is_idle() && self.log.full_chunk_count() > 1
                || is_tick
                    && (self.coalesce_state.hot_pages.borrow().has_materialised_pages()
                        || self.pages_due_for_scrub() > 0);
            if self.coalesce_state.take_blocked_flag() | self.writes.is_waiting_for_space() | is_idle {
                self.background_loop_wakeup.set();
            }
            if self.is_reclaim_due()
                || self.has_bulk_loaded_pages_to_store()
                || !self.slots.unrepaired.get().is_empty()
            {
                self.background_loop_wakeup.set();
            }
            self.pause_for_coalescing((self.log.appended_bytes() - appended_before) as usize).await;
        }
        self.is_closed.set(true);
        self.background_loop_wakeup.set();
        self.writes.store_commit_logged_signal.set();
        Ok(())
    }

    /// Returns the maximum size of one write: enough to keep a device busy, but small relative to the log.
    pub(super) fn max_write_bytes(&self) -> usize {
        (self.identity.borrow().log_chunk_bytes / 4).min(4 << 20)
    }

    /// Stops all segments from acknowledging anything, after the log has failed.
    fn fail_all_segments(&self) {
        for node in &self.nodes {
            node.segments.borrow_mut().values_mut().for_each(SegmentCore::on_flush_failed);
        }
    }

    /// Delivers the buffered outgoing messages. Those addressed to this shard's own nodes go back into its inbox.
    pub(super) fn deliver_outgoing(&self) {
        let mut outgoing = self.outgoing.borrow_mut();
        for message in outgoing.take(LOCAL_PEERS_ADDRESS) {
            if matches!(
                message,
                Message::GapFill(_) | Message::TransferredPages(_) | Message::ImageRequest(_)
            ) {
                self.handle.send(LOCAL_PEERS_ADDRESS, message);
            }
        }
        outgoing.deliver(&*self.outbound_transport);
    }

    fn handle_messages(&self, changes: &mut WriteLoopMessages) {
        self.count_received_bytes(&changes.messages);
        let mut woken = None;
        for (at, message) in changes.messages.drain(..).enumerate() {
            match message {
                Message::Append(append) => self.handle_append(changes.senders[at], append, &mut woken),
                message => self.handle_message(changes.senders[at], message),
            }
        }
        changes.senders.clear();
        changes.messages.shrink_to(MAX_REUSED_VEC_CAPACITY);
        changes.senders.shrink_to(MAX_REUSED_VEC_CAPACITY);
    }

    /// Handles an `Append` message, and tells the `CatchUp` state machine that its protection group has changed.
    /// `woken` remembers the last group reported, so that a batch that arrives for several nodes in a row is reported
    /// only once.
    #[inline]
    fn handle_append(&self, from: SenderId, append: Append, woken: &mut Option<PgId>) {
        let Some((slot, mut core)) = self.segment_mut(append.to.segment) else {
            return self.handle_message_without_segment(from, Message::Append(append));
        };
        let pg = core.control_state().address.pg;
        if woken.replace(pg) != Some(pg) {
            self.handle_catch_up_event(CatchUpEvent::GroupChanged(pg));
        }
        core.on_append(from, append);
        self.process_outputs(slot, &mut core);
    }

    pub(super) fn handle_message(&self, from: SenderId, message: Message) {
        self.allow_reserved_space_if_requested(&message);
        let Some((slot, mut core)) = self.segment_mut(message.address().segment) else {
            return self.handle_message_without_segment(from, message);
        };
        let pg = core.control_state().address.pg;
        match message {
            Message::GapFill(_) => self.handle_catch_up_event(CatchUpEvent::RecordsReceived),
            Message::TransferredPages(_) => self.handle_catch_up_event(CatchUpEvent::PagesReceived(pg)),
            _ => {}
        }
        // A peer's probe does not count as activity, or peers would keep each other from going idle.
        if !matches!(message, Message::GapRequest(_) | Message::StatusRequest(_)) {
            self.handle_catch_up_event(CatchUpEvent::GroupChanged(pg));
        }
        match message {
            Message::ReadPage(read) if read.read_point == Lsn::MAX => {
                self.admit_repair_read(slot, from, &core, read)
            }
            Message::Seal(_) if self.should_delay_seal(&core) => {}
            message => core.on_message(from, message),
        }
        self.process_outputs(slot, &mut core);
    }

    #[cold]
    fn handle_message_without_segment(&self, from: SenderId, message: Message) {
        let to = message.address();
        match message {
            Message::SegmentLookup(ask) => self.send_segment_info(from, ask),
            Message::CreateSegment(create) if self.is_creation_blocked(&create) => {
                self.reject_unknown_segment(from, to)
            }
            Message::CreateSegment(create) => self.create_segment(from, *create),
            Message::PageReply(reply) => self.on_repair_reply(from, &reply),
            Message::ReadPage(read) if RepairRequest::from_read(&read).is_some() => {
                self.decline_repair_read(from, &read)
            }
            Message::Status(status) => self.on_peer_status(&status),
            // The segment is being created, so ignore the message; the sender will retry. A rejection would start a
            // replacement, which the segment would block once it exists.
            _ if self.writes.pending_creations.borrow().iter().any(|creation| creation.create.to == to) => {}
            message if message.is_to_segment() => self.reject_unknown_segment(from, to),
            _ => {}
        }
    }

    fn reject_unknown_segment(&self, from: SenderId, to: Address) {
        let refused = Rejected { from: to, request: RequestId::new(0), reason: RejectReason::UnknownSegment };
        self.outgoing.borrow_mut().push(from, Message::Rejected(refused));
    }

    /// Creates a segment on the node named in its membership. The segment becomes active, and the request gets its
    /// response, only once the segment's state is durable.
    fn create_segment(&self, from: SenderId, create: CreateSegment) {
        let segment = create.to.segment;
        let mut creating = self.writes.pending_creations.borrow_mut();
        if let Some(creation) = creating.iter_mut().find(|creation| creation.create.to.segment == segment) {
            creation.requesters.push(from);
            return;
        }
        let node = create.membership.member(segment).map(|member| member.node);
        let slot = node.and_then(|node| self.log.slot_of_node(node));
        let (Some(slot), Ok(control)) = (slot, ControlState::for_new_segment(&create)) else {
            return self.reject_unknown_segment(from, create.to);
        };
        // A node has one segment per protection group. A segment that the group has dropped is replaced. One that is
        // still a member is not, because both would have pages in one store. Nor is a segment replaced by a request
        // older than itself.
        let held = self.nodes[slot].segment_by_group.borrow().get(&create.to.pg).copied();
        let stays = |core: &SegmentCore| {
            let held = core.control_state();
            let is_member =
                !core.is_removed_from_group() && create.membership.member(held.address.segment).is_some();
            is_member || held.address.segment > segment || held.volume_epoch > create.volume_epoch
        };
        let is_overtaken = |other: &PendingSegmentCreation| {
            other.create.to.pg == create.to.pg
                && other.create.to.segment > segment
                && other.create.membership.member(other.create.to.segment).map(|member| member.node) == node
        };
        if held.is_some_and(|held| self.nodes[slot].segments.borrow().get(&held).is_some_and(stays))
            || creating.iter().any(is_overtaken)
        {
            return self.reject_unknown_segment(from, create.to);
        }
        // The request gets no response, and is repeated.
        if !self.may_displace_segment(&create) {
            return;
        }
        self.writes.pending_writes.borrow_mut().push_new_segment(slot, control.clone());
        creating.push(PendingSegmentCreation { create, control, requesters: vec![from] });
    }

    /// Activates a new segment once its state is durable.
    fn finish_segment_creation(&self, slot: usize, segment: SegmentId) {
        let mut creating = self.writes.pending_creations.borrow_mut();
        let at = creating.iter().position(|creation| creation.create.to.segment == segment);
        let creation = creating.swap_remove(at.expect("what was persisted was being created"));
        drop(creating);
        let mut core = SegmentCore::restore(creation.control, SegmentStartLsns::default());
        #[cfg(feature = "injected-bugs")]
        core.inject_bug(self.injected_bug.get());
        for from in creation.requesters {
            core.on_message(from, Message::CreateSegment(Box::new(creation.create.clone())));
        }
        self.process_outputs(slot, &mut core);
        self.nodes[slot].insert_segment(core);
    }

    /// Processes the outputs of a segment's state machine, handling those that need no waiting and queueing the rest.
    pub(super) fn process_outputs(&self, slot: usize, core: &mut SegmentCore) {
        let address = core.control_state().address;
        while let Some(output) = core.poll_compact_output() {
            match output {
                CompactSegmentOutput::PersistRecords { token, batch, positions } => {
                    let mut pending = self.writes.pending_writes.borrow_mut();
                    pending.push_records(slot, address.segment, address.pg, token, batch, positions);
                }
                CompactSegmentOutput::Ack { to, ack } => {
                    self.outgoing.borrow_mut().push(to, Message::AppendAck(ack))
                }
                CompactSegmentOutput::Other(output) => self.process_output(slot, core, *output),
            }
        }
    }

    #[inline(never)]
    fn process_output(&self, node_slot: usize, core: &SegmentCore, output: SegmentOutput) {
        let address = core.control_state().address;
        match output {
            SegmentOutput::PersistRecords { token, batch, positions } => self
                .writes
                .pending_writes
                .borrow_mut()
                .push_records(node_slot, address.segment, address.pg, token, batch, positions),
            SegmentOutput::PersistControl { token, control } => {
                self.writes.pending_writes.borrow_mut().push_control(node_slot, token, control);
            }
            SegmentOutput::DiscardRecords { token } => {
                self.writes.pending_writes.borrow_mut().discard(node_slot, address.segment, token);
            }
            SegmentOutput::TruncationHistoryInstalled { .. } => {
                // Durable images never pass a VDL, below which nothing is ever truncated, but cached pages may have.
                self.reads.clear_page_cache();
                self.background_loop_wakeup.set();
            }
            SegmentOutput::ServePage { reply_to, read } => {
                self.queue_read(ReadJob::Page { node_slot, to: reply_to, read })
            }
            SegmentOutput::ServeRecords {
                reply_to: to,
                requester,
                epochs,
                after_lsn,
                upto_lsn,
                max_bytes,
            } => {
                self.queue_read(ReadJob::Records {
                    slot: node_slot,
                    address,
                    reply_to: to,
                    requester_kind: requester,
                    epochs,
                    after_lsn,
                    upto_lsn,
                    max_bytes,
                });
            }
            SegmentOutput::ServeImages { reply_to: to, response } => {
                self.handle_catch_up_event(CatchUpEvent::PagesRequested { to, response })
            }
            SegmentOutput::StageImages(received) => {
                self.queue_staging(StagingJob::Stage { node_slot, segment: address.segment, received });
            }
            SegmentOutput::CommitImages { token: completion_token, start_lsns } => {
                let (segment, complete_lsn) = (address.segment, start_lsns.complete_lsn);
                self.queue_staging(StagingJob::Commit { node_slot, segment, completion_token, complete_lsn });
            }
            SegmentOutput::Send { to, message } => self.outgoing.borrow_mut().push(to, message),
        }
    }

    /// Writes everything that is pending, except the records for which the log has no space.
    async fn persist_pending_writes(
        &self,
        completed: &mut Vec<CompletedWrite>,
        next: &mut WriteLoopMessages,
    ) -> Result<(), ShardError> {
        let pending = &self.writes.pending_writes;
        let mut has_space = true;
        loop {
            // The log goes first, so that commits do not wait for this slot.
            while has_space && pending.borrow().has_log_writes() {
                has_space = self.prepare_to_append().await? && self.append_pending(completed, next).await?;
            }
            if !has_space {
                pending.borrow_mut().move_positions_to_slot_write();
            }
            self.writes.is_waiting_for_space.set(pending.borrow().has_log_writes());
            let Some(mut slot_write) = pending.borrow_mut().take_slot_write() else { return Ok(()) };
            self.deliver_outgoing();
            self.write_slot(&slot_write).await?;
            self.complete_writes(&mut slot_write.completed);
        }
    }

    /// Makes the log writable without using more of its reserve than is allowed, and returns whether that succeeded.
    async fn prepare_to_append(&self) -> Result<bool, ShardError> {
        if !self.log.is_writable() {
            return self.try_start_next_chunk().await;
        }
        Ok(self.log.free_chunk_count() >= RESERVED_CHUNKS || self.ensure_chunks_beyond_reserve(0).await?)
    }

    /// Appends as many pending records and positions as fit in the current chunk, with one write and one flush. Returns
    /// whether there is space for the others.
    async fn append_pending(
        &self,
        completed: &mut Vec<CompletedWrite>,
        next: &mut WriteLoopMessages,
    ) -> Result<bool, ShardError> {
        let mut batch = self.writes.pending_writes.borrow_mut().take_batch();
        let slot_sequence = self.slots.sequence();
        let lacks_sequence = slot_sequence > self.writes.logged_slot_sequence.get();
        if lacks_sequence {
            // These records may depend on that slot write, so a startup that finds them must notice its loss.
            let mut item = Vec::new();
            put_slot_sequence_item(&mut item, slot_sequence);
            batch.groups.insert(0, WriteGroup::of_items(BlockKind::StateChanges, 0, item));
        }
        let was_well_begun = self.log.should_prepare_next_chunk();
        let count = match self.should_precompress(&batch.groups) {
            true => Box::pin(self.append_and_precompress(&batch.groups, next)).await?,
            false => self.log.append(&batch.groups).await?,
        };
        if self.log.should_prepare_next_chunk() && !was_well_begun {
            self.background_loop_wakeup.set();
        }
        if count > 0 {
            self.writes.is_waiting_for_space.set(false);
            self.writes.logged_slot_sequence.set(slot_sequence);
            self.update_counters(|counters| counters.log_writes += 1);
        }
        if lacks_sequence {
            batch.groups.remove(0);
        }
        batch.complete_groups(count.saturating_sub(lacks_sequence.into()), completed);
        if !batch.is_partly_written
            || completed.iter().any(|done| matches!(done, CompletedWrite::Records(..)))
        {
            self.writes.partial_batch_generation.set(self.log.newest_generation());
        }
        let is_done = batch.groups.is_empty();
        self.writes.pending_writes.borrow_mut().requeue_unwritten(batch);
        self.complete_writes(completed);
        Ok(is_done || self.try_start_next_chunk().await?)
    }

    /// Notifies the segments' state machines of the writes that are now durable, and processes their outputs.
    fn complete_writes(&self, completed: &mut Vec<CompletedWrite>) {
        // One flush can complete many writes of a segment. The last implies the others, so only it is acknowledged.
        completed.sort_unstable();
        for at in 0..completed.len() {
            let (slot, segment) = completed[at].slot_and_segment();
            if completed.get(at + 1).is_some_and(|next| next.supersedes(&completed[at])) {
                continue;
            }
            match completed[at] {
                CompletedWrite::SegmentCreated(..) => {
                    self.finish_segment_creation(slot, segment);
                    continue;
                }
                CompletedWrite::StoreCommits => {
                    self.writes.store_commit_logged_signal.set();
                    continue;
                }
                _ => {}
            }
            let mut segments = self.nodes[slot].segments.borrow_mut();
            let Some(core) = segments.get_mut(&segment) else { continue };
            match completed[at] {
                CompletedWrite::Positions(_, _, token) => core.on_vdl_and_read_floor_persisted(token),
                CompletedWrite::Records(_, _, token) => core.on_persisted(token),
                CompletedWrite::Control(_, _, token) => core.on_control_persisted(token),
                CompletedWrite::SegmentCreated(..) | CompletedWrite::StoreCommits => {}
            }
            self.process_outputs(slot, core);
        }
        completed.clear();
        completed.shrink_to(MAX_REUSED_VEC_CAPACITY);
    }

    /// Starts a new log chunk, and returns whether there is space now.
    async fn try_start_next_chunk(&self) -> Result<bool, ShardError> {
        self.background_loop_wakeup.set();
        if !self.ensure_chunks_beyond_reserve(1).await? {
            return Ok(false);
        }
        self.deliver_outgoing();
        self.start_new_log_chunk().await?;
        Ok(true)
    }

    /// Creates log files until `count` are free besides the reserve, and returns whether they may be used (README, rule
    /// 6). The reserve consists of existing files, so that a full device cannot take it away.
    async fn ensure_chunks_beyond_reserve(&self, count: usize) -> Result<bool, ShardError> {
        if self.is_log_reserve_unlocked() {
            return Ok(self.log.ensure_free_chunks(count).await?);
        }
        Ok(!self.is_reserved_disk_space_in_use()
            && self.log.ensure_free_chunks(RESERVED_CHUNKS + count).await?)
    }
}
