//! Partitions, peers and frames of sorted rows.

use arrow::array::ArrayRef;
use arrow::compute::partition;
use arrow::error::ArrowError;
use std::ops::Range;

/// One end of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Edge {
    /// The partition's.
    Unbounded,
    /// So many rows after the current one; before it if negative.
    Rows(i64),
    /// The same in groups of peers.
    Groups(i64),
}

/// A frame without EXCLUDE. From row to row, neither of its ends moves back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame {
    pub start: Edge,
    pub end: Edge,
}

impl Frame {
    pub(crate) fn is_partition(self) -> bool {
        self.start == Edge::Unbounded && self.end == Edge::Unbounded
    }

    pub(crate) fn has_current_row(self) -> bool {
        !matches!(self.start, Edge::Rows(1..) | Edge::Groups(1..))
            && !matches!(self.end, Edge::Rows(..0) | Edge::Groups(..0))
    }
}

/// Where partitions and groups of peers begin.
pub(super) struct Peers {
    /// The first row of each group; then the number of rows.
    group_starts: Vec<usize>,
    /// The groups of each partition.
    partitions: Vec<Range<usize>>,
}

/// Where a row stands.
pub(super) struct Place<'a> {
    pub row: usize,
    /// The numbers of its partition, and of its group in there.
    pub partition: usize,
    pub group: usize,
    /// [`Peers::group_starts`] of its partition.
    starts: &'a [usize],
}

impl Peers {
    /// Of sorted keys, the first of which are the partitions'.
    pub(super) fn new(keys: &[ArrayRef], partition_keys: usize, rows: usize) -> Result<Peers, ArrowError> {
        let runs = |keys: &[ArrayRef]| match (keys, rows) {
            (_, 0) => Ok(Vec::new()),
            ([], _) => Ok(std::iter::once(0..rows).collect()),
            _ => partition(keys).map(|runs| runs.ranges()),
        };
        let group_starts: Vec<usize> = runs(keys)?.iter().map(|run| run.start).chain([rows]).collect();
        let mut next = 0;
        let groups_of = |rows: Range<usize>| {
            let first = next;
            next += group_starts[first..].iter().take_while(|start| **start < rows.end).count();
            first..next
        };
        let partitions = runs(&keys[..partition_keys])?.into_iter().map(groups_of).collect();
        Ok(Peers { group_starts, partitions })
    }

    pub(super) fn partitions(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn rows(&self) -> usize {
        self.group_starts.last().copied().unwrap_or(0)
    }

    /// Of all rows, in order.
    pub(super) fn places(&self) -> impl Iterator<Item = Place<'_>> {
        self.partitions.iter().enumerate().flat_map(|(partition, groups)| {
            let starts = &self.group_starts[groups.start..=groups.end];
            starts.windows(2).enumerate().flat_map(move |(group, ends)| {
                (ends[0]..ends[1]).map(move |row| Place { row, partition, group, starts })
            })
        })
    }
}

impl Place<'_> {
    pub(super) fn partition_rows(&self) -> Range<usize> {
        self.starts[0]..self.starts[self.starts.len() - 1]
    }

    pub(super) fn peers(&self) -> Range<usize> {
        self.starts[self.group]..self.starts[self.group + 1]
    }

    pub(super) fn frame(&self, frame: Frame) -> Range<usize> {
        let all = self.partition_rows();
        let moved = |from: usize, by: i64| from.saturating_add_signed(by as isize);
        // The end lies one further than what its edge names.
        let at = |edge, further: usize, unbounded| match edge {
            Edge::Unbounded => unbounded,
            Edge::Rows(by) => moved(self.row + further, by).clamp(all.start, all.end),
            Edge::Groups(by) => self.starts[moved(self.group + further, by).min(self.starts.len() - 1)],
        };
        let start = at(frame.start, 0, all.start);
        start..at(frame.end, 1, all.end).max(start)
    }
}
