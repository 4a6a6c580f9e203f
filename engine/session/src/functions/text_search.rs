//! Text search functions that are given no configuration: they use `default_text_search_config`.

use super::{Family, session_functions};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{CallContext, Datum, Env, RegKind, builtin};
use redoubt_statement::env::StatementEnv;
use redoubt_statement::settings::Parameter;

pub(super) const BUILTINS: Family = session_functions! {
    "get_current_ts_config": |env, _, _| current(env);
    "to_tsvector": |env, context, args| with_current("to_tsvector_byid", env, context, args);
    "to_tsquery": |env, context, args| with_current("to_tsquery_byid", env, context, args);
    "plainto_tsquery": |env, context, args| with_current("plainto_tsquery_byid", env, context, args);
    "phraseto_tsquery": |env, context, args| with_current("phraseto_tsquery_byid", env, context, args);
    "websearch_to_tsquery": |env, context, args| with_current("websearch_to_tsquery_byid", env, context, args);
};

fn current(env: &StatementEnv<'_>) -> PgResult<Datum> {
    // `set_config` earlier in the same statement counts already.
    let name = env.tx.settings.text(Parameter::DefaultTextSearchConfig).to_string();
    let found = env.reg_lookup(RegKind::Config, &name)?;
    let found = found.ok_or_else(|| {
        let message = format!("text search configuration \"{name}\" does not exist");
        PgError::new(code::UNDEFINED_OBJECT, message)
    })?;
    Ok(Datum::Oid(found))
}

/// Calls the function that takes a configuration before the text.
fn with_current(
    function: &str,
    env: &StatementEnv<'_>,
    context: &CallContext<'_>,
    args: &[Datum],
) -> PgResult<Datum> {
    let function = builtin(function).ok_or_else(|| PgError::internal("a function is missing"))?;
    function(context, &[&[current(env)?], args].concat())
}
