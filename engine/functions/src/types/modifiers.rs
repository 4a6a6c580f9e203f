//! Type modifiers: `varchar(10)`, `timestamp(3)`, `interval day to second(2)`, from the numbers in
//! parentheses to the packed form and back to text.

use crate::args::builtins;
use crate::text::is_c_space;
use crate::{ArrayValue, CallContext, Datum, numeric};
use redoubt_error::{PgError, PgResult, Severity, code};

/// The longest declared `char(n)` or `varchar(n)` (PostgreSQL's `MaxAttrSize`).
const MAX_DECLARED_CHARS: i32 = 10_485_760;

/// The maximum number of fractional digits in the seconds of a time. Six digits are microseconds.
const MAX_TIME_PRECISION: i32 = 6;

/// The value that means "no precision" in an interval's type modifier.
pub(crate) const INTERVAL_FULL_PRECISION: i32 = 0xFFFF;

/// The value that means "no field restriction" in an interval's type modifier.
pub(crate) const INTERVAL_FULL_RANGE: i32 = 0x7FFF;

/// Field bits in an interval's type modifier.
pub(crate) mod field {
    pub(crate) const MONTH: i32 = 1 << 1;
    pub(crate) const YEAR: i32 = 1 << 2;
    pub(crate) const DAY: i32 = 1 << 3;
    pub(crate) const HOUR: i32 = 1 << 10;
    pub(crate) const MINUTE: i32 = 1 << 11;
    pub(crate) const SECOND: i32 = 1 << 12;
}

/// The interval field restrictions that SQL allows, with their SQL text.
const INTERVAL_RANGES: &[(i32, &str)] = &[
    (field::YEAR, " year"),
    (field::MONTH, " month"),
    (field::DAY, " day"),
    (field::HOUR, " hour"),
    (field::MINUTE, " minute"),
    (field::SECOND, " second"),
    (field::YEAR | field::MONTH, " year to month"),
    (field::DAY | field::HOUR, " day to hour"),
    (field::DAY | field::HOUR | field::MINUTE, " day to minute"),
    (field::DAY | field::HOUR | field::MINUTE | field::SECOND, " day to second"),
    (field::HOUR | field::MINUTE, " hour to minute"),
    (field::HOUR | field::MINUTE | field::SECOND, " hour to second"),
    (field::MINUTE | field::SECOND, " minute to second"),
    (INTERVAL_FULL_RANGE, ""),
];

fn invalid_parameter_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_PARAMETER_VALUE, message)
}

/// Reads the `cstring[]` that typmod-in functions take.
fn parse_modifier_array(array: &ArrayValue) -> PgResult<Vec<i32>> {
    let parse = |elem: &Datum| {
        let text = elem.as_str()?;
        let value = crate::integer::parse_signed(text, "integer")?;
        i32::try_from(value)
            .map_err(|_| crate::integer::value_out_of_range(text.trim_matches(is_c_space), "integer"))
    };
    array.elems.iter().map(parse).collect()
}

fn parse_single_modifier(array: &ArrayValue) -> PgResult<i32> {
    match parse_modifier_array(array)?[..] {
        [number] => Ok(number),
        _ => Err(invalid_parameter_error("invalid type modifier")),
    }
}

fn parse_length_modifier(array: &ArrayValue, type_name: &str, limit: i32) -> PgResult<i32> {
    let length = parse_single_modifier(array)?;
    if length < 1 {
        return Err(invalid_parameter_error(format!("length for type {type_name} must be at least 1")));
    }
    if length > limit {
        return Err(invalid_parameter_error(format!("length for type {type_name} cannot exceed {limit}")));
    }
    Ok(length)
}

fn varchar_typmod_in(array: &ArrayValue) -> PgResult<i32> {
    parse_length_modifier(array, "varchar", MAX_DECLARED_CHARS).map(|length| length + 4)
}

fn bpchar_typmod_in(array: &ArrayValue) -> PgResult<i32> {
    parse_length_modifier(array, "char", MAX_DECLARED_CHARS).map(|length| length + 4)
}

fn char_typmod_out(typmod: i32) -> String {
    if typmod > 4 { format!("({})", typmod - 4) } else { String::new() }
}

fn bit_typmod_in(array: &ArrayValue) -> PgResult<i32> {
    parse_length_modifier(array, "bit", MAX_DECLARED_CHARS * 8)
}

fn varbit_typmod_in(array: &ArrayValue) -> PgResult<i32> {
    parse_length_modifier(array, "varbit", MAX_DECLARED_CHARS * 8)
}

fn bit_typmod_out(typmod: i32) -> String {
    if typmod >= 0 { format!("({typmod})") } else { String::new() }
}

fn numeric_typmod_in(array: &ArrayValue) -> PgResult<i32> {
    numeric::io::typmod_in(&parse_modifier_array(array)?)
}

/// Validates a fractional seconds precision. One that is too large is reduced to the maximum, with a warning.
fn check_time_precision(
    ctx: &CallContext<'_>,
    precision: i32,
    type_name: &str,
    suffix: &str,
) -> PgResult<i32> {
    if precision < 0 {
        return Err(invalid_parameter_error(format!(
            "{type_name}({precision}){suffix} precision must not be negative"
        )));
    }
    if precision > MAX_TIME_PRECISION {
        ctx.env.send_notice(PgError::report(
            Severity::Warning,
            code::INVALID_PARAMETER_VALUE,
            format!(
                "{type_name}({precision}){suffix} precision reduced to maximum allowed, {MAX_TIME_PRECISION}"
            ),
        ));
    }
    Ok(precision.min(MAX_TIME_PRECISION))
}

const WITH_TIME_ZONE_SUFFIX: &str = " WITH TIME ZONE";

fn timestamp_typmod_in(ctx: &CallContext<'_>, array: &ArrayValue) -> PgResult<i32> {
    check_time_precision(ctx, parse_single_modifier(array)?, "TIMESTAMP", "")
}

fn timestamptz_typmod_in(ctx: &CallContext<'_>, array: &ArrayValue) -> PgResult<i32> {
    check_time_precision(ctx, parse_single_modifier(array)?, "TIMESTAMP", WITH_TIME_ZONE_SUFFIX)
}

fn time_typmod_in(ctx: &CallContext<'_>, array: &ArrayValue) -> PgResult<i32> {
    check_time_precision(ctx, parse_single_modifier(array)?, "TIME", "")
}

fn timetz_typmod_in(ctx: &CallContext<'_>, array: &ArrayValue) -> PgResult<i32> {
    check_time_precision(ctx, parse_single_modifier(array)?, "TIME", WITH_TIME_ZONE_SUFFIX)
}

fn without_zone_typmod_out(typmod: i32) -> String {
    if typmod >= 0 { format!("({typmod}) without time zone") } else { " without time zone".to_owned() }
}

fn with_zone_typmod_out(typmod: i32) -> String {
    if typmod >= 0 { format!("({typmod}) with time zone") } else { " with time zone".to_owned() }
}

/// The field restriction of an interval's type modifier.
pub(crate) fn interval_range(typmod: i32) -> i32 {
    typmod >> 16 & INTERVAL_FULL_RANGE
}

/// The precision of an interval's type modifier, [`INTERVAL_FULL_PRECISION`] for none.
pub(crate) fn interval_precision(typmod: i32) -> i32 {
    typmod & INTERVAL_FULL_PRECISION
}

/// True for the field restrictions that SQL allows.
pub(crate) fn is_valid_interval_range(range: i32) -> bool {
    INTERVAL_RANGES.iter().any(|(mask, _)| *mask == range)
}

fn interval_typmod_in(ctx: &CallContext<'_>, array: &ArrayValue) -> PgResult<i32> {
    let bad = || invalid_parameter_error("invalid INTERVAL type modifier");
    let given = parse_modifier_array(array)?;
    let range = *given.first().ok_or_else(bad)?;
    if !is_valid_interval_range(range) {
        return Err(bad());
    }
    let digits = match given[1..] {
        [] if range == INTERVAL_FULL_RANGE => return Ok(-1),
        [] => INTERVAL_FULL_PRECISION,
        [digits] => check_time_precision(ctx, digits, "INTERVAL", "")?,
        _ => return Err(bad()),
    };
    Ok(range << 16 | digits)
}

fn interval_typmod_out(typmod: i32) -> PgResult<String> {
    if typmod < 0 {
        return Ok(String::new());
    }
    let range = interval_range(typmod);
    let words = INTERVAL_RANGES
        .iter()
        .find(|(mask, _)| *mask == range)
        .map(|(_, words)| *words)
        .ok_or_else(|| PgError::internal(format!("invalid INTERVAL typmod: 0x{typmod:x}")))?;
    let precision = interval_precision(typmod);
    Ok(if precision == INTERVAL_FULL_PRECISION { words.to_owned() } else { format!("{words}({precision})") })
}

/// Formats a type modifier with the type's `typmodout` function, as `format_type` appends it.
///
/// # Errors
/// `XX000` for an invalid interval modifier.
pub fn modifier_text(type_oid: crate::Oid, typmod: i32) -> PgResult<String> {
    use crate::types;
    Ok(match type_oid {
        types::VARCHAR | types::BPCHAR => char_typmod_out(typmod),
        types::BIT | types::VARBIT => bit_typmod_out(typmod),
        types::NUMERIC => numeric::io::typmod_out(typmod),
        types::TIMESTAMP | types::TIME => without_zone_typmod_out(typmod),
        types::TIMESTAMPTZ | types::TIMETZ => with_zone_typmod_out(typmod),
        types::INTERVAL => interval_typmod_out(typmod)?,
        // Types without a function of their own show the plain number.
        _ => format!("({typmod})"),
    })
}

builtins! {
    "varchartypmodin" = varchar_typmod_in: 1;
    "varchartypmodout" = char_typmod_out: 1;
    "bpchartypmodin" = bpchar_typmod_in: 1;
    "bpchartypmodout" = char_typmod_out: 1;
    "bittypmodin" = bit_typmod_in: 1;
    "bittypmodout" = bit_typmod_out: 1;
    "varbittypmodin" = varbit_typmod_in: 1;
    "varbittypmodout" = bit_typmod_out: 1;
    "numerictypmodin" = numeric_typmod_in: 1;
    "numerictypmodout" = numeric::io::typmod_out: 1;
    "timestamptypmodin" = timestamp_typmod_in: (ctx, 1);
    "timestamptypmodout" = without_zone_typmod_out: 1;
    "timestamptztypmodin" = timestamptz_typmod_in: (ctx, 1);
    "timestamptztypmodout" = with_zone_typmod_out: 1;
    "timetypmodin" = time_typmod_in: (ctx, 1);
    "timetypmodout" = without_zone_typmod_out: 1;
    "timetztypmodin" = timetz_typmod_in: (ctx, 1);
    "timetztypmodout" = with_zone_typmod_out: 1;
    "intervaltypmodin" = interval_typmod_in: (ctx, 1);
    "intervaltypmodout" = interval_typmod_out: 1;
}
