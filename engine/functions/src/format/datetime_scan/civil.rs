//! Assembles parsed fields into a calendar date and a time of day.

use super::{ParsedFields, bad_format_error};
use crate::datetime::calendar::{CivilTime, days_in_month, iso_week_to_julian};
use redoubt_error::PgResult;

pub(super) fn set_time_of_day(read: &ParsedFields, civil: &mut CivilTime) -> PgResult<()> {
    if read.seconds_of_day != 0 {
        civil.hour = read.seconds_of_day / 3600;
        civil.minute = read.seconds_of_day / 60 % 60;
        civil.second = read.seconds_of_day % 60;
    }
    for (field, value) in
        [(&mut civil.second, read.second), (&mut civil.minute, read.minute), (&mut civil.hour, read.hour)]
    {
        if value != 0 {
            *field = value;
        }
    }
    if read.is_12_hour_clock {
        if !(1..=12).contains(&civil.hour) {
            let message = format!("hour \"{}\" is invalid for the 12-hour clock", civil.hour);
            return Err(
                bad_format_error(message).hint("Use the 24-hour clock, or give an hour between 1 and 12.")
            );
        }
        if read.is_pm && civil.hour < 12 {
            civil.hour += 12;
        } else if !read.is_pm && civil.hour == 12 {
            civil.hour = 0;
        }
    }
    Ok(())
}

/// Sets the year. If a century was given, a two-digit year is a year of that century (the 21st is 2001 to 2100).
/// Returns `None` if the year overflows.
pub(super) fn set_year(read: &ParsedFields, civil: &mut CivilTime) -> Option<()> {
    let signed = |value: i32| if read.is_bc { -i64::from(value) } else { i64::from(value) };
    let century = signed(read.century);
    let year = match read.year {
        0 if century == 0 => return Some(()),
        0 if century > 0 => (century - 1) * 100 + 1,
        0 => century * 100 + 1,
        year if century != 0 && read.year_digits <= 2 => match (i64::from(year % 100), century > 0) {
            (0, true) => century * 100,
            (0, false) => century * 100 + 1,
            (year, true) => year + (century - 1) * 100,
            (year, false) => (century + 1) * 100 - year + 1,
        },
        // There is no year 0.
        year => signed(year) + i64::from(signed(year) < 0),
    };
    civil.year = year.try_into().ok()?;
    Some(())
}

/// Returns the Julian day of a one-based day of an ISO week, or `None` if it is far out of range.
pub(super) fn iso_week_day_to_julian(year: i32, week: i32, day: i32) -> Option<i32> {
    const MAX_YEAR: u32 = 5_874_898;
    let first = (year.unsigned_abs() <= MAX_YEAR).then(|| iso_week_to_julian(year, 1))?;
    (i64::from(first) + (i64::from(week) - 1) * 7 + i64::from(day) - 1).try_into().ok()
}

pub(super) fn set_day_of_year(civil: &mut CivilTime, day_of_year: i32) {
    let mut left = day_of_year;
    let mut month = 1;
    while month < 12 && left > days_in_month(civil.year, month) {
        left -= days_in_month(civil.year, month);
        month += 1;
    }
    // Do not overwrite a month or day that was given explicitly.
    if civil.month <= 1 {
        civil.month = month;
    }
    if civil.day <= 1 {
        civil.day = left;
    }
}
