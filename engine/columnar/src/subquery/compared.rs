//! ANY and ALL with operators other than hashable equality. Each subquery row in turn is compared with the batch's rows
//! whose result is still undecided.

use super::{HashSet, Reading};
use crate::choose::unsupported;
use crate::evaluate::{Batch, Column, Surroundings};
use crate::flow::Rows;
use crate::packed::Packed;
use crate::repr::Repr;
use arrow::array::BooleanArray;
use arrow::buffer::NullBuffer;
use redoubt_access::value::{Values, encode};
use redoubt_error::PgResult;
use redoubt_plan::Slot;
use redoubt_plan::program::Value;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of distinct subquery rows. A batch is compared with all of them between interrupt checks.
const MAX_ROWS: usize = 1000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Compared {
    /// The comparison result that short-circuits: true for ANY, false for ALL.
    deciding: bool,
    left_slots: Vec<Slot>,
    columns: Vec<Slot>,
    test: Value,
    /// The subquery's rows, in the heap encoding.
    rows: Vec<Vec<u8>>,
}

impl Compared {
    pub(super) fn new(deciding: bool, left_slots: &[Slot], columns: &[Slot], test: &Value) -> Compared {
        let (left_slots, columns) = (left_slots.to_vec(), columns.to_vec());
        Compared { deciding, left_slots, columns, test: test.clone(), rows: Vec::new() }
    }

    fn stored(&self, row: &Reading<'_>) -> PgResult<Vec<u8>> {
        let mut bytes = Vec::new();
        self.columns.iter().try_for_each(|column| encode(row.get(*column), &mut bytes)).map(|()| bytes)
    }

    pub(super) fn add(&mut self, row: &Reading<'_>) -> PgResult<()> {
        self.rows.push(self.stored(row)?);
        Ok(())
    }

    pub(super) fn with_all(mut self, rows: &mut Reading<'_>) -> PgResult<Compared> {
        let mut known = HashSet::default();
        while rows.next()? {
            let row = self.stored(rows)?;
            if known.contains(&row) {
                continue;
            }
            if known.len() == MAX_ROWS {
                return Err(unsupported(&format!("ANY or ALL over more than {MAX_ROWS} different rows")));
            }
            rows.keep(2 * row.len())?;
            known.insert(row.clone());
            self.rows.push(row);
        }
        Ok(self)
    }

    pub(super) fn apply(&self, around: &Surroundings, lefts: &[Column], count: usize) -> PgResult<Column> {
        let (mut open, mut is_known) = (Rows::All, vec![true; count]);
        for row in &self.rows {
            if open.is_empty(count) {
                break;
            }
            let mut batch = self.beside(around, row, lefts, count)?;
            batch.run(&self.test.program, open.clone())?;
            let decided = batch.is(self.test.slot, &open, self.deciding)?;
            let unknown = !&(&decided | &batch.is(self.test.slot, &open, !self.deciding)?);
            open.those(&unknown).iter(count).for_each(|row| is_known[row] = false);
            open = open.those(&!&decided);
        }
        let open = open.flags(count).into_parts().0;
        let known = NullBuffer::new(&!&open | &is_known.into());
        let truths = BooleanArray::new(if self.deciding { !&open } else { open }, Some(known));
        Ok(Column::Each(Repr::Bool, Arc::new(truths)))
    }

    /// Returns a batch that pairs each left-hand row with one subquery row.
    fn beside<'s>(
        &self,
        around: &'s Surroundings,
        row: &[u8],
        lefts: &[Column],
        count: usize,
    ) -> PgResult<Batch<'s>> {
        let (mut batch, mut values) = (Batch::new(around, count), Values::new(row));
        for (slot, left) in self.left_slots.iter().zip(lefts) {
            match left {
                Column::Same(value) => batch.set_same(*slot, value.clone()),
                Column::Each(repr, array) => batch.set(*slot, Packed::plain(*repr, array.clone())),
            }
        }
        for column in &self.columns {
            batch.set_same(*column, values.read()?);
        }
        Ok(batch)
    }
}
