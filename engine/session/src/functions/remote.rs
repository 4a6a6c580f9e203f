//! The built-in functions of `aws_s3` and `dblink`, by C symbol.

use super::objects::{output_rows, output_tuple_desc, text_elements};
use super::{FunctionTable, SrfTable, make_row, rows_from_vec, session_functions, session_srfs};
use redoubt_commands::aws_s3;
use redoubt_commands::dblink::{self, DblinkCall, DblinkResult, statements};
use redoubt_commands::ddl::event_trigger::text_array;
use redoubt_commands::postgres_fdw::RemoteConnections;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, RecordValue, Rows, types};
use redoubt_routines::routine::{called_function, run_nested_call};
use redoubt_statement::env::StatementEnv as Env;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "aws_s3:export": |env, call, args| Ok(make_row(&output_tuple_desc(env, call)?, run_as_routine(env, call, || aws_s3::query_export_to_s3(env, args))?));
    "aws_s3:import": |env, call, args| run_as_routine(env, call, || aws_s3::table_import_from_s3(env, args));
    "aws_s3:validator": |env, _, args| aws_s3::validate_options(env.tx, &text_elements(&args[0])?, args[1].as_oid()?).map(|()| Datum::Void);
    "dblink:build_sql_delete": statements::build_sql_delete;
    "dblink:build_sql_insert": statements::build_sql_insert;
    "dblink:build_sql_update": statements::build_sql_update;
    "dblink:cancel_query": |env, call, args| run_as_routine(env, call, || DblinkCall::new(env, args, 0)?.cancel_query());
    "dblink:close": |env, call, args| run_as_routine(env, call, || DblinkCall::new(env, args, 1)?.close());
    "dblink:connect": |env, call, args| run_as_routine(env, call, || DblinkCall::new(env, args, 1)?.connect());
    "dblink:disconnect": |env, call, args| run_as_routine(env, call, || DblinkCall::new(env, args, 0)?.disconnect());
    "dblink:error_message": |env, call, args| run_as_routine(env, call, || DblinkCall::new(env, args, 0)?.error_message());
    "dblink:exec": |env, call, args| run_as_routine(env, call, || DblinkCall::new(env, args, 1)?.exec());
    "dblink:is_busy": |env, call, args| run_as_routine(env, call, || DblinkCall::new(env, args, 0)?.is_busy());
    "dblink:open": |env, call, args| run_as_routine(env, call, || DblinkCall::new(env, args, 2)?.open_cursor());
    "dblink:send_query": |env, call, args| run_as_routine(env, call, || DblinkCall::new(env, args, 1)?.send_query());
    "dblink:current_query": |env, _, _| Ok(Datum::text(env.tx.host.client_query_text()));
    "dblink:get_connections": |env, _, _| {
        let names = RemoteConnections::for_transaction(env.tx).dblink_connections.names();
        Ok(if names.is_empty() { Datum::Null } else { text_array(&names) })
    };
    "dblink:validator": |_, _, args| dblink::validate_options(&text_elements(&args[0])?, args[1].as_oid()?).map(|()| Datum::Void);
};

pub(super) const SET_RETURNING_FUNCTIONS: SrfTable = session_srfs! {
    "dblink:fetch": |env, call, args| remote_rows(env, call, || DblinkCall::new(env, args, 2)?.fetch());
    "dblink:get_notify": |env, call, args| output_rows(env, call, DblinkCall::new(env, args, 0)?.get_notify()?);
    "dblink:get_pkey": dblink_get_pkey;
    "dblink:get_result": |env, call, args| remote_rows(env, call, || DblinkCall::new(env, args, 0)?.get_result());
    "dblink:query": |env, call, args| remote_rows(env, call, || DblinkCall::new(env, args, 1)?.query());
};

/// Runs a built-in as if it were a SQL function: audited, one call level deeper, and with its SECURITY DEFINER and SET
/// options applied.
fn run_as_routine<T>(
    env: &Env<'_>,
    call: &CallContext<'_>,
    run: impl FnOnce() -> PgResult<T>,
) -> PgResult<T> {
    run_nested_call(env.tx, &*called_function(env, call)?, run)
}

fn remote_rows(
    env: &Env<'_>,
    call: &CallContext<'_>,
    fetch: impl FnOnce() -> PgResult<DblinkResult>,
) -> PgResult<Rows> {
    let fetched = run_as_routine(env, call, fetch)?;
    let desc = match call.result_desc {
        Some(desc) => desc.clone(),
        // `PERFORM dblink(...)` of a command needs no column definitions.
        None if !fetched.is_query() => super::make_tuple_desc(&[("status", types::TEXT)]),
        None => {
            let message = "function returning record called in context that cannot accept type record";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
    };
    Ok(fetched.rows(env, &desc)?.into_result_set(move |fields| make_row(&desc, fields.to_vec())))
}

fn dblink_get_pkey(env: &Env<'_>, call: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let desc = super::make_tuple_desc(&[("position", types::INT4), ("colname", types::TEXT)]);
    let record = |fields: Vec<Datum>| {
        Datum::Record(
            RecordValue { type_oid: call.result_type, desc: desc.clone(), fields: fields.into() }.into(),
        )
    };
    Ok(rows_from_vec(statements::primary_key(env, &args[0])?.into_iter().map(record).collect()))
}
