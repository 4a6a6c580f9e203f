//! Functions and operators of ranges and multiranges.
//!
//! Both are represented as lists of non-empty intervals, called spans, so one function implements an operator for every
//! combination of the two.

use crate::aggregate::{AggState, FinalFnTable, InternalState, TransitionFnTable};
use crate::args::{DateArg, TimestampArg, TimestampTzArg, arg, builtins};
use crate::numeric::Numeric;
use crate::range::io::multirange_from_spans;
use crate::range::{
    Bound, PositionInTypeOrder, RangeValue, Span, cmp_spans, covering_span, difference, intersection,
    result_range_type,
};
use crate::set_returning::{Rows, SrfTable};
use crate::{CallContext, Datum};
use redoubt_error::{PgError, PgResult, code};
use std::cmp::Ordering;
use std::sync::Arc;

fn data_exception_error(message: &str) -> PgError {
    PgError::new(code::DATA_EXCEPTION, message)
}

/// The range constructors, such as `int4range(1, 10, '[]')`. A NULL bound is infinite.
fn construct_range(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (lower_inclusive, upper_inclusive) = match args.get(2) {
        None => (true, false),
        Some(Datum::Null) => {
            return Err(data_exception_error("range constructor flags argument must not be null"));
        }
        Some(flags) => parse_bound_flags(flags.as_str()?)?,
    };
    let (range, order) = result_range_type(ctx)?;
    let bound = |at: usize, inclusive: bool| -> PgResult<Bound> {
        Ok(match arg::<&Datum>(args, at)? {
            Datum::Null => Bound::Infinite,
            value if inclusive => Bound::Inclusive(value.clone()),
            value => Bound::Exclusive(value.clone()),
        })
    };
    let span =
        crate::range::canonical_span(&range, order, bound(0, lower_inclusive)?, bound(1, upper_inclusive)?)?;
    let value = RangeValue::new(range.oid, order, span.into_iter().collect());
    Ok(Datum::Range(value.into()))
}

fn parse_bound_flags(text: &str) -> PgResult<(bool, bool)> {
    match text {
        "[]" => Ok((true, true)),
        "[)" => Ok((true, false)),
        "(]" => Ok((false, true)),
        "()" => Ok((false, false)),
        _ => Err(PgError::new(code::SYNTAX_ERROR, "invalid range bound flags")
            .hint("Valid values are \"[]\", \"[)\", \"(]\", and \"()\".")),
    }
}

/// The multirange constructors, such as `int4multirange()` with any number of ranges, and `multirange(anyrange)`.
fn construct_multirange(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let ranges = match args.first() {
        None => &[],
        Some(Datum::Array(array)) if array.ndim() > 1 => {
            return Err(PgError::new(
                code::CARDINALITY_VIOLATION,
                "multiranges cannot be constructed from multidimensional arrays",
            ));
        }
        Some(Datum::Array(array)) => &array.elems[..],
        Some(range) => std::slice::from_ref(range),
    };
    let mut spans = Vec::with_capacity(ranges.len());
    for range in ranges {
        if range.is_null() {
            return Err(PgError::new(
                code::NULL_VALUE_NOT_ALLOWED,
                "multirange values cannot contain null members",
            ));
        }
        spans.extend(range.as_range()?.spans.iter().cloned());
    }
    let (range, order) = result_range_type(ctx)?;
    Ok(multirange_from_spans(range.multirange_oid, order, spans))
}

fn lower(value: &RangeValue) -> Option<Datum> {
    value.spans.first()?.lower.value().cloned()
}

fn upper(value: &RangeValue) -> Option<Datum> {
    value.spans.last()?.upper.value().cloned()
}

fn is_empty(value: &RangeValue) -> bool {
    value.spans.is_empty()
}

fn lower_is_inclusive(value: &RangeValue) -> bool {
    value.spans.first().is_some_and(|span| matches!(span.lower, Bound::Inclusive(_)))
}

fn upper_is_inclusive(value: &RangeValue) -> bool {
    value.spans.last().is_some_and(|span| matches!(span.upper, Bound::Inclusive(_)))
}

fn lower_is_infinite(value: &RangeValue) -> bool {
    value.spans.first().is_some_and(|span| matches!(span.lower, Bound::Infinite))
}

fn upper_is_infinite(value: &RangeValue) -> bool {
    value.spans.last().is_some_and(|span| matches!(span.upper, Bound::Infinite))
}

fn compare_ranges(a: &RangeValue, b: &RangeValue) -> Ordering {
    cmp_spans(&a.spans, &b.spans, a.bound_order())
}

fn cmp(a: &RangeValue, b: &RangeValue) -> i32 {
    compare_ranges(a, b) as i32
}

fn eq(a: &RangeValue, b: &RangeValue) -> bool {
    compare_ranges(a, b).is_eq()
}

fn ne(a: &RangeValue, b: &RangeValue) -> bool {
    compare_ranges(a, b).is_ne()
}

fn lt(a: &RangeValue, b: &RangeValue) -> bool {
    compare_ranges(a, b).is_lt()
}

fn le(a: &RangeValue, b: &RangeValue) -> bool {
    compare_ranges(a, b).is_le()
}

fn gt(a: &RangeValue, b: &RangeValue) -> bool {
    compare_ranges(a, b).is_gt()
}

fn ge(a: &RangeValue, b: &RangeValue) -> bool {
    compare_ranges(a, b).is_ge()
}

/// Returns the first span of `value` that does not end before the given position.
fn first_span_not_ending_before<'a>(
    value: &'a RangeValue,
    position: PositionInTypeOrder<'_>,
) -> Option<&'a Span> {
    let before = value.spans.partition_point(|span| span.end().cmp(position, value.bound_order()).is_lt());
    value.spans.get(before)
}

fn contains(a: &RangeValue, b: &RangeValue) -> bool {
    b.spans.iter().all(|inner| {
        first_span_not_ending_before(a, inner.start()).is_some_and(|outer| {
            outer.start().cmp(inner.start(), a.bound_order()).is_le()
                && outer.end().cmp(inner.end(), a.bound_order()).is_ge()
        })
    })
}

fn contained_by(a: &RangeValue, b: &RangeValue) -> bool {
    contains(b, a)
}

fn contains_element(value: &RangeValue, element: &Datum) -> bool {
    let place = PositionInTypeOrder::at_value(element);
    first_span_not_ending_before(value, place)
        .is_some_and(|span| span.start().cmp(place, value.bound_order()).is_le())
}

fn element_contained_by(element: &Datum, value: &RangeValue) -> bool {
    contains_element(value, element)
}

fn overlaps(a: &RangeValue, b: &RangeValue) -> bool {
    let (few, many) = if a.spans.len() <= b.spans.len() { (a, b) } else { (b, a) };
    few.spans.iter().any(|span| {
        first_span_not_ending_before(many, span.start())
            .is_some_and(|other| other.start().cmp(span.end(), a.bound_order()).is_le())
    })
}

/// Returns the first and last span of each of two values, if neither is empty.
fn first_and_last_spans<'a>(a: &'a RangeValue, b: &'a RangeValue) -> Option<[(&'a Span, &'a Span); 2]> {
    Some([(a.spans.first()?, a.spans.last()?), (b.spans.first()?, b.spans.last()?)])
}

fn is_before(a: &RangeValue, b: &RangeValue) -> bool {
    first_and_last_spans(a, b)
        .is_some_and(|[(_, last), (first, _)]| last.end().cmp(first.start(), a.bound_order()).is_lt())
}

fn is_after(a: &RangeValue, b: &RangeValue) -> bool {
    is_before(b, a)
}

fn does_not_extend_right(a: &RangeValue, b: &RangeValue) -> bool {
    first_and_last_spans(a, b)
        .is_some_and(|[(_, a_last), (_, b_last)]| a_last.end().cmp(b_last.end(), a.bound_order()).is_le())
}

fn does_not_extend_left(a: &RangeValue, b: &RangeValue) -> bool {
    first_and_last_spans(a, b).is_some_and(|[(a_first, _), (b_first, _)]| {
        a_first.start().cmp(b_first.start(), a.bound_order()).is_ge()
    })
}

fn is_adjacent(a: &RangeValue, b: &RangeValue) -> bool {
    first_and_last_spans(a, b).is_some_and(|[(a_first, a_last), (b_first, b_last)]| {
        a_last.is_adjacent_to(b_first, a.bound_order()) || b_last.is_adjacent_to(a_first, a.bound_order())
    })
}

fn union(a: &RangeValue, b: &RangeValue) -> PgResult<Datum> {
    if !a.spans.is_empty() && !b.spans.is_empty() && !overlaps(a, b) && !is_adjacent(a, b) {
        return Err(data_exception_error("result of range union would not be contiguous"));
    }
    Ok(merge(a, b))
}

/// Implements `range_merge`: returns the smallest range that contains both arguments.
fn merge(a: &RangeValue, b: &RangeValue) -> Datum {
    let spans = a.spans.iter().chain(&b.spans).cloned();
    let both = spans.reduce(|a_span, b_span| covering_span(&a_span, &b_span, a.bound_order()));
    Datum::Range(a.with_spans(both.into_iter().collect()).into())
}

fn multirange_union(a: &RangeValue, b: &RangeValue) -> Datum {
    multirange_from_spans(a.type_oid, a.bound_order(), a.spans.iter().chain(&b.spans).cloned().collect())
}

/// Returns the span from the start of the first span to the end of the last.
fn enclosing_span(value: &RangeValue) -> Option<Span> {
    let (first, last) = (value.spans.first()?, value.spans.last()?);
    Some(Span { lower: first.lower.clone(), upper: last.upper.clone() })
}

fn merge_multirange(ctx: &CallContext<'_>, value: &RangeValue) -> PgResult<Datum> {
    let (range, order) = result_range_type(ctx)?;
    let spans = enclosing_span(value).into_iter().collect();
    Ok(Datum::Range(RangeValue::new(range.oid, order, spans).into()))
}

fn intersect(a: &RangeValue, b: &RangeValue) -> Datum {
    Datum::Range(a.with_spans(intersection(&a.spans, &b.spans, a.bound_order())).into())
}

fn multirange_intersect(a: &RangeValue, b: &RangeValue) -> Datum {
    Datum::Multirange(a.with_spans(intersection(&a.spans, &b.spans, a.bound_order())).into())
}

fn minus(a: &RangeValue, b: &RangeValue) -> PgResult<Datum> {
    let spans = difference(&a.spans, &b.spans, a.bound_order());
    if spans.len() > 1 {
        return Err(data_exception_error("result of range difference would not be contiguous"));
    }
    Ok(Datum::Range(a.with_spans(spans).into()))
}

fn multirange_minus(a: &RangeValue, b: &RangeValue) -> Datum {
    Datum::Multirange(a.with_spans(difference(&a.spans, &b.spans, a.bound_order())).into())
}

/// Implements all built-in `rngcanonical` functions. It returns its argument unchanged, because ranges are made
/// canonical when they are constructed.
fn canonical_identity(value: &Datum) -> Datum {
    value.clone()
}

fn int4_difference(a: i32, b: i32) -> f64 {
    f64::from(a) - f64::from(b)
}

fn int8_difference(a: i64, b: i64) -> f64 {
    a as f64 - b as f64
}

fn numeric_difference(a: &Numeric, b: &Numeric) -> PgResult<f64> {
    crate::numeric::ops::to_float8(&a.subtract(b)?)
}

fn date_difference(a: DateArg, b: DateArg) -> f64 {
    f64::from(a.0) - f64::from(b.0)
}

fn difference_in_seconds(a: i64, b: i64) -> f64 {
    (a as f64 - b as f64) / 1e6
}

fn timestamp_difference(a: TimestampArg, b: TimestampArg) -> f64 {
    difference_in_seconds(a.0, b.0)
}

fn timestamptz_difference(a: TimestampTzArg, b: TimestampTzArg) -> f64 {
    difference_in_seconds(a.0, b.0)
}

/// The ranges of a multirange, in order.
fn unnest(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Rows> {
    let value: Arc<RangeValue> = arg::<&Datum>(args, 0)?.as_range()?.clone();
    let type_oid = RangeValue::lookup_type(value.type_oid, ctx.env)?.0.oid;
    Ok(Box::new((0..value.spans.len()).map(move |at| {
        let spans = std::iter::once(value.spans[at].clone()).collect();
        Ok(Datum::Range(RangeValue::new(type_oid, value.bound_order(), spans).into()))
    })))
}

pub(crate) static SET_RETURNING: SrfTable = &[("multirange_unnest", unnest)];

/// The state of `range_agg`: the non-empty ranges of all input rows so far.
#[derive(Clone, Default)]
struct RangeAggState {
    spans: Vec<Span>,
    /// Whether any input was not NULL.
    has_non_null_input: bool,
    payload_bytes: usize,
}

impl InternalState for RangeAggState {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(self.clone())
    }

    fn heap_bytes(&self) -> usize {
        self.spans.capacity() * size_of::<Span>() + self.payload_bytes
    }
}

fn range_agg_transition(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let collected = state.get_or_init(|_| Ok(RangeAggState::default()))?;
    if let Some(value) = arg::<Option<&RangeValue>>(args, 0)? {
        collected.has_non_null_input = true;
        collected.payload_bytes += value.payload_bytes();
        collected.spans.extend(value.spans.iter().cloned());
    }
    Ok(())
}

fn range_agg_final(ctx: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    let Some(collected) = state.get::<RangeAggState>().filter(|state| state.has_non_null_input) else {
        return Ok(Datum::Null);
    };
    let (range, order) = result_range_type(ctx)?;
    Ok(multirange_from_spans(range.multirange_oid, order, collected.spans.clone()))
}

pub(crate) static TRANSITION_FNS: TransitionFnTable =
    &[("range_agg_transfn", range_agg_transition), ("multirange_agg_transfn", range_agg_transition)];

pub(crate) static FINAL_FNS: FinalFnTable = &[("range_agg_finalfn", range_agg_final)];

builtins! {
    "range_constructor2" = construct_range;
    "range_constructor3" = construct_range;
    "multirange_constructor0" = construct_multirange;
    "multirange_constructor1" = construct_multirange;
    "multirange_constructor2" = construct_multirange;
    "range_lower" = lower: 1;
    "range_upper" = upper: 1;
    "range_empty" = is_empty: 1;
    "range_lower_inc" = lower_is_inclusive: 1;
    "range_upper_inc" = upper_is_inclusive: 1;
    "range_lower_inf" = lower_is_infinite: 1;
    "range_upper_inf" = upper_is_infinite: 1;
    "multirange_lower" = lower: 1;
    "multirange_upper" = upper: 1;
    "multirange_empty" = is_empty: 1;
    "multirange_lower_inc" = lower_is_inclusive: 1;
    "multirange_upper_inc" = upper_is_inclusive: 1;
    "multirange_lower_inf" = lower_is_infinite: 1;
    "multirange_upper_inf" = upper_is_infinite: 1;
    "range_cmp" = cmp: 2;
    "range_eq" = eq: 2;
    "range_ne" = ne: 2;
    "range_lt" = lt: 2;
    "range_le" = le: 2;
    "range_gt" = gt: 2;
    "range_ge" = ge: 2;
    "multirange_cmp" = cmp: 2;
    "multirange_eq" = eq: 2;
    "multirange_ne" = ne: 2;
    "multirange_lt" = lt: 2;
    "multirange_le" = le: 2;
    "multirange_gt" = gt: 2;
    "multirange_ge" = ge: 2;
    "range_contains" = contains: 2;
    "range_contains_multirange" = contains: 2;
    "multirange_contains_range" = contains: 2;
    "multirange_contains_multirange" = contains: 2;
    "range_contained_by" = contained_by: 2;
    "range_contained_by_multirange" = contained_by: 2;
    "multirange_contained_by_range" = contained_by: 2;
    "multirange_contained_by_multirange" = contained_by: 2;
    "range_contains_elem" = contains_element: 2;
    "multirange_contains_elem" = contains_element: 2;
    "elem_contained_by_range" = element_contained_by: 2;
    "elem_contained_by_multirange" = element_contained_by: 2;
    "range_overlaps" = overlaps: 2;
    "range_overlaps_multirange" = overlaps: 2;
    "multirange_overlaps_range" = overlaps: 2;
    "multirange_overlaps_multirange" = overlaps: 2;
    "range_before" = is_before: 2;
    "range_before_multirange" = is_before: 2;
    "multirange_before_range" = is_before: 2;
    "multirange_before_multirange" = is_before: 2;
    "range_after" = is_after: 2;
    "range_after_multirange" = is_after: 2;
    "multirange_after_range" = is_after: 2;
    "multirange_after_multirange" = is_after: 2;
    "range_overleft" = does_not_extend_right: 2;
    "range_overleft_multirange" = does_not_extend_right: 2;
    "multirange_overleft_range" = does_not_extend_right: 2;
    "multirange_overleft_multirange" = does_not_extend_right: 2;
    "range_overright" = does_not_extend_left: 2;
    "range_overright_multirange" = does_not_extend_left: 2;
    "multirange_overright_range" = does_not_extend_left: 2;
    "multirange_overright_multirange" = does_not_extend_left: 2;
    "range_adjacent" = is_adjacent: 2;
    "range_adjacent_multirange" = is_adjacent: 2;
    "multirange_adjacent_range" = is_adjacent: 2;
    "multirange_adjacent_multirange" = is_adjacent: 2;
    "range_union" = union: 2;
    "range_merge" = merge: 2;
    "range_merge_from_multirange" = merge_multirange: (ctx, 1);
    "range_intersect" = intersect: 2;
    "range_minus" = minus: 2;
    "multirange_union" = multirange_union: 2;
    "multirange_intersect" = multirange_intersect: 2;
    "multirange_minus" = multirange_minus: 2;
    "range_intersect_agg_transfn" = intersect: 2;
    "multirange_intersect_agg_transfn" = multirange_intersect: 2;
    "int4range_canonical" = canonical_identity: 1;
    "int8range_canonical" = canonical_identity: 1;
    "daterange_canonical" = canonical_identity: 1;
    "int4range_subdiff" = int4_difference: 2;
    "int8range_subdiff" = int8_difference: 2;
    "numrange_subdiff" = numeric_difference: 2;
    "daterange_subdiff" = date_difference: 2;
    "tsrange_subdiff" = timestamp_difference: 2;
    "tstzrange_subdiff" = timestamptz_difference: 2;
}
