//! Placeholders: computed columns of a subquery that is pulled up below an outer join.
//!
//! ```sql
//! SELECT s.one FROM a LEFT JOIN (SELECT x, 1 AS one FROM b) s ON a.x = s.x
//! -- becomes, in effect,
//! SELECT CASE WHEN b.presence THEN 1 END FROM a LEFT JOIN b ON a.x = b.x
//! ```
//!
//! Such a column must be NULL where the join finds no row, even if it is `1` or `coalesce(x, 0)`. One relation of the
//! subquery, the *witness*, therefore gets a hidden *presence* column. It is true in all rows of that relation, and
//! outer joins set it to NULL like any other column. An [`Expr::Placeholder`] has its value only where the presence
//! column is true.
//!
//! The value is computed at each use, so it must not be volatile.

use crate::builder::Builder;
use crate::join::JoinType;
use crate::node::NodeId;
use crate::planner::level::{JoinTree, Level};
use crate::planner::path::{Path, PathKind};
use crate::planner::relset::RelSet;
use crate::program::{Program, Step};
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_functions::Datum;
use std::collections::BTreeMap;

/// The maximum cost, in operator calls, that a subquery's computed column may have for the subquery to be pulled up
/// below an outer join. After pull-up, the column is computed at each use for each joined row. A nested subquery or a
/// user-defined function exceeds this limit.
const MAX_PULLUP_COST_IN_OPERATORS: f64 = 50.0;
/// The maximum number of references that a subquery's computed column may have for the subquery to be pulled up below
/// an outer join. Each reference gets a copy of the expression. Nested views that each read a column twice would double
/// the copies at every level.
const MAX_PULL_UP_COLUMN_REFERENCES: usize = 16;

/// Returns a reference to the hidden presence column of the relation `witness`. The column is true in the relation's
/// rows, and NULL where an outer join has null-extended the relation.
pub(crate) fn row_presence_var(witness: usize) -> Expr {
    Expr::Var(Var::row_presence(witness))
}

/// Builds a placeholder: an expression that yields `value`, or NULL where an outer join has null-extended the relation
/// `witness`.
pub(crate) fn new_placeholder(witness: usize, value: Expr) -> Expr {
    Expr::Placeholder { presence: Box::new(row_presence_var(witness)), value: Box::new(value) }
}

/// Simplifies a placeholder, which yields `value` unless an outer join has null-extended its relation. Returns `value`
/// if `presence` has been folded to true, which means that the relation is never null-extended.
pub(super) fn fold_placeholder(presence: &Expr, value: &Expr) -> Option<Expr> {
    matches!(presence, Expr::Const { value: Datum::Bool(true), .. }).then(|| value.clone())
}

/// Returns a relation that contributes to every row of a query. Its hidden presence column (true in its rows, NULL
/// where null-extended) then shows whether an outer join null-extended the query's row. A full join has no such
/// relation.
pub(crate) fn relation_present_in_every_row(query: &Query) -> Option<usize> {
    fn find_non_nullable_range(item: &FromItem) -> Option<usize> {
        match item {
            FromItem::Rte(range) => Some(*range),
            FromItem::Join { kind, left, right, .. } => match kind {
                JoinKind::Inner => find_non_nullable_range(left).or_else(|| find_non_nullable_range(right)),
                JoinKind::Left => find_non_nullable_range(left),
                JoinKind::Right => find_non_nullable_range(right),
                JoinKind::Full => None,
            },
        }
    }
    query.jointree.items.iter().find_map(find_non_nullable_range)
}

/// Whether a subquery's computed column allows the subquery to be pulled up below an outer join. The value must be
/// cheap enough to compute at each use, and have no aggregate of an outer query level.
pub(crate) fn can_become_placeholder(builder: &Builder<'_>, value: &Expr) -> bool {
    let max_cost = MAX_PULLUP_COST_IN_OPERATORS * builder.ctx.settings.cpu_operator_cost;
    !super::pullup::has_outer_aggregate(value)
        && builder.expr_cost(value).is_ok_and(|cost| cost.total < max_cost)
}

/// Returns the columns of a pulled-up subquery's relations that the query refers to too many times after the pull-up.
pub(crate) fn heavily_referenced_columns(
    query: &Query,
    tree: &mut JoinTree,
    of: &RelSet,
) -> impl Iterator<Item = (usize, i16)> + use<> {
    let mut copies = BTreeMap::<_, usize>::new();
    let mut count = |node: &Expr, _| {
        if let Expr::Var(var) = node
            && of.contains(var.rt)
        {
            *copies.entry((var.rt, var.attno)).or_default() += 1;
        }
        true
    };
    visit::visit_query(query, 0, &mut count);
    super::pullup::for_each_qual(tree, &mut |qual| visit::visit(qual, 0, &mut count));
    copies.retain(|_, count| *count > MAX_PULL_UP_COLUMN_REFERENCES);
    copies.into_keys()
}

/// Replaces placeholders by their plain values where possible. A placeholder is NULL if an outer join has null-extended
/// a given relation, so it is unnecessary wherever no such join has run yet. Index matching and estimates need the
/// plain value. So does the scan of that relation, because it sets the hidden column that placeholders test only after
/// evaluating its conditions.
///
/// Removes the relations that no longer need that column from `placeholder_rels`.
pub(crate) fn unwrap_placeholders(query: &mut Query, tree: &mut JoinTree, placeholder_rels: &mut RelSet) {
    if placeholder_rels.is_empty() {
        return;
    }
    let mut present = placeholder_rels.clone();
    unwrap_placeholders_in_tree(tree, &mut present);
    visit::rewrite_query(query, 0, &mut |node, _| replace_placeholder_with_value(node, &present));
    *placeholder_rels = placeholder_rels.difference(&present);
}

/// Replaces the placeholders in a join tree's conditions by their plain values, if their relation is in `present` (not
/// yet null-extended). Joins are visited in their written order, and each removes the relations that it null-extends
/// from `present`.
fn unwrap_placeholders_in_tree(tree: &mut JoinTree, present: &mut RelSet) {
    let (quals, nulled) = match tree {
        JoinTree::Rel(_) => return,
        JoinTree::From { items, quals } => {
            items.iter_mut().for_each(|item| unwrap_placeholders_in_tree(item, present));
            (&mut quals[..], RelSet::new())
        }
        JoinTree::Join { join, left, right, quals } => {
            unwrap_placeholders_in_tree(left, present);
            unwrap_placeholders_in_tree(right, present);
            match join {
                // The equalities of a full join must keep referring to both sides.
                JoinType::Full => (&mut quals[..0], left.relids().union(&right.relids())),
                JoinType::Left | JoinType::Anti => (&mut quals[..], right.relids()),
                _ => (&mut quals[..], RelSet::new()),
            }
        }
    };
    quals.iter_mut().for_each(|qual| {
        visit::rewrite(qual, 0, &mut |node, _| replace_placeholder_with_value(node, present))
    });
    *present = present.difference(&nulled);
}

/// A visitor that replaces a placeholder by its plain value, if the relation that it tests for null extension is in
/// `present`.
fn replace_placeholder_with_value(node: &mut Expr, present: &RelSet) -> bool {
    while let Expr::Placeholder { presence, value } = node
        && matches!(**presence, Expr::Var(witness) if present.contains(witness.rt))
    {
        *node = (**value).clone();
    }
    true
}

impl Builder<'_> {
    /// Makes a scan node set its relation's hidden presence column, which placeholders read to detect null extension.
    pub(crate) fn set_row_presence_column(&mut self, level: &Level, path: &Path, node: NodeId) {
        let passes_on =
            matches!(path.kind, PathKind::Material(_) | PathKind::Memoize { .. } | PathKind::Distinct { .. });
        if let Some(witness) =
            path.relids.only_member().filter(|range| level.placeholder_rels.contains(*range) && !passes_on)
        {
            let step = Step::Copy {
                from: self.constant_slot(Datum::Bool(true)),
                to: self.column_slot(witness, Var::row_presence(witness).attno),
            };
            self.node_mut(node).projection_program.append(Program { steps: [step].into() });
        }
    }
}
