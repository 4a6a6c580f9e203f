//! The `.datetime()` method of `jsonpath`: parses strings into dates and times, which then compare as dates and times.

use crate::datetime::format::{self as format, DateStyle};
use crate::format::datetime_scan::parse_datetime;
use crate::{
    CallContext, DateFormat, DateOrder, Datum, Env, Oid, datetime::date, datetime::timestamp, types,
};
use redoubt_error::{PgError, PgResult, code};
use std::cmp::Ordering;

/// The ISO 8601 date format that `.datetime()` tries when no template is given. It may be followed by a `T` or a space
/// and one of the time formats.
const DATE_FORMAT: &str = "yyyy-mm-dd";
const TIME_FORMATS: &[&str] = &[
    "HH24:MI:SS.USTZH:TZM",
    "HH24:MI:SS.USTZH",
    "HH24:MI:SSTZH:TZM",
    "HH24:MI:SSTZH",
    "HH24:MI:SS.US",
    "HH24:MI:SS",
];
const TIME_FORMATS_WITH_TZ: &[&str] = &["HH24:MI:SS.USTZ", "HH24:MI:SSTZ", "HH24:MI:SS.US", "HH24:MI:SS"];

/// A parsed date or time.
#[derive(Clone, Debug)]
pub(crate) struct DateTime {
    pub(super) value: Datum,
    /// The zone offset given in the input, in seconds east of UTC. The value is printed with this same offset.
    pub(super) offset_east_s: i32,
}

/// The error raised when a function without the `_tz` suffix would need the session's time zone.
pub(super) fn zone_required_error(from: &str, to: &str) -> PgError {
    let message = format!("cannot convert value from {from} to {to} without time zone usage");
    PgError::new(code::FEATURE_NOT_SUPPORTED, message).hint("Use *_tz() function for time zone support.")
}

impl DateTime {
    /// Parses a string with a template, or else with the ISO 8601 formats.
    pub(crate) fn parse(text: &str, template: Option<&str>, env: &dyn crate::Env) -> PgResult<DateTime> {
        let made = |(value, offset_east_s)| DateTime { value, offset_east_s };
        if let Some(template) = template {
            return parse_datetime(text, template, env).map(made);
        }
        let times = redoubt_version::Behavior::SqlJson.select_if_enabled(TIME_FORMATS_WITH_TZ, TIME_FORMATS);
        let joined = |joint: &str| {
            times.iter().map(move |time| format!("{DATE_FORMAT}{joint}{time}")).collect::<Vec<_>>()
        };
        let alone =
            std::iter::once(DATE_FORMAT.to_string()).chain(times.iter().map(|time| (*time).to_string()));
        let found = alone
            .chain(joined(" "))
            .chain(joined("\"T\""))
            .map(|template| parse_datetime(text, &template, env))
            .find(|read| read.as_ref().err().is_none_or(PgError::is_transient))
            .transpose()?;
        found.map(made).ok_or_else(|| {
            let message = format!("datetime format is not recognized: \"{text}\"");
            PgError::new(code::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION, message)
                .hint("Use a datetime template argument to specify the input data format.")
        })
    }

    /// Converts an SQL value, if it is a date or time.
    pub(crate) fn from_datum(value: &Datum) -> Option<DateTime> {
        let offset_east_s = match value {
            Datum::TimeTz(time) => -time.offset_west_s,
            Datum::Date(_) | Datum::Time(_) | Datum::Timestamp(_) | Datum::TimestampTz(_) => 0,
            _ => return None,
        };
        Some(DateTime { value: value.clone(), offset_east_s })
    }

    pub(super) fn type_oid(&self) -> Oid {
        match self.value {
            Datum::Date(_) => types::DATE,
            Datum::Time(_) => types::TIME,
            Datum::TimeTz(_) => types::TIMETZ,
            Datum::Timestamp(_) => types::TIMESTAMP,
            _ => types::TIMESTAMPTZ,
        }
    }

    /// Returns the text that the value's SQL type outputs.
    pub(crate) fn output(&self, env: &dyn Env) -> PgResult<String> {
        crate::io::output_string(&self.value, self.type_oid(), env)
    }

    /// The name that `.type()` returns.
    pub(crate) fn type_name(&self) -> &'static str {
        match self.value {
            Datum::Date(_) => "date",
            Datum::Time(_) => "time without time zone",
            Datum::TimeTz(_) => "time with time zone",
            Datum::Timestamp(_) => "timestamp without time zone",
            _ => "timestamp with time zone",
        }
    }

    /// Returns the JSON text: ISO 8601, in the zone that the input specified.
    pub(crate) fn to_text(&self) -> PgResult<String> {
        let style = DateStyle { format: DateFormat::Iso, order: DateOrder::Mdy };
        let mut out = Vec::new();
        let dated = |value: i64, out: &mut Vec<u8>| {
            let from = out.len();
            format::write_timestamp(&timestamp::to_civil(value), None, style, out);
            if let Some(blank) = out[from..].iter().position(|byte| *byte == b' ') {
                out[from + blank] = b'T';
            }
        };
        let infinity = |is_early| Ok(if is_early { "-infinity" } else { "infinity" }.to_owned());
        match &self.value {
            Datum::Date(days) if date::is_infinite(*days) => return infinity(*days < 0),
            Datum::Timestamp(value) | Datum::TimestampTz(value) if timestamp::is_infinite(*value) => {
                return infinity(*value < 0);
            }
            Datum::Date(days) => format::write_date(&date::to_civil(*days), style, &mut out),
            Datum::Timestamp(value) => dated(*value, &mut out),
            Datum::TimestampTz(value) => dated(value + i64::from(self.offset_east_s) * 1_000_000, &mut out),
            Datum::Time(value) => format::write_time(&date::time_to_civil(*value), None, &mut out),
            Datum::TimeTz(value) => format::write_time(&date::time_to_civil(value.time_us), None, &mut out),
            other => return Err(other.type_mismatch_error("date or time")),
        }
        if matches!(self.value, Datum::TimestampTz(_) | Datum::TimeTz(_)) {
            let minutes = self.offset_east_s.abs() / 60;
            let sign = if self.offset_east_s < 0 { '-' } else { '+' };
            out.extend(format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60).into_bytes());
        }
        crate::io::into_string(out)
    }

    /// Compares two values, or returns `None` if they are not comparable. Comparing a value that has a zone with one
    /// that has none uses the session's time zone, which only the `_tz` functions may do.
    ///
    /// # Errors
    /// `0A000` if the session's time zone is needed and `use_zone` is false.
    pub(crate) fn compare(
        &self,
        other: &DateTime,
        ctx: &CallContext<'_>,
        use_zone: bool,
    ) -> PgResult<Option<Ordering>> {
        use Datum::{Date, Time, TimeTz, Timestamp, TimestampTz};
        let (function, zoned) = match (&self.value, &other.value) {
            (Date(_), Date(_)) => ("date_cmp", None),
            (Date(_), Timestamp(_)) => ("date_cmp_timestamp", None),
            (Date(_), TimestampTz(_)) => ("date_cmp_timestamptz", Some(("date", "timestamptz"))),
            (Time(_), Time(_)) => ("time_cmp", None),
            (Time(_), TimeTz(_)) | (TimeTz(_), Time(_)) => ("timetz_cmp", Some(("time", "timetz"))),
            (TimeTz(_), TimeTz(_)) => ("timetz_cmp", None),
            (Timestamp(_), Date(_)) => ("timestamp_cmp_date", None),
            (Timestamp(_), Timestamp(_)) | (TimestampTz(_), TimestampTz(_)) => ("timestamp_cmp", None),
            (Timestamp(_), TimestampTz(_)) => {
                ("timestamp_cmp_timestamptz", Some(("timestamp", "timestamptz")))
            }
            (TimestampTz(_), Date(_)) => ("timestamptz_cmp_date", Some(("date", "timestamptz"))),
            (TimestampTz(_), Timestamp(_)) => {
                ("timestamptz_cmp_timestamp", Some(("timestamp", "timestamptz")))
            }
            _ => return Ok(None),
        };
        if let Some((from, to)) = zoned
            && !use_zone
        {
            return Err(zone_required_error(from, to));
        }
        let call = |name: &str, args: &[Datum]| -> PgResult<Datum> {
            let function = crate::find_builtin_by_prosrc(name)
                .ok_or_else(|| PgError::internal("a function is missing"))?;
            function(ctx, args)
        };
        let side = |value: &Datum| match value {
            Time(_) if function == "timetz_cmp" => call("time_timetz", std::slice::from_ref(value)),
            other => Ok(other.clone()),
        };
        let order = call(function, &[side(&self.value)?, side(&other.value)?])?.as_int4()?;
        Ok(Some(order.cmp(&0)))
    }
}
