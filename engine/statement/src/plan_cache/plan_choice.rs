//! Chooses between a statement's generic plan and a custom plan for its parameter values.
//!
//! A generic plan's estimated cost is unreliable: a range between parameters is assumed to select a fixed fraction of
//! the table, however large the table is. So an expensive generic plan is used only provisionally, and is checked
//! against trial custom plans.

use super::CachedPlan;
use crate::run::PlannedStatement;
use redoubt_plan::{NodeKind, Plan, PlanNode};
use std::mem::discriminant;

/// The maximum number of partitions that a statement may read and still use a generic plan.
pub(super) const MAX_GENERIC_PLAN_PARTITIONS: usize = 8;
/// The number of custom plans built before the generic plan is compared with them, as in PostgreSQL.
pub const INITIAL_CUSTOM_PLAN_COUNT: u64 = 5;
/// The number of executions after which a custom plan is built as a trial, because the parameter values may have
/// changed. If the trial plan is better than the generic plan, this many further executions also get custom plans.
const CUSTOM_PLAN_TRIAL_INTERVAL: u64 = 64;
/// The assumed planning cost per range table entry.
const PLANNING_COST_PER_TABLE: f64 = 5.0;
/// Planning cost is negligible if it is less than this fraction of a statement's cost.
const NEGLIGIBLE_PLANNING_FRACTION: f64 = 0.01;

/// Statistics about the custom plans built in place of a generic plan.
#[derive(Clone, Copy)]
pub(super) struct CustomPlanStats {
    plan_count: u64,
    /// The total cost of the custom plans, including planning cost.
    total_cost: f64,
    /// The number of upcoming executions that get a custom plan as a trial, even if none of those plans turns out
    /// better than the generic plan.
    custom_trials_left: u64,
    executions_since_custom_trial: u64,
}

impl Default for CustomPlanStats {
    fn default() -> Self {
        CustomPlanStats {
            plan_count: 0,
            total_cost: 0.0,
            custom_trials_left: INITIAL_CUSTOM_PLAN_COUNT,
            executions_since_custom_trial: 0,
        }
    }
}

/// The precomputed cost properties of a generic plan. They are checked at every execution to choose between it and a
/// custom plan.
pub(super) struct GenericPlanCost {
    is_always_expensive: bool,
    has_negligible_planning_cost: bool,
}

impl GenericPlanCost {
    pub(super) fn from_plan(generic: &PlannedStatement) -> GenericPlanCost {
        GenericPlanCost {
            is_always_expensive: generic.is_expensive_for_all_params(),
            has_negligible_planning_cost: generic.has_negligible_planning_cost(),
        }
    }
}

impl CachedPlan {
    /// Whether this execution of a prepared statement should use a custom plan.
    pub fn prefers_custom_plan(&self) -> bool {
        let guess_loses = |CustomPlanStats { plan_count, total_cost, .. }| {
            plan_count < INITIAL_CUSTOM_PLAN_COUNT
                || total_cost / (plan_count as f64) < self.planned.total_cost()
        };
        self.generic_cost.is_always_expensive
            || self.is_custom_plan_trial_due()
            || self.planned.plan.is_parameter_sensitive && guess_loses(*self.custom_plan_stats.lock())
    }

    /// Whether this execution should build a custom plan as a trial, to see if it is better than the generic plan.
    pub fn is_custom_plan_trial_due(&self) -> bool {
        self.generic_cost.has_negligible_planning_cost && {
            let mut made = self.custom_plan_stats.lock();
            made.executions_since_custom_trial += 1;
            made.custom_trials_left > 0 || made.executions_since_custom_trial >= CUSTOM_PLAN_TRIAL_INTERVAL
        }
    }

    /// Records a custom plan that was built in place of this generic plan.
    pub fn record_custom_plan(&self, custom: &PlannedStatement) {
        let generic = &self.planned.plan;
        // A single scan whose estimate is not a guess reads only the requested rows. If those are few, any such plan is
        // good enough.
        let may_gain = generic.is_parameter_sensitive
            || has_several_scans(generic)
            || custom.has_negligible_planning_cost();
        let pays = may_gain && !plans_have_same_shape(generic, &custom.plan);
        let mut made = self.custom_plan_stats.lock();
        made.plan_count += 1;
        made.total_cost += custom.total_cost() + custom.planning_cost();
        made.custom_trials_left =
            if pays { CUSTOM_PLAN_TRIAL_INTERVAL } else { made.custom_trials_left.saturating_sub(1) };
        made.executions_since_custom_trial = 0;
    }
}

impl PlannedStatement {
    /// Whether the plan reads many partitions that the parameter values might prune.
    pub fn reads_many_partitions(&self) -> bool {
        self.plan.prunable_partition_count > MAX_GENERIC_PLAN_PARTITIONS
    }

    /// Whether this generic plan is unsuitable for a statement that was sent without being prepared. The statement then
    /// always gets a custom plan, which is what its client expects.
    pub fn requires_custom_plan(&self) -> bool {
        self.plan.is_parameter_sensitive || self.is_expensive_for_all_params()
    }

    /// Whether this generic plan can be used without ever being compared with a custom plan, and is cheap enough for
    /// planning to matter.
    pub(super) fn suits_all_values_untried(&self) -> bool {
        !self.requires_custom_plan() && !self.has_negligible_planning_cost()
    }

    /// Whether the generic plan is expensive for all parameter values.
    fn is_expensive_for_all_params(&self) -> bool {
        let reads_table = |node: &PlanNode| matches!(node.kind, NodeKind::SeqScan(_));
        self.reads_many_partitions()
            || self.has_negligible_planning_cost() && self.plan.nodes.iter().any(reads_table)
    }

    fn has_negligible_planning_cost(&self) -> bool {
        self.planning_cost() < self.total_cost() * NEGLIGIBLE_PLANNING_FRACTION
    }

    fn planning_cost(&self) -> f64 {
        PLANNING_COST_PER_TABLE * self.plan.ranges.len().max(1) as f64
    }

    /// Returns the plan's total estimated cost, counting one run of each subquery.
    fn total_cost(&self) -> f64 {
        let Plan { root, subplans, ctes, nodes, .. } = &*self.plan;
        let others =
            subplans.iter().map(|subplan| subplan.root).chain(ctes.iter().flatten().map(|cte| cte.root));
        others.chain([*root]).map(|root| nodes[root.index()].estimate.total_cost).sum()
    }
}

fn has_several_scans(plan: &Plan) -> bool {
    plan.nodes.iter().filter_map(|node| node.kind.scanned_rt_index()).nth(1).is_some()
}

/// Whether two plans of a statement have the same nodes and indexes, and the same number of expression steps per row.
fn plans_have_same_shape(one: &Plan, other: &Plan) -> bool {
    let shape = |node: &PlanNode| {
        let index = match &node.kind {
            NodeKind::IndexScan(scan) => Some((scan.index.oid, scan.conditions.len())),
            NodeKind::BitmapIndexScan(scan) => Some((scan.index.oid, scan.conditions.len())),
            _ => None,
        };
        let tests = node.filter.as_ref().map(|filter| filter.program.steps.len());
        (
            discriminant(&node.kind),
            node.kind.scanned_rt_index(),
            index,
            tests,
            node.projection_program.steps.len(),
        )
    };
    one.nodes.iter().map(shape).eq(other.nodes.iter().map(shape))
}
