//! Proves that a table's existing constraints imply another constraint.

use super::implication::implies;
use crate::builder::Builder;
use crate::metadata::PlannerContext;
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;

/// Whether `predicate` is true whenever all `conditions` are.
///
/// # Errors
/// Fails if the catalogs cannot be read.
pub fn is_predicate_implied(
    conditions: &[&Expr],
    predicate: &Expr,
    ctx: &PlannerContext<'_>,
) -> PgResult<bool> {
    implies(&Builder::new(ctx), conditions, predicate)
}
