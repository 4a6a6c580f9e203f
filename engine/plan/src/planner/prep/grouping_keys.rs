//! References to the keys of grouping sets.
//!
//! A key is NULL in the sets without it, so the expressions above the grouping must read it from there. Folding would hide
//! it: `NOT a IS NULL` becomes `a IS NOT NULL`, and `coalesce(a)` becomes `a`. So each use of a key first becomes a
//! reference, which the grouping replaces by its output column.

use crate::planner::collation::collated_call;
use redoubt_analyze::properties::Volatility;
use redoubt_analyze::properties::is_volatile;
use redoubt_analyze::query::{Call, ColumnType, Expr, Query};
use redoubt_analyze::visit;
use redoubt_error::PgError;
use redoubt_functions::{Datum, ScalarFn, types};
use redoubt_version::Behavior;

const NAME: &str = "grouping key";

/// Replaces the keys in the target list and in HAVING. Those in subqueries stay expressions.
pub(crate) fn refer_to_keys(query: &mut Query) {
    if query.grouping_sets.is_none() || !Behavior::OpaqueGroupingKeys.is_on() {
        return;
    }
    let targets = Vec::from_iter(query.group_by.iter().map(|key| key.target));
    let keys = Vec::from_iter(targets.iter().map(|at| query.target_list[*at].expr.clone()));
    let others = query.target_list.iter_mut().enumerate().filter(|(at, _)| !targets.contains(at));
    for expr in others.map(|(_, entry)| &mut entry.expr).chain(&mut query.having) {
        replace_keys(expr, &keys);
    }
}

fn replace_keys(expr: &mut Expr, keys: &[Expr]) {
    if let Expr::Aggregate(call) = expr {
        call.args[..call.direct_args].iter_mut().for_each(|arg| replace_keys(arg, keys));
    } else if let Some(key) = keys.iter().position(|key| key == expr) {
        // Constant keys are folded into what surrounds them, as in PostgreSQL.
        if is_volatile(expr) || visit::any(expr, &mut |part, _| matches!(part, Expr::Var(_))) {
            *expr = reference(key, expr.ty());
        }
    } else {
        visit::children_mut(expr, &mut |child| replace_keys(child, keys));
    }
}

/// The place in GROUP BY that a call refers to, if it is a reference.
pub(crate) fn referenced_key(call: &Call) -> Option<usize> {
    match call.args[..] {
        [Expr::Const { value: Datum::Int4(key), .. }] if call.proc_oid == 0 && &*call.name == NAME => {
            Some(key as usize)
        }
        _ => None,
    }
}

/// A call that is not immutable, and so is never folded.
fn reference(key: usize, ty: ColumnType) -> Expr {
    let unresolved: ScalarFn = |_, _| Err(PgError::internal("a grouping key is read below its grouping"));
    let integer = ColumnType { type_oid: types::INT4, typmod: -1, collation: 0 };
    let place = Expr::Const { value: Datum::Int4(key as i32), ty: integer };
    let mut reference = collated_call(unresolved, NAME, vec![place], ty);
    if let Expr::Call(call) = &mut reference {
        call.properties.volatility = Volatility::Stable;
    }
    reference
}
