//! Looks up which segment of a protection group a node holds.

use redoubt_io::Storage;
use redoubt_page::PgId;
use redoubt_protocol::{
    CreateSegment, Message, NodeId, SegmentLayoutInfo, SegmentLookup, SegmentLookupReply, SenderId,
};

use super::Shard;

impl<S: Storage> Shard<S> {
    pub(super) fn send_segment_info(&self, from: SenderId, lookup: SegmentLookup) {
        let held = SegmentLookupReply { lookup, segment: self.segment_info(lookup.node, lookup.to.pg) };
        self.outgoing.borrow_mut().push(from, Message::SegmentLookupReply(Box::new(held)));
    }

    /// Whether creating the segment would replace the node's existing segment of that protection group, although that
    /// one must be kept.
    pub(super) fn is_creation_blocked(&self, create: &CreateSegment) -> bool {
        let member = create.membership.member(create.to.segment);
        let held = member.and_then(|member| self.segment_info(member.node, create.to.pg));
        held.is_some_and(|held| held.blocks_creation(create))
    }

    fn segment_info(&self, node: NodeId, pg: PgId) -> Option<SegmentLayoutInfo> {
        let node = &self.nodes[self.log.slot_of_node(node)?];
        node.segments
            .borrow()
            .get(node.segment_by_group.borrow().get(&pg)?)
            .map(SegmentLayoutInfo::from_segment)
    }
}
