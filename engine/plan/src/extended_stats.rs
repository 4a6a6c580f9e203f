//! The data that ANALYZE collects for an extended statistics object.

use crate::metadata::ColumnStats;
use redoubt_analyze::query::Expr;
use redoubt_catalog::mcv_list::McvItem;
use std::sync::Arc;

/// The data of one extended statistics object.
pub struct ExtendedStats {
    /// The object's columns, followed by its expressions.
    pub keys: Vec<Expr>,
    /// For each key that is an expression, its statistics in the form that `pg_statistic` has for a column.
    pub expression_stats: Vec<Option<Arc<ColumnStats>>>,
    /// The n-distinct statistics: sets of key indexes, each with its number of distinct combinations.
    pub distinct_counts: Vec<(Vec<usize>, f64)>,
    /// The functional dependencies: sets of key indexes, each with the fraction of rows in which the other keys
    /// determine the last one.
    pub dependencies: Vec<(Vec<usize>, f64)>,
    /// The most common combinations of all keys.
    pub most_common_items: Vec<McvItem>,
}
