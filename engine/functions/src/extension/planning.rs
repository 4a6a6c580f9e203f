//! What extensions tell the planner.

use crate::Datum;
use redoubt_error::PgResult;

/// `pg_statistic.stakind` of what an [`AnalyzeFn`] returns. It lies in the range for private use.
pub const SUMMARY_KIND: i16 = 10_001;

/// A type's `typanalyze`: a summary of sampled values, none of them NULL, for a statistics target.
pub type AnalyzeFn = fn(&[&Datum], usize) -> PgResult<Vec<f32>>;

/// An operator's estimator: the share of the pairs without NULLs that pass, if one side is widened by a distance.
pub type SelectivityFn = fn([Operand<'_>; 2], f64) -> PgResult<f64>;

/// A planner support function: what follows from a call, by the called function's symbol.
pub type SupportFn = fn(&str) -> &'static [Implied];

/// What the planner knows of an operand.
#[derive(Clone, Copy)]
pub enum Operand<'a> {
    /// Its value.
    Value(&'a Datum),
    /// Its column's summary.
    Summary(&'a [f32]),
    /// Nothing.
    Unknown,
}

/// `a operator b` holds wherever `function(a, b, ...)` does. The names are of objects in the function's schema.
pub struct Implied {
    /// An operator with a commutator.
    pub operator: &'static str,
    /// A function that either operand must go through first, with the call's third argument or 0 as a distance.
    pub widening: Option<&'static str>,
}
