//! Text that is only sent goes from the stored row to the client without becoming a datum.

use redoubt_plan::{Plan, Slot};
use std::ops::Range;

/// An idle execution keeps a buffer of at most this size.
const KEPT_BYTES: usize = 512;

/// The columns of the current result row that are in no slot: UTF-8, as it is stored.
pub struct SentTexts {
    first_slot: usize,
    bytes: Vec<u8>,
    /// By column of the result.
    places: Vec<Option<Range<u32>>>,
}

impl SentTexts {
    pub(crate) fn new(plan: &Plan) -> Self {
        let places = vec![None; plan.columns.len()];
        Self { first_slot: plan.first_column.index(), bytes: Vec::new(), places }
    }

    /// The text of a column, counted from 0. Its datum is NULL then; otherwise the datum holds the value.
    #[inline]
    pub fn get(&self, column: usize) -> Option<&[u8]> {
        let place = self.places.get(column)?.as_ref()?;
        Some(&self.bytes[place.start as usize..place.end as usize])
    }

    #[inline]
    pub(crate) fn put(&mut self, slot: Slot, text: &[u8]) {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(text);
        self.places[slot.index() - self.first_slot] = Some(start..self.bytes.len() as u32);
    }

    #[inline]
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.places.fill(None);
    }

    pub(crate) fn shrink(&mut self) {
        self.clear();
        self.bytes.shrink_to(KEPT_BYTES);
    }
}
