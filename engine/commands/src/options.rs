//! Helpers for the options of utility statements, written as `name value` in parentheses.

use redoubt_analyze::resolve_type_name;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, io};
use redoubt_sql::tree::{DefElem, SetValue, TypeName};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::{Flag, Parameter};
use redoubt_statement::transaction::Transaction;

/// Returns an option's Boolean value, like PostgreSQL's `defGetBoolean`.
pub fn option_boolean(element: &DefElem) -> PgResult<bool> {
    let Some(text) = element.value_text() else { return Ok(true) };
    match text.to_ascii_lowercase().as_str() {
        "true" | "on" | "1" => Ok(true),
        "false" | "off" | "0" => Ok(false),
        _ => {
            let message = format!("{} requires a Boolean value", element.name.as_str());
            Err(PgError::new(code::SYNTAX_ERROR, message))
        }
    }
}

/// Converts the values of a SET statement to the setting's text. Multiple values form a list, and `search_path`
/// identifiers are quoted where necessary.
pub fn setting_text(tx: Transaction<'_>, name: &str, values: &[SetValue]) -> PgResult<String> {
    if let [SetValue::Interval { type_name, text }] = values {
        return interval_to_zone_offset(tx, type_name, text);
    }
    let list = Parameter::by_name(name).is_some_and(|parameter| parameter.has_flag(Flag::List));
    if values.len() > 1 && !list {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("SET {name} takes only one argument"),
        ));
    }
    let texts: Vec<String> = values
        .iter()
        .map(|value| match Parameter::by_name(name) {
            Some(Parameter::SearchPath) => redoubt_catalog::names::quote_identifier(&value.text()),
            _ => value.text(),
        })
        .collect();
    Ok(texts.join(", "))
}

/// Converts the interval in SET TIME ZONE INTERVAL to an offset in hours.
fn interval_to_zone_offset(tx: Transaction<'_>, type_name: &TypeName, text: &str) -> PgResult<String> {
    const MICROSECONDS_PER_HOUR: f64 = 3600e6;
    tx.ensure_transaction()?;
    let scope = StatementScope::with_latest_snapshot(tx)?;
    let env = scope.env();
    let (type_oid, typmod) =
        resolve_type_name(type_name, redoubt_statement::scope::analyze_context(&scope, &env))?;
    let value = io::input(type_oid, typmod, text, &env)?;
    let too_large = match &value {
        Datum::Interval(interval) if interval.months != 0 => "months",
        Datum::Interval(interval) if interval.days == 0 => {
            return Ok((interval.usecs as f64 / MICROSECONDS_PER_HOUR).to_string());
        }
        _ => "days",
    };
    let shown = io::output_string(&value, type_oid, &env)?;
    let message = format!("invalid value for parameter \"TimeZone\": \"INTERVAL '{shown}'\"");
    let detail = format!("Cannot specify {too_large} in time zone interval.");
    Err(PgError::new(code::INVALID_PARAMETER_VALUE, message).detail(detail))
}

/// Checks that each `name=value` option has a name listed in `known`. Used by foreign data wrapper validators.
pub fn check_fdw_option_names(options: &[&str], known: &str, code: redoubt_error::SqlState) -> PgResult<()> {
    let mut names = options.iter().filter_map(|option| option.split('=').next());
    let Some(name) = names.find(|name| known.split(", ").all(|known| known != *name)) else { return Ok(()) };
    let error = PgError::new(code, format!("invalid option \"{name}\""));
    if !known.is_empty() && redoubt_version::Behavior::NearestOptionHint.is_enabled() {
        const MAX_EDIT_DISTANCE: usize = 4;
        let near = known.split(", ").map(|known| (strsim::levenshtein(name, known), known));
        return Err(
            match near
                .filter(|(edits, _)| *edits <= MAX_EDIT_DISTANCE.min(name.len() / 2))
                .min_by_key(|near| near.0)
            {
                Some((_, nearest)) => error.hint(format!("Perhaps you meant the option \"{nearest}\".")),
                None => error,
            },
        );
    }
    Err(error.hint(match known {
        "" => "There are no valid options in this context.".to_string(),
        _ => format!("Valid options in this context are: {known}"),
    }))
}
