//! Tracks which records a segment has: the gapless chain up to SCL, and the extents above it that wait for a gap to
//! close.
//!
//! Only LSNs are tracked. The driver stores the bytes. Handling a batch that continues the previous one takes constant
//! time, whatever its number of records.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, VolumeEpoch};

use crate::batch::{BatchSummary, LsnRun, RecordBatch};
use crate::history::TruncationHistory;
use crate::ids::PersistToken;

/// The maximum number of runs of records that a segment keeps above a gap in its log. A run is a set of records
/// received together.
pub(crate) const MAX_WAITING_EXTENTS: usize = 16 * 1024;

/// The error for received records that conflict with the stored ones, because one record would have two different
/// successors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordChainConflict;

/// The error for a truncation that would remove records so old that the segment no longer tracks them individually.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UntrackedRecordTruncationError;

/// Consecutive records above SCL that were received together.
#[derive(Clone, Debug)]
struct RecordExtent {
    summary: Arc<BatchSummary>,
    /// The LSN of the last record in this range that is not truncated. It is lower than the last LSN in `summary` if a
    /// recovery has truncated the rest, and higher if later extents were merged into this one.
    last_lsn: Lsn,
    persist_token: PersistToken,
    epoch: VolumeEpoch,
    is_persisted: bool,
    /// Whether the records are known to be durable in the volume. `summary` then describes only the first of them.
    is_below_vdl: bool,
}

/// A batch of durable records at or below the segment's SCL. Its LSNs are kept because a recovery may still need them.
#[derive(Clone, Debug)]
struct ChainBatch {
    summary: Arc<BatchSummary>,
    last_lsn: Lsn,
}

/// The LSNs of the records that a segment has: the gapless chain up to SCL, and the extents of records that wait above
/// a gap.
#[derive(Clone, Debug)]
pub(crate) struct RecordChainTracker {
    scl: Lsn,
    /// The runs of received records above SCL, in ascending order and without overlap.
    waiting_extents: VecDeque<RecordExtent>,
    /// The LSN of the highest record received, whether or not there is a gap below it.
    highest_lsn: Lsn,
    /// The LSN of the last record in the segment's gap-free log that is at or below the persisted VDL.
    chain_base_lsn: Lsn,
    /// The persisted VDL. Records at or below it need not be tracked individually, because no recovery can truncate
    /// them.
    tracked_above_lsn: Lsn,
    /// The batches at or below SCL that contain records above the persisted VDL.
    chain_batches: VecDeque<ChainBatch>,
}

impl RecordChainTracker {
    /// Creates the tracker for a segment that has all records up to `scl`. Those records are not tracked individually.
    pub(crate) fn starting_at(scl: Lsn, tracked_above_lsn: Lsn) -> RecordChainTracker {
        RecordChainTracker {
            scl,
            waiting_extents: VecDeque::new(),
            highest_lsn: scl,
            chain_base_lsn: scl,
            tracked_above_lsn,
            chain_batches: VecDeque::new(),
        }
    }

    pub(crate) fn scl(&self) -> Lsn {
        self.scl
    }

    pub(crate) fn highest_lsn(&self) -> Lsn {
        self.highest_lsn
    }

    pub(crate) fn chain_base_lsn(&self) -> Lsn {
        self.chain_base_lsn
    }

    /// The last LSN of the gap above SCL, if the segment has records above that gap.
    pub(crate) fn gap_end_lsn(&self) -> Option<Lsn> {
        let first = self.waiting_extents.front()?;
        (first.summary.prev_pg_lsn() > self.scl).then(|| first.summary.prev_pg_lsn())
    }

    /// Returns the LSN up to which the segment has all records above `from`, and the last LSN of the gap that follows,
    /// if it has records above that gap.
    pub(crate) fn first_gap_above(&self, from: Lsn) -> (Lsn, Option<Lsn>) {
        let mut end = from.max(self.scl);
        for extent in &self.waiting_extents {
            if extent.summary.prev_pg_lsn() > end {
                return (end, Some(extent.summary.prev_pg_lsn()));
            }
            end = end.max(extent.last_lsn);
        }
        (end, None)
    }

    /// Merges the adjacent extents that wait above a gap and are at or below the persisted VDL, so that a segment can
    /// hold any number of records while a page transfer closes the gap. The caller must have applied every history that
    /// could truncate them.
    #[cold]
    pub(crate) fn merge_extents_below_vdl(&mut self) {
        let mut merged: VecDeque<RecordExtent> = VecDeque::new();
        for mut extent in self.waiting_extents.drain(..) {
            extent.is_below_vdl |= extent.is_persisted && extent.last_lsn <= self.tracked_above_lsn;
            let is_continued = |before: &&mut RecordExtent| {
                before.is_below_vdl && extent.is_below_vdl && before.last_lsn == extent.summary.prev_pg_lsn()
            };
            match merged.back_mut().filter(is_continued) {
                Some(before) => before.last_lsn = extent.last_lsn,
                None => merged.push_back(extent),
            }
        }
        self.waiting_extents = merged;
    }

    #[inline]
    pub(crate) fn has_room_for_extent(&self) -> bool {
        self.waiting_extents.len() < MAX_WAITING_EXTENTS
    }

    /// Enforces the limit on how many runs of records may wait above a gap in the segment's log. Removes from `parts`,
    /// the new parts of a batch, those that exceed the limit, and returns whether the batch is accepted. A part that
    /// directly follows SCL is always kept, because only it can close the gap.
    pub(crate) fn drop_parts_over_limit(&self, parts: &mut Vec<RecordBatch>) -> bool {
        parts.retain(|part| self.has_room_for_extent() || part.summary().prev_pg_lsn() == self.scl);
        self.has_room_for_extent() || !parts.is_empty()
    }

    /// Whether a batch lies entirely above the segment's newest record, so that all of it is new. There may be a gap in
    /// between. This is the common case.
    #[inline]
    pub(crate) fn is_extended_by(&self, summary: &BatchSummary) -> bool {
        summary.first_lsn() > self.highest_lsn && summary.prev_pg_lsn() >= self.highest_lsn
    }

    /// Collects the parts of a batch that the segment does not have yet, in ascending order.
    pub(crate) fn collect_missing_parts(
        &self,
        batch: &RecordBatch,
        parts: &mut Vec<RecordBatch>,
    ) -> Result<(), RecordChainConflict> {
        let summary = batch.summary();
        if summary.first_lsn() > self.highest_lsn {
            if !self.is_extended_by(summary) {
                return Err(RecordChainConflict);
            }
            parts.push(batch.clone());
            return Ok(());
        }
        let mut lower = self.scl;
        for extent in &self.waiting_extents {
            let before = extent.summary.first_lsn().checked_sub(1).unwrap_or(Lsn::ZERO);
            self.collect_new_records_in_range(batch, lower, before, extent.summary.prev_pg_lsn(), parts)?;
            lower = extent.last_lsn;
        }
        self.collect_new_records_in_range(batch, lower, Lsn::MAX, Lsn::MAX, parts)
    }

    /// Adds the records of `batch` in `(lower, upto]` to `parts`. Fails if they conflict with the stored records: the
    /// first one's backlink must be at or above `lower`, and the last one's LSN at or below `next_prev`, the backlink
    /// of the next stored record.
    fn collect_new_records_in_range(
        &self,
        batch: &RecordBatch,
        lower: Lsn,
        upto: Lsn,
        next_prev: Lsn,
        parts: &mut Vec<RecordBatch>,
    ) -> Result<(), RecordChainConflict> {
        if batch.summary().last_lsn() <= lower || batch.summary().first_lsn() > upto {
            return Ok(());
        }
        let Some(part) = batch.slice(lower, upto) else { return Ok(()) };
        if part.summary().prev_pg_lsn() < lower || part.summary().last_lsn() > next_prev {
            return Err(RecordChainConflict);
        }
        parts.push(part);
        Ok(())
    }

    /// Starts tracking a range of records that are new to the segment, as returned by `collect_missing_parts`.
    #[inline(always)]
    pub(crate) fn insert(
        &mut self,
        summary: &Arc<BatchSummary>,
        persist_token: PersistToken,
        epoch: VolumeEpoch,
    ) {
        let extent = RecordExtent {
            summary: Arc::clone(summary),
            last_lsn: summary.last_lsn(),
            persist_token,
            epoch,
            is_persisted: false,
            is_below_vdl: false,
        };
        if summary.first_lsn() > self.highest_lsn {
            self.highest_lsn = extent.last_lsn;
            self.waiting_extents.push_back(extent);
        } else {
            let at = self.waiting_extents.partition_point(|e| e.summary.first_lsn() < summary.first_lsn());
            self.waiting_extents.insert(at, extent);
        }
    }

    /// Marks as durable the range of records that starts at `first` and was written by the persist request `token`.
    #[inline]
    pub(crate) fn mark_persisted(&mut self, token: PersistToken, first: Lsn) {
        if let Some(at) = self.find_extent(token, first) {
            self.waiting_extents[at].is_persisted = true;
        }
    }

    /// Stops tracking the records of a request to persist them, after that request has been invalidated. Returns
    /// whether they were still tracked.
    pub(crate) fn discard_persist_request(&mut self, token: PersistToken, first: Lsn) -> bool {
        let Some(at) = self.find_extent(token, first) else { return false };
        self.waiting_extents.remove(at);
        self.highest_lsn = self.waiting_extents.back().map_or(self.scl, |e| e.last_lsn);
        true
    }

    /// Drops the durable records that wait above a gap in the segment's log, and returns whether there were any. Such
    /// records count in no quorum. They are sent to the segment again after the missing ones.
    pub(crate) fn drop_records_above_gap(&mut self) -> bool {
        let before = self.waiting_extents.len();
        self.waiting_extents.retain(|extent| !extent.is_persisted);
        self.highest_lsn = self.waiting_extents.back().map_or(self.scl, |e| e.last_lsn);
        self.waiting_extents.len() < before
    }

    #[inline]
    fn find_extent(&self, token: PersistToken, first: Lsn) -> Option<usize> {
        let at = match self.waiting_extents.front()?.summary.first_lsn() < first {
            true => self.waiting_extents.partition_point(|e| e.summary.first_lsn() < first),
            false => 0,
        };
        self.waiting_extents.get(at).filter(|e| e.persist_token == token).map(|_| at)
    }

    /// Advances SCL over every durable extent (run of received records) that follows SCL without a gap. Returns whether
    /// SCL changed.
    #[inline(always)]
    pub(crate) fn advance_scl(&mut self, over_gaps: bool) -> bool {
        let before = self.scl;
        while let Some(front) = self.waiting_extents.front() {
            let continues_chain = front.summary.prev_pg_lsn() == self.scl || over_gaps;
            if !front.is_persisted || !continues_chain {
                break;
            }
            let Some(extent) = self.waiting_extents.pop_front() else { break };
            self.scl = extent.last_lsn;
            if extent.is_below_vdl {
                self.chain_base_lsn = self.scl;
                self.chain_batches.clear();
            } else {
                self.chain_batches.push_back(ChainBatch { summary: extent.summary, last_lsn: self.scl });
            }
        }
        self.trim_chain_batches();
        self.scl > before
    }

    /// Stops tracking the records up to the newly persisted VDL individually, because recovery needs no details of
    /// them.
    #[inline]
    pub(crate) fn on_vdl_persisted(&mut self, persisted_vdl: Lsn) {
        self.tracked_above_lsn = self.tracked_above_lsn.max(persisted_vdl);
        self.trim_chain_batches();
    }

    #[inline]
    fn trim_chain_batches(&mut self) {
        while let Some(front) = self.chain_batches.front() {
            let below = front.summary.last_lsn_at_or_below(self.tracked_above_lsn.min(front.last_lsn));
            self.chain_base_lsn = self.chain_base_lsn.max(below.unwrap_or(Lsn::ZERO));
            if front.last_lsn > self.tracked_above_lsn {
                break;
            }
            self.chain_batches.pop_front();
        }
    }

    /// The records of the gapless chain above the persisted VDL, and the consistency points among them.
    pub(crate) fn chain_lsn_runs_and_cpls(&self) -> (Vec<LsnRun>, Vec<Lsn>) {
        let (mut runs, mut cpls): (Vec<LsnRun>, Vec<Lsn>) = (Vec::new(), Vec::new());
        for part in &self.chain_batches {
            for run in part.summary.runs() {
                push_clipped_lsn_run(&mut runs, *run, self.tracked_above_lsn, part.last_lsn);
            }
            let inside = |lsn: &&Lsn| **lsn > self.tracked_above_lsn && **lsn <= part.last_lsn;
            cpls.extend(part.summary.cpls().iter().filter(inside));
        }
        (runs, cpls)
    }

    /// Advances SCL to `tail`, after page images have replaced all records up to that LSN. `vdl` is a VDL at which
    /// `tail` is the group's last record. SCL advances further if the segment has the next records. An extent that starts
    /// below `tail` and ends above the VDL is dropped, and its records are sent again.
    pub(crate) fn advance_scl_after_page_transfer(&mut self, tail: Lsn, vdl: Lsn) {
        self.tracked_above_lsn = self.tracked_above_lsn.max(vdl);
        if tail > self.scl {
            let is_usable =
                |extent: &&RecordExtent| extent.is_below_vdl && extent.summary.prev_pg_lsn() < tail;
            let tail = self.waiting_extents.iter().filter(is_usable).map(|e| e.last_lsn).fold(tail, Lsn::max);
            self.scl = tail;
            self.chain_base_lsn = tail;
            self.chain_batches.clear();
            self.waiting_extents.retain(|e| e.summary.prev_pg_lsn() >= tail);
            self.highest_lsn = self.waiting_extents.back().map_or(self.scl, |e| e.last_lsn);
            self.advance_scl(false);
        }
        self.trim_chain_batches();
    }

    /// Checks that a truncation history can be applied to the segment. It may only truncate recent records, whose
    /// individual LSNs are still tracked.
    pub(crate) fn check_can_truncate(
        &self,
        history: &TruncationHistory,
    ) -> Result<(), UntrackedRecordTruncationError> {
        if history.is_truncated(self.chain_base_lsn) { Err(UntrackedRecordTruncationError) } else { Ok(()) }
    }

    /// Drops every truncated record. SCL may decrease.
    ///
    /// # Panics
    /// Panics if `check_can_truncate` fails for this history.
    pub(crate) fn apply_truncation_history(&mut self, history: &TruncationHistory) {
        assert!(self.check_can_truncate(history).is_ok(), "the history voids what is not tracked");
        self.tracked_above_lsn = history.clamp_to_untruncated(self.tracked_above_lsn);
        self.truncate_chain(history);
        for extent in &mut self.waiting_extents {
            let last = if extent.is_below_vdl {
                // The records before a live one are live too.
                Some(extent.last_lsn).filter(|last| !history.is_truncated(*last))
            } else {
                last_untruncated_record(&extent.summary, extent.last_lsn, history)
            };
            extent.last_lsn = last.unwrap_or(Lsn::ZERO);
        }
        self.waiting_extents.retain(|e| e.last_lsn > Lsn::ZERO);
        self.highest_lsn = self.waiting_extents.back().map_or(self.scl, |e| e.last_lsn);
        self.advance_scl(false);
    }

    fn truncate_chain(&mut self, history: &TruncationHistory) {
        for at in 0..self.chain_batches.len() {
            let part = &self.chain_batches[at];
            let live = last_untruncated_record(&part.summary, part.last_lsn, history);
            if live == Some(part.last_lsn) {
                continue;
            }
            // Everything linked after a truncated record is truncated too, because a live record never follows a
            // truncated one.
            self.chain_batches.truncate(at + usize::from(live.is_some()));
            if let (Some(last), Some(part)) = (live, self.chain_batches.back_mut()) {
                part.last_lsn = last;
            }
            self.scl = self.chain_batches.back().map_or(self.chain_base_lsn, |p| p.last_lsn);
            return;
        }
    }

    /// Asserts that the tracked LSNs are in order, for example that SCL does not exceed the highest LSN received.
    /// Called after every step.
    #[inline]
    pub(crate) fn assert_lsn_order(&self) {
        assert!(self.scl <= self.highest_lsn, "SCL {} is above all received {}", self.scl, self.highest_lsn);
        assert!(
            self.chain_base_lsn <= self.scl,
            "chain base {} is above SCL {}",
            self.chain_base_lsn,
            self.scl
        );
        if let Some(front) = self.waiting_extents.front() {
            assert!(front.summary.first_lsn() > self.scl, "a waiting extent lies below SCL {}", self.scl);
        }
        if let Some(back) = self.chain_batches.back() {
            assert!(back.last_lsn == self.scl, "the chain ends at {} and SCL is {}", back.last_lsn, self.scl);
        }
    }

    /// The first LSN, the last LSN and the epoch at receipt of each extent (run of records) that waits above a gap. For
    /// traces.
    pub(crate) fn waiting_extent_info(&self) -> impl Iterator<Item = (Lsn, Lsn, VolumeEpoch)> {
        self.waiting_extents.iter().map(|e| (e.summary.first_lsn(), e.last_lsn, e.epoch))
    }
}

/// Returns the LSN of the last record that survives when a batch is cut off after `last`, and before the first LSN that
/// `history` truncates.
fn last_untruncated_record(summary: &BatchSummary, last: Lsn, history: &TruncationHistory) -> Option<Lsn> {
    match history.first_truncated_lsn(summary.first_lsn(), last) {
        None => Some(last),
        Some(voided) => summary.last_lsn_at_or_below(voided.checked_sub(1)?),
    }
}

/// Appends the part of a run in `(above_lsn, last]`, merging it with the previous run if they are contiguous.
fn push_clipped_lsn_run(runs: &mut Vec<LsnRun>, run: LsnRun, above_lsn: Lsn, last: Lsn) {
    let upto = run.last.min(last);
    if upto <= above_lsn || run.first > last {
        return;
    }
    let cut = if run.first > above_lsn {
        LsnRun { last: upto, ..run }
    } else {
        LsnRun { prev_volume_lsn: above_lsn, first: above_lsn.next(), last: upto }
    };
    match runs.last_mut() {
        Some(before) if before.last == cut.prev_volume_lsn && before.last.next() == cut.first => {
            before.last = cut.last;
        }
        _ => runs.push(cut),
    }
}
