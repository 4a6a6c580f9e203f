//! A geometry's points, lines and polygons in the plane, with spatial indexes that are only built once enough searches
//! have been made to justify them.

use super::area::PointInPolygonIndex;
use super::segments::{BBox, Segment, bbox_from_corners, bbox_of_coords, segments};
use crate::calls::{count_steps_and_check_interrupts, interruptible};
use geo::coordinate_position::CoordPos;

use geo::{Area, Coord, CoordinatePosition, Intersects, Line, LineString, MapCoords, MultiPolygon, Polygon};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::{Envelope, RTree, RTreeObject};
use std::cell::{Cell, OnceCell};

/// The number of linear scans that together cost about as much as building an index.
const SCANS_BEFORE_INDEXING: usize = 8;
/// The maximum number of vertices for which no index is built, because a linear scan is as fast as an index search.
const MAX_VERTICES_WITHOUT_INDEX: usize = 16;

/// The parts of a geometry, grouped by dimension. No part is empty, and all coordinates are finite.
#[derive(Clone, Debug, Default)]
pub struct PlanarParts {
    pub points: Vec<Coord>,
    pub lines: Vec<LineString>,
    pub polygons: Vec<Polygon>,
}

impl PlanarParts {
    pub fn from_points(points: Vec<Coord>) -> PlanarParts {
        PlanarParts { points, ..PlanarParts::default() }
    }

    pub fn from_lines(lines: Vec<LineString>) -> PlanarParts {
        PlanarParts { lines, ..PlanarParts::default() }
    }

    pub fn from_polygons(polygons: Vec<Polygon>) -> PlanarParts {
        PlanarParts { polygons, ..PlanarParts::default() }
    }

    /// Builds the polygon of a bounding box, running clockwise from the lower left corner.
    pub fn from_bbox(window: BBox) -> PlanarParts {
        let ([left, bottom], [right, top]) = (window.lower(), window.upper());
        let corners = vec![(left, bottom), (left, top), (right, top), (right, bottom)];
        PlanarParts::from_polygons(vec![Polygon::new(corners.into(), Vec::new())])
    }

    pub fn append(&mut self, other: PlanarParts) {
        self.points.extend(other.points);
        self.lines.extend(other.lines);
        self.polygons.extend(other.polygons);
    }

    /// Returns the number of parts of each dimension.
    pub fn counts_by_dimension(&self) -> [usize; 3] {
        [self.points.len(), self.lines.len(), self.polygons.len()]
    }

    /// Returns the highest dimension of any part, or `None` if there are no parts.
    pub fn dimension(&self) -> Option<usize> {
        self.counts_by_dimension().iter().rposition(|count| *count > 0)
    }

    pub fn is_empty(&self) -> bool {
        self.dimension().is_none()
    }

    pub fn has_mixed_dimensions(&self) -> bool {
        self.counts_by_dimension().iter().filter(|count| **count > 0).count() > 1
    }

    /// Keeps only the parts of the given dimension.
    pub fn filter_by_dimension(self, dimension: usize) -> PlanarParts {
        match dimension {
            0 => PlanarParts::from_points(self.points),
            1 => PlanarParts::from_lines(self.lines),
            _ => PlanarParts::from_polygons(self.polygons),
        }
    }

    pub fn rings(&self) -> impl Iterator<Item = &LineString> {
        self.polygons.iter().flat_map(rings)
    }

    /// Iterates over the lines, and then over the polygon rings.
    pub fn paths(&self) -> impl Iterator<Item = &LineString> {
        self.lines.iter().inspect(|line| count_steps_and_check_interrupts(line.0.len())).chain(self.rings())
    }

    pub fn coords(&self) -> impl Iterator<Item = &Coord> {
        count_steps_and_check_interrupts(self.points.len());
        self.points.iter().chain(self.paths().flatten())
    }

    /// Returns the first vertex of each point, line and ring.
    pub fn first_vertices(&self) -> impl Iterator<Item = Coord> {
        self.points.iter().chain(self.paths().filter_map(|path| path.0.first())).copied()
    }

    /// Iterates over all segments, including a zero-length segment for each point.
    pub fn segments(&self) -> impl Iterator<Item = Segment> {
        let points = interruptible(&self.points).enumerate();
        segments(self.paths()).chain(points.map(|(index_in_path, at)| Segment {
            line: Line::new(*at, *at),
            path_index: usize::MAX,
            index_in_path,
        }))
    }

    pub fn bbox(&self) -> Option<BBox> {
        bbox_of_coords(self.coords())
    }

    pub fn map(&self, change: impl Fn(Coord) -> Coord + Copy) -> PlanarParts {
        PlanarParts {
            points: self.points.iter().copied().map(change).collect(),
            lines: self.lines.iter().map(|line| line.map_coords(change)).collect(),
            polygons: self.polygons.iter().map(|polygon| polygon.map_coords(change)).collect(),
        }
    }

    pub fn into_geo(self) -> geo::Geometry {
        let (is_mixed, dimension) = (self.has_mixed_dimensions(), self.dimension());
        let mut all: Vec<geo::Geometry> = vec![
            geo::MultiPoint::from(self.points).into(),
            geo::MultiLineString(self.lines).into(),
            MultiPolygon(self.polygons).into(),
        ];
        match is_mixed {
            true => geo::Geometry::GeometryCollection(geo::GeometryCollection(all)),
            false => all.swap_remove(dimension.unwrap_or(0)),
        }
    }
}

/// Iterates over a polygon's shell and then its holes.
pub fn rings(polygon: &Polygon) -> impl Iterator<Item = &LineString> {
    std::iter::once(polygon.exterior())
        .chain(polygon.interiors())
        .inspect(|ring| count_steps_and_check_interrupts(ring.0.len()))
}

/// Returns for each ring whether the polygon's interior is on its left. For a self-intersecting ring, the side with the
/// larger area counts.
pub fn interior_on_left_by_ring(polygon: &Polygon) -> impl Iterator<Item = bool> {
    let is_counterclockwise = |ring: &LineString| Polygon::new(ring.clone(), Vec::new()).signed_area() > 0.0;
    rings(polygon).enumerate().map(move |(index, ring)| is_counterclockwise(ring) == (index == 0))
}

pub fn reversed_if(reverse: bool, ring: &LineString) -> LineString {
    if reverse { ring.coords().rev().copied().collect() } else { ring.clone() }
}

/// A shape that supports repeated spatial searches. Its indexes are built on demand.
pub struct IndexedShape {
    pub parts: PlanarParts,
    pub bbox: BBox,
    pub vertex_count: usize,
    scan_count: Cell<usize>,
    area_index: OnceCell<PointInPolygonIndex>,
    segment_tree: OnceCell<RTree<Segment>>,
}

impl IndexedShape {
    pub fn new(parts: PlanarParts) -> IndexedShape {
        let (bbox, vertex_count) = (parts.bbox().unwrap_or_else(BBox::new_empty), parts.coords().count());
        IndexedShape {
            parts,
            bbox,
            vertex_count,
            scan_count: Cell::new(0),
            area_index: OnceCell::new(),
            segment_tree: OnceCell::new(),
        }
    }

    /// Builds the shape for the area inside a ring.
    pub fn from_ring(ring: &LineString) -> IndexedShape {
        IndexedShape::new(PlanarParts::from_polygons(vec![Polygon::new(ring.clone(), Vec::new())]))
    }

    /// Returns whether a point is inside, outside or on the boundary of the shape's polygons.
    pub fn locate_point(&self, at: Coord) -> CoordPos {
        let polygons = &self.parts.polygons;
        if polygons.is_empty() || !self.bbox.contains_point(&at.into()) {
            return CoordPos::Outside;
        }
        if self.should_use_linear_scan() {
            count_steps_and_check_interrupts(self.vertex_count);
            let positions = polygons.iter().map(|polygon| polygon.coordinate_position(&at));
            let found = positions.filter(|position| *position != CoordPos::Outside);
            return found
                .max_by_key(|position| *position == CoordPos::OnBoundary)
                .unwrap_or(CoordPos::Outside);
        }
        self.area_index.get_or_init(|| PointInPolygonIndex::new(polygons)).locate(at)
    }

    pub fn area_covers(&self, at: Coord) -> bool {
        self.locate_point(at) != CoordPos::Outside
    }

    pub fn covers(&self, at: Coord) -> bool {
        let is_area = self.parts.points.is_empty() && self.parts.lines.is_empty();
        self.area_covers(at)
            || (!is_area
                && self.any_segment_in_window(bbox_from_corners(at, at), |own| own.line.intersects(&at)))
    }

    /// Whether `test` holds for any segment whose bounding box intersects `window`.
    pub fn any_segment_in_window(&self, window: BBox, mut test: impl FnMut(&Segment) -> bool) -> bool {
        if !self.bbox.intersects(&window) {
            return false;
        }
        match self.should_use_linear_scan() {
            true => self.parts.segments().any(|own| own.envelope().intersects(&window) && test(&own)),
            false => self.segment_tree().locate_in_envelope_intersecting(window).any(test),
        }
    }

    /// Whether any point, line or ring of this shape intersects one of `other`.
    pub fn outlines_intersect(&self, other: &IndexedShape) -> PgResult<bool> {
        let (small, large) =
            if self.vertex_count < other.vertex_count { (self, other) } else { (other, self) };
        for segment in small.parts.segments() {
            interrupts::check()?;
            if large.any_segment_in_window(segment.envelope(), |own| own.line.intersects(&segment.line)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns a vertex of one shape that lies in the other shape's polygons, trying both directions. Only the first
    /// vertex of each point, line and ring is tested.
    pub fn find_vertex_inside_either(&self, other: &IndexedShape) -> PgResult<Option<Coord>> {
        match self.first_point_with_coverage(other.parts.first_vertices(), true)? {
            None => other.first_point_with_coverage(self.parts.first_vertices(), true),
            found => Ok(found),
        }
    }

    /// Returns the first of `points` that the shape's polygons cover or, if `is_covered` is false, the first that they
    /// do not cover.
    pub fn first_point_with_coverage(
        &self,
        points: impl Iterator<Item = Coord>,
        is_covered: bool,
    ) -> PgResult<Option<Coord>> {
        for at in points {
            interrupts::check()?;
            if self.area_covers(at) == is_covered {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    pub fn intersects(&self, other: &IndexedShape) -> PgResult<bool> {
        Ok(self.bbox.intersects(&other.bbox)
            && (self.find_vertex_inside_either(other)?.is_some() || self.outlines_intersect(other)?))
    }

    pub fn segment_tree(&self) -> &RTree<Segment> {
        self.segment_tree.get_or_init(|| RTree::bulk_load(self.parts.segments().collect()))
    }

    /// Counts one search, and returns whether it should use a linear scan because building an index would not pay off
    /// yet.
    pub fn should_use_linear_scan(&self) -> bool {
        self.vertex_count <= MAX_VERTICES_WITHOUT_INDEX
            || self.scan_count.replace(self.scan_count.get() + 1) < SCANS_BEFORE_INDEXING
    }
}
