//! `count(DISTINCT x)` of integers and strings. All rows of a group must go to the same accumulator.

use crate::accumulate::passes_filter;
use crate::program_exec::schema_of_types;
use crate::repr::widen_to_int64;
use crate::run::BATCH_ROWS;
use crate::transition::partial_unsupported_error;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, StringViewArray};
use datafusion_common::Result;
use datafusion_expr::{EmitTo, GroupsAccumulator};
use hashbrown::{HashMap, HashSet};
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct DistinctCounts {
    counts: Vec<i64>,
    /// The (group, value) pairs counted so far.
    seen_pairs: HashSet<(usize, i64)>,
    /// Maps each distinct string to the integer ID that represents it in `seen_pairs`.
    text_ids: HashMap<Box<str>, i64>,
    text_bytes: usize,
}

impl DistinctCounts {
    fn intern_text(&mut self, text: &str) -> i64 {
        self.text_ids.get(text).copied().unwrap_or_else(|| {
            self.text_bytes += text.len();
            self.text_ids.insert(text.into(), self.text_ids.len() as i64 + 1);
            self.text_ids.len() as i64
        })
    }

    pub(crate) fn seen_pairs_bytes(&self) -> usize {
        self.seen_pairs.allocation_size() + self.text_ids.allocation_size() + self.text_bytes
    }

    /// Resets the accumulator and returns the (group number, value) pairs that it had counted, for spilling.
    pub(crate) fn take_group_value_pairs(&mut self) -> impl Iterator<Item = RecordBatch> + use<> {
        let empty = DistinctCounts { counts: vec![0; self.counts.len()], ..DistinctCounts::default() };
        let DistinctCounts { seen_pairs, text_ids: numbers, .. } = std::mem::replace(self, empty);
        let mut texts = vec![Box::default(); numbers.len()];
        numbers.into_iter().for_each(|(text, number)| texts[number as usize - 1] = text);
        let mut seen = seen_pairs.into_iter();
        std::iter::from_fn(move || {
            let (groups, numbers): (Vec<_>, Vec<_>) =
                seen.by_ref().take(BATCH_ROWS).map(|(group, number)| (group as i64, number)).unzip();
            let text_of = |number: &i64| &*texts[*number as usize - 1];
            let values: ArrayRef = match texts.is_empty() {
                true => Arc::new(Int64Array::from(numbers)),
                false => Arc::new(StringViewArray::from_iter_values(numbers.iter().map(text_of))),
            };
            let columns = vec![Arc::new(Int64Array::from(groups)) as ArrayRef, values];
            let schema = schema_of_types(columns.iter().map(|column| column.data_type().clone()));
            Some(RecordBatch::try_new(schema, columns).expect("its own types"))
                .filter(|batch| batch.num_rows() > 0)
        })
    }

    /// Adds one to the count of each listed group.
    pub(crate) fn increment_counts(&mut self, groups: &Int64Array) {
        groups.values().iter().for_each(|group| self.counts[*group as usize] += 1);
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
            Some(texts) => Int64Array::from_unary(texts, |text| self.intern_text(text)),
            None => widen_to_int64(array),
        };
        for (row, &group) in groups.iter().enumerate() {
            if numbers.is_valid(row) && passes_filter(filter, row) {
                self.counts[group] += i64::from(self.seen_pairs.insert((group, numbers.value(row))));
            }
        }
        Ok(())
    }

    fn evaluate(&mut self, to: EmitTo) -> Result<ArrayRef> {
        assert!(to == EmitTo::All, "groups do not come sorted");
        Ok(Arc::new(Int64Array::from(std::mem::take(self).counts)))
    }

    fn state(&mut self, _: EmitTo) -> Result<Vec<ArrayRef>> {
        Err(partial_unsupported_error())
    }

    fn merge_batch(&mut self, _: &[ArrayRef], _: &[usize], _: usize) -> Result<()> {
        Err(partial_unsupported_error())
    }

    fn convert_to_state(&self, _: &[ArrayRef], _: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        Err(partial_unsupported_error())
    }

    fn size(&self) -> usize {
        self.counts.capacity() * size_of::<i64>() + self.seen_pairs_bytes()
    }
}
