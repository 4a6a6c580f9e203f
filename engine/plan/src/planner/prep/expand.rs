//! Inlines calls of built-in SQL-language functions.
//!
//! A body without FROM becomes an expression, as in PostgreSQL's `inline_function`
//! (src/backend/optimizer/util/clauses.c). A body with FROM becomes a scalar subquery, whereas PostgreSQL would call
//! its executor for each row. The result is the same, and the planner can optimize the subquery.
//!
//! A volatile argument must still be computed exactly once.

use crate::builder::Builder;
use crate::metadata::{PlannerContext, SqlBody};
use crate::planner::inspect;
use crate::planner::path::index_paths::rebind_index_expr;
use redoubt_analyze::properties::{self, Volatility};
use redoubt_analyze::query::*;
use redoubt_analyze::visit::{self, replace_param_with_argument};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_version::is_built_in;

/// The maximum nesting depth of inlined calls. Inlining can copy a call's arguments, and deeper nesting would multiply
/// the copies, so the outer calls are not inlined.
const MAX_INLINING_DEPTH: usize = 6;

/// Inlines the calls of built-in SQL-language functions in a statement. This runs before all other rewrites.
pub(crate) fn expand_sql_calls(query: &mut Query, ctx: &PlannerContext<'_>) -> PgResult<()> {
    let mut result = Ok(());
    visit::rewrite_query(query, 0, &mut |node, _| {
        if result.is_ok() {
            result = expand_node(node, true, ctx);
        }
        result.is_ok()
    });
    result
}

/// Inlines calls in an expression over one row, such as a constraint, an index's key or an expression of PL/pgSQL. No
/// subquery can run there. Its privileges are not checked again either, so a call stays if it may have an effect or
/// reach a user's cast.
pub(crate) fn expand_sql_calls_over_row(expr: &mut Expr, ctx: &PlannerContext<'_>) -> PgResult<()> {
    let mut result = Ok(());
    visit::rewrite(expr, 0, &mut |node, _| {
        if let Expr::Call(call) = node
            && call.properties.volatility != Volatility::Volatile
            && call.args.iter().all(|arg| is_built_in(arg.ty().type_oid))
            && result.is_ok()
        {
            result = expand_node(node, false, ctx);
        }
        result.is_ok()
    });
    result
}

/// Returns an index's predicate, a constraint or a partition key as an expression over the table `range`. Its calls are
/// inlined as the statement's are, so that the two can be compared.
pub(crate) fn stored_expr_for_range(expr: &Expr, range: usize, ctx: &PlannerContext<'_>) -> PgResult<Expr> {
    let mut expr = rebind_index_expr(expr, range);
    expand_sql_calls_over_row(&mut expr, ctx).map(|()| expr)
}

/// Replaces a node by its function's body, if it is a call that can be inlined. The caller's walk continues into the
/// replacement.
fn expand_node(node: &mut Expr, allows_subquery: bool, ctx: &PlannerContext<'_>) -> PgResult<()> {
    if let Expr::Call(call) = node
        && call.function.is_none()
        && !call.returns_set
        && let Some(expanded) = inline_call(call, allows_subquery, ctx)?
    {
        *node = expanded;
    }
    Ok(())
}

fn inline_call(call: &Call, allows_subquery: bool, ctx: &PlannerContext<'_>) -> PgResult<Option<Expr>> {
    redoubt_functions::interrupts::check_periodically()?;
    let types: Vec<_> = call.args.iter().map(|arg| arg.ty().type_oid).collect();
    let Some(body) = ctx.catalog.sql_body(call.proc_oid, &types)? else { return Ok(None) };
    let simple = body.query.is_single_expression();
    let needs_guard =
        body.strict && !(simple && is_strict_in_parameters(&body.query.target_list[0].expr, call.args.len()));
    if !(simple || allows_subquery) || !can_substitute_arguments(call, &body, simple, needs_guard) {
        return Ok(None);
    }
    // A set-returning call must not be moved into a CASE or another query.
    if (needs_guard || !simple) && call.args.iter().any(inspect::returns_set) {
        return Ok(None);
    }
    if call.args.iter().any(|arg| has_inlined_call_depth_at_least(arg, MAX_INLINING_DEPTH))
        && (needs_guard || parameter_use_counts(call, &body).into_iter().any(|uses| uses > 1))
    {
        return Ok(None);
    }
    let value = if simple {
        let mut targets = body.query.target_list;
        let mut value = targets.swap_remove(0).expr;
        visit::rewrite(&mut value, 0, &mut |node, depth| {
            replace_param_with_argument(node, depth, &call.args)
        });
        value
    } else {
        let mut query = body.query;
        // A function returns its first row, whereas a scalar subquery fails if there is a second one.
        if query.limit_count.is_none() {
            let ty = ColumnType { type_oid: redoubt_functions::types::INT8, typmod: -1, collation: 0 };
            query.limit_count = Some(Expr::Const { value: Datum::Int8(1), ty });
        }
        visit::rewrite_query(&mut query, 1, &mut |node, depth| {
            replace_param_with_argument(node, depth, &call.args)
        });
        Expr::SubLink(Box::new(SubLink {
            identity: Default::default(),
            kind: SubLinkKind::Expr,
            query,
            tests: Vec::new(),
            ty: call.ty,
            assignment: None,
        }))
    };
    let mut value = value.relabel_if_needed(call.ty);
    // If folding fails for constant arguments, keep the call, so that the function reports the error with its context.
    if simple && call.properties.is_immutable() && inlined_body_fails_to_fold(call, &mut value, ctx)? {
        return Ok(None);
    }
    Ok(Some(if needs_guard { with_null_guard(value, call) } else { value }))
}

/// Whether at least `depth` inlinable calls are nested inside one another.
fn has_inlined_call_depth_at_least(expr: &Expr, depth: usize) -> bool {
    let mut found = depth == 0;
    visit::visit(expr, 0, &mut |node, _| match node {
        Expr::Call(call) if call.function.is_none() => {
            found = found || call.args.iter().any(|arg| has_inlined_call_depth_at_least(arg, depth - 1));
            false
        }
        _ => !found,
    });
    found
}

/// How often the body reads each argument.
fn parameter_use_counts(call: &Call, body: &SqlBody) -> Vec<usize> {
    let mut uses = vec![0_usize; call.args.len()];
    visit::visit_query(&body.query, 0, &mut |node, _| {
        if let Expr::Param { number, .. } = node
            && let Some(count) = uses.get_mut(*number - 1)
        {
            *count += 1;
        }
        true
    });
    uses
}

/// Whether a call's arguments can be substituted into the function's body. A volatile argument must be evaluated
/// exactly once. An argument that contains a subquery, or would end up inside one, is substituted only if its meaning
/// is certain to stay the same.
fn can_substitute_arguments(call: &Call, body: &SqlBody, simple: bool, needs_guard: bool) -> bool {
    call.args.iter().zip(parameter_use_counts(call, body)).all(|(arg, uses)| {
        let volatile = properties::is_volatile(arg);
        let nested = visit::any_node(arg, &mut |node, _| {
            matches!(
                node,
                Expr::SubLink(_) | Expr::Aggregate(_) | Expr::Grouping { .. } | Expr::WindowFunc(_)
            )
        });
        (!volatile || (simple && uses == 1 && !needs_guard)) && (!nested || (simple && uses <= 1))
    })
}

/// Whether the value is certainly NULL when any of the parameters is.
fn is_strict_in_parameters(value: &Expr, params: usize) -> bool {
    (1..=params).all(|null| {
        inspect::is_null_on_null_input(
            value,
            &|leaf| matches!(leaf, Expr::Param { number, .. } if *number == null),
        )
    })
}

/// Wraps a value in `CASE WHEN any argument is null THEN NULL ELSE value END`.
fn with_null_guard(value: Expr, call: &Call) -> Expr {
    let tests: Vec<Expr> = call
        .args
        .iter()
        .filter(|arg| !matches!(arg, Expr::Const { value, .. } if !value.is_null()))
        .map(|arg| Expr::IsNull { arg: Box::new(arg.clone()), negated: false, row: false })
        .collect();
    let condition = match tests.len() {
        0 => return value,
        1 => tests.into_iter().next().expect("there is one"),
        _ => Expr::Or(tests),
    };
    let nothing = Expr::Const { value: Datum::Null, ty: call.ty };
    Expr::Case { arg: None, whens: vec![(condition, nothing)], otherwise: Box::new(value), ty: call.ty }
}

fn inlined_body_fails_to_fold(call: &Call, value: &mut Expr, ctx: &PlannerContext<'_>) -> PgResult<bool> {
    let is_constant =
        |arg| !visit::any_node(arg, &mut |node, _| !matches!(node, Expr::Const { .. } | Expr::Call(_)));
    if !call.args.iter().all(is_constant) {
        return Ok(false);
    }
    Ok(redoubt_error::propagate_transient_error(Builder::new(ctx).fold(value))?.is_err())
}
