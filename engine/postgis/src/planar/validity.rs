//! The OGC rules for valid and simple geometries. Unlike `geo`'s validation, this also reports the location of a
//! violation.

use super::graph::{UnionFind, build_box_tree};
use super::parts::{IndexedShape, PlanarParts, rings};
use super::repair::position_if_single_point;
use super::segments::{
    Segment, compare_angles, coord_key, find_segment_pair, midpoint, without_repeated_points,
};
use geo::coordinate_position::CoordPos;
use geo::line_intersection::line_intersection;
use geo::{Coord, LineIntersection, LineString, Polygon, Winding};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::Envelope;
use rustc_hash::{FxHashMap, FxHashSet};

/// A validity violation: PostGIS's message for it, and its location.
pub type Violation = (&'static str, Coord);

const SELF_INTERSECTION_MESSAGE: &str = "Self-intersection";
const DISCONNECTED_INTERIOR_MESSAGE: &str = "Interior is disconnected";

/// Returns the first validity violation in a multi-geometry. If `allow_inverted` is true, a ring may touch itself to
/// form a hole.
pub fn find_violation(parts: &PlanarParts, allow_inverted: bool) -> PgResult<Option<Violation>> {
    let all_rings: Vec<LineString> = parts.rings().map(without_repeated_points).collect();
    let short_line = parts.lines.iter().find(|line| position_if_single_point(line).is_some());
    if let Some(short) = short_line.or(all_rings.iter().find(|ring| ring.0.len() < 4)) {
        return Ok(Some(("Too few points in geometry component", short[0])));
    }
    let owners = parts.polygons.iter().enumerate().flat_map(|(owner, of)| rings(of).map(move |_| owner));
    let owners: Vec<usize> = owners.collect();
    let is_shell = |ring: usize| ring == 0 || owners[ring - 1] != owners[ring];
    let interior_left: Vec<bool> =
        (0..owners.len()).map(|ring| all_rings[ring].is_ccw() == is_shell(ring)).collect();
    let (mut touching, mut first_at, mut counted) =
        (UnionFind::new(owners.len()), FxHashMap::default(), FxHashSet::default());
    let mut disconnected = None;
    let crossing = find_segment_pair(&all_rings, |a, b| {
        let at = match line_intersection(a.line, b.line)? {
            LineIntersection::SinglePoint { intersection, is_proper: false } => intersection,
            LineIntersection::SinglePoint { intersection, .. } => {
                return Some((SELF_INTERSECTION_MESSAGE, intersection));
            }
            LineIntersection::Collinear { intersection } => {
                return Some((SELF_INTERSECTION_MESSAGE, intersection.start));
            }
        };
        if a.path_index == b.path_index && (are_segments_adjacent(&all_rings, a, b) || !allow_inverted) {
            return (!are_segments_adjacent(&all_rings, a, b)).then_some(("Ring Self-intersection", at));
        }
        let [before, after] = neighboring_vertices(&all_rings, a, at)?;
        let [enters, leaves] = neighboring_vertices(&all_rings, b, at)?
            .map(|other| is_direction_between(at, after, other, before));
        if enters != leaves {
            return Some((SELF_INTERSECTION_MESSAGE, at));
        }
        if a.path_index == b.path_index {
            disconnected = disconnected.or((enters == interior_left[a.path_index]).then_some(at));
        } else if owners[a.path_index] == owners[b.path_index] {
            // Rings that touch each other in a cycle disconnect part of the interior.
            let first = *first_at.entry((owners[a.path_index], coord_key(at))).or_insert(a.path_index);
            for ring in [a.path_index, b.path_index] {
                if ring != first && counted.insert((ring, coord_key(at))) && !touching.join(first, ring) {
                    disconnected.get_or_insert(at);
                }
            }
        }
        None
    })?;
    match crossing {
        None => Ok(find_misplaced_ring(&parts.polygons)?
            .or(disconnected.map(|at| (DISCONNECTED_INTERIOR_MESSAGE, at)))),
        found => Ok(found),
    }
}

/// Whether the lines are simple: they may intersect themselves and each other only at the end points of open lines.
pub fn are_simple(lines: &[LineString]) -> PgResult<bool> {
    let lines: Vec<LineString> = lines.iter().map(without_repeated_points).collect();
    let ends_at = |segment: &Segment, at: Coord| {
        let line = &lines[segment.path_index];
        let is_last = segment.index_in_path + 2 == line.0.len();
        !line.is_closed()
            && ((segment.index_in_path == 0 && at == line[0]) || (is_last && at == segment.line.end))
    };
    let meeting = find_segment_pair(&lines, |a, b| match line_intersection(a.line, b.line)? {
        LineIntersection::SinglePoint { intersection: at, is_proper: false }
            if are_segments_adjacent(&lines, a, b) || (ends_at(a, at) && ends_at(b, at)) =>
        {
            None
        }
        _ => Some(()),
    })?;
    Ok(meeting.is_none())
}

fn are_segments_adjacent(paths: &[LineString], a: &Segment, later: &Segment) -> bool {
    let path = &paths[a.path_index];
    let wraps = a.index_in_path == 0 && later.index_in_path + 2 == path.0.len() && path.is_closed();
    a.path_index == later.path_index && (a.index_in_path + 1 == later.index_in_path || wraps)
}

/// Returns the ring's vertices before and after the point `at` on a segment. Returns `None` if `at` is the segment's
/// end point, because that point is handled with the next segment.
fn neighboring_vertices(rings: &[LineString], segment: &Segment, at: Coord) -> Option<[Coord; 2]> {
    let (ring, line) = (&rings[segment.path_index].0, segment.line);
    let previous = ring[segment.index_in_path.checked_sub(1).unwrap_or(ring.len() - 2)];
    (at != line.end).then_some([if at == line.start { previous } else { line.start }, line.end])
}

/// Whether the directions from `center` to `from`, `middle` and `to` are in counterclockwise order.
fn is_direction_between(center: Coord, from: Coord, middle: Coord, to: Coord) -> bool {
    [(from, middle), (middle, to), (to, from)]
        .iter()
        .filter(|(a, b)| compare_angles(center, *a, *b).is_lt())
        .count()
        == 2
}

/// Among rings that do not cross, finds one that lies on the wrong side of another: a hole outside its shell, a nested
/// hole or a nested shell.
fn find_misplaced_ring(polygons: &[Polygon]) -> PgResult<Option<Violation>> {
    for polygon in polygons.iter().filter(|polygon| !polygon.interiors().is_empty()) {
        let shell = IndexedShape::from_ring(polygon.exterior());
        if let Some(hole) = polygon.interiors().iter().find(|hole| !is_inside(hole, &shell)) {
            return Ok(Some(("Hole lies outside shell", hole[0])));
        }
        if let Some(at) = find_nested_area(polygon.interiors().iter().map(IndexedShape::from_ring).collect())?
        {
            return Ok(Some(("Holes are nested", at)));
        }
    }
    let areas =
        polygons.iter().map(|polygon| IndexedShape::new(PlanarParts::from_polygons(vec![polygon.clone()])));
    Ok(find_nested_area(areas.collect())?.map(|at| ("Nested shells", at)))
}

fn find_nested_area(areas: Vec<IndexedShape>) -> PgResult<Option<Coord>> {
    let tree = build_box_tree(&areas);
    for (index, area) in areas.iter().enumerate() {
        interrupts::check()?;
        let shell = area.parts.polygons[0].exterior();
        let others = tree.locate_all_at_point(shell[0].into()).filter(|found| found.data != index);
        let mut others = others.map(|found| &areas[found.data]);
        if others.any(|other| other.bbox.contains_envelope(&area.bbox) && is_inside(shell, other)) {
            return Ok(Some(shell[0]));
        }
    }
    Ok(None)
}

fn is_inside(ring: &LineString, area: &IndexedShape) -> bool {
    let mut positions =
        ring.coords().copied().chain(ring.lines().map(midpoint)).map(|at| area.locate_point(at));
    positions.find(|position| *position != CoordPos::OnBoundary) == Some(CoordPos::Inside)
}
