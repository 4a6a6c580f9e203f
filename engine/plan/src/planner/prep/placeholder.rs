//! Placeholders: computed columns of a subquery that is pulled up below an outer join.
//!
//! Such a column must be NULL where the join finds no row, even if it is `1` or `coalesce(x, 0)`. One relation of the
//! subquery, the *witness*, gets a *presence* column that is true in all its rows, and that outer joins make NULL like any
//! other. An [`Expr::Placeholder`] has its value only where the presence is true.
//!
//! The value is computed at each use, so it must not be volatile.

use crate::builder::Builder;
use crate::join::JoinType;
use crate::node::NodeId;
use crate::planner::level::{JoinTree, Level, LevelPlanner};
use crate::planner::path::{Path, PathKind};
use crate::planner::relset::RelSet;
use crate::program::{Program, Step};
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_functions::Datum;
use std::collections::BTreeMap;

/// A placeholder is computed wherever it is used, for each joined row. It may cost so many operators, which is less than
/// a subquery or a call of a user's function does.
const MAX_OPERATORS: f64 = 50.0;
/// Nested views that each read a column twice would double its copies at every level.
const MAX_COPIES: usize = 16;

/// The presence column of a relation.
pub(crate) fn presence(witness: usize) -> Expr {
    Expr::Var(Var::presence(witness))
}

/// A value that is NULL where the witness has no row.
pub(crate) fn new(witness: usize, value: Expr) -> Expr {
    Expr::Placeholder { presence: Box::new(presence(witness)), value: Box::new(value) }
}

/// The value alone, if its witness has turned out to be always there.
pub(super) fn folded(presence: &Expr, value: &Expr) -> Option<Expr> {
    matches!(presence, Expr::Const { value: Datum::Bool(true), .. }).then(|| value.clone())
}

/// A relation that has a part in every row of a query. Full joins have none.
pub(crate) fn witness_of(query: &Query) -> Option<usize> {
    fn of_item(item: &FromItem) -> Option<usize> {
        match item {
            FromItem::Rte(range) => Some(*range),
            FromItem::Join { kind, left, right, .. } => match kind {
                JoinKind::Inner => of_item(left).or_else(|| of_item(right)),
                JoinKind::Left => of_item(left),
                JoinKind::Right => of_item(right),
                JoinKind::Full => None,
            },
        }
    }
    query.jointree.items.iter().find_map(of_item)
}

impl LevelPlanner<'_, '_> {
    pub(crate) fn fits_placeholder(&self, value: &Expr) -> bool {
        let max_cost = MAX_OPERATORS * self.builder.ctx.settings.cpu_operator_cost;
        !super::pullup::has_level_up(value) && self.expr_cost(value).is_ok_and(|cost| cost.total < max_cost)
    }

    /// Notes the columns of a dissolved subquery's relations that now have too many copies.
    pub(crate) fn count_copies(&mut self, tree: &mut JoinTree, of: &RelSet) {
        let mut copies = BTreeMap::<_, usize>::new();
        let mut count = |node: &Expr, _| {
            if let Expr::Var(var) = node
                && of.contains(var.rt)
            {
                *copies.entry((var.rt, var.attno)).or_default() += 1;
            }
            true
        };
        visit::visit_query(&self.query, 0, &mut count);
        super::pullup::each_qual(tree, &mut |qual| visit::visit(qual, 0, &mut count));
        copies.retain(|_, count| *count > MAX_COPIES);
        self.much_copied.extend(copies.into_keys());
    }

    /// Replaces placeholders by their values wherever no outer join has been done that could lack the witness. Indexes and
    /// estimates need that, and so does the witness's own scan, which sets its presence only after its conditions.
    pub(crate) fn unwrap_placeholders(&mut self, tree: &mut JoinTree) {
        if self.witnesses.is_empty() {
            return;
        }
        let mut present = self.witnesses.clone();
        unwrap_in_tree(tree, &mut present);
        visit::rewrite_query(&mut self.query, 0, &mut |node, _| unwrap(node, &present));
        self.witnesses = self.witnesses.difference(&present);
    }
}

/// Goes through the joins in the order in which they are written to be done, and takes what they null out of `present`.
fn unwrap_in_tree(tree: &mut JoinTree, present: &mut RelSet) {
    let (quals, nulled) = match tree {
        JoinTree::Rel(_) => return,
        JoinTree::From { items, quals } => {
            items.iter_mut().for_each(|item| unwrap_in_tree(item, present));
            (&mut quals[..], RelSet::new())
        }
        JoinTree::Join { join, left, right, quals } => {
            unwrap_in_tree(left, present);
            unwrap_in_tree(right, present);
            match join {
                // Its equalities must go on naming both sides.
                JoinType::Full => (&mut quals[..0], left.relids().union(&right.relids())),
                JoinType::Left | JoinType::Anti => (&mut quals[..], right.relids()),
                _ => (&mut quals[..], RelSet::new()),
            }
        }
    };
    quals.iter_mut().for_each(|qual| visit::rewrite(qual, 0, &mut |node, _| unwrap(node, present)));
    *present = present.difference(&nulled);
}

/// A visitor.
fn unwrap(node: &mut Expr, present: &RelSet) -> bool {
    while let Expr::Placeholder { presence, value } = node
        && matches!(**presence, Expr::Var(witness) if present.contains(witness.rt))
    {
        *node = (**value).clone();
    }
    true
}

impl Builder<'_> {
    /// Makes the node that reads a witness set its presence.
    pub(crate) fn mark_presence(&mut self, level: &Level, path: &Path, node: NodeId) {
        let passes_on =
            matches!(path.kind, PathKind::Material(_) | PathKind::Memoize { .. } | PathKind::Distinct { .. });
        if let Some(witness) =
            path.relids.singleton().filter(|range| level.witnesses.contains(*range) && !passes_on)
        {
            let step = Step::Copy {
                from: self.constant(Datum::Bool(true)),
                to: self.column(witness, Var::presence(witness).attno),
            };
            self.node_mut(node).project.append(Program { steps: [step].into() });
        }
    }
}
