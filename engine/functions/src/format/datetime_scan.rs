//! `to_timestamp(text, picture)` and `to_date`: parsing of text according to a format picture (PostgreSQL's
//! src/backend/utils/adt/formatting.c, `DCH_from_char` and `do_to_timestamp`).

mod civil;
mod names;
mod scanner;
mod typed;
mod zone;

use crate::args::{DateArg, TimestampTzArg, builtins};
use crate::datetime::calendar::{CivilTime, days_in_month};
use crate::datetime::zone::{NamedZone, zone_offset_west};
use crate::format::datetime::{DAYS, MONTHS, ROMAN_MONTHS, localized_names};
use crate::format::picture::{
    Field, FieldPiece, PictureElement, is_separator, parse_datetime_picture_cached,
};
use crate::{CallContext, datetime::date, datetime::timestamp};
use redoubt_version::Behavior;
pub(crate) use typed::{has_zone, parse_datetime};

use civil::{iso_week_day_to_julian, set_day_of_year, set_time_of_day, set_year};
use redoubt_error::{PgError, PgResult, code};
use scanner::{Scanner, is_space, leading_integer};

/// The fields parsed from the input text. 0 means that a field was not given.
#[derive(Default)]
struct ParsedFields {
    hour: i32,
    is_pm: bool,
    /// Whether the hour is on the 12-hour clock.
    is_12_hour_clock: bool,
    minute: i32,
    second: i32,
    seconds_of_day: i32,
    /// The day of the week. 1 is Sunday, even if the input used ISO numbering.
    day_of_week: i32,
    day: i32,
    day_of_year: i32,
    month: i32,
    millis: i32,
    micros: i32,
    year: i32,
    is_bc: bool,
    week: i32,
    week_of_month: i32,
    century: i32,
    julian_day: i32,
    /// How many digits the year field had.
    year_digits: u32,
    named_zone: Option<NamedZone>,
    zone_sign: i32,
    zone_hours: i32,
    zone_minutes: i32,
    /// The `n` of an FFn field: the number of fractional digits that the result is rounded to.
    precision: Option<u32>,
    convention: DateConvention,
}

/// The date convention of the parsed fields. Gregorian and ISO week fields cannot be mixed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum DateConvention {
    #[default]
    None,
    Gregorian,
    IsoWeek,
}

#[cold]
fn bad_format_error(message: impl Into<String>) -> PgError {
    PgError::new(code::INVALID_DATETIME_FORMAT, message.into())
}

/// Sets a parsed date or time field. Fails if the field was already set to a different value.
fn set_field(field: &mut i32, value: i32, name: &str) -> PgResult<()> {
    if *field != 0 && *field != value {
        return Err(bad_format_error(format!(
            "conflicting values for \"{name}\" field in formatting string"
        ))
        .detail("This value contradicts a previous setting for the same field type."));
    }
    *field = value;
    Ok(())
}

/// Expands a year of up to three digits to the matching year nearest to 2020.
fn expand_partial_year(year: i32) -> i32 {
    match year {
        0..=69 => year + 2000,
        70..=99 => year + 1900,
        100..=519 => year + 2000,
        520..=999 => year + 1000,
        _ => year,
    }
}

impl ParsedFields {
    /// Parses a text according to the `pieces` of a format string. With `strict`, follows the SQL standard, where every
    /// character has to match.
    fn parse(
        text: &str,
        pieces: &[PictureElement],
        strict: bool,
        ctx: &CallContext<'_>,
    ) -> PgResult<ParsedFields> {
        let mut read = ParsedFields::default();
        let settings = ctx.env.settings();
        let mut scanner = Scanner { rest: text, previous_char: None, session_zone: &settings.timezone };
        let mut exact = strict;
        // The number of spaces skipped in the text beyond those in the picture. They may count as matches for upcoming
        // literals.
        let mut extra = 0;
        for (at, piece) in pieces.iter().enumerate() {
            if scanner.rest.is_empty() {
                if strict {
                    return Err(bad_format_error("input string is too short for datetime format"));
                }
                break;
            }
            let field = match piece {
                PictureElement::Field(field) => Some(field),
                _ => None,
            };
            let switches = field.is_some_and(|field| field.field == Field::Fx);
            if !exact && !switches && (field.is_some() || at == 0) {
                extra += scanner.skip_spaces();
            }
            match piece {
                PictureElement::Space(c) | PictureElement::Separator(c) | PictureElement::Literal(c)
                    if strict =>
                {
                    if scanner.next() != Some(*c) {
                        return Err(unmatched_character_error(piece, *c));
                    }
                }
                PictureElement::Space(_) | PictureElement::Separator(_) if exact => {
                    scanner.next();
                }
                PictureElement::Space(_) | PictureElement::Separator(_) => {
                    extra -= 1;
                    if scanner.peek().is_some_and(|c| is_space(c) || is_separator(c)) {
                        scanner.next();
                        extra += 1;
                    }
                }
                PictureElement::Literal(_) if !exact && extra > 0 => extra -= 1,
                PictureElement::Literal(_) => {
                    scanner.next();
                }
                PictureElement::Field(_) if switches => exact = true,
                PictureElement::Field(piece) => {
                    read.check_date_convention(piece)?;
                    let slurp = piece.is_fill_mode || is_followed_by_non_digit(piece, pieces.get(at + 1));
                    match localized_names(ctx, piece)? {
                        Some((names, collation)) => {
                            read.parse_localized_name(piece, &mut scanner, names, collation)?
                        }
                        None => read.parse_field(piece, &mut scanner, slurp, extra)?,
                    }
                    if !exact {
                        extra = scanner.skip_spaces();
                    }
                }
            }
        }
        if strict {
            scanner.skip_spaces();
            if !scanner.rest.is_empty() {
                return Err(bad_format_error(
                    "trailing characters remain in input string after datetime format",
                ));
            }
        }
        Ok(read)
    }

    fn check_date_convention(&mut self, piece: &FieldPiece) -> PgResult<()> {
        use Field::*;
        let convention = match piece.field {
            Id | Iddd | Iw | Iyyy | Iyy | Iy | I => DateConvention::IsoWeek,
            Ddd | Dd | D | Mm | Month | Mon | Rm | Ww | W | Q | YCommaYyy | Yyyy | Yyy | Yy | Y => {
                DateConvention::Gregorian
            }
            _ => return Ok(()),
        };
        if self.convention == DateConvention::None {
            self.convention = convention;
        } else if self.convention != convention {
            return Err(bad_format_error("invalid combination of date conventions")
                .hint("Do not mix Gregorian and ISO week date conventions in a formatting template."));
        }
        Ok(())
    }

    fn parse_field(
        &mut self,
        piece: &FieldPiece,
        s: &mut Scanner<'_>,
        slurp: bool,
        extra: i32,
    ) -> PgResult<()> {
        let name = piece.name;
        let mut number = |len: usize| s.parse_integer(len, slurp, name);
        match piece.field {
            Field::Fx => {}
            Field::AmDots | Field::Am => {
                let dots = piece.field == Field::AmDots;
                let words: &[&str] = if dots { &["a.m.", "p.m."] } else { &["am", "pm"] };
                self.is_pm = s.match_word(words, name)? == 1;
                self.is_12_hour_clock = true;
                return Ok(());
            }
            Field::AdDots | Field::Ad => {
                let dots = piece.field == Field::AdDots;
                let words: &[&str] = if dots { &["a.d.", "b.c."] } else { &["ad", "bc"] };
                self.is_bc = s.match_word(words, name)? == 1;
                return Ok(());
            }
            Field::Month => {
                let at = s.match_word(&MONTHS, name)?;
                return set_field(&mut self.month, at as i32 + 1, name);
            }
            Field::Mon => {
                let at = s.match_word(&MONTHS.map(|month| &month[..3]), name)?;
                return set_field(&mut self.month, at as i32 + 1, name);
            }
            Field::Day => {
                let at = s.match_word(&DAYS, name)?;
                return set_field(&mut self.day_of_week, at as i32 + 1, name);
            }
            Field::Dy => {
                let at = s.match_word(&DAYS.map(|day| &day[..3]), name)?;
                return set_field(&mut self.day_of_week, at as i32 + 1, name);
            }
            Field::Rm => {
                let at = s.match_word(&ROMAN_MONTHS, name)?;
                return set_field(&mut self.month, 12 - at as i32, name);
            }
            Field::Tz | Field::Of => return self.parse_zone(piece, s, slurp, extra),
            Field::Tzh => return self.parse_zone_hours(s, slurp, name, extra),
            Field::Tzm => {
                if self.zone_sign == 0 {
                    self.zone_sign = 1;
                }
                set_field(&mut self.zone_minutes, number(2)?.0, name)?;
            }
            Field::YCommaYyy => self.parse_year_with_comma(s, name)?,
            Field::Hh12 => {
                set_field(&mut self.hour, number(2)?.0, name)?;
                self.is_12_hour_clock = true;
            }
            Field::Hh24 => set_field(&mut self.hour, number(2)?.0, name)?,
            Field::Mi => set_field(&mut self.minute, number(2)?.0, name)?,
            Field::Ss => set_field(&mut self.second, number(2)?.0, name)?,
            Field::Ms => {
                let (value, digits) = number(3)?;
                set_field(&mut self.millis, value, name)?;
                self.millis *= if digits == 1 {
                    100
                } else if digits == 2 {
                    10
                } else {
                    1
                };
            }
            Field::Us | Field::Ff(_) => {
                let len = match piece.field {
                    Field::Ff(digits) => {
                        self.precision = Some(digits);
                        digits as usize
                    }
                    _ => 6,
                };
                let (value, digits) = number(len)?;
                set_field(&mut self.micros, value, name)?;
                self.micros = self.micros.saturating_mul(10_i32.pow(6_usize.saturating_sub(digits) as u32));
            }
            Field::Ssss => set_field(&mut self.seconds_of_day, number(name.len())?.0, name)?,
            Field::Mm => set_field(&mut self.month, number(2)?.0, name)?,
            Field::Ddd => set_field(&mut self.day_of_year, number(3)?.0, name)?,
            Field::Iddd => set_field(&mut self.day_of_year, number(3)?.0, name)?,
            Field::Dd => set_field(&mut self.day, number(2)?.0, name)?,
            Field::D => set_field(&mut self.day_of_week, number(1)?.0, name)?,
            Field::Id => {
                set_field(&mut self.day_of_week, number(1)?.0, name)?;
                // Sunday is 1 here.
                self.day_of_week = if self.day_of_week >= 7 { 1 } else { self.day_of_week + 1 };
            }
            Field::Ww | Field::Iw => set_field(&mut self.week, number(2)?.0, name)?,
            // The quarter is ignored, because it does not determine a day.
            Field::Q => {
                number(1)?;
            }
            Field::Cc => set_field(&mut self.century, number(2)?.0, name)?,
            Field::Yyyy | Field::Iyyy => {
                set_field(&mut self.year, number(4)?.0, name)?;
                self.year_digits = 4;
            }
            Field::Yyy | Field::Iyy | Field::Yy | Field::Iy | Field::Y | Field::I => {
                let len = name.len() as u32;
                let (value, used) = number(len as usize)?;
                set_field(&mut self.year, value, name)?;
                if used < 4 {
                    self.year = expand_partial_year(self.year);
                }
                self.year_digits = len;
            }
            Field::W => set_field(&mut self.week_of_month, number(1)?.0, name)?,
            Field::J => set_field(&mut self.julian_day, number(1)?.0, name)?,
        }
        if piece.ordinal_suffix_case.is_some() {
            s.next();
            s.next();
        }
        Ok(())
    }

    fn parse_year_with_comma(&mut self, s: &mut Scanner<'_>, name: &str) -> PgResult<()> {
        let invalid = || bad_format_error(format!("invalid input string for \"{name}\""));
        let (thousands, used) = leading_integer(s.rest);
        let rest = s.rest[used..].strip_prefix(',').filter(|_| used > 0).ok_or_else(invalid)?;
        let digits = rest.bytes().take(3).take_while(u8::is_ascii_digit).count();
        if digits == 0 {
            return Err(invalid());
        }
        let small: i32 = rest[..digits].parse().map_err(|_| invalid())?;
        let year =
            thousands.and_then(|value| i32::try_from(value).ok()).and_then(|value| value.checked_mul(1000));
        let year = year.and_then(|value| value.checked_add(small)).ok_or_else(|| {
            let message = format!("value for \"{name}\" in source string is out of range");
            Behavior::YearPatternOverflow
                .select_if_enabled(PgError::new(code::DATETIME_FIELD_OVERFLOW, message), invalid())
        })?;
        set_field(&mut self.year, year, name)?;
        self.year_digits = 4;
        s.advance(used + 1 + digits);
        Ok(())
    }
}

#[cold]
fn unmatched_character_error(piece: &PictureElement, c: char) -> PgError {
    let what = if matches!(piece, PictureElement::Literal(_)) { "character" } else { "separator" };
    bad_format_error(format!("unmatched format {what} \"{c}\""))
}

/// Whether a field is followed by something non-numeric in the format picture, so that it can consume all the digits
/// that come next in the input.
fn is_followed_by_non_digit(piece: &FieldPiece, next: Option<&PictureElement>) -> bool {
    if piece.ordinal_suffix_case.is_some() {
        return true;
    }
    match next {
        None => true,
        Some(PictureElement::Field(next)) => !next.is_numeric,
        Some(PictureElement::Space(c) | PictureElement::Separator(c) | PictureElement::Literal(c)) => {
            !c.is_ascii_digit()
        }
    }
}

/// The date, time and zone assembled from the parsed fields.
struct ParsedDateTime {
    civil: CivilTime,
    offset_east_s: Option<i32>,
    precision: Option<u32>,
}

/// Parses `text` according to `picture`, and assembles the fields into a date and time.
fn parse_with_picture(
    text: &str,
    picture: &str,
    strict: bool,
    ctx: &CallContext<'_>,
) -> PgResult<ParsedDateTime> {
    let read = ParsedFields::parse(text, &parse_datetime_picture_cached(picture)?, strict, ctx)?;
    let out_of_range = || {
        let message = format!("date/time field value out of range: \"{text}\"");
        PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, message)
    };
    let mut civil = CivilTime { month: 1, day: 1, ..CivilTime::default() };
    set_time_of_day(&read, &mut civil)?;
    set_year(&read, &mut civil).ok_or_else(out_of_range)?;
    let mut has_date = read.year != 0 || read.century != 0 || read.month != 0 || read.day != 0;
    if read.julian_day != 0 {
        civil.set_date(read.julian_day);
        has_date = true;
    }
    let mut day_of_year = read.day_of_year;
    let mut day = read.day;
    let iso = read.convention == DateConvention::IsoWeek;
    if read.week != 0 && iso {
        // In ISO weeks, the days are counted from Monday.
        let weekday = days_since_monday(read.day_of_week);
        civil.set_date(iso_week_day_to_julian(civil.year, read.week, weekday + 1).ok_or_else(out_of_range)?);
        has_date = true;
    } else if read.week != 0 {
        day_of_year =
            read.week.checked_sub(1).and_then(|weeks| weeks.checked_mul(7)).ok_or_else(out_of_range)? + 1;
    }
    if read.week_of_month != 0 {
        day = read
            .week_of_month
            .checked_sub(1)
            .and_then(|weeks| weeks.checked_mul(7))
            .ok_or_else(out_of_range)?
            + 1;
        has_date = true;
    }
    if day != 0 {
        civil.day = day;
    }
    if read.month != 0 {
        civil.month = read.month;
    }
    if day_of_year != 0 && (civil.month <= 1 || civil.day <= 1) {
        if civil.year == 0 && !read.is_bc {
            return Err(bad_format_error("cannot calculate day of year without year information"));
        }
        if iso {
            civil.set_date(iso_week_day_to_julian(civil.year, 1, day_of_year).ok_or_else(out_of_range)?);
        } else {
            set_day_of_year(&mut civil, day_of_year);
        }
        has_date = true;
    }
    if has_date {
        let valid_month = (1..=12).contains(&civil.month);
        if !valid_month || civil.day < 1 || civil.day > days_in_month(civil.year, civil.month) {
            return Err(out_of_range());
        }
    }
    let micros = i64::from(read.millis) * 1000 + i64::from(read.micros);
    let fits = (0..24).contains(&civil.hour)
        && (0..60).contains(&civil.minute)
        && (0..60).contains(&civil.second)
        && (0..1_000_000).contains(&micros);
    if !fits {
        return Err(out_of_range());
    }
    civil.usec = micros as i32;
    Ok(ParsedDateTime {
        civil,
        offset_east_s: zone::zone_offset_east(&read, &civil, text)?,
        precision: read.precision,
    })
}

/// Converts a day of the week, with Sunday as 1, to the days since Monday. An unspecified day is Monday.
fn days_since_monday(day_of_week: i32) -> i32 {
    match day_of_week {
        2.. => day_of_week - 2,
        1 => 6,
        _ => 0,
    }
}

fn to_timestamp(ctx: &CallContext<'_>, text: &str, picture: &str) -> PgResult<TimestampTzArg> {
    let read = parse_with_picture(text, picture, false, ctx)?;
    let west_s = match read.offset_east_s {
        Some(east_s) => -east_s,
        None => zone_offset_west(&ctx.env.settings().timezone, &read.civil),
    };
    let value = timestamp::civil_to_utc(&read.civil, west_s).ok_or_else(timestamp::out_of_range_error)?;
    match read.precision {
        Some(digits) => timestamp::apply_precision(value, digits as i32).map(TimestampTzArg),
        None => Ok(TimestampTzArg(value)),
    }
}

fn to_date(ctx: &CallContext<'_>, text: &str, picture: &str) -> PgResult<DateArg> {
    let read = parse_with_picture(text, picture, false, ctx)?;
    let out_of_range =
        || PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, format!("date out of range: \"{text}\""));
    date::from_civil(&read.civil).map(DateArg).ok_or_else(out_of_range)
}

builtins! {
    "to_timestamp" = to_timestamp: (ctx, 2);
    "to_date" = to_date: (ctx, 2);
}
