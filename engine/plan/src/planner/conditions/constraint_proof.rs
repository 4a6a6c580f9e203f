//! Proves that a table's existing constraints imply another constraint.

use super::implication::implies;
use crate::builder::Builder;
use crate::metadata::PlannerContext;
use redoubt_analyze::query::{Expr, Query};
use redoubt_error::PgResult;

/// Whether `predicate` is true whenever all `conditions` are. The query does not affect the proof.
///
/// # Errors
/// Fails if the catalogs cannot be read.
pub fn is_predicate_implied(
    _query: Query,
    conditions: &[&Expr],
    predicate: &Expr,
    ctx: &PlannerContext<'_>,
) -> PgResult<bool> {
    implies(&Builder::new(ctx), conditions, predicate)
}
