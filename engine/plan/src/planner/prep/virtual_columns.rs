//! Replaces virtual generated columns by their expressions before planning, so that no scan of either executor sees
//! them.

use crate::metadata::PlannerContext;
use crate::planner::inspect;
use crate::planner::plan::modify_tree::TABLEOID;
use redoubt_analyze::query::*;
use redoubt_analyze::{VirtualColumns, null_unless_row_present, visit};
use redoubt_error::PgResult;
use redoubt_functions::{Attribute, Datum, Oid};
use redoubt_version::Behavior;

pub(crate) fn expand_virtual_columns(query: &mut Query, ctx: &PlannerContext<'_>) -> PgResult<()> {
    let mut result = Ok(());
    if Behavior::VirtualColumns.is_enabled() {
        visit::for_each_query(query, 0, &mut |query, _| {
            if result.is_ok() {
                result = expand_virtual_columns_in_level(query, ctx);
            }
        });
    }
    result
}

fn expand_virtual_columns_in_level(query: &mut Query, ctx: &PlannerContext<'_>) -> PgResult<()> {
    for rt in 0..query.rtable.len() {
        let entry = &query.rtable[rt];
        let is_of_target = entry.is_old_or_new() || matches!(entry.kind, RteKind::Excluded);
        let table = query.result_relation.filter(|_| is_of_target).unwrap_or(rt);
        if let RteKind::Relation { relid, ref desc, .. } = query.rtable[table].kind
            && desc.attrs.iter().any(Attribute::is_virtual)
        {
            expand_entry(query, rt, relid, &ctx.catalog.virtual_columns(relid)?);
        }
    }
    Ok(())
}

fn expand_entry(query: &mut Query, rt: usize, relid: Oid, columns: &VirtualColumns) {
    let is_excluded = matches!(query.rtable[rt].kind, RteKind::Excluded);
    // MERGE reads its target's columns only when a target row exists.
    let may_lack_row = query.rtable[rt].is_old_or_new()
        || query.result_relation != Some(rt)
            && query.jointree.items.iter().any(|item| is_nullable(item, rt, false));
    let has_sets = query.grouping_sets.is_some();
    visit::rewrite_query(query, 0, &mut |node, depth| {
        let Expr::Var(var) = *node else { return true };
        if (var.rt, var.levels_up) != (rt, depth) {
            return false;
        }
        let stored = |attno, ty @ ColumnType { type_oid, typmod, collation }| match attno {
            TABLEOID if is_excluded => Expr::Const { value: Datum::Oid(relid), ty },
            _ => Expr::Var(Var { attno, type_oid, typmod, collation, ..var }),
        };
        let Some(mut value) = columns.column_expr(var.attno, node.ty(), &stored) else { return false };
        if has_sets || may_lack_row && !inspect::is_null_on_null_input(&value, &|_| true) {
            value = null_unless_row_present(rt, depth, value);
        }
        // A key of grouping sets must not equal any other expression. Referring to the column's stored NULL makes this
        // one unique.
        if let (true, Expr::Case { otherwise, .. }) = (has_sets, &mut value) {
            **otherwise = Expr::Var(var);
        }
        *node = value;
        false
    });
}

/// Whether an outer join may null-extend a range-table entry.
fn is_nullable(item: &FromItem, rt: usize, from_above: bool) -> bool {
    match item {
        FromItem::Rte(own) => *own == rt && from_above,
        FromItem::Join { kind, left, right, .. } => {
            is_nullable(left, rt, from_above || matches!(kind, JoinKind::Right | JoinKind::Full))
                || is_nullable(right, rt, from_above || matches!(kind, JoinKind::Left | JoinKind::Full))
        }
    }
}
