//! Aggregates over integers and booleans: `count`, `sum` and `avg` of `int2` and `int4`, and the moving forms of
//! `bool_and` and `bool_or`. The integer ones are on the hot path, so they update their state in place.

use crate::aggregate::{AggState, FinalFnTable, InternalState, TransitionFnTable};
use crate::args::builtins;
use crate::integer::ops::out_of_range_error;
use crate::numeric::Numeric;
use crate::{ArrayValue, CallContext, Datum, types};
use redoubt_error::{PgError, PgResult};

/// Transition function of `count(*)` and `count(x)`. The state is an `int8` that starts at 0.
fn count(_: &CallContext<'_>, state: &mut AggState, _: &[Datum]) -> PgResult<()> {
    let AggState::Value(Datum::Int8(count)) = state else { return Err(bad_state_error("int8inc")) };
    *count = count.checked_add(1).ok_or_else(|| out_of_range_error("bigint"))?;
    Ok(())
}

fn count_inverse(_: &CallContext<'_>, state: &mut AggState, _: &[Datum]) -> PgResult<()> {
    let AggState::Value(Datum::Int8(count)) = state else { return Err(bad_state_error("int8dec")) };
    *count = count.checked_sub(1).ok_or_else(|| out_of_range_error("bigint"))?;
    Ok(())
}

#[cold]
fn bad_state_error(symbol: &str) -> PgError {
    PgError::internal(format!("{symbol}: unexpected aggregate state"))
}

/// Reads an `int2` or `int4` argument; `None` for NULL.
fn int2_or_int4_arg(args: &[Datum]) -> PgResult<Option<i64>> {
    match args.first() {
        Some(Datum::Int4(value)) => Ok(Some(i64::from(*value))),
        Some(Datum::Int2(value)) => Ok(Some(i64::from(*value))),
        Some(Datum::Null) => Ok(None),
        other => {
            Err(other.map_or_else(|| bad_state_error("int4_sum"), |datum| datum.type_mismatch_error("int4")))
        }
    }
}

/// Transition function of `sum(int2)` and `sum(int4)`. The state is NULL until the first value, and then a 64-bit sum,
/// which is enough for 2^32 rows.
fn sum(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let Some(value) = int2_or_int4_arg(args)? else { return Ok(()) };
    match state {
        AggState::Value(Datum::Int8(sum)) => *sum = sum.wrapping_add(value),
        AggState::Value(datum @ Datum::Null) => *datum = Datum::Int8(value),
        _ => return Err(bad_state_error("int4_sum")),
    }
    Ok(())
}

/// The state of `avg(int2)`, `avg(int4)` and the moving sums. Its declared SQL type is `int8[2]`.
#[derive(Clone, Copy)]
struct CountAndSum {
    count: i64,
    sum: i64,
}

impl CountAndSum {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        match datum {
            Datum::Array(array) => match array.elems[..] {
                [Datum::Int8(count), Datum::Int8(sum)] => Ok(CountAndSum { count, sum }),
                _ => Err(PgError::internal("expected 2-element int8 array")),
            },
            _ => Err(PgError::internal("expected 2-element int8 array")),
        }
    }

    fn to_array(self) -> Datum {
        let elems = vec![Datum::Int8(self.count), Datum::Int8(self.sum)];
        Datum::Array(ArrayValue::from_elems(types::INT8, elems).into())
    }

    fn average(self) -> PgResult<Datum> {
        if self.count == 0 {
            return Ok(Datum::Null);
        }
        Numeric::from(self.sum).divide(&Numeric::from(self.count)).map(Datum::numeric)
    }

    fn sum(self) -> Datum {
        if self.count == 0 { Datum::Null } else { Datum::Int8(self.sum) }
    }
}

impl InternalState for CountAndSum {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(*self)
    }

    fn to_datum(&self) -> Option<Datum> {
        Some(self.to_array())
    }
}

fn update_count_and_sum(state: &mut AggState, args: &[Datum], sign: i64) -> PgResult<()> {
    let state = state.get_or_init(CountAndSum::from_datum)?;
    if let Some(value) = int2_or_int4_arg(args)? {
        state.count += sign;
        state.sum = state.sum.wrapping_add(sign * value);
    }
    Ok(())
}

/// Adds a value to an existing state of `avg(int2)` or `avg(int4)`. Returns false if there is no such state yet.
pub(super) fn try_add_to_average(state: &mut AggState, value: i64) -> bool {
    let Some(state) = state.get_mut::<CountAndSum>() else { return false };
    state.count += 1;
    state.sum = state.sum.wrapping_add(value);
    true
}

fn avg_accum(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    update_count_and_sum(state, args, 1)
}

fn avg_accum_inverse(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    update_count_and_sum(state, args, -1)
}

fn count_and_sum_from_state(state: &AggState) -> PgResult<CountAndSum> {
    match state {
        AggState::Value(datum) => CountAndSum::from_datum(datum),
        internal => internal.get().copied().ok_or_else(|| bad_state_error("int8_avg")),
    }
}

fn avg_final(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    if state.is_null() {
        return Ok(Datum::Null);
    }
    count_and_sum_from_state(state)?.average()
}

fn moving_sum_final(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    if state.is_null() {
        return Ok(Datum::Null);
    }
    count_and_sum_from_state(state).map(CountAndSum::sum)
}

/// Transition function of `sum(float8)`. The state starts as NULL, and the first value replaces it.
fn float8_sum(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    match (&mut *state, args) {
        (AggState::Value(Datum::Float8(sum)), [Datum::Float8(value)]) => {
            *sum = crate::float::ops::add::<f64, f64, f64>(*sum, *value)?;
            Ok(())
        }
        (AggState::Value(sum @ Datum::Null), [value]) => {
            *sum = value.clone();
            Ok(())
        }
        _ => Err(bad_state_error("float8pl")),
    }
}

/// The state of `bool_and` and `bool_or` over a moving window frame: the number of values, and how many of them are
/// true.
#[derive(Clone, Copy, Default)]
struct BoolCounts {
    value_count: i64,
    true_count: i64,
}

impl InternalState for BoolCounts {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(*self)
    }
}

fn bool_accumulate(state: &mut AggState, args: &[Datum], sign: i64) -> PgResult<()> {
    let counts = state.get_or_init(|_| Ok(BoolCounts::default()))?;
    if let Some(Datum::Bool(value)) = args.first() {
        counts.value_count += sign;
        counts.true_count += sign * i64::from(*value);
    }
    Ok(())
}

fn bool_accum(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    bool_accumulate(state, args, 1)
}

fn bool_accum_inverse(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    bool_accumulate(state, args, -1)
}

fn bool_final(state: &AggState, decide: fn(&BoolCounts) -> bool) -> Datum {
    match state.get::<BoolCounts>() {
        Some(counts) if counts.value_count > 0 => Datum::Bool(decide(counts)),
        _ => Datum::Null,
    }
}

fn bool_all_true(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    Ok(bool_final(state, |counts| counts.true_count == counts.value_count))
}

fn bool_any_true(_: &CallContext<'_>, state: &AggState, _: &[Datum]) -> PgResult<Datum> {
    Ok(bool_final(state, |counts| counts.true_count > 0))
}

pub(crate) static TRANSITION_FNS: TransitionFnTable = &[
    ("int8inc", count),
    ("int8inc_any", count),
    ("int8inc_float8_float8", count),
    ("int8dec", count_inverse),
    ("int8dec_any", count_inverse),
    ("int2_sum", sum),
    ("int4_sum", sum),
    ("int2_avg_accum", avg_accum),
    ("int4_avg_accum", avg_accum),
    ("int2_avg_accum_inv", avg_accum_inverse),
    ("int4_avg_accum_inv", avg_accum_inverse),
    ("float8pl", float8_sum),
    ("bool_accum", bool_accum),
    ("bool_accum_inv", bool_accum_inverse),
];

pub(crate) static FINAL_FNS: FinalFnTable = &[
    ("int8_avg", avg_final),
    ("int2int4_sum", moving_sum_final),
    ("bool_alltrue", bool_all_true),
    ("bool_anytrue", bool_any_true),
];

// Variants of the same functions for direct calls from SQL, where the state is an SQL value.

fn add_to_int_sum(state: Option<i64>, value: &Datum) -> PgResult<Option<i64>> {
    let value = int2_or_int4_arg(std::slice::from_ref(value))?;
    Ok(match (state, value) {
        (Some(sum), Some(value)) => Some(sum.wrapping_add(value)),
        (sum, value) => sum.or(value),
    })
}

fn add_to_numeric_sum(state: Option<&Numeric>, value: Option<i64>) -> PgResult<Option<Numeric>> {
    match (state, value.map(Numeric::from)) {
        (Some(sum), Some(value)) => sum.add(&value).map(Some),
        (sum, value) => Ok(sum.cloned().or(value)),
    }
}

fn accum_count_and_sum(state: &Datum, value: &Datum, sign: i64) -> PgResult<Datum> {
    let mut state = CountAndSum::from_datum(state)?;
    if let Some(value) = int2_or_int4_arg(std::slice::from_ref(value))? {
        state.count += sign;
        state.sum = state.sum.wrapping_add(sign * value);
    }
    Ok(state.to_array())
}

fn avg_accum_on_state_datum(state: &Datum, value: &Datum) -> PgResult<Datum> {
    accum_count_and_sum(state, value, 1)
}

fn avg_accum_inverse_on_state_datum(state: &Datum, value: &Datum) -> PgResult<Datum> {
    accum_count_and_sum(state, value, -1)
}

fn avg_combine_state_datums(a: &Datum, b: &Datum) -> PgResult<Datum> {
    let (a, b) = (CountAndSum::from_datum(a)?, CountAndSum::from_datum(b)?);
    Ok(CountAndSum { count: a.count + b.count, sum: a.sum.wrapping_add(b.sum) }.to_array())
}

fn avg_from_state_datum(state: &Datum) -> PgResult<Datum> {
    CountAndSum::from_datum(state)?.average()
}

fn moving_sum_from_array_state(state: &Datum) -> PgResult<Datum> {
    CountAndSum::from_datum(state).map(CountAndSum::sum)
}

/// The transition function of `regr_count` when it is called directly from SQL. It only increments the count.
fn regr_count_transition(count: i64, _: &Datum, _: &Datum) -> PgResult<i64> {
    count.checked_add(1).ok_or_else(|| out_of_range_error("bigint"))
}

builtins! {
    "any_value_transfn" = Datum::clone: 1;
    "int2_sum" = add_to_int_sum: 2;
    "int4_sum" = add_to_int_sum: 2;
    "int8_sum" = add_to_numeric_sum: 2;
    "int2_avg_accum" = avg_accum_on_state_datum: 2;
    "int4_avg_accum" = avg_accum_on_state_datum: 2;
    "int2_avg_accum_inv" = avg_accum_inverse_on_state_datum: 2;
    "int4_avg_accum_inv" = avg_accum_inverse_on_state_datum: 2;
    "int4_avg_combine" = avg_combine_state_datums: 2;
    "int8_avg" = avg_from_state_datum: 1;
    "int2int4_sum" = moving_sum_from_array_state: 1;
    "int8inc_float8_float8" = regr_count_transition: 3;
}
