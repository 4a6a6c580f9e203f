//! Assigns a scan's row groups to its partitions, with work stealing. Each partition starts with an equal range. When
//! it finishes, it takes half of the longest remaining range, since the matching rows may be clustered and a core may
//! be busy with other work.

use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;

/// The range of row groups that each scan partition has not yet started to read. Initialised when the first partition
/// starts.
#[derive(Clone, Default)]
pub(crate) struct UnreadRowGroupRanges {
    remaining_row_groups: Arc<Mutex<Vec<Range<u32>>>>,
    started_partitions: Arc<Mutex<Vec<usize>>>,
}

/// A scan partition's handle to the range of row groups that it has to read.
#[derive(Clone)]
pub(crate) struct PartitionRowGroupRange {
    ranges: UnreadRowGroupRanges,
    partition: usize,
}

/// Splits a range into `parts` equal pieces and returns the one with index `part`.
pub(crate) fn split_range(all: &Range<u32>, part: usize, parts: usize) -> Range<u32> {
    let bound = |at: usize| all.start + (all.len() * at / parts) as u32;
    bound(part)..bound(part + 1)
}

impl UnreadRowGroupRanges {
    /// Marks a scan partition as started, and returns the range of row groups that it must read. Returns `None` if it
    /// has already been started.
    pub(crate) fn start_partition(
        &self,
        all: &Range<u32>,
        partition: usize,
        partitions: usize,
    ) -> Option<PartitionRowGroupRange> {
        let (mut runs, mut started) = (self.remaining_row_groups.lock(), self.started_partitions.lock());
        if started.contains(&partition) {
            return None;
        }
        started.push(partition);
        if runs.is_empty() {
            runs.extend((0..partitions).map(|part| split_range(all, part, partitions)));
        }
        Some(PartitionRowGroupRange { ranges: self.clone(), partition })
    }
}

impl PartitionRowGroupRange {
    /// Returns the rest of this partition's range or, if it is empty, a range stolen from another. Returns `None` at
    /// the end.
    pub(crate) fn remaining_or_stolen_range(&self) -> Option<Range<u32>> {
        let mut runs = self.ranges.remaining_row_groups.lock();
        if runs[self.partition].is_empty() {
            let longest = runs.iter_mut().max_by_key(|run| run.len())?;
            let taken = longest.end - longest.len() as u32 / 2..longest.end;
            longest.end = taken.start;
            runs[self.partition] = taken;
        }
        Some(runs[self.partition].clone()).filter(|run| !run.is_empty())
    }

    /// Reserves the next row group of the range. Returns false if there is none.
    pub(crate) fn reserve_next_row_group(&self) -> bool {
        self.ranges.remaining_row_groups.lock()[self.partition].next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets the partitions each read one row group, in the order listed in `turns`, and checks which row groups they
    /// get. A partition that has ended gets no more.
    fn check_read_order(all: Range<u32>, partitions: usize, turns: &str, expect: &str) {
        let shares = UnreadRowGroupRanges::default();
        let runs: Vec<PartitionRowGroupRange> =
            (0..partitions).map(|at| shares.start_partition(&all, at, partitions).unwrap()).collect();
        assert!(shares.start_partition(&all, 0, partitions).is_none(), "a second run would have no rows");
        let next = |turn: char| {
            let run = &runs[turn.to_digit(10).unwrap() as usize];
            run.remaining_or_stolen_range()
                .filter(|_| run.reserve_next_row_group())
                .map_or("-".into(), |rest| rest.start.to_string())
        };
        assert_eq!(turns.chars().map(next).collect::<Vec<_>>().join(" "), expect);
    }

    #[test]
    fn each_row_group_is_read_once_and_idle_partitions_steal_work() {
        check_read_order(0..4, 2, "010101", "0 2 1 3 - -");
        check_read_order(0..8, 2, "0000000011", "0 1 2 3 6 7 5 - 4 -");
        check_read_order(10..19, 3, "2221220111000", "16 17 18 13 12 15 10 14 - - 11 - -");
        check_read_order(0..1, 2, "011", "- 0 -");
        check_read_order(0..0, 1, "0", "-");
    }
}
