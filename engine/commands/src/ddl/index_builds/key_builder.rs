//! Computes an index's keys and payloads from table rows.

use redoubt_access::{TupleRef, deform_needed_columns};
use redoubt_analyze::query::Expr;
use redoubt_analyze::{properties, visit};
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_exec::{ExecContext, RowEvaluator, encode_key, encode_payload};
use redoubt_functions::{Datum, Oid, TupleDesc, io};
use redoubt_plan::compile_row_program;
use redoubt_plan::metadata::{IndexInfo, PlannerContext};
use redoubt_statement::scope::StatementScope;
use std::sync::Arc;

/// Computes an index's keys from table rows.
pub(crate) struct IndexKeyBuilder {
    pub(super) table_oid: Oid,
    pub(super) index: Arc<IndexInfo>,
    desc: TupleDesc,
    /// Whether the index reads each column of the table. The list ends with the last such column.
    pub(super) needed_columns: Vec<bool>,
    predicate: Option<RowEvaluator>,
    /// Evaluates the expression columns. It is separate from the predicate because it may fail for rows that the
    /// predicate excludes.
    expression_evaluator: Option<RowEvaluator>,
    row: Vec<Datum>,
}

impl IndexKeyBuilder {
    pub(crate) fn new(
        index: Arc<IndexInfo>,
        table: &Relation,
        planner: &PlannerContext<'_>,
    ) -> PgResult<IndexKeyBuilder> {
        let exprs: Vec<_> = index.columns.iter().filter_map(|column| column.expr.clone()).collect();
        let [evaluator, predicate] = [&exprs[..], index.predicate.as_slice()].map(|exprs| {
            (!exprs.is_empty())
                .then(|| compile_row_program(exprs, &table.desc, planner).map(RowEvaluator::new))
        });
        let (expression_evaluator, predicate) = (evaluator.transpose()?, predicate.transpose()?);
        let needed_columns = columns_read_by_index(&index, table.desc.len());
        let desc = table.desc.clone();
        Ok(IndexKeyBuilder {
            table_oid: table.oid,
            index,
            desc,
            needed_columns,
            predicate,
            expression_evaluator,
            row: Vec::new(),
        })
    }

    /// Evaluates a partial index's predicate once, before the first row, if it references no column. If the result is
    /// true, the predicate is not evaluated again.
    pub(super) fn evaluate_constant_predicate(&mut self, scope: &StatementScope<'_>) -> PgResult<()> {
        if let Some(predicate) = &self.index.predicate
            && properties::is_immutable(predicate)
            && !visit::any_node(predicate, &mut |node, _| matches!(node, Expr::Var(_)))
            && matches!(crate::ddl::tables::rewrite::evaluate_constant(scope, predicate)?, Datum::Bool(true))
        {
            self.predicate = None;
        }
        Ok(())
    }

    /// Encodes a row's key into `out` and returns whether any key column is NULL. Returns `None` if the index excludes
    /// the row.
    pub(crate) fn encode_key(
        &mut self,
        ctx: &ExecContext<'_>,
        tuple: TupleRef<'_>,
        out: &mut Vec<u8>,
    ) -> PgResult<Option<bool>> {
        out.clear();
        if !self.load_row(ctx, tuple)? {
            return Ok(None);
        }
        let IndexKeyBuilder { index, expression_evaluator, row, .. } = self;
        encode_key(index, ctx.env, column_values(index, expression_evaluator.as_ref(), row), out)
    }

    /// Encodes the index payload of the row whose key was computed most recently.
    pub(crate) fn encode_payload(&self, key: &[u8], out: &mut Vec<u8>) -> PgResult<()> {
        let values = column_values(&self.index, self.expression_evaluator.as_ref(), &self.row);
        encode_payload(&self.index, values, key, out)
    }

    /// Deforms a row and evaluates the index's expressions. Returns false if the predicate excludes the row.
    fn load_row(&mut self, ctx: &ExecContext<'_>, tuple: TupleRef<'_>) -> PgResult<bool> {
        self.row.clear();
        deform_needed_columns(tuple, &self.desc, &self.needed_columns, &mut self.row)?;
        if self.predicate.is_some() || self.expression_evaluator.is_some() {
            self.row.resize(self.desc.len(), Datum::Null);
        }
        if let Some(predicate) = &mut self.predicate {
            predicate.evaluate(ctx, &self.row)?;
            if !matches!(predicate.output_value(0), Datum::Bool(true)) {
                return Ok(false);
            }
        }
        let Some(evaluator) = &mut self.expression_evaluator else { return Ok(true) };
        evaluator.evaluate(ctx, &self.row).map(|_| true)
    }

    /// Returns the values of the index's columns for a row, or `None` if the index excludes it.
    pub(crate) fn values(
        &mut self,
        ctx: &ExecContext<'_>,
        tuple: TupleRef<'_>,
    ) -> PgResult<Option<Vec<Datum>>> {
        if !self.load_row(ctx, tuple)? {
            return Ok(None);
        }
        Ok(Some(column_values(&self.index, self.expression_evaluator.as_ref(), &self.row).cloned().collect()))
    }

    /// Formats a row's key as `(a, b)=(1, 2)`.
    pub(super) fn format_key(&mut self, ctx: &ExecContext<'_>, tuple: TupleRef<'_>) -> PgResult<String> {
        self.load_row(ctx, tuple)?;
        let IndexKeyBuilder { index, expression_evaluator, row, desc, .. } = self;
        let (mut names, mut texts) = (Vec::new(), Vec::new());
        let columns = index.columns[..index.key_column_count].iter();
        for (column, value) in columns.zip(column_values(index, expression_evaluator.as_ref(), row)) {
            names.push(match &column.expr_text {
                Some(text) => text.to_string(),
                None => redoubt_catalog::names::quote_identifier(&desc.attrs[column.attno as usize - 1].name),
            });
            texts.push(match value {
                Datum::Null => "null".to_string(),
                value => io::output_string(value, redoubt_exec::value_type(column, desc), ctx.env)?,
            });
        }
        Ok(format!("({})=({})", names.join(", "), texts.join(", ")))
    }
}

fn columns_read_by_index(index: &IndexInfo, column_count: usize) -> Vec<bool> {
    let mut needed = vec![false; column_count];
    let mut mark = |attno: i16| match attno {
        0 => needed.fill(true),
        1.. => needed[attno as usize - 1] = true,
        _ => {}
    };
    index.columns.iter().filter(|column| column.expr.is_none()).for_each(|column| mark(column.attno));
    for expr in index.columns.iter().filter_map(|column| column.expr.as_ref()).chain(&index.predicate) {
        visit::any_node(expr, &mut |node, _| {
            if let Expr::Var(var) = node {
                mark(var.attno);
            }
            false
        });
    }
    needed.truncate(needed.iter().rposition(|is_needed| *is_needed).map_or(0, |last| last + 1));
    needed
}

fn column_values<'v>(
    index: &'v IndexInfo,
    evaluator: Option<&'v RowEvaluator>,
    row: &'v [Datum],
) -> impl Iterator<Item = &'v Datum> {
    let mut expressions = 0..;
    index.columns.iter().map(move |column| match &column.expr {
        None => &row[column.attno as usize - 1],
        Some(_) => {
            let at = expressions.next().expect("the range has no end");
            evaluator.expect("an index over expressions computes them").output_value(at)
        }
    })
}
