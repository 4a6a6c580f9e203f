//! The planar SQL functions, grouped by family. These modules contain the signatures, the rules for empty values and
//! geometry types, and the error messages.

mod buffers;
mod clusters;
mod cutting;
mod distances;
mod enclosing;
mod generalization;
mod linear;
mod measures;
mod overlays;
mod predicates;
mod tiles;
mod triangles;
mod validation;

use crate::calls::postgis_error;
use crate::model::Geometry;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;

/// The argument list of most functions that take two geometries.
const TWO_GEOMETRY_ARGUMENTS: &str = "geom1 geometry, geom2 geometry";

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    predicates::define_objects(x);
    distances::define_objects(x);
    measures::define_objects(x);
    overlays::define_objects(x);
    buffers::define_objects(x);
    cutting::define_objects(x);
    enclosing::define_objects(x);
    generalization::define_objects(x);
    triangles::define_objects(x);
    validation::define_objects(x);
    linear::define_objects(x);
    clusters::define_objects(x);
    tiles::define_objects(x);
}

fn check_all_same_srid(all: &[Geometry], function: &str) -> PgResult<()> {
    all.iter().try_for_each(|one| all[0].check_same_srid(one, function))
}

fn require(condition: bool, message: &str) -> PgResult<()> {
    if condition { Ok(()) } else { Err(postgis_error(message)) }
}
