//! Concave hulls as PostGIS's manual defines them, computed by removing outer triangles from a triangulation. `geo`'s
//! concave hull is a different shape and has no holes.

use super::graph::merge_lines;
use crate::calls::count_steps_and_check_interrupts;
use geo::{Coord, LineString, Polygon, Winding};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use spade::handles::{DirectedEdgeHandle, FixedDirectedEdgeHandle};
use spade::{DelaunayTriangulation, Triangulation};
use std::collections::BinaryHeap;

/// A directed edge of the triangulation. Its face is on its left.
type Edge<'a> = DirectedEdgeHandle<'a, Coord, (), (), ()>;

/// Computes a concave hull. `ratio` sets the maximum allowed edge length, as a fraction of the range from the shortest
/// to the longest edge. At 0, any edge may be removed.
pub fn concave_hull_by_erosion(
    mesh: &DelaunayTriangulation<Coord>,
    ratio: f64,
    allow_holes: bool,
) -> PgResult<Option<Polygon>> {
    let lengths = || mesh.directed_edges().map(edge_length);
    let (least, most) = (lengths().fold(f64::MAX, f64::min), lengths().fold(0.0, f64::max));
    let mut hull = ConcaveHull {
        max_edge_length: if ratio == 0.0 { 0.0 } else { least + (most - least) * ratio },
        is_face_removed: vec![false; mesh.num_all_faces()],
        is_vertex_on_border: vec![false; mesh.num_vertices()],
        long_border_edges: BinaryHeap::new(),
    };
    mesh.directed_edges().filter(|edge| edge.face().is_outer()).for_each(|edge| hull.remove_face(edge));
    hull.remove_long_border_triangles(mesh)?;
    let mut seeds = Vec::from_iter(
        mesh.directed_edges().filter(|edge| allow_holes && edge_length(*edge) > hull.max_edge_length),
    );
    seeds.sort_by(|a, b| edge_length(*b).total_cmp(&edge_length(*a)));
    for sides in seeds.into_iter().map(|edge| [edge, edge.next(), edge.prev()]) {
        if !sides.iter().any(|side| hull.is_vertex_on_border[side.from().index()]) {
            sides.into_iter().for_each(|side| hull.remove_face(side));
            hull.remove_long_border_triangles(mesh)?;
        }
    }
    let is_removed = |edge: Edge<'_>| hull.is_face_removed[edge.face().index()];
    let border = mesh.directed_edges().filter(|edge| is_removed(*edge) && !is_removed(edge.rev()));
    let border = Vec::from_iter(border.map(|edge| LineString(edge.vertices().map(|end| *end.data()).into())));
    let (mut shells, holes): (Vec<_>, _) =
        merge_lines(&border, true, |_| false).into_iter().partition(Winding::is_cw);
    Ok(shells.pop().map(|shell| Polygon::new(shell, holes)))
}

struct ConcaveHull {
    max_edge_length: f64,
    /// Whether each face has been removed.
    is_face_removed: Vec<bool>,
    /// Whether each vertex is on the hull's border.
    is_vertex_on_border: Vec<bool>,
    /// The border edges that are too long, longest first. Each is keyed by the bit pattern of its length, which sorts
    /// in the same order as the length.
    long_border_edges: BinaryHeap<(u64, FixedDirectedEdgeHandle)>,
}

impl ConcaveHull {
    /// Removes the triangle (face) of `edge` from the hull, which exposes the triangle on the edge's other side.
    fn remove_face(&mut self, edge: Edge<'_>) {
        self.is_face_removed[edge.face().index()] = true;
        self.is_vertex_on_border[edge.from().index()] = true;
        self.long_border_edges.extend(
            (edge_length(edge) > self.max_edge_length)
                .then(|| (edge_length(edge).to_bits(), edge.rev().fix())),
        );
    }

    /// Removes triangles along the border edges that exceed the maximum length. The border passes through each vertex
    /// at most once, so the hull stays connected and contains all points.
    fn remove_long_border_triangles(&mut self, mesh: &DelaunayTriangulation<Coord>) -> PgResult<()> {
        while let Some(edge) = self.long_border_edges.pop().map(|(_, edge)| mesh.directed_edge(edge)) {
            interrupts::check()?;
            if !self.is_vertex_on_border[edge.next().to().index()] {
                self.remove_face(edge.next());
                self.remove_face(edge.prev());
            }
        }
        Ok(())
    }
}

fn edge_length(edge: Edge<'_>) -> f64 {
    count_steps_and_check_interrupts(1);
    edge.length_2().sqrt()
}
