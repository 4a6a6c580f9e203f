//! ANALYZE for indexes: statistics on their expressions, and row counts of partial indexes.

use super::sample::statistics_row;
use crate::ddl::tables::rewrite::build_row_evaluator;
use redoubt_catalog::ddl::Ddl;
use redoubt_catalog::{Index, Relation};
use redoubt_error::PgResult;
use redoubt_functions::{Attribute, Datum, TupleDesc};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::statistics::sampling::{AnalyzedColumn, RowSample};
use redoubt_statement::stored_text::read_expression;

/// Stores statistics for the expressions among an index's `columns`, and returns its estimated number of rows.
pub(super) fn analyze_index(
    scope: &StatementScope<'_>,
    table: &Relation,
    index: &Index,
    columns: &[AnalyzedColumn],
    sample: &RowSample,
) -> PgResult<f64> {
    // Skip an invalid index, which may be invalid because its expression fails.
    if sample.rows.is_empty() || !index.row.indisvalid {
        return Ok(sample.table_rows);
    }
    let mut covered = Vec::from_iter(&sample.rows);
    if let Some(predicate) = &index.predicate {
        let mut results = evaluate_for_rows(scope, table, predicate, &covered)?.1.into_iter();
        covered.retain(|_| matches!(results.next().as_deref(), Some([Datum::Bool(true)])));
    }
    let table_rows = (sample.table_rows * covered.len() as f64 / sample.rows.len() as f64).round();
    for &AnalyzedColumn { attno, statistics_target } in columns.iter().filter(|_| !covered.is_empty()) {
        let Some(text) = &index.columns[attno as usize - 1].expression else { continue };
        let (desc, rows) = evaluate_for_rows(scope, table, text, &covered)?;
        let values = RowSample { rows, table_rows, ..*sample };
        let row = statistics_row(
            scope,
            (index.oid, attno),
            &desc,
            &AnalyzedColumn { attno: 1, statistics_target },
            &values,
        )?;
        Ddl::new(scope.store(), &scope.search_path).replace_statistics(&row)?;
    }
    Ok(table_rows)
}

/// Evaluates an expression for each row, as the table's owner, and returns the results as single-column rows.
fn evaluate_for_rows(
    scope: &StatementScope<'_>,
    table: &Relation,
    text: &str,
    rows: &[&Vec<Datum>],
) -> PgResult<(TupleDesc, Vec<Vec<Datum>>)> {
    scope.tx.run_as_table_owner(table.oid, || {
        let expr = read_expression(scope, text, table)?;
        let column =
            Attribute { collation: expr.ty().collation, ..Attribute::new("expr", expr.ty().type_oid) };
        let mut evaluator = build_row_evaluator(scope, &[expr], &table.desc)?;
        let values = rows.iter().map(|row| {
            scope.session_info().backend.check_for_interrupts()?;
            scope.with_executor(|context| evaluator.evaluate(context, row))?;
            Ok(vec![evaluator.output_value(0).clone()])
        });
        Ok((TupleDesc::new([column]), values.collect::<PgResult<_>>()?))
    })
}
