//! Look-ahead over an input whose rows each cause index searches. While those searches miss the buffer cache, it
//! computes input rows ahead of time and prefetches the pages for all their searches together. The README explains why
//! this cannot affect results.

mod rules;
mod scans;

pub use rules::cannot_see_inserted_rows;
pub(crate) use rules::{
    are_changes_invisible_to_expressions, has_no_subquery, is_evaluation_order_independent,
};
pub(crate) use scans::add_initial_index_searches;

use crate::exec::Exec;
use crate::node::PlanState;
use crate::spill::row_bytes;
use crate::spill::tuple_store::TupleStore;
use redoubt_access::IndexPrefetcher;
use redoubt_buffer::{ColdReadCount, ReadAhead};
use redoubt_error::{PgResult, propagate_transient_error};
use redoubt_functions::Datum;
use redoubt_plan::{NodeId, SlotSet};
use std::collections::VecDeque;

/// Adds to the prefetcher the index searches that a node will make for the row in the slots.
type AddLookupsFn = fn(&mut Exec<'_>, NodeId, &mut IndexPrefetcher) -> PgResult<()>;

pub(crate) struct LookAheadInput {
    input: PlanState,
    consumer_node: NodeId,
    add_lookups: AddLookupsFn,
    /// The count of buffer cache misses when the last row was returned to the node that consumes this input.
    cache_misses_at_last_row: Option<ColdReadCount>,
    /// The rows computed ahead of time. The buffer is created when the consuming node first misses the buffer cache.
    buffer: Option<Box<LookAheadBuffer>>,
}

#[derive(Default)]
struct LookAheadBuffer {
    read_ahead: ReadAhead,
    may_look_ahead: Option<bool>,
    /// The buffered rows. Each holds the input's output values that later nodes need. Restoring the last row leaves the
    /// executor's values as the input left them, so the input can resume.
    rows: VecDeque<Vec<Datum>>,
    /// How the input ended after the buffered rows, normally or with an error. `None` if it has not ended.
    input_end_result: Option<PgResult<()>>,
    /// All of the input's rows and the position of the next one, after [`LookAheadInput::read_all`].
    all_rows: Option<(TupleStore, usize)>,
}

impl LookAheadInput {
    pub(crate) fn new(input: PlanState, consumer: NodeId, add_lookups: AddLookupsFn) -> Self {
        LookAheadInput {
            input,
            consumer_node: consumer,
            add_lookups,
            cache_misses_at_last_row: None,
            buffer: None,
        }
    }

    /// Produces the input's next row, from the look-ahead buffer if it has one; see [`PlanState::next`].
    #[inline]
    pub(crate) fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let was_cold = self.cache_misses_at_last_row.is_some_and(ColdReadCount::has_increased)
            || x.plan.settings.always_computes_rows_ahead;
        let found = if was_cold || self.buffer.is_some() {
            self.next_buffered_row(x, was_cold)
        } else {
            self.input.next(x)
        };
        self.cache_misses_at_last_row = Some(ColdReadCount::current());
        found
    }

    /// Runs the input to its end before any row has been returned, and keeps its rows for [`LookAheadInput::next`].
    #[cold]
    pub(crate) fn read_all(&mut self, x: &mut Exec<'_>) -> PgResult<()> {
        let slots = &x.plan.nodes[self.input.id().index()].live_slots;
        let mut rows = TupleStore::default();
        while self.input.next(x)? {
            rows.push(x, slots)?;
        }
        self.buffer = Some(Box::new(LookAheadBuffer { all_rows: Some((rows, 0)), ..Default::default() }));
        Ok(())
    }

    /// Discards the buffered rows and restarts the input; see [`PlanState::rescan`].
    pub(crate) fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.cache_misses_at_last_row = None;
        if self.buffer.take().is_some_and(|early| matches!(early.input_end_result, Some(Err(_)))) {
            self.input = PlanState::new(x.plan, self.input.id());
        }
        self.input.rescan(x, changed)
    }

    /// Ends the current run and prepares the input for the next; see [`PlanState::reset`].
    pub(crate) fn reset(&mut self, plan: &redoubt_plan::Plan) {
        self.cache_misses_at_last_row = None;
        if self.buffer.take().is_some_and(|early| matches!(early.input_end_result, Some(Err(_)))) {
            self.input = PlanState::new(plan, self.input.id());
        } else {
            self.input.reset(plan);
        }
    }

    #[inline(never)]
    fn next_buffered_row(&mut self, x: &mut Exec<'_>, had_cache_miss: bool) -> PgResult<bool> {
        if let Some((rows, position)) = self.buffer.as_mut().and_then(|buffer| buffer.all_rows.as_mut()) {
            if *position == rows.len() {
                return Ok(false);
            }
            x.ctx.check_for_interrupts()?;
            let slots = &x.plan.nodes[self.input.id().index()].live_slots;
            rows.load(x, slots, *position)?;
            *position += 1;
            return Ok(true);
        }
        let mut early = self.buffer.take().unwrap_or_default();
        if had_cache_miss && early.rows.is_empty() && early.input_end_result.is_none() {
            self.fill(x, &mut early)?;
        }
        let early = self.buffer.insert(early);
        if let Some(row) = early.rows.pop_front() {
            x.restore_live_slots(self.input.id(), row);
            return Ok(true);
        }
        early.input_end_result.take().map_or_else(|| self.input.next(x), |end| end.map(|()| false))
    }

    fn fill(&mut self, x: &mut Exec<'_>, buffer: &mut LookAheadBuffer) -> PgResult<()> {
        let window = buffer.read_ahead.grow_window(x.ctx.storage.engine.pool());
        if window > 0 && buffer.may_look_ahead.is_none() {
            buffer.may_look_ahead = Some(rules::may_compute_input_ahead(x, self.consumer_node)?);
        }
        if buffer.may_look_ahead != Some(true) {
            return Ok(());
        }
        let (mut lookups, mut bytes) = (IndexPrefetcher::default(), 0);
        while buffer.rows.len() < window && bytes < x.ctx.storage.work_limits.sort_bytes && !lookups.is_full()
        {
            match propagate_transient_error(self.input.next(x))? {
                Ok(true) => {}
                end => {
                    buffer.input_end_result = Some(end.map(drop));
                    break;
                }
            }
            let live = x.plan.nodes[self.input.id().index()].live_slots.iter();
            let row: Vec<Datum> = live.map(|slot| x.get(*slot).clone()).collect();
            bytes += row_bytes(&row);
            buffer.rows.push_back(row);
            ignore_prefetch_error((self.add_lookups)(x, self.consumer_node, &mut lookups))?;
        }
        lookups.start_prefetch();
        Ok(())
    }
}

/// Ignores a non-transient error from work that only selects pages to prefetch. If the row is later processed for real,
/// the same error is raised then.
pub(crate) fn ignore_prefetch_error(result: PgResult<()>) -> PgResult<()> {
    propagate_transient_error(result).map(drop)
}
