//! COPY's DEFAULT option: a marker string in the data is replaced by the column's default value.

use super::lines::bad_format_error;
use redoubt_analyze::analyze_column_default;
use redoubt_analyze::properties;
use redoubt_analyze::query::Expr;
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_exec::{ExecContext, RowEvaluator, SessionInterface};
use redoubt_functions::{Datum, TupleDesc};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::stored_text::with_analyze_context;

/// The default expressions of the columns being copied.
pub(super) struct ColumnDefaults<'a> {
    context: &'a ExecContext<'a>,
    evaluators: Vec<Option<RowEvaluator>>,
    /// Whether any default may read rows inserted earlier by the same COPY.
    pub may_read_copied_rows: bool,
}

impl<'a> ColumnDefaults<'a> {
    /// Compiles the defaults of the columns at the given `positions` in the table.
    pub(super) fn new(
        scope: &StatementScope<'_>,
        context: &'a ExecContext<'a>,
        table: &Relation,
        positions: &[usize],
    ) -> PgResult<Self> {
        let mut defaults = ColumnDefaults { context, evaluators: Vec::new(), may_read_copied_rows: false };
        // For a domain without a default, analysis returns a NULL for the domain to check. That counts as no default.
        let is_none = |expr: &Expr| matches!(expr, Expr::Relabel { arg, .. } if matches!(**arg, Expr::Const { value: Datum::Null, .. }));
        for &at in positions {
            let expr =
                with_analyze_context(scope, |context| analyze_column_default(table, at as i16 + 1, context))?;
            let expr = expr.filter(|expr| table.desc.attrs[at].has_default || !is_none(expr));
            defaults.may_read_copied_rows |= expr.as_ref().is_some_and(properties::may_see_statement_changes);
            defaults
                .evaluators
                .push(expr.map(|expr| scope.compile(&expr, &TupleDesc::new(Vec::new()))).transpose()?);
        }
        Ok(defaults)
    }

    /// Evaluates the default of the field at index `at`.
    pub(super) fn evaluate(&mut self, at: usize, column: &str) -> PgResult<Datum> {
        let Some(evaluator) = &mut self.evaluators[at] else {
            return Err(bad_format_error("unexpected default marker in COPY data")
                .detail(format!("Column \"{column}\" has no default value.")));
        };
        evaluator.evaluate(self.context, &[])?;
        Ok(evaluator.output_value(0).clone())
    }
}
