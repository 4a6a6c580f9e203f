//! The history of truncated LSN ranges.
//!
//! A recovery truncates every LSN above its VDL that any earlier writer could have allocated. The list of all ranges is
//! **one value per volume epoch**. It is written as a whole under its epoch, and replaces the previous list. It is
//! never merged from several segments, because a recovery that failed halfway would then truncate live records. Old
//! ranges are never dropped, because a segment that missed two recoveries would then revive truncated records.

use alloc::vec::Vec;
use redoubt_page::{Lsn, VolumeEpoch};

/// The maximum number of ranges in a truncation history, as a limit for decoding. A recovery adds no range if nothing
/// was written since the previous recovery.
pub const MAX_TRUNCATED_RANGES: usize = 1 << 20;

/// A range of LSNs, `(start_lsn, end_lsn]`, that a recovery truncated, so that they never became part of the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TruncatedRange {
    /// The exclusive start of the range: the VDL that the recovery found.
    pub start_lsn: Lsn,
    /// The inclusive end of the range: the highest LSN that any earlier writer could have allocated.
    pub end_lsn: Lsn,
    /// The volume epoch of the recovery that truncated the range.
    pub epoch: VolumeEpoch,
}

/// All truncated LSN ranges of a volume, as of one volume epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TruncationHistory {
    epoch: VolumeEpoch,
    ranges: Vec<TruncatedRange>,
}

/// Why a list of ranges is not a valid history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HistoryError {
    /// A range ends at or before its start.
    #[error("a truncated LSN range is empty")]
    EmptyRange,
    /// The ranges are not in ascending order with untruncated LSNs between them.
    #[error("truncated LSN ranges are out of order")]
    OutOfOrder,
    /// A range's epoch is above the history's own, or the epochs do not increase along the list.
    #[error("the epochs of truncated LSN ranges are out of order")]
    EpochOutOfOrder,
    /// A new range starts from an LSN that is itself truncated.
    #[error("a truncated LSN range starts inside an earlier one")]
    StartsInTruncatedRange,
    /// A new truncated range ends below an existing one, or its epoch is not above the history's epoch.
    #[error("a truncated LSN range does not extend the history")]
    NotAnExtension,
    /// There are more than `MAX_TRUNCATED_RANGES` ranges.
    #[error("the history lists too many truncated LSN ranges")]
    TooManyRanges,
}

impl TruncationHistory {
    /// The history of a volume that has never been recovered.
    pub const fn new(epoch: VolumeEpoch) -> TruncationHistory {
        TruncationHistory { epoch, ranges: Vec::new() }
    }

    /// Creates a history from its parts, as read from a message or a control file.
    ///
    /// # Errors
    /// Fails if a range is empty, out of order, or newer than the epoch.
    pub fn from_ranges(
        epoch: VolumeEpoch,
        ranges: Vec<TruncatedRange>,
    ) -> Result<TruncationHistory, HistoryError> {
        if ranges.len() > MAX_TRUNCATED_RANGES {
            return Err(HistoryError::TooManyRanges);
        }
        for (i, range) in ranges.iter().enumerate() {
            if range.start_lsn >= range.end_lsn {
                return Err(HistoryError::EmptyRange);
            }
            if range.epoch > epoch {
                return Err(HistoryError::EpochOutOfOrder);
            }
            let Some(before) = i.checked_sub(1).map(|j| &ranges[j]) else { continue };
            if range.start_lsn <= before.end_lsn {
                return Err(HistoryError::OutOfOrder);
            }
            if range.epoch <= before.epoch {
                return Err(HistoryError::EpochOutOfOrder);
            }
        }
        Ok(TruncationHistory { epoch, ranges })
    }

    /// The volume epoch under which this truncation history was written.
    pub fn epoch(&self) -> VolumeEpoch {
        self.epoch
    }

    /// The truncated ranges, in ascending order.
    pub fn ranges(&self) -> &[TruncatedRange] {
        &self.ranges
    }

    /// The end of the last truncated range, or zero. Every LSN allocated under this history is above it.
    #[inline]
    pub fn end_lsn(&self) -> Lsn {
        self.ranges.last().map_or(Lsn::ZERO, |r| r.end_lsn)
    }

    /// Returns this history plus the range that the recovery of `epoch` truncates. An earlier range is merged into the
    /// new one if no record survived between the two; its LSNs stay truncated.
    ///
    /// # Errors
    /// Fails if the range does not extend the history. See `HistoryError`.
    pub fn with_truncation(
        &self,
        epoch: VolumeEpoch,
        start_lsn: Lsn,
        end_lsn: Lsn,
    ) -> Result<TruncationHistory, HistoryError> {
        if epoch <= self.epoch || end_lsn < self.end_lsn() {
            return Err(HistoryError::NotAnExtension);
        }
        if start_lsn >= end_lsn {
            return Err(HistoryError::EmptyRange);
        }
        if self.is_truncated(start_lsn) {
            return Err(HistoryError::StartsInTruncatedRange);
        }
        let kept = self.ranges.partition_point(|r| r.start_lsn < start_lsn);
        let mut ranges = Vec::with_capacity(kept + 1);
        ranges.extend_from_slice(&self.ranges[..kept]);
        ranges.push(TruncatedRange { start_lsn, end_lsn, epoch });
        TruncationHistory::from_ranges(epoch, ranges)
    }

    /// Whether `lsn` lies in a truncated range.
    #[inline]
    pub fn is_truncated(&self, lsn: Lsn) -> bool {
        self.range_containing(lsn).is_some()
    }

    /// The highest LSN at or below `lsn` that is not truncated.
    #[inline]
    pub fn clamp_to_untruncated(&self, lsn: Lsn) -> Lsn {
        self.range_containing(lsn).map_or(lsn, |r| r.start_lsn)
    }

    /// Whether any LSN in `first..=last` is truncated.
    pub fn truncates_any(&self, first: Lsn, last: Lsn) -> bool {
        self.first_truncated_lsn(first, last).is_some()
    }

    /// The lowest truncated LSN in `first..=last`.
    pub fn first_truncated_lsn(&self, first: Lsn, last: Lsn) -> Option<Lsn> {
        if first > self.end_lsn() || first > last {
            return None;
        }
        let at = self.ranges.partition_point(|r| r.end_lsn < first);
        let range = self.ranges.get(at)?;
        if range.start_lsn >= last { None } else { Some(range.start_lsn.next().max(first)) }
    }

    #[inline]
    fn range_containing(&self, lsn: Lsn) -> Option<&TruncatedRange> {
        // Fast path: nearly every lookup is for a live LSN above all ranges.
        if lsn > self.end_lsn() {
            return None;
        }
        let at = self.ranges.partition_point(|r| r.end_lsn < lsn);
        self.ranges.get(at).filter(|r| r.start_lsn < lsn)
    }
}
