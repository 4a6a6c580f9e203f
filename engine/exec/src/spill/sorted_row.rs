//! The representation of rows in a sort.

use super::external_sort::Sortable;
use super::row_format::RowFormat;
use super::work::row_bytes;
use crate::exec::Exec;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_functions::key::SortKeyPrefix;
use redoubt_plan::Slot;

/// A row being sorted. All rows of one sort have the same number of columns.
#[derive(Clone)]
pub(crate) struct SortedRow {
    /// The prefix of the normalised sort key, which speeds up comparisons. It is not written to files. That is safe
    /// because a row read from a file is compared only with other such rows, which lack the prefix too.
    pub prefix: SortKeyPrefix,
    pub values: Box<[Datum]>,
}

/// The format of a sort's rows in its file.
#[derive(Default)]
pub(crate) struct SortedRowFormat {
    format: RowFormat,
    column_count: usize,
}

impl SortedRow {
    /// Creates a row from the current values of these slots.
    #[inline]
    pub(crate) fn from_slots(x: &Exec<'_>, prefix: SortKeyPrefix, slots: &[Slot]) -> Self {
        let mut values = Vec::with_capacity(slots.len());
        for slot in slots {
            values.push(x.get(*slot).clone());
        }
        SortedRow { prefix, values: values.into() }
    }

    /// Writes the row back into its slots.
    #[inline]
    pub(crate) fn load(&self, x: &mut Exec<'_>, slots: &[Slot]) {
        for (slot, value) in slots.iter().zip(&self.values) {
            x.frame[slot.index()].set_to_clone(value);
        }
    }
}

impl Sortable for SortedRow {
    type Format = SortedRowFormat;

    fn write(&self, format: &mut SortedRowFormat, out: &mut Vec<u8>) -> PgResult<()> {
        format.column_count = self.values.len();
        format.format.write(&self.values, out)
    }

    fn read(format: &SortedRowFormat, bytes: &[u8]) -> PgResult<Self> {
        let mut row = Vec::with_capacity(format.column_count);
        format.format.read(bytes, format.column_count, &mut row)?;
        Ok(SortedRow { prefix: SortKeyPrefix::UNKNOWN, values: row.into() })
    }

    /// Returns the size of the values in bytes. Allocator overhead is ignored: the allocator adds no header, and its
    /// rounding of sizes is not counted.
    #[inline]
    fn memory_bytes(&self) -> usize {
        row_bytes(&self.values)
    }
}
