//! Exact `sum` and `avg` of numerics, with partial aggregation.
//!
//! A number of ordinary size is added as a 128-bit integer in units of `10^-scale`. Values that have no such form (NaN,
//! infinities, very large or long numbers, and a sum that would overflow 128 bits) are added to a separate numeric.
//! Numeric addition is exact and keeps the larger scale, so the result depends neither on row order nor on how the rows
//! are partitioned.

use crate::accumulate::{
    numeric_average, partial_state_per_row, passes_filter, sum_at, sums_array, take_states, to_bigint,
};
use crate::error::to_datafusion;
use crate::numeric_kernels::align_scales;
use crate::repr::{ArrowRepr, ColumnBuilder, ColumnReader};
use crate::{batch_sums, decimal};
use arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, BooleanArray, Int32Array, Int64Array};
use arrow::datatypes::{Int32Type, Int64Type};
use datafusion_common::Result;
use datafusion_expr::{EmitTo, GroupsAccumulator};
use redoubt_access::value::ValueReader;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_functions::numeric::Numeric;
use std::sync::Arc;

/// The running count and sum of the numeric values in one group.
#[derive(Clone, Default)]
pub(crate) struct NumericSum {
    pub count: i64,
    /// The sum, in units of `10^-scale`.
    scaled_sum: i128,
    scale: u32,
    /// The sum of the values that could not be added to `scaled_sum`, such as NaN and very large numbers.
    overflow_sum: Option<Box<Numeric>>,
}

impl NumericSum {
    pub(crate) fn from_integer(value: i64) -> NumericSum {
        NumericSum { count: 1, scaled_sum: value.into(), ..NumericSum::default() }
    }

    pub(crate) fn from_numeric(numbers: &BinaryViewArray, row: usize) -> PgResult<NumericSum> {
        let mut sum = NumericSum::from_integer(0);
        sum.add(numbers, row).map(|()| sum)
    }

    pub(crate) fn merge(&mut self, part: &NumericSum) -> PgResult<()> {
        self.count += part.count;
        self.add_scaled(part.scaled_sum, part.scale)?;
        part.overflow_sum.as_ref().map_or(Ok(()), |rest| self.add_overflow(rest))
    }

    /// Returns a sum of integers as a bigint, or NULL if there were no values.
    pub(crate) fn as_bigint(&self) -> PgResult<Datum> {
        if self.count == 0 { Ok(Datum::Null) } else { to_bigint(self.scaled_sum) }
    }

    pub(crate) fn push_result(&self, average: bool, collector: &mut ColumnBuilder) -> PgResult<()> {
        let units = (self.count > 0 && self.overflow_sum.is_none()).then_some((self.scaled_sum, self.scale));
        match (
            collector,
            if average { units.and_then(|sum| decimal::divide(sum, (self.count.into(), 0))) } else { units },
        ) {
            (ColumnBuilder::Numeric(to), Some(units)) => decimal::push_scaled_int(to, units),
            (collector, _) => collector.push(&self.sum_or_average(average)?),
        }
    }

    fn add(&mut self, numbers: &BinaryViewArray, row: usize) -> PgResult<()> {
        match decimal::scaled_int_at(numbers, row) {
            Some((units, scale)) => self.add_scaled(units, scale),
            None => self.add_overflow(ColumnReader::Numeric(numbers).get(row)?.as_numeric()?),
        }
    }

    /// Adds a scaled integer. If the sum would exceed 128 bits, it starts again from that integer.
    #[inline]
    fn add_scaled(&mut self, units: i128, scale: u32) -> PgResult<()> {
        // Zero is the same in every scale.
        if (scale == self.scale || self.scaled_sum == 0 && scale > self.scale)
            && let Some(sum) = self.scaled_sum.checked_add(units)
        {
            (self.scaled_sum, self.scale) = (sum, scale);
            return Ok(());
        }
        let sum = align_scales((self.scaled_sum, self.scale), (units, scale))
            .and_then(|(own, other, scale)| Some((own.checked_add(other)?, scale)));
        if sum.is_none() {
            self.add_overflow(&self.scaled_sum_as_numeric())?;
        }
        (self.scaled_sum, self.scale) = sum.unwrap_or((units, scale));
        Ok(())
    }

    fn add_overflow(&mut self, value: &Numeric) -> PgResult<()> {
        let sum = match &self.overflow_sum {
            Some(rest) => rest.add(value)?,
            None => value.clone(),
        };
        self.overflow_sum = Some(Box::new(sum));
        Ok(())
    }

    /// Converts `scaled_sum` to a numeric with display scale `scale`.
    fn scaled_sum_as_numeric(&self) -> Numeric {
        decimal::to_numeric((self.scaled_sum, self.scale))
    }

    fn total_sum(&self) -> PgResult<Numeric> {
        match &self.overflow_sum {
            None => Ok(self.scaled_sum_as_numeric()),
            Some(rest) => self.scaled_sum_as_numeric().add(rest),
        }
    }

    fn sum_or_average(&self, average: bool) -> PgResult<Datum> {
        match (self.count, average) {
            (0, _) => Ok(Datum::Null),
            (count, true) => numeric_average(self.total_sum()?, count),
            (_, false) => Ok(Datum::numeric(self.total_sum()?)),
        }
    }
}

fn into_numeric(datum: Datum) -> PgResult<Numeric> {
    match datum {
        Datum::Numeric(value) => Ok(Numeric::clone(&value)),
        other => Err(other.type_mismatch_error("numeric")),
    }
}

/// The accumulator for `sum` and `avg` of numerics, with one sum per group.
pub(crate) struct NumericSumAccumulator {
    is_average: bool,
    sums: Vec<NumericSum>,
}

impl NumericSumAccumulator {
    pub(crate) fn new(is_average: bool) -> Self {
        NumericSumAccumulator { is_average, sums: Vec::new() }
    }

    fn add(&mut self, array: &ArrayRef, groups: &[usize], filter: Option<&BooleanArray>) -> PgResult<()> {
        let numbers = array.as_binary_view();
        if filter.is_none()
            && numbers.null_count() == 0
            && let Some(scale) = decimal::common_scale(numbers)
        {
            let (all, mut outcome) =
                (numbers.views().iter().map(|view| decimal::inline_scaled_value(*view)), Ok(()));
            batch_sums::sum_by_group(groups, self.sums.len(), all, |group, count, units| {
                self.sums[group].count += count;
                if let Err(error) = self.sums[group].add_scaled(units, scale) {
                    outcome = Err(error);
                }
            });
            return outcome;
        }
        for (row, &group) in groups.iter().enumerate() {
            if numbers.is_valid(row) && passes_filter(filter, row) {
                self.sums[group].count += 1;
                self.sums[group].add(numbers, row)?;
            }
        }
        Ok(())
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> PgResult<()> {
        let (counts, scales) = (states[0].as_primitive::<Int64Type>(), states[2].as_primitive::<Int32Type>());
        let (units, rests) = (states[1].as_primitive(), states[3].as_binary::<i64>());
        for (row, &group) in groups.iter().enumerate() {
            let rest = rests
                .is_valid(row)
                .then(|| into_numeric(ValueReader::new(rests.value(row)).read()?).map(Box::new));
            self.sums[group].merge(&NumericSum {
                count: counts.value(row),
                scaled_sum: sum_at(units, row).unwrap_or(0),
                scale: scales.value(row) as u32,
                overflow_sum: rest.transpose()?,
            })?;
        }
        Ok(())
    }

    fn take_state_arrays(&mut self, to: EmitTo) -> Result<Vec<ArrayRef>> {
        let sums = take_states(&mut self.sums, to);
        let counts = Int64Array::from_iter_values(sums.iter().map(|sum| sum.count));
        let scales = Int32Array::from_iter_values(sums.iter().map(|sum| sum.scale as i32));
        let mut rests = ColumnBuilder::new(ArrowRepr::Encoded, sums.len());
        for sum in &sums {
            match &sum.overflow_sum {
                Some(rest) => rests.push(&Datum::numeric((**rest).clone())).map_err(to_datafusion)?,
                None => rests.push_null(),
            }
        }
        let units = sums_array(sums.iter().map(|sum| Some(sum.scaled_sum)));
        Ok(vec![Arc::new(counts), units, Arc::new(scales), rests.finish()])
    }
}

impl GroupsAccumulator for NumericSumAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.sums.resize(total, NumericSum::default());
        match values.first() {
            Some(array) => self.add(array, groups, filter).map_err(to_datafusion),
            None => Ok(()),
        }
    }

    fn merge_batch(&mut self, values: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        self.sums.resize(total, NumericSum::default());
        self.merge(values, groups).map_err(to_datafusion)
    }

    fn evaluate(&mut self, to: EmitTo) -> Result<ArrayRef> {
        let sums = take_states(&mut self.sums, to);
        let mut builder = ColumnBuilder::new(ArrowRepr::Numeric, sums.len());
        sums.iter()
            .try_for_each(|sum| sum.push_result(self.is_average, &mut builder))
            .map_err(to_datafusion)?;
        Ok(builder.finish())
    }

    fn state(&mut self, to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.take_state_arrays(to)
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        partial_state_per_row(NumericSumAccumulator::new(self.is_average), values, filter)
    }

    fn size(&self) -> usize {
        self.sums.capacity() * size_of::<NumericSum>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accumulate::DEFAULT_ENV;
    use redoubt_functions::{io, types};

    fn numeric_array(texts: &[&str]) -> ArrayRef {
        let mut builder = ColumnBuilder::new(ArrowRepr::Numeric, texts.len());
        for text in texts {
            builder.push(&io::input(types::NUMERIC, -1, text, &*DEFAULT_ENV).unwrap()).unwrap();
        }
        builder.finish()
    }

    /// Checks the sum both when computed at once and when merged from one partial state per row.
    fn check_sum(texts: &[&str], expect: &str) {
        let array = numeric_array(texts);
        let groups = vec![0; texts.len()];
        let mut whole = NumericSumAccumulator::new(false);
        whole.update_batch(std::slice::from_ref(&array), &groups, None, 1).unwrap();
        let parts = whole.convert_to_state(&[array], None).unwrap();
        let mut merged = NumericSumAccumulator::new(false);
        merged.merge_batch(&parts, &groups, 1).unwrap();
        for sums in [&mut whole, &mut merged] {
            let result = sums.sums[0].sum_or_average(false).unwrap();
            assert_eq!(
                io::output_string(&result, types::NUMERIC, &*DEFAULT_ENV).unwrap(),
                expect,
                "{texts:?}"
            );
        }
    }

    #[test]
    fn sums_are_exact_and_keep_the_largest_scale() {
        check_sum(&["1.5", "2.25", "-0.000"], "3.750");
        check_sum(&["0", "0.00"], "0.00");
        check_sum(
            &["99999999999999999999", "0.000000000000000001"],
            "99999999999999999999.000000000000000001",
        );
        check_sum(&["1e40", "1", "-1e40", "0.5"], "1.5");
        check_sum(&["1e-30", "1"], "1.000000000000000000000000000001");
        check_sum(&["NaN", "1"], "NaN");
        check_sum(&["Infinity", "1"], "Infinity");
        check_sum(&["Infinity", "-Infinity", "1"], "NaN");
        let many = vec!["99999999999999999999.999999999999999999"; 2];
        check_sum(&many, "199999999999999999999.999999999999999998");
    }
}
