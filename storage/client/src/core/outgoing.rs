//! Collects the writer's outgoing messages under the volume's lock, and encodes their records after releasing it.

use std::cell::Cell;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use redoubt_page::PgId;
use redoubt_protocol::{LazyBatch, Message, NodeId, OutgoingMessage, UnencodedBatch};

use super::{GroupPendingSendFlags, VolumeCore, WriteState};
use crate::transport::DrainOptions;

thread_local! {
    /// An empty vector whose allocation this thread reuses for the messages that it collects.
    static SPARE_MESSAGES: Cell<Vec<(NodeId, OutgoingMessage)>> = const { Cell::new(Vec::new()) };
}

/// Leaves the encoding of a batch to the first thread that sends it.
pub(super) fn encode_on_first_use(batch: UnencodedBatch) -> LazyBatch {
    Arc::new(LazyLock::new(move || batch.encode()))
}

/// The result of sending a group's outgoing messages: whether some are left, and why.
#[derive(Clone, Copy, PartialEq, Eq)]
enum GroupSendOutcome {
    AllSent,
    /// Some messages are left, because the pacing or the transport does not allow sending them yet.
    NotYetSendable,
    /// Some messages are left, because the byte limit was reached.
    ByteLimitReached,
}

impl WriteState {
    fn mark_active_groups_dirty(&mut self) {
        for at in 0..self.writer.active_groups().len() {
            let pg = self.writer.active_groups()[at];
            if self.writer.has_any_pending_message(pg) {
                self.mark_group_dirty(pg, false);
            }
        }
    }

    /// Collects one group's pending messages, round-robin over its segments, so that the copies of a batch are sent one
    /// after another.
    fn drain_group(
        &mut self,
        pg: PgId,
        load: DrainOptions<'_>,
        loaded_bytes: &mut usize,
        messages: &mut Vec<(NodeId, OutgoingMessage)>,
    ) -> GroupSendOutcome {
        let mut due = self.writer.due_segments(pg, load.pacing, |node| (load.accepts_messages)(node, pg));
        let has_records = self.dirty_flags[pg.get() as usize].has_records;
        while !due.is_empty() {
            if *loaded_bytes >= load.max_bytes && (has_records || *loaded_bytes > 0) {
                return GroupSendOutcome::ByteLimitReached;
            }
            self.writer.send_next_messages(due, |node, message| {
                *loaded_bytes += message.record_bytes();
                messages.push((node, message));
            });
            if !self.writer.has_any_pending_message(pg) {
                return GroupSendOutcome::AllSent;
            }
            due = self.writer.still_due_segments(due, load.pacing);
        }
        if self.writer.has_any_pending_message(pg) {
            GroupSendOutcome::NotYetSendable
        } else {
            GroupSendOutcome::AllSent
        }
    }
}

impl VolumeCore {
    /// Passes the outgoing messages to `send`, and returns whether the byte limit left some unsent. Implements
    /// `NodeMessageReceiver::drain_outgoing`.
    pub(crate) fn drain_outgoing(
        &self,
        load: DrainOptions<'_>,
        send: &mut dyn FnMut(NodeId, Message),
    ) -> bool {
        let mut messages = SPARE_MESSAGES.take();
        let is_left = self.collect_outgoing(load, &mut messages);
        messages.drain(..).for_each(|(node, message)| send(node, message.finish()));
        SPARE_MESSAGES.set(messages);
        is_left
    }

    fn collect_outgoing(
        &self,
        load: DrainOptions<'_>,
        messages: &mut Vec<(NodeId, OutgoingMessage)>,
    ) -> bool {
        // Clear the flag first, so that anything added from now on notifies the transport again.
        self.is_transport_notified.store(false, Ordering::Release);
        let mut writing = self.write_state.lock();
        let writing = &mut *writing;
        // Only newly sent records are timed. Records that were sent earlier would appear faster than they are.
        if writing.reset_buffered_bytes() && writing.throttle.state_machine.has_recent_bulk_writes() {
            let now_us = writing.throttle.clock_us(Instant::now());
            writing.throttle.state_machine.on_send(now_us, writing.writer.backlog());
        }
        let read_floor = self.read_floor().min(writing.writer.vdl());
        if read_floor > writing.writer.read_floor() {
            writing.writer.set_read_floor(read_floor);
        }
        if std::mem::take(&mut writing.must_send_vdl_and_read_floor) {
            writing.writer.announce_lsns();
            writing.mark_active_groups_dirty();
        }
        let (mut loaded_bytes, mut is_left) = (0, false);
        for _ in 0..writing.dirty_groups.len() {
            if load.max_bytes > 0 && loaded_bytes >= load.max_bytes {
                return true;
            }
            let Some(pg) = writing.dirty_groups.pop_front() else { break };
            let unsent = writing.drain_group(pg, load, &mut loaded_bytes, messages);
            is_left |= unsent == GroupSendOutcome::ByteLimitReached;
            if unsent != GroupSendOutcome::AllSent {
                // Requeue at the back, because VDL only advances once the records of every group are sent.
                writing.dirty_groups.push_back(pg);
            } else {
                writing.dirty_flags[pg.get() as usize] = GroupPendingSendFlags::default();
            }
        }
        is_left
    }
}
