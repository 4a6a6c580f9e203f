//! Predicates and traversal helpers for expressions.

use crate::flatten::{any_query_level, reads_ctes};
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_functions::{Datum, Oid};

/// Whether an expression contains a volatile call, and so may have a different value for each row. A call in a subquery
/// that runs only once is ignored.
pub(crate) fn has_per_row_volatile_call(expr: &Expr) -> bool {
    let mut varies = false;
    visit::visit(expr, 0, &mut |node, _| {
        varies |= properties::calls_volatile(node);
        !matches!(node, Expr::SubLink(link) if is_uncorrelated_scalar_or_array_sublink(link))
    });
    varies
}

/// Whether a subquery is an uncorrelated scalar or ARRAY subquery. All copies of such a subquery share one plan and one
/// value.
pub(super) fn is_uncorrelated_scalar_or_array_sublink(link: &SubLink) -> bool {
    matches!(link.kind, SubLinkKind::Expr | SubLinkKind::Array)
        && crate::planner::plan::sublink::outer_rt_indexes(&link.query).is_empty()
}

/// Whether a query may have side effects, so that it matters how often or how far it runs. Reading a materialized WITH
/// query counts as a side effect, because this function cannot see the calls in the WITH query.
pub(crate) fn may_have_side_effects(query: &mut Query) -> bool {
    properties::is_volatile_query(query)
        || reads_ctes(query)
        || any_query_level(query, |level| !level.row_marks.is_empty())
}

/// Whether an expression contains a set-returning call outside of subqueries.
pub(crate) fn returns_set(expr: &Expr) -> bool {
    visit::any_node(expr, &mut |node, depth| {
        depth == 0 && matches!(node, Expr::Call(call) if call.returns_set)
    })
}

/// Whether an expression contains an aggregate of this query level.
pub(crate) fn has_aggregate(expr: &Expr) -> bool {
    visit::any_node(expr, &mut |node, depth| matches!(node, Expr::Aggregate(agg) if agg.levels_up == depth))
}

/// Whether an expression contains a window function of this query level.
pub(crate) fn has_window(expr: &Expr) -> bool {
    visit::any_node(expr, &mut |node, depth| depth == 0 && matches!(node, Expr::WindowFunc(_)))
}

/// Calls `f` on every column reference, those in subqueries included.
pub(crate) fn for_each_var(expr: &Expr, f: &mut dyn FnMut(&Var)) {
    visit::visit(expr, 0, &mut |node, _| {
        if let Expr::Var(var) = node {
            f(var);
        }
        true
    });
}

/// Whether an expression reads a column of one of these relations.
pub(crate) fn references_any_range(expr: &Expr, ranges: &super::relset::RelSet) -> bool {
    visit::any_node(expr, &mut |node, _| matches!(node, Expr::Var(var) if ranges.contains(var.rt)))
}

/// Replaces each column reference by the result of `f`, including those in subqueries.
pub(crate) fn replace_vars(expr: &mut Expr, f: &mut dyn FnMut(&Var) -> Option<Expr>) {
    visit::rewrite(expr, 0, &mut |node, _| {
        let Expr::Var(var) = node else { return true };
        match f(var) {
            Some(replacement) => {
                *node = replacement;
                false
            }
            None => false,
        }
    });
}

/// Whether a type is `anyelement` or a similar pseudo-type.
pub(crate) fn is_polymorphic(type_oid: Oid) -> bool {
    matches!(type_oid, 2276 | 2277 | 2283 | 2776 | 3500 | 3831 | 4537 | 5077..=5080 | 2249)
}

/// Returns the value of a boolean constant (`Some(None)` for NULL), or `None` for any other expression.
pub(crate) fn constant_bool(expr: &Expr) -> Option<Option<bool>> {
    match expr {
        Expr::Const { value: Datum::Bool(value), .. } => Some(Some(*value)),
        Expr::Const { value: Datum::Null, .. } => Some(None),
        _ => None,
    }
}

/// Whether a condition is the constant false or NULL.
pub(crate) fn is_false_or_null(condition: &Expr) -> bool {
    matches!(constant_bool(condition), Some(None | Some(false)))
}

/// Whether the expression is certain to be NULL when the columns and parameters selected by `is_null` are NULL. It is
/// not enough for the expression to be false, because NOT and other functions can turn false into true. For conditions,
/// the weaker `rejects_nulls` suffices.
pub fn is_null_on_null_input(expr: &Expr, is_null: &dyn Fn(&Expr) -> bool) -> bool {
    let null = |arg: &Expr| is_null_on_null_input(arg, is_null);
    match expr {
        Expr::Var(_) | Expr::Param { .. } => is_null(expr),
        Expr::Call(call) => call.strict && call.args.iter().any(null),
        Expr::Relabel { arg, .. }
        | Expr::CoerceViaIo { arg, .. }
        | Expr::Collate { arg, .. }
        | Expr::ArrayCoerce { arg, .. }
        | Expr::Not(arg) => null(arg),
        Expr::Placeholder { presence, value } => null(presence) || null(value),
        // Over an empty array ANY is false and ALL is true, even for a NULL.
        Expr::ScalarArrayOp { call, .. } => {
            call.strict && is_non_empty_array(&call.args[1]) && null(&call.args[0])
        }
        _ => false,
    }
}

fn is_non_empty_array(expr: &Expr) -> bool {
    match expr {
        Expr::Const { value: Datum::Array(array), .. } => !array.elems.is_empty(),
        Expr::Array { elements, multidim, .. } => !multidim && !elements.is_empty(),
        _ => false,
    }
}

/// Whether a condition cannot be true when all columns selected by `of_interest` are NULL (`find_nonnullable_rels` for
/// one set of columns).
pub(crate) fn rejects_nulls(expr: &Expr, of_interest: &dyn Fn(&Var) -> bool) -> bool {
    let null =
        |arg: &Expr| is_null_on_null_input(arg, &|leaf| matches!(leaf, Expr::Var(var) if of_interest(var)));
    match expr {
        Expr::And(args) => args.iter().any(|arg| rejects_nulls(arg, of_interest)),
        Expr::Or(args) => args.iter().all(|arg| rejects_nulls(arg, of_interest)),
        Expr::BooleanTest { arg, value: Some(true), negated: false } => rejects_nulls(arg, of_interest),
        Expr::BooleanTest { arg, value: Some(false), negated: false }
        | Expr::BooleanTest { arg, value: None, negated: true }
        | Expr::IsNull { arg, negated: true, row: false } => null(arg),
        Expr::ScalarArrayOp { call, any: true } => call.strict && null(&call.args[0]),
        other => null(other),
    }
}

/// Expands `value op ANY|ALL (array)` into one comparison per element, if the array is a constant.
pub(crate) fn expand_array_comparison(call: &Call) -> Option<impl ExactSizeIterator<Item = Call>> {
    let Expr::Const { value: Datum::Array(array), ty } = &call.args[1] else { return None };
    let ty = ColumnType { type_oid: array.elem_type, ..*ty };
    Some(array.elems.iter().map(move |value| {
        let mut call = call.clone();
        call.args[1] = Expr::Const { value: value.clone(), ty };
        call.arg_types[1] = ty.type_oid;
        call
    }))
}

/// Replaces the `CaseTest` node, which stands for the tested value, by `value`. `expr` is a WHEN of a simple CASE, an
/// array element cast, or a comparison with a subquery's column. Nested expressions of these kinds keep their own
/// `CaseTest` nodes.
pub(crate) fn replace_case_test(expr: &mut Expr, value: &mut dyn FnMut(ColumnType) -> Expr) {
    visit::rewrite(expr, 0, &mut |node, _| {
        match node {
            Expr::CaseTest(ty) => *node = value(*ty),
            Expr::Case { arg: Some(arg), .. } | Expr::ArrayCoerce { arg, .. } => {
                replace_case_test(arg, value)
            }
            Expr::SubLink(_) => {}
            _ => return true,
        }
        false
    });
}
