//! The language-independent part of calling a user-defined function.

pub(crate) mod builtin_triggers;
mod cache;
mod check;
mod library_triggers;
mod procedure;
mod query_text;
mod result;
mod search_path;
pub mod sql;

pub(crate) use cache::CallSignature;
pub use cache::{MovedRoutineState, RoutineState};
pub use check::check_sql_body;
pub use library_triggers::is_library_trigger;
pub use procedure::{
    ResolvedCall, call_parameter_types, call_result_columns, do_block, output_columns, resolve_call, run_call,
};
pub use query_text::run_read_only_query;
pub(crate) use result::{ResultShape, have_same_columns, shape_of_result};
pub use sql::{argument_names, body_to_inline};

use redoubt_catalog::rows::PgProc;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Oid, memory};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use redoubt_version::FIRST_NORMAL_OID;
use std::sync::Arc;

/// The stack size that each call counts against `max_stack_depth`. It is roughly the stack space that a call uses in
/// PostgreSQL.
const STACK_KB_PER_CALL: i64 = 3;
/// The minimum free stack space at the start of a call. Each call plans and runs statements, and a statement with the
/// maximum allowed nesting depth needs 12 MB.
const MIN_FREE_STACK_BYTES: usize = 14 << 20;
/// The amount by which the stack grows when less than `MIN_FREE_STACK_BYTES` is free.
const STACK_GROWTH_BYTES: usize = 48 << 20;

/// Returns the `pg_proc` row of the function being called.
pub fn called_function(env: &StatementEnv<'_>, context: &CallContext<'_>) -> PgResult<Arc<PgProc>> {
    let oid: Oid = context.function_oid;
    let row = env.catalog.proc_by_oid(oid)?;
    row.ok_or_else(|| PgError::internal(format!("cache lookup failed for function {oid}")))
}

/// Runs a function's body or a DO block, enforcing `max_stack_depth` and growing the stack if necessary.
pub fn with_stack_check<T>(tx: Transaction<'_>, run: impl FnOnce() -> PgResult<T>) -> PgResult<T> {
    let depth = &tx.state.modes.call_depth;
    let limit_kb = tx.settings.int(Parameter::MaxStackDepth);
    if i64::from(depth.get()) * STACK_KB_PER_CALL >= limit_kb {
        return Err(PgError::new(code::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded").hint(format!(
            "Increase the configuration parameter \"max_stack_depth\" (currently {limit_kb}kB), after ensuring the \
             platform's stack depth limit is adequate.",
        )));
    }
    tx.state.modes.routine_calls.record();
    let call = depth.descend();
    let result = match stacker::remaining_stack() {
        Some(MIN_FREE_STACK_BYTES..) => run(),
        _ if memory::can_map_call_stack(STACK_GROWTH_BYTES) => stacker::grow(STACK_GROWTH_BYTES, run),
        _ => Err(memory::out_of_memory()),
    };
    drop(call);
    result.inspect_err(|_| tx.abort_abandoned_queries())
}

/// Runs a function's body as a nested call, applying its SECURITY DEFINER and SET clauses if it has any.
pub fn run_nested_call<T>(
    tx: Transaction<'_>,
    row: &PgProc,
    run: impl FnOnce() -> PgResult<T>,
) -> PgResult<T> {
    // That session is a superuser's, whoever wrote the function or the query.
    if tx.is_internal_login() {
        return Err(PgError::unsupported(format!("calling function {} in a query of the past", row.proname)));
    }
    tx.audit_call(row)?;
    let command = tx.txn().command();
    let run = || tx.run_tracked_call(row, run);
    let result = with_stack_check(tx, || match (row.prosecdef, &row.proconfig) {
        (false, None) => run(),
        (false, Some(_)) => with_function_settings(tx, row, run),
        (true, _) => tx.run_as_owner(row.proowner, || with_function_settings(tx, row, run)),
    });
    // A procedure may have ended the transaction, in which case there is no command to resume.
    if row.prokind != 'p' {
        tx.txn().resume_command(command);
    }
    result
}

/// Runs a closure with a function's SET clauses applied.
pub fn with_function_settings<T>(
    tx: Transaction<'_>,
    row: &PgProc,
    run: impl FnOnce() -> PgResult<T>,
) -> PgResult<T> {
    tx.with_set_clauses(row.proconfig.as_deref().unwrap_or_default(), run)
}

/// Returns the actual types of a call's arguments, or the declared types if the caller did not supply them.
pub(crate) fn argument_types(row: &PgProc, context: &CallContext<'_>, args: &[Datum]) -> Vec<Oid> {
    if context.arg_types.len() == args.len() { context.arg_types.to_vec() } else { row.proargtypes.clone() }
}

/// Returns the error for a COMMIT or ROLLBACK inside a loop over a data-modifying statement.
pub fn commit_in_modifying_loop_error() -> PgError {
    let message = "cannot perform transaction commands inside a cursor loop that is not read-only";
    PgError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}

/// The `pg_language.lanname` of PL/pgSQL.
pub const PLPGSQL_LANGUAGE_NAME: &str = "plpgsql";

/// Returns the error for a language that does not exist in the database.
pub fn missing_language_error(name: &str) -> PgError {
    let error = PgError::new(code::UNDEFINED_OBJECT, format!("language \"{name}\" does not exist"));
    if name == PLPGSQL_LANGUAGE_NAME {
        error.hint("Use CREATE EXTENSION to load the language into the database.")
    } else {
        error
    }
}

/// Whether backslashes start escapes in ordinary string constants (`standard_conforming_strings` is off), for a
/// function's body or, if `row` is `None`, for dynamic SQL.
pub(crate) fn uses_backslash_escapes(tx: Transaction<'_>, row: Option<&PgProc>) -> bool {
    if row.is_some_and(|row| (1..FIRST_NORMAL_OID).contains(&row.oid)) {
        return false;
    }
    let mut own = row.and_then(|row| row.proconfig.as_ref()).into_iter().flatten();
    match own.find_map(|setting| setting.strip_prefix("standard_conforming_strings=")) {
        Some(value) => {
            ["off", "false", "no", "0"].iter().any(|word| word.starts_with(&value.to_ascii_lowercase()))
        }
        None => !tx.settings.bool(Parameter::StandardConformingStrings),
    }
}
