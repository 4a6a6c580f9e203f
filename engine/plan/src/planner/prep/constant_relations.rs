//! FROM items of one known row become `(SELECT values)`, which is pulled up: conditions then see the values.
//!
//! The values must not be volatile, nor hold an aggregate of an outer query, which counts the levels up to that.

use super::pullup::{has_level_up, lone_value};
use crate::builder::Builder;
use crate::facts::Rewrite;
use crate::flatten::any_level;
use crate::planner::inspect::returns_set;
use crate::planner::path::base::empty_query;
use redoubt_analyze::properties;
use redoubt_analyze::query::{CommandType, Expr, Query, RangeTblEntry, RteKind, TargetEntry};
use redoubt_analyze::visit;
use redoubt_error::{PgResult, unless_transient};
use redoubt_functions::types;

impl Builder<'_> {
    /// The query must have been folded.
    pub(super) fn make_constants_subqueries(&self, query: &mut Query) {
        let takes_values = query.command == CommandType::Select && self.allows(Rewrite::ValuesPullup);
        for entry in &mut query.rtable {
            let Some(row) = only_row(entry, takes_values) else { continue };
            let target_list =
                Vec::from_iter(row.iter().zip(&entry.column_names).map(|(value, name)| TargetEntry {
                    expr: value.clone(),
                    name: name.clone(),
                    junk: false,
                    target_attno: 0,
                    origin: (0, 0),
                }));
            entry.kind = RteKind::Subquery(Box::new(Query { target_list, ..empty_query() }));
        }
    }

    /// Folds the targets that pulling up has left without columns. One that fails stays, for there may be no row.
    pub(super) fn fold_pulled_up_targets(&self, query: &mut Query) -> PgResult<()> {
        // A grouping finds its keys by their form.
        for entry in query.target_list.iter_mut().filter(|_| !query.has_aggs) {
            // A set decides the number of rows, even where its values do not count.
            if !returns_set(&entry.expr)
                && !visit::any(&entry.expr, &mut |node, _| matches!(node, Expr::Var(_) | Expr::SubLink(_)))
            {
                let mut folded = entry.expr.clone();
                if unless_transient(self.fold(&mut folded))?.is_ok() {
                    entry.expr = folded;
                }
            }
        }
        self.split_output_rows(query)
    }
}

/// Whether some level reads VALUES of one row.
pub(crate) fn has_lone_values(query: &mut Query) -> bool {
    let is_lone = |entry: &RangeTblEntry| matches!(&entry.kind, RteKind::Values(rows) if rows.len() == 1);
    any_level(query, |level| level.command == CommandType::Select && level.rtable.iter().any(is_lone))
}

/// Of a function that was folded to a constant, or of VALUES.
fn only_row(entry: &RangeTblEntry, takes_values: bool) -> Option<&[Expr]> {
    let row = match (&entry.kind, lone_value(entry)) {
        (RteKind::Values(rows), _) if takes_values && rows.len() == 1 => &rows[0][..],
        (_, Some(value @ Expr::Const { ty, .. })) if ty.type_oid != types::RECORD => {
            std::slice::from_ref(value)
        }
        _ => return None,
    };
    let fits = row.iter().map(Expr::ty).eq(entry.columns.iter().copied());
    let stays = |value: &Expr| properties::is_volatile(value) || has_level_up(value) || calls_routine(value);
    (fits && !row.iter().any(stays)).then_some(row)
}

/// A user's function may be dear. VALUES calls it once; pulled up, it would be called for each row and each use.
fn calls_routine(value: &Expr) -> bool {
    visit::any(value, &mut |node, _| visit::own_calls(node).any(|call| !call.properties.is_native))
}
