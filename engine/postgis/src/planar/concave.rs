//! Concave hulls by eroding a triangulation, as PostGIS's manual defines them. `geo`'s are another shape, without holes.

use super::graph::merge_lines;
use crate::calls::progress;
use geo::{Coord, LineString, Polygon, Winding};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use spade::handles::{DirectedEdgeHandle, FixedDirectedEdgeHandle};
use spade::{DelaunayTriangulation, Triangulation};
use std::collections::BinaryHeap;

/// Its face is on its left.
type Edge<'a> = DirectedEdgeHandle<'a, Coord, (), (), ()>;

/// `ratio` places the longest edge that may stay between the shortest and the longest of all. At 0, any edge may go.
pub fn eroded(
    mesh: &DelaunayTriangulation<Coord>,
    ratio: f64,
    allow_holes: bool,
) -> PgResult<Option<Polygon>> {
    let lengths = || mesh.directed_edges().map(length);
    let (least, most) = (lengths().fold(f64::MAX, f64::min), lengths().fold(0.0, f64::max));
    let mut hull = Hull {
        longest: if ratio == 0.0 { 0.0 } else { least + (most - least) * ratio },
        is_removed: vec![false; mesh.num_all_faces()],
        is_on_border: vec![false; mesh.num_vertices()],
        exposed: BinaryHeap::new(),
    };
    mesh.directed_edges().filter(|edge| edge.face().is_outer()).for_each(|edge| hull.remove(edge));
    hull.erode(mesh)?;
    let mut seeds =
        Vec::from_iter(mesh.directed_edges().filter(|edge| allow_holes && length(*edge) > hull.longest));
    seeds.sort_by(|a, b| length(*b).total_cmp(&length(*a)));
    for sides in seeds.into_iter().map(|edge| [edge, edge.next(), edge.prev()]) {
        if !sides.iter().any(|side| hull.is_on_border[side.from().index()]) {
            sides.into_iter().for_each(|side| hull.remove(side));
            hull.erode(mesh)?;
        }
    }
    let is_removed = |edge: Edge<'_>| hull.is_removed[edge.face().index()];
    let border = mesh.directed_edges().filter(|edge| is_removed(*edge) && !is_removed(edge.rev()));
    let border = Vec::from_iter(border.map(|edge| LineString(edge.vertices().map(|end| *end.data()).into())));
    let (mut shells, holes): (Vec<_>, _) =
        merge_lines(&border, true, |_| false).into_iter().partition(Winding::is_cw);
    Ok(shells.pop().map(|shell| Polygon::new(shell, holes)))
}

struct Hull {
    longest: f64,
    /// By face.
    is_removed: Vec<bool>,
    /// By vertex.
    is_on_border: Vec<bool>,
    /// The edges of the border that are too long, by the bits of their lengths.
    exposed: BinaryHeap<(u64, FixedDirectedEdgeHandle)>,
}

impl Hull {
    /// Removes an edge's face, which exposes the face across it.
    fn remove(&mut self, edge: Edge<'_>) {
        self.is_removed[edge.face().index()] = true;
        self.is_on_border[edge.from().index()] = true;
        self.exposed
            .extend((length(edge) > self.longest).then(|| (length(edge).to_bits(), edge.rev().fix())));
    }

    /// The border passes each vertex at most once, so the hull stays in one piece and keeps all points.
    fn erode(&mut self, mesh: &DelaunayTriangulation<Coord>) -> PgResult<()> {
        while let Some(edge) = self.exposed.pop().map(|(_, edge)| mesh.directed_edge(edge)) {
            interrupts::check()?;
            if !self.is_on_border[edge.next().to().index()] {
                self.remove(edge.next());
                self.remove(edge.prev());
            }
        }
        Ok(())
    }
}

fn length(edge: Edge<'_>) -> f64 {
    progress(1);
    edge.length_2().sqrt()
}
