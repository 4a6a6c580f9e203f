//! Skip scans, for conditions on an index column when an earlier column has no equality condition.
//!
//! When an entry fails the conditions, the scan computes the nearest key that could pass. It first looks for that key
//! in its batch (the entries copied from the current leaf). Failing that, it reads the next leaf if it skipped only a
//! small part of the batch, and otherwise searches from the root. So an earlier column with many distinct values costs
//! about as many pages as a plain scan, and one with few costs up to two searches per value.

use super::{BTreeScan, KeyRange, ScanContinuation, ScanState, prefix_successor};
use crate::btree::node::NO_SIBLING;
use crate::heap::Direction;
use redoubt_functions::key::KeyLayout;
use std::ops::Bound;

/// The length up to which a run of entries with the same earlier columns is tested entry by entry.
const MAX_ENTRIES_TESTED_SINGLY: usize = 8;

/// The condition on one index column. A scan's filter has one `ColumnFilter` for each column, up to the last column
/// with a condition.
pub struct ColumnFilter {
    /// The allowed ranges for the part of the key that starts at this column. They are sorted and disjoint.
    pub ranges: Vec<KeyRange>,
    /// How to find where this column ends in a key, and thus where the next column starts.
    pub column_end_rule: ColumnLengthSource,
}

/// How to find where a column ends.
pub enum ColumnLengthSource {
    /// Each range of allowed values for this column contains a single value, so the column is as long as that value.
    SameLengthAsValue,
    /// The column's length follows from the key layout of its type (first field) and whether the column is descending
    /// (second field). If the type has no layout, later columns are not checked.
    FromType(Option<KeyLayout>, bool),
}

/// The action taken by [`BTreeScan::skip`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SkipAction {
    /// Nothing was skipped, because the entry passes the filter.
    None,
    /// Entries were skipped within the current batch.
    WithinBatch,
    /// The next entry will be searched from the root.
    SearchFromRoot,
}

/// Returns `None` if `key` passes the filter. Otherwise returns the offset of the failing column in the key, and that
/// column's next allowed range in scan direction.
pub(super) fn find_failing_column<'f>(
    filter: &'f [ColumnFilter],
    key: &[u8],
    is_forward: bool,
) -> Option<(usize, Option<&'f KeyRange>)> {
    let mut start = 0;
    for ColumnFilter { ranges, column_end_rule: column_end } in filter {
        let rest = key.get(start..)?;
        let at = ranges.partition_point(|range| {
            range.requested_range().high.as_deref().is_some_and(|high| high <= rest)
        });
        let low = ranges.get(at).map(|range| range.requested_range().low.as_deref().unwrap_or_default());
        let Some(low) = low.filter(|low| *low <= rest) else {
            return Some((start, if is_forward { ranges.get(at) } else { ranges[..at].last() }));
        };
        start += match *column_end {
            ColumnLengthSource::SameLengthAsValue => low.len(),
            ColumnLengthSource::FromType(layout, descending) => layout?.first_column_len(descending, rest)?,
        };
    }
    None
}

/// Like `partition_point`, but its cost grows with the result instead of the number of items.
fn count_leading<T>(items: &[T], is_leading: impl Fn(&T) -> bool) -> usize {
    let mut end = 1;
    while items.get(end - 1).is_some_and(&is_leading) {
        end *= 2;
    }
    end / 2 + items[end / 2..items.len().min(end - 1)].partition_point(is_leading)
}

impl BTreeScan {
    /// Tests the current entry against `filter`. If it fails, also skips the following entries that are certain to
    /// fail. The scan cannot change direction after that.
    pub fn skip(&mut self, filter: &[ColumnFilter], direction: Direction) -> SkipAction {
        let (key, is_forward) = (self.entry().key, direction == Direction::Forward);
        let Some((start, next)) = find_failing_column(filter, key, is_forward) else {
            return SkipAction::None;
        };
        let prefix = &key[..start];
        let (bytes, entries) = (&self.batch.bytes, &self.batch.spans);
        let following = &entries[self.next_in_batch..];
        // Where few entries share the earlier columns, testing each is cheaper than computing a key to resume at.
        let is_in_short_run = |at: usize, prefix: &[u8]| {
            let later = &entries[(at + MAX_ENTRIES_TESTED_SINGLY).min(entries.len() - 1)];
            !bytes[later.key.clone()].starts_with(prefix)
        };
        if is_in_short_run(self.next_in_batch, prefix) {
            let fails_in_short_run = |at: &usize| {
                let key = &bytes[entries[*at].key.clone()];
                find_failing_column(filter, key, is_forward)
                    .is_some_and(|(start, _)| is_in_short_run(*at, &key[..start]))
            };
            self.next_in_batch += (self.next_in_batch..entries.len()).take_while(fails_in_short_run).count();
            return SkipAction::WithinBatch;
        }
        let within = |bound: &Option<Vec<u8>>| [prefix, bound.as_deref().unwrap_or_default()].concat();
        // The scan resumes at this key, or below it if scanning backward.
        let bound = match next.map(KeyRange::requested_range) {
            Some(range) => within(if is_forward { &range.low } else { &range.high }),
            None if is_forward => {
                prefix_successor(prefix).unwrap_or_else(|| self.range.upper_bound().to_vec())
            }
            None => prefix.to_vec(),
        };
        let passed = count_leading(following, |entry| (bytes[entry.key.clone()] < *bound) == is_forward);
        self.next_in_batch += passed;
        let is_last = matches!(
            self.state,
            ScanState::InBatch(ScanContinuation::Forward(NO_SIBLING) | ScanContinuation::Backward(None))
        );
        if self.next_in_batch < entries.len() || is_last || 2 * (passed + 1) < entries.len() {
            return SkipAction::WithinBatch;
        }
        let KeyRange { low, high, .. } = self.range.requested_range();
        let (low, high) =
            if is_forward { (Some(&*bound), high.as_deref()) } else { (low.as_deref(), Some(&*bound)) };
        let rest = KeyRange::new(
            Bound::Included(low.unwrap_or_default()),
            high.map_or(Bound::Unbounded, Bound::Excluded),
        );
        self.rescan(rest);
        if self.range.is_empty { SkipAction::WithinBatch } else { SkipAction::SearchFromRoot }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn leading_items_are_counted_for_every_length() {
        for len in 0..40 {
            let items = Vec::from_iter(0..len);
            (0..=len).for_each(|count| assert_eq!(super::count_leading(&items, |item| *item < count), count));
        }
    }
}
