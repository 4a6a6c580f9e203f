//! Determines where row order matters. The planner omits a sort if the rows are already sorted, and relies on nested
//! loops and Append to preserve that order. DataFusion's nested loop does not preserve order, and its union preserves
//! it only when read in a single partition.

use super::group::{self, depends_on_order};
use crate::repr::ArrowRepr;
use redoubt_analyze::query::Expr;
use redoubt_functions::types;
use redoubt_plan::aggregate::{AggCall, AggStrategy};
use redoubt_plan::window::WindowFunction;
use redoubt_plan::{NodeId, NodeKind, Plan};

/// Whether a subtree must run in a single partition, in the row executor's order.
pub(super) fn must_run_in_order(plan: &Plan, root: NodeId) -> bool {
    result_depends_on_row_order(plan, root)
        || !has_reordering_node(plan, root)
        || is_sorted(plan, root) && !preserves_order(plan, root)
}

/// Whether a node's translation preserves any order that the planner relies on, even with several partitions.
pub(super) fn preserves_order(plan: &Plan, id: NodeId) -> bool {
    !matches!(order_determining_node(plan, id), NodeKind::NestedLoop(_) | NodeKind::Append { .. })
}

/// Whether the order of a node's rows results from a sort.
pub(super) fn is_sorted(plan: &Plan, id: NodeId) -> bool {
    match order_determining_node(plan, id) {
        NodeKind::NestedLoop(join) => is_sorted(plan, join.outer),
        NodeKind::Append { children, .. } => children.iter().any(|child| is_sorted(plan, *child)),
        kind => matches!(kind, NodeKind::Sort { .. }),
    }
}

/// Returns the node that determines the row order, skipping nodes that preserve the order of their single input.
fn order_determining_node(plan: &Plan, id: NodeId) -> &NodeKind {
    let child = match &plan.nodes[id.index()].kind {
        NodeKind::SubqueryScan { child, .. }
        | NodeKind::Result { child: Some(child), .. }
        | NodeKind::Material(child)
        | NodeKind::Offload { child, .. }
        | NodeKind::Unique { child, .. }
        | NodeKind::Group { child, .. } => *child,
        NodeKind::Aggregate(groups) if groups.strategy == AggStrategy::Sorted => groups.child,
        NodeKind::Window(window) => window.child,
        NodeKind::Limit(limit) => limit.child,
        NodeKind::ProjectSet(node) => node.child,
        kind => return kind,
    };
    order_determining_node(plan, child)
}

/// Whether a subtree's result can depend on the order in which its rows are read.
fn result_depends_on_row_order(plan: &Plan, root: NodeId) -> bool {
    let node = &plan.nodes[root.index()];
    let here = match &node.kind {
        NodeKind::Aggregate(aggregation) => depends_on_order(plan, root, aggregation),
        NodeKind::Unique { .. } | NodeKind::Group { .. } => true,
        NodeKind::SetOp(operation) => !operation.keys.iter().all(|key| group::has_bytewise_equality(plan, key)),
        // Rows written as literals in the query must get the same row numbers in every run.
        NodeKind::Window(_) if !has_table_or_cte_scan(plan, root) => true,
        NodeKind::Window(window) => window.calls.iter().enumerate().any(|(at, call)| {
            matches!(&call.function, WindowFunction::Aggregate(call) if !group::aggregate_kind(plan, root, at, call).supports_partial_aggregation())
        }),
        _ => false,
    };
    here || redoubt_plan::children(&node.kind)
        .into_iter()
        .any(|child| result_depends_on_row_order(plan, child))
}

/// Whether an aggregate call gives the very same result for every order of its rows.
pub(super) fn has_one_result(call: &AggCall) -> bool {
    let Expr::Aggregate(aggregate) = &call.expr else { return false };
    let [arg] = &aggregate.args[aggregate.direct_args..] else { return false };
    let (ty, repr) = (arg.ty(), ArrowRepr::for_type(arg.ty().type_oid));
    let are_equal_values_identical = match ty.type_oid {
        types::NUMERIC | types::BPCHAR => ty.typmod >= 0,
        _ => repr.is_some_and(ArrowRepr::is_natively_comparable),
    };
    let is_exact = repr.is_some_and(|repr| repr.is_integer() || repr == ArrowRepr::Numeric);
    match &*aggregate.name {
        "count" | "bool_and" | "bool_or" | "every" => true,
        // Only 0 and -0 tie, and the row executor's sort promises no order of them either.
        "percentile_cont" => ty.type_oid == types::FLOAT8,
        "min" | "max" | "mode" | "percentile_disc" => are_equal_values_identical,
        "sum" | "avg" | "bit_and" | "bit_or" | "bit_xor" | "variance" | "var_pop" | "var_samp" | "stddev"
        | "stddev_pop" | "stddev_samp" => {
            is_exact && (are_equal_values_identical || call.distinct_equalities.is_none())
        }
        _ => false,
    }
}

/// Whether a subtree contains a node that reorders rows, so that table order is not expected of its output.
fn has_reordering_node(plan: &Plan, root: NodeId) -> bool {
    let kind = &plan.nodes[root.index()].kind;
    matches!(
        kind,
        NodeKind::Aggregate(_) | NodeKind::HashJoin(_) | NodeKind::SetOp(_) | NodeKind::Sort { .. }
    ) || redoubt_plan::children(kind).into_iter().any(|child| has_reordering_node(plan, child))
}

fn has_table_or_cte_scan(plan: &Plan, root: NodeId) -> bool {
    let kind = &plan.nodes[root.index()].kind;
    matches!(kind, NodeKind::SeqScan(_) | NodeKind::CteScan(_))
        || redoubt_plan::children(kind).into_iter().any(|child| has_table_or_cte_scan(plan, child))
}
