//! Lengths, areas, centroids and azimuths on a spheroid.

use super::sphere::{Edge, Vector};
use super::spheroid::Spheroid;
use super::surface::check_path;
use crate::calls::postgis_error;
use crate::model::{Coord, Geometry, Kind, Shape};
use geographiclib_rs::{DirectGeodesic, InverseGeodesic, PolygonArea, Winding};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{interrupts, memory};
use std::f64::consts::{PI, TAU};

/// The maximum number of positions that ST_Segmentize may produce.
const MAX_SEGMENTIZED_POINTS: f64 = 16e6;

/// Returns the total length of all lines and rings, including changes in height.
pub fn length(shape: &Shape, earth: Spheroid) -> PgResult<f64> {
    if shape.has_arc() {
        return Err(PgError::unsupported("the length of a curve on a spheroid"));
    }
    shape.paths().flat_map(|path| path.windows(2)).try_fold(0.0, |sum, ends| {
        interrupts::check()
            .map(|()| sum + earth.meters_between(ends[0], ends[1]).hypot(ends[1].z - ends[0].z))
    })
}

pub fn area(shape: &Shape, earth: Spheroid) -> PgResult<f64> {
    rings_with_area_sign(shape)
        .try_fold(0.0, |sum, (sign, ring)| Ok(sum + sign * signed_area(ring, earth)?.abs()))
}

/// Returns the centroid, as a mean of directions from the Earth's center. For a point set, the points are averaged. For
/// lines, the edges' end points are averaged, weighted by edge length. For polygons, a fan of triangles is averaged,
/// weighted by area.
pub fn centroid(of: Geometry, earth: Spheroid) -> PgResult<Geometry> {
    let total =
        |path: &[Coord]| path.iter().fold(Vector::default(), |sum, at| sum + Vector::from_lon_lat(*at));
    let mut sum = Vector::default();
    match of.kind() {
        _ if of.is_empty() => return Ok(of.with_shape(Shape::empty(Kind::GeometryCollection))),
        Kind::Point => return Ok(of),
        Kind::MultiPoint | Kind::LineString | Kind::MultiLineString => {
            for ends in of.shape.paths().flat_map(|path| path.windows(2)) {
                interrupts::check()?;
                sum = sum + total(ends) * earth.meters_between(ends[0], ends[1]);
            }
        }
        Kind::Polygon | Kind::MultiPolygon => {
            for (sign, ring) in rings_with_area_sign(&of.shape) {
                let sign = sign * signed_area(ring, earth)?.signum();
                for triangle in ring.windows(2).map(|ends| [ring[0], ends[0], ends[1]]) {
                    sum = sum + total(&triangle).normalized() * (sign * signed_area(&triangle, earth)?);
                }
            }
        }
        _ => return Err(postgis_error("a mixed collection has no centroid on the globe")),
    }
    let at = if sum.length() > 0.0 { sum } else { total(&Vec::from_iter(of.shape.coords())) }.to_lon_lat();
    Ok(Geometry::point(of.srid, at.x, at.y))
}

/// Returns the azimuth from one point to another, in radians clockwise from north.
pub fn azimuth(from: &Shape, to: &Shape, earth: Spheroid) -> PgResult<Option<f64>> {
    match (from, to) {
        (Shape::Point(Some(from)), Shape::Point(Some(to))) => {
            let (degrees, _, _) = earth.geodesic().inverse(from.y, from.x, to.y, to.x);
            Ok((!from.same_xy(*to)).then(|| f64::to_radians(degrees).rem_euclid(TAU)))
        }
        (Shape::Point(_), Shape::Point(_)) => Err(postgis_error("an empty point has no direction")),
        _ => Err(postgis_error("directions are measured only between points")),
    }
}

pub fn project(earth: Spheroid, start: Geometry, meters: f64, azimuth: f64) -> PgResult<Geometry> {
    match start.shape {
        Shape::Point(None) => Err(postgis_error("a course cannot start at an empty point")),
        Shape::Point(_) if meters == 0.0 => Ok(start),
        Shape::Point(_) if meters.abs() > PI * earth.mean_radius() => Err(postgis_error(format!(
            "a course can go at most half around the globe, {:.0} m",
            PI * earth.mean_radius()
        ))),
        Shape::Point(Some(from)) => {
            let (y, x) = earth.geodesic().direct(from.y, from.x, azimuth.to_degrees(), meters);
            Ok(Geometry::point(start.srid, x, y))
        }
        _ => Err(postgis_error("a course must start at a point")),
    }
}

/// Repeatedly halves each edge until no part spans more than `most_radians`.
pub fn segmentize(most_radians: f64, mut geography: Geometry) -> PgResult<Geometry> {
    if most_radians <= 0.0 || most_radians.is_nan() {
        return Err(postgis_error("the greatest length of a segment must be above 0"));
    }
    geography.shape.paths().try_for_each(check_path)?;
    let edge = |ends: &[Coord]| Edge(Vector::from_lon_lat(ends[0]), Vector::from_lon_lat(ends[1]));
    let parts = |ends: &[Coord]| (edge(ends).length_radians() / most_radians).log2().ceil().exp2().max(1.0);
    let positions: f64 = geography.shape.paths().flat_map(|path| path.windows(2)).map(parts).sum();
    if positions > MAX_SEGMENTIZED_POINTS {
        return Err(PgError::new(
            code::PROGRAM_LIMIT_EXCEEDED,
            format!("ST_Segmentize would make more than {MAX_SEGMENTIZED_POINTS} points"),
        ));
    }
    memory::check_allocation(2 * size_of::<Coord>() * positions as usize)?;
    let divide = |path: &mut Vec<Coord>| {
        let mut divided = Vec::from_iter(path.first().copied());
        for ends in path.windows(2) {
            let (edge, parts) = (edge(ends), parts(ends));
            let radians = edge.length_radians();
            divided.extend((1..parts as u32).map(|step| f64::from(step) / parts).map(|share| {
                let Coord { x, y, .. } = (edge.0 * ((1.0 - share) * radians).sin()
                    + edge.1 * (share * radians).sin())
                .to_lon_lat();
                Coord { x, y, ..ends[0].zip_with(ends[1], |from, to| from + (to - from) * share) }
            }));
            divided.push(ends[1]);
        }
        *path = divided;
    };
    geography.shape.edit_leaves(&mut |leaf| match leaf {
        Shape::LineString(path) => divide(path),
        Shape::Polygon(rings) => rings.iter_mut().for_each(divide),
        _ => {}
    });
    Ok(geography)
}

/// Returns the rings of all polygons, each with a sign: 1 for a shell and -1 for a hole.
fn rings_with_area_sign(shape: &Shape) -> impl Iterator<Item = (f64, &[Coord])> {
    let polygons = shape.leaves().filter(|leaf| leaf.kind() == Kind::Polygon);
    polygons
        .flat_map(|polygon| polygon.paths().enumerate())
        .map(|(at, ring)| (if at == 0 { 1.0 } else { -1.0 }, ring))
}

fn signed_area(ring: &[Coord], earth: Spheroid) -> PgResult<f64> {
    let geodesic = earth.geodesic();
    let mut polygon = PolygonArea::new(&geodesic, Winding::CounterClockwise);
    ring.iter().try_for_each(|at| interrupts::check().map(|()| polygon.add_point(at.y, at.x)))?;
    Ok(polygon.compute(true).1)
}
