//! SQL functions that remove, add and snap the vertices of lines and rings.

use super::{TWO_GEOMETRY_ARGUMENTS, require};
use crate::calls::postgis_error;
use crate::model::{Coord, Geometry, Kind, Shape};
use crate::planar::convert::{
    distance_2d, interpolate, linearize_if_curved, result_with_input_z, to_line_string,
};
use crate::planar::hulls::distinct_vertices;
use crate::planar::parts::PlanarParts;
use crate::planar::segments::{
    IndexedPoint, InterruptibleRTreeItem, bbox_of_coords, closest_point_fraction, coord_key, expand_bbox,
    point_tree, segment_tree,
};
use crate::planar::simplify::{PathRole, map_paths, simplify, simplify_preserving_topology};
use crate::planar::visvalingam::{effective_areas, polygon_hulls};
use crate::planar::{check_vertex_count, reserve_vertex_memory};
use crate::scalar;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::interrupts;
use rstar::RTree;
use rustc_hash::FxHashSet;

pub fn define_objects(x: &mut ExtensionDefinition) {
    for keep_collapsed in ["", ", bool"] {
        x.function(
            &format!("st_simplify(geometry, float8{keep_collapsed}) geometry"),
            scalar!(|g: Geometry, tolerance: f64, keep_collapsed: Option<bool>| {
                let simple = simplify(&g.shape, tolerance, keep_collapsed == Some(true))?;
                (simple.is_empty() == g.is_empty()).then(|| g.with_shape(simple))
            }),
        );
    }
    x.function(
        "st_simplifypreservetopology(geometry, float8) geometry",
        scalar!(|g: Geometry, tolerance: f64| simplify_preserve_topology(&g, tolerance)),
    );
    x.function(
        "st_simplifyvw(geometry, float8) geometry",
        scalar!(|g: Geometry, area: f64| simplify_by_area(&g, area, false)),
    );
    x.function(
        "st_seteffectivearea(geometry, float8 = '-1', int4 = 1) geometry",
        scalar!(|g: Geometry, area: f64, sets_m: i32| simplify_by_area(&g, area, sets_m != 0)),
    );
    x.function(
        "st_simplifypolygonhull(geom geometry, vertex_fraction float8, is_outer bool = true) geometry",
        scalar!(|g: Geometry, fraction: f64, is_outer: bool| polygon_hull(g, fraction.abs(), is_outer)),
    );
    x.function(
        "st_chaikinsmoothing(geometry, int4 = 1, bool = false) geometry",
        scalar!(|g: Geometry, rounds: i32, keep_ends: bool| smooth(&g, rounds, keep_ends)),
    );
    x.function(
        "st_segmentize(geometry, float8) geometry",
        scalar!(|g: Geometry, longest: f64| segmentize(&g, longest)),
    );
    x.function(
        &format!("st_snap({TWO_GEOMETRY_ARGUMENTS}, float8) geometry"),
        scalar!(|g: Geometry, to: Geometry, tolerance: f64| snap(&g, &to, tolerance)),
    );
}

fn simplify_preserve_topology(g: &Geometry, tolerance: f64) -> PgResult<Geometry> {
    require(tolerance >= 0.0, "the tolerance is negative")?;
    PlanarParts::from_shape(&g.shape)?;
    Ok(g.with_shape(match simplify_preserving_topology(&*linearize_if_curved(&g.shape)?, tolerance)? {
        Shape::Collection(kind, mut members) if members.len() == 1 && kind <= Kind::MultiPolygon => {
            members.remove(0)
        }
        simple => simple,
    }))
}

/// Removes the vertices whose effective area is below `threshold`. A shell keeps enough vertices to remain a ring.
fn simplify_by_area(g: &Geometry, threshold: f64, sets_m: bool) -> PgResult<Geometry> {
    PlanarParts::from_shape(&g.shape)?;
    let mut dims = g.dims;
    let shape = map_paths(&g.shape, &mut |path, role| {
        if path.len() < 3 && g.kind() == Kind::LineString {
            return Ok(path.to_vec());
        }
        dims.has_m |= sets_m;
        let areas = effective_areas(path, if role == PathRole::OuterRing { 4 } else { 2 })?;
        let kept = path.iter().zip(areas).filter(|(_, area)| *area >= threshold.max(0.0));
        let kept = Vec::from_iter(
            kept.map(|(at, area)| Coord { m: if sets_m { area.min(f32::MAX.into()) } else { at.m }, ..*at }),
        );
        Ok(if role == PathRole::Hole && kept.len() < role.min_vertices() { Vec::new() } else { kept })
    })?;
    Ok(Geometry { srid: g.srid, dims, shape })
}

fn polygon_hull(g: Geometry, fraction: f64, is_outer: bool) -> PgResult<Geometry> {
    let kind = linearize_if_curved(&g.shape)?.kind();
    require(
        matches!(kind, Kind::Polygon | Kind::MultiPolygon),
        "ST_SimplifyPolygonHull takes only polygons",
    )?;
    if fraction >= 1.0 {
        return Ok(g);
    }
    let hulls = PlanarParts::from_polygons(polygon_hulls(
        &PlanarParts::from_shape(&g.shape)?.polygons,
        fraction,
        is_outer,
    )?);
    result_with_input_z(
        &[&g],
        if kind == Kind::Polygon { hulls.to_shape_or_empty(kind) } else { hulls.to_collection(kind) },
    )
}

/// Smooths a geometry with Chaikin's corner-cutting algorithm, in all four ordinates.
fn smooth(g: &Geometry, rounds: i32, keep_ends: bool) -> PgResult<Geometry> {
    require(
        (1..=5).contains(&rounds),
        "Number of iterations must be between 1 and 5 : LWGEOM_ChaikinSmoothing",
    )?;
    reserve_vertex_memory(g.shape.coords().count() << rounds)?;
    let once = &mut |path: &[Coord], role| {
        let cuts = path
            .windows(2)
            .flat_map(|ends| [0.25, 0.75].map(|fraction| interpolate(ends[0], ends[1], fraction)));
        let mut cut: Vec<Coord> = cuts.collect();
        match &mut cut[..] {
            [first, .., last] if keep_ends || role == PathRole::Line => {
                (*first, *last) = (path[0], path[path.len() - 1])
            }
            _ => cut.push(*cut.first().unwrap_or(&path[0])),
        }
        Ok(cut)
    };
    Ok(g.with_shape((0..rounds).try_fold(g.shape.clone(), |shape, _| map_paths(&shape, once))?))
}

fn segmentize(g: &Geometry, longest: f64) -> PgResult<Geometry> {
    if longest <= 0.0 && !matches!(g.kind(), Kind::Point | Kind::MultiPoint) {
        return Err(postgis_error("the greatest length of a segment must be above 0"));
    }
    let mut count: usize = 0;
    let shape = map_paths(&g.shape, &mut |path, _| {
        let mut divided = vec![path[0]];
        for ends in path.windows(2).filter(|ends| ends[0] != ends[1] || path.len() == 2) {
            let steps = ((distance_2d(ends[0], ends[1]) / longest).ceil() as usize).max(1);
            count = count.saturating_add(steps - 1);
            check_vertex_count(count)?;
            reserve_vertex_memory(steps)?;
            divided.extend((1..=steps).map(|step| interpolate(ends[0], ends[1], step as f64 / steps as f64)));
        }
        Ok(if divided.len() < path.len().min(4) { path.to_vec() } else { divided })
    })?;
    Ok(g.with_shape(shape))
}

fn snap(g: &Geometry, to: &Geometry, tolerance: f64) -> PgResult<Geometry> {
    if g.srid != to.srid {
        return Err(postgis_error(format!(
            "lwgeom_snap: Operation on mixed SRID geometries ({} != {})",
            g.srid, to.srid
        )));
    }
    PlanarParts::from_shape(&g.shape)?;
    let targets = point_tree(distinct_vertices(&PlanarParts::from_shape(&to.shape)?));
    let mut shape =
        map_paths(&*linearize_if_curved(&g.shape)?, &mut |path, _| snap_path(path, &targets, tolerance))?;
    shape.edit_leaves(&mut |leaf| {
        if let Shape::Point(Some(at)) = leaf {
            *at = snap_vertex(*at, &targets, tolerance).unwrap_or(*at);
        }
    });
    Ok(g.with_shape(shape))
}

fn snap_vertex(at: Coord, targets: &RTree<IndexedPoint>, tolerance: f64) -> Option<Coord> {
    let &InterruptibleRTreeItem([x, y]) = targets.nearest_neighbor([at.x, at.y])?;
    Some(Coord { x, y, ..at }).filter(|target| distance_2d(at, *target) < tolerance)
}

/// Snaps a path to the points `targets`. For each target, the nearest vertex within `tolerance` moves onto it. A target
/// that receives no vertex is inserted into its nearest segment.
fn snap_path(original: &[Coord], targets: &RTree<IndexedPoint>, tolerance: f64) -> PgResult<Vec<Coord>> {
    let (mut path, mut taken) = (original.to_vec(), FxHashSet::default());
    let mut moves: Vec<_> = (0..path.len())
        .filter_map(|index| Some((index, snap_vertex(path[index], targets, tolerance)?)))
        .collect();
    moves.sort_by(|a, b| distance_2d(path[a.0], a.1).total_cmp(&distance_2d(path[b.0], b.1)));
    let mut moved = FxHashSet::default();
    for (index, target) in moves {
        // Equal vertices move together, so that rings stay closed.
        if taken.insert(coord_key(target.into())) || moved.contains(&coord_key(path[index].into())) {
            moved.insert(coord_key(std::mem::replace(&mut path[index], target).into()));
        }
    }
    let line = to_line_string(&path);
    let Some(window) = bbox_of_coords(&line).filter(|_| path.len() > 1 && tolerance > 0.0) else {
        return Ok(path);
    };
    let tree = segment_tree([&line]);
    let mut places: Vec<(usize, f64, Coord)> =
        path.iter().enumerate().map(|(index, at)| (index, 0.0, *at)).collect();
    for &InterruptibleRTreeItem([x, y]) in targets
        .locate_in_envelope(expand_bbox(window, tolerance))
        .filter(|at| !taken.contains(&coord_key(at.0.into())))
    {
        interrupts::check()?;
        if let Some((near, squared)) = tree.nearest_neighbor_with_distance_2([x, y])
            && squared.sqrt() < tolerance
        {
            let fraction = closest_point_fraction(near.line, (x, y).into());
            let at = Coord {
                x,
                y,
                ..interpolate(path[near.index_in_path], path[near.index_in_path + 1], fraction)
            };
            places.extend((0.0 < fraction && fraction < 1.0).then_some((near.index_in_path, fraction, at)));
        }
    }
    places.sort_by(|a, b| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1)));
    Ok(places.into_iter().map(|place| place.2).collect())
}
