//! Encodes the storage nodes' states, which each log chunk begins with, and decides when to write them to a separate
//! checkpoint file instead.

use std::io::ErrorKind;
use std::sync::Arc;

use redoubt_io::Storage;
use redoubt_protocol::SegmentCore;

use super::{Node, Shard};
use crate::checkpoint::Checkpoint;
use crate::error::ShardError;
use crate::state::{NodeState, SegmentState, encode_state, put_history_item};

/// The approximate size of one segment's state.
const SEGMENT_STATE_BYTES: usize = 400;
/// Each new log chunk repeats the segment states that changed since the last checkpoint. No new checkpoint is written
/// while those states take less than the chunk size divided by this value.
const CHECKPOINT_THRESHOLD_DIVISOR: usize = 256;
/// Forces a new checkpoint file of segment states once the states changed since the last one exceed the log chunk size
/// divided by this. Until then, those states are repeated in each new log chunk.
const FORCED_CHECKPOINT_CHUNK_DIVISOR: usize = 8;

impl<S: Storage> Shard<S> {
    /// Encodes the current state of each storage node that shares this shard, for the start of a new log chunk. Every
    /// chunk repeats the segment states that changed since the last checkpoint. If that has cost more than a new
    /// checkpoint would, writes the checkpoint first.
    pub(super) async fn encode_node_states(&self) -> Result<Vec<Vec<Vec<u8>>>, ShardError> {
        let (states, changed) = self.encode_changes_since_checkpoint();
        let all: usize = self.nodes.iter().map(|node| node.segments.borrow().len()).sum();
        let (room, log_id) =
            (self.identity.borrow().log_chunk_bytes / SEGMENT_STATE_BYTES, self.identity.borrow().log_id);
        self.checkpoint.borrow_mut().segment_states_rewritten += changed;
        let has_paid = self.checkpoint.borrow().segment_states_rewritten > 2 * all;
        if changed
            <= room / if has_paid { CHECKPOINT_THRESHOLD_DIVISOR } else { FORCED_CHECKPOINT_CHUNK_DIVISOR }
        {
            return Ok(states);
        }
        let number = self.checkpoint.borrow().sequence_number + 1;
        let next = Checkpoint {
            sequence_number: number,
            nodes: self.nodes.iter().map(full_node_state).collect(),
            segment_states_rewritten: 0,
        };
        match next.write(&*self.storage, log_id, self.options.cipher).await {
            Ok(()) => *self.checkpoint.borrow_mut() = next,
            Err(error) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(self.encode_changes_since_checkpoint().0)
    }

    /// Notes which truncation histories (LSN ranges truncated by recoveries) are written at the start of a new log
    /// chunk. Pending writes of control state may refer to any history of the previous chunk, so if there are any,
    /// those histories are added to `states` too.
    pub(super) fn carry_over_truncation_histories(&self, states: &mut [Vec<Vec<u8>>]) {
        for (node, parts) in self.nodes.iter().zip(states) {
            let (mut earlier, mut known) = (node.logged_histories.take(), node.logged_histories.borrow_mut());
            for history in node.segments.borrow().values().map(|core| &core.control_state().history) {
                known.entry(history.epoch()).or_insert_with(|| Arc::clone(history));
            }
            if self.writes.pending_writes.borrow().has_urgent_writes() {
                earlier.retain(|epoch, _| !known.contains_key(epoch));
                earlier.values().for_each(|history| put_history_item(&mut parts[0], history));
                known.append(&mut earlier);
            }
        }
    }

    /// Encodes each storage node's state as its difference from the checkpoint (a control file of segment states). Also
    /// returns the number of segments whose state differs from the checkpoint.
    fn encode_changes_since_checkpoint(&self) -> (Vec<Vec<Vec<u8>>>, usize) {
        let (checkpoint, mut changed) = (self.checkpoint.borrow(), 0);
        let state = |(slot, node): (usize, &Node<S>)| {
            let segments = node.segments.borrow();
            let items = segments.iter().map(|(segment, core)| {
                let kept = checkpoint.nodes.get(slot).and_then(|node| node.segments.get(segment));
                let (control, point) = (core.control_state(), core.start_lsns());
                let differs = kept.is_none_or(|kept| kept.start_lsns != point || kept.control != *control);
                changed += usize::from(differs);
                (control, differs.then_some(point))
            });
            encode_state(node.store_commit_to_log(), checkpoint.sequence_number, items)
        };
        (self.nodes.iter().enumerate().map(state).collect(), changed)
    }
}

fn full_node_state<S: Storage>(node: &Node<S>) -> NodeState {
    let state = |core: &SegmentCore| SegmentState {
        control: core.control_state().clone(),
        start_lsns: core.start_lsns(),
    };
    let segments = node.segments.borrow().iter().map(|(segment, core)| (*segment, state(core))).collect();
    NodeState { segments, ..NodeState::default() }
}
