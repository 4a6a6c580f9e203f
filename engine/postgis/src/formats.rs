//! Text and binary geometry formats, each in its own module. This file has the SQL functions for WKT and WKB.

mod geohash;
pub(crate) mod geojson;
mod gml;
mod kml;
mod lat_lon;
pub(crate) mod number;
mod polyline;
mod svg;
pub(crate) mod twkb;
pub(crate) mod wkb;
pub(crate) mod wkt;
mod xml;

use crate::calls::{argument, catch_unwind_as_error, postgis_error};
use crate::model::{Coord, Geometry, Kind, Shape};
use crate::types::{self, with_valid_srid};
use crate::{scalar, spatial};
use Dialect::{Extended, Iso};
use number::DEFAULT_DECIMALS;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{FromDatum, IntoDatum};
use redoubt_functions::{CallContext, Datum, Env, ScalarFn};

/// A dialect of well-known text (WKT) or well-known binary (WKB).
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Dialect {
    Iso,
    /// PostGIS's EWKT or EWKB, which includes the SRID and has its own way of marking Z and M.
    Extended,
}

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    define_output_functions(x);
    define_input_functions(x);
    for define in [
        geohash::define_objects,
        geojson::define_objects,
        gml::define_objects,
        kml::define_objects,
        lat_lon::define_objects,
        polyline::define_objects,
        svg::define_objects,
        twkb::define_objects,
    ] {
        define(x);
    }
}

fn define_output_functions(x: &mut ExtensionDefinition) {
    for arguments in ["geometry", "geometry, int4", "geography", "geography, int4", "text"] {
        x.function(
            &format!("st_astext({arguments}) text"),
            scalar!(ctx, |g: &Datum, decimals: Option<i32>| wkt::write(
                &geometry_argument(ctx, g)?,
                Iso,
                decimals.unwrap_or(DEFAULT_DECIMALS)
            )),
        );
        x.function(
            &format!("st_asewkt({arguments}) text"),
            scalar!(ctx, |g: &Datum, decimals: Option<i32>| wkt::write(
                &geometry_argument(ctx, g)?,
                Extended,
                decimals.unwrap_or(DEFAULT_DECIMALS)
            )),
        );
    }
    let iso: ScalarFn = scalar!(|g: Geometry, order: Option<&str>| wkb::write(&g, Iso, order));
    let extended: ScalarFn = scalar!(|g: Geometry, order: Option<&str>| wkb::write(&g, Extended, order));
    let hex: ScalarFn = scalar!(|g: Geometry, order: Option<&str>| wkb::write_hex(&g, order));
    for order in ["", ", text"] {
        x.function(&format!("st_asbinary(geometry{order}) bytea"), iso);
        x.function(&format!("st_asbinary(geography{order}) bytea"), iso);
        x.function(&format!("st_asewkb(geometry{order}) bytea"), extended);
        x.function(&format!("st_ashexewkb(geometry{order}) text"), hex);
    }
    x.function("bytea(geometry) bytea", extended).implicit_cast();
    x.function("bytea(geography) bytea", extended).implicit_cast();
    x.function("text(geometry) text", hex).implicit_cast();
}

fn define_input_functions(x: &mut ExtensionDefinition) {
    let text: ScalarFn = scalar!(ctx, |text: &str| types::parse(text, ctx.env));
    let binary: ScalarFn = scalar!(ctx, |bytes: &[u8]| with_valid_srid(wkb::read(bytes)?, ctx.env));
    x.function("geometry(text) geometry", text).implicit_cast();
    x.function("geometry(bytea) geometry", binary).implicit_cast();
    for prefix in ["", "st_"] {
        x.function(&format!("{prefix}geomfromewkt(text) geometry"), text);
        x.function(&format!("{prefix}geomfromewkb(bytea) geometry"), binary);
    }
    let text: ScalarFn = scalar!(ctx, |text: &str| types::to_geography(wkt::read(text)?, ctx.env));
    let binary: ScalarFn = scalar!(ctx, |bytes: &[u8]| types::to_geography(wkb::read(bytes)?, ctx.env));
    x.function("st_geogfromtext(text) geography", text);
    x.function("st_geographyfromtext(text) geography", text);
    x.function("st_geogfromwkb(bytea) geography", binary);
    x.function("geography(bytea) geography", binary).implicit_cast();
    x.function("st_wkttosql(text) geometry", read_wkt_or_wkb::<0>);
    x.function("st_wkbtosql(wkb bytea) geometry", read_wkt_or_wkb::<0>);
    let by_kind: [(&str, &str, ScalarFn); 8] = [
        ("geom geometry", "geom", read_wkt_or_wkb::<0>),
        ("point", "point", read_wkt_or_wkb::<{ Kind::Point as u8 }>),
        ("line", "line linestring", read_wkt_or_wkb::<{ Kind::LineString as u8 }>),
        ("poly polygon", "poly polygon", read_wkt_or_wkb::<{ Kind::Polygon as u8 }>),
        ("mpoint multipoint", "mpoint multipoint", read_wkt_or_wkb::<{ Kind::MultiPoint as u8 }>),
        ("mline multilinestring", "mline multiline", read_wkt_or_wkb::<{ Kind::MultiLineString as u8 }>),
        ("mpoly multipolygon", "mpoly multipoly", read_wkt_or_wkb::<{ Kind::MultiPolygon as u8 }>),
        ("geomcoll", "geomcoll", read_wkt_or_wkb::<{ Kind::GeometryCollection as u8 }>),
    ];
    for (of_text, of_binary, code) in by_kind {
        for srid in ["", ", int4"] {
            for name in of_text.split(' ') {
                x.function(&format!("st_{name}fromtext(text{srid}) geometry"), code);
            }
            for name in of_binary.split(' ') {
                x.function(&format!("st_{name}fromwkb(bytea{srid}) geometry"), code);
            }
        }
    }
}

/// Parses WKT or WKB, with an optional SRID argument. If `KIND` is not 0, the result is NULL for any other geometry
/// type.
fn read_wkt_or_wkb<const KIND: u8>(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    catch_unwind_as_error(|| {
        let (g, warning) = match argument::<&Datum>(args, 0)? {
            Datum::Text(text) => (
                wkt::read(text)?,
                "the text has an SRID, which standard WKT lacks; ST_GeomFromEWKT is meant for it",
            ),
            bytes => (
                wkb::read(bytes.as_bytes()?)?,
                "the bytes have an SRID, which standard WKB lacks; ST_GeomFromEWKB is meant for them",
            ),
        };
        if g.srid > 0 {
            ctx.env.send_notice(PgError::report(Severity::Warning, code::WARNING, warning));
        }
        let srid = argument::<Option<i32>>(args, 1)?.unwrap_or(g.srid);
        (KIND == 0 || g.kind() as u8 == KIND)
            .then(|| with_valid_srid(Geometry { srid, ..g }, ctx.env))
            .into_datum()
    })
}

/// Returns the geometry argument of an output function, parsing it if it is `text`. The `text` overloads exist to
/// resolve calls with an untyped literal, which would match both `geometry` and `geography`.
fn geometry_argument(ctx: &CallContext<'_>, value: &Datum) -> PgResult<Geometry> {
    match value {
        Datum::Text(text) => types::parse(text, ctx.env),
        _ => Geometry::from_datum(value),
    }
}

/// Returns the name of a spatial reference system, such as `EPSG:4326`, or its URN. Returns `None` for the unknown
/// SRID 0.
fn crs_name(env: &dyn Env, srid: i32, as_urn: bool) -> PgResult<Option<String>> {
    if srid == 0 {
        return Ok(None);
    }
    let (authority, code) = spatial::authority_and_code(env, srid)?
        .ok_or_else(|| postgis_error(format!("SRID {srid} unknown in spatial_ref_sys table")))?;
    Ok(Some(if as_urn {
        format!("urn:ogc:def:crs:{authority}::{code}")
    } else {
        format!("{authority}:{code}")
    }))
}

/// Returns an error if the shape contains a geometry type that the format `form` cannot represent.
fn check_supported_kinds(shape: &Shape, form: &str, also: &[Kind]) -> PgResult<()> {
    shape
        .find_unsupported_kind(also)
        .map_or(Ok(()), |kind| Err(postgis_error(format!("a {} cannot be written as {form}", kind.name()))))
}

/// Whether a path ends at the X and Y where it starts. NaN compares equal to NaN.
pub(crate) fn is_closed(path: &[Coord]) -> bool {
    let same = |a: f64, b: f64| a == b || a.is_nan() && b.is_nan();
    path.first().zip(path.last()).is_some_and(|(a, b)| same(a.x, b.x) && same(a.y, b.y))
}
