//! Areas, lengths, angles and centers.

use super::{TWO_GEOMETRY_ARGUMENTS, require};
use crate::boxes::circle_through_points;
use crate::calls::postgis_error;
use crate::model::{Coord, Dims, Geometry, Kind, Shape};
use crate::planar::convert::{
    dimension, distance_2d, expect_point, interpolate, length_2d, point_shape, result_2d,
    result_with_input_z, sum_with_positive_zero,
};
use crate::planar::distance_3d::{pair_distance_3d, weighted_mean};
use crate::planar::hulls::interior_point;
use crate::planar::parts::PlanarParts;
use crate::planar::segments::orientation;
use crate::scalar;
use geo::{Area, Centroid, Orientation};
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::interrupts;
use std::f64::consts::TAU;

const ONLY_POINTS_MESSAGE: &str = "directions are measured only between points";

pub fn define_objects(x: &mut ExtensionDefinition) {
    for suffix in ["", "2d"] {
        x.function(
            &format!("st_area{suffix}(geometry) float8"),
            scalar!(|g: Geometry| sum_with_positive_zero(
                PlanarParts::from_shape_unchecked(&g.shape)?.polygons.iter().map(Area::unsigned_area)
            )),
        );
        x.function(
            &format!("st_length{suffix}(geometry) float8"),
            scalar!(|g: Geometry| length(&g.shape, 1, length_2d)),
        );
        x.function(
            &format!("st_perimeter{suffix}(geometry) float8"),
            scalar!(|g: Geometry| length(&g.shape, 2, length_2d)),
        );
    }
    x.function("st_3dlength(geometry) float8", scalar!(|g: Geometry| length(&g.shape, 1, length_3d)));
    x.function("st_3dperimeter(geometry) float8", scalar!(|g: Geometry| length(&g.shape, 2, length_3d)));
    x.function(
        &format!("st_azimuth({TWO_GEOMETRY_ARGUMENTS}) float8"),
        scalar!(|a: Geometry, b: Geometry| azimuth_between(&a, &b)),
    );
    x.function(
        "st_angle(pt1 geometry, pt2 geometry, pt3 geometry, pt4 geometry = 'POINT EMPTY') float8",
        scalar!(|a: Geometry, b: Geometry, c: Geometry, d: Geometry| {
            require(
                !(a.is_empty() || b.is_empty() || c.is_empty()),
                "ST_Angle needs three points that are not empty",
            )?;
            a.check_same_srid(&c, "ST_Angle")?;
            let [a, b, c, d] = if d.is_empty() { [&b, &a, &b, &c] } else { [&a, &b, &c, &d] };
            angle(azimuth_between(a, b)?, azimuth_between(c, d)?)
        }),
    );
    x.function(
        "st_angle(line1 geometry, line2 geometry) float8",
        scalar!(|a: Geometry, b: Geometry| {
            a.check_same_srid(&b, "ST_Angle")?;
            let heading = |of: &Geometry| azimuth(of.shape.coords().next()?, of.shape.coords().last()?);
            angle(heading(&a), heading(&b))
        }),
    );
    x.function(
        "st_centroid(geometry) geometry",
        scalar!(|g: Geometry| {
            let center = PlanarParts::from_shape_unchecked(&g.shape)?.into_geo().centroid();
            center.map_or(g.with_shape(Shape::Point(None)), |center| result_2d(g.srid, point_shape(center.0)))
        }),
    );
    x.function("st_pointonsurface(geometry) geometry", scalar!(|g: Geometry| point_on_surface(&g)));
    x.function(
        "st_pointinsidecircle(geometry, float8, float8, float8) bool",
        scalar!(|g: Geometry, x: f64, y: f64, radius: f64| {
            expect_point(&g, ONLY_POINTS_MESSAGE)
                .ok()
                .flatten()
                .map(|at| distance_2d(at, Coord::xy(x, y)) < radius)
        }),
    );
    x.function(
        "st_geometricmedian(g geometry, tolerance float8 = NULL, max_iter int4 = 10000, \
         fail_if_not_converged bool = false) geometry",
        scalar!(|g: Option<Geometry>,
                 tolerance: Option<f64>,
                 rounds: Option<i32>,
                 must_converge: Option<bool>| {
            g.map(|g| geometric_median(&g, tolerance, rounds.unwrap_or(-1), must_converge == Some(true)))
        }),
    )
    .mark_called_on_null_input();
}

pub fn length_3d(path: &[Coord]) -> f64 {
    sum_with_positive_zero(path.windows(2).map(|ends| pair_distance_3d([ends[0], ends[1]])))
}

/// Returns the total length of a shape's lines if `dimension_filter` is 1, or of its rings if it is 2.
fn length(shape: &Shape, dimension_filter: usize, straight: fn(&[Coord]) -> f64) -> f64 {
    match shape {
        Shape::Collection(Kind::GeometryCollection, members) => {
            sum_with_positive_zero(members.iter().map(|member| length(member, dimension_filter, straight)))
        }
        _ if dimension(shape) != Some(dimension_filter) => 0.0,
        _ => sum_with_positive_zero(shape.leaves().map(|leaf| match leaf {
            Shape::CircularString(path) => sum_with_positive_zero(
                path.windows(3).step_by(2).map(|arc| arc_length([arc[0], arc[1], arc[2]])),
            ),
            _ => sum_with_positive_zero(leaf.paths().map(straight)),
        })),
    }
}

fn arc_length(arc @ [start, middle, end]: [Coord; 3]) -> f64 {
    let Some((center, radius)) = circle_through_points(arc) else { return distance_2d(start, end) };
    let clockwise = angle(azimuth(center, start), azimuth(center, end)).unwrap_or(0.0);
    let is_clockwise = orientation(start.into(), middle.into(), end.into()) == Orientation::Clockwise;
    radius * if is_clockwise { clockwise } else { TAU - clockwise }
}

fn azimuth(from: Coord, to: Coord) -> Option<f64> {
    (!from.same_xy(to)).then(|| (TAU + TAU / 4.0 - (to.y - from.y).atan2(to.x - from.x)) % TAU)
}

fn azimuth_between(a: &Geometry, b: &Geometry) -> PgResult<Option<f64>> {
    let ends = expect_point(a, ONLY_POINTS_MESSAGE)?.zip(expect_point(b, ONLY_POINTS_MESSAGE)?);
    a.check_same_srid(b, "ST_Azimuth")?;
    ends.map(|(from, to)| azimuth(from, to)).ok_or_else(|| postgis_error("an empty point has no direction"))
}

/// Returns the clockwise angle from one azimuth to another.
fn angle(from: Option<f64>, to: Option<f64>) -> Option<f64> {
    Some((to? - from?).rem_euclid(TAU))
}

fn point_on_surface(g: &Geometry) -> PgResult<Geometry> {
    if g.is_empty() {
        return Ok(g.with_shape(Shape::Point(None)));
    }
    let parts = PlanarParts::from_shape(&g.shape)?;
    let found = Shape::Point(interior_point(&parts).map(Coord::from));
    if parts.polygons.is_empty() { result_with_input_z(&[g], found) } else { Ok(result_2d(g.srid, found)) }
}

/// Computes the geometric median with Weiszfeld's algorithm, using Vardi and Zhang's modification to step away from an
/// input point. M is the weight.
fn geometric_median(
    g: &Geometry,
    tolerance: Option<f64>,
    rounds: i32,
    must_converge: bool,
) -> PgResult<Geometry> {
    require(tolerance.is_none_or(|tolerance| tolerance >= 0.0), "the tolerance is negative")?;
    require(rounds >= 0, "max_iter is negative or NULL")?;
    require(matches!(g.kind(), Kind::Point | Kind::MultiPoint), "ST_GeometricMedian takes only points")?;
    let weighted = g.shape.coords().map(|at| (at, if g.dims.has_m { at.m } else { 1.0 }));
    let points: Vec<(Coord, f64)> = weighted.filter(|one| one.1 != 0.0).collect();
    require(points.iter().all(|one| one.1 > 0.0), "a weight in M is negative")?;
    let result =
        |at| Geometry { srid: g.srid, dims: Dims { has_m: false, ..g.dims }, shape: Shape::Point(at) };
    let Some(bounds) = g.shape.bounds().filter(|_| !points.is_empty()) else { return Ok(result(None)) };
    let tolerance = tolerance.unwrap_or(pair_distance_3d([bounds.min, bounds.max]) * 1e-8);
    let mut center = weighted_mean(points.iter().copied()).0;
    for _ in 0..rounds {
        interrupts::check()?;
        let pulls = points.iter().map(|(at, weight)| (*at, weight / pair_distance_3d([*at, center])));
        let (target, pull) = weighted_mean(pulls.filter(|one| one.1.is_finite()));
        let held = sum_with_positive_zero(
            points.iter().filter(|one| pair_distance_3d([one.0, center]) == 0.0).map(|one| one.1),
        );
        let step = pair_distance_3d([center, target]) - held / pull;
        if step <= tolerance || step.is_nan() {
            return Ok(result(Some(center)));
        }
        center = interpolate(center, target, step / pair_distance_3d([center, target]));
    }
    require(
        !must_converge,
        &format!("after {rounds} rounds the median still moves by more than {tolerance:e}"),
    )?;
    Ok(result(Some(center)))
}
