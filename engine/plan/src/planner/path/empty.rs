//! Relations that are known to have no rows. An inner join with such a relation is not run, and UNION ALL omits such a
//! branch.
//!
//! As in PostgreSQL, the volatile calls on the other side of such a join are then not made.

use crate::builder::Builder;
use crate::join::JoinType;
use crate::metadata::Rewrite;
use crate::planner::conditions::clause::split_conjuncts;
use crate::planner::inspect;
use crate::planner::level::{LevelPlanner, SpecialJoin};
use crate::planner::path::{Path, PathKind};
use redoubt_analyze::properties;
use redoubt_analyze::query::Expr;
use redoubt_analyze::visit;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Whether FROM contains an empty relation that makes the whole join empty.
    pub(super) fn is_join_empty(&self) -> bool {
        let does_without = |special: &SpecialJoin, range: usize| match special.join_type {
            JoinType::Semi => false,
            JoinType::Left | JoinType::Anti => special.right.contains(range),
            _ => special.left.contains(range) || special.right.contains(range),
        };
        self.builder.is_enabled(Rewrite::EmptyRelations)
            && self.from_rels.iter().any(|range| {
                has_no_rows(&self.base_rels[&range].paths)
                    && !self.special_joins.iter().any(|special| does_without(special, range))
            })
    }

    /// Copies the conjuncts of HAVING that have no aggregate into WHERE, if the query has no grouping keys. Such a
    /// conjunct has the same value for all rows. If it is false, its copy in WHERE avoids reading any row.
    pub(super) fn copy_having_to_where(&mut self) {
        let is_wanted = self.query.group_by.is_empty() && self.builder.is_enabled(Rewrite::EmptyRelations);
        let Some(having) = self.query.having.as_ref().filter(|_| is_wanted) else { return };
        let mut gates = Vec::new();
        split_conjuncts(having.clone(), &mut gates);
        // Leave out parts that can fail, because a test of an aggregate may be guarding them.
        gates.retain(|gate| {
            !visit::any_node(gate, &mut |node, _| {
                matches!(node, Expr::Aggregate(_) | Expr::Grouping { .. } | Expr::SubLink(_))
                    || properties::calls_volatile(node)
                    || properties::node_can_fail(node)
            })
        });
        if !gates.is_empty() {
            gates.extend(self.query.jointree.quals.take());
            self.query.jointree.quals = Some(Expr::And(gates));
        }
    }
}

/// Removes the branches of a UNION ALL that are known to have no rows. Each branch is given as its list of paths. At
/// least one branch is kept.
pub(super) fn drop_empty_branches(builder: &Builder<'_>, branches: &mut Vec<Vec<Rc<Path>>>) {
    if !builder.is_enabled(Rewrite::EmptyRelations) {
        return;
    }
    if branches.iter().all(|paths| has_no_rows(paths)) {
        branches.truncate(1);
    } else {
        branches.retain(|paths| !has_no_rows(paths));
    }
}

/// Whether a relation is known to be empty. All its paths must be, because a parameterized path may be empty only due
/// to its join conditions.
fn has_no_rows(paths: &[Rc<Path>]) -> bool {
    !paths.is_empty() && paths.iter().all(|path| is_empty_path(path))
}

fn is_empty_path(path: &Path) -> bool {
    match &path.kind {
        PathKind::Result { conditions } => conditions.iter().any(inspect::is_false_or_null),
        PathKind::Subquery { input, .. }
        | PathKind::SetOpLeaf { input, .. }
        | PathKind::Compute { input, .. }
        | PathKind::ProjectSet { input, .. }
        | PathKind::Sort { input, .. }
        | PathKind::Unique { input, .. }
        | PathKind::Distinct { input, .. }
        | PathKind::Limit { input, .. } => is_empty_path(input),
        _ => false,
    }
}
