//! GeoJSON (RFC 7946), plus the `crs` member from the earlier specification.

use super::number::{DECIMALS, push_all, write_separated};
use super::{check_kinds, crs_name, geometry_argument};
use crate::calls::{count_steps, error, guard};
use crate::model::{Coord, Dims, Geometry, Kind, Shape, WGS84, member_depth};
use crate::{scalar, spatial};
use redoubt_error::{PgError, PgResult};
use redoubt_extensions::calls::{call, invalid_parameter};
use redoubt_extensions::definition::Definition;
use redoubt_functions::extension::FromDatum;
use redoubt_functions::{CallContext, Datum, Env, RecordValue, io, memory, types};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Value};
use std::collections::BTreeMap;

const BOX: i32 = 1;
const SHORT_CRS: i32 = 2;
const LONG_CRS: i32 = 4;
const CRS_UNLESS_WGS84: i32 = 8;

pub(super) fn define(x: &mut Definition) {
    for arguments in [
        "geom geometry, maxdecimaldigits int4 = 9, options int4 = 8",
        "geog geography, maxdecimaldigits int4 = 9, options int4 = 0",
        "text",
    ] {
        x.function(
            &format!("st_asgeojson({arguments}) text"),
            scalar!(ctx, |g: &Datum, decimals: Option<i32>, options: Option<i32>| {
                write(&geometry_argument(ctx, g)?, decimals.unwrap_or(9), options.unwrap_or(0), ctx.env)
            }),
        );
    }
    x.function("st_asgeojson(r record, geom_column text = '', maxdecimaldigits int4 = 9, pretty_bool bool = false) text",
        scalar!(ctx, |row: &RecordValue, column: &str, decimals: i32, is_pretty: bool| { feature(ctx.env, row, column, decimals, if is_pretty { ",\n " } else { ", " }) })).stable();
    for name in ["json", "jsonb"] {
        x.function(
            &format!("{name}(geometry) {name}"),
            scalar!(ctx, |g: &Datum| io::input(ctx.result_type, -1, &to_json(g, ctx.env)?, ctx.env)),
        )
        .explicit_cast();
    }
    for name in ["text", "json", "jsonb"] {
        x.function(
            &format!("st_geomfromgeojson({name}) geometry"),
            scalar!(ctx, |json: &Datum| {
                read(&io::output_string(json, ctx.arg_type(0)?, ctx.env)?, WGS84, ctx.env)
            }),
        );
    }
}

pub(crate) fn to_json(value: &Datum, env: &dyn Env) -> PgResult<String> {
    let g = Geometry::from_datum(value)?;
    let is_known = g.srid != 0 && spatial::authority(env, g.srid)?.is_some();
    guard(|| write(&g, DECIMALS, if is_known { SHORT_CRS } else { 0 }, env))
}

pub(crate) fn read(text: &str, default_srid: i32, env: &dyn Env) -> PgResult<Geometry> {
    memory::check_allocation(8 * text.len())?;
    let (object, mut reader) = (Object::read(validate_json(text)?)?, Reader { dims: Dims::XY });
    let shape = reader.object(&object, 0)?;
    let srid = match object.crs_name() {
        Some(name) => {
            let mut parts = name.trim_start_matches("urn:ogc:def:crs:").split(':');
            match (parts.next(), parts.next_back().and_then(|code| code.parse().ok())) {
                (Some(authority), Some(code)) => {
                    spatial::srid_for_authority_code(env, &authority.to_ascii_uppercase(), code)?.unwrap_or(0)
                }
                _ => 0,
            }
        }
        None => default_srid,
    };
    Ok(Geometry { srid, dims: reader.dims, shape })
}

fn write(g: &Geometry, decimals: i32, options: i32, env: &dyn Env) -> PgResult<String> {
    check_kinds(&g.shape, "GeoJSON", &[Kind::Triangle, Kind::Tin])?;
    let (mut members, dims) = (String::new(), Dims { m: false, ..g.dims });
    if (options & (SHORT_CRS | LONG_CRS) != 0 || options & CRS_UNLESS_WGS84 != 0 && g.srid != WGS84)
        && let Some(name) = crs_name(env, g.srid, options & LONG_CRS != 0)?
    {
        members = format!(r#""crs":{{"type":"name","properties":{{"name":{}}}}},"#, Value::from(name));
    }
    if options & BOX != 0 {
        let (bounds, decimals) = (g.shape.bounds().unwrap_or_default(), decimals.clamp(0, 1000) as usize);
        members.push_str("\"bbox\":");
        list(&mut members, bounds.min.ordinates(dims).chain(bounds.max.ordinates(dims)), |out, value| {
            *out += &format!("{value:.decimals$}")
        });
        members.push(',');
    }
    let mut out = String::new();
    Writer { dims, decimals }.object(&mut out, &g.shape, &members);
    Ok(out)
}

fn feature(
    env: &dyn Env,
    row: &RecordValue,
    column: &str,
    decimals: i32,
    separator: &str,
) -> PgResult<String> {
    let (mut geometry, mut properties) = (None, Vec::new());
    for (attribute, value) in
        row.desc.attrs.iter().zip(row.fields.iter()).filter(|(attribute, _)| !attribute.dropped)
    {
        if geometry.is_none()
            && (column.is_empty() || *attribute.name == *column)
            && env
                .type_info(attribute.type_oid)?
                .is_some_and(|info| matches!(&*info.name, "geometry" | "geography"))
        {
            geometry = Some(match Option::<Geometry>::from_datum(value)? {
                Some(g) => write(&g, decimals, CRS_UNLESS_WGS84, env)?,
                None => r#"{"type": null}"#.into(),
            });
            continue;
        }
        let ctx = CallContext::new(env).with_types(std::slice::from_ref(&attribute.type_oid), types::JSON);
        let json = if value.is_null() {
            "null".into()
        } else {
            io::output_string(&call(&ctx, "to_json", std::slice::from_ref(value))?, types::JSON, env)?
        };
        properties.push(format!("{}: {json}", Value::from(&*attribute.name)));
    }
    let (geometry, properties) = (
        geometry.ok_or_else(|| invalid_parameter("the row has no such column of geometry or geography"))?,
        properties.join(separator),
    );
    Ok(format!(r#"{{"type": "Feature", "geometry": {geometry}, "properties": {{{properties}}}}}"#))
}

struct Writer {
    dims: Dims,
    decimals: i32,
}

impl Writer {
    fn object(&self, out: &mut String, shape: &Shape, more_members: &str) {
        let kind = match shape.kind() {
            Kind::Triangle => Kind::Polygon,
            Kind::Tin => Kind::GeometryCollection,
            kind => kind,
        };
        out.extend([r#"{"type":""#, kind.name(), "\",", more_members]);
        if let Shape::Collection(Kind::GeometryCollection | Kind::Tin, members) = shape {
            out.push_str("\"geometries\":");
            list(
                out,
                members.iter().take(if shape.is_empty() { 0 } else { members.len() }),
                |out, member| self.object(out, member, ""),
            );
        } else {
            out.push_str("\"coordinates\":");
            self.coordinates(out, shape);
        }
        out.push('}');
    }

    fn coordinates(&self, out: &mut String, shape: &Shape) {
        let position = |out: &mut String, at: &Coord| {
            out.push('[');
            push_all(out, at.ordinates(self.dims), ",", self.decimals);
            out.push(']');
        };
        match shape {
            _ if shape.is_empty() => out.push_str("[]"),
            Shape::Point(Some(at)) => position(out, at),
            Shape::LineString(path) => list(out, path, position),
            Shape::Collection(_, members) => list(out, members, |out, member| self.coordinates(out, member)),
            _ => list(out, shape.paths(), |out, ring| list(out, ring, position)),
        }
    }
}

fn list<T>(out: &mut String, items: impl IntoIterator<Item = T>, write: impl FnMut(&mut String, T)) {
    out.push('[');
    write_separated(out, items, ",", write);
    out.push(']');
}

/// A JSON object whose member values are left as raw text, because `serde_json` does not round every number correctly.
struct Object<'a>(BTreeMap<String, &'a RawValue>);

/// Validates JSON text in one pass, without building a tree. Afterwards [`split_json_items`] can split the text.
fn validate_json(text: &str) -> PgResult<&RawValue> {
    serde_json::from_str(text).map_err(|fault| {
        if fault.is_eof() {
            return error(format!("unexpected end of data (at offset {})", text.len()));
        }
        let before: usize =
            text.split_inclusive('\n').take(fault.line().saturating_sub(1)).map(str::len).sum();
        error(format!("unexpected character (at offset {})", before + fault.column().saturating_sub(1)))
    })
}

/// Iterates over the elements of an array, or over the alternating names and values of an object. Returns `None` if
/// `json` does not start with `bracket`.
fn items(json: &RawValue, bracket: char) -> Option<impl Iterator<Item = &RawValue>> {
    let mut rest = json.get().strip_prefix(bracket)?;
    Some(std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        if rest.starts_with([']', '}']) {
            return None;
        }
        let mut values =
            Deserializer::from_str(rest.strip_prefix([',', ':']).unwrap_or(rest)).into_iter::<&RawValue>();
        let item = values.next()?.ok()?;
        count_steps(values.byte_offset());
        rest = &rest[usize::from(rest.starts_with([',', ':'])) + values.byte_offset()..];
        Some(item)
    }))
}

impl<'a> Object<'a> {
    fn read(json: &'a RawValue) -> PgResult<Self> {
        let (mut items, mut members) = (items(json, '{').ok_or_else(invalid_geojson_error)?, BTreeMap::new());
        while let Some((name, value)) = items.next().zip(items.next()) {
            members.insert(serde_json::from_str(name.get()).map_err(|_| invalid_geojson_error())?, value);
        }
        Ok(Object(members))
    }

    fn crs_name(&self) -> Option<String> {
        let properties = Object::read(self.get("crs")?).ok()?.get("properties")?;
        serde_json::from_str(Object::read(properties).ok()?.get("name")?.get()).ok()
    }

    fn get(&self, name: &str) -> Option<&'a RawValue> {
        self.0.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
    }

    fn require(&self, name: &str) -> PgResult<&'a RawValue> {
        self.get(name).ok_or_else(|| error(format!("Unable to find '{name}' in GeoJSON string")))
    }
}

struct Reader {
    dims: Dims,
}

impl Reader {
    fn object(&mut self, object: &Object<'_>, depth: usize) -> PgResult<Shape> {
        redoubt_functions::interrupts::check()?;
        let written = object
            .get("type")
            .ok_or_else(|| {
                if object.0.is_empty() {
                    invalid_geojson_error()
                } else {
                    error("a GeoJSON object lacks its \"type\"")
                }
            })?
            .get()
            .trim_matches('"');
        match Kind::ALL[..7].iter().find(|(_, name)| name.eq_ignore_ascii_case(written)) {
            Some((Kind::GeometryCollection, _)) => {
                let members = elements(object.require("geometries")?)?
                    .map(|member| self.object(&Object::read(member)?, member_depth(depth)?));
                Ok(Shape::Collection(Kind::GeometryCollection, members.collect::<PgResult<_>>()?))
            }
            Some((kind, _)) => self.coordinates(*kind, object.require("coordinates")?),
            None => Err(error("the \"type\" of a GeoJSON object is not a geometry")),
        }
    }

    fn coordinates(&mut self, kind: Kind, json: &RawValue) -> PgResult<Shape> {
        Ok(match (kind, kind.default_member()) {
            (_, Some(member)) => {
                let mut members = elements(json)?
                    .map(|json| self.coordinates(member, json))
                    .collect::<PgResult<Vec<_>>>()?;
                members.retain(|member| kind == Kind::MultiLineString || !member.is_empty());
                Shape::Collection(kind, members)
            }
            (Kind::Point, _) => Shape::Point(self.position(json)?),
            (Kind::LineString, _) => Shape::LineString(self.path(json)?),
            _ => {
                let mut rings = Vec::new();
                for ring in elements(json)? {
                    if !ring.get().starts_with('[') {
                        return Err(error("The 'coordinates' in GeoJSON ring are not an array"));
                    }
                    rings.extend(Some(self.path(ring)?).filter(|ring| !ring.is_empty()));
                    if rings.is_empty() {
                        break;
                    }
                }
                Shape::Polygon(rings)
            }
        })
    }

    fn path(&mut self, json: &RawValue) -> PgResult<Vec<Coord>> {
        elements(json)?.filter_map(|json| self.position(json).transpose()).collect()
    }

    fn position(&mut self, json: &RawValue) -> PgResult<Option<Coord>> {
        let number = |json: &RawValue| match json.get() {
            "null" => Ok(0.0),
            text => text.trim_matches('"').parse().map_err(|_| invalid_geojson_error()),
        };
        let mut ordinates = elements(json)?.fuse();
        match [(); 3].map(|()| ordinates.next()) {
            [None, ..] => Ok(None),
            [_, None, _] => Err(error("a GeoJSON position needs two numbers or more")),
            [Some(x), Some(y), None] => Ok(Some(Coord::xy(number(x)?, number(y)?))),
            [Some(x), Some(y), Some(z)] => {
                self.dims.z = true;
                Ok(Some(Coord { x: number(x)?, y: number(y)?, z: number(z)?, m: 0.0 }))
            }
        }
    }
}

fn elements(json: &RawValue) -> PgResult<impl Iterator<Item = &RawValue>> {
    items(json, '[').ok_or_else(|| error("The 'coordinates' in GeoJSON are not sufficiently nested"))
}

fn invalid_geojson_error() -> PgError {
    error("invalid GeoJSON representation")
}
