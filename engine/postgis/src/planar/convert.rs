//! Conversions between geometries and `PlanarParts`, their 2D points, lines and polygons.

use super::parts::{PlanarParts, rings};
use super::segments::{
    Segment, closest_point_fraction, coord_key, distance, max_abs_coordinate, segment_tree,
};
use super::{check_coordinate_range, reserve_vertex_memory};
use crate::calls::{count_steps_and_check_interrupts, postgis_error};
use crate::model::{Coord, Dims, Geometry, Kind, Shape};
use geo::{LineString, Polygon};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rustc_hash::FxHashMap;
use std::borrow::Cow;
use std::cell::LazyCell;

/// The basic geometry type for each topological dimension.
pub const KIND_BY_DIMENSION: [Kind; 3] = [Kind::Point, Kind::LineString, Kind::Polygon];

impl PlanarParts {
    /// Splits a shape into its planar parts. Rejects coordinates that are outside the supported range.
    pub fn from_shape(shape: &Shape) -> PgResult<PlanarParts> {
        let parts = PlanarParts::from_shape_unchecked(shape)?;
        check_coordinate_range(parts.coords())?;
        reserve_vertex_memory(parts.coords().count())?;
        Ok(parts)
    }

    /// Splits a shape into its planar parts without checking the range of its coordinates. Used by functions that only
    /// sum over coordinates, where NaN is allowed. Open rings are closed.
    pub fn from_shape_unchecked(shape: &Shape) -> PgResult<PlanarParts> {
        let mut parts = PlanarParts::default();
        for leaf in linearize_if_curved(shape)?.leaves().filter(|leaf| !leaf.is_empty()) {
            let mut paths = leaf.paths().filter(|path| !path.is_empty()).map(to_line_string);
            match leaf {
                Shape::Point(point) => parts.points.extend(point.map(geo::Coord::from)),
                Shape::LineString(_) => parts.lines.extend(paths),
                _ => parts.polygons.extend(paths.next().map(|shell| Polygon::new(shell, paths.collect()))),
            }
        }
        Ok(parts)
    }

    /// Converts the parts to shapes: first the polygons, then the lines, then the points.
    pub fn to_shapes(&self) -> Vec<Shape> {
        let polygons =
            self.polygons.iter().map(|polygon| Shape::Polygon(rings(polygon).map(to_path).collect()));
        let lines = self.lines.iter().map(|line| Shape::LineString(to_path(line)));
        polygons.chain(lines).chain(self.points.iter().map(|at| point_shape(*at))).collect()
    }

    /// Returns the parts as a shape of the most specific type, or an empty shape of the type `empty` if there are none.
    pub fn to_shape_or_empty(&self, empty: Kind) -> Shape {
        simplest_shape(self.to_shapes(), empty)
    }

    pub fn to_collection(&self, kind: Kind) -> Shape {
        Shape::Collection(kind, self.to_shapes())
    }
}

pub fn simplest_shape(mut members: Vec<Shape>, empty: Kind) -> Shape {
    if members.len() > 1 {
        Shape::collection_from_members(members)
    } else {
        members.pop().unwrap_or(Shape::empty(empty))
    }
}

/// Returns the shape with its arcs replaced by straight segments.
pub fn linearize_if_curved(shape: &Shape) -> PgResult<Cow<'_, Shape>> {
    Ok(if is_curved(shape) {
        Cow::Owned(crate::curves::linearize(shape.clone())?)
    } else {
        Cow::Borrowed(shape)
    })
}

fn is_curved(shape: &Shape) -> bool {
    match shape {
        Shape::Collection(Kind::GeometryCollection, members) => members.iter().any(is_curved),
        _ => (Kind::CircularString..=Kind::MultiSurface).contains(&shape.kind()),
    }
}

/// Returns the topological dimension of the shape's type, even if the shape is empty. Returns `None` for a collection
/// without members.
pub fn dimension(shape: &Shape) -> Option<usize> {
    count_steps_and_check_interrupts(1);
    match (shape, shape.kind()) {
        (Shape::Collection(_, members), Kind::GeometryCollection) => {
            members.iter().filter_map(dimension).max()
        }
        (_, Kind::Point | Kind::MultiPoint) => Some(0),
        (_, Kind::LineString | Kind::MultiLineString) => Some(1),
        (_, Kind::CircularString | Kind::CompoundCurve | Kind::MultiCurve) => Some(1),
        _ => Some(2),
    }
}

/// Converts a path to a 2D line string. A single vertex is duplicated, so that every path has at least one segment.
pub fn to_line_string(path: &[Coord]) -> LineString {
    count_steps_and_check_interrupts(path.len());
    path.iter().cycle().take(path.len().max(2)).copied().collect()
}

pub fn to_path(line: &LineString) -> Vec<Coord> {
    count_steps_and_check_interrupts(line.0.len());
    line.coords().map(|at| Coord::from(*at)).collect()
}

pub fn point_shape(at: impl Into<Coord>) -> Shape {
    count_steps_and_check_interrupts(1);
    Shape::Point(Some(at.into()))
}

pub fn interpolate(from: Coord, to: Coord, fraction: f64) -> Coord {
    count_steps_and_check_interrupts(1);
    if fraction >= 1.0 { to } else { from.zip_with(to, |a, b| a + (b - a) * fraction) }
}

pub fn distance_2d(a: Coord, b: Coord) -> f64 {
    distance(a.into(), b.into())
}

pub fn length_2d(path: &[Coord]) -> f64 {
    sum_with_positive_zero(path.windows(2).map(|ends| distance_2d(ends[0], ends[1])))
}

/// Sums `terms`. Unlike `Iterator::sum`, it returns 0 rather than -0 if there are none.
pub fn sum_with_positive_zero(terms: impl Iterator<Item = f64>) -> f64 {
    terms.fold(0.0, |sum, term| sum + term)
}

/// Returns the vertices of a line string, or an error with the given message for any other geometry type.
pub fn expect_line<'a>(geometry: &'a Geometry, message: &str) -> PgResult<&'a [Coord]> {
    match &geometry.shape {
        Shape::LineString(path) => Ok(path),
        _ => Err(postgis_error(message)),
    }
}

/// Returns the position of a point, or an error with the given message for any other geometry type.
pub fn expect_point(geometry: &Geometry, message: &str) -> PgResult<Option<Coord>> {
    match geometry.shape {
        Shape::Point(at) => Ok(at),
        _ => Err(postgis_error(message)),
    }
}

/// Builds a result geometry without Z and M.
pub fn result_2d(srid: i32, shape: Shape) -> Geometry {
    Geometry { srid, dims: Dims::XY, shape }
}

/// Builds a result geometry, which has Z if any input does. A vertex gets the Z of the identical input vertex if there
/// is one, and otherwise the mean of the Z values interpolated along the nearest input segments.
pub fn result_with_input_z(inputs: &[&Geometry], mut shape: Shape) -> PgResult<Geometry> {
    let srid = inputs.first().map_or(0, |input| input.srid);
    let elevated =
        inputs.iter().filter(|input| input.dims.has_z).map(|input| linearize_if_curved(&input.shape));
    let elevated: Vec<_> = elevated.collect::<PgResult<_>>()?;
    if elevated.is_empty() {
        return Ok(result_2d(srid, shape));
    }
    reserve_vertex_memory(elevated.iter().map(|shape| shape.coords().count()).sum())?;
    let paths: Vec<&[Coord]> = elevated.iter().flat_map(|shape| shape.paths()).collect();
    let known: FxHashMap<_, _> =
        paths.iter().copied().flatten().rev().map(|at| (coord_key((*at).into()), at.z)).collect();
    let lines: Vec<LineString> = paths.iter().copied().map(to_line_string).collect();
    let (tree, slack) =
        (LazyCell::new(|| segment_tree(&lines)), (max_abs_coordinate(&lines) * 1e-12).powi(2));
    let between = |at: geo::Coord| {
        let along = |segment: &Segment| {
            let ends = &paths[segment.path_index][segment.index_in_path..];
            interpolate(ends[0], *ends.get(1).unwrap_or(&ends[0]), closest_point_fraction(segment.line, at)).z
        };
        let mut nearest = tree.nearest_neighbor_iter_with_distance_2(at.into()).peekable();
        let reach = nearest.peek().map_or(0.0, |first| first.1 + slack);
        let heights: Vec<f64> = nearest.take_while(|one| one.1 <= reach).map(|one| along(one.0)).collect();
        sum_with_positive_zero(heights.iter().copied()) / heights.len().max(1) as f64
    };
    let mut outcome = Ok(());
    shape.edit_coords(|at| {
        if outcome.is_ok() {
            outcome = interrupts::check();
            at.z = known.get(&coord_key((*at).into())).copied().unwrap_or_else(|| between((*at).into()));
        }
    });
    outcome.map(|()| Geometry { srid, dims: Dims::XYZ, shape })
}
