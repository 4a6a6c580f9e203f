//! Planner hooks for extensions: statistics, selectivity estimation and support functions.

use crate::Datum;
use redoubt_error::PgResult;

/// The `pg_statistic.stakind` of the summary that an [`AnalyzeFn`] returns. It is in the range reserved for private
/// use.
pub const EXTENSION_SUMMARY_STAKIND: i16 = 10_001;

/// A type's `typanalyze` function: computes a statistics summary from non-NULL sample values and a statistics target.
pub type AnalyzeFn = fn(&[&Datum], usize) -> PgResult<Vec<f32>>;

/// An operator's selectivity estimator: returns the fraction of non-NULL operand pairs that match. The `f64` argument
/// is a distance by which one operand is enlarged before the test.
pub type SelectivityFn = fn([Operand<'_>; 2], f64) -> PgResult<f64>;

/// A planner support function: given the called function's symbol, returns the operator conditions that the call
/// implies.
pub type SupportFn = fn(&str) -> &'static [ImpliedCondition];

/// The information that the planner has about an operand.
#[derive(Clone, Copy)]
pub enum Operand<'a> {
    /// The operand's value is known.
    Value(&'a Datum),
    /// The operand is a column, with the statistics that its type's `typanalyze` function computed.
    ColumnStatistics(&'a [f32]),
    /// Nothing is known about the operand.
    Unknown,
}

/// An operator condition implied by a function call: `a operator b` is true whenever `function(a, b, ...)` is. Names
/// refer to objects in the function's schema.
pub struct ImpliedCondition {
    /// The name of the operator, which must have a commutator.
    pub operator: &'static str,
    /// The name of a function, if any, that expands one operand by a distance before the operator is applied. The
    /// distance is the call's third argument, or 0 if it has none.
    pub expand_function: Option<&'static str>,
}
