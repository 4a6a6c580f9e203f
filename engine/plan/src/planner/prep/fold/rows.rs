//! Folds row constructors. A row of constants becomes a constant. A row whose fields are only selected or tested for
//! NULL is split into its fields, and never built.
//!
//! A row is not split if it is volatile, or contains a set-returning call, an aggregate or a window function. A key of
//! grouping sets is not split either, because such a key becomes NULL while its columns do not.

use crate::builder::Builder;
use crate::metadata::Rewrite;
use crate::planner::inspect;
use redoubt_analyze::properties;
use redoubt_analyze::query::{ColumnType, Expr, Query};
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, RecordValue};
use std::sync::Arc;

impl Builder<'_> {
    pub(super) fn fold_row(
        &self,
        fields: &[Expr],
        names: &[Arc<str>],
        ty: ColumnType,
    ) -> PgResult<Option<Expr>> {
        let Some(mut values) =
            super::constant_values(fields).filter(|_| self.is_enabled(Rewrite::RowFolding))
        else {
            return Ok(None);
        };
        let desc = self.row_desc(fields, names, ty)?;
        values.resize(desc.len(), Datum::Null);
        let record = RecordValue { type_oid: ty.type_oid, desc, fields: values.into() };
        Ok(Some(Expr::Const { value: Datum::Record(Arc::new(record)), ty }))
    }

    /// Applies `split_row_constructors` to the target list and HAVING, unless the query has grouping sets.
    pub(crate) fn split_output_row_constructors(&self, query: &mut Query) -> PgResult<()> {
        if query.grouping_sets.is_none() {
            for expr in query.target_list.iter_mut().map(|entry| &mut entry.expr).chain(&mut query.having) {
                self.split_row_constructors(expr)?;
            }
        }
        Ok(())
    }

    /// Replaces a field selection from a row constructor by that field, and a NULL test of a row by tests of its
    /// fields. Returns whether anything changed.
    pub(super) fn split_row_constructors(&self, expr: &mut Expr) -> PgResult<bool> {
        let mut changed = Ok(false);
        visit::rewrite(expr, 0, &mut |node, depth| {
            if depth > 0 || changed.is_err() {
                return false;
            }
            match self.eliminate_row_constructor(node) {
                Ok(Some(simpler)) => (*node, changed) = (simpler, Ok(true)),
                Ok(None) => {}
                Err(error) => changed = Err(error),
            }
            true
        });
        changed
    }

    fn eliminate_row_constructor(&self, node: &Expr) -> PgResult<Option<Expr>> {
        let (Expr::FieldSelect { arg: row, .. } | Expr::IsNull { arg: row, row: true, .. }) = node else {
            return Ok(None);
        };
        let Expr::Row { fields, names, ty: row_type } = &**row else { return Ok(None) };
        if properties::is_volatile(row)
            || inspect::returns_set(row)
            || inspect::has_aggregate(row)
            || inspect::has_window(row)
        {
            return Ok(None);
        }
        Ok(match *node {
            Expr::FieldSelect { field, ty, .. } => fields
                .get(field as usize - 1)
                .filter(|value| matches!(value, Expr::Var(_)) && value.ty() == ty)
                .cloned(),
            Expr::IsNull { negated, .. } if self.is_enabled(Rewrite::RowFolding) => {
                let desc = self.row_desc(fields, names, *row_type)?;
                let live = fields.iter().zip(desc.attrs.iter()).filter(|(_, attr)| !attr.dropped);
                let mut tests = Vec::from_iter(live.map(|(field, _)| Expr::IsNull {
                    arg: Box::new(field.clone()),
                    negated,
                    row: false,
                }));
                match tests.len() {
                    // The type has gained columns since the row was written.
                    _ if fields.len() != desc.len() => None,
                    0 | 1 => tests.pop(),
                    _ => Some(Expr::And(tests)),
                }
            }
            _ => None,
        })
    }
}

/// Whether the statement has a row constructor that reads no column, and so may become a constant.
pub(crate) fn has_constant_row(query: &Query) -> bool {
    visit::any_node_in_query(query, &mut |node, _| {
        matches!(node, Expr::Row { .. })
            && !visit::any_node(node, &mut |part, _| matches!(part, Expr::Var(_)))
    })
}

/// Folds the selection of a field from a constant row.
pub(super) fn fold_field(row: &Expr, at: usize, ty: ColumnType) -> Option<Expr> {
    let Expr::Const { value: Datum::Record(record), .. } = row else { return None };
    record
        .field_if_type_matches(at, (ty.type_oid, ty.typmod))
        .map(|value| Expr::Const { value: value.clone(), ty })
}
