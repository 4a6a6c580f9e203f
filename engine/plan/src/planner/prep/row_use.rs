//! Finds what a statement does with its rows, and which of its subqueries PostgreSQL would join.

use crate::flatten::any_query_level;
use crate::metadata::{PlannerContext, RowUse};
use redoubt_analyze::query::{CommandType, Expr, FromExpr, FromItem, Query, SubLink, SubLinkKind};

/// Returns the most demanding use of rows in any query level of a statement.
pub(crate) fn statement_row_use(statement: &mut Query, ctx: &PlannerContext<'_>) -> RowUse {
    let is_rechecked = |level: &Query| {
        !matches!(level.command, CommandType::Select | CommandType::Insert) || !level.row_marks.is_empty()
    };
    let has_one_source =
        matches!(statement.jointree.items[..], [FromItem::Rte(_)]) || statement.set_operation.is_some();
    let keeps_rows = !statement.has_aggs && statement.distinct.is_none() && statement.windows.is_empty();
    let is_cursor = ctx.tuple_fraction > 0.0;
    if any_query_level(statement, is_rechecked) {
        RowUse::Rechecked
    } else if is_cursor && has_one_source && keeps_rows {
        RowUse::Addressed
    } else {
        RowUse::Read
    }
}

/// Returns the IN, EXISTS and NOT EXISTS subqueries that are conjuncts of a level's WHERE or ON clauses. PostgreSQL
/// looks for them before it folds constants, and joins no others.
pub(crate) fn conjunct_sublinks(from: &FromExpr) -> Vec<&SubLink> {
    let mut links = Vec::new();
    from.items.iter().for_each(|item| collect_from_item(item, &mut links));
    from.quals.iter().for_each(|condition| collect_from_condition(condition, &mut links));
    links
}

fn collect_from_item<'q>(item: &'q FromItem, links: &mut Vec<&'q SubLink>) {
    if let FromItem::Join { left, right, quals, .. } = item {
        collect_from_item(left, links);
        collect_from_item(right, links);
        quals.iter().for_each(|condition| collect_from_condition(condition, links));
    }
}

fn collect_from_condition<'q>(condition: &'q Expr, links: &mut Vec<&'q SubLink>) {
    match condition {
        Expr::And(parts) => parts.iter().for_each(|part| collect_from_condition(part, links)),
        Expr::SubLink(link) if matches!(link.kind, SubLinkKind::Any | SubLinkKind::Exists) => {
            links.push(link)
        }
        Expr::Not(negated) => match &**negated {
            Expr::SubLink(link) if link.kind == SubLinkKind::Exists => links.push(link),
            _ => {}
        },
        _ => {}
    }
}
