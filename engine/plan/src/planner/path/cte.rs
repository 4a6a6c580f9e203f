//! Plans materialized WITH queries, and subqueries in FROM.

use super::demand::RequestedRowsAndOrder;
use crate::builder::{Builder, CorrelatedCte, CteState};
use crate::planner::inspect;
use crate::planner::level::{LevelPlanner, PlannedLevel};
use crate::planner::path;
use crate::planner::plan::sublink::outer_columns;
use crate::projection::{ProjectionKind, junk_targets};
use crate::slot::{Slot, SlotSet};
use crate::subplan::CtePlan;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;

impl Builder<'_> {
    /// Plans a subquery in FROM. `used` lists the output columns that the enclosing query reads (1-based; 0 for all).
    pub(crate) fn plan_subquery(
        &mut self,
        mut query: Query,
        used: &[i16],
        demand: &RequestedRowsAndOrder,
    ) -> PgResult<PlannedLevel> {
        drop_unused_targets(&mut query, used);
        self.plan_level_with_request(query, demand)
    }

    /// Returns the number of the CTE plan that a reference to a WITH query reads, and creates that plan if necessary.
    /// `inputs` are the expressions that this reference supplies for the query's outer columns. References can supply
    /// different expressions, because a rewrite may have replaced an outer column by a grouping key or by a column of
    /// the row being written. Rewrites do not change the WITH query's definition.
    pub(crate) fn cte_plan_for_inputs(&mut self, number: usize, inputs: Vec<Expr>) -> PgResult<usize> {
        if inputs.is_empty() || self.ctes[number].changes_data() {
            return self.plan_cte(number).map(|()| number);
        }
        if let Some(definition) = self.ctes[number].definition.take() {
            let original_positions = self.ranges_with_local_indexes(&definition.query);
            self.ctes[number].correlated_replan_info = Some(Box::new(CorrelatedCte {
                definition,
                original_rt_indexes: original_positions,
                plans_by_outer_exprs: Vec::new(),
            }));
        }
        let unused = self.ctes.len();
        let known =
            self.ctes[number].correlated_replan_info.as_mut().expect("its first reference has made it");
        if let Some((_, store)) = known.plans_by_outer_exprs.iter().find(|(over, _)| *over == inputs) {
            return Ok(*store);
        }
        let (mut cte, places) = (known.definition.clone(), known.original_rt_indexes.clone());
        let written = outer_columns(&cte.query);
        visit::rewrite_query(&mut cte.query, 0, &mut |node, _| {
            let Expr::Var(var) = *node else { return true };
            let is_same = |column: &Expr| matches!(column, Expr::Var(own) if (own.rt, own.attno) == (var.rt, var.attno));
            if let Some(at) = written.iter().position(is_same) {
                *node = inputs[at].clone();
            }
            false
        });
        let store = if known.plans_by_outer_exprs.is_empty() { number } else { unused };
        known.plans_by_outer_exprs.push((inputs, store));
        self.ctes.extend((store == unused).then(CteState::default));
        self.restore_range_positions(&places);
        self.plan_cte_variant(number, store, cte).map(|()| store)
    }

    /// Plans a WITH query, at its first use.
    fn plan_cte(&mut self, number: usize) -> PgResult<()> {
        let Some(cte) = self.ctes[number].definition.take() else { return Ok(()) };
        self.plan_cte_variant(number, number, cte)
    }

    /// Plans the WITH query with index `number`, and stores the result as the CTE plan with index `store`. All plans of
    /// one recursive query share its working table.
    fn plan_cte_variant(&mut self, number: usize, store: usize, cte: Cte) -> PgResult<()> {
        let query = *cte.query;
        let command = query.command;
        if command != CommandType::Select {
            return self.plan_modifying_cte(number, cte.name, query);
        }
        let planned = if cte.recursive && query.set_operation.is_some() {
            LevelPlanner::new(self, query, 0.0).plan_recursive_union(number)?
        } else {
            self.plan_level(query, 0.0)?
        };
        let path = path::cheapest_total(&planned.paths)
            .cloned()
            .ok_or_else(|| PgError::internal("failed to find a path for a WITH query"))?;
        let root = self.create_plan(&planned.level, &path)?;
        let columns = self.output_slots(root, &planned)?;
        let state = &mut self.ctes[store];
        (state.rows, state.width, state.total_cost) = (path.rows, path.width, path.total_cost);
        state.plan = Some(CtePlan { name: cte.name, root, columns, command, external_slots: SlotSet::new() });
        Ok(())
    }

    /// Plans the data-modifying WITH queries that nothing reads, because they must still run.
    pub(crate) fn plan_unread_modifying_ctes(&mut self) -> PgResult<()> {
        for number in 0..self.ctes.len() {
            if self.ctes[number].changes_data() {
                self.plan_cte(number)?;
            }
        }
        Ok(())
    }

    /// Returns the slots of a level's visible columns at its top node, and adds a projection for those that are not
    /// plain columns.
    pub(crate) fn output_slots(
        &mut self,
        root: crate::node::NodeId,
        planned: &PlannedLevel,
    ) -> PgResult<Vec<Slot>> {
        let mut slots = Vec::new();
        let mut outputs = Vec::new();
        for entry in planned.level.targets.iter().filter(|entry| !entry.junk) {
            match &entry.expr {
                Expr::Var(var) if planned.level.local_rt_indexes.contains(var.rt) => {
                    slots.push(self.column_slot(var.rt, var.attno));
                    // The value is already in its slot, so this entry only serves EXPLAIN.
                    outputs.extend(
                        self.column_slots.get(&(var.rt, var.attno)).map(|slot| (entry.expr.clone(), *slot)),
                    );
                }
                other => {
                    let slot = self.new_slot();
                    outputs.push((other.clone(), slot));
                    slots.push(slot);
                }
            }
        }
        self.add_output_projection(root, outputs)?;
        self.set_last_projection_metadata(root, ProjectionKind::Row, junk_targets(&planned.level.targets));
        Ok(slots)
    }
}

impl CteState {
    fn changes_data(&self) -> bool {
        let written = self.definition.as_ref().map(|cte| cte.query.command);
        written
            .or(self.plan.as_ref().map(|plan| plan.command))
            .is_some_and(|command| command != CommandType::Select)
    }
}

/// Replaces unreferenced targets by NULL (`remove_unused_subquery_outputs`).
pub(crate) fn drop_unused_targets(query: &mut Query, used: &[i16]) {
    if query.sort.is_empty() && query.set_operation.as_ref().is_some_and(is_union_all) {
        for entry in &mut query.rtable {
            if let RteKind::Subquery(leaf) = &mut entry.kind {
                drop_unused_targets(leaf, used);
            }
        }
    }
    if used.contains(&0) || query.set_operation.is_some() || query.distinct.is_some() {
        return;
    }
    let mut visible = 0;
    for at in 0..query.target_list.len() {
        if query.target_list[at].junk {
            continue;
        }
        visible += 1;
        let is_key = query.sort.iter().chain(&query.group_by).any(|key| key.target == at)
            || query
                .windows
                .iter()
                .any(|window| window.partition_by.iter().chain(&window.order_by).any(|key| key.target == at));
        let entry = &mut query.target_list[at];
        if used.contains(&visible)
            || is_key
            || inspect::returns_set(&entry.expr)
            || properties::is_volatile(&entry.expr)
        {
            continue;
        }
        if matches!(entry.expr, Expr::Const { .. }) {
            continue;
        }
        entry.expr = Expr::Const { value: Datum::Null, ty: entry.expr.ty() };
    }
}

pub(crate) fn is_union_all(operation: &SetOperation) -> bool {
    match operation {
        SetOperation::Leaf(_) => true,
        SetOperation::Node { op, all, left, right, .. } => {
            *op == SetOp::Union && *all && is_union_all(left) && is_union_all(right)
        }
    }
}
