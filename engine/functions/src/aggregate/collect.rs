//! Aggregates that collect all their input: `array_agg`, `string_agg` and the ordered-set aggregates.
//!
//! Ordered-set aggregates receive rows in the order of their WITHIN GROUP clause: the executor sorts the rows, as it
//! does for an ORDER BY inside any aggregate call.

use crate::aggregate::{AggState, FinalFnTable, InternalState, TransitionFnTable};

use crate::composite::{Dimension, MAX_DIMENSIONS, too_many_dimensions_error};
use crate::limits::{concat_elements, push_bytes, reserve_elements};
use crate::{ArrayValue, CallContext, Datum, Oid};
use redoubt_error::{PgError, PgResult, code};

/// The state of `array_agg` and the ordered-set aggregates: the values in input order, including NULLs.
#[derive(Clone)]
struct CollectedValues {
    elem_type: Oid,
    values: Vec<Datum>,
    /// The total size of the values' heap payloads.
    payload_bytes: usize,
}

impl InternalState for CollectedValues {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(self.clone())
    }

    fn heap_bytes(&self) -> usize {
        self.values.capacity() * size_of::<Datum>() + self.payload_bytes
    }
}

fn first_argument(args: &[Datum]) -> PgResult<&Datum> {
    args.first().ok_or_else(|| PgError::internal("aggregate called without its argument"))
}

fn array_agg(ctx: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let values = state.get_or_init(|_| {
        Ok(CollectedValues { elem_type: ctx.arg_type(0)?, values: Vec::new(), payload_bytes: 0 })
    })?;
    let value = first_argument(args)?;
    values.payload_bytes += value.payload_bytes();
    reserve_elements(&mut values.values, 1)?;
    values.values.push(value.clone());
    Ok(())
}

fn array_agg_final(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    let Some(values) = state.get::<CollectedValues>() else { return Ok(Datum::Null) };

    let array = ArrayValue::from_elems(values.elem_type, concat_elements(&values.values, &[])?);
    Ok(Datum::Array(array.into()))
}

/// The state of `array_agg` over arrays. All inputs must have the same dimensions.
#[derive(Clone)]
struct CollectedArrays {
    elem_type: Oid,
    dims: smallvec::SmallVec<Dimension, 2>,
    elems: Vec<Datum>,
    array_count: i32,
}

impl InternalState for CollectedArrays {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(self.clone())
    }

    fn heap_bytes(&self) -> usize {
        self.elems.capacity() * size_of::<Datum>()
    }
}

fn array_agg_array(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let bad = |code, message: &str| Err(PgError::new(code, message));
    let array = match first_argument(args)? {
        Datum::Array(array) => array,
        _ => return bad(code::NULL_VALUE_NOT_ALLOWED, "cannot accumulate null arrays"),
    };
    if array.dims.is_empty() && state.is_null() {
        return bad(code::ARRAY_SUBSCRIPT_ERROR, "cannot accumulate empty arrays");
    }
    let arrays = state.get_or_init(|_| {
        if array.ndim() + 1 > MAX_DIMENSIONS {
            return Err(too_many_dimensions_error(array.ndim() + 1));
        }
        Ok(CollectedArrays {
            elem_type: array.elem_type,
            dims: array.dims.clone(),
            elems: Vec::new(),
            array_count: 0,
        })
    })?;
    if arrays.dims != array.dims {
        return bad(code::ARRAY_SUBSCRIPT_ERROR, "cannot accumulate arrays of different dimensionality");
    }
    reserve_elements(&mut arrays.elems, array.elems.len())?;
    arrays.elems.extend_from_slice(&array.elems);
    arrays.array_count += 1;
    Ok(())
}

fn array_agg_array_final(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    let Some(arrays) = state.get::<CollectedArrays>() else { return Ok(Datum::Null) };
    let mut dims = vec![Dimension { len: arrays.array_count, lower_bound: 1 }];
    dims.extend_from_slice(&arrays.dims);
    let array = ArrayValue::with_dims(arrays.elem_type, &dims, concat_elements(&arrays.elems, &[])?)?;
    Ok(Datum::Array(array.into()))
}

/// The state of `string_agg`: the text or bytes concatenated so far.
#[derive(Clone, Default)]
struct StringAggState {
    bytes: Vec<u8>,
}

impl InternalState for StringAggState {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(self.clone())
    }

    fn heap_bytes(&self) -> usize {
        self.bytes.capacity()
    }
}

/// The payload of a `text` or `bytea`; `None` for NULL.
fn text_or_bytea_payload(datum: Option<&Datum>) -> PgResult<Option<&[u8]>> {
    match datum {
        Some(Datum::Text(text)) => Ok(Some(text.as_bytes())),
        Some(Datum::Bytea(bytes)) => Ok(Some(bytes)),
        Some(Datum::Null) | None => Ok(None),
        Some(other) => Err(other.type_mismatch_error("text")),
    }
}

/// Transition function of `string_agg`. The delimiter precedes every value but the first, and NULL values are skipped.
fn string_agg(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let Some(value) = text_or_bytea_payload(args.first())? else { return Ok(()) };
    let is_first = state.is_null();
    let joined = state.get_or_init(|_| Ok(StringAggState::default()))?;
    if !is_first && let Some(delimiter) = text_or_bytea_payload(args.get(1))? {
        push_bytes(&mut joined.bytes, delimiter)?;
    }
    push_bytes(&mut joined.bytes, value)
}

fn string_agg_final(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    match state.get::<StringAggState>() {
        Some(joined) => crate::io::into_string(joined.bytes.clone()).map(Datum::text),
        None => Ok(Datum::Null),
    }
}

fn bytea_string_agg_final(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    Ok(state
        .get::<StringAggState>()
        .map_or(Datum::Null, |joined| Datum::Bytea(joined.bytes.as_slice().into())))
}

/// Transition function of the ordered-set aggregates, which ignore NULL inputs.
fn ordered_set_transition(ctx: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    if first_argument(args)?.is_null() {
        return Ok(());
    }
    array_agg(ctx, state, args)
}

/// Final function of `mode()`: returns the most frequent value, or the first one in case of a tie.
fn mode_final(ctx: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    let Some(values) = state.get::<CollectedValues>() else { return Ok(Datum::Null) };
    let mut best: Option<(usize, &Datum)> = None;
    let equality = ctx.value_order_for_equality(values.elem_type)?;
    for group in values.values.chunk_by(|a, b| equality.compare(a, b).is_eq()) {
        if best.is_none_or(|(count, _)| group.len() > count) {
            best = Some((group.len(), &group[0]));
        }
    }
    Ok(best.map_or(Datum::Null, |(_, value)| value.clone()))
}

/// Reads the fraction argument of a percentile function. Returns `None` for NULL.
fn fraction_arg(datum: Option<&Datum>) -> PgResult<Option<f64>> {
    let fraction = match datum {
        Some(Datum::Float8(value)) => *value,
        Some(Datum::Null) | None => return Ok(None),
        Some(other) => return Err(other.type_mismatch_error("float8")),
    };
    if !(0.0..=1.0).contains(&fraction) {
        let shown = crate::float::format_general(fraction, 6);
        return Err(PgError::new(
            code::NUMERIC_VALUE_OUT_OF_RANGE,
            format!("percentile value {shown} is not between 0 and 1"),
        ));
    }
    Ok(Some(fraction))
}

/// Computes `percentile_disc`: the first value at which the cumulative fraction of rows reaches `fraction`.
fn discrete_percentile(values: &[Datum], fraction: f64) -> Datum {
    let row = (fraction * values.len() as f64).ceil() as usize;
    values.get(row.max(1) - 1).cloned().unwrap_or(Datum::Null)
}

/// Computes `percentile_cont`: the value at `fraction`, interpolated between the two nearest rows.
fn continuous_percentile(values: &[Datum], fraction: f64) -> PgResult<Datum> {
    let position = fraction * (values.len() - 1) as f64;
    let (low, high) = (&values[position.floor() as usize], &values[position.ceil() as usize]);
    let share = position - position.floor();
    if position.floor() == position.ceil() {
        return Ok(low.clone());
    }
    match (low, high) {
        (Datum::Float8(low), Datum::Float8(high)) => Ok(Datum::Float8(low + share * (high - low))),
        (Datum::Interval(low), Datum::Interval(high)) => {
            use crate::datetime::interval_ops::{add, mul, sub};
            add(mul(sub(*high, *low)?, share)?, *low).map(Datum::Interval)
        }
        _ => Err(low.type_mismatch_error("float8")),
    }
}

type PercentileFn = fn(&[Datum], f64) -> PgResult<Datum>;

fn percentile(state: &AggState, args: &[Datum], pick: PercentileFn) -> PgResult<Datum> {
    let Some(fraction) = fraction_arg(args.first())? else { return Ok(Datum::Null) };
    match state.get::<CollectedValues>() {
        Some(values) if !values.values.is_empty() => pick(&values.values, fraction),
        _ => Ok(Datum::Null),
    }
}

/// Computes one percentile for each element of an array of fractions, and returns an array of the same shape.
fn percentile_array(
    state: &AggState,
    args: &[Datum],
    result_elem: Oid,
    pick: PercentileFn,
) -> PgResult<Datum> {
    let (Some(Datum::Array(fractions)), Some(values)) = (args.first(), state.get::<CollectedValues>()) else {
        return Ok(Datum::Null);
    };
    if values.values.is_empty() {
        return Ok(Datum::Null);
    }
    let elems: Vec<Datum> = fractions
        .elems
        .iter()
        .map(|elem| fraction_arg(Some(elem))?.map_or(Ok(Datum::Null), |at| pick(&values.values, at)))
        .collect::<PgResult<_>>()?;
    Ok(Datum::Array(ArrayValue { elem_type: result_elem, dims: fractions.dims.clone(), elems }.into()))
}

fn collected_elem_type(state: &AggState) -> Oid {
    state.get::<CollectedValues>().map_or(0, |values| values.elem_type)
}

fn percentile_disc(_: &CallContext<'_>, state: &AggState, args: &[Datum]) -> PgResult<Datum> {
    percentile(state, args, |values, at| Ok(discrete_percentile(values, at)))
}

fn percentile_disc_multi(_: &CallContext<'_>, state: &AggState, args: &[Datum]) -> PgResult<Datum> {
    percentile_array(state, args, collected_elem_type(state), |values, at| {
        Ok(discrete_percentile(values, at))
    })
}

fn percentile_cont(_: &CallContext<'_>, state: &AggState, args: &[Datum]) -> PgResult<Datum> {
    percentile(state, args, continuous_percentile)
}

fn percentile_cont_multi(_: &CallContext<'_>, state: &AggState, args: &[Datum]) -> PgResult<Datum> {
    percentile_array(state, args, collected_elem_type(state), continuous_percentile)
}

/// The state of a hypothetical-set aggregate: counts of how the group's rows compare with the hypothetical row.
#[derive(Clone, Copy, Default)]
struct HypotheticalRank {
    total_rows: i64,
    rows_before: i64,
    distinct_rows_before: i64,
    peer_rows: i64,
}

impl InternalState for HypotheticalRank {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(*self)
    }
}

/// Transition function of the hypothetical-set aggregates. The executor compares the rows and passes the outcomes as
/// arguments: how the input row compares with the hypothetical row, and whether it differs from the previous input row.
fn hypothetical_transition(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let [Datum::Int4(order), Datum::Bool(differs)] = *args else {
        return Err(PgError::unsupported(
            "ordered_set_transition_multi outside of a hypothetical-set aggregate",
        ));
    };
    let standing = state.get_or_init(|_| Ok(HypotheticalRank::default()))?;
    standing.total_rows += 1;
    standing.rows_before += i64::from(order < 0);
    standing.distinct_rows_before += i64::from(order < 0 && differs);
    standing.peer_rows += i64::from(order == 0);
    Ok(())
}

fn hypothetical_rank_state(state: &AggState) -> HypotheticalRank {
    state.get().copied().unwrap_or_default()
}

pub(crate) static TRANSITION_FNS: TransitionFnTable = &[
    ("array_agg_transfn", array_agg),
    ("array_agg_array_transfn", array_agg_array),
    ("string_agg_transfn", string_agg),
    ("bytea_string_agg_transfn", string_agg),
    ("ordered_set_transition", ordered_set_transition),
    ("ordered_set_transition_multi", hypothetical_transition),
];

pub(crate) static FINAL_FNS: FinalFnTable = &[
    ("array_agg_finalfn", array_agg_final),
    ("array_agg_array_finalfn", array_agg_array_final),
    ("string_agg_finalfn", string_agg_final),
    ("bytea_string_agg_finalfn", bytea_string_agg_final),
    ("mode_final", mode_final),
    ("hypothetical_rank_final", |_, state, _| {
        Ok(Datum::Int8(hypothetical_rank_state(state).rows_before + 1))
    }),
    ("hypothetical_dense_rank_final", |_, state, _| {
        Ok(Datum::Int8(hypothetical_rank_state(state).distinct_rows_before + 1))
    }),
    ("hypothetical_percent_rank_final", |_, state, _| {
        let HypotheticalRank { rows_before, total_rows, .. } = hypothetical_rank_state(state);
        Ok(Datum::Float8(rows_before as f64 / total_rows.max(1) as f64))
    }),
    ("hypothetical_cume_dist_final", |_, state, _| {
        let HypotheticalRank { rows_before: before, peer_rows, total_rows: rows, .. } =
            hypothetical_rank_state(state);
        Ok(Datum::Float8((before + peer_rows + 1) as f64 / (rows + 1) as f64))
    }),
    ("percentile_disc_final", percentile_disc),
    ("percentile_disc_multi_final", percentile_disc_multi),
    ("percentile_cont_float8_final", percentile_cont),
    ("percentile_cont_float8_multi_final", percentile_cont_multi),
    ("percentile_cont_interval_final", percentile_cont),
    ("percentile_cont_interval_multi_final", percentile_cont_multi),
];
