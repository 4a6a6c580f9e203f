//! Aggregate nodes: plain, over sorted input, and hashed.

mod hashed;
mod rollup;
mod sorted;
mod spilled;

use crate::aggregates::InlineCall;
use crate::exec::Exec;
use crate::node::{Node, PlanState};
use redoubt_functions::Datum;
use redoubt_plan::aggregate::{AggStrategy, Aggregation, GroupingSets};
use redoubt_plan::{NodeId, NodeKind, Plan};

/// Builds the state of an aggregate node for its strategy.
pub(crate) fn build(plan: &Plan, id: NodeId, node: &Aggregation, child: PlanState) -> Box<dyn Node> {
    if node.grouping_sets.as_ref().is_some_and(|sets| !sets.sorted_passes.is_empty()) {
        return Box::new(rollup::RollupState::new(id, child));
    }
    let calls = InlineCall::for_calls(plan, &node.calls);
    match node.strategy {
        AggStrategy::Plain | AggStrategy::Sorted => {
            Box::new(sorted::SortedAggregateState::new(id, child, calls))
        }
        AggStrategy::Hashed | AggStrategy::Mixed => {
            Box::new(hashed::HashAggregateState::new(id, child, calls))
        }
    }
}

/// Writes the results of GROUPING() for the grouping set whose keys are marked in `members`.
fn write_grouping_results(x: &mut Exec<'_>, sets: &GroupingSets, members: &[bool]) {
    for (keys, slot) in &sets.grouping_calls {
        let mask = keys.iter().fold(0, |mask, &key| mask << 1 | i32::from(!members[key]));
        x.set(*slot, Datum::Int4(mask));
    }
}

/// Returns the plan of an aggregate node.
fn aggregation_plan<'a>(x: &Exec<'a>, id: NodeId) -> &'a Aggregation {
    match &x.plan.nodes[id.index()].kind {
        NodeKind::Aggregate(node) => node,
        _ => unreachable!("the node is an aggregate"),
    }
}
