//! Reads and writes geometries as KML 2.2.

use super::number::DEFAULT_DECIMALS;
use super::xml::{Element, Writer, parse_coordinate_tuples};
use super::{check_supported_kinds, geometry_argument};
use crate::calls::{notice, postgis_error};
use crate::edit::collections::homogenize;
use crate::model::{Coord, Dims, Geometry, Kind, Shape, WGS84_SRID};
use crate::{scalar, spatial};
use redoubt_error::{PgError, PgResult};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::{Datum, Env, memory};

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    const OPTIONAL_ARGUMENTS: &str = "maxdecimaldigits int4 = 15, nprefix text = ''";
    for arguments in [
        &format!("geom geometry, {OPTIONAL_ARGUMENTS}"),
        &format!("geog geography, {OPTIONAL_ARGUMENTS}"),
        "text",
    ] {
        x.function(
            &format!("st_askml({arguments}) text"),
            scalar!(ctx, |g: &Datum, decimals: Option<i32>, prefix: Option<&str>| {
                write(
                    geometry_argument(ctx, g)?,
                    decimals.unwrap_or(DEFAULT_DECIMALS),
                    prefix.unwrap_or_default(),
                    ctx.env,
                )
            }),
        );
    }
    x.function("st_geomfromkml(text) geometry", scalar!(ctx, |text: &str| read(text, ctx.env)));
}

fn write(g: Geometry, decimals: i32, prefix: &str, env: &dyn Env) -> PgResult<Option<String>> {
    let g = match g.srid {
        0 => return Err(postgis_error("ST_AsKML: Input geometry has unknown (0) SRID")),
        WGS84_SRID => g,
        _ => spatial::transform(env, g, WGS84_SRID)?,
    };
    if g.is_empty() {
        return Ok(None);
    }
    check_supported_kinds(&g.shape, "KML", &[Kind::Triangle, Kind::Tin])?;
    let mut xml = Writer::new(prefix);
    write_shape(&mut xml, &g.shape, g.dims, decimals).map(|()| Some(xml.out))
}

fn write_shape(xml: &mut Writer, shape: &Shape, dims: Dims, decimals: i32) -> PgResult<()> {
    match shape {
        Shape::Collection(_, members) => xml.write_nested(&["MultiGeometry"], "", |xml| {
            members.iter().try_for_each(|member| write_shape(xml, member, dims, decimals))
        }),
        Shape::Polygon(_) | Shape::Triangle(_) => xml.write_nested(&["Polygon"], "", |xml| {
            shape.paths().enumerate().try_for_each(|(at, ring)| {
                let side = if at == 0 { "outerBoundaryIs" } else { "innerBoundaryIs" };
                xml.write_nested(&[side, "LinearRing", "coordinates"], "", |xml| {
                    xml.write_positions(ring.iter().copied(), dims, ",", decimals)
                })
            })
        }),
        _ => xml.write_nested(&[shape.kind().name(), "coordinates"], "", |xml| {
            xml.write_positions(shape.coords(), dims, ",", decimals)
        }),
    }
}

fn read(text: &str, env: &dyn Env) -> PgResult<Geometry> {
    memory::check_allocation(16 * text.len())?;
    let mut reader = Reader { env, dims: Dims::XYZ };
    let shape = reader
        .read_shape(&Element::read(text, "http://www.opengis.net/kml/").ok_or_else(invalid_kml_error)?)?;
    Ok(Geometry { srid: WGS84_SRID, dims: reader.dims, shape: homogenize(shape) })
}

struct Reader<'a> {
    env: &'a dyn Env,
    dims: Dims,
}

impl Reader<'_> {
    fn read_shape(&mut self, element: &Element) -> PgResult<Shape> {
        Ok(match &*element.name {
            "Point" => match self.read_path(element, 1)?[..] {
                [at] => Shape::Point(Some(at)),
                _ => return Err(invalid_kml_error()),
            },
            "LineString" => Shape::LineString(self.read_path(element, 2)?),
            "Polygon" => {
                let [shells, holes] = ["outerBoundaryIs", "innerBoundaryIs"].map(|side| {
                    Vec::from_iter(
                        element
                            .children_named(&[side])
                            .into_iter()
                            .flat_map(|side| side.children_named(&["LinearRing"])),
                    )
                });
                if shells.len() != 1 {
                    return Err(invalid_kml_error());
                }
                Shape::Polygon(
                    shells.iter().chain(&holes).map(|ring| self.read_ring(ring)).collect::<PgResult<_>>()?,
                )
            }
            "MultiGeometry" => {
                let members = element.children_named(&["Point", "LineString", "Polygon", "MultiGeometry"]);
                let members = members
                    .iter()
                    .filter(|member| !member.children.is_empty())
                    .map(|member| self.read_shape(member));
                Shape::Collection(Kind::GeometryCollection, members.collect::<PgResult<_>>()?)
            }
            _ => return Err(invalid_kml_error()),
        })
    }

    fn read_ring(&mut self, element: &Element) -> PgResult<Vec<Coord>> {
        let mut ring = self.read_path(element, 4)?;
        if ring.first() != ring.last() {
            notice(self.env, "forced closure on an un-closed KML polygon");
            ring.push(ring[0]);
        }
        Ok(ring)
    }

    fn read_path(&mut self, element: &Element, least: usize) -> PgResult<Vec<Coord>> {
        let path = element
            .children_named(&["coordinates"])
            .first()
            .and_then(|list| parse_coordinate_tuples(&list.text))
            .filter(|path| path.len() >= least)
            .ok_or_else(invalid_kml_error)?;
        if path.iter().any(|(_, dims)| *dims != path[0].1) {
            return Err(postgis_error("invalid KML representation: mixed coordinates dimension"));
        }
        self.dims.has_z &= path[0].1.has_z;
        Ok(path.into_iter().map(|(at, _)| at).collect())
    }
}

fn invalid_kml_error() -> PgError {
    postgis_error("invalid KML representation")
}
