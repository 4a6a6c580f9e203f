//! Input and output of `date`, `time` and `timetz`.

use crate::args::{DateArg, FromDatum, TimeArg};
use crate::datetime::calendar::{
    CivilTime, DATE_END_JULIAN, POSTGRES_EPOCH_JDATE, UNIX_EPOCH_JDATE, USECS_PER_DAY, is_valid_julian,
};
use crate::datetime::decode::{DecodedDateTime, DecodedKind, decode_datetime, decode_time};
use crate::datetime::format::{self as format, DateStyle};
use crate::datetime::scan::{DateTimeError, split_fields};
use crate::datetime::timestamp::round_usecs;
use crate::io::TypeIo;
use crate::io::binary::BinaryReader;
use crate::{Datum, Env, TimeTz};
use redoubt_error::{PgError, PgResult, code};

/// The `date` value `-infinity`.
pub(crate) const NEG_INFINITY: i32 = i32::MIN;
pub(crate) const POS_INFINITY: i32 = i32::MAX;

/// The maximum total size in bytes of the fields that a date or time input is split into.
const MAX_INPUT_BYTES: usize = 129;

/// The exclusive limit of a time zone offset in seconds: 16 hours.
const ZONE_OFFSET_LIMIT_S: i32 = 16 * 3600;

/// I/O functions of `date`.
pub(crate) static DATE_IO: TypeIo = TypeIo {
    input: |text, _, env| parse(text, env).map(Datum::Date),
    output: |datum, env, out| {
        match DateArg::from_datum(datum)?.0 {
            NEG_INFINITY => out.extend_from_slice(b"-infinity"),
            POS_INFINITY => out.extend_from_slice(b"infinity"),
            days => {
                let settings = env.settings();
                let style = DateStyle { format: settings.date_format, order: settings.date_order };
                format::write_date(&to_civil(days), style, out);
            }
        }
        Ok(())
    },
    recv: |bytes, _, _| {
        let mut reader = BinaryReader::new(bytes);
        let days = reader.i32()?;
        reader.finish()?;
        if !is_infinite(days) && !is_valid_date(days) {
            return Err(out_of_range_error());
        }
        Ok(Datum::Date(days))
    },
    send: |datum, _, out| {
        out.extend_from_slice(&DateArg::from_datum(datum)?.0.to_be_bytes());
        Ok(())
    },
};

/// I/O functions of `time`.
pub(crate) static TIME_IO: TypeIo = TypeIo {
    input: |text, typmod, env| {
        let decoded = decode_time_text(text, "time", env)?;
        Ok(Datum::Time(apply_precision(decoded.civil.time_us(), typmod)))
    },
    output: |datum, _, out| {
        format::write_time(&time_to_civil(TimeArg::from_datum(datum)?.0), None, out);
        Ok(())
    },
    recv: |bytes, typmod, _| {
        let mut reader = BinaryReader::new(bytes);
        let time_us = reader.i64()?;
        reader.finish()?;
        check_time(time_us)?;
        Ok(Datum::Time(apply_precision(time_us, typmod)))
    },
    send: |datum, _, out| {
        out.extend_from_slice(&TimeArg::from_datum(datum)?.0.to_be_bytes());
        Ok(())
    },
};

/// I/O functions of `timetz`.
pub(crate) static TIMETZ_IO: TypeIo = TypeIo {
    input: |text, typmod, env| {
        let decoded = decode_time_text(text, "time with time zone", env)?;
        let time_us = apply_precision(decoded.civil.time_us(), typmod);
        Ok(Datum::TimeTz(TimeTz { time_us, offset_west_s: decoded.offset_west_s }))
    },
    output: |datum, _, out| {
        let value = TimeTz::from_datum(datum)?;
        format::write_time(&time_to_civil(value.time_us), Some(value.offset_west_s), out);
        Ok(())
    },
    recv: |bytes, typmod, _| {
        let mut reader = BinaryReader::new(bytes);
        let (time_us, offset_west_s) = (reader.i64()?, reader.i32()?);
        reader.finish()?;
        check_time(time_us)?;
        if offset_west_s <= -ZONE_OFFSET_LIMIT_S || offset_west_s >= ZONE_OFFSET_LIMIT_S {
            return Err(PgError::new(
                code::INVALID_TIME_ZONE_DISPLACEMENT_VALUE,
                "time zone displacement out of range",
            ));
        }
        Ok(Datum::TimeTz(TimeTz { time_us: apply_precision(time_us, typmod), offset_west_s }))
    },
    send: |datum, _, out| {
        let value = TimeTz::from_datum(datum)?;
        out.extend_from_slice(&value.time_us.to_be_bytes());
        out.extend_from_slice(&value.offset_west_s.to_be_bytes());
        Ok(())
    },
};

/// The `22008` error for a date out of range.
#[cold]
pub(crate) fn out_of_range_error() -> PgError {
    PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, "date out of range")
}

fn check_time(time_us: i64) -> PgResult<()> {
    if (0..=USECS_PER_DAY).contains(&time_us) {
        return Ok(());
    }
    Err(PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, "time out of range"))
}

/// Whether a date is `infinity` or `-infinity`.
pub(crate) fn is_infinite(days: i32) -> bool {
    days == NEG_INFINITY || days == POS_INFINITY
}

/// Whether `days` is a finite date within the supported range.
pub(crate) fn is_valid_date(days: i32) -> bool {
    (-POSTGRES_EPOCH_JDATE..DATE_END_JULIAN - POSTGRES_EPOCH_JDATE).contains(&days)
}

/// Breaks a finite date into fields.
pub(crate) fn to_civil(days: i32) -> CivilTime {
    let mut civil = CivilTime::default();
    civil.set_date(days.wrapping_add(POSTGRES_EPOCH_JDATE));
    civil
}

/// The date of year, month and day; `None` when it is out of range.
pub(crate) fn from_civil(civil: &CivilTime) -> Option<i32> {
    if !is_valid_julian(civil.year, civil.month) {
        return None;
    }
    let days = civil.julian_day().wrapping_sub(POSTGRES_EPOCH_JDATE);
    is_valid_date(days).then_some(days)
}

/// Breaks a time of day into fields.
pub(crate) fn time_to_civil(time_us: i64) -> CivilTime {
    let mut civil = CivilTime::default();
    civil.set_time(time_us);
    civil
}

fn parse(text: &str, env: &dyn Env) -> PgResult<i32> {
    if let Some(civil) = super::iso::parse_date(text.as_bytes()) {
        return Ok(civil.julian_day() - POSTGRES_EPOCH_JDATE);
    }
    let report = |refusal: DateTimeError| refusal.into_pg_error(text, "date");
    let fields = split_fields(text, MAX_INPUT_BYTES).map_err(report)?;
    let decoded = decode_datetime(fields, env).map_err(report)?;
    match decoded.kind {
        DecodedKind::NegInfinity => return Ok(NEG_INFINITY),
        DecodedKind::PosInfinity => return Ok(POS_INFINITY),
        DecodedKind::Epoch => return Ok(UNIX_EPOCH_JDATE - POSTGRES_EPOCH_JDATE),
        DecodedKind::Ordinary => {}
    }
    from_civil(&decoded.civil).ok_or_else(|| {
        PgError::new(code::DATETIME_VALUE_OUT_OF_RANGE, format!("date out of range: \"{text}\""))
    })
}

fn decode_time_text(text: &str, type_name: &str, env: &dyn Env) -> PgResult<DecodedDateTime> {
    let report = |refusal: DateTimeError| refusal.into_pg_error(text, type_name);
    let fields = split_fields(text, MAX_INPUT_BYTES).map_err(report)?;
    decode_time(fields, env).map_err(report)
}

/// Rounds a time in microseconds to the precision of `time(n)`.
pub(crate) fn apply_precision(time_us: i64, typmod: i32) -> i64 {
    if (0..=6).contains(&typmod) { round_usecs(time_us, typmod) } else { time_us }
}
