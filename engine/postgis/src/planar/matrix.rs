//! Computes the DE-9IM intersection matrix of two shapes, each of which has parts of only one dimension. `geo`'s
//! version takes quadratic time for many parts, cannot be cancelled, and treats the end of a line as an interior point
//! if the line also passes through it.
//!
//! No new points are computed, so the matrix is exact. A *node* is a vertex of either shape that lies on both outlines.
//! Along a path, the location (interior, boundary or exterior) relative to the other shape changes only at nodes and at
//! crossings.

use super::parts::IndexedShape;
use super::segments::{
    IndexedPoint, Segment, bbox_from_corners, compare_angles, compare_x_then_y, coord_key, point_tree,
};
use crate::calls::count_steps_and_check_interrupts;
use geo::coordinate_position::CoordPos::{self, Inside, OnBoundary, Outside};
use geo::dimensions::Dimensions::{self, Empty, OneDimensional, TwoDimensional, ZeroDimensional};
use geo::{Coord, Intersects, Line, LineString, Winding};
use rstar::{Envelope, RTreeObject};
use rustc_hash::FxHashSet;

/// The cells of an intersection matrix, indexed by the location in the first shape and then by the location in the
/// second.
pub type MatrixCells = [[Dimensions; 3]; 3];
/// A boundary node rule: given the number of lines that end at a point, it decides whether the point is on their
/// boundary.
pub type BoundaryRule = fn(usize) -> bool;
/// The OGC (mod-2) boundary node rule.
pub const MOD_2_BOUNDARY_RULE: BoundaryRule = |ends| ends % 2 == 1;

/// Three locations (interior, boundary or exterior) relative to one shape: those of a short piece of an edge, of the
/// area to its left, and of the area to its right.
type EdgeSideLocations = [CoordPos; 3];

pub fn compute_intersection_matrix(shapes: [&IndexedShape; 2], rule: BoundaryRule) -> MatrixCells {
    let (nodes, do_cross) = find_shared_vertices(shapes);
    let sides = shapes.map(|shape| RelateOperand::new(shape, rule));
    let mut found = MatrixBuilder([[Empty; 3]; 3]);
    found.record_intersection([Outside; 2], TwoDimensional);
    let mut rays = [Vec::new(), Vec::new()];
    for &node in &nodes {
        sides.iter().zip(&mut rays).for_each(|(side, rays)| side.collect_rays(node, rays));
        // An edge that occurs twice counts as interior only if the other shape has a line or ring at this node, and not
        // at the tip of a spike.
        let place = |own: usize| match (&rays[own][..], &rays[1 - own][..]) {
            (around @ [_, _, ..], [_, ..]) if around.iter().all(|ray| ray.label == [Inside; 3]) => Inside,
            _ => sides[own].location_on_outline(node),
        };
        found.record_intersection([place(0), place(1)], ZeroDimensional);
        for ray in rays.iter().flatten() {
            found.add_edge_labels(
                rays.each_ref().map(|rays| label_for_direction(node, ray.next_vertex, rays)),
            );
        }
    }
    if do_cross {
        found.record_intersection(sides.each_ref().map(|side| side.outline_label(true)[0]), ZeroDimensional);
    }
    let nodes = FxHashSet::from_iter(nodes.into_iter().map(coord_key));
    for (own, other) in [(0, 1), (1, 0)] {
        let (side, is_apart) = (&sides[own], |at: &Coord| !nodes.contains(&coord_key(*at)));
        for at in
            side.shape.parts.first_vertices().chain(side.boundary_points.iter().copied()).filter(is_apart)
        {
            found.record_intersection(
                pair_in_argument_order(own, side.location_on_outline(at), shapes[other].locate_point(at)),
                ZeroDimensional,
            );
        }
        let has_length = |path: &&LineString| path.coords().any(|at| *at != path[0]);
        let starts = side.shape.parts.paths().filter(has_length).map(|path| path[0]).filter(is_apart);
        let across = [Inside, Outside].into_iter().filter(|_| do_cross && sides[other].is_area());
        for place in starts.map(|at| shapes[other].locate_point(at)).chain(across) {
            found.add_edge_labels(pair_in_argument_order(own, side.outline_label(true), [place; 3]));
        }
    }
    found.0
}

/// Returns the boundary points of `lines` under `rule`, sorted by position.
pub fn line_boundary(lines: &[LineString], rule: BoundaryRule) -> Vec<Coord> {
    let mut ends =
        Vec::from_iter(lines.iter().flat_map(|line| [line.0.first(), line.0.last()]).flatten().copied());
    ends.sort_by(compare_x_then_y);
    ends.chunk_by(|a, b| a == b).filter(|same| rule(same.len())).map(|same| same[0]).collect()
}

fn pair_in_argument_order<T>(position: usize, own: T, other: T) -> [T; 2] {
    if position == 0 { [own, other] } else { [other, own] }
}

/// Returns the nodes of two shapes: the vertices of either shape that lie on both outlines. Also returns whether the
/// outlines cross at any other point.
fn find_shared_vertices(shapes: [&IndexedShape; 2]) -> (Vec<Coord>, bool) {
    let (mut nodes, mut seen, mut may_cross) = (Vec::new(), FxHashSet::default(), false);
    any_intersecting_pair(shapes, |a, b| {
        let mut shared = shared_end_points(a, b).peekable();
        may_cross |= shared.peek().is_none();
        nodes.extend(shared.filter(|at| seen.insert(coord_key(*at))));
        false
    });
    // A crossing does not count if it is exactly at a node, where a third segment ends.
    let do_cross = may_cross && {
        let tree = point_tree(nodes.iter().copied());
        any_intersecting_pair(shapes, |a, b| {
            let is_on_both =
                |at: &IndexedPoint| a.intersects(&Coord::from(**at)) && b.intersects(&Coord::from(**at));
            shared_end_points(a, b).next().is_none()
                && !tree.locate_in_envelope(bbox_from_corners(a.start, a.end)).any(is_on_both)
        })
    };
    (nodes, do_cross)
}

/// Whether any segment of one shape intersects a segment of the other such that `test` holds. `test` may receive the
/// two segments in either order.
fn any_intersecting_pair([a, b]: [&IndexedShape; 2], mut test: impl FnMut(Line, Line) -> bool) -> bool {
    let (small, large) = if a.vertex_count < b.vertex_count { (a, b) } else { (b, a) };
    small.bbox.intersects(&large.bbox)
        && small.parts.segments().any(|own| {
            large.any_segment_in_window(own.envelope(), |other| {
                other.line.intersects(&own.line) && test(own.line, other.line)
            })
        })
}

fn shared_end_points(a: Line, b: Line) -> impl Iterator<Item = Coord> {
    let ends = [(a.start, b), (a.end, b), (b.start, a), (b.end, a)];
    ends.into_iter().filter(|(end, other)| other.intersects(end)).map(|(end, _)| end)
}

struct MatrixBuilder(MatrixCells);

impl MatrixBuilder {
    fn record_intersection(&mut self, [in_a, in_b]: [CoordPos; 2], dimension: Dimensions) {
        count_steps_and_check_interrupts(1);
        let cell = &mut self.0[in_a as usize][in_b as usize];
        *cell = dimension.max(*cell);
    }

    fn add_edge_labels(&mut self, [a, b]: [EdgeSideLocations; 2]) {
        for (at, dimension) in [OneDimensional, TwoDimensional, TwoDimensional].into_iter().enumerate() {
            self.record_intersection([a[at], b[at]], dimension);
        }
    }
}

/// One of the two shapes that are being related.
struct RelateOperand<'a> {
    shape: &'a IndexedShape,
    /// The boundary points of the shape's lines.
    boundary_points: Vec<Coord>,
    /// For each ring, whether the interior is on its left. Empty if the shape is not an area.
    is_interior_left: Vec<bool>,
}

/// A piece of a shape's outline that starts at a vertex where the two shapes' outlines meet.
struct OutlineRay {
    next_vertex: Coord,
    label: EdgeSideLocations,
}

impl RelateOperand<'_> {
    fn new(shape: &IndexedShape, rule: BoundaryRule) -> RelateOperand<'_> {
        let rings = shape.parts.polygons.iter().flat_map(|polygon| super::parts::rings(polygon).enumerate());
        let is_interior_left = rings.map(|(number, ring)| ring.is_ccw() == (number == 0)).collect();
        RelateOperand { shape, boundary_points: line_boundary(&shape.parts.lines, rule), is_interior_left }
    }

    fn is_area(&self) -> bool {
        !self.is_interior_left.is_empty()
    }

    fn location_on_outline(&self, at: Coord) -> CoordPos {
        let is_end = self.boundary_points.binary_search_by(|end| compare_x_then_y(end, &at)).is_ok();
        if self.is_area() || is_end { OnBoundary } else { Inside }
    }

    /// Returns the locations (interior, boundary or exterior) of a piece of this shape's outline, and of the areas to
    /// its left and right, relative to this shape.
    fn outline_label(&self, is_interior_left: bool) -> EdgeSideLocations {
        match (self.is_area(), is_interior_left) {
            (false, _) => [Inside, Outside, Outside],
            (true, true) => [OnBoundary, Inside, Outside],
            (true, false) => [OnBoundary, Outside, Inside],
        }
    }

    /// Fills `rays` with the pieces of this shape's outline that start at the point `node`, in counterclockwise order.
    fn collect_rays(&self, node: Coord, rays: &mut Vec<OutlineRay>) {
        rays.clear();
        self.shape.any_segment_in_window(
            bbox_from_corners(node, node),
            |&Segment { line, path_index, .. }| {
                let is_left = self.is_interior_left.get(path_index) == Some(&true);
                for (next_vertex, is_left) in [(line.end, is_left), (line.start, !is_left)] {
                    if next_vertex != node && line.intersects(&node) {
                        rays.push(OutlineRay { next_vertex, label: self.outline_label(is_left) });
                    }
                }
                false
            },
        );
        rays.sort_by(|a, b| compare_angles(node, a.next_vertex, b.next_vertex));
        // An edge shared by two polygons is invalid, but PostGIS treats it as interior.
        rays.dedup_by(|next, kept| {
            let is_same = compare_angles(node, next.next_vertex, kept.next_vertex).is_eq();
            if is_same && next.label != kept.label {
                kept.label = [Inside; 3];
            }
            is_same
        });
    }
}

/// Returns the locations (interior, boundary or exterior) of an edge and of its two sides, relative to a shape. The
/// edge leaves the point `node` in the direction of `toward`, and `rays` are the pieces of the shape's outline that
/// start at that point.
fn label_for_direction(node: Coord, toward: Coord, rays: &[OutlineRay]) -> EdgeSideLocations {
    let up_to = rays.partition_point(|ray| compare_angles(node, ray.next_vertex, toward).is_le());
    match rays[..up_to].last().or(rays.last()) {
        Some(along) if compare_angles(node, along.next_vertex, toward).is_eq() => along.label,
        Some(on_the_right) => [on_the_right.label[1]; 3],
        None => [Outside; 3],
    }
}
