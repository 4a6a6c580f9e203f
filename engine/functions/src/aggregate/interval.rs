//! `sum` and `avg` of intervals that may be infinite.

use crate::aggregate::{AggState, Finals, InternalState, Transitions};
use crate::args::{IntoDatum, arg};
use crate::datetime::interval_ops::{add, average, div, sub};
use crate::{CallContext, Datum, Interval};
use redoubt_error::PgResult;

pub(crate) static TRANSITIONS: Transitions =
    &[("interval_avg_accum", accumulate::<1>), ("interval_avg_accum_inv", accumulate::<-1>)];

pub(crate) static FINALS: Finals = &[
    ("interval_sum", |_, state, _| finish(state, |totals| Ok(totals.sum))),
    ("interval_avg", |_, state, _| match state {
        // The state of `interval_accum`.
        AggState::Value(array @ Datum::Array(_)) => average(array).into_datum(),
        _ => finish(state, |totals| div(totals.sum, totals.finite as f64)),
    }),
];

/// The state of `sum` and `avg` of intervals. Infinities are counted separately from the sum, so that they can be
/// removed from a window frame again.
#[derive(Clone, Copy, Default)]
struct Totals {
    sum: Interval,
    finite: i64,
    positive_infinite: i64,
    negative_infinite: i64,
}

impl InternalState for Totals {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(*self)
    }
}

fn accumulate<const STEP: i64>(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let totals = state.get_or_init(|_| Ok(Totals::default()))?;
    let Some(value) = arg::<Option<Interval>>(args, 0)? else { return Ok(()) };
    match value.infinite_sign() {
        ..0 => totals.negative_infinite += STEP,
        1.. => totals.positive_infinite += STEP,
        0 => {
            totals.sum = if STEP > 0 { add(totals.sum, value)? } else { sub(totals.sum, value)? };
            totals.finite += STEP;
        }
    }
    Ok(())
}

fn finish(state: &AggState, of_finite: fn(Totals) -> PgResult<Interval>) -> PgResult<Datum> {
    let totals: Totals = state.get().copied().unwrap_or_default();
    match (totals.positive_infinite > 0, totals.negative_infinite > 0) {
        (false, false) => (totals.finite > 0).then(|| of_finite(totals)).into_datum(),
        (positive, negative) => Interval::infinity(i32::from(positive) - i32::from(negative)).into_datum(),
    }
}
