//! Finds the partition scans that are pruned at the start of execution, for EXPLAIN's `Subplans Removed`.

use crate::context::ExecContext;
use crate::exec::{Exec, Execution};
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::Datum;
use redoubt_plan::node::{MergeAppend, children};
use redoubt_plan::{NodeKind, Plan};
use std::sync::Arc;

/// Returns, for each node, whether it is pruned by the parameters and stable functions.
///
/// # Errors
/// Only transient errors from evaluating the values that partition keys are compared with.
pub fn initially_pruned_node_flags(
    plan: &Arc<Plan>,
    params: &[Datum],
    ctx: &ExecContext<'_>,
) -> PgResult<Vec<bool>> {
    // DataFusion reads all partitions.
    let offloads = plan.nodes.iter().filter(|node| matches!(node.kind, NodeKind::Offload { .. }));
    let is_offloaded = plan.subtree_node_mask(offloads.flat_map(|node| children(&node.kind)).collect());
    let mut x = Exec::resume(plan, ctx, Execution::new(plan.clone(), params).into_runtime());
    let mut removed = Vec::new();
    for (node, _) in plan.nodes.iter().zip(is_offloaded).filter(|(_, is_offloaded)| !is_offloaded) {
        if let NodeKind::Append { children, pruning: Some(pruning), .. }
        | NodeKind::MergeAppend(MergeAppend { children, pruning: Some(pruning), .. }) = &node.kind
        {
            let kept = pruning.select_children_at_start(|operand| x.eval_value(operand).cloned(), ctx.env);
            // A condition higher in the plan may prevent a failing operand from ever being evaluated.
            let Ok(kept) = propagate_transient_error(kept)? else { continue };
            removed.extend(
                (0..children.len()).filter(|at| kept.binary_search(at).is_err()).map(|at| children[at]),
            );
        }
    }
    Ok(plan.subtree_node_mask(removed))
}
