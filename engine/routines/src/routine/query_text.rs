//! Runs queries that are passed to built-in functions as text.

use super::{called_function, run_nested_call};
use redoubt_analyze::Params;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum};
use redoubt_statement::client::OutputColumn;
use redoubt_statement::env::StatementEnv;
use redoubt_statement::in_use::StatementCallerKind;
use redoubt_statement::pipeline::PlanOptions;
use redoubt_statement::run::BoundParams;
use redoubt_statement::running::ALL_ROWS;
use redoubt_statement::scope::StatementScope;

/// Runs a read-only query under the caller's snapshot, passing each row to `each`. If `fits` rejects the query's column
/// types, returns false without running it.
///
/// # Errors
/// Any error from the query or from `each`.
pub fn run_read_only_query(
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    text: &str,
    fits: impl FnOnce(&[OutputColumn]) -> bool,
    each: &mut dyn FnMut(&[Datum]) -> PgResult<()>,
) -> PgResult<bool> {
    let placed = |error: PgError| {
        if error.fields().position.is_some() { error.in_internal_query(text) } else { error }
    };
    let refused =
        |what: &str| PgError::new(code::INVALID_CURSOR_DEFINITION, format!("cannot open {what} as cursor"));
    let standard = env
        .tx
        .to_standard_conforming_sql(text, super::uses_backslash_escapes(env.tx, None))
        .map_err(placed)?;
    let statements = redoubt_sql::parse(&standard).map_err(placed)?;
    let [statement] = statements.as_slice() else { return Err(refused("multi-query plan")) };
    let no_query = || refused(&format!("{} query", statement.kind.command_tag()));
    let dml = statement.kind.as_dml().ok_or_else(no_query)?;
    let tx = env.tx;
    let look = || StatementScope::new(tx, env.scope.snapshot.clone());
    run_nested_call(tx, &*called_function(env, context)?, || {
        let options = PlanOptions::for_routine(None);
        let planned = tx.run_pipeline(look, &options, |scope| {
            scope.analyze(&dml, Params::with_fixed_types(Vec::new()), &options).map_err(placed)
        })?;
        if !planned.plan.read_only {
            if planned.columns.is_empty() {
                return Err(no_query());
            }
            let message =
                format!("{} is not allowed in a non-volatile function", statement.kind.command_tag());
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        if !fits(&planned.columns) {
            return Ok(false);
        }
        let mut audit = tx.audit_plan(&planned.plan, Some(text), BoundParams::default())?;
        audit.finish(look()?.run_plan_with_callback(
            &planned.plan,
            &[],
            StatementCallerKind::Nested,
            ALL_ROWS,
            each,
        )?);
        Ok(true)
    })
}
