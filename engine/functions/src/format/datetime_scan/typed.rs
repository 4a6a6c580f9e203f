//! Date and time parsing by format picture as the SQL standard defines it: every character has to match, and the
//! picture's fields determine the result type (PostgreSQL's `parse_datetime`).

use super::{ParsedDateTime, bad_format_error, parse_with_picture};
use crate::format::picture::{Field, PictureElement, parse_datetime_picture_cached};
use crate::{CallContext, Datum, Env, TimeTz, datetime::date, datetime::timestamp};
use redoubt_error::{PgError, PgResult, code};

/// Which kinds of field a `to_timestamp`-style format string contains: date, time and time zone.
#[derive(Clone, Copy, Default)]
struct PictureComponents {
    has_date: bool,
    has_time: bool,
    has_zone: bool,
}

impl PictureComponents {
    fn from_pieces(pieces: &[PictureElement]) -> PictureComponents {
        let mut parts = PictureComponents::default();
        for piece in pieces {
            let PictureElement::Field(piece) = piece else { continue };
            match piece.field {
                Field::Fx => {}
                Field::Tz | Field::Tzh | Field::Tzm | Field::Of => parts.has_zone = true,
                Field::AmDots
                | Field::Am
                | Field::Hh24
                | Field::Hh12
                | Field::Mi
                | Field::Ss
                | Field::Ms
                | Field::Us
                | Field::Ff(_)
                | Field::Ssss => parts.has_time = true,
                _ => parts.has_date = true,
            }
        }
        parts
    }
}

/// Parses a text into a `date`, `time`, `timetz`, `timestamp` or `timestamptz`, depending on the picture. Also returns
/// the text's zone offset in seconds east of UTC.
///
/// # Errors
/// `22007` or a related error if the text does not match, or the picture's fields correspond to no type.
pub(crate) fn parse_datetime(text: &str, picture: &str, env: &dyn Env) -> PgResult<(Datum, i32)> {
    let pieces = parse_datetime_picture_cached(picture)?;
    check_separators(picture)?;
    let parts = PictureComponents::from_pieces(&pieces);
    let ParsedDateTime { civil, offset_east_s, precision } =
        parse_with_picture(text, picture, true, &CallContext::new(env))?;
    let precision = precision.map_or(-1, |digits| digits as i32);
    let out_of_range =
        |what: &str| PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, format!("{what} out of range"));
    let zone = |name: &str| {
        offset_east_s
            .ok_or_else(|| bad_format_error(format!("missing time zone in input string for type {name}")))
    };
    let time_us = || {
        let seconds = i64::from(civil.hour * 3600 + civil.minute * 60 + civil.second);
        date::apply_precision(seconds * 1_000_000 + i64::from(civil.usec), precision)
    };
    match (parts.has_date, parts.has_time, parts.has_zone) {
        (true, true, true) => {
            let east_s = zone("timestamptz")?;
            let value =
                timestamp::civil_to_utc(&civil, -east_s).ok_or_else(|| out_of_range("timestamptz"))?;
            Ok((Datum::TimestampTz(timestamp::apply_precision(value, precision)?), east_s))
        }
        (true, true, false) => {
            let value = timestamp::timestamp_from_civil(&civil).ok_or_else(|| out_of_range("timestamp"))?;
            Ok((Datum::Timestamp(timestamp::apply_precision(value, precision)?), 0))
        }
        (true, false, false) => {
            let value = date::from_civil(&civil);
            let message = || format!("date out of range: \"{text}\"");
            let value = value.ok_or_else(|| PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, message()))?;
            Ok((Datum::Date(value), 0))
        }
        (true, false, true) => Err(bad_format_error("datetime format is zoned but not timed")),
        (false, true, true) => {
            let east_s = zone("timetz")?;
            Ok((Datum::TimeTz(TimeTz { time_us: time_us(), offset_west_s: -east_s }), east_s))
        }
        (false, true, false) => Ok((Datum::Time(time_us()), 0)),
        (false, false, _) => Err(bad_format_error("datetime format is not dated and not timed")),
    }
}

/// Whether a picture contains a time zone field.
pub(crate) fn has_zone(picture: &str) -> PgResult<bool> {
    parse_datetime_picture_cached(picture).map(|pieces| PictureComponents::from_pieces(&pieces).has_zone)
}

/// Checks that a format string uses only the separators that the SQL standard allows, except inside quotes.
fn check_separators(picture: &str) -> PgResult<()> {
    for piece in parse_datetime_picture_cached(&strip_quoted_text(picture))?.iter() {
        let (PictureElement::Space(c) | PictureElement::Separator(c) | PictureElement::Literal(c)) = piece
        else {
            continue;
        };
        if !"-./,':; ".contains(*c) {
            return Err(bad_format_error(format!("invalid datetime format separator: \"{c}\"")));
        }
    }
    Ok(())
}

fn strip_quoted_text(picture: &str) -> String {
    picture.split('"').step_by(2).collect::<Vec<_>>().join(" ")
}
