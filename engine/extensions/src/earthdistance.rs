//! The `earthdistance` extension: distances on a sphere, between three-dimensional cubes or between (longitude,
//! latitude) points.
//!
//! The functions on cubes are written in SQL because users may replace `earth()` to change the unit.

use crate::Extension;
use crate::calls::scalar;
use crate::definition::{Domain, ExtensionDefinition};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Geometry};
use std::f64::consts::TAU;

pub(crate) const EXTENSION: Extension = Extension {
    name: "earthdistance",
    version: "1.1",
    comment: "great-circle distances on the Earth",
    trusted: false,
    define_objects,
};

const RADIUS_METRES: f64 = 6_378_168.0;
const RADIUS_MILES: f64 = 3958.747716;

const EARTH_DOMAIN_CHECKS: &[(&str, &str)] = &[
    ("not_point", "@cube.cube_is_point(VALUE)"),
    ("not_3d", "@cube.cube_dim(VALUE) <= 3"),
    ("on_surface", "abs(@cube.cube_distance(VALUE, '(0)'::@cube.cube) / @earthdistance.earth() - 1) < 1e-6"),
];

fn define_objects(x: &mut ExtensionDefinition) {
    x.required_extensions = &["cube"];
    x.domains.push(Domain { name: "earth", base_type_name: "cube", checks: EARTH_DOMAIN_CHECKS });
    x.function("earth() float8", scalar!(|| RADIUS_METRES));
    // Conversions from a chord length to the great-circle distance, and back.
    x.sql_function(
        "sec_to_gc(float8) float8",
        "2 * @earthdistance.earth()
         * asin(float8smaller(float8larger($1, 0) / (2 * @earthdistance.earth()), 1))",
    );
    x.sql_function(
        "gc_to_sec(float8) float8",
        "2 * @earthdistance.earth()
         * sin(float8smaller(float8larger($1, 0) / (2 * @earthdistance.earth()), pi() / 2))",
    );
    x.sql_function(
        "ll_to_earth(float8, float8) earth",
        "@cube.cube(ARRAY[@earthdistance.earth() * cos(radians($1)) * cos(radians($2)),
                          @earthdistance.earth() * cos(radians($1)) * sin(radians($2)),
                          @earthdistance.earth() * sin(radians($1))])::@earthdistance.earth",
    );
    x.sql_function(
        "latitude(earth) float8",
        "degrees(asin(float8smaller(1, float8larger(-1,
             @cube.cube_ll_coord($1::@cube.cube, 3) / @earthdistance.earth()))))",
    );
    x.sql_function(
        "longitude(earth) float8",
        "degrees(atan2(@cube.cube_ll_coord($1::@cube.cube, 2), @cube.cube_ll_coord($1::@cube.cube, 1)))",
    );
    x.sql_function(
        "earth_distance(earth, earth) float8",
        "@earthdistance.sec_to_gc(@cube.cube_distance($1::@cube.cube, $2::@cube.cube))",
    );
    x.sql_function(
        "earth_box(earth, float8) cube",
        "@cube.cube_enlarge($1::@cube.cube, @earthdistance.gc_to_sec($2), 3)",
    );
    x.function(
        "geo_distance(point, point) float8",
        scalar!(|a: &Datum, b: &Datum| distance_in_miles(point_to_radians(a)?, point_to_radians(b)?)),
    )
    .operator_with_commutator("<@>", "<@>");
}

/// Returns a point's longitude and latitude in radians.
fn point_to_radians(value: &Datum) -> PgResult<[f64; 2]> {
    if let Datum::Geometry(shape) = value
        && let Geometry::Point(point) = &**shape
    {
        return Ok([point.x, point.y].map(|degrees| degrees / 360.0 * TAU));
    }
    Err(PgError::internal("expected a point"))
}

/// Returns the distance in miles between two (longitude, latitude) positions, using the haversine formula.
fn distance_in_miles([east_a, north_a]: [f64; 2], [east_b, north_b]: [f64; 2]) -> f64 {
    let around = (east_a - east_b).abs();
    let [east, north] = [around.min(TAU - around), north_a - north_b].map(|angle| (angle / 2.0).sin());
    let haversine = north * north + north_a.cos() * north_b.cos() * east * east;
    2.0 * RADIUS_MILES * haversine.sqrt().clamp(0.0, 1.0).asin()
}
