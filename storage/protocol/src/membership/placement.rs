//! Decides which segments leave their nodes, and where they go. A segment never changes its zone.

use super::*;
use crate::geometry::ReadWriteQuorums;
use crate::ids::Zone;

/// The nodes that may store segments. Any other node that has segments is being drained.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodePool {
    /// The active nodes. The segments of each zone are spread over its active nodes.
    pub active_nodes: BTreeMap<NodeId, Zone>,
    /// The spare nodes, which become active to replace a node that stays unreachable.
    pub spares: BTreeMap<NodeId, Zone>,
    /// How long a node may be unreachable before its segments are replaced. `None` means forever.
    pub replace_after_ms: Option<u64>,
}

/// The number of tail (log-only) and full segments that each node will have once the membership changes in progress are
/// complete.
#[derive(Debug, Default)]
pub(super) struct SegmentCountsByNode(BTreeMap<NodeId, [i64; 2]>);

impl SegmentCountsByNode {
    pub(super) fn move_segment(&mut self, from: NodeId, to: NodeId, is_full: bool) {
        self.add(from, is_full, -1);
        self.add(to, is_full, 1);
    }

    fn add(&mut self, node: NodeId, is_full: bool, count: i64) {
        self.0.entry(node).or_default()[usize::from(is_full)] += count;
    }

    fn segment_count_of_kind(&self, node: NodeId, is_full: bool) -> i64 {
        self.0.get(&node).map_or(0, |kinds| kinds[usize::from(is_full)])
    }

    fn segment_count(&self, node: NodeId) -> i64 {
        self.segment_count_of_kind(node, false) + self.segment_count_of_kind(node, true)
    }
}

impl MembershipCore {
    pub(super) fn node_loads(&self, groups: &[Arc<Membership>]) -> SegmentCountsByNode {
        let mut loads = SegmentCountsByNode::default();
        for (pg, group) in (0_u32..).map(PgId::new).zip(groups) {
            let swaps = self.changes.get(&pg).map_or(&[][..], |change| &change.replacements);
            for member in group.members() {
                let is_full = group.is_full_segment(member.segment);
                loads.add(member.node, is_full, 1);
                match swaps.iter().find(|(leaving, _)| *leaving == member.segment) {
                    Some((_, new)) if group.member(new.segment).is_none() => {
                        loads.move_segment(member.node, new.node, is_full)
                    }
                    Some(_) => loads.add(member.node, is_full, -1),
                    None => {}
                }
            }
        }
        loads
    }

    pub(super) fn is_node_inactive(&self, node: NodeId) -> bool {
        self.node_pool.as_ref().is_some_and(|pool| !pool.active_nodes.contains_key(&node))
    }

    fn is_unreachable_too_long(&self, node: NodeId) -> bool {
        self.node_pool
            .as_ref()
            .and_then(|pool| pool.replace_after_ms)
            .is_some_and(|ms| self.has_been_unreachable(node, ms))
    }

    fn has_failed_recently(&self, node: NodeId) -> bool {
        self.creation_failed_at_ms.get(&node).is_some_and(|at_ms| self.now_ms < at_ms + 4 * self.timeout_ms)
    }

    pub(super) fn reason_to_replace_member(&self, pg: PgId, member: &GroupMember) -> Option<ChangeReason> {
        (self.is_lost(pg, member).then_some(ChangeReason::SegmentLost))
            .or(self.is_unreachable_too_long(member.node).then_some(ChangeReason::Unreachable))
            .or(self.is_node_inactive(member.node).then_some(ChangeReason::Drained))
    }

    /// Whether a segment has to stay for now, for the sake of commits. One that is down or lost never has to.
    pub(super) fn must_postpone_move(
        &self,
        writer: &WriterCore,
        pg: PgId,
        group: &Membership,
        leaving: &GroupMember,
    ) -> bool {
        self.is_available(pg, leaving) && self.now_ms < self.moves_paused_until_ms
            || self.does_move_stop_commits(writer, pg, group, leaving)
    }

    /// Whether moving an available segment would stop commits for as long as the copy takes, because others are down or
    /// lag. During a move, commits need a write quorum without it. A single copy never has one, and moves regardless.
    pub(super) fn does_move_stop_commits(
        &self,
        writer: &WriterCore,
        pg: PgId,
        group: &Membership,
        leaving: &GroupMember,
    ) -> bool {
        let stays = |segment| segment != leaving.segment;
        let is_available = |segment| group.member(segment).is_some_and(|m| self.is_available(pg, m));
        let has_caught_up =
            |segment| writer.segments(pg).any(|view| view.segment == segment && view.has_caught_up);
        self.is_available(pg, leaving)
            && group.quorum_alternatives().iter().any(|ReadWriteQuorums { write, .. }| {
                write.contains(leaving.segment)
                    && write.is_satisfied(stays)
                    && !write.is_satisfied(|segment| {
                        stays(segment) && is_available(segment) && has_caught_up(segment)
                    })
            })
    }

    /// Chooses the node for a member's replacement: the same node if it has lost the segment, or else the least loaded
    /// active node, or else a spare.
    pub(super) fn choose_destination(
        &self,
        pg: PgId,
        group: &Membership,
        leaving: &GroupMember,
        taken: &[NodeId],
        loads: &SegmentCountsByNode,
    ) -> Option<NodeId> {
        let is_free = |node: &NodeId| {
            let holds_one = group.members().iter().any(|m| m.node == *node && !self.is_lost(pg, m));
            !holds_one && !taken.contains(node) && !self.has_been_unreachable(*node, 0)
        };
        let Some(pool) = &self.node_pool else { return Some(leaving.node).filter(is_free) };
        let spares = pool.spares.iter().filter(|_| self.is_unreachable_too_long(leaving.node));
        let in_zone = pool.active_nodes.iter().chain(spares).filter(|(_, zone)| **zone == leaving.zone);
        in_zone.map(|(node, _)| *node).filter(is_free).min_by_key(|node| {
            // Always prefer the newest spare: one is enough to replace one node, and an older one may have been drained
            // because of a fault.
            let spare = self.is_node_inactive(*node).then_some(core::cmp::Reverse(*node));
            (self.has_failed_recently(*node), *node != leaving.node, spare, loads.segment_count(*node))
        })
    }

    /// Moves a segment between two active nodes in the same zone if their segment counts differ by more than one. It
    /// moves the kind of segment (full or tail) that is most unevenly spread. Only fully healthy groups take part,
    /// because a membership change makes the write quorum harder to meet.
    pub(super) fn rebalance_segments(
        &mut self,
        writer: &mut WriterCore,
        groups: &[Arc<Membership>],
        loads: &mut SegmentCountsByNode,
    ) {
        let Some(pool) = self.node_pool.as_ref().filter(|_| self.may_begin_change(ChangeReason::Rebalanced))
        else {
            return;
        };
        let is_short = |(node, zone): &(&NodeId, &Zone)| {
            pool.active_nodes.iter().any(|(other, of)| {
                of == *zone && loads.segment_count(*other) > loads.segment_count(**node) + 1
            }) && !self.has_been_unreachable(**node, 0)
                && !self.has_failed_recently(**node)
                && (!self.activated_spares.contains(node) || loads.segment_count(**node) > 0)
        };
        let mut moves = Vec::new();
        for (&to, zone) in pool.active_nodes.iter().filter(is_short) {
            for (pg, group) in (0_u32..).map(PgId::new).zip(groups) {
                let serves = |m: &GroupMember| {
                    m.node != to
                        && self.is_available(pg, m)
                        && !self.is_node_inactive(m.node)
                        && writer.has_caught_up_since_joining(pg, m)
                };
                if self.changes.contains_key(&pg) || !group.members().iter().all(serves) {
                    continue;
                }
                let may_move =
                    |m: &&GroupMember| m.zone == *zone && !self.must_postpone_move(writer, pg, group, m);
                for from in group.members().iter().filter(may_move) {
                    let is_full = group.is_full_segment(from.segment);
                    let excess = loads.segment_count(from.node) - loads.segment_count(to);
                    let of_kind = loads.segment_count_of_kind(from.node, is_full)
                        - loads.segment_count_of_kind(to, is_full);
                    moves.extend((excess > 1).then_some(((excess, of_kind, is_full), pg, *from, to)));
                }
            }
        }
        if let Some(((.., is_full), pg, from, to)) = moves.into_iter().max_by_key(|(gain, ..)| *gain) {
            loads.move_segment(from.node, to, is_full);
            self.begin_replacement(writer, pg, from, to, ChangeReason::Rebalanced);
        }
    }

    /// Deactivates each storage node that is still unreachable and has no segments left. It gets no new protection
    /// groups, and becomes a spare if it comes back. Also deactivates a spare that was activated but not needed after
    /// all.
    pub(super) fn deactivate_unneeded_nodes(&mut self, loads: &SegmentCountsByNode, per_zone: usize) {
        let Some(NodePool { active_nodes, .. }) = &self.node_pool else { return };
        let is_dispensable = |(node, zone): &(&NodeId, &Zone)| {
            (self.is_unreachable_too_long(**node) || self.activated_spares.contains(node))
                && !loads.0.contains_key(node)
                && active_nodes.values().filter(|other| other == zone).count() > per_zone
        };
        if let Some((&node, _)) = active_nodes.iter().find(is_dispensable) {
            self.queue_request(LayoutRequest::DeactivateNode(node));
        }
    }
}
