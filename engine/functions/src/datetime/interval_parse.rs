//! Parsing of intervals in PostgreSQL's free-form syntax, the SQL standard's syntax and ISO 8601.

use crate::datetime::calendar::{USECS_PER_DAY, USECS_PER_HOUR, USECS_PER_MINUTE, USECS_PER_SEC};
use crate::datetime::number::parse_clock_time;
use crate::datetime::scan::{
    DateTimeError, Field, FieldKind, Unit, UnitWord, parse_fraction, parse_leading_int, unit_word,
};
use crate::types::modifiers::{INTERVAL_FULL_RANGE, field};
use crate::{Interval, IntervalStyle};
use redoubt_version::Behavior;

/// The fields accumulated during parsing. Years and months are kept separately, so that each is checked for overflow on
/// its own.
#[derive(Default)]
struct IntervalParts {
    usecs: i64,
    days: i32,
    months: i32,
    years: i32,
}

impl IntervalParts {
    /// Adds `value + fraction` units of `unit_us` microseconds each.
    fn add_usecs(&mut self, value: i64, fraction: f64, unit_us: i64) -> Result<(), DateTimeError> {
        self.usecs = value
            .checked_mul(unit_us)
            .and_then(|usecs| self.usecs.checked_add(usecs))
            .ok_or(DateTimeError::FieldOverflow)?;
        self.add_fraction_us(fraction, unit_us)
    }

    fn add_fraction_us(&mut self, fraction: f64, unit_us: i64) -> Result<(), DateTimeError> {
        if fraction == 0.0 {
            return Ok(());
        }
        let scaled = fraction * unit_us as f64;
        let whole = scaled as i64;
        // Round to the nearest microsecond; exactly half rounds toward zero.
        let rest = scaled - whole as f64;
        let rounding = if rest > 0.5 { 1 } else { -i64::from(rest < -0.5) };
        self.usecs = self.usecs.checked_add(whole + rounding).ok_or(DateTimeError::FieldOverflow)?;
        Ok(())
    }

    fn add_days(&mut self, value: i64, unit_days: i32) -> Result<(), DateTimeError> {
        let days = i32::try_from(value)
            .ok()
            .and_then(|value| value.checked_mul(unit_days))
            .and_then(|days| self.days.checked_add(days));
        self.days = days.ok_or(DateTimeError::FieldOverflow)?;
        Ok(())
    }

    /// Adds a fraction of a unit that is `unit_days` days long. Whole days are added as days, and the remainder as
    /// microseconds.
    fn add_fraction_days(&mut self, fraction: f64, unit_days: i32) -> Result<(), DateTimeError> {
        if fraction == 0.0 {
            return Ok(());
        }
        let days = fraction * f64::from(unit_days);
        let whole = days as i32;
        self.days = self.days.checked_add(whole).ok_or(DateTimeError::FieldOverflow)?;
        self.add_fraction_us(days - f64::from(whole), USECS_PER_DAY)
    }

    fn add_months(&mut self, value: i64) -> Result<(), DateTimeError> {
        let months = i32::try_from(value).ok().and_then(|value| self.months.checked_add(value));
        self.months = months.ok_or(DateTimeError::FieldOverflow)?;
        Ok(())
    }

    fn add_years(&mut self, value: i64, unit_years: i32) -> Result<(), DateTimeError> {
        let years = i32::try_from(value)
            .ok()
            .and_then(|value| value.checked_mul(unit_years))
            .and_then(|years| self.years.checked_add(years));
        self.years = years.ok_or(DateTimeError::FieldOverflow)?;
        Ok(())
    }

    /// Adds a fraction of a unit that is `unit_years` years long, rounded to whole months.
    fn add_fraction_years(&mut self, fraction: f64, unit_years: i32) -> Result<(), DateTimeError> {
        let months = (fraction * f64::from(unit_years) * 12.0).round_ties_even();
        self.months = self.months.checked_add(months as i32).ok_or(DateTimeError::FieldOverflow)?;
        Ok(())
    }

    fn negate(&mut self) -> Result<(), DateTimeError> {
        let overflow = DateTimeError::FieldOverflow;
        self.usecs = self.usecs.checked_neg().ok_or(overflow.clone())?;
        self.days = self.days.checked_neg().ok_or(overflow.clone())?;
        self.months = self.months.checked_neg().ok_or(overflow.clone())?;
        self.years = self.years.checked_neg().ok_or(overflow)?;
        Ok(())
    }

    /// Returns the interval, or `None` if the total of years and months overflows.
    fn finish(&self) -> Option<Interval> {
        let months = i64::from(self.years) * 12 + i64::from(self.months);
        Some(Interval { months: i32::try_from(months).ok()?, days: self.days, usecs: self.usecs })
    }
}

/// Bit flags for the units seen so far, used to reject duplicates.
mod unit_seen {
    pub(super) const SECOND: u32 = 1;
    pub(super) const SUBSECOND: u32 = 1 << 1;
    pub(super) const MILLISECOND: u32 = 1 << 2;
    pub(super) const MICROSECOND: u32 = 1 << 3;
    pub(super) const MINUTE: u32 = 1 << 4;
    pub(super) const HOUR: u32 = 1 << 5;
    pub(super) const DAY: u32 = 1 << 6;
    pub(super) const WEEK: u32 = 1 << 7;
    pub(super) const MONTH: u32 = 1 << 8;
    pub(super) const YEAR: u32 = 1 << 9;
    pub(super) const DECADE: u32 = 1 << 10;
    pub(super) const CENTURY: u32 = 1 << 11;
    pub(super) const MILLENNIUM: u32 = 1 << 12;
    /// The flags of seconds and all smaller units. A seconds value with a fraction sets all of them.
    pub(super) const ALL_SECONDS: u32 = SECOND | SUBSECOND | MILLISECOND | MICROSECOND;
    pub(super) const TIME_FIELDS_MASK: u32 = HOUR | MINUTE | ALL_SECONDS;
}

/// The result of parsing an interval. It is `Ok(None)` if the total number of months overflows.
pub(crate) type IntervalParseResult = Result<Option<Interval>, DateTimeError>;

/// Decodes an interval's fields from right to left, so that each unit is seen before its value. `range` is the type
/// modifier's field restriction (such as `DAY TO SECOND`), which determines the unit of a number that is written
/// without one.
pub(crate) fn decode(fields: &[Field], range: i32, style: IntervalStyle) -> IntervalParseResult {
    if let [only] = fields
        && Behavior::InfiniteIntervals.is_enabled()
    {
        match only.text.as_str() {
            "infinity" | "+infinity" => return Ok(Some(Interval::INFINITY)),
            "-infinity" => return Ok(Some(Interval::NEG_INFINITY)),
            _ => {}
        }
    }
    if Behavior::StrictIntervalWords.is_enabled() && has_misplaced_word(fields) {
        return Err(DateTimeError::BadFormat);
    }
    let mut parts = IntervalParts::default();
    let mut mask = 0;
    let mut unit: Option<Unit> = None;
    let mut ago = false;
    let force_negative = leading_minus_negates_all(fields, style);
    for field in fields.iter().rev() {
        let new = match field.kind {
            FieldKind::Time => {
                add_clock_time(&mut parts, &field.text, range, false, force_negative)?;
                unit = Some(Unit::Day);
                unit_seen::TIME_FIELDS_MASK
            }
            // A signed time, or else a signed number.
            FieldKind::SignedNumber
                if field.text.contains(':')
                    && parse_clock_time(&field.text[1..], is_minute_to_second(range)).is_ok() =>
            {
                add_clock_time(
                    &mut parts,
                    &field.text[1..],
                    range,
                    field.text.starts_with('-'),
                    force_negative,
                )?;
                unit = Some(Unit::Day);
                unit_seen::TIME_FIELDS_MASK
            }
            FieldKind::SignedNumber | FieldKind::Date | FieldKind::Number => {
                let current = unit.unwrap_or_else(|| default_unit(range));
                let (new, next) = add_number(&mut parts, &field.text, current, force_negative)?;
                unit = Some(next);
                new
            }
            FieldKind::Word | FieldKind::SignedWord => match lookup_unit_word(&field.text)? {
                None => continue,
                Some(UnitWord::Ago) => {
                    ago = true;
                    unit = Some(Unit::Zone);
                    0
                }
                Some(UnitWord::Unit(named)) => {
                    unit = Some(named);
                    0
                }
                Some(UnitWord::Ignore) => continue,
            },
        };
        if new & mask != 0 {
            return Err(DateTimeError::BadFormat);
        }
        mask |= new;
    }
    if mask == 0 {
        return Err(DateTimeError::BadFormat);
    }
    if ago {
        parts.negate()?;
    }
    Ok(parts.finish())
}

/// Whether an interval's text has a misplaced word: a unit with no value before it, or an `ago` that is not the last
/// word.
fn has_misplaced_word(fields: &[Field]) -> bool {
    fields.iter().enumerate().any(|(at, field)| match unit_word(&field.text) {
        Some(UnitWord::Unit(_)) => at == 0 || fields[at - 1].kind == FieldKind::Word,
        Some(UnitWord::Ago) => at + 1 < fields.len(),
        _ => false,
    })
}

/// Looks up an interval unit by name. Returns `None` for a word that is accepted but ignored.
fn lookup_unit_word(text: &str) -> Result<Option<UnitWord>, DateTimeError> {
    match unit_word(text) {
        Some(UnitWord::Ignore) => Ok(None),
        Some(word) => Ok(Some(word)),
        None => Err(DateTimeError::BadFormat),
    }
}

/// Whether a leading minus sign applies to all fields. It does in the SQL standard's style, unless another field has a
/// sign of its own.
fn leading_minus_negates_all(fields: &[Field], style: IntervalStyle) -> bool {
    let [first, rest @ ..] = fields else { return false };
    style == IntervalStyle::SqlStandard
        && first.text.starts_with('-')
        && !rest.iter().any(|field| field.text.starts_with(['-', '+']))
}

fn is_minute_to_second(range: i32) -> bool {
    range == field::MINUTE | field::SECOND
}

/// Returns the unit of a number that is written without one.
fn default_unit(range: i32) -> Unit {
    if range == INTERVAL_FULL_RANGE || range & field::SECOND != 0 {
        Unit::Second
    } else if range & field::MINUTE != 0 {
        Unit::Minute
    } else if range & field::HOUR != 0 {
        Unit::Hour
    } else if range & field::DAY != 0 {
        Unit::Day
    } else if range & field::MONTH != 0 {
        Unit::Month
    } else if range & field::YEAR != 0 {
        Unit::Year
    } else {
        Unit::Second
    }
}

fn add_clock_time(
    parts: &mut IntervalParts,
    text: &str,
    range: i32,
    negative: bool,
    force_negative: bool,
) -> Result<(), DateTimeError> {
    let time = parse_clock_time(text, is_minute_to_second(range))?;
    let small = i64::from(time.minute) * USECS_PER_MINUTE
        + i64::from(time.second) * USECS_PER_SEC
        + i64::from(time.usec);
    let usecs = time
        .hour
        .checked_mul(USECS_PER_HOUR)
        .and_then(|usecs| usecs.checked_add(small))
        .ok_or(DateTimeError::FieldOverflow)?;
    // A time written with colons replaces any microseconds accumulated so far from fractional days.
    parts.usecs = if negative || (force_negative && usecs > 0) { -usecs } else { usecs };
    Ok(())
}

/// Adds a number in the given unit to the interval being parsed. Returns the unit's `unit_seen` flags, and the unit to
/// assume for the preceding number in the text, which is parsed next.
fn add_number(
    parts: &mut IntervalParts,
    text: &str,
    unit: Unit,
    force_negative: bool,
) -> Result<(u32, Unit), DateTimeError> {
    let (mut value, rest) = parse_leading_int::<i64>(text)?;
    let mut part = 0.0;
    let mut unit = unit;
    if let Some(months) = rest.strip_prefix('-') {
        // The SQL standard's years-months.
        let (months, tail) = parse_leading_int::<i32>(months)?;
        if !(0..12).contains(&months) {
            return Err(DateTimeError::FieldOverflow);
        }
        if !tail.is_empty() {
            return Err(DateTimeError::BadFormat);
        }
        unit = Unit::Month;
        let months = if text.starts_with('-') { -months } else { months };
        value = value
            .checked_mul(12)
            .and_then(|value| value.checked_add(i64::from(months)))
            .ok_or(DateTimeError::FieldOverflow)?;
    } else if rest.starts_with('.') {
        part = parse_fraction(rest)?;
        if text.starts_with('-') {
            part = -part;
        }
    } else if !rest.is_empty() {
        return Err(DateTimeError::BadFormat);
    }
    if force_negative {
        value = -value.abs();
        part = -part.abs();
    }
    let seen = match unit {
        Unit::Microsecond => {
            parts.add_usecs(value, part, 1)?;
            unit_seen::MICROSECOND
        }
        Unit::Millisecond => {
            parts.add_usecs(value, part, 1000)?;
            unit_seen::MILLISECOND
        }
        Unit::Second => {
            parts.add_usecs(value, part, USECS_PER_SEC)?;
            if part == 0.0 { unit_seen::SECOND } else { unit_seen::ALL_SECONDS }
        }
        Unit::Minute => {
            parts.add_usecs(value, part, USECS_PER_MINUTE)?;
            unit_seen::MINUTE
        }
        Unit::Hour => {
            parts.add_usecs(value, part, USECS_PER_HOUR)?;
            return Ok((unit_seen::HOUR, Unit::Day));
        }
        Unit::Day => {
            parts.add_days(value, 1)?;
            parts.add_fraction_us(part, USECS_PER_DAY)?;
            unit_seen::DAY
        }
        Unit::Week => {
            parts.add_days(value, 7)?;
            parts.add_fraction_days(part, 7)?;
            unit_seen::WEEK
        }
        Unit::Month => {
            parts.add_months(value)?;
            parts.add_fraction_days(part, 30)?;
            unit_seen::MONTH
        }
        Unit::Year | Unit::Decade | Unit::Century | Unit::Millennium => {
            let (years, seen) = match unit {
                Unit::Year => (1, unit_seen::YEAR),
                Unit::Decade => (10, unit_seen::DECADE),
                Unit::Century => (100, unit_seen::CENTURY),
                _ => (1000, unit_seen::MILLENNIUM),
            };
            parts.add_years(value, years)?;
            parts.add_fraction_years(part, years)?;
            seen
        }
        _ => return Err(DateTimeError::BadFormat),
    };
    Ok((seen, unit))
}

/// Parses a number in an ISO 8601 interval. Returns the integer part, the fraction and the remaining text.
fn parse_iso_number(text: &str) -> Result<(i64, f64, &str), DateTimeError> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || c == '-' || c == '.') {
        return Err(DateTimeError::BadFormat);
    }
    let sign = usize::from(text.starts_with('-'));
    let whole = text[sign..].find(|c: char| !c.is_ascii_digit()).map_or(text.len(), |at| at + sign);
    let mut end = whole;
    if text[end..].starts_with('.') {
        end += 1 + text[end + 1..].bytes().take_while(u8::is_ascii_digit).count();
    }
    // An exponent is read, too, as C's strtod does.
    if text[end..].starts_with(['e', 'E']) {
        let tail = &text[end + 1..];
        let sign = usize::from(tail.starts_with(['+', '-']));
        let digits = tail[sign..].bytes().take_while(u8::is_ascii_digit).count();
        end += if digits > 0 { 1 + sign + digits } else { 0 };
    }
    let value: f64 = text[..end].parse().map_err(|_| DateTimeError::BadFormat)?;
    if !(-1e15..=1e15).contains(&value) {
        return Err(DateTimeError::FieldOverflow);
    }
    Ok((value.trunc() as i64, value.fract(), &text[end..]))
}

/// Decodes ISO 8601: `P1Y2M3DT4H5M6S`, `P0001-02-03T04:05:06`, `P00010203T040506`.
pub(crate) fn decode_iso(text: &str) -> IntervalParseResult {
    let mut parts = IntervalParts::default();
    let mut rest = text.strip_prefix('P').filter(|rest| !rest.is_empty()).ok_or(DateTimeError::BadFormat)?;
    let mut in_date = true;
    let mut has_field = false;
    while !rest.is_empty() {
        if let Some(tail) = rest.strip_prefix('T') {
            (in_date, has_field, rest) = (false, false, tail);
            continue;
        }
        let start = rest;
        let (value, part, tail) = parse_iso_number(rest)?;
        let digits = start.trim_start_matches('-').bytes().take_while(u8::is_ascii_digit).count();
        let unit = tail.chars().next();
        let after = unit.map_or("", |unit| &tail[unit.len_utf8()..]);
        let alternative = match (in_date, unit) {
            (true, Some('Y')) => {
                parts.add_years(value, 1)?;
                parts.add_fraction_years(part, 1)?;
                None
            }
            (true, Some('M')) => {
                parts.add_months(value)?;
                parts.add_fraction_days(part, 30)?;
                None
            }
            (true, Some('W')) => {
                parts.add_days(value, 7)?;
                parts.add_fraction_days(part, 7)?;
                None
            }
            (true, Some('D')) => {
                parts.add_days(value, 1)?;
                parts.add_fraction_us(part, USECS_PER_DAY)?;
                None
            }
            (true, Some('T' | '-') | None) => {
                Some(parse_iso_alternative_date(&mut parts, value, part, digits, unit, after, has_field)?)
            }
            (false, Some('H')) => {
                parts.add_usecs(value, part, USECS_PER_HOUR)?;
                None
            }
            (false, Some('M')) => {
                parts.add_usecs(value, part, USECS_PER_MINUTE)?;
                None
            }
            (false, Some('S')) => {
                parts.add_usecs(value, part, USECS_PER_SEC)?;
                None
            }
            (false, Some(':') | None) => {
                parse_iso_alternative_time(&mut parts, value, part, digits, unit, after, has_field)?;
                return Ok(parts.finish());
            }
            _ => return Err(DateTimeError::BadFormat),
        };
        match alternative {
            Some("") => return Ok(parts.finish()),
            Some(time) => (in_date, has_field, rest) = (false, false, time),
            None => (has_field, rest) = (true, after),
        }
    }
    Ok(parts.finish())
}

/// Parses the date part of an interval in ISO 8601's alternative format, such as `0001-02-03`. Returns the text after
/// the `T`, or an empty string at the end of the input.
fn parse_iso_alternative_date<'a>(
    parts: &mut IntervalParts,
    value: i64,
    part: f64,
    digits: usize,
    unit: Option<char>,
    after: &'a str,
    has_field: bool,
) -> Result<&'a str, DateTimeError> {
    if unit != Some('-') && digits == 8 && !has_field {
        parts.add_years(value / 10_000, 1)?;
        parts.add_months(value / 100 % 100)?;
        parts.add_days(value % 100, 1)?;
        parts.add_fraction_us(part, USECS_PER_DAY)?;
        return Ok(after);
    }
    if has_field {
        return Err(DateTimeError::BadFormat);
    }
    parts.add_years(value, 1)?;
    parts.add_fraction_years(part, 1)?;
    if unit != Some('-') {
        return Ok(after);
    }
    let (value, part, rest) = parse_iso_number(after)?;
    parts.add_months(value)?;
    parts.add_fraction_days(part, 30)?;
    if rest.is_empty() {
        return Ok("");
    }
    if let Some(time) = rest.strip_prefix('T') {
        return Ok(time);
    }
    let rest = rest.strip_prefix('-').ok_or(DateTimeError::BadFormat)?;
    let (value, part, rest) = parse_iso_number(rest)?;
    parts.add_days(value, 1)?;
    parts.add_fraction_us(part, USECS_PER_DAY)?;
    match rest.strip_prefix('T') {
        Some(time) => Ok(time),
        None if rest.is_empty() => Ok(""),
        None => Err(DateTimeError::BadFormat),
    }
}

/// Parses the time part of an interval in ISO 8601's alternative format, such as `04:05:06` or `040506`. Nothing may
/// follow it.
fn parse_iso_alternative_time(
    parts: &mut IntervalParts,
    value: i64,
    part: f64,
    digits: usize,
    unit: Option<char>,
    after: &str,
    has_field: bool,
) -> Result<(), DateTimeError> {
    if unit.is_none() && digits == 6 && !has_field {
        parts.add_usecs(value / 10_000, 0.0, USECS_PER_HOUR)?;
        parts.add_usecs(value / 100 % 100, 0.0, USECS_PER_MINUTE)?;
        parts.add_usecs(value % 100, 0.0, USECS_PER_SEC)?;
        return parts.add_fraction_us(part, 1);
    }
    if has_field {
        return Err(DateTimeError::BadFormat);
    }
    parts.add_usecs(value, part, USECS_PER_HOUR)?;
    if unit.is_none() {
        return Ok(());
    }
    let (value, part, rest) = parse_iso_number(after)?;
    parts.add_usecs(value, part, USECS_PER_MINUTE)?;
    if rest.is_empty() {
        return Ok(());
    }
    let rest = rest.strip_prefix(':').ok_or(DateTimeError::BadFormat)?;
    let (value, part, rest) = parse_iso_number(rest)?;
    parts.add_usecs(value, part, USECS_PER_SEC)?;
    if rest.is_empty() { Ok(()) } else { Err(DateTimeError::BadFormat) }
}
