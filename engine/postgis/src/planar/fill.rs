//! Builds polygons from noded rings, which intersect only at vertices. A plane sweep computes the winding numbers on
//! both sides of each segment. The segments that have one filled and one empty side are then joined into rings.
//!
//! `geo`'s overlay is not used because it moves every vertex, cannot be cancelled, and may need far more memory than
//! its input.

use super::noding::{NodeSet, node_paths};
use super::reserve_vertex_memory;
use super::segments::{CoordKey, compare_angles, compare_x_then_y, coord_key, orientation, segments};
use crate::calls::{interruptible, postgis_error};
use geo::{Coord, Line, LineString, Orientation, Polygon};
use redoubt_error::{PgError, PgResult};
use rustc_hash::FxHashMap;
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// The counterclockwise winding numbers around a point, one for each of two sets of rings.
type WindingNumbers = [i32; 2];
/// A rule that decides from a point's winding number whether the point is filled.
pub type FillRule = fn(i32) -> bool;

/// The fill rule under which a point is filled if more clockwise than counterclockwise rings surround it.
pub const CLOCKWISE_RULE: FillRule = |winding| winding < 0;
pub const NON_ZERO_RULE: FillRule = |winding| winding != 0;

/// Returns the area in which `is_filled` is true. `rings` holds two sets: the first `subjects` rings, and the rest.
/// `is_filled` receives a point's winding number for each set. Shells in the result are clockwise.
pub fn overlay_rings(
    rings: &[LineString],
    subjects: usize,
    is_filled: impl Fn(WindingNumbers) -> bool,
) -> PgResult<Vec<Polygon>> {
    reserve_vertex_memory(rings.iter().map(|ring| ring.0.len()).sum())?;
    let borders = find_borders(&sorted_edges(rings, subjects), is_filled);
    let mut rings =
        Vec::from_iter(trace_rings(&borders)?.into_iter().map(|ring| (ring.iter().min().copied(), ring)));
    rings.sort_unstable_by_key(|ring| ring.0);
    let (mut polygons, mut owners) = (Vec::<Polygon>::new(), vec![None; borders.len()]);
    for (first, ring) in rings {
        // The interior of a ring lies above its first border edge.
        let first = &borders[first.ok_or_else(not_noded_error)?];
        let mut outline =
            LineString::from_iter(interruptible(&ring).map(|border| borders[*border].line.start));
        outline.close();
        let owner = if first.is_filled_above {
            polygons.push(Polygon::new(outline, Vec::new()));
            polygons.len() - 1
        } else {
            let owner: usize =
                first.border_below.and_then(|floor| owners[floor]).ok_or_else(not_noded_error)?;
            polygons[owner].interiors_push(outline);
            owner
        };
        ring.into_iter().for_each(|border| owners[border] = Some(owner));
    }
    Ok(polygons)
}

/// Returns the area enclosed by `rings`, which may intersect in any way.
pub fn enclosed_area(rings: &[LineString], fill: FillRule, start: RingStart) -> PgResult<Vec<Polygon>> {
    let rings = node_paths(rings)?;
    let polygons = overlay_rings(&rings, rings.len(), |[winding, _]| fill(winding))?;
    Ok(sort_in_input_order(polygons, &rings, &NodeSet::from_paths(&rings), start))
}

/// Returns the error for rings that still intersect at a point other than a vertex. This can happen because orientation
/// tests are inexact when products of coordinates underflow.
pub fn not_noded_error() -> PgError {
    postgis_error("could not find all crossings of this geometry")
}

/// One or more identical segments, directed from the smaller end point to the greater. For a vertical edge, the left
/// side is treated as "above".
struct Edge {
    line: Line,
    /// The winding numbers above the edge minus those below it.
    winding_delta: WindingNumbers,
}

/// Returns the edges of `rings` in sweep order: by their smaller end points, and from bottom to top where those are
/// equal.
fn sorted_edges(rings: &[LineString], subjects: usize) -> Vec<Edge> {
    let mut edges = Vec::from_iter(segments(rings).filter_map(|segment| {
        let Line { start, end } = segment.line;
        let (line, step) = match compare_x_then_y(&start, &end) {
            Ordering::Less => (segment.line, 1),
            Ordering::Greater => (Line::new(end, start), -1),
            Ordering::Equal => return None,
        };
        Some(Edge { line, winding_delta: if segment.path_index < subjects { [step, 0] } else { [0, step] } })
    }));
    edges.sort_by(|a, b| {
        compare_x_then_y(&a.line.start, &b.line.start).then_with(|| compare_line_to_point(a.line, b.line.end))
    });
    edges.dedup_by(|next, kept| {
        let is_same = next.line == kept.line;
        if is_same {
            kept.winding_delta = add_windings(kept.winding_delta, next.winding_delta);
        }
        is_same
    });
    edges.retain(|edge| edge.winding_delta != [0; 2]);
    edges
}

fn add_windings(a: WindingNumbers, b: WindingNumbers) -> WindingNumbers {
    [a[0] + b[0], a[1] + b[1]]
}

/// Compares a line with a point. The result is `Less` if the line passes below the point.
fn compare_line_to_point(line: Line, at: Coord) -> Ordering {
    match orientation(line.start, line.end, at) {
        Orientation::CounterClockwise => Ordering::Less,
        Orientation::Clockwise => Ordering::Greater,
        Orientation::Collinear => Ordering::Equal,
    }
}

/// An edge that currently intersects the sweep line, with its index. Such edges do not cross each other, so they are
/// totally ordered.
struct ActiveEdge<'a>(usize, &'a Line);

impl Ord for ActiveEdge<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match self.0.cmp(&other.0) {
            order if self.1.start == other.1.start => order,
            Ordering::Greater => compare_line_to_point(*other.1, self.1.start).reverse(),
            _ => compare_line_to_point(*self.1, other.1.start),
        }
    }
}

impl PartialOrd for ActiveEdge<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ActiveEdge<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for ActiveEdge<'_> {}

/// An edge with exactly one filled side.
struct BorderEdge {
    /// The edge, directed so that the filled side is on its right.
    line: Line,
    is_filled_above: bool,
    /// The index of an earlier border edge that can be reached from just below this one without crossing any other
    /// border edge.
    border_below: Option<usize>,
}

fn find_borders(edges: &[Edge], is_filled: impl Fn(WindingNumbers) -> bool) -> Vec<BorderEdge> {
    let mut by_end = Vec::from_iter(0..edges.len());
    by_end.sort_by(|a, b| compare_x_then_y(&edges[*a].line.end, &edges[*b].line.end));
    let (mut by_end, mut swept, mut borders) = (by_end.into_iter().peekable(), BTreeSet::new(), Vec::new());
    // For each edge, the winding numbers and the `border_below` of the region just above it.
    let mut above: Vec<(WindingNumbers, Option<usize>)> = Vec::with_capacity(edges.len());
    for (number, Edge { line, winding_delta }) in edges.iter().enumerate() {
        while let Some(passed) =
            by_end.next_if(|other| compare_x_then_y(&edges[*other].line.end, &line.start).is_le())
        {
            swept.remove(&ActiveEdge(passed, &edges[passed].line));
        }
        let beneath = swept.range(..ActiveEdge(number, line)).next_back();
        let (below, mut border_below) =
            beneath.map_or(([0; 2], None), |other: &ActiveEdge<'_>| above[other.0]);
        let (windings, is_filled_above) =
            (add_windings(below, *winding_delta), is_filled(add_windings(below, *winding_delta)));
        if is_filled_above != is_filled(below) {
            let line = if is_filled_above { Line::new(line.end, line.start) } else { *line };
            borders.push(BorderEdge { line, is_filled_above, border_below });
            border_below = Some(borders.len() - 1);
        }
        above.push((windings, border_below));
        swept.insert(ActiveEdge(number, line));
    }
    borders
}

/// Traces the boundary of each filled face, and splits off a ring whenever the walk returns to a vertex. As a result,
/// no ring touches itself and no interior is disconnected.
fn trace_rings(borders: &[BorderEdge]) -> PgResult<Vec<Vec<usize>>> {
    // End point `2b` is the start of border `b`, and `2b + 1` is its end.
    let position =
        |end: usize| if end & 1 == 0 { borders[end / 2].line.start } else { borders[end / 2].line.end };
    let mut ends = Vec::from_iter((0..2 * borders.len()).map(|end| (position(end), end)));
    ends.sort_by(|a, b| compare_x_then_y(&a.0, &b.0));
    let (mut next, mut origins) = (vec![None; borders.len()], vec![0; borders.len()]);
    for (vertex, around) in interruptible(ends.chunk_by_mut(|a, b| a.0 == b.0)).enumerate() {
        if around.len() > 2 {
            around.sort_by(|a, b| compare_angles(a.0, position(a.1 ^ 1), position(b.1 ^ 1)));
        }
        for (&(_, end), &(_, following)) in around.iter().zip(around.iter().cycle().skip(1)) {
            match (end & 1, following & 1) {
                (1, 0) => (next[end / 2], origins[following / 2]) = (Some(following / 2), vertex),
                (0, 1) => {}
                _ => return Err(not_noded_error()),
            }
        }
    }
    let (mut rings, mut walk, mut visited) = (Vec::new(), Vec::new(), vec![None; borders.len()]);
    for mut border in interruptible(0..borders.len()) {
        while let Some(following) = next[border].take() {
            visited[origins[border]] = Some(walk.len());
            walk.push(border);
            if let Some(since) = visited[origins[following]] {
                let ring = walk.split_off(since);
                interruptible(&ring).for_each(|border| visited[origins[*border]] = None);
                rings.push(ring);
            }
            border = following;
        }
    }
    Ok(rings)
}

/// Specifies at which end of its first edge a result ring starts.
#[derive(Clone, Copy)]
pub enum RingStart {
    FirstVertex = 0,
    SecondVertex = 1,
}

/// Orders polygons, holes and vertices as in PostGIS's results: by the first input edge that each ring uses.
pub fn sort_in_input_order(
    polygons: Vec<Polygon>,
    input: &[LineString],
    nodes: &NodeSet,
    start: RingStart,
) -> Vec<Polygon> {
    let mut ranks: FxHashMap<(CoordKey, CoordKey), usize> = FxHashMap::default();
    for (rank, edge) in input.iter().flat_map(|ring| nodes.split_into_edges(ring)).enumerate() {
        let last = edge.len() - 1;
        ranks.entry((coord_key(edge[0]), coord_key(edge[1]))).or_insert(rank);
        ranks.entry((coord_key(edge[last]), coord_key(edge[last - 1]))).or_insert(rank);
    }
    let rotated = |mut ring: LineString| {
        let rank = |(index, line): (usize, Line)| {
            Some((*ranks.get(&(coord_key(line.start), coord_key(line.end)))?, index))
        };
        let (rank, index) = ring.lines().enumerate().filter_map(rank).min().unwrap_or((usize::MAX, 0));
        ring.0.pop();
        ring.0.rotate_left(index + start as usize);
        (rank, ring)
    };
    let ranked = polygons.into_iter().map(|polygon| {
        let (shell, holes) = polygon.into_inner();
        let (rank, shell) = rotated(shell);
        (rank, Polygon::new(shell, sort_by_rank(holes.into_iter().map(rotated))))
    });
    sort_by_rank(ranked)
}

fn sort_by_rank<T>(items: impl Iterator<Item = (usize, T)>) -> Vec<T> {
    let mut items: Vec<_> = items.collect();
    items.sort_by_key(|item| item.0);
    items.into_iter().map(|item| item.1).collect()
}
