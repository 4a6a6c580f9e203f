//! Marks the nodes whose kind is disabled by a setting such as `enable_seqscan`.

use crate::aggregate::AggStrategy;
use crate::node::{Estimate, NodeKind, Plan, PlanNode};
use crate::planner::DISABLE_COST;
use redoubt_version::Behavior;

/// Whether a setting such as `enable_seqscan` disables this kind of node. Returns `None` for PostgreSQL versions whose
/// EXPLAIN shows a disabled node only by its cost penalty.
pub(super) fn is_disabled(plan: &Plan, node: &PlanNode) -> Option<bool> {
    let settings = &plan.settings;
    let is_enabled = match &node.kind {
        NodeKind::SeqScan(scan) => settings.enable_seqscan || scan.sample.is_some(),
        NodeKind::IndexScan(_) => settings.enable_indexscan,
        NodeKind::BitmapHeapScan(_) => settings.enable_bitmapscan,
        NodeKind::TidScan(_) => settings.enable_tidscan,
        NodeKind::Sort { keys, .. } => settings.enable_sort || keys.iter().any(|key| key.presorted),
        NodeKind::Aggregate(node) if matches!(node.strategy, AggStrategy::Hashed | AggStrategy::Mixed) => {
            settings.enable_hashagg
        }
        NodeKind::SetOp(node) if node.hashed => settings.enable_hashagg,
        NodeKind::NestedLoop(_) => settings.enable_nestloop,
        NodeKind::MergeJoin(_) => settings.enable_mergejoin,
        NodeKind::HashJoin(_) => settings.enable_hashjoin,
        _ => true,
    };
    // A hint enables its method.
    let is_hinted = settings.hints.is_some() && node.estimate.startup_cost < DISABLE_COST;
    Behavior::RevisedExplain.is_enabled().then_some(!is_enabled && !is_hinted)
}

/// Returns the estimate to print. If disabled nodes are marked as such, their cost penalty is removed.
pub(super) fn displayed_estimate(plan: &Plan, estimate: Estimate) -> Estimate {
    if estimate.total_cost < DISABLE_COST
        || !plan.nodes.iter().any(|node| is_disabled(plan, node) == Some(true))
    {
        return estimate;
    }
    Estimate {
        startup_cost: estimate.startup_cost % DISABLE_COST,
        total_cost: estimate.total_cost % DISABLE_COST,
        ..estimate
    }
}
