//! Arithmetic of `interval`, and of timestamps with intervals; aggregates over intervals.

use crate::args::builtins;
use crate::datetime::calendar::{CivilTime, USECS_PER_DAY, USECS_PER_SEC, days_in_month};
use crate::datetime::compare::AnyTimestamp;
use crate::datetime::infinity::{add_with_infinite_operand, infinite_difference, timestamp_infinite_sign};
use crate::datetime::interval::out_of_range_error;
use crate::datetime::timestamp::{
    check_range, civil_to_utc, is_infinite, timestamp_from_civil, to_civil, to_local,
};
use crate::datetime::zone::{zone_by_name, zone_offset_west};
use crate::integer::ops::{division_by_zero, invalid_frame_offset_error};
use crate::timezone::Zone;
use crate::{ArrayValue, CallContext, Datum, Interval, types};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

const DAYS_PER_MONTH: i32 = 30;

/// Adds two intervals field by field.
///
/// # Errors
/// `22008` when a field overflows.
pub(crate) fn add(a: Interval, b: Interval) -> PgResult<Interval> {
    if a.is_infinite() || b.is_infinite() {
        return Interval::infinity(a.infinite_sign() + b.infinite_sign());
    }
    let sum = || {
        Some(Interval {
            months: a.months.checked_add(b.months)?,
            days: a.days.checked_add(b.days)?,
            usecs: a.usecs.checked_add(b.usecs)?,
        })
    };
    sum().ok_or_else(out_of_range_error)?.check_finite()
}

/// Subtracts the interval `b` from `a` field by field.
///
/// # Errors
/// As [`add`].
pub(crate) fn sub(a: Interval, b: Interval) -> PgResult<Interval> {
    if a.is_infinite() || b.is_infinite() {
        return Interval::infinity(a.infinite_sign() - b.infinite_sign());
    }
    let difference = || {
        Some(Interval {
            months: a.months.checked_sub(b.months)?,
            days: a.days.checked_sub(b.days)?,
            usecs: a.usecs.checked_sub(b.usecs)?,
        })
    };
    difference().ok_or_else(out_of_range_error)?.check_finite()
}

/// Negates an interval.
///
/// # Errors
/// As [`add`].
pub(crate) fn negate(a: Interval) -> PgResult<Interval> {
    sub(Interval::default(), a)
}

/// Rounds to six decimal places, to remove floating-point error.
fn round_to_micros(value: f64) -> f64 {
    (value * 1e6).round_ties_even() / 1e6
}

fn to_i32(value: f64) -> PgResult<i32> {
    if (-2_147_483_648.0..2_147_483_648.0).contains(&value) {
        Ok(value as i32)
    } else {
        Err(out_of_range_error())
    }
}

/// Scales every field; fractions of months become days, fractions of days become time.
fn scale(a: Interval, by: impl Fn(f64) -> f64) -> PgResult<Interval> {
    let months = to_i32(by(f64::from(a.months)))?;
    let days = to_i32(by(f64::from(a.days)))?;
    let month_days =
        round_to_micros((by(f64::from(a.months)) - f64::from(months)) * f64::from(DAYS_PER_MONTH));
    let mut seconds = round_to_micros(
        (by(f64::from(a.days)) - f64::from(days) + month_days - f64::from(month_days as i32)) * 86_400.0,
    );
    let mut days = days;
    if seconds.abs() >= 86_400.0 {
        let whole = (seconds / 86_400.0) as i32;
        days = days.checked_add(whole).ok_or_else(out_of_range_error)?;
        seconds -= f64::from(whole) * 86_400.0;
    }
    days = days.checked_add(month_days as i32).ok_or_else(out_of_range_error)?;
    let usecs = (by(a.usecs as f64) + seconds * USECS_PER_SEC as f64).round_ties_even();
    if !(-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&usecs) {
        return Err(out_of_range_error());
    }
    Interval { months, days, usecs: usecs as i64 }.check_finite()
}

/// Returns -1, 0 or 1 according to the sign. NaN gives 0.
fn sign(value: f64) -> i32 {
    i32::from(value > 0.0) - i32::from(value < 0.0)
}

pub(crate) fn mul(a: Interval, factor: f64) -> PgResult<Interval> {
    if a.is_infinite() || factor.is_infinite() && Behavior::InfiniteIntervals.is_enabled() {
        return Interval::infinity(a.sort_key().signum() as i32 * sign(factor));
    }
    scale(a, |value| value * factor)
}

fn float_mul_interval(factor: f64, a: Interval) -> PgResult<Interval> {
    mul(a, factor)
}

pub(crate) fn div(a: Interval, divisor: f64) -> PgResult<Interval> {
    if divisor == 0.0 {
        return Err(division_by_zero());
    }
    if a.is_infinite() {
        return Interval::infinity(if divisor.is_finite() { a.infinite_sign() * sign(divisor) } else { 0 });
    }
    scale(a, |value| value / divisor)
}

/// Makes days and time agree in sign by moving a day between them.
fn align_day_and_time_signs(a: &mut Interval) {
    if a.days > 0 && a.usecs < 0 {
        a.usecs += USECS_PER_DAY;
        a.days -= 1;
    } else if a.days < 0 && a.usecs > 0 {
        a.usecs -= USECS_PER_DAY;
        a.days += 1;
    }
}

/// Converts each 24 hours of the time field into a day.
///
/// # Errors
/// `22008` if the days overflow.
pub(crate) fn justify_hours(mut a: Interval) -> PgResult<Interval> {
    if a.is_infinite() {
        return Ok(a);
    }
    let whole = a.usecs / USECS_PER_DAY;
    a.usecs -= whole * USECS_PER_DAY;
    a.days = a.days.checked_add(whole as i32).ok_or_else(out_of_range_error)?;
    align_day_and_time_signs(&mut a);
    Ok(a)
}

/// Converts each 30 days into a month.
fn justify_days(mut a: Interval) -> PgResult<Interval> {
    if a.is_infinite() {
        return Ok(a);
    }
    let whole = a.days / DAYS_PER_MONTH;
    a.days -= whole * DAYS_PER_MONTH;
    a.months = a.months.checked_add(whole).ok_or_else(out_of_range_error)?;
    if a.months > 0 && a.days < 0 {
        a.days += DAYS_PER_MONTH;
        a.months -= 1;
    } else if a.months < 0 && a.days > 0 {
        a.days -= DAYS_PER_MONTH;
        a.months += 1;
    }
    Ok(a)
}

/// Applies both [`justify_hours`] and [`justify_days`], and makes all fields agree in sign.
fn justify_interval(mut a: Interval) -> PgResult<Interval> {
    if a.is_infinite() {
        return Ok(a);
    }
    let carry_months = |a: &mut Interval| {
        let whole = a.days / DAYS_PER_MONTH;
        a.days -= whole * DAYS_PER_MONTH;
        a.months = a.months.checked_add(whole).ok_or_else(out_of_range_error)?;
        Ok(())
    };
    // If the time has the same sign as the days, carry the days into months first, so that adding to them cannot
    // overflow.
    if (a.days > 0 && a.usecs > 0) || (a.days < 0 && a.usecs < 0) {
        carry_months(&mut a)?;
    }
    let whole = a.usecs / USECS_PER_DAY;
    a.usecs -= whole * USECS_PER_DAY;
    a.days = a.days.checked_add(whole as i32).ok_or_else(out_of_range_error)?;
    carry_months(&mut a)?;
    if a.months > 0 && (a.days < 0 || (a.days == 0 && a.usecs < 0)) {
        a.days += DAYS_PER_MONTH;
        a.months -= 1;
    } else if a.months < 0 && (a.days > 0 || (a.days == 0 && a.usecs > 0)) {
        a.days -= DAYS_PER_MONTH;
        a.months += 1;
    }
    align_day_and_time_signs(&mut a);
    Ok(a)
}

/// Adds months, clamping the day to the length of the resulting month.
fn add_months(civil: &mut CivilTime, months: i32) -> PgResult<()> {
    let total = i64::from(civil.month) - 1 + i64::from(months);
    let year = i64::from(civil.year) + total.div_euclid(12);
    civil.year = i32::try_from(year).map_err(|_| crate::datetime::timestamp::out_of_range_error())?;
    civil.month = total.rem_euclid(12) as i32 + 1;
    civil.day = civil.day.min(days_in_month(civil.year, civil.month));
    Ok(())
}

/// Adds days to a date, by way of its Julian day number. Fails if that number would become negative.
fn add_days(civil: &mut CivilTime, days: i32) -> PgResult<()> {
    let julian = civil.julian_day().checked_add(days).filter(|julian| *julian >= 0);
    civil.set_date(julian.ok_or_else(crate::datetime::timestamp::out_of_range_error)?);
    Ok(())
}

/// Adds an interval to a `timestamp`.
///
/// # Errors
/// `22008` if the result is out of range.
pub(crate) fn timestamp_plus(value: i64, span: Interval) -> PgResult<i64> {
    if is_infinite(value) || span.is_infinite() {
        return add_with_infinite_operand(value, span);
    }
    let mut value = value;
    if span.months != 0 {
        let mut civil = to_civil(value);
        add_months(&mut civil, span.months)?;
        value = timestamp_from_civil(&civil).ok_or_else(crate::datetime::timestamp::out_of_range_error)?;
    }
    if span.days != 0 {
        let mut civil = to_civil(value);
        add_days(&mut civil, span.days)?;
        value = timestamp_from_civil(&civil).ok_or_else(crate::datetime::timestamp::out_of_range_error)?;
    }
    check_range(value.checked_add(span.usecs))
}

/// `timestamptz + interval`: months and days are added in local time.
///
/// # Errors
/// `22008` if the result is out of range.
pub(crate) fn timestamptz_plus(value: i64, span: Interval, zone: &Zone) -> PgResult<i64> {
    if is_infinite(value) || span.is_infinite() {
        return add_with_infinite_operand(value, span);
    }
    let mut value = value;
    let resolve = |civil: &CivilTime| {
        civil_to_utc(civil, zone_offset_west(zone, civil))
            .ok_or_else(crate::datetime::timestamp::out_of_range_error)
    };
    if span.months != 0 {
        let (mut civil, _) = to_local(value, zone);
        add_months(&mut civil, span.months)?;
        value = resolve(&civil)?;
    }
    if span.days != 0 {
        let (mut civil, _) = to_local(value, zone);
        add_days(&mut civil, span.days)?;
        value = resolve(&civil)?;
    }
    check_range(value.checked_add(span.usecs))
}

/// Negates an interval so that it can be subtracted from a timestamp. Overflow is not checked if the emulated
/// PostgreSQL version has no infinite intervals. That is safe because a field large enough to overflow puts the
/// resulting timestamp out of range anyway.
pub(crate) fn negate_for_subtraction(span: Interval) -> PgResult<Interval> {
    if Behavior::InfiniteIntervals.is_enabled() {
        return negate(span);
    }
    Ok(Interval {
        months: span.months.wrapping_neg(),
        days: span.days.wrapping_neg(),
        usecs: span.usecs.wrapping_neg(),
    })
}

fn timestamp_pl(value: crate::args::TimestampArg, span: Interval) -> PgResult<Datum> {
    timestamp_plus(value.0, span).map(Datum::Timestamp)
}

fn timestamp_mi(value: crate::args::TimestampArg, span: Interval) -> PgResult<Datum> {
    timestamp_plus(value.0, negate_for_subtraction(span)?).map(Datum::Timestamp)
}

fn timestamptz_pl(
    ctx: &CallContext<'_>,
    value: crate::args::TimestampTzArg,
    span: Interval,
) -> PgResult<Datum> {
    timestamptz_plus(value.0, span, &ctx.env.settings().timezone).map(Datum::TimestampTz)
}

fn timestamptz_mi(
    ctx: &CallContext<'_>,
    value: crate::args::TimestampTzArg,
    span: Interval,
) -> PgResult<Datum> {
    timestamptz_plus(value.0, negate_for_subtraction(span)?, &ctx.env.settings().timezone)
        .map(Datum::TimestampTz)
}

/// `timestamp - timestamp`, in days and time.
fn difference(a: AnyTimestamp, b: AnyTimestamp) -> PgResult<Interval> {
    if is_infinite(a.0) || is_infinite(b.0) {
        return infinite_difference(a.0, b.0)?.ok_or_else(|| {
            PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, "cannot subtract infinite timestamps")
        });
    }
    let usecs = a.0.checked_sub(b.0).ok_or_else(out_of_range_error)?;
    justify_hours(Interval { usecs, ..Default::default() })
}

/// The `in_range` test for a window frame with an interval offset. `shift` computes the frame bound.
pub(crate) fn in_range(
    value: i64,
    base: i64,
    offset: Interval,
    sub: bool,
    less: bool,
    shift: impl FnOnce(i64, Interval) -> PgResult<i64>,
) -> PgResult<bool> {
    if offset.sort_key() < 0 {
        return Err(invalid_frame_offset_error());
    }
    if is_frame_unbounded(timestamp_infinite_sign(base), offset, sub) {
        return Ok(true);
    }
    let bound = shift(base, if sub { negate_for_subtraction(offset)? } else { offset })?;
    Ok(if less { value <= bound } else { value >= bound })
}

/// Whether a window frame bound is undefined, because it adds an infinite offset to the opposite infinity. Every value
/// is then in the frame.
fn is_frame_unbounded(base_sign: i32, offset: Interval, sub: bool) -> bool {
    offset.is_infinite() && base_sign == if sub { 1 } else { -1 }
}

fn in_range_timestamp(
    value: crate::args::TimestampArg,
    base: crate::args::TimestampArg,
    offset: Interval,
    sub: bool,
    less: bool,
) -> PgResult<bool> {
    in_range(value.0, base.0, offset, sub, less, timestamp_plus)
}

fn in_range_timestamptz(
    ctx: &CallContext<'_>,
    value: crate::args::TimestampTzArg,
    base: crate::args::TimestampTzArg,
    offset: Interval,
    sub: bool,
    less: bool,
) -> PgResult<bool> {
    let zone = ctx.env.settings().timezone.clone();
    in_range(value.0, base.0, offset, sub, less, |base, span| timestamptz_plus(base, span, &zone))
}

fn in_range_interval(
    value: Interval,
    base: Interval,
    offset: Interval,
    sub_: bool,
    less: bool,
) -> PgResult<bool> {
    if offset.sort_key() < 0 {
        return Err(invalid_frame_offset_error());
    }
    if is_frame_unbounded(base.infinite_sign(), offset, sub_) {
        return Ok(true);
    }
    let bound = if sub_ { sub(base, offset)? } else { add(base, offset)? }.sort_key();
    Ok(if less { value.sort_key() <= bound } else { value.sort_key() >= bound })
}

/// Cast function `interval(interval, int4)`: applies a type modifier.
fn interval_scale(a: Interval, typmod: i32) -> PgResult<Interval> {
    crate::datetime::interval::apply_typmod(a, typmod)
}

/// Unpacks the state of `avg(interval)` into the sum and the count. The state holds two intervals: the sum, and one
/// whose microseconds field is the count.
fn unpack_avg_state(state: &Datum) -> PgResult<(Interval, Interval)> {
    match state {
        Datum::Array(array) => match array.elems[..] {
            [Datum::Interval(sum), Datum::Interval(count)] => Ok((sum, count)),
            _ => Err(PgError::internal("expected 2-element interval array")),
        },
        _ => Err(PgError::internal("expected 2-element interval array")),
    }
}

fn pack_avg_state(sum: Interval, count: Interval) -> Datum {
    let elems = vec![Datum::Interval(sum), Datum::Interval(count)];
    Datum::Array(ArrayValue::from_elems(types::INTERVAL, elems).into())
}

fn avg_accum(state: &Datum, value: Interval) -> PgResult<Datum> {
    let (sum, mut count) = unpack_avg_state(state)?;
    count.usecs += 1;
    Ok(pack_avg_state(add(sum, value)?, count))
}

fn avg_accum_inverse(state: &Datum, value: Interval) -> PgResult<Datum> {
    let (sum, mut count) = unpack_avg_state(state)?;
    count.usecs -= 1;
    Ok(pack_avg_state(sub(sum, value)?, count))
}

fn avg_combine(a: &Datum, b: &Datum) -> PgResult<Datum> {
    let ((sum1, count1), (sum2, count2)) = (unpack_avg_state(a)?, unpack_avg_state(b)?);
    Ok(pack_avg_state(add(sum1, sum2)?, add(count1, count2)?))
}

pub(crate) fn average_from_state(state: &Datum) -> PgResult<Option<Interval>> {
    let (sum, count) = unpack_avg_state(state)?;
    if count.usecs == 0 { Ok(None) } else { div(sum, count.usecs as f64).map(Some) }
}

/// Implements the forms of `date_add` and `date_subtract` that take a time zone.
fn add_interval_in_zone<const SUBTRACT: bool>(
    ctx: &CallContext<'_>,
    value: AnyTimestamp,
    span: Interval,
    zone: &str,
) -> PgResult<Datum> {
    let zone = zone_by_name(zone, ctx.env)?;
    timestamptz_plus(value.0, if SUBTRACT { negate_for_subtraction(span)? } else { span }, &zone)
        .map(Datum::TimestampTz)
}

builtins! {
    "timestamptz_pl_interval_at_zone" = add_interval_in_zone::<false>: (ctx, 3);
    "timestamptz_mi_interval_at_zone" = add_interval_in_zone::<true>: (ctx, 3);
    "interval_pl" = add: 2;
    "interval_mi" = sub: 2;
    "interval_um" = negate: 1;
    "interval_mul" = mul: 2;
    "mul_d_interval" = float_mul_interval: 2;
    "interval_div" = div: 2;
    "interval_justify_hours" = justify_hours: 1;
    "interval_justify_days" = justify_days: 1;
    "interval_justify_interval" = justify_interval: 1;
    "interval_scale" = interval_scale: 2;
    "timestamp_pl_interval" = timestamp_pl: 2;
    "timestamp_mi_interval" = timestamp_mi: 2;
    "timestamptz_pl_interval" = timestamptz_pl: (ctx, 2);
    "timestamptz_mi_interval" = timestamptz_mi: (ctx, 2);
    "timestamp_mi" = difference: 2;
    "in_range_timestamp_interval" = in_range_timestamp: 5;
    "in_range_timestamptz_interval" = in_range_timestamptz: (ctx, 5);
    "in_range_interval_interval" = in_range_interval: 5;
    "interval_accum" = avg_accum: 2;
    "interval_accum_inv" = avg_accum_inverse: 2;
    "interval_combine" = avg_combine: 2;
    "interval_avg" = average_from_state: 1;
}
