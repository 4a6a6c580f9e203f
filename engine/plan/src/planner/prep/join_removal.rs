//! Removes left joins that neither add rows nor supply a column (`remove_useless_joins` in PostgreSQL).
//!
//! ```sql
//! SELECT a.x FROM a LEFT JOIN b ON b.id = a.y
//! -- becomes, if b.id is unique,
//! SELECT a.x FROM a
//! ```
//!
//! Neither the conditions nor a removed subquery may be volatile.

use super::anti_joins::convert_to_anti_joins;
use crate::builder::Builder;
use crate::join::JoinType;
use crate::metadata::Rewrite;
use crate::planner::conditions::clause::as_binary_operator;
use crate::planner::conditions::equivalence::key::EQUAL_STRATEGY;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::inspect;
use crate::planner::level::JoinTree;
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;
use redoubt_functions::Oid;

/// Removes the useless left joins, which are common in views. It first converts left joins to anti joins where
/// possible, because both rewrites need the number of references to each relation.
pub(crate) fn remove_useless_joins(
    builder: &Builder<'_>,
    query: &Query,
    tree: &mut JoinTree,
) -> PgResult<()> {
    if !has_left_join(tree) {
        return Ok(());
    }
    let mut mentions = vec![0; builder.ranges.len()];
    visit::visit_query(query, 0, &mut |node, _| {
        if let Expr::Var(var) = node {
            mentions[var.rt] += 1;
        }
        true
    });
    super::pullup::for_each_qual(tree, &mut |qual| {
        inspect::for_each_var(qual, &mut |var| mentions[var.rt] += 1)
    });
    if builder.is_enabled(Rewrite::AntiJoins) {
        convert_to_anti_joins(builder, query, tree, &mut mentions);
    }
    if builder.is_enabled(Rewrite::JoinRemoval) {
        remove_joins_in_subtree(builder, query, tree, &mut mentions)?;
    }
    Ok(())
}

/// Removes the useless left joins of a subtree. `mentions` counts the references to each relation.
fn remove_joins_in_subtree(
    builder: &Builder<'_>,
    query: &Query,
    tree: &mut JoinTree,
    mentions: &mut [usize],
) -> PgResult<()> {
    match tree {
        JoinTree::Rel(_) => Ok(()),
        JoinTree::From { items, .. } => {
            items.iter_mut().try_for_each(|item| remove_joins_in_subtree(builder, query, item, mentions))
        }
        JoinTree::Join { join, left, right, quals } => {
            let mut own = Vec::new();
            quals.iter().for_each(|qual| inspect::for_each_var(qual, &mut |var| own.push(var.rt)));
            let mut inside = quals.clone();
            super::pullup::for_each_qual(right, &mut |qual| {
                inspect::for_each_var(qual, &mut |var| own.push(var.rt));
            });
            let tables = right.relids();
            let is_unread = |range| mentions[range] == own.iter().filter(|of| **of == range).count();
            if *join == JoinType::Left
                && tables.iter().all(is_unread)
                && collect_inner_join_conditions(right, &mut inside)
                && matches_at_most_once(builder, query, tables, &inside)?
            {
                own.into_iter().for_each(|range| mentions[range] -= 1);
                *tree = std::mem::replace(&mut **left, JoinTree::Rel(0));
                return remove_joins_in_subtree(builder, query, tree, mentions);
            }
            remove_joins_in_subtree(builder, query, right, mentions)?;
            remove_joins_in_subtree(builder, query, left, mentions)
        }
    }
}

/// Whether the conditions select at most one row from the join of the tables in `open`. This holds if the tables can be
/// visited in some order in which the conditions fix a unique key of each, given the earlier tables.
fn matches_at_most_once(
    builder: &Builder<'_>,
    query: &Query,
    mut open: RelSet,
    conditions: &[Expr],
) -> PgResult<bool> {
    if conditions.iter().any(properties::is_volatile) {
        return Ok(false);
    }
    while !open.is_empty() {
        let mut found = RelSet::new();
        for range in open.iter() {
            if is_unique_key_fixed(builder, query, range, &open, conditions)? {
                found.insert(range);
            }
        }
        if found.is_empty() {
            return Ok(false);
        }
        open = open.difference(&found);
    }
    Ok(true)
}

fn is_unique_key_fixed(
    builder: &Builder<'_>,
    query: &Query,
    range: usize,
    open: &RelSet,
    conditions: &[Expr],
) -> PgResult<bool> {
    if let RteKind::Subquery(subquery) = &query.rtable[builder.local_range_indexes[range]].kind {
        return are_group_keys_single_valued(builder, range, subquery, open, conditions);
    }
    let RangeKind::Relation { relid, relkind: RelKind::Table | RelKind::MatView, .. } =
        builder.ranges[range].kind
    else {
        return Ok(false);
    };
    let catalog = builder.ctx.catalog;
    if catalog.inheritance_tree(relid)?.is_some() {
        return Ok(false);
    }
    for index in builder.ctx.indexes(relid)? {
        let mut given = index.unique && index.immediate && index.valid && index.predicate.is_none();
        for column in &index.columns[..index.key_column_count] {
            given = given
                && is_column_equated_to_fixed_value(
                    builder,
                    (range, column.attno),
                    (column.family, column.collation),
                    open,
                    conditions,
                )?;
        }
        if given {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the conditions restrict every DISTINCT or GROUP BY key of a subquery to one value. The subquery must
/// have one row per key and no side effects.
fn are_group_keys_single_valued(
    builder: &Builder<'_>,
    range: usize,
    query: &Query,
    open: &RelSet,
    conditions: &[Expr],
) -> PgResult<bool> {
    let keys = match &query.distinct {
        Some(Distinct::All(keys) | Distinct::On(keys)) => keys,
        None if query.grouping_sets.is_none() && (query.has_aggs || !query.group_by.is_empty()) => {
            &query.group_by
        }
        None => return Ok(false),
    };
    if query.has_target_srfs
        || crate::planner::plan::sublink::outer_rt_indexes(query).overlaps(open)
        || inspect::may_have_side_effects(&mut query.clone())
    {
        return Ok(false);
    }
    for key in keys {
        let (target, families) = (
            &query.target_list[key.target],
            builder.ctx.catalog.btree_families_of_operator(key.sort_operator)?,
        );
        let attno = query.target_list[..=key.target].iter().filter(|entry| !entry.junk).count() as i16;
        let Some(&family) = families.first().filter(|_| !target.junk) else { return Ok(false) };
        if !is_column_equated_to_fixed_value(
            builder,
            (range, attno),
            (family, target.expr.ty().collation),
            open,
            conditions,
        )? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a condition equates a key column with an expression that reads none of the relations in `open`.
fn is_column_equated_to_fixed_value(
    builder: &Builder<'_>,
    (range, attno): (usize, i16),
    (family, collation): (Oid, Oid),
    open: &RelSet,
    conditions: &[Expr],
) -> PgResult<bool> {
    let gives = |key: &Expr, value: &Expr| {
        matches!(strip_relabel(key), Expr::Var(var) if var.rt == range && var.attno == attno && var.attno > 0)
            && !visit::any_node(value, &mut |node, _| matches!(node, Expr::Var(var) if open.contains(var.rt)))
    };
    for (call, operator) in conditions.iter().filter_map(as_binary_operator) {
        if (gives(&call.args[0], &call.args[1]) || gives(&call.args[1], &call.args[0]))
            && builder.ctx.catalog.operator_strategy(operator, family)? == Some(EQUAL_STRATEGY.into())
            && builder.collations_have_same_equality(collation, call.input_collation)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_left_join(tree: &JoinTree) -> bool {
    match tree {
        JoinTree::Rel(_) => false,
        JoinTree::From { items, .. } => items.iter().any(has_left_join),
        JoinTree::Join { join, left, right, .. } => {
            *join == JoinType::Left || has_left_join(left) || has_left_join(right)
        }
    }
}

/// Collects the conditions of a tree of inner joins. Returns false if it has other joins.
fn collect_inner_join_conditions(tree: &JoinTree, into: &mut Vec<Expr>) -> bool {
    match tree {
        JoinTree::Rel(_) => true,
        JoinTree::From { items, quals } => {
            into.extend_from_slice(quals);
            items.iter().all(|item| collect_inner_join_conditions(item, into))
        }
        JoinTree::Join { join, left, right, quals } => {
            into.extend_from_slice(quals);
            *join == JoinType::Inner
                && collect_inner_join_conditions(left, into)
                && collect_inner_join_conditions(right, into)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::fixture::check_join_trees;

    #[test]
    fn unused_left_joins_on_a_unique_key_are_removed() {
        let cases = [
            ("SELECT a.x FROM $a LEFT JOIN $b ON b.id = a.x", "a"),
            ("SELECT b.x FROM $a LEFT JOIN $b ON b.id = a.x", "(a Left b)"),
            ("SELECT a.x FROM $a LEFT JOIN $b ON b.x = a.x", "(a Left b)"),
            ("SELECT a.x FROM $a JOIN $b ON b.id = a.x", "(a Inner b)"),
            ("SELECT a.x FROM $a LEFT JOIN $b ON b.id = a.x LEFT JOIN $c ON c.id = b.x", "a"),
            ("SELECT a.x FROM $a LEFT JOIN (SELECT DISTINCT x FROM $b) s ON s.x = a.x", "a"),
            ("SELECT a.x FROM $a LEFT JOIN (SELECT DISTINCT x, y FROM $b) s ON s.x = a.x", "(a Left s)"),
        ];
        check_join_trees(&cases, |builder, query, mut tree| {
            remove_useless_joins(builder, query, &mut tree)?;
            Ok(tree)
        });
    }
}
