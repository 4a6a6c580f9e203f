//! The ordered queue of pending log writes.

use std::collections::VecDeque;

use redoubt_page::PgId;
use redoubt_protocol::{ControlToken, LogPositions, PersistToken, RecordBatch, SegmentId, SharedBytes};

use crate::log::block::{BlockKind, MAX_NODES_PER_LOG};
use crate::log::compression::BlockCompressor;
use crate::log::entry::CopyHolderSet;
use crate::log::ring::{MAX_REUSED_VEC_CAPACITY, WriteGroup};

/// When several nodes of a shard queue the same log write, the writes are merged. This is how many of the most recently
/// queued writes are searched for a match.
const DUPLICATE_SEARCH_DEPTH: usize = 8;

/// A log write that segment state machines have requested, and the storage nodes whose segments requested the same
/// write.
#[derive(Clone, Debug)]
pub struct PendingWrite {
    /// The data to write.
    pub content: WriteContent,
    /// The storage nodes whose segments requested this same write, by their indexes in the shard.
    pub sharing_nodes: CopyHolderSet,
    /// For each storage node that shares this shard, the segment that requested the write. Indexed by the node's
    /// position in the shard.
    pub segment_by_node_slot: [SegmentId; MAX_NODES_PER_LOG],
    /// For each storage node that shares this shard, the token to pass to its segment's state machine once the write is
    /// durable.
    pub completion_tokens: [u64; MAX_NODES_PER_LOG],
}

/// The data of a pending log write.
#[derive(Clone, Debug)]
pub enum WriteContent {
    /// Log records together with the VDL and other LSNs that were sent with them, or those LSNs alone.
    Records {
        /// The segments' protection group.
        pg: PgId,
        /// The log records, or `None` if only positions such as the VDL are written.
        batch: Option<RecordBatch>,
        /// The VDL, read floor and other LSNs that are logged with the records.
        positions: LogPositions,
    },
    /// A storage node's state to save in the log. It is either a segment's control state (possibly with its truncation
    /// history) or the state of the node's page store.
    StateItems {
        /// The encoded node state items.
        state_items: Vec<u8>,
        /// The reason for writing these items of the node's state to the log.
        reason: StateWriteReason,
    },
}

/// The reason for writing part of a storage node's state to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateWriteReason {
    /// A segment is being created.
    NewSegment,
    /// A segment's control state has changed, and must be persisted.
    ControlState,
    /// The page store has committed a new superblock.
    PageStoreCommit,
}

/// A write that has become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CompletedWrite {
    /// A new segment's initial state is durable.
    SegmentCreated(usize, SegmentId),
    /// A segment's VDL and other LSNs, which were written without any records, are durable.
    Positions(usize, SegmentId, PersistToken),
    /// A segment's log records are durable.
    Records(usize, SegmentId, PersistToken),
    /// A segment's control state (its epochs, truncation history and membership) has become durable.
    Control(usize, SegmentId, ControlToken),
    /// A storage node has committed changes to its page store, and the log entry that records this is now durable.
    PageStoreCommit(usize),
}

impl CompletedWrite {
    /// Returns the storage node's index in the shard, and the segment that the write belongs to. The segment ID is zero
    /// if the write belongs to no segment.
    #[inline]
    pub fn slot_and_segment(&self) -> (usize, SegmentId) {
        match *self {
            Self::PageStoreCommit(slot) => (slot, SegmentId::new(0)),
            Self::SegmentCreated(slot, segment)
            | Self::Positions(slot, segment, _)
            | Self::Records(slot, segment, _)
            | Self::Control(slot, segment, _) => (slot, segment),
        }
    }

    /// Whether reporting this completed write makes it unnecessary to report the earlier write `other`, because both
    /// are of the same kind and for the same segment.
    #[inline]
    pub fn supersedes(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
            && self.slot_and_segment() == other.slot_and_segment()
    }
}

/// The log writes that are still pending. Control writes go first: they are small, and are never blocked by a lack of
/// space.
#[derive(Default)]
pub struct PendingWrites {
    /// The pending writes that go to the log before any records. They contain a segment's control state, or LSNs such
    /// as the VDL that arrived without records.
    urgent_writes: VecDeque<PendingWrite>,
    /// Pending writes of log records, each with the VDL, read floor and other log positions that the writer sent with
    /// the records.
    record_writes: VecDeque<PendingWrite>,
    /// The writes that did not fit in the log on an earlier attempt. They are written before other records. Some
    /// records of such a write may already be in the log.
    deferred_batch: WriteBatch,
    pub(super) compressor: BlockCompressor,
}

/// Pending writes that go to the log together. They are split into write groups, each of which the log appends as a
/// unit.
#[derive(Debug, Default)]
pub struct WriteBatch {
    /// The units that this write appends to the log, in order.
    pub groups: Vec<WriteGroup>,
    /// For each write group (a unit that the log appends), the pending write that it completes. A pending write may be
    /// split into several groups; all but its last have `None`.
    write_completed_by_group: Vec<Option<PendingWrite>>,
    /// How many entries at the front of `groups` are urgent. Urgent writes may use reserved log space, which ordinary
    /// records may not.
    urgent_write_group_count: usize,
    /// Whether the first batch of records in this write is partly in the log already.
    pub is_partly_written: bool,
}

#[inline]
fn has_same_records(
    intent: &PendingWrite,
    pg: PgId,
    batch: Option<&RecordBatch>,
    positions: &LogPositions,
) -> bool {
    let WriteContent::Records { pg: other_pg, batch: other, positions: other_positions } = &intent.content
    else {
        return false;
    };
    let same_batch = match (other, batch) {
        (None, None) => true,
        (Some(a), Some(b)) => a.shares_bytes_with(b),
        _ => false,
    };
    *other_pg == pg && same_batch && other_positions == positions
}

impl PendingWrites {
    /// Queues a write of records. If another node has queued an identical write, the two are merged and appended to the
    /// log as one unit.
    #[inline]
    pub fn push_records(
        &mut self,
        slot: usize,
        segment: SegmentId,
        pg: PgId,
        token: PersistToken,
        batch: Option<RecordBatch>,
        positions: LogPositions,
    ) {
        // Positions without records are as small as control writes, and may be exactly what frees space for records.
        let queue = if batch.is_none() { &mut self.urgent_writes } else { &mut self.record_writes };
        for at in (queue.len().saturating_sub(DUPLICATE_SEARCH_DEPTH)..queue.len()).rev() {
            let intent = &mut queue[at];
            if intent.sharing_nodes.contains(slot) && intent.segment_by_node_slot[slot] == segment {
                break;
            }
            if !intent.sharing_nodes.contains(slot)
                && has_same_records(intent, pg, batch.as_ref(), &positions)
            {
                intent.add_node(slot, segment, token.get());
                return;
            }
        }
        let content = WriteContent::Records { pg, batch, positions };
        queue.push_back(PendingWrite::new(slot, segment, token.get(), content));
    }

    /// Queues a write of a segment's control state.
    pub fn push_control(
        &mut self,
        slot: usize,
        segment: SegmentId,
        token: ControlToken,
        state_items: Vec<u8>,
    ) {
        let content = WriteContent::StateItems { state_items, reason: StateWriteReason::ControlState };
        self.urgent_writes.push_back(PendingWrite::new(slot, segment, token.get(), content));
    }

    /// Queues a log write that records the latest commit of a storage node's page store. `slot` is the node's index in
    /// the shard.
    pub fn push_store_commit(&mut self, slot: usize, state_items: Vec<u8>) {
        let content = WriteContent::StateItems { state_items, reason: StateWriteReason::PageStoreCommit };
        self.urgent_writes.push_back(PendingWrite::new(slot, SegmentId::new(0), 0, content));
    }

    /// Queues a write of a new segment's initial state.
    pub fn push_new_segment(&mut self, slot: usize, segment: SegmentId, state_items: Vec<u8>) {
        let content = WriteContent::StateItems { state_items, reason: StateWriteReason::NewSegment };
        self.urgent_writes.push_back(PendingWrite::new(slot, segment, 0, content));
    }

    /// Cancels a segment's queued write of records from a superseded epoch, unless the write has already started. A
    /// partly written batch is harmless, because its epoch is superseded.
    pub fn discard(&mut self, slot: usize, segment: SegmentId, token: PersistToken) {
        for intent in self.record_writes.iter_mut().chain(&mut self.urgent_writes) {
            let names = intent.sharing_nodes.contains(slot)
                && intent.segment_by_node_slot[slot] == segment
                && intent.completion_tokens[slot] == token.get()
                && matches!(intent.content, WriteContent::Records { .. });
            if names {
                intent.sharing_nodes = CopyHolderSet::new(intent.sharing_nodes.to_bitmask() & !(1 << slot));
            }
        }
        self.record_writes.retain(|intent| !intent.sharing_nodes.is_empty());
        self.urgent_writes.retain(|intent| !intent.sharing_nodes.is_empty());
    }

    /// Whether there is nothing to write.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.urgent_writes.is_empty()
            && self.record_writes.is_empty()
            && self.deferred_batch.groups.is_empty()
    }

    /// Whether a write of control state, or of LSNs such as the VDL, is pending. Such writes may use reserved log
    /// space.
    pub fn has_urgent_writes(&self) -> bool {
        !self.urgent_writes.is_empty() || self.deferred_batch.urgent_write_group_count > 0
    }

    /// Removes all pending writes, and returns them as one batch.
    pub fn take_batch(&mut self) -> WriteBatch {
        let mut load = std::mem::take(&mut self.deferred_batch);
        if !self.urgent_writes.is_empty() {
            // Control writes keep their order, because a restart uses the last one in the log.
            let mut groups = load.groups.split_off(load.urgent_write_group_count);
            let mut completes = load.write_completed_by_group.split_off(load.urgent_write_group_count);
            self.urgent_writes.drain(..).for_each(|intent| load.add(intent, &mut self.compressor));
            load.urgent_write_group_count = load.groups.len();
            load.groups.append(&mut groups);
            load.write_completed_by_group.append(&mut completes);
        }
        while let Some(intent) = self.record_writes.pop_front() {
            load.add(intent, &mut self.compressor);
        }
        self.compressor.clear_precompressed();
        load
    }

    /// Puts the unwritten part of a batch back in the queue, to be written before any other records.
    pub fn requeue_unwritten(&mut self, batch: WriteBatch) {
        assert!(self.deferred_batch.groups.is_empty(), "what was carried before was taken first");
        self.deferred_batch = batch;
        self.deferred_batch.groups.shrink_to(MAX_REUSED_VEC_CAPACITY);
        self.deferred_batch.write_completed_by_group.shrink_to(MAX_REUSED_VEC_CAPACITY);
    }
}

impl PendingWrite {
    fn new(slot: usize, segment: SegmentId, token: u64, content: WriteContent) -> Self {
        let mut intent = Self {
            content,
            sharing_nodes: CopyHolderSet::default(),
            segment_by_node_slot: [SegmentId::new(0); MAX_NODES_PER_LOG],
            completion_tokens: [0; MAX_NODES_PER_LOG],
        };
        intent.add_node(slot, segment, token);
        intent
    }

    #[inline]
    fn add_node(&mut self, slot: usize, segment: SegmentId, token: u64) {
        self.sharing_nodes.insert(slot);
        self.segment_by_node_slot[slot] = segment;
        self.completion_tokens[slot] = token;
    }

    fn to_write_group(
        &self,
        kind: BlockKind,
        pg: PgId,
        positions: Option<LogPositions>,
        body: SharedBytes,
    ) -> WriteGroup {
        let (copies, segments) = (self.sharing_nodes, self.segment_by_node_slot);
        WriteGroup {
            kind,
            storing_nodes: copies,
            segments,
            pg,
            positions,
            body,
            compressed: None,
            record_count: 0,
        }
    }
}

impl WriteBatch {
    /// Returns how many entries at the start of this log write are urgent. Urgent entries may use reserved log space,
    /// which ordinary records may not.
    pub fn urgent_group_count(&self) -> usize {
        self.urgent_write_group_count
    }

    fn add(&mut self, intent: PendingWrite, packer: &mut BlockCompressor) {
        match &intent.content {
            WriteContent::StateItems { state_items, .. } => {
                let body = SharedBytes::from(state_items.clone());
                self.groups.push(intent.to_write_group(BlockKind::StateChanges, PgId::new(0), None, body));
            }
            WriteContent::Records { pg, batch: None, positions } => {
                let body = SharedBytes::from(Vec::new());
                self.groups.push(intent.to_write_group(BlockKind::Records, *pg, Some(*positions), body));
            }
            WriteContent::Records { pg, batch: Some(batch), positions } => {
                for (body, record_count, compressed) in packer.split_and_compress(batch) {
                    let group = intent.to_write_group(BlockKind::Records, *pg, Some(*positions), body);
                    self.groups.push(WriteGroup { compressed, record_count, ..group });
                }
            }
        }
        self.write_completed_by_group.resize_with(self.groups.len() - 1, || None);
        self.write_completed_by_group.push(Some(intent));
    }

    /// Removes the first `count` write groups (the units in which the log appends), which are now durable. A pending
    /// write that this completes is added to `completed`.
    pub fn complete_groups(&mut self, count: usize, completed: &mut Vec<CompletedWrite>) {
        self.groups.drain(..count);
        if count > self.urgent_write_group_count {
            self.is_partly_written = self.write_completed_by_group[count - 1].is_none();
        }
        self.urgent_write_group_count = self.urgent_write_group_count.saturating_sub(count);
        for intent in self.write_completed_by_group[..count].iter().flatten() {
            for slot in intent.sharing_nodes.slots() {
                let (segment, token) = (intent.segment_by_node_slot[slot], intent.completion_tokens[slot]);
                completed.push(match intent.content {
                    WriteContent::Records { batch: None, .. } => {
                        CompletedWrite::Positions(slot, segment, PersistToken::new(token))
                    }
                    WriteContent::Records { .. } => {
                        CompletedWrite::Records(slot, segment, PersistToken::new(token))
                    }
                    WriteContent::StateItems { reason: StateWriteReason::NewSegment, .. } => {
                        CompletedWrite::SegmentCreated(slot, segment)
                    }
                    WriteContent::StateItems { reason: StateWriteReason::ControlState, .. } => {
                        CompletedWrite::Control(slot, segment, ControlToken::new(token))
                    }
                    WriteContent::StateItems { reason: StateWriteReason::PageStoreCommit, .. } => {
                        CompletedWrite::PageStoreCommit(slot)
                    }
                });
            }
        }
        self.write_completed_by_group.drain(..count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_control_write_does_not_overtake_a_deferred_one() {
        let (mut pending, segment) = (PendingWrites::default(), SegmentId::new(1));
        pending.push_control(0, segment, ControlToken::new(1), vec![1]);
        let unwritten = pending.take_batch();
        pending.requeue_unwritten(unwritten);
        pending.push_control(0, segment, ControlToken::new(2), vec![2]);
        let load = pending.take_batch();
        assert_eq!(Vec::from_iter(load.groups.iter().map(|group| group.body[0])), [1, 2]);
        assert_eq!(load.urgent_group_count(), 2);
    }

    #[test]
    fn a_write_is_partly_written_between_its_first_and_last_group() {
        let (mut pending, segment, pg) = (PendingWrites::default(), SegmentId::new(1), PgId::new(0));
        let intent = PendingWrite::new(
            0,
            segment,
            1,
            WriteContent::StateItems { state_items: Vec::new(), reason: StateWriteReason::ControlState },
        );
        let group = || intent.to_write_group(BlockKind::Records, pg, None, SharedBytes::from(Vec::new()));
        let groups = vec![group(), group()];
        pending.requeue_unwritten(WriteBatch {
            groups,
            write_completed_by_group: vec![None, Some(intent)],
            ..WriteBatch::default()
        });
        // Each batch starts with a control write.
        for (record_groups, expected) in [(0, false), (1, true), (0, true), (1, false)] {
            pending.push_store_commit(0, vec![1]);
            let mut load = pending.take_batch();
            load.complete_groups(1 + record_groups, &mut Vec::new());
            assert_eq!(load.is_partly_written, expected);
            pending.requeue_unwritten(load);
        }
    }
}
