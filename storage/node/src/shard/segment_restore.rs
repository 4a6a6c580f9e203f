//! Restores the state machines of a shard's segments at startup, from their saved states and the records in the log.

use std::collections::BTreeMap;
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::Lsn;
use redoubt_protocol::{
    NodeId, RecordBatch, SegmentCore, SegmentId, SegmentStartLsns, SharedBytes, SuspectedLoss,
};

use super::Node;
use crate::error::ShardError;
use crate::log::batch_directory::decode_batches;
use crate::log::block::BlockKind;
use crate::log::entry::IndexEntry;
use crate::log::open::ScannedChunk;
use crate::log::position::LogGeneration;
use crate::log::ring::{Chunk, Log};
use crate::saved_state::RecoveredNode;

/// The segments of one node while they are being restored.
type RestoringSegments = BTreeMap<SegmentId, RestoringSegment>;

/// Restores the segments of all nodes. Besides the chunks in `scanned`, this reads the parts of indexed chunks that have
/// records above a segment's restore point. Those are read one at a time, because a segment that is receiving pages may
/// have any number of them. The ones with damaged copies are added to `scanned`.
///
/// Returns a bit for each node that has lost records.
pub(super) async fn restore_segments<S: Storage>(
    log: &Log<S>,
    scanned: &mut Vec<ScannedChunk>,
    nodes: &[Node<S>],
    recovered: &[RecoveredNode],
    may_have_lost_promises: bool,
) -> Result<u8, ShardError> {
    let mut restoring: Vec<RestoringSegments> = nodes
        .iter()
        .zip(recovered)
        .map(|(node, recovered)| segments_at_restore_points(node, recovered))
        .collect();
    let restore_points = restore_points_by_chunk(log, &restoring);
    let mut missing = MissingRecords::default();
    for chunk in log.chunks() {
        let mut restore = |chunk: &ScannedChunk| {
            for (slot, (node, segments)) in nodes.iter().zip(&mut restoring).enumerate() {
                restore_records(segments, chunk, node.id, slot);
            }
        };
        match scanned.binary_search_by_key(&chunk.generation, |other| other.generation) {
            Ok(at) => restore(&scanned[at]),
            Err(at) => {
                let Some(above) = restore_points.get(&chunk.generation) else { continue };
                let (part, missing_entries) = log.rescan_above_lsn(&chunk, *above).await?;
                restore(&part);
                match missing_entries {
                    Some(entries) => missing.entries.extend(entries),
                    None => missing.chunks_without_index.push(chunk),
                }
                if part.scan.blocks.iter().any(|block| block.has_damaged_copies) {
                    scanned.insert(at, part);
                }
            }
        }
    }
    let mut corrupt_nodes = 0;
    for (slot, (node, segments)) in nodes.iter().zip(restoring).enumerate() {
        let store = Rc::clone(&node.store.borrow());
        for (segment, RestoringSegment { mut core, applied_lsn, saved_complete_lsn, is_valid }) in segments {
            // The log does not keep the records of a segment that has left its group.
            let has_lost_records = (core.scl() < saved_complete_lsn || missing.affects(&core, slot))
                && !core.is_removed_from_group();
            corrupt_nodes |= u8::from(has_lost_records) << slot;
            let is_valid = is_valid && !has_lost_records;
            core.on_coalesced(applied_lsn.min(core.max_coalescible_lsn()));
            core.set_undamaged(is_valid);
            if may_have_lost_promises {
                core.suspect_loss(SuspectedLoss::Promises);
            } else if !is_valid && nodes.len() == 1 {
                core.suspect_loss(SuspectedLoss::Records);
            }
            core.set_log_only(store.is_log_only(segment));
            core.set_saved_transfer(store.saved_transfer(segment));
            while core.poll_output().is_some() {}
            node.insert_segment(core);
        }
    }
    Ok(corrupt_nodes)
}

fn segments_at_restore_points<S: Storage>(node: &Node<S>, recovered: &RecoveredNode) -> RestoringSegments {
    let mut segments = RestoringSegments::new();
    for (segment, state) in &recovered.state.segments {
        let applied_lsn = node.store.borrow().applied_lsn(*segment);
        let mut point = state.start_lsns;
        let saved_complete_lsn = point.complete_lsn;
        if recovered.may_lack_blocks {
            // The saved state may be newer than the block. Linking all records again turns the loss into a gap.
            point.complete_lsn = point.complete_lsn.min(point.coalesced_lsn);
        }
        let point = advance_start_lsns_to_applied(point, applied_lsn);
        let core = SegmentCore::restore(state.control.clone(), point);
        let is_valid = !recovered.has_corruption;
        segments.insert(*segment, RestoringSegment { core, applied_lsn, saved_complete_lsn, is_valid });
    }
    segments
}

/// Returns, for each chunk with records above a segment's restore point, the lowest such restore point.
fn restore_points_by_chunk<S: Storage>(
    log: &Log<S>,
    nodes: &[RestoringSegments],
) -> BTreeMap<LogGeneration, Lsn> {
    let mut points = BTreeMap::new();
    for RestoringSegment { core, .. } in nodes.iter().flat_map(RestoringSegments::values) {
        for chunk in log.chunks_overlapping(core.control_state().address.pg, core.scl(), Lsn::MAX) {
            let lowest = points.entry(chunk.generation).or_insert(core.scl());
            *lowest = core.scl().min(*lowest);
        }
    }
    points
}

/// The records above the restore points whose blocks are corrupt. The saved state does not tell which of them a segment had
/// acknowledged.
#[derive(Default)]
struct MissingRecords {
    entries: Vec<IndexEntry>,
    /// The chunks in which any record may be missing.
    chunks_without_index: Vec<Rc<Chunk>>,
}

impl MissingRecords {
    /// Whether the restored segment of the node in this slot may lack one of them.
    fn affects(&self, core: &SegmentCore, slot: usize) -> bool {
        let control = core.control_state();
        let is_lacking = |entry: &IndexEntry| {
            entry.copies.contains(slot)
                && control.page_range().contains(&entry.page.get())
                && entry.lsn > core.scl()
                && !control.history.is_truncated(entry.lsn)
        };
        let mut ranges =
            self.chunks_without_index.iter().filter_map(|chunk| chunk.lsn_range(control.address.pg));
        self.entries.iter().any(is_lacking)
            || ranges.any(|(_, last)| control.history.clamp_to_untruncated(last) > core.scl())
    }
}

/// A segment's state machine while its records are being restored from the log.
struct RestoringSegment {
    core: SegmentCore,
    /// The LSN up to which the segment's records are in page images.
    applied_lsn: Lsn,
    /// The LSN up to which the segment had every record when its state was saved.
    saved_complete_lsn: Lsn,
    /// Whether everything read so far was valid.
    is_valid: bool,
}

/// Adjusts a segment's saved LSNs to the page store's applied LSN (up to which its images include all records), which
/// may have advanced since those LSNs were saved.
fn advance_start_lsns_to_applied(point: SegmentStartLsns, applied: Lsn) -> SegmentStartLsns {
    if applied <= point.complete_lsn {
        // Only a store that was lost can have an applied LSN below the collected one.
        return SegmentStartLsns { coalesced_lsn: applied, gc_lsn: point.gc_lsn.min(applied), ..point };
    }
    SegmentStartLsns {
        complete_lsn: applied,
        persisted_vdl: point.persisted_vdl.max(applied),
        pg_tail: point.pg_tail.max(applied),
        coalesced_lsn: applied,
        // The images may have come from a page transfer, in which case no older page versions exist.
        gc_lsn: applied,
        ..point
    }
}

/// Feeds one storage node's records from a log chunk to the state machines of the node's segments, in log order.
fn restore_records(cores: &mut RestoringSegments, chunk: &ScannedChunk, node: NodeId, slot: usize) {
    for block in chunk.scan.blocks_of_node(node).filter(|block| block.header.kind == BlockKind::Records) {
        let contents = block.contents(&chunk.bytes).unwrap_or_default();
        let Some(parts) = decode_batches(&block.header, &contents) else {
            cores.values_mut().for_each(|restoring| restoring.is_valid = false);
            continue;
        };
        for part in parts {
            let Some(RestoringSegment { core, is_valid, .. }) = cores.get_mut(&part.segments[slot]) else {
                continue;
            };
            let records = Some(&contents[part.record_range]).filter(|records| !records.is_empty());
            let batch =
                records.map(|records| RecordBatch::parse(SharedBytes::from(records.to_vec()))).transpose();
            *is_valid &= batch.is_ok_and(|batch| core.restore_batch(batch.as_ref(), part.positions).is_ok());
        }
    }
}
