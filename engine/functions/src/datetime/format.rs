//! Text forms of dates and times in the four date styles.

use crate::datetime::calendar::{CivilTime, day_of_week};
use crate::integer::digits::{four_digits, two_digits, write_millionths, write_padded};
use crate::{DateFormat, DateOrder};

const WEEKDAYS: [&str; 7] = ["Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"];
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// Zone abbreviations are truncated to this length.
const MAX_ABBREVIATION_BYTES: usize = 10;

/// The two components of the `DateStyle` setting.
#[derive(Clone, Copy)]
pub(crate) struct DateStyle {
    pub(crate) format: DateFormat,
    pub(crate) order: DateOrder,
}

/// A zone to print: seconds west of UTC, and its abbreviation when there is one.
#[derive(Clone, Copy)]
pub(crate) struct DisplayZone<'a> {
    pub(crate) offset_west_s: i32,
    pub(crate) abbreviation: Option<&'a str>,
}

/// Appends a number with at least `width` digits.
#[inline]
pub(crate) fn push_padded(value: i32, width: usize, out: &mut Vec<u8>) {
    match (value, width) {
        (0..100, 2) => out.extend_from_slice(&two_digits(value as u8)),
        (0..10_000, 4) => out.extend_from_slice(&four_digits(value as u16)),
        _ => push_padded_slow(value, width, out),
    }
}

#[inline(never)]
fn push_padded_slow(value: i32, width: usize, out: &mut Vec<u8>) {
    write_padded(value.unsigned_abs().into(), width, out);
}

/// Appends seconds, with a fraction when there is one. Signs are dropped.
pub(crate) fn write_seconds(second: i32, usec: i32, pad: bool, out: &mut Vec<u8>) {
    push_padded(second, if pad { 2 } else { 1 }, out);
    write_fraction(usec, out);
}

#[inline]
fn write_fraction(usec: i32, out: &mut Vec<u8>) {
    if usec != 0 {
        out.push(b'.');
        write_millionths(usec.unsigned_abs(), out);
    }
}

#[inline(always)]
fn write_clock_time(civil: &CivilTime, out: &mut Vec<u8>) {
    let mut text = *b"hh:mm:ss";
    text[..2].copy_from_slice(&two_digits(civil.hour as u8));
    text[3..5].copy_from_slice(&two_digits(civil.minute as u8));
    text[6..].copy_from_slice(&two_digits(civil.second as u8));
    out.extend_from_slice(&text);
    write_fraction(civil.usec, out);
}

#[inline(always)]
fn write_iso_date(civil: &CivilTime, out: &mut Vec<u8>) {
    write_year(civil, out);
    let mut text = *b"-mm-dd";
    text[1..3].copy_from_slice(&two_digits(civil.month as u8));
    text[4..].copy_from_slice(&two_digits(civil.day as u8));
    out.extend_from_slice(&text);
}

/// Appends the year as it is displayed: years before 1 AD count backwards from 1 BC.
#[inline]
fn write_year(civil: &CivilTime, out: &mut Vec<u8>) {
    push_padded(if civil.year > 0 { civil.year } else { 1 - civil.year }, 4, out);
}

fn write_era(civil: &CivilTime, out: &mut Vec<u8>) {
    if civil.year <= 0 {
        out.extend_from_slice(b" BC");
    }
}

/// Appends the day and month in the given order, with a separator between them.
fn write_day_and_month(civil: &CivilTime, order: DateOrder, separator: u8, out: &mut Vec<u8>) {
    let (first, second) =
        if order == DateOrder::Dmy { (civil.day, civil.month) } else { (civil.month, civil.day) };
    push_padded(first, 2, out);
    out.push(separator);
    push_padded(second, 2, out);
}

/// Appends a numeric zone: `+05:30`.
pub(crate) fn write_zone_offset(west_s: i32, out: &mut Vec<u8>) {
    let total = west_s.abs();
    let (hours, minutes, rest) = (total / 3600, total / 60 % 60, total % 60);
    out.push(if west_s <= 0 { b'+' } else { b'-' });
    push_padded(hours, 2, out);
    if minutes != 0 || rest != 0 {
        out.push(b':');
        push_padded(minutes, 2, out);
    }
    if rest != 0 {
        out.push(b':');
        push_padded(rest, 2, out);
    }
}

fn write_abbreviation(name: &str, out: &mut Vec<u8>) {
    out.push(b' ');
    out.extend_from_slice(
        &name.as_bytes()[..name.floor_char_boundary(MAX_ABBREVIATION_BYTES.min(name.len()))],
    );
}

/// Appends a date.
pub(crate) fn write_date(civil: &CivilTime, style: DateStyle, out: &mut Vec<u8>) {
    match style.format {
        DateFormat::Iso => write_iso_date(civil, out),
        DateFormat::Sql => {
            write_day_and_month(civil, style.order, b'/', out);
            out.push(b'/');
            write_year(civil, out);
        }
        DateFormat::German => {
            write_day_and_month(civil, DateOrder::Dmy, b'.', out);
            out.push(b'.');
            write_year(civil, out);
        }
        DateFormat::Postgres => {
            write_day_and_month(civil, style.order, b'-', out);
            out.push(b'-');
            write_year(civil, out);
        }
    }
    write_era(civil, out);
}

/// Appends a time of day, with its zone when there is one.
pub(crate) fn write_time(civil: &CivilTime, west_s: Option<i32>, out: &mut Vec<u8>) {
    write_clock_time(civil, out);
    if let Some(west_s) = west_s {
        write_zone_offset(west_s, out);
    }
}

/// Appends a date and time, with its zone when there is one.
pub(crate) fn write_timestamp(
    civil: &CivilTime,
    shown: Option<DisplayZone<'_>>,
    style: DateStyle,
    out: &mut Vec<u8>,
) {
    match style.format {
        DateFormat::Iso => {
            write_iso_date(civil, out);
            out.push(b' ');
            write_clock_time(civil, out);
            if let Some(shown) = shown {
                write_zone_offset(shown.offset_west_s, out);
            }
        }
        DateFormat::Sql | DateFormat::German => {
            if style.format == DateFormat::Sql {
                write_day_and_month(civil, style.order, b'/', out);
                out.push(b'/');
            } else {
                write_day_and_month(civil, DateOrder::Dmy, b'.', out);
                out.push(b'.');
            }
            write_year(civil, out);
            out.push(b' ');
            write_clock_time(civil, out);
            match shown {
                Some(DisplayZone { abbreviation: Some(name), .. }) => write_abbreviation(name, out),
                Some(shown) => write_zone_offset(shown.offset_west_s, out),
                None => {}
            }
        }
        DateFormat::Postgres => {
            out.extend_from_slice(WEEKDAYS[day_of_week(civil.julian_day()) as usize].as_bytes());
            out.push(b' ');
            let month = MONTHS[(civil.month - 1).clamp(0, 11) as usize].as_bytes();
            if style.order == DateOrder::Dmy {
                push_padded(civil.day, 2, out);
                out.push(b' ');
                out.extend_from_slice(month);
            } else {
                out.extend_from_slice(month);
                out.push(b' ');
                push_padded(civil.day, 2, out);
            }
            out.push(b' ');
            write_clock_time(civil, out);
            out.push(b' ');
            write_year(civil, out);
            match shown {
                Some(DisplayZone { abbreviation: Some(name), .. }) => write_abbreviation(name, out),
                Some(shown) => {
                    // Insert a space, or the offset would look like part of the year.
                    out.push(b' ');
                    write_zone_offset(shown.offset_west_s, out);
                }
                None => {}
            }
        }
    }
    write_era(civil, out);
}
