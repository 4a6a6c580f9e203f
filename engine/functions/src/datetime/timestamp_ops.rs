//! Timestamp functions: current time, time zone conversion, `age`, `generate_series`, and the `make_*` constructors.

use crate::args::{DateArg, TimeArg, TimestampArg, TimestampTzArg, arg, builtins};
use crate::datetime::calendar::{CivilTime, USECS_PER_DAY, USECS_PER_SEC, days_in_month, is_valid_julian};
use crate::datetime::infinity::infinite_difference;
use crate::datetime::interval_ops::{timestamp_plus, timestamptz_plus};
use crate::datetime::scan::DateTimeError;
use crate::datetime::timestamp::{
    self, NEG_INFINITY, POS_INFINITY, UNIX_TO_POSTGRES_EPOCH_S, apply_precision, is_infinite,
    out_of_range_error, timestamp_from_civil, to_civil, to_local, to_unix_seconds, utc_to_local,
};
use crate::datetime::zone::{lookup_named_zone, parse_numeric_zone, zone_by_name};
use crate::float::format_general;
use crate::series::zero_step_error;
use crate::set_returning::{Rows, SrfTable};
use crate::timezone::Zone;
use crate::timezone::abbreviations::AbbreviationDef;
use crate::{Attribute, CallContext, Datum, Interval, RecordValue, TimeTz, TupleDesc, datetime::date, types};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use std::sync::Arc;

fn now(ctx: &CallContext<'_>) -> TimestampTzArg {
    TimestampTzArg(ctx.env.transaction_timestamp_us())
}

fn statement_timestamp(ctx: &CallContext<'_>) -> TimestampTzArg {
    TimestampTzArg(ctx.env.statement_timestamp_us())
}

fn clock_timestamp(ctx: &CallContext<'_>) -> TimestampTzArg {
    TimestampTzArg(ctx.env.clock_timestamp_us())
}

/// `timeofday()`: the current wall-clock time as formatted text.
fn timeofday(ctx: &CallContext<'_>) -> String {
    let value = ctx.env.clock_timestamp_us();
    let zone = ctx.env.settings().timezone.clone();
    let (civil, _) = to_local(value, &zone);
    const DAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    format!(
        "{} {} {:02} {:02}:{:02}:{:02}.{:06} {} {}",
        DAYS[crate::datetime::calendar::day_of_week(civil.julian_day()) as usize],
        MONTHS[(civil.month - 1) as usize],
        civil.day,
        civil.hour,
        civil.minute,
        civil.second,
        civil.usec,
        civil.year,
        zone.local_time_type_at(to_unix_seconds(value)).abbreviation
    )
}

fn timestamp_timestamptz(ctx: &CallContext<'_>, value: TimestampArg) -> PgResult<TimestampTzArg> {
    timestamp::local_to_utc(value.0, &ctx.env.settings().timezone).map(TimestampTzArg)
}

fn timestamptz_timestamp(ctx: &CallContext<'_>, value: TimestampTzArg) -> PgResult<TimestampArg> {
    if is_infinite(value.0) {
        return Ok(TimestampArg(value.0));
    }
    utc_to_local(value.0, &ctx.env.settings().timezone).map(TimestampArg)
}

/// The cast function that rounds a `timestamp` to the precision of a type modifier.
fn timestamp_scale(value: TimestampArg, typmod: i32) -> PgResult<TimestampArg> {
    apply_precision(value.0, typmod).map(TimestampArg)
}

fn timestamptz_scale(value: TimestampTzArg, typmod: i32) -> PgResult<TimestampTzArg> {
    apply_precision(value.0, typmod).map(TimestampTzArg)
}

fn local_to_utc_by_offset(value: i64, west_s: i32) -> PgResult<i64> {
    timestamp::check_range(value.checked_add(i64::from(west_s) * USECS_PER_SEC))
}

/// `timestamp AT TIME ZONE name`.
fn timestamp_zone(ctx: &CallContext<'_>, zone: &str, value: TimestampArg) -> PgResult<TimestampTzArg> {
    if is_infinite(value.0) {
        return Ok(TimestampTzArg(value.0));
    }
    let zone = lookup_named_zone(zone, ctx.env)?;
    local_to_utc_by_offset(value.0, zone.offset_west_at_local(&to_civil(value.0))).map(TimestampTzArg)
}

/// `timestamptz AT TIME ZONE name`.
fn timestamptz_zone(ctx: &CallContext<'_>, zone: &str, value: TimestampTzArg) -> PgResult<TimestampArg> {
    if is_infinite(value.0) {
        return Ok(TimestampArg(value.0));
    }
    let zone = lookup_named_zone(zone, ctx.env)?;
    local_to_utc_by_offset(value.0, -zone.offset_west_at_utc(value.0)).map(TimestampArg)
}

/// `timetz AT TIME ZONE name`, using the zone's current offset.
fn timetz_zone(ctx: &CallContext<'_>, zone: &str, time: TimeTz) -> PgResult<TimeTz> {
    let zone_s = lookup_named_zone(zone, ctx.env)?.offset_west_at_utc(ctx.env.transaction_timestamp_us());
    Ok(convert_timetz(time, zone_s))
}

fn timetz_at_local(ctx: &CallContext<'_>, time: TimeTz) -> PgResult<TimeTz> {
    timetz_zone(ctx, ctx.env.settings().timezone.name(), time)
}

fn convert_timetz(time: TimeTz, offset_west_s: i32) -> TimeTz {
    let shift_us = i64::from(time.offset_west_s - offset_west_s) * USECS_PER_SEC;
    TimeTz { time_us: (time.time_us + shift_us).rem_euclid(USECS_PER_DAY), offset_west_s }
}

/// Converts an interval used as a time zone to an offset in seconds east of UTC.
fn interval_to_zone_offset(ctx: &CallContext<'_>, zone: Interval) -> PgResult<i32> {
    if zone.months != 0 || zone.days != 0 {
        let rule = if zone.is_infinite() { "be finite" } else { "not include months or days" };
        let mut text = Vec::new();
        crate::datetime::interval::write(&zone, ctx.env.settings().interval_style, &mut text);
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("interval time zone \"{}\" must {rule}", String::from_utf8_lossy(&text)),
        ));
    }
    Ok((zone.usecs / USECS_PER_SEC) as i32)
}

fn timestamp_izone(ctx: &CallContext<'_>, zone: Interval, value: TimestampArg) -> PgResult<TimestampTzArg> {
    if is_infinite(value.0) {
        return Ok(TimestampTzArg(value.0));
    }
    local_to_utc_by_offset(value.0, interval_to_zone_offset(ctx, zone)?.wrapping_neg()).map(TimestampTzArg)
}

fn timestamptz_izone(ctx: &CallContext<'_>, zone: Interval, value: TimestampTzArg) -> PgResult<TimestampArg> {
    if is_infinite(value.0) {
        return Ok(TimestampArg(value.0));
    }
    local_to_utc_by_offset(value.0, interval_to_zone_offset(ctx, zone)?).map(TimestampArg)
}

fn timetz_izone(ctx: &CallContext<'_>, zone: Interval, time: TimeTz) -> PgResult<TimeTz> {
    let offset_west_s = interval_to_zone_offset(ctx, zone)?.wrapping_neg();
    let shift_us = i64::from(time.offset_west_s.wrapping_sub(offset_west_s)) * USECS_PER_SEC;
    Ok(TimeTz { time_us: (time.time_us + shift_us).rem_euclid(USECS_PER_DAY), offset_west_s })
}

/// `age`: the calendar difference in years, months, days and time.
fn symbolic_age(a: &CivilTime, b: &CivilTime, a_is_earlier: bool) -> Interval {
    let (later, earlier) = if a_is_earlier { (b, a) } else { (a, b) };
    let mut usecs = later.time_us() - earlier.time_us();
    let mut days = later.day - earlier.day;
    let mut months = (later.year - earlier.year) * 12 + later.month - earlier.month;
    if usecs < 0 {
        usecs += USECS_PER_DAY;
        days -= 1;
    }
    // Borrow days using the length of the earlier timestamp's month.
    while days < 0 {
        days += days_in_month(earlier.year, earlier.month);
        months -= 1;
    }
    if a_is_earlier {
        Interval { months: -months, days: -days, usecs: -usecs }
    } else {
        Interval { months, days, usecs }
    }
}

fn timestamp_age(a: TimestampArg, b: TimestampArg) -> PgResult<Interval> {
    if is_infinite(a.0) || is_infinite(b.0) {
        return infinite_difference(a.0, b.0)?.ok_or_else(out_of_range_error);
    }
    Ok(symbolic_age(&to_civil(a.0), &to_civil(b.0), a.0 < b.0))
}

fn timestamptz_age(ctx: &CallContext<'_>, a: TimestampTzArg, b: TimestampTzArg) -> PgResult<Interval> {
    if is_infinite(a.0) || is_infinite(b.0) {
        return infinite_difference(a.0, b.0)?.ok_or_else(out_of_range_error);
    }
    let zone = &ctx.env.settings().timezone;
    let ((first, _), (second, _)) = (to_local(a.0, zone), to_local(b.0, zone));
    Ok(symbolic_age(&first, &second, a.0 < b.0))
}

/// Implements `to_timestamp(float8)`, which converts Unix time in seconds to a `timestamptz`.
fn from_unix(seconds: f64) -> PgResult<TimestampTzArg> {
    let bad = |message: String| PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, message);
    if seconds.is_nan() {
        return Err(bad("timestamp cannot be NaN".to_owned()));
    }
    if seconds.is_infinite() {
        return Ok(TimestampTzArg(if seconds < 0.0 { NEG_INFINITY } else { POS_INFINITY }));
    }
    let usecs = ((seconds - UNIX_TO_POSTGRES_EPOCH_S as f64) * USECS_PER_SEC as f64).round_ties_even();
    let value = if usecs.abs() < 9.2e18 { Some(usecs as i64) } else { None };
    timestamp::check_range(value)
        .map(TimestampTzArg)
        .map_err(|_| bad(format!("timestamp out of range: \"{}\"", format_general(seconds, 6))))
}

/// Checks year, month and day given as numbers; negative years are BC.
fn checked_date(year: i32, month: i32, day: i32) -> Option<CivilTime> {
    let civil_year = match year {
        0 => return None,
        1.. => year,
        _ => year.checked_neg()?.checked_sub(1)?.checked_neg()?,
    };
    let valid = (1..=12).contains(&month) && day >= 1 && day <= days_in_month(civil_year, month);
    valid.then_some(CivilTime { year: civil_year, month, day, ..Default::default() })
}

fn make_date(year: i32, month: i32, day: i32) -> PgResult<DateArg> {
    let shown = |year: i32| format!("{year}-{month:02}-{day:02}");
    let civil = checked_date(year, month, day).ok_or_else(|| {
        // As in PostgreSQL, the message shows a BC year by its astronomical number.
        let year = if year < 0 && year != i32::MIN { year + 1 } else { year };
        PgError::new(code::DATETIME_FIELD_OVERFLOW, format!("date field value out of range: {}", shown(year)))
    })?;
    date::from_civil(&civil).map(DateArg).ok_or_else(|| {
        PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, format!("date out of range: {}", shown(civil.year)))
    })
}

/// A time of day given as numbers, or `None` when it is out of range.
fn checked_time_of_day(hour: i32, minute: i32, seconds: f64) -> Option<i64> {
    if seconds.is_nan() || !(0..=24).contains(&hour) || !(0..60).contains(&minute) {
        return None;
    }
    let usecs = (seconds * USECS_PER_SEC as f64).round_ties_even();
    if !(0.0..=60e6).contains(&usecs) {
        return None;
    }
    let total = (i64::from(hour) * 60 + i64::from(minute)) * 60 * USECS_PER_SEC + usecs as i64;
    (total <= USECS_PER_DAY).then_some(total)
}

/// Formats a number of seconds like C's `%02g`, for error messages.
fn format_seconds_padded(seconds: f64) -> String {
    let text = format_general(seconds, 6);
    if text.len() >= 2 {
        return text;
    }
    if text.starts_with(|c: char| c.is_ascii_digit()) { format!("0{text}") } else { text }
}

#[cold]
fn time_out_of_range_error(hour: i32, minute: i32, seconds: f64) -> PgError {
    PgError::new(
        code::DATETIME_FIELD_OVERFLOW,
        format!("time field value out of range: {hour}:{minute:02}:{}", format_seconds_padded(seconds)),
    )
}

fn make_time(hour: i32, minute: i32, seconds: f64) -> PgResult<TimeArg> {
    checked_time_of_day(hour, minute, seconds)
        .map(TimeArg)
        .ok_or_else(|| time_out_of_range_error(hour, minute, seconds))
}

fn civil_from_fields(
    year: i32,
    month: i32,
    day: i32,
    hour: i32,
    minute: i32,
    seconds: f64,
) -> PgResult<CivilTime> {
    let shown = || format!("{year}-{month:02}-{day:02}");
    let mut civil = checked_date(year, month, day).ok_or_else(|| {
        PgError::new(code::DATETIME_FIELD_OVERFLOW, format!("date field value out of range: {}", shown()))
    })?;
    if !is_valid_julian(civil.year, civil.month) {
        return Err(PgError::new(
            code::DATETIME_VALUE_OUT_OF_RANGE,
            format!("date out of range: {}", shown()),
        ));
    }
    civil.set_time(
        checked_time_of_day(hour, minute, seconds)
            .ok_or_else(|| time_out_of_range_error(hour, minute, seconds))?,
    );
    if timestamp_from_civil(&civil).is_none() {
        return Err(PgError::new(
            code::DATETIME_VALUE_OUT_OF_RANGE,
            format!(
                "timestamp out of range: {} {hour}:{minute:02}:{}",
                shown(),
                format_seconds_padded(seconds)
            ),
        ));
    }
    Ok(civil)
}

fn make_timestamp(
    year: i32,
    month: i32,
    day: i32,
    hour: i32,
    minute: i32,
    seconds: f64,
) -> PgResult<TimestampArg> {
    let civil = civil_from_fields(year, month, day, hour, minute, seconds)?;
    timestamp_from_civil(&civil).map(TimestampArg).ok_or_else(out_of_range_error)
}

fn make_timestamptz(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let local = make_timestamp(
        arg(args, 0)?,
        arg(args, 1)?,
        arg(args, 2)?,
        arg(args, 3)?,
        arg(args, 4)?,
        arg(args, 5)?,
    )?;
    timestamp::local_to_utc(local.0, &ctx.env.settings().timezone).map(Datum::TimestampTz)
}

fn make_timestamptz_in_zone(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let local = make_timestamp(
        arg(args, 0)?,
        arg(args, 1)?,
        arg(args, 2)?,
        arg(args, 3)?,
        arg(args, 4)?,
        arg(args, 5)?,
    )?;
    let zone: &str = arg(args, 6)?;
    let bad = |message: String| PgError::new(code::INVALID_PARAMETER_VALUE, message);
    if zone.starts_with(|c: char| c.is_ascii_digit()) {
        return Err(bad(format!("invalid input syntax for type numeric time zone: \"{zone}\""))
            .hint("Numeric time zones must have \"-\" or \"+\" as first character."));
    }
    let west_s = match parse_numeric_zone(zone) {
        Ok(west_s) => west_s,
        Err(DateTimeError::ZoneOverflow) => {
            return Err(bad(format!("numeric time zone \"{zone}\" out of range")));
        }
        Err(_) => lookup_named_zone(zone, ctx.env)?.offset_west_at_local(&to_civil(local.0)),
    };
    local_to_utc_by_offset(local.0, west_s).map(Datum::TimestampTz)
}

fn make_interval(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let field = |at: usize| arg::<i32>(args, at);
    let seconds: f64 = arg(args, 6)?;
    if !seconds.is_finite() {
        return Err(crate::datetime::interval::out_of_range_error());
    }
    let usecs = (seconds * USECS_PER_SEC as f64).round_ties_even();
    let time_us = i64::from(field(4)?) * 3600 * USECS_PER_SEC + i64::from(field(5)?) * 60 * USECS_PER_SEC;
    if Behavior::InfiniteIntervals.is_enabled() {
        if usecs.is_infinite() {
            return Err(crate::float::ops::overflow_error());
        }
        let [years, months, weeks, days] = [field(0)?, field(1)?, field(2)?, field(3)?];
        let sum = || {
            Some(Interval {
                months: years.checked_mul(12)?.checked_add(months)?,
                days: weeks.checked_mul(7)?.checked_add(days)?,
                usecs: time_us.checked_add((usecs as i128).try_into().ok()?)?,
            })
        };
        return sum()
            .ok_or_else(crate::datetime::interval::out_of_range_error)?
            .check_finite()
            .map(Datum::Interval);
    }
    // Fields wrap around when they overflow, as PostgreSQL 15's do.
    let usecs = if usecs.abs() < 9.2e18 { usecs as i64 } else { i64::MIN };
    Ok(Datum::Interval(Interval {
        months: field(0)?.wrapping_mul(12).wrapping_add(field(1)?),
        days: field(2)?.wrapping_mul(7).wrapping_add(field(3)?),
        usecs: time_us.wrapping_add(usecs),
    }))
}

/// The iterator behind `generate_series` over timestamps.
struct TimestampSeries {
    next: i64,
    stop: i64,
    step: Interval,
    ascending: bool,
    /// The session's zone, for `timestamptz`.
    zone: Option<Arc<Zone>>,
    done: bool,
}

impl Iterator for TimestampSeries {
    type Item = PgResult<Datum>;

    fn next(&mut self) -> Option<Self::Item> {
        let past = if self.ascending { self.next > self.stop } else { self.next < self.stop };
        if self.done || past {
            return None;
        }
        let value = self.next;
        let following = match &self.zone {
            Some(zone) => timestamptz_plus(value, self.step, zone),
            None => timestamp_plus(value, self.step),
        };
        match following {
            Ok(next) => self.next = next,
            Err(error) => {
                self.done = true;
                return Some(Err(error));
            }
        }
        Some(Ok(if self.zone.is_some() { Datum::TimestampTz(value) } else { Datum::Timestamp(value) }))
    }
}

fn timestamp_series_rows(start: i64, stop: i64, step: Interval, zone: Option<Arc<Zone>>) -> PgResult<Rows> {
    let sign = step.sort_key().signum();
    if sign == 0 {
        return Err(zero_step_error());
    }
    if step.is_infinite() {
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, "step size cannot be infinite"));
    }
    Ok(Box::new(TimestampSeries { next: start, stop, step, ascending: sign > 0, zone, done: false }))
}

fn series_timestamp(_: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    timestamp_series_rows(
        arg::<TimestampArg>(args, 0)?.0,
        arg::<TimestampArg>(args, 1)?.0,
        arg(args, 2)?,
        None,
    )
}

fn series_timestamptz(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let zone = match args.get(3) {
        Some(name) => zone_by_name(name.as_str()?, ctx.env)?,
        None => ctx.env.settings().timezone.clone(),
    };
    timestamp_series_rows(
        arg::<TimestampTzArg>(args, 0)?.0,
        arg::<TimestampTzArg>(args, 1)?.0,
        arg(args, 2)?,
        Some(zone),
    )
}

/// Builds the row descriptor of a time zone view.
fn timezone_view_desc(columns: &[(&str, crate::Oid)]) -> TupleDesc {
    TupleDesc::new(columns.iter().map(|(name, oid)| Attribute::new(*name, *oid)).collect::<Vec<_>>())
}

fn timezone_view_row(desc: &TupleDesc, fields: Vec<Datum>) -> Datum {
    Datum::Record(RecordValue { type_oid: types::RECORD, desc: desc.clone(), fields: fields.into() }.into())
}

fn offset_as_interval(seconds: i32) -> Datum {
    Datum::Interval(Interval { usecs: i64::from(seconds) * USECS_PER_SEC, ..Default::default() })
}

/// `pg_timezone_names`: every zone with its current abbreviation and offset.
fn timezone_names(ctx: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = timezone_view_desc(&[
        ("name", types::TEXT),
        ("abbrev", types::TEXT),
        ("utc_offset", types::INTERVAL),
        ("is_dst", types::BOOL),
    ]);
    let now_s = to_unix_seconds(ctx.env.transaction_timestamp_us());
    let row = move |name: &'static str| {
        let zone = Zone::load(name)?;
        let kind = zone.local_time_type_at(now_s);
        let fields = vec![
            Datum::text(zone.name()),
            Datum::text(kind.abbreviation.clone()),
            offset_as_interval(kind.offset_s),
            Datum::Bool(kind.is_dst),
        ];
        Some(Ok(timezone_view_row(&desc, fields)))
    };
    Ok(Box::new(Zone::names().filter_map(row)))
}

/// `pg_timezone_abbrevs`: every abbreviation accepted on input, with its current offset.
fn timezone_abbrevs(ctx: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = timezone_view_desc(&[
        ("abbrev", types::TEXT),
        ("utc_offset", types::INTERVAL),
        ("is_dst", types::BOOL),
    ]);
    let now_s = to_unix_seconds(ctx.env.transaction_timestamp_us());
    let row = move |(name, meaning): &'static (&'static str, AbbreviationDef)| {
        let name = name.to_ascii_uppercase();
        let (offset_s, is_dst) = match meaning {
            AbbreviationDef::Fixed(offset_s, is_dst) => (*offset_s, *is_dst),
            AbbreviationDef::Dynamic(zone) => {
                let zone = Zone::load(zone)?;
                let kind =
                    zone.resolve_abbreviation(&name, now_s).unwrap_or_else(|| zone.local_time_type_at(now_s));
                (kind.offset_s, kind.is_dst)
            }
        };
        Some(Ok(timezone_view_row(
            &desc,
            vec![Datum::text(name), offset_as_interval(offset_s), Datum::Bool(is_dst)],
        )))
    };
    Ok(Box::new(crate::timezone::abbreviations::all_abbreviations().iter().filter_map(row)))
}

/// Lists the alphabetic abbreviations of the session's time zone, with their current offsets.
fn session_abbrevs(ctx: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = timezone_view_desc(&[
        ("abbrev", types::TEXT),
        ("utc_offset", types::INTERVAL),
        ("is_dst", types::BOOL),
    ]);
    let (zone, now_s) = (&ctx.env.settings().timezone, to_unix_seconds(ctx.env.transaction_timestamp_us()));
    let (mut seen, mut rows) = (Vec::new(), Vec::new());
    for kind in zone.local_time_types() {
        let name = &*kind.abbreviation;
        if name.bytes().all(|byte| byte.is_ascii_uppercase()) && !seen.contains(&name) {
            seen.push(name);
            let kind = zone.resolve_abbreviation(name, now_s).unwrap_or(kind);
            rows.push(timezone_view_row(
                &desc,
                vec![Datum::text(name), offset_as_interval(kind.offset_s), Datum::Bool(kind.is_dst)],
            ));
        }
    }
    Ok(Box::new(rows.into_iter().map(Ok)))
}

pub(crate) static SET_RETURNING_FUNCTIONS: SrfTable = &[
    ("generate_series_timestamp", series_timestamp),
    ("generate_series_timestamptz", series_timestamptz),
    ("pg_timezone_names", timezone_names),
    ("pg_timezone_abbrevs", timezone_abbrevs),
    ("pg_timezone_abbrevs_abbrevs", timezone_abbrevs),
    ("pg_timezone_abbrevs_zone", session_abbrevs),
    ("generate_series_timestamptz_at_zone", series_timestamptz),
];

builtins! {
    "timetz_at_local" = timetz_at_local: (ctx, 1);
    "timestamp_at_local" = timestamp_timestamptz: (ctx, 1);
    "timestamptz_at_local" = timestamptz_timestamp: (ctx, 1);
    "now" = now: (ctx, 0);
    "statement_timestamp" = statement_timestamp: (ctx, 0);
    "clock_timestamp" = clock_timestamp: (ctx, 0);
    "timeofday" = timeofday: (ctx, 0);
    "timestamp_timestamptz" = timestamp_timestamptz: (ctx, 1);
    "timestamptz_timestamp" = timestamptz_timestamp: (ctx, 1);
    "timestamp_scale" = timestamp_scale: 2;
    "timestamptz_scale" = timestamptz_scale: 2;
    "timestamp_zone" = timestamp_zone: (ctx, 2);
    "timestamptz_zone" = timestamptz_zone: (ctx, 2);
    "timetz_zone" = timetz_zone: (ctx, 2);
    "timestamp_izone" = timestamp_izone: (ctx, 2);
    "timestamptz_izone" = timestamptz_izone: (ctx, 2);
    "timetz_izone" = timetz_izone: (ctx, 2);
    "timestamp_age" = timestamp_age: 2;
    "timestamptz_age" = timestamptz_age: (ctx, 2);
    "float8_timestamptz" = from_unix: 1;
    "make_date" = make_date: 3;
    "make_time" = make_time: 3;
    "make_timestamp" = make_timestamp: 6;
    "make_timestamptz" = make_timestamptz;
    "make_timestamptz_at_timezone" = make_timestamptz_in_zone;
    "make_interval" = make_interval;
}
