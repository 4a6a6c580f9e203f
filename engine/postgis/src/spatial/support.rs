//! The planner support function. It gives the bounding box condition that each spatial predicate implies, so that
//! queries with such a predicate can use an index automatically.

use super::extent::with_expanded_bbox;
use super::spheroid::Spheroid;
use crate::model::{Coord, Dims, Geometry, Shape};
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::Datum;
use redoubt_functions::extension::{ExtensionSymbol, FromDatum, ImpliedCondition};

const SUPPORT_FUNCTION_NAME: &str = "postgis_index_supportfn";

const BOXES_OVERLAP: ImpliedCondition = ImpliedCondition { operator: "&&", expand_function: None };
const BOXES_WITHIN_DISTANCE_CONDITION: ImpliedCondition =
    ImpliedCondition { operator: "&&", expand_function: Some("st_expand") };
/// The n-dimensional index condition implied by a distance predicate on X and Y. The condition uses `&&&`, which
/// compares all ordinates that both operands have. The predicate ignores Z and M, so they are removed from one operand.
const BOXES_WITHIN_XY_DISTANCE: ImpliedCondition =
    ImpliedCondition { operator: "&&&", expand_function: Some("_st_expand_xy") };
const BOXES_WITHIN_XYZ_DISTANCE: ImpliedCondition =
    ImpliedCondition { operator: "&&&", expand_function: Some("_st_expand_xyz") };

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "_st_expand_xy(geometry, float8) geometry",
        scalar!(|g: Geometry, by: f64| expanded_box_diagonal(&g, Dims::XY, by)),
    );
    x.function(
        "_st_expand_xyz(geometry, float8) geometry",
        scalar!(|g: Geometry, by: f64| expanded_box_diagonal(&g, Dims { has_m: false, ..g.dims }, by)),
    );
    x.function(
        "_st_expand(geography, float8) geography",
        scalar!(ctx, |g: &Datum, meters: f64| with_expanded_bbox(
            g,
            meters / Spheroid::for_srid(ctx.env, StoredGeometry::from_datum(g)?.srid)?.min_radius()
        )),
    );
    x.declare_function(
        &format!("{SUPPORT_FUNCTION_NAME}(internal) internal"),
        Some(ExtensionSymbol::Support(implied_conditions)),
    );
    // The support function must be installed before the functions that refer to it.
    x.functions.rotate_right(1);
    for function in &mut x.functions {
        if !implied_conditions(&function.symbol(&crate::EXTENSION)).is_empty() {
            function.with_support_function(SUPPORT_FUNCTION_NAME).cost(super::SHAPE_FUNCTION_COST);
        }
    }
}

fn implied_conditions(symbol: &str) -> &'static [ImpliedCondition] {
    let mut words = symbol.trim_start_matches("postgis:st_").split(['(', ',']);
    match (words.next().unwrap_or_default(), words.next().unwrap_or_default()) {
        ("intersects" | "touches" | "crosses" | "overlaps", "geometry") => {
            &[BOXES_OVERLAP, BOXES_WITHIN_XY_DISTANCE]
        }
        ("contains" | "containsproperly" | "covers", "geometry") => {
            &[ImpliedCondition { operator: "~", ..BOXES_OVERLAP }, BOXES_WITHIN_XY_DISTANCE]
        }
        ("within" | "coveredby", "geometry") => {
            &[ImpliedCondition { operator: "@", ..BOXES_OVERLAP }, BOXES_WITHIN_XY_DISTANCE]
        }
        ("equals" | "orderingequals", "geometry") => &[ImpliedCondition { operator: "~=", ..BOXES_OVERLAP }],
        ("dwithin" | "dfullywithin", "geometry") => {
            &[BOXES_WITHIN_DISTANCE_CONDITION, BOXES_WITHIN_XY_DISTANCE]
        }
        ("3dintersects" | "3ddwithin" | "3ddfullywithin", "geometry") => &[
            BOXES_WITHIN_DISTANCE_CONDITION,
            BOXES_WITHIN_XYZ_DISTANCE,
            ImpliedCondition { operator: "&/&", ..BOXES_WITHIN_XYZ_DISTANCE },
        ],
        ("intersects" | "covers" | "coveredby", "geography") => &[BOXES_OVERLAP],
        ("dwithin", "geography") => {
            &[ImpliedCondition { expand_function: Some("_st_expand"), ..BOXES_OVERLAP }]
        }
        _ => &[],
    }
}

/// Returns the diagonal of a geometry's bounding box, after expanding the box by `by`.
fn expanded_box_diagonal(geometry: &Geometry, dims: Dims, by: f64) -> Geometry {
    let bounds = geometry.shape.bounds().map(|bounds| bounds.expanded(Coord { z: by, ..Coord::xy(by, by) }));
    Geometry {
        srid: geometry.srid,
        dims,
        shape: Shape::LineString(bounds.map_or(Vec::new(), |bounds| vec![bounds.min, bounds.max])),
    }
}
