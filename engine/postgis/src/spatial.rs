//! Indexes and their estimates, the functions of `geography`, and reference systems.

mod classes;
mod epsg;
mod estimates;
mod extent;
mod geography;
mod measures;
mod operators;
mod reference;
mod sphere;
mod spheroid;
mod support;
mod surface;
mod system;

pub(crate) use reference::{authority, is_geographic, is_north_first, srid_of, transform};

use redoubt_extensions::definition::Definition;

/// `pg_proc.procost` of what looks at whole shapes.
const COST: f32 = 500.0;

/// It comes after the planar predicates, which it gives their support function.
pub(crate) fn define(x: &mut Definition) {
    estimates::define(x);
    operators::define(x);
    classes::define(x);
    spheroid::define(x);
    geography::define(x);
    reference::define(x);
    support::define(x);
}
