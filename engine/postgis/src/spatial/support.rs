//! The planner support function, which gives the bounding box condition that each predicate implies, so that the
//! predicate uses an index automatically.

use super::extent::with_margin;
use super::spheroid::Spheroid;
use crate::model::{Coord, Dims, Geometry, Shape};
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_extensions::definition::Definition;
use redoubt_functions::Datum;
use redoubt_functions::extension::{ExtensionSymbol, FromDatum, ImpliedCondition};

const SUPPORT: &str = "postgis_index_supportfn";

const OVERLAPS: ImpliedCondition = ImpliedCondition { operator: "&&", widening: None };
const NEAR: ImpliedCondition = ImpliedCondition { operator: "&&", widening: Some("st_expand") };
/// The n-dimensional index condition implied by a distance predicate on X and Y. `&&&` compares all ordinates that both
/// operands have, so the ordinates that the predicate ignores are removed from one operand.
const NEAR_IN_XY: ImpliedCondition = ImpliedCondition { operator: "&&&", widening: Some("_st_expand_xy") };
const NEAR_IN_XYZ: ImpliedCondition = ImpliedCondition { operator: "&&&", widening: Some("_st_expand_xyz") };

pub fn define(x: &mut Definition) {
    x.function(
        "_st_expand_xy(geometry, float8) geometry",
        scalar!(|g: Geometry, by: f64| diagonal(&g, Dims::XY, by)),
    );
    x.function(
        "_st_expand_xyz(geometry, float8) geometry",
        scalar!(|g: Geometry, by: f64| diagonal(&g, Dims { m: false, ..g.dims }, by)),
    );
    x.function(
        "_st_expand(geography, float8) geography",
        scalar!(ctx, |g: &Datum, meters: f64| with_margin(
            g,
            meters / Spheroid::for_srid(ctx.env, StoredGeometry::from_datum(g)?.srid)?.min_radius()
        )),
    );
    x.declare(&format!("{SUPPORT}(internal) internal"), Some(ExtensionSymbol::Support(implied_conditions)));
    // The support function must be installed before the functions that refer to it.
    x.functions.rotate_right(1);
    for function in &mut x.functions {
        if !implied_conditions(&function.symbol(&crate::EXTENSION)).is_empty() {
            function.support(SUPPORT).cost(super::COST);
        }
    }
}

fn implied_conditions(symbol: &str) -> &'static [ImpliedCondition] {
    let mut words = symbol.trim_start_matches("postgis:st_").split(['(', ',']);
    match (words.next().unwrap_or_default(), words.next().unwrap_or_default()) {
        ("intersects" | "touches" | "crosses" | "overlaps", "geometry") => &[OVERLAPS, NEAR_IN_XY],
        ("contains" | "containsproperly" | "covers", "geometry") => {
            &[ImpliedCondition { operator: "~", ..OVERLAPS }, NEAR_IN_XY]
        }
        ("within" | "coveredby", "geometry") => &[ImpliedCondition { operator: "@", ..OVERLAPS }, NEAR_IN_XY],
        ("equals" | "orderingequals", "geometry") => &[ImpliedCondition { operator: "~=", ..OVERLAPS }],
        ("dwithin" | "dfullywithin", "geometry") => &[NEAR, NEAR_IN_XY],
        ("3dintersects" | "3ddwithin" | "3ddfullywithin", "geometry") => {
            &[NEAR, NEAR_IN_XYZ, ImpliedCondition { operator: "&/&", ..NEAR_IN_XYZ }]
        }
        ("intersects" | "covers" | "coveredby", "geography") => &[OVERLAPS],
        ("dwithin", "geography") => &[ImpliedCondition { widening: Some("_st_expand"), ..OVERLAPS }],
        _ => &[],
    }
}

/// Returns the diagonal of a geometry's bounding box, after expanding the box by `by`.
fn diagonal(geometry: &Geometry, dims: Dims, by: f64) -> Geometry {
    let bounds = geometry.shape.bounds().map(|bounds| bounds.expanded(Coord { z: by, ..Coord::xy(by, by) }));
    Geometry {
        srid: geometry.srid,
        dims,
        shape: Shape::LineString(bounds.map_or(Vec::new(), |bounds| vec![bounds.min, bounds.max])),
    }
}
