//! `extract` and `date_part`, `date_trunc` and `date_bin`.

use crate::args::{DateArg, TimeArg, TimestampArg, TimestampTzArg, builtins};
use crate::datetime::calendar::{
    CivilTime, POSTGRES_EPOCH_JDATE, UNIX_EPOCH_JDATE, USECS_PER_DAY, USECS_PER_SEC, day_of_week,
    day_of_year, iso_week, iso_week_to_julian,
};
use crate::datetime::compare::AnyTimestamp;
use crate::datetime::interval::IntervalFields;
use crate::datetime::scan::{DateWord, SpecialValue, Unit, UnitWord, date_word, unit_word};
use crate::datetime::timestamp::{
    UNIX_TO_POSTGRES_EPOCH_S, check_range, civil_to_utc, is_infinite, out_of_range_error,
    timestamp_from_civil, to_civil, to_local,
};
use crate::datetime::zone::zone_offset_west;
use crate::numeric::Numeric;
use crate::text::truncate_name;
use crate::timezone::Zone;
use crate::{CallContext, Datum, Interval, TimeTz, datetime::date};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

/// The value of a field that `extract` or `date_part` took from a date, time or interval.
enum ExtractedField {
    Integer(i64),
    /// A count of microseconds and a decimal scale. The extracted field's value is `count * 10^-scale`.
    Scaled(i64, i32),
    /// A Julian day and the microseconds within that day.
    Julian(i64, i64),
    /// The time since the epoch, in two forms: exact microseconds (which may exceed 64 bits), and the `float8` number
    /// of seconds that PostgreSQL computes.
    Epoch(i128, f64),
    Infinity(bool),
    Null,
}

impl ExtractedField {
    fn into_numeric(self) -> PgResult<Datum> {
        Ok(Datum::numeric(match self {
            ExtractedField::Integer(value) => Numeric::from(value),
            ExtractedField::Scaled(usecs, scale) => Numeric::from_scaled_integer(i128::from(usecs), scale),
            ExtractedField::Epoch(usecs, _) => Numeric::from_scaled_integer(usecs, 6),
            ExtractedField::Julian(days, usecs) => {
                let fraction = Numeric::from(usecs).divide(&Numeric::from(USECS_PER_DAY))?;
                Numeric::from(days).add(&fraction)?
            }
            ExtractedField::Infinity(negative) => Numeric::infinity(negative),
            ExtractedField::Null => return Ok(Datum::Null),
        }))
    }

    fn into_float8(self) -> Datum {
        Datum::Float8(match self {
            ExtractedField::Integer(value) => value as f64,
            ExtractedField::Scaled(usecs, scale) => usecs as f64 / 10f64.powi(scale),
            ExtractedField::Epoch(_, seconds) => seconds,
            ExtractedField::Julian(days, usecs) => days as f64 + usecs as f64 / 1e6 / 86_400.0,
            ExtractedField::Infinity(negative) => {
                if negative {
                    f64::NEG_INFINITY
                } else {
                    f64::INFINITY
                }
            }
            ExtractedField::Null => return Datum::Null,
        })
    }
}

/// Returns a unit's name in lower case and the unit that it denotes, if any.
fn lookup_unit(name: &str) -> (String, Option<Unit>) {
    let lower = truncate_name(name).to_ascii_lowercase();
    let unit = match unit_word(&lower) {
        Some(UnitWord::Unit(unit)) => Some(unit),
        Some(_) => None,
        None => match date_word(&lower) {
            Some(DateWord::Unit(unit)) => Some(unit),
            Some(DateWord::Special(SpecialValue::Epoch)) => Some(Unit::Epoch),
            _ => None,
        },
    };
    (lower, unit)
}

/// Like [`lookup_unit`], for `date_trunc`, which accepts only interval units.
fn lookup_trunc_unit(name: &str) -> (String, Option<Unit>) {
    let lower = truncate_name(name).to_ascii_lowercase();
    let unit = match unit_word(&lower) {
        Some(UnitWord::Unit(unit)) => Some(unit),
        _ => None,
    };
    (lower, unit)
}

/// Whether a name is a special word such as `infinity` or `now`. For dates and timestamps these are reported as
/// unsupported units rather than unrecognized ones.
fn is_special_date_word(lower: &str) -> bool {
    unit_word(lower).is_none() && matches!(date_word(lower), Some(DateWord::Special(_)))
}

fn unknown_unit_error(unit: &str, type_name: &str) -> PgError {
    if is_special_date_word(unit) && (type_name.starts_with("timestamp") || type_name == "date") {
        return unsupported_unit_error(unit, type_name);
    }
    PgError::new(
        code::INVALID_PARAMETER_VALUE,
        format!("unit \"{unit}\" not recognized for type {type_name}"),
    )
}

fn unsupported_unit_error(unit: &str, type_name: &str) -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, format!("unit \"{unit}\" not supported for type {type_name}"))
}

const TIMESTAMP_TYPE_NAME: &str = "timestamp without time zone";
const TIMESTAMPTZ_TYPE_NAME: &str = "timestamp with time zone";

/// Converts an astronomical year to the displayed numbering, which has no year zero.
fn display_year(year: i32) -> i64 {
    i64::from(if year > 0 { year } else { year - 1 })
}

/// Extracts a field of the date part, or returns `None` for other units.
fn date_field(unit: Unit, civil: &CivilTime) -> Option<i64> {
    let year = i64::from(civil.year);
    Some(match unit {
        Unit::Day => civil.day.into(),
        Unit::Month => civil.month.into(),
        Unit::Quarter => i64::from((civil.month - 1) / 3 + 1),
        Unit::Week => iso_week(civil.year, civil.month, civil.day).1.into(),
        Unit::Year => display_year(civil.year),
        Unit::Decade => year.div_euclid(10),
        Unit::Century => {
            if year > 0 {
                (year + 99) / 100
            } else {
                -((100 - year) / 100)
            }
        }
        Unit::Millennium => {
            if year > 0 {
                (year + 999) / 1000
            } else {
                -((1000 - year) / 1000)
            }
        }
        Unit::IsoYear => display_year(iso_week(civil.year, civil.month, civil.day).0),
        Unit::DayOfWeek => day_of_week(civil.julian_day()).into(),
        Unit::IsoDayOfWeek => match day_of_week(civil.julian_day()) {
            0 => 7,
            day => day.into(),
        },
        Unit::DayOfYear => day_of_year(civil.year, civil.month, civil.day).into(),
        _ => return None,
    })
}

/// Extracts a field of the time of day, or returns `None` for other units.
fn time_field(unit: Unit, civil: &CivilTime) -> Option<ExtractedField> {
    let usecs = i64::from(civil.second) * USECS_PER_SEC + i64::from(civil.usec);
    Some(match unit {
        Unit::Microsecond => ExtractedField::Integer(usecs),
        Unit::Millisecond => ExtractedField::Scaled(usecs, 3),
        Unit::Second => ExtractedField::Scaled(usecs, 6),
        Unit::Minute => ExtractedField::Integer(civil.minute.into()),
        Unit::Hour => ExtractedField::Integer(civil.hour.into()),
        _ => return None,
    })
}

/// Extracts a field of the time zone offset, or returns `None` for other units.
fn zone_field(unit: Unit, west_s: i32) -> Option<ExtractedField> {
    let east_s = i64::from(-west_s);
    Some(ExtractedField::Integer(match unit {
        Unit::Zone => east_s,
        Unit::ZoneHour => east_s / 3600,
        Unit::ZoneMinute => east_s / 60 % 60,
        _ => return None,
    }))
}

/// Extracts a field of an infinite value. Fields that increase monotonically are infinite, and cyclic fields are NULL.
fn field_of_infinite_value(unit: Unit, negative: bool) -> Option<ExtractedField> {
    Some(match unit {
        Unit::Year
        | Unit::Decade
        | Unit::Century
        | Unit::Millennium
        | Unit::Julian
        | Unit::IsoYear
        | Unit::Epoch => ExtractedField::Infinity(negative),
        Unit::Time => return None,
        _ => ExtractedField::Null,
    })
}

fn extract_timestamp_field(name: &str, value: i64, zone: Option<&Zone>) -> PgResult<ExtractedField> {
    let type_name = if zone.is_some() { TIMESTAMPTZ_TYPE_NAME } else { TIMESTAMP_TYPE_NAME };
    let (lower, unit) = lookup_unit(name);
    let Some(unit) = unit else { return Err(unknown_unit_error(&lower, type_name)) };
    let missing = || unsupported_unit_error(&lower, type_name);
    if is_infinite(value) {
        return field_of_infinite_value(unit, value < 0).ok_or_else(missing);
    }
    if unit == Unit::Epoch {
        let usecs = i128::from(value) + i128::from(UNIX_TO_POSTGRES_EPOCH_S * USECS_PER_SEC);
        return Ok(ExtractedField::Epoch(usecs, usecs as f64 / 1e6));
    }
    let (civil, west_s) = match zone {
        Some(zone) => {
            let (civil, west_s) = to_local(value, zone);
            (civil, Some(west_s))
        }
        None => (to_civil(value), None),
    };
    if unit == Unit::Julian {
        return Ok(ExtractedField::Julian(civil.julian_day().into(), civil.time_us()));
    }
    date_field(unit, &civil)
        .map(ExtractedField::Integer)
        .or_else(|| time_field(unit, &civil))
        .or_else(|| west_s.and_then(|west_s| zone_field(unit, west_s)))
        .ok_or_else(missing)
}

fn extract_timestamp(name: &str, value: TimestampArg) -> PgResult<Datum> {
    extract_timestamp_field(name, value.0, None)?.into_numeric()
}

fn timestamp_part(name: &str, value: TimestampArg) -> PgResult<Datum> {
    extract_timestamp_field(name, value.0, None).map(ExtractedField::into_float8)
}

fn extract_timestamptz(ctx: &CallContext<'_>, name: &str, value: TimestampTzArg) -> PgResult<Datum> {
    extract_timestamp_field(name, value.0, Some(&ctx.env.settings().timezone))?.into_numeric()
}

fn timestamptz_part(ctx: &CallContext<'_>, name: &str, value: TimestampTzArg) -> PgResult<Datum> {
    extract_timestamp_field(name, value.0, Some(&ctx.env.settings().timezone))
        .map(ExtractedField::into_float8)
}

fn extract_date(name: &str, value: DateArg) -> PgResult<Datum> {
    let (lower, unit) = lookup_unit(name);
    let Some(unit) = unit else { return Err(unknown_unit_error(&lower, "date")) };
    let missing = || unsupported_unit_error(&lower, "date");
    let is_date_unit =
        date_field(unit, &CivilTime { year: 1, month: 1, day: 1, ..Default::default() }).is_some();
    if !is_date_unit && !matches!(unit, Unit::Julian | Unit::Epoch) {
        return Err(missing());
    }
    if date::is_infinite(value.0) {
        return field_of_infinite_value(unit, value.0 < 0).ok_or_else(missing)?.into_numeric();
    }
    let days = i64::from(value.0) + i64::from(POSTGRES_EPOCH_JDATE);
    let part = match unit {
        Unit::Julian => days,
        Unit::Epoch => (days - i64::from(UNIX_EPOCH_JDATE)) * 86_400,
        _ => date_field(unit, &date::to_civil(value.0)).ok_or_else(missing)?,
    };
    ExtractedField::Integer(part).into_numeric()
}

fn extract_time_field(name: &str, time_us: i64, west_s: Option<i32>) -> PgResult<ExtractedField> {
    let type_name = if west_s.is_some() { "time with time zone" } else { "time without time zone" };
    let (lower, unit) = lookup_unit(name);
    let Some(unit) = unit else { return Err(unknown_unit_error(&lower, type_name)) };
    if unit == Unit::Epoch {
        let west_s = i64::from(west_s.unwrap_or(0));
        let usecs = i128::from(time_us + west_s * USECS_PER_SEC);
        return Ok(ExtractedField::Epoch(usecs, time_us as f64 / 1e6 + west_s as f64));
    }
    time_field(unit, &date::time_to_civil(time_us))
        .or_else(|| west_s.and_then(|west_s| zone_field(unit, west_s)))
        .ok_or_else(|| unsupported_unit_error(&lower, type_name))
}

fn extract_time(name: &str, value: TimeArg) -> PgResult<Datum> {
    extract_time_field(name, value.0, None)?.into_numeric()
}

fn time_part(name: &str, value: TimeArg) -> PgResult<Datum> {
    extract_time_field(name, value.0, None).map(ExtractedField::into_float8)
}

fn extract_timetz(name: &str, value: TimeTz) -> PgResult<Datum> {
    extract_time_field(name, value.time_us, Some(value.offset_west_s))?.into_numeric()
}

fn timetz_part(name: &str, value: TimeTz) -> PgResult<Datum> {
    extract_time_field(name, value.time_us, Some(value.offset_west_s)).map(ExtractedField::into_float8)
}

fn extract_interval_field(name: &str, value: &Interval) -> PgResult<ExtractedField> {
    let (lower, unit) = lookup_unit(name);
    let Some(unit) = unit else { return Err(unknown_unit_error(&lower, "interval")) };
    let fields = IntervalFields::from_interval(value);
    let usecs = i64::from(fields.seconds) * USECS_PER_SEC + i64::from(fields.usecs);
    let part = match unit {
        Unit::Microsecond => ExtractedField::Integer(usecs),
        Unit::Millisecond => ExtractedField::Scaled(usecs, 3),
        Unit::Second => ExtractedField::Scaled(usecs, 6),
        Unit::Minute => ExtractedField::Integer(fields.minutes.into()),
        Unit::Hour => ExtractedField::Integer(fields.hours),
        Unit::Day => ExtractedField::Integer(fields.days.into()),
        Unit::Month => ExtractedField::Integer(fields.months.into()),
        Unit::Week if Behavior::IntervalWeeksAndQuarters.is_enabled() => {
            ExtractedField::Integer(i64::from(fields.days / 7))
        }
        Unit::Quarter if value.months < 0 && Behavior::IntervalWeeksAndQuarters.is_enabled() => {
            ExtractedField::Integer(i64::from(fields.months / 3 - 1))
        }
        Unit::Quarter => ExtractedField::Integer(i64::from(fields.months / 3 + 1)),
        Unit::Year => ExtractedField::Integer(fields.years.into()),
        Unit::Decade => ExtractedField::Integer(i64::from(fields.years / 10)),
        Unit::Century => ExtractedField::Integer(i64::from(fields.years / 100)),
        Unit::Millennium => ExtractedField::Integer(i64::from(fields.years / 1000)),
        Unit::Epoch => {
            // A year is 365.25 days, a month 30; counted in quarters of days.
            let quarters = i128::from(fields.years) * 1461
                + i128::from(fields.months) * 120
                + i128::from(fields.days) * 4;
            let seconds = value.usecs as f64 / 1e6
                + 365.25 * 86_400.0 * f64::from(fields.years)
                + 30.0 * 86_400.0 * f64::from(fields.months)
                + 86_400.0 * f64::from(fields.days);
            ExtractedField::Epoch(quarters * i128::from(USECS_PER_DAY / 4) + i128::from(value.usecs), seconds)
        }
        _ => return Err(unsupported_unit_error(&lower, "interval")),
    };
    Ok(match unit {
        _ if !value.is_infinite() => part,
        Unit::Hour | Unit::Day => ExtractedField::Infinity(value.months < 0),
        _ => field_of_infinite_value(unit, value.months < 0).unwrap_or(ExtractedField::Null),
    })
}

fn extract_interval(name: &str, value: Interval) -> PgResult<Datum> {
    extract_interval_field(name, &value)?.into_numeric()
}

fn interval_part(name: &str, value: Interval) -> PgResult<Datum> {
    extract_interval_field(name, &value).map(ExtractedField::into_float8)
}

/// Clears all fields smaller than `unit`. Returns `None` if the unit does not support truncation. Otherwise returns
/// whether the caller must look up the zone offset again for the truncated time.
fn truncate_to_unit(civil: &mut CivilTime, unit: Unit) -> Option<bool> {
    let midnight = |civil: &mut CivilTime| civil.set_time(0);
    let year_start = |civil: &mut CivilTime, year: i32| {
        (civil.year, civil.month, civil.day) = (year, 1, 1);
    };
    let time_us = civil.time_us();
    let floor = |unit_us: i64| time_us / unit_us * unit_us;
    match unit {
        Unit::Microsecond => return Some(false),
        Unit::Millisecond => civil.set_time(floor(1000)),
        Unit::Second => civil.set_time(floor(USECS_PER_SEC)),
        Unit::Minute => civil.set_time(floor(60 * USECS_PER_SEC)),
        Unit::Hour => civil.set_time(floor(3600 * USECS_PER_SEC)),
        Unit::Day => {}
        Unit::Week => {
            let (year, week) = iso_week(civil.year, civil.month, civil.day);
            civil.set_date(iso_week_to_julian(year, week));
        }
        Unit::Month => civil.day = 1,
        Unit::Quarter => (civil.month, civil.day) = ((civil.month - 1) / 3 * 3 + 1, 1),
        Unit::Year => year_start(civil, civil.year),
        Unit::Decade => year_start(civil, civil.year.div_euclid(10) * 10),
        Unit::Century => year_start(civil, (civil.year - 1).div_euclid(100) * 100 + 1),
        Unit::Millennium => year_start(civil, (civil.year - 1).div_euclid(1000) * 1000 + 1),
        _ => return None,
    }
    if matches!(unit, Unit::Millisecond | Unit::Second | Unit::Minute | Unit::Hour) {
        return Some(false);
    }
    midnight(civil);
    Some(true)
}

fn timestamp_trunc(name: &str, value: TimestampArg) -> PgResult<TimestampArg> {
    if is_infinite(value.0) {
        if Behavior::InfiniteTruncChecksArguments.is_enabled() {
            // The unit must be one that a finite value could be truncated to.
            timestamp_trunc(name, TimestampArg(0))?;
        }
        return Ok(value);
    }
    let (lower, unit) = lookup_trunc_unit(name);
    let Some(unit) = unit else {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("unit \"{lower}\" not recognized for type {TIMESTAMP_TYPE_NAME}"),
        ));
    };
    let mut civil = to_civil(value.0);
    truncate_to_unit(&mut civil, unit).ok_or_else(|| unsupported_unit_error(&lower, TIMESTAMP_TYPE_NAME))?;
    timestamp_from_civil(&civil).map(TimestampArg).ok_or_else(out_of_range_error)
}

fn trunc_in_zone(name: &str, value: i64, zone: &Zone) -> PgResult<TimestampTzArg> {
    if is_infinite(value) {
        if Behavior::InfiniteTruncChecksArguments.is_enabled() {
            trunc_in_zone(name, 0, zone)?;
        }
        return Ok(TimestampTzArg(value));
    }
    let (lower, unit) = lookup_trunc_unit(name);
    let Some(unit) = unit else {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("unit \"{lower}\" not recognized for type {TIMESTAMPTZ_TYPE_NAME}"),
        ));
    };
    let (mut civil, mut west_s) = to_local(value, zone);
    if truncate_to_unit(&mut civil, unit)
        .ok_or_else(|| unsupported_unit_error(&lower, TIMESTAMPTZ_TYPE_NAME))?
    {
        west_s = zone_offset_west(zone, &civil);
    }
    civil_to_utc(&civil, west_s).map(TimestampTzArg).ok_or_else(out_of_range_error)
}

fn timestamptz_trunc(ctx: &CallContext<'_>, name: &str, value: TimestampTzArg) -> PgResult<TimestampTzArg> {
    trunc_in_zone(name, value.0, &ctx.env.settings().timezone)
}

fn timestamptz_trunc_zone(
    ctx: &CallContext<'_>,
    name: &str,
    value: TimestampTzArg,
    zone: &str,
) -> PgResult<TimestampTzArg> {
    if is_infinite(value.0) && !Behavior::InfiniteTruncChecksArguments.is_enabled() {
        return Ok(value);
    }
    let zone = crate::datetime::zone::zone_by_name(zone, ctx.env)?;
    trunc_in_zone(name, value.0, &zone)
}

fn interval_trunc(name: &str, value: Interval) -> PgResult<Interval> {
    let (lower, unit) = lookup_trunc_unit(name);
    let Some(unit) = unit else {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("unit \"{lower}\" not recognized for type interval"),
        ));
    };
    let months =
        |unit_months: i32| Interval { months: value.months / unit_months * unit_months, days: 0, usecs: 0 };
    let time = |unit_us: i64| Interval { usecs: value.usecs / unit_us * unit_us, ..value };
    let truncated = match unit {
        Unit::Millennium => months(12_000),
        Unit::Century => months(1200),
        Unit::Decade => months(120),
        Unit::Year => months(12),
        Unit::Quarter => months(3),
        Unit::Month => months(1),
        Unit::Day => Interval { usecs: 0, ..value },
        Unit::Hour => time(3600 * USECS_PER_SEC),
        Unit::Minute => time(60 * USECS_PER_SEC),
        Unit::Second => time(USECS_PER_SEC),
        Unit::Millisecond => time(1000),
        Unit::Microsecond => value,
        Unit::Week => {
            return Err(
                unsupported_unit_error(&lower, "interval").detail("Months usually have fractional weeks.")
            );
        }
        _ => return Err(unsupported_unit_error(&lower, "interval")),
    };
    Ok(if value.is_infinite() { value } else { truncated })
}

/// `date_bin(stride, timestamp, origin)`: the start of the bin that holds the timestamp.
fn date_bin(stride: Interval, value: AnyTimestamp, origin: AnyTimestamp) -> PgResult<i64> {
    let bad = |message: &str| PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, message);
    if is_infinite(value.0) {
        return Ok(value.0);
    }
    if is_infinite(origin.0) {
        return Err(bad("origin out of range"));
    }
    if stride.is_infinite() {
        return Err(bad("timestamps cannot be binned into infinite intervals"));
    }
    if stride.months != 0 {
        return Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "timestamps cannot be binned into intervals containing months or years",
        ));
    }
    let stride_us = i64::from(stride.days)
        .checked_mul(USECS_PER_DAY)
        .and_then(|days| days.checked_add(stride.usecs))
        .ok_or_else(crate::datetime::interval::out_of_range_error)?;
    if stride_us <= 0 {
        return Err(bad("stride must be greater than zero"));
    }
    let distance = value.0.checked_sub(origin.0).ok_or_else(crate::datetime::interval::out_of_range_error)?;
    let start = origin.0 + (distance - distance % stride_us);
    if distance % stride_us < 0 { check_range(start.checked_sub(stride_us)) } else { Ok(start) }
}

fn timestamp_bin(stride: Interval, value: AnyTimestamp, origin: AnyTimestamp) -> PgResult<TimestampArg> {
    date_bin(stride, value, origin).map(TimestampArg)
}

fn timestamptz_bin(stride: Interval, value: AnyTimestamp, origin: AnyTimestamp) -> PgResult<TimestampTzArg> {
    date_bin(stride, value, origin).map(TimestampTzArg)
}

builtins! {
    "extract_date" = extract_date: 2;
    "extract_time" = extract_time: 2;
    "extract_timetz" = extract_timetz: 2;
    "extract_timestamp" = extract_timestamp: 2;
    "extract_timestamptz" = extract_timestamptz: (ctx, 2);
    "extract_interval" = extract_interval: 2;
    "time_part" = time_part: 2;
    "timetz_part" = timetz_part: 2;
    "timestamp_part" = timestamp_part: 2;
    "timestamptz_part" = timestamptz_part: (ctx, 2);
    "interval_part" = interval_part: 2;
    "timestamp_trunc" = timestamp_trunc: 2;
    "timestamptz_trunc" = timestamptz_trunc: (ctx, 2);
    "timestamptz_trunc_zone" = timestamptz_trunc_zone: (ctx, 3);
    "interval_trunc" = interval_trunc: 2;
    "timestamp_bin" = timestamp_bin: 3;
    "timestamptz_bin" = timestamptz_bin: 3;
}
