//! Simplification by repeatedly removing the vertex whose corner has the smallest area (Visvalingam and Whyatt, 1993).
//! `geo`'s version ignores Z, does not report the areas, and cannot restrict removals to one side of a ring.

use super::convert::to_path;
use super::distance_3d::triangle_area;
use super::noding::node_paths;
use super::parts::{interior_on_left_by_ring, reversed_if, rings};
use super::segments::{BBox, IndexedPoint, InterruptibleRTreeItem, orientation, point_tree};
use crate::calls::count_steps_and_check_interrupts;
use crate::model::Coord;
use geo::{LineString, Orientation, Polygon};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::RTree;
use std::collections::BTreeSet;

/// Returns each vertex's effective area, which is the largest area threshold at which simplification keeps the vertex.
/// It is infinite for the end points, and for the vertices that remain once only `least_vertices` are left.
pub fn effective_areas(path: &[Coord], least_vertices: usize) -> PgResult<Vec<f64>> {
    let (mut corners, mut areas) = (VertexQueue::new(path), vec![f64::INFINITY; path.len()]);
    (0..path.len()).for_each(|at| corners.enqueue(at));
    while corners.remaining_count > least_vertices
        && let Some(at) = corners.pop_smallest()
    {
        interrupts::check()?;
        if at != 0 && at != path.len() - 1 {
            (areas[at], corners.min_effective_area) = (corners.areas[at], corners.areas[at]);
            corners.remove(at);
        }
    }
    Ok(areas)
}

/// Simplifies polygons to about `fraction` of their vertices, such that the results cover the input if `is_outer` is
/// true, and are covered by it otherwise.
pub fn polygon_hulls(polygons: &[Polygon], fraction: f64, is_outer: bool) -> PgResult<Vec<Polygon>> {
    let sided = polygons.iter().flat_map(|polygon| rings(polygon).zip(interior_on_left_by_ring(polygon)));
    // After the rings are noded, only a vertex can obstruct the removal of a corner.
    let mut all =
        node_paths(&Vec::from_iter(sided.map(|(ring, is_left)| reversed_if(is_left == is_outer, ring))))?;
    all.iter_mut().for_each(|ring| ring.0.truncate(ring.0.len().max(2) - 1));
    let mut vertices = point_tree(all.iter().flatten().copied());
    for (ring, given) in all.iter_mut().zip(polygons.iter().flat_map(rings)) {
        let wanted = (((given.0.len() - 1) as f64 * fraction).ceil() as usize).max(4) - 1;
        *ring = remove_left_turns(ring, wanted, &mut vertices)?;
        ring.close();
        // A ring with zero area may collapse, and then its WKT could not be parsed again.
        if ring.0.len() < 4 {
            ring.clone_from(given);
        }
    }
    let mut all = all.into_iter();
    let hull =
        |old: &Polygon| Some(Polygon::new(all.next()?, all.by_ref().take(old.interiors().len()).collect()));
    Ok(polygons.iter().filter_map(hull).collect())
}

/// Removes left-turning corners from an open ring, except for corners whose triangle contains another of `vertices`.
fn remove_left_turns(
    ring: &LineString,
    wanted: usize,
    vertices: &mut RTree<IndexedPoint>,
) -> PgResult<LineString> {
    let path = to_path(ring);
    let (mut corners, mut kept, mut before) =
        (VertexQueue::new(&path), BTreeSet::from_iter(0..path.len()), 0);
    // Repeat, because removing a corner may unblock another one.
    while std::mem::replace(&mut before, corners.remaining_count) != corners.remaining_count {
        kept.iter().for_each(|at| corners.enqueue(*at));
        while corners.remaining_count > wanted
            && let Some(at) = corners.pop_smallest()
        {
            interrupts::check()?;
            let (b, [a, c]) = (ring[at], corners.neighbours[at].map(|other| ring[other]));
            let holds = |other: &&IndexedPoint| {
                [(a, b), (b, c), (c, a)]
                    .iter()
                    .all(|side| orientation(side.0, side.1, other.0.into()) != Orientation::Clockwise)
            };
            let window = BBox::from_points(&[a, b, c].map(|at| [at.x, at.y]));
            if orientation(a, b, c) != Orientation::Clockwise
                && vertices.locate_in_envelope(window).filter(holds).nth(3).is_none()
            {
                vertices.remove(&InterruptibleRTreeItem([b.x, b.y]));
                corners.remove(at);
                kept.remove(&at);
            }
        }
    }
    Ok(kept.into_iter().map(|at| ring[at]).collect())
}

/// A circular list of vertices, with a priority queue ordered by the area of the triangle that each vertex forms with
/// its neighbours.
struct VertexQueue<'a> {
    path: &'a [Coord],
    remaining_count: usize,
    neighbours: Vec<[usize; 2]>,
    areas: Vec<f64>,
    min_effective_area: f64,
    /// The vertices ordered by corner area, as (bit pattern of the area, vertex index). The bits of positive floats
    /// sort in numeric order.
    queue: BTreeSet<(u64, usize)>,
}

impl VertexQueue<'_> {
    fn new(path: &[Coord]) -> VertexQueue<'_> {
        let remaining_count = path.len();
        let neighbours = (0..remaining_count)
            .map(|at| [(at + remaining_count - 1) % remaining_count, (at + 1) % remaining_count])
            .collect();
        VertexQueue {
            path,
            remaining_count,
            neighbours,
            areas: vec![0.0; remaining_count],
            min_effective_area: 0.0,
            queue: BTreeSet::new(),
        }
    }

    fn enqueue(&mut self, at: usize) {
        count_steps_and_check_interrupts(1);
        let [before, after] = self.neighbours[at];
        self.queue.remove(&(self.areas[at].to_bits(), at));
        let area = triangle_area([at, before, after].map(|at| self.path[at]));
        // A corner whose area is NaN, because its Z is unknown, is never removed.
        self.areas[at] = if area.is_nan() { f64::INFINITY } else { area.max(self.min_effective_area) };
        self.queue.insert((self.areas[at].to_bits(), at));
    }

    fn pop_smallest(&mut self) -> Option<usize> {
        self.queue.pop_first().map(|(_, at)| at)
    }

    fn remove(&mut self, at: usize) {
        let [before, after] = self.neighbours[at];
        (self.neighbours[before][1], self.neighbours[after][0]) = (after, before);
        self.remaining_count -= 1;
        self.enqueue(before);
        self.enqueue(after);
    }
}
