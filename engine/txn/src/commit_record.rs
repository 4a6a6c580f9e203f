//! Timestamps in the log: commit times, and the time marks that precede non-transactional changes (`README.md`).

use redoubt_buffer::{Space, kinds, timestamp_record_time_us};
use redoubt_error::PgResult;
use redoubt_page::{Op, Page, PatchTarget, RecordRef};

use crate::manager::now_us;

/// The minimum interval between the time marks (log records of the current time) that
/// [`log_timestamp_record_unless_recent`] writes.
const COARSE_TIMESTAMP_RECORD_INTERVAL_US: u64 = 100_000;

/// Logs a time mark, which is a record of the current time. Call this before a non-transactional change, so that a
/// restore to an earlier time stops before the change.
///
/// # Errors
/// Returns any error from the volume.
pub fn log_current_timestamp_record(space: &Space) -> PgResult<()> {
    space.log_timestamp_record(now_us())
}

/// Like [`log_current_timestamp_record`], but does nothing if the last time mark is recent. Use this for frequent
/// changes where it is harmless if a point-in-time restore includes one from slightly after its target time.
///
/// # Errors
/// Returns any error from the volume.
pub fn log_timestamp_record_unless_recent(space: &Space) -> PgResult<()> {
    let time_us = now_us();
    if time_us.abs_diff(space.last_logged_timestamp_us()) < COARSE_TIMESTAMP_RECORD_INTERVAL_US {
        Ok(())
    } else {
        space.log_timestamp_record(time_us)
    }
}

/// Returns the time that a log record carries, in microseconds since 2000-01-01. The record is either a commit on a
/// transaction status page, or a time mark (which dates changes made without a commit) on the control page.
pub fn commit_time_us(record: &RecordRef<'_>) -> Option<i64> {
    if let Some(time_us) = timestamp_record_time_us(record) {
        return Some(time_us);
    }
    match record.ops().next()? {
        Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes } => {
            bytes.try_into().ok().map(i64::from_le_bytes)
        }
        // A clone's first commit on an inherited page is logged as a full page image.
        Op::FullImage { bytes } => last_commit_time_us(&Page::from_slice(bytes).ok()?),
        _ => None,
    }
}

/// Returns the time of the last commit recorded on a page, if it is a transaction status page.
pub fn last_commit_time_us(page: &Page) -> Option<i64> {
    let is_status = page.is_initialised() && page.kind() == kinds::TRANSACTION_STATUS;
    is_status.then(|| page.special().first_chunk().copied().map(i64::from_le_bytes))?
}
