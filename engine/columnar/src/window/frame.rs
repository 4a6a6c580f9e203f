//! Partitions, peer groups and frames over sorted rows.

use super::reach::Reach;
use arrow::array::ArrayRef;
use arrow::compute::partition;
use arrow::error::ArrowError;
use redoubt_analyze::query::FrameExclude;
use std::ops::Range;

/// The start or end bound of a window frame.
pub(crate) enum Edge {
    /// The start or end of the partition.
    Unbounded,
    /// This many rows after the current row, or before it if negative.
    Rows(i64),
    /// This many peer groups after the current row's group, or before it if negative.
    Groups(i64),
    /// An offset from the current row's ORDER BY key.
    Range(Reach),
}

/// A window frame definition. Neither bound moves backward from one row to the next.
pub(crate) struct Frame {
    pub start: Edge,
    pub end: Edge,
    pub exclude: FrameExclude,
}

impl Frame {
    pub(crate) fn is_partition(&self) -> bool {
        matches!(
            self,
            Frame { start: Edge::Unbounded, end: Edge::Unbounded, exclude: FrameExclude::NoOthers }
        )
    }

    pub(crate) fn has_current_row(&self) -> bool {
        !matches!(
            self.start,
            Edge::Rows(1..) | Edge::Groups(1..) | Edge::Range(Reach { precedes: false, .. })
        ) && !matches!(
            self.end,
            Edge::Rows(..0) | Edge::Groups(..0) | Edge::Range(Reach { precedes: true, .. })
        ) && matches!(self.exclude, FrameExclude::NoOthers | FrameExclude::Ties)
    }
}

/// The rows of a frame, as three ranges: those before the rows that EXCLUDE removes, the current row if only its ties
/// are excluded, and those after. Each range only moves forward.
pub(crate) type Runs = [Range<usize>; 3];

/// Computes the frame of each sorted row.
pub(super) struct Frames<'a> {
    pub frame: &'a Frame,
    pub peers: &'a Peers,
    /// For the start and the end bound, if it is a [`FrameEdge::Range`], its row for each peer group.
    pub reached: [Vec<u32>; 2],
}

impl Frames<'_> {
    /// Returns the frames of all rows, in order.
    pub(super) fn all(&self) -> impl Iterator<Item = Runs> {
        self.peers.places().map(|place| self.of(&place))
    }

    fn of(&self, place: &Place<'_>) -> Runs {
        let start = self.edge(place, &self.frame.start, 0);
        let end = self.edge(place, &self.frame.end, 1).max(start);
        let within = |rows: Range<usize>| rows.start.clamp(start, end)..rows.end.clamp(start, end);
        let own = place.row..place.row + 1;
        let (excluded, kept) = match self.frame.exclude {
            FrameExclude::NoOthers => return [start..end, 0..0, 0..0],
            FrameExclude::CurrentRow => (within(own), 0..0),
            FrameExclude::Group => (within(place.peers()), 0..0),
            FrameExclude::Ties => (within(place.peers()), within(own)),
        };
        [start..excluded.start, kept, excluded.end..end]
    }

    /// Returns the row at the frame's start (`side` 0) or its exclusive end (`side` 1).
    fn edge(&self, place: &Place<'_>, edge: &Edge, side: usize) -> usize {
        let (all, starts) = (place.partition_rows(), place.starts);
        let moved = |from: usize, by: i64| (from + side).saturating_add_signed(by as isize);
        match *edge {
            Edge::Unbounded => [all.start, all.end][side],
            Edge::Rows(by) => moved(place.row, by).clamp(all.start, all.end),
            Edge::Groups(by) => starts[moved(place.group, by).min(starts.len() - 1)],
            Edge::Range(_) => {
                self.reached[side][self.peers.partitions[place.partition].start + place.group] as usize
            }
        }
    }
}

/// The boundaries of partitions and peer groups.
pub(super) struct Peers {
    /// The first row of each peer group, followed by the total number of rows.
    group_starts: Vec<usize>,
    /// The range of peer groups in each partition.
    partitions: Vec<Range<usize>>,
}

/// A row's position within its partition and peer group.
pub(super) struct Place<'a> {
    pub row: usize,
    /// The index of the row's partition, and of its peer group within that partition.
    pub partition: usize,
    pub group: usize,
    /// The part of [`PeerGroups::group_starts`] for the row's partition.
    starts: &'a [usize],
}

impl Peers {
    /// Finds the boundaries in sorted key columns, of which the first `partition_keys` are the PARTITION BY keys.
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

    /// Returns, for each partition, the first row of each of its peer groups, followed by the partition's end.
    pub(super) fn starts(&self) -> impl Iterator<Item = &[usize]> {
        self.partitions.iter().map(|groups| &self.group_starts[groups.start..=groups.end])
    }

    /// Returns the positions of all rows, in order.
    pub(super) fn places(&self) -> impl Iterator<Item = Place<'_>> {
        self.starts().enumerate().flat_map(|(partition, starts)| {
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
}
