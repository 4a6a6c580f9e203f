//! Index conditions and estimates that extensions supply. For example, `st_dwithin(a, b, 5)` implies `a && st_expand(b,
//! 5)`. The index tests the implied condition, and the call remains as a filter.

use super::index_paths::matches_column;
use crate::builder::Builder;
use crate::metadata::IndexColumn;
use crate::planner::conditions::clause::{Clause, as_binary_operator};
use crate::planner::level::LevelPlanner;
use redoubt_analyze::query::{Call, CallForm, Expr};
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::Datum;
use redoubt_functions::extension::{self, ExtensionSymbol, Operand, SelectivityFn};
use redoubt_version::is_built_in;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Returns conditions on an index column that are true whenever the clause is. They share the clause's serial
    /// number and selectivity.
    pub(crate) fn implied_index_clauses(
        &self,
        range: usize,
        column: &IndexColumn,
        clause: &Clause,
    ) -> PgResult<Vec<Rc<Clause>>> {
        let mut found = Vec::new();
        if let Some(call) = as_extension_call(&clause.expr)
            && let Some(side) = call.args[..2].iter().position(|arg| matches_column(range, column, arg))
        {
            for expr in self.builder.ctx.catalog.implied_conditions(call, side)? {
                let selectivity = self.clause_selectivity(clause)?.into();
                found.push(Rc::new(Clause { selectivity, ..clause.with_expr(expr) }));
            }
        }
        Ok(found)
    }

    /// Returns the selectivity from an extension's estimator: that of the operator, or of the operator that a function
    /// implies.
    pub(crate) fn extension_selectivity(&self, expr: &Expr) -> PgResult<Option<f64>> {
        let Some(call) = as_extension_call(expr) else { return Ok(None) };
        let Some(estimator) = extension_estimator(self.builder, call)? else { return Ok(None) };
        let is_hidden = self.are_stats_hidden(expr)?;
        let (mut known, mut not_null) = (Vec::new(), 1.0);
        for arg in &call.args[..2] {
            let stats = self.column_stat_data(arg)?.and_then(|facts| facts.stats).filter(|_| !is_hidden);
            not_null *= stats.as_ref().map_or(1.0, |stats| 1.0 - stats.null_fraction);
            known.push((self.builder.evaluate_for_estimate(arg)?, stats));
        }
        let operands = [0, 1].map(|side| match &known[side] {
            (Some(value), _) if !value.is_null() => Operand::Value(value),
            (_, Some(stats)) => Operand::ColumnStatistics(&stats.type_specific_stats),
            _ => Operand::Unknown,
        });
        let share = match call
            .args
            .get(2)
            .map(|distance| self.builder.evaluate_for_estimate(distance))
            .transpose()?
        {
            None => estimator(operands, 0.0),
            Some(Some(Datum::Float8(distance))) => estimator(operands, distance),
            Some(_) => estimator([Operand::Unknown; 2], 0.0),
        };
        Ok(propagate_transient_error(share)?
            .ok()
            .filter(|share| !share.is_nan())
            .map(|share| share.clamp(0.0, 1.0) * not_null))
    }
}

fn extension_estimator(builder: &Builder<'_>, call: &Call) -> PgResult<Option<SelectivityFn>> {
    let catalog = builder.ctx.catalog;
    let operator = match call.form {
        CallForm::Operator { oid, .. } => Some(oid),
        _ => catalog.implied_conditions(call, 0)?.first().and_then(as_binary_operator).map(|(_, oid)| oid),
    };
    let facts = operator.map(|oid| catalog.operator(oid)).transpose()?.flatten();
    Ok(match facts.and_then(|facts| extension::lookup_symbol(facts.restrict_estimator.as_deref()?)) {
        Some(ExtensionSymbol::Selectivity(estimator)) => Some(estimator),
        _ => None,
    })
}

fn as_extension_call(expr: &Expr) -> Option<&Call> {
    match expr {
        Expr::Call(call) if !is_built_in(call.proc_oid) && call.args.len() >= 2 => Some(call),
        _ => None,
    }
}
