//! Finds the fields of a RECORD value by tracing it to the expression that produces it (PostgreSQL's
//! expandRecordVariable).

use crate::analyzer::Analyzer;
use crate::query::{ColumnType, Cte, Expr, Query, RangeTblEntry, RteKind, Var};
use crate::routines::variables::{RecordFields, VariableName};
use redoubt_error::PgResult;
use redoubt_functions::types;
use std::sync::Arc;

/// Field names and types.
pub(crate) type FieldList = Vec<(Arc<str>, ColumnType)>;

/// Locates the query that contains an expression. A location starts at one of the query levels still being analyzed.
/// From there it follows a possibly empty chain of nested, already analyzed subqueries, innermost last.
#[derive(Clone)]
struct QueryLocation<'q> {
    queries: Vec<&'q Query>,
    /// The query level of the analyzer that this location starts from, counted outward from the innermost one.
    levels_up: usize,
}

impl Analyzer<'_> {
    /// The fields of a record, if they are known.
    pub(crate) fn record_fields(&self, expr: &Expr) -> PgResult<Option<FieldList>> {
        self.fields_of_expr(&QueryLocation { queries: Vec::new(), levels_up: 0 }, expr)
    }

    fn fields_of_expr(&self, location: &QueryLocation<'_>, expr: &Expr) -> PgResult<Option<FieldList>> {
        match expr {
            Expr::Row { fields, ty, names } if ty.type_oid == types::RECORD => {
                let name =
                    |at: usize| names.get(at).cloned().unwrap_or_else(|| format!("f{}", at + 1).into());
                Ok(Some(fields.iter().enumerate().map(|(at, field)| (name(at), field.ty())).collect()))
            }
            Expr::Var(var) if var.type_oid == types::RECORD => self.fields_of_var(location, var),
            Expr::Param { number, ty } if ty.type_oid == types::RECORD => {
                let names = self.params.names();
                Ok(match names.as_ref().and_then(|names| names.names.get(number - 1)) {
                    Some(VariableName { fields: RecordFields::Known(fields), .. }) => Some(fields.clone()),
                    _ => None,
                })
            }
            Expr::Call(call) if call.ty.type_oid == types::RECORD => {
                let proc = self.require_proc(call.proc_oid)?;
                let outputs = self.output_parameter_columns(&proc, &call.arg_types)?;
                Ok(outputs.map(|(names, columns)| names.into_iter().zip(columns).collect()))
            }
            _ => Ok(None),
        }
    }

    fn fields_of_var(&self, location: &QueryLocation<'_>, var: &Var) -> PgResult<Option<FieldList>> {
        let owner = self.outer_query_location(location, var.levels_up);
        let entry = &self.rtable_at(&owner)[var.rt];
        if var.attno == 0 {
            return Ok(Some(entry.column_names.iter().cloned().zip(entry.columns.iter().copied()).collect()));
        }
        if var.attno < 0 {
            return Ok(None);
        }
        match &entry.kind {
            RteKind::Subquery(query) => {
                let mut inner = owner.clone();
                inner.queries.push(query);
                self.fields_of_column(&inner, query, var.attno)
            }
            RteKind::Cte { levels_up, index, self_reference: false, .. } => {
                let mut inner = self.outer_query_location(&owner, *levels_up);
                let Some(cte) = self.ctes_at_location(&inner).get(*index) else { return Ok(None) };
                inner.queries.push(&cte.query);
                self.fields_of_column(&inner, &cte.query, var.attno)
            }
            _ => Ok(None),
        }
    }

    fn fields_of_column(
        &self,
        location: &QueryLocation<'_>,
        query: &Query,
        attno: i16,
    ) -> PgResult<Option<FieldList>> {
        let mut shown = query.target_list.iter().filter(|entry| !entry.junk);
        match shown.nth(attno as usize - 1) {
            Some(entry) => self.fields_of_expr(location, &entry.expr),
            None => Ok(None),
        }
    }

    /// The location `by` query levels further out.
    fn outer_query_location<'q>(&self, location: &QueryLocation<'q>, by: usize) -> QueryLocation<'q> {
        let kept = location.queries.len().saturating_sub(by);
        let beyond = by - (location.queries.len() - kept);
        QueryLocation { queries: location.queries[..kept].to_vec(), levels_up: location.levels_up + beyond }
    }

    fn rtable_at<'q>(&'q self, location: &QueryLocation<'q>) -> &'q [RangeTblEntry] {
        match location.queries.last() {
            Some(query) => &query.rtable,
            None => &self.enclosing_level(location.levels_up).rtable,
        }
    }

    fn ctes_at_location<'q>(&'q self, location: &QueryLocation<'q>) -> &'q [Cte] {
        match location.queries.last() {
            Some(query) => &query.ctes,
            None => &self.enclosing_level(location.levels_up).ctes,
        }
    }
}
