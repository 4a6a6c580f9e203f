//! Creates the init plans for `min` and `max`, and the Result node that returns their values.

use crate::builder::Builder;
use crate::node::{Estimate, NodeId, NodeKind};
use crate::planner::level::Level;
use crate::planner::path::{AggregateSpec, Path};
use crate::program::{Program, Step};
use crate::range::RangeKind;
use crate::slot::SlotSet;
use crate::subplan::{SubPlan, SubPlanId, SubPlanKind};
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use std::rc::Rc;

impl Builder<'_> {
    pub(super) fn create_min_max_aggregate(
        &mut self,
        level: &Level,
        firsts: &[Rc<Path>],
        spec: &AggregateSpec,
    ) -> PgResult<NodeId> {
        let (mut steps, mut shown) = (Vec::new(), Vec::new());
        for (attno, (first, call)) in (1..).zip(firsts.iter().zip(&spec.calls)) {
            let id = self.create_first_value_subplan(level, first, &call.args[0])?;
            steps.push(Step::SubPlan { id, out: self.column_slot(spec.output_rt_index, attno) });
            let range = self.add_computed_range(call.args.clone());
            self.ranges[range].kind = RangeKind::SubPlan(id);
            shown.push(self.computed_var(range, 0));
        }
        self.ranges[spec.output_rt_index].kind = RangeKind::Computed(shown);
        let values = self.add_node(NodeKind::Result { child: None, one_time_filter: None });
        self.node_mut(values).projection_program = Program { steps: steps.into() };
        let Some(having) = self.compile_filter(&spec.having)? else { return Ok(values) };
        // HAVING needs a second node, because a node tests its filter before its projection.
        let total_cost: f64 = firsts.iter().map(|first| first.total_cost).sum();
        self.node_mut(values).estimate =
            Estimate { startup_cost: total_cost, total_cost, rows: 1.0, width: firsts[0].width };
        let filtered = self.add_node(NodeKind::Result { child: Some(values), one_time_filter: None });
        self.node_mut(filtered).filter = Some(having);
        Ok(filtered)
    }

    /// Creates the init plan that returns a value from a path's only row. It runs again when an outer column that it
    /// reads changes.
    fn create_first_value_subplan(
        &mut self,
        level: &Level,
        first: &Path,
        value: &Expr,
    ) -> PgResult<SubPlanId> {
        let (root, slot) = (self.create_plan(level, first)?, self.new_slot());
        self.add_output_projection(root, vec![(value.clone(), slot)])?;
        let evaluation_id = self.new_evaluation_id();
        self.subplans.push(SubPlan {
            evaluation_id,
            root,
            kind: SubPlanKind::Scalar,
            external_slots: SlotSet::new(),
            is_init_plan: true,
            caches_result: false,
            caches_to_reset: Default::default(),
            is_result_cacheable: false,
            assigned_column_count: 0,
            outer_columns: Vec::new(),
            columns: vec![slot],
            tests: Vec::new(),
        });
        Ok(SubPlanId(self.subplans.len() as u32 - 1))
    }
}
