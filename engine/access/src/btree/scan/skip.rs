//! Skip scans: conditions on later columns, behind a column that has no equality.
//!
//! An entry that fails them tells the nearest key that could pass. The scan goes there within its batch, by the next
//! leaf if little of the batch is passed over, or else from the root. So a column with many values costs about as many
//! pages as a plain scan, and one with few costs up to two searches for each.

use super::{BTreeScan, KeyRange, Next, State, behind};
use crate::btree::node::NONE;
use crate::heap::Direction;
use redoubt_functions::key::Layout;
use std::ops::Bound;

/// What is asked of one column. A filter has one for each column up to the last that has a condition.
pub struct ColumnFilter {
    /// Of the key from this column on; in order, and disjoint.
    pub ranges: Vec<KeyRange>,
    /// How to find the next column.
    pub end: ColumnEnd,
}

/// How to find where a column ends.
pub enum ColumnEnd {
    /// Each range is one value.
    OfValue,
    /// By the layout of its type, and whether it is descending. Without a layout, later columns are not looked at.
    OfType(Option<Layout>, bool),
}

/// What [`BTreeScan::skip`] has done.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Skip {
    /// Nothing: the entry passes.
    None,
    /// It has passed over entries of its batch.
    Near,
    /// The next entry will be searched from the root.
    Search,
}

/// Why a key fails: where the column begins, and the range of it that comes next in the scan's direction.
pub(super) fn mismatch<'f>(
    filter: &'f [ColumnFilter],
    key: &[u8],
    is_forward: bool,
) -> Option<(usize, Option<&'f KeyRange>)> {
    let mut start = 0;
    for ColumnFilter { ranges, end } in filter {
        let rest = key.get(start..)?;
        let at =
            ranges.partition_point(|range| range.exact().high.as_deref().is_some_and(|high| high <= rest));
        let low = ranges.get(at).map(|range| range.exact().low.as_deref().unwrap_or_default());
        let Some(low) = low.filter(|low| *low <= rest) else {
            return Some((start, if is_forward { ranges.get(at) } else { ranges[..at].last() }));
        };
        start += match *end {
            ColumnEnd::OfValue => low.len(),
            ColumnEnd::OfType(layout, descending) => layout?.column_bytes(descending, rest)?,
        };
    }
    None
}

impl BTreeScan {
    /// Tests the current entry. If it fails, the scan passes over those that must fail too, and may not turn round.
    pub fn skip(&mut self, filter: &[ColumnFilter], direction: Direction) -> Skip {
        let (key, is_forward) = (self.entry().key, direction == Direction::Forward);
        let Some((start, next)) = mismatch(filter, key, is_forward) else { return Skip::None };
        let prefix = &key[..start];
        let within = |bound: &Option<Vec<u8>>| [prefix, bound.as_deref().unwrap_or_default()].concat();
        // The scan goes on at this key, or backward below it.
        let bound = match next.map(KeyRange::exact) {
            Some(range) => within(if is_forward { &range.low } else { &range.high }),
            None if is_forward => behind(prefix).unwrap_or_else(|| self.range.end().to_vec()),
            None => prefix.to_vec(),
        };
        let (bytes, entries) = (&self.batch.bytes, &self.batch.spans);
        let passed =
            entries[self.at..].partition_point(|entry| (bytes[entry.key.clone()] < *bound) == is_forward);
        self.at += passed;
        let is_last = matches!(self.state, State::Going(Next::Forward(NONE) | Next::Backward(None)));
        if self.at < entries.len() || is_last || 2 * (passed + 1) < entries.len() {
            return Skip::Near;
        }
        let KeyRange { low, high, .. } = self.range.exact();
        let (low, high) =
            if is_forward { (Some(&*bound), high.as_deref()) } else { (low.as_deref(), Some(&*bound)) };
        let rest = KeyRange::new(
            Bound::Included(low.unwrap_or_default()),
            high.map_or(Bound::Unbounded, Bound::Excluded),
        );
        self.rescan(rest);
        if self.range.is_empty { Skip::Near } else { Skip::Search }
    }
}
