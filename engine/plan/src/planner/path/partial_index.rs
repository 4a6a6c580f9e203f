//! Uses the predicate of a partial index to simplify the conditions of its scans.

use crate::builder::Builder;
use crate::metadata::IndexInfo;
use crate::planner::conditions::clause::{Clause, split_conjuncts};
use crate::planner::conditions::implication::implies;
use crate::planner::level::LevelPlanner;
use crate::planner::path::IndexClause;
use crate::planner::prep::expand::stored_expr_for_range;
use redoubt_analyze::query::{CommandType, Expr};
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Returns the restrictions that a partial index's predicate does not imply, or `None` if all restrictions must be
    /// tested. All must be tested if the statement locks or modifies rows, because a recheck may see a row version that
    /// is not in the index.
    pub(crate) fn restrictions_not_implied_by_index(
        &self,
        range: usize,
        index: &IndexInfo,
        restrictions: &[Rc<Clause>],
    ) -> PgResult<Option<Vec<Rc<Clause>>>> {
        if index.predicate.is_none() || index.is_bitmap_only() || self.builder.may_recheck_rows() {
            return Ok(None);
        }
        let (predicate, mut left) = (unimplied_predicate_parts(self.builder, range, index, &[])?, Vec::new());
        for clause in restrictions {
            left.extend(
                (!implies(self.builder, &Vec::from_iter(&predicate), &clause.expr)?).then(|| clause.clone()),
            );
        }
        Ok(Some(left))
    }

    /// Returns the columns that are read only by restrictions that the index's predicate implies.
    pub(crate) fn columns_only_in_implied_clauses(
        &self,
        range: usize,
        index: &IndexInfo,
        unsettled: &[Rc<Clause>],
        conditions: &[IndexClause],
    ) -> Vec<i16> {
        // Rows may be sorted by any column that is equal to a column of the query order.
        let has_equals =
            self.equivalence_classes.iter().any(|class| !class.has_constant && class.members.len() > 1);
        if index.predicate.is_none()
            || self.from_rels.only_member() != Some(range)
            || has_equals
            || self.query.command != CommandType::Select
        {
            return Vec::new();
        }
        let mut columns = self.builder.used_columns(range);
        columns.retain(|attno| {
let reads = &mut |node: &Expr, _: usize| matches!(node, Expr::Var(var) if (var.rt, var.attno) == (range, *attno));
let mut tested = unsettled.iter().chain(conditions.iter().map(|condition| &condition.clause));
!visit::any_node_in_query(&self.query, reads) && !tested.any(|clause| visit::any_node(&clause.expr, reads))
});
        columns
    }
}

/// Returns the parts of a partial index's predicate that do not follow from a scan's index conditions.
pub(crate) fn unimplied_predicate_parts(
    builder: &Builder<'_>,
    range: usize,
    index: &IndexInfo,
    conditions: &[IndexClause],
) -> PgResult<Vec<Expr>> {
    let Some(predicate) = &index.predicate else { return Ok(Vec::new()) };
    let mut predicate = stored_expr_for_range(predicate, range, builder.ctx)?;
    builder.fold_condition(&mut predicate)?;
    let known = Vec::from_iter(conditions.iter().map(|condition| &condition.clause.expr));
    let (mut parts, mut beyond) = (Vec::new(), Vec::new());
    split_conjuncts(predicate, &mut parts);
    for part in parts {
        beyond.extend((!implies(builder, &known, &part)?).then_some(part));
    }
    Ok(beyond)
}
