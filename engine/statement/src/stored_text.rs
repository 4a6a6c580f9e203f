//! Converts expressions and queries to and from their stored form in the catalogs, which is a tree
//! (`redoubt_analyze::stored`). Also converts them to canonical SQL, in which names outside `pg_catalog` are qualified
//! and constants are printed with the default settings.

use crate::env::StatementEnv;
use crate::scope::StatementScope;
use redoubt_analyze::VirtualColumns;
use redoubt_analyze::query::{Expr, Query};
use redoubt_analyze::{
    AnalyzeContext, DeparseContext, ExpressionTableInfo, Params, ParseExprKind, analyze_expression,
    analyze_generated, analyze_to_resolve_names, deparse_expr, deparse_query, stored,
};
use redoubt_catalog::ddl::PG_CATALOG;
use redoubt_catalog::rows::PgConstraint;
use redoubt_catalog::{Index, Relation};
use redoubt_error::{ErrorClass, PgError, PgResult};
use redoubt_functions::{Attribute, Oid};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// The search path for printing definitions as SQL. It contains only `pg_catalog`, so all other names are
/// schema-qualified.
const CANONICAL_SEARCH_PATH: &[Oid] = &[PG_CATALOG];

/// Returns the table description against which expressions on the table are analyzed.
pub fn expression_table_info(table: &Relation) -> ExpressionTableInfo {
    ExpressionTableInfo {
        name: table.name.clone(),
        relid: table.oid,
        desc: table.desc.clone(),
        row_type: table.class.reltype,
    }
}

/// Returns the environment for printing constants in canonical SQL. `reg*` names are qualified, and dates, intervals
/// and floats use the default settings, whose output is parsed identically under any settings.
pub fn canonical_output_env<'a>(scope: &'a StatementScope<'_>) -> StatementEnv<'a> {
    let mut env = scope.env();
    env.search_path = CANONICAL_SEARCH_PATH;
    env.formats = Some(Arc::default());
    env
}

/// Converts an expression to its stored form.
pub fn expression_to_stored(scope: &StatementScope<'_>, expr: &Expr) -> PgResult<Arc<str>> {
    stored::serialize_expression(expr, scope.catalog())
}

/// Parses a stored expression of `table`, for a statement that copies it to another table with matching columns.
pub fn parse_expression_for_copy(text: &str, table: Oid) -> PgResult<ast::Expr> {
    let mut raw = redoubt_sql::parse_expression(text)?;
    if let ast::Expr::Stored(stored) = &mut raw {
        stored.source_table_oid = Some(table);
    }
    Ok(raw)
}

/// Converts a table's stored expression to SQL that does not depend on the session: names outside `pg_catalog` are
/// qualified, and constants are printed with the default settings.
pub fn stored_expression_to_sql(
    scope: &StatementScope<'_>,
    text: &str,
    table: &Relation,
) -> PgResult<Arc<str>> {
    canonical_sql(scope, &read_expression(scope, text, table)?, Some(&expression_table_info(table)))
}

/// Normalises a table's stored expression, so that it can be compared with another table's regardless of attribute
/// numbers. It is converted to SQL and parsed again, which moves some casts. That is needed because a dump or an older
/// volume format may have done the same to the other table's expression.
pub fn normalized_sql_for_comparison(
    scope: &StatementScope<'_>,
    text: &str,
    table: &Relation,
) -> PgResult<Arc<str>> {
    let sql = stored_expression_to_sql(scope, text, table)?;
    match stored_expression_to_sql(scope, &sql, table) {
        // The SQL's names or constants can no longer be parsed back.
        Err(error) if matches!(error.class(), ErrorClass::DataException | ErrorClass::SyntaxOrAccessRule) => {
            Ok(sql)
        }
        again => again,
    }
}

/// Converts an expression to SQL that does not depend on the session: names outside `pg_catalog` are qualified, and
/// constants are printed with the default settings.
pub fn canonical_sql(
    scope: &StatementScope<'_>,
    expr: &Expr,
    table: Option<&ExpressionTableInfo>,
) -> PgResult<Arc<str>> {
    let env = canonical_output_env(scope);
    let context = DeparseContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: CANONICAL_SEARCH_PATH,
        pretty: false,
    };
    Ok(deparse_expr(expr, table, context)?.into())
}

/// Converts a view's query to its stored form. `columns` are the names of its output columns.
pub fn view_query_to_stored(
    scope: &StatementScope<'_>,
    query: &Query,
    columns: &[Arc<str>],
) -> PgResult<Arc<str>> {
    if query.ctes.iter().any(|cte| cte.query.result_relation.is_some()) {
        let message = "views must not contain data-modifying statements in WITH";
        return Err(PgError::new(redoubt_error::code::FEATURE_NOT_SUPPORTED, message));
    }
    let env = canonical_output_env(scope);
    let context = DeparseContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: CANONICAL_SEARCH_PATH,
        pretty: false,
    };
    // Check that the query can be deparsed, since otherwise it could not be dumped.
    deparse_query(query, Some(columns), context)?;
    stored::serialize_view(query, scope.catalog())
}

/// Calls `analyze` with the analyzer context for the statement's expressions.
pub fn with_analyze_context<T>(
    scope: &StatementScope<'_>,
    analyze: impl FnOnce(AnalyzeContext<'_>) -> PgResult<T>,
) -> PgResult<T> {
    with_analyze_context_in_path(scope, &scope.search_path, analyze)
}

/// Like [`with_analyze_context`], with a different search path.
pub fn with_analyze_context_in_path<T>(
    scope: &StatementScope<'_>,
    search_path: &[Oid],
    analyze: impl FnOnce(AnalyzeContext<'_>) -> PgResult<T>,
) -> PgResult<T> {
    let env = scope.env();
    let params = Params::with_fixed_types(Vec::new());
    analyze(AnalyzeContext { catalog: scope.catalog(), env: &env, search_path, params })
}

/// Reads a table's stored expression.
pub fn read_expression(scope: &StatementScope<'_>, text: &str, table: &Relation) -> PgResult<Expr> {
    let raw = redoubt_sql::parse_expression(text)?;
    let shape = expression_table_info(table);
    let path = [PG_CATALOG, table.namespace];
    with_analyze_context_in_path(scope, &path, |context| {
        analyze_expression(&raw, ParseExprKind::Other, Some(&shape), context)
    })
}

/// Reads a stored expression of a domain or function.
pub fn read_standalone_expression(
    scope: &StatementScope<'_>,
    text: &str,
    shape: Option<&ExpressionTableInfo>,
) -> PgResult<Expr> {
    let raw = redoubt_sql::parse_expression(text)?;
    with_analyze_context_in_path(scope, &[PG_CATALOG], |context| {
        analyze_expression(&raw, ParseExprKind::Other, shape, context)
    })
}

/// Reads a generated column's stored expression, cast to the column's type.
pub fn read_generation_expression(
    scope: &StatementScope<'_>,
    text: &str,
    column: &Attribute,
    table: &Relation,
) -> PgResult<Expr> {
    let raw = redoubt_sql::parse_expression(text)?;
    let path = [PG_CATALOG, table.namespace];
    with_analyze_context_in_path(scope, &path, |context| {
        analyze_generated(&raw, column, &expression_table_info(table), context)
    })
}

/// The expressions of a table's virtual columns.
pub fn virtual_columns(scope: &StatementScope<'_>, table: &Relation) -> PgResult<VirtualColumns> {
    with_analyze_context(scope, |context| VirtualColumns::load(table, context))
}

/// Reads a view's stored query.
pub fn read_view_query(scope: &StatementScope<'_>, view: &Relation) -> PgResult<Query> {
    let dml = redoubt_sql::parse_stored_query(view.view_definition().unwrap_or_default())?;
    let path = [PG_CATALOG, view.namespace];
    with_analyze_context_in_path(scope, &path, |context| analyze_to_resolve_names(&dml, context))
}

/// Returns a constraint's definition as written in ALTER TABLE ... ADD, with all names qualified.
pub fn definition_of_constraint(scope: &StatementScope<'_>, row: &PgConstraint) -> PgResult<String> {
    let env = canonical_output_env(scope);
    let context = DeparseContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: CANONICAL_SEARCH_PATH,
        pretty: false,
    };
    context.constraint_definition(row)
}

/// Returns the CREATE INDEX statement for an index, with all names qualified.
pub fn definition_of_index(scope: &StatementScope<'_>, index: &Index) -> PgResult<String> {
    let env = canonical_output_env(scope);
    let context = DeparseContext {
        catalog: scope.catalog(),
        env: &env,
        search_path: CANONICAL_SEARCH_PATH,
        pretty: false,
    };
    context.index_definition(index)
}

/// Converts a routine's body to its stored form.
///
/// # Errors
/// Fails if a catalog page cannot be read.
pub fn routine_body_to_stored(
    scope: &StatementScope<'_>,
    body: &redoubt_analyze::RoutineBody,
) -> PgResult<Arc<str>> {
    let env = canonical_output_env(scope);
    // Check that the body can be deparsed, since otherwise it could not be dumped.
    DeparseContext { catalog: scope.catalog(), env: &env, search_path: CANONICAL_SEARCH_PATH, pretty: false }
        .deparse_routine_body(body, None)?;
    body.serialize(scope.catalog())
}
