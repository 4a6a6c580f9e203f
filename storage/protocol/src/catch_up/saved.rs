//! The progress of a page transfer, which a node stores together with the pages so that the transfer can be resumed.

use alloc::vec::Vec;
use core::ops::Range;
use redoubt_page::Lsn;

use super::receiver::ReceivingSegment;

/// An unfinished page transfer. Every page outside `missing_pages` has all its records up to `pg_tail`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedTransfer {
    /// The VDL as of which the transfer began.
    pub read_point: Lsn,
    /// The LSN of the protection group's last record at or below `read_point`.
    pub pg_tail: Lsn,
    /// The transfer includes only the pages that have a record above this LSN.
    pub changed_after_lsn: Lsn,
    /// The ranges of page numbers that have not arrived, in ascending order.
    pub missing_pages: Vec<Range<u64>>,
}

impl SavedTransfer {
    /// Whether finishing this transfer would still advance the segment.
    pub(crate) fn is_resumable(&self, own: &ReceivingSegment) -> bool {
        let is_useful = if own.is_tail_segment {
            self.changed_after_lsn == Lsn::ZERO && self.pg_tail > own.coalesced_lsn
        } else {
            self.changed_after_lsn <= own.coalesced_lsn && self.pg_tail > own.scl
        };
        is_useful && self.pg_tail <= self.read_point && self.has_valid_ranges(&own.page_range)
    }

    /// Checks the ranges, which come from disk. The segment's first page is never missing, because a transfer begins
    /// with it.
    fn has_valid_ranges(&self, segment_pages: &Range<u64>) -> bool {
        let is_inside = |pages: &Range<u64>| {
            segment_pages.start < pages.start && pages.start < pages.end && pages.end <= segment_pages.end
        };
        !self.missing_pages.is_empty()
            && self.missing_pages.iter().all(is_inside)
            && self.missing_pages.is_sorted_by(|a, b| a.end <= b.start)
    }
}
