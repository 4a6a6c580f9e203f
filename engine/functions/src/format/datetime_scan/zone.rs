//! The fields that give a time zone: TZ, OF, TZH and TZM.

use super::{ParsedFields, Scanner, bad_format_error, set_field};
use crate::datetime::calendar::CivilTime;
use crate::datetime::zone::{MAX_ABBREVIATION_BYTES, NamedZone};
use crate::format::picture::{Field, FieldPiece};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;

impl ParsedFields {
    /// Parses the input for the template pattern `OF` or `TZ`. `OF` accepts an offset in hours with optional minutes.
    /// `TZ` accepts such an offset, or else the longest zone abbreviation that the text starts with.
    pub(super) fn parse_zone(
        &mut self,
        piece: &FieldPiece,
        s: &mut Scanner<'_>,
        slurp: bool,
        extra: i32,
    ) -> PgResult<()> {
        let name = piece.name;
        if !Behavior::ZonePatternInput.is_enabled() {
            let message = format!("formatting field \"{name}\" is only supported in to_char");
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        }
        let letters = s.rest.bytes().take(MAX_ABBREVIATION_BYTES).take_while(u8::is_ascii_alphabetic).count();
        if piece.field == Field::Tz && letters > 0 {
            let prefix = |len| Some((len, NamedZone::from_abbreviation(&s.rest[..len], s.session_zone)?));
            let Some((len, zone)) = (1..=letters).rev().find_map(prefix) else {
                return Err(bad_format_error(format!("invalid value \"{}\" for \"{name}\"", s.rest))
                    .detail("Time zone abbreviation is not recognized."));
            };
            (self.named_zone, self.zone_sign) = (Some(zone), 0);
            s.advance(len);
            return Ok(());
        }
        self.parse_zone_hours(s, slurp, name, extra)?;
        if s.peek() == Some(':') {
            s.next();
            set_field(&mut self.zone_minutes, s.parse_integer(2, slurp, name)?.0, name)?;
        }
        Ok(())
    }

    /// Parses the hours of a zone offset. Their sign may already have been consumed as a separator.
    pub(super) fn parse_zone_hours(
        &mut self,
        s: &mut Scanner<'_>,
        slurp: bool,
        name: &str,
        extra: i32,
    ) -> PgResult<()> {
        match s.peek() {
            Some(c @ ('+' | '-' | ' ')) => {
                self.zone_sign = if c == '-' { -1 } else { 1 };
                s.next();
            }
            _ => self.zone_sign = if extra > 0 && s.previous_char == Some('-') { -1 } else { 1 },
        }
        set_field(&mut self.zone_hours, s.parse_integer(2, slurp, name)?.0, name)
    }
}

/// Returns the parsed time zone's offset in seconds east of UTC, or `None` if the input has no zone.
pub(super) fn zone_offset_east(read: &ParsedFields, civil: &CivilTime, text: &str) -> PgResult<Option<i32>> {
    const MAX_OFFSET_HOURS: i32 = 15;
    if read.zone_sign == 0 {
        return Ok(read.named_zone.as_ref().map(|zone| -zone.offset_west_at_local(civil)));
    }
    if !(0..=MAX_OFFSET_HOURS).contains(&read.zone_hours) || !(0..60).contains(&read.zone_minutes) {
        let message = format!("time zone displacement out of range: \"{text}\"");
        return Err(PgError::new(code::INVALID_TIME_ZONE_DISPLACEMENT_VALUE, message));
    }
    Ok(Some(read.zone_sign * (read.zone_hours * 3600 + read.zone_minutes * 60)))
}
