//! Validates the bodies of SQL-language functions when they are created (PostgreSQL's `fmgr_sql_validator`).

use super::result::shape_of_result;
use super::search_path::fixed_search_path;
use super::sql::{ParsedStatement, argument_names, check_result, final_statement_error, parse_body};
use redoubt_analyze::{AnalyzeContext, Params, analyze_unexecuted_statement, output_parameter_types};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::types;
use redoubt_statement::scope::StatementScope;
use std::sync::Arc;

/// Checks that a function's body can be analyzed, and that it returns the function's declared result type.
///
/// # Errors
/// The same errors as in PostgreSQL, with positions relative to the body.
pub fn check_sql_body(scope: &StatementScope<'_>, row: &PgProc) -> PgResult<()> {
    let catalog = scope.catalog();
    let declared = catalog.format_type(row.prorettype, None, &scope.search_path)?;
    let info = catalog.require_type_info(row.prorettype)?;
    let is_poly = |oid| redoubt_analyze::is_polymorphic(oid);
    if info.typtype == 'p'
        && !matches!(row.prorettype, types::RECORD | types::VOID)
        && !is_poly(row.prorettype)
    {
        let message = format!("SQL functions cannot return type {declared}");
        return Err(PgError::new(code::INVALID_FUNCTION_DEFINITION, message));
    }
    let mut polymorphic = is_poly(row.prorettype);
    for oid in &row.proargtypes {
        if is_poly(*oid) {
            polymorphic = true;
        } else if catalog.require_type_info(*oid)?.typtype == 'p' {
            let shown = catalog.format_type(*oid, None, &scope.search_path)?;
            let message = format!("SQL functions cannot have arguments of type {shown}");
            return Err(PgError::new(code::INVALID_FUNCTION_DEFINITION, message));
        }
    }
    // An error that has a position in the statement needs no context line.
    let in_body = |error: PgError| match error.fields().position {
        Some(_) => error,
        None => error.context(format!("SQL function \"{}\"", row.proname)),
    };
    let statements = parse_body(scope.tx, row).map_err(in_body)?;
    // The actual types of polymorphic arguments are only known when the function is called.
    if polymorphic {
        return Ok(());
    }
    let env = scope.env();
    let own_path = fixed_search_path(row);
    let search_path = own_path.as_deref().unwrap_or(&scope.search_path);
    let context = |params| AnalyzeContext { catalog: scope.catalog(), env: &env, search_path, params };
    let outputs =
        output_parameter_types(row, &row.proargtypes, context(Params::with_fixed_types(Vec::new())))?;
    let shape = shape_of_result(&catalog, row, row.prorettype, outputs)?;
    let params = Params::with_types_and_names(row.proargtypes.clone(), Arc::new(argument_names(row)));
    let Some(last) = statements.len().checked_sub(1) else {
        return if row.prorettype == types::VOID {
            Ok(())
        } else {
            Err(in_body(final_statement_error(&declared)))
        };
    };
    for (at, statement) in statements.iter().enumerate() {
        let ParsedStatement::Query(dml) = &statement.parsed else {
            if let ParsedStatement::Utility(utility) = &statement.parsed
                && let redoubt_sql::tree::UtilityStatement::Call(call) = &**utility
                && at == last
                && row.prorettype != types::VOID
                && redoubt_analyze::analyze_call(call, context(params.clone()))
                    .is_ok_and(|found| found.ty.type_oid == types::RECORD)
            {
                return Err(in_body(PgError::new(
                    code::FEATURE_NOT_SUPPORTED,
                    "calling procedures with output arguments is not supported in SQL functions",
                )));
            }
            if at == last && row.prorettype != types::VOID {
                return Err(in_body(final_statement_error(&declared)));
            }
            continue;
        };
        let (mut query, params) = match analyze_unexecuted_statement(dml, context(params.clone())) {
            // The columns of a table of the past are known only when the function runs.
            Err(error) if redoubt_analyze::is_moment_unknown_error(&error) => continue,
            analyzed => analyzed.map_err(in_body)?,
        };
        if at == last {
            check_result(&mut query, &shape, &declared, context(params)).map_err(in_body)?;
        }
    }
    Ok(())
}
