//! The built-in functions of `aws_s3` and `dblink`, by C symbol.

use super::objects::{outputs, results, texts};
use super::{FunctionTable, SetFunctionTable, all_rows, row, session_functions, session_sets};
use redoubt_commands::aws_s3;
use redoubt_commands::dblink::{self, Call, DblinkResult, statements};
use redoubt_commands::ddl::event_trigger::text_array;
use redoubt_commands::postgres_fdw::Connections;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, RecordValue, Rows, types};
use redoubt_routines::routine::{called_function, run_nested_call};
use redoubt_statement::env::StatementEnv as Env;

pub(super) const BUILTINS: FunctionTable = session_functions! {
    "aws_s3:export": |env, call, args| Ok(row(&outputs(env, call)?, as_routine(env, call, || aws_s3::export(env, args))?));
    "aws_s3:import": |env, call, args| as_routine(env, call, || aws_s3::import(env, args));
    "aws_s3:validator": |env, _, args| aws_s3::validate_options(env.tx, &texts(&args[0])?, args[1].as_oid()?).map(|()| Datum::Void);
    "dblink:build_sql_delete": statements::delete;
    "dblink:build_sql_insert": statements::insert;
    "dblink:build_sql_update": statements::update;
    "dblink:cancel_query": |env, call, args| as_routine(env, call, || Call::new(env, args, 0)?.cancel_query());
    "dblink:close": |env, call, args| as_routine(env, call, || Call::new(env, args, 1)?.close());
    "dblink:connect": |env, call, args| as_routine(env, call, || Call::new(env, args, 1)?.connect());
    "dblink:disconnect": |env, call, args| as_routine(env, call, || Call::new(env, args, 0)?.disconnect());
    "dblink:error_message": |env, call, args| as_routine(env, call, || Call::new(env, args, 0)?.error_message());
    "dblink:exec": |env, call, args| as_routine(env, call, || Call::new(env, args, 1)?.exec());
    "dblink:is_busy": |env, call, args| as_routine(env, call, || Call::new(env, args, 0)?.is_busy());
    "dblink:open": |env, call, args| as_routine(env, call, || Call::new(env, args, 2)?.open());
    "dblink:send_query": |env, call, args| as_routine(env, call, || Call::new(env, args, 1)?.send_query());
    "dblink:current_query": |env, _, _| Ok(Datum::text(env.tx.host.sent_text()));
    "dblink:get_connections": |env, _, _| {
        let names = Connections::for_transaction(env.tx).links.names();
        Ok(if names.is_empty() { Datum::Null } else { text_array(&names) })
    };
    "dblink:validator": |_, _, args| dblink::validate_options(&texts(&args[0])?, args[1].as_oid()?).map(|()| Datum::Void);
};

pub(super) const SET_FUNCTIONS: SetFunctionTable = session_sets! {
    "dblink:fetch": |env, call, args| remote_rows(env, call, || Call::new(env, args, 2)?.fetch());
    "dblink:get_notify": |env, call, args| results(env, call, Call::new(env, args, 0)?.get_notify()?);
    "dblink:get_pkey": primary_key;
    "dblink:get_result": |env, call, args| remote_rows(env, call, || Call::new(env, args, 0)?.get_result());
    "dblink:query": |env, call, args| remote_rows(env, call, || Call::new(env, args, 1)?.query());
};

/// Runs a built-in as if it were a SQL function: audited, one call level deeper, and with its SECURITY DEFINER and SET
/// options applied.
fn as_routine<T>(env: &Env<'_>, call: &CallContext<'_>, run: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
    run_nested_call(env.tx, &*called_function(env, call)?, run)
}

fn remote_rows(
    env: &Env<'_>,
    call: &CallContext<'_>,
    fetch: impl FnOnce() -> PgResult<DblinkResult>,
) -> PgResult<Rows> {
    let fetched = as_routine(env, call, fetch)?;
    let desc = match call.result_desc {
        Some(desc) => desc.clone(),
        // `PERFORM dblink(...)` of a command needs no column definitions.
        None if !fetched.is_query() => super::columns(&[("status", types::TEXT)]),
        None => {
            let message = "function returning record called in context that cannot accept type record";
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
    };
    Ok(fetched.rows(env, &desc)?.into_set(move |fields| row(&desc, fields.to_vec())))
}

fn primary_key(env: &Env<'_>, call: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let desc = super::columns(&[("position", types::INT4), ("colname", types::TEXT)]);
    let record = |fields: Vec<Datum>| {
        Datum::Record(
            RecordValue { type_oid: call.result_type, desc: desc.clone(), fields: fields.into() }.into(),
        )
    };
    Ok(all_rows(statements::primary_key(env, &args[0])?.into_iter().map(record).collect()))
}
