//! The plan verifier (`redoubt.verify_plans`). It checks that every node of a finished plan gets the columns, row marks
//! and order that it needs.
//!
//! Without this check, a faulty plan would run without an error, because a slot that nothing supplies still holds NULL
//! or an earlier row's value.

mod order;
#[cfg(test)]
mod tests;

use super::{LivenessPass, SlotEffects, children};
use crate::modify::RowRecheckPlan;
use crate::node::{NodeId, NodeKind, Plan};
use crate::slot::{Slot, SlotSet};
use redoubt_analyze::query::Expr;
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;

/// The value slots that a plan node reads and writes. They are listed separately for two phases: producing a row, and
/// filtering and projecting it.
pub(super) struct SlotEffectsByPhase {
    /// The slots that the node reads and writes to produce a row from the rows of its inputs.
    pub row_production: SlotEffects,
    /// The slots (variables of the compiled plan) that the node's filter and projection read and write.
    pub filter_and_projection: SlotEffects,
}

struct Verifier<'p> {
    plan: &'p Plan,
    phases: Vec<SlotEffectsByPhase>,
    subtree_effects: &'p [Option<SlotEffects>],
    /// The plan's value slots whose contents depend on the current row.
    row_dependent_slots: SlotSet,
}

impl LivenessPass<'_> {
    pub(super) fn verify(&mut self) -> PgResult<()> {
        let phases = Vec::from_iter((0..self.plan.nodes.len()).map(|at| self.phase_effects(at)));
        let plan = &*self.plan;
        let mut row_dependent_slots = SlotSet::new();
        // The columns of empty relations are never written, and keep their initial NULL.
        if !plan.nodes.iter().any(|node| is_constant_false_result(&node.kind)) {
            row_dependent_slots.extend(
                plan.column_slots
                    .values()
                    .copied()
                    .filter(|slot| plan.initial_frame_values[slot.index()].is_null()),
            );
        }
        self.node_effects.iter().flatten().for_each(|effect| row_dependent_slots.union_with(&effect.writes));
        row_dependent_slots.subtract(self.read_only_slots);
        let verifier = Verifier { plan, phases, subtree_effects: &self.subtree_effects, row_dependent_slots };
        let visible = Vec::from_iter((0..plan.columns.len()).map(|at| plan.first_column_slot.plus(at)));
        verifier.check_query_output(plan.root, &SlotSet::new(), &visible)?;
        // The slots that subplans read from outside are checked at the nodes that call them.
        for subplan in &plan.subplans {
            verifier.check_query_output(subplan.root, &subplan.external_slots, &subplan.columns)?;
        }
        for cte in plan.ctes.iter().flatten() {
            verifier.check_query_output(cte.root, &cte.external_slots, &cte.columns)?;
        }
        order::verify_sort_orders(plan)
    }

    pub(super) fn phase_effects(&mut self, at: usize) -> SlotEffectsByPhase {
        let (mut row_production, mut filter_and_projection) = Default::default();
        let node = &mut self.plan.nodes[at];
        let (filter, project) = (node.filter.clone(), node.projection_program.clone());
        let kind = std::mem::replace(&mut node.kind, NodeKind::BitmapAnd(Vec::new()));
        if let NodeKind::HashJoin(join) = &kind {
            join.keys.iter().for_each(|key| self.add_value_effects(&key.inner, &mut row_production));
        }
        self.add_node_kind_effects(&kind, &mut row_production);
        self.plan.nodes[at].kind = kind;
        self.add_filter_effects(&filter, &mut filter_and_projection);
        self.add_program_effects(&project, &mut filter_and_projection);
        SlotEffectsByPhase { row_production, filter_and_projection }
    }
}

impl Verifier<'_> {
    fn check_query_output(&self, root: NodeId, outer: &SlotSet, columns: &[Slot]) -> PgResult<()> {
        self.check_slots_supplied(root, columns.iter().copied(), &self.slots_valid_after_row(root, outer)?)
    }

    /// Returns the value slots that are valid once a plan node has returned a row. `outer` lists the slots that are
    /// filled outside the node's subtree.
    fn slots_valid_after_row(&self, id: NodeId, outer: &SlotSet) -> PgResult<SlotSet> {
        let (node, SlotEffectsByPhase { row_production, filter_and_projection }) =
            (&self.plan.nodes[id.index()], &self.phases[id.index()]);
        let mut slots = self.input_slots(id, outer)?;
        slots.union_with(&row_production.writes);
        self.check_slots_supplied(id, row_production.reads.iter(), &slots)?;
        match &node.kind {
            NodeKind::Aggregate(aggregation) => {
                slots = outer.clone();
                slots.union_with(&row_production.writes);
                slots.extend(aggregation.key_output_slots.iter().copied());
                slots.extend(aggregation.dependent_columns.iter().map(|(_, to)| *to));
            }
            NodeKind::LockRows(locking) => self.check_row_marks(locking.child, &locking.recheck)?,
            NodeKind::ModifyTable(change)
                if change.ctid.is_some() && change.write_info.relation.kind != RelKind::View =>
            {
                self.check_row_marks(change.child, &change.recheck)?;
            }
            _ => {}
        }
        slots.union_with(&filter_and_projection.writes);
        self.check_slots_supplied(id, filter_and_projection.reads.iter(), &slots)?;
        Ok(slots)
    }

    /// Returns the slots that a node's inputs supply to it.
    fn input_slots(&self, id: NodeId, outer: &SlotSet) -> PgResult<SlotSet> {
        let kind = &self.plan.nodes[id.index()].kind;
        match kind {
            _ if is_constant_false_result(kind) => Ok(self.row_dependent_slots.clone()),
            NodeKind::NestedLoop(join) => {
                self.slots_valid_after_row(join.inner, &self.slots_valid_after_row(join.outer, outer)?)
            }
            // A bounded sort reads the volatile count that its Limit has computed.
            NodeKind::Limit(limit) => {
                let mut outer = outer.clone();
                outer.union_with(&self.phases[id.index()].row_production.writes);
                let mut all = self.slots_valid_after_buffering(limit.child, &outer)?;
                all.union_with(&outer);
                Ok(all)
            }
            NodeKind::Append { .. } | NodeKind::MergeAppend(_) | NodeKind::RecursiveUnion(_) => {
                let (mut outer, mut common, mut keys) =
                    (outer.clone(), self.row_dependent_slots.clone(), SlotSet::new());
                outer.union_with(&self.phases[id.index()].row_production.writes);
                for (at, child) in children(kind).into_iter().enumerate() {
                    let own = self.slots_valid_after_row(child, &outer)?;
                    if let NodeKind::MergeAppend(merge) = kind {
                        self.check_slots_supplied(id, merge.key_slots[at].iter().copied(), &own)?;
                        keys.extend(merge.key_slots[at].iter().copied());
                    }
                    common.intersect_with(&own);
                }
                common.union_with(&keys);
                Ok(common)
            }
            _ => {
                let mut all = outer.clone();
                for child in children(kind) {
                    all.union_with(&self.slots_valid_after_buffering(child, outer)?);
                }
                Ok(all)
            }
        }
    }

    /// Returns the slots (variables of the compiled plan) that still hold a node's output values after its row has been
    /// buffered.
    fn slots_valid_after_buffering(&self, id: NodeId, outer: &SlotSet) -> PgResult<SlotSet> {
        let mut slots = self.slots_valid_after_row(id, outer)?;
        let mut dropped = self.subtree_effects[id.index()].as_ref().expect("computed").writes.clone();
        dropped.subtract(&self.plan.nodes[id.index()].live_slots.iter().copied().collect());
        slots.subtract(&dropped);
        Ok(slots)
    }

    /// Checks the part of a plan that runs again to recheck a row after a concurrent update. Each of its scans must
    /// have a row mark, and each node above those scans must process rows independently of each other.
    fn check_row_marks(&self, id: NodeId, recheck: &RowRecheckPlan) -> PgResult<()> {
        let kind = &self.plan.nodes[id.index()].kind;
        match kind {
            _ if recheck.scanned_rte_with_row_mark(self.plan, id).is_some() => Ok(()),
            NodeKind::SubqueryScan { child, .. } => self.check_row_marks(*child, recheck),
            _ if kind.scanned_rt_index().is_some() => Err(invalid_plan_error(id, "has no row mark")),
            NodeKind::Aggregate(aggregation) if aggregation.calls.is_empty() => {
                self.check_row_marks(aggregation.child, recheck)
            }
            NodeKind::Aggregate(_)
            | NodeKind::Window(_)
            | NodeKind::Limit(_)
            | NodeKind::SetOp(_)
            | NodeKind::LockRows(_) => Err(invalid_plan_error(id, "cannot be rechecked")),
            _ => children(kind).into_iter().try_for_each(|child| self.check_row_marks(child, recheck)),
        }
    }

    fn check_slots_supplied(
        &self,
        id: NodeId,
        mut needed: impl Iterator<Item = Slot>,
        supplied: &SlotSet,
    ) -> PgResult<()> {
        let Some(slot) =
            needed.find(|slot| self.row_dependent_slots.contains(*slot) && !supplied.contains(*slot))
        else {
            return Ok(());
        };
        let columns = self.plan.column_slots.iter().filter(|(_, own)| **own == slot);
        let name = match columns.map(|(column, _)| column).min() {
            Some((range, attno)) => format!("column {attno} of \"{}\"", self.plan.ranges[*range].alias),
            None => format!("{slot:?}"),
        };
        Err(invalid_plan_error(id, &format!("is not supplied with {name}")))
    }
}

/// Whether a node is a Result with a constant-false filter, which stands in for relations that are known to have no
/// rows.
fn is_constant_false_result(kind: &NodeKind) -> bool {
    let is_false = |expr: &Expr| matches!(expr, Expr::Const { value: Datum::Bool(false), .. });
    matches!(kind, NodeKind::Result { child: None, one_time_filter: Some(once) } if once.exprs.iter().any(is_false))
}

fn invalid_plan_error(node: NodeId, fault: &str) -> PgError {
    PgError::internal(format!("invalid plan: node {} {fault}", node.0))
}
