//! Protects the references to the keys of grouping sets from folding.
//!
//! A key is NULL in the sets that lack it, so the expressions above the grouping must read it from the grouping's
//! output. Folding could hide the key: `NOT a IS NULL` becomes `a IS NOT NULL`, and `coalesce(a)` becomes `a`. Each use
//! of a key is therefore first replaced by a reference, which the grouping later replaces by its output column.

use crate::planner::collation::collated_call;
use redoubt_analyze::properties::Volatility;
use redoubt_analyze::properties::is_volatile;
use redoubt_analyze::query::{Call, ColumnType, Expr, Query};
use redoubt_analyze::visit;
use redoubt_error::PgError;
use redoubt_functions::{Datum, ScalarFn, types};
use redoubt_version::Behavior;

const KEY_REFERENCE_FUNCTION_NAME: &str = "grouping key";

/// Replaces each grouping key in the target list and in HAVING by a reference to its GROUP BY entry. Keys inside
/// subqueries are left as they are.
pub(crate) fn replace_keys_with_references(query: &mut Query) {
    for_each_grouped_expr(query, replace_keys);
}

/// Replaces the expressions that only folding has made equal to a key, such as `a + (1 + 1)` for the key `a + 2`.
pub(crate) fn replace_folded_keys_with_references(query: &mut Query) {
    for_each_grouped_expr(query, replace_folded_keys);
}

/// Calls `replace` with each expression above a query's grouping sets, and with their keys.
fn for_each_grouped_expr(query: &mut Query, replace: fn(&mut Expr, &[Expr])) {
    if query.grouping_sets.is_none() || !Behavior::OpaqueGroupingKeys.is_enabled() {
        return;
    }
    let targets = Vec::from_iter(query.group_by.iter().map(|key| key.target));
    let keys = Vec::from_iter(targets.iter().map(|at| query.target_list[*at].expr.clone()));
    let others = query.target_list.iter_mut().enumerate().filter(|(at, _)| !targets.contains(at));
    for expr in others.map(|(_, entry)| &mut entry.expr).chain(&mut query.having) {
        replace(expr, &keys);
    }
}

fn replace_folded_keys(expr: &mut Expr, keys: &[Expr]) {
    let referenced_key = |node: &Expr| match node {
        Expr::Call(call) => referenced_group_key_index(call),
        _ => None,
    };
    if matches!(expr, Expr::Aggregate(_) | Expr::SubLink(_))
        || referenced_key(expr).is_some()
        || !visit::any_node(expr, &mut |node, _| referenced_key(node).is_some())
    {
        return;
    }
    let mut expanded = expr.clone();
    visit::rewrite(&mut expanded, 0, &mut |node, _| {
        let Some(key) = referenced_key(node).and_then(|key| keys.get(key)) else { return true };
        *node = key.clone();
        false
    });
    match keys.iter().position(|key| *key == expanded) {
        Some(key) => *expr = key_reference(key, expr.ty()),
        None => visit::for_each_child_mut(expr, &mut |child| replace_folded_keys(child, keys)),
    }
}

fn replace_keys(expr: &mut Expr, keys: &[Expr]) {
    if let Expr::Aggregate(call) = expr {
        call.args[..call.direct_args].iter_mut().for_each(|arg| replace_keys(arg, keys));
    } else if let Some(key) = keys.iter().position(|key| key == expr) {
        // Constant keys are folded into what surrounds them, as in PostgreSQL.
        if is_volatile(expr) || visit::any_node(expr, &mut |part, _| matches!(part, Expr::Var(_))) {
            *expr = key_reference(key, expr.ty());
        }
    } else {
        visit::for_each_child_mut(expr, &mut |child| replace_keys(child, keys));
    }
}

/// Returns the index in GROUP BY that a call refers to, if the call is a key reference.
pub(crate) fn referenced_group_key_index(call: &Call) -> Option<usize> {
    match call.args[..] {
        [Expr::Const { value: Datum::Int4(key), .. }]
            if call.proc_oid == 0 && &*call.name == KEY_REFERENCE_FUNCTION_NAME =>
        {
            Some(key as usize)
        }
        _ => None,
    }
}

/// Builds a reference to a grouping key. It is represented as a call of a stable function, so that constant folding
/// leaves it alone.
fn key_reference(key: usize, ty: ColumnType) -> Expr {
    let unresolved: ScalarFn = |_, _| Err(PgError::internal("a grouping key is read below its grouping"));
    let integer = ColumnType { type_oid: types::INT4, typmod: -1, collation: 0 };
    let place = Expr::Const { value: Datum::Int4(key as i32), ty: integer };
    let mut reference = collated_call(unresolved, KEY_REFERENCE_FUNCTION_NAME, vec![place], ty);
    if let Expr::Call(call) = &mut reference {
        call.properties.volatility = Volatility::Stable;
    }
    reference
}
