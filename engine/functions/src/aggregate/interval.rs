//! `sum` and `avg` of intervals that may be infinite.

use crate::aggregate::{AggState, FinalFnTable, InternalState, TransitionFnTable};
use crate::args::{IntoDatum, arg};
use crate::datetime::interval_ops::{add, average_from_state, div, sub};
use crate::{CallContext, Datum, Interval};
use redoubt_error::PgResult;

pub(crate) static TRANSITION_FNS: TransitionFnTable = &[
    ("interval_avg_accum", update_interval_sum::<1>),
    ("interval_avg_accum_inv", update_interval_sum::<-1>),
];

pub(crate) static FINAL_FNS: FinalFnTable = &[
    ("interval_sum", |_, state, _| finalize_sum_or_avg(state, |totals| Ok(totals.sum))),
    ("interval_avg", |_, state, _| match state {
        // The state of `interval_accum`.
        AggState::Value(array @ Datum::Array(_)) => average_from_state(array).into_datum(),
        _ => finalize_sum_or_avg(state, |totals| div(totals.sum, totals.finite_count as f64)),
    }),
];

/// The state of `sum` and `avg` of intervals. Infinities are counted separately from the sum, so that they can be
/// removed from a window frame again.
#[derive(Clone, Copy, Default)]
struct IntervalSumState {
    sum: Interval,
    finite_count: i64,
    pos_infinity_count: i64,
    neg_infinity_count: i64,
}

impl InternalState for IntervalSumState {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(*self)
    }
}

fn update_interval_sum<const STEP: i64>(
    _: &CallContext<'_>,
    state: &mut AggState,
    args: &[Datum],
) -> PgResult<()> {
    let totals = state.get_or_init(|_| Ok(IntervalSumState::default()))?;
    let Some(value) = arg::<Option<Interval>>(args, 0)? else { return Ok(()) };
    match value.infinite_sign() {
        ..0 => totals.neg_infinity_count += STEP,
        1.. => totals.pos_infinity_count += STEP,
        0 => {
            totals.sum = if STEP > 0 { add(totals.sum, value)? } else { sub(totals.sum, value)? };
            totals.finite_count += STEP;
        }
    }
    Ok(())
}

fn finalize_sum_or_avg(
    state: &AggState,
    of_finite: fn(IntervalSumState) -> PgResult<Interval>,
) -> PgResult<Datum> {
    let totals: IntervalSumState = state.get().copied().unwrap_or_default();
    match (totals.pos_infinity_count > 0, totals.neg_infinity_count > 0) {
        (false, false) => (totals.finite_count > 0).then(|| of_finite(totals)).into_datum(),
        (positive, negative) => Interval::infinity(i32::from(positive) - i32::from(negative)).into_datum(),
    }
}
