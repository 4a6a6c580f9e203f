//! Decodes numbers in date and time input. If a number has no unit label, the field that it sets depends on the fields
//! seen before it.

use crate::DateOrder;
use crate::datetime::calendar::{CivilTime, USECS_PER_DAY};
use crate::datetime::decode::seen;
use crate::datetime::scan::{DateTimeError, parse_fractional_second, parse_leading_int};
use redoubt_version::Behavior;

/// The decoder state that determines how a number is interpreted.
#[derive(Clone, Copy)]
pub(crate) struct NumberContext {
    pub(crate) seen_fields: u32,
    pub(crate) has_text_month: bool,
    pub(crate) date_order: DateOrder,
}

/// The parts of a delimited date: runs of digits or letters.
///
/// # Errors
/// `BadFormat` when the text ends with a delimiter.
pub(crate) fn date_parts(text: &str) -> Result<Vec<&str>, DateTimeError> {
    let mut parts = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        rest = rest.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
        let Some(first) = rest.chars().next() else { return Err(DateTimeError::BadFormat) };
        let same = |c: char| {
            if first.is_ascii_digit() { c.is_ascii_digit() } else { c.is_ascii_alphabetic() }
        };
        let end = rest.find(|c| !same(c)).unwrap_or(rest.len());
        parts.push(&rest[..end]);
        // Consume one delimiter with the part, so that a single trailing delimiter is not an error.
        let tail = &rest[end..];
        rest = tail.strip_prefix(|_: char| true).unwrap_or("");
    }
    Ok(parts)
}

/// Interprets a number as the next field of a date (or as a time, when the date is complete). Returns a bit mask of the
/// fields that it set.
///
/// # Errors
/// Fails if the number is not valid as that field.
pub(crate) fn decode_single_field(
    text: &str,
    context: NumberContext,
    civil: &mut CivilTime,
    day_of_year: &mut i32,
    two_digit_year: &mut bool,
) -> Result<u32, DateTimeError> {
    let (value, rest) = parse_leading_int::<i32>(text)?;
    if rest.len() == text.len() {
        return Err(DateTimeError::BadFormat);
    }
    if rest.starts_with('.') {
        // More than two digits before the point mean undelimited fields, or a year and a day of the year.
        if text.len() - rest.len() > 2 {
            return decode_undelimited_date_or_time(
                text,
                context.seen_fields | seen::DATE_FIELDS_MASK,
                civil,
                two_digit_year,
            );
        }
        civil.usec = parse_fractional_second(rest)?;
    } else if !rest.is_empty() {
        return Err(DateTimeError::BadFormat);
    }
    let len = text.len();
    let date = context.seen_fields & seen::DATE_FIELDS_MASK;
    if len == 3 && date == seen::YEAR && (1..=366).contains(&value) {
        *day_of_year = value;
        return Ok(seen::DAY_OF_YEAR | seen::MONTH | seen::DAY);
    }
    let field = match date {
        0 if len >= 3 || context.date_order == DateOrder::Ymd => seen::YEAR,
        0 if context.date_order == DateOrder::Dmy => seen::DAY,
        0 => seen::MONTH,
        seen::YEAR => seen::MONTH,
        seen::MONTH if context.has_text_month && (len >= 3 || context.date_order == DateOrder::Ymd) => {
            seen::YEAR
        }
        seen::MONTH => seen::DAY,
        DATE_WITHOUT_DAY if context.has_text_month && len >= 3 && *two_digit_year => {
            // The number that was assumed to be the year is actually the day.
            civil.day = civil.year;
            civil.year = value;
            *two_digit_year = false;
            return Ok(seen::DAY);
        }
        DATE_WITHOUT_DAY => seen::DAY,
        seen::DAY => seen::MONTH,
        DATE_WITHOUT_YEAR => seen::YEAR,
        seen::DATE_FIELDS_MASK => {
            return decode_undelimited_date_or_time(text, context.seen_fields, civil, two_digit_year);
        }
        _ => return Err(DateTimeError::BadFormat),
    };
    match field {
        seen::YEAR => {
            civil.year = value;
            *two_digit_year = len <= 2;
        }
        seen::MONTH => civil.month = value,
        _ => civil.day = value,
    }
    Ok(field)
}

const DATE_WITHOUT_DAY: u32 = seen::YEAR | seen::MONTH;
const DATE_WITHOUT_YEAR: u32 = seen::MONTH | seen::DAY;

/// Interprets digits without delimiters: `yyyymmdd`, `yymmdd`, `hhmmss` or `hhmm`, with an optional fraction. Returns a
/// bit mask of the fields that it set.
///
/// # Errors
/// `BadFormat` if the number of digits matches none of these.
pub(crate) fn decode_undelimited_date_or_time(
    text: &str,
    mask: u32,
    civil: &mut CivilTime,
    two_digit_year: &mut bool,
) -> Result<u32, DateTimeError> {
    if Behavior::StrictDatetimeDigits.is_enabled()
        && !text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
    {
        return Err(DateTimeError::BadFormat);
    }
    let mut digits = text;
    if let Some(point) = text.find('.') {
        let fraction = &text[point..];
        // Text after the fraction is ignored.
        let end = fraction[1..].find(|c: char| !c.is_ascii_digit()).map_or(fraction.len(), |at| at + 1);
        civil.usec = parse_fractional_second(&fraction[..end])?;
        digits = &text[..point];
    } else if mask & seen::DATE_FIELDS_MASK != seen::DATE_FIELDS_MASK && digits.len() >= 6 {
        let (year, rest) = digits.split_at(digits.len() - 4);
        civil.day = atoi(&rest[2..]);
        civil.month = atoi(&rest[..2]);
        civil.year = atoi(year);
        if year.len() == 2 {
            *two_digit_year = true;
        }
        return Ok(seen::DATE_FIELDS_MASK);
    }
    if mask & seen::TIME_FIELDS_MASK != seen::TIME_FIELDS_MASK {
        if digits.len() == 6 {
            civil.second = atoi(&digits[4..]);
        } else if digits.len() == 4 {
            civil.second = 0;
        } else {
            return Err(DateTimeError::BadFormat);
        }
        civil.minute = atoi(&digits[2..4]);
        civil.hour = atoi(&digits[..2]);
        return Ok(seen::TIME_FIELDS_MASK);
    }
    Err(DateTimeError::BadFormat)
}

/// Like C's `atoi`, for short digit strings.
fn atoi(digits: &str) -> i32 {
    let end = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
    digits[..end].parse::<i64>().unwrap_or(0) as i32
}

/// A time of day or an amount of time written with colons.
pub(crate) struct ClockTime {
    pub(crate) hour: i64,
    pub(crate) minute: i32,
    pub(crate) second: i32,
    pub(crate) usec: i32,
}

/// Parses `hh:mm`, `hh:mm:ss.ffffff` or `mm:ss.fff`. An input with only two fields is read as minutes and seconds if
/// `minutes_first` is set or a fraction follows.
///
/// # Errors
/// `BadFormat`, or `FieldOverflow` for minutes and seconds out of range.
pub(crate) fn parse_clock_time(text: &str, minutes_first: bool) -> Result<ClockTime, DateTimeError> {
    let (first, rest) = parse_leading_int::<i64>(text)?;
    let rest = rest.strip_prefix(':').ok_or(DateTimeError::BadFormat)?;
    let (second, rest) = parse_leading_int::<i32>(rest)?;
    let small = |value: i64| i32::try_from(value).map_err(|_| DateTimeError::FieldOverflow);
    let time = if rest.is_empty() && !minutes_first {
        ClockTime { hour: first, minute: second, second: 0, usec: 0 }
    } else if rest.is_empty() {
        ClockTime { hour: 0, minute: small(first)?, second, usec: 0 }
    } else if rest.starts_with('.') {
        let usec = parse_fractional_second(rest)?;
        ClockTime { hour: 0, minute: small(first)?, second, usec }
    } else {
        let rest = rest.strip_prefix(':').ok_or(DateTimeError::BadFormat)?;
        let (third, rest) = parse_leading_int::<i32>(rest)?;
        let usec = match rest {
            "" => 0,
            _ if rest.starts_with('.') => parse_fractional_second(rest)?,
            _ => return Err(DateTimeError::BadFormat),
        };
        ClockTime { hour: first, minute: second, second: third, usec }
    };
    let in_range = time.hour >= 0
        && (0..60).contains(&time.minute)
        && (0..=60).contains(&time.second)
        && (0..=1_000_000).contains(&time.usec);
    if in_range { Ok(time) } else { Err(DateTimeError::FieldOverflow) }
}

/// True when a time of day has a field out of range or lies beyond 24:00:00.
pub(crate) fn time_overflows(civil: &CivilTime) -> bool {
    !(0..=24).contains(&civil.hour)
        || !(0..60).contains(&civil.minute)
        || !(0..=60).contains(&civil.second)
        || !(0..=1_000_000).contains(&civil.usec)
        || civil.time_us() > USECS_PER_DAY
}
