//! The NestedLoop node.

use crate::exec::Exec;
use crate::look_ahead::{LookAheadInput, add_initial_index_searches, is_evaluation_order_independent};
use crate::node::{Node, PlanState};
use redoubt_access::IndexPrefetcher;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::join::JoinType;
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};

pub(crate) struct NestedLoopState {
    id: NodeId,
    outer: LookAheadInput,
    inner: PlanState,
    /// Whether the outer slots contain a row whose inner rows are being read.
    has_outer_row: bool,
    outer_has_match: bool,
    /// Whether the inner input has been read before, and so must be rescanned.
    has_scanned_inner: bool,
    /// The outer slots that have changed since the inner input was last started.
    changed_slots: SlotSet,
}

impl NestedLoopState {
    pub(crate) fn new(id: NodeId, outer: PlanState, inner: PlanState) -> Self {
        NestedLoopState {
            id,
            outer: LookAheadInput::new(outer, id, add_inner_lookups),
            inner,
            has_outer_row: false,
            outer_has_match: false,
            has_scanned_inner: false,
            changed_slots: SlotSet::new(),
        }
    }
}

fn add_inner_lookups(x: &mut Exec<'_>, id: NodeId, lookups: &mut IndexPrefetcher) -> PgResult<()> {
    let NodeKind::NestedLoop(node) = &x.plan.nodes[id.index()].kind else { unreachable!() };
    add_initial_index_searches(x, node.inner, lookups)
}

/// Whether an empty inner input will stay empty, and skipping the remaining outer rows has no observable effect.
fn can_stop_on_empty_inner(x: &Exec<'_>, inner: NodeId) -> PgResult<bool> {
    Ok(matches!(x.plan.nodes[inner.index()].kind, NodeKind::Material(_))
        && x.plan.read_only
        && is_evaluation_order_independent(x)?)
}

impl Node for NestedLoopState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::NestedLoop(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        loop {
            let is_first = !self.has_outer_row;
            if is_first {
                if !self.outer.next(x)? {
                    return Ok(false);
                }
                (self.has_outer_row, self.outer_has_match) = (true, false);
                x.reset_dependent_caches(&x.plan.nodes[self.id.index()].caches_to_reset)?;
                if self.has_scanned_inner && self.changed_slots.is_empty() {
                    self.inner.rescan(x, &node.params)?;
                } else if self.has_scanned_inner {
                    self.changed_slots.union_with(&node.params);
                    self.inner.rescan(x, &self.changed_slots)?;
                    self.changed_slots = SlotSet::new();
                }
                self.has_scanned_inner = true;
            }
            if !self.inner.next(x)? {
                self.has_outer_row = false;
                if !self.outer_has_match && matches!(node.join_type, JoinType::Left | JoinType::Anti) {
                    null_extend(x, self.inner.id());
                    return Ok(true);
                }
                if is_first && node.params.is_empty() && can_stop_on_empty_inner(x, node.inner)? {
                    return Ok(false);
                }
                continue;
            }
            if let Some(condition) = &node.condition
                && !x.run(&condition.program)?
            {
                x.update_stats(self.id, |stats| stats.removed_by_join_filter += 1);
                continue;
            }
            self.outer_has_match = true;
            if node.join_type == JoinType::Anti {
                self.has_outer_row = false;
                continue;
            }
            if node.stops_at_first_match || node.join_type == JoinType::Semi {
                self.has_outer_row = false;
            }
            return Ok(true);
        }
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        (self.has_outer_row, self.outer_has_match, self.has_scanned_inner, self.changed_slots) =
            Default::default();
        self.outer.reset(plan);
        self.inner.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.has_outer_row = false;
        self.changed_slots.union_with(changed);
        self.outer.rescan(x, changed)
    }
}

/// Sets all of a node's output columns to NULL, because its side of an outer join has no match.
pub(crate) fn null_extend(x: &mut Exec<'_>, id: NodeId) {
    for slot in &x.plan.nodes[id.index()].live_slots {
        x.frame[slot.index()].set(Datum::Null);
    }
}
