//! Timestamps and LSNs, formatted and parsed as in PostgreSQL.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use chrono::{DateTime, Utc};
use redoubt_page::Lsn;
use redoubt_protocol::ClockStamp;

/// A timestamp from the writer's clock, in microseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub i64);

impl Time {
    /// The special timestamp of a log object that marks a clock jump.
    pub(crate) const CLOCK_JUMP_MARKER: Self = Self(ClockStamp::JUMP_MARKER_US);

    /// Returns the current wall-clock time.
    pub fn now() -> Self {
        Self(Utc::now().timestamp_micros())
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    pub fn duration_since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0).try_into().unwrap_or(0))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match DateTime::from_timestamp_micros(self.0) {
            Some(time) => time.format("%F %T%.6f+00").fmt(f),
            None => f.write_str("infinity"),
        }
    }
}

impl FromStr for Time {
    type Err = &'static str;

    /// Parses a timestamp. Rejects one without a UTC offset, because guessing the wrong time zone would restore the
    /// wrong data.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().replace("UTC", "Z").replace('T', " ");
        let read = |format| DateTime::parse_from_str(&text, format).ok();
        let time = ["%F %T%.f %#z", "%F %R %#z"].into_iter().find_map(read);
        time.map(|time| Self(time.timestamp_micros()))
            .ok_or("expected a time with its offset from UTC, such as \"2026-05-17 14:30:00+02\"")
    }
}

/// An LSN that is formatted like `pg_lsn`. It can also be parsed from the plain number that `ctl status` shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PgLsn(pub Lsn);

impl fmt::Display for PgLsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0.get() >> 32, self.0.get() as u32)
    }
}

impl FromStr for PgLsn {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
        let number = match text.split_once('/') {
            Some((high, low)) => half(high).zip(half(low)).map(|(high, low)| high << 32 | low),
            None => text.parse().ok(),
        };
        number.map(|number| Self(Lsn::new(number))).ok_or("expected an LSN, such as \"0/98A6F1\"")
    }
}

/// A consistency point, and a time at which it was the durable end of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PointInTime {
    /// The LSN of the consistency point.
    pub lsn: Lsn,
    /// A time at which `lsn` was the durable end of the log.
    pub time: Time,
}

impl fmt::Display for PointInTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (LSN {})", self.time, PgLsn(self.lsn))
    }
}
