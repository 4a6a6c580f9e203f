//! Finds the peers that still have the records which a segment lacks (`storage/protocol/CATCH_UP.md`).
//!
//! Full segments drop their old records and offer pages instead, while tails keep them for whoever lags. Accepting the
//! offer would make a tail fetch all pages, and a segment that has just received pages fetch the changed ones again.

use alloc::collections::BTreeMap;

use super::*;
use crate::ids::SegmentId;

/// A peer's status is forgotten after this many gossip rounds.
const STATUS_LIFETIME_ROUNDS: u32 = 25;
/// A segment stops relying on its suppliers once they have sent it nothing in this many gossip rounds.
const MAX_ROUNDS_WITHOUT_RECORDS: u32 = 150;

/// A segment's search for records. It lasts until the segment lacks nothing.
#[derive(Debug, Default)]
pub(super) struct SupplierSearch {
    /// Each peer's last status, and its age in gossip rounds.
    statuses: BTreeMap<SegmentId, (Status, u32)>,
    /// The LSN after which the segment needed records in the last round.
    needed_after_lsn: Lsn,
    rounds_without_records: u32,
}

impl SegmentCore {
    /// Returns the peers that have the next records which this segment lacks, if it is searching for any. It asks only
    /// those for records, and begins no page transfer meanwhile.
    pub(crate) fn record_suppliers(&self) -> Vec<SegmentId> {
        let Some(search) = &self.supplier_search else { return Vec::new() };
        let (after, epoch) = (self.first_missing_records().0, self.newest_control.volume_epoch);
        let has_given_up =
            after == search.needed_after_lsn && search.rounds_without_records >= MAX_ROUNDS_WITHOUT_RECORDS;
        // Peers exchange no records during a recovery.
        if has_given_up || self.durable_control.history.epoch() < epoch {
            return Vec::new();
        }
        let has_records = |peer: &&Status| {
            (peer.volume_epoch, peer.history_epoch) == (epoch, epoch)
                && (peer.coalesced_lsn..peer.scl).contains(&after)
        };
        let statuses = search.statuses.values().map(|(status, _)| status);
        statuses.filter(has_records).map(|peer| peer.from.segment).collect()
    }

    pub(super) fn begin_supplier_search(&mut self) {
        self.supplier_search.get_or_insert_default();
    }

    /// Counts a gossip round. Returns whether the search needs the peers' statuses.
    pub(super) fn advance_supplier_search(&mut self) -> bool {
        if self.supplier_search.is_none() {
            return false;
        }
        let (after, gap_end) = self.first_missing_records();
        let lacks_records = gap_end.is_some() || after < self.persisted_positions.pg_tail;
        let is_receiving_pages = self.is_receiving_pages();
        // An interrupted transfer resumes with an offer, which no supplier would make.
        let goes_on = is_receiving_pages || lacks_records && !self.wants_saved_transfer();
        self.supplier_search.take_if(|_| !goes_on);
        let Some(search) = &mut self.supplier_search else { return false };
        let is_stuck = core::mem::replace(&mut search.needed_after_lsn, after) == after && lacks_records;
        search.rounds_without_records =
            if is_stuck { search.rounds_without_records.saturating_add(1) } else { 0 };
        search.statuses.retain(|_, (_, age)| {
            *age += 1;
            *age <= STATUS_LIFETIME_ROUNDS
        });
        lacks_records
    }

    pub(super) fn note_possible_supplier(&mut self, status: &Status) {
        if let Some(search) = &mut self.supplier_search {
            search.statuses.insert(status.from.segment, (*status, 0));
        }
    }
}
