//! An index for locating many points in the same polygons. `geo` has such an index, but building it cannot be
//! cancelled.

use super::parts::rings;
use super::segments::{orientation, segments};
use crate::calls::count_steps_and_check_interrupts;
use geo::coordinate_position::CoordPos;
use geo::orient::Direction;
use geo::{Coord, Line, Orient, Orientation, Polygon};

/// The number of children of a node in the tree of Y ranges. The children are polygon sides or nodes of the level
/// below.
const FAN_OUT: usize = 4;

/// A Y range, as minimum and maximum.
type YRange = [f64; 2];

/// An index for locating points in polygons: the polygons' sides sorted by Y, with a tree of their Y ranges.
pub struct PointInPolygonIndex {
    /// The polygon sides, each directed so that the interior is on its left.
    sides: Vec<Line>,
    /// The levels of the tree of Y ranges, bottom up. The first has one range per polygon side, and the last has a
    /// single range.
    y_range_tree_levels: Vec<Vec<YRange>>,
}

impl PointInPolygonIndex {
    pub fn new(polygons: &[Polygon]) -> PointInPolygonIndex {
        let mut sides = Vec::new();
        for polygon in polygons {
            sides.extend(segments(rings(&polygon.orient(Direction::Default))).map(|side| side.line));
        }
        sides.sort_by(|a, b| {
            count_steps_and_check_interrupts(1);
            (a.start.y + a.end.y).total_cmp(&(b.start.y + b.end.y))
        });
        let span = |Line { start, end }: &Line| [start.y.min(end.y), start.y.max(end.y)];
        let around = |spans: &[YRange]| spans.iter().fold(spans[0], |a, b| [a[0].min(b[0]), a[1].max(b[1])]);
        let levels = std::iter::successors(Some(Vec::from_iter(sides.iter().map(span))), |below| {
            (below.len() > 1).then(|| below.chunks(FAN_OUT).map(around).collect())
        });
        PointInPolygonIndex { y_range_tree_levels: levels.collect(), sides }
    }

    pub fn locate(&self, at: Coord) -> CoordPos {
        match self.winding_number(at, self.y_range_tree_levels.len() - 1, 0) {
            None => CoordPos::OnBoundary,
            Some(0) => CoordPos::Outside,
            Some(_) => CoordPos::Inside,
        }
    }

    /// Returns the contribution to the winding number around `at` from the polygon sides under a group of sibling tree
    /// nodes, starting at `first`. Returns `None` if the point lies on one of those sides.
    fn winding_number(&self, at: Coord, level: usize, first: usize) -> Option<isize> {
        count_steps_and_check_interrupts(1);
        let mut sum = 0;
        for (index, [low, high]) in
            (first..).zip(self.y_range_tree_levels[level][first..].iter().take(FAN_OUT))
        {
            if *low <= at.y && at.y <= *high {
                sum += match level {
                    0 => winding_contribution(self.sides[index], at)?,
                    _ => self.winding_number(at, level - 1, index * FAN_OUT)?,
                };
            }
        }
        Some(sum)
    }
}

/// Returns one polygon side's contribution to the winding number around the point `at`, which must be within the side's
/// Y range. The result is 1 if the side passes east of `at` going up, -1 if it does so going down, and otherwise 0. The
/// side's upper end point is excluded. Returns `None` if `at` is on the side.
fn winding_contribution(Line { start, end }: Line, at: Coord) -> Option<isize> {
    if start.x.max(end.x) < at.x {
        return Some(0);
    }
    match orientation(start, end, at) {
        Orientation::Collinear if start.x.min(end.x) <= at.x => None,
        Orientation::CounterClockwise if at.y < end.y => Some(1),
        Orientation::Clockwise if at.y < start.y => Some(-1),
        _ => Some(0),
    }
}
