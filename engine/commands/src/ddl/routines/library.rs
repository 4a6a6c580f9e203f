//! Shared library names. No library can be loaded; PL/pgSQL and the functions of the regression suite's `regress`
//! library are built in.

use redoubt_error::{PgError, PgResult, code};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;

/// The libraries that CREATE FUNCTION can name.
const FUNCTION_LIBRARIES: &[&str] = &[
    "amcheck",
    "autoinc",
    "aws_s3",
    "dblink",
    "hypopg",
    "lo",
    "moddatetime",
    "pg_buffercache",
    "pg_cron",
    "pg_prewarm",
    "pgaudit",
    "pgrowlocks",
    "pgstattuple",
    "plpgsql",
    "refint",
    "regress",
    "sslinfo",
    "tablefunc",
    "unaccent",
];

/// Implements LOAD.
pub fn load_library(tx: Transaction<'_>, library: &str) -> PgResult<()> {
    if !tx.session_info.is_superuser() {
        return Err(PgError::new(
            code::INSUFFICIENT_PRIVILEGE,
            format!("access to library \"{library}\" is not allowed"),
        ));
    }
    if check_library_is_built_in(library, &["auto_explain"]).is_ok() {
        tx.state.libraries.has_loaded_auto_explain.set(true);
        return Ok(());
    }
    if check_library_is_built_in(library, &["pg_hint_plan"]).is_ok() {
        tx.load_hint_plan();
        return Ok(());
    }
    if check_library_is_built_in(library, &["plpgsql"]).is_ok() {
        tx.record_plpgsql_use();
        return Ok(());
    }
    check_library_is_built_in(library, &["regress"])
}

pub(crate) fn check_c_function(scope: &StatementScope<'_>, library: &str, symbol: &str) -> PgResult<()> {
    check_library_is_built_in(library, FUNCTION_LIBRARIES)?;
    if !redoubt_routines::routine::is_library_trigger(symbol)
        && scope.tx.host.find_scalar_function(symbol).is_none()
        && scope.tx.host.find_set_function(symbol).is_none()
    {
        return Err(PgError::new(
            code::UNDEFINED_FUNCTION,
            format!("could not find function \"{symbol}\" in file \"{library}\""),
        ));
    }
    Ok(())
}

/// Whether an extension's script may name this library. `refint` is excluded because Redoubt's version of its triggers
/// cascades differently from PostgreSQL's.
pub(crate) fn is_available_to_extensions(library: &str) -> bool {
    check_library_is_built_in(library, FUNCTION_LIBRARIES).is_ok()
        && check_library_is_built_in(library, &["refint"]).is_err()
}

fn check_library_is_built_in(library: &str, known: &[&str]) -> PgResult<()> {
    let file = library.rsplit('/').next().unwrap_or(library);
    if known.contains(&file.strip_suffix(".so").unwrap_or(file)) {
        return Ok(());
    }
    let message = format!("could not access file \"{library}\": No such file or directory");
    Err(PgError::new(code::UNDEFINED_FILE, message))
}
