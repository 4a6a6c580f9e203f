//! Tracks a session's recent writes, and whether they count as bulk writes.

/// The number of bytes that a session may append between two requests for admission by the write throttle.
pub const BYTES_PER_ADMISSION: u32 = 64 << 10;
/// The mask for the time at which the throttle last let a session write, which is kept as 31 bits of milliseconds. When
/// that time wraps around, a slow session may be mistaken for a bulk writer once.
const TIME_MS_MASK: u32 = u32::MAX >> 1;

/// A summary of the log records that a session has appended since the write throttle last allowed it to proceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WritesSinceAdmission {
    /// The number of log bytes that the session has appended since the write throttle last let it proceed.
    pub bytes: u32,
    elapsed_ms: u32,
    /// Whether the session's previous permission from the write throttle was granted within the same transaction.
    pub(super) is_in_large_transaction: bool,
}

impl WritesSinceAdmission {
    pub(super) fn is_bulk_write(self, light_bytes_per_ms: u32) -> bool {
        self.is_in_large_transaction || self.elapsed_ms < self.bytes / light_bytes_per_ms
    }
}

/// One session's write counters for the throttle. They fit in a `u64`, so that they can move with the session between
/// threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecentWrites {
    unadmitted_bytes: u32,
    /// The time at which the write throttle last let the session proceed, shifted left by one bit. The low bit is set
    /// if that was within the current transaction.
    last_admission_time_and_flag: u32,
}

impl RecentWrites {
    /// The counters of a session that has written nothing.
    pub const NONE: Self = Self { unadmitted_bytes: 0, last_admission_time_and_flag: 0 };

    /// Returns the counters after appending a mini-transaction of `bytes` bytes.
    #[inline]
    #[must_use]
    pub fn with_appended_bytes(self, bytes: u32) -> Self {
        Self { unadmitted_bytes: self.unadmitted_bytes.saturating_add(bytes), ..self }
    }

    /// The number of bytes that the session has appended since the throttle last admitted it.
    #[inline]
    pub fn unadmitted_bytes(self) -> u32 {
        self.unadmitted_bytes
    }

    /// Whether the session must request admission from the write throttle now, even in the middle of a transaction.
    #[inline]
    pub fn needs_throttle_admission(self) -> bool {
        self.unadmitted_bytes >= BYTES_PER_ADMISSION
    }

    /// Whether the session must ask the write throttle for permission before its next transaction. The threshold is
    /// half of [`BYTES_PER_ADMISSION`], because a session that holds no locks is cheap to delay. A transaction smaller
    /// than that half thus never waits midway.
    #[inline]
    pub fn needs_admission_between_transactions(self) -> bool {
        self.unadmitted_bytes >= BYTES_PER_ADMISSION / 2
    }

    /// Summarizes what the session has written since the write throttle last let it continue.
    pub fn writes_since_last_admission(self, now_us: u64) -> WritesSinceAdmission {
        let elapsed_ms =
            ((now_us / 1000) as u32).wrapping_sub(self.last_admission_time_and_flag >> 1) & TIME_MS_MASK;
        WritesSinceAdmission {
            bytes: self.unadmitted_bytes,
            elapsed_ms,
            is_in_large_transaction: self.last_admission_time_and_flag & 1 == 1,
        }
    }

    /// Returns a session's counters right after the throttle has admitted it.
    pub fn after_admission(now_us: u64) -> Self {
        Self { unadmitted_bytes: 0, last_admission_time_and_flag: ((now_us / 1000) as u32) << 1 | 1 }
    }

    /// Returns the session's write counters after a transaction ends. If it has written enough to have to consult the
    /// throttle, the byte count is reset. Otherwise the next transaction would be throttled for those bytes while it
    /// holds locks.
    #[inline]
    #[must_use]
    pub fn after_transaction(self) -> Self {
        let unadmitted_bytes =
            if self.needs_admission_between_transactions() { 0 } else { self.unadmitted_bytes };
        Self { unadmitted_bytes, last_admission_time_and_flag: self.last_admission_time_and_flag & !1 }
    }

    /// Packs the counters for [`RecentWrites::from_bits`].
    #[inline]
    pub fn to_bits(self) -> u64 {
        u64::from(self.last_admission_time_and_flag) << 32 | u64::from(self.unadmitted_bytes)
    }

    /// Unpacks the counters. Zero gives [`RecentWrites::NONE`].
    #[inline]
    pub fn from_bits(bits: u64) -> Self {
        Self { unadmitted_bytes: bits as u32, last_admission_time_and_flag: (bits >> 32) as u32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_writes_and_large_transactions_count_as_bulk_writes() {
        let wrap_us = (u64::from(TIME_MS_MASK) + 1) * 1000;
        for (admitted_us, has_committed, after_ms, is_heavy) in [
            (5_000_000, true, 10, true),
            (5_000_000, true, 63, true),
            (5_000_000, true, 64, false),
            (5_000_000, false, 60_000, true),
            (wrap_us - 5_000, true, 10, true),
            (wrap_us - 5_000, true, 100, false),
        ] {
            let writes = RecentWrites::after_admission(admitted_us);
            let writes = if has_committed { writes.after_transaction() } else { writes };
            let writes = RecentWrites::from_bits(writes.with_appended_bytes(BYTES_PER_ADMISSION).to_bits());
            let portion = writes.writes_since_last_admission(admitted_us + after_ms * 1000);
            assert_eq!(portion.is_bulk_write(1 << 10), is_heavy, "{admitted_us} + {after_ms}");
        }
    }
}
