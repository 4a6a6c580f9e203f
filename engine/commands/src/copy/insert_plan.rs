//! Plans the parameterized INSERT that COPY FROM runs for its rows.

use super::{CopyTarget, synthetic_ident};
use redoubt_analyze::query::Expr;
use redoubt_analyze::{
    AnalyzeContext, ExpressionTableInfo, Params, ParseExprKind, analyze_condition, analyze_copy_insert,
};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types};
use redoubt_plan::node::Plan;
use redoubt_sql::tree::{self as ast, Copy};
use redoubt_statement::scope::StatementScope;
use std::sync::Arc;

pub(super) fn plan_copy_from(
    scope: &StatementScope<'_>,
    copy: &Copy,
    target: &CopyTarget,
) -> PgResult<Arc<Plan>> {
    let env = scope.env();
    let analysis = |params: Params| AnalyzeContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: &scope.search_path,
        params,
    };
    let condition = match &copy.where_clause {
        None => None,
        Some(raw) => {
            let shape = ExpressionTableInfo {
                name: target.relation.name.clone(),
                relid: target.relation.oid,
                desc: target.relation.desc.clone(),
                row_type: target.relation.class.reltype,
            };
            let context = analysis(Params::with_fixed_types(Vec::new()));
            let expr = analyze_condition(raw, ParseExprKind::CopyWhere, "WHERE", &shape, context)?;
            check_where_condition(&expr, target)?;
            Some(expr)
        }
    };
    let types: Vec<Oid> = target.column_positions.iter().map(|at| target.attribute(*at).type_oid).collect();
    let insert = build_parameterized_insert(target);
    let mut query = analyze_copy_insert(&insert, analysis(Params::with_fixed_types(types)))?;
    query.target_list.iter_mut().for_each(|entry| remove_length_coercion(&mut entry.expr));
    if env.apply_policies(&mut query)?.has_applied_policies {
        let message = "COPY FROM not supported with row-level security";
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).hint("Use INSERT statements instead."));
    }
    scope.check_may_evaluate(query.target_list.iter().map(|entry| &entry.expr).chain(&condition))?;
    let settings = scope.tx.planner_settings();
    let plan = scope
        .tx
        .with_planner(scope, &settings, |context| redoubt_plan::plan_copy_from(query, condition, context))?;
    scope.tx.check_relation_privileges(scope, &plan)?;
    scope.tx.check_read_only(&plan)?;
    Ok(Arc::new(plan))
}

/// Removes the length coercion around a parameter, because the input function has already applied the column's type
/// modifier.
fn remove_length_coercion(value: &mut Expr) {
    let ty = value.ty();
    if let Expr::Call(call) = value
        && let Some(&Expr::Param { number, .. }) = call.args.first()
        && matches!(ty.type_oid, types::NUMERIC | types::VARCHAR | types::BPCHAR)
    {
        *value = Expr::Param { number, ty };
    }
}

/// Builds `INSERT INTO table (columns) OVERRIDING SYSTEM VALUE VALUES ($1, ...)`.
fn build_parameterized_insert(target: &CopyTarget) -> ast::Insert {
    let columns: Vec<ast::AssignTarget> = target
        .column_positions
        .iter()
        .map(|at| ast::AssignTarget {
            column: synthetic_ident(&target.attribute(*at).name),
            path: Vec::new(),
        })
        .collect();
    let parameters =
        (1..=columns.len() as u32).map(|number| ast::Expr::Param { number, pos: 0 }).collect::<Vec<_>>();
    let source = (!columns.is_empty()).then(|| ast::Query {
        with: None,
        body: ast::QueryBody::Values { rows: vec![parameters], pos: 0 },
        order_by: Vec::new(),
        limit: ast::Limit::default(),
        locking: Vec::new(),
        hints: None,
        pos: 0,
    });
    ast::Insert {
        with: None,
        relation: target.qualified_name(),
        columns,
        source,
        overriding_system: Some(true),
        on_conflict: None,
        returning: ast::Returning::default(),
        hints: None,
        pos: 0,
    }
}

/// Rejects system and generated columns in the WHERE condition, which is evaluated before generated columns are
/// computed and the row is stored.
fn check_where_condition(condition: &Expr, target: &CopyTarget) -> PgResult<()> {
    let mut result = Ok(());
    redoubt_analyze::visit::visit(condition, 0, &mut |node, _| {
        let Expr::Var(var) = node else { return true };
        if var.attno < 0 {
            result = Err(PgError::unsupported("a system column in COPY FROM WHERE"));
        } else {
            let mut read = target
                .relation
                .desc
                .attrs
                .iter()
                .zip(1..)
                .filter(|(_, attno)| var.attno == 0 || *attno == var.attno);
            if let Some((attribute, _)) = read.find(|(attribute, _)| attribute.generated != 0) {
                let message = "generated columns are not supported in COPY FROM WHERE conditions";
                result = Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message)
                    .detail(format!("Column \"{}\" is a generated column.", attribute.name)));
            }
        }
        result.is_ok()
    });
    result
}
