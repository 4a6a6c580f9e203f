//! What the types and forms ask about reference systems.

use crate::model::Geometry;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Env;

pub(crate) fn is_geographic(_: &dyn Env, _: i32) -> PgResult<bool> {
    Err(PgError::unsupported("spatial_ref_sys"))
}

pub(crate) fn authority(_: &dyn Env, _: i32) -> PgResult<Option<(String, i32)>> {
    Err(PgError::unsupported("spatial_ref_sys"))
}

pub(crate) fn srid_of(_: &dyn Env, _: &str, _: i32) -> PgResult<Option<i32>> {
    Err(PgError::unsupported("spatial_ref_sys"))
}

pub(crate) fn transform(_: &dyn Env, _: Geometry, _: i32) -> PgResult<Geometry> {
    Err(PgError::unsupported("spatial_ref_sys"))
}
