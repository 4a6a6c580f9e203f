//! Provides the bodies of SQL functions that could be inlined into their callers. `engine/statement/src/inline.rs`
//! decides whether to inline them.

use super::{
    BodyStatement, ParsedStatement, SQL_LANGUAGE, SqlFunction, check_result, with_body_as_internal_query,
};
use crate::routine::cache::CallSignature;
use crate::routine::result::ResultShape;
use crate::routine::search_path::fixed_search_path;
use redoubt_analyze::query::{Call, ColumnType, CommandType, Query};
use redoubt_analyze::{AnalyzeContext, analyze_statement, analyze_without_past, is_moment_unknown_error};
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::{Attribute, TupleDesc};
use redoubt_sql::tree::DmlStatement;
use redoubt_statement::env::StatementEnv;

/// Returns a function's analyzed body, if it is a single SELECT and the function needs no privileges or settings of its
/// own.
///
/// # Errors
/// Any error from analyzing the body.
pub fn body_to_inline(
    env: &StatementEnv<'_>,
    call: &Call,
    columns: &[ColumnType],
) -> PgResult<Option<Query>> {
    let Some(row) = env.catalog.proc_by_oid(call.proc_oid)? else { return Ok(None) };
    if row.prolang != SQL_LANGUAGE
        || row.prokind != 'f'
        || row.prosecdef
        || row.proconfig.is_some()
        || !call.returns_set && env.catalog.function_acl(&row)?.is_some()
    {
        return Ok(None);
    }
    let shape = CallSignature {
        function: row.oid,
        argument_types: call.arg_types.clone(),
        result_type: call.ty.type_oid,
        collation: call.input_collation,
        trigger_table: 0,
    };
    let analyzed = SqlFunction::new(env, &row, &shape).and_then(|function| {
        let [BodyStatement { parsed: ParsedStatement::Query(dml), .. }] = &function.statements[..] else {
            return Ok(None);
        };
        if !matches!(**dml, DmlStatement::Select(_) | DmlStatement::Stored(_)) {
            return Ok(None);
        }
        let path = fixed_search_path(&row);
        let context = || AnalyzeContext {
            catalog: env.catalog,
            env,
            search_path: path.as_deref().unwrap_or(env.search_path),
            params: function.params.clone(),
        };
        // A scalar function may never be called, so its moment must not be opened yet.
        let analyze = if call.returns_set { analyze_statement } else { analyze_without_past };
        let (mut query, _) = match analyze(dml, context()) {
            Err(error) if is_moment_unknown_error(&error) => return Ok(None),
            analyzed => analyzed?,
        };
        if query.command != CommandType::Select || query.rule_queries.is_some() {
            return Ok(None);
        }
        if call.returns_set && matches!(function.result_shape, ResultShape::CallerDefinedRow) {
            let defined = columns.iter().map(|ty| Attribute::new("", ty.type_oid).with_typmod(ty.typmod));
            let desc = TupleDesc::new(Vec::from_iter(defined));
            // If the columns do not match, do not inline. The error is raised when the function is called.
            let converted =
                function.convert_result(&mut query, &function.result_shape, Some(&desc), context());
            return Ok(propagate_transient_error(converted)?.ok().map(|_| query));
        }
        if call.returns_set || query.is_single_expression() {
            check_result(&mut query, &function.result_shape, &function.result_type_name, context())?;
        }
        Ok(Some(query))
    });
    analyzed.map_err(|error| {
        with_body_as_internal_query(error, &row)
            .context(format!("SQL function \"{}\" during inlining", row.proname))
    })
}
