//! The B-tree key ranges that a search has to read.

use super::MAX_RETAINED_BUFFER_BYTES;
use super::column_range::ColumnRange;
use crate::exec::Exec;
use crate::index_key::hash_code;
use redoubt_access::KeyRange;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use redoubt_plan::metadata::{IndexColumn, IndexForm, IndexInfo, SupportFunction};
use redoubt_plan::scan::{IndexCondition, IndexTest};
use redoubt_txn::Isolation;
use std::ops::Bound::Included;
use std::ops::Range;

/// The key ranges of one search. Their buffers are reused for the next.
#[derive(Default)]
pub(crate) struct KeyRanges {
    ranges: Vec<KeyRange>,
    /// The indices of the ranges that have not been read yet.
    unread_range_indexes: Range<usize>,
    need_no_recheck: bool,
    column_range: ColumnRange,
    /// All combinations of values of the leading equality columns, concatenated.
    prefixes: Vec<u8>,
    /// The end offset of each prefix except the last.
    prefix_ends: Vec<usize>,
}

impl KeyRanges {
    /// Computes the ranges that can contain matching rows, in index order.
    pub(crate) fn compute<'a>(
        &mut self,
        x: &mut Exec<'a>,
        index: &IndexInfo,
        conditions: &'a [IndexCondition],
    ) -> PgResult<()> {
        self.clear();
        self.prefixes.clear();
        self.prefix_ends.clear();
        self.need_no_recheck = index.is_ordered();
        if let IndexForm::Hash(functions) = &index.form {
            for code in hash_codes(x, functions, &index.columns[0], conditions)? {
                let key = &code.to_be_bytes()[..];
                push_range(&mut self.ranges, &mut self.unread_range_indexes)
                    .set(Included(key), Included(key));
            }
            return Ok(());
        }
        let (mut unused, mut bounded) = (conditions.len(), None);
        for at in 0..index.key_column_count {
            if unused == 0 {
                break;
            }
            let used = self.column_range.compute(x, index, at, conditions)?;
            if self.column_range.is_empty {
                return Ok(());
            }
            self.need_no_recheck &= self.column_range.is_exact();
            // A wider range would also be a wider predicate lock.
            if self.column_range.equal_values().len() > 1
                && redoubt_plan::prefers_skip_scan_for_array(
                    self.prefix_ends.len() + 1,
                    self.column_range.equal_values().len(),
                )
                && x.ctx.storage.txn.isolation() != Isolation::Serializable
            {
                break;
            }
            unused -= used;
            if self.column_range.equal_values().len() == 0 {
                bounded = Some(&index.columns[at]);
                break;
            }
            self.extend_prefixes();
        }
        self.need_no_recheck &= unused == 0;
        for at in 0..self.prefix_ends.len() + 1 {
            let (prefix, range) = (
                prefix_at(&self.prefixes, &self.prefix_ends, at),
                push_range(&mut self.ranges, &mut self.unread_range_indexes),
            );
            match bounded {
                Some(column) => self.column_range.fill_key_range(prefix, column, range)?,
                None => range.set(Included(prefix), Included(prefix)),
            }
            self.need_no_recheck &= !range.has_widened_bounds();
        }
        Ok(())
    }

    /// Extends the key prefixes by one column, combining each prefix with each value that the column may equal. Both
    /// lists are in ascending order, so the result is too.
    #[inline]
    fn extend_prefixes(&mut self) {
        if self.prefix_ends.is_empty() && self.column_range.equal_values().len() == 1 {
            return self.column_range.equal_values().for_each(|point| self.prefixes.extend_from_slice(point));
        }
        let (shorter, ends) = (self.prefixes.clone(), self.prefix_ends.clone());
        self.prefixes.clear();
        self.prefix_ends.clear();
        for at in 0..=ends.len() {
            for point in self.column_range.equal_values() {
                self.prefixes.extend_from_slice(prefix_at(&shorter, &ends, at));
                self.prefixes.extend_from_slice(point);
                self.prefix_ends.push(self.prefixes.len());
            }
        }
        self.prefix_ends.pop();
    }

    /// Whether every key in the ranges satisfies all conditions.
    pub(crate) fn are_exact(&self) -> bool {
        self.need_no_recheck
    }

    /// Returns the ranges that have not been read yet.
    pub(crate) fn unread_ranges(&self) -> &[KeyRange] {
        &self.ranges[self.unread_range_indexes.clone()]
    }

    /// Returns the next range to read. The caller may take it by swapping it with another [`KeyRange`].
    pub(crate) fn take_next(&mut self) -> Option<&mut KeyRange> {
        self.unread_range_indexes.next().map(|at| &mut self.ranges[at])
    }

    pub(crate) fn reverse(&mut self) {
        self.ranges[self.unread_range_indexes.clone()].reverse();
    }

    pub(crate) fn clear(&mut self) {
        self.unread_range_indexes = 0..0;
    }

    /// Frees the buffers if they are large.
    pub(crate) fn reset(&mut self) {
        let ranges: usize =
            self.ranges.iter().map(|range| size_of::<KeyRange>() + range.allocated_bytes()).sum();
        if ranges + self.prefixes.capacity() + self.column_range.allocated_bytes() > MAX_RETAINED_BUFFER_BYTES
        {
            *self = Self::default();
        }
    }
}

/// Appends a key range and returns it for the caller to fill in. Reuses a previously allocated one if possible.
#[inline]
fn push_range<'r>(all: &'r mut Vec<KeyRange>, remaining: &mut Range<usize>) -> &'r mut KeyRange {
    if all.len() == remaining.end {
        all.push(KeyRange::all());
    }
    remaining.end += 1;
    &mut all[remaining.end - 1]
}

#[inline]
fn prefix_at<'p>(prefixes: &'p [u8], ends: &[usize], at: usize) -> &'p [u8] {
    &prefixes
        [at.checked_sub(1).map_or(0, |before| ends[before])..ends.get(at).copied().unwrap_or(prefixes.len())]
}

/// Returns the hash codes to look up in a hash index: those that satisfy all of the conditions.
fn hash_codes<'a>(
    x: &mut Exec<'a>,
    functions: &[(Oid, SupportFunction)],
    column: &IndexColumn,
    conditions: &'a [IndexCondition],
) -> PgResult<Vec<u32>> {
    let mut left: Option<Vec<u32>> = None;
    for condition in conditions {
        let (type_oid, values) = match &condition.test {
            IndexTest::Compare { value, type_oid, .. } => (*type_oid, vec![x.eval_value(value)?.clone()]),
            IndexTest::AnyOf { array, element_type_oid: type_oid, .. } => match x.eval_value(array)? {
                Datum::Array(array) => (*type_oid, array.elems.to_vec()),
                _ => (*type_oid, Vec::new()),
            },
            // A hash index is never searched with these tests.
            IndexTest::IsNull | IndexTest::NotNull => continue,
        };
        let values = values.iter().filter(|value| !value.is_null());
        let codes = values.map(|value| hash_code(functions, column, (type_oid, value), x.ctx.env));
        let mut codes: Vec<u32> = codes.collect::<PgResult<_>>()?;
        codes.retain(|code| left.as_ref().is_none_or(|left| left.contains(code)));
        left = Some(codes);
    }
    let mut codes = left.unwrap_or_default();
    codes.sort_unstable();
    codes.dedup();
    Ok(codes)
}
