//! In-memory storage for rows that a node buffers: the values of its live slots, row after row in one vector.

use crate::exec::Exec;
use redoubt_functions::Datum;
use redoubt_plan::Slot;

/// An in-memory store of rows of equal width.
#[derive(Debug, Default)]
pub(crate) struct RowStore {
    values: Vec<Datum>,
    width: usize,
    /// The number of rows. It is stored separately because rows may have no columns.
    row_count: usize,
}

impl RowStore {
    pub(crate) fn new(width: usize) -> Self {
        RowStore { values: Vec::new(), width, row_count: 0 }
    }

    /// Appends the current values of these slots as a row.
    pub(crate) fn push(&mut self, x: &Exec<'_>, slots: &[Slot]) {
        assert_eq!(slots.len(), self.width);
        self.values.extend(slots.iter().map(|slot| x.frame[slot.index()].clone()));
        self.row_count += 1;
    }

    /// Appends a row.
    pub(crate) fn push_row(&mut self, row: impl IntoIterator<Item = Datum>) {
        self.values.extend(row);
        self.row_count += 1;
        assert_eq!(self.values.len(), self.row_count * self.width);
    }

    /// Appends a row by moving its values out of `row`, which is left empty.
    pub(crate) fn push_row_by_move(&mut self, row: &mut Vec<Datum>) {
        assert_eq!(row.len(), self.width);
        self.values.append(row);
        self.row_count += 1;
    }

    /// Writes a row back into its slots.
    #[inline]
    pub(crate) fn load(&self, x: &mut Exec<'_>, slots: &[Slot], row: usize) {
        for (slot, value) in slots.iter().zip(self.row(row)) {
            x.frame[slot.index()].set_to_clone(value);
        }
    }

    /// Returns a row's values.
    #[inline]
    pub(crate) fn row(&self, row: usize) -> &[Datum] {
        &self.values[row * self.width..][..self.width]
    }

    /// Returns the number of values per row.
    pub(crate) fn width(&self) -> usize {
        self.width
    }

    /// Returns the number of rows.
    pub(crate) fn len(&self) -> usize {
        self.row_count
    }
}
