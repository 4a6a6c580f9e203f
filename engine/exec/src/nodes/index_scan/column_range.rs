//! The values of one B-tree column that satisfy the index conditions, as encoded key bytes.

use crate::exec::Exec;
use crate::index_key::{encode_column, key_type};
use redoubt_access::KeyRange;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Env, Oid, cross_type_search_bounds, types};
use redoubt_plan::metadata::{IndexColumn, IndexInfo};
use redoubt_plan::scan::{IndexCondition, IndexTest};
use std::ops::{Bound, Range};

/// The B-tree strategy number of `<`.
const LESS_STRATEGY: u8 = 1;
const LESS_EQUAL_STRATEGY: u8 = 2;
const EQUAL_STRATEGY: u8 = 3;
const GREATER_EQUAL_STRATEGY: u8 = 4;
const GREATER_STRATEGY: u8 = 5;

#[derive(Default)]
pub(super) struct ColumnRange {
    /// The buffer of encoded keys that the other fields index into.
    key_buffer: Vec<u8>,
    /// The values that equality conditions allow for the column (NULL for IS NULL), in ascending order, as ranges of
    /// `key_buffer`. Empty if there is no such condition.
    equal_values: Vec<Range<usize>>,
    /// The bound at which the range starts, in index order. In a descending column that is the greater value.
    start_bound: Option<ColumnBound>,
    end_bound: Option<ColumnBound>,
    excludes_null: bool,
    /// Whether the range is wider than some condition, so that rows need a recheck.
    is_lossy: bool,
    /// Whether no value satisfies the conditions.
    pub is_empty: bool,
}

#[derive(Clone, Copy)]
struct ColumnBound {
    start: usize,
    value_end: usize,
    /// The offset at which the bound's encoded bytes end. For a row comparison, they include the keys of the following
    /// columns.
    end_offset: usize,
    inclusive: bool,
}

impl ColumnRange {
    /// Recomputes the range from the conditions on the index column `at`, and returns the number of those conditions.
    pub(super) fn compute<'a>(
        &mut self,
        x: &mut Exec<'a>,
        index: &IndexInfo,
        at: usize,
        conditions: &'a [IndexCondition],
    ) -> PgResult<usize> {
        self.key_buffer.clear();
        self.equal_values.clear();
        (self.start_bound, self.end_bound, self.excludes_null, self.is_lossy, self.is_empty) =
            Default::default();
        let mut used = 0;
        for condition in conditions.iter().filter(|condition| condition.column == at) {
            self.apply_condition(x, &index.columns[at..], condition)?;
            used += 1;
        }
        Ok(used)
    }

    pub(super) fn equal_values(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.equal_values.iter().map(|point| &self.key_buffer[point.clone()])
    }

    /// Whether the column's range enforces all of its conditions. Only the list of values that equality conditions
    /// allow is considered or, if there is no such list, the two bounds.
    pub(super) fn is_exact(&self) -> bool {
        !self.is_lossy && (self.equal_values.is_empty() || !self.excludes_null)
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.key_buffer.capacity() + self.equal_values.capacity() * size_of::<Range<usize>>()
    }

    /// Sets `range` to the keys that start with `prefix` and lie between the bounds.
    pub(super) fn fill_key_range(
        &mut self,
        prefix: &[u8],
        column: &IndexColumn,
        range: &mut KeyRange,
    ) -> PgResult<()> {
        let kept = self.key_buffer.len();
        let low = self.append_bound(prefix, self.start_bound, column, column.nulls_first)?;
        let high = self.append_bound(prefix, self.end_bound, column, !column.nulls_first)?;
        range.set(low.map(|key| &self.key_buffer[key]), high.map(|key| &self.key_buffer[key]));
        self.key_buffer.truncate(kept);
        Ok(())
    }

    #[inline]
    fn append_bound(
        &mut self,
        prefix: &[u8],
        end: Option<ColumnBound>,
        column: &IndexColumn,
        has_nulls: bool,
    ) -> PgResult<Bound<Range<usize>>> {
        let (start, excludes_nulls) = (self.key_buffer.len(), has_nulls && self.excludes_null);
        self.key_buffer.extend_from_slice(prefix);
        match end {
            Some(end) => self.key_buffer.extend_from_within(end.start..end.end_offset),
            None if excludes_nulls => encode_column(column, &Datum::Null, &mut self.key_buffer)?,
            None => {}
        }
        let key = start..self.key_buffer.len();
        Ok(if end.map_or(!excludes_nulls, |end| end.inclusive) {
            Bound::Included(key)
        } else {
            Bound::Excluded(key)
        })
    }

    #[inline]
    fn apply_condition<'a>(
        &mut self,
        x: &mut Exec<'a>,
        columns: &[IndexColumn],
        condition: &'a IndexCondition,
    ) -> PgResult<()> {
        let (column, env, known) = (&columns[0], x.ctx.env, self.equal_values.len());
        match &condition.test {
            IndexTest::Compare { strategy: EQUAL_STRATEGY, value, .. } => {
                self.add_equality(column, x.eval_value(value)?, env)?
            }
            IndexTest::AnyOf { array, .. } => {
                if let Datum::Array(array) = x.eval_value(array)? {
                    array.elems.iter().try_for_each(|value| self.add_equality(column, value, env))?;
                }
            }
            IndexTest::IsNull => self.add_equal_value(column, &Datum::Null)?,
            IndexTest::NotNull => {
                self.excludes_null = true;
                return Ok(());
            }
            IndexTest::Compare { strategy, value, .. } => {
                let mut further = Vec::new();
                self.is_lossy |= !condition.later_column_values.is_empty();
                for (column, value) in columns[1..].iter().zip(&condition.later_column_values) {
                    let value = x.eval_value(value)?;
                    match coerce_to_column(column, value, EQUAL_STRATEGY, env) {
                        CoercedValue::Unchanged => encode_column(column, value, &mut further)?,
                        CoercedValue::Value(value) => encode_column(column, &value, &mut further)?,
                        _ => break,
                    }
                }
                return self.add_inequality(column, *strategy, x.eval_value(value)?, &further, env);
            }
        }
        if known > 0 || self.equal_values.len() > 1 {
            self.intersect_equal_values(known);
        }
        self.is_empty |= self.equal_values.is_empty();
        Ok(())
    }

    fn add_equality(&mut self, column: &IndexColumn, value: &Datum, env: &dyn Env) -> PgResult<()> {
        match coerce_to_column(column, value, EQUAL_STRATEGY, env) {
            CoercedValue::Unchanged => self.add_equal_value(column, value),
            CoercedValue::Value(value) => self.add_equal_value(column, &value),
            CoercedValue::NearestValues(values) => {
                self.is_lossy = true;
                values.iter().try_for_each(|value| self.add_equal_value(column, value))
            }
            CoercedValue::NeverTrue | CoercedValue::AlwaysTrue => Ok(()),
        }
    }

    fn add_equal_value(&mut self, column: &IndexColumn, value: &Datum) -> PgResult<()> {
        let start = self.key_buffer.len();
        encode_column(column, value, &mut self.key_buffer)?;
        self.equal_values.push(start..self.key_buffer.len());
        Ok(())
    }

    /// Sorts the values that the latest equality condition allows for the column. If earlier equality conditions had
    /// already allowed some values (the first `earlier_count` in the list), keeps only the values that both allow.
    #[inline(never)]
    fn intersect_equal_values(&mut self, earlier_count: usize) {
        let key = |point: &Range<usize>| &self.key_buffer[point.clone()];
        let earlier = Vec::from_iter(self.equal_values.drain(..earlier_count));
        self.equal_values.sort_unstable_by_key(key);
        self.equal_values.dedup_by(|a, b| key(a) == key(b));
        self.equal_values
            .retain(|point| earlier_count == 0 || earlier.binary_search_by_key(&key(point), key).is_ok());
    }

    fn add_inequality(
        &mut self,
        column: &IndexColumn,
        strategy: u8,
        value: &Datum,
        key_suffix: &[u8],
        env: &dyn Env,
    ) -> PgResult<()> {
        self.excludes_null = true;
        match coerce_to_column(column, value, strategy, env) {
            CoercedValue::NeverTrue => self.is_empty = true,
            CoercedValue::AlwaysTrue => {}
            CoercedValue::Unchanged => self.tighten_bound(column, strategy, value, key_suffix)?,
            CoercedValue::Value(value) => self.tighten_bound(column, strategy, &value, key_suffix)?,
            CoercedValue::NearestValues(values) => {
                self.is_lossy = true;
                match strategy {
                    LESS_STRATEGY | LESS_EQUAL_STRATEGY => {
                        self.tighten_bound(column, LESS_EQUAL_STRATEGY, &values[values.len() - 1], &[])?
                    }
                    _ => self.tighten_bound(column, GREATER_EQUAL_STRATEGY, &values[0], &[])?,
                }
            }
        }
        Ok(())
    }

    /// Adds a bound, keeping the tighter one if that side already has a bound.
    fn tighten_bound(
        &mut self,
        column: &IndexColumn,
        strategy: u8,
        value: &Datum,
        key_suffix: &[u8],
    ) -> PgResult<()> {
        let (start, inclusive) =
            (self.key_buffer.len(), matches!(strategy, LESS_EQUAL_STRATEGY | GREATER_EQUAL_STRATEGY));
        encode_column(column, value, &mut self.key_buffer)?;
        let (value_end, is_first) = (self.key_buffer.len(), (strategy > EQUAL_STRATEGY) != column.descending);
        let end = if is_first { &mut self.start_bound } else { &mut self.end_bound };
        let is_tighter = end.is_none_or(|old| {
            let order = self.key_buffer[start..].cmp(&self.key_buffer[old.start..old.value_end]);
            if order.is_eq() { !inclusive } else { order.is_gt() == is_first }
        });
        if is_tighter {
            self.key_buffer.extend_from_slice(key_suffix);
            *end = Some(ColumnBound { start, value_end, end_offset: self.key_buffer.len(), inclusive });
        }
        Ok(())
    }
}

/// A comparison value coerced to the column's type.
enum CoercedValue {
    /// The value already has the column's type.
    Unchanged,
    Value(Datum),
    /// The values of the column's type that are nearest to the comparison value. Searching for
    /// them may match more rows than the condition does.
    NearestValues(Vec<Datum>),
    /// The comparison is false for every value.
    NeverTrue,
    /// The comparison is true for every non-NULL value.
    AlwaysTrue,
}

/// Coerces a comparison value to the column's type. An integer of another width is converted, or found to be outside
/// the column's range.
#[inline(always)]
fn coerce_to_column(column: &IndexColumn, value: &Datum, strategy: u8, env: &dyn Env) -> CoercedValue {
    let wide = match (value, column.opclass_input_type) {
        (Datum::Int4(_), types::INT4) | (Datum::Int8(_), types::INT8) => return CoercedValue::Unchanged,
        (Datum::Null, _) => return CoercedValue::NeverTrue,
        (Datum::Int2(value), _) => i64::from(*value),
        (Datum::Int4(value), _) => i64::from(*value),
        (Datum::Int8(value), _) => *value,
        _ => {
            return cross_type_search_bounds(value, key_type(column), env)
                .map_or(CoercedValue::Unchanged, CoercedValue::NearestValues);
        }
    };
    let Some((low, high)) = integer_range(key_type(column)) else { return CoercedValue::Unchanged };
    if wide < low {
        return if matches!(strategy, GREATER_EQUAL_STRATEGY | GREATER_STRATEGY) {
            CoercedValue::AlwaysTrue
        } else {
            CoercedValue::NeverTrue
        };
    }
    if wide > high {
        return if matches!(strategy, LESS_STRATEGY | LESS_EQUAL_STRATEGY) {
            CoercedValue::AlwaysTrue
        } else {
            CoercedValue::NeverTrue
        };
    }
    CoercedValue::Value(match key_type(column) {
        types::INT2 => Datum::Int2(wide as i16),
        types::INT4 => Datum::Int4(wide as i32),
        _ => Datum::Int8(wide),
    })
}

fn integer_range(type_oid: Oid) -> Option<(i64, i64)> {
    match type_oid {
        types::INT2 => Some((i64::from(i16::MIN), i64::from(i16::MAX))),
        types::INT4 => Some((i64::from(i32::MIN), i64::from(i32::MAX))),
        types::INT8 => Some((i64::MIN, i64::MAX)),
        _ => None,
    }
}
