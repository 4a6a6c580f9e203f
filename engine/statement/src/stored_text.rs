//! Expressions and queries as the catalogs keep them: SQL text in which every name is qualified unless it is in
//! `pg_catalog`, and every constant is written as no setting can read it otherwise.

use crate::env::StatementEnv;
use crate::scope::StatementScope;
use redoubt_analyze::query::{Expr, Query};
use redoubt_analyze::{
    AnalyzeContext, DeparseContext, Params, Place, TableShape, analyze_expression, analyze_for_names,
    analyze_generated, deparse_expr, deparse_query,
};
use redoubt_catalog::ddl::PG_CATALOG;
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{Index, Relation};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Attribute, Oid};
use std::sync::Arc;

/// The search path of stored texts.
const PATH: &[Oid] = &[PG_CATALOG];

/// A table's shape for the analysis of expressions about it.
pub fn shape_of(table: &Relation) -> TableShape {
    TableShape {
        name: table.name.clone(),
        relid: table.oid,
        desc: table.desc.clone(),
        row_type: table.class.reltype,
    }
}

/// Constants are printed by this: names of `reg*` constants are qualified too, and dates, intervals and floats are
/// as the default settings print them, which every setting reads alike.
pub fn printing<'a>(scope: &'a StatementScope<'_>) -> StatementEnv<'a> {
    let mut env = scope.env();
    env.path = PATH;
    env.formats = Some(Arc::default());
    env
}

/// An expression as the catalogs keep it.
pub fn canonical(scope: &StatementScope<'_>, expr: &Expr, table: Option<&TableShape>) -> PgResult<Arc<str>> {
    let env = printing(scope);
    let context = DeparseContext { catalog: scope.catalog(), env: &env, path: PATH, pretty: false };
    Ok(deparse_expr(expr, table, context)?.into())
}

/// A view's query as the catalogs keep it; `columns` are the names of its output columns.
pub fn canonical_query(
    scope: &StatementScope<'_>,
    query: &Query,
    columns: &[Arc<str>],
) -> PgResult<Arc<str>> {
    if query.ctes.iter().any(|cte| cte.query.result_relation.is_some()) {
        let message = "views must not contain data-modifying statements in WITH";
        return Err(PgError::new(redoubt_error::code::FEATURE_NOT_SUPPORTED, message));
    }
    let env = printing(scope);
    let context = DeparseContext { catalog: scope.catalog(), env: &env, path: PATH, pretty: false };
    Ok(deparse_query(query, Some(columns), context)?.into())
}

/// Calls `analyze` with what a statement's expressions are analyzed against.
pub fn with_analysis<T>(
    scope: &StatementScope<'_>,
    analyze: impl FnOnce(AnalyzeContext<'_>) -> PgResult<T>,
) -> PgResult<T> {
    analysis_under(scope, &scope.path, analyze)
}

fn analysis_under<T>(
    scope: &StatementScope<'_>,
    path: &[Oid],
    analyze: impl FnOnce(AnalyzeContext<'_>) -> PgResult<T>,
) -> PgResult<T> {
    let env = scope.env();
    let params = Params::fixed(Vec::new());
    analyze(AnalyzeContext { catalog: scope.catalog(), env: &env, path, params })
}

/// Reads an expression that is kept about a table.
pub fn read_expression(scope: &StatementScope<'_>, text: &str, table: &Relation) -> PgResult<Expr> {
    let raw = redoubt_sql::parse_expression(text)?;
    let shape = shape_of(table);
    let path = [PG_CATALOG, table.namespace];
    analysis_under(scope, &path, |context| analyze_expression(&raw, Place::Other, Some(&shape), context))
}

/// Reads an expression that is kept about a domain or a function.
pub fn read_over(scope: &StatementScope<'_>, text: &str, shape: Option<&TableShape>) -> PgResult<Expr> {
    let raw = redoubt_sql::parse_expression(text)?;
    analysis_under(scope, &[PG_CATALOG], |context| analyze_expression(&raw, Place::Other, shape, context))
}

/// Reads the expression that a generated column is kept with, cast to the column's type.
pub fn read_generated(
    scope: &StatementScope<'_>,
    text: &str,
    column: &Attribute,
    table: &Relation,
) -> PgResult<Expr> {
    let raw = redoubt_sql::parse_expression(text)?;
    let path = [PG_CATALOG, table.namespace];
    analysis_under(scope, &path, |context| analyze_generated(&raw, column, &shape_of(table), context))
}

/// Reads the query that a view is kept as.
pub fn read_query(scope: &StatementScope<'_>, view: &Relation) -> PgResult<Query> {
    let damaged = || PgError::internal(format!("view \"{}\" has no query", view.name));
    let statements = redoubt_sql::parse(view.view_definition().ok_or_else(damaged)?)?;
    let [statement] = statements.as_slice() else { return Err(damaged()) };
    let dml = statement.kind.as_dml().ok_or_else(damaged)?;
    let path = [PG_CATALOG, view.namespace];
    analysis_under(scope, &path, |context| analyze_for_names(&dml, context))
}

/// A constraint as ALTER TABLE ... ADD would say it; every name is qualified.
pub fn definition_of_constraint(scope: &StatementScope<'_>, row: &PgConstraint) -> PgResult<String> {
    let env = printing(scope);
    let context = DeparseContext { catalog: scope.catalog(), env: &env, path: PATH, pretty: false };
    context.constraint_definition(row)
}

/// An index as the statement that makes it; every name is qualified.
pub fn definition_of_index(scope: &StatementScope<'_>, index: &Index) -> PgResult<String> {
    let env = printing(scope);
    let context = DeparseContext { catalog: scope.catalog(), env: &env, path: PATH, pretty: false };
    context.index_definition(index)
}

/// The text of a routine's body.
///
/// # Errors
/// Those of reading the catalogs.
pub fn canonical_body(scope: &StatementScope<'_>, body: &redoubt_analyze::RoutineBody) -> PgResult<Arc<str>> {
    let env = printing(scope);
    Ok(DeparseContext { catalog: scope.catalog(), env: &env, path: PATH, pretty: false }
        .routine_body(body, None)?
        .into())
}
