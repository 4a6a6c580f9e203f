//! Functions that take a type as an argument: `pg_input_is_valid` and related functions.

use super::{FunctionTable, make_row, make_tuple_desc, session_functions, text_or_null};
use redoubt_catalog::type_names::parse_type_name;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{CallContext, Datum, RegKind, io, types};
use redoubt_statement::env::StatementEnv;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "pg_input_is_valid": |env, _, args| Ok(Datum::Bool(input_error(env, args)?.is_none()));
    "pg_input_error_info": error_info;
    "pg_basetype": base_type;
    "to_regtypemod": type_modifier;
};

/// Returns the error, if any, from parsing the first argument as the type named by the second.
fn input_error(env: &StatementEnv<'_>, args: &[Datum]) -> PgResult<Option<PgError>> {
    let name = args[1].as_str()?;
    let (type_oid, typmod) = parse_type_name(&env.catalog, name, env.search_path)?
        .ok_or_else(|| env.catalog.reg_not_found_error(RegKind::Type, name))?;
    if name.contains('.') {
        env.scope.check_schema_usage(env.catalog.require_type(type_oid)?.row.typnamespace)?;
    }
    match io::input(type_oid, typmod, args[0].as_str()?, env) {
        Err(error) if !io::is_soft_error(&error) => Err(error),
        outcome => Ok(outcome.err()),
    }
}

fn error_info(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let desc =
        make_tuple_desc(&["message", "detail", "hint", "sql_error_code"].map(|name| (name, types::TEXT)));
    let error = input_error(env, args)?;
    let fields = error.as_ref().map(PgError::fields).map_or([None; 4], |report| {
        [
            Some(report.message.as_str()),
            report.detail.as_deref(),
            report.hint.as_deref(),
            Some(report.code.as_str()),
        ]
    });
    Ok(make_row(&desc, fields.map(text_or_null).into()))
}

fn base_type(env: &StatementEnv<'_>, context: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let Some(info) = context.env.type_info(args[0].as_oid()?)? else { return Ok(Datum::Null) };
    Ok(Datum::Oid(env.catalog.base_type(info.oid, -1)?.0))
}

fn type_modifier(env: &StatementEnv<'_>, _: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let name = args[0].as_str()?;
    let found =
        if name.trim().is_empty() { None } else { parse_type_name(&env.catalog, name, env.search_path)? };
    Ok(found.map_or(Datum::Null, |(_, typmod)| Datum::Int4(typmod)))
}
