//! Parses and formats parameter values, with units and limits (PostgreSQL's src/backend/utils/misc/guc.c).

use super::definition::{Definition, ParameterKind, Unit};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::parse_bool;
use redoubt_version::Behavior;

/// A validated parameter value.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A Boolean value: on or off.
    Bool(bool),
    /// An integer, in the parameter's own unit.
    Int(i64),
    /// A floating-point number.
    Real(f64),
    /// An enum word or free text.
    Text(String),
}

/// Parses and validates `text` as a value of the parameter.
pub fn parse(definition: &Definition, text: &str) -> PgResult<Value> {
    parse_as_kind(definition, definition.kind, text)
}

fn parse_as_kind(definition: &Definition, kind: ParameterKind, text: &str) -> PgResult<Value> {
    match kind {
        ParameterKind::Bool => parse_bool(text).map(Value::Bool).ok_or_else(|| {
            PgError::new(
                code::INVALID_PARAMETER_VALUE,
                format!("parameter \"{}\" requires a Boolean value", definition.name),
            )
        }),
        ParameterKind::Int(min, max, unit) => parse_int(definition, text, min, max, unit),
        ParameterKind::Real(min, max, unit) => parse_real(definition, text, min, max, unit),
        ParameterKind::Enum(words) => parse_enum(definition, text, words),
        ParameterKind::Text => Ok(Value::Text(text.to_string())),
        ParameterKind::RestrictedTo(kind, words) => parse_restricted_value(definition, *kind, text, words),
    }
}

/// Formats a parameter's value as `SHOW` prints it.
pub fn show(definition: &Definition, value: &Value) -> String {
    match (value, definition.kind.without_value_restriction()) {
        (Value::Int(number), ParameterKind::Int(_, _, Unit::FileMode)) => format!("{number:04o}"),
        (Value::Int(number), ParameterKind::Int(_, _, unit)) => {
            format_with_unit(*number as f64, unit).unwrap_or_else(|| show_without_unit(value))
        }
        (Value::Real(number), ParameterKind::Real(_, _, unit)) => {
            format_with_unit(*number, unit).unwrap_or_else(|| show_without_unit(value))
        }
        _ => show_without_unit(value),
    }
}

/// Formats a value without a unit, as in `pg_settings.setting`.
pub fn show_without_unit(value: &Value) -> String {
    match value {
        Value::Bool(on) => if *on { "on" } else { "off" }.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Real(number) => show_real(*number),
        Value::Text(text) => text.clone(),
    }
}

fn invalid_value_error(definition: &Definition, text: &str) -> PgError {
    PgError::new(
        code::INVALID_PARAMETER_VALUE,
        format!("invalid value for parameter \"{}\": \"{text}\"", definition.name),
    )
}

/// Formats a number with six significant digits, like C's `%g`.
pub fn show_real(number: f64) -> String {
    let scientific = format!("{number:.5e}");
    match scientific.split_once('e').map(|(digits, power)| (digits, power.parse::<i32>())) {
        Some((digits, Ok(power))) if !(-4..6).contains(&power) => {
            format!("{}e{power:+03}", digits.trim_end_matches('0').trim_end_matches('.'))
        }
        _ => scientific.parse().unwrap_or(number).to_string(),
    }
}

/// A family of units: each unit's name and its size as a multiple of the first.
type UnitFamily = &'static [(&'static str, f64)];

const KIB: f64 = 1024.0;
const TIME_UNITS: UnitFamily =
    &[("us", 1.0), ("ms", 1e3), ("s", 1e6), ("min", 60e6), ("h", 3600e6), ("d", 86400e6)];
const SIZE_UNITS: UnitFamily =
    &[("B", 1.0), ("kB", KIB), ("MB", KIB * KIB), ("GB", KIB * KIB * KIB), ("TB", KIB * KIB * KIB * KIB)];

/// Returns a unit's name, its family, and its size within that family.
fn unit_info(unit: Unit) -> Option<(&'static str, UnitFamily, f64)> {
    match unit {
        Unit::None | Unit::FileMode => None,
        Unit::Ms => Some(("ms", TIME_UNITS, 1e3)),
        Unit::S => Some(("s", TIME_UNITS, 1e6)),
        Unit::Min => Some(("min", TIME_UNITS, 60e6)),
        Unit::B => Some(("B", SIZE_UNITS, 1.0)),
        Unit::KB => Some(("kB", SIZE_UNITS, KIB)),
        Unit::Pages => Some(("8kB", SIZE_UNITS, 8.0 * KIB)),
        Unit::MB => Some(("MB", SIZE_UNITS, KIB * KIB)),
    }
}

/// Returns the unit's name, as in `pg_settings.unit`.
pub fn unit_name(unit: Unit) -> Option<&'static str> {
    unit_info(unit).map(|(name, ..)| name)
}

/// Formats a number in the largest unit that divides it evenly. Returns `None` for values such as 0 and -1, which are
/// shown without a unit.
fn format_with_unit(number: f64, unit: Unit) -> Option<String> {
    let (_, scale, size) = unit_info(unit).filter(|_| number > 0.0)?;
    let mut counts = scale.iter().rev().map(|(name, factor)| (number * size / factor, name));
    counts.find(|(count, _)| count.fract() == 0.0).map(|(count, name)| format!("{count}{name}"))
}

/// Parses a number with an optional unit, and converts it to the parameter's own unit.
fn parse_number(definition: &Definition, text: &str, unit: Unit) -> PgResult<f64> {
    let trimmed = text.trim();
    if unit == Unit::FileMode && trimmed.starts_with('0') {
        return u32::from_str_radix(trimmed, 8)
            .map(f64::from)
            .map_err(|_| invalid_value_error(definition, text));
    }
    // An exponent's `e` never starts a unit's name.
    let split = trimmed.find(|c: char| !(c.is_ascii_digit() || "+-.eE".contains(c))).unwrap_or(trimmed.len());
    let number: f64 = trimmed[..split].parse().map_err(|_| invalid_value_error(definition, text))?;
    let suffix = trimmed[split..].trim();
    if suffix.is_empty() {
        return Ok(number);
    }
    let (_, scale, size) = unit_info(unit).ok_or_else(|| invalid_value_error(definition, text))?;
    if let Some((_, factor)) = scale.iter().find(|(name, _)| *name == suffix) {
        return Ok(number * factor / size);
    }
    let mut names: Vec<String> = scale.iter().map(|(name, _)| format!("\"{name}\"")).collect();
    let last = names.pop().unwrap_or_default();
    let hint = format!("Valid units for this parameter are {}, and {last}.", names.join(", "));
    Err(invalid_value_error(definition, text).hint(hint))
}

fn out_of_range_error(definition: &Definition, unit: Unit, [value, min, max]: [String; 3]) -> PgError {
    let (name, unit) = (definition.name, unit_name(unit).map_or(String::new(), |name| format!(" {name}")));
    let [min, max] = [min, max]
        .map(|limit| limit + Behavior::ParameterRangesShowUnits.select_if_enabled(unit.as_str(), ""));
    let message =
        format!("{value}{unit} is outside the valid range for parameter \"{name}\" ({min} .. {max})");
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

fn parse_int(definition: &Definition, text: &str, min: i64, max: i64, unit: Unit) -> PgResult<Value> {
    let value = parse_number(definition, text, unit)?.round_ties_even() as i64;
    if (min..=max).contains(&value) {
        Ok(Value::Int(value))
    } else if i32::try_from(value).is_err() {
        Err(invalid_value_error(definition, text).hint("Value exceeds integer range."))
    } else {
        Err(out_of_range_error(definition, unit, [value, min, max].map(|number| number.to_string())))
    }
}

fn parse_real(definition: &Definition, text: &str, min: f64, max: f64, unit: Unit) -> PgResult<Value> {
    let value = parse_number(definition, text, unit)?;
    if !(min..=max).contains(&value) {
        return Err(out_of_range_error(definition, unit, [value, min, max].map(show_real)));
    }
    Ok(Value::Real(value))
}

fn parse_enum(definition: &Definition, text: &str, words: &[&str]) -> PgResult<Value> {
    let found = words.iter().find(|word| word.eq_ignore_ascii_case(text.trim())).copied().or_else(|| {
        // Message levels also accept some names that are not listed.
        if words.contains(&"debug2") {
            let hidden = [("debug", "debug2"), ("info", "info"), ("fatal", "fatal"), ("panic", "panic")];
            return hidden
                .into_iter()
                .find(|(name, _)| name.eq_ignore_ascii_case(text))
                .map(|(_, word)| word);
        }
        // synchronous_commit takes Boolean words too.
        let on = parse_bool(text)?;
        words.iter().find(|word| **word == if on { "on" } else { "off" }).copied()
    });
    match found {
        Some(word) => Ok(Value::Text(word.to_string())),
        None => {
            let list: Vec<&str> = words.to_vec();
            Err(invalid_value_error(definition, text).hint(format!("Available values: {}.", list.join(", "))))
        }
    }
}

/// Parses the value of a parameter that accepts only the values that Redoubt implements (`words`). Comparison ignores
/// case, `-`, `_` and surrounding spaces.
fn parse_restricted_value(
    definition: &Definition,
    kind: ParameterKind,
    text: &str,
    words: &[&str],
) -> PgResult<Value> {
    let plain = |value: &Value| match value {
        Value::Text(text) => Value::Text(text.trim().to_ascii_lowercase().replace(['-', '_'], "")),
        other => other.clone(),
    };
    let given = plain(&parse_as_kind(definition, kind, text)?);
    let mut built = words.iter().flat_map(|word| parse_as_kind(definition, kind, word));
    let unsupported = || PgError::unsupported(format!("setting {} to \"{text}\"", definition.name));
    built.find(|value| plain(value) == given).ok_or_else(unsupported)
}

#[cfg(test)]
mod tests {
    use super::super::table::Parameter;
    use super::*;

    fn check_shown_value(name: &str, text: &str, expect: &str) {
        let definition = Parameter::by_name(name).expect(name).definition();
        let got = match parse(definition, text) {
            Ok(value) => show(definition, &value),
            Err(error) => format!("{} {}", error.code(), error.message()),
        };
        assert_eq!(got, expect, "{name} = {text}");
    }

    /// Checks that values are parsed and shown as in PostgreSQL 15.18.
    #[test]
    fn values_are_read_and_shown_as_postgresql_does() {
        check_shown_value("statement_timeout", "1000", "1s");
        check_shown_value("statement_timeout", "1500", "1500ms");
        check_shown_value("statement_timeout", " 2 min", "2min");
        check_shown_value("statement_timeout", "1.5s", "1500ms");
        check_shown_value("statement_timeout", "0", "0");
        check_shown_value(
            "statement_timeout",
            "1 fortnight",
            "22023 invalid value for parameter \"statement_timeout\": \"1 fortnight\"",
        );
        check_shown_value(
            "statement_timeout",
            "-1",
            "22023 -1 ms is outside the valid range for parameter \"statement_timeout\" (0 .. 2147483647)",
        );
        check_shown_value("work_mem", "64MB", "64MB");
        check_shown_value("work_mem", "1024", "1MB");
        check_shown_value(
            "work_mem",
            "12",
            "22023 12 kB is outside the valid range for parameter \"work_mem\" (64 .. 2147483647)",
        );
        check_shown_value("shared_buffers", "128MB", "128MB");
        check_shown_value("shared_buffers", "16", "128kB");
        check_shown_value("extra_float_digits", "3", "3");
        check_shown_value(
            "extra_float_digits",
            "4",
            "22023 4 is outside the valid range for parameter \"extra_float_digits\" (-15 .. 3)",
        );
        check_shown_value("array_nulls", "of", "off");
        check_shown_value("array_nulls", "o", "22023 parameter \"array_nulls\" requires a Boolean value");
        check_shown_value("bytea_output", "ESCAPE", "escape");
        check_shown_value(
            "bytea_output",
            "b64",
            "22023 invalid value for parameter \"bytea_output\": \"b64\"",
        );
        check_shown_value("synchronous_commit", "false", "off");
        check_shown_value("vacuum_cost_delay", "0.5", "500us");
        check_shown_value("log_file_mode", "0640", "0640");
        check_shown_value("archive_mode", "false", "off");
        check_shown_value(
            "archive_mode",
            "always",
            "0A000 setting archive_mode to \"always\" is not supported yet",
        );
    }

    #[test]
    fn every_default_is_valid() {
        for parameter in super::super::table::ALL {
            let definition = parameter.definition();
            parse(definition, definition.default).expect(definition.name);
        }
    }
}
