//! Telling commits among records, for who has the log and no engine.

use redoubt_buffer::kinds;
use redoubt_page::{Op, Page, PatchTarget, RecordRef};

/// When a transaction committed, in microseconds since 2000-01-01, if this record for this page says that one did.
pub fn commit_time_us(page: &Page, record: &RecordRef<'_>) -> Option<i64> {
    match record.ops().next()? {
        Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes }
            if page.kind() == kinds::TRANSACTION_STATUS =>
        {
            bytes.try_into().ok().map(i64::from_le_bytes)
        }
        _ => None,
    }
}
