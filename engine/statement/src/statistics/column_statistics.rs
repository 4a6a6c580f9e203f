//! Computes a column's statistics from a sample of its values, as ANALYZE stores them in `pg_statistic`.
//!
//! The estimators are PostgreSQL's (`src/backend/commands/analyze.c`): the number of distinct values by Haas and Stokes
//! ("Duj1", IBM Research Report RJ 10025, 1998), most common values only where they are significantly more common than
//! the rest in the sample, an equi-depth histogram of the other values, and the correlation between value order and
//! physical order.

use redoubt_functions::{Datum, Oid, key};

/// Values wider than this many bytes are counted, but not compared or stored.
pub(super) const WIDTH_THRESHOLD_BYTES: usize = 1024;

/// The statistics of a column, estimated from a sample.
#[derive(Clone, Debug, Default)]
pub struct ColumnStatistics {
    /// Fraction of NULLs.
    pub null_fraction: f64,
    /// Average width of the non-NULL values, in bytes.
    pub average_width: i32,
    /// `pg_statistic.stadistinct`: the number of distinct values or, if negative, their negated fraction of the rows. 0
    /// means unknown.
    pub n_distinct: f64,
    /// Most common values and their fractions of all rows, most common first.
    pub most_common_values: Vec<(Datum, f64)>,
    /// The bounds of an equi-depth histogram of the values that are not most common. Empty if there is none.
    pub histogram: Vec<Datum>,
    /// The correlation between value order and physical order. `None` if all values are equal.
    pub correlation: Option<f64>,
}

/// A sampled column.
pub(super) struct ColumnSample<'a> {
    /// The column's type, which has a sort order if `is_sortable`.
    pub type_oid: Oid,
    /// Whether the column's values can be compared.
    pub is_sortable: bool,
    /// The sampled values in physical order, each with its width in bytes.
    pub values: &'a [(&'a Datum, usize)],
    /// The number of rows in the whole table.
    pub table_rows: f64,
    /// The statistics target: the maximum number of most common values and of histogram bins.
    pub statistics_target: usize,
}

/// A run of equal values in the sorted sample.
pub struct EqualValueRun {
    /// The index of the run's first value.
    pub first_index: usize,
    /// The number of values.
    pub count: usize,
}

/// Computes a column's statistics.
pub(super) fn compute_statistics(sample: &ColumnSample<'_>) -> ColumnStatistics {
    let rows = sample.values.len();
    let present = Vec::from_iter(sample.values.iter().filter(|(value, _)| !value.is_null()));
    if rows == 0 {
        return ColumnStatistics::default();
    }
    let nulls = rows - present.len();
    let mut statistics =
        ColumnStatistics { null_fraction: nulls as f64 / rows as f64, ..ColumnStatistics::default() };
    if present.is_empty() {
        return statistics;
    }
    let total_width: usize = present.iter().map(|(_, width)| width).sum();
    statistics.average_width = (total_width as f64 / present.len() as f64).round() as i32;
    if !sample.is_sortable {
        return statistics;
    }
    let narrow: Vec<&Datum> = present
        .iter()
        .filter(|(_, width)| *width <= WIDTH_THRESHOLD_BYTES)
        .map(|(value, _)| *value)
        .collect();
    let wide = present.len() - narrow.len();
    if narrow.is_empty() {
        // Wide values are assumed to be distinct.
        statistics.n_distinct = -(1.0 - statistics.null_fraction);
        return statistics;
    }
    let Some((sorted, runs)) = sort_into_runs(sample.type_oid, &narrow) else { return statistics };
    statistics.n_distinct = estimate_distinct(sample, present.len(), wide, &runs, statistics.null_fraction);
    let mut common =
        most_common_runs(sample, rows, wide, &runs, statistics.n_distinct, statistics.null_fraction);
    common.sort_by(|a, b| b.count.cmp(&a.count).then(a.first_index.cmp(&b.first_index)));
    statistics.most_common_values = common
        .iter()
        .map(|run| (sorted[run.first_index].1.clone(), run.count as f64 / rows as f64))
        .collect();
    statistics.histogram = histogram_bounds(sample.statistics_target, &sorted, &runs, &common);
    statistics.correlation = if runs.len() > 1 { correlation(&sorted) } else { None };
    statistics
}

/// Values in order, each with its place in the input.
pub type SortedValues<'v> = Vec<(usize, &'v Datum)>;

/// Sorts values that are not NULL, and finds the runs of equal ones. Returns `None` if they have no order. It compares
/// their index keys, which lie together in memory.
pub fn sort_into_runs<'v>(
    type_oid: Oid,
    values: &[&'v Datum],
) -> Option<(SortedValues<'v>, Vec<EqualValueRun>)> {
    let (mut keys, mut ends) = (Vec::new(), Vec::with_capacity(values.len() + 1));
    ends.push(0);
    for value in values {
        key::encode(type_oid, value, false, false, &mut keys).ok()?;
        ends.push(keys.len());
    }
    // The first byte only says that the value is not NULL.
    let key_at = |place: usize| &keys[ends[place] + 1..ends[place + 1]];
    let mut order = Vec::from_iter((0..values.len()).map(|place| (key::leading_u64(key_at(place)), place)));
    order.sort_unstable();
    let mut runs: Vec<EqualValueRun> = Vec::new();
    for alike in order.chunk_by_mut(|a, b| a.0 == b.0) {
        alike.sort_by_key(|(_, place)| key_at(*place));
        for equal in alike.chunk_by(|a, b| key_at(a.1) == key_at(b.1)) {
            let first_index = runs.last().map_or(0, |last| last.first_index + last.count);
            runs.push(EqualValueRun { first_index, count: equal.len() });
        }
    }
    Some((order.into_iter().map(|(_, place)| (place, values[place])).collect(), runs))
}

/// Estimates the number of distinct values, in the form of `stadistinct`.
fn estimate_distinct(
    sample: &ColumnSample<'_>,
    present: usize,
    wide: usize,
    runs: &[EqualValueRun],
    null_fraction: f64,
) -> f64 {
    let seen = runs.len() + wide;
    let once = runs.iter().filter(|run| run.count == 1).count() + wide;
    let estimate = if once == seen {
        // No value occurs twice in the sample, so assume that the column is unique.
        return -(1.0 - null_fraction);
    } else if once == 0 {
        // Every value occurs more than once, so assume that the sample contains all values.
        seen as f64
    } else {
        let (n, d, f1) = (present as f64, seen as f64, once as f64);
        let total = sample.table_rows * (1.0 - null_fraction);
        let estimate = if total > 0.0 { n * d / (n - f1 + f1 * n / total) } else { d };
        estimate.max(d).min(total.max(d)).round()
    };
    // A count that is likely to grow with the table is stored as a fraction of the rows.
    if estimate > 0.1 * sample.table_rows { -(estimate / sample.table_rows) } else { estimate }
}

/// Returns the runs of equal sample values that qualify as most common values.
fn most_common_runs<'r>(
    sample: &ColumnSample<'_>,
    rows: usize,
    wide: usize,
    runs: &'r [EqualValueRun],
    distinct: f64,
    null_fraction: f64,
) -> Vec<&'r EqualValueRun> {
    let mut candidates: Vec<&EqualValueRun> = runs.iter().filter(|run| run.count > 1).collect();
    if candidates.len() == runs.len() && wide == 0 && distinct > 0.0 && runs.len() <= sample.statistics_target
    {
        // The sample contains every distinct value.
        return candidates;
    }
    candidates.sort_by(|a, b| b.count.cmp(&a.count).then(a.first_index.cmp(&b.first_index)));
    candidates.truncate(sample.statistics_target);
    let kept = count_significant_values(sample, rows, &candidates, distinct, null_fraction);
    candidates.truncate(kept);
    candidates
}

/// Returns how many of the candidate values, which are sorted most common first, are significantly more common than the
/// remaining values. Significant means by more than two standard deviations of a hypergeometric distribution.
fn count_significant_values(
    sample: &ColumnSample<'_>,
    rows: usize,
    candidates: &[&EqualValueRun],
    distinct: f64,
    null_fraction: f64,
) -> usize {
    let total = sample.table_rows;
    let n = rows as f64;
    if n >= total || total <= 1.0 {
        return candidates.len();
    }
    let distinct = if distinct < 0.0 { -distinct * total } else { distinct };
    let mut kept = candidates.len();
    let mut sum: f64 = candidates.iter().take(kept.saturating_sub(1)).map(|run| run.count as f64).sum();
    while kept > 0 {
        let others = distinct - (kept as f64 - 1.0);
        let mut selectivity = (1.0 - sum / n - null_fraction).clamp(0.0, 1.0);
        if others > 1.0 {
            selectivity /= others;
        }
        let expected = total * selectivity;
        let variance = n * expected * (total - expected) * (total - n) / (total * total * (total - 1.0));
        let count = candidates[kept - 1].count as f64;
        if count > selectivity * n + 2.0 * variance.max(0.0).sqrt() + 0.5 {
            break;
        }
        kept -= 1;
        if kept > 0 {
            sum -= candidates[kept - 1].count as f64;
        }
    }
    kept
}

/// Returns the bounds of an equi-depth histogram of the values that are not most common.
fn histogram_bounds(
    target: usize,
    sorted: &[(usize, &Datum)],
    runs: &[EqualValueRun],
    common: &[&EqualValueRun],
) -> Vec<Datum> {
    let bounds = (runs.len() - common.len()).min(target + 1);
    if bounds < 2 {
        return Vec::new();
    }
    let mut skipped: Vec<(usize, usize)> = common.iter().map(|run| (run.first_index, run.count)).collect();
    skipped.sort_unstable();
    let mut skipped = skipped.into_iter().peekable();
    let mut rest: Vec<&Datum> = Vec::with_capacity(sorted.len());
    let mut index = 0;
    while index < sorted.len() {
        match skipped.next_if(|(first, _)| *first == index) {
            Some((_, count)) => index += count,
            None => {
                rest.push(sorted[index].1);
                index += 1;
            }
        }
    }
    (0..bounds).map(|bound| rest[bound * (rest.len() - 1) / (bounds - 1)].clone()).collect()
}

/// Returns the correlation between the values' sort ranks and their physical positions.
fn correlation(sorted: &[(usize, &Datum)]) -> Option<f64> {
    let n = sorted.len() as f64;
    let sum_products: f64 =
        sorted.iter().enumerate().map(|(rank, (place, _))| rank as f64 * *place as f64).sum();
    let sum = (n - 1.0) * n / 2.0;
    let sum_squares = (n - 1.0) * n * (2.0 * n - 1.0) / 6.0;
    let spread = n * sum_squares - sum * sum;
    (spread > 0.0).then(|| (n * sum_products - sum * sum) / spread)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_functions::types;

    fn compute_for_values(values: &[Option<i32>], table_rows: f64) -> ColumnStatistics {
        let values = Vec::from_iter(values.iter().map(|value| value.map_or(Datum::Null, Datum::Int4)));
        let values = Vec::from_iter(values.iter().map(|value| (value, 4)));
        let sample = ColumnSample {
            type_oid: types::INT4,
            is_sortable: true,
            values: &values,
            table_rows,
            statistics_target: 100,
        };
        compute_statistics(&sample)
    }

    #[test]
    fn ascending_key_is_unique_and_fully_correlated() {
        let values: Vec<Option<i32>> = (0..1000).map(Some).collect();
        let statistics = compute_for_values(&values, 1000.0);
        assert_eq!(statistics.n_distinct, -1.0);
        assert_eq!(statistics.correlation, Some(1.0));
        assert!(statistics.most_common_values.is_empty());
        assert_eq!(statistics.histogram.len(), 101);
        assert!(matches!(statistics.histogram[0], Datum::Int4(0)));
        assert!(matches!(statistics.histogram[100], Datum::Int4(999)));
        let backwards: Vec<Option<i32>> = (0..1000).rev().map(Some).collect();
        assert_eq!(compute_for_values(&backwards, 1000.0).correlation, Some(-1.0));
    }

    #[test]
    fn a_low_cardinality_column_has_only_mcvs_and_no_histogram() {
        let values: Vec<Option<i32>> =
            (0..900).map(|i| if i % 3 == 0 { None } else { Some(i % 3) }).collect();
        let statistics = compute_for_values(&values, 90_000.0);
        assert_eq!(statistics.n_distinct, 2.0);
        assert!((statistics.null_fraction - 1.0 / 3.0).abs() < 1e-9);
        let fractions: Vec<f64> =
            statistics.most_common_values.iter().map(|(_, fraction)| *fraction).collect();
        assert_eq!(fractions, [300.0 / 900.0, 300.0 / 900.0]);
        assert!(statistics.histogram.is_empty());
    }

    #[test]
    fn dominant_value_is_the_only_most_common_value() {
        // Half of the rows are 7, the others nearly all different.
        let values: Vec<Option<i32>> =
            (0..2000).map(|i| Some(if i % 2 == 0 { 7 } else { 1000 + (i / 4) })).collect();
        let statistics = compute_for_values(&values, 1_000_000.0);
        assert_eq!(statistics.most_common_values.len(), 1);
        assert!(
            matches!(statistics.most_common_values[0], (Datum::Int4(7), fraction) if (fraction - 0.5).abs() < 1e-9)
        );
        assert!(statistics.histogram.len() > 50);
        assert!(!statistics.histogram.iter().any(|value| matches!(value, Datum::Int4(7))));
    }

    #[test]
    fn statistics_handle_empty_and_all_null_samples() {
        let nothing = compute_for_values(&[], 0.0);
        assert_eq!((nothing.null_fraction, nothing.n_distinct, nothing.histogram.len()), (0.0, 0.0, 0));
        let statistics = compute_for_values(&[None, None], 2.0);
        assert_eq!((statistics.null_fraction, statistics.n_distinct), (1.0, 0.0));
    }

    /// Tests that, for uniform draws from a known number of values, the estimated number of distinct values is within a
    /// factor of two.
    #[test]
    fn n_distinct_estimate_is_within_a_factor_of_two_for_uniform_samples() {
        let mut state = 42u64;
        let mut draw = |limit: u64| {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            ((state >> 33) % limit) as i32
        };
        for distinct in [10u64, 300, 5_000] {
            let values: Vec<Option<i32>> = (0..3000).map(|_| Some(draw(distinct))).collect();
            let got = compute_for_values(&values, 1_000_000.0).n_distinct;
            let got = if got < 0.0 { -got * 1_000_000.0 } else { got };
            let ratio = got / distinct as f64;
            assert!((0.5..2.0).contains(&ratio), "{got} for {distinct}");
        }
    }
}
