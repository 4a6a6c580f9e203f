//! A column's statistics.

use redoubt_functions::Datum;

/// Statistics of one column (`pg_statistic`).
#[derive(Clone, Debug, Default)]
pub struct ColumnStats {
    /// Fraction of NULLs.
    pub null_fraction: f64,
    /// Average width in bytes.
    pub width: i32,
    /// Distinct values: positive a count, negative a fraction of the rows, 0 unknown.
    pub distinct: f64,
    /// Most common values and their frequencies.
    pub common: Vec<(Datum, f64)>,
    /// The same of the elements of arrays or `tsvector`s, among the rows that are not NULL.
    pub elements: Vec<(Datum, f64)>,
    /// Histogram bounds of the values that are not most common.
    pub histogram: Vec<Datum>,
    /// Correlation of physical and logical order, if computed.
    pub correlation: Option<f64>,
    /// What the type's own function for ANALYZE has returned.
    pub summary: Vec<f32>,
}
