//! Functions that build collections, and that extract or regroup their members.

use crate::calls::{Geometries, collect_rows_transition, declare_aggregate, postgis_error};
use crate::model::{Geometry, Kind, Shape};
use crate::{gathered, scalar};
use redoubt_error::PgResult;
use redoubt_extensions::definition::{Aggregate, ExtensionDefinition};
use std::collections::BTreeMap;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_collect(geom1 geometry, geom2 geometry) geometry",
        scalar!(|a: Option<Geometry>, b: Option<Geometry>| match (a, b) {
            (Some(a), Some(b)) => collect_two(a, b)?,
            (a, b) => a.or(b),
        }),
    )
    .mark_called_on_null_input();
    x.aggregate(
        "st_memcollect(geometry) geometry",
        Aggregate { transition_function: "st_collect", final_function: None, initial_state: None },
    );
    x.function(
        "st_collect(geometry[]) geometry",
        scalar!(|all: Geometries| collect_geometries(all, "ST_Collect")),
    );
    declare_aggregate(
        x,
        "st_collect(geometry) geometry",
        ("pgis_collect_transfn", collect_rows_transition),
        (
            "pgis_collect_finalfn",
            gathered!(_, |rows| collect_geometries(Geometries::from_rows(rows)?, "ST_Collect")),
        ),
    );
    x.function(
        "st_multi(geometry) geometry",
        scalar!(|g: Geometry| g.map(|shape| match shape.kind().collection_kind() {
            Kind::GeometryCollection => shape,
            kind if shape.is_empty() => Shape::empty(kind),
            kind => Shape::Collection(kind, vec![shape]),
        })),
    );
    x.function(
        "st_forcecollection(geometry) geometry",
        scalar!(|g: Geometry| g.map(|shape| match shape {
            Shape::Collection(_, members) => Shape::Collection(Kind::GeometryCollection, members),
            _ => Shape::Collection(Kind::GeometryCollection, vec![shape]),
        })),
    );
    for number in ["", ", int4"] {
        x.function(
            &format!("st_collectionextract(geometry{number}) geometry"),
            scalar!(|g: Geometry, number: Option<i32>| collection_extract(g, number.unwrap_or(0))),
        );
    }
    x.function("st_collectionhomogenize(geometry) geometry", scalar!(|g: Geometry| g.map(homogenize)));
}

pub(crate) fn collect_geometries(Geometries(all): Geometries, function: &str) -> PgResult<Option<Geometry>> {
    let Some(first @ &Geometry { srid, dims, .. }) = all.first() else { return Ok(None) };
    for other in &all {
        first.check_same_srid(other, function)?;
        if other.dims != dims {
            return Err(postgis_error("the members of a collection must agree in having Z and M"));
        }
    }
    let shape = Shape::collection_from_members(all.into_iter().map(|g| g.shape).collect());
    Ok(Some(Geometry { srid, dims, shape }))
}

/// Implements the two-argument `ST_Collect`. Unlike with an array argument, two compound curves or curve polygons
/// produce a plain geometry collection.
fn collect_two(a: Geometry, b: Geometry) -> PgResult<Option<Geometry>> {
    let is_composite = matches!(a.shape, Shape::Collection(..));
    let mut both = collect_geometries(Geometries(vec![a, b]), "LWGEOM_collect")?;
    if is_composite && let Some(Geometry { shape: Shape::Collection(kind, _), .. }) = &mut both {
        *kind = Kind::GeometryCollection;
    }
    Ok(both)
}

/// Finds each collection, at any depth, whose members are all empty, and removes its members.
pub(super) fn clear_empty_collections(shape: &mut Shape) {
    match shape {
        Shape::Collection(_, members) if members.iter().all(Shape::is_empty) => members.clear(),
        Shape::Collection(_, members) => members.iter_mut().for_each(clear_empty_collections),
        _ => {}
    }
}

/// Returns the simplest equivalent shape: it has at most one member per geometry type, and no single-member
/// collections.
pub(crate) fn homogenize(mut shape: Shape) -> Shape {
    clear_empty_collections(&mut shape);
    let simplest = |members: Vec<Shape>| {
        <[Shape; 1]>::try_from(members).map_or_else(Shape::collection_from_members, |[only]| only)
    };
    match shape {
        _ if shape.is_empty() => Shape::empty(shape.kind()),
        Shape::Collection(Kind::GeometryCollection, _) => {
            let mut by_kind = BTreeMap::<Kind, Vec<Shape>>::new();
            shape
                .into_parts()
                .into_iter()
                .for_each(|part| by_kind.entry(part.kind()).or_default().push(part));
            simplest(by_kind.into_values().map(simplest).collect())
        }
        _ if shape.members().len() == 1 => simplest(shape.into_parts()),
        _ => shape,
    }
}

/// Extracts the points (`number` 1), lines (2) or polygons (3) of a geometry. For 0, extracts those of the highest
/// dimension present.
fn collection_extract(g: Geometry, number: i32) -> PgResult<Geometry> {
    let kind = match number {
        0 => g.shape.leaves().map(Shape::kind).filter(|kind| *kind <= Kind::Polygon).max(),
        1..=3 => Kind::from_number(number as u8),
        _ => {
            return Err(postgis_error(
                "the type to extract must be 1 for points, 2 for lines or 3 for polygons",
            ));
        }
    };
    Ok(g.map(|shape| match (&shape, kind) {
        (Shape::Collection(..), _) => {
            let members = shape.leaves().filter(|leaf| Some(leaf.kind()) == kind && !leaf.is_empty());
            Shape::Collection(
                kind.map_or(Kind::GeometryCollection, Kind::collection_kind),
                members.cloned().collect(),
            )
        }
        (_, Some(kind)) if kind != shape.kind() => Shape::empty(kind),
        _ => shape,
    }))
}
