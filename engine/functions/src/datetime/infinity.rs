//! Infinite intervals, represented by all fields at their maximum or all at their minimum.
//!
//! These are the greatest and least intervals anyway, so comparison, hashing and index keys need no special case for
//! them.

use super::interval::out_of_range_error;
use super::timestamp::{self, NEG_INFINITY, POS_INFINITY};
use crate::Interval;
use redoubt_error::PgResult;
use redoubt_version::Behavior;

impl Interval {
    pub(crate) const INFINITY: Interval = Interval { months: i32::MAX, days: i32::MAX, usecs: i64::MAX };
    pub(crate) const NEG_INFINITY: Interval = Interval { months: i32::MIN, days: i32::MIN, usecs: i64::MIN };

    /// Returns the infinity with the given sign. A sign of zero, which results from adding opposite infinities, is an
    /// out-of-range error.
    pub(crate) fn infinity(sign: i32) -> PgResult<Interval> {
        match sign {
            ..0 => Ok(Self::NEG_INFINITY),
            0 => Err(out_of_range_error()),
            1.. => Ok(Self::INFINITY),
        }
    }

    /// Returns 1 for `infinity`, -1 for `-infinity`, and 0 for a finite interval.
    #[inline]
    pub(crate) fn infinite_sign(self) -> i32 {
        match (self.months, self.days, self.usecs) {
            (i32::MAX, i32::MAX, i64::MAX) | (i32::MIN, i32::MIN, i64::MIN)
                if Behavior::InfiniteIntervals.is_enabled() =>
            {
                self.months.signum()
            }
            _ => 0,
        }
    }

    #[inline]
    pub(crate) fn is_infinite(self) -> bool {
        self.infinite_sign() != 0
    }

    /// Checks a result computed from finite operands, and fails if it happens to equal the representation of an
    /// infinity.
    pub(crate) fn check_finite(self) -> PgResult<Interval> {
        if self.is_infinite() { Err(out_of_range_error()) } else { Ok(self) }
    }
}

/// Returns 1 for the timestamp `infinity`, -1 for `-infinity`, and 0 for a finite timestamp.
pub(crate) fn timestamp_infinite_sign(value: i64) -> i32 {
    i32::from(value == POS_INFINITY) - i32::from(value == NEG_INFINITY)
}

/// Returns the sum of a timestamp and an interval, when at least one of the two is infinite.
pub(crate) fn add_with_infinite_operand(value: i64, span: Interval) -> PgResult<i64> {
    match timestamp_infinite_sign(value) + span.infinite_sign() {
        ..0 => Ok(NEG_INFINITY),
        0 => Err(timestamp::out_of_range_error()),
        1.. => Ok(POS_INFINITY),
    }
}

/// Returns the difference of two timestamps of which at least one is infinite, or `None` if the emulated PostgreSQL
/// version has no infinite intervals.
pub(crate) fn infinite_difference(a: i64, b: i64) -> PgResult<Option<Interval>> {
    Behavior::InfiniteIntervals
        .is_enabled()
        .then(|| Interval::infinity(timestamp_infinite_sign(a) - timestamp_infinite_sign(b)))
        .transpose()
}
