//! Triangulations, Voronoi diagrams, and random points in an area.

use super::cutting::clip;
use super::require;
use crate::calls::{interruptible, postgis_error};
use crate::model::{Coord, Geometry, Kind, Shape};
use crate::planar::convert::{result_2d, result_with_input_z};
use crate::planar::hulls::{convex_hull, distinct_vertices};
use crate::planar::noding::node_paths;
use crate::planar::parts::{IndexedShape, PlanarParts};
use crate::planar::segments::{
    BBox, InterruptibleRTreeItem, compare_x_then_y, coord_key, edge_key, expand_bbox, orientation,
    point_tree, segments,
};
use crate::planar::{check_limit, check_vertex_count, reserve_vertex_memory};
use crate::scalar;
use geo::{Area, Line, LineString, Orientation, Triangle};
use redoubt_error::{PgError, PgResult};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::interrupts;
use rstar::{Envelope, RTree};
use rustc_hash::{FxHashMap, FxHashSet};
use spade::{ConstrainedDelaunayTriangulation, DelaunayTriangulation, InsertionError, Triangulation};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, RandomState};

const MAX_TRIANGULATION_POINTS: usize = 2_000_000;
/// The maximum number of points that are bulk-loaded into a triangulation. Bulk loading cannot be cancelled, and takes
/// quadratic time for points along a line or a curve.
const MAX_BULK_LOADED_SITES: usize = 1000;

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_delaunaytriangles(g1 geometry, tolerance float8 = 0.0, flags int4 = 0) geometry",
        scalar!(|g: Geometry, tolerance: f64, form: i32| result_with_input_z(
            &[&g],
            delaunay(&g, tolerance, form)?
        )),
    );
    x.function(
        "st_triangulatepolygon(g1 geometry) geometry",
        scalar!(|g: Geometry| result_with_input_z(&[&g], triangles_to_polygons(&triangulate_area(&g)?))),
    );
    let arguments = "g1 geometry, tolerance float8 = 0.0, extend_to geometry = NULL";
    x.function(
        &format!("st_voronoipolygons({arguments}) geometry"),
        scalar!(|g: Option<Geometry>, tolerance: Option<f64>, extent: Option<Geometry>| {
            g.map(|g| voronoi(&g, tolerance, extent, Kind::GeometryCollection))
        }),
    )
    .mark_called_on_null_input();
    x.function(
        &format!("st_voronoilines({arguments}) geometry"),
        scalar!(|g: Option<Geometry>, tolerance: Option<f64>, extent: Option<Geometry>| {
            g.map(|g| voronoi(&g, tolerance, extent, Kind::MultiLineString))
        }),
    )
    .mark_called_on_null_input();
    x.function(
        "st_generatepoints(area geometry, npoints int4) geometry",
        scalar!(|g: Geometry, count: i32| random_points(&g, count, RandomState::new().hash_one(0))),
    )
    .volatile();
    x.function(
        "st_generatepoints(area geometry, npoints int4, seed int4) geometry",
        scalar!(|g: Geometry, count: i32, seed: i32| {
            require(seed > 0, "the seed must be 1 or more")?;
            random_points(&g, count, seed as u64)
        }),
    );
}

/// Returns the distinct sides of the triangles, each directed away from its smaller end point.
fn distinct_edges(triangles: &[Triangle]) -> Vec<Line> {
    let mut seen = FxHashSet::default();
    let sides = triangles.iter().flat_map(Triangle::to_lines).filter(|side| seen.insert(edge_key(*side)));
    sides
        .map(|side| {
            if compare_x_then_y(&side.start, &side.end).is_lt() {
                side
            } else {
                Line::new(side.end, side.start)
            }
        })
        .collect()
}

/// Builds the Delaunay triangulation of distinct points (sites). It is empty if they are collinear. A sample is
/// bulk-loaded. The remaining points are inserted in rounds that each double the triangulation's size, with nearby
/// points inserted consecutively (Amenta, Choi and Rote, 2003).
pub fn build_triangulation(mut sites: Vec<geo::Coord>) -> PgResult<DelaunayTriangulation<geo::Coord>> {
    check_limit(sites.len(), MAX_TRIANGULATION_POINTS, "points to triangulate")?;
    reserve_vertex_memory(sites.len())?;
    let is_sampled = sites.len() > MAX_BULK_LOADED_SITES;
    if is_sampled {
        sites.sort_by_cached_key(|at| BuildHasherDefault::<DefaultHasher>::new().hash_one(coord_key(*at)));
    }
    let is_aside = |at: &usize| orientation(sites[0], sites[1], sites[*at]) != Orientation::Collinear;
    let Some(aside) = (2..sites.len()).find(is_aside) else { return Ok(DelaunayTriangulation::new()) };
    if is_sampled {
        sites.swap(2, aside);
    }
    let mut count = sites.len().min(MAX_BULK_LOADED_SITES);
    let mut mesh =
        DelaunayTriangulation::bulk_load_stable(sites[..count].to_vec()).map_err(triangulation_error)?;
    while count < sites.len() {
        for InterruptibleRTreeItem(site) in point_tree(sites[count..].iter().take(count).copied()) {
            interrupts::check()?;
            mesh.insert(geo::Coord::from(site)).map_err(triangulation_error)?;
        }
        count *= 2;
    }
    Ok(mesh)
}

fn triangulation_error(reason: InsertionError) -> PgError {
    postgis_error("could not triangulate these coordinates").detail(reason.to_string())
}

fn mesh_triangles(mesh: &impl Triangulation<Vertex = geo::Coord>) -> Vec<Triangle> {
    let from_least = |mut corners: [geo::Coord; 3]| {
        let least = (0..3).min_by(|a, b| compare_x_then_y(&corners[*a], &corners[*b]));
        corners.rotate_left(least.unwrap_or(0));
        Triangle::from(corners)
    };
    mesh.inner_faces().map(|face| from_least(face.vertices().map(|vertex| *vertex.data()))).collect()
}

fn triangles_to_polygons(triangles: &[Triangle]) -> Shape {
    PlanarParts::from_polygons(interruptible(triangles).map(|one| one.to_polygon()).collect())
        .to_collection(Kind::GeometryCollection)
}

/// Returns the vertices, omitting those that are closer than `tolerance` to an earlier one.
fn vertices_with_min_spacing(parts: &PlanarParts, tolerance: f64) -> PgResult<Vec<geo::Coord>> {
    if tolerance <= 0.0 {
        return Ok(distinct_vertices(parts));
    }
    let (mut kept, mut tree) = (Vec::new(), RTree::<[f64; 2]>::new());
    for site in distinct_vertices(parts) {
        interrupts::check()?;
        if tree.locate_within_distance(site.into(), tolerance.powi(2).next_down()).next().is_none() {
            tree.insert(site.into());
            kept.push(site);
        }
    }
    Ok(kept)
}

fn delaunay(g: &Geometry, tolerance: f64, form: i32) -> PgResult<Shape> {
    let sites = vertices_with_min_spacing(&PlanarParts::from_shape(&g.shape)?, tolerance)?;
    let triangles = mesh_triangles(&build_triangulation(sites.clone())?);
    match form {
        0 => Ok(triangles_to_polygons(&triangles)),
        1 => {
            let lines = if triangles.is_empty() {
                LineString(sites).lines().collect()
            } else {
                distinct_edges(&triangles)
            };
            Ok(PlanarParts::from_lines(lines.into_iter().map(Into::into).collect())
                .to_collection(Kind::MultiLineString))
        }
        2 => {
            let ring = |one: &Triangle| one.to_array().into_iter().cycle().take(4).map(Coord::from).collect();
            Ok(Shape::Collection(
                Kind::Tin,
                interruptible(&triangles).map(ring).map(Shape::Triangle).collect(),
            ))
        }
        _ => Err(postgis_error(format!(
            "flags is {form}, but must be 0 for polygons, 1 for lines or 2 for a TIN"
        ))),
    }
}

fn triangulate_area(g: &Geometry) -> PgResult<Vec<Triangle>> {
    let area = IndexedShape::new(PlanarParts::from_shape(&g.shape)?.filter_by_dimension(2));
    let outline = PlanarParts::from_lines(node_paths(&Vec::from_iter(area.parts.rings().cloned()))?);
    let mut mesh = ConstrainedDelaunayTriangulation::from(build_triangulation(distinct_vertices(&outline))?);
    let vertices: FxHashMap<_, _> = mesh.vertices().map(|at| (coord_key(*at.data()), at.fix())).collect();
    for side in segments(&outline.lines).filter(|_| !vertices.is_empty()) {
        interrupts::check()?;
        mesh.add_constraint(vertices[&coord_key(side.line.start)], vertices[&coord_key(side.line.end)]);
    }
    let mut all = mesh_triangles(&mesh);
    all.retain(|one| {
        area.area_covers(one.to_array().into_iter().fold(geo::Coord::zero(), |sum, at| sum + at) / 3.0)
    });
    Ok(all)
}

/// Computes a Voronoi diagram. Four distant sites are added to close the outer cells, which would otherwise be
/// unbounded. Those cells then end outside the clipping box.
fn voronoi(g: &Geometry, tolerance: Option<f64>, extent: Option<Geometry>, kind: Kind) -> PgResult<Geometry> {
    let tolerance = tolerance
        .filter(|given| *given >= 0.0)
        .ok_or_else(|| postgis_error("Tolerance must be a positive number."))?;
    let parts = PlanarParts::from_shape(&g.shape)?;
    let mut sites = vertices_with_min_spacing(&parts, tolerance)?;
    let Some(own) = parts.bbox().filter(|_| sites.len() > 1) else {
        return Ok(result_2d(g.srid, Shape::empty(Kind::GeometryCollection)));
    };
    let size = |of: BBox| (of.upper()[0] - of.lower()[0]).max(of.upper()[1] - of.lower()[1]);
    let asked = extent
        .map(|extent| PlanarParts::from_shape(&extent.shape))
        .transpose()?
        .and_then(|parts| parts.bbox());
    let frame = expand_bbox(own, size(own)).merged(&asked.unwrap_or(own));
    sites.extend(PlanarParts::from_bbox(expand_bbox(frame, 4.0 * size(frame))).coords().take(4));
    let (mesh, mut all, mut seen) =
        (build_triangulation(sites)?, PlanarParts::default(), FxHashSet::default());
    for site in mesh.vertices().filter(|site| own.contains_point(&(*site.data()).into())) {
        interrupts::check()?;
        let centers =
            site.out_edges().filter_map(|edge| edge.face().as_inner()).map(|face| face.circumcenter());
        let mut cell =
            convex_hull(&PlanarParts::from_points(centers.map(|at| (at.x, at.y).into()).collect()))
                .filter_by_dimension(2);
        if kind == Kind::MultiLineString {
            let sides = cell.segments().map(|side| side.line).filter(|side| seen.insert(edge_key(*side)));
            cell = PlanarParts::from_lines(sides.map(Into::into).collect());
        }
        let is_inside = cell.bbox().is_some_and(|own| frame.contains_envelope(&own));
        all.append(if is_inside { cell } else { clip(&cell, frame, None)? });
    }
    Ok(result_2d(g.srid, all.to_collection(kind)))
}

fn random_points(g: &Geometry, count: i32, seed: u64) -> PgResult<Option<Geometry>> {
    require(matches!(g.kind(), Kind::Polygon | Kind::MultiPolygon), "ST_GeneratePoints fills only polygons")?;
    let (triangles, count) = (triangulate_area(g)?, count.max(0) as usize);
    if count == 0 || triangles.is_empty() {
        return Ok(None);
    }
    check_vertex_count(count)?;
    reserve_vertex_memory(count)?;
    let (mut whole, mut areas_before) = (0.0, Vec::new());
    for triangle in &triangles {
        areas_before.push(whole);
        whole += triangle.unsigned_area();
    }
    let points = interruptible(0..count).map(|index| {
        let hash = |draw: u8| BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, index, draw));
        let [which, u, v] = [0, 1, 2].map(|draw| hash(draw) as f64 / u64::MAX as f64);
        let [a, b, c] =
            triangles[areas_before.partition_point(|before| *before <= which * whole) - 1].to_array();
        a + (b - a) * u.max(v) + (c - b) * u.min(v)
    });
    Ok(Some(result_2d(g.srid, PlanarParts::from_points(points.collect()).to_collection(Kind::MultiPoint))))
}
