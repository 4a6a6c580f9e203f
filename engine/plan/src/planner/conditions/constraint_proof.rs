//! Whether a table's constraints make another one needless.

use crate::builder::Builder;
use crate::facts::PlannerContext;
use crate::planner::LevelPlanner;
use redoubt_analyze::query::{Expr, Query};
use redoubt_error::PgResult;

/// Whether the predicate is true wherever all the conditions are. The proof reads nothing of `query`, in whose planner
/// it is made.
///
/// # Errors
/// Those of reading the catalogs.
pub fn is_implied(
    query: Query,
    conditions: &[&Expr],
    predicate: &Expr,
    ctx: &PlannerContext<'_>,
) -> PgResult<bool> {
    LevelPlanner::new(&mut Builder::new(ctx), query, 0.0).implies(conditions, predicate)
}
