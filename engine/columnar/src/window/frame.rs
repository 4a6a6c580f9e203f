//! Partitions, peer groups and frames over sorted rows.

use super::range_offset::RangeOffset;
use arrow::array::ArrayRef;
use arrow::compute::partition;
use arrow::error::ArrowError;
use redoubt_analyze::query::FrameExclude;
use std::ops::Range;

/// The start or end bound of a window frame.
pub(crate) enum FrameEdge {
    /// The start or end of the partition.
    Unbounded,
    /// The bound is this many rows after the current row, or before it if negative.
    Rows(i64),
    /// The bound is this many peer groups after the current row's group, or before it if negative.
    Groups(i64),
    /// An offset from the current row's ORDER BY key.
    Range(RangeOffset),
}

/// A window frame definition. Neither bound moves backward from one row to the next.
pub(crate) struct FrameSpec {
    pub start: FrameEdge,
    pub end: FrameEdge,
    pub exclude: FrameExclude,
}

impl FrameSpec {
    pub(crate) fn is_whole_partition(&self) -> bool {
        matches!(
            self,
            FrameSpec {
                start: FrameEdge::Unbounded,
                end: FrameEdge::Unbounded,
                exclude: FrameExclude::NoOthers
            }
        )
    }

    pub(crate) fn includes_current_row(&self) -> bool {
        !matches!(
            self.start,
            FrameEdge::Rows(1..)
                | FrameEdge::Groups(1..)
                | FrameEdge::Range(RangeOffset { is_preceding: false, .. })
        ) && !matches!(
            self.end,
            FrameEdge::Rows(..0)
                | FrameEdge::Groups(..0)
                | FrameEdge::Range(RangeOffset { is_preceding: true, .. })
        ) && matches!(self.exclude, FrameExclude::NoOthers | FrameExclude::Ties)
    }
}

/// The rows of a window frame, as three ranges: the rows before those that EXCLUDE removes; the current row, if EXCLUDE
/// TIES keeps it; and the rows after. From one row to the next, each range only moves forward.
pub(crate) type FrameRanges = [Range<usize>; 3];

/// Computes the frame of each sorted row.
pub(super) struct FrameCalculator<'a> {
    pub frame: &'a FrameSpec,
    pub peers: &'a PeerGroups,
    /// The precomputed row numbers for RANGE bounds with an offset: one list for the start bound and one for the end
    /// bound, each with one entry per peer group.
    pub range_bounds: [Vec<u32>; 2],
}

impl FrameCalculator<'_> {
    /// Returns the frames of all rows, in order.
    pub(super) fn all_frames(&self) -> impl Iterator<Item = FrameRanges> {
        self.peers.positions().map(|position| self.frame_for_row(&position))
    }

    fn frame_for_row(&self, position: &RowPosition<'_>) -> FrameRanges {
        let start = self.edge_row(position, &self.frame.start, 0);
        let end = self.edge_row(position, &self.frame.end, 1).max(start);
        let within = |rows: Range<usize>| rows.start.clamp(start, end)..rows.end.clamp(start, end);
        let own = position.row..position.row + 1;
        let (excluded, kept) = match self.frame.exclude {
            FrameExclude::NoOthers => return [start..end, 0..0, 0..0],
            FrameExclude::CurrentRow => (within(own), 0..0),
            FrameExclude::Group => (within(position.peer_rows()), 0..0),
            FrameExclude::Ties => (within(position.peer_rows()), within(own)),
        };
        [start..excluded.start, kept, excluded.end..end]
    }

    /// Returns the row at the frame's start (`side` 0) or its exclusive end (`side` 1).
    fn edge_row(&self, position: &RowPosition<'_>, edge: &FrameEdge, side: usize) -> usize {
        let (all, starts) = (position.partition_rows(), position.group_starts);
        let moved = |from: usize, by: i64| (from + side).saturating_add_signed(by as isize);
        match *edge {
            FrameEdge::Unbounded => [all.start, all.end][side],
            FrameEdge::Rows(by) => moved(position.row, by).clamp(all.start, all.end),
            FrameEdge::Groups(by) => starts[moved(position.group_index, by).min(starts.len() - 1)],
            FrameEdge::Range(_) => {
                self.range_bounds[side]
                    [self.peers.partitions[position.partition_index].start + position.group_index]
                    as usize
            }
        }
    }
}

/// The boundaries of partitions and peer groups.
pub(super) struct PeerGroups {
    /// The first row of each peer group, followed by the total number of rows.
    group_starts: Vec<usize>,
    /// The range of peer groups in each partition.
    partitions: Vec<Range<usize>>,
}

/// A row's position within its partition and peer group.
pub(super) struct RowPosition<'a> {
    pub row: usize,
    /// The index of the row's partition.
    pub partition_index: usize,
    pub group_index: usize,
    /// The part of [`PeerGroups::group_starts`] for the row's partition.
    group_starts: &'a [usize],
}

impl PeerGroups {
    /// Finds the partition and peer group boundaries in sorted key columns, of which the first `partition_key_count`
    /// are the PARTITION BY keys.
    pub(super) fn new(
        keys: &[ArrayRef],
        partition_key_count: usize,
        rows: usize,
    ) -> Result<PeerGroups, ArrowError> {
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
        let partitions = runs(&keys[..partition_key_count])?.into_iter().map(groups_of).collect();
        Ok(PeerGroups { group_starts, partitions })
    }

    pub(super) fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn row_count(&self) -> usize {
        self.group_starts.last().copied().unwrap_or(0)
    }

    /// Returns, for each partition, the first row of each of its peer groups, followed by the partition's end.
    pub(super) fn group_starts_by_partition(&self) -> impl Iterator<Item = &[usize]> {
        self.partitions.iter().map(|groups| &self.group_starts[groups.start..=groups.end])
    }

    /// Returns the positions of all rows, in order.
    pub(super) fn positions(&self) -> impl Iterator<Item = RowPosition<'_>> {
        self.group_starts_by_partition().enumerate().flat_map(|(partition_index, group_starts)| {
            group_starts.windows(2).enumerate().flat_map(move |(group_index, ends)| {
                (ends[0]..ends[1]).map(move |row| RowPosition {
                    row,
                    partition_index,
                    group_index,
                    group_starts,
                })
            })
        })
    }
}

impl RowPosition<'_> {
    pub(super) fn partition_rows(&self) -> Range<usize> {
        self.group_starts[0]..self.group_starts[self.group_starts.len() - 1]
    }

    pub(super) fn peer_rows(&self) -> Range<usize> {
        self.group_starts[self.group_index]..self.group_starts[self.group_index + 1]
    }
}
