//! Operators and casts of `date`, `time` and `timetz`.

use crate::args::{DateArg, TimeArg, TimestampArg, TimestampTzArg, builtins};
use crate::datetime::calendar::{USECS_PER_DAY, USECS_PER_SEC};
use crate::datetime::compare::{date_as_timestamp, is_beyond_timestamp_range};
use crate::datetime::date::{
    self, apply_precision, from_civil, is_infinite, is_valid_date, out_of_range_error,
};
use crate::datetime::interval_ops::{in_range, negate_for_subtraction, timestamp_plus};
use crate::datetime::timestamp::{local_to_utc, to_civil, to_local};
use crate::integer::ops::invalid_frame_offset_error;
use crate::{CallContext, Interval, TimeTz};
use redoubt_error::{PgError, PgResult, code};

fn plus_days(date: DateArg, days: i32) -> PgResult<DateArg> {
    if is_infinite(date.0) {
        return Ok(date);
    }
    date.0.checked_add(days).filter(|sum| is_valid_date(*sum)).map(DateArg).ok_or_else(out_of_range_error)
}

fn minus_days(date: DateArg, days: i32) -> PgResult<DateArg> {
    if is_infinite(date.0) {
        return Ok(date);
    }
    date.0
        .checked_sub(days)
        .filter(|difference| is_valid_date(*difference))
        .map(DateArg)
        .ok_or_else(out_of_range_error)
}

fn days_between(a: DateArg, b: DateArg) -> PgResult<i32> {
    if is_infinite(a.0) || is_infinite(b.0) {
        return Err(PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, "cannot subtract infinite dates"));
    }
    Ok(a.0.wrapping_sub(b.0))
}

#[cold]
fn timestamp_range_error() -> PgError {
    PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, "date out of range for timestamp")
}

/// Returns midnight of a date as a timestamp.
///
/// # Errors
/// `22008` if the date is outside the range of timestamps.
pub(crate) fn to_timestamp(days: i32) -> PgResult<i64> {
    if is_beyond_timestamp_range(days) { Err(timestamp_range_error()) } else { Ok(date_as_timestamp(days)) }
}

/// Returns midnight of a date in the session's time zone.
///
/// # Errors
/// `22008` if the date is outside the range of timestamps.
pub(crate) fn to_timestamptz(ctx: &CallContext<'_>, days: i32) -> PgResult<i64> {
    let midnight = to_timestamp(days)?;
    local_to_utc(midnight, &ctx.env.settings().timezone).map_err(|_| timestamp_range_error())
}

fn date_timestamp(date: DateArg) -> PgResult<TimestampArg> {
    to_timestamp(date.0).map(TimestampArg)
}

fn date_timestamptz(ctx: &CallContext<'_>, date: DateArg) -> PgResult<TimestampTzArg> {
    to_timestamptz(ctx, date.0).map(TimestampTzArg)
}

fn date_pl_interval(date: DateArg, span: Interval) -> PgResult<TimestampArg> {
    timestamp_plus(to_timestamp(date.0)?, span).map(TimestampArg)
}

fn date_mi_interval(date: DateArg, span: Interval) -> PgResult<TimestampArg> {
    timestamp_plus(to_timestamp(date.0)?, negate_for_subtraction(span)?).map(TimestampArg)
}

/// The date part of a timestamp.
fn truncate_timestamp_to_date(value: i64) -> PgResult<DateArg> {
    match value {
        crate::datetime::timestamp::NEG_INFINITY => Ok(DateArg(date::NEG_INFINITY)),
        crate::datetime::timestamp::POS_INFINITY => Ok(DateArg(date::POS_INFINITY)),
        _ => from_civil(&to_civil(value))
            .map(DateArg)
            .ok_or_else(crate::datetime::timestamp::out_of_range_error),
    }
}

fn timestamp_date(value: TimestampArg) -> PgResult<DateArg> {
    truncate_timestamp_to_date(value.0)
}

fn timestamptz_date(ctx: &CallContext<'_>, value: TimestampTzArg) -> PgResult<DateArg> {
    if crate::datetime::timestamp::is_infinite(value.0) {
        return truncate_timestamp_to_date(value.0);
    }
    let (civil, _) = to_local(value.0, &ctx.env.settings().timezone);
    from_civil(&civil).map(DateArg).ok_or_else(crate::datetime::timestamp::out_of_range_error)
}

fn timestamp_time(value: TimestampArg) -> Option<TimeArg> {
    (!crate::datetime::timestamp::is_infinite(value.0)).then(|| TimeArg(value.0.rem_euclid(USECS_PER_DAY)))
}

fn timestamptz_time(ctx: &CallContext<'_>, value: TimestampTzArg) -> Option<TimeArg> {
    timestamptz_timetz(ctx, value).map(|local| TimeArg(local.time_us))
}

fn timestamptz_timetz(ctx: &CallContext<'_>, value: TimestampTzArg) -> Option<TimeTz> {
    if crate::datetime::timestamp::is_infinite(value.0) {
        return None;
    }
    let (civil, offset_west_s) = to_local(value.0, &ctx.env.settings().timezone);
    Some(TimeTz { time_us: civil.time_us(), offset_west_s })
}

fn time_timetz(ctx: &CallContext<'_>, time: TimeArg) -> TimeTz {
    let (mut moment, _) = crate::datetime::zone::transaction_local_time(ctx.env);
    moment.set_time(time.0);
    let offset_west_s = crate::datetime::zone::zone_offset_west(&ctx.env.settings().timezone, &moment);
    TimeTz { time_us: time.0, offset_west_s }
}

fn timetz_time(time: TimeTz) -> TimeArg {
    TimeArg(time.time_us)
}

fn time_interval(time: TimeArg) -> Interval {
    Interval { usecs: time.0, ..Default::default() }
}

/// Returns the time part of an interval in microseconds, ignoring days and months. Fails with the given message if the
/// interval is infinite.
fn interval_time_us(span: Interval, error_message: &str) -> PgResult<i64> {
    if span.is_infinite() {
        return Err(PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, error_message));
    }
    Ok(span.usecs)
}

fn interval_time(span: Interval) -> PgResult<TimeArg> {
    Ok(TimeArg(interval_time_us(span, "cannot convert infinite interval to time")?.rem_euclid(USECS_PER_DAY)))
}

/// Implements the operator `date + time`.
fn date_plus_time(date: DateArg, time: TimeArg) -> PgResult<TimestampArg> {
    let midnight = to_timestamp(date.0)?;
    if crate::datetime::timestamp::is_infinite(midnight) {
        return Ok(TimestampArg(midnight));
    }
    crate::datetime::timestamp::check_range(midnight.checked_add(time.0)).map(TimestampArg)
}

/// Implements the operator `date + timetz`.
fn date_plus_timetz(date: DateArg, time: TimeTz) -> PgResult<TimestampTzArg> {
    match date.0 {
        date::NEG_INFINITY => return Ok(TimestampTzArg(crate::datetime::timestamp::NEG_INFINITY)),
        date::POS_INFINITY => return Ok(TimestampTzArg(crate::datetime::timestamp::POS_INFINITY)),
        days if is_beyond_timestamp_range(days) => return Err(timestamp_range_error()),
        _ => {}
    }
    let value =
        i64::from(date.0) * USECS_PER_DAY + time.time_us + i64::from(time.offset_west_s) * USECS_PER_SEC;
    if crate::datetime::timestamp::is_valid(value) {
        Ok(TimestampTzArg(value))
    } else {
        Err(timestamp_range_error())
    }
}

/// `time + interval`. The result wraps around at midnight.
fn time_pl_interval(time: TimeArg, span: Interval) -> PgResult<TimeArg> {
    let span_us = interval_time_us(span, "cannot add infinite interval to time")?;
    Ok(TimeArg(time.0.wrapping_add(span_us).rem_euclid(USECS_PER_DAY)))
}

fn time_mi_interval(time: TimeArg, span: Interval) -> PgResult<TimeArg> {
    let span_us = interval_time_us(span, "cannot subtract infinite interval from time")?;
    Ok(TimeArg(time.0.wrapping_sub(span_us).rem_euclid(USECS_PER_DAY)))
}

fn time_mi_time(a: TimeArg, b: TimeArg) -> Interval {
    Interval { usecs: a.0 - b.0, ..Default::default() }
}

fn timetz_pl_interval(time: TimeTz, span: Interval) -> PgResult<TimeTz> {
    Ok(TimeTz { time_us: time_pl_interval(TimeArg(time.time_us), span)?.0, ..time })
}

fn timetz_mi_interval(time: TimeTz, span: Interval) -> PgResult<TimeTz> {
    Ok(TimeTz { time_us: time_mi_interval(TimeArg(time.time_us), span)?.0, ..time })
}

/// The cast function that rounds a `time` to the precision of a type modifier.
fn time_scale(time: TimeArg, typmod: i32) -> TimeArg {
    TimeArg(apply_precision(time.0, typmod))
}

fn timetz_scale(time: TimeTz, typmod: i32) -> TimeTz {
    TimeTz { time_us: apply_precision(time.time_us, typmod), ..time }
}

fn in_range_date(value: DateArg, base: DateArg, offset: Interval, sub: bool, less: bool) -> PgResult<bool> {
    let (value, base) = (to_timestamp(value.0)?, to_timestamp(base.0)?);
    in_range(value, base, offset, sub, less, timestamp_plus)
}

/// Returns the window frame bound for a time. Only the time part of the offset is used, and the result does not wrap
/// around at midnight.
fn time_frame_bound(base_us: i64, offset: Interval, sub: bool) -> PgResult<i64> {
    if offset.usecs < 0 {
        return Err(invalid_frame_offset_error());
    }
    Ok(if sub { base_us.saturating_sub(offset.usecs) } else { base_us.saturating_add(offset.usecs) })
}

fn in_range_time(value: TimeArg, base: TimeArg, offset: Interval, sub: bool, less: bool) -> PgResult<bool> {
    let bound = time_frame_bound(base.0, offset, sub)?;
    Ok(if less { value.0 <= bound } else { value.0 >= bound })
}

fn in_range_timetz(value: TimeTz, base: TimeTz, offset: Interval, sub: bool, less: bool) -> PgResult<bool> {
    let bound =
        TimeTz { time_us: time_frame_bound(base.time_us, offset, sub)?, offset_west_s: base.offset_west_s };
    let (value, bound) = (sort_key_i128(value), sort_key_i128(bound));
    Ok(if less { value <= bound } else { value >= bound })
}

/// Like the sort key of `timetz`, but in 128 bits, because a window frame bound may lie far outside a day.
fn sort_key_i128(time: TimeTz) -> (i128, i32) {
    (
        i128::from(time.time_us) + i128::from(time.offset_west_s) * i128::from(USECS_PER_SEC),
        time.offset_west_s,
    )
}

builtins! {
    "date_pli" = plus_days: 2;
    "date_mii" = minus_days: 2;
    "date_mi" = days_between: 2;
    "date_pl_interval" = date_pl_interval: 2;
    "date_mi_interval" = date_mi_interval: 2;
    "date_timestamp" = date_timestamp: 1;
    "date_timestamptz" = date_timestamptz: (ctx, 1);
    "timestamp_date" = timestamp_date: 1;
    "timestamptz_date" = timestamptz_date: (ctx, 1);
    "timestamp_time" = timestamp_time: 1;
    "timestamptz_time" = timestamptz_time: (ctx, 1);
    "timestamptz_timetz" = timestamptz_timetz: (ctx, 1);
    "time_timetz" = time_timetz: (ctx, 1);
    "timetz_time" = timetz_time: 1;
    "time_interval" = time_interval: 1;
    "interval_time" = interval_time: 1;
    "datetime_timestamp" = date_plus_time: 2;
    "datetimetz_timestamptz" = date_plus_timetz: 2;
    "time_pl_interval" = time_pl_interval: 2;
    "time_mi_interval" = time_mi_interval: 2;
    "time_mi_time" = time_mi_time: 2;
    "timetz_pl_interval" = timetz_pl_interval: 2;
    "timetz_mi_interval" = timetz_mi_interval: 2;
    "time_scale" = time_scale: 2;
    "timetz_scale" = timetz_scale: 2;
    "in_range_date_interval" = in_range_date: 5;
    "in_range_time_interval" = in_range_time: 5;
    "in_range_timetz_interval" = in_range_timetz: 5;
}
