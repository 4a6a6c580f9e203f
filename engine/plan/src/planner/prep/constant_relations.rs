//! Converts FROM items with one known row to `(SELECT values)`, which is then pulled up, so that conditions see the
//! values.
//!
//! The values must not be volatile. They must not contain an aggregate of an outer query either, because its
//! `levels_up` would become wrong.

use super::pullup::{has_outer_aggregate, scalar_function_call};
use crate::builder::Builder;
use crate::flatten::any_query_level;
use crate::metadata::Rewrite;
use crate::planner::inspect::returns_set;
use redoubt_analyze::properties;
use redoubt_analyze::query::{CommandType, Expr, Query, RangeTblEntry, RteKind, TargetEntry};
use redoubt_analyze::visit;
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::types;

impl Builder<'_> {
    /// Converts the single-row FROM items of a query to subqueries. The query must already be folded.
    pub(super) fn convert_constant_relations(&self, query: &mut Query) {
        let takes_values = query.command == CommandType::Select && self.is_enabled(Rewrite::ValuesPullup);
        for entry in &mut query.rtable {
            let Some(row) = single_constant_row(entry, takes_values) else { continue };
            let target_list =
                Vec::from_iter(row.iter().zip(&entry.column_names).map(|(value, name)| TargetEntry {
                    expr: value.clone(),
                    name: name.clone(),
                    junk: false,
                    target_attno: 0,
                    origin: (0, 0),
                }));
            entry.kind = RteKind::Subquery(Box::new(Query { target_list, ..Query::default() }));
        }
    }

    /// Folds the targets that refer to no columns after pull-up. A target whose folding raises an error stays unfolded,
    /// because the query may return no row and so never raise it.
    pub(super) fn fold_pulled_up_targets(&self, query: &mut Query) -> PgResult<()> {
        // Skip grouped queries, because a grouping matches its keys by their structure.
        for entry in query.target_list.iter_mut().filter(|_| !query.has_aggs) {
            // A set-returning call determines the number of rows, even if its values are unused.
            if !returns_set(&entry.expr)
                && !visit::any_node(&entry.expr, &mut |node, _| {
                    matches!(node, Expr::Var(_) | Expr::SubLink(_))
                })
            {
                let mut folded = entry.expr.clone();
                if propagate_transient_error(self.fold(&mut folded))?.is_ok() {
                    entry.expr = folded;
                }
            }
        }
        self.split_output_row_constructors(query)
    }
}

/// Whether any query level reads a VALUES list that has a single row.
pub(crate) fn has_single_row_values_list(query: &mut Query) -> bool {
    let is_lone = |entry: &RangeTblEntry| matches!(&entry.kind, RteKind::Values(rows) if rows.len() == 1);
    any_query_level(query, |level| level.command == CommandType::Select && level.rtable.iter().any(is_lone))
}

/// Returns the only row of a VALUES list, or of a function that was folded to a constant.
fn single_constant_row(entry: &RangeTblEntry, takes_values: bool) -> Option<&[Expr]> {
    let row = match (&entry.kind, scalar_function_call(entry)) {
        (RteKind::Values(rows), _) if takes_values && rows.len() == 1 => &rows[0][..],
        (_, Some(value @ Expr::Const { ty, .. })) if ty.type_oid != types::RECORD => {
            std::slice::from_ref(value)
        }
        _ => return None,
    };
    let fits = row.iter().map(Expr::ty).eq(entry.columns.iter().copied());
    let stays = |value: &Expr| {
        properties::is_volatile(value) || has_outer_aggregate(value) || calls_user_function(value)
    };
    (fits && !row.iter().any(stays)).then_some(row)
}

/// Whether a value calls a user-defined function, which may be expensive. VALUES calls it once, but after pull-up it
/// would be called for each row and each use.
fn calls_user_function(value: &Expr) -> bool {
    visit::any_node(value, &mut |node, _| {
        visit::calls_made_by_node(node).any(|call| !call.properties.is_native)
    })
}
