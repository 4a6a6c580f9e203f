//! Accessor functions, which return the properties and parts of a geometry.

use crate::calls::{count_steps_and_check_interrupts, interruptible, postgis_error};
use crate::edit::collections::homogenize;
use crate::model::{Coord, Dims, Geometry, Kind, Shape};
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::memory;
use std::collections::HashMap;

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    for first in ["geom geometry", "geog geography"] {
        x.function(&format!("st_srid({first}) int4"), scalar!(|g: StoredGeometry| g.srid));
        x.function(
            &format!("geometrytype({first}) text"),
            scalar!(
                |g: StoredGeometry| g.kind.name().to_uppercase() + if g.dims == Dims::XYM { "M" } else { "" }
            ),
        );
    }
    x.function(
        "st_geometrytype(geometry) text",
        scalar!(|g: StoredGeometry| format!("ST_{}", g.kind.name())),
    );
    x.function("st_x(geometry) float8", scalar!(|g: StoredGeometry| point_coord(g, 'X')?.map(|at| at.x)));
    x.function("st_y(geometry) float8", scalar!(|g: StoredGeometry| point_coord(g, 'Y')?.map(|at| at.y)));
    x.function(
        "st_z(geometry) float8",
        scalar!(|g: StoredGeometry| point_coord(g, 'Z')?.filter(|_| g.dims.has_z).map(|at| at.z)),
    );
    x.function(
        "st_m(geometry) float8",
        scalar!(|g: StoredGeometry| point_coord(g, 'M')?.filter(|_| g.dims.has_m).map(|at| at.m)),
    );
    x.function("st_ndims(geometry) int2", scalar!(|g: StoredGeometry| g.dims.count() as i16));
    x.function("st_coorddim(geometry geometry) int2", scalar!(|g: StoredGeometry| g.dims.count() as i16));
    x.function("st_zmflag(geometry) int2", scalar!(|g: StoredGeometry| i16::from(g.dims.flags())));
    x.function("st_dimension(geometry) int4", scalar!(|g: Geometry| dimension(&g.shape, g.dims)));
    x.function("st_isempty(geometry) bool", scalar!(|g: StoredGeometry| g.is_empty()));
    x.function(
        "st_iscollection(geometry) bool",
        scalar!(|g: StoredGeometry| matches!(Shape::empty(g.kind), Shape::Collection(..))),
    );
    x.function("st_isclosed(geometry) bool", scalar!(|g: Geometry| is_closed(&g.shape, g.dims)));
    x.function("st_hasarc(geometry geometry) bool", scalar!(|g: Geometry| g.shape.has_arc()));
    x.function("st_npoints(geometry) int4", scalar!(|g: Geometry| g.shape.coords().count() as i32));
    x.function(
        "st_numpoints(geometry) int4",
        scalar!(|g: Geometry| is_curve(&g).then(|| g.shape.coords().count() as i32)),
    );
    x.function(
        "st_nrings(geometry) int4",
        scalar!(|g: Geometry| g.shape.into_parts().into_iter().filter_map(rings).flatten().count() as i32),
    );
    x.function("st_memsize(geometry) int4", scalar!(|g: Geometry| serialized_bytes(&g) as i32));
    x.function("st_summary(geometry) text", scalar!(|g: Geometry| format_summary(&g, "")));
    x.function("st_summary(geography) text", scalar!(|g: Geometry| format_summary(&g, "G")));
    for name in ["st_orderingequals", "_st_orderingequals"] {
        x.function(
            &format!("{name}(geom1 geometry, geom2 geometry) bool"),
            scalar!(|a: StoredGeometry, b: StoredGeometry| a.bytes == b.bytes),
        );
    }
    define_part_accessors(x);
}

fn define_part_accessors(x: &mut ExtensionDefinition) {
    x.function("st_numgeometries(geometry) int4", scalar!(|g: Geometry| members(&g.shape).len() as i32));
    x.function(
        "st_geometryn(geometry, int4) geometry",
        scalar!(|g: Geometry, n: i32| match g.kind() {
            Kind::CompoundCurve | Kind::CurvePolygon => (n == 1 && !g.is_empty()).then_some(g),
            _ => nth(members(&g.shape), n).map(|member| g.with_shape(member)),
        }),
    );
    x.function(
        "st_numpatches(geometry) int4",
        scalar!(|g: Geometry| surface_patches(&g).map(|all| all.len() as i32)),
    );
    x.function(
        "st_patchn(geometry, int4) geometry",
        scalar!(|g: Geometry, n: i32| surface_patches(&g)
            .and_then(|all| nth(all, n))
            .map(|patch| g.with_shape(patch))),
    );
    for name in ["st_numinteriorring", "st_numinteriorrings"] {
        x.function(
            &format!("{name}(geometry) int4"),
            scalar!(|g: Geometry| rings(g.shape).map(|all| all.len().saturating_sub(1) as i32)),
        );
    }
    x.function(
        "st_exteriorring(geometry) geometry",
        scalar!(|g: Geometry| {
            rings(g.shape)
                .map(|all| Geometry { shape: nth(&all, 1).unwrap_or(Shape::empty(Kind::LineString)), ..g })
        }),
    );
    x.function(
        "st_interiorringn(geometry, int4) geometry",
        scalar!(|g: Geometry, n: i32| {
            rings(g.shape).and_then(|all| nth(all.get(1..)?, n)).map(|shape| Geometry { shape, ..g })
        }),
    );
    x.function(
        "st_startpoint(geometry) geometry",
        scalar!(|g: Geometry| g.shape.coords().next().map(|at| g.with_shape(point_shape(at)))),
    );
    x.function("st_endpoint(geometry) geometry", scalar!(|g: Geometry| nth_vertex(&g, -1)));
    x.function("st_pointn(geometry, int4) geometry", scalar!(|g: Geometry, n: i32| nth_vertex(&g, n)));
    x.function(
        "st_points(geometry) geometry",
        scalar!(|g: Geometry| g.with_shape(multi_point(g.shape.coords()))),
    );
    x.function("st_boundary(geometry) geometry", scalar!(|g: Geometry| g.map(boundary)));
}

/// Whether the first and last positions of a path have the same X, Y and Z.
pub(crate) fn is_closed_3d(mut path: impl Iterator<Item = Coord>) -> bool {
    path.next().is_some_and(|first| xyz_key(first) == xyz_key(path.last().unwrap_or(first)))
}

/// Returns the topological dimension: 0 for points, 1 for curves, 2 for surfaces and 3 for solids.
pub(crate) fn dimension(shape: &Shape, dims: Dims) -> i32 {
    match shape.kind() {
        Kind::Point | Kind::MultiPoint => 0,
        Kind::LineString
        | Kind::CircularString
        | Kind::CompoundCurve
        | Kind::MultiLineString
        | Kind::MultiCurve => 1,
        Kind::PolyhedralSurface if is_closed(shape, dims) => 3,
        Kind::GeometryCollection => {
            shape.members().iter().map(|member| dimension(member, dims)).max().unwrap_or(0)
        }
        _ => 2,
    }
}

/// Returns the rings of a single surface as curves, or `None` for other shapes.
pub(crate) fn rings(shape: Shape) -> Option<Vec<Shape>> {
    match shape {
        Shape::Polygon(rings) => Some(rings.into_iter().map(Shape::LineString).collect()),
        Shape::Triangle(ring) => Some(Vec::from_iter((!ring.is_empty()).then_some(Shape::LineString(ring)))),
        Shape::Collection(Kind::CurvePolygon, rings) => Some(rings),
        _ => None,
    }
}

pub(crate) fn point_coord(g: StoredGeometry<'_>, letter: char) -> PgResult<Option<Coord>> {
    if g.kind == Kind::Point {
        Ok(g.point())
    } else {
        Err(postgis_error(format!("Argument to ST_{letter}() must have type POINT")))
    }
}

fn point_shape(at: Coord) -> Shape {
    count_steps_and_check_interrupts(1);
    Shape::Point(Some(at))
}

fn multi_point(positions: impl Iterator<Item = Coord>) -> Shape {
    Shape::Collection(Kind::MultiPoint, positions.map(point_shape).collect())
}

fn xyz_key(at: Coord) -> [u64; 3] {
    count_steps_and_check_interrupts(1);
    [at.x, at.y, at.z].map(|value| (value + 0.0).to_bits())
}

fn is_curve(g: &Geometry) -> bool {
    Kind::MultiCurve.can_contain(g.kind())
}

/// Returns the members of a collection. Any other non-empty shape is treated as its own only member.
fn members(shape: &Shape) -> &[Shape] {
    match shape {
        _ if shape.is_empty() => &[],
        Shape::Collection(_, members) => members,
        _ => std::slice::from_ref(shape),
    }
}

fn surface_patches(g: &Geometry) -> Option<&[Shape]> {
    (g.kind() == Kind::PolyhedralSurface).then(|| members(&g.shape))
}

/// Returns the item at the 1-based position `n`.
fn nth<T: Clone>(items: &[T], n: i32) -> Option<T> {
    items.get(usize::try_from(n).ok()?.checked_sub(1)?).cloned()
}

/// Returns vertex `n` of a curve, counting from 1 at the start or from -1 at the end.
fn nth_vertex(g: &Geometry, n: i32) -> Option<Geometry> {
    let path = is_curve(g).then(|| Vec::from_iter(g.shape.coords()))?;
    nth(&path, if n < 0 { n + 1 + path.len() as i32 } else { n }).map(|at| g.with_shape(point_shape(at)))
}

fn is_closed(shape: &Shape, dims: Dims) -> bool {
    match shape {
        _ if shape.is_empty() => false,
        Shape::Collection(Kind::CompoundCurve, _) => is_closed_3d(shape.coords()),
        Shape::Collection(Kind::PolyhedralSurface | Kind::Tin, faces) => {
            let mut faces_at = HashMap::<_, usize>::new();
            for edge in faces.iter().filter_map(|face| face.paths().next()).flat_map(|shell| shell.windows(2))
            {
                let (a, b) = (xyz_key(edge[0]), xyz_key(edge[1]));
                *faces_at.entry((a.min(b), a.max(b))).or_default() += 1;
            }
            dims.has_z && faces.len() > 3 && faces_at.iter().all(|((a, b), count)| a != b && *count == 2)
        }
        Shape::Collection(_, members) => members.iter().all(|member| is_closed(member, dims)),
        _ => shape.paths().all(|path| is_closed_3d(path.iter().copied())),
    }
}

fn boundary(shape: Shape) -> Shape {
    match shape.kind() {
        kind @ (Kind::Point | Kind::MultiPoint) => Shape::empty(kind),
        Kind::Polygon | Kind::Triangle => {
            homogenize(Shape::Collection(Kind::MultiLineString, rings(shape).unwrap_or_default()))
        }
        Kind::CurvePolygon => Shape::Collection(Kind::MultiCurve, rings(shape).unwrap_or_default()),
        Kind::LineString
        | Kind::CircularString
        | Kind::CompoundCurve
        | Kind::MultiLineString
        | Kind::MultiCurve => {
            // The boundary consists of the points at which an odd number of curves end.
            let mut odd = HashMap::new();
            let ends = Vec::from_iter(
                shape.paths().flat_map(|path| path.first().into_iter().chain(path.last())).copied(),
            );
            for (number, end) in ends.iter().enumerate() {
                if odd.remove(&xyz_key(*end)).is_none() {
                    odd.insert(xyz_key(*end), number);
                }
            }
            multi_point(
                ends.into_iter()
                    .enumerate()
                    .filter(|(number, end)| odd.get(&xyz_key(*end)) == Some(number))
                    .map(|(_, end)| end),
            )
        }
        _ => {
            let members = if let Shape::Collection(_, members) = shape { members } else { Vec::new() };
            homogenize(Shape::Collection(
                Kind::GeometryCollection,
                members.into_iter().map(boundary).collect(),
            ))
        }
    }
}

/// Whether PostGIS would store a bounding box with this shape.
fn has_stored_bbox(shape: &Shape) -> bool {
    let is_plain =
        matches!(shape.kind(), Kind::Point | Kind::MultiPoint | Kind::LineString | Kind::MultiLineString);
    !(shape.is_empty() || is_plain && shape.members().len() < 2 && shape.coords().nth(2).is_none())
}

/// Returns the size that the geometry would have in PostGIS. Applications compare it with sizes that they measured in
/// PostGIS.
fn serialized_bytes(g: &Geometry) -> usize {
    fn count_header_words(shape: &Shape) -> usize {
        1 + match shape {
            Shape::Polygon(rings) => rings.len().div_ceil(2),
            _ => shape.members().iter().map(count_header_words).sum(),
        }
    }
    8 * (1
        + count_header_words(&g.shape)
        + g.dims.count() * (g.shape.coords().count() + usize::from(has_stored_bbox(&g.shape))))
}

fn format_summary(g: &Geometry, geodetic: &str) -> PgResult<String> {
    let mut out = String::new();
    write_summary(&mut out, g, &g.shape, geodetic, 0).map(|()| out)
}

fn write_summary(
    out: &mut String,
    g: &Geometry,
    shape: &Shape,
    geodetic: &str,
    indent: usize,
) -> PgResult<()> {
    count_steps_and_check_interrupts(1 + indent);
    memory::check_allocation(indent)?;
    let (boxed, located) =
        (if indent == 0 && has_stored_bbox(shape) { "B" } else { "" }, if g.srid == 0 { "" } else { "S" });
    *out += &format!("{:indent$}{}[{}{boxed}{geodetic}{located}]", "", shape.kind().name(), g.dims.suffix());
    let counted = |count: usize, noun| format!(" with {count} {noun}{}", ["s", ":", "s:"][count.min(2)]);
    match shape {
        Shape::Point(_) => {}
        Shape::Polygon(rings) => {
            *out += &counted(rings.len(), "ring");
            for (at, ring) in interruptible(rings).enumerate() {
                *out += &format!("\n   ring {at} has {} points", ring.len());
            }
        }
        Shape::Collection(_, members) => {
            *out += &counted(members.len(), "element");
            for member in members {
                out.push('\n');
                write_summary(out, g, member, geodetic, indent + 2)?;
            }
        }
        _ => *out += &format!(" with {} points", shape.coords().count()),
    }
    Ok(())
}
