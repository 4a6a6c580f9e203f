//! The call handlers and validators of procedural languages, under PostgreSQL's C symbols.

use super::{FunctionTable, SrfTable, session_functions, session_srfs};
use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_routines::plpgsql;
use redoubt_routines::routine::{check_sql_body, sql, with_function_settings};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;

pub(super) const LANGUAGE_HANDLERS: FunctionTable = session_functions! {
    "fmgr_sql"(&Session): |session, env, context, args| sql::call(session.routine_caller(), env, context, args);
    "plpgsql_call_handler"(&Session): |session, env, context, args| plpgsql::call(session.routine_caller(), env, context, args);
    "fmgr_sql_validator": |env, _, args| validate_function_body(env, args, "sql", check_sql_body);
    "plpgsql_validator": |env, _, args| validate_function_body(env, args, "plpgsql", |scope, row| plpgsql::check_plpgsql_body(scope, row, None));
};

pub(super) const SET_RETURNING_HANDLERS: SrfTable = session_srfs! {
    "fmgr_sql"(&Session): |session, env, context, args| sql::call_set_returning(session.routine_caller(), env, context, args);
    "plpgsql_call_handler"(&Session): |session, env, context, args| plpgsql::call_set_returning(session.routine_caller(), env, context, args);
};

/// Checks a function's body as CREATE FUNCTION does.
fn validate_function_body(
    env: &StatementEnv<'_>,
    args: &[Datum],
    language: &str,
    check: fn(&StatementScope<'_>, &PgProc) -> PgResult<()>,
) -> PgResult<Datum> {
    let oid = args[0].as_oid()?;
    let missing =
        || PgError::new(code::UNDEFINED_FUNCTION, format!("function with OID {oid} does not exist"));
    let row = env.catalog.proc_by_oid(oid)?.ok_or_else(missing)?;
    if env.catalog.language_by_name(language)?.is_none_or(|language| language.oid != row.prolang) {
        let message = format!("function {} is not in language {language}", row.proname);
        return Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message));
    }
    env.scope.check_may_call(&[oid])?;
    if env.tx.settings.bool(Parameter::CheckFunctionBodies) {
        with_function_settings(env.tx, &row, || check(&StatementScope::current(env.tx)?, &row))?;
    }
    Ok(Datum::Void)
}
