//! The queues of pending writes: records for the log, and changes of state for a slot.

use std::collections::{BTreeMap, VecDeque};

use redoubt_page::PgId;
use redoubt_protocol::{
    ControlState, ControlToken, LogPositions, PersistToken, RecordBatch, SegmentId, SharedBytes,
};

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
    /// The segments' protection group.
    pub pg: PgId,
    /// The log records, or `None` if only positions such as the VDL are written.
    pub batch: Option<RecordBatch>,
    /// The VDL, read floor and other LSNs that are logged with the records.
    pub positions: LogPositions,
    /// The storage nodes whose segments requested this same write, by their indexes in the shard.
    pub sharing_nodes: CopyHolderSet,
    /// For each storage node that shares this shard, the segment that requested the write. Indexed by the node's
    /// position in the shard.
    pub segment_by_node_slot: [SegmentId; MAX_NODES_PER_LOG],
    /// For each storage node that shares this shard, the token to pass to its segment's state machine once the write is
    /// durable.
    pub completion_tokens: [u64; MAX_NODES_PER_LOG],
}

/// The changes of state that the next slot write makes durable. The keys are a node's index in the shard, and a segment.
#[derive(Default)]
pub struct SlotWrite {
    /// The newest control state of the segments that have changed or are being created.
    pub controls: BTreeMap<(usize, SegmentId), ControlState>,
    /// The newest positions for which the log has no space.
    pub positions: BTreeMap<(usize, SegmentId), LogPositions>,
    /// The requests that the write completes.
    pub completed: Vec<CompletedWrite>,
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
    /// The numbers of the page stores' latest commits are durable.
    StoreCommits,
}

impl CompletedWrite {
    /// Returns the storage node's index in the shard, and the segment that the write belongs to. The segment ID is zero
    /// if the write belongs to no segment.
    #[inline]
    pub fn slot_and_segment(&self) -> (usize, SegmentId) {
        match *self {
            Self::StoreCommits => (0, SegmentId::new(0)),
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

/// The writes that are still pending.
#[derive(Default)]
pub struct PendingWrites {
    slot_write: SlotWrite,
    /// Positions that arrived without records. They share the next log write, so that they cost a commit no flush of
    /// their own. While the log has no space, they go to a slot.
    position_writes: VecDeque<PendingWrite>,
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
    let same_batch = match (&intent.batch, batch) {
        (None, None) => true,
        (Some(a), Some(b)) => a.shares_bytes_with(b),
        _ => false,
    };
    intent.pg == pg && same_batch && intent.positions == *positions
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
        let queue = if batch.is_none() { &mut self.position_writes } else { &mut self.record_writes };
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
        let mut intent = PendingWrite {
            pg,
            batch,
            positions,
            sharing_nodes: CopyHolderSet::default(),
            segment_by_node_slot: [SegmentId::new(0); MAX_NODES_PER_LOG],
            completion_tokens: [0; MAX_NODES_PER_LOG],
        };
        intent.add_node(slot, segment, token.get());
        queue.push_back(intent);
    }

    /// Queues a write of a segment's control state.
    pub fn push_control(&mut self, slot: usize, token: ControlToken, control: ControlState) {
        let segment = control.address.segment;
        self.slot_write.controls.insert((slot, segment), control);
        self.slot_write.completed.push(CompletedWrite::Control(slot, segment, token));
    }

    /// Queues a write that records the latest commits of the page stores.
    pub fn push_store_commits(&mut self) {
        self.slot_write.completed.push(CompletedWrite::StoreCommits);
    }

    /// Queues a write of a new segment's initial state.
    pub fn push_new_segment(&mut self, slot: usize, control: ControlState) {
        let segment = control.address.segment;
        self.slot_write.controls.insert((slot, segment), control);
        self.slot_write.completed.push(CompletedWrite::SegmentCreated(slot, segment));
    }

    /// Cancels a segment's queued write of records from a superseded epoch, unless the write has already started. A
    /// partly written batch is harmless, because its epoch is superseded.
    pub fn discard(&mut self, slot: usize, segment: SegmentId, token: PersistToken) {
        for intent in self.record_writes.iter_mut().chain(&mut self.position_writes) {
            let names = intent.sharing_nodes.contains(slot)
                && intent.segment_by_node_slot[slot] == segment
                && intent.completion_tokens[slot] == token.get();
            if names {
                intent.sharing_nodes = CopyHolderSet::new(intent.sharing_nodes.to_bitmask() & !(1 << slot));
            }
        }
        self.record_writes.retain(|intent| !intent.sharing_nodes.is_empty());
        self.position_writes.retain(|intent| !intent.sharing_nodes.is_empty());
    }

    /// Whether there is nothing to write.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.slot_write.completed.is_empty() && !self.has_log_writes()
    }

    /// Whether records or positions wait to be written to the log.
    #[inline]
    pub fn has_log_writes(&self) -> bool {
        !self.position_writes.is_empty()
            || !self.record_writes.is_empty()
            || !self.deferred_batch.groups.is_empty()
    }

    /// Whether something is queued that can be written even if the log has no space.
    pub fn has_writes_without_records(&self) -> bool {
        !self.position_writes.is_empty() || !self.slot_write.completed.is_empty()
    }

    /// Removes and returns the pending changes of state, if there are any.
    #[inline]
    pub fn take_slot_write(&mut self) -> Option<SlotWrite> {
        (!self.slot_write.completed.is_empty()).then(|| std::mem::take(&mut self.slot_write))
    }

    /// Makes the positions without records part of the next slot write.
    pub fn move_positions_to_slot_write(&mut self) {
        let deferred = self.deferred_batch.remove_position_writes();
        for intent in deferred.into_iter().chain(self.position_writes.drain(..)) {
            for slot in intent.sharing_nodes.slots() {
                self.slot_write.positions.insert((slot, intent.segment_by_node_slot[slot]), intent.positions);
                self.slot_write.completed.push(intent.completion(slot));
            }
        }
    }

    /// Removes all pending log writes, and returns them as one batch.
    pub fn take_batch(&mut self) -> WriteBatch {
        let mut load = std::mem::take(&mut self.deferred_batch);
        self.position_writes.drain(..).for_each(|intent| load.add(intent, &mut self.compressor));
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
    #[inline]
    fn add_node(&mut self, slot: usize, segment: SegmentId, token: u64) {
        self.sharing_nodes.insert(slot);
        self.segment_by_node_slot[slot] = segment;
        self.completion_tokens[slot] = token;
    }

    /// Returns what the write completes for the node with this index in the shard.
    #[inline]
    fn completion(&self, slot: usize) -> CompletedWrite {
        let segment = self.segment_by_node_slot[slot];
        let token = PersistToken::new(self.completion_tokens[slot]);
        match self.batch {
            None => CompletedWrite::Positions(slot, segment, token),
            Some(_) => CompletedWrite::Records(slot, segment, token),
        }
    }

    fn to_write_group(&self, body: SharedBytes) -> WriteGroup {
        WriteGroup {
            kind: BlockKind::Records,
            storing_nodes: self.sharing_nodes,
            segments: self.segment_by_node_slot,
            pg: self.pg,
            positions: Some(self.positions),
            body,
            compressed: None,
            record_count: 0,
        }
    }
}

impl WriteBatch {
    fn add(&mut self, intent: PendingWrite, packer: &mut BlockCompressor) {
        match &intent.batch {
            None => self.groups.push(intent.to_write_group(SharedBytes::from(Vec::new()))),
            Some(batch) => {
                for (body, record_count, compressed) in packer.split_and_compress(batch) {
                    self.groups.push(WriteGroup { compressed, record_count, ..intent.to_write_group(body) });
                }
            }
        }
        self.write_completed_by_group.resize_with(self.groups.len() - 1, || None);
        self.write_completed_by_group.push(Some(intent));
    }

    /// Removes and returns the writes of positions without records.
    fn remove_position_writes(&mut self) -> Vec<PendingWrite> {
        let is_position_write =
            |write: &Option<PendingWrite>| write.as_ref().is_some_and(|write| write.batch.is_none());
        let mut writes = self.write_completed_by_group.iter();
        self.groups.retain(|_| !writes.next().is_some_and(is_position_write));
        self.write_completed_by_group.extract_if(.., |write| is_position_write(write)).flatten().collect()
    }

    /// Removes the first `count` write groups (the units in which the log appends), which are now durable. A pending
    /// write that this completes is added to `completed`.
    pub fn complete_groups(&mut self, count: usize, completed: &mut Vec<CompletedWrite>) {
        self.groups.drain(..count);
        if count > 0 {
            self.is_partly_written = self.write_completed_by_group[count - 1].is_none();
        }
        for intent in self.write_completed_by_group.drain(..count).flatten() {
            completed.extend(intent.sharing_nodes.slots().map(|slot| intent.completion(slot)));
        }
    }
}
