//! The Append node, which returns the rows of each child in turn.

use crate::exec::Exec;
use crate::look_ahead::{add_initial_index_searches, ignore_prefetch_error, is_evaluation_order_independent};
use crate::node::{Node, PlanState};
use crate::table::TableOidAndTid;
use redoubt_access::IndexPrefetcher;
use redoubt_buffer::ReadAhead;
use redoubt_error::PgResult;
use redoubt_plan::node::MergeAppend;
use redoubt_plan::prune::Pruning;
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};

/// The children of an Append or MergeAppend. Pruned children cost nothing during a scan.
pub(super) struct AppendChildren {
    pub states: Vec<PlanState>,
    /// The indices of the children that the current scan reads.
    pub unpruned_indices: Vec<usize>,
    /// With run-time pruning, the slots (executor variables) whose values have changed in any rescan so far. The set is
    /// never cleared, because a pruned child is not restarted and may miss several rescans in a row.
    changed_slots: Option<SlotSet>,
    read_ahead: ReadAhead,
}

/// The children that each Append has kept at the start of the execution. They hold for every rescan, even if a
/// STABLE function would choose others by then. `None` before the start.
pub(crate) type InitialPruning = Option<Vec<(NodeId, Vec<usize>)>>;

impl<'a> Exec<'a> {
    /// Prunes by the values that no row changes. The statement then no longer uses the pruned partitions, even those of
    /// an Append that starts later or never.
    pub(crate) fn prune_initially(&mut self) -> PgResult<()> {
        let plan = self.plan;
        let mut all = Vec::new();
        for (node, entry) in (0..).map(NodeId).zip(&plan.nodes) {
            if let NodeKind::Append { pruning: Some(pruning), .. }
            | NodeKind::MergeAppend(MergeAppend { pruning: Some(pruning), .. }) = &entry.kind
                && !pruning.depends_on_rows()
            {
                let kept = self.unpruned_children(pruning)?;
                self.ctx.storage.session_interface.record_unpruned_children(plan, node, &kept);
                all.push((node, kept));
            }
        }
        self.initial_pruning = Some(all);
        Ok(())
    }

    fn initially_kept_children(&self, id: NodeId) -> Option<&Vec<usize>> {
        self.initial_pruning.as_ref()?.iter().find(|(node, _)| *node == id).map(|(_, kept)| kept)
    }

    /// Returns the indices of the children that survive pruning for the current slot values.
    pub(crate) fn unpruned_children(&mut self, pruning: &'a Pruning) -> PgResult<Vec<usize>> {
        let env = self.ctx.env;
        pruning.select_children(|operand| self.eval_value(operand).cloned(), env)
    }
}

impl AppendChildren {
    pub(super) fn new(states: Vec<PlanState>) -> Self {
        AppendChildren {
            unpruned_indices: (0..states.len()).collect(),
            states,
            changed_slots: None,
            read_ahead: ReadAhead::default(),
        }
    }

    /// Applies run-time pruning and rescans the remaining children. Called before a scan's first row.
    pub(super) fn prune<'a>(
        &mut self,
        x: &mut Exec<'a>,
        id: NodeId,
        pruning: Option<&'a Pruning>,
    ) -> PgResult<()> {
        let Some(pruning) = pruning else { return Ok(()) };
        if let Some(kept) = x.initially_kept_children(id) {
            self.unpruned_indices.clone_from(kept);
        } else {
            self.unpruned_indices = x.unpruned_children(pruning)?;
            if !pruning.depends_on_rows() {
                x.ctx.storage.session_interface.record_unpruned_children(x.plan, id, &self.unpruned_indices);
            }
        }
        let changed = self.changed_slots.get_or_insert_default();
        self.unpruned_indices.iter().try_for_each(|&at| self.states[at].rescan(x, changed))
    }

    /// Prefetches the first pages of the unpruned children from index `first` on. None of them may have started yet.
    pub(super) fn prefetch_children(&mut self, x: &mut Exec<'_>, first: usize) -> PgResult<()> {
        let window = self.read_ahead.next_prefetch_count(x.ctx.storage.engine.pool());
        if window > 0 && is_evaluation_order_independent(x)? {
            let mut lookups = IndexPrefetcher::default();
            for &at in self.unpruned_indices.iter().skip(first).take(window) {
                ignore_prefetch_error(add_initial_index_searches(x, self.states[at].id(), &mut lookups))?;
            }
            lookups.start_prefetch();
        }
        Ok(())
    }

    /// Resets the children for another run; see [`Node::reset`]. Refuses and returns false if there are many children,
    /// since keeping them would retain too much memory.
    pub(super) fn reset(&mut self, plan: &Plan) -> bool {
        const MAX_REUSED_CHILDREN: usize = 8;
        if self.states.len() > MAX_REUSED_CHILDREN {
            return false;
        }
        self.states.iter_mut().for_each(|state| state.reset(plan));
        *self = AppendChildren::new(std::mem::take(&mut self.states));
        true
    }

    pub(super) fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.read_ahead = ReadAhead::default();
        self.changed_slots.iter_mut().for_each(|all| all.union_with(changed));
        // This is needed with pruning too, so that an unfinished scan releases its page.
        self.unpruned_indices.iter().try_for_each(|&at| self.states[at].rescan(x, changed))
    }
}

pub(crate) struct AppendState {
    id: NodeId,
    children: AppendChildren,
    /// The index of the current child among those that were not pruned. `None` before the first row.
    current_child: Option<usize>,
}

impl AppendState {
    pub(crate) fn new(id: NodeId, children: Vec<PlanState>) -> Self {
        AppendState { id, children: AppendChildren::new(children), current_child: None }
    }
}

impl Node for AppendState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if self.current_child.is_none() {
            let (NodeKind::Append { pruning, .. } | NodeKind::MergeAppend(MergeAppend { pruning, .. })) =
                &x.plan.nodes[self.id.index()].kind
            else {
                unreachable!()
            };
            self.children.prune(x, self.id, pruning.as_deref())?;
        }
        let current = self.current_child.get_or_insert(0);
        while let Some(&at) = self.children.unpruned_indices.get(*current) {
            if self.children.states[at].next(x)? {
                return Ok(true);
            }
            *current += 1;
            self.children.prefetch_children(x, *current)?;
        }
        Ok(false)
    }

    fn scanned_row(&self) -> Option<TableOidAndTid> {
        self.children.states[*self.children.unpruned_indices.get(self.current_child?)?].scanned_row()
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        self.current_child = None;
        self.children.reset(plan)
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.current_child = None;
        self.children.rescan(x, changed)
    }
}
