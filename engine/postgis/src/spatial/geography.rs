//! The `geography` functions, and the functions that measure a `geometry` on a spheroid.
//!
//! Edges are great-circle arcs. The closest points of two shapes are found on the sphere, and their distance is then
//! measured on the spheroid.

use super::extent::{Extent, axis_ranges, round_outwards};
use super::sphere::{Edge, TOLERANCE_RADIANS, Vector};
use super::spheroid::Spheroid;
use super::surface::SphericalShape;
use super::system::ReferenceSystem;
use super::{SHAPE_FUNCTION_COST, measures};
use crate::model::{Geometry, Kind};
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_error::PgResult;
use redoubt_extensions::calls::call_built_in;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{FromDatum, IntoDatum, cached_for_statement};
use redoubt_functions::{CallContext, Datum, Env, ScalarFn};
use std::cell::RefCell;

const TWO_GEOGRAPHY_ARGUMENTS: &str = "geog1 geography, geog2 geography";
const USE_SPHEROID_ARGUMENT: &str = "use_spheroid bool = true";

/// Overloads for `text` arguments. An untyped literal would match both `geometry` and `geography`; these resolve it to
/// `geometry`.
const TEXT_OVERLOADS: [(&str, &str); 12] = [
    ("st_area(text) float8", "@postgis.st_area($1::@postgis.geometry)"),
    ("st_length(text) float8", "@postgis.st_length($1::@postgis.geometry)"),
    ("st_centroid(text) geometry", "@postgis.st_centroid($1::@postgis.geometry)"),
    ("st_buffer(text, float8) geometry", "@postgis.st_buffer($1::@postgis.geometry, $2, ''::text)"),
    ("st_buffer(text, float8, int4) geometry", "@postgis.st_buffer($1::@postgis.geometry, $2, $3)"),
    ("st_buffer(text, float8, text) geometry", "@postgis.st_buffer($1::@postgis.geometry, $2, $3)"),
    ("st_covers(text, text) bool", "@postgis.st_covers($1::@postgis.geometry, $2::@postgis.geometry)"),
    ("st_coveredby(text, text) bool", "@postgis.st_coveredby($1::@postgis.geometry, $2::@postgis.geometry)"),
    (
        "st_intersects(text, text) bool",
        "@postgis.st_intersects($1::@postgis.geometry, $2::@postgis.geometry)",
    ),
    ("st_distance(text, text) float8", "@postgis.st_distance($1::@postgis.geometry, $2::@postgis.geometry)"),
    (
        "st_dwithin(text, text, float8) bool",
        "@postgis.st_dwithin($1::@postgis.geometry, $2::@postgis.geometry, $3)",
    ),
    (
        "st_intersection(text, text) geometry",
        "@postgis.st_intersection($1::@postgis.geometry, $2::@postgis.geometry, -1::float8)",
    ),
];

pub fn define_objects(x: &mut ExtensionDefinition) {
    let first = x.functions.len();
    define_distances(x);
    define_predicates(x);
    define_measures(x);
    define_constructors(x);
    x.functions[first..].iter_mut().for_each(|function| function.cost = Some(SHAPE_FUNCTION_COST));
    x.function(
        "geography_overlaps(geography, geography) bool",
        scalar!(ctx, |a: &Datum, b: &Datum| cached_extent(ctx.env, 0, a)?
            .overlaps(cached_extent(ctx.env, 1, b)?)),
    )
    .cost(10.0)
    .comparison_operator("&&", "&&", "", "geography_");
    for (signature, body) in TEXT_OVERLOADS {
        x.sql_function(signature, body);
    }
}

fn define_distances(x: &mut ExtensionDefinition) {
    x.function(
        &format!("st_distance({TWO_GEOGRAPHY_ARGUMENTS}, {USE_SPHEROID_ARGUMENT}) float8"),
        scalar!(ctx, |a: StoredGeometry, b: StoredGeometry, exact: bool| distance(
            ctx.env,
            a,
            b,
            spheroid_or_sphere(ctx, a.srid, exact)?
        )?
        .map(round_meters)),
    );
    x.function(
        "geography_distance_knn(geography, geography) float8",
        scalar!(ctx, |a: StoredGeometry, b: StoredGeometry| distance(
            ctx.env,
            a,
            b,
            spheroid_or_sphere(ctx, a.srid, false)?
        )),
    )
    .operator_with_commutator("<->", "<->");
    x.function(
        "st_distancesphere(geom1 geometry, geom2 geometry) float8",
        scalar!(ctx, |a: StoredGeometry, b: StoredGeometry| distance(
            ctx.env,
            with_default_srid(a),
            with_default_srid(b),
            spheroid_or_sphere(ctx, a.srid, false)?
        )?
        .map(round_meters)),
    );
    x.function(
        "st_distancesphere(geom1 geometry, geom2 geometry, radius float8) float8",
        scalar!(ctx, |a: StoredGeometry, b: StoredGeometry, radius: f64| distance(
            ctx.env,
            a,
            b,
            Spheroid::sphere(radius)
        )),
    );
    x.function(
        "st_distancespheroid(geom1 geometry, geom2 geometry, spheroid) float8",
        scalar!(ctx, |a: StoredGeometry, b: StoredGeometry, earth: Spheroid| distance(ctx.env, a, b, earth)),
    );
}

fn define_predicates(x: &mut ExtensionDefinition) {
    x.function(
        &format!("st_intersects({TWO_GEOGRAPHY_ARGUMENTS}) bool"),
        scalar!(ctx, |a: StoredGeometry, b: StoredGeometry| is_within_distance(
            ctx.env,
            a,
            b,
            0.0,
            Spheroid::WGS84
        )),
    );
    // The variants with a leading underscore do not use an index.
    for prefix in ["st", "_st"] {
        x.function(
            &format!(
                "{prefix}_dwithin({TWO_GEOGRAPHY_ARGUMENTS}, tolerance float8, {USE_SPHEROID_ARGUMENT}) bool"
            ),
            scalar!(
                ctx,
                |a: StoredGeometry, b: StoredGeometry, meters: f64, exact: bool| is_within_distance(
                    ctx.env,
                    a,
                    b,
                    meters,
                    spheroid_or_sphere(ctx, a.srid, exact)?
                )
            ),
        );
        x.function(
            &format!("{prefix}_covers({TWO_GEOGRAPHY_ARGUMENTS}) bool"),
            scalar!(ctx, |a: StoredGeometry, b: StoredGeometry| covers(ctx.env, a, b)),
        );
        x.function(
            &format!("{prefix}_coveredby({TWO_GEOGRAPHY_ARGUMENTS}) bool"),
            scalar!(ctx, |a: StoredGeometry, b: StoredGeometry| covers(ctx.env, b, a)),
        );
    }
}

fn define_measures(x: &mut ExtensionDefinition) {
    x.function(
        &format!("st_area(geog geography, {USE_SPHEROID_ARGUMENT}) float8"),
        scalar!(ctx, |g: Geometry, exact: bool| measures::area(
            &g.shape,
            spheroid_or_sphere(ctx, g.srid, exact)?
        )),
    );
    x.function(
        &format!("st_length(geog geography, {USE_SPHEROID_ARGUMENT}) float8"),
        scalar!(ctx, |g: Geometry, exact: bool| match g.kind() {
            Kind::Polygon | Kind::MultiPolygon => 0.0,
            _ => measures::length(&g.shape, spheroid_or_sphere(ctx, g.srid, exact)?)?,
        }),
    );
    x.function(
        &format!("st_perimeter(geog geography, {USE_SPHEROID_ARGUMENT}) float8"),
        scalar!(ctx, |g: Geometry, exact: bool| match g.kind() {
            Kind::LineString | Kind::MultiLineString => 0.0,
            _ => measures::length(&g.shape, spheroid_or_sphere(ctx, g.srid, exact)?)?,
        }),
    );
    // PostGIS includes Z in both of these functions.
    for name in ["st_lengthspheroid", "st_length2dspheroid"] {
        x.function(
            &format!("{name}(geometry, spheroid) float8"),
            scalar!(|g: Geometry, earth: Spheroid| measures::length(&g.shape, earth)),
        );
    }
    x.function(
        &format!("st_azimuth({TWO_GEOGRAPHY_ARGUMENTS}) float8"),
        scalar!(ctx, |a: Geometry, b: Geometry| measures::azimuth(
            &a.shape,
            &b.shape,
            spheroid_or_sphere(ctx, a.srid, true)?
        )),
    );
}

fn define_constructors(x: &mut ExtensionDefinition) {
    x.function(
        &format!("st_centroid(geography, {USE_SPHEROID_ARGUMENT}) geography"),
        scalar!(ctx, |g: StoredGeometry, exact: bool| measures::centroid(
            g.decode()?,
            spheroid_or_sphere(ctx, g.srid, exact)?
        )),
    );
    x.function(
        "st_project(geog geography, distance float8, azimuth float8) geography",
        scalar!(ctx, |g: Option<Geometry>, meters: Option<f64>, azimuth: Option<f64>| {
            g.zip(meters).map(|(g, meters)| {
                measures::project(spheroid_or_sphere(ctx, g.srid, true)?, g, meters, azimuth.unwrap_or(0.0))
            })
        }),
    )
    .mark_called_on_null_input();
    x.function(
        "st_segmentize(geog geography, max_segment_length float8) geography",
        scalar!(ctx, |g: Geometry, meters: f64| measures::segmentize(
            meters / spheroid_or_sphere(ctx, g.srid, true)?.mean_radius(),
            g
        )),
    );
    let buffer: ScalarFn = scalar!(ctx, |g: Geometry, meters: f64, style: &Datum| {
        let style = match style {
            Datum::Null => Datum::text(""),
            Datum::Int4(segments) => Datum::text(format!("quad_segs={segments}")),
            text => text.clone(),
        };
        call_planar_function_projected(
            ctx,
            "postgis:st_buffer(geometry,float8,text)",
            vec![g],
            &[Datum::Float8(meters), style],
        )
    });
    for style in ["", ", int4", ", text"] {
        x.function(&format!("st_buffer(geography, float8{style}) geography"), buffer);
    }
    x.function(
        "st_intersection(geography, geography) geography",
        scalar!(ctx, |a: Geometry, b: Geometry| {
            call_planar_function_projected(
                ctx,
                "postgis:st_intersection(geometry,geometry,float8)",
                vec![a, b],
                &[Datum::Float8(-1.0)],
            )
        }),
    );
}

fn spheroid_or_sphere(ctx: &CallContext<'_>, srid: i32, use_spheroid: bool) -> PgResult<Spheroid> {
    Spheroid::for_srid(ctx.env, srid)
        .map(|earth| if use_spheroid { earth } else { Spheroid::sphere(earth.mean_radius()) })
}

fn with_default_srid(mut value: StoredGeometry<'_>) -> StoredGeometry<'_> {
    if value.srid == 0 {
        value.srid = crate::model::WGS84_SRID;
    }
    value
}

/// Rounds a distance to 10 nm. Smaller differences are only numerical noise.
fn round_meters(meters: f64) -> f64 {
    (meters * 1e8).round() / 1e8
}

/// A cache of the bounding box most recently computed for each operand of `&&`.
#[derive(Default)]
struct ExtentCache([RefCell<Option<(Datum, Extent<3>)>>; 2]);

fn cached_extent(env: &dyn Env, position: usize, value: &Datum) -> PgResult<Extent<3>> {
    let recent = cached_for_statement::<ExtentCache>(env);
    let mut recent = recent.0[position].borrow_mut();
    match &*recent {
        Some((known, extent)) if known.as_extension()? == value.as_extension()? => Ok(*extent),
        _ => Ok(recent.insert((value.clone(), Extent::from_geography(value)?)).1),
    }
}

fn shortest_arc(
    env: &dyn Env,
    a: StoredGeometry<'_>,
    b: StoredGeometry<'_>,
    limit_radians: f64,
) -> PgResult<Option<Edge>> {
    match a.point().zip(b.point()) {
        Some((a, b)) => Ok(Some(Edge(Vector::from_lon_lat(a), Vector::from_lon_lat(b)))),
        None => SphericalShape::for_argument(env, 0, a)?
            .shortest_connecting_arc(&*SphericalShape::for_argument(env, 1, b)?, limit_radians),
    }
}

fn distance(
    env: &dyn Env,
    a: StoredGeometry<'_>,
    b: StoredGeometry<'_>,
    earth: Spheroid,
) -> PgResult<Option<f64>> {
    a.check_same_srid(&b, "ST_Distance")?;
    let ends = match a.point().zip(b.point()) {
        None => shortest_arc(env, a, b, f64::MAX)?.map(|way| (way.0.to_lon_lat(), way.1.to_lon_lat())),
        points => points,
    };
    Ok(ends.map(|(from, to)| earth.meters_between(from, to)))
}

/// Whether two geographies are within `meters` of each other. The distance on the sphere is used, unless it is too
/// close to the limit to decide.
fn is_within_distance(
    env: &dyn Env,
    a: StoredGeometry<'_>,
    b: StoredGeometry<'_>,
    meters: f64,
    earth: Spheroid,
) -> PgResult<bool> {
    a.check_same_srid(&b, "ST_DWithin")?;
    let (surely, at_most) = (meters / earth.max_radius(), meters / earth.min_radius());
    Ok(
        match shortest_arc(env, a, b, at_most)?
            .map(Edge::length_radians)
            .filter(|radians| meters >= 0.0 && *radians <= at_most + TOLERANCE_RADIANS)
        {
            Some(radians) if radians <= surely.max(TOLERANCE_RADIANS) => true,
            Some(_) => {
                distance(env, a, b, earth)?.is_some_and(|exact| exact.min(round_meters(exact)) <= meters)
            }
            None => false,
        },
    )
}

fn covers(env: &dyn Env, a: StoredGeometry<'_>, b: StoredGeometry<'_>) -> PgResult<bool> {
    a.check_same_srid(&b, "ST_Covers")?;
    SphericalShape::for_argument(env, 0, a)?.covers(&*SphericalShape::for_argument(env, 1, b)?)
}

/// Projects `shapes` with a suitable map projection, calls a planar function on them, and projects the result back.
fn call_planar_function_projected(
    ctx: &CallContext<'_>,
    symbol: &str,
    shapes: Vec<Geometry>,
    more: &[Datum],
) -> PgResult<Geometry> {
    let Spheroid { semi_major_axis_meters, flattening } = spheroid_or_sphere(ctx, shapes[0].srid, true)?;
    let system = |projection: &str| {
        ReferenceSystem::parse(&format!(
            "{projection} +a={semi_major_axis_meters} +b={}",
            semi_major_axis_meters * (1.0 - flattening)
        ))
    };
    let (globe, plane) = (system("+proj=longlat")?, system(&choose_projection(&shapes))?);
    let projected = shapes.into_iter().map(|shape| globe.transform(ctx.env, shape, &plane).into_datum());
    let args = projected.chain(more.iter().cloned().map(Ok)).collect::<PgResult<Vec<_>>>()?;
    plane.transform(ctx.env, Geometry::from_datum(&call_built_in(ctx, symbol, &args)?)?, &globe)
}

/// Chooses the map projection that PostGIS uses for `shapes`, by the middle and the size of their box on the globe. It
/// is the first of these that is large enough: a pole's, a UTM zone, a cell of a coarse grid, and Mercator's.
fn choose_projection(shapes: &[Geometry]) -> String {
    const BAND_HEIGHT: f64 = 30.0;
    let boxes = shapes.iter().map(|geography| SphericalShape::new(&geography.shape).bbox());
    let sides = axis_ranges(boxes.filter(|[[low, high], ..]| low <= high).flat_map(|sides| {
        [0, 1].map(|end| sides.map(|[low, high]| f64::from(round_outwards(low, high)[end])))
    }));
    let corner = |number: usize| Vector([0, 1, 2].map(|axis| sides[axis][(number >> axis) & 1])).normalized();
    let corners: [Vector; 8] = std::array::from_fn(corner);
    let middle = corners.iter().fold(Vector([0.0; 3]), |sum, corner| sum + *corner).to_lon_lat();
    let corners = corners.map(Vector::to_lon_lat);
    let [[south, north]] = axis_ranges(corners.iter().map(|at| [at.y]));
    let spans = corners.iter().flat_map(|a| corners.iter().map(move |b| (a.x - b.x).abs()));
    let (width, height) = (spans.map(|span| span.min(360.0 - span)).fold(0.0, f64::max), north - south);
    let middle_of_cell = |degrees: f64, size: f64| ((degrees / size).floor() + 0.5) * size;
    let band = middle_of_cell(middle.y, BAND_HEIGHT);
    let cell_width = [30.0, 45.0, 90.0][((band.abs() / BAND_HEIGHT) as usize).min(2)];
    if !middle.x.is_finite() {
        "+proj=merc".into()
    } else if middle.y.abs() > 70.0 && height < 45.0 {
        format!("+proj=laea {}", if middle.y > 0.0 { "+lat_0=90 +lon_0=-40" } else { "+lat_0=-90 +lon_0=0" })
    } else if width < 6.0 {
        format!("+proj=tmerc +k=0.9996 +lon_0={}", middle_of_cell(middle.x, 6.0).min(177.0))
    } else if width < cell_width && height < 25.0 {
        format!("+proj=laea +lat_0={band} +lon_0={}", middle_of_cell(middle.x, cell_width))
    } else {
        "+proj=merc".into()
    }
}
