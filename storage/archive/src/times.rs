//! Maps a time to a position in the log, and computes the age of a base backup. `redoubt_protocol::ClockStamp` defines
//! the terms. See README, rule 5.

use std::time::Duration;

use redoubt_page::{PageId, RecordRef};
use redoubt_protocol::{ClockStamp, LogRangeForTime, TimeLookupResult, find_time_in_log, min_elapsed_us};

use crate::catalog::ArchiveCatalog;
use crate::error::{ArchiveError, Result};
use crate::merge::unmerged_end_lsns_and_times;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::point_in_time::{PgLsn, Time};
use crate::restore::{Archive, CommitTimeFn, RestoreTarget};

/// A commit's timestamp is at most this much later than the timestamp of the log object that contains the commit,
/// unless the clock has jumped.
const MAX_COMMIT_TIME_AHEAD_OF_OBJECT: Duration = Duration::from_secs(1);
/// Limits how much downtime counts towards a base backup's age. Each period without a running writer counts for at most
/// the backup retention time divided by this.
const MAX_DOWNTIME_DIVISOR: u32 = 4;

impl Archive {
    pub(crate) fn find_log_range_at_time(&self, time: Time) -> Result<LogRangeForTime> {
        match find_time_in_log(self.log_stamps_for_time(time)?, time.0) {
            TimeLookupResult::OutOfRange => Err(self.out_of_range_error(&RestoreTarget::Time(time))),
            TimeLookupResult::Found { range, has_conflicting_stamps } => {
                if has_conflicting_stamps {
                    tracing::warn!(
                        "the writer's clock has jumped across {time}; using the point at which it showed that time, near LSN {}",
                        PgLsn(range.last_lsn_before_target)
                    );
                }
                Ok(range)
            }
            TimeLookupResult::Ambiguous(all) => {
                let place = |at: &LogRangeForTime| {
                    format!("from {} to {}", PgLsn(at.last_lsn_before_target), PgLsn(at.upper_bound))
                };
                Err(ArchiveError::Unsatisfiable(format!(
                    "{time} is ambiguous, since the writer's clock has jumped: it passed that time in the log {}; choose with --lsn",
                    all.iter().map(place).collect::<Vec<_>>().join(" and ")
                )))
            }
        }
    }

    /// Returns the timestamps of the whole archived log. The timestamps inside a merged object are read only if `time`
    /// may fall within that object.
    fn log_stamps_for_time(&self, time: Time) -> Result<Vec<ClockStamp>> {
        let (log, mut stamps): (Vec<_>, _) =
            (self.catalog.names_of_kind(ObjectKind::Log).collect(), Vec::new());
        for (at, name) in log.iter().enumerate() {
            // Format 4 merged across clock jumps, and gave the merged object the latest time.
            let may_pass = name.time >= time
                && (at == 0
                    || log[at - 1].time < time
                    || log.get(at + 1).is_some_and(|next| next.time < name.time));
            let ends = match may_pass.then(|| unmerged_end_lsns_and_times(&self.store, name)) {
                // The commit times in the records still determine the exact stopping point.
                None | Some(Err(ArchiveError::Damaged { .. })) => vec![name.end_point()],
                Some(ends) => ends?,
            };
            stamps.extend(ends.iter().map(|end| ClockStamp {
                lsn: end.lsn.min(name.upto_lsn),
                time_us: end.time.0,
                epoch: name.epoch,
            }));
        }
        // The restore window starts at its base backup, even if no earlier timestamp remains.
        if let Some(base) = self.catalog.names_of_kind(ObjectKind::BaseBackup).next()
            && let Some(first) = stamps.iter().find(|stamp| stamp.time_us != ClockStamp::JUMP_MARKER_US)
            && first.time_us >= base.time.0
        {
            stamps.insert(
                0,
                ClockStamp { lsn: base.after_lsn.min(first.lsn), time_us: base.time.0 - 1, ..*first },
            );
        }
        Ok(stamps)
    }
}

impl ArchiveCatalog {
    /// Returns the time that is known to have passed since a base backup. All jumps of the wall clock before `now` must
    /// already be marked in the archived log.
    pub(crate) fn base_backup_age(
        &self,
        base: &ArchiveObjectName,
        now: ClockStamp,
        retention: Duration,
    ) -> Duration {
        let mut log = self
            .names_of_kind(ObjectKind::Log)
            .filter(|log| log.creation_order_key() > base.creation_order_key())
            .peekable();
        // A log object is written when a base backup ends. Once that object has been merged, the manifest's timestamp
        // is used instead.
        let first = log.peek().filter(|log| log.merge_level() > 0).map(|_| base);
        let stamps = first.into_iter().chain(log).map(ArchiveObjectName::end_stamp).chain([now]);
        Duration::from_micros(min_elapsed_us(stamps, (retention / MAX_DOWNTIME_DIVISOR).as_micros() as u64))
    }
}

/// Returns the timestamp of a mini-transaction that is a time mark: a single record for page 0, which dates the later
/// changes that have no commit record. Returns `None` for any other mini-transaction.
pub(crate) fn timestamp_record_time(mtr: &[RecordRef<'_>], commit_time: CommitTimeFn) -> Option<Time> {
    let [record] = mtr else { return None };
    (record.page_id() == PageId::new(0)).then(|| commit_time(record))?.map(|(_, time)| time)
}

/// Returns the latest commit time after applying one more mini-transaction of the log object `log`. That is the later
/// of `before` and the mini-transaction's commit time `committed`, since commit times may be out of order. `before` is
/// ignored if the clock has been set back since.
pub(crate) fn updated_last_commit_time(
    before: Option<Time>,
    committed: Option<Time>,
    log: &ArchiveObjectName,
) -> Option<Time> {
    let is_taken_back = |before: &Time| {
        committed.is_some_and(|time| time <= log.time)
            && before.duration_since(log.time) > MAX_COMMIT_TIME_AHEAD_OF_OBJECT
    };
    committed.max(before.filter(|before| !is_taken_back(before)))
}
