//! Encodes the blocks of storage node state with which each log chunk begins.

use super::block::{BlockKind, MAX_NODES_PER_LOG};
use super::entry::CopyHolderSet;
use super::ring::WriteGroup;
use redoubt_page::PgId;
use redoubt_protocol::{SegmentId, SharedBytes};

/// The size of the header inside a log block that holds part of a storage node's state. The header says how many parts
/// the state has, and how many blocks each node sharing the log wrote in the previous log chunk.
pub const STATE_HEADER_BYTES: usize = 4 + 4 * MAX_NODES_PER_LOG;

/// Converts the storage nodes' saved states into write groups, the units that the log appends. Each part of each node's
/// state becomes one group.
pub(super) fn state_write_groups(
    states: &[Vec<Vec<u8>>],
    counts_before: &[u32; MAX_NODES_PER_LOG],
) -> Vec<WriteGroup> {
    let mut groups = Vec::new();
    for (slot, parts) in states.iter().enumerate() {
        let count = u32::try_from(parts.len()).expect("a state has few parts");
        for part in parts {
            let mut body = Vec::with_capacity(STATE_HEADER_BYTES + part.len());
            body.extend_from_slice(&count.to_le_bytes());
            counts_before.iter().for_each(|count| body.extend_from_slice(&count.to_le_bytes()));
            body.extend_from_slice(part);
            groups.push(WriteGroup::of_items(BlockKind::NodeState, slot, body));
        }
    }
    groups
}

impl WriteGroup {
    /// Creates a group with a part of the state of one node. `slot` is the node's index in the log.
    pub fn of_items(kind: BlockKind, slot: usize, body: Vec<u8>) -> Self {
        Self {
            kind,
            storing_nodes: CopyHolderSet::new(1 << slot),
            segments: [SegmentId::new(0); MAX_NODES_PER_LOG],
            pg: PgId::new(0),
            positions: None,
            body: SharedBytes::from(body),
            compressed: None,
            record_count: 0,
        }
    }
}
