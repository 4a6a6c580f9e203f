//! Aggregation over sorted input, one group at a time, or over all rows as a single group.

use super::aggregation_plan;
use crate::aggregates::{AggCallState, InlineCall};
use crate::exec::Exec;
use crate::keys::is_same_group_key;
use crate::node::{Node, PlanState};
use crate::spill::Reservation;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::aggregate::{AggStrategy, Aggregation};
use redoubt_plan::{NodeId, Plan, SlotSet};

pub(crate) struct SortedAggregateState {
    id: NodeId,
    child: PlanState,
    inline_calls: Box<[InlineCall]>,
    /// A copy of the next group's first row. It must be saved because finalising the current group, and evaluating
    /// expressions on it, overwrite the input's slots.
    next_group_row: Option<Vec<Datum>>,
    /// A reusable buffer for a group's keys and the other input columns that the output needs.
    group_values_buffer: Vec<Datum>,
    states: Vec<AggCallState>,
    is_done: bool,
}

impl SortedAggregateState {
    pub(crate) fn new(id: NodeId, child: PlanState, inline_calls: Box<[InlineCall]>) -> Self {
        SortedAggregateState {
            id,
            child,
            inline_calls,
            next_group_row: None,
            group_values_buffer: Vec::new(),
            states: Vec::new(),
            is_done: false,
        }
    }

    /// Aggregates the current input row and the following rows of its group, which has these keys.
    #[inline(never)]
    fn aggregate_group<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a Aggregation,
        keys: &[Datum],
        states: &mut [AggCallState],
        reservation: &mut Reservation,
    ) -> PgResult<()> {
        loop {
            x.accumulate_all(&node.calls, &self.inline_calls, states, reservation)?;
            if !self.child.next(x)? {
                self.is_done = true;
                return Ok(());
            }
            if !node.keys.is_empty() && !is_in_group(x, node, keys)? {
                self.next_group_row = Some(x.save_live_slots(self.child.id()));
                return Ok(());
            }
        }
    }
}

impl Node for SortedAggregateState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        if self.is_done {
            return Ok(false);
        }
        let node = aggregation_plan(x, self.id);
        let plain = node.strategy == AggStrategy::Plain;
        let mut found = true;
        match self.next_group_row.take() {
            Some(row) => x.restore_live_slots(self.child.id(), row),
            None => found = self.child.next(x)?,
        }
        if !found {
            self.is_done = true;
            if !plain {
                return Ok(false);
            }
        }
        let (mut values, mut states) =
            (std::mem::take(&mut self.group_values_buffer), std::mem::take(&mut self.states));
        values.extend(node.keys.iter().map(|key| x.get(key.slot).clone()));
        values.extend(node.dependent_columns.iter().map(|(from, _)| x.get(*from).clone()));
        states.extend(node.calls.iter().map(|call| AggCallState::new(call, x)));
        let mut held = x.ctx.storage.work_limits.new_reservation();
        if found {
            self.aggregate_group(x, node, &values, &mut states, &mut held)?;
        }
        let outs = node.key_output_slots.iter().chain(node.dependent_columns.iter().map(|(_, to)| to));
        outs.zip(values.iter()).for_each(|(slot, value)| x.frame[slot.index()].set_to_clone(value));
        for (call, state) in node.calls.iter().zip(states.iter_mut()) {
            x.finish_call(call, state)?;
        }
        values.clear();
        states.clear();
        (self.group_values_buffer, self.states) = (values, states);
        Ok(true)
    }

    fn reset(&mut self, plan: &Plan) -> bool {
        (self.next_group_row, self.is_done) = (None, false);
        self.child.reset(plan);
        true
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        (self.next_group_row, self.is_done) = (None, false);
        self.child.rescan(x, changed)
    }
}

/// Whether the current input row belongs to the group with these keys.
fn is_in_group(x: &Exec<'_>, node: &Aggregation, keys: &[Datum]) -> PgResult<bool> {
    for (key, value) in node.keys.iter().zip(keys) {
        if !is_same_group_key(x, &key.equality, x.get(key.slot), value)? {
            return Ok(false);
        }
    }
    Ok(true)
}
