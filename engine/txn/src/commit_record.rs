//! Telling commits among records, for who has the log and no engine.

use redoubt_buffer::kinds;
use redoubt_page::{Op, Page, PatchTarget, RecordRef};

/// When a transaction committed, in microseconds since 2000-01-01, if this record is for a status page and says that one did.
pub fn commit_time_us(record: &RecordRef<'_>) -> Option<i64> {
    match record.ops().next()? {
        Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes } => {
            bytes.try_into().ok().map(i64::from_le_bytes)
        }
        // A clone's first commit on an inherited page.
        Op::FullImage { bytes } => last_commit_time_us(&Page::from_slice(bytes).ok()?),
        _ => None,
    }
}

/// The time of the last commit on a page, if it is a status page.
pub fn last_commit_time_us(page: &Page) -> Option<i64> {
    let is_status = page.is_initialised() && page.kind() == kinds::TRANSACTION_STATUS;
    is_status.then(|| page.special().first_chunk().copied().map(i64::from_le_bytes))?
}
