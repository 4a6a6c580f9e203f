//! Treats lines as the edges of a graph whose nodes are their end points, in order to merge lines and to find the faces
//! that they enclose.

use super::parts::IndexedShape;
use super::segments::{
    BBox, CoordKey, InterruptibleRTreeItem, bbox_of_coords, build_rtree, compare_angles, compare_x_then_y,
    coord_key, without_repeated_points,
};
use crate::calls::count_steps_and_check_interrupts;
use geo::{Area, Coord, LineString, Polygon, Winding};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::primitives::{GeomWithData, Rectangle};
use rstar::{Envelope, RTree};
use rustc_hash::{FxHashMap, FxHashSet};

/// An R-tree of bounding boxes, each with the index of the item that it bounds.
pub type BoxTree = RTree<InterruptibleRTreeItem<GeomWithData<Rectangle<[f64; 2]>, usize>>>;

pub fn build_box_tree<'a>(shapes: impl IntoIterator<Item = &'a IndexedShape>) -> BoxTree {
    let filled = shapes.into_iter().enumerate().filter(|(_, parts)| parts.vertex_count > 0);
    build_rtree(filled.map(|(index, parts)| GeomWithData::new(parts.bbox.into(), index)))
}

/// Merges lines at points where exactly two of them end, unless `is_stop` is true for the point. If `directed`, no line
/// is reversed.
pub fn merge_lines(lines: &[LineString], directed: bool, is_stop: impl Fn(Coord) -> bool) -> Vec<LineString> {
    let graph = Graph::new(lines.iter().map(without_repeated_points));
    let onward = |half: usize| match graph.outgoing_half_edges[&coord_key(graph.half_edge_origin(half ^ 1))][..]
    {
        _ if is_stop(graph.half_edge_origin(half ^ 1)) => None,
        [a, b] if !directed || a % 2 != b % 2 => Some(if a == half ^ 1 { b } else { a }),
        _ => None,
    };
    let mut starts: Vec<usize> = graph
        .outgoing_half_edges
        .values()
        .flatten()
        .copied()
        .filter(|half| !directed || half % 2 == 0)
        .collect();
    // Process closed loops, in which every line has a successor, last.
    let goes_on = |half: &usize| onward(half ^ 1).is_some();
    starts.sort_by(|a, b| {
        goes_on(a)
            .cmp(&goes_on(b))
            .then(compare_x_then_y(&graph.half_edge_origin(*a), &graph.half_edge_origin(*b)))
    });
    let (mut used, mut merged) = (vec![false; graph.edges.len()], Vec::new());
    for start in starts {
        let halves = std::iter::successors(Some(start), |half| onward(*half));
        let halves: Vec<usize> =
            halves.take_while(|half| !std::mem::replace(&mut used[half / 2], true)).collect();
        let mut line = graph.half_edges_to_path(&halves);
        if halves.iter().filter(|half| *half % 2 == 1).count() * 2 > halves.len() {
            line.0.reverse();
        }
        merged.extend((!halves.is_empty()).then_some(line));
    }
    merged
}

/// Returns the polygons enclosed by noded lines. Lines that have the same face on both sides are omitted.
pub fn enclosed_faces(lines: &[LineString]) -> PgResult<Vec<Polygon>> {
    let mut seen = FxHashSet::default();
    let graph = Graph::new(lines.iter().map(without_repeated_points).filter(|line| {
        let forward: Vec<CoordKey> = line.coords().map(|at| coord_key(*at)).collect();
        let backward = forward.iter().rev().copied().collect();
        seen.insert(forward.min(backward))
    }));
    let (shells, holes): (Vec<_>, Vec<_>) = graph.trace_rings().into_iter().partition(Winding::is_cw);
    let areas: Vec<IndexedShape> = shells.iter().map(IndexedShape::from_ring).collect();
    let mut faces: Vec<Polygon> = shells.into_iter().map(|shell| Polygon::new(shell, Vec::new())).collect();
    let (tree, sizes) = (build_box_tree(&areas), Vec::from_iter(faces.iter().map(Area::unsigned_area)));
    for hole in holes {
        interrupts::check()?;
        let window = bbox_of_coords(&hole).unwrap_or_else(BBox::new_empty);
        let around = tree.locate_all_at_point(hole[0].into()).map(|found| found.data).filter(|shell| {
            // A hole touches its shell in at most one point, so testing two vertices is enough.
            let is_inside =
                |at: &Coord| areas[*shell].locate_point(*at) == geo::coordinate_position::CoordPos::Inside;
            areas[*shell].bbox.contains_envelope(&window) && hole.coords().take(2).any(is_inside)
        });
        if let Some(shell) = around.min_by(|a, b| sizes[*a].total_cmp(&sizes[*b])) {
            faces[shell].interiors_push(hole);
        }
    }
    Ok(faces)
}

/// A planar graph of lines. Edge `e` has the forward half-edge `2e` and the backward half-edge `2e + 1`.
struct Graph {
    edges: Vec<LineString>,
    /// The outgoing half-edges of each node, in counterclockwise order.
    outgoing_half_edges: FxHashMap<CoordKey, Vec<usize>>,
}

impl Graph {
    fn new(lines: impl Iterator<Item = LineString>) -> Graph {
        let graph = Graph {
            edges: lines.filter(|line| line.0.len() > 1).collect(),
            outgoing_half_edges: Default::default(),
        };
        let mut outgoing_half_edges: FxHashMap<CoordKey, Vec<usize>> = FxHashMap::default();
        for half in 0..graph.edges.len() * 2 {
            outgoing_half_edges.entry(coord_key(graph.half_edge_origin(half))).or_default().push(half);
        }
        for halves in outgoing_half_edges.values_mut() {
            halves.sort_by(|a, b| {
                compare_angles(
                    graph.half_edge_origin(*a),
                    graph.half_edge_vertex(*a, 1),
                    graph.half_edge_vertex(*b, 1),
                )
            });
        }
        Graph { outgoing_half_edges, ..graph }
    }

    fn half_edge_vertex(&self, half: usize, index: usize) -> Coord {
        count_steps_and_check_interrupts(1);
        let edge = &self.edges[half / 2].0;
        edge[if half % 2 == 1 { edge.len() - 1 - index } else { index }]
    }

    fn half_edge_origin(&self, half: usize) -> Coord {
        self.half_edge_vertex(half, 0)
    }

    fn half_edges_to_path(&self, halves: &[usize]) -> LineString {
        let vertices = |&half: &usize| {
            (1..self.edges[half / 2].0.len()).map(move |index| self.half_edge_vertex(half, index))
        };
        halves
            .first()
            .map(|half| self.half_edge_origin(*half))
            .into_iter()
            .chain(halves.iter().flat_map(vertices))
            .collect()
    }

    /// Traces the boundary of each face, keeping the face on the right, and splits off a ring whenever the walk returns
    /// to a node that it has already visited.
    fn trace_rings(&self) -> Vec<LineString> {
        let mut next = vec![None; self.edges.len() * 2];
        for halves in self.outgoing_half_edges.values() {
            for (half, following) in halves.iter().zip(halves.iter().cycle().skip(1)) {
                next[half ^ 1] = Some(*following);
            }
        }
        let (mut rings, mut walk, mut visited) = (Vec::new(), Vec::new(), FxHashMap::default());
        for start in 0..next.len() {
            let mut half = start;
            while let Some(following) = next[half].take() {
                visited.insert(coord_key(self.half_edge_origin(half)), walk.len());
                walk.push(half);
                if let Some(&since) = visited.get(&coord_key(self.half_edge_origin(following))) {
                    let ring = walk.split_off(since);
                    for half in &ring {
                        visited.remove(&coord_key(self.half_edge_origin(*half)));
                    }
                    let is_there_and_back = ring[0] == half ^ 1;
                    rings.extend(
                        Some(self.half_edges_to_path(&ring))
                            .filter(|ring| !is_there_and_back && ring.0.len() > 3),
                    );
                }
                half = following;
            }
        }
        rings
    }
}

/// A union-find structure over the integers from 0 up to a given count.
pub struct UnionFind(Vec<usize>);

impl UnionFind {
    pub fn new(count: usize) -> UnionFind {
        UnionFind((0..count).collect())
    }

    /// Returns the representative of `member`'s set, which is its smallest member.
    pub fn find(&mut self, mut member: usize) -> usize {
        while self.0[member] != member {
            self.0[member] = self.0[self.0[member]];
            member = self.0[member];
        }
        member
    }

    /// Merges the sets of `a` and `b`. Returns false if they were already in the same set.
    pub fn join(&mut self, a: usize, b: usize) -> bool {
        let (a, b) = (self.find(a), self.find(b));
        self.0[a.max(b)] = a.min(b);
        a != b
    }
}
