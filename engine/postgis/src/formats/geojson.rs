//! GeoJSON (RFC 7946), plus the `crs` member from the earlier specification.

use super::number::{DEFAULT_DECIMALS, push_numbers, write_separated};
use super::{check_supported_kinds, crs_name, geometry_argument};
use crate::calls::{catch_unwind_as_error, count_steps_and_check_interrupts, postgis_error};
use crate::model::{Coord, Dims, Geometry, Kind, Shape, WGS84_SRID, checked_member_depth};
use crate::{scalar, spatial};
use redoubt_error::{PgError, PgResult};
use redoubt_extensions::calls::{call_built_in, invalid_parameter_error};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::FromDatum;
use redoubt_functions::{CallContext, Datum, Env, RecordValue, io, memory, types};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Value};
use std::collections::BTreeMap;

const BBOX_OPTION: i32 = 1;
const SHORT_CRS_OPTION: i32 = 2;
const LONG_CRS_OPTION: i32 = 4;
const CRS_UNLESS_WGS84_OPTION: i32 = 8;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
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
        scalar!(ctx, |row: &RecordValue, column: &str, decimals: i32, is_pretty: bool| { row_to_feature(ctx.env, row, column, decimals, if is_pretty { ",\n " } else { ", " }) })).stable();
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
                read(&io::output_string(json, ctx.arg_type(0)?, ctx.env)?, WGS84_SRID, ctx.env)
            }),
        );
    }
}

pub(crate) fn to_json(value: &Datum, env: &dyn Env) -> PgResult<String> {
    let g = Geometry::from_datum(value)?;
    let is_known = g.srid != 0 && spatial::authority_and_code(env, g.srid)?.is_some();
    catch_unwind_as_error(|| write(&g, DEFAULT_DECIMALS, if is_known { SHORT_CRS_OPTION } else { 0 }, env))
}

pub(crate) fn read(text: &str, default_srid: i32, env: &dyn Env) -> PgResult<Geometry> {
    memory::check_allocation(8 * text.len())?;
    let (object, mut reader) = (RawJsonObject::read(validate_json(text)?)?, Reader { dims: Dims::XY });
    let shape = reader.read_object(&object, 0)?;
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
    check_supported_kinds(&g.shape, "GeoJSON", &[Kind::Triangle, Kind::Tin])?;
    let (mut members, dims) = (String::new(), Dims { has_m: false, ..g.dims });
    if (options & (SHORT_CRS_OPTION | LONG_CRS_OPTION) != 0
        || options & CRS_UNLESS_WGS84_OPTION != 0 && g.srid != WGS84_SRID)
        && let Some(name) = crs_name(env, g.srid, options & LONG_CRS_OPTION != 0)?
    {
        members = format!(r#""crs":{{"type":"name","properties":{{"name":{}}}}},"#, Value::from(name));
    }
    if options & BBOX_OPTION != 0 {
        let (bounds, decimals) = (g.shape.bounds().unwrap_or_default(), decimals.clamp(0, 1000) as usize);
        members.push_str("\"bbox\":");
        write_array(
            &mut members,
            bounds.min.ordinates(dims).chain(bounds.max.ordinates(dims)),
            |out, value| *out += &format!("{value:.decimals$}"),
        );
        members.push(',');
    }
    let mut out = String::new();
    Writer { dims, decimals }.write_object(&mut out, &g.shape, &members);
    Ok(out)
}

fn row_to_feature(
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
                Some(g) => write(&g, decimals, CRS_UNLESS_WGS84_OPTION, env)?,
                None => r#"{"type": null}"#.into(),
            });
            continue;
        }
        let ctx = CallContext::new(env).with_types(std::slice::from_ref(&attribute.type_oid), types::JSON);
        let json = if value.is_null() {
            "null".into()
        } else {
            io::output_string(
                &call_built_in(&ctx, "to_json", std::slice::from_ref(value))?,
                types::JSON,
                env,
            )?
        };
        properties.push(format!("{}: {json}", Value::from(&*attribute.name)));
    }
    let (geometry, properties) = (
        geometry
            .ok_or_else(|| invalid_parameter_error("the row has no such column of geometry or geography"))?,
        properties.join(separator),
    );
    Ok(format!(r#"{{"type": "Feature", "geometry": {geometry}, "properties": {{{properties}}}}}"#))
}

struct Writer {
    dims: Dims,
    decimals: i32,
}

impl Writer {
    fn write_object(&self, out: &mut String, shape: &Shape, more_members: &str) {
        let kind = match shape.kind() {
            Kind::Triangle => Kind::Polygon,
            Kind::Tin => Kind::GeometryCollection,
            kind => kind,
        };
        out.extend([r#"{"type":""#, kind.name(), "\",", more_members]);
        if let Shape::Collection(Kind::GeometryCollection | Kind::Tin, members) = shape {
            out.push_str("\"geometries\":");
            write_array(
                out,
                members.iter().take(if shape.is_empty() { 0 } else { members.len() }),
                |out, member| self.write_object(out, member, ""),
            );
        } else {
            out.push_str("\"coordinates\":");
            self.write_coordinates(out, shape);
        }
        out.push('}');
    }

    fn write_coordinates(&self, out: &mut String, shape: &Shape) {
        let position = |out: &mut String, at: &Coord| {
            out.push('[');
            push_numbers(out, at.ordinates(self.dims), ",", self.decimals);
            out.push(']');
        };
        match shape {
            _ if shape.is_empty() => out.push_str("[]"),
            Shape::Point(Some(at)) => position(out, at),
            Shape::LineString(path) => write_array(out, path, position),
            Shape::Collection(_, members) => {
                write_array(out, members, |out, member| self.write_coordinates(out, member))
            }
            _ => write_array(out, shape.paths(), |out, ring| write_array(out, ring, position)),
        }
    }
}

fn write_array<T>(out: &mut String, items: impl IntoIterator<Item = T>, write: impl FnMut(&mut String, T)) {
    out.push('[');
    write_separated(out, items, ",", write);
    out.push(']');
}

/// A JSON object whose member values are left as raw text, because `serde_json` does not round every number correctly.
struct RawJsonObject<'a>(BTreeMap<String, &'a RawValue>);

/// Validates JSON text in one pass, without building a tree. Afterwards [`split_json_items`] can split the text.
fn validate_json(text: &str) -> PgResult<&RawValue> {
    serde_json::from_str(text).map_err(|fault| {
        if fault.is_eof() {
            return postgis_error(format!("unexpected end of data (at offset {})", text.len()));
        }
        let before: usize =
            text.split_inclusive('\n').take(fault.line().saturating_sub(1)).map(str::len).sum();
        postgis_error(format!(
            "unexpected character (at offset {})",
            before + fault.column().saturating_sub(1)
        ))
    })
}

/// Iterates over the elements of an array, or over the alternating names and values of an object. Returns `None` if
/// `json` does not start with `bracket`.
fn split_json_items(json: &RawValue, bracket: char) -> Option<impl Iterator<Item = &RawValue>> {
    let mut rest = json.get().strip_prefix(bracket)?;
    Some(std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        if rest.starts_with([']', '}']) {
            return None;
        }
        let mut values =
            Deserializer::from_str(rest.strip_prefix([',', ':']).unwrap_or(rest)).into_iter::<&RawValue>();
        let item = values.next()?.ok()?;
        count_steps_and_check_interrupts(values.byte_offset());
        rest = &rest[usize::from(rest.starts_with([',', ':'])) + values.byte_offset()..];
        Some(item)
    }))
}

impl<'a> RawJsonObject<'a> {
    fn read(json: &'a RawValue) -> PgResult<Self> {
        let (mut items, mut members) =
            (split_json_items(json, '{').ok_or_else(invalid_geojson_error)?, BTreeMap::new());
        while let Some((name, value)) = items.next().zip(items.next()) {
            members.insert(serde_json::from_str(name.get()).map_err(|_| invalid_geojson_error())?, value);
        }
        Ok(RawJsonObject(members))
    }

    fn crs_name(&self) -> Option<String> {
        let properties = RawJsonObject::read(self.get("crs")?).ok()?.get("properties")?;
        serde_json::from_str(RawJsonObject::read(properties).ok()?.get("name")?.get()).ok()
    }

    fn get(&self, name: &str) -> Option<&'a RawValue> {
        self.0.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
    }

    fn require(&self, name: &str) -> PgResult<&'a RawValue> {
        self.get(name).ok_or_else(|| postgis_error(format!("Unable to find '{name}' in GeoJSON string")))
    }
}

struct Reader {
    dims: Dims,
}

impl Reader {
    fn read_object(&mut self, object: &RawJsonObject<'_>, depth: usize) -> PgResult<Shape> {
        redoubt_functions::interrupts::check()?;
        let written = object
            .get("type")
            .ok_or_else(|| {
                if object.0.is_empty() {
                    invalid_geojson_error()
                } else {
                    postgis_error("a GeoJSON object lacks its \"type\"")
                }
            })?
            .get()
            .trim_matches('"');
        match Kind::ALL[..7].iter().find(|(_, name)| name.eq_ignore_ascii_case(written)) {
            Some((Kind::GeometryCollection, _)) => {
                let members = array_elements(object.require("geometries")?)?.map(|member| {
                    self.read_object(&RawJsonObject::read(member)?, checked_member_depth(depth)?)
                });
                Ok(Shape::Collection(Kind::GeometryCollection, members.collect::<PgResult<_>>()?))
            }
            Some((kind, _)) => self.read_coordinates(*kind, object.require("coordinates")?),
            None => Err(postgis_error("the \"type\" of a GeoJSON object is not a geometry")),
        }
    }

    fn read_coordinates(&mut self, kind: Kind, json: &RawValue) -> PgResult<Shape> {
        Ok(match (kind, kind.default_member_kind()) {
            (_, Some(member)) => {
                let mut members = array_elements(json)?
                    .map(|json| self.read_coordinates(member, json))
                    .collect::<PgResult<Vec<_>>>()?;
                members.retain(|member| kind == Kind::MultiLineString || !member.is_empty());
                Shape::Collection(kind, members)
            }
            (Kind::Point, _) => Shape::Point(self.read_position(json)?),
            (Kind::LineString, _) => Shape::LineString(self.read_path(json)?),
            _ => {
                let mut rings = Vec::new();
                for ring in array_elements(json)? {
                    if !ring.get().starts_with('[') {
                        return Err(postgis_error("The 'coordinates' in GeoJSON ring are not an array"));
                    }
                    rings.extend(Some(self.read_path(ring)?).filter(|ring| !ring.is_empty()));
                    if rings.is_empty() {
                        break;
                    }
                }
                Shape::Polygon(rings)
            }
        })
    }

    fn read_path(&mut self, json: &RawValue) -> PgResult<Vec<Coord>> {
        array_elements(json)?.filter_map(|json| self.read_position(json).transpose()).collect()
    }

    fn read_position(&mut self, json: &RawValue) -> PgResult<Option<Coord>> {
        let number = |json: &RawValue| match json.get() {
            "null" => Ok(0.0),
            text => text.trim_matches('"').parse().map_err(|_| invalid_geojson_error()),
        };
        let mut ordinates = array_elements(json)?.fuse();
        match [(); 3].map(|()| ordinates.next()) {
            [None, ..] => Ok(None),
            [_, None, _] => Err(postgis_error("a GeoJSON position needs two numbers or more")),
            [Some(x), Some(y), None] => Ok(Some(Coord::xy(number(x)?, number(y)?))),
            [Some(x), Some(y), Some(z)] => {
                self.dims.has_z = true;
                Ok(Some(Coord { x: number(x)?, y: number(y)?, z: number(z)?, m: 0.0 }))
            }
        }
    }
}

fn array_elements(json: &RawValue) -> PgResult<impl Iterator<Item = &RawValue>> {
    split_json_items(json, '[')
        .ok_or_else(|| postgis_error("The 'coordinates' in GeoJSON are not sufficiently nested"))
}

fn invalid_geojson_error() -> PgError {
    postgis_error("invalid GeoJSON representation")
}
