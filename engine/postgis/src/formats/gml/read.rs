//! Reads GML simple features. Links may only refer to elements in the same document.

use crate::calls::{interruptible, postgis_error};
use crate::formats::is_closed;
use crate::formats::xml::{Element, parse_coordinate_tuples, parse_position};
use crate::model::{Coord, Dims, Geometry, Kind, Shape, checked_member_depth};
use crate::spatial;
use crate::types::clamp_srid;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Env, interrupts, memory};
use std::collections::HashMap;

/// The maximum factor by which following links may expand a document.
const MAX_LINK_EXPANSION_FACTOR: usize = 16;

pub(super) fn read(text: &str, srid: i32, env: &dyn Env) -> PgResult<Geometry> {
    memory::check_allocation(16 * text.len())?;
    let root = Element::read(text, "http://www.opengis.net/gml").ok_or_else(invalid_gml_error)?;
    let mut reader = Reader {
        env,
        srid: clamp_srid(srid, env),
        dims: Dims::XYZ,
        link_targets: HashMap::new(),
        expansion_budget: MAX_LINK_EXPANSION_FACTOR * text.len(),
    };
    let mut pending = vec![&root];
    while let Some(element) = pending.pop() {
        if let Some(id) = element.attribute("id") {
            reader
                .link_targets
                .entry((&element.name, id))
                .and_modify(|twice| *twice = None)
                .or_insert(Some(element));
        }
        pending.extend(interruptible(&element.children));
    }
    let shape = reader.read_shape(&root, InheritedState::default())?;
    Ok(Geometry { srid: reader.srid, dims: if shape.is_empty() { Dims::XY } else { reader.dims }, shape })
}

/// The state that an element inherits from its parent.
#[derive(Clone, Copy, Default)]
struct InheritedState {
    srid: i32,
    is_latitude_first: bool,
    depth: usize,
}

struct Reader<'a> {
    env: &'a dyn Env,
    /// The SRID of the result, which is the first SRID that is specified.
    srid: i32,
    dims: Dims,
    /// Link targets by element name and ID. The value is `None` if several elements match.
    link_targets: HashMap<(&'a str, &'a str), Option<&'a Element>>,
    expansion_budget: usize,
}

impl<'a> Reader<'a> {
    /// Follows a GML element's XLink, if it has one, and records the element's spatial reference system for its
    /// children to inherit.
    fn enter_element(
        &mut self,
        element: &'a Element,
        mut scope: InheritedState,
    ) -> PgResult<(&'a Element, InheritedState)> {
        interrupts::check()?;
        scope.depth = checked_member_depth(scope.depth).map_err(|_| invalid_gml_error())?;
        self.expansion_budget = self
            .expansion_budget
            .checked_sub(1 + element.children.iter().map(|child| 1 + child.text.len()).sum::<usize>())
            .ok_or_else(invalid_gml_error)?;
        if let Some(name) = element.attribute("srsName") {
            let is_urn = ["urn:ogc:def:crs:EPSG:", "urn:x-ogc:def:crs:EPSG:", "urn:EPSG:geographicCRS:"]
                .iter()
                .any(|start| name.starts_with(start));
            let is_known = is_urn
                || name.starts_with("EPSG:")
                || name.starts_with("http://www.opengis.net/gml/srs/epsg.xml#");
            scope.srid = name.rsplit([':', '#']).next().and_then(|code| code.parse().ok()).unwrap_or(0);
            if !is_known || spatial::authority_and_code(self.env, scope.srid)?.is_none() {
                return Err(postgis_error("srsName names no system of spatial_ref_sys"));
            }
            scope.is_latitude_first = is_urn && spatial::is_north_first(self.env, scope.srid)?;
            if self.srid == 0 {
                self.srid = scope.srid;
            }
        }
        if element
            .attribute("interpolation")
            .is_some_and(|how| how != if element.name == "LineStringSegment" { "linear" } else { "planar" })
        {
            return Err(invalid_gml_error());
        }
        let Some(link) = element.attribute("href") else { return Ok((element, scope)) };
        let target = link
            .strip_prefix('#')
            .filter(|_| element.attribute("type") == Some("simple"))
            .and_then(|id| *self.link_targets.get(&(&*element.name, id))?);
        self.enter_element(target.ok_or_else(invalid_gml_error)?, scope)
    }

    fn read_shape(&mut self, element: &'a Element, scope: InheritedState) -> PgResult<Shape> {
        let (element, scope) = self.enter_element(element, scope)?;
        let (kind, holders): (Kind, &[&str]) = match &*element.name {
            "Point" => (Kind::Point, &[]),
            "LineString" | "LineStringSegment" => (Kind::LineString, &[]),
            "Curve" => (Kind::LineString, &["segments"]),
            "Polygon" | "PolygonPatch" | "LinearRing" => (Kind::Polygon, &[]),
            "Surface" => (Kind::Polygon, &["patches"]),
            "Triangle" => (Kind::Triangle, &[]),
            "MultiPoint" => (Kind::MultiPoint, &["pointMember", "pointMembers"]),
            "MultiLineString" => (Kind::MultiLineString, &["lineStringMember"]),
            "MultiCurve" => (Kind::MultiLineString, &["curveMember", "curveMembers"]),
            "MultiPolygon" => (Kind::MultiPolygon, &["polygonMember"]),
            "MultiSurface" => (Kind::MultiPolygon, &["surfaceMember", "surfaceMembers"]),
            "PolyhedralSurface" => (Kind::PolyhedralSurface, &["polygonPatches"]),
            "Tin" | "TriangulatedSurface" => (Kind::Tin, &["trianglePatches", "patches"]),
            "MultiGeometry" => (
                Kind::GeometryCollection,
                &["pointMember", "lineStringMember", "polygonMember", "geometryMember", "geometryMembers"],
            ),
            _ => return Err(invalid_gml_error()),
        };
        let mut members = self.read_members(element, holders, scope)?;
        let shape = match (&*element.name, kind) {
            ("Curve", _) => join_segments(members, self.dims),
            ("Surface", _) => members.pop().filter(|patch| members.is_empty() && patch.kind() == kind),
            ("LinearRing", _) => {
                let ring = self.read_path(element, scope)?;
                let is_ring =
                    ring.len() > 3 && is_closed(&ring) && (!self.dims.has_z || ring.first() == ring.last());
                is_ring.then(|| Shape::Polygon(vec![ring]))
            }
            (name, _) if name != "PolygonPatch" && element.children.is_empty() && element.text.is_empty() => {
                Some(Shape::empty(kind))
            }
            (_, Kind::Point) => {
                self.read_path(element, scope)?.try_into().ok().map(|[at]: [Coord; 1]| Shape::Point(Some(at)))
            }
            (_, Kind::LineString) => {
                Some(self.read_path(element, scope)?).filter(|path| path.len() > 1).map(Shape::LineString)
            }
            (_, Kind::Polygon | Kind::Triangle) => {
                let shells = self.read_members(element, &["exterior", "outerBoundaryIs"], scope)?;
                let holes = self.read_members(element, &["interior", "innerBoundaryIs"], scope)?;
                let rings =
                    Vec::from_iter(shells.iter().chain(&holes).flat_map(Shape::paths).map(<[_]>::to_vec));
                if shells.len() != 1 || shells.iter().chain(&holes).any(|ring| ring.kind() != Kind::Polygon) {
                    None
                } else if kind == Kind::Polygon {
                    Some(Shape::Polygon(rings))
                } else {
                    Some(rings.concat()).filter(|ring| ring.len() == 4).map(Shape::Triangle)
                }
            }
            _ => Some(Shape::Collection(kind, members)),
        };
        shape.ok_or_else(invalid_gml_error)
    }

    fn read_members(
        &mut self,
        element: &'a Element,
        holders: &[&str],
        scope: InheritedState,
    ) -> PgResult<Vec<Shape>> {
        let members = element.children_named(holders).into_iter().flat_map(|holder| &holder.children);
        members
            .filter(|member| !member.name.is_empty())
            .map(|member| self.read_shape(member, scope))
            .collect()
    }

    fn read_path(&mut self, element: &'a Element, scope: InheritedState) -> PgResult<Vec<Coord>> {
        let mut path = Vec::new();
        for child in interruptible(&element.children) {
            if matches!(&*child.name, "pointProperty" | "pointRep") {
                let point = child.children_named(&["Point"]).pop().ok_or_else(invalid_gml_error)?;
                path.push(self.read_shape(point, scope)?.coords().next().ok_or_else(invalid_gml_error)?);
                continue;
            }
            let mut part = Vec::new();
            for (at, dims) in read_positions(child).ok_or_else(invalid_gml_error)? {
                self.dims.has_z &= dims.has_z;
                part.push(if scope.is_latitude_first { Coord { x: at.y, y: at.x, ..at } } else { at });
            }
            let part = Geometry { srid: scope.srid, dims: Dims::XYZ, shape: Shape::LineString(part) };
            let part = if scope.srid == 0 || scope.srid == self.srid {
                part
            } else {
                spatial::transform(self.env, part, self.srid)?
            };
            path.extend(part.shape.coords());
        }
        Ok(path)
    }
}

fn read_positions(element: &Element) -> Option<Vec<(Coord, Dims)>> {
    match &*element.name {
        "pos" | "posList" => {
            let count = element
                .attribute("srsDimension")
                .or(element.attribute("dimension"))
                .unwrap_or("2")
                .parse()
                .ok()
                .filter(|count| (2..=3).contains(count))?;
            let words = Vec::from_iter(interruptible(element.text.split_whitespace()));
            if words.len() % count != 0 || element.name == "pos" && words.len() != count {
                return None;
            }
            words.chunks(count).map(|words| parse_position(words.iter().copied())).collect()
        }
        "coord" => {
            let [x, y, z] = ["X", "Y", "Z"].map(|axis| element.children_named(&[axis]));
            if x.len() != 1 || y.len() != 1 {
                return None;
            }
            Some(vec![parse_position([x, y, z].concat().iter().map(|axis| &*axis.text))?])
        }
        "coordinates" => {
            let mark = |name, usual| {
                element.attribute(name).map_or(Some(usual), |text| {
                    text.parse().ok().filter(|mark: &char| !mark.is_ascii_digit())
                })
            };
            let marks @ [a, b, c] = [mark("ts", ' ')?, mark("cs", ',')?, mark("decimal", '.')?];
            if a == b || b == c || a == c {
                return None;
            }
            let usual = |letter| {
                marks.iter().position(|mark| *mark == letter).map_or(letter, |at| [' ', ',', '.'][at])
            };
            parse_coordinate_tuples(&String::from_iter(interruptible(element.text.trim().chars()).map(usual)))
        }
        _ => Some(Vec::new()),
    }
}

/// Joins segments into one line. Each segment must start where the previous one ends.
fn join_segments(segments: Vec<Shape>, dims: Dims) -> Option<Shape> {
    let mut path: Vec<Coord> = Vec::new();
    for segment in segments {
        let Shape::LineString(next) = segment else { return None };
        let first = *next.first()?;
        if path.pop().is_some_and(|last| !last.same_xy(first) || dims.has_z && last.z != first.z) {
            return None;
        }
        path.extend(next);
    }
    (!path.is_empty()).then_some(Shape::LineString(path))
}

fn invalid_gml_error() -> PgError {
    postgis_error("the text is not a geometry in GML")
}
