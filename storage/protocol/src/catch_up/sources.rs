//! Divides a page transfer among its donors, the peer segments that send the pages. Each donor gets its own page range,
//! and one that finishes takes half of the largest remaining range.

use alloc::vec::Vec;
use core::ops::Range;

use super::receiver::TransferTarget;
use crate::ids::{SegmentId, SenderId};

/// How many consecutive page requests to the only donor segment may time out before another donor is sought.
const MAX_SOLE_DONOR_TIMEOUTS: u32 = 4;
/// How many consecutive page requests to one donor segment may time out when a transfer has several donors. The limit
/// is low because the other donors must not be left idle: a donor retains the needed page versions only while it gets
/// requests.
const MAX_MULTI_DONOR_TIMEOUTS: u32 = 1;
const MAX_RETRY_LIMIT_DOUBLINGS: u32 = 16;
/// The minimum size, in pages, of each half when the page range of one sending peer (donor) is split to share it with
/// another. For a small segment, the minimum is a sixteenth of the segment instead.
const MIN_RANGE_PAGES: u64 = 256;

/// How many page requests to a donor (a peer that supplies pages) may time out before the segment gives up on it. The
/// limit is kept across transfers, and doubles whenever a donor responds after exceeding it
/// (`storage/protocol/README.md`, rule 30).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DonorTimeoutLimit {
    timeout_doublings: u32,
    /// The page-supplying (donor) segment that most recently exceeded the allowed number of timeouts.
    timed_out_donor: Option<SegmentId>,
}

impl DonorTimeoutLimit {
    pub(super) fn on_response(&mut self, from: SegmentId) {
        if self.timed_out_donor.take_if(|overdue| *overdue == from).is_some() {
            self.timeout_doublings = MAX_RETRY_LIMIT_DOUBLINGS.min(self.timeout_doublings + 1);
        }
    }

    fn max_timeouts(self) -> u32 {
        MAX_SOLE_DONOR_TIMEOUTS << self.timeout_doublings
    }
}

#[derive(Clone, Debug)]
pub(super) struct DonorRange {
    pub(super) segment: SegmentId,
    pub(super) connection: SenderId,
    /// The position as of which pages are requested from this donor. It advances when the donor sends later ones.
    pub(super) position: TransferTarget,
    /// The pages that this donor has yet to send.
    pub(super) pages: Range<u64>,
    is_requested: bool,
    pub(super) timeout_count: u32,
}

#[derive(Clone, Debug)]
pub(super) struct DonorRanges {
    donors: Vec<DonorRange>,
    /// Ranges of missing pages that are not assigned to any donor.
    unassigned_ranges: Vec<Range<u64>>,
    min_range_pages: u64,
}

impl DonorRanges {
    /// Begins a transfer of `pages`, whose first message the donor has sent or was asked for.
    pub(super) fn new(
        segment: SegmentId,
        connection: SenderId,
        position: TransferTarget,
        pages: Range<u64>,
    ) -> Self {
        let min_range_pages = (page_count(&pages) / 16).clamp(1, MIN_RANGE_PAGES);
        let first = DonorRange { segment, connection, position, pages, is_requested: true, timeout_count: 0 };
        Self { donors: alloc::vec![first], unassigned_ranges: Vec::new(), min_range_pages }
    }

    /// Limits a transfer that has just begun to these ranges, none of which has been requested.
    pub(super) fn restrict_to(&mut self, missing: &[Range<u64>]) {
        self.unassigned_ranges = missing.iter().rev().cloned().collect();
        for donor in &mut self.donors {
            donor.pages = 0..0;
            donor.is_requested = false;
        }
    }

    pub(super) fn donors(&self) -> &[DonorRange] {
        &self.donors
    }

    pub(super) fn contains(&self, segment: SegmentId) -> bool {
        self.donors.iter().any(|source| source.segment == segment)
    }

    pub(super) fn add(&mut self, segment: SegmentId, connection: SenderId, position: TransferTarget) {
        self.donors.push(DonorRange {
            segment,
            connection,
            position,
            pages: 0..0,
            is_requested: false,
            timeout_count: 0,
        });
    }

    /// Notes the position as of which a donor has sent pages. Returns whether it is later than before.
    pub(super) fn advance_position(&mut self, segment: SegmentId, position: TransferTarget) -> bool {
        let is_passed = |donor: &&mut DonorRange| {
            donor.segment == segment && donor.position.read_point < position.read_point
        };
        self.donors.iter_mut().find(is_passed).map(|donor| donor.position = position).is_some()
    }

    /// Makes the request to a donor due again.
    pub(super) fn repeat_request(&mut self, segment: SegmentId) {
        let donor = self.donors.iter_mut().filter(|donor| donor.segment == segment);
        donor.for_each(|donor| donor.is_requested = false);
    }

    pub(super) fn remove(&mut self, segment: SegmentId) {
        let removed = self.donors.extract_if(.., |source| source.segment == segment);
        self.unassigned_ranges.extend(removed.map(|source| source.pages).filter(|pages| !pages.is_empty()));
    }

    /// Records that a donor (a peer segment that supplies pages) has sent the page range `sent`. Returns the part of
    /// that range that was expected from this donor.
    pub(super) fn on_pages(
        &mut self,
        segment: SegmentId,
        origin: SenderId,
        sent: Range<u64>,
    ) -> Option<Range<u64>> {
        let is_next =
            |s: &&mut DonorRange| s.segment == segment && s.pages.start == sent.start && !s.pages.is_empty();
        let source = self.donors.iter_mut().find(is_next)?;
        source.pages.start = sent.end.clamp(sent.start, source.pages.end);
        (source.connection, source.is_requested, source.timeout_count) = (origin, false, 0);
        Some(sent.start..source.pages.start)
    }

    /// Returns the ranges of page numbers that the transfer has not received yet, in ascending order.
    pub(super) fn missing_pages(&self) -> Vec<Range<u64>> {
        let ranges = self.donors.iter().map(|source| &source.pages).chain(&self.unassigned_ranges);
        let mut missing: Vec<Range<u64>> = ranges.filter(|pages| !pages.is_empty()).cloned().collect();
        missing.sort_by_key(|pages| pages.start);
        missing
    }

    /// Assigns page ranges to the idle donors (the peer segments that supply pages), and returns the donors that should
    /// be sent a request now.
    pub(super) fn take_due_donors(&mut self) -> Vec<DonorRange> {
        let mut due = Vec::new();
        for at in 0..self.donors.len() {
            if self.donors[at].pages.is_empty() {
                let Some(pages) = self.unassigned_ranges.pop().or_else(|| self.split_largest_range()) else {
                    continue;
                };
                self.donors[at].pages = pages;
            }
            if !core::mem::replace(&mut self.donors[at].is_requested, true) {
                due.push(self.donors[at].clone());
            }
        }
        due
    }

    /// Handles a timeout in a page transfer: marks every page request to be resent, and gives up on a peer that remains
    /// unresponsive.
    pub(super) fn on_timeout(&mut self, retry_limit: &mut DonorTimeoutLimit) {
        for source in &mut self.donors {
            source.timeout_count += u32::from(core::mem::take(&mut source.is_requested));
        }
        if self.are_all_unresponsive(*retry_limit) {
            retry_limit.timed_out_donor = self.donors.first().map(|source| source.segment);
        }
        let limit = if self.donors.len() > 1 { MAX_MULTI_DONOR_TIMEOUTS } else { retry_limit.max_timeouts() };
        if let Some(silent) = self.donors.iter().rfind(|source| source.timeout_count > limit) {
            self.remove(silent.segment);
        }
    }

    /// Whether all donors (the segments that supply pages) are unresponsive, so that another peer may restart the page
    /// transfer.
    pub(super) fn are_all_unresponsive(&self, retry_limit: DonorTimeoutLimit) -> bool {
        self.donors.iter().all(|source| source.timeout_count >= retry_limit.max_timeouts())
    }

    fn split_largest_range(&mut self) -> Option<Range<u64>> {
        let largest =
            self.donors.iter_mut().map(|source| &mut source.pages).max_by_key(|pages| page_count(pages))?;
        let half = page_count(largest) / 2;
        (half >= self.min_range_pages).then(|| {
            largest.end -= half;
            largest.end..largest.end + half
        })
    }
}

pub(super) fn page_count(pages: &Range<u64>) -> u64 {
    pages.end.saturating_sub(pages.start)
}
