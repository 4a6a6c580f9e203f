//! Stores the progress of page transfers in the table of applied LSNs, so that one commit covers pages and progress.
//!
//! A transfer is a list of numbers: its read point, `pg_tail`, `changed_after_lsn`, and the start and end of each
//! missing range. The nth number is a row whose key is the segment's ID with n in the top byte. A zero has no row.

use std::collections::BTreeMap;

use redoubt_io::PageDevice;
use redoubt_page::Lsn;
use redoubt_protocol::{SavedTransfer, SegmentId};

use super::store::PageStore;

const FIELD_SHIFT: u32 = 56;
/// The highest value of a key's top byte. The next one marks a trimmed LSN.
const MAX_FIELDS: u64 = 127;
const FIELDS_BEFORE_RANGES: u64 = 3;
/// The most missing ranges that a saved transfer may have. A transfer has about one for each donor.
pub(crate) const MAX_SAVED_RANGES: usize = (MAX_FIELDS - FIELDS_BEFORE_RANGES) as usize / 2;

fn key(segment: SegmentId, field: u64) -> SegmentId {
    SegmentId::new(segment.get() | field << FIELD_SHIFT)
}

/// Applies changes to the table of applied LSNs.
pub(super) fn update_rows(table: &mut BTreeMap<SegmentId, Lsn>, changes: &[(SegmentId, Lsn)]) {
    for &(key, value) in changes {
        let is_transfer_field = (1..=MAX_FIELDS).contains(&(key.get() >> FIELD_SHIFT));
        if is_transfer_field && value == Lsn::ZERO {
            table.remove(&key);
        } else {
            table.insert(key, value);
        }
    }
}

impl<D: PageDevice> PageStore<D> {
    /// Returns the progress of the unfinished transfer to a segment, if there is one.
    pub fn saved_transfer(&self, segment: SegmentId) -> Option<SavedTransfer> {
        let field = |number| self.applied_lsn(key(segment, number));
        let starts = (FIELDS_BEFORE_RANGES + 1..MAX_FIELDS).step_by(2);
        let ranges = starts.map(|number| field(number).get()..field(number + 1).get());
        (field(1) > Lsn::ZERO).then(|| SavedTransfer {
            read_point: field(1),
            pg_tail: field(2),
            changed_after_lsn: field(3),
            missing_pages: ranges.take_while(|pages| !pages.is_empty()).collect(),
        })
    }

    /// Returns the segments that have an unfinished transfer.
    pub fn segments_with_saved_transfers(&self) -> Vec<SegmentId> {
        let first_fields = key(SegmentId::new(0), 1)..key(SegmentId::new(0), 2);
        let rows = self.applied_lsns.borrow();
        rows.range(first_fields).map(|(row, _)| SegmentId::new(row.get() ^ 1 << FIELD_SHIFT)).collect()
    }

    /// Returns the rows with which a commit replaces or removes the saved transfer of a segment.
    pub fn rows_to_save_transfer(
        &self,
        segment: SegmentId,
        transfer: Option<&SavedTransfer>,
    ) -> Vec<(SegmentId, Lsn)> {
        let mut values = Vec::new();
        if let Some(transfer) = transfer {
            assert!(transfer.missing_pages.len() <= MAX_SAVED_RANGES, "a saved transfer has too many ranges");
            values.extend([transfer.read_point, transfer.pg_tail, transfer.changed_after_lsn]);
            let bounds = transfer.missing_pages.iter().flat_map(|pages| [pages.start, pages.end]);
            values.extend(bounds.map(Lsn::new));
        }
        values.resize(MAX_FIELDS as usize, Lsn::ZERO);
        let rows = (1..).map(|number| key(segment, number)).zip(values);
        rows.filter(|(row, value)| self.applied_lsn(*row) != *value).collect()
    }
}
