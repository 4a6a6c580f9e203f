//! Builds the join tree from FROM and WHERE. Right joins become left joins.

use super::common_conjuncts::split_canonical_conjuncts;
use crate::join::JoinType;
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
