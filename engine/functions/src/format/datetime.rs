//! `to_char` of timestamps and intervals.

use crate::args::{TimestampArg, TimestampTzArg, builtins};
use crate::collation::Collation;
use crate::datetime::calendar::{day_of_week, day_of_year, iso_week, iso_week_to_julian};
use crate::datetime::interval::IntervalFields;
use crate::datetime::timestamp::{is_infinite, to_civil, to_local, to_unix_seconds};
use crate::format::picture::{
    Field, FieldPiece, LetterCase, PictureElement, ordinal_suffix, parse_datetime_picture_cached,
};
use crate::locale::DateNameKind;
use crate::{CallContext, Datum, Interval};
use redoubt_error::{PgError, PgResult, code};
use std::borrow::Cow;
use std::fmt::Write;

pub(crate) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(crate) const DAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];
/// Months in Roman numerals, in reverse order.
pub(crate) const ROMAN_MONTHS: [&str; 12] =
    ["XII", "XI", "X", "IX", "VIII", "VII", "VI", "V", "IV", "III", "II", "I"];

/// The fields of a timestamp or an interval, as `to_char` displays them.
struct ToCharFields<'a> {
    /// The year. For timestamps it is numbered astronomically: 0 is 1 BC.
    year: i32,
    month: i32,
    day: i32,
    hour: i64,
    minute: i32,
    second: i32,
    usec: i32,
    /// The day of the year, starting at 1. For an interval, its approximate total number of days.
    day_of_year: i32,
    /// The day of the week; 0 is Sunday.
    day_of_week: i32,
    is_interval: bool,
    zone: Option<ToCharZone<'a>>,
}

struct ToCharZone<'a> {
    abbreviation: &'a str,
    offset_east_s: i32,
}

#[cold]
fn invalid_for_interval_error() -> PgError {
    PgError::new(code::INVALID_DATETIME_FORMAT, "invalid format specification for an interval value")
        .hint("Intervals are not tied to specific calendar dates.")
}

fn apply_case(text: &str, case: LetterCase) -> Cow<'_, str> {
    match case {
        LetterCase::Upper => text.to_ascii_uppercase().into(),
        LetterCase::Lower => text.to_ascii_lowercase().into(),
        LetterCase::Title => text.into(),
    }
}

/// Appends a number, with zeros after its sign until it is `width` characters long.
fn push_zero_padded(value: i64, width: usize, out: &mut String) {
    let (mut digits, mut first, mut rest) = ([b'0'; 20], 20, value.unsigned_abs());
    while rest > 0 {
        first -= 1;
        digits[first] += (rest % 10) as u8;
        rest /= 10;
    }
    if value < 0 {
        out.push('-');
    }
    let min_digits = width.saturating_sub(usize::from(value < 0)).max(1);
    digits[first.min(digits.len() - min_digits)..].iter().for_each(|digit| out.push(char::from(*digit)));
}

/// Returns a field's localized names under `lc_time`, and the collation used to change their case. Returns `None` if
/// the field has no TM prefix or the locale is C.
pub(super) fn localized_names(
    ctx: &CallContext<'_>,
    piece: &FieldPiece,
) -> PgResult<Option<(&'static [&'static str], Collation)>> {
    let names = match piece.field {
        _ if !piece.is_localized => return Ok(None),
        Field::Month => DateNameKind::Months,
        Field::Mon => DateNameKind::ShortMonths,
        Field::Day => DateNameKind::Days,
        Field::Dy => DateNameKind::ShortDays,
        _ => return Ok(None),
    };
    let locale = ctx.env.settings().locales.time;
    if locale.is_c() {
        return Ok(None);
    }
    Ok(Some((locale.date_names(names), Collation::for_call(ctx, "lower() function")?)))
}

impl ToCharFields<'_> {
    fn format(&self, ctx: &CallContext<'_>, picture: &str) -> PgResult<Datum> {
        let mut out = String::with_capacity(picture.len() * 2);
        for piece in parse_datetime_picture_cached(picture)?.iter() {
            crate::format::picture::check_interrupts_if_long(picture)?;
            match piece {
                PictureElement::Space(c) | PictureElement::Separator(c) | PictureElement::Literal(c) => {
                    out.push(*c)
                }
                PictureElement::Field(field) => match localized_names(ctx, field)? {
                    Some((names, collation)) => out.push_str(&self.localized_name(field, names, collation)?),
                    None => self.write_field(field, &mut out)?,
                },
            }
        }
        Ok(Datum::text(out))
    }

    fn localized_name(&self, piece: &FieldPiece, names: &[&str], collation: Collation) -> PgResult<String> {
        self.reject_interval()?;
        let at =
            if matches!(piece.field, Field::Month | Field::Mon) { self.month - 1 } else { self.day_of_week };
        let name = names.get(at as usize).copied().unwrap_or_default();
        Ok(match piece.case {
            LetterCase::Upper => collation.upper(name),
            LetterCase::Lower => collation.lower(name),
            LetterCase::Title => collation.title_case(name),
        })
    }

    /// Writes a number, zero-padded to `width` unless FM is given, followed by its ordinal suffix if requested.
    fn write_number(piece: &FieldPiece, value: i64, width: usize, out: &mut String) {
        Self::write_number_with_total_width(piece, value, width + usize::from(value < 0), out);
    }

    fn reject_interval(&self) -> PgResult<()> {
        if self.is_interval { Err(invalid_for_interval_error()) } else { Ok(()) }
    }

    /// Converts an astronomical year (in which 0 is 1 BC) to the usual numbering, which has no year 0. The era (BC or
    /// AD) is printed by a separate field.
    fn display_year(&self, year: i32) -> i64 {
        let year = i64::from(year);
        if self.is_interval || year > 0 { year } else { 1 - year }
    }

    fn write_padded(piece: &FieldPiece, text: &str, width: usize, out: &mut String) {
        let width = if piece.is_fill_mode || piece.is_localized { 0 } else { width };
        write!(out, "{text:<width$}").expect("a String takes all writes");
    }

    fn write_field(&self, piece: &FieldPiece, out: &mut String) -> PgResult<()> {
        let int = i64::from;
        match piece.field {
            Field::AmDots | Field::Am => {
                let dots = piece.field == Field::AmDots;
                let text = match (self.hour % 24 >= 12, dots) {
                    (true, true) => "P.M.",
                    (false, true) => "A.M.",
                    (true, false) => "PM",
                    (false, false) => "AM",
                };
                out.push_str(&apply_case(text, piece.case));
            }
            Field::AdDots | Field::Ad => {
                self.reject_interval()?;
                let dots = piece.field == Field::AdDots;
                let text = match (self.year <= 0, dots) {
                    (true, true) => "B.C.",
                    (false, true) => "A.D.",
                    (true, false) => "BC",
                    (false, false) => "AD",
                };
                out.push_str(&apply_case(text, piece.case));
            }
            Field::Hh12 => {
                let hour = if self.hour % 12 == 0 { 12 } else { self.hour % 12 };
                // The width is chosen by the sign of the full hour.
                Self::write_number_with_total_width(piece, hour, if self.hour >= 0 { 2 } else { 3 }, out);
            }
            Field::Hh24 => Self::write_number(piece, self.hour, 2, out),
            Field::Mi => Self::write_number(piece, int(self.minute), 2, out),
            Field::Ss => Self::write_number(piece, int(self.second), 2, out),
            Field::Ff(digits) => {
                let value = self.usec / 10_i32.pow(6 - digits);
                Self::write_fraction(piece, value, digits as usize, out);
            }
            Field::Ms => Self::write_fraction(piece, self.usec / 1000, 3, out),
            Field::Us => Self::write_fraction(piece, self.usec, 6, out),
            Field::Ssss => {
                let seconds = self.hour * 3600 + int(self.minute) * 60 + int(self.second);
                Self::write_number_with_total_width(piece, seconds, 0, out);
            }
            Field::Tz | Field::Tzh | Field::Tzm | Field::Of => self.write_zone_field(piece, out)?,
            Field::Month | Field::Mon => {
                self.reject_interval()?;
                let name = MONTHS[(self.month - 1) as usize];
                let short = piece.field == Field::Mon;
                let name = apply_case(if short { &name[..3] } else { name }, piece.case);
                if short { out.push_str(&name) } else { Self::write_padded(piece, &name, 9, out) }
            }
            Field::Day | Field::Dy => {
                self.reject_interval()?;
                let name = DAYS[self.day_of_week as usize];
                let short = piece.field == Field::Dy;
                let name = apply_case(if short { &name[..3] } else { name }, piece.case);
                if short { out.push_str(&name) } else { Self::write_padded(piece, &name, 9, out) }
            }
            Field::Mm => Self::write_number(piece, int(self.month), 2, out),
            Field::Ddd => Self::write_number_with_total_width(piece, int(self.day_of_year), 3, out),
            Field::Dd => Self::write_number_with_total_width(piece, int(self.day), 2, out),
            Field::Ww => {
                Self::write_number_with_total_width(piece, int((self.day_of_year - 1) / 7 + 1), 2, out)
            }
            Field::W => Self::write_number_with_total_width(piece, int((self.day - 1) / 7 + 1), 0, out),
            Field::D => {
                self.reject_interval()?;
                Self::write_number_with_total_width(piece, int(self.day_of_week + 1), 0, out);
            }
            Field::Id => {
                self.reject_interval()?;
                Self::write_number_with_total_width(
                    piece,
                    int(if self.day_of_week == 0 { 7 } else { self.day_of_week }),
                    0,
                    out,
                );
            }
            Field::Iddd => Self::write_number_with_total_width(piece, int(self.iso_date_fields()?.2), 3, out),
            Field::Iw => Self::write_number_with_total_width(piece, int(self.iso_date_fields()?.1), 2, out),
            Field::Q => {
                if self.month != 0 {
                    Self::write_number_with_total_width(piece, int((self.month - 1) / 3 + 1), 0, out);
                }
            }
            Field::Cc => {
                let century = match self.year {
                    year if self.is_interval => year / 100,
                    // The 20th century began in 1901, and the first century BC ended with 1 BC.
                    year if year > 0 => (year - 1) / 100 + 1,
                    year => year / 100 - 1,
                };
                let width = if (-99..=99).contains(&century) { 2 } else { 0 };
                Self::write_number(piece, int(century), width, out);
            }
            Field::YCommaYyy => {
                let year = self.display_year(self.year);
                let text = format!("{},{:03}", year / 1000, year % 1000);
                out.push_str(&text);
                if let Some(case) = piece.ordinal_suffix_case {
                    out.push_str(ordinal_suffix(&text, case));
                }
            }
            Field::Yyyy => Self::write_number(piece, self.display_year(self.year), 4, out),
            Field::Yyy => Self::write_number(piece, self.display_year(self.year) % 1000, 3, out),
            Field::Yy => Self::write_number(piece, self.display_year(self.year) % 100, 2, out),
            Field::Y => Self::write_number(piece, self.display_year(self.year) % 10, 1, out),
            Field::Iyyy => Self::write_number(piece, self.display_year(self.iso_date_fields()?.0), 4, out),
            Field::Iyy => {
                Self::write_number(piece, self.display_year(self.iso_date_fields()?.0) % 1000, 3, out)
            }
            Field::Iy => {
                Self::write_number(piece, self.display_year(self.iso_date_fields()?.0) % 100, 2, out)
            }
            Field::I => Self::write_number(piece, self.display_year(self.iso_date_fields()?.0) % 10, 1, out),
            Field::Rm => self.write_roman_month(piece, out),
            Field::J => {
                let julian = crate::datetime::calendar::to_julian(self.year, self.month, self.day);
                Self::write_number_with_total_width(piece, int(julian), 0, out);
            }
            Field::Fx => {}
        }
        Ok(())
    }

    /// Like [`ToCharFields::write_number`], but `width` includes the sign.
    fn write_number_with_total_width(piece: &FieldPiece, value: i64, width: usize, out: &mut String) {
        let start = out.len();
        let width = if piece.is_fill_mode { 0 } else { width };
        push_zero_padded(value, width, out);
        if let Some(case) = piece.ordinal_suffix_case {
            let ending = ordinal_suffix(&out[start..], case);
            out.push_str(ending);
        }
    }

    /// Writes fractional seconds, which are zero-padded even with FM.
    fn write_fraction(piece: &FieldPiece, value: i32, digits: usize, out: &mut String) {
        Self::write_number_with_total_width(
            &FieldPiece { is_fill_mode: false, ..*piece },
            i64::from(value),
            digits,
            out,
        );
    }

    /// Returns the ISO 8601 year, week and day of the year.
    fn iso_date_fields(&self) -> PgResult<(i32, i32, i32)> {
        self.reject_interval()?;
        let (year, week) = iso_week(self.year, self.month, self.day);
        let julian = crate::datetime::calendar::to_julian(self.year, self.month, self.day);
        Ok((year, week, julian - iso_week_to_julian(year, 1) + 1))
    }

    fn write_zone_field(&self, piece: &FieldPiece, out: &mut String) -> PgResult<()> {
        self.reject_interval()?;
        let east_s = self.zone.as_ref().map_or(0, |zone| zone.offset_east_s);
        let sign = if east_s >= 0 { '+' } else { '-' };
        let (hours, minutes) = (east_s.abs() / 3600, east_s.abs() / 60 % 60);
        match piece.field {
            Field::Tz => {
                if let Some(zone) = &self.zone {
                    out.push_str(&apply_case(
                        zone.abbreviation,
                        if piece.case == LetterCase::Lower { LetterCase::Lower } else { LetterCase::Title },
                    ));
                }
            }
            Field::Tzh => write!(out, "{sign}{hours:02}").expect("a String takes all writes"),
            Field::Tzm => write!(out, "{minutes:02}").expect("a String takes all writes"),
            _ => {
                let width = if piece.is_fill_mode { 0 } else { 2 };
                write!(out, "{sign}{hours:0width$}").expect("a String takes all writes");
                if minutes != 0 {
                    write!(out, ":{minutes:02}").expect("a String takes all writes");
                }
            }
        }
        Ok(())
    }

    fn write_roman_month(&self, piece: &FieldPiece, out: &mut String) {
        // An interval with no months prints nothing, except that a whole number of years prints as XII (I if negative).
        if self.month == 0 && self.year == 0 {
            return;
        }
        let at = match self.month {
            0 if self.year >= 0 => 0,
            0 => 11,
            month if month < 0 => -(month + 1),
            month => 12 - month,
        };
        let text = apply_case(ROMAN_MONTHS[at as usize], piece.case);
        let width = if piece.is_fill_mode { 0 } else { 4 };
        write!(out, "{text:<width$}").expect("a String takes all writes");
    }
}

fn fields_from_civil<'a>(
    civil: &crate::datetime::calendar::CivilTime,
    zone: Option<ToCharZone<'a>>,
) -> ToCharFields<'a> {
    ToCharFields {
        year: civil.year,
        month: civil.month,
        day: civil.day,
        hour: i64::from(civil.hour),
        minute: civil.minute,
        second: civil.second,
        usec: civil.usec,
        day_of_year: day_of_year(civil.year, civil.month, civil.day),
        day_of_week: day_of_week(civil.julian_day()),
        is_interval: false,
        zone,
    }
}

fn timestamp_to_char(ctx: &CallContext<'_>, value: TimestampArg, picture: &str) -> PgResult<Datum> {
    if picture.is_empty() || is_infinite(value.0) {
        return Ok(Datum::Null);
    }
    fields_from_civil(&to_civil(value.0), None).format(ctx, picture)
}

fn timestamptz_to_char(ctx: &CallContext<'_>, value: TimestampTzArg, picture: &str) -> PgResult<Datum> {
    if picture.is_empty() || is_infinite(value.0) {
        return Ok(Datum::Null);
    }
    let settings = ctx.env.settings();
    let zone = &settings.timezone;
    let (civil, west_s) = to_local(value.0, zone);
    let abbreviation = &zone.local_time_type_at(to_unix_seconds(value.0)).abbreviation;
    fields_from_civil(&civil, Some(ToCharZone { abbreviation, offset_east_s: -west_s })).format(ctx, picture)
}

fn interval_to_char(ctx: &CallContext<'_>, value: Interval, picture: &str) -> PgResult<Datum> {
    if picture.is_empty() || value.is_infinite() {
        return Ok(Datum::Null);
    }
    let fields = IntervalFields::from_interval(&value);
    let day_of_year =
        fields.years.wrapping_mul(12).wrapping_add(fields.months).wrapping_mul(30).wrapping_add(fields.days);
    ToCharFields {
        year: fields.years,
        month: fields.months,
        day: fields.days,
        hour: fields.hours,
        minute: fields.minutes,
        second: fields.seconds,
        usec: fields.usecs,
        day_of_year,
        day_of_week: 0,
        is_interval: true,
        zone: None,
    }
    .format(ctx, picture)
}

builtins! {
    "timestamp_to_char" = timestamp_to_char: (ctx, 2);
    "timestamptz_to_char" = timestamptz_to_char: (ctx, 2);
    "interval_to_char" = interval_to_char: (ctx, 2);
}
