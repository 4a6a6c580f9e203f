//! Parses type names: SQL-standard names, qualified names, type modifiers and array brackets.

use crate::regnames::split_name;
use crate::view::CatalogView;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, types as t};

/// Parses a type name and returns the type's OID and modifier (-1 for none), or `None` if there is no such type.
///
/// # Errors
/// `42601` for an invalid type name, `22023` for a modifier that is out of range. Also fails if a catalog page cannot
/// be read.
pub fn parse_type_name(view: &CatalogView<'_>, text: &str, path: &[Oid]) -> PgResult<Option<(Oid, i32)>> {
    let (base, is_array) = strip_array_suffix(text.trim());
    if base.is_empty() || base.to_ascii_lowercase().starts_with("setof ") {
        return Err(PgError::new(code::SYNTAX_ERROR, format!("invalid type name \"{text}\"")));
    }
    let (name, modifiers) = strip_modifiers(base, text)?;
    let found = match resolve_keyword_type(&name.to_ascii_lowercase(), &modifiers)? {
        Some(found) => Some(found),
        None => resolve_catalog_type(view, &name, &modifiers, text, path)?,
    };
    let Some((oid, typmod)) = found else { return Ok(None) };
    if !is_array {
        return Ok(Some((oid, typmod)));
    }
    match view.array_type(oid)? {
        Some(array) => Ok(Some((array, typmod))),
        None => Err(PgError::new(
            code::UNDEFINED_OBJECT,
            format!("could not find array type for data type {}", view.format_type(oid, None, path)?),
        )),
    }
}

/// Strips trailing `[]`, `[3]` and `ARRAY`, and returns whether there were any. The number of dimensions is ignored.
fn strip_array_suffix(text: &str) -> (&str, bool) {
    let mut rest = text;
    let mut is_array = false;
    while let Some(open) = rest.strip_suffix(']').and_then(|inner| inner.rfind('[')) {
        let inside = rest[open + 1..rest.len() - 1].trim();
        if !inside.bytes().all(|b| b.is_ascii_digit()) {
            break;
        }
        rest = rest[..open].trim_end();
        is_array = true;
    }
    let start = rest.len().saturating_sub(6);
    if rest.is_char_boundary(start) && rest[start..].eq_ignore_ascii_case(" array") {
        return (rest[..start].trim_end(), true);
    }
    (rest, is_array)
}

/// Removes the parenthesized modifiers from a type name and returns them. They may be in the middle, as in
/// `timestamp(3) with time zone`.
fn strip_modifiers(base: &str, whole: &str) -> PgResult<(String, Vec<i32>)> {
    let invalid = || PgError::new(code::SYNTAX_ERROR, format!("invalid type name \"{whole}\""));
    let mut quoted = false;
    let open = base.find(|c: char| {
        quoted ^= c == '"';
        c == '(' && !quoted
    });
    let Some(open) = open else { return Ok((base.to_string(), Vec::new())) };
    let close = base[open..].find(')').ok_or_else(invalid)? + open;
    let modifiers: Result<Vec<i32>, _> =
        base[open + 1..close].split(',').map(|number| number.trim().parse()).collect();
    let name = format!("{} {}", base[..open].trim_end(), base[close + 1..].trim_start());
    Ok((name.trim_end().to_string(), modifiers.map_err(|_| invalid())?))
}

/// Resolves the type names that are part of the SQL grammar. Fails if the type does not accept the given modifiers.
fn resolve_keyword_type(name: &str, modifiers: &[i32]) -> PgResult<Option<(Oid, i32)>> {
    let words: Vec<&str> = name.split_whitespace().collect();
    let plain =
        |oid| if modifiers.is_empty() { Ok(Some((oid, -1))) } else { Err(modifier_not_allowed_error(name)) };
    match words[..] {
        ["int" | "integer"] => plain(t::INT4),
        ["smallint"] => plain(t::INT2),
        ["bigint"] => plain(t::INT8),
        ["real"] => plain(t::FLOAT4),
        ["double", "precision"] => plain(t::FLOAT8),
        ["boolean"] => plain(t::BOOL),
        ["float"] => resolve_float_type(modifiers),
        ["decimal" | "dec" | "numeric"] => Ok(Some((t::NUMERIC, numeric_typmod(modifiers)?))),
        ["char" | "character" | "nchar"] | ["national", "char" | "character"] => {
            Ok(Some((t::BPCHAR, length_typmod("char", modifiers, 1)?)))
        }
        ["varchar"]
        | ["char" | "character" | "nchar", "varying"]
        | ["national", "char" | "character", "varying"] => {
            let typmod = if modifiers.is_empty() { -1 } else { length_typmod("varchar", modifiers, 1)? };
            Ok(Some((t::VARCHAR, typmod)))
        }
        ["bit"] => Ok(Some((t::BIT, bit_typmod("bit", modifiers, 1)?))),
        ["bit", "varying"] => Ok(Some((t::VARBIT, bit_typmod("varbit", modifiers, -1)?))),
        ["time"] | ["time", "without", "time", "zone"] => resolve_time_type(t::TIME, "TIME", "", modifiers),
        ["time", "with", "time", "zone"] => {
            resolve_time_type(t::TIMETZ, "TIME", " WITH TIME ZONE", modifiers)
        }
        ["timestamp"] | ["timestamp", "without", "time", "zone"] => {
            resolve_time_type(t::TIMESTAMP, "TIMESTAMP", "", modifiers)
        }
        ["timestamp", "with", "time", "zone"] => {
            resolve_time_type(t::TIMESTAMPTZ, "TIMESTAMP", " WITH TIME ZONE", modifiers)
        }
        ["interval", ref fields @ ..] => resolve_interval_type(fields, modifiers),
        _ => Ok(None),
    }
}

fn modifier_not_allowed_error(name: &str) -> PgError {
    PgError::new(code::SYNTAX_ERROR, format!("type modifier is not allowed for type \"{name}\""))
}

fn out_of_range_error(message: String) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

fn resolve_float_type(modifiers: &[i32]) -> PgResult<Option<(Oid, i32)>> {
    Ok(Some(match modifiers {
        [] | [25..=53] => (t::FLOAT8, -1),
        [1..=24] => (t::FLOAT4, -1),
        [..1] => {
            return Err(out_of_range_error("precision for type float must be at least 1 bit".to_string()));
        }
        [_] => {
            return Err(out_of_range_error("precision for type float must be less than 54 bits".to_string()));
        }
        _ => return Err(modifier_not_allowed_error("float")),
    }))
}

fn length_typmod(name: &str, modifiers: &[i32], default: i32) -> PgResult<i32> {
    const MAX_BITS: i32 = 10 * 1024 * 1024;
    match modifiers {
        [] => Ok(default + 4),
        [..1] => Err(out_of_range_error(format!("length for type {name} must be at least 1"))),
        [1..=MAX_BITS] => Ok(modifiers[0] + 4),
        [_] => Err(out_of_range_error(format!("length for type {name} cannot exceed {MAX_BITS}"))),
        _ => Err(out_of_range_error("invalid type modifier".to_string())),
    }
}

fn bit_typmod(name: &str, modifiers: &[i32], default: i32) -> PgResult<i32> {
    const MAX_BITS: i32 = 10 * 1024 * 1024 * 8;
    match modifiers {
        [] => Ok(default),
        [..1] => Err(out_of_range_error(format!("length for type {name} must be at least 1"))),
        [1..=MAX_BITS] => Ok(modifiers[0]),
        [_] => Err(out_of_range_error(format!("length for type {name} cannot exceed {MAX_BITS}"))),
        _ => Err(out_of_range_error("invalid type modifier".to_string())),
    }
}

fn numeric_typmod(modifiers: &[i32]) -> PgResult<i32> {
    let (precision, scale) = match *modifiers {
        [] => return Ok(-1),
        [precision] => (precision, 0),
        [precision, scale] => (precision, scale),
        _ => return Err(out_of_range_error("invalid NUMERIC type modifier".to_string())),
    };
    if !(1..=1000).contains(&precision) {
        return Err(out_of_range_error(format!("NUMERIC precision {precision} must be between 1 and 1000")));
    }
    if !(-1000..=1000).contains(&scale) {
        return Err(out_of_range_error(format!("NUMERIC scale {scale} must be between -1000 and 1000")));
    }
    Ok(((precision << 16) | (scale & 0x7ff)) + 4)
}

/// The maximum number of fractional-second digits in time types.
const MAX_TIME_PRECISION: i32 = 6;

fn resolve_time_type(oid: Oid, name: &str, zone: &str, modifiers: &[i32]) -> PgResult<Option<(Oid, i32)>> {
    match *modifiers {
        [] => Ok(Some((oid, -1))),
        [precision] if precision >= 0 => Ok(Some((oid, precision.min(MAX_TIME_PRECISION)))),
        [precision] => {
            Err(out_of_range_error(format!("{name}({precision}){zone} precision must not be negative")))
        }
        _ => Err(out_of_range_error("invalid type modifier".to_string())),
    }
}

fn resolve_interval_type(fields: &[&str], modifiers: &[i32]) -> PgResult<Option<(Oid, i32)>> {
    const INTERVAL_FULL_RANGE: i32 = 0x7fff;
    const INTERVAL_FULL_PRECISION: i32 = 0xffff;
    let bit = |field: &str| match field {
        "month" => Some(1 << 1),
        "year" => Some(1 << 2),
        "day" => Some(1 << 3),
        "hour" => Some(1 << 10),
        "minute" => Some(1 << 11),
        "second" => Some(1 << 12),
        _ => None,
    };
    let range = match fields {
        [] => INTERVAL_FULL_RANGE,
        [one] => match bit(one) {
            Some(bit) => bit,
            None => return Ok(None),
        },
        ["year", "to", "month"] => 1 << 2 | 1 << 1,
        ["day", "to", "hour"] => 1 << 3 | 1 << 10,
        ["day", "to", "minute"] => 1 << 3 | 1 << 10 | 1 << 11,
        ["day", "to", "second"] => 1 << 3 | 1 << 10 | 1 << 11 | 1 << 12,
        ["hour", "to", "minute"] => 1 << 10 | 1 << 11,
        ["hour", "to", "second"] => 1 << 10 | 1 << 11 | 1 << 12,
        ["minute", "to", "second"] => 1 << 11 | 1 << 12,
        _ => return Ok(None),
    };
    let precision = match *modifiers {
        [] if fields.is_empty() => return Ok(Some((t::INTERVAL, -1))),
        [] => INTERVAL_FULL_PRECISION,
        [precision] if precision >= 0 => precision.min(MAX_TIME_PRECISION),
        [precision] => {
            return Err(out_of_range_error(format!("INTERVAL({precision}) precision must not be negative")));
        }
        _ => return Err(out_of_range_error("invalid type modifier".to_string())),
    };
    Ok(Some((t::INTERVAL, range << 16 | precision)))
}

/// Resolves a type name by looking it up in the catalogs.
fn resolve_catalog_type(
    view: &CatalogView<'_>,
    name: &str,
    modifiers: &[i32],
    whole: &str,
    path: &[Oid],
) -> PgResult<Option<(Oid, i32)>> {
    let parts = split_name(name)
        .map_err(|_| PgError::new(code::SYNTAX_ERROR, format!("invalid type name \"{whole}\"")))?;
    let (schema, name) = view.split_schema_and_name(parts, redoubt_functions::RegKind::Type)?;
    let schemas = view.schemas_to_search(schema, path);
    let Some(found) = view.type_in_path(&schemas, &name)? else { return Ok(None) };
    let typmod = match found.oid {
        _ if modifiers.is_empty() => -1,
        t::BPCHAR | t::VARCHAR => length_typmod(&name, modifiers, 1)?,
        t::NUMERIC => numeric_typmod(modifiers)?,
        t::BIT | t::VARBIT => bit_typmod(&name, modifiers, 1)?,
        t::TIME | t::TIMETZ | t::TIMESTAMP | t::TIMESTAMPTZ => {
            resolve_time_type(found.oid, &name.to_uppercase(), "", modifiers)?
                .map_or(-1, |(_, typmod)| typmod)
        }
        t::INTERVAL => resolve_interval_type(&[], modifiers)?.map_or(-1, |(_, typmod)| typmod),
        _ if found.info.extension.is_some() && found.typmodin != 0 && matches!(modifiers, [1..=i32::MAX]) => {
            modifiers[0]
        }
        _ => return Err(modifier_not_allowed_error(&name)),
    };
    Ok(Some((found.oid, typmod)))
}
