//! Line segments, R-trees of them, and basic operations on 2D coordinates.

use crate::calls::{count_steps_and_check_interrupts, interruptible};
use geo::kernels::RobustKernel;
use geo::{Coord, Kernel, Line, LineString, Orientation, Vector2DOps};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::{AABB, Envelope, Point, PointDistance, RTree, RTreeObject};
use std::cmp::Ordering;
use std::ops::Deref;

/// A bounding box, in the representation that R-trees use.
pub type BBox = AABB<[f64; 2]>;

/// A hashable representation of a position.
pub type CoordKey = (u64, u64);

/// A segment, with the index of its path and its index within that path.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Segment {
    pub line: Line,
    pub path_index: usize,
    pub index_in_path: usize,
}

impl Segment {
    pub fn path_and_index(&self) -> (usize, usize) {
        (self.path_index, self.index_in_path)
    }
}

impl RTreeObject for Segment {
    type Envelope = BBox;

    fn envelope(&self) -> BBox {
        count_steps_and_check_interrupts(1);
        bbox_from_corners(self.line.start, self.line.end)
    }
}

impl PointDistance for Segment {
    fn distance_2(&self, point: &[f64; 2]) -> f64 {
        count_steps_and_check_interrupts(1);
        let point = Coord::from(*point);
        (nearest_point_on_segment(self.line, point) - point).magnitude_squared()
    }
}

/// An R-tree item that calls `count_steps_and_check_interrupts` whenever the tree accesses it, so that loading and
/// searching can be cancelled.
#[derive(PartialEq)]
pub struct InterruptibleRTreeItem<T>(pub T);

/// A point in an R-tree.
pub type IndexedPoint = InterruptibleRTreeItem<[f64; 2]>;

impl<T> Deref for InterruptibleRTreeItem<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: RTreeObject> RTreeObject for InterruptibleRTreeItem<T> {
    type Envelope = T::Envelope;

    fn envelope(&self) -> T::Envelope {
        count_steps_and_check_interrupts(1);
        self.0.envelope()
    }
}

impl<T: PointDistance> PointDistance for InterruptibleRTreeItem<T> {
    fn distance_2(&self, point: &EnvelopePoint<T>) -> <EnvelopePoint<T> as Point>::Scalar {
        count_steps_and_check_interrupts(1);
        self.0.distance_2(point)
    }

    fn contains_point(&self, point: &EnvelopePoint<T>) -> bool {
        count_steps_and_check_interrupts(1);
        self.0.contains_point(point)
    }
}

type EnvelopePoint<T> = <<T as RTreeObject>::Envelope as Envelope>::Point;

pub fn build_rtree<T: RTreeObject>(items: impl IntoIterator<Item = T>) -> RTree<InterruptibleRTreeItem<T>> {
    RTree::bulk_load(interruptible(items).map(InterruptibleRTreeItem).collect())
}

pub fn point_tree(sites: impl IntoIterator<Item = Coord>) -> RTree<IndexedPoint> {
    build_rtree(sites.into_iter().map(|at| [at.x, at.y]))
}

pub fn segments<'a>(paths: impl IntoIterator<Item = &'a LineString>) -> impl Iterator<Item = Segment> {
    paths.into_iter().enumerate().flat_map(|(path_index, vertices)| {
        interruptible(vertices.lines()).enumerate().map(move |(index_in_path, line)| Segment {
            line,
            path_index,
            index_in_path,
        })
    })
}

pub fn segment_tree<'a>(paths: impl IntoIterator<Item = &'a LineString>) -> RTree<Segment> {
    RTree::bulk_load(segments(paths).collect())
}

/// Calls `visit` for each pair of segments whose bounding boxes intersect, in path order, and returns its first result
/// that is not `None`.
pub fn find_segment_pair<T>(
    paths: &[LineString],
    mut visit: impl FnMut(&Segment, &Segment) -> Option<T>,
) -> PgResult<Option<T>> {
    let (tree, mut later) = (segment_tree(paths), Vec::<&Segment>::new());
    for a in segments(paths) {
        interrupts::check()?;
        later.extend(
            tree.locate_in_envelope_intersecting(a.envelope())
                .filter(|b| b.path_and_index() > a.path_and_index()),
        );
        count_steps_and_check_interrupts(later.len());
        later.sort_by_key(|b| b.path_and_index());
        if let Some(found) = later.drain(..).find_map(|b| visit(&a, b)) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

pub fn bbox_from_corners(a: Coord, b: Coord) -> BBox {
    AABB::from_corners(a.into(), b.into())
}

pub fn bbox_of_coords<'a>(coords: impl IntoIterator<Item = &'a Coord>) -> Option<BBox> {
    let corners = coords.into_iter().map(|at| ([at.x, at.y], [at.x, at.y]));
    let (low, high) = corners.reduce(|(low, high), ([x, y], _)| {
        ([low[0].min(x), low[1].min(y)], [high[0].max(x), high[1].max(y)])
    })?;
    Some(AABB::from_corners(low, high))
}

pub fn expand_bbox(window: BBox, margin: f64) -> BBox {
    AABB::from_corners(window.lower().map(|low| low - margin), window.upper().map(|high| high + margin))
}

/// Returns the minimum distance between two bounding boxes.
pub fn bbox_distance(a: &BBox, b: &BBox) -> f64 {
    let along =
        |axis: usize| (a.lower()[axis] - b.upper()[axis]).max(b.lower()[axis] - a.upper()[axis]).max(0.0);
    distance(Coord::zero(), Coord { x: along(0), y: along(1) })
}

pub fn coord_key(at: Coord) -> CoordKey {
    count_steps_and_check_interrupts(1);
    // Adding zero turns -0 into 0.
    ((at.x + 0.0).to_bits(), (at.y + 0.0).to_bits())
}

/// Returns a key for a segment that is the same for both of its directions.
pub fn edge_key(line: Line) -> (CoordKey, CoordKey) {
    let (start, end) = (coord_key(line.start), coord_key(line.end));
    (start.min(end), start.max(end))
}

/// Compares positions by X, and then by Y.
pub fn compare_x_then_y(a: &Coord, b: &Coord) -> Ordering {
    count_steps_and_check_interrupts(1);
    (a.x + 0.0).total_cmp(&(b.x + 0.0)).then((a.y + 0.0).total_cmp(&(b.y + 0.0)))
}

/// Compares the directions from `center` to `a` and to `b` exactly, in counterclockwise order starting from due east.
pub fn compare_angles(center: Coord, a: Coord, b: Coord) -> Ordering {
    let is_below = |at: Coord| at.y < center.y || (at.y == center.y && at.x < center.x);
    is_below(a).cmp(&is_below(b)).then_with(|| match orientation(center, a, b) {
        Orientation::CounterClockwise => Ordering::Less,
        Orientation::Clockwise => Ordering::Greater,
        Orientation::Collinear => Ordering::Equal,
    })
}

pub fn orientation(a: Coord, b: Coord, c: Coord) -> Orientation {
    count_steps_and_check_interrupts(1);
    RobustKernel::orient2d(a, b, c)
}

/// Returns the Euclidean distance. It avoids `hypot`, which is slower and differs from PostGIS's result in the last
/// digit.
pub fn distance(a: Coord, b: Coord) -> f64 {
    count_steps_and_check_interrupts(1);
    (a - b).magnitude_squared().sqrt()
}

pub fn midpoint(line: Line) -> Coord {
    (line.start + line.end) / 2.0
}

/// Returns the position of the segment's point closest to `at`, as a fraction from 0 to 1.
pub fn closest_point_fraction(line: Line, at: Coord) -> f64 {
    count_steps_and_check_interrupts(1);
    geo::LineLocatePoint::line_locate_point(&line, &at.into()).unwrap_or(0.0)
}

pub fn nearest_point_on_segment(line: Line, at: Coord) -> Coord {
    match closest_point_fraction(line, at) {
        1.0 => line.end,
        fraction => line.start + line.delta() * fraction,
    }
}

pub fn without_repeated_points(path: &LineString) -> LineString {
    count_steps_and_check_interrupts(path.0.len());
    geo::RemoveRepeatedPoints::remove_repeated_points(path)
}

/// Returns the largest absolute coordinate value, which determines the size of rounding errors.
pub fn max_abs_coordinate(paths: &[LineString]) -> f64 {
    paths.iter().flatten().fold(0.0, |most, at| at.x.abs().max(at.y.abs()).max(most))
}

/// Returns the power of two that scales the coordinates to integers of `bits` bits.
pub fn scale_factor_for_bits(paths: &[LineString], bits: i32) -> f64 {
    2f64.powi(bits - max_abs_coordinate(paths).max(1e-280).log2().ceil() as i32)
}
