//! Schedules of `pg_cron` jobs: either the five fields of crontab(5), or an interval in seconds.
//!
//! Times are microseconds since 2000-01-01, in UTC unless they are described as local.

use crate::calls::call_built_in;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::timezone::Zone;
use redoubt_functions::{CallContext, Datum, PlainEnv, Settings};
use std::ops::RangeInclusive;
use std::sync::Arc;

const SECOND_US: i64 = 1_000_000;
const MINUTE_US: i64 = 60 * SECOND_US;
const MINUTES_PER_DAY: i64 = 24 * 60;
/// How many days ahead to search for the next run. It is long enough for February 29 to fall on every day of the week.
const MAX_SEARCH_DAYS: i64 = 40 * 366;
/// The bit in the day-of-month mask that represents `$`, the last day of the month.
const LAST_DAY_OF_MONTH_BIT: u64 = 1;
const MONTHS: &[&str] = &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: &[&str] = &["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// A job's schedule.
pub struct CronSchedule(ScheduleKind);

enum ScheduleKind {
    Seconds(i64),
    Fields(CronFields),
}

/// The five crontab fields, each as a bit mask with one bit per matching value.
struct CronFields {
    minute_mask: u64,
    hour_mask: u64,
    day_of_month_mask: u64,
    month_mask: u64,
    weekday_mask: u64,
    /// Whether both the day of the month and the day of the week are restricted. If so, a day only has to match one of
    /// them.
    matches_either_day: bool,
    /// Whether the hour field starts with `*`. When clocks go back and an hour repeats, such a job runs in both
    /// occurrences of that hour.
    is_hour_wildcard: bool,
    is_minute_wildcard: bool,
}

impl CronSchedule {
    /// The largest clock jump that the scheduler compensates for. A larger jump is treated as a clock correction, and
    /// schedules continue from the new time.
    pub const MAX_CLOCK_JUMP_US: i64 = 180 * MINUTE_US;

    /// Parses a schedule.
    ///
    /// # Errors
    /// `22023` if the schedule is invalid, or `0A000` for `@reboot`.
    pub fn parse(text: &str) -> PgResult<CronSchedule> {
        let lower = text.trim().to_ascii_lowercase();
        let plain = match &*lower {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            "@reboot" | "@restart" => return Err(PgError::unsupported(format!("the schedule {lower}"))),
            other => other,
        };
        let form = match &Vec::from_iter(plain.split_whitespace())[..] {
            [count, "second" | "seconds"] => {
                count.parse().ok().filter(|count| (1..60).contains(count)).map(ScheduleKind::Seconds)
            }
            words => CronFields::parse(words).map(ScheduleKind::Fields),
        };
        form.map(CronSchedule).ok_or_else(|| {
            PgError::new(code::INVALID_PARAMETER_VALUE, format!("invalid schedule: {text}")).hint(
                "Give the five fields of a crontab, such as '30 3 * * 6', or '1 second' to '59 seconds'.",
            )
        })
    }

    /// Returns how far the clock may jump backward without causing this job to run twice. After a jump of up to this
    /// size, the job waits until the clock is back at the time of the job's last run.
    pub fn max_backward_clock_jump_us(&self) -> i64 {
        match self.0 {
            _ if self.has_fixed_time_of_day() => Self::MAX_CLOCK_JUMP_US,
            ScheduleKind::Seconds(_) => 0,
            ScheduleKind::Fields(_) => MINUTE_US,
        }
    }

    /// Whether the schedule is an interval in seconds.
    pub fn is_interval(&self) -> bool {
        matches!(self.0, ScheduleKind::Seconds(_))
    }

    /// Whether the schedule names its hours and minutes.
    pub fn has_fixed_time_of_day(&self) -> bool {
        matches!(&self.0, ScheduleKind::Fields(fields) if !fields.is_hour_wildcard && !fields.is_minute_wildcard)
    }

    /// Returns the first scheduled time after `after_us`, if there is one.
    ///
    /// # Errors
    /// `22008` near the limits of the timestamp range.
    pub fn next_run_time(&self, after_us: i64, timezone: Arc<Zone>) -> PgResult<Option<i64>> {
        let fields = match &self.0 {
            _ if matches!(after_us, i64::MIN | i64::MAX) => return Ok(None),
            ScheduleKind::Seconds(seconds) => return Ok(after_us.checked_add(seconds * SECOND_US)),
            ScheduleKind::Fields(fields) => fields,
        };
        let env = PlainEnv::new(Settings { timezone, ..Settings::default() }, after_us);
        let ctx = &CallContext::new(&env);
        let convert = |symbol, time| match call_built_in(ctx, symbol, &[time])? {
            Datum::Timestamp(us) | Datum::TimestampTz(us) => Ok(us),
            _ => Err(PgError::internal("a time was converted to something else")),
        };
        let local = |us| convert("timestamptz_timestamp", Datum::TimestampTz(us));
        let local_after_us = local(after_us)?;
        let Some(local_us) = fields.next_matching_time(ctx, local_after_us)? else { return Ok(None) };
        // An ambiguous local time resolves to its later occurrence. A local time that is skipped moves forward by the
        // size of the clock change.
        let next_us = convert("timestamp_timestamptz", Datum::Timestamp(local_us))?;
        let unshifted_us = after_us + (local_us - local_after_us);
        let shown_us = local(unshifted_us)?;
        let is_due_too =
            fields.is_hour_wildcard && fields.next_matching_time(ctx, shown_us - 1)? == Some(shown_us);
        Ok(Some(if is_due_too { next_us.min(unshifted_us) } else { next_us }))
    }
}

impl CronFields {
    fn parse(words: &[&str]) -> Option<CronFields> {
        // pg_cron ignores any further words, which in a crontab would be the command.
        let [minutes, hours, days, months, weekdays, ..] = *words else { return None };
        let sunday_twice = parse_field(weekdays, 0..=7, WEEKDAYS)?;
        Some(CronFields {
            minute_mask: parse_field(minutes, 0..=59, &[])?,
            hour_mask: parse_field(hours, 0..=23, &[])?,
            day_of_month_mask: if days == "$" {
                LAST_DAY_OF_MONTH_BIT
            } else {
                parse_field(days, 1..=31, &[])?
            },
            month_mask: parse_field(months, 1..=12, MONTHS)?,
            weekday_mask: sunday_twice | sunday_twice >> 7,
            matches_either_day: !days.starts_with('*') && !weekdays.starts_with('*'),
            is_hour_wildcard: hours.starts_with('*'),
            is_minute_wildcard: minutes.starts_with('*'),
        })
    }

    /// Returns the first matching time after `after_us`. Both are local times.
    fn next_matching_time(&self, ctx: &CallContext<'_>, after_us: i64) -> PgResult<Option<i64>> {
        let first = after_us.div_euclid(MINUTE_US) + 1;
        let today = first.div_euclid(MINUTES_PER_DAY);
        for day in today..today + MAX_SEARCH_DAYS {
            if self.matches_day(ctx, day)? {
                let mut minutes = (first - day * MINUTES_PER_DAY).max(0)..MINUTES_PER_DAY;
                if let Some(at) =
                    minutes.find(|at| has_bit(self.hour_mask, at / 60) && has_bit(self.minute_mask, at % 60))
                {
                    return Ok((day * MINUTES_PER_DAY + at).checked_mul(MINUTE_US));
                }
            }
        }
        Ok(None)
    }

    fn matches_day(&self, ctx: &CallContext<'_>, day: i64) -> PgResult<bool> {
        let part = |name: &str, day: i64| -> PgResult<i64> {
            let args = [Datum::text(name), Datum::Timestamp(day.saturating_mul(MINUTES_PER_DAY * MINUTE_US))];
            Ok(call_built_in(ctx, "timestamp_part", &args)?.as_float8()? as i64)
        };
        if !has_bit(self.month_mask, part("month", day)?) {
            return Ok(false);
        }
        let by_month = if self.day_of_month_mask == LAST_DAY_OF_MONTH_BIT {
            part("day", day + 1)? == 1
        } else {
            has_bit(self.day_of_month_mask, part("day", day)?)
        };
        let by_week = has_bit(self.weekday_mask, part("dow", day)?);
        Ok(if self.matches_either_day { by_month || by_week } else { by_month && by_week })
    }
}

fn has_bit(bits: u64, number: i64) -> bool {
    bits >> number & 1 == 1
}

/// Parses a crontab field into a bit mask. The field is a list of numbers, names and ranges with optional steps. A
/// range such as `22-2` wraps around.
fn parse_field(text: &str, all: RangeInclusive<usize>, names: &[&str]) -> Option<u64> {
    let number = |word: &str| {
        let named = names.iter().position(|name| *name == word).map(|at| at + all.start());
        named.or(word.parse().ok()).filter(|number| all.contains(number))
    };
    text.split(',').try_fold(0, |bits, item| {
        let (range, step) = item.split_once('/').unwrap_or((item, "1"));
        let range = match range.split_once('-') {
            Some((first, last)) => number(first)?..=number(last)?,
            None if range == "*" => all.clone(),
            None => number(item)?..=number(item)?,
        };
        let step = step.parse().ok().filter(|step| *step > 0)?;
        // Sunday is both 0 and 7, but counts only once when stepping.
        let period = if names.is_empty() { all.clone().count() } else { names.len() };
        let last = range.end() + if range.is_empty() { period } else { 0 };
        let numbers =
            (*range.start()..=last).step_by(step).map(|at| if at > *all.end() { at - period } else { at });
        Some(numbers.fold(bits, |bits, number| bits | 1 << number))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_functions::{io, types::TIMESTAMPTZ};

    #[test]
    fn next_run_times_in_new_york_time_zone() {
        let env = PlainEnv::new(Settings::default(), 0);
        let time = |text| match io::input(TIMESTAMPTZ, -1, text, &env) {
            Ok(Datum::TimestampTz(us)) => Some(us),
            _ => None,
        };
        for (schedule, after, next) in [
            ("5 seconds", "2024-01-01 00:00:58-05", "2024-01-01 00:01:03-05"),
            ("* * * * *", "2024-01-01 00:00-05", "2024-01-01 00:01-05"),
            ("10-50/20,7 9 * * Mon-Fri", "2024-01-05 09:50-05", "2024-01-08 09:07-05"),
            ("0 0 13 * 7", "2024-01-01 00:00-05", "2024-01-07 00:00-05"),
            ("0 0 13 * 7", "2024-01-07 00:00-05", "2024-01-13 00:00-05"),
            ("0 12 $ * *", "2024-02-01 00:00-05", "2024-02-29 12:00-05"),
            ("0 0 29 feb *", "2024-03-01 00:00-05", "2028-02-29 00:00-05"),
            ("0 0 30 2 *", "2024-01-01 00:00-05", "never"),
            ("0 22-2 * * fri-sun", "2024-01-07 01:00-05", "2024-01-07 02:00-05"),
            ("0 22-2 * * fri-sun *", "2024-01-07 23:00-05", "2024-01-12 00:00-05"),
            ("@monthly", "2024-03-01 00:00-05", "2024-04-01 00:00-04"),
            ("30 2 * * *", "2024-03-10 00:00-05", "2024-03-10 03:30-04"),
            ("30 1 * * *", "2024-11-03 00:00-04", "2024-11-03 01:30-05"),
            ("30 * * * *", "2024-11-03 00:30-04", "2024-11-03 01:30-04"),
            ("30 * * * *", "2024-11-03 01:30-04", "2024-11-03 01:30-05"),
        ] {
            let zone = Zone::load("America/New_York").expect("a zone");
            let found = CronSchedule::parse(schedule)
                .and_then(|it| it.next_run_time(time(after).expect(after), zone));
            assert_eq!(found, Ok(time(next)), "{schedule} after {after}");
        }
    }

    #[test]
    fn invalid_schedules_are_rejected() {
        for text in ["", "* * * *", "60 * * * *", "*/0 * * * *", "* * 0 * *", "0 seconds", "60 seconds"] {
            assert!(CronSchedule::parse(text).is_err(), "{text}");
        }
    }
}
