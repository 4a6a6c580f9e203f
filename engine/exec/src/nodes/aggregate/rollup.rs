//! Grouping sets over sorted rows, computed in phases, one per sort order. The sets of a phase are all prefixes of its
//! key list, so each set aggregates only one group at a time.
//!
//! The first phase reads the input, and also fills the tables of the hashed sets, whose groups are returned last. Each
//! phase passes its rows to the next phase's sort, so at most two sorts exist at a time.

use super::hashed::HashedGroups;
use super::{aggregation_plan, write_grouping_results};
use crate::aggregates::{AggCallState, InlineCall, new_states};
use crate::exec::Exec;
use crate::keys::{is_same_group_key, sort_prefix};
use crate::node::{Node, PlanState};
use crate::nodes::sort::{compare_rows, stored_slots};
use crate::spill::sorted_row::SortedRow;
use crate::spill::{ExternalSort, Reservation};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::aggregate::{Aggregation, GroupingSets};
use redoubt_plan::{NodeId, Slot, SlotSet};

pub(crate) struct RollupState {
    id: NodeId,
    child: PlanState,
    progress: Option<RollupProgress>,
}

/// The progress of one run of a grouping sets aggregation. The sets are computed in phases, one per sort order.
struct RollupProgress {
    phase: usize,
    /// The sorted input of the current phase (one pass over the input in one sort order). `None` in the first phase,
    /// which reads the child directly.
    current_input: Option<SortedPhaseInput>,
    /// The sort that collects the input of the next phase, which is the pass over the input in the next sort order.
    next_phase_input: Option<SortedPhaseInput>,
    hashed_groups: HashedGroups,
    /// The groups that are currently being aggregated, at most one for each grouping set of the current sorted pass,
    /// starting with the set that has the fewest keys.
    open_groups: Vec<OpenGroup>,
    /// A row that has been read but not yet added to any group, with the number of leading keys it shares with the
    /// previous row.
    pending_row: Option<(Vec<Datum>, usize)>,
    /// Whether the phase has read its last row.
    is_phase_done: bool,
}

struct SortedPhaseInput {
    stored_slots: Vec<Slot>,
    sort: ExternalSort<SortedRow>,
}

struct OpenGroup {
    set_index: usize,
    keys: Vec<Datum>,
    carried_columns: Vec<Datum>,
    states: Box<[AggCallState]>,
    reservation: Reservation,
}

impl RollupState {
    pub(crate) fn new(id: NodeId, child: PlanState) -> Self {
        RollupState { id, child, progress: None }
    }
}

impl Node for RollupState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let (id, node) = (self.id, aggregation_plan(x, self.id));
        let run = self.progress.get_or_insert_with(|| RollupProgress::new(x, id));
        while let Some(round) = grouping_sets(node).sorted_passes.get(run.phase) {
            let has_ended = run
                .open_groups
                .last()
                .zip(run.pending_row.as_ref())
                .is_some_and(|(group, (_, shared))| group.keys.len() > *shared);
            if !run.is_phase_done && !has_ended {
                run.read_until_group_end(x, node, &mut self.child)?;
            }
            match run.open_groups.pop() {
                Some(group) => return group.emit(x, node, &round.key_indexes).map(|()| true),
                None => run.next_phase(x, node)?,
            }
        }
        run.hashed_groups.next_group(x)
    }

    fn rescan(&mut self, x: &mut Exec<'_>, changed: &SlotSet) -> PgResult<()> {
        self.progress = None;
        self.child.rescan(x, changed)
    }
}

impl RollupProgress {
    fn new(x: &Exec<'_>, id: NodeId) -> RollupProgress {
        let (next_phase_input, mut hashed_groups) = (
            SortedPhaseInput::for_phase(x, aggregation_plan(x, id), 1),
            HashedGroups::new(id, InlineCall::for_calls(x.plan, &aggregation_plan(x, id).calls)),
        );
        hashed_groups.create_hash_tables(x);
        RollupProgress {
            phase: 0,
            current_input: None,
            next_phase_input,
            hashed_groups,
            open_groups: Vec::new(),
            pending_row: None,
            is_phase_done: false,
        }
    }

    fn next_phase(&mut self, x: &mut Exec<'_>, node: &Aggregation) -> PgResult<()> {
        if self.phase == 0 && !grouping_sets(node).hashed_sets.is_empty() {
            self.hashed_groups.finish_input(x)?;
        }
        (self.phase, self.is_phase_done) = (self.phase + 1, false);
        self.current_input = std::mem::replace(
            &mut self.next_phase_input,
            SortedPhaseInput::for_phase(x, node, self.phase + 1),
        );
        let Some(rows) = &mut self.current_input else { return Ok(()) };
        let keys = &grouping_sets(node).sorted_passes[self.phase].sort_keys;
        rows.sort.finish(&mut |a, b| compare_rows(x, keys, a, b))
    }

    /// Loads the next input row of the current phase (one sorted pass over the input) into the input's slots, and adds
    /// it to the sort for the next phase. Returns false at the end.
    fn fetch_input_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a Aggregation,
        child: &mut PlanState,
    ) -> PgResult<bool> {
        let sets = grouping_sets(node);
        if let Some(SortedPhaseInput { stored_slots, sort }) = &mut self.current_input {
            x.ctx.check_for_interrupts()?;
            let keys = &sets.sorted_passes[self.phase].sort_keys;
            let Some(row) = sort.next(&mut |a, b| compare_rows(x, keys, a, b))? else { return Ok(false) };
            row.load(x, stored_slots);
        } else if child.next(x)? {
            for set in 0..sets.hashed_sets.len() {
                self.hashed_groups.add_row(x, node, set, 0)?;
            }
        } else {
            return Ok(false);
        }
        if let Some(SortedPhaseInput { stored_slots: slots, sort }) = &mut self.next_phase_input {
            let keys = &sets.sorted_passes[self.phase + 1].sort_keys;
            let row = SortedRow::from_slots(x, sort_prefix(x, keys), slots);
            sort.push(row, &mut |a, b| compare_rows(x, keys, a, b))?;
        }
        Ok(true)
    }

    /// Reads and aggregates rows until a group ends.
    fn read_until_group_end<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a Aggregation,
        child: &mut PlanState,
    ) -> PgResult<()> {
        let round = &grouping_sets(node).sorted_passes[self.phase];
        let keys = round.key_indexes.iter().map(|key| &node.keys[*key]);
        match self.pending_row.take() {
            Some((row, _)) => x.restore_live_slots(child.id(), row),
            None => self.is_phase_done = !self.fetch_input_row(x, node, child)?,
        }
        // The empty grouping set has a group even if there are no rows.
        let closed = round.grouping_sets_and_key_counts.iter().rev().skip(self.open_groups.len());
        for &(set_index, width) in closed.filter(|(_, width)| !self.is_phase_done || *width == 0) {
            self.open_groups.push(OpenGroup {
                set_index,
                keys: keys.clone().take(width).map(|key| x.get(key.slot).clone()).collect(),
                carried_columns: node
                    .dependent_columns
                    .iter()
                    .map(|(from, _)| x.get(*from).clone())
                    .collect(),
                states: new_states(&node.calls, x),
                reservation: x.ctx.storage.work_limits.new_reservation(),
            });
        }
        while !self.is_phase_done {
            for group in &mut self.open_groups {
                for (call, state) in node.calls.iter().zip(group.states.iter_mut()) {
                    x.accumulate(call, state, &mut group.reservation)?;
                }
            }
            self.is_phase_done = !self.fetch_input_row(x, node, child)?;
            let Some(last) = self.open_groups.last().filter(|_| !self.is_phase_done) else { break };
            for (shared, (key, value)) in keys.clone().zip(&last.keys).enumerate() {
                if !is_same_group_key(x, &key.equality, x.get(key.slot), value)? {
                    self.pending_row = Some((x.save_live_slots(child.id()), shared));
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

impl SortedPhaseInput {
    /// Creates the sort that collects the input of a phase (one sorted pass over the input). Returns `None` if `phase`
    /// is past the last one.
    fn for_phase(x: &Exec<'_>, node: &Aggregation, phase: usize) -> Option<SortedPhaseInput> {
        let (keys, work) =
            (&grouping_sets(node).sorted_passes.get(phase)?.sort_keys, &x.ctx.storage.work_limits);
        Some(SortedPhaseInput {
            stored_slots: stored_slots(x, keys, node.child),
            sort: ExternalSort::new(work, work.sort_bytes),
        })
    }
}

impl OpenGroup {
    /// Writes the group's keys and results to their slots. `order` lists the indices of the keys that the group's phase
    /// (one sorted pass over the input) is sorted by.
    fn emit<'a>(mut self, x: &mut Exec<'a>, node: &'a Aggregation, order: &[usize]) -> PgResult<()> {
        let sets = grouping_sets(node);
        node.key_output_slots.iter().for_each(|slot| x.set(*slot, Datum::Null));
        order.iter().zip(self.keys).for_each(|(key, value)| x.set(node.key_output_slots[*key], value));
        node.dependent_columns
            .iter()
            .zip(self.carried_columns)
            .for_each(|((_, slot), value)| x.set(*slot, value));
        write_grouping_results(x, sets, &sets.key_flags_by_set[self.set_index]);
        for (call, state) in node.calls.iter().zip(self.states.iter_mut()) {
            x.finish_call(call, state)?;
        }
        Ok(())
    }
}

fn grouping_sets(node: &Aggregation) -> &GroupingSets {
    node.grouping_sets.as_ref().expect("the node has grouping sets")
}
