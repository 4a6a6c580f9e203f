//! Computes the results of window functions for one row.

use super::{Partition, RunningAggregate};
use crate::aggregates::AggCallState;
use crate::exec::Exec;
use redoubt_analyze::query::FrameExclude;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_plan::Slot;
use redoubt_plan::aggregate::AggCall;
use redoubt_plan::program::{Program, Step};
use redoubt_plan::window::{BuiltinWindow, WindowAgg, WindowFunction};

/// The context for computing a row's window functions.
pub(super) struct WindowContext<'a, 's> {
    pub node: &'a WindowAgg,
    pub slots: &'s [Slot],
    pub frame_offsets: &'s (Datum, Datum),
}

/// Whether a function depends on the frame.
pub(super) fn uses_frame(function: &WindowFunction) -> bool {
    match function {
        WindowFunction::Aggregate(_) => true,
        WindowFunction::Extension { .. } => false,
        WindowFunction::Builtin { kind, .. } => {
            matches!(kind, BuiltinWindow::FirstValue | BuiltinWindow::LastValue | BuiltinWindow::NthValue)
        }
    }
}

impl<'a> WindowContext<'a, '_> {
    /// Returns the exclusive end of the rows that this row's functions read, apart from its frame.
    pub(super) fn end_of_needed_rows(
        &self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        row: usize,
    ) -> PgResult<usize> {
        use BuiltinWindow::{CumeDist, Lag, Lead, Ntile, PercentRank};
        let mut ahead = 0;
        for call in &self.node.calls {
            if matches!(call.function, WindowFunction::Extension { .. }) {
                return Ok(usize::MAX);
            }
            let WindowFunction::Builtin { kind, arg_programs, first_arg, .. } = &call.function else {
                continue;
            };
            match (kind, arg_programs.get(1)) {
                (Lead, None) => ahead = ahead.max(1),
                // A computed offset might have a different value when it is evaluated again.
                (Lag | Lead, Some(offset))
                    if offset.steps.iter().all(|step| matches!(step, Step::Copy { .. })) =>
                {
                    partition.rows.load(x, self.slots, row)?;
                    x.run(offset)?;
                    if let Datum::Int4(offset) = x.get(first_arg.plus(1)) {
                        ahead = ahead.max(offset.unsigned_abs() as usize);
                    }
                }
                (Lag | Lead, Some(_)) | (PercentRank | CumeDist | Ntile, _) => return Ok(usize::MAX),
                _ => {}
            }
        }
        Ok(row + 1 + ahead)
    }

    /// Computes an aggregate over the frame. Rows that enter the frame are added, and rows that leave it are removed if
    /// the aggregate has an inverse function.
    pub(super) fn compute_aggregate(
        &self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        call: usize,
        aggregate: &'a AggCall,
        row: usize,
        (start_row, to): (usize, usize),
    ) -> PgResult<Datum> {
        let excludes = self.node.frame.exclude != FrameExclude::NoOthers;
        if let Some(running) = &mut partition.aggregates[call]
            && aggregate.inverse.is_some()
        {
            while running.start_row < start_row && start_row < running.aggregated_up_to_row {
                x.ctx.check_for_interrupts()?;
                partition.rows.load(x, self.slots, running.start_row)?;
                if !x.retract_row(aggregate, &mut running.state)? {
                    break;
                }
                running.start_row += 1;
            }
        }
        let mut running = match partition.aggregates[call].take() {
            Some(running)
                if !excludes && running.start_row == start_row && running.aggregated_up_to_row <= to =>
            {
                running
            }
            used => {
                if let Some(used) = used {
                    used.state.release(&mut partition.reservation)?;
                }
                RunningAggregate {
                    state: AggCallState::new(aggregate, x),
                    start_row,
                    aggregated_up_to_row: start_row,
                }
            }
        };
        while running.aggregated_up_to_row < to {
            let at = running.aggregated_up_to_row;
            running.aggregated_up_to_row += 1;
            if self.is_excluded(partition, row, at) {
                continue;
            }
            x.ctx.check_for_interrupts()?;
            partition.rows.load(x, self.slots, at)?;
            x.accumulate(aggregate, &mut running.state, &mut partition.reservation)?;
        }
        let value = x.current_aggregate_result(aggregate, &mut running.state)?;
        partition.aggregates[call] = Some(running);
        Ok(value)
    }

    /// Returns a call's arguments for every row of the partition.
    pub(super) fn arguments_for_all_rows(
        &self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        program: &'a Program,
        args: Slot,
        count: u16,
    ) -> PgResult<Vec<Vec<Datum>>> {
        let mut rows = Vec::new();
        for row in 0..partition.len() {
            x.ctx.check_for_interrupts()?;
            partition.rows.load(x, self.slots, row)?;
            x.run(program)?;
            let values = Vec::from_iter((0..usize::from(count)).map(|at| x.get(args.plus(at)).clone()));
            redoubt_functions::memory::push_row_checked(&mut rows, &values)?;
        }
        Ok(rows)
    }

    /// Computes a built-in window function that is not an aggregate.
    pub(super) fn compute_builtin(
        &self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        call: usize,
        function: &'a WindowFunction,
        row: usize,
        frame: (usize, usize),
    ) -> PgResult<Datum> {
        let WindowFunction::Builtin { kind, program, arg_programs, first_arg, .. } = function else {
            unreachable!("aggregates are computed elsewhere")
        };
        let (peers_start, peers_end) = partition.peer_group_range(row);
        let rows = partition.len();
        Ok(match kind {
            BuiltinWindow::RowNumber => Datum::Int8(row as i64 + 1),
            BuiltinWindow::Rank => Datum::Int8(peers_start as i64 + 1),
            BuiltinWindow::DenseRank => Datum::Int8(i64::from(partition.peer_group_by_row[row]) + 1),
            BuiltinWindow::PercentRank if rows <= 1 => Datum::Float8(0.0),
            BuiltinWindow::PercentRank => Datum::Float8(peers_start as f64 / (rows - 1) as f64),
            BuiltinWindow::CumeDist => Datum::Float8(peers_end as f64 / rows as f64),
            BuiltinWindow::Ntile => self.ntile(x, partition, call, program, *first_arg, row)?,
            BuiltinWindow::Lag => self.lag_or_lead(x, partition, arg_programs, *first_arg, row, -1)?,
            BuiltinWindow::Lead => self.lag_or_lead(x, partition, arg_programs, *first_arg, row, 1)?,
            BuiltinWindow::FirstValue => {
                let found = (frame.0..frame.1).find(|&at| !self.is_excluded(partition, row, at));
                self.argument_at_row(x, partition, &arg_programs[0], *first_arg, found)?
            }
            BuiltinWindow::LastValue => {
                let found = (frame.0..frame.1).rev().find(|&at| !self.is_excluded(partition, row, at));
                self.argument_at_row(x, partition, &arg_programs[0], *first_arg, found)?
            }
            BuiltinWindow::NthValue => {
                partition.rows.load(x, self.slots, row)?;
                x.run(&arg_programs[1])?;
                let nth = match x.get(first_arg.plus(1)) {
                    Datum::Int4(nth) => *nth,
                    _ => return Ok(Datum::Null),
                };
                if nth <= 0 {
                    return Err(PgError::new(
                        code::INVALID_ARGUMENT_FOR_NTH_VALUE,
                        "argument of nth_value must be greater than zero",
                    ));
                }
                let mut included = (frame.0..frame.1).filter(|&at| !self.is_excluded(partition, row, at));
                let found = match self.node.frame.exclude {
                    FrameExclude::NoOthers => (frame.0..frame.1).nth(nth as usize - 1),
                    _ => included.nth(nth as usize - 1),
                };
                self.argument_at_row(x, partition, &arg_programs[0], *first_arg, found)?
            }
        })
    }

    /// Returns an argument's value at a row, or NULL if there is no such row.
    fn argument_at_row(
        &self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        program: &'a Program,
        args: Slot,
        row: Option<usize>,
    ) -> PgResult<Datum> {
        let Some(row) = row else { return Ok(Datum::Null) };
        partition.rows.load(x, self.slots, row)?;
        x.run(program)?;
        Ok(x.get(args).clone())
    }

    /// Computes LAG or LEAD.
    fn lag_or_lead(
        &self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        arg_programs: &'a [Program],
        args: Slot,
        row: usize,
        direction: i64,
    ) -> PgResult<Datum> {
        partition.rows.load(x, self.slots, row)?;
        let mut offset = 1;
        if let Some(program) = arg_programs.get(1) {
            x.run(program)?;
            let Datum::Int4(given) = x.get(args.plus(1)) else { return Ok(Datum::Null) };
            offset = i64::from(*given);
        }
        let at = usize::try_from(row as i64 + direction * offset).ok().filter(|at| *at < partition.len());
        match (at, arg_programs.get(2)) {
            (None, Some(default)) => self.argument_at_row(x, partition, default, args.plus(2), Some(row)),
            _ => self.argument_at_row(x, partition, &arg_programs[0], args, at),
        }
    }

    /// Computes NTILE. The bucket count is the first non-NULL argument, and counting starts at that row.
    fn ntile(
        &self,
        x: &mut Exec<'a>,
        partition: &mut Partition,
        call: usize,
        program: &'a Program,
        args: Slot,
        row: usize,
    ) -> PgResult<Datum> {
        if row == 0 || partition.ntile_states[call].is_none() {
            partition.rows.load(x, self.slots, row)?;
            x.run(program)?;
            partition.ntile_states[call] = match x.get(args) {
                Datum::Int4(buckets) => Some((i64::from(*buckets), row)),
                _ => None,
            };
        }
        let Some((buckets, first)) = partition.ntile_states[call] else { return Ok(Datum::Null) };
        if buckets <= 0 {
            return Err(PgError::new(
                code::INVALID_ARGUMENT_FOR_NTILE,
                "argument of ntile must be greater than zero",
            ));
        }
        let (rows, row) = (partition.len() as i64, (row - first) as i64);
        // The first buckets get one extra row each, until the remainder is used up.
        let (size, larger) = (rows / buckets, rows % buckets);
        let in_larger = larger * (size + 1);
        let bucket =
            if row < in_larger { row / (size + 1) } else { larger + (row - in_larger) / size.max(1) };
        Ok(Datum::Int4(bucket as i32 + 1))
    }
}
