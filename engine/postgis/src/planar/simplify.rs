//! Douglas-Peucker simplification. `geo`'s version cannot preserve topology, and may recurse once per vertex.

use super::convert::to_line_string;
use super::segments::{Segment, bbox_of_coords, segment_tree};
use crate::calls::count_steps_and_check_interrupts;
use crate::model::{Coord, Kind, Shape};
use geo::coordinate_position::{CoordPos, coord_pos_relative_to_ring};
use geo::line_intersection::line_intersection;
use geo::{Line, LineIntersection, LineString};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::{PointDistance, RTree, RTreeObject};
use std::ops::Range;

/// The role of a path within its shape.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PathRole {
    Line,
    OuterRing,
    Hole,
}

impl PathRole {
    pub fn min_vertices(self) -> usize {
        if self == PathRole::Line { 2 } else { 4 }
    }
}

/// A function that returns the replacement for a line or ring.
pub type PathEdit<'a> = dyn FnMut(&[Coord], PathRole) -> PgResult<Vec<Coord>> + 'a;

/// Applies `edit` to each non-empty straight line and ring. A path that becomes empty is dropped, along with anything
/// that depends on it, such as a shell's holes.
pub fn map_paths(shape: &Shape, edit: &mut PathEdit<'_>) -> PgResult<Shape> {
    Ok(match shape {
        _ if shape.is_empty() => shape.clone(),
        Shape::LineString(path) => Shape::LineString(edit(path, PathRole::Line)?),
        Shape::Polygon(rings) => {
            let mut edited = vec![edit(&rings[0], PathRole::OuterRing)?];
            if !edited[0].is_empty() {
                for hole in rings[1..].iter().filter(|hole| !hole.is_empty()) {
                    edited.push(edit(hole, PathRole::Hole)?);
                }
            }
            edited.retain(|ring| !ring.is_empty());
            Shape::Polygon(edited)
        }
        // A triangle can be removed, but not modified.
        Shape::Triangle(ring) if edit(ring, PathRole::OuterRing)?.is_empty() => Shape::empty(Kind::Triangle),
        Shape::Collection(kind, members) if *kind <= Kind::GeometryCollection || *kind == Kind::Tin => {
            let mut edited = Vec::new();
            for member in members {
                edited
                    .extend(Some(map_paths(member, edit)?).filter(|new| new.is_empty() == member.is_empty()));
            }
            Shape::Collection(*kind, edited)
        }
        _ => shape.clone(),
    })
}

pub fn simplify(shape: &Shape, tolerance: f64, keep_collapsed: bool) -> PgResult<Shape> {
    map_paths(shape, &mut |path, role| {
        let least = if keep_collapsed && role == PathRole::OuterRing { 4 } else { 2 };
        let kept = douglas_peucker(path, tolerance, least, |_, _| true)?;
        let is_point = matches!(kept[..], [first, last] if first.same_xy(last) && !keep_collapsed);
        Ok(if is_point || kept.len() < role.min_vertices() { Vec::new() } else { kept })
    })
}

/// Simplifies a shape while preserving its topology: a run of segments is not replaced by one segment if the new
/// segment would intersect another one, or would pass on the other side of another path.
pub fn simplify_preserving_topology(shape: &Shape, tolerance: f64) -> PgResult<Shape> {
    let mut paths = Vec::new();
    map_paths(shape, &mut |path, _| {
        paths.push(to_line_string(path));
        Ok(path.to_vec())
    })?;
    let mut current = SimplificationState {
        original_segments: segment_tree(&paths),
        is_segment_replaced: paths.iter().map(|path| vec![false; path.0.len()]).collect(),
        replacement_segments: RTree::new(),
        paths,
    };
    let mut numbers = 0..;
    map_paths(shape, &mut |path, _| {
        let number = numbers.next().unwrap_or(0);
        // Split a ring at least twice, so that a small rectangle remains a rectangle.
        let least_depth = if current.paths[number].is_closed() { 2 } else { 0 };
        douglas_peucker(path, tolerance, 2, |section, depth| {
            depth >= least_depth && current.try_replace_section(number, section)
        })
    })
}

/// Simplifies a path with the Douglas-Peucker algorithm. `shortcut` is called before a range of segments is replaced by
/// a single segment, and can return false to prevent that. It receives the range, and the number of splits that led to
/// the range.
fn douglas_peucker(
    path: &[Coord],
    tolerance: f64,
    least_vertices: usize,
    mut shortcut: impl FnMut(Range<usize>, usize) -> bool,
) -> PgResult<Vec<Coord>> {
    let (mut kept, mut start, mut ends) = (vec![path[0]], 0, vec![(path.len() - 1, 0)]);
    while let Some((end, depth)) = ends.pop() {
        interrupts::check()?;
        let chord = Segment { line: Line::new(path[start], path[end]), path_index: 0, index_in_path: 0 };
        let strays = (start + 1..end).map(|index| match geo::Coord::from(path[index]) {
            at if tolerance == 0.0 && geo::Intersects::intersects(&chord.line, &at) => (index, 0.0),
            at => (index, chord.distance_2(&at.into())),
        });
        let needs_more = kept.len() + ends.len() + 1 < least_vertices;
        match strays.min_by(|a, b| b.1.total_cmp(&a.1)) {
            Some((farthest, squared))
                if needs_more || squared > tolerance * tolerance || !shortcut(start..end, depth) =>
            {
                ends.extend([(end, depth + 1), (farthest, depth + 1)])
            }
            _ => {
                kept.push(path[end]);
                start = end;
            }
        }
    }
    Ok(kept)
}

/// The current segments of a geometry during topology-preserving simplification.
struct SimplificationState {
    paths: Vec<LineString>,
    original_segments: RTree<Segment>,
    is_segment_replaced: Vec<Vec<bool>>,
    replacement_segments: RTree<Segment>,
}

impl SimplificationState {
    fn try_replace_section(&mut self, path_index: usize, section: Range<usize>) -> bool {
        let mut swept = LineString(self.paths[path_index].0[section.start..=section.end].to_vec());
        let shortcut = Segment {
            line: Line::new(swept[0], swept[section.len()]),
            path_index,
            index_in_path: section.start,
        };
        swept.close();
        let window = bbox_of_coords(&swept).unwrap_or(shortcut.envelope());
        let remains = |other: &&Segment| {
            !(self.is_segment_replaced[other.path_index][other.index_in_path]
                || (other.path_index == path_index && section.contains(&other.index_in_path)))
        };
        let obstructs = |other: &Segment| {
            let ends = [other.line.start, other.line.end];
            let meets = match line_intersection(shortcut.line, other.line) {
                Some(LineIntersection::SinglePoint { intersection: at, .. }) => {
                    !(ends.contains(&at) && [shortcut.line.start, shortcut.line.end].contains(&at))
                }
                Some(LineIntersection::Collinear { intersection }) => intersection.start != intersection.end,
                None => false,
            };
            let is_swept = |at: &geo::Coord| {
                count_steps_and_check_interrupts(swept.0.len());
                coord_pos_relative_to_ring(*at, &swept) == CoordPos::Inside
            };
            meets || (other.index_in_path == 0 && other.path_index != path_index && ends.iter().any(is_swept))
        };
        let originals = self.original_segments.locate_in_envelope_intersecting(window).filter(remains);
        if originals.chain(self.replacement_segments.locate_in_envelope_intersecting(window)).any(obstructs) {
            return false;
        }
        self.is_segment_replaced[path_index][section].fill(true);
        self.replacement_segments.insert(shortcut);
        true
    }
}
