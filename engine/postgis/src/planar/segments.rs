//! Line segments, R-trees of them, and basic operations on 2D coordinates.

use crate::calls::{paced, progress};
use geo::kernels::RobustKernel;
use geo::{Coord, Kernel, Line, LineString, Orientation, Vector2DOps};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::{AABB, Envelope, Point, PointDistance, RTree, RTreeObject};
use std::cmp::Ordering;
use std::ops::Deref;

/// A bounding box, in the representation that R-trees use.
pub type Window = AABB<[f64; 2]>;

/// A hashable representation of a position.
pub type Key = (u64, u64);

/// A segment, with the index of its path and its index within that path.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Segment {
    pub line: Line,
    pub path: usize,
    pub index: usize,
}

impl Segment {
    pub fn place(&self) -> (usize, usize) {
        (self.path, self.index)
    }
}

impl RTreeObject for Segment {
    type Envelope = Window;

    fn envelope(&self) -> Window {
        progress(1);
        window(self.line.start, self.line.end)
    }
}

impl PointDistance for Segment {
    fn distance_2(&self, point: &[f64; 2]) -> f64 {
        progress(1);
        let point = Coord::from(*point);
        (nearest_on(self.line, point) - point).magnitude_squared()
    }
}

/// An R-tree item that calls `count_steps` whenever the tree accesses it, so that loading and searching can be
/// cancelled.
#[derive(PartialEq)]
pub struct Paced<T>(pub T);

/// A point in an R-tree.
pub type Site = Paced<[f64; 2]>;

impl<T> Deref for Paced<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: RTreeObject> RTreeObject for Paced<T> {
    type Envelope = T::Envelope;

    fn envelope(&self) -> T::Envelope {
        progress(1);
        self.0.envelope()
    }
}

impl<T: PointDistance> PointDistance for Paced<T> {
    fn distance_2(&self, point: &PointOf<T>) -> <PointOf<T> as Point>::Scalar {
        progress(1);
        self.0.distance_2(point)
    }

    fn contains_point(&self, point: &PointOf<T>) -> bool {
        progress(1);
        self.0.contains_point(point)
    }
}

type PointOf<T> = <<T as RTreeObject>::Envelope as Envelope>::Point;

pub fn tree_of<T: RTreeObject>(items: impl IntoIterator<Item = T>) -> RTree<Paced<T>> {
    RTree::bulk_load(paced(items).map(Paced).collect())
}

pub fn site_tree(sites: impl IntoIterator<Item = Coord>) -> RTree<Site> {
    tree_of(sites.into_iter().map(|at| [at.x, at.y]))
}

pub fn segments<'a>(paths: impl IntoIterator<Item = &'a LineString>) -> impl Iterator<Item = Segment> {
    paths.into_iter().enumerate().flat_map(|(path, vertices)| {
        paced(vertices.lines()).enumerate().map(move |(index, line)| Segment { line, path, index })
    })
}

pub fn segment_tree<'a>(paths: impl IntoIterator<Item = &'a LineString>) -> RTree<Segment> {
    RTree::bulk_load(segments(paths).collect())
}

/// Calls `visit` for each pair of segments whose bounding boxes intersect, in path order, and returns its first result
/// that is not `None`.
pub fn find_pair<T>(
    paths: &[LineString],
    mut visit: impl FnMut(&Segment, &Segment) -> Option<T>,
) -> PgResult<Option<T>> {
    let (tree, mut later) = (segment_tree(paths), Vec::<&Segment>::new());
    for a in segments(paths) {
        interrupts::check()?;
        later.extend(tree.locate_in_envelope_intersecting(a.envelope()).filter(|b| b.place() > a.place()));
        progress(later.len());
        later.sort_by_key(|b| b.place());
        if let Some(found) = later.drain(..).find_map(|b| visit(&a, b)) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

pub fn window(a: Coord, b: Coord) -> Window {
    AABB::from_corners(a.into(), b.into())
}

pub fn window_of<'a>(coords: impl IntoIterator<Item = &'a Coord>) -> Option<Window> {
    let corners = coords.into_iter().map(|at| ([at.x, at.y], [at.x, at.y]));
    let (low, high) = corners.reduce(|(low, high), ([x, y], _)| {
        ([low[0].min(x), low[1].min(y)], [high[0].max(x), high[1].max(y)])
    })?;
    Some(AABB::from_corners(low, high))
}

pub fn widened(window: Window, margin: f64) -> Window {
    AABB::from_corners(window.lower().map(|low| low - margin), window.upper().map(|high| high + margin))
}

/// Returns the minimum distance between two bounding boxes.
pub fn gap(a: &Window, b: &Window) -> f64 {
    let along =
        |axis: usize| (a.lower()[axis] - b.upper()[axis]).max(b.lower()[axis] - a.upper()[axis]).max(0.0);
    distance(Coord::zero(), Coord { x: along(0), y: along(1) })
}

pub fn key(at: Coord) -> Key {
    progress(1);
    // Adding zero turns -0 into 0.
    ((at.x + 0.0).to_bits(), (at.y + 0.0).to_bits())
}

/// Returns a key for a segment that is the same for both of its directions.
pub fn edge_key(line: Line) -> (Key, Key) {
    let (start, end) = (key(line.start), key(line.end));
    (start.min(end), start.max(end))
}

/// Compares positions by X, and then by Y.
pub fn by_position(a: &Coord, b: &Coord) -> Ordering {
    progress(1);
    (a.x + 0.0).total_cmp(&(b.x + 0.0)).then((a.y + 0.0).total_cmp(&(b.y + 0.0)))
}

/// Compares the directions from `center` to `a` and to `b` exactly, in counterclockwise order starting from due east.
pub fn by_angle(center: Coord, a: Coord, b: Coord) -> Ordering {
    let is_below = |at: Coord| at.y < center.y || (at.y == center.y && at.x < center.x);
    is_below(a).cmp(&is_below(b)).then_with(|| match turn(center, a, b) {
        Orientation::CounterClockwise => Ordering::Less,
        Orientation::Clockwise => Ordering::Greater,
        Orientation::Collinear => Ordering::Equal,
    })
}

pub fn turn(a: Coord, b: Coord, c: Coord) -> Orientation {
    progress(1);
    RobustKernel::orient2d(a, b, c)
}

/// Returns the Euclidean distance. It avoids `hypot`, which is slower and differs from PostGIS's result in the last
/// digit.
pub fn distance(a: Coord, b: Coord) -> f64 {
    progress(1);
    (a - b).magnitude_squared().sqrt()
}

pub fn midpoint(line: Line) -> Coord {
    (line.start + line.end) / 2.0
}

/// Returns the position of the segment's point closest to `at`, as a fraction from 0 to 1.
pub fn fraction_on(line: Line, at: Coord) -> f64 {
    progress(1);
    geo::LineLocatePoint::line_locate_point(&line, &at.into()).unwrap_or(0.0)
}

pub fn nearest_on(line: Line, at: Coord) -> Coord {
    match fraction_on(line, at) {
        1.0 => line.end,
        fraction => line.start + line.delta() * fraction,
    }
}

pub fn without_repeats(path: &LineString) -> LineString {
    progress(path.0.len());
    geo::RemoveRepeatedPoints::remove_repeated_points(path)
}

/// Returns the largest absolute coordinate value, which determines the size of rounding errors.
pub fn magnitude(paths: &[LineString]) -> f64 {
    paths.iter().flatten().fold(0.0, |most, at| at.x.abs().max(at.y.abs()).max(most))
}

/// Returns the power of two that scales the coordinates to integers of `bits` bits.
pub fn scale_to_bits(paths: &[LineString], bits: i32) -> f64 {
    2f64.powi(bits - magnitude(paths).max(1e-280).log2().ceil() as i32)
}
