//! Decides when the cached result of a subquery or WITH query must be recomputed.
//!
//! A subtree may read a value slot that is written outside it. The writer is a nested loop, a recursive union, or the
//! node that calls a correlated subquery. That writer resets the cached results that depend on the slot. A rescan
//! resets nothing, because one result may have several readers that start at different times.

use super::{SlotEffects, children};
use crate::node::{NodeKind, Plan};
use crate::program::Step;
use crate::slot::SlotSet;
use crate::subplan::{DependentCaches, SubPlanId, SubPlanKind};
use redoubt_analyze::query::CommandType;

/// Records the subplans that each node calls, whether each subplan caches its result, and which cached results each
/// node must reset.
pub(super) fn annotate_dependents(plan: &mut Plan, effects: &[Option<SlotEffects>]) {
    if plan.subplans.is_empty() && plan.ctes.is_empty() {
        return;
    }
    for (node, effect) in plan.nodes.iter_mut().zip(effects) {
        let mut calls = effect.as_ref().map_or_else(Vec::new, |effect| effect.called_subplans.clone());
        while let Some(call) = calls.pop() {
            calls.extend(left_operand_subplans(&plan.subplans[call.index()].kind));
            node.subplans.push(call);
        }
        node.subplans.sort_unstable_by_key(|call| call.index());
        node.subplans.dedup();
    }
    let arguments = caller_supplied_slots(plan);
    for (subplan, arguments) in plan.subplans.iter_mut().zip(&arguments) {
        let is_value =
            matches!(subplan.kind, SubPlanKind::Exists | SubPlanKind::Scalar | SubPlanKind::Array { .. });
        subplan.caches_result =
            subplan.is_init_plan || is_value && arguments.as_ref().is_some_and(SlotSet::is_empty);
    }
    for (at, arguments) in arguments.into_iter().enumerate() {
        // The left side of IN is not passed to the subquery.
        let mut passed = plan.nodes[plan.subplans[at].root.index()].slots_read_from_outside.clone();
        arguments.iter().for_each(|arguments| passed.intersect_with(arguments));
        plan.subplans[at].caches_to_reset = find_dependent_caches(plan, &passed);
    }
    for at in 0..plan.nodes.len() {
        plan.nodes[at].caches_to_reset =
            find_dependent_caches(plan, &slots_supplied_by_node(&plan.nodes[at].kind));
    }
}

/// Returns, for each subplan that a node calls, the value slots that the subplan reads from the calling node's row.
/// Slots that an enclosing nested loop, recursive union or subquery call provides are not included.
fn caller_supplied_slots(plan: &Plan) -> Vec<Option<SlotSet>> {
    let mut arguments: Vec<Option<SlotSet>> = vec![None; plan.subplans.len()];
    let mut first_suppliers = vec![None; plan.subplans.len()];
    // The nodes to visit, each with its nearest supplier (or its root if there is none) and the slots supplied to it.
    let mut pending = vec![(plan.root, plan.root, SlotSet::new())];
    let roots = plan.subplans.iter().map(|subplan| subplan.root);
    pending.extend(roots.map(|root| (root, root, plan.nodes[root.index()].slots_read_from_outside.clone())));
    for cte in plan.ctes.iter().flatten() {
        // A data-modifying WITH query is at the top level, where no slots are supplied.
        let is_nested = cte.command == CommandType::Select;
        pending.push((
            cte.root,
            cte.root,
            if is_nested { cte.external_slots.clone() } else { SlotSet::new() },
        ));
    }
    while let Some((id, mut supplier, mut supplied)) = pending.pop() {
        let node = &plan.nodes[id.index()];
        supplied.intersect_with(&node.slots_read_from_outside);
        for call in &node.subplans {
            let mut own = plan.subplans[call.index()].external_slots.clone();
            // Callers under different suppliers may be at different outer rows.
            if *first_suppliers[call.index()].get_or_insert(supplier) == supplier {
                own.subtract(&supplied);
            }
            arguments[call.index()].get_or_insert_default().union_with(&own);
        }
        let added = slots_supplied_by_node(&node.kind);
        for child in children(&node.kind) {
            pending.push((child, supplier, supplied.clone()));
            // A supplier's second input reads what its first one has written.
            if !added.is_empty() {
                supplier = id;
                supplied.union_with(&added);
            }
        }
    }
    arguments
}

/// Returns the subplans in the left operand of IN and similar comparisons. These subplans read the current row of the
/// plan node that evaluates the comparison.
fn left_operand_subplans(kind: &SubPlanKind) -> impl Iterator<Item = SubPlanId> {
    let steps = match kind {
        SubPlanKind::Quantified { left_program, .. }
        | SubPlanKind::RowCompare { left_program, .. }
        | SubPlanKind::HashedAny { left_program, .. } => &left_program.steps[..],
        SubPlanKind::Exists | SubPlanKind::Scalar | SubPlanKind::Array { .. } => &[],
    };
    steps.iter().filter_map(|step| if let Step::SubPlan { id, .. } = step { Some(*id) } else { None })
}

fn slots_supplied_by_node(kind: &NodeKind) -> SlotSet {
    match kind {
        NodeKind::NestedLoop(join) => join.params.clone(),
        NodeKind::RecursiveUnion(union) => SlotSet::from_iter([union.work_table_slot]),
        _ => SlotSet::new(),
    }
}

fn find_dependent_caches(plan: &Plan, slots: &SlotSet) -> DependentCaches {
    let mut found = DependentCaches::default();
    if slots.is_empty() {
        return found;
    }
    for (at, subplan) in (0..).zip(&plan.subplans) {
        let keeps = subplan.caches_result || matches!(subplan.kind, SubPlanKind::HashedAny { .. });
        if keeps && plan.nodes[subplan.root.index()].slots_read_from_outside.intersects(slots) {
            found.subplans.push(SubPlanId(at));
        }
    }
    let depends =
        |at: &usize| plan.ctes[*at].as_ref().is_some_and(|cte| cte.external_slots.intersects(slots));
    found.ctes.extend((0..plan.ctes.len()).filter(depends));
    found
}
