//! Intersection, union, difference and symmetric difference of shapes of any dimension.
//!
//! First, a vertex is added wherever the shapes' paths intersect (noding). The module `fill` then builds the polygons
//! of the result. Each edge and point is kept or dropped depending on which inputs contain it. It is also dropped if a
//! result part of higher dimension covers it.

use super::fill::{RingStart, overlay_rings, sort_in_input_order};
use super::noding::{NodeSet, node_paths, node_paths_on_grid, round_to_grid};
use super::parts::{IndexedShape, PlanarParts, interior_on_left_by_ring, reversed_if};
use super::segments::{
    BBox, CoordKey, bbox_of_coords, compare_x_then_y, coord_key, edge_key, midpoint, segments,
};
use geo::coordinate_position::CoordPos;
use geo::{Coord, Line, LineString, Polygon, Winding};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::Envelope;
use rustc_hash::FxHashSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverlayOperation {
    Intersection,
    Union,
    Difference,
    SymmetricDifference,
}

impl OverlayOperation {
    fn is_in_result(self, in_a: bool, in_b: bool) -> bool {
        match self {
            OverlayOperation::Intersection => in_a && in_b,
            OverlayOperation::Union => in_a || in_b,
            OverlayOperation::Difference => in_a && !in_b,
            OverlayOperation::SymmetricDifference => in_a != in_b,
        }
    }
}

pub fn overlay(a: &PlanarParts, b: &PlanarParts, operation: OverlayOperation) -> PgResult<PlanarParts> {
    if let (OverlayOperation::Intersection, Some(a_window), Some(b_window)) = (operation, a.bbox(), b.bbox())
    {
        return overlay_with_noder(
            [&simplify_outside_bbox(a, b_window), &simplify_outside_bbox(b, a_window)],
            operation,
            Noding::Exact,
        );
    }
    overlay_with_noder([a, b], operation, Noding::Exact)
}

/// Computes an overlay whose result coordinates are multiples of `size`.
pub fn overlay_on_grid(
    a: &PlanarParts,
    b: &PlanarParts,
    operation: OverlayOperation,
    size: f64,
) -> PgResult<PlanarParts> {
    let (times, by) = grid_scale(size);
    let [a, b] = [a, b].map(|parts| {
        let scaled = parts.map(|at| at * times / by);
        PlanarParts { points: scaled.points.into_iter().map(round_to_grid).collect(), ..scaled }
    });
    super::check_coordinate_range(a.coords().chain(b.coords()))?;
    Ok(overlay_with_noder([&a, &b], operation, Noding::OnGrid)?.map(|at| at * by / times))
}

/// Rounds the vertices of points and lines to a grid. Lines that collapse to a point are dropped.
pub fn rounded_to_grid(parts: &PlanarParts, size: f64) -> PlanarParts {
    let (times, by) = grid_scale(size);
    let mut parts = parts.map(|at| round_to_grid(at * times / by) * by / times);
    parts.lines.iter_mut().for_each(|line| line.0.dedup());
    parts.lines.retain(|line| line.0.len() > 1);
    parts
}

/// Returns the multiplier and divisor that convert coordinates to grid units. They are based on whichever of `size` and
/// its inverse is above 1, because that number is more often exactly representable as a float.
fn grid_scale(size: f64) -> (f64, f64) {
    if size < 1.0 { (size.recip(), 1.0) } else { (1.0, size) }
}

/// Returns the union of all parts of a shape.
pub fn dissolve(mut parts: PlanarParts) -> PgResult<PlanarParts> {
    let area = PlanarParts::from_polygons(union_polygons(std::mem::take(&mut parts.polygons))?);
    if parts.is_empty() { Ok(area) } else { overlay(&parts, &area, OverlayOperation::Union) }
}

/// Returns the union of `polygons`. Neighbouring polygons are merged first, so that their shared edges disappear early
/// and need not be intersected with many other edges.
pub fn union_polygons(polygons: Vec<Polygon>) -> PgResult<Vec<Polygon>> {
    union_recursively(with_bboxes(polygons)).map(|all| all.into_iter().map(|one| one.1).collect())
}

type PolygonWithBBox = (BBox, Polygon);

fn with_bboxes(polygons: Vec<Polygon>) -> Vec<PolygonWithBBox> {
    polygons.into_iter().filter_map(|polygon| Some((bbox_of_coords(polygon.exterior())?, polygon))).collect()
}

fn union_recursively(mut all: Vec<PolygonWithBBox>) -> PgResult<Vec<PolygonWithBBox>> {
    if all.len() < 2 {
        return Ok(all);
    }
    interrupts::check()?;
    let extent =
        |all: &[PolygonWithBBox]| all.iter().fold(BBox::new_empty(), |extent, one| extent.merged(&one.0));
    let (whole, half, is_pair) = (extent(&all), all.len() / 2, all.len() == 2);
    if !is_pair {
        let axis = usize::from(whole.upper()[1] - whole.lower()[1] > whole.upper()[0] - whole.lower()[0]);
        all.select_nth_unstable_by(half, |a, b| a.0.center()[axis].total_cmp(&b.0.center()[axis]));
    }
    let second = union_recursively(all.split_off(half))?;
    let first = union_recursively(all)?;
    let (extents, mut apart) = ([extent(&first), extent(&second)], Vec::new());
    let [a, b] = [(first, extents[1]), (second, extents[0])].map(|(half, other)| {
        let (close, far): (Vec<_>, Vec<_>) =
            half.into_iter().partition(|one| is_pair || one.0.intersects(&other));
        apart.extend(far);
        PlanarParts::from_polygons(close.into_iter().map(|one| one.1).collect())
    });
    let mut united = with_bboxes(overlay(&a, &b, OverlayOperation::Union)?.polygons);
    united.extend(apart);
    Ok(united)
}

/// Returns a shape that is identical to `parts` inside `window`, and simplified outside it.
fn simplify_outside_bbox(parts: &PlanarParts, window: BBox) -> PlanarParts {
    let is_near = |path: &&LineString| bbox_of_coords(*path).is_some_and(|own| own.intersects(&window));
    let polygons = parts.polygons.iter().filter(|polygon| is_near(&polygon.exterior())).map(|polygon| {
        Polygon::new(
            polygon.exterior().clone(),
            polygon.interiors().iter().filter(is_near).cloned().collect(),
        )
    });
    let lines = parts.lines.iter().filter(is_near).cloned().collect();
    let near = PlanarParts { points: parts.points.clone(), lines, polygons: polygons.collect() };
    let mut shortcuts: usize = 0;
    let short = replace_paths(
        &near,
        &mut near.paths().map(|path| simplify_path_outside_bbox(path, window, &mut shortcuts)),
    );
    // Use the shortened paths only if there are few shortcuts, because they may all cross each other, and only if no
    // ring's orientation has changed.
    let directions = |of: &PlanarParts| {
        Vec::from_iter(
            of.polygons.iter().flat_map(interior_on_left_by_ring).zip(of.rings().map(Winding::winding_order)),
        )
    };
    if shortcuts > 0 && shortcuts.pow(2) <= near.coords().count() && directions(&near) == directions(&short) {
        PlanarParts { points: near.points, ..short }
    } else {
        near
    }
}

/// Shortens a path outside `window`: each run of vertices beyond the same side of `window` is replaced by a direct
/// segment. `shortcuts` counts these replacements. The corner at the path's smallest vertex is kept, because it
/// determines a ring's orientation.
fn simplify_path_outside_bbox(
    LineString(path): &LineString,
    window: BBox,
    shortcuts: &mut usize,
) -> LineString {
    let ([left, bottom], [right, top]) = (window.lower(), window.upper());
    let beyond = |at: Coord| {
        u8::from(at.x < left)
            | u8::from(at.x > right) << 1
            | u8::from(at.y < bottom) << 2
            | u8::from(at.y > top) << 3
    };
    let least = (0..path.len()).min_by(|a, b| compare_x_then_y(&path[*a], &path[*b])).unwrap_or(0);
    let (mut kept, mut last) = (Vec::new(), 0);
    for at in 0..path.len() {
        let is_fixed = at == 0 || at + 2 >= path.len() || at.abs_diff(least) <= 1;
        if is_fixed || beyond(path[last]) & beyond(path[at]) & beyond(path[at + 1]) == 0 {
            *shortcuts += usize::from(at > last + 1);
            kept.push(path[at]);
            last = at;
        }
    }
    LineString(kept)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Noding {
    Exact,
    OnGrid,
}

fn overlay_with_noder(
    inputs: [&PlanarParts; 2],
    operation: OverlayOperation,
    noding: Noding,
) -> PgResult<PlanarParts> {
    let noder = if noding == Noding::OnGrid { node_paths_on_grid } else { node_paths };
    let paths = noder(&Vec::from_iter(inputs.iter().flat_map(|parts| parts.paths()).cloned()))?;
    let nodes = NodeSet::from_paths(&paths);
    let mut remaining = paths.iter().cloned();
    let noded = inputs.map(|parts| replace_paths(parts, &mut remaining));
    let rings: Vec<LineString> = (0..2).flat_map(|side| oriented_rings(inputs[side], &noded[side])).collect();
    let polygons =
        overlay_rings(&rings, noded[0].rings().count(), |[a, b]| operation.is_in_result(a != 0, b != 0))?;
    let area =
        PlanarParts::from_polygons(sort_in_input_order(polygons, &paths, &nodes, RingStart::SecondVertex));
    let is_intersection = operation == OverlayOperation::Intersection;
    // Where polygons only touch, the intersection consists of parts of their rings. Where a polygon collapses on the
    // grid, any overlay of two shapes keeps its ring as a line.
    let may_keep_rings =
        is_intersection || noding == Noding::OnGrid && inputs.iter().all(|parts| !parts.is_empty());
    if !may_keep_rings && inputs.iter().all(|parts| parts.points.is_empty() && parts.lines.is_empty()) {
        return Ok(area);
    }
    let (sides, mut area) = (noded.map(NodedShape::new), NodedShape::new(area));
    let mut lines = Vec::new();
    for side in &sides {
        let parts = &side.indexed_shape.parts;
        let paths = parts.lines.iter().chain(parts.rings().filter(|_| may_keep_rings));
        for edge in paths.flat_map(|path| nodes.split_into_edges(path)) {
            interrupts::check()?;
            let first = Line::new(edge[0], edge[1]);
            if !area.covers(first) && operation.is_in_result(sides[0].covers(first), sides[1].covers(first)) {
                area.edges.insert(edge_key(first));
                lines.push(LineString(edge.to_vec()));
            }
        }
    }
    let mut points = result_points(inputs, operation)?;
    if is_intersection {
        let of_a: FxHashSet<CoordKey> =
            sides[0].indexed_shape.parts.paths().flatten().map(|at| coord_key(*at)).collect();
        points.extend(
            sides[1].indexed_shape.parts.paths().flatten().filter(|at| of_a.contains(&coord_key(**at))),
        );
    }
    let result = IndexedShape::new(PlanarParts { lines, ..area.indexed_shape.parts });
    points.sort_by(compare_x_then_y);
    points.dedup();
    points.retain(|at| !result.covers(*at));
    Ok(PlanarParts { points, ..result.parts })
}

fn result_points(inputs: [&PlanarParts; 2], operation: OverlayOperation) -> PgResult<Vec<Coord>> {
    let mut kept = Vec::new();
    if inputs.iter().any(|parts| !parts.points.is_empty()) {
        let [a, b] = inputs.map(|parts| IndexedShape::new(parts.clone()));
        for &at in inputs.iter().flat_map(|parts| &parts.points) {
            interrupts::check()?;
            kept.extend(operation.is_in_result(a.covers(at), b.covers(at)).then_some(at));
        }
    }
    Ok(kept)
}

/// Rebuilds the lines and polygons of `parts` with the same structure, taking their paths from the iterator.
fn replace_paths(parts: &PlanarParts, paths: &mut impl Iterator<Item = LineString>) -> PlanarParts {
    let lines = paths.take(parts.lines.len()).collect();
    let polygon =
        |old: &Polygon| Some(Polygon::new(paths.next()?, paths.take(old.interiors().len()).collect()));
    PlanarParts { points: Vec::new(), lines, polygons: parts.polygons.iter().filter_map(polygon).collect() }
}

/// Returns the rings of `noded`, a copy of `original` with vertices added at intersections, oriented with the interior
/// on the right. The interior side is determined from `original`, because adding the vertices may leave spikes.
fn oriented_rings(original: &PlanarParts, noded: &PlanarParts) -> impl Iterator<Item = LineString> {
    original
        .polygons
        .iter()
        .flat_map(interior_on_left_by_ring)
        .zip(noded.rings())
        .map(|(is_left, ring)| reversed_if(is_left, ring))
}

/// An input shape after noding, that is, with a vertex added at every intersection, so that no segment of the overlay
/// crosses its edges.
struct NodedShape {
    indexed_shape: IndexedShape,
    edges: FxHashSet<(CoordKey, CoordKey)>,
}

impl NodedShape {
    fn new(parts: PlanarParts) -> NodedShape {
        let edges = segments(parts.paths()).map(|segment| edge_key(segment.line)).collect();
        NodedShape { indexed_shape: IndexedShape::new(parts), edges }
    }

    fn covers(&self, line: Line) -> bool {
        // Test the end points first, because they are exact and the midpoint is not.
        let mut positions =
            [line.start, line.end, midpoint(line)].into_iter().map(|at| self.indexed_shape.locate_point(at));
        self.edges.contains(&edge_key(line))
            || positions.find(|position| *position != CoordPos::OnBoundary) != Some(CoordPos::Outside)
    }
}
