//! Copies text columns from the stored row without converting them to datums, if their only use is to be sent to the
//! client.

use redoubt_plan::{Plan, Slot};
use std::ops::Range;

/// The largest capacity that the buffer of raw text columns keeps while the execution is cached between runs.
const MAX_IDLE_BUFFER_BYTES: usize = 512;

/// The text columns of the current result row that are not converted to datums, kept as their stored UTF-8 bytes.
pub struct RawTextColumns {
    first_slot: usize,
    bytes: Vec<u8>,
    /// For each result column, its range in `bytes`, if it has one.
    ranges: Vec<Option<Range<u32>>>,
}

impl RawTextColumns {
    pub(crate) fn new(plan: &Plan) -> Self {
        let ranges = vec![None; plan.columns.len()];
        Self { first_slot: plan.first_column_slot.index(), bytes: Vec::new(), ranges }
    }

    /// Returns the stored text of a result column (0-based), if it was copied here; the column's datum is then NULL.
    /// Returns `None` if the value is in the datum as usual.
    #[inline]
    pub fn get(&self, column: usize) -> Option<&[u8]> {
        let place = self.ranges.get(column)?.as_ref()?;
        Some(&self.bytes[place.start as usize..place.end as usize])
    }

    #[inline]
    pub(crate) fn set_text(&mut self, slot: Slot, text: &[u8]) {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(text);
        self.ranges[slot.index() - self.first_slot] = Some(start..self.bytes.len() as u32);
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.ranges.fill(None);
    }

    pub(crate) fn clear_and_shrink(&mut self) {
        self.clear();
        self.bytes.shrink_to(MAX_IDLE_BUFFER_BYTES);
    }
}
