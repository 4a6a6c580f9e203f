//! Times in the log: those of commits, and the marks before changes that count without a commit (`README.md`).

use redoubt_buffer::{Space, kinds, time_mark_us};
use redoubt_error::PgResult;
use redoubt_page::{Op, Page, PatchTarget, RecordRef};

use crate::manager::now_us;

/// Changes that may come with every statement share a mark for so long.
const SHARED_MARK_US: u64 = 100_000;

/// To be called before a change that counts without a commit, so that a restore to an earlier time stops short of it.
///
/// # Errors
/// What the volume says.
pub fn mark_time(space: &Space) -> PgResult<()> {
    space.mark_time(now_us())
}

/// As [`mark_time`], unless the last mark is recent. For frequent changes that do no harm if a restore has them early.
///
/// # Errors
/// What the volume says.
pub fn mark_time_coarsely(space: &Space) -> PgResult<()> {
    let time_us = now_us();
    if time_us.abs_diff(space.last_time_mark_us()) < SHARED_MARK_US {
        Ok(())
    } else {
        space.mark_time(time_us)
    }
}

/// When a transaction committed, in microseconds since 2000-01-01, if this record is for a status page and says that one did.
/// For the control page, the time that the record marks.
pub fn commit_time_us(record: &RecordRef<'_>) -> Option<i64> {
    if let Some(time_us) = time_mark_us(record) {
        return Some(time_us);
    }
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
