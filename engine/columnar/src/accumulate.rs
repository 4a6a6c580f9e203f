//! Accumulators that support partial aggregation: their states can be spilled and merged.
//!
//! Each accumulator has one state per group. `update_batch` may be called without arrays, just to create the groups.

use crate::error::to_datafusion;
use crate::repr::{ArrowRepr, ColumnBuilder, ColumnReader, widen_to_int64};
use crate::{batch_sums, decimal};
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Decimal128Array, Int64Array};
use arrow::datatypes::Int64Type;
use datafusion_common::Result;
use datafusion_expr::{EmitTo, GroupsAccumulator};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::numeric::Numeric;
use redoubt_functions::{CallContext, Datum, PlainEnv, find_builtin_by_prosrc};
use redoubt_functions::{compare, types};
use std::sync::{Arc, LazyLock};

/// Removes and returns the aggregate states of the groups that `to` selects: either all groups, or the first few.
pub(crate) fn take_states<T>(states: &mut Vec<T>, to: EmitTo) -> Vec<T> {
    match to {
        EmitTo::All => std::mem::take(states),
        EmitTo::First(count) => {
            let rest = states.split_off(count);
            std::mem::replace(states, rest)
        }
    }
}

/// Whether a row passes the aggregate's FILTER clause, if there is one.
#[inline]
pub(crate) fn passes_filter(filter: Option<&BooleanArray>, row: usize) -> bool {
    filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row))
}

/// Adds up the non-NULL integers that pass the filter, and passes the results for each group to `add(group, count,
/// sum)`.
fn add_integers(
    array: &ArrayRef,
    groups: &[usize],
    filter: Option<&BooleanArray>,
    group_count: usize,
    mut add: impl FnMut(usize, i64, i128),
) {
    let all_count = filter.is_none() && array.null_count() == 0;
    if all_count && let Some(narrow) = array.as_primitive_opt::<arrow::datatypes::Int32Type>() {
        return batch_sums::sum_by_group(
            groups,
            group_count,
            narrow.values().iter().copied().map(i64::from),
            add,
        );
    }
    let array = widen_to_int64(array);
    if all_count {
        return batch_sums::sum_by_group(groups, group_count, array.values().iter().copied(), add);
    }
    for (row, &group) in groups.iter().enumerate() {
        if array.is_valid(row) && passes_filter(filter, row) {
            add(group, 1, array.value(row).into());
        }
    }
}

/// The accumulator for `count`.
pub(crate) struct CountAccumulator {
    /// Whether it counts non-NULL values, as `count(x)` does, instead of rows.
    skips_nulls: bool,
    counts: Vec<i64>,
}

impl CountAccumulator {
    pub(crate) fn new(skips_nulls: bool) -> Self {
        CountAccumulator { skips_nulls, counts: Vec::new() }
    }
}

impl GroupsAccumulator for CountAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.counts.resize(total, 0);
        let nulls = values.first().filter(|_| self.skips_nulls).and_then(|array| array.nulls());
        if let ([count], None) = (&mut self.counts[..], filter) {
            *count += (groups.len() - nulls.map_or(0, |nulls| nulls.null_count())) as i64;
            return Ok(());
        }
        for (row, &group) in groups.iter().enumerate() {
            let counts = nulls.is_none_or(|nulls| nulls.is_valid(row)) && passes_filter(filter, row);
            self.counts[group] += i64::from(counts);
        }
        Ok(())
    }

    fn merge_batch(&mut self, values: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        self.counts.resize(total, 0);
        let parts = values[0].as_primitive::<Int64Type>();
        groups.iter().enumerate().for_each(|(row, &group)| self.counts[group] += parts.value(row));
        Ok(())
    }

    fn evaluate(&mut self, to: EmitTo) -> Result<ArrayRef> {
        Ok(Arc::new(Int64Array::from(take_states(&mut self.counts, to))))
    }

    fn state(&mut self, to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(to)?])
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        partial_state_per_row(CountAccumulator::new(self.skips_nulls), values, filter)
    }

    fn size(&self) -> usize {
        self.counts.capacity() * size_of::<i64>()
    }
}

/// Returns one partial state per input row. DataFusion uses this when partial aggregation would not reduce the row
/// count.
pub(crate) fn partial_state_per_row(
    mut accumulator: impl GroupsAccumulator,
    values: &[ArrayRef],
    filter: Option<&BooleanArray>,
) -> Result<Vec<ArrayRef>> {
    let rows = values.first().map_or(0, |array| array.len());
    let groups: Vec<usize> = (0..rows).collect();
    accumulator.update_batch(values, &groups, filter, rows)?;
    accumulator.state(EmitTo::All)
}

/// The accumulator for `sum` of integers. Sums are exact in 128 bits, which no number of rows can overflow.
pub(crate) struct IntegerSumAccumulator {
    /// The result type: int8 or numeric.
    result_repr: ArrowRepr,
    sums: Vec<Option<i128>>,
}

impl IntegerSumAccumulator {
    pub(crate) fn new(result_repr: ArrowRepr) -> Self {
        IntegerSumAccumulator { result_repr, sums: Vec::new() }
    }

    fn add(&mut self, group: usize, value: i128) {
        let sum = &mut self.sums[group];
        *sum = Some(sum.unwrap_or(0) + value);
    }

    /// Converts a sum to the result type. A sum of int4 needs at least 2^32 rows to overflow int8.
    fn sum_to_datum(&self, sum: Option<i128>) -> PgResult<Datum> {
        let Some(sum) = sum else { return Ok(Datum::Null) };
        if self.result_repr == ArrowRepr::Int8 {
            return to_bigint(sum);
        }
        Ok(Datum::numeric(Numeric::from(sum)))
    }
}

pub(crate) fn to_bigint(sum: i128) -> PgResult<Datum> {
    let too_large = |_| PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, "bigint out of range");
    i64::try_from(sum).map(Datum::Int8).map_err(too_large)
}

/// Stores 128-bit sums in a decimal array. The array's scale is ignored.
pub(crate) fn sums_array(sums: impl ExactSizeIterator<Item = Option<i128>>) -> ArrayRef {
    Arc::new(sums.collect::<Decimal128Array>())
}

pub(crate) fn sum_at(sums: &Decimal128Array, row: usize) -> Option<i128> {
    sums.is_valid(row).then(|| sums.value(row))
}

impl GroupsAccumulator for IntegerSumAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.sums.resize(total, None);
        let Some(array) = values.first() else { return Ok(()) };
        add_integers(array, groups, filter, total, |group, _, sum| self.add(group, sum));
        Ok(())
    }

    fn merge_batch(&mut self, values: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        self.sums.resize(total, None);
        for (row, &group) in groups.iter().enumerate() {
            if let Some(part) = sum_at(values[0].as_primitive(), row) {
                self.add(group, part);
            }
        }
        Ok(())
    }

    fn evaluate(&mut self, to: EmitTo) -> Result<ArrayRef> {
        let sums = take_states(&mut self.sums, to);
        let mut builder = ColumnBuilder::new(self.result_repr, sums.len());
        for sum in sums {
            let value = self.sum_to_datum(sum).map_err(to_datafusion)?;
            builder.push(&value).map_err(to_datafusion)?;
        }
        Ok(builder.finish())
    }

    fn state(&mut self, to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![sums_array(take_states(&mut self.sums, to).into_iter())])
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        partial_state_per_row(IntegerSumAccumulator::new(self.result_repr), values, filter)
    }

    fn size(&self) -> usize {
        self.sums.capacity() * size_of::<Option<i128>>()
    }
}

/// The accumulator for `avg` of integers. The result is computed by numeric division.
pub(crate) struct IntegerAvgAccumulator {
    groups: Vec<(i64, i128)>,
}

pub(crate) static DEFAULT_ENV: LazyLock<PlainEnv> = LazyLock::new(PlainEnv::default);

impl IntegerAvgAccumulator {
    pub(crate) fn new() -> Self {
        IntegerAvgAccumulator { groups: Vec::new() }
    }

    fn average_to_datum((count, sum): (i64, i128)) -> PgResult<Datum> {
        if count == 0 { Ok(Datum::Null) } else { numeric_average(Numeric::from(sum), count) }
    }
}

/// Computes an average by numeric division, as PostgreSQL does.
pub(crate) fn numeric_average(sum: Numeric, count: i64) -> PgResult<Datum> {
    let divide = find_builtin_by_prosrc("numeric_div").expect("numeric division is built in");
    let context =
        CallContext::new(&*DEFAULT_ENV).with_types(&[types::NUMERIC, types::NUMERIC], types::NUMERIC);
    divide(&context, &[Datum::numeric(sum), Datum::numeric(Numeric::from(count))])
}

impl GroupsAccumulator for IntegerAvgAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.groups.resize(total, (0, 0));
        let Some(array) = values.first() else { return Ok(()) };
        add_integers(array, groups, filter, total, |group, count, sum| {
            self.groups[group].0 += count;
            self.groups[group].1 += sum;
        });
        Ok(())
    }

    fn merge_batch(&mut self, values: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        self.groups.resize(total, (0, 0));
        let counts = values[0].as_primitive::<Int64Type>();
        for (row, &group) in groups.iter().enumerate() {
            let (count, sum) = &mut self.groups[group];
            *count += counts.value(row);
            *sum += sum_at(values[1].as_primitive(), row).unwrap_or(0);
        }
        Ok(())
    }

    fn evaluate(&mut self, to: EmitTo) -> Result<ArrayRef> {
        let groups = take_states(&mut self.groups, to);
        let mut builder = ColumnBuilder::new(ArrowRepr::Numeric, groups.len());
        for group in groups {
            if let (ColumnBuilder::Numeric(to), Some(units)) =
                (&mut builder, decimal::divide((group.1, 0), (group.0.into(), 0)))
            {
                decimal::push_scaled_int(to, units).map_err(to_datafusion)?;
                continue;
            }
            let value = IntegerAvgAccumulator::average_to_datum(group).map_err(to_datafusion)?;
            builder.push(&value).map_err(to_datafusion)?;
        }
        Ok(builder.finish())
    }

    fn state(&mut self, to: EmitTo) -> Result<Vec<ArrayRef>> {
        let groups = take_states(&mut self.groups, to);
        let counts: Int64Array = groups.iter().map(|(count, _)| Some(*count)).collect();
        Ok(vec![Arc::new(counts), sums_array(groups.iter().map(|(_, sum)| Some(*sum)))])
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        partial_state_per_row(IntegerAvgAccumulator::new(), values, filter)
    }

    fn size(&self) -> usize {
        self.groups.capacity() * size_of::<(i64, i128)>()
    }
}

/// The accumulator for `min` and `max` of types that can be compared without calling a comparison function.
pub(crate) struct MinMaxAccumulator {
    repr: ArrowRepr,
    is_max: bool,
    extreme_values: Vec<Datum>,
    text_bytes: usize,
}

impl MinMaxAccumulator {
    pub(crate) fn new(repr: ArrowRepr, is_max: bool) -> Self {
        MinMaxAccumulator { repr, is_max, extreme_values: Vec::new(), text_bytes: 0 }
    }

    fn accumulate(
        &mut self,
        array: &ArrayRef,
        groups: &[usize],
        filter: Option<&BooleanArray>,
    ) -> PgResult<()> {
        if let Some(texts) = array.as_string_view_opt() {
            // A string is copied only if it replaces the group's current minimum or maximum.
            for (row, &group) in groups.iter().enumerate() {
                if texts.is_null(row) || !passes_filter(filter, row) {
                    continue;
                }
                let text = texts.value(row);
                let better = match &self.extreme_values[group] {
                    Datum::Text(best) => {
                        (text.as_bytes() > best.as_bytes()) == self.is_max && text != &**best
                    }
                    _ => true,
                };
                if better {
                    let replaced = std::mem::replace(&mut self.extreme_values[group], Datum::text(text));
                    self.text_bytes = self.text_bytes + text.len() - text_byte_len(&replaced);
                }
            }
            return Ok(());
        }
        let (reader, mut rows) = (ColumnReader::new(self.repr, array), 0..groups.len());
        if self.extreme_values.len() == 1
            && filter.is_none()
            && array.null_count() == 0
            && self.repr != ArrowRepr::Oid
        {
            let numbers = widen_to_int64(array);
            let all = numbers.values().iter().copied();
            let best = if self.is_max { all.clone().max() } else { all.clone().min() };
            rows = { all }.position(|number| Some(number) == best).map_or(0..0, |row| row..row + 1);
        }
        for (row, group) in rows.map(|row| (row, groups[row])) {
            if array.is_null(row) || !passes_filter(filter, row) {
                continue;
            }
            let value = reader.get(row)?;
            let best = &mut self.extreme_values[group];
            let order = compare::cmp(0, &value, best);
            if best.is_null() || (if self.is_max { order.is_gt() } else { order.is_lt() }) {
                *best = value;
            }
        }
        Ok(())
    }
}

impl GroupsAccumulator for MinMaxAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.extreme_values.resize(total, Datum::Null);
        match values.first() {
            Some(array) => self.accumulate(array, groups, filter).map_err(to_datafusion),
            None => Ok(()),
        }
    }

    fn merge_batch(&mut self, values: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        self.update_batch(values, groups, None, total)
    }

    fn evaluate(&mut self, to: EmitTo) -> Result<ArrayRef> {
        let best = take_states(&mut self.extreme_values, to);
        self.text_bytes -= best.iter().map(text_byte_len).sum::<usize>();
        let mut builder = ColumnBuilder::new(self.repr, best.len());
        best.iter().try_for_each(|value| builder.push(value)).map_err(to_datafusion)?;
        Ok(builder.finish())
    }

    fn state(&mut self, to: EmitTo) -> Result<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(to)?])
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        partial_state_per_row(MinMaxAccumulator::new(self.repr, self.is_max), values, filter)
    }

    fn size(&self) -> usize {
        self.extreme_values.capacity() * size_of::<Datum>() + self.text_bytes
    }
}

fn text_byte_len(value: &Datum) -> usize {
    if let Datum::Text(text) = value { text.len() } else { 0 }
}

/// An accumulator that returns the value in each group's first row.
pub(crate) struct FirstValueAccumulator {
    repr: ArrowRepr,
    values: Vec<Option<Datum>>,
    bytes: usize,
}

impl FirstValueAccumulator {
    pub(crate) fn new(repr: ArrowRepr) -> Self {
        FirstValueAccumulator { repr, values: Vec::new(), bytes: 0 }
    }

    fn accumulate(
        &mut self,
        array: &ArrayRef,
        groups: &[usize],
        filter: Option<&BooleanArray>,
    ) -> PgResult<()> {
        let reader = ColumnReader::new(self.repr, array);
        for (row, &group) in groups.iter().enumerate() {
            if self.values[group].is_none() && passes_filter(filter, row) {
                let value = reader.get(row)?;
                self.bytes += text_byte_len(&value);
                self.values[group] = Some(value);
            }
        }
        Ok(())
    }
}

impl GroupsAccumulator for FirstValueAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> Result<()> {
        self.values.resize(total, None);
        match values.first() {
            Some(array) => self.accumulate(array, groups, filter).map_err(to_datafusion),
            None => Ok(()),
        }
    }

    fn merge_batch(&mut self, values: &[ArrayRef], groups: &[usize], total: usize) -> Result<()> {
        self.values.resize(total, None);
        self.accumulate(&values[0], groups, Some(values[1].as_boolean())).map_err(to_datafusion)
    }

    fn evaluate(&mut self, to: EmitTo) -> Result<ArrayRef> {
        Ok(self.state(to)?.swap_remove(0))
    }

    fn state(&mut self, to: EmitTo) -> Result<Vec<ArrayRef>> {
        let values = take_states(&mut self.values, to);
        self.bytes -= values.iter().flatten().map(text_byte_len).sum::<usize>();
        let mut builder = ColumnBuilder::new(self.repr, values.len());
        for value in &values {
            builder.push(value.as_ref().unwrap_or(&Datum::Null)).map_err(to_datafusion)?;
        }
        let there: BooleanArray = values.iter().map(|value| Some(value.is_some())).collect();
        Ok(vec![builder.finish(), Arc::new(there)])
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> Result<Vec<ArrayRef>> {
        partial_state_per_row(FirstValueAccumulator::new(self.repr), values, filter)
    }

    fn size(&self) -> usize {
        self.values.capacity() * size_of::<Option<Datum>>() + self.bytes
    }
}
