//! A node's persistent state apart from records: its segments' control state and LSNs, encoded as items.
//!
//! A slot, and the start of every log chunk, have all state that is not in the checkpoint. There is one truncation
//! history per volume epoch, so each history is stored once per node, and segments refer to it by its epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redoubt_page::{Lsn, VolumeEpoch};
use redoubt_protocol::{ControlState, SegmentId, SegmentStartLsns, TruncatedRange, TruncationHistory};

use crate::log::bytes::{u32_at, u64_at};
use crate::log::position::LogGeneration;

const HISTORY_TAG: u8 = 1;
const SEGMENT_TAG: u8 = 2;
const PAGE_STORE_TAG: u8 = 3;
const CHECKPOINT_TAG: u8 = 4;
const SLOT_SEQUENCE_TAG: u8 = 5;
const GENERATIONS_TAG: u8 = 6;
/// The size of the header of an entry in a storage node's saved state: the entry's tag and length.
const ITEM_HEADER_BYTES: usize = 5;
/// The size of the fields that precede the control state in a segment item.
const SEGMENT_HEADER_BYTES: usize = 56;
/// The maximum size of one of the parts into which a node's saved state is split, unless a single state item is longer.
const MAX_STATE_PART_BYTES: usize = 16 * 1024;

/// A segment's persistent state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentState {
    /// The segment's identity, membership and epochs.
    pub control: ControlState,
    /// The segment's LSN positions. When state is read back from the log, they are ignored in an entry that was written
    /// only because the control state changed.
    pub start_lsns: SegmentStartLsns,
}

/// The parts of a node's state that belong to no segment. [`NodeState`] describes them.
#[derive(Clone, Copy, Default)]
pub struct StateHeader {
    pub store_id_and_sequence: (u64, u64),
    pub checkpoint_number: u64,
    pub slot_sequence: u64,
}

/// A node's state, as recovered from a slot or the log.
#[derive(Clone, Debug, Default)]
pub struct NodeState {
    /// The node's segments.
    pub segments: BTreeMap<SegmentId, SegmentState>,
    /// The ID of the node's page store, and the sequence number of the last commit of that store that is known to be
    /// durable. A store found to be at an older sequence number is treated as unusable.
    pub store_id_and_sequence: (u64, u64),
    /// The number of the checkpoint (a control file of segment states) that holds the segments not listed in
    /// `segments`, or zero if there is none.
    pub checkpoint_number: u64,
    /// The number of the last slot write that is known to have been durable.
    pub slot_sequence: u64,
    /// The chunks that the shard's log must have. Only the first node's state in a slot lists them.
    pub(crate) needed_generations: Vec<LogGeneration>,
    pub(crate) histories: BTreeMap<VolumeEpoch, Arc<TruncationHistory>>,
}

/// An error in decoding a node's state from a log block. The block's checksum was valid, so another software version
/// must have written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the state of a node cannot be read: {0}")]
pub struct StateError(&'static str);

/// The error for a segment state in the log whose truncation history is missing from the log. It is the only error in
/// decoding state that a lost or torn log block can cause.
pub const MISSING_HISTORY_ERROR: StateError = StateError("a segment's history is missing");

/// Appends an item of a node's saved state that holds a truncation history.
fn put_history_item(out: &mut Vec<u8>, history: &TruncationHistory) {
    let mut item = Vec::with_capacity(8 + history.ranges().len() * 24);
    item.extend_from_slice(&history.epoch().get().to_le_bytes());
    for range in history.ranges() {
        for number in [range.start_lsn.get(), range.end_lsn.get(), range.epoch.get()] {
            item.extend_from_slice(&number.to_le_bytes());
        }
    }
    put_tagged_item(out, HISTORY_TAG, &item);
}

/// Appends a segment's state to `out`, as one item of a storage node's saved state. The segment's truncation history
/// must precede it.
fn put_segment_item(out: &mut Vec<u8>, control: &ControlState, point: &SegmentStartLsns) {
    let epoch = control.history.epoch();
    let mut item = Vec::with_capacity(512);
    let positions = [
        point.complete_lsn,
        point.persisted_vdl,
        point.pg_tail,
        point.read_floor,
        point.coalesced_lsn,
        point.gc_lsn,
    ];
    item.extend_from_slice(&epoch.get().to_le_bytes());
    positions.iter().for_each(|lsn| item.extend_from_slice(&lsn.get().to_le_bytes()));
    let bare = ControlState { history: Arc::new(TruncationHistory::new(epoch)), ..control.clone() };
    bare.encode(&mut item);
    put_tagged_item(out, SEGMENT_TAG, &item);
}

/// Appends the item of a node's saved state that describes its page store: the store's ID and the sequence number of
/// its last commit.
fn put_page_store_item(out: &mut Vec<u8>, store: (u64, u64)) {
    let mut item = store.0.to_le_bytes().to_vec();
    item.extend_from_slice(&store.1.to_le_bytes());
    put_tagged_item(out, PAGE_STORE_TAG, &item);
}

/// Appends the item that says that the slot write with this number is durable.
pub fn put_slot_sequence_item(out: &mut Vec<u8>, sequence: u64) {
    put_tagged_item(out, SLOT_SEQUENCE_TAG, &sequence.to_le_bytes());
}

/// Appends the item that lists the chunks that the log must have.
pub(crate) fn put_generations_item(out: &mut Vec<u8>, generations: &[LogGeneration]) {
    let item = Vec::from_iter(generations.iter().flat_map(|generation| generation.get().to_le_bytes()));
    put_tagged_item(out, GENERATIONS_TAG, &item);
}

/// Whether `items` are just one item of [`put_slot_sequence_item`].
pub fn is_slot_sequence_item(items: &[u8]) -> bool {
    items.len() == ITEM_HEADER_BYTES + size_of::<u64>() && items[0] == SLOT_SEQUENCE_TAG
}

fn put_tagged_item(out: &mut Vec<u8>, tag: u8, item: &[u8]) {
    out.push(tag);
    out.extend_from_slice(&u32::try_from(item.len()).expect("an item is short").to_le_bytes());
    out.extend_from_slice(item);
}

/// Encodes a storage node's state, split into parts of moderate size.
pub fn encode_state<'a>(
    header: StateHeader,
    segments: impl Iterator<Item = &'a SegmentState>,
) -> Vec<Vec<u8>> {
    let mut parts = vec![Vec::new()];
    let mut history_epochs = BTreeSet::new();
    put_page_store_item(&mut parts[0], header.store_id_and_sequence);
    put_tagged_item(&mut parts[0], CHECKPOINT_TAG, &header.checkpoint_number.to_le_bytes());
    put_slot_sequence_item(&mut parts[0], header.slot_sequence);
    for SegmentState { control, start_lsns } in segments {
        if parts.last().is_some_and(|part| part.len() >= MAX_STATE_PART_BYTES) {
            parts.push(Vec::new());
        }
        let part = parts.last_mut().expect("there is a first part");
        if history_epochs.insert(control.history.epoch()) {
            put_history_item(part, &control.history);
        }
        put_segment_item(part, control, start_lsns);
    }
    parts
}

impl NodeState {
    /// Updates this storage node's state from the encoded state entries in one log block, such as a segment's state or
    /// a truncation history.
    ///
    /// # Errors
    /// When the items cannot be decoded.
    pub fn apply_items(&mut self, mut items: &[u8]) -> Result<(), StateError> {
        while !items.is_empty() {
            let (header, rest) =
                items.split_at_checked(ITEM_HEADER_BYTES).ok_or(StateError("an item is truncated"))?;
            let (item, rest) = rest
                .split_at_checked(u32_at(header, 1) as usize)
                .ok_or(StateError("an item is truncated"))?;
            match header[0] {
                HISTORY_TAG => self.apply_truncation_history(item)?,
                SEGMENT_TAG => self.apply_segment_state(item)?,
                PAGE_STORE_TAG if item.len() == 16 => {
                    self.store_id_and_sequence = (u64_at(item, 0), u64_at(item, 8))
                }
                CHECKPOINT_TAG if item.len() == 8 => self.checkpoint_number = u64_at(item, 0),
                SLOT_SEQUENCE_TAG if item.len() == 8 => {
                    self.slot_sequence = self.slot_sequence.max(u64_at(item, 0))
                }
                GENERATIONS_TAG if let (numbers, []) = item.as_chunks() => {
                    let numbers = numbers.iter().copied().map(u64::from_le_bytes);
                    self.needed_generations = numbers.map(LogGeneration::new).collect();
                }
                _ => return Err(StateError("an unknown item")),
            }
            items = rest;
        }
        Ok(())
    }

    fn apply_truncation_history(&mut self, item: &[u8]) -> Result<(), StateError> {
        let (epoch, ranges) = item.split_at_checked(8).ok_or(StateError("a history is truncated"))?;
        let (ranges, []) = ranges.as_chunks::<24>() else {
            return Err(StateError("a history is truncated"));
        };
        let ranges = ranges.iter().map(|range| TruncatedRange {
            start_lsn: Lsn::new(u64_at(range, 0)),
            end_lsn: Lsn::new(u64_at(range, 8)),
            epoch: VolumeEpoch::new(u64_at(range, 16)),
        });
        let epoch = VolumeEpoch::new(u64_at(epoch, 0));
        let history = TruncationHistory::from_ranges(epoch, ranges.collect());
        self.histories.insert(epoch, Arc::new(history.map_err(|_| StateError("a history"))?));
        Ok(())
    }

    fn apply_segment_state(&mut self, item: &[u8]) -> Result<(), StateError> {
        let (head, control) =
            item.split_at_checked(SEGMENT_HEADER_BYTES).ok_or(StateError("a segment is truncated"))?;
        let lsn = |at: usize| Lsn::new(u64_at(head, 8 + at * 8));
        let point = SegmentStartLsns {
            complete_lsn: lsn(0),
            persisted_vdl: lsn(1),
            pg_tail: lsn(2),
            read_floor: lsn(3),
            coalesced_lsn: lsn(4),
            gc_lsn: lsn(5),
        };
        let bare = ControlState::decode(control).map_err(|_| StateError("a segment's promises"))?;
        let history = self.histories.get(&VolumeEpoch::new(u64_at(head, 0)));
        let history = Arc::clone(history.ok_or(MISSING_HISTORY_ERROR)?);
        let control = ControlState { history, ..bare };
        // In a log of release 0.6.0 or earlier, a later block has the newer control state, but the positions come from
        // the generation's start.
        let start_lsns = self.segments.get(&control.address.segment).map_or(point, |known| known.start_lsns);
        self.segments.insert(control.address.segment, SegmentState { control, start_lsns });
        Ok(())
    }
}
