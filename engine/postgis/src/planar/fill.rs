//! Builds polygons from noded rings. A plane sweep computes the winding numbers on both sides of each segment. The
//! segments that have one filled and one empty side are then joined into rings.
//!
//! `geo`'s overlay is not used because it moves every vertex, cannot be cancelled, and may need far more memory than
//! its input.

use super::claim_vertices;
use super::noding::{Nodes, node};
use super::segments::{Key, by_angle, by_position, key, segments, turn};
use crate::calls::{error, paced};
use geo::{Coord, Line, LineString, Orientation, Polygon};
use redoubt_error::{PgError, PgResult};
use rustc_hash::FxHashMap;
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// The counterclockwise winding numbers of two sets of rings around a point.
type Windings = [i32; 2];
/// A rule that decides from a point's winding number whether the point is filled.
pub type FillRule = fn(i32) -> bool;

/// The rule that fills points around which clockwise rings outnumber counterclockwise ones.
pub const CLOCKWISE: FillRule = |winding| winding < 0;
pub const NON_ZERO: FillRule = |winding| winding != 0;

/// Returns the area selected by `is_filled`, which receives the winding numbers of the first `subjects` rings and of
/// the remaining rings. Shells in the result are clockwise.
pub fn combine(
    rings: &[LineString],
    subjects: usize,
    is_filled: impl Fn(Windings) -> bool,
) -> PgResult<Vec<Polygon>> {
    claim_vertices(rings.iter().map(|ring| ring.0.len()).sum())?;
    let borders = borders(&edges(rings, subjects), is_filled);
    let mut rings =
        Vec::from_iter(trace(&borders)?.into_iter().map(|ring| (ring.iter().min().copied(), ring)));
    rings.sort_unstable_by_key(|ring| ring.0);
    let (mut polygons, mut owners) = (Vec::<Polygon>::new(), vec![None; borders.len()]);
    for (first, ring) in rings {
        // The interior of a ring lies above its first border edge.
        let first = &borders[first.ok_or_else(not_noded)?];
        let mut outline = LineString::from_iter(paced(&ring).map(|border| borders[*border].line.start));
        outline.close();
        let owner = if first.is_filled_above {
            polygons.push(Polygon::new(outline, Vec::new()));
            polygons.len() - 1
        } else {
            let owner: usize = first.floor.and_then(|floor| owners[floor]).ok_or_else(not_noded)?;
            polygons[owner].interiors_push(outline);
            owner
        };
        ring.into_iter().for_each(|border| owners[border] = Some(owner));
    }
    Ok(polygons)
}

/// Returns the area enclosed by `rings`, which may intersect in any way.
pub fn enclosed(rings: &[LineString], fill: FillRule, start: Start) -> PgResult<Vec<Polygon>> {
    let rings = node(rings)?;
    let polygons = combine(&rings, rings.len(), |[winding, _]| fill(winding))?;
    Ok(in_input_order(polygons, &rings, &Nodes::of(&rings), start))
}

/// Returns the error for rings that are not fully noded. This can happen because orientation tests are inexact when
/// products of coordinates underflow.
pub fn not_noded() -> PgError {
    error("could not find all crossings of this geometry")
}

/// One or more identical segments, directed from the smaller end point to the greater. The left side of a vertical edge
/// counts as above it.
struct Edge {
    line: Line,
    /// The winding numbers above the edge minus those below it.
    step: Windings,
}

/// Returns the edges of `rings` in sweep order: by their smaller end points, and from bottom to top where those are
/// equal.
fn edges(rings: &[LineString], subjects: usize) -> Vec<Edge> {
    let mut edges = Vec::from_iter(segments(rings).filter_map(|segment| {
        let Line { start, end } = segment.line;
        let (line, step) = match by_position(&start, &end) {
            Ordering::Less => (segment.line, 1),
            Ordering::Greater => (Line::new(end, start), -1),
            Ordering::Equal => return None,
        };
        Some(Edge { line, step: if segment.path < subjects { [step, 0] } else { [0, step] } })
    }));
    edges.sort_by(|a, b| by_position(&a.line.start, &b.line.start).then_with(|| height(a.line, b.line.end)));
    edges.dedup_by(|next, kept| {
        let is_same = next.line == kept.line;
        if is_same {
            kept.step = sum(kept.step, next.step);
        }
        is_same
    });
    edges.retain(|edge| edge.step != [0; 2]);
    edges
}

fn sum(a: Windings, b: Windings) -> Windings {
    [a[0] + b[0], a[1] + b[1]]
}

/// Compares a line with a point. The result is `Less` if the line passes below the point.
fn height(line: Line, at: Coord) -> Ordering {
    match turn(line.start, line.end, at) {
        Orientation::CounterClockwise => Ordering::Less,
        Orientation::Clockwise => Ordering::Greater,
        Orientation::Collinear => Ordering::Equal,
    }
}

/// An edge that currently intersects the sweep line, with its index. Such edges do not cross each other, so they are
/// totally ordered.
struct Swept<'a>(usize, &'a Line);

impl Ord for Swept<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        match self.0.cmp(&other.0) {
            order if self.1.start == other.1.start => order,
            Ordering::Greater => height(*other.1, self.1.start).reverse(),
            _ => height(*self.1, other.1.start),
        }
    }
}

impl PartialOrd for Swept<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Swept<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for Swept<'_> {}

/// An edge with exactly one filled side.
struct Border {
    /// The edge, directed so that the filled side is on its right.
    line: Line,
    is_filled_above: bool,
    /// An earlier border that can be reached from just below this one without crossing any other border.
    floor: Option<usize>,
}

fn borders(edges: &[Edge], is_filled: impl Fn(Windings) -> bool) -> Vec<Border> {
    let mut by_end = Vec::from_iter(0..edges.len());
    by_end.sort_by(|a, b| by_position(&edges[*a].line.end, &edges[*b].line.end));
    let (mut by_end, mut swept, mut borders) = (by_end.into_iter().peekable(), BTreeSet::new(), Vec::new());
    // For each edge, the winding numbers and the `border_below` of the region just above it.
    let mut above: Vec<(Windings, Option<usize>)> = Vec::with_capacity(edges.len());
    for (number, Edge { line, step }) in edges.iter().enumerate() {
        while let Some(passed) =
            by_end.next_if(|other| by_position(&edges[*other].line.end, &line.start).is_le())
        {
            swept.remove(&Swept(passed, &edges[passed].line));
        }
        let beneath = swept.range(..Swept(number, line)).next_back();
        let (below, mut floor) = beneath.map_or(([0; 2], None), |other: &Swept<'_>| above[other.0]);
        let (windings, is_filled_above) = (sum(below, *step), is_filled(sum(below, *step)));
        if is_filled_above != is_filled(below) {
            let line = if is_filled_above { Line::new(line.end, line.start) } else { *line };
            borders.push(Border { line, is_filled_above, floor });
            floor = Some(borders.len() - 1);
        }
        above.push((windings, floor));
        swept.insert(Swept(number, line));
    }
    borders
}

/// Traces the boundary of each filled face, and splits off a ring whenever the walk returns to a vertex. As a result,
/// no ring touches itself and no interior is disconnected.
fn trace(borders: &[Border]) -> PgResult<Vec<Vec<usize>>> {
    // End point `2b` is the start of border `b`, and `2b + 1` is its end.
    let position =
        |end: usize| if end & 1 == 0 { borders[end / 2].line.start } else { borders[end / 2].line.end };
    let mut ends = Vec::from_iter((0..2 * borders.len()).map(|end| (position(end), end)));
    ends.sort_by(|a, b| by_position(&a.0, &b.0));
    let (mut next, mut origins) = (vec![None; borders.len()], vec![0; borders.len()]);
    for (vertex, around) in paced(ends.chunk_by_mut(|a, b| a.0 == b.0)).enumerate() {
        if around.len() > 2 {
            around.sort_by(|a, b| by_angle(a.0, position(a.1 ^ 1), position(b.1 ^ 1)));
        }
        for (&(_, end), &(_, following)) in around.iter().zip(around.iter().cycle().skip(1)) {
            match (end & 1, following & 1) {
                (1, 0) => (next[end / 2], origins[following / 2]) = (Some(following / 2), vertex),
                (0, 1) => {}
                _ => return Err(not_noded()),
            }
        }
    }
    let (mut rings, mut walk, mut visited) = (Vec::new(), Vec::new(), vec![None; borders.len()]);
    for mut border in paced(0..borders.len()) {
        while let Some(following) = next[border].take() {
            visited[origins[border]] = Some(walk.len());
            walk.push(border);
            if let Some(since) = visited[origins[following]] {
                let ring = walk.split_off(since);
                paced(&ring).for_each(|border| visited[origins[*border]] = None);
                rings.push(ring);
            }
            border = following;
        }
    }
    Ok(rings)
}

/// Which vertex of its first edge a result ring starts at.
#[derive(Clone, Copy)]
pub enum Start {
    FirstVertex = 0,
    SecondVertex = 1,
}

/// Orders polygons, holes and vertices as in PostGIS's results: by the first input edge that each ring uses.
pub fn in_input_order(
    polygons: Vec<Polygon>,
    input: &[LineString],
    nodes: &Nodes,
    start: Start,
) -> Vec<Polygon> {
    let mut ranks: FxHashMap<(Key, Key), usize> = FxHashMap::default();
    for (rank, edge) in input.iter().flat_map(|ring| nodes.edges(ring)).enumerate() {
        let last = edge.len() - 1;
        ranks.entry((key(edge[0]), key(edge[1]))).or_insert(rank);
        ranks.entry((key(edge[last]), key(edge[last - 1]))).or_insert(rank);
    }
    let rotated = |mut ring: LineString| {
        let rank =
            |(index, line): (usize, Line)| Some((*ranks.get(&(key(line.start), key(line.end)))?, index));
        let (rank, index) = ring.lines().enumerate().filter_map(rank).min().unwrap_or((usize::MAX, 0));
        ring.0.pop();
        ring.0.rotate_left(index + start as usize);
        (rank, ring)
    };
    let ranked = polygons.into_iter().map(|polygon| {
        let (shell, holes) = polygon.into_inner();
        let (rank, shell) = rotated(shell);
        (rank, Polygon::new(shell, by_rank(holes.into_iter().map(rotated))))
    });
    by_rank(ranked)
}

fn by_rank<T>(items: impl Iterator<Item = (usize, T)>) -> Vec<T> {
    let mut items: Vec<_> = items.collect();
    items.sort_by_key(|item| item.0);
    items.into_iter().map(|item| item.1).collect()
}
