//! Noding: adding vertices to paths until they intersect only at vertices.
//!
//! An intersection point has to be rounded, which bends both segments and may create new intersections. The changed
//! segments are therefore noded again. If that does not converge, snap rounding on a fine grid is used instead.

use super::fill::not_noded_error;
use super::runs::for_each_candidate_pair;
use super::segments::{
    CoordKey, InterruptibleRTreeItem, Segment, compare_x_then_y, coord_key, distance, expand_bbox,
    point_tree, scale_factor_for_bits, segments, without_repeated_points,
};
use super::{check_vertex_count, reserve_vertex_memory};
use geo::line_intersection::line_intersection;
use geo::{Coord, Intersects, Line, LineIntersection, LineString, MapCoords, Rect, Vector2DOps};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::RTreeObject;
use rustc_hash::{FxHashMap, FxHashSet};

const MAX_NODING_ROUNDS: usize = 6;
/// Intersection points whose coordinates agree in this many leading bits are merged.
const INTERSECTION_PRECISION_BITS: i32 = 49;
const FALLBACK_GRID_BITS: [i32; 3] = [44, 40, 32];

/// A vertex to insert into a segment.
type SegmentSplit = (Segment, Coord);

/// Returns copies of `paths` that are noded: vertices are added so that the paths intersect only at vertices.
pub fn node_paths(paths: &[LineString]) -> PgResult<Vec<LineString>> {
    if let Some(noded) = node_until_stable(paths)? {
        return Ok(noded);
    }
    for scale in FALLBACK_GRID_BITS.map(|bits| scale_factor_for_bits(paths, bits)) {
        let scaled: Vec<LineString> = paths.iter().map(|path| path.map_coords(|at| at * scale)).collect();
        if let Some(noded) = node_until_stable(&snap_round(&scaled)?)? {
            return Ok(noded.iter().map(|path| path.map_coords(|at| at / scale)).collect());
        }
    }
    Err(not_noded_error())
}

/// Adds vertices on the integer grid to `paths`, so that the paths intersect only at vertices. An added vertex may lie
/// off the grid if the intersection could not be computed precisely enough to determine its grid cell.
pub fn node_paths_on_grid(paths: &[LineString]) -> PgResult<Vec<LineString>> {
    node_paths(&snap_round(paths)?)
}

/// Repeatedly adds vertices to `paths` at their intersections, until no new intersections appear. Returns `None` if the
/// last allowed round still finds some.
fn node_until_stable(paths: &[LineString]) -> PgResult<Option<Vec<LineString>>> {
    let mut noded: Vec<LineString> = paths.iter().map(without_repeated_points).collect();
    let mut crossings = IntersectionPoints::new(paths);
    let mut added = FxHashSet::default();
    for round in 0..MAX_NODING_ROUNDS {
        let is_new = |line: Line| {
            round == 0 || added.contains(&coord_key(line.start)) || added.contains(&coord_key(line.end))
        };
        let cuts = find_segment_splits(&noded, is_new, &mut crossings)?;
        if cuts.is_empty() {
            return Ok(Some(noded));
        }
        added = cuts.iter().map(|cut| coord_key(cut.1)).collect();
        insert_vertices(&mut noded, cuts);
    }
    Ok(None)
}

/// Adds vertices to paths until they intersect only at vertices, by snap rounding to the integer grid (Hobby, 1999). A
/// grid cell is called hot if it contains a vertex or an intersection. A segment that passes through a hot cell is
/// routed through the cell's center.
fn snap_round(paths: &[LineString]) -> PgResult<Vec<LineString>> {
    let crossings = find_segment_splits(paths, |_| true, &mut IntersectionPoints::new(paths))?;
    let mut cuts: Vec<SegmentSplit> =
        crossings.into_iter().map(|(segment, at)| (segment, round_to_grid(at))).collect();
    let mut result: Vec<LineString> = paths.iter().map(|path| path.map_coords(round_to_grid)).collect();
    let mut hot: Vec<Coord> = result.iter().flatten().copied().chain(cuts.iter().map(|cut| cut.1)).collect();
    hot.sort_by(compare_x_then_y);
    hot.dedup();
    let hot = point_tree(hot);
    for segment in segments(paths) {
        interrupts::check()?;
        check_vertex_count(cuts.len())?;
        let ends = [segment.line.start, segment.line.end].map(round_to_grid);
        for &InterruptibleRTreeItem([x, y]) in hot.locate_in_envelope(expand_bbox(segment.envelope(), 0.5)) {
            let cell = Rect::new((x - 0.5, y - 0.5), ((x + 0.5).next_down(), (y + 0.5).next_down()));
            if !ends.contains(&Coord { x, y }) && cell.intersects(&segment.line) {
                cuts.push((segment, Coord { x, y }));
            }
        }
    }
    insert_vertices(&mut result, cuts);
    Ok(result.iter().map(without_repeated_points).collect())
}

/// Rounds to the nearest point of the integer grid. Halves are rounded up.
pub fn round_to_grid(at: Coord) -> Coord {
    Coord { x: (at.x + 0.5).floor(), y: (at.y + 0.5).floor() }
}

fn insert_vertices(paths: &mut [LineString], mut cuts: Vec<SegmentSplit>) {
    let along = |(segment, at): &SegmentSplit| (*at - segment.line.start).dot_product(segment.line.delta());
    cuts.sort_by(|a, b| {
        a.0.path_and_index()
            .cmp(&b.0.path_and_index())
            .then(along(a).total_cmp(&along(b)))
            .then(compare_x_then_y(&a.1, &b.1))
    });
    for cuts in cuts.chunk_by(|a, b| a.0.path_index == b.0.path_index) {
        let path = &mut paths[cuts[0].0.path_index].0;
        let mut cuts = cuts.iter().peekable();
        for (index, vertex) in std::mem::take(path).into_iter().enumerate() {
            path.push(vertex);
            path.extend(
                std::iter::from_fn(|| cuts.next_if(|cut| cut.0.index_in_path == index)).map(|cut| cut.1),
            );
        }
        path.dedup();
    }
}

/// Finds the points at which the segments selected by `is_new` intersect any of the paths, and must therefore be split.
fn find_segment_splits(
    paths: &[LineString],
    is_new: impl Fn(Line) -> bool,
    crossings: &mut IntersectionPoints,
) -> PgResult<Vec<SegmentSplit>> {
    let mut cuts = Vec::new();
    for_each_candidate_pair(paths, is_new, |a, b| {
        let before = cuts.len();
        let mut cut = |at: Coord| {
            let inner = [a, b].into_iter().filter(|of| at != of.line.start && at != of.line.end);
            cuts.extend(inner.map(|segment| (segment, at)));
        };
        match line_intersection(a.line, b.line) {
            Some(LineIntersection::SinglePoint { intersection, is_proper }) => cut(if is_proper {
                crossings.canonical_point(intersection, a.line, b.line)
            } else {
                intersection
            }),
            Some(LineIntersection::Collinear { intersection }) => {
                cut(intersection.start);
                cut(intersection.end);
            }
            None => return Ok(()),
        }
        check_vertex_count(cuts.len())?;
        reserve_vertex_memory(cuts.len() - before)
    })?;
    reserve_vertex_memory(cuts.len())?;
    Ok(cuts)
}

/// The intersection points found so far, indexed by grid cell, so that three lines through one point share one node
/// despite rounding.
struct IntersectionPoints {
    scale: f64,
    point_by_cell: FxHashMap<(i64, i64), Coord>,
}

impl IntersectionPoints {
    fn new(paths: &[LineString]) -> IntersectionPoints {
        IntersectionPoints {
            scale: scale_factor_for_bits(paths, INTERSECTION_PRECISION_BITS),
            point_by_cell: FxHashMap::default(),
        }
    }

    fn canonical_point(&mut self, at: Coord, a: Line, b: Line) -> Coord {
        let ends =
            [a.start, a.end, b.start, b.end].into_iter().filter(|end| distance(*end, at) * self.scale < 1.0);
        if let Some(end) = ends.min_by(|p, q| distance(*p, at).total_cmp(&distance(*q, at))) {
            return end;
        }
        let (x, y) = ((at.x * self.scale) as i64, (at.y * self.scale) as i64);
        let mut around = [0, -1, 1].into_iter().flat_map(|dx| [0, -1, 1].map(|dy| (x + dx, y + dy)));
        let known = around.find_map(|cell| self.point_by_cell.get(&cell).copied());
        known.unwrap_or_else(|| *self.point_by_cell.entry((x, y)).or_insert(at))
    }
}

/// The vertices at which noded paths end, intersect or reverse direction.
pub struct NodeSet(FxHashMap<CoordKey, bool>);

impl NodeSet {
    pub fn from_paths(paths: &[LineString]) -> NodeSet {
        let mut nodes = FxHashMap::default();
        nodes.reserve(paths.iter().map(|path| path.0.len()).sum());
        for path in paths {
            for (index, at) in path.coords().enumerate() {
                let is_end = index == 0 || index + 1 == path.0.len() || path[index - 1] == path[index + 1];
                nodes.entry(coord_key(*at)).and_modify(|is_node| *is_node = true).or_insert(is_end);
            }
        }
        NodeSet(nodes)
    }

    /// Splits a path into edges at the nodes, which are the vertices where paths end, intersect or reverse direction.
    pub fn split_into_edges<'a>(&self, path: &'a LineString) -> impl Iterator<Item = &'a [Coord]> {
        let mut start = 0;
        let ends = (1..path.0.len()).filter(|end| self.0.get(&coord_key(path[*end])) == Some(&true));
        ends.map(move |end| &path.0[std::mem::replace(&mut start, end)..=end])
    }
}
