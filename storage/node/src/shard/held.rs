//! Looks up which segment of a protection group a node holds.

use redoubt_io::Storage;
use redoubt_page::PgId;
use redoubt_protocol::{AskHeld, CreateSegment, Held, HeldSegment, Message, NodeId, Origin};

use super::Shard;

impl<S: Storage> Shard<S> {
    pub(super) fn answer_held(&self, from: Origin, ask: AskHeld) {
        let held = Held { ask, segment: self.held_segment(ask.node, ask.to.pg) };
        self.outgoing.borrow_mut().push(from, Message::Held(Box::new(held)));
    }

    /// Whether creating the segment would replace one that must be kept.
    pub(super) fn is_creation_blocked(&self, create: &CreateSegment) -> bool {
        let member = create.membership.member(create.to.segment);
        let held = member.and_then(|member| self.held_segment(member.node, create.to.pg));
        held.is_some_and(|held| held.blocks(create))
    }

    fn held_segment(&self, node: NodeId, pg: PgId) -> Option<HeldSegment> {
        let node = &self.nodes[self.log.slot_of(node)?];
        node.segments.borrow().get(node.by_group.borrow().get(&pg)?).map(HeldSegment::of)
    }
}
