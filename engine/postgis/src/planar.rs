//! Planar computations on `geometry`: predicates, measurements, overlays and so on. See `planar/README.md` for an
//! overview.

mod arcs;
mod area;
mod buffer;
mod concave;
mod convert;
mod distance;
mod distance_3d;
mod fill;
mod functions;
mod graph;
mod hulls;
mod kmeans;
mod matrix;
mod noding;
mod overlay;
mod parts;
mod prepared;
mod relate;
mod repair;
mod runs;
mod segments;
mod simplify;
mod validity;
mod visvalingam;

pub(crate) use distance_3d::{nearest_m_value, pair_distance_3d};
pub(crate) use functions::define_objects;

use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::memory;

/// The maximum number of vertices that one operation may add.
const MAX_VERTICES: usize = 10_000_000;
/// The largest allowed coordinate. Computing an intersection multiplies three coordinates, which must not overflow.
const MAX_COORDINATE: f64 = 1e100;
/// The approximate working memory per vertex, including its segment, its index entries and their copies.
const WORKING_BYTES_PER_VERTEX: usize = 256;

fn check_limit(count: usize, limit: usize, what: &str) -> PgResult<()> {
    if count > limit {
        return Err(PgError::new(
            code::PROGRAM_LIMIT_EXCEEDED,
            format!("geometric operation needs too many {what}"),
        )
        .detail(format!("The limit is {limit}.")));
    }
    Ok(())
}

fn check_vertex_count(count: usize) -> PgResult<()> {
    check_limit(count, MAX_VERTICES, "vertices")
}

/// Reserves the working memory for a computation on `count` vertices.
fn reserve_vertex_memory(count: usize) -> PgResult<()> {
    memory::check_allocation(count.saturating_mul(WORKING_BYTES_PER_VERTEX))
}

fn is_coordinate_in_range(at: geo::Coord) -> bool {
    at.x.abs() <= MAX_COORDINATE && at.y.abs() <= MAX_COORDINATE
}

fn check_coordinate_range<'a>(coords: impl IntoIterator<Item = &'a geo::Coord>) -> PgResult<()> {
    if coords.into_iter().all(|at| is_coordinate_in_range(*at)) {
        return Ok(());
    }
    Err(crate::calls::postgis_error("cannot compute with these coordinates")
        .detail(format!("X and Y must be between -{MAX_COORDINATE:e} and {MAX_COORDINATE:e}.")))
}
