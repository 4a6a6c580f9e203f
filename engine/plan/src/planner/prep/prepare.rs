//! Normalizes the join tree: right joins become left joins, subqueries and EXISTS are pulled up, and outer joins are
//! reduced if their null-extended rows would be rejected.

use super::common_conjuncts::split_canonical_conjuncts;
use crate::join::JoinType;
use crate::planner::inspect;
use crate::planner::level::JoinTree;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;

/// Simplifies a query with HAVING but without GROUP BY or aggregates. It returns one row of constants if the condition
/// holds, so its FROM list is dropped (`create_degenerate_grouping_paths` in PostgreSQL's planner.c).
pub(crate) fn simplify_degenerate_grouping(query: &mut Query) {
    if query.having.is_none() || !query.group_by.is_empty() || query.grouping_sets.is_some() {
        return;
    }
    let grouped = |node: &Expr, depth: usize| match node {
        Expr::Aggregate(aggregate) => aggregate.levels_up == depth,
        Expr::Grouping { levels_up, .. } => *levels_up == depth,
        _ => false,
    };
    let mut outputs = query.target_list.iter().map(|entry| &entry.expr).chain(&query.having);
    if outputs.any(|expr| visit::any_node(expr, &mut |node, depth| grouped(node, depth))) {
        return;
    }
    query.jointree = FromExpr { items: Vec::new(), quals: query.having.take() };
    query.has_aggs = false;
}

/// Converts FROM and WHERE to a join tree, with the conditions split into conjuncts.
pub(crate) fn build_join_tree(from: FromExpr) -> JoinTree {
    let items = from.items.into_iter().map(convert_from_item).collect();
    let mut quals = Vec::new();
    if let Some(condition) = from.quals {
        split_canonical_conjuncts(condition, &mut quals);
    }
    JoinTree::From { items, quals }
}

fn convert_from_item(item: FromItem) -> JoinTree {
    match item {
        FromItem::Rte(range) => JoinTree::Rel(range),
        FromItem::Join { kind, left, right, quals, .. } => {
            let (left, right) = (Box::new(convert_from_item(*left)), Box::new(convert_from_item(*right)));
            let mut list = Vec::new();
            if let Some(condition) = quals {
                split_canonical_conjuncts(condition, &mut list);
            }
            let (join, left, right) = match kind {
                JoinKind::Inner => (JoinType::Inner, left, right),
                JoinKind::Left => (JoinType::Left, left, right),
                JoinKind::Right => (JoinType::Left, right, left),
                JoinKind::Full => (JoinType::Full, left, right),
            };
            JoinTree::Join { join, left, right, quals: list }
        }
    }
}

/// Turns outer joins into inner ones (or FULL into LEFT) where a condition above rejects the rows
/// they would null-extend (`reduce_outer_joins` in PostgreSQL's prepjointree.c).
pub(crate) fn reduce_outer_joins(tree: &mut JoinTree) {
    reduce_subtree(tree, &mut Vec::new());
}

fn reduce_subtree(tree: &mut JoinTree, above: &mut Vec<Expr>) {
    match tree {
        JoinTree::Rel(_) => {}
        JoinTree::From { items, quals } => {
            let depth = above.len();
            above.extend(quals.iter().cloned());
            items.iter_mut().for_each(|item| reduce_subtree(item, above));
            above.truncate(depth);
        }
        JoinTree::Join { join, left, right, quals } => {
            let (left_rels, right_rels) = (left.relids(), right.relids());
            let rejects = |rels: &crate::planner::relset::RelSet| {
                above
                    .iter()
                    .any(|qual| rels.iter().any(|rel| inspect::rejects_nulls(qual, &|var| var.rt == rel)))
            };
            let (rejects_left, rejects_right) = (rejects(&left_rels), rejects(&right_rels));
            match *join {
                JoinType::Left if rejects_right => *join = JoinType::Inner,
                JoinType::Full if rejects_left && rejects_right => *join = JoinType::Inner,
                // A row whose left side is missing is rejected: only left rows are preserved.
                JoinType::Full if rejects_left => *join = JoinType::Left,
                JoinType::Full if rejects_right => {
                    *join = JoinType::Left;
                    std::mem::swap(left, right);
                }
                _ => {}
            }
            let depth = above.len();
            match *join {
                JoinType::Inner | JoinType::Semi => {
                    above.extend(quals.iter().cloned());
                    reduce_subtree(left, above);
                    reduce_subtree(right, above);
                }
                JoinType::Left | JoinType::Anti => {
                    // The join's own condition does not remove rows of its preserved side.
                    reduce_subtree(left, above);
                    let mut own = quals.clone();
                    reduce_subtree(right, &mut own);
                }
                _ => {
                    reduce_subtree(left, &mut Vec::new());
                    reduce_subtree(right, &mut Vec::new());
                }
            }
            above.truncate(depth);
        }
    }
}
