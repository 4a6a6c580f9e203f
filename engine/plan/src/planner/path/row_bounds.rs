//! Converts a row comparison into a bound on several columns of a B-tree.

use super::index_paths::matches_column;
use crate::metadata::IndexInfo;
use crate::planner::conditions::clause::Clause;
use crate::planner::conditions::equivalence::operator_expr;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{IndexClause, IndexClauseTest};
use redoubt_analyze::query::{CallForm, Expr, RowCompareOp};
use redoubt_error::PgResult;
use std::rc::Rc;

const LESS_EQUAL_STRATEGY: u8 = 2;
const GREATER_EQUAL_STRATEGY: u8 = 4;

impl LevelPlanner<'_, '_> {
    /// Builds an index bound from the leading fields of a row comparison that match the index's columns from `first`
    /// on. Those columns must all have the same sort direction.
    pub(crate) fn row_comparison_bound(
        &self,
        range: usize,
        index: &IndexInfo,
        first: usize,
        clause: &Rc<Clause>,
    ) -> PgResult<Option<IndexClause>> {
        let Expr::RowCompare { calls, equalities, op } = &clause.expr else { return Ok(None) };
        let (catalog, columns) = (self.builder.ctx.catalog, &index.columns[first..index.key_column_count]);
        let side = usize::from(!matches_column(range, &columns[0], &calls[0].args[0]));
        let (op, written, commuted) = match op {
            RowCompareOp::Less | RowCompareOp::LessEqual => {
                (RowCompareOp::LessEqual, LESS_EQUAL_STRATEGY, GREATER_EQUAL_STRATEGY)
            }
            _ => (RowCompareOp::GreaterEqual, GREATER_EQUAL_STRATEGY, LESS_EQUAL_STRATEGY),
        };
        let (mut values, mut inclusive) = (Vec::new(), Vec::new());
        for (call, column) in
            calls.iter().zip(columns).take_while(|(_, column)| column.descending == columns[0].descending)
        {
            let CallForm::Operator { oid, .. } = call.form else { break };
            let fits = matches_column(range, column, &call.args[side])
                && self.is_fixed_during_scan(range, &call.args[1 - side])
                && self.operator_strategy(index, column, call, oid)?.is_some();
            let Some(facts) = catalog.operator(oid)?.filter(|_| fits) else { break };
            let operator =
                catalog.btree_operator(column.family, written, facts.left_type, facts.right_type)?;
            let (left, right) = (call.args[0].clone(), call.args[1].clone());
            let Some(Expr::Call(wider)) =
                operator_expr(self.builder, operator, left, right, call.input_collation)?
            else {
                break;
            };
            inclusive.push(*wider);
            values.push(call.args[1 - side].clone());
        }
        let is_derived = values.len() < calls.len();
        let narrowed = |expr| Rc::new(clause.with_expr(expr));
        let clause = match values.len() {
            0 => return Ok(None),
            _ if !is_derived => clause.clone(),
            1 => narrowed(Expr::Call(inclusive.remove(0).into())),
            count => {
                narrowed(Expr::RowCompare { calls: inclusive, equalities: equalities[..count].to_vec(), op })
            }
        };
        let test = IndexClauseTest::Compare { strategy: [written, commuted][side], value: values.remove(0) };
        Ok(Some(IndexClause {
            column: first,
            clause,
            test,
            later_column_values: values,
            is_implied_by_condition: is_derived,
        }))
    }
}
