//! SQL functions for overlays (intersection, union and differences), and for geometries built from noded lines.

use super::{TWO_GEOMETRY_ARGUMENTS, check_all_same_srid, require};
use crate::calls::{Geometries, argument, collect_rows_transition, declare_aggregate};
use crate::formats::wkt;
use crate::model::{Geometry, Kind, Shape};
use crate::planar::convert::{KIND_BY_DIMENSION, dimension, result_with_input_z, simplest_shape};
use crate::planar::graph::{enclosed_faces, merge_lines};
use crate::planar::overlay::{
    OverlayOperation, dissolve, overlay, overlay_on_grid, rounded_to_grid, union_polygons,
};
use crate::planar::parts::PlanarParts;
use crate::planar::repair::build_area;
use crate::planar::segments::{coord_key, midpoint, segment_tree};
use crate::planar::validity::are_simple;
use crate::types::clamp_srid;
use crate::{gathered, scalar};
use geo::{Line, LineString, Vector2DOps};
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::{FinalFn, ScalarFn};
use rustc_hash::FxHashSet;

pub fn define_objects(x: &mut ExtensionDefinition) {
    use OverlayOperation::{Difference, Intersection, SymmetricDifference, Union};
    x.function(
        &format!("st_intersection({TWO_GEOMETRY_ARGUMENTS}, gridsize float8 = -1) geometry"),
        scalar!(|a: Geometry, b: Geometry, grid: Option<f64>| overlay_two_geometries(
            &a,
            &b,
            Intersection,
            grid
        )),
    );
    x.function(
        &format!("st_difference({TWO_GEOMETRY_ARGUMENTS}, gridsize float8 = -1.0) geometry"),
        scalar!(|a: Geometry, b: Geometry, grid: Option<f64>| overlay_two_geometries(
            &a, &b, Difference, grid
        )),
    );
    let either: ScalarFn = scalar!(|a: Geometry, b: Geometry, grid: Option<f64>| overlay_two_geometries(
        &a,
        &b,
        SymmetricDifference,
        grid
    ));
    x.function(
        &format!("st_symdifference({TWO_GEOMETRY_ARGUMENTS}, gridsize float8 = -1.0) geometry"),
        either,
    );
    x.function(&format!("st_symmetricdifference({TWO_GEOMETRY_ARGUMENTS}) geometry"), either);
    let united: FinalFn = gathered!(_, |rows| {
        union_all(Geometries::from_rows(rows)?.0, rows.first().map_or(Ok(None), |row| argument(row, 1))?)
    });
    for grid in ["", ", gridsize float8"] {
        x.function(
            &format!("st_union({TWO_GEOMETRY_ARGUMENTS}{grid}) geometry"),
            scalar!(|a: Geometry, b: Geometry, grid: Option<f64>| overlay_two_geometries(
                &a, &b, Union, grid
            )),
        );
        let signature = format!("st_union(geometry{grid}) geometry");
        declare_aggregate(
            x,
            &signature,
            ("pgis_union_transfn", collect_rows_transition),
            ("pgis_union_finalfn", united),
        );
    }
    declare_aggregate(
        x,
        "st_memunion(geometry) geometry",
        ("pgis_memunion_transfn", collect_rows_transition),
        ("pgis_union_finalfn", united),
    );
    x.function(
        "st_union(geometry[]) geometry",
        scalar!(|all: Geometries| if all.0.len() == 1 {
            Ok(all.0.first().cloned())
        } else {
            union_all(all.0, None)
        }),
    );
    x.function(
        "st_unaryunion(geometry, gridsize float8 = -1.0) geometry",
        scalar!(|g: Geometry, grid: Option<f64>| if g.is_empty() {
            Ok(Some(g))
        } else {
            union_all(vec![g], grid)
        }),
    );
    x.function(
        "st_reduceprecision(geom geometry, gridsize float8) geometry",
        scalar!(|g: Geometry, grid: f64| if grid > 0.0 {
            result_with_input_z(&[&g], reduce_precision(&g.shape, grid)?)
        } else {
            Ok(g)
        }),
    );
    define_line_functions(x);
}

fn define_line_functions(x: &mut ExtensionDefinition) {
    x.function(
        "st_node(g geometry) geometry",
        scalar!(|g: Geometry| {
            require(dimension(&g.shape) == Some(1), "ST_Node takes only lines")?;
            result_with_input_z(
                &[&g],
                node_lines(PlanarParts::from_shape(&g.shape)?.filter_by_dimension(1))?
                    .to_shape_or_empty(Kind::MultiLineString),
            )
        }),
    );
    for directed in ["", ", bool"] {
        x.function(
            &format!("st_linemerge(geometry{directed}) geometry"),
            scalar!(|g: Geometry, directed: Option<bool>| {
                let merged = PlanarParts::from_lines(merge_lines(
                    &PlanarParts::from_shape(&g.shape)?.lines,
                    directed == Some(true),
                    |_| false,
                ));
                if g.is_empty() {
                    Ok(g)
                } else {
                    result_with_input_z(&[&g], merged.to_shape_or_empty(Kind::GeometryCollection))
                }
            }),
        );
    }
    x.function("st_polygonize(geometry[]) geometry", scalar!(|all: Geometries| polygonize(&all.0)));
    declare_aggregate(
        x,
        "st_polygonize(geometry) geometry",
        ("pgis_polygonize_transfn", collect_rows_transition),
        ("pgis_polygonize_finalfn", gathered!(_, |rows| polygonize(&Geometries::from_rows(rows)?.0))),
    );
    x.function(
        "st_buildarea(geometry) geometry",
        scalar!(|g: Geometry| {
            let area = PlanarParts::from_polygons(build_area(&Vec::from_iter(
                PlanarParts::from_shape(&g.shape)?.paths().cloned(),
            ))?);
            (g.is_empty() || !area.is_empty())
                .then(|| result_with_input_z(&[&g], area.to_shape_or_empty(Kind::Polygon)))
        }),
    );
    x.function(
        &format!("st_sharedpaths({TWO_GEOMETRY_ARGUMENTS}) geometry"),
        scalar!(|a: Geometry, b: Geometry| shared_paths(&a, &b)),
    );
    x.function(
        "st_bdpolyfromtext(text, int4) geometry",
        scalar!(ctx, |text: &str, srid: i32| polygon_from_boundary_text(
            text,
            clamp_srid(srid, ctx.env),
            Kind::Polygon
        )),
    );
    x.function(
        "st_bdmpolyfromtext(text, int4) geometry",
        scalar!(ctx, |text: &str, srid: i32| polygon_from_boundary_text(
            text,
            clamp_srid(srid, ctx.env),
            Kind::MultiPolygon
        )),
    );
}

/// Computes an overlay, on a fixed-precision grid if `grid` is positive.
pub fn overlay_with_optional_grid(
    a: &PlanarParts,
    b: &PlanarParts,
    operation: OverlayOperation,
    grid: Option<f64>,
) -> PgResult<PlanarParts> {
    match grid {
        Some(size) if size > 0.0 => overlay_on_grid(a, b, operation, size),
        _ => overlay(a, b, operation),
    }
}

fn overlay_two_geometries(
    a: &Geometry,
    b: &Geometry,
    operation: OverlayOperation,
    grid: Option<f64>,
) -> PgResult<Geometry> {
    let (of_a, of_b) = (dimension(&a.shape), dimension(&b.shape));
    let (function, dimension, if_b_is_empty, if_a_is_empty) = match operation {
        OverlayOperation::Intersection => ("ST_Intersection", of_a.min(of_b), b, a),
        OverlayOperation::Difference => ("ST_Difference", of_a, a, a),
        OverlayOperation::Union => ("ST_Union", of_a.max(of_b), if a.is_empty() { b } else { a }, b),
        OverlayOperation::SymmetricDifference => ("ST_SymDifference", of_a.max(of_b), a, b),
    };
    a.check_same_srid(b, function)?;
    let Some((a_bounds, b_bounds)) = a.shape.bounds().zip(b.shape.bounds()) else {
        return Ok(if b.is_empty() { if_b_is_empty } else { if_a_is_empty }.clone());
    };
    let (first, second, empty) = (
        overlay_operand(a, operation)?,
        overlay_operand(b, operation)?,
        KIND_BY_DIMENSION[dimension.unwrap_or(0)],
    );
    let keeps_both = matches!(operation, OverlayOperation::Union | OverlayOperation::SymmetricDifference);
    if keeps_both && !a_bounds.intersects(&b_bounds) && grid.is_none_or(|size| size < 0.0) {
        return result_with_input_z(
            &[a, b],
            simplest_shape([first.to_shapes(), second.to_shapes()].concat(), empty),
        );
    }
    result_with_input_z(
        &[a, b],
        overlay_with_optional_grid(&first, &second, operation, grid)?.to_shape_or_empty(empty),
    )
}

/// Converts a geometry to an overlay operand, merging the members of a collection because they may overlap. For an
/// intersection, only polygons are merged. Merging lines would round their crossing points and so bend them slightly.
/// The intersection would then miss geometries that only touch those lines.
fn overlay_operand(g: &Geometry, operation: OverlayOperation) -> PgResult<PlanarParts> {
    let parts = PlanarParts::from_shape(&g.shape)?;
    match operation {
        _ if g.kind() < Kind::GeometryCollection => Ok(parts),
        OverlayOperation::Intersection => {
            Ok(PlanarParts { polygons: union_polygons(parts.polygons)?, ..parts })
        }
        _ => dissolve(parts),
    }
}

fn combined_parts(all: &[Geometry]) -> PgResult<PlanarParts> {
    let mut parts = PlanarParts::default();
    all.iter().try_for_each(|one| PlanarParts::from_shape(&one.shape).map(|own| parts.append(own)))?;
    Ok(parts)
}

fn union_all(all: Vec<Geometry>, grid: Option<f64>) -> PgResult<Option<Geometry>> {
    check_all_same_srid(&all, "ST_Union")?;
    if all.iter().all(Geometry::is_empty) {
        return Ok(all.iter().max_by_key(|g| g.kind()).map(|g| g.with_shape(Shape::empty(g.kind()))));
    }
    let mut parts = combined_parts(&all)?;
    let empty = KIND_BY_DIMENSION[parts.dimension().unwrap_or(0)];
    parts = dissolve(parts)?;
    if let Some(size) = grid.filter(|size| *size > 0.0) {
        parts = overlay_on_grid(&parts, &PlanarParts::default(), OverlayOperation::Union, size)?;
    }
    let mut members = parts.to_shapes();
    members.sort_by_key(|member| member.kind() != Kind::Point);
    result_with_input_z(&Vec::from_iter(&all), simplest_shape(members, empty)).map(Some)
}

/// Reduces a shape's precision to a grid. Polygons are kept valid; points and lines are only rounded.
fn reduce_precision(shape: &Shape, size: f64) -> PgResult<Shape> {
    if let Shape::Collection(Kind::GeometryCollection, members) = shape {
        let mut members: Vec<Shape> =
            members.iter().map(|member| reduce_precision(member, size)).collect::<PgResult<_>>()?;
        members.retain(|member| !member.is_empty());
        return Ok(Shape::Collection(Kind::GeometryCollection, members));
    }
    let mut parts = PlanarParts::from_shape(shape)?;
    parts = match parts.polygons.is_empty() {
        true => rounded_to_grid(&parts, size),
        false => overlay_on_grid(&parts, &PlanarParts::default(), OverlayOperation::Union, size)?,
    };
    Ok(parts.to_shape_or_empty(shape.kind()))
}

/// Nodes a set of lines, so that they intersect only at vertices. The results are split only where the lines end or
/// branch.
fn node_lines(parts: PlanarParts) -> PgResult<PlanarParts> {
    let ends = parts.lines.iter().flat_map(|line| [line.0.first(), line.0.last()]).flatten();
    let ends = FxHashSet::from_iter(ends.map(|at| coord_key(*at)));
    Ok(PlanarParts::from_lines(merge_lines(&dissolve(parts)?.lines, false, |at| {
        ends.contains(&coord_key(at))
    })))
}

fn polygon_from_boundary_text(text: &str, srid: i32, kind: Kind) -> PgResult<Option<Geometry>> {
    let lines = Geometry { srid, ..wkt::read(text)? };
    require(lines.kind() == Kind::MultiLineString, "Input is not a MultiLinestring")?;
    let area = PlanarParts::from_polygons(build_area(&PlanarParts::from_shape(&lines.shape)?.lines)?);
    let shape = if kind == Kind::Polygon { area.to_shape_or_empty(kind) } else { area.to_collection(kind) };
    require(
        shape.kind() == kind,
        "Input returns more then a single polygon, try using BdMPolyFromText instead",
    )?;
    (lines.is_empty() || !area.is_empty()).then(|| result_with_input_z(&[&lines], shape)).transpose()
}

fn polygonize(all: &[Geometry]) -> PgResult<Option<Geometry>> {
    check_all_same_srid(all, "ST_Polygonize")?;
    let mut polygons = Vec::new();
    for face in enclosed_faces(&Vec::from_iter(combined_parts(all)?.paths().cloned()))? {
        // Skip faces whose lines are not noded, because they do not form a polygon.
        if are_simple(std::slice::from_ref(face.exterior()))? {
            polygons.push(face);
        }
    }
    let shape = PlanarParts::from_polygons(polygons).to_collection(Kind::GeometryCollection);
    (!all.is_empty()).then(|| result_with_input_z(&Vec::from_iter(all), shape)).transpose()
}

fn shared_paths(a: &Geometry, b: &Geometry) -> PgResult<Geometry> {
    a.check_same_srid(b, "ST_SharedPaths")?;
    require([a, b].iter().all(|g| dimension(&g.shape) == Some(1)), "ST_SharedPaths takes only lines")?;
    let other = PlanarParts::from_shape(&b.shape)?;
    let tree = segment_tree(&other.lines);
    let runs_along = |path: &LineString| {
        let own = Line::new(path[0], path[1]);
        tree.nearest_neighbor(midpoint(own).into())
            .is_some_and(|found| found.line.delta().dot_product(own.delta()) > 0.0)
    };
    let shared = overlay(&PlanarParts::from_shape(&a.shape)?, &other, OverlayOperation::Intersection)?.lines;
    let (along, against) = shared.into_iter().partition(runs_along);
    let both =
        [along, against].map(|lines| PlanarParts::from_lines(lines).to_collection(Kind::MultiLineString));
    result_with_input_z(&[a, b], Shape::Collection(Kind::GeometryCollection, both.into()))
}
