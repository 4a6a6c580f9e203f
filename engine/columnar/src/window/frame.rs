//! Partitions, peers and frames of sorted rows.

use super::reach::Reach;
use arrow::array::ArrayRef;
use arrow::compute::partition;
use arrow::error::ArrowError;
use redoubt_analyze::query::FrameExclude;
use std::ops::Range;

/// One end of a frame.
pub(crate) enum Edge {
    /// The partition's.
    Unbounded,
    /// So many rows after the current one; before it if negative.
    Rows(i64),
    /// The same in groups of peers.
    Groups(i64),
    /// At a distance from the current row's key.
    Range(Reach),
}

/// A frame. From row to row, neither of its ends moves back.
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

/// The rows of a frame: those before what EXCLUDE leaves out, the current row among its excluded ties, and those behind.
/// Each of the three moves forward only.
pub(crate) type Runs = [Range<usize>; 3];

/// The frames of sorted rows.
pub(super) struct Frames<'a> {
    pub frame: &'a Frame,
    pub peers: &'a Peers,
    /// For the start and for the end, if it is an [`Edge::Range`]: its row for each group of peers.
    pub reached: [Vec<u32>; 2],
}

impl Frames<'_> {
    /// Of all rows, in order.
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

    /// The start, 0, or the end, which lies one further than what its edge names.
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

    /// For each partition: the first row of each of its groups, then its end.
    pub(super) fn starts(&self) -> impl Iterator<Item = &[usize]> {
        self.partitions.iter().map(|groups| &self.group_starts[groups.start..=groups.end])
    }

    /// Of all rows, in order.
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
