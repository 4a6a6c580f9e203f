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

use crate::calls::error;
use crate::model::Geometry;
use redoubt_error::PgResult;
use redoubt_extensions::definition::Definition;

/// The argument list of most functions that take two geometries.
const PAIR: &str = "geom1 geometry, geom2 geometry";

pub(crate) fn define(x: &mut Definition) {
    predicates::define(x);
    distances::define(x);
    measures::define(x);
    overlays::define(x);
    buffers::define(x);
    cutting::define(x);
    enclosing::define(x);
    generalization::define(x);
    triangles::define(x);
    validation::define(x);
    linear::define(x);
    clusters::define(x);
    tiles::define(x);
}

fn check_one_srid(all: &[Geometry], function: &str) -> PgResult<()> {
    all.iter().try_for_each(|one| all[0].check_same_srid(one, function))
}

fn require(condition: bool, message: &str) -> PgResult<()> {
    if condition { Ok(()) } else { Err(error(message)) }
}
