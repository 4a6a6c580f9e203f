//! Evaluation of aggregate calls: states, transition functions and final functions.

use crate::exec::Exec;
use crate::interpret::is_true;
use crate::keys::{compare_key, is_same_group_key, sort_prefix};
use crate::spill::sorted_row::SortedRow;
use crate::spill::{ExternalSort, Reservation};
use redoubt_analyze::query::Expr;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::aggregate::InlineTransition;
use redoubt_functions::{AggState, Datum};
use redoubt_plan::aggregate::{AggCall, FinalFunction, Finalizer, TransitionFunction};
use redoubt_plan::node::KeyEquality;
use redoubt_plan::program::{CallSiteId, Step};
use redoubt_plan::{Plan, Slot};
use std::cmp::Ordering;

/// The state of one aggregate call for one group.
pub(crate) struct AggCallState {
    state: AggState,
    /// Whether no row has been aggregated yet and there is no initial value, like PostgreSQL's `noTransValue`.
    no_trans_value: bool,
    /// The input rows to be sorted, for DISTINCT and ORDER BY.
    sorter: Option<Box<ExternalSort<SortedRow>>>,
    /// The number of bytes by which the state has grown, which are charged to a reservation.
    reserved_bytes: usize,
    /// The number of rows aggregated into the state, for moving aggregates. Rows that [`Exec::accumulate_all`] adds
    /// inline are not counted.
    aggregated_rows: u64,
}

impl AggCallState {
    pub(crate) fn new(call: &AggCall, x: &Exec<'_>) -> Self {
        let work = &x.ctx.storage.work_limits;
        AggCallState {
            state: AggState::Value(call.initial_state.clone()),
            no_trans_value: call.initial_state.is_null(),
            sorter: (!call.order.is_empty()).then(|| Box::new(ExternalSort::new(work, work.sort_bytes))),
            reserved_bytes: 0,
            aggregated_rows: 0,
        }
    }
}

impl AggCallState {
    /// Drops the state and returns its memory to the reservation.
    pub(crate) fn release(self, reservation: &mut Reservation) -> PgResult<()> {
        reservation.set_bytes(reservation.bytes() - self.reserved_bytes)
    }
}

/// Describes how an aggregate call can add a row without calling its transition function.
#[derive(Clone, Copy)]
pub(crate) struct InlineCall {
    transition: Option<InlineTransition>,
    /// The slot that holds the argument, if the call has no FILTER and nothing to compute for each row.
    direct_arg_slot: Option<Slot>,
}

impl InlineCall {
    /// Returns a description for each of the calls.
    pub(crate) fn for_calls(plan: &Plan, calls: &[AggCall]) -> Box<[InlineCall]> {
        calls.iter().map(|call| InlineCall::new(plan, call)).collect()
    }

    fn new(plan: &Plan, call: &AggCall) -> InlineCall {
        let function = plan.call_sites[call.transition_site.0 as usize].proc_oid;
        let transition = InlineTransition::for_function_oid(function, call.uses_collation)
            .filter(|_| call.arg_count <= 1 && call.order.is_empty());
        // A call without arguments ignores the value, so any of its slots will do.
        let arg_slot = call.state_slot.plus(call.arg_count.into());
        let direct_arg_slot = match *call.program.steps {
            _ if call.filter.is_some() => None,
            [] => Some(arg_slot),
            [Step::Copy { from, to }] if to == arg_slot => Some(from),
            _ => None,
        };
        InlineCall { transition, direct_arg_slot }
    }
}

/// Creates the states of all calls for a new group.
pub(crate) fn new_states(calls: &[AggCall], x: &Exec<'_>) -> Box<[AggCallState]> {
    calls.iter().map(|call| AggCallState::new(call, x)).collect()
}

impl<'a> Exec<'a> {
    /// Like [`Exec::accumulate`], but for all calls of a group, whose descriptions are `inline_calls`. It must not be
    /// used for states from which rows are removed again.
    #[inline(always)]
    pub(crate) fn accumulate_all(
        &mut self,
        calls: &'a [AggCall],
        inline_calls: &[InlineCall],
        states: &mut [AggCallState],
        reservation: &mut Reservation,
    ) -> PgResult<()> {
        for (at, (inline, state)) in inline_calls.iter().zip(states).enumerate() {
            if let (Some(transition), Some(slot)) = (inline.transition, inline.direct_arg_slot)
                && transition.try_advance(&mut state.state, self.get(slot))
            {
                continue;
            }
            let untried = inline.transition.filter(|_| inline.direct_arg_slot.is_none());
            self.accumulate_with_transition(&calls[at], untried, state, reservation)?;
        }
        Ok(())
    }

    /// Adds the current row to an aggregate call's state. Any growth of the state is charged to `reservation`.
    #[inline(always)]
    pub(crate) fn accumulate(
        &mut self,
        call: &'a AggCall,
        state: &mut AggCallState,
        reservation: &mut Reservation,
    ) -> PgResult<()> {
        self.accumulate_with_transition(call, None, state, reservation)
    }

    /// Computes a call's arguments and adds them to its state, by `inline_transition` if that is possible.
    #[inline(never)]
    fn accumulate_with_transition(
        &mut self,
        call: &'a AggCall,
        inline_transition: Option<InlineTransition>,
        state: &mut AggCallState,
        reservation: &mut Reservation,
    ) -> PgResult<()> {
        if let Some(filter) = &call.filter
            && !is_true(self.eval_value(filter)?)
        {
            return Ok(());
        }
        if let Some(waiting) = &mut state.sorter {
            return self.add_to_sorter(call, waiting);
        }
        let first = match (&*call.program.steps, call.transition) {
            // A plain column argument is read from its own slot, without copying.
            ([Step::Copy { from, to }], TransitionFunction::State(_))
                if call.arg_count == 1 && to.index() == call.state_slot.index() + 1 =>
            {
                from.index()
            }
            _ => self.run(&call.program).map(|_| call.state_slot.index() + 1)?,
        };
        if let Some(transition) = inline_transition {
            let arg = if call.arg_count == 0 { &Datum::Null } else { &self.frame[first] };
            if transition.try_advance(&mut state.state, arg) {
                return Ok(());
            }
        }
        self.advance_with_args_at_slot(call, first, state)?;
        let grown = state.state.heap_bytes();
        if grown != state.reserved_bytes {
            reservation.set_bytes(reservation.bytes() + grown - state.reserved_bytes)?;
            state.reserved_bytes = grown;
        }
        Ok(())
    }

    #[inline(never)]
    fn add_to_sorter(&mut self, call: &'a AggCall, sorter: &mut ExternalSort<SortedRow>) -> PgResult<()> {
        self.run(&call.program)?;
        // A strict transition function would skip the row anyway, so it need not be sorted.
        if call.strict && self.has_null_argument(call, call.state_slot.index() + 1) {
            return Ok(());
        }
        let row = SortedRow::from_slots(self, sort_prefix(self, &call.order), &call.input_slots);
        sorter.push(row, &mut |a, b| self.compare_buffered_rows(call, a, b))
    }

    /// Runs the transition function on the call's arguments, which must already be computed.
    pub(crate) fn advance_transition(&mut self, call: &'a AggCall, state: &mut AggCallState) -> PgResult<()> {
        self.advance_with_args_at_slot(call, call.state_slot.index() + 1, state)
    }

    /// Runs an aggregate call's transition function on the arguments in the frame slots starting at `first_arg_slot`.
    #[inline(always)]
    fn advance_with_args_at_slot(
        &mut self,
        call: &'a AggCall,
        first_arg_slot: usize,
        state: &mut AggCallState,
    ) -> PgResult<()> {
        if call.strict && self.has_null_argument(call, first_arg_slot) {
            return Ok(());
        }
        state.aggregated_rows += 1;
        if call.strict {
            if state.no_trans_value {
                // The first value becomes the state.
                state.no_trans_value = false;
                state.state = AggState::Value(self.frame[first_arg_slot].clone());
                return Ok(());
            }
            if state.state.is_null() {
                return Ok(());
            }
        }
        state.no_trans_value = false;
        self.call_transition_function(call, first_arg_slot, (call.transition, call.transition_site), state)
    }

    /// Removes the current row from a moving aggregate's state. Returns false if the state must be rebuilt.
    pub(crate) fn retract_row(&mut self, call: &'a AggCall, state: &mut AggCallState) -> PgResult<bool> {
        let Some(inverse) = call.inverse else { return Ok(false) };
        if let Some(filter) = &call.filter
            && !is_true(self.eval_value(filter)?)
        {
            return Ok(true);
        }
        self.run(&call.program)?;
        if call.strict && self.has_null_argument(call, call.state_slot.index() + 1) {
            return Ok(true);
        }
        // The inverse function cannot restore the initial state, which may be NULL.
        if state.aggregated_rows <= 1 {
            *state = AggCallState { reserved_bytes: state.reserved_bytes, ..AggCallState::new(call, self) };
            return Ok(true);
        }
        if state.state.is_null() {
            return Ok(false);
        }
        state.aggregated_rows -= 1;
        self.call_transition_function(call, call.state_slot.index() + 1, inverse, state)?;
        Ok(!state.state.is_null())
    }

    #[inline(always)]
    fn call_transition_function(
        &mut self,
        call: &AggCall,
        first_arg_slot: usize,
        (transition, site): (TransitionFunction, CallSiteId),
        state: &mut AggCallState,
    ) -> PgResult<()> {
        let context = self.call_context(site);
        match transition {
            TransitionFunction::State(function) => {
                let args = &self.frame[first_arg_slot..first_arg_slot + usize::from(call.arg_count)];
                function(&context, &mut state.state, args)
            }
            TransitionFunction::Scalar(function) => {
                let AggState::Value(value) = &mut state.state else {
                    return Err(PgError::internal("an ordinary transition function got an internal state"));
                };
                self.frame[first_arg_slot - 1].set(std::mem::replace(value, Datum::Null));
                let args = &self.frame[first_arg_slot - 1..first_arg_slot + usize::from(call.arg_count)];
                value.set(function(&context, args)?);
                Ok(())
            }
        }
    }

    fn has_null_argument(&self, call: &AggCall, first_arg_slot: usize) -> bool {
        self.frame[first_arg_slot..first_arg_slot + usize::from(call.arg_count)].iter().any(Datum::is_null)
    }

    /// Computes a call's result into its slot.
    pub(crate) fn finish_call(&mut self, call: &'a AggCall, state: &mut AggCallState) -> PgResult<()> {
        if let Some(mut waiting) = state.sorter.take() {
            match &call.finalizer {
                Some(finalizer) if call.is_hypothetical => {
                    self.aggregate_hypothetical_set(call, finalizer, state, &mut waiting)?
                }
                _ => self.aggregate_sorted(call, state, &mut waiting)?,
            }
        }
        let value = self.current_aggregate_result(call, state)?;
        self.set(call.out, value);
        Ok(())
    }

    /// Returns the result for the current state, which remains usable.
    pub(crate) fn current_aggregate_result(
        &mut self,
        call: &'a AggCall,
        state: &mut AggCallState,
    ) -> PgResult<Datum> {
        match &call.finalizer {
            Some(finalizer) => self.finalize(finalizer, state),
            None => state.state.to_datum().ok_or_else(|| {
                PgError::internal("an aggregate without final function has an internal state")
            }),
        }
    }

    fn finalize(&mut self, finalizer: &'a Finalizer, state: &mut AggCallState) -> PgResult<Datum> {
        self.run(&finalizer.direct_args_program)?;
        if finalizer.strict && state.state.is_null() {
            return Ok(Datum::Null);
        }
        let first = finalizer.state_slot.index() + 1;
        let count = usize::from(finalizer.extra_arg_count);
        let context = self.call_context(finalizer.site);
        match finalizer.function {
            FinalFunction::FromInternalState(function) => {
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

    /// Compares two buffered input rows by the aggregate call's sort keys.
    #[inline(always)]
    fn compare_buffered_rows(
        &self,
        call: &AggCall,
        left: &SortedRow,
        right: &SortedRow,
    ) -> PgResult<Ordering> {
        left.prefix.compare(&right.prefix).map_or_else(|| self.compare_by_sort_keys(call, left, right), Ok)
    }

    #[inline(never)]
    fn compare_by_sort_keys(
        &self,
        call: &AggCall,
        left: &SortedRow,
        right: &SortedRow,
    ) -> PgResult<Ordering> {
        self.ctx.check_for_interrupts()?;
        for key in &call.order {
            let at = call.input_slots.iter().position(|input| *input == key.slot).expect("keys are inputs");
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
        state: &mut AggCallState,
        rows: &mut ExternalSort<SortedRow>,
    ) -> PgResult<()> {
        rows.finish(&mut |a, b| self.compare_buffered_rows(call, a, b))?;
        let mut held = self.ctx.storage.work_limits.new_reservation();
        let mut previous: Option<Box<[Datum]>> = None;
        while let Some(row) = rows.next(&mut |a, b| self.compare_buffered_rows(call, a, b))? {
            self.ctx.check_for_interrupts()?;
            if let Some(equalities) = &call.distinct_equalities {
                if let Some(previous) = &previous
                    && self.have_equal_arguments(equalities, previous, &row.values)?
                {
                    continue;
                }
                previous = Some(row.values.clone());
            }
            row.load(self, &call.input_slots);
            self.advance_transition(call, state)?;
            held.set_bytes(state.state.heap_bytes())?;
        }
        Ok(())
    }

    /// Aggregates the sorted rows of a hypothetical-set aggregate. For each row, it passes to the transition function
    /// how that row compares with the hypothetical row and with the previous row.
    fn aggregate_hypothetical_set(
        &mut self,
        call: &'a AggCall,
        finalizer: &'a Finalizer,
        state: &mut AggCallState,
        rows: &mut ExternalSort<SortedRow>,
    ) -> PgResult<()> {
        let (TransitionFunction::State(transition), Expr::Aggregate(written)) = (call.transition, &call.expr)
        else {
            return self.aggregate_sorted(call, state, rows);
        };
        self.run(&finalizer.direct_args_program)?;
        let first = finalizer.state_slot.index() + 1 + written.direct_args - call.order.len();
        rows.finish(&mut |a, b| self.compare_buffered_rows(call, a, b))?;
        let mut previous = None;
        while let Some(row) = rows.next(&mut |a, b| self.compare_buffered_rows(call, a, b))? {
            self.ctx.check_for_interrupts()?;
            let mut order = Ordering::Equal;
            for (key, (own, asked)) in call.order.iter().zip(row.values.iter().zip(&self.frame[first..])) {
                order = order.then(compare_key(self, key, own, asked)?);
            }
            let differs = match &previous {
                Some(previous) => self.compare_buffered_rows(call, previous, row)?.is_ne(),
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
    fn have_equal_arguments(
        &self,
        equalities: &[KeyEquality],
        left: &[Datum],
        right: &[Datum],
    ) -> PgResult<bool> {
        for (equality, (left, right)) in equalities.iter().zip(left.iter().zip(right)) {
            if !is_same_group_key(self, equality, left, right)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
