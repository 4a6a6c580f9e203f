//! ANALYZE statistics on the contents of values: array elements, `tsvector` lexemes, and range bounds and lengths.

use super::sample::StatisticsSlot;
use redoubt_error::PgResult;
use redoubt_functions::collation::ValueOrder;
use redoubt_functions::{ArrayValue, Datum, Oid, RangeValue, Span, types};
use redoubt_statement::scope::StatementScope;
use redoubt_statement::statistics::column_statistics::sort_into_runs;
use rustc_hash::FxHashMap;

/// The `pg_statistic.stakind` code of a list of most common elements.
const STAKIND_MCELEM: i16 = 4;
const STAKIND_DECHIST: i16 = 5;
const STAKIND_RANGE_LENGTH_HISTOGRAM: i16 = 6;
const STAKIND_BOUNDS_HISTOGRAM: i16 = 7;
const TEXT_EQ_OPERATOR: Oid = 98;
const FLOAT8_LT_OPERATOR: Oid = 672;
const ELEMENTS_PER_STATISTICS_TARGET: usize = 10;
/// The maximum number of elements to sort. A larger sample is downsampled, to bound the time spent.
const MAX_SORTED_ELEMENTS: usize = 1 << 20;

/// Returns the type-specific statistics slots for a column. `values` must contain no NULLs.
pub(super) fn type_specific_slots(
    scope: &StatementScope<'_>,
    values: &[&Datum],
    target: usize,
) -> PgResult<Vec<StatisticsSlot>> {
    Ok(match values.first() {
        // The arrays in `pg_attribute.attmissingval` have different element types, which cannot be compared.
        Some(Datum::Array(first)) if !have_element_type(values, first.elem_type) => Vec::new(),
        Some(Datum::Array(first)) => match scope.catalog().sort_operators(first.elem_type)? {
            operators if operators.less == 0 => Vec::new(),
            operators => array_statistics_slots(values, first.elem_type, operators.equal, target),
        },
        Some(Datum::TsVector(_)) => Vec::from_iter(lexeme_statistics_slot(values, target)),
        Some(Datum::Range(first) | Datum::Multirange(first)) => {
            let range = scope.catalog().range_type(first.type_oid)?;
            range.map_or(Vec::new(), |range| range_slots(values, range.oid, first.bound_order(), target))
        }
        _ => Vec::new(),
    })
}

fn have_element_type(values: &[&Datum], element: Oid) -> bool {
    values.iter().all(|value| matches!(value, Datum::Array(array) if array.elem_type == element))
}

fn array_statistics_slots(values: &[&Datum], element: Oid, equal: Oid, target: usize) -> Vec<StatisticsSlot> {
    let arrays = values.iter().filter_map(|value| match value {
        Datum::Array(array) => Some(array.elems.iter()),
        _ => None,
    });
    let arrays = downsample(arrays.collect());
    let (mut all, mut array_numbers) = (Vec::new(), Vec::new());
    for (number, array) in arrays.iter().enumerate() {
        all.extend(array.clone().filter(|value| !value.is_null()));
        array_numbers.resize(all.len(), number);
    }
    let Some((sorted, runs)) = sort_into_runs(element, &all) else { return Vec::new() };
    // Each array counts once for an element. Equal elements are in the order of their arrays.
    let (mut counts, mut frequencies) = (vec![0; arrays.len()], Vec::new());
    for run in runs.iter().map(|run| &sorted[run.first_index..][..run.count]) {
        let by_array = run.chunk_by(|a, b| array_numbers[a.0] == array_numbers[b.0]);
        let frequency = by_array.inspect(|same| counts[array_numbers[same[0].0]] += 1).count();
        frequencies.extend(super::extended::fits_size_limit(run[0].1).then_some((run[0].1, frequency)));
    }
    counts.sort_unstable();
    let rows = arrays.len() as f64;
    let common = most_common_elements(frequencies, rows, target).map(|(elements, mut shares)| {
        shares.push(
            arrays.iter().filter(|array| array.as_slice().iter().any(Datum::is_null)).count() as f64 / rows,
        );
        let elements = ArrayValue::from_elems(element, elements.into_iter().cloned().collect());
        StatisticsSlot::new(STAKIND_MCELEM, equal, Some(shares), Some(elements))
    });
    let histogram =
        quantiles(&counts, target.max(2))
            .map(|count| *count as f64)
            .chain([counts.iter().sum::<usize>() as f64 / rows]);
    common
        .into_iter()
        .chain([StatisticsSlot::new(STAKIND_DECHIST, equal, Some(histogram.collect()), None)])
        .collect()
}

fn lexeme_statistics_slot(values: &[&Datum], target: usize) -> Option<StatisticsSlot> {
    let vectors = values.iter().filter_map(|value| match value {
        Datum::TsVector(vector) => Some(vector.lexemes()),
        _ => None,
    });
    let vectors = downsample(vectors.collect());
    let mut counts = FxHashMap::<&str, usize>::default();
    vectors.iter().cloned().flatten().for_each(|lexeme| *counts.entry(lexeme.text()).or_default() += 1);
    let mut counts = Vec::from_iter(counts);
    counts.sort_unstable_by_key(|(text, _)| (text.len(), *text));
    let (lexemes, shares) = most_common_elements(counts, vectors.len() as f64, target)?;
    let lexemes = ArrayValue::from_elems(types::TEXT, lexemes.into_iter().map(Datum::text).collect());
    Some(StatisticsSlot::new(STAKIND_MCELEM, TEXT_EQ_OPERATOR, Some(shares), Some(lexemes)))
}

fn downsample<T: ExactSizeIterator>(rows: Vec<T>) -> Vec<T> {
    let step = rows.iter().map(|row| row.len()).sum::<usize>().div_ceil(MAX_SORTED_ELEMENTS);
    rows.into_iter().step_by(step.max(1)).collect()
}

/// Given the sorted elements with their counts, returns the most common ones in sort order, and a list of their
/// frequencies followed by the minimum and maximum frequency.
fn most_common_elements<T: Copy>(
    runs: Vec<(T, usize)>,
    rows: f64,
    target: usize,
) -> Option<(Vec<T>, Vec<f64>)> {
    let mut runs = Vec::from_iter(runs.into_iter().enumerate());
    runs.sort_by_key(|(_, run)| std::cmp::Reverse(run.1));
    runs.truncate(target * ELEMENTS_PER_STATISTICS_TARGET);
    let extremes = [runs.last()?, runs.first()?].map(|(_, run)| run.1);
    runs.sort_by_key(|(place, _)| *place);
    let shares = runs.iter().map(|(_, run)| run.1).chain(extremes).map(|count| count as f64 / rows);
    Some((runs.iter().map(|(_, run)| run.0).collect(), shares.collect()))
}

/// Computes the bounds and length histograms of a range column. A multirange is treated as the range that covers it.
fn range_slots(values: &[&Datum], type_oid: Oid, order: ValueOrder, target: usize) -> Vec<StatisticsSlot> {
    let joined = |from: &Span, to: &Span| Span { lower: from.lower.clone(), upper: to.upper.clone() };
    let mut by_lower = Vec::from_iter(values.iter().filter_map(|value| match value {
        Datum::Range(range) | Datum::Multirange(range) => {
            Some(joined(range.spans.first()?, range.spans.last()?))
        }
        _ => None,
    }));
    let (mut by_upper, mut lengths) = (by_lower.clone(), Vec::from_iter(by_lower.iter().map(range_length)));
    by_lower.sort_by(|a, b| a.cmp_lower(b, order));
    by_upper.sort_by(|a, b| a.cmp_upper(b, order));
    lengths.sort_by(f64::total_cmp);
    let count = if lengths.len() < 2 { 0 } else { lengths.len().min(target + 1) };
    let bounds = quantiles(&by_lower, count)
        .zip(quantiles(&by_upper, count))
        .map(|(from, to)| Datum::Range(RangeValue::new(type_oid, order, [joined(from, to)].into()).into()));
    let bounds = StatisticsSlot::new(
        STAKIND_BOUNDS_HISTOGRAM,
        0,
        None,
        Some(ArrayValue::from_elems(type_oid, bounds.collect())),
    );
    let empty = 1.0 - lengths.len() as f64 / values.len() as f64;
    let lengths = ArrayValue::from_elems(
        types::FLOAT8,
        quantiles(&lengths, count).copied().map(Datum::Float8).collect(),
    );
    let lengths = StatisticsSlot::new(
        STAKIND_RANGE_LENGTH_HISTOGRAM,
        FLOAT8_LT_OPERATOR,
        Some(vec![empty]),
        Some(lengths),
    );
    if count == 0 { vec![lengths] } else { vec![bounds, lengths] }
}

/// Returns a range's length: infinity if it is unbounded, and 1 if its bounds cannot be subtracted.
fn range_length(span: &Span) -> f64 {
    let Some(bounds) = span.lower.value().zip(span.upper.value()) else { return f64::INFINITY };
    match bounds {
        (Datum::Int4(from), Datum::Int4(to)) | (Datum::Date(from), Datum::Date(to)) => {
            f64::from(*to) - f64::from(*from)
        }
        (Datum::Int8(from), Datum::Int8(to)) => *to as f64 - *from as f64,
        (Datum::Float8(from), Datum::Float8(to)) => to - from,
        (Datum::Numeric(from), Datum::Numeric(to)) => to.to_f64_lossy() - from.to_f64_lossy(),
        (Datum::Timestamp(from), Datum::Timestamp(to))
        | (Datum::TimestampTz(from), Datum::TimestampTz(to)) => (*to as f64 - *from as f64) / 1e6,
        _ => 1.0,
    }
}

/// Returns `count` evenly spaced values, from the first to the last. `count` must not be 1.
fn quantiles<T>(sorted: &[T], count: usize) -> impl Iterator<Item = &T> {
    (0..count).map(move |at| &sorted[at * (sorted.len() - 1) / (count - 1)])
}
