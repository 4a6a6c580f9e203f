//! Finds the index searches that a plan subtree will start with, so that their pages can be prefetched.

use super::has_no_subquery;
use crate::exec::Exec;
use crate::nodes::index_scan::KeyRanges;
use redoubt_access::{Direction, IndexPrefetcher};
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use redoubt_plan::metadata::{IndexForm, IndexInfo};
use redoubt_plan::node::MergeAppend;
use redoubt_plan::scan::{IndexCondition, IndexTest};
use redoubt_plan::{NodeId, NodeKind, children};

/// Adds to `lookups` the index searches that a subtree will start with, if their keys can be computed from the current
/// slots. The subtree must not be in the middle of a scan.
pub(crate) fn add_initial_index_searches(
    x: &mut Exec<'_>,
    id: NodeId,
    lookups: &mut IndexPrefetcher,
) -> PgResult<()> {
    let inputs = match &x.plan.nodes[id.index()].kind {
        NodeKind::IndexScan(node) => {
            let direction = if node.backward { Direction::Backward } else { Direction::Forward };
            let table = (!node.index_only).then_some(node.scan.relid);
            return add_index_search(x, &node.index, &node.conditions, direction, table, lookups);
        }
        NodeKind::BitmapIndexScan(node) => {
            return add_index_search(
                x,
                &node.index,
                &node.conditions,
                Direction::Forward,
                Some(node.relid),
                lookups,
            );
        }
        NodeKind::Append { children, pruning: Some(pruning), .. }
        | NodeKind::MergeAppend(MergeAppend { children, pruning: Some(pruning), .. }) => {
            if !pruning.operands.iter().all(|operand| has_no_subquery(&operand.program)) {
                return Ok(());
            }
            x.unpruned_children(pruning)?.into_iter().map(|at| children[at]).collect()
        }
        NodeKind::NestedLoop(node) => vec![node.outer],
        // A Material node may have read only part of its input, and continue later.
        NodeKind::Offload { .. } | NodeKind::Material(_) => Vec::new(),
        other => children(other),
    };
    inputs.into_iter().try_for_each(|input| add_initial_index_searches(x, input, lookups))
}

fn add_index_search<'a>(
    x: &mut Exec<'a>,
    index: &IndexInfo,
    conditions: &'a [IndexCondition],
    direction: Direction,
    table: Option<Oid>,
    lookups: &mut IndexPrefetcher,
) -> PgResult<()> {
    let mut values = conditions.iter().flat_map(|condition| {
        condition.later_column_values.iter().chain(match &condition.test {
            IndexTest::Compare { value, .. } | IndexTest::AnyOf { array: value, .. } => Some(value),
            IndexTest::IsNull | IndexTest::NotNull => None,
        })
    });
    let is_tree = matches!(index.form, IndexForm::Btree | IndexForm::Hash(_));
    if !is_tree || lookups.is_full() || !values.all(|value| has_no_subquery(&value.program)) {
        return Ok(());
    }
    let tree = x.ctx.storage.open_btree(index.file_number)?;
    let heap =
        table.map(|relid| x.ctx.storage.session_interface.open(relid)).transpose()?.map(|table| table.heap);
    let mut ranges = KeyRanges::default();
    ranges.compute(x, index, conditions)?;
    while let Some(range) = ranges.take_next() {
        lookups.add_scan(&tree, std::mem::take(range), direction, heap.as_ref());
    }
    Ok(())
}
