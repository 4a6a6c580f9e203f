//! `count(DISTINCT x)` of integers and texts. All rows of a group have to come to one accumulator.

use crate::accumulate::{emit, passes};
use crate::repr::widen;
use crate::transition::no_parts;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array};
use datafusion_common::Result;
use datafusion_expr::{EmitTo, GroupsAccumulator};
use hashbrown::{HashMap, HashSet};
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct DistinctCounts {
    counts: Vec<i64>,
    /// Groups that were emitted: the numbers of the others have moved down by so many.
    emitted: usize,
    /// Group and value.
    seen: HashSet<(usize, i64)>,
    /// A number for each text.
    texts: HashMap<Box<str>, i64>,
    text_bytes: usize,
}

impl DistinctCounts {
    fn number_of(&mut self, text: &str) -> i64 {
        self.texts.get(text).copied().unwrap_or_else(|| {
            self.text_bytes += text.len();
            self.texts.insert(text.into(), self.texts.len() as i64 + 1);
            self.texts.len() as i64
        })
    }
}

impl GroupsAccumulator for DistinctCounts {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.counts.resize(total, 0);
        let Some(array) = values.first() else { return Ok(()) };
        let numbers = match array.as_string_view_opt() {
            Some(texts) => Int64Array::from_unary(texts, |text| self.number_of(text)),
            None => widen(array),
        };
        for (row, &group) in groups.iter().enumerate() {
            if numbers.is_valid(row) && passes(filter, row) {
                self.counts[group] += i64::from(self.seen.insert((self.emitted + group, numbers.value(row))));
            }
        }
        Ok(())
    }

    fn evaluate(&mut self, to: EmitTo) -> Result<ArrayRef> {
        let counts = emit(&mut self.counts, to);
        self.emitted += counts.len();
        Ok(Arc::new(Int64Array::from(counts)))
    }

    fn state(&mut self, _: EmitTo) -> Result<Vec<ArrayRef>> {
        Err(no_parts())
    }

    fn merge_batch(&mut self, _: &[ArrayRef], _: &[usize], _: usize) -> Result<()> {
        Err(no_parts())
    }

    fn convert_to_state(&self, _: &[ArrayRef], _: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        Err(no_parts())
    }

    fn size(&self) -> usize {
        self.counts.capacity() * size_of::<i64>()
            + self.seen.allocation_size()
            + self.texts.allocation_size()
            + self.text_bytes
    }
}
