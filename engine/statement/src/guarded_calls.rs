//! Determines the functions on which a statement needs EXECUTE: those that it evaluates, which may be fewer than those
//! it mentions.
//!
//! Unused subquery columns are removed from the query itself, so no plan can call a function whose privilege was not
//! checked.

use crate::privileges::{called_functions, filter_restricted_functions, functions_with_custom_acl};
use crate::scope::StatementScope;
use crate::stored_text::virtual_columns;
use redoubt_analyze::query::{CommandType, Distinct, Expr, Query, RteKind, SetOp, SetOperation, SubLinkKind};
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use redoubt_functions::{Attribute, Datum, Oid};
use redoubt_version::Behavior;
use std::collections::BTreeSet;

/// A set of attribute numbers, in which 0 means the whole row.
type ColumnSet = BTreeSet<i16>;

/// Returns the functions in a query that need an EXECUTE check, because not every role may execute them. If the query
/// mentions any such function, the query's unused columns are removed first.
pub(crate) fn calls_needing_execute_check(
    scope: &StatementScope<'_>,
    query: &mut Query,
) -> PgResult<Vec<Oid>> {
    if mentioned_restricted_functions(scope, query)?.is_empty() {
        return Ok(Vec::new());
    }
    visit::rewrite_query(query, 0, &mut |node, _| {
        if let Expr::SubLink(link) = node
            && link.kind == SubLinkKind::Exists
        {
            clear_unread_outputs(&mut link.query, &ColumnSet::new());
        }
        true
    });
    visit::for_each_query(query, 0, &mut |level, _| clear_unread_input_columns(level));
    visit::for_each_query(query, 0, &mut |level, _| clear_unread_cte_outputs(level));
    mentioned_restricted_functions(scope, query)
}

fn mentioned_restricted_functions(scope: &StatementScope<'_>, query: &mut Query) -> PgResult<Vec<Oid>> {
    let (mut guarded, mut tables) = (functions_with_custom_acl(&scope.catalog(), query)?, Vec::new());
    if Behavior::VirtualColumns.is_enabled() {
        visit::for_each_query(query, 0, &mut |level, _| collect_virtual_column_tables(level, &mut tables));
    }
    for (table, read) in tables {
        let columns = virtual_columns(scope, &*scope.relation(table)?)?;
        let computed = columns.expressions().filter(|(attno, _)| read.contains(attno) || read.contains(&0));
        guarded.extend(filter_restricted_functions(
            &scope.catalog(),
            called_functions(computed.map(|(_, expr)| expr)),
        )?);
    }
    Ok(guarded)
}

/// Collects the tables of a query level that have virtual generated columns, each with the columns that are read.
fn collect_virtual_column_tables(level: &Query, tables: &mut Vec<(Oid, ColumnSet)>) {
    let mut read = None;
    for (rt, entry) in level.rtable.iter().enumerate() {
        let is_of_target = entry.is_old_or_new() || matches!(entry.kind, RteKind::Excluded);
        let table = level.result_relation.filter(|_| is_of_target).unwrap_or(rt);
        if let RteKind::Relation { relid, desc, .. } = &level.rtable[table].kind
            && desc.attrs.iter().any(Attribute::is_virtual)
        {
            tables.push((*relid, read.get_or_insert_with(|| referenced_columns_by_rte(level))[rt].clone()));
        }
    }
}

/// Returns, for each range table entry of one query level, the columns that are read from it.
fn referenced_columns_by_rte(level: &Query) -> Vec<ColumnSet> {
    let mut read = vec![ColumnSet::new(); level.rtable.len()];
    visit::visit_query(level, 0, &mut |node, depth| {
        if let Expr::Var(var) = node
            && var.levels_up == depth
            && let Some(columns) = read.get_mut(var.rt)
        {
            columns.insert(var.attno);
        }
        true
    });
    read
}

fn clear_unread_input_columns(level: &mut Query) {
    // The branches of a set operation, and a view that is the target of a change, are read without explicit column
    // references.
    if level.set_operation.is_some() {
        return;
    }
    let mut all_read = referenced_columns_by_rte(level);
    for rt in (0..level.rtable.len()).rev() {
        let read = &all_read[rt];
        match &mut level.rtable[rt].kind {
            RteKind::Subquery(inner) if level.result_relation != Some(rt) => {
                clear_unread_outputs(inner, read)
            }
            _ => continue,
        }
        if level.rtable[rt].lateral {
            // The lateral subquery may now read fewer columns of the earlier entries.
            all_read = referenced_columns_by_rte(level);
        }
    }
}

/// Clears the unused output columns of the non-materialized WITH queries of one query level. The WITH queries are
/// processed last to first, since a later one may read earlier ones.
fn clear_unread_cte_outputs(level: &mut Query) {
    if level.ctes.is_empty() {
        return;
    }
    let mut ctes = std::mem::take(&mut level.ctes);
    let mut read = vec![ColumnSet::new(); ctes.len()];
    collect_cte_columns_read(level, 0, 0, &mut read);
    for (at, cte) in ctes.iter_mut().enumerate() {
        // With RECURSIVE, a WITH query may also read later ones.
        collect_cte_columns_read(&mut cte.query, 1, at, &mut read);
    }
    for (at, cte) in ctes.iter_mut().enumerate().rev() {
        if !cte.recursive && !cte.materialized.unwrap_or(cte.references > 1) {
            clear_unread_outputs(&mut cte.query, &read[at]);
            visit::for_each_query(&mut cte.query, 0, &mut |inner, _| clear_unread_input_columns(inner));
        }
        collect_cte_columns_read(&mut cte.query, 1, 0, &mut read);
    }
    level.ctes = ctes;
}

/// Adds to `read` the columns that `query` reads from the CTEs defined `depth` query levels above it. CTEs with an
/// index below `first` are ignored.
fn collect_cte_columns_read(query: &mut Query, depth: usize, first: usize, read: &mut [ColumnSet]) {
    visit::for_each_query(query, depth, &mut |level, depth| {
        let mut of_level = None;
        for (rt, entry) in level.rtable.iter().enumerate() {
            if let RteKind::Cte { levels_up, index, .. } = entry.kind
                && levels_up == depth
                && index >= first
                && let Some(columns) = read.get_mut(index)
            {
                columns.extend(&of_level.get_or_insert_with(|| referenced_columns_by_rte(level))[rt]);
            }
        }
    });
}

/// Replaces with NULL each output column that is not read, does not affect which rows are returned, and has no side
/// effects.
fn clear_unread_outputs(query: &mut Query, read: &ColumnSet) {
    if read.contains(&0) || query.command != CommandType::Select {
        return;
    }
    if let Some(operation) = &query.set_operation {
        if query.sort.is_empty() && is_union_all_only(operation) {
            for entry in &mut query.rtable {
                if let RteKind::Subquery(branch) = &mut entry.kind {
                    clear_unread_outputs(branch, read);
                }
            }
        }
        return;
    }
    let distinct = query.distinct.iter().flat_map(|(Distinct::All(keys) | Distinct::On(keys))| keys);
    let windows = query.windows.iter().flat_map(|window| window.partition_by.iter().chain(&window.order_by));
    let keys = BTreeSet::from_iter(
        query.sort.iter().chain(&query.group_by).chain(distinct).chain(windows).map(|key| key.target),
    );
    let shown = query.target_list.iter_mut().enumerate().filter(|(_, entry)| !entry.junk);
    for ((at, entry), attno) in shown.zip(1..) {
        let has_effects = |node: &Expr| {
            visit::calls_made_by_node(node).any(|call| call.properties.is_volatile() || call.returns_set)
        };
        if !read.contains(&attno)
            && !keys.contains(&at)
            && !visit::any_node(&entry.expr, &mut |node, _| has_effects(node))
        {
            entry.expr = Expr::Const { value: Datum::Null, ty: entry.expr.ty() };
        }
    }
}

fn is_union_all_only(operation: &SetOperation) -> bool {
    let mut open = vec![operation];
    while let Some(next) = open.pop() {
        match next {
            SetOperation::Leaf(_) => {}
            SetOperation::Node { op: SetOp::Union, all: true, left, right, .. } => {
                open.extend([&**left, &**right])
            }
            SetOperation::Node { .. } => return false,
        }
    }
    true
}
