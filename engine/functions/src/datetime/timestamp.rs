//! `timestamp` and `timestamptz`: formats, ranges, conversions to and from local time.
//!
//! Their operators are in `timestamp_ops`.

use crate::args::{FromDatum, TimestampArg, TimestampTzArg};
use crate::datetime::calendar::{
    CivilTime, POSTGRES_EPOCH_JDATE, SECS_PER_DAY, UNIX_EPOCH_JDATE, USECS_PER_DAY, USECS_PER_SEC,
    is_valid_julian,
};
use crate::datetime::decode::{DecodedKind, decode_datetime};
use crate::datetime::format::{self as format, DateStyle, DisplayZone};
use crate::datetime::scan::{DateTimeError, split_fields};
use crate::io::TypeIo;
use crate::io::binary::BinaryReader;
use crate::timezone::Zone;
use crate::{Datum, Env};
use redoubt_error::{PgError, PgResult, code};
use std::time::{SystemTime, UNIX_EPOCH};

/// Seconds from 1970-01-01 to 2000-01-01.
pub(crate) const UNIX_TO_POSTGRES_EPOCH_S: i64 = 946_684_800;

/// The timestamp value `-infinity`.
pub(crate) const NEG_INFINITY: i64 = i64::MIN;
pub(crate) const POS_INFINITY: i64 = i64::MAX;

/// The first valid timestamp, 4714-11-24 BC.
const MIN_TIMESTAMP: i64 = -211_813_488_000_000_000;
/// One past the last valid timestamp, 294277-01-01.
const END_TIMESTAMP: i64 = 9_223_371_331_200_000_000;

/// The maximum total size in bytes of the fields that a timestamp input is split into.
const MAX_INPUT_BYTES: usize = 153;

/// I/O functions of `timestamp`.
pub(crate) static TIMESTAMP_IO: TypeIo = TypeIo {
    input: |text, typmod, env| {
        let value = parse(text, "timestamp", false, env)?;
        apply_precision(value, typmod).map(Datum::Timestamp)
    },
    output: |datum, env, out| {
        let value = TimestampArg::from_datum(datum)?.0;
        if !write_infinity(value, out) {
            let settings = env.settings();
            let style = DateStyle { format: settings.date_format, order: settings.date_order };
            format::write_timestamp(&to_civil(value), None, style, out);
        }
        Ok(())
    },
    recv: |bytes, typmod, _| receive(bytes, typmod).map(Datum::Timestamp),
    send: |datum, _, out| {
        out.extend_from_slice(&TimestampArg::from_datum(datum)?.0.to_be_bytes());
        Ok(())
    },
};

/// I/O functions of `timestamptz`.
pub(crate) static TIMESTAMPTZ_IO: TypeIo = TypeIo {
    input: |text, typmod, env| {
        let value = parse(text, "timestamp with time zone", true, env)?;
        apply_precision(value, typmod).map(Datum::TimestampTz)
    },
    output: |datum, env, out| {
        write_with_zone(TimestampTzArg::from_datum(datum)?.0, env, out);
        Ok(())
    },
    recv: |bytes, typmod, _| receive(bytes, typmod).map(Datum::TimestampTz),
    send: |datum, _, out| {
        out.extend_from_slice(&TimestampTzArg::from_datum(datum)?.0.to_be_bytes());
        Ok(())
    },
};

/// Appends a `timestamptz` in the session's zone and style.
pub(crate) fn write_with_zone(value: i64, env: &dyn Env, out: &mut Vec<u8>) {
    if write_infinity(value, out) {
        return;
    }
    let settings = env.settings();
    let style = DateStyle { format: settings.date_format, order: settings.date_order };
    let kind = settings.timezone.local_time_type_at(to_unix_seconds(value));
    let civil = to_civil(value.saturating_add(i64::from(kind.offset_s) * USECS_PER_SEC));
    let shown = DisplayZone { offset_west_s: -kind.offset_s, abbreviation: Some(&kind.abbreviation) };
    format::write_timestamp(&civil, Some(shown), style, out);
}

fn write_infinity(value: i64, out: &mut Vec<u8>) -> bool {
    let word: &[u8] = match value {
        NEG_INFINITY => b"-infinity",
        POS_INFINITY => b"infinity",
        _ => return false,
    };
    out.extend_from_slice(word);
    true
}

/// The wall clock in microseconds since 2000-01-01 UTC.
pub fn now_us() -> i64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_micros());
    since_1970 as i64 - UNIX_TO_POSTGRES_EPOCH_S * USECS_PER_SEC
}

/// Returns the year, month and day of a finite `date`. Years are numbered astronomically: 0 is 1 BC.
pub fn year_month_day(days: i32) -> (i32, i32, i32) {
    let civil = crate::datetime::date::to_civil(days);
    (civil.year, civil.month, civil.day)
}

/// The `22008` error for a timestamp out of range.
#[cold]
pub(crate) fn out_of_range_error() -> PgError {
    PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, "timestamp out of range")
}

/// Whether a timestamp is `infinity` or `-infinity`.
pub(crate) fn is_infinite(value: i64) -> bool {
    value == NEG_INFINITY || value == POS_INFINITY
}

/// Whether `value` is a finite timestamp within the supported range.
pub(crate) fn is_valid(value: i64) -> bool {
    (MIN_TIMESTAMP..END_TIMESTAMP).contains(&value)
}

/// Checks that a computed timestamp is in range. `None` means that the computation overflowed.
///
/// # Errors
/// `22008` if it is out of range.
pub(crate) fn check_range(value: Option<i64>) -> PgResult<i64> {
    value.filter(|value| is_valid(*value)).ok_or_else(out_of_range_error)
}

/// Breaks a finite timestamp into fields.
#[inline]
pub(crate) fn to_civil(value: i64) -> CivilTime {
    let days = value.div_euclid(USECS_PER_DAY);
    let mut civil = CivilTime::default();
    civil.set_date((days + i64::from(POSTGRES_EPOCH_JDATE)) as i32);
    civil.set_time(value.rem_euclid(USECS_PER_DAY));
    civil
}

/// The timestamp of a date and time; `None` when it is out of range.
pub(crate) fn timestamp_from_civil(civil: &CivilTime) -> Option<i64> {
    if !is_valid_julian(civil.year, civil.month) {
        return None;
    }
    let days = i64::from(civil.julian_day()) - i64::from(POSTGRES_EPOCH_JDATE);
    let value = days.checked_mul(USECS_PER_DAY)?.checked_add(civil.time_us())?;
    is_valid(value).then_some(value)
}

/// Converts a local date and time, in a zone `west_s` seconds west of UTC, to a UTC timestamp. Returns `None` if it is
/// out of range.
pub(crate) fn civil_to_utc(civil: &CivilTime, west_s: i32) -> Option<i64> {
    if !is_valid_julian(civil.year, civil.month) {
        return None;
    }
    let days = i64::from(civil.julian_day()) - i64::from(POSTGRES_EPOCH_JDATE);
    let local = days.checked_mul(USECS_PER_DAY)?.checked_add(civil.time_us())?;
    let value = local.checked_add(i64::from(west_s) * USECS_PER_SEC)?;
    is_valid(value).then_some(value)
}

/// Unix seconds of a `timestamptz`, rounded down.
pub(crate) fn to_unix_seconds(value: i64) -> i64 {
    value.div_euclid(USECS_PER_SEC) + UNIX_TO_POSTGRES_EPOCH_S
}

/// Returns the Unix time in seconds of a date and time interpreted as UTC.
pub(crate) fn unix_seconds(civil: &CivilTime) -> i64 {
    let days = i64::from(civil.julian_day()) - i64::from(UNIX_EPOCH_JDATE);
    days * SECS_PER_DAY
        + i64::from(civil.hour) * 3600
        + i64::from(civil.minute) * 60
        + i64::from(civil.second)
}

/// Converts a `timestamptz` to local time in a zone. Returns the fields and the offset in seconds west of UTC.
pub(crate) fn to_local(value: i64, zone: &Zone) -> (CivilTime, i32) {
    let offset_s = zone.local_time_type_at(to_unix_seconds(value)).offset_s;
    (to_civil(value.saturating_add(i64::from(offset_s) * USECS_PER_SEC)), -offset_s)
}

/// Interprets a `timestamp` as local time in a zone, and returns the `timestamptz`.
///
/// # Errors
/// `22008` if the result is out of range.
pub(crate) fn local_to_utc(value: i64, zone: &Zone) -> PgResult<i64> {
    if is_infinite(value) {
        return Ok(value);
    }
    let civil = to_civil(value);
    let west_s = crate::datetime::zone::zone_offset_west(zone, &civil);
    check_range(value.checked_add(i64::from(west_s) * USECS_PER_SEC))
}

/// Converts a `timestamptz` to the local `timestamp` in a zone.
///
/// # Errors
/// `22008` if the result is out of range.
pub(crate) fn utc_to_local(value: i64, zone: &Zone) -> PgResult<i64> {
    if is_infinite(value) {
        return Ok(value);
    }
    let offset_s = zone.local_time_type_at(to_unix_seconds(value)).offset_s;
    check_range(value.checked_add(i64::from(offset_s) * USECS_PER_SEC))
}

/// Parses a timestamp. A time zone in the text is ignored unless `with_zone` is set.
///
/// # Errors
/// `22007` for bad syntax, `22008` for a value out of range, `22009` for a zone offset out of range.
pub(crate) fn parse(text: &str, type_name: &str, with_zone: bool, env: &dyn Env) -> PgResult<i64> {
    if let Some((civil, given_s)) = super::iso::parse_timestamp(text.as_bytes()) {
        let of_session = || crate::datetime::zone::zone_offset_west(&env.settings().timezone, &civil);
        return check_range(civil_to_utc(
            &civil,
            if with_zone { given_s.unwrap_or_else(of_session) } else { 0 },
        ));
    }
    let report = |refusal: DateTimeError| refusal.into_pg_error(text, type_name);
    let fields = split_fields(text, MAX_INPUT_BYTES).map_err(report)?;
    let decoded = decode_datetime(fields, env).map_err(report)?;
    let value = match decoded.kind {
        DecodedKind::NegInfinity => return Ok(NEG_INFINITY),
        DecodedKind::PosInfinity => return Ok(POS_INFINITY),
        DecodedKind::Epoch => return Ok(-UNIX_TO_POSTGRES_EPOCH_S * USECS_PER_SEC),
        DecodedKind::Ordinary if with_zone => civil_to_utc(&decoded.civil, decoded.offset_west_s),
        DecodedKind::Ordinary => timestamp_from_civil(&decoded.civil),
    };
    value.ok_or_else(|| {
        PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, format!("timestamp out of range: \"{text}\""))
    })
}

/// Rounds microseconds to a number of decimals.
pub(crate) fn round_usecs(value: i64, decimals: i32) -> i64 {
    let scale = 10i64.pow((6 - decimals.clamp(0, 6)) as u32);
    let half = scale / 2;
    if value >= 0 {
        value.saturating_add(half) / scale * scale
    } else {
        -(value.saturating_neg().saturating_add(half) / scale * scale)
    }
}

/// Rounds to the precision of `timestamp(n)`.
///
/// # Errors
/// `22023` for an invalid type modifier.
pub(crate) fn apply_precision(value: i64, typmod: i32) -> PgResult<i64> {
    if is_infinite(value) || typmod == -1 || typmod == 6 {
        return Ok(value);
    }
    if !(0..=6).contains(&typmod) {
        return Err(PgError::new(
            code::INVALID_PARAMETER_VALUE,
            format!("timestamp({typmod}) precision must be between 0 and 6"),
        ));
    }
    Ok(round_usecs(value, typmod))
}

fn receive(bytes: &[u8], typmod: i32) -> PgResult<i64> {
    let mut reader = BinaryReader::new(bytes);
    let value = reader.i64()?;
    reader.finish()?;
    if !is_infinite(value) && !is_valid(value) {
        return Err(out_of_range_error());
    }
    apply_precision(value, typmod)
}
