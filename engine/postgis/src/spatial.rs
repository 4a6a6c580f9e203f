//! Spatial indexes and their selectivity estimates, the `geography` functions, and spatial reference systems.

mod epsg;
mod estimates;
mod extent;
mod geography;
mod measures;
mod operator_classes;
mod operators;
mod reference;
mod sphere;
mod spheroid;
mod support;
mod surface;
mod system;

pub(crate) use reference::{
    authority_and_code, is_geographic, is_north_first, srid_for_authority_code, transform,
};

use redoubt_extensions::definition::ExtensionDefinition;

/// The `pg_proc.procost` of functions that process entire shapes.
const SHAPE_FUNCTION_COST: f32 = 500.0;

/// Declares this module's SQL objects. It must run after the planar predicates are declared, because it sets their
/// planner support function.
pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    estimates::define_objects(x);
    operators::define_objects(x);
    operator_classes::define_objects(x);
    spheroid::define_objects(x);
    geography::define_objects(x);
    reference::define_objects(x);
    support::define_objects(x);
}
