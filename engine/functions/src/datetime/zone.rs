//! Time zones in date and time values: parses numeric UTC offsets, and finds a zone's offset at a given local time.

use crate::Env;
use crate::datetime::calendar::CivilTime;
use crate::datetime::scan::{DateTimeError, parse_leading_int};
use crate::datetime::timestamp::{to_local, to_unix_seconds};
use crate::timezone::Zone;
use crate::timezone::abbreviations::{AbbreviationDef, lookup};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use std::sync::Arc;

/// The result of looking up a time zone name or abbreviation.
pub(crate) enum NamedZone {
    /// A fixed offset in seconds east of UTC, and whether it is daylight saving time.
    Fixed(i32, bool),
    Abbreviation(String, Arc<Zone>),
    Zone(Arc<Zone>),
}

/// Zone names are truncated to this many bytes.
const MAX_ZONE_NAME_BYTES: usize = 255;
/// Zone abbreviations are truncated to this many bytes.
pub(crate) const MAX_ABBREVIATION_BYTES: usize = 10;

pub(crate) fn lookup_named_zone(name: &str, env: &dyn Env) -> PgResult<NamedZone> {
    let name = &name[..name.floor_char_boundary(MAX_ZONE_NAME_BYTES.min(name.len()))];
    if let Some(found) = NamedZone::from_abbreviation(name, &env.settings().timezone) {
        return Ok(found);
    }
    Zone::load(name).map(NamedZone::Zone).ok_or_else(|| {
        PgError::new(code::INVALID_PARAMETER_VALUE, format!("time zone \"{name}\" not recognized"))
    })
}

/// Looks up a time zone by name or abbreviation. An abbreviation resolves to the zone that defines it, or to a
/// fixed-offset zone.
///
/// # Errors
/// `22023` if there is no such zone.
pub(crate) fn zone_by_name(name: &str, env: &dyn Env) -> PgResult<Arc<Zone>> {
    Ok(match lookup_named_zone(name, env)? {
        NamedZone::Fixed(offset_s, _) => Zone::fixed(offset_s),
        NamedZone::Abbreviation(_, zone) | NamedZone::Zone(zone) => zone,
    })
}

impl NamedZone {
    /// Looks up an abbreviation, ignoring case. Abbreviations of the session's zone take precedence over the general
    /// ones.
    pub(crate) fn from_abbreviation(name: &str, session: &Arc<Zone>) -> Option<NamedZone> {
        let mut own =
            session.local_time_types().iter().filter(|kind| kind.abbreviation.eq_ignore_ascii_case(name));
        let zone = if Behavior::SessionZoneAbbreviations.is_enabled()
            && let Some(first) = own.next()
        {
            if own.all(|kind| kind == first) {
                return Some(NamedZone::Fixed(first.offset_s, first.is_dst));
            }
            session.clone()
        } else {
            match lookup(&name.get(..MAX_ABBREVIATION_BYTES).unwrap_or(name).to_ascii_lowercase())? {
                AbbreviationDef::Fixed(offset_s, is_dst) => return Some(NamedZone::Fixed(offset_s, is_dst)),
                AbbreviationDef::Dynamic(zone) => Zone::load(zone)?,
            }
        };
        Some(NamedZone::Abbreviation(name.to_ascii_uppercase(), zone))
    }

    /// Returns the offset in seconds west of UTC at a local time.
    pub(crate) fn offset_west_at_local(&self, local: &CivilTime) -> i32 {
        match self {
            NamedZone::Fixed(offset_s, _) => -offset_s,
            NamedZone::Abbreviation(name, zone) => abbreviation_offset_west(name, zone, local),
            NamedZone::Zone(zone) => zone_offset_west(zone, local),
        }
    }

    /// Returns the offset in seconds west of UTC at a `timestamptz`.
    pub(crate) fn offset_west_at_utc(&self, value: i64) -> i32 {
        let unix_s = to_unix_seconds(value);
        match self {
            NamedZone::Fixed(offset_s, _) => -offset_s,
            NamedZone::Abbreviation(name, zone) => match zone.resolve_abbreviation(name, unix_s) {
                Some(kind) => -kind.offset_s,
                None => {
                    let (local, _) = to_local(value, zone);
                    zone_offset_west(zone, &local)
                }
            },
            NamedZone::Zone(zone) => -zone.local_time_type_at(unix_s).offset_s,
        }
    }
}

/// Returns the transaction's start time in the session's time zone, and that zone's offset in seconds west of UTC.
pub(crate) fn transaction_local_time(env: &dyn Env) -> (CivilTime, i32) {
    to_local(env.transaction_timestamp_us(), &env.settings().timezone)
}

/// Returns a zone's offset in seconds west of UTC at a local time.
pub(crate) fn zone_offset_west(zone: &Zone, moment: &CivilTime) -> i32 {
    if !crate::datetime::calendar::is_valid_julian(moment.year, moment.month) {
        return 0;
    }
    -zone.type_for_local_time(crate::datetime::timestamp::unix_seconds(moment)).offset_s
}

/// Returns the offset in seconds west of UTC, at a local time, of an abbreviation whose offset has varied over a zone's
/// history.
fn abbreviation_offset_west(abbreviation: &str, zone: &Zone, moment: &CivilTime) -> i32 {
    let west_s = zone_offset_west(zone, moment);
    let unix_s = crate::datetime::timestamp::unix_seconds(moment) + i64::from(west_s);
    zone.resolve_abbreviation(abbreviation, unix_s).map_or(west_s, |kind| -kind.offset_s)
}

/// Parses `+hh`, `+hhmm`, `+hh:mm` or `+hh:mm:ss`, and returns the offset in seconds west of UTC.
///
/// # Errors
/// `ZoneOverflow` beyond 15:59:59, `BadFormat` for anything else.
pub(crate) fn parse_numeric_zone(text: &str) -> Result<i32, DateTimeError> {
    let Some(digits) = text.strip_prefix(['+', '-']) else { return Err(DateTimeError::BadFormat) };
    let overflow = |_| DateTimeError::ZoneOverflow;
    let (mut hours, mut rest) = parse_leading_int::<i32>(digits).map_err(overflow)?;
    let (mut minutes, mut seconds) = (0, 0);
    if let Some(tail) = rest.strip_prefix(':') {
        (minutes, rest) = parse_leading_int(tail).map_err(overflow)?;
        if let Some(tail) = rest.strip_prefix(':') {
            (seconds, rest) = parse_leading_int(tail).map_err(overflow)?;
        }
    } else if rest.is_empty() && text.len() > 3 {
        (hours, minutes) = (hours / 100, hours % 100);
    }
    if !(0..=15).contains(&hours) || !(0..60).contains(&minutes) || !(0..60).contains(&seconds) {
        return Err(DateTimeError::ZoneOverflow);
    }
    if !rest.is_empty() {
        return Err(DateTimeError::BadFormat);
    }
    let east_s = (hours * 60 + minutes) * 60 + seconds;
    Ok(if text.starts_with('-') { east_s } else { -east_s })
}
