//! Positions and numbers subplans and WITH queries.
//!
//! They are numbered in the order in which PostgreSQL plans them. WITH queries come first, then the subplans of each
//! query level in the order written. A nested subplan comes before the one that contains it. A value that is passed
//! between two of them uses up a parameter number, even if EXPLAIN shows the value by name.

use super::{AttachedPlan, ExplainLayout, PlanLineKind, SubPlanLabel, referenced_subplan};
use crate::node::NodeKind;
use crate::subplan::SubPlanId;
use redoubt_analyze::query::Expr;
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use std::collections::{HashMap, HashSet};

#[derive(Default)]
struct SubPlanNumbering {
    /// The subplans shown so far. A subplan that several nodes call is shown only under the first of them.
    shown_subplans: HashSet<SubPlanId>,
    next_param_number: usize,
}

impl ExplainLayout<'_> {
    /// Adds all subplans and WITH queries to the EXPLAIN layout, after the lines of the main statement.
    pub(super) fn add_ctes_and_subplans(&mut self) -> PgResult<()> {
        let (plan, mut progress) = (self.plan, SubPlanNumbering::default());
        for (at, cte) in plan.ctes.iter().enumerate() {
            let Some(cte) = cte else { continue };
            let kind = &plan.nodes[cte.root.index()].kind;
            let top = self.add_root(cte.root, false)?;
            self.attach_subplan(0, AttachedPlan::Cte(at), top);
            // The working table, the row recheck and the stored result each take a parameter number.
            progress.next_param_number += usize::from(matches!(kind, NodeKind::RecursiveUnion(_)));
            self.add_subplans(top, &[], &mut progress)?;
            progress.next_param_number += 1 + usize::from(matches!(kind, NodeKind::ModifyTable(_)));
            self.subplan_roots.push(top);
        }
        self.add_subplans(0, &[], &mut progress)
    }

    /// Adds the subplans that are called from the EXPLAIN lines under `root`. `passed` lists the outer columns that
    /// those lines receive from their caller.
    fn add_subplans(
        &mut self,
        root: usize,
        passed: &[Expr],
        progress: &mut SubPlanNumbering,
    ) -> PgResult<()> {
        let (plan, mut calls) = (self.plan, self.subplan_calls(root));
        let mut levels: HashMap<SubPlanId, usize> = HashMap::new();
        for &(id, at) in &calls {
            let level = levels.entry(id).or_insert(at);
            *level = self.top_line_of_common_query_level(*level, at);
        }
        calls.retain(|(id, _)| progress.shown_subplans.insert(*id));
        calls.sort_by_key(|(id, _)| (levels[id], plan.subplans[id.index()].evaluation_id));
        for (id, at) in calls {
            let subplan = &plan.subplans[id.index()];
            let from_caller = subplan.outer_columns.iter().filter(|column| !passed.contains(column)).count();
            let is_init_plan = subplan.is_init_plan || subplan.caches_result && from_caller == 0;
            let top = self.add_root(subplan.root, subplan.assigned_column_count > 0)?;
            match is_init_plan {
                true => self.attach_subplan(levels[&id], AttachedPlan::InitPlan(id), top),
                false => self.attach_subplan(at, AttachedPlan::SubPlan(id), top),
            }
            progress.next_param_number += from_caller;
            self.add_subplans(top, &subplan.outer_columns, progress)?;
            self.subplan_roots.push(top);
            let first = progress.next_param_number;
            progress.next_param_number +=
                (subplan.assigned_column_count + subplan.tests.len()).max(usize::from(is_init_plan));
            self.subplan_labels[id.index()] = SubPlanLabel {
                number: self.subplan_roots.len(),
                is_init_plan,
                params: first..progress.next_param_number,
            };
        }
        Ok(())
    }

    /// Returns the subplans called from the EXPLAIN lines under `root`, each with the line that calls it. Calls in
    /// output rows come first, because EXPLAIN may show a value at a line other than that of the node that computes the
    /// value.
    fn subplan_calls(&self, root: usize) -> Vec<(SubPlanId, usize)> {
        let (lines, mut calls) = (root..self.lines[root].subtree_end, Vec::new());
        for at in lines.clone().filter(|at| self.line_computes_own_output(*at)) {
            for expr in &self.lines[at].output_row {
                visit::visit(expr, 0, &mut |node, _| {
                    calls.extend(referenced_subplan(self.plan, node).map(|id| (id, at)));
                    !matches!(node, Expr::SubLink(_))
                });
            }
        }
        for at in lines.filter(|at| self.lines[*at].role == PlanLineKind::Node) {
            calls.extend(self.plan.nodes[self.lines[at].node.index()].subplans.iter().map(|id| (*id, at)));
        }
        calls
    }

    fn attach_subplan(&mut self, line: usize, attached: AttachedPlan, root: usize) {
        self.lines[root].parent_line_index = Some(line);
        self.lines[line].attached_subplans.push((attached, root));
    }
}
