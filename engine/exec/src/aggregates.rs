//! Evaluation of aggregate calls: states, transition functions and final functions.

use crate::exec::Exec;
use crate::interpret::is_true;
use crate::keys::{compare_key, same_key, sort_prefix};
use crate::spill::sorted_row::SortedRow;
use crate::spill::{ExternalSort, Reservation};
use redoubt_analyze::query::Expr;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{AggState, Datum};
use redoubt_plan::aggregate::{AggCall, FinalFunction, Finalizer, Transition};
use redoubt_plan::node::KeyEquality;
use redoubt_plan::program::{SiteId, Step};
use std::cmp::Ordering;

/// The state of one aggregate call for one group.
pub(crate) struct CallState {
    state: AggState,
    /// Whether no row has been aggregated yet and there is no initial value, like PostgreSQL's `noTransValue`.
    no_trans_value: bool,
    /// The input rows to be sorted, for DISTINCT and ORDER BY.
    sorter: Option<Box<ExternalSort<SortedRow>>>,
    /// The number of bytes by which the state has grown, which are charged to a reservation.
    reserved_bytes: usize,
    /// The number of rows aggregated into the state.
    rows: u64,
}

impl CallState {
    pub(crate) fn new(call: &AggCall, x: &Exec<'_>) -> Self {
        let work = &x.ctx.storage.work;
        CallState {
            state: AggState::Value(call.initial.clone()),
            no_trans_value: call.initial.is_null(),
            sorter: (!call.order.is_empty()).then(|| Box::new(ExternalSort::new(work, work.sort_bytes))),
            reserved_bytes: 0,
            rows: 0,
        }
    }
}

impl CallState {
    /// Drops the state and returns its memory to the reservation.
    pub(crate) fn release(self, held: &mut Reservation) -> PgResult<()> {
        held.set(held.bytes() - self.reserved_bytes)
    }
}

/// Creates the states of all calls for a new group.
pub(crate) fn new_states(calls: &[AggCall], x: &Exec<'_>) -> Box<[CallState]> {
    calls.iter().map(|call| CallState::new(call, x)).collect()
}

impl<'a> Exec<'a> {
    /// Adds the current row to an aggregate call's state. Any growth of the state is charged to `reservation`.
    #[inline(always)]
    pub(crate) fn accumulate(
        &mut self,
        call: &'a AggCall,
        state: &mut CallState,
        held: &mut Reservation,
    ) -> PgResult<()> {
        if let Some(filter) = &call.filter
            && !is_true(self.value(filter)?)
        {
            return Ok(());
        }
        if let Some(waiting) = &mut state.sorter {
            return self.add_to_sorter(call, waiting);
        }
        let first = match (&*call.program.steps, call.transition) {
            // A plain column argument is read from its own slot, without copying.
            ([Step::Copy { from, to }], Transition::State(_))
                if call.count == 1 && to.index() == call.args.index() + 1 =>
            {
                from.index()
            }
            _ => self.run(&call.program).map(|_| call.args.index() + 1)?,
        };
        self.transition_from(call, first, state)?;
        let grown = state.state.heap_bytes();
        if grown != state.reserved_bytes {
            held.set(held.bytes() + grown - state.reserved_bytes)?;
            state.reserved_bytes = grown;
        }
        Ok(())
    }

    #[inline(never)]
    fn add_to_sorter(&mut self, call: &'a AggCall, waiting: &mut ExternalSort<SortedRow>) -> PgResult<()> {
        self.run(&call.program)?;
        // A strict transition function would skip the row anyway, so it need not be sorted.
        if call.strict && self.has_null_argument(call, call.args.index() + 1) {
            return Ok(());
        }
        let row = SortedRow::from_slots(self, sort_prefix(self, &call.order), &call.inputs);
        waiting.push(row, &mut |a, b| self.compare_buffered(call, a, b))
    }

    /// Runs the transition function on the call's arguments, which must already be computed.
    pub(crate) fn transition(&mut self, call: &'a AggCall, state: &mut CallState) -> PgResult<()> {
        self.transition_from(call, call.args.index() + 1, state)
    }

    /// Runs an aggregate call's transition function on the arguments in the frame slots starting at `first_arg_slot`.
    #[inline(always)]
    fn transition_from(&mut self, call: &'a AggCall, first: usize, state: &mut CallState) -> PgResult<()> {
        if call.strict && self.has_null_argument(call, first) {
            return Ok(());
        }
        state.rows += 1;
        if call.strict {
            if state.no_trans_value {
                // The first value becomes the state.
                state.no_trans_value = false;
                state.state = AggState::Value(self.frame[first].clone());
                return Ok(());
            }
            if state.state.is_null() {
                return Ok(());
            }
        }
        state.no_trans_value = false;
        self.apply(call, first, (call.transition, call.transition_site), state)
    }

    /// Removes the current row from a moving aggregate's state. Returns false if the state must be rebuilt.
    pub(crate) fn retract(&mut self, call: &'a AggCall, state: &mut CallState) -> PgResult<bool> {
        let Some(inverse) = call.inverse else { return Ok(false) };
        if let Some(filter) = &call.filter
            && !is_true(self.value(filter)?)
        {
            return Ok(true);
        }
        self.run(&call.program)?;
        if call.strict && self.has_null_argument(call, call.args.index() + 1) {
            return Ok(true);
        }
        // The inverse function cannot restore the initial state, which may be NULL.
        if state.rows <= 1 {
            *state = CallState { reserved_bytes: state.reserved_bytes, ..CallState::new(call, self) };
            return Ok(true);
        }
        if state.state.is_null() {
            return Ok(false);
        }
        state.rows -= 1;
        self.apply(call, call.args.index() + 1, inverse, state)?;
        Ok(!state.state.is_null())
    }

    #[inline(always)]
    fn apply(
        &mut self,
        call: &AggCall,
        first: usize,
        (transition, site): (Transition, SiteId),
        state: &mut CallState,
    ) -> PgResult<()> {
        let context = self.call_context(site);
        match transition {
            Transition::State(function) => {
                let args = &self.frame[first..first + usize::from(call.count)];
                function(&context, &mut state.state, args)
            }
            Transition::Scalar(function) => {
                let AggState::Value(value) = &mut state.state else {
                    return Err(PgError::internal("an ordinary transition function got an internal state"));
                };
                self.frame[first - 1].set(std::mem::replace(value, Datum::Null));
                let args = &self.frame[first - 1..first + usize::from(call.count)];
                value.set(function(&context, args)?);
                Ok(())
            }
        }
    }

    fn has_null_argument(&self, call: &AggCall, first: usize) -> bool {
        self.frame[first..first + usize::from(call.count)].iter().any(Datum::is_null)
    }

    /// Computes a call's result into its slot.
    pub(crate) fn finish_call(&mut self, call: &'a AggCall, state: &mut CallState) -> PgResult<()> {
        if let Some(mut waiting) = state.sorter.take() {
            match &call.finalizer {
                Some(finalizer) if call.hypothetical => {
                    self.aggregate_hypothetical(call, finalizer, state, &mut waiting)?
                }
                _ => self.aggregate_sorted(call, state, &mut waiting)?,
            }
        }
        let value = self.current_result(call, state)?;
        self.set(call.out, value);
        Ok(())
    }

    /// Returns the result for the current state, which remains usable.
    pub(crate) fn current_result(&mut self, call: &'a AggCall, state: &mut CallState) -> PgResult<Datum> {
        match &call.finalizer {
            Some(finalizer) => self.finalize(finalizer, state),
            None => state.state.to_datum().ok_or_else(|| {
                PgError::internal("an aggregate without final function has an internal state")
            }),
        }
    }

    fn finalize(&mut self, finalizer: &'a Finalizer, state: &mut CallState) -> PgResult<Datum> {
        self.run(&finalizer.direct)?;
        if finalizer.strict && state.state.is_null() {
            return Ok(Datum::Null);
        }
        let first = finalizer.args.index() + 1;
        let count = usize::from(finalizer.count);
        let context = self.call_context(finalizer.site);
        match finalizer.function {
            FinalFunction::State(function) => {
                function(&context, &state.state, &self.frame[first..first + count])
            }
            FinalFunction::Scalar(function) => {
                let Some(value) = state.state.to_datum() else {
                    return Err(PgError::internal("an ordinary final function got an internal state"));
                };
                self.frame[first - 1] = value;
                function(&context, &self.frame[first - 1..first + count])
            }
        }
    }

    /// Compares two buffered input rows by the call's sort keys.
    #[inline(always)]
    fn compare_buffered(&self, call: &AggCall, left: &SortedRow, right: &SortedRow) -> PgResult<Ordering> {
        left.prefix.compare(&right.prefix).map_or_else(|| self.compare_inputs(call, left, right), Ok)
    }

    #[inline(never)]
    fn compare_inputs(&self, call: &AggCall, left: &SortedRow, right: &SortedRow) -> PgResult<Ordering> {
        self.ctx.check_for_interrupts()?;
        for key in &call.order {
            let at = call.inputs.iter().position(|input| *input == key.slot).expect("keys are inputs");
            let order = compare_key(self, key, &left.values[at], &right.values[at])?;
            if order.is_ne() {
                return Ok(order);
            }
        }
        Ok(Ordering::Equal)
    }

    /// Aggregates the buffered rows in sort order, skipping duplicates for DISTINCT.
    fn aggregate_sorted(
        &mut self,
        call: &'a AggCall,
        state: &mut CallState,
        rows: &mut ExternalSort<SortedRow>,
    ) -> PgResult<()> {
        rows.finish(&mut |a, b| self.compare_buffered(call, a, b))?;
        let mut held = self.ctx.storage.work.reserve();
        let mut previous: Option<Box<[Datum]>> = None;
        while let Some(row) = rows.next(&mut |a, b| self.compare_buffered(call, a, b))? {
            self.ctx.check_for_interrupts()?;
            if let Some(equalities) = &call.distinct {
                if let Some(previous) = &previous
                    && self.same_arguments(equalities, previous, &row.values)?
                {
                    continue;
                }
                previous = Some(row.values.clone());
            }
            row.load(self, &call.inputs);
            self.transition(call, state)?;
            held.set(state.state.heap_bytes())?;
        }
        Ok(())
    }

    /// Aggregates the sorted rows of a hypothetical-set aggregate. For each row, it passes to the transition function
    /// how that row compares with the hypothetical row and with the previous row.
    fn aggregate_hypothetical(
        &mut self,
        call: &'a AggCall,
        finalizer: &'a Finalizer,
        state: &mut CallState,
        rows: &mut ExternalSort<SortedRow>,
    ) -> PgResult<()> {
        let (Transition::State(transition), Expr::Aggregate(written)) = (call.transition, &call.expr) else {
            return self.aggregate_sorted(call, state, rows);
        };
        self.run(&finalizer.direct)?;
        let first = finalizer.args.index() + 1 + written.direct_args - call.order.len();
        rows.finish(&mut |a, b| self.compare_buffered(call, a, b))?;
        let mut previous = None;
        while let Some(row) = rows.next(&mut |a, b| self.compare_buffered(call, a, b))? {
            self.ctx.check_for_interrupts()?;
            let mut order = Ordering::Equal;
            for (key, (own, asked)) in call.order.iter().zip(row.values.iter().zip(&self.frame[first..])) {
                order = order.then(compare_key(self, key, own, asked)?);
            }
            let differs = match &previous {
                Some(previous) => self.compare_buffered(call, previous, row)?.is_ne(),
                None => true,
            };
            transition(
                &self.call_context(call.transition_site),
                &mut state.state,
                &[Datum::Int4(order as i32), Datum::Bool(differs)],
            )?;
            previous = Some(row.clone());
        }
        Ok(())
    }

    /// Whether two buffered rows have equal arguments. The arguments are the first values of each row.
    fn same_arguments(&self, equalities: &[KeyEquality], left: &[Datum], right: &[Datum]) -> PgResult<bool> {
        for (equality, (left, right)) in equalities.iter().zip(left.iter().zip(right)) {
            if !same_key(self, equality, left, right)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
