//! SQL functions for the distances between two geometries, and for their closest and farthest points.

use super::predicates::declare_with_unindexed_variant;
use super::{TWO_GEOMETRY_ARGUMENTS, require};
use crate::calls::notice;
use crate::model::{Coord, Dims, Geometry, Kind, Shape};
use crate::planar::convert::{distance_2d, linearize_if_curved, point_shape, result_2d};
use crate::planar::distance::{self as plane, PointPair, pair_distance, sample_points};
use crate::planar::parts::PlanarParts;
use crate::planar::prepared::{GeometryArg, of_operands};
use crate::planar::segments::{bbox_distance, bbox_from_corners};
use crate::planar::{
    arcs, check_vertex_count, distance_3d as space, is_coordinate_in_range, reserve_vertex_memory,
};
use crate::scalar;
use crate::types::boxes::box_to_shape;

use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::Env;

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.function(&format!("st_distance({TWO_GEOMETRY_ARGUMENTS}) float8"), of_operands!(|a, b| distance(a, b)));
    declare_with_unindexed_variant(
        x,
        &format!("st_maxdistance({TWO_GEOMETRY_ARGUMENTS}) float8"),
        of_operands!(|a, b| farthest_points(a, b)?.map(pair_distance)),
    );
    declare_with_unindexed_variant(
        x,
        &format!("st_dwithin({TWO_GEOMETRY_ARGUMENTS}, float8) bool"),
        of_operands!(|a, b, limit: f64| is_within_distance(a, b, limit)),
    );
    declare_with_unindexed_variant(
        x,
        &format!("st_dfullywithin({TWO_GEOMETRY_ARGUMENTS}, float8) bool"),
        of_operands!(|a, b, limit: f64| is_within_limit(farthest_points(a, b)?.map(pair_distance), limit)),
    );
    x.function(
        &format!("st_closestpoint({TWO_GEOMETRY_ARGUMENTS}) geometry"),
        of_operands!(|a, b| nearest_points(a, b)?.map(|pair| result_2d(a.stored.srid, point_shape(pair[0])))),
    );
    x.function(
        &format!("st_shortestline({TWO_GEOMETRY_ARGUMENTS}) geometry"),
        of_operands!(|a, b| nearest_points(a, b)?.map(|pair| line_geometry(a.stored.srid, pair))),
    );
    declare_with_unindexed_variant(
        x,
        &format!("st_longestline({TWO_GEOMETRY_ARGUMENTS}) geometry"),
        of_operands!(|a, b| farthest_points(a, b)?.map(|pair| line_geometry(a.stored.srid, pair))),
    );
    for fraction in ["", ", float8"] {
        x.function(
            &format!("st_hausdorffdistance({TWO_GEOMETRY_ARGUMENTS}{fraction}) float8"),
            of_operands!(|a, b, fraction: Option<f64>| hausdorff_distance(a, b, fraction.unwrap_or(1.0))),
        );
    }
    x.function(
        &format!("st_frechetdistance({TWO_GEOMETRY_ARGUMENTS}, float8 = -1) float8"),
        of_operands!(|a, b, fraction: f64| frechet_distance(
            a,
            b,
            if fraction > 0.0 { fraction } else { 1.0 }
        )),
    );
    x.function(
        "st_minimumclearance(geometry) float8",
        scalar!(|g: Geometry| plane::minimum_clearance_line(PlanarParts::from_shape(&g.shape)?)?
            .map_or(f64::INFINITY, pair_distance)),
    );
    x.function(
        "st_minimumclearanceline(geometry) geometry",
        scalar!(|g: Geometry| line_geometry(
            g.srid,
            plane::minimum_clearance_line(PlanarParts::from_shape(&g.shape)?)?.into_iter().flatten()
        )),
    );
    define_3d_functions(x);
}

fn define_3d_functions(x: &mut ExtensionDefinition) {
    use space::{farthest_pair, nearest_pair};
    x.function(
        &format!("st_3ddistance({TWO_GEOMETRY_ARGUMENTS}) float8"),
        scalar!(ctx, |a: Geometry, b: Geometry| distance_3d(ctx.env, &a, &b)),
    );
    x.function(
        &format!("st_3dmaxdistance({TWO_GEOMETRY_ARGUMENTS}) float8"),
        scalar!(ctx, |a: Geometry, b: Geometry| find_pair_3d(ctx.env, &a, &b, farthest_pair)?
            .map(space::pair_distance_3d)),
    );
    declare_with_unindexed_variant(
        x,
        &format!("st_3dintersects({TWO_GEOMETRY_ARGUMENTS}) bool"),
        scalar!(ctx, |a: Geometry, b: Geometry| distance_3d(ctx.env, &a, &b)? == Some(0.0)),
    );
    declare_with_unindexed_variant(
        x,
        &format!("st_3ddwithin({TWO_GEOMETRY_ARGUMENTS}, float8) bool"),
        scalar!(ctx, |a: Geometry, b: Geometry, limit: f64| is_within_limit(
            distance_3d(ctx.env, &a, &b)?,
            limit
        )),
    );
    declare_with_unindexed_variant(
        x,
        &format!("st_3ddfullywithin({TWO_GEOMETRY_ARGUMENTS}, float8) bool"),
        scalar!(ctx, |a: Geometry, b: Geometry, limit: f64| {
            is_within_limit(find_pair_3d(ctx.env, &a, &b, farthest_pair)?.map(space::pair_distance_3d), limit)
        }),
    );
    x.function(
        &format!("st_3dclosestpoint({TWO_GEOMETRY_ARGUMENTS}) geometry"),
        scalar!(ctx, |a: Geometry, b: Geometry| {
            find_pair_3d(ctx.env, &a, &b, nearest_pair)?
                .map(|pair| result_geometry_3d(&a, &b, point_shape(pair[0])))
        }),
    );
    x.function(
        &format!("st_3dshortestline({TWO_GEOMETRY_ARGUMENTS}) geometry"),
        scalar!(ctx, |a: Geometry, b: Geometry| {
            find_pair_3d(ctx.env, &a, &b, nearest_pair)?
                .map(|pair| result_geometry_3d(&a, &b, Shape::LineString(pair.into())))
        }),
    );
    x.function(
        &format!("st_3dlongestline({TWO_GEOMETRY_ARGUMENTS}) geometry"),
        scalar!(ctx, |a: Geometry, b: Geometry| {
            find_pair_3d(ctx.env, &a, &b, farthest_pair)?
                .map(|pair| result_geometry_3d(&a, &b, Shape::LineString(pair.into())))
        }),
    );
}

/// Implements `ST_Distance`. Returns `None` if either operand is empty or is a point with non-finite coordinates.
fn distance(a: GeometryArg, b: GeometryArg) -> PgResult<Option<f64>> {
    Ok(nearest_points(a, b)?.map(pair_distance).filter(|distance| distance.is_finite()))
}

/// Implements `ST_3DDistance`.
fn distance_3d(env: &dyn Env, a: &Geometry, b: &Geometry) -> PgResult<Option<f64>> {
    let to_surface = find_pair_3d(env, a, b, space::nearest_pair)?.map(space::pair_distance_3d);
    Ok(to_surface.map(|distance| if is_in_solid(a, b) || is_in_solid(b, a) { 0.0 } else { distance }))
}

/// Whether a vertex of `g` is inside `solid`. Only the surface that a cast makes from a `box3d` counts as solid.
fn is_in_solid(g: &Geometry, solid: &Geometry) -> bool {
    let may_be_box = solid.kind() == Kind::PolyhedralSurface && g.dims.has_z && solid.dims.has_z;
    let Some(bounds) = may_be_box.then(|| solid.shape.bounds()).flatten() else { return false };
    let is_inside = |at: Coord| {
        let (min, max) = (bounds.min, bounds.max);
        (min.x..=max.x).contains(&at.x) && (min.y..=max.y).contains(&at.y) && (min.z..=max.z).contains(&at.z)
    };
    solid.shape == box_to_shape(bounds) && g.shape.coords().any(is_inside)
}

fn nearest_points(a: GeometryArg, b: GeometryArg) -> PgResult<Option<PointPair>> {
    a.stored.check_same_srid(&b.stored, "ST_Distance")?;
    Ok(match [a, b].map(|operand| operand.stored.point().map(geo::Coord::from)) {
        [Some(a), Some(b)] => Some([a, b]),
        [Some(at), _] | [_, Some(at)] if !is_coordinate_in_range(at) => None,
        _ if a.has_arc()? || b.has_arc()? => {
            match a.get_or_prepare()?.indexed.find_vertex_inside_either(&b.get_or_prepare()?.indexed)? {
                Some(shared) => Some([shared; 2]),
                None => arcs::nearest_pair(&a.stored.decode()?.shape, &b.stored.decode()?.shape)?,
            }
        }
        [Some(at), _] => plane::nearest_point(&b.get_or_prepare()?.indexed, at).map(|found| [at, found]),
        [_, Some(at)] => plane::nearest_point(&a.get_or_prepare()?.indexed, at).map(|found| [found, at]),
        _ => plane::nearest_pair(&a.get_or_prepare()?.indexed, &b.get_or_prepare()?.indexed)?,
    })
}

fn farthest_points(a: GeometryArg, b: GeometryArg) -> PgResult<Option<PointPair>> {
    a.stored.check_same_srid(&b.stored, "ST_MaxDistance")?;
    plane::farthest_pair(&a.get_or_prepare()?.indexed.parts, &b.get_or_prepare()?.indexed.parts)
}

fn is_within_distance(a: GeometryArg, b: GeometryArg, limit: f64) -> PgResult<bool> {
    a.stored.check_same_srid(&b.stored, "ST_DWithin")?;
    if let (Some(a), Some(b)) = (a.stored.point(), b.stored.point()) {
        return is_within_limit(Some(distance_2d(a, b)), limit);
    }
    let [first, second] =
        [a, b].map(|of| of.stored.bounds().map(|own| bbox_from_corners(own.min.into(), own.max.into())));
    Ok(is_within_limit(first.zip(second).map(|(a, b)| bbox_distance(&a, &b)), limit)?
        && is_within_limit(distance(a, b)?, limit)?)
}

fn is_within_limit(distance: Option<f64>, limit: f64) -> PgResult<bool> {
    require(limit >= 0.0 || limit.is_nan(), "the distance is negative")?;
    Ok(distance.is_some_and(|distance| distance <= limit))
}

fn line_geometry(srid: i32, ends: impl IntoIterator<Item = geo::Coord>) -> Geometry {
    result_2d(srid, Shape::LineString(ends.into_iter().map(Coord::from).collect()))
}

/// Returns the number of parts that each segment is divided into for the densification `fraction`, or `None` if either
/// geometry is empty.
fn densification_steps(
    a: GeometryArg,
    b: GeometryArg,
    fraction: f64,
    function: &str,
) -> PgResult<Option<usize>> {
    a.stored.check_same_srid(&b.stored, function)?;
    require(fraction > 0.0 && fraction <= 1.0, "the fraction must be above 0 and at most 1")?;
    Ok((!a.stored.is_empty() && !b.stored.is_empty()).then_some(fraction.recip().round() as usize))
}

fn hausdorff_distance(a: GeometryArg, b: GeometryArg, fraction: f64) -> PgResult<Option<f64>> {
    let Some(steps) = densification_steps(a, b, fraction, "ST_HausdorffDistance")? else { return Ok(None) };
    plane::hausdorff_distance(&a.get_or_prepare()?.indexed, &b.get_or_prepare()?.indexed, steps).map(Some)
}

fn frechet_distance(a: GeometryArg, b: GeometryArg, fraction: f64) -> PgResult<Option<f64>> {
    let Some(steps) = densification_steps(a, b, fraction, "ST_FrechetDistance")? else { return Ok(None) };
    let sampled = |of: GeometryArg| -> PgResult<Vec<geo::Coord>> {
        let indexed = &of.get_or_prepare()?.indexed;
        check_vertex_count(indexed.vertex_count.saturating_mul(steps))?;
        reserve_vertex_memory(indexed.vertex_count * steps)?;
        Ok(sample_points(&indexed.parts, steps).collect())
    };
    Ok(Some(plane::frechet_distance(&sampled(a)?, &sampled(b)?)))
}

type PointPairSearchFn = fn(&Shape, &Shape) -> PgResult<Option<space::PointPair>>;

/// Runs `search` to find a pair of points in 3D, one on each geometry. A geometry without Z is assumed to be at the Z
/// of the point found on the other geometry.
fn find_pair_3d(
    env: &dyn Env,
    a: &Geometry,
    b: &Geometry,
    search: PointPairSearchFn,
) -> PgResult<Option<space::PointPair>> {
    a.check_same_srid(b, "ST_3DDistance")?;
    let (mut first, mut second) = (linearize_if_curved(&a.shape)?, linearize_if_curved(&b.shape)?);
    if a.dims.has_z && b.dims.has_z {
        return search(&first, &second);
    }
    notice(env, "a geometry without Z is taken to be at every height");
    // Move Z into M during the search, because M is interpolated but does not affect distances.
    for shape in [&mut first, &mut second] {
        shape.to_mut().edit_coords(|at| (at.z, at.m) = (0.0, at.z));
    }
    Ok(search(&first, &second)?
        .map(|pair| pair.map(|at| Coord { z: pair[usize::from(b.dims.has_z)].m, ..at })))
}

fn result_geometry_3d(a: &Geometry, b: &Geometry, shape: Shape) -> Geometry {
    Geometry { srid: a.srid, dims: Dims { has_z: a.dims.has_z || b.dims.has_z, has_m: false }, shape }
}
