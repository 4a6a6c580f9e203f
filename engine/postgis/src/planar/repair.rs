//! Builds areas from lines, and valid polygons from invalid ones. `geo`'s repair is not used because it moves vertices
//! and loses collapsed parts.

use super::fill::{NON_ZERO_RULE, RingStart, enclosed_area};
use super::graph::{UnionFind, enclosed_faces};
use super::overlay::{OverlayOperation, dissolve, overlay, union_polygons};
use super::parts::{IndexedShape, PlanarParts, rings};
use super::segments::{CoordKey, coord_key, edge_key, segments};
use geo::{Coord, LineString, Polygon};
use redoubt_error::PgResult;
use rustc_hash::{FxHashMap, FxHashSet};
use std::collections::VecDeque;

/// Repairs polygons with the `linework` method, which keeps all lines and vertices. A face is filled if the shortest
/// path to it from outside crosses an odd number of lines.
pub fn repair_by_linework(parts: &PlanarParts) -> PgResult<PlanarParts> {
    let mut lines = dissolve(PlanarParts::from_lines(parts.rings().cloned().collect()))?.lines;
    let faces = enclosed_faces(&lines)?;
    let owners = FacesBySegment::new(&faces);
    let beyond = |face: usize| rings(&faces[face]).flat_map(|ring| owners.adjacent_faces(ring));
    let outermost = (0..faces.len()).filter(|face| beyond(*face).any(|other| other.is_none()));
    let mut queue: VecDeque<(usize, bool)> = outermost.map(|face| (face, true)).collect();
    let mut filled = vec![None; faces.len()];
    while let Some((face, is_filled)) = queue.pop_front() {
        if filled[face].is_none() {
            filled[face] = Some(is_filled);
            queue.extend(beyond(face).flatten().map(|other| (other, !is_filled)));
        }
    }
    let polygons = union_selected_faces(faces, |face| filled[face] == Some(true))?;
    let used: FxHashSet<_> =
        segments(polygons.iter().flat_map(rings)).map(|one| edge_key(one.line)).collect();
    lines.retain(|line| !line.lines().any(|one| used.contains(&edge_key(one))));
    let mut repaired = PlanarParts { points: Vec::new(), lines, polygons };
    let mut kept: FxHashSet<CoordKey> = repaired.coords().map(|at| coord_key(*at)).collect();
    repaired.points =
        parts.rings().filter_map(position_if_single_point).filter(|at| kept.insert(coord_key(*at))).collect();
    Ok(repaired)
}

/// Repairs polygons with the `structure` method: fills each ring, subtracts the holes from their shells, and unions the
/// polygons. A hole outside its shell becomes a shell.
pub fn repair_by_structure(polygons: &[Polygon], keep_collapsed: bool) -> PgResult<PlanarParts> {
    let inside = |ring: &LineString| {
        enclosed_area(std::slice::from_ref(ring), NON_ZERO_RULE, RingStart::FirstVertex)
            .map(PlanarParts::from_polygons)
    };
    let mut all = PlanarParts::default();
    for polygon in polygons {
        let (shell, mut holes) = (IndexedShape::new(inside(polygon.exterior())?), Vec::new());
        if shell.parts.is_empty() {
            match position_if_single_point(polygon.exterior()) {
                _ if !keep_collapsed => {}
                Some(point) => all.points.push(point),
                None => all.lines.push(polygon.exterior().clone()),
            }
            continue;
        }
        for ring in polygon.interiors() {
            let hole = IndexedShape::new(inside(ring)?);
            if hole.intersects(&shell)? { holes.extend(hole.parts.polygons) } else { all.append(hole.parts) }
        }
        all.append(match holes.is_empty() {
            true => shell.parts,
            false => overlay(
                &shell.parts,
                &PlanarParts::from_polygons(union_polygons(holes)?),
                OverlayOperation::Difference,
            )?,
        });
    }
    if polygons.len() == 1 && all.polygons.is_empty() { Ok(all) } else { dissolve(all) }
}

/// Returns the union of the faces enclosed by noded lines, excluding faces that fill a hole of an included face.
pub fn build_area(lines: &[LineString]) -> PgResult<Vec<Polygon>> {
    let faces = enclosed_faces(lines)?;
    let owners = FacesBySegment::new(&faces);
    // In the union-find structure, member `2f` means "face f is kept", and `2f + 1` means "face f is dropped".
    let (mut same, mut is_inner) = (UnionFind::new(2 * faces.len()), vec![false; faces.len()]);
    for (outer, face) in faces.iter().enumerate() {
        for hole in face.interiors() {
            let first = owners.adjacent_faces(hole).next().flatten();
            if let Some(inner) = first.filter(|_| owners.adjacent_faces(hole).all(|other| other == first)) {
                is_inner[inner] = true;
                same.join(2 * outer, 2 * inner + 1);
                same.join(2 * outer + 1, 2 * inner);
            }
        }
    }
    let kept: FxHashSet<usize> =
        (0..faces.len()).filter(|face| !is_inner[*face]).map(|face| same.find(2 * face)).collect();
    union_selected_faces(faces, |face| kept.contains(&same.find(2 * face)))
}

/// If all vertices of a path are the same, returns that position.
pub fn position_if_single_point(path: &LineString) -> Option<Coord> {
    path.0.first().copied().filter(|first| path.coords().all(|at| at == first))
}

fn union_selected_faces(faces: Vec<Polygon>, mut keeps: impl FnMut(usize) -> bool) -> PgResult<Vec<Polygon>> {
    union_polygons(faces.into_iter().enumerate().filter(|face| keeps(face.0)).map(|face| face.1).collect())
}

/// A map from each directed segment to the face on its right.
struct FacesBySegment(FxHashMap<(CoordKey, CoordKey), usize>);

impl FacesBySegment {
    fn new(faces: &[Polygon]) -> FacesBySegment {
        let owned = faces.iter().enumerate().flat_map(|(index, face)| {
            segments(rings(face))
                .map(move |one| ((coord_key(one.line.start), coord_key(one.line.end)), index))
        });
        FacesBySegment(owned.collect())
    }

    /// Returns the face on the other side of each segment of a ring.
    fn adjacent_faces(&self, ring: &LineString) -> impl Iterator<Item = Option<usize>> {
        ring.lines().map(|line| self.0.get(&(coord_key(line.end), coord_key(line.start))).copied())
    }
}
