//! Relations that are known to have no rows. An inner join with one is not run, and UNION ALL leaves it out.
//!
//! As in PostgreSQL, the other side's volatile calls are then not made.

use crate::facts::Rewrite;
use crate::join::JoinType;
use crate::planner::conditions::clause::conjuncts;
use crate::planner::inspect;
use crate::planner::level::{LevelPlanner, SpecialJoin};
use crate::planner::path::{Path, PathKind};
use redoubt_analyze::properties;
use redoubt_analyze::query::Expr;
use redoubt_analyze::visit;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Whether FROM has an empty relation of which each joined row needs a row.
    pub(super) fn needs_empty_relation(&self) -> bool {
        let does_without = |special: &SpecialJoin, range: usize| match special.join {
            JoinType::Semi => false,
            JoinType::Left | JoinType::Anti => special.right.contains(range),
            _ => special.left.contains(range) || special.right.contains(range),
        };
        self.builder.allows(Rewrite::EmptyRelations)
            && self.from.iter().any(|range| {
                has_no_rows(&self.bases[&range].paths)
                    && !self.special.iter().any(|special| does_without(special, range))
            })
    }

    /// Takes the empty ones out of the branches of UNION ALL, each given by its paths. One always stays.
    pub(super) fn drop_empty_branches(&self, branches: &mut Vec<Vec<Rc<Path>>>) {
        if !self.builder.allows(Rewrite::EmptyRelations) {
            return;
        }
        if branches.iter().all(|paths| has_no_rows(paths)) {
            branches.truncate(1);
        } else {
            branches.retain(|paths| !has_no_rows(paths));
        }
    }

    /// Without grouping keys, a part of HAVING that has no aggregate is the same for all rows. A copy in WHERE spares reading them.
    pub(super) fn gate_by_having(&mut self) {
        let is_wanted = self.query.group_by.is_empty() && self.builder.allows(Rewrite::EmptyRelations);
        let Some(having) = self.query.having.as_ref().filter(|_| is_wanted) else { return };
        let mut gates = Vec::new();
        conjuncts(having.clone(), &mut gates);
        // An aggregate's test may be there to keep another part from failing.
        gates.retain(|gate| {
            !visit::any(gate, &mut |node, _| {
                matches!(node, Expr::Aggregate(_) | Expr::Grouping { .. } | Expr::SubLink(_))
                    || properties::calls_volatile(node)
                    || properties::can_fail(node)
            })
        });
        if !gates.is_empty() {
            gates.extend(self.query.jointree.quals.take());
            self.query.jointree.quals = Some(Expr::And(gates));
        }
    }
}

/// A parameterized path may be empty by its join's conditions alone.
fn has_no_rows(paths: &[Rc<Path>]) -> bool {
    !paths.is_empty() && paths.iter().all(|path| is_empty(path))
}

fn is_empty(path: &Path) -> bool {
    match &path.kind {
        PathKind::Result { conditions } => conditions.iter().any(inspect::never_holds),
        PathKind::Subquery { sub, .. }
        | PathKind::SetLeaf { sub, .. }
        | PathKind::Compute { sub, .. }
        | PathKind::ProjectSet { sub, .. }
        | PathKind::Sort { sub, .. }
        | PathKind::Unique { sub, .. }
        | PathKind::Distinct { sub, .. }
        | PathKind::Limit { sub, .. } => is_empty(sub),
        _ => false,
    }
}
