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

pub(crate) use reference::{authority, is_geographic, is_north_first, srid_for_authority_code, transform};

use redoubt_extensions::definition::Definition;

/// The `pg_proc.procost` of functions that process entire shapes.
const COST: f32 = 500.0;

/// Declares this module's objects. It must run after the planar predicates are declared, because it sets their support
/// function.
pub(crate) fn define(x: &mut Definition) {
    estimates::define(x);
    operators::define(x);
    operator_classes::define(x);
    spheroid::define(x);
    geography::define(x);
    reference::define(x);
    support::define(x);
}
