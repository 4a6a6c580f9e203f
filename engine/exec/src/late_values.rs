//! Long values that are read after the rest of their row, if the row is still wanted then. The statement's snapshot keeps
//! the row version where it is.

use crate::exec::Exec;
use crate::table::{TableReader, deform_into};
use redoubt_access::{FetchBuf, Heap, Tid, TupleRef};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{ArrayValue, Datum, TidValue, types};
use redoubt_plan::Slot;
use redoubt_plan::scan::ScanColumns;
use std::sync::Arc;

/// Delivers the columns of a row that still has references. Those leave their place in their slot, as an array of
/// `internal`: no column has that type, and sorts and joins can store it.
#[cold]
pub(crate) fn deliver_with_places(
    table: &TableReader,
    scan: &ScanColumns,
    tid: Tid,
    row: TupleRef<'_>,
    frame: &mut [Datum],
) -> PgResult<()> {
    let unread = Heap::referenced_columns(row)?;
    let mut present = Vec::with_capacity(scan.columns.len());
    for &(attno, slot) in &scan.columns {
        if !unread.contains(&(attno as usize - 1)) {
            present.push((attno, slot));
            continue;
        }
        let place = vec![
            Datum::Int8(scan.range as i64),
            Datum::Int2(attno),
            Datum::Tid(TidValue { block: tid.block, slot: tid.slot }),
        ];
        frame[Slot::index(slot)] = Datum::Array(Arc::new(ArrayValue::from_elems(types::INTERNAL, place)));
    }
    deform_into(row, &table.desc, &present, frame)
}

impl Exec<'_> {
    /// Replaces the places in these slots by the values.
    pub(crate) fn complete(&mut self, slots: &[Slot]) -> PgResult<()> {
        for &slot in slots {
            if let Datum::Array(place) = self.get(slot)
                && place.elem_type == types::INTERNAL
                && let [Datum::Int8(range), Datum::Int2(attno), Datum::Tid(tid)] = place.elems[..]
            {
                let (table, mut row) = (TableReader::open(self, range as usize)?, FetchBuf::default());
                let found = table.table.heap.fetch_to_update(
                    Tid::new(tid.block, tid.slot),
                    |column| column + 1 == attno as usize,
                    &mut row,
                )?;
                found.ok_or_else(|| PgError::internal("a row has gone before its long value was read"))?;
                deform_into(row.tuple(), &table.desc, &[(attno, slot)], &mut self.frame)?;
            }
        }
        Ok(())
    }
}
