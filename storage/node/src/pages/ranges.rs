//! Sets of page numbers, held as ranges.

use std::collections::BTreeMap;
use std::ops::Range;

/// A set of page numbers. Its ranges neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageRanges {
    end_by_start: BTreeMap<u64, u64>,
}

impl PageRanges {
    /// Whether the set has no page.
    pub fn is_empty(&self) -> bool {
        self.end_by_start.is_empty()
    }

    /// Returns the number of ranges.
    pub fn range_count(&self) -> usize {
        self.end_by_start.len()
    }

    /// Returns the number of pages.
    pub fn page_count(&self) -> u64 {
        self.iter().map(|range| range.end - range.start).sum()
    }

    /// Whether the set has a page.
    pub fn contains(&self, page: u64) -> bool {
        self.end_by_start.range(..=page).next_back().is_some_and(|(_, end)| page < *end)
    }

    /// Returns the ranges in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.end_by_start.iter().map(|(start, end)| *start..*end)
    }

    /// Returns the parts of the ranges that lie within `bounds`, in ascending order.
    pub fn within(&self, bounds: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let before = self.end_by_start.range(..bounds.start).next_back();
        let inside = self.end_by_start.range(bounds.start..bounds.end.max(bounds.start));
        let clip = move |(start, end): (&u64, &u64)| bounds.start.max(*start)..bounds.end.min(*end);
        before.into_iter().chain(inside).map(clip).filter(|range| !range.is_empty())
    }

    /// Adds a range of pages.
    pub fn insert(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        self.remove(range.clone());
        let end = self.end_by_start.remove(&range.end).unwrap_or(range.end);
        let touching =
            self.end_by_start.range(..range.start).next_back().filter(|(_, end)| **end == range.start);
        let start = touching.map_or(range.start, |(start, _)| *start);
        self.end_by_start.insert(start, end);
    }

    /// Removes a range of pages.
    pub fn remove(&mut self, range: Range<u64>) {
        while !range.is_empty()
            && let Some((&start, &end)) = self.end_by_start.range(..range.end).next_back()
            && end > range.start
        {
            self.end_by_start.remove(&start);
            let remainders = [(start, range.start), (range.end, end)];
            self.end_by_start.extend(remainders.into_iter().filter(|(start, end)| start < end));
        }
    }

    /// Removes one page.
    pub fn remove_page(&mut self, page: u64) {
        self.remove(page..page + 1);
    }
}

impl Extend<Range<u64>> for PageRanges {
    fn extend<I: IntoIterator<Item = Range<u64>>>(&mut self, ranges: I) {
        ranges.into_iter().for_each(|range| self.insert(range));
    }
}

impl FromIterator<Range<u64>> for PageRanges {
    fn from_iter<I: IntoIterator<Item = Range<u64>>>(ranges: I) -> Self {
        let mut set = Self::default();
        set.extend(ranges);
        set
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_of_ranges_equals_a_set_of_pages() {
        let all = || (0..6).flat_map(|start| (0..7).map(move |end| start..end));
        for pages in 0..64_u64 {
            let has = |page: &u64| pages >> page & 1 == 1;
            let set_of =
                |has: &dyn Fn(&u64) -> bool| PageRanges::from_iter((0..7).filter(has).map(|p| p..p + 1));
            let set = set_of(&has);
            assert!((0..7).all(|page| set.contains(page) == has(&page)));
            for range in all() {
                let mut larger = set.clone();
                larger.insert(range.clone());
                assert_eq!(larger, set_of(&|page| has(page) || range.contains(page)));
                let mut smaller = set.clone();
                smaller.remove(range.clone());
                assert_eq!(smaller, set_of(&|page| has(page) && !range.contains(page)));
                assert!(set.within(range.clone()).flatten().eq(range.filter(has)));
            }
        }
    }
}
