//! SQL functions for the hulls, rectangles and circles that enclose a geometry, and for its inscribed circle.

use super::require;
use super::triangles::build_triangulation;
use crate::calls::interruptible;
use crate::model::{Coord, Geometry, Kind, Shape};
use crate::planar::concave::concave_hull_by_erosion;
use crate::planar::convert::{point_shape, result_2d, result_with_input_z};
use crate::planar::distance::nearest_on_outline;
use crate::planar::hulls::{
    bounding_circle, convex_hull, distinct_vertices, farthest_interior_point, hull_corners,
    narrowest_rectangle,
};
use crate::planar::overlay::union_polygons;
use crate::planar::parts::{IndexedShape, PlanarParts};
use crate::planar::segments::{compare_x_then_y, distance};
use crate::planar::{check_vertex_count, reserve_vertex_memory};
use crate::scalar;
use geo::{LineString, Polygon};
use redoubt_error::PgResult;
use redoubt_extensions::calls::build_record;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::IntoDatum;
use redoubt_functions::{Attribute, CallContext, Datum, TupleDesc, types};
use std::f64::consts::TAU;

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_convexhull(geometry) geometry",
        scalar!(|g: Geometry| match g.is_empty() {
            true => Ok(g),
            false => result_with_input_z(
                &[&g],
                convex_hull(&PlanarParts::from_shape(&g.shape)?).to_shape_or_empty(g.kind())
            ),
        }),
    );
    x.function(
        "st_concavehull(param_geom geometry, param_pctconvex float8, param_allow_holes bool = false) geometry",
        scalar!(|g: Geometry, ratio: f64, allow_holes: bool| {
            let hull = concave_hull(PlanarParts::from_shape(&g.shape)?, ratio, allow_holes)?;
            result_with_input_z(&[&g], hull.to_shape_or_empty(Kind::Polygon))
        }),
    );
    x.function("st_orientedenvelope(geometry) geometry", scalar!(|g: Geometry| oriented_envelope(&g)));
    x.function(
        "st_minimumboundingcircle(inputgeom geometry, segs_per_quarter int4 = 48) geometry",
        scalar!(|g: Geometry, segments: i32| result_2d(g.srid, polygon_around_circle(&g, segments)?)),
    );
    x.function(
        "st_minimumboundingradius(geometry, out center geometry, out radius float8) record",
        scalar!(ctx, |g: Geometry| {
            let (center, radius) = bounding_circle(&PlanarParts::from_shape(&g.shape)?)?.unzip();
            circle_result_row(ctx, &g, &[("center", center)], radius.unwrap_or(0.0))
        }),
    );
    x.function(
        "st_maximuminscribedcircle(geometry, out center geometry, out nearest geometry, out radius float8) record",
        scalar!(ctx, |g: Geometry| inscribed_circle(ctx, &g)),
    );
}

fn circle_result_row(
    ctx: &CallContext<'_>,
    of: &Geometry,
    points: &[(&str, Option<geo::Coord>)],
    radius: f64,
) -> PgResult<Datum> {
    let (mut columns, mut fields) = (Vec::new(), Vec::new());
    for &(name, at) in points {
        columns.push(Attribute::new(name, ctx.arg_type(0)?));
        fields.push(result_2d(of.srid, Shape::Point(at.map(Coord::from))).into_datum()?);
    }
    columns.push(Attribute::new("radius", types::FLOAT8));
    fields.push(Datum::Float8(radius));
    Ok(build_record(types::RECORD, &TupleDesc::new(columns), fields))
}

fn concave_hull(parts: PlanarParts, ratio: f64, allow_holes: bool) -> PgResult<PlanarParts> {
    require((0.0..=1.0).contains(&ratio), "the ratio of a concave hull must be from 0 to 1")?;
    let (convex, sites) = (convex_hull(&parts), distinct_vertices(&parts));
    if ratio == 1.0 || convex.polygons.is_empty() {
        return Ok(convex);
    }
    let hull = concave_hull_by_erosion(&build_triangulation(sites)?, ratio, allow_holes)?;
    let united = union_polygons(hull.into_iter().chain(parts.polygons).collect())?;
    let filled = |one: Polygon| if allow_holes { one } else { Polygon::new(one.into_inner().0, Vec::new()) };
    Ok(PlanarParts::from_polygons(united.into_iter().map(filled).collect()))
}

fn oriented_envelope(g: &Geometry) -> PgResult<Geometry> {
    let mut corners = hull_corners(&PlanarParts::from_shape(&g.shape)?);
    let envelope = match corners.len() {
        0 | 1 => PlanarParts::from_points(corners),
        2 => {
            corners.sort_by(compare_x_then_y);
            PlanarParts::from_lines(vec![LineString(corners)])
        }
        _ => PlanarParts::from_polygons(Vec::from_iter(
            narrowest_rectangle(&corners).map(|ring| Polygon::new(LineString(ring.into()), Vec::new())),
        )),
    };
    Ok(result_2d(g.srid, envelope.to_shape_or_empty(Kind::Polygon)))
}

/// Approximates the minimum bounding circle by a polygon. The polygon's sides are tangent to the circle, so that it
/// covers the geometry.
fn polygon_around_circle(g: &Geometry, quadrant_segments: i32) -> PgResult<Shape> {
    let Some((center, radius)) = bounding_circle(&PlanarParts::from_shape(&g.shape)?)? else {
        return Ok(Shape::Point(None));
    };
    if radius == 0.0 {
        return Ok(point_shape(center));
    }
    require(quadrant_segments > 0, "segs_per_quarter must be 1 or more")?;
    let sides = 4 * quadrant_segments as usize;
    check_vertex_count(sides)?;
    reserve_vertex_memory(sides)?;
    let step = TAU / sides as f64;
    let corner = |index: usize| {
        center + geo::Coord::from((index as f64 * step).sin_cos()) * (radius / (step / 2.0).cos())
    };
    Ok(Shape::Polygon(vec![interruptible(0..sides).chain([0]).map(|index| corner(index).into()).collect()]))
}

/// Computes the maximum inscribed circle. For points and lines, this is the largest empty circle whose center is in
/// their convex hull.
fn inscribed_circle(ctx: &CallContext<'_>, g: &Geometry) -> PgResult<Datum> {
    let own = IndexedShape::new(PlanarParts::from_shape(&g.shape)?);
    let hull = (own.parts.polygons.is_empty() || own.parts.has_mixed_dimensions())
        .then(|| IndexedShape::new(convex_hull(&own.parts)));
    let center = farthest_interior_point(hull.as_ref().unwrap_or(&own), &own)?;
    let nearest = center.and_then(|center| nearest_on_outline(&own, center));
    let radius = center.zip(nearest).map_or(0.0, |(center, nearest)| distance(center, nearest));
    circle_result_row(ctx, g, &[("center", center), ("nearest", nearest)], radius)
}
