//! The plan verifier (`redoubt.verify_plans`). It checks that every node of a finished plan gets the columns, row marks
//! and order that it needs.
//!
//! A slot that nothing supplies still holds NULL or an earlier row's value, so such a plan would run without an error.

mod order;
#[cfg(test)]
mod tests;

use super::{LivenessPass, SlotEffects, children};
use crate::modify::Recheck;
use crate::node::{NodeId, NodeKind, Plan};
use crate::slot::{Slot, SlotSet};
use redoubt_analyze::query::Expr;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;

/// The slots that a node reads and writes, separately for producing a row and for filtering and projecting it.
pub(super) struct Phases {
    /// The slots that the node reads and writes to produce a row from the rows of its inputs.
    pub producing: SlotEffects,
    /// The slots that the node's filter and projection read and write.
    pub finishing: SlotEffects,
}

struct Verifier<'p> {
    plan: &'p Plan,
    phases: Vec<Phases>,
    subtrees: &'p [Option<SlotEffects>],
    /// The slots whose values depend on a row.
    variable: SlotSet,
}

impl LivenessPass<'_> {
    pub(super) fn verify(&mut self) -> PgResult<()> {
        let phases = Vec::from_iter((0..self.plan.nodes.len()).map(|at| self.phases(at)));
        let plan = &*self.plan;
        let mut variable = SlotSet::new();
        // The columns of empty relations are never written, and keep their initial NULL.
        if !plan.nodes.iter().any(|node| is_empty(&node.kind)) {
            variable.extend(
                plan.column_slots.values().copied().filter(|slot| plan.frame[slot.index()].is_null()),
            );
        }
        self.effects.iter().flatten().for_each(|effect| variable.union_with(&effect.writes));
        variable.subtract(self.fixed);
        let verifier = Verifier { plan, phases, subtrees: &self.subtree, variable };
        let visible = Vec::from_iter((0..plan.columns.len()).map(|at| plan.first_column.plus(at)));
        verifier.query(plan.root, &SlotSet::new(), &visible)?;
        // The slots that subplans read from outside are checked at the nodes that call them.
        for subplan in &plan.subplans {
            verifier.query(subplan.root, &subplan.external, &subplan.columns)?;
        }
        for cte in plan.ctes.iter().flatten() {
            verifier.query(cte.root, &cte.external, &cte.columns)?;
        }
        order::verify(plan)
    }

    pub(super) fn phases(&mut self, at: usize) -> Phases {
        let (mut producing, mut finishing) = Default::default();
        let node = &mut self.plan.nodes[at];
        let (filter, project) = (node.filter.clone(), node.project.clone());
        let kind = std::mem::replace(&mut node.kind, NodeKind::BitmapAnd(Vec::new()));
        if let NodeKind::HashJoin(join) = &kind {
            join.keys.iter().for_each(|key| self.value(&key.inner, &mut producing));
        }
        self.kind_effect(&kind, &mut producing);
        self.plan.nodes[at].kind = kind;
        self.filter(&filter, &mut finishing);
        self.program(&project, &mut finishing);
        Phases { producing, finishing }
    }
}

impl Verifier<'_> {
    fn query(&self, root: NodeId, outer: &SlotSet, columns: &[Slot]) -> PgResult<()> {
        self.require(root, columns.iter().copied(), &self.supplied_slots(root, outer)?)
    }

    /// Returns the slots that hold valid values once a node has returned a row, given the slots supplied from outside.
    fn supplied_slots(&self, id: NodeId, outer: &SlotSet) -> PgResult<SlotSet> {
        let (node, Phases { producing, finishing }) =
            (&self.plan.nodes[id.index()], &self.phases[id.index()]);
        let mut slots = self.inputs(id, outer)?;
        slots.union_with(&producing.writes);
        self.require(id, producing.reads.iter(), &slots)?;
        match &node.kind {
            NodeKind::Aggregate(aggregation) => {
                slots = outer.clone();
                slots.union_with(&producing.writes);
                slots.extend(aggregation.key_outs.iter().copied());
                slots.extend(aggregation.carried.iter().map(|(_, to)| *to));
            }
            NodeKind::LockRows(locking) => self.check_row_marks(locking.child, &locking.recheck)?,
            NodeKind::ModifyTable(change)
                if change.ctid.is_some() && change.write_info.relation.kind != 'v' =>
            {
                self.check_row_marks(change.child, &change.recheck)?;
            }
            _ => {}
        }
        slots.union_with(&finishing.writes);
        self.require(id, finishing.reads.iter(), &slots)?;
        Ok(slots)
    }

    /// Returns the slots that a node's inputs supply to it.
    fn inputs(&self, id: NodeId, outer: &SlotSet) -> PgResult<SlotSet> {
        let kind = &self.plan.nodes[id.index()].kind;
        match kind {
            _ if is_empty(kind) => Ok(self.variable.clone()),
            NodeKind::NestedLoop(join) => {
                self.supplied_slots(join.inner, &self.supplied_slots(join.outer, outer)?)
            }
            // A bounded sort reads the volatile count that its Limit has computed.
            NodeKind::Limit(limit) => {
                let mut outer = outer.clone();
                outer.union_with(&self.phases[id.index()].producing.writes);
                let mut all = self.slots_after_buffering(limit.child, &outer)?;
                all.union_with(&outer);
                Ok(all)
            }
            NodeKind::Append { .. } | NodeKind::MergeAppend(_) | NodeKind::RecursiveUnion(_) => {
                let (mut outer, mut common, mut keys) =
                    (outer.clone(), self.variable.clone(), SlotSet::new());
                outer.union_with(&self.phases[id.index()].producing.writes);
                for (at, child) in children(kind).into_iter().enumerate() {
                    let own = self.supplied_slots(child, &outer)?;
                    if let NodeKind::MergeAppend(merge) = kind {
                        self.require(id, merge.slots[at].iter().copied(), &own)?;
                        keys.extend(merge.slots[at].iter().copied());
                    }
                    common.intersect_with(&own);
                }
                common.union_with(&keys);
                Ok(common)
            }
            _ => {
                let mut all = outer.clone();
                for child in children(kind) {
                    all.union_with(&self.slots_after_buffering(child, outer)?);
                }
                Ok(all)
            }
        }
    }

    /// Returns the slots of a node's row that remain valid after the row is buffered.
    fn slots_after_buffering(&self, id: NodeId, outer: &SlotSet) -> PgResult<SlotSet> {
        let mut slots = self.supplied_slots(id, outer)?;
        let mut dropped = self.subtrees[id.index()].as_ref().expect("computed").writes.clone();
        dropped.subtract(&self.plan.nodes[id.index()].live.iter().copied().collect());
        slots.subtract(&dropped);
        Ok(slots)
    }

    /// Checks that a recheck reaches only scans with a row mark, and only through nodes that process each row
    /// independently.
    fn check_row_marks(&self, id: NodeId, recheck: &Recheck) -> PgResult<()> {
        let kind = &self.plan.nodes[id.index()].kind;
        match kind {
            _ if recheck.marked_range(self.plan, id).is_some() => Ok(()),
            NodeKind::SubqueryScan { child, .. } => self.check_row_marks(*child, recheck),
            _ if kind.scanned_range().is_some() => Err(invalid(id, "has no row mark")),
            NodeKind::Aggregate(aggregation) if aggregation.calls.is_empty() => {
                self.check_row_marks(aggregation.child, recheck)
            }
            NodeKind::Aggregate(_)
            | NodeKind::Window(_)
            | NodeKind::Limit(_)
            | NodeKind::SetOp(_)
            | NodeKind::LockRows(_) => Err(invalid(id, "cannot be rechecked")),
            _ => children(kind).into_iter().try_for_each(|child| self.check_row_marks(child, recheck)),
        }
    }

    fn require(
        &self,
        id: NodeId,
        mut needed: impl Iterator<Item = Slot>,
        supplied: &SlotSet,
    ) -> PgResult<()> {
        let Some(slot) = needed.find(|slot| self.variable.contains(*slot) && !supplied.contains(*slot))
        else {
            return Ok(());
        };
        let columns = self.plan.column_slots.iter().filter(|(_, own)| **own == slot);
        let name = match columns.map(|(column, _)| column).min() {
            Some((range, attno)) => format!("column {attno} of \"{}\"", self.plan.ranges[*range].alias),
            None => format!("{slot:?}"),
        };
        Err(invalid(id, &format!("is not supplied with {name}")))
    }
}

/// Whether a node replaces relations that are known to have no rows.
fn is_empty(kind: &NodeKind) -> bool {
    let is_false = |expr: &Expr| matches!(expr, Expr::Const { value: Datum::Bool(false), .. });
    matches!(kind, NodeKind::Result { child: None, one_time_filter: Some(once) } if once.exprs.iter().any(is_false))
}

fn invalid(node: NodeId, fault: &str) -> PgError {
    PgError::internal(format!("invalid plan: node {} {fault}", node.0))
}
