//! Recovers the state of a shard's nodes from the slots, the log and the checkpoint.
//!
//! A node's state is in the newest slot or at the start of the newest chunk, whichever was written later. A slot
//! records the end of the log, and the log the number of the last slot write. So each reveals a loss in the other.

use std::collections::BTreeMap;

use redoubt_io::Storage;

use crate::checkpoint::Checkpoint;
use crate::error::ShardError;
use crate::log::block::BlockKind;
use crate::log::open::ScannedChunk;
use crate::log::position::{LogEnd, LogGeneration};
use crate::log::ring::{Log, LogConfig};
use crate::slots::{Slot, Slots, UnrepairedLosses};
use crate::state::{MISSING_HISTORY_ERROR, NodeState};

/// The state of all nodes of a shard, as far as it could be recovered.
pub(crate) struct SavedState<S: Storage> {
    pub(crate) nodes: Vec<RecoveredNode>,
    pub(crate) checkpoint: Checkpoint,
    pub(crate) slots: Slots<S::Log>,
    /// Whether a slot write may be lost, so that the nodes' states may be outdated.
    pub(crate) is_slot_lost: bool,
    /// Whether the log lacks a chunk that the slot lists.
    pub(crate) is_chunk_lost: bool,
}

/// A node's state, as far as it could be recovered.
pub(crate) struct RecoveredNode {
    pub(crate) state: NodeState,
    /// Whether some of the node's flushed data is unreadable.
    pub(crate) has_corruption: bool,
    /// Whether a block may be missing from the log's indexes. No read would notice that.
    pub(crate) may_lack_blocks: bool,
    /// Whether a slot or a chunk has the node's complete state. Otherwise the node holds no segments.
    pub(crate) is_found: bool,
}

impl<S: Storage> SavedState<S> {
    /// Reads the state without changing any file. Chunks that have to be scanned for it are added to `scanned`.
    /// `has_slots` is false for a shard that was last used by release 0.6.0 or earlier.
    pub(crate) async fn recover(
        storage: &S,
        log: &Log<S>,
        scanned: &mut Vec<ScannedChunk>,
        has_slots: bool,
    ) -> Result<Self, ShardError> {
        let config: &LogConfig = log.config();
        let checkpoint = Checkpoint::read(storage, config.log_id.get(), config.cipher).await?;
        let slots = Slots::new(config);
        let newest = if has_slots { slots.read(storage).await? } else { None };
        let mut nodes = Vec::new();
        for index in 0..config.nodes.len() {
            nodes.push(recover_node(log, scanned, newest.as_ref(), &checkpoint, index).await?);
        }
        let logged_sequence = nodes.iter().map(|node| node.state.slot_sequence).max().unwrap_or(0);
        let is_outdated = |slot: &Slot| slot.sequence < logged_sequence || slot.unrepaired.promises;
        let is_slot_lost = has_slots && newest.as_ref().is_none_or(is_outdated);
        let is_chunk_lost =
            !is_slot_lost && newest.as_ref().is_some_and(|slot| lacks_listed_chunk(log, slot));
        let mut corrupt_nodes = newest.as_ref().map_or(0, |slot| slot.unrepaired.corrupt_nodes);
        for (index, node) in nodes.iter_mut().enumerate() {
            node.has_corruption |= is_slot_lost || is_chunk_lost || corrupt_nodes & 1 << index != 0;
            // Without the latest slot, any chunk may be missing.
            node.may_lack_blocks |= is_slot_lost || is_chunk_lost;
            corrupt_nodes |= u8::from(node.has_corruption) << index;
        }
        // Up to release 0.6.0 the promises were in the log. Nodes that share a log get them from each other.
        let lacks_logged_promises = !has_slots && nodes.len() == 1 && corrupt_nodes != 0;
        slots
            .unrepaired
            .set(UnrepairedLosses { promises: is_slot_lost || lacks_logged_promises, corrupt_nodes });
        slots.continue_after(logged_sequence);
        if let Some(slot) = newest {
            log.continue_after(slot.log_end.generation);
        }
        Ok(Self { nodes, checkpoint, slots, is_slot_lost, is_chunk_lost })
    }
}

/// Whether a chunk's file has been removed, blanked or reverted to an older generation since the slot was written.
fn lacks_listed_chunk<S: Storage>(log: &Log<S>, slot: &Slot) -> bool {
    let chunks = log.chunks();
    let mut listed = slot.nodes.iter().flat_map(|node| &node.needed_generations);
    listed.any(|generation| chunks.binary_search_by_key(generation, |chunk| chunk.generation).is_err())
}

/// Recovers the state of the node with this index in the shard, and checks the blocks that it has logged since.
async fn recover_node<S: Storage>(
    log: &Log<S>,
    scanned: &mut Vec<ScannedChunk>,
    slot: Option<&Slot>,
    checkpoint: &Checkpoint,
    index: usize,
) -> Result<RecoveredNode, ShardError> {
    let node = log.nodes()[index];
    let log_end = slot.map(|slot| slot.log_end);
    let mut has_corruption = false;
    let mut found = None;
    for chunk in log.chunks().into_iter().rev() {
        if log_end.is_some_and(|end| chunk.generation < end.append_generation()) {
            break;
        }
        // A chunk is sealed concurrently with the start of the next generation, so the newest state may be in a chunk
        // that was not scanned.
        let at = scanned.partition_point(|other| other.generation < chunk.generation);
        if scanned.get(at).is_none_or(|other| other.generation != chunk.generation) {
            scanned.insert(at, log.rescan(&chunk).await?);
        }
        if log_end.is_some_and(|end| chunk.generation == end.generation) {
            break;
        }
        if let Some(parts) = scanned[at].scan.node_state_parts(&scanned[at].bytes, node) {
            let mut state = NodeState::default();
            parts.into_iter().try_for_each(|part| state.apply_items(part))?;
            found = Some((state, chunk.generation));
            break;
        }
        // In an unsealed chunk, the missing state may just be a torn write.
        has_corruption |= chunk.is_sealed();
    }
    let in_slot = || Some((slot?.nodes.get(index)?.clone(), log_end?.append_generation()));
    let Some((mut state, since)) = found.or_else(in_slot) else {
        let state = NodeState::default();
        return Ok(RecoveredNode { state, has_corruption: true, may_lack_blocks: true, is_found: false });
    };
    add_checkpointed_segments(&mut state, checkpoint, index)?;
    let recent = &scanned[scanned.partition_point(|chunk| chunk.generation < since)..];
    let lacks_recent_blocks = lacks_flushed_blocks(log, recent, since, log_end, index);
    let older_chunks = holes_in_older_chunks(log, scanned, since, log_end, index).await;
    // A retired chunk may be partly overwritten. Formats 2 and 3 have no holders, and leave holes in a torn write.
    let is_needed = |chunk: &ScannedChunk| {
        slot.into_iter()
            .flat_map(|slot| &slot.nodes)
            .any(|node| node.needed_generations.contains(&chunk.generation))
            && chunk.scan.blocks.iter().all(|block| !block.header.owning_nodes.is_empty())
    };
    has_corruption |= lacks_recent_blocks
        || older_chunks.iter().any(|(chunk, has_hole)| *has_hole == Some(true) && is_needed(chunk));
    let may_lack_blocks =
        lacks_recent_blocks || older_chunks.iter().any(|(_, has_hole)| *has_hole != Some(false));
    for chunk in recent {
        for block in
            chunk.scan.blocks_of_node(node).filter(|block| block.header.kind == BlockKind::StateChanges)
        {
            // Up to release 0.6.0, promises were logged, and their history only once per generation. A torn write may
            // lose the history but keep an item that refers to it.
            let may_be_torn = block.header.flushed_position == chunk.scan.flushed_position;
            let applied = state.apply_items(&chunk.bytes[block.payload.clone()]);
            has_corruption |= applied.is_err_and(|error| error != MISSING_HISTORY_ERROR || !may_be_torn);
        }
    }
    remove_replaced_segments(&mut state);
    Ok(RecoveredNode { state, has_corruption, may_lack_blocks, is_found: true })
}

/// Whether a block that the node has flushed is missing in `recent`, the chunks from generation `since` on.
fn lacks_flushed_blocks<S: Storage>(
    log: &Log<S>,
    recent: &[ScannedChunk],
    since: LogGeneration,
    log_end: Option<LogEnd>,
    index: usize,
) -> bool {
    let log_end = log_end.filter(|end| end.generation == since);
    if log_end.is_some() && recent.first().is_none_or(|chunk| chunk.generation != since) {
        return true;
    }
    recent.iter().enumerate().any(|(at, chunk)| {
        let by_next = recent.get(at + 1).and_then(|next| next.scan.previous_chunk_block_counts(&next.bytes));
        let by_slot = log_end.filter(|_| at == 0).map(|end| end.blocks_per_node);
        let flushed = by_next.iter().chain(&by_slot).map(|counts| counts[index]).max();
        chunk.scan.has_corruption(log.nodes()[index], index, flushed.unwrap_or(0))
    })
}

/// Returns whether one of the node's blocks is missing, for each chunk before generation `since` that has no index on
/// disk. That is unknown unless the next chunk, or the slot that has ended this one, tells how many there were.
async fn holes_in_older_chunks<'a, S: Storage>(
    log: &Log<S>,
    scanned: &'a [ScannedChunk],
    since: LogGeneration,
    log_end: Option<LogEnd>,
    index: usize,
) -> Vec<(&'a ScannedChunk, Option<bool>)> {
    let find = |generation| scanned.iter().find(|chunk| chunk.generation == generation);
    let counts_in = |next: &ScannedChunk| next.scan.previous_chunk_block_counts(&next.bytes);
    let (chunks, mut holes) = (log.chunks(), Vec::new());
    let unindexed = chunks.iter().filter(|chunk| chunk.generation < since && !chunk.is_sealed());
    for chunk in unindexed.filter_map(|chunk| find(chunk.generation)) {
        let next = chunk.generation.next();
        let by_next = match (find(next), chunks.iter().find(|other| other.generation == next)) {
            (None, Some(sealed)) => log.rescan(sealed).await.ok().as_ref().and_then(counts_in),
            (next, _) => next.and_then(counts_in),
        };
        let by_slot = log_end.filter(|end| end.generation == chunk.generation).map(|end| end.blocks_per_node);
        let count = by_next.or(by_slot).map(|counts| counts[index]);
        let has_hole = chunk.scan.has_corruption(log.nodes()[index], index, count.unwrap_or(0));
        holes.push((chunk, (has_hole || count.is_some()).then_some(has_hole)));
    }
    holes
}

/// Completes a node's state with the segments that have not changed since the checkpoint.
fn add_checkpointed_segments(
    state: &mut NodeState,
    checkpoint: &Checkpoint,
    index: usize,
) -> Result<(), ShardError> {
    if state.checkpoint_number > checkpoint.sequence_number {
        return Err(ShardError::Unusable("its file \"segments\" is missing or out of date".into()));
    }
    for (segment, kept) in checkpoint.nodes.get(index).iter().flat_map(|node| &node.segments) {
        state.segments.entry(*segment).or_insert_with(|| kept.clone());
    }
    Ok(())
}

/// Removes the segments that a newer one of the same protection group has replaced.
fn remove_replaced_segments(state: &mut NodeState) {
    let newest: BTreeMap<_, _> =
        state.segments.iter().map(|(segment, kept)| (kept.control.address.pg, *segment)).collect();
    state.segments.retain(|segment, kept| newest[&kept.control.address.pg] == *segment);
}
