//! ANY and ALL with operators other than hashable equality. Each subquery row in turn is compared with the batch's rows
//! whose result is still undecided.

use super::{HashSet, SubqueryReader};
use crate::choose::unsupported_error;
use crate::evaluate::{BatchSlots, Column, EvalContext};
use crate::flow::RowSelection;
use crate::packed::PackedColumn;
use crate::repr::ArrowRepr;
use arrow::array::BooleanArray;
use arrow::buffer::NullBuffer;
use redoubt_access::value::{ValueReader, encode};
use redoubt_error::PgResult;
use redoubt_plan::Slot;
use redoubt_plan::program::CompiledValue;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of distinct rows that the subquery of an ANY or ALL comparison may return. It is limited because
/// a batch is compared with all of those rows without checking for interrupts.
const MAX_SUBQUERY_ROWS: usize = 1000;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct QuantifiedComparison {
    /// The comparison result that short-circuits: true for ANY, false for ALL.
    deciding: bool,
    left_slots: Vec<Slot>,
    columns: Vec<Slot>,
    test: CompiledValue,
    /// The subquery's rows, in the heap encoding.
    rows: Vec<Vec<u8>>,
}

impl QuantifiedComparison {
    pub(super) fn new(
        short_circuit_value: bool,
        left_slots: &[Slot],
        columns: &[Slot],
        test: &CompiledValue,
    ) -> QuantifiedComparison {
        let (left_slots, columns) = (left_slots.to_vec(), columns.to_vec());
        QuantifiedComparison {
            deciding: short_circuit_value,
            left_slots,
            columns,
            test: test.clone(),
            rows: Vec::new(),
        }
    }

    fn encode_row(&self, row: &SubqueryReader<'_>) -> PgResult<Vec<u8>> {
        let mut bytes = Vec::new();
        self.columns.iter().try_for_each(|column| encode(row.get(*column), &mut bytes)).map(|()| bytes)
    }

    pub(super) fn add_row(&mut self, row: &SubqueryReader<'_>) -> PgResult<()> {
        self.rows.push(self.encode_row(row)?);
        Ok(())
    }

    pub(super) fn read_distinct_rows(
        mut self,
        rows: &mut SubqueryReader<'_>,
    ) -> PgResult<QuantifiedComparison> {
        let mut known = HashSet::default();
        while rows.next()? {
            let row = self.encode_row(rows)?;
            if known.contains(&row) {
                continue;
            }
            if known.len() == MAX_SUBQUERY_ROWS {
                return Err(unsupported_error(&format!(
                    "ANY or ALL over more than {MAX_SUBQUERY_ROWS} different rows"
                )));
            }
            rows.charge_memory(2 * row.len())?;
            known.insert(row.clone());
            self.rows.push(row);
        }
        Ok(self)
    }

    pub(super) fn evaluate(
        &self,
        eval_context: &EvalContext,
        left_operands: &[Column],
        count: usize,
    ) -> PgResult<Column> {
        let (mut open, mut is_known) = (RowSelection::All, vec![true; count]);
        for row in &self.rows {
            if open.is_empty(count) {
                break;
            }
            let mut batch = self.pair_left_rows_with_subquery_row(eval_context, row, left_operands, count)?;
            batch.run(&self.test.program, open.clone())?;
            let decided = batch.equals_mask(self.test.slot, &open, self.deciding)?;
            let unknown = !&(&decided | &batch.equals_mask(self.test.slot, &open, !self.deciding)?);
            open.filter(&unknown).iter(count).for_each(|row| is_known[row] = false);
            open = open.filter(&!&decided);
        }
        let open = open.to_mask(count).into_parts().0;
        let known = NullBuffer::new(&!&open | &is_known.into());
        let truths = BooleanArray::new(if self.deciding { !&open } else { open }, Some(known));
        Ok(Column::PerRow(ArrowRepr::Bool, Arc::new(truths)))
    }

    /// Returns a batch that pairs each left-hand row with one subquery row.
    fn pair_left_rows_with_subquery_row<'s>(
        &self,
        eval_context: &'s EvalContext,
        row: &[u8],
        left_operands: &[Column],
        count: usize,
    ) -> PgResult<BatchSlots<'s>> {
        let (mut batch, mut values) = (BatchSlots::new(eval_context, count), ValueReader::new(row));
        for (slot, left) in self.left_slots.iter().zip(left_operands) {
            match left {
                Column::Constant(value) => batch.set_constant(*slot, value.clone()),
                Column::PerRow(repr, array) => batch.set(*slot, PackedColumn::plain(*repr, array.clone())),
            }
        }
        for column in &self.columns {
            batch.set_constant(*column, values.read()?);
        }
        Ok(batch)
    }
}
