//! Saves the storage nodes' states: in a slot when they change, and at the start of each log chunk. Both contain only
//! what differs from the checkpoint file, which is written when that difference has grown large.

use std::io::ErrorKind;
use std::time::Duration;

use redoubt_io::Storage;
use redoubt_protocol::{ControlState, LogPositions, SegmentId, SegmentStartLsns, TruncationHistory};

use super::Shard;
use super::pending::SlotWrite;
use crate::checkpoint::Checkpoint;
use crate::error::ShardError;
use crate::state::{NodeState, SegmentState, StateHeader, encode_state, put_generations_item};

/// The approximate size of one segment's state.
const SEGMENT_STATE_BYTES: usize = 400;
/// Each new log chunk repeats the segment states that changed since the last checkpoint. No new checkpoint is written
/// while those states take less than the chunk size divided by this value.
const CHECKPOINT_THRESHOLD_DIVISOR: usize = 256;
/// Forces a new checkpoint file of segment states once the states changed since the last one exceed the log chunk size
/// divided by this. Until then, those states are repeated in each slot and each new log chunk.
const FORCED_CHECKPOINT_CHUNK_DIVISOR: usize = 8;
/// How long the disk's reserved space may be used to create the slots' file.
const SLOT_CREATION_RESERVE_DURATION: Duration = Duration::from_secs(1);

/// The parts of each node's encoded state, and the number of segments that they list.
struct EncodedStates {
    parts_by_node: Vec<Vec<Vec<u8>>>,
    segment_count: usize,
}

impl<S: Storage> Shard<S> {
    /// Starts a new log chunk, which begins with every node's state. If repeating the changed states in every chunk has
    /// cost more than a new checkpoint would, writes the checkpoint first. A slot lists the chunk before it gets records.
    pub(super) async fn start_new_log_chunk(&self) -> Result<(), ShardError> {
        let saved_only = SlotWrite::default();
        let mut states = self.encode_states(&saved_only);
        let all: usize = self.nodes.iter().map(|node| node.segments.borrow().len()).sum();
        self.checkpoint.borrow_mut().segment_states_rewritten += states.segment_count;
        let has_paid = self.checkpoint.borrow().segment_states_rewritten > 2 * all;
        let divisor = if has_paid { CHECKPOINT_THRESHOLD_DIVISOR } else { FORCED_CHECKPOINT_CHUNK_DIVISOR };
        if states.segment_count > self.segment_states_per_chunk() / divisor {
            self.write_checkpoint(&saved_only).await?;
            states = self.encode_states(&saved_only);
        }
        self.log.begin_generation(&states.parts_by_node).await?;
        self.writes.logged_slot_sequence.set(self.slots.sequence());
        self.write_slot(&saved_only).await?;
        self.coalesce_state.request_tail_segment_trim();
        let in_use = self.log.chunks().len() as u64;
        self.update_counters(|counters| counters.chunks_in_use = in_use);
        self.background_loop_wakeup.set();
        Ok(())
    }

    /// Writes every node's state, with these changes, to a slot. No log write may be in progress.
    pub(super) async fn write_slot(&self, changes: &SlotWrite) -> Result<(), ShardError> {
        let states = self.encode_states(changes);
        let is_short =
            states.segment_count <= self.segment_states_per_chunk() / FORCED_CHECKPOINT_CHUNK_DIVISOR;
        if is_short && self.try_write_slot(states).await? {
            return Ok(());
        }
        self.write_checkpoint(changes).await?;
        match self.try_write_slot(self.encode_states(changes)).await? {
            true => Ok(()),
            false => Err(ShardError::DiskFull),
        }
    }

    /// Writes these states and the list of the log's chunks to a slot, and returns whether they fit.
    async fn try_write_slot(&self, mut states: EncodedStates) -> std::io::Result<bool> {
        put_generations_item(&mut states.parts_by_node[0][0], &self.log.needed_generations());
        self.slots.write(self.log.end(), &states.parts_by_node).await
    }

    /// Creates the slots' file if the shard has none. On a full disk, the file gets reserved space, or else the space of
    /// a free log file.
    pub(super) async fn create_slots_if_missing(&self) -> Result<(), ShardError> {
        let mut has_tried_reserve = false;
        loop {
            match self.slots.ensure_file(&*self.storage).await {
                Err(error) if is_disk_full(&error) => {}
                created => return Ok(created?),
            }
            if has_tried_reserve && !self.log.remove_free_file().await? {
                return Err(ShardError::DiskFull);
            }
            if let Some(reserve) = self.storage.disk_reserve() {
                reserve.unlock_temporarily(SLOT_CREATION_RESERVE_DURATION);
            }
            has_tried_reserve = true;
        }
    }

    fn segment_states_per_chunk(&self) -> usize {
        self.log.config().chunk_bytes / SEGMENT_STATE_BYTES
    }

    /// Writes a checkpoint of all segments, with these changes. On a full disk the last checkpoint stays.
    async fn write_checkpoint(&self, changes: &SlotWrite) -> Result<(), ShardError> {
        let node_state = |slot| {
            let mut state = NodeState::default();
            self.visit_segment_states(slot, changes, |control, start_lsns| {
                state
                    .segments
                    .insert(control.address.segment, SegmentState { control: control.clone(), start_lsns });
            });
            state
        };
        let next = Checkpoint {
            sequence_number: self.checkpoint.borrow().sequence_number + 1,
            nodes: (0..self.nodes.len()).map(node_state).collect(),
            segment_states_rewritten: 0,
        };
        match next.write(&*self.storage, self.log.config().log_id.get(), self.options.cipher).await {
            Ok(()) => *self.checkpoint.borrow_mut() = next,
            Err(error) if is_disk_full(&error) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Encodes each node's state, with these changes, as its difference from the checkpoint.
    fn encode_states(&self, changes: &SlotWrite) -> EncodedStates {
        let checkpoint = self.checkpoint.borrow();
        let mut states = EncodedStates { parts_by_node: Vec::new(), segment_count: 0 };
        for (slot, node) in self.nodes.iter().enumerate() {
            let mut changed = Vec::new();
            self.visit_segment_states(slot, changes, |control, start_lsns| {
                let kept =
                    checkpoint.nodes.get(slot).and_then(|node| node.segments.get(&control.address.segment));
                if kept.is_none_or(|kept| kept.start_lsns != start_lsns || kept.control != *control) {
                    changed.push(SegmentState { control: control.clone(), start_lsns });
                }
            });
            let header = StateHeader {
                store_id_and_sequence: node.store_commit_to_save(),
                checkpoint_number: checkpoint.sequence_number,
                slot_sequence: self.slots.sequence(),
            };
            states.segment_count += changed.len();
            states.parts_by_node.push(encode_state(header, changed.iter()));
        }
        states
    }

    /// Visits the durable state of each of a node's segments, as it will be after these changes.
    fn visit_segment_states(
        &self,
        slot: usize,
        changes: &SlotWrite,
        mut visit: impl FnMut(&ControlState, SegmentStartLsns),
    ) {
        let segments = self.nodes[slot].segments.borrow();
        for (segment, core) in segments.iter() {
            let control = changes.controls.get(&(slot, *segment)).unwrap_or(core.control_state());
            let positions = changes.positions.get(&(slot, *segment));
            visit(control, with_positions(core.start_lsns(), positions, &control.history));
        }
        let changed = changes.controls.range((slot, SegmentId::new(0))..(slot + 1, SegmentId::new(0)));
        for (_, control) in changed.filter(|((_, segment), _)| !segments.contains_key(segment)) {
            visit(control, SegmentStartLsns::default());
        }
    }
}

/// Returns the restore point that a segment will have once it has persisted `positions` and `history`.
fn with_positions(
    mut point: SegmentStartLsns,
    positions: Option<&LogPositions>,
    history: &TruncationHistory,
) -> SegmentStartLsns {
    if let Some(positions) = positions {
        point.read_floor = point.read_floor.max(positions.read_floor);
        if history.clamp_to_untruncated(positions.vdl) > point.persisted_vdl {
            point.persisted_vdl = positions.vdl;
            point.pg_tail = positions.pg_tail;
        }
    }
    point.persisted_vdl = history.clamp_to_untruncated(point.persisted_vdl);
    point.pg_tail = history.clamp_to_untruncated(point.pg_tail);
    point.read_floor = point.read_floor.min(point.persisted_vdl);
    point
}

fn is_disk_full(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}
