//! Segment placement. The volume record lists the nodes that should store segments, and the writer moves segments off
//! all others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use redoubt_protocol::{CopyCount, Membership, NodeId, Zone};

use crate::error::{MetadataError, VolumeError};
use crate::growth::{find_group, read_groups, update_volume_record};
use crate::metadata::{MetadataStore, VOLUME_KEY, VolumeRecord};

/// The metadata key that lists the drained nodes that the writer still counts in a quorum, at two bytes per node. A new
/// membership is stored before it takes effect, so the stored memberships alone would show such a node as unused too
/// early.
const LEAVING_NODES_KEY: &str = "leaving";

/// The number of segments on each node, and the nodes that may receive new ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentPlacement {
    /// The active nodes, which receive new segments.
    pub active_nodes: Vec<(NodeId, Zone)>,
    /// The number of segments that the volume still needs on each node. A node stays listed with zero while the removal
    /// of its last segment is recorded in the metadata store but has not taken effect.
    pub segment_counts: BTreeMap<NodeId, usize>,
    /// The number of full (not tail) segments on each node.
    pub full_segment_counts: BTreeMap<NodeId, usize>,
}

impl SegmentPlacement {
    /// Whether a volume has been created.
    ///
    /// # Errors
    /// Fails if the metadata store fails.
    pub fn volume_exists(metadata: &dyn MetadataStore) -> Result<bool, MetadataError> {
        metadata
            .read(VOLUME_KEY)?
            .map_or(Ok(false), |stored| Ok(VolumeRecord::decode(&stored.value)?.group_count > 0))
    }

    /// Reads the placement from the metadata store. It is empty if there is no volume.
    ///
    /// # Errors
    /// Fails if the metadata store fails.
    pub fn read(metadata: &dyn MetadataStore) -> Result<Self, MetadataError> {
        let Some(stored) = metadata.read(VOLUME_KEY)? else { return Ok(Self::default()) };
        let record = VolumeRecord::decode(&stored.value)?;
        let Self { mut segment_counts, full_segment_counts, .. } =
            Self::from_groups(&read_groups(metadata, record.group_count)?);
        // Read this key after the groups, because a node is added to it before its first segment moves.
        let leaving = metadata.read(LEAVING_NODES_KEY)?.map(|stored| stored.value).unwrap_or_default();
        for node in leaving.as_chunks().0 {
            segment_counts.entry(NodeId::new(u16::from_le_bytes(*node))).or_default();
        }
        Ok(Self { active_nodes: record.nodes, segment_counts, full_segment_counts })
    }

    /// Creates a placement by counting the segments of `groups` on each node. The list of active nodes is left empty.
    pub(crate) fn from_groups(groups: &[Arc<Membership>]) -> Self {
        let mut placement = Self::default();
        groups.iter().for_each(|group| placement.add_group_to_counts(group));
        placement
    }

    pub(crate) fn add_group_to_counts(&mut self, group: &Membership) {
        for member in group.members() {
            *self.segment_counts.entry(member.node).or_default() += 1;
            *self.full_segment_counts.entry(member.node).or_default() +=
                usize::from(group.is_full_segment(member.segment));
        }
    }

    /// Records in the metadata store which of the nodes being drained are still needed by the writer.
    pub(crate) fn store_leaving_nodes(
        metadata: &dyn MetadataStore,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<(), MetadataError> {
        let value: Vec<u8> = nodes.iter().flat_map(|node| node.get().to_le_bytes()).collect();
        let stored = metadata.read(LEAVING_NODES_KEY)?;
        if stored.as_ref().map_or(&[][..], |stored| &stored.value) != value {
            metadata.compare_and_set(LEAVING_NODES_KEY, stored.map(|stored| stored.revision), &value)?;
        }
        Ok(())
    }

    /// Makes a node active, so that it receives segments.
    ///
    /// # Errors
    /// Fails if the volume does not use the node's zone, or the metadata store fails.
    pub fn add_node(metadata: &dyn MetadataStore, node: NodeId, zone: Zone) -> Result<(), VolumeError> {
        let add = |VolumeRecord { nodes, .. }: &mut VolumeRecord| {
            if nodes.iter().all(|(_, other)| *other != zone) {
                return Err(VolumeError::ZoneTooSmall(Self::segments_per_zone(metadata)?));
            }
            nodes.retain(|(known, _)| *known != node);
            nodes.push((node, zone));
            Ok(())
        };
        update_volume_record(metadata, add).map(drop)
    }

    /// Marks a node as drained, so that the writer moves its segments to other nodes in its zone.
    ///
    /// # Errors
    /// Fails if too few nodes would remain in the zone, or the metadata store fails.
    pub fn drain_node(metadata: &dyn MetadataStore, node: NodeId) -> Result<(), VolumeError> {
        let needed = Self::segments_per_zone(metadata)?;
        let drain = |VolumeRecord { nodes, .. }: &mut VolumeRecord| {
            let Some(at) = nodes.iter().position(|(known, _)| *known == node) else { return Ok(()) };
            let (_, zone) = nodes.remove(at);
            let left = nodes.iter().filter(|(_, other)| *other == zone).count();
            if left >= needed { Ok(()) } else { Err(VolumeError::ZoneTooSmall(needed)) }
        };
        update_volume_record(metadata, drain).map(drop)
    }

    fn segments_per_zone(metadata: &dyn MetadataStore) -> Result<usize, MetadataError> {
        Ok(find_group(metadata, 0)?
            .map(|first| first.membership.copies())
            .unwrap_or_default()
            .copies_per_zone())
    }

    /// The active nodes of a zone, ordered by ascending number of segments.
    fn least_loaded_nodes(&self, zone: Zone) -> Vec<NodeId> {
        let mut nodes: Vec<_> =
            self.active_nodes.iter().filter(|(_, of)| *of == zone).map(|(node, _)| *node).collect();
        nodes.sort_by_key(|node| self.segment_counts.get(node));
        nodes
    }

    /// Chooses the nodes for a new protection group. In each zone, the node with fewer full segments comes first and
    /// gets the full segment.
    pub(crate) fn choose_nodes_for_group(
        &self,
        pg: u32,
        copies: CopyCount,
        has_tails: bool,
    ) -> Vec<(NodeId, Zone)> {
        let is_chosen = |(node, zone): &(NodeId, Zone)| {
            self.least_loaded_nodes(*zone).iter().take(copies.copies_per_zone()).any(|n| n == node)
        };
        let mut chosen: Vec<_> = self.active_nodes.iter().copied().filter(is_chosen).collect();
        // Break ties by a hash. Groups go round-robin to a node's shards, so strict alternation would give half of the
        // shards only tail segments.
        let mixed = pg.wrapping_mul(0x9e37_79b9);
        if has_tails && (mixed ^ mixed >> 15).wrapping_mul(0x85eb_ca6b) >> 31 == 1 {
            chosen.reverse();
        }
        chosen.sort_by_key(|(node, _)| self.full_segment_counts.get(node).copied().unwrap_or(0));
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_groups_go_to_the_least_loaded_nodes_of_each_zone() {
        let check = |held: &[(u16, usize)], expect: [u16; 4]| {
            let nodes = [(1, 0), (2, 0), (3, 1), (4, 1), (5, 0)]
                .map(|(node, zone)| (NodeId::new(node), Zone::new(zone)));
            let segment_counts = held.iter().map(|(node, count)| (NodeId::new(*node), *count)).collect();
            let chosen = SegmentPlacement {
                active_nodes: nodes.into(),
                segment_counts,
                ..SegmentPlacement::default()
            }
            .choose_nodes_for_group(0, CopyCount::Six, true);
            assert!(chosen.iter().map(|(node, _)| node.get()).eq(expect), "{held:?}: {chosen:?}");
        };
        check(&[], [1, 2, 3, 4]);
        check(&[(1, 2), (2, 1), (3, 9)], [2, 3, 4, 5]);
    }
}
