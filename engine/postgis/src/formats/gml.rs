//! Writes geometries as GML 2.1.2 and 3.1.1.

mod read;

use super::number::DEFAULT_DECIMALS;
use super::xml::Writer;
use super::{check_supported_kinds, crs_name, geometry_argument};
use crate::calls::{argument, catch_unwind_as_error, postgis_error};
use crate::model::{Coord, Dims, Kind, Shape};
use crate::scalar;
use quick_xml::escape::escape;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::IntoDatum;
use redoubt_functions::{CallContext, Datum};

const LONG_CRS_OPTION: i32 = 1;
const NO_DIMENSION_OPTION: i32 = 2;
const LINE_STRING_OPTION: i32 = 4;
const LATITUDE_FIRST_OPTION: i32 = 16;
const BOX_ONLY_OPTION: i32 = 32;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    const OPTIONAL_ARGUMENTS: &str = "maxdecimaldigits int4 = 15, options int4 = 0";
    for arguments in [
        &format!("geom geometry, {OPTIONAL_ARGUMENTS}"),
        &format!("version int4, geom geometry, {OPTIONAL_ARGUMENTS}, nprefix text = NULL, id text = NULL"),
        "text",
    ] {
        x.function(&format!("st_asgml({arguments}) text"), |ctx, args| {
            catch_unwind_as_error(|| st_as_gml(ctx, args, 0).into_datum())
        })
        .mark_called_on_null_input();
    }
    for version in ["", "version int4, "] {
        x.function(
            &format!("st_asgml({version}geog geography, {OPTIONAL_ARGUMENTS}, nprefix text = 'gml', id text = '') text"),
            |ctx, args| catch_unwind_as_error(|| st_as_gml(ctx, args, LINE_STRING_OPTION | LATITUDE_FIRST_OPTION | BOX_ONLY_OPTION).into_datum()),
        );
    }
    for name in ["st_geomfromgml", "st_gmltosql"] {
        for srid in ["", ", int4"] {
            x.function(
                &format!("{name}(text{srid}) geometry"),
                scalar!(ctx, |text: &str, srid: Option<i32>| read::read(text, srid.unwrap_or(0), ctx.env)),
            );
        }
    }
}

/// Implements `ST_AsGML`. `refused` is the mask of options to reject, which is used for `geography`. For that type, the
/// option for long CRS names also implies latitude-first order.
fn st_as_gml(ctx: &CallContext<'_>, args: &[Datum], refused: i32) -> PgResult<Option<String>> {
    let (is_gml3, args) = match args {
        [Datum::Int4(version @ (2 | 3)), rest @ ..] => (*version == 3, rest),
        [Datum::Int4(_), ..] => return Err(postgis_error("Only GML 2 and GML 3 are supported")),
        _ => (false, args),
    };
    let Some(value) = argument::<Option<&Datum>>(args, 0)? else { return Ok(None) };
    let (mut g, mut option_flags) =
        (geometry_argument(ctx, value)?, argument::<Option<i32>>(args, 2)?.unwrap_or(0));
    if option_flags & refused != 0 {
        return Err(postgis_error(format!(
            "Options {option_flags} passed to ST_AsGML(geography) but are only applicable to ST_AsGML(geometry)"
        )));
    }
    if refused != 0 && option_flags & LONG_CRS_OPTION != 0 {
        option_flags |= LATITUDE_FIRST_OPTION;
    }
    if is_gml3 && option_flags & LATITUDE_FIRST_OPTION != 0 {
        g.shape.edit_coords(|at| (at.x, at.y) = (at.y, at.x));
    }
    let prefix = argument::<Option<&str>>(args, 3)?.unwrap_or("gml");
    let id = argument::<Option<&str>>(args, 4)?.filter(|id| is_gml3 && !id.is_empty());
    let style = GmlStyle {
        is_gml3,
        option_flags,
        dims: g.dims,
        decimals: argument::<Option<i32>>(args, 1)?.unwrap_or(DEFAULT_DECIMALS),
        id_attribute: id
            .map(|id| format!(" {prefix}{}id=\"{}\"", if prefix.is_empty() { "" } else { ":" }, escape(id)))
            .unwrap_or_default(),
    };
    let system = crs_name(ctx.env, g.srid, option_flags & LONG_CRS_OPTION != 0)?
        .map(|name| format!(" srsName=\"{}\"", escape(name)))
        .unwrap_or_default();
    let mut xml = Writer::new(prefix);
    if option_flags & BOX_ONLY_OPTION != 0 {
        style.write_envelope(&mut xml, &g.shape, &system)?;
    } else if g.is_empty() {
        return Ok(None);
    } else {
        if !is_gml3 {
            check_supported_kinds(&g.shape, "GML 2", &[])?;
        }
        style.write_shape(&mut xml, &g.shape, None, &system)?;
    }
    Ok(Some(xml.out))
}

struct GmlStyle {
    is_gml3: bool,
    option_flags: i32,
    dims: Dims,
    decimals: i32,
    /// The `id` attribute, or an empty string.
    id_attribute: String,
}

impl GmlStyle {
    /// Returns the names of the elements that enclose a shape, and the name of the element that encloses each of its
    /// members.
    fn element_names(
        &self,
        kind: Kind,
        parent: Option<Kind>,
    ) -> (&'static [&'static str], Option<&'static str>) {
        match kind {
            Kind::Point => (&["Point"], None),
            Kind::LineString if !self.is_gml3 || self.option_flags & LINE_STRING_OPTION != 0 => {
                (&["LineString"], None)
            }
            Kind::LineString | Kind::CircularString | Kind::CompoundCurve => (&["Curve", "segments"], None),
            Kind::Polygon if parent == Some(Kind::PolyhedralSurface) => (&["PolygonPatch"], None),
            Kind::Polygon | Kind::CurvePolygon => (&["Polygon"], None),
            Kind::Triangle => (&["Triangle"], None),
            Kind::MultiPoint => (&["MultiPoint"], Some("pointMember")),
            Kind::MultiLineString if !self.is_gml3 => (&["MultiLineString"], Some("lineStringMember")),
            Kind::MultiLineString | Kind::MultiCurve => (&["MultiCurve"], Some("curveMember")),
            Kind::MultiPolygon if !self.is_gml3 => (&["MultiPolygon"], Some("polygonMember")),
            Kind::MultiPolygon => (&["MultiSurface"], Some("surfaceMember")),
            Kind::MultiSurface => (&["MultiSurface"], None),
            Kind::GeometryCollection => (&["MultiGeometry"], Some("geometryMember")),
            Kind::PolyhedralSurface => (&["PolyhedralSurface", "polygonPatches"], None),
            Kind::Tin => (&["Tin", "trianglePatches"], None),
        }
    }

    fn write_shape(
        &self,
        xml: &mut Writer,
        shape: &Shape,
        parent: Option<Kind>,
        system: &str,
    ) -> PgResult<()> {
        let ((names, around), attributes) =
            (self.element_names(shape.kind(), parent), [system, &self.id_attribute].concat());
        if *shape == Shape::empty(shape.kind()) {
            xml.write_empty_element(names[0], &attributes);
            return Ok(());
        }
        let sides =
            if self.is_gml3 { ["exterior", "interior"] } else { ["outerBoundaryIs", "innerBoundaryIs"] };
        let ring = |xml: &mut Writer, at: usize, path: &[Coord]| {
            xml.write_nested(&[sides[at.min(1)], "LinearRing"], "", |xml| {
                self.write_path(xml, "posList", path)
            })
        };
        xml.write_nested(names, &attributes, |xml| match shape {
            _ if names[0] == "Curve" => shape.leaves().zip(shape.paths()).try_for_each(|(section, path)| {
                let name = if section.has_arc() { "ArcString" } else { "LineStringSegment" };
                xml.write_nested(&[name], "", |xml| self.write_path(xml, "posList", path))
            }),
            Shape::Point(point) => self.write_path(xml, "pos", point.as_slice()),
            Shape::LineString(path) => self.write_path(xml, "posList", path),
            Shape::Collection(Kind::CurvePolygon, rings) => {
                rings.iter().enumerate().try_for_each(|(at, curve)| match curve {
                    Shape::LineString(path) => ring(xml, at, path),
                    _ => xml.write_nested(&[sides[at.min(1)], "Ring", "curveMember"], "", |xml| {
                        self.write_shape(xml, curve, None, system)
                    }),
                })
            }
            Shape::Collection(kind, members) => members.iter().try_for_each(|member| {
                let system = if matches!(kind, Kind::MultiCurve | Kind::MultiSurface) { system } else { "" };
                xml.write_nested(around.as_slice(), "", |xml| {
                    self.write_shape(xml, member, Some(*kind), system)
                })
            }),
            _ => shape.paths().enumerate().try_for_each(|(at, path)| ring(xml, at, path)),
        })
    }

    fn write_envelope(&self, xml: &mut Writer, shape: &Shape, system: &str) -> PgResult<()> {
        let name = if self.is_gml3 { "Envelope" } else { "Box" };
        let Some(bounds) = shape.bounds() else {
            xml.write_empty_element(name, system);
            return Ok(());
        };
        xml.write_nested(&[name], &[system, self.dimension_attribute()].concat(), |xml| {
            if !self.is_gml3 {
                return self.write_path(xml, "", &[bounds.min, bounds.max]);
            }
            xml.write_nested(&["lowerCorner"], "", |xml| {
                xml.write_positions([bounds.min], self.dims, " ", self.decimals)
            })?;
            xml.write_nested(&["upperCorner"], "", |xml| {
                xml.write_positions([bounds.max], self.dims, " ", self.decimals)
            })
        })
    }

    fn write_path(&self, xml: &mut Writer, name_in_3: &str, path: &[Coord]) -> PgResult<()> {
        let (name, separator) = if self.is_gml3 { (name_in_3, " ") } else { ("coordinates", ",") };
        xml.write_nested(&[name], self.dimension_attribute(), |xml| {
            xml.write_positions(path.iter().copied(), self.dims, separator, self.decimals)
        })
    }

    fn dimension_attribute(&self) -> &'static str {
        match (self.is_gml3 && self.option_flags & NO_DIMENSION_OPTION == 0, self.dims.has_z) {
            (false, _) => "",
            (true, false) => " srsDimension=\"2\"",
            (true, true) => " srsDimension=\"3\"",
        }
    }
}
