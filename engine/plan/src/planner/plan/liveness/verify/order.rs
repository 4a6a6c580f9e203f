//! Verifies that nodes which rely on sorted input receive it.
//!
//! Orders are derived from the nodes alone, not from the paths that they were created from. The planner may sort by an
//! equal column, and omits constant keys. Value slots that the plan equates or copies are therefore treated as one
//! class. A class that may be constant or holds a computed value is ignored in both the required and the actual order.

use super::{children, invalid_plan_error, is_constant_false_result};
use crate::aggregate::{AggStrategy, Aggregation};
use crate::join::JoinType;
use crate::node::{GroupKey, NodeId, NodeKind, Plan, SortKey};
use crate::program::Step;
use crate::relabel::conversion_function;
use crate::scan::{IndexScan, ScanColumns};
use crate::slot::{Slot, SlotSet};
use redoubt_analyze::query::{CallForm, Expr};
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use std::collections::HashMap;

/// A sort key, as (slot, descending, NULLs first).
type OrderKey = (Slot, bool, bool);

/// The order that a node requires of one input.
struct RequiredOrder {
    input: NodeId,
    keys: Vec<OrderKey>,
    /// Whether equal rows only have to be adjacent, in any order.
    only_groups_equal_rows: bool,
}

pub(super) fn verify_sort_orders(plan: &Plan) -> PgResult<()> {
    let needs = Vec::from_iter(
        plan.nodes
            .iter()
            .flat_map(|node| required_orders(&node.kind).into_iter().map(move |need| (node, need))),
    );
    // Provably empty scans and joins are not in the plan, nor are the equalities that they would have tested. The
    // equalities and the order of a remote query appear only in its text.
    let is_opaque =
        |kind: &NodeKind| is_constant_false_result(kind) || matches!(kind, NodeKind::ForeignScan(_));
    if needs.is_empty() || plan.nodes.iter().any(|node| is_opaque(&node.kind)) {
        return Ok(());
    }
    let classes = SlotEquivalenceClasses::from_plan(plan);
    for (node, RequiredOrder { input, keys, only_groups_equal_rows: needs_only_adjacency }) in needs {
        // A branch of UNION ALL may compute a key that another copies into the same slot.
        let computes = plan.nodes[input.index()]
            .projection_program
            .steps
            .iter()
            .any(|step| !matches!(step, Step::Copy { .. }));
        if computes && matches!(node.kind, NodeKind::MergeAppend(_)) {
            continue;
        }
        let Some(order) = output_order(plan, input) else { continue };
        let outer = &node.slots_read_from_outside;
        let (keys, order) = (classes.significant_keys(&keys, outer), classes.significant_keys(&order, outer));
        let is_met = order.get(..keys.len()).is_some_and(|leading| match needs_only_adjacency {
            true => keys.iter().all(|key| leading.iter().any(|own| own.0 == key.0)),
            false => leading == keys,
        });
        if !is_met {
            return Err(invalid_plan_error(input, &format!("is sorted by {order:?}, not by {keys:?}")));
        }
    }
    Ok(())
}

fn to_order_key(key: &SortKey) -> OrderKey {
    (key.slot, key.descending, key.nulls_first)
}

fn required_orders(kind: &NodeKind) -> Vec<RequiredOrder> {
    let sorted = |input, keys| RequiredOrder { input, keys, only_groups_equal_rows: false };
    let grouped = |input, keys: &[GroupKey]| RequiredOrder {
        input,
        keys: keys.iter().map(|key| (key.slot, false, false)).collect(),
        only_groups_equal_rows: true,
    };
    match kind {
        NodeKind::Unique { child, keys } | NodeKind::Group { child, keys } => vec![grouped(*child, keys)],
        NodeKind::Aggregate(Aggregation { child, keys, grouping_sets: Some(sets), .. }) => {
            let Some(first) = sets.sorted_passes.first() else { return Vec::new() };
            let keys = Vec::from_iter(first.key_indexes.iter().map(|key| keys[*key].clone()));
            first
                .grouping_sets_and_key_counts
                .iter()
                .map(|(_, width)| grouped(*child, &keys[..*width]))
                .collect()
        }
        NodeKind::Aggregate(node) if node.strategy == AggStrategy::Sorted => {
            vec![grouped(node.child, &node.keys)]
        }
        NodeKind::SetOp(node) if !node.hashed => vec![grouped(node.child, &node.keys)],
        NodeKind::Window(node) => {
            let peers = [&node.partition_keys[..], &node.peer_keys[..]].concat();
            vec![grouped(node.child, &node.partition_keys), grouped(node.child, &peers)]
        }
        NodeKind::Sort { child, keys, .. } if keys.iter().any(|key| key.presorted) => {
            vec![sorted(*child, keys.iter().filter(|key| key.presorted).map(to_order_key).collect())]
        }
        NodeKind::MergeJoin(join) => {
            let plain = join
                .keys
                .iter()
                .take_while(|key| key.outer.program.steps.is_empty() && key.inner.program.steps.is_empty());
            let sides = plain.map(|key| {
                (
                    (key.outer.slot, key.descending, key.nulls_first),
                    (key.inner.slot, key.descending, key.nulls_first),
                )
            });
            let (outer, inner) = sides.unzip();
            vec![sorted(join.outer, outer), sorted(join.inner, inner)]
        }
        NodeKind::MergeAppend(node) => {
            let keys = |slots: &[Slot]| {
                Vec::from_iter(
                    slots.iter().zip(&node.keys).map(|(slot, key)| (*slot, key.descending, key.nulls_first)),
                )
            };
            node.children
                .iter()
                .zip(&node.key_slots)
                .map(|(child, slots)| sorted(*child, keys(slots)))
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the order of a node's rows, or `None` if it has at most one row or an order that slots cannot express.
fn output_order(plan: &Plan, id: NodeId) -> Option<Vec<OrderKey>> {
    let kind = &plan.nodes[id.index()].kind;
    match kind {
        NodeKind::Sort { keys, .. } => Some(keys.iter().map(to_order_key).collect()),
        NodeKind::MergeAppend(node) => Some(node.keys.iter().map(to_order_key).collect()),
        NodeKind::IndexScan(scan) => index_order(scan),
        NodeKind::FunctionScan(scan) => {
            Some(Vec::from_iter(scan.ordinality_slot.map(|slot| (slot, false, false))))
        }
        NodeKind::Aggregate(node) if node.strategy == AggStrategy::Plain => None,
        NodeKind::Aggregate(Aggregation { grouping_sets: Some(sets), .. })
            if sets.sorted_passes.len() > 1 =>
        {
            Some(Vec::new())
        }
        NodeKind::Aggregate(node) if node.strategy == AggStrategy::Sorted => output_order(plan, node.child),
        NodeKind::SetOp(node) if !node.hashed => output_order(plan, node.child),
        NodeKind::MergeJoin(join) if !matches!(join.join_type, JoinType::Right | JoinType::Full) => {
            output_order(plan, join.outer)
        }
        NodeKind::Result { .. }
        | NodeKind::ProjectSet(_)
        | NodeKind::SubqueryScan { .. }
        | NodeKind::NestedLoop(_)
        | NodeKind::Material(_)
        | NodeKind::Memoize { .. }
        | NodeKind::Limit(_)
        | NodeKind::Unique { .. }
        | NodeKind::Group { .. }
        | NodeKind::Window(_) => output_order(plan, *children(kind).first()?),
        _ => Some(Vec::new()),
    }
}

fn index_order(scan: &IndexScan) -> Option<Vec<OrderKey>> {
    let columns =
        &scan.index.columns[..if scan.index.is_ordered() { scan.index.key_column_count } else { 0 }];
    if scan.index.predicate.is_some() || columns.iter().any(|column| column.attno == 0) {
        return None;
    }
    let keys = columns.iter().map_while(|column| {
        let (_, slot) = scan.scan.columns.iter().find(|(attno, _)| *attno == column.attno)?;
        Some((*slot, column.descending != scan.backward, column.nulls_first != scan.backward))
    });
    Some(keys.collect())
}

/// Groups of slots that may hold equal values, stored as a union-find forest.
struct SlotEquivalenceClasses {
    parents: Vec<Slot>,
    /// The slot of each column, by range-table entry and attribute number, including those of inheritance children.
    column_slots: HashMap<(usize, i16), Slot>,
    /// The slots (plan variables) whose values are read from a table or other source, or are copied, rather than
    /// computed by an expression.
    uncomputed_slots: SlotSet,
    /// Slots that a condition may restrict to one value.
    possibly_constant_slots: SlotSet,
}

impl SlotEquivalenceClasses {
    fn from_plan(plan: &Plan) -> SlotEquivalenceClasses {
        let mut classes = SlotEquivalenceClasses {
            parents: (0..plan.initial_frame_values.len() as u32).map(Slot).collect(),
            column_slots: plan.column_slots.clone(),
            uncomputed_slots: SlotSet::new(),
            possibly_constant_slots: SlotSet::new(),
        };
        for node in &plan.nodes {
            classes.add_node(&node.kind);
            node.filter.iter().for_each(|filter| classes.add_conditions(&filter.exprs));
            // HAVING may equate the results of aggregates, and does not refer to them by their slots.
            if matches!(node.kind, NodeKind::Aggregate(_)) && node.filter.is_some() {
                classes.possibly_constant_slots.extend(node.live_slots.iter().copied());
            }
            for step in &node.projection_program.steps {
                if let Step::Copy { from, to } = step {
                    classes.add_copy(*from, *to);
                }
            }
        }
        classes
    }

    fn add_node(&mut self, kind: &NodeKind) {
        match kind {
            NodeKind::SeqScan(node) => self.add_scan(&node.scan, &[], false),
            NodeKind::TidScan(node) => self.add_scan(&node.scan, &node.exprs, false),
            NodeKind::BitmapHeapScan(node) => self.add_scan(&node.scan, &node.recheck.exprs, false),
            NodeKind::IndexScan(node) => {
                self.add_scan(&node.scan, &node.recheck.exprs, node.index.predicate.is_some())
            }
            NodeKind::ValuesScan(node) => {
                self.uncomputed_slots.extend(node.columns.iter().map(|(_, slot)| *slot))
            }
            NodeKind::CteScan(node) => {
                self.uncomputed_slots.extend(node.columns.iter().map(|(_, slot)| *slot))
            }
            NodeKind::Aggregate(node) => {
                let keys = node.keys.iter().zip(&node.key_output_slots).map(|(key, out)| (key.slot, *out));
                keys.chain(node.dependent_columns.iter().copied())
                    .for_each(|(from, to)| self.add_copy(from, to));
            }
            NodeKind::NestedLoop(join) => {
                join.condition.iter().for_each(|own| self.add_conditions(&own.exprs))
            }
            NodeKind::HashJoin(join) => {
                self.add_conditions(&join.key_exprs);
                join.condition.iter().for_each(|own| self.add_conditions(&own.exprs));
            }
            NodeKind::MergeJoin(join) => {
                self.add_conditions(&join.key_exprs);
                join.condition.iter().for_each(|own| self.add_conditions(&own.exprs));
            }
            _ => {}
        }
    }

    /// Records the columns and conditions of a scan. Any column of a partial index scan is treated as possibly
    /// constant, because the plan omits the conditions that the index's predicate implies.
    fn add_scan(&mut self, scan: &ScanColumns, conditions: &[Expr], is_partial: bool) {
        for &(attno, slot) in &scan.columns {
            self.column_slots.insert((scan.rt_index, attno), slot);
            self.uncomputed_slots.insert(slot);
            self.possibly_constant_slots.extend(is_partial.then_some(slot));
        }
        self.add_conditions(conditions);
    }

    fn add_conditions(&mut self, conditions: &[Expr]) {
        for condition in conditions {
            if let Expr::Call(call) = condition
                && let (CallForm::Operator { symbol, .. }, [left, right]) = (&call.form, &call.args[..])
            {
                // An inequality can restrict a boolean to a single value.
                if matches!(&**symbol, "<" | "<=" | "<>" | ">=" | ">")
                    && left.ty().type_oid != redoubt_functions::types::BOOL
                {
                    continue;
                }
                if let Some((left, right)) = self.slot_of(left).zip(self.slot_of(right)) {
                    self.merge_classes(left, right);
                    continue;
                }
            }
            visit::visit(condition, 0, &mut |node, _| {
                self.possibly_constant_slots.extend(self.slot_of(node));
                true
            });
        }
    }

    fn slot_of(&self, expr: &Expr) -> Option<Slot> {
        match expr {
            Expr::Var(var) => self.column_slots.get(&(var.rt, var.attno)).copied(),
            // An integer cast to `oid` is a computed value.
            Expr::Relabel { arg, ty, .. }
                if conversion_function(arg.ty().type_oid, ty.type_oid).is_none() =>
            {
                self.slot_of(arg)
            }
            _ => None,
        }
    }

    fn add_copy(&mut self, from: Slot, to: Slot) {
        if from != to {
            self.uncomputed_slots.insert(to);
            self.merge_classes(from, to);
        }
    }

    fn merge_classes(&mut self, one: Slot, other: Slot) {
        let (one, other) = (self.find_root(one), self.find_root(other));
        self.parents[one.max(other).index()] = one.min(other);
    }

    fn find_root(&self, mut slot: Slot) -> Slot {
        while self.parents[slot.index()] != slot {
            slot = self.parents[slot.index()];
        }
        slot
    }

    /// Normalises a sort order, so that value slots known to be equal map to the same key. Keys that are repeated,
    /// computed, constant, or supplied by the `outer` row are omitted.
    fn significant_keys(&self, order: &[OrderKey], outer: &SlotSet) -> Vec<OrderKey> {
        let is_left_out = |slot: &Slot| {
            !self.uncomputed_slots.contains(*slot)
                || self.possibly_constant_slots.contains(*slot)
                || outer.contains(*slot)
        };
        let slots = (0..self.parents.len() as u32).map(Slot);
        let mut skipped: SlotSet = slots.filter(is_left_out).map(|slot| self.find_root(slot)).collect();
        let keys = order
            .iter()
            .map(|&(slot, descending, nulls_first)| (self.find_root(slot), descending, nulls_first));
        keys.filter(|key| skipped.insert(key.0)).collect()
    }
}
