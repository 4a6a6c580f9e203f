//! The types `geometry` and `geography`: input and output, ordering, and casts.

pub(crate) mod boxes;
mod modifier;

use crate::calls::{catch_unwind_as_error, notice, postgis_error};
use crate::formats::{Dialect, geojson, is_closed, wkb, wkt};
use crate::model::{Coord, Dims, Geometry, Kind, MAX_SRID, Shape, WGS84_SRID};
use crate::stored::{StoredGeometry, hilbert_sort_key};
use crate::{scalar, spatial};
use redoubt_error::PgResult;
use redoubt_extensions::calls::invalid_parameter_error;
use redoubt_extensions::definition::{COMPARISON_OPERATORS, ExtensionDefinition};
use redoubt_functions::extension::{ExtensionType, FromDatum, IntoDatum, TypeIo};
use redoubt_functions::{Datum, Env, Geometry as Native, Point};

static GEOMETRY: ExtensionType = ExtensionType {
    name: "geometry",
    io: TypeIo {
        input: |text, typmod, env| {
            catch_unwind_as_error(|| modifier::enforce_typmod(parse(text, env).into_datum()?, typmod))
        },
        recv: |bytes, typmod, env| {
            catch_unwind_as_error(|| {
                modifier::enforce_typmod(with_valid_srid(wkb::read(bytes)?, env).into_datum()?, typmod)
            })
        },
        output,
        send,
    },
    subscript_handler: None,
    to_json: Some(geojson::to_json),
};

static GEOGRAPHY: ExtensionType = ExtensionType {
    name: "geography",
    io: TypeIo {
        input: |text, typmod, env| {
            catch_unwind_as_error(|| {
                modifier::enforce_typmod(to_geography(parse(text, env)?, env).into_datum()?, typmod)
            })
        },
        recv: |bytes, typmod, env| {
            catch_unwind_as_error(|| {
                modifier::enforce_typmod(to_geography(wkb::read(bytes)?, env).into_datum()?, typmod)
            })
        },
        output,
        send,
    },
    subscript_handler: None,
    to_json: None,
};

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    for code @ ExtensionType { name, .. } in [&GEOMETRY, &GEOGRAPHY] {
        let base = x.base_type(code);
        (base.delimiter, base.storage) = (':', 'm');
        x.define_equality_operators(name);
        x.define_btree_opclass(&format!("btree_{name}_ops"), name, name, COMPARISON_OPERATORS);
        x.define_hash_opclass(&format!("hash_{name}_ops"), name, &format!("{name}_hash"));
    }
    modifier::define_objects(x);
    boxes::define_objects(x);
    x.composite_type("geometry_dump".into(), "path int4[], geom geometry");
    x.function("geography(geometry) geography", scalar!(ctx, |g: Geometry| to_geography(g, ctx.env)))
        .implicit_cast();
    x.function("geometry(geography) geometry", scalar!(|g: &Datum| g.clone())).explicit_cast();
    for name in ["point", "path", "polygon"] {
        x.function(
            &format!("geometry({name}) geometry"),
            scalar!(|value: &Datum| from_postgres_geometric(value)),
        )
        .explicit_cast();
    }
    x.function(
        "point(geometry) point",
        scalar!(|g: Geometry| to_postgres_geometric(&g, Kind::Point, "point")),
    )
    .explicit_cast();
    x.function(
        "path(geometry) path",
        scalar!(|g: Geometry| to_postgres_geometric(&g, Kind::LineString, "path")),
    )
    .explicit_cast();
    x.function(
        "polygon(geometry) polygon",
        scalar!(|g: Geometry| to_postgres_geometric(&g, Kind::Polygon, "polygon")),
    )
    .explicit_cast();
    x.function(
        "_st_sortablehash(geom geometry) int8",
        scalar!(|g: StoredGeometry| g.bounds().map(|bounds| hilbert_sort_key(bounds, g.srid) as i64)),
    );
}

/// Parses a geometry literal, which may be hexadecimal WKB, GeoJSON or WKT.
pub(crate) fn parse(text: &str, env: &dyn Env) -> PgResult<Geometry> {
    let g = match wkt::split_srid(text) {
        Some((srid, hex)) if hex.starts_with('0') => Geometry { srid, ..wkb::read_hex(hex)? },
        _ if text.starts_with('0') => wkb::read_hex(text)?,
        _ if text.starts_with('{') => geojson::read(text, 0, env)?,
        _ => wkt::read(text)?,
    };
    Ok(with_valid_srid(g, env))
}

/// Maps a user-supplied SRID into the valid range, and sends a notice if that changes it.
pub(crate) fn clamp_srid(srid: i32, env: &dyn Env) -> i32 {
    match srid {
        0..=MAX_SRID => srid,
        ..0 => {
            notice(env, format!("SRID {srid} is negative, and becomes 0, the unknown system"));
            0
        }
        _ => {
            let reserved = 999_000 + srid % 999;
            notice(env, format!("SRID {srid} is above {MAX_SRID}, and becomes {reserved}"));
            reserved
        }
    }
}

pub(crate) fn with_valid_srid(g: Geometry, env: &dyn Env) -> Geometry {
    Geometry { srid: clamp_srid(g.srid, env), ..g }
}

/// Converts a geometry to a `geography`. It must have no curves and a longitude/latitude reference system. Out-of-range
/// coordinates are wrapped.
pub(crate) fn to_geography(mut g: Geometry, env: &dyn Env) -> PgResult<Geometry> {
    if let Some(kind) = g.shape.find_unsupported_kind(&[]) {
        return Err(invalid_parameter_error(format!("a {} cannot be a geography", kind.name())));
    }
    g.srid = geographic_srid(g.srid, env)?;
    let mut has_wrapped = false;
    // Values that are only out of range because of rounding are clamped without a notice.
    let mut limited = |value: f64, most: f64, wrap: fn(f64) -> f64| {
        if value.abs() - most > 1e-10 {
            has_wrapped = true;
            wrap(value)
        } else {
            value.clamp(-most, most)
        }
    };
    g.shape.edit_coords(|at| {
        (at.x, at.y) = (limited(at.x, 180.0, wrap_longitude), limited(at.y, 90.0, wrap_latitude))
    });
    if has_wrapped {
        notice(env, "longitudes beyond 180 or latitudes beyond 90 degrees were wrapped around the globe");
    }
    Ok(g)
}

/// Normalizes an angle to the range from -180 to 180 degrees.
pub(crate) fn wrap_longitude(degrees: f64) -> f64 {
    match degrees % 360.0 {
        turn if turn > 180.0 => turn - 360.0,
        turn if turn <= -180.0 && degrees < -180.0 => turn + 360.0,
        turn => turn + 0.0,
    }
}

/// Normalizes an angle to the latitude that is reached by travelling that far along a meridian, possibly across a pole.
pub(crate) fn wrap_latitude(degrees: f64) -> f64 {
    let turn = wrap_longitude(degrees);
    if turn.abs() > 90.0 { 180f64.copysign(turn) - turn } else { turn }
}

fn geographic_srid(srid: i32, env: &dyn Env) -> PgResult<i32> {
    match clamp_srid(srid, env) {
        0 | WGS84_SRID => Ok(WGS84_SRID),
        srid if spatial::is_geographic(env, srid)? => Ok(srid),
        _ => Err(invalid_parameter_error("Only lon/lat coordinate systems are supported in geography.")),
    }
}

fn output(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    catch_unwind_as_error(|| wkb::write_hex(&Geometry::from_datum(value)?, None))
        .map(|hex| out.extend_from_slice(hex.as_bytes()))
}

fn send(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    catch_unwind_as_error(|| {
        Geometry::from_datum(value).map(|g| out.extend(wkb::write(&g, Dialect::Extended, None)))
    })
}

fn from_postgres_geometric(value: &Datum) -> PgResult<Geometry> {
    let Datum::Geometry(native) = value else { return Err(value.type_mismatch_error("geometry")) };
    let mut path = Vec::from_iter(
        native.to_kind_and_coordinates().1.as_chunks().0.iter().map(|&[x, y]| Coord::xy(x, y)),
    );
    let shape = match **native {
        Native::Point(_) => Shape::Point(path.pop()),
        Native::Polygon(_) => {
            if !is_closed(&path) {
                path.extend(path.first().copied());
            }
            Shape::Polygon(vec![path])
        }
        _ => Shape::LineString(path),
    };
    Ok(Geometry { srid: 0, dims: Dims::XY, shape })
}

fn to_postgres_geometric(g: &Geometry, kind: Kind, name: &str) -> PgResult<Datum> {
    if g.kind() != kind {
        return Err(postgis_error(format!("only a {} can be cast to {name}", kind.name())));
    }
    let points = Vec::from_iter(g.shape.paths().take(1).flatten().map(|at| Point { x: at.x, y: at.y }));
    let native = match kind {
        _ if points.is_empty() => return Ok(Datum::Null),
        Kind::Point => Native::Point(points[0]),
        Kind::LineString => Native::Path { closed: false, points },
        _ => Native::Polygon(points),
    };
    Ok(Datum::Geometry(native.into()))
}
