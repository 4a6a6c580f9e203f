//! The closest and the farthest points of two geometries. `geo` computes the distance, but does not return the points
//! and cannot reuse an index between calls.

use super::parts::{IndexedShape, PlanarParts};
use super::segments::{Segment, bbox_distance, distance, expand_bbox, nearest_point_on_segment};
use crate::calls::interruptible;
use geo::line_intersection::line_intersection;
use geo::{Coord, Intersects, Line, LineIntersection};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::RTreeObject;

/// The maximum number of vertex pairs for which the closest points are found without an index. All pairs are then
/// compared in order, so that the first of several equally close pairs is chosen.
const MAX_BRUTE_FORCE_PAIRS: usize = 400;

/// A pair of points, one on each geometry.
pub type PointPair = [Coord; 2];

pub fn pair_distance([a, b]: PointPair) -> f64 {
    distance(a, b)
}

/// Returns the point of a geometry that is closest to `at`.
pub fn nearest_point(of: &IndexedShape, at: Coord) -> Option<Coord> {
    if of.area_covers(at) { Some(at) } else { nearest_on_outline(of, at) }
}

pub fn nearest_on_outline(of: &IndexedShape, at: Coord) -> Option<Coord> {
    if of.should_use_linear_scan() {
        return shortest_pair(of.parts.segments().map(|segment| [at, closest_on_segment(segment.line, at)]))
            .map(|pair| pair[1]);
    }
    of.segment_tree().nearest_neighbor(at.into()).map(|segment| closest_on_segment(segment.line, at))
}

/// Returns the closest points of two geometries, or `None` if either is empty.
pub fn nearest_pair(a: &IndexedShape, b: &IndexedShape) -> PgResult<Option<PointPair>> {
    if let Some(shared) = a.find_vertex_inside_either(b)? {
        return Ok(Some([shared; 2]));
    }
    if a.vertex_count * b.vertex_count <= MAX_BRUTE_FORCE_PAIRS {
        let from = |own: Segment| {
            b.parts.segments().filter_map(move |other| closest_between_segments(own.line, other.line))
        };
        return Ok(shortest_pair(a.parts.segments().flat_map(from)));
    }
    if a.vertex_count > b.vertex_count {
        return Ok(nearest_pair(b, a)?.map(|[first, second]| [second, first]));
    }
    // The distances from the vertices give an upper bound, which leaves only a few segments to check.
    let mut best = None;
    for &at in a.parts.coords() {
        interrupts::check()?;
        best = shortest_pair(best.into_iter().chain(nearest_on_outline(b, at).map(|nearest| [at, nearest])));
    }
    for own in a.parts.segments().filter(|own| own.line.start != own.line.end) {
        interrupts::check()?;
        let Some(bound) = best.map(pair_distance).filter(|bound| *bound > 0.0) else { break };
        let window = own.envelope();
        b.any_segment_in_window(expand_bbox(window, bound), |other| {
            if bbox_distance(&window, &other.envelope()) < bound {
                best = shortest_pair(best.into_iter().chain(closest_between_segments(own.line, other.line)));
            }
            false
        });
    }
    Ok(best)
}

/// Returns the farthest points of two geometries. They are vertices of the convex hulls.
pub fn farthest_pair(a: &PlanarParts, b: &PlanarParts) -> PgResult<Option<PointPair>> {
    let [a, b] = [a, b].map(|parts| match Vec::from_iter(parts.coords().copied()) {
        few if few.len().pow(2) <= MAX_BRUTE_FORCE_PAIRS => few,
        _ => super::hulls::hull_corners(parts),
    });
    let mut best = None;
    for from in a {
        interrupts::check()?;
        let pairs = best.into_iter().chain(b.iter().map(|to| [from, *to]));
        best = pairs.min_by(|one, other| pair_distance(*other).total_cmp(&pair_distance(*one)));
    }
    Ok(best)
}

/// Returns the vertices, plus the points that divide each segment into `steps` equal parts.
pub fn sample_points(parts: &PlanarParts, steps: usize) -> impl Iterator<Item = Coord> {
    let divided =
        move |line: Line| (0..steps).map(move |step| line.start + line.delta() / steps as f64 * step as f64);
    let of_paths =
        parts.paths().flat_map(move |path| path.lines().flat_map(divided).chain(path.0.last().copied()));
    parts.points.iter().copied().chain(of_paths)
}

/// Returns the Hausdorff distance, measured from the sample points of each geometry to the segments of the other.
/// `geo`'s version only measures from vertex to vertex.
pub fn hausdorff_distance(a: &IndexedShape, b: &IndexedShape, steps: usize) -> PgResult<f64> {
    let mut most: f64 = 0.0;
    for (from, to) in [(a, b), (b, a)] {
        for at in sample_points(&from.parts, steps) {
            interrupts::check()?;
            most = most.max(nearest_on_outline(to, at).map_or(0.0, |nearest| distance(at, nearest)));
        }
    }
    Ok(most)
}

/// Returns the discrete Fréchet distance (Eiter and Mannila, 1994). `geo`'s version cannot be cancelled.
pub fn frechet_distance(a: &[Coord], b: &[Coord]) -> f64 {
    // The Fréchet distance between the prefix of `a` processed so far and each prefix of `b`.
    let mut leashes = vec![f64::INFINITY; b.len()];
    for (row, from) in a.iter().enumerate() {
        let (mut diagonal, mut before) = (if row == 0 { 0.0 } else { f64::INFINITY }, f64::INFINITY);
        for (leash, to) in interruptible(leashes.iter_mut().zip(b)) {
            before = (from.x - to.x).hypot(from.y - to.y).max(leash.min(diagonal).min(before));
            diagonal = std::mem::replace(leash, before);
        }
    }
    leashes.last().copied().unwrap_or(0.0)
}

/// Returns the minimum clearance line: the shortest line from a vertex to another vertex, or to a segment that does not
/// end at that vertex.
pub fn minimum_clearance_line(parts: PlanarParts) -> PgResult<Option<PointPair>> {
    let of = IndexedShape::new(parts);
    let mut best: Option<PointPair> = None;
    for &at in of.parts.coords() {
        interrupts::check()?;
        for (Segment { line, .. }, squared) in
            of.segment_tree().nearest_neighbor_iter_with_distance_2(at.into())
        {
            if best.is_some_and(|best| pair_distance(best) <= squared.sqrt()) {
                break;
            }
            let other = if at == line.start {
                line.end
            } else if at == line.end {
                line.start
            } else {
                closest_on_segment(*line, at)
            };
            let others = (line.start != at || line.end != at).then_some(other);
            best = shortest_pair(best.into_iter().chain(others.map(|other| [at, other])));
        }
    }
    Ok(best)
}

pub fn shortest_pair(pairs: impl Iterator<Item = PointPair>) -> Option<PointPair> {
    pairs.map(|pair| (pair_distance(pair), pair)).min_by(|a, b| a.0.total_cmp(&b.0)).map(|best| best.1)
}

/// Returns the point on a segment that is closest to `at`. A point that lies on the segment is returned unchanged, to
/// avoid rounding errors.
fn closest_on_segment(line: Line, at: Coord) -> Coord {
    if line.intersects(&at) { at } else { nearest_point_on_segment(line, at) }
}

pub fn closest_between_segments(a: Line, b: Line) -> Option<PointPair> {
    if let Some(LineIntersection::SinglePoint { intersection, is_proper: true }) = line_intersection(a, b) {
        return Some([intersection; 2]);
    }
    let from_a = [a.start, a.end].map(|at| [at, closest_on_segment(b, at)]);
    shortest_pair(from_a.into_iter().chain([b.start, b.end].map(|at| [closest_on_segment(a, at), at])))
}
