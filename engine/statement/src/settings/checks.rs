//! Checks who may set a parameter, and validates values that have a structured format.

use super::value::{self, Value};
use super::{Context, Definition, Parameter, ParameterKind, Settings, datestyle, split_identifiers};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Encoding;
use redoubt_functions::locale::Locale;
use redoubt_functions::timezone::Zone;
use std::sync::Arc;

/// The upper limit of `max_stack_depth`, the same as PostgreSQL's under the usual 8 MB stack limit.
const MAX_STACK_KB: i64 = 7680;
/// The maximum SCRAM iteration count. Computing a password verifier cannot be cancelled, so it must be quick.
const MAX_SCRAM_ITERATIONS: i64 = 1_000_000;
/// The locales that release 0.5.0 accepted.
const LEGACY_LOCALE_NAMES: &[&str] = &["C", "en_US.UTF-8", "", "POSIX", "C.UTF-8"];

/// Replaces the bytes that are not printable ASCII, so that a name can be written into the log.
fn printable_ascii(text: &str) -> String {
    let replace = |byte: u8| match byte {
        b' '..=b'~' => char::from(byte).to_string(),
        _ if redoubt_version::Behavior::EscapedApplicationName.is_enabled() => format!("\\x{byte:02x}"),
        _ => "?".into(),
    };
    text.bytes().map(replace).collect()
}

impl Settings {
    /// Returns the superuser-only parameters that the session has changed.
    pub fn changed_superuser_parameters(&self) -> Vec<Parameter> {
        let is_changed = |parameter: &Parameter| {
            parameter.definition().context == Context::Superuser
                && self.values[*parameter as usize] != self.reset_values[*parameter as usize]
        };
        super::table::ALL.iter().copied().filter(is_changed).collect()
    }

    /// Parses and validates a value, applying the parameter's own check if its values have a structured format.
    pub fn check_value(&self, parameter: Parameter, text: &str) -> PgResult<Value> {
        match parameter {
            Parameter::ApplicationName | Parameter::ClusterName => Ok(Value::Text(printable_ascii(text))),
            _ => self.check_value_with_definition(parameter, parameter.definition(), text),
        }
    }

    pub(super) fn check_value_with_definition(
        &self,
        parameter: Parameter,
        definition: &Definition,
        text: &str,
    ) -> PgResult<Value> {
        match parameter {
            // Up to release 0.5.0 these were custom settings, so files and catalogs may contain any value for them.
            _ if parameter.is_hint_plan_parameter() => {
                check_hint_value(parameter, text).or_else(|_| value::parse(definition, definition.default))
            }
            Parameter::CreateroleSelfGrant => check_word_list(definition, text, &["set", "inherit"]),
            Parameter::LogDestination => check_log_destination(definition, text),
            Parameter::LogConnections if definition.kind == ParameterKind::Text => {
                let stages = ["receipt", "authentication", "authorization", "setup_durations", "all"];
                value::parse(&Definition { kind: ParameterKind::Bool, ..*definition }, text)
                    .or_else(|_| check_word_list(definition, text, &stages))
            }
            Parameter::DateStyle => datestyle::parse(text, self.formats.date_format, self.formats.date_order)
                .map(|(format, order)| Value::Text(datestyle::show(format, order)))
                .map_err(|key| {
                    invalid_value_error(definition, text).detail(format!("Unrecognized key word: \"{key}\"."))
                }),
            Parameter::TimeZone | Parameter::LogTimezone | Parameter::CronTimezone => {
                match zone_by_name(text) {
                    Some(zone) => Ok(Value::Text(zone.name().to_string())),
                    None => Err(invalid_value_error(definition, text)),
                }
            }
            Parameter::SharedPreloadLibraries | Parameter::SessionPreloadLibraries => {
                super::libraries::check_library_list(parameter, text)
            }
            Parameter::PgauditLog if !crate::audit::is_valid_class_list(text) => {
                Err(invalid_value_error(definition, text))
            }
            Parameter::LcMessages | Parameter::LcMonetary | Parameter::LcNumeric | Parameter::LcTime => {
                check_locale(definition, text).or_else(|error| {
                    match_legacy_spelling(definition, text, LEGACY_LOCALE_NAMES).ok_or(error)
                })
            }
            Parameter::SearchPath => match split_identifiers(text) {
                Some(_) => Ok(Value::Text(text.to_string())),
                None => Err(invalid_value_error(definition, text).detail("List syntax is invalid.")),
            },
            Parameter::ClientEncoding => match Encoding::from_name(text) {
                // Old JDBC drivers expect to read back the value that they sent.
                Some(_) if text == "UNICODE" => Ok(Value::Text(text.to_string())),
                Some(encoding) => Ok(Value::Text(encoding.check_supported()?.name().to_string())),
                None => Err(invalid_value_error(definition, text)),
            },
            Parameter::DefaultTableAccessMethod if text.is_empty() => {
                let quote = redoubt_version::Behavior::QuotedAccessMethodSetting.select_if_enabled("\"", "");
                Err(invalid_value_error(definition, text)
                    .detail(format!("{quote}default_table_access_method{quote} cannot be empty.")))
            }
            Parameter::PlpgsqlExtraErrors | Parameter::PlpgsqlExtraWarnings => {
                check_plpgsql_extra_checks(definition, text)
            }
            Parameter::RestrictNonsystemRelationKind => match split_identifiers(text) {
                Some(kinds) if kinds.iter().all(|kind| kind == "view" || kind == "foreign-table") => {
                    Ok(Value::Text(kinds.join(", ")))
                }
                _ => Err(invalid_value_error(definition, text)),
            },
            _ => match (parameter, value::parse(definition, text)?) {
                (Parameter::DefaultWithOids, Value::Bool(true)) => Err(PgError::new(
                    code::FEATURE_NOT_SUPPORTED,
                    "tables declared WITH OIDS are not supported",
                )),
                (Parameter::MaxStackDepth, Value::Int(size_kb)) if size_kb > MAX_STACK_KB => {
                    let detail = format!("\"max_stack_depth\" must not exceed {MAX_STACK_KB}kB.");
                    Err(invalid_value_error(definition, text).detail(detail))
                }
                (Parameter::ScramIterations, Value::Int(count)) if count > MAX_SCRAM_ITERATIONS => {
                    Err(PgError::unsupported(format!("scram_iterations above {MAX_SCRAM_ITERATIONS}")))
                }
                (_, value) => Ok(value),
            },
        }
    }
}

/// Checks a value of one of `pg_hint_plan`'s parameters.
pub(crate) fn check_hint_value(parameter: Parameter, text: &str) -> PgResult<Value> {
    let word = match (parameter, text) {
        (Parameter::HintPlanDebugPrint, "2") => "detailed",
        (Parameter::HintPlanDebugPrint, "3") => "verbose",
        _ => text,
    };
    value::parse(parameter.definition(), word)
}

/// Matches `text` against the values that release 0.5.0 accepted for a parameter. Like that release, it ignores case,
/// hyphens and underscores.
fn match_legacy_spelling(
    definition: &Definition,
    text: &str,
    words: &'static [&'static str],
) -> Option<Value> {
    value::parse(
        &Definition { kind: ParameterKind::RestrictedTo(&ParameterKind::Text, words), ..*definition },
        text,
    )
    .ok()
}

fn check_log_destination(definition: &Definition, text: &str) -> PgResult<Value> {
    if text.to_ascii_lowercase().contains("syslog") {
        return Err(PgError::unsupported(format!("setting log_destination to \"{text}\"")));
    }
    check_word_list(definition, text, &["stderr", "csvlog", "jsonlog"])
        .or_else(|error| match_legacy_spelling(definition, text, &["stderr"]).ok_or(error))
}

fn check_locale(definition: &Definition, text: &str) -> PgResult<Value> {
    Locale::from_name(text)?
        .map(|_| Value::Text(text.to_string()))
        .ok_or_else(|| invalid_value_error(definition, text))
}

fn check_plpgsql_extra_checks(definition: &Definition, text: &str) -> PgResult<Value> {
    let known = ["none", "all", "shadowed_variables", "strict_multi_assignment", "too_many_rows"];
    let checks =
        split_identifiers(text).filter(|checks| checks.iter().all(|check| known.contains(&&**check)));
    checks.map(|checks| Value::Text(checks.join(","))).ok_or_else(|| invalid_value_error(definition, text))
}

/// Parses a time zone: a tz database name, a POSIX rule, or a number of hours east of UTC.
pub fn zone_by_name(text: &str) -> Option<Arc<Zone>> {
    const MAX_OFFSET_HOURS: f64 = 168.0;
    const SECONDS_PER_HOUR: f64 = 3600.0;
    match text.trim().parse::<f64>() {
        Ok(hours) => {
            (hours.abs() <= MAX_OFFSET_HOURS).then(|| Zone::fixed((hours * SECONDS_PER_HOUR).round() as i32))
        }
        Err(_) => Zone::load(text.trim()).or_else(|| parse_fixed_offset_zone(text.trim())),
    }
}

/// Parses the canonical name of a fixed-offset zone, such as `<-07>+07`.
fn parse_fixed_offset_zone(text: &str) -> Option<Arc<Zone>> {
    let inside = text.strip_prefix('<')?.split_once('>')?.0;
    let (sign, clock) = match inside.split_at_checked(1)? {
        ("+", clock) => (1, clock),
        ("-", clock) => (-1, clock),
        _ => return None,
    };
    let mut seconds = 0;
    for (part, unit) in clock.split(':').zip([3600, 60, 1]) {
        seconds += part.parse::<i32>().ok()? * unit;
    }
    let zone = Zone::fixed(sign * seconds);
    (zone.name() == text).then_some(zone)
}

pub(super) fn unrecognized_parameter_error(name: &str) -> PgError {
    PgError::new(code::UNDEFINED_OBJECT, format!("unrecognized configuration parameter \"{name}\""))
}

fn check_word_list(definition: &Definition, text: &str, known: &[&str]) -> PgResult<Value> {
    let words = split_identifiers(text)
        .ok_or_else(|| invalid_value_error(definition, text).detail("List syntax is invalid."))?;
    match words.iter().find(|word| !known.iter().any(|known| word.eq_ignore_ascii_case(known))) {
        Some(word) => {
            Err(invalid_value_error(definition, text).detail(format!("Unrecognized key word: \"{word}\".")))
        }
        None => Ok(Value::Text(text.to_string())),
    }
}

pub(crate) fn invalid_value_error(definition: &Definition, text: &str) -> PgError {
    PgError::new(
        code::INVALID_PARAMETER_VALUE,
        format!("invalid value for parameter \"{}\": \"{text}\"", definition.name),
    )
}

pub(super) fn check_context_allows_set(parameter: Parameter, superuser: bool) -> PgResult<()> {
    let definition = parameter.definition();
    let name = definition.name;
    let (code, message) = match definition.context {
        Context::User => return Ok(()),
        Context::Superuser if superuser => return Ok(()),
        Context::Backend | Context::SuperuserBackend
            if superuser || definition.context == Context::Backend =>
        {
            (
                code::CANT_CHANGE_RUNTIME_PARAM,
                format!("parameter \"{name}\" cannot be set after connection start"),
            )
        }
        Context::Superuser | Context::SuperuserBackend | Context::Backend => {
            (code::INSUFFICIENT_PRIVILEGE, format!("permission denied to set parameter \"{name}\""))
        }
        Context::Internal => {
            (code::CANT_CHANGE_RUNTIME_PARAM, format!("parameter \"{name}\" cannot be changed"))
        }
        Context::Postmaster => (
            code::CANT_CHANGE_RUNTIME_PARAM,
            format!("parameter \"{name}\" cannot be changed without restarting the server"),
        ),
        Context::Sighup => {
            (code::CANT_CHANGE_RUNTIME_PARAM, format!("parameter \"{name}\" cannot be changed now"))
        }
    };
    Err(PgError::new(code, message))
}

/// Builds the error for switching to READ WRITE in a transaction that has already run a query.
pub fn read_write_after_query_error() -> PgError {
    PgError::new(code::ACTIVE_SQL_TRANSACTION, "transaction read-write mode must be set before any query")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loose_value_spellings_from_release_0_5_0_are_accepted() {
        let settings = Settings::default();
        for (parameter, text, expected) in [
            (Parameter::LcMessages, "enUS.UTF8", "en_US.UTF-8"),
            (Parameter::LogDestination, "std_err", "stderr"),
        ] {
            assert_eq!(settings.check_value(parameter, text).expect(text), Value::Text(expected.to_string()));
        }
    }
}
