//! What a session has written lately, and whether that makes it heavy.

/// A session asks for admission when it has appended so much.
pub const PORTION_BYTES: u32 = 64 << 10;
/// Times are kept in milliseconds, in so many bits. When they wrap, one light portion may count as heavy.
const TIME_MASK: u32 = u32::MAX >> 1;

/// What a session has appended since its last admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Portion {
    /// Its size.
    pub bytes: u32,
    elapsed_ms: u32,
    /// The same transaction has written the portion before.
    pub(super) is_in_large_transaction: bool,
}

impl Portion {
    pub(super) fn is_heavy(self, light_bytes_per_ms: u32) -> bool {
        self.is_in_large_transaction || self.elapsed_ms < self.bytes / light_bytes_per_ms
    }
}

/// One session's account with the throttle. It fits a `u64`, so that it can follow the session from thread to thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecentWrites {
    unpaid_bytes: u32,
    /// The time of the last admission, shifted left by one. The low bit is set if it was within the running transaction.
    admitted: u32,
}

impl RecentWrites {
    /// The account of a session that has written nothing.
    pub const NONE: Self = Self { unpaid_bytes: 0, admitted: 0 };

    /// Counts a mini-transaction.
    #[inline]
    #[must_use]
    pub fn appended(self, bytes: u32) -> Self {
        Self { unpaid_bytes: self.unpaid_bytes.saturating_add(bytes), ..self }
    }

    /// The bytes that were appended since the last admission.
    #[inline]
    pub fn unpaid_bytes(self) -> u32 {
        self.unpaid_bytes
    }

    /// Whether the session has to ask for admission in the middle of a transaction.
    #[inline]
    pub fn is_due(self) -> bool {
        self.unpaid_bytes >= PORTION_BYTES
    }

    /// Whether the session has to ask between two transactions. It asks early there, where it holds no locks. So a
    /// transaction of less than half a portion never waits.
    #[inline]
    pub fn is_due_between_transactions(self) -> bool {
        self.unpaid_bytes >= PORTION_BYTES / 2
    }

    /// What the session asks to be admitted with.
    pub fn portion(self, now_us: u64) -> Portion {
        let elapsed_ms = ((now_us / 1000) as u32).wrapping_sub(self.admitted >> 1) & TIME_MASK;
        Portion { bytes: self.unpaid_bytes, elapsed_ms, is_in_large_transaction: self.admitted & 1 == 1 }
    }

    /// The account after an admission.
    pub fn admitted(now_us: u64) -> Self {
        Self { unpaid_bytes: 0, admitted: ((now_us / 1000) as u32) << 1 | 1 }
    }

    /// The account after the end of a transaction. What is still due then is forgiven, or the next transaction would wait
    /// for it while it holds locks.
    #[inline]
    #[must_use]
    pub fn transaction_ended(self) -> Self {
        let unpaid_bytes = if self.is_due_between_transactions() { 0 } else { self.unpaid_bytes };
        Self { unpaid_bytes, admitted: self.admitted & !1 }
    }

    /// For [`RecentWrites::from_bits`].
    #[inline]
    pub fn to_bits(self) -> u64 {
        u64::from(self.admitted) << 32 | u64::from(self.unpaid_bytes)
    }

    /// Zero is [`RecentWrites::NONE`].
    #[inline]
    pub fn from_bits(bits: u64) -> Self {
        Self { unpaid_bytes: bits as u32, admitted: (bits >> 32) as u32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_heavy_when_it_writes_fast_or_in_a_large_transaction() {
        let wrap_us = (u64::from(TIME_MASK) + 1) * 1000;
        for (admitted_us, has_committed, after_ms, is_heavy) in [
            (5_000_000, true, 10, true),
            (5_000_000, true, 63, true),
            (5_000_000, true, 64, false),
            (5_000_000, false, 60_000, true),
            (wrap_us - 5_000, true, 10, true),
            (wrap_us - 5_000, true, 100, false),
        ] {
            let writes = RecentWrites::admitted(admitted_us);
            let writes = if has_committed { writes.transaction_ended() } else { writes };
            let writes = RecentWrites::from_bits(writes.appended(PORTION_BYTES).to_bits());
            let portion = writes.portion(admitted_us + after_ms * 1000);
            assert_eq!(portion.is_heavy(1 << 10), is_heavy, "{admitted_us} + {after_ms}");
        }
    }
}
