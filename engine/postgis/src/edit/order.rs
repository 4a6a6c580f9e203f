//! Functions on the direction of lines and rings, and on the order of members.

use crate::calls::{count_steps_and_check_interrupts, postgis_error};
use crate::curves::{linearize, surfaces_to_polygons};
use crate::formats::is_closed;
use crate::model::{Coord, Dims, Geometry, Kind, Shape};
use crate::scalar;
use crate::stored::StoredGeometry;
use geo::Area;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use std::cmp::Ordering;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    x.function("st_reverse(geometry) geometry", scalar!(|g: Geometry| apply_edit(g, reverse)));
    for name in ["st_forcerhr", "st_forcepolygoncw"] {
        x.function(
            &format!("{name}(geometry) geometry"),
            scalar!(|g: Geometry| apply_edit(g, |shape| orient_rings(shape, true))),
        );
    }
    x.function(
        "st_forcepolygonccw(geometry) geometry",
        scalar!(|g: Geometry| apply_edit(g, |shape| orient_rings(shape, false))),
    );
    x.function("st_ispolygoncw(geometry) bool", scalar!(|g: Geometry| is_oriented(&g.shape, true)));
    x.function("st_ispolygonccw(geometry) bool", scalar!(|g: Geometry| is_oriented(&g.shape, false)));
    x.function(
        "st_normalize(geom geometry) geometry",
        scalar!(|g: Geometry| {
            apply_edit(
                Geometry {
                    srid: g.srid,
                    dims: Dims { has_m: false, ..g.dims },
                    shape: surfaces_to_polygons(linearize(g.shape)?),
                },
                normalize,
            )
        }),
    );
    x.function(
        "st_scroll(geometry, geometry) geometry",
        scalar!(|g: Geometry, start: StoredGeometry| scroll_ring(g, start)),
    );
}

fn apply_edit(mut g: Geometry, edit: fn(&mut Shape)) -> Geometry {
    edit(&mut g.shape);
    g
}

fn reverse(shape: &mut Shape) {
    let Shape::Collection(kind, members) = shape else { return shape.edit_paths(<[_]>::reverse) };
    members.iter_mut().for_each(reverse);
    if *kind == Kind::CompoundCurve {
        members.reverse();
    }
}

fn has_opposite_orientation(ring: &[Coord], clockwise: bool) -> bool {
    count_steps_and_check_interrupts(ring.len());
    let area = geo::Polygon::new(ring.iter().copied().collect(), Vec::new()).signed_area();
    if clockwise { area > 0.0 } else { area < 0.0 }
}

/// Orients shells as requested, and holes in the opposite direction. The faces of solids are left unchanged.
fn orient_rings(shape: &mut Shape, clockwise: bool) {
    let rings = match shape {
        Shape::Polygon(rings) => &mut rings[..],
        Shape::Triangle(ring) => std::slice::from_mut(ring),
        Shape::Collection(Kind::MultiPolygon | Kind::GeometryCollection, members) => {
            return members.iter_mut().for_each(|member| orient_rings(member, clockwise));
        }
        _ => return,
    };
    for (at, ring) in rings.iter_mut().enumerate() {
        if has_opposite_orientation(ring, clockwise == (at == 0)) {
            ring.reverse();
        }
    }
}

fn is_oriented(shape: &Shape, clockwise: bool) -> bool {
    match shape.kind() {
        Kind::Polygon | Kind::Triangle => {
            shape.paths().enumerate().all(|(at, ring)| has_opposite_orientation(ring, clockwise != (at == 0)))
        }
        Kind::MultiPolygon | Kind::GeometryCollection => {
            shape.members().iter().all(|member| is_oriented(member, clockwise))
        }
        _ => true,
    }
}

/// Puts a shape in canonical form: paths start at their smallest position, shells run clockwise, and holes and members
/// are sorted in descending order.
fn normalize(shape: &mut Shape) {
    let normalize_ring = |ring: &mut Vec<Coord>, clockwise| {
        let least = (0..ring.len()).min_by(|a, b| compare_coords(&ring[*a], &ring[*b]));
        if is_closed(ring) {
            rotate_ring(ring, least.unwrap_or(0));
        }
        if has_opposite_orientation(ring, clockwise) {
            ring.reverse();
        }
    };
    match shape {
        Shape::LineString(path) if is_closed(path) => normalize_ring(path, true),
        Shape::LineString(path)
            if first_difference(path.iter(), path.iter().rev(), compare_coords).is_gt() =>
        {
            path.reverse()
        }
        Shape::Polygon(rings) if !rings.is_empty() => {
            rings.iter_mut().enumerate().for_each(|(at, ring)| normalize_ring(ring, at == 0));
            rings[1..].sort_by(|a, b| compare_paths(b, a));
        }
        Shape::Collection(_, members) => {
            members.iter_mut().for_each(normalize);
            members.sort_by(|a, b| compare_shapes(b, a));
        }
        _ => {}
    }
}

fn compare_shapes(a: &Shape, b: &Shape) -> Ordering {
    count_steps_and_check_interrupts(1);
    let rank = |shape: &Shape| (shape.kind().default_member_kind().unwrap_or(shape.kind()), shape.kind());
    rank(a).cmp(&rank(b)).then_with(|| match a {
        Shape::Collection(_, members) => first_difference(members.iter(), b.members().iter(), compare_shapes)
            .then(members.len().cmp(&b.members().len())),
        _ => first_difference(a.paths(), b.paths(), compare_paths)
            .then_with(|| a.paths().count().cmp(&b.paths().count())),
    })
}

fn compare_paths(a: &[Coord], b: &[Coord]) -> Ordering {
    count_steps_and_check_interrupts(1);
    a.len().cmp(&b.len()).then_with(|| first_difference(a.iter(), b.iter(), compare_coords))
}

fn compare_coords(a: &Coord, b: &Coord) -> Ordering {
    count_steps_and_check_interrupts(1);
    (a.x + 0.0).total_cmp(&(b.x + 0.0)).then((a.y + 0.0).total_cmp(&(b.y + 0.0)))
}

fn first_difference<T>(
    a: impl Iterator<Item = T>,
    b: impl Iterator<Item = T>,
    compare: fn(T, T) -> Ordering,
) -> Ordering {
    a.zip(b).map(|(a, b)| compare(a, b)).find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

fn rotate_ring(ring: &mut Vec<Coord>, start: usize) {
    if start > 0 {
        ring.remove(0);
        ring.rotate_left(start - 1);
        ring.push(ring[0]);
    }
}

fn scroll_ring(mut g: Geometry, start: StoredGeometry<'_>) -> PgResult<Geometry> {
    let Shape::LineString(ring) = &mut g.shape else {
        return Err(postgis_error("First argument must be a line"));
    };
    let dims = start.dims;
    let start = start.point().ok_or_else(|| postgis_error("Second argument must be a point"))?;
    if !is_closed(ring) {
        return Err(postgis_error("ptarray_scroll_in_place: input POINTARRAY is not closed"));
    }
    let at = ring.iter().position(|at| at.ordinates(g.dims).zip(start.ordinates(dims)).all(|(a, b)| a == b));
    rotate_ring(ring, at.ok_or_else(|| postgis_error("the new start is no vertex of the line"))?);
    Ok(g)
}
