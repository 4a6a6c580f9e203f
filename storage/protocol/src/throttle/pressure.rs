//! How much a lagging reader, archive or node slows down writers.

use core::num::NonZeroU64;
use core::ops::Range;

use super::{BULK_THRESHOLD_BYTES_PER_MS, ThrottleCause};
use crate::held_log::MAX_HELD_LOG_PERMILLE;

const MAX_PERMILLE: u64 = 1000;
/// The range of a node's log usage over which writers are increasingly slowed down. Usage is in thousandths: 0 at the
/// log size that triggers coalescing into page images, and 1000 when the log is full.
const LOG_USAGE_PERMILLE_RANGE: Range<u64> = 750..950;
const LOG_PRESSURE_MIN_BYTES_PER_S: NonZeroU64 = NonZeroU64::new(1 << 20).expect("not zero");
/// The range of a reader's lag over which writers are increasingly slowed down. The range is lowered if the reader
/// would otherwise be evicted for its lag first.
const READER_LAG_BYTES_RANGE: Range<u64> = (4 << 20)..(36 << 20);
/// The range of the share of a node's log that a reader holds, in thousandths, over which writers are increasingly
/// slowed down.
const READER_HELD_LOG_PERMILLE_RANGE: Range<u64> = 125..MAX_HELD_LOG_PERMILLE as u64 / 4 * 3;
const READER_PRESSURE_MIN_BYTES_PER_S: NonZeroU64 = NonZeroU64::new(4 << 20).expect("not zero");

/// A limit on the write rate, caused by a lagging reader, archive or node.
///
/// It has no effect up to a threshold lag. Beyond that, the rate falls with the square of the further lag, down to a
/// minimum. Writers thus settle at the rate of the slow component, and are never stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pressure {
    /// The component that is lagging.
    pub cause: ThrottleCause,
    severity_permille: u64,
    min_bytes_per_s: NonZeroU64,
}

impl Pressure {
    fn new(cause: ThrottleCause, lag: u64, range: Range<u64>, min_bytes_per_s: NonZeroU64) -> Option<Self> {
        let above = lag.min(range.end).checked_sub(range.start)?;
        let severity_permille = (above * MAX_PERMILLE).checked_div(range.end - range.start)?;
        (severity_permille > 0).then_some(Self { cause, severity_permille, min_bytes_per_s })
    }

    /// The write rate limit caused by a node that has reported this log usage, if any.
    pub fn from_log_usage(fill_permille: u16) -> Option<Self> {
        Self::new(
            ThrottleCause::Coalescing,
            fill_permille.into(),
            LOG_USAGE_PERMILLE_RANGE,
            LOG_PRESSURE_MIN_BYTES_PER_S,
        )
    }

    /// The write rate limit caused by a lagging reader, if any. The reader is evicted when it is `max_lag_bytes`
    /// behind.
    pub fn from_reader_lag(lag_bytes: u64, max_lag_bytes: u64) -> Option<Self> {
        let end = READER_LAG_BYTES_RANGE.end.min(max_lag_bytes / 2);
        let range = READER_LAG_BYTES_RANGE.start.min(end / 2)..end;
        Self::new(ThrottleCause::Reader, lag_bytes, range, READER_PRESSURE_MIN_BYTES_PER_S)
    }

    /// The write rate limit caused by a reader that holds this share of a node's log, if any.
    pub fn from_held_log(permille: u16) -> Option<Self> {
        let range = READER_HELD_LOG_PERMILLE_RANGE;
        Self::new(ThrottleCause::Reader, permille.into(), range, READER_PRESSURE_MIN_BYTES_PER_S)
    }

    /// The write rate limit caused by a lagging archive, if any. It starts when half of the archiver's buffers are in
    /// use, and is strictest at three quarters.
    pub fn from_archive_lag(lag_bytes: u64, buffer_bytes: u64, min_bytes_per_s: NonZeroU64) -> Option<Self> {
        Self::new(
            ThrottleCause::ArchiveLag,
            lag_bytes,
            buffer_bytes / 2..buffer_bytes / 4 * 3,
            min_bytes_per_s,
        )
    }

    /// Returns the one of these write rate limits that allows the lowest rate.
    pub fn most_restrictive(all: impl IntoIterator<Item = Self>) -> Option<Self> {
        all.into_iter().max_by_key(|pressure| pressure.write_time_us(1 << 20))
    }

    /// How long it takes to write `bytes` at the allowed rate.
    pub(super) fn write_time_us(self, bytes: u32) -> u64 {
        // The two per-mille factors convert seconds to microseconds.
        u64::from(bytes) * self.severity_permille * self.severity_permille / self.min_bytes_per_s
    }

    /// The write rate above which a session counts as writing in bulk. As a node's log fills, the threshold falls to a
    /// sixteenth of its normal value, because many slower sessions can fill the log too.
    pub(super) fn bulk_threshold_bytes_per_ms(self) -> u32 {
        match self.cause {
            ThrottleCause::Coalescing => {
                BULK_THRESHOLD_BYTES_PER_MS >> (4 * self.severity_permille / MAX_PERMILLE)
            }
            _ => BULK_THRESHOLD_BYTES_PER_MS,
        }
    }

    /// Whether all sessions are slowed down, and not only those that write in bulk. That only happens when the archive
    /// lags so far that it is about to lose records.
    pub(super) fn slows_all_sessions(self) -> bool {
        self.cause == ThrottleCause::ArchiveLag && self.severity_permille == MAX_PERMILLE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_write_rate_falls_gradually_to_its_minimum_as_archive_lag_grows() {
        let rate = NonZeroU64::new(4 << 20).expect("not zero");
        let time_us = |lag_mb: u64| {
            Pressure::from_archive_lag(lag_mb << 20, 64 << 20, rate).map(|p| p.write_time_us(4 << 20))
        };
        assert_eq!([0, 32].map(time_us), [None, None]);
        assert_eq!([36, 40, 48, 640].map(time_us), [62_500, 250_000, 1_000_000, 1_000_000].map(Some));
        assert_eq!(Pressure::from_archive_lag(1 << 20, 0, rate), None);
    }
}
