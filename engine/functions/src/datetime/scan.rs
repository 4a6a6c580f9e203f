//! The first stage of parsing dates, times and intervals: splitting the text into fields, and looking up keywords.
//!
//! The rules follow PostgreSQL's `datetime.c`, because its permissive input format is defined only by that
//! implementation.

use crate::text::is_c_space;
use redoubt_error::{PgError, code};
use redoubt_version::Behavior;

/// Why a date, time or interval input was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DateTimeError {
    /// The input matches no supported syntax.
    BadFormat,
    /// A field is out of range.
    FieldOverflow,
    /// The month or the day is out of range, perhaps because they were swapped.
    MonthOrDayOverflow,
    /// An interval field is out of range.
    IntervalOverflow,
    /// A numeric zone is out of range.
    ZoneOverflow,
    /// No such time zone.
    UnknownZone(String),
}

impl DateTimeError {
    /// Converts this to the error reported for the input `text`.
    pub(crate) fn into_pg_error(self, text: &str, type_name: &str) -> PgError {
        match self {
            DateTimeError::BadFormat => PgError::new(
                code::INVALID_DATETIME_FORMAT,
                format!("invalid input syntax for type {type_name}: \"{text}\""),
            ),
            DateTimeError::FieldOverflow => PgError::new(
                code::DATETIME_FIELD_OVERFLOW,
                format!("date/time field value out of range: \"{text}\""),
            ),
            DateTimeError::MonthOrDayOverflow => {
                DateTimeError::FieldOverflow.into_pg_error(text, type_name).hint(format!(
                    "Perhaps you need a different \"{}\" setting.",
                    Behavior::CapitalizedDateStyleHint.select_if_enabled("DateStyle", "datestyle")
                ))
            }
            DateTimeError::IntervalOverflow => PgError::new(
                code::INTERVAL_FIELD_OVERFLOW,
                format!("interval field value out of range: \"{text}\""),
            ),
            DateTimeError::ZoneOverflow => PgError::new(
                code::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
                format!("time zone displacement out of range: \"{text}\""),
            ),
            DateTimeError::UnknownZone(zone) => {
                PgError::new(code::INVALID_PARAMETER_VALUE, format!("time zone \"{zone}\" not recognized"))
            }
        }
    }
}

/// The lexical class of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldKind {
    /// A field of digits, possibly with a decimal point.
    Number,
    /// A date or a zone name: either digits with delimiters, or letters with punctuation.
    Date,
    /// A field of digits and colons, such as `12:30:00`.
    Time,
    /// A field of letters only.
    Word,
    /// A sign followed by letters, such as `-infinity`.
    SignedWord,
    /// A sign and digits: a numeric zone, or a signed number.
    SignedNumber,
}

/// One field of a date, time or interval input, with its text in lower case.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) kind: FieldKind,
    pub(crate) text: String,
}

/// The maximum number of fields in an input.
const MAX_FIELDS: usize = 25;

/// Splits an input into fields.
///
/// # Errors
/// `BadFormat` for invalid characters, too many fields, or fields that together do not fit into `buffer_len` bytes.
pub(crate) fn split_fields(text: &str, buffer_len: usize) -> Result<Vec<Field>, DateTimeError> {
    let mut scanner = Scanner { rest: text.as_bytes(), used_bytes: 0, buffer_len };
    let mut fields: Vec<Field> = Vec::new();
    loop {
        while scanner.rest.first().is_some_and(|byte| is_c_space(char::from(*byte))) {
            scanner.rest = &scanner.rest[1..];
        }
        let Some(&first) = scanner.rest.first() else { return Ok(fields) };
        if fields.len() >= MAX_FIELDS {
            return Err(DateTimeError::BadFormat);
        }
        let mut field = String::new();
        let kind = if first.is_ascii_digit() {
            scanner.scan_number_or_date(&mut field)?
        } else if first == b'.' {
            scanner.copy_char(&mut field)?;
            scanner.copy_chars_while(&mut field, |byte| byte.is_ascii_digit())?;
            FieldKind::Number
        } else if first.is_ascii_alphabetic() {
            scanner.scan_word(&mut field)?
        } else if first == b'+' || first == b'-' {
            scanner.scan_signed_field(&mut field)?
        } else if first.is_ascii_punctuation() {
            scanner.rest = &scanner.rest[1..];
            continue;
        } else {
            return Err(DateTimeError::BadFormat);
        };
        scanner.used_bytes += 1;
        fields.push(Field { kind, text: field });
    }
}

struct Scanner<'a> {
    rest: &'a [u8],
    used_bytes: usize,
    buffer_len: usize,
}

impl Scanner<'_> {
    fn peek(&self) -> u8 {
        self.rest.first().copied().unwrap_or(0)
    }

    /// Consumes one input character and appends it to `field` in lower case.
    fn copy_char(&mut self, field: &mut String) -> Result<(), DateTimeError> {
        if self.used_bytes + 1 >= self.buffer_len {
            return Err(DateTimeError::BadFormat);
        }
        self.used_bytes += 1;
        field.push(char::from(self.peek().to_ascii_lowercase()));
        self.rest = &self.rest[1..];
        Ok(())
    }

    fn copy_chars_while(
        &mut self,
        field: &mut String,
        accept: impl Fn(u8) -> bool,
    ) -> Result<(), DateTimeError> {
        while !self.rest.is_empty() && accept(self.peek()) {
            self.copy_char(field)?;
        }
        Ok(())
    }

    fn scan_number_or_date(&mut self, field: &mut String) -> Result<FieldKind, DateTimeError> {
        self.copy_chars_while(field, |byte| byte.is_ascii_digit())?;
        let delim = self.peek();
        match delim {
            b':' => {
                self.copy_chars_while(field, |byte| byte.is_ascii_digit() || byte == b':' || byte == b'.')?;
                Ok(FieldKind::Time)
            }
            b'-' | b'/' | b'.' => {
                self.copy_char(field)?;
                if !self.peek().is_ascii_digit() {
                    // A month by name.
                    self.copy_chars_while(field, |byte| byte.is_ascii_alphanumeric() || byte == delim)?;
                    return Ok(FieldKind::Date);
                }
                self.copy_chars_while(field, |byte| byte.is_ascii_digit())?;
                if self.peek() == delim {
                    self.copy_chars_while(field, |byte| byte.is_ascii_digit() || byte == delim)?;
                    return Ok(FieldKind::Date);
                }
                Ok(if delim == b'.' { FieldKind::Number } else { FieldKind::Date })
            }
            _ => Ok(FieldKind::Number),
        }
    }

    fn scan_word(&mut self, field: &mut String) -> Result<FieldKind, DateTimeError> {
        self.copy_chars_while(field, |byte| byte.is_ascii_alphabetic())?;
        // Zone names may contain punctuation and digits, but a date keyword followed by a digit or a plus sign is not a
        // zone name.
        let continues = match self.peek() {
            b'-' | b'/' | b'.' => true,
            b'+' => date_word(field).is_none(),
            byte => byte.is_ascii_digit() && date_word(field).is_none(),
        };
        if !continues {
            return Ok(FieldKind::Word);
        }
        self.copy_char(field)?;
        self.copy_chars_while(field, |byte| {
            byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'/' | b'_' | b'.' | b':')
        })?;
        Ok(FieldKind::Date)
    }

    fn scan_signed_field(&mut self, field: &mut String) -> Result<FieldKind, DateTimeError> {
        self.copy_char(field)?;
        while is_c_space(char::from(self.peek())) {
            self.rest = &self.rest[1..];
        }
        if self.peek().is_ascii_digit() {
            self.copy_chars_while(field, |byte| byte.is_ascii_digit() || matches!(byte, b':' | b'.' | b'-'))?;
            Ok(FieldKind::SignedNumber)
        } else if self.peek().is_ascii_alphabetic() {
            self.copy_chars_while(field, |byte| byte.is_ascii_alphabetic())?;
            Ok(FieldKind::SignedWord)
        } else {
            Err(DateTimeError::BadFormat)
        }
    }
}

/// A unit of time, used in input fields and by `extract`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Microsecond,
    Millisecond,
    Second,
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Quarter,
    Year,
    Decade,
    Century,
    Millennium,
    Julian,
    DayOfWeek,
    IsoDayOfWeek,
    DayOfYear,
    IsoYear,
    Zone,
    ZoneHour,
    ZoneMinute,
    Epoch,
    /// The label `t` before an ISO time.
    Time,
}

/// A special date or time input value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpecialValue {
    /// The input `-infinity`.
    NegInfinity,
    /// The input `infinity`.
    PosInfinity,
    Epoch,
    Now,
    Today,
    Tomorrow,
    Yesterday,
    /// The input `allballs`, which means midnight UTC.
    MidnightUtc,
}

/// What a word means in a date or time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DateWord {
    Month(i32),
    Weekday,
    /// The word `am` (false) or `pm` (true).
    AmPm(bool),
    /// The word `ad` (false) or `bc` (true).
    Era(bool),
    Unit(Unit),
    IsoTime,
    Special(SpecialValue),
    /// A daylight saving offset in seconds, applied in addition to a zone.
    DaylightModifier(i32),
    Ignore,
}

/// The number of leading characters of a date or time keyword that are compared. Any others are ignored.
const MAX_KEYWORD_LEN: usize = 10;

fn truncate_keyword(word: &str) -> &str {
    word.get(..MAX_KEYWORD_LEN).unwrap_or(word)
}

/// Looks up a word of a date or time, in lower case.
pub(crate) fn date_word(word: &str) -> Option<DateWord> {
    use DateWord::*;
    Some(match truncate_keyword(word) {
        "-infinity" => Special(self::SpecialValue::NegInfinity),
        "infinity" => Special(self::SpecialValue::PosInfinity),
        "+infinity" if Behavior::PlusInfinityDates.is_enabled() => Special(self::SpecialValue::PosInfinity),
        "epoch" => Special(self::SpecialValue::Epoch),
        "now" => Special(self::SpecialValue::Now),
        "today" => Special(self::SpecialValue::Today),
        "tomorrow" => Special(self::SpecialValue::Tomorrow),
        "yesterday" => Special(self::SpecialValue::Yesterday),
        "allballs" => Special(self::SpecialValue::MidnightUtc),
        "ad" => Era(false),
        "bc" => Era(true),
        "am" => AmPm(false),
        "pm" => AmPm(true),
        "at" | "on" => Ignore,
        "jan" | "january" => Month(1),
        "feb" | "february" => Month(2),
        "mar" | "march" => Month(3),
        "apr" | "april" => Month(4),
        "may" => Month(5),
        "jun" | "june" => Month(6),
        "jul" | "july" => Month(7),
        "aug" | "august" => Month(8),
        "sep" | "sept" | "september" => Month(9),
        "oct" | "october" => Month(10),
        "nov" | "november" => Month(11),
        "dec" | "december" => Month(12),
        "sun" | "sunday" | "mon" | "monday" | "tue" | "tues" | "tuesday" | "wed" | "weds" | "wednesday"
        | "thu" | "thur" | "thurs" | "thursday" | "fri" | "friday" | "sat" | "saturday" => Weekday,
        "dst" => DaylightModifier(3600),
        "t" => IsoTime,
        "y" => Unit(self::Unit::Year),
        "m" => Unit(self::Unit::Month),
        "d" => Unit(self::Unit::Day),
        "h" => Unit(self::Unit::Hour),
        "mm" => Unit(self::Unit::Minute),
        "s" => Unit(self::Unit::Second),
        "j" | "jd" | "julian" => Unit(self::Unit::Julian),
        "dow" => Unit(self::Unit::DayOfWeek),
        "isodow" => Unit(self::Unit::IsoDayOfWeek),
        "doy" => Unit(self::Unit::DayOfYear),
        "isoyear" => Unit(self::Unit::IsoYear),
        _ => return None,
    })
}

/// The meaning of a word that appears in an interval's text or is given as a unit name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnitWord {
    Unit(Unit),
    /// The word `ago`, which negates all fields of an interval.
    Ago,
    Ignore,
}

/// Looks up a unit's name, in lower case.
pub(crate) fn unit_word(word: &str) -> Option<UnitWord> {
    use Unit::*;
    let unit = match truncate_keyword(word) {
        "@" => return Some(UnitWord::Ignore),
        "ago" => return Some(UnitWord::Ago),
        "us" | "usec" | "usecs" | "useconds" | "microsecon" => Microsecond,
        "ms" | "msec" | "msecs" | "mseconds" | "millisecon" => Millisecond,
        "s" | "sec" | "secs" | "second" | "seconds" => Second,
        "m" | "min" | "mins" | "minute" | "minutes" => Minute,
        "h" | "hr" | "hrs" | "hour" | "hours" => Hour,
        "d" | "day" | "days" => Day,
        "w" | "week" | "weeks" => Week,
        "mon" | "mons" | "month" | "months" => Month,
        "qtr" | "quarter" => Quarter,
        "y" | "yr" | "yrs" | "year" | "years" => Year,
        "dec" | "decs" | "decade" | "decades" => Decade,
        "c" | "cent" | "century" | "centuries" => Century,
        "mil" | "mils" | "millennia" | "millennium" => Millennium,
        "timezone" => Zone,
        "timezone_h" => ZoneHour,
        "timezone_m" => ZoneMinute,
        _ => return None,
    };
    Some(UnitWord::Unit(unit))
}

/// Parses a leading integer as C's `strtol` does: an optional sign and digits. Returns the value and the remaining
/// text. If there are no digits, returns zero and the unchanged text.
///
/// # Errors
/// `FieldOverflow` when the number does not fit.
pub(crate) fn parse_leading_int<T: TryFrom<i64>>(text: &str) -> Result<(T, &str), DateTimeError> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let end = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
    if end == 0 {
        return Ok((T::try_from(0).map_err(|_| DateTimeError::FieldOverflow)?, text));
    }
    let mut value = 0i64;
    let negative = text.starts_with('-');
    for digit in digits[..end].bytes() {
        let digit = i64::from(digit - b'0');
        value = value
            .checked_mul(10)
            .and_then(|tens| if negative { tens.checked_sub(digit) } else { tens.checked_add(digit) })
            .ok_or(DateTimeError::FieldOverflow)?;
    }
    Ok((T::try_from(value).map_err(|_| DateTimeError::FieldOverflow)?, &digits[end..]))
}

/// Reads a fraction, from its decimal point to the end of the text.
///
/// # Errors
/// `BadFormat` when something else follows.
pub(crate) fn parse_fraction(text: &str) -> Result<f64, DateTimeError> {
    if text == "." {
        return Ok(0.0);
    }
    if !text[1..].bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(DateTimeError::BadFormat);
    }
    text.parse().map_err(|_| DateTimeError::BadFormat)
}

/// Parses a fraction of a second and returns it in microseconds.
///
/// # Errors
/// As [`parse_fraction`].
pub(crate) fn parse_fractional_second(text: &str) -> Result<i32, DateTimeError> {
    Ok((parse_fraction(text)? * 1_000_000.0).round_ties_even() as i32)
}
