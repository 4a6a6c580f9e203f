//! Evaluates an aggregate that has no partial mode over moving window frames. Rows are added to and removed from the
//! state as in the row executor, so float sums round identically. Without an inverse transition function, the state is
//! rebuilt whenever a row leaves the frame.

use super::{
    GroupState, advance_state, call_transition_function, direct_arguments, finalize, find_aggregate_call,
};
use crate::accumulate::passes_filter;
use crate::aggregate::PgAggregate;
use crate::repr::{ColumnBuilder, ColumnReader};
use crate::window::FrameRanges;
use arrow::array::{ArrayRef, BooleanArray};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::NodeId;
use redoubt_plan::aggregate::AggCall;
use std::ops::Range;

pub(crate) struct MovingAggregate<'a> {
    aggregate: &'a PgAggregate,
    call: &'a AggCall,
    readers: Vec<ColumnReader<'a>>,
    filter: Option<&'a BooleanArray>,
    /// The buffer for the transition function's arguments: the first element is for the state, and the rest are one
    /// row's arguments.
    args: Vec<Datum>,
    state: GroupState,
    /// The range of rows aggregated into the state, if they are consecutive.
    aggregated_range: Option<Range<usize>>,
    /// The number of rows aggregated into the state. Rows skipped by FILTER or because of a NULL argument are not
    /// counted.
    aggregated_row_count: usize,
}

impl<'a> MovingAggregate<'a> {
    pub(crate) fn new(
        aggregate: &'a PgAggregate,
        (node, at): (NodeId, usize),
        values: &'a [ArrayRef],
        filter: Option<&'a BooleanArray>,
    ) -> PgResult<Self> {
        let call = find_aggregate_call(&aggregate.eval_context, node, at)?;
        let readers = values
            .iter()
            .zip(&aggregate.arg_reprs)
            .map(|(array, repr)| ColumnReader::new(*repr, array))
            .collect();
        let args = vec![Datum::Null; usize::from(call.arg_count) + 1];
        Ok(MovingAggregate {
            aggregate,
            call,
            readers,
            filter,
            args,
            state: GroupState::new(call),
            aggregated_range: None,
            aggregated_row_count: 0,
        })
    }

    /// Returns one result per frame.
    pub(crate) fn evaluate_frames(
        mut self,
        frames: impl Iterator<Item = FrameRanges>,
        check_interrupts: impl Fn() -> PgResult<()>,
    ) -> PgResult<ArrayRef> {
        let eval_context = &*self.aggregate.eval_context;
        let direct = direct_arguments(eval_context, self.call)?;
        let (mut results, mut last, mut value) =
            (ColumnBuilder::new(self.aggregate.result_repr, 0), None, Datum::Null);
        for runs in frames {
            if last.as_ref() != Some(&runs) {
                check_interrupts()?;
                self.move_to_frame(runs.clone())?;
                (value, last) =
                    (finalize(eval_context, self.call, &mut self.state.state, &direct)?, Some(runs));
            }
            results.push(&value)?;
        }
        Ok(results.finish())
    }

    fn move_to_frame(&mut self, [first, own, behind]: FrameRanges) -> PgResult<()> {
        let next = match self.aggregated_range.take() {
            Some(taken) if first.start < taken.end && self.remove_rows(taken.start..first.start)? => {
                taken.end
            }
            _ => {
                self.clear();
                first.start
            }
        };
        self.aggregated_range = (own.is_empty() && behind.is_empty()).then(|| first.clone());
        let context = self.aggregate.eval_context.call_context(self.call.transition_site);
        for row in (next..first.end).chain(own).chain(behind) {
            if self.load_arguments(row)? {
                self.aggregated_row_count += 1;
                advance_state(self.call, &context, &mut self.state, &mut self.args)?;
            }
        }
        Ok(())
    }

    /// Removes rows from the state with the inverse transition function. Returns false if the state must be rebuilt.
    fn remove_rows(&mut self, rows: Range<usize>) -> PgResult<bool> {
        let Some((inverse, site)) = self.call.inverse else { return Ok(rows.is_empty()) };
        let context = self.aggregate.eval_context.call_context(site);
        for row in rows {
            if !self.load_arguments(row)? {
                continue;
            }
            // The inverse function cannot restore the initial state, so reset it when the last row is removed.
            if self.aggregated_row_count == 1 {
                self.clear();
                continue;
            }
            self.aggregated_row_count -= 1;
            call_transition_function(inverse, &context, &mut self.state, &mut self.args)?;
            if self.state.state.is_null() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn clear(&mut self) {
        (self.state, self.aggregated_row_count) = (GroupState::new(self.call), 0);
    }

    /// Loads a row's arguments. Returns false if the row is skipped by FILTER, or by a strict function for a NULL
    /// argument.
    fn load_arguments(&mut self, row: usize) -> PgResult<bool> {
        if !passes_filter(self.filter, row) {
            return Ok(false);
        }
        for (arg, reader) in self.args[1..].iter_mut().zip(&self.readers) {
            *arg = reader.get(row)?;
        }
        Ok(!self.call.strict || !self.args[1..].iter().any(Datum::is_null))
    }
}
