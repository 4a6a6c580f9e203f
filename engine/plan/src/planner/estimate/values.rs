//! Evaluates the values that selectivity estimators compare with statistics.

use crate::builder::Builder;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::level::{BaseRelKind, LevelPlanner};
use crate::range::RangeKind;
use redoubt_analyze::query::{Call, Expr, SqlValueFunction, Var};
use redoubt_analyze::visit;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::{CallContext, Datum, ScalarFn};

impl Builder<'_> {
    /// Returns the current value of an expression of constants and built-in stable functions. It may be used only for
    /// estimates.
    pub(crate) fn evaluate_for_estimate(&self, expr: &Expr) -> PgResult<Option<Datum>> {
        if let Expr::Const { value, .. } = strip_relabel(expr) {
            return Ok(Some(value.clone()));
        }
        if visit::any_node(expr, &mut |node, _| {
            matches!(node, Expr::Var(_) | Expr::Param { .. } | Expr::SubLink(_))
        }) {
            return Ok(None);
        }
        let mut expr = expr.clone();
        self.folds_stable_functions.set(true);
        let folded = self.fold(&mut expr);
        self.folds_stable_functions.set(false);
        Ok(match (propagate_transient_error(folded)?.ok(), strip_relabel(&expr)) {
            (Some(()), Expr::Const { value, .. }) => Some(value.clone()),
            _ => None,
        })
    }

    /// Returns the implementation of a call, if the call may be evaluated at planning time. An immutable function
    /// always may. A stable function may if it is safe to try and the result is only used for an estimate.
    pub(crate) fn foldable_implementation(&self, call: &Call) -> PgResult<Option<ScalarFn>> {
        if call.properties.is_immutable() || !call.is_safe_to_evaluate_early() {
            return Ok(call.function.filter(|_| call.properties.is_immutable()));
        }
        let facts = self.ctx.catalog.proc(call.proc_oid)?.filter(|facts| &*facts.language == "internal");
        Ok(facts.and_then(|facts| self.ctx.catalog.internal_function(facts.symbol())))
    }

    /// Evaluates `CURRENT_DATE` and similar SQL value functions, at full precision.
    pub(crate) fn evaluate_sql_value_function(&self, function: SqlValueFunction) -> PgResult<Option<Datum>> {
        let now = Datum::TimestampTz(self.ctx.env.transaction_timestamp_us());
        let (source, args) = match function {
            SqlValueFunction::CurrentTimestamp => return Ok(Some(now)),
            SqlValueFunction::CurrentDate => ("timestamptz_date", &[now][..]),
            SqlValueFunction::LocalTimestamp => ("timestamptz_timestamp", &[now][..]),
            SqlValueFunction::CurrentUser => ("current_user", &[][..]),
            _ => return Ok(None),
        };
        self.ctx
            .catalog
            .internal_function(source)
            .map(|call| call(&CallContext::new(self.ctx.env), args))
            .transpose()
    }

    /// Whether the statement has the privileges that it needs on the relations that the planner has met so far.
    fn has_privileges(&self) -> PgResult<bool> {
        for needed in &self.permissions[self.verified_permission_count.get()..] {
            // The privileges on the past were checked before planning.
            let is_past = matches!(self.ranges[needed.rt_index].kind, RangeKind::Past(_));
            if !is_past && !self.ctx.catalog.has_privileges(needed)? {
                return Ok(false);
            }
            self.verified_permission_count.update(|count| count + 1);
        }
        Ok(true)
    }
}

impl LevelPlanner<'_, '_> {
    /// Returns the index of an operator's column operand, and the value of the other operand if it is known. If the
    /// column's statistics are hidden, the value is returned only for a leakproof operator.
    pub(crate) fn column_arg_index_and_other_value(&self, call: &Call) -> PgResult<(usize, Option<Datum>)> {
        let side = usize::from(self.local_relids(&call.args[0]).is_empty());
        if !call.properties.is_leakproof && self.are_stats_hidden(&call.args[side])? {
            return Ok((side, None));
        }
        Ok((side, self.builder.evaluate_for_estimate(&call.args[1 - side])?))
    }

    /// Whether the statistics of an expression's columns may hold values that the user must not see. Only leakproof
    /// operators may be applied to those, since the estimate or the time that it takes would reveal them. A statement
    /// that lacks a privilege is refused only after it has been planned.
    pub(crate) fn are_stats_hidden(&self, expr: &Expr) -> PgResult<bool> {
        let has_hidden_rows = visit::any_node(
            expr,
            &mut |node, _| matches!(node, Expr::Var(var) if self.stats_cover_hidden_rows(var)),
        );
        Ok(has_hidden_rows || !self.builder.has_privileges()?)
    }

    /// Whether a column's statistics cover rows that a policy or a view with `security_barrier` hides.
    fn stats_cover_hidden_rows(&self, var: &Var) -> bool {
        let inner = self.base_rels.get(&var.rt).and_then(|base| match &base.kind {
            BaseRelKind::Subquery(planned) => Some(&planned.level.from_rels),
            _ => None,
        });
        let barriers = &self.builder.security_barrier_rels;
        barriers.contains(self.builder.ranges[var.rt].parent.unwrap_or(var.rt))
            || inner.is_some_and(|from| from.overlaps(barriers))
    }
}
