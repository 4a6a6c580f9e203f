//! Infinite intervals: the two values whose fields are all at one end of their range.
//!
//! They are the least and the greatest interval anyway, so order, hashes and index keys need not know them.

use super::interval::out_of_range;
use super::timestamp::{self, EARLY, LATE};
use crate::Interval;
use redoubt_error::PgResult;
use redoubt_version::Behavior;

impl Interval {
    pub(crate) const INFINITY: Interval = Interval { months: i32::MAX, days: i32::MAX, usecs: i64::MAX };
    pub(crate) const NEG_INFINITY: Interval = Interval { months: i32::MIN, days: i32::MIN, usecs: i64::MIN };

    /// The infinity of a sign. Zero, which is what opposite infinities add up to, is out of range.
    pub(crate) fn infinity(sign: i32) -> PgResult<Interval> {
        match sign {
            ..0 => Ok(Self::NEG_INFINITY),
            0 => Err(out_of_range()),
            1.. => Ok(Self::INFINITY),
        }
    }

    /// 1 for `infinity`, -1 for `-infinity`, else 0.
    #[inline]
    pub(crate) fn infinite_sign(self) -> i32 {
        match (self.months, self.days, self.usecs) {
            (i32::MAX, i32::MAX, i64::MAX) | (i32::MIN, i32::MIN, i64::MIN)
                if Behavior::InfiniteIntervals.is_on() =>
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

    /// A result of finite operands, which must not be taken for an infinity.
    pub(crate) fn finite(self) -> PgResult<Interval> {
        if self.is_infinite() { Err(out_of_range()) } else { Ok(self) }
    }
}

/// As [`Interval::infinite_sign`], for a timestamp.
pub(crate) fn timestamp_sign(value: i64) -> i32 {
    i32::from(value == LATE) - i32::from(value == EARLY)
}

/// The sum of a timestamp and an interval of which at least one is infinite.
pub(crate) fn infinite_sum(value: i64, span: Interval) -> PgResult<i64> {
    match timestamp_sign(value) + span.infinite_sign() {
        ..0 => Ok(EARLY),
        0 => Err(timestamp::out_of_range()),
        1.. => Ok(LATE),
    }
}

/// The difference of two timestamps of which at least one is infinite; `None` where intervals are always finite.
pub(crate) fn infinite_difference(a: i64, b: i64) -> PgResult<Option<Interval>> {
    Behavior::InfiniteIntervals
        .is_on()
        .then(|| Interval::infinity(timestamp_sign(a) - timestamp_sign(b)))
        .transpose()
}
