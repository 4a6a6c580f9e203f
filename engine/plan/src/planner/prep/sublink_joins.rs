//! Converts EXISTS and IN subqueries to semi and anti joins (PostgreSQL's `pull_up_sublinks`).
//!
//! ```sql
//! SELECT * FROM a WHERE EXISTS (SELECT FROM b WHERE b.x = a.x)
//! -- becomes
//! SELECT * FROM a SEMI JOIN b ON b.x = a.x
//! ```
//!
//! The resulting join condition must not be volatile. As in PostgreSQL, it may be able to fail. If rows are
//! rechecked or addressed, only the subqueries that PostgreSQL joins are converted (`row_use.rs`).

use super::common_conjuncts::split_canonical_conjuncts;
use super::prepare::build_join_tree;
use super::pullup::{has_outer_aggregate, is_plain_select, reads_work_table_or_correlated_cte};
use super::range_table::add_subquery;
use super::range_table::move_range_entries_to_parent;
use crate::builder::{Builder, column_var};
use crate::join::JoinType;
use crate::metadata::{Rewrite, RewritePermit};
use crate::planner::inspect;
use crate::planner::level::JoinTree;
use crate::planner::plan::sublink::{operator_symbol, outer_rt_indexes, simplify_exists};
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;

/// Converts the subqueries in a tree's conditions to joins. `lateral_rels` are the relations of this level outside
/// the tree that it may refer to laterally.
pub(crate) fn pull_up_sublinks(
    builder: &mut Builder<'_>,
    parent: &mut Query,
    tree: JoinTree,
    lateral_rels: &RelSet,
) -> JoinTree {
    match tree {
        JoinTree::Rel(range) => JoinTree::Rel(range),
        JoinTree::From { items, quals } => {
            let items =
                items.into_iter().map(|item| pull_up_sublinks(builder, parent, item, lateral_rels)).collect();
            attach_quals(builder, parent, JoinTree::From { items, quals: Vec::new() }, quals, lateral_rels)
        }
        JoinTree::Join { join: JoinType::Inner, left, right, quals } => {
            let left = Box::new(pull_up_sublinks(builder, parent, *left, lateral_rels));
            let right = Box::new(pull_up_sublinks(builder, parent, *right, lateral_rels));
            let bare = JoinTree::Join { join: JoinType::Inner, left, right, quals: Vec::new() };
            attach_quals(builder, parent, bare, quals, lateral_rels)
        }
        JoinTree::Join { join, left, right, quals } => {
            let left = pull_up_sublinks(builder, parent, *left, lateral_rels);
            build_special_join(builder, parent, join, (left, *right), quals, lateral_rels)
        }
    }
}

/// Builds an outer, semi or anti join. A subquery in its condition that refers only to the right side is converted to a
/// join within that side. For a semi join, the same applies to the left side.
fn build_special_join(
    builder: &mut Builder<'_>,
    parent: &mut Query,
    join: JoinType,
    (mut left, right): (JoinTree, JoinTree),
    mut quals: Vec<Expr>,
    lateral_rels: &RelSet,
) -> JoinTree {
    let mut right = pull_up_sublinks(builder, parent, right, lateral_rels);
    let (available, others) = (right.relids(), lateral_rels.union(&left.relids()));
    for qual in std::mem::take(&mut quals) {
        if join == JoinType::Semi && !inspect::references_any_range(&qual, &available.union(lateral_rels)) {
            match convert_sublink_to_join(builder, parent, qual, &left.relids(), lateral_rels) {
                Ok((join, inner, quals)) => {
                    left = build_special_join(builder, parent, join, (left, inner), quals, lateral_rels)
                }
                Err(qual) => quals.push(*qual),
            }
            continue;
        }
        if join == JoinType::Full || inspect::references_any_range(&qual, &others) {
            quals.push(qual);
            continue;
        }
        match convert_sublink_to_join(builder, parent, qual, &available, &others) {
            Ok((join, inner, quals)) => {
                right = build_special_join(builder, parent, join, (right, inner), quals, &others)
            }
            Err(qual) => quals.push(*qual),
        }
    }
    JoinTree::Join { join, left: Box::new(left), right: Box::new(right), quals }
}

/// Attaches conditions to a tree, converting the suitable subqueries among them to joins with it.
fn attach_quals(
    builder: &mut Builder<'_>,
    parent: &mut Query,
    mut tree: JoinTree,
    quals: Vec<Expr>,
    lateral_rels: &RelSet,
) -> JoinTree {
    let available = tree.relids();
    let mut rest = Vec::new();
    for qual in quals {
        match convert_sublink_to_join(builder, parent, qual, &available, lateral_rels) {
            Ok((join, right, quals)) => {
                tree = build_special_join(builder, parent, join, (tree, right), quals, lateral_rels)
            }
            Err(qual) => rest.push(*qual),
        }
    }
    match tree {
        JoinTree::From { items, quals } if quals.is_empty() => JoinTree::From { items, quals: rest },
        JoinTree::Join { join: JoinType::Inner, left, right, quals } if quals.is_empty() => {
            JoinTree::Join { join: JoinType::Inner, left, right, quals: rest }
        }
        other => JoinTree::From { items: vec![other], quals: rest },
    }
}

/// Converts a condition to a join if it is a suitable subquery. Otherwise returns the unchanged condition in `Err`.
fn convert_sublink_to_join(
    builder: &mut Builder<'_>,
    parent: &mut Query,
    qual: Expr,
    available: &RelSet,
    lateral_rels: &RelSet,
) -> Result<(JoinType, JoinTree, Vec<Expr>), Box<Expr>> {
    let (link, negated) = match &qual {
        Expr::SubLink(link) => (link, false),
        Expr::Not(inner) => match &**inner {
            Expr::SubLink(link) => (link, true),
            _ => return Err(Box::new(qual)),
        },
        _ => return Err(Box::new(qual)),
    };
    let is_written = builder.written_join_sublinks.contains(&link.identity);
    let permit = builder
        .permit(Rewrite::SublinkJoins)
        .filter(|_| is_written || builder.is_enabled(Rewrite::DerivedSublinkJoins));
    let Some(permit) = permit else { return Err(Box::new(qual)) };
    let converted = match link.kind {
        // The join would be inside the tree, where the rows of these outside relations are not available.
        _ if outer_rt_indexes(&link.query).overlaps(lateral_rels) => None,
        SubLinkKind::Exists => convert_exists_to_join(builder, permit, parent, link, available),
        SubLinkKind::Any if !negated => convert_any_to_join(builder, permit, parent, link, available),
        _ => None,
    };
    builder.has_derived_joins |= converted.is_some() && !is_written;
    match converted {
        Some((tree, quals)) => Ok((if negated { JoinType::Anti } else { JoinType::Semi }, tree, quals)),
        None => Err(Box::new(qual)),
    }
}

/// Converts `x = ANY (SELECT ...)` to a join, if the subquery does not refer to the query level being planned.
fn convert_any_to_join(
    builder: &mut Builder<'_>,
    permit: RewritePermit,
    parent: &mut Query,
    link: &SubLink,
    available: &RelSet,
) -> Option<(JoinTree, Vec<Expr>)> {
    // A join's conditions are combined with AND, which matches a row comparison only for `=`.
    let is_conjunction =
        link.tests.len() == 1 || link.tests.iter().all(|test| operator_symbol(&test.call) == "=");
    if !is_conjunction || outer_rt_indexes(&link.query).overlaps(available) {
        return None;
    }
    let mut mentioned = RelSet::new();
    for test in &link.tests {
        if properties::is_volatile(&test.left) {
            return None;
        }
        inspect::for_each_var(&test.left, &mut |var| mentioned.insert(var.rt));
    }
    if !mentioned.overlaps(available) {
        return None;
    }
    let columns: Vec<ColumnType> = output_column_types(&link.query);
    let range = add_subquery(builder, permit, parent, link.query.clone(), &columns, "ANY_subquery");
    let mut quals = Vec::with_capacity(link.tests.len());
    for (index, test) in link.tests.iter().enumerate() {
        let mut expr = Expr::Call(Box::new(test.call.clone()));
        inspect::replace_case_test(&mut expr, &mut |_| column_var(range, index as i16 + 1, columns[index]));
        builder.referenced_columns.entry(range).or_default().insert(index as i16 + 1);
        quals.push(expr);
    }
    Some((JoinTree::Rel(range), quals))
}

/// Converts `EXISTS (SELECT ... FROM ... WHERE ...)` to a join, if only the subquery's WHERE refers to the enclosing
/// query level.
fn convert_exists_to_join(
    builder: &mut Builder<'_>,
    permit: RewritePermit,
    parent: &mut Query,
    link: &SubLink,
    available: &RelSet,
) -> Option<(JoinTree, Vec<Expr>)> {
    let mut query = link.query.clone();
    if !query.ctes.is_empty() || reads_work_table_or_correlated_cte(&query) {
        return None;
    }
    simplify_exists(&mut query);
    if !is_plain_select(&query) || !query.target_list.is_empty() || query.limit_count.is_some() {
        return None;
    }
    let condition = query.jointree.quals.take()?;
    // The FROM list must not refer to this level.
    if query.jointree.items.is_empty() || outer_rt_indexes(&query).overlaps(available) {
        return None;
    }
    if properties::is_volatile(&condition) || has_outer_aggregate(&condition) {
        return None;
    }
    let mut mentioned = RelSet::new();
    inspect::for_each_var(&condition, &mut |var| mentioned.insert(var.rt));
    if !mentioned.overlaps(available) {
        return None;
    }
    let tree = build_join_tree(std::mem::take(&mut query.jointree));
    if !mentioned.overlaps(&tree.relids()) {
        return None;
    }
    move_range_entries_to_parent(builder, permit, parent, &tree, &mut query);
    let mut quals = Vec::new();
    split_canonical_conjuncts(condition, &mut quals);
    Some((tree, quals))
}

fn output_column_types(query: &Query) -> Vec<ColumnType> {
    query.target_list.iter().filter(|entry| !entry.junk).map(|entry| entry.expr.ty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::fixture::check_join_trees;

    #[test]
    fn suitable_subqueries_become_joins() {
        let cases = [
            ("SELECT FROM $a WHERE EXISTS (SELECT FROM $b WHERE b.x = a.x)", "(a Semi b)"),
            ("SELECT FROM $a WHERE NOT EXISTS (SELECT FROM $b WHERE b.x = a.x)", "(a Anti b)"),
            ("SELECT FROM $a WHERE a.x IN (SELECT x FROM $b)", "(a Semi ANY_subquery)"),
            ("SELECT FROM $a WHERE a.x NOT IN (SELECT x FROM $b)", "a"),
            ("SELECT FROM $a WHERE EXISTS (SELECT FROM $b WHERE b.x = b.y)", "a"),
            ("SELECT FROM $a WHERE EXISTS (SELECT FROM $b WHERE b.x = a.x AND random() < 0.5)", "a"),
            ("SELECT FROM $a LEFT JOIN $b ON b.x IN (SELECT x FROM $c)", "(a Left (b Semi ANY_subquery))"),
            ("SELECT FROM $a LEFT JOIN $b ON a.x IN (SELECT x FROM $c)", "(a Left b)"),
        ];
        check_join_trees(&cases, |builder, query, tree| {
            Ok(pull_up_sublinks(builder, query, tree, &RelSet::new()))
        });
    }
}
