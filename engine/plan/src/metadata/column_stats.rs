//! A column's statistics.

use redoubt_functions::Datum;

/// Statistics of one column (`pg_statistic`).
#[derive(Clone, Debug, Default)]
pub struct ColumnStats {
    /// Fraction of NULLs.
    pub null_fraction: f64,
    /// Average width in bytes.
    pub width: i32,
    /// The number of distinct values if positive, their fraction of the rows if negative, or 0 if unknown.
    pub n_distinct: f64,
    /// Most common values and their frequencies.
    pub most_common_values: Vec<(Datum, f64)>,
    /// The most common elements of arrays or `tsvector`s, and their frequencies among the non-NULL rows.
    pub most_common_elements: Vec<(Datum, f64)>,
    /// Histogram bounds of the values that are not most common.
    pub histogram: Vec<Datum>,
    /// Correlation of physical and logical order, if computed.
    pub correlation: Option<f64>,
    /// Type-specific statistics, as returned by the type's own ANALYZE function.
    pub type_specific_stats: Vec<f32>,
}
