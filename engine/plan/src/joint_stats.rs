//! What ANALYZE has found for a statistics object.

use crate::facts::ColumnStats;
use redoubt_analyze::query::Expr;
use redoubt_catalog::common_combinations::Combination;
use std::sync::Arc;

/// The data of one object.
pub struct JointStats {
    /// Its columns, then its expressions.
    pub keys: Vec<Expr>,
    /// Of each key that is an expression, what a column has in `pg_statistic`.
    pub of_keys: Vec<Option<Arc<ColumnStats>>>,
    /// Sets of keys, by their places, with the number of their combinations.
    pub distinct: Vec<(Vec<usize>, f64)>,
    /// Sets of keys, with the share of rows in which the others determine the last.
    pub dependencies: Vec<(Vec<usize>, f64)>,
    /// The most common combinations of all keys.
    pub common: Vec<Combination>,
}
