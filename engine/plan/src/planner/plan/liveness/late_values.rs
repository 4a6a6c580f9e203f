//! Defers reading TOASTed values until a row has passed its scan's filter and any LIMIT. Until then the slot holds only
//! the value's location. Values that are only tested for NULL are never read.

use super::LivenessPass;
use crate::node::{NodeId, NodeKind, Plan, children};
use crate::slot::{Slot, SlotSet};
use redoubt_functions::builtin_type;

impl LivenessPass<'_> {
    /// Decides which TOASTed values each scan leaves unread, and which later node fetches them. Both decisions are
    /// stored in `deferred_toast_slots`.
    pub(super) fn defer_toasted_values(&mut self) {
        // A row that is rechecked after a concurrent update does not come from its scan.
        if !self.plan.may_defer_detoasting() {
            return;
        }
        self.defer_null_tested_columns();
        for at in 0..self.plan.nodes.len() {
            if let NodeKind::Limit(limit) = &self.plan.nodes[at].kind
                && let (child, None) = (limit.child, &limit.with_ties_keys)
                && let (Some(below), None) =
                    (&self.subtree_effects[child.index()], &self.plan.nodes[at].filter)
            {
                self.plan.nodes[at].deferred_toast_slots =
                    defer_detoast_of_unread_columns(self.plan, child, &below.reads, false);
            }
        }
        for (at, effect) in self.node_effects.iter().enumerate() {
            if let Some(tested) = effect.as_ref().and_then(|effect| effect.reads_before_projection.as_ref())
                && self.plan.nodes[at].kind.table_scan_mut().is_some()
            {
                self.plan.nodes[at].deferred_toast_slots =
                    defer_detoast_of_unread_columns(self.plan, NodeId(at as u32), tested, false);
            }
        }
    }

    /// Marks the columns that are only tested for NULL, so that their TOASTed values are never fetched.
    fn defer_null_tested_columns(&mut self) {
        let mut unread = SlotSet::new();
        for scan in self.plan.nodes.iter_mut().filter_map(|node| node.kind.table_scan_mut()) {
            let types = &self.plan.ranges[scan.rt_index].column_types;
            let may_be_long =
                |attno: i16| builtin_type(types[attno as usize - 1].type_oid).is_none_or(|info| info.len < 0);
            let tested = scan
                .columns
                .iter()
                .filter(|(attno, slot)| self.null_tested_slots.contains(*slot) && may_be_long(*attno));
            unread.extend(tested.map(|(_, slot)| *slot));
        }
        if unread.is_empty() {
            return;
        }
        self.ignores_is_null_tests = true;
        for at in 0..self.plan.nodes.len() {
            let phases = self.phase_effects(at);
            unread.subtract(&phases.row_production.reads);
            unread.subtract(&phases.filter_and_projection.reads);
        }
        self.ignores_is_null_tests = false;
        // The output of the top node of a query or subquery is read outside of any node.
        let plan = &mut *self.plan;
        let subqueries = plan.subplans.iter().map(|subplan| subplan.root);
        for root in subqueries.chain(plan.ctes.iter().flatten().map(|cte| cte.root)).chain([plan.root]) {
            unread.subtract(&plan.nodes[root.index()].live_slots.iter().copied().collect());
        }
        for scan in plan.nodes.iter_mut().filter_map(|node| node.kind.table_scan_mut()) {
            scan.deferred_toast_slots
                .extend(scan.columns.iter().map(|(_, slot)| *slot).filter(|slot| unread.contains(*slot)));
        }
    }
}

/// Defers fetching the TOASTed values of the columns that a subtree passes through without reading. Returns the slots
/// of the newly deferred columns.
fn defer_detoast_of_unread_columns(
    plan: &mut Plan,
    id: NodeId,
    read: &SlotSet,
    is_sorted: bool,
) -> Vec<Slot> {
    let kind = &mut plan.nodes[id.index()].kind;
    if let Some(scan) = kind.table_scan_mut().filter(|scan| scan.whole_row_slot.is_none()) {
        let slots = scan.columns.iter().map(|(_, slot)| *slot);
        let late = Vec::from_iter(
            slots.filter(|slot| !read.contains(*slot) && !scan.deferred_toast_slots.contains(*slot)),
        );
        scan.deferred_toast_slots.extend(late.iter().copied());
        return late;
    }
    let is_sorted = is_sorted || matches!(kind, NodeKind::Sort { .. });
    let inputs = match kind {
        // A deferred value is fetched again for each row that a join produces from it. That is worthwhile only if a
        // sort would otherwise read them all.
        NodeKind::NestedLoop(_) | NodeKind::HashJoin(_) | NodeKind::MergeJoin(_) if !is_sorted => Vec::new(),
        NodeKind::Sort { .. }
        | NodeKind::NestedLoop(_)
        | NodeKind::HashJoin(_)
        | NodeKind::Hash(_)
        | NodeKind::MergeJoin(_)
        | NodeKind::Material(_)
        | NodeKind::Append { .. }
        | NodeKind::MergeAppend(_)
        | NodeKind::Result { .. }
        | NodeKind::SubqueryScan { .. } => children(kind),
        _ => Vec::new(),
    };
    // Partitions share their slots.
    inputs
        .into_iter()
        .flat_map(|input| defer_detoast_of_unread_columns(plan, input, read, is_sorted))
        .collect::<SlotSet>()
        .iter()
        .collect()
}
