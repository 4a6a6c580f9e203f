//! Evaluates an aggregate that has no partial mode over moving window frames. Rows are added to and removed from the
//! state as in the row executor, so float sums round identically. Without an inverse transition function, the state is
//! rebuilt whenever a row leaves the frame.

use super::{State, apply, call_of, direct_arguments, result, take_in};
use crate::accumulate::passes;
use crate::aggregate::PgAggregate;
use crate::repr::{Collector, Reader};
use crate::window::Runs;
use arrow::array::{ArrayRef, BooleanArray};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::NodeId;
use redoubt_plan::aggregate::AggCall;
use std::ops::Range;

pub(crate) struct Moving<'a> {
    aggregate: &'a PgAggregate,
    call: &'a AggCall,
    readers: Vec<Reader<'a>>,
    filter: Option<&'a BooleanArray>,
    /// The argument buffer: a position for the state, then one row's arguments.
    args: Vec<Datum>,
    state: State,
    /// The range of rows aggregated into the state, if they are consecutive.
    taken: Option<Range<usize>>,
    /// The number of those rows that were not skipped by FILTER or for a NULL argument.
    counted: usize,
}

impl<'a> Moving<'a> {
    pub(crate) fn new(
        aggregate: &'a PgAggregate,
        (node, at): (NodeId, usize),
        values: &'a [ArrayRef],
        filter: Option<&'a BooleanArray>,
    ) -> PgResult<Self> {
        let call = call_of(&aggregate.around, node, at)?;
        let readers =
            values.iter().zip(&aggregate.args).map(|(array, repr)| Reader::new(*repr, array)).collect();
        let args = vec![Datum::Null; usize::from(call.count) + 1];
        Ok(Moving {
            aggregate,
            call,
            readers,
            filter,
            args,
            state: State::new(call),
            taken: None,
            counted: 0,
        })
    }

    /// Returns one result per frame.
    pub(crate) fn results(
        mut self,
        frames: impl Iterator<Item = Runs>,
        check_pending: impl Fn() -> PgResult<()>,
    ) -> PgResult<ArrayRef> {
        let around = &*self.aggregate.around;
        let direct = direct_arguments(around, self.call)?;
        let (mut results, mut last, mut value) =
            (Collector::new(self.aggregate.result, 0), None, Datum::Null);
        for runs in frames {
            if last.as_ref() != Some(&runs) {
                check_pending()?;
                self.move_to(runs.clone())?;
                (value, last) = (result(around, self.call, &mut self.state.state, &direct)?, Some(runs));
            }
            results.push(&value)?;
        }
        Ok(results.finish())
    }

    fn move_to(&mut self, [first, own, behind]: Runs) -> PgResult<()> {
        let next = match self.taken.take() {
            Some(taken) if first.start < taken.end && self.take_out(taken.start..first.start)? => taken.end,
            _ => {
                self.clear();
                first.start
            }
        };
        self.taken = (own.is_empty() && behind.is_empty()).then(|| first.clone());
        let context = self.aggregate.around.context(self.call.transition_site);
        for row in (next..first.end).chain(own).chain(behind) {
            if self.load(row)? {
                self.counted += 1;
                take_in(self.call, &context, &mut self.state, &mut self.args)?;
            }
        }
        Ok(())
    }

    /// Removes rows from the state with the inverse transition function. Returns false if the state must be rebuilt.
    fn take_out(&mut self, rows: Range<usize>) -> PgResult<bool> {
        let Some((inverse, site)) = self.call.inverse else { return Ok(rows.is_empty()) };
        let context = self.aggregate.around.context(site);
        for row in rows {
            if !self.load(row)? {
                continue;
            }
            // The inverse function cannot restore the initial state, so reset it when the last row is removed.
            if self.counted == 1 {
                self.clear();
                continue;
            }
            self.counted -= 1;
            apply(inverse, &context, &mut self.state, &mut self.args)?;
            if self.state.state.is_null() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn clear(&mut self) {
        (self.state, self.counted) = (State::new(self.call), 0);
    }

    /// Loads a row's arguments. Returns false if the row is skipped by FILTER, or by a strict function for a NULL
    /// argument.
    fn load(&mut self, row: usize) -> PgResult<bool> {
        if !passes(self.filter, row) {
            return Ok(false);
        }
        for (arg, reader) in self.args[1..].iter_mut().zip(&self.readers) {
            *arg = reader.get(row)?;
        }
        Ok(!self.call.strict || !self.args[1..].iter().any(Datum::is_null))
    }
}
