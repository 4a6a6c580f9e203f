//! Whether a statement runs by its generic plan, or by a custom plan for its values.
//!
//! A generic plan's cost says little: a range between parameters is taken for a fixed share of its table, however large that
//! is. So a costly generic plan is only put on trial, and the custom plans decide.

use super::CachedPlan;
use crate::run::Planned;
use redoubt_plan::{NodeKind, Plan, PlanNode};
use std::mem::discriminant;

/// Generic plans are used for statements that read up to this many partitions.
pub(crate) const MAX_PARTITIONS: usize = 8;
/// So many custom plans are made before a generic one is weighed against them, as in PostgreSQL.
pub const FIRST_CUSTOM_PLANS: u64 = 5;
/// One in so many executions tries a custom plan again, since values change. One that pays earns as many more.
const TRIAL_PERIOD: u64 = 64;
/// What planning is taken to cost for each range-table entry.
const PLANNING_COST: f64 = 5.0;
/// Planning does not matter while it is a smaller share of a statement's cost.
const NEGLIGIBLE_SHARE: f64 = 0.01;

/// The custom plans that were made in the place of a generic one.
#[derive(Clone, Copy)]
pub(super) struct CustomPlans {
    count: u64,
    /// With those of planning.
    costs: f64,
    /// So many more are made even if none pays.
    trials_left: u64,
    executions_since: u64,
}

impl Default for CustomPlans {
    fn default() -> Self {
        CustomPlans { count: 0, costs: 0.0, trials_left: FIRST_CUSTOM_PLANS, executions_since: 0 }
    }
}

/// What every execution asks about its generic plan.
pub(super) struct Weight {
    reads_much: bool,
    dwarfs_planning: bool,
}

impl Weight {
    pub(super) fn of(generic: &Planned) -> Weight {
        Weight { reads_much: generic.reads_much(), dwarfs_planning: generic.dwarfs_planning() }
    }
}

impl CachedPlan {
    /// Whether this execution of a statement that is prepared once should get a custom plan.
    pub fn loses_to_custom(&self) -> bool {
        let guess_loses = |CustomPlans { count, costs, .. }| {
            count < FIRST_CUSTOM_PLANS || costs / (count as f64) < self.planned.cost()
        };
        self.weight.reads_much
            || self.is_on_trial()
            || self.planned.plan.guesses_values && guess_loses(*self.custom.lock())
    }

    /// Whether this execution should find out if a custom plan pays.
    pub fn is_on_trial(&self) -> bool {
        self.weight.dwarfs_planning && {
            let mut made = self.custom.lock();
            made.executions_since += 1;
            made.trials_left > 0 || made.executions_since >= TRIAL_PERIOD
        }
    }

    /// Counts a custom plan that was made in its place.
    pub fn note_custom(&self, custom: &Planned) {
        let generic = &self.planned.plan;
        // A lone scan that is no guess reads only the rows that are asked for. Where they are few, any such plan will do.
        let may_gain = generic.guesses_values || scans(generic) > 1 || custom.dwarfs_planning();
        let pays = may_gain && !have_one_shape(generic, &custom.plan);
        let mut made = self.custom.lock();
        made.count += 1;
        made.costs += custom.cost() + custom.planning_cost();
        made.trials_left = if pays { TRIAL_PERIOD } else { made.trials_left.saturating_sub(1) };
        made.executions_since = 0;
    }
}

impl Planned {
    /// Whether the plan reads many partitions, among which the values of its parameters might choose.
    pub fn reads_many_partitions(&self) -> bool {
        self.plan.prunable_partitions > MAX_PARTITIONS
    }

    /// Whether it can never stand in for the custom plan that the client of an unprepared statement expects.
    pub fn needs_values(&self) -> bool {
        self.plan.guesses_values || self.reads_much()
    }

    /// Whether it is costly for any values.
    fn reads_much(&self) -> bool {
        let reads_table = |node: &PlanNode| matches!(node.kind, NodeKind::SeqScan(_));
        self.reads_many_partitions() || self.dwarfs_planning() && self.plan.nodes.iter().any(reads_table)
    }

    fn dwarfs_planning(&self) -> bool {
        self.planning_cost() < self.cost() * NEGLIGIBLE_SHARE
    }

    fn planning_cost(&self) -> f64 {
        PLANNING_COST * self.plan.ranges.len().max(1) as f64
    }

    /// With one run of each subquery.
    fn cost(&self) -> f64 {
        let Plan { root, subplans, ctes, nodes, .. } = &*self.plan;
        let others =
            subplans.iter().map(|subplan| subplan.root).chain(ctes.iter().flatten().map(|cte| cte.root));
        others.chain([*root]).map(|root| nodes[root.index()].estimate.total).sum()
    }
}

fn scans(plan: &Plan) -> usize {
    plan.nodes.iter().filter_map(|node| node.kind.scanned_range()).count()
}

/// Whether two plans of a statement have the same nodes and indexes, and compute as much for each row.
fn have_one_shape(one: &Plan, other: &Plan) -> bool {
    let shape = |node: &PlanNode| {
        let index = match &node.kind {
            NodeKind::IndexScan(scan) => Some((scan.index.oid, scan.conditions.len())),
            NodeKind::BitmapIndexScan(scan) => Some((scan.index.oid, scan.conditions.len())),
            _ => None,
        };
        let tests = node.filter.as_ref().map(|filter| filter.program.steps.len());
        (discriminant(&node.kind), node.kind.scanned_range(), index, tests, node.project.steps.len())
    };
    one.nodes.iter().map(shape).eq(other.nodes.iter().map(shape))
}
