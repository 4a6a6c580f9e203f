//! Computes one window function for all rows, from its argument columns in sort order.

use super::frame::{FrameCalculator, FrameRanges, PeerGroups, RowPosition};
use super::sliding::aggregate_sliding_frames;
use crate::accumulate::passes_filter;
use crate::accumulate_numeric::NumericSum;
use crate::aggregate::{AggregateKind, PgAggregate};
use crate::error::to_datafusion;
use crate::repr::{ArrowRepr, ColumnBuilder, widen_to_int64};
use crate::transition::MovingAggregate;
use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Float64Array, Int32Array, Int64Array, UInt32Array,
    make_comparator, new_null_array,
};
use arrow::compute::{SortOptions, interleave, take};
use arrow::datatypes::Int32Type;
use datafusion_common::Result;
use datafusion_expr::EmitTo;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_plan::window::BuiltinWindow;
use std::ops::Range;
use std::sync::Arc;

/// A window function call.
pub(crate) struct WindowFunctionCall {
    kind: WindowFunctionKind,
    /// The input columns that hold the call's arguments. With a FILTER, the last column says whether each row passes
    /// it.
    pub arg_columns: Range<usize>,
    pub result_repr: ArrowRepr,
}

enum WindowFunctionKind {
    Builtin(BuiltinWindow),
    Aggregate { aggregate: PgAggregate, is_filtered: bool },
}

impl WindowFunctionCall {
    pub(crate) fn builtin(
        kind: BuiltinWindow,
        arg_columns: Range<usize>,
        result_repr: ArrowRepr,
    ) -> WindowFunctionCall {
        WindowFunctionCall { kind: WindowFunctionKind::Builtin(kind), arg_columns, result_repr }
    }

    pub(crate) fn aggregate(
        aggregate: PgAggregate,
        is_filtered: bool,
        arg_columns: Range<usize>,
        result_repr: ArrowRepr,
    ) -> WindowFunctionCall {
        WindowFunctionCall {
            kind: WindowFunctionKind::Aggregate { aggregate, is_filtered },
            arg_columns,
            result_repr,
        }
    }

    pub(super) fn uses_frame(&self) -> bool {
        use BuiltinWindow::{FirstValue, LastValue, NthValue};
        matches!(
            self.kind,
            WindowFunctionKind::Aggregate { .. }
                | WindowFunctionKind::Builtin(FirstValue | LastValue | NthValue)
        )
    }

    pub(super) fn compute(
        &self,
        args: &[ArrayRef],
        frames: &FrameCalculator<'_>,
        check_interrupts: impl Fn() -> PgResult<()>,
    ) -> Result<ArrayRef> {
        let FrameCalculator { frame, peers, .. } = frames;
        let (aggregate, is_filtered) = match &self.kind {
            WindowFunctionKind::Builtin(kind) => return compute_builtin(*kind, args, frames),
            WindowFunctionKind::Aggregate { aggregate, is_filtered } => (aggregate, *is_filtered),
        };
        let (args, filter) = args.split_at(args.len() - usize::from(is_filtered));
        let filter = filter.first().map(|filter| filter.as_boolean());
        if frame.is_whole_partition() {
            let groups: Vec<usize> = peers.positions().map(|place| place.partition_index).collect();
            let mut accumulator = aggregate.new_accumulator()?;
            accumulator.update_batch(args, &groups, filter, peers.partition_count())?;
            let groups = UInt32Array::from_iter_values(groups.iter().map(|group| *group as u32));
            return Ok(take(&accumulator.evaluate(EmitTo::All)?, &groups, None)?);
        }
        let frames = frames.all_frames();
        match aggregate.kind {
            AggregateKind::Call(node, at) => MovingAggregate::new(aggregate, (node, at), args, filter)
                .and_then(|moving| moving.evaluate_frames(frames, check_interrupts))
                .map_err(to_datafusion),
            kind @ (AggregateKind::Min | AggregateKind::Max) => {
                sliding_min_max(kind == AggregateKind::Max, &args[0], filter, frames)
            }
            kind => sliding_sums(kind, args.first(), filter, frames, self.result_repr).map_err(to_datafusion),
        }
    }
}

fn compute_builtin(kind: BuiltinWindow, args: &[ArrayRef], frames: &FrameCalculator<'_>) -> Result<ArrayRef> {
    let peers = frames.peers;
    let numbers = |of: fn(&RowPosition<'_>) -> usize| -> ArrayRef {
        Arc::new(Int64Array::from_iter_values(peers.positions().map(|place| of(&place) as i64 + 1)))
    };
    let shares = |of: fn(Range<usize>, Range<usize>) -> f64| -> ArrayRef {
        Arc::new(Float64Array::from_iter_values(
            peers.positions().map(|place| of(place.peer_rows(), place.partition_rows())),
        ))
    };
    let values = |of: fn(FrameRanges) -> Option<usize>| {
        let rows: UInt32Array = frames.all_frames().map(|runs| of(runs).map(|row| row as u32)).collect();
        take(&args[0], &rows, None)
    };
    Ok(match kind {
        BuiltinWindow::RowNumber => numbers(|place| place.row - place.partition_rows().start),
        BuiltinWindow::Rank => numbers(|place| place.peer_rows().start - place.partition_rows().start),
        BuiltinWindow::DenseRank => numbers(|place| place.group_index),
        BuiltinWindow::PercentRank => {
            shares(|peers, all| (peers.start - all.start) as f64 / (all.len() - 1).max(1) as f64)
        }
        BuiltinWindow::CumeDist => shares(|peers, all| (peers.end - all.start) as f64 / all.len() as f64),
        BuiltinWindow::Ntile => {
            // Counting starts at the partition's first row whose argument is not NULL.
            let mut first = 0;
            let tiles = peers.positions().map(|place| {
                if first < place.partition_rows().start || !args[0].is_valid(first) {
                    first = place.row;
                }
                ntile_bucket(&place, first, int4_at(&args[0], first))
            });
            Arc::new(tiles.collect::<PgResult<Int32Array>>().map_err(to_datafusion)?)
        }
        BuiltinWindow::Lag => lag_or_lead(args, peers, -1)?,
        BuiltinWindow::Lead => lag_or_lead(args, peers, 1)?,
        BuiltinWindow::FirstValue => values(|runs| runs.into_iter().flatten().next())?,
        BuiltinWindow::LastValue => values(|runs| runs.into_iter().flatten().next_back())?,
        BuiltinWindow::NthValue => {
            let rows =
                frames.all_frames().enumerate().map(|(row, runs)| nth_row(runs, int4_at(&args[1], row)));
            take(&args[0], &rows.collect::<PgResult<UInt32Array>>().map_err(to_datafusion)?, None)?
        }
    })
}

fn int4_at(array: &ArrayRef, row: usize) -> Option<isize> {
    array.is_valid(row).then(|| array.as_primitive::<Int32Type>().value(row) as isize)
}

fn ntile_bucket(position: &RowPosition<'_>, first: usize, buckets: Option<isize>) -> PgResult<Option<i32>> {
    let buckets = match buckets {
        None => return Ok(None),
        Some(buckets @ 1..) => buckets as usize,
        Some(_) => {
            return Err(PgError::new(
                code::INVALID_ARGUMENT_FOR_NTILE,
                "argument of ntile must be greater than zero",
            ));
        }
    };
    let all = position.partition_rows();
    // The first buckets get one extra row each.
    let (row, size, larger) = (position.row - first, all.len() / buckets, all.len() % buckets);
    let bucket = if row < larger * (size + 1) { row / (size + 1) } else { (row - larger) / size };
    Ok(Some(bucket as i32 + 1))
}

fn nth_row([before, own, behind]: FrameRanges, number: Option<isize>) -> PgResult<Option<u32>> {
    match number {
        None => Ok(None),
        Some(number @ 1..) => {
            Ok(before.chain(own).chain(behind).nth(number as usize - 1).map(|row| row as u32))
        }
        Some(_) => Err(PgError::new(
            code::INVALID_ARGUMENT_FOR_NTH_VALUE,
            "argument of nth_value must be greater than zero",
        )),
    }
}

/// Computes `lag` or `lead`.
fn lag_or_lead(args: &[ArrayRef], peers: &PeerGroups, direction: isize) -> Result<ArrayRef> {
    const NULL_SOURCE_INDEX: (usize, usize) = (0, 0);
    let null = new_null_array(args[0].data_type(), 1);
    let mut picks = Vec::with_capacity(peers.row_count());
    picks.extend(peers.positions().map(|position| {
        let Some(offset) = args.get(1).map_or(Some(1), |offsets| int4_at(offsets, position.row)) else {
            return NULL_SOURCE_INDEX;
        };
        match position
            .row
            .checked_add_signed(direction * offset)
            .filter(|row| position.partition_rows().contains(row))
        {
            Some(row) => (1, row),
            None if args.len() > 2 => (2, position.row),
            None => NULL_SOURCE_INDEX,
        }
    }));
    Ok(interleave(&[&*null, &*args[0], &**args.get(2).unwrap_or(&null)], &picks)?)
}

fn sliding_min_max(
    is_max: bool,
    values: &ArrayRef,
    filter: Option<&BooleanArray>,
    frames: impl Iterator<Item = FrameRanges>,
) -> Result<ArrayRef> {
    let compare = make_comparator(values, values, SortOptions { descending: is_max, nulls_first: false })?;
    let mut rows = Vec::with_capacity(values.len());
    aggregate_sliding_frames(
        frames,
        |row| Ok((values.is_valid(row) && passes_filter(filter, row)).then_some(row)),
        |best: &mut Option<usize>, other| {
            *best = best.iter().chain(other).copied().min_by(|a, b| compare(*a, *b));
            Ok(())
        },
        |best| {
            rows.push(best.map(|row| row as u32));
            Ok(())
        },
    )
    .map_err(to_datafusion)?;
    Ok(take(values, &UInt32Array::from(rows), None)?)
}

/// Computes `count`, or `sum` or `avg` of exact numbers, over each frame.
fn sliding_sums(
    kind: AggregateKind,
    values: Option<&ArrayRef>,
    filter: Option<&BooleanArray>,
    frames: impl Iterator<Item = FrameRanges>,
    result: ArrowRepr,
) -> PgResult<ArrayRef> {
    let summed = values.filter(|_| !matches!(kind, AggregateKind::CountRows | AggregateKind::CountValues));
    let numerics = summed.and_then(|values| values.as_binary_view_opt());
    let integers = summed.filter(|_| numerics.is_none()).map(widen_to_int64);
    let of_row = |row| match (numerics, &integers) {
        _ if !passes_filter(filter, row) || values.is_some_and(|values| values.is_null(row)) => {
            Ok(NumericSum::default())
        }
        (Some(numerics), _) => NumericSum::from_numeric(numerics, row),
        (_, integers) => {
            Ok(NumericSum::from_integer(integers.as_ref().map_or(0, |integers| integers.value(row))))
        }
    };
    let mut builder = ColumnBuilder::new(result, values.map_or(0, |values| values.len()));
    aggregate_sliding_frames(frames, of_row, NumericSum::merge, |sum| match kind {
        AggregateKind::CountRows | AggregateKind::CountValues => builder.push(&Datum::Int8(sum.count)),
        AggregateKind::SumInt8 => builder.push(&sum.as_bigint()?),
        _ => sum
            .push_result(matches!(kind, AggregateKind::Average | AggregateKind::AverageExact), &mut builder),
    })?;
    Ok(builder.finish())
}
