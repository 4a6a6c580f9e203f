//! Proves that a table's existing constraints imply another constraint.

use crate::builder::Builder;
use crate::metadata::PlannerContext;
use crate::planner::LevelPlanner;
use redoubt_analyze::query::{Expr, Query};
use redoubt_error::PgResult;

/// Whether `predicate` is true whenever all `conditions` are. `query` is only used to create a planner, and does not
/// affect the proof.
///
/// # Errors
/// Fails if the catalogs cannot be read.
pub fn is_predicate_implied(
    query: Query,
    conditions: &[&Expr],
    predicate: &Expr,
    ctx: &PlannerContext<'_>,
) -> PgResult<bool> {
    LevelPlanner::new(&mut Builder::new(ctx), query, 0.0).implies(conditions, predicate)
}
