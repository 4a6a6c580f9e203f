//! Clustering functions. `geo`'s DBSCAN only accepts points, whereas this one accepts any geometry.

use super::{check_all_same_srid, require};
use crate::calls::{
    Geometries, argument, catch_unwind_as_error, collect_rows_transition, declare_aggregate, postgis_error,
    result_array,
};
use crate::model::{Coord, Geometry, Kind, Shape};
use crate::planar::MAX_COORDINATE;
use crate::planar::distance::{nearest_pair, pair_distance};
use crate::planar::graph::{BoxTree, UnionFind, build_box_tree};
use crate::planar::kmeans::kmeans;
use crate::planar::parts::{IndexedShape, PlanarParts};
use crate::planar::segments::expand_bbox;
use crate::{gathered, scalar};
use geo::Centroid;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::ExtensionSymbol;
use redoubt_functions::{ArrayValue, CallContext, Datum, FinalFn, ScalarFn, interrupts};
use rustc_hash::FxHashMap;

pub fn define_objects(x: &mut ExtensionDefinition) {
    let of_array: ScalarFn =
        scalar!(ctx, |all: Geometries, reach: Option<f64>| cluster_within(ctx, all.0, reach));
    let of_rows: FinalFn = gathered!(ctx, |rows| {
        cluster_within(
            ctx,
            Geometries::from_rows(rows)?.0,
            rows.first().map_or(Ok(None), |row| argument(row, 1))?,
        )
    });
    for (name, reach) in [("st_clusterintersecting", ""), ("st_clusterwithin", ", float8")] {
        x.function(&format!("{name}(geometry[]{reach}) geometry[]"), of_array);
        let signature = format!("{name}(geometry{reach}) geometry[]");
        declare_aggregate(
            x,
            &signature,
            ("pgis_cluster_transfn", collect_rows_transition),
            ("pgis_cluster_finalfn", of_rows),
        );
    }
    let by_density = ExtensionSymbol::Window(|rows| catch_unwind_as_error(|| cluster_dbscan(rows)));
    x.declare_function("st_clusterdbscan(geometry, eps float8, minpoints int4) int4", Some(by_density))
        .mark_called_on_null_input();
    let by_means = ExtensionSymbol::Window(|rows| catch_unwind_as_error(|| cluster_kmeans(rows)));
    x.declare_function(
        "st_clusterkmeans(geom geometry, k int4, max_radius float8 = NULL) int4",
        Some(by_means),
    )
    .mark_called_on_null_input();
}

struct NeighbourIndex {
    members: Vec<IndexedShape>,
    tree: BoxTree,
    max_distance: f64,
}

impl NeighbourIndex {
    fn new(
        members: impl Iterator<Item = PgResult<PlanarParts>>,
        max_distance: f64,
    ) -> PgResult<NeighbourIndex> {
        require(max_distance >= 0.0, "the distance within a cluster is negative or NULL")?;
        let members: Vec<IndexedShape> =
            members.map(|parts| parts.map(IndexedShape::new)).collect::<PgResult<_>>()?;
        Ok(NeighbourIndex { tree: build_box_tree(&members), members, max_distance })
    }

    /// Returns the geometries being clustered whose bounding boxes are within `max_distance` of the box of geometry
    /// `member`, including `member` itself.
    fn neighbour_candidates(&self, member: usize) -> impl Iterator<Item = usize> {
        let own = Some(&self.members[member]).filter(|own| own.vertex_count > 0);
        let found = own
            .map(|own| self.tree.locate_in_envelope_intersecting(expand_bbox(own.bbox, self.max_distance)));
        found.into_iter().flatten().map(|found| found.data)
    }

    fn are_within_max_distance(&self, a: usize, b: usize) -> PgResult<bool> {
        let (a, b) = (&self.members[a], &self.members[b]);
        if self.max_distance == 0.0 {
            a.intersects(b)
        } else {
            Ok(nearest_pair(a, b)?.is_some_and(|pair| pair_distance(pair) <= self.max_distance))
        }
    }

    fn has_enough_neighbors(&self, member: usize, wanted: usize) -> PgResult<bool> {
        interrupts::check()?;
        let (mut found, mut others) = (1, self.neighbour_candidates(member).filter(|other| *other != member));
        while found < wanted
            && let Some(other) = others.next()
        {
            found += usize::from(self.are_within_max_distance(member, other)?);
        }
        Ok(found >= wanted)
    }

    /// Runs DBSCAN, and returns a cluster label for each member, or `None` for noise.
    fn dbscan_labels(&self, least: usize) -> PgResult<Vec<Option<usize>>> {
        let all = 0..self.members.len();
        let is_core: Vec<bool> =
            all.clone().map(|member| self.has_enough_neighbors(member, least)).collect::<PgResult<_>>()?;
        let (mut sets, mut is_placed) = (UnionFind::new(all.len()), is_core.clone());
        for core in all.clone().filter(|member| is_core[*member]) {
            interrupts::check()?;
            for other in self.neighbour_candidates(core) {
                let may_join = if is_core[other] { other > core } else { !is_placed[other] };
                if may_join
                    && sets.find(core) != sets.find(other)
                    && self.are_within_max_distance(core, other)?
                {
                    is_placed[other] = sets.join(core, other);
                }
            }
        }
        Ok(all.map(|member| is_placed[member].then(|| sets.find(member))).collect())
    }
}

/// Returns a function that renumbers labels from 0, in order of first appearance.
fn label_renumberer() -> impl FnMut(usize) -> usize {
    let mut numbers = FxHashMap::default();
    move |label| {
        let next = numbers.len();
        *numbers.entry(label).or_insert(next)
    }
}

fn cluster_within(
    ctx: &CallContext<'_>,
    all: Vec<Geometry>,
    reach: Option<f64>,
) -> PgResult<Option<ArrayValue>> {
    check_all_same_srid(&all, "ST_ClusterWithin")?;
    let Some((srid, dims)) =
        all.first().map(|one| one.srid).zip(all.iter().map(|one| one.dims).reduce(|a, b| a.union(b)))
    else {
        return Ok(None);
    };
    let labels =
        NeighbourIndex::new(all.iter().map(|one| PlanarParts::from_shape(&one.shape)), reach.unwrap_or(0.0))?
            .dbscan_labels(1)?;
    let mut clusters: Vec<Vec<Shape>> = Vec::new();
    for (number, member) in labels.into_iter().flatten().map(label_renumberer()).zip(all) {
        clusters.resize(clusters.len().max(number + 1), Vec::new());
        clusters[number].push(member.shape);
    }
    let collection =
        |members| Geometry { srid, dims, shape: Shape::Collection(Kind::GeometryCollection, members) };
    result_array(ctx, clusters.into_iter().map(collection)).map(Some)
}

fn parts_of_row(row: &[Datum]) -> PgResult<PlanarParts> {
    argument::<Option<Geometry>>(row, 0)?
        .map_or(Ok(PlanarParts::default()), |g| PlanarParts::from_shape(&g.shape))
}

fn cluster_dbscan(rows: &[Vec<Datum>]) -> PgResult<Vec<Datum>> {
    let Some(first) = rows.first() else { return Ok(Vec::new()) };
    let (reach, least): (Option<f64>, Option<i32>) = (argument(first, 1)?, argument(first, 2)?);
    let members = NeighbourIndex::new(rows.iter().map(|row| parts_of_row(row)), reach.unwrap_or(-1.0))?;
    let least =
        usize::try_from(least.unwrap_or(-1)).map_err(|_| postgis_error("minpoints is negative or NULL"))?;
    let labels = members
        .dbscan_labels(least)?
        .into_iter()
        .zip(rows)
        .map(|(label, row)| label.filter(|_| !row[0].is_null()));
    let mut number = label_renumberer();
    Ok(labels.map(|label| label.map_or(Datum::Null, |label| Datum::Int4(number(label) as i32))).collect())
}

fn cluster_kmeans(rows: &[Vec<Datum>]) -> PgResult<Vec<Datum>> {
    let Some(first) = rows.first() else { return Ok(Vec::new()) };
    let Some(wanted) = argument::<Option<i32>>(first, 1)?.filter(|k| *k > 0) else {
        return Ok(vec![Datum::Null; rows.len()]);
    };
    let centers = rows
        .iter()
        .map(|row| argument::<Option<Geometry>>(row, 0)?.map_or(Ok(None), |g| weighted_center(&g)));
    let centers: Vec<_> = centers.collect::<PgResult<_>>()?;
    let radius = argument::<Option<f64>>(first, 2)?.filter(|radius| *radius > 0.0).unwrap_or(f64::INFINITY);
    let labels = kmeans(&Vec::from_iter(centers.iter().flatten().copied()), wanted as usize, radius)?;
    let mut numbers = labels.into_iter().map(label_renumberer());
    let results =
        centers.iter().map(|center| center.and_then(|_| numbers.next()).map_or(-1, |number| number as i32));
    Ok(results.map(Datum::Int4).collect())
}

/// Returns the point that represents a geometry in k-means: its centroid, or the center of its bounding box if it has
/// Z. The result's M is the weight, which is 1 unless the geometry is a point with its own M.
fn weighted_center(g: &Geometry) -> PgResult<Option<Coord>> {
    let centroid = PlanarParts::from_shape(&g.shape)?.into_geo().centroid();
    let Some((centroid, bounds)) = centroid.zip(g.shape.bounds()) else { return Ok(None) };
    let center =
        if g.dims.has_z { bounds.min.zip_with(bounds.max, f64::midpoint) } else { centroid.0.into() };
    let weight = if g.dims.has_m && g.kind() == Kind::Point { bounds.min.m } else { 1.0 };
    require(weight > 0.0, "ST_ClusterKMeans: the weight in M must be greater than 0")?;
    require(center.z.abs() + weight <= MAX_COORDINATE, "cannot compute with these coordinates")?;
    Ok(Some(Coord { m: weight, ..center }))
}
